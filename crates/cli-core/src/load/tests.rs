//! Tests that load CSV files into a mock server.

use super::*;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::Path,
};
use tollgate_api_volt::system_tables::{
    catalog,
    info::{ProcedureInfo, Routing},
};
use tollgate_client::{ServerAddress, testing};
use tollgate_schema::{
    codec::{
        ParamReader, RawParam,
        response::{self, Tables},
    },
    ddl,
    value::Value,
};

/// A mock server with a STATIONS table.
struct Stations {
    rows: Arc<Mutex<BTreeMap<i64, Vec<Value>>>>,
    address: ServerAddress,
}

fn stations() -> Stations {
    let rows: Arc<Mutex<BTreeMap<i64, Vec<Value>>>> = Arc::default();
    let inserted = rows.clone();
    let mut schema = tollgate_schema::catalog::Catalog::default();
    let text = "CREATE TABLE stations (station_id SMALLINT NOT NULL PRIMARY KEY, name VARCHAR(9),
                fare SMALLINT DEFAULT 250 NOT NULL);";
    ddl::extend(&mut schema, text).unwrap();

    let procedures = ["STATIONS.insert", "STATIONS.upsert"].map(|name| ProcedureInfo {
        name: name.to_string(),
        read_only: false,
        routing: Routing::Everywhere,
        params: Vec::new(),
    });

    let address = testing::serve_many(2, move |call, out| {
        if call.name == "@SystemCatalog" {
            let selector = catalog::Selector::read(call.params).unwrap();
            let answer = catalog::respond(selector, &schema, &procedures, &[]);
            response::write_success(out, call.handle, answer.tables());
            return true;
        }

        assert_eq!(call.name, "STATIONS.insert");

        let params = ParamReader::new(call.params).unwrap();
        let row: Vec<Value> =
            params.map(|param: Result<RawParam<'_>, _>| param.unwrap().to_value().unwrap()).collect();
        let id = row[0].as_integer().unwrap();

        match inserted.lock().entry(id) {
            Entry::Vacant(slot) => {
                slot.insert(row);
                response::write_success(out, call.handle, Tables::default());
            }
            Entry::Occupied(_) => {
                response::write_failure(out, call.handle, Status::GracefulFailure, "there is such a station");
            }
        }

        true
    });

    Stations { rows, address }
}

/// Loads `text`. Returns whether all rows were loaded, and the contents of the rejects file.
fn load(stations: &Stations, text: &str, change: impl FnOnce(&mut Load)) -> (Result<bool>, Option<String>) {
    let temporary = tempfile::tempdir().unwrap();
    let file = temporary.path().join("some.csv");
    std::fs::write(&file, text).unwrap();

    let rejects = temporary.path().join("rejects.csv");
    let mut load = Load {
        table: "stations".to_string(),
        file,
        server: VoltPort::at(stations.address.clone()),
        max_errors: 100,
        rejects: Some(rejects.clone()),
        skip: 0,
        header: Header::Auto,
        separator: None,
        upsert: false,
        window: 8,
    };

    change(&mut load);
    let loaded = load.load(&StopSignal::default()).map(|code| code == ExitCode::SUCCESS);
    (loaded, read(&rejects))
}

fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

#[test]
fn rows_with_a_header() {
    let stations = stations();
    let (loaded, rejects) = load(&stations, "name,station_id\nAlewife,1\n\"Davis, Sq\",2\n", |_| ());
    assert_eq!((loaded.unwrap(), rejects), (true, None));

    let rows = stations.rows.lock();
    let davis = [Value::SmallInt(2), Value::Varchar("Davis, Sq".to_string()), Value::SmallInt(250)];
    assert_eq!((rows.len(), &rows[&2][..]), (2, &davis[..]));
}

#[test]
fn failed_rows_are_reported_and_others_are_loaded() {
    let stations = stations();
    let text = "# stations\n1,Alewife,250\nx,Davis,250\n1,Again,250\n3,\"two\nlines\",250\n4,Porter,250\n5\n6,Kendall,\n";
    let (loaded, rejects) = load(&stations, text, |load| load.skip = 1);
    assert!(!loaded.unwrap(), "failed rows should cause a nonzero exit code");

    let rows = stations.rows.lock();
    assert_eq!(rows.keys().copied().collect::<Vec<_>>(), [1, 3, 4, 6]);

    let rejects = rejects.expect("the rejects file should exist");
    let mut lines: Vec<&str> = rejects.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines.len(), 3, "{rejects}");
    assert!(lines[0].starts_with("3,STATION_ID: ") && lines[0].ends_with(",x,Davis,250"), "{}", lines[0]);
    assert_eq!(lines[1], "4,GRACEFUL_FAILURE: there is such a station,1,Again,250");
    assert_eq!(lines[2], "8,\"1 fields, 3 expected\",5", "a two-line field should count as two lines");
}

#[test]
fn max_errors_stops_load() {
    let stations = stations();
    let mut text = "x,y,z\n".repeat(600);
    text.push_str("1,Alewife,250\n");

    let (loaded, rejects) = load(&stations, &text, |load| load.max_errors = 2);
    let error = loaded.unwrap_err().to_string();
    assert_eq!(error, "more than 2 rows failed (--max-errors); stopped after line 256");

    let rejected = rejects.expect("the rejects file should exist").lines().count();
    assert!((3..600).contains(&rejected), "{rejected}");
    assert!(stations.rows.lock().is_empty());
}

#[test]
fn unknown_table_error_lists_tables() {
    let (loaded, _) = load(&stations(), "1\n", |load| load.table = "moon".to_string());
    assert_eq!(loaded.unwrap_err().to_string(), "unknown table moon; available: STATIONS");
}

#[test]
fn accepts_common_csv_dialects() {
    for text in [
        "station_id;NAME\r\n1;Alewife\r\n",
        "\u{feff}name\tStation_Id\nAlewife\t1",
        "\u{feff}1|Alewife|250\n",
        "\n\nfare,name,station_id\n250,\"Alewife\",1\n\n",
    ] {
        let stations = stations();
        let (loaded, rejects) = load(&stations, text, |_| ());
        assert_eq!((loaded.unwrap(), rejects), (true, None), "{text:?}");
        let alewife = [Value::SmallInt(1), Value::Varchar("Alewife".to_string()), Value::SmallInt(250)];
        assert_eq!(stations.rows.lock()[&1], alewife, "{text:?}");
    }

    let (loaded, _) = load(&stations(), "1:Alewife:250\n", |load| load.separator = Some(b':'));
    assert!(loaded.unwrap());
}

#[test]
fn unclosed_quote_aborts_load() {
    let stations = stations();
    let text = "station_id,name\n1,Alewife\n2,\"Davis\n3,Porter\n";
    let (loaded, _) = load(&stations, text, |_| ());
    assert_eq!(
        loaded.unwrap_err().to_string(),
        "line 3, NAME: quoted field is never closed; line 3 and later lines were not loaded"
    );
    assert_eq!(stations.rows.lock().keys().copied().collect::<Vec<_>>(), [1], "earlier rows should load");
}

#[test]
fn upsert_requires_all_columns() {
    let stations = stations();
    let (loaded, _) = load(&stations, "station_id,name\n1,Alewife\n", |load| load.upsert = true);
    let error = loaded.unwrap_err().to_string();
    assert!(error.starts_with("the file is missing FARE: --upsert"), "{error}");
    assert!(stations.rows.lock().is_empty());
}

#[test]
fn rejects_file_cannot_be_the_input() {
    let (loaded, _) = load(&stations(), "x,y,z\n", |load| load.rejects = Some(load.file.clone()));
    assert!(loaded.unwrap_err().to_string().contains("--rejects"));
}

#[test]
fn parses_separator_option() {
    assert_eq!((separator(";"), separator("tab"), separator("\\t")), (Ok(b';'), Ok(b'\t'), Ok(b'\t')));
    for invalid in ["", "\"", ";;", "é"] {
        assert!(separator(invalid).is_err(), "{invalid}");
    }
}
