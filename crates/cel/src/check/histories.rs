//! Type checking of history methods. A chain of windows, filters and a reducer compiles to one aggregate, so
//! no intermediate list is materialized.

use super::{Checked, Checker, Resolved};
use crate::{
    aggregate::Range,
    calendar::UNITS,
    code::{Aggregate, LEVELS_MAX, Node, NodeId, Reducer, Step, TooLarge, Window},
    sample::RANK_MAX,
    scalar::{Kind, Scalar},
    syntax::{Name, Operator, Span, Syntax, SyntaxKind},
};
use tollgate_schema::{duration, row::Slot, suggest::did_you_mean};

/// A history method chain that has not yet been reduced to a scalar.
#[derive(Clone, Debug)]
pub(crate) struct Rows {
    entity: usize,
    history: usize,
    windows: Vec<Window>,
    steps: Vec<Step>,
    pub(super) element: Option<NodeId>,
    is_distinct: bool,
}

/// The names of all history methods.
pub(crate) const METHODS: [&str; 23] = [
    "within",
    "older_than",
    "this",
    "around",
    "since",
    "recent",
    "session",
    "filter",
    "map",
    "distinct",
    "size",
    "sum",
    "min",
    "max",
    "avg",
    "stddev",
    "median",
    "percentile",
    "exists",
    "all",
    "exists_one",
    "first",
    "last",
];

const PERCENTILE_USAGE: &str = "map(e, e.amount).percentile(95)";

impl Checker<'_> {
    pub(super) fn rows(&self, entity: usize, history: usize) -> Rows {
        Rows { entity, history, windows: Vec::new(), steps: Vec::new(), element: None, is_distinct: false }
    }

    /// Checks a method call on a history.
    pub(super) fn history_method(
        &mut self,
        mut rows: Rows,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        span: Span,
    ) -> Checked<Resolved> {
        rows.check_method(function.text).map_err(|message| self.error(function.span, message))?;
        match function.text {
            "within" => {
                let width = self.duration_argument(function, arguments)?;
                rows.add(Window::Within(width));
            }
            "older_than" => {
                let age = self.duration_argument(function, arguments)?;
                rows.add(Window::OlderThan(age));
            }
            "around" => {
                let width = self.duration_argument(function, arguments)?;
                rows.add(Window::Around(width));
            }
            "session" => {
                let gap = self.duration_argument(function, arguments)?;
                rows.add_step(Step::Session(gap));
            }
            "this" => {
                let window = self.calendar_unit(function, arguments)?;
                rows.add(window);
            }
            "since" => {
                let [time] = arguments else {
                    return Err(self.usage_error(function, "since(account.opened_at)"));
                };

                let node = self.scalar(time)?;
                if self.builder.code.kind(node) != Kind::Time {
                    let text = self.text(time.span);
                    let message = format!("`{text}` is not a timestamp; for a duration, use .within(…)");
                    return Err(self.error(time.span, message));
                }

                rows.add(Window::Since(node));
            }
            "recent" => {
                let count = match arguments {
                    [Syntax { kind: SyntaxKind::Integer(count), .. }] => {
                        u32::try_from(*count).ok().filter(|count| *count > 0)
                    }
                    _ => None,
                };

                let Some(count) = count else { return Err(self.usage_error(function, "recent(10)")) };
                rows.add_step(Step::Recent(count));
            }
            "filter" => {
                let condition = self.lambda(&rows, function, arguments, Checker::boolean)?;
                rows.steps.push(Step::Filter(condition));
            }
            "map" => rows.element = Some(self.lambda(&rows, function, arguments, Checker::scalar)?),
            "distinct" => {
                if !arguments.is_empty() || rows.element.is_none() {
                    return Err(self.usage_error(function, "map(e, e.merchant_id).distinct()"));
                }
                rows.is_distinct = true;
            }
            _ => {
                let node = self.reduce_rows(rows, function, arguments, span)?;
                // Record the final result for explanations. The underlying aggregate would be misleading
                // there: `all` searches for a failing row, and `exists_one` counts rows.
                self.record(span, node);
                return Ok(Resolved::Scalar(node));
            }
        }

        let range = Range::fixed_offsets(&rows.windows);
        if range.after_us >= range.until_us {
            let message = "the window is always empty; both durations count back from the event, as in \
                           .within(\"14d\").older_than(\"7d\")";
            return Err(self.error(function.span, message));
        }

        Ok(Resolved::Rows(rows))
    }

    fn reduce_rows(
        &mut self,
        mut rows: Rows,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        span: Span,
    ) -> Checked<NodeId> {
        match (function.text, arguments) {
            ("size", []) => self.aggregate(rows, Reducer::Size, Kind::Integer, span),
            ("exists", _) => {
                let condition = self.lambda(&rows, function, arguments, Checker::boolean)?;
                rows.steps.push(Step::Filter(condition));
                self.aggregate(rows, Reducer::Exists, Kind::Bool, span)
            }
            ("all", _) => {
                let condition = self.lambda(&rows, function, arguments, Checker::boolean)?;
                let fails = self.node(Node::Fails(condition), Kind::Bool, span)?;
                rows.steps.push(Step::Filter(fails));
                let exists = self.aggregate(rows, Reducer::Exists, Kind::Bool, span)?;
                self.node(Node::Not(exists), Kind::Bool, span)
            }
            ("exists_one", _) => {
                let condition = self.lambda(&rows, function, arguments, Checker::boolean)?;
                rows.steps.push(Step::Filter(condition));
                let size = self.aggregate(rows, Reducer::Size, Kind::Integer, span)?;
                let one = self.constant(&Scalar::Integer(1), span)?;
                self.node(Node::CompareIntegers(Operator::Equal, size, one), Kind::Bool, span)
            }
            ("sum" | "min" | "max" | "avg" | "stddev" | "median" | "percentile" | "last" | "first", _) => {
                let (arguments, rank) = match (function.text, arguments) {
                    ("percentile", [] | [_, _]) => return Err(self.usage_error(function, PERCENTILE_USAGE)),
                    ("percentile", [lambda @ .., percent]) => (lambda, self.rank(percent)?),
                    _ => (arguments, RANK_MAX / 2),
                };

                // payments.sum(p, p.cents) is short for payments.map(p, p.cents).sum().
                if !arguments.is_empty() {
                    let element = Some(self.lambda(&rows, function, arguments, Checker::scalar)?);
                    // Duplicates do not affect `min` and `max`.
                    if rows.is_distinct && rows.element != element && !matches!(function.text, "min" | "max")
                    {
                        let origin = self.origin(span);
                        self.builder.code.maps_after_distinct.push(origin);
                    }
                    rows.element = element;
                }

                self.reduce_elements(rows, function, rank, span)
            }
            _ => Err(self.usage_error(function, "size(), or filter(e, …).size()")),
        }
    }

    /// Converts the argument of `percentile` to a rank.
    fn rank(&mut self, percent: &Syntax<'_>) -> Checked<u32> {
        let node = self.scalar(percent)?;
        let number = match self.builder.code.constant(node) {
            Some(Scalar::Integer(number)) => Some(number as f64),
            Some(Scalar::Decimal(number)) => Some(number.to_f64()),
            _ => None,
        };

        // A number such as 0.95 is almost certainly meant as a fraction, as in SQL and pandas.
        let Some(number) = number.filter(|number| *number == 0.0 || (1.0..=100.0).contains(number)) else {
            let text = self.text(percent.span);
            let message = format!("invalid percentile `{text}`; use a constant from 1 to 100, such as 95");
            return Err(self.error(percent.span, message));
        };

        Ok((number * f64::from(RANK_MAX / 100)).round() as u32)
    }

    /// Checks a reducer of mapped values. `rank` applies only to `median` and `percentile`.
    fn reduce_elements(&mut self, rows: Rows, function: Name<'_>, rank: u32, span: Span) -> Checked<NodeId> {
        let name = function.text;
        let Some(element) = rows.element else {
            let message = match name {
                "last" | "first" => {
                    format!("{name}() returns an event; select a column, as in .{name}().amount")
                }
                "percentile" => return Err(self.usage_error(function, PERCENTILE_USAGE)),
                _ => format!("{name}() requires a value to aggregate, as in .map(e, e.amount).{name}()"),
            };
            return Err(self.error(function.span, message));
        };

        let kind = self.builder.code.kind(element);
        let is_summable = kind.is_number() || kind == Kind::Duration;
        let fractional = if kind == Kind::Integer { Kind::Decimal } else { kind };
        let (reducer, result) = match name {
            "sum" if is_summable => (Reducer::Sum, kind),
            "avg" if is_summable => (Reducer::Average, fractional),
            "median" | "percentile" if is_summable => (Reducer::Percentile(rank), fractional),
            "stddev" if is_summable => {
                (Reducer::Deviation, if kind.is_number() { Kind::Float } else { kind })
            }
            "min" if kind != Kind::Bool => (Reducer::Least, kind),
            "max" if kind != Kind::Bool => (Reducer::Greatest, kind),
            "last" => (Reducer::Newest, kind),
            "first" => (Reducer::Oldest, kind),
            _ => {
                let message = format!("cannot apply {name}() when each element is {}", kind.description());
                return Err(self.error(function.span, message));
            }
        };

        self.aggregate(rows, reducer, result, span)
    }

    /// Checks `rows.last().column` or `rows.first().column`.
    pub(super) fn row_member(
        &mut self,
        mut rows: Rows,
        is_newest: bool,
        name: Name<'_>,
        span: Span,
    ) -> Checked<NodeId> {
        if rows.element.is_some() {
            return Err(self.error(name.span, format!("a mapped value has no field `{}`", name.text)));
        }

        let element = self.column(rows.entity, rows.history, name, 0, span)?;
        rows.element = Some(element);
        let reducer = if is_newest { Reducer::OfNewestRow } else { Reducer::OfOldestRow };
        let kind = self.builder.code.kind(element);
        let node = self.aggregate(rows, reducer, kind, span)?;
        self.record(span, node);
        Ok(node)
    }

    fn time_offset(&self, rows: &Rows, span: Span) -> Checked<u32> {
        let history = &self.names.entities[rows.entity].histories[rows.history];
        let table = self.names.catalog.table(history.table);
        match table.layout.slots.get(history.time) {
            Some(Slot::Fixed { offset }) => Ok(*offset),
            _ => Err(self.error(span, format!("{} has no time column", history.name))),
        }
    }

    fn aggregate(&mut self, rows: Rows, reducer: Reducer, kind: Kind, span: Span) -> Checked<NodeId> {
        let time_offset = self.time_offset(&rows, span)?;
        let aggregate = Aggregate {
            entity: rows.entity as u16,
            history: rows.history as u16,
            time_offset,
            windows: rows.windows,
            steps: rows.steps,
            element: rows.element,
            is_distinct: rows.is_distinct,
            reducer,
        };

        let origin = self.origin(span);
        self.builder.aggregate(aggregate, kind, origin).map_err(|TooLarge| self.too_large(span))
    }

    /// Checks the arguments `(name, body)`, with `name` bound to the current row or element inside `body`.
    fn lambda(
        &mut self,
        rows: &Rows,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        check: impl FnOnce(&mut Self, &Syntax<'_>) -> Checked<NodeId>,
    ) -> Checked<NodeId> {
        let [Syntax { kind: SyntaxKind::Name(name), span, .. }, body] = arguments else {
            let example = match function.text {
                "map" => "map(e, e.amount)".to_owned(),
                "percentile" => PERCENTILE_USAGE.to_owned(),
                "sum" | "min" | "max" | "avg" | "stddev" | "median" | "first" | "last" => {
                    format!("{}(e, e.amount)", function.text)
                }
                name => format!("{name}(e, e.amount > 100)"),
            };
            return Err(self.usage_error(function, &example));
        };

        if let Some(other) = self.name_conflict(name) {
            let message = format!("`{name}` is already {other}; choose another name for the row");
            return Err(self.error(*span, message));
        }
        if self.depth == LEVELS_MAX {
            let message = format!("history scans can be nested at most {LEVELS_MAX} levels deep");
            return Err(self.error(function.span, message));
        }

        self.time_offsets.push(self.time_offset(rows, function.span)?);
        self.depth += 1;
        let depth = self.depth;
        let resolved = match rows.element {
            Some(node) => Resolved::Element { node, depth },
            None => Resolved::Row { entity: rows.entity, history: rows.history, depth },
        };

        self.bound.push(((*name).to_owned(), resolved));
        let node = check(self, body);
        self.bound.pop();
        self.depth -= 1;
        self.time_offsets.pop();
        node
    }

    fn usage_error(&self, function: Name<'_>, example: &str) -> super::ExpressionError {
        self.error(function.span, format!("invalid call to {}; usage: .{example}", function.text))
    }

    fn duration_argument(&mut self, function: Name<'_>, arguments: &[Syntax<'_>]) -> Checked<i64> {
        let (micros, span) = match arguments {
            [Syntax { kind: SyntaxKind::Text(text), span, .. }] => (
                duration::parse_signed_us(text).map_err(|error| self.error(*span, error.to_string()))?,
                *span,
            ),
            [argument] => {
                let node = self.scalar(argument)?;
                match self.builder.code.constant(node) {
                    Some(Scalar::Duration(micros)) => (micros, argument.span),
                    _ => return Err(self.usage_error(function, &format!("{}(\"1h\")", function.text))),
                }
            }
            _ => return Err(self.usage_error(function, &format!("{}(\"1h\")", function.text))),
        };

        if micros <= 0 {
            return Err(self.error(span, "duration must be positive"));
        }

        Ok(micros)
    }

    fn calendar_unit(&mut self, function: Name<'_>, arguments: &[Syntax<'_>]) -> Checked<Window> {
        let first = if arguments.len() <= 2 { arguments.first() } else { None };
        let Some(Syntax { kind: SyntaxKind::Text(text), span, .. }) = first else {
            return Err(self.usage_error(function, "this(\"day\"), or .this(\"day\", \"Europe/Berlin\")"));
        };

        let zone = arguments.get(1).map(|zone| self.zone(zone)).transpose()?;
        match UNITS.iter().find(|(name, _)| name == text) {
            Some((_, unit)) => Ok(Window::This(*unit, zone)),
            None => {
                let hint = did_you_mean(text, UNITS.iter().map(|(name, _)| *name));
                let message = format!(
                    "unknown calendar unit \"{text}\": expected hour, day, week, month or year{hint}"
                );
                Err(self.error(*span, message))
            }
        }
    }
}

impl Rows {
    /// Checks that the method `name` exists and can follow the earlier methods of the chain.
    fn check_method(&self, name: &str) -> Result<(), String> {
        let hint = match name {
            "recent" | "session" | "map" | "older_than" if self.is_distinct => {
                return Err(format!("distinct() must come after {name}()"));
            }
            // Windows are applied before steps, which would change the meaning of this chain.
            "older_than" if self.steps.iter().any(|step| !matches!(step, Step::Filter(_))) => {
                return Err("older_than() must come before recent() and session()".to_owned());
            }
            _ if METHODS.contains(&name) => return Ok(()),
            "count" | "length" | "len" => "; did you mean size?".to_owned(),
            "mean" => "; did you mean avg?".to_owned(),
            "std" => "; did you mean stddev?".to_owned(),
            "quantile" => "; did you mean percentile?".to_owned(),
            _ => did_you_mean(name, METHODS),
        };

        Err(format!("unknown history method `{name}`{hint}"))
    }

    fn add(&mut self, window: Window) {
        if !self.windows.contains(&window) {
            self.windows.push(window);
        }
    }

    /// Adds a `recent` or `session` step. If no window precedes it in the method chain, rows after the event
    /// time are excluded, even if the chain continues with `around`.
    fn add_step(&mut self, step: Step) {
        if self.windows.is_empty() {
            self.windows.push(Window::Past);
        }
        self.steps.push(step);
    }
}
