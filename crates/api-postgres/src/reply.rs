//! Encodes server messages of the PostgreSQL protocol.

use crate::{
    error::{Code, Error},
    message::{CancelKey, Format, Formats},
};

/// A buffer of encoded messages waiting to be sent.
#[derive(Default)]
pub(crate) struct Replies(pub(crate) Vec<u8>);

/// A column in a `RowDescription` message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    /// Size of the type, or -1 if it is variable.
    pub(crate) type_bytes: i16,
    /// Type modifier, or -1 if there is none.
    pub(crate) type_modifier: i32,
}

/// A message without a body.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Signal {
    ParseComplete = b'1',
    BindComplete = b'2',
    CloseComplete = b'3',
    CopyDone = b'c',
    EmptyQuery = b'I',
    NoData = b'n',
    PortalSuspended = b's',
}

/// The subtype of an Authentication message.
#[derive(Clone, Copy)]
pub(crate) enum Authentication {
    Done = 0,
    Mechanisms = 10,
    Challenge = 11,
    ServerProof = 12,
}

/// Writes length-prefixed bytes. `prefix_bytes` is 4 if the length includes itself, otherwise 0.
pub(crate) fn with_length(out: &mut Vec<u8>, prefix_bytes: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    write(out);
    let length = (out.len() - start - 4 + prefix_bytes) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Writes a NUL-terminated string, dropping any embedded NUL bytes.
fn text(out: &mut Vec<u8>, text: &str) {
    out.extend(text.bytes().filter(|&byte| byte != 0));
    out.push(0);
}

impl Replies {
    pub(crate) fn message(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
        self.0.push(kind);
        with_length(&mut self.0, 4, write);
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.message(signal as u8, |_| {});
    }

    pub(crate) fn authentication(&mut self, step: Authentication, bytes: &[u8]) {
        self.message(b'R', |out| {
            out.extend((step as i32).to_be_bytes());
            out.extend(bytes);
        });
    }

    /// Writes `NegotiateProtocolVersion`, which selects version 3.0 and lists the unrecognized options.
    pub(crate) fn negotiate_protocol_version(&mut self, options: &[&str]) {
        self.message(b'v', |out| {
            out.extend((3_i32 << 16).to_be_bytes());
            out.extend((options.len() as i32).to_be_bytes());
            for option in options {
                text(out, option);
            }
        });
    }

    pub(crate) fn cancel_key(&mut self, key: CancelKey) {
        self.message(b'K', |out| out.extend([key.process, key.secret].map(i32::to_be_bytes).as_flattened()));
    }

    pub(crate) fn setting(&mut self, name: &str, value: &str) {
        self.message(b'S', |out| {
            text(out, name);
            text(out, value);
        });
    }

    pub(crate) fn ready(&mut self, transaction_status: u8) {
        self.message(b'Z', |out| out.push(transaction_status));
    }

    pub(crate) fn complete(&mut self, tag: &str) {
        self.message(b'C', |out| text(out, tag));
    }

    pub(crate) fn parameter_types(&mut self, types: &[u32]) {
        self.message(b't', |out| {
            out.extend((types.len() as u16).to_be_bytes());
            out.extend(types.iter().flat_map(|oid| oid.to_be_bytes()));
        });
    }

    pub(crate) fn fields(&mut self, fields: &[Field], formats: &Formats) {
        self.message(b'T', |out| {
            out.extend((fields.len() as u16).to_be_bytes());
            for (position, field) in fields.iter().enumerate() {
                text(out, &field.name);
                // The source table OID and column number are not reported.
                out.extend([0; 6]);
                out.extend(field.type_oid.to_be_bytes());
                out.extend(field.type_bytes.to_be_bytes());
                out.extend(field.type_modifier.to_be_bytes());
                out.extend((formats.get(position) as i16).to_be_bytes());
            }
        });
    }

    /// Writes `CopyInResponse` (`G`) or `CopyOutResponse` (`H`).
    pub(crate) fn copy_response(&mut self, kind: u8, format: Format, columns: usize) {
        self.message(kind, |out| {
            out.push(format as u8);
            out.extend((columns as u16).to_be_bytes());
            for _ in 0..columns {
                out.extend((format as i16).to_be_bytes());
            }
        });
    }

    pub(crate) fn error(&mut self, error: &Error) {
        let severity = if error.is_fatal { "FATAL" } else { "ERROR" };
        self.report(b'E', severity, error);
    }

    pub(crate) fn warning(&mut self, code: Code, message: &str) {
        self.notice("WARNING", &Error::new(code, message));
    }

    pub(crate) fn notice(&mut self, severity: &str, contents: &Error) {
        self.report(b'N', severity, contents);
    }

    fn report(&mut self, kind: u8, severity: &str, error: &Error) {
        let position = error.position.map(|position| position.to_string());
        let fields = [(b'S', severity), (b'V', severity), (b'C', &error.code), (b'M', &error.message)];
        let fields =
            fields.into_iter().chain(error.fields.iter().map(|(field, text)| (*field, text.as_str())));

        self.message(kind, |out| {
            for (field, value) in fields.chain(position.as_deref().map(|digits| (b'P', digits))) {
                out.push(field);
                text(out, &tollgate_schema::redact::text(value));
            }
            out.push(0);
        });
    }
}
