//! What README.md and docs/guides/stored-procedures.md tell a reader to type, typed; and the code they show, found in the
//! programs it is from.

use crate::support::{
    Server, Settings,
    documents::{blocks, read},
    programs,
};
use std::process::Command;

/// The arguments of each `tollgate` command of the quick start that begins so.
fn commands(first: &str) -> Vec<Vec<String>> {
    commands_of("README.md", "$ cargo tollgate ", first)
}

/// The same of any document, where commands begin with `prompt`.
fn commands_of(document: &str, prompt: &str, first: &str) -> Vec<Vec<String>> {
    let document = read(document);
    let lines = document.lines().filter_map(|line| line.strip_prefix(prompt));
    let typed =
        lines.map(|line| line.split('#').next().unwrap().split_whitespace().map(str::to_string).collect());
    typed.filter(|words: &Vec<String>| words[0] == first).collect()
}

#[test]
fn the_quick_start_s_calls_succeed() {
    let server = Server::start();
    let calls = commands("call");
    assert!(calls.len() >= 3, "{calls:?}");
    for call in calls {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tollgate"));
        let printed = programs::run(command.args(&call).args(["--server", &server.volt.to_string()]));
        if call[1] == "ValidateEntry" {
            assert!(printed.contains("Remaining Balance: 7.50"), "{printed}");
        }
    }
}

#[test]
fn the_quick_start_s_configuration_is_written() {
    let directory = tempfile::tempdir().unwrap();
    for init in commands("init") {
        programs::run(Command::new(env!("CARGO_BIN_EXE_tollgate")).args(init).current_dir(directory.path()));
    }
    for serve in commands("serve") {
        assert!(directory.path().join(&serve[2]).exists(), "{serve:?}");
    }
}

#[test]
fn commands_that_are_named_are_there() {
    let help = programs::run(Command::new(env!("CARGO_BIN_EXE_tollgate")).arg("--help"));
    for command in ["init", "serve", "call", "load", "status", "stream", "simulate", "log"] {
        assert!(help.contains(&format!("\n  {command} ")), "{command} in\n{help}");
    }
}

#[test]
fn the_code_is_from_programs_that_are_built() {
    let programs = ["examples/own_procedure.rs", "tests/custom_procedures.rs"].map(read);
    for document in ["README.md", "docs/guides/stored-procedures.md"] {
        let code = blocks(document, "rust");
        assert!(!code.is_empty(), "{document}");
        for block in code {
            assert!(programs.iter().any(|program| program.contains(&block)), "{document}:\n{block}");
        }
    }
}

#[test]
fn the_calls_of_a_new_project_s_readme_succeed() {
    let server = Server::with(&Settings::example("own_procedure"));
    let calls = commands_of("src/cli/new/README.md", "$ cargo run -- ", "call");
    assert!(calls.len() >= 2, "{calls:?}");
    for call in calls {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tollgate"));
        programs::run(command.args(&call).args(["--server", &server.volt.to_string()]));
    }
}
