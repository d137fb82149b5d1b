//! Column types in rules, files and JSON.

use crate::support::{http, server::Server};
use serde_json::{Value, json};
use std::fs;

const SCHEMA: &str = "
CREATE TABLE rides (
  id UUID NOT NULL, rider_id UUID NOT NULL, emulator BOOLEAN, fare DOUBLE PRECISION,
  at TIMESTAMPTZ NOT NULL, origin TEXT, destination TEXT, note TEXT, is_fraud BOOL
);
PARTITION TABLE rides ON COLUMN rider_id;
CREATE INDEX of_rider ON rides (rider_id, at);
CREATE TABLE riders (rider_id UUID PRIMARY KEY, trusted BOOLEAN DEFAULT FALSE);
PARTITION TABLE riders ON COLUMN rider_id;
CREATE STREAM decided PARTITION ON COLUMN rider_id (rider_id UUID NOT NULL, emulator BOOLEAN);";

const POLICY: &str = r#"
policy = "promo"
event = { table = "rides", time = "at", time_mode = "arrival", id = "id", label = "is_fraud", optional_fields = ["emulator"] }
entities.rider = { column = "rider_id", row = "riders" }
http = { path = "/v1/rides", answer = { rules = "decision.rules", emulator = "emulator" } }
lists.banned = { of = "rider_id" }
publish.stream = "decided"
rule = [
  { name = "emulated", when = "emulator && !rider.trusted", action = "DENY" },
  { name = "unknown", when = "!given(emulator)", action = "DENY" },
  { name = "switched", when = "rider.rides.last().emulator != emulator", action = "DENY" },
  { name = "fraudster", when = "rider.rides.exists(r, r.is_fraud)", action = "DENY" },
  { name = "trusted", when = "rider.trusted == true", action = "DENY" },
  { name = "banned", when = "rider_id in lists.banned", action = "DENY" },
]
otherwise.action = "ALLOW"
"#;

const RIDER: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";

fn run(server: &Server, arguments: &[&str]) -> String {
    let output =
        server.command(arguments).args(["--url", &format!("http://{}", server.http)]).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn rules_read_booleans_and_ignore_uuid_spelling() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let pack = directory.path().join("rides");
    fs::create_dir(&pack).unwrap();
    fs::write(pack.join("schema.sql"), SCHEMA).unwrap();
    fs::write(pack.join("promo.toml"), POLICY).unwrap();
    run(&server, &["rules", "deploy", pack.to_str().unwrap()]);

    let ride = |digit: &str, rider: &str, emulator: Option<bool>, rules: &[&str]| {
        let event = json!({ "id": digit.repeat(32), "rider_id": rider, "emulator": emulator });
        assert_eq!(server.post("/v1/rides", &event).json(), json!({ "rules": rules, "emulator": emulator }));
    };
    let respelled = RIDER.to_uppercase().replace('-', "");
    ride("a", RIDER, Some(true), &["emulated"]);
    ride("b", &respelled, Some(false), &["switched"]);

    // This is a retry, so it does not see the second ride.
    ride("A", &respelled, Some(true), &["emulated"]);
    server
        .post("/api/v1/packs/rides/policies/promo/labels", &json!({ "labels": [["A".repeat(32), true]] }))
        .json();
    server.post("/api/v1/procedures/riders.insert", &json!({ "parameters": [respelled, true] })).json();
    server.post("/api/v1/lists/banned", &json!({ "put": [{ "entry": respelled }] })).json();
    ride("c", RIDER, None, &["unknown", "fraudster", "trusted", "banned"]);

    let get = |path: &str| http::get(server.http, path).unwrap().json();
    let selected =
        server.post("/api/v1/procedures/riders.select", &json!({ "parameters": [respelled] })).json();
    assert_eq!(selected["results"][0]["rows"], json!([[RIDER, true]]), "{selected}");
    let mut pages = (0..server.partitions)
        .map(|partition| get(&format!("/api/v1/streams/decided?partition={partition}")));
    assert!(pages.any(|page| page["rows"][0]["values"] == json!({ "RIDER_ID": RIDER, "EMULATOR": true })));
}

#[test]
fn files_round_trip_across_restart() {
    let mut server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let csv_path = directory.path().join("in.csv");
    let csv = csv_path.to_str().unwrap();
    let parquet_path = directory.path().join("out.parquet");
    let parquet = parquet_path.to_str().unwrap();

    run(&server, &["sql", SCHEMA]);
    fs::write(csv, format!("rider_id,trusted\n{},True\n", RIDER.to_uppercase())).unwrap();
    run(&server, &["load", "riders", csv]);

    run(&server, &["sql", "SELECT * FROM riders", "--output", parquet]);
    run(&server, &["sql", "DELETE FROM riders"]);
    run(&server, &["load", "riders", parquet]);

    server.kill();
    server.restart();
    run(&server, &["sql", "SELECT * FROM riders WHERE trusted", "--output", csv]);
    assert_eq!(fs::read_to_string(csv).unwrap(), format!("rider_id,trusted\n{RIDER},true\n"));
}

/// Each column type with a value in PostgreSQL's input format.
const SAMPLES: &[(&str, &str)] = &[
    ("boolean", "true"),
    ("tinyint", "-127"),
    ("smallint", "300"),
    ("integer", "70000"),
    ("bigint", "9007199254740993"),
    ("real", "0.1"),
    ("float", "0.1"),
    ("numeric", "12345678901234567890.000000000001"),
    ("numeric(4, 2)", "1.50"),
    ("text", "00FF"),
    ("bytea", "\\x00ff"),
    ("uuid", RIDER),
    ("date", "2024-03-05"),
    ("date", "0044-03-15 BC"),
    ("time", "10:30:00.5"),
    ("time", "24:00:00"),
    ("timestamp", "2024-03-05 10:30:00.000001"),
    ("timestamptz", "1970-01-01 00:00:01"),
    ("jsonb", "{\"a\": [1, 2]}"),
];

/// Creates the table `samples`, with the columns `c0`, `c1` and so on, and one row.
fn create_samples(server: &Server) {
    let columns = SAMPLES.iter().enumerate().map(|(position, (name, _))| format!("c{position} {name}"));
    run(server, &["sql", &format!("CREATE TABLE samples ({})", Vec::from_iter(columns).join(", "))]);

    let values: Vec<_> = SAMPLES.iter().map(|(_, text)| format!("'{text}'")).collect();
    run(server, &["sql", &format!("INSERT INTO samples VALUES ({})", values.join(", "))]);
}

fn rows(server: &Server, sql: &str, parameters: Value) -> Value {
    let response = server.post("/api/v1/sql", &json!({ "sql": sql, "parameters": parameters })).json();
    assert_eq!(response["status"], "ok", "{sql}: {response}");
    response["results"][0]["rows"].clone()
}

#[test]
fn json_results_round_trip_as_parameters() {
    let server = Server::start();
    create_samples(&server);
    let original = rows(&server, "SELECT * FROM samples", json!([]));

    for (position, value) in original[0].as_array().unwrap().iter().enumerate() {
        let sql = format!(
            "SELECT c = $1, c IN ($1), c = ANY($2), c = COALESCE($1, c) FROM (SELECT c{position} AS c FROM samples) s"
        );
        assert_eq!(rows(&server, &sql, json!([value, [value]])), json!([[true, true, true, true]]), "{sql}");
    }

    let placeholders = ["?"; SAMPLES.len()].join(", ");
    for source in [format!("VALUES ({placeholders})"), format!("SELECT {placeholders} FROM samples LIMIT 1")]
    {
        let sql = format!("INSERT INTO samples {source} RETURNING *");
        assert_eq!(rows(&server, &sql, original[0].clone()), original);
    }

    for float in [-0.0, 0.999_999_999_999_999_9, 51.248_178_375_505_404] {
        assert_eq!(rows(&server, "SELECT ?::float::text", json!([float]))[0][0], format!("{float}"));
    }

    for (sql, invalid) in [("SELECT ?::bytea", json!("text")), ("SELECT ?::date", json!(20_240_305))] {
        let response = server.post("/api/v1/sql", &json!({ "sql": sql, "parameters": [invalid] })).json();
        assert_ne!(response["status"], "ok", "{sql}");
    }
}

#[test]
fn shell_exports_round_trip_through_load() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    create_samples(&server);
    let original = rows(&server, "SELECT * FROM samples", json!([]));

    for name in ["samples.csv", "samples.parquet"] {
        let path = directory.path().join(name);
        let path = path.to_str().unwrap();
        run(&server, &["sql", "SELECT * FROM samples", "--output", path]);
        run(&server, &["sql", "DELETE FROM samples"]);
        run(&server, &["load", "samples", path]);

        assert_eq!(rows(&server, "SELECT * FROM samples", json!([])), original, "{name}");
    }
}

#[test]
fn view_cannot_be_built_over_non_finite_terms() {
    let server = Server::start();
    let create_view = "CREATE VIEW totals AS SELECT COUNT(*) AS n, SUM(term) AS total FROM terms";
    run(&server, &["sql", "CREATE TABLE terms (term FLOAT)"]);

    for term in ["NaN", "Infinity"] {
        run(&server, &["sql", &format!("INSERT INTO terms VALUES (1), ('{term}'), (2)")]);
        let response = server.post("/api/v1/sql", &json!({ "sql": create_view })).json();
        assert!(response.to_string().contains("SUM in view TOTALS would overflow"), "{response}");

        run(&server, &["sql", "DELETE FROM terms"]);
    }

    run(&server, &["sql", create_view]);
}

#[test]
fn csv_preserves_empty_strings_nulls_and_non_finite_numbers() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("edges.csv");
    let path = path.to_str().unwrap();
    run(&server, &["sql", "CREATE TABLE edges (note TEXT, ratio FLOAT)"]);
    run(&server, &["sql", "INSERT INTO edges VALUES ('', 'NaN'), (NULL, 'Infinity'), ('a', NULL)"]);

    for query in ["SELECT * FROM edges ORDER BY note", "SELECT note FROM edges ORDER BY note"] {
        let original = rows(&server, query, json!([]));
        run(&server, &["sql", query, "--output", path]);
        run(&server, &["sql", "DELETE FROM edges"]);
        run(&server, &["load", "edges", path]);

        assert_eq!(rows(&server, query, json!([])), original, "{query}");
    }
}

#[test]
fn only_the_voltdb_protocols_read_the_csv_marker_as_null() {
    use tollgate_schema::value::Value;

    let server = Server::start();
    server.volt_sql("CREATE TABLE marks (id INTEGER NOT NULL, note VARCHAR(9), at TIMESTAMP, cents BIGINT)");

    let row = ["1", r"\N", r"\N", r"\N"].map(Value::from);
    assert!(server.connect().call("MARKS.insert", &row).unwrap().is_success());

    let form = r#"Procedure=MARKS.insert&Parameters=[2,"\\N","\\N","\\N"]"#;
    crate::support::http::post(server.http, "/api/2.0/", "application/x-www-form-urlencoded", form).unwrap();

    let insert = |row| server.post("/api/v1/procedures/MARKS.insert", &json!({ "parameters": row })).status;
    assert_eq!(insert(json!([3, r"\N", null, null])), 200);
    assert_eq!(insert(json!([4, "", null, r"\N"])), 422);

    let count = |condition| server.volt_sql(&format!("SELECT COUNT(*) FROM marks WHERE {condition}"));
    assert_eq!(count("note IS NULL AND at IS NULL AND cents IS NULL"), Some(Value::BigInt(2)));
    assert_eq!(count("id = 3 AND CHAR_LENGTH(note) = 2"), Some(Value::BigInt(1)));
}
