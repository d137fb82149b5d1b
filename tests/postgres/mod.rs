//! The PostgreSQL port: its wire protocol, and the catalog queries of the tools listed in `tools.txt`.

mod call;
mod consistency;
mod ingest;
mod interfaces;
mod prepared;
mod protocol;

use crate::support::{
    postgres::{assert_like, is_like, start},
    postgres_client::PostgresClient,
};

#[test]
fn tool_queries_return_expected_results() {
    let (_server, mut client) = start();
    let mut wrong = Vec::new();
    for case in include_str!("tools.txt").split("\n\n") {
        let (text, pattern) = case.trim_end().split_once("\n=> ").expect("each case has an expected result");
        let response = client.query(text);
        if !is_like(&response, &format!("{pattern}; Z I")) {
            wrong.push(format!("{text}\nexpected {pattern}\n   found {response:.600}"));
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    // Query every catalog view, because a row with an unknown column is detected only when the view is
    // computed.
    client.send("Q", "SELECT table_schema || '.' || table_name FROM information_schema.views\0");
    for name in client.replies().iter().filter_map(|line| line.strip_prefix("D ")) {
        assert_like(&client.query(&format!("SELECT * FROM {name}")), "T; …C SELECT …; Z I");
    }
}
