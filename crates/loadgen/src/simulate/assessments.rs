//! What payments over HTTP came to, counted. Pure.

use super::tally::Failures;
use serde::Deserialize;
use std::{collections::BTreeMap, time::Duration};
use tollgate_client::{http::HttpResponse, latency::Latency};

/// What was decided about a payment. Members that the pack does not name in its answer are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Assessment {
    risk_score: Option<i32>,
    risk_level: String,
    decision: String,
}

impl Assessment {
    /// Reads the answer; the error says why there is no decision in it.
    pub fn of(answer: &HttpResponse) -> Result<Assessment, String> {
        if answer.status == 200 {
            return serde_json::from_slice(&answer.body)
                .map_err(|error| format!("an answer that is no decision: {error}"));
        }
        let refusal = serde_json::from_slice::<serde_json::Value>(&answer.body).unwrap_or_default();
        let message = refusal["error"]["message"].as_str().unwrap_or("no reason given");
        Err(format!("{}: {message}", answer.status))
    }
}

/// Payments with the same level and action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub level: String,
    pub action: String,
    pub count: u64,
    /// The lowest score among them: verdicts are listed by it.
    score: Option<i32>,
}

/// Payments that were sent. Each ends as an answer or as a failure.
#[derive(Clone, Debug, Default)]
pub struct AssessmentTally {
    pub sent: u64,
    /// Requests that were repeated, because the server could not be reached or was not ready.
    pub repeated: u64,
    pub answered: u64,
    pub failures: Failures,
    pub latency: Latency,
    /// As `latency`, since the last [`AssessmentTally::take_interval`].
    interval: Latency,
    by_verdict: BTreeMap<(String, String), (u64, Option<i32>)>,
}

impl AssessmentTally {
    pub fn add(&mut self, outcome: Result<Assessment, String>, took: Duration) {
        self.latency.record(took);
        self.interval.record(took);
        match outcome {
            Ok(Assessment { risk_score, risk_level, decision }) => {
                self.answered += 1;
                let (count, score) = self.by_verdict.entry((risk_level, decision)).or_default();
                *count += 1;
                *score = if *count == 1 { risk_score } else { risk_score.min(*score) };
            }
            Err(reason) => self.failures.add(&reason),
        }
    }

    /// From the least risky to the riskiest.
    pub fn verdicts(&self) -> Vec<Verdict> {
        let verdicts = self.by_verdict.iter().map(|((level, action), (count, score))| Verdict {
            level: level.clone(),
            action: action.clone(),
            count: *count,
            score: *score,
        });
        let mut verdicts: Vec<Verdict> = verdicts.collect();
        verdicts.sort_by_key(|verdict| verdict.score);
        verdicts
    }

    /// The durations since this was last asked.
    pub fn take_interval(&mut self) -> Latency {
        std::mem::take(&mut self.interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, body: &str) -> Result<Assessment, String> {
        Assessment::of(&HttpResponse { status, body: body.as_bytes().to_vec() })
    }

    #[test]
    fn each_payment_ends_as_an_answer_or_a_failure() {
        let mut tally = AssessmentTally::default();
        let body = |score, level, action| {
            format!(
                r#"{{"risk_score": {score}, "risk_level": "{level}", "decision": "{action}", "more": 1}}"#
            )
        };
        let refused = r#"{"error": {"code": "invalid_parameter", "message": "must be greater than 0"}}"#;
        for outcome in [
            answer(200, &body(80, "HIGH", "REJECT")),
            answer(200, &body(0, "MINIMAL", "APPROVE")),
            answer(200, &body(12, "MINIMAL", "APPROVE")),
            answer(422, refused),
            answer(200, "no JSON"),
            answer(502, ""),
        ] {
            tally.add(outcome, Duration::from_millis(1));
        }
        let verdicts = tally.verdicts();
        let verdicts: Vec<_> =
            verdicts.iter().map(|v| (v.level.as_str(), v.action.as_str(), v.count)).collect();
        assert_eq!(verdicts, [("MINIMAL", "APPROVE", 2), ("HIGH", "REJECT", 1)]);
        assert_eq!((tally.answered, tally.failures.count), (3, 3));
        assert!(tally.failures.reasons.contains_key("422: must be greater than 0"));
        assert_eq!(tally.take_interval().summary().count, 6);
        assert_eq!(tally.take_interval().summary().count, 0);
    }
}
