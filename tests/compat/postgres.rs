//! Unmodified PostgreSQL clients: psql, pgjdbc, and the Python drivers and libraries. Also compares
//! results with those of a PostgreSQL server.

use crate::compat::tools::{self, Java, psql};
use crate::support::{
    Server,
    postgres::{assert_like, start},
    programs,
};
use expect_test::expect_file;

const DIFFERENTIAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/postgres/differential");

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
fn pgjdbc_reads_metadata_and_runs_batches() {
    let jars = tools::installed("postgres-java");
    let java = Java::compile_with(&jars, &tools::java_sources("tests/postgres/java"));
    let (server, _) = start();
    let url = format!("jdbc:postgresql://{}/tollgate?user=ann", server.postgres);

    for class in ["Batches", "Metadata"] {
        assert_eq!(programs::run(java.start(class).arg(&url)), "done\n");
    }
}

#[test]
fn psycopg_sqlalchemy_pandas_and_adbc_read_and_reflect() {
    let directory = tools::installed("pyarrow");
    let mut python = tools::venv_python(&directory);
    let (server, _) = start();
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/postgres/clients.py"));
    assert_eq!(programs::run(python.arg(url(&server))), "done\n");
}

#[test]
fn psycopg_asyncpg_pandas_and_adbc_load_data() {
    let directory = tools::installed("pyarrow");
    let mut python = tools::venv_python(&directory);
    let (server, _) = start();
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/postgres/ingest.py"));
    assert_eq!(programs::run(python.arg(url(&server))), "done\n");
}

#[test]
fn psql_copies_a_table_to_a_file_and_back() {
    let (server, mut client) = start();
    let directory = tempfile::tempdir().unwrap();
    let mut rows = || client.query("SELECT * FROM accounts ORDER BY id");
    let expected = rows();

    for format in ["", "CSV HEADER", "(FORMAT binary)"] {
        let [save, load] =
            ["TO", "FROM"].map(|direction| format!(r"\copy accounts {direction} file {format}"));
        let mut psql = psql(&url(&server));
        psql.current_dir(&directory).args(["-c", &save, "-c", "DELETE FROM accounts", "-c", &load]);
        assert_eq!(programs::run(&mut psql), "COPY 2\nDELETE 2\nCOPY 2\n");
        assert_eq!(rows(), expected);
    }
}

/// Runs the differential tests, which start their own PostgreSQL server.
fn compare_with_postgresql(arguments: impl IntoIterator<Item = impl AsRef<std::ffi::OsStr>>) {
    let mut python = tools::venv_python(&tools::installed("pyarrow"));
    let server = Server::start();
    python.args(["-B", &format!("{DIFFERENTIAL}/run.py"), &url(&server)]).args(arguments);

    let output = python.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && report.contains(" 0 differences"), "{report}");
}

#[test]
fn corpus_matches_postgresql() {
    let files = std::fs::read_dir(format!("{DIFFERENTIAL}/corpus")).unwrap();
    compare_with_postgresql(std::collections::BTreeSet::from_iter(files.map(|file| file.unwrap().path())));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn generated_statements_match_postgresql() {
    compare_with_postgresql(["--generate", "6000"]);
}
