//! Lints for the conditions and operands of compiled policies. An expression that cannot do what it says is a
//! [mistake](crate::Diagnostic::is_mistake), and one that is only suspicious gets a warning.

use super::{decision_table, locations::PolicySource};
use crate::{
    Diagnostic, masking,
    model::{ColumnSource, Matching, OutputField, Policy},
};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_cel::{Regions, TextComparison};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    suggest::nearest,
    types::Type,
    value::{Value, convert},
};

/// The maximum number of comparisons to lint.
const COMPARISONS_MAX: usize = 2_000;
/// The maximum number of actions to consider for spelling suggestions.
const ACTIONS_MAX: usize = 100;

/// The severity and message of a finding.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Mistake(String),
    Warning(String),
}

/// The findings by the source text of their expression. A `[let]` is compiled once for each distinct `after`
/// delay, so the same one can be found repeatedly.
type Findings = BTreeSet<(String, Finding)>;

/// Lints a policy. `all` holds the pack's policies, which may write the tables that this one reads.
pub(super) fn lint(
    catalog: &Catalog,
    policy: &Policy,
    all: &[Policy],
    source: &PolicySource<'_>,
    found: &mut Vec<Diagnostic>,
) {
    for message in masking::leaks(policy, catalog) {
        source.name().mistake(found, message);
    }

    let mut findings = Findings::new();
    for (number, rules) in policy.with_follow_ups().enumerate() {
        for (index, message) in contradictions(rules) {
            let is_immediate = number == 0;
            let when = &rules.logic.rules[index].when;
            let location = if is_immediate { source.rule(index) } else { source.expression(policy, when) };
            location.mistake(found, message);
        }

        lint_labels(catalog, rules, &mut findings);
        lint_lookups(rules, all, &mut findings);
        lint_functions(rules, &mut findings);
        lint_strings(catalog, rules, all, &mut findings);
    }

    for (expression, finding) in findings {
        let location = source.expression(policy, &expression);
        match finding {
            Finding::Mistake(message) => location.mistake(found, message),
            Finding::Warning(message) => location.warning(found, message),
        }
    }
}

/// Returns the index of each rule whose comparisons exclude each other, and a message.
fn contradictions(policy: &Policy) -> Vec<(usize, String)> {
    let rules = &policy.logic.rules;
    let conditions = Vec::from_iter(rules.iter().map(|rule| rule.condition));
    let regions = Regions::new(&policy.logic.program, &conditions);

    let describe = |index: usize| {
        let value = regions.contradiction(index)?;
        let name = &rules[index].name;
        Some((index, format!("{name} never matches: the constraints on `{value}` contradict each other")))
    };
    (0..rules.len()).filter_map(describe).collect()
}

/// Finds aggregates that lose the events whose label has not arrived.
fn lint_labels(catalog: &Catalog, policy: &Policy, findings: &mut Findings) {
    for history in &policy.sources.labeled {
        let table = catalog.table(history.path.table);
        for &position in &history.columns {
            let column = &table.columns[position];
            if !column.nullable || column.has_default() {
                continue;
            }

            let name = column.name.to_ascii_lowercase();
            let blank = match column.column_type {
                Type::Boolean => "false",
                Type::Timestamp => "timestamp(0)",
                Type::Varchar { .. } | Type::Uuid => "\"\"",
                _ => "0",
            };

            // If zero or false means fraud, a test for it is a positive one.
            let is_label = history.path.table == policy.event.table && policy.event.label == Some(position);
            if is_label && policy.event.is_fraud(Some(blank)) {
                continue;
            }

            for text in policy.logic.program.aggregates_losing_nulls(history.source, table, position) {
                let message = format!(
                    "`{text}` does not hold for an event whose {name} has not arrived, because every test of \
                     NULL is unknown; write coalesce(e.{name}, {blank}) to include such an event e, or \
                     filter by given(e.{name}) to exclude it"
                );
                findings.insert((text, Finding::Mistake(message)));
            }
        }
    }
}

/// Finds lookups of a normalized value in a list whose entries are stored as they were entered.
fn lint_lookups(policy: &Policy, all: &[Policy], findings: &mut Findings) {
    let program = &policy.logic.program;
    for (index, list) in policy.sources.lists.iter().enumerate() {
        // Addresses and numbers are parsed, so their spelling does not matter.
        if list.matching == Matching::Network || list.number_type.is_some() {
            continue;
        }

        let of_entries = BTreeSet::from_iter(all.iter().flat_map(|other| {
            let uses = other.sources.lists.iter().filter(|other_list| other_list.name == list.name);
            uses.flat_map(|other_list| other.event.normalizer(&other_list.column).functions())
        }));

        let name = &list.name;
        let column = &list.column;
        for (text, of_value) in program.list_lookups(index) {
            let Some(function) = of_value.difference(&of_entries).next() else { continue };
            let example = match *function {
                "replace" => format!("{column}.replace(…)"),
                _ if function.ends_with("_normal") => format!("{function}({column})"),
                _ => format!("{column}.{function}()"),
            };

            let message = format!(
                "`{text}` applies {function} to the value but not to the entries of {name}, so entries with \
                 another spelling never match; normalize the list's column in [event.inputs], as in \
                 {column} = '{example}', which also normalizes new entries"
            );
            findings.insert((text, Finding::Mistake(message)));
        }

        let is_mixed_case = |entry: &&String| !entry.contains('@') && **entry != entry.to_lowercase();
        if let Some(entry) = list.initial_entries.iter().find(is_mixed_case)
            && program.looks_up_domains(index)
        {
            let message = format!("entry '{entry}' would never match; write '{}'", entry.to_lowercase());
            findings.insert((entry.clone(), Finding::Mistake(message)));
        }
    }
}

/// Finds misunderstood results of functions.
fn lint_functions(policy: &Policy, findings: &mut Findings) {
    for (expression, reason) in policy.logic.program.impossible_comparisons().take(COMPARISONS_MAX) {
        let message = format!("the operands of `{expression}` are never equal: {reason}");
        findings.insert((expression, Finding::Mistake(message)));
    }

    for expression in policy.logic.program.lone_milliseconds().take(COMPARISONS_MAX) {
        let advice = "compare durations instead, as in now - at < duration(\"500ms\")";
        let message =
            format!("`{expression}` returns only the sub-second part, not the total duration; {advice}");
        findings.insert((expression, Finding::Warning(message)));
    }
}

/// Finds comparisons of a column with a string that it does not hold.
fn lint_strings(catalog: &Catalog, policy: &Policy, all: &[Policy], findings: &mut Findings) {
    let actions_in = |(table, column): (TableId, usize)| {
        let writes_action = move |writer: &&Policy| {
            writer.event.table == table
                && writer.event.column_sources.get(column) == Some(&ColumnSource::Output(OutputField::Action))
        };
        let actions = all.iter().filter(writes_action).flat_map(|writer| &writer.logic.actions);
        BTreeSet::from_iter(actions.map(|(action, _)| action.as_str()))
    };

    let comparisons = policy.logic.program.text_comparisons().into_iter().take(COMPARISONS_MAX);
    let comparisons: Vec<_> = comparisons
        .filter_map(|comparison| Some((policy.column_of(catalog, comparison.operand)?, comparison)))
        .collect();

    // First collect the valid actions that each scope tests for, because they affect the findings below.
    let mut actions = BTreeMap::new();
    let mut compared = BTreeMap::<_, BTreeSet<&str>>::new();
    for (column, TextComparison { text, scope, .. }) in &comparisons {
        let actions = actions.entry(*column).or_insert_with(|| actions_in(*column));
        compared.entry((*column, *scope)).or_default().extend(actions.get(text));
    }

    for (column, TextComparison { text, scope, source_text: expression, .. }) in comparisons {
        let column_type = catalog.table(column.0).columns[column.1].column_type;
        let finding = lint_action(text, &actions[&column], &compared[&(column, scope)]);
        let finding = match finding.or_else(|| lint_literal(text, column_type)) {
            Some(Finding::Mistake(message)) => Finding::Mistake(format!("`{expression}`: {message}")),
            Some(Finding::Warning(message)) => Finding::Warning(format!("`{expression}`: {message}")),
            None => continue,
        };
        findings.insert((expression, finding));
    }
}

/// Reports a string that looks like a pattern, or that a column of this type cannot hold.
fn lint_literal(text: &str, column_type: Type) -> Option<Finding> {
    let stored = convert(&Value::from(text), column_type);
    if decision_table::may_be_condition(text) {
        let advice = "in a decision table, leave the cell empty to match anything, or use in ['A', 'B'] for \
                      several values";
        let message = format!("the value is compared as a literal string; {advice}");
        return Some(if stored.is_ok() { Finding::Warning(message) } else { Finding::Mistake(message) });
    }

    Some(Finding::Mistake(match stored {
        Ok(canonical) if column_type == Type::Uuid && canonical != text.into() => {
            format!("UUIDs are compared in canonical form; write \"{canonical}\"")
        }
        Ok(_) => return None,
        Err(error) if column_type == Type::Uuid => error.to_string(),
        Err(_) => format!("{text:?} is too long for {column_type}"),
    }))
}

/// Reports a comparison of an action column with `text`, if no policy produces that action.
///
/// `compared` holds the valid actions that the same rows are also tested for. Rows can have the actions of an
/// earlier version of the rules, so `text` is a mistake only if it stands in for a similar valid action.
fn lint_action(text: &str, actions: &BTreeSet<&str>, compared: &BTreeSet<&str>) -> Option<Finding> {
    if actions.is_empty() || actions.contains(text) {
        return None;
    }

    let first: Vec<_> = actions.iter().copied().take(ACTIONS_MAX).collect();
    if let Some(suggestion) =
        nearest(text, first.iter().copied()).filter(|suggestion| !compared.contains(suggestion))
    {
        return Some(Finding::Mistake(format!(
            "no policy produces action {text}; did you mean {suggestion}? If you renamed it, test for both"
        )));
    }

    let more = if first.len() < actions.len() { " and more" } else { "" };
    let all = first.join(", ");
    let message = format!("no policy produces action {text}; the current actions are {all}{more}");
    compared.is_empty().then_some(Finding::Warning(message))
}
