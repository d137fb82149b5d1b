//! Tests that generate docs/reference/configuration.md from `sample.toml` and check that it covers every key.
//! Run them with `UPDATE_EXPECT=1` to update the page.
//!
//! In the sample, a comment documents the key or section header directly below it. A key's value is its
//! default, unless the comment ends with `Default: ...`. Commented-out keys are examples and need that line.

use crate::{
    Config, SAMPLE, VARIABLE_PREFIX,
    environment::{dotted, shape, spelling},
};
use expect_test::expect_file;
use std::collections::BTreeSet;

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from crates/config/src/sample.toml. To update, run
`UPDATE_EXPECT=1 cargo test -p tollgate-config configuration_reference_is_current`. -->

The server reads its settings from a TOML file, usually `tollgate.toml`. Run `tollgate init` to create one.
You can omit any key to use its default. Unknown keys are errors.

Each key has an [environment variable](../operations/server.md#environment-variables) that overrides the file.
In a repeated section, `0` selects the first entry, `1` the second, and so on.
";

const TABLE_HEADER: &str = "| Key | Variable | Default | Description |\n|---|---|---|---|\n";

/// Returns the section header or assignment on a line, even if it is commented out.
fn setting(line: &str) -> Option<&str> {
    let line = line.strip_prefix("# ").unwrap_or(line);
    let is_key = |key: &str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    (line.starts_with('[') || line.split_once(" = ").is_some_and(|(key, _)| is_key(key))).then_some(line)
}

/// Turns the `docs/...` paths in a comment into links relative to the reference page.
fn link_documents(comment: &str) -> String {
    let link = |word: &str| match word.split_once("docs/").zip(word.split_once(".md")) {
        Some(((before, rest), (_, after))) => {
            let path = &rest[..rest.len() - after.len()];
            format!("{before}[{path}](../{path}){after}")
        }
        None => word.to_string(),
    };

    comment.split(' ').map(link).collect::<Vec<_>>().join(" ")
}

fn table_row(prefix: &str, key: &str, value: &str, comment: &str, is_example: bool) -> String {
    let value = format!("`{value}`");
    let explicit_default = comment.split_once("Default: ");
    assert!(!is_example || explicit_default.is_some(), "`{key}` needs a `Default:` line in sample.toml");

    let (description, default) = explicit_default.unwrap_or((comment, value.as_str()));
    assert!(!description.is_empty(), "`{key}` needs a description in sample.toml");

    let mut description = description.trim_end().to_string();
    if is_example && !default.contains(&value) && value != "`\"...\"`" {
        description.push_str(&format!(" Example: {value}."));
    }

    let variable = spelling(&format!("{prefix}{key}"));
    format!("| `{key}` | `{VARIABLE_PREFIX}{variable}` | {default} | {} |\n", description.replace('|', "\\|"))
}

/// Returns the reference page and the dotted paths of the keys that it documents.
fn render() -> (String, BTreeSet<String>) {
    let (_title, rest) = SAMPLE.split_once("\n\n").unwrap();
    let (units, body) = rest.split_once("\n\n").unwrap();
    let units = units.replace("# ", "");
    let mut page = format!("{INTRODUCTION}\n{units}\n\n## Top-level keys\n\n{TABLE_HEADER}");
    let mut keys = BTreeSet::new();
    let mut prefix = String::new();
    let mut comment_lines: Vec<&str> = Vec::new();

    for line in body.lines() {
        let Some(item) = setting(line) else {
            comment_lines.extend(line.strip_prefix("# "));
            continue;
        };

        let comment = link_documents(&comment_lines.join(" "));
        comment_lines.clear();

        // An array of tables can have several examples. Only the first use of a header or key is documented.
        if let Some((key, value)) = item.split_once(" = ") {
            if keys.insert(format!("{prefix}{key}")) {
                page.push_str(&table_row(&prefix, key, value, &comment, line.starts_with('#')));
            }
        } else {
            let index = if item.starts_with("[[") { "0." } else { "" };
            let section = format!("{}.{index}", item.trim_matches(['[', ']']));
            if section != prefix {
                assert!(!comment.is_empty(), "{item} needs a description in sample.toml");
                page.push_str(&format!("\n## `{item}`\n\n{comment}\n\n{TABLE_HEADER}"));
                prefix = section;
            }
        }
    }

    (page, keys)
}

/// Returns the dotted paths of all keys that `Config` accepts. A table that is `documented` as a single key,
/// by reference to another section, counts as one.
fn accepted_keys(documented: &BTreeSet<String>) -> BTreeSet<String> {
    let keys = shape::keys(&[], 0).into_iter().map(|path| {
        documented.get(&dotted(&path[..path.len() - 1])).cloned().unwrap_or_else(|| dotted(&path))
    });
    keys.collect()
}

#[test]
fn configuration_reference_is_current() {
    let (page, documented) = render();
    let accepted = accepted_keys(&documented);
    let mismatched: Vec<_> = accepted.symmetric_difference(&documented).collect();
    assert!(mismatched.is_empty(), "keys missing from either sample.toml or `Config`: {mismatched:?}");

    expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md")]
        .assert_eq(&page);
}

#[test]
fn sample_examples_are_valid_when_uncommented() {
    let lines: Vec<&str> = SAMPLE.lines().filter_map(setting).collect();
    // The schema registry password requires a URL and a user.
    let text = lines.join("\n").replacen("\nurl = \"\"", "\nurl = \"http://registry:8081\"", 1);
    let text = text.replacen("user = \"\"", "user = \"gate\"", 1);
    let config = Config::parse(&text).unwrap();
    assert_eq!((config.kafka.topics.len(), config.users.len(), config.export.len()), (3, 2, 2));

    let export = &config.export[0];
    assert_eq!((export.streams.len(), export.topics.len(), export.properties.len()), (2, 1, 2));
    assert_eq!(config.users[0].roles, ["admin"]);
}
