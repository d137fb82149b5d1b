//! Translates ONNX operators into model steps. Events are scored one at a time, so every intermediate value
//! is a single row of floats. Operators that produce other shapes are rejected.

mod graph;
mod messages;
mod trees;

use super::{
    require,
    steps::{Model, Step, Vector, logistic},
};
use graph::{CORRUPT, FLOAT, Graph, Operator, Tensor};
use messages::ModelProto;
use prost::Message;
use rustc_hash::FxHashMap;
use std::ops::{Add, Div, Mul, Neg, Sub};

const UNSUPPORTED: &str = "not supported; see docs/guides/models.md for the supported operators";

pub(super) fn read(bytes: &[u8]) -> Result<Model, String> {
    let file = ModelProto::decode(bytes).map_err(|_| CORRUPT)?;
    let Graph { input, width, output, constants, operators } = Graph::new(&file)?;
    let (model, inputs) = Model::new(width)?;
    let mut translator = Translator { model, constants, rows: FxHashMap::from_iter([(input, inputs)]) };
    for operator in &operators {
        let row = match operator.domain {
            "" | "ai.onnx" => translator.core_operator(operator),
            "ai.onnx.ml" => translator.ml_operator(operator),
            other => Err(format!("domain {other} is not supported")),
        };
        let row = row.map_err(|error| format!("operator {}: {error}", operator.kind))?;
        // The first output of a classifier is its label, which is not computed.
        let name = operator.outputs.get(usize::from(operator.kind.ends_with("Classifier")));
        translator.rows.extend(name.map(|name| (name.as_str(), row)));
    }
    let scores = translator.row(output)?;
    require!(
        scores.width <= 2,
        "model outputs {} values; train a single-output regressor or a binary classifier",
        scores.width
    );
    translator.model.push(Step::Fold(scores, |_, second| second))?;
    Ok(translator.model)
}

struct Translator<'a> {
    model: Model,
    constants: FxHashMap<&'a str, Tensor>,
    /// The values translated so far, by their names in the graph.
    rows: FxHashMap<&'a str, Vector>,
}

impl Translator<'_> {
    /// Translates an operator of the default `ai.onnx` domain, which neural networks use.
    fn core_operator(&mut self, operator: &Operator<'_>) -> Result<Vector, String> {
        if let "Concat" | "Softmax" = operator.kind {
            require!(matches!(operator.integer("axis", 1), 1 | -1), "axis must be 1");
        }
        let mut input = |position| self.input(operator, position);
        let step = match operator.kind {
            "Identity" => return input(0),
            "Cast" => {
                require!(operator.integer("to", 0) == FLOAT, "only a cast to float is supported");
                return input(0);
            }
            "Reshape" => {
                let row = input(0)?;
                require!(row.width == 1, "only a single value can be reshaped");
                return Ok(row);
            }
            "Add" => Step::Binary(input(0)?, input(1)?, f32::add),
            "Sub" => Step::Binary(input(0)?, input(1)?, f32::sub),
            "Mul" => Step::Binary(input(0)?, input(1)?, f32::mul),
            "Div" => Step::Binary(input(0)?, input(1)?, f32::div),
            // `f32::max` would turn a missing value (NaN) into 0.
            "Relu" => Step::Unary(input(0)?, |number| if number < 0.0 { 0.0 } else { number }),
            "Sigmoid" => Step::Unary(input(0)?, logistic),
            "Tanh" => Step::Unary(input(0)?, libm::tanhf),
            "Concat" => Step::Concat((0..operator.inputs.len()).map(input).collect::<Result<_, _>>()?),
            "Softmax" => return input(0).and_then(|row| self.softmax(row)),
            "MatMul" | "Gemm" => return self.layer(operator),
            _ => return Err(UNSUPPORTED.into()),
        };
        self.model.push(step)
    }

    /// Translates an operator of the `ai.onnx.ml` domain: trees, linear models and preprocessing.
    fn ml_operator(&mut self, operator: &Operator<'_>) -> Result<Vector, String> {
        let row = self.input(operator, 0)?;
        if operator.kind.ends_with("Classifier") {
            let classes = operator.texts("classlabels_strings")?.len()
                + operator.integers("classlabels_ints").len()
                + operator.integers("classlabels_int64s").len();
            require!(classes == 2, "model has {classes} classes; train a binary classifier");
        }
        let transform = operator.text("post_transform", "NONE")?;
        let result = match operator.kind {
            "ZipMap" => row,
            "Scaler" => {
                let centered = self.with_constants(row, operator.floats("offset"), f32::sub)?;
                self.with_constants(centered, operator.floats("scale"), f32::mul)?
            }
            "Imputer" => {
                require!(operator.float("replaced_value_float", 0.0).is_nan(), "only NaN can be replaced");
                let imputed = |number: f32, default| if number.is_nan() { default } else { number };
                self.with_constants(row, operator.floats("imputed_value_floats"), imputed)?
            }
            "Normalizer" => {
                require!(operator.text("norm", "MAX")? == "L1", "norm must be L1");
                self.normalize_l1(row)?
            }
            "LinearRegressor" => self.linear(operator, row, 1)?,
            "LinearClassifier" => self.linear(operator, row, 2)?,
            "TreeEnsembleRegressor" => {
                self.model.push(Step::Forest(row, trees::forest(operator, "target", row.width)?))?
            }
            "TreeEnsembleClassifier" => {
                // The leaves sum to either the probability or the margin of the second class.
                let second =
                    self.model.push(Step::Forest(row, trees::forest(operator, "class", row.width)?))?;
                let has_negative = operator.floats("class_weights").iter().any(|weight| *weight < 0.0);
                let other = if has_negative || transform != "NONE" { f32::neg } else { |share| 1.0 - share };
                let first = self.model.push(Step::Unary(second, other))?;
                self.model.push(Step::Concat(vec![first, second]))?
            }
            _ => return Err(UNSUPPORTED.into()),
        };
        match (transform, operator.kind) {
            ("NONE", _) => Ok(result),
            ("LOGISTIC", "LinearClassifier" | "TreeEnsembleClassifier") => {
                self.model.push(Step::Unary(result, logistic))
            }
            ("SOFTMAX", "LinearClassifier") => self.softmax(result),
            _ => Err(format!("post_transform {transform} is not supported")),
        }
    }

    fn input(&mut self, operator: &Operator<'_>, position: usize) -> Result<Vector, String> {
        self.row(operator.inputs.get(position).ok_or("missing input")?)
    }

    fn row(&mut self, name: &str) -> Result<Vector, String> {
        if let Some(row) = self.rows.get(name) {
            return Ok(*row);
        }
        let constant = self.constants.get(name).filter(|Tensor { shape, floats }| match shape[..] {
            [] => floats.len() == 1,
            [width] | [1, width] => floats.len() as i64 == width,
            _ => false,
        });
        let constant = constant.ok_or_else(|| format!("'{name}' is not a row of floats"))?;
        self.model.push(Step::Constant(constant.floats.clone()))
    }

    /// Adds steps that apply `function` element-wise to `row` and `constants`.
    fn with_constants(
        &mut self,
        row: Vector,
        constants: Vec<f32>,
        function: fn(f32, f32) -> f32,
    ) -> Result<Vector, String> {
        let constants = self.model.push(Step::Constant(constants))?;
        self.model.push(Step::Binary(row, constants, function))
    }

    fn linear(&mut self, operator: &Operator<'_>, row: Vector, width: usize) -> Result<Vector, String> {
        let sums = self.model.push(Step::Dense(row, operator.floats("coefficients")))?;
        require!(sums.width == width, "found {} rows of coefficients, expected {width}", sums.width);
        let intercepts = operator.floats("intercepts");
        if intercepts.is_empty() { Ok(sums) } else { self.with_constants(sums, intercepts, f32::add) }
    }

    /// Translates `MatMul` or `Gemm`: a row times a constant matrix, plus an optional bias.
    fn layer(&mut self, operator: &Operator<'_>) -> Result<Vector, String> {
        let factors = [operator.float("alpha", 1.0), operator.float("beta", 1.0)];
        require!(
            factors == [1.0; 2] && operator.integer("transA", 0) == 0,
            "alpha and beta must be 1, and transA must be 0"
        );
        let row = self.input(operator, 0)?;
        let matrix = operator.inputs.get(1).and_then(|name| self.constants.get(name.as_str()));
        let Tensor { shape, floats } = matrix.ok_or("second input must be a constant")?;
        let (is_transposed, outputs) = (operator.integer("transB", 0) != 0, floats.len() / row.width);
        let expected = if is_transposed { [outputs, row.width] } else { [row.width, outputs] };
        require!(
            *shape == expected.map(|length| length as i64) && outputs * row.width == floats.len(),
            "weights must be a float matrix for {} inputs, stored in the model file",
            row.width
        );
        let column = |output| floats.iter().copied().skip(output).step_by(outputs);
        let weights = if is_transposed { floats.clone() } else { (0..outputs).flat_map(column).collect() };
        let sums = self.model.push(Step::Dense(row, weights))?;
        let Some(bias) = operator.inputs.get(2).filter(|name| !name.is_empty()) else { return Ok(sums) };
        let bias = self.row(bias)?;
        self.model.push(Step::Binary(sums, bias, f32::add))
    }

    fn softmax(&mut self, row: Vector) -> Result<Vector, String> {
        // Subtract the maximum so that `exp` cannot overflow.
        let greatest = self.model.push(Step::Fold(row, f32::max))?;
        let powers = self.model.push(Step::Binary(row, greatest, |number, top| libm::expf(number - top)))?;
        self.normalize_l1(powers)
    }

    /// Adds steps that divide each element by the row's L1 norm.
    fn normalize_l1(&mut self, row: Vector) -> Result<Vector, String> {
        let magnitudes = self.model.push(Step::Unary(row, f32::abs))?;
        let sum = self.model.push(Step::Fold(magnitudes, f32::add))?;
        self.model.push(Step::Binary(row, sum, |number, sum| if sum == 0.0 { number } else { number / sum }))
    }
}
