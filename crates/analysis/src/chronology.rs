//! The input of a backtest: decisions, labels, and list and ledger changes in chronological order.
//! Transaction timestamps increase strictly within a partition, so sorting by them restores the execution
//! order. Imported events are ordered by event time, and then by the order of their import.

use crate::{
    HistorySnapshot, Period, Progress, rows_of,
    spill::{Sorted, Sorter, ordered, signed},
};
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use std::{
    borrow::Cow,
    cmp::Ordering,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        TollgateFormerEntries, TollgateFormerEntriesRef, TollgateLedgers, TollgateLedgersRef, TollgateLists,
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
use tollgate_schema::{
    catalog::TableId, decision_tables::DecisionRow, row::RowRef, types::VARCHAR_DEFAULT, value::Value,
};
use tollgate_storage::KeyTag;

/// The sort key of a decision: its time, the time and index of its import, and a sequence number.
pub(crate) type Position = [u64; 4];

/// A stored decision in a [`Chronology`].
pub(crate) struct PastDecision<'c> {
    pub(crate) position: Position,
    /// The policy index, the partition index and the period flag as 16-bit integers, followed by the
    /// variable-length part of the decision's row.
    pub(crate) entry: Cow<'c, [u8]>,
}

impl PastDecision<'_> {
    fn field(&self, index: usize) -> u16 {
        u16::from_le_bytes(self.entry.as_chunks().0[index])
    }

    /// Returns the index of the policy.
    pub(crate) fn policy(&self) -> usize {
        self.field(0).into()
    }

    /// Returns the index of the partition among those that are replayed together.
    pub(crate) fn partition(&self) -> u64 {
        self.field(1).into()
    }

    /// Returns whether to reevaluate the decision. Other decisions only contribute their event rows.
    pub(crate) fn is_in_period(&self) -> bool {
        self.field(2) == 1
    }

    pub(crate) fn decided_us(&self) -> i64 {
        signed(self.position[0])
    }

    pub(crate) fn id(&self) -> DecisionId {
        id_of(self.row().id())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.row().decision()
    }

    /// Returns the key tag of the first entity, for prefetching.
    pub(crate) fn key_tag(&self, policy: &Policy) -> Result<KeyTag, Abort> {
        let key = &DecisionHeader::read(self.bytes())?.value_at(&policy.event, policy.home())?;
        Ok(match key.as_integer() {
            Some(number) => KeyTag::from_integer(number),
            None => KeyTag::from_encoded(&encoded(key, VARCHAR_DEFAULT)),
        })
    }

    /// Reconstructs the row, with both timestamp columns set to zero.
    fn row(&self) -> DecisionRow<'_> {
        DecisionRow(RowRef { fixed: &[0; 2 * size_of::<i64>()], tail: &self.entry[size_of::<[u16; 3]>()..] })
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
    decisions: Option<Sorted<4>>,
    /// The number of decisions.
    pub(crate) count: usize,
    /// The position of the last decision in the period.
    pub(crate) end: Option<Position>,
    pub(crate) changes: Vec<(i64, Change<'v>)>,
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
    count: usize,
    sum: u64,
}

impl EventDigest {
    pub(crate) fn add(&mut self, fingerprint: (i64, u64)) {
        // Avoid the Fx hasher here: a sum of Fx hashes stays the same when two events swap their timestamps.
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(fingerprint);
        self.count += 1;
        self.sum = self.sum.wrapping_add(hash);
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
fn paced<T, K: Ord>(progress: &mut dyn Progress, key: impl Fn(&T) -> K) -> impl FnMut(&T, &T) -> Ordering {
    let mut comparisons = 0_u8;
    move |left, right| {
        comparisons = comparisons.wrapping_add(1);
        if comparisons == 0 {
            progress.pace();
        }
        key(left).cmp(&key(right))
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
        let mut decisions = Sorter::new(&snapshot.scratch);
        progress.begin("reading decisions", Some(snapshot.decisions() as u64));

        for (index, partition) in (0..).zip(snapshot.partitions()) {
            partition.visit_all(snapshot.tables.decisions(), true, progress, |row| {
                let strings = row.tail;
                let row = DecisionRow(row);
                let decision = DecisionHeader::read(row.decision())?;
                let Some(number) = policy_position(policies, &decision) else { return Ok(()) };
                let policy = policies[number];
                let DecisionExtras { import, labels, .. } = decision.extras()?;

                chronology.imported += usize::from(import.is_some());
                let lacks_time = !labels.is_empty() && labels.iter().all(|label| label.known_us.is_none());
                chronology.without_label_time += usize::from(import.is_some() && lacks_time);

                let (decided_us, is_in_period) = match import {
                    Some(import) if is_verification => {
                        (if import.is_adopted { 0 } else { import.imported_us }, false)
                    }
                    _ => (row.at(), period.contains(&decision.at_us)),
                };

                let key = &decision.value_at(&policy.event, policy.home())?;
                let fingerprint = event_fingerprint(policy, decision.at_us, key);
                chronology.digests.entry(policy.event.table).or_default().add(fingerprint);

                // Live decisions with equal timestamps share no partition, so their order does not matter.
                let origin =
                    import.map_or([0; 2], |import| [import.imported_us, import.position.into()].map(ordered));
                let position = [ordered(decided_us), origin[0], origin[1], decisions.inserts()];
                if is_in_period {
                    chronology.rulesets.insert(decision.ruleset);
                    chronology.end = chronology.end.max(Some(position));
                }

                let fields = [number as u16, index, is_in_period.into()].map(u16::to_le_bytes);
                decisions.insert(position, &[fields.as_flattened(), strings]);
                Ok(())
            })?;
        }

        chronology.count = decisions.inserts() as usize;
        chronology.decisions = Some(decisions.finish());
        chronology.add_ledgers(snapshot, shared, &policies[0].id.pack);

        let order = |(at_us, change): &(i64, Change<'_>)| (*at_us, !matches!(change, Change::Unlist { .. }));
        chronology.changes.sort_by(paced(progress, order));
        Ok(chronology)
    }

    /// Returns the decisions in execution order.
    pub(crate) fn decisions(&self) -> impl Iterator<Item = PastDecision<'_>> {
        self.decisions.iter().flat_map(Sorted::iter).map(|(position, entry)| PastDecision { position, entry })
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
        let mut times_us = FxHashSet::default();
        for written_us in writes {
            progress.pace();
            if let Some(written_us) = written_us {
                times_us.insert(written_us);
            }
        }

        let mut shared = SharedHistory::default();
        if !times_us.is_empty() {
            snapshot.visit_all(snapshot.tables.decisions(), false, progress, |row| {
                let row = DecisionRow(row);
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
        for fingerprint in fingerprints {
            digest.add(*fingerprint);
        }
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
