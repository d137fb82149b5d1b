//! Lints for valid but probably unintended constructs in a pack:
//!
//! - rules that never match, are hidden by other rules, or leave gaps;
//! - unreachable levels and misspelled actions;
//! - columns, labels and streams that are never written;
//! - windows longer than the event retention period;
//! - leaks of personal data, and entities without an index;
//! - implausible operands.
//!
//! They run when rules are checked, but not at startup or when a table is added.

use crate::{
    compile::{
        self, decision_table,
        definition::{LevelDefinition, PolicyDefinition},
        diagnostic::{Diagnostic, Diagnostics},
    },
    masking,
    model::{ColumnSource, OutputField, Policy, SCORE_MAX},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_cel::{Gap, Regions, TextComparison, find_file, format_duration};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableId},
    row::Slot,
    suggest::{did_you_mean, nearest},
    value::{Value, convert},
};

/// The number of leading decision table rows that are checked for hiding later rows.
const ROWS_COMPARED_MAX: usize = 1_000;

/// The maximum number of comparisons to lint.
const COMPARISONS_MAX: usize = 2_000;
/// The maximum number of actions to consider for spelling suggestions.
const ACTIONS_MAX: usize = 100;

/// A file name, the file's text, and a byte offset into it.
type SourceLocation<'a> = (&'a str, &'a str, usize);

/// Returns the lint warnings for a pack. `policies` is the result of compiling it against `catalog`.
pub fn find(catalog: &Catalog, pack: &PackDef, policies: &[Arc<Policy>]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text, definition) in compile::definitions_of(pack) {
        let name = &definition.policy;
        if let Some(policy) = policies.iter().find(|policy| policy.id.name == *name.get_ref()) {
            let rule_locations = rule_locations(pack, (file, text), &definition);
            debug_assert_eq!(rule_locations.len(), policy.logic.rules.len(), "each rule has a location");

            let mut warn = |(file, text, offset): SourceLocation<'_>, message| {
                Diagnostics::new(file, text, &mut found).warning(offset, message);
            };
            lint_rules(policy, |rule, message| warn(rule_locations[rule], message));

            for (action, message) in lint_spelling(policy, &definition) {
                warn((file, text, text.find(action).unwrap_or(name.span().start)), message);
            }

            let policy_warnings = masking::warnings(policy, catalog)
                .into_iter()
                .chain(lint_entities(policy, catalog))
                .chain(lint_events(catalog, policy, policies))
                .chain(lint_points(policy));

            for message in policy_warnings {
                warn((file, text, name.span().start), message);
            }

            let level_warnings =
                lint_levels(policy, &definition).into_iter().chain(lint_time_mode(policy, &definition));
            let column_warnings = lint_columns(catalog, policy, &definition);
            for (offset, message) in
                level_warnings.chain(column_warnings).chain(lint_writes(policy, &definition))
            {
                warn((file, text, offset), message);
            }

            let mut warn_at = |expression: &str, message| {
                let in_file = text.find(expression).map(|offset| (file, text, offset));
                let in_rule = || {
                    let rule = policy.logic.rules.iter().position(|rule| rule.when.contains(expression))?;
                    Some(rule_locations[rule])
                };
                warn(in_file.or_else(in_rule).unwrap_or((file, text, name.span().start)), message);
            };

            // A `[let]` is compiled once for each distinct `after` delay, so deduplicate its warnings.
            let mut reported = BTreeSet::new();
            let mut warn_once = |expression: &str, message: String| {
                if reported.insert((expression.to_string(), message.clone())) {
                    warn_at(expression, message);
                }
            };

            for rules in policy.with_follow_ups() {
                lint_windows(catalog, rules, &mut warn_once);
                lint_operands(catalog, rules, policies, &mut warn_once);
            }
        }
    }

    found
}

/// Returns a warning for each entity without an index that rules do not use. Its only purpose is then
/// investigation, which needs the index.
fn lint_entities(policy: &Policy, catalog: &Catalog) -> Vec<String> {
    let mut warnings = Vec::new();
    for (entity, path) in policy.sources.entities.iter().enumerate().skip(1) {
        let is_read = policy.with_follow_ups().any(|rules| rules.logic.program.reads_entity(entity));
        let is_unused =
            policy.stores_decisions() && path.row.is_none() && path.ledgers.is_empty() && !is_read;

        if is_unused && let Some(index) = policy.missing_index(catalog, entity) {
            let name = &path.name;
            warnings.push(format!(
                "entity {name} has no index, so lookups can miss its older events; add {index}"
            ));
        }
    }

    warnings
}

/// Returns the source location of each rule, in policy order (decision table rows first).
fn rule_locations<'a>(
    pack: &'a PackDef,
    (file, text): (&'a str, &'a str),
    definition: &PolicyDefinition,
) -> Vec<SourceLocation<'a>> {
    let rows = definition.tables.iter().flat_map(|table| {
        let (file, text) = find_file(&pack.files, table.file.get_ref()).expect("the pack was compiled");

        // Only the offsets are needed. Treating every column as a string skips the checks of numbers.
        let rows = decision_table::rules(table, text, |_| true).expect("the pack was compiled");
        rows.into_iter().map(move |row| (file, text, row.offset))
    });

    let rules = definition.enabled_rules().filter(|rule| rule.after.is_none());
    let rules = rules.map(|rule| (file, text, rule.name.span().start));
    rows.chain(rules).collect()
}

/// Finds unreachable and redundant rules, and gaps between rules. `warn` receives a rule index and a message.
fn lint_rules(policy: &Policy, mut warn: impl FnMut(usize, String)) {
    let rules = &policy.logic.rules;
    let conditions: Vec<_> = rules.iter().map(|rule| rule.condition).collect();
    let regions = Regions::new(&policy.logic.program, &conditions);

    // Only the first matching row of a first-hit table applies.
    let hidden_by = |index: usize| {
        let table = rules[index].first_hit_table?;
        let mut before =
            (0..index.min(ROWS_COMPARED_MAX)).filter(|other| rules[*other].first_hit_table == Some(table));
        before.find(|other| regions.is_within(index, *other))
    };

    for (index, rule) in rules.iter().enumerate() {
        let name = &rule.name;
        if rule.advice.as_ref().is_some_and(|advice| advice.contains('{')) {
            warn(
                index,
                format!(
                    "braces in the advice of {name} are output literally; only reason and customer \
                     support placeholders"
                ),
            );
        }

        if let Some(reason) = regions.contradiction(index) {
            warn(index, format!("{name} never matches: {reason}"));
        } else if let Some(other) = hidden_by(index) {
            warn(index, format!("{name} is unreachable: {} always matches first", rules[other].name));
        } else if let Some(other) = regions.duplicate_of(index) {
            warn(index, format!("{name} has the same condition as {}", rules[other].name));
        }
    }

    // Rules that only add points are independent evidence, and are not meant to cover a range together.
    let is_tier = |index: usize| rules[index].action.is_some() || rules[index].first_hit_table.is_some();
    let gaps = regions.gaps().into_iter().filter(|gap| is_tier(gap.index) || is_tier(gap.next));
    for Gap { index, next, example } in gaps {
        let name = &rules[index].name;
        let next = &rules[next].name;
        warn(index, format!("gap between {name} and {next}: no rule matches when {example}"));
    }
}

/// Returns the actions that appear to be misspelled, each with a warning.
fn lint_spelling<'p>(policy: &'p Policy, definition: &PolicyDefinition) -> Vec<(&'p str, String)> {
    let mut found = Vec::new();
    let mut spellings = BTreeMap::new();
    for (action, _) in &policy.logic.actions {
        let is_declared = definition.actions.0.iter().any(|(known, _)| known == action);
        let message = if let Some(other) = spellings.insert(action.to_uppercase(), action) {
            format!("actions {other} and {action} differ only in case; use one spelling")
        } else if !is_declared && let Some(word) = compile::misspelled_keyword(action) {
            format!("action {action} looks misspelled; did you mean {word}? If not, declare it in [actions]")
        } else {
            continue;
        };
        found.push((action.as_str(), message));
    }

    found
}

/// Warns if more points lead to a more lenient action. Suppressions, guards and overflow handling assume that
/// points measure risk.
fn lint_points(policy: &Policy) -> Option<String> {
    let scoring = policy.logic.scoring.as_ref().filter(|scoring| scoring.formula.is_none())?;
    let actions: Vec<_> = scoring.scores.iter().map(|score| &scoring.level((*score).into()).action).collect();

    // Rejecting and blocking count as equally strict.
    let strictness = |action: &str| (policy.logic.outcome(action) as u8).min(Outcome::Reject as u8);
    let [fewer, more] = actions.array_windows().find(|[fewer, more]| strictness(more) < strictness(fewer))?;

    Some(format!(
        "more points change {fewer} to {more}, so suppressing a rule would harm the customer; express \
         trust as negative points, with a `value` such as \"50 - points\""
    ))
}

/// Returns a byte offset and a warning for each unreachable level.
fn lint_levels(policy: &Policy, definition: &PolicyDefinition) -> Vec<(usize, String)> {
    let Some(scoring) = policy.logic.scoring.as_ref().filter(|scoring| scoring.formula.is_none()) else {
        return Vec::new();
    };

    let highest = i64::from(scoring.highest_score(&policy.logic.rules));
    // The compiler already reports levels above `SCORE_MAX`.
    let too_high =
        definition.levels.iter().filter(|level| (highest + 1..=SCORE_MAX).contains(level.from.get_ref()));
    let reported = too_high.map(|LevelDefinition { from, level, .. }| {
        (
            from.span().start,
            format!("level {level} is unreachable: the rules produce a score of at most {highest}"),
        )
    });

    reported.collect()
}

/// Finds event and stream columns that do not receive the value that their name suggests.
fn lint_columns(catalog: &Catalog, policy: &Policy, definition: &PolicyDefinition) -> Vec<(usize, String)> {
    let event = &policy.event;
    let mut found = Vec::new();
    let Some(offset) = definition.event.as_ref().map(|event| event.table.span().start) else { return found };
    for (name, source) in event.column_names.iter().zip(&event.column_sources) {
        if policy.logic.scoring.is_none()
            && matches!(source, ColumnSource::Output(OutputField::Score | OutputField::Level))
            && !event.names.contains(name)
        {
            let message = format!(
                "{name} is always empty because the policy has no [score]; if callers supply it, add it \
                 to [http.body]"
            );
            found.push((offset, message));
        }
    }

    let Some((publish, (stream, column_sources))) =
        definition.publish.as_ref().zip(policy.outputs.publish.as_ref())
    else {
        return found;
    };

    let offset = publish.stream.span().start;
    let stream = catalog.table(*stream);
    for (column, source) in stream.columns.iter().zip(column_sources) {
        let stream = &stream.name;
        let name = column.name.to_ascii_lowercase();
        let message = match source {
            // A misspelled column would always be NULL.
            ColumnSource::Default if column.nullable && !column.has_default() => {
                let hint = did_you_mean(&name, event.names.iter().map(String::as_str));
                format!("{stream}.{name} is not set by the event or by [publish.columns]{hint}")
            }
            ColumnSource::Value(_)
                if name == "action"
                    && !column_sources.contains(&ColumnSource::Output(OutputField::Action)) =>
            {
                format!(
                    "{stream}.action holds the caller's value, so consumers do not receive the decision; \
                     map another column in [publish.columns], such as decision = \"decision.action\""
                )
            }
            _ => continue,
        };
        found.push((offset, message));
    }

    found
}

/// Warns if callers can evade a window by backdating events, unless the policy sets `time_mode` explicitly.
fn lint_time_mode(policy: &Policy, definition: &PolicyDefinition) -> Option<(usize, String)> {
    let event = definition.event.as_ref().filter(|event| event.time_mode.is_none())?;
    let is_exposed = policy.trigger.http.is_some() || policy.trigger.kafka.is_some();
    let message = format!(
        "callers choose `{}`, so a backdated event can evade this policy's windows; set time_mode = \
         \"arrival\" to enforce limits, or time_mode = \"event\" if you trust their timestamps",
        event.time.get_ref()
    );

    (is_exposed && policy.event.uses_caller_time() && policy.logic.program.windows().next().is_some())
        .then_some((event.time.span().start, message))
}

/// Finds declared alerts, labels and points that can never be written.
fn lint_writes(policy: &Policy, definition: &PolicyDefinition) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let has_alert_source =
        policy.has_follow_ups() || policy.trigger.schedule.is_some() || policy.outputs.alerts_if_late;
    if !has_alert_source && let Some(alerts) = &definition.alerts {
        let message = "[alerts] is unused: alerts come only from `after`, `every` and `alert_if_late`; use \
             [publish] for decisions";
        found.push((alerts.stream.span().start, message.to_string()));
    }

    let label = definition.event.as_ref().and_then(|event| event.label.as_ref());
    if let Some(label) = label
        && !policy.event.is_identified()
    {
        let message = format!(
            "procedure {}.label is not created, because labels require an `id` in [event]",
            policy.trigger.procedure
        );
        found.push((label.span().start, message));
    }

    for (name, points) in definition.enabled_rules().flat_map(|rule| &rule.ledger_points.0) {
        let mut ledgers = policy.sources.entities.iter().flat_map(|entity| &entity.ledgers);
        let ledger = ledgers.find(|ledger| ledger.name == *name);
        let cap = ledger
            .map(|ledger| ledger.max_points.min(ledger.max_points_per_day.unwrap_or(ledger.max_points)));
        if let Some(cap) = cap.filter(|cap| points.get_ref() > cap) {
            let message = format!("{name} is capped at {cap} points; raise its `most` or `most_a_day`");
            found.push((points.span().start, message));
        }
    }

    found
}

/// Finds definitions that would keep some events from being decided. `all` holds the pack's policies.
fn lint_events(catalog: &Catalog, policy: &Policy, all: &[Arc<Policy>]) -> Vec<String> {
    if !policy.stores_decisions() {
        return Vec::new();
    }

    let event = &policy.event;
    let table = catalog.table(policy.event.table);

    let is_entity_key = |column: &usize| {
        let mut values = policy
            .sources
            .entities
            .iter()
            .map(|entity| entity.value)
            .filter(|value| Some(*value) != event.id);
        values.any(|value| event.column_sources.get(*column) == Some(&ColumnSource::Value(value)))
    };

    let mut keys = table.primary_key.iter().chain(&table.uniques);
    let key_warning = keys.find(|key| key.columns.iter().all(is_entity_key)).map(|key| {
        let columns =
            key.columns.iter().map(|column| &*event.column_names[*column]).collect::<Vec<_>>().join(", ");
        format!("a unique key of {} allows only one event with the same {columns}", table.name)
    });

    // Decision IDs derive from the table and the event ID, so policies on one table share them.
    let has_ids = |policy: &Policy| policy.stores_decisions() && policy.event.id.is_some();
    let mut earlier = all.iter().take_while(|other| other.id.name != policy.id.name);
    let id_warning = earlier
        .find(|other| has_ids(policy) && has_ids(other) && other.event.table == event.table)
        .map(|other| {
            format!(
                "policy {} uses the same table, so this policy returns its response for any event ID that \
                 it has already decided",
                other.id.name
            )
        });

    key_warning.into_iter().chain(id_warning).collect()
}

/// Finds windows that are longer than the table's TTL. `warn` receives the expression's source text and a
/// message.
fn lint_windows(catalog: &Catalog, policy: &Policy, mut warn: impl FnMut(&str, String)) {
    for window in policy.logic.program.windows() {
        let history = policy.sources.entities[window.entity].histories[window.history];
        let table = catalog.table(history.table);

        // A TTL on another column says nothing about how far back the history reaches.
        let time = Slot::Fixed { offset: history.time_offset as u32 };
        let ttl = table.ttl.as_ref().filter(|ttl| table.layout.slots[ttl.column] == time);

        if let Some(ttl) = ttl.filter(|ttl| ttl.period_us < window.reach_us) {
            let text = &window.text;
            let name = &table.name;
            let retention = format_duration(ttl.period_us);
            let message = format!(
                "`{text}` looks back further than the {retention} retention period of {name} (USING TTL)"
            );
            warn(text, message);
        }
    }
}

/// Finds comparisons that are probably wrong. `all` holds the pack's policies, which may write the tables
/// that this one reads.
fn lint_operands(
    catalog: &Catalog,
    policy: &Policy,
    all: &[Arc<Policy>],
    mut warn: impl FnMut(&str, String),
) {
    for (expression, reason) in policy.logic.program.impossible_comparisons().take(COMPARISONS_MAX) {
        warn(&expression, format!("the operands of `{expression}` are never equal: {reason}"));
    }

    for expression in policy.logic.program.lone_milliseconds().take(COMPARISONS_MAX) {
        let advice = "compare durations instead, as in now - at < duration(\"500ms\")";
        warn(
            &expression,
            format!("`{expression}` returns only the sub-second part, not the total duration; {advice}"),
        );
    }

    let actions_in = |(table, column): (TableId, usize)| {
        let writes_action = move |writer: &&Arc<Policy>| {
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

    // First collect the valid actions that each scope tests for, because they affect the warnings below.
    let mut actions = BTreeMap::new();
    let mut compared = BTreeMap::<_, BTreeSet<&str>>::new();
    let mut reported = BTreeSet::new();
    for (column, TextComparison { text, scope, .. }) in &comparisons {
        let actions = actions.entry(*column).or_insert_with(|| actions_in(*column));
        compared.entry((*column, *scope)).or_default().extend(actions.get(text));
    }

    for (column, TextComparison { text, scope, source_text: expression, .. }) in comparisons {
        let column_type = catalog.table(column.0).columns[column.1].column_type;
        let message = match lint_action(text, &actions[&column], &compared[&(column, scope)]) {
            Some(message) => message,
            None if decision_table::may_be_condition(text) => {
                let advice = "in a decision table, leave the cell empty to match anything, or use in ['A', 'B'] for \
                     several values";
                format!("the value is compared as a literal string; {advice}")
            }
            None if column_type == tollgate_schema::types::Type::Uuid => {
                match convert(&text.into(), column_type) {
                    Ok(canonical) if canonical == text.into() => continue,
                    Ok(canonical) => format!("UUIDs are compared in canonical form; write \"{canonical}\""),
                    Err(error) => error.to_string(),
                }
            }
            None if convert(&Value::from(text), column_type).is_err() => {
                format!("{text:?} is too long for {column_type}")
            }
            None => continue,
        };

        if reported.insert((expression.clone(), text)) {
            warn(&expression, format!("`{expression}`: {message}"));
        }
    }
}

/// Returns a warning if an action column is compared with `text`, but no policy produces that action.
///
/// `compared` holds the valid actions that the same rows are also tested for. If it is not empty, `text` is
/// probably an action from an earlier version of the rules, so it is reported only if it looks like a typo.
fn lint_action(text: &str, actions: &BTreeSet<&str>, compared: &BTreeSet<&str>) -> Option<String> {
    if actions.is_empty() || actions.contains(text) {
        return None;
    }

    let first: Vec<_> = actions.iter().copied().take(ACTIONS_MAX).collect();
    if let Some(suggestion) =
        nearest(text, first.iter().copied()).filter(|suggestion| !compared.contains(suggestion))
    {
        return Some(format!("no policy produces action {text}; did you mean {suggestion}?"));
    }

    let more = if first.len() < actions.len() { " and more" } else { "" };
    let all = first.join(", ");
    compared
        .is_empty()
        .then(|| format!("no policy produces action {text}; the current actions are {all}{more}"))
}
