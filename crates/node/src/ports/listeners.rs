//! The ports of the front ends. They are taken before the data is recovered, so that one that is taken
//! already is told at once; meanwhile somebody may answer at the HTTP port, PostgreSQL's clients wait, and
//! the others are refused.

use anyhow::{Context, Result};
use std::{net::SocketAddr, thread::JoinHandle};
use tokio::{
    net::{TcpListener, TcpSocket},
    runtime::{Builder, Runtime},
    sync::oneshot,
};
use tollgate_config::Listen;
use tollgate_sys::threads::{self, Processors};

/// Listeners, and the runtime that serves them.
pub struct Listeners {
    pub runtime: Runtime,
    pub volt: TcpSocket,
    pub http: TcpListener,
    pub kafka: TcpSocket,
    pub postgres: TcpListener,
}

/// Connections that the system keeps until they are accepted.
pub const BACKLOG: u32 = 1024;

/// Where the front ends listen.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub volt: SocketAddr,
    pub http: SocketAddr,
    pub kafka: SocketAddr,
    pub postgres: SocketAddr,
}

impl Listeners {
    pub fn bind(listen: &Listen, net_core: bool) -> Result<Listeners> {
        let mut builder = Builder::new_current_thread();
        // Queries run on threads that the net thread starts.
        if net_core {
            builder.on_thread_start(|| threads::keep_to(Processors::Others));
        }
        let runtime = builder.enable_all().build()?;
        let (volt, http, kafka, postgres) = {
            let _context = runtime.enter();
            let http = bind(listen.http, "listen.http")?;
            let http = http.listen(BACKLOG).with_context(|| taken(listen.http, "listen.http"))?;
            (bind(listen.volt, "listen.volt")?, http, bind(listen.kafka, "listen.kafka")?, postgres(listen)?)
        };
        Ok(Listeners { runtime, volt, http, kafka, postgres })
    }

    pub fn addresses(&self) -> Result<Addresses> {
        let (volt, http, kafka) =
            (self.volt.local_addr()?, self.http.local_addr()?, self.kafka.local_addr()?);
        Ok(Addresses { volt, http, kafka, postgres: self.postgres.local_addr()? })
    }

    /// Has `work` answer at the HTTP port until the data is recovered.
    pub fn meanwhile<W>(self, work: W) -> Result<RecoveringListeners>
    where
        W: AsyncFnOnce(&TcpListener) + Send + 'static,
    {
        let (stop, stopped) = oneshot::channel::<()>();
        let run = move || {
            self.runtime.block_on(async {
                tokio::select! {
                    // When told to, or when recovery failed.
                    _ = stopped => {}
                    () = work(&self.http) => {}
                }
            });
            self
        };
        let thread = std::thread::Builder::new().name("recovering".to_string()).spawn(run);
        Ok(RecoveringListeners { stop, thread: thread.context("a thread could not be started")? })
    }
}

/// Listeners of a node that recovers.
pub struct RecoveringListeners {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Listeners>,
}

impl RecoveringListeners {
    /// The node can serve.
    pub fn recovered(self) -> Listeners {
        drop(self.stop);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// PostgreSQL itself may run on this machine, which must not keep a node from starting whose configuration
/// says nothing of the port. Only listening shows for certain whether a port is free.
fn postgres(listen: &Listen) -> Result<TcpListener> {
    const KEY: &str = "listen.postgres";
    let listen_at = |address| bind(address, KEY)?.listen(BACKLOG).with_context(|| taken(address, KEY));
    let address = listen.postgres_address();
    listen_at(address).or_else(|error| {
        if listen.postgres.is_some() {
            return Err(error);
        }
        tracing::info!("{address} is taken: PostgreSQL clients get a free port, unless {KEY} names one");
        listen_at(SocketAddr::new(address.ip(), 0))
    })
}

/// Takes a port without listening on it yet. `key`: of the configuration.
pub fn bind(address: SocketAddr, key: &str) -> Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address).with_context(|| taken(address, key))?;
    Ok(socket)
}

pub fn taken(address: SocketAddr, key: &str) -> String {
    format!("{address} is taken: stop what listens there, or set {key} to another address")
}
