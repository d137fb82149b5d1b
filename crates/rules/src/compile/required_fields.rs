//! Determines which fields an event must have for the rules to be evaluated.

use super::PolicyCompiler;
use crate::model::{EntityPath, EventTable, Feature, Rule, Scoring};
use tollgate_cel::{Program, RequiredFields};
use tollgate_schema::types::Type;

impl PolicyCompiler<'_> {
    /// Returns the fields that the rules need and that the policy does not declare optional, and prepares
    /// `event` to enforce them. Returns `None` for delayed and scheduled rules, which approve nothing.
    pub(super) fn required_fields(
        &self,
        event: &mut EventTable,
        entities: &[EntityPath],
        program: &Program,
        (rules, scoring): (&[Rule], Option<&Scoring>),
        features: &[Feature],
    ) -> Option<RequiredFields> {
        let definition = self.definition.event.as_ref().filter(|_| self.is_synchronous())?;
        let keys = Vec::from_iter(entities.iter().map(|entity| entity.value));
        let columns = event.parameters.len();
        let names = slot_names(event);

        let formula = scoring.and_then(|scoring| Some(scoring.formula.as_ref()?.expression));
        let deciding = program.fields_needed(rules.iter().map(|rule| rule.condition).chain(formula), &keys);
        let described = program.fields_needed(features.iter().map(|feature| feature.expression), &keys);
        let is_optional = |slot: usize| {
            definition.optional_fields.iter().any(|name| name.get_ref().eq_ignore_ascii_case(&names[slot]))
        };

        let mut is_required = vec![false; names.len()];
        for &slot in deciding.range(..columns) {
            is_required[slot] = !is_optional(slot);
        }

        let mut required_results = Vec::new();
        for assignment in event.inputs.iter().flat_map(|inputs| inputs.assignments.iter().rev()) {
            if is_required[assignment.slot] {
                required_results.push(assignment.slot);
                for &read in &assignment.formula.variables {
                    is_required[read] |= !is_optional(read);
                }
            }
        }

        // Suggested rules need to know whether a feature's missing values would make them match.
        for &slot in described.range(..columns) {
            is_required[slot] |= !is_optional(slot);
        }

        // A column that is computed from other fields is checked when it is computed. If it is missing after
        // that, an optional field is the cause.
        for assignment in event.inputs.iter().flat_map(|inputs| &inputs.assignments) {
            is_required[assignment.slot] &= assignment.formula.variables == [assignment.slot];
        }

        // A blank key counts as omitted. A NOT NULL column has no other way to store an optional key.
        let can_be_omitted = |key: &usize| {
            let Some(parameter) = event.parameters.get(*key) else { return false };
            let is_needed = deciding.contains(key) || described.contains(key);
            matches!(parameter.column_type, Type::Varchar { .. })
                && (parameter.nullable || *key == event.home || is_needed && !is_optional(*key))
        };
        event.text_keys = keys.iter().copied().filter(can_be_omitted).collect();

        let names = names.into_iter().zip(is_required).map(|(name, is_required)| is_required.then_some(name));
        let required = RequiredFields { names: names.collect(), keys };
        if let Some(inputs) = &mut event.inputs {
            inputs.required = RequiredFields { keys: Vec::new(), ..required.clone() };
            inputs.required_results = required_results;
        }

        Some(required)
    }
}

/// Returns the name of the column or source field in each slot of the computed inputs.
fn slot_names(event: &EventTable) -> Vec<String> {
    let mut names = Vec::from_iter(event.parameters.iter().map(|parameter| parameter.name.clone()));
    let Some(inputs) = &event.inputs else { return names };

    names.resize(names.len() + inputs.sources.len(), String::new());
    for (field, slot) in inputs.fields.iter().zip(&inputs.slots) {
        names[*slot].clone_from(&field.name);
    }

    names.extend(event.tokens.iter().map(|column| event.parameters[*column].name.clone()));
    names
}
