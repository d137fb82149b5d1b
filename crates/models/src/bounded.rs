//! Lists with a length limit. A decoded element can be much larger than its encoding, so the size limit on
//! files is not enough to limit memory.

use crate::require;
use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Visitor};
use std::{fmt, ops::Deref};

/// The default limit on the length of a list.
pub(crate) const LIST_MAX: usize = 4_000_000;

/// Collects at most `limit` items, and fails if there are more.
pub(crate) fn collect<T>(
    what: &str,
    limit: usize,
    items: impl Iterator<Item = Result<T, String>>,
) -> Result<Vec<T>, String> {
    let items: Vec<T> = items.take(limit + 1).collect::<Result<_, _>>()?;
    require!(items.len() <= limit, "model has more than {limit} {what}; train a smaller model");
    Ok(items)
}

/// A list that fails to deserialize if it has more than `LIMIT` elements.
pub(crate) struct List<T, const LIMIT: usize = LIST_MAX>(pub(crate) Vec<T>);

impl<T, const LIMIT: usize> Default for List<T, LIMIT> {
    fn default() -> Self {
        List(Vec::new())
    }
}

impl<T, const LIMIT: usize> Deref for List<T, LIMIT> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<'de, T: Deserialize<'de>, const LIMIT: usize> Deserialize<'de> for List<T, LIMIT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const LIMIT: usize> Visitor<'de> for List<T, LIMIT> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<Self, A::Error> {
        while let Some(element) = elements.next_element()? {
            if self.len() == LIMIT {
                return Err(Error::custom(format!("array has more than {LIMIT} elements")));
            }
            self.0.push(element);
        }

        self.0.shrink_to_fit();
        Ok(self)
    }
}
