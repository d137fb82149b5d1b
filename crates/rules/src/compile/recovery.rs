//! Error recovery, so that one check reports all errors of a pack.
//!
//! Serde stops at its first error. [`parse`] reports that error, repairs the document and tries again. The
//! repaired document serves only to find more errors, and never becomes a policy.

use super::{
    PolicyCompiler,
    definition::{EventDefinition, PolicyDefinition},
    diagnostic::{Diagnostic, Diagnostics, PLACEHOLDER, toml_error_message},
    is_policy,
};
use serde::de::DeserializeOwned;
use std::ops::Range;
use tollgate_cel::Compiler;
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableId},
    suggest::nearest,
    types::Type,
};
use toml::{
    Spanned,
    de::{DeArray, DeTable, DeValue, ValueDeserializer},
};

/// The maximum number of repairs per file, because each one deserializes the file again.
const REPAIRS_MAX: usize = 50;

/// The maximum number of names to remember from invalid parts of a pack.
pub(super) const INVALID_NAMES_MAX: usize = 1_000;

type Node<'a> = Spanned<DeValue<'a>>;

/// The usable part of a TOML file.
pub struct Parsed<T> {
    /// `None` if the file could not be repaired.
    pub value: Option<T>,
    /// The names in the discarded parts. If there are any, a section or key that seems absent may not be.
    pub(super) discarded: Vec<String>,
}

/// Deserializes a TOML file, and adds all syntax errors, unknown or missing keys and wrong types to `found`.
pub fn parse<T: DeserializeOwned>(file: &str, text: &str, found: &mut Vec<Diagnostic>) -> Parsed<T> {
    if let Ok(value) = toml::from_str(text) {
        return Parsed { value: Some(value), discarded: Vec::new() };
    }

    let mut diagnostics = Diagnostics::new(file, text, found);
    let (root, errors) = DeTable::parse_recoverable(text);
    let root = Spanned::new(root.span(), DeValue::Table(root.into_inner()));
    let mut document = Document { root, discarded: Vec::new(), changed: Vec::new() };
    let value = if errors.is_empty() { document.deserialize(text, &mut diagnostics) } else { None };

    report_syntax_errors(text, errors, &mut diagnostics);
    if value.is_none() {
        collect_names("", &document.root, &mut document.discarded);
    }

    Parsed { value, discarded: document.discarded }
}

/// Reports the first syntax error of each line, up to one that makes the parser misread the lines after it.
fn report_syntax_errors(text: &str, mut errors: Vec<toml::de::Error>, diagnostics: &mut Diagnostics<'_>) {
    let start = |error: &toml::de::Error| text.floor_char_boundary(error.span().map_or(0, |span| span.start));
    errors.truncate(REPAIRS_MAX);
    let line_start = |error: &toml::de::Error| text[..start(error)].rfind('\n').map_or(0, |end| end + 1);
    errors.sort_by_cached_key(line_start);
    errors.dedup_by_key(|error| line_start(error));

    for error in &errors {
        diagnostics.error(start(error), toml_error_message(text, error));

        // After a broken or unclosed bracket, further errors are probably consequences of this one.
        let (before, rest) = text.split_at(line_start(error));
        let count = |brackets: [char; 2]| before.matches(brackets).count();
        let line = rest.lines().next().unwrap_or_default();
        if line.contains(['[', '{']) || count(['[', '{']) != count([']', '}']) {
            break;
        }
    }
}

struct Document<'a> {
    root: Node<'a>,
    discarded: Vec<String>,
    /// The spans of the tables that lost a key. A key that they lack is not reported again.
    changed: Vec<Range<usize>>,
}

impl Document<'_> {
    fn deserialize<T: DeserializeOwned>(
        &mut self,
        text: &str,
        diagnostics: &mut Diagnostics<'_>,
    ) -> Option<T> {
        let mut last_table = 0..0;
        for _ in 0..REPAIRS_MAX {
            let error = match T::deserialize(ValueDeserializer::from(self.root.clone())) {
                Ok(value) => return Some(value),
                Err(error) => error,
            };

            // Serde provides the kind of error and the valid keys only as text.
            let span = error.span().unwrap_or_default();
            let message = toml_error_message(text, &error);
            let mut quoted = message.split('`').skip(1).step_by(2);
            if message.starts_with("unknown field") {
                let key = quoted.next().unwrap_or_default();
                let suggestion = nearest(key, quoted);
                let hint = suggestion.map(|known| format!("unknown field `{key}`; did you mean `{known}`?"));
                diagnostics.error(span.start, hint.unwrap_or_else(|| message.clone()));
                self.replace_key(&span, suggestion)?;
            } else if message.starts_with("missing field") {
                if !self.changed.contains(&span) {
                    diagnostics.error(span.start, &message);
                }
                self.insert_placeholder(&span, quoted.next()?)?;
                last_table = span;
            } else {
                diagnostics.error(span.start, &message);
                // The placeholder is a string. If the key needs another type, its table is unusable.
                self.remove_value(if span == PLACEHOLDER { &last_table } else { &span })?;
            }
        }

        diagnostics.error(text.len(), "too many errors; fix those above to check the rest of this file");
        None
    }

    /// Renames the key at `span`, or removes it if the intended name is unknown or taken.
    fn replace_key(&mut self, span: &Range<usize>, intended: Option<&str>) -> Option<()> {
        edit(&mut self.root, &mut |node| {
            let table_span = node.span();
            let DeValue::Table(table) = node.get_mut() else { return None };
            let key = table.keys().find(|key| key.span() == *span)?.clone();
            let value = table.remove(&key)?;

            match intended.filter(|name| table.keys().all(|key| key.get_ref() != name)) {
                Some(name) => {
                    table.insert(Spanned::new(key.span(), name.to_string().into()), value);
                }
                None => {
                    self.changed.push(table_span);
                    collect_names("", &value, &mut self.discarded);
                }
            }

            Some(())
        })
    }

    fn insert_placeholder(&mut self, span: &Range<usize>, key: &str) -> Option<()> {
        // An empty name marks the document as incomplete without hiding errors about any real name.
        self.discarded.push(String::new());
        edit(&mut self.root, &mut |node| {
            if node.span() != *span {
                return None;
            }

            let DeValue::Table(table) = node.get_mut() else { return None };
            let value = Spanned::new(PLACEHOLDER, DeValue::String("".into()));
            table.insert(Spanned::new(PLACEHOLDER, key.to_string().into()), value);
            Some(())
        })
    }

    fn remove_value(&mut self, span: &Range<usize>) -> Option<()> {
        edit(&mut self.root, &mut |node| {
            let (name, value) = match node.get_mut() {
                DeValue::Table(table) => {
                    let key = table.iter().find(|(_, value)| value.span() == *span)?.0.clone();
                    (key.get_ref().to_string(), table.remove(&key)?)
                }
                DeValue::Array(array) => {
                    let position = array.iter().position(|item| item.span() == *span)?;
                    let mut items = Vec::from_iter(std::mem::replace(array, DeArray::new()));
                    let value = items.remove(position);
                    *array = items.into_iter().collect();
                    (String::new(), value)
                }
                _ => return None,
            };

            collect_names(&name, &value, &mut self.discarded);
            self.discarded.push(name);
            self.changed.push(node.span());
            Some(())
        })
    }
}

/// Applies `change` to each node, children first, until it succeeds. The parser limits the depth.
fn edit<'a>(node: &mut Node<'a>, change: &mut dyn FnMut(&mut Node<'a>) -> Option<()>) -> Option<()> {
    let below = match node.get_mut() {
        DeValue::Table(table) => table.iter_mut().find_map(|(_, value)| edit(value, change)),
        DeValue::Array(array) => array.iter_mut().find_map(|item| edit(item, change)),
        _ => None,
    };
    below.or_else(|| change(node))
}

/// Collects the names that the value of `key` could define for expressions.
fn collect_names(key: &str, node: &Node<'_>, names: &mut Vec<String>) {
    match node.get_ref() {
        DeValue::Table(table) => {
            for (key, value) in table.iter() {
                names.push(key.get_ref().to_string());
                collect_names(key.get_ref(), value, names);
            }
        }
        DeValue::Array(array) => {
            for item in array.iter() {
                collect_names(key, item, names);
            }
        }
        DeValue::String(name) if ["table", "history"].contains(&key) => names.push(name.to_lowercase()),
        _ => {}
    }
}

/// Returns the errors in a pack's policies that can be found without its tables.
pub fn errors_without_schema(pack: &PackDef) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text) in pack.files.iter().filter(|(name, _)| is_policy(name)) {
        let Some(policy) = parse::<PolicyDefinition>(file, text, &mut found).value else { continue };
        let named = policy.lets.0.iter().chain(&policy.features.0).map(|(_, text)| text);
        for expression in named.chain(policy.enabled_rules().map(|rule| &rule.when)) {
            if let Err(error) = Compiler::check_syntax(expression.get_ref()) {
                Diagnostics::new(file, text, &mut found).error_in_text(expression.span(), error);
            }
        }
    }

    found
}

/// Returns the table and time column of an event. For an unknown name, returns the most likely one.
pub(super) fn likely_history(catalog: &Catalog, event: &EventDefinition) -> Option<(TableId, usize)> {
    let name = event.table.get_ref();
    let tables = catalog.tables.iter().filter(|table| !table.is_internal());
    let id = catalog
        .find(name)
        .or_else(|| catalog.find(nearest(name, tables.map(|table| table.name.as_str()))?))?;
    let table = catalog.table(id);
    let any_time = || table.visible().iter().position(|column| column.column_type == Type::Timestamp);

    Some((id, table.column(event.time.get_ref()).or_else(any_time)?))
}

/// Removes the errors that only refer to an invalid definition.
pub(super) fn remove_consequences(found: &mut Vec<Diagnostic>) {
    let is_cause = |found: &Diagnostic| !found.is_consequence;

    // At least one error must remain to explain why the pack was rejected.
    if found.iter().any(|found| found.is_error && is_cause(found)) {
        found.retain(is_cause);
    }
}

impl PolicyCompiler<'_> {
    /// Reports that a required section or key is absent, unless it may have been discarded.
    pub(super) fn report_absence(&mut self, offset: usize, message: impl Into<String>) {
        if !self.is_incomplete {
            self.diagnostics.error(offset, message);
        }
    }
}
