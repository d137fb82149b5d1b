//! Builds the server of the previous release from its Git tag, for the rolling upgrade test.

use crate::{
    steps::{Workspace, capture_stdout, cargo, run_checked},
    tools::install_once,
};
use anyhow::Result;
use std::{fs, path::PathBuf, process::Command};

/// The environment variable that gives the test its older server. Servers warn about unknown variables that
/// start with `TOLLGATE_`.
pub(crate) const VARIABLE: &str = "PREVIOUS_TOLLGATE";

/// Returns the path of the server. It exists only if [`install`] has found a release.
pub(crate) fn binary(workspace: &Workspace) -> PathBuf {
    directory(workspace).join("tollgate")
}

fn directory(workspace: &Workspace) -> PathBuf {
    workspace.tools().join("previous-release")
}

/// Builds the newest release that precedes the current commit, if there is one.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.args(arguments).current_dir(&workspace.root);
        git
    };

    let earlier =
        ["tag", "--list", "v[0-9]*", "--merged=HEAD", "--no-contains=HEAD", "--sort=-version:refname"];
    let tags = capture_stdout(&mut git(&earlier))?;
    // A tag with a hyphen is a pre-release, for which there is no compatibility guarantee.
    let Some(tag) = tags.lines().find(|tag| !tag.contains('-')) else {
        println!("    no earlier commit has a release tag");
        return Ok(());
    };

    install_once(&directory(workspace), tag, || {
        let root = directory(workspace).join("source");
        run_checked(
            git(&["-c", "advice.detachedHead=false", "clone", "--quiet", "--branch", tag, "."]).arg(&root),
        )?;

        let release = Workspace { target: root.join("target"), root };
        run_checked(cargo(&release).args(["build", "--locked", "--bin=tollgate"]))?;
        fs::rename(release.target.join("debug/tollgate"), binary(workspace))?;
        Ok(fs::remove_dir_all(&release.root)?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETUP: &str = r#"
        git init --quiet && mkdir src && echo /target > .gitignore
        printf '[workspace]\n[package]\nname = "tollgate"\nedition = "2024"\n' > Cargo.toml
        printf 'version = 4\n\n[[package]]\nname = "tollgate"\nversion = "0.0.0"\n' > Cargo.lock"#;

    #[test]
    #[ignore = "requires Git"]
    fn builds_the_newest_earlier_release() {
        let root = std::env::temp_dir().join(format!("tollgate-releases-{}", std::process::id()));
        let workspace = Workspace { target: root.join("target"), root };
        fs::create_dir(&workspace.root).unwrap();

        let shell = |script: &str| {
            run_checked(Command::new("sh").args(["-ec", script]).current_dir(&workspace.root)).unwrap();
        };
        let release = |tag: &str| {
            shell(&format!(
                "echo 'fn main() {{ print!(\"{tag}\") }}' > src/main.rs; git add .
                 git -c user.name=test -c user.email=test@example.com commit --quiet -m {tag}; git tag {tag}"
            ));
        };

        shell(SETUP);
        release("v0.9.0");
        install(&workspace).unwrap();
        assert!(!binary(&workspace).exists());

        ["v0.10.0", "v0.11.0-rc1", "v0.11.0"].into_iter().for_each(release);
        install(&workspace).unwrap();
        assert_eq!(capture_stdout(&mut Command::new(binary(&workspace))).unwrap(), "v0.10.0");
        fs::remove_dir_all(&workspace.root).unwrap();
    }
}
