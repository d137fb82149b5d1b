//! Admission control shared by all ports: accepts connections, applies the limits of the `slots` module,
//! and counts and logs rejections. It runs on the network threads and is independent of client protocols.

pub use super::slots::Reason;

use super::{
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
    sync::{Semaphore, mpsc},
};
use tollgate_config::{Config, limits};
use tollgate_engine::forwarding::Channel;
use tollgate_sys::{clock, local_socket, offload, open_files, tls::Stream};

type Relayed = (Stream, ClientIdentity, Option<Arc<Channel>>);

const WITHOUT_TLS: &str = "the client speaks without TLS";

/// The node's.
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
    pub no_place: Bytes,
    pub no_tls: Bytes,
}

impl Ports {
    pub fn new(config: &Config, tls: Option<Arc<ServerTls>>, witness: &TlsFailureHook) -> Ports {
        let places = config.limits.connections.min(open_files::connections_max(limits::EXTRA_CONNECTIONS));
        let per_address = match config.limits.connections_per_address {
            0 => places.div_ceil(2),
            most => most,
        };
        let rules = SlotLimits {
            places,
            per_address,
            for_operators: limits::OPERATOR_CONNECTIONS,
            looks_at_requests: false,
            silence_us: limits::CALLER_SILENCE_MS * 1000,
        };
        let of_http =
            SlotLimits { looks_at_requests: true, silence_us: limits::HTTP_SILENCE_MS * 1000, ..rules };
        let port = |protocol, rules, begins_plain| {
            let port = Port::new(protocol, rules, tls.clone(), witness.clone());
            Arc::new(Port { admits_simulators: config.security.admits_simulators, begins_plain, ..port })
        };
        let (volt, http) = (port("volt", rules, false), port("http", of_http, false));
        Ports { volt, http, kafka: port("kafka", rules, false), postgres: port("postgres", rules, true), tls }
    }
}

/// One of them.
pub struct Port {
    pub protocol: &'static str,
    places: Mutex<SlotTable>,
    farewells: Arc<Semaphore>,
    refused: [Rejections; Reason::ALL.len()],
    /// About sockets that could not be accepted.
    trouble: ThrottledLog,
    tls: Option<Arc<ServerTls>>,
    /// Its clients ask for TLS in their own protocol, so the front end calls [`ConnectionSlot::encrypt`].
    begins_plain: bool,
    witness: TlsFailureHook,
    admits_simulators: bool,
    /// Takes the connections that other nodes pass on, once the port is served.
    relayed: OnceLock<mpsc::Sender<Relayed>>,
}

#[derive(Default)]
struct Rejections {
    count: AtomicU64,
    notice: ThrottledLog,
}

impl Reason {
    pub const ALL: [Reason; 7] = [
        Reason::Full,
        Reason::Address,
        Reason::GaveWay,
        Reason::Late,
        Reason::Login,
        Reason::Unreadable,
        Reason::Memory,
    ];

    /// For metrics.
    pub fn label(self) -> &'static str {
        match self {
            Reason::Full => "full",
            Reason::Address => "address",
            Reason::GaveWay => "gave_way",
            Reason::Late => "late",
            Reason::Login => "login",
            Reason::Unreadable => "unreadable",
            Reason::Memory => "memory",
        }
    }

    /// For people: why, and what they can do.
    fn text(self) -> &'static str {
        match self {
            Reason::Full => "turned away: every place is taken by a caller (limits.connections)",
            Reason::Address => {
                "turned away: its address has as many callers as it may have (limits.connections_per_address)"
            }
            Reason::GaveWay => "cut: it was silent, and another one needed its place (limits.connections)",
            Reason::Late => "cut: it did not log in or send a whole request in time",
            Reason::Login => "cut: its login was refused, or is none: does it speak this port's protocol?",
            Reason::Unreadable => "cut: what it sent cannot be read",
            Reason::Memory => "closed: the node is out of request memory (limits.memory_bytes)",
        }
    }
}

impl Port {
    fn new(
        protocol: &'static str,
        rules: SlotLimits,
        tls: Option<Arc<ServerTls>>,
        witness: TlsFailureHook,
    ) -> Port {
        let farewells = Arc::new(Semaphore::new(limits::FAREWELLS_MAX));
        let (places, refused) = (Mutex::new(SlotTable::new(rules)), Default::default());
        Port {
            protocol,
            places,
            farewells,
            refused,
            trouble: ThrottledLog::default(),
            tls,
            begins_plain: false,
            witness,
            admits_simulators: false,
            relayed: OnceLock::new(),
        }
    }

    /// How many connections there are.
    pub fn open(&self) -> usize {
        self.places.lock().count()
    }

    /// How many there may be, without those of operators.
    pub fn places(&self) -> usize {
        self.places.lock().rules().places
    }

    /// Connections that were turned away or cut since the start.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.refused[reason as usize].count.load(Ordering::Relaxed)
    }

    /// Accepts connections, and those that other nodes pass on, until the task is ended.
    pub async fn accept<F>(
        self: &Arc<Port>,
        listener: TcpListener,
        farewells: RejectMessages,
        serve: impl Fn(Client) -> F + Clone + Send + 'static,
    ) where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (sender, mut relayed) = mpsc::channel(1);
        self.relayed.set(sender).expect("a port is served once");
        loop {
            let (socket, peer) = tokio::select! {
                accepted = self.next_socket(&listener) => accepted,
                Some((stream, voucher, channel)) = relayed.recv() => {
                    if let Some(place) = self.place_for(voucher.address) {
                        let (address, conduct) = (voucher.address, place.conduct.clone());
                        let served = serve(Client { stream, place, voucher, is_relayed: true, channel });
                        self.spawn(address, &conduct, served);
                    }
                    continue;
                }
            };
            let Some(place) = self.place_for(peer) else {
                // A handshake for a farewell would cost what a place costs.
                if self.tls.is_none() {
                    self.turn_away(socket, farewells.no_place.clone());
                }
                continue;
            };
            let (port, conduct) = (self.clone(), place.conduct.clone());
            let (serve, no_tls) = (serve.clone(), farewells.no_tls.clone());
            self.spawn(peer, &conduct, async move {
                let is_simulator =
                    port.admits_simulators && local_socket::connects(peer, socket.local_addr()?);
                socket.set_nodelay(true)?;
                socket2::SockRef::from(&socket).set_keepalive(true)?;
                let stream = match port.begins_plain {
                    true => Stream::Plain(socket),
                    false => port.shake_hands(socket, peer, no_tls).await?,
                };
                let user = if is_simulator { Some(client::SIMULATORS.into()) } else { stream.peer_name() };
                let voucher = ClientIdentity { address: peer, user, user_id: None };
                serve(Client { stream, place, voucher, is_relayed: false, channel: None }).await
            });
        }
    }

    /// Has a connection served that another node has passed on.
    pub async fn take_relayed(&self, stream: Stream, voucher: ClientIdentity, channel: Option<Arc<Channel>>) {
        if let Some(relayed) = self.relayed.get() {
            // A port that is no longer served hangs up.
            let _ = relayed.send((stream, voucher, channel)).await;
        }
    }

    async fn next_socket(&self, listener: &TcpListener) -> (TcpStream, SocketAddr) {
        loop {
            let error = match listener.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => error,
            };
            // Out of file descriptors, most likely: it passes when connections end.
            if let Some(left_out) = self.trouble.due(self.now_us()) {
                let protocol = self.protocol;
                tracing::warn!(protocol, %error, left_out, "a connection could not be accepted");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn spawn(
        self: &Arc<Port>,
        peer: SocketAddr,
        conduct: &Activity,
        served: impl Future<Output = io::Result<()>> + Send + 'static,
    ) {
        let port = self.clone();
        let served = offload::task(served);
        let task = tokio::spawn(async move {
            if let Err(error) = served.await {
                port.ended(peer, &error);
            }
        });
        let _ = conduct.task.set(task.abort_handle());
    }

    async fn shake_hands(&self, socket: TcpStream, peer: SocketAddr, no_tls: Bytes) -> io::Result<Stream> {
        let Some(tls) = &self.tls else { return Ok(Stream::Plain(socket)) };
        let mut first = [client::HANDSHAKE];
        client::in_time(socket.peek(&mut first)).await?;
        let reason = if first == [client::HANDSHAKE] {
            match tls.accept(socket).await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
                outcome => return outcome,
            }
        } else {
            self.turn_away(socket, no_tls);
            WITHOUT_TLS.to_string()
        };
        Err(self.refuse_tls(peer, &reason))
    }

    fn refuse_tls(&self, peer: SocketAddr, reason: &str) -> io::Error {
        (self.witness)(self.protocol, peer, reason);
        io::Error::new(io::ErrorKind::InvalidData, format!("TLS handshake, which [tls] asks for: {reason}"))
    }

    /// Whoever has to go for it is cut off.
    fn place_for(self: &Arc<Port>, peer: SocketAddr) -> Option<ConnectionSlot> {
        let given = self.places.lock().give(peer, self.now_us());
        match given {
            Ok(SlotGrant { id, conduct, is_operators, gone }) => {
                if let Some((gone, conduct)) = gone {
                    self.refuse(gone, Reason::GaveWay, None);
                    if let Some(task) = conduct.task.get() {
                        task.abort();
                    }
                }
                Some(ConnectionSlot { port: self.clone(), id, peer, conduct, is_operators })
            }
            Err(reason) => {
                self.refuse(peer, reason, None);
                None
            }
        }
    }

    /// A connection ended with this error. It counts if it was the server that ended it: its client only sees
    /// that it was closed. A peer that hangs up needs no line.
    fn ended(&self, peer: SocketAddr, error: &io::Error) {
        let reason = match error.kind() {
            // What the operating system reports is a broken line.
            _ if error.raw_os_error().is_some() => None,
            io::ErrorKind::InvalidData => Some(Reason::Unreadable),
            io::ErrorKind::TimedOut => Some(Reason::Late),
            io::ErrorKind::OutOfMemory => Some(Reason::Memory),
            _ => None,
        };
        match reason {
            Some(reason) => self.refuse(peer, reason, Some(&error.to_string())),
            None => tracing::debug!(protocol = self.protocol, %peer, %error, "connection ended"),
        }
    }

    /// Counts it; the log gets one line of a kind in a while. `detail` may have something of the peer's in
    /// it.
    fn refuse(&self, peer: SocketAddr, reason: Reason, detail: Option<&str>) {
        let refused = &self.refused[reason as usize];
        refused.count.fetch_add(1, Ordering::Relaxed);
        if let Some(left_out) = refused.notice.due(self.now_us()) {
            let (protocol, text) = (self.protocol, reason.text());
            tracing::warn!(protocol, %peer, detail, left_out, "a connection was {text}");
        }
    }

    /// Tells it why, unless it does not even listen, or too many are being told.
    fn turn_away(&self, mut stream: TcpStream, farewell: Bytes) {
        if farewell.is_empty() {
            return;
        }
        let Ok(permit) = self.farewells.clone().try_acquire_owned() else { return };
        tokio::spawn(async move {
            let _permit = permit;
            let told = async {
                stream.write_all(&farewell).await?;
                stream.shutdown().await?;
                // Hanging up on bytes that were not read may take those from the peer that were sent.
                let mut rest = [0; 1024];
                while stream.read(&mut rest).await? > 0 {}
                io::Result::Ok(())
            };
            let _ = tokio::time::timeout(Duration::from_millis(limits::FAREWELL_MAX_MS), told).await;
        });
    }

    fn now_us(&self) -> u64 {
        // 0 means never.
        clock::stopwatch_us() + 1
    }
}

/// A slot that a connection holds for its lifetime.
pub struct ConnectionSlot {
    port: Arc<Port>,
    id: u64,
    pub peer: SocketAddr,
    conduct: Arc<Activity>,
    is_operators: bool,
}

impl ConnectionSlot {
    /// There was no other: it is for an operator's request.
    pub fn is_operators(&self) -> bool {
        self.is_operators
    }

    /// Shakes hands with a client that has asked for TLS.
    pub async fn encrypt(&self, socket: TcpStream) -> io::Result<Stream> {
        self.port.shake_hands(socket, self.peer, Bytes::new()).await
    }

    /// Records that its client has not asked for TLS, and gives the error that ends the connection.
    pub fn refuse_plain(&self) -> io::Error {
        self.port.refuse_tls(self.peer, WITHOUT_TLS)
    }

    pub fn logged_in(&self) {
        self.conduct.has_logged_in.store(true, Ordering::Relaxed);
    }

    pub fn has_logged_in(&self) -> bool {
        self.conduct.has_logged_in.load(Ordering::Relaxed)
    }

    /// It called, at this time of the front ends' clock.
    #[inline]
    pub fn called_at(&self, now_us: u64) {
        self.conduct.called_us.store(now_us.max(1), Ordering::Relaxed);
    }

    pub fn called(&self) {
        self.called_at(self.port.now_us());
    }

    /// When it called last, or got its answer; 0: never.
    pub fn called_us(&self) -> u64 {
        self.conduct.called_us.load(Ordering::Relaxed)
    }

    /// It does not give way until this is dropped.
    pub fn under_way(self: &Arc<ConnectionSlot>) -> InFlight {
        self.conduct.under_way.fetch_add(1, Ordering::Relaxed);
        self.called();
        InFlight(self.clone())
    }

    pub fn is_under_way(&self) -> bool {
        self.conduct.under_way.load(Ordering::Relaxed) > 0
    }

    /// The connection is about to be ended, for this reason.
    pub fn refuse(&self, reason: Reason, detail: &str) {
        self.port.refuse(self.peer, reason, Some(detail));
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.port.places.lock().leave(self.id);
    }
}

/// A guard for a request that awaits its response.
pub struct InFlight(Arc<ConnectionSlot>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.called();
        self.0.conduct.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn whoever_is_turned_away_is_told_so() {
        let ports = Ports::new(&Config::default(), None, &(Arc::new(|_, _, _: &str| ()) as TlsFailureHook));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        // As clients do, it speaks first.
        client.write_all(&[0; 3000]).await.unwrap();
        ports.volt.turn_away(listener.accept().await.unwrap().0, Bytes::from_static(b"no place"));
        let mut told = Vec::new();
        client.read_to_end(&mut told).await.unwrap();
        assert_eq!(told, b"no place");
    }
}
