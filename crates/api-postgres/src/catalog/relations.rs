//! Presents tables, streams, views and indexes as PostgreSQL relations, with OIDs and lowercase names.

use super::{CatalogContext, NAMESPACES, Namespace, PG_CATALOG, PUBLIC, TOLLGATE};
use crate::types;
use tollgate_registry::privileges::Permission;
use tollgate_schema::{
    catalog::{Catalog, CheckDef, ColumnDef, QueryView, TableDef, TableId, TableKind},
    ddl,
    refinement::{DeclaredType, Refinement},
    value::Value,
};
use tollgate_services::{sql::readable_views, status::storage::TableStatus};
use tollgate_sql::{
    Column, Conventions, Datum, PlanBudget, PlanContext, describe_view, postgres, system_view::ViewDefinition,
};

/// Size of the OID range reserved for a table and its indexes, constraints and column defaults. The range is
/// derived from the table ID, so OIDs are stable.
const OIDS_PER_TABLE: i64 = 1 << 14;
pub(super) const CONSTRAINT_OFFSET: i64 = 1 << 12;
pub(super) const DEFAULT_OFFSET: i64 = 1 << 13;
const CHECK_OFFSET: i64 = 3 << 12;
const QUERY_VIEW_OIDS: i64 = 5 << 28;
/// First OID for computed tables that have no well-known OID.
const COMPUTED_OIDS: i64 = 12_000;

pub(super) use tollgate_sql::postgres::text::quote_ident as quote_name;

pub(super) struct Relation {
    pub(super) oid: i64,
    pub(super) name: String,
    pub(super) namespace: Namespace,
    pub(super) kind: Kind,
    pub(super) attributes: Vec<Attribute>,
    /// The underlying table, if the relation stores rows.
    pub(super) table: Option<TableId>,
    pub(super) description: Option<String>,
}

pub(super) enum Kind {
    /// A table or a stream.
    Table,
    /// A view and its query. Computed tables appear as views without a query.
    View(Option<String>),
    Index(Index),
}

pub(super) struct Index {
    pub(super) table_oid: i64,
    pub(super) table_name: String,
    /// One-based positions of the key columns in the table.
    pub(super) keys: Vec<i64>,
    pub(super) is_unique: bool,
    /// Whether the index is unique and would treat two NULLs as duplicates.
    pub(super) nulls_not_distinct: bool,
    pub(super) constraint: Option<Constraint>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Constraint {
    PrimaryKey,
    Unique,
}

#[derive(Clone)]
pub(super) struct Attribute {
    pub(super) name: String,
    pub(super) type_oid: u32,
    pub(super) modifier: i64,
    pub(super) is_nullable: bool,
    pub(super) default: Option<String>,
    pub(super) description: Option<&'static str>,
}

pub(super) fn quote_text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

impl Constraint {
    pub(super) fn keyword(self) -> &'static str {
        if self == Constraint::PrimaryKey { "PRIMARY KEY" } else { "UNIQUE" }
    }
}

impl Index {
    pub(super) fn nulls_clause(&self) -> &'static str {
        if self.nulls_not_distinct { " NULLS NOT DISTINCT" } else { "" }
    }
}

/// A CHECK constraint and its table.
pub(super) struct Check<'a> {
    pub(super) oid: i64,
    pub(super) relation: &'a Relation,
    pub(super) table: &'a TableDef,
    pub(super) definition: &'a CheckDef,
}

impl Attribute {
    fn stored(column: &ColumnDef, declared: DeclaredType) -> Attribute {
        let (type_oid, modifier) = types::of_column(declared);
        let default = match &column.default {
            _ if column.default_now && column.refinement == Some(Refinement::Date) => {
                Some("CURRENT_DATE".to_string())
            }
            _ if column.default_now => Some("now()".to_string()),
            Value::Null => None,
            Value::Varbinary(_) => Some(format!("'\\x{}'", column.default)),
            Value::Timestamp(_) | Value::Decimal(_) | Value::Float(_) if column.refinement.is_some() => {
                let datum = Datum::from(&column.default);
                let text = postgres::output(&datum, declared.into(), &postgres::UTC);
                Some(if text.parse().is_ok_and(f64::is_finite) {
                    text.into_owned()
                } else {
                    quote_text(&text)
                })
            }
            Value::Varchar(_) | Value::Timestamp(_) => Some(quote_text(&column.default.to_string())),
            other => Some(other.to_text(column.column_type)),
        };

        let description =
            column.personal.then_some("Personal data: masked for roles without the PERSONAL permission.");
        let name = column.postgres_name();
        let is_nullable = column.nullable;
        Attribute { name, type_oid, modifier, is_nullable, default, description }
    }

    fn computed(column: Column) -> Attribute {
        let (type_oid, modifier) =
            column.declared.map_or((types::oid_of(column.sql_type), -1), types::of_column);
        let name = column.name;
        Attribute { name, type_oid, modifier, is_nullable: true, default: None, description: None }
    }
}

impl Relation {
    pub(super) fn index(&self) -> Option<&Index> {
        if let Kind::Index(index) = &self.kind { Some(index) } else { None }
    }

    /// Returns the columns with their one-based positions.
    pub(super) fn numbered(&self) -> impl Iterator<Item = (i64, &Attribute)> {
        (1..).zip(&self.attributes)
    }

    pub(super) fn attribute(&self, number: &Datum) -> Option<&Attribute> {
        self.attributes.get(usize::try_from(number.integer()).ok()?.checked_sub(1)?)
    }

    /// Returns whether the relation is on the search path.
    pub(super) fn is_visible(&self) -> bool {
        [PUBLIC, PG_CATALOG].contains(&self.namespace)
    }

    pub(super) fn column_list(&self) -> String {
        self.attributes.iter().map(|attribute| quote_name(&attribute.name)).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn index_definition(&self, is_short: bool) -> Option<String> {
        let index = self.index()?;
        let unique = if index.is_unique { "UNIQUE " } else { "" };
        let schema = if is_short { "" } else { "public." };
        let name = quote_name(&self.name);
        let table = quote_name(&index.table_name);

        Some(format!(
            "CREATE {unique}INDEX {name} ON {schema}{table} USING btree ({}){}",
            self.column_list(),
            index.nulls_clause()
        ))
    }
}

/// Builds the table comment, which describes properties that PostgreSQL's catalog cannot express.
fn description(table: &TableDef) -> String {
    let name = |column: usize| table.columns[column].name.to_lowercase();
    let kind = match (&table.kind, table.partition_column) {
        (TableKind::View(_), _) => "Materialized view, updated by every transaction.".to_string(),
        (TableKind::Stream { .. }, _) => "Append-only stream. The oldest rows are discarded.".to_string(),
        (TableKind::Table(_), Some(column)) => format!("Partitioned by {}.", name(column)),
        (TableKind::Table(_), None) => "Replicated in every partition.".to_string(),
    };

    let ttl = table
        .ttl
        .as_ref()
        .map(|ttl| format!(" Rows expire {} s after {}.", ttl.period_us / 1_000_000, name(ttl.column)));
    kind + &ttl.unwrap_or_default()
}

/// Returns the relation for a table, followed by the relations for its indexes.
fn stored(catalog: &Catalog, id: TableId) -> Vec<Relation> {
    let table = catalog.table(id);
    let oid = (i64::from(id) + 1) * OIDS_PER_TABLE;
    let name = table.postgres_name();
    let attribute = |(index, column)| Attribute::stored(column, catalog.postgres_type(table, index));
    let attributes: Vec<Attribute> = table.visible().iter().enumerate().map(attribute).collect();

    let primary = table.primary_key.iter().map(|key| (key, Constraint::PrimaryKey));
    let keys = primary.chain(table.uniques.iter().map(|key| (key, Constraint::Unique)));
    let keys =
        keys.map(|(key, constraint)| (&key.name, &key.columns, true, key.nulls_distinct, Some(constraint)));
    let others = table
        .indexes
        .iter()
        .map(|index| (&index.name, &index.columns, index.unique, index.nulls_distinct, None));
    let indexes = keys.filter(|_| !table.is_view()).chain(others);
    let indexes = indexes.filter(|(_, columns, ..)| columns.iter().all(|column| *column < attributes.len()));

    let indexes = (oid + 1..).zip(indexes).map(
        |(index_oid, (index_name, columns, is_unique, nulls_distinct, constraint))| {
            let is_nullable = columns.iter().any(|column| attributes[*column].is_nullable);
            let keys = columns.iter().map(|column| *column as i64 + 1).collect();
            let part = |column: &usize| Attribute {
                default: None,
                description: None,
                ..attributes[*column].clone()
            };

            Relation {
                oid: index_oid,
                name: index_name.to_lowercase(),
                namespace: PUBLIC,
                kind: Kind::Index(Index {
                    table_oid: oid,
                    table_name: name.clone(),
                    keys,
                    is_unique,
                    nulls_not_distinct: is_unique && is_nullable && !nulls_distinct,
                    constraint,
                }),
                attributes: columns.iter().map(part).collect(),
                table: None,
                description: None,
            }
        },
    );

    let mut relations: Vec<Relation> = indexes.collect();
    let query =
        || ddl::table_text(catalog, table).split_once(" AS ").map(|(_, query)| query.trim().to_string());
    let kind = if table.is_view() { Kind::View(query()) } else { Kind::Table };
    let description = Some(description(table));
    relations
        .insert(0, Relation { oid, name, namespace: PUBLIC, kind, attributes, table: Some(id), description });
    relations
}

/// Returns the relation for a non-materialized view. It has no table ID, so its OID is a hash of its name.
fn query_view(catalog: &Catalog, view: &QueryView) -> Option<Relation> {
    let context = PlanContext { conventions: Conventions::PostgreSql, ..PlanContext::new(catalog) };
    let columns = describe_view(view, &context, &PlanBudget::default()).ok()?;
    Some(Relation {
        oid: QUERY_VIEW_OIDS + i64::from(crc32c::crc32c(view.name.as_bytes()) >> 4),
        name: view.name.to_lowercase(),
        namespace: PUBLIC,
        kind: Kind::View(Some(view.sql.clone())),
        attributes: columns.into_iter().map(Attribute::computed).collect(),
        table: None,
        description: Some("Non-materialized view. Its query runs on every read.".to_string()),
    })
}

fn system_view(view: &ViewDefinition) -> Relation {
    let columns = view.columns.iter().map(|(name, sql_type)| Column::new(*name, *sql_type));
    Relation {
        // The names of user-defined views are uppercase, so their hashes differ.
        oid: QUERY_VIEW_OIDS + i64::from(crc32c::crc32c(view.name.as_bytes()) >> 4),
        name: view.name.to_string(),
        namespace: TOLLGATE,
        kind: Kind::View(None),
        attributes: columns.map(Attribute::computed).collect(),
        table: None,
        description: None,
    }
}

impl CatalogContext {
    /// Returns the relations visible to the caller, sorted by OID.
    pub(super) fn relations(&self) -> &[Relation] {
        self.relations.get_or_init(|| {
            let catalog = self.registry.catalog();
            let privileges = self.viewer.caller.privileges();
            let is_readable = |id: &TableId| {
                self.has_permission(Permission::SqlRead)
                    && !catalog.table(*id).is_internal()
                    && !privileges.is_denied_by_allow_clause(catalog, *id)
            };

            let ids = (0..=TableId::MAX).take(catalog.tables.len()).filter(is_readable);
            let computed =
                (COMPUTED_OIDS..).zip(super::tables()).map(|(next_oid, (namespace, table))| Relation {
                    oid: if table.oid == 0 { next_oid } else { table.oid },
                    name: table.name.to_string(),
                    namespace,
                    kind: Kind::View(None),
                    attributes: table.columns().map(Attribute::computed).collect(),
                    table: None,
                    description: None,
                });

            let views = catalog.query_views.iter().filter(|_| self.has_permission(Permission::SqlRead));
            let views = views.filter_map(|view| query_view(catalog, view));
            let mut relations: Vec<Relation> =
                computed.chain(ids.flat_map(|id| stored(catalog, id))).chain(views).collect();
            relations.extend(readable_views(&self.viewer.caller).map(system_view));
            relations.sort_by_key(|relation| relation.oid);
            relations
        })
    }

    pub(super) fn relation(&self, oid: i64) -> Option<&Relation> {
        let relations = self.relations();
        relations
            .binary_search_by_key(&oid, |relation| relation.oid)
            .ok()
            .map(|position| &relations[position])
    }

    /// Looks up a relation by the parts of its optionally qualified name.
    pub(super) fn relation_named(&self, name: &[String]) -> Option<&Relation> {
        let (name, qualifiers) = name.split_last()?;
        let namespace = match qualifiers.last() {
            Some(schema) => Some(NAMESPACES.into_iter().find(|namespace| namespace.name == schema)?),
            None => None,
        };

        // Search in reverse so that user tables, which have the highest OIDs, take precedence.
        self.relations().iter().rev().find(|relation| {
            relation.name.eq_ignore_ascii_case(name)
                && namespace.map_or(relation.is_visible(), |namespace| namespace == relation.namespace)
        })
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = (&Relation, &Index)> {
        self.relations().iter().filter_map(|relation| Some((relation, relation.index()?)))
    }

    pub(super) fn constraints(&self) -> impl Iterator<Item = (&Relation, &Index, Constraint)> {
        self.indexes().filter_map(|(relation, index)| Some((relation, index, index.constraint?)))
    }

    pub(super) fn checks_of<'a>(&'a self, relation: &'a Relation) -> impl Iterator<Item = Check<'a>> {
        relation.table.into_iter().flat_map(move |id| {
            let table = self.registry.catalog().table(id);
            let checks = (relation.oid + CHECK_OFFSET..).zip(&table.checks);
            checks.map(move |(oid, definition)| Check { oid, relation, table, definition })
        })
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = Check<'_>> {
        self.relations().iter().flat_map(|relation| self.checks_of(relation))
    }

    pub(super) fn check(&self, oid: i64) -> Option<Check<'_>> {
        self.checks_of(self.relation(oid - oid % OIDS_PER_TABLE)?).find(|check| check.oid == oid)
    }

    pub(super) fn has_index(&self, table: &Relation) -> bool {
        self.relation(table.oid + 1).is_some_and(|next| next.index().is_some())
    }

    /// Returns the relation's row count and memory usage, as last reported by the partitions.
    pub(super) fn usage(&self, relation: &Relation) -> Option<&TableStatus> {
        self.storage().tables.get(usize::from(relation.table?))
    }

    /// Returns the caller's privileges on the relation as pairs of ACL letter and privilege name.
    pub(super) fn privileges(&self, relation: &Relation) -> &'static [(char, &'static str)] {
        const ALL: [(char, &str); 5] =
            [('r', "SELECT"), ('a', "INSERT"), ('w', "UPDATE"), ('d', "DELETE"), ('D', "TRUNCATE")];

        match relation.table.map(|id| &self.registry.catalog().table(id).kind) {
            Some(TableKind::Table(_)) if self.has_permission(Permission::Sql) => &ALL,
            Some(TableKind::Stream { .. }) if self.has_permission(Permission::Sql) => &ALL[..2],
            _ => &ALL[..1],
        }
    }
}
