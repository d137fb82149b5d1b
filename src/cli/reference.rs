//! A test that generates docs/reference/cli.md from the clap definition. Run it with `UPDATE_EXPECT=1` to
//! update the page.

use super::Cli;
use clap::{Arg, Command, CommandFactory};
use expect_test::expect_file;

const INTRODUCTION: &str = "\
# Command-line reference

<!-- Generated from src/cli. To update, run `UPDATE_EXPECT=1 cargo test --lib cli_reference_is_current`. -->

Every command accepts `--help`, and `tollgate --version` prints the version. The exit code is 0 on success,
1 if the operation failed and 2 for a usage error. The `demo`, `simulate` and `replay` commands require the
Cargo feature `demo`, which is enabled by default.

Client commands [connect to the node](../operations/server.md#connecting-from-the-command-line) that `--url`
or `TOLLGATE_URL` names.
";

/// Adds the final period that clap's help strings omit.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}

fn table(heading: &str, rows: &[(String, String)]) -> String {
    if rows.is_empty() {
        return String::new();
    }

    let mut text = format!("\n| {heading} | Description |\n|---|---|\n");
    for (name, description) in rows {
        text.push_str(&format!("| {name} | {} |\n", description.replace('|', "\\|")));
    }

    text
}

fn argument_row(argument: &Arg) -> (String, String) {
    let mut names: Vec<String> = argument.get_short().iter().map(|short| format!("`-{short}`")).collect();
    names.push(format!("`{argument}`"));
    names.extend(argument.get_visible_aliases().into_iter().flatten().map(|alias| format!("`--{alias}`")));

    let help = argument.get_help().unwrap().to_string();
    let mut description = match help.split_once(" [default: ") {
        Some((text, default)) => format!("{} Default: {}.", sentence(text), default.trim_end_matches(']')),
        None => sentence(&help),
    };
    if argument.get_action().takes_values() && !argument.is_hide_possible_values_set() {
        for value in argument.get_possible_values() {
            let meaning = sentence(&value.get_help().unwrap().to_string());
            description.push_str(&format!(" `{}`: {meaning}", value.get_name()));
        }

        if let Some(default) = argument.get_default_values().first() {
            description.push_str(&format!(" Default: `{}`.", default.to_string_lossy()));
        }
    }
    (names.join(", "), description)
}

/// Appends the section for the command invoked as `path`, followed by the sections of its subcommands.
fn render(command: &Command, path: &str, page: &mut String) {
    let level = "#".repeat(path.split(' ').count().max(2));
    page.push_str(&format!("\n{level} {path}\n"));
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    for paragraph in about.split("\n\n") {
        page.push_str(&format!("\n{}\n", sentence(paragraph)));
    }
    page.push_str(&format!("\n```text\n{}\n```\n", command.clone().render_usage()));

    let subcommands: Vec<&Command> = command
        .get_subcommands()
        .filter(|child| !child.is_hide_set() && child.get_name() != "help")
        .collect();
    let mut rows = Vec::new();
    for child in &subcommands {
        let link = format!("[`{0}`](#{1}-{0})", child.get_name(), path.replace(' ', "-"));
        rows.push((link, sentence(&child.get_about().unwrap().to_string())));
    }
    page.push_str(&table("Command", &rows));

    let mut arguments: Vec<&Arg> = command
        .get_arguments()
        .filter(|argument| {
            !argument.is_hide_set() && !matches!(argument.get_long(), Some("help" | "version"))
        })
        .collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    page.push_str(&table("Argument", &arguments.into_iter().map(argument_row).collect::<Vec<_>>()));

    if let Some(notes) = command.get_after_help() {
        page.push_str(&format!("\n```text\n{notes}\n```\n"));
    }
    for child in subcommands {
        render(child, &format!("{path} {}", child.get_name()), page);
    }
}

#[test]
fn cli_reference_is_current() {
    let mut command = Cli::command();
    command.build();
    let mut page = INTRODUCTION.to_string();
    render(&command, "tollgate", &mut page);

    let page: String = page.lines().flat_map(|line| [line.trim_end(), "\n"]).collect();
    expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/cli.md")].assert_eq(&page);
}
