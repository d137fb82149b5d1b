//! Checks that `cargo test -p NAME` reuses the build of `cargo test --workspace`.

use crate::{assert_no_violations, root};
use std::{collections::BTreeSet, process::Command};

/// Returns the distinct lines that `cargo tree` prints.
fn cargo_tree(arguments: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--locked", "--prefix=none"]).args(arguments).current_dir(root());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8(output.stdout).unwrap();
    let lines = tree.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn every_package_shares_the_workspace_test_build() {
    const WITH_FEATURES: &str = "--format={p} [{f}]";

    let workspace_build = cargo_tree(&["--workspace", WITH_FEATURES]);
    let members = cargo_tree(&["--workspace", "--depth=0"]);
    assert!(members.len() > 30, "too few packages found: {members:?}");

    let mut found = Vec::new();
    for member in &members {
        let (name, _) = member.split_once(' ').unwrap();
        let package_build = cargo_tree(&["--package", name, WITH_FEATURES]);
        for dependency in package_build.difference(&workspace_build) {
            found.push(format!("{name} builds {dependency}"));
        }
    }

    assert_no_violations(
        "features must match `cargo tree --workspace --format '{p} [{f}]'`; enable those of third-party \
         crates in crates/workspace-hack, and ours in the package's dev-dependencies",
        &found,
    );
}
