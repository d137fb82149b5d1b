//! A minimal implementation of the VoltDB wire protocol. It is independent of the server's codec, because a
//! bug could go unnoticed if the client and the server shared it.

use crate::support::{Server, wait};
use std::{
    io::{self, Read as _, Write as _},
    net::TcpStream,
};

pub(super) fn connect(server: &Server) -> TcpStream {
    let socket = TcpStream::connect(server.volt).expect("the server listens");
    socket.set_read_timeout(Some(wait::TIMEOUT)).expect("the timeout is nonzero");
    socket.set_nodelay(true).expect("cannot set TCP_NODELAY");
    socket
}

/// Connects and logs in.
pub(super) fn log_in(server: &Server) -> TcpStream {
    let mut socket = connect(server);
    socket.write_all(&framed(&login())).expect("cannot send the request");
    let reply = read_frame(&mut socket).expect("a reply to a login").expect("the connection stays open");
    assert_eq!(reply[..2], [0, 0], "the login succeeds");
    socket
}

/// Encodes a version 1 login to the service `database`, with no user and the SHA-256 of an empty password.
pub(super) fn login() -> Vec<u8> {
    let mut body = vec![1, 1];
    put_string(&mut body, "database");
    put_string(&mut body, "");
    body.extend([
        0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27,
        0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55,
    ]);

    body
}

/// Encodes a call. `parameters` holds the parameter count, followed by each value prefixed with its type.
pub(super) fn call(name: &str, handle: i64, parameters: &[u8]) -> Vec<u8> {
    let mut body = vec![0];
    put_string(&mut body, name);
    body.extend(handle.to_be_bytes());
    body.extend(parameters);
    body
}

/// Encodes a parameter list that consists of one STRING.
pub(super) fn string_parameter(value: &str) -> Vec<u8> {
    let mut parameters = vec![0, 1, 9];
    put_string(&mut parameters, value);
    parameters
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.extend(i32::try_from(text.len()).expect("the length fits in an i32").to_be_bytes());
    out.extend(text.as_bytes());
}

pub(super) fn framed(body: &[u8]) -> Vec<u8> {
    let length = i32::try_from(body.len()).expect("the length fits in an i32");
    [&length.to_be_bytes(), body].concat()
}

/// Reads the next frame, or returns `None` if the server has closed the connection.
pub(super) fn read_frame(socket: &mut TcpStream) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match socket.read_exact(&mut length) {
        Err(error) if closed(&error) => return Ok(None),
        other => other?,
    }

    let mut body = vec![0; usize::try_from(i32::from_be_bytes(length)).expect("a length")];
    match socket.read_exact(&mut body) {
        Err(error) if closed(&error) => Ok(None),
        other => other.map(|()| Some(body)),
    }
}

fn closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

/// Decodes the handle, status and status text of a response.
pub(super) fn response(body: &[u8]) -> (i64, i8, String) {
    let handle = i64::from_be_bytes(body[1..9].try_into().expect("eight bytes"));
    let fields = body[9];
    let status = body[10] as i8;
    if fields & 0x20 == 0 {
        return (handle, status, String::new());
    }

    let length = i32::from_be_bytes(body[11..15].try_into().expect("four bytes"));
    let end = 15 + usize::try_from(length).unwrap_or(0);
    (handle, status, String::from_utf8_lossy(&body[15..end]).into_owned())
}

/// Discards incoming frames and returns whether the server closes the connection before the read timeout.
pub(super) fn is_closed_by_server(socket: &mut TcpStream) -> bool {
    loop {
        match read_frame(socket) {
            Ok(Some(_)) => {}
            Ok(None) => return true,
            Err(error) => {
                assert!(
                    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut),
                    "{error}"
                );
                return false;
            }
        }
    }
}
