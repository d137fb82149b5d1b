//! Detects a client disconnect while a request is running and the socket is not being read.

use std::{
    os::fd::{AsRawFd, RawFd},
    time::Duration,
};
use tollgate_config::limits;
use tollgate_sys::tls::Stream;

#[cfg(target_os = "linux")]
const PEER_CLOSED: libc::c_short = libc::POLLRDHUP;
#[cfg(not(target_os = "linux"))]
const PEER_CLOSED: libc::c_short = libc::POLLHUP;

/// A watch on a client's socket. It is meaningful only while the connection is open.
#[derive(Clone, Copy)]
pub struct Disconnect(RawFd);

impl Disconnect {
    pub fn new(stream: &Stream) -> Disconnect {
        Disconnect(stream.socket().as_raw_fd())
    }

    /// Completes once the client has closed the connection. TCP cannot distinguish a close from a half-close,
    /// so every request first gets a grace period of [`limits::QUERY_AFTER_HANG_UP_MAX_MS`].
    pub async fn wait(self) {
        loop {
            tokio::time::sleep(Duration::from_millis(limits::QUERY_AFTER_HANG_UP_MAX_MS)).await;
            if self.is_closed() {
                return;
            }
        }
    }

    #[allow(unsafe_code, reason = "no safe API reports a closed socket that still has unread data")]
    fn is_closed(self) -> bool {
        let mut socket = libc::pollfd { fd: self.0, events: PEER_CLOSED, revents: 0 };
        // SAFETY: `poll` accesses only the one `pollfd`, which outlives the call. It accepts any descriptor
        // number, and neither reads from nor changes the descriptor.
        unsafe { libc::poll(&raw mut socket, 1, 0) > 0 }
    }
}
