//! The catalog: validated definitions of tables, streams, views, topics, procedures and other objects.
//!
//! The `ddl` module builds a catalog from SQL text. Definitions refer to tables by ID and to columns by
//! index.

use std::cmp::Ordering;

use crate::{
    ddl::Dialect,
    expression::{Condition, Expression},
    lexer::{Kind, Lexer},
    refinement::{DeclaredType, Refinement},
    row::Layout,
    task::TaskDef,
    types::Type,
    value::Value,
};

/// An index into [`Catalog::tables`]. Tables, streams and materialized views share one ID space.
pub type TableId = u16;

/// The name prefix of system tables.
pub const INTERNAL_PREFIX: &str = "TOLLGATE_";

/// The built-in stream of review verdicts.
pub const VERDICTS_STREAM: &str = "TOLLGATE_VERDICTS";
/// The built-in stream of findings.
pub const FINDINGS_STREAM: &str = "TOLLGATE_FINDINGS";
/// The stream of the decisions, changes and erasures that await a Parquet export.
pub const JOURNAL_STREAM: &str = "TOLLGATE_JOURNAL";
/// The table that lists the tables and lists whose changes the journal records.
pub const JOURNALED_TABLE: &str = "TOLLGATE_JOURNALED";

/// The name prefix of the placeholders that replace dropped tables.
const DROPPED_PREFIX: &str = "TOLLGATE_DROPPED_";

/// All objects in a database, in declaration order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    pub tables: Vec<TableDef>,
    pub topics: Vec<TopicDef>,
    pub procedures: Vec<ProcedureDecl>,
    pub packs: Vec<PackDef>,
    pub query_views: Vec<QueryView>,
    pub tasks: Vec<TaskDef>,
    pub roles: Vec<RoleDef>,
}

/// A non-materialized view, whose query runs on every read. Query views share a namespace with tables and
/// cannot form reference cycles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryView {
    /// The name, in upper case.
    pub name: String,
    /// The column names, in upper case. If empty, the names come from the query.
    pub columns: Vec<String>,
    /// The original text of the SELECT statement.
    pub sql: String,
    /// The conventions of the query, whichever client reads the view.
    pub dialect: Dialect,
}

/// A role declared with `CREATE ROLE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleDef {
    /// The name, in lower case.
    pub name: String,
    /// The permission names, sorted and in upper case. This crate does not validate them.
    pub permissions: Vec<String>,
}

/// The definition of a table, stream or materialized view.
#[derive(Clone, Debug, PartialEq)]
pub struct TableDef {
    /// The name, folded to upper case as in VoltDB. Lookups are case-insensitive.
    pub name: String,
    /// The name that PostgreSQL clients see, if it was quoted and is not in lower case.
    pub spelling: Option<String>,
    pub columns: Vec<ColumnDef>,
    pub layout: Layout,
    pub kind: TableKind,
    /// The index of the partition column, or `None` for a replicated table or an unpartitioned stream.
    pub partition_column: Option<usize>,
    pub primary_key: Option<KeyDef>,
    /// Unique constraints other than the primary key.
    pub uniques: Vec<KeyDef>,
    /// CHECK constraints, sorted by name.
    pub checks: Vec<CheckDef>,
    pub indexes: Vec<IndexDef>,
    /// Expression indexes and partial indexes, sorted by name.
    pub expression_indexes: Vec<ExpressionIndex>,
    pub ttl: Option<Ttl>,
    /// Whether the table is declared `TIERED`, which moves its rows to disk even if no policy uses it.
    pub tiered: bool,
    /// The name in a stream's `EXPORT TO TARGET` clause. Such a stream is not trimmed until it has an export.
    pub export_target: Option<String>,
}

/// The kind of relation that a [`TableDef`] describes.
#[derive(Clone, Debug, PartialEq)]
pub enum TableKind {
    /// An ordinary table.
    Table(TableOrganization),
    /// An append-only stream whose rows are numbered by offset. `key` lists the columns of the message key,
    /// and `topic` names the topic to publish to.
    Stream {
        key: Vec<usize>,
        topic: Option<String>,
    },
    View(ViewDef),
}

/// The physical organization of a table's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableOrganization {
    /// Hashed by primary key.
    Keyed,
    /// Clustered by key, in time order. Used for a table with no primary key and an index that starts with
    /// the partitioning column followed by a TIMESTAMP column. Both fields are column positions.
    History { key: usize, time: usize },
    /// Unordered. Used for all other tables.
    Heap,
}

/// The definition of a column.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDef {
    /// The name, in upper case.
    pub name: String,
    /// The name that PostgreSQL clients see, if it was quoted and is not in lower case.
    pub spelling: Option<String>,
    /// The storage type.
    pub column_type: Type,
    pub refinement: Option<Refinement>,
    pub nullable: bool,
    /// The default value, or `Value::Null` if none is declared.
    pub default: Value,
    /// Whether the default is the transaction time (`DEFAULT NOW` or `DEFAULT CURRENT_TIMESTAMP`).
    pub default_now: bool,
    /// Whether the column is reserved for procedures and omitted from client inserts, listings and `SELECT
    /// *`. Hidden columns come last, are fixed-width, and are nullable or have a default.
    pub hidden: bool,
    /// Whether the column is declared `PERSONAL`. See [`crate::mask`].
    pub personal: bool,
    /// The order in which `ALTER TABLE` added the column, starting at 1, or 0 for an original column. An
    /// added column is stored after all older columns, regardless of its logical position.
    pub added: u16,
}

impl ColumnDef {
    /// Returns the storage type with its refinement.
    #[inline]
    pub fn declared_type(&self) -> DeclaredType {
        DeclaredType { storage: self.column_type, refinement: self.refinement }
    }

    /// Returns the name that PostgreSQL clients see.
    pub fn postgres_name(&self) -> String {
        self.spelling.clone().unwrap_or_else(|| self.name.to_ascii_lowercase())
    }

    /// Returns whether the column has a default other than NULL.
    pub fn has_default(&self) -> bool {
        self.default_now || self.default != Value::Null
    }
}

/// A primary key or unique constraint.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyDef {
    /// The constraint name, in upper case. Generated if the DDL does not specify one.
    pub name: String,
    pub columns: Vec<usize>,
    /// Whether a key that contains a NULL never counts as a duplicate, as in PostgreSQL.
    pub nulls_distinct: bool,
}

/// A CHECK constraint. The SQL planner compiles its condition with PostgreSQL's conventions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckDef {
    /// The constraint name, in upper case. It is unique within the table.
    pub name: String,
    /// The original text of the condition.
    pub sql: String,
}

impl CheckDef {
    /// Returns the distinct columns of `table` that the condition references, in order of appearance.
    pub fn columns(&self, table: &TableDef) -> Vec<usize> {
        let tokens = Vec::from_iter(Lexer::new(&self.sql));
        let mut columns = Vec::new();
        for (index, token) in tokens.iter().enumerate() {
            let follows = |distance: usize, words: &[&str]| {
                index.checked_sub(distance).is_some_and(|before| tokens[before].is_any(words))
            };
            let is_prefix = |next: &crate::lexer::Token<'_>| {
                next.kind == Kind::String || next.is_any(&["(", ".", "TIME", "ZONE"])
            };

            // Functions, types and date parts can have the same names as columns.
            let is_date_part = follows(1, &["("]) && follows(2, &["EXTRACT"]);
            let is_column = matches!(token.kind, Kind::Word | Kind::QuotedName)
                && !tokens.get(index + 1).is_some_and(is_prefix)
                && !follows(1, &["::", "AS"])
                && !is_date_part;
            if is_column
                && let Some(column) = table.column(&token.value())
                && !columns.contains(&column)
            {
                columns.push(column);
            }
        }

        columns
    }
}

/// An index on plain columns.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexDef {
    pub name: String,
    pub columns: Vec<usize>,
    pub unique: bool,
    /// Whether a key that contains a NULL never counts as a duplicate, as in PostgreSQL.
    pub nulls_distinct: bool,
}

/// An expression index or partial index. It can enforce uniqueness but is not used for lookups.
///
/// If its key starts with plain columns, [`TableDef::indexes`] also contains a non-unique index of the same
/// name on those columns, covering all rows.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpressionIndex {
    pub name: String,
    /// The DDL text that follows the table name.
    pub text: String,
    pub unique: Option<UniqueExpressions>,
}

/// A constraint that the values of `parts` are unique among the rows that match `filter`.
#[derive(Clone, Debug, PartialEq)]
pub struct UniqueExpressions {
    pub parts: Vec<Expression>,
    pub filter: Option<Condition>,
    /// Whether a key that contains a NULL never counts as a duplicate, as in PostgreSQL.
    pub nulls_distinct: bool,
}

impl ExpressionIndex {
    /// Returns the key parts that are plain columns, or an empty list if the index is not unique.
    pub fn unique_columns(&self) -> Vec<usize> {
        let parts = self.unique.iter().flat_map(|unique| &unique.parts);
        parts
            .filter_map(|part| if let Expression::Column(column) = part { Some(*column) } else { None })
            .collect()
    }
}

/// `USING TTL n UNIT ON COLUMN c`: a row is expired when `column * unit_us < now - period_us`.
#[derive(Clone, Debug, PartialEq)]
pub struct Ttl {
    pub period_us: i64,
    pub column: usize,
    /// The column's unit in microseconds: 1 for a TIMESTAMP, or the TTL clause's unit for an integer. Values
    /// count from the Unix epoch.
    pub unit_us: i64,
    /// The maximum number of rows removed from memory per batch in each partition.
    pub batch_size: u32,
    /// The maximum number of batches per second. If the TTL uses [`Ttl::DEFAULT_PACE`], a table with a
    /// backlog of expired rows may exceed this rate.
    pub max_frequency: u32,
}

impl Ttl {
    /// The default `batch_size` and `max_frequency`, as in VoltDB.
    pub const DEFAULT_PACE: (u32, u32) = (1000, 1);

    /// Returns the value of the TTL column below which rows have expired at `now_us`.
    pub fn cutoff(&self, now_us: i64) -> i64 {
        // Rounding up keeps the comparison exact in the column's unit.
        let cutoff_us = now_us.saturating_sub(self.period_us);
        cutoff_us.div_euclid(self.unit_us) + i64::from(cutoff_us.rem_euclid(self.unit_us) > 0)
    }
}

/// A materialized view: `SELECT group…, aggregate… FROM source [WHERE …] GROUP BY group…`. Its columns are
/// the groups followed by the aggregates.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewDef {
    pub source: TableId,
    /// Expressions evaluated for each source row. Groups, aggregates and the filter refer to them as extra
    /// columns, numbered after the source's columns.
    pub computed: Vec<Computed>,
    pub groups: Vec<GroupExpr>,
    pub aggregates: Vec<Aggregate>,
    pub filter: Vec<Comparison>,
}

/// A value that a view computes from each source row.
#[derive(Clone, Debug, PartialEq)]
pub struct Computed {
    /// An expression over the source's columns. It cannot refer to other computed values.
    pub expression: Expression,
    pub column_type: Type,
    pub nullable: bool,
}

/// A grouping expression over the source's columns.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupExpr {
    Column(usize),
    /// `TRUNCATE(unit, column)`: the start of the calendar unit, UTC.
    Truncate {
        unit: TimeUnit,
        column: usize,
    },
    /// `TIME_WINDOW(unit, count, column [, START | END])`. Windows are aligned to the Unix epoch, except that
    /// weeks start on Monday.
    TimeWindow {
        unit: TimeUnit,
        count: u32,
        column: usize,
        end: bool,
    },
}

/// A unit accepted by SQL date and time functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
}

/// An aggregate over a group's rows. The field is a column index in the source table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    CountAll,
    Count(usize),
    CountDistinct(usize),
    Sum(usize),
    Min(usize),
    Max(usize),
}

/// A `column op literal` predicate. A row passes a filter if all of its comparisons are true.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparison {
    pub column: usize,
    pub op: CompareOp,
    pub value: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareOp {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    IsNull,
    IsNotNull,
}

/// A topic declared with either of VoltDB's `CREATE TOPIC` syntaxes.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicDef {
    /// The name, with its original case.
    pub name: String,
    pub source: TopicSource,
    pub profile: Option<String>,
    pub allow: Vec<String>,
    pub properties: Vec<(String, String)>,
}

/// The stream, procedure or opaque log that backs a topic.
#[derive(Clone, Debug, PartialEq)]
pub enum TopicSource {
    /// `USING STREAM`: publishes the stream that has the same name as the topic.
    Stream(String),
    /// `EXECUTE PROCEDURE p`.
    Procedure(String),
    Opaque {
        partitioned: bool,
    },
}

/// A `CREATE [DIRECTED] PROCEDURE` declaration. Compiled procedure code is registered separately.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProcedureDecl {
    pub name: String,
    pub directed: bool,
    /// `PARTITION ON TABLE t COLUMN c PARAMETER n`.
    pub partition: Option<PartitionClause>,
    pub allow: Vec<String>,
    /// `FROM CLASS x`.
    pub class: Option<String>,
    /// The SQL text that follows `AS`.
    pub sql: Option<String>,
    /// The parameters and the unquoted body, for `LANGUAGE plpgsql`.
    pub plpgsql: Option<crate::plpgsql::Plpgsql>,
}

impl ProcedureDecl {
    /// Returns the SQL body without any enclosing `BEGIN` and `END`, or `None` for another language.
    pub fn statements(&self) -> Option<&str> {
        if self.plpgsql.is_some() {
            return None;
        }

        let text = self.sql.as_deref()?;
        let (first, rest) = text.split_at_checked("BEGIN".len()).unwrap_or_default();
        let inner = rest.len().checked_sub("END".len()).and_then(|end| rest.split_at_checked(end));
        let is_block = |(_, last): &(&str, &str)| {
            first.eq_ignore_ascii_case("BEGIN") && last.eq_ignore_ascii_case("END")
        };
        Some(inner.filter(is_block).map_or(text, |(inner, _)| inner))
    }
}

/// A rule pack declared with `CREATE PACK`. This crate stores the source files without parsing them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackDef {
    /// The name, with its original case.
    pub name: String,
    /// `(file name, contents)` pairs, sorted by name.
    pub files: Vec<(String, String)>,
}

impl PackDef {
    /// Returns the contents of the named file.
    pub fn text(&self, file: &str) -> Option<&str> {
        self.files.iter().find(|(name, _)| name == file).map(|(_, text)| text.as_str())
    }
}

/// A procedure's `PARTITION ON` clause. `parameter` is the zero-based index of the routing parameter.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionClause {
    pub table: TableId,
    pub column: usize,
    pub parameter: usize,
    /// The indexes of further keys, whose partitions a PL/pgSQL procedure locks from the start.
    pub other_parameters: Vec<usize>,
}

impl CompareOp {
    /// Returns the operator's result for two non-NULL values with the given ordering.
    pub fn holds(self, ordering: Ordering) -> bool {
        match self {
            CompareOp::Equal => ordering.is_eq(),
            CompareOp::NotEqual => ordering.is_ne(),
            CompareOp::Less => ordering.is_lt(),
            CompareOp::LessOrEqual => ordering.is_le(),
            CompareOp::Greater => ordering.is_gt(),
            CompareOp::GreaterOrEqual => ordering.is_ge(),
            CompareOp::IsNull => false,
            CompareOp::IsNotNull => true,
        }
    }
}

impl ViewDef {
    /// Returns the type and nullability of a source column or computed column.
    pub fn column(&self, source: &TableDef, column: usize) -> (Type, bool) {
        match column.checked_sub(source.columns.len()) {
            None => (source.columns[column].column_type, source.columns[column].nullable),
            Some(computed) => (self.computed[computed].column_type, self.computed[computed].nullable),
        }
    }
}

impl Catalog {
    /// Looks up a table, stream or materialized view by name, ignoring case.
    pub fn find(&self, name: &str) -> Option<TableId> {
        self.tables
            .iter()
            .position(|table| table.name.eq_ignore_ascii_case(name))
            .map(|index| index as TableId)
    }

    /// Looks up a topic by name, ignoring case.
    pub fn topic(&self, name: &str) -> Option<&TopicDef> {
        self.topics.iter().find(|topic| topic.name.eq_ignore_ascii_case(name))
    }

    /// Looks up a non-materialized view by name, ignoring case.
    pub fn query_view(&self, name: &str) -> Option<&QueryView> {
        self.query_views.iter().find(|view| view.name.eq_ignore_ascii_case(name))
    }

    pub fn table(&self, id: TableId) -> &TableDef {
        &self.tables[id as usize]
    }

    /// Returns whether partition 0 stores the rows for all partitions to read. This is true for user tables
    /// without a partition column, for views on them, and for the lists of rules.
    pub fn is_replicated(&self, id: TableId) -> bool {
        let table = self.table(id);
        match &table.kind {
            TableKind::Table(_) => {
                table.partition_column.is_none() && (!table.is_internal() || table.name == "TOLLGATE_LISTS")
            }
            TableKind::Stream { .. } => false,
            TableKind::View(view) => self.is_replicated(view.source),
        }
    }

    /// Returns whether `id` is a view that supports `DELETE`.
    ///
    /// Each group must be [erasable](Catalog::has_erasable_groups) and in a single partition.
    pub fn has_deletable_groups(&self, id: TableId) -> bool {
        self.has_erasable_groups(id) && self.table(id).partition_column.is_some()
    }

    /// Returns whether a partition can delete its part of a view's group.
    ///
    /// The source must be a stream, because its rows are never subtracted from a group. A group must also
    /// have no state outside its row, which excludes `COUNT(DISTINCT)`.
    pub fn has_erasable_groups(&self, id: TableId) -> bool {
        let TableKind::View(view) = &self.table(id).kind else { return false };
        self.table(view.source).is_stream()
            && !view.groups.is_empty()
            && !view.aggregates.iter().any(|aggregate| matches!(aggregate, Aggregate::CountDistinct(_)))
    }

    /// Returns all streams except system streams.
    pub fn streams(&self) -> impl Iterator<Item = &TableDef> {
        self.tables.iter().filter(|table| table.is_user_stream())
    }
}

impl TableDef {
    /// Returns the columns of each ordered index: those of `indexes`, followed by those of `uniques`.
    pub fn ordered_indexes(&self) -> impl Iterator<Item = &[usize]> {
        let indexes = self.indexes.iter().map(|index| &index.columns[..]);
        indexes.chain(self.uniques.iter().map(|key| &key.columns[..]))
    }

    /// Returns the position in [`TableDef::ordered_indexes`] of an index on exactly the named columns.
    pub fn index_on(&self, names: &[&str]) -> Option<usize> {
        self.ordered_indexes().position(|columns| {
            columns.iter().map(|column| self.columns[*column].name.as_str()).eq(names.iter().copied())
        })
    }

    /// Creates the placeholder for a dropped table, which keeps the IDs of later tables stable.
    pub fn dropped(id: TableId) -> TableDef {
        let column = ColumnDef {
            name: "GONE".to_owned(),
            column_type: Type::TinyInt,
            nullable: true,
            default: Value::Null,
            default_now: false,
            refinement: None,
            spelling: None,
            hidden: false,
            personal: false,
            added: 0,
        };

        let kind = TableKind::Table(TableOrganization::Heap);
        TableDef::new(format!("{DROPPED_PREFIX}{id}"), kind, Layout::new([column.column_type]), vec![column])
    }

    /// Creates an unpartitioned relation without constraints, indexes or a TTL.
    pub(crate) fn new(name: String, kind: TableKind, layout: Layout, columns: Vec<ColumnDef>) -> TableDef {
        TableDef {
            name,
            layout,
            columns,
            kind,
            partition_column: None,
            primary_key: None,
            uniques: Vec::new(),
            indexes: Vec::new(),
            expression_indexes: Vec::new(),
            ttl: None,
            tiered: false,
            export_target: None,
            checks: Vec::new(),
            spelling: None,
        }
    }

    /// Returns whether the table has a unique expression index or unique partial index.
    pub fn has_unique_expressions(&self) -> bool {
        self.expression_indexes.iter().any(|index| index.unique.is_some())
    }

    /// Returns the name that PostgreSQL clients see.
    pub fn postgres_name(&self) -> String {
        self.spelling.clone().unwrap_or_else(|| self.name.to_ascii_lowercase())
    }

    /// Returns whether this is a placeholder for a dropped table.
    pub fn is_dropped(&self) -> bool {
        self.name.starts_with(DROPPED_PREFIX)
    }

    /// Returns the columns that are not hidden.
    pub fn visible(&self) -> &[ColumnDef] {
        let count = self.columns.iter().take_while(|column| !column.hidden).count();
        &self.columns[..count]
    }

    /// Returns the minimum number of values in a positional insert. Trailing columns added by `ALTER TABLE`
    /// are optional if they are nullable or have a default, so that existing clients keep working.
    pub fn values_min(&self) -> usize {
        let visible = self.visible();
        let is_optional = |column: &&ColumnDef| column.added > 0 && (column.nullable || column.has_default());
        visible.len() - visible.iter().rev().take_while(is_optional).count()
    }

    /// Returns the index of the named column, ignoring case.
    pub fn column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(name))
    }

    /// Returns whether this is a system table, which clients cannot list or modify.
    pub fn is_internal(&self) -> bool {
        self.name.starts_with(INTERNAL_PREFIX)
    }

    /// Returns whether any column is declared `PERSONAL`. Always `false` for a view; use
    /// [`Mask`](crate::mask::Mask) to find the personal columns of a view.
    pub fn has_personal(&self) -> bool {
        self.columns.iter().any(|column| column.personal)
    }

    /// Returns "table", "stream" or "view", for use in messages.
    pub fn kind_word(&self) -> &'static str {
        match self.kind {
            TableKind::Table(_) => "table",
            TableKind::Stream { .. } => "stream",
            TableKind::View(_) => "view",
        }
    }

    pub fn is_stream(&self) -> bool {
        matches!(self.kind, TableKind::Stream { .. })
    }

    /// Returns whether this is a user-defined stream, as opposed to a built-in one.
    pub fn is_user_stream(&self) -> bool {
        self.is_stream() && !self.is_internal()
    }

    /// Returns whether this is the built-in stream of verdicts or of findings.
    pub fn is_notification_stream(&self) -> bool {
        [VERDICTS_STREAM, FINDINGS_STREAM].contains(&self.name.as_str())
    }

    /// Returns whether clients can read this stream by name, which excludes the audit log.
    pub fn is_readable_stream(&self) -> bool {
        self.is_user_stream() || self.is_notification_stream()
    }

    pub fn is_view(&self) -> bool {
        matches!(self.kind, TableKind::View(_))
    }
}
