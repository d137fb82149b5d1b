//! Parquet and Arrow, judged by pyarrow: `export`, the lake under kills and failovers; `load`, other
//! programs' files; `sql`, answers over HTTP.

mod export;
mod load;
mod sql;

use crate::support::{Settings, programs};
use serde_json::Value as Json;
use std::{path::Path, process::Command};
use tollgate::tools::client::Connection;
use tollgate_schema::value::Value;

/// A stream and a table with every type, and a replicated table.
const MAKE_SCHEMA: &str = "cat > lake.sql <<'END'
CREATE STREAM events PARTITION ON COLUMN id (id INTEGER NOT NULL, words VARCHAR(20) PERSONAL);
CREATE TABLE things (id INTEGER NOT NULL, tiny TINYINT, small SMALLINT, big BIGINT, ratio FLOAT, exact DECIMAL,
  words VARCHAR(20), octets VARBINARY(4), moment TIMESTAMP, PRIMARY KEY (id));
PARTITION TABLE things ON COLUMN id;
CREATE TABLE kinds (id INTEGER NOT NULL, PRIMARY KEY (id));
END
:";

const TWO_THINGS: &str = "INSERT INTO things (id) VALUES (2);
    INSERT INTO things VALUES (1, -127, 300, 9007199254740993, 0.5, -1.25, 'Zürich, \"HB\"', x'00FF', 1000005)";

fn settings(made: String) -> Settings {
    let keys = "schema = [\"lake.sql\"]\n";
    Settings { partitions: 2, keys, shell: MAKE_SCHEMA, made, ..Settings::default() }
}

fn sql(connection: &mut Connection, text: &str) -> Vec<Vec<Value>> {
    let answer = connection.call("@AdHoc", &[text.into()]).expect("an answer");
    assert!(answer.is_success(), "{text}: {}", answer.status_text);
    answer.into_first_table().rows
}

/// `pyarrow_files.py`, or `None` after [`programs::skip`].
fn pyarrow() -> Option<Command> {
    let directory = programs::tools().join("pyarrow");
    if !directory.join("installed").exists() {
        programs::skip("pyarrow is not installed");
        return None;
    }
    let mut command = programs::python_of(&directory);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/lake/pyarrow_files.py"));
    Some(command)
}

/// The types and rows of each place, in the order of their `id`.
fn read<const PLACES: usize>(mut pyarrow: Command, places: [String; PLACES]) -> [Json; PLACES] {
    let printed = programs::run(pyarrow.arg("read").args(places));
    let table = |line: &str| {
        let mut table: Json = serde_json::from_str(line).unwrap();
        table["rows"].as_array_mut().unwrap().sort_by_key(|row| row["id"].as_i64());
        table
    };
    printed.lines().map(table).collect::<Vec<_>>().try_into().unwrap()
}

/// Checks what pyarrow has made of [`TWO_THINGS`].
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
