//! Verifies Parquet and Arrow support against pyarrow: exports, `tollgate load`, and SQL results over HTTP.

mod export;
mod load;
mod sql;

use crate::compat::tools;
use crate::support::{lake::*, programs};
use serde_json::Value as Json;
use std::{path::Path, process::Command};
use tollgate_schema::value::Value;

const TWO_THINGS: &str = "INSERT INTO things (id) VALUES (2);
    INSERT INTO things VALUES (1, -127, 300, 9007199254740993, 0.5, -1.25, 'Zürich, \"HB\"', x'00FF', 1000005)";

/// Returns a command that runs `pyarrow_files.py`.
fn pyarrow() -> Command {
    let mut command = tools::venv_python(&tools::installed("pyarrow"));
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/lake/pyarrow_files.py"));
    command
}

/// Returns the column types and the rows, sorted by `id`, of the data at each location.
fn read<const N: usize>(mut pyarrow: Command, locations: [String; N]) -> [Json; N] {
    let printed = programs::run(pyarrow.arg("read").args(locations));
    let table = |line: &str| {
        let mut table: Json = serde_json::from_str(line).unwrap();
        table["rows"].as_array_mut().unwrap().sort_by_key(|row| row["id"].as_i64());
        table
    };
    printed.lines().map(table).collect::<Vec<_>>().try_into().unwrap()
}

/// Asserts that `table`, as read by pyarrow, contains the rows of `TWO_THINGS`.
#[track_caller]
fn check_things(table: &Json) {
    let expected: [(&str, &str, Json); 8] = [
        ("tiny", "int8", (-127).into()),
        ("small", "int16", 300.into()),
        ("big", "int64", 9_007_199_254_740_993_i64.into()),
        ("ratio", "double", 0.5.into()),
        ("exact", "decimal128(38, 12)", "-1.250000000000".into()),
        ("words", "string", "Zürich, \"HB\"".into()),
        ("octets", "binary", "00ff".into()),
        ("moment", "timestamp[us, tz=UTC]", 1_000_005.into()),
    ];
    assert_eq!((&table["types"]["id"], table["rows"].as_array().unwrap().len()), (&"int32".into(), 2));

    for (name, type_name, value) in expected {
        let found = [&table["types"][name], &table["rows"][0][name], &table["rows"][1][name]];
        assert_eq!(found, [&type_name.into(), &value, &Json::Null], "{name} in {table}");
    }
}
