//! Compiles the lookups of a sum so that a failed one leaves the sum unknown, instead of too low.

use super::{Checked, Checker, Rows};
use crate::{
    code::{Node, NodeId, Step},
    signatures::Function,
    syntax::{Name, Span},
};

/// The lookups in the element of a sum, and the node of a row's action.
struct Summands {
    lookups: Vec<NodeId>,
    action: NodeId,
    span: Span,
}

impl Checker<'_> {
    /// Guards the lookups of `element`, also where a filter repeats them. Other lookups in a filter only
    /// select rows.
    pub(super) fn complete_sum(&mut self, rows: &mut Rows, element: NodeId, span: Span) -> Checked<()> {
        let history = self.names.entities[rows.entity].histories[rows.history].table;
        let Some((table, column)) = self.action_column.filter(|(table, _)| *table == history) else {
            return Ok(());
        };
        let lookups = self.builder.code.row_lookups(element);
        if lookups.is_empty() {
            return Ok(());
        }

        let text = &self.names.catalog.table(table).columns[column].name;
        let action = self.column(rows.entity, rows.history, Name { text, span }, 0, span)?;
        let summands = Summands { lookups, action, span };

        rows.element = Some(self.guard_lookups(element, &summands)?);
        for step in &mut rows.steps {
            if let Step::Filter(condition) = step {
                *condition = self.guard_lookups(*condition, &summands)?;
            }
        }

        Ok(())
    }

    /// Wraps the operands that contain one of the lookups. Conditions keep their structure, which summaries
    /// depend on.
    fn guard_lookups(&mut self, id: NodeId, summands: &Summands) -> Checked<NodeId> {
        let code = &self.builder.code;
        if !code.row_lookups(id).iter().any(|lookup| summands.lookups.contains(lookup)) {
            return Ok(id);
        }

        let kind = code.kind(id);
        let original = code.node(id).clone();
        let mut guard = |operand| self.guard_lookups(operand, summands);
        let node = match original {
            Node::Not(operand) => Node::Not(guard(operand)?),
            Node::And(left, right) => Node::And(guard(left)?, guard(right)?),
            Node::Or(left, right) => Node::Or(guard(left)?, guard(right)?),
            Node::Compare(operator, left, right) => Node::Compare(operator, guard(left)?, guard(right)?),
            Node::CompareIntegers(operator, left, right) => {
                Node::CompareIntegers(operator, guard(left)?, guard(right)?)
            }
            _ => Node::Call(Function::Summand, [id, summands.action].into()),
        };

        self.node(node, kind, summands.span)
    }
}
