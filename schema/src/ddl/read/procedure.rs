//! Parses `CREATE PROCEDURE`. An SQL body is stored as unparsed text.

use sqlparser::tokenizer::Token;

use super::{
    super::{
        DdlError,
        statement::{CreateProcedure, Name, PartitionOn, Statement},
        tokens::{Tokens, check_name},
    },
    names::roles,
};

/// Parses `[DIRECTED] PROCEDURE [name] [clauses]` after `CREATE`. DIRECTED may also appear as a clause.
pub(super) fn create_procedure(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    let mut directed = tokens.accept_word("DIRECTED");
    // Compound procedures are treated like any other class-based procedure.
    tokens.accept_word("COMPOUND");
    tokens.expect_word("PROCEDURE")?;
    let start = tokens.at();
    let unnamed = tokens.peek_words("PARTITION", "ON")
        || tokens.peek_words("FROM", "CLASS")
        || tokens.peek_words("DIRECTED", "FROM")
        || tokens.peek_words("DIRECTED", "ALLOW")
        || (tokens.peek_word("ALLOW") && matches!(tokens.peek_second(), Token::Word(_)));
    // Skip a Java-style package prefix.
    while !unnamed && *tokens.peek_second() == Token::Period {
        tokens.name("a procedure name")?;
        tokens.skip();
    }
    let mut name = if unnamed { None } else { Some(tokens.name_as_written("a procedure name")?) };
    let (mut partition, mut allow, mut class, mut sql) = (None, Vec::new(), None, None);
    loop {
        if tokens.accept_word("PARTITION") {
            partition = Some(partition_on(tokens)?);
            if tokens.accept_word("AND") {
                let message = "a two-partition procedure (AND ON TABLE) runs as a multi-partition procedure";
                tokens.warn(start, message.to_string());
                partition_on(tokens)?;
                partition = None;
            }
        } else if tokens.accept_word("DIRECTED") {
            directed = true;
        } else if tokens.accept_word("ALLOW") {
            allow = roles(tokens)?;
        } else if class.is_none() && sql.is_none() && tokens.accept_word("FROM") {
            tokens.expect_word("CLASS")?;
            class = Some(tokens.dotted_name("a class name")?);
        } else if class.is_none() && sql.is_none() && tokens.accept_word("AS") {
            sql = Some(body(tokens)?);
        } else if tokens.at_end() || *tokens.peek() == Token::SemiColon {
            break;
        } else {
            return Err(tokens.expected("PARTITION ON, ALLOW, FROM CLASS, AS or `;`"));
        }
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
    Ok(Statement::CreateProcedure(CreateProcedure { name, directed, partition, allow, class, sql }))
}

/// Returns the unqualified name of a class, which is the default procedure name.
pub(super) fn unqualified_name(Name { text, at }: &Name) -> Result<Name, DdlError> {
    let last = text.rsplit(['.', '$']).next().unwrap_or(text).trim_matches(['"', '`']);
    check_name(last).map_err(|rule| DdlError::at(*at, format!("invalid procedure name; {rule}")))?;
    Ok(Name { text: last.to_owned(), at: *at })
}

/// Parses `ON TABLE t COLUMN c [PARAMETER n]` after `PARTITION`.
pub(super) fn partition_on(tokens: &mut Tokens<'_>) -> Result<PartitionOn, DdlError> {
    tokens.expect_word("ON")?;
    tokens.expect_word("TABLE")?;
    let table = tokens.name("a table name")?;
    tokens.expect_word("COLUMN")?;
    let column = tokens.name("a column name")?;
    let mut parameter = 0;
    if tokens.accept_word("PARAMETER") {
        const PARAMETERS_MAX: u64 = 1025;
        let error = tokens.expected("a zero-based parameter index");
        parameter = tokens.number("a zero-based parameter index")?;
        if parameter >= PARAMETERS_MAX {
            return Err(error);
        }
    }
    Ok(PartitionOn { table, column, parameter: parameter as usize })
}

/// Reads a procedure body: a single statement or a `BEGIN … END` block.
fn body(tokens: &mut Tokens<'_>) -> Result<String, DdlError> {
    let start = tokens.start_byte();
    if tokens.accept_word("BEGIN") {
        // An END inside parentheses belongs to a nested CASE or to TIME_WINDOW.
        let (mut open_blocks, mut brackets) = (1, 0_usize);
        while open_blocks > 0 {
            if tokens.at_end() {
                return Err(tokens.expected("END"));
            }
            match tokens.peek() {
                Token::LParen => brackets += 1,
                Token::RParen => brackets = brackets.saturating_sub(1),
                Token::SemiColon => brackets = 0,
                _ if brackets == 0 && tokens.peek_word("CASE") => open_blocks += 1,
                _ if brackets == 0 && tokens.peek_word("END") => open_blocks -= 1,
                _ => {}
            }
            tokens.skip();
        }
        return Ok(tokens.text_from(start).to_owned());
    }
    tokens.skip_statement();
    if tokens.start_byte() == start {
        return Err(tokens.expected("SQL"));
    }
    Ok(tokens.text_from(start).to_owned())
}
