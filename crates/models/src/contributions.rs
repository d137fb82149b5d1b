//! Attributes a score to the model's inputs, with the most accurate method that the model allows.

use crate::{
    Scorer,
    forest::{Branch, Forest, Node, ONE},
    steps::{Buffer, Operand, Step},
};

/// The operation limit for each method.
const OPERATIONS_MAX: usize = 25_000_000;

/// The number of sample rows that must fit in the operation limit for an estimate to be useful.
const SAMPLED_ROWS_MIN: usize = 8;

/// The depth limit for TreeSHAP, which is recursive.
const DEPTH_MAX: usize = 64;

/// The contribution of each input to one score.
#[derive(Debug)]
pub struct Contributions {
    /// `tree_shap`, `sampled_shapley` or `tree_path`. See `docs/guides/models.md`.
    pub method: &'static str,
    pub values: Vec<f64>,
}

/// The origin of a value in the scoring buffer.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Input(usize),
    /// The outputs of the ensemble at this step.
    Forest(usize),
    Mixed,
}

impl Scorer {
    /// Returns the contributions of encoded inputs, or `None` if no method applies to the model.
    ///
    /// # Panics
    ///
    /// Panics if the number of inputs is wrong.
    pub fn contributions(&self, inputs: &[f64]) -> Option<Contributions> {
        assert_eq!(inputs.len(), self.model.inputs.len());

        let named = |method, values: Vec<f64>| {
            values.iter().all(|value| value.is_finite()).then_some(Contributions { method, values })
        };
        let trees = self.trees(inputs);

        if let Some(trees) = &trees
            && let Some(values) = trees.shap()
            && let Some(contributions) = named("tree_shap", values)
        {
            return Some(contributions);
        }
        if let Some(values) = self.sampled_shapley(inputs)
            && let Some(contributions) = named("sampled_shapley", values)
        {
            return Some(contributions);
        }
        named("tree_path", trees?.path_changes()?)
    }

    /// Turns each sample row into the event, one input at a time in a pseudorandom order, and averages the
    /// changes of the score (Štrumbelj and Kononenko, 2014).
    fn sampled_shapley(&self, inputs: &[f64]) -> Option<Vec<f64>> {
        let count = inputs.len();
        let rows = OPERATIONS_MAX / ((self.model.operations + count) * (count + 1));
        if rows < SAMPLED_ROWS_MIN {
            return None;
        }

        let mut order = Vec::from_iter(0..count);
        let mut random = 1_u64;
        let changes = self.background.iter().take(rows).filter_map(|row| {
            for position in 1..count {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                order.swap(position, (random >> 33) as usize % (position + 1));
            }

            let mut row = row.clone();
            let mut changes = vec![0.0; count];
            let mut before = self.predict(row.iter().copied())?;
            for &input in &order {
                row[input] = inputs[input];
                let after = self.predict(row.iter().copied())?;
                changes[input] = after - before;
                before = after;
            }

            Some(changes)
        });

        let changes: Vec<Vec<f64>> = changes.collect();
        let mean = |input: usize| changes.iter().map(|row| row[input]).sum::<f64>() / changes.len() as f64;
        (!changes.is_empty()).then(|| (0..count).map(mean).collect())
    }

    /// Returns the model's ensemble if the score depends on nothing else, and each of its columns depends on
    /// a single input.
    fn trees(&self, inputs: &[f64]) -> Option<Trees<'_>> {
        let model = &self.model;
        let mut sources: Vec<Source> = (0..inputs.len()).map(Source::Input).collect();
        let source = |sources: &[Source], operand: &Operand| match operand {
            Operand::Slot(slot) => Some(sources[*slot]),
            Operand::Constant(_) => None,
        };

        for (position, (step, _)) in model.steps.iter().enumerate() {
            let operands = step.operands().iter().filter_map(|operand| source(&sources, operand));
            let common = operands.reduce(|left, right| if left == right { left } else { Source::Mixed })?;
            let result = match (step, common) {
                (Step::Forest(..), _) => Source::Forest(position),
                // After a lookup, a greater sum no longer means a greater score.
                (Step::Lookup(..), Source::Forest(_)) => Source::Mixed,
                (_, common) => common,
            };
            sources.extend(std::iter::repeat_n(result, step.width()));
        }

        let Source::Forest(position) = source(&sources, &model.outputs[self.class])? else { return None };
        let (Step::Forest(row, forest), _) = &model.steps[position] else { return None };
        let (output, sign) = match (forest.outputs(), model.outputs.len()) {
            (1, 2) => (0, [-1.0, 1.0][self.class]),
            (sums, classes) if sums == classes => (self.class, 1.0),
            _ => return None,
        };

        let origin = |operand| match source(&sources, operand)? {
            Source::Input(input) => Some(input),
            _ => None,
        };
        let origins = row.iter().map(origin).collect::<Option<_>>()?;

        let mut buffer = Buffer::from(inputs);
        model.run(&mut buffer);
        let row = row.iter().map(|operand| operand.get(&buffer)).collect();
        Some(Trees { forest, row, origins, inputs: inputs.len(), output, sign })
    }
}

/// One output of an ensemble, for one event.
struct Trees<'a> {
    forest: &'a Forest,
    row: Vec<f64>,
    /// The model input from which each element of `row` is computed.
    origins: Vec<usize>,
    inputs: usize,
    output: usize,
    sign: f64,
}

/// The splits on one input along a path.
#[derive(Clone, Copy)]
struct Condition {
    input: usize,
    /// The fraction of the training rows that satisfy the splits.
    share: f64,
    /// Whether the event satisfies them.
    holds: bool,
}

/// The state of a TreeSHAP computation.
struct Traversal {
    path: Vec<Condition>,
    values: Vec<f64>,
    budget: usize,
}

impl Trees<'_> {
    fn leaf(&self, node: &Node) -> f64 {
        let weights = node.weights().iter().filter(|weight| weight.output == self.output);
        weights.map(|weight| self.sign * weight.value as f64 / ONE).sum()
    }

    fn has_covers(&self) -> bool {
        self.forest.covers.len() == self.forest.nodes.len()
    }

    /// Returns the fraction of the training rows for each child, or one half if the file does not record it.
    fn shares(&self, branch: &Branch) -> [f64; 2] {
        let cover =
            |child: u32| if self.has_covers() { self.forest.covers[child as usize].into() } else { 1.0 };
        let [first, second]: [f64; 2] = branch.children.map(cover);
        if first + second > 0.0 { [first, second].map(|cover| cover / (first + second)) } else { [0.5; 2] }
    }

    /// Credits each split on the event's paths with the change of the expected leaf value (Saabas, 2014).
    fn path_changes(&self) -> Option<Vec<f64>> {
        let nodes = &self.forest.nodes;
        let mut means = vec![0.0; nodes.len()];
        let mut values = vec![0.0; self.inputs];
        for position in self.forest.bottom_up().ok()? {
            means[position] = match &nodes[position] {
                Node::Branch(branch) => {
                    let children = branch.children.iter().zip(self.shares(branch));
                    children.map(|(child, share)| means[*child as usize] * share).sum()
                }
                leaf => self.leaf(leaf),
            };
        }

        for mut position in self.forest.roots.iter().copied() {
            while let Node::Branch(branch) = &nodes[position] {
                let child = branch.children[self.forest.side(branch, &self.row)] as usize;
                values[self.origins[branch.input as usize]] += means[child] - means[position];
                position = child;
            }
        }

        Some(values)
    }

    /// Returns the path-dependent TreeSHAP values (Lundberg et al., 2018), unless they cost too much.
    fn shap(&self) -> Option<Vec<f64>> {
        if !self.has_covers() {
            return None;
        }

        let mut traversal =
            Traversal { path: Vec::new(), values: vec![0.0; self.inputs], budget: OPERATIONS_MAX };
        for root in &self.forest.roots {
            self.visit(*root, 0, &mut traversal)?;
        }
        Some(traversal.values)
    }

    fn visit(&self, position: usize, depth: usize, traversal: &mut Traversal) -> Option<()> {
        if depth >= DEPTH_MAX {
            return None;
        }

        let node = &self.forest.nodes[position];
        let length = traversal.path.len();
        traversal.budget = traversal.budget.checked_sub(length + 4)?;

        let Node::Branch(branch) = node else { return traversal.distribute(self.leaf(node)) };
        let input = self.origins[branch.input as usize];
        let taken = self.forest.side(branch, &self.row);
        let index = traversal.path.iter().position(|condition| condition.input == input).unwrap_or(length);
        if index == length {
            traversal.path.push(Condition { input, share: 1.0, holds: true });
        }

        let above = traversal.path[index];
        for (side, share) in self.shares(branch).into_iter().enumerate() {
            traversal.path[index] =
                Condition { input, share: above.share * share, holds: above.holds && side == taken };
            self.visit(branch.children[side] as usize, depth + 1, traversal)?;
        }

        traversal.path[index] = above;
        traversal.path.truncate(length);
        Some(())
    }
}

impl Traversal {
    /// Distributes a leaf's value among the inputs on its path.
    fn distribute(&mut self, leaf: f64) -> Option<()> {
        let length = self.path.len();
        if leaf == 0.0 || self.path.iter().any(|condition| !condition.holds && condition.share == 0.0) {
            return Some(());
        }

        self.budget = self.budget.checked_sub(length * length)?;

        // Coefficient k of the product of all (share + holds * t) is the probability of reaching the leaf,
        // summed over the subsets of k known inputs.
        let mut product = [0.0; DEPTH_MAX];
        product[0] = 1.0;
        for (degree, condition) in self.path.iter().enumerate() {
            for k in (0..=degree).rev() {
                product[k + 1] += product[k] * f64::from(condition.holds);
                product[k] *= condition.share;
            }
        }

        // The Shapley weight of such a subset is k! (length - k - 1)! / length!.
        let mut weights = [1.0 / length as f64; DEPTH_MAX];
        for k in 1..length {
            weights[k] = weights[k - 1] * k as f64 / (length - k) as f64;
        }

        for &Condition { input, share, holds } in &self.path {
            // Divide the product by this input's factor.
            let mut quotient = 0.0;
            let mut sum = 0.0;
            for k in (0..length).rev() {
                quotient = if holds { product[k + 1] - share * quotient } else { product[k] / share };
                sum += quotient * weights[k];
            }

            self.values[input] += leaf * sum * (f64::from(holds) - share);
        }

        Some(())
    }
}
