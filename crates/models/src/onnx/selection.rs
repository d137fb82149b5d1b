//! Operators that select elements by index or rank.

use super::{
    Translator,
    graph::Operator,
    tensor::{Tensor, Type, resolve},
};
use crate::{
    require,
    steps::{Function, Model, Operand, Step},
};
use std::ops::Add;

pub(super) fn positions(count: usize) -> Vec<Operand> {
    (0..count).map(|position| Operand::Constant(position as f64)).collect()
}

/// Returns the value of the first key that equals `wanted`, which is missing if there is none.
pub(super) fn find(
    model: &mut Model,
    keys: &[Operand],
    wanted: Operand,
    values: &[Operand],
) -> Result<Operand, String> {
    let matches = model.map_with(keys, wanted, |a, b| f64::from(a == b))?;
    let select =
        |later, (is_match, value): (Operand, &Operand)| model.scalar(Step::Select([is_match, *value, later]));
    matches.into_iter().zip(values).try_rfold(Operand::Constant(f64::NAN), select)
}

impl<'a> Translator<'a> {
    pub(super) fn gather(&mut self, data: &Tensor, axis: i64, indices: &Tensor) -> Result<Tensor, String> {
        let axis = data.axis(axis)?;
        let size = data.shape[axis];
        let shape = [&data.shape[..axis], &indices.shape, &data.shape[axis + 1..]].concat();
        if let Ok(indices) = indices.integers() {
            let positions =
                indices.iter().map(|index| resolve(*index, size)).collect::<Result<Vec<_>, _>>()?;
            return data.take(axis, &positions)?.reshape(shape);
        }

        require!(data.stride(axis) == 1, "computed indices must select along the last axis");
        self.model.precision = data.element.precision();
        let from_start = |index, size| if index < 0.0 { index + size } else { index };
        let indices = self.model.map_with(&indices.values, Operand::Constant(size as f64), from_start)?;

        let keys = positions(size);
        let mut values = Vec::new();
        for row in data.values.chunks(size) {
            for index in &indices {
                values.push(find(&mut self.model, &keys, *index, row)?);
            }
        }

        Tensor::new(data.element, shape, values)
    }

    /// Translates `TopK` by ranking every element, and returns the values.
    pub(super) fn top_k(&mut self, operator: &Operator<'a>, row: &Tensor) -> Result<Tensor, String> {
        let axis = row.only_axis(operator.integer("axis", -1))?;
        let all = positions(row.values.len());
        let count = self.input(operator, 1)?.integers()?[0] as usize;
        let is_ahead: [Function; 2] = match operator.integer("largest", 1) {
            0 => [|a, b| f64::from(a <= b), |a, b| f64::from(a < b)],
            _ => [|a, b| f64::from(a >= b), |a, b| f64::from(a > b)],
        };

        let mut ranks = Vec::new();
        let mut values = Vec::new();
        let mut indices = Vec::new();
        for (position, value) in row.values.iter().enumerate() {
            let mut ahead = self.model.map_with(&row.values[..position], *value, is_ahead[0])?;
            ahead.extend(self.model.map_with(&row.values[position..], *value, is_ahead[1])?);
            ranks.push(self.model.fold(&ahead, f64::add)?);
        }

        for rank in all.get(..count).ok_or("k is out of range")? {
            values.push(find(&mut self.model, &ranks, *rank, &row.values)?);
            indices.push(find(&mut self.model, &ranks, *rank, &all)?);
        }

        let mut shape = row.shape.clone();
        shape[axis] = count;
        let indices = Tensor::new(Type::Int64, shape.clone(), indices)?;
        if let Some(name) = operator.outputs.get(1) {
            self.tensors.insert(name, indices);
        }
        Tensor::new(row.element, shape, values)
    }
}
