//! The inputs of a model, and the name of its score.

use super::{Checked, Checker, Definition, Resolved};
use crate::{
    code::{ModelCall, Node, Subexpression},
    scalar::Kind,
    scores::ModelInput,
    syntax::{Span, Syntax},
};

impl Checker<'_> {
    pub(crate) fn model_input(&mut self, syntax: &Syntax<'_>) -> Checked<ModelInput> {
        let node = self.scalar(syntax)?;
        let kind = self.builder.code.kind(node);
        if kind.is_number() || kind == Kind::Truth {
            return Ok(ModelInput(Subexpression { origin: self.origin(syntax.span), node }));
        }
        let (text, kind) = (self.text(syntax.span), kind.described());
        let message = format!("`{text}` is {kind}; for a model, compare it or make a number of it");
        Err(self.error(syntax.span, message))
    }

    pub(crate) fn define_model(&mut self, call: ModelCall) -> Checked<()> {
        let name = call.name.clone();
        self.check_new_name(&name)?;
        self.begin(&name);
        let node = Node::Score(self.builder.code.models.len() as u32);
        self.builder.code.models.push(call);
        let score = self.asked(node, Kind::Decimal, Span { start: 0, end: name.len() as u32 });
        let score = score.inspect_err(|_| drop(self.builder.code.models.pop()))?;
        self.builder.code.scores.push(score);
        self.definitions.push(Definition { name, meaning: Resolved::Scalar(score), seen: Vec::new() });
        Ok(())
    }
}
