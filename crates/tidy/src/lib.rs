//! Checks of repository conventions that rustfmt and Clippy cannot enforce. Run them with
//! `cargo test -p tidy`. They read the sources as text and do not build the server.

#![cfg(test)]

mod architecture;
mod background;
mod book;
mod budgets;
mod dependencies;
mod documents;
mod errors;
mod features;
mod text;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A text file in the repository.
struct Source {
    /// The path relative to the repository root, with `/` separators.
    path: String,
    text: String,
}

impl Source {
    fn has_extension(&self, extensions: &[&str]) -> bool {
        Path::new(&self.path)
            .extension()
            .is_some_and(|found| extensions.iter().any(|extension| found == *extension))
    }

    fn is_under(&self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.path.starts_with(prefix))
    }

    /// Returns the crate's directory if this is a Rust file in its `src/`. The root crate's is `.`.
    fn crate_directory(&self) -> Option<&str> {
        let directory = if self.is_under(&["src/"]) { "." } else { self.path.split_once("/src/")?.0 };
        self.has_extension(&["rs"]).then_some(directory)
    }

    /// Returns the source without its `#[cfg(test)]` items, which are exempt from the architectural rules.
    fn non_test_code(&self) -> String {
        let mut program = String::new();
        let mut lines = self.text.lines();
        while let Some(line) = lines.next() {
            if line.trim_start().starts_with("#[cfg(test)]") {
                let end = line.replace("#[cfg(test)]", "}");
                let mut item = lines.by_ref().skip_while(|line| line.trim_start().starts_with("#["));
                if item.next().is_some_and(|first| !first.ends_with(';')) {
                    item.find(|line| *line == end);
                }
            } else {
                program.push_str(line);
                program.push('\n');
            }
        }

        program
    }
}

#[test]
fn non_test_code_excludes_test_modules() {
    let text =
        "use a;\n#[cfg(test)]\nmod testing;\nuse b;\n#[cfg(test)]\nmod tests {\n    use c;\n}\nuse d;\n";
    let source = Source { path: String::new(), text: text.to_string() };
    assert_eq!(source.non_test_code(), "use a;\nuse b;\nuse d;\n");
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in crates/").into()
}

/// Returns all text files in the repository, excluding vendored bundles, build output and data directories.
fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    collect(&root(), &mut sources);
    assert!(
        sources.iter().any(|source| source.path == "crates/tidy/src/lib.rs"),
        "the scan must find this file"
    );
    sources
}

fn collect(directory: &Path, sources: &mut Vec<Source>) {
    let mut entries: Vec<PathBuf> = fs::read_dir(directory)
        .expect("readable directory")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    entries.sort();

    for path in entries {
        let name = path.file_name().expect("an entry has a name").to_string_lossy().into_owned();
        let hidden = name.starts_with('.') && ![".ci", ".cargo", ".gitignore"].contains(&name.as_str());
        let is_generated = ["__pycache__", "artifacts", "corpus", "coverage"].contains(&name.as_str());

        // Build output, and the data directories that `serve` and `demo` create.
        let is_output = path.is_dir()
            && (name.starts_with("target") || name.starts_with("tollgate-") || name.ends_with("-data"));
        if hidden || is_generated || is_output || path.ends_with("console/vendor") {
            continue;
        }

        if path.is_dir() {
            collect(&path, sources);
        } else if let Ok(text) = String::from_utf8(fs::read(&path).expect("readable file")) {
            let path = path.strip_prefix(root()).expect("found under the root");
            sources.push(Source { path: path.to_string_lossy().replace('\\', "/"), text });
        }
    }
}

/// Fails with one line per violation if there are any.
fn assert_no_violations(rule: &str, found: &[String]) {
    assert!(found.is_empty(), "{rule}:\n  {}", found.join("\n  "));
}
