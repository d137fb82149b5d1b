//! The CSV files of a pack, as spreadsheets write them. Never knows: what their rows mean.

/// Excel writes semicolons between cells where numbers have commas.
pub fn has_semicolons(text: &str) -> bool {
    text.lines().next().is_some_and(|heading| heading.contains(';') && !heading.contains(','))
}

/// It trims cells, and finds the delimiter by the heading.
pub fn reader_for(text: &str) -> csv::ReaderBuilder {
    let delimiter = if has_semicolons(text) { b';' } else { b',' };
    let mut reader = csv::ReaderBuilder::new();
    reader.delimiter(delimiter).trim(csv::Trim::All);
    reader
}

/// The byte at which a row begins. The reader's position is that behind the row before, which may be in the
/// midst of line ends.
pub fn row_start(text: &str, position: Option<&csv::Position>) -> usize {
    let rest = position.and_then(|position| text.get(position.byte() as usize..)).unwrap_or(text);
    text.len() - rest.trim_start_matches(['\r', '\n']).len()
}
