//! Converts the text of an event file to UTF-8.

use crate::output::print_warning;
use anyhow::Context;
use encoding_rs::{Decoder, Encoding, UTF_8, WINDOWS_1252};
use std::{
    io::{self, BufRead, Cursor, Read},
    sync::Once,
};

/// A character encoding, such as Windows-1252.
pub type TextEncoding = &'static Encoding;

/// Parses the value of `--encoding`.
pub fn parse(label: &str) -> anyhow::Result<TextEncoding> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .context("expected an encoding such as utf-8, utf-16le, windows-1250 or shift_jis")
}

enum State {
    /// All bytes so far are ASCII, which is the same in UTF-8 and Windows-1252.
    Undecided,
    /// The bytes pass unchanged, so that the CSV reader rejects the rows with invalid ones.
    Utf8,
    Converting(Decoder),
    Ended,
}

/// A reader of UTF-8. Unless the encoding is given, a byte order mark or the first non-ASCII text decides it.
pub(crate) struct Utf8Reader<R> {
    input: R,
    state: State,
    converted: Cursor<String>,
}

impl<R: BufRead> Utf8Reader<R> {
    pub(crate) fn new(mut input: R, encoding: Option<TextEncoding>) -> io::Result<Utf8Reader<R>> {
        let marked = Encoding::for_bom(input.fill_buf()?).map(|(encoding, _)| encoding);
        let state = match marked.or(encoding) {
            None => State::Undecided,
            Some(encoding) if encoding == UTF_8 => State::Utf8,
            Some(encoding) => State::Converting(encoding.new_decoder()),
        };
        Ok(Utf8Reader { input, state, converted: Cursor::default() })
    }
}

/// Decides the encoding of bytes that start with a non-ASCII one.
fn detect(bytes: &[u8]) -> State {
    if str::from_utf8(bytes).err().is_none_or(|error| error.valid_up_to() > 0 || error.error_len().is_none())
    {
        return State::Utf8;
    }

    // A command can read its file several times.
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        print_warning(
            "the file is not UTF-8, so it is read as Windows-1252; to change that, pass --encoding",
        );
    });
    State::Converting(WINDOWS_1252.new_decoder_without_bom_handling())
}

impl<R: BufRead> Read for Utf8Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.converted.fill_buf()?.is_empty() {
            let bytes = self.input.fill_buf()?;
            match &mut self.state {
                State::Utf8 => return self.input.read(out),
                State::Ended => return Ok(0),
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
                            "it is not valid {name}; pass another --encoding"
                        )));
                    }

                    if bytes.is_empty() {
                        self.state = State::Ended;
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
            let reader = Utf8Reader::new(input, label.map(|label| parse(label).unwrap())).unwrap();
            assert_eq!(io::read_to_string(reader).unwrap(), expected);
        }
    }
}
