//! Field layouts and encodings of ISO 8583 messages.

/// The encoding of digits and binary data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Everything is text; bitmaps and other bytes are hexadecimal.
    Ascii,
    /// Digits are text, bytes are bytes.
    Binary,
    /// Two digits are one byte, also in the type and in lengths.
    Bcd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Digits,
    /// C or D, then digits.
    Amount,
    /// Digits and separators.
    Track,
    Text,
    Bytes,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) content: Content,
    /// Digits of the length in front; none if the length is fixed.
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
