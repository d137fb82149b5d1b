//! A naive reference implementation of ValidateEntry's rules, using plain maps and full scans. Each
//! benchmarked system's results are checked against it before timing starts, because a system that skips work
//! would otherwise look fast.

use std::collections::BTreeMap;

use super::population::{Card, FARE_CENTS, Population, STATIONS};
use super::stream::{HOUR_MS, Tap};

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Accepted,
    Rejected,
    Fraud,
    /// An error, such as an unknown station or an overloaded server.
    Failed,
}

impl Outcome {
    /// Classifies a result row. "Fraudulent transaction" is the only message that starts with `F`.
    #[inline]
    pub(crate) fn from_reply(card_accepted: bool, message: &[u8]) -> Self {
        if card_accepted {
            Self::Accepted
        } else if message.first() == Some(&b'F') {
            Self::Fraud
        } else {
            Self::Rejected
        }
    }
}

struct CardState {
    card: Card,
    /// The `(time_ms, station_id)` of every recorded entry, in call order.
    entries: Vec<(i64, i32)>,
}

/// A model that evaluates taps sequentially and retains every card's full history.
pub(crate) struct ReferenceModel {
    population: Population,
    known: BTreeMap<i32, CardState>,
}

impl ReferenceModel {
    pub(crate) fn new(population: Population) -> Self {
        Self { population, known: BTreeMap::new() }
    }

    /// Applies a tap and returns the expected outcome and message. The message omits any expiry date.
    pub(crate) fn evaluate(&mut self, tap: &Tap) -> (Outcome, String) {
        if !STATIONS.iter().any(|station| station.id == tap.station_id) {
            return (Outcome::Failed, String::new());
        }
        if tap.card_id as usize > self.population.len() {
            return (Outcome::Rejected, "Card Invalid".into());
        }

        let population = self.population;
        let known = self
            .known
            .entry(tap.card_id)
            .or_insert_with(|| CardState { card: population.card(tap.card_id), entries: Vec::new() });
        let result = decide(&mut known.card, &known.entries, tap);

        known.entries.push((tap.time_ms, tap.station_id));
        result
    }
}

fn decide(card: &mut Card, entries: &[(i64, i32)], tap: &Tap) -> (Outcome, String) {
    if !card.enabled {
        return (Outcome::Rejected, "Card Disabled".into());
    }

    if card.unlimited {
        if card.expires_ms.is_none_or(|expires_ms| expires_ms <= tap.time_ms) {
            return (Outcome::Rejected, "Card Expired".into());
        }
    } else if card.balance_cents < FARE_CENTS {
        return (
            Outcome::Rejected,
            format!("Card has insufficient balance: {}", dollars(card.balance_cents)),
        );
    }

    if is_fraud(entries, tap) {
        return (Outcome::Fraud, "Fraudulent transaction".into());
    }
    if card.unlimited {
        return (Outcome::Accepted, "Card Expires: ".into());
    }

    card.balance_cents -= FARE_CENTS;
    (Outcome::Accepted, format!("Remaining Balance: {}", dollars(card.balance_cents)))
}

fn is_fraud(entries: &[(i64, i32)], tap: &Tap) -> bool {
    if entries.iter().any(|(time_ms, _)| (time_ms - tap.time_ms).abs() < 1000) {
        return true;
    }

    let in_hour: Vec<i32> = entries
        .iter()
        .filter(|(time_ms, _)| *time_ms > tap.time_ms - HOUR_MS && *time_ms <= tap.time_ms)
        .map(|(_, station_id)| *station_id)
        .collect();

    let mut stations = in_hour.clone();
    stations.sort_unstable();
    stations.dedup();
    stations.len() >= 5 || in_hour.len() >= 10
}

fn dollars(cents: i32) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

#[cfg(test)]
mod tests {
    use super::super::population::{FIRST_TAP_MS, VERIFICATION_CARDS};
    use super::super::stream::VerificationStream;
    use super::*;

    const SMALL: Population = Population { cards: 60 };

    fn check(taps: &[(i64, i32)], expected: Outcome) {
        let mut model = ReferenceModel::new(SMALL);
        let mut last = Outcome::Failed;
        for (offset_ms, station_id) in taps {
            let tap = Tap { card_id: 1, time_ms: FIRST_TAP_MS + offset_ms, station_id: *station_id };
            last = model.evaluate(&tap).0;
        }

        assert_eq!(last, expected, "{taps:?}");
    }

    #[test]
    fn window_boundaries_are_exact() {
        check(&[(0, 1), (999, 1)], Outcome::Fraud);
        check(&[(0, 1), (1000, 1)], Outcome::Accepted);
        check(&[(1000, 1), (1, 1)], Outcome::Fraud);

        let five_stations = [(0, 1), (60_000, 2), (120_000, 3), (180_000, 4), (240_000, 5)];
        check(&[&five_stations[..], &[(HOUR_MS - 1, 9)]].concat(), Outcome::Fraud);
        check(&[&five_stations[..], &[(HOUR_MS, 9)]].concat(), Outcome::Accepted);

        // An out-of-order tap is evaluated against the hour before its event time.
        check(&[&five_stations[..], &[(-60_000, 9)]].concat(), Outcome::Accepted);
    }

    #[test]
    fn ten_entries_at_one_station_are_fraud() {
        let taps: Vec<(i64, i32)> = (0..11).map(|minute| (minute * 60_000, 1)).collect();
        check(&taps[..10], Outcome::Accepted);
        check(&taps, Outcome::Fraud);
    }

    #[test]
    fn verification_stream_covers_every_outcome() {
        let population = Population { cards: 60 };
        let mut stream = VerificationStream::new(1, population);
        let mut model = ReferenceModel::new(population);
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();

        for _ in 0..10 * VERIFICATION_CARDS {
            let (outcome, message) = model.evaluate(&stream.next_tap());
            let kind: String = message.chars().take_while(|character| !character.is_ascii_digit()).collect();
            *counts.entry(format!("{outcome:?} {kind}")).or_default() += 1;
        }

        assert_eq!(counts.len(), 8, "{counts:?}");
        assert!(counts.values().all(|&count| count > 50), "{counts:?}");
    }
}
