//! The format-independent representation of a model. Scoring starts with a buffer that holds the inputs, and
//! each step appends its results. Every value is an `f64`: NaN represents a missing value, a string is its
//! index in the model's vocabulary, and a step of a 32-bit model rounds its result.
//!
//! Scores are bit-identical on all machines: IEEE 754 operations run in a fixed order, and transcendental
//! functions come from the `libm` crate instead of the system library.

use crate::{forest::Forest, require};
use smallvec::SmallVec;
use std::{
    collections::BTreeMap,
    ops::{Add, Sub},
    sync::Arc,
};

/// The input limit, which also bounds the size of an explanation.
pub(crate) const INPUTS_MAX: usize = 1024;

/// The limit on comparisons and multiplications per score. Scoring blocks the partition.
const OPERATIONS_MAX: usize = 250_000;

/// The limit on the entries of all lookup tables, and on distinct strings.
pub(crate) const CATEGORIES_MAX: usize = 1_000_000;

pub(crate) type Buffer = SmallVec<f64, 128>;

pub(crate) type Function = fn(f64, f64) -> f64;

/// The type that a model expects of an input.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum InputKind {
    /// A number, which is rounded to 32 bits.
    Float,
    Double,
    Text,
    /// A value of any type, which does not affect the score.
    Unused,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Precision {
    Single,
    Double,
}

impl Precision {
    pub(crate) fn round(self, number: f64) -> f64 {
        if self == Precision::Single { f64::from(number as f32) } else { number }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operand {
    Constant(f64),
    /// An index into the scoring buffer.
    Slot(usize),
}

impl Operand {
    #[inline]
    pub(crate) fn get(self, buffer: &[f64]) -> f64 {
        match self {
            Operand::Constant(number) => number,
            Operand::Slot(slot) => buffer[slot],
        }
    }

    pub(crate) fn constant(self) -> Option<f64> {
        if let Operand::Constant(number) = self { Some(number) } else { None }
    }
}

/// A map between numbers, with a default value.
#[derive(Debug)]
pub(crate) struct Table {
    entries: BTreeMap<u64, f64>,
    default: f64,
}

/// Returns a table key. All NaNs have the same key, and so do both zeros.
fn key(number: f64) -> u64 {
    if number.is_nan() { u64::MAX } else { (number + 0.0).to_bits() }
}

#[derive(Debug)]
pub(crate) enum Step {
    Unary(Operand, fn(f64) -> f64),
    Binary([Operand; 2], Function),
    /// The second operand if the first is not zero, and the third otherwise.
    Select([Operand; 3]),
    Lookup(Operand, Arc<Table>),
    /// A matrix-vector product. The weights are in row-major order, with one row per result.
    Dense(Vec<Operand>, Vec<f64>),
    Forest(Vec<Operand>, Box<Forest>),
}

impl Step {
    pub(crate) fn operands(&self) -> &[Operand] {
        match self {
            Step::Unary(operand, _) | Step::Lookup(operand, _) => std::slice::from_ref(operand),
            Step::Binary(operands, _) => operands,
            Step::Select(operands) => operands,
            Step::Dense(operands, _) | Step::Forest(operands, _) => operands,
        }
    }

    /// Returns the number of results.
    pub(crate) fn width(&self) -> usize {
        match self {
            Step::Dense(row, weights) => weights.len() / row.len(),
            Step::Forest(_, forest) => forest.outputs(),
            _ => 1,
        }
    }

    #[inline]
    fn compute(&self, precision: Precision, buffer: &mut Buffer) {
        let values = buffer.as_slice();
        let get = |operand: &Operand| operand.get(values);
        let result = match self {
            Step::Unary(operand, function) => function(get(operand)),
            Step::Binary([left, right], function) => function(get(left), get(right)),
            Step::Select([condition, yes, no]) => get(if get(condition) == 0.0 { no } else { yes }),
            Step::Lookup(operand, table) => *table.entries.get(&key(get(operand))).unwrap_or(&table.default),
            Step::Dense(row, weights) => {
                let row: Buffer = row.iter().map(get).collect();
                let sum =
                    |weights: &[f64]| row.iter().zip(weights).map(|(value, weight)| value * weight).sum();
                buffer.extend(weights.chunks(row.len()).map(|weights| precision.round(sum(weights))));
                return;
            }
            Step::Forest(row, forest) => {
                let sums = forest.sums(&row.iter().map(get).collect::<Buffer>());
                buffer.extend(sums.map(|sum| precision.round(sum)));
                return;
            }
        };
        buffer.push(precision.round(result));
    }
}

pub(crate) fn logistic(margin: f64) -> f64 {
    1.0 / (1.0 + libm::exp(-margin))
}

pub(crate) fn or_default(number: f64, default: f64) -> f64 {
    if number.is_nan() { default } else { number }
}

/// The function that turns the sums of a boosted model into predictions.
#[derive(Clone, Copy)]
pub(crate) enum Link {
    Identity,
    Logistic,
    Softmax,
    Other(fn(f64) -> f64),
}

/// A validated model.
#[derive(Debug)]
pub struct Model {
    pub inputs: Vec<InputKind>,
    /// The feature names used in training. Empty if the file has none.
    pub input_names: Vec<String>,
    /// The maximum number of operations per score.
    pub operations: usize,
    /// The library or format, with its version, if that is newer than the tested ones. The file may then have
    /// fields that change its scores, and that the reader ignores.
    pub untested_version: Option<String>,
    pub(crate) steps: Vec<(Step, Precision)>,
    /// The prediction of a regressor, or the probability of each class.
    pub(crate) outputs: Vec<Operand>,
    /// Values that must not be missing for the model to have a score.
    pub(crate) required: Vec<Operand>,
    pub(crate) vocabulary: BTreeMap<Box<[u8]>, f64>,
    /// The precision of the steps that are added next.
    pub(crate) precision: Precision,
    /// The length of the scoring buffer.
    length: usize,
    table_entries: usize,
}

impl Model {
    /// Returns a model without steps, and its numeric inputs.
    pub(crate) fn new(inputs: usize, precision: Precision) -> Result<(Model, Vec<Operand>), String> {
        require!((1..=INPUTS_MAX).contains(&inputs), "model has {inputs} inputs; expected 1 to {INPUTS_MAX}");
        let kind = if precision == Precision::Single { InputKind::Float } else { InputKind::Double };
        let model = Model {
            inputs: vec![kind; inputs],
            input_names: Vec::new(),
            operations: 0,
            untested_version: None,
            steps: Vec::new(),
            outputs: Vec::new(),
            required: Vec::new(),
            vocabulary: BTreeMap::new(),
            precision,
            length: inputs,
            table_entries: 0,
        };

        Ok((model, (0..inputs).map(Operand::Slot).collect()))
    }

    /// Sets the input names, unless they are incomplete or too long to be names.
    pub(crate) fn name_inputs(&mut self, names: &[impl AsRef<str>]) {
        if names.len() == self.inputs.len() && names.iter().all(|name| name.as_ref().len() <= 1024) {
            self.input_names = names.iter().map(|name| name.as_ref().to_owned()).collect();
        }
    }

    /// Runs all steps on a buffer that holds the inputs.
    pub(crate) fn run(&self, buffer: &mut Buffer) {
        buffer.reserve_exact(self.length - buffer.len());
        for (step, precision) in &self.steps {
            step.compute(*precision, buffer);
        }
    }

    /// Validates and appends a step, and returns its results. A step on constants is evaluated immediately.
    pub(crate) fn push(&mut self, step: Step) -> Result<Vec<Operand>, String> {
        self.operations += match &step {
            Step::Forest(row, forest) => row.len().max(forest.outputs()) + forest.validate(row.len())?,
            Step::Dense(row, weights) => {
                let count = weights.len();
                let width = row.len();
                require!(
                    count > 0 && count.is_multiple_of(width),
                    "found {count} weights for {width} inputs"
                );
                require!(weights.iter().all(|weight| weight.is_finite()), "weight is infinite or NaN");
                count
            }
            _ => 1,
        };
        require!(
            self.operations <= OPERATIONS_MAX,
            "model needs more than {OPERATIONS_MAX} operations per score; train a smaller model"
        );

        if step.operands().iter().all(|operand| operand.constant().is_some()) {
            let mut results = Buffer::new();
            step.compute(self.precision, &mut results);
            return Ok(results.into_iter().map(Operand::Constant).collect());
        }

        let start = self.length;
        self.length += step.width();
        self.steps.push((step, self.precision));
        Ok((start..self.length).map(Operand::Slot).collect())
    }

    pub(crate) fn scalar(&mut self, step: Step) -> Result<Operand, String> {
        Ok(self.push(step)?[0])
    }

    pub(crate) fn binary(
        &mut self,
        left: Operand,
        right: Operand,
        function: Function,
    ) -> Result<Operand, String> {
        self.scalar(Step::Binary([left, right], function))
    }

    pub(crate) fn map(&mut self, row: &[Operand], function: fn(f64) -> f64) -> Result<Vec<Operand>, String> {
        row.iter().map(|operand| self.scalar(Step::Unary(*operand, function))).collect()
    }

    /// Applies `function` to each element of `row` and `right`.
    pub(crate) fn map_with(
        &mut self,
        row: &[Operand],
        right: Operand,
        function: Function,
    ) -> Result<Vec<Operand>, String> {
        row.iter().map(|left| self.binary(*left, right, function)).collect()
    }

    /// Reduces a row from left to right.
    pub(crate) fn fold(&mut self, row: &[Operand], function: Function) -> Result<Operand, String> {
        let (first, rest) = row.split_first().ok_or("tensor is empty")?;
        rest.iter().try_fold(*first, |left, right| self.binary(left, *right, function))
    }

    /// Returns the maximum of a row, and `exp(element - maximum)` for each element, which cannot overflow.
    pub(crate) fn shifted_powers(&mut self, row: &[Operand]) -> Result<(Operand, Vec<Operand>), String> {
        let greatest = self.fold(row, f64::max)?;
        let power: Function = match self.precision {
            Precision::Single => |number, top| libm::expf((number - top) as f32).into(),
            Precision::Double => |number, top| libm::exp(number - top),
        };
        Ok((greatest, self.map_with(row, greatest, power)?))
    }

    pub(crate) fn softmax(&mut self, row: &[Operand]) -> Result<Vec<Operand>, String> {
        let (_, powers) = self.shifted_powers(row)?;
        self.normalize(&powers, f64::add)
    }

    /// Divides a row by its norm, which `combine` computes from the absolute values.
    pub(crate) fn normalize(&mut self, row: &[Operand], combine: Function) -> Result<Vec<Operand>, String> {
        let magnitudes = self.map(row, f64::abs)?;
        let norm = self.fold(&magnitudes, combine)?;
        self.map_with(row, norm, |number, norm| if norm == 0.0 { number } else { number / norm })
    }

    /// Returns the number that represents a string, adding it to the vocabulary if necessary.
    pub(crate) fn intern(&mut self, text: &[u8]) -> Result<f64, String> {
        let next = self.vocabulary.len();
        require!(next < CATEGORIES_MAX, "model has more than {CATEGORIES_MAX} categories; merge rare ones");
        Ok(*self.vocabulary.entry(text.into()).or_insert(next as f64))
    }

    pub(crate) fn table(
        &mut self,
        keys: &[f64],
        values: impl IntoIterator<Item = f64>,
        default: f64,
    ) -> Result<Arc<Table>, String> {
        self.table_entries += keys.len();
        require!(
            self.table_entries <= CATEGORIES_MAX,
            "model has more than {CATEGORIES_MAX} categories; merge rare ones"
        );
        Ok(Arc::new(Table { entries: keys.iter().copied().map(key).zip(values).collect(), default }))
    }

    /// Returns the position of a value in `categories`, which is missing for an unknown value.
    pub(crate) fn category_code(&mut self, value: Operand, categories: &[f64]) -> Result<Operand, String> {
        let codes = self.table(categories, (0_u32..).map(f64::from), f64::NAN)?;
        self.scalar(Step::Lookup(value, codes))
    }

    /// Completes a boosted model.
    pub(crate) fn finish(mut self, sums: Vec<Operand>, link: Link) -> Result<Model, String> {
        self.outputs = match link {
            Link::Identity => sums,
            Link::Logistic => self.map(&sums, logistic)?,
            Link::Softmax => self.softmax(&sums)?,
            Link::Other(function) => self.map(&sums, function)?,
        };

        if matches!(link, Link::Logistic)
            && let [second] = self.outputs[..]
        {
            self.outputs = vec![self.binary(Operand::Constant(1.0), second, f64::sub)?, second];
        }

        Ok(self)
    }
}
