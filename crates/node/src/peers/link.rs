//! A connection between two nodes: TLS if it is configured, messages with their length before them, and the
//! greeting by which each end says who it is (docs/internals/storage-format.md, "Between nodes").

use super::{epoch::Lineage, handshake::Handshake, profile::Profile};
use anyhow::{Context, Result};
use bytes::{Buf, Bytes, BytesMut};
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use socket2::{SockRef, TcpKeepalive};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tollgate_config::{PeerTlsConfig, limits};
use tollgate_engine::call::PartitionId;
use tollgate_sys::tls::{self, Checksummed, ClientCertificates, Reloadable, Stream};

/// Of greetings and frames.
const PROTOCOL: u32 = 1;
/// Connecting and greeting take no longer.
pub(super) const GREETING_MAX: Duration = Duration::from_secs(2);
/// The system gives up a connection whose other end takes nothing for so long. It would else wait longer and
/// longer between its attempts, and a cable that is back would not be noticed.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

pub(super) const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(UNACKNOWLEDGED_MAX);
const READ_BYTES: usize = 256 << 10;

/// The first message in each direction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Greeting {
    protocol: u32,
    pub(super) purpose: Purpose,
    /// `None`: the node belongs to no cluster.
    pub(super) sender: Option<Introduction>,
    /// `None` if the sender is not a running server, or is of an earlier version.
    pub(super) lineage: Option<Lineage>,
}

/// A node of a cluster, and the others that it knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub(super) cluster: u64,
    #[serde(default)]
    pub(super) epoch: u64,
    pub(super) cluster_start_ms: i64,
    pub(super) profile: Profile,
    pub(super) others: Vec<Profile>,
    /// Of the members that are alive.
    pub(super) names_in_use: Vec<String>,
    /// True if the node knows of no leader. Earlier versions omit it.
    #[serde(default)]
    pub(super) is_leaderless: bool,
}

/// What follows the greetings.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Purpose {
    Nothing,
    /// From the node that connected.
    Frames,
    /// The newest one of a partition, to the node that connected.
    Snapshot(PartitionId),
}

impl Greeting {
    pub(super) fn new(purpose: Purpose, sender: Option<Introduction>) -> Greeting {
        Greeting { protocol: PROTOCOL, purpose, sender, lineage: None }
    }

    pub(super) fn with_lineage(self, lineage: Lineage) -> Greeting {
        Greeting { lineage: Some(lineage), ..self }
    }
}

/// Makes links, in both directions.
pub(super) struct Connector(Option<Reloadable<(TlsAcceptor, TlsConnector)>>);

impl Connector {
    pub(super) fn new(config: &PeerTlsConfig) -> Result<Connector> {
        let PeerTlsConfig { certificate, key, ca } = config.clone();
        let files = vec![certificate.clone(), key.clone(), ca.clone()];
        let load = move || {
            let server =
                tls::server_config(&certificate, &key, ClientCertificates::Required { authorities: &ca })?;
            Ok((server.into(), tls::mutual_client_config(&ca, &certificate, &key)?.into()))
        };
        config
            .is_on()
            .then(|| Reloadable::new(files, load))
            .transpose()
            .map(Connector)
            .context("[cluster.tls]")
    }

    /// Reads the certificates again if they have changed.
    pub(super) fn renew(&self) {
        self.0.iter().for_each(Reloadable::renew);
    }

    /// Connects to `host:port`, and returns the other end's greeting.
    pub(super) async fn connect(&self, address: &str, own: &Greeting) -> io::Result<(Link, Greeting)> {
        let connect = async {
            let socket = tuned(TcpStream::connect(address).await?)?;
            self.as_client(socket, address).await?.greet(own).await
        };
        timeout(GREETING_MAX, connect).await?
    }

    pub(super) async fn accept(&self, socket: TcpStream, own: &Greeting) -> io::Result<(Link, Greeting)> {
        timeout(GREETING_MAX, async { self.as_server(tuned(socket)?).await?.greet(own).await }).await?
    }

    /// Shakes hands with the node at `host:port`, to which the socket leads.
    pub(super) async fn as_client(&self, socket: TcpStream, address: &str) -> io::Result<Link> {
        let Some(tls) = &self.0 else { return Ok(Link::without_tls(socket)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
        Ok(Link::new(Stream::tls(tls.get().1.connect(name, socket).await?)))
    }

    pub(super) async fn as_server(&self, socket: TcpStream) -> io::Result<Link> {
        let Some(tls) = &self.0 else { return Ok(Link::without_tls(socket)) };
        Ok(Link::new(Stream::tls(tls.get().0.accept(socket).await?)))
    }
}

fn tuned(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_keepalive(&KEEPALIVE)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    Ok(stream)
}

pub struct Link {
    stream: Stream,
    buffer: BytesMut,
    /// Set until checksums are agreed on. TLS needs none.
    handshake: Option<Handshake>,
}

/// Appends the message that `write` makes, with its length.
pub(super) fn put_message(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    write(out);
    let length = u32::try_from(out.len() - start).expect("a message is no longer than a record of the log");
    out[start - 4..start].copy_from_slice(&length.to_le_bytes());
}

pub(super) fn invalid(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

impl Link {
    pub fn new(stream: Stream) -> Link {
        Link { stream, buffer: BytesMut::new(), handshake: None }
    }

    fn without_tls(socket: TcpStream) -> Link {
        let stream = Stream::Checksummed(Box::new(Checksummed::new(socket)));
        Link { handshake: Some(Handshake::default()), ..Link::new(stream) }
    }

    fn enable_checksums_if_agreed(&mut self) {
        if self.handshake.take_if(|handshake| handshake.is_agreed()).is_some()
            && let Stream::Checksummed(stream) = &mut self.stream
        {
            stream.enable(&self.buffer.split());
        }
    }

    /// For another protocol, which the other end must not have begun to speak.
    pub(super) fn into_stream(self) -> io::Result<Stream> {
        self.buffer.is_empty().then_some(self.stream).ok_or_else(|| invalid("it did not wait for an answer"))
    }

    async fn greet(mut self, own: &Greeting) -> io::Result<(Link, Greeting)> {
        self.send_json(own).await?;
        match self.receive_json::<Greeting>().await? {
            other @ Greeting { protocol: PROTOCOL, .. } => Ok((self, other)),
            other => Err(invalid(format!("it speaks protocol {}, this node {PROTOCOL}", other.protocol))),
        }
    }

    /// Sends what [`put_message`] made.
    pub(super) async fn send(&mut self, messages: &[u8]) -> io::Result<()> {
        self.stream.write_all(messages).await?;
        self.stream.flush().await
    }

    pub async fn send_json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let (mut json, mut message) = (serde_json::to_vec(value)?, Vec::new());
        self.handshake.iter_mut().for_each(|handshake| handshake.add_checksum(&mut json));
        put_message(&mut message, |out| out.extend(json));
        self.send(&message).await?;
        self.enable_checksums_if_agreed();
        Ok(())
    }

    pub async fn receive_json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.receive_long_json(limits::PEER_GREETING_BYTES_MAX).await
    }

    pub(super) async fn receive_long_json<T: DeserializeOwned>(&mut self, bytes_max: usize) -> io::Result<T> {
        let message = self.receive(bytes_max).await?;
        self.handshake.iter_mut().try_for_each(|handshake| handshake.verify(&message))?;
        self.enable_checksums_if_agreed();
        serde_json::from_slice(&message).map_err(invalid)
    }

    /// Waits for the next message. Nothing is lost if the wait is given up.
    pub(super) async fn receive(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        loop {
            if let Some(message) = self.buffered(bytes_max)? {
                return Ok(message);
            }
            // Entries share this memory as long as they are kept, so it is filled before more is taken.
            if self.buffer.capacity() == self.buffer.len() {
                // An unauthenticated peer gets memory only in proportion to what it has sent.
                let step = if bytes_max > limits::PEER_GREETING_BYTES_MAX { READ_BYTES } else { 4 << 10 };
                self.buffer.reserve(step.max(self.buffer.len()));
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// The next message, if all of it has been read.
    pub(super) fn buffered(&mut self, bytes_max: usize) -> io::Result<Option<Bytes>> {
        let Some((length, rest)) = self.buffer.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > bytes_max {
            return Err(invalid(
                "what it sends is no node's: is that its cluster.listen, with the same [cluster.tls]?",
            ));
        }
        Ok((length <= rest.len()).then(|| {
            self.buffer.advance(4);
            self.buffer.split_to(length).freeze()
        }))
    }
}
