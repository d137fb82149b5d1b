//! Selects and validates the columns of uploaded list and label files, and batches their rows.

use super::api::progress_bar;
use crate::cli::csv_reader::{self, Record, Records};
use anyhow::{Context, Result, bail, ensure};
use csv::ByteRecord;
use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
};

/// Lines of one request. For a list that is one transaction, which all partitions wait for.
const LINES_AT_ONCE: usize = 400;

const SEPARATORS: [u8; 3] = *b",;\t";

/// The cells that are wanted of a line.
type Line = Vec<String>;

/// Which cells are wanted. Only they have to be UTF-8.
pub(super) enum Columns {
    First,
    /// The file has these two and no others: a guess would take an amount for a label.
    IdAndLabel,
    /// The first line names the columns.
    Headings(Vec<String>),
}

impl Columns {
    /// The [`first_separator`], unless the wanted headings are only found by another.
    fn separator(&self, beginning: &[u8]) -> u8 {
        let first = first_separator(beginning);
        let fits = |separator: &u8| {
            self.places(csv_reader::first_of(beginning, *separator).as_byte_record()).is_ok()
        };
        match self {
            Columns::Headings(_) => [first].into_iter().chain(SEPARATORS).find(fits).unwrap_or(first),
            Columns::First | Columns::IdAndLabel => first,
        }
    }

    fn places(&self, first_line: &ByteRecord) -> Result<Vec<usize>> {
        let place = |heading: &String| {
            let found = first_line.iter().position(|known| known.trim_ascii() == heading.as_bytes());
            let known = || first_line.iter().take(20).map(String::from_utf8_lossy).collect::<Vec<_>>();
            found.with_context(|| format!("the first line has no {heading}; it begins with {:?}", known()))
        };
        match self {
            Columns::First => Ok(vec![0]),
            Columns::IdAndLabel => {
                ensure!(
                    first_line.len() == 2 || first_line.is_empty(),
                    "a line is not just an id and a label: give all one label with --as, or name the \
                     columns with --ids and --labels"
                );
                Ok(vec![0, 1])
            }
            Columns::Headings(headings) => headings.iter().map(place).collect(),
        }
    }
}

/// Calls `send` with some lines at a time, and shows the progress.
pub(super) fn in_pieces(
    path: &Path,
    columns: &Columns,
    mut send: impl FnMut(&[Line]) -> Result<()>,
) -> Result<()> {
    let file = File::open(path).with_context(|| format!("{} could not be read", path.display()))?;
    let (bar, mut sent) = (progress_bar(), 0);
    bar.set_length(file.metadata()?.len());
    let outcome = read(BufReader::new(bar.wrap_read(file)), columns, |lines| {
        send(lines).inspect(|()| sent += lines.len())
    });
    let has_footer = outcome.with_context(|| match sent {
        0 => path.display().to_string(),
        _ => format!("at least {sent} lines of {} are in, and it is safe to send it again", path.display()),
    })?;
    if has_footer {
        bar.suspend(|| {
            eprintln!("warning: the last line has fewer columns than the others, and is left out")
        });
    }
    Ok(())
}

/// Answers whether the last line is left out for being short, as the total of a table with headings is.
fn read(
    mut file: impl BufRead,
    columns: &Columns,
    mut send: impl FnMut(&[Line]) -> Result<()>,
) -> Result<bool> {
    let has_headings = matches!(columns, Columns::Headings(_));
    csv_reader::skip_byte_order_mark(&mut file)?;
    let separator = columns.separator(file.fill_buf()?);
    let mut reader = Records::new(file, separator);
    let first = next_line(&mut reader)?.unwrap_or_default();
    let (places, width) = (columns.places(&first.fields)?, first.fields.len());
    let (mut piece, mut has_footer) = (Vec::new(), false);
    let rest = std::iter::from_fn(|| next_line(&mut reader).transpose());
    let mut records = std::iter::once(Ok(first)).chain(rest).skip(usize::from(has_headings)).peekable();
    while let Some(record) = records.next() {
        let Record { line: number, fields: record, .. } = record?;
        let place = || format!("line {number}");
        if record.as_slice().trim_ascii().is_empty() {
            continue;
        }
        if has_headings && record.len() < width && records.peek().is_none() {
            has_footer = true;
            break;
        }
        let line = cells(&record, &places, width).with_context(place)?;
        if matches!(columns, Columns::IdAndLabel) {
            check_label(&line[1]).with_context(place)?;
        }
        piece.push(line);
        if piece.len() == LINES_AT_ONCE {
            send(&std::mem::take(&mut piece))?;
        }
    }
    if !piece.is_empty() {
        send(&piece)?;
    }
    Ok(has_footer)
}

/// For a column that nobody has named. A single digit is a label, as the 0 and 1 of published data are.
fn check_label(label: &str) -> Result<()> {
    ensure!(
        label.matches(char::is_numeric).count() < 2 || label.contains(char::is_alphabetic),
        "{label} looks like an amount: give all one label with --as, or name the columns with --ids and \
         --labels"
    );
    Ok(())
}

/// Returns the next well-formed record. Line breaks in quoted fields are rejected, because two stray quotes
/// would hide the rows between them.
fn next_line(reader: &mut Records<impl BufRead>) -> Result<Option<Record<ByteRecord>>> {
    let Some(record) = reader.next_raw_record()? else { return Ok(None) };
    let line = record.line;
    let is_one_line = !record.fields.as_slice().iter().any(|byte| b"\r\n".contains(byte));
    ensure!(is_one_line, "line {line}: a quote is not closed on its line: close it, or take it out");
    if let Some((field, reason)) = &record.wrong {
        bail!("line {line}: column {}: {reason}", field + 1);
    }
    Ok(Some(record))
}

fn cells(record: &ByteRecord, places: &[usize], width: usize) -> Result<Line> {
    ensure!(record.len() == width, "it has {} columns, and the first line has {width}", record.len());
    let cell = |place: &usize| {
        let (text, column) = (str::from_utf8(&record[*place]).ok(), place + 1);
        // ASCII that is saved as UTF-16 is valid UTF-8, with a NUL beside each letter.
        let text = text
            .filter(|text| !text.contains('\0'))
            .with_context(|| format!("column {column} is not UTF-8: save the file in that encoding"))?;
        // Files that were joined have a byte order mark in the middle.
        let value = text.trim_start_matches('\u{feff}').trim();
        ensure!(
            text.starts_with('"') || !value.starts_with('"'),
            "column {column} has a space before its quote: take it out"
        );
        Ok(value.to_string())
    };
    places.iter().map(cell).collect()
}

/// What stands between the columns of a file that begins so: its first comma, semicolon or tab. Where numbers
/// have a decimal comma, banks write semicolons.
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

    /// The lines that are sent, with `…` for one that is left out; or the error.
    fn sent(file: &[u8], columns: &Columns) -> String {
        let mut all = Vec::new();
        let outcome = read(file, columns, |lines| {
            all.extend(lines.iter().map(|line| line.join("=")));
            Ok(())
        });
        outcome.map_or_else(
            |error| format!("{error:#}"),
            |has_footer| all.join(" ") + if has_footer { "…" } else { "" },
        )
    }

    #[test]
    fn a_file_of_a_bank_is_read_or_refused_but_never_misread() {
        let named = &Columns::Headings(vec!["Ref".to_string(), "Kind".to_string()]);
        assert_eq!(
            sent(b"Kind;Name;Ref\r\nfraud;M\xFCller;j1\r\n;\"a;b\";j2\r\nTotal;2\r\n", named),
            "j1=fraud j2=…"
        );
        assert_eq!(sent(b"j1, fraud\nj2,", &Columns::IdAndLabel), "j1=fraud j2=");
        assert_eq!(sent("\nk1;x\n;\n \n\u{feff}k2;y\n".as_bytes(), &Columns::First), "k1 k2");
        assert_eq!(sent(b"Sum, EUR;Ref;Kind\n1,5;j1;fraud", named), "j1=fraud");
        assert_eq!(sent("\u{feff}\"Ref\",Kind\nj1,x".as_bytes(), named), "j1=x");
        assert_eq!(sent(b"", &Columns::IdAndLabel), "");
        assert_eq!(sent(&b"j,1\n".repeat(801), &Columns::First).matches('j').count(), 801);
        for (file, columns, error) in [
            (&b"j1,6000.00,EUR\n"[..], &Columns::IdAndLabel, "a line is not just an id and a label"),
            (b"j1;60,00\n", &Columns::IdAndLabel, "line 1: 60,00 looks like an amount"),
            (b"id,amount\nj1,1\nj2,$60\n", &Columns::IdAndLabel, "line 3: $60 looks like an amount"),
            (b"Ref,Kind\nj1,\"Bob\nj2,x\n", named, "line 2: a quote"),
            (b"Ref,Kind\n\"j1,x\nj2,x\n", named, "line 2: a quote"),
            (b"Ref,Kind,\"Name\nj1,x,y\n", named, "line 1: a quote"),
            (b"j1,x\nj2,\"\nj3,y\n", &Columns::First, "line 2: a quote"),
            (b"Ref,Kind\nj1\nj2,x\n", named, "line 2: it has 1 columns"),
            (b"j1\nj\xFC\n", &Columns::First, "line 2: column 1 is not UTF-8"),
            (b"j\0k\0", &Columns::First, "line 1: column 1 is not UTF-8"),
            (b"u1,why\nu2\n", &Columns::First, "line 2: it has 1 columns"),
            (b"d1\nd2;stolen\n", &Columns::First, "line 2: it has 2 columns"),
            (b"j1, \"fraud\"", &Columns::IdAndLabel, "line 1: column 2 has a space"),
            (b"j1\n\n\"j\"2\n", &Columns::First, "line 3: column 1: text follows"),
            (b"\"j1\nj2\"\n", &Columns::First, "line 1: a quote"),
            (b"Ref\nj1\n", named, "the first line has no Kind"),
        ] {
            assert!(sent(file, columns).starts_with(error), "{error}: {}", sent(file, columns));
        }
    }
}
