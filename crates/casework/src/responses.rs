//! The HTTP API's representation of decisions, explanations, entity histories and reviews.
//!
//! [`tollgate_rules::masking`] finds personal values by their serialized field names, so review it when you
//! add or rename a field. It replaces those values with strings, which the field's type must be able to hold.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Number, Value};
use tollgate_rules::model::{ReviewState, json_message};
use utoipa::ToSchema;

/// A number. It is a string if it is masked, or if a double-precision number would lose digits.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Numeric {
    #[schema(value_type = f64)]
    Number(Number),
    Text(String),
}

/// The identity and result of a decision. Personal values are replaced with asterisks unless you have the
/// PERSONAL permission.
#[derive(Default, Debug, Serialize, Deserialize, ToSchema)]
pub struct DecisionFields {
    /// The decision ID.
    pub id: String,
    /// The event ID.
    pub event: Option<String>,
    pub policy: String,
    pub pack: String,
    /// The event's entity keys, by entity name.
    pub about: Map<String, Value>,
    /// The decision time.
    pub at: String,
    /// The event time.
    pub event_at: String,
    /// The action, as the policy names it.
    pub action: String,
    /// The category of the action: `accept`, `review`, `reject` or `block`.
    pub outcome: String,
    /// The risk level that the score maps to.
    pub level: Option<String>,
    /// A value from 0 to 100, or -1 if too few rules could be evaluated. Null if the policy has no score.
    pub score: Option<i16>,
    pub severity: Option<String>,
    /// The percentage of rules that could be evaluated.
    pub coverage: i8,
    /// The reasons of the matched rules.
    pub reasons: Vec<String>,
    /// The advice of the matched rules.
    pub advice: Vec<String>,
}

/// The rules that were in effect for a decision.
#[derive(Default, Debug, Serialize, Deserialize, ToSchema)]
pub struct DecisionRuleset {
    /// The pack version that made the decision.
    pub ruleset: String,
    /// The rules that matched but were suppressed or demoted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub muted: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shadow: Option<ShadowDecision>,
}

/// The result that the shadow rules would have produced.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ShadowDecision {
    /// The pack version that ran in shadow mode.
    pub ruleset: String,
    pub action: String,
    /// The names of the matched rules.
    pub rules: Vec<String>,
}

/// A decision in a list.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DecisionSummary {
    #[serde(flatten)]
    pub decision: DecisionFields,
    /// The names of the matched rules.
    pub rules: Vec<String>,
    #[serde(flatten)]
    pub version: DecisionRuleset,
    /// The reasons that support the outcome. Present only if `reasons` would be misleading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grounds: Option<Vec<String>>,
    /// A description of the event, such as `entry at Harvard`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    /// The value of the policy's money column.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub amount: Option<Numeric>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The event's current label. Only search results have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Whether that label counts as fraud.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_fraud: Option<bool>,
    /// True if the event was imported, so that no rules evaluated it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
}

/// A decision with the evaluation of each rule.
#[derive(Default, Debug, Serialize, Deserialize, ToSchema)]
pub struct DecisionExplanation {
    #[serde(flatten)]
    pub decision: DecisionFields,
    /// All rules of the policy. If `unexplained` is present, only the names of the matched rules.
    pub rules: Vec<ExplainedRule>,
    #[serde(flatten)]
    pub version: DecisionRuleset,
    /// The version number of the ruleset.
    #[serde(rename = "version", skip_serializing_if = "Option::is_none")]
    pub version_number: Option<u32>,
    /// The event's fields.
    #[schema(value_type = Map<String, Value>)]
    pub values: Value,
    /// The reasons that support the outcome. Present only if `reasons` would be misleading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grounds: Option<Vec<String>>,
    /// The action, score and reasons in one sentence.
    pub sentence: String,
    /// Notes on how the action was chosen and on its side effects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// The value of each feature, or null if it was missing.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub features: Map<String, Value>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<ModelExplanation>,
    /// The reason why rule details are unavailable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unexplained: Option<String>,
    /// A description of the event, such as `entry at Harvard`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    /// The built-in checks of a custom procedure that the event passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed: Option<Vec<String>>,
    /// Whether the decision was not stored, and its event was reevaluated with the active rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub judged_again: Option<bool>,
    /// Whether that reevaluation contradicts the recorded outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub judged_otherwise: Option<bool>,
    /// All decisions with this ID, oldest first, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub same_id: Option<Vec<DecisionSummary>>,
    /// The latest events of the policy's first entity at the time of the decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<Vec<HistoryEvent>>,
}

/// The evaluation of a rule, or only its name.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum ExplainedRule {
    Details(RuleExplanation),
    Name(String),
}

/// The evaluation of one rule.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleExplanation {
    pub name: String,
    /// Whether the rule matched, or null if it could not be evaluated.
    pub hit: Option<bool>,
    /// The points that a match adds to the score.
    pub points: i64,
    pub action: Option<String>,
    pub reason: Option<String>,
    /// The customer-facing message.
    pub customer: Option<String>,
    #[serde(rename = "advise")]
    pub advice: Option<String>,
    /// The source text of the condition.
    pub when: String,
    pub parts: Vec<ConditionExplanation>,
    /// True if the rule matched but another rule took precedence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overruled: bool,
    /// True if the rule counts as a match although it could not be evaluated, as after an overflow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overflows: bool,
}

/// The evaluation of one operand of a condition's `&&` and `||` operators.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ConditionExplanation {
    /// The source text.
    pub text: String,
    /// The result, or null if a required value was missing.
    pub holds: Option<bool>,
    /// The inputs, as pairs of source text and value. A missing value is `?`.
    #[schema(value_type = Vec<Vec<String>>)]
    pub seen: Vec<(String, String)>,
}

/// A model's score for one event.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ModelExplanation {
    pub name: String,
    /// The score, or `?` if it could not be computed.
    pub score: String,
    /// The inputs, as pairs of source text and value. A missing value is `?`.
    #[schema(value_type = Vec<Vec<String>>)]
    pub inputs: Vec<(String, String)>,
    /// The inputs that affected the score most, in descending order of magnitude. Absent if they cannot be
    /// computed, or if any input is masked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contributions: Option<Vec<Contribution>>,
    /// The method of `contributions`: `tree_shap` (exact) or `tree_path` (approximate), both in units of the
    /// trees' raw output, or `sampled_shapley` (an estimate in units of the score).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
}

/// The effect of one input on a model's score.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Contribution {
    /// The source text of the input.
    pub input: String,
    /// The value of the input, or `?` if it was missing.
    pub value: String,
    /// The effect, which is positive if the input raised the score.
    #[serde(deserialize_with = "nan_if_null")]
    pub contribution: f64,
}

/// Deserializes a number that may not be finite, which JSON represents as null.
pub fn nan_if_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or(f64::NAN))
}

/// An entity's row, balances and events in one policy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityHistoryPage {
    /// The entity name, such as `card`.
    pub kind: String,
    pub pack: String,
    pub policy: String,
    /// A custom procedure's description of the entity.
    pub description: Option<String>,
    /// The entity's current row.
    pub row: Option<Map<String, Value>>,
    /// The balance in each ledger.
    #[schema(value_type = Map<String, Numeric>)]
    pub ledgers: Map<String, Value>,
    /// The events, newest first.
    pub events: Vec<HistoryEvent>,
    /// The `before` parameter for the next page, or null if this is the last page.
    pub before: Option<String>,
    /// The statement that creates the entity's index. Present only if events may be missing without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_index: Option<String>,
}

/// An event in an entity's history. `pack`, `policy`, `ruleset`, `reasons` and `rules` are present only while
/// its decision is retained.
#[derive(Default, Debug, Serialize, Deserialize, ToSchema)]
pub struct HistoryEvent {
    /// The event time.
    pub at: Option<String>,
    /// The decision ID.
    pub id: Option<String>,
    pub action: Option<String>,
    pub score: Option<Numeric>,
    pub level: Option<String>,
    /// The event's current row.
    #[schema(value_type = Map<String, Value>)]
    pub values: Value,
    /// A description of the event, such as `entry at Harvard`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pack: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The reasons that support the outcome. Present only if `reasons` would be misleading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grounds: Option<Vec<String>>,
    /// The pack version that made the decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ruleset: Option<String>,
    /// The category of the action. Null if the policy does not define the action, and absent if the event was
    /// not decided.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub outcome: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reasons: Option<Vec<String>>,
    /// The names of the matched rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<String>>,
}

/// Deserializes a field for which null differs from absence.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// Reviews, oldest first.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReviewPage {
    pub reviews: Vec<Review>,
}

/// A decision in the manual review queue.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Review {
    /// The decision ID.
    pub id: String,
    /// The ID of the review's case.
    pub case_id: Option<String>,
    /// The decision time.
    pub at: String,
    /// The deadline for the review.
    pub due: String,
    /// The event's amount.
    pub money: Option<Numeric>,
    pub currency: Option<String>,
    pub state: Option<ReviewState>,
    /// The user who claimed or closed the review.
    pub reviewer: Option<String>,
    pub verdict: Option<String>,
    pub note: Option<String>,
    /// The decision, or null if it is no longer retained.
    pub decision: Option<DecisionSummary>,
}

json_message!(ReviewPage);
