//! `ValidateEntry(card_id, date_time, station_id, activity_code, amount)`: accepts or rejects an entry tap.

use crate::{
    metro::{CardAlertExport, CardEvents, Fraud, Tables},
    recharge_card::alert,
    tap::{self, ACCEPTED, ENTRY, FRAUD, REJECTED, TapResponse},
};
use tollgate_procedures::{abort::Abort, transaction::Tx};
use tollgate_storage::{RowId, typed::Access};

/// The policy with the fraud rules. It writes each entry's row.
pub(crate) const POLICY: &str = "transit.entry_fraud";

pub(crate) const PAY_PER_RIDE: i8 = 0;

/// A card check that runs before the fraud rules. A rejected tap stores the number of the failed check in its
/// `ride` column.
#[derive(Clone, Copy)]
pub(crate) enum Check {
    Known = 1,
    Enabled = 2,
    Balance = 3,
    Validity = 4,
}

impl Check {
    fn reason(self) -> &'static str {
        match self {
            Check::Known => "The card was unknown",
            Check::Enabled => "The card was disabled",
            Check::Balance => "The balance was less than the fare",
            Check::Validity => "The card had expired",
        }
    }
}

/// Evaluates an entry tap and records it regardless of the outcome. Aborts if the station is unknown.
///
/// `date_time_ms` is in milliseconds since the Unix epoch. The last two parameters exist for compatibility
/// with the VoltDB example: `activity_code` is ignored, and `amount` is only passed to the fraud stream.
pub(crate) fn validate_entry(
    tx: &mut Tx<'_>,
    card_id: i32,
    date_time_ms: i64,
    station_id: i32,
    _activity_code: i8,
    amount: i32,
) -> Result<TapResponse, Abort> {
    let station_key = i16::try_from(station_id).ok();
    let Some(station) = station_key.and_then(|id| tx.stations().find(id)) else {
        return Err(tap::unknown_station(station_id));
    };
    let fare = i32::from(tx.read().stations().peek(station).fare());
    let tap = CardEvents {
        card_id,
        date_time: tap::event_time_us(date_time_ms)?,
        station_id: station_id as i16,
        activity_code: ENTRY,
        ..CardEvents::default()
    };

    let Some(row) = tx.cards().find(card_id) else {
        return reject(tx, tap, Check::Known, TapResponse::CardInvalid);
    };
    let read = tx.read();
    let card = read.cards().peek(row);
    let card_type = card.card_type();
    let balance = card.balance();
    let expires_us = card.expires();
    let rides = card.accepted_entries();

    if card.enabled() == 0 {
        return reject(tx, tap, Check::Enabled, TapResponse::CardDisabled);
    }
    if card_type == PAY_PER_RIDE {
        if balance < fare {
            alert_insufficient_balance(tx, &tap, row)?;
            return reject(tx, tap, Check::Balance, TapResponse::InsufficientBalance(balance));
        }
    } else if expires_us.is_none_or(|expires_us| expires_us <= tap.date_time) {
        return reject(tx, tap, Check::Validity, TapResponse::CardExpired);
    }

    let (charged, response) = if card_type == PAY_PER_RIDE {
        (fare, TapResponse::RemainingBalance(balance - fare))
    } else {
        (0, TapResponse::CardExpires(expires_us.expect("checked above")))
    };

    let ride = rides.checked_add(1).ok_or_else(|| Abort::user("too many rides"))?;
    let accepted = CardEvents { amount: charged, accept: ACCEPTED, ride, ..tap };
    if tx.decide(POLICY, accepted)?.outcome.is_declined() {
        return report_fraud(tx, accepted, date_time_ms, amount);
    }

    tx.cards().update_at(row, |card| {
        card.set_balance(balance - charged);
        card.set_accepted_entries(ride);
    })?;

    Ok(response)
}

fn reject(
    tx: &mut Tx<'_>,
    tap: CardEvents,
    failed: Check,
    response: TapResponse,
) -> Result<TapResponse, Abort> {
    tx.refuse(POLICY, CardEvents { accept: REJECTED, ride: failed as i32, ..tap }, failed.reason())?;
    Ok(response)
}

fn report_fraud(
    tx: &mut Tx<'_>,
    tap: CardEvents,
    date_time_ms: i64,
    amount: i32,
) -> Result<TapResponse, Abort> {
    // The policy marks the row itself, unless it was deployed without `[event.declined]`.
    let unmarked = tap.at(tx.now_us());
    let newest = tx.card_events().history(tap.card_id).find(|row| row.date_time() <= tap.date_time);
    if newest.is_some_and(|row| row.accept() != FRAUD) && tx.card_events().delete(unmarked)? {
        tx.card_events().insert(CardEvents { amount: 0, accept: FRAUD, ..unmarked })?;
    }

    let trans_id = format!("{}_{date_time_ms}", tap.card_id);
    tx.fraud().append(Fraud {
        trans_id: &trans_id,
        card_id: tap.card_id,
        date_time: tap.date_time,
        station: i32::from(tap.station_id),
        activity_type: ENTRY,
        amt: amount,
    })?;

    Ok(TapResponse::Fraudulent)
}

fn alert_insufficient_balance(tx: &mut Tx<'_>, tap: &CardEvents, row: RowId) -> Result<(), Abort> {
    let read = tx.read();
    let card = read.cards().at(row);
    if card.notify() == 0 {
        return Ok(());
    }

    let alert = CardAlertExport {
        station_name: read.stations().get(tap.station_id).and_then(|station| station.name()),
        ..alert(tx.now_us(), tap.card_id, Some(card), "Insufficient Balance")
    };
    let image = alert.image(tx.tables())?;

    tx.card_alert_export().append_image(&image)?;
    Ok(())
}
