//! Statistics for payments assessed over HTTP.

use super::tally::Failures;
use anyhow::{Result, anyhow, bail};
use serde::Deserialize;
use std::{collections::BTreeMap, time::Duration};
use tollgate_client::{http::HttpResponse, latency::Latency};

/// The decision for a payment. Fields that the pack's response omits are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Assessment {
    risk_score: Option<i32>,
    risk_level: String,
    decision: String,
}

impl Assessment {
    /// Parses an HTTP response, or returns the reason why it contains no decision.
    pub fn from_response(response: &HttpResponse) -> Result<Assessment> {
        if response.status == 200 {
            return serde_json::from_slice(&response.body)
                .map_err(|error| anyhow!("the response is not a valid decision: {error}"));
        }

        let message = response.error().map_or("no reason given".to_string(), |error| error.message);
        bail!("{}: {message}", response.status)
    }
}

/// Payments with the same level and action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub level: String,
    pub action: String,
    pub count: u64,
    /// The lowest score in the group, used as the sort key.
    score: Option<i32>,
}

/// Counters for sent payments. Each payment ends in either a decision or a failure.
#[derive(Clone, Debug, Default)]
pub struct AssessmentTally {
    pub sent: u64,
    /// The number of retries due to an unreachable or unavailable server.
    pub retries: u64,
    pub answered: u64,
    pub failures: Failures,
    pub latency: Latency,
    /// The latencies since the last [`AssessmentTally::take_interval`].
    interval: Latency,
    by_verdict: BTreeMap<(String, String), (u64, Option<i32>)>,
}

impl AssessmentTally {
    pub fn add(&mut self, outcome: Result<Assessment>, took: Duration) {
        self.latency.record(took);
        self.interval.record(took);
        match outcome {
            Ok(Assessment { risk_score, risk_level, decision }) => {
                self.answered += 1;
                let (count, score) = self.by_verdict.entry((risk_level, decision)).or_default();
                *count += 1;
                *score = if *count == 1 { risk_score } else { risk_score.min(*score) };
            }
            Err(error) => self.failures.add(&error.to_string()),
        }
    }

    /// Returns the counts by level and action, in order of increasing risk.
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

    /// Returns the latencies recorded since the previous call.
    pub fn take_interval(&mut self) -> Latency {
        std::mem::take(&mut self.interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(status: u16, body: &str) -> Result<Assessment> {
        Assessment::from_response(&HttpResponse { status, body: body.as_bytes().to_vec() })
    }

    #[test]
    fn counts_decisions_and_failures() {
        let mut tally = AssessmentTally::default();
        let body = |score, level, action| {
            format!(
                r#"{{"risk_score": {score}, "risk_level": "{level}", "decision": "{action}", "more": 1}}"#
            )
        };

        let refused = r#"{"error": {"code": "invalid_parameter", "message": "must be greater than 0"}}"#;
        for outcome in [
            parse(200, &body(80, "HIGH", "REJECT")),
            parse(200, &body(0, "MINIMAL", "APPROVE")),
            parse(200, &body(12, "MINIMAL", "APPROVE")),
            parse(422, refused),
            parse(200, "no JSON"),
            parse(502, ""),
        ] {
            tally.add(outcome, Duration::from_millis(1));
        }

        let verdicts = tally.verdicts();
        let verdicts: Vec<_> = verdicts
            .iter()
            .map(|verdict| (verdict.level.as_str(), verdict.action.as_str(), verdict.count))
            .collect();
        assert_eq!(verdicts, [("MINIMAL", "APPROVE", 2), ("HIGH", "REJECT", 1)]);
        assert_eq!((tally.answered, tally.failures.count), (3, 3));
        assert!(tally.failures.reasons.contains_key("422: must be greater than 0"));
        assert_eq!(tally.take_interval().summary().count, 6);
        assert_eq!(tally.take_interval().summary().count, 0);
    }
}
