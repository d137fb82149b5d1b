//! Symbolic tensors, whose elements are constants or the results of model steps.

use crate::{
    bounded::{LIST_MAX, collect},
    require,
    steps::{Operand, Precision},
};
use std::rc::Rc;

pub(super) const RANK_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Type {
    Float,
    Double,
    Int32,
    Int64,
    Bool,
    Text,
}

impl Type {
    pub(super) fn new(code: i64) -> Result<Type, String> {
        Ok(match code {
            1 => Type::Float,
            6 => Type::Int32,
            7 => Type::Int64,
            8 => Type::Text,
            9 => Type::Bool,
            11 => Type::Double,
            _ => {
                return Err(format!("data type {code} is not supported; use float, double, int64 or string"));
            }
        })
    }

    pub(super) fn precision(self) -> Precision {
        if self == Type::Float { Precision::Single } else { Precision::Double }
    }

    pub(super) fn is_float(self) -> bool {
        matches!(self, Type::Float | Type::Double)
    }
}

/// Returns the number of elements of a shape, and checks the limits.
pub(super) fn length(shape: &[usize]) -> Result<usize, String> {
    require!(shape.len() <= RANK_MAX, "tensor has more than {RANK_MAX} dimensions");
    let bound = shape.iter().fold(1_usize, |product, size| product.saturating_mul(*size.max(&1)));
    require!(bound <= LIST_MAX, "tensor has more than {LIST_MAX} elements; train a smaller model");
    Ok(shape.iter().product())
}

pub(super) fn to_shape(sizes: &[i64]) -> Result<Vec<usize>, String> {
    let sizes = sizes.iter().map(|size| usize::try_from(*size).map_err(|_| format!("invalid size {size}")));
    collect("dimensions", RANK_MAX, sizes)
}

/// Resolves an index or axis, which counts from the end if it is negative.
pub(super) fn resolve(index: i64, count: usize) -> Result<usize, String> {
    let resolved = usize::try_from(if index < 0 { index + count as i64 } else { index });
    resolved
        .ok()
        .filter(|position| *position < count)
        .ok_or_else(|| format!("index or axis {index} is out of range"))
}

/// Returns the shape to which NumPy would broadcast two compatible shapes.
pub(super) fn common_shape(left: &[usize], right: &[usize]) -> Vec<usize> {
    let size = |shape: &[usize], back| shape.iter().rev().nth(back).copied().unwrap_or(1);
    (0..left.len().max(right.len())).rev().map(|back| size(left, back).max(size(right, back))).collect()
}

#[derive(Clone)]
pub(super) struct Tensor {
    pub(super) element: Type,
    pub(super) shape: Vec<usize>,
    /// The elements in row-major order.
    pub(super) values: Rc<[Operand]>,
}

impl Tensor {
    pub(super) fn new(
        element: Type,
        shape: Vec<usize>,
        values: impl Into<Rc<[Operand]>>,
    ) -> Result<Tensor, String> {
        let values = values.into();
        require!(length(&shape)? == values.len(), "{} values do not have the shape {shape:?}", values.len());
        Ok(Tensor { element, shape, values })
    }

    pub(super) fn list(element: Type, numbers: &[f64]) -> Tensor {
        Tensor {
            element,
            shape: vec![numbers.len()],
            values: numbers.iter().copied().map(Operand::Constant).collect(),
        }
    }

    pub(super) fn reshape(&self, shape: Vec<usize>) -> Result<Tensor, String> {
        Tensor::new(self.element, shape, self.values.clone())
    }

    pub(super) fn constants(&self) -> Result<Vec<f64>, String> {
        self.values.iter().map(|value| Ok(value.constant().ok_or("input must be a constant")?)).collect()
    }

    pub(super) fn integers(&self) -> Result<Vec<i64>, String> {
        Ok(self.constants()?.into_iter().map(|number| number as i64).collect())
    }

    pub(super) fn axis(&self, axis: i64) -> Result<usize, String> {
        resolve(axis, self.shape.len())
    }

    /// Resolves an axis, and checks that all other axes have size 1.
    pub(super) fn only_axis(&self, axis: i64) -> Result<usize, String> {
        let axis = self.axis(axis)?;
        require!(self.shape[axis] == self.values.len(), "input must be a single row");
        Ok(axis)
    }

    /// Returns the distance between consecutive elements along an axis.
    pub(super) fn stride(&self, axis: usize) -> usize {
        self.shape[axis + 1..].iter().product()
    }

    fn strided(&self, shape: Vec<usize>, strides: &[usize]) -> Result<Tensor, String> {
        let value = |mut position: usize| {
            let mut offset = 0;
            for (size, stride) in shape.iter().zip(strides).rev() {
                offset += position % size * stride;
                position /= size;
            }
            self.values[offset]
        };

        let values: Rc<[Operand]> = (0..length(&shape)?).map(value).collect();
        Tensor::new(self.element, shape, values)
    }

    /// Broadcasts the tensor to a shape of at least the same rank.
    pub(super) fn broadcast(&self, shape: &[usize]) -> Result<Tensor, String> {
        let mut strides = vec![0; shape.len() - self.shape.len()];
        for (axis, size) in self.shape.iter().enumerate() {
            require!(
                [1, shape[strides.len()]].contains(size),
                "shapes {:?} and {shape:?} do not match",
                self.shape
            );
            strides.push(if *size == 1 { 0 } else { self.stride(axis) });
        }

        self.strided(shape.to_vec(), &strides)
    }

    pub(super) fn transpose(&self, axes: &[usize]) -> Result<Tensor, String> {
        let rank = self.shape.len();
        require!(
            axes.len() == rank && (0..rank).all(|axis| axes.contains(&axis)),
            "invalid permutation of axes"
        );

        let (shape, strides): (_, Vec<_>) =
            axes.iter().map(|axis| (self.shape[*axis], self.stride(*axis))).unzip();
        self.strided(shape, &strides)
    }

    /// Selects positions along an axis.
    pub(super) fn take(&self, axis: usize, positions: &[usize]) -> Result<Tensor, String> {
        let mut shape = self.shape.clone();
        let stride = self.stride(axis);
        shape[axis] = positions.len();

        let mut values = Vec::with_capacity(length(&shape)?);
        for block in self.values.chunks((stride * self.shape[axis]).max(1)) {
            values.extend(positions.iter().flat_map(|position| &block[position * stride..][..stride]));
        }

        Tensor::new(self.element, shape, values)
    }
}
