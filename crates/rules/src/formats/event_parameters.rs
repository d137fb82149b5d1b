//! Decodes and validates an event from the parameters of a call.

use super::{json_event::YEARS_US, prepare};
use crate::model::{DecisionId, EventTable, NEVER_US, Trigger, UNIT_HINT, with_text_of};
use smallvec::SmallVec;
use std::ops::Range;
use tollgate_cel::is_blank;
use tollgate_procedures::parameter::{ParameterError, value_of};
use tollgate_schema::{
    codec::{ParamReader, RawParam},
    types::Type,
    value::Value,
};

/// Valid event timestamps. Far outside this range, adding a duration would overflow.
pub(crate) const TIMES_US: Range<i64> = YEARS_US.start..NEVER_US;

/// A decoded event.
pub struct Event {
    pub values: Vec<Value>,
    pub at_us: i64,
    /// The decision ID, if the event has its own ID and can therefore be retried.
    pub id: Option<DecisionId>,
    /// The error from preparing an input. The event gets it unless it is a retry.
    pub refusal: Option<Box<ParameterError>>,
    /// The positions of the values that the caller has left to their defaults.
    pub omitted: Positions,
}

/// Positions among an event's values.
pub type Positions = SmallVec<u16, 8>;

/// Reads the next parameter on the fast path, and returns whether that succeeded. The value must be non-NULL
/// and already have the column's type. Strings reuse the allocation in `value`.
#[inline(always)]
fn take_as_declared(reader: &mut ParamReader<'_>, column_type: Type, value: &mut Value) -> bool {
    match (column_type, value) {
        (Type::BigInt, value) => {
            let Some(number) = reader.take_integer() else { return false };
            *value = Value::BigInt(number);
        }
        (Type::Timestamp, value) => {
            let Some(micros) = reader.take_timestamp() else { return false };
            *value = Value::Timestamp(micros);
        }
        (Type::Varchar { max, .. }, Value::Varchar(buffer)) => {
            // Read from a copy, so that the slow path can start at the same parameter.
            let mut rest = *reader;
            let Some(text) = rest.take_str() else { return false };
            if text.len() > max as usize {
                return false;
            }

            buffer.clear();
            buffer.push_str(text);
            *reader = rest;
        }
        _ => return false,
    }

    true
}

/// Checks that the parameters are a valid new event at `now_us`.
pub(crate) fn check_event(
    event_table: &EventTable,
    trigger: &Trigger,
    parameters: &[u8],
    now_us: i64,
) -> Result<(), ParameterError> {
    let mut event = read_event(event_table, trigger, parameters, now_us, Vec::new())?;
    accept_new(event_table, &mut event, None, now_us)
}

/// Applies the checks that a retry skips, because it gets its stored decision at any age and after any
/// deployment. The time bounds can also change the event's time.
pub(crate) fn accept_new(
    event_table: &EventTable,
    event: &mut Event,
    queued_us: Option<i64>,
    now_us: i64,
) -> Result<(), ParameterError> {
    check_inputs(event_table, event)?;

    let time = event_table.time;
    let at_us = match queued_us {
        Some(queued_us) => event_table.time_bounds.resolve_queued(event.at_us, queued_us, now_us),
        None => event_table.time_bounds.resolve(event.at_us, now_us),
    };
    event.at_us = at_us.map_err(|reason| ParameterError::value(&event_table.names[time], time, reason))?;
    event.values[time] = Value::Timestamp(event.at_us);
    Ok(())
}

/// Applies the checks of [`accept_new`] that do not depend on the time.
#[inline]
pub(crate) fn check_inputs(table: &EventTable, event: &mut Event) -> Result<(), ParameterError> {
    if let Some(refusal) = event.refusal.take() {
        return Err(*refusal);
    }

    for (slot, (bounds, value)) in table.bounds.iter().zip(&event.values).enumerate() {
        bounds.check(value).map_err(|reason| prepare::slot_error(table, slot, reason.to_string()))?;
    }

    Ok(())
}

/// Decodes an event, reusing the allocations of `values`.
#[inline(always)]
pub(crate) fn read_event(
    table: &EventTable,
    trigger: &Trigger,
    parameters: &[u8],
    now_us: i64,
    values: Vec<Value>,
) -> Result<Event, ParameterError> {
    read_routed_event(table, trigger, parameters, None, now_us, values)
}

/// Like [`read_event`], but does not hash the event's ID if routing has already produced `decision_id`.
#[inline(always)]
pub(crate) fn read_routed_event(
    table: &EventTable,
    trigger: &Trigger,
    parameters: &[u8],
    decision_id: Option<DecisionId>,
    now_us: i64,
    mut values: Vec<Value>,
) -> Result<Event, ParameterError> {
    debug_assert_eq!(table.parameters.len(), table.bounds.len(), "each parameter has bounds");

    let mut reader = ParamReader::new(parameters)?;

    // Trailing optional parameters may be omitted.
    let unsent = table.parameters.get(reader.total()..);
    if !unsent.is_some_and(|unsent| unsent.iter().all(|parameter| parameter.omittable)) {
        let expected = table.parameters.len();
        if table.inputs.is_some() && reader.total() == expected + 2 {
            return prepare::read_refused(table, reader, now_us);
        }
        return Err(ParameterError::count(&trigger.procedure, expected, reader.total()));
    }

    values.resize_with(table.names.len(), || Value::Null);
    let mut omitted = Positions::new();
    for (position, (parameter, value)) in table.parameters.iter().zip(&mut values).enumerate() {
        if !take_as_declared(&mut reader, parameter.column_type, value) {
            // Borrow a copy, so that the reader itself can stay in registers.
            let mut copy = reader;
            *value = read_value(table, &mut copy, position)?;
            reader = copy;

            if value.is_null() {
                *value = default_of(table, position, now_us)?;
                omitted.push(position as u16);
            }
        }
    }

    reader.finish()?;
    if decision_id.is_none() {
        return identify(table, values, omitted, now_us);
    }

    let at_us = finish_values(table, &mut values, now_us)?;
    debug_assert_eq!(decision_id, hash_id(table, &values), "the event was routed with another ID");
    Ok(Event { values, at_us, id: decision_id, refusal: None, omitted })
}

/// Rounds values as their columns do, so that rules see the same event now and in later histories.
#[inline(never)]
fn round(table: &EventTable, values: &mut [Value]) -> Result<(), ParameterError> {
    for &(position, declared) in &table.rounded {
        let invalid = |reason: String| ParameterError::value(&table.names[position], position, reason);
        let value = &mut values[position];
        if !value.is_null() {
            *value = declared.assign(value).map_err(|error| invalid(error.to_string()))?;
        }
    }

    Ok(())
}

/// Returns the value that replaces a blank entity key. Otherwise, all events with one would share a history.
#[cold]
fn omitted_key(table: &EventTable, key: usize) -> Result<Value, ParameterError> {
    // The call has been routed by its partitioning key, so that cannot change.
    if key == table.home || !table.parameters[key].nullable {
        return Err(ParameterError::value(
            &table.names[key],
            key,
            "must not be blank because it identifies an entity",
        ));
    }

    Ok(table.defaults[key].clone())
}

/// Rounds the values of an event, validates its time and ID, and returns the time.
#[inline(always)]
pub(super) fn finish_values(
    table: &EventTable,
    values: &mut [Value],
    now_us: i64,
) -> Result<i64, ParameterError> {
    debug_assert_eq!(values.len(), table.names.len(), "the event has one value per name");

    if !table.rounded.is_empty() {
        round(table, values)?;
    }
    for &key in &table.text_keys {
        if matches!(values[key], Value::Varchar(_)) && is_blank(&values[key]) {
            values[key] = omitted_key(table, key)?;
        }
    }
    if !table.is_time_given {
        values[table.time] = Value::Timestamp(now_us);
    }

    let Value::Timestamp(at_us) = values[table.time] else { unreachable!("the time column is a TIMESTAMP") };
    let invalid =
        |position: usize, reason: &str| ParameterError::value(&table.names[position], position, reason);
    if !TIMES_US.contains(&at_us) {
        return Err(invalid(table.time, &format!("must be within the years 1 to 9998; {UNIT_HINT}")));
    }

    match table.id.filter(|id| matches!(&values[*id], Value::Varchar(text) if text.is_empty())) {
        Some(position) => Err(invalid(position, "must not be empty because it is the event ID")),
        None => Ok(at_us),
    }
}

/// Determines and validates the time and the ID of an event.
#[inline(always)]
pub(super) fn identify(
    table: &EventTable,
    mut values: Vec<Value>,
    omitted: Positions,
    now_us: i64,
) -> Result<Event, ParameterError> {
    let at_us = finish_values(table, &mut values, now_us)?;
    let id = hash_id(table, &values);
    Ok(Event { values, at_us, id, refusal: None, omitted })
}

#[inline]
fn hash_id(table: &EventTable, values: &[Value]) -> Option<DecisionId> {
    table.id.and_then(|id| with_text_of(&values[id], |text| table.decision_id(text)))
}

/// Reads the next parameter, and converts it. It is NULL if it was omitted.
fn read_value(
    event_table: &EventTable,
    reader: &mut ParamReader<'_>,
    position: usize,
) -> Result<Value, ParameterError> {
    let parameter = &event_table.parameters[position];
    let invalid = |reason| ParameterError::value(&parameter.name, position, reason);
    let raw = reader.next_param()?.unwrap_or(RawParam::Omitted);
    value_of(&raw, parameter.column_type).map_err(invalid)
}

/// Returns the value of a parameter that is NULL or omitted.
#[inline]
pub(crate) fn default_of(table: &EventTable, position: usize, now_us: i64) -> Result<Value, ParameterError> {
    let parameter = &table.parameters[position];
    if table.now_values.contains(&position) {
        Ok(Value::Timestamp(now_us))
    } else if parameter.nullable {
        Ok(table.defaults[position].clone())
    } else {
        Err(ParameterError::value(&parameter.name, position, "must not be NULL"))
    }
}
