//! TCP proxies that simulate network partitions between cluster nodes without root privileges.
//!
//! Nodes connect to each other through [`HOST`]. Each direction can be cut separately. A cut is silent: data
//! is held back and delivered when the link is restored.

use parking_lot::{Condvar, Mutex};
use serde_json::Value as Json;
use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
};

pub const HOST: &str = "127.0.0.2";

/// A blocked direction, as `(from, to)` node indexes.
pub type Cut = (usize, usize);

/// The proxies of a cluster, one per node.
#[derive(Default)]
pub struct Cables {
    cuts: Mutex<Vec<Cut>>,
    changed: Condvar,
    reply_drops: Mutex<u64>,
}

impl Cables {
    /// Starts a proxy for each node's cluster port. The proxies run until the process exits.
    pub fn start(ports: &[SocketAddr]) -> Arc<Cables> {
        let cables = Arc::new(Cables::default());
        for (node, port) in ports.iter().copied().enumerate() {
            let listener = TcpListener::bind((HOST, port.port())).expect("a port");
            let cables = cables.clone();
            std::thread::spawn(move || {
                for caller in listener.incoming().flatten() {
                    let cables = cables.clone();
                    std::thread::spawn(move || cables.connect(&caller, node, port));
                }
            });
        }

        cables
    }

    /// Cuts the given links and restores all others.
    pub fn cut(&self, cuts: &[Cut]) {
        *self.cuts.lock() = cuts.to_vec();
        self.changed.notify_all();
    }

    /// Breaks each open forwarding connection when the leader next replies on it.
    pub fn drop_next_replies(&self) {
        *self.reply_drops.lock() += 1;
    }

    /// Proxies one connection. A node sends frames only on connections that it opened, so cutting that
    /// direction blocks the whole connection.
    fn connect(&self, mut caller: &TcpStream, to: usize, port: SocketAddr) -> io::Result<()> {
        let mut callee = &TcpStream::connect(port)?;
        caller.set_nodelay(true)?;
        callee.set_nodelay(true)?;
        let (from, greeting) = read_greeting(&mut caller)?;

        // A forwarding connection does not identify its source node, so any new cut toward the destination
        // blocks it. Cuts that existed when it was opened do not.
        let initial_cuts = self.cuts.lock().clone();
        let wait = || {
            let is_cut =
                |cut: &Cut| cut.1 == to && from.map_or(!initial_cuts.contains(cut), |from| from == cut.0);
            self.changed.wait_while(&mut self.cuts.lock(), |cuts| cuts.iter().any(is_cut));
        };

        wait();
        callee.write_all(&greeting)?;

        let drops = *self.reply_drops.lock();
        let is_broken = || from.is_none() && *self.reply_drops.lock() != drops;
        std::thread::scope(|scope| {
            scope.spawn(|| forward(callee, caller, wait, is_broken));
            forward(caller, callee, wait, || false);
        });

        Ok(())
    }
}

/// Reads the handshake and returns the sender's node index, if present, and the bytes consumed. The format is
/// described in `docs/internals/storage-format.md`.
fn read_greeting(caller: &mut impl Read) -> io::Result<(Option<usize>, Vec<u8>)> {
    const CHUNK_HEADER_BYTES: usize = 12;

    let mut length = [0; 4];
    caller.read_exact(&mut length)?;
    let mut read = length.to_vec();
    if length != [0xff; 4] {
        read.resize(CHUNK_HEADER_BYTES + u32::from_le_bytes(length) as usize, 0);
        caller.read_exact(&mut read[length.len()..])?;
    }

    // Within the chunk, the greeting has its own length prefix.
    let json = read.get(CHUNK_HEADER_BYTES + length.len()..).unwrap_or_default();
    let greeting: Json = serde_json::from_slice(json).unwrap_or_default();
    Ok((greeting["sender"]["profile"]["name"].as_str().and_then(|name| name.parse().ok()), read))
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, wait: impl Fn(), is_broken: impl Fn() -> bool) {
    let mut bytes = [0; 16 << 10];
    loop {
        let count = from.read(&mut bytes).unwrap_or(0);
        wait();
        if count == 0 || is_broken() || to.write_all(&bytes[..count]).is_err() {
            // Either end may be closed already.
            let _ = from.shutdown(Shutdown::Both);
            let _ = to.shutdown(Shutdown::Both);
            return;
        }
    }
}
