//! Translates an ONNX graph into model steps by interpreting it once, on symbolic tensors for a single row.
//! Arithmetic adds a step for each element. Operators that only rearrange elements cost nothing per score.

mod arithmetic;
mod graph;
mod layout;
mod ml;
mod protobuf;
mod selection;
mod tensor;
mod trees;

use crate::{
    require,
    steps::{InputKind, Model, Operand, Precision, or_default},
};
use graph::{Graph, Operator};
use std::collections::BTreeMap;
use tensor::{Tensor, Type};

const UNSUPPORTED: &str = "not supported; see docs/guides/models.md for the supported models and operators";

/// The limit on the elements that all operators read and write, which bounds the cost of translation.
const ELEMENTS_MAX: usize = 8_000_000;

pub(crate) fn read(bytes: &[u8]) -> Result<Model, String> {
    let graph = Graph::new(bytes)?;
    let (mut model, slots) =
        Model::new(graph.inputs.iter().map(|input| input.width).sum(), Precision::Double)?;
    model.untested_version = graph::untested_operator_set(bytes)?;

    // A single input has a generic name, such as `X`.
    if graph.inputs.len() > 1 {
        model.name_inputs(&graph.inputs.iter().map(|input| input.name).collect::<Vec<_>>());
    }

    let mut tensors = BTreeMap::new();
    let mut start = 0;
    for input in &graph.inputs {
        let mut values = slots[start..][..input.width].to_vec();
        let kind = match input.element {
            _ if !graph.needed.contains(input.name) => InputKind::Unused,
            Type::Float => InputKind::Float,
            Type::Text => {
                let empty = Operand::Constant(model.intern(b"")?);
                values = model.map_with(&values, empty, or_default)?;
                InputKind::Text
            }
            _ => InputKind::Double,
        };

        model.inputs[start..][..input.width].fill(kind);
        tensors.insert(input.name, Tensor::new(input.element, input.shape.clone(), values)?);
        start += input.width;
    }

    let mut translator = Translator { model, graph: &graph, tensors, elements: 0 };
    for node in &graph.operators {
        let operator = Operator::new(*node)?;
        translator.operator(&operator).map_err(|error| format!("operator {:.60}: {error}", operator.kind))?;
    }

    let scores = translator.tensor(graph.output)?;
    require!(
        scores.element != Type::Text && !scores.values.is_empty(),
        "the model's last output is not a number"
    );
    translator.model.outputs = scores.values.to_vec();
    Ok(translator.model)
}

struct Translator<'a> {
    model: Model,
    graph: &'a Graph<'a>,
    /// The values translated so far, by their names in the graph.
    tensors: BTreeMap<&'a str, Tensor>,
    elements: usize,
}

impl<'a> Translator<'a> {
    fn operator(&mut self, operator: &Operator<'a>) -> Result<(), String> {
        let result = if operator.kind == "Constant" {
            operator.tensor("value", &mut self.model)?
        } else {
            let first = self.input(operator, 0)?;
            self.model.precision = first.element.precision();
            match operator.domain {
                "" | "ai.onnx" if operator.kind == "TopK" => self.top_k(operator, &first)?,
                "" | "ai.onnx" => self.core_operator(operator, first)?,
                "ai.onnx.ml" => self.ml_operator(operator, first)?,
                _ => return Err(UNSUPPORTED.into()),
            }
        };

        self.charge(result.values.len())?;

        // The first output of a classifier is its label.
        let position = if operator.kind.ends_with("Classifier") { 1 } else { 0 };
        if let Some(name) = operator.outputs.get(position) {
            self.tensors.insert(name, result);
        }
        Ok(())
    }

    fn charge(&mut self, elements: usize) -> Result<(), String> {
        self.elements += elements;
        require!(
            self.elements <= ELEMENTS_MAX,
            "tensors have more than {ELEMENTS_MAX} elements; train a smaller model"
        );
        Ok(())
    }

    fn tensor(&mut self, name: &str) -> Result<Tensor, String> {
        if !self.tensors.contains_key(name) {
            let constant = self.graph.constants.get_key_value(name);
            let (name, message) = constant.ok_or_else(|| format!("'{name:.60}' is not defined"))?;
            self.tensors.insert(name, graph::constant(*message, &mut self.model)?);
        }

        let tensor = self.tensors[name].clone();
        self.charge(tensor.values.len())?;
        Ok(tensor)
    }

    /// Returns an input, which is never empty.
    fn input(&mut self, operator: &Operator<'_>, position: usize) -> Result<Tensor, String> {
        let tensor = self.tensor(operator.inputs.get(position).ok_or("missing input")?)?;
        require!(!tensor.values.is_empty(), "input {position} is empty");
        Ok(tensor)
    }

    /// Returns a list with at most one entry per axis, which is an input or, in older versions of the
    /// operator, an attribute.
    fn parameter(
        &mut self,
        operator: &Operator<'_>,
        position: usize,
        name: &str,
    ) -> Result<Vec<i64>, String> {
        let list = if operator.has_input(position) {
            self.tensor(operator.inputs[position])?.integers()?
        } else {
            operator.integers(name)?
        };

        require!(list.len() <= tensor::RANK_MAX, "{name} has too many values");
        Ok(list)
    }
}
