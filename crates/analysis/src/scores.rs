//! Collects a policy's scores during a backtest or report, as the input of [`ranking`].

use crate::{
    Scratch,
    metrics::Sample,
    ranking::{self, ALWAYS_FLAGGED, NEVER_FLAGGED, ScorePerformance, ScoredEvent, ScoredEvents, UNSCORED},
    spill::Sorted,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, num::NonZeroUsize, rc::Rc};
use tollgate_cel::{Kind, Observations};
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_rules::{
    Policy,
    model::{Evaluation, Precedence, Rule},
};
use tollgate_schema::value::Value;
use utoipa::ToSchema;

const DEFAULT_TOP_K: usize = 100;

/// Options for the ranking metrics of a backtest or report.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RankingOptions {
    /// The k of precision at k. Defaults to the policy's review capacity per day, or 100.
    #[schema(value_type = Option<u32>, minimum = 1)]
    pub top_k: Option<NonZeroUsize>,
    /// The name of a Boolean feature. Events for which it is true are left out of the ranking metrics.
    pub exclude: Option<String>,
}

impl RankingOptions {
    /// Checks that at least one of the policies has the feature to exclude by.
    pub fn check(&self, policies: &[&Policy]) -> Result<(), Abort> {
        match &self.exclude {
            Some(name) if policies.iter().all(|policy| self.excluding_feature(policy).is_none()) => {
                Err(Abort::user(format!("cannot exclude by {name:.64}; name a Boolean entry of [features]")))
            }
            _ => Ok(()),
        }
    }

    fn excluding_feature(&self, policy: &Policy) -> Option<usize> {
        let name = self.exclude.as_ref()?;
        policy.logic.features.iter().position(|feature| feature.name == *name && feature.kind == Kind::Bool)
    }
}

/// An event in the column layout of the policy that evaluated it, and the values that the policy read.
pub(crate) struct Observed<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) event: &'a [Value],
    pub(crate) at_us: i64,
    pub(crate) observations: &'a Observations,
}

/// The scored events of one policy, by score name.
pub(crate) struct Scores {
    options: RankingOptions,
    events: BTreeMap<String, ScoredEvents>,
    scratch: Rc<dyn Scratch>,
}

impl Scores {
    pub(crate) fn new(options: &RankingOptions, scratch: &Rc<dyn Scratch>) -> Scores {
        Scores { options: options.clone(), events: BTreeMap::new(), scratch: scratch.clone() }
    }

    /// Adds an event, to which the rules gave `outcome`. Without `observed`, its model scores and features
    /// are unavailable.
    pub(crate) fn add(
        &mut self,
        sample: &Sample<'_>,
        evaluation: &Evaluation<'_>,
        outcome: Outcome,
        observed: Option<Observed<'_>>,
    ) {
        let unscored = sample.unscored();
        let policy = observed.as_ref().map_or(sample.policy, |observed| observed.policy);
        let mut has_model = false;
        let mut push = |name: &str, score: Option<f64>| {
            let event = ScoredEvent { score: score.unwrap_or(UNSCORED), ..unscored };
            match self.events.get_mut(name) {
                Some(events) => events.push(event),
                None => {
                    self.events.entry(name.into()).or_insert(ScoredEvents::new(&self.scratch)).push(event)
                }
            }
        };

        if let Some(Observed { policy, event, at_us, observations }) = observed {
            let feature = |index| policy.logic.feature_values(event, at_us, observations).nth(index);
            if self.options.excluding_feature(policy).and_then(feature) == Some(Value::from(true)) {
                return;
            }

            for (name, score) in policy.logic.program.model_scores(event, at_us, observations) {
                push(name, score);
                has_model = true;
            }
        }

        match evaluation.score {
            Some(score) => {
                let score = (score >= 0).then_some(score.into());
                push("decision.score", overriding_rank(policy, evaluation).or(score));
            }
            None if has_model => {}
            None => push("decision.outcome", Some(severity(outcome))),
        }
    }

    /// Returns the events of a score, which is added if it is new.
    pub(crate) fn events_of(&mut self, name: &str) -> &mut ScoredEvents {
        self.events.entry(name.into()).or_insert_with(|| ScoredEvents::new(&self.scratch))
    }

    /// Returns the name of each score, and the arguments of [`ScoredEvents::push_key`] for its events.
    pub(crate) fn into_sorted(self) -> impl Iterator<Item = (String, Sorted<5>)> {
        self.events.into_iter().map(|(name, scored)| (name, scored.events.finish()))
    }

    pub(crate) fn finish(self, policy: &Policy, days: f64) -> Vec<ScorePerformance> {
        let capacity = policy.outputs.reviews_per_day.and_then(|reviews| NonZeroUsize::new(reviews as usize));
        let k = self.options.top_k.or(capacity).map_or(DEFAULT_TOP_K, usize::from);
        self.events.into_iter().map(|(name, events)| ranking::measure(name, events, k, days)).collect()
    }
}

/// Returns the rank of an event that a rule with precedence has decided, which no threshold can change.
fn overriding_rank(policy: &Policy, evaluation: &Evaluation<'_>) -> Option<f64> {
    let overriding = policy.logic.rules.iter().filter(|rule| rule.precedence != Precedence::Plain);
    let hits = overriding.filter(|rule| evaluation.rules.iter().any(|hit| *hit == rule.name));
    let action = hits.fold(None, Rule::deciding)?.action.as_ref()?;
    Some(if policy.logic.outcome(action) == Outcome::Accept { NEVER_FLAGGED } else { ALWAYS_FLAGGED })
}

fn severity(outcome: Outcome) -> f64 {
    match outcome {
        Outcome::None | Outcome::Accept => 0.0,
        Outcome::Review => 1.0,
        Outcome::Reject => 2.0,
        Outcome::Block => 3.0,
    }
}
