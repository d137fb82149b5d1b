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

        let optional = (0..columns).filter(|field| is_optional(*field)).collect();
        let names = names.into_iter().zip(is_required).map(|(name, is_required)| is_required.then_some(name));
        let required = RequiredFields { names: names.collect(), keys, optional };
        if let Some(inputs) = &mut event.inputs {
            inputs.required = RequiredFields { keys: Vec::new(), ..required.clone() };
            inputs.required_results = required_results;
        }

        Some(required)
    }

    /// Reports the sums that drop an accepted event because it lacks one of several columns.
    pub(super) fn check_sums(
        &mut self,
        event: &EventTable,
        entities: &[EntityPath],
        program: &Program,
        required: Option<&RequiredFields>,
    ) {
        let Some(required) = required else { return };
        let table = self.context.catalog.table(event.table);
        let may_be_omitted = |field: &usize| {
            let parameter = &event.parameters[*field];
            let is_computed =
                event.inputs.iter().flat_map(|inputs| &inputs.assignments).any(|input| input.slot == *field);
            let is_tested = !is_computed && required.names[*field].is_none() && program.reads_field(*field);

            parameter.nullable
                && event.defaults[*field].is_null()
                && (is_tested || required.optional.contains(field))
        };

        let sources = entities.iter().enumerate().flat_map(|(entity, path)| {
            let own = path.histories.iter().enumerate().filter(|(_, history)| history.table == event.table);
            own.map(move |(history, _)| (entity, history))
        });
        let columns =
            (0..event.parameters.len()).filter(may_be_omitted).filter_map(|field| event.column_of(field));

        for column in columns {
            let name = table.columns[column].name.to_ascii_lowercase();
            for text in program.sums_losing_rows(sources.clone(), table, column, &required.keys) {
                let offset = self.diagnostics.offset_of(&text).unwrap_or(self.definition.policy.span().start);
                let message = format!(
                    "`{text}` skips every event without {name}; write coalesce(e.{name}, …) to include such an \
                     event e, or filter by given(e.{name}) to exclude it"
                );
                self.diagnostics.mistake(offset, message);
            }
        }
    }

    /// Reports the lookups that drop an accepted event from an aggregate if the file lacks its key. At run
    /// time, the aggregate could only be too low, or unknown for a customer who did nothing wrong.
    pub(super) fn check_past_lookups(&mut self, program: &Program) {
        if self.definition.event.is_none() || !self.is_synchronous() {
            return;
        }

        for text in program.lookups_losing_rows() {
            let offset = self.diagnostics.offset_of(&text).unwrap_or(self.definition.policy.span().start);
            let message = format!(
                "`{text}` skips every earlier event whose key is not in the file; store the result with each \
                 event, in a column that [event.inputs] computes, and read that column; or, if the file lists \
                 only some keys, give the others a value with coalesce, but not a rate of 0"
            );
            self.diagnostics.mistake(offset, message);
        }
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
