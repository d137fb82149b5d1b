//! Counters for call outcomes and latencies.

use anyhow::{Context, Result, anyhow, bail};
use std::collections::BTreeMap;
use tollgate_client::{
    Reply,
    latency::Latency,
    response::{LOST, reason_of},
};
use tollgate_schema::codec::{RawParam, response::Response, status::Status};

/// The result of a `ValidateEntry` call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Accepted,
    CardInvalid,
    CardDisabled,
    InsufficientBalance,
    CardExpired,
    Fraud,
}

impl Outcome {
    pub const ALL: [Outcome; 6] = [
        Outcome::Accepted,
        Outcome::CardInvalid,
        Outcome::CardDisabled,
        Outcome::InsufficientBalance,
        Outcome::CardExpired,
        Outcome::Fraud,
    ];

    /// Returns the display name. JSON output uses it as a key, with underscores for spaces.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Accepted => "accepted",
            Outcome::CardInvalid => "card invalid",
            Outcome::CardDisabled => "card disabled",
            Outcome::InsufficientBalance => "insufficient balance",
            Outcome::CardExpired => "card expired",
            Outcome::Fraud => "fraud",
        }
    }

    /// Parses a response, or returns the reason why it contains no decision.
    pub fn from_response(response: &Response<'_>) -> Result<Outcome> {
        if response.status != Status::Success {
            bail!(reason_of(response));
        }

        let read = || {
            let table = response.tables.iter().next()?.ok()?;
            let mut row = table.rows().next()?.ok()?;
            let accepted = row.next()?.ok()?.as_integer()?;
            match row.next()?.ok()? {
                RawParam::Varchar(message) => Outcome::from_message(accepted, message),
                _ => None,
            }
        };

        read().context("the response is not a valid decision")
    }

    fn from_message(accepted: i64, message: &str) -> Option<Outcome> {
        match (accepted, message) {
            (1, _) => Some(Outcome::Accepted),
            (0, "Card Invalid") => Some(Outcome::CardInvalid),
            (0, "Card Disabled") => Some(Outcome::CardDisabled),
            (0, "Card Expired") => Some(Outcome::CardExpired),
            (0, "Fraudulent transaction") => Some(Outcome::Fraud),
            (0, text) if text.starts_with("Card has insufficient balance") => {
                Some(Outcome::InsufficientBalance)
            }
            _ => None,
        }
    }
}

/// Calls that failed, by reason.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    pub count: u64,
    /// The counts of the first `REASONS_MAX` distinct reasons.
    pub reasons: BTreeMap<String, u64>,
}

/// The maximum number of distinct reasons to track.
const REASONS_MAX: usize = 16;

impl Failures {
    pub fn add(&mut self, reason: &str) {
        self.count += 1;
        if let Some(count) = self.reasons.get_mut(reason) {
            *count += 1;
        } else if self.reasons.len() < REASONS_MAX {
            self.reasons.insert(reason.to_string(), 1);
        }
    }

    /// Returns the number of failures whose reason is not tracked.
    pub fn others(&self) -> u64 {
        self.count - self.reasons.values().sum::<u64>()
    }
}

/// Counters for calls that either succeed or fail.
#[derive(Clone, Debug, Default)]
pub struct CallTally {
    pub done: u64,
    pub failures: Failures,
    pub latency: Latency,
}

impl CallTally {
    /// Records a call and returns whether it succeeded.
    pub fn add(&mut self, reply: &Reply<'_>) -> bool {
        self.latency.record(reply.latency);
        let reason = match &reply.response {
            Some(response) if response.status == Status::Success => {
                self.done += 1;
                return true;
            }
            Some(response) => reason_of(response),
            None => LOST.to_string(),
        };

        self.failures.add(&reason);
        false
    }
}

/// Counters for entry decisions.
#[derive(Clone, Debug, Default)]
pub struct TapTally {
    outcomes: [u64; Outcome::ALL.len()],
    pub failures: Failures,
    pub latency: Latency,
    /// The latencies since the last [`TapTally::take_interval`].
    interval: Latency,
}

impl TapTally {
    /// Records a `ValidateEntry` reply and returns its decision, if any.
    pub fn add(&mut self, reply: &Reply<'_>) -> Option<Outcome> {
        self.latency.record(reply.latency);
        self.interval.record(reply.latency);
        let outcome = match &reply.response {
            Some(response) => Outcome::from_response(response),
            None => Err(anyhow!(LOST)),
        };

        match outcome {
            Ok(outcome) => {
                self.outcomes[outcome as usize] += 1;
                Some(outcome)
            }
            Err(error) => {
                self.failures.add(&error.to_string());
                None
            }
        }
    }

    pub fn count(&self, outcome: Outcome) -> u64 {
        self.outcomes[outcome as usize]
    }

    /// Returns the number of calls that produced a decision.
    pub fn decisions(&self) -> u64 {
        self.outcomes.iter().sum()
    }

    /// Returns the number of taps rejected for a reason other than fraud.
    pub fn rejected(&self) -> u64 {
        self.decisions() - self.count(Outcome::Accepted) - self.count(Outcome::Fraud)
    }

    /// Returns the latencies recorded since the previous call.
    pub fn take_interval(&mut self) -> Latency {
        let taken = self.interval.clone();
        self.interval.clear();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tollgate_schema::{
        codec::{TableHeader, response::Tables},
        types::{Type, VARCHAR_DEFAULT},
    };

    fn reply_with(tally: &mut TapTally, accepted: i8, message: &str) -> Option<Outcome> {
        let header = TableHeader::new([("card_accepted", Type::TinyInt), ("message", VARCHAR_DEFAULT)]);
        let mut bytes = Vec::new();
        header.one_row(&mut bytes, |row| {
            row.put_i8(accepted).put_str(message);
        });

        let response = Response::success(1, Tables { count: 1, bytes: &bytes });
        tally.add(&Reply { response: Some(response), latency: Duration::from_millis(1) })
    }

    #[test]
    fn classifies_decisions() {
        let mut tally = TapTally::default();
        for (accepted, message, expected) in [
            (1, "Remaining Balance: 2.50", Some(Outcome::Accepted)),
            (1, "Card Expires: 2030-01-01 00:00:00.000000", Some(Outcome::Accepted)),
            (0, "Card Invalid", Some(Outcome::CardInvalid)),
            (0, "Card Disabled", Some(Outcome::CardDisabled)),
            (0, "Card has insufficient balance: 1.20", Some(Outcome::InsufficientBalance)),
            (0, "Card Expired", Some(Outcome::CardExpired)),
            (0, "Fraudulent transaction", Some(Outcome::Fraud)),
            (0, "Something else", None),
        ] {
            assert_eq!(reply_with(&mut tally, accepted, message), expected, "{message}");
        }

        assert_eq!((tally.decisions(), tally.rejected(), tally.failures.count), (7, 4, 1));
        assert_eq!(tally.take_interval().summary().count, 8);
        assert_eq!(tally.take_interval().summary().count, 0);
        assert_eq!(tally.latency.summary().count, 8);
    }

    #[test]
    fn groups_failures_by_reason() {
        let mut tally = TapTally::default();
        let text = "VOLTDB ERROR: USER ABORT\n  no station 99";
        let response = Response::failure(1, Status::UserAbort, text);
        tally.add(&Reply { response: Some(response), latency: Duration::ZERO });
        tally.add(&Reply { response: None, latency: Duration::ZERO });

        let reasons: Vec<_> =
            tally.failures.reasons.iter().map(|(reason, count)| (reason.as_str(), *count)).collect();
        assert_eq!(reasons, [("USER_ABORT: no station 99", 1), (LOST, 1)]);

        for number in 0..100 {
            tally.failures.add(&format!("reason {number}"));
        }

        assert_eq!((tally.failures.count, tally.failures.reasons.len()), (102, REASONS_MAX));
        assert_eq!(tally.failures.others(), 102 - REASONS_MAX as u64);
    }
}
