//! Generates the checkouts of an online marketplace: ordinary customers, account takeovers, a fraud ring and
//! a card-testing attack.

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use serde::Serialize;
use std::{f64::consts::TAU, ops::Range};

pub(crate) const HOUR_US: i64 = 3_600_000_000;
pub(crate) const DAY_US: i64 = 24 * HOUR_US;

const CHECKOUTS_PER_DAY: i64 = 240;
const CUSTOMERS: u32 = 900;
const TAKEOVERS_PER_DAY: i64 = 4;
const ATTACK_CHECKOUTS: u32 = 300;

/// The number of the first customer who has no history.
const NEW_CUSTOMERS: u32 = 10_000;
/// The number of the first bot of the live traffic, which is above that of any customer.
const BOTS: u32 = 100_000_000;
/// The length of a cycle of live traffic, and the positions in it that belong to a bot.
const CYCLE_CHECKOUTS: u64 = 300;
const BOT_CHECKOUTS: Range<u64> = 8..20;
const LIVE_TAKEOVER_PROBABILITY: f64 = 0.015;

/// The number of the ring's device. Its accounts have the following numbers.
const RING: u32 = 7000;
const RING_ACCOUNTS: u32 = 6;
/// The customers who are blocked from the start, and keep trying every day.
pub(crate) const BLOCKED: [u32; 3] = [9001, 9002, 9003];
pub(crate) const TRUSTED: [u32; 2] = [1001, 1002];

const COUNTRIES: [&str; 8] = ["US", "US", "US", "US", "CA", "GB", "DE", "FR"];
const MERCHANTS: [&str; 8] = [
    "alder-books",
    "brightside-toys",
    "copper-kitchen",
    "fernway-outdoor",
    "harbor-coffee",
    "loom-apparel",
    "pixel-electronics",
    "swift-gift-cards",
];

/// The request body of `POST /api/v1/shop/checkouts`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Checkout {
    pub checkout_id: String,
    pub account_id: String,
    pub card_id: String,
    pub device_id: Option<String>,
    pub merchant: &'static str,
    pub cents: i64,
    pub card_country: &'static str,
    pub ip_country: &'static str,
    /// The ground truth, which the server learns only from verdicts and chargebacks.
    #[serde(skip)]
    pub is_fraud: bool,
}

pub(crate) fn account_id(customer: u32) -> String {
    format!("acct_{customer}")
}

/// A generator of checkouts.
pub(crate) struct Shop {
    random: SmallRng,
    customers: u32,
    /// The number of live checkouts so far.
    live_count: u64,
    /// The customer number of the current bot.
    bot: u32,
}

impl Shop {
    pub(crate) fn new(seed: u64) -> Shop {
        Shop { random: SmallRng::seed_from_u64(seed), customers: CUSTOMERS, live_count: 0, bot: BOTS }
    }

    /// Adds enough customers that each buys at most about twice an hour at the given rate.
    pub(crate) fn for_rate(self, per_second: f64) -> Shop {
        let customers = (per_second * 1800.0) as u32;
        Shop { customers: customers.clamp(CUSTOMERS, BOTS / 2), ..self }
    }

    /// Returns the next checkout of the live traffic, which starts with a short card-testing attack.
    pub(crate) fn live(&mut self) -> Checkout {
        let position = self.live_count % CYCLE_CHECKOUTS;
        self.live_count += 1;
        if position == 0 {
            self.bot = self.random.random_range(BOTS..10 * BOTS);
        }

        if BOT_CHECKOUTS.contains(&position) {
            self.probe(self.bot)
        } else if self.random.random_bool(LIVE_TAKEOVER_PROBABILITY) {
            self.takeover()
        } else {
            self.ordinary()
        }
    }

    /// Returns the checkouts of the `days` before `end_us`, unordered, with their times in microseconds since
    /// the Unix epoch.
    pub(crate) fn history(&mut self, days: i64, end_us: i64) -> Vec<(i64, Checkout)> {
        let period = end_us - days * DAY_US..end_us;
        // A faulty release of the mobile app omits the device ID.
        let outage = end_us - 5 * DAY_US..end_us - 4 * DAY_US;
        let mut history = Vec::new();
        let mut at_us = period.start;

        while at_us < end_us {
            at_us += self.interval_us(at_us);
            let mut checkout = self.ordinary();
            if outage.contains(&at_us) && self.random.random_bool(0.4) {
                checkout.device_id = None;
            }

            history.push((at_us, checkout));
        }

        for _ in 0..days * TAKEOVERS_PER_DAY {
            history.push((self.random.random_range(period.clone()), self.takeover()));
        }

        let retries = period.clone().step_by(7 * HOUR_US as usize).zip(BLOCKED.into_iter().cycle());
        history.extend(retries.map(|(at_us, customer)| (at_us, self.fraud_by(customer))));
        history.extend(self.ring(end_us));
        history.extend(self.attack(end_us));

        history.retain(|(at_us, _)| period.contains(at_us));
        history
    }

    /// Returns the time until the next ordinary checkout. Traffic peaks at 16:00 UTC.
    fn interval_us(&mut self, at_us: i64) -> i64 {
        let phase = (at_us - 16 * HOUR_US).rem_euclid(DAY_US) as f64 / DAY_US as f64;
        let per_day = CHECKOUTS_PER_DAY as f64 * (1.0 + 0.5 * (TAU * phase).cos());
        (DAY_US as f64 / per_day * self.random.random_range(0.1..1.9)) as i64
    }

    /// Returns a legitimate checkout. A few look suspicious, so that the rules have false positives.
    fn ordinary(&mut self) -> Checkout {
        let index = self.random.random_range(0..self.customers);
        let customer = index + if index < CUSTOMERS { 1000 } else { NEW_CUSTOMERS };
        let mut checkout = self.checkout_by(customer);
        if self.random.random_bool(0.07) {
            checkout.ip_country = self.choose(&COUNTRIES);
        }
        if self.random.random_bool(0.05) {
            checkout.device_id = self.random.random_bool(0.8).then(|| self.id("dev"));
        }

        checkout
    }

    /// Returns a checkout with the customer's own card and device.
    fn checkout_by(&mut self, customer: u32) -> Checkout {
        let country = COUNTRIES[customer as usize % COUNTRIES.len()];
        let magnitude = 2.8 + self.random.random::<f64>() + self.random.random::<f64>();
        Checkout {
            // A long run at a high rate would repeat a shorter ID.
            checkout_id: format!("ch_{:014x}", self.random.random::<u64>() >> 8),
            account_id: account_id(customer),
            card_id: format!("card_{customer}"),
            device_id: Some(format!("dev_{customer}")),
            merchant: self.choose(&MERCHANTS),
            cents: 10f64.powf(magnitude) as i64,
            card_country: country,
            ip_country: country,
            is_fraud: false,
        }
    }

    fn fraud_by(&mut self, customer: u32) -> Checkout {
        Checkout { is_fraud: true, ..self.checkout_by(customer) }
    }

    /// Returns a purchase with a customer's stolen password.
    fn takeover(&mut self) -> Checkout {
        Checkout {
            device_id: Some(self.id("dev")),
            cents: self.random.random_range(6_000..45_000),
            ip_country: self.choose(&COUNTRIES),
            is_fraud: true,
            ..self.ordinary()
        }
    }

    /// Returns large purchases by several accounts on one device during the last two days.
    fn ring(&mut self, end_us: i64) -> Vec<(i64, Checkout)> {
        let purchases = (0..3 * RING_ACCOUNTS).map(|number| {
            let checkout = Checkout {
                device_id: Some(format!("dev_{RING}")),
                cents: self.random.random_range(70_000..150_000),
                merchant: self.choose(&MERCHANTS[6..]),
                ..self.fraud_by(RING + 1 + number % RING_ACCOUNTS)
            };

            let age_us = (2 * i64::from(number) + 1) * HOUR_US + self.random.random_range(0..HOUR_US);
            (end_us - age_us, checkout)
        });

        purchases.collect()
    }

    /// Returns the small payments of three bots from 02:00 to 03:00 UTC, one to two days ago. A later attack
    /// would make the demo open with a drift warning.
    fn attack(&mut self, end_us: i64) -> Vec<(i64, Checkout)> {
        let start_us = (end_us - DAY_US - 4 * HOUR_US).div_euclid(DAY_US) * DAY_US + 2 * HOUR_US;
        let probes = (0..ATTACK_CHECKOUTS).map(|number| {
            let checkout = self.probe(8001 + number % 3);
            (start_us + self.random.random_range(HOUR_US / 10..HOUR_US * 9 / 10), checkout)
        });

        probes.collect()
    }

    /// Returns a bot's small payment with a stolen card number.
    fn probe(&mut self, bot: u32) -> Checkout {
        Checkout {
            card_id: self.id("card"),
            cents: self.random.random_range(50..300),
            merchant: MERCHANTS[7],
            ..self.fraud_by(bot)
        }
    }

    fn id(&mut self, prefix: &str) -> String {
        format!("{prefix}_{:010x}", self.random.random::<u64>() >> 24)
    }

    fn choose(&mut self, values: &[&'static str]) -> &'static str {
        values.choose(&mut self.random).expect("the list is not empty")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ring_and_attack_are_complete_at_any_time_of_day() {
        for half_hour in 0..48 {
            let end_us = 20_000 * DAY_US + half_hour * HOUR_US / 2;
            let history = Shop::new(0).history(3, end_us);
            let ring =
                history.iter().filter(|(_, checkout)| checkout.device_id.as_deref() == Some("dev_7000"));
            assert_eq!(BTreeSet::from_iter(ring.map(|(_, checkout)| &checkout.account_id)).len(), 6);

            let probes = history
                .iter()
                .filter(|(at_us, checkout)| checkout.cents < 300 && at_us % DAY_US / HOUR_US == 2);
            assert_eq!(probes.count(), ATTACK_CHECKOUTS as usize);
        }
    }
}
