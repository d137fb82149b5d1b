//! From a new connection to a caller: TLS if the client asks for it, the startup packet, and SCRAM-SHA-256.
//! It never knows: statements.

use crate::{
    error::{Error, Result, code},
    link::Link,
    message::{self, Startup, StartupPacket},
    reply::Authentication,
    settings::Settings,
};
use std::{io, sync::Arc};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tollgate_config::limits;
use tollgate_node::{
    ports::client::{Client, ClientIdentity},
    security::{
        Caller, LoginError, Origin, Security,
        sasl::{Exchange, Step},
    },
};
use tollgate_sys::{clock, memory_pool::Reservation, tls::Stream};

const MECHANISM: &str = "SCRAM-SHA-256";

/// Reads up to the packet that says what the client has come for, and gives its bytes, too. Nothing beyond
/// a packet is read: what was sent before a handshake must not pass for encrypted.
pub(crate) async fn open(mut client: Client, has_tls: bool) -> io::Result<(Client, StartupPacket, Vec<u8>)> {
    let needs_tls = has_tls && !client.is_relayed;
    loop {
        let mut packet = client.stream.read_u32().await?.to_be_bytes().to_vec();
        let length = *packet.first_chunk().expect("it has four bytes");
        let opening = match message::body_bytes(length, limits::POSTGRES_STARTUP_BYTES_MAX) {
            Ok(bytes) => {
                packet.resize(length.len() + bytes, 0);
                client.stream.read_exact(&mut packet[length.len()..]).await?;
                StartupPacket::read(&packet[length.len()..])
            }
            Err(error) => Err(error),
        };
        match (opening, client.stream) {
            (Err(error), stream) => return Err(Link::new(stream).refuse(error).await),
            (Ok(StartupPacket::TlsRequest), Stream::Plain(mut socket)) if needs_tls => {
                socket.write_all(b"S").await?;
                client.stream = client.place.encrypt(socket).await?;
                client.voucher.user = client.stream.peer_name();
            }
            (Ok(StartupPacket::TlsRequest | StartupPacket::GssRequest), mut stream) => {
                stream.write_all(b"N").await?;
                stream.flush().await?;
                client.stream = stream;
            }
            // Only this is refused: libpq before 17 and pgjdbc cancel without TLS.
            (Ok(StartupPacket::Startup(_)), stream @ Stream::Plain(_)) if needs_tls => {
                let message = "this node speaks TLS only: connect with sslmode=verify-full";
                Link::new(stream).close(Error::new(code::INVALID_AUTHORIZATION, message)).await;
                return Err(client.place.refuse_plain());
            }
            (Ok(opening), stream) => return Ok((Client { stream, ..client }, opening, packet)),
        }
    }
}

/// Who has connected. An open node looks at no name, and a certificate with the user's name needs no
/// password.
pub(crate) async fn log_in(
    link: &mut Link,
    security: &Arc<Security>,
    startup: &Startup,
    voucher: &ClientIdentity,
    memory: Reservation,
) -> io::Result<Result<Caller>> {
    let options = startup.parameters.iter().map(|(name, _)| name.as_str());
    let options: Vec<&str> = options.filter(|name| name.starts_with("_pq_.")).collect();
    if startup.minor_version > 0 || !options.is_empty() {
        link.replies.older_version(&options);
    }
    let origin = Origin::new("postgres", voucher.address.ip());
    let user = startup.parameter("user").unwrap_or_default();
    let outcome = if security.is_open() {
        Ok(security.anonymous(origin))
    } else if voucher.user.as_deref() == Some(user) {
        security.log_in_vouched(user, voucher.user_id, origin)
    } else {
        scram(link, security, user, origin, memory).await?
    };
    match outcome {
        Ok(_) => link.replies.authentication(Authentication::Done, &[]),
        Err(_) => LoginError::delay().await,
    }
    Ok(outcome.map_err(|refusal| Error::new(code::INVALID_PASSWORD, refusal.to_string())))
}

async fn scram(
    link: &mut Link,
    security: &Arc<Security>,
    user: &str,
    origin: Origin,
    mut memory: Reservation,
) -> io::Result<std::result::Result<Caller, LoginError>> {
    let malformed = || security.refuse("", origin, "a malformed or replayed message of SASL");
    let mut exchange = Exchange::for_user(user, *clock::secret().first_chunk().expect("a nonce is shorter"));
    link.replies.authentication(Authentication::Mechanisms, format!("{MECHANISM}\0\0").as_bytes());
    let mut is_first = true;
    loop {
        link.flush().await?;
        // psql hangs up here, asks for the password, and comes back.
        let received = link.receive(limits::POSTGRES_STARTUP_BYTES_MAX, &mut memory).await?;
        let (kind, body) = received.ok_or(io::ErrorKind::UnexpectedEof)?;
        let message = match (kind, std::mem::take(&mut is_first), message::read_sasl_start(&body)) {
            (b'p', true, Ok((MECHANISM, message))) => message,
            (b'p', false, _) => &body,
            _ => return Ok(Err(malformed())),
        };
        let (step, outcome) = security.step(&mut exchange, message, origin);
        match step {
            Step::Continue(bytes) => {
                link.replies.authentication(Authentication::Challenge, &bytes);
                continue;
            }
            Step::Done { bytes, .. } => link.replies.authentication(Authentication::ServerProof, &bytes),
            Step::Refused { .. } => {}
        }
        return Ok(outcome.unwrap_or_else(|| Err(malformed())));
    }
}

/// Takes the settings of a startup packet: its own, and those in `options` as `-c name=value`.
pub(crate) fn take_settings(startup: &Startup, settings: &mut Settings) -> Result<()> {
    let own = startup.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let own =
        own.filter(|(name, _)| !["user", "database", "options"].contains(name) && !name.starts_with("_pq_."));
    let options = startup.parameter("options").unwrap_or_default().split_whitespace();
    let options =
        options.filter_map(|option| option.trim_start_matches("-c").trim_start_matches("--").split_once('='));
    for (name, value) in own.chain(options) {
        // Drivers send their machine's time zone unasked; they are told the session's along with the others.
        settings.set(name, Some(value), false)?;
    }
    settings.begin_session();
    Ok(())
}
