//! The compiler's entry point, which turns expression source into a `Program`.

use crate::{
    check::Checker,
    code::{ModelCall, NodeId, Origin, Subexpression},
    error::ExpressionError,
    names::Names,
    parser::{self, Piece},
    program::{ConditionPart, Expression, Program, Template},
    scalar::Kind,
    scores::ModelInput,
    syntax::{Syntax, SyntaxKind},
};
use std::sync::Arc;
use tollgate_models::{InputKind, Scorer};

/// The ID of an expression in a [`Program`]. IDs are assigned in compilation order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExpressionId(pub(crate) u32);

impl ExpressionId {
    /// Returns the zero-based index of the expression in its program.
    #[inline]
    pub fn position(self) -> usize {
        self.0 as usize
    }
}

/// A compiler for the expressions of one program.
///
/// Its methods return an `ExpressionError` for syntax, name and type errors. A rejected expression gets no
/// ID, and the compiler remains usable.
#[derive(Debug)]
pub struct Compiler<'a> {
    checker: Checker<'a>,
    expressions: Vec<Expression>,
}

impl Compiler<'_> {
    /// Creates a compiler whose expressions can refer to `names`.
    pub fn new(names: Names<'_>) -> Compiler<'_> {
        Compiler { checker: Checker::new(names), expressions: Vec::new() }
    }

    /// Compiles a `[let]` definition, which names a value, history or list for use in later expressions.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), ExpressionError> {
        self.checker.begin(text);
        let defined = parser::parse(text).and_then(|syntax| self.checker.define(name, &syntax));
        if defined.is_err() {
            self.mark_invalid(name);
        }
        defined
    }

    /// Compiles an input of the `expected` type for [`Compiler::define_model`].
    pub fn model_input(&mut self, text: &str, expected: InputKind) -> Result<ModelInput, ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        self.checker.model_input(&syntax, expected)
    }

    /// Makes a model's score available to later expressions as `name`.
    pub fn define_model(
        &mut self,
        name: &str,
        scorer: Arc<Scorer>,
        inputs: &[ModelInput],
    ) -> Result<(), ExpressionError> {
        let inputs = inputs.iter().map(|input| input.0).collect();
        self.checker.define_model(ModelCall { name: name.to_owned(), scorer, inputs })
    }

    /// Returns whether the event has a string field called `name`.
    pub fn is_text(&self, name: &str) -> bool {
        self.checker.variable(name).is_some_and(|(_, kind)| kind == Kind::Text)
    }

    /// Compiles a boolean expression.
    pub fn condition(&mut self, text: &str) -> Result<ExpressionId, ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        let mut parts = Vec::new();
        let node = self.parts(&syntax, &mut parts)?;
        Ok(self.add(Expression::Condition { node, parts }))
    }

    /// Compiles a scalar expression of any type.
    pub fn value(&mut self, text: &str) -> Result<ExpressionId, ExpressionError> {
        self.typed_value(text).map(|(id, _)| id)
    }

    /// Works like [`Compiler::value`], and also returns the expression's type.
    pub fn typed_value(&mut self, text: &str) -> Result<(ExpressionId, Kind), ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        let node = self.checker.scalar(&syntax)?;
        Ok((self.add(Expression::Value(node)), self.checker.builder.code.kind(node)))
    }

    /// Compiles a scalar expression and names it for later expressions. If `text` is the name itself, it
    /// refers to an event field or an earlier definition.
    pub fn feature(&mut self, name: &str, text: &str) -> Result<(ExpressionId, Kind), ExpressionError> {
        let value = self.typed_value(text).inspect_err(|_| self.mark_invalid(name))?;
        if text.trim() != name {
            self.define(name, text)?;
        }
        Ok(value)
    }

    /// Compiles a numeric expression with an integer `parameter`, and returns whether it uses the parameter.
    /// If so, append the parameter's value to the event to evaluate it.
    pub fn formula(&mut self, text: &str, parameter: &str) -> Result<(ExpressionId, bool), ExpressionError> {
        let syntax = parser::parse(text)?;
        self.checker.begin(text);
        let (node, is_used) = self.checker.formula(&syntax, parameter)?;
        Ok((self.add(Expression::Value(node)), is_used))
    }

    /// Records that `name` is undefined, if at all, only because of another error.
    pub fn mark_invalid(&mut self, name: &str) {
        self.checker.failed_names.push(name.to_owned());
    }

    /// Parses an expression without resolving its names.
    pub fn check_syntax(text: &str) -> Result<(), ExpressionError> {
        parser::parse(text).map(drop)
    }

    /// Compiles a string with expressions in braces, such as `risk level {account.risk_level}`. Use `{{` and
    /// `}}` for literal braces.
    pub fn template(&mut self, text: &str) -> Result<ExpressionId, ExpressionError> {
        let pieces = parser::parse_template(text)?;
        self.checker.begin(text);

        let mut checked = Template::default();
        for piece in pieces {
            match piece {
                Piece::Text(text) => checked.literal.push_str(&text),
                Piece::Expression(syntax) => {
                    checked.values.push((checked.literal.len() as u32, self.checker.scalar(&syntax)?))
                }
            }
        }

        Ok(self.add(Expression::Template(checked)))
    }

    /// Sets the number of rows that an aggregate may scan, which is at least [`crate::SCAN_LIMIT_MIN`].
    pub fn set_scan_limit(&mut self, rows: u32) {
        self.checker.builder.code.scan_limit = Some(rows.max(crate::SCAN_LIMIT_MIN));
    }

    /// Makes the windows of a late event also cover the later events that were recorded before it. By
    /// default, they end at the event time, which is the field at `time_field`. Call this before compiling
    /// anything.
    pub fn cover_later_events(&mut self, time_field: usize) {
        debug_assert!(self.checker.texts.is_empty(), "ages are compiled differently for such windows");
        self.checker.builder.code.late_time_field = Some(time_field as u16);
    }

    /// Builds the program, including its query plan and rule index.
    pub fn finish(self) -> Program {
        Program::new(self.checker.builder.code, self.checker.texts, self.expressions)
    }

    fn add(&mut self, expression: Expression) -> ExpressionId {
        self.expressions.push(expression);
        ExpressionId(self.expressions.len() as u32 - 1)
    }

    /// Compiles a condition and appends the operands of its `&&` and `||` operators to `parts`.
    fn parts(
        &mut self,
        syntax: &Syntax<'_>,
        parts: &mut Vec<ConditionPart>,
    ) -> Result<NodeId, ExpressionError> {
        let (joined, join): (_, fn(NodeId, NodeId) -> _) = match &syntax.kind {
            SyntaxKind::And(joined) => (joined, crate::code::Node::And),
            SyntaxKind::Or(joined) => (joined, crate::code::Node::Or),
            _ => {
                let from = self.checker.recorded_count();
                let node = self.checker.boolean(syntax)?;
                let mut inputs = self.checker.take_recorded(from);
                inputs.retain(|Subexpression { node: input, .. }| *input != node);

                let origin = Origin { text: self.checker.texts.len() as u32 - 1, span: syntax.span };
                parts.push(ConditionPart { origin, node, inputs });
                return Ok(node);
            }
        };

        let nodes = joined.iter().map(|part| self.parts(part, parts)).collect::<Result<Vec<_>, _>>()?;
        self.checker.join(&nodes, join, syntax.span)
    }
}
