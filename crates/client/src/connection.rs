//! A blocking VoltDB connection that makes one call at a time.

use crate::{
    CallResponse, ClientError, Credentials, ServerAddress,
    channel::Channel,
    error::Malformed,
    socket::{self, FrameBuffer},
};
use std::{io::Write, net::Shutdown};
use tollgate_protocol::volt::invocation::{HANDLE_PUSH_PROCEDURES, HANDLE_PUSH_TOPOLOGY, Invocation};
use tollgate_schema::{
    codec::{ParamWriter, frame::FRAME_BYTES_MAX, response::Response},
    value::Value,
};

/// The identity that a node reports at login.
#[derive(Clone, Copy, Debug)]
pub struct NodeId {
    /// A random ID that all members of a cluster share. A VoltDB server reports none.
    pub instance: Option<u32>,
    pub host_id: i32,
}

/// An authenticated connection to the VoltDB port.
pub struct Connection {
    stream: Channel,
    server: ServerAddress,
    node: NodeId,
    frames: FrameBuffer,
    request: Vec<u8>,
    parameters: Vec<u8>,
    next_handle: i64,
}

impl Connection {
    /// Connects and logs in with the credentials from the environment. The port defaults to 21212.
    pub fn open(server: &ServerAddress) -> Result<Connection, ClientError> {
        Connection::open_as(server, &Credentials::from_env()?)
    }

    /// Connects and logs in with the given credentials.
    pub fn open_as(server: &ServerAddress, credentials: &Credentials) -> Result<Connection, ClientError> {
        let (stream, server, node) = socket::log_in(server, credentials)?;
        let frames = FrameBuffer::new(FRAME_BYTES_MAX);
        Ok(Connection {
            stream,
            server,
            node,
            frames,
            request: Vec::new(),
            parameters: Vec::new(),
            next_handle: 1,
        })
    }

    /// Returns the server's address, including the port.
    pub fn server(&self) -> &ServerAddress {
        &self.server
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns a closure that lets another thread shut down the connection. The server then cancels the
    /// connection's running queries.
    pub fn cancel_handle(&self) -> Result<impl FnOnce() + Send + use<>, ClientError> {
        let socket = self.stream.socket().try_clone().map_err(|error| self.lost(error))?;
        // The shutdown fails only if the connection is already closed.
        Ok(move || {
            let _ = socket.shutdown(Shutdown::Write);
        })
    }

    /// Calls a procedure and waits for the response.
    ///
    /// # Errors
    ///
    /// Fails if the request is too large, the connection is lost or the response is malformed. A response
    /// with a failure status is returned as `Ok`.
    pub fn call(&mut self, procedure: &str, parameters: &[Value]) -> Result<CallResponse, ClientError> {
        self.call_with(procedure, |params| {
            for value in parameters {
                params.put_value(value);
            }
        })
    }

    /// Like [`Connection::call`], but `fill` writes the parameters.
    pub fn call_with(
        &mut self,
        procedure: &str,
        fill: impl FnOnce(&mut ParamWriter<'_>),
    ) -> Result<CallResponse, ClientError> {
        let handle = self.next_handle;
        self.next_handle += 1;
        self.request.clear();
        write_call(&mut self.request, &mut self.parameters, procedure, handle, fill)?;
        self.stream.write_all(&self.request).map_err(|error| self.lost(error))?;

        loop {
            let frame = self.frames.next_frame(&mut self.stream);
            let server = &self.server;
            let body = frame
                .map_err(|error| ClientError::Lost { server: server.clone(), error })?
                .map_err(|reason| malformed(server, reason))?;
            let response = Response::read(body).map_err(|error| malformed(server, error.into()))?;

            match response.handle {
                received if received == handle => {
                    return CallResponse::decode(&response).map_err(|reason| malformed(server, reason));
                }
                HANDLE_PUSH_PROCEDURES | HANDLE_PUSH_TOPOLOGY => {}
                unknown => return Err(malformed(server, Malformed::UnknownHandle(unknown))),
            }
        }
    }

    fn lost(&self, error: std::io::Error) -> ClientError {
        ClientError::Lost { server: self.server.clone(), error }
    }
}

fn malformed(server: &ServerAddress, reason: Malformed) -> ClientError {
    ClientError::Malformed { server: server.clone(), reason }
}

/// Appends an invocation frame to `out`, using `parameters` as a scratch buffer. Fails without appending
/// anything if the frame would exceed the size limit.
pub(crate) fn write_call(
    out: &mut Vec<u8>,
    parameters: &mut Vec<u8>,
    procedure: &str,
    handle: i64,
    fill: impl FnOnce(&mut ParamWriter<'_>),
) -> Result<(), ClientError> {
    parameters.clear();
    let mut writer = ParamWriter::new(parameters);
    fill(&mut writer);
    writer.finish();

    let bytes = parameters.len() + procedure.len() + CALL_HEAD_BYTES_MAX;
    if bytes > FRAME_BYTES_MAX {
        return Err(ClientError::TooLong { procedure: procedure.to_string(), bytes });
    }

    Invocation::new(procedure, handle, parameters).write(out);
    Ok(())
}

/// Upper bound on the size of an invocation frame, excluding the procedure name and parameters.
const CALL_HEAD_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::{super::testing, *};
    use std::{io::Read, net::TcpStream};
    use tollgate_schema::codec::{
        ParamReader,
        response::{self, Tables},
        status::Status,
    };

    #[test]
    fn sequential_calls_skip_pushed_messages() {
        let server = testing::serve(|call, out| {
            response::write_success(out, HANDLE_PUSH_TOPOLOGY, Tables::default());
            let mut params = ParamReader::new(call.params).unwrap();
            let text = format!("{} of {} parameters", call.name, params.by_ref().count());
            response::write_failure(out, call.handle, Status::UserAbort, &text);
            true
        });

        let mut connection = Connection::open(&server).unwrap();
        for count in 0..3 {
            let result = connection.call("P", &vec![Value::TinyInt(1); count]).unwrap();
            assert_eq!(result.status, Status::UserAbort);
            assert_eq!(result.status_text, format!("P of {count} parameters"));
        }
    }

    fn message(result: Result<impl Sized, ClientError>) -> String {
        result.err().expect("the operation should fail").to_string()
    }

    #[test]
    fn connection_refused_suggests_a_remedy() {
        // Use port 1. If this test bound and released an ephemeral port instead, another test could take it.
        let free = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let text = message(Connection::open(&free.into()));
        assert_eq!(
            text,
            format!(
                "no server is listening on {free}; start one with `tollgate serve`, or specify another \
                 address with --url"
            )
        );
    }

    #[test]
    fn wrong_protocol_is_reported() {
        let server = testing::listen(|mut stream: TcpStream| {
            stream.read_exact(&mut [0; 8]).unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        });
        let text = message(Connection::open(&server));
        assert!(text.contains("does not speak the VoltDB protocol"), "{text}");
    }

    #[test]
    fn disconnect_and_unknown_handle_are_errors() {
        let server = testing::serve(|_, _| false);
        let mut connection = Connection::open(&server).unwrap();
        let text = message(connection.call("P", &[]));
        assert!(text.contains("was lost"), "{text}");

        let server = testing::serve(|call, out| {
            response::write_success(out, call.handle + 1, Tables::default());
            true
        });
        let mut connection = Connection::open(&server).unwrap();
        let text = message(connection.call("P", &[]));
        assert!(text.contains("response for unknown call handle"), "{text}");
    }

    #[test]
    fn oversized_call_is_not_sent() {
        let server = testing::serve(|call, out| {
            response::write_success(out, call.handle, Tables::default());
            true
        });
        let mut connection = Connection::open(&server).unwrap();
        let text = message(connection.call("P", &[Value::Varbinary(vec![0; FRAME_BYTES_MAX])]));
        assert!(text.contains("the limit is 50 MiB"), "{text}");
        assert!(connection.call("P", &[]).unwrap().is_success(), "the connection should remain usable");
    }
}
