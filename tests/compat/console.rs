//! Browser tests for the web console, run in Chromium: page content, keyboard access, error states, download
//! size and memory use. Each test runs one script from `tests/console`; see `support.js` there for options.
//! Screenshots are saved to `tmp/console` in the target directory.

use crate::compat::tools;
use crate::support::programs;
use std::path::Path;

fn browse(script: &str) {
    let mut browser = tools::browser(script);
    browser.arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("console")).arg(env!("CARGO_BIN_EXE_tollgate"));
    let printed = programs::run(&mut browser);
    assert!(printed.ends_with("done\n"), "the script did not finish: {printed}");
}

#[test]
fn live_and_decision_pages() {
    browse("live.js");
}

#[test]
fn quickstart_and_entity_pages() {
    browse("cards.js");
}

#[test]
fn streams_sql_and_cluster_pages() {
    browse("operations.js");
}

#[test]
fn login_and_admin_pages() {
    browse("users.js");
}

#[test]
fn review_rules_and_lists_pages() {
    browse("rules.js");
}
