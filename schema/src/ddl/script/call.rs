//! Parses sqlcmd's `EXEC procedure arguments` syntax.

use crate::{
    lexer::{Kind, Lexer},
    value::Value,
};

/// A syntax error in an `EXEC` command.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum CallSyntaxError {
    #[error("EXEC requires a procedure name")]
    MissingName,
    #[error("argument {0} has no closing quote")]
    UnclosedQuote(usize),
}

/// Parses the text after `EXEC` into a procedure name and arguments, separated by whitespace or commas.
///
/// Integers and NULL are recognized. Every other argument is returned as a string, which the server converts
/// to the parameter's type.
///
/// # Errors
///
/// Fails if the name is missing or a quote is not closed.
pub fn parse_call(text: &str) -> Result<(&str, Vec<Value>), CallSyntaxError> {
    // Adjacent tokens form one argument, as in `-7` or `2024-05-06`.
    let mut arguments: Vec<(_, usize)> = Vec::new();
    for token in Lexer::new(text).filter(|token| !token.is(",")) {
        match arguments.last_mut() {
            _ if token.kind == Kind::Unterminated => {
                return Err(CallSyntaxError::UnclosedQuote(arguments.len()));
            }
            Some((_, end)) if *end == token.start => *end = token.end(),
            _ => arguments.push((token, token.end())),
        }
    }

    let mut arguments = arguments.into_iter().map(|(first, end)| (first, &text[first.start..end]));
    let (_, name) = arguments.next().ok_or(CallSyntaxError::MissingName)?;
    let values = arguments.map(|(first, word)| match word.parse::<i64>() {
        // Keep a value such as `007` as a string, because the leading zeros may matter.
        Ok(number) if number.to_string() == word => match i32::try_from(number) {
            Ok(small) if small != i32::MIN => Value::Integer(small),
            _ => Value::BigInt(number),
        },
        _ if word.eq_ignore_ascii_case("NULL") => Value::Null,
        _ if first.kind == Kind::String && first.text == word => Value::Varchar(first.value()),
        _ => Value::from(word),
    });

    Ok((name, values.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_arguments_on_whitespace_and_commas() {
        let values =
            vec![Value::Integer(-7), "007".into(), "it's, so".into(), Value::Null, "".into(), "1.5".into()];
        assert_eq!(
            parse_call("T.insert -7,007 /* 8 */ 'it''s, so' , null\n'' 1.5"),
            Ok(("T.insert", values))
        );
        assert_eq!(parse_call("P 1 'a").unwrap_err().to_string(), "argument 2 has no closing quote");
    }
}
