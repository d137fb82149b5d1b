//! Decodes Kafka's primitive types from untrusted input, validating every length before it is used.

use super::error::ProtocolError;
use bytes::Bytes;

/// The maximum number of elements across all arrays of a message. A decoded element can be 100 times its
/// encoded size, so the frame size limit alone does not bound memory well enough.
pub const ELEMENTS_MAX: usize = 1 << 17;

/// The maximum number of elements to preallocate. Longer arrays grow as their elements are decoded.
const PREALLOCATE_MAX: usize = 1024;

/// A cursor over one message. In flexible versions, lengths are compact and structs end with tagged fields.
#[derive(Clone, Debug)]
pub struct Reader {
    rest: Bytes,
    version: i16,
    flexible: bool,
    /// The current field name, for error messages.
    field: &'static str,
    elements_left: usize,
    string_bytes: usize,
}

impl Reader {
    pub fn new(bytes: Bytes, version: i16, flexible: bool) -> Reader {
        Reader {
            rest: bytes,
            version,
            flexible,
            field: "message",
            elements_left: ELEMENTS_MAX,
            string_bytes: 0,
        }
    }

    pub fn version(&self) -> i16 {
        self.version
    }

    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Returns the number of unread bytes.
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// Returns the number of array elements read so far.
    pub fn elements(&self) -> usize {
        ELEMENTS_MAX - self.elements_left
    }

    /// Returns the total length of the strings read so far.
    pub fn string_bytes(&self) -> usize {
        self.string_bytes
    }

    /// Sets the field name to use in errors.
    pub fn enter(&mut self, field: &'static str) {
        self.field = field;
    }

    pub fn field(&self) -> &'static str {
        self.field
    }

    fn take(&mut self, count: usize) -> Result<Bytes, ProtocolError> {
        if count > self.rest.len() {
            return Err(self.truncated(count));
        }
        Ok(self.rest.split_to(count))
    }

    fn truncated(&self, needed: usize) -> ProtocolError {
        ProtocolError::Truncated { field: self.field, needed, left: self.rest.len() }
    }

    pub fn fixed<const N: usize>(&mut self) -> Result<[u8; N], ProtocolError> {
        let Some(bytes) = self.rest.first_chunk::<N>().copied() else {
            return Err(self.truncated(N));
        };
        let _read = self.rest.split_to(N);
        Ok(bytes)
    }

    pub fn int8(&mut self) -> Result<i8, ProtocolError> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub fn int16(&mut self) -> Result<i16, ProtocolError> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn int32(&mut self) -> Result<i32, ProtocolError> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn int64(&mut self) -> Result<i64, ProtocolError> {
        self.fixed().map(i64::from_be_bytes)
    }

    /// Reads a boolean. As in Kafka, any nonzero byte is true.
    pub fn boolean(&mut self) -> Result<bool, ProtocolError> {
        Ok(self.int8()? != 0)
    }

    /// Reads an unsigned LEB128 integer of at most 32 bits.
    pub fn unsigned_varint(&mut self) -> Result<u32, ProtocolError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.fixed()?;
            let bits = u32::from(byte & 0x7f);
            if shift == 28 && byte > 0x0f {
                break;
            }

            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }

        Err(ProtocolError::VariableLength { field: self.field })
    }

    /// Reads a compact length, which is encoded as the length plus one. Zero means null and returns `None`.
    fn compact_length(&mut self) -> Result<Option<usize>, ProtocolError> {
        Ok(self.unsigned_varint()?.checked_sub(1).map(|length| length as usize))
    }

    fn length_of(&self, length: i64) -> Result<Option<usize>, ProtocolError> {
        match length {
            -1 => Ok(None),
            _ => match usize::try_from(length) {
                Ok(length) => Ok(Some(length)),
                Err(_) => Err(ProtocolError::Value { field: self.field, value: length }),
            },
        }
    }

    fn string_length(&mut self) -> Result<Option<usize>, ProtocolError> {
        if self.flexible {
            return self.compact_length();
        }
        let length = self.int16()?;
        self.length_of(i64::from(length))
    }

    /// Reads the length of a byte string or array.
    fn length(&mut self) -> Result<Option<usize>, ProtocolError> {
        if self.flexible {
            return self.compact_length();
        }
        let length = self.int32()?;
        self.length_of(i64::from(length))
    }

    pub fn nullable_string(&mut self) -> Result<Option<String>, ProtocolError> {
        let Some(length) = self.string_length()? else {
            return Ok(None);
        };

        let bytes = self.take(length)?;
        self.string_bytes += length;
        match std::str::from_utf8(&bytes) {
            Ok(text) => Ok(Some(text.to_owned())),
            Err(_) => Err(ProtocolError::Text { field: self.field }),
        }
    }

    pub fn string(&mut self) -> Result<String, ProtocolError> {
        let string = self.nullable_string()?;
        self.not_null(string)
    }

    /// Reads a nullable byte string without copying it.
    pub fn nullable_bytes(&mut self) -> Result<Option<Bytes>, ProtocolError> {
        match self.length()? {
            Some(length) => self.take(length).map(Some),
            None => Ok(None),
        }
    }

    pub fn bytes(&mut self) -> Result<Bytes, ProtocolError> {
        let bytes = self.nullable_bytes()?;
        self.not_null(bytes)
    }

    /// Reads a nullable array. `element_bytes_min` is the minimum encoded size of an element, which is used
    /// to reject impossible counts.
    pub fn nullable_array<T>(
        &mut self,
        element_bytes_min: usize,
        mut read: impl FnMut(&mut Reader) -> Result<T, ProtocolError>,
    ) -> Result<Option<Vec<T>>, ProtocolError> {
        let Some(count) = self.length()? else {
            return Ok(None);
        };

        let field = self.field;
        let left = self.rest.len();
        if count > left / element_bytes_min.max(1) {
            return Err(ProtocolError::Count { field, count, left });
        }

        self.elements_left = self
            .elements_left
            .checked_sub(count)
            .ok_or(ProtocolError::Elements { field, max: ELEMENTS_MAX })?;

        let mut elements = Vec::with_capacity(count.min(PREALLOCATE_MAX));
        for _ in 0..count {
            elements.push(read(self)?);
        }

        Ok(Some(elements))
    }

    /// Unwraps the value of a non-nullable field, or returns `ProtocolError::Null`.
    pub fn not_null<T>(&self, value: Option<T>) -> Result<T, ProtocolError> {
        value.ok_or(ProtocolError::Null { field: self.field })
    }

    /// Skips the tagged fields that end each struct in flexible versions. The server uses none of them.
    pub fn tagged_fields(&mut self) -> Result<(), ProtocolError> {
        if !self.flexible {
            return Ok(());
        }

        self.field = "tagged fields";
        // Each field consumes at least two bytes, so the input size bounds this loop.
        for _ in 0..self.unsigned_varint()? {
            let _tag = self.unsigned_varint()?;
            let length = self.unsigned_varint()? as usize;
            self.take(length)?;
        }

        Ok(())
    }
}
