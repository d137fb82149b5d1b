//! Currencies, policy metadata, and the totals of metro taps.

use crate::support::{
    Server,
    cluster::Cluster,
    http,
    line::{self, MORNING_MS},
    security::{add_user_with, administer, secured, user},
};
use serde_json::{Value as Json, json};

const SCHEMA: &str = "
    CREATE TABLE orders (customer BIGINT NOT NULL, at TIMESTAMP NOT NULL, net_cents BIGINT, total DECIMAL,
        code VARCHAR(3), country VARCHAR(3) PERSONAL);
    PARTITION TABLE orders ON COLUMN customer;
    CREATE INDEX orders_of_customer ON orders (customer, at);";

fn pack(keys: &str) -> Json {
    let policy = format!(
        "policy = 'orders'
        procedure = 'Order'
        event = {{ table = 'orders', time = 'at', {keys} }}
        entities = {{ buyer = 'customer' }}
        otherwise = {{ action = 'ALLOW' }}
        rule = [{{ name = 'large', when = 'net_cents > 500', action = 'DENY' }}]"
    );

    json!({ "files": { "schema.sql": SCHEMA, "orders.toml": policy } })
}

fn get(server: &Server, name: &str, path: &str) -> (u16, Json) {
    let reply = server.request(&user(name), "GET", path, "").expect("a response");
    (reply.status, reply.json())
}

#[test]
fn currency_is_validated_and_published_with_the_policy() {
    let server = Server::with(&secured());
    add_user_with(&server, "viewer", &["DECISIONS"]);
    for (keys, error) in [
        ("currency = 'USD'", "the event has no amount"),
        ("money = 'total', currency = 'code'", "invalid currency 'code'"),
        ("money = 'total', currency = 'USD', currency_column = 'code'", "not both"),
        ("money = 'total', currency_column = 'cod'", "cod is not a column"),
        ("money = 'total', currency_column = 'at'", "must be a VARCHAR or an integer"),
        ("money = 'total', currency_column = 'country'", "must not be PERSONAL"),
    ] {
        let reply =
            server.request(&user("admin"), "POST", "/api/v1/packs/shop", &pack(keys).to_string()).unwrap();
        assert!(reply.status >= 400 && reply.body.contains(error), "{keys}: {}", reply.body);
    }

    let metadata = |name: &str| {
        let (_, overview) = get(&server, "viewer", "/api/v1/casework");
        overview["policies"]
            .as_array()
            .unwrap()
            .iter()
            .find(|policy| policy["policy"] == name)
            .unwrap()
            .clone()
    };
    let money = |name| {
        json!(["currency", "currency_column", "minor_units"].map(|key| metadata(name)["money"][key].take()))
    };

    for (keys, expected) in [
        ("money = 'total'", json!([null, null, false])),
        ("money = 'net_cents', currency = 'EUR'", json!(["EUR", null, true])),
        ("money = 'total', currency_column = 'code', minor_units = true", json!([null, "code", true])),
    ] {
        administer(&server, "POST", "/api/v1/packs/shop", &pack(keys));
        assert_eq!(money("orders"), expected, "{keys}");
    }

    assert_eq!(money("entry_fraud"), json!(["USD", null, true]));
    assert_eq!(metadata("orders")["actions"][0], json!({ "action": "DENY", "outcome": "reject" }));
    assert_eq!(metadata("orders")["rules"], json!(["large"]));
}

#[test]
fn taps_are_counted_exactly_across_a_failover() {
    let mut cluster = Cluster::start(&Default::default());
    line::load(&cluster.nodes[0]);
    line::new_card(&mut cluster.nodes[0].connect(), 7, 500);

    // The taps are accepted, fraudulent, accepted and refused. The indexer has had no time to count the
    // first.
    for (index, offset_ms) in [0, 500, 60_000, 120_000].into_iter().enumerate() {
        let leader = cluster.leader();
        let tap = [7.into(), (MORNING_MS + offset_ms).into(), 4.into(), 1.into(), 0.into()];
        line::succeed(&mut cluster.nodes[leader].connect(), "ValidateEntry", &tap);
        if index == 0 {
            cluster.fail_over();
        }
    }

    let follower = (cluster.leader() + 1) % 3;
    let totals = http::get(cluster.nodes[follower].http, "/api/v1/decisions/totals?group_by=action").unwrap();
    let rows = totals.json()["rows"].as_array().unwrap().clone();
    let rows = rows.iter().map(|row| json!([row["action"], row["count"], row["amounts"][0]["amount"]]));
    assert_eq!(json!(Vec::from_iter(rows)), json!([["ACCEPT", 2, 500], ["REFUSE", 1, 0], ["FRAUD", 1, 250]]));
}
