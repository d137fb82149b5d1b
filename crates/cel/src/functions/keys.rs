//! Functions of keys: composite keys, stable hashes and table lookups. Keys and hashes are stored and
//! reproduced by other systems, so their definitions must never change.

use super::{Arguments, Function, strings::to_cel_string};
use crate::{budget, code::Resource, evaluate::Outcome, scalar::Scalar};
use ring::digest::{SHA256, digest};
use std::borrow::Cow;
use tollgate_schema::types::VALUE_BYTES_MAX;

/// Budget steps for hashing, escaping or looking up a short key.
const KEY_STEPS: u64 = 16;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let key = |position| {
        budget::charge(KEY_STEPS);
        arguments.scalar(position).map(|value| match value {
            Scalar::Text(text) => text,
            other => Cow::Owned(to_cel_string(&other)),
        })
    };

    Ok(match function {
        Function::Hash => Some(Scalar::Integer(hash(&key(0)?))),
        Function::Bucket => {
            let value = key(0)?;
            let salt = key(1)?;
            Some(Scalar::Integer(hash(&format!("{salt}:{value}")) % 100))
        }
        Function::Lookup => match arguments.resource(0) {
            Some(Resource::Lookup(table)) => table.get(&key(1)?),
            _ => None,
        },
        _ => {
            let mut joined = String::new();
            for position in 0..arguments.nodes.len() {
                if position > 0 {
                    joined.push('|');
                }
                for character in key(position)?.chars() {
                    if matches!(character, '|' | '\\') {
                        joined.push('\\');
                    }
                    joined.push(character);
                }

                if joined.len() > VALUE_BYTES_MAX as usize {
                    return Ok(None);
                }
            }

            Some(Scalar::Text(joined.into()))
        }
    })
}

/// Returns the first 63 bits of the SHA-256 digest.
fn hash(text: &str) -> i64 {
    let digest = digest(&SHA256, text.as_bytes());
    (u64::from_be_bytes(*digest.as_ref().first_chunk().expect("a SHA-256 digest has 32 bytes")) >> 1) as i64
}
