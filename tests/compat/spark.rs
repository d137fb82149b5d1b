//! Runs the scripts of `tests/spark` with PySpark.

use super::tools;
use std::{path::Path, process::Command};

/// Returns a command that runs a script of `tests/spark` in `directory`. `TOLLGATE` names the executable.
#[allow(dead_code)]
fn script(name: &str, directory: &Path) -> Command {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let environment = tools::installed("spark");

    let mut python = tools::venv_python(&environment);
    python.env("PYSPARK_PYTHON", environment.join("bin/python")).env("PYTHONPATH", root.join("python"));
    python.env("TOLLGATE", env!("CARGO_BIN_EXE_tollgate")).env("SPARK_JARS", tools::installed("spark-jars"));
    python.arg(root.join("tests/spark").join(name)).current_dir(directory);
    python
}
