//! Model scores in a program. A score is an observation: it is computed once per event and stored with the
//! decision, so explanations show the original score.

use crate::{
    code::{ModelCall, NodeId, Subexpression},
    evaluate::{NoValue, Outcome, Scope},
    observations::Observations,
    program::{Program, display_value},
    scalar::Scalar,
};
use std::cell::Cell;
use tollgate_models::{Contributions, Input};
use tollgate_schema::value::{Decimal, Value};

/// A compiled model input, which is a numeric, boolean or string expression.
#[derive(Clone, Copy, Debug)]
pub struct ModelInput(pub(crate) Subexpression);

impl ModelCall {
    // Inlining would add the model's buffers to every stack frame of the recursive evaluator.
    #[inline(never)]
    pub fn score(&self, scope: &Scope<'_>) -> Outcome<Scalar<'static>> {
        let has_overflow = Cell::new(false);
        let score = self.scorer.score(self.encode(scope, &has_overflow));

        // Scoring an overflow as a missing value would let a huge amount pass for an ordinary one.
        if has_overflow.get() {
            return Err(NoValue::Overflow);
        }
        score.map(|millionths| Scalar::Decimal(Decimal::new(millionths, 6))).ok_or(NoValue::Event)
    }

    fn encode(&self, scope: &Scope<'_>, has_overflow: &Cell<bool>) -> impl Iterator<Item = f64> {
        self.inputs.iter().enumerate().map(move |(position, input)| {
            let scalar = scope.scalar(input.node);
            let input = match &scalar {
                Ok(Scalar::Bool(boolean)) => Input::Integer((*boolean).into()),
                Ok(Scalar::Integer(number)) => Input::Integer(*number),
                Ok(Scalar::Decimal(number)) => Input::Number(number.to_f64()),
                Ok(Scalar::Float(number)) => Input::Number(*number),
                Ok(Scalar::Text(text)) => Input::Text(text),
                Err(NoValue::Overflow) => {
                    has_overflow.set(true);
                    Input::Missing
                }
                _ => Input::Missing,
            };

            self.scorer.encode(position, input)
        })
    }

    /// Returns the contributions of the inputs, provided that they reproduce the stored score.
    fn contributions(&self, scope: &Scope<'_>, stored: NodeId) -> Option<Contributions> {
        if self.score(scope).ok()? != scope.scalar(stored).ok()? {
            return None;
        }
        self.scorer.contributions(&Vec::from_iter(self.encode(scope, &Cell::default())))
    }
}

/// A model's score and inputs for one event. A missing value is shown as `?`.
#[derive(Debug)]
pub struct ModelScore<'a> {
    pub name: &'a str,
    pub score: String,
    /// The source text and value of each input.
    pub inputs: Vec<(String, String)>,
    pub contributions: Option<Contributions>,
}

impl Program {
    /// Returns the scores of all models, including those that no rule uses.
    pub fn scores(&self, event: &[Value], at_us: i64, observations: &Observations) -> Vec<ModelScore<'_>> {
        let code = self.code();
        let scope = self.scope(event, at_us, observations);
        let input =
            |input: &Subexpression| (self.source_text(input.origin), display_value(&scope, input.node));
        let scores = code.models.iter().zip(&code.scores).map(|(call, score)| ModelScore {
            name: &call.name,
            score: display_value(&scope, *score),
            inputs: call.inputs.iter().map(input).collect(),
            contributions: call.contributions(&scope, *score),
        });

        scores.collect()
    }

    /// Returns the name of the model at `position` and its maximum number of operations per score.
    pub fn model_cost(&self, position: usize) -> (&str, usize) {
        let call = &self.code().models[position];
        (&call.name, call.scorer.model().operations)
    }
}
