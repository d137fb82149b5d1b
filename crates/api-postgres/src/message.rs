//! What a client sends, in version 3.0 of PostgreSQL's protocol: from bytes to messages. Nothing is allocated
//! for a length before its bytes are there. It never knows: sockets, what a message does.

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

/// What a client needs to cancel the statement of a connection from another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CancelKey {
    pub(crate) process: i32,
    pub(crate) secret: i32,
}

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

/// How a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Binary,
}

/// The formats of some values: none means text, and one holds for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Formats(pub(crate) Vec<Format>);

impl Formats {
    pub(crate) fn of(&self, position: usize) -> Format {
        self.0.get(position).or(self.0.first()).copied().unwrap_or(Format::Text)
    }

    pub(crate) fn check(&self, count: usize, what: &str) -> Result<()> {
        if self.0.len() <= 1 || self.0.len() == count {
            return Ok(());
        }
        Err(violation(format!("Bind has {} formats for {count} {what}", self.0.len())))
    }
}

/// What Describe and Close are about.
#[derive(Debug, PartialEq, Eq)]
pub enum Target<'a> {
    Statement(&'a str),
    Portal(&'a str),
}

#[derive(Debug, PartialEq, Eq)]
pub struct Bind<'a> {
    pub portal: &'a str,
    pub statement: &'a str,
    pub formats: Formats,
    /// `None` is NULL.
    pub values: Vec<Option<&'a [u8]>>,
    pub result_formats: Formats,
}

/// A message of a client that has logged in.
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
    /// `rows_max`: `None` asks for all.
    Execute {
        portal: &'a str,
        rows_max: Option<usize>,
    },
    Close(Target<'a>),
    Flush,
    Sync,
    Terminate,
    /// Data for a COPY that was refused, which the protocol has a server pass over.
    CopyData,
}

fn violation(message: impl Into<String>) -> Error {
    Error::new(code::PROTOCOL_VIOLATION, message)
}

/// How many bytes follow a length, which counts itself.
pub fn body_bytes(length: [u8; 4], bytes_max: usize) -> Result<usize> {
    let length = u32::from_be_bytes(length) as usize;
    length.checked_sub(4).filter(|&bytes| bytes <= bytes_max).ok_or_else(|| {
        let message = format!("a message of {length} bytes: at least 4 and at most {bytes_max} are taken");
        Error::fatal(code::PROTOCOL_VIOLATION, message)
    })
}

/// The bytes of a message that are not read yet.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn bytes(&mut self, count: usize, field: &str) -> Result<&'a [u8]> {
        self.0
            .split_off(..count)
            .ok_or_else(|| violation(format!("{field}: the message ends before it does")))
    }

    pub(crate) fn array<const N: usize>(&mut self, field: &str) -> Result<[u8; N]> {
        Ok(self.bytes(N, field)?.try_into().expect("so many were taken"))
    }

    pub(crate) fn int16(&mut self, field: &str) -> Result<i16> {
        self.array(field).map(i16::from_be_bytes)
    }

    pub(crate) fn int32(&mut self, field: &str) -> Result<i32> {
        self.array(field).map(i32::from_be_bytes)
    }

    /// Bytes behind their length, of which -1 means NULL.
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

    /// Names are kept as long as what they name.
    fn name(&mut self, field: &str) -> Result<&'a str> {
        let (name, most) = (self.text(field)?, limits::POSTGRES_NAME_BYTES_MAX);
        if name.len() > most {
            return Err(violation(format!("{field}: a name has at most {most} bytes")));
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
            other => Err(violation(format!("{field}: {other} is neither 0 (text) nor 1 (binary)"))),
        };
        self.list(field, format).map(Formats)
    }

    fn target(&mut self) -> Result<Target<'a>> {
        match self.array("kind")? {
            [b'S'] => self.name("statement").map(Target::Statement),
            [b'P'] => self.name("portal").map(Target::Portal),
            _ => Err(violation("kind: neither S (statement) nor P (portal)")),
        }
    }

    pub(crate) fn end<T>(&self, outcome: T) -> Result<T> {
        match self.0.len() {
            0 => Ok(outcome),
            extra => Err(violation(format!("{extra} bytes follow the last field"))),
        }
    }
}

impl StartupPacket {
    /// `body`: what follows the length.
    pub fn read(body: &[u8]) -> Result<StartupPacket> {
        let mut reader = Reader(body);
        let opening = match reader.int32("version")? as u32 {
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
                    parameters.push((name.to_string(), reader.text("parameter's value")?.to_string()));
                }
                StartupPacket::Startup(Startup { minor_version: version as u16, parameters })
            }
            version => {
                let message = format!("version {} of PostgreSQL's protocol: only 3 is spoken", version >> 16);
                return Err(Error::new(code::NOT_SUPPORTED, message));
            }
        };
        reader.end(opening)
    }
}

/// The mechanism that a client has chosen, and its first message.
pub fn read_sasl_start(body: &[u8]) -> Result<(&str, &[u8])> {
    let mut reader = Reader(body);
    let start = (reader.name("mechanism")?, reader.value("first message")?.unwrap_or_default());
    reader.end(start)
}

impl<'a> Message<'a> {
    /// `body`: what follows the type byte and the length.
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
                formats: reader.formats("parameters' formats")?,
                values: reader.list("parameters", |reader| reader.value("parameter"))?,
                result_formats: reader.formats("columns' formats")?,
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
            b'd' | b'c' | b'f' => return Ok(Message::CopyData),
            _ => {
                let message = format!("a message of type {:?} is not taken", char::from(kind));
                return Err(Error::fatal(code::PROTOCOL_VIOLATION, message));
            }
        };
        reader.end(message)
    }
}
