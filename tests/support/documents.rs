//! Reads the documentation, so that tests can run its examples.

use std::{fs, path::Path};

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// Returns a document's code blocks in the given language.
pub(crate) fn blocks(document: &str, language: &str) -> Vec<String> {
    let document = read(document);
    let fence = format!("```{language}\n");
    document.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap().to_string()).collect()
}
