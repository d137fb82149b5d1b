//! Decision trees whose leaves are added up, in integers: the sum is exact in any order, and each comparison
//! comes out as that of the trainer's 32-bit floats does. Knows no file format.

use super::require;
use smallvec::SmallVec;

/// What a leaf of 1 is stored as.
const ONE: f64 = (1_u64 << 32) as f64;

/// The key of a missing input, which no number has.
const MISSING: i32 = i32::MIN;

/// How a branch compares its input with its threshold.
#[derive(Clone, Copy, Debug)]
pub(super) enum Comparison {
    Less,
    LessOrEqual,
    Equal,
    GreaterOrEqual,
    Greater,
}

/// The positions of the nodes that follow a branch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Children {
    pub(super) yes: u32,
    pub(super) no: u32,
    /// One of the other two.
    pub(super) missing: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Node {
    Leaf(i64),
    /// Asks whether the input's key lies from `low` to `high`.
    Branch {
        input: u16,
        low: i32,
        high: i32,
        children: Children,
    },
}

impl Node {
    pub(super) fn leaf(value: f64) -> Result<Node, String> {
        fixed(value).map(Node::Leaf)
    }

    pub(super) fn branch(
        input: i64,
        comparison: Comparison,
        threshold: f32,
        children: Children,
    ) -> Result<Node, String> {
        require!(!threshold.is_nan(), "a threshold is no number");
        let input = u16::try_from(input).map_err(|_| format!("a tree asks for input {input}"))?;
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

fn fixed(value: f64) -> Result<i64, String> {
    require!(
        value.abs() <= 2e9,
        "a leaf or base value of {value:e} is not within ±2e9; train in a larger unit"
    );
    Ok((value * ONE).round() as i64)
}

/// An integer that is ordered as the numbers are. Both zeros have the same.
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
    /// How many nodes one sum visits at most.
    pub(super) operations: usize,
}

impl Forest {
    /// Checks that every way from a root ends in a leaf, and asks for none but so many inputs.
    pub(super) fn new(
        nodes: Vec<Node>,
        roots: Vec<usize>,
        base: f64,
        inputs: usize,
    ) -> Result<Forest, String> {
        require!(!roots.is_empty(), "it has no tree");
        for node in &nodes {
            if let Node::Branch { input, .. } = node {
                require!(
                    usize::from(*input) < inputs,
                    "a tree asks for input {input}, and there are {inputs}"
                );
            }
        }
        let heights = heights(&nodes)?;
        let operations: Option<usize> = roots.iter().map(|root| heights.get(*root)).sum();
        Ok(Forest { nodes, roots, base: fixed(base)?, operations: operations.ok_or("a tree has no node")? })
    }

    /// The base value and a leaf of each tree. An input that is NaN is missing.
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

/// The length of the longest way down from each node. Branches may share a child: that is how a set of
/// categories is written as a chain of equalities.
fn heights(nodes: &[Node]) -> Result<Vec<usize>, String> {
    let mut parents = vec![0_usize; nodes.len()];
    for child in nodes.iter().flat_map(|node| node.children()) {
        *parents.get_mut(child).ok_or("a branch leads to no node")? += 1;
    }
    let mut open: Vec<usize> = (0..nodes.len()).filter(|node| parents[*node] == 0).collect();
    let mut order = Vec::with_capacity(nodes.len());
    while let Some(node) = open.pop() {
        order.push(node);
        for child in nodes[node].children() {
            parents[child] -= 1;
            if parents[child] == 0 {
                open.push(child);
            }
        }
    }
    require!(order.len() == nodes.len(), "the branches of a tree lead in a circle");
    let mut heights = vec![0; nodes.len()];
    for node in order.into_iter().rev() {
        heights[node] = 1 + nodes[node].children().map(|child| heights[child]).max().unwrap_or(0);
    }
    Ok(heights)
}
