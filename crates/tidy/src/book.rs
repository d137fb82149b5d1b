//! Checks the structure of the documentation: table of contents, anchors, runbooks and README length.

use crate::{assert_no_violations, root, sources};
use std::{fs, path::Path};

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_default()
}

/// Returns whether a page has a heading for which GitHub and mdBook generate `anchor`.
fn has_anchor(page: &str, anchor: &str) -> bool {
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).any(|heading| {
        let slug = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        slug.chars()
            .filter(|character| character.is_alphanumeric() || "-_".contains(*character))
            .eq(anchor.chars())
    })
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let sources = sources();
    let summary = read("docs/SUMMARY.md");
    let pages = sources
        .iter()
        .filter(|source| source.has_extension(&["md"]))
        .filter_map(|source| source.path.strip_prefix("docs/"));
    let missing = pages.filter(|page| *page != "SUMMARY.md" && !summary.contains(&format!("({page})")));
    assert_no_violations("docs/SUMMARY.md must list every page", &Vec::from_iter(missing.map(str::to_owned)));
}

#[test]
fn links_resolve_to_headings_and_stay_within_the_book() {
    let book = root().join("docs").canonicalize().expect("docs exists");
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.has_extension(&["md"])) {
        let links = source.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let page = root().join(&source.path);
            let target = if file.is_empty() { page } else { page.with_file_name(file) };
            let leaves_book = source.is_under(&["docs/"])
                && target.canonicalize().is_ok_and(|path| !path.starts_with(&book));
            if leaves_book || !anchor.is_empty() && !has_anchor(&read(target), anchor) {
                found.push(format!("{}: {link}", source.path));
            }
        }
    }

    assert_no_violations(
        "anchors must exist, and pages of the book must not link to files outside docs/",
        &found,
    );
}

#[test]
fn every_alert_has_a_runbook() {
    let rules = read("packaging/monitoring/rules.yaml");
    let runbooks = read("docs/operations/runbooks.md");
    let mut alerts: Vec<_> =
        rules.lines().filter_map(|line| Some(line.split_once("- alert: ")?.1.to_owned())).collect();
    assert!(!alerts.is_empty());

    alerts.retain(|alert| !has_anchor(&runbooks, &alert.to_lowercase()));
    assert_no_violations("every alert must have a section in docs/operations/runbooks.md", &alerts);
}

#[test]
fn readme_is_short() {
    let words = read("README.md").split_whitespace().count();
    assert!((1..1000).contains(&words), "README.md has {words} words; move details to docs/");
}
