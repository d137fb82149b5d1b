//! Packages a server binary as an archive, a Debian package, a container image, a Python wheel and a Helm
//! chart, with an SBOM and checksums.
//!
//! Supporting files come from `packaging/`. The output is reproducible for a given binary and source tree.

mod debian;
mod dependencies;
mod image;
mod licenses;
mod sbom;
pub(crate) mod wheel;

use crate::console;
use crate::steps::{Steps, Workspace, capture_stdout, run_checked};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The path of the SBOM under `usr`.
const SBOM: &str = "share/doc/tollgate/sbom.cdx.json";

/// The shells that get a completion script, and the script's destination under `share`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/tollgate"),
    ("fish", "fish/vendor_completions.d/tollgate.fish"),
    ("zsh", "zsh/vendor-completions/_tollgate"),
];

/// The files that ship with the server, and their destinations under `share`.
const SHARED_FILES: [(&str, &str); 12] = [
    ("procedures/packs", "tollgate/packs"),
    ("crates/config/src/sample.toml", "tollgate/sample.toml"),
    ("packaging/monitoring/board.json", "tollgate/monitoring/board.json"),
    ("packaging/monitoring/prometheus.yaml", "tollgate/monitoring/prometheus.yaml"),
    ("packaging/monitoring/rules.yaml", "tollgate/monitoring/rules.yaml"),
    ("docs", "doc/tollgate/docs"),
    ("README.md", "doc/tollgate/README.md"),
    ("bench/RESULTS.md", "doc/tollgate/bench/RESULTS.md"),
    ("examples/checkout", "doc/tollgate/examples/checkout"),
    ("CHANGELOG.md", "doc/tollgate/CHANGELOG.md"),
    ("SECURITY.md", "doc/tollgate/SECURITY.md"),
    ("LICENSE", "doc/tollgate/copyright"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Best,
    /// For tests, which package a large debug binary.
    Fastest,
}

/// The inputs shared by all package formats.
struct Release<'a> {
    sources: &'a Path,
    /// The directory for the finished packages.
    output: PathBuf,
    /// The working directory. Its `usr` subdirectory holds the server and the shared files.
    staging: PathBuf,
    compression: Compression,
    /// The architecture name used by both Debian and OCI.
    architecture: &'static str,
    /// The modification time of every file, in seconds since the Unix epoch.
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
            _ => bail!(
                "expected the path of a server binary, as in `cargo xtask package target/dist/tollgate`"
            ),
        }
    });
}

pub(crate) fn build(
    workspace: &Workspace,
    server: &Path,
    output: &Path,
    compression: Compression,
) -> Result<()> {
    let reported = capture_stdout(Command::new(std::path::absolute(server)?).arg("-V"))?;
    ensure!(
        reported.ends_with(&format!(" {VERSION}")),
        "version mismatch: the binary reports {reported:?}, but the sources are {VERSION}"
    );

    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("unsupported architecture {other}; expected x86_64 or aarch64"),
    };

    let output = std::path::absolute(output)?;
    let staging = output.join(".staging");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }

    let sources = workspace.root.as_path();
    let time = source_time(&workspace.root);
    let release = Release { sources, output, staging, compression, architecture, time };
    release.stage(workspace, server)?;

    let libraries = debian::libraries(&release)?;
    let files = [
        release.archive()?,
        debian::build(&release, &libraries)?,
        image::build(&release, &libraries)?,
        wheel::build(&release, &wheel::install_tools(workspace)?)?,
        release.chart()?,
        release.sbom()?,
    ];

    let sums = capture_stdout(Command::new("sha256sum").args(&files).current_dir(&release.output))?;
    write(&release.output.join("SHA256SUMS"), &format!("{sums}\n"))?;
    fs::remove_dir_all(&release.staging)?;
    println!("wrote packages to {}:\n{sums}", release.output.display());
    Ok(())
}

/// Returns `SOURCE_DATE_EPOCH`, falling back to the last commit time and then to 1.
fn source_time(sources: &Path) -> String {
    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]).current_dir(sources);
    std::env::var("SOURCE_DATE_EPOCH")
        .or_else(|_| capture_stdout(&mut git))
        .unwrap_or_else(|_| "1".to_string())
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
        // Releases keep their symbols for backtraces and profiling.
        let strip_flag = if self.compression == Compression::Best { "--strip-debug" } else { "--strip-all" };
        run_checked(Command::new("strip").arg(strip_flag).arg(server).arg("-o").arg(self.server()))?;

        let share = self.usr().join("share");
        for (from, to) in SHARED_FILES {
            copy(&self.sources.join(from), &share.join(to))?;
        }
        for (shell, path) in COMPLETIONS {
            let script = capture_stdout(Command::new(self.server()).args(["completions", shell]))?;
            write(&share.join(path), &format!("{script}\n"))?;
        }

        let graph = dependencies::resolve(workspace)?;
        let checksum = capture_stdout(Command::new("sha256sum").stdin(fs::File::open(self.server())?))?;
        let bundled: Vec<_> = serde_json::from_str(&console::read_vendored(workspace, "packages.json")?)?;
        write(
            &self.usr().join(SBOM),
            &sbom::render(&graph, &bundled, checksum.trim_end_matches([' ', '-'])),
        )?;

        let notices = [licenses::gather(&graph)?, console::read_vendored(workspace, "licenses.txt")?];
        write(&share.join("doc/tollgate/third-party-licenses"), &notices.join("\n"))
    }

    /// Copies the SBOM to the output, so that it can be scanned without unpacking a package.
    fn sbom(&self) -> Result<String> {
        let name = format!("tollgate-{VERSION}-linux-{}.cdx.json", self.architecture);
        copy(&self.usr().join(SBOM), &self.output.join(&name))?;
        Ok(name)
    }

    fn archive(&self) -> Result<String> {
        let directory = format!("tollgate-{VERSION}");
        let name = format!("{directory}-linux-{}.tar.gz", self.architecture);
        copy(&self.usr(), &self.staging.join(&directory))?;
        run_checked(self.compressing_tar(&name).arg("--directory").arg(&self.staging).arg(directory))?;
        Ok(name)
    }

    /// Packages the Helm chart. A chart is a plain tarball, so this does not require Helm.
    fn chart(&self) -> Result<String> {
        let description = self.template("chart/Chart.yaml", &[])?;
        ensure!(
            description.contains(&format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")),
            "packaging/chart/Chart.yaml: set version and appVersion to {VERSION}"
        );

        let name = format!("tollgate-{VERSION}.tgz");
        copy(&self.sources.join("packaging/chart"), &self.staging.join("tollgate"))?;
        run_checked(self.compressing_tar(&name).arg("--directory").arg(&self.staging).arg("tollgate"))?;
        Ok(name)
    }

    /// Reads a file from `packaging/` and substitutes its `@WORD@` placeholders.
    fn template(&self, path: &str, values: &[(&str, &str)]) -> Result<String> {
        let path = self.sources.join("packaging").join(path);
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let common = [("VERSION", VERSION), ("ARCHITECTURE", self.architecture)];

        Ok(common
            .iter()
            .chain(values)
            .fold(text, |text, (word, value)| text.replace(&format!("@{word}@"), value)))
    }

    /// Returns a reproducible `tar` command with fixed ordering, times, ownership and permissions.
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

/// Copies a file or directory tree, following symbolic links.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("the destination has no parent directory")?)?;
    run_checked(
        Command::new("cp").args(["--recursive", "--dereference", "--no-target-directory"]).arg(from).arg(to),
    )
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(path.parent().context("the path has no parent directory")?)?;
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}
