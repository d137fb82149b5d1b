//! Test data for the PostgreSQL port, and pattern matching for its responses.

use super::{Server, Settings, postgres_client::PostgresClient};

const ROWS: &str = r#"
    INSERT INTO accounts VALUES (1, 'Ann', 2, -12345.067, 0.5, '2026-03-01 12:30:00.25+00', '\x00ff');
    INSERT INTO accounts (id, name) VALUES (2, E'B\to,"b"')"#;

/// Starts a server with `schema.sql` and two accounts, and connects to it.
pub(crate) fn start() -> (Server, PostgresClient) {
    let server = Server::with(&Settings { partitions: 2, ..Settings::default() });
    let mut client = PostgresClient::connect(server.postgres);
    let answer = client.ask(include_str!("../postgres/schema.sql"));
    assert!(answer.starts_with("C CREATE TABLE; C PARTITION; C CREATE INDEX"), "{answer}");
    assert_eq!(client.ask(ROWS), "C INSERT 0 1; C INSERT 0 1; Z I");
    (server, client)
}

/// Returns whether the whole response matches the pattern, in which `…` is a wildcard.
pub(crate) fn is_like(answer: &str, pattern: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('…') else { return answer == pattern };
    let Some(answer) = answer.strip_prefix(first) else { return false };
    (0..=answer.len()).filter_map(|start| answer.get(start..)).any(|tail| is_like(tail, rest))
}

#[track_caller]
pub(crate) fn assert_like(answer: &str, pattern: &str) {
    assert!(is_like(answer, pattern), "expected {pattern}\n   found {answer}");
}
