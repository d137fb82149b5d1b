//! Lints for valid but probably unintended constructs in a pack:
//!
//! - rules that never hit, are hidden by other rules, or leave gaps;
//! - unreachable levels and misspelled actions;
//! - columns, labels and streams that are never written;
//! - windows longer than the event retention period;
//! - implausible operands.
//!
//! They run when rules are checked, but not at startup or when a table is added.

use crate::{
    casework::masking,
    compile::{
        self, decision_table,
        definition::{LevelDefinition, PolicyDefinition},
        diagnostic::{Diagnostic, Diagnostics},
    },
    model::{ColumnSource, OutputField, Policy, SCORE_MAX, is_token},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_cel::{Gap, Regions, TextComparison, find_file, span_text};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableId},
    row::Slot,
    suggest::{did_you_mean, nearest},
    value::{Value, convert},
};

/// So many rows of a decision table are compared with those before them.
const ROWS_COMPARED_MAX: usize = 1_000;

/// So many comparisons with constants are looked at, and a text's spelling beside so many actions.
const COMPARISONS_MAX: usize = 2_000;
const ACTIONS_MAX: usize = 100;

/// A file name, the file's text, and a byte offset into it.
type SourceLocation<'a> = (&'a str, &'a str, usize);

/// `policies`: what the pack was compiled to, over that catalogue.
pub fn find(catalog: &Catalog, pack: &PackDef, policies: &[Arc<Policy>]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text, definition) in compile::definitions_of(pack) {
        let name = &definition.policy;
        if let Some(policy) = policies.iter().find(|policy| policy.id.name == *name.get_ref()) {
            let places = places(pack, (file, text), &definition);
            let mut warn = |(file, text, at): SourceLocation<'_>, message| {
                Diagnostics::new(file, text, &mut found).warning(at, message);
            };
            about_rules(policy, |rule, message| warn(places[rule], message));
            for (action, message) in about_spelling(policy, &definition) {
                warn((file, text, text.find(action).unwrap_or(name.span().start)), message);
            }
            let of_personal = masking::warnings(policy, catalog).into_iter();
            for message in
                of_personal.chain(about_events(catalog, policy, policies)).chain(about_points(policy))
            {
                warn((file, text, name.span().start), message);
            }
            let of_levels =
                about_levels(policy, &definition).into_iter().chain(about_time_mode(policy, &definition));
            let of_columns = about_columns(catalog, policy, &definition);
            for (at, message) in of_levels.chain(of_columns).chain(about_writes(policy, &definition)) {
                warn((file, text, at), message);
            }
            let mut warn_at = |expression: &str, message| {
                let in_file = text.find(expression).map(|at| (file, text, at));
                let in_rule = || {
                    Some(places[policy.logic.rules.iter().position(|rule| rule.when.contains(expression))?])
                };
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
                about_tokens(catalog, rules, &mut warn_once);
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
) -> Vec<SourceLocation<'a>> {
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
    let rules = &policy.logic.rules;
    let conditions: Vec<_> = rules.iter().map(|rule| rule.condition).collect();
    let regions = Regions::new(&policy.logic.program, &conditions);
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

/// Actions that callers would not recognise, each with what there is to say of it.
fn about_spelling<'p>(policy: &'p Policy, definition: &PolicyDefinition) -> Vec<(&'p str, String)> {
    let (mut found, mut spellings) = (Vec::new(), BTreeMap::new());
    for (action, _) in &policy.logic.actions {
        let is_explained = definition.actions.0.iter().any(|(known, _)| known == action);
        let message = if let Some(other) = spellings.insert(action.to_uppercase(), action) {
            format!("callers will be told both {other} and {action}: spell it in one way")
        } else if let Some(word) = compile::misspelt_word(action).filter(|_| !is_explained) {
            format!(
                "callers will be told {action}; did you mean {word}? If not, say in [actions] what it means"
            )
        } else {
            continue;
        };
        found.push((action.as_str(), message));
    }
    found
}

/// Suppressions, guards and overflows take points for a risk, and would do the opposite of their work.
fn about_points(policy: &Policy) -> Option<String> {
    let scoring = policy.logic.scoring.as_ref()?;
    let actions = Vec::from_iter(scoring.scores.iter().map(|score| &scoring.level((*score).into()).action));
    let strictness = |action: &str| (policy.logic.outcome(action) as u8).min(Outcome::Reject as u8);
    let [fewer, more] = actions.array_windows().find(|[fewer, more]| strictness(more) < strictness(fewer))?;
    Some(format!(
        "more points turn {fewer} into {more}, so to suppress a rule would harm the customer: give trust as negative \
         points, with a `value` such as \"50 - points\""
    ))
}

/// Levels that no event reaches, each behind the byte at which it stands.
fn about_levels(policy: &Policy, definition: &PolicyDefinition) -> Vec<(usize, String)> {
    let Some(scoring) = &policy.logic.scoring else { return Vec::new() };
    let highest = i64::from(scoring.highest_score(&policy.logic.rules));
    // One above any score is a mistake, and is told as that.
    let too_high =
        definition.levels.iter().filter(|it| (highest + 1..=SCORE_MAX).contains(it.from.get_ref()));
    let told = too_high.map(|LevelDefinition { from, level, .. }| {
        (from.span().start, format!("no event is {level}: the rules give a score of at most {highest}"))
    });
    told.collect()
}

/// Columns of the event's table and of its stream that do not get what their names say.
fn about_columns(catalog: &Catalog, policy: &Policy, definition: &PolicyDefinition) -> Vec<(usize, String)> {
    let (event, mut found) = (&policy.event, Vec::new());
    let Some(at) = definition.event.as_ref().map(|event| event.table.span().start) else { return found };
    for (name, fill) in event.column_names.iter().zip(&event.fills).filter(|_| policy.logic.scoring.is_none())
    {
        if matches!(fill, ColumnSource::Told(OutputField::Score | OutputField::Level))
            && !event.names.contains(name)
        {
            let message = format!(
                "{name} stays empty, for the policy has no [score]; if callers give it, name it in [http.body]"
            );
            found.push((at, message));
        }
    }
    let Some((publish, (stream, fills))) = definition.publish.as_ref().zip(policy.outputs.publish.as_ref())
    else {
        return found;
    };
    let (at, stream) = (publish.stream.span().start, catalog.table(*stream));
    for (column, fill) in stream.columns.iter().zip(fills) {
        let (stream, name) = (&stream.name, column.name.to_ascii_lowercase());
        let message = match fill {
            // A column that is misspelt would be NULL for every consumer.
            ColumnSource::Default if column.nullable && !column.has_default() => {
                let hint = did_you_mean(&name, event.names.iter().map(String::as_str));
                format!("neither the event nor [publish.columns] fills {stream}.{name}{hint}")
            }
            ColumnSource::Value(_)
                if name == "action" && !fills.contains(&ColumnSource::Told(OutputField::Action)) =>
            {
                format!(
                    "{stream}.action gets what the caller has sent, so consumers do not learn the decision: give it a \
                 column in [publish.columns], as by decision = \"decision.action\""
                )
            }
            _ => continue,
        };
        found.push((at, message));
    }
    found
}

/// Warns if callers can move events out of a window and the policy has not chosen that explicitly.
fn about_time_mode(policy: &Policy, definition: &PolicyDefinition) -> Option<(usize, String)> {
    let event = definition.event.as_ref().filter(|event| event.time_mode.is_none())?;
    let is_exposed = policy.trigger.http.is_some() || policy.trigger.kafka.is_some();
    let message = format!(
        "callers choose `{}`, so a backdated event can evade this policy's windows; set time_mode = \"arrival\" \
         to enforce limits, or time_mode = \"event\" if you trust their timestamps",
        event.time.get_ref()
    );
    (is_exposed && policy.event.uses_caller_time() && policy.logic.program.windows().next().is_some())
        .then_some((event.time.span().start, message))
}

/// What is declared to be written, and would not be.
fn about_writes(policy: &Policy, definition: &PolicyDefinition) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let alerts_of_some =
        policy.has_follow_ups() || policy.trigger.schedule.is_some() || policy.outputs.alerts_if_late;
    if let Some(alerts) = definition.alerts.as_ref().filter(|_| !alerts_of_some) {
        let message = "nothing writes into [alerts]: only rules with `after`, `every` and `alert_if_late` do, and \
                       decisions go to [publish]";
        found.push((alerts.stream.span().start, message.to_string()));
    }
    let label = definition.event.as_ref().and_then(|event| event.label.as_ref());
    if let Some(label) = label.filter(|_| policy.event.id.is_none()) {
        let message =
            format!("there is no {}.label, for a label finds its event by an `id`", policy.trigger.procedure);
        found.push((label.span().start, message));
    }
    for (name, points) in definition.rules.iter().flat_map(|rule| &rule.give.0) {
        let mut ledgers = policy.sources.entities.iter().flat_map(|entity| &entity.ledgers);
        let ledger = ledgers.find(|ledger| ledger.name == *name);
        let most = ledger.map(|ledger| ledger.most.min(ledger.most_a_day.unwrap_or(ledger.most)));
        if let Some(most) = most.filter(|most| points.get_ref() > most) {
            let message =
                format!("{name} takes at most {most} points at once: raise its `most` or `most_a_day`");
            found.push((points.span().start, message));
        }
    }
    found
}

/// Why an event may not be judged at all. `all`: the policies of the pack.
fn about_events(catalog: &Catalog, policy: &Policy, all: &[Arc<Policy>]) -> impl Iterator<Item = String> {
    let (event, table) = (&policy.event, catalog.table(policy.event.table));
    let is_of_entity = |column: &usize| {
        let mut values =
            policy.sources.entities.iter().map(|entity| entity.value).filter(|it| Some(*it) != event.id);
        values.any(|value| event.fills.get(*column) == Some(&ColumnSource::Value(value)))
    };
    let mut keys = table.primary_key.iter().chain(&table.uniques);
    let of_key = keys.find(|key| key.columns.iter().all(is_of_entity)).map(|key| {
        let columns =
            Vec::from_iter(key.columns.iter().map(|column| &*event.column_names[*column])).join(", ");
        format!("a key of {} refuses every second event with the same {columns}", table.name)
    });
    let has_ids = |policy: &Policy| policy.keeps_decisions() && policy.event.id.is_some();
    let mut earlier = all.iter().take_while(|other| other.id.name != policy.id.name);
    let of_ids = earlier
        .find(|other| has_ids(policy) && has_ids(other) && other.event.table == event.table)
        .map(|other| {
            format!(
                "{} has the same table: an id that it has decided gets that answer here, too",
                other.id.name
            )
        });
    of_key.into_iter().chain(of_ids).filter(|_| policy.keeps_decisions())
}

/// `warn` gets an expression as it is written, and what there is to say of it.
fn about_windows(catalog: &Catalog, policy: &Policy, mut warn: impl FnMut(&str, String)) {
    for window in policy.logic.program.windows() {
        let history = policy.sources.entities[window.entity].histories[window.history];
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
    for (written, why) in policy.logic.program.futile_comparisons().take(COMPARISONS_MAX) {
        warn(&written, format!("the sides of `{written}` are never equal: {why}"));
    }
    for written in policy.logic.program.lone_milliseconds().take(COMPARISONS_MAX) {
        let advice = "compare durations, as in now - at < duration(\"500ms\")";
        warn(&written, format!("`{written}` is only the part below a second, also of three days: {advice}"));
    }
    let actions_in = |(table, column): (TableId, usize)| {
        let fills_it = move |writer: &&Arc<Policy>| {
            writer.event.table == table
                && writer.event.fills.get(column) == Some(&ColumnSource::Told(OutputField::Action))
        };
        let actions = all.iter().filter(fills_it).flat_map(|writer| &writer.logic.actions);
        BTreeSet::from_iter(actions.map(|(action, _)| action.as_str()))
    };
    let comparisons = policy.logic.program.text_comparisons().into_iter().take(COMPARISONS_MAX);
    let comparisons =
        Vec::from_iter(comparisons.filter_map(|it| Some((policy.column_of(catalog, it.operand)?, it))));
    let (mut actions, mut sought, mut told) =
        (BTreeMap::new(), BTreeMap::<_, BTreeSet<&str>>::new(), BTreeSet::new());
    for (column, TextComparison { text, scope, .. }) in &comparisons {
        let actions = actions.entry(*column).or_insert_with(|| actions_in(*column));
        sought.entry((*column, *scope)).or_default().extend(actions.get(text));
    }
    for (column, TextComparison { text, scope, written, .. }) in comparisons {
        let column_type = catalog.table(column.0).columns[column.1].column_type;
        let message = match about_action(text, &actions[&column], &sought[&(column, scope)]) {
            Some(message) => message,
            None if decision_table::may_be_condition(text) => {
                let advice = "in a table an empty cell says nothing, and in ['A', 'B'] names several";
                format!("it asks for that very text; {advice}")
            }
            None if convert(&Value::from(text), column_type).is_err() => {
                format!("no {column_type} is as long as {text:?}")
            }
            None => continue,
        };
        if told.insert((written.clone(), text)) {
            warn(&written, format!("`{written}`: {message}"));
        }
    }
}

/// Why a text is looked for in vain in a column that gets these actions. `sought`: those of them that the
/// same rows are asked for. Whoever asks for another action beside one of today means the rows of earlier
/// rules.
fn about_action(text: &str, actions: &BTreeSet<&str>, sought: &BTreeSet<&str>) -> Option<String> {
    if actions.is_empty() || actions.contains(text) {
        return None;
    }
    let first = Vec::from_iter(actions.iter().copied().take(ACTIONS_MAX));
    if let Some(meant) = nearest(text, first.iter().copied()).filter(|meant| !sought.contains(meant)) {
        return Some(format!("no decision has the action {text}; did you mean {meant}?"));
    }
    let more = if first.len() < actions.len() { " and more" } else { "" };
    let all = first.join(", ");
    sought.is_empty().then(|| format!("no decision has the action {text} from now on: there are {all}{more}"))
}

/// A token has nothing of its number, so a rule that looks for the number never hits.
fn about_tokens(catalog: &Catalog, policy: &Policy, mut warn: impl FnMut(&str, String)) {
    if !policy.has_tokens() {
        return;
    }
    let comparisons = policy
        .logic
        .program
        .text_comparisons()
        .into_iter()
        .filter(|it| !it.text.is_empty() && !is_token(it.text));
    let uses = comparisons.map(|it| (it.operand, it.written)).chain(policy.logic.program.arguments());
    for (operand, written) in uses.take(COMPARISONS_MAX) {
        let name = policy.column_of(catalog, operand).filter(|(table, _)| *table == policy.event.table);
        let name = name.map(|(_, column)| &policy.event.column_names[column]);
        if let Some(name) = name.filter(|name| policy.event.is_token(name)) {
            warn(
                &written,
                format!("`{written}` sees a token, and not the number in {name}: ask a list instead"),
            );
        }
    }
}
