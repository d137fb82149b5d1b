//! Admission control shared by all ports: accepts connections, applies the limits of the `slots` module,
//! and counts and logs rejections. It runs on the network threads and is independent of client protocols.

pub use super::slots::Reason;

use super::{
    balancer::{Assignment, Balancer},
    client::{self, Client, ClientIdentity, ServerTls},
    log_throttle::ThrottledLog,
    slots::{Activity, SlotGrant, SlotLimits, SlotTable},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    future::Future,
    io,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::{Semaphore, mpsc},
};
use tollgate_config::{Config, limits};
use tollgate_engine::forwarding::Channel;
use tollgate_sys::{clock, local_socket, offload, open_files, tls::Stream};

type Relayed = (Stream, ClientIdentity, Option<Arc<Channel>>, Assignment);

const WITHOUT_TLS: &str = "the client did not use TLS";

/// The node's client ports.
pub struct Ports {
    pub volt: Arc<Port>,
    pub http: Arc<Port>,
    pub kafka: Arc<Port>,
    pub postgres: Arc<Port>,
    pub tls: Option<Arc<ServerTls>>,
}

/// A callback for a failed TLS handshake. It receives the protocol, the client's address and the reason.
pub type TlsFailureHook = Arc<dyn Fn(&'static str, SocketAddr, &str) + Send + Sync>;

/// Protocol-specific responses sent to rejected connections. A message is empty if the protocol cannot
/// express it.
#[derive(Clone, Default)]
pub struct RejectMessages {
    /// Sent when the connection limit is reached.
    pub too_many_connections: Bytes,
    /// Sent when a client connects without the required TLS.
    pub no_tls: Bytes,
}

impl Ports {
    pub fn new(config: &Config, tls: Option<Arc<ServerTls>>, on_tls_failure: &TlsFailureHook) -> Ports {
        let capacity =
            config.limits.connections.min(open_files::connections_max(config.extra_files_per_port()));
        let per_address = match config.limits.connections_per_address {
            0 => capacity.div_ceil(2),
            limit => limit,
        };

        let slot_limits = SlotLimits {
            capacity,
            per_address,
            reserved: limits::OPERATOR_CONNECTIONS,
            inspects_requests: false,
            idle_us: limits::CLIENT_EVICTION_IDLE_MS * 1000,
        };

        let http_limits = SlotLimits {
            inspects_requests: true,
            idle_us: limits::HTTP_EVICTION_IDLE_MS * 1000,
            ..slot_limits
        };

        let port = |protocol, slot_limits, starts_in_plaintext| {
            let port = Port::new(protocol, slot_limits, tls.clone(), on_tls_failure.clone());
            Arc::new(Port {
                admits_simulators: config.security.admits_simulators,
                starts_in_plaintext,
                ..port
            })
        };

        Ports {
            volt: port("volt", slot_limits, false),
            http: port("http", http_limits, false),
            kafka: port("kafka", slot_limits, false),
            postgres: port("postgres", slot_limits, true),
            tls,
        }
    }

    /// Sets the runtimes of the network threads. Call it once, before the ports accept connections.
    pub fn serve_on(&self, runtimes: &[Handle]) {
        // Start each port on a different thread, so that their first connections do not share one.
        for (first, port) in [&self.volt, &self.http, &self.kafka, &self.postgres].into_iter().enumerate() {
            port.balancer.get_or_init(|| Balancer::new(runtimes, first));
        }
    }
}

/// A client port and its connection limits.
pub struct Port {
    pub protocol: &'static str,
    slots: Mutex<SlotTable>,
    reject_permits: Arc<Semaphore>,
    refused: [Rejections; Reason::ALL.len()],
    /// Rate limiter for logging `accept` errors.
    accept_error_log: ThrottledLog,
    tls: Option<Arc<ServerTls>>,
    /// Whether clients negotiate TLS within the protocol. If so, the front end calls
    /// `ConnectionSlot::start_tls`.
    starts_in_plaintext: bool,
    on_tls_failure: TlsFailureHook,
    admits_simulators: bool,
    /// The queue of connections relayed by other nodes. Set when the port starts serving.
    relayed: OnceLock<mpsc::Sender<Relayed>>,
    balancer: OnceLock<Balancer>,
}

#[derive(Default)]
struct Rejections {
    count: AtomicU64,
    log: ThrottledLog,
}

impl Reason {
    pub const ALL: [Reason; 7] = [
        Reason::Full,
        Reason::Address,
        Reason::Evicted,
        Reason::TimedOut,
        Reason::Login,
        Reason::InvalidData,
        Reason::Memory,
    ];

    /// Returns the metric label.
    pub fn label(self) -> &'static str {
        match self {
            Reason::Full => "full",
            Reason::Address => "address",
            Reason::Evicted => "gave_way",
            Reason::TimedOut => "late",
            Reason::Login => "login",
            Reason::InvalidData => "unreadable",
            Reason::Memory => "memory",
        }
    }

    /// Returns the log message, which follows the word "connection".
    fn text(self) -> &'static str {
        match self {
            Reason::Full => "rejected: too many active connections (limits.connections)",
            Reason::Address => {
                "rejected: too many active connections from this address (limits.connections_per_address)"
            }
            Reason::Evicted => "closed: evicted while idle to admit a new connection (limits.connections)",
            Reason::TimedOut => "closed: timed out waiting for a login or a complete request",
            Reason::Login => "closed: login failed, or the client uses the wrong protocol for this port",
            Reason::InvalidData => "closed: the client sent invalid data",
            Reason::Memory => "closed: the node is out of request memory (limits.memory_bytes)",
        }
    }
}

impl Port {
    fn new(
        protocol: &'static str,
        slot_limits: SlotLimits,
        tls: Option<Arc<ServerTls>>,
        on_tls_failure: TlsFailureHook,
    ) -> Port {
        Port {
            protocol,
            slots: Mutex::new(SlotTable::new(slot_limits)),
            reject_permits: Arc::new(Semaphore::new(limits::REJECTING_CONNECTIONS_MAX)),
            refused: Default::default(),
            accept_error_log: ThrottledLog::default(),
            tls,
            starts_in_plaintext: false,
            on_tls_failure,
            admits_simulators: false,
            relayed: OnceLock::new(),
            balancer: OnceLock::new(),
        }
    }

    /// Returns the number of open connections.
    pub fn connection_count(&self) -> usize {
        self.slots.lock().count()
    }

    /// Returns the connection limit, excluding the slots reserved for operators.
    pub fn capacity(&self) -> usize {
        self.slots.lock().limits().capacity
    }

    /// Returns the number of connections rejected or closed for `reason` since startup.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.refused[reason as usize].count.load(Ordering::Relaxed)
    }

    /// Accepts direct and relayed connections and spawns `serve` for each. Runs until the task is aborted.
    ///
    /// # Panics
    ///
    /// Panics if called more than once, or before [`Ports::serve_on`].
    pub async fn accept<F>(
        self: &Arc<Port>,
        listener: TcpListener,
        reject_messages: RejectMessages,
        serve: impl Fn(Client) -> F + Clone + Send + 'static,
    ) where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (sender, mut relayed) = mpsc::channel(1);
        self.relayed.set(sender).expect("a port is served once");
        let balancer = self.balancer.get().expect("the network threads are set");

        loop {
            let (socket, peer) = tokio::select! {
                accepted = self.next_socket(&listener) => accepted,
                Some((stream, identity, channel, thread)) = relayed.recv() => {
                    if let Some(slot) = self.acquire_slot(identity.address) {
                        let address = identity.address;
                        let activity = slot.activity.clone();
                        let client = Client { stream, slot, identity, is_relayed: true, channel };
                        let serve = serve.clone();
                        self.spawn(thread, address, &activity, async move { serve(client).await });
                    }
                    continue;
                }
            };

            let Some(slot) = self.acquire_slot(peer) else {
                // With TLS, a reject message would need a handshake, which costs as much as accepting the
                // connection.
                if self.tls.is_none() {
                    self.send_rejection(socket, reject_messages.too_many_connections.clone());
                }
                continue;
            };

            let port = self.clone();
            let activity = slot.activity.clone();
            let serve = serve.clone();
            let no_tls = reject_messages.no_tls.clone();

            // Move the socket to the I/O driver of the thread that serves it.
            let socket = socket.into_std();
            self.spawn(balancer.assign(), peer, &activity, async move {
                let socket = TcpStream::from_std(socket?)?;
                let is_simulator =
                    port.admits_simulators && local_socket::is_own_connection(peer, socket.local_addr()?);
                socket.set_nodelay(true)?;
                socket2::SockRef::from(&socket).set_keepalive(true)?;

                let stream = if port.starts_in_plaintext {
                    Stream::Plain(socket)
                } else {
                    port.tls_handshake(socket, peer, no_tls).await?
                };

                let user = if is_simulator { Some(client::SIMULATORS.into()) } else { stream.peer_name() };
                let identity = ClientIdentity { address: peer, user, user_id: None };
                serve(Client { stream, slot, identity, is_relayed: false, channel: None }).await
            });
        }
    }

    /// Serves a connection that another node has relayed. `stream` must be registered with `thread`.
    pub async fn serve_relayed(
        &self,
        stream: Stream,
        identity: ClientIdentity,
        channel: Option<Arc<Channel>>,
        thread: Assignment,
    ) {
        if let Some(relayed) = self.relayed.get() {
            // If the port has stopped serving, dropping the stream closes it.
            let _ = relayed.send((stream, identity, channel, thread)).await;
        }
    }

    async fn next_socket(&self, listener: &TcpListener) -> (TcpStream, SocketAddr) {
        loop {
            let error = match listener.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => error,
            };

            // The likely cause is running out of file descriptors, which resolves as connections close.
            if let Some(suppressed) = self.accept_error_log.try_acquire(self.now_us()) {
                let protocol = self.protocol;
                tracing::warn!(protocol, %error, left_out = suppressed, "cannot accept a connection");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn spawn(
        self: &Arc<Port>,
        thread: Assignment,
        peer: SocketAddr,
        activity: &Activity,
        served: impl Future<Output = io::Result<()>> + Send + 'static,
    ) {
        let port = self.clone();
        let served = offload::task(served);
        let task = thread.spawn(|thread| async move {
            let _thread = thread;
            if let Err(error) = served.await {
                port.on_connection_error(peer, &error);
            }
        });
        let _ = activity.task.set(task.abort_handle());
    }

    async fn tls_handshake(&self, socket: TcpStream, peer: SocketAddr, no_tls: Bytes) -> io::Result<Stream> {
        let Some(tls) = &self.tls else { return Ok(Stream::Plain(socket)) };

        // Peeking lets a plaintext client get an error in its own protocol instead of a TLS alert.
        let mut first = [client::HANDSHAKE];
        client::with_handshake_timeout(socket.peek(&mut first)).await?;

        let reason = if first == [client::HANDSHAKE] {
            match tls.accept(socket).await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
                outcome => return outcome,
            }
        } else {
            self.send_rejection(socket, no_tls);
            WITHOUT_TLS.to_string()
        };

        Err(self.refuse_tls(peer, &reason))
    }

    fn refuse_tls(&self, peer: SocketAddr, reason: &str) -> io::Error {
        (self.on_tls_failure)(self.protocol, peer, reason);
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("TLS handshake failed (required by [tls]): {reason}"),
        )
    }

    /// Acquires a slot for `peer` and aborts the evicted connection, if any. Returns `None` if `peer` is
    /// rejected.
    fn acquire_slot(self: &Arc<Port>, peer: SocketAddr) -> Option<ConnectionSlot> {
        // Release the lock before aborting, because the evicted connection takes it to free its slot.
        let grant = self.slots.lock().acquire(peer, self.now_us());
        match grant {
            Ok(SlotGrant { id, activity, is_reserved, evicted }) => {
                if let Some((evicted, activity)) = evicted {
                    self.refuse(evicted, Reason::Evicted, None);
                    if let Some(task) = activity.task.get() {
                        task.abort();
                    }
                }
                Some(ConnectionSlot { port: self.clone(), id, peer, activity, is_reserved })
            }
            Err(reason) => {
                self.refuse(peer, reason, None);
                None
            }
        }
    }

    /// Handles the error that ended a connection. If the server closed it, the reason is counted and logged,
    /// because the client cannot see it. Client disconnects are logged only at debug level.
    fn on_connection_error(&self, peer: SocketAddr, error: &io::Error) {
        let reason = match error.kind() {
            // An OS error is a network failure, not a rejection.
            _ if error.raw_os_error().is_some() => None,
            io::ErrorKind::InvalidData => Some(Reason::InvalidData),
            io::ErrorKind::TimedOut => Some(Reason::TimedOut),
            io::ErrorKind::OutOfMemory => Some(Reason::Memory),
            _ => None,
        };

        match reason {
            Some(reason) => self.refuse(peer, reason, Some(&error.to_string())),
            None => tracing::debug!(protocol = self.protocol, %peer, %error, "connection ended"),
        }
    }

    /// Counts a rejection and logs it, rate-limited per reason. `detail` may contain untrusted client input.
    fn refuse(&self, peer: SocketAddr, reason: Reason, detail: Option<&str>) {
        let refused = &self.refused[reason as usize];
        refused.count.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = refused.log.try_acquire(self.now_us()) {
            let protocol = self.protocol;
            let text = reason.text();
            tracing::warn!(protocol, %peer, detail, left_out = suppressed, "connection {text}");
        }
    }

    /// Sends a reject message on a best-effort basis, with limits on time and concurrency.
    fn send_rejection(&self, mut stream: TcpStream, message: Bytes) {
        if message.is_empty() {
            return;
        }

        let Ok(permit) = self.reject_permits.clone().try_acquire_owned() else { return };
        tokio::spawn(async move {
            let _permit = permit;
            let send = async {
                stream.write_all(&message).await?;
                stream.shutdown().await?;

                // Closing with unread data resets the connection, and the client could lose the message.
                let mut rest = [0; 1024];
                while stream.read(&mut rest).await? > 0 {}
                io::Result::Ok(())
            };
            let _ = tokio::time::timeout(Duration::from_millis(limits::REJECT_MESSAGE_MAX_MS), send).await;
        });
    }

    fn now_us(&self) -> u64 {
        // Add 1, because 0 means "never".
        clock::stopwatch_us() + 1
    }
}

/// A slot that a connection holds for its lifetime.
pub struct ConnectionSlot {
    port: Arc<Port>,
    id: u64,
    pub peer: SocketAddr,
    activity: Arc<Activity>,
    is_reserved: bool,
}

impl ConnectionSlot {
    /// Returns whether this slot is reserved for operator requests. Reserved slots are used only when the
    /// port is full.
    pub fn is_reserved(&self) -> bool {
        self.is_reserved
    }

    /// Performs the TLS handshake with a client that has requested TLS.
    pub async fn start_tls(&self, socket: TcpStream) -> io::Result<Stream> {
        self.port.tls_handshake(socket, self.peer, Bytes::new()).await
    }

    /// Records that the client did not request TLS, and returns the error to close the connection with.
    pub fn refuse_plain(&self) -> io::Error {
        self.port.refuse_tls(self.peer, WITHOUT_TLS)
    }

    pub fn record_login(&self) {
        self.activity.has_logged_in.store(true, Ordering::Relaxed);
    }

    pub fn has_logged_in(&self) -> bool {
        self.activity.has_logged_in.load(Ordering::Relaxed)
    }

    /// Records a call at `now_us`, a reading of `clock::stopwatch_us`.
    #[inline]
    pub fn record_call_at(&self, now_us: u64) {
        self.activity.last_call_us.store(now_us.max(1), Ordering::Relaxed);
    }

    pub fn record_call(&self) {
        self.record_call_at(self.port.now_us());
    }

    /// Returns the time of the last call or response, or 0 if there was none.
    pub fn last_call_us(&self) -> u64 {
        self.activity.last_call_us.load(Ordering::Relaxed)
    }

    /// Marks a request as in flight. The connection counts as active until the guard is dropped.
    pub fn begin_request(self: &Arc<ConnectionSlot>) -> InFlight {
        self.activity.in_flight.fetch_add(1, Ordering::Relaxed);
        self.record_call();
        InFlight(self.clone())
    }

    pub fn has_request_in_flight(&self) -> bool {
        self.activity.in_flight.load(Ordering::Relaxed) > 0
    }

    /// Counts and logs the reason the connection is about to be closed.
    pub fn refuse(&self, reason: Reason, detail: &str) {
        self.port.refuse(self.peer, reason, Some(detail));
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.port.slots.lock().release(self.id);
    }
}

/// A guard for a request that awaits its response.
pub struct InFlight(Arc<ConnectionSlot>);

impl Drop for InFlight {
    fn drop(&mut self) {
        // Update the time first, so that a long request's connection never appears to have been idle.
        self.0.record_call();
        let before = self.0.activity.in_flight.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "the number of requests in flight is negative");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rejected_client_receives_reject_message() {
        let ports = Ports::new(&Config::default(), None, &(Arc::new(|_, _, _: &str| ()) as TlsFailureHook));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

        // Real clients send data before they read.
        client.write_all(&[0; 3000]).await.unwrap();
        ports.volt.send_rejection(listener.accept().await.unwrap().0, Bytes::from_static(b"no place"));
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"no place");
    }
}
