//! Runs the scripts of `tests/spark` with PySpark.

use super::tools;
use std::{path::Path, process::Command};

/// Returns a command that runs a script of `tests/spark` in `directory`. `TOLLGATE` names the executable.
fn script(name: &str, directory: &Path) -> Command {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let environment = tools::installed("spark");

    let mut python = tools::venv_python(&environment);
    python.env("PYSPARK_PYTHON", environment.join("bin/python")).env("PYTHONPATH", root.join("python"));
    python.env("TOLLGATE", env!("CARGO_BIN_EXE_tollgate")).env("SPARK_JARS", tools::installed("spark-jars"));
    python.arg(root.join("tests/spark").join(name)).current_dir(directory);
    python
}

#[test]
#[ignore = "starts a Spark cluster"]
fn jdbc_writer_with_default_settings_never_exposes_incomplete_scores() {
    let (server, directory) = crate::support::scores::start();
    let mut job = script("write_scores.py", directory.path());
    job.args([server.postgres.to_string(), server.http.to_string()]);
    assert!(crate::support::programs::run(&mut job).ends_with("done\n"));
}

fn replay(checks: &str) {
    let directory = tempfile::tempdir().unwrap();
    let output = crate::support::programs::run(script("replay.py", directory.path()).arg(checks));
    assert!(output.ends_with("done\n"), "{output}");
}

#[test]
#[ignore = "starts a Spark cluster"]
fn backtest_and_training_set_equal_one_process() {
    replay("short");
}

#[test]
#[ignore = "replays every bundled policy on a Spark cluster"]
fn bundled_policies_hot_keys_and_killed_executors_equal_one_process() {
    replay("acceptance");
}

#[test]
#[ignore = "starts a Spark cluster"]
fn delta_tables_follow_labels_erasures_restores_and_schema_changes() {
    use crate::support::{Server, Settings, programs};

    let directory = tempfile::tempdir().unwrap();
    let lake = directory.path().join("lake");
    let exports = [("shop", &lake), ("market", &directory.path().join("market"))];
    let sections = exports.map(|(pack, to)| {
        format!("[[export]]\nname = '{pack}'\nto = {to:?}\npacks = ['{pack}']\nevery_ms = 200\n")
    });
    let packs = exports.map(|(pack, _)| Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/spark").join(pack));
    let server = Server::with(&Settings {
        dynamic_sections: sections.concat(),
        packs: packs.into(),
        keys: "token_key_file = 'key'",
        shell: "echo a-key-that-is-long-enough-for-tokens >key",
        ..Settings::default()
    });

    let mut job = script("merge_lake.py", directory.path());
    programs::run(job.env("LAKE", &lake).env("TOLLGATE_URL", format!("http://{}", server.http)));
}
