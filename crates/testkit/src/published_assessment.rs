//! A reference model of the published risk service (FastAPI, Redis and PostgreSQL), and random requests for
//! comparing a server with it.

use std::collections::BTreeMap;

/// The user on the service's blocklist.
pub const BLOCKED_USER: &str = "thief";
pub const BLOCKED_MERCHANT: &str = "fence";
pub const RISKY_COUNTRIES: [&str; 2] = ["XX", "YY"];

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The body of `POST /api/v1/risk/assess`.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    pub user_id: String,
    pub merchant_id: String,
    pub payment_method: &'static str,
    pub cents: i64,
    /// The device details. `None` omits the field, which is equivalent to an empty object.
    pub device: Option<Device>,
    pub location: Location,
    pub additional_data: Option<&'static str>,
}

/// The `device_info` object. Fields that are `None` are omitted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Device {
    pub id: Option<&'static str>,
    pub is_emulator: Option<bool>,
    pub is_rooted: Option<bool>,
}

/// The possible forms of the `location_info` field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Location {
    Missing,
    Null,
    Empty,
    /// An object without a country.
    City,
    Country(&'static str),
}

impl Request {
    /// Returns the request as JSON.
    pub fn body(&self) -> String {
        let Request { user_id, merchant_id, payment_method, cents, .. } = self;
        let mut members = vec![
            format!(r#""user_id":"{user_id}""#),
            format!(r#""transaction_amount":{}.{:02}"#, cents / 100, cents % 100),
            format!(r#""merchant_id":"{merchant_id}""#),
            format!(r#""payment_method":"{payment_method}""#),
        ];

        members.extend(self.device.as_ref().map(|device| format!(r#""device_info":{}"#, device.object())));
        members.extend(match self.location {
            Location::Missing => None,
            Location::Null => Some(r#""location_info":null"#.to_string()),
            Location::Empty => Some(r#""location_info":{}"#.to_string()),
            Location::City => Some(r#""location_info":{"city":"Springfield"}"#.to_string()),
            Location::Country(country) => Some(format!(r#""location_info":{{"country":"{country}"}}"#)),
        });
        members.extend(self.additional_data.map(|data| format!(r#""additional_data":{data}"#)));

        format!("{{{}}}", members.join(","))
    }
}

impl Device {
    fn object(&self) -> String {
        let mut members = Vec::new();
        members.extend(self.id.map(|id| format!(r#""device_id":"{id}""#)));
        members.extend(self.is_emulator.map(|is_emulator| format!(r#""is_emulator":{is_emulator}"#)));
        members.extend(self.is_rooted.map(|is_rooted| format!(r#""is_rooted":{is_rooted}"#)));
        format!("{{{}}}", members.join(","))
    }
}

/// The response fields that are determined by the request and the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assessment {
    pub risk_score: u32,
    pub risk_level: &'static str,
    pub decision: &'static str,
    /// The number of reasons. Their wording differs between servers.
    pub reasons: usize,
}

/// Per-user totals for each UTC day and hour, which the service stores in Redis.
#[derive(Default)]
pub struct Counters {
    days: BTreeMap<(String, i64), Payments>,
    hours: BTreeMap<(String, i64), Payments>,
}

#[derive(Clone, Copy, Default)]
struct Payments {
    count: u32,
    cents: i64,
}

impl Payments {
    fn add(&mut self, cents: i64) {
        self.count += 1;
        self.cents += cents;
    }
}

/// Returns the service's assessment of a payment and adds the payment to `counters`.
///
/// The service uses floating-point amounts, but its sums are precise enough that threshold comparisons agree
/// with this integer model.
pub fn published_assessment(request: &Request, counters: &mut Counters, at_ms: i64) -> Assessment {
    let key = |period_ms| (request.user_id.clone(), at_ms.div_euclid(period_ms));
    let today = counters.days.entry(key(DAY_MS)).or_default();
    let this_hour = counters.hours.entry(key(HOUR_MS)).or_default();
    let device = request.device.clone().unwrap_or_default();
    let (is_located, country) = match request.location {
        Location::Missing | Location::Null | Location::Empty => (false, ""),
        Location::City => (true, ""),
        Location::Country(country) => (true, country),
    };

    let (amount, amount_reasons) = match request.cents {
        5_000_001.. => (30, 1),
        1_000_001.. => (15, 1),
        // This tier adds points without a reason.
        100_001.. => (5, 0),
        _ => (0, 0),
    };
    let (velocity, velocity_reasons) =
        hits(&[(today.count >= 10, 20), (today.cents >= 10_000_000, 25), (this_hour.count >= 5, 15)]);
    let is_blocked = request.user_id == BLOCKED_USER || request.merchant_id == BLOCKED_MERCHANT;
    let (others, other_reasons) = hits(&[
        (is_blocked, 100),
        (device.id.unwrap_or("").is_empty(), 10),
        (device.is_emulator == Some(true), 20),
        (device.is_rooted == Some(true), 15),
        (!is_located, 5),
        (RISKY_COUNTRIES.contains(&country), 25),
    ]);

    today.add(request.cents);
    this_hour.add(request.cents);

    // All points are multiples of five, so scaling by 0.8 is exact.
    let risk_score = ((amount + velocity.min(50) + others) * 4 / 5).min(100);
    let (risk_level, decision) = match risk_score {
        70.. => ("HIGH", "REJECT"),
        40.. => ("MEDIUM", "REVIEW"),
        20.. => ("LOW", "APPROVE_WITH_MONITORING"),
        _ => ("MINIMAL", "APPROVE"),
    };
    Assessment {
        risk_score,
        risk_level,
        decision,
        reasons: amount_reasons + velocity_reasons + other_reasons,
    }
}

/// Returns the total points and the number of the matching checks.
fn hits(checks: &[(bool, u32)]) -> (u32, usize) {
    let points = || checks.iter().filter(|(hit, _)| *hit).map(|(_, points)| points);
    (points().sum(), points().count())
}

/// Amounts at and around each threshold, including some that add up to exactly the daily limit.
const CENTS: [i64; 15] = [
    1,
    100,
    99_999,
    100_000,
    100_001,
    999_999,
    1_000_000,
    1_000_001,
    4_999_999,
    5_000_000,
    5_000_001,
    9_999_999,
    10_000_000,
    10_000_001,
    999_999_999_999,
];

/// Generates a request from one of `users` users. `below(n)` must return a random number in `0..n`.
pub fn random_request(users: u32, below: &mut impl FnMut(u32) -> u32) -> Request {
    let user_id = match below(40) {
        0 => BLOCKED_USER.to_string(),
        _ => format!("u{}", below(users)),
    };

    let merchant_id = match below(40) {
        0 => BLOCKED_MERCHANT.to_string(),
        1 => String::new(),
        _ => format!("m{}", below(1000)),
    };

    // Favor small amounts, or every daily total would exceed the limit.
    let cents = match below(4) {
        0 => CENTS[below(CENTS.len() as u32) as usize],
        1 => 1 + i64::from(below(6_000_000)),
        _ => 1 + i64::from(below(200_000)),
    };

    let mut flag = || [None, None, Some(false), Some(false), Some(true)][below(5) as usize];
    let is_emulator = flag();
    let is_rooted = flag();
    let id = [None, Some(""), Some("d1"), Some("d1"), Some("d1"), Some("d1")][below(6) as usize];
    let locations = [
        Location::Missing,
        Location::Null,
        Location::Empty,
        Location::City,
        Location::Country(""),
        Location::Country("DE"),
        Location::Country("FR"),
        Location::Country("xx"),
        Location::Country(RISKY_COUNTRIES[0]),
        Location::Country(RISKY_COUNTRIES[1]),
    ];

    Request {
        user_id,
        merchant_id,
        payment_method: ["card", "wallet", ""][below(3) as usize],
        cents,
        device: (below(5) > 0).then_some(Device { id, is_emulator, is_rooted }),
        location: locations[below(locations.len() as u32) as usize],
        additional_data: [None, Some("null"), Some("{}"), Some(r#"{"channel":"web"}"#)][below(4) as usize],
    }
}

/// Returns a time shortly after `at_ms`, or occasionally at or just before the next hour or day boundary.
pub fn random_time_after(at_ms: i64, below: &mut impl FnMut(u32) -> u32) -> i64 {
    let next = |period_ms: i64| (at_ms.div_euclid(period_ms) + 1) * period_ms;
    match below(400) {
        0 => next(DAY_MS),
        1 => next(DAY_MS) - 1,
        2..10 => next(HOUR_MS),
        10..18 => next(HOUR_MS) - 1,
        18..100 => at_ms,
        _ => at_ms + i64::from(below(120_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-02 10:00:00 UTC.
    const MORNING_MS: i64 = 1_772_445_600_000;

    fn harmless(cents: i64) -> Request {
        Request {
            user_id: "u1".to_string(),
            merchant_id: "m1".to_string(),
            payment_method: "card",
            cents,
            device: Some(Device { id: Some("d1"), ..Device::default() }),
            location: Location::Country("DE"),
            additional_data: None,
        }
    }

    fn assess_alone(request: &Request) -> (u32, &'static str, &'static str, usize) {
        let assessment = published_assessment(request, &mut Counters::default(), MORNING_MS);
        (assessment.risk_score, assessment.risk_level, assessment.decision, assessment.reasons)
    }

    #[test]
    fn scores_single_payments() {
        assert_eq!(assess_alone(&harmless(100_000)), (0, "MINIMAL", "APPROVE", 0));
        assert_eq!(assess_alone(&harmless(100_001)), (4, "MINIMAL", "APPROVE", 0));
        assert_eq!(assess_alone(&harmless(1_000_001)), (12, "MINIMAL", "APPROVE", 1));
        assert_eq!(assess_alone(&harmless(5_000_001)), (24, "LOW", "APPROVE_WITH_MONITORING", 1));

        let bare = Request { device: None, location: Location::Missing, ..harmless(50_000) };
        assert_eq!(assess_alone(&bare), (12, "MINIMAL", "APPROVE", 2));

        let device = Device { id: Some("d1"), is_emulator: Some(true), is_rooted: Some(true) };
        let emulated =
            Request { device: Some(device), location: Location::Country("XX"), ..harmless(6_000_000) };
        assert_eq!(assess_alone(&emulated), (72, "HIGH", "REJECT", 4));

        let blocked = Request { merchant_id: BLOCKED_MERCHANT.to_string(), ..harmless(100) };
        assert_eq!(assess_alone(&blocked), (80, "HIGH", "REJECT", 1));
    }

    #[test]
    fn velocity_counters_reset_each_hour_and_day() {
        let mut counters = Counters::default();
        let mut score =
            |cents, at_ms| published_assessment(&harmless(cents), &mut counters, at_ms).risk_score;
        for payment in 0..5 {
            assert_eq!(score(1_000, MORNING_MS + payment), 0);
        }

        assert_eq!(score(1_000, MORNING_MS + HOUR_MS - 1), 12);
        assert_eq!(score(1_000, MORNING_MS + HOUR_MS), 0);
        assert_eq!(score(9_993_000, MORNING_MS + HOUR_MS), 24);

        // The eighth payment brought the daily total to exactly 100,000.
        assert_eq!(score(1, MORNING_MS + HOUR_MS), 20);
        score(1, MORNING_MS + HOUR_MS);
        assert_eq!(score(1, MORNING_MS + HOUR_MS), 36);

        // The three velocity checks are capped at 50 points in total.
        assert_eq!(score(1, MORNING_MS + HOUR_MS), 40);
        assert_eq!(score(1, MORNING_MS + 14 * HOUR_MS), 0);
    }

    #[test]
    fn body_omits_missing_fields() {
        let whole = r#"{"user_id":"u1","transaction_amount":1000.01,"merchant_id":"m1","payment_method":"card","device_info":{"device_id":"d1"},"location_info":{"country":"DE"}}"#;
        assert_eq!(harmless(100_001).body(), whole);

        let bare = Request { device: None, location: Location::Null, ..harmless(5) };
        assert!(
            bare.body()
                .ends_with(r#":0.05,"merchant_id":"m1","payment_method":"card","location_info":null}"#)
        );
    }

    #[test]
    fn random_requests_cover_all_levels_and_scores() {
        let mut state = 1u64;
        let mut below = |bound: u32| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((state >> 33) % u64::from(bound)) as u32
        };
        let mut counters = Counters::default();
        let mut at_ms = MORNING_MS;
        let mut levels = BTreeMap::new();
        let mut scores = BTreeMap::new();

        for _ in 0..100_000 {
            at_ms = random_time_after(at_ms, &mut below);
            let request = random_request(60, &mut below);
            let assessment = published_assessment(&request, &mut counters, at_ms);
            *levels.entry(assessment.risk_level).or_insert(0) += 1;
            *scores.entry(assessment.risk_score).or_insert(0) += 1;
        }

        assert!(levels.len() == 4 && levels.values().all(|&count| count > 5_000), "{levels:?}");
        // Every multiple of four up to a hundred.
        assert!(scores.len() == 26 && scores.values().all(|&count| count > 50), "{scores:?}");

        let busy = |payments: &&Payments| payments.count > 10 && payments.cents < 10_000_000;
        assert!(counters.days.values().filter(busy).count() > 100);
    }
}
