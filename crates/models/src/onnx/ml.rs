//! Operators of the `ai.onnx.ml` domain: preprocessing, linear models and trees.

use super::{
    Translator, UNSUPPORTED,
    arithmetic::{MAX, reduce},
    graph::{Operator, intern},
    tensor::{Tensor, Type},
    trees,
};
use crate::{
    require,
    steps::{Function, Operand, Step, logistic, or_default},
};
use std::ops::{Add, Mul, Neg, Sub};

fn row_of(element: Type, values: Vec<Operand>) -> Result<Tensor, String> {
    Tensor::new(element, vec![1, values.len()], values)
}

impl<'a> Translator<'a> {
    pub(super) fn ml_operator(&mut self, operator: &Operator<'a>, first: Tensor) -> Result<Tensor, String> {
        match operator.kind {
            "ZipMap" => Ok(first),
            "ArrayFeatureExtractor" => {
                let indices = self.input(operator, 1)?;
                let selected = self.gather(&first, -1, &indices.reshape(vec![indices.values.len()])?)?;
                if first.shape.len() == 1 {
                    row_of(first.element, selected.values.to_vec())
                } else {
                    Ok(selected)
                }
            }
            "FeatureVectorizer" => {
                let mut values = Vec::new();
                for (position, width) in operator.integers("inputdimensions")?.into_iter().enumerate() {
                    let part = self.input(operator, position)?;
                    require!(part.values.len() as i64 == width, "input {position} must have {width} values");
                    values.extend_from_slice(&self.cast(part, Type::Float)?.values);
                }
                row_of(Type::Float, values)
            }
            "Scaler" => {
                let numbers = self.floating(first)?;
                let centered = self.with_attribute(&numbers, operator, "offset", f64::sub)?;
                self.with_attribute(&centered, operator, "scale", f64::mul)
            }
            "Binarizer" => {
                let threshold = Tensor::list(Type::Float, &[operator.float("threshold", 0.0)]);
                self.zip(&first, &threshold, |a, b| if a.is_nan() { a } else { f64::from(a > b) })
            }
            "Normalizer" => {
                let combine = match operator.text("norm", "MAX")? {
                    "L1" => f64::add,
                    "L2" => libm::hypot,
                    "MAX" => MAX,
                    other => return Err(format!("norm {other:.40} is not supported")),
                };

                let row = self.single_row(first)?;
                Tensor::new(row.element, row.shape, self.model.normalize(&row.values, combine)?)
            }
            "Imputer" => self.impute(operator, first),
            "OneHotEncoder" => self.one_hot(operator, &first),
            "LabelEncoder" => self.encode_labels(operator, &first),
            "LinearRegressor" | "LinearClassifier" | "TreeEnsembleRegressor" | "TreeEnsembleClassifier" => {
                let row = self.single_row(first)?;
                self.predictor(operator, row)
            }
            _ => Err(UNSUPPORTED.into()),
        }
    }

    fn floating(&mut self, tensor: Tensor) -> Result<Tensor, String> {
        if tensor.element.is_float() { Ok(tensor) } else { self.cast(tensor, Type::Float) }
    }

    fn single_row(&mut self, tensor: Tensor) -> Result<Tensor, String> {
        tensor.only_axis(-1)?;
        self.floating(tensor)
    }

    fn with_attribute(
        &mut self,
        tensor: &Tensor,
        operator: &Operator<'_>,
        name: &str,
        function: Function,
    ) -> Result<Tensor, String> {
        let constants = Tensor::list(tensor.element, &operator.floats(name, &mut self.model)?);
        self.zip(tensor, &constants, function)
    }

    fn impute(&mut self, operator: &Operator<'_>, mut tensor: Tensor) -> Result<Tensor, String> {
        let defaults = operator.typed_list("imputed_value", &mut self.model)?;
        let marker = match defaults.element {
            Type::Float => operator.float("replaced_value_float", 0.0),
            _ => operator.integer("replaced_value_int64", 0) as f64,
        };

        if !marker.is_nan() {
            let marker = Tensor::list(tensor.element, &[marker]);
            tensor = self.zip(
                &tensor,
                &marker,
                |number, marker| if number == marker { f64::NAN } else { number },
            )?;
        }

        self.zip(&tensor, &defaults, or_default)
    }

    /// Returns the categories with which an operator compares `input`.
    fn categories(
        &mut self,
        operator: &Operator<'_>,
        prefix: &str,
        input: &Tensor,
    ) -> Result<Vec<f64>, String> {
        let categories = operator.typed_list(prefix, &mut self.model)?;
        require!(
            (categories.element == Type::Text) == (input.element == Type::Text),
            "input and categories differ in type; convert the model with the column types of the training data"
        );
        categories.constants()
    }

    fn one_hot(&mut self, operator: &Operator<'_>, input: &Tensor) -> Result<Tensor, String> {
        let categories = self.categories(operator, "cats", input)?;
        if operator.integer("zeros", 1) == 0 {
            for value in input.values.iter() {
                let code = self.model.category_code(*value, &categories)?;
                self.model.required.push(code);
            }
        }

        let column = input.reshape([&input.shape[..], &[1]].concat())?;
        let flags = self.zip(&column, &Tensor::list(input.element, &categories), |a, b| f64::from(a == b))?;
        Ok(Tensor { element: Type::Float, ..flags })
    }

    fn encode_labels(&mut self, operator: &Operator<'_>, input: &Tensor) -> Result<Tensor, String> {
        let keys = self.categories(operator, "keys", input)?;
        let values = operator.typed_list("values", &mut self.model)?;
        require!(keys.len() == values.values.len(), "keys and values differ in length");

        let default = match values.element {
            _ if operator.has("default_tensor") => {
                operator.tensor("default_tensor", &mut self.model)?.reshape(vec![1])?.constants()?[0]
            }
            Type::Text => intern(&mut self.model, operator.text("default_string", "_Unused")?.as_bytes())?,
            Type::Float | Type::Double => operator.float("default_float", 0.0),
            _ => operator.integer("default_int64", -1) as f64,
        };

        let table = self.model.table(&keys, values.constants()?, default)?;
        self.model.precision = values.element.precision();
        let found = input.values.iter().map(|key| self.model.scalar(Step::Lookup(*key, table.clone())));
        Tensor::new(values.element, input.shape.clone(), found.collect::<Result<Vec<_>, _>>()?)
    }

    /// Translates a classifier or regressor, and returns its scores.
    fn predictor(&mut self, operator: &Operator<'a>, row: Tensor) -> Result<Tensor, String> {
        let is_classifier = operator.kind.ends_with("Classifier");
        let labels =
            if is_classifier { Some(operator.typed_list("classlabels", &mut self.model)?) } else { None };
        let targets = operator.integer("n_targets", operator.integer("targets", 1)) as usize;
        let width = labels.as_ref().map_or(targets, |labels| labels.values.len());
        require!(!is_classifier || width > 1, "model has one class; train with both kinds of labels");

        let transform = operator.text("post_transform", "NONE")?;
        let element = row.element;
        let (sums, has_negative) = if operator.kind.starts_with("Tree") {
            self.trees(operator, row, width)?
        } else {
            (self.linear(operator, &row)?, true)
        };

        let mut scores = sums.values.to_vec();
        if is_classifier && let [second] = scores[..] {
            // The sum is either the margin or the probability of the second class.
            let other = if has_negative || transform != "NONE" { f64::neg } else { |share| 1.0 - share };
            scores.insert(0, self.model.scalar(Step::Unary(second, other))?);
        }

        require!(scores.len() == width, "found {} outputs, expected {width}", scores.len());
        let scores = match transform {
            "NONE" => scores,
            "LOGISTIC" if is_classifier => self.model.map(&scores, logistic)?,
            "SOFTMAX" if is_classifier => self.model.softmax(&scores)?,
            _ => return Err(format!("post_transform {transform:.40} is not supported")),
        };

        if let Some(labels) = labels
            && let Some(name) = operator.outputs.first()
            && self.graph.needed.contains(name)
        {
            let best = Tensor::new(Type::Int64, vec![1], [reduce(&mut self.model, "ArgMax", &scores)?])?;
            let label = self.gather(&labels, 0, &best)?;
            self.tensors.insert(name, label);
        }

        row_of(element, scores)
    }

    fn linear(&mut self, operator: &Operator<'_>, row: &Tensor) -> Result<Tensor, String> {
        let weights = operator.floats("coefficients", &mut self.model)?;
        let sums = row_of(row.element, self.model.push(Step::Dense(row.values.to_vec(), weights))?)?;
        match &operator.floats("intercepts", &mut self.model)?[..] {
            [] => Ok(sums),
            intercepts => self.zip(&sums, &Tensor::list(row.element, intercepts), f64::add),
        }
    }

    /// Returns the sums of an ensemble, and whether any leaf is negative.
    fn trees(
        &mut self,
        operator: &Operator<'_>,
        mut row: Tensor,
        width: usize,
    ) -> Result<(Tensor, bool), String> {
        // Compare in the precision of the thresholds, as scikit-learn does.
        if operator.has("nodes_values") {
            row = self.cast(row, Type::Float)?;
        }

        let (forest, has_negative) = trees::forest(operator, width, &mut self.model)?;
        self.charge(forest.nodes.len())?;
        let sums = self.model.push(Step::Forest(row.values.to_vec(), forest.into()))?;
        Ok((row_of(row.element, sums)?, has_negative))
    }
}
