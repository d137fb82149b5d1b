//! Decision tree ensembles, evaluated with integer arithmetic. Leaves are fixed-point, so their sum does not
//! depend on order. Splits give the same results as the training library's `f32` comparisons.

use super::require;
use smallvec::SmallVec;

/// The fixed-point representation of 1.
const ONE: f64 = (1_u64 << 32) as f64;

/// The key of a missing input. It differs from the key of every number.
const MISSING: i32 = i32::MIN;

/// The operator that a branch uses to compare its input with its threshold.
#[derive(Clone, Copy, Debug)]
pub(super) enum Comparison {
    Less,
    LessOrEqual,
    Equal,
    GreaterOrEqual,
    Greater,
}

/// The node indexes of a branch's children.
#[derive(Clone, Copy, Debug)]
pub(super) struct Children {
    pub(super) yes: u32,
    pub(super) no: u32,
    /// The child for a missing input, which equals either `yes` or `no`.
    pub(super) missing: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Node {
    Leaf(i64),
    /// A split that tests whether the input's key is in `low..=high`.
    Branch {
        input: u16,
        low: i32,
        high: i32,
        children: Children,
    },
}

impl Node {
    pub(super) fn leaf(value: f64) -> Result<Node, String> {
        to_fixed_point(value).map(Node::Leaf)
    }

    pub(super) fn branch(
        input: i64,
        comparison: Comparison,
        threshold: f32,
        children: Children,
    ) -> Result<Node, String> {
        require!(!threshold.is_nan(), "split threshold is NaN");
        let input = u16::try_from(input).map_err(|_| format!("tree references invalid input {input}"))?;
        let key = key(threshold);
        let (low, high) = match comparison {
            Comparison::Less => (i32::MIN, key - 1),
            Comparison::LessOrEqual => (i32::MIN, key),
            Comparison::Equal => (key, key),
            Comparison::GreaterOrEqual => (key, i32::MAX),
            Comparison::Greater => (key + 1, i32::MAX),
        };
        Ok(Node::Branch { input, low, high, children })
    }

    fn children(self) -> impl Iterator<Item = usize> {
        let children = match self {
            Node::Leaf(_) => None,
            Node::Branch { children: Children { yes, no, missing }, .. } => Some([yes, no, missing]),
        };
        children.into_iter().flatten().map(|child| child as usize)
    }
}

fn to_fixed_point(value: f64) -> Result<i64, String> {
    require!(
        value.abs() <= 2e9,
        "leaf or base value {value:e} is outside the range ±2e9; scale the target to a larger unit"
    );
    Ok((value * ONE).round() as i64)
}

/// Maps a float to an order-preserving integer key. `0.0` and `-0.0` have the same key.
fn key(number: f32) -> i32 {
    let magnitude = number.abs().to_bits() as i32;
    match (number.is_nan(), number.is_sign_negative()) {
        (true, _) => MISSING,
        (false, true) => -magnitude,
        (false, false) => magnitude,
    }
}

#[derive(Debug)]
pub(super) struct Forest {
    nodes: Vec<Node>,
    roots: Vec<usize>,
    base: i64,
    /// The maximum number of nodes that one evaluation visits.
    pub(super) operations: usize,
}

impl Forest {
    /// Builds a forest, validating that every path ends in a leaf and every input index is below `inputs`.
    pub(super) fn new(
        nodes: Vec<Node>,
        roots: Vec<usize>,
        base: f64,
        inputs: usize,
    ) -> Result<Forest, String> {
        require!(!roots.is_empty(), "model has no trees");
        for node in &nodes {
            if let Node::Branch { input, .. } = node {
                require!(
                    usize::from(*input) < inputs,
                    "tree references input {input}, but the model has only {inputs} inputs"
                );
            }
        }
        let heights = heights(&nodes)?;
        let operations: Option<usize> = roots.iter().map(|root| heights.get(*root)).sum();
        Ok(Forest {
            nodes,
            roots,
            base: to_fixed_point(base)?,
            operations: operations.ok_or("tree has no nodes")?,
        })
    }

    /// Returns the base value plus the selected leaf of each tree. A NaN input counts as missing.
    pub(super) fn sum(&self, inputs: &[f32]) -> f32 {
        let keys: SmallVec<[i32; 128]> = inputs.iter().copied().map(key).collect();
        let leaves: i128 = self.roots.iter().map(|root| i128::from(self.leaf(*root, &keys))).sum();
        ((leaves + i128::from(self.base)) as f64 / ONE) as f32
    }

    fn leaf(&self, mut position: usize, keys: &[i32]) -> i64 {
        loop {
            match self.nodes[position] {
                Node::Leaf(value) => return value,
                Node::Branch { input, low, high, children } => {
                    position = match keys[usize::from(input)] {
                        MISSING => children.missing,
                        key if (low..=high).contains(&key) => children.yes,
                        _ => children.no,
                    } as usize;
                }
            }
        }
    }
}

/// Returns the length of the longest path from each node to a leaf. Branches may share a child, because
/// converters encode a categorical split as a chain of equality tests.
fn heights(nodes: &[Node]) -> Result<Vec<usize>, String> {
    let mut parents = vec![0_usize; nodes.len()];
    for child in nodes.iter().flat_map(|node| node.children()) {
        *parents.get_mut(child).ok_or("branch references a nonexistent node")? += 1;
    }
    let mut ready: Vec<usize> = (0..nodes.len()).filter(|node| parents[*node] == 0).collect();
    let mut order = Vec::with_capacity(nodes.len());
    while let Some(node) = ready.pop() {
        order.push(node);
        for child in nodes[node].children() {
            parents[child] -= 1;
            if parents[child] == 0 {
                ready.push(child);
            }
        }
    }
    require!(order.len() == nodes.len(), "tree contains a cycle");
    let mut heights = vec![0; nodes.len()];
    for node in order.into_iter().rev() {
        heights[node] = 1 + nodes[node].children().map(|child| heights[child]).max().unwrap_or(0);
    }
    Ok(heights)
}
