//! Encoding and decoding of procedure parameters.
//!
//! A parameter set is an int16 count followed by the parameters. A scalar is a type code and a value. An
//! array is [`code::ARRAY`], an element type, a count (int32 for TINYINT elements, otherwise int16) and the
//! elements.

use super::{
    code,
    cursor::{CodecError, Cursor},
    value::{self, RawParam},
};
use crate::value::{Decimal, NULL_BIGINT, NULL_INTEGER, NULL_SMALLINT, NULL_TINYINT, Value};

/// An error in decoding a parameter set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParamError {
    #[error("invalid parameter set: {0}")]
    Count(CodecError),
    /// An invalid parameter. `position` is zero-based, as in VoltDB's clients and error messages.
    #[error("parameter {position}: {error}")]
    Parameter { position: usize, error: CodecError },
    #[error("after the last parameter: {0}")]
    Trailing(CodecError),
}

/// A sequential, non-allocating reader for a parameter set. It stops after the first error.
#[derive(Clone, Copy, Debug)]
pub struct ParamReader<'a> {
    cursor: Cursor<'a>,
    count: usize,
    position: usize,
}

impl<'a> ParamReader<'a> {
    /// Creates a reader for `bytes`, which must start with the parameter count.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Result<ParamReader<'a>, ParamError> {
        let mut cursor = Cursor::new(bytes);
        let count = cursor.count16("count").map_err(ParamError::Count)?;
        Ok(ParamReader { cursor, count, position: 0 })
    }

    /// Returns the number of parameters in the set. Unlike `Iterator::count`, this consumes nothing.
    #[inline]
    pub fn total(&self) -> usize {
        self.count
    }

    /// Returns the zero-based index of the next parameter.
    #[inline]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns the unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.cursor.rest()
    }

    /// Reads the next parameter, or returns `None` at the end of the set.
    #[inline(always)]
    pub fn next_param(&mut self) -> Result<Option<RawParam<'a>>, ParamError> {
        if self.position == self.count {
            return Ok(None);
        }

        match self.read() {
            Ok(param) => {
                self.position += 1;
                Ok(Some(param))
            }
            Err(error) => {
                let position = self.position;
                self.count = position;
                Err(ParamError::Parameter { position, error })
            }
        }
    }

    /// Reads the next parameter if it is a valid, non-NULL integer of any width.
    ///
    /// This fast path keeps the value in a register. If it returns `None`, nothing was consumed, and you can
    /// fall back to [`ParamReader::next_param`].
    #[inline(always)]
    pub fn take_integer(&mut self) -> Option<i64> {
        if self.position == self.count {
            return None;
        }

        let (code, rest) = self.cursor.rest().split_first()?;
        let (number, rest) = match *code as i8 {
            code::INTEGER => {
                let (bytes, rest) = rest.split_first_chunk()?;
                let number = i32::from_be_bytes(*bytes);
                (if number == NULL_INTEGER { NULL_BIGINT } else { i64::from(number) }, rest)
            }
            code::BIGINT => {
                let (bytes, rest) = rest.split_first_chunk()?;
                (i64::from_be_bytes(*bytes), rest)
            }
            code::TINYINT => {
                let (byte, rest) = rest.split_first()?;
                let number = *byte as i8;
                (if number == NULL_TINYINT { NULL_BIGINT } else { i64::from(number) }, rest)
            }
            code::SMALLINT => {
                let (bytes, rest) = rest.split_first_chunk()?;
                let number = i16::from_be_bytes(*bytes);
                (if number == NULL_SMALLINT { NULL_BIGINT } else { i64::from(number) }, rest)
            }
            _ => return None,
        };
        if number == NULL_BIGINT {
            return None;
        }

        self.advance_to(Cursor::new(rest));
        Some(number)
    }

    /// Reads the next parameter if it is a non-NULL TIMESTAMP. See [`ParamReader::take_integer`].
    #[inline(always)]
    pub fn take_timestamp(&mut self) -> Option<i64> {
        let mut value = self.peek_value(code::TIMESTAMP)?;
        let micros = value.i64("value").ok().filter(|micros| *micros != NULL_BIGINT)?;
        self.advance_to(value);
        Some(micros)
    }

    /// Reads the next parameter if it is a non-NULL VARCHAR. See [`ParamReader::take_integer`].
    #[inline(always)]
    pub fn take_str(&mut self) -> Option<&'a str> {
        let mut value = self.peek_value(code::STRING)?;
        let text = value.nullable_str("value").ok()??;
        self.advance_to(value);
        Some(text)
    }

    /// Reads the next parameter if it is a non-NULL VARBINARY. See [`ParamReader::take_integer`].
    #[inline(always)]
    pub fn take_bytes(&mut self) -> Option<&'a [u8]> {
        let mut value = self.peek_value(code::VARBINARY)?;
        let bytes = value.nullable_bytes("value").ok()??;
        self.advance_to(value);
        Some(bytes)
    }

    /// Returns a cursor at the next parameter's value if its type code is `wanted`.
    #[inline(always)]
    fn peek_value(&self, wanted: i8) -> Option<Cursor<'a>> {
        let (code, rest) = self.cursor.rest().split_first()?;
        (*code as i8 == wanted && self.position < self.count).then(|| Cursor::new(rest))
    }

    #[inline(always)]
    fn advance_to(&mut self, rest: Cursor<'a>) {
        self.cursor = rest;
        self.position += 1;
    }

    #[inline(always)]
    fn read(&mut self) -> Result<RawParam<'a>, CodecError> {
        match self.cursor.i8("type code")? {
            code::ARRAY => self.read_array(),
            code::OMITTED => Ok(RawParam::Omitted),
            code => value::read(code, &mut self.cursor, "value"),
        }
    }

    #[inline(never)]
    fn read_array(&mut self) -> Result<RawParam<'a>, CodecError> {
        let element = self.cursor.i8("element type")?;
        // The Python client omits the count of an empty list. This is unambiguous only at the end of the set.
        // Anywhere else, it is rejected as a malformed array.
        if self.cursor.is_empty() && self.position + 1 == self.count {
            return Ok(RawParam::Array(ArrayReader { element, count: 0, cursor: self.cursor }));
        }
        ArrayReader::read(element, &mut self.cursor).map(RawParam::Array)
    }

    /// Returns an error if there are trailing bytes. Call this after reading the last parameter.
    #[inline]
    pub fn finish(&self) -> Result<(), ParamError> {
        debug_assert_eq!(self.position, self.count, "finish called before the last parameter was read");
        self.cursor.finish("parameter set").map_err(ParamError::Trailing)
    }
}

impl<'a> Iterator for ParamReader<'a> {
    type Item = Result<RawParam<'a>, ParamError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.next_param().transpose()
    }
}

/// An iterator over an array parameter. The elements are validated up front, so iteration cannot fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ArrayReader<'a> {
    element: i8,
    count: u32,
    cursor: Cursor<'a>,
}

impl<'a> ArrayReader<'a> {
    /// Reads count and elements from `cursor`, leaving it after them.
    fn read(element: i8, cursor: &mut Cursor<'a>) -> Result<ArrayReader<'a>, CodecError> {
        // Zero-size elements would let a small message declare a huge array.
        if element == code::NULL {
            return Err(CodecError::UnknownType { field: "element type", code: element });
        }

        let count = match element {
            code::TINYINT => cursor.count32("array length")?,
            _ => cursor.count16("array length")?,
        };
        let start = *cursor;

        if element == code::TINYINT {
            cursor.take(count, "array element")?;
        } else {
            for _ in 0..count {
                value::read(element, cursor, "array element")?;
            }
        }

        let count = u32::try_from(count).expect("the count is a non-negative int32");
        Ok(ArrayReader { element, count, cursor: start })
    }

    /// Returns the type code of the elements.
    pub fn element(&self) -> i8 {
        self.element
    }

    /// Returns the number of remaining elements.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl<'a> Iterator for ArrayReader<'a> {
    type Item = RawParam<'a>;

    fn next(&mut self) -> Option<RawParam<'a>> {
        self.count = self.count.checked_sub(1)?;
        let element = value::read(self.element, &mut self.cursor, "array element");
        Some(element.expect("elements were validated by ArrayReader::read"))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len(), Some(self.len()))
    }
}

/// A writer that appends a parameter set to a buffer. Call [`ParamWriter::finish`] to complete the set.
#[derive(Debug)]
pub struct ParamWriter<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
    count: usize,
}

impl<'a> ParamWriter<'a> {
    #[inline]
    pub fn new(out: &'a mut Vec<u8>) -> ParamWriter<'a> {
        let start = out.len();
        out.extend_from_slice(&[0; 2]);
        ParamWriter { out, start, count: 0 }
    }

    #[inline(always)]
    fn put<const N: usize>(&mut self, code: i8, bytes: [u8; N]) -> &mut Self {
        self.out.push(code as u8);
        self.out.extend_from_slice(&bytes);
        self.count += 1;
        self
    }

    /// Appends an untyped NULL.
    #[inline]
    pub fn put_null(&mut self) -> &mut Self {
        self.put(code::NULL, [])
    }

    /// Marks a parameter as omitted. A table's default procedures then use the column default, or keep the
    /// existing row's value. Other procedures receive NULL.
    pub fn put_omitted(&mut self) -> &mut Self {
        self.put(code::OMITTED, [])
    }

    #[inline]
    pub fn put_i8(&mut self, number: i8) -> &mut Self {
        self.put(code::TINYINT, number.to_be_bytes())
    }

    #[inline]
    pub fn put_i16(&mut self, number: i16) -> &mut Self {
        self.put(code::SMALLINT, number.to_be_bytes())
    }

    #[inline]
    pub fn put_i32(&mut self, number: i32) -> &mut Self {
        self.put(code::INTEGER, number.to_be_bytes())
    }

    #[inline]
    pub fn put_i64(&mut self, number: i64) -> &mut Self {
        self.put(code::BIGINT, number.to_be_bytes())
    }

    pub fn put_f64(&mut self, number: f64) -> &mut Self {
        self.put(code::FLOAT, number.to_be_bytes())
    }

    pub fn put_decimal(&mut self, number: Decimal) -> &mut Self {
        self.put(code::DECIMAL, number.0.to_be_bytes())
    }

    /// Appends a timestamp in microseconds since the Unix epoch.
    #[inline]
    pub fn put_timestamp(&mut self, micros: i64) -> &mut Self {
        self.put(code::TIMESTAMP, micros.to_be_bytes())
    }

    #[inline]
    pub fn put_str(&mut self, text: &str) -> &mut Self {
        self.put_string(code::STRING, text.as_bytes())
    }

    #[inline]
    pub fn put_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.put_string(code::VARBINARY, bytes)
    }

    #[inline(always)]
    fn put_string(&mut self, code: i8, bytes: &[u8]) -> &mut Self {
        let length = i32::try_from(bytes.len()).expect("value length fits in an int32").to_be_bytes();
        self.out.extend_from_slice(&[code as u8, length[0], length[1], length[2], length[3]]);
        self.out.extend_from_slice(bytes);
        self.count += 1;
        self
    }

    /// Appends a length-prefixed table, as written by [`super::TableWriter`].
    pub fn put_table(&mut self, table: &[u8]) -> &mut Self {
        self.put(code::TABLE, []);
        self.out.extend_from_slice(table);
        self
    }

    /// Appends a BIGINT array.
    ///
    /// # Panics
    ///
    /// Panics if there are more than 32,767 elements.
    pub fn put_i64_array(&mut self, values: &[i64]) -> &mut Self {
        self.put(code::ARRAY, [code::BIGINT as u8]);
        self.out.extend_from_slice(&count16(values.len()));
        for number in values {
            self.out.extend_from_slice(&number.to_be_bytes());
        }

        self
    }

    /// Appends a VARCHAR array.
    ///
    /// # Panics
    ///
    /// Panics if there are more than 32,767 elements.
    pub fn put_str_array(&mut self, values: &[Option<&str>]) -> &mut Self {
        self.put(code::ARRAY, [code::STRING as u8]);
        self.out.extend_from_slice(&count16(values.len()));
        for text in values {
            value::put_str(self.out, *text);
        }

        self
    }

    #[inline(always)]
    pub fn put_value(&mut self, value: &Value) -> &mut Self {
        match value {
            Value::Null => self.put_null(),
            Value::TinyInt(number) => self.put_i8(*number),
            Value::SmallInt(number) => self.put_i16(*number),
            Value::Integer(number) => self.put_i32(*number),
            Value::BigInt(number) => self.put_i64(*number),
            Value::Float(number) => self.put_f64(*number),
            Value::Decimal(number) => self.put_decimal(*number),
            Value::Varchar(text) => self.put_str(text),
            Value::Varbinary(bytes) => self.put_bytes(bytes),
            Value::Timestamp(micros) => self.put_timestamp(*micros),
        }
    }

    /// Completes the set by writing the parameter count.
    ///
    /// # Panics
    ///
    /// Panics if there are more than 32,767 parameters.
    #[inline]
    pub fn finish(self) {
        self.out[self.start..self.start + 2].copy_from_slice(&count16(self.count));
    }
}

#[inline]
fn count16(count: usize) -> [u8; 2] {
    i16::try_from(count).expect("at most 32,767 parameters or array elements").to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::table::tests::hex;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    fn read_all(bytes: &[u8]) -> Result<Vec<RawParam<'_>>, ParamError> {
        let mut reader = ParamReader::new(bytes)?;
        let params = reader.by_ref().collect::<Result<Vec<_>, _>>()?;
        reader.finish()?;
        Ok(params)
    }

    #[test]
    fn decodes_java_client_parameters() {
        let bytes =
            hex("0006 9d050002 00000001 00000002  19 00000001 01  9d090002 00000001 61 ffffffff  01 \
             15 0000001d 00000009 80 0001 06 00000001 78 00000001 00000008 0000000000000005  05 80000000");
        let params = read_all(&bytes).unwrap();
        let [RawParam::Array(ints), bytes, RawParam::Array(texts), null, RawParam::Table(table), int] =
            params[..]
        else {
            panic!("{params:?}")
        };

        assert_eq!(ints.collect::<Vec<_>>(), [RawParam::Integer(1), RawParam::Integer(2)]);
        assert_eq!(bytes, RawParam::Varbinary(&[1]));
        assert_eq!(texts.collect::<Vec<_>>(), [RawParam::Varchar("a"), RawParam::Null]);
        assert_eq!((null, int), (RawParam::Null, RawParam::Null));
        assert_eq!(table.len(), 0x1d);
    }

    #[test]
    fn total_is_unchanged_by_reading() {
        let bytes = hex("0003 05 00000001 05 00000002 05");
        let mut reader = ParamReader::new(&bytes).unwrap();
        for position in 0..2 {
            assert_eq!(
                (reader.total(), reader.position()),
                (3, position),
                "truncation is not detected until the parameter is read"
            );
            reader.next_param().unwrap();
        }

        assert!(reader.next_param().is_err());
    }

    #[test]
    fn tinyint_array_has_int32_count() {
        let bytes = hex("0001 9d03 00000003 01 80 ff");
        let params = read_all(&bytes).unwrap();
        let RawParam::Array(array) = params[0] else { panic!("{params:?}") };
        assert_eq!(array.collect::<Vec<_>>(), [RawParam::TinyInt(1), RawParam::Null, RawParam::TinyInt(-1)]);
    }

    #[test]
    fn empty_python_list_has_no_count() {
        let bytes = hex("0002 05 00000001 9d 06");
        let params = read_all(&bytes).unwrap();
        let RawParam::Array(array) = params[1] else { panic!("{params:?}") };
        assert!(array.is_empty());

        let bytes = hex("0002 9d 06 05 00000001");
        assert!(matches!(read_all(&bytes), Err(ParamError::Parameter { position: 0, .. })));
    }

    #[test]
    fn errors_name_the_parameter() {
        let check = |bytes: &str, message: &str| {
            assert_eq!(read_all(&hex(bytes)).unwrap_err().to_string(), message);
        };
        check("00", "invalid parameter set: count: expected 2 bytes, found 1");
        check("ffff", "invalid parameter set: count: invalid length -1");
        check("0002 05 00000001", "parameter 1: type code: expected 1 bytes, found 0");
        check("0002 05 00000001 0c 07e8021d", "parameter 1: value: values of type DATE are not supported");
        check("0001 09 00000001 ff", "parameter 0: value: not valid UTF-8");
        check("0001 05 00000001 00", "after the last parameter: parameter set: 1 trailing bytes");
        check("0001 9d 01 7fff", "parameter 0: element type: unknown type code 1");
        check("0001 9d 9d 0001 00", "parameter 0: array element: unknown type code -99");
    }

    #[test]
    fn reader_stops_after_error() {
        let bytes = hex("0002 02 05 00000001");
        let mut reader = ParamReader::new(&bytes).unwrap();
        assert!(reader.next().unwrap().is_err());
        assert!(reader.next().is_none());
    }

    #[test]
    fn parameters_round_trip() {
        let values = [
            Value::Null,
            Value::TinyInt(-127),
            Value::SmallInt(7),
            Value::Integer(-1),
            Value::BigInt(5_551_234_567),
            Value::Float(1.5),
            Value::Decimal(Decimal(-1_500_000_000_000)),
            Value::Varchar("é".into()),
            Value::Varbinary(vec![0, 255]),
            Value::Timestamp(1),
        ];

        let mut out = vec![0xaa];
        let mut writer = ParamWriter::new(&mut out);
        for value in &values {
            writer.put_value(value);
        }

        writer.put_i64_array(&[1, i64::MIN]).put_str_array(&[None, Some("x")]);
        writer.finish();
        let params = read_all(&out[1..]).unwrap();
        assert_eq!(params.len(), values.len() + 2);

        for (param, value) in params.iter().zip(&values) {
            assert_eq!(param.to_value().as_ref(), Some(value));
        }

        let RawParam::Array(array) = params[values.len()] else { panic!("{params:?}") };
        assert_eq!(array.collect::<Vec<_>>(), [RawParam::BigInt(1), RawParam::Null]);
    }

    #[test]
    fn take_integer_agrees_with_next_param() {
        let mut rng = SmallRng::seed_from_u64(7);
        let interesting = [0, 1, -1, i8::MIN.into(), i16::MIN.into(), i32::MIN.into(), i64::MIN, i64::MAX];
        for _ in 0..20_000 {
            let mut bytes = Vec::new();
            let mut writer = ParamWriter::new(&mut bytes);
            for _ in 0..rng.random_range(0..4) {
                let number = interesting[rng.random_range(0..interesting.len())];
                match rng.random_range(0..6) {
                    0 => writer.put_i8(number as i8),
                    1 => writer.put_i16(number as i16),
                    2 => writer.put_i32(number as i32),
                    3 => writer.put_i64(number),
                    4 => writer.put_null(),
                    _ => writer.put_timestamp(number),
                };
            }

            writer.finish();
            bytes.truncate(rng.random_range(2..=bytes.len()));
            let mut reader = ParamReader::new(&bytes).unwrap();
            loop {
                let mut fast = reader;
                let taken = fast.take_integer();
                let next = reader.next_param();
                let expected =
                    next.as_ref().ok().and_then(|param| param.as_ref()).and_then(RawParam::as_integer);
                assert_eq!(taken, expected);

                if taken.is_some() {
                    assert_eq!((fast.cursor, fast.position), (reader.cursor, reader.position));
                }
                if !matches!(next, Ok(Some(_))) {
                    break;
                }
            }
        }
    }

    #[test]
    fn corrupt_input_does_not_panic() {
        let mut rng = SmallRng::seed_from_u64(1);
        let sample =
            hex("0006 9d050002 00000001 00000002  19 00000001 01  9d090002 00000001 61 ffffffff  01 \
             15 0000001d 00000009 80 0001 06 00000001 78 00000001 00000008 0000000000000005  05 80000000");
        let mut failures = 0;

        for _ in 0..20_000 {
            let mut bytes = sample.clone();
            for _ in 0..rng.random_range(1..4) {
                let index = rng.random_range(0..bytes.len());
                bytes[index] = rng.random();
            }

            bytes.truncate(rng.random_range(0..=bytes.len()));
            match read_all(&bytes) {
                Ok(params) => {
                    for param in params {
                        if let RawParam::Array(array) = param {
                            assert_eq!(array.len(), array.count());
                        }
                    }
                }
                Err(error) => {
                    failures += 1;
                    assert!(!error.to_string().is_empty());
                }
            }
        }

        assert!(failures > 10_000, "most mutations break the set");
    }
}
