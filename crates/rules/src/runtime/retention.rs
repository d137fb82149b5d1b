//! Expiry checks for decisions, labels and reviews. The caller deletes the expired rows.
//!
//! These rows are retained as long as the event's row. The event table's TTL can change, so the expiry time
//! is computed from the current TTL. The stored `EXPIRES` column is the fallback for decisions whose policy
//! no longer exists.

use super::{
    stored_decision::{DecisionHeader, StoredDecision},
    system_tables::IndexKey,
};
use crate::model::{ColumnSource, EventTable, NEVER_US, Policies, Policy, SystemTables};
use std::{collections::BTreeSet, sync::Arc};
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

/// The minimum retention of a decision. The row of an event older than the table's TTL expires immediately,
/// but retries must still be detected.
const RETRY_US: i64 = 3_600_000_000;

/// Returns the expiry time of a decision and its related rows. Backdating an event does not cut short its
/// review or timers.
pub fn expiry_us(policy: &Policy, decision: &StoredDecision<'_>) -> i64 {
    let Some(ttl) = &policy.event.ttl else { return NEVER_US };
    let is_open = policy.has_follow_ups() || policy.outputs.is_reviewed(decision.evaluation.outcome);
    let at_least_us = if is_open { ttl.period_us } else { ttl.period_us.min(RETRY_US) };
    let row_expiry = row_expiry_us(&policy.event, ttl, decision.at_us, decision.decided_us, |value| {
        decision.event.get(value).cloned().unwrap_or(Value::Null)
    });
    row_expiry.max(decision.decided_us.saturating_add(at_least_us))
}

/// Returns the expiry time of an event's row, assuming it is not updated. `value_of` looks up event values by
/// index.
fn row_expiry_us(
    event_table: &EventTable,
    ttl: &Ttl,
    at_us: i64,
    decided_us: i64,
    value_of: impl FnOnce(usize) -> Value,
) -> i64 {
    let from_us = match event_table.column_sources.get(ttl.column) {
        Some(&ColumnSource::Value(value)) if value == event_table.time => Some(at_us),
        Some(&ColumnSource::Value(value)) => match value_of(value) {
            Value::Timestamp(time_us) => Some(time_us),
            // The column was added after the decision.
            Value::Null if event_table.is_ttl_from_now => Some(decided_us),
            other => other.as_integer().map(|count| count.saturating_mul(ttl.unit_us)),
        },
        Some(ColumnSource::Output(_)) => Some(decided_us),
        Some(ColumnSource::Default) | None => event_table.is_ttl_from_now.then_some(decided_us),
    };

    from_us.map_or(NEVER_US, |from_us| from_us.saturating_add(ttl.period_us))
}

/// Returns the expiry time of a decision on the policy's table, or a lower bound if that is at least
/// `cutoff_us`. A decision that cannot be decoded is assumed to come from a newer release and is retained.
fn earliest_expiry_us(policy: &Policy, header: &DecisionHeader<'_>, bytes: &[u8], cutoff_us: i64) -> i64 {
    let Some(ttl) = &policy.event.ttl else { return NEVER_US };
    let value_of = |value| header.value_at(&policy.event, value).unwrap_or(Value::Null);

    // The header rules out most decisions and is much cheaper to decode.
    let row_expiry_us = row_expiry_us(&policy.event, ttl, header.at_us, header.decided_us, value_of);
    if row_expiry_us >= cutoff_us {
        return row_expiry_us;
    }

    StoredDecision::read(bytes).map_or(NEVER_US, |mut decision| {
        decision.adapt_to(&policy.event);
        expiry_us(policy, &decision)
    })
}

/// Returns whether a decision belongs to an event in this table, even if the policy or pack was renamed. This
/// requires an event ID, because the decision ID is derived from the table name and the event ID.
pub fn belongs_to_table(event_table: &EventTable, id: &[u8], header: &DecisionHeader<'_>) -> bool {
    let event = event_table.id.and_then(|value| header.value_at(event_table, value).ok());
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
    kind: RecordKind,
    decisions: TableId,
    /// `None` if the policies have not yet been recompiled after a schema change. Nothing expires until they
    /// are.
    policies: Option<Vec<&'a Policy>>,
    /// The shortest TTL among the policies' tables, in microseconds.
    shortest_us: i64,
}

impl<'a> DecisionRetention<'a> {
    /// Returns `None` for other tables, whose rows expire by their TTL alone. `compiled_for` is the catalog
    /// that `policies` were compiled against.
    pub fn for_table(
        table: TableId,
        store: &'a Store,
        policies: &'a Policies,
        compiled_for: &Arc<Catalog>,
    ) -> Option<DecisionRetention<'a>> {
        let catalog = store.catalog();
        if !catalog.table(table).is_internal() {
            return None;
        }

        let tables = SystemTables::new(catalog);
        let kinds = [
            (TollgateDecisions::ID, RecordKind::Decision),
            (TollgateLabels::ID, RecordKind::Label),
            (TollgateReviews::ID, RecordKind::Review),
        ];
        let (_, kind) = kinds.into_iter().find(|(id, _)| tables.table_id(*id) == table)?;

        let is_current = Arc::ptr_eq(catalog, compiled_for) || catalog == compiled_for;
        let policies = policies.iter().filter(|policy| policy.stores_decisions());
        let shortest_us =
            policies.clone().filter_map(|policy| Some(policy.event.ttl.as_ref()?.period_us)).min();

        Some(DecisionRetention {
            store,
            kind,
            decisions: tables.table_id(TollgateDecisions::ID),
            policies: is_current.then(|| policies.map(Arc::as_ref).collect()),
            shortest_us: shortest_us.unwrap_or(i64::MAX),
        })
    }

    /// Returns the usual distances from the time by which rows are ordered on disk to their expiry, and the
    /// shortest possible distance if that differs. Returns `None` until the policies are recompiled.
    pub fn lags_us(&self) -> Option<(Vec<i64>, Option<i64>)> {
        let ttls =
            self.policies.as_ref()?.iter().filter_map(|policy| Some(policy.event.ttl.as_ref()?.period_us));
        Some(match self.kind {
            RecordKind::Decision => {
                (BTreeSet::from_iter(ttls).into_iter().collect(), Some(self.shortest_us.min(RETRY_US)))
            }
            RecordKind::Label | RecordKind::Review => {
                (vec![0], (self.shortest_us < i64::MAX).then_some(i64::MIN))
            }
        })
    }

    /// Returns whether a row expired before `cutoff_us`, in microseconds since the Unix epoch.
    pub fn has_expired(&self, row: RowRef<'_>, cutoff_us: i64) -> bool {
        self.earliest_expiry_us(row, cutoff_us) < cutoff_us
    }

    /// Returns a lower bound on a row's expiry time, which is below `cutoff_us` only if the row has expired.
    pub fn earliest_expiry_us(&self, row: RowRef<'_>, cutoff_us: i64) -> i64 {
        let Some(policies) = &self.policies else { return cutoff_us };
        // The TTL scan visits every row repeatedly, so start with a cheap check of the row's write time and
        // stored expiry time. This check ignores the event time. If the TTL is shortened, a row that was
        // written long after its event may therefore outlive the event's row.
        let not_before = |at_us: i64, expires_us: i64| {
            let bound_us = expires_us.min(at_us.saturating_add(self.shortest_us));
            (bound_us >= cutoff_us).then_some(bound_us)
        };

        let decision_expiry = |row: TollgateDecisionsRef<'_>| {
            let header = DecisionHeader::read(row.decision()).ok();
            let by_policy = header.and_then(|header| {
                let same_name = policies
                    .iter()
                    .find(|policy| policy.id.name == header.policy && policy.id.pack == header.pack);

                // The policy with this name may now use a different table.
                let mut candidates = same_name.into_iter().chain(policies);
                let policy = candidates
                    .find(|policy| belongs_to_table(&policy.event, row.id(), &header))
                    .or(same_name)?;
                Some(earliest_expiry_us(policy, &header, row.decision(), cutoff_us))
            });

            by_policy.unwrap_or(row.expires())
        };

        // A label or review expires with its decision, or at once if the decision is gone.
        let expiry_by_id = |id: &[u8]| {
            let found = IndexKey::new(id).find(self.store, self.decisions);
            found.map_or(i64::MIN, |row| decision_expiry(row.into()))
        };

        match self.kind {
            RecordKind::Decision => {
                let row = TollgateDecisionsRef::from(row);
                not_before(row.at(), row.expires()).unwrap_or_else(|| decision_expiry(row))
            }
            RecordKind::Label => {
                let row = TollgateLabelsRef::from(row);
                not_before(row.at(), row.expires()).unwrap_or_else(|| expiry_by_id(row.id()))
            }
            RecordKind::Review => {
                let row = TollgateReviewsRef::from(row);
                not_before(row.at(), row.expires()).unwrap_or_else(|| expiry_by_id(row.id()))
            }
        }
    }
}
