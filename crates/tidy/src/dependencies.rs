//! The direction of dependencies between crates (see "Dependency rules" in ARCHITECTURE.md). The checks
//! follow indirect and optional dependencies, and ignore those of tests.

use crate::{assert_no_violations, sources};
use std::collections::{BTreeMap, VecDeque};

/// Groups of crates, each with the crates that they must not depend on.
const FORBIDDEN: &[(&[&str], &[&str])] = &[
    (&["tollgate-engine", "tollgate-node", "tollgate-registry"], &["tollgate-analysis", "tollgate-casework"]),
    (&["tollgate-lsm"], &["tollgate-cluster"]),
    (
        &[
            "tollgate-api-http",
            "tollgate-api-kafka",
            "tollgate-api-postgres",
            "tollgate-api-volt",
            "tollgate-services",
        ],
        &["object_store", "rdkafka"],
    ),
];

/// The direct dependencies of each crate in the repository, by package name.
type Graph = BTreeMap<String, Vec<String>>;

fn read_graph() -> Graph {
    let mut graph = Graph::new();
    for source in sources() {
        // A manifest under `src/` is a template.
        if !source.path.ends_with("Cargo.toml") || source.path.contains("src/") {
            continue;
        }

        let manifest: toml::Table = source.text.parse().unwrap();
        let name = manifest["package"]["name"].as_str().unwrap();
        let sections = ["dependencies", "build-dependencies"]
            .into_iter()
            .filter_map(|section| manifest.get(section)?.as_table());
        graph.insert(name.to_string(), sections.flat_map(toml::Table::keys).cloned().collect());
    }

    graph
}

/// Returns the direct and indirect dependencies of a crate, each with the shortest path to it.
fn paths_from<'a>(graph: &'a Graph, start: &'a str) -> BTreeMap<&'a str, String> {
    assert!(graph.contains_key(start), "unknown crate {start}");

    let mut paths = BTreeMap::new();
    let mut queue = VecDeque::from([(start, start.to_string())]);
    while let Some((name, path)) = queue.pop_front() {
        for dependency in graph.get(name).into_iter().flatten() {
            paths.entry(dependency.as_str()).or_insert_with(|| {
                let extended = format!("{path} -> {dependency}");
                queue.push_back((dependency, extended.clone()));
                extended
            });
        }
    }

    paths
}

#[test]
fn forbidden_dependencies_are_absent() {
    let graph = read_graph();
    let server_paths = paths_from(&graph, "tollgate");

    let mut found = Vec::new();
    for &(dependents, forbidden) in FORBIDDEN {
        for dependency in forbidden {
            // Otherwise, renaming a crate would silently disable its rule.
            assert!(server_paths.contains_key(dependency), "the server does not use {dependency}");

            found.extend(dependents.iter().filter_map(|name| paths_from(&graph, name).remove(dependency)));
        }
    }

    assert_no_violations("dependencies must follow the rules in ARCHITECTURE.md", &found);
}

#[test]
fn config_depends_only_on_schema_and_sys() {
    let graph = read_graph();
    let mut paths = paths_from(&graph, "tollgate-config");
    paths.retain(|name, _| graph.contains_key(*name) && !["tollgate-schema", "tollgate-sys"].contains(name));

    let found: Vec<String> = paths.into_values().collect();
    assert_no_violations("`config` is plain data; convert it in `tollgate_node::settings`", &found);
}
