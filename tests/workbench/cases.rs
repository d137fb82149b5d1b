//! Cases over HTTP: permissions, masking, failover, repartitioning and expiry.

use crate::support::{
    Server, Settings, ad_hoc,
    cluster::Cluster,
    programs,
    security::{add_user_with, administer, audit_log, post_as_admin, secured, user},
    wait,
};
use serde_json::{Value as Json, json};

const SCHEMA: &str = "
    CREATE TABLE orders (email VARCHAR(40) NOT NULL PERSONAL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
        amount DECIMAL PERSONAL, currency VARCHAR(3), label VARCHAR(16)) USING TTL 9 DAYS ON COLUMN at;
    PARTITION TABLE orders ON COLUMN email;
    CREATE INDEX orders_of_buyer ON orders (email, at);";

const POLICY: &str = r#"
    policy = "orders"
    procedure = "Order"
    entities = { buyer = "email" }
    http = { path = "/api/v1/orders" }
    otherwise = { action = "ACCEPT" }
    review = { a_day = 10 }
    rule = [{ name = "held", when = "currency != 'CHF'", action = "REVIEW" }]

    [event]
    table = "orders"
    time = "at"
    id = "id"
    label = "label"
    money = "amount"
    currency_column = "currency"
"#;

fn get(server: &Server, path: &str) -> Json {
    administer(server, "GET", &format!("/api/v1/{path}"), &json!({}))
}

/// Opens four cases and returns their IDs, largest first.
fn open_cases(server: &Server) -> Vec<String> {
    post_as_admin(server, "packs/shop", json!({ "files": { "schema.sql": SCHEMA, "orders.toml": POLICY } }));
    let orders = [
        ("c@x", -2.5, "USD"),
        ("a@x", 0.1, "USD"),
        ("a@x", 7.5, "EUR"),
        ("b@x", 0.25, "USD"),
        ("a@x", 0.2, "USD"),
    ];

    for (id, (email, amount, currency)) in orders.into_iter().enumerate() {
        post_as_admin(
            server,
            "orders",
            json!({ "id": id.to_string(), "email": email, "amount": amount, "currency": currency }),
        );
    }

    assert_eq!(get(server, "cases")["partial"], false);

    let page = get(server, "cases");
    let column = |name| {
        Json::from_iter(
            page["cases"].as_array().unwrap().iter().map(|case: &Json| case.get::<&str>(name).cloned()),
        )
    };
    assert_eq!(column("amount"), json!([7.5, 0.3, 0.25, -2.5]));
    assert_eq!(column("currency"), json!(["EUR", "USD", "USD", "USD"]));

    serde_json::from_value(column("id")).unwrap()
}

#[test]
fn cases_are_authorized_masked_and_audited() {
    let server = Server::with(&secured());
    let id = &open_cases(&server)[0];
    add_user_with(&server, "clerk", &["REVIEW"]);
    add_user_with(&server, "viewer", &["DECISIONS"]);

    let send = |name, method, path: &str, body: Json| {
        server.request(&user(name), method, &format!("/api/v1/{path}"), &body.to_string()).unwrap()
    };
    let thread = format!("comments?case={id}");
    post_as_admin(&server, &thread, json!({ "text": "wrote to a@x" }));

    for (method, path, body) in [
        ("GET", "cases", json!({})),
        ("GET", &format!("cases/{id}"), json!({})),
        ("GET", &thread, json!({})),
        ("POST", &thread, json!({ "text": "called" })),
        ("POST", "cases/next", json!({})),
        ("POST", &format!("cases/{id}/assignee"), json!({ "assignee": "clerk" })),
    ] {
        assert_eq!(send("viewer", method, path, body.clone()).status, 403, "{path}");
        let body = send("clerk", method, path, body).body;
        assert!(body.contains("****") && !body.contains("@x") && !body.contains("\":7.5"), "{path}: {body}");
    }

    assert_eq!(send("clerk", "GET", &thread, json!({})).json()["comments"][1]["text"], "called");
    assert_eq!(send("clerk", "GET", "cases", json!({})).json()["sort"], "due");

    for path in ["cases?sort=amount", "cases?customer=a@x", "comments?type=buyer&key=a@x"] {
        assert_eq!(["clerk", "admin"].map(|name| send(name, "GET", path, json!({})).status), [403, 200]);
    }

    for query in ["limit=0", "cursor=x", "queue=orders", "unassigned=true&assignee=a"] {
        let error = send("admin", "GET", &format!("cases?{query}"), json!({})).json();
        assert_eq!(error["error"]["parameter"].as_str(), query.split('=').next(), "{error}");
    }

    let verdict = json!({ "verdict": "fraud", "author": "clerk", "cases": [{ "id": id, "revision": 1 }] });
    assert_eq!(send("viewer", "POST", "cases/verdicts", verdict.clone()).status, 403);
    assert_eq!(
        post_as_admin(&server, "cases/verdicts", verdict.clone())["failed"],
        1,
        "the author cannot be forged"
    );
    assert_eq!(send("clerk", "POST", "cases/verdicts", verdict).json()["failed"], 0);

    let entry = format!("verdict fraud on case {id}");
    assert!(audit_log(&server).iter().any(|line| line.contains("|clerk|") && line.contains(&entry)));
}

#[test]
fn cases_survive_failover_and_repartitioning_and_expire_with_their_reviews() {
    let mut cluster = Cluster::start(&Settings::default());
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    let ids = open_cases(node);
    let threads = [format!("comments?case={}", ids[1]), "comments?type=buyer&key=a@x".into()];
    for path in &threads {
        post_as_admin(node, path, json!({ "text": "called", "author": "ann" }));
    }
    assert_eq!(post_as_admin(node, "cases/next", json!({ "author": "bob" }))["case"]["id"], ids[0]);

    let cases = [&*ids[0], &ids[1], &ids[2], "gone"].map(|id| json!({ "id": id, "revision": 1 }));
    let close = |node: &Server| {
        let reply = post_as_admin(
            node,
            "cases/verdicts",
            json!({ "verdict": "fraud", "author": "ann", "cases": cases }),
        );
        assert_eq!(reply["failed"], 2);

        Json::from_iter(
            reply["results"]
                .as_array()
                .unwrap()
                .iter()
                .map(|result| json!([result["closed"], result["pending"]])),
        )
    };
    assert_eq!(close(node), json!([[0, null], [1, 1], [1, 0], [0, null]]));

    let detail = format!("cases/{}", ids[1]);
    let paths = ["cases", "cases?status=closed", &detail, &threads[0], &threads[1]];
    let state = |node: &Server| paths.map(|path| get(node, path));
    let before = state(node);

    cluster.fail_over();
    let leader = cluster.leader();
    let node = &cluster.nodes[leader];
    assert_eq!(close(node), json!([[0, null], [0, 1], [0, 0], [0, null]]));
    assert_eq!(state(node), before);

    programs::run(&mut node.command(&["backup", "copy", "--url", &format!("http://{}", node.http)]));
    let mut restored = Server::prepare(&Settings { partitions: 5, ..Settings::default() });
    let mut restore = restored.command(&["restore", "--data-dir", "data", "--partitions", "5"]);
    programs::run(restore.arg(node.data_directory().with_file_name("copy")));
    restored.restart();
    assert_eq!(state(&restored), before);
    post_as_admin(&restored, "orders", json!({ "id": "5", "email": "a@x", "amount": 1, "currency": "USD" }));
    assert_eq!(get(&restored, &detail)["case"]["amount"], 1.2);

    ad_hoc::rows(&mut node.connect(), "ALTER TABLE orders ALTER USING TTL 1 SECONDS ON COLUMN at");
    wait::until_true(|| {
        let queue = &get(node, "cases")["queues"][0];
        queue["open"] == 0 && queue["closed"] == 0
    })
    .expect("the cases expire");
    assert_eq!(node.request(&node.credentials, "GET", &format!("/api/v1/{detail}"), "").unwrap().status, 404);
}
