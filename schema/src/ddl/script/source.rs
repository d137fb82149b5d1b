//! Expands `FILE` includes into a single script, and maps its lines back to the original files. The caller
//! supplies the function that reads files.

use super::{
    super::{DdlError, DdlWarning, Position},
    DML_KEYWORDS, Piece, PieceKind, pieces,
};
use crate::{catalog::Catalog, plpgsql::Origin};

/// The maximum include depth, which also stops circular includes.
const NESTING_MAX: usize = 16;

/// The maximum combined size of a schema's files. The DDL in them has a smaller limit.
const BYTES_MAX: usize = 64 << 20;

/// An include resolver. It takes the names of the including file and the included file, and returns the
/// resolved name and contents. `None` means that the file was not found, which produces a warning.
pub type FindFile<'a> = &'a mut dyn FnMut(&str, &str) -> Option<(String, String)>;

/// A schema script with its includes expanded.
#[derive(Clone, Debug, Default)]
pub struct Source {
    text: String,
    lines: u32,
    parts: Vec<Part>,
}

/// A run of consecutive lines from one file.
#[derive(Clone, Debug)]
struct Part {
    file: String,
    /// The number of the first line in the expanded script.
    line: u32,
    line_in_file: u32,
}

impl Source {
    /// Creates a source from one file, without expanding includes.
    pub fn new(name: &str, text: &str) -> Source {
        let mut source = Source::default();
        source.push(name, Position { line: 1, column: 1 }, text);
        source
    }

    /// Creates a source and expands its `FILE` includes.
    ///
    /// # Errors
    ///
    /// Returns the file name and an error if the includes exceed the depth or size limit.
    pub fn with_files(name: &str, text: &str, find: FindFile<'_>) -> Result<Source, (String, DdlError)> {
        let mut source = Source::default();
        source.add(name, text, find, 0)?;
        Ok(source)
    }

    fn add(
        &mut self,
        name: &str,
        text: &str,
        find: FindFile<'_>,
        depth: usize,
    ) -> Result<(), (String, DdlError)> {
        let mut start = 0;
        let mut position = Position { line: 1, column: 1 };
        for piece in pieces(text) {
            let found: Option<Vec<_>> = piece.files().into_iter().map(|file| find(name, file)).collect();
            let Some(found) = found.filter(|found| !found.is_empty()) else { continue };
            if depth == NESTING_MAX || self.text.len() > BYTES_MAX {
                let message = format!(
                    "FILE includes exceed {NESTING_MAX} levels or {BYTES_MAX} bytes; check for a circular \
                     include"
                );
                return Err((name.to_string(), DdlError::at(piece.at, message)));
            }

            self.push(name, position, &text[start..piece.start]);
            for (name, text) in found {
                self.add(&name, &text, find, depth + 1)?;
                // The included file may not end with a semicolon.
                self.push(&name, piece.at, ";");
            }

            start = piece.start + piece.text.len();
            position = Position { column: piece.at.column + piece.text.chars().count() as u32, ..piece.at };
        }

        self.push(name, position, &text[start..]);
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

    /// Calls [`extend`](super::super::extend) and maps warnings and errors back to their original files.
    pub fn extend(&self, catalog: &mut Catalog) -> Result<Vec<(&str, DdlWarning)>, (&str, DdlError)> {
        let existing = catalog.procedures.len();
        let warnings = super::super::extend(catalog, &self.text).map_err(|error| {
            let (file, at) = self.locate(Position { line: error.line, column: error.column });
            (file, error.kind.at(at, error.message))
        })?;

        for procedure in catalog
            .procedures
            .iter_mut()
            .skip(existing)
            .filter_map(|declaration| declaration.plpgsql.as_mut())
        {
            let (file, at) = self.locate(procedure.body.at);
            let lines_before = procedure.body.at.line.saturating_sub(at.line);
            procedure.origin = Origin::File { name: file.to_string(), lines_before };
        }

        let locate =
            |DdlWarning { at, message }| (self.locate(at).0, DdlWarning { at: self.locate(at).1, message });
        Ok(warnings.into_iter().map(locate).collect())
    }

    /// Returns the name of the top-level file.
    pub fn name(&self) -> &str {
        self.parts.first().map_or("", |part| &part.file)
    }

    /// Maps a position in the expanded script to a file name and a position in that file.
    pub fn locate(&self, at: Position) -> (&str, Position) {
        match self.parts.iter().rfind(|part| part.line <= at.line) {
            Some(part) => (&part.file, Position { line: at.line - part.line + part.line_in_file, ..at }),
            None => (self.name(), at),
        }
    }

    /// Returns the DML statements and procedure calls, in source order.
    pub fn row_statements(&self) -> Vec<Piece<'_>> {
        let mut all = pieces(&self.text);
        all.retain(|piece| {
            piece.kind == PieceKind::Statement && DML_KEYWORDS.contains(&piece.word().as_str())
        });
        all
    }
}
