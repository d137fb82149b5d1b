//! The PostgreSQL protocol front end (docs/guides/postgresql.md).
//!
//! [`message`], `reply` and [`value`] are the codecs. After `login`, a `session` classifies each statement as
//! a [`command`], handles settings and transaction control itself, and passes the rest to the SQL service.
//! `catalog` provides `pg_catalog` and `information_schema`.

mod catalog;
pub mod command;
mod context;
mod copy;
mod error;
mod link;
mod login;
pub mod message;
mod plain_insert;
mod reply;
mod session;
mod sessions;
mod settings;
mod transaction;
mod types;
pub mod value;

pub use context::PostgresContext;
use error::{Error, code};
use link::Link;
use message::StartupPacket;
use reply::Replies;
use session::Session;
use sessions::Sessions;
use std::{io, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt, net::TcpListener, sync::watch};
use tollgate_config::limits;
use tollgate_node::{
    peers::relay::Service,
    ports::{
        client::Client,
        port::{Reason, RejectMessages},
    },
};

/// Accepts connections until the task is aborted.
pub async fn serve(listener: TcpListener, context: Arc<PostgresContext>) {
    let mut too_many_connections = Replies::default();
    too_many_connections
        .error(&Error::fatal(code::TOO_MANY_CONNECTIONS, "too many connections (limits.connections)"));

    let reject_messages =
        RejectMessages { too_many_connections: too_many_connections.0.into(), ..RejectMessages::default() };
    let port = context.port.clone();
    let sessions = Arc::new(Sessions::default());

    // The sender is dropped with this task, which signals all sessions to stop.
    let (_sender, service) = watch::channel(());
    let serve = move |client| connection(client, context.clone(), sessions.clone(), service.clone());
    port.accept(listener, reject_messages, serve).await;
}

async fn with_login_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let outcome = tokio::time::timeout(Duration::from_millis(limits::LOGIN_MAX_MS), step).await;
    outcome.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "login timed out"))?
}

async fn connection(
    client: Client,
    context: Arc<PostgresContext>,
    sessions: Arc<Sessions>,
    mut service: watch::Receiver<()>,
) -> io::Result<()> {
    if let Some(channel) = client.channel.clone() {
        return Session::mirror(context, sessions, client, channel).await;
    }

    let (client, startup_packet, packet) = with_login_timeout(login::open(client, context.has_tls)).await?;
    if let Some(cluster) = &context.cluster {
        // Statements run on the leader, so cancel requests are forwarded there.
        let route = match startup_packet {
            StartupPacket::Startup(_) => cluster.route().await.map(|_| None),
            _ => cluster.connect_to_leader(Service::Postgres, &client.identity).await,
        };

        match route {
            Ok(None) => {}
            Ok(Some((leader, mut upstream))) => {
                upstream.write_all(&packet).await?;
                upstream.flush().await?;
                return cluster.proxy(client.stream, leader, upstream).await;
            }
            Err(no_route) => {
                Link::new(client.stream)
                    .close(Error::new(code::CANNOT_CONNECT_NOW, no_route.to_string()))
                    .await;
                return Ok(());
            }
        }
    }

    let startup = match startup_packet {
        StartupPacket::Startup(startup) => startup,
        StartupPacket::Cancel(key) => {
            sessions.cancel(key);
            return Ok(());
        }
        StartupPacket::TlsRequest | StartupPacket::GssRequest => {
            unreachable!("`login::open` handles encryption requests")
        }
    };

    let mut link = Link::new(client.stream);
    let memory = context.memory_pool.unauthenticated_reservation();
    let login = login::log_in(&mut link, &context.security, &startup, &client.identity, memory);
    match with_login_timeout(login).await? {
        Ok(caller) => {
            client.slot.record_login();
            let stop = async move { while service.changed().await.is_ok() {} };
            let session = Session::new(context, sessions, link, client.slot, caller, &startup);
            session.run(&startup, stop).await
        }
        Err(error) => {
            client.slot.refuse(Reason::Login, &error.message);
            link.close(error).await;
            Ok(())
        }
    }
}
