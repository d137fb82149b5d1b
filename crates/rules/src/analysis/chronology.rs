//! All that a pack's rules could see, in the order in which it happened: decisions, labels, and changes of
//! lists and ledgers. A transaction is later than all before it in its partitions, so its time is that order.

use super::{HistorySnapshot, Period, Progress, rows_of};
use crate::{
    Policy,
    model::{DecisionId, Ruleset, text_of},
    runtime::{inputs::encoded, lists, stored_decision::DecisionHeader, system_tables::id_of},
};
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
use tollgate_schema::{catalog::TableId, row::RowRef, types::VARCHAR_DEFAULT, value::Value};
use tollgate_storage::{KeyTag, prefetch_bytes};

/// A decision of one of the policies. It is small, for calls feel it while a process gets new memory.
pub(super) struct PastDecision<'v> {
    pub(super) decided_us: i64,
    /// Of its row: the id and the stored decision.
    pub(super) strings: &'v [u8],
    /// Its position among the policies.
    pub(super) policy: u16,
    /// Of its first entity.
    pub(super) key: KeyTag,
    /// It is judged again; others are only history.
    pub(super) is_in_period: bool,
}

impl<'v> PastDecision<'v> {
    pub(super) fn id(&self) -> DecisionId {
        id_of(self.row().id())
    }

    pub(super) fn bytes(&self) -> &'v [u8] {
        self.row().decision()
    }

    /// Its two times are zero: only the strings are kept.
    fn row(&self) -> TollgateDecisionsRef<'v> {
        RowRef { fixed: &[0; 2 * size_of::<i64>()], tail: self.strings }.into()
    }
}

/// Anything else. At the same time they happen in this order.
#[derive(Clone, Copy)]
pub(super) enum Change<'v> {
    Unlist {
        list: &'v str,
        entry: &'v str,
    },
    List {
        list: &'v str,
        entry: &'v str,
        until: Option<i64>,
    },
    /// With the position of its event's decision.
    Label(TollgateLabelsRef<'v>, usize),
    LedgerEntry(RowRef<'v>),
    Revocation(TollgateLedgersRef<'v>),
}

#[derive(Default)]
pub(super) struct Chronology<'v> {
    pub(super) decisions: Vec<PastDecision<'v>>,
    pub(super) changes: Vec<(i64, Change<'v>)>,
    /// Those that decided in the period.
    pub(super) rulesets: FxHashSet<Ruleset>,
    /// Of the events of each table for which decisions are kept.
    pub(super) digests: FxHashMap<TableId, MarksDigest>,
}

/// Equal for the same marks in any order, so that two lists are compared without sorting them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MarksDigest {
    pub(super) count: usize,
    sum: u64,
}

impl MarksDigest {
    pub(super) fn add(&mut self, mark: (i64, u64)) {
        // A sum of Fx hashes would stay the same when two events swap their times.
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(mark);
        (self.count, self.sum) = (self.count + 1, self.sum.wrapping_add(hash));
    }
}

/// Tells the row of an event that was decided from one that was loaded, by its time and its first entity.
pub(super) fn event_mark(policy: &Policy, at_us: i64, key: &Value) -> (i64, u64) {
    let key = match key.as_integer() {
        Some(number) => number as u64,
        None => FxBuildHasher.hash_one(text_of(key)),
    };
    (at_us, FxBuildHasher.hash_one((policy.event.table, key)))
}

/// Compares by a key. A sort of millions takes a second, in which decisions must get their turns too.
pub(super) fn paced<T, K: Ord>(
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
    pub(super) fn new(
        past: &HistorySnapshot<'v>,
        common: &SharedHistory<'v>,
        policies: &[&Policy],
        period: &Period,
        progress: &mut dyn Progress,
    ) -> Result<Chronology<'v>, Abort> {
        let mut chronology = Chronology { changes: common.lists.clone(), ..Chronology::default() };
        // What is never written takes no memory; a list that grows is copied again and again.
        chronology.decisions.reserve_exact(past.decisions());
        past.visit_decisions(progress, |row| {
            let (strings, row) = (row.tail, TollgateDecisionsRef::from(row));
            let decision = DecisionHeader::read(row.decision())?;
            let Some(position) = policy_position(policies, &decision) else { return Ok(()) };
            let (policy, is_in_period) = (policies[position], period.contains(&decision.at_us));
            let key = &decision.value_at(&policy.event, policy.home())?;
            let mark = event_mark(policy, decision.at_us, key);
            chronology.digests.entry(policy.event.table).or_default().add(mark);
            let key = key
                .as_integer()
                .map_or_else(|| KeyTag::of_encoded(&encoded(key, VARCHAR_DEFAULT)), KeyTag::of_integer);
            chronology.rulesets.extend(is_in_period.then_some(decision.ruleset));
            let (decided_us, policy) = (row.at(), position as u16);
            chronology.decisions.push(PastDecision { decided_us, strings, policy, key, is_in_period });
            Ok(())
        })?;
        // Decisions of the same time are of different partitions, and have no order.
        chronology
            .decisions
            .sort_unstable_by(paced(progress, |decision: &PastDecision<'_>| decision.decided_us));
        chronology.add_labels(past, progress);
        chronology.add_ledgers(past, common, &policies[0].id.pack);
        let order = |(at_us, change): &(i64, Change<'_>)| (*at_us, !matches!(change, Change::Unlist { .. }));
        chronology.changes.sort_by(paced(progress, order));
        Ok(chronology)
    }

    /// The [`event_mark`] of each decision.
    pub(super) fn marks(
        &self,
        policies: &[&Policy],
        progress: &mut dyn Progress,
    ) -> Result<Vec<(i64, u64)>, Abort> {
        let mut marks = Vec::with_capacity(self.decisions.len());
        for (_, decision) in self.with_prefetch() {
            progress.step()?;
            let (policy, head) =
                (policies[usize::from(decision.policy)], DecisionHeader::read(decision.bytes())?);
            marks.push(event_mark(policy, head.at_us, &head.value_at(&policy.event, policy.home())?));
        }
        Ok(marks)
    }

    /// The decisions and their positions, for who reads the strings of each.
    fn with_prefetch(&self) -> impl Iterator<Item = (usize, &PastDecision<'v>)> {
        const AHEAD: usize = 8;
        self.decisions.iter().enumerate().inspect(|(position, _)| {
            self.decisions.get(position + AHEAD).into_iter().for_each(|next| prefetch_bytes(next.strings));
        })
    }

    fn add_labels(&mut self, past: &HistorySnapshot<'v>, progress: &mut dyn Progress) {
        let [labels, decisions] =
            [TollgateLabels::ID, TollgateDecisions::ID].map(|id| past.tables.number(id));
        let ids = past.rows(labels).map(|row| id_of(TollgateLabelsRef::from(row).id()));
        let mut positions: FxHashMap<_, SmallVec<[usize; 2]>> = ids.map(|id| (id, SmallVec::new())).collect();
        if positions.is_empty() {
            return;
        }
        for (position, decision) in self.with_prefetch() {
            progress.pace();
            positions.get_mut(&decision.id()).into_iter().for_each(|known| known.push(position));
        }
        // Customers of several partitions may have one id. A label lies beside its own decision.
        let is_shared = |row: &RowRef<'_>| {
            positions.get(TollgateDecisionsRef::from(*row).id()).is_some_and(|all| all.len() > 1)
        };
        let has_shared_ids = positions.values().any(|all| all.len() > 1);
        for view in past.views {
            let own = rows_of(view, decisions).take_while(|_| has_shared_ids).inspect(|_| progress.pace());
            let own: FxHashSet<&[u8]> = own.filter(is_shared).map(|row| row.tail).collect();
            for label in rows_of(view, labels).map(TollgateLabelsRef::from) {
                let all = &positions[label.id()];
                let its = all.iter().find(|at| all.len() == 1 || own.contains(self.decisions[**at].strings));
                self.changes.extend(its.map(|position| (label.at(), Change::Label(label, *position))));
            }
        }
    }

    fn add_ledgers(&mut self, past: &HistorySnapshot<'v>, common: &SharedHistory<'_>, pack: &str) {
        for row in past.own_rows(TollgateLedgers::ID) {
            let entry = TollgateLedgersRef::from(row);
            if common.is_done_again(entry.at(), entry.decision().map(id_of)) {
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

/// History that no single partition has, because earlier rules may have written to other partitions.
#[derive(Default)]
pub(super) struct SharedHistory<'v> {
    /// List changes, excluding those that the replay makes again.
    pub(super) lists: Vec<(i64, Change<'v>)>,
    /// The timestamps and IDs of the re-evaluated decisions that lists or ledgers may reference.
    writers: FxHashSet<(i64, DecisionId)>,
}

impl<'v> SharedHistory<'v> {
    /// `past`: all partitions.
    pub(super) fn new(
        past: &HistorySnapshot<'v>,
        policies: &[&Policy],
        period: &Period,
        progress: &mut dyn Progress,
    ) -> Result<SharedHistory<'v>, Abort> {
        progress.begin("reading lists and ledgers", None);
        let ledgers = past.own_rows(TollgateLedgers::ID).map(TollgateLedgersRef::from);
        let writes = ledgers
            .map(|entry| entry.decision().map(|_| entry.at()))
            .chain(listings(past).map(|listing| listing.decision.map(|_| listing.at_us)));
        let times_us: FxHashSet<i64> = writes.inspect(|_| progress.pace()).flatten().collect();
        let mut common = SharedHistory::default();
        if !times_us.is_empty() {
            past.visit(past.tables.number(TollgateDecisions::ID), false, progress, |row| {
                let row = TollgateDecisionsRef::from(row);
                if times_us.contains(&row.at()) {
                    let head = DecisionHeader::read(row.decision())?;
                    if period.contains(&head.at_us) && policy_position(policies, &head).is_some() {
                        common.writers.insert((row.at(), id_of(row.id())));
                    }
                }
                Ok(())
            })?;
        }
        for Listing { list, entry, at_us, until, decision, removed_us } in listings(past) {
            progress.step()?;
            if !common.is_done_again(at_us, decision) {
                common.lists.push((at_us, Change::List { list, entry, until }));
            }
            common.lists.extend(removed_us.map(|at_us| (at_us, Change::Unlist { list, entry })));
        }
        Ok(common)
    }

    /// Whether a decision wrote something at that time that is judged again, and so writes it again or not.
    fn is_done_again(&self, at_us: i64, decision: Option<DecisionId>) -> bool {
        decision.is_some_and(|id| self.writers.contains(&(at_us, id)))
    }
}

/// An entry that a list has or had.
struct Listing<'v> {
    list: &'v str,
    entry: &'v str,
    at_us: i64,
    until: Option<i64>,
    /// `None`: a person made it.
    decision: Option<DecisionId>,
    removed_us: Option<i64>,
}

fn listings<'v>(past: &HistorySnapshot<'v>) -> impl Iterator<Item = Listing<'v>> {
    let present = rows_of(&past.views[0], past.tables.number(TollgateLists::ID));
    let present = present.map(TollgateListsRef::from).map(|row| Listing {
        list: row.list(),
        entry: row.entry(),
        at_us: row.at(),
        until: row.until(),
        decision: lists::decision_of(row.author()),
        removed_us: None,
    });
    let former = past.own_rows(TollgateFormerEntries::ID).map(TollgateFormerEntriesRef::from);
    present.chain(former.map(|row| Listing {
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

    fn digest(marks: &[(i64, u64)]) -> MarksDigest {
        let mut digest = MarksDigest::default();
        marks.iter().for_each(|mark| digest.add(*mark));
        digest
    }

    #[test]
    fn a_digest_tells_other_marks_from_another_order() {
        let known = digest(&[(1, 7), (2, 8), (2, 8)]);
        assert_eq!(known, digest(&[(2, 8), (1, 7), (2, 8)]));
        for other in [&[(1, 7), (2, 8)][..], &[(1, 7), (1, 7), (2, 8)], &[(2, 7), (1, 8), (2, 8)], &[(1, 7)]]
        {
            assert_ne!(known, digest(other), "{other:?}");
        }
    }
}
