//! Reports the ways in which an offline run can differ from a server.

use super::{OfflineRun, summary::LabelCounts};
use crate::mapping::is_read;
use std::collections::BTreeSet;
use tollgate_rules::Policy;

impl OfflineRun<'_> {
    /// Returns a message for everything that the run cannot reproduce, and for likely mistakes in the input.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.log.warnings.clone();
        if self.log.has_made_up_dates {
            warnings.push("the file has no dates, so those shown are made up and start on 2000-01-01".into());
        }
        if let retries @ 1.. = self.summary.retries {
            warnings.push(format!("duplicate rows, which count once like a retried call: {retries}"));
        }

        for policy in self.policies.of_pack(self.pack()) {
            let name = &policy.id.name;
            if let Some(index) = self.log.codec.policies.iter().position(|known| known.id.name == *name) {
                let messages = [self.missing_data(index), self.input_problems(index)].concat();
                warnings.extend(messages.iter().map(|message| format!("{name}: {message}")));
            } else if policy.with_follow_ups().any(|policy| policy.logic.has_side_effects()) {
                let reason = if policy.stores_decisions() { "has no events" } else { "is scheduled" };
                warnings.push(format!("{name} {reason} and does not run, so its side effects are missing"));
            }
        }

        warnings
    }

    fn missing_data(&self, index: usize) -> Vec<String> {
        let policy @ Policy { event, sources, logic, .. } = self.log.codec.policies[index];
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

                if self.log.codec.policies.iter().all(|writer| writer.event.table != path.table) {
                    found.push(format!("{name} is empty because no event file fills its table"));
                } else if path.is_scattered
                    && logic.program.history_use((number, history)).depends_on_order
                    && self.summary.ties.contains(&(index, entity.value))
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

        if event.ttl.is_some() && event.ttl_from_event_us().is_none() {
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

    fn input_problems(&self, index: usize) -> Vec<String> {
        let event = &self.log.codec.policies[index].event;
        let LabelCounts { all, frauds, without_time, declined, declined_frauds } =
            self.summary.policies[index];
        let joined = |texts: &BTreeSet<String>| Vec::from_iter(texts.iter().cloned()).join(", ");
        let mut found = Vec::new();

        if all > 0 && frauds == 0 {
            found.push(format!(
                "no label counts as fraud: the labels are {:.200}, but `fraud` in [event] lists {}",
                joined(&self.summary.labels),
                event.fraud.join(", ")
            ));
        }

        if event.label.is_some_and(|label| is_read(self.readers(), self.catalog, event.table, label))
            && let count @ 1.. = without_time
        {
            found.push(format!("labels without a time, which rules never see: {count}; add --label-delay"));
        }

        // Exports often fill a fraud column with 0 for every payment that has no chargeback.
        if declined > 0 && declined_frauds == 0 {
            found.push(
                "all labeled declines count as genuine; clear their labels if nobody checked them".into(),
            );
        }

        if !self.summary.unknown_actions.is_empty() {
            let actions = joined(&self.summary.unknown_actions);
            found.push(format!("the baseline omits actions of unknown meaning: {actions:.200}"));
        }

        found
    }
}
