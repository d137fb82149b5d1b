//! A deserializer for the subset of Universal Binary JSON that XGBoost writes.

use serde::{
    de::{
        DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor,
        value::Error,
    },
    forward_to_deserialize_any,
};

const DEPTH_MAX: usize = 32;

pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    T::deserialize(&mut Reader { bytes, marker: None, depth: 0 })
}

struct Reader<'de> {
    bytes: &'de [u8],
    /// The type of the next value, if its container implies it.
    marker: Option<u8>,
    depth: usize,
}

fn corrupt() -> Error {
    Error::custom("invalid or truncated UBJSON")
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (taken, rest) = self.bytes.split_first_chunk().ok_or_else(corrupt)?;
        self.bytes = rest;
        Ok(*taken)
    }

    fn skip(&mut self, byte: u8) -> bool {
        let Some(rest) = self.bytes.strip_prefix(&[byte]) else { return false };
        self.bytes = rest;
        true
    }

    fn integer(&mut self, marker: u8) -> Result<i64, Error> {
        Ok(match marker {
            b'i' => i8::from_be_bytes(self.take()?).into(),
            b'U' => u8::from_be_bytes(self.take()?).into(),
            b'I' => i16::from_be_bytes(self.take()?).into(),
            b'l' => i32::from_be_bytes(self.take()?).into(),
            b'L' => i64::from_be_bytes(self.take()?),
            _ => return Err(corrupt()),
        })
    }

    fn length(&mut self) -> Result<usize, Error> {
        let [marker] = self.take()?;
        self.integer(marker)?.try_into().map_err(|_| corrupt())
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let implied = self.marker.take();
        let marker = match implied {
            Some(marker) => marker,
            None => self.take::<1>()?[0],
        };

        match marker {
            // In a typed array, these would consume no input.
            b'Z' | b'T' | b'F' if implied.is_none() => visitor.visit_unit(),
            b'd' => visitor.visit_f32(f32::from_be_bytes(self.take()?)),
            b'D' => visitor.visit_f64(f64::from_be_bytes(self.take()?)),
            b'S' => {
                let length = self.length()?;
                let bytes = self.bytes.split_off(..length).ok_or_else(corrupt)?;
                visitor.visit_borrowed_str(str::from_utf8(bytes).map_err(|_| corrupt())?)
            }
            open @ (b'[' | b'{') if self.depth < DEPTH_MAX => {
                let marker = if self.skip(b'$') { Some(self.take::<1>()?[0]) } else { None };
                let remaining = if self.skip(b'#') { Some(self.length()?) } else { None };
                self.depth += 1;

                let members = Members { reader: self, marker, remaining };
                let value =
                    if open == b'[' { visitor.visit_seq(members) } else { visitor.visit_map(members) };
                self.depth -= 1;
                value
            }
            marker => visitor.visit_i64(self.integer(marker)?),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// The unread members of an array or object.
struct Members<'a, 'de> {
    reader: &'a mut Reader<'de>,
    marker: Option<u8>,
    remaining: Option<usize>,
}

impl Members<'_, '_> {
    fn advance(&mut self, close: u8) -> bool {
        match &mut self.remaining {
            None => !self.reader.skip(close),
            Some(0) => false,
            Some(count) => {
                *count -= 1;
                true
            }
        }
    }
}

impl<'de> SeqAccess<'de> for Members<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if !self.advance(b']') {
            return Ok(None);
        }
        self.next_value_seed(seed).map(Some)
    }
}

impl<'de> MapAccess<'de> for Members<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if !self.advance(b'}') {
            return Ok(None);
        }
        self.reader.marker = Some(b'S');
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.reader.marker = self.marker;
        seed.deserialize(&mut *self.reader)
    }
}
