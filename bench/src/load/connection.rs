//! A buffered, non-blocking, pipelined connection to a contender.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use anyhow::{Context, bail};

use super::poll::Interest;
use crate::transit::stream::Tap;
use crate::wire::{Codec, Reply};

/// Initial size of the read buffer, which grows if a single reply does not fit.
const READ_BUFFER_BYTES: usize = 256 * 1024;

pub(crate) struct Connection<Call = Tap> {
    socket: TcpStream,
    codec: Box<dyn Codec<Call>>,
    out: Vec<u8>,
    written: usize,
    input: Vec<u8>,
    filled: usize,
    /// Handles of the calls in flight, oldest first. They identify replies if the protocol has no handles.
    in_flight: VecDeque<u64>,
}

impl<Call> Connection<Call> {
    /// Wraps a socket that is already logged in.
    pub(crate) fn new(socket: TcpStream, codec: Box<dyn Codec<Call>>) -> anyhow::Result<Self> {
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            codec,
            out: Vec::with_capacity(READ_BUFFER_BYTES),
            written: 0,
            input: vec![0; READ_BUFFER_BYTES],
            filled: 0,
            in_flight: VecDeque::new(),
        })
    }

    /// Queues the call; `flush` sends it.
    #[inline]
    pub(crate) fn queue(&mut self, handle: u64, call: &Call) {
        self.codec.encode(handle, call, &mut self.out);
        self.in_flight.push_back(handle);
    }

    /// Writes as much queued data as possible without blocking.
    pub(crate) fn flush(&mut self) -> anyhow::Result<()> {
        while self.written < self.out.len() {
            match self.socket.write(&self.out[self.written..]) {
                Ok(0) => bail!("the contender closed the connection"),
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error).context("writing calls"),
            }
        }

        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Returns whether any call is in flight.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn interest(&self) -> Interest {
        Interest::new(self.socket.as_raw_fd(), self.written < self.out.len())
    }

    /// Reads once and passes each complete reply and its handle to `on_reply`. Returns the number of replies.
    pub(crate) fn receive(&mut self, on_reply: &mut impl FnMut(u64, Reply<'_>)) -> anyhow::Result<usize> {
        if self.filled == self.input.len() {
            self.input.resize(self.input.len() * 2, 0);
        }

        match self.socket.read(&mut self.input[self.filled..]) {
            Ok(0) => bail!("the contender closed the connection"),
            Ok(count) => self.filled += count,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Ok(0);
            }
            Err(error) => return Err(error).context("reading replies"),
        }

        let mut offset = 0;
        let mut replies = 0;
        while let Some((used, reply)) = self.codec.decode_reply(&self.input[offset..self.filled])? {
            offset += used;
            replies += 1;
            let oldest = self.in_flight.pop_front().context("received a reply with no call in flight")?;
            on_reply(reply.handle.unwrap_or(oldest), reply);
        }

        self.input.copy_within(offset..self.filled, 0);
        self.filled -= offset;
        Ok(replies)
    }
}
