//! The private store of an offline run, and the changes that become due between events.

use super::{
    OfflineRun,
    log::{Entry, NEVER_US},
};
use crate::{MemoryScratch, mapping::is_read, replay::Sandbox};
use std::{cmp::Reverse, collections::BinaryHeap};
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_rules::runtime::{decide, labels, ledgers, lists};
use tollgate_schema::value::Value;
use tollgate_storage::dynamic;

/// A change that follows an event. At equal timestamps, labels apply first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Label,
    /// The index of a group of delayed rules, and the decision's action.
    FollowUp(usize, String),
    Expiry,
}

pub(super) struct State<'r> {
    run: &'r OfflineRun<'r>,
    pub(super) sandbox: Sandbox,
    /// The pending tasks, each with its due time and the index of its event.
    tasks: BinaryHeap<Reverse<(i64, bool, usize, Task)>>,
    /// For each policy, whether rules read its labels, and the TTL of its rows if rules would notice it.
    visible: Vec<(bool, Option<i64>)>,
}

impl<'r> State<'r> {
    pub(super) fn new(run: &'r OfflineRun<'r>) -> Result<State<'r>, Abort> {
        let mut sandbox = Sandbox::new(run.catalog, &[], &MemoryScratch::unlimited(), run.clock);
        for policy in run.policies.of_pack(&run.log.policies[0].id.pack) {
            lists::create_missing(&mut sandbox.store, &policy.sources.lists, 0)?;
        }

        let visible = run.log.policies.iter().map(|policy| {
            let reads_labels = |label| is_read(run.readers(), run.catalog, policy.event.table, label);
            (policy.event.label.is_some_and(reads_labels), run.visible_ttl_us(policy))
        });
        Ok(State { run, sandbox, tasks: BinaryHeap::new(), visible: visible.collect() })
    }

    /// Schedules the tasks of the event at `index`, whose decision was `action`.
    pub(super) fn schedule(&mut self, index: usize, action: &str) {
        let log = &self.run.log;
        let entry @ &Entry { at_us, known_us, label, .. } = &log.entries[index];
        let policy = log.policy(entry);
        let (reads_labels, ttl_us) = self.visible[entry.policy as usize];

        let mut schedule =
            |due_us, task| self.tasks.push(Reverse((due_us, task != Task::Label, index, task)));
        if known_us != NEVER_US && (reads_labels || policy.event.is_fraud(log.labels.get(label))) {
            schedule(known_us, Task::Label);
        }

        for (number, follow_up) in policy.follow_ups.iter().enumerate() {
            if follow_up.rules.logic.has_side_effects() {
                schedule(at_us + follow_up.delay_us, Task::FollowUp(number, action.to_string()));
            }
        }

        if let Some(ttl_us) = ttl_us {
            schedule(at_us.saturating_add(ttl_us), Task::Expiry);
        }
    }

    /// Runs the tasks that are due at `now_us`.
    pub(super) fn advance(&mut self, now_us: i64) -> Result<(), Abort> {
        while self.tasks.peek().is_some_and(|Reverse((due_us, ..))| *due_us <= now_us)
            && let Some(Reverse((due_us, _, index, task))) = self.tasks.pop()
        {
            let log = &self.run.log;
            let decided = self.run.identified(index, Vec::new());
            let entry = &log.entries[index];
            let policy = log.policy(entry);
            let label = log.labels.get(entry.label);
            let event = &policy.event;
            let is_fraud = entry.known_us <= due_us && policy.event.is_fraud(label);

            self.sandbox.transaction(policy, due_us, |partitions, _| match task {
                Task::Label => {
                    let column = event.label.expect("only a policy with a label column has labels");
                    let written = labels::write_label(
                        event,
                        partitions.store_mut(0),
                        &decided.decision,
                        column,
                        label,
                    )?;

                    if is_fraud && written.is_some() {
                        ledgers::revoke_rewards(&policy.sources, partitions, &decided)
                    } else {
                        Ok(())
                    }
                }
                Task::FollowUp(number, action) => {
                    let rules = &policy.follow_ups[number].rules;
                    let is_denied = is_fraud && rules.logic.gives_rewards();
                    let outcome = if is_denied { Outcome::Reject } else { policy.logic.outcome(&action) };
                    let mut values = decided.decision.event_for(&rules.event);
                    values.push(Value::Varchar(action));
                    decide::evaluate_in_background(rules, partitions, decided.id, values, due_us, outcome)?;
                    Ok(())
                }
                Task::Expiry => {
                    let store = partitions.store_mut(0);
                    if let Some(row) = labels::event_row(event, store, &decided.decision)? {
                        dynamic::delete_row(store, event.table, row.as_ref())?;
                    }
                    Ok(())
                }
            })?;
        }

        Ok(())
    }
}
