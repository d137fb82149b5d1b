//! A compiled program, with methods to run its queries, evaluate its expressions and explain the results.

use crate::{
    budget,
    code::{Code, Node, NodeId, Origin, Subexpression},
    compiler::ExpressionId,
    evaluate::{NoValue, Scope},
    index::{Index, IndexResults},
    inputs::{NoInputs, RuleInputs},
    observations::Observations,
    observed::Observed,
    plan::Plan,
    precondition::Precondition,
    scalar::{Kind, Scalar},
};
use arrayvec::ArrayString;
use smallvec::SmallVec;
use std::{borrow::Cow, ops::Range, sync::Arc};
use tollgate_schema::value::Value;

/// The three-valued result of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Truth {
    No,
    Yes,
    /// A required value is missing or cannot be computed.
    Unknown,
}

/// The result of each condition of a program.
#[derive(Clone, Debug)]
pub struct ConditionResults(IndexResults);

impl ConditionResults {
    /// Returns the result of the condition `id`.
    pub fn holds(&self, id: ExpressionId) -> Truth {
        match (self.0.holds(id.0), self.0.unknown.binary_search(&id.0)) {
            (true, _) => Truth::Yes,
            (_, Ok(_)) => Truth::Unknown,
            _ => Truth::No,
        }
    }

    /// Returns the conditions whose result is unknown.
    #[inline]
    pub fn unknown(&self) -> impl ExactSizeIterator<Item = ExpressionId> {
        self.0.unknown.iter().copied().map(ExpressionId)
    }

    /// Returns whether any overflow occurred. Use [`Program::overflows`] and [`Program::exceeds_scan_limit`]
    /// to check each unknown condition.
    #[inline]
    pub fn has_overflow(&self) -> bool {
        self.0.has_overflow
    }

    /// Marks the given unknown conditions as true.
    pub fn assume_true(&mut self, conditions: impl IntoIterator<Item = ExpressionId>) {
        let IndexResults { matched, unknown, .. } = &mut self.0;
        matched.extend(conditions.into_iter().map(|id| id.0));
        matched.sort_unstable();
        unknown.retain(|id| matched.binary_search(id).is_err());
    }

    /// Returns the true conditions in compilation order.
    #[inline]
    pub fn hits(&self) -> impl Iterator<Item = ExpressionId> {
        self.0.matched.iter().copied().map(ExpressionId)
    }
}

/// The error returned when an expression has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{expression} has no value")]
pub struct Missing {
    /// The source text of the innermost subexpression that has no value.
    pub expression: String,
}

/// The explanation of one operand of a condition's `&&` and `||` operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The source text of the operand.
    pub text: String,
    pub holds: Truth,
    /// The source text and value of each input. A missing value is shown as `?`.
    pub inputs: Vec<(String, String)>,
}

/// A compiled top-level expression.
#[derive(Debug)]
pub enum Expression {
    Condition { node: NodeId, parts: Vec<ConditionPart> },
    Value(NodeId),
    Template(Template),
}

/// One operand of a condition's `&&` and `||` operators, with the inputs to show in explanations.
#[derive(Debug)]
pub struct ConditionPart {
    pub origin: Origin,
    pub(crate) node: NodeId,
    pub inputs: Vec<Subexpression>,
}

/// A compiled message template.
#[derive(Debug, Default)]
pub struct Template {
    /// The text with all placeholders removed.
    pub(crate) literal: String,
    /// The placeholders, each with the byte offset in `literal` at which its value is inserted.
    pub values: SmallVec<(u32, NodeId), 2>,
}

/// The text that represents a missing value.
const UNKNOWN: &str = "?";

/// A set of expressions built by a [`Compiler`](crate::Compiler).
///
/// [`Program::observe`] reads the store once per event. Evaluation is then a pure function of the event and
/// its observations, so it can be repeated later.
///
/// Methods that take an `ExpressionId` may panic if the ID belongs to another program or to the wrong kind of
/// expression (condition, value or template).
#[derive(Debug)]
pub struct Program {
    code: Arc<Code>,
    texts: Vec<Arc<str>>,
    expressions: Vec<Expression>,
    plan: Plan,
    index: Index,
    precondition: Option<Precondition>,
    base_cost: u64,
}

impl Program {
    /// Builds the query plan, rule index and precondition for compiled expressions.
    pub fn new(code: Code, texts: Vec<Arc<str>>, expressions: Vec<Expression>) -> Program {
        let (code, plan) = Plan::new(code);
        let conditions = expressions.iter().enumerate().filter_map(|(index, expression)| match expression {
            Expression::Condition { node, .. } => Some((index as u32, *node)),
            _ => None,
        });
        let conditions: Vec<_> = conditions.collect();
        let index = Index::new(&code, &conditions);
        let precondition = Precondition::new(&code, conditions.iter().map(|(_, node)| *node));
        let mut program = Program { code, texts, expressions, plan, index, precondition, base_cost: 0 };

        let roots = (0..program.expressions.len() as u32).flat_map(|id| program.roots(ExpressionId(id)));
        let nodes = roots.chain(program.code.queries.iter().copied());
        program.base_cost = nodes.map(|node| program.code.weight(node)).sum();
        program
    }

    /// Returns the [`budget`] steps charged for every event, before history rows and long strings.
    pub fn base_cost(&self) -> u64 {
        self.base_cost
    }

    /// Returns, for each template, the source text from its first opening brace up to its last closing brace.
    pub fn placeholders(&self) -> impl Iterator<Item = &str> {
        self.texts.iter().filter_map(|text| text.get(text.find('{')?..text.rfind('}')?))
    }

    /// Returns the source text of a value expression, or of the first equivalent expression.
    pub fn value_source(&self, id: ExpressionId) -> String {
        self.source_text(self.code.info(self.value_node(id)).origin)
    }

    #[inline]
    pub(crate) fn value_node(&self, id: ExpressionId) -> NodeId {
        let Expression::Value(node) = self.expression(id) else { panic!("{id:?} is not a value expression") };
        *node
    }

    /// Returns false if no condition can be true for an event at `at_us`. This is much cheaper than full
    /// evaluation, but can return false positives.
    #[inline]
    pub fn may_match(&self, at_us: i64, inputs: &impl RuleInputs) -> bool {
        self.precondition.as_ref().is_none_or(|precondition| precondition.is_met(at_us, inputs))
    }

    /// Runs all queries for an event. `event` holds the fields in the order of
    /// [`Names::variables`](crate::Names), and `at_us` is the event time in microseconds.
    pub fn observe(&self, event: &[Value], at_us: i64, inputs: &impl RuleInputs) -> Observations {
        let mut observations = Observations { values: Vec::with_capacity(self.code.queries.len()) };
        self.observe_into(&mut observations, event, at_us, inputs);
        observations
    }

    /// Works like [`Program::observe`], but overwrites `observations` to reuse its allocation.
    pub fn observe_into(
        &self,
        observations: &mut Observations,
        event: &[Value],
        at_us: i64,
        inputs: &impl RuleInputs,
    ) {
        budget::charge(self.base_cost);
        observations.values.resize_with(self.code.queries.len(), Observed::default);
        self.plan.observe(&self.code, event, at_us, inputs, |_| true, &mut observations.values);
    }

    /// Works like [`Program::observe_into`], but runs only the `selected` queries, if any are given. The
    /// observations of the other histories remain.
    pub fn observe_selected(
        &self,
        observations: &mut Observations,
        selected: Option<&[bool]>,
        event: &[Value],
        at_us: i64,
        inputs: &impl RuleInputs,
    ) {
        let is_selected = |queries: Range<usize>| selected.is_none_or(|all| all[queries].contains(&true));
        budget::charge(self.base_cost);
        observations.values.resize_with(self.code.queries.len(), Observed::default);
        self.plan.observe(&self.code, event, at_us, inputs, is_selected, &mut observations.values);
    }

    /// Evaluates all conditions with the rule index, which is much faster than evaluating each one.
    #[inline]
    pub fn evaluate(&self, event: &[Value], at_us: i64, observations: &Observations) -> ConditionResults {
        ConditionResults(self.index.evaluate(&self.scope(event, at_us, observations)))
    }

    /// Returns whether a condition is [`Truth::Unknown`] because of a numeric overflow.
    #[cold]
    pub fn overflows(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> bool {
        self.scope(event, at_us, observations).boolean(self.condition(id)) == Err(NoValue::Overflow)
    }

    /// Returns whether an expression has no value because a query exceeded the scan limit.
    #[cold]
    pub fn exceeds_scan_limit(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> bool {
        let scope = self.scope(event, at_us, observations);
        observations.exceed_scan_limit()
            && self.roots(id).into_iter().any(|node| scope.scalar(node) == Err(NoValue::ScanLimit))
    }

    /// Returns the number of rows that an aggregate may scan.
    pub fn scan_limit(&self) -> usize {
        self.code.scan_limit()
    }

    /// Evaluates a single condition.
    ///
    /// # Panics
    ///
    /// Panics if `id` is not a condition.
    pub fn holds(&self, id: ExpressionId, event: &[Value], at_us: i64, observations: &Observations) -> Truth {
        self.truth(&self.scope(event, at_us, observations), self.condition(id))
    }

    /// Evaluates a value expression. A boolean is returned as a TINYINT, and a duration as a BIGINT in
    /// microseconds.
    ///
    /// # Errors
    ///
    /// Returns [`Missing`] if the value is unknown.
    pub fn value(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Result<Value, Missing> {
        let node = self.value_node(id);
        if let Node::Observed(query) = self.code.node(node)
            && self.code.kind(node) == Kind::Integer
            && let Some(Observed::Integer(number)) = observations.values.get(usize::from(*query))
        {
            return Ok(Value::BigInt(*number));
        }

        let scope = self.scope(event, at_us, observations);
        budget::charge(self.code.weight(node));
        scope.scalar(node).map(Scalar::into_value).map_err(|_| self.missing(&scope, node))
    }

    /// Renders a template. A missing value is shown as `?`.
    pub fn text(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Cow<'_, str> {
        let Template { literal, values } = self.template(id);
        if values.is_empty() {
            return Cow::Borrowed(literal);
        }

        let mut text = String::with_capacity(64);
        self.text_writer(event, at_us, observations)(id, &mut text);
        Cow::Owned(text)
    }

    /// Returns a function that appends a rendered template to a string. Use it to render several templates
    /// for the same event.
    #[inline]
    pub fn text_writer<'a>(
        &'a self,
        event: &'a [Value],
        at_us: i64,
        observations: &'a Observations,
    ) -> impl FnMut(ExpressionId, &mut String) {
        let scope = self.scope(event, at_us, observations);
        // Many rules show the same number, such as the amount, so cache the last formatted integer.
        let mut shown_node = None;
        let mut shown = ArrayString::<20>::new();

        #[inline(always)]
        move |id, out| {
            let Template { literal, values } = self.template(id);
            let mut written = 0;
            for &(index, node) in values {
                if written < index as usize {
                    out.push_str(&literal[written..index as usize]);
                    written = index as usize;
                }
                if shown_node == Some(node) {
                    out.push_str(&shown);
                    continue;
                }

                budget::charge(self.code.weight(node));
                if self.code.kind(node) != Kind::Integer {
                    match scope.scalar(node) {
                        Ok(value) => value.append_to(out),
                        Err(_) => out.push_str(UNKNOWN),
                    }
                } else if let Ok(number) = scope.integer(node) {
                    shown.clear();
                    shown.push_str(itoa::Buffer::new().format(number));
                    shown_node = Some(node);
                    out.push_str(&shown);
                } else {
                    out.push_str(UNKNOWN);
                }
            }

            out.push_str(&literal[written..]);
        }
    }

    #[inline]
    fn template(&self, id: ExpressionId) -> &Template {
        let Expression::Template(template) = self.expression(id) else { panic!("{id:?} is not a template") };
        template
    }

    /// Returns the missing value that makes a condition [`Truth::Unknown`].
    pub fn missing_value(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Missing {
        self.missing(&self.scope(event, at_us, observations), self.condition(id))
    }

    /// Returns the result and the input values of each part of a condition.
    pub fn explain(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Vec<Part> {
        let Expression::Condition { parts, .. } = self.expression(id) else {
            panic!("{id:?} is not a condition")
        };

        let scope = self.scope(event, at_us, observations);
        let explained = parts.iter().map(|part| {
            let mut inputs = Vec::new();
            for input in &part.inputs {
                let shown = (self.source_text(input.origin), display_value(&scope, input.node));
                if !inputs.contains(&shown) {
                    inputs.push(shown);
                }
            }

            Part { text: self.source_text(part.origin), holds: self.truth(&scope, part.node), inputs }
        });

        explained.collect()
    }

    pub fn code(&self) -> &Code {
        &self.code
    }

    /// Returns the root node of a condition.
    ///
    /// # Panics
    ///
    /// Panics if `id` is not a condition.
    pub fn condition(&self, id: ExpressionId) -> NodeId {
        let Expression::Condition { node, .. } = self.expression(id) else {
            panic!("{id:?} is not a condition")
        };
        *node
    }

    /// Returns the root node of a condition or value.
    #[inline]
    pub(crate) fn root(&self, id: ExpressionId) -> NodeId {
        match self.expression(id) {
            Expression::Condition { node, .. } | Expression::Value(node) => *node,
            Expression::Template(_) => panic!("{id:?} is a template"),
        }
    }

    /// Returns the root nodes of a condition, value or template.
    pub(crate) fn roots(&self, id: ExpressionId) -> Vec<NodeId> {
        match self.expression(id) {
            Expression::Condition { node, .. } | Expression::Value(node) => vec![*node],
            Expression::Template(template) => template.values.iter().map(|(_, node)| *node).collect(),
        }
    }

    fn expression(&self, id: ExpressionId) -> &Expression {
        &self.expressions[id.0 as usize]
    }

    /// Returns a scope that evaluates from observations alone, without store access.
    #[inline]
    pub(crate) fn scope<'a>(
        &'a self,
        event: &'a [Value],
        at_us: i64,
        observations: &'a Observations,
    ) -> Scope<'a> {
        Scope::new(&self.code, event, at_us, &observations.values, &NoInputs)
    }

    fn truth(&self, scope: &Scope<'_>, node: NodeId) -> Truth {
        budget::charge(self.code.weight(node));
        match scope.boolean(node) {
            Ok(true) => Truth::Yes,
            Ok(false) => Truth::No,
            Err(_) => Truth::Unknown,
        }
    }

    /// Returns the source text at `origin`.
    pub fn source_text(&self, origin: Origin) -> String {
        origin.span.slice(&self.texts[origin.text as usize]).to_owned()
    }

    /// Finds the innermost subexpression of `node` that has no value.
    fn missing(&self, scope: &Scope<'_>, mut node: NodeId) -> Missing {
        loop {
            let mut below = None;
            // Descend into queries too, because the cause may be a missing event field.
            let whole = match self.code.node(node) {
                Node::Observed(query) => self.code.queries[usize::from(*query)],
                _ => node,
            };

            budget::charge(self.code.weight(whole));
            self.code.visit_parts(whole, |part| {
                let is_evaluable =
                    self.code.info(part).levels == 0 && !matches!(self.code.node(part), Node::Resource(_));
                if below.is_none() && is_evaluable && scope.scalar(part).is_err() {
                    below = Some(part);
                }
            });

            match below {
                Some(part) => node = part,
                None => return Missing { expression: self.source_text(self.code.info(node).origin) },
            }
        }
    }
}

pub(crate) fn display_value(scope: &Scope<'_>, node: NodeId) -> String {
    budget::charge(scope.code.weight(node));
    scope.scalar(node).map_or_else(|_| UNKNOWN.to_owned(), |value| value.to_string())
}
