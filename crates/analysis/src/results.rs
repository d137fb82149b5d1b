//! The results of backtests and reports, as the HTTP API returns them.

use crate::ranking::ScorePerformance;
use serde::{Deserialize, Serialize};
use tollgate_casework::responses::Numeric;
use tollgate_learning::estimates::{Counts, Estimate};
use tollgate_rules::runtime::guards::ByRule;
use utoipa::ToSchema;

/// The result of a backtest.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BacktestResult {
    /// The ID for listing the changed decisions. Present only if they were stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub pack: String,
    pub policies: Vec<PolicyBacktest>,
    /// The expected declines per million decisions, by policy and rule. Pass this as `guard.rules` when you
    /// deploy the pack.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, u32>>)]
    pub guards: ByRule<u32>,
    /// The ways in which the result may be incomplete.
    pub warnings: Vec<String>,
}

/// The backtest result of one policy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PolicyBacktest {
    #[serde(flatten)]
    pub comparison: RulesetComparison,
    pub policy: String,
    /// The number of decisions with any difference, such as in the score, reasons or matched rules.
    pub differing: u64,
    /// Whether any event has an original action. `before` and `changes` cover only those events.
    pub has_baseline: bool,
    /// The review capacity per day, if the policy has a review queue.
    pub review_capacity: Option<u32>,
    /// The ranking metrics of the decision score and of each model.
    pub scores: Vec<ScorePerformance>,
}

/// The performance report of a pack.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PackReport {
    pub pack: String,
    pub policies: Vec<PolicyReport>,
}

/// The performance report of one policy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PolicyReport {
    pub policy: String,
    /// The number of imported events, which are not counted because no rule decided them.
    pub imported: u64,
    /// The performance across all versions.
    pub all: PolicyPerformance,
    /// The performance of each version, oldest first.
    pub versions: Vec<VersionPerformance>,
    /// The results of each shadow version, oldest first.
    pub shadows: Vec<ShadowComparison>,
    /// The rules that matched no fraud or unknown event in the 90 days before the last event.
    pub idle_rules: Vec<String>,
    /// The rules that run after the decision, which are not measured.
    pub later_rules: Vec<String>,
    /// The review capacity per day, if the policy has a review queue.
    pub review_capacity: Option<u32>,
    /// The ranking metrics of the decision score and of each model.
    pub scores: Vec<ScorePerformance>,
    pub reviews: Option<ReviewQueueStats>,
}

/// The performance of one version of a policy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct VersionPerformance {
    #[serde(flatten)]
    pub performance: PolicyPerformance,
    /// The pack version.
    pub ruleset: String,
}

/// A comparison of the actual decisions with those of a shadow version.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ShadowComparison {
    #[serde(flatten)]
    pub comparison: RulesetComparison,
    /// The pack version that ran in shadow mode.
    pub ruleset: String,
}

/// A comparison of the actual decisions with the results of other rules on the same events.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RulesetComparison {
    /// The performance of the actual decisions.
    pub before: PolicyPerformance,
    /// The performance of the other rules.
    pub after: PolicyPerformance,
    pub changes: Vec<ActionChange>,
}

/// The performance of a policy on a set of events.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PolicyPerformance {
    /// The time of the first event.
    pub from: Option<String>,
    /// The time of the last event.
    pub to: Option<String>,
    pub decisions: u64,
    /// The number of events labeled as fraud.
    pub frauds: u64,
    /// The total amount of those events, or null on overflow.
    pub fraud_money: Option<Numeric>,
    pub genuine: u64,
    /// The events that are neither fraud nor genuine.
    pub unknown: UnknownEvents,
    /// The declines that the control group let through, if any. Elsewhere, they count as declined.
    pub control_group: Option<ControlGroupTotals>,
    /// The metrics of all events that were not accepted.
    pub declined: DetectionMetrics,
    /// The totals by outcome and currency. The other amounts are meaningful only if there is one currency.
    pub outcomes: Vec<OutcomePerformance>,
    /// Whether amounts are in the currency's minor unit, or null if there are no events with a money column.
    pub minor_units: Option<bool>,
    /// The average number of reviews per day.
    pub reviews_a_day: f64,
    pub rules: Vec<RulePerformance>,
    /// The earliest fraudulent events that were accepted.
    pub missed: Vec<ExampleEvent>,
}

/// The numbers of unlabeled events whose outcome is unknown.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UnknownEvents {
    /// The events that were declined, and so cannot be charged back.
    pub stopped: u64,
    /// The events that were sent to review, and have no verdict.
    pub in_review: u64,
    /// The accepted events that are younger than the policy's label delay.
    pub recent: u64,
}

/// The cost of a control group.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ControlGroupTotals {
    pub decisions: u64,
    /// The total amount, or null on overflow.
    pub money: Option<Numeric>,
    /// The number of events labeled as fraud.
    pub frauds: u64,
    /// Their total amount, or null on overflow.
    pub fraud_money: Option<Numeric>,
}

/// The outcomes of a set of matched events. The counts are observed, whereas precision and recall are
/// estimates in which each event of a control group represents several declines.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Accuracy {
    /// The number of matched events labeled as fraud.
    pub frauds: u64,
    pub genuine: u64,
    /// The number of matched events whose outcome is unknown. Precision and recall ignore them.
    pub unknown: u64,
    /// The fraction of matched events that are fraud, or null if no outcome is known.
    pub precision: Option<f64>,
    /// The 95% confidence interval of the precision.
    #[schema(value_type = Option<Vec<f64>>)]
    pub precision_interval: Option<[f64; 2]>,
    /// The fraction of fraudulent events that matched, or null if there are none or no outcome is known.
    pub recall: Option<f64>,
    /// The 95% confidence interval of the recall.
    #[schema(value_type = Option<Vec<f64>>)]
    pub recall_interval: Option<[f64; 2]>,
}

impl Accuracy {
    /// Returns the accuracy of the `matched` subset of `all` events.
    pub fn new(matched: &Counts, all: &Counts) -> Accuracy {
        let (precision, precision_interval) = matched.precision().map(Estimate::rounded).unzip();
        let (recall, recall_interval) = matched.recall(all).map(Estimate::rounded).unzip();
        Accuracy {
            frauds: matched.frauds.count,
            genuine: matched.genuine.count,
            unknown: matched.unknown.count,
            precision,
            precision_interval,
            recall,
            recall_interval,
        }
    }
}

/// The events with one outcome and currency.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct OutcomePerformance {
    pub outcome: String,
    /// The currency, or null if the policy declares none.
    pub currency: Option<String>,
    pub decisions: u64,
    /// The total amount, or null on overflow.
    pub money: Option<Numeric>,
    /// The number of events labeled as fraud.
    pub frauds: u64,
    /// Their total amount, or null on overflow.
    pub fraud_money: Option<Numeric>,
    /// The number of events that are neither fraud nor genuine.
    pub unknown: u64,
}

/// The fraud detection metrics of a set of matched events.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DetectionMetrics {
    /// The number of matched events.
    pub hits: u64,
    /// Their total amount, or null on overflow.
    pub money: Option<Numeric>,
    /// The total amount of the matched fraud, or null on overflow.
    pub fraud_money: Option<Numeric>,
    /// The number of fraudulent events that did not match.
    pub frauds_missed: u64,
    #[serde(flatten)]
    pub accuracy: Accuracy,
}

/// The performance of one rule.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RulePerformance {
    #[serde(flatten)]
    pub metrics: DetectionMetrics,
    pub rule: String,
    /// The rule's reason, with its placeholders. It is null if the rule has none, or is not in the version
    /// that is active or being backtested.
    pub reason: Option<String>,
    /// The number of fraudulent events that no other rule caught.
    pub frauds_alone: u64,
}

/// The events whose action would change from one value to another.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ActionChange {
    /// The actual action.
    pub from: String,
    /// The action under the other rules.
    pub to: String,
    pub decisions: u64,
    /// The total amount, or null on overflow.
    pub money: Option<Numeric>,
    /// The number of distinct entities affected.
    pub entities: usize,
    pub labels: Vec<LabelTotal>,
    /// The earliest of these events.
    pub examples: Vec<ExampleEvent>,
}

/// The totals of the events with one label.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LabelTotal {
    /// The label, or null for unlabeled events.
    pub label: Option<String>,
    pub decisions: u64,
    /// The total amount, or null on overflow.
    pub money: Option<Numeric>,
}

/// A reference to an event.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ExampleEvent {
    /// The event ID, or the decision ID if the event has none.
    pub id: String,
    /// The entity key.
    pub about: String,
    /// The event time.
    pub at: String,
    pub label: Option<String>,
}

/// The number of reviews in each state, and the performance of each reviewer.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReviewQueueStats {
    pub open: u64,
    pub claimed: u64,
    pub closed: u64,
    /// The time of the oldest review that is not closed.
    pub waiting_since: Option<String>,
    pub reviewers: Vec<ReviewerStats>,
}

/// The performance of one reviewer.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReviewerStats {
    pub reviewer: String,
    /// The number of closed reviews.
    pub closed: u64,
    /// The number of fraud verdicts.
    pub frauds: u64,
    /// The number of verdicts that a later label contradicted.
    pub overturned: u64,
    /// The median time from claim to verdict.
    pub median_seconds: Option<i64>,
}
