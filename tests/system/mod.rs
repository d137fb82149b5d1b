//! System procedures and ad hoc SQL of a running node, over its Volt port.

mod batch_calls;
mod catalog;
mod operations;
pub(crate) mod raw;
mod schemas;
mod sql;
mod sql_procedures;
mod statistics;

use crate::support::node::config;
use raw::RawConnection;
use std::sync::Arc;
use tollgate::server::Node;
use tollgate_client::{CallResponse, Connection};
use tollgate_config::Config;
use tollgate_procedures::{Abort, Procedure, Tx};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::Registry;
use tollgate_schema::{codec::ParamWriter, value::Value};
use tollgate_storage::typed::Access as _;

const DDL: &str = "
    CREATE TABLE cards (
        card_id INTEGER NOT NULL, name VARCHAR(20), cents INTEGER DEFAULT 0 NOT NULL, since TIMESTAMP DEFAULT NOW,
        PRIMARY KEY (card_id)
    );
    PARTITION TABLE cards ON COLUMN card_id;
    CREATE TABLE stations (station_id INTEGER NOT NULL, name VARCHAR(20), PRIMARY KEY (station_id));
    CREATE TABLE words (word VARCHAR(20) NOT NULL, PRIMARY KEY (word));
    PARTITION TABLE words ON COLUMN word;
    CREATE TABLE passing (id INTEGER NOT NULL, at TIMESTAMP, PRIMARY KEY (id))
        USING TTL 1 MINUTES ON COLUMN at MAX_FREQUENCY 20;
    PARTITION TABLE passing ON COLUMN id;
    CREATE STREAM news (text VARCHAR(20) NOT NULL);
    CREATE VIEW by_name (name, cards, cents) AS SELECT name, COUNT(*), SUM(cents) FROM cards GROUP BY name;";

/// Returns the number of words in the partition, multiplied by `times`.
fn words_here(tx: &mut Tx<'_>, times: i32) -> Result<i64, Abort> {
    let words = tx.store().catalog().find("words").expect("the table exists");
    Ok(tx.store().count(words) as i64 * i64::from(times))
}

/// An in-process node with a temporary data directory, and a connection to it.
struct Server {
    node: Option<Node>,
    connection: Connection,
    _directory: tempfile::TempDir,
}

impl Server {
    fn start() -> Server {
        let procedures = [Procedure::directed("WordsHere", ["times"], words_here)];
        Server::with(Registry::new().schema("test", DDL, procedures).expect("the schema is valid"))
    }

    fn with(registry: Registry) -> Server {
        let directory = tempfile::tempdir().expect("a directory for a test");
        let mut config = config(&directory.path().join("data"), Config::default().partitions);
        config.executors = 2;

        let node = Node::start(config, Arc::new(registry)).expect("the node starts");
        let connection = open(&node);
        Server { node: Some(node), connection, _directory: directory }
    }

    fn connect(&self) -> Connection {
        open(self.node.as_ref().expect("the node is running"))
    }

    fn call(&mut self, procedure: &str, parameters: &[Value]) -> CallResponse {
        self.connection.call(procedure, parameters).expect("the server responds")
    }

    fn call_strings(&mut self, procedure: &str, parameters: &[&str]) -> CallResponse {
        let values: Vec<_> = parameters.iter().map(|text| Value::Varchar((*text).to_string())).collect();
        self.call(procedure, &values)
    }

    /// Runs ad hoc SQL with a query timeout and renders the response.
    fn sql_within(&mut self, text: &str, timeout_ms: i32) -> String {
        let node = self.node.as_ref().expect("the node is running");
        let mut params = Vec::new();
        let mut writer = ParamWriter::new(&mut params);
        writer.put_str(text);
        writer.finish();

        let call = Invocation { query_timeout_ms: Some(timeout_ms), ..Invocation::new("@AdHoc", 1, &params) };
        render(&RawConnection::open(node.volt_address).call(&call))
    }

    /// Runs ad hoc SQL and renders the response.
    fn sql(&mut self, text: &str) -> String {
        let response = self.call_strings("@AdHoc", &[text]);
        render(&response)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop();
        }
    }
}

fn open(node: &Node) -> Connection {
    let server = node.volt_address.to_string().parse().expect("an address");
    Connection::open(&server).expect("the server accepts connections")
}

/// Renders a failure as its status and message, and each result table as a header line followed by its rows.
fn render(response: &CallResponse) -> String {
    if !response.is_success() {
        return format!("{}: {}\n", response.status.name(), response.status_text);
    }

    let mut out = String::new();
    for table in &response.tables {
        let names: Vec<_> = table.columns.iter().map(|(name, _)| name.as_str()).collect();
        out += &format!("{}\n", names.join(" | "));
        for row in &table.rows {
            let cells: Vec<_> = row.iter().map(ToString::to_string).collect();
            out += &format!("  {}\n", cells.join(" | "));
        }
    }

    out
}
