//! Decision retention. A decision, its labels and its review are retained as long as the event's row. That
//! table's TTL may have changed since the decision, so a row's `EXPIRES` column applies only when no policy
//! recognizes the event anymore. The caller deletes the rows.

use super::{
    stored_decision::{DecisionHeader, StoredDecision},
    system_tables::IndexKey,
};
use crate::model::{ColumnSource, EventTable, NEVER_US, Policies, Policy, SystemTables};
use std::sync::Arc;
use tollgate_procedures::builtin::tables::{
    TollgateDecisions, TollgateDecisionsRef, TollgateLabels, TollgateLabelsRef, TollgateReviews,
    TollgateReviewsRef,
};
use tollgate_schema::{
    catalog::{Catalog, TableId, Ttl},
    row::RowRef,
    value::Value,
};
use tollgate_storage::Store;

/// An event that is older than its table's TTL when it comes loses its row at once. It is known for an hour
/// all the same, so that a caller who tries again is not judged twice.
const RETRY_US: i64 = 3_600_000_000;

/// When all goes that is kept about an event. A caller who dates an event back escapes neither its
/// review nor its timers.
pub(crate) fn expiry_us(policy: &Policy, decision: &StoredDecision<'_>) -> i64 {
    let Some(ttl) = &policy.event.ttl else { return NEVER_US };
    let is_open = policy.has_follow_ups() || policy.outputs.is_reviewed(decision.judgement.outcome);
    let at_least_us = if is_open { ttl.period_us } else { ttl.period_us.min(RETRY_US) };
    let of_row = row_expiry_us(&policy.event, ttl, decision.at_us, decision.decided_us, |value| {
        decision.event.get(value).cloned().unwrap_or(Value::Null)
    });
    of_row.max(decision.decided_us.saturating_add(at_least_us))
}

/// When an event's row goes, if nobody changes it. `value_of` gives the event's values.
fn row_expiry_us(
    event_table: &EventTable,
    ttl: &Ttl,
    at_us: i64,
    decided_us: i64,
    value_of: impl FnOnce(usize) -> Value,
) -> i64 {
    let from_us = match event_table.fills.get(ttl.column) {
        Some(&ColumnSource::Value(value)) if value == event_table.time => Some(at_us),
        Some(&ColumnSource::Value(value)) => match value_of(value) {
            Value::Timestamp(time_us) => Some(time_us),
            // The column is younger than the decision.
            Value::Null if event_table.is_ttl_from_now => Some(decided_us),
            other => other.as_integer().map(|count| count.saturating_mul(ttl.unit_us)),
        },
        Some(ColumnSource::Told(_)) => Some(decided_us),
        Some(ColumnSource::Default) | None => event_table.is_ttl_from_now.then_some(decided_us),
    };
    from_us.map_or(NEVER_US, |from_us| from_us.saturating_add(ttl.period_us))
}

/// Whether a decision about an event of this policy's table had to go before that time. One that can't be
/// read is of a later release, and stays.
fn has_expired(policy: &Policy, head: &DecisionHeader<'_>, bytes: &[u8], cutoff_us: i64) -> bool {
    let Some(ttl) = &policy.event.ttl else { return false };
    let value_of = |value| head.value_at(&policy.event, value).unwrap_or(Value::Null);
    // Most are told by their head, which is much cheaper to read.
    row_expiry_us(&policy.event, ttl, head.at_us, head.decided_us, value_of) < cutoff_us
        && StoredDecision::read(bytes).is_ok_and(|mut decision| {
            decision.fit(&policy.event);
            expiry_us(policy, &decision) < cutoff_us
        })
}

/// Whether a decision is about an event of this policy's table, under whatever names of policy and pack
/// it was made. Only an event with an id of its own tells that: the decision's is made of both.
pub(crate) fn has_event_of(event_table: &EventTable, id: &[u8], head: &DecisionHeader<'_>) -> bool {
    let event = event_table.id.and_then(|value| head.value_at(event_table, value).ok());
    event.is_some_and(|event| !event.is_null() && event_table.decision_id(&event.to_string()) == id)
}

#[derive(Clone, Copy)]
enum RecordKind {
    Decision,
    Label,
    Review,
}

/// An expiry check for the rows of the decision, label or review table.
pub struct DecisionRetention<'a> {
    store: &'a Store,
    kept: RecordKind,
    decisions: TableId,
    /// `None` while the registry lags behind a schema change. Nothing expires until it catches up.
    policies: Option<Vec<&'a Policy>>,
    /// The shortest TTL among the policies' tables, in microseconds.
    shortest_us: i64,
}

impl<'a> DecisionRetention<'a> {
    /// Returns `None` for other tables, whose rows expire by their TTL alone. `compiled_for` is the catalog
    /// that `policies` were compiled against.
    pub fn of(
        table: TableId,
        store: &'a Store,
        policies: &'a Policies,
        compiled_for: &Arc<Catalog>,
    ) -> Option<DecisionRetention<'a>> {
        let catalog = store.catalog();
        let tables = catalog.table(table).is_internal().then(|| SystemTables::new(catalog))?;
        let kinds = [
            (TollgateDecisions::ID, RecordKind::Decision),
            (TollgateLabels::ID, RecordKind::Label),
            (TollgateReviews::ID, RecordKind::Review),
        ];
        let (_, kept) = kinds.into_iter().find(|(id, _)| tables.number(*id) == table)?;
        let is_current = Arc::ptr_eq(catalog, compiled_for) || catalog == compiled_for;
        let policies = policies.iter().filter(|policy| policy.keeps_decisions());
        let shortest_us =
            policies.clone().filter_map(|policy| Some(policy.event.ttl.as_ref()?.period_us)).min();
        Some(DecisionRetention {
            store,
            kept,
            decisions: tables.number(TollgateDecisions::ID),
            policies: is_current.then(|| policies.map(Arc::as_ref).collect()),
            shortest_us: shortest_us.unwrap_or(i64::MAX),
        })
    }

    /// Whether a row of the table had to go before that time, in microseconds since 1970.
    pub fn has_expired(&self, row: RowRef<'_>, cutoff_us: i64) -> bool {
        let Some(policies) = &self.policies else { return false };
        // A walk looks at every row again and again, and these two times lie in the fixed part. So after a
        // shorter TTL a row that was written long after its event goes late.
        let is_suspect =
            |at_us: i64, expires_us: i64| expires_us.min(at_us.saturating_add(self.shortest_us)) < cutoff_us;
        let decision_has_expired = |row: TollgateDecisionsRef<'_>| {
            let head = DecisionHeader::read(row.decision()).ok();
            let by_policy = head.and_then(|head| {
                let namesake =
                    policies.iter().find(|it| it.id.name == head.policy && it.id.pack == head.pack);
                // The policy of that name may have another table now.
                let mut all = namesake.into_iter().chain(policies);
                let policy = all.find(|it| has_event_of(&it.event, row.id(), &head)).or(namesake)?;
                Some(has_expired(policy, &head, row.decision(), cutoff_us))
            });
            by_policy.unwrap_or(row.expires() < cutoff_us)
        };
        let goes_with_decision = |id: &[u8]| {
            let found = IndexKey::of(id).find(self.store, self.decisions);
            found.is_none_or(|row| decision_has_expired(row.into()))
        };
        match self.kept {
            RecordKind::Decision => {
                let row = TollgateDecisionsRef::from(row);
                is_suspect(row.at(), row.expires()) && decision_has_expired(row)
            }
            RecordKind::Label => {
                let row = TollgateLabelsRef::from(row);
                is_suspect(row.at(), row.expires()) && goes_with_decision(row.id())
            }
            RecordKind::Review => {
                let row = TollgateReviewsRef::from(row);
                is_suspect(row.at(), row.expires()) && goes_with_decision(row.id())
            }
        }
    }
}
