//! Decision tables, in which each row of a CSV file is a rule.
//!
//! Output columns have fixed names, such as `points` and `action`. In every other column, the header is an
//! expression and each cell is a condition on it, such as `> 50000`, `!= "card"` or `DE`.

use super::definition::TableDefinition;
use tollgate_cel::csv_file;

/// The rule that one row defines.
#[derive(Debug, PartialEq)]
pub(crate) struct TableRule {
    /// The byte offset of the row in the file.
    pub(crate) offset: usize,
    /// The one-based row number.
    pub(crate) number: usize,
    /// The condition, such as `amount > 50000 && country == "DE"`.
    pub(crate) when: String,
    pub(crate) points: i64,
    pub(crate) action: Option<String>,
    pub(crate) reason: Option<String>,
    pub(crate) customer: Option<String>,
    pub(crate) advice: Option<String>,
    /// A message about a cell that is probably misinterpreted. It is not a parse error, because already
    /// deployed tables must keep working.
    pub(crate) lint: Option<String>,
}

/// Parses a decision table. `is_text` returns whether a header expression has a string type. Errors consist
/// of a byte offset and a message.
pub(crate) fn rules(
    table: &TableDefinition,
    text: &str,
    is_text: impl Fn(&str) -> bool,
) -> Result<Vec<TableRule>, (usize, String)> {
    let has_semicolons = csv_file::has_semicolons(text);
    let mut reader = csv_file::reader_for(text).from_reader(text.as_bytes());
    let start = |position: Option<&csv::Position>| csv_file::row_start(text, position);
    let csv_error = |error: csv::Error| (start(error.position()), format!("invalid CSV: {error}"));
    let headers = reader.headers().map_err(csv_error)?.clone();
    let mut rules = Vec::new();
    let header_lint = lint_headers(&headers);

    for (record, number) in reader.records().zip(1..) {
        let record = record.map_err(csv_error)?;
        // Skip empty rows, which are only separators. If an empty row became a rule, it would always match
        // and hide the rows after it.
        if record.iter().all(str::is_empty) {
            continue;
        }

        let offset = start(record.position());
        let mut rule = TableRule {
            offset,
            number,
            when: String::new(),
            points: 0,
            action: None,
            reason: None,
            customer: None,
            advice: None,
            lint: header_lint.clone(),
        };

        for (header, cell) in headers.iter().zip(&record) {
            let text = || (!cell.is_empty()).then(|| cell.to_string());
            match header {
                "points" if cell.is_empty() => {}
                "points" => {
                    rule.points =
                        cell.parse().map_err(|_| (offset, format!("points: '{cell}' is not an integer")))?;
                }
                "action" => {
                    if rule.lint.is_none() && cell.starts_with(['"', '\'']) {
                        rule.lint = Some(format!(
                            "the quotes in {cell} would become part of the action; remove them"
                        ));
                    }
                    rule.action = text();
                }
                "reason" => rule.reason = text(),
                "customer" => rule.customer = text(),
                "advise" => rule.advice = text(),
                _ if cell.is_empty() => {}
                subject if has_semicolons && !is_text(subject) && may_group_thousands(cell) => {
                    return Err((
                        offset,
                        format!(
                            "the period in '{cell}' would be read as a decimal point; remove thousands \
                             separators"
                        ),
                    ));
                }
                subject => {
                    rule.lint = rule.lint.or_else(|| lint_string_cell(subject, cell));
                    if rule.lint.is_none()
                        && let Some(lint) = lint_number_cell(cell, has_semicolons)
                        && !is_text(subject)
                    {
                        rule.lint = Some(lint);
                    }

                    if !rule.when.is_empty() {
                        rule.when.push_str(" && ");
                    }
                    rule.when.push_str(&parenthesize(condition(
                        &operand(subject, cell),
                        cell,
                        is_text(subject),
                    )));
                }
            }
        }

        if rule.when.is_empty() {
            rule.when.push_str("true");
        }

        rules.push(rule);
    }

    if rules.is_empty() {
        return Err((0, format!("table {} has no rows", table.name.get_ref())));
    }

    Ok(rules)
}

fn lint_headers(headers: &csv::StringRecord) -> Option<String> {
    let is_duplicate = |name: &&str| headers.iter().filter(|header| header == name).count() > 1;
    let duplicate = ["points", "action", "reason", "customer", "advise"].into_iter().find(is_duplicate)?;
    Some(format!("duplicate column {duplicate}; remove one, because only the last is used"))
}

/// Detects a cell that looks like a condition but would be compared as a literal string.
fn lint_string_cell(subject: &str, cell: &str) -> Option<String> {
    // These are matched after lowercasing the cell and removing spaces.
    const PREFIXES: [&str; 15] = [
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

    let normalized = cell.to_ascii_lowercase().replace(' ', "");
    let is_condition = PREFIXES.iter().chain(&FUNCTIONS).any(|first| normalized.starts_with(first))
        || normalized.len() > 1 && normalized.ends_with('*')
        || matches!(&*normalized, "null" | "any");

    (is_condition && !has_operator(cell)).then(|| {
        format!(
            "{cell} would be compared as a literal string; if that is intended, put it in single quotes; \
             otherwise, write != 'A' or in ['A', 'B'], or use a header such as {subject}.startsWith('A') \
             with true or false cells"
        )
    })
}

/// Returns whether a string looks like informal notation for "any", "or" or "not", or like an Excel formula
/// or error. Such a string may be intended literally, so it causes only a warning.
pub(crate) fn may_be_condition(text: &str) -> bool {
    let is_code = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
    };
    let parts: Vec<_> = text.split([',', '|']).flat_map(|part| part.split(" or ")).map(str::trim).collect();
    let others = ["not ", "except ", "all but "].iter().find_map(|word| text.strip_prefix(word));
    let is_pattern = text.strip_suffix('%').is_some_and(|code| is_code(code) && code.parse::<u64>().is_err());
    let is_code_condition =
        parts.len() > 1 && parts.into_iter().all(is_code) || others.is_some_and(is_code) || is_pattern;

    matches!(text, "*" | "-" | "#NAME?") || text.starts_with('=') || text.contains("||") || is_code_condition
}

/// Detects thousands separators and ranges, which would be parsed as different numbers.
fn lint_number_cell(cell: &str, has_semicolons: bool) -> Option<String> {
    if cell.contains(['"', '\'']) {
        return None;
    }

    let is_number = |text: &str| text.trim().parse::<f64>().is_ok();
    let words = |inner: &'static [char]| {
        cell.split(move |character: char| !character.is_alphanumeric() && !inner.contains(&character))
    };
    if let Some(number) = words(&['.']).find(|word| has_semicolons && may_group_thousands(word)) {
        return Some(format!(
            "the period in {number} would be read as a decimal point; remove thousands separators"
        ));
    }

    let groups_thousands =
        |word: &&str| word.split(',').skip(1).any(|group| group.len() == 3 && group.starts_with("00"));
    if let Some(numbers) = words(&['.', ',']).find(groups_thousands)
        && cell.starts_with("in ")
    {
        return Some(format!("{numbers} would be read as several numbers; remove thousands separators"));
    }

    let (low, high) = cell.trim_start_matches(['<', '>', '=', '!']).split_once('-')?;
    (has_operator(cell) && is_number(low) && is_number(high) && !low.ends_with(' ')).then(|| {
        format!(
            "{cell} would be read as a subtraction; for a range, use two columns with the same header, \
             one with >= and one with <="
        )
    })
}

/// Adds parentheses if the expression has a comment or a low-precedence operator.
fn parenthesize(text: impl Into<String>) -> String {
    match text.into() {
        // The newline keeps the closing parenthesis out of the comment.
        text if text.contains("//") => format!("({text}\n)"),
        text if text.contains("||") || text.contains('?') && text.contains(':') => format!("({text})"),
        text => text,
    }
}

/// Parenthesizes a header if needed. Given the header `a && b`, a boolean cell tests the whole expression,
/// but any other cell tests only `b`.
fn operand(subject: &str, cell: &str) -> String {
    let values = cell.strip_prefix("in ").unwrap_or(cell).split(['=', '!', ' ', '[', ',', ']']);
    let is_boolean = values.filter(|value| !value.is_empty()).all(|value| matches!(value, "true" | "false"));
    match parenthesize(subject) {
        text if is_boolean && text == subject && text.contains("&&") => format!("({text})"),
        text => text,
    }
}

/// Returns whether a cell looks like `10.000`, which means ten thousand in locales that use
/// semicolon-separated CSV.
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

/// Builds the condition for a cell. A cell without an operator is an equality test.
fn condition(subject: &str, cell: &str, is_text: bool) -> String {
    if has_operator(cell) {
        return format!("{subject} {cell}");
    }

    // For a string column, a cell such as the postal code 01067 must not be read as a number.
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
    fn rows_become_rules() {
        let rules = read("amount,country,points,reason\n> 50000, DE ,30,Large\n,,5,\n7,\"!= \"\"DE\"\"\",1,")
            .expect("a table");
        let when: Vec<&str> = rules.iter().map(|rule| rule.when.as_str()).collect();
        assert_eq!(when, ["amount > 50000 && country == \"DE\"", "true", "amount == 7 && country != \"DE\""]);
        assert_eq!((rules[0].points, rules[0].reason.as_deref()), (30, Some("Large")));
        assert_eq!((rules[1].points, &rules[1].reason), (5, &None));
    }

    #[test]
    fn parses_excel_export() {
        let text = "km;zip;action\r\n> 100 || km < 5;01067;REFUSE\r\n;;\r\n7;;PASS\r\n";
        let rules = read(text).expect("a table");
        let rules: Vec<_> =
            rules.iter().map(|rule| (rule.number, &text[rule.offset..][..1], &*rule.when)).collect();
        assert_eq!(rules, [(1, ">", "(km > 100 || km < 5) && zip == \"01067\""), (3, "7", "km == 7")]);
    }

    #[test]
    fn cells_are_parenthesized() {
        let rules = read("km,a || b\n> 100 // far,false").expect("a table");
        assert_eq!(rules[0].when, "(km > 100 // far\n) && ((a || b) == false)");
        assert_eq!(read("a && b,action\nfalse,STOP").expect("a table")[0].when, "(a && b) == false");
        assert_eq!(read("a && b,action\nin [false],STOP").expect("a table")[0].when, "(a && b) in [false]");
        assert_eq!(read("a && km,action\n> 5,STOP").expect("a table")[0].when, "a && km > 5");
    }

    #[test]
    fn misleading_cells_are_reported() {
        let lint = |text: &str| read(text).expect("a table").remove(0).lint.unwrap_or_default();
        let lint_cell = |cell: &str| lint(&format!("zip;action\n{cell};STOP"));
        let conditions = ["not in ['A']", "!in ['A']", "IN ['A']", "in['A']", "['A']", "!A", "≠ A", "“A”"];
        for cell in conditions.into_iter().chain(["any", "NULL", "startsWith('A')", "A*", "lists.known"]) {
            assert!(lint_cell(cell).contains("as a literal string"), "{cell}");
        }

        for cell in ["IN", "India", "!= 'A'", "in ['A']", "in lists.known", "'any'", "A*B", "1-2", "1,5"] {
            assert_eq!(lint_cell(cell), "", "{cell}");
        }

        for (text, expected) in [
            ("km,action,action\n1,STOP,", "duplicate column action"),
            ("km,action\n1, \"STOP\"", "become part of the action"),
            ("km,action\n>= 100-200,STOP", "read as a subtraction"),
            ("km,action\n\"in [1,000, 2,000]\",STOP", "read as several numbers"),
        ] {
            assert!(lint(text).contains(expected), "{text}");
        }

        for row in [">= -100;<= 2e-3", "in [5411,5412];in [1,2,3]", "> 100 - 20;> limit-20"] {
            assert_eq!(lint(&format!("km;km;action\n{row};STOP")), "", "{row}");
        }
    }

    #[test]
    fn rejects_invalid_tables() {
        assert!(
            read("km;points\n> 10.000;1").is_err_and(|(_, why)| why.contains("remove thousands separators"))
        );
        assert!(read("km;points\n> 0.125;1\n> 10.5;1").is_ok());
        assert_eq!(read("amount,points\n1,many"), Err((14, "points: 'many' is not an integer".to_string())));
        assert!(read("amount,points\n1,2,3").is_err_and(|(offset, _)| offset == 14));
        assert!(read("amount").is_err_and(|(_, why)| why.contains("has no rows")));
    }
}
