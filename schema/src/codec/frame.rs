//! Message framing. Requests and responses both consist of an int32 length followed by that many bytes.

/// The maximum size of a request or response frame, excluding the length prefix.
pub const FRAME_BYTES_MAX: usize = 50 << 20;

/// The size of the length prefix.
const LENGTH_BYTES: usize = 4;

/// An invalid frame length. The next frame cannot be located, so the connection must be closed without a
/// response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid frame length {length}: must be between 1 and {FRAME_BYTES_MAX} bytes")]
pub struct FrameError {
    pub length: i32,
}

/// The result of looking for a frame at the start of a receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A complete frame body, and the bytes that follow it.
    Whole { body: &'a [u8], rest: &'a [u8] },
    /// An incomplete frame. `missing` counts the bytes needed to complete the length prefix or, once the
    /// prefix has arrived, the body.
    Partial { missing: usize },
}

/// Splits the first frame off `received`.
///
/// # Errors
///
/// Fails if the length is not between 1 and [`FRAME_BYTES_MAX`].
#[inline]
pub fn split(received: &[u8]) -> Result<Frame<'_>, FrameError> {
    let Some((length, rest)) = received.split_first_chunk::<LENGTH_BYTES>() else {
        return Ok(Frame::Partial { missing: LENGTH_BYTES - received.len() });
    };

    let length = i32::from_be_bytes(*length);
    let wanted = match usize::try_from(length) {
        Ok(wanted @ 1..=FRAME_BYTES_MAX) => wanted,
        _ => return Err(FrameError { length }),
    };

    Ok(match rest.split_at_checked(wanted) {
        Some((body, rest)) => Frame::Whole { body, rest },
        None => Frame::Partial { missing: wanted - rest.len() },
    })
}

/// Reserves a length prefix and returns its offset. Append the body, then pass the offset to [`end`].
#[inline]
#[must_use]
pub fn begin(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    out.len() - LENGTH_BYTES
}

/// Writes the length of the frame that begins at `start`.
///
/// # Panics
///
/// Panics if the body is empty or longer than [`FRAME_BYTES_MAX`].
#[inline]
pub fn end(out: &mut [u8], start: usize) {
    let length = out.len() - start - LENGTH_BYTES;
    assert!((1..=FRAME_BYTES_MAX).contains(&length), "invalid frame length {length}");
    out[start..start + LENGTH_BYTES].copy_from_slice(&(length as i32).to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_consecutive_frames() {
        let mut bytes = Vec::new();
        for body in [&b"a"[..], b"bcd"] {
            let start = begin(&mut bytes);
            bytes.extend_from_slice(body);
            end(&mut bytes, start);
        }

        let Ok(Frame::Whole { body, rest }) = split(&bytes) else { panic!("no first frame") };
        assert_eq!(body, b"a");
        assert_eq!(split(rest), Ok(Frame::Whole { body: b"bcd", rest: b"" }));
        assert_eq!(split(&rest[..6]), Ok(Frame::Partial { missing: 1 }));
        assert_eq!(split(&rest[..3]), Ok(Frame::Partial { missing: 1 }));
        assert_eq!(split(b""), Ok(Frame::Partial { missing: 4 }));
    }

    #[test]
    fn rejects_invalid_lengths() {
        for (length, possible) in
            [(-1, false), (0, false), (1, true), (50 << 20, true), ((50 << 20) + 1, false), (i32::MAX, false)]
        {
            assert_eq!(split(&i32::to_be_bytes(length)).is_ok(), possible, "{length}");
        }
    }
}
