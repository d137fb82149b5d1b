//! A blocking TCP connection with optional TLS. One thread can read while another writes.

use parking_lot::Mutex;
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    sync::Arc,
};

/// Maximum plaintext size of a TLS record.
const RECORD_BYTES: usize = 16 << 10;

pub(crate) struct Channel {
    /// The socket. Its read buffer is used only with TLS.
    socket: BufReader<TcpStream>,
    /// The TLS session. The lock is never held during blocking socket I/O.
    tls: Option<Arc<Mutex<ClientConnection>>>,
}

impl Channel {
    /// Wraps a socket and, if `tls` is set, performs the handshake. The server's certificate must be valid
    /// for `host`.
    pub(crate) fn new(
        mut socket: TcpStream,
        tls: Option<Arc<ClientConfig>>,
        host: &str,
    ) -> io::Result<Channel> {
        let handshake = |config| {
            let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
            let mut connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
            connection.complete_io(&mut socket)?;
            io::Result::Ok(Arc::new(Mutex::new(connection)))
        };

        let tls = tls.map(handshake).transpose()?;
        Ok(Channel { socket: BufReader::new(socket), tls })
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.socket.get_ref()
    }

    /// Returns a second handle for the writer thread. Only the original handle may be used for reading.
    pub(crate) fn writer(&self) -> io::Result<Channel> {
        Ok(Channel { socket: BufReader::with_capacity(0, self.socket().try_clone()?), tls: self.tls.clone() })
    }
}

impl Read for Channel {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.get_mut().read(out) };
        loop {
            match tls.lock().reader().read(out) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => return outcome,
            }

            let mut received = self.socket.fill_buf()?;
            let mut tls = tls.lock();
            let consumed = tls.read_tls(&mut received)?;
            self.socket.consume(consumed);
            tls.process_new_packets().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
    }
}

impl Write for Channel {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket().write(bytes) };
        let mut tls = tls.lock();
        let mut records = Vec::new();
        let consumed = tls.writer().write(&bytes[..bytes.len().min(RECORD_BYTES)])?;

        while tls.wants_write() {
            tls.write_tls(&mut records)?;
        }

        drop(tls);
        self.socket().write_all(&records).map(|()| consumed)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
