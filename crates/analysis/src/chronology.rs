//! The input of a backtest: decisions, labels, and list and ledger changes in chronological order.
//! Transaction timestamps increase strictly within a partition, so sorting by them restores the execution
//! order. Imported events are ordered by event time, and then by the order of their import.

use crate::{
    HistorySnapshot, NestedProgress, Period, Progress, rows_of,
    spill::{Sorted, Sorter, id_key, ordered, signed},
};
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use std::{
    borrow::Cow,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        TollgateBacklogEntries, TollgateBacklogEntriesRef, TollgateFormerEntries, TollgateFormerEntriesRef,
        TollgateLedgers, TollgateLedgersRef, TollgateLists, TollgateListsRef,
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
    /// decision's ID and its encoding.
    pub(crate) entry: Cow<'c, [u8]>,
}

impl PastDecision<'_> {
    const ID_OFFSET: usize = size_of::<[u16; 3]>();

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
        id_of(&self.entry[Self::ID_OFFSET..][..size_of::<DecisionId>()])
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.entry[Self::ID_OFFSET + size_of::<DecisionId>()..]
    }

    /// Returns the key tag of the first entity, for prefetching.
    pub(crate) fn key_tag(&self, policy: &Policy) -> Result<KeyTag, Abort> {
        let key = &DecisionHeader::read(self.bytes())?.value_at(&policy.event, policy.home())?;
        Ok(match key.as_integer() {
            Some(number) => KeyTag::from_integer(number),
            None => KeyTag::from_encoded(&encoded(key, VARCHAR_DEFAULT)),
        })
    }
}

/// A change to a list or ledger.
#[derive(Clone, Copy)]
pub(crate) enum Change<'v> {
    Unlist { list: &'v str, entry: &'v str },
    List { list: &'v str, entry: &'v str, since: Option<i64>, until: Option<i64> },
    LedgerEntry(RowRef<'v>),
    Revocation(RowRef<'v>),
    BacklogEntry(RowRef<'v>),
}

impl<'v> Change<'v> {
    /// Adds the change under its time. At equal times, changes sort in variant order.
    fn insert_into(self, changes: &mut Sorter<3>, at_us: i64) {
        let (variant, first, second, period): (u8, _, _, _) = match self {
            Change::Unlist { list, entry } => (0, list.as_bytes(), entry.as_bytes(), [None; 2]),
            Change::List { list, entry, since, until } => {
                (1, list.as_bytes(), entry.as_bytes(), [since, until])
            }
            Change::LedgerEntry(row) => (2, row.fixed, row.tail, [None; 2]),
            Change::Revocation(row) => (3, row.fixed, row.tail, [None; 2]),
            Change::BacklogEntry(row) => (4, row.fixed, row.tail, [None; 2]),
        };

        let length = u8::try_from(first.len()).expect("list names and fixed columns are short");
        let period = period.map(|time| time.unwrap_or(i64::MIN).to_le_bytes());
        changes.insert(
            [ordered(at_us), variant.into(), changes.inserts()],
            &[&[variant, length], period.as_flattened(), first, second],
        );
    }

    /// Decodes an item of [`Chronology::changes`].
    pub(crate) fn read(bytes: &'v [u8]) -> Change<'v> {
        let (&[variant, length], rest) = bytes.split_first_chunk().expect("a change has a header");
        let (&since, rest) = rest.split_first_chunk().expect("a change has a start");
        let (&until, rest) = rest.split_first_chunk().expect("a change has an end");
        let (first, second) = rest.split_at(length.into());
        let time = |bytes| Some(i64::from_le_bytes(bytes)).filter(|time| *time != i64::MIN);
        let text = |bytes: &'v [u8]| str::from_utf8(bytes).expect("a string was written");

        match variant {
            0 => Change::Unlist { list: text(first), entry: text(second) },
            1 => Change::List {
                list: text(first),
                entry: text(second),
                since: time(since),
                until: time(until),
            },
            2 => Change::LedgerEntry(RowRef { fixed: first, tail: second }),
            3 => Change::Revocation(RowRef { fixed: first, tail: second }),
            _ => Change::BacklogEntry(RowRef { fixed: first, tail: second }),
        }
    }
}

#[derive(Default)]
pub(crate) struct Chronology {
    decisions: Option<Sorted<4>>,
    /// The number of decisions.
    pub(crate) count: usize,
    /// The position of the last decision in the period.
    pub(crate) end: Option<Position>,
    changes: Option<Sorted<3>>,
    /// Whether the original decisions are to be reproduced. They saw imported events only after the import.
    pub(crate) is_verification: bool,
    /// The number of imported events.
    pub(crate) imported: usize,
    /// The number of imported events whose labels all lack a time.
    pub(crate) without_label_time: usize,
    /// The time of the first decision that was not stored.
    pub(crate) first_unflagged_us: Option<i64>,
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

impl Chronology {
    pub(crate) fn new(
        snapshot: &HistorySnapshot<'_>,
        shared: &SharedHistory,
        policies: &[&Policy],
        period: &Period,
        is_verification: bool,
        progress: &mut dyn Progress,
    ) -> Result<Chronology, Abort> {
        let mut chronology = Chronology { is_verification, ..Chronology::default() };
        let mut decisions = Sorter::new(&snapshot.scratch);
        progress.begin("reading decisions", Some(snapshot.decisions(policies) as u64));

        for (index, partition) in (0..).zip(snapshot.partitions()) {
            partition.visit_decisions(policies, progress, |id, decision| {
                let Some(number) = policy_position(policies, &decision) else { return Ok(()) };
                let policy = policies[number];
                let DecisionExtras { import, labels, is_refusal, reference, .. } = decision.extras()?;
                if reference.is_some() {
                    let first_us = chronology.first_unflagged_us.get_or_insert(decision.decided_us);
                    *first_us = decision.decided_us.min(*first_us);
                }

                chronology.imported += usize::from(import.is_some());
                let lacks_time = !labels.is_empty() && labels.iter().all(|label| label.known_us.is_none());
                chronology.without_label_time += usize::from(import.is_some() && lacks_time);

                let (decided_us, is_in_period) = match import {
                    Some(import) if is_verification => {
                        (if import.is_adopted { 0 } else { import.imported_us }, false)
                    }
                    _ => (decision.decided_us, period.contains(&decision.at_us) && !is_refusal),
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
                let [layout, time, body] = decision.parts;
                decisions.insert(position, &[fields.as_flattened(), id, layout, time, body]);
                Ok(())
            })?;
        }

        chronology.count = decisions.inserts() as usize;
        chronology.decisions = Some(decisions.finish());
        chronology.changes = Some(shared.changes(snapshot, &policies[0].id.pack, progress)?);
        Ok(chronology)
    }

    /// Returns the decisions in execution order.
    pub(crate) fn decisions(&self) -> impl Iterator<Item = PastDecision<'_>> {
        self.decisions.iter().flat_map(Sorted::iter).map(|(position, entry)| PastDecision { position, entry })
    }

    /// Returns the times and encodings of the list and ledger changes, in execution order.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (i64, Cow<'_, [u8]>)> {
        self.changes.iter().flat_map(Sorted::iter).map(|(key, bytes)| (signed(key[0]), bytes))
    }
}

fn policy_position(policies: &[&Policy], decision: &DecisionHeader<'_>) -> Option<usize> {
    policies.iter().position(|policy| policy.id.name == decision.policy && policy.id.pack == decision.pack)
}

/// The history that all per-partition replays share. It is collected from all partitions, because a past
/// decision may have written to lists or ledgers outside its own partition.
pub(crate) struct SharedHistory {
    /// List changes, excluding those that the replay makes again.
    lists: Sorted<3>,
    /// The number of those changes.
    pub(crate) list_changes: usize,
    writers: Writers,
}

impl SharedHistory {
    /// Reads the shared history. `snapshot` must cover all partitions.
    pub(crate) fn new(
        snapshot: &HistorySnapshot<'_>,
        policies: &[&Policy],
        period: &Period,
        progress: &mut dyn Progress,
    ) -> Result<SharedHistory, Abort> {
        progress.begin("reading lists and ledgers", None);
        let writers = Writers::find(snapshot, policies, period, progress)?;

        let mut lists = Sorter::new(&snapshot.scratch);
        visit_listings(snapshot, progress, |listing| {
            let Listing { list, entry, at_us, since, until, decision, removed_us } = listing;
            if !writers.contain(at_us, decision) {
                Change::List { list, entry, since, until }.insert_into(&mut lists, at_us);
            }
            if let Some(removed_us) = removed_us {
                Change::Unlist { list, entry }.insert_into(&mut lists, removed_us);
            }
        })?;

        for row in snapshot.snapshots[0].stream_rows(snapshot.tables.table_id(TollgateBacklogEntries::ID)) {
            progress.step()?;
            let period = TollgateBacklogEntriesRef::from(row.row());
            if !writers.contain(period.at(), Some(id_of(period.decision()))) {
                Change::BacklogEntry(row.row()).insert_into(&mut lists, period.at());
            }
            if let Some(removed_us) = period.removed_at() {
                Change::Unlist { list: period.list(), entry: period.entry() }
                    .insert_into(&mut lists, removed_us);
            }
        }

        let list_changes = lists.inserts() as usize;
        Ok(SharedHistory { lists: lists.finish(), list_changes, writers })
    }

    /// Returns the list changes, together with the changes to a pack's ledgers in `snapshot`.
    fn changes(
        &self,
        snapshot: &HistorySnapshot<'_>,
        pack: &str,
        progress: &mut dyn Progress,
    ) -> Result<Sorted<3>, Abort> {
        let progress = &mut NestedProgress(progress);
        let mut changes = Sorter::new(&snapshot.scratch);
        for (key, bytes) in self.lists.iter() {
            progress.step()?;
            changes.insert(key, &[&bytes]);
        }

        snapshot.visit(snapshot.tables.table_id(TollgateLedgers::ID), true, progress, |row| {
            let entry = TollgateLedgersRef::from(row);
            let is_rewritten = self.writers.contain(entry.at(), entry.decision().map(id_of));
            let is_copied = !is_rewritten && entry.ledger().split('.').next() == Some(pack);

            if is_copied {
                Change::LedgerEntry(row).insert_into(&mut changes, entry.at());
            }
            if let Some(at_us) = entry.revoked_at().filter(|_| is_rewritten || is_copied) {
                Change::Revocation(row).insert_into(&mut changes, at_us);
            }
            Ok(())
        })?;

        Ok(changes.finish())
    }
}

/// The reevaluated decisions that wrote to lists or ledgers. Their writes are not copied into the replay,
/// because the reevaluated rules decide whether to make them.
struct Writers(Sorted<3>);

impl Writers {
    /// Returns a key that starts with the time, so that a scan of the decisions looks up adjacent keys.
    fn key(at_us: i64, id: &[u8]) -> [u64; 3] {
        let [high, low, time] = id_key(id, ordered(at_us));
        [time, high, low]
    }

    fn find(
        snapshot: &HistorySnapshot<'_>,
        policies: &[&Policy],
        period: &Period,
        progress: &mut dyn Progress,
    ) -> Result<Writers, Abort> {
        let mut all = Sorter::new(&snapshot.scratch);
        snapshot.visit(snapshot.tables.table_id(TollgateLedgers::ID), true, progress, |row| {
            let entry = TollgateLedgersRef::from(row);
            if let Some(id) = entry.decision() {
                all.insert(Writers::key(entry.at(), id), &[]);
            }
            Ok(())
        })?;
        visit_listings(snapshot, progress, |listing| {
            if let Some(id) = listing.decision {
                all.insert(Writers::key(listing.at_us, &id), &[]);
            }
        })?;
        for row in snapshot.snapshots[0].stream_rows(snapshot.tables.table_id(TollgateBacklogEntries::ID)) {
            progress.step()?;
            let period = TollgateBacklogEntriesRef::from(row.row());
            all.insert(Writers::key(period.at(), period.decision()), &[]);
        }

        let mut reevaluated = Sorter::new(&snapshot.scratch);
        if all.inserts() > 0 {
            let all = all.finish();
            snapshot.visit_all(snapshot.tables.decisions(), true, progress, |row| {
                let row = DecisionRow(row);
                let key = Writers::key(row.at(), row.id());
                let header = DecisionHeader::from_row(row, snapshot.snapshots)?;
                if period.contains(&header.at_us)
                    && policy_position(policies, &header).is_some()
                    && all.get(key).is_some()
                {
                    reevaluated.insert(key, &[]);
                }
                Ok(())
            })?;
        }

        Ok(Writers(reevaluated.finish()))
    }

    fn contain(&self, at_us: i64, decision: Option<DecisionId>) -> bool {
        decision.is_some_and(|id| self.0.get(Writers::key(at_us, &id)).is_some())
    }
}

/// A current or archived list entry.
struct Listing<'v> {
    list: &'v str,
    entry: &'v str,
    at_us: i64,
    /// The start of an entry that a rule added.
    since: Option<i64>,
    until: Option<i64>,
    /// The decision that added the entry, or `None` if a user did.
    decision: Option<DecisionId>,
    removed_us: Option<i64>,
}

fn visit_listings(
    snapshot: &HistorySnapshot<'_>,
    progress: &mut dyn Progress,
    mut visit: impl FnMut(Listing<'_>),
) -> Result<(), Abort> {
    // The entries that expire are also in the archive.
    let current = rows_of(&snapshot.snapshots[0], snapshot.tables.table_id(TollgateLists::ID));
    for row in current.map(TollgateListsRef::from).filter(|row| row.until().is_none()) {
        progress.step()?;
        visit(Listing {
            list: row.list(),
            entry: row.entry(),
            at_us: row.at(),
            since: None,
            until: None,
            decision: lists::decision_of(row.author()),
            removed_us: None,
        });
    }

    snapshot.visit(snapshot.tables.table_id(TollgateFormerEntries::ID), true, progress, |row| {
        let row = TollgateFormerEntriesRef::from(row);
        visit(Listing {
            list: row.list(),
            entry: row.entry(),
            at_us: row.at(),
            since: row.since(),
            until: row.until(),
            decision: lists::decision_of(row.author()),
            removed_us: (row.was_removed() == 1).then(|| row.ended_at()),
        });
        Ok(())
    })
}
