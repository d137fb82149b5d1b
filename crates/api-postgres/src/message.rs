//! Decodes client messages in version 3.0 of the PostgreSQL protocol. Memory is never allocated on the basis
//! of a length field alone.

use crate::error::{Error, Result, code};
use tollgate_config::limits;

const CANCEL_CODE: u32 = 80_877_102;
const TLS_CODE: u32 = 80_877_103;
const GSS_CODE: u32 = 80_877_104;

/// The first packet of a connection, which has no type byte.
#[derive(Debug, PartialEq, Eq)]
pub enum StartupPacket {
    TlsRequest,
    /// A request for GSSAPI (Kerberos) encryption. The client continues without it.
    GssRequest,
    Cancel(CancelKey),
    Startup(Startup),
}

/// The key that lets a client cancel a session's statement from another connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CancelKey {
    pub(crate) process: i32,
    pub(crate) secret: i32,
}

/// The contents of a `StartupMessage`.
#[derive(Debug, PartialEq, Eq)]
pub struct Startup {
    pub(crate) minor_version: u16,
    /// `user`, `database`, and settings.
    pub(crate) parameters: Vec<(String, String)>,
}

impl Startup {
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// The wire format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Binary,
}

/// Format codes for a list of values. An empty list means text, and a single code applies to all values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Formats(pub(crate) Vec<Format>);

impl Formats {
    pub(crate) fn get(&self, position: usize) -> Format {
        self.0.get(position).or(self.0.first()).copied().unwrap_or(Format::Text)
    }

    pub(crate) fn check(&self, count: usize, noun: &str) -> Result<()> {
        if self.0.len() <= 1 || self.0.len() == count {
            return Ok(());
        }
        Err(violation(format!("Bind message has {} format codes for {count} {noun}", self.0.len())))
    }
}

/// The object of a Describe or Close message.
#[derive(Debug, PartialEq, Eq)]
pub enum Target<'a> {
    Statement(&'a str),
    Portal(&'a str),
}

/// A Bind message, which creates a portal from a prepared statement and parameter values.
#[derive(Debug, PartialEq, Eq)]
pub struct Bind<'a> {
    pub portal: &'a str,
    pub statement: &'a str,
    pub formats: Formats,
    /// Parameter values. `None` is NULL.
    pub values: Vec<Option<&'a [u8]>>,
    pub result_formats: Formats,
}

/// A message from an authenticated client.
#[derive(Debug, PartialEq, Eq)]
pub enum Message<'a> {
    Query(&'a str),
    Parse {
        name: &'a str,
        text: &'a str,
        types: Vec<u32>,
    },
    Bind(Bind<'a>),
    Describe(Target<'a>),
    /// Runs a portal. `rows_max` is `None` if there is no row limit.
    Execute {
        portal: &'a str,
        rows_max: Option<usize>,
    },
    Close(Target<'a>),
    Flush,
    Sync,
    Terminate,
    /// Outside a COPY, this and the next two messages are ignored.
    CopyData(&'a [u8]),
    CopyDone,
    CopyFail(&'a [u8]),
}

fn violation(message: impl Into<String>) -> Error {
    Error::new(code::PROTOCOL_VIOLATION, message)
}

/// Returns the body size for a length field, whose value includes its own four bytes.
///
/// # Errors
///
/// Returns a fatal error if the length is less than 4 or the body exceeds `bytes_max`.
pub fn body_bytes(length: [u8; 4], bytes_max: usize) -> Result<usize> {
    let length = u32::from_be_bytes(length) as usize;
    length.checked_sub(4).filter(|&bytes| bytes <= bytes_max).ok_or_else(|| {
        let message =
            format!("invalid message length {length}; expected at least 4 and at most {bytes_max} bytes");
        Error::fatal(code::PROTOCOL_VIOLATION, message)
    })
}

/// A cursor over the unread bytes of a message.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn bytes(&mut self, count: usize, field: &str) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(|| violation(format!("{field}: unexpected end of message")))
    }

    pub(crate) fn array<const N: usize>(&mut self, field: &str) -> Result<[u8; N]> {
        Ok(self.bytes(N, field)?.try_into().expect("the slice has N bytes"))
    }

    pub(crate) fn int16(&mut self, field: &str) -> Result<i16> {
        self.array(field).map(i16::from_be_bytes)
    }

    pub(crate) fn int32(&mut self, field: &str) -> Result<i32> {
        self.array(field).map(i32::from_be_bytes)
    }

    /// Reads a length-prefixed value. A length of -1 means NULL.
    pub(crate) fn value(&mut self, field: &str) -> Result<Option<&'a [u8]>> {
        match self.int32(field)? {
            -1 => Ok(None),
            length => self.bytes(length as u32 as usize, field).map(Some),
        }
    }

    fn text(&mut self, field: &str) -> Result<&'a str> {
        let length = self.0.iter().position(|&byte| byte == 0).unwrap_or(self.0.len());
        let bytes = &self.bytes(length + 1, field)?[..length];
        std::str::from_utf8(bytes)
            .map_err(|_| Error::new(code::NOT_UTF8, format!("{field}: not valid UTF-8")))
    }

    /// Reads a name. Its length is limited because the session retains it.
    fn name(&mut self, field: &str) -> Result<&'a str> {
        let name = self.text(field)?;
        let limit = limits::POSTGRES_NAME_BYTES_MAX;
        if name.len() > limit {
            return Err(violation(format!("{field}: name must be at most {limit} bytes")));
        }

        Ok(name)
    }

    fn list<T>(&mut self, field: &str, item: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.int16(field)? as u16).map(|_| item(self)).collect()
    }

    fn formats(&mut self, field: &str) -> Result<Formats> {
        let format = |reader: &mut Self| match reader.int16(field)? {
            0 => Ok(Format::Text),
            1 => Ok(Format::Binary),
            other => Err(violation(format!(
                "{field}: invalid format code {other}; expected 0 (text) or 1 (binary)"
            ))),
        };

        self.list(field, format).map(Formats)
    }

    fn target(&mut self) -> Result<Target<'a>> {
        match self.array("kind")? {
            [b'S'] => self.name("statement").map(Target::Statement),
            [b'P'] => self.name("portal").map(Target::Portal),
            _ => Err(violation("kind: expected S (statement) or P (portal)")),
        }
    }

    pub(crate) fn end<T>(&self, outcome: T) -> Result<T> {
        match self.0.len() {
            0 => Ok(outcome),
            extra => Err(violation(format!("{extra} unexpected bytes after the last field"))),
        }
    }
}

impl StartupPacket {
    /// Decodes a packet from the bytes after its length field.
    ///
    /// # Errors
    ///
    /// Fails if the packet is malformed or the major protocol version is not 3.
    pub fn read(body: &[u8]) -> Result<StartupPacket> {
        let mut reader = Reader(body);
        let packet = match reader.int32("version")? as u32 {
            TLS_CODE => StartupPacket::TlsRequest,
            GSS_CODE => StartupPacket::GssRequest,
            CANCEL_CODE => StartupPacket::Cancel(CancelKey {
                process: reader.int32("process")?,
                secret: reader.int32("key")?,
            }),
            version if version >> 16 == 3 => {
                let mut parameters = Vec::new();
                while let name = reader.name("parameter")?
                    && !name.is_empty()
                {
                    parameters.push((name.to_string(), reader.text("parameter value")?.to_string()));
                }
                StartupPacket::Startup(Startup { minor_version: version as u16, parameters })
            }
            version => {
                let message = format!(
                    "unsupported frontend protocol version {}; the server supports version 3",
                    version >> 16
                );
                return Err(Error::new(code::NOT_SUPPORTED, message));
            }
        };

        reader.end(packet)
    }
}

/// Decodes a `SASLInitialResponse` into the mechanism name and the client's first message.
pub fn read_sasl_start(body: &[u8]) -> Result<(&str, &[u8])> {
    let mut reader = Reader(body);
    let start = (reader.name("mechanism")?, reader.value("first message")?.unwrap_or_default());
    reader.end(start)
}

impl<'a> Message<'a> {
    /// Decodes a message from its type byte and the bytes after its length field.
    ///
    /// # Errors
    ///
    /// Fails if the message is malformed. The error is fatal if the type is unsupported.
    pub fn read(kind: u8, body: &'a [u8]) -> Result<Message<'a>> {
        let mut reader = Reader(body);
        let message = match kind {
            b'Q' => Message::Query(reader.text("query")?),
            b'P' => Message::Parse {
                name: reader.name("statement")?,
                text: reader.text("query")?,
                types: reader.list("types", |reader| reader.array("types").map(u32::from_be_bytes))?,
            },
            b'B' => Message::Bind(Bind {
                portal: reader.name("portal")?,
                statement: reader.name("statement")?,
                formats: reader.formats("parameter formats")?,
                values: reader.list("parameters", |reader| reader.value("parameter"))?,
                result_formats: reader.formats("result formats")?,
            }),
            b'D' => Message::Describe(reader.target()?),
            b'E' => Message::Execute {
                portal: reader.name("portal")?,
                rows_max: usize::try_from(reader.int32("rows")?).ok().filter(|&rows| rows > 0),
            },
            b'C' => Message::Close(reader.target()?),
            b'H' => Message::Flush,
            b'S' => Message::Sync,
            b'X' => Message::Terminate,
            b'd' => return Ok(Message::CopyData(body)),
            b'c' => return Ok(Message::CopyDone),
            b'f' => return Ok(Message::CopyFail(body)),
            _ => {
                let message = format!("unsupported frontend message type {:?}", char::from(kind));
                return Err(Error::fatal(code::PROTOCOL_VIOLATION, message));
            }
        };

        reader.end(message)
    }
}
