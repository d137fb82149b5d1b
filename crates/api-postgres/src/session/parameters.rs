//! Decodes the parameter values of a Bind message.
//!
//! The size does not indicate the cost: `9e999` has a thousand digits. Decoding therefore starts on the
//! network thread with a small budget, and starts over in one of the user's slots if that does not suffice.

use super::{Session, Statement, engine::to_client_error};
use crate::{
    command::Sql,
    error::{Error, Result},
    message::{Bind, Formats},
    types, value,
};
use std::{cell::Cell, rc::Rc, sync::Arc};
use tollgate_config::limits;
use tollgate_node::calls::request::{Cancellation, Lane};
use tollgate_sql::{
    Datum, ErrorKind, SqlError,
    budget::{interrupt, interruptible, meter},
    postgres::TimeZone,
};

/// The budget of the first attempt, in addition to [`STEPS_PER_BYTE`] for the size of the values.
const STEPS_MAX: usize = 1 << 16;
const STEPS_PER_BYTE: usize = 2;

impl Session {
    pub(super) async fn decode_parameters(
        &mut self,
        statement: &Arc<Statement>,
        bind: &Bind<'_>,
    ) -> Result<Vec<Datum>> {
        let mut total_bytes = 0;
        for (value, oid) in bind.values.iter().zip(&statement.parameter_types) {
            let bytes = value.map_or(0, <[u8]>::len);
            total_bytes += bytes;
            if types::sql_type_of(*oid).element().is_some() {
                // An array element takes at least two bytes, and the decoded array grows by doubling.
                self.message_memory.try_grow(bytes * size_of::<Datum>())?;
            }
        }

        let zone = self.settings.time_zone();
        let first_attempt = || decode(bind.values.iter().copied(), statement, &bind.formats, &zone);
        if let Some(outcome) = within_steps(STEPS_MAX + STEPS_PER_BYTE * total_bytes, first_attempt) {
            return outcome;
        }

        let values: Vec<_> = bind.values.iter().map(|value| value.map(<[u8]>::to_vec)).collect();
        let statement = statement.clone();
        let formats = bind.formats.clone();
        let work = move || decode(values.iter().map(Option::as_deref), &statement, &formats, &zone);

        let outcome = self.begin_request(&Cancellation::default()).run(Lane::Plan, work).await;
        outcome.map_err(|error| to_client_error(&error.into(), &Sql { text: String::new(), offset: 0 }))?
    }
}

/// Runs `work`, or abandons it and returns `None` once it has charged `steps_max` to the thread's meter.
fn within_steps<T>(steps_max: usize, work: impl FnOnce() -> T) -> Option<T> {
    let total = Cell::new(0);
    let _meter = meter::install(Some(Rc::new(move |steps| {
        total.set(total.get() + steps);
        if total.get() > steps_max {
            interrupt(SqlError::new(ErrorKind::Limit, "too expensive for the network thread"));
        }
    })));

    interruptible(work).ok()
}

fn decode<'a>(
    encoded: impl Iterator<Item = Option<&'a [u8]>>,
    statement: &Statement,
    formats: &Formats,
    zone: &TimeZone,
) -> Result<Vec<Datum>> {
    let mut values = Vec::new();
    let mut value_bytes = 0;
    for (position, (bytes, oid)) in encoded.zip(&statement.parameter_types).enumerate() {
        let datum = match bytes {
            Some(bytes) => value::read(bytes, *oid, formats.get(position), zone),
            None => Ok(Datum::Null),
        };
        let named = |error: Error| Error { message: format!("${}: {error}", position + 1), ..error };
        values.push(datum.map_err(named)?);

        // The portal cannot be reserved, so the remaining values do not matter.
        value_bytes += values[position].bytes();
        if value_bytes > limits::POSTGRES_SESSION_BYTES_MAX {
            break;
        }
    }

    Ok(values)
}
