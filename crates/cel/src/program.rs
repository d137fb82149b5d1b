//! Compiled expressions: what they observe of the store for an event, and how they judge it afterwards.

use crate::{
    budget,
    code::{Code, Node, NodeId, Origin, Subexpression},
    compiler::ExpressionId,
    evaluate::{NoValue, Scope},
    index::{Index, Verdicts},
    inputs::{NoInputs, RuleInputs},
    observations::Observations,
    observed::Observed,
    plan::Plan,
    precondition::Precondition,
    scalar::{Kind, Scalar},
};
use arrayvec::ArrayString;
use smallvec::SmallVec;
use std::{borrow::Cow, sync::Arc};
use tollgate_schema::value::Value;

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Truth {
    No,
    Yes,
    /// Something that decides it is missing, or can't be computed.
    Unknown,
}

/// The result of each condition of a program.
#[derive(Clone, Debug)]
pub struct ConditionResults(Verdicts);

impl ConditionResults {
    /// Whether a condition holds.
    pub fn holds(&self, id: ExpressionId) -> Truth {
        match (self.0.holds(id.0), self.0.unknown.binary_search(&id.0)) {
            (true, _) => Truth::Yes,
            (_, Ok(_)) => Truth::Unknown,
            _ => Truth::No,
        }
    }

    /// The conditions that can't be judged.
    #[inline]
    pub fn unknown(&self) -> impl ExactSizeIterator<Item = ExpressionId> {
        self.0.unknown.iter().copied().map(ExpressionId)
    }

    /// Those that can't be judged, if some of them may [overflow](Program::overflows).
    #[inline]
    pub fn overflow_suspects(&self) -> Option<impl Iterator<Item = ExpressionId>> {
        self.0.has_overflow.then(|| self.unknown())
    }

    /// From now on these conditions hold, which could not be judged.
    pub fn assume(&mut self, conditions: impl IntoIterator<Item = ExpressionId>) {
        let Verdicts { holding, unknown, .. } = &mut self.0;
        holding.extend(conditions.into_iter().map(|id| id.0));
        holding.sort_unstable();
        unknown.retain(|id| holding.binary_search(id).is_err());
    }

    /// The conditions that hold, in the order in which they were compiled.
    #[inline]
    pub fn hits(&self) -> impl Iterator<Item = ExpressionId> {
        self.0.holding.iter().copied().map(ExpressionId)
    }
}

/// Why an expression has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} has no value")]
pub struct Missing {
    /// The smallest part of the expression without a value, as it is written.
    pub what: String,
}

/// A piece of a condition, between `&&` and `||`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// As it is written.
    pub text: String,
    pub holds: Truth,
    /// What it looked at, as it is written, and the value; `?` if there was none.
    pub seen: Vec<(String, String)>,
}

#[derive(Debug)]
pub enum Expression {
    Condition { node: NodeId, parts: Vec<ConditionPart> },
    Value(NodeId),
    Template(Template),
}

#[derive(Debug)]
pub struct ConditionPart {
    pub origin: Origin,
    pub(crate) node: NodeId,
    pub seen: Vec<Subexpression>,
}

#[derive(Debug, Default)]
pub struct Template {
    /// All that is not in braces.
    pub(crate) words: String,
    /// Each with the byte of the words before which it stands.
    pub values: SmallVec<[(u32, NodeId); 2]>,
}

/// How a missing value is shown in texts.
const UNKNOWN: &str = "?";

/// What a [`Compiler`](crate::Compiler) made of the expressions that it was given.
///
/// For each event, [`Program::observe`] looks at the store once. Everything else is a pure function of the
/// event and of what was observed, today and in a year.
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
    pub fn new(code: Code, texts: Vec<Arc<str>>, expressions: Vec<Expression>) -> Program {
        let (code, plan) = Plan::new(code);
        let conditions = expressions.iter().enumerate().filter_map(|(place, expression)| match expression {
            Expression::Condition { node, .. } => Some((place as u32, *node)),
            _ => None,
        });
        let conditions: Vec<_> = conditions.collect();
        let index = Index::new(&code, &conditions);
        let precondition = Precondition::new(&code, conditions.iter().map(|(_, node)| *node));
        let mut program = Program { code, texts, expressions, plan, index, precondition, base_cost: 0 };
        let roots = (0..program.expressions.len() as u32).flat_map(|id| program.roots(ExpressionId(id)));
        let nodes = roots.chain(program.code.questions.iter().copied());
        program.base_cost = nodes.map(|node| program.code.weight(node)).sum();
        program
    }

    /// Returns the [`budget`] steps charged for every event, before history rows and long strings.
    pub fn base_cost(&self) -> u64 {
        self.base_cost
    }

    /// What its texts for people have in braces, as it is written: the expressions whose values they show.
    pub fn placeholders(&self) -> impl Iterator<Item = &str> {
        self.texts.iter().filter_map(|text| text.get(text.find('{')?..text.rfind('}')?))
    }

    /// The text of an expression that is a value, or of an earlier one that means the same.
    pub fn value_as_written(&self, id: ExpressionId) -> String {
        let Expression::Value(node) = self.expression(id) else { panic!("{id:?} is no value") };
        self.written(self.code.facet(*node).origin)
    }

    /// False if no condition can hold for an event at that time, which is much cheaper to find out than to
    /// observe and judge it. True promises nothing.
    #[inline]
    pub fn may_hit(&self, at_us: i64, facts: &impl RuleInputs) -> bool {
        self.precondition.as_ref().is_none_or(|precondition| precondition.is_met(at_us, facts))
    }

    /// Looks at everything that the expressions ask of the store about an event. `event`: its values in the
    /// order of [`Names::variables`](crate::Names); `at_us`: its time.
    pub fn observe(&self, event: &[Value], at_us: i64, facts: &impl RuleInputs) -> Observations {
        let mut seen = Observations { values: Vec::with_capacity(self.code.questions.len()) };
        self.observe_into(&mut seen, event, at_us, facts);
        seen
    }

    /// The same into observations of an earlier event, whose memory is used again.
    pub fn observe_into(
        &self,
        seen: &mut Observations,
        event: &[Value],
        at_us: i64,
        facts: &impl RuleInputs,
    ) {
        budget::charge(self.base_cost);
        seen.values.resize_with(self.code.questions.len(), Observed::default);
        self.plan.observe(&self.code, event, at_us, facts, &mut seen.values);
    }

    /// Judges all conditions at once, which costs much less than to ask for each.
    #[inline]
    pub fn judge(&self, event: &[Value], at_us: i64, seen: &Observations) -> ConditionResults {
        ConditionResults(self.index.judge(&self.judging(event, at_us, seen)))
    }

    /// Whether a condition is [`Truth::Unknown`] because a number is too large for its type.
    #[cold]
    pub fn overflows(&self, id: ExpressionId, event: &[Value], at_us: i64, seen: &Observations) -> bool {
        self.judging(event, at_us, seen).truth(self.condition(id)) == Err(NoValue::Overflow)
    }

    /// Whether a condition holds.
    ///
    /// # Panics
    /// Here as everywhere, if the expression is another program's or of another kind.
    pub fn holds(&self, id: ExpressionId, event: &[Value], at_us: i64, seen: &Observations) -> Truth {
        self.truth(&self.judging(event, at_us, seen), self.condition(id))
    }

    /// The value of an expression; a truth is a TINYINT, a duration its microseconds.
    pub fn value(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        seen: &Observations,
    ) -> Result<Value, Missing> {
        let Expression::Value(node) = self.expression(id) else { panic!("{id:?} is no value") };
        if let (Node::Observed(question), Kind::Integer) = (self.code.node(*node), self.code.kind(*node))
            && let Some(Observed::Integer(number)) = seen.values.get(usize::from(*question))
        {
            return Ok(Value::BigInt(*number));
        }
        let scope = self.judging(event, at_us, seen);
        budget::charge(self.code.weight(*node));
        scope.scalar(*node).map(Scalar::into_value).map_err(|_| self.missing(&scope, *node))
    }

    /// The text of a template. A missing value is shown as `?`.
    pub fn text(&self, id: ExpressionId, event: &[Value], at_us: i64, seen: &Observations) -> Cow<'_, str> {
        let Template { words, values } = self.template(id);
        if values.is_empty() {
            return Cow::Borrowed(words);
        }
        let mut text = String::with_capacity(64);
        self.text_writer(event, at_us, seen)(id, &mut text);
        Cow::Owned(text)
    }

    /// The same for many templates: it appends the text of each that it is given.
    #[inline]
    pub fn text_writer<'a>(
        &'a self,
        event: &'a [Value],
        at_us: i64,
        seen: &'a Observations,
    ) -> impl FnMut(ExpressionId, &mut String) {
        let scope = self.judging(event, at_us, seen);
        // Many rules show the same number, such as the amount, so the digits of the last one are kept.
        let (mut shown_node, mut shown) = (None, ArrayString::<20>::new());
        #[inline(always)]
        move |id, out| {
            let (Template { words, values }, mut written) = (self.template(id), 0);
            for &(place, node) in values {
                if written < place as usize {
                    out.push_str(&words[written..place as usize]);
                    written = place as usize;
                }
                if shown_node == Some(node) {
                    out.push_str(&shown);
                    continue;
                }
                budget::charge(self.code.weight(node));
                let outcome = match self.code.kind(node) {
                    Kind::Integer => scope.integer(node).map(|number| {
                        shown.clear();
                        shown.push_str(itoa::Buffer::new().format(number));
                        shown_node = Some(node);
                        out.push_str(&shown);
                    }),
                    _ => scope.scalar(node).map(|value| value.append_to(out)),
                };
                if outcome.is_err() {
                    out.push_str(UNKNOWN);
                }
            }
            out.push_str(&words[written..]);
        }
    }

    #[inline]
    fn template(&self, id: ExpressionId) -> &Template {
        let Expression::Template(template) = self.expression(id) else { panic!("{id:?} is no template") };
        template
    }

    /// What a condition that is [`Truth::Unknown`] lacks.
    pub fn lacks(&self, id: ExpressionId, event: &[Value], at_us: i64, seen: &Observations) -> Missing {
        self.missing(&self.judging(event, at_us, seen), self.condition(id))
    }

    /// The parts of a condition, whether each holds, and what it saw.
    pub fn explain(&self, id: ExpressionId, event: &[Value], at_us: i64, seen: &Observations) -> Vec<Part> {
        let Expression::Condition { parts, .. } = self.expression(id) else {
            panic!("{id:?} is no condition")
        };
        let scope = self.judging(event, at_us, seen);
        let explained = parts.iter().map(|part| {
            let mut seen = Vec::new();
            for piece in part.seen.iter().map(|piece| (self.written(piece.origin), shown(&scope, piece.node)))
            {
                seen.extend(Some(piece).filter(|piece| !seen.contains(piece)));
            }
            Part { text: self.written(part.origin), holds: self.truth(&scope, part.node), seen }
        });
        explained.collect()
    }

    pub fn code(&self) -> &Code {
        &self.code
    }

    /// Panics if it is no condition.
    pub fn condition(&self, id: ExpressionId) -> NodeId {
        let Expression::Condition { node, .. } = self.expression(id) else {
            panic!("{id:?} is no condition")
        };
        *node
    }

    /// The nodes that an expression of any kind evaluates.
    pub(crate) fn roots(&self, id: ExpressionId) -> Vec<NodeId> {
        match self.expression(id) {
            Expression::Condition { node, .. } | Expression::Value(node) => vec![*node],
            Expression::Template(template) => template.values.iter().map(|(_, node)| *node).collect(),
        }
    }

    fn expression(&self, id: ExpressionId) -> &Expression {
        &self.expressions[id.0 as usize]
    }

    /// Where everything is known that will ever be.
    #[inline]
    pub(crate) fn judging<'a>(&'a self, event: &'a [Value], at_us: i64, seen: &'a Observations) -> Scope<'a> {
        Scope::new(&self.code, event, at_us, &seen.values, &NoInputs)
    }

    fn truth(&self, scope: &Scope<'_>, node: NodeId) -> Truth {
        budget::charge(self.code.weight(node));
        match scope.truth(node) {
            Ok(true) => Truth::Yes,
            Ok(false) => Truth::No,
            Err(_) => Truth::Unknown,
        }
    }

    /// A piece of an expression, as it is written.
    pub fn written(&self, origin: Origin) -> String {
        origin.span.of(&self.texts[origin.text as usize]).to_owned()
    }

    /// The smallest part of a node that has no value.
    fn missing(&self, scope: &Scope<'_>, mut node: NodeId) -> Missing {
        loop {
            let mut below = None;
            // A question to the store may lack one of the event's values.
            let whole = match self.code.node(node) {
                Node::Observed(question) => self.code.questions[usize::from(*question)],
                _ => node,
            };
            budget::charge(self.code.weight(whole));
            self.code.visit_parts(whole, |part| {
                let is_open =
                    self.code.facet(part).levels == 0 && !matches!(self.code.node(part), Node::Resource(_));
                if below.is_none() && is_open && scope.scalar(part).is_err() {
                    below = Some(part);
                }
            });
            match below {
                Some(part) => node = part,
                None => return Missing { what: self.written(self.code.facet(node).origin) },
            }
        }
    }
}

pub(crate) fn shown(scope: &Scope<'_>, node: NodeId) -> String {
    budget::charge(scope.code.weight(node));
    scope.scalar(node).map_or_else(|_| UNKNOWN.to_owned(), |value| value.to_string())
}
