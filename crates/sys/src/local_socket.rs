//! Detects whether the peer of a connection is a socket of this process.

use socket2::SockAddr;
use std::{fs, net::SocketAddr, os::fd::RawFd};

type AddressFn = unsafe extern "C" fn(RawFd, *mut libc::sockaddr, *mut libc::socklen_t) -> libc::c_int;

/// Returns whether this process has a socket connected from `from` to `to`. An address pair identifies a
/// single connection, so another process cannot spoof it.
pub fn is_own_connection(from: SocketAddr, to: SocketAddr) -> bool {
    let files = fs::read_dir("/dev/fd").into_iter().flatten().flatten();
    let mut fds = files.filter_map(|file| file.file_name().to_str()?.parse::<RawFd>().ok());
    fds.any(|fd| address(fd, libc::getsockname) == Some(from) && address(fd, libc::getpeername) == Some(to))
}

/// Returns an address of `file`, or `None` if it is closed or is not an IP socket.
fn address(file: RawFd, get_address: AddressFn) -> Option<SocketAddr> {
    #[allow(unsafe_code, reason = "the standard library can only query sockets that it owns")]
    // SAFETY: `getsockname` and `getpeername` accept any descriptor, write at most `length` bytes, and set
    // `length` to the valid size.
    let found =
        unsafe { SockAddr::try_init(|storage, length| Ok(get_address(file, storage.cast(), length))) };
    found.ok().filter(|(status, _)| *status == 0)?.1.as_socket()
}
