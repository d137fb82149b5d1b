//! Relay connections, which a node opens to forward clients to the leader or to fetch another member's
//! statistics.
//!
//! They use the peer port, where nodes authenticate each other, so the leader can trust the client identity
//! that it receives. The wire format is described in `docs/internals/storage-format.md`.

use super::{
    admission::Slot,
    link::{self, Connector, GREETING_TIMEOUT},
    profile::Profile,
};
use crate::ports::client::ClientIdentity;
use serde::{Deserialize, Serialize};
use std::io;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tollgate_sys::tls::Stream;

/// Prefix that identifies a relay connection, sent before the TLS handshake. It is not a valid greeting
/// length. The transport thread hands such sockets to the network thread unread.
const RELAY_MAGIC: [u8; 4] = [0xff; 4];

/// The protocol that a relay connection carries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    Volt,
    Http,
    Kafka,
    Postgres,
    /// A command of [`super::forwarding`].
    Forwarding,
    /// Audit log events.
    Audit,
    /// One node's `@Statistics` rows. This is the only service that followers also provide.
    Statistics,
}

/// The first message on a relay connection. The response is `true`.
#[derive(Serialize, Deserialize)]
pub(super) struct Opening {
    cluster: u64,
    pub(super) service: Service,
    /// The client identity, or `None` if the connection is for the node itself or is shared by many clients.
    voucher: Option<ClientIdentity>,
}

/// A relay socket handed to the network thread, with the admission slot that it holds until it has
/// authenticated.
pub type IncomingRelay = (std::net::TcpStream, Slot);

/// Returns whether a connection to the peer port is a relay, without consuming any bytes.
pub(super) async fn is_relay(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0; RELAY_MAGIC.len()];
    timeout(GREETING_TIMEOUT, socket.peek(&mut first)).await??;
    Ok(first == RELAY_MAGIC)
}

pub(super) async fn open(
    connector: &Connector,
    cluster: u64,
    leader: &Profile,
    loopback: Option<std::net::SocketAddr>,
    service: Service,
    identity: Option<ClientIdentity>,
) -> io::Result<Stream> {
    let address = leader.peers.to_string();
    let mut socket =
        TcpStream::connect(loopback.map_or_else(|| address.clone(), |local| local.to_string())).await?;

    // A firewall may silently drop an idle connection, which would block the next call for minutes.
    socket2::SockRef::from(&socket).set_tcp_keepalive(&link::KEEPALIVE)?;
    socket.set_nodelay(true)?;

    socket.write_all(&RELAY_MAGIC).await?;
    // Even over loopback, the certificate is verified against the advertised host name.
    let mut link = connector.as_client(socket, &address).await?;
    link.send_json(&Opening { cluster, service, voucher: identity }).await?;
    link.receive_json::<bool>().await?;
    link.into_stream()
}

pub(super) async fn accept(
    connector: &Connector,
    cluster: Option<u64>,
    mut socket: TcpStream,
) -> io::Result<(Stream, Service, ClientIdentity)> {
    let address = socket.peer_addr()?;
    socket.set_nodelay(true)?;
    socket2::SockRef::from(&socket).set_keepalive(true)?;

    let accept = async {
        socket.read_exact(&mut [0; RELAY_MAGIC.len()]).await?;
        let mut link = connector.as_server(socket).await?;
        let opening: Opening = link.receive_json().await?;
        if Some(opening.cluster) != cluster {
            return Err(link::invalid("peer belongs to a different cluster"));
        }

        link.send_json(&true).await?;
        let identity = opening.voucher.unwrap_or(ClientIdentity { address, user: None, user_id: None });
        Ok((link.into_stream()?, opening.service, identity))
    };

    timeout(GREETING_TIMEOUT, accept).await?
}
