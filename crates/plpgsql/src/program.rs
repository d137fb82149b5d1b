//! The compiled form of a procedure: a tree of statements whose variables are slots and whose SQL is planned.

use std::{collections::BTreeSet, ops::Range};
use tollgate_schema::{catalog::TableId, mask::PersonalReads, plpgsql::ParameterMode};
use tollgate_sql::{
    Column, Function, SqlType, TokenRole,
    embedded::{Expression, Prepared},
    postgres::Modifier,
};

/// The index of a variable. The parameters come first, in order. Each field of a record has its own slot.
pub(crate) type Slot = usize;

/// The parameters and results of a procedure.
#[derive(Clone, Debug, Default)]
pub struct Signature {
    pub parameters: Vec<SqlParameter>,
    /// The columns of each statement that returns a result set. It may run any number of times.
    pub result_sets: Vec<Vec<Column>>,
    /// The OUT and INOUT parameters. If there are any, they form the last result set.
    pub output: Vec<Column>,
}

impl Signature {
    /// Returns the parameters that a caller passes.
    pub fn inputs(&self) -> impl Iterator<Item = &SqlParameter> {
        self.parameters.iter().filter(|parameter| parameter.mode != ParameterMode::Out)
    }
}

/// A parameter with its SQL type.
#[derive(Clone, Debug)]
pub struct SqlParameter {
    pub name: String,
    pub mode: ParameterMode,
    pub sql_type: SqlType,
    pub has_default: bool,
    /// For a routine, `Declared` means that only an argument that is declared `TOKEN` is acceptable.
    pub token_role: TokenRole,
}

/// A compiled procedure, which can be run any number of times.
#[derive(Default)]
pub struct Program {
    pub signature: Signature,
    /// The number of variables.
    pub slots: usize,
    /// The tables and streams that its SQL writes.
    pub written_tables: BTreeSet<TableId>,
    /// The personal columns that its SQL uses.
    pub personal_reads: PersonalReads,
    /// See [`tollgate_sql::PersonalWrites::unmasked_columns`].
    pub unmasked_columns: BTreeSet<String>,
    /// The unmodified parameters that are the partition keys of all its SQL, or `None` if it has others.
    pub key_parameters: Option<BTreeSet<usize>>,
    /// The routine ID and the number of positional arguments of each call.
    pub positional_arguments: Vec<(usize, usize)>,
    pub(crate) name: String,
    pub(crate) defaults: Vec<(Target, Value)>,
    pub(crate) body: Vec<Statement>,
    /// The slots of the fields of each row that is assigned to a RECORD.
    pub(crate) shapes: Vec<Vec<Slot>>,
    pub(crate) found: Slot,
    pub(crate) row_count: Slot,
}

pub(crate) struct Statement {
    /// The one-based line in the body.
    pub(crate) line: u32,
    pub(crate) action: Action,
}

pub(crate) enum Action {
    /// Resets the variables of a declaration to NULL.
    Clear(Range<Slot>),
    Assign(Target, Value),
    /// `array[index] := value`. The target converts to the element type.
    AssignElement {
        array: Target,
        index: Value,
        value: Value,
    },
    /// `record := record`, which leaves FOUND unchanged.
    AssignRow(Row, Sql),
    Sql(Sql, Destination),
    /// Calls a routine of the host, and stores its result in consecutive slots.
    Call {
        routine: usize,
        arguments: Vec<Value>,
        results: Slot,
    },
    /// Runs the first branch whose condition holds. Only a CASE can lack `otherwise`.
    Branch {
        branches: Vec<(Value, Vec<Statement>)>,
        otherwise: Option<Vec<Statement>>,
    },
    Block(Block),
    /// A loop. `depth` identifies it to EXIT and CONTINUE.
    Loop {
        depth: usize,
        iteration: Box<Iteration>,
        body: Vec<Statement>,
    },
    Jump(Flow, Option<Value>),
    Raise(Box<Raise>),
    /// Raises the error that the enclosing handler caught.
    Reraise,
    Assert(Value, Option<Value>),
}

/// The way in which a statement ends. The number is the nesting depth of the block or loop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    Next,
    Exit(usize),
    Continue(usize),
    Return,
}

pub(crate) struct Block {
    pub(crate) depth: usize,
    pub(crate) body: Vec<Statement>,
    pub(crate) handlers: Vec<Handler>,
    /// The first of the slots for [`ERROR_FIELDS`], if there are handlers.
    pub(crate) error: Slot,
}

/// The fields of a caught error, by their names in `GET STACKED DIAGNOSTICS`.
pub(crate) const ERROR_FIELDS: [&str; 5] =
    ["RETURNED_SQLSTATE", "MESSAGE_TEXT", "PG_EXCEPTION_DETAIL", "PG_EXCEPTION_HINT", "PG_EXCEPTION_CONTEXT"];

pub(crate) struct Handler {
    /// SQLSTATE codes, with `None` for `OTHERS`.
    pub(crate) conditions: Vec<Option<String>>,
    pub(crate) body: Vec<Statement>,
}

pub(crate) enum Iteration {
    While(Value),
    /// `bounds` holds the first value, the last value and the step.
    Range {
        variable: Slot,
        bounds: Box<[Value; 3]>,
        is_reverse: bool,
    },
    Rows(Row, Sql),
    Elements(Target, Value),
}

/// The receiver of a statement's rows.
pub(crate) enum Destination {
    Discard,
    Into {
        row: Row,
        is_strict: bool,
    },
    /// The caller. The number is an index into [`Signature::result_sets`].
    Caller(usize),
}

#[derive(Default)]
pub(crate) struct Raise {
    pub(crate) severity: &'static str,
    /// The text before, between and after the arguments. Empty if there is no format string.
    pub(crate) format: Vec<String>,
    pub(crate) arguments: Vec<Value>,
    /// The values of [`RAISE_OPTIONS`].
    pub(crate) options: [Option<Value>; 4],
}

pub(crate) const RAISE_OPTIONS: [&str; 4] = ["ERRCODE", "MESSAGE", "DETAIL", "HINT"];

/// A statement and the RECORD fields that it reads.
pub(crate) struct Sql {
    pub(crate) prepared: Box<Prepared>,
    pub(crate) guards: Vec<Guard>,
}

/// An expression and the RECORD fields that it reads.
pub(crate) struct Value {
    pub(crate) source: Source,
    pub(crate) guards: Vec<Guard>,
    /// The casts that lead to `sql_type`.
    pub(crate) casts: Vec<Function>,
    pub(crate) sql_type: SqlType,
    pub(crate) is_token: bool,
    /// See [`Column::carries_token`].
    pub(crate) carries_token: bool,
    /// See [`Column::is_personal`].
    pub(crate) is_personal: bool,
    /// See [`Column::variables`].
    pub(crate) variables: Vec<Slot>,
}

impl Value {
    pub(crate) fn new(expression: Expression, sql_type: SqlType) -> Value {
        Value {
            source: Source::Simple(expression),
            guards: Vec::new(),
            casts: Vec::new(),
            sql_type,
            is_token: false,
            carries_token: false,
            is_personal: false,
            variables: Vec::new(),
        }
    }
}

pub(crate) enum Source {
    Simple(Expression),
    Query(Box<Prepared>),
}

/// A check that the current row of a RECORD has a field.
#[derive(Clone)]
pub(crate) struct Guard {
    /// The slot that holds the record's index into [`Program::shapes`], or NULL if it is not assigned yet.
    pub(crate) shape: Slot,
    pub(crate) field: Slot,
    /// The name in the form `record.field`.
    pub(crate) name: String,
}

/// A variable and the conversion of the values that a statement assigns to it.
pub(crate) struct Target {
    pub(crate) slot: Slot,
    pub(crate) casts: Vec<Function>,
    pub(crate) modifier: Option<(Modifier, SqlType)>,
    /// The variable's name, if it is NOT NULL.
    pub(crate) not_null: Option<Box<str>>,
}

/// The variables that receive the columns of a row.
pub(crate) struct Row {
    pub(crate) targets: Vec<Target>,
    /// For a RECORD, [`Guard::shape`] and its new value.
    pub(crate) shape: Option<(Slot, usize)>,
}
