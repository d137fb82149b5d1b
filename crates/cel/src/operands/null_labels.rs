//! Detection of aggregates that lose the rows whose label has not arrived.
//!
//! A label is NULL until then, and even a negative test of NULL is unknown. Authors expect a missing label to
//! act like a *blank* one: an empty string, zero or false. This analysis evaluates an aggregate's expressions
//! both ways, for all values of their other operands, and reports a row that counts in only one of them.

use crate::{
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Reducer, Step},
    program::Program,
    scalar::{Kind, Scalar},
    signatures::Function,
    syntax::Operator,
};
use rustc_hash::FxHashMap;
use std::{cmp::Ordering, collections::BTreeSet};
use tollgate_schema::catalog::TableDef;

/// One possible result of an expression. For other types than booleans, `true` means "not blank".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Case {
    /// The result with a NULL label, or `None` if it is unknown.
    actual: Option<bool>,
    /// The result with a blank label.
    expected: bool,
}

type Cases = BTreeSet<Case>;

impl Case {
    const fn known(value: bool) -> Case {
        Case { actual: Some(value), expected: value }
    }

    const fn unknown(expected: bool) -> Case {
        Case { actual: None, expected }
    }

    fn not(self) -> Case {
        Case { actual: self.actual.map(|actual| !actual), expected: !self.expected }
    }

    fn and(self, other: Case) -> Case {
        let actual = match (self.actual, other.actual) {
            (Some(false), _) | (_, Some(false)) => Some(false),
            (left, right) => left.and(right),
        };
        Case { actual, expected: self.expected && other.expected }
    }
}

/// The results of an expression that does not depend on the label.
const INDEPENDENT: [Case; 2] = [Case::known(false), Case::known(true)];

impl Program {
    /// Returns the source text of each aggregate that loses the rows in which `column` is NULL, without
    /// asking for a value. `source` holds the indexes of the entity and its history, whose table is `table`.
    pub fn aggregates_losing_nulls(
        &self,
        source: (usize, usize),
        table: &TableDef,
        column: usize,
    ) -> impl Iterator<Item = String> + use<'_> {
        let code = self.code();
        let label = ColumnLocation::new(table.layout.slots[column], table.columns[column].column_type);
        let mut analysis = Analysis { code, label, known: FxHashMap::default() };

        code.ids().filter_map(move |id| {
            let Node::Aggregate(index) = code.node(id) else { return None };
            let aggregate = &code.aggregates[*index as usize];
            let is_over_source = (aggregate.entity.into(), aggregate.history.into()) == source;
            (is_over_source && analysis.loses_rows(aggregate)).then(|| self.source_text(code.info(id).origin))
        })
    }
}

struct Analysis<'a> {
    code: &'a Code,
    label: ColumnLocation,
    known: FxHashMap<NodeId, Cases>,
}

impl Analysis<'_> {
    fn loses_rows(&mut self, aggregate: &Aggregate) -> bool {
        // The filters count as one condition, so that `given` in one of them covers the others.
        let mut selected = Cases::from([Case::known(true)]);
        for step in &aggregate.steps {
            if let Step::Filter(condition) = step {
                selected = combine(&selected, &self.cases(*condition), |left, right| [left.and(right)]);
            }
        }

        if selected.iter().any(|case| (case.actual == Some(true)) != case.expected) {
            return true;
        }

        // An average or a percentile of the labeled rows alone is a meaningful result.
        let is_total = matches!(aggregate.reducer, Reducer::Sum | Reducer::Size | Reducer::Greatest);
        is_total
            && selected.contains(&Case::known(true))
            && aggregate.element.is_some_and(|element| self.cases(element).contains(&Case::unknown(true)))
    }

    fn cases(&mut self, id: NodeId) -> Cases {
        if let Some(known) = self.known.get(&id) {
            return known.clone();
        }

        let cases = match self.code.constant(id) {
            Some(constant) => Cases::from([Case::known(compare_blank(&constant).is_ne())]),
            None => self.evaluate(id),
        };
        self.known.insert(id, cases.clone());
        cases
    }

    fn evaluate(&mut self, id: NodeId) -> Cases {
        match *self.code.node(id) {
            Node::Column { level: 0, location, .. } if location == self.label => {
                Cases::from([Case::unknown(false)])
            }
            Node::Not(operand) => self.map(operand, Case::not),
            Node::Fails(operand) => {
                self.map(operand, |case| Case { actual: case.actual.or(Some(false)), ..case }.not())
            }
            Node::Given(operand) => {
                let mut cases = self.map(operand, |case| Case::known(case.actual.is_some()));
                cases.insert(Case::known(false));
                cases
            }
            Node::And(left, right) => {
                combine(&self.cases(left), &self.cases(right), |left, right| [left.and(right)])
            }
            Node::Or(left, right) => combine(&self.cases(left), &self.cases(right), |left, right| {
                [left.not().and(right.not()).not()]
            }),
            Node::Conditional(condition, if_true, if_false) => self.conditional(condition, if_true, if_false),
            Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right) => {
                self.comparison(operator, left, right)
            }
            Node::Arithmetic(operator, left, right) if self.code.kind(id).is_number() => {
                self.strict(left, right, |left, right| match operator {
                    Operator::Add | Operator::Subtract => vec![left.expected || right.expected],
                    Operator::Multiply => vec![left.expected && right.expected],
                    _ => vec![left.expected],
                })
            }
            Node::Converted(operand) | Node::Negative(operand) => self.cases(operand),
            Node::Call(Function::IntegerOfBool, ref arguments) => self.cases(arguments[0]),
            Node::Arithmetic(..) | Node::Call(..) | Node::Listed { .. } => self.function(id),
            _ => INDEPENDENT.into(),
        }
    }

    fn map(&mut self, operand: NodeId, convert: impl Fn(Case) -> Case) -> Cases {
        self.cases(operand).into_iter().map(convert).collect()
    }

    fn conditional(&mut self, condition: NodeId, if_true: NodeId, if_false: NodeId) -> Cases {
        let mut cases = Cases::new();
        for choice in self.cases(condition) {
            let branch = if choice.expected { if_true } else { if_false };
            cases.extend(self.map(branch, |case| Case { actual: choice.actual.and(case.actual), ..case }));
        }

        cases
    }

    fn comparison(&mut self, operator: Operator, left: NodeId, right: NodeId) -> Cases {
        let code = self.code;
        let kind = code.kind(left);

        // An operand that is not a constant presumably is not blank.
        let blank_to = |other| code.constant(other).as_ref().map_or(Ordering::Less, compare_blank);

        self.strict(left, right, |first, second| match kind {
            Kind::Bool => vec![operator.holds(first.expected.cmp(&second.expected))],
            // No time is blank, so a test for an earlier or later one asks for a value.
            Kind::Time | Kind::Duration => vec![operator == Operator::NotEqual],
            _ if first == Case::unknown(false) => vec![operator.holds(blank_to(right))],
            _ if second == Case::unknown(false) => vec![operator.holds(blank_to(left).reverse())],
            _ => vec![false, true],
        })
    }

    /// Evaluates an operator that is unknown if either operand is. `expected` returns its results in that
    /// case.
    fn strict(&mut self, left: NodeId, right: NodeId, expected: impl Fn(Case, Case) -> Vec<bool>) -> Cases {
        combine(&self.cases(left), &self.cases(right), |left, right| match left.actual.and(right.actual) {
            Some(_) => INDEPENDENT.to_vec(),
            None => expected(left, right).into_iter().map(Case::unknown).collect(),
        })
    }

    /// Evaluates a function, which is assumed to be blank or false for a blank argument.
    fn function(&mut self, id: NodeId) -> Cases {
        let code = self.code;
        let mut cases = Cases::new();
        let mut may_be_known = true;
        code.visit_parts(id, |part| {
            let argument = self.cases(part);
            may_be_known &= argument.iter().any(|case| case.actual.is_some());
            cases.extend(argument.into_iter().filter(|case| case.actual.is_none()));
        });

        if may_be_known {
            cases.extend(INDEPENDENT);
        }
        cases
    }
}

/// Applies an operator to all pairs of operands.
fn combine<I: IntoIterator<Item = Case>>(
    left: &Cases,
    right: &Cases,
    apply: impl Fn(Case, Case) -> I,
) -> Cases {
    let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right)));
    pairs.flat_map(|(left, right)| apply(left, right)).collect()
}

/// Compares the blank value of a constant's type with that constant.
fn compare_blank(constant: &Scalar<'_>) -> Ordering {
    match constant {
        Scalar::Bool(value) => false.cmp(value),
        Scalar::Text(text) => 0.cmp(&text.len()),
        Scalar::Binary(bytes) => 0.cmp(&bytes.len()),
        number => Scalar::Integer(0).compare(number),
    }
}
