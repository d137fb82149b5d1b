//! The representation of `jsonb` values, with their equality, sort order and containment.

use super::tree::{Json, Kind};
use crate::{budget::Budget, error::Result};
use std::sync::{Arc, OnceLock};

/// A `jsonb` value: its normalized text, and a sort key that is computed for the first comparison.
#[derive(Clone, Debug)]
pub struct Jsonb(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    text: Box<str>,
    key: OnceLock<Box<[u8]>>,
}

impl From<&str> for Jsonb {
    /// Wraps text that is already normalized.
    fn from(text: &str) -> Jsonb {
        Jsonb(Arc::new(Shared { text: text.into(), key: OnceLock::new() }))
    }
}

impl std::ops::Deref for Jsonb {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.text
    }
}

impl Jsonb {
    /// Returns the approximate heap size, including the sort key.
    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<Shared>() + 3 * self.len()
    }

    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Returns bytes that compare like the value.
    pub(crate) fn key(&self) -> &[u8] {
        self.0.key.get_or_init(|| {
            let mut key = Vec::new();
            match Json::parse(self) {
                // At the top level, an empty array sorts before all scalars.
                Ok(json) if json.text == "[]" => {}
                Ok(json) => write_key(&json, &mut key),
                Err(_) => key.extend(self.bytes()),
            }

            key.into()
        })
    }
}

fn write_key(json: &Json<'_>, key: &mut Vec<u8>) {
    key.push(json.kind as u8);
    match json.kind {
        Kind::Array | Kind::Object => {
            key.extend((json.children.len() as u32).to_be_bytes());
            for child in &json.children {
                key.extend(child.key.bytes().chain([0]));
                write_key(child, key);
            }
        }
        Kind::Number => {
            let digits = significant(json).trim_start_matches('-');
            let magnitude = (digits.find('.').unwrap_or(digits.len()) as u16 | 0x8000).to_be_bytes();
            let inversion = if json.text.starts_with('-') { 0xFF } else { 0 };
            key.extend(magnitude.into_iter().chain(digits.bytes()).chain([0]).map(|byte| byte ^ inversion));
        }
        _ => key.extend(json.unquoted().unwrap_or_default().bytes().chain([0])),
    }
}

/// Returns the text of a scalar, without the trailing zeros of a fraction.
fn significant<'t>(json: &Json<'t>) -> &'t str {
    let has_fraction = json.kind == Kind::Number && json.text.contains('.');
    if has_fraction { json.text.trim_end_matches('0').trim_end_matches('.') } else { json.text }
}

/// Returns whether `whole` contains `part` at the same level of nesting.
pub(super) fn contains(whole: &Json<'_>, part: &Json<'_>, budget: &mut Budget<'_>) -> Result<bool> {
    if whole.kind != part.kind {
        return Ok(false);
    }
    if part.kind.is_scalar() {
        budget.spend((whole.text.len() + part.text.len()) / 8)?;
        return Ok(significant(whole) == significant(part));
    }

    'parts: for wanted in &part.children {
        for child in &whole.children {
            budget.spend(2 + wanted.key.len() / 8)?;
            if child.key == wanted.key && contains(child, wanted, budget)? {
                continue 'parts;
            }
        }
        return Ok(false);
    }

    Ok(true)
}
