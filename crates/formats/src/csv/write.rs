//! Encodes a row as a CSV record.

use super::read::NULL_TEXT;
use crate::{
    cells::{Cell, Cells, Column},
    options::CsvOptions,
    text,
};

/// The number of bytes scanned at a time, which lets the compiler vectorize the scan.
const BLOCK: usize = 16;

/// A CSV record encoder.
#[derive(Clone, Debug)]
pub(crate) struct CsvWriter {
    options: CsvOptions,
    /// The bytes that require quoting, each repeated to fill a block.
    special: [[u8; BLOCK]; 4],
    null: Vec<u8>,
    /// Whether numbers and timestamps can always be written without quotes. This is false if all fields are
    /// quoted, the separator is a space or there is a custom NULL marker.
    has_bare_numbers: bool,
}

impl CsvWriter {
    pub(crate) fn new(options: &CsvOptions) -> CsvWriter {
        let special = [options.separator, options.quote, b'\n', b'\r'].map(|byte| [byte; BLOCK]);
        let null = options.null_text().as_bytes().to_vec();
        let has_bare_numbers = !options.quote_all && options.separator != b' ' && null.is_empty();
        CsvWriter { options: options.clone(), special, null, has_bare_numbers }
    }

    /// Appends one record. `cells` must be a row of the table that `columns` belong to.
    pub(crate) fn record(&self, columns: &[Column], mut cells: Cells<'_>, out: &mut Vec<u8>) {
        for (position, column) in columns.iter().enumerate() {
            if position > 0 {
                out.push(self.options.separator);
            }

            match cells.read(column) {
                Cell::Null => out.extend_from_slice(&self.null),
                Cell::Text(bytes) if self.options.quote_all || self.needs_quotes(bytes) => {
                    self.quoted(bytes, out)
                }
                Cell::Text(bytes) => out.extend_from_slice(bytes),
                Cell::Integer(number) if self.has_bare_numbers => text::put_integer(number, out),
                Cell::Timestamp(micros) if self.has_bare_numbers => text::put_timestamp(micros, out),
                cell if self.options.quote_all => {
                    out.push(self.options.quote);
                    put_bare(cell, out);
                    out.push(self.options.quote);
                }
                cell => {
                    let start = out.len();
                    put_bare(cell, out);
                    self.quote_if_ambiguous(start, out);
                }
            }
        }
    }

    /// Quotes the value written at `start` if it could be read as NULL or contain the separator. For example,
    /// timestamps contain a space, and an empty VARBINARY is written as an empty field.
    fn quote_if_ambiguous(&self, start: usize, out: &mut Vec<u8>) {
        let written = &out[start..];
        if written.is_empty() || self.options.separator == b' ' || written == self.null {
            let written = out.split_off(start);
            self.quoted(&written, out);
        }
    }

    /// Returns whether `text` must be quoted to round-trip.
    fn needs_quotes(&self, text: &[u8]) -> bool {
        text.first().is_none_or(|first| matches!(first, b' ' | b'\t'))
            || matches!(text.last(), Some(b' ' | b'\t'))
            || self.options.strict_quotes
            || self.is_null_text(text)
            || self.has_special(text)
    }

    /// Returns whether `text` equals a NULL marker. The length check rules out most strings cheaply.
    #[inline]
    fn is_null_text(&self, text: &[u8]) -> bool {
        text.len() <= self.null.len().max(NULL_TEXT.len()) && (text == self.null || text == NULL_TEXT)
    }

    /// Returns whether `text` contains a byte that requires quoting. Each block is scanned without branches,
    /// and the last block overlaps the previous one to cover the remainder.
    #[inline]
    fn has_special(&self, text: &[u8]) -> bool {
        if let Some(last) = text.last_chunk::<BLOCK>() {
            let (blocks, _) = text.as_chunks::<BLOCK>();
            return blocks.iter().any(|block| self.is_special_in(block)) || self.is_special_in(last);
        }

        let mut block = [0; BLOCK];
        if let Some(first) = text.first_chunk::<8>()
            && let Some(last) = text.last_chunk::<8>()
        {
            block[..8].copy_from_slice(first);
            block[8..].copy_from_slice(last);
        } else {
            return text.iter().any(|byte| self.special.iter().any(|special| special[0] == *byte));
        }

        self.is_special_in(&block)
    }

    #[inline(always)]
    fn is_special_in(&self, bytes: &[u8; BLOCK]) -> bool {
        let [separators, quotes, line_feeds, returns] = &self.special;
        let special = separators.iter().zip(quotes).zip(line_feeds.iter().zip(returns));
        bytes.iter().zip(special).fold(false, |found, (byte, ((separator, quote), (lf, cr)))| {
            found | (byte == separator) | (byte == quote) | (byte == lf) | (byte == cr)
        })
    }

    fn quoted(&self, text: &[u8], out: &mut Vec<u8>) {
        let quote = self.options.quote;
        let escape = self.options.escape.unwrap_or(quote);

        out.push(quote);
        for &byte in text {
            if byte == quote || byte == escape {
                out.push(escape);
            }
            out.push(byte);
        }
        out.push(quote);
    }
}

/// Appends a value without quotes. Appends nothing for NULL.
pub(crate) fn put_bare(cell: Cell<'_>, out: &mut Vec<u8>) {
    match cell {
        Cell::Null => {}
        Cell::Boolean(truth) => out.extend_from_slice(if truth { b"true" } else { b"false" }),
        Cell::Integer(number) => text::put_integer(number, out),
        Cell::Float(number) => text::put_float(number, out),
        Cell::Decimal(number) => text::put_decimal(number, out),
        Cell::Text(bytes) => out.extend_from_slice(bytes),
        Cell::Binary(bytes) => text::put_hex(bytes, out),
        Cell::Timestamp(micros) => text::put_timestamp(micros, out),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests every byte value at every position, for lengths up to several blocks.
    #[test]
    fn special_bytes_are_found_at_every_position() {
        let writer = CsvWriter::new(&CsvOptions { separator: b';', ..CsvOptions::default() });
        for length in 0..70 {
            let plain = vec![b'x'; length];
            assert!(!writer.has_special(&plain));

            for position in 0..length {
                for byte in 0..=255 {
                    let mut text = plain.clone();
                    text[position] = byte;
                    let expected = b";\"\r\n".contains(&byte);
                    assert_eq!(writer.has_special(&text), expected, "{byte} at {position} of {length}");
                }
            }
        }
    }
}
