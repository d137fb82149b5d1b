//! Requests over HTTP one after another, on a connection that stays open.

use super::{
    ClientError, Credentials, ServerAddress,
    address::HTTP_PORT,
    channel::Channel,
    http::{self, HEAD_BYTES_MAX, HttpAnswer, HttpError, RESPONSE_BYTES_MAX},
    socket::{self, Port},
};
use std::{
    io::{self, Read, Write},
    time::Duration,
};

/// A server that sends nothing for this long is given up.
const READ_MAX: Duration = Duration::from_secs(30);
/// Read at once where the socket has that much.
const READ_BYTES: usize = 4096;

/// A connection to a server's HTTP port.
pub struct HttpConnection {
    stream: Channel,
    credentials: Credentials,
    server: ServerAddress,
    request: Vec<u8>,
    received: Vec<u8>,
}

impl HttpConnection {
    /// The port is 8080 unless the address has one.
    pub fn open(server: &ServerAddress) -> Result<HttpConnection, ClientError> {
        let credentials = Credentials::of_environment()?;
        let stream = socket::connect(server, Port::Http, &credentials, READ_MAX)?;
        let server = server.with_default_port(HTTP_PORT);
        Ok(HttpConnection { stream, credentials, server, request: Vec::new(), received: Vec::new() })
    }

    /// Sends JSON to a path and waits for the answer, whatever its status. After an error the connection is
    /// of no more use.
    pub fn post(&mut self, path: &str, json: &[u8]) -> Result<HttpAnswer, ClientError> {
        self.request.clear();
        let head =
            format!("POST {path} HTTP/1.1\r\n{}", http::headers(&self.server, &self.credentials, json));
        self.request.extend_from_slice(head.as_bytes());
        self.request.extend_from_slice(json);
        let answer = self.stream.write_all(&self.request).and_then(|()| self.answer());
        let answer = answer.map_err(|error| ClientError::Lost { server: self.server.clone(), error })?;
        answer.map_err(|error| {
            let (server, reason) = (self.server.clone(), error.to_string());
            ClientError::NotAServer { server, protocol: "HTTP", reason }
        })
    }

    fn answer(&mut self) -> io::Result<Result<HttpAnswer, HttpError>> {
        self.received.clear();
        let end = loop {
            match http::end_of_head(&self.received) {
                Some(end) => break end,
                None if self.received.len() as u64 > HEAD_BYTES_MAX => {
                    return Ok(Err(HttpError::Missing("headers")));
                }
                None => self.receive()?,
            }
        };
        let head = match http::read_head(&self.received) {
            Ok(head) => head,
            Err(error) => return Ok(Err(error)),
        };
        // Only a length says where an answer ends on a connection that goes on.
        let Some(length) = head.length else { return Ok(Err(HttpError::Missing("content-length"))) };
        if length as u64 > RESPONSE_BYTES_MAX {
            return Ok(Err(HttpError::TooLong));
        }
        while self.received.len() < end + length {
            self.receive()?;
        }
        Ok(Ok(HttpAnswer { status: head.status, body: self.received[end..end + length].to_vec() }))
    }

    fn receive(&mut self) -> io::Result<()> {
        let mut bytes = [0; READ_BYTES];
        match self.stream.read(&mut bytes)? {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed it")),
            count => {
                self.received.extend_from_slice(&bytes[..count]);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::client::testing;
    use std::net::TcpStream;

    #[test]
    fn one_connection_takes_one_request_after_another() {
        let server = testing::listen(|mut stream: TcpStream| {
            for (status, body) in [("200 OK", "{\"n\": 1}"), ("404 Not Found", "")] {
                let mut request = Vec::new();
                while !request.ends_with(b"{}") {
                    let mut byte = [0];
                    stream.read_exact(&mut byte).unwrap();
                    request.push(byte[0]);
                }
                assert!(request.starts_with(b"POST /path HTTP/1.1\r\n"));
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                // An answer need not come in one piece.
                let (first, rest) = answer.split_at(20);
                stream.write_all(first.as_bytes()).unwrap();
                stream.write_all(rest.as_bytes()).unwrap();
            }
        });
        let mut connection = HttpConnection::open(&server).unwrap();
        let first = connection.post("/path", b"{}").unwrap();
        assert_eq!((first.status, first.body.as_slice()), (200, &b"{\"n\": 1}"[..]));
        assert_eq!(connection.post("/path", b"{}").unwrap().status, 404);
        let lost = connection.post("/path", b"{}").unwrap_err();
        assert!(matches!(lost, ClientError::Lost { .. }), "{lost}");
    }
}
