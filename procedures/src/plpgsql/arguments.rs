//! The arguments of a call.
//!
//! VoltDB's encoding cannot represent every PostgreSQL value, such as the scale of a `numeric`. In a *text
//! call*, the arguments and results therefore have PostgreSQL's text format.

use super::{Body, ParameterMode, Signature};
use crate::{
    Abort, json,
    parameter::{ParameterError, ValueError, is_null, value_of},
};
use serde_json::value::RawValue;
use tollgate_schema::{
    codec::{ParamReader, ParamWriter, RawParam},
    types::Type,
    value::Value,
};
use tollgate_sql::{
    Datum, SqlError, SqlType,
    embedded::Variables,
    postgres::{self, Coercion},
};

/// The additional last argument of a text call. It is not valid UTF-8, so no string ends with it.
const TEXT_CALL: &[u8] = b"\xffPostgreSQL text format\xff";

/// Encodes a text call. `arguments` has a value for each input parameter, or `None` to select its default.
///
/// # Errors
///
/// Fails if an argument is too long.
pub fn encode_call(signature: &Signature, arguments: &[Option<Datum>]) -> Result<Vec<u8>, SqlError> {
    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    for (parameter, argument) in signature.inputs().zip(arguments) {
        match argument {
            None => writer.put_omitted(),
            Some(Datum::Null) => writer.put_null(),
            // The router would not understand the text format of a binary key.
            Some(Datum::Binary(bytes)) => writer.put_bytes(bytes),
            Some(datum) => writer.put_str(&super::reply::text(datum, parameter.sql_type)?),
        };
    }

    writer.put_bytes(TEXT_CALL);
    writer.finish();
    Ok(bytes)
}

pub(super) fn is_text_call(bytes: &[u8]) -> bool {
    bytes.ends_with(TEXT_CALL)
}

/// Converts a JSON value to an argument, or returns the reason why it is invalid.
pub fn json_argument(text: &str, to: SqlType) -> Result<Value, ValueError> {
    match (to, text.as_bytes().first()) {
        (_, Some(b'n')) => Ok(Value::Null),
        (_, Some(b'"')) if !matches!(to, SqlType::Text | SqlType::Varchar | SqlType::Binary) => {
            let value = json::infer_value(text, to)?;
            if let Value::Varchar(text) = &value {
                check_string(text, to)?;
            }
            Ok(value)
        }
        (SqlType::Decimal | SqlType::Json | SqlType::Jsonb, _) => {
            check_string(text, to)?;
            Ok(text.into())
        }
        (SqlType::Array(element), Some(b'[')) => {
            tollgate_sql::functions::check_length(text.len())?;
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            let items = items
                .iter()
                .map(|item| convert(&RawParam::from(&json_argument(item.get(), *element)?), *element));
            let array = collect_array(items)?;
            super::reply::text(&array, to).map(|text| Value::from(&*text)).map_err(ValueError::from)
        }
        _ => json::value_of(text, to.column_type()),
    }
}

/// Validates a string argument that is passed on unchanged, because converting it could lose information.
pub fn check_string(text: &str, to: SqlType) -> Result<(), ValueError> {
    tollgate_sql::functions::check_length(text.len())?;
    match to.column_type() {
        // Arrays and JSON can be large, so only the call parses them.
        Type::Varchar { .. } => Ok(()),
        _ => convert(&RawParam::Varchar(text), to).map(drop),
    }
}

/// Builds an array within the size limit. An element such as `1e999` is far larger than its text.
fn collect_array(elements: impl Iterator<Item = Result<Datum, ValueError>>) -> Result<Datum, ValueError> {
    let mut array = postgres::array::Builder::default();
    for element in elements {
        array.push(element?)?;
    }
    Ok(array.finish())
}

fn parse(text: &str, to: SqlType) -> Result<Datum, ValueError> {
    postgres::input(text, to, &postgres::UTC).map_err(ValueError::from)
}

/// Converts an argument. A string goes to PostgreSQL's input function, except that binary data is
/// hexadecimal, as it is in results and for the router.
fn convert(raw: &RawParam<'_>, to: SqlType) -> Result<Datum, ValueError> {
    let column_type = to.column_type();
    match (*raw, to) {
        _ if is_null(raw, column_type) => Ok(Datum::Null),
        (RawParam::Array(elements), SqlType::Array(element)) => {
            collect_array(elements.map(|raw| convert(&raw, *element)))
        }
        (RawParam::Varchar(text), _) if to != SqlType::Binary => parse(text, to),
        _ => {
            let datum = Datum::from_column(&value_of(raw, column_type)?, column_type);
            let cast = postgres::cast(datum, column_type.into(), to, Coercion::Explicit, &postgres::UTC);
            cast.map_err(ValueError::from)
        }
    }
}

impl Body {
    /// Decodes the arguments into their variables. Returns a bit for each parameter that takes its default.
    pub(super) fn bind(&self, bytes: &[u8], variables: &mut Variables<'_>) -> Result<u128, Abort> {
        let signature = &self.program.signature;
        let is_text = is_text_call(bytes);
        let mut reader = ParamReader::new(bytes).map_err(ParameterError::from)?;

        let mut omitted = 0;
        let count = reader.total().saturating_sub(is_text.into());
        let wrong_count = || ParameterError::count(&self.name, signature.inputs().count(), count).into();

        for (parameter, slot) in
            signature.parameters.iter().zip(0..).filter(|(parameter, _)| parameter.mode != ParameterMode::Out)
        {
            let position = reader.position();
            let to = parameter.sql_type;
            if let Some(number) = crate::sql::take_integer(&mut reader, to) {
                variables.set(slot, Datum::Integer(number))?;
                continue;
            }

            let raw =
                if position < count { reader.next_param().map_err(ParameterError::from)? } else { None };
            let datum = match raw {
                None | Some(RawParam::Omitted) if parameter.has_default => {
                    omitted |= 1 << slot;
                    continue;
                }
                None => return Err(wrong_count()),
                Some(RawParam::Varchar(text)) if is_text => parse(text, to),
                Some(raw) => convert(&raw, to),
            };

            let datum = datum.map_err(|reason| ParameterError::value(&parameter.name, position, reason))?;
            variables.set(slot, datum)?;
        }

        if reader.position() != count || is_text && reader.take_bytes() != Some(TEXT_CALL) {
            return Err(wrong_count());
        }

        reader.finish().map_err(ParameterError::from)?;
        Ok(omitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_argument_is_rejected_as_soon_as_it_is_too_large() {
        let text = format!("[{}\"invalid\"]", "1e-999,".repeat(70_000));
        let error = json_argument(&text, SqlType::Decimal.array()).unwrap_err();
        assert!(error.to_string().starts_with("an array would exceed"), "{error}");
    }
}
