//! Tests for the integer representation of decision trees.

use super::super::forest::{Children, Comparison, Forest, Node};
use proptest::{num::f32::ANY, prelude::*};

proptest! {
    #[test]
    fn branch_matches_float_comparison(threshold in ANY, other in ANY, missing in 1..3_u32) {
        prop_assume!(!threshold.is_nan());
        for input in [other, threshold, -threshold, threshold.next_up(), threshold.next_down(), -f32::NAN] {
            for (comparison, holds) in [
                (Comparison::Less, input < threshold),
                (Comparison::LessOrEqual, input <= threshold),
                (Comparison::Equal, input == threshold),
                (Comparison::GreaterOrEqual, input >= threshold),
                (Comparison::Greater, input > threshold),
            ] {
                let branch = Node::branch(0, comparison, threshold, Children { yes: 1, no: 2, missing });
                let nodes = [branch, Node::leaf(1.0), Node::leaf(2.0)].map(Result::unwrap);
                let forest = Forest::new(nodes.to_vec(), vec![0], 0.0, 1).unwrap();
                let leaf = if input.is_nan() { missing } else { 2 - u32::from(holds) };
                prop_assert_eq!(forest.sum(&[input]), leaf as f32, "{} {:?}", input, comparison);
            }
        }
    }
}

#[test]
fn leaf_sum_is_exact_for_mixed_magnitudes() {
    let nodes = [2e9, 2e9, 0.25, -2e9, -2e9].map(|value| Node::leaf(value).unwrap());
    assert_eq!(Forest::new(nodes.to_vec(), (0..5).collect(), 0.5, 1).unwrap().sum(&[0.0]), 0.75);
}

#[test]
fn deep_tree_does_not_overflow_stack() {
    let branch =
        |next| Node::branch(0, Comparison::Less, 0.0, Children { yes: next, no: next, missing: next });
    let nodes = (1..100_000).map(branch).chain([Node::leaf(7.0)]).map(Result::unwrap).collect();
    let forest = Forest::new(nodes, vec![0], 0.0, 1).unwrap();
    assert_eq!((forest.operations, forest.sum(&[1.0])), (100_000, 7.0));
}
