//! Architectural rules that the crate graph does not enforce, such as the absence of IO in the deterministic
//! core.

use crate::{Source, nothing_found, root, sources};
use std::fs;

#[test]
fn every_crate_has_the_workspace_license() {
    let license = fs::read_to_string(root().join("LICENSE")).unwrap();
    assert!(license.contains("Apache License") && license.contains("Version 2.0"));
    for source in sources().iter().filter(|s| s.path.ends_with("Cargo.toml") && !s.path.contains("src/")) {
        let manifest: toml::Table = source.text.parse().unwrap();
        if let Some(workspace) = manifest.get("workspace") {
            let package = workspace.get("package").unwrap_or(&manifest["package"]);
            assert_eq!(package["license"].as_str(), Some("Apache-2.0"), "{}", source.path);
        } else {
            let inherited = manifest["package"].get("license").and_then(|l| l.get("workspace")?.as_bool());
            assert_eq!(inherited, Some(true), "{} must inherit the license", source.path);
        }
    }
}

/// What decides: the same inputs give the same results, on any machine, in any year.
fn decides(source: &Source) -> bool {
    let directories = [
        "schema/src/",
        "crates/sql/src/",
        "procedures/src/",
        "cluster/src/replica/",
        "cluster/src/consensus/",
        "crates/engine/src/",
    ];
    let files = [
        "crates/services/src/export/lake/layout.rs",
        "crates/services/src/export/lake/progress.rs",
        "crates/services/src/export/progress.rs",
        "crates/services/src/export/retry.rs",
        "crates/node/src/security/backlog.rs",
        "crates/node/src/security/token.rs",
        "crates/node/src/security/verifier.rs",
    ];
    // Readers of streams wait for a high watermark: a lock and a list of wakers, which tokio's `Notify` is.
    // Compressors read and write memory through the traits that files have.
    let excepted = ["crates/engine/src/high_watermarks.rs", "crates/protocol/src/kafka/records/"];
    let is_test = source.path.contains("/tests/") || source.path.ends_with("/tests.rs");
    if is_test || excepted.iter().any(|d| source.path.starts_with(d)) {
        return false;
    }
    directories.iter().any(|d| source.path.starts_with(d)) || files.contains(&source.path.as_str())
}

/// Whether a text has that name, and not only one that ends so.
fn names_crate(program: &str, name: &str) -> bool {
    let before = |at: usize| program[..at].chars().next_back();
    program.match_indices(name).any(|(at, _)| !before(at).is_some_and(|c| c.is_alphanumeric() || c == '_'))
}

/// The modules right under a root such as `std::` that a text names: `std::fs::File`,
/// `std::{fs, net::TcpStream}`.
fn modules<'a>(text: &'a str, root: &str) -> Vec<&'a str> {
    let mut modules = Vec::new();
    for rest in text.split(root).skip(1) {
        if !rest.starts_with('{') {
            modules.push(first_name(rest));
            continue;
        }
        let mut depth = 0;
        for (at, letter) in rest.char_indices() {
            match letter {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            if depth == 1 && (letter == '{' || letter == ',') {
                modules.push(first_name(rest[at + 1..].trim_start()));
            }
            if depth == 0 {
                break;
            }
        }
    }
    modules
}

pub(super) fn first_name(text: &str) -> &str {
    let end = text.find(|c: char| !(c.is_alphanumeric() || c == '_'));
    &text[..end.unwrap_or(text.len())]
}

#[test]
fn modules_are_found_in_every_form_of_import() {
    assert_eq!(modules("use std::fs::File;", "std::"), ["fs"]);
    assert_eq!(
        modules("use std::{\n    fmt,\n    sync::{Arc, mpsc},\n    net,\n};", "std::"),
        ["fmt", "sync", "net", ""]
    );
}

#[test]
fn what_decides_has_no_clock_disk_network_or_thread() {
    let banned = ["env", "fs", "io", "net", "os", "process", "thread", "time"];
    let crates = ["tokio::", "rand::", "libc::", "memmap2::"];
    let mut found = Vec::new();
    let sources = sources();
    for source in sources.iter().filter(|s| decides(s)) {
        let program = source.program();
        let modules = modules(&program, "std::").into_iter().filter(|module| banned.contains(module));
        found.extend(modules.map(|module| format!("{} uses std::{module}", source.path)));
        let crates = crates.iter().filter(|name| names_crate(&program, name));
        found.extend(crates.map(|name| format!("{} uses {name}", source.path)));
    }
    nothing_found("time, chance and IO come in as arguments", &found);
    assert!(
        sources.iter().filter(|s| decides(s)).count() > 10,
        "the rooms that decide are where this test looks"
    );
}

/// Or the same figure is read in two ways, and they differ.
#[test]
fn one_file_reads_what_the_system_says_of_the_process() {
    let sources = sources();
    let readers = sources.iter().filter(|s| s.path.starts_with("src/") && s.has_extension(&["rs"]));
    let readers = readers.filter(|s| s.program().contains("\"/proc/")).map(|s| s.path.as_str());
    assert_eq!(readers.collect::<Vec<_>>(), ["crates/sys/src/process.rs"]);
}

#[test]
fn every_limit_is_used() {
    let sources = sources();
    let Some(limits) = sources.iter().find(|s| s.path == "crates/config/src/limits.rs") else { return };
    let names = limits.text.lines().filter_map(|l| l.strip_prefix("pub const ")?.split(':').next());
    let mut count = 0;
    let mut found = Vec::new();
    for name in names {
        count += 1;
        let mut users = sources.iter().filter(|s| s.has_extension(&["rs"]) && s.path != limits.path);
        if !users.any(|s| s.path.starts_with("src/") && s.text.contains(name)) {
            found.push(name.to_string());
        }
    }
    nothing_found("a limit that nothing keeps is no limit", &found);
    assert!(count > 0, "limits are public constants");
}
