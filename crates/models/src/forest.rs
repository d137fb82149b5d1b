//! Decision tree ensembles. Leaves are fixed-point, so their sum does not depend on order.

use crate::require;
use smallvec::SmallVec;

/// The fixed-point representation of 1.
pub(crate) const ONE: f64 = (1_u64 << 32) as f64;

/// The node limit of an ensemble. Files that training libraries write reach the size limit first.
pub(crate) const NODES_MAX: usize = 2_500_000;

pub(crate) const TREES_MAX: usize = 100_000;

pub(crate) const CLASSES_MAX: usize = 256;

/// The number of trees that are descended together. Each step waits for a load from memory, and the processor
/// can overlap those of different trees.
const INTERLEAVED_TREES: usize = 8;

/// The condition under which a branch selects its first child.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Test {
    Less,
    AtMost,
    /// Like `AtMost`, but zero counts as missing.
    NonzeroAtMost,
    Equal,
    /// The input is in the category set whose index is the threshold.
    InSet,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Branch {
    pub(crate) input: u32,
    pub(crate) test: Test,
    pub(crate) threshold: f64,
    /// The indexes of the nodes for inputs that pass and fail the test.
    pub(crate) children: [u32; 2],
    pub(crate) missing_passes: bool,
}

/// A fixed-point value that a leaf adds to one of the ensemble's outputs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weight {
    pub(crate) output: usize,
    pub(crate) value: i64,
}

impl Weight {
    pub(crate) fn new(output: usize, value: f64) -> Result<Weight, String> {
        require!(
            value.abs() <= 2e9,
            "leaf or base value {value:e} is outside the range ±2e9; scale the target to a larger unit"
        );
        Ok(Weight { output, value: (value * ONE).round() as i64 })
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Branch(Branch),
    Leaf(Weight),
    /// A leaf that does not have exactly one weight.
    VectorLeaf(Box<[Weight]>),
}

impl Node {
    fn children(&self) -> &[u32] {
        if let Node::Branch(branch) = self { &branch.children } else { &[] }
    }

    pub(crate) fn weights(&self) -> &[Weight] {
        match self {
            Node::Branch(_) => &[],
            Node::Leaf(weight) => std::slice::from_ref(weight),
            Node::VectorLeaf(weights) => weights,
        }
    }
}

/// A sparse bit set of category codes: 32-bit words with their indexes, in ascending order.
pub(crate) type CategorySet = Box<[(u32, u32)]>;

#[derive(Debug, Default)]
pub(crate) struct Forest {
    pub(crate) nodes: Vec<Node>,
    pub(crate) roots: Vec<usize>,
    pub(crate) sets: Vec<CategorySet>,
    /// The weight of the training rows that reached each node. It is ignored unless every node has one.
    pub(crate) covers: Vec<f32>,
    /// The initial value of each output.
    bases: Vec<i128>,
}

impl Forest {
    /// Returns a forest without trees. A single base value applies to all outputs.
    pub(crate) fn new(outputs: usize, bases: &[f64]) -> Result<Forest, String> {
        require!(
            (1..=CLASSES_MAX).contains(&outputs),
            "model has {outputs} outputs; expected 1 to {CLASSES_MAX}"
        );
        require!(
            [1, outputs].contains(&bases.len()),
            "found {} base values for {outputs} outputs",
            bases.len()
        );

        let bases = bases.iter().cycle().take(outputs).map(|base| Ok(Weight::new(0, *base)?.value.into()));
        Ok(Forest { bases: bases.collect::<Result<_, String>>()?, ..Forest::default() })
    }

    pub(crate) fn outputs(&self) -> usize {
        self.bases.len()
    }

    /// Starts a tree of `count` nodes, and returns the index of its root.
    pub(crate) fn begin_tree(&mut self, count: usize) -> Result<usize, String> {
        let root = self.nodes.len();
        require!(root + count <= NODES_MAX, "model has more than {NODES_MAX} nodes; train a smaller model");
        self.roots.push(root);
        Ok(root)
    }

    /// Checks that every path ends in a leaf and every index is valid. Returns the maximum number of
    /// operations per evaluation.
    pub(crate) fn validate(&self, inputs: usize) -> Result<usize, String> {
        require!(!self.roots.is_empty(), "model has no trees");
        let mut costs = vec![0; self.nodes.len()];
        for position in self.bottom_up()? {
            let node = &self.nodes[position];
            if let Node::Branch(Branch { input, test, threshold, .. }) = *node {
                require!(
                    (input as usize) < inputs,
                    "tree references input {input}, but the model has only {inputs} inputs"
                );
                require!(!threshold.is_nan(), "split threshold is NaN");
                require!(
                    test != Test::InSet || (threshold as usize) < self.sets.len(),
                    "split has no categories"
                );
            }

            require!(
                node.weights().iter().all(|weight| weight.output < self.outputs()),
                "leaf has an unknown class"
            );
            let below = node.children().iter().map(|child| costs[*child as usize]).max();
            costs[position] = below.unwrap_or(0) + node.weights().len().max(1);
        }

        let total: Option<usize> = self.roots.iter().map(|root| costs.get(*root)).sum();
        Ok(total.ok_or("tree has no nodes")?)
    }

    /// Returns the node indexes with children before their parents. Branches may share a child, because
    /// converters encode a categorical split as a chain of equality tests.
    pub(crate) fn bottom_up(&self) -> Result<Vec<usize>, String> {
        let mut parents = vec![0_u32; self.nodes.len()];
        for child in self.nodes.iter().flat_map(Node::children) {
            *parents.get_mut(*child as usize).ok_or("branch references a nonexistent node")? += 1;
        }

        let mut ready: Vec<usize> = (0..parents.len()).filter(|node| parents[*node] == 0).collect();
        let mut order = Vec::with_capacity(parents.len());
        while let Some(node) = ready.pop() {
            order.push(node);
            for child in self.nodes[node].children().iter().map(|child| *child as usize) {
                parents[child] -= 1;
                if parents[child] == 0 {
                    ready.push(child);
                }
            }
        }

        require!(order.len() == parents.len(), "tree contains a cycle");
        order.reverse();
        Ok(order)
    }

    /// Returns each output's base value plus the selected leaves. A NaN input counts as missing.
    pub(crate) fn sums(&self, inputs: &[f64]) -> impl Iterator<Item = f64> + use<> {
        let mut sums = SmallVec::<i128, 4>::from(self.bases.as_slice());
        let totals = sums.as_mut_slice();
        let mut add = |leaves: &[&Node]| {
            for weight in leaves.iter().flat_map(|leaf| leaf.weights()) {
                totals[weight.output] += i128::from(weight.value);
            }
        };

        let (groups, rest) = self.roots.as_chunks::<INTERLEAVED_TREES>();
        for roots in groups {
            add(&self.leaves(*roots, inputs));
        }
        for root in rest {
            add(&self.leaves([*root], inputs));
        }

        sums.into_iter().map(|sum| sum as f64 / ONE)
    }

    /// Returns the selected leaf of each tree.
    #[inline(always)]
    fn leaves<const TREES: usize>(&self, roots: [usize; TREES], inputs: &[f64]) -> [&Node; TREES] {
        let mut nodes = roots.map(|root| &self.nodes[root]);
        let mut is_descending = true;

        while std::mem::take(&mut is_descending) {
            for node in &mut nodes {
                if let Node::Branch(branch) = *node {
                    *node = &self.nodes[branch.children[self.side(branch, inputs)] as usize];
                    is_descending = true;
                }
            }
        }

        nodes
    }

    /// Returns the position of the selected child.
    #[inline(always)]
    pub(crate) fn side(&self, branch: &Branch, inputs: &[f64]) -> usize {
        let input = inputs[branch.input as usize];
        let passes = match branch.test {
            _ if input.is_nan() => branch.missing_passes,
            Test::Less => input < branch.threshold,
            Test::AtMost => input <= branch.threshold,
            _ => self.passes_other_test(branch, input),
        };

        usize::from(!passes)
    }

    // A separate function keeps a jump table out of the loop over ordinary splits.
    #[inline(never)]
    fn passes_other_test(&self, branch: &Branch, input: f64) -> bool {
        match branch.test {
            Test::Equal => input == branch.threshold,
            Test::InSet => {
                let set = &self.sets[branch.threshold as usize];
                let code = input as u32;
                let word = set.binary_search_by_key(&(code / 32), |(index, _)| *index);
                input >= 0.0 && word.is_ok_and(|word| set[word].1 & (1 << (code % 32)) != 0)
            }
            // This is LightGBM's definition of zero.
            _ if input.abs() <= f64::from(1e-35_f32) => branch.missing_passes,
            _ => input <= branch.threshold,
        }
    }
}
