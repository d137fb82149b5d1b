//! `tollgate new`: creates a Cargo project with an example stored procedure and its test.

use super::{options, output::print_line};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Create a Rust project for custom stored procedures
#[derive(Args)]
pub(super) struct New {
    /// Project directory; must be empty or not exist
    #[arg(value_name = "DIR", value_parser = options::path())]
    dir: PathBuf,
    /// Path or Git URL of the Tollgate source code [default: the directory this binary was built from]
    #[arg(long, value_name = "PATH")]
    tollgate: Option<String>,
}

/// The project's initial `main.rs`, which is also the example in the documentation.
const MAIN: &str = include_str!("../../../examples/own_procedure.rs");
const README: &str = include_str!("README.md");
const BUILT_FROM: &str = env!("CARGO_MANIFEST_DIR");

impl New {
    pub(super) fn run(self) -> Result<ExitCode> {
        let sources = Sources::find(self.tollgate.as_deref().unwrap_or(BUILT_FROM))?;
        let dir = &self.dir;
        let display_path = dir.display();
        fs::create_dir_all(dir).with_context(|| format!("cannot create {display_path}"))?;

        let mut entries = fs::read_dir(dir).with_context(|| format!("{display_path} could not be read"))?;
        if entries.next().is_some() {
            bail!("{display_path} is not empty; choose a new or empty directory");
        }

        let path = dir.canonicalize().with_context(|| format!("{display_path} could not be found"))?;
        let name = package_name(&path.file_name().unwrap_or_default().to_string_lossy());
        let write = |file: &str, text: &str| {
            fs::write(dir.join(file), text)
                .with_context(|| format!("{display_path}/{file} could not be written"))
        };

        fs::create_dir(dir.join("src")).with_context(|| format!("cannot create {display_path}/src"))?;
        write("Cargo.toml", &manifest(&name, &sources))?;
        write("src/main.rs", MAIN)?;
        write("README.md", &README.replace("PROJECT", &name))?;
        write(".gitignore", "/target\n/tollgate-data\n")?;
        if let Some(lockfile) = sources.lockfile() {
            write("Cargo.lock", &lockfile)?;
        }

        print_line(&format!(
            "created {display_path} with a schema, a procedure and its test in src/main.rs\n\
             Cargo.toml depends on Tollgate at {sources} (use --tollgate to change this)\n\
             next: cd {display_path} && cargo test (the first build takes a few minutes), then read README.md"
        ))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// The source of the project's Tollgate dependency.
enum Sources {
    Directory(PathBuf),
    Git(String),
}

impl Sources {
    /// Treats a URL as a Git repository. Anything else must be a directory with the Tollgate source code.
    fn find(location: &str) -> Result<Sources> {
        if location.contains("://") {
            return Ok(Sources::Git(location.to_string()));
        }

        let manifest = fs::read_to_string(Path::new(location).join("Cargo.toml")).unwrap_or_default();
        let package = manifest.parse::<toml::Table>().ok().and_then(|mut all| all.remove("package"));
        let name = package.as_ref().and_then(|package| package.get("name")?.as_str());
        if name != Some("tollgate") {
            bail!(
                "Tollgate source code not found in {location}; specify its directory or Git URL with \
                 --tollgate"
            );
        }

        let path =
            Path::new(location).canonicalize().with_context(|| format!("{location} could not be found"))?;
        Ok(Sources::Directory(path))
    }

    /// Returns Tollgate's `Cargo.lock`, so that the project starts with tested dependency versions.
    fn lockfile(&self) -> Option<String> {
        match self {
            Sources::Directory(path) => fs::read_to_string(path.join("Cargo.lock")).ok(),
            Sources::Git(_) => None,
        }
    }

    fn dependency(&self) -> String {
        let (key, location) = match self {
            Sources::Directory(path) => ("path", path.to_string_lossy().into_owned()),
            Sources::Git(address) => ("git", address.clone()),
        };
        format!("{{ {key} = {}, default-features = false }}", toml::Value::String(location))
    }
}

impl fmt::Display for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Sources::Directory(path) => path.display().fmt(f),
            Sources::Git(address) => f.write_str(address),
        }
    }
}

/// Converts a directory name to a valid Cargo package name.
fn package_name(directory: &str) -> String {
    let letter = |letter: char| match letter.to_ascii_lowercase() {
        letter if letter.is_ascii_alphanumeric() || letter == '_' => letter,
        _ => '-',
    };
    let name: String = directory.chars().map(letter).collect();
    let name = name.trim_matches('-');
    let is_reserved =
        ["", "tollgate", "test", "core", "std", "alloc", "build", "deps", "examples"].contains(&name);
    if is_reserved || name.starts_with(|first: char| first.is_ascii_digit()) {
        return format!("my-{}", if name.is_empty() { "store" } else { name });
    }

    name.to_string()
}

fn manifest(name: &str, sources: &Sources) -> String {
    format!(
        r#"[package]
name = "{name}"
version = "0.1.0"
edition = "2024"

[dependencies]
# Optional features: cloud (S3, GCS and Azure), kafka-tls (exports with TLS or SCRAM), otlp and protobuf.
tollgate = {dependency}

[profile.dev.package."*"]
debug = false

[profile.release]
# Arithmetic overflow aborts the transaction instead of wrapping around.
overflow-checks = true

# The fastest binary, at the cost of a longer build: cargo build --profile dist
[profile.dist]
inherits = "release"
debug = "line-tables-only"
lto = "thin"
codegen-units = 4

# Keeps this project out of any enclosing Cargo workspace.
[workspace]
"#,
        dependency = sources.dependency()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_names_are_valid_for_cargo() {
        for (directory, name) in [
            ("cafe", "cafe"),
            ("My Café", "my-caf"),
            ("2024", "my-2024"),
            ("tollgate", "my-tollgate"),
            ("...", "my-store"),
        ] {
            assert_eq!(package_name(directory), name, "{directory}");
        }
    }

    #[test]
    fn requires_empty_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("a/cafe");
        let new = || New { dir: dir.clone(), tollgate: None };
        assert_eq!(new().run().unwrap(), ExitCode::SUCCESS);

        let manifest: toml::Table = fs::read_to_string(dir.join("Cargo.toml")).unwrap().parse().unwrap();
        assert_eq!(manifest["package"]["name"].as_str(), Some("cafe"));
        assert_eq!(manifest["dependencies"]["tollgate"]["path"].as_str(), Some(BUILT_FROM));

        let error = new().run().unwrap_err();
        assert!(error.to_string().contains("is not empty"), "{error}");
    }

    #[test]
    fn validates_source_location() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("cafe");
        let new = |location: &str| New { dir: dir.clone(), tollgate: Some(location.to_string()) };
        let error = new(&temporary.path().to_string_lossy()).run().unwrap_err();
        assert!(error.to_string().contains("--tollgate"), "{error}");
        assert!(!dir.exists());

        assert_eq!(new("https://github.com/someone/tollgate").run().unwrap(), ExitCode::SUCCESS);
        let manifest = fs::read_to_string(dir.join("Cargo.toml")).unwrap();
        assert!(
            manifest.contains(
                "tollgate = { git = \"https://github.com/someone/tollgate\", default-features = false }"
            ),
            "{manifest}"
        );
    }
}
