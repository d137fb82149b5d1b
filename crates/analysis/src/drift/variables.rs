//! The variables of a policy, and their values in the decisions of any of its versions.

use super::DriftKind;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_cel::{Kind, Observations, budget};
use tollgate_learning::drift::Observation;
use tollgate_rules::{
    Policy,
    model::{NO_SCORE, OutputField, words},
    runtime::stored_decision::StoredDecision,
};
use tollgate_schema::value::Value;

/// The number of leading characters that identify a category.
const CATEGORY_CHARACTERS: usize = 64;

/// A score, model, feature or field of the active policy.
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) kind: DriftKind,
    /// The index among the event's values, if the variable is a field.
    field: Option<usize>,
    /// `None` for an identifier.
    value_kind: Option<Kind>,
}

impl Variable {
    pub(super) fn all(policy: &Policy) -> Vec<Variable> {
        let event = &policy.event;
        let computed = |name: &str, kind, value_kind| Variable {
            name: name.to_string(),
            kind,
            field: None,
            value_kind: Some(value_kind),
        };

        let score = policy.logic.scoring.iter().map(|_| computed("score", DriftKind::Score, Kind::Integer));
        let models =
            policy.logic.program.model_names().map(|name| computed(name, DriftKind::Model, Kind::Float));

        // A feature that only repeats a field would be reported twice.
        let is_copy =
            |name: &String| policy.logic.lets.iter().any(|(known, text)| known == name && text == name);
        let features = policy.logic.features.iter().filter(|feature| !is_copy(&feature.name));
        let features = features.map(|feature| computed(&feature.name, DriftKind::Feature, feature.kind));

        let is_identifier = |position: usize| {
            event.tokens.contains(&position)
                || policy.sources.entities.iter().any(|entity| entity.value == position)
        };
        let positions =
            (0..event.names.len()).filter(|index| *index != event.time && Some(*index) != event.id);
        let fields = positions.map(|position| Variable {
            name: event.names[position].clone(),
            kind: DriftKind::Field,
            field: Some(position),
            value_kind: (!is_identifier(position))
                .then(|| Kind::from_type(event.type_of(OutputField::Value(position)))),
        });

        score.chain(models).chain(features).chain(fields).collect()
    }

    pub(super) fn field(&self) -> Option<usize> {
        self.field
    }

    /// Converts a value. Identifiers, timestamps and binary values only count as present.
    pub(super) fn observe(&self, value: &Value) -> Observation {
        let number = match value {
            Value::Null => return Observation::Missing,
            Value::Float(number) => Some(*number).filter(|number| number.is_finite()),
            Value::Decimal(number) => Some(number.to_f64()),
            other => other.as_integer().map(|number| number as f64),
        };

        match (self.value_kind, value, number) {
            (Some(Kind::Integer | Kind::Decimal | Kind::Float), _, Some(number)) => {
                Observation::Number(number)
            }
            (Some(Kind::Duration), _, Some(micros)) => Observation::Number(micros / 1e6),
            (Some(Kind::Bool), _, Some(number)) => Observation::Category((number != 0.0).to_string().into()),
            (Some(Kind::Text), Value::Varchar(text), _) => {
                Observation::Category(text.chars().take(CATEGORY_CHARACTERS).collect())
            }
            _ => Observation::Other,
        }
    }
}

/// A version of a policy, compared with the active one.
pub(super) struct Version<'a> {
    policy: &'a Policy,
    /// The active names that this version lacks or defines differently, directly or through another name.
    changed: BTreeSet<&'a str>,
    has_same_score: bool,
}

impl<'a> Version<'a> {
    pub(super) fn new(policy: &'a Policy, active: &'a Policy) -> Version<'a> {
        let known = BTreeMap::from_iter(definitions(policy));

        // A definition can refer only to earlier ones, so one pass is enough.
        let mut changed = BTreeSet::new();
        for (name, text) in definitions(active) {
            if known.get(name) != Some(&text) || words(text).any(|word| changed.contains(word)) {
                changed.insert(name);
            }
        }

        let score = score_definition(active);
        let has_same_score =
            score == score_definition(policy) && !words(&score).any(|word| changed.contains(word));
        Version { policy, changed, has_same_score }
    }

    /// Returns the index of a variable in [`Version::values`], if this version defines it in the same way.
    pub(super) fn position(&self, variable: &Variable) -> Option<usize> {
        if variable.kind == DriftKind::Score {
            return self.has_same_score.then_some(0);
        }

        let features = self.policy.logic.features.iter().map(|feature| feature.name.as_str());
        let position =
            features.chain(self.policy.logic.program.model_names()).position(|name| name == variable.name)?;
        (!self.changed.contains(variable.name.as_str())).then_some(1 + position)
    }

    /// Returns the score, features and model scores of a decision, unless they cannot be recomputed.
    pub(super) fn values(&self, decision: &StoredDecision<'_>) -> Option<Vec<Value>> {
        let logic = &self.policy.logic;
        let observations = Observations::decode(&logic.program, &decision.observations).ok()?;
        let event = decision.event_for(&self.policy.event);
        let score = decision.evaluation.score.filter(|score| *score != NO_SCORE);

        let evaluate = || {
            let models = logic.program.model_scores(&event, decision.at_us, &observations);
            let mut values = vec![score.map_or(Value::Null, Value::SmallInt)];
            values.extend(logic.feature_values(&event, decision.at_us, &observations));
            values.extend(models.map(|(_, score)| score.map_or(Value::Null, Value::Float)));
            values
        };
        budget::limit(budget::EVENT_STEPS / 10, evaluate).ok()
    }
}

/// Returns each entity with its key column, and then each named expression and model with its source.
fn definitions(policy: &Policy) -> impl Iterator<Item = (&str, &str)> {
    let entities =
        policy.sources.entities.iter().map(|entity| (&entity.name, &policy.event.names[entity.value]));
    let named = policy.logic.lets.iter().filter(|(name, text)| name != text).map(|(name, text)| (name, text));
    entities.chain(named).map(|(name, text)| (name.as_str(), text.as_str()))
}

/// Describes the formula and the rules that determine the score.
fn score_definition(policy: &Policy) -> String {
    let Some(scoring) = &policy.logic.scoring else { return String::new() };
    let formula = scoring.formula.as_ref();
    let uses_points = formula.is_none_or(|formula| formula.uses_points);

    let rules = policy.logic.rules.iter().filter(|rule| uses_points && rule.points != 0);
    let rules =
        rules.map(|rule| format!("{} {} {}\n", rule.when, rule.points, scoring.score([rule].into_iter())));
    let caps = scoring.groups.iter().map(|(_, cap)| format!("{cap}\n"));
    rules.chain(caps).chain(formula.map(|formula| formula.text.clone())).collect()
}
