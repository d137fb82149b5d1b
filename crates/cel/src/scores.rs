//! The scores of models in a program. A score is an observation: it is computed once for an event, however
//! many rules ask, and kept with the decision, so an explanation never runs the model again.

use crate::{
    code::{ModelCall, NodeId, Subexpression},
    evaluate::Scope,
    observations::Observations,
    program::{Program, shown},
    scalar::Scalar,
};
use tollgate_schema::value::Value;

/// An expression that a model can take: a number, or true or false.
#[derive(Clone, Copy, Debug)]
pub struct ModelInput(pub(crate) Subexpression);

impl ModelCall {
    // The model's numbers stay out of the frames of the evaluation, which recurses.
    #[inline(never)]
    pub fn score(&self, scope: &Scope<'_>) -> Option<Scalar<'static>> {
        self.model.score(self.inputs.iter().map(|input| float(scope, input.node))).map(Scalar::Decimal)
    }
}

fn float(scope: &Scope<'_>, node: NodeId) -> Option<f32> {
    match scope.scalar(node).ok()? {
        Scalar::Truth(truth) => Some(f32::from(truth)),
        Scalar::Integer(number) => Some(number as f32),
        Scalar::Decimal(number) => Some(number.to_f64() as f32),
        Scalar::Float(number) => Some(number as f32),
        _ => None,
    }
}

/// What a model said of an event. A missing value is shown as `?`.
#[derive(Debug, serde::Serialize)]
pub struct ModelScore<'a> {
    name: &'a str,
    score: String,
    /// Each as it is written, and its value.
    inputs: Vec<(String, String)>,
}

impl Program {
    /// The scores of all models, also of those that no rule asks.
    pub fn scores(&self, event: &[Value], at_us: i64, seen: &Observations) -> Vec<ModelScore<'_>> {
        let (code, scope) = (self.code(), self.judging(event, at_us, seen));
        let input = |input: &Subexpression| (self.written(input.origin), shown(&scope, input.node));
        let scores = code.models.iter().zip(&code.scores).map(|(call, score)| ModelScore {
            name: &call.name,
            score: shown(&scope, *score),
            inputs: call.inputs.iter().map(input).collect(),
        });
        scores.collect()
    }

    /// The name of the model at that position, and how many operations its score takes at most.
    pub fn model_cost(&self, position: usize) -> (&str, usize) {
        let call = &self.code().models[position];
        (&call.name, call.model.operations)
    }
}
