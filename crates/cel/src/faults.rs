//! Finds out whether an expression is unknown through the *fault* of the event itself.
//!
//! Most unknown values are ordinary: a new customer has no average, and an optional field is absent. But if a
//! required field is missing, or a lookup or conversion fails, the event would escape the rule. The analysis
//! needs only the event and its observations, so it gives the same result when a decision is explained.

use crate::{
    Observations, Program, budget,
    code::{Dependency, Node, NodeId, reachable},
    compiler::ExpressionId,
    evaluate::Scope,
    scalar::Scalar,
    signatures::{Family, Function},
    syntax::Operator,
};
use tollgate_schema::value::Value;

/// The fields that an event must have if an expression needs them.
#[derive(Clone, Debug, Default)]
pub struct RequiredFields {
    /// The name of each field, if it is required.
    pub names: Vec<Option<String>>,
    /// The field that holds the key of each entity.
    pub keys: Vec<usize>,
    /// The fields that are declared optional.
    pub optional: Vec<usize>,
}

impl RequiredFields {
    fn name(&self, field: usize) -> Option<&String> {
        self.names.get(field)?.as_ref()
    }

    /// Returns whether the event lacks any required field.
    #[inline]
    pub fn are_missing_from(&self, event: &[Value]) -> bool {
        self.names.iter().zip(event).any(|(name, value)| name.is_some() && value.is_null())
            || self.keys.iter().any(|key| self.name(*key).is_some() && is_blank(&event[*key]))
    }
}

/// Returns whether a value is NULL, or a string of nothing but whitespace. Neither identifies an entity.
#[inline]
pub fn is_blank(value: &Value) -> bool {
    match value {
        Value::Varchar(text) => text.trim_start().is_empty(),
        other => other.is_null(),
    }
}

/// The part of an event that keeps an expression from having a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("{name} is missing")]
    MissingField { field: usize, name: String },
    /// The operation with this source text is undefined for the event's values.
    #[error("{0} has no value")]
    Undefined(String),
}

impl Program {
    /// Returns the fault that makes a condition or value unknown. Returns `None` if it has a value, or would
    /// be unknown even without the event's faults.
    pub fn fault(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
        required: &RequiredFields,
    ) -> Option<Fault> {
        let root = self.root(id);
        if !self.code().info(root).may_be_undefined && !required.are_missing_from(event) {
            return None;
        }

        let analysis = Analysis { program: self, scope: self.scope(event, at_us, observations), required };
        if analysis.has_value(root) { None } else { analysis.fault(root, Some(true)) }
    }
}

struct Analysis<'a> {
    program: &'a Program,
    scope: Scope<'a>,
    required: &'a RequiredFields,
}

impl Analysis<'_> {
    fn has_value(&self, id: NodeId) -> bool {
        budget::charge(self.scope.code.weight(id));
        matches!(self.scope.code.node(id), Node::Resource(_)) || self.scope.scalar(id).is_ok()
    }

    /// Returns the fault of a node without a value. `wanted` is the result that would make the condition
    /// match, or `None` if any result could.
    fn fault(&self, id: NodeId, wanted: Option<bool>) -> Option<Fault> {
        let code = self.scope.code;
        match *code.node(id) {
            Node::Variable(field) => self.missing_field(field.into()),
            Node::Observed(query) => self.fault(code.queries[usize::from(query)], wanted),
            Node::EntityColumn { entity, .. } | Node::Balance { entity, .. } => self.missing_key(entity),
            Node::Aggregate(index) => self.aggregate_fault(id, code.aggregates[index as usize].entity),
            // Only some models need all of their inputs, and this one has no score without them.
            Node::Score(model) => {
                self.first_fault(code.models[model as usize].inputs.iter().map(|input| input.node), None)
            }
            Node::Given(_) => None,
            Node::Not(operand) => self.fault(operand, wanted.map(|wanted| !wanted)),
            Node::Or(left, right) if wanted != Some(false) => self.first_fault([left, right], wanted),
            Node::And(left, right) if wanted != Some(true) => self.first_fault([left, right], wanted),
            Node::Or(..) | Node::And(..) => self.operation_fault(id, wanted),
            Node::Conditional(condition, if_true, if_false) => match self.scope.boolean(condition) {
                Ok(holds) => self.fault(if holds { if_true } else { if_false }, wanted),
                Err(_) => self.fault(condition, None),
            },
            _ => self.operation_fault(id, None),
        }
    }

    fn missing_field(&self, field: usize) -> Option<Fault> {
        self.required.name(field).map(|name| Fault::MissingField { field, name: name.clone() })
    }

    fn missing_key(&self, entity: u16) -> Option<Fault> {
        let key = self.required.keys[usize::from(entity)];
        self.missing_field(key).filter(|_| is_blank(&self.scope.event[key]))
    }

    /// Returns the first fault among nodes of which any one could determine the result.
    fn first_fault(&self, nodes: impl IntoIterator<Item = NodeId>, wanted: Option<bool>) -> Option<Fault> {
        nodes.into_iter().filter(|node| !self.has_value(*node)).find_map(|node| self.fault(node, wanted))
    }

    /// Returns the fault of a node that needs all of its operands. If one is unknown for an ordinary reason,
    /// the others do not matter.
    fn operation_fault(&self, id: NodeId, wanted: Option<bool>) -> Option<Fault> {
        let mut operands = Vec::new();
        self.scope.code.visit_parts(id, |operand| operands.push(operand));

        let unknown = operands.iter().filter(|operand| !self.has_value(**operand));
        let faults = unknown.map(|operand| self.fault(*operand, wanted)).collect::<Option<Vec<_>>>()?;
        faults.into_iter().next().or_else(|| {
            let text = || self.program.source_text(self.scope.code.info(id).origin);
            self.is_undefined_for_event(id, &operands).then(|| Fault::Undefined(text()))
        })
    }

    /// Returns whether the event is the reason that an operation is undefined for its operands.
    fn is_undefined_for_event(&self, id: NodeId, operands: &[NodeId]) -> bool {
        let code = self.scope.code;
        if self.scope.scalar(id).is_err_and(|no_value| no_value.is_overflow()) {
            return false;
        }

        match *code.node(id) {
            // A stored count, deviation or average can be zero for any customer.
            Node::Arithmetic(Operator::Divide | Operator::Remainder, _, divisor) => {
                code.info(divisor).dependency == Dependency::Event
            }
            Node::Call(function, _) if matches!(function.family(), Family::Powers) => {
                code.info(id).dependency == Dependency::Event
            }
            // A string without the requested part is not invalid.
            Node::Call(
                Function::Extract | Function::CharacterAt | Function::Substring | Function::Between,
                _,
            ) => false,
            Node::Call(..) | Node::Arithmetic(..) => {
                code.info(id).dependency != Dependency::History
                    && !operands.iter().any(|operand| self.is_blank_optional(*operand))
            }
            _ => false,
        }
    }

    /// Returns whether a node is a blank string from optional fields, which is another way to omit them.
    fn is_blank_optional(&self, id: NodeId) -> bool {
        let code = self.scope.code;
        let is_required = |node| match *code.node(node) {
            Node::Variable(field) => self.required.name(field.into()).is_some(),
            _ => false,
        };
        let parts = || reachable(vec![id], |node, pending| code.visit_parts(node, |part| pending.push(part)));

        !matches!(code.node(id), Node::Resource(_))
            && matches!(self.scope.scalar(id), Ok(Scalar::Text(text)) if text.trim_start().is_empty())
            && !parts().into_iter().any(is_required)
    }

    /// Returns the fault of the entity's key, or of a value with which the aggregate compares rows.
    fn aggregate_fault(&self, id: NodeId, entity: u16) -> Option<Fault> {
        if is_blank(&self.scope.event[self.required.keys[usize::from(entity)]]) {
            return self.missing_key(entity);
        }

        let code = self.scope.code;
        let depends_on_row = |node| node == id || code.info(node).levels > 0;
        let parts = reachable(vec![id], |node, pending| {
            if depends_on_row(node) && !matches!(code.node(node), Node::Given(_)) {
                code.visit_parts(node, |part| pending.push(part));
            }
        });

        parts.into_iter().find_map(|part| match *code.node(part) {
            Node::Aggregate(index) => self.missing_key(code.aggregates[index as usize].entity),
            _ if depends_on_row(part) => None,
            _ => self.first_fault([part], None),
        })
    }
}
