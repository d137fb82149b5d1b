//! The process's open file limit and umask. Common defaults are unsuitable: 1,024 descriptors are too few for
//! the connection limits, and new files are world-readable.

use std::io;

/// Number of client ports.
const PORTS: u64 = 4;

/// File descriptors reserved for the log, snapshots and the server's own sockets.
const RESERVED: u64 = 256;

/// Raises the soft limit to the hard limit. Warns if it does not allow `requested` client connections and
/// `extra` other connections on each port.
pub fn raise_for_connections(requested: usize, extra: usize) {
    match raise_limit() {
        Ok(limit) => {
            let allowed = connections_max(extra);
            if allowed < requested {
                let needed = PORTS * (requested + extra) as u64 + RESERVED;
                tracing::warn!(
                    limit,
                    "each port is limited to {allowed} connections instead of {requested} \
                     (limits.connections), which would need {needed} open files; raise the hard limit on \
                     open files (LimitNOFILE, ulimit -Hn) or lower limits.connections"
                );
            }
        }
        Err(error) => tracing::warn!(%error, "cannot raise the open file limit"),
    }
}

/// Returns the number of client connections that each port can accept, besides `extra` other connections,
/// without using file descriptors that the other ports or the log need.
pub fn connections_max(extra: usize) -> usize {
    let limit = read_limit().map_or(0, |limit| limit.rlim_cur);
    usize::try_from(limit.saturating_sub(RESERVED) / PORTS).unwrap_or(usize::MAX).saturating_sub(extra).max(1)
}

fn read_limit() -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    #[allow(unsafe_code, reason = "the standard library has no resource limits")]
    // SAFETY: getrlimit writes to the structure it is given and to nothing else.
    let read = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) };
    if read == 0 { Ok(limit) } else { Err(io::Error::last_os_error()) }
}

/// Raises the soft limit to the hard limit and returns it.
fn raise_limit() -> io::Result<u64> {
    let mut limit = read_limit()?;
    if limit.rlim_cur < limit.rlim_max {
        limit.rlim_cur = limit.rlim_max;
        #[allow(unsafe_code, reason = "the standard library has no resource limits")]
        // SAFETY: setrlimit only reads the structure it is given.
        let written = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
        if written != 0 {
            return Err(io::Error::last_os_error());
        }
    }

    Ok(limit.rlim_cur)
}

/// Sets the umask so that new files, which may contain data or passwords, are accessible only to their owner.
pub fn restrict_umask() {
    #[allow(unsafe_code, reason = "the standard library has no file mode creation mask")]
    // SAFETY: umask takes a number and changes nothing but the process's mask.
    unsafe {
        libc::umask(0o077);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn raising_limit_is_idempotent() {
        let limit = super::raise_limit().expect("a process may raise its own soft limit");
        assert_eq!(super::raise_limit().expect("raising it again succeeds"), limit);
    }
}
