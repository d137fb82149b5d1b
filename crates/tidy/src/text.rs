//! Checks the formatting and content conventions of text files.

use crate::{Source, assert_no_violations, sources};

const COLUMNS_MAX: usize = 110;
const CODE_EXTENSIONS: [&str; 8] = ["rs", "js", "css", "sql", "py", "java", "sh", "toml"];

/// Returns the offending lines of the selected files as `path:line: text`.
fn lines_where(is_selected: impl Fn(&Source) -> bool, is_violation: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| is_selected(source)) {
        let lines = source.text.lines().enumerate().filter(|(_, line)| is_violation(line));
        found.extend(lines.map(|(index, line)| format!("{}:{}: {}", source.path, index + 1, line.trim())));
    }
    found
}

fn is_long(line: &str) -> bool {
    line.chars().count() > COLUMNS_MAX
}

#[test]
fn lines_are_short() {
    // Golden files were written by a server and must not be edited.
    let checked = |source: &Source| {
        let is_golden = source.is_under(&["tests/golden/"]) && !source.has_extension(&["rs"]);
        source.has_extension(&CODE_EXTENSIONS) && !is_golden
    };
    let mut found = lines_where(
        |source| checked(source) && source.has_extension(&["rs"]),
        |line| {
            // Check only comments, because rustfmt wraps code and some string literals cannot be split.
            line.trim_start().starts_with("//") && is_long(line)
        },
    );

    // Strings and the expected output in SQL scripts may exceed the limit.
    found.extend(lines_where(
        |source| checked(source) && !source.has_extension(&["rs"]),
        |line| is_long(line) && !line.contains('"') && !line.starts_with("> "),
    ));
    assert_no_violations("lines must not exceed 110 columns", &found);
}

#[test]
fn no_trailing_whitespace() {
    // rustfmt handles Rust files, whose string literals may need trailing whitespace.
    let checked = |source: &Source| source.path != "LICENSE" && !source.has_extension(&["rs"]);
    let found = lines_where(checked, |line| line.ends_with([' ', '\t']));
    assert_no_violations("lines must not have trailing whitespace", &found);
}

#[test]
fn every_module_has_a_doc_comment() {
    let lacks_header = |source: &Source| source.has_extension(&["rs"]) && !source.text.starts_with("//! ");
    let found: Vec<String> = sources().into_iter().filter(lacks_header).map(|source| source.path).collect();
    assert_no_violations("Rust files must start with a `//!` comment", &found);
}

#[test]
fn no_reminders_or_debug_prints() {
    // Split the words so that this file does not match.
    let words = [concat!("FIX", "ME"), concat!("XX", "X"), concat!("TO", "DO"), concat!("db", "g!(")];
    // The second word is also an ISO 4217 currency code, which appears quoted or with its number.
    let codes = ["\"_\"", "`_`", "_999"].map(|form| form.replace('_', words[1]));
    let is_reminder = |line: &str| {
        let rest = || codes.iter().fold(line.to_string(), |rest, code| rest.replace(code, ""));
        words.iter().any(|word| line.contains(word) && rest().contains(word))
    };
    let found = lines_where(|source| source.has_extension(&CODE_EXTENSIONS), is_reminder);
    assert_no_violations("remove debug prints, and file issues instead of leaving reminders", &found);
}

#[test]
fn a_document_has_one_title() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.has_extension(&["md"])) {
        let mut fenced = false;
        let mut titles = 0;
        for line in source.text.lines() {
            fenced ^= line.starts_with("```");
            titles += usize::from(!fenced && line.starts_with("# "));
        }

        if titles != 1 || !source.text.starts_with("# ") {
            found.push(format!("{}: {titles} titles", source.path));
        }
    }

    assert_no_violations("documents must have exactly one title, on the first line", &found);
}

#[test]
fn relative_links_resolve() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.has_extension(&["md"])) {
        let directory = source.path.rsplit_once('/').map_or("", |(directory, _)| directory);
        for link in source.text.split("](").skip(1) {
            let target = link.split([')', '#', ' ']).next().expect("a split has a first part");
            let outside = target.is_empty() || target.contains("://");
            if !outside && !crate::root().join(directory).join(target).exists() {
                found.push(format!("{}: {target}", source.path));
            }
        }
    }

    assert_no_violations("relative links must point to existing files", &found);
}

#[test]
fn no_machine_specific_paths() {
    let directories = [concat!("/wo", "rk/"), concat!("/ro", "ot/"), concat!("/ho", "me/")];
    let found = lines_where(|_| true, |line| directories.iter().any(|directory| line.contains(directory)));
    assert_no_violations("files must not contain machine-specific paths", &found);
}

/// The hosts that URLs may refer to. Package registries and their mirrors are deliberately excluded.
const HOSTS: [&str; 13] = [
    "127.0.0.1",
    "localhost",
    "apache.org",
    "cel.dev",
    "github.com",
    "docs.rs",
    "rustup.rs",
    "docs.voltactivedata.com",
    "prometheus.io",
    "openapis.org",
    "amazonaws.com",
    // A funding link in the console's package-lock.json.
    "opencollective.com",
    // Used only as the XML namespace of SVG images.
    "www.w3.org",
];

#[test]
fn urls_use_allowed_hosts() {
    let known = |host: &str| HOSTS.iter().any(|name| host == *name || host.ends_with(&format!(".{name}")));
    let has_unknown_host = |line: &str| {
        let hosts = line.split("://").skip(1).map(|rest| {
            let end = rest.find(|character: char| {
                !(character.is_ascii_alphanumeric() || character == '.' || character == '-')
            });
            &rest[..end.unwrap_or(rest.len())]
        });
        hosts.into_iter().any(|host| host.contains('.') && !known(host))
    };

    let found = lines_where(|source| source.path != "Cargo.lock", has_unknown_host);
    assert_no_violations("URLs must use a host listed in `HOSTS`", &found);
}
