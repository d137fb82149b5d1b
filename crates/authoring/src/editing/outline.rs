//! Describes a pack for an editor: its rules with their diagnostics, and the names that conditions can use.

use super::{
    RuleFields,
    source::{PolicyFile, string},
};
use crate::Files;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_cel::Kind;
use tollgate_rules::{
    Diagnostic, Policies, Policy,
    model::{ColumnSource, EntityPath, LedgerKind, OutputField, outcome_name},
};
use tollgate_schema::catalog::{Catalog, TableId};
use toml_edit::{Item, Table};
use utoipa::ToSchema;

/// The rules of a policy.
#[derive(Debug, Serialize, ToSchema)]
pub struct PolicyOutline {
    pub policy: String,
    pub file: String,
    /// Whether the policy has a `[score]` section.
    pub scoring: bool,
    /// Whether the policy runs on a schedule instead of deciding events.
    pub scheduled: bool,
    /// The action of each score level, by its lowest score.
    pub levels: BTreeMap<String, String>,
    /// The rules in evaluation order, including disabled ones.
    pub rules: Vec<RuleOutline>,
    /// The names in scope. If the files do not compile, they are those of the active version, if any.
    pub scope: Option<PolicyScope>,
}

/// A rule and its location.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct RuleOutline {
    pub rule: RuleFields,
    /// The source text of the remaining keys, such as side effects.
    pub other_keys: BTreeMap<String, String>,
    pub file: String,
    /// The line of the name. Null unless the rule is a `[[rule]]` section.
    pub line: Option<usize>,
    pub findings: Vec<RuleFinding>,
}

/// An error or warning in a rule.
#[derive(Debug, Serialize, ToSchema)]
pub struct RuleFinding {
    /// The key whose value has the problem, such as `when`.
    pub key: Option<String>,
    /// The one-based line within that value.
    pub line: usize,
    /// The one-based column, in characters.
    pub column: usize,
    pub is_error: bool,
    pub message: String,
}

/// The names that the rules of a policy can use.
#[derive(Debug, Serialize, ToSchema)]
pub struct PolicyScope {
    pub fields: Vec<TypedName>,
    /// The field that identifies an event.
    pub id_field: Option<String>,
    /// The field that reports sum.
    pub amount_field: Option<String>,
    /// The column of the policy's own history that holds the action of each event.
    pub action_column: Option<String>,
    /// The name of the policy's own history.
    pub history: String,
    pub entities: Vec<EntityScope>,
    /// The columns of each history.
    pub histories: BTreeMap<String, Vec<TypedName>>,
    /// The field whose values each list holds.
    pub lists: BTreeMap<String, String>,
    /// The source text of each `[let]` name, feature and model.
    pub definitions: BTreeMap<String, String>,
    /// The outcome of each action.
    pub actions: BTreeMap<String, String>,
    /// The point limit of each scoring group.
    pub groups: BTreeMap<String, i64>,
}

/// A field, column or ledger.
#[derive(Debug, Serialize, ToSchema)]
pub struct TypedName {
    pub name: String,
    /// `boolean`, `integer`, `decimal`, `float`, `string`, `bytes`, `timestamp` or `duration`.
    #[serde(rename = "type")]
    pub kind: &'static str,
}

/// The members of an entity.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityScope {
    pub name: String,
    /// The field that holds its key.
    pub field: String,
    pub histories: Vec<String>,
    /// The columns of its row, and its ledgers.
    pub attributes: Vec<TypedName>,
}

/// A function of the rule language.
#[derive(Debug, Serialize, ToSchema)]
pub struct RuleFunction {
    pub name: &'static str,
    /// The type that it is a method of: `history`, `string` or `timestamp`.
    pub receiver: Option<&'static str>,
    pub example: &'static str,
}

/// Returns the functions of the rule language.
pub fn functions() -> Vec<RuleFunction> {
    let all = tollgate_cel::function_examples().map(|(name, example)| {
        let receiver = match example {
            _ if example.starts_with(name) => None,
            _ if example.starts_with("history.") => Some("history"),
            _ if name.starts_with("get") => Some("timestamp"),
            _ => Some("string"),
        };
        RuleFunction { name, receiver, example }
    });

    let mut seen = BTreeSet::new();
    all.filter(|function| seen.insert((function.name, function.receiver))).collect()
}

/// Describes the policy files that are valid TOML. `compiled` and `catalog` provide the names in scope.
pub fn policies(
    pack: &str,
    files: &Files,
    findings: &[Diagnostic],
    (compiled, catalog): (&Policies, &Catalog),
) -> Vec<PolicyOutline> {
    let mut seen = BTreeSet::from([String::new()]);
    let describe = |source: PolicyFile<'_>| {
        let policy = compiled.get(pack, source.policy());
        let mut rules = policy.map(|policy| read_only_rules(&source, policy)).unwrap_or_default();
        rules.extend(editable_rules(&source, findings));

        PolicyOutline {
            policy: source.policy().to_string(),
            file: source.file.to_string(),
            scoring: source.document.contains_key("score"),
            scheduled: source.document.contains_key("every"),
            levels: source.sections("level").filter_map(level).collect(),
            rules,
            scope: policy.map(|policy| scope(&source, policy, catalog)),
        }
    };

    PolicyFile::all(files).filter(|source| seen.insert(source.policy().to_string())).map(describe).collect()
}

fn level(table: &Table) -> Option<(String, String)> {
    Some((table.get("from")?.as_integer()?.to_string(), string(table, "action")?.to_string()))
}

/// Returns the rows of decision tables, and the rules of a file that writes them as an inline array.
fn read_only_rules(source: &PolicyFile<'_>, policy: &Policy) -> Vec<RuleOutline> {
    let tables =
        source.sections("table").filter_map(|table| string(table, "name").zip(string(table, "file")));
    let tables = BTreeMap::from_iter(tables);
    let editable = BTreeSet::from_iter(source.sections("rule").filter_map(|rule| string(rule, "name")));
    let has_inline = ["rule", "table"].iter().any(|key| source.document.get(key).is_some_and(Item::is_array));

    let rules = policy.logic.rules.iter().filter(|rule| !editable.contains(&*rule.name));
    let outlines = rules.filter_map(|rule| {
        let row = rule.name.rsplit_once('_').filter(|(_, number)| number.parse::<u32>().is_ok());
        let file =
            row.and_then(|(table, _)| tables.get(table).copied()).or(has_inline.then_some(source.file))?;
        let rule = RuleFields {
            name: rule.name.clone(),
            when: rule.when.clone(),
            action: rule.action.clone(),
            points: (rule.points != 0).then_some(rule.points),
            ..RuleFields::default()
        };

        Some(RuleOutline { rule, file: file.to_string(), ..RuleOutline::default() })
    });

    outlines.collect()
}

pub(super) fn editable_rules(source: &PolicyFile<'_>, findings: &[Diagnostic]) -> Vec<RuleOutline> {
    let text = source.text;
    let line_starts: Vec<_> =
        [0].into_iter().chain(text.match_indices('\n').map(|(offset, _)| offset + 1)).collect();
    let located = findings.iter().filter(|finding| finding.file == source.file).filter_map(|finding| {
        let start = *line_starts.get(finding.line.checked_sub(1)?)?;
        let mut rest = text[start..].chars();
        let character = rest.nth(finding.column.checked_sub(1)?)?;
        Some((text.len() - rest.as_str().len() - character.len_utf8(), finding))
    });

    let located = Vec::from_iter(located);
    let editable = RuleFields::default().entries().map(|(key, _)| key);
    let describe = |table: &Table| {
        let lines = source.lines_of(table);
        let name_offset = table.get("name").and_then(Item::span).map_or(lines.start, |span| span.start);
        let others = table.iter().filter(|(key, _)| !editable.contains(key));
        let source_of = |item: &Item| match item {
            Item::Table(inner) => text[source.lines_of(inner)].trim().to_string(),
            item => text[item.span().unwrap_or_default()].to_string(),
        };
        let in_rule = located.iter().filter(|(offset, _)| lines.contains(offset));

        RuleOutline {
            rule: RuleFields::from_table(table),
            other_keys: others
                .take(OTHER_KEYS_MAX)
                .map(|(key, item)| (key.into(), format!("{:.1000}", source_of(item))))
                .collect(),
            file: source.file.to_string(),
            line: Some(line_starts.partition_point(|start| *start <= name_offset)),
            findings: in_rule.map(|(offset, finding)| locate(text, table, *offset, finding)).collect(),
        }
    };

    source.sections("rule").map(describe).collect()
}

/// A bound on the keys that are reported for an invalid rule. A valid rule has fewer.
const OTHER_KEYS_MAX: usize = 16;

/// Converts a file offset to a position within a value of a rule.
fn locate(text: &str, table: &Table, file_offset: usize, finding: &Diagnostic) -> RuleFinding {
    let found = table.iter().find_map(|(key, item)| {
        let span = item.span().filter(|span| span.contains(&file_offset))?;
        let value = item.as_str().unwrap_or_default();
        let is_multiline = ["'''", "\"\"\""].iter().any(|quotes| text[span.clone()].starts_with(quotes));

        // The compiler adds the offset in the decoded string to the position after the opening quotes.
        let offset = (file_offset - span.start).saturating_sub(if is_multiline { 3 } else { 1 });
        Some((key, &value[..value.floor_char_boundary(offset)]))
    });

    let before = found.map_or("", |(_, before)| before);
    RuleFinding {
        key: found.map(|(key, _)| key.to_string()),
        line: 1 + before.matches('\n').count(),
        column: 1 + before.chars().rev().take_while(|character| *character != '\n').count(),
        is_error: finding.is_error,
        message: finding.message.clone(),
    }
}

fn typed(name: String, kind: Kind) -> TypedName {
    let kind = match kind {
        Kind::Bool => "boolean",
        Kind::Integer => "integer",
        Kind::Decimal => "decimal",
        Kind::Float => "float",
        Kind::Text => "string",
        Kind::Binary => "bytes",
        Kind::Time => "timestamp",
        Kind::Duration => "duration",
    };

    TypedName { name, kind }
}

fn columns(catalog: &Catalog, table: TableId) -> Vec<TypedName> {
    let columns = catalog.table(table).columns.iter();
    columns
        .map(|column| typed(column.name.to_ascii_lowercase(), Kind::from_type(column.column_type)))
        .collect()
}

fn scope(source: &PolicyFile<'_>, policy: &Policy, catalog: &Catalog) -> PolicyScope {
    let Policy { event, sources, logic, .. } = policy;
    let field = |index: usize| event.names.get(index).cloned();
    let table = catalog.table(event.table);
    let kind_of = |name: &str| {
        table.column(name).map_or(Kind::Time, |index| Kind::from_type(table.columns[index].column_type))
    };
    let entity = |entity: &EntityPath| {
        let ledgers = entity.ledgers.iter().map(|ledger| {
            typed(
                ledger.name.clone(),
                if ledger.kind == LedgerKind::Tag { Kind::Bool } else { Kind::Integer },
            )
        });

        EntityScope {
            name: entity.name.clone(),
            field: field(entity.value).unwrap_or_default(),
            histories: entity.history_names.clone(),
            attributes: entity.row.into_iter().flat_map(|row| columns(catalog, row)).chain(ledgers).collect(),
        }
    };

    let histories =
        sources.entities.iter().flat_map(|entity| entity.history_names.iter().zip(&entity.histories));
    let history = source.document.get("event").and_then(|event| event.get("history")?.as_str());

    let action = ColumnSource::Output(OutputField::Action);
    let action_column = event.column_sources.iter().position(|source| *source == action);

    PolicyScope {
        fields: event.names.iter().map(|name| typed(name.clone(), kind_of(name))).collect(),
        id_field: event.id.and_then(field),
        amount_field: event.money.and_then(field),
        action_column: action_column.map(|column| event.column_names[column].clone()),
        history: history.map_or_else(|| event.table_name.to_ascii_lowercase(), String::from),
        entities: sources.entities.iter().map(entity).collect(),
        histories: histories.map(|(name, path)| (name.clone(), columns(catalog, path.table))).collect(),
        lists: sources
            .lists
            .iter()
            .map(|list| (list.name.clone(), list.column.to_ascii_lowercase()))
            .collect(),
        definitions: logic.lets.iter().cloned().collect(),
        actions: logic
            .actions
            .iter()
            .map(|(name, outcome)| (name.clone(), outcome_name(*outcome).into()))
            .collect(),
        groups: logic.scoring.iter().flat_map(|scoring| scoring.groups.clone()).collect(),
    }
}
