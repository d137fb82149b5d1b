//! What the process may do with files. Many systems start a process with 1,024 open files, fewer than the
//! connections that the configuration lets in; and let everybody read what it writes.

use crate::{config::Config, limits};
use std::io;

/// The ports that connections come in by.
const PORTS: u64 = 4;

/// What the server opens besides client connections: the log, snapshots, its own sockets; and connections of
/// operators, and those that are told that there are too many.
const RESERVED: u64 = 256 + PORTS * (limits::OPERATOR_CONNECTIONS + limits::FAREWELLS_MAX) as u64;

/// Raises the soft limit to the hard one, and says so if that is not enough for the connections over all
/// ports.
pub(crate) fn allow_all(config: &Config) {
    match raise_limit() {
        Ok(limit) => {
            let (asked, most) = (config.limits.connections, connections_max());
            if most < asked {
                let wanted = PORTS * asked as u64 + RESERVED;
                tracing::warn!(
                    limit,
                    "each port takes {most} connections, not {asked} (limits.connections), for which {wanted} files \
                     may have to be open. Raise the hard limit of open files (LimitNOFILE, ulimit -Hn), or lower \
                     limits.connections"
                );
            }
        }
        Err(error) => tracing::warn!(%error, "the limit of open files stays as it is"),
    }
}

/// Connections that each port can take, so that whoever comes in by one of them leaves files to the others,
/// and to the log.
pub(crate) fn connections_max() -> usize {
    let limit = read_limit().map_or(0, |limit| limit.rlim_cur);
    usize::try_from(limit.saturating_sub(RESERVED) / PORTS).unwrap_or(usize::MAX).max(1)
}

fn read_limit() -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    #[allow(unsafe_code, reason = "the standard library has no resource limits")]
    // SAFETY: getrlimit writes to the structure it is given and to nothing else.
    let read = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) };
    if read == 0 { Ok(limit) } else { Err(io::Error::last_os_error()) }
}

/// The limit there is then.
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

/// From now on what the process writes is for its owner only: the data, and what may have passwords in it.
pub(crate) fn keep_private() {
    #[allow(unsafe_code, reason = "the standard library has no file mode creation mask")]
    // SAFETY: umask takes a number and changes nothing but the process's mask.
    unsafe {
        libc::umask(0o077);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn as_many_files_as_the_system_allows() {
        let limit = super::raise_limit().expect("a process may raise its own soft limit");
        assert_eq!(super::raise_limit().expect("it may do so again"), limit);
    }
}
