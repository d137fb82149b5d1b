//! Tests of tree ensembles with extreme shapes and values.

use super::scorer;
use crate::{
    Model, Scorer,
    forest::{Branch, Forest, Node, Test, Weight},
    steps::{Link, Precision, Step},
};

fn leaf(value: f64) -> Node {
    Node::Leaf(Weight::new(0, value).unwrap())
}

fn branch(children: [u32; 2]) -> Node {
    Node::Branch(Branch { input: 0, test: Test::Less, threshold: 0.0, children, missing_passes: true })
}

fn ensemble(nodes: Vec<Node>, roots: Vec<usize>) -> Scorer {
    let (mut model, row) = Model::new(1, Precision::Single).unwrap();
    let mut forest = Forest::new(1, &[0.5]).unwrap();
    forest.covers = vec![1.0; nodes.len()];
    forest.nodes = nodes;
    forest.roots = roots;

    let sums = model.push(Step::Forest(row, forest.into())).unwrap();
    scorer(model.finish(sums, Link::Identity).unwrap())
}

#[test]
fn leaf_sum_is_exact_for_mixed_magnitudes() {
    let nodes = [2e9, 2e9, 0.25, -2e9, -2e9].map(leaf);
    assert_eq!(ensemble(nodes.into(), (0..5).collect()).score([0.0]), Some(750_000));
}

#[test]
fn deep_tree_with_exponentially_many_paths_is_explained_by_its_path() {
    for depth in [50, 100_000] {
        let end = [branch([depth, depth + 1]), leaf(0.0), leaf(8.0)];
        let scorer = ensemble((1..depth).map(|next| branch([next; 2])).chain(end).collect(), vec![0]);
        assert_eq!((scorer.model.operations, scorer.score([1.0])), (depth as usize + 2, Some(8_500_000)));
        let found = scorer.contributions(&[1.0]).unwrap();
        assert_eq!((found.method, found.values), ("tree_path", vec![4.0]));
    }
}
