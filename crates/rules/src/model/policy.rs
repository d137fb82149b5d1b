//! A compiled policy.

use super::{
    control_group::ControlGroup,
    counters::PolicyStats,
    event::EventTable,
    ids::{DecisionId, PolicyId, further_decision_id},
    import_defaults::ImportDefaults,
    logic::RuleLogic,
    outputs::{ColumnSource, OutputField, Outputs},
    sources::{DataSources, HistoryPath, LedgerKind},
    trigger::Trigger,
};
use crate::runtime::stored_decision::Layout;
use tollgate_cel::Operand;
use tollgate_procedures::statistics::{CountedDecision, Statistics};
use tollgate_procedures::{parameter::partition_of, transaction::Outcome};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    codec::ParamReader,
    ring::Ring,
    row::Slot,
    value::{Value, convert},
};

/// A compiled policy.
#[derive(Debug)]
pub struct Policy {
    pub id: PolicyId,
    pub(crate) layout: Layout,
    pub trigger: Trigger,
    pub event: EventTable,
    pub sources: DataSources,
    pub logic: RuleLogic,
    pub outputs: Outputs,
    pub import: ImportDefaults,
    pub control: Option<ControlGroup>,
    pub stats: PolicyStats,
    /// Another version, which evaluates every event without affecting the decision.
    pub shadow: Option<Box<Policy>>,
    /// Rules that run some time after the decision.
    pub follow_ups: Vec<FollowUp>,
    /// The full names of the other policies that store events with IDs in the same table.
    pub(crate) other_writers: Vec<String>,
    /// Pairs of a table and a time for which late events need its rows after the TTL.
    pub(crate) expiry_delays: Vec<(TableId, i64)>,
}

impl Policy {
    /// Returns whether another policy can decide an event with the same ID.
    #[inline]
    pub fn shares_event_ids(&self) -> bool {
        !self.other_writers.is_empty()
    }

    /// Returns the ID of this policy's decision on an event that another policy has decided first.
    pub fn further_decision_id(&self, first: &DecisionId) -> DecisionId {
        further_decision_id(&self.id.full_name, first)
    }

    /// Returns the IDs that any policy's decision on an event can have, given the ID of the first one.
    pub fn decision_ids(&self, first: DecisionId) -> impl Iterator<Item = DecisionId> {
        let own = self.shares_event_ids().then_some(&self.id.full_name);
        let writers = own.into_iter().chain(&self.other_writers);
        std::iter::once(first).chain(writers.map(move |policy| further_decision_id(policy, &first)))
    }

    pub fn has_follow_ups(&self) -> bool {
        !self.follow_ups.is_empty()
    }

    /// Returns the names of the delayed rules.
    pub fn delayed_rule_names(&self) -> Vec<&str> {
        self.follow_ups
            .iter()
            .flat_map(|follow_up| &follow_up.rules.logic.rules)
            .map(|rule| rule.name.as_str())
            .collect()
    }

    /// Returns this policy, followed by the policy for each delay.
    pub fn with_follow_ups(&self) -> impl Iterator<Item = &Policy> {
        std::iter::once(self).chain(self.follow_ups.iter().map(|follow_up| &follow_up.rules))
    }

    /// Returns the entity tables, and the histories that the rules read. A table can occur more than once.
    pub fn tables_read(&self) -> impl Iterator<Item = TableId> {
        self.sources.entities.iter().enumerate().flat_map(|(entity, path)| {
            path.histories_read(entity, &self.logic.program).map(|history| history.table).chain(path.row)
        })
    }

    /// Returns the TTL of a history's table, if it counts from the time of the history or from the arrival of
    /// a row. Another column, such as an expiry date, says nothing about the age of the rows.
    pub fn retention_us(&self, catalog: &Catalog, history: &HistoryPath) -> Option<i64> {
        let table = catalog.table(history.table);
        let ttl = table.ttl.as_ref()?;
        let source = self.event.column_sources.get(ttl.column).filter(|_| history.table == self.event.table);

        let follows_events = table.layout.slots[ttl.column]
            == Slot::Fixed { offset: history.time_offset as u32 }
            || table.columns[ttl.column].default_now
            || source == Some(&ColumnSource::Output(OutputField::At));
        follows_events.then_some(ttl.period_us)
    }

    /// Returns how long the rows of a table must outlive its TTL, so that late events find them.
    pub fn expiry_delay_us(&self, table: TableId) -> i64 {
        let delays = self.expiry_delays.iter().filter(|(delayed, _)| *delayed == table);
        let shadow_us = self.shadow.as_ref().map_or(0, |shadow| shadow.expiry_delay_us(table));
        delays.map(|(_, delay_us)| *delay_us).fold(shadow_us, i64::max)
    }

    /// Returns whether the rules access a ledger of the entity, or a label can revoke its rewards.
    pub(crate) fn uses_ledgers_of(&self, entity: usize) -> bool {
        let ledgers = &self.sources.entities[entity].ledgers;
        let has_rewards = ledgers.iter().any(|ledger| ledger.kind == LedgerKind::Reward);
        self.event.label.is_some() && has_rewards || !ledgers.is_empty() && self.logic.uses_ledgers_of(entity)
    }

    /// Returns the time within which an accepted event gets its label, if the policy declares one.
    pub fn label_delay_us(&self) -> Option<i64> {
        self.event.label_delay_us.or(self.import.label_delay_us)
    }

    /// Returns whether any event column is tokenized.
    pub fn has_tokens(&self) -> bool {
        !self.event.tokens.is_empty()
    }

    /// Parses the key of an entity.
    pub fn key(&self, entity: usize, text: &str) -> Option<Value> {
        let entity = self.sources.entities.get(entity)?;
        convert(&Value::from(&*entity.normalizer.apply(text)), entity.key_type)
            .ok()
            .filter(|key| *key != Value::Null)
    }

    /// Returns whether the policy decides events. A scheduled policy has neither a procedure nor decisions.
    pub fn stores_decisions(&self) -> bool {
        self.trigger.schedule.is_none()
    }

    /// Returns whether the policy rejects an event ID that was used in another partition.
    pub(crate) fn checks_ids_globally(&self) -> bool {
        self.event.id.is_some() && !self.trigger.is_local
    }

    /// Returns whether events with distinct IDs can violate a unique key of their `table`.
    pub fn has_other_keys(&self, table: &TableDef) -> bool {
        let identity = [self.event.id.and_then(|id| self.event.column_of(id)), table.partition_column];
        unique_keys(table)
            .any(|key| !identity.iter().all(|column| column.is_some_and(|it| key.contains(&it))))
    }

    /// Returns the index of the partitioning key among the event's values.
    pub fn home(&self) -> usize {
        self.event.home
    }

    /// Returns the partition of the event in a call, or `None` if the call is invalid.
    pub fn partition_of(&self, ring: &Ring, parameters: &[u8]) -> Option<u16> {
        let key = ParamReader::new(parameters).ok()?.nth(self.home())?.ok()?;
        partition_of(ring, self.event.parameters.get(self.home())?.column_type, &key).ok()
    }

    /// Returns the table and column index of an operand.
    pub(crate) fn column_of(&self, catalog: &Catalog, operand: Operand) -> Option<(TableId, usize)> {
        match operand {
            Operand::Variable(value) => Some((self.event.table, self.event.column_of(value)?)),
            Operand::Column(column) => {
                let table = self.sources.entities[column.entity].histories[column.history].table;
                Some((table, column.position(catalog.table(table))))
            }
        }
    }

    /// Returns the key of an event's first entity.
    pub(crate) fn customer<'e>(&self, event: &'e [Value]) -> Option<&'e Value> {
        self.sources.entities.first().map(|first| &event[first.value])
    }

    /// Returns whether a procedure that holds only the event's partition can call the policy.
    pub fn runs_in_one_partition(&self) -> bool {
        self.trigger.is_local && self.trigger.routing.decision_ids.is_none()
    }
}

/// Returns the columns of each unique key. A key with expressions has none.
pub(crate) fn unique_keys(table: &TableDef) -> impl Iterator<Item = &[usize]> {
    let keys = table.primary_key.iter().chain(&table.uniques).map(|key| &key.columns[..]);
    let indexes = table.indexes.iter().filter(|index| index.unique).map(|index| &index.columns[..]);
    let expressions = table.expression_indexes.iter().filter(|index| index.unique.is_some());
    keys.chain(indexes).chain(expressions.map(|_| &[][..]))
}

impl Statistics for Policy {
    fn count(&self, decision: &CountedDecision) {
        let &CountedDecision { outcome, decided_us, ref hits, ref customer } = decision;
        debug_assert!(
            hits.iter().all(|hit| usize::from(*hit) < self.logic.rules.len()),
            "unknown rule index"
        );

        self.stats.counters.add(outcome, hits);
        for hit in hits.iter().map(|hit| usize::from(*hit)) {
            if outcome != Outcome::Accept && self.logic.rules[hit].active_guard(decided_us).is_some() {
                self.stats.declines[hit].add(customer.as_ref());
            }
        }
    }
}

/// The rules of a policy that have the same delay.
#[derive(Debug)]
pub struct FollowUp {
    pub delay_us: i64,
    pub rules: Policy,
}
