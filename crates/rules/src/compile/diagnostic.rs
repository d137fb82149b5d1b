//! Errors and warnings about the files of a pack.

use std::{fmt, ops::Range};

/// Locating a finding scans its file. Beyond this many, only the first of each severity is recorded.
const FINDINGS_MAX: usize = 1_000;

/// An error or warning with its source location.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Diagnostic {
    /// The file's name in the pack.
    pub file: String,
    /// The line and column are one-based. Columns are counted in characters.
    pub line: usize,
    pub column: usize,
    /// True for an error, false for a warning.
    pub is_error: bool,
    /// Whether this warns of a construct that would not behave as written. In a new pack this is an error. An
    /// active pack keeps running, and a historical pack can still explain its decisions.
    #[serde(skip)]
    pub is_mistake: bool,
    pub message: String,
}

impl Diagnostic {
    pub fn of_file(file: &str, line: u32, column: u32, message: String) -> Diagnostic {
        let (line, column) = (line as usize, column as usize);
        Diagnostic { file: file.to_string(), line, column, is_error: true, is_mistake: false, message }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Diagnostic { file, line, column, is_error, message, .. } = self;
        let kind = if *is_error { "error" } else { "warning" };
        write!(f, "{file}:{line}:{column}: {kind}: {message}")
    }
}

/// A collector for the diagnostics of one file.
pub(crate) struct Diagnostics<'a> {
    file: &'a str,
    text: &'a str,
    found: &'a mut Vec<Diagnostic>,
}

impl<'a> Diagnostics<'a> {
    pub(crate) fn new(file: &'a str, text: &'a str, found: &'a mut Vec<Diagnostic>) -> Diagnostics<'a> {
        Diagnostics { file, text, found }
    }

    /// All that was found, of whatever file.
    pub(crate) fn all(&mut self) -> &mut Vec<Diagnostic> {
        self.found
    }

    /// `at`: a byte of the file.
    pub(crate) fn error(&mut self, at: usize, message: impl Into<String>) {
        self.found.extend(self.locate(at, (true, false), message.into()));
    }

    pub(crate) fn warning(&mut self, at: usize, message: impl Into<String>) {
        self.found.extend(self.locate(at, (false, false), message.into()));
    }

    /// See [`Diagnostic::is_mistake`].
    pub(crate) fn mistake(&mut self, at: usize, message: impl Into<String>) {
        let Some(mistake) = self.locate(at, (false, true), message.into()) else { return };
        // The rules of each delay are compiled apart, and what they share would be told again.
        if !self.found.contains(&mistake) {
            self.found.push(mistake);
        }
    }

    /// The byte at which the file first has that.
    pub(crate) fn place_of(&self, piece: &str) -> Option<usize> {
        self.text.find(piece)
    }

    /// `within`: a byte of the text that the file has there in quotes.
    pub(crate) fn error_in_text(&mut self, text: Range<usize>, within: usize, message: impl Into<String>) {
        let quoted = self.text.get(text.clone()).unwrap_or_default();
        let is_long = quoted.starts_with("'''") || quoted.starts_with("\"\"\"");
        let quotes = match (is_long, quoted.starts_with(['\'', '"'])) {
            (true, _) => 3,
            (false, true) => 1,
            (false, false) => 0,
        };
        self.error((text.start + quotes + within).min(text.end), message);
    }

    /// Returns the finding at byte `at`, unless [`FINDINGS_MAX`] suppresses it.
    fn locate(
        &self,
        at: usize,
        (is_error, is_mistake): (bool, bool),
        mut message: String,
    ) -> Option<Diagnostic> {
        if let Some(excess) = self.found.get(FINDINGS_MAX..) {
            if excess.iter().any(|found| (found.is_error, found.is_mistake) == (is_error, is_mistake)) {
                return None;
            }
            message.push_str(" (further findings are not shown)");
        }
        let before = &self.text.as_bytes()[..at.min(self.text.len())];
        let line_start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        Some(Diagnostic {
            file: self.file.to_string(),
            line: 1 + before.iter().filter(|byte| **byte == b'\n').count(),
            column: 1 + String::from_utf8_lossy(&before[line_start..]).chars().count(),
            is_error,
            is_mistake,
            message,
        })
    }
}

/// The reason a pack was rejected.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The pack's files contain errors. `found` also includes the warnings.
    #[error("pack {pack}: {}", error_lines(.found))]
    Invalid { pack: String, found: Vec<Diagnostic> },
    /// The pack declares a table whose name is reserved for system tables.
    #[error("schema {pack}: {table} is a name of the server's own tables")]
    ReservedTable { pack: String, table: String },
}

/// Formats the errors in `found`, one per line.
pub fn error_lines(found: &[Diagnostic]) -> String {
    let errors = found.iter().filter(|finding| finding.is_error);
    errors.map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_warnings_is_truncated_and_hides_no_error() {
        let mut found = Vec::new();
        let mut findings = Diagnostics::new("file", "", &mut found);
        (0..2 * FINDINGS_MAX).for_each(|_| findings.warning(0, "warning"));
        findings.mistake(0, "mistake");
        findings.error(0, "error");
        let [warning, mistake, error] = &found[FINDINGS_MAX..] else { panic!("{} findings", found.len()) };
        assert!(warning.message.contains("not shown") && mistake.is_mistake && error.is_error);
    }
}
