//! Errors and warnings about the files of a pack.

use std::{fmt, ops::Range};
use tollgate_cel::{ExpressionError, ExpressionErrorKind};
use tollgate_schema::catalog::TableId;

/// The limit on recorded diagnostics, because locating each one scans its file. Beyond it, only the first of
/// each severity is recorded.
const DIAGNOSTICS_MAX: usize = 1_000;

/// The span of a value that error recovery inserted. Diagnostics about it are dropped.
pub(crate) const PLACEHOLDER: Range<usize> = usize::MAX / 2..usize::MAX / 2;

/// An error or warning with its source location.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, utoipa::ToSchema)]
#[schema(as = PackDiagnostic)]
pub struct Diagnostic {
    /// The file's name in the pack.
    pub file: String,
    /// The line and column are one-based. Columns are counted in characters.
    pub line: usize,
    pub column: usize,
    /// True for an error, false for a warning.
    pub is_error: bool,
    /// Whether this warning is a *mistake*: a construct that would not behave as written. Mistakes are errors
    /// in a new pack, but an active pack keeps running and a historical pack can still explain its decisions.
    #[serde(skip)]
    pub is_mistake: bool,
    pub message: String,
    /// Whether the error only refers to a definition that has an error of its own.
    #[serde(skip)]
    pub is_consequence: bool,
    /// The `CREATE INDEX` statement that resolves this error, if it reports a missing index.
    #[serde(skip)]
    pub missing_index: Option<String>,
    /// Set if this mistake is a TTL that is too short, which an operator can accept.
    #[serde(skip)]
    pub cut: Option<TtlCut>,
}

/// A table whose TTL deletes rows that a policy needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TtlCut {
    pub table: TableId,
    /// The full name of the policy.
    pub policy: String,
}

impl Diagnostic {
    /// Creates an error at a one-based line and column.
    pub fn error_at(file: &str, line: u32, column: u32, message: String) -> Diagnostic {
        Diagnostic {
            file: file.to_string(),
            line: line as usize,
            column: column as usize,
            is_error: true,
            is_mistake: false,
            message,
            is_consequence: false,
            missing_index: None,
            cut: None,
        }
    }

    /// Returns the fields that distinguish one diagnostic from another.
    fn identity(&self) -> (&str, usize, usize, bool, bool, &str) {
        (&self.file, self.line, self.column, self.is_error, self.is_mistake, &self.message)
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Diagnostic { file, line, column, is_error, message, .. } = self;
        let kind = if *is_error { "error" } else { "warning" };
        write!(f, "{file}:{line}:{column}: {kind}: {message}")
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Severity {
    Error,
    Mistake,
    Warning,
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

    /// Returns the diagnostics of all files.
    pub(crate) fn all(&mut self) -> &mut Vec<Diagnostic> {
        self.found
    }

    /// Reports an error at a byte offset.
    pub(crate) fn error(&mut self, offset: usize, message: impl Into<String>) {
        self.report(offset, Severity::Error, message.into());
    }

    pub(crate) fn warning(&mut self, offset: usize, message: impl Into<String>) {
        self.report(offset, Severity::Warning, message.into());
    }

    /// Reports a mistake. See [`Diagnostic::is_mistake`].
    pub(crate) fn mistake(&mut self, offset: usize, message: impl Into<String>) {
        self.report(offset, Severity::Mistake, message.into());
    }

    /// Reports the mistake that a TTL is too short for a policy.
    pub(crate) fn cut(&mut self, offset: usize, cut: TtlCut, message: String) {
        if let Some(diagnostic) = self.report(offset, Severity::Mistake, message) {
            diagnostic.cut = Some(cut);
        }
    }

    /// Returns the byte offset of the first occurrence of `needle` in the file.
    pub(crate) fn offset_of(&self, needle: &str) -> Option<usize> {
        self.text.find(needle)
    }

    /// Reports an error that the `CREATE INDEX` `statement` resolves.
    pub(crate) fn missing_index(&mut self, offset: usize, problem: &str, statement: String) {
        if let Some(diagnostic) = self.report(offset, Severity::Error, format!("{problem}; add {statement}"))
        {
            diagnostic.missing_index = Some(statement);
        }
    }

    /// Reports an error in an expression at a byte offset.
    pub(crate) fn expression_error(&mut self, offset: usize, kind: ExpressionErrorKind, message: String) {
        if let Some(diagnostic) = self.report(offset, Severity::Error, message) {
            diagnostic.is_consequence = kind == ExpressionErrorKind::InvalidDefinition;
        }
    }

    /// Reports an error in the expression whose quoted TOML string spans `text`.
    pub(crate) fn error_in_text(&mut self, text: Range<usize>, error: ExpressionError) {
        // The error's offset is relative to the expression, which starts after the opening quotes.
        let quoted = self.text.get(text.clone()).unwrap_or_default();
        let is_multiline = quoted.starts_with("'''") || quoted.starts_with("\"\"\"");
        let quotes = if is_multiline { 3 } else { usize::from(quoted.starts_with(['\'', '"'])) };
        self.expression_error((text.start + quotes + error.at).min(text.end), error.kind, error.message);
    }

    /// Records a diagnostic at a byte offset, unless it is a duplicate or is suppressed.
    fn report(&mut self, offset: usize, severity: Severity, mut message: String) -> Option<&mut Diagnostic> {
        if offset >= PLACEHOLDER.start {
            return None;
        }

        let is_error = severity == Severity::Error;
        let is_mistake = severity == Severity::Mistake;
        if let Some(excess) = self.found.get(DIAGNOSTICS_MAX..) {
            if excess.iter().any(|found| found.is_error == is_error && found.is_mistake == is_mistake) {
                return None;
            }
            message.push_str(" (further diagnostics are not shown)");
        }

        let before = &self.text.as_bytes()[..offset.min(self.text.len())];
        let line_start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        let diagnostic = Diagnostic {
            file: self.file.to_string(),
            line: 1 + before.iter().filter(|byte| **byte == b'\n').count(),
            column: 1 + String::from_utf8_lossy(&before[line_start..]).chars().count(),
            is_error,
            is_mistake,
            message,
            is_consequence: false,
            missing_index: None,
            cut: None,
        };

        // A policy is compiled once for each distinct `after` delay, so a problem can be found repeatedly.
        if (is_error || is_mistake)
            && self.found.iter().any(|found| found.identity() == diagnostic.identity())
        {
            return None;
        }

        self.found.push(diagnostic);
        self.found.last_mut()
    }
}

/// The reason a pack was rejected.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The pack's files contain errors. `found` also includes the warnings.
    #[error("pack {pack}: {}", error_lines(.found))]
    Invalid { pack: String, found: Vec<Diagnostic> },
    /// The pack declares a table whose name is reserved for system tables.
    #[error("schema {pack}: table name {table} is reserved for system tables")]
    ReservedTable { pack: String, table: String },
}

/// Formats the errors in `found`, one per line.
pub fn error_lines(found: &[Diagnostic]) -> String {
    let errors = found.iter().filter(|diagnostic| diagnostic.is_error);
    errors.map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// Formats an error from parsing `text` on one line. Names a duplicate key, which the TOML parser omits.
pub(crate) fn toml_error_message(text: &str, error: &toml::de::Error) -> String {
    match (error.message().trim(), error.span().and_then(|span| text.get(span))) {
        ("duplicate key", Some(key)) => {
            format!("duplicate key `{key:.80}`; merge it with the earlier definition")
        }
        (message, _) => message.replace('\n', "; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_limit_does_not_hide_errors() {
        let mut found = Vec::new();
        let mut diagnostics = Diagnostics::new("file", "", &mut found);
        for _ in 0..2 * DIAGNOSTICS_MAX {
            diagnostics.warning(0, "warning");
        }

        diagnostics.mistake(0, "mistake");
        diagnostics.error(0, "error");
        let [warning, mistake, error] = &found[DIAGNOSTICS_MAX..] else {
            panic!("{} diagnostics", found.len())
        };
        assert!(warning.message.contains("not shown") && mistake.is_mistake && error.is_error);
    }
}
