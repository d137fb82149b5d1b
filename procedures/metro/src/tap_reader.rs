//! Describes `card_events` rows for the console pages that explain why a card was declined.

use crate::{
    metro::{CardEventsRef, CardsRef, StationsRef},
    tap::{ENTRY, EXIT, REJECTED, money},
    validate_entry::{Check, PAY_PER_RIDE},
};
use serde_json::json;
use tollgate_rules::event_reader::{EventReader, EventRecord};
use tollgate_schema::{
    row::RowRef,
    value::{Value, timestamp::date_of},
};
use tollgate_storage::Store;

pub(crate) struct TapReader;

/// The messages for the checks that a tap can pass, in order. A card has either a balance or an expiration
/// time, so those two checks share one.
const PASSED: [&str; 3] =
    ["The card was known", "The card was enabled", "The balance or pass covered the fare"];

fn find<'a>(store: &'a Store, table: &str, key: i64) -> Option<RowRef<'a>> {
    let table = store.catalog().find(table)?;
    Some(store.row(table, store.find_int(table, key)?))
}

/// Formats cents as `$D.CC`.
fn dollars(cents: i32) -> String {
    format!("{}${}", if cents < 0 { "-" } else { "" }, money(cents).trim_start_matches('-'))
}

impl EventReader for TapReader {
    fn record(&self, store: &Store, event: RowRef<'_>) -> EventRecord {
        let tap = CardEventsRef::from(event);
        let station =
            find(store, "stations", tap.station_id().into()).and_then(|row| StationsRef::from(row).name());
        let station = station.map_or_else(|| format!("station {}", tap.station_id()), String::from);
        let activity = match tap.activity_code() {
            ENTRY => "entry",
            EXIT => "exit",
            _ => "purchase",
        };

        // A rejected entry records the number of the check that failed, unless it was bulk-loaded.
        let passed = match (tap.activity_code(), tap.accept()) {
            (ENTRY, REJECTED) => tap.ride().clamp(Check::Known as i32, Check::Balance as i32) as usize - 1,
            (ENTRY, _) => PASSED.len(),
            _ => 0,
        };

        EventRecord {
            summary: format!("{activity} at {station}"),
            values: json!({ "station": station, "what": activity, "charged": dollars(tap.amount()) }),
            passed: PASSED[..passed].iter().map(ToString::to_string).collect(),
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
}
