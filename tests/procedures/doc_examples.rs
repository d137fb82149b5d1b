//! Checks that code in the documentation comes from tested examples. The README's and the tutorial's commands
//! run in `tests/compat/documentation.rs`.

use crate::support::{
    Server, Settings,
    documents::{blocks, read},
    programs,
};

#[test]
fn code_blocks_match_their_sources() {
    for (document, language, sources) in [
        ("README.md", "toml", &["examples/checkout/orders.toml"][..]),
        ("README.md", "rust", &["examples/own_procedure.rs"]),
        (
            "docs/guides/stored-procedures.md",
            "rust",
            &["examples/own_procedure.rs", "examples/transfer/main.rs", "tests/procedures/custom.rs"],
        ),
    ] {
        let code = blocks(document, language);
        assert!(!code.is_empty(), "{document}");
        for block in code {
            assert!(sources.iter().any(|source| read(source).contains(&block)), "{document}:\n{block}");
        }
    }
}

#[test]
fn calls_in_the_project_template_succeed() {
    let server = Server::with(&Settings::example("own_procedure"));
    let readme = read("src/cli/new/README.md");
    let calls: Vec<_> = readme.lines().filter_map(|line| line.strip_prefix("$ cargo run -- call ")).collect();
    assert!(calls.len() >= 2, "{calls:?}");

    for call in calls {
        let arguments = call.split_whitespace().take_while(|word| *word != "#");
        programs::run(
            server.command(&["call"]).args(arguments).args(["--volt-address", &server.volt.to_string()]),
        );
    }
}
