//! Applies labels to the rows of a backtest.
//!
//! A label without a time is applied when the replay reaches its transaction. A label with a time is applied
//! when the first event at or after that time is evaluated. If an older event follows, the label is hidden
//! from it in the same way as from a live decision.

use crate::{
    HistorySnapshot, Progress,
    chronology::{Chronology, PastDecision, Position},
    spill::{Entries, Sorted, Sorter, id_key, ordered},
};
use std::iter::Peekable;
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
use tollgate_schema::{decision_tables::LabelRow, record::column_value, row::RowRef};
use tollgate_storage::Store;

/// The labeled decisions of a replay and the times at which their labels change. Every key ends with the ID
/// and partition of a decision.
pub(crate) struct LabelSchedule {
    /// The policy index and the encoded decision, whose label log includes its rows in the label table.
    decisions: Sorted<3>,
    /// The changes that are due at an event time.
    by_event_time: Sorted<4>,
    /// The changes that are due after a [`Position`].
    by_position: Sorted<7>,
    is_verification: bool,
}

impl LabelSchedule {
    /// Builds the schedule, which is empty unless the rules read labels.
    pub(crate) fn new(
        snapshot: &HistorySnapshot<'_>,
        chronology: &Chronology,
        reads_labels: bool,
        progress: &mut dyn Progress,
    ) -> Result<LabelSchedule, Abort> {
        let scratch = &snapshot.scratch;
        let is_verification = chronology.is_verification;
        let rows = if reads_labels { label_rows(snapshot, progress)? } else { Sorter::new(scratch).finish() };
        let mut decisions = Sorter::new(scratch);
        let mut by_event_time = Sorter::new(scratch);
        let mut by_position = Sorter::new(scratch);
        let mut at_us = i64::MIN;
        let mut bytes = Vec::new();

        for past in chronology.decisions().take_while(|_| reads_labels) {
            progress.advance(0)?;
            let header = DecisionHeader::read(past.bytes())?;
            let key @ [high, low, partition] = id_key(&past.id(), past.partition());
            if past.is_in_period() {
                at_us = at_us.max(header.at_us);
            }

            let stored_labels = match rows.get([high, low, partition, 0, 0]) {
                Some(_) => rows.with_prefix(&key).skip(1).collect::<Vec<_>>(),
                None if header.extras()?.labels.is_empty() => continue,
                None => Vec::new(),
            };

            let mut decision = StoredDecision::read(past.bytes())?;

            // Labels go to the label table only until the decision has a log.
            let records = stored_labels.iter().map(|(_, row)| {
                let (fixed, tail) = row.split_at(2 * size_of::<i64>());
                let row = LabelRow(RowRef { fixed, tail });
                LabelRecord::new(row.column_name(), row.label(), row.at())
            });
            decision.extras.labels.splice(..0, records);

            // A label cannot be written before the event's row.
            let mut after = |position: Position| {
                let [time, import, index, sequence] = position.max(past.position);
                by_position.insert([time, import, index, sequence, high, low, partition], &[]);
            };

            for record in &decision.extras.labels {
                match record.visible_us() {
                    Some(due_us) if due_us <= at_us => after(past.position),
                    Some(due_us) => by_event_time.insert([ordered(due_us), high, low, partition], &[]),
                    None => {}
                }

                if record.known_us.is_none() || is_verification {
                    after([ordered(record.recorded_us), u64::MAX, 0, 0]);
                }
            }

            bytes.clear();
            decision.write(&mut bytes);
            decisions.insert(key, &[&past.policy().to_le_bytes(), &bytes]);
        }

        let by_event_time = by_event_time.finish();
        let by_position = by_position.finish();
        Ok(LabelSchedule { decisions: decisions.finish(), by_event_time, by_position, is_verification })
    }
}

/// Returns the rows of the label table by ID, partition and time. An empty entry precedes the rows of each
/// decision, because a point lookup rules out a decision much faster than a range lookup.
fn label_rows(snapshot: &HistorySnapshot<'_>, progress: &mut dyn Progress) -> Result<Sorted<5>, Abort> {
    let mut rows = Sorter::new(&snapshot.scratch);
    for (index, partition) in (0..).zip(snapshot.partitions()) {
        partition.visit_all(snapshot.tables.labels(), true, progress, |row| {
            let label = LabelRow(row);
            let [high, low, partition] = id_key(label.id(), index);
            rows.insert([high, low, partition, 0, 0], &[]);
            rows.insert([high, low, partition, ordered(label.at()), rows.inserts()], &[row.fixed, row.tail]);
            Ok(())
        })?;
    }

    Ok(rows.finish())
}

/// The state of the labels during a replay.
pub(crate) struct LabelReplay<'a> {
    schedule: &'a LabelSchedule,
    policies: &'a [&'a Policy],
    by_event_time: Peekable<Entries<'a, 4>>,
    by_position: Peekable<Entries<'a, 7>>,
    position: Position,
    /// The latest event time so far.
    at_us: i64,
    /// The transaction time of the current decision.
    now_us: i64,
    /// The horizon of the labels applied so far.
    horizon: Horizon,
}

impl<'a> LabelReplay<'a> {
    pub(crate) fn new(schedule: &'a LabelSchedule, policies: &'a [&'a Policy]) -> LabelReplay<'a> {
        LabelReplay {
            schedule,
            policies,
            by_event_time: schedule.by_event_time.iter().peekable(),
            by_position: schedule.by_position.iter().peekable(),
            position: Position::default(),
            at_us: i64::MIN,
            now_us: i64::MIN,
            horizon: Horizon::NONE,
        }
    }

    /// Moves to a decision in the period. Call [`LabelReplay::write_next`] before evaluating it.
    pub(crate) fn advance(&mut self, decision: &PastDecision<'_>) -> Result<(), Abort> {
        self.position = decision.position;
        self.now_us = decision.decided_us();
        self.at_us = self.at_us.max(DecisionHeader::read(decision.bytes())?.at_us);
        Ok(())
    }

    /// Writes the labels of one event that are due. Returns false if there are none.
    pub(crate) fn write_next(&mut self, store: &mut Store) -> Result<bool, Abort> {
        let due = self.by_event_time.next_if(|(key, _)| key[0] <= ordered(self.at_us));
        let key = if let Some(([_, key @ ..], _)) = due {
            key
        } else if let Some(([_, _, _, _, key @ ..], _)) =
            self.by_position.next_if(|(key, _)| key[..4] < self.position[..])
        {
            key
        } else {
            return Ok(false);
        };

        let entry = self.schedule.decisions.get(key).expect("scheduled decisions are stored");
        self.write(store, &entry)?;
        Ok(true)
    }

    /// Returns whether a record counts for the current decision. New rules see a label from the time at which
    /// it became known, whereas the original decision could see it only after it was recorded.
    fn applies(&self, record: &LabelRecord<'_>) -> bool {
        let is_recorded = record.recorded_us < self.now_us;
        if self.schedule.is_verification {
            is_recorded
        } else {
            record.known_us.is_some() || is_recorded && record.recorded_us != LabelRecord::LOADED_US
        }
    }

    /// Returns a decision, with a log of all its labels that count for the current decision.
    fn decision<'e>(&self, entry: &'e [u8]) -> Result<(&'a Policy, StoredDecision<'e>), Abort> {
        let (policy, bytes) = entry.split_first_chunk().expect("an entry starts with the policy index");
        let policy = self.policies[usize::from_le_bytes(*policy)];
        let mut decision = StoredDecision::read(bytes)?;
        decision.adapt_to(&policy.event);
        decision.extras.labels.retain(|record| self.applies(record));
        Ok((policy, decision))
    }

    fn write(&mut self, store: &mut Store, entry: &[u8]) -> Result<(), Abort> {
        let (policy, decision) = self.decision(entry)?;
        let log = &decision.extras.labels;
        for record in log.iter().filter(|record| record.visible_us() <= Some(self.at_us)) {
            self.horizon.include(decision.at_us, record);
        }

        for records in log.chunk_by(|left, right| left.column == right.column) {
            let name = &records[0].column;
            if let Some(column) = store.catalog().table(policy.event.table).column(name) {
                let label = label_at(log.iter().filter(|record| record.is_for(name)), self.at_us);
                labels::write_label(&policy.event, store, &decision, column, label)?;
            }
        }

        Ok(())
    }
}

impl LabelLogs for LabelReplay<'_> {
    fn horizon(&self, _: &LabeledHistory) -> Horizon {
        self.horizon
    }

    fn log<'a>(&'a self, store: &'a Store, id: &DecisionId, row: RowRef<'_>) -> Vec<LabelRecord<'a>> {
        // Events of several customers can share an ID.
        let found = self.schedule.decisions.with_prefix(&id_key(id, 0)[..2]).find_map(|(_, entry)| {
            let (policy, decision) = self.decision(&entry).ok()?;
            let table = store.catalog().table(policy.event.table);
            let is_same = column_value(table, row, table.partition_column?) == decision.event[policy.home()];
            is_same.then(|| decision.into_owned().extras.labels)
        });
        found.unwrap_or_default()
    }
}
