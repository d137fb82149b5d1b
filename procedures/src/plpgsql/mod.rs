//! PL/pgSQL stored procedures: the binding of a compiled program to calls and transactions.
//!
//! `PARTITION ON` affects only locking. A procedure is single-partition if all of its SQL uses the key
//! parameter. Otherwise, it starts in the partitions of its keys and restarts with the others that it needs.

mod arguments;
mod host;
mod reply;

pub use arguments::{check_string, encode_call, json_argument};
pub use reply::decode_reply;
pub use tollgate_plpgsql::{Cause, Diagnostic, Exception, Signature, SqlParameter};
pub use tollgate_schema::plpgsql::ParameterMode;

use crate::transaction::AnyTx;
use crate::{
    Kind, Procedure,
    callee::{Callee, Resolver},
    parameter::Parameter,
    procedure::{Code, is_key_type},
};
use std::sync::Arc;
use tollgate_plpgsql::{Program, Routine};
use tollgate_schema::{
    catalog::{Catalog, ProcedureDecl},
    ddl::Position,
    plpgsql::{Origin, Plpgsql},
    types::Type,
};
use tollgate_sql::{Column, PlanBudget, SqlError, SqlType};

/// Everything that the calls of a procedure share.
struct Body {
    name: String,
    program: Program,
    kind: Kind,
    callees: Vec<Arc<dyn Callee>>,
    /// The signature's result sets, followed by its output.
    shapes: Vec<reply::Shape>,
}

/// Compiles a procedure. Pass an error through [`locate`] before showing it.
pub(crate) fn compile(
    declaration: &ProcedureDecl,
    source: &Plpgsql,
    catalog: &Catalog,
    resolver: Resolver<'_>,
    budget: &PlanBudget,
) -> Result<Procedure, SqlError> {
    let name = &declaration.name;
    let mut callees = Vec::new();
    let mut linked_policies = Vec::new();
    let mut resolve = |name: &str| {
        let callee = resolver(name)?;
        let routine = routine(callees.len(), &*callee, catalog);
        callees.push(callee);
        linked_policies.push(name.to_string());
        Ok(routine)
    };

    let program = tollgate_plpgsql::compile(name, source, catalog, &mut resolve, budget)?;
    let kind = kind(declaration, &program, !callees.is_empty(), catalog)?;
    let signature = program.signature.clone();
    let read_only = program.written_tables.is_empty() && callees.is_empty();
    let calls = program.positional_arguments.iter();
    let positional_arguments =
        calls.map(|&(callee, count)| (linked_policies[callee].clone(), count)).collect();
    let unmasked_columns = program.unmasked_columns.clone();
    let mut personal_reads = program.personal_reads.clone();
    for callee in &callees {
        personal_reads.merge(callee.personal_reads(catalog));
    }

    let parameters = signature.inputs().map(|input| Parameter {
        name: input.name.clone(),
        column_type: input.sql_type.column_type(),
        nullable: true,
        omittable: input.has_default,
    });

    let shapes = signature
        .result_sets
        .iter()
        .chain([&signature.output])
        .map(|columns| reply::Shape::new(columns))
        .collect();
    let body = Body { name: name.clone(), program, kind, callees, shapes };
    let code = match kind {
        Kind::Multi => Code::Multi(Box::new(move |tx, bytes, out| body.run(AnyTx::Multi(tx), bytes, out))),
        _ => Code::Single(Box::new(move |tx, bytes, out| body.run(AnyTx::Single(tx), bytes, out))),
    };

    let mut procedure = Procedure::new(name, parameters.collect(), kind, code);
    let inputs = signature.inputs().enumerate();
    procedure.token_parameters =
        inputs.filter(|(_, input)| input.token_role.is_token()).map(|(position, _)| position).collect();
    procedure.signature = Some(Arc::new(signature));
    procedure.read_only = read_only;
    procedure.linked_policies = linked_policies;
    procedure.positional_arguments = positional_arguments;
    procedure.personal_reads = Some(personal_reads);
    procedure.unmasked_columns = unmasked_columns;

    let Some(clause) = &declaration.partition else { return Ok(procedure) };
    let is_key = |position: &usize| {
        let parameter = procedure.parameters.get(*position);
        parameter.is_some_and(|key| !key.omittable && is_key_type(key.column_type))
    };
    if !clause.other_parameters.iter().all(is_key) {
        return Err(SqlError::syntax(
            "each partitioning parameter must be an integer, string or binary input without a default",
        ));
    }

    if kind != Kind::Multi {
        return Ok(procedure);
    }
    Ok(procedure.with_key_positions(&[&[clause.parameter], &clause.other_parameters[..]].concat()))
}

fn routine(id: usize, callee: &dyn Callee, catalog: &Catalog) -> Routine {
    let parameters = callee.parameters().iter().enumerate().map(|(position, parameter)| SqlParameter {
        name: parameter.name.to_ascii_lowercase(),
        mode: ParameterMode::In,
        sql_type: parameter.column_type.into(),
        has_default: parameter.nullable,
        token_role: callee.token_role(position),
    });

    let stored_in = (0..callee.parameters().len()).map(|position| callee.stored_in(position));
    let personal = callee.personal_columns(catalog);
    let columns = callee.columns().iter().enumerate().map(|(position, (name, column_type))| Column {
        declared: callee.returns_token(position).then_some(tollgate_schema::token::TOKEN),
        is_personal: personal[position],
        ..Column::new(name, (*column_type).into())
    });

    Routine {
        id,
        parameters: parameters.collect(),
        stored_in: stored_in.collect(),
        columns: columns.collect(),
    }
}

/// Checks the partitioning clause, and determines where the procedure runs.
fn kind(
    declaration: &ProcedureDecl,
    program: &Program,
    has_callees: bool,
    catalog: &Catalog,
) -> Result<Kind, SqlError> {
    if declaration.directed {
        if has_callees || program.written_tables.iter().any(|table| catalog.is_replicated(*table)) {
            return Err(SqlError::syntax(
                "a DIRECTED procedure cannot call a policy or write a replicated table",
            ));
        }
        return Ok(Kind::Directed);
    }

    let keys = if has_callees { None } else { program.key_parameters.as_ref() };
    let Some(clause) = &declaration.partition else {
        let is_keyless_read = keys.is_some_and(|keys| keys.is_empty()) && program.written_tables.is_empty();
        return Ok(if is_keyless_read { Kind::Anywhere } else { Kind::Multi });
    };

    let column = &catalog.table(clause.table).columns[clause.column];
    let is_key = |(key, _): &(&SqlParameter, usize)| {
        !key.has_default
            && match column.column_type {
                Type::Varchar { .. } => matches!(key.sql_type, SqlType::Text | SqlType::Varchar),
                other if other.is_integer() => key.sql_type.is_integer(),
                other => key.sql_type == SqlType::from(other),
            }
    };

    let mut inputs = program
        .signature
        .parameters
        .iter()
        .zip(0..)
        .filter(|(parameter, _)| parameter.mode != ParameterMode::Out);
    let Some((_, slot)) = inputs.nth(clause.parameter).filter(is_key) else {
        return Err(SqlError::syntax(format!(
            "the partitioning parameter must have the type of {} ({}) and no default; choose it with \
             PARAMETER name",
            column.name, column.column_type
        )));
    };

    let is_local = keys.is_some_and(|keys| keys.iter().all(|key| *key == slot));
    Ok(if is_local { Kind::Single { parameter: clause.parameter } } else { Kind::Multi })
}

/// Expresses the position of a compilation error in terms of the text that the user has. That is only the
/// body, unless the procedure `is_new` or comes from a file.
pub(crate) fn locate(error: SqlError, source: &Plpgsql, is_new: bool) -> SqlError {
    let Some(position) = error.position else { return error };
    let body = source.body.at;
    let location = match &source.origin {
        Origin::Request if is_new => return error,
        Origin::File { name, lines_before } => {
            format!("{name}, {}", Position { line: position.line - lines_before, ..position })
        }
        _ if position < body => "parameter list".to_string(),
        _ => {
            let column =
                if position.line == body.line { position.column - body.column + 1 } else { position.column };
            format!("{} of the body", Position { line: position.line - body.line + 1, column })
        }
    };

    SqlError { position: None, message: format!("{location}: {}", error.message), ..error }
}
