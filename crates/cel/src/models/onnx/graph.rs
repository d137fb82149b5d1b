//! Decodes the graph structure of an ONNX file. The field numbers come from `onnx.proto`.

use super::{super::require, protobuf::Message};
use rustc_hash::{FxHashMap, FxHashSet};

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
    pub(super) inputs: Vec<&'a str>,
    pub(super) outputs: Vec<&'a str>,
    pub(super) attributes: FxHashMap<&'a str, Message<'a>>,
}

impl<'a> Graph<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Graph<'a>, String> {
        let graph = Message::read(bytes)?.message(7)?;
        let constants = graph.messages(5).map(|constant| tensor(&constant?));
        let constants = constants.collect::<Result<FxHashMap<_, _>, _>>()?;
        let mut inputs = graph.messages(11).collect::<Result<Vec<_>, _>>()?;
        inputs.retain(|input| !input.text(1).is_ok_and(|name| constants.contains_key(name)));
        let input = match &inputs[..] {
            [input] => input.text(1).ok().zip(width(input)),
            _ => None,
        };
        let (input, width) = input.ok_or(
            "unsupported model inputs; convert the model with a single input of FloatTensorType([None, n])",
        )?;
        let output = graph.message(12)?.text(1)?;

        require!(graph.messages(1).count() <= OPERATORS_MAX, "model has more than {OPERATORS_MAX} operators");
        let all = graph.messages(1).map(|node| Operator::read(&node?)).collect::<Result<Vec<_>, _>>()?;
        let (mut needed, mut operators) = (FxHashSet::from_iter([output]), Vec::new());
        for operator in all.into_iter().rev() {
            if operator.outputs.iter().any(|name| needed.contains(name)) {
                needed.extend(&operator.inputs);
                operators.push(operator);
            }
        }
        operators.reverse();
        Ok(Graph { input, width, output, constants, operators })
    }
}

fn tensor<'a>(tensor: &Message<'a>) -> Result<(&'a str, Tensor), String> {
    let (name, shape, element) = (tensor.text(8)?, tensor.integers(1)?, tensor.integer(2)?);
    // `float_data` (field 4) and `raw_data` (field 9) have the same encoding.
    let floats = if element == FLOAT { [tensor.floats(4)?, tensor.floats(9)?].concat() } else { Vec::new() };
    Ok((name, Tensor { shape, floats }))
}

/// Returns the number of columns of an input, or `None` if it is not a float matrix.
fn width(input: &Message<'_>) -> Option<usize> {
    let tensor_type = input.message(2).ok()?.message(1).ok()?;
    let (element, shape) = (tensor_type.integer(1).ok()?, tensor_type.message(2).ok()?);
    let columns = usize::try_from(shape.message(1).ok()?.integer(1).ok()?).ok()?;
    (element == FLOAT && shape.messages(1).count() == 2 && columns > 0).then_some(columns)
}

impl<'a> Operator<'a> {
    fn read(node: &Message<'a>) -> Result<Operator<'a>, String> {
        let named = |attribute: Message<'a>| Ok((attribute.text(1)?, attribute));
        Ok(Operator {
            inputs: node.texts(1)?,
            outputs: node.texts(2)?,
            kind: node.text(4)?,
            attributes: node
                .messages(5)
                .map(|attribute| attribute.and_then(named))
                .collect::<Result<_, _>>()?,
            domain: node.text(7)?,
        })
    }

    pub(super) fn float(&self, name: &str, default: f32) -> Result<f32, String> {
        self.attributes.get(name).map_or(Ok(default), |value| Ok(value.floats(2)?.pop().unwrap_or(0.0)))
    }

    pub(super) fn integer(&self, name: &str, default: i64) -> Result<i64, String> {
        self.attributes.get(name).map_or(Ok(default), |value| value.integer(3))
    }

    pub(super) fn text(&self, name: &str, default: &'a str) -> Result<&'a str, String> {
        self.attributes.get(name).map_or(Ok(default), |value| value.text(4))
    }

    pub(super) fn floats(&self, name: &str) -> Result<Vec<f32>, String> {
        self.attributes.get(name).map_or(Ok(Vec::new()), |value| value.floats(7))
    }

    pub(super) fn integers(&self, name: &str) -> Result<Vec<i64>, String> {
        self.attributes.get(name).map_or(Ok(Vec::new()), |value| value.integers(8))
    }

    pub(super) fn texts(&self, name: &str) -> Result<Vec<&'a str>, String> {
        self.attributes.get(name).map_or(Ok(Vec::new()), |value| value.texts(9))
    }
}
