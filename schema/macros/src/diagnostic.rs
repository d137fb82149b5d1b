//! Formats a DDL error with its source line, because the compiler can only point at the entire text.

use syn::LitStr;
use tollgate_schema::ddl::DdlError;

use crate::input::Source;

/// A one-based line and column. Columns are counted in characters.
type Location = (usize, usize);

/// The compiler's error for a fault of the DDL, whose text is `ddl`.
pub(crate) fn error(source: &Source, ddl: &str, fault: &DdlError) -> syn::Error {
    let place = (fault.line as usize, fault.column as usize);
    let (file, (line, column)) = match source {
        Source::File(file) => (file.value(), place),
        Source::Text(literal) => place_in_program(literal, place),
    };
    let text = ddl.lines().nth(place.0 - 1).unwrap_or_default();
    let caret = " ".repeat(place.1 - 1);
    let margin = " ".repeat(line.to_string().len());
    let message = format!(
        "{}\n{margin}--> {file}:{line}:{column}\n{margin} |\n{line} | {text}\n{margin} | {caret}^",
        fault.message
    );
    syn::Error::new(source.literal().span(), message)
}

/// The file of the program that a literal is in, and the place there of a place in its value. Outside of a
/// compiler nothing is known of files: the place is in the literal.
fn place_in_program(literal: &LitStr, place: Location) -> (String, Location) {
    let (line, column) = place_in_literal(&literal.token().to_string(), place);
    if !proc_macro::is_available() {
        return ("DDL".to_owned(), (line, column));
    }
    let start = literal.span().unwrap().start();
    let column = if line == 1 { start.column() + column - 1 } else { column };
    (start.file(), (start.line() + line - 1, column))
}

/// Where a place in a literal's value is in the literal as it is written, `"` and escapes included.
fn place_in_literal(written: &str, place: Location) -> Location {
    let letters = letters(written);
    let starts =
        std::iter::once(0).chain(letters.iter().zip(1..).filter(|(l, _)| l.0 == '\n').map(|(_, n)| n));
    let start = starts.take(place.0).last().unwrap_or_default();
    let letter = letters.get(start + place.1 - 1).or(letters.last());
    let before = &written[..letter.map_or(0, |(_, at)| *at)];
    let line = before.rsplit('\n').next().unwrap_or_default();
    (before.matches('\n').count() + 1, line.chars().count() + 1)
}

/// The letters of a literal's value, each with where it is written, and what ends the literal. A letter that
/// is written as an escape counts as `?`.
fn letters(written: &str) -> Vec<(char, usize)> {
    let is_raw = written.starts_with('r');
    let mut letters = Vec::new();
    let mut rest = written.char_indices().skip_while(|(_, letter)| *letter != '"').skip(1).peekable();
    while let Some((at, letter)) = rest.next() {
        if letter != '\\' || is_raw {
            letters.push((letter, at));
            continue;
        }
        match rest.next() {
            // A line that goes on with the next one.
            Some((_, '\n')) => while rest.next_if(|(_, letter)| letter.is_whitespace()).is_some() {},
            Some((_, 'n')) => letters.push(('\n', at)),
            Some((_, escape)) => {
                letters.push(('?', at));
                match escape {
                    'x' => drop(rest.nth(1)),
                    'u' => while rest.next().is_some_and(|(_, letter)| letter != '}') {},
                    _ => {}
                }
            }
            None => {}
        }
    }
    letters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_in_literals() {
        for (written, place, expected) in [
            ("\"CREATE x\"", (1, 8), (1, 9)),
            ("\"CREATE\n  TABLE x\"", (2, 3), (2, 3)),
            ("r#\"CREATE \\n x\"#", (1, 11), (1, 14)),
            ("\"CREATE \\n x\"", (2, 2), (1, 12)),
            ("\"CREATE \\\n    x\"", (1, 8), (2, 5)),
            ("\"\\u{e9}\\x41\\\"x\"", (1, 4), (1, 14)),
            ("\"\"", (1, 1), (1, 2)),
            ("\"é\nab\"", (9, 9), (2, 3)),
        ] {
            assert_eq!(place_in_literal(written, place), expected, "{written}");
        }
    }
}
