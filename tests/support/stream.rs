//! Reads streams over HTTP and checks that the offsets in each partition start at 0 and have no gaps.

use super::{Server, http};
use serde_json::{Map, Value};

const PAGE_ROWS: usize = 500;

/// Returns all rows of a stream in partition order, as maps from column name to value.
pub(crate) fn rows(server: &Server, stream: &str) -> Vec<Map<String, Value>> {
    (0..server.partitions).flat_map(|partition| partition_rows(server, stream, partition)).collect()
}

fn partition_rows(server: &Server, stream: &str, partition: u16) -> Vec<Map<String, Value>> {
    let mut rows = Vec::new();
    loop {
        let offset = rows.len();
        let query = format!("partition={partition}&offset={offset}&limit={PAGE_ROWS}");
        let page = http::get(server.http, &format!("/api/v1/streams/{stream}?{query}")).expect("a response");
        assert_eq!(page.status, 200, "{stream}: {}", page.body);

        let mut page = page.json();
        let Value::Array(found) = page["rows"].take() else { panic!("no rows in {page}") };
        if found.is_empty() {
            return rows;
        }

        for mut row in found {
            assert_eq!(row["offset"], rows.len(), "{stream} has a gap in partition {partition}");
            let Value::Object(values) = row["values"].take() else { panic!("no values in {row}") };
            rows.push(values);
        }
    }
}
