//! Compiles the lookups for earlier events so that a failed one leaves the aggregate unknown, instead of
//! incomplete.

use super::{Checked, Checker, Rows};
use crate::{
    code::{Node, NodeId, Step},
    signatures::Function,
    syntax::{Name, Span},
};

impl Checker<'_> {
    /// Guards the lookups in the filters and the element of an aggregate, if its rows record their action.
    pub(super) fn guard_lookups(&mut self, rows: &mut Rows, span: Span) -> Checked<()> {
        let (entity, history) = (rows.entity, rows.history);
        let table = self.names.entities[entity].histories[history].table;
        let Some((_, column)) = self.action_column.filter(|(events, _)| *events == table) else {
            return Ok(());
        };

        let filters = rows.steps.iter_mut().filter_map(|step| match step {
            Step::Filter(condition) => Some(condition),
            Step::Recent(_) | Step::Session(_) => None,
        });
        for part in filters.chain(&mut rows.element) {
            if self.builder.code.looks_up_row(*part) {
                let text = &self.names.catalog.table(table).columns[column].name;
                let action = self.column(entity, history, Name { text, span }, 0, span)?;
                *part = self.guard(*part, action, span)?;
            }
        }

        Ok(())
    }

    /// Wraps the operands that contain a lookup. Conditions keep their structure, which summaries depend on.
    fn guard(&mut self, id: NodeId, action: NodeId, span: Span) -> Checked<NodeId> {
        let code = &self.builder.code;
        if !code.looks_up_row(id) {
            return Ok(id);
        }

        let kind = code.kind(id);
        let original = code.node(id).clone();
        let mut guard = |operand| self.guard(operand, action, span);
        let node = match original {
            Node::Not(operand) => Node::Not(guard(operand)?),
            Node::Fails(operand) => Node::Fails(guard(operand)?),
            Node::And(left, right) => Node::And(guard(left)?, guard(right)?),
            Node::Or(left, right) => Node::Or(guard(left)?, guard(right)?),
            Node::Compare(operator, left, right) => Node::Compare(operator, guard(left)?, guard(right)?),
            Node::CompareIntegers(operator, left, right) => {
                Node::CompareIntegers(operator, guard(left)?, guard(right)?)
            }
            _ => Node::Call(Function::Guard, [id, action].into()),
        };

        self.node(node, kind, span)
    }
}
