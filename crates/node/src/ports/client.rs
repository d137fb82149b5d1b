//! A connection as a front end gets it: after the handshake of TLS, and with what is proven of who connects.
//! It never knows: whether there is such a user.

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

/// The first byte of every handshake of TLS.
pub(super) const HANDSHAKE: u8 = 0x16;

/// Stands in a voucher for a demo's clients in the server's own process. No user can have this name.
pub(crate) const SIMULATORS: &str = "(simulators)";

pub struct Client {
    pub stream: Stream,
    pub place: ConnectionSlot,
    pub voucher: ClientIdentity,
    /// Another node of the cluster has connected, for a client of its own.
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

/// `[tls]`, as its files are now.
pub struct ServerTls(Reloadable<Arc<ServerConfig>>);

impl ServerTls {
    /// `None`: the ports speak no TLS.
    pub fn new(config: &TlsConfig) -> Result<Option<Arc<ServerTls>>> {
        if !config.is_on() {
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

    /// Reads the files if they have changed.
    pub fn renew(&self) {
        self.0.renew();
    }

    /// An error of the kind `InvalidData`: the client has offered or shown what is not taken.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        in_time(TlsAcceptor::from(self.0.get()).accept(socket)).await.map(Stream::tls)
    }
}

/// Gives a part of a handshake as long as a login has.
pub(super) async fn in_time<T>(part: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let outcome = tokio::time::timeout(Duration::from_millis(limits::LOGIN_MAX_MS), part).await;
    outcome.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake did not come in time"))?
}

/// Waits until a client hangs up. To close on bytes that were not read resets the connection, and the client
/// would lose the answers that it has not read yet.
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
            // Other connections wait during each read.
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
