//! Determines whether policies decide the same in [cells](tollgate_schema::cell) as on one server.
//!
//! They do if everything that a decision reads or writes belongs to the event's cell key, or is reference
//! data that no rule writes.

use crate::model::{EntityPath, Policies, Policy, SideEffect};
use std::collections::BTreeSet;
use tollgate_cel::{ExpressionId, Read};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    cell::key_column,
    types::Type,
};

/// The reasons that a schema cannot be divided among cells.
#[derive(Debug, thiserror::Error)]
#[error("cannot run in cells with the key {key}:\n  {}", reasons.join("\n  "))]
pub struct Disqualified {
    pub key: String,
    pub reasons: Vec<String>,
}

/// Checks that the tables and policies can be divided among cells by the column `key`.
///
/// # Errors
///
/// Names each table, entity and rule that prevents it.
pub fn check(catalog: &Catalog, policies: &Policies, key: &str) -> Result<(), Disqualified> {
    let checker = Checker { catalog, key, written: written_tables(policies) };

    let mut reasons = checker.table_problems();
    for rules in versions(policies) {
        for problem in checker.policy_problems(rules) {
            let reason = format!("policy {}: {problem}", rules.id.full_name);
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
    }

    Disqualified::unless_empty(key, reasons)
}

fn versions(policies: &Policies) -> impl Iterator<Item = &Policy> {
    policies.iter().flat_map(|policy| policy.with_follow_ups().chain(policy.shadow.as_deref()))
}

/// Returns the tables in which rules set columns.
pub fn written_tables(policies: &Policies) -> BTreeSet<TableId> {
    let written = versions(policies).flat_map(|rules| {
        rules.logic.side_effects().filter_map(|effect| match effect {
            SideEffect::Set { entity, .. } => rules.sources.entities[*entity].row,
            _ => None,
        })
    });
    written.collect()
}

/// Checks that a schema change leaves the divided tables divided.
///
/// # Errors
///
/// Names each table that would pass for reference data, although it lacks the rows of the other cells.
pub fn check_change(before: &Catalog, after: &Catalog, key: &str) -> Result<(), Disqualified> {
    let divided = before.tables.iter().filter(|table| !table.is_view() && key_column(table, key).is_some());
    let remaining = divided.filter_map(|table| Some(after.table(after.find(&table.name)?)));
    let reasons = remaining.filter(|table| key_column(table, key).is_none()).map(|table| {
        format!("{} has only the rows of this cell, so it must keep {key}; create another table", table.name)
    });

    Disqualified::unless_empty(key, reasons.collect())
}

impl Disqualified {
    fn unless_empty(key: &str, reasons: Vec<String>) -> Result<(), Disqualified> {
        if reasons.is_empty() { Ok(()) } else { Err(Disqualified { key: key.to_string(), reasons }) }
    }
}

struct Checker<'a> {
    catalog: &'a Catalog,
    key: &'a str,
    /// The tables in which rules set columns.
    written: BTreeSet<TableId>,
}

impl Checker<'_> {
    fn table_problems(&self) -> Vec<String> {
        let problems = self.catalog.tables.iter().filter(|table| !table.is_view()).filter_map(|table| {
            let column = &table.columns[key_column(table, self.key)?];
            let name = format!("column {}.{}", table.name, column.name);
            match column.column_type {
                _ if column.is_token() => Some(format!(
                    "{name} is tokenized, so its stored value does not reveal its topic partition; key the \
                     records by another column, such as an account ID"
                )),
                Type::Varchar { .. } | Type::Uuid => None,
                other if other.is_integer() => None,
                other => Some(format!("{name} has type {other}; use an integer type, UUID or VARCHAR")),
            }
        });
        problems.collect()
    }

    fn policy_problems(&self, policy: &Policy) -> Vec<String> {
        let key = self.key;
        let table = self.catalog.table(policy.event.table);
        let is_sent =
            policy.event.parameters.iter().any(|parameter| parameter.name.eq_ignore_ascii_case(key));
        let is_required = key_column(table, key).is_some_and(|column| !table.columns[column].nullable);
        if !is_required || policy.stores_decisions() && !is_sent {
            return vec![format!(
                "{} must be partitioned, and each event must set a NOT NULL column {key}",
                table.name
            )];
        }

        let mut problems = Vec::new();
        if let Some(first) = policy.sources.entities.first().filter(|first| !self.is_local(first)) {
            problems.push(format!("cases and suppressions belong to {}", self.shared(first)));
        }
        if policy.event.has_global_ids {
            problems.push(
                "a cell cannot check that an event ID is unique in the other cells; remove `global_ids`"
                    .to_string(),
            );
        }
        if policy.control.is_some() {
            problems.push(
                "each cell would spend the whole daily budget of [control]; remove that section".to_string(),
            );
        }

        let logic = &policy.logic;
        for rule in &logic.rules {
            let subject = format!("rule {}", rule.name);
            let expressions = [Some(rule.condition), rule.reason, rule.customer, rule.severity];
            problems.extend(self.read_problems(policy, &subject, expressions.into_iter().flatten()));
            problems.extend(self.write_problems(policy, &subject, &rule.side_effects));
        }
        for (name, expression) in logic.value_expressions() {
            problems.extend(self.read_problems(policy, name, std::iter::once(expression)));
        }
        problems.extend(self.write_problems(policy, "[otherwise]", &logic.otherwise_side_effects));

        problems
    }

    fn read_problems(
        &self,
        policy: &Policy,
        subject: &str,
        expressions: impl Iterator<Item = ExpressionId>,
    ) -> Vec<String> {
        let entities = &policy.sources.entities;
        let problems = policy.logic.program.reads_of(expressions).into_iter().filter_map(|read| {
            let (entity, table) = match read {
                Read::List { .. } | Read::Model(_) => return None,
                Read::Ledger(entity) => (entity, None),
                Read::Row(entity) => (entity, entities[entity].row),
                Read::Totals { entity, history, .. }
                | Read::Summary { entity, history, .. }
                | Read::History { entity, history, .. } => {
                    (entity, Some(entities[entity].histories[history].table))
                }
            };

            let entity = &entities[entity];
            let is_exact = self.is_local(entity) || table.is_some_and(|table| self.is_reference_data(table));
            (!is_exact).then(|| format!("{subject} reads {}", self.shared(entity)))
        });
        problems.collect()
    }

    fn write_problems(&self, policy: &Policy, subject: &str, effects: &[SideEffect]) -> Vec<String> {
        let problems = effects.iter().filter_map(|effect| match effect {
            SideEffect::List { list, .. } => Some(format!(
                "{subject} adds to list {}, which the other cells would not see; use a tag instead",
                policy.sources.lists[*list].name
            )),
            SideEffect::AddPoints { entity, .. } | SideEffect::Set { entity, .. } => {
                let entity = &policy.sources.entities[*entity];
                (!self.is_local(entity)).then(|| format!("{subject} writes to {}", self.shared(entity)))
            }
        });
        problems.collect()
    }

    /// Returns whether all events of each such entity have the same cell key.
    fn is_local(&self, entity: &EntityPath) -> bool {
        let mut columns = std::iter::once(&entity.column).chain(&entity.within);
        columns.any(|column| column.eq_ignore_ascii_case(self.key))
    }

    fn is_reference_data(&self, table: TableId) -> bool {
        key_column(self.catalog.table(table), self.key).is_none() && !self.written.contains(&table)
    }

    /// Describes an entity that is not local, and the remedy.
    fn shared(&self, entity: &EntityPath) -> String {
        let key = self.key;
        let name = &entity.name;
        format!(
            "entity {name}, which spans cells; if each {name} has only one {key}, declare `within = \
             \"{key}\"`"
        )
    }
}
