//! Unmodified PostgreSQL clients: psql, pgjdbc, and the Python drivers and libraries.

use crate::compat::tools::{self, Java, psql};
use crate::support::{
    Server,
    postgres::{assert_like, start},
    programs,
};
use expect_test::expect_file;

fn url(server: &Server) -> String {
    format!("postgresql://ann@{}/tollgate", server.postgres)
}

#[test]
fn psql_describes_catalog_objects() {
    let (server, _) = start();
    let commands = r"\dt (accounts|not*);\dv tiers;\di accounts*;\d accounts;\d+ notices;\d+ tiers;\d accounts_once
        ;\l;\dn;\df recharge*;\du ann;\dp accounts;\dx;\dT;\dm;\ds;SELECT * FROM accounts ORDER BY id";
    let run = |commands: &str| {
        let mut psql = psql(&url(&server));
        let commands = commands.split(';').flat_map(|command| ["--command", command.trim()]);
        programs::run(psql.arg("--echo-all").args(commands))
    };
    expect_file!["../postgres/psql.txt"]
        .assert_eq(&run(commands).lines().map(|line| format!("{}\n", line.trim_end())).collect::<String>());
    // Match loosely, because this output includes sizes and all built-in objects.
    assert_like(
        &run(r"\d;\dt+;\di+;\l+;\dn+;\df+;\du+;\dS;\d pg_class"),
        "…public|cards|table|…relname|text…",
    );
}

#[test]
fn pgjdbc_reads_metadata() {
    let jars = tools::installed("postgres-java");
    let (java, (server, _)) =
        (Java::compile_with(&jars, &tools::java_sources("tests/postgres/java")), start());
    let url = format!("jdbc:postgresql://{}/tollgate?user=ann", server.postgres);
    assert_eq!(programs::run(java.start("Metadata").arg(url)), "done\n");
}

#[test]
fn psycopg_sqlalchemy_pandas_and_adbc_read_and_reflect() {
    let directory = tools::installed("pyarrow");
    let (mut python, (server, _)) = (tools::venv_python(&directory), start());
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/postgres/clients.py"));
    assert_eq!(programs::run(python.arg(url(&server))), "done\n");
}
