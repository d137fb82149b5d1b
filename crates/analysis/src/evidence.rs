//! Classifies an event as fraud, genuine or unknown. Every metric, training set and suggestion uses this.

use tollgate_learning::estimates::Truth;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::{Policy, model::MILLION, runtime::stored_decision::StoredDecision};

/// The time at which the labels were read.
#[derive(Clone, Copy)]
pub(crate) struct LabelClock {
    pub(crate) now_us: i64,
    /// Overrides the label delay of the policies.
    pub(crate) delay_us: Option<i64>,
}

/// The outcome of an event, and the probability with which it was observed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence {
    pub(crate) truth: Truth,
    /// The probability, or 0 for a decline that the control group represents.
    pub(crate) per_million: u32,
}

impl Evidence {
    /// Classifies an event by its label, or else by what happened to it.
    pub(crate) fn new(
        policy: &Policy,
        decision: &StoredDecision<'_>,
        label: Option<&str>,
        clock: LabelClock,
    ) -> Evidence {
        let delay_us = clock.delay_us.or(policy.label_delay_us());
        let is_recent =
            delay_us.is_some_and(|delay_us| decision.at_us.saturating_add(delay_us) > clock.now_us);

        let truth = match decision.evaluation.outcome {
            _ if policy.event.is_fraud(label) => Truth::Fraud,
            _ if label.is_some() => Truth::Genuine,
            Outcome::Reject | Outcome::Block => Truth::Stopped,
            Outcome::Review => Truth::InReview,
            Outcome::Accept | Outcome::None if is_recent => Truth::Recent,
            Outcome::Accept | Outcome::None => Truth::Genuine,
        };

        // Even if a decline that was not drawn has a label, weighting it would count it twice.
        let per_million = match &decision.extras.control {
            Some(draw) if draw.withheld.is_some() => draw.per_million,
            Some(_) => 0,
            None => MILLION,
        };

        Evidence { truth, per_million }
    }

    /// Returns the number of events that this one represents.
    pub(crate) fn weight(self) -> f64 {
        if self.per_million == 0 { 0.0 } else { f64::from(MILLION) / f64::from(self.per_million) }
    }
}
