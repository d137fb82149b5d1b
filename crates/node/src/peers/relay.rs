//! Connections that a node opens to its leader for its clients, or to any member for its statistics
//! (docs/internals/storage-format.md, "Between nodes"). They go to the peers' port, where nodes prove who they are, so the
//! leader can believe what it is told of a client. It never knows: what is said on them afterwards.

use super::{
    admission::Slot,
    link::{self, Connector, GREETING_MAX},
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

/// The first bytes, before TLS: the peers' thread hands such a socket to the net thread unread. No greeting
/// is that long.
const MARK: [u8; 4] = [0xff; 4];

/// What is spoken on a connection.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    Volt,
    Http,
    Kafka,
    Postgres,
    /// A command of [`super::forwarding`].
    Forwarding,
    /// Events for the audit trail.
    Audit,
    /// A node's part of `@Statistics`. It is the only one that followers serve, too.
    Statistics,
}

/// The first message. The leader answers it with `true`.
#[derive(Serialize, Deserialize)]
pub(super) struct Opening {
    cluster: u64,
    pub(super) service: Service,
    /// `None`: the node speaks for itself, or for many clients.
    voucher: Option<ClientIdentity>,
}

/// A socket between the two threads, with the place that it takes at the peers' port until it has opened.
pub type Arrival = (std::net::TcpStream, Slot);

/// Whether what has connected to the peers' port is such a connection.
pub(super) async fn is_relay(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0; MARK.len()];
    timeout(GREETING_MAX, socket.peek(&mut first)).await??;
    Ok(first == MARK)
}

pub(super) async fn open(
    connector: &Connector,
    cluster: u64,
    leader: &Profile,
    loopback: Option<std::net::SocketAddr>,
    service: Service,
    voucher: Option<ClientIdentity>,
) -> io::Result<Stream> {
    let connect = async |address: &str| {
        let socket = TcpStream::connect(address).await?;
        // A firewall may forget an idle connection, and the next call on it would wait for minutes.
        socket2::SockRef::from(&socket).set_tcp_keepalive(&link::KEEPALIVE)?;
        socket.set_nodelay(true).map(|()| socket)
    };
    if !leader.takes_relays {
        // A leader of the version before asks for no login, and takes clients only at their own ports.
        let port = match service {
            Service::Volt => &leader.volt,
            Service::Http => &leader.http,
            Service::Kafka => &leader.kafka,
            Service::Postgres => return Err(io::Error::other("its version has no port for PostgreSQL")),
            Service::Forwarding => return Err(io::Error::other("its version has no forwarding channels")),
            Service::Audit => return Err(io::Error::other("its version has no audit trail")),
            Service::Statistics => return Err(io::Error::other("its version tells no statistics")),
        };
        return connect(&port.to_string()).await.map(Stream::Plain);
    }
    let address = leader.peers.to_string();
    let mut socket = connect(&loopback.map_or_else(|| address.clone(), |own| own.to_string())).await?;
    socket.write_all(&MARK).await?;
    let mut link = connector.as_client(socket, &address).await?;
    link.send_json(&Opening { cluster, service, voucher }).await?;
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
        socket.read_exact(&mut [0; MARK.len()]).await?;
        let mut link = connector.as_server(socket).await?;
        let opening: Opening = link.receive_json().await?;
        if Some(opening.cluster) != cluster {
            return Err(link::invalid("it is a node of another cluster"));
        }
        link.send_json(&true).await?;
        Ok((
            link.into_stream()?,
            opening.service,
            opening.voucher.unwrap_or(ClientIdentity { address, user: None, user_id: None }),
        ))
    };
    timeout(GREETING_MAX, accept).await?
}
