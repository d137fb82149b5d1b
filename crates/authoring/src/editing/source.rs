//! Locates the rules and keys in the text of a policy file, and replaces parts of that text.
//!
//! Edits splice the original text instead of printing a syntax tree, so all other bytes stay as they are.

use crate::Files;
use std::ops::Range;
use tollgate_rules::TEST_SUFFIX;
use toml_edit::{Document, Item, Table, Value};

/// A parsed policy file.
pub(super) struct PolicyFile<'a> {
    pub(super) file: &'a str,
    pub(super) text: &'a str,
    pub(super) document: Document<&'a str>,
}

impl<'a> PolicyFile<'a> {
    /// Returns the policy files that are valid TOML.
    pub(super) fn all(files: &'a Files) -> impl Iterator<Item = PolicyFile<'a>> {
        let policies =
            files.iter().filter(|(file, _)| file.ends_with(".toml") && !file.ends_with(TEST_SUFFIX));
        policies.filter_map(|(file, text)| PolicyFile::parse(file, text).ok())
    }

    pub(super) fn parse(file: &'a str, text: &'a str) -> Result<PolicyFile<'a>, String> {
        let document = Document::parse(text).map_err(|error| format!("{file}: {}", error.message()))?;
        Ok(PolicyFile { file, text, document })
    }

    pub(super) fn policy(&self) -> &str {
        string(&self.document, "policy").unwrap_or_default()
    }

    /// Returns the `[[key]]` sections.
    pub(super) fn sections(&self, key: &str) -> impl Iterator<Item = &Table> {
        self.document.get(key).and_then(Item::as_array_of_tables).into_iter().flat_map(|all| all.iter())
    }

    pub(super) fn rule(&self, name: &str) -> Result<&Table, String> {
        let found = self.sections("rule").find(|rule| string(rule, "name") == Some(name));
        found.ok_or_else(|| format!("{} has no [[rule]] section named {name:.100}", self.file))
    }

    pub(super) fn line_start(&self, offset: usize) -> usize {
        self.text[..offset].rfind('\n').map_or(0, |newline| newline + 1)
    }

    /// Returns the offset of the next line.
    pub(super) fn line_end(&self, offset: usize) -> usize {
        self.text[offset..].find('\n').map_or(self.text.len(), |newline| offset + newline + 1)
    }

    /// Returns the lines of a section, including its subsections and the comments directly above it.
    pub(super) fn lines_of(&self, table: &Table) -> Range<usize> {
        let mut start = self.line_start(table.span().unwrap_or_default().start);
        let limit = table.decor().prefix().and_then(|prefix| prefix.span()).map_or(start, |span| span.start);
        while start > limit && self.previous_line(start).trim_start().starts_with('#') {
            start -= self.previous_line(start).len();
        }

        start..self.line_end(end_of(table, true))
    }

    /// Returns the line that ends at `offset`.
    pub(super) fn previous_line(&self, offset: usize) -> &'a str {
        self.text[..offset].split_inclusive('\n').next_back().unwrap_or_default()
    }

    /// Returns the text with a range replaced. The replacement gets the file's line endings.
    pub(super) fn replace(&self, range: Range<usize>, replacement: &str) -> String {
        [&self.text[..range.start], &with_line_endings(self.text, replacement), &self.text[range.end..]]
            .concat()
    }

    /// Returns the text with lines inserted at the start of a line or at the end of the file.
    pub(super) fn insert(&self, offset: usize, lines: &str) -> String {
        let separator = if self.line_start(offset) == offset { "" } else { "\n" };
        self.replace(offset..offset, &format!("{separator}{lines}"))
    }

    /// Returns the text with an inline `rule = […]` array rewritten as sections, if the file has one.
    pub(super) fn expand_rules(&self) -> Option<String> {
        let array = self.document.get("rule")?.as_array()?;
        let lines = self.line_start(array.span()?.start)..self.line_end(array.span()?.end);
        let comments = |gap: Range<usize>| {
            let all = self.text.get(gap).unwrap_or_default().lines().filter_map(|line| line.split_once('#'));
            all.flat_map(|(_, comment)| ["#", comment, "\n"]).collect::<String>()
        };

        let mut sections = String::new();
        let mut copied = lines.start;
        for rule in array {
            sections += "\n[[rule]]\n";
            for (keys, value) in rule.as_inline_table()?.get_values() {
                let key: Vec<_> = keys.iter().map(|key| key.display_repr()).collect();
                let span = value.span()?;
                sections += &comments(copied..span.start);
                copied = copied.max(span.end);
                sections += &format!("{} = {}\n", key.join("."), &self.text[span]);
            }
        }

        sections += &comments(copied..lines.end);
        Some(self.replace(lines, "") + &with_line_endings(self.text, &sections))
    }

    /// Returns the text with a key of a section set or removed. A comment after the value remains.
    pub(super) fn set(&self, table: &Table, key: &str, value: Option<&str>) -> String {
        match (table.get(key).and_then(Item::as_value).and_then(Value::span), value) {
            (Some(old), Some(value)) => self.replace(old, value),
            (Some(old), None) => {
                let end = self.line_end(old.end);
                self.replace(self.line_start(old.start)..end, self.text[old.end..end].trim_start())
            }
            (None, Some(value)) => {
                self.insert(self.line_end(end_of(table, false)), &format!("{key} = {value}\n"))
            }
            (None, None) => self.text.to_string(),
        }
    }
}

pub(super) fn string<'t>(table: &'t Table, key: &str) -> Option<&'t str> {
    table.get(key)?.as_str()
}

/// Returns an offset in the last line of a section.
fn end_of(table: &Table, with_subsections: bool) -> usize {
    let ends = table.iter().filter_map(|(_, item)| match item {
        Item::Table(inner) => {
            (with_subsections || inner.is_dotted()).then(|| end_of(inner, with_subsections))
        }
        item => Some(item.as_value()?.span()?.end),
    });
    ends.max().unwrap_or(table.span().unwrap_or_default().start)
}

/// Converts `lines` to the line endings of `text`.
pub(super) fn with_line_endings(text: &str, lines: &str) -> String {
    if text.contains("\r\n") { lines.replace("\r\n", "\n").replace('\n', "\r\n") } else { lines.to_string() }
}
