//! Maintains the web console's JavaScript: refreshes the third-party bundles and formats our own code.
//!
//! The bundles are committed, so building the server does not require Node.js.

use crate::steps::{Workspace, run_checked};
use anyhow::{Context as _, Result};
use std::{fs, path::PathBuf, process::Command};

/// The pinned package versions, the bundles' entry modules and the build script.
const SOURCES: &str = "crates/api-http/console-vendor";

/// The generated bundles, with `licenses.txt` and `packages.json`.
const BUNDLES: &str = "crates/api-http/console/vendor";

/// Rebuilds the bundles from the versions in `package-lock.json`.
pub(crate) fn vendor(workspace: &Workspace) -> Result<()> {
    let mut node = Command::new("node");
    node.arg("build.js").arg(workspace.root.join(SOURCES).join("entries")).arg(workspace.root.join(BUNDLES));
    run_checked(node.current_dir(install(workspace)?))
}

/// Formats the console and its tests with Prettier.
pub(crate) fn format(workspace: &Workspace) -> Result<()> {
    let mut prettier = Command::new(install(workspace)?.join("node_modules/.bin/prettier"));
    prettier.args(["--log-level=warn", "--write", "{crates/api-http,tests/console}/**/*.{js,css}"]);
    run_checked(prettier.current_dir(&workspace.root))
}

/// Reads a file that `vendor` generated.
pub(crate) fn read_vendored(workspace: &Workspace, name: &str) -> Result<String> {
    fs::read_to_string(workspace.root.join(BUNDLES).join(name))
        .with_context(|| format!("reading {BUNDLES}/{name}"))
}

/// Installs the locked packages outside the source tree, and returns their directory.
fn install(workspace: &Workspace) -> Result<PathBuf> {
    let directory = workspace.tools().join("console-vendor");
    fs::create_dir_all(&directory)?;
    for name in [".npmrc", "build.js", "package.json", "package-lock.json"] {
        fs::copy(workspace.root.join(SOURCES).join(name), directory.join(name))
            .with_context(|| format!("copying {name}"))?;
    }

    run_checked(Command::new("npm").args(["ci", "--no-audit", "--no-fund"]).current_dir(&directory))?;
    Ok(directory)
}
