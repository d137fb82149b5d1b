//! Converts positional or named JSON parameters to a binary parameter set.
//!
//! Values are converted to their declared types before execution, so errors can name the invalid parameter.

use crate::error::{ApiError, Result};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use tollgate_procedures::{Procedure, json, parameter::Parameter};
use tollgate_schema::{codec::ParamWriter, suggest::did_you_mean, value::Value};
use utoipa::ToSchema;

/// The body of a call.
#[derive(Deserialize, Default, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProcedureCall<'a> {
    /// An array in declaration order, or an object keyed by name.
    #[schema(value_type = Option<serde_json::Value>)]
    #[serde(borrow, default)]
    parameters: Option<&'a RawValue>,
}

/// Request parameters whose values are still unparsed JSON.
#[derive(Debug)]
pub(crate) enum RawParameters<'a> {
    Positional(Vec<&'a RawValue>),
    Named(Vec<(Cow<'a, str>, &'a RawValue)>),
}

impl<'a> RawParameters<'a> {
    /// Parses `{"parameters": [...]}` or `{"parameters": {...}}`. An empty body means no parameters.
    pub(crate) fn from_body(body: &'a [u8]) -> Result<RawParameters<'a>> {
        if body.trim_ascii().is_empty() {
            return Ok(RawParameters::Positional(Vec::new()));
        }

        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(ApiError::malformed(
                "request body must be a JSON object with a \"parameters\" field",
            ));
        }

        let body: ProcedureCall<'a> = serde_json::from_slice(body).map_err(malformed)?;
        RawParameters::from_json(body.parameters.map_or("[]", RawValue::get))
    }

    /// Parses a JSON array or object.
    pub(crate) fn from_json(text: &'a str) -> Result<RawParameters<'a>> {
        match text.trim_start().as_bytes().first() {
            Some(b'[') => serde_json::from_str(text).map(RawParameters::Positional).map_err(malformed),
            Some(b'{') => {
                let json::Members(members) = serde_json::from_str(text).map_err(malformed)?;
                Ok(RawParameters::Named(members))
            }
            _ => Err(ApiError::malformed("\"parameters\" must be an array or an object")),
        }
    }

    /// Replaces the string `\N` in positional values with null, as VoltDB does.
    pub(crate) fn replace_null_markers(mut self) -> Self {
        if let RawParameters::Positional(supplied) = &mut self {
            for raw in supplied.iter_mut().filter(|raw| raw.get() == r#""\\N""#) {
                *raw = RawValue::NULL;
            }
        }
        self
    }

    /// Returns positional values with types inferred from the JSON, for procedures without declared
    /// parameters.
    pub(crate) fn untyped(&self) -> Result<Vec<Value>> {
        let RawParameters::Positional(supplied) = self else {
            return Err(ApiError::malformed(
                "this procedure does not accept named parameters; pass an array",
            ));
        };

        if supplied.len() > usize::from(u8::MAX) {
            return Err(ApiError::malformed("too many parameters for this procedure"));
        }

        let values = supplied.iter().enumerate().map(|(index, raw)| {
            json::infer_value(raw.get(), "a parameter")
                .map_err(|reason| ApiError::parameter(&format!("#{index}"), reason))
        });
        values.collect()
    }

    /// Encodes the values as the procedure's parameter set, and appends it to `out`.
    pub(crate) fn write(&self, procedure: &Procedure, out: &mut Vec<u8>) -> Result<()> {
        let values = match self {
            RawParameters::Positional(supplied) => in_order(procedure, supplied)?,
            RawParameters::Named(supplied) => by_name(procedure, supplied)?,
        };

        let mut writer = ParamWriter::new(out);
        let mut inputs = procedure.signature.iter().flat_map(|signature| signature.inputs());
        for (parameter, raw) in procedure.parameters.iter().zip(values) {
            let input = inputs.next();
            let value = match raw {
                None if parameter.omittable => {
                    writer.put_omitted();
                    continue;
                }
                None => Value::Null,
                Some(raw) => match input {
                    Some(input) => tollgate_procedures::plpgsql::json_argument(raw.get(), input.sql_type),
                    None => json::value_of(raw.get(), parameter.column_type),
                }
                .map_err(|reason| ApiError::parameter(&parameter.name, reason))?,
            };
            if value == Value::Null && !parameter.nullable {
                return Err(ApiError::parameter(&parameter.name, "must not be null"));
            }

            writer.put_value(&value);
        }

        writer.finish();
        Ok(())
    }
}

fn malformed(error: serde_json::Error) -> ApiError {
    ApiError::malformed(format!("invalid JSON in request body: {error}"))
}

fn in_order<'a>(procedure: &Procedure, supplied: &[&'a RawValue]) -> Result<Vec<Option<&'a RawValue>>> {
    let expected = &procedure.parameters;
    // As on the VoltDB port, the procedure declares which trailing parameters are optional.
    if let Some(missing) = expected.iter().skip(supplied.len()).find(|parameter| !parameter.omittable) {
        let reason = format!("is missing: {} takes {} parameters", procedure.name, expected.len());
        return Err(ApiError::parameter(&missing.name, reason));
    }
    if supplied.len() > expected.len() {
        let reason = format!("{} takes {} parameters", procedure.name, expected.len());
        return Err(ApiError::parameter(&format!("#{}", expected.len()), reason));
    }

    Ok(supplied.iter().map(|raw| Some(*raw)).collect())
}

fn by_name<'a>(
    procedure: &Procedure,
    supplied: &[(Cow<'a, str>, &'a RawValue)],
) -> Result<Vec<Option<&'a RawValue>>> {
    let mut values: Vec<Option<&'a RawValue>> = vec![None; procedure.parameters.len()];
    for (name, raw) in supplied {
        let index =
            procedure.parameters.iter().position(|parameter| parameter.name.eq_ignore_ascii_case(name));
        let Some(index) = index else {
            let names: Vec<_> =
                procedure.parameters.iter().map(|parameter| parameter.name.as_str()).collect();
            let hint = match did_you_mean(name, names.iter().copied()) {
                hint if hint.is_empty() && !names.is_empty() => format!("; it takes {}", names.join(", ")),
                hint => hint,
            };
            let reason = format!("{} has no such parameter{hint}", procedure.name);
            return Err(ApiError::parameter(name, reason));
        };

        if values[index].replace(raw).is_some() {
            return Err(ApiError::parameter(name, "is specified more than once"));
        }
    }

    for (parameter, value) in procedure.parameters.iter().zip(&values) {
        if value.is_none() && !is_optional(procedure, parameter) {
            return Err(ApiError::parameter(&parameter.name, "is missing"));
        }
    }

    Ok(values)
}

/// Returns whether a named parameter can be omitted. It then becomes NULL, except that a table's default
/// procedures apply their own defaults. A parameter of a PL/pgSQL procedure needs a default.
pub fn is_optional(procedure: &Procedure, parameter: &Parameter) -> bool {
    parameter.omittable || parameter.nullable && procedure.signature.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tollgate_formats::{Decoder, Options};
    use tollgate_procedures::{Abort, Tx, parameter::Timestamp};
    use tollgate_registry::Registry;
    use tollgate_rules::{
        formats::json_event,
        model::{Input, UnknownFields},
    };
    use tollgate_schema::{
        codec::{ParamReader, RawParam},
        types::{Type, VARCHAR_DEFAULT},
        value::Decimal,
    };

    type Everything = (i64, i8, Decimal, Timestamp, String, Option<Vec<u8>>, Option<f64>);

    fn procedure() -> Procedure {
        #[allow(clippy::too_many_arguments, reason = "one parameter of each type")]
        fn everything(
            _: &mut Tx<'_>,
            _: i64,
            _: i8,
            _: Decimal,
            _: Timestamp,
            _: String,
            _: Option<Vec<u8>>,
            _: Option<f64>,
        ) -> Result<i64, Abort> {
            Ok(0)
        }

        let names = ["id", "tiny", "amount", "at", "text", "bytes", "ratio"];
        Procedure::single::<Everything, _, 7>("Everything", names, everything)
    }

    fn encode(json: &str) -> Result<Vec<Value>, ApiError> {
        let mut out = Vec::new();
        RawParameters::from_body(json.as_bytes())?.write(&procedure(), &mut out)?;
        let reader = ParamReader::new(&out).unwrap();
        Ok(reader.map(|param| param.unwrap().to_value().unwrap()).collect())
    }

    fn rejection(json: &str) -> (u16, String, String) {
        let error = encode(json).unwrap_err();
        (error.status.as_u16(), error.parameter.unwrap_or_default(), error.message)
    }

    #[test]
    fn positional_and_named_parameters_are_converted() {
        let expected = vec![
            Value::BigInt(9_007_199_254_740_993),
            Value::TinyInt(-1),
            Value::Decimal("0.1".parse().unwrap()),
            Value::Timestamp(1_500_000),
            Value::Varchar("é\n".to_string()),
            Value::Varbinary(vec![0xC0, 0xFF]),
            Value::Null,
        ];

        let in_order = r#"{"parameters":
            [9007199254740993, -1, 0.1, "1970-01-01T00:00:01.5Z", "\u00e9\n", "c0FF", null]}"#;
        assert_eq!(encode(in_order), Ok(expected.clone()));

        let by_name = r#"{"parameters": {"ID": "9007199254740993", "tiny": -1.0, "Amount": "0.1",
            "at": 1500000, "text": "é\n", "bytes": "C0FF"}}"#;
        assert_eq!(encode(by_name), Ok(expected));

        let with_boolean = encode(r#"{"parameters": [1, true, 0, 0, "", null, null]}"#).unwrap();
        assert_eq!(with_boolean[1], Value::TinyInt(1));
    }

    /// Reads a JSON value as a procedure argument, as a field of a policy's event and from a topic record.
    fn read_everywhere(json: &str, column_type: Type) -> [Option<Value>; 3] {
        let object = format!(r#"{{"field": {json}}}"#);
        let mut procedure = procedure();
        procedure.parameters =
            vec![Parameter { name: "field".to_string(), column_type, nullable: true, omittable: false }];
        let first_value = |set: &[u8]| ParamReader::new(set).unwrap().next().unwrap().unwrap().to_value();

        let mut set = Vec::new();
        let result = RawParameters::from_json(&object).unwrap().write(&procedure, &mut set);
        let from_call = result.ok().and_then(|()| first_value(&set));

        set.clear();
        let inputs = [Input::named("field")];
        let result = json_event::read(
            object.as_bytes(),
            &inputs,
            &procedure.parameters,
            UnknownFields::Reject,
            &mut set,
        );
        let from_event = result.ok().and_then(|_| first_value(&set));

        set.clear();
        let options = Options::parse(&[("topic.format".to_string(), "json".to_string())]).unwrap();
        let decoder = Decoder::for_procedure(&procedure, &options).unwrap();
        let result = decoder.decode(None, Some(object.as_bytes()), &mut set);
        let from_topic = result.ok().and_then(|()| first_value(&set));

        [from_call, from_event, from_topic]
    }

    #[test]
    fn calls_events_and_topics_read_the_same_values() {
        let decimal = |text: &str| Some(Value::Decimal(text.parse().unwrap()));
        for (json, column_type, expected) in [
            ("null", Type::Integer, Some(Value::Null)),
            (r#""\\N""#, Type::Integer, None),
            ("2e3", Type::Integer, Some(Value::Integer(2000))),
            (r#""7""#, Type::SmallInt, Some(Value::SmallInt(7))),
            ("-128", Type::TinyInt, None),
            ("9007199254740993.0", Type::BigInt, Some(Value::BigInt(9_007_199_254_740_993))),
            ("1.00000000000000000001", Type::BigInt, None),
            ("[1]", Type::BigInt, None),
            ("true", Type::Boolean, Some(Value::from(true))),
            ("2", Type::Boolean, None),
            ("1.14", Type::Float, Some(Value::Float(1.14))),
            ("1e999", Type::Float, None),
            ("125e-2", Type::Decimal, decimal("1.25")),
            ("123456789012.1234567890125", Type::Decimal, None),
            ("1e26", Type::Decimal, None),
            (r#""\u00e9\n""#, VARCHAR_DEFAULT, Some(Value::from("é\n"))),
            ("{}", VARCHAR_DEFAULT, None),
            (r#""c0FF""#, Type::Varbinary { max: 2 }, Some(Value::Varbinary(vec![0xC0, 0xFF]))),
            ("12", Type::Varbinary { max: 2 }, None),
            ("1.5e6", Type::Timestamp, Some(Value::Timestamp(1_500_000))),
            (r#""1970-01-01T01:00:01+01:00""#, Type::Timestamp, Some(Value::Timestamp(1_000_000))),
        ] {
            let found = read_everywhere(json, column_type);
            assert!(found.iter().all(|value| *value == expected), "{json} as {column_type}: {found:?}");
        }
    }

    #[test]
    fn only_topics_coerce_mismatched_types() {
        assert_eq!(read_everywhere("1.50", VARCHAR_DEFAULT), [None, None, Some(Value::from("1.50"))]);
        assert_eq!(read_everywhere("true", Type::BigInt), [None, None, Some(Value::BigInt(1))]);
        assert_eq!(read_everywhere(r#""15""#, Type::Timestamp), [None, None, Some(Value::Timestamp(15))]);
    }

    #[test]
    fn errors_name_the_invalid_parameter() {
        let check = |json: &str, status: u16, parameter: &str, message: &str| {
            let expected = (status, parameter.to_string(), message.to_string());
            assert_eq!(rejection(json), expected, "{json}");
        };
        let valid = r#"1, 2, "3", 4, "5", null, 7"#;

        check(&format!(r#"{{"parameters": [{valid}, 8]}}"#), 422, "#7", "Everything takes 7 parameters");
        check(r#"{"parameters": [1]}"#, 422, "tiny", "is missing: Everything takes 7 parameters");
        check("", 422, "id", "is missing: Everything takes 7 parameters");

        let unknown = "Everything has no such parameter; it takes id, tiny, amount, at, text, bytes, ratio";
        check(r#"{"parameters": {"id": 1, "x": 1}}"#, 422, "x", unknown);
        check(
            r#"{"parameters": {"tinny": 1}}"#,
            422,
            "tinny",
            "Everything has no such parameter; did you mean tiny?",
        );
        check(r#"{"parameters": {"id": 1, "ID": 1}}"#, 422, "ID", "is specified more than once");
        check(r#"{"parameters": {"id": 1}}"#, 422, "tiny", "is missing");

        check(
            r#"{"parameters": [1, 128, 0, 0, "", null, null]}"#,
            422,
            "tiny",
            "128 is out of range for TINYINT",
        );
        check(
            r#"{"parameters": [1.5, 1, 0, 0, "", null, null]}"#,
            422,
            "id",
            "cannot convert '1.5' to BIGINT",
        );

        check(r#"{"parameters": [null, 1, 0, 0, "", null, null]}"#, 422, "id", "must not be null");
        check(
            r#"{"parameters": [[1], 1, 0, 0, "", null, null]}"#,
            422,
            "id",
            "expected BIGINT, found an array",
        );
        check(r#"{"parameters": [true, 1, 0, 0, "", null, null]}"#, 422, "id", "expected BIGINT, found true");
        check(
            r#"{"parameters": [1, 1, 0, 0, 5, null, null]}"#,
            422,
            "text",
            "expected VARCHAR(2048), found the number 5; put it in quotes",
        );
    }

    #[test]
    fn malformed_bodies_return_400() {
        for json in ["{", "[]", "7", r#"{"parameters": 7}"#, r#"{"parms": []}"#, r#"{"parameters": [1,]}"#] {
            let (status, _, _) = rejection(json);
            assert_eq!(status, 400, "{json}");
        }
    }

    #[test]
    fn default_procedures_accept_omitted_columns() {
        let registry = Registry::new();
        let ddl = "CREATE TABLE t (a INTEGER NOT NULL, b INTEGER DEFAULT 7, c INTEGER NOT NULL, d FLOAT,
                   PRIMARY KEY (a));
                   PARTITION TABLE t ON COLUMN a;";
        let registry = registry.schema("test", ddl, []).unwrap();
        let omitted = |name: &str, json: &str| {
            let mut out = Vec::new();
            let procedure = &registry.get(registry.find(name).unwrap()).procedure;
            RawParameters::from_json(json).unwrap().write(procedure, &mut out)?;
            let params = ParamReader::new(&out).unwrap();
            Ok(params.map(|param| param.unwrap() == RawParam::Omitted).collect::<Vec<_>>())
        };

        let missing = |name| Err(ApiError::parameter(name, "is missing"));
        assert_eq!(omitted("T.insert", r#"{"a": 1, "c": 2}"#), Ok(vec![false, true, false, true]));
        assert_eq!(omitted("T.insert", r#"{"b": 1, "c": 2}"#), missing("a"));
        assert_eq!(omitted("T.insert", r#"{"a": 1}"#), missing("c"));
        assert_eq!(omitted("T.upsert", r#"{"a": 1}"#), Ok(vec![false, true, true, true]));
        assert_eq!(omitted("T.upsert", r#"{"c": 1}"#), missing("a"));
    }

    proptest! {
        #[test]
        fn arbitrary_bodies_do_not_panic(text in r#"[{}\[\]",:a-z0-9 .e-]{0,60}|.{0,60}"#) {
            let _ = encode(&text);
            let _ = encode(&format!(r#"{{"parameters": [{text}]}}"#));
            let _ = encode(&format!(r#"{{"parameters": {{{text}}}}}"#));
        }
    }
}
