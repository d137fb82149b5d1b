//! The compiled `[event.inputs]` and `[event.fields]` sections.
//!
//! Expressions read and assign a list of *slots*: the event's parameters, then the source fields, and then
//! the token of each tokenized column.

use super::{
    event::EventTable,
    input::{Input, InputBounds},
    is_token,
};
use std::{borrow::Cow, collections::BTreeSet, sync::Arc};
use tollgate_cel::{Formula, RequiredFields, budget};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::value::Value;

/// The evaluation budget for the inputs of one event. It is small because they run on the network thread.
pub(crate) const INPUT_STEPS: u64 = 1_000_000;

/// The computation of an event from the fields that callers send.
#[derive(Debug)]
pub(crate) struct ComputedInputs {
    pub(crate) fields: Vec<Parameter>,
    /// The slot of each field.
    pub(crate) slots: Vec<usize>,
    pub(crate) sources: Vec<SourceField>,
    pub(crate) assignments: Vec<Arc<Assignment>>,
    /// The slots that hold plaintext which must not be stored.
    pub(crate) secrets: BTreeSet<usize>,
    /// The required fields, by slot.
    pub(crate) required: RequiredFields,
    /// The slots of the results that the rules depend on. An event that cannot produce one is rejected.
    pub(crate) required_results: Vec<usize>,
}

/// A field that expressions can read, but that is not stored.
#[derive(Debug)]
pub(crate) struct SourceField {
    pub(crate) default: Value,
    pub(crate) bounds: InputBounds,
}

/// One entry of `[event.inputs]`.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) slot: usize,
    pub(crate) formula: Formula,
    /// A hash of the expression and of the files that it names.
    pub(crate) fingerprint: u64,
    /// Whether other stored columns determine the result.
    pub(crate) is_redundant: bool,
}

/// The conversion of a key that a user entered to the spelling in which its column stores it. It holds the
/// column's expression, and the slot that receives the key.
#[derive(Clone, Debug, Default)]
pub struct Normalizer(Option<(Arc<Assignment>, usize)>);

impl Normalizer {
    /// Returns the stored spelling. Users also enter keys that are already in that spelling, so `text` is
    /// unchanged unless the expression leaves its own result unchanged.
    pub fn apply<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let (assignment, slot) = match &self.0 {
            Some((assignment, slot)) if !is_token(text) => (assignment, *slot),
            _ => return text.into(),
        };

        let evaluate = |text: Option<&str>| {
            let mut slots = vec![Value::Null; assignment.formula.variables.iter().max()? + 1];
            slots[slot] = text.map_or(Value::Null, Value::from);
            match budget::limit(INPUT_STEPS, || assignment.formula.evaluate(&slots)) {
                Ok(Some(Value::Varchar(result))) if !result.is_empty() => Some(result),
                _ => None,
            }
        };

        // The result for a missing value is a placeholder, not a spelling of `text`.
        let is_spelling = |result: &String| {
            result != text
                && evaluate(Some(result)).as_ref() == Some(result)
                && evaluate(None).as_ref() != Some(result)
        };
        evaluate(Some(text)).filter(is_spelling).map_or(text.into(), Cow::from)
    }

    /// Returns the names of the normalizing functions that it applies.
    pub(crate) fn functions(&self) -> BTreeSet<&'static str> {
        self.0.as_ref().map(|(assignment, _)| assignment.formula.normalizers()).unwrap_or_default()
    }
}

impl EventTable {
    /// Returns the fields that callers send, in the order of the procedure's parameters.
    #[inline]
    pub fn fields(&self) -> &[Parameter] {
        self.inputs.as_ref().map_or(&self.parameters, |inputs| &inputs.fields)
    }

    /// Returns the path of a field in a message, or `name` itself for a column that callers do not send.
    pub fn path_of(&self, inputs: &[Input], name: &str) -> String {
        let found = self.fields().iter().zip(inputs).find(|(field, _)| field.name == name);
        found.map_or_else(|| name.to_string(), |(_, input)| input.member())
    }

    /// Returns the bounds on the value that callers send for a field.
    pub fn field_bounds(&self, field: usize) -> InputBounds {
        let Some(inputs) = &self.inputs else { return self.bounds[field] };
        match inputs.slots[field] {
            slot if self.assignment(slot).is_some() => InputBounds::default(),
            slot if slot < self.bounds.len() => self.bounds[slot],
            slot => inputs.sources[slot - self.bounds.len()].bounds,
        }
    }

    #[inline]
    pub fn has_computed_inputs(&self) -> bool {
        self.inputs.is_some()
    }

    /// Returns whether a call must pass through [`crate::formats::prepare`] before it is routed.
    #[inline]
    pub fn needs_preparation(&self) -> bool {
        self.has_computed_inputs() || !self.tokens.is_empty()
    }

    /// Returns whether messages contain values that must not be stored: source fields or numbers to tokenize.
    pub fn has_unstored_fields(&self) -> bool {
        !self.tokens.is_empty() || self.inputs.as_ref().is_some_and(|inputs| !inputs.sources.is_empty())
    }

    /// Returns whether a field is tokenized, or is a source field of a tokenized column.
    pub fn is_secret_field(&self, field: usize) -> bool {
        match &self.inputs {
            Some(inputs) => inputs.secrets.contains(&inputs.slots[field]),
            None => self.tokens.contains(&field),
        }
    }

    pub(crate) fn assignment(&self, value: usize) -> Option<&Arc<Assignment>> {
        self.inputs.as_ref()?.assignments.iter().find(|assignment| assignment.slot == value)
    }

    fn assignment_of(&self, column: &str) -> Option<&Arc<Assignment>> {
        self.inputs
            .as_ref()?
            .assignments
            .iter()
            .find(|assignment| self.names[assignment.slot].eq_ignore_ascii_case(column))
    }

    /// Returns the normalizer of a column. It has an effect only on a string that is computed from itself, or
    /// that is a normalized copy of another field. The expression's other fields count as missing, so that
    /// `coalesce(a, b).lower()` normalizes `a`.
    pub fn normalizer(&self, column: &str) -> Normalizer {
        let with_slot = |assignment: &Arc<Assignment>| {
            let Assignment { slot, formula, .. } = &**assignment;
            let own_slot = formula.variables.contains(slot).then_some(*slot);
            let slot = own_slot.or_else(|| formula.normalized_variable())?;
            (formula.kind == tollgate_cel::Kind::Text).then(|| (assignment.clone(), slot))
        };
        Normalizer(self.assignment_of(column).and_then(with_slot))
    }

    /// Returns a comma-separated list of the columns that `before` computes differently, if there are any.
    pub fn changed_inputs(&self, before: &EventTable) -> Option<String> {
        let names = self.names.iter().map(String::as_str);
        let changed = Vec::from_iter(names.filter(|name| self.computes_differently(before, name)));
        (!changed.is_empty()).then(|| changed.join(", "))
    }

    /// Returns whether the expression of `column`, or a file that it reads, differs in `before`.
    pub(crate) fn computes_differently(&self, before: &EventTable, column: &str) -> bool {
        let fingerprint = |event: &EventTable| Some(event.assignment_of(column)?.fingerprint);
        fingerprint(self) != fingerprint(before)
    }
}
