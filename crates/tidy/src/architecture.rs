//! Architectural rules that the crate graph does not enforce, such as the absence of IO in the deterministic
//! core.

use crate::{Source, assert_no_violations, root, sources};
use std::{collections::BTreeMap, fs};

#[test]
fn every_crate_has_the_workspace_license() {
    let license = fs::read_to_string(root().join("LICENSE")).unwrap();
    assert!(license.contains("Apache License") && license.contains("Version 2.0"));

    for source in
        sources().iter().filter(|source| source.path.ends_with("Cargo.toml") && !source.path.contains("src/"))
    {
        let manifest: toml::Table = source.text.parse().unwrap();
        if let Some(workspace) = manifest.get("workspace") {
            let package = workspace.get("package").unwrap_or(&manifest["package"]);
            assert_eq!(package["license"].as_str(), Some("Apache-2.0"), "{}", source.path);
        } else {
            let inherited =
                manifest["package"].get("license").and_then(|license| license.get("workspace")?.as_bool());
            assert_eq!(inherited, Some(true), "{} must inherit the license", source.path);
        }
    }
}

/// Directories and files of the deterministic core, whose results depend only on their inputs.
const CORE: &[&str] = &[
    "cluster/src/consensus/",
    "cluster/src/replica/",
    "crates/analysis/src/",
    "crates/authoring/src/",
    "crates/casework/src/",
    "crates/cel/src/",
    "crates/engine/src/",
    "crates/models/src/",
    "crates/node/src/security/backlog.rs",
    "crates/node/src/security/verifier.rs",
    "crates/plpgsql/src/",
    "crates/protocol/src/kafka/groups/",
    "crates/registry/src/",
    "crates/rules/src/",
    "crates/export/src/lake/layout.rs",
    "crates/export/src/lake/progress.rs",
    "crates/export/src/progress.rs",
    "crates/export/src/retry.rs",
    "crates/import/src/merge.rs",
    "crates/scalar/src/",
    "crates/sql/src/",
    "crates/storage/src/",
    "procedures/metro/src/",
    "procedures/src/",
    "schema/src/",
];

/// Core files that may use Tokio. Stream readers wait for a high watermark with Tokio's `Notify`, which
/// performs no IO: it is only a lock and a list of wakers.
const CORE_EXCEPTIONS: &[&str] = &["crates/engine/src/high_watermarks.rs"];

/// Crates that are not linked into the server.
const DEVELOPMENT_CRATES: &[&str] = &["bench/", "crates/testkit/", "crates/tidy/", "crates/xtask/", "tests/"];

fn is_core(source: &Source) -> bool {
    let is_test = source.path.contains("/tests/") || source.path.ends_with("/tests.rs");
    !is_test && source.is_under(CORE) && !source.is_under(CORE_EXCEPTIONS)
}

/// Returns whether this is a Rust file of a crate that the server is built from.
pub(crate) fn is_server(source: &Source) -> bool {
    source.crate_directory().is_some() && !source.is_under(DEVELOPMENT_CRATES)
}

/// The checks select files by path. Without this test, a file that was moved would silently stop being
/// checked.
#[test]
fn listed_paths_exist() {
    let sources = sources();
    let listed = [CORE, CORE_EXCEPTIONS, DEVELOPMENT_CRATES].concat();
    let missing = listed.into_iter().filter(|path| !sources.iter().any(|source| source.is_under(&[path])));
    assert_no_violations(
        "paths listed in this file must exist",
        &missing.map(String::from).collect::<Vec<_>>(),
    );
}

/// Only the server and its clients may depend on a front end, which also rules out indirect dependencies.
#[test]
fn front_ends_do_not_depend_on_each_other() {
    let lock: toml::Table = fs::read_to_string(root().join("Cargo.lock")).unwrap().parse().unwrap();
    let mut front_ends = 0;
    let mut found = Vec::new();
    for package in lock["package"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        front_ends += usize::from(name.starts_with("tollgate-api-"));
        if ["tollgate", "tollgate-cli-core", "tollgate-fuzz", "tollgate-loadgen", "tollgate-server", "bench"]
            .contains(&name)
        {
            continue;
        }

        let dependencies = package.get("dependencies").and_then(toml::Value::as_array).into_iter().flatten();
        let forbidden = dependencies
            .filter_map(toml::Value::as_str)
            .filter(|dependency| dependency.starts_with("tollgate-api-") || *dependency == "tollgate")
            // These two crates form one front end.
            .filter(|dependency| (name, *dependency) != ("tollgate-api-http-admin", "tollgate-api-http"));
        found.extend(forbidden.map(|dependency| format!("{name} depends on {dependency}")));
    }

    assert_no_violations("code that front ends share belongs in `services` or `protocol`", &found);
    assert!(front_ends >= 4, "found only {front_ends} front ends");
}

/// Returns whether `name` occurs in `program`, other than as the suffix of a longer identifier.
fn names_crate(program: &str, name: &str) -> bool {
    let before = |offset: usize| program[..offset].chars().next_back();
    program.match_indices(name).any(|(offset, _)| {
        !before(offset).is_some_and(|character| character.is_alphanumeric() || character == '_')
    })
}

/// Returns the direct children of `root` that `text` refers to. For example, `std::{fs, net::TcpStream}`
/// yields `fs` and `net`.
fn modules<'a>(text: &'a str, root: &str) -> Vec<&'a str> {
    let mut modules = Vec::new();
    for rest in text.split(root).skip(1) {
        if !rest.starts_with('{') {
            modules.push(first_name(rest));
            continue;
        }

        let mut depth = 0;
        for (offset, letter) in rest.char_indices() {
            match letter {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }

            if depth == 1 && (letter == '{' || letter == ',') {
                modules.push(first_name(rest[offset + 1..].trim_start()));
            }
            if depth == 0 {
                break;
            }
        }
    }

    modules
}

pub(super) fn first_name(text: &str) -> &str {
    let end = text.find(|character: char| !(character.is_alphanumeric() || character == '_'));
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
fn the_core_has_no_clock_disk_network_or_thread() {
    let banned = ["env", "fs", "io", "net", "os", "process", "thread", "time"];
    let crates = ["tokio::", "rand::", "libc::", "memmap2::"];
    let mut found = Vec::new();
    let sources = sources();

    for source in sources.iter().filter(|source| is_core(source)) {
        // `Duration` is a plain value that does not read the clock.
        let program = source.non_test_code().replace("time::Duration", "Duration");
        let modules = modules(&program, "std::").into_iter().filter(|module| banned.contains(module));
        found.extend(modules.map(|module| format!("{} uses std::{module}", source.path)));
        let crates = crates.iter().filter(|name| names_crate(&program, name));
        found.extend(crates.map(|name| format!("{} uses {name}", source.path)));
    }

    assert_no_violations("the deterministic core must receive time, randomness and I/O as arguments", &found);
    assert!(
        sources.iter().filter(|source| is_core(source)).count() > 10,
        "the deterministic core was not found"
    );
}

/// Reading each statistic in only one place prevents different parts of the server from measuring it
/// differently.
#[test]
fn only_one_module_reads_procfs() {
    let sources = sources();
    let readers = sources.iter().filter(|source| is_server(source));
    let readers = readers
        .filter(|source| source.non_test_code().contains("\"/proc/"))
        .map(|source| source.path.as_str());
    assert_eq!(readers.collect::<Vec<_>>(), ["crates/sys/src/process.rs"]);
}

#[test]
fn every_limit_is_used() {
    let sources = sources();
    let limits = sources.iter().find(|source| source.path == "crates/config/src/limits.rs").unwrap();
    let names = limits.text.lines().filter_map(|line| line.strip_prefix("pub const ")?.split(':').next());

    // Crates that cannot import these limits may have their own with the same names.
    let imports_config =
        |source: &Source| source.is_under(&["crates/config/"]) || source.text.contains("tollgate_config");
    let users: Vec<_> = sources
        .iter()
        .filter(|source| is_server(source) && imports_config(source) && source.path != limits.path)
        .collect();
    let mut count = 0;
    let mut found = Vec::new();

    for name in names {
        count += 1;
        if !users.iter().any(|source| source.text.contains(name)) {
            found.push(name.to_string());
        }
    }

    assert_no_violations("every limit must be used", &found);
    assert!(count > 0, "no limits found");
}

/// OpenAPI schemas share one namespace, in which utoipa silently replaces a schema that has the same name.
#[test]
fn openapi_schema_names_are_unique() {
    let mut owners = BTreeMap::new();
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| is_server(source)) {
        let code = source.non_test_code();
        for (derives, item) in code.split("#[derive(").skip(1).filter_map(|rest| rest.split_once(")]")) {
            let lines = item.lines().filter(|line| !line.trim_start().starts_with("//"));
            let words = lines.flat_map(|line| {
                line.split(|character: char| !character.is_alphanumeric() && character != '_')
            });

            // `#[schema(as = Name)]` precedes the name of the type, and overrides it.
            let name = words
                .filter(|word| !word.is_empty())
                .skip_while(|word| !["as", "struct", "enum"].contains(word))
                .nth(1);

            if let Some(name) = name
                && derives.contains("ToSchema")
                && let Some(other) = owners.insert(name.to_string(), source.path.clone())
            {
                found.push(format!("{name}: {other} and {}", source.path));
            }
        }
    }

    assert!(owners.contains_key("ErrorResponse") && owners.contains_key("SqlRequest"), "the scan is broken");
    assert_no_violations("schema names must be unique; use #[schema(as = Name)]", &found);
}
