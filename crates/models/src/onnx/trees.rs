//! Builds a forest from the parallel attribute lists of a `TreeEnsembleClassifier` or
//! `TreeEnsembleRegressor`.

use super::graph::Operator;
use crate::{
    forest::{Branch, Forest, NODES_MAX, Node, Test, Weight},
    require,
    steps::Model,
};

/// The tree ID, node ID and index of every node, in ascending order.
struct Positions(Vec<(i64, i64, u32)>);

impl Positions {
    fn get(&self, tree: i64, node: i64) -> Result<u32, String> {
        let found = self.0.binary_search_by_key(&(tree, node), |&(tree, node, _)| (tree, node));
        found.map(|index| self.0[index].2).map_err(|_| format!("tree {tree} has no node {node}"))
    }
}

fn list(operator: &Operator<'_>, name: &str, length: usize) -> Result<Vec<i64>, String> {
    let list = operator.integers(name)?;
    require!(list.len() == length, "{name} has {} values instead of {length}", list.len());
    Ok(list)
}

/// Returns the forest of an operator with `width` classes or targets, and whether any leaf is negative.
pub(super) fn forest(
    operator: &Operator<'_>,
    width: usize,
    model: &mut Model,
) -> Result<(Forest, bool), String> {
    let (mut nodes, positions) = nodes(operator, model)?;
    let trees = positions.0.chunk_by(|left, right| left.0 == right.0);
    let roots: Vec<usize> = trees.filter_map(|tree| tree.iter().map(|node| node.2 as usize).min()).collect();
    let divisor = match operator.text("aggregate_function", "SUM")? {
        "SUM" => 1.0,
        "AVERAGE" => roots.len() as f64,
        other => {
            return Err(format!("aggregate_function {other:.40} is not supported; expected SUM or AVERAGE"));
        }
    };

    let prefix = if operator.kind.ends_with("Classifier") { "class" } else { "target" };
    let mut leaves = leaves(operator, prefix, &positions, model)?;

    // A binary classifier can have leaves for only one class, which are those of the second.
    let is_single = prefix == "class" && width == 2 && leaves.iter().all(|leaf| leaf.1 == leaves[0].1);
    leaves.sort_by_key(|leaf| (leaf.0, leaf.1));
    for entries in leaves.chunk_by(|left, right| left.0 == right.0) {
        let weights = entries.chunk_by(|left, right| left.1 == right.1).map(|parts| {
            let output = if is_single { 0 } else { parts[0].1 as usize };
            Weight::new(output, parts.iter().map(|part| part.2).sum::<f64>() / divisor)
        });
        let weights: Box<[Weight]> = weights.collect::<Result<_, _>>()?;
        if let node @ Node::VectorLeaf(_) = &mut nodes[entries[0].0 as usize] {
            *node = if let [weight] = *weights { Node::Leaf(weight) } else { Node::VectorLeaf(weights) };
        }
    }

    let bases = operator.floats("base_values", model)?;
    let bases = match bases.len() {
        0 => &[0.0],
        2 if is_single => &bases[1..],
        _ => &bases[..],
    };

    let mut forest = Forest::new(if is_single { 1 } else { width }, bases)?;
    forest.nodes = nodes;
    forest.roots = roots;
    Ok((forest, leaves.iter().any(|leaf| leaf.2 < 0.0)))
}

/// Returns the nodes, with leaves that have no weights yet.
fn nodes(operator: &Operator<'_>, model: &mut Model) -> Result<(Vec<Node>, Positions), String> {
    let thresholds = operator.floats("nodes_values", model)?;
    let count = thresholds.len();
    require!(count <= NODES_MAX, "model has more than {NODES_MAX} nodes; train a smaller model");
    require!(
        operator.strings("nodes_modes").count() == count,
        "nodes_values and nodes_modes differ in length"
    );

    let list = |name| list(operator, name, count);
    let trees = list("nodes_treeids")?;
    let ids = trees.iter().zip(list("nodes_nodeids")?).zip(0..);
    let mut positions = Positions(ids.map(|((tree, node), index)| (*tree, node, index)).collect());
    positions.0.sort_unstable();
    require!(
        positions.0.is_sorted_by(|left, right| (left.0, left.1) < (right.0, right.1)),
        "nodes_nodeids contains a duplicate node"
    );

    let inputs = list("nodes_featureids")?;
    let if_true = list("nodes_truenodeids")?;
    let if_false = list("nodes_falsenodeids")?;
    let missing_is_true = operator.integers("nodes_missing_value_tracks_true")?;
    let node = |(node, mode): (usize, &[u8])| {
        let (test, is_negated) = match mode {
            b"LEAF" => return Ok(Node::VectorLeaf(Box::default())),
            b"BRANCH_LT" => (Test::Less, false),
            b"BRANCH_LEQ" => (Test::AtMost, false),
            b"BRANCH_EQ" => (Test::Equal, false),
            b"BRANCH_NEQ" => (Test::Equal, true),
            b"BRANCH_GTE" => (Test::Less, true),
            b"BRANCH_GT" => (Test::AtMost, true),
            _ => return Err(format!("node {node} has an unsupported mode")),
        };

        let yes = positions.get(trees[node], if_true[node])?;
        let no = positions.get(trees[node], if_false[node])?;

        // ONNX Runtime treats a missing input as unequal to every threshold.
        let is_true = mode == b"BRANCH_NEQ" || missing_is_true.get(node) == Some(&1);
        Ok(Node::Branch(Branch {
            input: inputs[node].try_into().unwrap_or(u32::MAX),
            test,
            threshold: thresholds[node],
            children: if is_negated { [no, yes] } else { [yes, no] },
            missing_passes: is_true != is_negated,
        }))
    };

    Ok((operator.strings("nodes_modes").enumerate().map(node).collect::<Result<_, _>>()?, positions))
}

/// Returns the node index, output and value of each leaf weight.
fn leaves(
    operator: &Operator<'_>,
    prefix: &str,
    positions: &Positions,
    model: &mut Model,
) -> Result<Vec<(u32, u32, f64)>, String> {
    let weights = operator.floats(&format!("{prefix}_weights"), model)?;
    require!(!weights.is_empty(), "{prefix}_weights is missing");

    let list = |name| list(operator, &format!("{prefix}_{name}"), weights.len());
    let trees = list("treeids")?;
    let nodes = list("nodeids")?;
    let outputs = list("ids")?;
    let leaf = |index: usize| {
        Ok((
            positions.get(trees[index], nodes[index])?,
            outputs[index].try_into().unwrap_or(u32::MAX),
            weights[index],
        ))
    };

    (0..weights.len()).map(leaf).collect()
}
