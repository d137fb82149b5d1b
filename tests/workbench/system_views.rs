//! SQL over decisions, reviews, labels, cases and totals.

use super::webhooks::{SCHEMA, deploy, order, review};
use crate::support::{
    Server, ad_hoc, documents,
    postgres_client::PostgresClient,
    security::{add_user_with, audit_log, post_as_admin, secured, user},
    wait,
};
use serde_json::json;

fn populate(server: &Server, schema: &str) {
    deploy(server, schema);
    review(server, "a", "fraud");
    for (id, cents) in [("b", 250), ("c", 7), ("d", 8)] {
        order(server, id, cents);
    }

    post_as_admin(
        server,
        "packs/shop/policies/orders/labels",
        json!({ "labels": [["c", "genuine"]], "delay": "1d" }),
    );
}

/// Returns the rows of a query as JSON without quotes, or its error message.
fn query(server: &Server, name: &str, sql: &str) -> String {
    let reply = server.request(&user(name), "POST", "/api/v1/sql", &json!({ "sql": sql }).to_string());
    let reply = reply.unwrap().json();
    match reply["error"]["message"].as_str() {
        Some(message) => message.to_string(),
        None => reply["results"][0]["rows"].to_string().replace('"', ""),
    }
}

const TOTALS: &str = "SELECT action, SUM(decisions), SUM(amount)::BIGINT, SUM(labeled), SUM(fraud)
    FROM tollgate.decision_totals WHERE minute > NOW - INTERVAL '1 day' GROUP BY 1 ORDER BY 1";

const QUERIES: &[(&str, &str)] = &[
    (
        "SELECT pack, policy, version, action, outcome, entity, entity_key, amount::BIGINT, currency, label,
            is_fraud, imported FROM tollgate.decisions WHERE event_id = 'a'",
        "[[shop,orders,1,REVIEW,review,buyer,a@example,100,USD,fraud,true,false]]",
    ),
    ("SELECT event_id FROM tollgate.decisions WHERE 'large' = ANY(rules) ORDER BY 1", "[[a],[b]]"),
    ("SELECT COUNT(*) FROM tollgate.decisions WHERE event_id IN ('a', 'a', 'c', '****', NULL)", "[[2]]"),
    ("SELECT COUNT(*) FROM tollgate.decisions WHERE decision_id = 'x' OR decided_at > NOW", "[[0]]"),
    ("SELECT COUNT(*) FROM (SELECT 1 FROM tollgate.decisions LIMIT 3) AS few", "[[3]]"),
    (
        "SELECT event_id FROM tollgate.decisions
         WHERE decided_at > (SELECT decided_at FROM tollgate.decisions WHERE event_id = 'a')
           AND decided_at <= (SELECT decided_at FROM tollgate.decisions WHERE event_id = 'c') ORDER BY 1",
        "[[b],[c]]",
    ),
    (
        "SELECT o.id, d.label, r.status FROM orders o JOIN tollgate.decisions d ON d.event_id = o.id
         LEFT JOIN tollgate.reviews r ON r.decision_id = d.decision_id ORDER BY 1",
        "[[a,fraud,closed],[b,null,open],[c,genuine,null],[d,null,null]]",
    ),
    ("SELECT SUM(cents) FROM tollgate.decisions JOIN orders ON email = entity_key", "[[365]]"),
    (
        "SELECT event_id, r.verdict, c.status, c.amount::BIGINT, c.currency, pending_reviews
         FROM tollgate.reviews r JOIN tollgate.cases c USING (case_id) ORDER BY 1",
        "[[a,fraud,closed,100,USD,0],[b,null,open,250,USD,1]]",
    ),
    (
        "SELECT event_id, label, is_fraud, known_at > labeled_at FROM tollgate.labels ORDER BY 1",
        "[[a,fraud,true,false],[c,genuine,false,true]]",
    ),
    ("SELECT rule, SUM(decisions) FROM tollgate.rule_totals GROUP BY 1", "[[large,2]]"),
];

fn wait_for_totals(server: &Server) {
    assert_eq!(query(server, "admin", "SELECT SUM(decisions) FROM tollgate.decision_totals"), "[[4]]");
    let expected = "[[ACCEPT,2,15,1,0],[REVIEW,2,350,1,1]]";
    wait::until_true(|| query(server, "admin", TOTALS) == expected);
    assert_eq!(query(server, "admin", TOTALS), expected);
}

#[test]
fn views_return_the_same_rows_from_memory_and_disk_for_any_event_table() {
    let keyed = |key| SCHEMA.replace("VARCHAR(16))", &format!("VARCHAR(16), PRIMARY KEY ({key}))"));
    for schema in [SCHEMA.to_string(), keyed("email, id"), keyed("email, at")] {
        let server = Server::with(&secured());
        populate(&server, &schema);
        wait_for_totals(&server);
        for _ in ["memory", "disk"] {
            for (sql, expected) in QUERIES {
                assert_eq!(query(&server, "admin", sql), *expected, "{sql}");
            }
            post_as_admin(&server, "admin/snapshot", json!({}));
        }
    }
}

#[test]
fn views_are_read_only_authorized_and_masked_on_every_port() {
    let server = Server::with(&secured());
    populate(&server, &format!("{SCHEMA} CREATE TABLE decisions (id VARCHAR(32));"));
    wait_for_totals(&server);
    add_user_with(&server, "reader", &["SQLREAD"]);
    add_user_with(&server, "viewer", &["SQLREAD", "DECISIONS"]);
    add_user_with(&server, "clerk", &["SQLREAD", "REVIEW"]);

    for (name, sql, expected) in [
        ("reader", "SELECT COUNT(*) FROM decisions", "[[0]]"),
        ("reader", "SELECT (SELECT COUNT(*) FROM tollgate.decisions)", "DECISIONS"),
        ("viewer", "SELECT * FROM tollgate.reviews", "REVIEW"),
        ("viewer", "SELECT DISTINCT entity_key, amount FROM tollgate.decisions", "[[****,null]]"),
        ("viewer", "SELECT 1 FROM tollgate.decisions WHERE entity_key = 'a@example' OR amount > 0", "[]"),
        ("viewer", "SELECT event_id FROM tollgate.decisions", "[[a],[b],[c],[d]]"),
        ("viewer", TOTALS, "[[ACCEPT,2,null,1,0],[REVIEW,2,null,1,1]]"),
        ("clerk", "SELECT DISTINCT entity_key, amount FROM tollgate.cases", "[[****,null]]"),
        ("admin", "SELECT * FROM reviews", "did you mean tollgate.reviews?"),
        ("admin", "DELETE FROM tollgate.decisions", "only for ad hoc SELECT"),
        ("admin", "CREATE VIEW v AS SELECT action FROM tollgate.decisions", "only for ad hoc SELECT"),
        (
            "admin",
            "INSERT INTO decisions SELECT event_id FROM tollgate.decisions",
            "cannot read a system view",
        ),
        ("admin", "EXPLAIN SELECT * FROM tollgate.decisions WHERE decided_at > NOW", "Time range scan"),
        ("admin", "EXPLAIN SELECT 1 FROM tollgate.decisions JOIN orders ON id = event_id", "Key lookup"),
    ] {
        let found = query(&server, name, sql);
        assert!(found.contains(expected), "{sql}: {found}");
    }

    let mut volt = server.connect();
    let mut postgres = PostgresClient::log_in(server.postgres, "clerk", &user("clerk").password).unwrap();
    let listed =
        postgres.query("SELECT table_name FROM information_schema.tables WHERE table_schema = 'tollgate'");
    let page = "docs/reference/system-views.md";
    let reference = documents::read(page);

    for view in tollgate_casework::system_views::definitions() {
        let sql = format!("SELECT * FROM tollgate.{}", view.name);
        assert_eq!(ad_hoc::rows(&mut volt, &sql)[0].len(), view.columns.len());

        let rows = postgres.query(&sql);
        assert!(listed.contains(view.name) && rows.contains("shop") && !rows.contains('@'), "{rows}");

        for (name, _) in view.columns.iter() {
            assert!(reference.contains(&format!("`{name}`")), "{name}");
        }
    }

    for sql in documents::blocks(page, "sql").iter() {
        ad_hoc::rows(&mut volt, sql);
    }

    wait::until(|| audit_log(&server).concat().find("TOLLGATE_CASES")).expect("the read is audited");
}
