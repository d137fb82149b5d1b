//! Currencies, policy metadata, and the totals of metro taps by station.

use crate::support::{
    Server,
    cluster::Cluster,
    line::{self, MORNING_MS},
    security::{add_user_with, administer, secured, user},
};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use tollgate_rules::model::iso;

const SCHEMA: &str = "
    CREATE TABLE orders (customer BIGINT NOT NULL, at TIMESTAMP NOT NULL, net_cents BIGINT, total DECIMAL,
        code VARCHAR(3), country VARCHAR(3) PERSONAL);
    PARTITION TABLE orders ON COLUMN customer;
    CREATE INDEX orders_of_customer ON orders (customer, at);";

const ACTIVITY: &str = "/api/v1/decisions/activity?policy=entry_fraud";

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

fn sql(server: &Server, text: &str) {
    administer(server, "POST", "/api/v1/sql", &json!({ "sql": text }));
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

type Totals = BTreeMap<[String; 3], (i64, i64)>;

/// Adds up all parts of a range. Also returns the number of requests.
fn count(server: &Server, from_us: i64, to_us: i64, interval_s: i64) -> (Totals, usize) {
    let mut totals = Totals::new();
    let mut to = iso(to_us);
    let mut requests = 0;
    loop {
        let path = format!("{ACTIVITY}&from={}&to={to}&interval_s={interval_s}", iso(from_us));
        let (status, part) = get(server, "admin", &path);
        assert_eq!(status, 200, "{part}");

        for row in part["totals"].as_array().unwrap() {
            let key = ["at", "source", "outcome"].map(|name| row[name].as_str().unwrap().to_string());
            let total = totals.entry(key).or_default();
            total.0 += row["count"].as_i64().unwrap();
            total.1 += row["amount"].as_i64().unwrap();
        }

        to = part["from"].as_str().unwrap().to_string();
        requests += 1;
        if part["partial"] == false {
            return (totals, requests);
        }
    }
}

#[test]
fn taps_are_counted_exactly_across_steps_and_partial_responses() {
    let server = Server::with(&secured());
    // Many sources make the steps short.
    let stations: Vec<_> = (0..40).map(|id| format!("({id}, 'S{id}', 250, 1)")).collect();
    sql(&server, &format!("INSERT INTO stations VALUES {}", stations.join(", ")));

    let range = MORNING_MS * 1000 + 1_400_000..MORNING_MS * 1000 + 1_900_500_000;
    let mut rows = Vec::new();
    let mut expected = [(1, Totals::new()), (600, Totals::new())];
    for number in 0..20_000_i64 {
        let at_us = MORNING_MS * 1000 + number / 7 * 700_000;
        let station = number * number % 13;
        let code = if number % 17 == 0 { -1 } else { 1 };
        let outcome = ["block", "reject", "accept"][number as usize % 3];
        rows.push(format!(
            "({}, '{}', {station}, {code}, {number}, {})",
            number / 5 % 101,
            iso(at_us),
            number % 3 - 1
        ));

        if code != 1 || !range.contains(&at_us) {
            continue;
        }
        for (seconds, totals) in &mut expected {
            let key =
                [iso(at_us - at_us % (*seconds * 1_000_000)), format!("S{station}"), outcome.to_string()];
            let total = totals.entry(key).or_default();
            total.0 += 1;
            total.1 += number;
        }
    }

    for rows in rows.chunks(500) {
        sql(&server, &format!("INSERT INTO card_events VALUES {}", rows.join(", ")));
    }

    for (seconds, expected) in expected {
        let (totals, requests) = count(&server, range.start, range.end, seconds);
        assert!(totals == expected, "the totals per {seconds} s differ");
        assert_eq!(requests > 1, seconds == 1);
    }

    for query in ["x", "&interval_s=0", "&station=1", "&from=2031-01-01&to=2030-01-01"] {
        assert!((400..500).contains(&get(&server, "admin", &format!("{ACTIVITY}{query}")).0), "{query}");
    }

    add_user_with(&server, "viewer", &["DECISIONS"]);
    assert_eq!(get(&server, "viewer", ACTIVITY).0, 200);
    sql(&server, "ALTER TABLE card_events ALTER COLUMN amount SET PERSONAL");
    assert_eq!(["viewer", "admin"].map(|name| get(&server, name, ACTIVITY).0), [403, 200]);
}

#[test]
fn taps_are_counted_through_a_follower() {
    let mut cluster = Cluster::start(&Default::default());
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    line::load(node);

    let insert = format!("INSERT INTO card_events VALUES (1, {MORNING_MS}000, 4, 1, 250, 1)");
    line::succeed(&mut node.connect(), "@AdHoc", &[insert.into()]);
    let reply = crate::support::http::get(node.http, &format!("{ACTIVITY}&from={}", iso(0))).unwrap();
    assert_eq!(reply.json()["totals"][0]["amount"], 250, "{}", reply.body);
}
