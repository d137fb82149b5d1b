//! `EXEC procedure arguments`, as sqlcmd reads it. It never knows what the procedure takes.

use crate::value::Value;

/// The procedure and its arguments, of what follows `EXEC`. Blanks or commas stand between them. An integer
/// and NULL are that; all else is a text, which the server converts to the parameter's type.
pub fn call_of(text: &str) -> Result<(&str, Vec<Value>), String> {
    let is_separator = |c: char| c.is_whitespace() || c == ',';
    let (name, mut rest) = text.split_once(is_separator).unwrap_or((text, ""));
    if name.is_empty() {
        return Err("EXEC needs a procedure's name".to_string());
    }
    let mut values = Vec::new();
    loop {
        rest = rest.trim_start_matches(is_separator);
        if rest.is_empty() {
            return Ok((name, values));
        }
        if !rest.starts_with('\'') {
            let word;
            (word, rest) = rest.split_once(is_separator).unwrap_or((rest, ""));
            values.push(match word.parse::<i64>() {
                // With a zero in front it may be meant as a text.
                Ok(number) if number.to_string() == word => i32::try_from(number)
                    .ok()
                    .filter(|n| *n != i32::MIN)
                    .map_or(Value::BigInt(number), Value::Integer),
                _ if word.eq_ignore_ascii_case("NULL") => Value::Null,
                _ => Value::from(word),
            });
            continue;
        }
        let mut parts = Vec::new();
        while let Some(open) = rest.strip_prefix('\'') {
            let part;
            (part, rest) = open
                .split_once('\'')
                .ok_or_else(|| format!("argument {} has no closing quote", values.len() + 1))?;
            parts.push(part);
        }
        values.push(Value::Varchar(parts.join("'")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_stand_between_blanks_or_commas() {
        let values =
            vec![Value::Integer(-7), "007".into(), "it's, so".into(), Value::Null, "".into(), "1.5".into()];
        assert_eq!(call_of("T.insert -7,007 'it''s, so' , null\n'' 1.5"), Ok(("T.insert", values)));
        assert_eq!(call_of("P 1 'a"), Err("argument 2 has no closing quote".to_string()));
    }
}
