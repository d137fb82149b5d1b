//! Semantic analysis of DDL: resolves names, validates statements and applies them to a catalog.

mod alter;
mod columns;
mod constraints;
mod drop;
mod expression;
mod index;
mod pack;
mod procedure;
mod query_view;
mod stream;
mod table;
mod task;
mod topic;
mod view;

pub(super) use columns::checked_column;
pub(crate) use columns::shorten_name;
pub(super) use drop::exists;
pub(super) use query_view::AnyView;

use super::{
    DdlError, DdlErrorKind, DdlWarning, Dialect, Position, Result,
    statement::{Name, Statement},
};
use crate::catalog::{Catalog, TableDef, TableId, TableKind};

/// The maximum number of tables, streams and views. Must fit in a 16-bit `TableId`.
const TABLES_MAX: usize = 4096;

/// A catalog under construction.
pub(super) struct Builder {
    catalog: Catalog,
    /// The number of preexisting objects of each kind. These objects cannot be altered or dropped.
    base: ObjectCounts,
    /// Whether table IDs must stay stable when a table is dropped.
    stable_ids: bool,
    dialect: Dialect,
    /// Names of keys and indexes that were declared ASSUMEUNIQUE.
    assumed_unique: Vec<String>,
    /// Built on first use.
    view_readers: Option<query_view::Readers>,
    pub(super) warnings: Vec<DdlWarning>,
}

#[derive(Clone, Copy, Default)]
struct ObjectCounts {
    tables: usize,
    topics: usize,
    procedures: usize,
    packs: usize,
    query_views: usize,
    tasks: usize,
    roles: usize,
}

impl Builder {
    pub(super) fn new(catalog: Catalog) -> Builder {
        let base = ObjectCounts {
            tables: catalog.tables.len(),
            topics: catalog.topics.len(),
            procedures: catalog.procedures.len(),
            packs: catalog.packs.len(),
            query_views: catalog.query_views.len(),
            tasks: catalog.tasks.len(),
            roles: catalog.roles.len(),
        };

        Builder {
            catalog,
            base,
            stable_ids: false,
            dialect: Dialect::VoltDb,
            assumed_unique: Vec::new(),
            view_readers: None,
            warnings: Vec::new(),
        }
    }

    /// Creates a builder that can also alter and drop existing objects, and that keeps table IDs stable.
    pub(super) fn for_schema_change(catalog: Catalog, dialect: Dialect) -> Builder {
        Builder { base: ObjectCounts::default(), stable_ids: true, dialect, ..Builder::new(catalog) }
    }

    fn warn(&mut self, at: Position, message: String) {
        self.warnings.push(DdlWarning { at, message });
    }

    pub(super) fn apply(&mut self, statement: &Statement) -> Result<()> {
        match statement {
            Statement::CreateTable(create) => {
                let (table, assumed_unique) = self.table(create)?;
                self.assumed_unique.extend(assumed_unique);
                for column in &create.columns {
                    self.warn_about_numeric(column);
                }

                self.add_table(&create.name, table)
            }
            Statement::PartitionTable { table, column } => self.partition_table(table, column),
            Statement::CreateIndex(create) => self.create_index(create),
            Statement::CreateStream(create) => self.create_stream(create),
            Statement::CreateView(create) => match self.any_view(create)? {
                AnyView::Materialized(view) => self.add_table(&create.name, *view),
                AnyView::Query(create) => self.create_query_view(&create),
            },
            Statement::CreateQueryView(create) => self.create_query_view(create),
            Statement::PartitionProcedure { name, partition } => self.partition_procedure(name, partition),
            Statement::CreateTask(create) => self.create_task(create),
            Statement::AlterTask(alter) => self.alter_task(alter),
            Statement::CreateRole(create) => self.create_role(create),
            Statement::CreateTopic(create) => self.create_topic(create),
            Statement::CreateProcedure(create) => self.create_procedure(create),
            Statement::CreatePack(create) => self.create_pack(create),
            Statement::AlterTable(alter) => self.alter_table(alter),
            Statement::Drop(drop) => self.drop(drop),
            Statement::Conditional(precondition, inner) if precondition.holds(&self.catalog) => {
                self.apply(inner)
            }
            Statement::Conditional(..) => Ok(()),
            Statement::ReplaceView(name, create) => self.replace_view(name, create),
        }
    }

    /// Derives each table's organization and each view's partitioning, and returns the catalog. This is done
    /// last because both can depend on statements that follow the `CREATE`.
    pub(super) fn finish(mut self) -> Catalog {
        for id in self.base.tables..self.catalog.tables.len() {
            let table = &self.catalog.tables[id];
            match &table.kind {
                TableKind::Table(_) => {
                    let organization = table::organization(table);
                    self.catalog.tables[id].kind = TableKind::Table(organization);
                }
                TableKind::View(view) => {
                    let source = self.catalog.table(view.source);
                    self.catalog.tables[id].partition_column = view::partition_column(view, source);
                }
                TableKind::Stream { .. } => {}
            }
        }

        self.catalog
    }

    /// Reserves the next table ID with a placeholder for a dropped table.
    pub(super) fn add_placeholder(&mut self) {
        let number = self.catalog.tables.len() as TableId;
        self.catalog.tables.push(TableDef::dropped(number));
    }

    fn check_new_table(&self, name: &Name) -> Result<()> {
        let existing = self.catalog.find(&name.text);
        let stored = existing.map(|id| self.catalog.table(id).kind_word());
        if let Some(kind) = stored.or(self.catalog.query_view(&name.text).map(|_| "view")) {
            return Err(DdlErrorKind::DuplicateRelation(existing)
                .at(name.at, format!("{kind} {} already exists", name.text)));
        }

        if self.catalog.tables.len() + self.catalog.query_views.len() >= TABLES_MAX {
            return Err(DdlError::at(
                name.at,
                format!("too many tables, streams and views: the limit is {TABLES_MAX}"),
            ));
        }

        Ok(())
    }

    fn add_table(&mut self, name: &Name, table: TableDef) -> Result<()> {
        self.check_new_table(name)?;
        self.catalog.tables.push(table);
        Ok(())
    }

    /// Looks up a table, stream or view. `kind` describes the expected object in the error message.
    pub(super) fn find(&self, name: &Name, kind: &str) -> Result<TableId> {
        let unknown =
            || DdlErrorKind::UnknownTable.at(name.at, format!("{kind} {} does not exist", name.text));
        self.catalog.find(&name.text).ok_or_else(unknown)
    }

    /// Looks up a table like `find`, but fails if it belongs to the immutable base catalog.
    fn find_modifiable(&self, name: &Name, kind: &str) -> Result<TableId> {
        let id = self.find(name, kind)?;
        if usize::from(id) < self.base.tables {
            let message = format!("cannot modify {}: it is already defined by an earlier schema", name.text);
            return Err(DdlErrorKind::Redefinition.at(name.at, message));
        }
        Ok(id)
    }
}

/// Resolves a column name to its index.
pub(super) fn find_column(table: &TableDef, name: &Name) -> Result<usize> {
    let unknown =
        || DdlErrorKind::UnknownColumn.at(name.at, format!("{} has no column {}", table.name, name.text));
    table.column(&name.text).ok_or_else(unknown)
}

/// Resolves column names to indexes, rejecting duplicates.
fn find_columns(table: &TableDef, names: &[Name]) -> Result<Vec<usize>> {
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        let column = find_column(table, name)?;
        if columns.contains(&column) {
            return Err(DdlError::at(name.at, format!("column {} is specified more than once", name.text)));
        }
        columns.push(column);
    }

    Ok(columns)
}
