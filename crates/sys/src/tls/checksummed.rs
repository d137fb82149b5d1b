//! Corruption detection for connections between nodes that do not use TLS. TCP's own checksum is weak, and
//! proxies recompute it. Bytes travel in chunks, and no byte is delivered before its chunk is verified.

use bytes::{Buf, BytesMut};
use std::{
    io::{self, ErrorKind, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Size of a chunk header: the length, its complement, and a running CRC-32C. The checksum covers all data so
/// far, so it also detects a missing chunk.
const HEADER_BYTES: usize = 12;
const CHUNK_BYTES_MAX: usize = 128 << 10;
const READ_BYTES_MIN: usize = 8 << 10;

/// A stream that adds and verifies checksums. Writers must flush it.
pub struct Checksummed<S> {
    pub(super) socket: S,
    input: BytesMut,
    /// The length of the verified data at the front of `input`.
    verified_bytes: usize,
    input_crc: u32,
    output: BytesMut,
    output_crc: u32,
}

impl<S> Checksummed<S> {
    pub fn new(socket: S) -> Self {
        Self {
            socket,
            input: BytesMut::new(),
            verified_bytes: 0,
            input_crc: 0,
            output: BytesMut::new(),
            output_crc: 0,
        }
    }

    /// Verifies the next chunk if it is complete. Returns the number of bytes that it still lacks.
    fn verify_chunk(&mut self) -> io::Result<usize> {
        let Some((mut header, rest)) = self.input.split_at_checked(HEADER_BYTES) else {
            return Ok(HEADER_BYTES - self.input.len());
        };

        let length = header.get_u32_le();
        let complement = header.get_u32_le();
        let crc = header.get_u32_le();
        if length != !complement || !(1..=CHUNK_BYTES_MAX).contains(&(length as usize)) {
            return Err(checksum_mismatch());
        }

        let Some(data) = rest.get(..length as usize) else { return Ok(length as usize - rest.len()) };
        if crc32c::crc32c_append(self.input_crc, data) != crc {
            return Err(checksum_mismatch());
        }

        self.input_crc = crc;
        self.verified_bytes = data.len();
        self.input.advance(HEADER_BYTES);
        Ok(0)
    }
}

/// Returns the error for a corrupt chunk. Also logs it, because callers treat a broken connection as routine.
fn checksum_mismatch() -> io::Error {
    const TEXT: &str =
        "checksum mismatch in data from another node; if this recurs, check the network hardware";
    tracing::warn!("closing a connection: {TEXT}");
    io::Error::new(ErrorKind::InvalidData, TEXT)
}

impl<S: AsyncRead + Unpin> AsyncRead for Checksummed<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let filled = buffer.filled().len();
        while buffer.remaining() > 0 {
            let missing = if this.verified_bytes > 0 { Ok(0) } else { this.verify_chunk() };
            if matches!(missing, Ok(0)) {
                let count = this.verified_bytes.min(buffer.remaining());
                buffer.put_slice(&this.input[..count]);
                this.input.advance(count);
                this.verified_bytes -= count;
            } else if buffer.filled().len() > filled {
                // Return the verified bytes first. Any error recurs on the next read.
                break;
            } else {
                this.input.reserve(missing?.max(READ_BYTES_MIN));
                let count = ready!(pin!(this.socket.read_buf(&mut this.input)).poll(cx))?;
                match count {
                    0 if this.input.is_empty() => break,
                    0 => return Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
                    _ => {}
                }
            }
        }

        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Checksummed<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let length = parts.iter().map(|part| part.len()).sum::<usize>().min(CHUNK_BYTES_MAX);
        if length > 0 {
            let Self { output, output_crc, .. } = &mut *self;
            output.reserve(HEADER_BYTES + length);
            output.resize(HEADER_BYTES, 0);
            for part in parts {
                output.extend_from_slice(&part[..part.len().min(HEADER_BYTES + length - output.len())]);
            }

            *output_crc = crc32c::crc32c_append(*output_crc, &output[HEADER_BYTES..]);
            let header = [length as u32, !(length as u32), *output_crc].map(u32::to_le_bytes);
            output[..HEADER_BYTES].copy_from_slice(header.as_flattened());

            // The next write or flush sends whatever the socket does not take now.
            let _ = self.poll_flush(cx)?;
        }

        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, output, .. } = self.get_mut();
        while !output.is_empty() {
            match ready!(Pin::new(&mut *socket).poll_write(cx, output))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => output.advance(count),
            }
        }

        Pin::new(socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncWriteExt, duplex};

    #[tokio::test]
    async fn data_arrives_intact_through_any_socket_buffer() {
        let sent: Vec<u8> = (0..2 * CHUNK_BYTES_MAX + 5).map(|offset| (offset % 251) as u8).collect();
        for capacity in [7, 5_000, 1 << 20] {
            let (near, far) = duplex(capacity);
            let mut near = Checksummed::new(near);
            let mut far = Checksummed::new(far);
            let mut received = Vec::new();
            let send = async { near.write_all(&sent).await.and(near.shutdown().await) };

            tokio::try_join!(send, far.read_to_end(&mut received)).unwrap();
            assert!(received == sent);
        }
    }

    #[tokio::test]
    async fn every_flipped_bit_is_detected_before_delivery() {
        let mut writer = Checksummed::new(Vec::<u8>::new());
        writer.write_all(b"first").await.unwrap();
        writer.write_all(b"second").await.unwrap();
        for bit in 0..8 * writer.socket.len() {
            let mut wire = writer.socket.clone();
            let mut received = Vec::new();
            wire[bit / 8] ^= 1 << (bit % 8);

            let error = Checksummed::new(&wire[..]).read_to_end(&mut received).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
            assert!(received.is_empty() || received == b"first", "bit {bit}");
        }
    }
}
