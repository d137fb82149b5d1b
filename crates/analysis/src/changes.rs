//! Compares each event of a backtest with a baseline, and stores the changed decisions in a temporary tree.

use crate::{
    HistorySnapshot, Progress,
    backtest::{Backtest, Measurements},
    replay::Replayed,
    results::BacktestResult,
    spill::{Sorted, Sorter, id_key, ordered},
};
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, hash::BuildHasher, sync::Arc};
use tollgate_casework::{explanation::numeric, responses::Numeric};
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_rules::{
    CompiledCatalog,
    model::{Evaluation, iso, outcome_name, text_of},
    runtime::stored_decision::StoredDecision,
};
use tollgate_storage::tier::{DiskError, DiskTree, Scan};
use utoipa::{IntoParams, ToSchema};

/// The amount of stored data that one page may scan.
const SCAN_BYTES_MAX: usize = 4 << 20;

/// The decisions with which a backtest compares its results: the `recorded` ones, or those that the `active`
/// version makes for the same events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Baseline {
    #[default]
    Recorded,
    Active,
}

/// An event whose action differs from the baseline, or that has no baseline and is not accepted.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ChangedDecision {
    /// The decision ID.
    pub id: String,
    pub event_id: Option<String>,
    /// The event time.
    pub at: String,
    pub policy: String,
    /// The key of the policy's first entity.
    pub entity: String,
    pub amount: Option<Numeric>,
    pub currency: Option<String>,
    pub label: Option<String>,
    /// Whether the label means fraud.
    pub fraud: bool,
    /// The baseline, or null for an event that was imported without an action.
    pub before: Option<BacktestDecision>,
    pub after: BacktestDecision,
}

/// One side of a changed decision.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BacktestDecision {
    pub action: String,
    pub outcome: String,
    pub score: Option<i16>,
    /// The rules that matched.
    pub rules: Vec<String>,
}

impl ChangedDecision {
    fn from_event(event: &Replayed<'_>) -> Option<ChangedDecision> {
        let Replayed { policy, id, decision, label, evaluation, .. } = *event;
        let before = Some(&decision.evaluation).filter(|before| before.outcome != Outcome::None);
        let side = |evaluation: &Evaluation<'_>| BacktestDecision {
            action: evaluation.action.to_string(),
            outcome: outcome_name(evaluation.outcome).to_owned(),
            score: evaluation.score.filter(|score| *score >= 0),
            rules: evaluation.rules.iter().map(ToString::to_string).collect(),
        };

        let is_changed = before
            .map_or(evaluation.outcome != Outcome::Accept, |_| decision.ruling().1 != evaluation.action);
        let text = |position: usize| text_of(&decision.event[position]).map(String::from);

        is_changed.then(|| ChangedDecision {
            id: decision.public_id(id),
            event_id: policy.event.id.and_then(text),
            at: iso(decision.at_us),
            policy: policy.id.name.clone(),
            entity: text(policy.home()).unwrap_or_default(),
            amount: policy.event.money.and_then(|money| numeric(&decision.event[money])),
            currency: policy.event.currency_of(&decision.event).map(String::from),
            label: label.map(String::from),
            fraud: policy.event.is_fraud(label),
            before: before.map(|before| {
                let (outcome, action) = decision.ruling();
                BacktestDecision {
                    action: action.into(),
                    outcome: outcome_name(outcome).into(),
                    ..side(before)
                }
            }),
            after: side(evaluation),
        })
    }
}

/// Conditions that a changed decision must all meet.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ChangeFilter {
    /// The policy name.
    pub policy: Option<String>,
    /// The action in the baseline.
    pub before: Option<String>,
    /// The action in the backtest.
    pub after: Option<String>,
    /// A rule that matched on either side.
    pub rule: Option<String>,
    /// The key of the policy's first entity.
    pub entity: Option<String>,
    /// Whether the event is labeled as fraud.
    pub fraud: Option<bool>,
}

impl ChangeFilter {
    fn matches(&self, change: &ChangedDecision) -> bool {
        let ChangedDecision { before, after, .. } = change;
        let has_rule = |rule| before.iter().chain([after]).any(|side| side.rules.contains(rule));
        self.policy.as_ref().is_none_or(|policy| *policy == change.policy)
            && self
                .before
                .as_ref()
                .is_none_or(|action| before.as_ref().is_some_and(|before| before.action == *action))
            && self.after.as_ref().is_none_or(|action| *action == after.action)
            && self.rule.as_ref().is_none_or(has_rule)
            && self.entity.as_ref().is_none_or(|entity| *entity == change.entity)
            && self.fraud.is_none_or(|fraud| fraud == change.fraud)
    }
}

/// The changed decisions of a backtest, newest first. Dropping the last clone deletes them.
#[derive(Clone, Debug)]
pub struct ChangeLog(Option<Arc<dyn DiskTree>>);

impl ChangeLog {
    /// Returns up to `limit` matches from `position` on, and the position at which to continue, if any. The
    /// first position is 0. The scan is bounded, so a page can be short without being the last.
    ///
    /// # Errors
    ///
    /// Fails if the temporary files cannot be read.
    pub fn page(
        &self,
        filter: &ChangeFilter,
        position: u128,
        limit: usize,
    ) -> Result<(Vec<ChangedDecision>, Option<u128>), DiskError> {
        let mut found = Vec::new();
        let mut scanned_bytes = 0;
        let Some(tree) = &self.0 else { return Ok((found, None)) };
        let mut cursor = tree.scan(&Scan { from: &position.to_be_bytes(), ..Scan::ALL });

        while let Some((key, value)) = cursor.next()? {
            let change = serde_json::from_slice(value).map_err(|error| DiskError(error.to_string()))?;
            let is_match = filter.matches(&change);
            if is_match && found.len() == limit || scanned_bytes > SCAN_BYTES_MAX {
                return Ok((found, key.first_chunk().copied().map(u128::from_be_bytes)));
            }

            scanned_bytes += value.len();
            if is_match {
                found.push(change);
            }
        }

        Ok((found, None))
    }
}

/// A progress adapter that distinguishes the replay of the baseline from that of the candidate.
struct BaselineProgress<'p>(&'p mut dyn Progress);

impl Progress for BaselineProgress<'_> {
    fn begin(&mut self, phase: &'static str, steps: Option<u64>) {
        self.0.begin(if phase == "judging" { "evaluating the active version" } else { phase }, steps);
    }

    fn advance(&mut self, steps: u64) -> Result<(), Abort> {
        self.0.advance(steps)
    }

    fn pace(&mut self) {
        self.0.pace();
    }
}

/// Identifies an event across replays. Events in different partitions can share a decision ID.
fn event_key(Replayed { id, decision, .. }: &Replayed<'_>) -> [u64; 3] {
    id_key(*id, FxBuildHasher.hash_one((&decision.policy, decision.decided_us, decision.at_us)))
}

impl Backtest<'_> {
    /// Runs the backtest against a baseline. Also returns the changed decisions if `stores_changes` is set.
    ///
    /// # Errors
    ///
    /// Fails like [`Backtest::run`].
    pub fn compare(
        &self,
        snapshot: &HistorySnapshot<'_>,
        progress: &mut dyn Progress,
        baseline: Baseline,
        stores_changes: bool,
    ) -> Result<(BacktestResult, Option<ChangeLog>), Abort> {
        let active = match baseline {
            Baseline::Active => Some(self.replay_active(snapshot, progress)?),
            Baseline::Recorded => None,
        };

        let mut changes = stores_changes.then(|| Sorter::new(&snapshot.scratch));
        let result =
            self.replay(snapshot, progress, false, &mut |event, measurements: &mut Measurements<'_>| {
                let bytes = active.as_ref().and_then(|active| active.get(event_key(event)));
                let replaced = bytes.as_deref().map(StoredDecision::read).transpose()?;
                let replaced = replaced.map(|stored| {
                    let mut decision =
                        StoredDecision { evaluation: stored.evaluation, ..event.decision.clone() };
                    decision.extras.control = None;
                    decision
                });
                let event = Replayed { decision: replaced.as_ref().unwrap_or(event.decision), ..*event };

                measurements.record(&event);
                if let Some(changes) = &mut changes
                    && let Some(change) = ChangedDecision::from_event(&event)
                {
                    let json = serde_json::to_vec(&change).expect("a change has no maps");
                    changes.insert([!ordered(event.decision.at_us), !changes.inserts()], &[&json]);
                }

                Ok(())
            })?;

        Ok((result, changes.map(|changes| ChangeLog(changes.into_tree()))))
    }

    /// Returns the decisions of the active version that differ from the recorded ones.
    fn replay_active(
        &self,
        snapshot: &HistorySnapshot<'_>,
        progress: &mut dyn Progress,
    ) -> Result<Sorted<3>, Abort> {
        let catalog = CompiledCatalog::from(snapshot.catalog().clone());
        let period = self.period.clone();
        let ranking = Default::default();
        let backtest = Backtest { candidate: Some(&catalog), reinstates: false, period, ranking, ..*self };
        let mut decisions = Sorter::new(&snapshot.scratch);
        let mut bytes = Vec::new();

        backtest.replay(snapshot, &mut BaselineProgress(progress), false, &mut |event, _| {
            if *event.evaluation != event.decision.evaluation || event.decision.is_in_control_group() {
                let evaluation = event.evaluation.clone();
                let observations = Cow::default();
                bytes.clear();
                StoredDecision { evaluation, observations, ..event.decision.clone() }.write(&mut bytes);
                decisions.insert(event_key(event), &[&bytes]);
            }

            Ok(())
        })?;

        Ok(decisions.finish())
    }
}
