//! Helpers for reading a pack's CSV files, including files exported from spreadsheets.

/// Returns whether the header is semicolon-delimited, as Excel writes it in locales with a decimal comma.
pub fn has_semicolons(text: &str) -> bool {
    text.lines().next().is_some_and(|header| header.contains(';') && !header.contains(','))
}

/// Returns a reader builder that trims cells and uses the delimiter found in the header.
pub fn reader_for(text: &str) -> csv::ReaderBuilder {
    let delimiter = if has_semicolons(text) { b';' } else { b',' };
    let mut reader = csv::ReaderBuilder::new();
    reader.delimiter(delimiter).trim(csv::Trim::All);
    reader
}

/// Returns the byte offset of a row's first character. The reader reports the end of the previous row, so any
/// line terminators at `position` are skipped.
pub fn row_start(text: &str, position: Option<&csv::Position>) -> usize {
    let rest = position.and_then(|position| text.get(position.byte() as usize..)).unwrap_or(text);
    text.len() - rest.trim_start_matches(['\r', '\n']).len()
}
