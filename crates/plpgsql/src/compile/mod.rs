//! The compiler. It reads a body once, by recursive descent, and plans each piece of SQL as it reaches it.

mod calls;
mod control;
mod personal;
mod raise;
mod sql;
mod token_type;
mod tokens;
mod variables;

use crate::program::{Action, Program, Slot, SqlParameter, Statement};
use personal::PersonalVariables;
use std::{cell::RefCell, collections::BTreeSet};
use tokens::{error_at, tokenize};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    lexer::{self, Token},
    plpgsql::{ParameterDecl, ParameterMode, Plpgsql},
};
use tollgate_sql::{Column, PlanBudget, SqlError, SqlType, TokenRole};
use variables::{Binding, DataType, Record, Scalar, Scope};

type Result<T> = std::result::Result<T, SqlError>;
type Cursor<'a> = lexer::Cursor<'a, SqlError>;

/// A routine of the host that a procedure can call. It returns one row.
pub struct Routine {
    /// The number that identifies it to [`Host::call`](crate::Host::call).
    pub id: usize,
    /// The parameters. NULL is passed for an omitted one.
    pub parameters: Vec<SqlParameter>,
    /// For each parameter, the table columns that store it or a value computed from it.
    pub stored_in: Vec<Vec<(TableId, usize)>>,
    pub columns: Vec<Column>,
}

/// Finds a routine by name, or returns an error message.
pub type Resolver<'a> = &'a mut dyn FnMut(&str) -> Result<Routine>;

/// Compiles a procedure against `catalog`.
///
/// # Errors
///
/// Returns the first error in any branch, with its position in the text that declared the procedure.
pub fn compile(
    name: &str,
    source: &Plpgsql,
    catalog: &Catalog,
    resolver: Resolver<'_>,
    budget: &PlanBudget,
) -> Result<Program> {
    // The earlier uses of a parameter that turns out to be a token must be compiled again.
    let mut inferred_tokens = BTreeSet::new();
    let mut personal = RefCell::default();
    loop {
        let known = inferred_tokens.len();
        let program = compile_with(name, source, catalog, resolver, budget, &mut inferred_tokens, &personal)?;
        if inferred_tokens.len() != known {
            // The new types can change the slots of record fields.
            personal.take();
        } else if personal.get_mut().settle(&program) {
            return Ok(program);
        }
    }
}

fn compile_with(
    name: &str,
    source: &Plpgsql,
    catalog: &Catalog,
    resolver: Resolver<'_>,
    budget: &PlanBudget,
    inferred_tokens: &mut BTreeSet<Slot>,
    personal: &RefCell<PersonalVariables>,
) -> Result<Program> {
    let program =
        Program { name: name.to_string(), key_parameters: Some(BTreeSet::new()), ..Program::default() };
    let mut compiler = Compiler {
        catalog,
        resolver,
        budget,
        program,
        scalars: Vec::new(),
        records: Vec::new(),
        scopes: vec![Scope { label: Some(name.to_ascii_lowercase()), ..Scope::default() }],
        statements: Vec::new(),
        first_line: source.body.at.line,
        nesting: 0,
        caught: None,
        inferred_tokens,
        personal,
    };

    // The defaults are compiled first, because they cannot refer to parameters.
    for parameter in &source.parameters {
        compiler.parameter(parameter)?;
    }
    for (slot, parameter) in source.parameters.iter().enumerate() {
        compiler.bind(parameter.name.clone(), Binding::Scalar(slot));
        compiler.bind(format!("${}", slot + 1), Binding::Scalar(slot));
    }

    compiler.program.found = compiler.declare_scalar("found", SqlType::Boolean)?;
    compiler.program.row_count = compiler.allocate("", SqlType::BigInt, None)?;
    let tokens = tokenize(&source.body)?;
    budget.hold(size_of_val(&tokens[..]))?;

    let mut cursor = Cursor::new(&tokens);
    compiler
        .body(&mut cursor)
        .map_err(|error| SqlError { position: error.position.or(Some(cursor.peek().at)), ..error })?;

    let Compiler { program, scalars, statements, .. } = compiler;
    let is_argument = |slot: &Slot| *slot < source.parameters.len() && !scalars[*slot].is_assigned;
    let key_parameters = program.key_parameters.filter(|keys| keys.iter().all(is_argument));
    Ok(Program { slots: scalars.len(), body: statements, key_parameters, ..program })
}

struct Compiler<'c> {
    catalog: &'c Catalog,
    resolver: Resolver<'c>,
    budget: &'c PlanBudget,
    program: Program,
    /// The declaration of each slot.
    scalars: Vec<Scalar>,
    records: Vec<Record>,
    /// The enclosing blocks and loops. The first scope holds the parameters.
    scopes: Vec<Scope>,
    /// The statements of the innermost list so far.
    statements: Vec<Statement>,
    first_line: u32,
    /// The number of enclosing statement lists.
    nesting: usize,
    /// The first slot of the error that the enclosing handler caught.
    caught: Option<Slot>,
    /// The parameters that are used as tokens without being declared `TOKEN`.
    inferred_tokens: &'c mut BTreeSet<Slot>,
    personal: &'c RefCell<PersonalVariables>,
}

impl Compiler<'_> {
    fn parameter(&mut self, ParameterDecl { name, mode, type_name, default }: &ParameterDecl) -> Result<()> {
        let tokens = tokenize(type_name)?;
        // As in PostgreSQL, the length or precision of a parameter's type has no effect.
        let (sql_type, token_role) = match self.data_type(&tokens[..tokens.len() - 1])? {
            DataType::Token => (SqlType::Varchar, TokenRole::Declared),
            DataType::Scalar(sql_type, _) if self.inferred_tokens.contains(&self.scalars.len()) => {
                (sql_type, TokenRole::Inferred)
            }
            DataType::Scalar(sql_type, _) if sql_type.is_string() && *mode != ParameterMode::Out => {
                (sql_type, TokenRole::Undecided)
            }
            DataType::Scalar(sql_type, _) => (sql_type, TokenRole::Plain),
            _ => {
                return Err(error_at(
                    tokens[0],
                    "a parameter cannot be a record; declare one for each field",
                ));
            }
        };

        let slot = self.allocate(name, sql_type, None)?;
        self.scalars[slot].token_role = token_role;
        if let Some(default) = default {
            let tokens = tokenize(default)?;
            let mut cursor = Cursor::new(&tokens);
            let value = self.value_as(&mut cursor, &[], sql_type)?;
            cursor.expect_end()?;
            self.check_token_assignment(tokens[0], slot, &value)?;
            self.program.defaults.push((self.scalars[slot].target(slot, Vec::new()), value));
        }

        let signature = &mut self.program.signature;
        let has_default = default.is_some();
        signature.parameters.push(SqlParameter {
            name: name.clone(),
            mode: *mode,
            sql_type,
            has_default,
            token_role,
        });
        if *mode != ParameterMode::In {
            let unnamed = name.starts_with('$').then(|| format!("column{}", signature.output.len() + 1));
            signature.output.push(Column::new(unnamed.as_ref().unwrap_or(name), sql_type));
        }

        Ok(())
    }

    /// Appends a statement that begins with the token `first`.
    fn emit(&mut self, first: Token<'_>, action: Action) {
        self.statements.push(Statement { line: first.at.line - self.first_line + 1, action });
    }
}
