//! Formats a DDL error with its source line, because the compiler can only point at the entire text.

use syn::LitStr;
use tollgate_schema::ddl::DdlError;

use crate::input::Source;

/// A one-based line and column. Columns are counted in characters.
type Location = (usize, usize);

/// Converts an error in the DDL text `ddl` to a compile error.
pub(crate) fn error(source: &Source, ddl: &str, cause: &DdlError) -> syn::Error {
    let location = (cause.line as usize, cause.column as usize);
    let (file, (line, column)) = match source {
        Source::File(file) => (file.value(), location),
        Source::Text(literal) => location_in_file(literal, location),
    };

    let text = ddl.lines().nth(location.0 - 1).unwrap_or_default();
    let caret = " ".repeat(location.1 - 1);
    let margin = " ".repeat(line.to_string().len());
    let message = format!(
        "{}\n{margin}--> {file}:{line}:{column}\n{margin} |\n{line} | {text}\n{margin} | {caret}^",
        cause.message
    );

    syn::Error::new(source.literal().span(), message)
}

/// Maps a location in a literal's value to the Rust source file and the location in that file. Unit tests
/// have no span information, so there the result is relative to the literal.
fn location_in_file(literal: &LitStr, location: Location) -> (String, Location) {
    let (line, column) = location_in_literal(&literal.token().to_string(), location);
    if !proc_macro::is_available() {
        return ("DDL".to_owned(), (line, column));
    }

    let start = literal.span().unwrap().start();
    let column = if line == 1 { start.column() + column - 1 } else { column };
    (start.file(), (start.line() + line - 1, column))
}

/// Maps a location in a literal's value to a location in its source text, which includes quotes and escapes.
fn location_in_literal(token: &str, location: Location) -> Location {
    let decoded_chars = decoded_chars(token);
    let line_starts = decoded_chars.iter().zip(1..).filter(|((ch, _), _)| *ch == '\n').map(|(_, next)| next);
    let start = std::iter::once(0).chain(line_starts).take(location.0).last().unwrap_or_default();
    let ch = decoded_chars.get(start + location.1 - 1).or(decoded_chars.last());
    let before = &token[..ch.map_or(0, |(_, offset)| *offset)];
    let line = before.rsplit('\n').next().unwrap_or_default();

    (before.matches('\n').count() + 1, line.chars().count() + 1)
}

/// Returns the characters of a literal's value and closing delimiter, each with its byte offset in `token`.
/// Escape sequences other than `\n` are returned as `?`.
fn decoded_chars(token: &str) -> Vec<(char, usize)> {
    let is_raw = token.starts_with('r');
    let mut decoded_chars = Vec::new();
    let mut rest = token.char_indices().skip_while(|(_, ch)| *ch != '"').skip(1).peekable();
    while let Some((offset, ch)) = rest.next() {
        if ch != '\\' || is_raw {
            decoded_chars.push((ch, offset));
            continue;
        }

        match rest.next() {
            // A line continuation also skips the indentation of the next line.
            Some((_, '\n')) => while rest.next_if(|(_, ch)| ch.is_whitespace()).is_some() {},
            Some((_, 'n')) => decoded_chars.push(('\n', offset)),
            Some((_, escape)) => {
                decoded_chars.push(('?', offset));
                match escape {
                    'x' => {
                        rest.nth(1);
                    }
                    'u' => while rest.next().is_some_and(|(_, ch)| ch != '}') {},
                    _ => {}
                }
            }
            None => {}
        }
    }

    decoded_chars
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_locations_through_escapes() {
        for (token, location, expected) in [
            ("\"CREATE x\"", (1, 8), (1, 9)),
            ("\"CREATE\n  TABLE x\"", (2, 3), (2, 3)),
            ("r#\"CREATE \\n x\"#", (1, 11), (1, 14)),
            ("\"CREATE \\n x\"", (2, 2), (1, 12)),
            ("\"CREATE \\\n    x\"", (1, 8), (2, 5)),
            ("\"\\u{e9}\\x41\\\"x\"", (1, 4), (1, 14)),
            ("\"\"", (1, 1), (1, 2)),
            ("\"é\nab\"", (9, 9), (2, 3)),
        ] {
            assert_eq!(location_in_literal(token, location), expected, "{token}");
        }
    }
}
