//! Test data for the PostgreSQL port, and pattern matching for its responses.

use super::{Server, Settings, postgres_client::PostgresClient};

const ROWS: &str = r#"
    INSERT INTO accounts VALUES (1, 'Ann', 2, -12345.067, 0.5, '2026-03-01 12:30:00.25+00', '\x00ff');
    INSERT INTO accounts (id, name) VALUES (2, E'B\to,"b"')"#;

/// Starts a server with `schema.sql` and two accounts, and connects to it.
pub(crate) fn start() -> (Server, PostgresClient) {
    let server = Server::with(&Settings { partitions: 2, ..Settings::default() });
    let mut client = PostgresClient::connect(server.postgres);
    let response = client.query(include_str!("../postgres/schema.sql"));
    assert_like(&response, "N 01000: …NUMERIC column BALANCE…; C CREATE TABLE; C PARTITION; C CREATE INDEX…");
    assert_eq!(client.query(ROWS), "C INSERT 0 1; C INSERT 0 1; Z I");
    (server, client)
}

/// Returns whether the whole response matches the pattern, in which `…` is a wildcard.
pub(crate) fn is_like(response: &str, pattern: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('…') else { return response == pattern };
    let Some(response) = response.strip_prefix(first) else { return false };
    (0..=response.len()).filter_map(|start| response.get(start..)).any(|tail| is_like(tail, rest))
}

#[track_caller]
pub(crate) fn assert_like(response: &str, pattern: &str) {
    assert!(is_like(response, pattern), "expected {pattern}\n   found {response}");
}
