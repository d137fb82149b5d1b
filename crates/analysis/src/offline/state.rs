//! The private store of an offline run, and the changes that become due between events.

use super::{
    OfflineRun,
    labels::{RecentLabel, RecentLabels},
    log::{Entry, NEVER_US, Position},
    summary::Skew,
    windows::is_clustered,
};
use crate::{MemoryScratch, histories_read, mapping::is_read, replay::Sandbox, scope::CLOCK_SHIFT_MAX_US};
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    iter::{self, Peekable},
    rc::Rc,
};
use tollgate_procedures::{abort::Abort, builtin::tables::TollgateLedgers, transaction::Outcome};
use tollgate_rules::{
    Policy,
    runtime::{backlog::BACKLOG_AGE_US, decide, labels, ledgers, lists, stored_decision::LabelRecord},
};
use tollgate_schema::{catalog::TableKind, row::Slot, timestamp::MICROS_PER_DAY, value::Value};
use tollgate_storage::dynamic;

/// The number of events between two removals of expired list and ledger entries.
const EXPIRY_EVENTS: u64 = 64;

/// A change that follows an event.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// Writes the label, and hides it from older events.
    HiddenLabel,
    Label,
    /// Stops hiding the label, because no older event can arrive anymore.
    LabelForAll,
    /// The index of a group of delayed rules, and the decision's action.
    FollowUp(usize, String),
    Removal,
}

/// A pending change. At equal timestamps, labels apply first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    due_us: i64,
    follows_labels: bool,
    /// The index of the event.
    index: u64,
    change: Change,
    event: Rc<(Position, Box<[u8]>)>,
}

/// The parts of a row's life that rules can notice.
struct Lifetime {
    reads_labels: bool,
    ttl_us: Option<i64>,
    /// The age from which the row affects nothing.
    retention_us: Option<i64>,
}

pub(super) struct State<'r> {
    run: &'r OfflineRun<'r>,
    pub(super) sandbox: Sandbox,
    pub(super) labels: RecentLabels,
    tasks: BinaryHeap<Reverse<Task>>,
    /// The tasks that were overdue when their event arrived in a backlog. They wait for its as-of time.
    backlog_tasks: BinaryHeap<Reverse<Task>>,
    /// The index, arrival time and as-of time of each backlog event that is yet to come.
    backlog: Peekable<Box<dyn Iterator<Item = (u64, i64, i64)> + 'r>>,
    /// The lifetime of each policy's rows.
    lifetimes: Vec<Lifetime>,
}

impl<'r> State<'r> {
    pub(super) fn new(run: &'r OfflineRun<'r>) -> Result<State<'r>, Abort> {
        let mut sandbox = Sandbox::new(run.catalog, &[], &MemoryScratch::unlimited(), run.clock());
        for policy in run.policies.of_pack(run.pack()) {
            lists::create_missing(&mut sandbox.store, &policy.sources.lists, 0)?;
        }

        let lifetimes = run.log.codec.policies.iter().map(|policy| {
            let reads_labels = |label| is_read(run.readers(), run.catalog, policy.event.table, label);
            Lifetime {
                reads_labels: policy.event.label.is_some_and(reads_labels),
                ttl_us: run.visible_ttl_us(policy),
                retention_us: retention_us(run, policy),
            }
        });
        let events = (0..).zip(run.log.iter()).filter_map(|(index, (position, bytes))| {
            let entry = Entry::read(position, &bytes);
            (entry.backlog_us != NEVER_US).then(|| (index, entry.arrival_us(), entry.now_us()))
        });
        let backlog: Box<dyn Iterator<Item = _>> =
            if run.summary.has_overdue_changes { Box::new(events) } else { Box::new(iter::empty()) };

        Ok(State {
            run,
            sandbox,
            labels: RecentLabels::new(),
            tasks: BinaryHeap::new(),
            backlog_tasks: BinaryHeap::new(),
            backlog: backlog.peekable(),
            lifetimes: lifetimes.collect(),
        })
    }

    /// Schedules the tasks of the event at `index`, which `bytes` encodes. `action` is the result of its
    /// rules, if they ran.
    pub(super) fn schedule(&mut self, index: u64, entry: &Entry<'_>, bytes: &[u8], action: Option<&str>) {
        let policy = self.run.log.codec.policy(entry);
        let Lifetime { reads_labels, ttl_us, retention_us } = self.lifetimes[entry.policy];
        let skew @ Skew { behind_us, ahead_us } = self.run.summary.skew;
        let after = |age_us: i64| entry.at_us.saturating_add(age_us);
        let has_label = entry.known_us != NEVER_US;
        let is_fraud = has_label && policy.event.is_fraud(entry.label);

        // A fraud label revokes rewards only if it finds the row.
        let needed_until_us = if is_fraud { entry.known_us } else { i64::MIN };
        let unread_us =
            retention_us.map(|age_us| after(age_us).saturating_add(behind_us).max(needed_until_us));
        let removal_us = ttl_us.map(after).into_iter().chain(unread_us).min();

        let event = Rc::new((entry.position, bytes.into()));
        let mut schedule = |due_us, change| {
            let follows_labels = change > Change::Label;
            let is_overdue = entry.backlog_us != NEVER_US && due_us <= entry.arrival_us();
            let tasks = if is_overdue && change != Change::LabelForAll {
                &mut self.backlog_tasks
            } else {
                &mut self.tasks
            };
            tasks.push(Reverse(Task { due_us, follows_labels, index, change, event: event.clone() }));
        };

        let is_stored_at = |time_us| time_us <= removal_us.unwrap_or(i64::MAX);
        let is_hidden = has_label && reads_labels && !entry.has_untimed_label && skew.width_us() > 0;
        if is_hidden && is_stored_at(entry.known_us - ahead_us) {
            // An event that is dated after the label's time can arrive before it.
            schedule(entry.known_us - ahead_us, Change::HiddenLabel);
            schedule(entry.known_us.max(entry.arrival_us()).saturating_add(behind_us), Change::LabelForAll);
        }
        if (is_fraud || has_label && reads_labels && !is_hidden) && is_stored_at(entry.known_us) {
            schedule(entry.known_us, Change::Label);
        }

        for (number, follow_up) in policy.follow_ups.iter().enumerate() {
            if let Some(action) = action.filter(|_| follow_up.rules.logic.has_side_effects()) {
                let due_us = entry.now_us().saturating_add(follow_up.delay_us);
                schedule(due_us, Change::FollowUp(number, action.to_string()));
            }
        }

        if let Some(removal_us) = removal_us {
            schedule(removal_us, Change::Removal);
        }
    }

    /// Runs the tasks that are due before the event at `index`.
    pub(super) fn advance(&mut self, index: u64, entry: &Entry<'_>) -> Result<(), Abort> {
        let backlog_us = self.backlog_clock_us(index, entry);
        while let Some(task) = pop_due(&mut self.backlog_tasks, backlog_us)
            .or_else(|| pop_due(&mut self.tasks, entry.arrival_us()))
        {
            self.apply(task)?;
        }

        if index.is_multiple_of(EXPIRY_EVENTS) {
            // No later event has an earlier as-of time.
            let now_us = entry.arrival_us() - self.run.summary.skew.width_us();
            let policy = self.run.log.codec.policies[0];
            self.sandbox.expire_entries(policy, now_us);

            // Daily caps count the entries that expired within the last day.
            let ledgers = policy.sources.system_tables.table_id(TollgateLedgers::ID);
            self.sandbox.store.expire(ledgers, now_us - 2 * MICROS_PER_DAY, usize::MAX / 2);
            self.sandbox.commit();
        }
        Ok(())
    }

    /// Returns the time that the backlog had reached when the event at `index` arrived. While an import is
    /// catching up, the events of other callers do not move that time.
    fn backlog_clock_us(&mut self, index: u64, entry: &Entry<'_>) -> i64 {
        while self.backlog.next_if(|(earlier, ..)| *earlier < index).is_some() {}

        match self.backlog.peek() {
            Some(&(_, arrival_us, as_of_us)) if arrival_us - entry.arrival_us() < BACKLOG_AGE_US => as_of_us,
            _ => entry.now_us(),
        }
    }

    fn apply(&mut self, Task { due_us, index, change, event, .. }: Task) -> Result<(), Abort> {
        let entry = &Entry::read(event.0, &event.1);
        let decided = self.run.identified(index, entry, Vec::new());
        let policy = self.run.log.codec.policy(entry);
        let event = &policy.event;
        let is_fraud = entry.known_us <= due_us && event.is_fraud(entry.label);

        self.sandbox.transaction(policy, due_us, |partitions, _| match change {
            Change::HiddenLabel => {
                let column = event.label.expect("only a policy with a label column has labels");
                labels::write_label(event, partitions.store_mut(0), &decided.decision, column, entry.label)?;

                let record = LabelRecord {
                    column: event.label_columns[0].0.clone().into(),
                    label: entry.label.map(|label| label.to_owned().into()),
                    recorded_us: due_us,
                    known_us: Some(entry.known_us),
                    is_imported: false,
                };
                let home = decided.decision.event[policy.home()].clone();
                self.labels.insert(
                    decided.id,
                    entry.at_us,
                    RecentLabel { index, table: event.table, home, record },
                );
                Ok(())
            }
            Change::LabelForAll => {
                self.labels.remove(decided.id, index);
                Ok(())
            }
            Change::Label => {
                let column = event.label.expect("only a policy with a label column has labels");
                let store = partitions.store_mut(0);
                let written = labels::write_label(event, store, &decided.decision, column, entry.label)?;

                if is_fraud && written.is_some() {
                    ledgers::revoke_rewards(&policy.sources, partitions, &decided)
                } else {
                    Ok(())
                }
            }
            Change::FollowUp(number, action) => {
                let rules = &policy.follow_ups[number].rules;
                let is_denied = is_fraud && rules.logic.gives_rewards();
                let outcome = if is_denied { Outcome::Reject } else { policy.logic.outcome(&action) };
                let mut values = decided.decision.event_for(&rules.event);
                values.push(Value::Varchar(action));

                let at_us = entry.at_us.saturating_add(policy.follow_ups[number].delay_us);
                let labels = Some(&self.labels as _);
                decide::evaluate_in_background(
                    rules, partitions, decided.id, values, at_us, outcome, labels,
                )?;
                Ok(())
            }
            Change::Removal => {
                let store = partitions.store_mut(0);
                if let Some(row) = labels::event_row(event, store, &decided.decision)? {
                    dynamic::delete_row(store, event.table, row.as_ref())?;
                }
                Ok(())
            }
        })
    }
}

/// Removes the first task if it is due at `now_us`.
fn pop_due(tasks: &mut BinaryHeap<Reverse<Task>>, now_us: i64) -> Option<Task> {
    let first = tasks.peek_mut().filter(|first| first.0.due_us <= now_us)?;
    Some(PeekMut::pop(first).0)
}

/// Returns the age from which no rule or constraint reads a policy's rows, or `None` if there is none.
fn retention_us(run: &OfflineRun<'_>, policy: &Policy) -> Option<i64> {
    let table = run.catalog.table(policy.event.table);
    let time = table.layout.slots[policy.event.column_of(policy.event.time)?];
    let is_view = |id| matches!(run.catalog.table(id).kind, TableKind::View(_));

    let policies = &run.log.codec.policies;
    let mut writers = policies.iter().filter(|other| other.event.table == policy.event.table);
    if writers.any(|other| other.trigger.is_local != policy.trigger.is_local || other.has_other_keys(table)) {
        return None;
    }

    let mut longest_us = 0;
    for reader in run.readers() {
        let entities = &reader.sources.entities;
        if entities.iter().filter_map(|entity| entity.row).any(|id| id == policy.event.table || is_view(id)) {
            return None;
        }

        for (source @ (entity, history), id) in histories_read(reader) {
            let offset = entities[entity].histories[history].time_offset as u32;
            let usage = reader.logic.program.history_use(source);

            // Reusing the IDs of removed rows would change the order of rows with equal timestamps.
            let is_stable = is_clustered(table) || !usage.depends_on_order;
            if id == policy.event.table && time == (Slot::Fixed { offset }) && is_stable {
                longest_us = longest_us.max(usage.reach_us?);
            } else if id == policy.event.table || is_view(id) {
                return None;
            }
        }
    }

    let delays_us = policies.iter().flat_map(|policy| &policy.follow_ups).map(|follow_up| follow_up.delay_us);
    Some(longest_us.saturating_add(delays_us.max().unwrap_or(0)).saturating_add(CLOCK_SHIFT_MAX_US))
}
