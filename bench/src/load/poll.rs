//! Waits on several sockets with a nanosecond deadline, using ppoll(2).

use std::os::fd::RawFd;

/// Reduces the calling thread's timer slack from the default of 50 µs to 1 µs.
#[allow(unsafe_code, reason = "prctl has no safe wrapper among our dependencies")]
pub(crate) fn reduce_timer_slack() {
    // SAFETY: PR_SET_TIMERSLACK takes one integer by value and does not access our memory.
    let result = unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1_000 as libc::c_ulong) };
    debug_assert_eq!(result, 0);
}

#[repr(transparent)]
/// The events to poll for on one socket, and the events that `wait` reported.
pub(crate) struct Interest {
    inner: libc::pollfd,
}

impl Interest {
    pub(crate) fn new(fd: RawFd, want_write: bool) -> Self {
        let events = if want_write { libc::POLLIN | libc::POLLOUT } else { libc::POLLIN };
        Self { inner: libc::pollfd { fd, events, revents: 0 } }
    }

    /// Returns whether a read would return data, EOF or an error without blocking.
    pub(crate) fn readable(&self) -> bool {
        self.inner.revents & (libc::POLLIN | libc::POLLHUP | libc::POLLERR) != 0
    }
}

/// Waits up to `timeout_ns` for a socket to become ready, and returns whether one did.
#[allow(unsafe_code, reason = "ppoll has no safe wrapper among our dependencies")]
pub(crate) fn wait(interests: &mut [Interest], timeout_ns: u64) -> std::io::Result<bool> {
    let timeout = libc::timespec {
        tv_sec: (timeout_ns / 1_000_000_000) as libc::time_t,
        tv_nsec: (timeout_ns % 1_000_000_000) as libc::c_long,
    };

    // SAFETY: `Interest` is a transparent wrapper of `pollfd`, so the slice is a valid `pollfd` array of the
    // same length. The kernel writes only `revents`. `timeout` outlives the call, and a null mask is allowed.
    let ready = unsafe {
        libc::ppoll(
            interests.as_mut_ptr().cast::<libc::pollfd>(),
            interests.len() as libc::nfds_t,
            &raw const timeout,
            std::ptr::null(),
        )
    };
    if ready >= 0 {
        return Ok(ready > 0);
    }

    let error = std::io::Error::last_os_error();
    if error.kind() == std::io::ErrorKind::Interrupted { Ok(false) } else { Err(error) }
}
