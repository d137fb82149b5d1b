//! The text, CSV and binary formats of COPY: their options, and the encoding and decoding of rows.

mod decoder;
mod options;

pub(crate) use decoder::Decoder;
pub(crate) use options::column_list;

use crate::{message::Format, value};
use tollgate_sql::{Column, Datum, SqlType, postgres::TimeZone};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CopyFormat {
    #[default]
    Text,
    Csv,
    Binary,
}

/// Options of a COPY statement. `None` selects the format's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyOptions {
    pub(crate) format: CopyFormat,
    pub(crate) has_header: bool,
    /// Whether the header must list the column names (HEADER MATCH).
    matches_header: bool,
    pub(crate) delimiter: Option<u8>,
    pub(crate) null: Option<String>,
    pub(crate) quote: Option<u8>,
    pub(crate) escape: Option<u8>,
    pub(crate) quotes_all: bool,
    force_null: Vec<String>,
    force_not_null: Vec<String>,
}

/// Header of the binary format: the signature, zero flags and an empty header extension.
pub(crate) const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
pub(crate) const BINARY_TRAILER: &[u8] = b"\xff\xff";

impl CopyOptions {
    fn delimiter(&self) -> u8 {
        self.delimiter.unwrap_or(if self.format == CopyFormat::Csv { b',' } else { b'\t' })
    }

    fn null(&self) -> &[u8] {
        self.null.as_deref().unwrap_or(if self.format == CopyFormat::Csv { "" } else { "\\N" }).as_bytes()
    }

    fn quote(&self) -> u8 {
        self.quote.unwrap_or(b'"')
    }

    fn escape(&self) -> u8 {
        self.escape.unwrap_or(self.quote())
    }

    pub(crate) fn write_header(&self, out: &mut Vec<u8>, columns: &[Column]) {
        let names: Vec<Datum> = columns.iter().map(|column| Datum::text(&column.name)).collect();
        self.write_line(out, names.iter().map(|name| (name, SqlType::Text)), &TimeZone::UTC);
    }

    pub(crate) fn write_row(&self, out: &mut Vec<u8>, row: &[Datum], columns: &[Column], zone: &TimeZone) {
        let cells = row.iter().zip(columns.iter().map(|column| column.sql_type));
        if self.format != CopyFormat::Binary {
            self.write_line(out, cells, zone);
            return;
        }

        out.extend((row.len() as u16).to_be_bytes());
        for (datum, sql_type) in cells {
            value::write(out, datum, sql_type, Format::Binary, zone);
        }
    }

    fn write_line<'a>(
        &self,
        out: &mut Vec<u8>,
        cells: impl Iterator<Item = (&'a Datum, SqlType)>,
        zone: &TimeZone,
    ) {
        let is_csv = self.format == CopyFormat::Csv;
        let delimiter = self.delimiter();
        let null = self.null();
        let mut text = Vec::new();

        for (position, (datum, sql_type)) in cells.enumerate() {
            if position > 0 {
                out.push(delimiter);
            }

            text.clear();
            value::write_text(&mut text, datum, sql_type, zone);
            if datum.is_null() {
                out.extend(null);
            } else if is_csv {
                self.write_csv(out, &text, delimiter, null);
            } else {
                write_escaped(out, &text, delimiter);
            }
        }

        out.push(b'\n');
    }

    fn write_csv(&self, out: &mut Vec<u8>, text: &[u8], delimiter: u8, null: &[u8]) {
        let quote = self.quote();
        let escape = self.escape();
        let is_special = |byte: &u8| [delimiter, quote, b'\n', b'\r'].contains(byte);

        // `\.` must be quoted, because COPY FROM treats it as the end-of-data marker.
        if !self.quotes_all && text != null && text != b"\\." && !text.iter().any(is_special) {
            out.extend(text);
            return;
        }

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

fn write_escaped(out: &mut Vec<u8>, text: &[u8], delimiter: u8) {
    for &byte in text {
        match byte {
            8..=13 => out.extend([b'\\', b"btnvfr"[usize::from(byte - 8)]]),
            _ if byte == b'\\' || byte == delimiter => out.extend([b'\\', byte]),
            _ => out.push(byte),
        }
    }
}
