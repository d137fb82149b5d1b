//! A model as it is computed: a list of numbers that begins with the inputs, and steps that each append to
//! it. The last number is the score, and NaN is a missing one. Knows no file format.
//!
//! Every machine gets the same bits: IEEE 754 fixes the result of each arithmetic operation, their order is
//! fixed here, and `exp` and `tanh` are those of the crate `libm`, not the system's.

use super::{forest::Forest, require};
use smallvec::SmallVec;
use tollgate_schema::value::Decimal;

/// An explanation lists every input.
const INPUTS_MAX: usize = 1024;

/// Comparisons and multiplications for one score, during which the partition does nothing else.
const OPERATIONS_MAX: usize = 250_000;

/// Numbers that lie side by side in the list; at least one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vector {
    start: usize,
    pub(super) width: usize,
}

impl Vector {
    fn of(self, numbers: &[f32]) -> &[f32] {
        &numbers[self.start..][..self.width]
    }
}

#[derive(Debug)]
pub(super) enum Step {
    Constant(Vec<f32>),
    Forest(Vector, Forest),
    /// A weighted sum for each row of weights, which is as wide as the vector.
    Dense(Vector, Vec<f32>),
    Unary(Vector, fn(f32) -> f32),
    /// A side that is a single number goes with each of the other.
    Binary(Vector, Vector, fn(f32, f32) -> f32),
    /// One number of all, from the first to the last.
    Fold(Vector, fn(f32, f32) -> f32),
    Concat(Vec<Vector>),
}

pub(super) fn logistic(margin: f32) -> f32 {
    (1.0 / (1.0 + libm::exp(-f64::from(margin)))) as f32
}

#[derive(Debug)]
pub struct Model {
    pub inputs: usize,
    /// What the inputs were called in training. Empty if the file does not say.
    pub input_names: Vec<String>,
    /// How many one score takes at most.
    pub(crate) operations: usize,
    steps: Vec<(Step, Vector)>,
    /// How long the list is after the last step.
    length: usize,
}

impl Model {
    /// A model without a step, and its inputs.
    pub(super) fn new(inputs: usize) -> Result<(Model, Vector), String> {
        require!((1..=INPUTS_MAX).contains(&inputs), "it has {inputs} inputs; 1 to {INPUTS_MAX} are allowed");
        let model =
            Model { inputs, input_names: Vec::new(), operations: 0, steps: Vec::new(), length: inputs };
        Ok((model, Vector { start: 0, width: inputs }))
    }

    /// Appends a step if its widths fit, and tells where its result will be.
    pub(super) fn push(&mut self, step: Step) -> Result<Vector, String> {
        let (width, operations) = match &step {
            Step::Constant(numbers) => (numbers.len(), 0),
            Step::Forest(of, forest) => (1, of.width + forest.operations),
            Step::Dense(Vector { width, .. }, weights) => {
                let count = weights.len();
                require!(count.is_multiple_of(*width), "{count} weights don't fit {width} numbers");
                (count / width, count)
            }
            Step::Unary(of, _) => (of.width, 0),
            Step::Binary(Vector { width: left, .. }, Vector { width: right, .. }, _) => {
                require!(left == right || *left.min(right) == 1, "{left} numbers don't fit {right} others");
                (*left.max(right), 0)
            }
            Step::Fold(of, _) => (1, of.width),
            Step::Concat(parts) => (parts.iter().map(|part| part.width).sum(), 0),
        };
        require!(width > 0, "a list of numbers is missing or empty");
        if let Step::Constant(numbers) | Step::Dense(_, numbers) = &step {
            require!(numbers.iter().all(|number| number.is_finite()), "a weight is infinite or no number");
        }
        self.operations += operations.max(width);
        require!(
            self.operations <= OPERATIONS_MAX,
            "a score takes more than {OPERATIONS_MAX} operations; train a smaller model"
        );
        let result = Vector { start: self.length, width };
        self.length += width;
        self.steps.push((step, result));
        Ok(result)
    }

    /// The score, to six places: 32-bit floats hold little more of a probability. One beyond
    /// ±10^12 is that, so that no enormous input switches a rule off. `None`: an input is missing that the
    /// model has no way for, or infinities have cancelled each other.
    pub(crate) fn score(&self, inputs: impl Iterator<Item = Option<f32>>) -> Option<Decimal> {
        let mut numbers: SmallVec<[f32; 128]> = SmallVec::from_elem(f32::NAN, self.length);
        fill(&mut numbers[..self.inputs], inputs.map(|input| input.unwrap_or(f32::NAN)));
        for (step, result) in &self.steps {
            let (known, open) = numbers.split_at_mut(result.start);
            step.compute(known, &mut open[..result.width]);
        }
        let millionths = (f64::from(*numbers.last()?) * 1e6).round();
        (!millionths.is_nan()).then(|| Decimal::new(millionths.clamp(-1e18, 1e18) as i64, 6))
    }
}

impl Step {
    fn compute(&self, known: &[f32], result: &mut [f32]) {
        let numbers = |vector: &Vector| vector.of(known).iter().copied();
        match self {
            Step::Constant(constant) => result.copy_from_slice(constant),
            Step::Forest(of, forest) => result[0] = forest.sum(of.of(known)),
            Step::Dense(of, weights) => {
                let product = |(number, weight): (f32, &f32)| f64::from(number) * f64::from(*weight);
                let sum = |row: &[f32]| numbers(of).zip(row).map(product).sum::<f64>() as f32;
                fill(result, weights.chunks(of.width).map(sum));
            }
            Step::Unary(of, function) => fill(result, numbers(of).map(function)),
            Step::Binary(left, right, function) => {
                let pairs = numbers(left).cycle().zip(numbers(right).cycle());
                fill(result, pairs.map(|(left, right)| function(left, right)));
            }
            Step::Fold(of, function) => fill(result, numbers(of).reduce(function)),
            Step::Concat(parts) => fill(result, parts.iter().flat_map(numbers)),
        }
    }
}

fn fill(places: &mut [f32], numbers: impl IntoIterator<Item = f32>) {
    places.iter_mut().zip(numbers).for_each(|(place, number)| *place = number);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_enormous_score_is_the_greatest_and_not_a_missing_one() {
        let (mut model, inputs) = Model::new(1).unwrap();
        model.push(Step::Dense(inputs, [1e9].into())).unwrap();
        let scores = [Some(1e9), Some(f32::MIN), None].map(|input| model.score([input].into_iter()));
        assert_eq!(
            scores,
            [Some(1), Some(-1), None].map(|sign| Some(Decimal::new(sign? * 10_i64.pow(12), 0)))
        );
    }
}
