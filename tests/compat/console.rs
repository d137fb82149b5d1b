//! The console in a real Chromium: what is on its pages, each task by keyboard alone, its states, its size
//! and its memory. There is a script for each group of pages; tests/console/support.js says more. Screenshots
//! are in the target directory, under `tmp/console`.

use crate::compat::tools;
use crate::support::programs;
use std::path::Path;

fn browse(script: &str) {
    let mut browser = tools::browser(script);
    browser.arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("console")).arg(env!("CARGO_BIN_EXE_tollgate"));
    let printed = programs::run(&mut browser);
    assert!(printed.ends_with("done\n"), "it came to its end: {printed}");
}

#[test]
fn people_see_what_is_refused_and_why() {
    browse("live.js");
}

#[test]
fn a_newcomer_taps_and_finds_out_why_a_card_was_refused() {
    browse("cards.js");
}

#[test]
fn operators_read_streams_ask_in_sql_and_are_told_what_is_wrong() {
    browse("operations.js");
}

#[test]
fn people_log_in_and_see_what_their_roles_allow() {
    browse("users.js");
}

#[test]
fn people_review_and_change_rules_and_lists() {
    browse("rules.js");
}
