//! Finds the columns and lists into which policies copy personal data.

use super::{PersonalNames, has_personal_column};
use crate::{
    Policies,
    model::{ColumnSource, ListUse, OutputField, Policy, SideEffect},
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::catalog::{Catalog, TableId};

/// Returns the columns that must become `PERSONAL`, because the policies store personal data in them.
pub fn unmarked_columns(policies: &[Arc<Policy>], catalog: &Catalog) -> Vec<(TableId, usize)> {
    policies.iter().flat_map(|policy| unmarked_columns_of(policy, catalog)).collect()
}

pub(super) fn unmarked_columns_of(policy: &Policy, catalog: &Catalog) -> BTreeSet<(TableId, usize)> {
    // This runs for every compilation, and the analysis is slow for large policies.
    let mut columns = BTreeSet::new();
    if !catalog.tables.iter().any(has_personal_column) {
        return columns;
    }

    for rules in policy.with_follow_ups() {
        let personal = PersonalNames::for_policy(rules, catalog);
        let is_personal_value = |value: usize| is_personal_value(policy, catalog, value);
        let is_copy = |source: &ColumnSource| match *source {
            ColumnSource::Value(value) | ColumnSource::Output(OutputField::Value(value)) => {
                is_personal_value(value)
            }
            ColumnSource::Output(field) => personal.includes(rules, field),
            ColumnSource::Default => false,
        };

        // The rules that decide an event write alerts only when a late event makes them run again.
        let is_main = std::ptr::eq(rules, policy);
        let decides = is_main && policy.trigger.schedule.is_none();
        let alerts = rules.outputs.alerts.iter().filter(|_| !decides || policy.outputs.alerts_if_late);
        let streams = alerts.chain(policy.outputs.publish.iter().filter(|_| is_main));
        let event = catalog.find(&policy.event.table_name).filter(|_| decides);

        let targets = streams.map(|(stream, sources)| (*stream, sources));
        for (table, sources) in targets.chain(event.map(|table| (table, &policy.event.column_sources))) {
            let copies = (0..sources.len()).filter(|position| is_copy(&sources[*position]));
            columns.extend(copies.map(|position| (table, position)));
        }

        // The reason of an alert about a late event includes its ID.
        if let Some((stream, sources)) = &policy.outputs.alerts
            && decides
            && policy.outputs.alerts_if_late
            && personal.has_personal_id
        {
            let is_reasons =
                |position: &usize| sources[*position] == ColumnSource::Output(OutputField::Reasons);
            columns.extend((0..sources.len()).filter(is_reasons).map(|position| (*stream, position)));
        }

        // `set` inserts the row of an entity if it is missing.
        for effect in rules.logic.side_effects() {
            if let SideEffect::Set { entity, .. } = effect
                && let path = &rules.sources.entities[*entity]
                && let Some(table) = path.row.filter(|_| is_personal_value(path.value))
            {
                columns.extend(catalog.table(table).primary_key.iter().map(|key| (table, key.columns[0])));
            }
        }
    }

    columns.retain(|&(table, position)| !catalog.table(table).columns[position].personal);
    columns
}

/// Returns whether one of the values of a policy's events is personal.
fn is_personal_value(policy: &Policy, catalog: &Catalog, value: usize) -> bool {
    let event = &policy.event;
    match event.column_of(value).filter(|_| policy.trigger.schedule.is_none()) {
        Some(column) => catalog.table(event.table).columns[column].personal,
        None => PersonalNames::for_policy(policy, catalog).occurs_in(&event.names[value]),
    }
}

/// Returns whether a policy uses a list for the values of a personal column.
pub fn is_personal_list_use(policy: &Policy, catalog: &Catalog, list: &ListUse) -> bool {
    let value = policy.event.names.iter().position(|name| name.eq_ignore_ascii_case(&list.column));
    match value {
        Some(value) => is_personal_value(policy, catalog, value),
        None => PersonalNames::for_policy(policy, catalog).occurs_in(&list.column),
    }
}

/// Returns whether a list holds personal values, or `None` if no active policy uses it.
pub fn is_personal_list(policies: &Policies, catalog: &Catalog, name: &str) -> Option<bool> {
    let uses = policies.iter().flat_map(|policy| policy.sources.lists.iter().map(move |list| (policy, list)));
    let uses = uses.filter(|(_, list)| list.name == name);
    uses.map(|(policy, list)| is_personal_list_use(policy, catalog, list)).max()
}
