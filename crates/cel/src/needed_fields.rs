//! Finds the fields, history columns and lookups without which an expression is unknown.

use crate::{
    Program,
    code::{Code, ColumnLocation, Node, NodeId, Reducer, Step},
    compiler::ExpressionId,
    signatures::Function,
};
use std::collections::BTreeSet;
use tollgate_schema::catalog::TableDef;

/// Something that an expression can lack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    /// A field of the event.
    Field(usize),
    /// A column of the innermost history row.
    Column(ColumnLocation),
    /// The result of a lookup whose key comes from a history row.
    PastLookup(NodeId),
}

impl Input {
    fn field(&self) -> Option<usize> {
        match *self {
            Input::Field(field) => Some(field),
            _ => None,
        }
    }
}

type Inputs = BTreeSet<Input>;

/// The inputs that a node requires, and those that must be present if it is true or false.
#[derive(Clone, Default)]
struct Needs {
    needed: Inputs,
    present_if_true: Inputs,
    present_if_false: Inputs,
}

impl Program {
    /// Returns the fields that conditions or values read without the protection of `given` or `coalesce`,
    /// including the keys of the entities that they read. `keys` holds the key field of each entity.
    pub fn fields_needed(&self, ids: impl Iterator<Item = ExpressionId>, keys: &[usize]) -> BTreeSet<usize> {
        let all = all_needs(self.code(), keys);
        ids.flat_map(|id| &all[self.root(id).0 as usize].needed).filter_map(Input::field).collect()
    }

    /// Returns whether any expression uses a field.
    pub fn reads_field(&self, field: usize) -> bool {
        let code = self.code();
        code.ids().any(|id| matches!(*code.node(id), Node::Variable(read) if usize::from(read) == field))
    }

    /// Returns the source text of each sum that loses a row's other columns if `column` is NULL, without a
    /// filter on it. `sources` are the indexes of each entity and its history over `table`.
    pub fn sums_losing_rows(
        &self,
        sources: impl Iterator<Item = (usize, usize)> + Clone,
        table: &TableDef,
        column: usize,
        keys: &[usize],
    ) -> Vec<String> {
        let code = self.code();
        let all = all_needs(code, keys);
        let of = |node: NodeId| &all[node.0 as usize];
        let location = ColumnLocation::new(table.layout.slots[column], table.columns[column].column_type);
        let column = Input::Column(location);

        let is_filtered = |step: &Step| match *step {
            Step::Filter(test) => {
                of(test).needed.contains(&column) || of(test).present_if_true.contains(&column)
            }
            Step::Recent(_) | Step::Session(_) => false,
        };
        let loses_rows = |id: &NodeId| {
            let Node::Aggregate(index) = *code.node(*id) else { return false };
            let sum = &code.aggregates[index as usize];
            let Some(element) = sum.element.filter(|_| sum.reducer == Reducer::Sum) else { return false };

            let needed = &of(element).needed;
            sources.clone().any(|source| source == (sum.entity.into(), sum.history.into()))
                && needed.contains(&column)
                && needed.iter().any(|other| *other != column && matches!(other, Input::Column(_)))
                && !sum.steps.iter().any(is_filtered)
        };

        code.ids().filter(loses_rows).map(|id| self.source_text(code.info(id).origin)).collect()
    }

    /// Returns the source text of each lookup that an aggregate makes for its rows without `given` or
    /// `coalesce`. The aggregate skips the rows whose key is not in the file.
    pub fn lookups_losing_rows(&self) -> BTreeSet<String> {
        let code = self.code();
        let all = all_needs(code, &[]);
        let mut lookups = BTreeSet::new();

        for aggregate in &code.aggregates {
            // A row reaches each part only if the filters before it were true.
            let mut present = Inputs::new();
            aggregate.visit_row_parts(|part| {
                let needs = &all[part.0 as usize];
                for input in needs.needed.difference(&present) {
                    if let Input::PastLookup(lookup) = *input {
                        lookups.insert(self.source_text(code.info(lookup).origin));
                    }
                }
                present.extend(&needs.present_if_true);
            });
        }

        lookups
    }
}

/// Returns the needs of each node. `keys` may be empty if fields do not matter.
fn all_needs(code: &Code, keys: &[usize]) -> Vec<Needs> {
    // Operands precede their nodes.
    let mut all = Vec::new();
    for id in code.ids() {
        all.push(needs_of(code, id, keys, &all));
    }

    all
}

fn needs_of(code: &Code, id: NodeId, keys: &[usize], earlier: &[Needs]) -> Needs {
    let of = |node: NodeId| &earlier[node.0 as usize];
    let key = |entity: u16| Inputs::from_iter(keys.get(usize::from(entity)).copied().map(Input::Field));
    let mut needs = Needs::default();
    code.visit_parts(id, |part| needs.needed.extend(&of(part).needed));

    match *code.node(id) {
        Node::Variable(field) => needs.needed = Inputs::from([Input::Field(field.into())]),
        Node::Column { level: 0, location, .. } => needs.needed = Inputs::from([Input::Column(location)]),
        Node::EntityColumn { entity, .. } | Node::Balance { entity, .. } => needs.needed.extend(key(entity)),
        Node::Aggregate(index) => {
            needs.needed.retain(|input| matches!(input, Input::Field(_)));
            needs.needed.extend(key(code.aggregates[index as usize].entity));
        }
        Node::Call(Function::Lookup, _) if code.info(id).levels > 0 => {
            needs.needed.insert(Input::PastLookup(id));
        }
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
