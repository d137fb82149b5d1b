//! Plans the replay of a policy on a cluster, where each task sees only the events of some keys.
//!
//! The queries over another entity's history run in a stage of their own, which groups the events by that
//! entity. The last stage groups them by the first entity, and decides them in order. This is exact as long
//! as no decision can affect the events of another first entity.

use crate::{
    Policy,
    model::{ColumnSource, OutputField, SideEffect},
};
use std::fmt;
use tollgate_cel::{Access, QueryReads, format_duration};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind, TableOrganization},
    row::Slot,
};

/// The stages of a replay. The last one evaluates the rules.
#[derive(Debug)]
pub struct BatchPlan {
    pub stages: Vec<Stage>,
    /// The entities whose histories have the recorded actions in place of the new ones.
    pub recorded: Vec<String>,
}

/// A scan of all events, grouped by one key.
#[derive(Debug)]
pub struct Stage {
    /// The name of the key.
    name: String,
    /// The index of the key among the event's values.
    pub key: usize,
    /// Whether the stage runs each of the program's queries.
    pub queries: Vec<bool>,
    /// The history that a time slice of a key needs, or `None` if one task must see all of the key's events.
    pub overlap_us: Option<i64>,
}

/// The reason that a policy can be replayed only in one process.
#[derive(Debug, thiserror::Error)]
#[error("{subject} {reason}")]
pub struct Sequential {
    subject: String,
    reason: String,
    /// Whether the recorded actions could replace the input that prevents a plan.
    pub reads_actions: bool,
}

/// The events on which a stored value depends.
enum Dependence {
    None,
    /// The events with the same value at this index.
    Events(usize),
    /// The side effects of decisions with the same first entity.
    Effects,
    /// Events that no key groups, for the given reason.
    Any(String),
}

struct Planner<'a> {
    policy: &'a Policy,
    catalog: &'a Catalog,
    /// The index of the first entity's key among the event's values.
    home: usize,
}

impl BatchPlan {
    /// Plans a replay. With `keeps_actions`, other entities' histories may hold the recorded actions.
    pub fn new(policy: &Policy, catalog: &Catalog, keeps_actions: bool) -> Result<BatchPlan, Sequential> {
        let home = policy.sources.entities.first().map_or(policy.event.home, |entity| entity.value);
        let planner = Planner { policy, catalog, home };
        let reads = policy.logic.program.query_reads();
        let stage = |key: usize, is_run: bool| Stage {
            name: policy.event.names[key].clone(),
            key,
            queries: vec![is_run; reads.len()],
            overlap_us: Some(0),
        };

        let mut plan = BatchPlan { stages: Vec::new(), recorded: Vec::new() };
        let mut last = stage(home, true);
        let mut reads_effects = false;

        for (query, read) in reads.iter().enumerate() {
            let own = read.history.map(|(entity, history)| Access::History(entity, history));
            let key = match own.map(|access| planner.dependence(policy, access)) {
                Some(Dependence::Events(key)) if key != home => key,
                _ => {
                    reads_effects |= planner.check_local(policy, query, read)?;
                    planner.widen(&mut last, read);
                    continue;
                }
            };

            let index = plan.stages.iter().position(|stage| stage.key == key).unwrap_or(plan.stages.len());
            if index == plan.stages.len() {
                plan.stages.push(stage(key, false));
            }

            last.queries[query] = false;
            for needed in read.dependencies.iter().copied().chain([query]) {
                let name = &plan.stages[index].name;
                let is_recorded = planner.check_foreign(key, query, &reads[needed], keeps_actions)?;
                if is_recorded && !plan.recorded.contains(name) {
                    plan.recorded.push(name.clone());
                }

                plan.stages[index].queries[needed] = true;
                planner.widen(&mut plan.stages[index], &reads[needed]);
            }
        }

        // Delayed rules matter only through their side effects.
        let delayed = policy.with_follow_ups().skip(1).filter(|rules| rules.logic.has_side_effects());
        for rules in delayed.filter(|_| reads_effects) {
            for (query, read) in rules.logic.program.query_reads().iter().enumerate() {
                planner.check_local(rules, query, read)?;
            }
        }

        let has_other_keys = planner.check_keys()?;
        let reads_decisions =
            |(read, is_run): (&QueryReads, &bool)| *is_run && planner.decided_columns(read).next().is_some();
        if reads_effects || has_other_keys || reads.iter().zip(&last.queries).any(reads_decisions) {
            last.overlap_us = None;
        }

        plan.stages.push(last);
        Ok(plan)
    }
}

impl fmt::Display for BatchPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Stage { name, overlap_us, .. }) in self.stages.iter().enumerate() {
            let is_last = index + 1 == self.stages.len();
            write!(formatter, "{} by {name}", if is_last { "decide" } else { "observe" })?;
            match overlap_us {
                Some(0) => {}
                Some(overlap_us) => {
                    write!(formatter, " (slices overlap by {})", format_duration(*overlap_us))?
                }
                None => write!(formatter, " (one task per key)")?,
            }
            write!(formatter, "{}", if is_last { "" } else { ", then " })?;
        }
        Ok(())
    }
}

impl Planner<'_> {
    fn dependence(&self, reader: &Policy, access: Access) -> Dependence {
        let event = &self.policy.event;
        let entities = &reader.sources.entities;
        let is_derived = |table: TableId| matches!(self.catalog.table(table).kind, TableKind::View(_));
        let describe = |table: TableId| {
            let name = self.catalog.table(table).name.to_ascii_lowercase();
            Dependence::Any(format!("reads {name}, which other events can change"))
        };
        let sets = |writer: &Policy, effect: &SideEffect, table: TableId| {
            let SideEffect::Set { entity, .. } = *effect else { return false };
            writer.sources.entities[entity].row == Some(table)
        };

        match access {
            Access::List(list) => {
                let name = &reader.sources.lists[list].name;
                self.effects(&format!("lists.{name}"), false, |writer, effect| {
                    let SideEffect::List { list, .. } = *effect else { return false };
                    writer.sources.lists[list].name == *name
                })
            }
            Access::Ledger(entity, ledger) => {
                let entity = &entities[entity];
                let read = &entity.ledgers[ledger];
                let name = format!("{}.{}", entity.name, read.name);
                self.effects(&name, self.is_home(reader, entity.value), |writer, effect| {
                    let SideEffect::AddPoints { entity, ledger, .. } = *effect else { return false };
                    writer.sources.entities[entity].ledgers[ledger].full_name == read.full_name
                })
            }
            Access::Row(entity) => match entities[entity].row {
                None => Dependence::None,
                Some(table) if table == event.table || is_derived(table) => describe(table),
                Some(table) => {
                    let name = format!("the row of {}", entities[entity].name);
                    let is_home = self.is_home(reader, entities[entity].value);
                    self.effects(&name, is_home, |writer, effect| sets(writer, effect, table))
                }
            },
            Access::History(entity, history) => {
                let source = (entity, history);
                let entity = &entities[entity];
                let path = entity.histories[history];
                let name = format!("{}.{}", entity.name, entity.history_names[history]);
                let key = event.names.iter().position(|name| *name == reader.event.names[entity.value]);
                let column = path.key_column(self.catalog.table(path.table));

                match key.filter(|key| event.column_of(*key) == column) {
                    _ if is_derived(path.table) => describe(path.table),
                    _ if path.table == event.table && self.has_unstable_ties(reader, source) => {
                        Dependence::Any(format!(
                            "depends on the order of {name} with equal timestamps, which the TTL changes"
                        ))
                    }
                    _ if path.table != event.table => {
                        self.effects(&name, false, |writer, effect| sets(writer, effect, path.table))
                    }
                    Some(key) if !column.is_some_and(|column| event.is_replaced_on_decline(column)) => {
                        Dependence::Events(key)
                    }
                    _ => Dependence::Any(format!("reads {name}, which has events with other keys")),
                }
            }
        }
    }

    /// Returns whether an aggregate depends on row IDs, which new rows take over from expired ones.
    fn has_unstable_ties(&self, reader: &Policy, source: (usize, usize)) -> bool {
        let program = &reader.logic.program;
        let table = self.catalog.table(self.policy.event.table);
        let sees_expiry = |ttl_us| {
            let histories = program.query_reads().into_iter().filter_map(|read| read.history);
            histories
                .map(|source| program.history_use(source).reach_us)
                .any(|it| it.is_none_or(|it| it > ttl_us))
        };

        !matches!(table.kind, TableKind::Table(TableOrganization::History { .. }))
            && program.history_use(source).depends_on_order
            && self.policy.event.ttl_from_event_us().is_some_and(sees_expiry)
    }

    fn is_home(&self, policy: &Policy, value: usize) -> bool {
        policy.event.names[value] == self.policy.event.names[self.home]
    }

    /// Returns the dependence of a value that the side effects for which `writes` holds can change.
    fn effects(
        &self,
        name: &str,
        is_home: bool,
        writes: impl Fn(&Policy, &SideEffect) -> bool,
    ) -> Dependence {
        let mut dependence = Dependence::None;
        for writer in self.policy.with_follow_ups() {
            let rules = writer.logic.rules.iter().map(|rule| (rule.name.as_str(), &rule.side_effects));
            for (rule, effects) in rules.chain([("[otherwise]", &writer.logic.otherwise_side_effects)]) {
                for effect in effects.iter().filter(|effect| writes(writer, effect)) {
                    if !is_home || !self.is_home(writer, effect.key(&writer.sources.entities)) {
                        return Dependence::Any(format!("reads {name}, which {rule} writes"));
                    }
                    dependence = Dependence::Effects;
                }
            }
        }

        dependence
    }

    /// Checks a query of the last stage. Returns whether it reads side effects.
    fn check_local(&self, reader: &Policy, query: usize, read: &QueryReads) -> Result<bool, Sequential> {
        let mut reads_effects = false;
        for access in &read.accesses {
            match self.dependence(reader, *access) {
                Dependence::Events(key) if key != self.home => {
                    let name = &self.policy.event.names[key];
                    let reason = format!("reads the history of {name} in a delayed rule or inside a scan");
                    return Err(refusal(reader, query, reason));
                }
                Dependence::Any(reason) => return Err(refusal(reader, query, reason)),
                Dependence::Effects => reads_effects = true,
                Dependence::None | Dependence::Events(_) => {}
            }
        }

        Ok(reads_effects)
    }

    /// Checks a read that `query` needs in the stage of `key`. Returns whether it uses recorded actions.
    fn check_foreign(
        &self,
        key: usize,
        query: usize,
        read: &QueryReads,
        keeps_actions: bool,
    ) -> Result<bool, Sequential> {
        let event = &self.policy.event;
        let name = &event.names[key];
        for access in &read.accesses {
            match self.dependence(self.policy, *access) {
                Dependence::None => {}
                Dependence::Events(other) if other == key => {}
                Dependence::Any(reason) => return Err(refusal(self.policy, query, reason)),
                Dependence::Events(_) | Dependence::Effects => {
                    let reason = format!("has an aggregate by {name} that depends on another entity");
                    return Err(refusal(self.policy, query, reason));
                }
            }
        }

        let mut is_recorded = false;
        for column in self.decided_columns(read) {
            let reads_actions = event.is_replaced_on_decline(column)
                || event.column_sources[column] == ColumnSource::Output(OutputField::Action);
            if !(reads_actions && keeps_actions) {
                let column = event.column_names[column].to_ascii_lowercase();
                let reason = format!("reads {column}, which decisions write, from the history of {name}");
                return Err(Sequential { reads_actions, ..refusal(self.policy, query, reason) });
            }
            is_recorded = true;
        }

        Ok(is_recorded)
    }

    /// Returns the histories that a query of the policy reads from the event table.
    fn histories(&self, read: &QueryReads) -> impl Iterator<Item = (usize, usize)> {
        read.accesses.iter().filter_map(|access| {
            let Access::History(entity, history) = *access else { return None };
            let table = self.policy.sources.entities[entity].histories[history].table;
            (table == self.policy.event.table).then_some((entity, history))
        })
    }

    /// Returns the columns of the event table that a query reads and whose values depend on decisions.
    fn decided_columns(&self, read: &QueryReads) -> impl Iterator<Item = usize> {
        let event = &self.policy.event;
        let table = self.catalog.table(event.table);
        let columns = if self.histories(read).next().is_some() { event.column_sources.len() } else { 0 };

        (0..columns).filter(move |column| {
            let is_output = matches!(event.column_sources[*column], ColumnSource::Output(_));
            (is_output || event.is_replaced_on_decline(*column)) && read.reads_column(table, *column)
        })
    }

    /// Extends the overlap of a stage to the windows of a query.
    fn widen(&self, stage: &mut Stage, read: &QueryReads) {
        let Policy { event, sources, logic, .. } = self.policy;
        let time = event.column_of(event.time).map(|time| self.catalog.table(event.table).layout.slots[time]);

        for source @ (entity, history) in self.histories(read) {
            let offset = sources.entities[entity].histories[history].time_offset as u32;
            let window_us = logic.program.history_use(source).reach_us;
            let window_us = window_us.filter(|_| time == Some(Slot::Fixed { offset }));
            let expiry_us =
                event.ttl_from_event_us().map(|ttl_us| ttl_us + self.policy.expiry_delay_us(event.table));
            let reach_us = window_us.into_iter().chain(expiry_us).min();
            stage.overlap_us = stage.overlap_us.zip(reach_us).map(|(longest, other)| longest.max(other));
        }
    }

    /// Checks that the last stage sees every violation of a unique key. Returns whether there can be any.
    fn check_keys(&self) -> Result<bool, Sequential> {
        let Policy { event, trigger, .. } = self.policy;
        let table = self.catalog.table(event.table);
        let id = event.id.filter(|_| !trigger.is_local);
        let columns = Vec::from_iter([Some(self.home), id].into_iter().filter_map(|it| event.column_of(it?)));

        if crate::model::unique_keys(table).any(|key| !columns.iter().any(|column| key.contains(column))) {
            return Err(Sequential {
                subject: format!("table {}", event.table_name.to_ascii_lowercase()),
                reason: format!("has a unique key without {}", event.names[self.home]),
                reads_actions: false,
            });
        }
        Ok(self.policy.has_other_keys(table))
    }
}

/// Returns an error that names the first rule or feature that needs a query.
fn refusal(reader: &Policy, query: usize, reason: String) -> Sequential {
    let logic = &reader.logic;
    let rules = logic.rules.iter().flat_map(|rule| {
        let expressions = [Some(rule.condition), rule.reason, rule.customer, rule.severity];
        expressions.into_iter().flatten().map(|expression| (format!("rule {}", rule.name), expression))
    });

    let mut users = rules.chain(logic.value_expressions().map(|(name, id)| (name.to_owned(), id)));
    let subject = match users.find(|(_, expression)| logic.program.needs_query(*expression, query)) {
        Some((name, _)) => name,
        None => format!("`{}`", logic.program.query_text(query)),
    };
    Sequential { subject, reason, reads_actions: false }
}
