//! Scoring of a model with the options that a policy sets.

use crate::{
    ModelError, require,
    steps::{Buffer, InputKind, Model, Precision},
};
use std::sync::Arc;

/// The value of a model input.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    Missing,
    Integer(i64),
    Number(f64),
    Text(&'a str),
}

/// A model and its scoring options.
#[derive(Clone, Debug)]
pub struct Scorer {
    pub(crate) model: Arc<Model>,
    /// The index of the model output that is the score.
    pub(crate) class: usize,
    pub(crate) missing: Option<f64>,
    /// Encoded sample rows, with which explanations compare an event.
    pub(crate) background: Vec<Vec<f64>>,
}

impl Scorer {
    /// Creates a scorer for the probability of `class` that treats the number `missing` as a missing value.
    ///
    /// # Errors
    ///
    /// Fails if the class does not exist, or if it is omitted and the model has more than two.
    pub fn new(model: Arc<Model>, class: Option<usize>, missing: Option<f64>) -> Result<Scorer, ModelError> {
        let count = model.outputs.len();
        let last = model.outputs.len() - 1;
        require!(
            class.is_some() || count <= 2,
            "model has {count} classes; set `class` to a column of predict_proba, from 0 to {last}"
        );

        let class = class.unwrap_or(last);
        require!(class == 0 || count > 1, "`class` is {class}, but the model has one output; remove `class`");
        require!(class < count, "`class` is {class}; use a column of predict_proba, from 0 to {last}");
        Ok(Scorer { model, class, missing, background: Vec::new() })
    }

    pub fn model(&self) -> &Model {
        &self.model
    }

    /// Converts the value of the input at `position` to the number that [`Scorer::score`] expects.
    pub fn encode(&self, position: usize, input: Input<'_>) -> f64 {
        let (number, precision) = match (self.model.inputs[position], input) {
            (InputKind::Text, Input::Text(text)) => {
                return self.model.vocabulary.get(text.as_bytes()).copied().unwrap_or(-1.0);
            }
            (InputKind::Float, Input::Integer(number)) => (f64::from(number as f32), Precision::Single),
            (InputKind::Float, Input::Number(number)) => (f64::from(number as f32), Precision::Single),
            (InputKind::Double, Input::Integer(number)) => (number as f64, Precision::Double),
            (InputKind::Double, Input::Number(number)) => (number, Precision::Double),
            _ => return f64::NAN,
        };

        if self.missing.is_some_and(|missing| precision.round(missing) == number) { f64::NAN } else { number }
    }

    /// Returns the score of encoded inputs in millionths, which is about the precision of an `f32`
    /// probability. The score is clamped to ±10^12 so that a huge input cannot disable a rule.
    ///
    /// Returns `None` if the model cannot handle a missing input or an unknown category, or if infinities
    /// canceled out.
    pub fn score(&self, inputs: impl IntoIterator<Item = f64>) -> Option<i64> {
        self.predict(inputs).map(|score| (score * 1e6).round() as i64)
    }

    pub(crate) fn predict(&self, inputs: impl IntoIterator<Item = f64>) -> Option<f64> {
        let mut buffer = Buffer::new();
        buffer.extend(inputs);
        buffer.resize(self.model.inputs.len(), f64::NAN);
        self.model.run(&mut buffer);

        let score = self.model.outputs[self.class].get(&buffer);
        let is_missing =
            score.is_nan() || self.model.required.iter().any(|operand| operand.get(&buffer).is_nan());
        (!is_missing).then(|| score.clamp(-1e12, 1e12))
    }
}
