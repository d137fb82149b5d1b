//! `ProcessExit(card_id, date_time, station_id, activity_code, amount)`: records an exit and completes the
//! trip.

use crate::{
    metro::{CardEvents, Tables, Trips},
    tap::{self, ACCEPTED, ENTRY, EXIT, TapResponse},
};
use tollgate_procedures::{abort::Abort, transaction::Tx};

/// Records an exit and finds the card's latest accepted entry at or before it. If that entry is still
/// unpaired, pairs the two and writes a `trips` row. Aborts if the station is unknown.
///
/// The `ride` column numbers a card's accepted entries from 1. Pairing negates the number.
pub(crate) fn process_exit(
    tx: &mut Tx<'_>,
    card_id: i32,
    date_time_ms: i64,
    station_id: i32,
    _activity_code: i8,
    _amount: i32,
) -> Result<TapResponse, Abort> {
    let exit_station = i16::try_from(station_id)
        .ok()
        .filter(|&id| tx.stations().get(id).is_some())
        .ok_or_else(|| tap::unknown_station(station_id))?;
    let exit_us = tap::event_time_us(date_time_ms)?;

    let entry = tx
        .card_events()
        .history(card_id)
        .find(|event| {
            event.date_time() <= exit_us && event.activity_code() == ENTRY && event.accept() == ACCEPTED
        })
        .map(|event| CardEvents {
            card_id,
            date_time: event.date_time(),
            station_id: event.station_id(),
            activity_code: ENTRY,
            amount: event.amount(),
            accept: ACCEPTED,
            ride: event.ride(),
            is_fraud: event.is_fraud(),
            tollgate_arrival: event.tollgate_arrival(),
            tollgate_result: event.tollgate_result(),
        });

    tx.card_events().insert(CardEvents {
        card_id,
        date_time: exit_us,
        station_id: exit_station,
        activity_code: EXIT,
        amount: 0,
        accept: ACCEPTED,
        ..CardEvents::default()
    })?;

    // A negative `ride` is already paired. Zero marks an entry that was bulk-loaded without validation.
    if let Some(entry) = entry.filter(|entry| entry.ride > 0) {
        let trip_id = format!("{card_id}_{}", entry.ride);
        tx.card_events().delete(entry)?;
        tx.card_events().insert(CardEvents { ride: -entry.ride, ..entry })?;

        tx.trips().append(Trips {
            trip_id: &trip_id,
            card_id,
            entry_station: i32::from(entry.station_id),
            entry_time: entry.date_time,
            exit_station: i32::from(exit_station),
            exit_time: exit_us,
        })?;
    }

    Ok(TapResponse::ExitRecorded)
}
