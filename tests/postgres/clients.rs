//! Unmodified clients: psql, pgjdbc, and Python's drivers with what is built on them. Of the tools that are
//! too large to install, `tools.txt` has the queries.

use super::*;
use crate::support::{
    postgres_client::psql,
    programs::{self, Java},
};
use expect_test::expect_file;
use std::path::PathBuf;

fn url(server: &Server) -> String {
    format!("postgresql://ann@{}/tollgate", server.postgres)
}

/// The directory of a tool, or `None` after saying that the test is skipped.
fn installed(name: &str) -> Option<PathBuf> {
    let directory =
        Some(programs::tools().join(name)).filter(|directory| directory.join("installed").exists());
    if directory.is_none() {
        programs::skip(&format!("{name} is not installed"));
    }
    directory
}

#[test]
fn psql_describes_what_there_is() {
    let (server, _) = start();
    let commands = r"\dt (accounts|not*);\dv tiers;\di accounts*;\d accounts;\d+ notices;\d+ tiers;\d accounts_once
        ;\l;\dn;\df recharge*;\du ann;\dp accounts;\dx;\dT;\dm;\ds;SELECT * FROM accounts ORDER BY id";
    let run = |commands: &str| {
        let mut psql = psql(&url(&server));
        let commands = commands.split(';').flat_map(|command| ["--command", command.trim()]);
        programs::run(psql.arg("--echo-all").args(commands))
    };
    expect_file!["psql.txt"]
        .assert_eq(&run(commands).lines().map(|line| format!("{}\n", line.trim_end())).collect::<String>());
    // These show sizes, and whatever else the product has.
    assert_like(
        &run(r"\d;\dt+;\di+;\l+;\dn+;\df+;\du+;\dS;\d pg_class"),
        "…public|cards|table|…relname|text…",
    );
}

#[test]
fn the_queries_of_tools_are_answered() {
    let (_server, mut client) = start();
    let mut wrong = Vec::new();
    for case in include_str!("tools.txt").split("\n\n") {
        let (text, pattern) = case.trim_end().split_once("\n=> ").expect("a case has its answer");
        let answer = client.ask(text);
        if !is_like(&answer, &format!("{pattern}; Z I")) {
            wrong.push(format!("{text}\nexpected {pattern}\n   found {answer:.600}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    // A row that names a column which its table lacks shows only when the table is computed.
    client.send("Q", "SELECT table_schema || '.' || table_name FROM information_schema.views\0");
    for name in client.replies().iter().filter_map(|line| line.strip_prefix("D ")) {
        assert_like(&client.ask(&format!("SELECT * FROM {name}")), "T; …C SELECT …; Z I");
    }
}

#[test]
fn pgjdbc_tells_all_of_its_metadata() {
    let Some(jars) = installed("postgres-java") else { return };
    let (java, (server, _)) =
        (Java::compile_with(&jars, &programs::java_sources("tests/postgres/java")), start());
    let url = format!("jdbc:postgresql://{}/tollgate?user=ann", server.postgres);
    assert_eq!(programs::run(java.start("Metadata").arg(url)), "done\n");
}

#[test]
fn psycopg_sqlalchemy_pandas_and_adbc_read_and_reflect() {
    let Some(directory) = installed("pyarrow") else { return };
    let (mut python, (server, _)) = (programs::python_of(&directory), start());
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/postgres/clients.py"));
    assert_eq!(programs::run(python.arg(url(&server))), "done\n");
}
