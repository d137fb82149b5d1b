//! The variable-length encoding of the fields of a stored decision.

use crate::model::Texts;
use std::borrow::Cow;
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{
    codec::RawParam,
    value::{Decimal, Value},
};

// Each value starts with one of these tags.
const NULL: u64 = 0;
const TINYINT: u64 = 1;
const SMALLINT: u64 = 2;
const INTEGER: u64 = 3;
const BIGINT: u64 = 4;
const TIMESTAMP: u64 = 5;
const FLOAT: u64 = 6;
const DECIMAL: u64 = 7;
const VARBINARY: u64 = 8;
/// The tag of the empty string. Other strings add their length to it.
const VARCHAR: u64 = 9;

/// Appends a number in LEB128.
#[inline(always)]
pub(super) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a signed number in zigzag encoding.
#[inline(always)]
pub(super) fn put_integer(out: &mut Vec<u8>, number: i64) {
    put_number(out, (number << 1 ^ number >> 63) as u64);
}

#[inline(always)]
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[inline(always)]
pub(super) fn put_optional(out: &mut Vec<u8>, text: Option<&str>) {
    let Some(text) = text else { return put_number(out, NULL) };
    put_number(out, VARCHAR + text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

#[inline(always)]
pub(super) fn put_texts(out: &mut Vec<u8>, texts: impl ExactSizeIterator<Item = impl AsRef<str>>) {
    put_number(out, texts.len() as u64);
    for text in texts {
        put_bytes(out, text.as_ref().as_bytes());
    }
}

/// Appends a value with its type. A timestamp is stored relative to the event time `at_us`.
#[inline]
pub(super) fn put_value(out: &mut Vec<u8>, value: &Value, at_us: i64) {
    let (tag, number) = match value {
        Value::TinyInt(number) => (TINYINT, i64::from(*number)),
        Value::SmallInt(number) => (SMALLINT, i64::from(*number)),
        Value::Integer(number) => (INTEGER, i64::from(*number)),
        Value::BigInt(number) => (BIGINT, *number),
        Value::Timestamp(micros) => (TIMESTAMP, micros.wrapping_sub(at_us)),
        Value::Null => return put_optional(out, None),
        Value::Varchar(text) => return put_optional(out, Some(text.as_str())),
        Value::Float(number) => {
            put_number(out, FLOAT);
            return out.extend_from_slice(&number.to_le_bytes());
        }
        Value::Decimal(number) => {
            put_number(out, DECIMAL);
            put_integer(out, (number.0 >> 64) as i64);
            return put_integer(out, number.0 as i64);
        }
        Value::Varbinary(bytes) => {
            put_number(out, VARBINARY);
            return put_bytes(out, bytes);
        }
    };

    put_number(out, tag);
    put_integer(out, number);
}

/// A sequential reader of encoded fields. Each method returns `None` if the bytes are malformed.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    #[inline(always)]
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }

        None
    }

    #[inline(always)]
    pub(super) fn integer(&mut self) -> Option<i64> {
        self.number().map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
    }

    /// Reads an integer of eight bytes.
    #[inline(always)]
    pub(super) fn fixed(&mut self) -> Option<i64> {
        self.0.split_off(..8)?.try_into().ok().map(i64::from_le_bytes)
    }

    /// Reads a length. Each item takes at least one byte, so a corrupt length is rejected before anything is
    /// allocated.
    #[inline(always)]
    pub(super) fn count(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok().filter(|count| *count <= self.0.len())
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count()?;
        self.0.split_off(..length)
    }

    #[inline(always)]
    pub(super) fn str(&mut self) -> Option<&'a str> {
        str::from_utf8(self.bytes()?).ok()
    }

    #[inline(always)]
    pub(super) fn text(&mut self) -> Option<Cow<'a, str>> {
        self.str().map(Cow::from)
    }

    #[inline(always)]
    pub(super) fn texts(&mut self) -> Option<Texts> {
        let count = self.count()?;
        let mut texts = Texts::with_capacity(count);
        for _ in 0..count {
            texts.push(self.str()?);
        }

        Some(texts)
    }

    pub(super) fn optional(&mut self) -> Option<Option<Cow<'a, str>>> {
        Some(self.value(0)?.as_str().map(Cow::from))
    }

    /// Reverses [`put_value`].
    #[inline(always)]
    pub(super) fn value(&mut self, at_us: i64) -> Option<RawParam<'a>> {
        Some(match self.number()? {
            NULL => RawParam::Null,
            TINYINT => RawParam::TinyInt(self.integer()?.try_into().ok()?),
            SMALLINT => RawParam::SmallInt(self.integer()?.try_into().ok()?),
            INTEGER => RawParam::Integer(self.integer()?.try_into().ok()?),
            BIGINT => RawParam::BigInt(self.integer()?),
            TIMESTAMP => RawParam::Timestamp(self.integer()?.wrapping_add(at_us)),
            FLOAT => RawParam::Float(f64::from_bits(self.fixed()? as u64)),
            DECIMAL => {
                let high = i128::from(self.integer()?) << 64;
                RawParam::Decimal(Decimal(high | i128::from(self.integer()? as u64)))
            }
            VARBINARY => RawParam::Varbinary(self.bytes()?),
            tag => RawParam::Varchar(str::from_utf8(self.0.split_off(..(tag - VARCHAR) as usize)?).ok()?),
        })
    }

    #[inline(always)]
    pub(super) fn outcome(&mut self) -> Option<Outcome> {
        Outcome::ALL.get(self.number()? as usize).copied()
    }

    pub(super) fn flag(&mut self) -> Option<bool> {
        Some(self.number()? != 0)
    }

    pub(super) fn if_present<T>(&mut self, item: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.flag()? { item(self).map(Some) } else { Some(None) }
    }

    #[inline(always)]
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.count()?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(item(self)?);
        }

        Some(items)
    }
}
