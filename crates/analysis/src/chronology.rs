//! The input of a backtest: decisions, labels, and list and ledger changes in chronological order.
//! Transaction timestamps increase strictly within a partition, so sorting by them restores the execution
//! order. Imported events are ordered by event time, and then by the order of their import.

use crate::{HistorySnapshot, Period, Progress, rows_of};
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use smallvec::SmallVec;
use std::{
    cmp::Ordering,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        TollgateDecisions, TollgateDecisionsRef, TollgateFormerEntries, TollgateFormerEntriesRef,
        TollgateLabels, TollgateLabelsRef, TollgateLedgers, TollgateLedgersRef, TollgateLists,
        TollgateListsRef,
    },
};
use tollgate_rules::{
    Policy,
    model::{DecisionId, Ruleset, text_of},
    runtime::{
        inputs::encoded,
        lists,
        stored_decision::{DecisionExtras, DecisionHeader},
        system_tables::id_of,
    },
};
use tollgate_schema::{catalog::TableId, row::RowRef, types::VARCHAR_DEFAULT, value::Value};
use tollgate_storage::{KeyTag, prefetch_bytes};

/// A reference to a stored decision. A backtest holds one per decision, so the struct is kept small: large
/// allocations add latency to live calls.
pub(crate) struct PastDecision<'v> {
    pub(crate) decided_us: i64,
    /// The variable-length part of the row: the ID and the encoded decision.
    pub(crate) strings: &'v [u8],
    /// The index of the policy.
    pub(crate) policy: u16,
    /// The key tag of the first entity, for prefetching.
    pub(crate) key: KeyTag,
    /// Whether to reevaluate the decision. Other decisions only contribute their event rows.
    pub(crate) is_in_period: bool,
}

impl<'v> PastDecision<'v> {
    pub(crate) fn id(&self) -> DecisionId {
        id_of(self.row().id())
    }

    pub(crate) fn bytes(&self) -> &'v [u8] {
        self.row().decision()
    }

    /// Reconstructs the row, with both timestamp columns set to zero.
    fn row(&self) -> TollgateDecisionsRef<'v> {
        RowRef { fixed: &[0; 2 * size_of::<i64>()], tail: self.strings }.into()
    }
}

/// A change to a list or ledger. At equal timestamps, changes apply in variant order.
#[derive(Clone, Copy)]
pub(crate) enum Change<'v> {
    Unlist { list: &'v str, entry: &'v str },
    List { list: &'v str, entry: &'v str, until: Option<i64> },
    LedgerEntry(RowRef<'v>),
    Revocation(TollgateLedgersRef<'v>),
}

#[derive(Default)]
pub(crate) struct Chronology<'v> {
    pub(crate) decisions: Vec<PastDecision<'v>>,
    pub(crate) changes: Vec<(i64, Change<'v>)>,
    /// The rows of the label table, each with the index of its decision, sorted by that index and by time.
    pub(crate) labels: Vec<(usize, TollgateLabelsRef<'v>)>,
    /// Whether any decision has its own label log.
    pub(crate) has_label_logs: bool,
    /// Whether the original decisions are to be reproduced. They saw imported events only after the import.
    pub(crate) is_verification: bool,
    /// The number of imported events.
    pub(crate) imported: usize,
    /// The number of imported events whose labels all lack a time.
    pub(crate) without_label_time: usize,
    /// The rulesets that made decisions in the period.
    pub(crate) rulesets: FxHashSet<Ruleset>,
    /// A digest of the events that have stored decisions, per table.
    pub(crate) digests: FxHashMap<TableId, EventDigest>,
}

/// An order-independent digest of event fingerprints, for comparing two lists without sorting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventDigest {
    pub(crate) count: usize,
    sum: u64,
}

impl EventDigest {
    pub(crate) fn add(&mut self, fingerprint: (i64, u64)) {
        // Avoid the Fx hasher here: a sum of Fx hashes stays the same when two events swap their timestamps.
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(fingerprint);
        (self.count, self.sum) = (self.count + 1, self.sum.wrapping_add(hash));
    }
}

/// Returns a fingerprint of an event's timestamp and first entity, which is used to match rows with
/// decisions.
pub(crate) fn event_fingerprint(policy: &Policy, at_us: i64, key: &Value) -> (i64, u64) {
    let key = match key.as_integer() {
        Some(number) => number as u64,
        None => FxBuildHasher.hash_one(text_of(key)),
    };
    (at_us, FxBuildHasher.hash_one((policy.event.table, key)))
}

/// Returns a comparator by `key` that yields periodically. Sorting millions of items takes about a second and
/// must not starve live decisions.
pub(crate) fn paced<T, K: Ord>(
    progress: &mut dyn Progress,
    key: impl Fn(&T) -> K,
) -> impl FnMut(&T, &T) -> Ordering {
    let mut comparisons = 0_u8;
    move |one, other| {
        comparisons = comparisons.wrapping_add(1);
        if comparisons == 0 {
            progress.pace();
        }
        key(one).cmp(&key(other))
    }
}

impl<'v> Chronology<'v> {
    pub(crate) fn new(
        snapshot: &HistorySnapshot<'v>,
        shared: &SharedHistory<'v>,
        policies: &[&Policy],
        period: &Period,
        is_verification: bool,
        progress: &mut dyn Progress,
    ) -> Result<Chronology<'v>, Abort> {
        let mut chronology =
            Chronology { changes: shared.lists.clone(), is_verification, ..Chronology::default() };
        // Reserve the maximum up front. Untouched pages use no memory, and growing would copy repeatedly.
        chronology.decisions.reserve_exact(snapshot.decisions());
        snapshot.visit_decisions(progress, |row| {
            let (strings, row) = (row.tail, TollgateDecisionsRef::from(row));
            let decision = DecisionHeader::read(row.decision())?;
            let Some(position) = policy_position(policies, &decision) else { return Ok(()) };
            let (policy, DecisionExtras { import, labels, .. }) = (policies[position], decision.extras()?);
            chronology.has_label_logs |= !labels.is_empty();
            chronology.imported += usize::from(import.is_some());
            let lacks_time = !labels.is_empty() && labels.iter().all(|label| label.known_us.is_none());
            chronology.without_label_time += usize::from(import.is_some() && lacks_time);
            let (decided_us, is_in_period) = match import.filter(|_| is_verification) {
                Some(import) => (if import.is_adopted { 0 } else { import.imported_us }, false),
                None => (row.at(), period.contains(&decision.at_us)),
            };
            let key = &decision.value_at(&policy.event, policy.home())?;
            let fingerprint = event_fingerprint(policy, decision.at_us, key);
            chronology.digests.entry(policy.event.table).or_default().add(fingerprint);
            let key = key
                .as_integer()
                .map_or_else(|| KeyTag::of_encoded(&encoded(key, VARCHAR_DEFAULT)), KeyTag::of_integer);
            chronology.rulesets.extend(is_in_period.then_some(decision.ruleset));
            let policy = position as u16;
            chronology.decisions.push(PastDecision { decided_us, strings, policy, key, is_in_period });
            Ok(())
        })?;
        // Live decisions with equal timestamps are in different partitions, so their order does not matter.
        chronology
            .decisions
            .sort_unstable_by(paced(progress, |decision: &PastDecision<'_>| decision.decided_us));
        if chronology.imported > 0 {
            for ties in chronology.decisions.chunk_by_mut(|one, other| one.decided_us == other.decided_us) {
                ties.sort_by_cached_key(|decision| {
                    progress.pace();
                    DecisionHeader::read(decision.bytes()).ok()?.extras().ok()?.import
                });
            }
        }
        chronology.add_labels(snapshot, progress);
        chronology
            .labels
            .sort_unstable_by(paced(progress, |(position, label): &(usize, TollgateLabelsRef<'_>)| {
                (*position, label.at())
            }));
        chronology.add_ledgers(snapshot, shared, &policies[0].id.pack);
        let order = |(at_us, change): &(i64, Change<'_>)| (*at_us, !matches!(change, Change::Unlist { .. }));
        chronology.changes.sort_by(paced(progress, order));
        Ok(chronology)
    }

    /// Returns the event fingerprint of each decision.
    pub(crate) fn fingerprints(
        &self,
        policies: &[&Policy],
        progress: &mut dyn Progress,
    ) -> Result<Vec<(i64, u64)>, Abort> {
        let mut fingerprints = Vec::with_capacity(self.decisions.len());
        for (_, decision) in self.with_prefetch() {
            progress.step()?;
            let (policy, header) =
                (policies[usize::from(decision.policy)], DecisionHeader::read(decision.bytes())?);
            fingerprints.push(event_fingerprint(
                policy,
                header.at_us,
                &header.value_at(&policy.event, policy.home())?,
            ));
        }
        Ok(fingerprints)
    }

    /// Enumerates the decisions while prefetching the row data of upcoming ones.
    fn with_prefetch(&self) -> impl Iterator<Item = (usize, &PastDecision<'v>)> {
        const AHEAD: usize = 8;
        self.decisions.iter().enumerate().inspect(|(position, _)| {
            self.decisions.get(position + AHEAD).into_iter().for_each(|next| prefetch_bytes(next.strings));
        })
    }

    fn add_labels(&mut self, snapshot: &HistorySnapshot<'v>, progress: &mut dyn Progress) {
        let [labels, decisions] =
            [TollgateLabels::ID, TollgateDecisions::ID].map(|id| snapshot.tables.table_id(id));
        let ids = snapshot.rows(labels).map(|row| id_of(TollgateLabelsRef::from(row).id()));
        let mut positions: FxHashMap<_, SmallVec<[usize; 2]>> = ids.map(|id| (id, SmallVec::new())).collect();
        if positions.is_empty() {
            return;
        }
        for (position, decision) in self.with_prefetch() {
            progress.pace();
            positions.get_mut(&decision.id()).into_iter().for_each(|known| known.push(position));
        }
        // An ID can occur in several partitions. A label belongs to the decision in its own partition.
        let is_shared = |row: &RowRef<'_>| {
            positions.get(TollgateDecisionsRef::from(*row).id()).is_some_and(|all| all.len() > 1)
        };
        let has_shared_ids = positions.values().any(|all| all.len() > 1);
        for partition in snapshot.snapshots {
            let local =
                rows_of(partition, decisions).take_while(|_| has_shared_ids).inspect(|_| progress.pace());
            let local: FxHashSet<&[u8]> = local.filter(is_shared).map(|row| row.tail).collect();
            for label in rows_of(partition, labels).map(TollgateLabelsRef::from) {
                let all = &positions[label.id()];
                let matching =
                    all.iter().find(|at| all.len() == 1 || local.contains(self.decisions[**at].strings));
                self.labels.extend(matching.map(|position| (*position, label)));
            }
        }
    }

    fn add_ledgers(&mut self, snapshot: &HistorySnapshot<'v>, shared: &SharedHistory<'_>, pack: &str) {
        for row in snapshot.system_rows(TollgateLedgers::ID) {
            let entry = TollgateLedgersRef::from(row);
            if shared.is_replayed(entry.at(), entry.decision().map(id_of)) {
                self.changes.extend(entry.revoked_at().map(|at_us| (at_us, Change::Revocation(entry))));
            } else if entry.ledger().split('.').next() == Some(pack) {
                self.changes.push((entry.at(), Change::LedgerEntry(row)));
            }
        }
    }
}

fn policy_position(policies: &[&Policy], decision: &DecisionHeader<'_>) -> Option<usize> {
    policies.iter().position(|policy| policy.id.name == decision.policy && policy.id.pack == decision.pack)
}

/// The history that all per-partition replays share. It is collected from all partitions, because a past
/// decision may have written to lists or ledgers outside its own partition.
#[derive(Default)]
pub(crate) struct SharedHistory<'v> {
    /// List changes, excluding those that the replay makes again.
    pub(crate) lists: Vec<(i64, Change<'v>)>,
    /// The timestamps and IDs of the reevaluated decisions that lists or ledgers may reference.
    writers: FxHashSet<(i64, DecisionId)>,
}

impl<'v> SharedHistory<'v> {
    /// Reads the shared history. `snapshot` must cover all partitions.
    pub(crate) fn new(
        snapshot: &HistorySnapshot<'v>,
        policies: &[&Policy],
        period: &Period,
        progress: &mut dyn Progress,
    ) -> Result<SharedHistory<'v>, Abort> {
        progress.begin("reading lists and ledgers", None);
        let ledgers = snapshot.system_rows(TollgateLedgers::ID).map(TollgateLedgersRef::from);
        let writes = ledgers
            .map(|entry| entry.decision().map(|_| entry.at()))
            .chain(listings(snapshot).map(|listing| listing.decision.map(|_| listing.at_us)));
        let times_us: FxHashSet<i64> = writes.inspect(|_| progress.pace()).flatten().collect();
        let mut shared = SharedHistory::default();
        if !times_us.is_empty() {
            snapshot.visit(snapshot.tables.table_id(TollgateDecisions::ID), false, progress, |row| {
                let row = TollgateDecisionsRef::from(row);
                if times_us.contains(&row.at()) {
                    let header = DecisionHeader::read(row.decision())?;
                    if period.contains(&header.at_us) && policy_position(policies, &header).is_some() {
                        shared.writers.insert((row.at(), id_of(row.id())));
                    }
                }
                Ok(())
            })?;
        }
        for Listing { list, entry, at_us, until, decision, removed_us } in listings(snapshot) {
            progress.step()?;
            if !shared.is_replayed(at_us, decision) {
                shared.lists.push((at_us, Change::List { list, entry, until }));
            }
            shared.lists.extend(removed_us.map(|at_us| (at_us, Change::Unlist { list, entry })));
        }
        Ok(shared)
    }

    /// Returns whether a write came from a decision that is reevaluated. Such a write is not copied into the
    /// replay, because the reevaluated rules decide whether to make it.
    fn is_replayed(&self, at_us: i64, decision: Option<DecisionId>) -> bool {
        decision.is_some_and(|id| self.writers.contains(&(at_us, id)))
    }
}

/// A current or archived list entry.
struct Listing<'v> {
    list: &'v str,
    entry: &'v str,
    at_us: i64,
    until: Option<i64>,
    /// The decision that added the entry, or `None` if a user did.
    decision: Option<DecisionId>,
    removed_us: Option<i64>,
}

fn listings<'v>(snapshot: &HistorySnapshot<'v>) -> impl Iterator<Item = Listing<'v>> {
    let current = rows_of(&snapshot.snapshots[0], snapshot.tables.table_id(TollgateLists::ID));
    let current = current.map(TollgateListsRef::from).map(|row| Listing {
        list: row.list(),
        entry: row.entry(),
        at_us: row.at(),
        until: row.until(),
        decision: lists::decision_of(row.author()),
        removed_us: None,
    });
    let archived = snapshot.system_rows(TollgateFormerEntries::ID).map(TollgateFormerEntriesRef::from);
    current.chain(archived.map(|row| Listing {
        list: row.list(),
        entry: row.entry(),
        at_us: row.at(),
        until: row.until(),
        decision: lists::decision_of(row.author()),
        removed_us: (row.was_removed() == 1).then(|| row.ended_at()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(fingerprints: &[(i64, u64)]) -> EventDigest {
        let mut digest = EventDigest::default();
        fingerprints.iter().for_each(|fingerprint| digest.add(*fingerprint));
        digest
    }

    #[test]
    fn digest_depends_on_contents_but_not_order() {
        let known = digest(&[(1, 7), (2, 8), (2, 8)]);
        assert_eq!(known, digest(&[(2, 8), (1, 7), (2, 8)]));
        for other in [&[(1, 7), (2, 8)][..], &[(1, 7), (1, 7), (2, 8)], &[(2, 7), (1, 8), (2, 8)], &[(1, 7)]]
        {
            assert_ne!(known, digest(other), "{other:?}");
        }
    }
}
