//! The VoltDB protocol front end.
//!
//! After login, each connection has a `reader` task and a `writer` task on the network thread. `dispatch`
//! sends procedure calls to the executors and `@` procedures to `system`, whose results `system_tables`
//! formats. On a follower, `relay` forwards calls to the leader.

mod batch_call;
mod call_sink;
mod context;
mod dispatch;
mod parameters;
mod reader;
mod relay;
mod system;
pub mod system_tables;
mod upstream;
mod writer;

pub use context::{SystemContext, VoltContext};
pub use system::{SystemState, serve_peer_statistics};

use bytes::{Bytes, BytesMut};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use tollgate_config::limits;
use tollgate_node::{
    peers::cluster::Cluster,
    ports::{
        client::{Client, ClientIdentity},
        port::{Reason, RejectMessages},
    },
    security::{Caller, LoginError, Origin, PasswordProof, Security},
};
use tollgate_protocol::volt::{
    invocation::HANDLE_STOP_NOTICE,
    login::{LoginFailure, LoginReply, LoginRequest},
};
use tollgate_schema::codec::{
    frame::{self, Frame},
    response::{self, Tables},
};
use tollgate_services::status::connections::ConnectionMetrics;
use tollgate_sys::clock;
use tollgate_sys::tls::Stream;
use writer::ConnectionSink;

/// Accepts connections until the task is aborted.
pub async fn serve(listener: TcpListener, context: Arc<VoltContext>, state: Arc<SystemState>) {
    let encode = |failure: LoginFailure| {
        let mut message = Vec::new();
        failure.write(&mut message);
        Bytes::from(message)
    };
    let too_many_connections = encode(LoginFailure::TooManyConnections);
    let no_tls = encode(LoginFailure::TlsRequired);

    let port = context.port.clone();
    port.accept(listener, RejectMessages { too_many_connections, no_tls }, move |client| {
        connection(client, context.clone(), state.clone())
    })
    .await;
}

/// A guard that keeps a connection in the connection list until dropped.
struct Registration(Arc<VoltContext>, Arc<ConnectionMetrics>);

impl Registration {
    fn new(context: &Arc<VoltContext>, metrics: &Arc<ConnectionMetrics>) -> Registration {
        context.clients.open(metrics);
        Registration(context.clone(), metrics.clone())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.clients.closed(self.1.id);
    }
}

/// A guard that makes the writer send its queued output and then stop, regardless of how the connection ends.
struct CloseOnDrop(Arc<ConnectionSink>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.finish();
    }
}

async fn connection(client: Client, context: Arc<VoltContext>, state: Arc<SystemState>) -> io::Result<()> {
    let Client { mut stream, slot, identity, is_relayed, channel } = client;

    let metrics = context.clients.accepted(slot.peer, stream.socket().local_addr()?);
    let mut buffer = BytesMut::new();
    let login_max = Duration::from_millis(limits::LOGIN_MAX_MS);
    let mut began = clock::now();
    let admit = |login: LoginRequest<'_>| {
        began = clock::now();
        log_in(&context.security, login, &identity, is_relayed)
    };
    let login = tokio::time::timeout(login_max, read_login(&mut stream, &mut buffer, admit)).await;
    let outcome = login.unwrap_or(Ok(Err(LoginFailure::TimedOut)))?;

    let mut reply = Vec::new();
    match &outcome {
        Ok(_) => LoginReply {
            host_id: context.identity.host_id(),
            connection_id: metrics.id,
            cluster_start_ms: context.identity.cluster_start_ms,
            leader_address: [127, 0, 0, 1],
            build: &context.identity.login_build(),
        }
        .write(&mut reply),
        Err(failure) => failure.write(&mut reply),
    }

    if let Err(failure) = outcome {
        if failure == LoginFailure::Authentication {
            LoginError::delay(began).await;
        }
        let reason = if failure == LoginFailure::TimedOut { Reason::TimedOut } else { Reason::Login };
        slot.refuse(reason, &failure.to_string());
    }

    // Use a single write, because some clients expect to get the whole reply from one read.
    stream.write_all(&reply).await?;
    let Ok((version, caller)) = outcome else { return stream.shutdown().await };
    stream.flush().await?;
    slot.record_login();

    let (read_half, write_half) = stream.into_split();
    let _registration = Registration::new(&context, &metrics);
    let (sink, outgoing) = ConnectionSink::new(context.clone(), metrics.clone(), channel);
    let mut writer = tokio::spawn(writer::write_replies(write_half, outgoing, sink.clone()));
    let close_guard = CloseOnDrop(sink.clone());

    let mut notice = tokio::task::JoinSet::new();
    if supports_stop_notice(version)
        && let Some(cluster) = context.cluster.clone()
    {
        notice.spawn(send_stop_notice(cluster, sink.clone()));
    }

    let outcome = reader::read_calls(read_half, buffer, sink, &state, metrics, &slot, caller).await;
    drop(close_guard);

    // A client that has only shut down its write side still receives pending replies.
    let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
    if tokio::time::timeout(stall_max, &mut writer).await.is_err() {
        writer.abort();
    }
    outcome
}

/// Returns whether the client understands stop notices. Java clients use login version 2 since VoltDB 13.
/// Simpler clients would mistake the notice for the response to a call.
fn supports_stop_notice(login_version: u8) -> bool {
    login_version >= 2
}

async fn send_stop_notice(cluster: Arc<Cluster>, sink: Arc<ConnectionSink>) {
    cluster.drained().await;
    let mut notice = Vec::new();
    response::write_success(&mut notice, HANDLE_STOP_NOTICE, Tables { count: 0, bytes: &[] });
    sink.enqueue(notice, 0);
}

/// Authenticates a client. The password is ignored if authentication is disabled, and a client with a
/// certificate may omit the user name.
fn log_in(
    security: &Arc<Security>,
    login: LoginRequest<'_>,
    identity: &ClientIdentity,
    is_relayed: bool,
) -> Option<Caller> {
    let origin = Origin::new("volt", identity.address.ip());
    if let Some(simulator) = security.simulator(identity, origin) {
        return Some(simulator);
    }

    let log_in_as = |name: &str| security.log_in_trusted(name, identity.user_id, origin).ok();
    match &identity.user {
        _ if security.is_auth_disabled() => Some(security.anonymous(origin)),
        // The forwarding node has already accepted this login. If the user has since lost access, fall back
        // to the anonymous user so that each call reports the error.
        user if is_relayed => {
            Some(user.as_deref().and_then(log_in_as).unwrap_or_else(|| security.anonymous(origin)))
        }
        Some(name) if login.user.is_empty() => log_in_as(name),
        _ => security.log_in(login.user, PasswordProof::Password(login.password), origin).ok(),
    }
}

/// Reads the login frame and authenticates it with `admit`. Returns the login version and the caller.
async fn read_login(
    stream: &mut Stream,
    buffer: &mut BytesMut,
    admit: impl FnOnce(LoginRequest<'_>) -> Option<Caller>,
) -> io::Result<Result<(u8, Caller), LoginFailure>> {
    loop {
        match frame::split(buffer) {
            Ok(Frame::Whole { body, .. }) => {
                let login = LoginRequest::read(body)
                    .and_then(|login| Ok((body[0], admit(login).ok_or(LoginFailure::Authentication)?)));
                let taken = 4 + body.len();
                let _ = buffer.split_to(taken);
                return Ok(login);
            }
            Ok(Frame::Partial { missing }) if buffer.len() + missing <= limits::VOLT_LOGIN_BYTES_MAX => {}
            _ => return Ok(Err(LoginFailure::Malformed)),
        }

        if stream.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
