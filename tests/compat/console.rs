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
fn application_shell() {
    browse("shell.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn overview_page() {
    browse("overview.js");
}

#[test]
fn drift_page() {
    browse("drift.js");
}

#[test]
fn decision_pages() {
    browse("decisions.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn streams_sql_and_cluster_pages() {
    browse("operations.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn login_and_admin_pages() {
    browse("users.js");
}

#[test]
fn rules_page() {
    browse("rules.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn cases_page() {
    browse("cases.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn release_page() {
    browse("release.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn setup_page() {
    browse("setup.js");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn entity_and_search_pages() {
    browse("entities.js");
}

#[test]
fn lists_page() {
    browse("lists.js");
}

#[test]
fn webhooks_page() {
    browse("webhooks.js");
}
