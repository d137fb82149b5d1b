//! Searches the stored decisions of one partition, newest first, with bounded work.

use super::{
    blocks::{self, HEIGHTS},
    entity_plan::{Candidates, EntityPlan},
    fields::{Candidate, FieldPlan},
    merge::{Hit, Matches, Position, Probe},
    partition::{Entry, LOOKUP_WORK, Partition},
    terms::TermFilter,
};
use bytes::Bytes;
use std::{cmp::Reverse, collections::BTreeSet, ops::Range};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateRelabeled, TollgateRelabeledRef, TollgateSearchBlocksRef},
    system_call::system_call,
    transaction::Tx,
};
use tollgate_rules::{Policies, runtime::system_tables::id_of};
use tollgate_schema::decision_tables::DecisionRow;
use tollgate_storage::{RowCow, tier::Direction};

/// The number of bytes whose processing counts as one unit of work. This also bounds the size of a response.
pub(super) const BYTES_PER_WORK: usize = 256;

system_call! {
    /// Returns the next matches among a partition's stored decisions.
    DecisionSearch("@SearchDecisions") -> Matches {
        probe: Probe,
    }
}

/// The reason that a scan ends early.
enum Stop {
    /// A limit was reached at this frontier.
    At(Position),
    Failed(Abort),
}

impl From<Abort> for Stop {
    fn from(abort: Abort) -> Stop {
        Stop::Failed(abort)
    }
}

pub(super) fn search(policies: &Policies, tx: &mut Tx<'_>, call: DecisionSearch) -> Result<Matches, Abort> {
    let partition = Partition::new(tx);
    let probe = &call.probe;
    let filter = &call.probe.filter;
    let mut candidates = Candidates { times: BTreeSet::new(), range: probe.times(tx.now_us()), work: 0 };
    let limit = (probe.work as usize / 2).max(1);
    let plan = |entity| EntityPlan::new(partition, policies, filter, entity, &mut candidates, limit);
    let entity = filter.entity.as_ref().map(plan);

    if filter.label.is_some() {
        let queue =
            partition.rows(TollgateRelabeled::ID, None, candidates.range.clone(), Direction::Backward);
        let times = queue.take(limit).map(|row| TollgateRelabeledRef::from(row.row()).at());
        candidates.add(&Vec::from_iter(times), limit);
    }

    let mut fields = Vec::new();
    if let Some(wanted) = &filter.fields {
        for policy in policies.iter() {
            fields.extend(FieldPlan::new(wanted, policy, partition.store.catalog())?);
        }
    }

    let entity = entity.as_ref();
    let range = candidates.range.clone();
    let mut scan = Scan {
        partition,
        policies,
        probe,
        entity,
        fields: &fields,
        candidates: &candidates.times,
        hits: vec![],
        work: 0,
    };
    let frontier = match scan.run(range.clone()) {
        Ok(()) => Position::start_of(range.start),
        Err(Stop::At(position)) => position,
        Err(Stop::Failed(abort)) => return Err(abort),
    };

    let frontier = (frontier > Position::start_of(filter.from_us)).then_some(frontier);
    Ok(Matches { hits: scan.hits, frontier, work: scan.work + candidates.work, read_us: tx.now_us() })
}

struct Scan<'a> {
    partition: Partition<'a>,
    policies: &'a Policies,
    probe: &'a Probe,
    entity: Option<&'a EntityPlan<'a>>,
    /// The field filter of each policy that can match, if the search has one.
    fields: &'a [FieldPlan<'a>],
    /// The times to read regardless of the blocks.
    candidates: &'a BTreeSet<i64>,
    hits: Vec<Hit>,
    work: u32,
}

impl Scan<'_> {
    fn run(&mut self, times: Range<i64>) -> Result<(), Stop> {
        if times.is_empty() {
            return Ok(());
        }

        let with_fields = Vec::from_iter(self.fields.iter().map(|plan| plan.policy));
        let with_fields = self.probe.filter.fields.is_some().then_some(&with_fields[..]);
        let scanned = self.entity.map(|plan| &plan.scanned[..]).or(with_fields);
        let terms = TermFilter::new(&self.probe.filter, self.policies, scanned);
        let Some(terms) = terms else { return self.read(times) };
        if scanned.is_some_and(<[_]>::is_empty) {
            return self.candidates.range(times).rev().try_for_each(|at_us| self.read(*at_us..at_us + 1));
        }

        let stale = self.partition.progress().stale;
        let stale_start = stale.start.clamp(times.start, times.end);
        let stale_end = stale.end.clamp(times.start, times.end);

        self.descend(&terms, HEIGHTS - 1, stale_end..times.end)?;
        self.read(stale_start..stale_end)?;
        self.descend(&terms, HEIGHTS - 1, times.start..stale_start)
    }

    /// Searches the parts of `times` that the blocks of this height do not rule out.
    fn descend(&mut self, terms: &TermFilter, height: i64, times: Range<i64>) -> Result<(), Stop> {
        if height < 0 || times.end - times.start <= 1 {
            return self.read(times);
        }

        let mut end_us = times.end;
        for block in blocks::overlapping(self.partition, height, times.clone()) {
            let block = TollgateSearchBlocksRef::from(block.row());
            self.descend(terms, height - 1, block.to_us()..end_us)?;

            let covered = block.from_us().max(times.start)..block.to_us().min(end_us);
            let mut spans = terms.spans(block.terms(), &covered)?;
            spans.extend(self.candidates.range(covered.clone()).map(|at_us| *at_us..at_us + 1));
            spans.sort_unstable_by_key(|span| Reverse(span.end));
            spans.dedup_by(|earlier, later| {
                let overlaps = earlier.end >= later.start;
                if overlaps {
                    later.start = later.start.min(earlier.start);
                }
                overlaps
            });

            for span in spans {
                self.descend(terms, height - 1, span)?;
            }

            end_us = covered.start;
            self.charge(
                LOOKUP_WORK + (block.terms().len() / BYTES_PER_WORK) as u32,
                Position::start_of(end_us),
            )?;
        }

        self.descend(terms, height - 1, times.start..end_us)
    }

    /// Checks every decision in `times`.
    fn read(&mut self, times: Range<i64>) -> Result<(), Stop> {
        if times.is_empty() {
            return Ok(());
        }

        let Probe { partition, before, work, .. } = *self.probe;
        let rows = self.partition.decisions(&times, Direction::Backward);
        let positioned = rows.map(|row| {
            let decision = DecisionRow(row.row());
            (Position { at_us: decision.at(), id: id_of(decision.id()), partition }, row)
        });
        let mut rows = positioned.filter(|(position, _)| *position < before).peekable();
        let mut ties = Vec::new();

        while let Some((position, row)) = rows.next() {
            // The index does not order equal timestamps by ID. Dropped rows lie beyond the work limit.
            ties.push((position, row));
            let is_last = rows.peek().is_none_or(|(next, _)| next.at_us != position.at_us);
            if is_last || ties.len() > 2 * work as usize {
                ties.sort_unstable_by_key(|(position, _)| Reverse(*position));
                ties.truncate(work as usize + 1);
            }
            if is_last {
                for (position, row) in ties.drain(..) {
                    self.check(position, &row)?;
                }
            }
        }

        self.charge(LOOKUP_WORK, Position::start_of(times.start))
    }

    fn check(&mut self, position: Position, row: &RowCow<'_>) -> Result<(), Stop> {
        let row = DecisionRow(row.row());
        let filter = &self.probe.filter;
        let entry = self.partition.entry(self.policies, row)?;

        if filter.allows_outline(&entry.outline) && self.entity.is_none_or(|plan| plan.allows(&entry)) {
            self.work += (row.body().len() / BYTES_PER_WORK) as u32;
            self.check_fields_and_label(position, entry)?;
        }

        self.charge(1, position)
    }

    fn check_fields_and_label(&mut self, position: Position, mut entry: Entry<'_>) -> Result<(), Abort> {
        let store = self.partition.store;
        let filter = &self.probe.filter;

        let mut group = None;
        if filter.fields.is_some() {
            let is_own = |plan: &&FieldPlan<'_>| entry.policy.is_some_and(|it| std::ptr::eq(it, plan.policy));
            let Some(plan) = self.fields.iter().find(is_own) else { return Ok(()) };

            let mut row = None;
            if plan.reads_row() {
                self.work += LOOKUP_WORK;
                row = entry.event_row(store)?;
            }

            let row = row.as_ref().map(|row| row.as_ref());
            let candidate = Candidate { header: &entry.header, outline: &entry.outline, row };
            if !plan.allows(&candidate)? {
                return Ok(());
            }
            group = plan.group(&candidate)?;
        }

        self.work += entry.load_label(store)?;
        if filter.allows_label(&entry) {
            let decision = Bytes::from(entry.header.parts.concat());
            let is_fraud = entry.is_fraud();
            let label = entry.label;

            self.hits.push(Hit { position, decision, label, is_fraud, description: None, group });
        }

        Ok(())
    }

    /// Records that the search has reached `frontier`, and stops it if it is at a limit.
    fn charge(&mut self, work: u32, frontier: Position) -> Result<(), Stop> {
        self.work += work;
        let is_done = self.work >= self.probe.work || self.hits.len() >= self.probe.limit as usize;
        if is_done { Err(Stop::At(frontier)) } else { Ok(()) }
    }
}
