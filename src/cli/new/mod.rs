//! `tollgate new`: a small project with a procedure of its own, which builds and passes its test.

use super::{options, output::print_line};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Make a project with a schema, a procedure and its test, for a server of your own
#[derive(Args)]
pub(super) struct New {
    /// The project's directory; made if it is missing, and refused if anything is in it
    #[arg(value_name = "DIR", value_parser = options::path())]
    dir: PathBuf,
    /// Where cargo finds Tollgate: a directory with its sources, or a git address; without it, the sources
    /// this program was built from
    #[arg(long, value_name = "PATH")]
    tollgate: Option<String>,
}

/// What the project begins with: the example that the documentation shows.
const MAIN: &str = include_str!("../../../examples/own_procedure.rs");
const README: &str = include_str!("README.md");
const BUILT_FROM: &str = env!("CARGO_MANIFEST_DIR");

impl New {
    pub(super) fn run(self) -> Result<ExitCode> {
        let sources = Sources::find(self.tollgate.as_deref().unwrap_or(BUILT_FROM))?;
        let dir = &self.dir;
        let shown = dir.display();
        fs::create_dir_all(dir).with_context(|| format!("{shown} could not be made"))?;
        let mut entries = fs::read_dir(dir).with_context(|| format!("{shown} could not be read"))?;
        if entries.next().is_some() {
            bail!("{shown} is not empty and is left as it is; name a new directory");
        }
        let path = dir.canonicalize().with_context(|| format!("{shown} could not be found"))?;
        let name = package_name(&path.file_name().unwrap_or_default().to_string_lossy());
        let write = |file: &str, text: &str| {
            fs::write(dir.join(file), text).with_context(|| format!("{shown}/{file} could not be written"))
        };
        fs::create_dir(dir.join("src")).with_context(|| format!("{shown}/src could not be made"))?;
        write("Cargo.toml", &manifest(&name, &sources))?;
        write("src/main.rs", MAIN)?;
        write("README.md", &README.replace("PROJECT", &name))?;
        write(".gitignore", "/target\n/tollgate-data\n")?;
        if let Some(versions) = sources.versions() {
            write("Cargo.lock", &versions)?;
        }
        print_line(&format!(
            "{shown} made, with a schema, a procedure and its test in src/main.rs\n\
             Cargo.toml takes Tollgate from {sources}; --tollgate names another place\n\
             next: cd {shown} && cargo test (the first build takes some minutes), then README.md"
        ))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Where a project's Tollgate comes from.
enum Sources {
    Directory(PathBuf),
    Git(String),
}

impl Sources {
    /// An address has a scheme; anything else is a directory, which must have Tollgate in it.
    fn find(place: &str) -> Result<Sources> {
        if place.contains("://") {
            return Ok(Sources::Git(place.to_string()));
        }
        let manifest = fs::read_to_string(Path::new(place).join("Cargo.toml")).unwrap_or_default();
        let package = manifest.parse::<toml::Table>().ok().and_then(|mut all| all.remove("package"));
        let name = package.as_ref().and_then(|package| package.get("name")?.as_str());
        if name != Some("tollgate") {
            bail!(
                "Tollgate's sources are not in {place}: say with --tollgate where they are, \
                 as a directory or as a git address"
            );
        }
        let path = Path::new(place).canonicalize().with_context(|| format!("{place} could not be found"))?;
        Ok(Sources::Directory(path))
    }

    /// The versions of everything that Tollgate was tested with, as cargo keeps them.
    fn versions(&self) -> Option<String> {
        match self {
            Sources::Directory(path) => fs::read_to_string(path.join("Cargo.lock")).ok(),
            Sources::Git(_) => None,
        }
    }

    fn dependency(&self) -> String {
        let (key, place) = match self {
            Sources::Directory(path) => ("path", path.to_string_lossy().into_owned()),
            Sources::Git(address) => ("git", address.clone()),
        };
        format!("{{ {key} = {}, default-features = false }}", toml::Value::String(place))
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

/// A directory's name as one that cargo takes for a program that uses Tollgate.
fn package_name(directory: &str) -> String {
    let letter = |letter: char| match letter.to_ascii_lowercase() {
        letter if letter.is_ascii_alphanumeric() || letter == '_' => letter,
        _ => '-',
    };
    let name: String = directory.chars().map(letter).collect();
    let name = name.trim_matches('-');
    let is_taken =
        ["", "tollgate", "test", "core", "std", "alloc", "build", "deps", "examples"].contains(&name);
    if is_taken || name.starts_with(|first: char| first.is_ascii_digit()) {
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
# Add features = ["kafka-tls"] to export to Kafka over TLS or with SCRAM.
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

# The project is one of its own, wherever its directory is.
[workspace]
"#,
        dependency = sources.dependency()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_cargo_takes() {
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
    fn only_an_empty_directory_is_filled() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("a/cafe");
        let new = || New { dir: dir.clone(), tollgate: None };
        new().run().unwrap();
        let manifest: toml::Table = fs::read_to_string(dir.join("Cargo.toml")).unwrap().parse().unwrap();
        assert_eq!(manifest["package"]["name"].as_str(), Some("cafe"));
        assert_eq!(manifest["dependencies"]["tollgate"]["path"].as_str(), Some(BUILT_FROM));
        let error = new().run().unwrap_err();
        assert!(error.to_string().contains("not empty and is left as it is"), "{error}");
    }

    #[test]
    fn sources_are_looked_at() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("cafe");
        let new = |place: &str| New { dir: dir.clone(), tollgate: Some(place.to_string()) };
        let error = new(&temporary.path().to_string_lossy()).run().unwrap_err();
        assert!(error.to_string().contains("--tollgate"), "{error}");
        assert!(!dir.exists());
        new("https://github.com/someone/tollgate").run().unwrap();
        let manifest = fs::read_to_string(dir.join("Cargo.toml")).unwrap();
        assert!(
            manifest.contains(
                "tollgate = { git = \"https://github.com/someone/tollgate\", default-features = false }"
            ),
            "{manifest}"
        );
    }
}
