//! Reports the ways in which an offline run can differ from a server.

use super::{
    OfflineRun,
    log::{Entry, NEVER_US},
};
use crate::mapping::is_read;
use rustc_hash::FxHashSet;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::{Policy, compile::past_action};

impl OfflineRun<'_> {
    /// Returns a message for everything that the run cannot reproduce, and for likely mistakes in the input.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.log.has_made_up_dates {
            warnings.push("the file has no dates, so those shown are made up and start on 2000-01-01".into());
        }
        if self.retries > 0 {
            warnings.push(format!("duplicate rows, which count once like a retried call: {}", self.retries));
        }

        for policy in self.policies.of_pack(&self.log.policies[0].id.pack) {
            let name = &policy.id.name;
            if self.log.policies.iter().any(|known| known.id.name == *name) {
                let messages = [self.missing_data(policy), self.input_problems(policy)].concat();
                warnings.extend(messages.iter().map(|message| format!("{name}: {message}")));
            } else if policy.with_follow_ups().any(|policy| policy.logic.has_side_effects()) {
                let reason = if policy.stores_decisions() { "has no events" } else { "is scheduled" };
                warnings.push(format!("{name} {reason} and does not run, so its side effects are missing"));
            }
        }

        warnings
    }

    fn missing_data(&self, policy: &Policy) -> Vec<String> {
        let Policy { event, sources, logic, .. } = policy;
        let mut found = Vec::new();
        if !sources.lists.is_empty() {
            let names = sources.lists.iter().map(|list| list.name.as_str()).collect::<Vec<_>>().join(", ");
            found.push(format!("lists have only their `first` entries and those that rules add: {names}"));
        }

        for (number, entity) in sources.entities.iter().enumerate() {
            if let Some(table) = entity.row
                && !entity.row_columns.is_empty()
            {
                let table = &self.catalog.table(table).name;
                let name = &entity.name;
                found.push(format!("table {table} starts empty, so each {name} has the column defaults"));
            }

            for (history, path) in entity.histories.iter().enumerate() {
                let name = format!("{}.{}", entity.name, entity.history_names[history]);
                if !logic.program.reads_history(number, history) {
                    continue;
                }

                if self.log.policies.iter().all(|writer| writer.event.table != path.table) {
                    found.push(format!("{name} is empty because no event file fills its table"));
                } else if path.is_scattered
                    && logic.program.history_use((number, history)).depends_on_order
                    && self.has_ties(policy, entity.value)
                {
                    found.push(format!(
                        "{name} has events with equal timestamps, whose order on a server depends on its \
                         partitions"
                    ));
                }
            }
        }

        for (name, column) in event.label_columns.iter().filter(|(_, column)| event.label != Some(*column)) {
            if is_read(self.readers(), self.catalog, event.table, *column) {
                found.push(format!("column {name} is set after the decision and keeps its default here"));
            }
        }

        if event.ttl.as_ref().is_some_and(|ttl| Some(ttl.column) != event.column_of(event.time)) {
            found.push("rows do not expire because the TTL does not count from the event time".to_string());
        }
        if policy.has_follow_ups() {
            let names = policy.delayed_rule_names().join(", ");
            found.push(format!("delayed rules apply their side effects but are not measured: {names}"));
        }
        if policy.has_tokens() {
            found.push("tokens use a temporary key, so they and their hashes differ from a server's".into());
        }

        found
    }

    /// Returns whether two events have the same timestamp and the same value at index `key`.
    fn has_ties(&self, policy: &Policy, key: usize) -> bool {
        let ties = self.log.entries.chunk_by(|left, right| left.at_us == right.at_us);
        ties.filter(|ties| ties.len() > 1).any(|ties| {
            let mut keys = FxHashSet::default();
            let mut entries = ties.iter().filter(|entry| std::ptr::eq(self.log.policy(entry), policy));
            entries.any(|entry| !keys.insert(self.log.encoded(entry, key)))
        })
    }

    fn input_problems(&self, policy: &Policy) -> Vec<String> {
        let log = &self.log;
        let event = &policy.event;
        let mut found = Vec::new();
        let entries = || log.entries.iter().filter(|entry| std::ptr::eq(log.policy(entry), policy));
        let labeled = || entries().filter(|entry| entry.label != 0);

        if !labeled().any(|entry| event.is_fraud(log.labels.get(entry.label))) && labeled().next().is_some() {
            found.push(format!(
                "no label counts as fraud: the labels are {:.200}, but `fraud` in [event] lists {}",
                log.labels.texts.join(", "),
                event.fraud.join(", ")
            ));
        }

        if event.label.is_some_and(|label| is_read(self.readers(), self.catalog, event.table, label))
            && let count @ 1.. = labeled().filter(|entry| entry.known_us == NEVER_US).count()
        {
            found.push(format!("labels without a time, which rules never see: {count}; add --label-delay"));
        }

        // Exports often fill a fraud column with 0 for every payment that has no chargeback.
        let is_declined = |entry: &&Entry| {
            log.actions
                .get(entry.action)
                .is_some_and(|action| past_action(&policy.logic, action).1.is_declined())
        };
        let mut declined = labeled().filter(is_declined).peekable();
        if declined.peek().is_some() && !declined.any(|entry| event.is_fraud(log.labels.get(entry.label))) {
            found.push(
                "all labeled declines count as genuine; clear their labels if nobody checked them".into(),
            );
        }

        let actions = log.actions.texts.iter().map(String::as_str);
        let unknown =
            Vec::from_iter(actions.filter(|action| past_action(&policy.logic, action).1 == Outcome::None));
        if !unknown.is_empty() {
            found.push(format!("the baseline omits actions of unknown meaning: {:.200}", unknown.join(", ")));
        }

        found
    }
}
