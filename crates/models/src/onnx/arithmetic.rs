//! Element-wise operators, reductions and matrix products.

use super::{
    Translator, UNSUPPORTED,
    graph::Operator,
    selection::{find, positions},
    tensor::{Tensor, Type, common_shape},
};
use crate::{
    require,
    steps::{Function, Model, Operand, Step, logistic},
};
use std::ops::{Add, Div, Mul, Neg, Sub};

type Unary = fn(f64) -> f64;

// `f64::max` and `f64::min` would turn a missing value (NaN) into a number.
pub(super) const MAX: Function = |a, b| if a < b || b.is_nan() { b } else { a };
const MIN: Function = |a, b| if a > b || b.is_nan() { b } else { a };

fn unary(kind: &str, element: Type) -> Option<(Unary, Type)> {
    let function: Unary = match kind {
        "Abs" => f64::abs,
        "Neg" => f64::neg,
        "Floor" => f64::floor,
        "Ceil" => f64::ceil,
        "Reciprocal" => f64::recip,
        "Sqrt" => f64::sqrt,
        "Exp" => libm::exp,
        "Log" => libm::log,
        "Erf" => libm::erf,
        "Relu" => |number| MAX(number, 0.0),
        "Sigmoid" => logistic,
        "Tanh" if element == Type::Float => |number| libm::tanhf(number as f32).into(),
        "Tanh" => libm::tanh,
        "Not" => |number| f64::from(number == 0.0),
        "IsNaN" => return Some((|number| number.is_nan().into(), Type::Bool)),
        _ => return None,
    };

    Some((function, element))
}

fn binary(kind: &str, element: Type) -> Option<(Function, Type)> {
    Some(match kind {
        "Add" | "Sum" => (f64::add, element),
        "Sub" => (f64::sub, element),
        "Mul" | "And" => (f64::mul, element),
        "Div" if element.is_float() => (f64::div, element),
        "Div" => (|a, b| (a / b).trunc(), element),
        "Pow" => (libm::pow, element),
        "Max" | "Or" => (MAX, element),
        "Min" => (MIN, element),
        "Equal" => (|a, b| f64::from(a == b), Type::Bool),
        "Less" => (|a, b| f64::from(a < b), Type::Bool),
        "LessOrEqual" => (|a, b| f64::from(a <= b), Type::Bool),
        "Greater" => (|a, b| f64::from(a > b), Type::Bool),
        "GreaterOrEqual" => (|a, b| f64::from(a >= b), Type::Bool),
        _ => return None,
    })
}

/// Reduces a row to one value, as the operator `kind` does.
pub(super) fn reduce(model: &mut Model, kind: &str, row: &[Operand]) -> Result<Operand, String> {
    match kind {
        "ReduceSum" => model.fold(row, f64::add),
        "ReduceProd" => model.fold(row, f64::mul),
        "ReduceMax" => model.fold(row, MAX),
        "ReduceMin" => model.fold(row, MIN),
        "ReduceMean" => {
            let sum = model.fold(row, f64::add)?;
            model.binary(sum, Operand::Constant(row.len() as f64), f64::div)
        }
        "ReduceL1" => model.map(row, f64::abs).and_then(|row| model.fold(&row, f64::add)),
        "ReduceL2" => model.map(row, f64::abs).and_then(|row| model.fold(&row, libm::hypot)),
        "ReduceSumSquare" => {
            model.map(row, |number| number * number).and_then(|row| model.fold(&row, f64::add))
        }
        "ReduceLogSumExp" => {
            let (greatest, powers) = model.shifted_powers(row)?;
            let sum = model.fold(&powers, f64::add)?;
            model.binary(sum, greatest, |sum, greatest| libm::log(sum) + greatest)
        }
        "ArgMax" | "ArgMin" => {
            let best = model.fold(row, if kind == "ArgMax" { MAX } else { MIN })?;
            find(model, row, best, &positions(row.len()))
        }
        _ => Err(UNSUPPORTED.into()),
    }
}

impl Translator<'_> {
    /// Translates an operator of the default `ai.onnx` domain.
    pub(super) fn core_operator(
        &mut self,
        operator: &Operator<'_>,
        mut first: Tensor,
    ) -> Result<Tensor, String> {
        if let Some((function, element)) = unary(operator.kind, first.element) {
            return Tensor::new(element, first.shape, self.model.map(&first.values, function)?);
        }

        if let Some((function, element)) = binary(operator.kind, first.element) {
            require!(
                operator.has_input(1) || matches!(operator.kind, "Sum" | "Max" | "Min"),
                "missing input"
            );

            for position in 1..operator.inputs.len() {
                let next = self.input(operator, position)?;
                first = self.zip(&first, &next, function)?;
            }
            return Ok(Tensor { element, ..first });
        }

        match operator.kind {
            "Cast" => self.cast(first, Type::new(operator.integer("to", 0))?),
            "LeakyRelu" => {
                let slope = Tensor::list(first.element, &[operator.float("alpha", 0.01)]);
                self.zip(&first, &slope, |number, slope| if number < 0.0 { number * slope } else { number })
            }
            "Clip" => {
                for (position, name, none, function) in [(1, "min", f64::MIN, MAX), (2, "max", f64::MAX, MIN)]
                {
                    let bound = if operator.has_input(position) {
                        self.input(operator, position)?
                    } else {
                        Tensor::list(first.element, &[operator.float(name, none)])
                    };
                    first = self.zip(&first, &bound, function)?;
                }

                Ok(first)
            }
            "Where" => {
                let yes = self.input(operator, 1)?;
                let no = self.input(operator, 2)?;
                self.elementwise([&first, &yes, &no], yes.element, Step::Select)
            }
            "Softmax" => {
                first.only_axis(operator.integer("axis", -1))?;
                Tensor::new(first.element, first.shape, self.model.softmax(&first.values)?)
            }
            "CumSum" if operator.integer("exclusive", 0) == 0 && operator.integer("reverse", 0) == 0 => {
                first.only_axis(self.input(operator, 1)?.integers()?[0])?;
                let mut sums = first.values.to_vec();
                for position in 1..sums.len() {
                    sums[position] = self.model.binary(sums[position - 1], sums[position], f64::add)?;
                }

                Tensor::new(first.element, first.shape, sums)
            }
            "MatMul" | "Gemm" => self.matrix_product(operator, first),
            kind if kind.starts_with("Reduce") || kind.starts_with("Arg") => self.reduction(operator, first),
            _ => self.layout_operator(operator, first),
        }
    }

    /// Broadcasts tensors to a common shape, and adds a step for each element.
    fn elementwise<const N: usize>(
        &mut self,
        tensors: [&Tensor; N],
        element: Type,
        step: impl Fn([Operand; N]) -> Step,
    ) -> Result<Tensor, String> {
        let shape = tensors.iter().fold(Vec::new(), |shape, tensor| common_shape(&shape, &tensor.shape));
        let count = super::tensor::length(&shape)?;
        self.charge(N * count)?;

        let tensors = tensors.iter().map(|tensor| tensor.broadcast(&shape)).collect::<Result<Vec<_>, _>>()?;
        let values = (0..count).map(|index| {
            self.model.scalar(step(std::array::from_fn(|operand| tensors[operand].values[index])))
        });
        Tensor::new(element, shape, values.collect::<Result<Vec<_>, _>>()?)
    }

    pub(super) fn zip(
        &mut self,
        left: &Tensor,
        right: &Tensor,
        function: Function,
    ) -> Result<Tensor, String> {
        self.elementwise([left, right], left.element, |operands| Step::Binary(operands, function))
    }

    pub(super) fn cast(&mut self, tensor: Tensor, element: Type) -> Result<Tensor, String> {
        self.model.precision = element.precision();
        let function: Unary = match (tensor.element, element) {
            (from, to) if from == to => return Ok(tensor),
            (Type::Text, _) | (_, Type::Text) => {
                return Err(
                    "cannot convert between strings and numbers; give each type its own encoder".into()
                );
            }
            (_, Type::Double) | (Type::Bool, _) => return Ok(Tensor { element, ..tensor }),
            (_, Type::Float) => f64::from,
            (_, Type::Bool) => |number| f64::from(number != 0.0),
            (_, Type::Int32 | Type::Int64) => f64::trunc,
        };

        Tensor::new(element, tensor.shape, self.model.map(&tensor.values, function)?)
    }

    fn reduction(&mut self, operator: &Operator<'_>, tensor: Tensor) -> Result<Tensor, String> {
        require!(operator.integer("select_last_index", 0) == 0, "select_last_index must be 0");
        let (axes, element) = if operator.kind.starts_with("Arg") {
            (vec![operator.integer("axis", 0)], Type::Int64)
        } else {
            (self.parameter(operator, 1, "axes")?, tensor.element)
        };

        let axes = axes.iter().map(|axis| tensor.axis(*axis)).collect::<Result<Vec<_>, _>>()?;
        let reduces_all = axes.is_empty() && operator.integer("noop_with_empty_axes", 0) == 0;
        let (reduced, others): (Vec<_>, Vec<_>) =
            (0..tensor.shape.len()).partition(|axis| reduces_all || axes.contains(axis));

        let rows = tensor.transpose(&[&others[..], &reduced].concat())?.values;
        let rows = rows.chunks(reduced.iter().map(|axis| tensor.shape[*axis]).product());
        let values =
            rows.map(|row| reduce(&mut self.model, operator.kind, row)).collect::<Result<Vec<_>, _>>()?;

        let reduced_size = (operator.integer("keepdims", 1) != 0).then_some(1);
        let size = |axis| if others.contains(&axis) { Some(tensor.shape[axis]) } else { reduced_size };
        Tensor::new(element, (0..tensor.shape.len()).filter_map(size).collect(), values)
    }

    /// Translates `MatMul` or `Gemm`: rows times a constant matrix, plus an optional bias.
    fn matrix_product(&mut self, operator: &Operator<'_>, left: Tensor) -> Result<Tensor, String> {
        require!(operator.integer("transA", 0) == 0, "transA must be 0");
        let mut right = self.input(operator, 1)?;
        if right.shape.len() > 1 && operator.integer("transB", 0) == 0 {
            right = right.transpose(&[1, 0])?;
        }

        let (width, rows) = left.shape.split_last().ok_or("input is a scalar")?;
        let columns = right.shape.strip_suffix(&[*width]);
        let columns = columns.ok_or_else(|| format!("weights must be a matrix for {width} inputs"))?;

        let mut values = Vec::new();
        for row in left.values.chunks(*width) {
            values.extend(self.model.push(Step::Dense(row.to_vec(), right.constants()?))?);
        }

        let product = Tensor::new(left.element, [rows, columns].concat(), values)?;
        let product = self.scale(product, operator.float("alpha", 1.0))?;
        if !operator.has_input(2) {
            return Ok(product);
        }

        let bias = self.input(operator, 2)?;
        let bias = self.scale(bias, operator.float("beta", 1.0))?;
        self.zip(&product, &bias, f64::add)
    }

    pub(super) fn scale(&mut self, tensor: Tensor, factor: f64) -> Result<Tensor, String> {
        if factor == 1.0 {
            Ok(tensor)
        } else {
            self.zip(&tensor, &Tensor::list(Type::Double, &[factor]), f64::mul)
        }
    }
}
