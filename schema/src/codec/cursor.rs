//! A bounds-checked reader for untrusted big-endian data. It never allocates or panics.

/// A decoding error. `field` names the field being decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("{field}: expected {needed} bytes, found {left}")]
    Truncated { field: &'static str, needed: usize, left: usize },
    #[error("{field}: invalid length {length}")]
    Length { field: &'static str, length: i32 },
    #[error("{field}: not valid UTF-8")]
    NotUtf8 { field: &'static str },
    #[error("{field}: unknown type code {code}")]
    UnknownType { field: &'static str, code: i8 },
    #[error("{field}: values of type {name} are not supported")]
    Unsupported { field: &'static str, name: &'static str },
    #[error("{field}: {left} trailing bytes")]
    Trailing { field: &'static str, left: usize },
    #[error("{field}: unknown version {version}")]
    Version { field: &'static str, version: u8 },
}

/// A read position in a byte slice. Each read takes a `field` name for its error message.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cursor<'a> {
    bytes: &'a [u8],
}

impl<'a> Cursor<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Cursor<'a> {
        Cursor { bytes }
    }

    /// Returns the unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    pub fn take(&mut self, count: usize, field: &'static str) -> Result<&'a [u8], CodecError> {
        let Some((taken, rest)) = self.bytes.split_at_checked(count) else {
            return Err(CodecError::Truncated { field, needed: count, left: self.bytes.len() });
        };
        self.bytes = rest;
        Ok(taken)
    }

    #[inline]
    fn chunk<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], CodecError> {
        let Some((taken, rest)) = self.bytes.split_first_chunk::<N>() else {
            return Err(CodecError::Truncated { field, needed: N, left: self.bytes.len() });
        };
        self.bytes = rest;
        Ok(*taken)
    }

    #[inline]
    pub fn u8(&mut self, field: &'static str) -> Result<u8, CodecError> {
        self.chunk::<1>(field).map(|[byte]| byte)
    }

    #[inline]
    pub fn i8(&mut self, field: &'static str) -> Result<i8, CodecError> {
        self.chunk(field).map(i8::from_be_bytes)
    }

    #[inline]
    pub fn i16(&mut self, field: &'static str) -> Result<i16, CodecError> {
        self.chunk(field).map(i16::from_be_bytes)
    }

    #[inline]
    pub fn i32(&mut self, field: &'static str) -> Result<i32, CodecError> {
        self.chunk(field).map(i32::from_be_bytes)
    }

    #[inline]
    pub fn i64(&mut self, field: &'static str) -> Result<i64, CodecError> {
        self.chunk(field).map(i64::from_be_bytes)
    }

    #[inline]
    pub fn i128(&mut self, field: &'static str) -> Result<i128, CodecError> {
        self.chunk(field).map(i128::from_be_bytes)
    }

    #[inline]
    pub fn f64(&mut self, field: &'static str) -> Result<f64, CodecError> {
        self.chunk(field).map(f64::from_be_bytes)
    }

    /// Reads a non-negative int16 count.
    #[inline]
    pub fn count16(&mut self, field: &'static str) -> Result<usize, CodecError> {
        let count = self.i16(field)?;
        usize::try_from(count).map_err(|_| CodecError::Length { field, length: i32::from(count) })
    }

    /// Reads a non-negative int32 count or length.
    #[inline]
    pub fn count32(&mut self, field: &'static str) -> Result<usize, CodecError> {
        let count = self.i32(field)?;
        usize::try_from(count).map_err(|_| CodecError::Length { field, length: count })
    }

    /// Reads bytes with an int32 length prefix. A length of -1 means NULL.
    #[inline]
    pub fn nullable_bytes(&mut self, field: &'static str) -> Result<Option<&'a [u8]>, CodecError> {
        let length = self.i32(field)?;
        if length == -1 {
            return Ok(None);
        }

        let count = usize::try_from(length).map_err(|_| CodecError::Length { field, length })?;
        self.take(count, field).map(Some)
    }

    /// Reads a UTF-8 string with an int32 length prefix. A length of -1 means NULL.
    #[inline(always)]
    pub fn nullable_str(&mut self, field: &'static str) -> Result<Option<&'a str>, CodecError> {
        match self.nullable_bytes(field)? {
            None => Ok(None),
            #[allow(unsafe_code, reason = "full UTF-8 validation is several times slower for short strings")]
            // SAFETY: ASCII is UTF-8.
            Some(bytes) if bytes.is_ascii() => Ok(Some(unsafe { std::str::from_utf8_unchecked(bytes) })),
            Some(bytes) => std::str::from_utf8(bytes).map(Some).map_err(|_| CodecError::NotUtf8 { field }),
        }
    }

    /// Reads a string like [`Cursor::nullable_str`], but rejects NULL.
    #[inline]
    pub fn str(&mut self, field: &'static str) -> Result<&'a str, CodecError> {
        self.nullable_str(field)?.ok_or(CodecError::Length { field, length: -1 })
    }

    /// Returns an error if any bytes are unread.
    #[inline]
    pub fn finish(&self, field: &'static str) -> Result<(), CodecError> {
        match self.bytes.len() {
            0 => Ok(()),
            left => Err(CodecError::Trailing { field, left }),
        }
    }
}
