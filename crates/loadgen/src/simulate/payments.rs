//! Generates synthetic payments.
//!
//! Most are small and legitimate. The rest arrive in bursts or come from emulators, rooted devices, high-risk
//! countries or blocked users.

use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use serde::Serialize;

const USERS: u32 = 1_000_000;
/// The number of blocklisted users, who have the lowest IDs.
const BLOCKED: u32 = 20;
/// The number of accounts that pay through the Kafka topic.
const ACCOUNTS: u32 = 10_000;
/// The interval between the IDs of accounts that have a risk tag.
const TAGGED_EVERY: u32 = 10;

const COUNTRIES: [&str; 8] = ["DE", "FR", "GB", "IN", "JP", "NL", "PL", "US"];
/// The countries on the pack's `risky_countries` list.
const RISKY_COUNTRIES: [&str; 2] = ["XX", "YY"];
const METHODS: [&str; 4] = ["card", "card", "wallet", "bank_transfer"];
const MERCHANTS: u32 = 5_000;

/// The request body of `POST /api/v1/risk/assess`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Payment {
    pub transaction_id: String,
    pub user_id: String,
    pub transaction_amount: f64,
    pub merchant_id: String,
    pub payment_method: &'static str,
    pub device_info: Device,
    pub location_info: Option<Location>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Device {
    pub device_id: Option<String>,
    pub is_emulator: bool,
    pub is_rooted: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Location {
    pub country: &'static str,
}

/// A payment as a record of `transaction_topic`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Transaction {
    pub transaction_id: String,
    pub account_id: String,
    pub amount: f64,
    /// Seconds since 1970.
    pub timestamp: f64,
}

/// A historical payment that is loaded before a demo starts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PastTransaction {
    pub transaction_id: String,
    pub account_id: String,
    pub amount: f64,
    pub age_us: i64,
    pub is_fraud: bool,
}

/// The behavior profile of a payer.
enum Customer {
    Honest,
    Bursty,
    Blocked,
    /// A bot that uses a stolen card.
    Fraudster,
}

const BURSTY_PER_MILLE: u32 = 30;
const BLOCKED_PER_MILLE: u32 = 3;
const FRAUD_PER_MILLE: u32 = 8;

/// A burst of payments by one user, with the number remaining.
#[derive(Clone, Copy, Debug, Default)]
struct Burst {
    user: u32,
    left: u32,
}

/// A payment generator. IDs are prefixed with the run name, so they are unique across runs.
#[derive(Debug)]
pub struct Payments {
    run: String,
    count: u64,
    random: SmallRng,
    bursts: [Burst; 8],
}

impl Payments {
    pub fn new(run: &str, random: SmallRng) -> Payments {
        Payments { run: run.to_string(), count: 0, random, bursts: Default::default() }
    }

    fn next_id(&mut self) -> String {
        self.count += 1;
        format!("{}-{}", self.run, self.count)
    }

    /// Generates a payment for the HTTP API.
    pub(crate) fn payment(&mut self) -> Payment {
        let customer = match self.random.random_range(0..1000) {
            drawn if drawn < BURSTY_PER_MILLE => Customer::Bursty,
            drawn if drawn < BURSTY_PER_MILLE + BLOCKED_PER_MILLE => Customer::Blocked,
            drawn if drawn < BURSTY_PER_MILLE + BLOCKED_PER_MILLE + FRAUD_PER_MILLE => Customer::Fraudster,
            _ => Customer::Honest,
        };

        let transaction_id = self.next_id();
        let user = match customer {
            Customer::Bursty => self.bursty_user(),
            Customer::Blocked => self.random.random_range(1..=BLOCKED),
            _ => self.random.random_range(BLOCKED + 1..=USERS),
        };

        let random = &mut self.random;
        let is_fraudster = matches!(customer, Customer::Fraudster);
        let device_info = Device {
            device_id: random.random_bool(if is_fraudster { 0.5 } else { 0.98 }).then(|| format!("d{user}")),
            is_emulator: random.random_bool(if is_fraudster { 0.8 } else { 0.002 }),
            is_rooted: random.random_bool(if is_fraudster { 0.6 } else { 0.02 }),
        };

        let is_risky = random.random_bool(if is_fraudster { 0.7 } else { 0.003 });
        let countries = if is_risky { &RISKY_COUNTRIES[..] } else { &COUNTRIES };
        let country = countries.choose(random).expect("the list is not empty");

        Payment {
            transaction_id,
            user_id: format!("u{user}"),
            transaction_amount: if is_fraudster { amount(random, 3.0..5.2) } else { usual_amount(random) },
            merchant_id: format!("m{}", random.random_range(1..=MERCHANTS)),
            payment_method: METHODS.choose(random).expect("the list is not empty"),
            device_info,
            location_info: random.random_bool(0.97).then_some(Location { country }),
        }
    }

    fn bursty_user(&mut self) -> u32 {
        let index = self.random.random_range(0..self.bursts.len());
        let burst = &mut self.bursts[index];
        if burst.left == 0 {
            let user = self.random.random_range(BLOCKED + 1..=USERS);
            *burst = Burst { user, left: self.random.random_range(10..30) };
        }

        burst.left -= 1;
        burst.user
    }

    /// Generates a payment for the Kafka topic, with the timestamp `now_us`.
    pub fn transaction(&mut self, now_us: i64) -> Transaction {
        Transaction {
            transaction_id: self.next_id(),
            account_id: account_id(self.random.random_range(1..=ACCOUNTS)),
            amount: usual_amount(&mut self.random),
            timestamp: now_us as f64 / 1e6,
        }
    }
}

/// Generates 30 days of deterministic payments, oldest first.
///
/// One percent are fraudulent. Those are large and mostly come from tagged accounts, so a threshold rule
/// catches some but not all of them.
pub(crate) fn past_month() -> impl Iterator<Item = PastTransaction> {
    const PAYMENTS: i64 = 10_000;
    const MONTH_US: i64 = 30 * 86_400_000_000;

    let mut random = SmallRng::seed_from_u64(0);
    (1..=PAYMENTS).map(move |number| {
        let is_fraud = random.random_bool(0.01);
        let mut account = random.random_range(1..=ACCOUNTS);
        if is_fraud && random.random_bool(0.75) {
            account = account.next_multiple_of(TAGGED_EVERY);
        }

        PastTransaction {
            transaction_id: format!("past-{number}"),
            account_id: account_id(account),
            amount: if is_fraud { amount(&mut random, 3.2..4.4) } else { usual_amount(&mut random) },
            age_us: MONTH_US / (PAYMENTS + 10) * (PAYMENTS + 1 - number),
            is_fraud,
        }
    })
}

/// Returns an amount that is usually below 100. Two percent of amounts exceed 1,000.
fn usual_amount(random: &mut SmallRng) -> f64 {
    if random.random_bool(0.02) { amount(random, 3.0..4.8) } else { amount(random, 0.3..3.0) }
}

/// Returns 10 raised to a random exponent in `power`, rounded to cents.
fn amount(random: &mut SmallRng, power: std::ops::Range<f64>) -> f64 {
    (10f64.powf(random.random_range(power)) * 100.0).round() / 100.0
}

/// Returns the IDs of the blocklisted users.
pub(crate) fn blocked_users() -> impl Iterator<Item = String> {
    (1..=BLOCKED).map(|user| format!("u{user}"))
}

fn account_id(account: u32) -> String {
    format!("account{account}")
}

/// Returns the tagged accounts and their risk levels, including `account123` from the documentation. Untagged
/// accounts have level 1.
pub(crate) fn risk_tags() -> impl Iterator<Item = (String, i8)> {
    let tagged = (1..=ACCOUNTS).filter(|account| account % TAGGED_EVERY == 0);
    let tagged = tagged.map(|account| (account_id(account), if account % 50 == 0 { 3 } else { 2 }));
    tagged.chain([("account123".to_string(), 2)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn payments(seed: u64) -> Payments {
        Payments::new("run", SmallRng::seed_from_u64(seed))
    }

    #[test]
    fn most_payments_are_small_and_few_are_risky() {
        let mut payments = payments(1);
        let all: Vec<Payment> = (0..20_000).map(|_| payments.payment()).collect();
        let share = |predicate: &dyn Fn(&Payment) -> bool| {
            all.iter().filter(|payment| predicate(payment)).count() as f64 / all.len() as f64
        };
        assert!(share(&|payment| payment.transaction_amount < 1000.0) > 0.95);

        let blocked: BTreeSet<String> = blocked_users().collect();
        let is_risky = |payment: &Payment| {
            payment.location_info.as_ref().is_some_and(|location| location.country == "XX")
        };
        let signals: [&dyn Fn(&Payment) -> bool; 5] = [
            &|payment| payment.transaction_amount > 50_000.0,
            &|payment| blocked.contains(&payment.user_id),
            &|payment| payment.device_info.is_emulator,
            &|payment| payment.device_info.device_id.is_none(),
            &is_risky,
        ];

        for (number, signal) in signals.into_iter().enumerate() {
            let share = share(signal);
            assert!(share > 0.0 && share < 0.05, "signal {number}: {share}");
        }

        let mut per_user: BTreeMap<&str, u32> = BTreeMap::new();
        for payment in &all {
            *per_user.entry(&payment.user_id).or_default() += 1;
        }

        assert!(per_user.values().any(|count| *count > 10), "expected a burst from one user");
        assert!(all.iter().all(|payment| payment.transaction_amount > 0.0));
    }

    #[test]
    fn payments_are_deterministic_with_unique_ids() {
        let ids = |seed| {
            let mut payments = payments(seed);
            (0..100).map(|_| payments.payment()).collect::<Vec<_>>()
        };
        assert_eq!(ids(1), ids(1));
        assert_ne!(ids(1), ids(2));

        let distinct: BTreeSet<String> = ids(1).into_iter().map(|payment| payment.transaction_id).collect();
        assert_eq!(distinct.len(), 100);
    }

    #[test]
    fn some_accounts_are_tagged() {
        let tags: Vec<(String, i8)> = risk_tags().collect();
        assert_eq!((tags.len(), &tags[4]), (1_001, &("account50".to_string(), 3)));

        let mut payments = payments(3);
        let transaction = payments.transaction(1_500_000);
        let json = serde_json::to_value(&transaction).expect("JSON");
        assert_eq!((&json["transaction_id"], &json["timestamp"]), (&"run-1".into(), &1.5.into()));
    }
}
