//! Parses a script past its syntax errors, so that all of them can be reported at once.

use super::{
    super::{
        DdlError, Result,
        statement::Statement,
        tokens::{Tokens, tokenize, upper_name},
    },
    UnsupportedObjects, deviations, next_statement, table,
};

/// The result of parsing one statement.
pub(in super::super) struct Attempt {
    /// The statement's keywords and names, in upper case.
    pub(in super::super) words: Vec<String>,
    pub(in super::super) result: Result<Statement, Vec<DdlError>>,
}

/// Parses each statement of a script. Fails only if the script cannot be tokenized.
pub(in super::super) fn attempts(text: &str, errors_max: usize) -> Result<Vec<Attempt>> {
    let mut unsupported = UnsupportedObjects::default();
    let text = unsupported.skipped.extract_ddl(text, true);
    let all = tokenize(&text)?;
    let mut tokens = Tokens::new(&text, &all);
    let mut attempts = Vec::new();
    let mut failures = 0;

    loop {
        while tokens.accept(";") {}
        if tokens.at_end() || failures == errors_max {
            break;
        }

        let words = Vec::from_iter(tokens.statement().filter_map(upper_name));
        let start = tokens.mark();
        let result = match next_statement(&mut tokens, Some(&mut unsupported)) {
            Ok(None) => continue,
            Ok(Some(statement)) => Ok(statement),
            Err(first) => {
                tokens.rewind(start);
                failures += 1;
                let mut errors = vec![first];
                if tokens.is_next("CREATE TABLE") || tokens.is_next("CREATE STREAM") {
                    column_errors(&mut tokens, &mut errors, errors_max);
                }

                skip_to_next_statement(&mut tokens);
                Err(errors)
            }
        };
        attempts.push(Attempt { words, result });
    }

    let has_consent = unsupported.skipped.has_consent;
    let deviations = deviations(tokens, unsupported).into_iter();
    let refused = deviations.filter_map(|deviation| deviation.accept(has_consent).err());
    attempts.push(Attempt { words: Vec::new(), result: Err(refused.take(errors_max).collect()) });
    Ok(attempts)
}

/// Appends the errors in the column list that follow the statement's first error.
fn column_errors(tokens: &mut Tokens<'_>, errors: &mut Vec<DdlError>, errors_max: usize) {
    let first = (errors[0].line, errors[0].column);
    let mut depth = 0;
    let mut is_column_list = true;
    while tokens.statement().next().is_some() && errors.len() < errors_max {
        let at = tokens.at();
        let is_past_first = (at.line, at.column) >= first;
        is_column_list &= depth > 0 || !tokens.is_next("KEY") && !tokens.is_next("VALUE");
        match tokens.take().text {
            "(" => depth += 1,
            ")" => {
                depth -= 1;
                is_column_list = true;
            }
            "," if depth == 1 && is_past_first && is_column_list && !tokens.is_next(")") => {
                let start = tokens.mark();
                errors.extend(table::list_item(tokens, &mut Vec::new(), &mut Default::default()).err());
                tokens.rewind(start);
            }
            _ => {}
        }

        if depth == 0 && is_past_first {
            return;
        }
    }
}

/// Skips to the next DDL statement. A semicolon is not enough, because procedure bodies contain them.
fn skip_to_next_statement(tokens: &mut Tokens<'_>) {
    loop {
        tokens.skip_statement();
        tokens.take();
        if tokens.at_end() || tokens.peek().is_any(&["CREATE", "PARTITION", "ALTER", "DROP"]) {
            return;
        }
    }
}
