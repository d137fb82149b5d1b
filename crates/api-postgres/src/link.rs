//! Message framing and reply buffering for one connection.

use crate::{
    error::{Error, code},
    message,
    reply::Replies,
};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    time::{sleep, timeout},
};
use tollgate_config::limits;
use tollgate_node::{
    ports::{
        client::{discard_rest, read_large_frame},
        disconnect::Disconnect,
    },
    security::Caller,
};
use tollgate_sys::{
    memory_pool::{GUARANTEED_REQUEST_BYTES, Reservation},
    tls::Stream,
};

/// Buffer size at which replies are flushed. The task yields after each flush, so this also limits how long a
/// large result can occupy the network thread.
const REPLY_BYTES: usize = 32 << 10;

const CLOSE_LINGER: Duration = Duration::from_millis(50);

pub(crate) struct Link {
    stream: BufReader<Stream>,
    /// The unread bytes of the current `CopyData` message.
    copy_bytes_left: usize,
    pub(crate) replies: Replies,
    /// The caller for whom the current reply was produced. Revoking their permissions interrupts a long
    /// reply.
    pub(crate) caller: Option<Caller>,
}

impl Link {
    pub(crate) fn new(stream: Stream) -> Link {
        Link { stream: BufReader::new(stream), replies: Replies::default(), caller: None, copy_bytes_left: 0 }
    }

    pub(crate) fn disconnect(&self) -> Disconnect {
        Disconnect::new(self.stream.get_ref())
    }

    /// Returns whether a complete message has already been received.
    pub(crate) fn has_message(&self) -> bool {
        let rest = self.stream.buffer().get(1..).unwrap_or_default();
        rest.first_chunk().is_some_and(|length| u32::from_be_bytes(*length) as usize <= rest.len())
    }

    /// Returns the next piece of a `CopyData` message as a message of its own, so its size needs no limit.
    async fn receive_copy_data(&mut self) -> io::Result<Option<(u8, Vec<u8>)>> {
        let mut piece = vec![0; self.copy_bytes_left.min(GUARANTEED_REQUEST_BYTES)];
        self.copy_bytes_left -= self.stream.read_exact(&mut piece).await?;
        Ok(Some((b'd', piece)))
    }

    /// Returns the type byte and body of the next message, or `None` if the client has disconnected. Resizes
    /// `memory` to cover the message and the copies of its text.
    pub(crate) async fn receive(
        &mut self,
        bytes_max: usize,
        memory: &mut Reservation,
    ) -> io::Result<Option<(u8, Vec<u8>)>> {
        if self.copy_bytes_left > 0 {
            return self.receive_copy_data().await;
        }

        let mut kind = [0];
        if self.stream.read(&mut kind).await? == 0 {
            return Ok(None);
        }

        let length = self.stream.read_u32().await?.to_be_bytes();
        let is_copy_data = kind == *b"d";
        let limit = if is_copy_data { i32::MAX as usize } else { bytes_max };
        let bytes = match message::body_bytes(length, limit) {
            Ok(bytes) => bytes,
            Err(error) => return Err(self.reject(error).await),
        };
        if is_copy_data {
            self.copy_bytes_left = bytes;
            return self.receive_copy_data().await;
        }

        // Read the start of the body first, so that a client cannot reserve memory just by sending a length.
        let mut body = Vec::new();
        let first = bytes.min(GUARANTEED_REQUEST_BYTES);
        if (&mut self.stream).take(first as u64).read_to_end(&mut body).await? < first {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        if let Err(error) = memory.resize(3 * bytes).await {
            self.drain_and_close(error.into()).await;
            return Err(error.into());
        }

        if first < bytes {
            body = read_large_frame(&mut self.stream, &body, bytes).await?.into();
        }

        Ok(Some((kind[0], body)))
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        let write = async {
            self.stream.write_all(&self.replies.0).await?;
            self.stream.flush().await
        };
        let written = timeout(Duration::from_millis(limits::REPLY_STALL_MAX_MS), write).await;

        self.replies.0.clear();
        self.replies.0.shrink_to(2 * REPLY_BYTES);
        written.map_err(|_| {
            io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for the client to read the response")
        })?
    }

    pub(crate) async fn flush_if_full(&mut self) -> io::Result<()> {
        if self.replies.0.len() >= REPLY_BYTES {
            self.flush().await?;
            tokio::task::yield_now().await;
            if let Some(Err(denial)) = self.caller.as_ref().map(Caller::check_revoked) {
                self.drain_and_close(Error::fatal(code::INSUFFICIENT_PRIVILEGE, denial.to_string())).await;
                return Err(io::Error::other(denial));
            }
        }

        Ok(())
    }

    /// Tries to send `error` as a fatal error, then closes the connection.
    pub(crate) async fn close(&mut self, error: Error) {
        self.replies.error(&Error { is_fatal: true, ..error });
        if self.flush().await.is_ok() {
            let _ = self.stream.shutdown().await;
        }
    }

    /// Closes an active session like `close`, but first drains its input briefly. Closing a socket with
    /// unread data resets the connection, which would discard replies in flight.
    pub(crate) async fn drain_and_close(&mut self, error: Error) {
        self.replies.error(&Error { is_fatal: true, ..error });
        if self.flush().await.is_ok() {
            let _ = tokio::join!(sleep(CLOSE_LINGER), timeout(CLOSE_LINGER, discard_rest(&mut self.stream)));
            let _ = self.stream.shutdown().await;
        }
    }

    /// Closes the connection after a protocol violation. Returns the I/O error for the listener to count.
    pub(crate) async fn reject(&mut self, error: Error) -> io::Error {
        let io_error = io::Error::new(io::ErrorKind::InvalidData, error.to_string());
        self.close(error).await;
        io_error
    }
}
