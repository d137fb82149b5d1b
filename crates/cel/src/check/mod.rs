//! Finds out what an expression means: its names ([`names`]), operators ([`operators`]), histories
//! ([`histories`]) and functions ([`functions`]). What it lets through has a type, an end and a limited size.

mod functions;
mod histories;
mod models;
mod names;
mod operators;

#[cfg(test)]
pub(crate) use functions::MATHEMATICS;
#[cfg(test)]
pub(crate) use histories::METHODS;
pub(crate) use histories::Rows;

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

/// A longer text is not computed beforehand: a few letters of a rule could ask for a megabyte.
const CONSTANT_BYTES_MAX: usize = 1 << 10;

/// So many values are shown for a part of a condition at most.
const SEEN_MAX: usize = 64;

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

/// A `[let]`.
#[derive(Debug)]
struct Definition {
    name: String,
    meaning: Resolved,
    /// What it looks at, for explanations.
    seen: Vec<Subexpression>,
}

/// Everything that was compiled so far, and the text that is being read.
#[derive(Debug)]
pub(crate) struct Checker<'a> {
    names: Names<'a>,
    pub(crate) builder: CodeBuilder,
    pub(crate) texts: Vec<Arc<str>>,
    definitions: Vec<Definition>,
    /// The names of definitions that had an error.
    pub(crate) faulty_names: Vec<String>,
    /// Time zones by name, and their places among the resources.
    zones: Vec<(String, u16)>,
    /// Regular expressions by their texts, and their places.
    patterns: FxHashMap<String, u16>,
    /// Timetables by the names of their files, and their places.
    timetables: FxHashMap<String, u16>,
    /// What compiled regular expressions may still take.
    pattern_bytes_left: usize,
    /// Names that histories give to their rows, the innermost last.
    bound: Vec<(String, Resolved)>,
    /// So many histories are around.
    depth: usize,
    seen: Vec<Subexpression>,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(names: Names<'a>) -> Checker<'a> {
        Checker {
            names,
            builder: CodeBuilder::default(),
            texts: Vec::new(),
            definitions: Vec::new(),
            faulty_names: Vec::new(),
            zones: Vec::new(),
            patterns: FxHashMap::default(),
            timetables: FxHashMap::default(),
            pattern_bytes_left: PATTERNS_BYTES_MAX,
            bound: Vec::new(),
            depth: 0,
            seen: Vec::new(),
        }
    }

    /// Begins with another text: all spans are its own from now on.
    pub(crate) fn begin(&mut self, text: &str) {
        self.texts.push(text.into());
        self.bound.clear();
        self.depth = 0;
        self.seen.clear();
    }

    fn check_new_name(&self, name: &str) -> Checked<()> {
        if !is_name(name) {
            return Err(ExpressionError::new(
                0,
                format!("`{name}` is no name: letters, digits and _ make one"),
            ));
        }
        if let Some(other) = self.named(name) {
            return Err(ExpressionError::new(0, format!("`{name}` is {other} already; choose another name")));
        }
        Ok(())
    }

    pub(crate) fn define(&mut self, name: &str, syntax: &Syntax<'_>) -> Checked<()> {
        self.check_new_name(name)?;
        let meaning = self.meaning(syntax)?;
        if let Resolved::Null | Resolved::Lists = meaning {
            return Err(self.error(syntax.span, "this can't be given a name"));
        }
        let seen = self.take_seen(0);
        self.definitions.push(Definition { name: name.to_owned(), meaning, seen });
        Ok(())
    }

    /// What was looked at since so many had been seen, in the order of the text.
    pub(crate) fn take_seen(&mut self, from: usize) -> Vec<Subexpression> {
        let mut seen = self.seen.split_off(from);
        seen.sort_by_key(|seen| (seen.origin.text, seen.origin.span.start));
        seen.dedup();
        seen
    }

    pub(crate) fn count_seen(&self) -> usize {
        self.seen.len()
    }

    fn see(&mut self, span: Span, node: NodeId) {
        let code = &self.builder.code;
        if code.facet(node).levels == 0 && code.constant(node).is_none() {
            self.add_seen(Subexpression { origin: self.origin(span), node });
        }
    }

    fn add_seen(&mut self, seen: Subexpression) {
        if self.seen.len() < SEEN_MAX && !self.seen.contains(&seen) {
            self.seen.push(seen);
        }
    }

    fn origin(&self, span: Span) -> Origin {
        Origin { text: self.texts.len() as u32 - 1, span }
    }

    fn text(&self, span: Span) -> &str {
        self.texts.last().map_or("", |text| span.of(text))
    }

    fn error(&self, span: Span, message: impl Into<String>) -> ExpressionError {
        ExpressionError::new(span.start as usize, message)
    }

    /// A node of that content, or its value if it is the same for every event.
    fn node(&mut self, node: Node, kind: Kind, span: Span) -> Checked<NodeId> {
        let origin = self.origin(span);
        let built = self.builder.node(node, kind, origin);
        let id = built.map_err(|TooLarge| self.too_large(span))?;
        match constant_of(&self.builder.code, id) {
            Some(value) => self.constant(&value, span),
            None => Ok(id),
        }
    }

    /// A node that looks at the store.
    fn asked(&mut self, node: Node, kind: Kind, span: Span) -> Checked<NodeId> {
        let origin = self.origin(span);
        let id = self.builder.asked(node, kind, origin).map_err(|TooLarge| self.too_large(span))?;
        self.see(span, id);
        Ok(id)
    }

    fn too_large(&self, span: Span) -> ExpressionError {
        self.error(span, "the expression is too large, counted with what [let] stands for")
    }

    fn constant(&mut self, value: &Scalar<'_>, span: Span) -> Checked<NodeId> {
        let node = match value {
            Scalar::Truth(truth) => Node::Truth(*truth),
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

    /// A single value.
    pub(crate) fn scalar(&mut self, syntax: &Syntax<'_>) -> Checked<NodeId> {
        match self.meaning(syntax)? {
            Resolved::Scalar(node) => Ok(node),
            other => Err(self.no_scalar(syntax.span, &other)),
        }
    }

    fn no_scalar(&self, span: Span, meaning: &Resolved) -> ExpressionError {
        let text = self.text(span);
        let message = match meaning {
            Resolved::Entity(entity) => {
                let entity = &self.names.entities[*entity];
                let example = match entity.histories.first() {
                    Some(history) => format!("a history of it, as in {text}.{}", history.name),
                    None => "a column of its row".to_owned(),
                };
                format!("`{text}` is no single value; name {example}")
            }
            Resolved::Rows(rows) if rows.element.is_some() => {
                format!("`{text}` is a list; end it with .size(), .sum(), .max(), .exists(x, …) or the like")
            }
            Resolved::Rows(_) => {
                format!(
                    "`{text}` is a list of events; end it with .size(), .exists(e, …), .last().column or the like"
                )
            }
            Resolved::Row { .. } => format!("`{text}` is a whole row; name a column of it"),
            Resolved::Element { .. } => {
                format!("`{text}` can't be used inside of another history; write there what it stands for")
            }
            Resolved::Lists => "lists are asked with `in`: merchant_id in lists.NAME".to_owned(),
            Resolved::List(_) => format!("`{text}` is a list; ask it with `in`: merchant_id in {text}"),
            Resolved::Constants(_) => {
                "a list of values stands behind `in`: country in [\"AT\", \"DE\"]".to_owned()
            }
            Resolved::Null => "null is no value here; given(x) asks whether there is one".to_owned(),
            Resolved::Scalar(_) => "a value".to_owned(),
        };
        self.error(span, message)
    }

    /// A condition.
    pub(crate) fn truth(&mut self, syntax: &Syntax<'_>) -> Checked<NodeId> {
        let node = self.scalar(syntax)?;
        let kind = self.builder.code.kind(node);
        if kind == Kind::Truth {
            return Ok(node);
        }
        let text = self.text(syntax.span);
        let hint = match kind {
            Kind::Integer | Kind::Decimal | Kind::Float => format!("; compare it, as in {text} == 1"),
            Kind::Text => format!("; compare it, as in {text} == \"x\", or ask given({text})"),
            _ => String::new(),
        };
        Err(self.error(syntax.span, format!("`{text}` is {}, not true or false{hint}", kind.described())))
    }

    pub(crate) fn meaning(&mut self, syntax: &Syntax<'_>) -> Checked<Resolved> {
        let span = syntax.span;
        let node = match &syntax.form {
            SyntaxKind::Integer(number) => self.constant(&Scalar::Integer(*number), span)?,
            SyntaxKind::Number(text) => {
                let number = self.number(text, span)?;
                self.constant(&number, span)?
            }
            SyntaxKind::Text(text) => self.constant(&Scalar::Text(text.as_str().into()), span)?,
            SyntaxKind::Binary(bytes) => self.constant(&Scalar::Binary(bytes.as_slice().into()), span)?,
            SyntaxKind::Truth(truth) => self.constant(&Scalar::Truth(*truth), span)?,
            SyntaxKind::Null => return Ok(Resolved::Null),
            SyntaxKind::Name(name) => return self.name(name, span),
            SyntaxKind::Member(of, name) => return self.member(of, *name, span),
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
            SyntaxKind::Not(of) => {
                let of = self.truth(of)?;
                self.node(Node::Not(of), Kind::Truth, span)?
            }
            SyntaxKind::Negative(of) => self.negative(of, span)?,
            SyntaxKind::Operation(operator, sides) => {
                self.operation(*operator, &sides[0], &sides[1], span)?
            }
            SyntaxKind::Both(parts) => self.joined(parts, Node::And, span)?,
            SyntaxKind::Either(parts) => self.joined(parts, Node::Or, span)?,
            SyntaxKind::Choice(parts) => self.choice(&parts[..], span)?,
        };
        Ok(Resolved::Scalar(node))
    }
}

/// Whether it can be written as a name in an expression.
fn is_name(name: &str) -> bool {
    let words = ["true", "false", "null", "in"];
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && name.bytes().next().is_some_and(|byte| !byte.is_ascii_digit())
        && !words.contains(&name)
}

/// The value of a node that is made of constants alone and has one.
fn constant_of(code: &Code, id: NodeId) -> Option<Scalar<'static>> {
    let (mut parts, mut constants) = (0, 0);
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
