//! Lets other processes distinguish a crash of this one from a kill. On a stack overflow, a failed
//! allocation, an abort or a fatal panic, the dying thread writes one byte to each registered socket.

#![allow(unsafe_code, reason = "the standard library has no signal handlers")]

use libc::{c_int, c_void};
use std::{
    os::fd::{AsRawFd, BorrowedFd},
    sync::{
        OnceLock,
        atomic::{AtomicI32, Ordering::SeqCst},
    },
};

/// Maximum number of registered sockets.
pub const SOCKETS_MAX: usize = 256;

/// The byte that signals a crash. No TLS record starts with it.
const NOTICE: u8 = b'!';
const UNUSED: c_int = -1;
const SIGNALS: [c_int; 6] =
    [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE, libc::SIGTRAP, libc::SIGABRT];

static SOCKETS: [AtomicI32; SOCKETS_MAX] = [const { AtomicI32::new(UNUSED) }; SOCKETS_MAX];
static PREVIOUS_ACTIONS: OnceLock<[(c_int, libc::sigaction); SIGNALS.len()]> = OnceLock::new();

/// A socket that is notified of a crash until this value is dropped.
pub struct Registration<'a>(&'static AtomicI32, BorrowedFd<'a>);

/// Registers a nonblocking socket. Returns `None` if too many are registered.
pub fn register(socket: BorrowedFd<'_>) -> Option<Registration<'_>> {
    PREVIOUS_ACTIONS.get_or_init(|| SIGNALS.map(|signal| (signal, install(signal))));
    let claim = |slot: &&AtomicI32| slot.compare_exchange(UNUSED, socket.as_raw_fd(), SeqCst, SeqCst).is_ok();
    SOCKETS.iter().find(claim).map(|slot| Registration(slot, socket))
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let _ = self.0.compare_exchange(self.1.as_raw_fd(), UNUSED, SeqCst, SeqCst);
    }
}

/// Notifies the registered sockets. It is async-signal-safe.
pub fn notify() {
    for socket in SOCKETS.iter().map(|slot| slot.swap(UNUSED, SeqCst)).filter(|&socket| socket != UNUSED) {
        // SAFETY: the buffer holds one byte. On a descriptor that was just closed, the call only fails.
        unsafe { libc::send(socket, [NOTICE].as_ptr().cast(), 1, libc::MSG_DONTWAIT) };
    }
}

/// Checks, without blocking, whether the process at the other end of `socket` has crashed. That process must
/// have registered its end. Returns `None` while the connection is open and no data has arrived.
pub fn has_crashed(socket: &std::net::TcpStream) -> Option<bool> {
    let mut byte = [0];
    match socket.peek(&mut byte) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => None,
        _ => Some(byte == [NOTICE]),
    }
}

fn install(signal: c_int) -> libc::sigaction {
    // SAFETY: all zeros is a valid `sigaction`, and the handler has the signature that SA_SIGINFO requires.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        let mut previous: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handle as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_RESETHAND;
        libc::sigaction(signal, &action, &mut previous);
        previous
    }
}

extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    notify();
    // SAFETY: the kernel passes a valid `info`, and `sigaction` and `raise` are async-signal-safe.
    unsafe {
        if matches!(signal, libc::SIGSEGV | libc::SIGBUS) && (*info).si_code > 0 {
            // Restore the previous handlers and return. The instruction then faults again, which lets the
            // standard library's handler report a stack overflow.
            for (signal, previous) in PREVIOUS_ACTIONS.get().into_iter().flatten() {
                libc::sigaction(*signal, previous, std::ptr::null_mut());
            }
        } else {
            libc::raise(signal);
        }
    }
}
