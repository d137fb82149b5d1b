//! What was observed for one event: enough, with the event's values, to judge it again at any time.

use crate::{
    code::Code,
    observed::Observed,
    program::Program,
    scalar::{Kind, Scalar},
};
use tollgate_schema::value::Decimal;

/// The values of everything that a program asks the store, in the program's order. Only the program that made
/// them, or one compiled of the same texts and names, understands them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    pub values: Vec<Observed>,
}

/// Bytes that are no observations of the program they were given to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("observation {question} of {questions} can't be read: the bytes are another program's, or damaged")]
pub struct ObservationsError {
    pub question: usize,
    pub questions: usize,
}

const MISSING: u8 = 0;
const PRESENT: u8 = 1;
/// 2 is a truth that holds.
const OVERFLOW: u8 = 3;

impl Observations {
    /// Appends them to `bytes`. Equal observations have equal bytes.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        for value in &self.values {
            match value {
                Observed::Missing => bytes.push(MISSING),
                Observed::Overflow => bytes.push(OVERFLOW),
                // A truth is told by the first byte alone.
                Observed::Truth(truth) => bytes.push(PRESENT + u8::from(*truth)),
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

    /// Reads what [`Observations::encode`] wrote, for the same program.
    pub fn decode(program: &Program, bytes: &[u8]) -> Result<Observations, ObservationsError> {
        Observations::read(program.code(), bytes)
    }

    fn read(code: &Code, mut bytes: &[u8]) -> Result<Observations, ObservationsError> {
        let questions = code.questions.len();
        let mut values = Vec::with_capacity(questions);
        for (question, node) in code.questions.iter().enumerate() {
            let error = ObservationsError { question, questions };
            values.push(read(code.kind(*node), &mut bytes).ok_or(error)?);
        }
        let is_read = bytes.is_empty();
        is_read.then_some(Observations { values }).ok_or(ObservationsError { question: questions, questions })
    }
}

/// [`PRESENT`], then seven bits a byte, the lowest first; small numbers of either sign are short.
#[inline(always)]
fn write_integer(number: i64, bytes: &mut Vec<u8>) {
    let mut rest = (number << 1 ^ number >> 63) as u64;
    if rest < 0x80 {
        return bytes.extend_from_slice(&[PRESENT, rest as u8]);
    }
    if rest < 1 << 28 {
        // The processor can't guess how long a sum is, so its bytes are made without a branch.
        let length = (rest.ilog2() / 7 + 1) as usize;
        let digits = (0..4).fold(0, |digits, place| digits | (rest & 0x7F << (7 * place)) << place);
        let end = bytes.len() + 1 + length;
        let digits = digits | 0x80_80_80 >> (32 - 8 * length);
        bytes.extend_from_slice(&(digits << 8 | u64::from(PRESENT)).to_le_bytes());
        return bytes.truncate(end);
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
        _ => {}
    }
    if kind == Kind::Truth {
        return (first <= PRESENT + 1).then_some(Observed::Truth(first > PRESENT));
    }
    if first != PRESENT {
        return None;
    }
    Some(match kind {
        Kind::Integer | Kind::Time | Kind::Duration | Kind::Truth => Observed::Integer(read_integer(bytes)?),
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

    /// Stored decisions have these bytes.
    #[test]
    fn an_integer_has_as_few_bytes_as_it_needs() {
        let around = |power: i64| [power - 1, power, -power, -power - 1];
        for number in (0..63).flat_map(|bits| around(1 << bits)).chain([i64::MIN, i64::MAX, 0x0123_4567]) {
            let mut bytes = vec![9];
            write_integer(number, &mut bytes);
            let bits = 65 - (number ^ number >> 63).leading_zeros() as usize;
            assert_eq!((&bytes[..2], bytes.len()), (&[9, PRESENT][..], 2 + bits.div_ceil(7)), "{number}");
            let rest = &mut &bytes[2..];
            assert_eq!((read_integer(rest), rest.len()), (Some(number), 0));
        }
    }
}
