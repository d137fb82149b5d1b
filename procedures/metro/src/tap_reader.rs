//! Describes `card_events` rows for the console pages that explain why a card was declined.

use crate::{
    metro::{CardEventsRef, CardsRef, StationsRef},
    tap::{ACCEPTED, ENTRY, EXIT, REJECTED, money},
    validate_entry::{Check, PAY_PER_RIDE},
};
use serde_json::json;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::event_reader::{EventReader, EventRecord};
use tollgate_schema::{
    row::RowRef,
    value::{Value, timestamp::date_of},
};
use tollgate_storage::Store;

pub(crate) struct TapReader;

/// The checks in evaluation order, each with its success and failure message.
const CHECKS: [(Check, &str, &str); 4] = [
    (Check::Known, "The card was known", "The card was unknown"),
    (Check::Enabled, "The card was enabled", "The card was disabled"),
    (Check::Balance, PAID, "The balance was less than the fare"),
    (Check::Validity, PAID, "The card had expired"),
];

/// A card has either a balance or an expiration time, so the last two checks share a success message.
const PAID: &str = "The balance or pass covered the fare";

fn find<'a>(store: &'a Store, table: &str, key: i64) -> Option<RowRef<'a>> {
    let table = store.catalog().find(table)?;
    Some(store.row(table, store.find_int(table, key)?))
}

/// Formats cents as `$D.CC`.
fn dollars(cents: i32) -> String {
    format!("{}${}", if cents < 0 { "-" } else { "" }, money(cents).trim_start_matches('-'))
}

impl EventReader for TapReader {
    fn table(&self) -> &'static str {
        "card_events"
    }

    fn outcome(&self, event: RowRef<'_>) -> Outcome {
        let tap = CardEventsRef::from(event);
        match tap.accept() {
            _ if tap.activity_code() != ENTRY => Outcome::None,
            ACCEPTED => Outcome::Accept,
            REJECTED => Outcome::Reject,
            _ => Outcome::Block,
        }
    }

    fn record(&self, store: &Store, event: RowRef<'_>) -> EventRecord {
        let tap = CardEventsRef::from(event);
        let station = self.source_name(store, &Value::SmallInt(tap.station_id()));
        let activity = match tap.activity_code() {
            ENTRY => "entry",
            EXIT => "exit",
            _ => "purchase",
        };

        let failed = CHECKS.iter().position(|(check, ..)| *check as i32 == tap.ride());
        let (passed, refusal) = match (self.outcome(event), failed) {
            (Outcome::None, _) => (0, None),
            (Outcome::Reject, Some(failed)) => (failed.min(2), Some(CHECKS[failed].2)),
            // Bulk-loaded rows and rows from older versions do not record the failed check.
            (Outcome::Reject, None) => {
                (0, Some("The card was unknown, disabled, expired or short of the fare"))
            }
            _ => (3, None),
        };

        EventRecord {
            summary: format!("{activity} at {station}"),
            values: json!({ "station": station, "what": activity, "charged": dollars(tap.amount()) }),
            passed: CHECKS[..passed].iter().map(|(_, passed, _)| passed.to_string()).collect(),
            failed_check: refusal.map(str::to_string),
        }
    }

    fn description(&self, store: &Store, key: &Value) -> Option<String> {
        let card = CardsRef::from(find(store, "cards", key.as_integer()?)?);
        let kind = match card.expires().map(date_of) {
            _ if card.card_type() == PAY_PER_RIDE => {
                format!("pay per ride, {} left", dollars(card.balance()))
            }
            Some(end) => format!("unlimited until {}-{:02}-{:02}", end.year, end.month, end.day),
            None => "unlimited, not activated".to_string(),
        };

        Some(format!("{kind}, {}", if card.enabled() == 0 { "disabled" } else { "enabled" }))
    }

    fn columns_shown(&self) -> &'static [(&'static str, &'static str)] {
        &[
            ("card_events", "station_id"),
            ("card_events", "activity_code"),
            ("card_events", "amount"),
            ("stations", "name"),
            ("cards", "card_type"),
            ("cards", "balance"),
            ("cards", "expires"),
            ("cards", "enabled"),
        ]
    }

    fn sources(&self, store: &Store) -> (&'static str, Vec<Value>) {
        let stations = store.catalog().find("stations").into_iter().flat_map(|table| store.scan(table));
        let ids = stations.map(|station| Value::SmallInt(StationsRef::from(station.row()).station_id()));
        ("card_events_by_station", ids.collect())
    }

    fn source_name(&self, store: &Store, source: &Value) -> String {
        let station = source.as_integer().and_then(|id| find(store, "stations", id)).map(StationsRef::from);
        let name = station.and_then(|station| station.name().map(str::to_string));
        name.unwrap_or_else(|| format!("station {source}"))
    }

    fn nouns(&self) -> (&'static str, &'static str) {
        ("tap", "station")
    }

    fn currency(&self) -> Option<&'static str> {
        Some("USD")
    }
}
