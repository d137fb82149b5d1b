//! Field layouts and encodings of ISO 8583 messages.

/// The encoding of digits and binary data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// All fields are text. Bitmaps and binary fields are hexadecimal.
    Ascii,
    /// Digits are ASCII. Bitmaps and binary fields are raw bytes.
    Binary,
    /// Packed BCD with two digits per byte, including in the message type and length prefixes.
    Bcd,
}

/// The data type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Digits,
    /// A sign (`C` for credit, `D` for debit) followed by digits.
    Amount,
    /// Digits and separators.
    Track,
    Text,
    Bytes,
}

/// The data type and length of a field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) content: Content,
    /// The number of digits in the length prefix, or 0 for a fixed-length field.
    pub(crate) prefix: usize,
    pub(crate) length_max: usize,
}

/// The message layout of one card network.
#[derive(Debug)]
pub struct Dialect {
    pub(crate) encoding: Encoding,
    /// Indexed by field number minus one.
    pub(crate) layouts: Vec<Layout>,
}
