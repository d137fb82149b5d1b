//! Warnings about constructs in a pack that are unusual, but may be intended:
//!
//! - rules that are switched off by a constant, are hidden by other rules, or leave gaps;
//! - unreachable levels and misspelled actions;
//! - columns, labels and streams that are never written;
//! - personal event IDs, and entities without an index.
//!
//! They run only when rules are checked. What is certain to be wrong belongs in the compiler, as a
//! [mistake](Diagnostic::is_mistake).

use crate::{
    compile::{
        self,
        definition::{LevelDefinition, PolicyDefinition},
        diagnostic::Diagnostic,
        locations::PolicySource,
    },
    masking,
    model::{ColumnSource, OutputField, Policy, SCORE_MAX},
};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_cel::{Gap, Regions};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    suggest::did_you_mean,
};

/// The number of leading decision table rows that are checked for hiding later rows.
const ROWS_COMPARED_MAX: usize = 1_000;

/// Returns the lint warnings for a pack. `policies` is the result of compiling it against `catalog`.
pub fn find(catalog: &Catalog, pack: &PackDef, policies: &[Arc<Policy>]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text, definition) in compile::definitions_of(pack) {
        let Some(policy) = policies.iter().find(|policy| policy.id.name == *definition.policy.get_ref())
        else {
            continue;
        };

        let source = PolicySource::new(pack, (file, text), &definition);
        lint_rules(policy, |rule, message| source.rule(rule).warning(&mut found, message));

        for (action, message) in lint_spelling(policy, &definition) {
            source.expression(policy, action).warning(&mut found, message);
        }

        let policy_warnings = masking::id_warning(policy, catalog)
            .into_iter()
            .chain(lint_entities(policy, catalog))
            .chain(lint_unique_keys(catalog, policy))
            .chain(lint_points(policy));
        for message in policy_warnings {
            source.name().warning(&mut found, message);
        }

        let located_warnings = lint_levels(policy, &definition)
            .into_iter()
            .chain(lint_columns(catalog, policy, &definition))
            .chain(lint_writes(policy, &definition));
        for (offset, message) in located_warnings {
            source.at(offset).warning(&mut found, message);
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

        if regions.is_empty(index) {
            warn(index, format!("{name} never matches: its condition is always false"));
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

/// Warns if a unique key allows only one event for each entity.
fn lint_unique_keys(catalog: &Catalog, policy: &Policy) -> Option<String> {
    if !policy.stores_decisions() {
        return None;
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
    keys.find(|key| key.columns.iter().all(is_entity_key)).map(|key| {
        let columns =
            key.columns.iter().map(|column| &*event.column_names[*column]).collect::<Vec<_>>().join(", ");
        format!("a unique key of {} allows only one event with the same {columns}", table.name)
    })
}
