//! The query results for one event, and their binary encoding. Together with the event, they are sufficient
//! to reevaluate a decision later.

use crate::{
    code::Code,
    observed::Observed,
    program::Program,
    scalar::{Kind, Scalar},
};
use tollgate_schema::value::Decimal;

/// The results of a program's queries for one event, in query order. They are valid only for a program
/// compiled from the same source and names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    pub values: Vec<Observed>,
}

/// The error returned when encoded observations are corrupt or belong to another program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode observation {query} of {queries}: the data is corrupt or belongs to another program")]
pub struct ObservationsError {
    pub query: usize,
    pub queries: usize,
}

const MISSING: u8 = 0;
const PRESENT: u8 = 1;
/// The tag for an overflow. Tag 2 (`PRESENT + 1`) encodes `true`.
const OVERFLOW: u8 = 3;
const SCAN_LIMIT: u8 = 4;

impl Observations {
    /// Returns whether any query exceeded the scan limit.
    #[inline]
    pub fn exceed_scan_limit(&self) -> bool {
        self.values.iter().any(|value| matches!(value, Observed::ScanLimit))
    }

    /// Appends the encoded observations to `bytes`. The encoding is deterministic.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        for value in &self.values {
            match value {
                Observed::Missing => bytes.push(MISSING),
                Observed::Overflow => bytes.push(OVERFLOW),
                Observed::ScanLimit => bytes.push(SCAN_LIMIT),
                // A boolean is encoded in the tag byte.
                Observed::Bool(boolean) => bytes.push(PRESENT + u8::from(*boolean)),
                Observed::Integer(number) => write_integer(*number, bytes),
                Observed::Float(number) => {
                    bytes.push(PRESENT);
                    bytes.extend_from_slice(&number.to_le_bytes());
                }
                Observed::Decimal(high, low) => {
                    bytes.push(PRESENT);
                    bytes.extend_from_slice(&low.to_le_bytes());
                    bytes.extend_from_slice(&high.to_le_bytes());
                }
                Observed::Text(text) => write_bytes(text.as_bytes(), bytes),
                Observed::Binary(binary) => write_bytes(binary, bytes),
            }
        }
    }

    /// Decodes the output of [`Observations::encode`].
    ///
    /// # Errors
    ///
    /// Fails if `bytes` does not hold exactly one valid result for each query of `program`.
    pub fn decode(program: &Program, bytes: &[u8]) -> Result<Observations, ObservationsError> {
        Observations::read(program.code(), bytes)
    }

    fn read(code: &Code, mut bytes: &[u8]) -> Result<Observations, ObservationsError> {
        let queries = code.queries.len();
        let mut values = Vec::with_capacity(queries);
        for (query, node) in code.queries.iter().enumerate() {
            let error = ObservationsError { query, queries };
            values.push(read(code.kind(*node), &mut bytes).ok_or(error)?);
        }

        if !bytes.is_empty() {
            return Err(ObservationsError { query: queries, queries });
        }
        Ok(Observations { values })
    }
}

/// Writes the `PRESENT` tag followed by a zigzag varint.
#[inline(always)]
fn write_integer(number: i64, bytes: &mut Vec<u8>) {
    let mut rest = (number << 1 ^ number >> 63) as u64;
    if rest < 0x80 {
        bytes.extend_from_slice(&[PRESENT, rest as u8]);
        return;
    }

    if rest < 1 << 28 {
        // Sums vary in encoded length, so encode up to four bytes without a mispredicted branch.
        let length = (rest.ilog2() / 7 + 1) as usize;
        let digits = (0..4).fold(0, |digits, index| digits | (rest & 0x7F << (7 * index)) << index);
        let end = bytes.len() + 1 + length;
        let digits = digits | 0x80_80_80 >> (32 - 8 * length);
        bytes.extend_from_slice(&(digits << 8 | u64::from(PRESENT)).to_le_bytes());
        bytes.truncate(end);
        return;
    }

    bytes.push(PRESENT);
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }

    bytes.push(rest as u8);
}

fn write_bytes(value: &[u8], bytes: &mut Vec<u8>) {
    write_integer(value.len() as i64, bytes);
    bytes.extend_from_slice(value);
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(count)?;
    *bytes = rest;
    Some(taken)
}

fn read_integer(bytes: &mut &[u8]) -> Option<i64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes, 1)?[0];
        let part = u64::from(byte & 0x7F);
        if part << shift >> shift != part {
            return None;
        }

        number |= part << shift;
        if byte < 0x80 {
            return Some((number >> 1) as i64 ^ -((number & 1) as i64));
        }
    }

    None
}

fn read(kind: Kind, bytes: &mut &[u8]) -> Option<Observed> {
    let first = take(bytes, 1)?[0];
    match first {
        MISSING => return Some(Observed::Missing),
        OVERFLOW => return Some(Observed::Overflow),
        SCAN_LIMIT => return Some(Observed::ScanLimit),
        _ => {}
    }

    if kind == Kind::Bool {
        return (first <= PRESENT + 1).then_some(Observed::Bool(first > PRESENT));
    }
    if first != PRESENT {
        return None;
    }

    Some(match kind {
        Kind::Integer | Kind::Time | Kind::Duration | Kind::Bool => Observed::Integer(read_integer(bytes)?),
        Kind::Float => Scalar::float(f64::from_le_bytes(take(bytes, 8)?.try_into().ok()?))?.into(),
        Kind::Decimal => {
            let unscaled = i128::from_le_bytes(take(bytes, 16)?.try_into().ok()?);
            Observed::decimal(Decimal::from_unscaled(unscaled)?)
        }
        Kind::Text | Kind::Binary => {
            let length = usize::try_from(read_integer(bytes)?).ok()?;
            let value = take(bytes, length)?;
            if kind == Kind::Binary {
                Observed::Binary(value.into())
            } else {
                Observed::Text(str::from_utf8(value).ok()?.into())
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored decisions use this encoding, so it must not change.
    #[test]
    fn integer_encoding_is_minimal() {
        let around = |power: i64| [power - 1, power, -power, -power - 1];
        for number in (0..63).flat_map(|bits| around(1 << bits)).chain([i64::MIN, i64::MAX, 0x0123_4567]) {
            let mut bytes = vec![9];
            write_integer(number, &mut bytes);
            let bits = 65 - (number ^ number >> 63).leading_zeros() as usize;
            assert_eq!((&bytes[..2], bytes.len()), (&[9, PRESENT][..], 2 + bits.div_ceil(7)), "{number}");

            let mut rest = &bytes[2..];
            assert_eq!((read_integer(&mut rest), rest.len()), (Some(number), 0));
        }
    }
}
