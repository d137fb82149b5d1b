//! Several policies store their events in one table.

use super::deploy_ok;
use crate::support::{Server, Settings, http};
use serde_json::json;

const SCHEMA: &str = "CREATE TABLE pays (who VARCHAR(9) NOT NULL, id BIGINT NOT NULL, at TIMESTAMP NOT NULL);
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX pays_in_order ON pays (who, at);";

#[test]
fn event_id_leads_to_the_decisions_of_all_policies_on_its_table() {
    let server = Server::with(&Settings::default());
    let orders = "policy = 'orders'
        event = { table = 'pays', time = 'at', id = 'id' }
        entities = { payer = 'who' }
        http = { path = '/orders' }
        otherwise = { action = 'PASS' }";
    let payouts = orders.replace("orders", "payouts").replace("PASS", "BLOCK");
    deploy_ok(
        &server,
        "shop",
        &[("schema.sql", SCHEMA), ("orders.toml", orders), ("payouts.toml", &payouts)],
        None,
    );
    for path in ["/orders", "/payouts"] {
        server.post_ok(path, &json!({ "who": "ann", "id": 7 }));
    }

    let explained = http::get(server.http, "/api/v1/decisions/7").unwrap().json();
    assert!(
        explained["action"] == "BLOCK" && explained["same_id"].as_array().unwrap().len() == 2,
        "{explained}"
    );
    assert_eq!(explained["history"].to_string().matches("\"policy\":\"orders\"").count(), 1, "{explained}");

    let found = server.http_sql("SELECT action FROM tollgate.decisions WHERE event_id = '7' ORDER BY action");
    assert_eq!(found.json()["results"][0]["rows"], json!([["BLOCK"], ["PASS"]]), "{}", found.body);
}
