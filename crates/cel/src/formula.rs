//! Standalone expressions over a list of values, which need no stored data and no clock.

use crate::{
    Compiler, ExpressionError, ExpressionId, Fault, Missing, Names, Program, RequiredFields, RuleInputs,
    code::Node, evaluate::NoValue, scalar::Kind,
};
use std::{collections::BTreeSet, ops::RangeInclusive};
use tollgate_schema::{row::RowRef, value::Value};

/// An expression whose result depends only on its variables.
#[derive(Debug)]
pub struct Formula {
    program: Program,
    id: ExpressionId,
    pub kind: Kind,
    /// The indexes of the variables that the source text mentions.
    pub variables: Vec<usize>,
    /// Whether the expression uses `now`, which has no meaningful value in a formula.
    pub reads_clock: bool,
}

impl Formula {
    /// Compiles an expression. `names` must have no entities or lists.
    pub fn new(names: Names<'_>, text: &str) -> Result<Formula, ExpressionError> {
        let mut compiler = Compiler::new(names);
        let id = compiler.value(text)?;
        let program = compiler.finish();
        let code = program.code();

        let mut variables = Vec::new();
        let mut reads_clock = false;
        for node in code.ids() {
            match code.node(node) {
                Node::Variable(index) => variables.push(usize::from(*index)),
                Node::Now => reads_clock = true,
                _ => {}
            }
        }

        Ok(Formula { kind: code.kind(program.roots(id)[0]), program, id, variables, reads_clock })
    }

    /// Returns the result, which is NULL if it is unknown, or `None` if a number overflows.
    pub fn evaluate(&self, values: &[Value]) -> Option<Value> {
        let observations = self.program.observe(values, 0, &NoData);
        match self.program.scope(values, 0, &observations).scalar(self.program.roots(self.id)[0]) {
            Ok(scalar) => Some(scalar.into_value()),
            Err(reason) => (reason != NoValue::Overflow).then_some(Value::Null),
        }
    }

    /// Returns the fault that makes the result unknown, if there is one.
    pub fn fault(&self, values: &[Value], required: &RequiredFields) -> Option<Fault> {
        self.program.fault(self.id, values, 0, &self.program.observe(values, 0, &NoData), required)
    }

    /// Returns the names of the normalizing functions that contribute to the result.
    pub fn normalizers(&self) -> BTreeSet<&'static str> {
        self.program.normalizers_of(self.program.value_node(self.id))
    }

    /// Returns the variable that the result equals, apart from normalization.
    pub fn normalized_variable(&self) -> Option<usize> {
        self.program.normalized_variable(self.program.value_node(self.id))
    }

    /// Returns the subexpression that makes the result unknown, if there is one.
    pub fn missing(&self, values: &[Value]) -> Option<Missing> {
        self.program.value(self.id, values, 0, &self.program.observe(values, 0, &NoData)).err()
    }
}

/// The inputs of an empty database.
pub struct NoData;

impl RuleInputs for NoData {
    fn is_known(&self, _: usize) -> bool {
        false
    }

    fn row(&self, _: usize) -> Option<RowRef<'_>> {
        None
    }

    fn visit_history<'a>(
        &'a self,
        _: usize,
        _: usize,
        _: RangeInclusive<i64>,
        _: impl FnMut(RowRef<'a>) -> bool,
    ) {
    }

    fn is_listed(&self, _: usize, _: &Value) -> bool {
        false
    }
}
