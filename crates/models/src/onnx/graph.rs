//! Extracts the inputs, constants and operators from an ONNX file.

use super::{
    protobuf::{CORRUPT, Message, text},
    tensor::{RANK_MAX, Tensor, Type, length, to_shape},
};
use crate::{
    bounded::collect,
    require,
    steps::{CATEGORIES_MAX, INPUTS_MAX, Model},
};
use std::collections::{BTreeMap, BTreeSet};

/// The limit on operators, and on constants. An isolation forest needs about 30 operators per tree.
const OPERATORS_MAX: usize = 100_000;

/// The newest operator sets that `tests/models/zoo.py` has been run with, by domain.
const TESTED_OPERATOR_SETS: [(&str, i64); 3] = [("", 26), ("ai.onnx", 26), ("ai.onnx.ml", 3)];

/// Field numbers from `onnx.proto`.
mod tag {
    pub(super) const MODEL_GRAPH: u64 = 7;
    pub(super) const MODEL_OPERATOR_SET: u64 = 8;
    pub(super) const OPERATOR_SET_DOMAIN: u64 = 1;
    pub(super) const OPERATOR_SET_VERSION: u64 = 2;
    pub(super) const GRAPH_NODE: u64 = 1;
    pub(super) const GRAPH_INITIALIZER: u64 = 5;
    pub(super) const GRAPH_INPUT: u64 = 11;
    pub(super) const GRAPH_OUTPUT: u64 = 12;
    pub(super) const NODE_INPUT: u64 = 1;
    pub(super) const NODE_OUTPUT: u64 = 2;
    pub(super) const NODE_OP_TYPE: u64 = 4;
    pub(super) const NODE_ATTRIBUTE: u64 = 5;
    pub(super) const NODE_DOMAIN: u64 = 7;
    pub(super) const ATTRIBUTE_NAME: u64 = 1;
    pub(super) const ATTRIBUTE_FLOAT: u64 = 2;
    pub(super) const ATTRIBUTE_INT: u64 = 3;
    pub(super) const ATTRIBUTE_STRING: u64 = 4;
    pub(super) const ATTRIBUTE_TENSOR: u64 = 5;
    pub(super) const ATTRIBUTE_FLOATS: u64 = 7;
    pub(super) const ATTRIBUTE_INTS: u64 = 8;
    pub(super) const ATTRIBUTE_STRINGS: u64 = 9;
    pub(super) const TENSOR_DIMS: u64 = 1;
    pub(super) const TENSOR_DATA_TYPE: u64 = 2;
    pub(super) const TENSOR_FLOATS: u64 = 4;
    pub(super) const TENSOR_INT32S: u64 = 5;
    pub(super) const TENSOR_STRINGS: u64 = 6;
    pub(super) const TENSOR_INT64S: u64 = 7;
    pub(super) const TENSOR_NAME: u64 = 8;
    pub(super) const TENSOR_RAW: u64 = 9;
    pub(super) const TENSOR_DOUBLES: u64 = 10;
    pub(super) const VALUE_NAME: u64 = 1;
    pub(super) const VALUE_TYPE: u64 = 2;
    pub(super) const TYPE_TENSOR: u64 = 1;
    pub(super) const TYPE_ELEMENT: u64 = 1;
    pub(super) const TYPE_SHAPE: u64 = 2;
    pub(super) const SHAPE_DIM: u64 = 1;
    pub(super) const DIM_VALUE: u64 = 1;
}

pub(super) struct Graph<'a> {
    pub(super) inputs: Vec<GraphInput<'a>>,
    /// The name of the last output. A classifier outputs its label first and its probabilities last.
    pub(super) output: &'a str,
    pub(super) constants: BTreeMap<&'a str, Message<'a>>,
    /// The operators that the output depends on, in file order.
    pub(super) operators: Vec<Message<'a>>,
    /// The names of the values that the output depends on.
    pub(super) needed: BTreeSet<&'a str>,
}

pub(super) struct GraphInput<'a> {
    pub(super) name: &'a str,
    pub(super) element: Type,
    /// The shape for a batch of one row.
    pub(super) shape: Vec<usize>,
    pub(super) width: usize,
}

/// See [`Model::untested_version`].
pub(super) fn untested_operator_set(bytes: &[u8]) -> Result<Option<String>, String> {
    for set in Message::new(bytes)?.fields(tag::MODEL_OPERATOR_SET) {
        let set = Message::new(set)?;
        let domain = set.text(tag::OPERATOR_SET_DOMAIN)?;
        let version = set.integer(tag::OPERATOR_SET_VERSION);
        if TESTED_OPERATOR_SETS.iter().any(|(name, tested)| *name == domain && version > *tested) {
            return Ok(Some(format!("ONNX operator set {version}")));
        }
    }

    Ok(None)
}

impl<'a> Graph<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Graph<'a>, String> {
        let graph = Message::new(bytes)?.message(tag::MODEL_GRAPH)?;
        let list = |what, tag| collect(what, OPERATORS_MAX, graph.fields(tag).map(Message::new));
        let mut constants = BTreeMap::new();
        let mut inputs = Vec::new();

        for constant in list("constants", tag::GRAPH_INITIALIZER)? {
            constants.insert(constant.text(tag::TENSOR_NAME)?, constant);
        }

        for input in list("inputs", tag::GRAPH_INPUT)? {
            let name = input.text(tag::VALUE_NAME)?;
            if !constants.contains_key(name) {
                inputs.push(
                    GraphInput::new(name, input).map_err(|error| format!("input '{name:.60}': {error}"))?,
                );
            }
        }

        let nodes = list("operators", tag::GRAPH_NODE)?;
        let output = list("outputs", tag::GRAPH_OUTPUT)?.last().ok_or(CORRUPT)?.text(tag::VALUE_NAME)?;
        let mut needed = BTreeSet::from([output]);
        let mut operators = Vec::new();
        let mut edges = 0;

        for node in nodes.into_iter().rev() {
            let inputs = names(node, tag::NODE_INPUT)?;
            let outputs = names(node, tag::NODE_OUTPUT)?;
            edges += inputs.len() + outputs.len();
            require!(edges <= 10 * OPERATORS_MAX, "operators have too many inputs; train a smaller model");
            if outputs.iter().any(|name| needed.contains(name)) {
                needed.extend(inputs);
                operators.push(node);
            }
        }

        operators.reverse();
        Ok(Graph { inputs, output, constants, operators, needed })
    }
}

fn names(node: Message<'_>, tag: u64) -> Result<Vec<&str>, String> {
    collect("inputs or outputs in an operator", 10 * OPERATORS_MAX, node.fields(tag).map(text))
}

impl<'a> GraphInput<'a> {
    fn new(name: &'a str, input: Message<'_>) -> Result<GraphInput<'a>, String> {
        let tensor = input.message(tag::VALUE_TYPE)?.message(tag::TYPE_TENSOR)?;
        let sizes = tensor.message(tag::TYPE_SHAPE)?.fields(tag::SHAPE_DIM);
        let sizes = sizes.map(|size| Ok(Message::new(size)?.integer(tag::DIM_VALUE) as usize));
        let shape = match collect("dimensions", RANK_MAX, sizes)?[..] {
            [_] => vec![1],
            [_, width @ 1..=INPUTS_MAX] => vec![1, width],
            _ => return Err(format!("convert the model with the shape [None, n], for n up to {INPUTS_MAX}")),
        };

        Ok(GraphInput {
            name,
            element: Type::new(tensor.integer(tag::TYPE_ELEMENT))?,
            width: length(&shape)?,
            shape,
        })
    }
}

/// Returns the number that represents a string. Converters write a missing category as `nan`, and a missing
/// input is the empty string.
pub(super) fn intern(model: &mut Model, text: &[u8]) -> Result<f64, String> {
    model.intern(if text == b"nan" { b"" } else { text })
}

fn to_floats(integers: Vec<i64>) -> Vec<f64> {
    integers.into_iter().map(|integer| integer as f64).collect()
}

fn strings(message: Message<'_>, tag: u64, model: &mut Model) -> Result<Vec<f64>, String> {
    collect("categories", CATEGORIES_MAX, message.fields(tag).map(|text| intern(model, text)))
}

/// Decodes a `TensorProto`.
pub(super) fn constant(tensor: Message<'_>, model: &mut Model) -> Result<Tensor, String> {
    let element = Type::new(tensor.integer(tag::TENSOR_DATA_TYPE))?;
    let raw = tag::TENSOR_RAW;
    let is_raw = !tensor.bytes(raw).is_empty();
    let numbers = match element {
        Type::Float => tensor.floats(if is_raw { raw } else { tag::TENSOR_FLOATS }),
        Type::Double => tensor.fixed(if is_raw { raw } else { tag::TENSOR_DOUBLES }, f64::from_le_bytes),
        Type::Int64 if is_raw => tensor.fixed(raw, |word| i64::from_le_bytes(word) as f64),
        Type::Int32 if is_raw => tensor.fixed(raw, |word| i32::from_le_bytes(word).into()),
        Type::Bool if is_raw => tensor.fixed(raw, |[byte]| byte.into()),
        Type::Int64 => tensor.integers(tag::TENSOR_INT64S).map(to_floats),
        Type::Int32 | Type::Bool => tensor.integers(tag::TENSOR_INT32S).map(to_floats),
        Type::Text => strings(tensor, tag::TENSOR_STRINGS, model),
    }?;

    let shape = to_shape(&tensor.integers(tag::TENSOR_DIMS)?)?;
    require!(length(&shape)? == numbers.len(), "constant is incomplete; export without external data");
    Tensor::list(element, &numbers).reshape(shape)
}

pub(super) struct Operator<'a> {
    pub(super) kind: &'a str,
    pub(super) domain: &'a str,
    pub(super) inputs: Vec<&'a str>,
    pub(super) outputs: Vec<&'a str>,
    attributes: BTreeMap<&'a str, Message<'a>>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(node: Message<'a>) -> Result<Operator<'a>, String> {
        let attributes = node.fields(tag::NODE_ATTRIBUTE).map(|bytes| {
            let attribute = Message::new(bytes)?;
            Ok((attribute.text(tag::ATTRIBUTE_NAME)?, attribute))
        });

        Ok(Operator {
            kind: node.text(tag::NODE_OP_TYPE)?,
            domain: node.text(tag::NODE_DOMAIN)?,
            inputs: names(node, tag::NODE_INPUT)?,
            outputs: names(node, tag::NODE_OUTPUT)?,
            attributes: collect("attributes in an operator", 64, attributes)?.into_iter().collect(),
        })
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.attributes.contains_key(name)
    }

    pub(super) fn has_input(&self, position: usize) -> bool {
        self.inputs.get(position).is_some_and(|name| !name.is_empty())
    }

    fn attribute(&self, name: &str) -> Message<'a> {
        self.attributes.get(name).copied().unwrap_or_default()
    }

    pub(super) fn float(&self, name: &str, default: f64) -> f64 {
        let word = self.attribute(name).bytes(tag::ATTRIBUTE_FLOAT).try_into().unwrap_or_default();
        if self.has(name) { f32::from_le_bytes(word).into() } else { default }
    }

    pub(super) fn integer(&self, name: &str, default: i64) -> i64 {
        self.attributes.get(name).map_or(default, |value| value.integer(tag::ATTRIBUTE_INT))
    }

    pub(super) fn text(&self, name: &str, default: &'a str) -> Result<&'a str, String> {
        self.attributes.get(name).map_or(Ok(default), |value| value.text(tag::ATTRIBUTE_STRING))
    }

    pub(super) fn tensor(&self, name: &str, model: &mut Model) -> Result<Tensor, String> {
        require!(self.has(name), "attribute {name} is missing");
        constant(self.attribute(name).message(tag::ATTRIBUTE_TENSOR)?, model)
    }

    /// Returns a list of floats, or its double-precision variant.
    pub(super) fn floats(&self, name: &str, model: &mut Model) -> Result<Vec<f64>, String> {
        let tensor_name = format!("{name}_as_tensor");
        if self.has(&tensor_name) {
            self.tensor(&tensor_name, model)?.constants()
        } else {
            self.attribute(name).floats(tag::ATTRIBUTE_FLOATS)
        }
    }

    pub(super) fn integers(&self, name: &str) -> Result<Vec<i64>, String> {
        self.attribute(name).integers(tag::ATTRIBUTE_INTS)
    }

    pub(super) fn strings(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.attribute(name).fields(tag::ATTRIBUTE_STRINGS)
    }

    /// Returns a list whose name is `prefix` followed by its type, such as `keys_strings`.
    pub(super) fn typed_list(&self, prefix: &str, model: &mut Model) -> Result<Tensor, String> {
        for (name, attribute) in &self.attributes {
            let (element, numbers) = match name.strip_prefix(prefix) {
                Some("_strings") => (Type::Text, strings(*attribute, tag::ATTRIBUTE_STRINGS, model)?),
                Some("_ints" | "_int64s") => (Type::Int64, to_floats(self.integers(name)?)),
                Some("_floats") => (Type::Float, self.floats(name, model)?),
                Some("_tensor") => return self.tensor(name, model),
                _ => continue,
            };
            if !numbers.is_empty() {
                return Ok(Tensor::list(element, &numbers));
            }
        }

        Err(format!("attribute {prefix} is missing"))
    }
}
