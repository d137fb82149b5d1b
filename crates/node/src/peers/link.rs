//! Peer connections: optional TLS, length-prefixed messages, and the greeting in which each side identifies
//! itself. The wire format is described in `docs/internals/storage-format.md`.

use super::{epoch::Lineage, profile::Profile};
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
use tollgate_cluster::{PREVIOUS_FORMAT_VERSION, UnsupportedVersion, check_version};
use tollgate_config::{PeerTlsConfig, limits};
use tollgate_engine::call::PartitionId;
use tollgate_sys::tls::{self, Checksummed, ClientCertificates, Reloadable, Stream};

/// Timeout for connecting and exchanging greetings.
pub(super) const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which the kernel drops a connection with unacknowledged data. Without it, exponential
/// retransmission backoff would delay recovery after a network outage.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(TCP_USER_TIMEOUT);
const READ_BYTES: usize = 256 << 10;

const NOT_A_PEER: &str = "invalid peer message; check that the address is the peer's cluster.listen and that \
                          [cluster.tls] matches";

/// The first message in each direction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Greeting {
    /// The format version of the sender's data directory.
    pub(super) protocol: u32,
    pub(super) purpose: Purpose,
    /// `None` if the sender is not in a cluster.
    pub(super) sender: Option<Introduction>,
    /// `None` if the sender is not a running server.
    pub(super) lineage: Option<Lineage>,
}

/// A cluster node's description of itself and its known peers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub(super) cluster: u64,
    pub(super) epoch: u64,
    pub(super) cluster_start_ms: i64,
    pub(super) profile: Profile,
    pub(super) others: Vec<Profile>,
    /// The names of the live members.
    pub(super) names_in_use: Vec<String>,
    /// True if the node knows of no leader.
    pub(super) is_leaderless: bool,
}

/// The data that a connection carries after the greetings.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Purpose {
    Nothing,
    /// Consensus frames, sent by the connecting node.
    Frames,
    /// The latest snapshot of a partition, sent to the connecting node.
    Snapshot(PartitionId),
    /// Like `Snapshot`, but the snapshot is taken first. A `null` message announces that it is ready.
    Repair(PartitionId),
}

impl Greeting {
    /// Returns the greeting of a node that has no data yet. Members of the previous release accept it too.
    pub(super) fn without_data() -> Greeting {
        Greeting { protocol: PREVIOUS_FORMAT_VERSION, purpose: Purpose::Nothing, sender: None, lineage: None }
    }
}

/// A factory for inbound and outbound links, which holds the TLS configuration.
pub(super) struct Connector(Option<Reloadable<(TlsAcceptor, TlsConnector)>>);

impl Connector {
    pub(super) fn new(config: &PeerTlsConfig) -> Result<Connector> {
        if !config.is_enabled() {
            return Ok(Connector(None));
        }

        let PeerTlsConfig { certificate, key, ca } = config.clone();
        let files = vec![certificate.clone(), key.clone(), ca.clone()];
        let load = move || {
            let server =
                tls::server_config(&certificate, &key, ClientCertificates::Required { authorities: &ca })?;
            Ok((server.into(), tls::mutual_client_config(&ca, &certificate, &key)?.into()))
        };

        Ok(Connector(Some(Reloadable::new(files, load).context("[cluster.tls]")?)))
    }

    /// Reloads the certificates if they have changed.
    pub(super) fn reload(&self) -> Result<()> {
        Ok(self.0.as_ref().map_or(Ok(()), Reloadable::reload)?)
    }

    /// Connects to `host:port`, and returns the other end's greeting.
    pub(super) async fn connect(&self, address: &str, greeting: &Greeting) -> io::Result<(Link, Greeting)> {
        let connect = async {
            let socket = configure_socket(TcpStream::connect(address).await?)?;
            self.as_client(socket, address).await?.greet(greeting).await
        };
        timeout(GREETING_TIMEOUT, connect).await?
    }

    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        greeting: &Greeting,
    ) -> io::Result<(Link, Greeting)> {
        timeout(GREETING_TIMEOUT, async {
            self.as_server(configure_socket(socket)?).await?.greet(greeting).await
        })
        .await?
    }

    /// Performs the client TLS handshake, if TLS is enabled. `address` is the peer's `host:port`.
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

fn configure_socket(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_keepalive(&KEEPALIVE)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    Ok(stream)
}

/// Rejects a connection that starts with another protocol, which would otherwise be reported as corruption.
async fn check_framing(socket: &TcpStream) -> io::Result<()> {
    let mut start = [0; 8];
    socket.peek(&mut start).await?;

    let mut rest = &start[..];
    if rest.get_u32_le() as usize > size_of::<u32>() + limits::PEER_GREETING_BYTES_MAX {
        return Err(invalid(NOT_A_PEER));
    }
    // Only version 1 sends its JSON greeting outside a checksummed chunk.
    if rest == br#"{"pr"# {
        return Err(invalid(UnsupportedVersion(1)));
    }
    Ok(())
}

/// A peer connection that carries length-prefixed messages.
pub struct Link {
    stream: Stream,
    buffer: BytesMut,
}

/// Appends the output of `write` with a length prefix.
pub(super) fn put_message(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    write(out);
    let length = u32::try_from(out.len() - start).expect("a message is no larger than a WAL record");
    out[start - 4..start].copy_from_slice(&length.to_le_bytes());
}

pub(super) fn invalid(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

impl Link {
    pub fn new(stream: Stream) -> Link {
        Link { stream, buffer: BytesMut::new() }
    }

    fn without_tls(socket: TcpStream) -> Link {
        Link::new(Stream::Checksummed(Box::new(Checksummed::new(socket))))
    }

    /// Returns the underlying stream for use with another protocol. Fails if the peer has already sent more
    /// data.
    pub(super) fn into_stream(self) -> io::Result<Stream> {
        if !self.buffer.is_empty() {
            return Err(invalid("peer sent data without waiting for the response"));
        }
        Ok(self.stream)
    }

    async fn greet(mut self, greeting: &Greeting) -> io::Result<(Link, Greeting)> {
        /// The part of a greeting that is the same in all versions.
        #[derive(Deserialize)]
        struct Versioned {
            protocol: u32,
        }

        // Send first, so that a peer with another version can report the mismatch too.
        self.send_json(greeting).await?;
        if matches!(self.stream, Stream::Checksummed(_)) {
            check_framing(self.stream.socket()).await?;
        }

        let message = self.receive(limits::PEER_GREETING_BYTES_MAX).await?;
        // Check the version by itself, because the other fields may not parse in another version.
        let Versioned { protocol } = serde_json::from_slice(&message).map_err(invalid)?;
        check_version(protocol).map_err(invalid)?;
        Ok((self, serde_json::from_slice(&message).map_err(invalid)?))
    }

    /// Sends messages encoded by [`put_message`].
    pub(super) async fn send(&mut self, messages: &[u8]) -> io::Result<()> {
        self.stream.write_all(messages).await?;
        self.stream.flush().await
    }

    /// Sends `value` as one JSON message.
    pub async fn send_json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let json = serde_json::to_vec(value)?;
        let mut message = Vec::new();
        put_message(&mut message, |out| out.extend(json));
        self.send(&message).await
    }

    /// Receives one JSON message, subject to the size limit of a greeting.
    pub async fn receive_json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.receive_long_json(limits::PEER_GREETING_BYTES_MAX).await
    }

    pub(super) async fn receive_long_json<T: DeserializeOwned>(&mut self, bytes_max: usize) -> io::Result<T> {
        let message = self.receive(bytes_max).await?;
        serde_json::from_slice(&message).map_err(invalid)
    }

    /// Waits for the next message. This method is cancel safe.
    pub(super) async fn receive(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        loop {
            if let Some(message) = self.buffered(bytes_max)? {
                return Ok(message);
            }

            // Retained log entries keep this allocation alive, so fill it before allocating another.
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

    /// Returns the next message if it is fully buffered.
    pub(super) fn buffered(&mut self, bytes_max: usize) -> io::Result<Option<Bytes>> {
        let Some((length, rest)) = self.buffer.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > bytes_max {
            return Err(invalid(NOT_A_PEER));
        }
        if length > rest.len() {
            return Ok(None);
        }

        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Returns the error for a peer that sends a greeting of version `protocol` on the link from `open`.
    async fn rejection(open: fn(TcpStream) -> Link, protocol: u32) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = open(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        peer.send_json(&serde_json::json!({ "protocol": protocol })).await.unwrap();

        let (socket, _) = listener.accept().await.unwrap();
        let greeting = Greeting::without_data();
        Connector(None).accept(socket, &greeting).await.map(drop).unwrap_err().to_string()
    }

    #[tokio::test]
    async fn peers_of_other_versions_are_rejected() {
        let without_checksums = |socket| Link::new(Stream::Plain(socket));
        assert_eq!(rejection(without_checksums, 1).await, UnsupportedVersion(1).to_string());

        for version in [1, tollgate_cluster::FORMAT_VERSION + 1] {
            assert_eq!(rejection(Link::without_tls, version).await, UnsupportedVersion(version).to_string());
        }
    }
}
