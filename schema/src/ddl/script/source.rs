//! A schema's file together with those that it names by `FILE`, as one text that still knows where each of
//! its lines is from. It never knows how a file is read.

use super::{
    super::{DdlError, DdlWarning, Position},
    Piece, PieceKind, ROWS, pieces,
};
use crate::catalog::Catalog;

/// Files name each other at most this deep, which also ends a circle.
const NESTING_MAX: usize = 16;

/// All files of a schema together are at most this long. Their DDL has a smaller limit.
const BYTES_MAX: usize = 64 << 20;

/// Finds the file that another one names: given both names, its own name and its text. `None`: there is no
/// such file, which a warning then says.
pub type FindFile<'a> = &'a mut dyn FnMut(&str, &str) -> Option<(String, String)>;

/// The text of a schema.
#[derive(Clone, Debug, Default)]
pub struct Source {
    text: String,
    lines: u32,
    parts: Vec<Part>,
}

/// Lines of one file that follow each other.
#[derive(Clone, Debug)]
struct Part {
    file: String,
    /// Of its first line: the number in the whole text, and in its file.
    line: u32,
    line_in_file: u32,
}

impl Source {
    /// A text by itself.
    pub fn new(name: &str, text: &str) -> Source {
        let mut source = Source::default();
        source.push(name, Position { line: 1, column: 1 }, text);
        source
    }

    /// A text with the files that it names in their places. An error comes with the name of its file.
    pub fn with_files(name: &str, text: &str, find: FindFile<'_>) -> Result<Source, (String, DdlError)> {
        let mut source = Source::default();
        source.add(name, text, find, 0).map(|()| source)
    }

    fn add(
        &mut self,
        name: &str,
        text: &str,
        find: FindFile<'_>,
        depth: usize,
    ) -> Result<(), (String, DdlError)> {
        let (mut start, mut at) = (0, Position { line: 1, column: 1 });
        for piece in pieces(text) {
            let found: Option<Vec<_>> = piece.files().into_iter().map(|file| find(name, file)).collect();
            let Some(found) = found.filter(|found| !found.is_empty()) else { continue };
            if depth == NESTING_MAX || self.text.len() > BYTES_MAX {
                let message = format!(
                    "files name each other more than {NESTING_MAX} deep, or have more than {BYTES_MAX} bytes: is one \
                     among those that it names?"
                );
                return Err((name.to_string(), DdlError::at(piece.at, message)));
            }
            self.push(name, at, &text[start..piece.start]);
            for (name, text) in found {
                self.add(&name, &text, find, depth + 1)?;
                // Its last statement may have no semicolon.
                self.push(&name, piece.at, ";");
            }
            start = piece.start + piece.text.len();
            at = Position { column: piece.at.column + piece.text.chars().count() as u32, ..piece.at };
        }
        self.push(name, at, &text[start..]);
        Ok(())
    }

    fn push(&mut self, file: &str, at: Position, text: &str) {
        if !self.parts.is_empty() {
            self.text.push('\n');
        }
        self.parts.push(Part { file: file.to_string(), line: self.lines + 1, line_in_file: at.line });
        self.text.extend(std::iter::repeat_n(' ', at.column as usize - 1));
        self.text.push_str(text);
        self.lines += text.matches('\n').count() as u32 + 1;
    }

    /// As [`extend`](super::super::extend), but warnings and the error come with their files and the places
    /// there.
    pub fn extend(&self, catalog: &mut Catalog) -> Result<Vec<(&str, DdlWarning)>, (&str, DdlError)> {
        let warnings = super::super::extend(catalog, &self.text).map_err(|error| {
            let (file, at) = self.place(Position { line: error.line, column: error.column });
            (file, DdlError::at(at, error.message))
        })?;
        let place =
            |DdlWarning { at, message }| (self.place(at).0, DdlWarning { at: self.place(at).1, message });
        Ok(warnings.into_iter().map(place).collect())
    }

    /// The name of the file that names all others.
    pub fn name(&self) -> &str {
        self.parts.first().map_or("", |part| &part.file)
    }

    /// The file that a place of the text is in, and the place there.
    pub fn place(&self, at: Position) -> (&str, Position) {
        match self.parts.iter().rfind(|part| part.line <= at.line) {
            Some(part) => (&part.file, Position { line: at.line - part.line + part.line_in_file, ..at }),
            None => (self.name(), at),
        }
    }

    /// The statements that write rows or call procedures, in order.
    pub fn row_statements(&self) -> Vec<Piece<'_>> {
        let mut all = pieces(&self.text);
        all.retain(|piece| piece.kind == PieceKind::Statement && ROWS.contains(&piece.word().as_str()));
        all
    }
}
