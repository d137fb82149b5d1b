//! Structured editing of the rules in a pack's files. Comments and formatting are preserved. The comments
//! inside a rule and directly above it belong to the rule, and are moved or deleted with it.

pub mod outline;
mod source;
#[cfg(test)]
mod tests;

use crate::Files;
use serde::{Deserialize, Serialize};
use source::{PolicyFile, string, with_line_endings};
use std::collections::BTreeSet;
use tollgate_rules::{Diagnostic, NAME_RULE, SCHEMA_FILE, is_name};
use toml_edit::{DocumentMut, InlineTable, Item, Table, Value};
use utoipa::ToSchema;

/// The editable keys of a `[[rule]]` section. Edits leave its other keys unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleFields {
    pub name: String,
    /// The condition.
    pub when: String,
    pub action: Option<String>,
    /// `plain`, `allow` or `final`.
    pub precedence: Option<String>,
    pub points: Option<i64>,
    pub group: Option<String>,
    pub reason: Option<String>,
    pub customer: Option<String>,
    /// Whether the rule is evaluated. The default is true.
    pub enabled: Option<bool>,
}

/// A change to a policy.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum PolicyEdit {
    /// Adds a rule before the rule `before`, or else after the last rule.
    AddRule { rule: RuleFields, before: Option<String> },
    /// Replaces the editable keys of a rule. Omitted keys are removed.
    UpdateRule { name: String, rule: RuleFields },
    /// Moves a rule before the rule `before`, or else after the last rule.
    MoveRule { name: String, before: Option<String> },
    /// Deletes a rule and its comments.
    DeleteRule { name: String },
    /// Declares a list of the values of an event field.
    AddList { name: String, field: String },
    /// Declares an entity whose key is an event field.
    AddEntity { name: String, field: String },
}

impl RuleFields {
    fn from_table(table: &Table) -> RuleFields {
        let text = |key| string(table, key).map(|text| text.replace("\r\n", "\n"));
        RuleFields {
            name: text("name").unwrap_or_default(),
            when: text("when").unwrap_or_default(),
            action: text("action"),
            precedence: text("precedence"),
            points: table.get("points").and_then(Item::as_integer),
            group: text("group"),
            reason: text("reason"),
            customer: text("customer"),
            enabled: table.get("enabled").and_then(Item::as_bool),
        }
    }

    /// Returns each key with its value in TOML syntax.
    fn entries(&self) -> [(&'static str, Option<String>); 9] {
        let is_literal = !self.when.contains(|character: char| character == '\'' || character.is_control());
        [
            ("name", Some(quote(&self.name))),
            ("when", Some(if is_literal { format!("'{}'", self.when) } else { quote(&self.when) })),
            ("action", self.action.as_deref().map(quote)),
            ("precedence", self.precedence.as_deref().map(quote)),
            ("points", self.points.map(|points| points.to_string())),
            ("group", self.group.as_deref().map(quote)),
            ("reason", self.reason.as_deref().map(quote)),
            ("customer", self.customer.as_deref().map(quote)),
            ("enabled", self.enabled.map(|enabled| enabled.to_string())),
        ]
    }
}

fn quote(text: &str) -> String {
    Value::from(text).to_string()
}

/// The reason that an edit cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    #[error("policy {0:.100} does not exist or is not valid TOML")]
    UnknownPolicy(String),
    #[error("the edit does not fit the layout of {0}; edit the file instead")]
    Layout(String),
    #[error("{0}")]
    Invalid(String),
}

/// Applies an edit to the file of a policy. The result is valid TOML, but may not compile.
///
/// # Errors
///
/// Returns a message if the policy or a rule does not exist, or if a new name is invalid or taken.
pub fn apply(files: &mut Files, policy: &str, edit: &PolicyEdit) -> Result<(), EditError> {
    let source = PolicyFile::all(files).find(|source| source.policy() == policy);
    let source = source.ok_or_else(|| EditError::UnknownPolicy(policy.to_string()))?;
    let expanded = source.expand_rules();
    let source = match &expanded {
        Some(text) => PolicyFile::parse(source.file, text).map_err(EditError::Layout)?,
        None => source,
    };

    let file = source.file.to_string();
    let text = edit.apply(&source).map_err(EditError::Invalid)?;
    PolicyFile::parse(&file, &text).map_err(EditError::Layout)?;
    files.insert(file, text);
    Ok(())
}

/// Adds features, given by name and expression, and a scoring group, given by name and limit, to a policy.
pub(crate) fn add_definitions<'a>(
    files: &mut Files,
    policy: &str,
    features: impl Iterator<Item = (&'a str, &'a str)>,
    group: Option<(&str, i64)>,
) -> Result<(), EditError> {
    let source = PolicyFile::all(files).find(|source| source.policy() == policy);
    let source = source.ok_or_else(|| EditError::UnknownPolicy(policy.to_string()))?;
    let file = source.file.to_string();
    let mut document: DocumentMut = source.text.parse().map_err(|_| EditError::Layout(file.clone()))?;

    for (name, expression) in features {
        document.entry("features").or_insert_with(toml_edit::table)[name] = toml_edit::value(expression);
    }
    if let Some((name, limit)) = group {
        let groups = document["score"]["groups"].or_insert(toml_edit::value(InlineTable::new()));
        groups[name].or_insert(toml_edit::value(limit));
    }

    let text = with_line_endings(source.text, &document.to_string());
    files.insert(file, text);
    Ok(())
}

impl PolicyEdit {
    fn apply(&self, source: &PolicyFile<'_>) -> Result<String, String> {
        match self {
            PolicyEdit::AddRule { rule, before } => {
                check_new_name("rule", &rule.name, source.rule(&rule.name).is_ok())?;
                let lines = rule.entries().into_iter();
                let lines = lines.filter_map(|(key, value)| Some(format!("{key} = {}\n", value?)));
                insert_rule(source, &format!("[[rule]]\n{}", String::from_iter(lines)), before.as_deref())
            }
            PolicyEdit::UpdateRule { name, rule } => update_rule(source, name, rule),
            PolicyEdit::MoveRule { name, before } => {
                let lines = format!("{}\n", source.text[source.lines_of(source.rule(name)?)].trim_end());
                let rest = delete_rule(source, name)?;
                insert_rule(&PolicyFile::parse(source.file, &rest)?, &lines, before.as_deref())
            }
            PolicyEdit::DeleteRule { name } => delete_rule(source, name),
            PolicyEdit::AddList { name, field } => declare(source, "list", "lists", name, field),
            PolicyEdit::AddEntity { name, field } => declare(source, "entity", "entities", name, field),
        }
    }
}

fn check_new_name(kind: &str, name: &str, is_taken: bool) -> Result<(), String> {
    if !is_name(name) {
        return Err(format!("invalid {kind} name '{name:.100}': {NAME_RULE}"));
    }
    if is_taken {
        return Err(format!("{kind} {name} already exists; choose another name"));
    }
    Ok(())
}

fn insert_rule(source: &PolicyFile<'_>, lines: &str, before: Option<&str>) -> Result<String, String> {
    if let Some(next) = before {
        return Ok(source.insert(source.lines_of(source.rule(next)?).start, &format!("{lines}\n")));
    }

    // Plain rules must follow the decision tables.
    let ends = ["rule", "table"].map(|key| source.sections(key).last().map(|last| source.lines_of(last).end));
    Ok(source.insert(ends.into_iter().flatten().max().unwrap_or(source.text.len()), &format!("\n{lines}")))
}

fn update_rule(source: &PolicyFile<'_>, name: &str, rule: &RuleFields) -> Result<String, String> {
    let old = RuleFields::from_table(source.rule(name)?);
    if rule.name != name {
        check_new_name("rule", &rule.name, source.rule(&rule.name).is_ok())?;
    }

    let mut text = source.text.to_string();
    for ((key, value), _) in rule.entries().into_iter().zip(old.entries()).filter(|(new, old)| new != old) {
        let source = PolicyFile::parse(source.file, &text)?;
        let table = source.rule(if key == "name" { name } else { &rule.name })?;
        text = source.set(table, key, value.as_deref());
    }

    Ok(text)
}

fn delete_rule(source: &PolicyFile<'_>, name: &str) -> Result<String, String> {
    let mut lines = source.lines_of(source.rule(name)?);
    // TOML allows other sections between a rule and its subsections.
    if PolicyFile::parse(source.file, &source.text[lines.clone()])?.document.len() > 1 {
        return Err(format!("other sections interrupt rule {name}; edit {} instead", source.file));
    }

    let above = source.previous_line(lines.start);
    let below = lines.end..source.line_end(lines.end);
    if above.trim().is_empty() && source.text[below].trim().is_empty() {
        lines.start -= above.len();
    }

    Ok(source.replace(lines, ""))
}

fn declare(
    source: &PolicyFile<'_>,
    kind: &str,
    section: &str,
    name: &str,
    field: &str,
) -> Result<String, String> {
    let declared = source.document.get(section);
    let field = quote(field);
    check_new_name(kind, name, declared.is_some_and(|all| all.get(name).is_some()))?;

    let key = if kind == "list" { "of" } else { "column" };
    Ok(match declared {
        Some(Item::Table(table)) if table.is_dotted() => {
            source.set(table, &format!("{section}.{name}"), Some(&field))
        }
        // The new entry must come last, because the order of entities matters.
        Some(Item::Table(table)) if table.iter().any(|(_, item)| item.is_table()) => {
            source.insert(source.lines_of(table).end, &format!("\n[{section}.{name}]\n{key} = {field}\n"))
        }
        Some(Item::Table(table)) => source.set(table, name, Some(&field)),
        Some(Item::Value(Value::InlineTable(table))) => {
            match table.get_values().iter().filter_map(|(_, value)| Some(value.span()?.end)).max() {
                Some(end) => source.replace(end..end, &format!(", {name} = {field}")),
                None => source.replace(table.span().unwrap_or_default(), &format!("{{ {name} = {field} }}")),
            }
        }
        _ => {
            let entities = source.document.get("entities").and_then(Item::as_table);
            let offset = entities.filter(|table| !table.is_dotted()).map(|table| source.lines_of(table).end);
            source.insert(offset.unwrap_or(source.text.len()), &format!("\n[{section}]\n{name} = {field}\n"))
        }
    })
}

/// Appends the indexes that the compiler requires to `schema.sql`, and returns their statements.
pub fn add_missing_indexes(files: &mut Files, findings: &[Diagnostic]) -> Vec<String> {
    let Some(schema) = files.get_mut(SCHEMA_FILE) else { return Vec::new() };
    let statements =
        BTreeSet::from_iter(findings.iter().filter_map(|finding| finding.missing_index.as_deref()));
    for statement in &statements {
        let separator = if schema.ends_with('\n') { "" } else { "\n" };
        *schema += &with_line_endings(schema, &format!("{separator}{statement};\n"));
    }

    statements.into_iter().map(String::from).collect()
}
