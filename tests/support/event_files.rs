//! Event files in requests.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value as Json, json};

/// Converts the `columns` and `rows` of an import request to a request with a CSV file.
pub(crate) fn as_file(import: &Json) -> Json {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in [&import["columns"]].into_iter().chain(import["rows"].as_array().unwrap()) {
        writer.write_record(row.as_array().unwrap().iter().map(|text| text.as_str().unwrap())).unwrap();
    }

    json!({ "data": STANDARD.encode(writer.into_inner().unwrap()) })
}
