//! Tests that limits hold under concurrent payments over HTTP and the VoltDB protocol. Reading the history
//! and recording the decision form one transaction, even across partitions.

use super::write_pack;
use crate::support::{Server, Settings, http::PersistentConnection, wait};
use serde_json::json;
use std::{
    sync::{Barrier, mpsc},
    thread,
};
use tollgate_client::{CallResponse, Pipeline, Reply};

const SCHEMA: &str = "
CREATE TABLE payments (
  user_id         VARCHAR(32 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  payment_id      BIGINT             NOT NULL,
  device_id       VARCHAR(32 BYTES)  NOT NULL,
  action          VARCHAR(8 BYTES)   NOT NULL
);
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
CREATE INDEX payments_of_device ON payments (device_id, at);
";

/// Returns a payment policy with a single rule.
fn policy(procedure: &str, entities: &str, path: &str, [when, action, otherwise]: [&str; 3]) -> String {
    format!(
        r#"
policy = "limit"
procedure = "{procedure}"
event = {{ table = "payments", time = "at", id = "payment_id" }}
entities = {{ {entities} }}
otherwise = {{ action = "{otherwise}" }}

[http]
path = "{path}"
body = {{ user_id = "user_id", payment_id = "payment_id", device_id = "device_id" }}

[[rule]]
name = "limit"
when = '{when}'
action = "{action}"
"#
    )
}

/// Starts a server with `policy`.
fn start(policy: &str) -> Server {
    let directory = tempfile::tempdir().expect("a directory");
    let packs =
        vec![write_pack(directory.path(), "limits", &[("schema.sql", SCHEMA), ("limit.toml", policy)])];
    Server::with(&Settings { packs, ..Settings::default() })
}

#[derive(Clone)]
struct Payment {
    user: String,
    id: i64,
    device: String,
}

/// Sends the payments concurrently, half over HTTP and half over the VoltDB protocol. Returns the actions.
fn pay(server: &Server, path: &str, procedure: &str, payments: &[Payment]) -> Vec<String> {
    const CONNECTIONS: usize = 20;

    let barrier = Barrier::new(2 * CONNECTIONS);
    let share = payments.len().div_ceil(2 * CONNECTIONS);
    assert_eq!(payments.len().div_ceil(share), 2 * CONNECTIONS, "each connection has payments");

    thread::scope(|scope| {
        let callers = payments.chunks(share).enumerate().map(|(number, payments)| {
            let barrier = &barrier;
            scope.spawn(move || match number % 2 {
                0 => pay_over_http(server, path, payments, barrier),
                _ => pay_over_volt(server, procedure, payments, barrier),
            })
        });

        let callers: Vec<_> = callers.collect();
        callers.into_iter().flat_map(|caller| caller.join().expect("all requests succeed")).collect()
    })
}

fn pay_over_http(server: &Server, path: &str, payments: &[Payment], barrier: &Barrier) -> Vec<String> {
    let mut connection = PersistentConnection::open(server.http).expect("a connection");
    barrier.wait();
    for Payment { user, id, device } in payments {
        let body = json!({ "user_id": user, "payment_id": id, "device_id": device });
        connection.send(path, &body.to_string()).expect("the request is sent");
    }

    let responses = payments.iter().map(|_| {
        let reply = connection.receive().expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.body);
        reply.json()["action"].as_str().expect("an action").to_string()
    });
    responses.collect()
}

fn pay_over_volt(server: &Server, procedure: &str, payments: &[Payment], barrier: &Barrier) -> Vec<String> {
    let (sender, responses) = mpsc::channel();
    let on_reply = move |(), reply: Reply<'_>| {
        let response =
            reply.response.map(|response| CallResponse::decode(&response).expect("a valid response"));
        sender.send(response).expect("the receiver is alive");
    };

    let mut pipeline = Pipeline::open(&server.volt.into(), 1000, on_reply).expect("a connection");
    barrier.wait();
    for Payment { user, id, device } in payments {
        let called = pipeline.call(procedure, (), wait::now(), |parameters| {
            parameters.put_str(user).put_i64(*id).put_str(device);
        });
        called.expect("the request is sent");
    }

    pipeline.finish(wait::TIMEOUT).expect("all calls complete");
    let actions = responses.iter().map(|response| {
        let response = response.expect("a response");
        assert!(response.is_success(), "{}", response.status_text);
        let table = response.into_first_table();
        table.text(&table.rows[0], "action").expect("an action").to_string()
    });

    actions.collect()
}

fn count(actions: &[String], wanted: &str) -> usize {
    actions.iter().filter(|action| *action == wanted).count()
}

#[test]
fn exactly_ten_of_a_thousand_concurrent_payments_pass() {
    let ten_an_hour = r#"user.payments.within("1h").filter(p, p.action == "PASS").size() >= 10"#;
    let server = start(&policy("Pay", r#"user = "user_id""#, "/pay", [ten_an_hour, "REFUSE", "PASS"]));
    for user in 0..3_i64 {
        let payment =
            |id| Payment { user: format!("u{user}"), id: user * 1000 + id, device: "d1".to_string() };
        let payments: Vec<Payment> = (0..1000).map(payment).collect();
        let actions = pay(&server, "/pay", "Pay", &payments);
        assert_eq!((count(&actions, "PASS"), count(&actions, "REFUSE")), (10, 990));
    }
}

#[test]
fn shared_device_is_new_for_exactly_one_concurrent_user() {
    let entities = r#"user = "user_id", device = { column = "device_id", read = "strict" }"#;
    let is_known = r#"device.payments.within("1d").size() > 0"#;
    let policy = policy("PayByDevice", entities, "/pay-by-device", [is_known, "KNOWN", "FIRST"]);
    let server = start(&policy);

    for device in 0..5_i64 {
        let payment = |user| Payment {
            user: format!("u{user}"),
            id: device * 1000 + user,
            device: format!("d{device}"),
        };

        let payments: Vec<Payment> = (0..200).map(payment).collect();
        let actions = pay(&server, "/pay-by-device", "PayByDevice", &payments);
        assert_eq!((count(&actions, "FIRST"), count(&actions, "KNOWN")), (1, 199));
    }
}
