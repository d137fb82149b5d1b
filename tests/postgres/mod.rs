//! The PostgreSQL port: its wire protocol, and the catalog queries of the tools listed in `tools.txt`.

mod protocol;

use crate::support::{
    postgres::{assert_like, is_like, start},
    postgres_client::PostgresClient,
};

#[test]
fn the_queries_of_tools_are_answered() {
    let (_server, mut client) = start();
    let mut wrong = Vec::new();
    for case in include_str!("tools.txt").split("\n\n") {
        let (text, pattern) = case.trim_end().split_once("\n=> ").expect("a case has its answer");
        let answer = client.ask(text);
        if !is_like(&answer, &format!("{pattern}; Z I")) {
            wrong.push(format!("{text}\nexpected {pattern}\n   found {answer:.600}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    // A row that names a column which its table lacks shows only when the table is computed.
    client.send("Q", "SELECT table_schema || '.' || table_name FROM information_schema.views\0");
    for name in client.replies().iter().filter_map(|line| line.strip_prefix("D ")) {
        assert_like(&client.ask(&format!("SELECT * FROM {name}")), "T; …C SELECT …; Z I");
    }
}
