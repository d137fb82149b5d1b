//! Operators that select and rearrange elements.

use super::{
    Translator, UNSUPPORTED,
    graph::Operator,
    tensor::{Tensor, Type, common_shape, length, resolve, to_shape},
};
use crate::require;

impl Translator<'_> {
    pub(super) fn layout_operator(
        &mut self,
        operator: &Operator<'_>,
        first: Tensor,
    ) -> Result<Tensor, String> {
        let shape = &first.shape;
        let rank = first.shape.len();
        let resolved = |axes: Vec<i64>, rank| {
            axes.iter().map(|axis| resolve(*axis, rank)).collect::<Result<Vec<_>, _>>()
        };

        match operator.kind {
            "Identity" => Ok(first),
            "Shape" if !operator.has("start") && !operator.has("end") => {
                Ok(Tensor::list(Type::Int64, &shape.iter().map(|size| *size as f64).collect::<Vec<_>>()))
            }
            "ConstantOfShape" => {
                let value = if operator.has("value") {
                    operator.tensor("value", &mut self.model)?
                } else {
                    Tensor::list(Type::Float, &[0.0])
                };
                value.reshape(Vec::new())?.broadcast(&to_shape(&first.integers()?)?)
            }
            "Expand" => {
                first.broadcast(&common_shape(shape, &to_shape(&self.parameter(operator, 1, "shape")?)?))
            }
            "Reshape" => reshape(&first, &self.parameter(operator, 1, "shape")?),
            "Flatten" => {
                let axis = operator.integer("axis", 1);
                let (outer, inner) =
                    shape.split_at(if axis == rank as i64 { rank } else { first.axis(axis)? });
                first.reshape(vec![length(outer)?, length(inner)?])
            }
            "Squeeze" => {
                let axes = resolved(self.parameter(operator, 1, "axes")?, rank)?;
                let remains =
                    |axis: &usize| if axes.is_empty() { shape[*axis] != 1 } else { !axes.contains(axis) };
                first.reshape((0..rank).filter(remains).map(|axis| shape[axis]).collect())
            }
            "Unsqueeze" => {
                let axes = self.parameter(operator, 1, "axes")?;
                let rank = rank + axes.len();
                let mut sizes = shape.iter().copied();
                let axes = resolved(axes, rank)?;

                first.reshape(
                    (0..rank)
                        .filter_map(|axis| if axes.contains(&axis) { Some(1) } else { sizes.next() })
                        .collect(),
                )
            }
            "Transpose" if operator.has("perm") => {
                first.transpose(&resolved(operator.integers("perm")?, rank)?)
            }
            "Transpose" => first.transpose(&(0..rank).rev().collect::<Vec<_>>()),
            "Concat" => self.concat(operator, &first),
            "Slice" => self.slice(operator, first),
            "Gather" => {
                let indices = self.input(operator, 1)?;
                self.gather(&first, operator.integer("axis", 0), &indices)
            }
            "GatherElements" => {
                let axis = operator.integer("axis", 0);
                let indices = self.input(operator, 1)?;
                first.only_axis(axis)?;
                self.gather(&first, axis, &indices)?.reshape(indices.shape)
            }
            _ => Err(UNSUPPORTED.into()),
        }
    }

    fn concat(&mut self, operator: &Operator<'_>, first: &Tensor) -> Result<Tensor, String> {
        let axis = first.axis(operator.integer("axis", 1))?;
        let outer = &first.shape[..axis];
        let inner = &first.shape[axis + 1..];
        let mut parts = Vec::new();
        let mut size = 0;

        for position in 0..operator.inputs.len() {
            let Tensor { shape, values, .. } = self.input(operator, position)?;
            require!(
                shape.len() == first.shape.len() && shape.starts_with(outer) && shape.ends_with(inner),
                "shapes {:?} and {shape:?} do not match",
                first.shape
            );
            parts.push((values, length(&shape[axis..])?));
            size += shape[axis];
        }

        let shape = [outer, &[size], inner].concat();
        let mut values = Vec::with_capacity(length(&shape)?);
        for block in 0..length(outer)? {
            values.extend(parts.iter().flat_map(|(part, width)| &part[block * width..][..*width]));
        }

        Tensor::new(first.element, shape, values)
    }

    fn slice(&mut self, operator: &Operator<'_>, mut tensor: Tensor) -> Result<Tensor, String> {
        let starts = self.parameter(operator, 1, "starts")?;
        let ends = self.parameter(operator, 2, "ends")?;
        let axes = self.parameter(operator, 3, "axes")?;
        require!(self.parameter(operator, 4, "steps")?.iter().all(|step| *step == 1), "steps must be 1");

        for (position, (start, end)) in starts.into_iter().zip(ends).enumerate() {
            let axis = tensor.axis(axes.get(position).copied().unwrap_or(position as i64))?;
            let size = tensor.shape[axis] as i64;
            let clamp = |index: i64| (if index < 0 { index + size } else { index }).clamp(0, size) as usize;
            tensor = tensor.take(axis, &Vec::from_iter(clamp(start)..clamp(end)))?;
        }

        Ok(tensor)
    }
}

fn reshape(tensor: &Tensor, sizes: &[i64]) -> Result<Tensor, String> {
    let size = |(axis, size): (usize, &i64)| match *size {
        // A graph that was exported with a fixed batch size reshapes its score to that size.
        _ if tensor.values.len() == 1 => 1,
        -1 => 1,
        0 => tensor.shape.get(axis).copied().unwrap_or(1),
        size => size as usize,
    };

    let mut shape: Vec<usize> = sizes.iter().enumerate().map(size).collect();
    if let Some(inferred) = sizes.iter().position(|size| *size == -1) {
        shape[inferred] = tensor.values.len() / length(&shape)?;
    }

    tensor.reshape(shape)
}
