//! Selects and validates the columns of uploaded list and label files, and batches their rows.

use crate::output::progress_bar;
use anyhow::{Context, Result, bail, ensure};
use csv::ByteRecord;
use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
};
use tollgate_formats::csv::{Record, Records, first_record, skip_byte_order_mark};

/// Lines per request. For a list, each request is one transaction that blocks all partitions.
const BATCH_LINES: usize = 400;

const SEPARATORS: [u8; 3] = *b",;\t";

/// The selected fields of a line.
type Line = Vec<String>;

/// The columns to select. Only these must be valid UTF-8.
pub enum Columns {
    First,
    /// Exactly two columns: ID and label. Files with more columns are rejected, because guessing the label
    /// column could select an amount instead.
    IdAndLabel,
    /// Columns selected by their names in the header.
    Headings(Vec<String>),
}

impl Columns {
    /// Returns the first separator that appears in the file. If that separator does not split the header into
    /// the requested column names but another supported separator does, returns the other separator.
    fn separator(&self, beginning: &[u8]) -> u8 {
        let first = first_separator(beginning);
        let fits =
            |separator: &u8| self.indexes(first_record(beginning, *separator).as_byte_record()).is_ok();

        match self {
            Columns::Headings(_) => [first].into_iter().chain(SEPARATORS).find(fits).unwrap_or(first),
            Columns::First | Columns::IdAndLabel => first,
        }
    }

    fn indexes(&self, first_line: &ByteRecord) -> Result<Vec<usize>> {
        let index_of = |heading: &String| {
            let found = first_line.iter().position(|known| known.trim_ascii() == heading.as_bytes());
            let known = || first_line.iter().take(20).map(String::from_utf8_lossy).collect::<Vec<_>>();
            found.with_context(|| format!("the header has no column {heading}; it begins with {:?}", known()))
        };

        match self {
            Columns::First => Ok(vec![0]),
            Columns::IdAndLabel => {
                ensure!(
                    first_line.len() == 2 || first_line.is_empty(),
                    "expected exactly two columns, ID and label; use --as to apply one label to all \
                     events, or select the columns with --id-column and --label-column"
                );
                Ok(vec![0, 1])
            }
            Columns::Headings(headings) => headings.iter().map(index_of).collect(),
        }
    }
}

/// Calls `send` with batches of lines and shows a progress bar.
pub fn send_in_batches(
    path: &Path,
    columns: &Columns,
    send: &mut dyn FnMut(&[Line]) -> Result<()>,
) -> Result<()> {
    let file = File::open(path).with_context(|| format!("{} could not be read", path.display()))?;
    let bar = progress_bar();
    let mut sent = 0;
    bar.set_length(file.metadata()?.len());

    let outcome = read(BufReader::new(bar.wrap_read(file)), columns, |lines| {
        send(lines)?;
        sent += lines.len();
        Ok(())
    });
    outcome.with_context(|| match sent {
        0 => path.display().to_string(),
        _ => format!(
            "at least {sent} lines of {} were uploaded; it is safe to upload the file again",
            path.display()
        ),
    })
}

/// Sends the lines in batches.
fn read(
    mut file: impl BufRead,
    columns: &Columns,
    mut send: impl FnMut(&[Line]) -> Result<()>,
) -> Result<()> {
    let has_headings = matches!(columns, Columns::Headings(_));
    skip_byte_order_mark(&mut file)?;
    let separator = columns.separator(file.fill_buf()?);
    let mut reader = Records::new(file, separator);

    let first = next_line(&mut reader)?.unwrap_or_default();
    let indexes = columns.indexes(&first.fields)?;
    let width = first.fields.len();
    let mut batch = Vec::new();

    let rest = std::iter::from_fn(|| next_line(&mut reader).transpose());
    let mut records = std::iter::once(Ok(first)).chain(rest).skip(usize::from(has_headings)).peekable();
    while let Some(record) = records.next() {
        let Record { line: number, fields: record, .. } = record?;
        let line_context = || format!("line {number}");
        if record.as_slice().trim_ascii().is_empty() {
            continue;
        }
        ensure!(
            !has_headings || record.len() >= width || records.peek().is_some(),
            "line {number}: the last line has fewer columns than the header; remove it if it is a total, or \
             check whether the file is truncated"
        );

        let line = cells(&record, &indexes, width).with_context(line_context)?;
        if matches!(columns, Columns::IdAndLabel) {
            check_label(&line[1]).with_context(line_context)?;
        }

        batch.push(line);
        if batch.len() == BATCH_LINES {
            send(&std::mem::take(&mut batch))?;
        }
    }

    if !batch.is_empty() {
        send(&batch)?;
    }

    Ok(())
}

/// Rejects labels that look like amounts. A single digit is allowed, because public datasets use 0 and 1 as
/// labels.
fn check_label(label: &str) -> Result<()> {
    ensure!(
        label.matches(char::is_numeric).count() < 2 || label.contains(char::is_alphabetic),
        "{label} looks like an amount; use --as to apply one label to all events, or select the columns \
         with --id-column and --label-column"
    );
    Ok(())
}

/// Returns the next well-formed record. Line breaks in quoted fields are rejected, because two stray quotes
/// would hide the rows between them.
fn next_line(reader: &mut Records<impl BufRead>) -> Result<Option<Record<ByteRecord>>> {
    let Some(record) = reader.next_raw_record()? else { return Ok(None) };
    let line = record.line;
    let is_one_line = !record.fields.as_slice().iter().any(|byte| b"\r\n".contains(byte));
    ensure!(
        is_one_line,
        "line {line}: quoted field is not closed on the same line; close or remove the quote"
    );

    if let Some((field, reason)) = &record.malformed {
        bail!("line {line}: column {}: {reason}", field + 1);
    }

    Ok(Some(record))
}

fn cells(record: &ByteRecord, indexes: &[usize], width: usize) -> Result<Line> {
    ensure!(record.len() == width, "found {} columns, but the first line has {width}", record.len());

    let cell = |index: &usize| {
        let text = str::from_utf8(&record[*index]).ok();
        let column = index + 1;

        // ASCII text saved as UTF-16 passes UTF-8 validation, so check for its NUL bytes.
        let text = text
            .filter(|text| !text.contains('\0'))
            .with_context(|| format!("column {column} is not UTF-8: save the file in that encoding"))?;

        // Concatenated files can have a byte order mark in the middle.
        let value = text.trim_start_matches('\u{feff}').trim();
        ensure!(
            text.starts_with('"') || !value.starts_with('"'),
            "column {column} has a space before its opening quote; remove the space"
        );
        Ok(value.to_string())
    };

    indexes.iter().map(cell).collect()
}

/// Returns the first unquoted comma, semicolon or tab. Locales with a decimal comma use semicolons.
fn first_separator(beginning: &[u8]) -> u8 {
    let mut is_quoted = false;
    let mut outside_quotes = beginning.iter().copied().filter(|byte| {
        is_quoted ^= *byte == b'"';
        !is_quoted
    });
    outside_quotes.find(|byte| SEPARATORS.contains(byte)).unwrap_or(b',')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lines that would be sent, or the error message.
    fn sent(file: &[u8], columns: &Columns) -> String {
        let mut all = Vec::new();
        let outcome = read(file, columns, |lines| {
            all.extend(lines.iter().map(|line| line.join("=")));
            Ok(())
        });

        match outcome {
            Ok(()) => all.join(" "),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn bank_files_are_parsed_correctly_or_rejected() {
        let named = &Columns::Headings(vec!["Ref".to_string(), "Kind".to_string()]);
        assert_eq!(sent(b"Kind;Name;Ref\r\nfraud;M\xFCller;j1\r\n;\"a;b\";j2\r\n", named), "j1=fraud j2=");
        assert_eq!(sent(b"j1, fraud\nj2,", &Columns::IdAndLabel), "j1=fraud j2=");
        assert_eq!(sent("\nk1;x\n;\n \n\u{feff}k2;y\n".as_bytes(), &Columns::First), "k1 k2");
        assert_eq!(sent(b"Sum, EUR;Ref;Kind\n1,5;j1;fraud", named), "j1=fraud");
        assert_eq!(sent("\u{feff}\"Ref\",Kind\nj1,x".as_bytes(), named), "j1=x");
        assert_eq!(sent(b"", &Columns::IdAndLabel), "");
        assert_eq!(sent(&b"j,1\n".repeat(801), &Columns::First).matches('j').count(), 801);

        for (file, columns, error) in [
            (&b"j1,6000.00,EUR\n"[..], &Columns::IdAndLabel, "expected exactly two columns"),
            (b"j1;60,00\n", &Columns::IdAndLabel, "line 1: 60,00 looks like an amount"),
            (b"id,amount\nj1,1\nj2,$60\n", &Columns::IdAndLabel, "line 3: $60 looks like an amount"),
            (b"Ref,Kind\nj1,\"Bob\nj2,x\n", named, "line 2: quoted field"),
            (b"Ref,Kind\n\"j1,x\nj2,x\n", named, "line 2: quoted field"),
            (b"Ref,Kind,\"Name\nj1,x,y\n", named, "line 1: quoted field"),
            (b"j1,x\nj2,\"\nj3,y\n", &Columns::First, "line 2: quoted field"),
            (b"Ref,Kind\nj1,x\nj2", named, "line 3: the last line has fewer columns"),
            (b"Ref,Kind\nj1\nj2,x\n", named, "line 2: found 1 columns"),
            (b"j1\nj\xFC\n", &Columns::First, "line 2: column 1 is not UTF-8"),
            (b"j\0k\0", &Columns::First, "line 1: column 1 is not UTF-8"),
            (b"u1,why\nu2\n", &Columns::First, "line 2: found 1 columns"),
            (b"d1\nd2;stolen\n", &Columns::First, "line 2: found 2 columns"),
            (b"j1, \"fraud\"", &Columns::IdAndLabel, "line 1: column 2 has a space"),
            (b"j1\n\n\"j\"2\n", &Columns::First, "line 3: column 1: unexpected text"),
            (b"\"j1\nj2\"\n", &Columns::First, "line 1: quoted field"),
            (b"Ref\nj1\n", named, "the header has no column Kind"),
        ] {
            assert!(sent(file, columns).starts_with(error), "{error}: {}", sent(file, columns));
        }
    }
}
