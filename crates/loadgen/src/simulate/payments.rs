//! Payments of many customers: most are small and fine. Some customers pay again and again within minutes,
//! some devices are emulators or rooted, some payments come from risky countries or from blocked users. Pure.

use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use serde::Serialize;

/// How many users pay.
const USERS: u32 = 1_000_000;
/// The first users are on the list of blocked ones.
const BLOCKED: u32 = 20;
/// Accounts whose payments come from the Kafka topic.
const ACCOUNTS: u32 = 10_000;
/// One of so many accounts is tagged as a risk.
const TAGGED_EVERY: u32 = 10;

const COUNTRIES: [&str; 8] = ["DE", "FR", "GB", "IN", "JP", "NL", "PL", "US"];
/// On the pack's own list of risky ones.
const RISKY_COUNTRIES: [&str; 2] = ["XX", "YY"];
const METHODS: [&str; 4] = ["card", "card", "wallet", "bank_transfer"];
const MERCHANTS: u32 = 5_000;

/// A payment as `POST /api/v1/risk/assess` takes it.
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

/// A payment of the month before a demo.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PastTransaction {
    pub transaction_id: String,
    pub account_id: String,
    pub amount: f64,
    /// How long ago it was made.
    pub age_us: i64,
    pub is_fraud: bool,
}

/// Who pays next.
enum Customer {
    Honest,
    Hurried,
    Blocked,
    /// A bot with somebody else's card.
    Fraudster,
}

/// In thousandths of all payments; the others are honest.
const HURRIED: u32 = 30;
const OF_BLOCKED: u32 = 3;
const FRAUDSTERS: u32 = 8;

/// A user who pays again and again, and how often yet.
#[derive(Clone, Copy, Debug, Default)]
struct Series {
    user: u32,
    left: u32,
}

/// Where payments come from. Their ids begin with the run, so that those of another run are other payments.
#[derive(Debug)]
pub struct Payments {
    run: String,
    count: u64,
    random: SmallRng,
    series: [Series; 8],
}

impl Payments {
    pub fn new(run: &str, random: SmallRng) -> Payments {
        Payments { run: run.to_string(), count: 0, random, series: Default::default() }
    }

    fn next_id(&mut self) -> String {
        self.count += 1;
        format!("{}-{}", self.run, self.count)
    }

    /// The next payment over HTTP.
    pub(crate) fn payment(&mut self) -> Payment {
        let customer = match self.random.random_range(0..1000) {
            drawn if drawn < HURRIED => Customer::Hurried,
            drawn if drawn < HURRIED + OF_BLOCKED => Customer::Blocked,
            drawn if drawn < HURRIED + OF_BLOCKED + FRAUDSTERS => Customer::Fraudster,
            _ => Customer::Honest,
        };
        let transaction_id = self.next_id();
        let user = match customer {
            Customer::Hurried => self.hurried_user(),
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
        let country = countries.choose(random).expect("there are countries");
        Payment {
            transaction_id,
            user_id: format!("u{user}"),
            transaction_amount: if is_fraudster { amount(random, 3.0..5.2) } else { usual_amount(random) },
            merchant_id: format!("m{}", random.random_range(1..=MERCHANTS)),
            payment_method: METHODS.choose(random).expect("there are methods"),
            device_info,
            location_info: random.random_bool(0.97).then_some(Location { country }),
        }
    }

    fn hurried_user(&mut self) -> u32 {
        let place = self.random.random_range(0..self.series.len());
        let series = &mut self.series[place];
        if series.left == 0 {
            let user = self.random.random_range(BLOCKED + 1..=USERS);
            *series = Series { user, left: self.random.random_range(10..30) };
        }
        series.left -= 1;
        series.user
    }

    /// The next payment over Kafka, made at that time.
    pub fn transaction(&mut self, now_us: i64) -> Transaction {
        Transaction {
            transaction_id: self.next_id(),
            account_id: account_id(self.random.random_range(1..=ACCOUNTS)),
            amount: usual_amount(&mut self.random),
            timestamp: now_us as f64 / 1e6,
        }
    }
}

/// Thirty days of payments, the oldest first and always the same. One in a hundred is fraud: a large amount,
/// and mostly of a tagged account, so that a threshold has something to catch and something to miss.
pub(crate) fn past_month() -> impl Iterator<Item = PastTransaction> {
    const PAYMENTS: i64 = 10_000;
    const MONTH_US: i64 = 30 * 86_400_000_000;
    let mut random = SmallRng::seed_from_u64(0);
    (1..=PAYMENTS).map(move |number| {
        let (is_fraud, mut account) = (random.random_bool(0.01), random.random_range(1..=ACCOUNTS));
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

/// Mostly below a hundred; one in fifty is a large one.
fn usual_amount(random: &mut SmallRng) -> f64 {
    if random.random_bool(0.02) { amount(random, 3.0..4.8) } else { amount(random, 0.3..3.0) }
}

/// Ten to the power of a number in that range, in whole cents.
fn amount(random: &mut SmallRng, power: std::ops::Range<f64>) -> f64 {
    (10f64.powf(random.random_range(power)) * 100.0).round() / 100.0
}

/// Users that are on the blacklist.
pub(crate) fn blocked_users() -> impl Iterator<Item = String> {
    (1..=BLOCKED).map(|user| format!("u{user}"))
}

fn account_id(account: u32) -> String {
    format!("account{account}")
}

/// The accounts that somebody has tagged, with their risk levels; all others count as 1. The last one is
/// that of the README's record.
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
    fn most_payments_are_small_and_some_are_worth_a_look() {
        let mut payments = payments(1);
        let all: Vec<Payment> = (0..20_000).map(|_| payments.payment()).collect();
        let share = |is_it: &dyn Fn(&Payment) -> bool| {
            all.iter().filter(|payment| is_it(payment)).count() as f64 / all.len() as f64
        };
        assert!(share(&|payment| payment.transaction_amount < 1000.0) > 0.95);
        let blocked: BTreeSet<String> = blocked_users().collect();
        let is_risky =
            |payment: &Payment| payment.location_info.as_ref().is_some_and(|at| at.country == "XX");
        let looks: [&dyn Fn(&Payment) -> bool; 5] = [
            &|payment| payment.transaction_amount > 50_000.0,
            &|payment| blocked.contains(&payment.user_id),
            &|payment| payment.device_info.is_emulator,
            &|payment| payment.device_info.device_id.is_none(),
            &is_risky,
        ];
        for (number, look) in looks.into_iter().enumerate() {
            let share = share(look);
            assert!(share > 0.0 && share < 0.05, "look {number}: {share}");
        }
        let mut of_user: BTreeMap<&str, u32> = BTreeMap::new();
        all.iter().for_each(|payment| *of_user.entry(&payment.user_id).or_default() += 1);
        assert!(of_user.values().any(|count| *count > 10), "somebody is in a hurry");
        assert!(all.iter().all(|payment| payment.transaction_amount > 0.0));
    }

    #[test]
    fn ids_differ_and_seeds_repeat() {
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
