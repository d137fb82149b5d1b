//! The representation of arrays.

use crate::{Datum, datum::bytes_of};
use std::sync::Arc;

/// A one-dimensional array. Clones share the elements until one of them is modified.
#[derive(Clone, Debug, Default)]
pub struct Array(Arc<Shared>);

#[derive(Clone, Debug, Default)]
struct Shared {
    elements: Vec<Datum>,
    /// Budgets need the size at every access, which would otherwise take linear time.
    bytes: usize,
}

impl Array {
    /// Returns the approximate memory size of the elements.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// Returns whether another value refers to the elements.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Sets the element at a zero-based index, padding the array with NULLs if it is too short. Copies the
    /// elements first if they are shared.
    pub fn set(&mut self, index: usize, element: Datum) {
        let Shared { elements, bytes } = Arc::make_mut(&mut self.0);
        if index >= elements.len() {
            *bytes += (index + 1 - elements.len()) * Datum::Null.bytes();
            elements.resize(index + 1, Datum::Null);
        }

        *bytes += element.bytes();
        *bytes -= elements[index].bytes();
        elements[index] = element;
    }
}

impl std::ops::Deref for Array {
    type Target = [Datum];

    #[inline]
    fn deref(&self) -> &[Datum] {
        &self.0.elements
    }
}

impl From<Vec<Datum>> for Array {
    fn from(mut elements: Vec<Datum>) -> Array {
        elements.shrink_to_fit();
        let bytes = bytes_of(&elements);
        Array(Arc::new(Shared { elements, bytes }))
    }
}

impl From<&[Datum]> for Array {
    fn from(elements: &[Datum]) -> Array {
        elements.to_vec().into()
    }
}

impl<const N: usize> From<[Datum; N]> for Array {
    fn from(elements: [Datum; N]) -> Array {
        Vec::from(elements).into()
    }
}

impl FromIterator<Datum> for Array {
    fn from_iter<I: IntoIterator<Item = Datum>>(elements: I) -> Array {
        Vec::from_iter(elements).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_maintains_the_size_and_leaves_clones_unchanged() {
        let original = Array::from([Datum::text("x".repeat(100)), Datum::Integer(2)]);
        let mut changed = original.clone();
        changed.set(0, Datum::Integer(1));
        changed.set(3, Datum::text("y".repeat(70)));

        assert_eq!(changed[..3], [Datum::Integer(1), Datum::Integer(2), Datum::Null]);
        assert_eq!(changed.bytes(), bytes_of(&changed));
        assert_eq!(original[0].as_str().len(), 100);
    }
}
