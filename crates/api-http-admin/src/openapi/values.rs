//! JSON schemas of procedure parameters, event fields and decision fields.
//!
//! Request schemas describe the canonical forms of a value. The server also accepts others, such as quoted
//! integers.

use serde_json::{Value, json};
use tollgate_procedures::parameter::Parameter;
use tollgate_rules::model::{Conversion, EventTable, InputBounds, OutputField};
use tollgate_schema::types::{Type, VARCHAR_DEFAULT};

/// Returns the schema of a procedure parameter. The console builds forms from its `x-sql-type`.
pub(super) fn parameter(parameter: &Parameter) -> Value {
    let mut schema = request_value(parameter.column_type);
    schema["x-sql-type"] = parameter.column_type.to_string().into();
    nullable_if(parameter.nullable, schema)
}

/// Returns the schema of each parameter of a procedure. PL/pgSQL also has arrays and JSON.
pub(super) fn parameters(procedure: &tollgate_procedures::Procedure) -> Vec<Value> {
    use tollgate_sql::SqlType;

    let mut inputs = procedure.signature.iter().flat_map(|signature| signature.inputs());
    let schemas =
        procedure.parameters.iter().map(|declared| match inputs.next().map(|input| input.sql_type) {
            Some(SqlType::Json | SqlType::Jsonb) => {
                json!({ "description": "A JSON value, or its text as a string" })
            }
            Some(SqlType::Array(element)) => {
                let items = nullable_if(true, request_value(element.column_type()));
                nullable_if(true, json!({ "type": "array", "items": items }))
            }
            _ => parameter(declared),
        });

    schemas.collect()
}

/// Returns the schema of the non-null values of an event field.
pub(super) fn event_field(conversion: Conversion, column_type: Type, bounds: InputBounds) -> Value {
    match conversion {
        Conversion::Given => {
            json!({ "description": "Any value; the policy only checks whether it is empty" })
        }
        Conversion::Seconds => json!({ "type": "number", "description": "Seconds since the Unix epoch" }),
        Conversion::Milliseconds => {
            json!({ "type": "number", "description": "Milliseconds since the Unix epoch" })
        }
        Conversion::Bin => json!({ "type": "string", "description": "A card number" }),
        Conversion::Value | Conversion::Round => {
            let mut schema = request_value(column_type);
            for (keyword, bound) in [
                ("exclusiveMinimum", bounds.above),
                ("minimum", bounds.at_least),
                ("exclusiveMaximum", bounds.below),
            ] {
                if let Some(bound) = bound {
                    schema[keyword] = bound.into();
                }
            }

            schema
        }
    }
}

/// Returns the schema of a response field. Actions and levels are not enumerated, so that deploying a rule
/// with a new action does not break generated clients.
pub(super) fn decision_field(field: OutputField, event: &EventTable) -> Value {
    let text = json!({ "type": "string" });
    let integer = json!({ "type": "integer" });
    let list = json!({ "type": "array", "items": text });
    let (mut schema, is_nullable, description) = match field {
        OutputField::Value(index) => match event.parameters.get(index) {
            Some(source) => (response_value(source.column_type), source.nullable, "A field of the event"),
            None => (response_value(Type::Timestamp), false, "The time of the event"),
        },
        OutputField::Computed(_, column_type) => {
            (response_value(column_type), true, "A value that the policy computes")
        }
        // A fallback response has no ID unless the event has one.
        OutputField::Id => (text, event.id.is_none_or(|id| event.parameters[id].nullable), "The decision ID"),
        OutputField::At => (response_value(Type::Timestamp), false, "The time of the decision"),
        OutputField::Score => {
            (integer, true, "The risk score from 0 to 100, or -1 if the event was not scored")
        }
        OutputField::Level => (text, true, "The risk level"),
        OutputField::Action => (text, false, "The action to take"),
        OutputField::Severity => (text, true, "The severity"),
        OutputField::Reasons => (list, false, "The reasons of the rules that matched"),
        OutputField::Advice => (list, false, "The recommended next steps"),
        OutputField::Customer => (text, true, "The message to show to the customer"),
        OutputField::Rules => (list, false, "The names of the rules that matched"),
        OutputField::Coverage => (integer, false, "The percentage of rules that could be evaluated"),
        OutputField::Ruleset => (text, false, "The version of the rules"),
        OutputField::ReplyMillis => {
            (json!({ "type": "number" }), false, "The processing time in milliseconds")
        }
    };

    schema["description"] = description.into();
    nullable_if(is_nullable, schema)
}

pub(super) fn nullable_if(is_nullable: bool, mut schema: Value) -> Value {
    if !is_nullable {
        return schema;
    }
    if schema.get("$ref").is_some() {
        return json!({ "oneOf": [schema, { "type": "null" }] });
    }

    match schema.get_mut("type") {
        Some(Value::Array(types)) => types.push("null".into()),
        Some(single) => *single = json!([single, "null"]),
        None => {}
    }
    schema
}

/// The minimum of each integer type is excluded, because it represents NULL.
fn request_value(column_type: Type) -> Value {
    let integer = |max: i32| json!({ "type": "integer", "minimum": -max, "maximum": max });
    match column_type {
        Type::TinyInt => json!({ "type": ["integer", "boolean"], "minimum": -i8::MAX, "maximum": i8::MAX }),
        Type::SmallInt => integer(i16::MAX.into()),
        Type::Integer => integer(i32::MAX),
        Type::BigInt | Type::Float | Type::Boolean | Type::Uuid | VARCHAR_DEFAULT => {
            response_value(column_type)
        }
        Type::Decimal => json!({
            "type": ["number", "string"],
            "description": "Up to 38 digits, 12 of them after the decimal point; use a string to preserve precision",
        }),
        Type::Varchar { max, in_bytes: false } => json!({ "type": "string", "maxLength": max }),
        Type::Varchar { max, in_bytes: true } => {
            json!({ "type": "string", "maxLength": max, "description": format!("At most {max} bytes") })
        }
        Type::Varbinary { max } => {
            json!({ "type": "string", "pattern": "^([0-9a-fA-F]{2})*$", "maxLength": 2 * u64::from(max) })
        }
        Type::Timestamp => json!({
            "type": ["string", "integer"],
            "format": "date-time",
            "description": "An ISO 8601 timestamp, or microseconds since the Unix epoch",
        }),
    }
}

pub(super) fn response_value(column_type: Type) -> Value {
    match column_type {
        Type::TinyInt | Type::SmallInt | Type::Integer => json!({ "type": "integer" }),
        Type::BigInt => json!({ "type": "integer", "format": "int64" }),
        Type::Float => json!({ "type": "number", "format": "double" }),
        Type::Decimal => json!({ "type": "number" }),
        Type::Boolean => json!({ "type": "boolean" }),
        Type::Uuid => json!({ "type": "string", "format": "uuid" }),
        Type::Varchar { .. } | Type::Varbinary { .. } => json!({ "type": "string" }),
        Type::Timestamp => json!({ "type": "string", "format": "date-time" }),
    }
}
