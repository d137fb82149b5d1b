//! A client's connection as whole messages in and replies out. It never knows: what they mean.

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

/// Replies are written when so many wait. Between two writes the net thread serves others, so this is also
/// how much of a long answer is encoded in one go.
const REPLY_BYTES: usize = 32 << 10;

const LAST_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Link {
    stream: BufReader<Stream>,
    pub(crate) replies: Replies,
    /// The rights under which the current reply was produced. Revoking them interrupts a long reply.
    pub(crate) caller: Option<Caller>,
}

impl Link {
    pub(crate) fn new(stream: Stream) -> Link {
        Link { stream: BufReader::new(stream), replies: Replies::default(), caller: None }
    }

    pub(crate) fn disconnect(&self) -> Disconnect {
        Disconnect::of(self.stream.get_ref())
    }

    /// The type and the body of the next message. `None`: the client has hung up. `memory` is resized
    /// to cover the message and the copies of its text.
    pub(crate) async fn receive(
        &mut self,
        bytes_max: usize,
        memory: &mut Reservation,
    ) -> io::Result<Option<(u8, Vec<u8>)>> {
        let mut kind = [0];
        if self.stream.read(&mut kind).await? == 0 {
            return Ok(None);
        }
        let length = self.stream.read_u32().await?.to_be_bytes();
        let bytes = match message::body_bytes(length, bytes_max) {
            Ok(bytes) => bytes,
            Err(error) => return Err(self.refuse(error).await),
        };
        // A length that is only claimed takes no memory from others.
        let (mut body, first) = (Vec::new(), bytes.min(GUARANTEED_REQUEST_BYTES));
        if (&mut self.stream).take(first as u64).read_to_end(&mut body).await? < first {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Err(error) = memory.resize(3 * bytes).await {
            self.end(error.into()).await;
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
        written.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the client does not read its answer"))?
    }

    pub(crate) async fn flush_if_full(&mut self) -> io::Result<()> {
        if self.replies.0.len() >= REPLY_BYTES {
            self.flush().await?;
            tokio::task::yield_now().await;
            if let Some(Err(denial)) = self.caller.as_ref().map(Caller::check_revoked) {
                self.end(Error::fatal(code::INSUFFICIENT_PRIVILEGE, denial.to_string())).await;
                return Err(io::Error::other(denial));
            }
        }
        Ok(())
    }

    /// Tells the client why its connection ends, if it still listens.
    pub(crate) async fn close(&mut self, error: Error) {
        self.replies.error(&Error { is_fatal: true, ..error });
        if self.flush().await.is_ok() {
            let _ = self.stream.shutdown().await;
        }
    }

    /// The same in the midst of a session, with a pause before the end. To close a socket with unread bytes
    /// costs the replies that are on their way.
    pub(crate) async fn end(&mut self, error: Error) {
        self.replies.error(&Error { is_fatal: true, ..error });
        if self.flush().await.is_ok() {
            let _ = tokio::join!(sleep(LAST_PAUSE), timeout(LAST_PAUSE, discard_rest(&mut self.stream)));
            let _ = self.stream.shutdown().await;
        }
    }

    /// As [`Link::close`], for a client that has broken the protocol, which its port counts.
    pub(crate) async fn refuse(&mut self, error: Error) -> io::Error {
        let ending = io::Error::new(io::ErrorKind::InvalidData, error.to_string());
        self.close(error).await;
        ending
    }
}
