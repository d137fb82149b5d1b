//! Converts the text of an event file to UTF-8.

use encoding_rs::{Decoder, Encoding, UTF_8, WINDOWS_1252};
use serde::{Deserialize, Serialize};
use std::{
    io::{self, BufRead, Cursor, Read},
    str::FromStr,
};

/// A character encoding, such as Shift JIS.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TextEncoding(&'static Encoding);

impl TextEncoding {
    pub const UTF_8: TextEncoding = TextEncoding(UTF_8);
    /// The encoding that is assumed for a file that is not UTF-8 and has no byte order mark.
    pub const WINDOWS_1252: TextEncoding = TextEncoding(WINDOWS_1252);

    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// Returns the encoding that a byte order mark at the start of `bytes` declares.
    pub(super) fn from_mark(bytes: &[u8]) -> Option<TextEncoding> {
        Encoding::for_bom(bytes).map(|(encoding, _)| TextEncoding(encoding))
    }
}

impl FromStr for TextEncoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<TextEncoding, &'static str> {
        let encoding = Encoding::for_label_no_replacement(label.as_bytes());
        encoding
            .map(TextEncoding)
            .ok_or("expected an encoding such as utf-8, utf-16le, windows-1250 or shift_jis")
    }
}

impl TryFrom<String> for TextEncoding {
    type Error = &'static str;

    fn try_from(label: String) -> Result<TextEncoding, &'static str> {
        label.parse()
    }
}

impl From<TextEncoding> for String {
    fn from(encoding: TextEncoding) -> String {
        encoding.name().to_owned()
    }
}

enum State {
    /// All bytes so far are ASCII, which is the same in UTF-8 and Windows-1252.
    Undecided,
    /// The bytes pass unchanged, so that the CSV reader rejects the rows with invalid ones.
    Utf8,
    Converting(Decoder),
    Ended(TextEncoding),
}

/// A reader of UTF-8. Unless the encoding is given, a byte order mark or the first non-ASCII text decides it.
pub(super) struct Utf8Reader<R> {
    input: R,
    state: State,
    converted: Cursor<String>,
}

impl<R: BufRead> Utf8Reader<R> {
    pub(super) fn new(mut input: R, encoding: Option<TextEncoding>) -> io::Result<Utf8Reader<R>> {
        let marked = Encoding::for_bom(input.fill_buf()?);
        input.consume(marked.map_or(0, |(_, length)| length));

        let state = match marked.map(|(encoding, _)| TextEncoding(encoding)).or(encoding) {
            None => State::Undecided,
            Some(encoding) if encoding == TextEncoding::UTF_8 => State::Utf8,
            Some(encoding) => State::Converting(encoding.0.new_decoder_without_bom_handling()),
        };
        Ok(Utf8Reader { input, state, converted: Cursor::default() })
    }

    /// Returns the encoding, once it is decided.
    pub(super) fn encoding(&self) -> Option<TextEncoding> {
        match &self.state {
            State::Undecided => None,
            State::Utf8 => Some(TextEncoding::UTF_8),
            State::Converting(decoder) => Some(TextEncoding(decoder.encoding())),
            State::Ended(encoding) => Some(*encoding),
        }
    }

    /// Reads until the encoding is decided. Returns `None` if all text is ASCII.
    pub(super) fn final_encoding(mut self) -> io::Result<Option<TextEncoding>> {
        while self.encoding().is_none() && self.read(&mut [0; 4096])? > 0 {}
        Ok(self.encoding())
    }
}

/// Decides the encoding of bytes that start with a non-ASCII one.
fn detect(bytes: &[u8]) -> State {
    if str::from_utf8(bytes).err().is_none_or(|error| error.valid_up_to() > 0 || error.error_len().is_none())
    {
        return State::Utf8;
    }

    State::Converting(WINDOWS_1252.new_decoder_without_bom_handling())
}

impl<R: BufRead> Read for Utf8Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.converted.fill_buf()?.is_empty() {
            let bytes = self.input.fill_buf()?;
            match &mut self.state {
                State::Utf8 => return self.input.read(out),
                State::Ended(_) => return Ok(0),
                State::Undecided => match Encoding::ascii_valid_up_to(&bytes[..bytes.len().min(out.len())]) {
                    0 if !bytes.is_empty() && !out.is_empty() => self.state = detect(bytes),
                    ascii => return self.input.read(&mut out[..ascii]),
                },
                State::Converting(decoder) => {
                    let capacity = decoder.max_utf8_buffer_length(bytes.len()).expect("the buffer is small");
                    let mut text = String::with_capacity(capacity);
                    let (_, read, is_invalid) = decoder.decode_to_string(bytes, &mut text, bytes.is_empty());
                    if is_invalid {
                        let name = decoder.encoding().name();
                        return Err(io::Error::other(format!(
                            "it is not valid {name}; specify another encoding"
                        )));
                    }

                    if bytes.is_empty() {
                        self.state = State::Ended(TextEncoding(decoder.encoding()));
                    }
                    self.input.consume(read);
                    self.converted = Cursor::new(text);
                }
            }
        }

        self.converted.read(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_or_obeys_the_encoding() {
        for (bytes, label, expected) in [
            (&b"plain"[..], None, "plain"),
            ("a,Café €".as_bytes(), None, "a,Café €"),
            (b"a long start,Caf\xe9 \x80", None, "a long start,Café €"),
            (b"\xff\xfea\0\xe9\0", None, "aé"),
            (b"\x93\x8c\x8b\x9e", Some("shift_jis"), "東京"),
        ] {
            let input = io::BufReader::with_capacity(7, bytes);
            let reader = Utf8Reader::new(input, label.map(|label| label.parse().unwrap())).unwrap();
            assert_eq!(io::read_to_string(reader).unwrap(), expected);
        }
    }
}
