//! String functions. Positions are zero-based and counted in characters.

use super::{Arguments, Function};
use crate::{
    code::Resource,
    evaluate::Outcome,
    scalar::{Kind, Scalar},
};
use std::borrow::Cow;
use tollgate_schema::types::VALUE_BYTES_MAX;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let text = match arguments.scalar(0)? {
        Scalar::Text(text) => text,
        Scalar::Binary(bytes) => return Ok(call_on_bytes(function, bytes)),
        Scalar::Bool(boolean) if function == Function::BoolOfBool => return Ok(Some(Scalar::Bool(boolean))),
        other => return Ok(Some(Scalar::Text(to_cel_string(&other).into()))),
    };

    let boolean = |boolean: bool| Ok(Some(Scalar::Bool(boolean)));
    let result = match function {
        Function::Characters => return Ok(Some(Scalar::Integer(text.chars().count() as i64))),
        Function::Contains => return boolean(text.contains(&*arguments.text(1)?)),
        Function::StartsWith => return boolean(text.starts_with(&*arguments.text(1)?)),
        Function::EndsWith => return boolean(text.ends_with(&*arguments.text(1)?)),
        Function::Matches => {
            let Some(Resource::Pattern(pattern)) = arguments.resource(1) else { return Ok(None) };
            return boolean(pattern.is_match(&text));
        }
        Function::Extract => {
            let Some(Resource::Pattern(pattern)) = arguments.resource(1) else { return Ok(None) };
            pattern.extract(&text).map(|part| part.to_owned().into())
        }
        Function::IndexOf | Function::LastIndexOf => {
            let part = arguments.text(1)?;
            let found = if function == Function::IndexOf { text.find(&*part) } else { text.rfind(&*part) };
            let index = found.map_or(-1, |byte| text[..byte].chars().count() as i64);
            return Ok(Some(Scalar::Integer(index)));
        }
        Function::BoolOfText => {
            let known =
                [("true", true), ("false", false), ("1", true), ("0", false), ("t", true), ("f", false)];
            let folded = text.to_ascii_lowercase();
            let found = known.iter().find(|(name, _)| *name == folded);
            return Ok(found.map(|(_, boolean)| Scalar::Bool(*boolean)));
        }
        Function::BinaryOfText => return Ok(Some(Scalar::Binary(text.into_owned().into_bytes().into()))),
        Function::LowerAscii => Some(text.to_ascii_lowercase().into()),
        Function::UpperAscii => Some(text.to_ascii_uppercase().into()),
        Function::Trim => Some(match text {
            Cow::Borrowed(text) => text.trim().into(),
            Cow::Owned(text) => text.trim().to_owned().into(),
        }),
        Function::Reverse => Some(text.chars().rev().collect::<String>().into()),
        Function::Replace => {
            let part = arguments.text(1)?;
            let replacement = arguments.text(2)?;
            let max_len =
                text.matches(&*part).count().saturating_mul(replacement.len()).saturating_add(text.len());
            (max_len <= VALUE_BYTES_MAX as usize).then(|| text.replace(&*part, &replacement).into())
        }
        Function::CharacterAt => {
            let index = arguments.integer(1)?;
            substring(&text, index, Some(index.saturating_add(1))).or_else(|| substring(&text, index, None))
        }
        Function::Substring => substring(&text, arguments.integer(1)?, None),
        Function::Between => substring(&text, arguments.integer(1)?, Some(arguments.integer(2)?)),
        _ => Some(text),
    };

    Ok(result.map(Scalar::Text))
}

/// Returns the characters in `from..to`, or `None` if the range is out of bounds.
fn substring<'a>(text: &str, from: i64, to: Option<i64>) -> Option<Cow<'a, str>> {
    let mut offsets = text.char_indices().map(|(byte, _)| byte).chain([text.len()]);
    let from = usize::try_from(from).ok()?;
    let start = offsets.nth(from)?;
    let end = match usize::try_from(to.unwrap_or(i64::MAX)).ok()?.checked_sub(from)? {
        0 => start,
        _ if to.is_none() => text.len(),
        count => offsets.nth(count - 1)?,
    };

    Some(text[start..end].to_owned().into())
}

fn call_on_bytes(function: Function, bytes: Cow<'_, [u8]>) -> Option<Scalar<'static>> {
    match function {
        Function::Bytes => Some(Scalar::Integer(bytes.len() as i64)),
        Function::TextOfBinary => {
            String::from_utf8(bytes.into_owned()).ok().map(|text| Scalar::Text(text.into()))
        }
        _ => Some(Scalar::Binary(bytes.into_owned().into())),
    }
}

/// Formats a value as CEL's `string()` does, so that it can be parsed back.
pub(super) fn to_cel_string(value: &Scalar<'_>) -> String {
    let text = value.to_string();
    match (value.kind(), value) {
        (Kind::Time, _) if text.len() > 10 => text.replacen(' ', "T", 1) + "Z",
        (_, Scalar::Duration(micros)) => {
            let seconds = Scalar::Decimal(tollgate_schema::value::Decimal(i128::from(*micros) * 1_000_000));
            format!("{seconds}s")
        }
        _ => text,
    }
}
