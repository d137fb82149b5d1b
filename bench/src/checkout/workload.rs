//! The stream of checkouts, and the reference model that computes their expected decisions.

use crate::transit::random::Random;
use std::collections::{BTreeMap, BTreeSet};

/// 2026-03-02 10:00:00 UTC.
const START_MS: i64 = 1_772_445_600_000;
const MINUTE_MS: i64 = 60_000;

/// The name and action of each rule, in order of precedence.
const RULES: [(&str, &str); 4] = [
    ("card_velocity", "DECLINE"),
    ("card_spend", "DECLINE"),
    ("shared_device", "REVIEW"),
    ("merchant_burst", "REVIEW"),
];

#[derive(Clone, Debug)]
pub(super) struct Checkout {
    pub(super) id: String,
    pub(super) card: String,
    pub(super) device: String,
    pub(super) merchant: String,
    pub(super) cents: u32,
    pub(super) at_ms: i64,
    /// The response if all checkouts run in order.
    pub(super) expected: String,
}

/// The number of keys and the event rate of a phase.
pub(super) struct Traffic {
    pub(super) cards: u32,
    pub(super) shared_devices: u32,
    pub(super) merchants: u32,
    pub(super) interval_ms: i64,
}

/// Few keys and a fast clock, so that counts often cross their thresholds and events leave all windows.
pub(super) const VERIFIED: Traffic =
    Traffic { cards: 300, shared_devices: 50, merchants: 2, interval_ms: 2_000 };
pub(super) const TIMED: Traffic =
    Traffic { cards: 100_000, shared_devices: 1_000, merchants: 2_000, interval_ms: 100 };

/// A generator of checkouts with increasing timestamps.
pub(super) struct Workload {
    random: Random,
    now_ms: i64,
    /// The time, amount and card of the checkouts of each card, device and merchant.
    histories: BTreeMap<String, Vec<(i64, u32, String)>>,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Workload {
        Workload::starting_at(seed, START_MS)
    }

    pub(super) fn starting_at(seed: u64, now_ms: i64) -> Workload {
        Workload { random: Random::new(seed), now_ms, histories: BTreeMap::new() }
    }

    /// Returns the next `count` requests, with the responses of the small policy.
    pub(super) fn take(&mut self, traffic: &Traffic, count: u32) -> Vec<Checkout> {
        self.with_retries(count, |workload| workload.checkout(traffic))
    }

    /// Returns `count` requests. One in 50 is a retry of an earlier one, and `next` generates the others.
    pub(super) fn with_retries(&mut self, count: u32, next: impl Fn(&mut Self) -> Checkout) -> Vec<Checkout> {
        let mut requests: Vec<Checkout> = Vec::new();
        for index in 0..count {
            requests.push(if index > 0 && self.random.one_in(50) {
                requests[self.random.below(index) as usize].clone()
            } else {
                next(self)
            });
        }

        requests
    }

    fn uniform(&mut self) -> f64 {
        f64::from(self.random.below(u32::MAX)) / f64::from(u32::MAX)
    }

    /// Returns a rank from 1 to `count`, with a probability that is about inversely proportional to it.
    fn zipf(&mut self, count: u32) -> u32 {
        f64::from(count + 1).powf(self.uniform()) as u32
    }

    /// Returns a new checkout without an expected response. The model does not store it.
    pub(super) fn generate(&mut self, traffic: &Traffic) -> Checkout {
        self.now_ms += traffic.interval_ms;
        let number = (self.uniform().powi(2) * f64::from(traffic.cards)) as u32;
        let device = if self.random.one_in(10) {
            format!("shared{:06}", self.zipf(traffic.shared_devices))
        } else {
            format!("device{number:06}")
        };

        let card = format!("card{number:08}");
        let merchant = format!("shop{:06}", self.zipf(traffic.merchants));
        let cents = 100 * (1 + self.random.below(200));
        let id = format!("{:016x}", self.random.next_u64());
        Checkout { id, card, device, merchant, cents, at_ms: self.now_ms, expected: String::new() }
    }

    fn checkout(&mut self, traffic: &Traffic) -> Checkout {
        let checkout = self.generate(traffic);
        let Checkout { card, device, merchant, cents, at_ms, .. } = &checkout;
        let expected = self.decide(card, device, merchant, *cents);

        for key in [card, device, merchant] {
            self.histories.entry(key.clone()).or_default().push((*at_ms, *cents, card.clone()));
        }

        Checkout { expected, ..checkout }
    }

    fn decide(&self, card: &str, device: &str, merchant: &str, cents: u32) -> String {
        let within = |key: &str, minutes: i64| {
            let history = self.histories.get(key).into_iter().flatten().rev();
            history.take_while(move |(at_ms, ..)| self.now_ms - at_ms < minutes * MINUTE_MS)
        };
        let matches = [
            within(card, 10).count() >= 5,
            within(card, 60).map(|(_, cents, _)| cents).sum::<u32>() + cents > 100_000,
            BTreeSet::from_iter(within(device, 60).map(|(.., card)| card)).len() >= 4,
            cents > 15_000 && within(merchant, 1).count() >= 20,
        ];

        let matched = RULES.into_iter().zip(matches).filter_map(|(rule, is_match)| is_match.then_some(rule));
        let (rules, actions): (Vec<_>, Vec<_>) = matched.unzip();
        serde_json::json!({ "action": actions.first().unwrap_or(&"ACCEPT"), "rules": rules }).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_covers_every_rule_and_retries() {
        let requests = Workload::new(1).take(&VERIFIED, 3_000);
        for (rule, _) in RULES {
            let hits = requests.iter().filter(|request| request.expected.contains(rule)).count();
            assert!((100..2_000).contains(&hits), "{rule} matches {hits} times");
        }

        assert!(BTreeSet::from_iter(requests.iter().map(|request| &request.id)).len() < 2_980);
        assert!(requests.iter().any(|request| request.at_ms > START_MS + 90 * MINUTE_MS));
    }

    #[test]
    fn busiest_merchant_has_about_nine_percent() {
        let requests = Workload::new(1).take(&TIMED, 5_000);
        let busiest = requests.iter().filter(|request| request.merchant == "shop000001").count();
        assert!((400..520).contains(&busiest), "{busiest}");
    }
}
