//! Name resolution and type checking. The checker lowers a syntax tree to nodes and folds constants. Every
//! accepted expression is well typed, terminates and is bounded in size.

mod functions;
mod histories;
mod models;
mod names;
mod operators;
mod special_forms;

#[cfg(test)]
pub(crate) use functions::MATH_FUNCTIONS;
#[cfg(test)]
pub(crate) use histories::METHODS;
pub(crate) use histories::Rows;
pub(crate) use special_forms::SPECIAL_FORMS;

use crate::{
    code::{Code, CodeBuilder, Node, NodeId, Origin, Subexpression, TooLarge},
    error::ExpressionError,
    evaluate::Scope,
    inputs::NoInputs,
    names::Names,
    scalar::{Kind, Scalar},
    syntax::{Span, Syntax, SyntaxKind},
};
use functions::PATTERNS_BYTES_MAX;
use rustc_hash::FxHashMap;
use std::sync::Arc;

type Checked<T> = Result<T, ExpressionError>;

/// The longest string that constant folding may produce. Without a limit, a short expression could expand to
/// a megabyte.
const CONSTANT_BYTES_MAX: usize = 1 << 10;

/// The maximum number of values that an explanation shows for one part of a condition.
const RECORDED_MAX: usize = 64;

/// The result of resolving a subexpression.
#[derive(Clone, Debug)]
pub(crate) enum Resolved {
    Scalar(NodeId),
    Entity(usize),
    Rows(Rows),
    /// The current row of the history at nesting level `depth`.
    Row {
        entity: usize,
        history: usize,
        depth: usize,
    },
    /// The mapped value of the current row of the history at nesting level `depth`.
    Element {
        node: NodeId,
        depth: usize,
    },
    Lists,
    List(usize),
    Constants(Vec<NodeId>),
    Null,
}

/// A named expression from a `[let]` section, or a model score.
#[derive(Debug)]
struct Definition {
    name: String,
    resolved: Resolved,
    /// The subexpressions to show in explanations.
    recorded: Vec<Subexpression>,
}

/// The type checker, which holds the code compiled so far and the state of the current expression.
#[derive(Debug)]
pub(crate) struct Checker<'a> {
    names: Names<'a>,
    pub(crate) builder: CodeBuilder,
    pub(crate) texts: Vec<Arc<str>>,
    definitions: Vec<Definition>,
    /// The names of definitions that failed to compile.
    pub(crate) failed_names: Vec<String>,
    /// The resource index of each time zone, by name.
    zones: Vec<(String, u16)>,
    /// The resource index of each regular expression, by pattern.
    patterns: FxHashMap<String, u16>,
    /// The resource index of each timetable, by file name.
    timetables: FxHashMap<String, u16>,
    /// The resource node and value type of each lookup table, by file name, column and key type.
    lookups: FxHashMap<(String, String, Kind), (NodeId, Kind)>,
    /// The number of bytes parsed for `lookups`.
    lookup_bytes: usize,
    /// The remaining size budget for compiled regular expressions.
    pattern_bytes_left: usize,
    /// The lambda variables in scope, innermost last.
    bound: Vec<(String, Resolved)>,
    /// The number of enclosing history lambdas.
    depth: usize,
    /// The offset of the time column in the rows of each enclosing lambda, innermost last.
    time_offsets: Vec<u32>,
    /// The subexpressions of the current expression to show in explanations.
    recorded: Vec<Subexpression>,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(names: Names<'a>) -> Checker<'a> {
        Checker {
            names,
            builder: CodeBuilder::default(),
            texts: Vec::new(),
            definitions: Vec::new(),
            failed_names: Vec::new(),
            zones: Vec::new(),
            patterns: FxHashMap::default(),
            timetables: FxHashMap::default(),
            lookups: FxHashMap::default(),
            lookup_bytes: 0,
            pattern_bytes_left: PATTERNS_BYTES_MAX,
            bound: Vec::new(),
            depth: 0,
            time_offsets: Vec::new(),
            recorded: Vec::new(),
        }
    }

    /// Starts checking a new expression. Subsequent spans refer to `text`.
    pub(crate) fn begin(&mut self, text: &str) {
        self.texts.push(text.into());
        self.bound.clear();
        self.depth = 0;
        self.recorded.clear();
    }

    fn check_new_name(&self, name: &str) -> Checked<()> {
        if !is_identifier(name) {
            return Err(ExpressionError::new(
                0,
                format!(
                    "invalid name `{name}`: use letters, digits and _, and avoid keywords and a leading \
                     digit"
                ),
            ));
        }

        if let Some(other) = self.name_conflict(name) {
            return Err(ExpressionError::new(0, format!("`{name}` is already {other}; choose another name")));
        }

        Ok(())
    }

    pub(crate) fn define(&mut self, name: &str, syntax: &Syntax<'_>) -> Checked<()> {
        self.check_new_name(name)?;
        let resolved = self.resolve(syntax)?;
        if let Resolved::Null | Resolved::Lists = resolved {
            return Err(self.error(syntax.span, "cannot assign a name to `null` or `lists`"));
        }

        let recorded = self.take_recorded(0);
        self.definitions.push(Definition { name: name.to_owned(), resolved, recorded });
        Ok(())
    }

    /// Removes the recorded subexpressions from index `from` onward and returns them in source order.
    pub(crate) fn take_recorded(&mut self, from: usize) -> Vec<Subexpression> {
        let mut recorded = self.recorded.split_off(from);
        recorded.sort_by_key(|recorded| (recorded.origin.text, recorded.origin.span.start));
        recorded.dedup();
        recorded
    }

    pub(crate) fn recorded_count(&self) -> usize {
        self.recorded.len()
    }

    /// Records a node for explanations, unless it is constant or depends on a history row.
    fn record(&mut self, span: Span, node: NodeId) {
        let code = &self.builder.code;
        if code.info(node).levels == 0 && code.constant(node).is_none() {
            self.push_recorded(Subexpression { origin: self.origin(span), node });
        }
    }

    fn push_recorded(&mut self, recorded: Subexpression) {
        if self.recorded.len() < RECORDED_MAX && !self.recorded.contains(&recorded) {
            self.recorded.push(recorded);
        }
    }

    fn origin(&self, span: Span) -> Origin {
        Origin { text: self.texts.len() as u32 - 1, span }
    }

    fn text(&self, span: Span) -> &str {
        self.texts.last().map_or("", |text| span.slice(text))
    }

    fn error(&self, span: Span, message: impl Into<String>) -> ExpressionError {
        ExpressionError::new(span.start as usize, message)
    }

    /// Interns a node, folding it to a constant if possible.
    fn node(&mut self, node: Node, kind: Kind, span: Span) -> Checked<NodeId> {
        let origin = self.origin(span);
        let built = self.builder.node(node, kind, origin);
        let id = built.map_err(|TooLarge| self.too_large(span))?;
        match fold_constant(&self.builder.code, id) {
            Some(value) => self.constant(&value, span),
            None => Ok(id),
        }
    }

    /// Interns a node that reads the store, and records it for explanations.
    fn query_node(&mut self, node: Node, kind: Kind, span: Span) -> Checked<NodeId> {
        let origin = self.origin(span);
        let id = self.builder.query_node(node, kind, origin).map_err(|TooLarge| self.too_large(span))?;
        self.record(span, id);
        Ok(id)
    }

    fn too_large(&self, span: Span) -> ExpressionError {
        self.error(span, "expression is too large after expanding [let] definitions")
    }

    fn constant(&mut self, value: &Scalar<'_>, span: Span) -> Checked<NodeId> {
        let node = match value {
            Scalar::Bool(boolean) => Node::Bool(*boolean),
            Scalar::Integer(number) | Scalar::Time(number) | Scalar::Duration(number) => {
                Node::Integer(*number)
            }
            Scalar::Decimal(number) => Node::Decimal(*number),
            Scalar::Float(number) => Node::Float(number.to_bits()),
            Scalar::Text(text) => Node::Text(text.as_ref().into()),
            Scalar::Binary(bytes) => Node::Binary(bytes.as_ref().into()),
        };

        let origin = self.origin(span);
        self.builder.node(node, value.kind(), origin).map_err(|TooLarge| self.too_large(span))
    }

    /// Checks an expression that must be a scalar.
    pub(crate) fn scalar(&mut self, syntax: &Syntax<'_>) -> Checked<NodeId> {
        match self.resolve(syntax)? {
            Resolved::Scalar(node) => Ok(node),
            other => Err(self.not_scalar_error(syntax.span, &other)),
        }
    }

    fn not_scalar_error(&self, span: Span, resolved: &Resolved) -> ExpressionError {
        let text = self.text(span);
        let message = match resolved {
            Resolved::Entity(entity) => {
                let entity = &self.names.entities[*entity];
                let example = match entity.histories.first() {
                    Some(history) => format!("one of its histories, as in {text}.{}", history.name),
                    None => "one of its columns".to_owned(),
                };
                format!("`{text}` is an entity, not a value; select {example}")
            }
            Resolved::Rows(rows) if rows.element.is_some() => {
                format!(
                    "`{text}` is a list; reduce it with a method such as .size(), .sum(), .max() or \
                     .exists(x, …)"
                )
            }
            Resolved::Rows(_) => {
                format!(
                    "`{text}` is a list of events; reduce it with a method such as .size(), .exists(e, …) \
                     or .last().column"
                )
            }
            Resolved::Row { .. } => format!("`{text}` is a row, not a value; select one of its columns"),
            Resolved::Element { .. } => {
                format!(
                    "mapped value `{text}` cannot be used in a nested history scan; remove map() and use \
                     the row's columns instead"
                )
            }
            Resolved::Lists => {
                "`lists` is not a value; test membership with `in`: merchant_id in lists.NAME".to_owned()
            }
            Resolved::List(_) => {
                format!("`{text}` is a list; test membership with `in`: merchant_id in {text}")
            }
            Resolved::Constants(_) => {
                "a list literal must follow `in`, as in country in [\"AT\", \"DE\"]".to_owned()
            }
            Resolved::Null => {
                "null is not supported; use given(x) to test whether a value is present".to_owned()
            }
            Resolved::Scalar(_) => "a value".to_owned(),
        };

        self.error(span, message)
    }

    /// Checks an expression that must be a boolean.
    pub(crate) fn boolean(&mut self, syntax: &Syntax<'_>) -> Checked<NodeId> {
        let node = self.scalar(syntax)?;
        let kind = self.builder.code.kind(node);
        if kind == Kind::Bool {
            return Ok(node);
        }

        let text = self.text(syntax.span);
        let hint = match kind {
            Kind::Integer | Kind::Decimal | Kind::Float => format!("; compare it, as in {text} == 1"),
            Kind::Text => format!("; compare it, as in {text} == \"x\", or use given({text})"),
            _ => String::new(),
        };

        Err(self.error(syntax.span, format!("`{text}` is {}, not a boolean{hint}", kind.description())))
    }

    pub(crate) fn resolve(&mut self, syntax: &Syntax<'_>) -> Checked<Resolved> {
        let span = syntax.span;
        let node = match &syntax.kind {
            SyntaxKind::Integer(number) => self.constant(&Scalar::Integer(*number), span)?,
            SyntaxKind::Number(text) => {
                let number = self.number(text, span)?;
                self.constant(&number, span)?
            }
            SyntaxKind::Text(text) => self.constant(&Scalar::Text(text.as_str().into()), span)?,
            SyntaxKind::Binary(bytes) => self.constant(&Scalar::Binary(bytes.as_slice().into()), span)?,
            SyntaxKind::Bool(boolean) => self.constant(&Scalar::Bool(*boolean), span)?,
            SyntaxKind::Null => return Ok(Resolved::Null),
            SyntaxKind::Name(name) => return self.name(name, span),
            SyntaxKind::Member(operand, name) => return self.member(operand, *name, span),
            SyntaxKind::Call { target: None, function, arguments } => {
                self.function(*function, arguments, span)?
            }
            SyntaxKind::Call { target: Some(target), function, arguments } => {
                return self.method(target, *function, arguments, span);
            }
            SyntaxKind::List(items) => {
                let items = items.iter().map(|item| self.scalar(item));
                return Ok(Resolved::Constants(items.collect::<Checked<_>>()?));
            }
            SyntaxKind::Not(operand) => {
                let operand = self.boolean(operand)?;
                self.node(Node::Not(operand), Kind::Bool, span)?
            }
            SyntaxKind::Negative(operand) => self.negative(operand, span)?,
            SyntaxKind::Operation(operator, sides) => {
                self.operation(*operator, &sides[0], &sides[1], span)?
            }
            SyntaxKind::And(parts) => self.logical(parts, Node::And, span)?,
            SyntaxKind::Or(parts) => self.logical(parts, Node::Or, span)?,
            SyntaxKind::Conditional(parts) => self.conditional(&parts[..], span)?,
        };

        Ok(Resolved::Scalar(node))
    }
}

/// Returns whether `name` is a valid identifier.
fn is_identifier(name: &str) -> bool {
    let keywords = ["true", "false", "null", "in"];
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && name.bytes().next().is_some_and(|byte| !byte.is_ascii_digit())
        && !keywords.contains(&name)
}

/// Evaluates a node whose operands are all constant. Returns `None` if it cannot be folded.
fn fold_constant(code: &Code, id: NodeId) -> Option<Scalar<'static>> {
    let mut parts = 0;
    let mut constants = 0;
    code.visit_parts(id, |part| {
        parts += 1;
        constants += usize::from(code.constant(part).is_some());
    });
    if parts == 0 || parts != constants {
        return None;
    }

    let value = Scope::new(code, &[], 0, &[], &NoInputs).scalar(id).ok()?;
    let is_short = match &value {
        Scalar::Text(text) => text.len() <= CONSTANT_BYTES_MAX,
        Scalar::Binary(bytes) => bytes.len() <= CONSTANT_BYTES_MAX,
        _ => true,
    };

    is_short.then(|| value.into_owned())
}
