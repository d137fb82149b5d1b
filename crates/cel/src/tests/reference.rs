//! docs/reference/rule-language.md says what the language can do. Each of its examples has the value that stands
//! behind it, and no function is left out. `UPDATE_EXPECT=1` writes the values into the page.

use super::support::{Policy, World};
use crate::{
    calendar::UNITS,
    check::{MATHEMATICS, METHODS},
    signatures::SIGNATURES,
};
use expect_test::expect_file;
use std::collections::BTreeMap;
use tollgate_schema::{
    timestamp::parse_timestamp,
    value::{Value, convert},
};

const PAGE: &str = include_str!("../../../../docs/reference/rule-language.md");

/// The text of a fenced block.
fn block<'t>(page: &'t str, language: &str) -> &'t str {
    let (_, rest) = page.split_once(&format!("```{language}\n")).expect("the page has such a block");
    rest.split("```").next().expect("a split has a first part")
}

/// The rows of the table whose first column is called so, each by the names of the columns.
fn table<'t>(page: &'t str, first: &str) -> Vec<BTreeMap<&'t str, &'t str>> {
    let cells = |line: &'t str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
    let lines = page.lines().skip_while(|line| !line.starts_with(&format!("| {first} |")));
    let mut lines = lines.take_while(|line| line.starts_with('|'));
    let names = cells(lines.next().expect("the page has such a table"));
    lines.skip(1).map(|line| names.iter().copied().zip(cells(line)).collect()).collect()
}

/// What the page says that there is: the account's payments, its row, and a list.
struct Example {
    policy: Policy,
    world: World,
    event: Vec<Value>,
    at_us: i64,
}

impl Example {
    fn new(page: &str) -> Example {
        let mut policy = Policy::new(block(page, "sql"), "payments", &["blocked"]);
        policy.files = vec![("hops.csv".to_string(), block(page, "csv").to_string())];
        let policy = policy.entity("account", Some("accounts"), &[("payments", "payments", "at")]);
        let value = |table: &str, (name, cell): (&&'_ str, &&str)| {
            let table = policy.catalog.table(policy.table(table));
            let wanted = table.columns[table.column(name).expect("a column")].column_type;
            let text = if cell.is_empty() { Value::Null } else { Value::from(*cell) };
            convert(&text, wanted).expect("a value of the column")
        };
        let mut payments = table(page, "at");
        let last = payments.pop().expect("the event");
        let event: Vec<_> = last.iter().map(|cell| (*cell.0, value("payments", cell))).collect();
        let mut world = policy.world();
        for payment in &payments {
            let row: Vec<_> = payment.iter().map(|cell| (*cell.0, value("payments", cell))).collect();
            let at = parse_timestamp(payment["at"]).expect("a time");
            world.add(0, 0, at, policy.row("payments", &row));
        }
        let others = table(page, "account.opened_at").remove(0);
        let columns = others.iter().filter_map(|(name, cell)| Some((name.strip_prefix("account.")?, *cell)));
        let row: Vec<_> = columns.map(|(name, cell)| (name, value("accounts", (&name, &cell)))).collect();
        world.entities[0].row = Some(policy.row("accounts", &row));
        world.lists[0] = vec![Value::from(others["lists.blocked"])];
        let at_us = parse_timestamp(last["at"]).expect("a time");
        Example { event: policy.event(&event), policy, world, at_us }
    }

    /// The value of an expression, as it is written in one.
    fn value(&self, text: &str) -> String {
        let mut compiler = self.policy.compiler();
        let id = compiler.value(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let shown = compiler.template(&format!("{{{text}}}")).expect("it is an expression");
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

/// The lines of all examples: the expression, and what follows its value.
fn examples(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("```js\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).map(|line| {
        let (text, comment) = line.rsplit_once("//").expect("a value stands behind each example");
        (text.trim(), comment.split_once(", ").map_or("", |(_, remark)| remark))
    })
}

#[test]
fn the_reference_s_examples_have_the_values_that_it_gives() {
    let example = Example::new(PAGE);
    let mut page = String::new();
    for (position, part) in PAGE.split("```js\n").enumerate() {
        let (block, rest) = if position == 0 { ("", part) } else { part.split_once("```").expect("an end") };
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
fn the_reference_leaves_out_no_function() {
    let functions = SIGNATURES.iter().map(|signature| format!("{}(", signature.name));
    let functions = functions.chain(MATHEMATICS.iter().map(|(name, _)| format!("math.{name}(")));
    let functions = functions.chain(METHODS.iter().map(|name| format!(".{name}(")));
    let functions = functions.chain(UNITS.iter().map(|(name, _)| format!("this(\"{name}\")")));
    let shown: String = examples(PAGE).map(|(text, _)| format!("{text}\n")).collect();
    let missing: Vec<String> =
        functions.chain(["given(".to_owned()]).filter(|name| !shown.contains(name)).collect();
    assert_eq!(missing, Vec::<String>::new(), "an example of each belongs into docs/reference/rule-language.md");
}
