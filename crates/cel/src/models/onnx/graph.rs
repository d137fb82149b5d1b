//! Extracts the input, constants and operators from a decoded ONNX model.

use super::{
    super::require,
    messages::{AttributeProto, ModelProto, NodeProto, TensorProto, ValueInfoProto},
};
use rustc_hash::{FxHashMap, FxHashSet};

pub(super) const CORRUPT: &str = "file is corrupt or not an ONNX model";

/// The ONNX data type code for 32-bit floats.
pub(super) const FLOAT: i64 = 1;

/// The operator limit. A neural network layer needs three operators, and a whole tree ensemble needs one.
const OPERATORS_MAX: usize = 1024;

pub(super) struct Graph<'a> {
    pub(super) input: &'a str,
    pub(super) width: usize,
    /// The name of the last output. A classifier outputs its label first and its probabilities last.
    pub(super) output: &'a str,
    pub(super) constants: FxHashMap<&'a str, Tensor>,
    /// The operators that the output depends on, in file order.
    pub(super) operators: Vec<Operator<'a>>,
}

pub(super) struct Tensor {
    pub(super) shape: Vec<i64>,
    /// The elements. Empty if they are not floats or are stored in an external file.
    pub(super) floats: Vec<f32>,
}

pub(super) struct Operator<'a> {
    pub(super) kind: &'a str,
    pub(super) domain: &'a str,
    pub(super) inputs: &'a [String],
    pub(super) outputs: &'a [String],
    pub(super) attributes: FxHashMap<&'a str, &'a AttributeProto>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(model: &'a ModelProto) -> Result<Graph<'a>, String> {
        let graph = model.graph.as_ref().ok_or(CORRUPT)?;
        let constants = graph.initializer.iter().map(tensor).collect::<Result<FxHashMap<_, _>, _>>()?;
        let mut inputs = graph.input.iter().filter(|input| !constants.contains_key(input.name.as_str()));
        let input = match (inputs.next(), inputs.next()) {
            (Some(input), None) => width(input).map(|width| (input.name.as_str(), width)),
            _ => None,
        };
        let (input, width) = input.ok_or(
            "unsupported model inputs; convert the model with a single input of FloatTensorType([None, n])",
        )?;
        let output = graph.output.last().ok_or(CORRUPT)?.name.as_str();

        require!(graph.node.len() <= OPERATORS_MAX, "model has more than {OPERATORS_MAX} operators");
        let (mut needed, mut operators) = (FxHashSet::from_iter([output]), Vec::new());
        for operator in graph.node.iter().rev().map(Operator::new) {
            if operator.outputs.iter().any(|name| needed.contains(name.as_str())) {
                needed.extend(operator.inputs.iter().map(String::as_str));
                operators.push(operator);
            }
        }
        operators.reverse();
        Ok(Graph { input, width, output, constants, operators })
    }
}

fn tensor(tensor: &TensorProto) -> Result<(&str, Tensor), String> {
    let mut floats = Vec::new();
    if tensor.data_type == FLOAT {
        let (words, []) = tensor.raw_data.as_chunks() else { return Err(CORRUPT.into()) };
        floats.extend_from_slice(&tensor.float_data);
        floats.extend(words.iter().copied().map(f32::from_le_bytes));
    }
    Ok((&tensor.name, Tensor { shape: tensor.dims.clone(), floats }))
}

/// Returns the number of columns of an input, or `None` if it is not a float matrix.
fn width(input: &ValueInfoProto) -> Option<usize> {
    let tensor = input.value_type.as_ref()?.tensor_type.as_ref()?;
    let [_, columns] = &tensor.shape.as_ref()?.dim[..] else { return None };
    usize::try_from(columns.dim_value).ok().filter(|columns| tensor.elem_type == FLOAT && *columns > 0)
}

fn text(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|_| CORRUPT.into())
}

impl<'a> Operator<'a> {
    fn new(node: &'a NodeProto) -> Operator<'a> {
        Operator {
            kind: &node.op_type,
            domain: &node.domain,
            inputs: &node.input,
            outputs: &node.output,
            attributes: node.attribute.iter().map(|attribute| (attribute.name.as_str(), attribute)).collect(),
        }
    }

    pub(super) fn float(&self, name: &str, default: f32) -> f32 {
        self.attributes.get(name).map_or(default, |value| value.float)
    }

    pub(super) fn integer(&self, name: &str, default: i64) -> i64 {
        self.attributes.get(name).map_or(default, |value| value.int)
    }

    pub(super) fn text(&self, name: &str, default: &'a str) -> Result<&'a str, String> {
        self.attributes.get(name).map_or(Ok(default), |value| text(&value.string))
    }

    pub(super) fn floats(&self, name: &str) -> Vec<f32> {
        self.attributes.get(name).map_or(Vec::new(), |value| value.floats.clone())
    }

    pub(super) fn integers(&self, name: &str) -> Vec<i64> {
        self.attributes.get(name).map_or(Vec::new(), |value| value.ints.clone())
    }

    pub(super) fn texts(&self, name: &str) -> Result<Vec<&'a str>, String> {
        self.attributes.get(name).iter().flat_map(|value| &value.strings).map(|bytes| text(bytes)).collect()
    }
}
