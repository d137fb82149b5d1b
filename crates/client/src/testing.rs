//! Mock servers for testing code that uses the client. They panic on protocol violations.

use crate::{ServerAddress, socket::FrameBuffer};
use parking_lot::Mutex;
use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    sync::Arc,
};
use tollgate_protocol::volt::{
    invocation::Invocation,
    login::{LoginReply, LoginRequest},
};
use tollgate_schema::codec::frame::FRAME_BYTES_MAX;

/// Serves one VoltDB connection. `respond` appends the response, and returns `false` to disconnect.
pub fn serve(respond: impl FnMut(&Invocation<'_>, &mut Vec<u8>) -> bool + Send + 'static) -> ServerAddress {
    serve_many(1, respond)
}

/// Like [`serve`], for several connections with one thread each.
pub fn serve_many(
    connections: usize,
    respond: impl FnMut(&Invocation<'_>, &mut Vec<u8>) -> bool + Send + 'static,
) -> ServerAddress {
    let respond = Arc::new(Mutex::new(respond));
    listen_many(connections, move |mut stream| {
        let mut frames = FrameBuffer::new(FRAME_BYTES_MAX);
        let login = frames.next_frame(&mut stream).expect("the client sends a login").expect("a valid frame");
        LoginRequest::read(login).expect("a valid login");

        let mut out = Vec::new();
        let reply = LoginReply {
            host_id: 0,
            connection_id: 1,
            cluster_start_ms: 2,
            leader_address: [127, 0, 0, 1],
            build: "test",
        };
        reply.write(&mut out);
        stream.write_all(&out).expect("the client is connected");

        while let Ok(frame) = frames.next_frame(&mut stream) {
            out.clear();
            let invocation = Invocation::read(frame.expect("a valid frame")).expect("a valid invocation");
            let keep_open = respond.lock()(&invocation, &mut out);
            if stream.write_all(&out).is_err() || !keep_open {
                break;
            }
        }
    })
}

/// Accepts one TCP connection and passes it to `handler` on a new thread.
pub fn listen(handler: impl Fn(TcpStream) + Send + Sync + 'static) -> ServerAddress {
    listen_many(1, handler)
}

/// Like [`listen`], for several connections.
pub fn listen_many(connections: usize, handler: impl Fn(TcpStream) + Send + Sync + 'static) -> ServerAddress {
    let handler = Arc::new(handler);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    std::thread::spawn(move || {
        for _ in 0..connections {
            let stream = listener.accept().expect("a connection").0;
            let handler = handler.clone();
            std::thread::spawn(move || handler(stream));
        }
    });

    address.into()
}
