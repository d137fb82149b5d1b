//! Writes verdicts and findings to the built-in streams, in the transaction that causes them.

use super::{
    stored_decision::{IdentifiedDecision, StoredDecision},
    system_tables::{Partitions, decision_in},
};
use crate::model::{DecisionId, Policies, Policy, clip, decision_id, hex, text_of};
use tollgate_procedures::{abort::Abort, builtin::tables::Tables, transaction::Tx};
use tollgate_schema::{
    catalog::{FINDINGS_STREAM, VERDICTS_STREAM},
    value::Value,
};
use tollgate_storage::{dynamic, typed::Access};

/// The maximum number of rows that a partition of a built-in stream retains once they are delivered.
pub const ROWS_MAX: u64 = 100_000;
/// The maximum age of a delivered row in a built-in stream: 30 days.
pub const RETENTION_US: i64 = 30 * 86_400_000_000;

/// Returns the names of the built-in streams to which these policies can write.
pub fn streams_in_use(policies: &Policies) -> Vec<&'static str> {
    let has_reviews = policies.iter().any(|policy| policy.outputs.reviews_per_day.is_some());
    let has_findings = policies.iter().any(|policy| {
        policy.has_follow_ups() || policy.trigger.schedule.is_some() || policy.outputs.alerts_if_late
    });

    let mut streams = Vec::new();
    if has_reviews {
        streams.push(VERDICTS_STREAM);
    }
    if has_findings {
        streams.push(FINDINGS_STREAM);
    }
    streams
}

/// Publishes the verdict of a review that this transaction has just closed.
pub fn publish_verdict(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    partition: usize,
    id: &DecisionId,
    case_id: Option<&str>,
) -> Result<(), Abort> {
    let mut tx = partitions.at(partition);
    let decided = decision_in(&policy.event, &policy.sources, tx.store(), id)?;
    let Some(review) = tx.read().tollgate_reviews().get(id) else { return Ok(()) };
    let is_fraud =
        policy.event.is_fraud(review.verdict().map(|verdict| policy.event.canonical_label(verdict)));
    let details =
        [cell(review.verdict()), Value::TinyInt(is_fraud.into()), cell(review.reviewer()), cell(case_id)];

    append(
        policy,
        &mut tx,
        VERDICTS_STREAM,
        (partition, Some(id)),
        decided.as_ref().map_or((&[], ""), |decided| subject(&decided.decision)),
        details,
    )
}

/// Publishes a finding. `kind` is `delayed`, `scheduled` or `late_event`.
pub(crate) fn publish_finding(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    partition: usize,
    IdentifiedDecision { id, decision }: &IdentifiedDecision<'_>,
    kind: &str,
) -> Result<(), Abort> {
    debug_assert!(matches!(kind, "delayed" | "scheduled" | "late_event"), "unknown kind of finding");

    let finding = &decision.evaluation;
    let rules = Value::Varchar(finding.rules.join(","));
    let details =
        [kind.into(), cell(finding.severity.as_deref()), rules, cell(Some(finding.reasons.joined()))];

    // A scheduled run stores no decision that the ID could refer to.
    let id = policy.trigger.schedule.is_none().then_some(id);
    append(
        policy,
        &mut partitions.at(partition),
        FINDINGS_STREAM,
        (partition, id),
        subject(decision),
        details,
    )
}

/// Publishes a finding of the kind `failed`, for an event or entity whose rules will not be evaluated. It
/// omits the error, which can quote personal data.
pub(crate) fn publish_failure(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    id: Option<&DecisionId>,
    values: &[Value],
) -> Result<(), Abort> {
    let home = partitions.index_of(&values[policy.event.home]);
    let reason = format!("rule {} could not be evaluated; see the server log", rule_names(policy));
    let details = ["failed".into(), Value::Null, "".into(), cell(Some(&reason))];
    append(policy, &mut partitions.at(home), FINDINGS_STREAM, (home, id), (values, ""), details)
}

/// Lists the rules that can have caused a failure.
pub(super) fn rule_names(policy: &Policy) -> String {
    Vec::from_iter(policy.logic.rules.iter().map(|rule| rule.name.as_str())).join(" or ")
}

/// Returns the event's values and the action.
fn subject<'a>(decision: &'a StoredDecision<'_>) -> (&'a [Value], &'a str) {
    (&decision.event, &decision.evaluation.action)
}

fn cell(text: Option<&str>) -> Value {
    text.map_or(Value::Null, |text| clip(text).into())
}

/// Appends a row with the columns that both streams share, followed by `details`.
fn append(
    policy: &Policy,
    tx: &mut Tx<'_>,
    stream: &str,
    (partition, id): (usize, Option<&DecisionId>),
    (values, action): (&[Value], &str),
    details: [Value; 4],
) -> Result<(), Abort> {
    debug_assert!([VERDICTS_STREAM, FINDINGS_STREAM].contains(&stream), "not a built-in stream");

    let catalog = tx.store().catalog();
    let event = &policy.event;
    let now_us = tx.now_us();
    let Some(table) = catalog.find(stream) else { return Ok(()) };

    let id = id.map(hex);

    // The partition and offset distinguish the messages of one transaction.
    let offset = tx.store().stream_bounds(table).1;
    let message = decision_id(stream, &format!("{partition} {offset} {now_us} {id:?}"));
    let value = |index: Option<usize>| cell(index.and_then(|index| text_of(values.get(index)?)).as_deref());

    // EVENT_ID is never masked, because applications need it.
    let is_public = |index: &usize| {
        event.column_of(*index).is_none_or(|column| !catalog.table(event.table).columns[column].personal)
    };
    let entity = policy.sources.entities.first();

    let mut row = vec![
        Value::Varchar(format!("msg_{}", hex(&message))),
        cell(id.as_deref()),
        value(event.id.filter(is_public)),
        cell(Some(&policy.id.pack)),
        cell(Some(&policy.id.name)),
        cell(entity.map(|entity| entity.name.as_str())),
        value(entity.map(|entity| entity.value)),
        cell(Some(action).filter(|action| !action.is_empty())),
    ];
    row.extend(details);
    Ok(dynamic::insert(tx.store_mut(), table, &row, now_us)?)
}
