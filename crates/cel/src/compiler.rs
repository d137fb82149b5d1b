//! From texts to a program.

use crate::{
    check::Checker,
    code::{ModelCall, NodeId, Origin, Subexpression},
    error::ExpressionError,
    models::Model,
    names::Names,
    parser::{self, Piece},
    program::{ConditionPart, Expression, Program, Template},
    scalar::Kind,
    scores::ModelInput,
    syntax::{Syntax, SyntaxKind},
};
use std::sync::Arc;

/// An expression of a [`Program`], in the order in which they were compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExpressionId(pub(crate) u32);

impl ExpressionId {
    /// How many expressions were compiled before it.
    #[inline]
    pub fn position(self) -> usize {
        self.0 as usize
    }
}

/// Takes the expressions of one program, one after another. An expression that is refused leaves nothing
/// behind.
#[derive(Debug)]
pub struct Compiler<'a> {
    checker: Checker<'a>,
    expressions: Vec<Expression>,
}

impl Compiler<'_> {
    pub fn new(names: Names<'_>) -> Compiler<'_> {
        Compiler { checker: Checker::new(names), expressions: Vec::new() }
    }

    /// Gives an expression, a history or a list a name for those that follow: a `[let]`.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), ExpressionError> {
        self.checker.begin(text);
        let defined = parser::parse(text).and_then(|syntax| self.checker.define(name, &syntax));
        defined.inspect_err(|_| self.checker.faulty_names.push(name.to_owned()))
    }

    /// An expression for [`Compiler::define_model`].
    pub fn model_input(&mut self, text: &str) -> Result<ModelInput, ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        self.checker.model_input(&syntax)
    }

    /// Gives a model's score a name for the expressions that follow.
    pub fn define_model(
        &mut self,
        name: &str,
        model: Arc<Model>,
        inputs: &[ModelInput],
    ) -> Result<(), ExpressionError> {
        let inputs = inputs.iter().map(|input| input.0).collect();
        self.checker.define_model(ModelCall { name: name.to_owned(), model, inputs })
    }

    /// Whether the event has a text of that name.
    pub fn is_text(&self, name: &str) -> bool {
        self.checker.variable(name).is_some_and(|(_, kind)| kind == Kind::Text)
    }

    /// An expression that is true or false.
    pub fn condition(&mut self, text: &str) -> Result<ExpressionId, ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        let mut parts = Vec::new();
        let node = self.parts(&syntax, &mut parts)?;
        Ok(self.add(Expression::Condition { node, parts }))
    }

    /// An expression of any single value.
    pub fn value(&mut self, text: &str) -> Result<ExpressionId, ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        let node = self.checker.scalar(&syntax)?;
        Ok(self.add(Expression::Value(node)))
    }

    /// A text with expressions in braces: `has {account.risk_level}`. A brace itself is written twice.
    pub fn template(&mut self, text: &str) -> Result<ExpressionId, ExpressionError> {
        let pieces = parser::parse_template(text)?;
        self.checker.begin(text);
        let mut checked = Template::default();
        for piece in pieces {
            match piece {
                Piece::Text(text) => checked.words.push_str(&text),
                Piece::Expression(syntax) => {
                    checked.values.push((checked.words.len() as u32, self.checker.scalar(&syntax)?))
                }
            }
        }
        Ok(self.add(Expression::Template(checked)))
    }

    pub fn finish(self) -> Program {
        Program::new(self.checker.builder.code, self.checker.texts, self.expressions)
    }

    fn add(&mut self, expression: Expression) -> ExpressionId {
        self.expressions.push(expression);
        ExpressionId(self.expressions.len() as u32 - 1)
    }

    /// The condition's node; its parts between `&&` and `||` are added to `parts`.
    fn parts(
        &mut self,
        syntax: &Syntax<'_>,
        parts: &mut Vec<ConditionPart>,
    ) -> Result<NodeId, ExpressionError> {
        let (joined, join): (_, fn(NodeId, NodeId) -> _) = match &syntax.form {
            SyntaxKind::Both(joined) => (joined, crate::code::Node::And),
            SyntaxKind::Either(joined) => (joined, crate::code::Node::Or),
            _ => {
                let from = self.checker.count_seen();
                let node = self.checker.truth(syntax)?;
                let mut seen = self.checker.take_seen(from);
                seen.retain(|Subexpression { node: seen, .. }| *seen != node);
                let origin = Origin { text: self.checker.texts.len() as u32 - 1, span: syntax.span };
                parts.push(ConditionPart { origin, node, seen });
                return Ok(node);
            }
        };
        let nodes = joined.iter().map(|part| self.parts(part, parts)).collect::<Result<Vec<_>, _>>()?;
        self.checker.join(&nodes, join, syntax.span)
    }
}
