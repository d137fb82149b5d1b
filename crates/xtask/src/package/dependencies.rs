//! Lists the crates that are linked into the server.
//!
//! The list comes from `cargo tree`. `cargo metadata` and `Cargo.lock`, which general SBOM generators read,
//! also contain optional dependencies that a release build does not enable.

use crate::steps::{FULL, Workspace, capture_stdout, cargo};
use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Crate {
    pub name: String,
    pub version: String,
    /// An SPDX license expression.
    pub license: String,
    pub is_workspace_member: bool,
}

/// Every crate in the server, with its direct dependencies.
pub(super) type Graph = BTreeMap<Crate, BTreeSet<Crate>>;

/// Returns the dependency graph of a `full` build for this platform.
pub(super) fn resolve(workspace: &Workspace) -> Result<Graph> {
    let mut tree = cargo(workspace);
    tree.args(["tree", "--quiet", "--locked", "--package=tollgate", "--edges=normal,no-proc-macro"]);
    parse(&capture_stdout(tree.args([FULL, "--prefix=depth", "--format=|{l}|{p}|"]))?)
}

fn parse(tree: &str) -> Result<Graph> {
    let mut graph = Graph::new();
    let mut ancestors = Vec::<Crate>::new();
    for line in tree.lines() {
        let (depth, package) =
            parse_line(line).with_context(|| format!("unexpected output from cargo tree: {line}"))?;
        ancestors.truncate(depth);
        if let Some(parent) = ancestors.last() {
            graph.entry(parent.clone()).or_default().insert(package.clone());
        }

        graph.entry(package.clone()).or_default();
        ancestors.push(package);
    }

    Ok(graph)
}

/// Parses `DEPTH|LICENSE|NAME vVERSION (PATH)|`. Only workspace members have a path.
fn parse_line(line: &str) -> Option<(usize, Crate)> {
    let mut fields = line.split('|');
    let depth = fields.next()?.parse().ok()?;

    // Older manifests separate alternatives with a slash.
    let license = fields.next()?.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ");
    let mut words = fields.next()?.split(' ');
    let name = words.next()?.into();
    let version = words.next()?.strip_prefix('v')?.into();
    Some((depth, Crate { name, version, license, is_workspace_member: words.next().is_some() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_crate_keeps_its_dependencies() {
        let tree = "0|MIT|a v1.0.0 (/a)|\n1|MIT|b v2.0.0|\n2|MIT / Zlib|c v3.0.0|\n\
                    1|MIT|d v4.0.0|\n2|MIT|b v2.0.0| (*)";
        let describe = |(package, dependencies): (Crate, BTreeSet<Crate>)| {
            let names: String = dependencies.into_iter().map(|dependency| dependency.name).collect();
            format!("{} {} {} [{names}]", package.name, package.license, package.is_workspace_member)
        };
        assert_eq!(
            parse(tree).unwrap().into_iter().map(describe).collect::<Vec<_>>(),
            ["a MIT true [bd]", "b MIT false [c]", "c MIT OR Zlib false []", "d MIT false [b]"]
        );
        assert!(parse("a v1.0.0").is_err());
    }
}
