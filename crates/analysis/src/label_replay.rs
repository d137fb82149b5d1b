//! Applies labels to the rows of a backtest.
//!
//! A label without a time is applied when the replay reaches its transaction. A label with a time is applied
//! when the first event at or after that time is evaluated. If an older event follows, the label is hidden
//! from it in the same way as from a live decision.

use crate::{Progress, chronology::Chronology};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::{cell::OnceCell, cmp::Reverse, collections::BinaryHeap};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    Policy,
    model::{DecisionId, LabeledHistory},
    runtime::{
        label_times::{Horizon, LabelLogs, label_at},
        labels,
        stored_decision::{DecisionHeader, LabelRecord, StoredDecision},
    },
};
use tollgate_schema::{record::column_value, row::RowRef};
use tollgate_storage::Store;

/// Timestamps at which a decision's labels change, each with the decision's index, earliest first.
type Queue = BinaryHeap<Reverse<(i64, usize)>>;

/// The state of the labels during a replay.
pub(crate) struct LabelReplay<'a> {
    chronology: &'a Chronology<'a>,
    policies: &'a [&'a Policy],
    /// The number of decisions whose labels have been queued.
    queued: usize,
    by_event_time: Queue,
    by_transaction_time: Queue,
    /// The latest event time so far.
    at_us: i64,
    /// The transaction time of the current decision.
    now_us: i64,
    /// The horizon of the labels applied so far.
    horizon: Horizon,
    /// The indexes of the decisions. Only out-of-order events need them.
    positions: OnceCell<FxHashMap<DecisionId, SmallVec<[usize; 2]>>>,
}

impl<'a> LabelReplay<'a> {
    pub(crate) fn new(chronology: &'a Chronology<'a>, policies: &'a [&'a Policy]) -> LabelReplay<'a> {
        LabelReplay {
            chronology,
            policies,
            queued: 0,
            by_event_time: Queue::new(),
            by_transaction_time: chronology.labels.iter().map(|(at, row)| Reverse((row.at(), *at))).collect(),
            at_us: i64::MIN,
            now_us: i64::MIN,
            horizon: Horizon::NONE,
            positions: OnceCell::new(),
        }
    }

    /// Moves to the decision at `position`. Call [`LabelReplay::write_next`] before evaluating it.
    pub(crate) fn advance(&mut self, position: usize, progress: &mut dyn Progress) -> Result<(), Abort> {
        let decisions = &self.chronology.decisions;
        self.now_us = decisions[position].decided_us;
        if self.chronology.has_label_logs {
            self.at_us = self.at_us.max(DecisionHeader::read(decisions[position].bytes())?.at_us);
            for earlier in std::mem::replace(&mut self.queued, position)..position {
                progress.advance(0)?;
                self.enqueue(earlier)?;
            }
        }
        Ok(())
    }

    /// Writes the labels of one event that are due. Returns false if there are none.
    pub(crate) fn write_next(&mut self, store: &mut Store) -> Result<bool, Abort> {
        let due = pop_due(&mut self.by_event_time, self.at_us)
            .or_else(|| pop_due(&mut self.by_transaction_time, self.now_us - 1));
        due.map_or(Ok(false), |position| self.write(store, position).map(|()| true))
    }

    fn enqueue(&mut self, position: usize) -> Result<(), Abort> {
        for record in DecisionHeader::read(self.chronology.decisions[position].bytes())?.extras()?.labels {
            self.by_event_time.extend(record.visible_us().map(|known_us| Reverse((known_us, position))));
            if record.known_us.is_none() || !self.applies(&record) {
                self.by_transaction_time.push(Reverse((record.recorded_us, position)));
            }
        }
        Ok(())
    }

    /// Returns whether a record counts for the current decision. New rules see a label from the time at which
    /// it became known, whereas the original decision could see it only after it was recorded.
    fn applies(&self, record: &LabelRecord<'_>) -> bool {
        let is_recorded = record.recorded_us < self.now_us;
        match self.chronology.is_verification {
            true => is_recorded,
            false => record.known_us.is_some() || is_recorded && record.recorded_us != LabelRecord::LOADED_US,
        }
    }

    /// Returns a decision, with a log of all its labels that count for the current decision.
    fn decision(&self, position: usize) -> Result<(&'a Policy, StoredDecision<'a>), Abort> {
        let Chronology { decisions, labels, .. } = self.chronology;
        let policy = self.policies[usize::from(decisions[position].policy)];
        let mut decision = StoredDecision::read(decisions[position].bytes())?;
        decision.adapt_to(&policy.event);
        // Labels go to the label table only until the decision has a log.
        let rows = labels[labels.partition_point(|(at, _)| *at < position)..].iter();
        let rows = rows.take_while(|(at, _)| *at == position);
        let log = &mut decision.extras.labels;
        log.splice(..0, rows.map(|(_, row)| LabelRecord::new(row.column_name(), row.label(), row.at())));
        log.retain(|record| self.applies(record));
        Ok((policy, decision))
    }

    fn write(&mut self, store: &mut Store, position: usize) -> Result<(), Abort> {
        let (policy, decision) = self.decision(position)?;
        let log = &decision.extras.labels;
        for record in log.iter().filter(|record| record.visible_us() <= Some(self.at_us)) {
            self.horizon.include(decision.at_us, record);
        }
        for records in log.chunk_by(|one, other| one.column == other.column) {
            let name = &records[0].column;
            if let Some(column) = store.catalog().table(policy.event.table).column(name) {
                let label = label_at(log.iter().filter(|record| record.is_for(name)), self.at_us);
                labels::write_label(&policy.event, store, &decision, column, label)?;
            }
        }
        Ok(())
    }
}

fn pop_due(queue: &mut Queue, until_us: i64) -> Option<usize> {
    queue.peek().filter(|Reverse((due_us, _))| *due_us <= until_us)?;
    queue.pop().map(|Reverse((_, position))| position)
}

impl LabelLogs for LabelReplay<'_> {
    fn horizon(&self, _: &LabeledHistory) -> Horizon {
        self.horizon
    }

    fn log<'a>(&'a self, store: &'a Store, id: &DecisionId, row: RowRef<'_>) -> Vec<LabelRecord<'a>> {
        let positions = self.positions.get_or_init(|| {
            let mut positions = FxHashMap::<_, SmallVec<_>>::default();
            for (position, decision) in self.chronology.decisions.iter().enumerate() {
                positions.entry(decision.id()).or_default().push(position);
            }
            positions
        });
        // Events of several customers can share an ID.
        let mut all = positions.get(id).into_iter().flatten().filter_map(|at| self.decision(*at).ok());
        let found = all.find(|(policy, decision)| {
            let table = store.catalog().table(policy.event.table);
            table
                .partition_column
                .is_some_and(|key| column_value(table, row, key) == decision.event[policy.home()])
        });
        found.map_or_else(Vec::new, |(_, decision)| decision.extras.labels)
    }
}
