//! SQL results over HTTP in the Arrow and Parquet formats.

use super::*;
use crate::support::{Server, ad_hoc};
use serde_json::json;

#[test]
fn pyarrow_reads_query_results() {
    let server = Server::with(&settings(String::new()));
    ad_hoc::rows(&mut server.connect(), TWO_THINGS);
    let pyarrow = pyarrow();
    let directory = tempfile::tempdir().unwrap();
    let download = |name: &str, text: &str| {
        let path = format!("/api/v1/sql?format={}", name.rsplit('.').next().unwrap());
        let body = json!({ "sql": text }).to_string();
        let address = server.http.into();
        let credentials = &server.credentials;
        let response =
            tollgate_client::http::request(&address, credentials, "POST", &path, body.as_bytes()).unwrap();
        assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));

        std::fs::write(directory.path().join(name), response.body).unwrap();
        directory.path().join(name).display().to_string()
    };

    let things = "SELECT *, id = 1 AS is_first, CAST(moment AS DATE) AS on_day FROM things";
    let files = [
        download("things.arrow", things),
        download("things.parquet", things),
        download("none.arrow", "SELECT id FROM things WHERE id = 9"),
    ];

    let [arrow, parquet, none] = read(pyarrow, files);
    check_things(&arrow);
    assert_eq!(arrow, parquet);

    let derived = [0, 1].map(|row| json!([arrow["rows"][row]["is_first"], arrow["rows"][row]["on_day"]]));
    assert_eq!(derived, [json!([true, "1970-01-01"]), json!([false, null])]);
    assert_eq!(none, json!({ "types": { "id": "int32" }, "rows": [] }));
}
