//! Decision tables: each row of a CSV file is a rule. Columns that say what comes of it have fixed names; in
//! all others a cell is a condition on what the column is called after: `> 50000`, `!= "card"`, `DE`.

use super::definition::TableDefinition;
use tollgate_cel::csv_file;

/// A row as a rule.
#[derive(Debug, PartialEq)]
pub(crate) struct TableRule {
    /// Where the row begins, in bytes of the file.
    pub(crate) at: usize,
    /// Among the rows, from 1.
    pub(crate) number: usize,
    /// `amount > 50000 && country == "DE"`
    pub(crate) when: String,
    pub(crate) points: i64,
    pub(crate) action: Option<String>,
    pub(crate) reason: Option<String>,
    pub(crate) customer: Option<String>,
    pub(crate) advise: Option<String>,
    /// Why one of its cells would not be read as it is meant. It is no error, for rules that are in force
    /// have to go on as they did.
    pub(crate) doubt: Option<String>,
}

/// Reads a file. `is_text`: whether what a column is called after is a text. An error: where it is, and what
/// is wrong.
pub(crate) fn rules(
    table: &TableDefinition,
    text: &str,
    is_text: impl Fn(&str) -> bool,
) -> Result<Vec<TableRule>, (usize, String)> {
    let has_semicolons = csv_file::has_semicolons(text);
    let mut reader = csv_file::reader_for(text).from_reader(text.as_bytes());
    let start = |position: Option<&csv::Position>| csv_file::row_start(text, position);
    let place =
        |error: csv::Error| (start(error.position()), format!("it is no CSV file with a header: {error}"));
    let headers = reader.headers().map_err(place)?.clone();
    let (mut rules, of_headings) = (Vec::new(), doubt_of_headings(&headers));
    for (record, number) in reader.records().zip(1..) {
        let record = record.map_err(place)?;
        // An empty row only keeps others apart. As a rule it would always hit, and hide them.
        if record.iter().all(str::is_empty) {
            continue;
        }
        let at = start(record.position());
        let mut rule = TableRule {
            at,
            number,
            when: String::new(),
            points: 0,
            action: None,
            reason: None,
            customer: None,
            advise: None,
            doubt: of_headings.clone(),
        };
        for (header, cell) in headers.iter().zip(&record) {
            let text = || Some(cell.to_string()).filter(|text| !text.is_empty());
            match header {
                "points" if cell.is_empty() => {}
                "points" => {
                    rule.points =
                        cell.parse().map_err(|_| (at, format!("points: '{cell}' is no whole number")))?;
                }
                "action" => {
                    let quoted =
                        || format!("the quotes of {cell} would be a part of the action: write it without");
                    rule.doubt = rule.doubt.or(cell.starts_with(['"', '\'']).then(quoted));
                    rule.action = text();
                }
                "reason" => rule.reason = text(),
                "customer" => rule.customer = text(),
                "advise" => rule.advise = text(),
                _ if cell.is_empty() => {}
                subject if has_semicolons && !is_text(subject) && may_group_thousands(cell) => {
                    return Err((
                        at,
                        format!("'{cell}': a point is a decimal point here, so write thousands without one"),
                    ));
                }
                subject => {
                    let of_numbers = || doubt_of_numbers(cell, has_semicolons).filter(|_| !is_text(subject));
                    rule.doubt = rule.doubt.or_else(|| doubt_of_text(subject, cell)).or_else(of_numbers);
                    if !rule.when.is_empty() {
                        rule.when.push_str(" && ");
                    }
                    rule.when.push_str(&enclosed(condition(&operand(subject, cell), cell, is_text(subject))));
                }
            }
        }
        if rule.when.is_empty() {
            rule.when.push_str("true");
        }
        rules.push(rule);
    }
    if rules.is_empty() {
        return Err((0, format!("the table {} has no row", table.name.get_ref())));
    }
    Ok(rules)
}

fn doubt_of_headings(headers: &csv::StringRecord) -> Option<String> {
    let is_twice = |name: &&str| headers.iter().filter(|header| header == name).count() > 1;
    let twice = ["points", "action", "reason", "customer", "advise"].into_iter().find(is_twice)?;
    Some(format!("two columns are called {twice}, and only the last would count: take one out"))
}

/// Of a cell that reads like a condition, and would be taken for a text.
fn doubt_of_text(subject: &str, cell: &str) -> Option<String> {
    // In small letters and without blanks.
    const BEGINNINGS: [&str; 15] = [
        "notin[",
        "notin(",
        "notinlists.",
        "in[",
        "in(",
        "inlists.",
        "lists.",
        "[",
        "!",
        "≠",
        "≤",
        "≥",
        "“",
        "„",
        "‘",
    ];
    const FUNCTIONS: [&str; 4] = ["startswith(", "endswith(", "contains(", "matches("];
    let tight = cell.to_ascii_lowercase().replace(' ', "");
    let is_condition = BEGINNINGS.iter().chain(&FUNCTIONS).any(|first| tight.starts_with(first))
        || tight.len() > 1 && tight.ends_with('*')
        || matches!(&*tight, "null" | "any");
    (is_condition && !has_operator(cell)).then(|| {
        format!(
            "{cell} would be that very text; if it is, put it between ' and '. A condition is written != 'A' or \
             in ['A', 'B']; any other is a heading, like {subject}.startsWith('A'), above true or false"
        )
    })
}

/// Whether a text is what people write into a cell for "any", "or" or "not", a formula, or what Excel makes
/// of that. Such a text may well be meant, so it is only warned of, and not doubted.
pub(crate) fn may_be_condition(text: &str) -> bool {
    let is_code = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
    };
    let parts = Vec::from_iter(text.split([',', '|']).flat_map(|part| part.split(" or ")).map(str::trim));
    let others = ["not ", "except ", "all but "].iter().find_map(|word| text.strip_prefix(word));
    let is_pattern = text.strip_suffix('%').is_some_and(|code| is_code(code) && code.parse::<u64>().is_err());
    let is_of_codes =
        parts.len() > 1 && parts.into_iter().all(is_code) || others.is_some_and(is_code) || is_pattern;
    matches!(text, "*" | "-" | "#NAME?") || text.starts_with('=') || text.contains("||") || is_of_codes
}

/// Of a cell whose numbers would be others than people read there.
fn doubt_of_numbers(cell: &str, has_semicolons: bool) -> Option<String> {
    if cell.contains(['"', '\'']) {
        return None;
    }
    let is_number = |text: &str| text.trim().parse::<f64>().is_ok();
    let words =
        |inner: &'static [char]| cell.split(move |it: char| !it.is_alphanumeric() && !inner.contains(&it));
    if let Some(number) = words(&['.']).find(|word| has_semicolons && may_group_thousands(word)) {
        return Some(format!("in {number} the point is a decimal point, so write thousands without one"));
    }
    let groups_thousands =
        |word: &&str| word.split(',').skip(1).any(|it| it.len() == 3 && it.starts_with("00"));
    if let Some(numbers) = words(&['.', ',']).find(groups_thousands).filter(|_| cell.starts_with("in ")) {
        return Some(format!("{numbers} would be several numbers: write thousands without a comma"));
    }
    let (least, most) = cell.trim_start_matches(['<', '>', '=', '!']).split_once('-')?;
    (has_operator(cell) && is_number(least) && is_number(most) && !least.ends_with(' '))
        .then(|| format!("{cell} would subtract: a range takes two columns of one heading, with >= and <="))
}

/// In parentheses if it has something that would else reach into what stands beside it.
fn enclosed(text: impl Into<String>) -> String {
    match text.into() {
        // A comment goes to the end of its line.
        text if text.contains("//") => format!("({text}\n)"),
        text if text.contains("||") || text.contains('?') && text.contains(':') => format!("({text})"),
        text => text,
    }
}

/// The same for a column's heading. A cell of truths is about all of `a && b`; any other can only be
/// about `b`.
fn operand(subject: &str, cell: &str) -> String {
    let values = cell.strip_prefix("in ").unwrap_or(cell).split(['=', '!', ' ', '[', ',', ']']);
    let is_truth = values.filter(|value| !value.is_empty()).all(|value| matches!(value, "true" | "false"));
    match enclosed(subject) {
        text if is_truth && text == subject && text.contains("&&") => format!("({text})"),
        text => text,
    }
}

/// Where cells are parted by semicolons, people write ten thousand as `10.000`.
fn may_group_thousands(cell: &str) -> bool {
    let number = cell.trim_start_matches(['<', '>', '=', '!', ' ', '-']);
    let is_group = |digits: &str| digits.len() == 3 && digits.bytes().all(|byte| byte.is_ascii_digit());
    number.split_once('.').is_some_and(|(first, rest)| {
        matches!(first.parse(), Ok(1..1000_u16)) && rest.split('.').all(is_group)
    })
}

fn has_operator(cell: &str) -> bool {
    ["==", "!=", "<=", ">=", "<", ">", "in "].iter().any(|operator| cell.starts_with(operator))
}

/// What a cell says of its column. Without an operator it is the value itself.
fn condition(subject: &str, cell: &str, is_text: bool) -> String {
    if has_operator(cell) {
        return format!("{subject} {cell}");
    }
    let is_literal = cell.parse::<f64>().is_ok() || matches!(cell, "true" | "false");
    if cell.starts_with(['"', '\'']) || is_literal && !is_text {
        return format!("{subject} == {cell}");
    }
    format!("{subject} == \"{}\"", cell.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<TableRule>, (usize, String)> {
        let table = toml::from_str("name = 'amount'\nfile = 'amount.csv'").expect("a table");
        rules(&table, text, |name| name == "zip")
    }

    #[test]
    fn a_row_is_a_rule() {
        let rules = read("amount,country,points,reason\n> 50000, DE ,30,Large\n,,5,\n7,\"!= \"\"DE\"\"\",1,")
            .expect("a table");
        let when: Vec<&str> = rules.iter().map(|rule| rule.when.as_str()).collect();
        assert_eq!(when, ["amount > 50000 && country == \"DE\"", "true", "amount == 7 && country != \"DE\""]);
        assert_eq!((rules[0].points, rules[0].reason.as_deref()), (30, Some("Large")));
        assert_eq!((rules[1].points, &rules[1].reason), (5, &None));
    }

    #[test]
    fn a_file_of_excel_means_what_it_shows() {
        let text = "km;zip;action\r\n> 100 || km < 5;01067;REFUSE\r\n;;\r\n7;;PASS\r\n";
        let rules = read(text).expect("a table");
        let rules =
            Vec::from_iter(rules.iter().map(|rule| (rule.number, &text[rule.at..][..1], &*rule.when)));
        assert_eq!(rules, [(1, ">", "(km > 100 || km < 5) && zip == \"01067\""), (3, "7", "km == 7")]);
    }

    #[test]
    fn no_cell_reaches_into_another() {
        let rules = read("km,a || b\n> 100 // far,false").expect("a table");
        assert_eq!(rules[0].when, "(km > 100 // far\n) && ((a || b) == false)");
        assert_eq!(read("a && b,action\nfalse,STOP").expect("a table")[0].when, "(a && b) == false");
        assert_eq!(read("a && b,action\nin [false],STOP").expect("a table")[0].when, "(a && b) in [false]");
        assert_eq!(read("a && km,action\n> 5,STOP").expect("a table")[0].when, "a && km > 5");
    }

    #[test]
    fn a_cell_that_would_be_read_otherwise_than_people_do_is_doubted() {
        let doubt = |text: &str| read(text).expect("a table").remove(0).doubt.unwrap_or_default();
        let of_text = |cell: &str| doubt(&format!("zip;action\n{cell};STOP"));
        let conditions = ["not in ['A']", "!in ['A']", "IN ['A']", "in['A']", "['A']", "!A", "≠ A", "“A”"];
        for cell in conditions.into_iter().chain(["any", "NULL", "startsWith('A')", "A*", "lists.known"]) {
            assert!(of_text(cell).contains("that very text"), "{cell}");
        }
        for cell in ["IN", "India", "!= 'A'", "in ['A']", "in lists.known", "'any'", "A*B", "1-2", "1,5"] {
            assert_eq!(of_text(cell), "", "{cell}");
        }
        for (text, told) in [
            ("km,action,action\n1,STOP,", "two columns are called action"),
            ("km,action\n1, \"STOP\"", "a part of the action"),
            ("km,action\n>= 100-200,STOP", "would subtract"),
            ("km,action\n\"in [1,000, 2,000]\",STOP", "would be several"),
        ] {
            assert!(doubt(text).contains(told), "{text}");
        }
        for row in [">= -100;<= 2e-3", "in [5411,5412];in [1,2,3]", "> 100 - 20;> limit-20"] {
            assert_eq!(doubt(&format!("km;km;action\n{row};STOP")), "", "{row}");
        }
    }

    #[test]
    fn what_is_no_table() {
        assert!(read("km;points\n> 10.000;1").is_err_and(|(_, why)| why.contains("write thousands without")));
        assert!(read("km;points\n> 0.125;1\n> 10.5;1").is_ok());
        assert_eq!(read("amount,points\n1,many"), Err((14, "points: 'many' is no whole number".to_string())));
        assert!(read("amount,points\n1,2,3").is_err_and(|(at, _)| at == 14));
        assert!(read("amount").is_err_and(|(_, why)| why.contains("has no row")));
    }
}
