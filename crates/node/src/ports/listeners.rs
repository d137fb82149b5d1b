//! Listening sockets for the front ends.
//!
//! The ports are bound before recovery, so that an address conflict is reported immediately. During recovery,
//! a temporary handler can serve the HTTP port, PostgreSQL clients wait in the backlog, and other connections
//! are refused.

use anyhow::{Context, Result};
use std::{net::SocketAddr, thread::JoinHandle};
use tokio::{
    net::{TcpListener, TcpSocket},
    runtime::{Builder, Runtime},
    sync::oneshot,
};
use tollgate_config::Listen;
use tollgate_sys::threads::{self, CpuSet};

/// Listeners, and the runtime of the first network thread, which accepts their connections.
pub struct Listeners {
    pub runtime: Runtime,
    pub volt: TcpSocket,
    pub http: TcpListener,
    pub kafka: TcpSocket,
    pub postgres: TcpListener,
}

/// Length of the kernel's accept queue.
pub const BACKLOG: u32 = 1024;

/// The addresses that the front ends listen on.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub volt: SocketAddr,
    pub http: SocketAddr,
    pub kafka: SocketAddr,
    pub postgres: SocketAddr,
}

impl Listeners {
    /// Binds all client ports. `net_core` is set if the first network thread has a dedicated CPU.
    pub fn bind(listen: &Listen, net_core: bool) -> Result<Listeners> {
        let mut builder = Builder::new_current_thread();
        // Query threads are spawned by the network thread and must not inherit its CPU affinity.
        if net_core {
            builder.on_thread_start(|| threads::pin_to(CpuSet::Others));
        }

        let runtime = builder.enable_all().build()?;
        let context = runtime.enter();
        let http = bind(listen.http, "listen.http")?;
        let http = http.listen(BACKLOG).with_context(|| address_in_use(listen.http, "listen.http"))?;
        let volt = bind(listen.volt, "listen.volt")?;
        let kafka = bind(listen.kafka, "listen.kafka")?;
        let postgres = postgres(listen)?;
        drop(context);

        Ok(Listeners { runtime, volt, http, kafka, postgres })
    }

    pub fn addresses(&self) -> Result<Addresses> {
        Ok(Addresses {
            volt: self.volt.local_addr()?,
            http: self.http.local_addr()?,
            kafka: self.kafka.local_addr()?,
            postgres: self.postgres.local_addr()?,
        })
    }

    /// Runs `work` on the HTTP listener, in a separate thread, until recovery ends.
    pub fn serve_during_recovery<W>(self, work: W) -> Result<RecoveringListeners>
    where
        W: AsyncFnOnce(&TcpListener) + Send + 'static,
    {
        let (stop, stopped) = oneshot::channel::<()>();
        let run = move || {
            self.runtime.block_on(async {
                tokio::select! {
                    // Completes when recovery has finished or failed.
                    _ = stopped => {}
                    () = work(&self.http) => {}
                }
            });

            self
        };

        let thread = std::thread::Builder::new().name("recovering".to_string()).spawn(run);
        Ok(RecoveringListeners { stop, thread: thread.context("cannot spawn a thread")? })
    }
}

/// The listeners of a node during recovery.
pub struct RecoveringListeners {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Listeners>,
}

impl RecoveringListeners {
    /// Stops the temporary HTTP handler and returns the listeners.
    pub fn recovered(self) -> Listeners {
        drop(self.stop);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Listens on the PostgreSQL port. Unless the port is configured explicitly, a conflict falls back to a free
/// port, because PostgreSQL itself may run on this machine. Binding alone would not reliably detect the
/// conflict.
fn postgres(listen: &Listen) -> Result<TcpListener> {
    const KEY: &str = "listen.postgres";

    let listen_at =
        |address| bind(address, KEY)?.listen(BACKLOG).with_context(|| address_in_use(address, KEY));
    let address = listen.postgres_address();

    listen_at(address).or_else(|error| {
        if listen.postgres.is_some() {
            return Err(error);
        }

        tracing::info!(
            "{address} is already in use, so PostgreSQL clients are served on a free port; set {KEY} to \
             choose one"
        );
        listen_at(SocketAddr::new(address.ip(), 0))
    })
}

/// Binds `address` without listening. `key` is the configuration key to name in errors.
pub fn bind(address: SocketAddr, key: &str) -> Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address).with_context(|| address_in_use(address, key))?;
    Ok(socket)
}

/// Returns the error message for an address conflict.
pub fn address_in_use(address: SocketAddr, key: &str) -> String {
    format!("{address} is already in use; stop the process that is using it, or set {key} to another address")
}
