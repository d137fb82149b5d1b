//! Builds a forest from the parallel attribute lists of a `TreeEnsembleClassifier` or
//! `TreeEnsembleRegressor`.

use super::{
    super::{
        forest::{Children, Comparison, Forest, Node},
        require,
    },
    graph::Operator,
};
use rustc_hash::{FxHashMap, FxHashSet};

/// A map from tree ID and node ID to node index.
type Positions = FxHashMap<(i64, i64), u32>;

/// Builds the operator's forest. `prefix` is the prefix of the leaf attributes: `class` or `target`.
pub(super) fn forest(operator: &Operator<'_>, prefix: &str, inputs: usize) -> Result<Forest, String> {
    let has_doubles = operator.attributes.keys().any(|name| name.ends_with("_as_tensor"));
    require!(!has_doubles, "double precision is not supported; convert the model with FloatTensorType");
    let aggregate = operator.text("aggregate_function", "SUM")?;
    require!(aggregate == "SUM", "aggregate_function {aggregate} is not supported; expected SUM");
    let (modes, thresholds) = (operator.texts("nodes_modes")?, operator.floats("nodes_values"));
    require!(thresholds.len() == modes.len(), "nodes_values and nodes_modes differ in length");
    let list = |name| list(operator, name, modes.len());
    let (trees, features) = (list("nodes_treeids")?, list("nodes_featureids")?);
    let (if_true, if_false) = (list("nodes_truenodeids")?, list("nodes_falsenodeids")?);
    let missing_is_true = operator.integers("nodes_missing_value_tracks_true");
    let positions: Positions = trees.iter().copied().zip(list("nodes_nodeids")?).zip(0..).collect();
    require!(positions.len() == modes.len(), "nodes_nodeids contains a duplicate node");
    let leaves = leaves(operator, prefix, &positions)?;

    let node = |node: usize| {
        let (comparison, is_negated) = match modes[node] {
            "LEAF" => return Node::leaf(leaves[node]),
            "BRANCH_LT" => (Comparison::Less, false),
            "BRANCH_LEQ" => (Comparison::LessOrEqual, false),
            "BRANCH_EQ" => (Comparison::Equal, false),
            "BRANCH_NEQ" => (Comparison::Equal, true),
            "BRANCH_GTE" => (Comparison::GreaterOrEqual, false),
            "BRANCH_GT" => (Comparison::Greater, false),
            other => return Err(format!("node mode {other} is not supported")),
        };
        let yes = position(&positions, trees[node], if_true[node])?;
        let no = position(&positions, trees[node], if_false[node])?;
        // ONNX Runtime treats a missing input as unequal to every threshold.
        let missing = if is_negated || missing_is_true.get(node) == Some(&1) { yes } else { no };
        let (yes, no) = if is_negated { (no, yes) } else { (yes, no) };
        Node::branch(features[node], comparison, thresholds[node], Children { yes, no, missing })
    };
    let nodes = (0..modes.len()).map(node).collect::<Result<_, _>>()?;
    let mut known = FxHashSet::default();
    let roots = (0..trees.len()).filter(|node| known.insert(trees[*node])).collect();
    let base = match operator.floats("base_values")[..] {
        [] => 0.0,
        [base] => base,
        _ => return Err("base_values has more than one value".into()),
    };
    Forest::new(nodes, roots, base.into(), inputs)
}

/// Returns the leaf value of each node, by node index.
fn leaves(operator: &Operator<'_>, prefix: &str, positions: &Positions) -> Result<Vec<f64>, String> {
    let weights = operator.floats(&format!("{prefix}_weights"));
    require!(!weights.is_empty(), "{prefix}_weights is missing");
    let list = |name| list(operator, &format!("{prefix}_{name}"), weights.len());
    require!(
        list("ids")?.iter().all(|id| *id == 0),
        "{prefix}_ids must be 0: only single-output trees are supported"
    );
    let mut leaves = vec![0.0; positions.len()];
    for ((tree, node), weight) in list("treeids")?.into_iter().zip(list("nodeids")?).zip(&weights) {
        leaves[position(positions, tree, node)? as usize] += f64::from(*weight);
    }
    Ok(leaves)
}

fn list(operator: &Operator<'_>, name: &str, length: usize) -> Result<Vec<i64>, String> {
    let list = operator.integers(name);
    require!(list.len() == length, "{name} has {} values instead of {length}", list.len());
    Ok(list)
}

fn position(positions: &Positions, tree: i64, node: i64) -> Result<u32, String> {
    positions.get(&(tree, node)).copied().ok_or_else(|| format!("tree {tree} has no node {node}"))
}
