//! The drift routes, their masking, and the leader's periodic check.

use crate::support::{
    Server,
    cluster::Cluster,
    http,
    security::{add_user_with, assert_recorded, post_as_admin, secured, user},
    wait,
};
use serde_json::{Value as Json, json};
use tollgate_schema::timestamp::{Display, MICROS_PER_DAY};
use tollgate_sys::clock;

const DRIFT: &str = "/api/v1/packs/shop/policies/orders/drift";
const HOUR_US: i64 = MICROS_PER_DAY / 24;

fn deploy(server: &Server, limit: i64) {
    let schema = "CREATE TABLE orders (customer BIGINT NOT NULL, at TIMESTAMP NOT NULL, amount BIGINT,
            city VARCHAR(16) PERSONAL);
        PARTITION TABLE orders ON COLUMN customer;
        CREATE INDEX orders_of_customer ON orders (customer, at);";
    let policy = format!(
        "policy = 'orders'
        procedure = 'Order'
        event = {{ table = 'orders', time = 'at' }}
        entities = {{ buyer = 'customer' }}
        otherwise = {{ action = 'ALLOW' }}
        features = {{ doubled = 'amount * 2', home = 'city + \"!\"' }}
        rule = [{{ name = 'large', when = 'amount > {limit}', action = 'DENY' }}]"
    );
    post_as_admin(server, "packs/shop", json!({ "files": { "schema.sql": schema, "orders.toml": policy } }));
}

/// Imports 300 orders that are two hours and `days` old, with amounts in multiples of `unit`.
fn import(server: &Server, now_us: i64, days: i64, unit: i64) {
    let at = Display(now_us - 2 * HOUR_US - days * MICROS_PER_DAY).to_string();
    let rows = (0..300).map(|customer| json!([customer, at, (1 + customer % 50) * unit, "Ulm"]));
    let body = json!({ "columns": ["customer", "at", "amount", "city"], "rows": Vec::from_iter(rows) });
    post_as_admin(server, "packs/shop/policies/orders/import", body);
}

fn variable<'a>(report: &'a Json, name: &str) -> &'a Json {
    let found = report["variables"].as_array().unwrap().iter().find(|variable| variable["name"] == name);
    found.unwrap_or_else(|| panic!("no {name} in {report}"))
}

#[test]
fn new_leader_reports_drift_without_a_request() {
    let mut cluster = Cluster::start(&Default::default());
    let now_us = clock::wall_us();
    deploy(&cluster.nodes[0], 500);
    import(&cluster.nodes[0], now_us, 7, 1);
    import(&cluster.nodes[0], now_us, 0, 100);
    cluster.fail_over();

    let leader = cluster.leader();
    let metrics = |index: usize| http::get(cluster.nodes[index].http, "/metrics").unwrap().body;
    let line = "\ntollgate_drift_variables{policy=\"shop.orders\",status=\"drifted\"} 1\n";
    wait::until_true(|| metrics(leader).contains(line)).expect(line);
    assert!(
        metrics(leader)
            .contains("tollgate_drift_psi{policy=\"shop.orders\",kind=\"field\",name=\"city\"} 0\n")
    );

    let follower = (leader + 1) % 3;
    assert!(!metrics(follower).contains("tollgate_drift"));
    let summary = http::get(cluster.nodes[follower].http, "/api/v1/decisions/drift").unwrap().json();
    let orders = summary["policies"].as_array().unwrap().iter().find(|item| item["policy"] == "orders");
    assert_eq!(orders.unwrap()["drifted"], json!(["amount"]));
}

#[test]
fn histograms_span_versions_and_mask_personal_values() {
    let server = Server::with(&secured());
    add_user_with(&server, "viewer", &["DECISIONS"]);
    let get =
        |name: &str, query: &str| server.request(&user(name), "GET", &format!("{DRIFT}{query}"), "").unwrap();

    // Each version alone has too few decisions.
    for limit in [500, 600] {
        deploy(&server, limit);
        for customer in 0..110 {
            let parameters = json!({ "customer": customer, "at": Display(clock::wall_us()).to_string(),
                "amount": 7, "city": "Ulm" });
            post_as_admin(&server, "procedures/Order", json!({ "parameters": parameters }));
        }
    }

    let time = |offset_us: i64| tollgate_rules::model::iso(clock::wall_us() + offset_us);
    let query = format!("?baseline_from={}&baseline_to={}", time(-HOUR_US), time(HOUR_US));
    let report = get("admin", &query).json();
    let bins = json!([{ "up_to": 14.0, "missing": false, "baseline": 220, "recent": 220 }]);
    assert_eq!(variable(&report, "doubled")["bins"], bins);
    assert_eq!(variable(&report, "home")["bins"][0]["category"], "Ulm!");
    assert_recorded(&server, "personal_read|admin");

    let masked = get("viewer", &query);
    assert!(!masked.body.contains("Ulm"), "{}", masked.body);
    assert_eq!(variable(&masked.json(), "city")["status"], "stable");
    assert_eq!(variable(&masked.json(), "doubled")["bins"], bins);

    for (query, parameter) in [
        (format!("?from={}", time(-100 * MICROS_PER_DAY)), "from"),
        (format!("?baseline_from={}", time(0)), "baseline_from"),
        (format!("?baseline_to={}", time(0)), "baseline_from"),
    ] {
        let reply = get("viewer", &query);
        assert_eq!((reply.status, &reply.json()["error"]["parameter"]), (422, &json!(parameter)), "{query}");
    }
}
