//! PostgreSQL's port: its protocol message by message, and unmodified clients.

mod clients;
mod protocol;

use crate::support::{Server, Settings, postgres_client::PostgresClient};

const ROWS: &str = r#"
    INSERT INTO accounts VALUES (1, 'Ann', 2, -12345.067, 0.5, '2026-03-01 12:30:00.25+00', '\x00ff');
    INSERT INTO accounts (id, name) VALUES (2, E'B\to,"b"')"#;

/// A server with `schema.sql` and two accounts beside the metro, and a client of it.
fn start() -> (Server, PostgresClient) {
    let server = Server::with(&Settings { partitions: 2, ..Settings::default() });
    let mut client = PostgresClient::connect(server.postgres);
    let answer = client.ask(include_str!("schema.sql"));
    assert!(answer.starts_with("C CREATE TABLE; C PARTITION; C CREATE INDEX"), "{answer}");
    assert_eq!(client.ask(ROWS), "C INSERT 0 1; C INSERT 0 1; Z I");
    (server, client)
}

/// Whether the answer has all parts of the pattern in their order, from its start to its end. `…` stands for
/// anything.
fn is_like(answer: &str, pattern: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('…') else { return answer == pattern };
    let Some(answer) = answer.strip_prefix(first) else { return false };
    (0..=answer.len()).filter_map(|start| answer.get(start..)).any(|tail| is_like(tail, rest))
}

#[track_caller]
fn assert_like(answer: &str, pattern: &str) {
    assert!(is_like(answer, pattern), "expected {pattern}\n   found {answer}");
}
