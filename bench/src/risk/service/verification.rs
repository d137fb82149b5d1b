//! Compares a service's answers with the published logic. A service reads its own clock, so that the time of
//! a payment is the one that its answer tells.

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

/// So many payments a user makes: enough for every limit of an hour and of a day.
const PAYMENTS_PER_USER: usize = 12;

/// So many times more users than callers there are at least: a service that counts behind its answer has done
/// so when the user comes again, which is after all others.
const USERS_PER_CALLER: usize = 50;

/// How many wrong answers an error shows.
const SHOWN_DIFFERENCES: usize = 5;

/// The members that are compared, and the time.
#[derive(Deserialize)]
struct Answer {
    risk_score: f64,
    risk_level: String,
    decision: String,
    reasons: Vec<String>,
    timestamp: String,
}

/// Sends so many random requests, and fails if one is answered differently. Nobody may have paid before.
pub(super) fn run(connections: &mut [Connection<Vec<u8>>], seed: u64, requests: usize) -> anyhow::Result<()> {
    let requests = requests_of_users_in_turn(seed, requests);
    let callers = (requests.len() / PAYMENTS_PER_USER / USERS_PER_CALLER).clamp(1, connections.len());
    let mut bodies = requests.iter().map(|request| post(PATH, &request.body()));
    let mut next_call = || bodies.next().expect("the loop asks for no more than max_calls");
    let calls = Calls { per_second: None, seconds: f64::from(u16::MAX), max_calls: requests.len() as u64 };
    let mut counters = Counters::default();
    let (mut different, mut shown) = (0, Vec::new());
    callers::run(&calls, &mut next_call, &mut connections[..callers], &mut |call, reply| {
        let request = &requests[call as usize];
        let difference = match reply.outcome {
            Outcome::Accepted => difference(request, reply.message, &mut counters),
            _ => Some("it was refused".to_owned()),
        };
        if let Some(expected) = difference {
            different += 1;
            if shown.len() < SHOWN_DIFFERENCES {
                let answer = String::from_utf8_lossy(reply.message);
                shown.push(format!("{}\n    was answered with {answer}\n    {expected}", request.body()));
            }
        }
    })?;
    ensure!(different == 0, "{different} of {} answers differ:\n  {}", requests.len(), shown.join("\n  "));
    Ok(())
}

/// Each of the users once, then each again.
fn requests_of_users_in_turn(seed: u64, count: usize) -> Vec<Request> {
    let mut random = Random::new(seed);
    let mut below = |bound| random.below(bound);
    let users = count.div_ceil(PAYMENTS_PER_USER);
    let request = |number: usize| {
        let user_id = match number % users {
            0 => BLOCKED_USER.to_owned(),
            1 => String::new(),
            user => format!("user{user}"),
        };
        Request { user_id, ..random_request(1, &mut below) }
    };
    (0..count).map(request).collect()
}

/// What should have been answered, if it was not.
fn difference(request: &Request, body: &[u8], counters: &mut Counters) -> Option<String> {
    let answer: Answer = match serde_json::from_slice(body) {
        Ok(answer) => answer,
        Err(error) => return Some(error.to_string()),
    };
    let Some(hour) = hours_since_1970(&answer.timestamp) else {
        return Some("its timestamp is no time".to_owned());
    };
    let expected = published_assessment(request, counters, hour * 3_600_000);
    let Assessment { risk_score, risk_level, decision, reasons } = expected;
    let is_same = answer.risk_score == f64::from(risk_score)
        && answer.risk_level == risk_level
        && answer.decision == decision
        && answer.reasons.len() == reasons;
    (!is_same).then(|| format!("instead of {expected:?}"))
}

/// Of a time such as `2026-03-02T10:00:00Z`, in UTC.
fn hours_since_1970(timestamp: &str) -> Option<i64> {
    let number = |from: usize, to: usize| timestamp.get(from..to)?.parse::<i64>().ok();
    let (year, month, day, hour) = (number(0, 4)?, number(5, 7)?, number(8, 10)?, number(11, 13)?);
    // Years begin in March here, so that a leap day is the last of its year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(days * 24 + hour)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_are_counted_over_leap_days() {
        assert_eq!(hours_since_1970("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(hours_since_1970("2024-02-29 23:59:59"), Some(474_791));
        assert_eq!(hours_since_1970("2024-03-01T00:00:00.5+00:00"), Some(474_792));
        assert_eq!(hours_since_1970("soon"), None);
    }

    #[test]
    fn a_wrong_score_is_told_and_a_right_one_is_not() {
        let request = &requests_of_users_in_turn(1, 24)[0];
        let Assessment { risk_score, risk_level, decision, reasons } =
            published_assessment(request, &mut Counters::default(), 0);
        let answer = |score: u32| {
            let reasons = vec!["reason"; reasons];
            let body = serde_json::json!({
                "risk_score": score, "risk_level": risk_level, "decision": decision, "reasons": reasons,
                "timestamp": "2026-03-02T10:00:00Z",
            });
            difference(request, body.to_string().as_bytes(), &mut Counters::default())
        };
        assert_eq!(answer(risk_score), None);
        assert!(answer(risk_score - 4).is_some_and(|text| text.contains("instead of")));
    }
}
