//! Prepares the fields that a caller sent for a policy's procedure: computes `[event.inputs]` and replaces
//! numbers with tokens.
//!
//! Preparation precedes routing, because it can change the partitioning key. It is not idempotent, so it runs
//! once, on the node that executes the call. Followers forward the original request.
//!
//! A deployment can make an input invalid for an event that was already decided. Only the transaction
//! can recognize such a retry, so the error travels with the event. See [`Event::refusal`].

use super::{
    event_parameters::{self, Event, Positions},
    tokens::TokenKey,
};
use crate::model::{Assignment, ComputedInputs, EventTable, INPUT_STEPS, Trigger, is_token};
use std::borrow::Cow;
use tollgate_cel::{Fault, budget};
use tollgate_procedures::parameter::{ParameterError, ValueError, value_of};
use tollgate_schema::{
    codec::{ParamReader, ParamWriter, RawParam},
    record::is_of_type,
    token::{self, Tokenizer},
    types::Type,
    value::{Value, convert},
};

/// The values of an event's parameters.
struct Prepared {
    values: Vec<Value>,
    /// The first slot that cannot be computed or is out of bounds, and the reason.
    failure: Option<(usize, String)>,
}

/// Converts a parameter set for [`EventTable::fields`] to one for [`EventTable::parameters`]. If the event is
/// valid only as a retry, two more parameters give the slot that has failed and the reason.
pub fn parameters(
    table: &EventTable,
    trigger: &Trigger,
    key: Option<&TokenKey>,
    set: &[u8],
) -> Result<Vec<u8>, ParameterError> {
    let mut reader = ParamReader::new(set)?;
    let declared = table.fields();
    if !declared.get(reader.total()..).is_some_and(|rest| rest.iter().all(|field| field.omittable)) {
        return Err(ParameterError::count(&trigger.procedure, declared.len(), reader.total()));
    }

    let mut fields = Vec::with_capacity(declared.len());
    for (position, field) in declared.iter().enumerate() {
        let value = value_of(&reader.next_param()?.unwrap_or(RawParam::Omitted), field.column_type);
        fields.push(value.map_err(|reason| field_error(table, position, reason.to_string()))?);
    }

    reader.finish()?;

    let Prepared { mut values, failure } = prepared(table, key, fields)?;
    if let Some((slot, reason)) = failure {
        values.extend([Value::BigInt(slot as i64), Value::Varchar(reason)]);
    }

    let mut out = Vec::with_capacity(2 * set.len());
    let mut writer = ParamWriter::new(&mut out);
    for value in &values {
        writer.put_value(value);
    }
    writer.finish();
    Ok(out)
}

/// Decodes a parameter set to which [`parameters`] has appended a failure.
#[cold]
pub(super) fn read_refused(
    table: &EventTable,
    mut reader: ParamReader<'_>,
    now_us: i64,
) -> Result<Event, ParameterError> {
    let columns = table.parameters.iter().map(|parameter| parameter.column_type);
    let mut values = Vec::with_capacity(reader.total());
    for (position, column_type) in columns.chain([Type::BigInt]).enumerate() {
        let value = value_of(&reader.next_param()?.unwrap_or(RawParam::Omitted), column_type);
        values.push(value.map_err(|reason| ParameterError::value("prepared value", position, reason))?);
    }

    let slot = values.pop().and_then(|slot| usize::try_from(slot.as_integer()?).ok());
    let sources = table.inputs.as_ref().map_or(0, |inputs| inputs.sources.len());
    let slot = slot.filter(|slot| *slot < values.len() + sources);
    let reason = reader.take_str().map(String::from);
    let malformed = || ParameterError::value("prepared value", values.len(), "is not a failure");
    let failure = slot.zip(reason).ok_or_else(malformed)?;
    complete(table, Prepared { values, failure: Some(failure) }, now_us)
}

/// Builds the event that a call with these [`EventTable::fields`] would store, without applying the policy's
/// time bounds. NULL stands for a missing field. Returns the values and the event time.
pub fn values(
    table: &EventTable,
    key: Option<&TokenKey>,
    fields: Vec<Value>,
    now_us: i64,
) -> Result<(Vec<Value>, i64), ParameterError> {
    let mut event = event(table, key, fields, now_us)?;
    event_parameters::check_inputs(table, &mut event)?;
    Ok((event.values, event.at_us))
}

/// Like [`values`], but for a transaction, which can recognize a retry.
pub(crate) fn event(
    table: &EventTable,
    key: Option<&TokenKey>,
    fields: Vec<Value>,
    now_us: i64,
) -> Result<Event, ParameterError> {
    complete(table, from_fields(table, key, fields)?, now_us)
}

fn from_fields(
    table: &EventTable,
    key: Option<&TokenKey>,
    mut values: Vec<Value>,
) -> Result<Prepared, ParameterError> {
    values.resize(table.fields().len(), Value::Null);
    for (position, (value, field)) in values.iter_mut().zip(table.fields()).enumerate() {
        fit(value, field.column_type).map_err(|reason| field_error(table, position, reason))?;
    }

    prepared(table, key, values)
}

fn complete(
    table: &EventTable,
    Prepared { mut values, failure }: Prepared,
    now_us: i64,
) -> Result<Event, ParameterError> {
    let mut omitted = Positions::new();
    for (position, value) in values.iter_mut().enumerate().filter(|(_, value)| value.is_null()) {
        omitted.push(position as u16);
        if failure.is_none() || !is_dispensable(table, position) {
            *value = event_parameters::default_of(table, position, now_us)?;
        }
    }
    values.resize(table.names.len(), Value::Null);

    let refusal = failure.map(|(slot, reason)| Box::new(slot_error(table, slot, reason)));
    Ok(Event { refusal, ..event_parameters::identify(table, values, omitted, now_us)? })
}

/// Returns whether a column is needed to route an event, or to find its earlier decision.
fn locates_event(table: &EventTable, slot: usize) -> bool {
    [table.id, Some(table.home), Some(table.time)].contains(&Some(slot))
}

/// Returns whether a retry can be found and compared with its original without this column.
fn is_dispensable(table: &EventTable, slot: usize) -> bool {
    table.id.is_some()
        && !locates_event(table, slot)
        && table.assignment(slot).is_some_and(|assignment| assignment.is_redundant)
}

/// Checks the values of an event that was prepared earlier, and returns its time. A column that was added
/// since then is NULL, and gets its default if it must have a value.
pub fn check_prepared(table: &EventTable, values: &mut [Value]) -> Result<i64, ParameterError> {
    let Value::Timestamp(at_us) = values[table.time] else {
        return Err(ParameterError::value(&table.names[table.time], table.time, "the event time is missing"));
    };

    for (position, value) in values.iter_mut().enumerate().take(table.parameters.len()) {
        if value.is_null() {
            *value = event_parameters::default_of(table, position, at_us)?;
        } else if table.tokens.contains(&position) && !matches!(value, Value::Varchar(text) if is_token(text))
        {
            return Err(ParameterError::value(&table.names[position], position, "must be a token"));
        }
    }

    event_parameters::finish_values(table, values, at_us)
}

/// Converts the values of the fields to those of the parameters.
fn prepared(
    table: &EventTable,
    key: Option<&TokenKey>,
    mut values: Vec<Value>,
) -> Result<Prepared, ParameterError> {
    if let Some(inputs) = &table.inputs {
        return compute(table, inputs, key, values);
    }

    for &slot in &table.tokens {
        values[slot] = token(table, key, slot, &values)?;
    }
    Ok(Prepared { values, failure: None })
}

/// Converts a value in place, without copying a string that already fits.
fn fit(value: &mut Value, wanted: Type) -> Result<(), String> {
    match (&*value, wanted) {
        (Value::Varchar(text), Type::Varchar { max, .. }) if text.len() <= max as usize => {}
        _ if wanted.fixed_width().is_some() && is_of_type(value, wanted) => {}
        _ => *value = convert(value, wanted).map_err(|error| error.to_string())?,
    }
    Ok(())
}

fn field_error(table: &EventTable, position: usize, reason: String) -> ParameterError {
    ParameterError::value(&table.fields()[position].name, position, reason)
}

/// Returns the error for a column or source field.
#[cold]
pub(super) fn slot_error(table: &EventTable, slot: usize, reason: String) -> ParameterError {
    let position =
        table.inputs.as_ref().and_then(|inputs| inputs.slots.iter().position(|sent| *sent == slot));
    match position {
        Some(position) if slot >= table.parameters.len() => field_error(table, position, reason),
        _ => ParameterError::value(&table.names[slot], position.unwrap_or(slot), reason),
    }
}

fn token(
    table: &EventTable,
    key: Option<&TokenKey>,
    slot: usize,
    slots: &[Value],
) -> Result<Value, ParameterError> {
    debug_assert!(table.tokens.contains(&slot), "the column is not tokenized");

    let Value::Varchar(number) = &slots[slot] else { return Ok(Value::Null) };
    let token = token::convert(key.map(|key| key as &dyn Tokenizer), number);
    token
        .map(|token| Value::Varchar(token.into_owned()))
        .map_err(|reason| slot_error(table, slot, reason.to_string()))
}

/// Returns the event's parameters. Those that take their default stay NULL, so that the transaction
/// knows which were omitted.
fn compute(
    table: &EventTable,
    inputs: &ComputedInputs,
    key: Option<&TokenKey>,
    fields: Vec<Value>,
) -> Result<Prepared, ParameterError> {
    debug_assert_eq!(fields.len(), inputs.slots.len(), "each field has a slot");

    // The slots hold the columns, then the source fields, then one token per tokenized column.
    let columns = table.parameters.len();
    let token_slots = || table.tokens.iter().copied().zip(columns + inputs.sources.len()..);
    let mut slots = vec![Value::Null; columns + inputs.sources.len() + table.tokens.len()];

    let mut failure = None;
    let mut omitted = Positions::new();
    for (position, (value, &slot)) in fields.into_iter().zip(&inputs.slots).enumerate() {
        if value.is_null() && slot < columns && !locates_event(table, slot) {
            omitted.push(slot as u16);
        }

        let invalid = |reason| ParameterError::value(&inputs.fields[position].name, position, reason);
        let source = slot.checked_sub(columns).map(|index| &inputs.sources[index]);
        slots[slot] = match (value, source) {
            (Value::Null, _) if !inputs.fields[position].nullable => return Err(invalid(ValueError::Null)),
            (Value::Null, Some(source)) => source.default.clone(),
            // A computed column gets its default after evaluation, so that its expression sees NULL.
            (Value::Null, None) if table.assignment(slot).is_none() => default_of(table, slot),
            (value, _) => value,
        };
        if let Some(Err(reason)) = source.map(|source| source.bounds.check(&slots[slot])) {
            failure.get_or_insert((slot, reason.to_string()));
        }
    }

    // Expressions can read tokens, so tokenize each column as soon as its value is final.
    for (slot, token_slot) in token_slots().filter(|(slot, _)| table.assignment(*slot).is_none()) {
        slots[token_slot] = token(table, key, slot, &slots)?;
    }

    // The slot outlives the closure, so that an exhausted budget can be blamed on its column.
    let mut slot = 0;
    let assigned = budget::limit(INPUT_STEPS, || -> Result<(), ParameterError> {
        for assignment in &inputs.assignments {
            slot = assignment.slot;
            slots[slot] = match evaluate(table, inputs, assignment, &slots) {
                Ok(value) => value,
                Err(reason) if is_dispensable(table, slot) => {
                    failure.get_or_insert((slot, reason));
                    Value::Null
                }
                Err(reason) => {
                    let (cause, reason) = failure.take().unwrap_or((slot, reason));
                    return Err(slot_error(table, cause, reason));
                }
            };
            for (_, token_slot) in token_slots().filter(|(column, _)| *column == slot) {
                slots[token_slot] = token(table, key, slot, &slots)?;
            }
        }

        Ok(())
    });

    let too_costly = || format!("cannot be computed within {INPUT_STEPS} steps; send shorter values");
    assigned.map_err(|_| slot_error(table, slot, too_costly()))??;

    for slot in omitted.into_iter().map(usize::from) {
        if slots[slot] == table.defaults[slot] {
            slots[slot] = Value::Null;
        }
    }

    // Replace the plaintext with its tokens, and discard it along with the source fields.
    for (slot, token_slot) in token_slots() {
        slots.swap(slot, token_slot);
    }
    slots.truncate(columns);
    Ok(Prepared { values: slots, failure })
}

fn default_of(table: &EventTable, slot: usize) -> Value {
    if table.now_values.contains(&slot) { Value::Null } else { table.defaults[slot].clone() }
}

/// Returns the value of a computed column, before tokenization.
fn evaluate(
    table: &EventTable,
    inputs: &ComputedInputs,
    Assignment { slot, formula, .. }: &Assignment,
    slots: &[Value],
) -> Result<Value, String> {
    let column = &table.parameters[*slot];
    let is_tokenized = table.tokens.contains(slot);

    // A caller can send a token in place of a number. Expressions must not mistake it for the number.
    let holds_token = |value: &Value| matches!(value, Value::Varchar(text) if is_token(text));
    let mut sent_tokens =
        formula.variables.iter().filter(|read| inputs.secrets.contains(*read) && holds_token(&slots[**read]));
    let mut visible = Cow::from(slots);

    if !is_tokenized {
        for read in sent_tokens.by_ref() {
            visible.to_mut()[*read] = Value::Null;
        }
    } else if holds_token(&slots[*slot]) {
        return Ok(slots[*slot].clone());
    }

    let mut value = formula.evaluate(&visible).ok_or("cannot be computed: a number is too large")?;
    // The decision time replaces an omitted event time, but not an invalid one.
    let is_time_sent = *slot == table.time && formula.variables.iter().any(|read| !slots[*read].is_null());
    if value.is_null() && column.nullable && !is_time_sent {
        // A column that is normalized from itself can be omitted like any other, and a token is not missing.
        let is_excused = |field: usize| field == *slot || !slots[field].is_null();
        let fault = inputs.required_results.contains(slot).then(|| formula.fault(&visible, &inputs.required));
        match fault.flatten() {
            Some(Fault::MissingField { field, .. }) if is_excused(field) => {}
            Some(fault) => return Err(format!("cannot be computed: {fault}")),
            None => {}
        }
        value = default_of(table, *slot);
    } else if value.is_null() {
        let cause = formula.missing(&visible).filter(|missing| missing.expression != column.name);
        return Err(cause.map_or("is missing".to_string(), |cause| format!("cannot be computed: {cause}")));
    } else if !is_tokenized {
        let unfit = |reason| format!("the computed value does not fit: {reason}");
        fit(&mut value, column.column_type).map_err(unfit)?;
    }

    // Only a tokenized column has tokens left here. Hashing a value derived from a token would produce a key
    // that differs from the number's.
    if sent_tokens.next().is_some() && !holds_token(&value) {
        return Err("cannot be computed from a token; send the number".to_string());
    }

    Ok(value)
}
