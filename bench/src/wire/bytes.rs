//! Bounds-checked big-endian reads for the VoltDB and PostgreSQL decoders.

use super::WireError;

/// A cursor over one message. Each read takes a field name for use in error messages.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize, field: &'static str) -> Result<&'a [u8], WireError> {
        self.bytes.split_off(..len).ok_or_else(|| too_short(field, len, self.bytes.len()))
    }

    /// Returns a new reader over the unread bytes.
    pub(crate) fn rest(&self) -> Self {
        Self::new(self.bytes)
    }

    /// Returns the unread bytes.
    pub(crate) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    #[inline]
    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], WireError> {
        let taken = self.take(N, field)?;
        Ok(taken.try_into().expect("take returns exactly N bytes"))
    }

    #[inline]
    pub(crate) fn i8(&mut self, field: &'static str) -> Result<i8, WireError> {
        Ok(i8::from_be_bytes(self.array(field)?))
    }

    #[inline]
    pub(crate) fn i16(&mut self, field: &'static str) -> Result<i16, WireError> {
        Ok(i16::from_be_bytes(self.array(field)?))
    }

    #[inline]
    pub(crate) fn i32(&mut self, field: &'static str) -> Result<i32, WireError> {
        Ok(i32::from_be_bytes(self.array(field)?))
    }

    #[inline]
    pub(crate) fn i64(&mut self, field: &'static str) -> Result<i64, WireError> {
        Ok(i64::from_be_bytes(self.array(field)?))
    }

    /// Reads bytes with a 32-bit length prefix. A negative length means NULL and yields an empty slice.
    #[inline(always)]
    pub(crate) fn length_prefixed(&mut self, field: &'static str) -> Result<&'a [u8], WireError> {
        let len = self.i32(field)?;
        self.take(usize::try_from(len).unwrap_or(0), field)
    }
}

#[cold]
fn too_short(field: &'static str, expected: usize, remaining: usize) -> WireError {
    WireError::new(field, format!("expected {expected} bytes, found {remaining}"))
}

/// Parses a four-byte length prefix, or returns `None` if it is incomplete.
///
/// # Errors
///
/// Fails if the length is outside `range`.
#[inline]
pub(crate) fn frame_length(
    bytes: &[u8],
    range: std::ops::RangeInclusive<i32>,
) -> Result<Option<usize>, WireError> {
    let Some(prefix) = bytes.first_chunk::<4>() else { return Ok(None) };
    let len = i32::from_be_bytes(*prefix);
    if !range.contains(&len) {
        return Err(WireError::new("frame length", len.to_string()));
    }

    Ok(Some(len as usize))
}
