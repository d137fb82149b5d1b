//! A low-level PostgreSQL client that sends arbitrary messages and formats each reply as one line.

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{digest, hmac, pbkdf2};
use std::{
    io::{BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
};

pub(crate) struct PostgresClient {
    stream: BufReader<TcpStream>,
    address: SocketAddr,
    /// The backend key for cancel requests.
    pub(crate) key: Vec<u8>,
}

fn strings(bytes: &[u8]) -> Vec<String> {
    bytes.split(|byte| *byte == 0).map(|text| String::from_utf8_lossy(text).into_owned()).collect()
}

/// Formats a message as its type byte, followed by the fields that tests check.
fn line(kind: u8, body: &[u8]) -> String {
    let text = match kind {
        b'D' => {
            let mut rest = &body[2..];
            let mut cells = Vec::new();
            while let Some((length, tail)) = rest.split_first_chunk() {
                let length = usize::try_from(i32::from_be_bytes(*length));
                let (cell, tail) = tail.split_at(length.unwrap_or(0));
                cells.push(if length.is_ok() { String::from_utf8_lossy(cell) } else { "NULL".into() });
                rest = tail;
            }

            cells.join("|")
        }
        b'E' | b'N' => {
            let fields = strings(body);
            let field = |name| fields.iter().find_map(|field| field.strip_prefix(name));
            let position = field("P").map_or(String::new(), |position| format!(" at {position}"));
            format!("{}{position}: {}", field("C").unwrap(), field("M").unwrap())
        }
        b'C' | b'S' | b'Z' | b'd' => strings(body).join(" "),
        _ => String::new(),
    };

    format!("{} {}", char::from(kind), text).trim_end_matches(' ').to_string()
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

impl PostgresClient {
    /// Connects without sending a startup message.
    pub(crate) fn open(address: SocketAddr) -> PostgresClient {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        PostgresClient { stream: BufReader::new(stream), address, key: Vec::new() }
    }

    pub(crate) fn connect(address: SocketAddr) -> PostgresClient {
        PostgresClient::log_in(address, "ann", "").unwrap()
    }

    /// Connects and authenticates. On failure, returns the formatted error response.
    pub(crate) fn log_in(address: SocketAddr, user: &str, password: &str) -> Result<PostgresClient, String> {
        let mut client = PostgresClient::open(address);
        client.send("", format!("\0\x03\0\0user\0{user}\0\0"));
        loop {
            match client.receive().ok_or("the server closed the connection")? {
                (b'R', body) if body[3] == 10 => client.authenticate(password),
                (b'K', key) => client.key = key,
                (b'E', body) => return Err(line(b'E', &body)),
                (b'Z', _) => return Ok(client),
                _ => {}
            }
        }
    }

    fn authenticate(&mut self, password: &str) {
        let first = "n=,r=nonce";
        self.send("p", format!("SCRAM-SHA-256\0\0\0\0\x0dn,,{first}"));

        let challenge = String::from_utf8(self.receive().unwrap().1.split_off(4)).unwrap();
        let parts: Vec<&str> = challenge.split(',').map(|part| &part[2..]).collect();
        let salt = STANDARD.decode(parts[1]).unwrap();
        let rounds = parts[2].parse().unwrap();
        let mut salted = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &mut salted);

        let key = sign(&salted, "Client Key");
        let last = format!("c=biws,r={}", parts[0]);
        let stored = digest::digest(&digest::SHA256, key.as_ref());
        let signature = sign(stored.as_ref(), &format!("{first},{challenge},{last}"));
        let proof: Vec<u8> =
            key.as_ref().iter().zip(signature.as_ref()).map(|(byte, mask)| byte ^ mask).collect();
        self.send("p", format!("{last},p={}", STANDARD.encode(proof)));
    }

    pub(crate) fn send_bytes(&mut self, bytes: &[u8]) {
        // A closed connection is detected on the next read.
        let _ = self.stream.get_mut().write_all(bytes);
    }

    /// Sends a message. `kind` is the type byte, or empty for the first packet of a connection.
    pub(crate) fn send(&mut self, kind: &str, body: impl AsRef<[u8]>) {
        let length = (body.as_ref().len() as u32 + 4).to_be_bytes();
        self.send_bytes(&[kind.as_bytes(), &length, body.as_ref()].concat());
    }

    fn receive(&mut self) -> Option<(u8, Vec<u8>)> {
        let mut head = [0; 5];
        self.stream.read_exact(&mut head).ok()?;
        let mut body = vec![0; u32::from_be_bytes(*head.last_chunk().unwrap()) as usize - 4];
        self.stream.read_exact(&mut body).ok()?;
        Some((head[0], body))
    }

    /// Reads replies until `ReadyForQuery` or the end of the connection.
    pub(crate) fn replies(&mut self) -> Vec<String> {
        self.replies_until("Z")
    }

    /// Reads replies until one has a type in `kinds`, or until the end of the connection.
    pub(crate) fn replies_until(&mut self, kinds: &str) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some((kind, body)) = self.receive() {
            lines.push(line(kind, &body));
            if kinds.contains(char::from(kind)) {
                break;
            }
        }

        lines
    }

    /// Runs a simple query and returns the replies, separated by `; `.
    pub(crate) fn query(&mut self, text: &str) -> String {
        self.send("Q", format!("{text}\0"));
        self.replies().join("; ")
    }

    /// Sends Parse and Bind for an unnamed statement without parameters.
    pub(crate) fn bind(&mut self, portal: &str, text: &str) {
        self.send("P", format!("\0{text}\0\0\0"));
        self.send("B", format!("{portal}\0\0\0\0\0\0\0\0"));
    }

    pub(crate) fn execute(&mut self, portal: &str, rows_max: u32) {
        self.send("E", [portal.as_bytes(), &[0], &rows_max.to_be_bytes()].concat());
    }

    /// Sends Parse, Bind and Execute for each statement.
    pub(crate) fn pipeline(&mut self, statements: &[&str]) {
        for text in statements {
            self.bind("", text);
            self.execute("", 0);
        }
    }

    /// Sends a COPY statement that continues with `text`, followed by its data, and returns the replies.
    pub(crate) fn copy(&mut self, text: &str, data: &str) -> String {
        self.send("Q", format!("COPY {text}\0"));
        self.send("d", data);
        self.send("c", "");
        self.replies().join("; ")
    }

    /// Prepares `text` as the statement `s`, in place of any other.
    pub(crate) fn prepare(&mut self, text: &str) {
        self.query("DEALLOCATE ALL");
        self.send("P", format!("s\0{text}\0\0\0"));
        assert_eq!(self.sync(), "1; Z I");
    }

    /// Runs the statement `s` with values in text format.
    pub(crate) fn run_prepared(&mut self, values: &[Option<&str>]) -> String {
        let mut bind = b"\0s\0\0\0".to_vec();
        bind.extend((values.len() as u16).to_be_bytes());
        for value in values {
            bind.extend(value.map_or(-1, |text| text.len() as i32).to_be_bytes());
            bind.extend(value.unwrap_or_default().as_bytes());
        }
        bind.extend([0, 0]);

        self.send("B", bind);
        self.execute("", 0);
        self.sync()
    }

    pub(crate) fn sync(&mut self) -> String {
        self.send("S", "");
        self.replies().join("; ")
    }

    /// Returns a function that sends a cancel request on a new connection and waits until it is processed.
    pub(crate) fn canceler(&self, key: &[u8]) -> impl Fn() + Send + use<> {
        let address = self.address;
        let request = [&80_877_102_u32.to_be_bytes(), key].concat();
        move || {
            let mut other = PostgresClient::open(address);
            other.send("", &request);
            assert_eq!(other.replies(), Vec::<String>::new());
        }
    }
}
