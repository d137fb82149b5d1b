//! What a DDL text declares, once it is checked: the names, types and keys everything else goes by.
//! Knows nothing of SQL text (that is `ddl`) and nothing of rows' contents.

use std::cmp::Ordering;

use crate::{
    expression::{Condition, Expression},
    row::Layout,
    task::TaskDef,
    types::Type,
    value::Value,
};

/// Position of a table, stream or view in [`Catalog::tables`]: one numbering for the three.
pub type TableId = u16;

/// What the names of the server's own tables begin with.
pub const INTERNAL_PREFIX: &str = "TOLLGATE_";

/// What the tables are called that stand where others were dropped.
const DROPPED_PREFIX: &str = "TOLLGATE_DROPPED_";

/// Everything declared, in the order of declaration.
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

/// A view that is not stored: its query runs whenever it is read. It shares its name with no table, and no
/// chain of such views is a circle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryView {
    /// Upper case.
    pub name: String,
    /// Upper case. Empty: the query names them.
    pub columns: Vec<String>,
    /// The SELECT, as it was written.
    pub sql: String,
}

/// `CREATE ROLE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleDef {
    /// Lower case.
    pub name: String,
    /// Upper case, in the order of the alphabet. Which there are is not known here.
    pub permissions: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TableDef {
    /// Upper case, as VoltDB folds names. Looked up without regard to case.
    pub name: String,
    pub columns: Vec<ColumnDef>,
    pub layout: Layout,
    pub kind: TableKind,
    /// `None`: replicated (a table) or unpartitioned (a stream).
    pub partition_column: Option<usize>,
    pub primary_key: Option<KeyDef>,
    /// Unique constraints other than the primary key.
    pub uniques: Vec<KeyDef>,
    pub indexes: Vec<IndexDef>,
    /// In the order of their names.
    pub expression_indexes: Vec<ExpressionIndex>,
    pub ttl: Option<Ttl>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TableKind {
    /// How its rows are kept is [`TableOrganization`].
    Table(TableOrganization),
    /// Insert-only, numbered by offset. `key`: columns of the message key. `topic`: where it is published.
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

#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDef {
    /// Upper case.
    pub name: String,
    pub column_type: Type,
    pub nullable: bool,
    /// `Value::Null` when none was given.
    pub default: Value,
    /// DEFAULT NOW / CURRENT_TIMESTAMP: the transaction's time.
    pub default_now: bool,
    /// Kept for the procedures alone: not among the columns that clients insert, list or select by `*`.
    /// Hidden columns are the last ones, of fixed width, and have a default or may be NULL.
    pub hidden: bool,
    /// Declared `PERSONAL`: see [`crate::mask`].
    pub personal: bool,
    /// 0: the column came with its table. Those added to a table later count from 1: in a row they lie behind
    /// all that were there before, wherever they stand among the columns.
    pub added: u16,
}

impl ColumnDef {
    /// Whether the DDL says what the column holds when nobody gives a value.
    pub fn has_default(&self) -> bool {
        self.default_now || self.default != Value::Null
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct KeyDef {
    /// Upper case; generated when the DDL gives none.
    pub name: String,
    pub columns: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct IndexDef {
    pub name: String,
    pub columns: Vec<usize>,
    pub unique: bool,
}

/// An index on expressions, or of the rows for which a condition holds. It finds no rows; if it begins with
/// columns, [`TableDef::indexes`] has an index of its name on those, of all rows and not unique.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpressionIndex {
    pub name: String,
    /// What the DDL has behind the table's name.
    pub text: String,
    pub unique: Option<UniqueExpressions>,
}

/// No two rows for which the filter holds have the same values of the parts.
#[derive(Clone, Debug, PartialEq)]
pub struct UniqueExpressions {
    pub parts: Vec<Expression>,
    pub filter: Option<Condition>,
}

impl ExpressionIndex {
    /// The parts of a unique one that are columns.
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
    /// What the column counts since 1970: microseconds if it is a TIMESTAMP, the clause's unit if an integer.
    pub unit_us: i64,
    /// Rows deleted in one go, per partition.
    pub batch_size: u32,
    /// Goes per second. At [`Ttl::DEFAULT_PACE`] a table that is behind has more.
    pub max_frequency: u32,
}

impl Ttl {
    /// `batch_size` and `max_frequency` of a clause that says neither, as in VoltDB.
    pub const DEFAULT_PACE: (u32, u32) = (1000, 1);
}

/// `SELECT group…, aggregate… FROM source [WHERE …] GROUP BY group…`. The view's own columns are the groups,
/// then the aggregates, in this order.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewDef {
    pub source: TableId,
    /// What is computed of each of the source's rows. Where the groups, the aggregates and the filter name a
    /// column, these follow the source's own columns.
    pub computed: Vec<Computed>,
    pub groups: Vec<GroupExpr>,
    pub aggregates: Vec<Aggregate>,
    pub filter: Vec<Comparison>,
}

/// A value that a view computes of a row.
#[derive(Clone, Debug, PartialEq)]
pub struct Computed {
    /// Over the source's own columns.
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
    /// `TIME_WINDOW(unit, count, column [, START | END])`, aligned to the epoch, weeks to Monday.
    TimeWindow {
        unit: TimeUnit,
        count: u32,
        column: usize,
        end: bool,
    },
}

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

/// An aggregate over a group's rows; the column is the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    CountAll,
    Count(usize),
    CountDistinct(usize),
    Sum(usize),
    Min(usize),
    Max(usize),
}

/// `column op literal`; all of a filter's comparisons must hold.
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

/// `CREATE TOPIC`, in either of VoltDB's dialects.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicDef {
    /// As written: topic names keep their case.
    pub name: String,
    pub source: TopicSource,
    pub profile: Option<String>,
    pub allow: Vec<String>,
    pub properties: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TopicSource {
    /// `USING STREAM`: the stream of the topic's own name.
    Stream(String),
    /// `EXECUTE PROCEDURE p`.
    Procedure(String),
    Opaque {
        partitioned: bool,
    },
}

/// `CREATE [DIRECTED] PROCEDURE`: what the DDL says of a procedure whose code is registered elsewhere.
#[derive(Clone, Debug, PartialEq)]
pub struct ProcedureDecl {
    pub name: String,
    pub directed: bool,
    /// `PARTITION ON TABLE t COLUMN c PARAMETER n`.
    pub partition: Option<PartitionClause>,
    pub allow: Vec<String>,
    /// `FROM CLASS x`.
    pub class: Option<String>,
    /// `AS sql`: the text.
    pub sql: Option<String>,
}

impl ProcedureDecl {
    /// Its SQL without BEGIN and END around it.
    pub fn statements(&self) -> Option<&str> {
        let text = self.sql.as_deref()?;
        let (first, rest) = text.split_at_checked("BEGIN".len()).unwrap_or_default();
        let inner = rest.len().checked_sub("END".len()).and_then(|end| rest.split_at_checked(end));
        let is_block = |(_, last): &(&str, &str)| {
            first.eq_ignore_ascii_case("BEGIN") && last.eq_ignore_ascii_case("END")
        };
        Some(inner.filter(is_block).map_or(text, |(inner, _)| inner))
    }
}

/// `CREATE PACK`: rules that users bring, as the files they wrote. What is in them is not known here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackDef {
    /// As written.
    pub name: String,
    /// Names and texts, in the order of the names.
    pub files: Vec<(String, String)>,
}

impl PackDef {
    /// The text of the file of that name.
    pub fn text(&self, file: &str) -> Option<&str> {
        self.files.iter().find(|(name, _)| name == file).map(|(_, text)| text.as_str())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionClause {
    pub table: TableId,
    pub column: usize,
    pub parameter: usize,
}

impl CompareOp {
    /// Whether two values that are not NULL compare so.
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
    /// The type of a column that the view goes by, and whether it may be NULL: the source's, or computed.
    pub fn column(&self, source: &TableDef, column: usize) -> (Type, bool) {
        match column.checked_sub(source.columns.len()) {
            None => (source.columns[column].column_type, source.columns[column].nullable),
            Some(computed) => (self.computed[computed].column_type, self.computed[computed].nullable),
        }
    }
}

impl Catalog {
    /// The table, stream or view of that name, in any case.
    pub fn find(&self, name: &str) -> Option<TableId> {
        self.tables.iter().position(|t| t.name.eq_ignore_ascii_case(name)).map(|i| i as TableId)
    }

    /// The topic of that name, in any case.
    pub fn topic(&self, name: &str) -> Option<&TopicDef> {
        self.topics.iter().find(|topic| topic.name.eq_ignore_ascii_case(name))
    }

    /// The view of that name that is not stored, in any case.
    pub fn query_view(&self, name: &str) -> Option<&QueryView> {
        self.query_views.iter().find(|view| view.name.eq_ignore_ascii_case(name))
    }

    pub fn table(&self, id: TableId) -> &TableDef {
        &self.tables[id as usize]
    }

    /// Whether every partition has the same rows of it: a table without a partitioning column, or a view of
    /// one.
    pub fn is_replicated(&self, id: TableId) -> bool {
        let table = self.table(id);
        match &table.kind {
            TableKind::Table(_) => table.partition_column.is_none() && !table.is_internal(),
            TableKind::Stream { .. } => false,
            TableKind::View(view) => self.is_replicated(view.source),
        }
    }

    /// Whether it is a view whose rows may be deleted. Its source is a stream, for nothing else ever takes a
    /// group away then. Each group is in one partition, and is no more than its row.
    pub fn has_deletable_groups(&self, id: TableId) -> bool {
        let table = self.table(id);
        let TableKind::View(view) = &table.kind else { return false };
        self.table(view.source).is_stream()
            && table.partition_column.is_some()
            && !view.aggregates.iter().any(|aggregate| matches!(aggregate, Aggregate::CountDistinct(_)))
    }

    /// The streams that clients know.
    pub fn streams(&self) -> impl Iterator<Item = &TableDef> {
        self.tables.iter().filter(|table| table.is_clients_stream())
    }
}

impl TableDef {
    /// What stands in the place of a table that was dropped, so that those behind it keep their numbers.
    pub fn dropped(id: TableId) -> TableDef {
        let column = ColumnDef {
            name: "GONE".to_owned(),
            column_type: Type::TinyInt,
            nullable: true,
            default: Value::Null,
            default_now: false,
            hidden: false,
            personal: false,
            added: 0,
        };
        TableDef {
            name: format!("{DROPPED_PREFIX}{id}"),
            layout: Layout::new([column.column_type]),
            columns: vec![column],
            kind: TableKind::Table(TableOrganization::Heap),
            partition_column: None,
            primary_key: None,
            uniques: Vec::new(),
            indexes: Vec::new(),
            expression_indexes: Vec::new(),
            ttl: None,
        }
    }

    /// Whether an index on expressions, or of some rows, keeps rows apart.
    pub fn has_unique_expressions(&self) -> bool {
        self.expression_indexes.iter().any(|index| index.unique.is_some())
    }

    /// Whether it only stands where a table was.
    pub fn is_dropped(&self) -> bool {
        self.name.starts_with(DROPPED_PREFIX)
    }

    /// The columns that clients know: all but the hidden ones, which are the last.
    pub fn visible(&self) -> &[ColumnDef] {
        let count = self.columns.iter().take_while(|column| !column.hidden).count();
        &self.columns[..count]
    }

    /// How many values a caller gives at least for a new row who lists them in order: who knows the table as
    /// it was before columns were added leaves those out that may be.
    pub fn values_min(&self) -> usize {
        let visible = self.visible();
        let is_left_out = |column: &&ColumnDef| column.added > 0 && (column.nullable || column.has_default());
        visible.len() - visible.iter().rev().take_while(is_left_out).count()
    }

    /// The column of that name, in any case.
    pub fn column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|c| c.name.eq_ignore_ascii_case(name))
    }

    /// Whether it is the server's own: not told to clients, not theirs to write.
    pub fn is_internal(&self) -> bool {
        self.name.starts_with(INTERNAL_PREFIX)
    }

    /// Whether a column is declared personal. A view declares none; its [`Mask`](crate::mask::Mask) knows.
    pub fn has_personal(&self) -> bool {
        self.columns.iter().any(|column| column.personal)
    }

    /// What it is, in a message.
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

    /// Whether it is a stream that clients know, and not the audit trail.
    pub fn is_clients_stream(&self) -> bool {
        self.is_stream() && !self.is_internal()
    }

    pub fn is_view(&self) -> bool {
        matches!(self.kind, TableKind::View(_))
    }
}
