//! What a DDL statement says, as read: names are not looked up, rules not checked.

use super::Position;
use crate::{catalog::CompareOp, expression::Function, types::Type, value::ArithmeticOp};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Name {
    pub(super) text: String,
    pub(super) at: Position,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Statement {
    CreateTable(CreateTable),
    PartitionTable { table: Name, column: Name },
    CreateIndex(CreateIndex),
    CreateStream(CreateStream),
    CreateView(CreateView),
    CreateTopic(CreateTopic),
    CreateProcedure(CreateProcedure),
    CreatePack(CreatePack),
    AlterTable(AlterTable),
    Drop(Drop),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateTable {
    pub(super) name: Name,
    pub(super) columns: Vec<Column>,
    pub(super) keys: Vec<Key>,
    pub(super) ttl: Option<TtlClause>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Column {
    pub(super) name: Name,
    pub(super) column_type: Type,
    pub(super) nullable: bool,
    pub(super) default: Option<Default>,
    /// `HIDDEN`: ours, not VoltDB's.
    pub(super) hidden: bool,
    /// `PERSONAL`: ours, too.
    pub(super) personal: bool,
    /// `ADDED n`: ours too. 0: it came with its table.
    pub(super) added: u16,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Default {
    Literal(Literal),
    Now(Position),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Literal {
    pub(super) kind: LiteralKind,
    pub(super) at: Position,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum LiteralKind {
    Null,
    /// With its sign.
    Number(String),
    Text(String),
    Binary(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    Primary,
    Unique,
    /// Held to be unique by the one who writes; checked only within a partition.
    AssumeUnique,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Key {
    pub(super) kind: KeyKind,
    pub(super) name: Option<Name>,
    pub(super) columns: Vec<Name>,
    pub(super) at: Position,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct TtlClause {
    pub(super) period: u64,
    pub(super) unit_us: i64,
    pub(super) at: Position,
    pub(super) column: Name,
    pub(super) batch_size: u32,
    pub(super) max_frequency: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateIndex {
    pub(super) name: Name,
    pub(super) table: Name,
    pub(super) columns: Vec<Name>,
    /// `None`: not unique.
    pub(super) unique: Option<KeyKind>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateStream {
    pub(super) name: Name,
    pub(super) partition_column: Option<Name>,
    pub(super) topic: Option<ExportTopic>,
    pub(super) columns: Vec<Column>,
}

/// `EXPORT TO TOPIC t [WITH KEY (…) [VALUE (…)]]`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ExportTopic {
    pub(super) name: Name,
    pub(super) key: Vec<Name>,
    pub(super) value: Vec<Name>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateView {
    pub(super) name: Name,
    /// Empty: named by the items.
    pub(super) column_names: Vec<Name>,
    pub(super) items: Vec<Item>,
    pub(super) source: Name,
    pub(super) source_alias: Option<Name>,
    /// All of these must hold.
    pub(super) filter: Vec<Expr>,
    pub(super) groups: Vec<Expr>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Item {
    pub(super) expr: Expr,
    pub(super) alias: Option<Name>,
}

/// A column, qualified or not.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ColumnRef {
    pub(super) table: Option<Name>,
    pub(super) column: Name,
}

/// A value or a condition, of a view.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Expr {
    pub(super) kind: ExprKind,
    pub(super) at: Position,
    /// How many expressions it is made of, itself among them.
    pub(super) size: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ExprKind {
    Column(ColumnRef),
    Literal(LiteralKind),
    /// `None`: COUNT(*).
    Aggregate {
        function: AggregateWord,
        of: Option<Box<Expr>>,
    },
    Negate(Box<Expr>),
    Arithmetic {
        op: ArithmeticOp,
        operands: Box<[Expr; 2]>,
    },
    Call {
        function: Function,
        arguments: Vec<Expr>,
    },
    Case {
        branches: Vec<[Expr; 2]>,
        otherwise: Option<Box<Expr>>,
    },
    Cast {
        of: Box<Expr>,
        to: Type,
    },
    Compare {
        op: CompareOp,
        operands: Box<[Expr; 2]>,
    },
    IsNull(Box<Expr>),
    Not(Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AggregateWord {
    Count,
    CountDistinct,
    Sum,
    Min,
    Max,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateTopic {
    /// As written.
    pub(super) name: Name,
    pub(super) opaque: bool,
    pub(super) partitioned: bool,
    pub(super) using_stream: bool,
    pub(super) procedure: Option<Name>,
    pub(super) allow: Vec<String>,
    pub(super) profile: Option<String>,
    pub(super) keys: Vec<Name>,
    pub(super) properties: Vec<Property>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Property {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) at: Position,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateProcedure {
    /// As written; the class's last part when none was given.
    pub(super) name: Name,
    pub(super) directed: bool,
    pub(super) partition: Option<PartitionOn>,
    pub(super) allow: Vec<String>,
    pub(super) class: Option<String>,
    pub(super) sql: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreatePack {
    /// As written.
    pub(super) name: Name,
    /// Names and texts.
    pub(super) files: Vec<(Name, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct PartitionOn {
    pub(super) table: Name,
    pub(super) column: Name,
    pub(super) parameter: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropKind {
    Table,
    View,
    Stream,
    Topic,
    Procedure,
    Index,
    Pack,
}

impl DropKind {
    pub(super) fn word(self) -> &'static str {
        match self {
            DropKind::Table => "table",
            DropKind::View => "view",
            DropKind::Stream => "stream",
            DropKind::Topic => "topic",
            DropKind::Procedure => "procedure",
            DropKind::Index => "index",
            DropKind::Pack => "pack",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Drop {
    pub(super) kind: DropKind,
    pub(super) name: Name,
    pub(super) if_exists: bool,
    pub(super) cascade: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct AlterTable {
    pub(super) name: Name,
    pub(super) change: TableChange,
    /// What depends on a column that goes, goes too.
    pub(super) cascade: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TableChange {
    AddColumn {
        column: Column,
        /// Those it declares inline.
        keys: Vec<Key>,
        /// The column that it is to stand before; `None`: behind all that clients know.
        before: Option<Name>,
    },
    DropColumn(Name),
    /// A column's type, default and whether it may be NULL, all anew.
    AlterColumn(Column),
    SetDefault {
        column: Name,
        default: Option<Default>,
    },
    SetPersonal {
        column: Name,
        personal: bool,
    },
    SetNullable {
        column: Name,
        nullable: bool,
    },
    AddKey(Key),
    /// `None`: the primary key.
    DropKey(Option<Name>),
    /// `None`: rows stay.
    SetTtl(Option<TtlClause>),
}
