//! Connection setup: TLS negotiation, the startup packet and SCRAM-SHA-256 authentication.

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

/// Negotiates encryption and returns the startup or cancel packet, both parsed and raw.
///
/// Never reads past the end of a packet, so that plaintext sent before the TLS handshake cannot be mistaken
/// for encrypted data.
pub(crate) async fn open(mut client: Client, has_tls: bool) -> io::Result<(Client, StartupPacket, Vec<u8>)> {
    let needs_tls = has_tls && !client.is_relayed;
    loop {
        let mut packet = client.stream.read_u32().await?.to_be_bytes().to_vec();
        let length = *packet.first_chunk().expect("the packet starts with a four-byte length");
        let parsed = match message::body_bytes(length, limits::POSTGRES_STARTUP_BYTES_MAX) {
            Ok(bytes) => {
                packet.resize(length.len() + bytes, 0);
                client.stream.read_exact(&mut packet[length.len()..]).await?;
                StartupPacket::read(&packet[length.len()..])
            }
            Err(error) => Err(error),
        };

        match (parsed, client.stream) {
            (Err(error), stream) => return Err(Link::new(stream).reject(error).await),
            (Ok(StartupPacket::TlsRequest), Stream::Plain(mut socket)) if needs_tls => {
                socket.write_all(b"S").await?;
                client.stream = client.slot.start_tls(socket).await?;
                client.identity.user = client.stream.peer_name();
            }
            (Ok(StartupPacket::TlsRequest | StartupPacket::GssRequest), mut stream) => {
                stream.write_all(b"N").await?;
                stream.flush().await?;
                client.stream = stream;
            }
            // Cancel requests are exempt, because pgjdbc and libpq before 17 send them without TLS.
            (Ok(StartupPacket::Startup(_)), stream @ Stream::Plain(_)) if needs_tls => {
                let message = "this node requires TLS; connect with sslmode=verify-full";
                Link::new(stream).close(Error::new(code::INVALID_AUTHORIZATION, message)).await;
                return Err(client.slot.refuse_plain());
            }
            (Ok(parsed), stream) => return Ok((Client { stream, ..client }, parsed, packet)),
        }
    }
}

/// Authenticates the client. The user name is ignored if authentication is disabled. No password is needed if
/// the client certificate names the user.
pub(crate) async fn log_in(
    link: &mut Link,
    security: &Arc<Security>,
    startup: &Startup,
    identity: &ClientIdentity,
    memory: Reservation,
) -> io::Result<Result<Caller>> {
    let options = startup.parameters.iter().map(|(name, _)| name.as_str());
    let options: Vec<&str> = options.filter(|name| name.starts_with("_pq_.")).collect();
    if startup.minor_version > 0 || !options.is_empty() {
        link.replies.negotiate_protocol_version(&options);
    }

    let origin = Origin::new("postgres", identity.address.ip());
    let user = startup.parameter("user").unwrap_or_default();
    let outcome = if security.is_auth_disabled() {
        Ok(security.anonymous(origin))
    } else if identity.user.as_deref() == Some(user) {
        security.log_in_trusted(user, identity.user_id, origin)
    } else {
        scram(link, security, user, origin, memory).await?
    };

    match outcome {
        Ok(_) => link.replies.authentication(Authentication::Done, &[]),
        // A SCRAM exchange is the same work for every name.
        Err(_) => LoginError::delay(clock::now()).await,
    }

    Ok(outcome.map_err(|error| Error::new(code::INVALID_PASSWORD, error.to_string())))
}

async fn scram(
    link: &mut Link,
    security: &Arc<Security>,
    user: &str,
    origin: Origin,
    mut memory: Reservation,
) -> io::Result<std::result::Result<Caller, LoginError>> {
    let malformed = || security.reject_login("", origin, "malformed or replayed SASL message");
    let mut exchange = Exchange::for_user(
        user,
        *clock::secret().first_chunk().expect("a secret is at least as long as a nonce"),
    );

    link.replies.authentication(Authentication::Mechanisms, format!("{MECHANISM}\0\0").as_bytes());
    let mut is_first = true;
    loop {
        link.flush().await?;
        // psql disconnects here, prompts for the password and reconnects.
        let received = link.receive(limits::POSTGRES_STARTUP_BYTES_MAX, &mut memory).await?;
        let (kind, body) = received.ok_or(io::ErrorKind::UnexpectedEof)?;
        let message = match (kind, std::mem::take(&mut is_first), message::read_sasl_start(&body)) {
            (b'p', true, Ok((MECHANISM, message))) => message,
            (b'p', false, _) => &body,
            _ => return Ok(Err(malformed())),
        };

        let (step, outcome) = security.sasl_step(&mut exchange, message, origin);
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

/// Applies the settings in a startup packet, including those passed in `options` as `-c name=value`.
pub(crate) fn apply_startup_settings(startup: &Startup, settings: &mut Settings) -> Result<()> {
    let parameters = startup.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let parameters = parameters
        .filter(|(name, _)| !["user", "database", "options"].contains(name) && !name.starts_with("_pq_."));

    // A backslash escapes a space. The message cannot contain a zero byte, so one can stand in for it.
    let options = startup.parameter("options").unwrap_or_default().replace("\\ ", "\0");
    for option in options.split_whitespace().filter(|word| *word != "-c") {
        let Some((name, value)) = option.trim_start_matches("-c").trim_start_matches("--").split_once('=')
        else {
            let message = format!("unsupported option {option:.40}; expected -c name=value");
            return Err(Error::new(code::SYNTAX, message.replace('\0', " ")));
        };
        settings.set(&name.replace(['-', '\0'], "_"), Some(&value.replace('\0', " ")), false)?;
    }

    for (name, value) in parameters {
        settings.set(&name.replace('-', "_"), Some(value), false)?;
    }

    settings.begin_session();
    Ok(())
}
