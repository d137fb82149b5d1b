//! Model scores in a program. A score is an observation: it is computed once per event and stored with the
//! decision, so explanations never rerun the model.

use crate::{
    code::{ModelCall, NodeId, Subexpression},
    evaluate::Scope,
    observations::Observations,
    program::{Program, display_value},
    scalar::Scalar,
};
use tollgate_schema::value::Value;

/// A compiled model input, which is a numeric or boolean expression.
#[derive(Clone, Copy, Debug)]
pub struct ModelInput(pub(crate) Subexpression);

impl ModelCall {
    // Inlining would add the model's buffers to every stack frame of the recursive evaluator.
    #[inline(never)]
    pub fn score(&self, scope: &Scope<'_>) -> Option<Scalar<'static>> {
        self.model.score(self.inputs.iter().map(|input| float(scope, input.node))).map(Scalar::Decimal)
    }
}

fn float(scope: &Scope<'_>, node: NodeId) -> Option<f32> {
    match scope.scalar(node).ok()? {
        Scalar::Bool(boolean) => Some(f32::from(boolean)),
        Scalar::Integer(number) => Some(number as f32),
        Scalar::Decimal(number) => Some(number.to_f64() as f32),
        Scalar::Float(number) => Some(number as f32),
        _ => None,
    }
}

/// A model's score and inputs for one event. A missing value is shown as `?`.
#[derive(Debug)]
pub struct ModelScore<'a> {
    pub name: &'a str,
    pub score: String,
    /// The source text and value of each input.
    pub inputs: Vec<(String, String)>,
}

impl Program {
    /// Returns the scores of all models, including those that no rule uses.
    pub fn scores(&self, event: &[Value], at_us: i64, observations: &Observations) -> Vec<ModelScore<'_>> {
        let (code, scope) = (self.code(), self.scope(event, at_us, observations));
        let input =
            |input: &Subexpression| (self.source_text(input.origin), display_value(&scope, input.node));
        let scores = code.models.iter().zip(&code.scores).map(|(call, score)| ModelScore {
            name: &call.name,
            score: display_value(&scope, *score),
            inputs: call.inputs.iter().map(input).collect(),
        });
        scores.collect()
    }

    /// Returns the name of the model at `position` and its maximum number of operations per score.
    pub fn model_cost(&self, position: usize) -> (&str, usize) {
        let call = &self.code().models[position];
        (&call.name, call.model.operations)
    }
}
