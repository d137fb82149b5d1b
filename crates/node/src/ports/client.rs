//! Client connections as a front end receives them: after the TLS handshake, and with the client's verified
//! identity.

use super::port::ConnectionSlot;
use anyhow::{Context, Result};
use bytes::BytesMut;
use rustls::ServerConfig;
use serde::{Deserialize, Serialize};
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::TcpStream,
};
use tokio_rustls::TlsAcceptor;
use tollgate_config::{ClientCertificateRule, TlsConfig, limits};
use tollgate_engine::forwarding::Channel;
use tollgate_sys::tls::{self, ClientCertificates, Reloadable, Stream};

/// The first byte of a TLS handshake.
pub(super) const HANDSHAKE: u8 = 0x16;

/// The user name in the client identity of the in-process demo simulators. It is not a valid name for a real
/// user.
pub(crate) const SIMULATORS: &str = "(simulators)";

/// An accepted client connection.
pub struct Client {
    pub stream: Stream,
    pub slot: ConnectionSlot,
    pub identity: ClientIdentity,
    /// Whether another cluster node opened the connection on behalf of its client.
    pub is_relayed: bool,
    /// Set if that node forwards requests exactly once.
    pub channel: Option<Arc<Channel>>,
}

/// The verified identity of a client, which a node forwards to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientIdentity {
    pub address: SocketAddr,
    /// The name in the client's certificate, or the user it authenticated as at the node it connected to.
    pub user: Option<String>,
    /// The ID of that user, if the client has logged in at the forwarding node.
    pub user_id: Option<i64>,
}

/// The reloadable `[tls]` configuration of the client ports.
pub struct ServerTls(Reloadable<Arc<ServerConfig>>);

impl ServerTls {
    /// Loads the certificates. Returns `None` if TLS is disabled.
    pub fn new(config: &TlsConfig) -> Result<Option<Arc<ServerTls>>> {
        if !config.is_enabled() {
            return Ok(None);
        }

        let TlsConfig { certificate, key, client_ca, client_certificates } = config.clone();
        let files = vec![certificate.clone(), key.clone(), client_ca.clone()];
        let load = move || {
            let clients = match client_certificates {
                ClientCertificateRule::None => ClientCertificates::None,
                ClientCertificateRule::Optional => ClientCertificates::Optional { authorities: &client_ca },
                ClientCertificateRule::Required => ClientCertificates::Required { authorities: &client_ca },
            };
            tls::server_config(&certificate, &key, clients)
        };

        Ok(Some(Arc::new(ServerTls(Reloadable::new(files, load).context("[tls]")?))))
    }

    /// Reloads the certificate files if they have changed.
    ///
    /// # Errors
    ///
    /// Fails if the new files are unusable. The current ones stay in use.
    pub fn reload(&self) -> Result<()> {
        Ok(self.0.reload()?)
    }

    /// Performs the TLS handshake.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` if the client's TLS parameters or certificate are rejected, and `TimedOut` if
    /// the client is too slow.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        with_handshake_timeout(TlsAcceptor::from(self.0.get()).accept(socket)).await.map(Stream::tls)
    }
}

/// Applies the login timeout to one step of the TLS handshake.
pub(super) async fn with_handshake_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let outcome = tokio::time::timeout(Duration::from_millis(limits::LOGIN_MAX_MS), step).await;
    outcome.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out"))?
}

/// Discards input until the client closes the connection. Closing a socket with unread data resets the
/// connection, and the client would lose its unread responses.
pub async fn discard_rest(client: &mut (impl AsyncRead + Unpin)) -> std::io::Result<()> {
    tokio::io::copy(client, &mut tokio::io::sink()).await.map(drop)
}

/// Reads a frame of `length` bytes whose first part, `start`, was already read. The caller has reserved
/// memory for it, so the client must send it within [`limits::LARGE_FRAME_MAX_MS`].
pub async fn read_large_frame(
    client: &mut (impl AsyncRead + Unpin),
    start: &[u8],
    length: usize,
) -> io::Result<BytesMut> {
    let mut frame = BytesMut::with_capacity(length);
    frame.extend_from_slice(start);

    let read = async {
        while frame.len() < length {
            // Limit the size of each read, because it blocks the other connections.
            let step = (length - frame.len()).min(1 << 20);
            if (&mut *client).take(step as u64).read_buf(&mut frame).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }

        Ok(frame)
    };

    let timeout = Duration::from_millis(limits::LARGE_FRAME_MAX_MS);
    tokio::time::timeout(timeout, read).await.unwrap_or_else(|_| {
        let message = format!("a request of {length} bytes did not arrive within {timeout:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    })
}
