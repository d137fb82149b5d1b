//! The DDL syntax tree. Names are not yet resolved, and statements are not yet validated.

use super::{DdlError, DdlErrorKind, Dialect, Position};
use crate::{
    catalog::CompareOp,
    expression::Function,
    refinement::{DeclaredType, Refinement},
    task::{ErrorAction, Schedule, TaskScope},
    types::Type,
    value::ArithmeticOp,
};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Name {
    pub(super) text: String,
    pub(super) at: Position,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Statement {
    CreateTable(CreateTable),
    PartitionTable {
        table: Name,
        column: Name,
    },
    CreateIndex(CreateIndex),
    CreateStream(CreateStream),
    CreateView(CreateView),
    CreateQueryView(CreateQueryView),
    CreateTopic(CreateTopic),
    CreateProcedure(CreateProcedure),
    PartitionProcedure {
        name: Name,
        partition: PartitionOn,
    },
    CreateTask(CreateTask),
    AlterTask(AlterTask),
    CreateRole(CreateRole),
    CreatePack(CreatePack),
    AlterTable(AlterTable),
    Drop(Drop),
    /// A statement with `IF [NOT] EXISTS`, which is skipped unless the precondition holds.
    Conditional(Precondition, Box<Statement>),
    /// `CREATE OR REPLACE VIEW`: the name of the view and its `CREATE` statement.
    ReplaceView(Name, Box<Statement>),
}

impl Statement {
    /// Returns the statement without `IF [NOT] EXISTS` and `OR REPLACE`.
    pub(super) fn unconditional(&self) -> &Statement {
        match self {
            Statement::Conditional(_, inner) | Statement::ReplaceView(_, inner) => inner.unconditional(),
            other => other,
        }
    }

    pub(super) fn only_if(self, precondition: Option<Precondition>) -> Statement {
        match precondition {
            Some(precondition) => Statement::Conditional(precondition, Box::new(self)),
            None => self,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Precondition {
    pub(super) kind: ObjectKind,
    pub(super) name: Name,
    pub(super) must_exist: bool,
}

/// The kind of object that a precondition tests. Columns and constraints hold the name of their table.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ObjectKind {
    Relation,
    Index,
    Column(Name),
    Constraint(Name),
}

/// The constraints of a column list or of `ALTER TABLE … ADD`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Constraints {
    pub(super) keys: Vec<Key>,
    pub(super) checks: Vec<Check>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Check {
    pub(super) name: Option<Name>,
    pub(super) sql: String,
    pub(super) at: Position,
}

impl Check {
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name.as_ref().is_some_and(|declared| declared.text == name)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateTable {
    pub(super) name: Name,
    pub(super) columns: Vec<Column>,
    pub(super) spelling: Option<String>,
    pub(super) keys: Vec<Key>,
    pub(super) checks: Vec<Check>,
    pub(super) ttl: Option<TtlClause>,
    pub(super) tiered: bool,
    /// Whether the statement has the unsupported `MIGRATE TO` clause.
    pub(super) migrates: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Column {
    pub(super) name: Name,
    /// `SPELLED "Name"`, a Tollgate extension.
    pub(super) spelling: Option<String>,
    pub(super) column_type: Type,
    pub(super) refinement: Option<Refinement>,
    pub(super) nullable: bool,
    pub(super) default: Option<Default>,
    /// `HIDDEN`, a Tollgate extension.
    pub(super) hidden: bool,
    /// `PERSONAL`, a Tollgate extension.
    pub(super) personal: bool,
    /// `ADDED n`, a Tollgate extension. It is 0 for a column that was created with the table.
    pub(super) added: u16,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Default {
    Literal(Literal),
    /// A literal in PostgreSQL's input format, with the type that it is cast to.
    PostgreSql(Literal, Option<DeclaredType>),
    Now(Position),
    /// `CURRENT_DATE`.
    Today(Position),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Literal {
    pub(super) kind: LiteralKind,
    pub(super) at: Position,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum LiteralKind {
    Null,
    Boolean(bool),
    /// The number's text, including its sign.
    Number(String),
    Text(String),
    Binary(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    Primary,
    Unique,
    /// Enforced only within a partition. The application guarantees uniqueness across partitions.
    AssumeUnique,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Key {
    pub(super) kind: KeyKind,
    pub(super) nulls_distinct: bool,
    /// Determines the name of an unnamed key.
    pub(super) dialect: Dialect,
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
    /// The policies in `CUT WINDOWS OF`, which only `ALTER TABLE` accepts. They are not stored.
    pub(super) cut_policies: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateIndex {
    pub(super) name: Name,
    pub(super) table: Name,
    /// The leading plain columns, up to the first expression.
    pub(super) columns: Vec<Name>,
    /// Present for an expression index or a partial index.
    pub(super) expressions: Option<IndexExpressions>,
    /// The kind of uniqueness, or `None` for a non-unique index.
    pub(super) unique: Option<KeyKind>,
    pub(super) nulls_distinct: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct IndexExpressions {
    /// The DDL text that follows the table name.
    pub(super) text: String,
    /// The referenced columns, other than the leading plain columns.
    pub(super) mentioned: Vec<Name>,
    /// The key expressions. These and `filter` are parsed only for a unique index.
    pub(super) parts: Vec<Expr>,
    pub(super) filter: Option<Expr>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateQueryView {
    pub(super) name: Name,
    pub(super) column_names: Vec<Name>,
    pub(super) sql: String,
    /// The reason the view cannot be materialized, or `None` if it was declared VIRTUAL.
    pub(super) reason: Option<DdlError>,
    pub(super) dialect: Dialect,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateTask {
    pub(super) name: Name,
    pub(super) schedule: Schedule,
    pub(super) procedure: Name,
    pub(super) parameters: Vec<Literal>,
    pub(super) on_error: ErrorAction,
    pub(super) scope: TaskScope,
    pub(super) user: Option<String>,
    pub(super) is_enabled: bool,
}

/// An `ALTER TASK` statement. Settings that are `None` are left unchanged.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct AlterTask {
    pub(super) name: Name,
    pub(super) is_enabled: Option<bool>,
    pub(super) on_error: Option<ErrorAction>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateRole {
    pub(super) name: Name,
    pub(super) permissions: Vec<Name>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateStream {
    pub(super) name: Name,
    pub(super) partition_column: Option<Name>,
    pub(super) topic: Option<ExportTopic>,
    pub(super) target: Option<Name>,
    pub(super) checks: Vec<Check>,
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
    /// The explicit column names. If empty, the names come from the SELECT items.
    pub(super) column_names: Vec<Name>,
    pub(super) items: Vec<Item>,
    pub(super) source: Name,
    pub(super) source_alias: Option<Name>,
    /// The WHERE conditions, combined with AND.
    pub(super) filter: Vec<Expr>,
    pub(super) groups: Vec<Expr>,
    pub(super) dialect: Dialect,
    /// The original text of the SELECT statement.
    pub(super) sql: String,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Item {
    pub(super) expr: Expr,
    pub(super) alias: Option<Name>,
}

/// A column name with an optional table qualifier.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ColumnRef {
    pub(super) table: Option<Name>,
    pub(super) column: Name,
}

/// A scalar or boolean expression.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Expr {
    pub(super) kind: ExprKind,
    pub(super) at: Position,
    /// The number of nodes in this subtree, including the root.
    pub(super) size: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ExprKind {
    Column(ColumnRef),
    Literal(LiteralKind),
    /// An aggregate call. The operand is `None` for `COUNT(*)`.
    Aggregate {
        function: AggregateFunction,
        operand: Option<Box<Expr>>,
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
        operand: Box<Expr>,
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

impl ExprKind {
    /// Returns the direct subexpressions.
    pub(super) fn parts(&self) -> Vec<&Expr> {
        match self {
            ExprKind::Column(_) | ExprKind::Literal(_) | ExprKind::Aggregate { operand: None, .. } => {
                Vec::new()
            }
            ExprKind::Aggregate { operand: Some(operand), .. }
            | ExprKind::Negate(operand)
            | ExprKind::Cast { operand, .. }
            | ExprKind::IsNull(operand)
            | ExprKind::Not(operand) => vec![operand],
            ExprKind::Arithmetic { operands, .. } | ExprKind::Compare { operands, .. } => {
                operands.iter().collect()
            }
            ExprKind::Call { arguments: parts, .. } | ExprKind::And(parts) | ExprKind::Or(parts) => {
                parts.iter().collect()
            }
            ExprKind::Case { branches, otherwise } => {
                branches.iter().flatten().chain(otherwise.as_deref()).collect()
            }
        }
    }

    /// Returns the first aggregate nested inside this expression.
    pub(super) fn inner_aggregate(&self) -> Option<&Expr> {
        self.parts().into_iter().find_map(|part| match &part.kind {
            ExprKind::Aggregate { .. } => Some(part),
            other => other.inner_aggregate(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AggregateFunction {
    Count,
    CountDistinct,
    Sum,
    Min,
    Max,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreateTopic {
    /// The name, with its original case.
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
    /// The name, with its original case. Defaults to the unqualified class name.
    pub(super) name: Name,
    pub(super) directed: bool,
    pub(super) partition: Option<PartitionOn>,
    pub(super) allow: Vec<String>,
    pub(super) class: Option<String>,
    pub(super) sql: Option<String>,
    pub(super) plpgsql: Option<crate::plpgsql::Plpgsql>,
    /// `OR REPLACE`.
    pub(super) replaces: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CreatePack {
    /// The name, with its original case.
    pub(super) name: Name,
    /// `(file name, contents)` pairs.
    pub(super) files: Vec<(Name, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct PartitionOn {
    pub(super) table: Name,
    pub(super) column: Name,
    pub(super) parameter: usize,
    pub(super) other_parameters: Vec<usize>,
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
    Task,
    Role,
}

impl DropKind {
    /// Returns the kind of error for dropping such an object if it does not exist.
    pub(super) fn unknown(self) -> DdlErrorKind {
        match self {
            DropKind::Table | DropKind::View | DropKind::Stream => DdlErrorKind::UnknownTable,
            DropKind::Procedure => DdlErrorKind::UnknownProcedure,
            _ => DdlErrorKind::UnknownObject,
        }
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            DropKind::Table => "table",
            DropKind::View => "view",
            DropKind::Stream => "stream",
            DropKind::Topic => "topic",
            DropKind::Procedure => "procedure",
            DropKind::Index => "index",
            DropKind::Pack => "pack",
            DropKind::Task => "task",
            DropKind::Role => "role",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Drop {
    pub(super) kind: DropKind,
    /// The parameter list after the name of a procedure.
    pub(super) signature: Option<crate::plpgsql::Plpgsql>,
    pub(super) name: Name,
    pub(super) if_exists: bool,
    pub(super) cascade: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct AlterTable {
    pub(super) name: Name,
    pub(super) change: TableChange,
    /// Whether to drop dependent objects that the change invalidates.
    pub(super) cascade: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TableChange {
    AddColumn {
        column: Column,
        /// The column's inline constraints.
        constraints: Constraints,
        /// The column to insert before. By default, the new column follows the last visible one.
        before: Option<Name>,
    },
    DropColumn(Name),
    /// Replaces a column's type, default and nullability.
    AlterColumn(Column),
    /// PostgreSQL's `ALTER COLUMN … TYPE`, which keeps the default and nullability.
    SetType(Name, DeclaredType),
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
    AddConstraints(Constraints),
    /// Drops the named constraint, or the primary key if `None`.
    DropConstraint(Option<Name>),
    /// Sets the TTL, or removes it if `None`.
    SetTtl(Option<TtlClause>),
    SetTiered(bool),
}
