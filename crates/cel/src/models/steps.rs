//! The format-independent representation of a model. Scoring starts with a buffer that holds the inputs, and
//! each step appends its outputs. The last value is the score. NaN represents a missing value.
//!
//! Scores are bit-identical on all machines: IEEE 754 operations run in a fixed order, and `exp` and `tanh`
//! come from the `libm` crate instead of the system library.

use super::{forest::Forest, require};
use smallvec::SmallVec;
use tollgate_schema::value::Decimal;

/// The input limit, which also bounds the size of an explanation.
const INPUTS_MAX: usize = 1024;

/// The limit on comparisons and multiplications per score. Scoring blocks the partition.
const OPERATIONS_MAX: usize = 250_000;

/// A non-empty range of the scoring buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vector {
    start: usize,
    pub(super) width: usize,
}

impl Vector {
    fn slice(self, numbers: &[f32]) -> &[f32] {
        &numbers[self.start..][..self.width]
    }
}

#[derive(Debug)]
pub(super) enum Step {
    Constant(Vec<f32>),
    Forest(Vector, Forest),
    /// A matrix-vector product. The weights are in row-major order, with one row per output.
    Dense(Vector, Vec<f32>),
    Unary(Vector, fn(f32) -> f32),
    /// An element-wise operation. An operand of width 1 is broadcast.
    Binary(Vector, Vector, fn(f32, f32) -> f32),
    /// A left-to-right reduction to a single value.
    Fold(Vector, fn(f32, f32) -> f32),
    Concat(Vec<Vector>),
}

pub(super) fn logistic(margin: f32) -> f32 {
    (1.0 / (1.0 + libm::exp(-f64::from(margin)))) as f32
}

/// A validated model that is ready for scoring.
#[derive(Debug)]
pub struct Model {
    /// The number of inputs.
    pub inputs: usize,
    /// The feature names used in training. Empty if the file has none.
    pub input_names: Vec<String>,
    /// The maximum number of operations per score.
    pub(crate) operations: usize,
    steps: Vec<(Step, Vector)>,
    /// The length of the scoring buffer.
    length: usize,
}

impl Model {
    /// Returns an empty model and the vector that holds its inputs.
    pub(super) fn new(inputs: usize) -> Result<(Model, Vector), String> {
        require!((1..=INPUTS_MAX).contains(&inputs), "model has {inputs} inputs; expected 1 to {INPUTS_MAX}");
        let model =
            Model { inputs, input_names: Vec::new(), operations: 0, steps: Vec::new(), length: inputs };
        Ok((model, Vector { start: 0, width: inputs }))
    }

    /// Validates and appends a step. Returns its output vector.
    pub(super) fn push(&mut self, step: Step) -> Result<Vector, String> {
        let (width, operations) = match &step {
            Step::Constant(numbers) => (numbers.len(), 0),
            Step::Forest(input, forest) => (1, input.width + forest.operations),
            Step::Dense(Vector { width, .. }, weights) => {
                let count = weights.len();
                require!(
                    count.is_multiple_of(*width),
                    "weight count {count} is not a multiple of the input width {width}"
                );
                (count / width, count)
            }
            Step::Unary(input, _) => (input.width, 0),
            Step::Binary(Vector { width: left, .. }, Vector { width: right, .. }, _) => {
                require!(
                    left == right || *left.min(right) == 1,
                    "operand widths {left} and {right} do not match"
                );
                (*left.max(right), 0)
            }
            Step::Fold(input, _) => (1, input.width),
            Step::Concat(parts) => (parts.iter().map(|part| part.width).sum(), 0),
        };
        require!(width > 0, "vector is missing or empty");
        if let Step::Constant(numbers) | Step::Dense(_, numbers) = &step {
            require!(numbers.iter().all(|number| number.is_finite()), "weight is infinite or NaN");
        }
        self.operations += operations.max(width);
        require!(
            self.operations <= OPERATIONS_MAX,
            "model needs more than {OPERATIONS_MAX} operations per score; train a smaller model"
        );
        let result = Vector { start: self.length, width };
        self.length += width;
        self.steps.push((step, result));
        Ok(result)
    }

    /// Returns the score rounded to six decimal places, which is about the precision of an `f32` probability.
    /// The score is clamped to ±10^12 so that a huge input cannot disable a rule.
    ///
    /// Returns `None` if the result is NaN, because the model cannot handle a missing input or because
    /// infinities canceled out.
    pub(crate) fn score(&self, inputs: impl Iterator<Item = Option<f32>>) -> Option<Decimal> {
        let mut numbers: SmallVec<[f32; 128]> = SmallVec::from_elem(f32::NAN, self.length);
        fill(&mut numbers[..self.inputs], inputs.map(|input| input.unwrap_or(f32::NAN)));
        for (step, result) in &self.steps {
            let (computed, remaining) = numbers.split_at_mut(result.start);
            step.compute(computed, &mut remaining[..result.width]);
        }
        let millionths = (f64::from(*numbers.last()?) * 1e6).round();
        (!millionths.is_nan()).then(|| Decimal::new(millionths.clamp(-1e18, 1e18) as i64, 6))
    }
}

impl Step {
    fn compute(&self, computed: &[f32], result: &mut [f32]) {
        let numbers = |vector: &Vector| vector.slice(computed).iter().copied();
        match self {
            Step::Constant(constant) => result.copy_from_slice(constant),
            Step::Forest(input, forest) => result[0] = forest.sum(input.slice(computed)),
            Step::Dense(input, weights) => {
                let product = |(number, weight): (f32, &f32)| f64::from(number) * f64::from(*weight);
                let sum = |row: &[f32]| numbers(input).zip(row).map(product).sum::<f64>() as f32;
                fill(result, weights.chunks(input.width).map(sum));
            }
            Step::Unary(input, function) => fill(result, numbers(input).map(function)),
            Step::Binary(left, right, function) => {
                let pairs = numbers(left).cycle().zip(numbers(right).cycle());
                fill(result, pairs.map(|(left, right)| function(left, right)));
            }
            Step::Fold(input, function) => fill(result, numbers(input).reduce(function)),
            Step::Concat(parts) => fill(result, parts.iter().flat_map(numbers)),
        }
    }
}

fn fill(slots: &mut [f32], numbers: impl IntoIterator<Item = f32>) {
    slots.iter_mut().zip(numbers).for_each(|(slot, number)| *slot = number);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_score_is_clamped() {
        let (mut model, inputs) = Model::new(1).unwrap();
        model.push(Step::Dense(inputs, [1e9].into())).unwrap();
        let scores = [Some(1e9), Some(f32::MIN), None].map(|input| model.score([input].into_iter()));
        assert_eq!(
            scores,
            [Some(1), Some(-1), None].map(|sign| Some(Decimal::new(sign? * 10_i64.pow(12), 0)))
        );
    }
}
