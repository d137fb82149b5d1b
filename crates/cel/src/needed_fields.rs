//! Finds the fields without which an expression is unknown.

use crate::{
    Program,
    code::{Code, Node, NodeId},
    compiler::ExpressionId,
};
use std::collections::BTreeSet;

type Fields = BTreeSet<usize>;

/// What one node needs from the event, and what its result proves about the event.
#[derive(Clone, Default)]
struct Needs {
    needed: Fields,
    present_if_true: Fields,
    present_if_false: Fields,
}

impl Program {
    /// Returns the fields that conditions or values read without the protection of `given` or `coalesce`,
    /// including the keys of the entities that they read. `keys` holds the key field of each entity.
    pub fn fields_needed(&self, ids: impl Iterator<Item = ExpressionId>, keys: &[usize]) -> BTreeSet<usize> {
        // Operands precede their nodes.
        let mut all = Vec::new();
        for id in self.code().ids() {
            all.push(needs_of(self.code(), id, keys, &all));
        }

        ids.flat_map(|id| &all[self.root(id).0 as usize].needed).copied().collect()
    }
}

fn needs_of(code: &Code, id: NodeId, keys: &[usize], earlier: &[Needs]) -> Needs {
    let of = |node: NodeId| &earlier[node.0 as usize];
    let key = |entity: u16| Fields::from([keys[usize::from(entity)]]);
    let mut needs = Needs::default();
    code.visit_parts(id, |part| needs.needed.extend(&of(part).needed));

    match *code.node(id) {
        Node::Variable(field) => needs.needed = Fields::from([field.into()]),
        Node::EntityColumn { entity, .. } | Node::Balance { entity, .. } => needs.needed.extend(key(entity)),
        Node::Aggregate(index) => needs.needed.extend(key(code.aggregates[index as usize].entity)),
        Node::Observed(query) => return of(code.queries[usize::from(query)]).clone(),
        Node::Known(entity) => needs.present_if_true = key(entity),
        Node::Given(_) => needs.present_if_true = std::mem::take(&mut needs.needed),
        Node::Not(operand) => {
            needs.present_if_true.clone_from(&of(operand).present_if_false);
            needs.present_if_false.clone_from(&of(operand).present_if_true);
        }
        Node::And(left, right) => {
            needs.present_if_true = &of(left).present_if_true | &of(right).present_if_true;
            needs.needed = &needs.needed - &needs.present_if_true;
        }
        Node::Or(left, right) => {
            needs.present_if_false = &of(left).present_if_false | &of(right).present_if_false;
            needs.needed = &needs.needed - &needs.present_if_false;
        }
        Node::Conditional(condition, if_true, if_false) => {
            let condition = of(condition);
            needs.needed.clone_from(&condition.needed);
            needs.needed.extend(&of(if_true).needed - &condition.present_if_true);
            needs.needed.extend(&of(if_false).needed - &condition.present_if_false);
        }
        _ => {}
    }

    needs
}
