//! Detects whether the peer of a connection is a socket of this process.

use socket2::SockAddr;
use std::{fs, net::SocketAddr, os::fd::RawFd};

type NameOf = unsafe extern "C" fn(RawFd, *mut libc::sockaddr, *mut libc::socklen_t) -> libc::c_int;

/// No two connections have the same pair of addresses, so no other process can pass for this one.
pub fn connects(from: SocketAddr, to: SocketAddr) -> bool {
    let files = fs::read_dir("/dev/fd").into_iter().flatten().flatten();
    let mut numbers = files.filter_map(|file| file.file_name().to_str()?.parse::<RawFd>().ok());
    numbers.any(|number| {
        address(number, libc::getsockname) == Some(from) && address(number, libc::getpeername) == Some(to)
    })
}

/// `None`: the file is closed by now, or is no such socket.
fn address(file: RawFd, name_of: NameOf) -> Option<SocketAddr> {
    #[allow(unsafe_code, reason = "the standard library asks only sockets that it owns")]
    // SAFETY: both functions take any number, write at most `length` bytes, and then say how many are valid.
    let found = unsafe { SockAddr::try_init(|storage, length| Ok(name_of(file, storage.cast(), length))) };
    found.ok().filter(|(status, _)| *status == 0)?.1.as_socket()
}
