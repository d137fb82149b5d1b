//! `EXEC procedure arguments`, as sqlcmd reads it. It never knows what the procedure takes.

use crate::{
    lexer::{Kind, Lexer},
    value::Value,
};

/// The procedure and its arguments, of what follows `EXEC`. Blanks or commas stand between them. An integer
/// and NULL are that; all else is a text, which the server converts to the parameter's type.
pub fn call_of(text: &str) -> Result<(&str, Vec<Value>), String> {
    // Adjacent tokens form one argument, as in `-7` or `2024-05-06`.
    let mut arguments: Vec<(_, usize)> = Vec::new();
    for token in Lexer::new(text).filter(|token| !token.is(",")) {
        match arguments.last_mut() {
            _ if token.kind == Kind::Unterminated => {
                return Err(format!("argument {} has no closing quote", arguments.len()));
            }
            Some((_, end)) if *end == token.start => *end = token.end(),
            _ => arguments.push((token, token.end())),
        }
    }
    let mut arguments = arguments.into_iter().map(|(first, end)| (first, &text[first.start..end]));
    let (_, name) = arguments.next().ok_or("EXEC needs a procedure's name")?;
    let values = arguments.map(|(first, word)| match word.parse::<i64>() {
        // With a zero in front it may be meant as a text.
        Ok(number) if number.to_string() == word => i32::try_from(number)
            .ok()
            .filter(|n| *n != i32::MIN)
            .map_or(Value::BigInt(number), Value::Integer),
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
    fn arguments_stand_between_blanks_or_commas() {
        let values =
            vec![Value::Integer(-7), "007".into(), "it's, so".into(), Value::Null, "".into(), "1.5".into()];
        assert_eq!(call_of("T.insert -7,007 /* 8 */ 'it''s, so' , null\n'' 1.5"), Ok(("T.insert", values)));
        assert_eq!(call_of("P 1 'a"), Err("argument 2 has no closing quote".to_string()));
    }
}
