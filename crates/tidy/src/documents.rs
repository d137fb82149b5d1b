//! Checks that the tests, invariants and source files named in the documentation exist.

use crate::{Source, nothing_found, root, sources};
use std::collections::BTreeSet;

/// The names of all tests: functions under `#[test]` or one of its kind, and those that a macro's list makes.
fn tests(sources: &[Source]) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for source in sources.iter().filter(|s| s.has_extension(&["rs"])) {
        let mut is_test = false;
        for line in source.text.lines().map(str::trim) {
            let function = line.trim_start_matches("async ").strip_prefix("fn ");
            if let Some(name) = function.filter(|_| is_test) {
                names.insert(crate::architecture::first_name(name));
            }
            // A test's attributes and comments stand between it and its function.
            is_test = line.starts_with("#[test") || is_test && line.starts_with(['#', '/']);
        }
        if let Some((_, list)) = source.text.split_once("\ntests![") {
            let end = list.find(']').expect("a macro's list ends");
            names.extend(list[..end].split(',').map(str::trim).filter(|name| !name.is_empty()));
        }
    }
    names
}

/// Number and text of each invariant, up to the next one or the next title.
fn invariants(document: &str) -> Vec<(&str, &str)> {
    let section = document.split_once("\n## Invariants\n").expect("the section is there").1;
    let section = section.split("\n## ").next().expect("a split has a first part");
    section.split("\n**").skip(1).filter_map(|text| text.split_once(". ")).collect()
}

#[test]
fn every_invariant_names_tests_that_there_are() {
    let sources = sources();
    let tests = tests(&sources);
    let document = sources.iter().find(|s| s.path == "ARCHITECTURE.md").expect("it is there");
    let mut found = Vec::new();
    for ((number, text), expected) in invariants(&document.text).into_iter().zip(1..) {
        if number != expected.to_string() {
            found.push(format!("{number} stands where {expected} should"));
        }
        let named: Vec<&str> = match text.split_once("Enforced by ") {
            Some((_, named)) => named.split('`').skip(1).step_by(2).collect(),
            None => Vec::new(),
        };
        if named.is_empty() {
            found.push(format!("{number} has no test"));
        }
        let missing = named.iter().filter(|name| !tests.contains(**name));
        found.extend(missing.map(|name| format!("{number} names {name}, which is no test")));
    }
    nothing_found("an invariant is a sentence and the tests that enforce it", &found);
    assert!(invariants(&document.text).len() > 10, "the invariants are where this test looks");
}

#[test]
fn every_answer_to_pci_dss_names_tests_that_there_are() {
    let sources = sources();
    let (tests, document) =
        (tests(&sources), sources.iter().find(|s| s.path == "docs/operations/security.md").expect("it is there"));
    let rows = document.text.split_once("\n## PCI DSS 4\n").expect("the section is there").1.lines();
    let named: Vec<&str> = rows
        .filter_map(|row| row.rsplit('|').nth(1))
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    let missing: Vec<String> =
        named.iter().filter(|name| !tests.contains(*name)).map(|name| name.to_string()).collect();
    nothing_found("what proves a requirement is a test", &missing);
    assert!(named.len() > 20, "the tests are where this one looks");
}

#[test]
fn invariants_that_the_code_refers_to_are_there() {
    let sources = sources();
    let document = sources.iter().find(|s| s.path == "ARCHITECTURE.md").expect("it is there");
    let count = invariants(&document.text).len();
    let mut found = Vec::new();
    for source in sources.iter().filter(|s| s.has_extension(&["rs"]) && !s.is_under(&["crates/tidy/"])) {
        for reference in source.text.split("(invariant ").skip(1) {
            let number = crate::architecture::first_name(reference);
            if !number.parse().is_ok_and(|number: usize| (1..=count).contains(&number)) {
                found.push(format!("{}: invariant {number}", source.path));
            }
        }
    }
    nothing_found("the code refers to invariants of ARCHITECTURE.md by number", &found);
}

/// Returns whether inline code names a source path that does not exist.
///
/// A path that starts with a top-level directory or contains `src` must be complete. Any other Rust file may
/// be abbreviated to the end of its path, as in `dispatch.rs`.
fn is_stale_path(code: &str, sources: &[Source]) -> bool {
    const TOP_LEVEL: &[&str] = &[
        "bench",
        "cluster",
        "crates",
        "docs",
        "examples",
        "packaging",
        "procedures",
        "schema",
        "src",
        "tests",
    ];
    let is_path = code.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if !is_path || code.contains("NAME") {
        return false;
    }
    if code.split_once('/').is_some_and(|(first, _)| TOP_LEVEL.contains(&first)) || code.contains("/src") {
        let ignored = format!("/{}/", code.trim_end_matches('/'));
        let is_generated =
            sources.iter().any(|s| s.path == ".gitignore" && s.text.lines().any(|l| l == ignored));
        return !is_generated && !root().join(code).exists();
    }
    let suffix = format!("/{code}");
    code.ends_with(".rs") && !sources.iter().any(|s| s.path.ends_with(&suffix))
}

#[test]
fn stale_paths_are_recognized() {
    let sources = sources();
    for code in ["src/missing", "tidy/src/lib.rs", "no_such_file.rs"] {
        assert!(is_stale_path(code, &sources), "{code}");
    }
    for code in ["crates/tidy/", "documents.rs", "crates/NAME", "text/csv", "tests/libfuzzer/corpus"] {
        assert!(!is_stale_path(code, &sources), "{code}");
    }
}

#[test]
fn source_paths_in_documents_exist() {
    let sources = sources();
    // The first two mention removed files, and the template describes a generated project.
    let exempt = ["CHANGELOG.md", "docs/operations/upgrade.md", "src/cli/new/README.md"];
    let mut found = Vec::new();
    for source in sources.iter().filter(|s| s.has_extension(&["md"]) && !s.is_under(&exempt)) {
        let prose = source.text.split("```").step_by(2);
        let codes = prose.flat_map(|text| text.split('`').skip(1).step_by(2));
        let stale = codes.filter(|code| is_stale_path(code, &sources));
        found.extend(stale.map(|code| format!("{}: {code}", source.path)));
    }
    nothing_found("source paths in documents must exist", &found);
}
