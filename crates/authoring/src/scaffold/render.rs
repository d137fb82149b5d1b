//! Formats the schema, policy and test cases of a new pack.

use super::design::{Column, Design, type_name};
use crate::{
    names::{quoted, quoted_list},
    suggest::{REVIEW_GROUP, SuggestedRule, Suggestions},
};
use std::fmt::{self, Write};
use tollgate_cel::format_duration;
use tollgate_rules::model::NumberFormat;
use tollgate_schema::{catalog::PackDef, types::Type};

/// The scores from which events are reviewed and declined.
const REVIEW_POINTS: i64 = 40;
const DECLINE_POINTS: i64 = 80;

pub(super) fn pack(pack: &str, design: &Design, suggestions: &Suggestions) -> Result<PackDef, fmt::Error> {
    let table = super::table_name(pack);
    let mut schema = String::new();
    let mut policy = String::new();
    write_schema(&mut schema, &table, design)?;

    writeln!(
        policy,
        "# Scores each event from 0 to 100. The rules are a starting point: backtest and adjust them.\n"
    )?;
    writeln!(policy, "policy = \"events\"\nprocedure = \"{pack}_decide\"")?;
    write_event(&mut policy, &table, design)?;
    writeln!(policy, "\n[http]\npath = \"/api/v1/decide/{pack}\"\n\n[http.answer]")?;
    for field in ["id", "action", "score", "rules", "reasons"] {
        writeln!(policy, "{field} = \"decision.{field}\"")?;
    }

    let reviews = design.roles.reviews_per_day;
    writeln!(policy, "\n[review]\na_day = {reviews}  # the number of reviews that your team can handle")?;
    write_import(&mut policy, design)?;

    let lists = list_rules(pack, design);
    write_lists(&mut policy, &lists)?;
    write_rules(&mut policy, suggestions)?;

    let mut tests = "# Each case starts with an empty database. All values are made up.\n".to_owned();
    write_case(&mut tests, design, "an event has a valid format", "")?;
    for rule in &lists {
        write_list_case(&mut tests, design, rule)?;
    }

    let files = [("events.test.toml", tests), ("events.toml", policy), ("schema.sql", schema)];
    let files = files.map(|(name, text)| (name.to_owned(), text)).into();
    Ok(PackDef { name: pack.to_owned(), files })
}

/// Writes a TOML table unless it has no entries.
fn write_table(out: &mut String, heading: &str, entries: impl Iterator<Item = String>) -> fmt::Result {
    let entries = Vec::from_iter(entries);
    if entries.is_empty() { Ok(()) } else { writeln!(out, "\n{heading}\n{}", entries.join("\n")) }
}

fn write_schema(out: &mut String, table: &str, design: &Design) -> fmt::Result {
    let time = &design.time.name;
    writeln!(out, "-- One row per event. To limit memory use, add USING TTL 180 DAYS ON COLUMN {time}")?;
    writeln!(out, "-- after the column list. Older events then expire, including imported ones.\n")?;
    writeln!(out, "CREATE TABLE {table} (")?;

    let width = design.columns().map(|column| column.name.len()).fold("action".len(), usize::max);
    for Column { name, column_type, is_required, is_personal, is_token, .. } in design.columns() {
        let required = if *is_required { " NOT NULL" } else { "" };
        let personal = if *is_personal { " PERSONAL" } else { "" };
        let declared = if *is_token { "TOKEN".to_owned() } else { type_name(*column_type) };
        writeln!(out, "  {name:width$}  {declared}{required}{personal},")?;
    }

    writeln!(out, "  -- Tollgate writes the decision and the label.")?;
    writeln!(
        out,
        "  {:width$}  TEXT,\n  {:width$}  SMALLINT,\n  {:width$}  TEXT\n);",
        "action", "score", "label"
    )?;

    let home = design.entities.first().map_or(&design.id, |(_, key)| key);
    writeln!(out, "PARTITION TABLE {table} ON COLUMN {};", home.name)?;
    let others = design.entities.iter().skip(1).map(|(_, key)| key);
    for Column { name, .. } in [home].into_iter().chain(others) {
        writeln!(out, "CREATE INDEX {table}_by_{name} ON {table} ({name}, {time});")?;
    }

    Ok(())
}

fn write_event(out: &mut String, table: &str, design: &Design) -> fmt::Result {
    let id = &design.id.name;
    let time = &design.time.name;
    writeln!(out, "\n[event]\ntable = \"{table}\"\nhistory = \"events\"\nid = \"{id}\"\ntime = \"{time}\"")?;
    writeln!(out, "time_mode = \"event\"  # use \"arrival\" if callers could date events as they like")?;
    writeln!(out, "label = \"label\"")?;
    if design.roles.label.is_some() {
        writeln!(out, "fraud = {}", quoted_list(&design.fraud_labels()))?;
    }
    if let Some(delay) = design.measured_delay_us.map(format_duration) {
        writeln!(out, "label_delay = \"{delay}\"  # nine in ten frauds were reported within this time")?;
    }

    if let Some(amount) = &design.amount {
        writeln!(out, "money = \"{}\"", amount.name)?;
    }
    if let Some(code) = &design.roles.currency {
        writeln!(out, "currency = \"{code}\"")?;
    }
    if let Some(name) = &design.currency_column {
        writeln!(out, "currency_column = \"{name}\"")?;
    }
    if design.amount.is_some() {
        writeln!(out, "minor_units = {}", design.roles.has_minor_units)?;
    }

    // An event without an amount must not pass a limit.
    let is_amount = |column: &Column| design.amount.as_ref().is_some_and(|amount| amount.name == column.name);
    let optional =
        design.columns().filter(|column| column.has_gaps && !column.is_required && !is_amount(column));
    let names = Vec::from_iter(optional.chain(&design.discarded).map(|field| field.name.clone()));
    if !names.is_empty() {
        writeln!(out, "optional_fields = {}", quoted_list(&names))?;
    }

    let discarded = design.discarded.iter().map(|Column { name, column_type, .. }| {
        format!("{name} = \"{}\"  # accepted, but never stored", type_name(*column_type))
    });
    write_table(out, "[event.fields]", discarded)?;

    let is_signed = design.roles.amount.is_some_and(|index| design.file.columns[index].has_negative);
    let inputs = design.columns().filter_map(|Column { name, input, .. }| {
        if is_signed || design.amount.as_ref().is_none_or(|amount| amount.name != *name) {
            return input.as_ref().map(|input| format!("{name} = '{input}'"));
        }
        Some(format!("{name} = {{ from = '{}', at_least = 0 }}", input.as_ref().unwrap_or(name)))
    });
    write_table(out, "# Computed and validated before the rules run.\n[event.inputs]", inputs)?;

    if design.entities.len() > 1 {
        write!(out, "\n# Reading any entity but the first requires a slower, multi-partition transaction.")?;
    }

    let entities = design.entities.iter().map(|(name, key)| format!("{name} = \"{}\"", key.name));
    let fallback =
        design.entities.is_empty().then(|| format!("{} = \"{id}\"", design.names.clone().add_entity(id)));
    write_table(out, "[entities]", entities.chain(fallback))
}

fn write_import(out: &mut String, design: &Design) -> fmt::Result {
    let roles = &design.roles;
    let header = |index: usize| design.file.columns[index].header.clone();
    let number_format = Some(design.file.number_format).filter(|format| *format != NumberFormat::Plain);
    let settings = [
        ("label_column", roles.label.map(header)),
        ("label_time", roles.label_time.map(header)),
        ("label_delay", roles.label_delay_us.map(format_duration)),
        ("time_format", roles.time_format.clone()),
        ("time_unit", roles.time_unit_us.map(format_duration)),
        ("number_format", number_format.map(|format| format.to_string())),
    ];

    let settings =
        settings.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}", quoted(&value?))));
    let nulls = Some(design.nulls()).filter(|nulls| !nulls.is_empty());
    let settings = settings.chain(nulls.map(|nulls| format!("nulls = {}", quoted_list(&nulls))));
    write_table(
        out,
        "# Defaults for reading event files in backtests, exports and imports.\n[import]",
        settings,
    )?;

    let renamed = design.columns().chain(&design.discarded).filter_map(|column| {
        let header = column.header.as_ref().filter(|header| **header != column.name)?;
        Some(format!("{} = {}", column.name, quoted(header)))
    });

    // These headers would otherwise be read as the original decision and the label.
    let is_ordinary = |name: &&str| design.columns().any(|column| column.name == format!("source_{name}"));
    let implicit = ["action"].into_iter().chain(roles.label.is_none().then_some("label"));
    let disabled = implicit.filter(is_ordinary).map(|name| format!("{name} = \"\""));
    write_table(out, "[import.columns]", renamed.chain(disabled))
}

/// A rule that declines or approves the events whose entities are on its lists.
struct ListRule<'a> {
    name: &'static str,
    precedence: &'static str,
    action: &'static str,
    /// The name and key of each list.
    lists: Vec<(String, &'a Column)>,
}

/// Returns a rule that blocks any entity, and one that allows the first. Packs share lists with the same
/// name, so the names start with that of the pack.
fn list_rules<'a>(pack: &str, design: &'a Design) -> Vec<ListRule<'a>> {
    let rules = [("blocked", "final", "DECLINE", usize::MAX), ("allowed", "allow", "APPROVE", 1)];
    let rules = rules.map(|(name, precedence, action, count)| {
        let keys = design.entities.iter().take(count).map(|(_, key)| key);
        let lists = keys.map(|key| (format!("{}_{name}_{}", pack.to_ascii_lowercase(), key.name), key));
        ListRule { name, precedence, action, lists: lists.collect() }
    });
    rules.into_iter().filter(|rule| !rule.lists.is_empty()).collect()
}

fn write_lists(out: &mut String, rules: &[ListRule<'_>]) -> fmt::Result {
    let lists =
        rules.iter().flat_map(|rule| &rule.lists).map(|(list, key)| format!("{list} = \"{}\"", key.name));
    write_table(out, "# The Block and Allow buttons in the console edit these lists.\n[lists]", lists)?;

    for ListRule { name, precedence, action, lists } in rules {
        let when: Vec<_> = lists.iter().map(|(list, key)| format!("{} in lists.{list}", key.name)).collect();
        let keys = lists.iter().map(|(_, key)| key.name.as_str()).collect::<Vec<_>>().join(" or ");
        writeln!(out, "\n[[rule]]\nname = \"{name}\"\nwhen = '{}'", when.join(" || "))?;
        writeln!(out, "precedence = \"{precedence}\"\naction = \"{action}\"")?;
        writeln!(out, "reason = \"This {keys} is {name}\"")?;
    }

    Ok(())
}

fn write_list_case(out: &mut String, design: &Design, rule: &ListRule<'_>) -> fmt::Result {
    let (list, key) = &rule.lists[0];
    let name = format!("{} {} gets {}", rule.name, key.name, rule.action);
    write_case(out, design, &name, &format!(", expect.action = \"{}\"", rule.action))?;
    writeln!(out, "lists.{list} = [{}]", test_key(key))
}

fn write_rules(out: &mut String, suggestions: &Suggestions) -> fmt::Result {
    let features = suggestions.features.iter().map(|(name, expression)| format!("{name} = '{expression}'"));
    write_table(out, "# Shared by rules, models and `tollgate rules export`.\n[features]", features)?;

    for SuggestedRule { rule, validation, hits_per_day, .. } in &suggestions.rules {
        let evidence = match validation {
            Some(later) => {
                let known = later.frauds + later.genuine;
                format!(
                    "In events later than those it was learned from, {} of {known} were fraud.",
                    later.frauds
                )
            }
            None => "The threshold is a high quantile of the file.".to_owned(),
        };

        writeln!(out, "\n# Adds about {hits_per_day} hits a day. {evidence}")?;
        writeln!(out, "[[rule]]\nname = \"{}\"\nwhen = '{}'", rule.name, rule.when)?;
        writeln!(out, "points = {}", rule.points.unwrap_or_default())?;
        for (key, value) in [("group", &rule.group), ("reason", &rule.reason)] {
            if let Some(value) = value {
                writeln!(out, "{key} = {}", quoted(value))?;
            }
        }
    }

    writeln!(out, "\n# The score is the sum of the points, up to 100.\n[score]")?;
    writeln!(out, "coverage = 0  # a rule without a history or an optional field does not match")?;
    if suggestions.rules.iter().any(|rule| !rule.declines) {
        let limit = DECLINE_POINTS - 1;
        writeln!(out, "groups = {{ {REVIEW_GROUP} = {limit} }}  # these rules never add up to a decline")?;
    }

    let declines = suggestions.rules.iter().any(|rule| rule.declines);
    let levels =
        [(DECLINE_POINTS, "HIGH", "DECLINE"), (REVIEW_POINTS, "MEDIUM", "REVIEW"), (0, "LOW", "APPROVE")];
    for (from, level, action) in &levels[usize::from(!declines)..] {
        writeln!(out, "\n[[level]]\nfrom = {from}\nlevel = \"{level}\"\naction = \"{action}\"")?;
    }

    Ok(())
}

/// Returns a made-up key as a TOML value.
fn test_key(column: &Column) -> &'static str {
    match column.column_type {
        Type::BigInt => "1",
        Type::Uuid => "\"00000000-0000-4000-8000-000000000001\"",
        // A TOKEN column accepts digits.
        _ if column.is_personal => "\"0000000000000001\"",
        _ => "\"test-1\"",
    }
}

/// Writes a case with one event. `expectations` continues the event's table.
fn write_case(out: &mut String, design: &Design, name: &str, expectations: &str) -> fmt::Result {
    let keys = [&design.id].into_iter().chain(design.entities.iter().map(|(_, key)| key));
    let keys = keys.map(|key| format!("{} = {}", key.name, test_key(key)));
    let amount = design.amount.iter().map(|amount| format!("{} = 1", amount.name));
    let body = Vec::from_iter(keys.chain(amount)).join(", ");

    writeln!(out, "\n[[case]]\nname = \"{name}\"")?;
    writeln!(out, "event = [{{ at = \"2026-03-01 10:00:00\", body = {{ {body} }}{expectations} }}]")
}
