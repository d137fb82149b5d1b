//! The private store of an offline run, and the changes that become due between events.

use super::{
    OfflineRun,
    log::{Entry, NEVER_US, Position},
    windows::is_clustered,
};
use crate::{MemoryScratch, histories_read, mapping::is_read, replay::Sandbox, scope::CLOCK_SHIFT_MAX_US};
use std::{cmp::Reverse, collections::BinaryHeap, rc::Rc};
use tollgate_procedures::{abort::Abort, builtin::tables::TollgateLedgers, transaction::Outcome};
use tollgate_rules::{
    Policy,
    runtime::{decide, labels, ledgers, lists},
};
use tollgate_schema::{catalog::TableKind, row::Slot, timestamp::MICROS_PER_DAY, value::Value};
use tollgate_storage::dynamic;

/// The number of events between two removals of expired list and ledger entries.
const EXPIRY_EVENTS: u64 = 64;

/// A change that follows an event.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Label,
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
    tasks: BinaryHeap<Reverse<Task>>,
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
        Ok(State { run, sandbox, tasks: BinaryHeap::new(), lifetimes: lifetimes.collect() })
    }

    /// Schedules the tasks of the event at `index`, which `bytes` encodes. `action` is the result of its
    /// rules, if they ran.
    pub(super) fn schedule(&mut self, index: u64, entry: &Entry<'_>, bytes: &[u8], action: Option<&str>) {
        let policy = self.run.log.codec.policy(entry);
        let Lifetime { reads_labels, ttl_us, retention_us } = self.lifetimes[entry.policy];
        let after = |age_us: i64| entry.at_us().saturating_add(age_us);
        let has_label = entry.known_us != NEVER_US;
        let is_fraud = has_label && policy.event.is_fraud(entry.label);

        // A fraud label revokes rewards only if it finds the row.
        let needed_until_us = if is_fraud { entry.known_us } else { i64::MIN };
        let unread_us = retention_us.map(|retention_us| after(retention_us).max(needed_until_us));
        let removal_us = ttl_us.map(after).into_iter().chain(unread_us).min();

        let event = Rc::new((entry.position, bytes.into()));
        let mut schedule = |due_us, change| {
            let follows_labels = change != Change::Label;
            self.tasks.push(Reverse(Task { due_us, follows_labels, index, change, event: event.clone() }));
        };

        if (is_fraud || has_label && reads_labels) && entry.known_us <= removal_us.unwrap_or(i64::MAX) {
            schedule(entry.known_us, Change::Label);
        }

        for (number, follow_up) in policy.follow_ups.iter().enumerate() {
            if let Some(action) = action.filter(|_| follow_up.rules.logic.has_side_effects()) {
                schedule(after(follow_up.delay_us), Change::FollowUp(number, action.to_string()));
            }
        }

        if let Some(removal_us) = removal_us {
            schedule(removal_us, Change::Removal);
        }
    }

    /// Runs the tasks that are due before the event at `index`, whose time is `now_us`.
    pub(super) fn advance(&mut self, index: u64, now_us: i64) -> Result<(), Abort> {
        while self.tasks.peek().is_some_and(|Reverse(task)| task.due_us <= now_us)
            && let Some(Reverse(task)) = self.tasks.pop()
        {
            self.apply(task)?;
        }

        if index.is_multiple_of(EXPIRY_EVENTS) {
            let policy = self.run.log.codec.policies[0];
            self.sandbox.expire_entries(policy, now_us);

            // Daily caps count the entries that expired within the last day.
            let ledgers = policy.sources.system_tables.table_id(TollgateLedgers::ID);
            self.sandbox.store.expire(ledgers, now_us - 2 * MICROS_PER_DAY, usize::MAX / 2);
            self.sandbox.commit();
        }
        Ok(())
    }

    fn apply(&mut self, Task { due_us, index, change, event, .. }: Task) -> Result<(), Abort> {
        let entry = &Entry::read(event.0, &event.1);
        let decided = self.run.identified(index, entry, Vec::new());
        let policy = self.run.log.codec.policy(entry);
        let event = &policy.event;
        let is_fraud = entry.known_us <= due_us && event.is_fraud(entry.label);

        self.sandbox.transaction(policy, due_us, |partitions, _| match change {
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
                decide::evaluate_in_background(rules, partitions, decided.id, values, due_us, outcome)?;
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
