//! Checks that the examples in `docs/reference/rule-language.md` have the documented values and cover every
//! function. Run with `UPDATE_EXPECT=1` to update the values on the page.

use super::support::{Policy, World};
use crate::{
    calendar::UNITS,
    check::{MATH_FUNCTIONS, METHODS, SPECIAL_FORMS},
    signatures::SIGNATURES,
};
use expect_test::expect_file;
use std::collections::BTreeMap;
use tollgate_schema::{
    timestamp::parse_timestamp,
    value::{Value, convert},
};

const PAGE: &str = include_str!("../../../../docs/reference/rule-language.md");

/// Returns the contents of the first fenced code block in `language`.
fn block<'t>(page: &'t str, language: &str) -> &'t str {
    let (_, rest) =
        page.split_once(&format!("```{language}\n")).expect("the page has a code block in this language");
    rest.split("```").next().expect("split yields at least one item")
}

/// Parses the Markdown table whose first header is `first`. Each row maps column names to cells.
fn table<'t>(page: &'t str, first: &str) -> Vec<BTreeMap<&'t str, &'t str>> {
    let cells = |line: &'t str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
    let lines = page.lines().skip_while(|line| !line.starts_with(&format!("| {first} |")));
    let mut lines = lines.take_while(|line| line.starts_with('|'));
    let names = cells(lines.next().expect("the page has a table with this header"));
    lines.skip(1).map(|line| names.iter().copied().zip(cells(line)).collect()).collect()
}

/// The page's sample data: the account's payments, its row and a list.
struct Example {
    policy: Policy,
    world: World,
    event: Vec<Value>,
    at_us: i64,
}

impl Example {
    fn new(page: &str) -> Example {
        let mut policy = Policy::new(block(page, "sql"), "payments", &["blocked"]);
        let file = |name: &str| {
            let (_, rest) = page.split_once(&format!("`{name}`:")).expect("the page introduces the file");
            (name.to_string(), block(rest, "csv").to_string())
        };

        policy.files = vec![file("hops.csv"), file("countries.csv")];
        let policy = policy.entity("account", Some("accounts"), &[("payments", "payments", "at")]);
        let value = |table: &str, (name, cell): (&&'_ str, &&str)| {
            let table = policy.catalog.table(policy.table(table));
            let wanted = table.columns[table.column(name).expect("the column exists")].column_type;
            let text = if cell.is_empty() { Value::Null } else { Value::from(*cell) };
            convert(&text, wanted).expect("the cell matches the column type")
        };

        let mut payments = table(page, "at");
        let last = payments.pop().expect("the last payment is the event");
        let event: Vec<_> = last.iter().map(|cell| (*cell.0, value("payments", cell))).collect();
        let mut world = policy.world();

        for payment in &payments {
            let row: Vec<_> = payment.iter().map(|cell| (*cell.0, value("payments", cell))).collect();
            let at = parse_timestamp(payment["at"]).expect("valid timestamp");
            world.add(0, 0, at, policy.row("payments", &row));
        }

        let others = table(page, "account.opened_at").remove(0);
        let columns = others.iter().filter_map(|(name, cell)| Some((name.strip_prefix("account.")?, *cell)));
        let row: Vec<_> = columns.map(|(name, cell)| (name, value("accounts", (&name, &cell)))).collect();
        world.entities[0].row = Some(policy.row("accounts", &row));
        world.lists[0] = vec![Value::from(others["lists.blocked"])];

        let at_us = parse_timestamp(last["at"]).expect("valid timestamp");
        Example { event: policy.event(&event), policy, world, at_us }
    }

    /// Evaluates an expression and formats the result as the page shows it.
    fn value(&self, text: &str) -> String {
        let mut compiler = self.policy.compiler();
        let id = compiler.value(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let shown = compiler.template(&format!("{{{text}}}")).expect("valid template");
        let program = compiler.finish();
        let seen = program.observe(&self.event, self.at_us, &self.world);

        match program.value(id, &self.event, self.at_us, &seen) {
            Err(_) => "unknown".to_owned(),
            Ok(Value::Varchar(text)) => format!("{text:?}"),
            Ok(Value::Varbinary(bytes)) => format!("b\"{}\"", bytes.escape_ascii()),
            Ok(_) => program.text(shown, &self.event, self.at_us, &seen).into_owned(),
        }
    }
}

/// Returns the expression and the optional remark of each `expression // value, remark` line.
fn examples(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("```js\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).map(|line| {
        let (text, comment) =
            line.rsplit_once("//").expect("each example ends with a comment that gives its value");
        (text.trim(), comment.split_once(", ").map_or("", |(_, remark)| remark))
    })
}

#[test]
fn reference_examples_have_documented_values() {
    let example = Example::new(PAGE);
    let mut page = String::new();
    for (position, part) in PAGE.split("```js\n").enumerate() {
        let (block, rest) =
            if position == 0 { ("", part) } else { part.split_once("```").expect("closing fence") };
        let block = format!("```js\n{block}```");
        let width = examples(&block).map(|(text, _)| text.chars().count()).max().unwrap_or(0);

        if position > 0 {
            page.push_str("```js\n");
            for (text, remark) in examples(&block) {
                let comma = if remark.is_empty() { "" } else { ", " };
                page.push_str(&format!("{text:width$}  // {}{comma}{remark}\n", example.value(text)));
            }
            page.push_str("```");
        }

        page.push_str(rest);
    }

    expect_file!["../../../../docs/reference/rule-language.md"].assert_eq(&page);
}

#[test]
fn reference_covers_every_function() {
    let functions = SIGNATURES.iter().map(|signature| format!("{}(", signature.name));
    let functions = functions.chain(MATH_FUNCTIONS.iter().map(|(name, _)| format!("math.{name}(")));
    let functions = functions.chain(METHODS.iter().map(|name| format!(".{name}(")));
    let functions = functions.chain(UNITS.iter().map(|(name, _)| format!("this(\"{name}\")")));
    let shown: String = examples(PAGE).map(|(text, _)| format!("{text}\n")).collect();
    let missing: Vec<String> = functions
        .chain(SPECIAL_FORMS.map(|name| format!("{name}(")))
        .filter(|name| !shown.contains(name))
        .collect();
    assert_eq!(missing, Vec::<String>::new(), "add examples to docs/reference/rule-language.md");
}
