//! `ValidateEntry(card_id, date_time, station_id, activity_code, amount)`: accepts or rejects an entry tap.

use crate::{
    metro::{CardAlertExport, CardEvents, Fraud, Tables},
    recharge_card::alert,
    tap::{self, ACCEPTED, ENTRY, FRAUD, REJECTED, TapResponse},
};
use tollgate_procedures::{
    abort::Abort,
    transaction::{Decision, Outcome, SCORE_MAX, Tx},
};
use tollgate_schema::value::Value;
use tollgate_storage::{RowId, typed::Access};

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

struct Entry {
    card_id: i32,
    at_us: i64,
    at_ms: i64,
    station_id: i16,
}

/// Evaluates an entry tap and records it regardless of the outcome. Aborts if the station is unknown.
///
/// `date_time_ms` is in milliseconds since the Unix epoch. The last two parameters exist for compatibility
/// with the VoltDB example: `activity_code` is ignored, and `amount` is only passed to the rules and the
/// fraud stream.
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
    let station_id = station_id as i16;
    let tap = Entry { card_id, at_us: tap::event_time_us(date_time_ms)?, at_ms: date_time_ms, station_id };

    let Some(row) = tx.cards().find(card_id) else {
        return reject(tx, &tap, Check::Known, TapResponse::CardInvalid);
    };
    let read = tx.read();
    let card = read.cards().peek(row);
    let card_type = card.card_type();
    let balance = card.balance();
    let expires_us = card.expires();
    let rides = card.accepted_entries();

    if card.enabled() == 0 {
        return reject(tx, &tap, Check::Enabled, TapResponse::CardDisabled);
    }
    if card_type == PAY_PER_RIDE {
        if balance < fare {
            alert_insufficient_balance(tx, &tap, row)?;
            return reject(tx, &tap, Check::Balance, TapResponse::InsufficientBalance(balance));
        }
    } else if expires_us.is_none_or(|expires_us| expires_us <= tap.at_us) {
        return reject(tx, &tap, Check::Validity, TapResponse::CardExpired);
    }

    if let Some(rule) = matching_fraud_rule(tx, &tap, amount)? {
        return report_fraud(tx, &tap, rule, amount);
    }

    let (charged, response) = if card_type == PAY_PER_RIDE {
        (fare, TapResponse::RemainingBalance(balance - fare))
    } else {
        (0, TapResponse::CardExpires(expires_us.expect("checked above")))
    };

    let ride = rides.checked_add(1).ok_or_else(|| Abort::user("too many rides"))?;
    tx.cards().update_at(row, |card| {
        card.set_balance(balance - charged);
        card.set_accepted_entries(ride);
    })?;

    record(tx, &tap, charged, ACCEPTED, ride)?;
    tx.decided(Outcome::Accept);
    Ok(response)
}

/// Returns the index of the rule that flags the tap as fraud. Always `None` without the `transit` pack.
fn matching_fraud_rule(tx: &Tx<'_>, tap: &Entry, amount: i32) -> Result<Option<usize>, Abort> {
    let Some(policy) = tx.policy() else { return Ok(None) };
    let event = [
        Value::Integer(tap.card_id),
        Value::Timestamp(tap.at_us),
        Value::SmallInt(tap.station_id),
        Value::TinyInt(ENTRY),
        Value::Integer(amount),
        Value::Null,
    ];

    let hit = policy.first_hit(tx, &event, tap.at_us)?;
    Ok(hit.filter(|hit| matches!(hit.outcome, Outcome::Block | Outcome::Reject)).map(|hit| hit.rule))
}

/// Stores the tap. `ride` is the ride number if accepted, the failed [`Check`] if rejected, and otherwise 0.
fn record(tx: &mut Tx<'_>, tap: &Entry, amount: i32, accept: i8, ride: i32) -> Result<(), Abort> {
    Ok(tx.card_events().insert(CardEvents {
        card_id: tap.card_id,
        date_time: tap.at_us,
        station_id: tap.station_id,
        activity_code: ENTRY,
        amount,
        accept,
        ride,
    })?)
}

fn reject(tx: &mut Tx<'_>, tap: &Entry, failed: Check, response: TapResponse) -> Result<TapResponse, Abort> {
    record(tx, tap, 0, REJECTED, failed as i32)?;
    tx.decided(Outcome::Reject);
    Ok(response)
}

fn report_fraud(tx: &mut Tx<'_>, tap: &Entry, rule: usize, amount: i32) -> Result<TapResponse, Abort> {
    record(tx, tap, 0, FRAUD, 0)?;
    let trans_id = format!("{}_{}", tap.card_id, tap.at_ms);
    tx.fraud().append(Fraud {
        trans_id: &trans_id,
        card_id: tap.card_id,
        date_time: tap.at_us,
        station: i32::from(tap.station_id),
        activity_type: ENTRY,
        amt: amount,
    })?;

    tx.decided(Decision {
        outcome: Outcome::Block,
        score: SCORE_MAX,
        hits: 1_u32.checked_shl(rule as u32).unwrap_or(0),
    });

    Ok(TapResponse::Fraudulent)
}

fn alert_insufficient_balance(tx: &mut Tx<'_>, tap: &Entry, row: RowId) -> Result<(), Abort> {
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
