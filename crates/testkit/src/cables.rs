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

/// Nothing passes from the one node to the other; both by their numbers.
pub type Cut = (usize, usize);

#[derive(Default)]
pub struct Cables {
    cuts: Mutex<Vec<Cut>>,
    changed: Condvar,
    reply_drops: Mutex<u64>,
}

impl Cables {
    /// `ports`: where the nodes listen for each other. The cables last as long as the process.
    pub fn to(ports: &[SocketAddr]) -> Arc<Cables> {
        let cables = Arc::new(Cables::default());
        for (node, port) in ports.iter().copied().enumerate() {
            let (listener, cables) =
                (TcpListener::bind((HOST, port.port())).expect("a port"), cables.clone());
            std::thread::spawn(move || {
                for caller in listener.incoming().flatten() {
                    let cables = cables.clone();
                    std::thread::spawn(move || cables.connect(&caller, node, port));
                }
            });
        }
        cables
    }

    /// Cuts these, and mends all others.
    pub fn cut(&self, cuts: &[Cut]) {
        *self.cuts.lock() = cuts.to_vec();
        self.changed.notify_all();
    }

    /// Breaks each open forwarding connection when the leader next replies on it.
    pub fn drop_next_replies(&self) {
        *self.reply_drops.lock() += 1;
    }

    /// A node sends its frames on connections that it has opened, so all of a connection goes with the
    /// direction in which it was opened.
    fn connect(&self, mut caller: &TcpStream, to: usize, port: SocketAddr) -> io::Result<()> {
        let mut callee = &TcpStream::connect(port)?;
        [caller, callee].iter().try_for_each(|socket| socket.set_nodelay(true))?;
        let (from, greeting) = read_greeting(&mut caller)?;
        // A connection for clients does not say whose it is. It goes by any cable that is whole when it
        // opens.
        let avoided = self.cuts.lock().clone();
        let wait = || {
            let is_cut = |cut: &Cut| cut.1 == to && from.map_or(!avoided.contains(cut), |from| from == cut.0);
            self.changed.wait_while(&mut self.cuts.lock(), |cuts| cuts.iter().any(is_cut));
        };
        wait();
        callee.write_all(&greeting)?;
        let drops = *self.reply_drops.lock();
        let is_broken = || from.is_none() && *self.reply_drops.lock() != drops;
        std::thread::scope(|scope| {
            scope.spawn(|| pass_on(callee, caller, wait, is_broken));
            pass_on(caller, callee, wait, || false);
        });
        Ok(())
    }
}

/// The node that calls, if it says so, and what was read (docs/internals/storage-format.md, "Between nodes").
fn read_greeting(caller: &mut impl Read) -> io::Result<(Option<usize>, Vec<u8>)> {
    let mut length = [0; 4];
    caller.read_exact(&mut length)?;
    let mut read = length.to_vec();
    if length != [0xff; 4] {
        caller.take(u32::from_le_bytes(length).into()).read_to_end(&mut read)?;
    }
    let greeting: Json = serde_json::from_slice(&read[4..]).unwrap_or_default();
    Ok((greeting["sender"]["profile"]["name"].as_str().and_then(|name| name.parse().ok()), read))
}

fn pass_on(mut from: &TcpStream, mut to: &TcpStream, wait: impl Fn(), is_broken: impl Fn() -> bool) {
    let mut bytes = [0; 16 << 10];
    loop {
        let count = from.read(&mut bytes).unwrap_or(0);
        wait();
        if count == 0 || is_broken() || to.write_all(&bytes[..count]).is_err() {
            // Either end may be closed already.
            let _ = [from, to].map(|socket| socket.shutdown(Shutdown::Both));
            return;
        }
    }
}
