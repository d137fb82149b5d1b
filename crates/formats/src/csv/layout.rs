//! Detects the separator of a CSV file, the lines before its header, and whether it has a header.

use super::{
    encoding::TextEncoding,
    fields::is_line_break,
    records::{ReadError, Record, Records},
};
use csv::StringRecord;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};
use utoipa::ToSchema;

/// The length of the text, and the number of records, from which the layout is detected.
pub(super) const SAMPLE_BYTES: usize = 256 << 10;
const SAMPLE_RECORDS: usize = 500;

/// The number of separators from which lines do not resemble rows by chance, as those of a short address can.
const ROW_SEPARATORS_MIN: usize = 6;

/// The format of a CSV file. An omitted option is detected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FileFormat {
    /// The character encoding, such as `utf-8` or `shift_jis`.
    #[schema(value_type = Option<String>)]
    pub encoding: Option<TextEncoding>,
    pub separator: Option<Separator>,
    /// The number of lines before the header, or before the first row if there is no header.
    pub skip: Option<u32>,
    /// Whether the file has a header.
    pub header: Option<bool>,
}

/// The character between fields. Consecutive spaces count as one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Separator {
    Comma,
    Semicolon,
    Pipe,
    Tab,
    Space,
}

impl Separator {
    /// Later ones win a tie, because they are less likely to occur within values.
    const PUNCTUATION: [Separator; 4] = [Self::Comma, Self::Semicolon, Self::Pipe, Self::Tab];

    pub(super) fn byte(self) -> u8 {
        b",;|\t "[self as usize]
    }
}

impl fmt::Display for Separator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for Separator {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Separator, &'static str> {
        let mut all = Separator::PUNCTUATION.into_iter().chain([Separator::Space]);
        all.find(|separator| separator.to_string() == text || text.as_bytes() == [separator.byte()])
            .ok_or("expected comma, semicolon, pipe, tab or space")
    }
}

/// The arrangement of a file's rows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) separator: Separator,
    pub(super) skip: u32,
    pub(super) has_header: bool,
    pub(super) columns: usize,
    /// The usual number of fields in a row. It exceeds `columns` if the rows end with separators.
    pub(super) fields: usize,
}

impl Layout {
    /// Detects the layout from the first [`SAMPLE_BYTES`] of a file.
    pub(super) fn detect(text: &[u8], format: &FileFormat) -> Result<Layout, ReadError> {
        let first_line = text.split(|byte| is_line_break(*byte)).next().unwrap_or_default();
        if first_line.contains(&0) || text.starts_with(b"PAR1\x15") {
            return Err(ReadError::NotText);
        }

        let split = |separator| Sample::split(text, separator, format.skip.unwrap_or(0));
        let sample = format.separator.map(split).unwrap_or_else(|| {
            let samples = Separator::PUNCTUATION.map(split).into_iter().filter(|sample| sample.fields > 1);
            let best = samples.max_by_key(|sample| (sample.starts_with_table(), sample.cells));
            let aligned = || Some(split(Separator::Space)).filter(Sample::starts_with_table);
            best.or_else(aligned).unwrap_or_else(|| split(Separator::Comma))
        });

        let start = if format.skip.is_some() { 0 } else { sample.start() };
        let rows = &sample.records[start..];
        let detected_skip = if start == 0 { 0 } else { rows[0].line as u32 - 1 };
        Ok(Layout {
            separator: sample.separator,
            skip: format.skip.unwrap_or(detected_skip),
            has_header: format.header.unwrap_or_else(|| starts_with_header(rows)),
            columns: sample.fields,
            fields: sample.fields,
        })
    }

    /// Returns false for the empty text between consecutive spaces.
    pub(super) fn is_field(&self, text: &str) -> bool {
        self.separator != Separator::Space || !text.is_empty()
    }

    /// Fails if most lines of a quoted field would be whole rows without the quotes. Two stray quotes would
    /// otherwise hide all rows between them.
    #[inline]
    pub(super) fn check_quotes(&self, row: &Record) -> Result<(), ReadError> {
        let has_breaks = |text: &str| text.as_bytes().contains(&b'\n') || text.as_bytes().contains(&b'\r');
        if !has_breaks(row.fields.as_slice()) {
            return Ok(());
        }

        let separator = char::from(self.separator.byte());
        let mut first = row.line;
        for (index, text) in row.fields.iter().enumerate().filter(|(_, text)| has_breaks(text)) {
            let text = text.replace("\r\n", "\n");
            let lines = text.split(['\n', '\r']);
            let mut widths = Vec::from_iter(lines.map(|line| line.split(separator).count()));
            let breaks = widths.len() - 1;
            widths[0] += index;
            widths[breaks] += row.fields.len() - 1 - index;
            widths.retain(|width| *width > 1);

            let last = first + breaks as u64;
            let rows = widths.iter().filter(|width| [self.columns, self.fields].contains(width)).count();
            let separators = rows * self.columns.saturating_sub(1);
            if rows > 1 && rows * 2 > widths.len() && separators >= ROW_SEPARATORS_MIN {
                return Err(ReadError::StrayQuotes { first, last });
            }
            first = last;
        }

        Ok(())
    }

    /// Removes repeated spaces, and the separators at the end of a row if most rows have them. In other
    /// files, an extra field indicates an unquoted separator that has shifted the values.
    #[inline]
    pub(super) fn remove_padding(&self, fields: &mut StringRecord) {
        if self.separator == Separator::Space {
            *fields = without_empty(fields);
        } else if self.fields > self.columns && fields.len() == self.fields && used(fields) <= self.columns {
            fields.truncate(self.columns);
        }
    }
}

/// The first records of a file, as one separator splits them.
struct Sample {
    separator: Separator,
    records: Vec<Record>,
    /// The record length that accounts for the most fields, and the number of those fields.
    fields: usize,
    cells: usize,
}

impl Sample {
    fn split(text: &[u8], separator: Separator, skip: u32) -> Sample {
        let mut reader = Records::new(text, separator.byte());
        reader.skip_lines(skip).expect("a slice can be read");

        let records = std::iter::from_fn(|| reader.next_record().ok().flatten());
        let mut records = Vec::from_iter(records.take(SAMPLE_RECORDS));
        if text.len() == SAMPLE_BYTES && records.len() > 1 {
            records.pop();
        }

        let mut cells = BTreeMap::<usize, usize>::new();
        for record in records.iter_mut().filter(|record| record.malformed.is_none()) {
            if separator == Separator::Space {
                record.fields = without_empty(&record.fields);
            }

            // Text that lacks the separator must not outweigh a short table.
            let length = record.fields.len();
            *cells.entry(length).or_default() += length.saturating_sub(1);
        }

        let (fields, cells) = cells.into_iter().max_by_key(|(_, cells)| *cells).unwrap_or_default();
        Sample { separator, records, fields, cells }
    }

    /// Returns the upper quartile of a measure over the records with the usual length.
    fn quartile(&self, measure: fn(&StringRecord) -> usize) -> usize {
        let usual = self.records.iter().map(|record| &record.fields).filter(|it| it.len() == self.fields);
        let mut values = Vec::from_iter(usual.map(measure));
        values.sort_unstable();
        values.get(values.len() * 3 / 4).copied().unwrap_or(0)
    }

    /// Returns the index of the first record that can be the header or a row of the table.
    fn table_start(&self) -> Option<usize> {
        let usually_used = self.quartile(used);
        let usually_filled = self.quartile(filled);

        self.records.iter().position(|Record { fields, .. }| {
            // A spreadsheet pads a title with separators. The first name is empty above a pandas index.
            let is_title = filled(fields) * 2 < usually_filled
                || filled(fields) < 2 && usually_filled > 1 && used(fields) < 2;
            !is_title && fields.len() >= usually_used && used(fields) <= self.fields
        })
    }

    fn starts_with_table(&self) -> bool {
        self.fields > 1 && self.table_start() == Some(0)
    }

    /// Returns the number of records to skip.
    fn start(&self) -> usize {
        let start = self.table_start().unwrap_or(0);
        let Some(Record { fields: first, .. }) = self.records.first() else { return 0 };

        // A header that does not match its rows is an error, and no reason to make up column names.
        let has_names = filled(first) > 1 && !first.iter().any(is_value);
        if has_names && !starts_with_header(&self.records[start..]) { 0 } else { start }
    }
}

/// Returns false if the first record has numbers or dates, unless as many of its names head such values.
fn starts_with_header(records: &[Record]) -> bool {
    let [Record { fields: first, .. }, rows @ ..] = records else { return true };
    let is_name_of_values = |(column, text): &(usize, &str)| {
        let cells = || rows.iter().filter_map(|row| row.cell(*column));
        let values = cells().filter(|cell| is_value(cell)).count();
        !text.trim().is_empty() && !is_value(text) && values * 2 > cells().count()
    };

    let values = first.iter().filter(|text| is_value(text)).count();
    let is_numbered = first.len() > 2 && first.iter().zip(0..).all(|(text, index)| text.parse() == Ok(index));
    is_numbered || first.iter().enumerate().filter(is_name_of_values).count() >= values
}

/// Returns whether a field looks like a number, an amount, a date or a time.
fn is_value(text: &str) -> bool {
    let text = text.trim().trim_start_matches(['-', '+', '(', '$', '€', '£', '¥']);
    let mut letters = text.chars().filter(|character| character.is_alphabetic());
    text.starts_with(|first: char| first.is_ascii_digit())
        && (text.contains(':') || letters.all(|letter| "eE".contains(letter)))
}

/// Returns the number of fields up to the last one that is not blank.
fn used(fields: &StringRecord) -> usize {
    fields.len() - fields.iter().rev().take_while(|text| text.trim().is_empty()).count()
}

/// Returns the number of fields that are not blank.
fn filled(fields: &StringRecord) -> usize {
    fields.iter().filter(|text| !text.trim().is_empty()).count()
}

fn without_empty(fields: &StringRecord) -> StringRecord {
    fields.iter().filter(|text| !text.is_empty()).collect()
}
