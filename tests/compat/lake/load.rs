//! Tests `tollgate load` with Parquet files written by pyarrow.

use super::*;
use crate::support::{Server, ad_hoc};
use tollgate_schema::value::{Decimal, timestamp::parse_timestamp};

#[test]
fn loads_third_party_parquet_files() {
    let mut pyarrow = pyarrow();
    let server = Server::with(&settings(String::new()));
    let directory = tempfile::tempdir().unwrap();
    programs::run(pyarrow.arg("write").arg(directory.path()));

    let load = |name: &str, code| {
        let mut command = server.command(&["load", "things", "--volt-address", &server.volt.to_string()]);
        let output = command.arg(directory.path().join(name)).output().unwrap();
        assert_eq!(output.status.code(), Some(code));
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    let timestamp = Value::Timestamp(parse_timestamp("2026-03-01 12:00:00.000005").unwrap());
    let first =
        vec![Value::Integer(1), "".into(), Value::TinyInt(1), Decimal::new(-125, 2).into(), timestamp];
    let second = [vec![Value::Integer(2)], vec![Value::Null; 4]].concat();
    let mut connection = server.connect();

    for name in ["snappy.parquet", "zstd.parquet", "gzip.parquet", "lz4.parquet", "brotli.parquet"] {
        let printed = load(name, 1);
        assert!(
            printed.contains("2 rows loaded") && printed.contains("ID: 4294967295 is out of"),
            "{printed}"
        );

        let rows =
            ad_hoc::rows(&mut connection, "SELECT id, words, tiny, exact, moment FROM things ORDER BY id");
        assert_eq!(rows, [first.clone(), second.clone()], "{name}");
        ad_hoc::rows(&mut connection, "DELETE FROM things");
    }

    load("special.parquet", 0);
    let distant = Value::Timestamp(parse_timestamp("9999-12-31 00:00:00").unwrap());
    let rows = ad_hoc::rows(&mut connection, "SELECT words, moment FROM things");
    assert_eq!(rows, [["00010203-0405-0607-0809-0a0b0c0d0e0f".into(), distant]]);
    assert!(load("nested.parquet", 1).contains("column id: nested columns are not supported"));
    assert!(load("corrupt.parquet", 1).contains("checksum"));
}
