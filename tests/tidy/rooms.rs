//! Which room may use what: the import direction between crates, and what decides without clock, disk or
//! network.

use super::{Source, nothing_found, root, sources};
use std::fs;

/// A crate's directory, its name, and the crates of this workspace it may use.
const CRATES: [(&str, &str, &[&str]); 9] = [
    ("schema", "tollgate-schema", &[]),
    ("schema/macros", "tollgate-schema-macros", &["tollgate-schema"]),
    ("sql", "tollgate-sql", &["tollgate-schema"]),
    ("procedures", "tollgate-procedures", &["tollgate-schema", "tollgate-schema-macros", "tollgate-sql"]),
    ("cluster", "tollgate-cluster", &[]),
    ("engine", "tollgate-engine", &["tollgate-cluster", "tollgate-procedures", "tollgate-schema"]),
    (
        "",
        "tollgate",
        &[
            "tollgate-cluster",
            "tollgate-engine",
            "tollgate-procedures",
            "tollgate-schema",
            "tollgate-schema-macros",
            "tollgate-sql",
        ],
    ),
    ("bench", "bench", &["tollgate-cluster", "tollgate-engine", "tollgate-procedures", "tollgate-schema"]),
    ("xtask", "xtask", &[]),
];

/// The rooms of `src/`: each may use those before it. Front ends (`wire`) use what decides and what runs it,
/// never the other way round.
const ROOMS: [&str; 25] = [
    "limits",
    "memory_pool",
    "offload",
    "format",
    "tls",
    "outgoing",
    "packs",
    "config",
    "os",
    "ports",
    "traces",
    "node",
    "peers",
    "calls",
    "security",
    "schema_registry",
    "backup",
    "export",
    "status",
    "sql",
    "rules",
    "wire",
    "server",
    "tools",
    "cli",
];

fn manifest(directory: &str) -> toml::Table {
    let path = root().join(directory).join("Cargo.toml");
    fs::read_to_string(&path).expect("a crate has a manifest").parse().expect("cargo reads it too")
}

fn names(manifest: &toml::Table, section: &str) -> Vec<String> {
    manifest.get(section).and_then(|s| s.as_table()).map_or(Vec::new(), |s| s.keys().cloned().collect())
}

#[test]
fn imports_point_upwards_only() {
    let mut found = Vec::new();
    for (directory, name, allowed) in CRATES {
        for used in names(&manifest(directory), "dependencies") {
            let ours = CRATES.iter().any(|(_, name, _)| *name == used);
            if ours && !allowed.contains(&used.as_str()) {
                found.push(format!("{name} uses {used}"));
            }
        }
    }
    nothing_found("a crate uses only the crates above it", &found);
}

/// The room of `src/` that a file of the program belongs to.
fn room(source: &Source) -> Option<&str> {
    let path = source.path.strip_prefix("src/")?.strip_suffix(".rs")?;
    let is_test = path.split('/').any(|part| part == "tests" || part == "testing");
    let (room, _) = path.split_once('/').unwrap_or((path, ""));
    (!is_test && room != "lib" && room != "main").then_some(room)
}

#[test]
fn rooms_use_only_those_before_them() {
    let place = |room: &str| ROOMS.iter().position(|known| *known == room);
    let mut found = Vec::new();
    let sources = sources();
    for (source, room) in sources.iter().filter_map(|source| Some((source, room(source)?))) {
        let Some(own) = place(room) else {
            found.push(format!("{room} is missing in the list of rooms"));
            continue;
        };
        let program = source.program();
        let code: String = program.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let behind = modules(&code, "crate::").into_iter().filter(|used| place(used) > Some(own));
        found.extend(behind.map(|used| format!("{} uses {used}", source.path)));
    }
    nothing_found("a room of src/ uses only those before it in the list", &found);
}

#[test]
fn every_crate_is_known_here_and_has_the_license_of_the_whole() {
    let workspace = manifest("");
    let package = workspace["workspace"]["package"].as_table().expect("a table");
    assert_eq!(package["license"].as_str(), Some("Apache-2.0"));
    let license = fs::read_to_string(root().join("LICENSE")).expect("the license's text");
    assert!(license.contains("Apache License") && license.contains("Version 2.0"));

    let members = workspace["workspace"]["members"].as_array().expect("a list").iter();
    let members: Vec<&str> =
        members.filter_map(|m| m.as_str()).map(|m| if m == "." { "" } else { m }).collect();
    for member in &members {
        let known = CRATES.iter().find(|(directory, _, _)| directory == member);
        let (_, name, _) = known.unwrap_or_else(|| panic!("{member} is missing in this test"));
        let package = &manifest(member)["package"];
        assert_eq!(package["name"].as_str(), Some(*name));
        let inherited = package["license"].get("workspace").and_then(|w| w.as_bool());
        assert_eq!(inherited, Some(true), "{member} has the license of the workspace");
    }
    assert_eq!(members.len(), CRATES.len());
}

/// What decides: the same inputs give the same results, on any machine, in any year.
fn decides(source: &Source) -> bool {
    let directories = [
        "schema/src/",
        "sql/src/",
        "procedures/src/",
        "cluster/src/replica/",
        "cluster/src/consensus/",
        "engine/src/",
    ];
    let files = [
        "src/export/lake/layout.rs",
        "src/export/lake/progress.rs",
        "src/export/progress.rs",
        "src/export/verdict.rs",
        "src/security/backlog.rs",
        "src/security/token.rs",
        "src/security/verifier.rs",
    ];
    // Readers of streams wait for a high watermark: a lock and a list of wakers, which tokio's `Notify` is.
    // Compressors read and write memory through the traits that files have.
    let excepted = ["engine/src/high_watermarks.rs", "engine/src/records/"];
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
    assert_eq!(readers.collect::<Vec<_>>(), ["src/os/process.rs"]);
}

#[test]
fn every_limit_is_used() {
    let sources = sources();
    let Some(limits) = sources.iter().find(|s| s.path == "src/limits.rs") else { return };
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
