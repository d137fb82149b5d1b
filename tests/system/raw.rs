//! A low-level Volt connection for features that the regular client does not use: invocation options and
//! pipelining.

use crate::support::wait::TIMEOUT;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
};
use tollgate_client::CallResponse;
use tollgate_protocol::volt::{invocation::Invocation, login::LoginRequest};
use tollgate_schema::codec::{
    frame::{self, Frame},
    response::Response,
};

pub(crate) struct RawConnection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl RawConnection {
    pub(crate) fn open(address: SocketAddr) -> RawConnection {
        let mut stream = TcpStream::connect(address).expect("the server accepts connections");
        stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is nonzero");
        let mut login = Vec::new();
        LoginRequest::write(&mut login, "", "");
        stream.write_all(&login).expect("cannot send the request");

        let mut connection = RawConnection { stream, buffer: Vec::new() };
        connection.frame();
        connection
    }

    pub(crate) fn send(&mut self, call: &Invocation<'_>) {
        let mut bytes = Vec::new();
        call.write(&mut bytes);
        self.stream.write_all(&bytes).expect("cannot send the request");
    }

    /// Reads the next response and returns it with its handle.
    pub(crate) fn receive(&mut self) -> (i64, CallResponse) {
        let body = self.frame();
        let response = Response::read(&body).expect("a response");
        (response.handle, CallResponse::decode(&response).expect("valid result tables"))
    }

    pub(crate) fn call(&mut self, call: &Invocation<'_>) -> CallResponse {
        self.send(call);
        let (handle, reply) = self.receive();
        assert_eq!(handle, call.handle);
        reply
    }

    fn frame(&mut self) -> Vec<u8> {
        loop {
            if let Ok(Frame::Whole { body, rest }) = frame::split(&self.buffer) {
                let body = body.to_vec();
                self.buffer = rest.to_vec();
                return body;
            }

            let mut bytes = [0; 4096];
            let count = self.stream.read(&mut bytes).expect("the server responds in time");
            assert!(count > 0, "the server closed the connection");
            self.buffer.extend_from_slice(&bytes[..count]);
        }
    }
}
