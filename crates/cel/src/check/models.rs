//! Type checking of model inputs, and registration of a model's score as a named value.

use super::{Checked, Checker, Definition, Resolved};
use crate::{
    code::{ModelCall, Node, Subexpression},
    scalar::Kind,
    scores::ModelInput,
    syntax::{Span, Syntax},
};
use tollgate_models::InputKind;

impl Checker<'_> {
    pub(crate) fn model_input(&mut self, syntax: &Syntax<'_>, expected: InputKind) -> Checked<ModelInput> {
        let node = self.scalar(syntax)?;
        let kind = self.builder.code.kind(node);
        let (is_valid, remedy) = match expected {
            InputKind::Text => {
                (kind == Kind::Text, "strings for this input; pass the category, not its code")
            }
            _ => (kind.is_number() || kind == Kind::Bool, "numbers for this input; convert or compare it"),
        };
        if is_valid || expected == InputKind::Unused {
            return Ok(ModelInput(Subexpression { origin: self.origin(syntax.span), node }));
        }

        let text = self.text(syntax.span);
        let kind = kind.description();
        let message = format!("`{text}` is {kind}, but the model was trained with {remedy}");
        Err(self.error(syntax.span, message))
    }

    pub(crate) fn define_model(&mut self, call: ModelCall) -> Checked<()> {
        let name = call.name.clone();
        self.check_new_name(&name)?;
        self.begin(&name);

        let node = Node::Score(self.builder.code.models.len() as u32);
        self.builder.code.models.push(call);
        let score = self.query_node(node, Kind::Decimal, Span { start: 0, end: name.len() as u32 });
        if score.is_err() {
            self.builder.code.models.pop();
        }
        let score = score?;

        self.builder.code.scores.push(score);
        self.definitions.push(Definition { name, resolved: Resolved::Scalar(score), recorded: Vec::new() });
        Ok(())
    }
}
