//! Connection setup, login and frame reading on a blocking socket.

use crate::{
    ClientError, Credentials, ServerAddress, address::VOLT_PORT, channel::Channel, connection::NodeId,
    error::Malformed,
};
use std::{
    io::{self, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    time::Duration,
};
use tollgate_protocol::volt::login::{LoginReply, LoginRequest};
use tollgate_schema::codec::frame::{self, Frame};

/// Timeout for establishing the TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Read timeout during the TLS handshake and login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit of a login reply. A real one is about 50 bytes, so a larger length indicates another protocol.
const LOGIN_REPLY_BYTES_MAX: usize = 4096;

/// Connects to the VoltDB port and performs any TLS handshake.
fn connect(server: &ServerAddress, credentials: &Credentials) -> Result<Channel, ClientError> {
    let tls = credentials.tls(server)?;
    let socket = dial(server)?;
    let server = server.with_default_port(VOLT_PORT);
    let tuned = socket.set_nodelay(true).and_then(|()| socket.set_read_timeout(Some(LOGIN_TIMEOUT)));
    tuned.map_err(|error| ClientError::Lost { server: server.clone(), error })?;
    Channel::new(socket, tls, server.host()).map_err(|error| ClientError::Tls { server, error })
}

/// Tries each resolved address of the host and returns the first successful TCP connection.
fn dial(server: &ServerAddress) -> Result<TcpStream, ClientError> {
    let addresses = (server.host(), server.port_or(VOLT_PORT))
        .to_socket_addrs()
        .map_err(|error| ClientError::UnknownHost { server: server.clone(), error })?;
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");

    for address in addresses {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }

    let server = server.with_default_port(VOLT_PORT);
    Err(match last.kind() {
        io::ErrorKind::ConnectionRefused => ClientError::ConnectionRefused { server },
        _ => ClientError::Unreachable { server, error: last },
    })
}

/// Connects to the VoltDB port and logs in. Returns the channel, the full address and the node's identity.
pub(crate) fn log_in(
    server: &ServerAddress,
    credentials: &Credentials,
) -> Result<(Channel, ServerAddress, NodeId), ClientError> {
    let mut stream = connect(server, credentials)?;
    let server = server.with_default_port(VOLT_PORT);
    match exchange_login(&mut stream, &server, credentials) {
        Ok(node) => Ok((stream, server, node)),
        Err(LoginError::Io(error)) if is_timeout(&error) => {
            Err(wrong_protocol(&server, "the login timed out".to_string()))
        }
        Err(LoginError::Io(error)) => Err(ClientError::Lost { server, error }),
        Err(LoginError::Client(error)) => Err(error),
    }
}

fn wrong_protocol(server: &ServerAddress, reason: String) -> ClientError {
    ClientError::WrongProtocol { server: server.clone(), protocol: "the VoltDB protocol", reason }
}

enum LoginError {
    Io(io::Error),
    Client(ClientError),
}

impl From<io::Error> for LoginError {
    fn from(error: io::Error) -> LoginError {
        LoginError::Io(error)
    }
}

fn exchange_login(
    stream: &mut Channel,
    server: &ServerAddress,
    credentials: &Credentials,
) -> Result<NodeId, LoginError> {
    let mut request = Vec::new();
    LoginRequest::write(&mut request, &credentials.user, &credentials.password);
    stream.write_all(&request)?;

    let mut frames = FrameBuffer::new(LOGIN_REPLY_BYTES_MAX);
    let wrong_protocol = |reason: String| LoginError::Client(wrong_protocol(server, reason));
    let body = match frames.next_frame(stream)? {
        Ok(body) => body,
        Err(error) => return Err(wrong_protocol(error.to_string())),
    };
    let LoginReply { build, host_id, .. } = LoginReply::read(body)
        .map_err(|failure| LoginError::Client(ClientError::Login { server: server.clone(), failure }))?;

    stream.socket().set_read_timeout(None)?;
    Ok(NodeId { instance: build.rsplit_once('+').and_then(|(_, id)| id.parse().ok()), host_id })
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

/// A receive buffer that splits a byte stream into frames.
pub(crate) struct FrameBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    frame_bytes_max: usize,
}

/// Initial size of the receive buffer.
const READ_BYTES: usize = 256 << 10;

impl FrameBuffer {
    /// Creates a buffer that treats frames longer than `frame_bytes_max` as malformed.
    pub(crate) fn new(frame_bytes_max: usize) -> FrameBuffer {
        FrameBuffer { bytes: Vec::new(), start: 0, end: 0, frame_bytes_max }
    }

    /// Blocks until a complete frame has arrived and returns its body. EOF is an error.
    pub(crate) fn next_frame(&mut self, stream: &mut impl Read) -> io::Result<Result<&[u8], Malformed>> {
        loop {
            match self.buffered() {
                Ok(Some(range)) => return Ok(Ok(&self.bytes[range])),
                Ok(None) => self.fill(stream)?,
                Err(error) => return Ok(Err(error)),
            }
        }
    }

    /// Consumes the next frame if it is fully buffered, and returns the range of its body.
    fn buffered(&mut self) -> Result<Option<std::ops::Range<usize>>, Malformed> {
        let received = &self.bytes[self.start..self.end];
        match frame::split(received)? {
            Frame::Whole { body, .. } => {
                let from = self.start + (received.len().min(4));
                let range = from..from + body.len();
                self.start = range.end;
                Ok(Some(range))
            }
            Frame::Partial { missing } => {
                let frame_bytes = received.len() + missing;
                if frame_bytes > self.frame_bytes_max.saturating_add(4) {
                    let length = i32::try_from(frame_bytes - 4).unwrap_or(i32::MAX);
                    return Err(Malformed::Frame(frame::FrameError { length }));
                }
                Ok(None)
            }
        }
    }

    /// Reads from the stream once and passes every complete frame to `on_frame`. EOF is an error.
    pub(crate) fn read_frames(
        &mut self,
        stream: &mut impl Read,
        mut on_frame: impl FnMut(&[u8]) -> Result<(), Malformed>,
    ) -> io::Result<Result<(), Malformed>> {
        self.fill(stream)?;
        loop {
            match self.buffered() {
                Ok(Some(range)) => {
                    if let Err(error) = on_frame(&self.bytes[range]) {
                        return Ok(Err(error));
                    }
                }
                Ok(None) => return Ok(Ok(())),
                Err(error) => return Ok(Err(error)),
            }
        }
    }

    fn fill(&mut self, stream: &mut impl Read) -> io::Result<()> {
        self.reserve();
        loop {
            match stream.read(&mut self.bytes[self.end..]) {
                Ok(0) => {
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "closed by the server"));
                }
                Ok(count) => {
                    self.end += count;
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves unread bytes to the front. The buffer grows only when it is full, so a bogus length prefix
    /// cannot cause a large allocation.
    fn reserve(&mut self) {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.end == self.bytes.len() {
            self.bytes.resize((self.bytes.len() * 2).max(READ_BYTES), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    /// A reader that returns a few bytes at a time.
    struct Trickle<'a>(&'a [u8], SmallRng);

    impl Read for Trickle<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let count = self.1.random_range(1..=7).min(self.0.len()).min(out.len());
            out[..count].copy_from_slice(&self.0[..count]);
            self.0 = &self.0[count..];
            Ok(count)
        }
    }

    #[test]
    fn fragmented_frames_are_reassembled() {
        let mut rng = SmallRng::seed_from_u64(1);
        let bodies: Vec<Vec<u8>> = (0..200).map(|index| vec![index as u8; rng.random_range(1..50)]).collect();
        let mut bytes = Vec::new();
        for body in &bodies {
            let start = frame::begin(&mut bytes);
            bytes.extend_from_slice(body);
            frame::end(&mut bytes, start);
        }

        let mut buffer = FrameBuffer::new(1000);
        let mut stream = Trickle(&bytes, SmallRng::seed_from_u64(2));
        let (some, rest) = bodies.split_at(100);
        for body in some {
            assert_eq!(buffer.next_frame(&mut stream).unwrap().unwrap(), body);
        }

        let mut taken = Vec::new();
        while taken.len() < rest.len() {
            let frames = buffer.read_frames(&mut stream, |body| {
                taken.push(body.to_vec());
                Ok(())
            });
            frames.unwrap().unwrap();
        }

        assert_eq!(taken, rest);

        let ended = buffer.next_frame(&mut stream).unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn invalid_frame_length_fails_immediately() {
        for bytes in [&b"HTTP/1.1 400 Bad Request"[..], &[0, 0, 3, 233, 0], &[0, 0, 0, 0]] {
            let mut buffer = FrameBuffer::new(1000);
            let frame = buffer.next_frame(&mut &bytes[..]).unwrap();
            assert!(matches!(frame, Err(Malformed::Frame(_))), "{bytes:?}");
        }
    }
}
