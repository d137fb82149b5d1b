//! The second database of each release. It covers the features that the shop lacks, and is stored as a
//! standalone node, as the members of a cluster, as their continuous backups, and next to a cell.
//!
//! The release's own responses to [`observe`] are stored with each database, and every later version must
//! give the same ones.

mod check;
mod generate;

use super::CREATED_S;
use crate::support::{
    Server, Settings,
    cluster::Cluster,
    faults,
    security::{Exchange, administer},
};
use serde_json::{Map, Value as Json, json};
use std::{fs, path::PathBuf};

/// The customers, who are spread over both partitions and share one device.
const CUSTOMERS: [&str; 4] = ["alice", "bob", "carol", "dave"];

/// The number of times that the generator adds data.
const ROUNDS: usize = 3;

/// The number of visits, all to one shop. It is too large for a deployment to copy them at once.
const VISITS: usize = 3_000;

/// The only release that accepted the pack `legacy`.
const FIRST_RELEASE: &str = "0.1.0";

const QUERIES: [&str; 6] = [
    "SELECT * FROM transfers ORDER BY id",
    "SELECT * FROM taps ORDER BY account, at",
    "SELECT * FROM accounts ORDER BY id",
    "SELECT * FROM journal ORDER BY account, at",
    "SELECT * FROM decided ORDER BY id",
    "SELECT COUNT(*), SUM(account), SUM(shop) FROM visits",
];

/// The fields of an explanation that describe the stored decision.
const EXPLAINED: [&str; 8] = ["id", "at", "action", "reasons", "rules", "features", "models", "shadow"];

const CELL: &str = "[cell]\nname = 'a'\nkey = 'account'\npartitioner = 'murmur2'\ntopic_partitions = 8\n\
    [[cell.map]]\nname = 'a'\nurls = ['http://127.0.0.1:1']\npartitions = '0-3'\n\
    [[cell.map]]\nname = 'b'\nurls = ['http://127.0.0.1:2']\npartitions = '4-7'\n";

fn settings(partitions: u16) -> Settings {
    Settings {
        partitions,
        keys: "compiled_schemas = false",
        sections: "[snapshot]\ninline_bytes = 0\n[limits]\ndisk_free_bytes = '1GiB'\n",
        ..faults::settings()
    }
}

fn prepare_node(settings: Settings, sections: &str) -> Server {
    let dynamic_sections = format!("[log]\nsegment_bytes = '1MiB'\n{sections}");
    Server::prepare(&Settings { dynamic_sections, ..settings })
}

fn prepare_cluster(settings: Settings, sections: &str) -> Cluster {
    Cluster::prepare(3, &Settings { dynamic_sections: sections.to_string(), ..settings })
}

/// Returns the server's working directory.
fn home(server: &Server) -> PathBuf {
    server.data_directory().parent().unwrap().to_path_buf()
}

/// Makes the next start of the servers look like a boot `minutes` after the databases were created.
fn set_boot_time(servers: &[Server], minutes: i64) {
    faults::set_start_time(&servers[0], CREATED_S + minutes * 60);

    // The offset is in whole seconds, so computing it for each member could make their clocks disagree.
    let offset = fs::read(home(&servers[0]).join("clock-offset")).unwrap();
    for server in servers {
        fs::write(home(server).join("clock-offset"), &offset).unwrap();
        faults::simulate_reboot(server);
    }
}

fn get(server: &Server, path: &str) -> Json {
    administer(server, "GET", &format!("/api/v1/{path}"), &json!({}))
}

/// Runs a statement and returns its rows.
fn sql(server: &Server, text: &str) -> Json {
    server.post_ok("/api/v1/sql", &json!({ "sql": text }))["results"][0]["rows"].take()
}

/// Returns a time in the hour before the generator runs.
fn time_of(round: usize, second: usize) -> String {
    format!("2020-01-01T12:{round:02}:{second:02}Z")
}

/// A request that adds data the first time, and returns the same response when it is repeated.
struct Request {
    path: &'static str,
    idempotency_key: Option<String>,
    body: Json,
}

impl Request {
    #[track_caller]
    fn send(&self, server: &Server) -> Json {
        let header = self.idempotency_key.as_ref().map(|key| format!("Idempotency-Key: {key}"));
        let headers = Vec::from_iter(header.as_deref());
        let line = format!("POST {}", self.path);

        let reply = Exchange::send(server, 1, &line, &headers, &self.body.to_string()).reply;
        assert_eq!(reply.status, 200, "{} {}: {}", self.path, self.body, reply.body);
        reply.json()
    }
}

fn transfer(account: &str, id: &str, at: &str, cents: i64) -> Request {
    let body = json!({ "account": account, "id": id, "at": at, "device": "shared", "cents": cents });
    Request { path: "/transfer", idempotency_key: None, body }
}

/// Returns the requests of one round. The model rejects Bob's transfers, and only the last taps are flagged.
fn requests(round: usize) -> Vec<Request> {
    let mut requests = Vec::new();
    for (number, customer) in CUSTOMERS.into_iter().enumerate() {
        let id = format!("{customer}-{round}");
        let at = time_of(round, number);
        requests.push(transfer(customer, &id, &at, if customer == "bob" { 1000 } else { 100 }));

        // `move_money` is partitioned by the payer, and also credits a payee. Release 0.1.0 lost a credit in
        // another partition, so the payer pays themselves.
        for (path, body) in [
            ("/tap", json!({ "account": customer, "at": at, "gate": number })),
            ("/api/v1/procedures/deposit", json!({ "parameters": [number, 10] })),
            ("/api/v1/procedures/move_money", json!({ "parameters": [number, number, 5] })),
            ("/api/v1/procedures/collect_fee", json!({ "parameters": [number] })),
        ] {
            requests.push(Request { path, idempotency_key: Some(id.clone()), body });
        }
    }

    // This policy call has a key as well as an ID, and spans partitions.
    let id = format!("erin-{round}");
    let request = transfer("erin", &id, &time_of(round, 10), 100);
    requests.push(Request { idempotency_key: Some(id), ..request });
    requests
}

/// Returns the responses to all retries, the explanations of their decisions, and the rows after those
/// retries.
fn observe(server: &Server) -> Json {
    let mut observed = Map::new();
    let mut decisions = vec!["imported-0".to_string(), "imported-2".to_string()];
    for round in 0..ROUNDS {
        for request in requests(round) {
            let response = request.send(server);
            decisions.extend(response["id"].as_str().map(str::to_string));
            observed.insert(format!("retry {round} {} {}", request.path, request.body), response);
        }
    }

    for id in decisions {
        let explanation = get(server, &format!("decisions/{id}"));
        observed.insert(format!("explain {id}"), select(&explanation, &EXPLAINED));
    }

    for query in QUERIES {
        observed.insert(query.to_string(), sql(server, query));
    }

    let search = "decisions?policy=transfer&rule=risky";
    let found = get(server, search);
    let decisions = found["decisions"].as_array().unwrap().iter();
    observed.insert(search.to_string(), decisions.map(|decision| decision["event"].clone()).collect());

    observed.into()
}

/// Returns the given fields of an object, omitting those that it lacks.
fn select(object: &Json, fields: &[&str]) -> Json {
    fields.iter().filter_map(|field| Some((*field, object.get(field)?.clone()))).collect()
}

/// Sends a withdrawal of 100 cents to the cell, and returns the status and the response.
fn withdraw(server: &Server, account: usize, id: &str) -> (u16, Json) {
    let reply = server.post("/withdraw", &json!({ "account": account, "id": id, "cents": 100 }));
    (reply.status, reply.json())
}

/// Sends an order to the pack `legacy`, and returns the action.
fn order(server: &Server, path: &str, id: &str, cents: i64) -> Json {
    server.post_ok(path, &json!({ "account": "alice", "id": id, "cents": cents }))["action"].take()
}
