//! Parses `CREATE PROCEDURE`. The body is stored as unparsed text.

use super::{
    super::{
        DdlError, Result,
        deviation::Risk,
        statement::{CreateProcedure, Name, PartitionOn, Statement},
        tokens::{Tokens, check_name},
    },
    names::roles,
    plpgsql,
};
use crate::plpgsql::Plpgsql;

/// Returns whether the next words are `OR REPLACE [DIRECTED] PROCEDURE`.
pub(super) fn is_replacement(tokens: &Tokens<'_>) -> bool {
    tokens.is_next("OR REPLACE PROCEDURE") || tokens.is_next("OR REPLACE DIRECTED")
}

/// Parses `[OR REPLACE] [DIRECTED] PROCEDURE [name [(parameters)]] [clauses]` after `CREATE`. DIRECTED may
/// also appear as a clause.
pub(super) fn create_procedure(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let replaces = tokens.accept("OR") && tokens.accept("REPLACE");
    let mut directed = tokens.accept("DIRECTED");
    // Compound procedures are treated like any other class-based procedure.
    tokens.accept("COMPOUND");
    tokens.expect("PROCEDURE")?;

    let start = tokens.at();
    let unnamed = tokens.is_next("PARTITION ON")
        || tokens.is_next("FROM CLASS")
        || tokens.is_next("DIRECTED FROM")
        || tokens.is_next("DIRECTED ALLOW")
        || (tokens.is_next("ALLOW") && tokens.peek_second().is_name());

    // Skip a Java-style package prefix.
    while !unnamed && tokens.peek_second().is(".") {
        tokens.name("a procedure name")?;
        tokens.take();
    }

    let mut name = if unnamed { None } else { Some(tokens.name_as_written("a procedure name")?) };
    let mut partition = None;
    let mut allow = Vec::new();
    let mut class = None;
    let mut sql = None;
    let mut plpgsql = plpgsql::signature(tokens)?;
    let mut has_language = false;

    loop {
        if tokens.accept("PARTITION") {
            partition = Some(partition_on(tokens, plpgsql.as_ref())?);
            if tokens.accept("AND") {
                let message = "a two-partition procedure (AND ON TABLE) runs as a multi-partition procedure";
                tokens.deviate(Risk::Harmless, start, message.to_string());
                partition_on(tokens, plpgsql.as_ref())?;
                partition = None;
            }
        } else if tokens.accept("DIRECTED") {
            directed = true;
        } else if tokens.accept("ALLOW") {
            allow = roles(tokens)?;
        } else if tokens.accept("LANGUAGE") {
            has_language = true;
            plpgsql::language(tokens)?;
        } else if tokens.accept("SECURITY") {
            // A caller never needs privileges on the tables that a procedure uses.
            tokens.expect("DEFINER")?;
        } else if class.is_none() && sql.is_none() && tokens.accept("FROM") {
            tokens.expect("CLASS")?;
            class = Some(tokens.dotted_name("a class name")?);
        } else if class.is_none() && sql.is_none() && tokens.accept("AS") {
            sql = Some(match &mut plpgsql {
                Some(procedure) => plpgsql::body(tokens, procedure)?,
                None => body(tokens)?,
            });
        } else if tokens.at_end() || tokens.is_next(";") {
            break;
        } else {
            return Err(tokens.expected("PARTITION ON, ALLOW, FROM CLASS, AS or `;`"));
        }
    }

    let is_quoted = sql.as_ref().is_some_and(|sql| sql.starts_with('$'));
    let is_malformed =
        if plpgsql.is_some() { !has_language || sql.is_none() } else { has_language || is_quoted };
    if is_malformed {
        return Err(DdlError::at(start, "expected name(parameters) LANGUAGE plpgsql AS $$ … $$"));
    }
    if directed && partition.is_some() {
        let message = "a DIRECTED procedure cannot have a PARTITION ON clause";
        return Err(DdlError::at(start, message));
    }

    if name.is_none()
        && let Some(class) = &class
    {
        name = Some(unqualified_name(class)?);
    }

    let Some(name) = name else {
        return Err(DdlError::at(start, "expected a procedure name; it can be omitted only with FROM CLASS"));
    };

    let class = class.map(|class| class.text);
    let create = CreateProcedure { name, directed, partition, allow, class, sql, plpgsql, replaces };
    Ok(Statement::CreateProcedure(create))
}

/// Returns the unqualified name of a class, which is the default procedure name.
pub(super) fn unqualified_name(Name { text, at }: &Name) -> Result<Name> {
    let last = text.rsplit(['.', '$']).next().unwrap_or(text).trim_matches(['"', '`']);
    check_name(last).map_err(|rule| DdlError::at(*at, format!("invalid procedure name; {rule}")))?;
    Ok(Name { text: last.to_owned(), at: *at })
}

/// Parses `ON TABLE t COLUMN c [PARAMETER n|name]` after `PARTITION`. PL/pgSQL can list several parameters.
pub(super) fn partition_on(tokens: &mut Tokens<'_>, signature: Option<&Plpgsql>) -> Result<PartitionOn> {
    tokens.expect("ON")?;
    tokens.expect("TABLE")?;
    let table = tokens.name("a table name")?;
    tokens.expect("COLUMN")?;
    let column = tokens.name("a column name")?;

    if !tokens.accept("PARAMETER") {
        return Ok(PartitionOn { table, column, parameter: 0, other_parameters: Vec::new() });
    }

    let parameter = key_parameter(tokens, signature)?;
    let mut other_parameters = Vec::new();
    while signature.is_some() && tokens.accept(",") {
        other_parameters.push(key_parameter(tokens, signature)?);
    }

    Ok(PartitionOn { table, column, parameter, other_parameters })
}

/// Parses the name or the index of a parameter, and returns its index.
fn key_parameter(tokens: &mut Tokens<'_>, signature: Option<&Plpgsql>) -> Result<usize> {
    const PARAMETERS_MAX: u64 = 1025;

    if let Some(signature) = signature
        && tokens.peek().is_name()
    {
        let error = tokens.expected("the name of an IN or INOUT parameter");
        let name = plpgsql::parameter_name(tokens)?;
        return signature.inputs().position(|input| input.name == name).ok_or(error);
    }

    let error = tokens.expected("a zero-based parameter index");
    let parameter = tokens.number("a zero-based parameter index")?;
    if parameter < PARAMETERS_MAX { Ok(parameter as usize) } else { Err(error) }
}

/// Reads a procedure body: a single statement or a `BEGIN … END` block.
fn body(tokens: &mut Tokens<'_>) -> Result<String> {
    let start = tokens.start_byte();
    if tokens.accept("BEGIN") {
        // An END inside parentheses belongs to a nested CASE or to TIME_WINDOW.
        let mut open_blocks = 1;
        let mut brackets = 0_usize;
        while open_blocks > 0 {
            if tokens.at_end() {
                return Err(tokens.expected("END"));
            }

            match tokens.peek().text {
                "(" => brackets += 1,
                ")" => brackets = brackets.saturating_sub(1),
                ";" => brackets = 0,
                _ if brackets == 0 && tokens.is_next("CASE") => open_blocks += 1,
                _ if brackets == 0 && tokens.is_next("END") => open_blocks -= 1,
                _ => {}
            }
            tokens.take();
        }

        return Ok(tokens.text_from(start).to_owned());
    }

    tokens.skip_statement();
    if tokens.start_byte() == start {
        return Err(tokens.expected("SQL"));
    }

    Ok(tokens.text_from(start).to_owned())
}
