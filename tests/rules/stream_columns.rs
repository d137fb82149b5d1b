//! A stream that gains columns while it is exported to Parquet.

use super::write_pack;
use crate::support::{Server, Settings, lake::files_in, programs, stream, wait};
use serde_json::json;
use std::fs::{self, File};
use tollgate_formats::columnar::ParquetReader;

const SCHEMA: &str = "
CREATE TABLE pays (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, country VARCHAR(2));
PARTITION TABLE pays ON COLUMN id;
CREATE INDEX pays_by_id ON pays (id, at);
CREATE STREAM decided PARTITION ON COLUMN id (id INTEGER NOT NULL);";

const POLICY: &str = r#"
policy = "pay"
event = { table = "pays", time = "at", time_mode = "arrival" }
entities = { payer = "id" }
http = { path = "/pay" }
publish = { stream = "decided" }
otherwise = { action = "APPROVE" }
"#;

#[test]
fn deployment_adds_a_column_and_every_row_is_exported_once() {
    let directory = tempfile::tempdir().unwrap();
    let pack = write_pack(directory.path(), "shop", &[("schema.sql", SCHEMA), ("pay.toml", POLICY)]);
    let lake = directory.path().join("lake");
    fs::create_dir(&lake).unwrap();
    let export = format!("[[export]]\nname = 'lake'\nto = {lake:?}\nstreams = ['decided']\nevery_ms = 20\n");
    let settings = Settings { packs: vec![pack.clone()], dynamic_sections: export, ..Settings::default() };
    let server = Server::with(&settings);

    // The last deployment omits the column again, which must not drop it.
    let extended = SCHEMA.replace("(id INTEGER NOT NULL);", "(id INTEGER NOT NULL, country VARCHAR(2));");
    for (id, schema) in [SCHEMA, &extended, SCHEMA].iter().enumerate() {
        fs::write(pack.join("schema.sql"), schema).unwrap();
        programs::run(server.command(&["rules", "deploy", "--url", &server.http.to_string()]).arg(&pack));
        server.post_ok("/pay", &json!({ "id": id, "country": "AT" }));
    }
    assert!(stream::rows(&server, "decided").iter().all(|row| row.len() == 2));

    let exported = || {
        let mut rows = Vec::new();
        for file in files_in(&lake).iter().filter(|file| file.extension().is_some_and(|end| end == "parquet"))
        {
            let reader = ParquetReader::open(File::open(file).unwrap()).unwrap();
            let country = reader.columns().iter().position(|(name, _)| name == "country");
            let rows_of_file = reader.map(Result::unwrap);
            rows.extend(rows_of_file.map(|row| {
                (row[0].as_integer().unwrap(), country.is_some_and(|column| row[column] == "AT".into()))
            }));
        }

        rows.sort();
        rows
    };
    let rows = wait::until_matches(exported, |rows| rows.len() >= 3);
    assert_eq!(rows, Some(vec![(0, false), (1, true), (2, true)]));
}
