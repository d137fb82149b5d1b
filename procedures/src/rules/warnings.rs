//! What a pack may say and probably does not mean: rules that never hit, that are hidden by others or leave a
//! gap between them, windows that are longer than events are kept, and operands that can't be meant. Looked
//! for when rules are checked; a server that starts, or that gets another table, has no use for it.

use super::{
    compile, decision_table,
    definition::PolicyDefinition,
    finding::{Finding, Findings},
    language::{Gap, Regions, TextComparison, find_file, span_text},
    masking,
    policy::{Fill, Policy, Told},
};
use crate::transaction::Outcome;
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    nearest::nearest,
    row::Slot,
    value::{Value, convert},
};

/// So many rows of a decision table are compared with those before them.
const ROWS_COMPARED_MAX: usize = 1_000;

/// So many comparisons with constants are looked at, each beside so many actions.
const COMPARISONS_MAX: usize = 2_000;
const ACTIONS_MAX: usize = 100;

/// Where something stands: a file, its text, and a byte of it.
type Place<'a> = (&'a str, &'a str, usize);

/// `policies`: what the pack was compiled to, over that catalogue.
pub(super) fn find(catalog: &Catalog, pack: &PackDef, policies: &[Arc<Policy>]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (file, text, definition) in compile::definitions_of(pack) {
        let name = &definition.policy;
        if let Some(policy) = policies.iter().find(|policy| policy.name == *name.get_ref()) {
            let places = places(pack, (file, text), &definition);
            let mut warn = |(file, text, at): Place<'_>, message| {
                Findings::new(file, text, &mut found).warning(at, message);
            };
            about_rules(policy, |rule, message| warn(places[rule], message));
            for (action, _) in &policy.actions {
                let is_explained = definition.actions.0.iter().any(|(known, _)| known == action);
                if let Some(word) = compile::misspelt_word(action).filter(|_| !is_explained) {
                    let message = format!(
                        "callers will be told {action}; did you mean {word}? If not, say in [actions] what it means"
                    );
                    warn((file, text, text.find(action).unwrap_or(name.span().start)), message);
                }
            }
            for column in masking::unmasked_copies(policy, catalog) {
                let message = format!(
                    "a reason or a severity shows a personal column, and {column} keeps it unmasked: declare that PERSONAL, too"
                );
                warn((file, text, name.span().start), message);
            }
            for message in about_events(catalog, policy, policies).chain(about_points(policy)) {
                warn((file, text, name.span().start), message);
            }
            let mut warn_at = |expression: &str, message| {
                let in_file = text.find(expression).map(|at| (file, text, at));
                let in_rule =
                    || Some(places[policy.rules.iter().position(|rule| rule.when.contains(expression))?]);
                warn(in_file.or_else(in_rule).unwrap_or((file, text, name.span().start)), message);
            };
            // A `[let]` is part of the rules of each delay.
            let mut told = BTreeSet::new();
            let mut warn_once = |expression: &str, message: String| {
                if told.insert((expression.to_string(), message.clone())) {
                    warn_at(expression, message);
                }
            };
            for rules in policy.with_follow_ups() {
                about_windows(catalog, rules, &mut warn_once);
                about_operands(catalog, rules, policies, &mut warn_once);
            }
        }
    }
    found
}

/// Where each rule of a policy stands, in their order: the rows of its decision tables come first.
fn places<'a>(
    pack: &'a PackDef,
    (file, text): (&'a str, &'a str),
    definition: &PolicyDefinition,
) -> Vec<Place<'a>> {
    let rows = definition.tables.iter().flat_map(|table| {
        let (file, text) = find_file(&pack.files, table.file.get_ref()).expect("the pack was compiled");
        let rows = decision_table::rules(table, text, |_| true).expect("the pack was compiled");
        rows.into_iter().map(move |row| (file, text, row.at))
    });
    let rules = definition.rules.iter().filter(|rule| rule.after.is_none());
    let rules = rules.map(|rule| (file, text, rule.name.span().start));
    rows.chain(rules).collect()
}

/// `warn` gets the position of a rule, and what there is to say of it.
fn about_rules(policy: &Policy, mut warn: impl FnMut(usize, String)) {
    let rules = &policy.rules;
    let conditions: Vec<_> = rules.iter().map(|rule| rule.condition).collect();
    let regions = Regions::new(&policy.program, &conditions);
    // Of a table's rows that hit the first one counts.
    let hidden_by = |place: usize| {
        let table = rules[place].first_of?;
        let mut before =
            (0..place.min(ROWS_COMPARED_MAX)).filter(|other| rules[*other].first_of == Some(table));
        before.find(|other| regions.is_within(place, *other))
    };
    for (place, rule) in rules.iter().enumerate() {
        let name = &rule.name;
        if rule.advise.as_ref().is_some_and(|advice| advice.contains('{')) {
            warn(
                place,
                format!("the advice of {name} is told with its braces: only reason and customer show values"),
            );
        }
        if let Some(why) = regions.contradiction(place) {
            warn(place, format!("{name} never hits: {why}"));
        } else if let Some(other) = hidden_by(place) {
            warn(place, format!("{name} never counts: {} hits before it", rules[other].name));
        } else if let Some(other) = regions.first_alike(place) {
            warn(place, format!("{name} hits whenever {} does: they ask the same", rules[other].name));
        }
    }
    for Gap { place, next, example } in regions.gaps() {
        let [name, next] = [place, next].map(|place| &rules[place].name);
        warn(place, format!("between {name} and {next} is a gap: no rule hits when {example}"));
    }
}

/// Suppressions, guards and overflows take points for a risk, and would do the opposite of their work.
fn about_points(policy: &Policy) -> Option<String> {
    let scoring = policy.scoring.as_ref()?;
    let actions = Vec::from_iter(scoring.scores.iter().map(|score| &scoring.level((*score).into()).action));
    let strictness = |action: &str| (policy.outcome(action) as u8).min(Outcome::Reject as u8);
    let [fewer, more] = actions.array_windows().find(|[fewer, more]| strictness(more) < strictness(fewer))?;
    Some(format!(
        "more points turn {fewer} into {more}, so to suppress a rule would harm the customer: give trust as negative \
         points, with a `value` such as \"50 - points\""
    ))
}

/// Why an event may not be judged at all. `all`: the policies of the pack.
fn about_events(catalog: &Catalog, policy: &Policy, all: &[Arc<Policy>]) -> impl Iterator<Item = String> {
    let (event, table) = (&policy.event, catalog.table(policy.event.table));
    let is_of_entity = |column: &usize| {
        let mut values = policy.entities.iter().map(|entity| entity.value).filter(|it| Some(*it) != event.id);
        values.any(|value| event.fills.get(*column) == Some(&Fill::Value(value)))
    };
    let mut keys = table.primary_key.iter().chain(&table.uniques);
    let of_key = keys.find(|key| key.columns.iter().all(is_of_entity)).map(|key| {
        let columns =
            Vec::from_iter(key.columns.iter().map(|column| &*event.column_names[*column])).join(", ");
        format!("a key of {} refuses every second event with the same {columns}", table.name)
    });
    let has_ids = |policy: &Policy| policy.keeps_decisions() && policy.event.id.is_some();
    let mut earlier = all.iter().take_while(|other| other.name != policy.name);
    let of_ids = earlier
        .find(|other| has_ids(policy) && has_ids(other) && other.event.table == event.table)
        .map(|other| {
            format!("{} has the same table: an id that it has decided gets that answer here, too", other.name)
        });
    of_key.into_iter().chain(of_ids).filter(|_| policy.keeps_decisions())
}

/// `warn` gets an expression as it is written, and what there is to say of it.
fn about_windows(catalog: &Catalog, policy: &Policy, mut warn: impl FnMut(&str, String)) {
    for window in policy.program.windows() {
        let history = policy.entities[window.entity].histories[window.history];
        let (table, time) =
            (catalog.table(history.table), Slot::Fixed { offset: history.time_offset as u32 });
        let ttl = table.ttl.as_ref().filter(|ttl| table.layout.slots[ttl.column] == time);
        if let Some(ttl) = ttl.filter(|ttl| ttl.period_us < window.reach_us) {
            let (text, name, kept) = (&window.text, &table.name, span_text(ttl.period_us));
            let message = format!(
                "`{text}` looks further back than rows of {name} are kept, which is {kept} (USING TTL)"
            );
            warn(text, message);
        }
    }
}

/// `all`: the policies of the pack, one of which may fill a table that this one reads.
fn about_operands(
    catalog: &Catalog,
    policy: &Policy,
    all: &[Arc<Policy>],
    mut warn: impl FnMut(&str, String),
) {
    for (written, why) in policy.program.futile_comparisons().take(COMPARISONS_MAX) {
        warn(&written, format!("the sides of `{written}` are never equal: {why}"));
    }
    for written in policy.program.lone_milliseconds().take(COMPARISONS_MAX) {
        let advice = "compare durations, as in now - at < duration(\"500ms\")";
        warn(&written, format!("`{written}` is only the part below a second, also of three days: {advice}"));
    }
    let mut told = BTreeSet::new();
    for TextComparison { operand, text, written } in
        policy.program.text_comparisons().into_iter().take(COMPARISONS_MAX)
    {
        let Some((table, column)) = policy.column_of(catalog, operand) else { continue };
        let fills_it = |writer: &&Arc<Policy>| {
            writer.event.table == table && writer.event.fills.get(column) == Some(&Fill::Told(Told::Action))
        };
        let actions = all.iter().filter(fills_it).flat_map(|writer| &writer.actions);
        let actions: Vec<&str> = actions.map(|(action, _)| action.as_str()).take(ACTIONS_MAX).collect();
        let column_type = catalog.table(table).columns[column].column_type;
        // Rows may have an action of earlier rules, so only what looks like a typing error is told.
        let message = match nearest(text, actions.iter().copied()) {
            Some(meant) if !actions.contains(&text) => {
                format!("no decision has the action {text}; did you mean {meant}?")
            }
            _ if is_no_plain_cell(text) => {
                "it asks for that very text; in a table an empty cell says nothing, and in ['A', 'B'] names several".to_string()
            }
            _ if convert(&Value::from(text), column_type).is_err() => {
                format!("no {column_type} is as long as {text:?}")
            }
            _ => continue,
        };
        if told.insert((written.clone(), text)) {
            warn(&written, format!("`{written}`: {message}"));
        }
    }
}

/// What people write into a cell for "any", "or" or "not", a formula, and what Excel makes of that.
fn is_no_plain_cell(text: &str) -> bool {
    let is_code = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
    };
    let parts = Vec::from_iter(text.split([',', '|']).flat_map(|part| part.split(" or ")).map(str::trim));
    let is_of_codes =
        parts.len() > 1 && parts.into_iter().all(is_code) || text.strip_prefix("not ").is_some_and(is_code);
    matches!(text, "*" | "-" | "#NAME?") || text.starts_with('=') || text.contains("||") || is_of_codes
}
