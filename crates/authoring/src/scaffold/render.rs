//! Formats the schema, policy and test cases of a new pack.

use super::{
    design::{Column, Design, type_name},
    starter::{REVIEW_POINTS, Rule, Scenario, Starter},
};
use std::fmt::{self, Write};
use tollgate_schema::types::Type;

/// Returns the name and contents of each file.
pub(super) fn files(
    pack: &str,
    design: &Design,
    starter: &Starter,
) -> Result<Vec<(String, String)>, fmt::Error> {
    let table = super::table_name(pack);
    let mut schema = String::new();
    let mut policy = String::new();
    write_schema(&mut schema, &table, design)?;

    writeln!(
        policy,
        "# Scores each event from 0 to 100. The rules are a starting point: backtest and adjust them.\n"
    )?;
    writeln!(policy, "policy = \"events\"\nprocedure = \"{pack}_decide\"")?;
    write_event(&mut policy, &table, design, starter)?;
    writeln!(policy, "\n[http]\npath = \"/api/v1/decide/{pack}\"\n\n[http.answer]")?;
    for field in ["id", "action", "score", "rules", "reasons"] {
        writeln!(policy, "{field} = \"decision.{field}\"")?;
    }

    writeln!(policy, "\n[review]\na_day = 100  # the number of reviews that your team can handle")?;
    write_import(&mut policy, design)?;

    let lists = list_rules(pack, design);
    write_lists(&mut policy, &lists)?;
    write_rules(&mut policy, starter)?;

    let mut tests = "# Each case starts with an empty database. All values are made up.\n".to_owned();
    for rule in &starter.rules {
        write_case(&mut tests, design, &rule.name, &rule.scenario)?;
    }
    for rule in &lists {
        write_list_case(&mut tests, design, rule)?;
    }

    let files = [("events.test.toml", tests), ("events.toml", policy), ("schema.sql", schema)];
    Ok(files.map(|(name, text)| (name.to_owned(), text)).into())
}

/// Returns a string literal that is valid in both TOML and CEL.
fn quoted(text: &str) -> String {
    // Escaping apostrophes allows the literal within an expression in single quotes.
    serde_json::Value::from(text).to_string().replace('\'', "\\u0027").replace('\x7f', "\\u007f")
}

pub(super) fn quoted_list(texts: &[String]) -> String {
    format!("[{}]", Vec::from_iter(texts.iter().map(|text| quoted(text))).join(", "))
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

fn write_event(out: &mut String, table: &str, design: &Design, starter: &Starter) -> fmt::Result {
    let id = &design.id.name;
    let time = &design.time.name;
    writeln!(out, "\n[event]\ntable = \"{table}\"\nhistory = \"events\"\nid = \"{id}\"\ntime = \"{time}\"")?;
    writeln!(out, "time_mode = \"event\"  # use \"arrival\" if callers could backdate events")?;
    writeln!(out, "label = \"label\"")?;
    if design.roles.label.is_some() {
        writeln!(out, "fraud = {}", quoted_list(&starter.fraud))?;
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

    if !design.discarded.is_empty() {
        let names = Vec::from_iter(design.discarded.iter().map(|field| field.name.clone()));
        writeln!(out, "optional_fields = {}", quoted_list(&names))?;
    }

    let fields =
        design.columns().filter_map(|column| Some(format!("{} = \"TEXT\"", column.text_field.as_ref()?)));
    let discarded = design.discarded.iter().map(|Column { name, column_type, .. }| {
        format!("{name} = \"{}\"  # accepted, but never stored", type_name(*column_type))
    });
    write_table(out, "[event.fields]", fields.chain(discarded))?;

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
    let has_delay = roles.label.is_some() && roles.label_time.is_none();
    let settings = [
        ("label_column", roles.label.map(header)),
        ("label_time", roles.label_time.map(header)),
        ("label_delay", has_delay.then(|| tollgate_cel::format_duration(roles.label_delay_us))),
        ("time_format", roles.time_format.clone()),
    ];

    let settings =
        settings.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}", quoted(&value?))));
    write_table(
        out,
        "# Defaults for reading event files in backtests, exports and imports.\n[import]",
        settings,
    )?;

    let renamed = design.columns().chain(&design.discarded).filter_map(|column| {
        let header = column.header.as_ref().filter(|header| *header != column.field())?;
        Some(format!("{} = {}", column.field(), quoted(header)))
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
    let scenario = Scenario { amounts: vec![0.0; 2], ..Scenario::default() };
    write_case(out, design, rule.name, &scenario)?;
    writeln!(out, "lists.{list} = [{}]", test_key(key, 2))
}

fn write_rules(out: &mut String, starter: &Starter) -> fmt::Result {
    let features = starter.features.iter().map(|(name, expression)| format!("{name} = '{expression}'"));
    write_table(out, "# Shared by rules, models and `tollgate rules export`.\n[features]", features)?;
    for Rule { name, comment, when, points, reason, .. } in &starter.rules {
        writeln!(out, "\n# {comment}\n[[rule]]\nname = \"{name}\"\nwhen = '{when}'")?;
        writeln!(out, "points = {points}\nreason = \"{reason}\"")?;
    }

    writeln!(out, "\n# The score is the sum of the points, up to 100.\n[score]")?;
    let total: u32 = starter.rules.iter().map(|rule| rule.points).sum();
    let levels = [
        (2 * REVIEW_POINTS, "HIGH", "DECLINE"),
        (REVIEW_POINTS.min(total), "MEDIUM", "REVIEW"),
        (0, "LOW", "APPROVE"),
    ];

    for (from, level, action) in levels.into_iter().filter(|(from, ..)| *from <= total) {
        writeln!(out, "\n[[level]]\nfrom = {from}\nlevel = \"{level}\"\naction = \"{action}\"")?;
    }

    Ok(())
}

/// Returns a made-up key as a TOML value.
fn test_key(column: &Column, number: usize) -> String {
    match column.column_type {
        Type::BigInt => number.to_string(),
        Type::Uuid => format!("\"00000000-0000-4000-8000-{number:012}\""),
        // A TOKEN column accepts digits.
        _ if column.is_personal => format!("\"{number:016}\""),
        _ => format!("\"test-{number}\""),
    }
}

fn write_case(out: &mut String, design: &Design, name: &str, scenario: &Scenario) -> fmt::Result {
    writeln!(out, "\n[[case]]\nname = \"{name} matches only the last event\"\nevent = [")?;
    let separators = design.roles.amount.and_then(|index| design.file.columns[index].separators());
    for (number, amount) in (1..).zip(&scenario.amounts) {
        let (day, second) = if scenario.is_burst { (1, number) } else { (number, 0) };
        write!(out, "  {{ at = \"2026-03-{day:02} 10:00:{second:02}\", ")?;
        if scenario.is_fraud && number > 1 {
            write!(
                out,
                "labels.label.{} = {}, ",
                test_key(&design.id, number - 1),
                quoted(&design.roles.fraud[0])
            )?;
        }

        write!(out, "body = {{ {} = {}", design.id.name, test_key(&design.id, number))?;
        for (index, (_, key)) in design.entities.iter().enumerate() {
            let number = if scenario.entity == Some(index) { 1 } else { number };
            write!(out, ", {} = {}", key.name, test_key(key, number))?;
        }

        let amount = match separators {
            Some((_, point)) => quoted(&amount.to_string().replace('.', &point.to_string())),
            None => amount.to_string(),
        };
        if let Some(column) = &design.amount {
            write!(out, ", {} = {amount}", column.field())?;
        }

        match scenario.amounts.len() - number {
            0 => writeln!(out, " }}, expect.rules = [\"{name}\"] }},")?,
            1 => writeln!(out, " }}, expect.rules = [] }},")?,
            _ => writeln!(out, " }} }},")?,
        }
    }

    writeln!(out, "]")
}
