//! A built server becomes the files of a release: an archive, a Debian package ([`debian`]), a container's
//! image ([`image`]), the Helm chart, and their checksums. What they hold beside the server is in
//! `packaging/`. The same server and sources give the same bytes. It never knows: how the server was built.

mod debian;
mod image;
mod licenses;

use crate::steps::{Steps, Workspace, printed, succeed};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What goes with the server into the archive and the Debian package: from where, and to where below `share`.
const SHARED_FILES: [(&str, &str); 10] = [
    ("procedures/packs", "tollgate/packs"),
    ("crates/config/src/sample.toml", "tollgate/sample.toml"),
    ("packaging/monitoring/board.json", "tollgate/monitoring/board.json"),
    ("packaging/monitoring/prometheus.yaml", "tollgate/monitoring/prometheus.yaml"),
    ("packaging/monitoring/rules.yaml", "tollgate/monitoring/rules.yaml"),
    ("docs", "doc/tollgate/docs"),
    ("README.md", "doc/tollgate/README.md"),
    ("CHANGELOG.md", "doc/tollgate/CHANGELOG.md"),
    ("SECURITY.md", "doc/tollgate/SECURITY.md"),
    ("LICENSE", "doc/tollgate/copyright"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Best,
    /// For tests, whose server is large and whose time is short.
    Fastest,
}

/// What all packages are made of.
struct Release<'a> {
    sources: &'a Path,
    /// Where the finished files go.
    output: PathBuf,
    /// Where their trees are put together. `usr` in it has the server and the shared files.
    staging: PathBuf,
    compression: Compression,
    /// As Debian and OCI both call it.
    architecture: &'static str,
    /// The time of every file, in seconds since 1970.
    time: String,
}

/// `cargo xtask package [--fast] BINARY [DIRECTORY]`.
pub(crate) fn run(steps: &mut Steps<'_>, arguments: &[String]) {
    steps.step("packages", |workspace, _| {
        let (compression, paths) = match arguments {
            [first, rest @ ..] if first == "--fast" => (Compression::Fastest, rest),
            all => (Compression::Best, all),
        };
        match paths {
            [server] => build(workspace, Path::new(server), &workspace.target.join("packages"), compression),
            [server, output] => build(workspace, Path::new(server), Path::new(output), compression),
            _ => bail!("name the server, as in `cargo xtask package target/dist/tollgate`"),
        }
    });
}

pub(crate) fn build(
    workspace: &Workspace,
    server: &Path,
    output: &Path,
    compression: Compression,
) -> Result<()> {
    let says = printed(Command::new(std::path::absolute(server)?).arg("--version"))?;
    ensure!(says.ends_with(&format!(" {VERSION}")), "the server says {says:?}, the sources are of {VERSION}");
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("packages are made for x86_64 and aarch64, not for {other}"),
    };
    let output = std::path::absolute(output)?;
    let staging = output.join(".staging");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    let (sources, time) = (workspace.root.as_path(), source_time(&workspace.root));
    let release = Release { sources, output, staging, compression, architecture, time };
    release.stage(workspace, server)?;
    let libraries = debian::libraries(&release)?;
    let files = [
        release.archive()?,
        debian::build(&release, &libraries)?,
        image::build(&release, &libraries)?,
        release.chart()?,
    ];
    let sums = printed(Command::new("sha256sum").args(&files).current_dir(&release.output))?;
    write(&release.output.join("SHA256SUMS"), &format!("{sums}\n"))?;
    fs::remove_dir_all(&release.staging)?;
    println!("{} has SHA256SUMS:\n{sums}", release.output.display());
    Ok(())
}

/// `SOURCE_DATE_EPOCH`, or the time of the last commit; sources without a history have the first second.
fn source_time(sources: &Path) -> String {
    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]).current_dir(sources);
    std::env::var("SOURCE_DATE_EPOCH").or_else(|_| printed(&mut git)).unwrap_or_else(|_| "1".to_string())
}

impl Release<'_> {
    fn usr(&self) -> PathBuf {
        self.staging.join("usr")
    }

    fn server(&self) -> PathBuf {
        self.usr().join("bin/tollgate")
    }

    fn stage(&self, workspace: &Workspace, server: &Path) -> Result<()> {
        fs::create_dir_all(self.usr().join("bin"))?;
        // The names of functions stay in a release, for backtraces and profiles.
        let what = if self.compression == Compression::Best { "--strip-debug" } else { "--strip-all" };
        succeed(Command::new("strip").arg(what).arg(server).arg("-o").arg(self.server()))?;
        let share = self.usr().join("share");
        SHARED_FILES.iter().try_for_each(|(from, to)| copy(&self.sources.join(from), &share.join(to)))?;
        write(&share.join("doc/tollgate/third-party-licenses"), &licenses::gather(workspace)?)
    }

    fn archive(&self) -> Result<String> {
        let directory = format!("tollgate-{VERSION}");
        let name = format!("{directory}-linux-{}.tar.gz", self.architecture);
        copy(&self.usr(), &self.staging.join(&directory))?;
        succeed(self.compressing_tar(&name).arg("--directory").arg(&self.staging).arg(directory))?;
        Ok(name)
    }

    /// A chart's archive is a plain one, so a release needs no Helm.
    fn chart(&self) -> Result<String> {
        let description = self.template("chart/Chart.yaml", &[])?;
        ensure!(
            description.contains(&format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")),
            "packaging/chart/Chart.yaml: set version and appVersion to {VERSION}"
        );
        let name = format!("tollgate-{VERSION}.tgz");
        copy(&self.sources.join("packaging/chart"), &self.staging.join("tollgate"))?;
        succeed(self.compressing_tar(&name).arg("--directory").arg(&self.staging).arg("tollgate"))?;
        Ok(name)
    }

    /// A file of `packaging/` with its `@WORD@`s filled in.
    fn template(&self, path: &str, values: &[(&str, &str)]) -> Result<String> {
        let path = self.sources.join("packaging").join(path);
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let common = [("VERSION", VERSION), ("ARCHITECTURE", self.architecture)];
        Ok(common
            .iter()
            .chain(values)
            .fold(text, |text, (word, value)| text.replace(&format!("@{word}@"), value)))
    }

    /// A `tar` that keeps nothing of the machine: no order, time, owner or umask of its.
    fn tar(&self, owner: u32) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--format=gnu", "--numeric-owner", "--mode=u+rw,go=rX,a-s"]);
        tar.args([format!("--mtime=@{}", self.time), format!("--owner={owner}"), format!("--group={owner}")]);
        tar
    }

    fn compressing_tar(&self, name: &str) -> Command {
        let mut tar = self.tar(0);
        tar.arg(format!("--use-compress-program=gzip --no-name {}", self.gzip_level()));
        tar.arg("--create").arg("--file").arg(self.output.join(name));
        tar
    }

    fn gzip_level(&self) -> &'static str {
        match self.compression {
            Compression::Best => "-9",
            Compression::Fastest => "-1",
        }
    }
}

/// Copies a file or a tree, and what links lead to in place of the links.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a copy is in a directory")?)?;
    succeed(
        Command::new("cp").args(["--recursive", "--dereference", "--no-target-directory"]).arg(from).arg(to),
    )
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(path.parent().context("a file is in a directory")?)?;
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}
