//! A TCP proxy that can be cut like a network path: silently, without closing any connection.

use crate::support::server::free_address;
use parking_lot::{Condvar, Mutex};
use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
};

/// A proxy that runs until the process exits.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) address: SocketAddr,
    state: Arc<(Mutex<bool>, Condvar)>,
}

impl Link {
    pub(crate) fn start(target: SocketAddr) -> Link {
        let link = Link { address: free_address(), state: Arc::default() };
        let listener = TcpListener::bind(link.address).expect("a port");

        let acceptor = link.clone();
        thread::spawn(move || {
            for caller in listener.incoming().flatten() {
                let link = acceptor.clone();
                thread::spawn(move || link.connect(&caller, target));
            }
        });
        link
    }

    /// Holds back all data until the link is restored.
    pub(crate) fn set_cut(&self, is_cut: bool) {
        let (state, changed) = &*self.state;
        *state.lock() = is_cut;
        changed.notify_all();
    }

    fn connect(&self, caller: &TcpStream, target: SocketAddr) -> io::Result<()> {
        let callee = &TcpStream::connect(target)?;
        caller.set_nodelay(true)?;
        callee.set_nodelay(true)?;

        thread::scope(|scope| {
            scope.spawn(|| self.forward(callee, caller));
            self.forward(caller, callee);
        });
        Ok(())
    }

    fn forward(&self, mut from: &TcpStream, mut to: &TcpStream) {
        let (state, changed) = &*self.state;
        let mut bytes = [0; 16 << 10];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            changed.wait_while(&mut state.lock(), |is_cut| *is_cut);
            if to.write_all(&bytes[..count]).is_err() {
                break;
            }
        }

        // The other end may be closed already.
        let _ = to.shutdown(Shutdown::Both);
    }
}
