//! Rules for errors: they are typed where they cross a crate, and no code depends on their wording.

use crate::{Source, architecture::is_server, assert_no_violations, sources};

/// Files that read the messages of a library or a protocol that reports the cause only as text.
const FOREIGN_MESSAGE_READERS: &[&str] = &[
    "crates/api-http/src/arguments.rs",                  // serde
    "crates/config/src/parse.rs",                        // serde
    "crates/rules/src/compile/recovery.rs",              // serde
    "crates/backup/src/object_storage/cloud/failure.rs", // object_store
    "crates/sql/src/script.rs",                          // sqlparser
];

pub(crate) fn product_sources() -> impl Iterator<Item = Source> {
    let is_test = |source: &Source| source.path.contains("/tests/") || source.path.ends_with("tests.rs");
    sources().into_iter().filter(move |source| is_server(source) && !is_test(source))
}

/// Returns the start of `code`, up to the first of the characters in `ends` that is outside brackets.
fn until_top_level<'a>(code: &'a str, ends: &[char]) -> &'a str {
    let mut depth = 0;
    for (offset, character) in code.char_indices() {
        match character {
            '>' if code[..offset].ends_with('-') => {}
            // Shift operators are not brackets.
            '<' if code[offset..].starts_with("<< ") || code[offset..].starts_with("< ") => {}
            _ if depth == 0 && ends.contains(&character) => return &code[..offset],
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth -= 1,
            _ => {}
        }
    }

    code
}

fn has_string_error(declaration: &str) -> bool {
    declaration.match_indices("Result<").any(|(offset, name)| {
        let arguments = until_top_level(&declaration[offset + name.len()..], &['>']);
        let value = until_top_level(arguments, &[',']);
        let error = arguments[value.len()..].trim_matches([',', ' ', '\n']);
        error == "String" || error.starts_with('&') && error.ends_with("str")
    })
}

/// Returns the first line of each public declaration that has a result with a string error.
fn public_string_errors(code: &str) -> Vec<&str> {
    let public_items = code.match_indices("pub ").map(|(offset, _)| &code[offset..]);
    let declarations = public_items.filter_map(|item| match item.split(' ').nth(1)? {
        "trait" | "enum" => item.split("\n}").next(),
        _ => Some(until_top_level(item, &['{', ';', ',', ')'])),
    });
    declarations.filter(|text| has_string_error(text)).filter_map(|text| text.lines().next()).collect()
}

fn reads_error_text(line: &str) -> bool {
    const RECEIVERS: &[&str] = &["message", "message()", "error", "error.to_string()", "reason"];
    const OPERATIONS: &[&str] = &[
        ".contains(",
        ".starts_with(",
        ".ends_with(",
        ".strip_prefix(",
        ".strip_suffix(",
        ".split_once(",
        ".rsplit_once(",
        ".replace(\"",
        " == \"",
        " != \"",
    ];

    let mut operations = OPERATIONS.iter().flat_map(|operation| line.match_indices(operation));
    operations.any(|(offset, _)| RECEIVERS.iter().any(|receiver| line[..offset].ends_with(receiver)))
}

#[test]
fn public_items_have_typed_errors() {
    let mut found = Vec::new();
    for source in product_sources() {
        for declaration in public_string_errors(&source.non_test_code()) {
            found.push(format!("{}: {declaration}", source.path));
        }
    }
    assert_no_violations("return an error type, or make the item pub(crate)", &found);
}

#[test]
fn no_code_reads_the_text_of_an_error() {
    let mut found = Vec::new();
    for source in product_sources().filter(|source| !source.is_under(FOREIGN_MESSAGE_READERS)) {
        let code = source.non_test_code();
        let lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        for line in lines.filter(|line| reads_error_text(line)) {
            found.push(format!("{}: {line}", source.path));
        }
    }
    assert_no_violations("give the error a kind or a field instead of searching its message", &found);
}

#[test]
fn violations_are_recognized() {
    for (code, violations) in [
        ("pub fn f(a: [u8; 2], b: impl Fn() -> u8) -> Result<(u8, u8), String> {}", 1),
        ("pub fn f() -> io::Result<Result<u8, &'static str>> {}", 1),
        ("pub trait T {\n    fn f() -> Result<(), String>;\n}", 1),
        ("pub fn f() -> Result<Map<u8, String>> {}", 0),
        ("pub(crate) fn f() -> Result<(), String> {}", 0),
    ] {
        assert_eq!(public_string_errors(code).len(), violations, "{code}");
    }

    assert!(reads_error_text("if error.message.contains(PHRASE) {"));
    assert!(!reads_error_text("if name.contains('.') {"));
}
