//! What is found in the files of a pack: errors, and what is probably not meant as it stands.

use std::{fmt, ops::Range};

/// Something about a pack, and where it stands.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Finding {
    /// The file's name in the pack.
    pub file: String,
    /// Both from 1; columns are characters.
    pub line: usize,
    pub column: usize,
    /// Otherwise it is a warning.
    pub is_error: bool,
    /// A warning about what would not do what it says. It is an error in a pack that is new; one that is in
    /// force goes on, and one that was still explains its decisions.
    #[serde(skip)]
    pub is_mistake: bool,
    pub message: String,
}

impl Finding {
    pub(super) fn of_file(file: &str, line: u32, column: u32, message: String) -> Finding {
        let (line, column) = (line as usize, column as usize);
        Finding { file: file.to_string(), line, column, is_error: true, is_mistake: false, message }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { file, line, column, is_error, message, .. } = self;
        let kind = if *is_error { "error" } else { "warning" };
        write!(f, "{file}:{line}:{column}: {kind}: {message}")
    }
}

/// Gathers what is found in one file.
pub(super) struct Findings<'a> {
    file: &'a str,
    text: &'a str,
    found: &'a mut Vec<Finding>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(file: &'a str, text: &'a str, found: &'a mut Vec<Finding>) -> Findings<'a> {
        Findings { file, text, found }
    }

    /// All that was found, of whatever file.
    pub(super) fn all(&mut self) -> &mut Vec<Finding> {
        self.found
    }

    /// `at`: a byte of the file.
    pub(super) fn error(&mut self, at: usize, message: impl Into<String>) {
        self.add(at, true, message.into());
    }

    pub(super) fn warning(&mut self, at: usize, message: impl Into<String>) {
        self.add(at, false, message.into());
    }

    /// See [`Finding::is_mistake`].
    pub(super) fn mistake(&mut self, at: usize, message: impl Into<String>) {
        self.warning(at, message);
        let mistake = Finding { is_mistake: true, ..self.found.pop().expect("it was just added") };
        // The rules of each delay are compiled apart, and what they share would be told again.
        if !self.found.contains(&mistake) {
            self.found.push(mistake);
        }
    }

    /// The byte at which the file first has that.
    pub(super) fn place_of(&self, piece: &str) -> Option<usize> {
        self.text.find(piece)
    }

    /// `within`: a byte of the text that the file has there in quotes.
    pub(super) fn error_in_text(&mut self, text: Range<usize>, within: usize, message: impl Into<String>) {
        let quoted = self.text.get(text.clone()).unwrap_or_default();
        let is_long = quoted.starts_with("'''") || quoted.starts_with("\"\"\"");
        let quotes = match (is_long, quoted.starts_with(['\'', '"'])) {
            (true, _) => 3,
            (false, true) => 1,
            (false, false) => 0,
        };
        self.error((text.start + quotes + within).min(text.end), message);
    }

    fn add(&mut self, at: usize, is_error: bool, message: String) {
        let before = &self.text.as_bytes()[..at.min(self.text.len())];
        let line_start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        self.found.push(Finding {
            file: self.file.to_string(),
            line: 1 + before.iter().filter(|byte| **byte == b'\n').count(),
            column: 1 + String::from_utf8_lossy(&before[line_start..]).chars().count(),
            is_error,
            is_mistake: false,
            message,
        });
    }
}
