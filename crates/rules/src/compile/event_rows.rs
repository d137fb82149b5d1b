//! Compiles the keys of `[event]` that determine what an event's row stores, and where: `declined`, `store`
//! and `in_memory`.

use super::{
    PolicyCompiler,
    definition::{EventDefinition, StoredDecisions},
};
use crate::model::{ColumnSource, OutputField, Policy, ResultColumns};
use tollgate_procedures::json;
use tollgate_schema::{catalog::TableDef, suggest::did_you_mean, value::Value};

impl PolicyCompiler<'_> {
    pub(super) fn event_rows(&mut self, policy: &mut Policy) {
        let Some(definition) = &self.definition.event else { return };
        let table = self.context.catalog.table(policy.event.table);

        for (name, constant) in &definition.declined.0 {
            let declined = declined_value(policy, table, name, constant.get_ref());
            policy.event.declined_values.extend(self.report_at(constant.span().start, declined));
        }

        let event = &mut policy.event;
        let id_column = event.id.and_then(|id| event.column_of(id));
        event.is_in_memory = definition.in_memory;
        event.result_columns = ResultColumns::find(table);
        event.id_index = table.indexes.iter().position(|index| index.columns.first() == id_column.as_ref());

        let Some(store) = &definition.store else { return };
        event.stores_flagged_only = *store.get_ref() == StoredDecisions::Flagged;
        if event.stores_flagged_only
            && self.is_synchronous()
            && let Some(obstacle) = self.flagged_only_obstacle(policy, definition)
        {
            self.diagnostics.error(store.span().start, format!("store = \"flagged\" {obstacle}"));
        }
    }

    /// Returns the reason why the policy needs all of its decisions, and the remedy.
    fn flagged_only_obstacle(&self, policy: &Policy, definition: &EventDefinition) -> Option<String> {
        let event = &policy.event;
        let table = definition.table.get_ref();
        if event.result_columns.is_none() {
            let [arrival, result] = ResultColumns::DDL;
            return Some(format!("needs two more columns at the end of {table}: {arrival}, {result}"));
        }
        if policy.sources.entities.is_empty() || policy.event_path(self.context.catalog, 0).is_none() {
            let [key, time] = [event.home, event.time].map(|value| &event.names[value]);
            return Some(format!("needs {key} as the first entity, and an index on {table} ({key}, {time})"));
        }
        if let (Some(id), None) = (&definition.id, event.id_index) {
            let id = id.get_ref();
            return Some(format!(
                "needs an index to find events by ID; add CREATE INDEX {table}_by_id ON {table} ({id})"
            ));
        }

        let published = policy.outputs.publish.iter().flat_map(|(_, sources)| sources);
        let mut columns = event.column_sources.iter().chain(published);
        let mut response = policy.outputs.response_columns();
        let features = [
            (self.definition.enabled_rules().any(|rule| rule.after.is_some()), "delayed rules"),
            (!self.definition.models.0.is_empty(), "models"),
            (!policy.logic.otherwise_side_effects.is_empty(), "side effects in [otherwise]"),
            (policy.outputs.alerts_if_late, "alert_if_late"),
            (
                response.any(|(_, field)| matches!(field, OutputField::Computed(..))),
                "computed response fields",
            ),
            (columns.any(|source| *source == ColumnSource::Output(OutputField::Id)), "a decision.id column"),
        ];

        let (_, feature) = features.into_iter().find(|(is_used, _)| *is_used)?;
        Some(format!("cannot be combined with {feature}, for which every decision must be stored"))
    }
}

/// Resolves an entry of `[event.declined]` to a column and its value.
fn declined_value(
    policy: &Policy,
    table: &TableDef,
    name: &str,
    constant: &toml::Value,
) -> Result<(usize, Value), String> {
    let event = &policy.event;
    let value = event.names.iter().position(|known| known.eq_ignore_ascii_case(name));
    let Some((value, column)) = value.and_then(|value| Some((value, event.column_of(value)?))) else {
        let hint = did_you_mean(name, event.names.iter().map(String::as_str));
        return Err(format!("{name} is not a column that callers supply{hint}"));
    };

    let is_key = [Some(event.time), Some(event.home), event.id].contains(&Some(value))
        || policy.sources.entities.iter().any(|entity| entity.value == value)
        || table.primary_key.iter().any(|key| key.columns.contains(&column));
    if is_key {
        return Err(format!("{name} identifies the event, so it cannot change; use another column"));
    }

    let definition = &table.columns[column];
    let text = serde_json::to_string(constant).unwrap_or_default();
    let parsed = json::value_of(&text, definition.column_type).map_err(|error| format!("{name}: {error}"))?;
    let assigned = definition.declared_type().assign(&parsed).map_err(|error| format!("{name}: {error}"))?;
    Ok((column, assigned))
}
