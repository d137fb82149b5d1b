//! Verifies a service's responses against the reference model. Services use their own clock, so the model
//! takes each payment's time from the response.

use super::PATH;
use crate::{
    load::{
        callers::{self, Calls},
        connection::Connection,
    },
    transit::{random::Random, reference::Outcome},
    wire::http::post,
};
use anyhow::ensure;
use serde::Deserialize;
use tollgate_testkit::published_assessment::{
    Assessment, BLOCKED_USER, Counters, Request, published_assessment, random_request,
};

/// Number of payments per user, enough to reach every hourly and daily limit.
const PAYMENTS_PER_USER: usize = 12;

/// Minimum ratio of users to connections. It spaces out each user's payments, so that a service that updates
/// its counters after responding has done so before the next payment.
const USERS_PER_CALLER: usize = 50;

/// Maximum number of mismatches listed in an error.
const SHOWN_DIFFERENCES: usize = 5;

/// The response fields needed for verification.
#[derive(Deserialize)]
struct Response {
    risk_score: f64,
    risk_level: String,
    decision: String,
    reasons: Vec<String>,
    timestamp: String,
}

/// Sends random requests and fails if any response differs from the model. The service must have no history.
pub(super) fn run(connections: &mut [Connection<Vec<u8>>], seed: u64, requests: usize) -> anyhow::Result<()> {
    let requests = round_robin_requests(seed, requests);
    let callers = (requests.len() / PAYMENTS_PER_USER / USERS_PER_CALLER).clamp(1, connections.len());
    let mut bodies = requests.iter().map(|request| post(PATH, &request.body()));
    let mut next_call = || bodies.next().expect("the loop stops at max_calls");
    let calls = Calls { per_second: None, seconds: f64::from(u16::MAX), max_calls: requests.len() as u64 };

    let mut counters = Counters::default();
    let mut mismatches = 0;
    let mut shown = Vec::new();

    callers::run(&calls, &mut next_call, &mut connections[..callers], &mut |call, reply| {
        let request = &requests[call as usize];
        let difference = match reply.outcome {
            Outcome::Accepted => difference(request, reply.message, &mut counters),
            _ => Some("the request was rejected".to_owned()),
        };

        if let Some(expected) = difference {
            mismatches += 1;
            if shown.len() < SHOWN_DIFFERENCES {
                let response = String::from_utf8_lossy(reply.message);
                shown.push(format!("{}\n    returned {response}\n    {expected}", request.body()));
            }
        }
    })?;
    ensure!(
        mismatches == 0,
        "{mismatches} of {} responses differ from the reference model:\n  {}",
        requests.len(),
        shown.join("\n  ")
    );

    Ok(())
}

/// Generates `count` requests that cycle through the users.
fn round_robin_requests(seed: u64, count: usize) -> Vec<Request> {
    let mut random = Random::new(seed);
    let mut below = |bound| random.below(bound);
    let users = count.div_ceil(PAYMENTS_PER_USER);
    let request = |number: usize| {
        let user_id = match number % users {
            0 => BLOCKED_USER.to_owned(),
            user => format!("user{user}"),
        };
        Request { user_id, ..random_request(1, &mut below) }
    };

    (0..count).map(request).collect()
}

/// Describes how the response differs from the model, or returns `None` if it matches.
fn difference(request: &Request, body: &[u8], counters: &mut Counters) -> Option<String> {
    let response: Response = match serde_json::from_slice(body) {
        Ok(response) => response,
        Err(error) => return Some(error.to_string()),
    };
    let Some(hour) = hours_since_1970(&response.timestamp) else {
        return Some("invalid timestamp".to_owned());
    };

    let expected = published_assessment(request, counters, hour * 3_600_000);
    let Assessment { risk_score, risk_level, decision, reasons } = expected;
    let is_same = response.risk_score == f64::from(risk_score)
        && response.risk_level == risk_level
        && response.decision == decision
        && response.reasons.len() == reasons;
    (!is_same).then(|| format!("expected {expected:?}"))
}

/// Converts a UTC timestamp such as `2026-03-02T10:00:00Z` to hours since the Unix epoch.
fn hours_since_1970(timestamp: &str) -> Option<i64> {
    let number = |from: usize, to: usize| timestamp.get(from..to)?.parse::<i64>().ok();
    let year = number(0, 4)?;
    let month = number(5, 7)?;
    let day = number(8, 10)?;
    let hour = number(11, 13)?;

    // Start the year in March, so that a leap day is the last day of its year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(days * 24 + hour)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_account_for_leap_days() {
        assert_eq!(hours_since_1970("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(hours_since_1970("2024-02-29 23:59:59"), Some(474_791));
        assert_eq!(hours_since_1970("2024-03-01T00:00:00.5+00:00"), Some(474_792));
        assert_eq!(hours_since_1970("soon"), None);
    }

    #[test]
    fn only_wrong_score_is_reported() {
        let request = &round_robin_requests(1, 24)[0];
        let Assessment { risk_score, risk_level, decision, reasons } =
            published_assessment(request, &mut Counters::default(), 0);
        let response = |score: u32| {
            let reasons = vec!["reason"; reasons];
            let body = serde_json::json!({
                "risk_score": score, "risk_level": risk_level, "decision": decision, "reasons": reasons,
                "timestamp": "2026-03-02T10:00:00Z",
            });
            difference(request, body.to_string().as_bytes(), &mut Counters::default())
        };
        assert_eq!(response(risk_score), None);
        assert!(response(risk_score - 4).is_some_and(|text| text.contains("expected Assessment")));
    }
}
