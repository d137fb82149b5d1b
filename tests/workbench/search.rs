//! Decision search, totals, groups and CSV exports over HTTP.

use crate::support::{
    Server, Settings,
    cluster::Cluster,
    line::{self, MORNING_MS},
    programs,
    security::{add_user_with, administer, audit_log, post_as_admin, secured, user},
    wait,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use tollgate_rules::model::iso;

const SCHEMA: &str = "
    CREATE TABLE orders (email VARCHAR(40) NOT NULL PERSONAL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
        amount DECIMAL PERSONAL, currency VARCHAR(3), shop VARCHAR(20), label VARCHAR(16) PERSONAL)
        USING TTL 9 DAYS ON COLUMN at;
    PARTITION TABLE orders ON COLUMN email;
    CREATE INDEX orders_of_buyer ON orders (email, at);";

const POLICY: &str = "
    policy = 'orders'
    procedure = 'Order'
    entities = { buyer = 'email', seller = 'shop' }
    http.path = '/api/v1/orders'
    otherwise.action = 'ALLOW'
    rule = [{ name = 'large', when = 'amount > 5', action = 'DENY' }]
    [event]
    table = 'orders'
    time = 'at'
    id = 'id'
    label = 'label'
    money = 'amount'
    currency_column = 'currency'";

fn get(server: &Server, path: &str) -> Json {
    administer(server, "GET", &format!("/api/v1/decisions{path}"), &json!({}))
}

fn label(server: &Server, id: &str, label: &str) {
    post_as_admin(server, "procedures/Order.label", json!({ "parameters": [id, label] }));
}

fn order(server: &Server, id: &str, amount: f64, currency: &str, shop: Option<&str>) {
    let email = format!("{id}@secret.example");
    post_as_admin(
        server,
        "orders",
        json!({ "id": id, "email": email, "amount": amount, "currency": currency, "shop": shop }),
    );
}

fn fill(server: &Server) {
    let files = |policy: &str| json!({ "files": { "schema.sql": SCHEMA, "orders.toml": policy } });
    post_as_admin(server, "packs/shop", files(POLICY));
    order(server, "a", 0.1, "USD", Some("=1+1,\"x\""));
    order(server, "b", 7.5, "EUR", None);
    post_as_admin(server, "packs/shop/shadow", files(&POLICY.replace("> 5", "> 9")));
    order(server, "c", 0.2, "USD", Some("s"));
    order(server, "d", 8.25, "EUR", Some("s"));
    label(server, "b", "fraud");
}

/// Follows the cursors of a search, and returns one field of each match.
fn search(server: &Server, query: &str, field: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = get(server, &format!("?{query}{cursor}"));
        found.extend(
            page["decisions"]
                .as_array()
                .unwrap()
                .iter()
                .map(|decision| decision[field].as_str().unwrap().to_string()),
        );
        assert_eq!(page["complete"], page["next_cursor"].is_null());

        let Some(next) = page["next_cursor"].as_str() else { return found };
        cursor = format!("&cursor={next}");
    }
}

/// Returns the rows of a complete totals response, without their times.
fn totals(server: &Server, query: &str) -> Json {
    let mut report = get(server, &format!("/totals?{query}"));
    assert_eq!(report["complete"], true, "{report}");

    for row in report["rows"].as_array_mut().unwrap() {
        row.as_object_mut().unwrap().remove("start");
    }
    report["rows"].take()
}

/// Returns the last line of a response with groups.
fn groups(server: &Server, name: &str, query: &str) -> Json {
    let reply = server.request(&user(name), "GET", &format!("/api/v1/decisions/groups?{query}"), "").unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    serde_json::from_str(reply.body.lines().last().unwrap()).unwrap()
}

/// Returns the value and the number of decisions of each group.
fn sizes(report: &Json) -> Json {
    report["groups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|group| json!([group["value"], group["decisions"]]))
        .collect()
}

fn export(server: &Server, name: &str, query: &str) -> Vec<csv::StringRecord> {
    let reply = server.request(&user(name), "GET", &format!("/api/v1/decisions/export?{query}"), "").unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    csv::Reader::from_reader(reply.body.as_bytes()).records().map(Result::unwrap).collect()
}

#[test]
fn filters_apply_to_pages_totals_and_exports() {
    let server = Server::with(&secured());
    fill(&server);
    let times = search(&server, "limit=9", "at");
    for (query, expected) in [
        ("policy=shop.orders", "dcba"),
        ("pack=other", ""),
        (&format!("from={}&to={}", times[2], times[0]), "cb"),
        ("rule=large&label=:none", "d"),
        ("label=FRAUD", "b"),
        ("entity=s&outcome=accept", "c"),
        ("entity=s&entity_type=buyer", ""),
        ("about=a@secret.example", "a"),
        ("min_score=0", ""),
        ("where=currency=EUR,amount%3E7.5", "d"),
        ("where=shop!=s", "a"),
        ("where=SHOP=null&label=:fraud", "b"),
        ("where=shop=%22=1%2B1,%5C%22x%5C%22%22", "a"),
    ] {
        assert_eq!(search(&server, &format!("{query}&limit=1"), "event").concat(), expected, "{query}");
        assert_eq!(String::from_iter(export(&server, "admin", query).iter().map(|row| &row[1])), expected);
        if query != "pack=other" {
            assert_eq!(groups(&server, "admin", &format!("by=id&{query}"))["group_count"], expected.len());
        }

        if !query.starts_with("from") {
            assert_eq!(
                totals(&server, query)[0]["count"].as_u64().unwrap_or(0),
                expected.len() as u64,
                "{query}"
            );
        }
    }

    let amount = |currency, amount, fraud: Json| {
        json!({ "pack": "shop", "policy": "orders", "currency": currency, "amount": amount,
                "labeled": fraud, "fraud": fraud })
    };
    let expected = json!([{
        "count": 4, "labeled": 1, "fraud": 1, "missing_any": 1, "missing": { "shop": 1 }, "shadowed": 2,
        "shadow_changed": 1, "amounts": [amount("EUR", 15.75, json!(7.5)), amount("USD", 0.3, json!(0))],
    }]);
    assert_eq!(totals(&server, ""), expected);

    let expected = json!([{
        "rule": "large", "action": "DENY", "outcome": "reject", "count": 2, "labeled": 1, "fraud": 1,
        "amounts": [amount("EUR", 15.75, json!(7.5))],
    }]);
    assert_eq!(totals(&server, "group_by=rule,action"), expected);
    assert_eq!(get(&server, "/totals?from=2001-01-01T00:01:00Z")["complete"], false);

    let rows = export(&server, "admin", "pack=shop");
    assert_eq!(
        [&rows[2][10], &rows[2][11], &rows[2][12], &rows[2][13], &rows[3][18]],
        ["7.5", "EUR", "false", "fraud", "'=1+1,\"x\""]
    );

    for query in
        "?cursor=1 ?from=x ?from=2031-01-01&to=2030-01-01 ?min_score=101 ?label=:x ?entity_type=buyer \
        /totals?interval=90s /totals?interval=1m&from=2020-01-01 /totals?group_by=x /export?limit=1 \
        ?where=shop ?where=shopp=1 ?where=amount=x ?where=shop%3Enull /groups?by=x /groups?limit=0&by=id"
            .split(' ')
    {
        let reply = server.request(&user("admin"), "GET", &format!("/api/v1/decisions{query}"), "").unwrap();
        assert!(
            reply.status == 400 && reply.body.contains(query.split(['?', '=']).nth(1).unwrap()),
            "{}",
            reply.body
        );
    }
}

#[test]
fn groups_are_exact_and_a_partial_result_can_be_continued() {
    let server = Server::with(&secured());
    fill(&server);

    let mut report = groups(&server, "admin", "by=currency&sort=frauds&limit=1");
    assert_eq!(
        json!([report["status"], report["group_count"], report["total"]["decisions"]]),
        json!(["complete", 2, 4])
    );
    let expected = json!([{
        "value": "EUR", "decisions": 2, "declined": 2, "reviewed": 0, "undecided": 0,
        "amounts": [{ "policy": "shop.orders", "currency": "EUR", "amount": 15.75 }],
        "accuracy": {
            "frauds": 1, "genuine": 0, "unknown": 1, "precision": 1.0, "precision_interval": [0.2065, 1.0],
            "recall": 1.0, "recall_interval": [0.2065, 1.0],
        },
    }]);
    assert_eq!(report["groups"].take(), expected);

    let newer = groups(&server, "admin", "by=shop&max_decisions=3");
    assert_eq!(json!([newer["status"], sizes(&newer)]), json!(["work_limit", [["s", 2], [null, 1]]]));
    assert_eq!(newer["searched_to"], search(&server, "where=id=b", "at")[0]);
    let older =
        groups(&server, "admin", &format!("by=shop&cursor={}", newer["next_cursor"].as_str().unwrap()));
    assert_eq!(json!([older["status"], sizes(&older)]), json!(["complete", [["=1+1,\"x\"", 1]]]));

    // Each value selects its own group.
    for field in ["at", "amount", "email"] {
        for group in groups(&server, "admin", &format!("by={field}"))["groups"].as_array().unwrap() {
            let query = format!("where={field}={}", group["value"].as_str().unwrap());
            assert_eq!(search(&server, &query, "id").len(), group["decisions"], "{query}");
        }
    }

    let erasure = json!({ "entity": "buyer", "key": "c@secret.example" }).to_string();
    server.request(&user("admin"), "POST", "/api/v1/packs/shop/erase", &erasure).unwrap();
    assert_eq!(sizes(&groups(&server, "admin", "by=email&where=shop=s")), json!([["d@secret.example", 1]]));
}

#[test]
fn fields_follow_the_versions_of_a_policy() {
    let shell = "echo a-key-that-is-long-enough-for-tokens >key";
    let server = Server::with(&Settings { keys: "token_key_file = 'key'", shell, ..secured() });
    fill(&server);
    add_user_with(&server, "clerk", &["DECISIONS"]);

    let added = "label VARCHAR(16) PERSONAL, channel VARCHAR(8) DEFAULT 'web', pan TOKEN)";
    let schema = SCHEMA.replace("label VARCHAR(16) PERSONAL)", added).replace("DECIMAL PERSONAL", "DECIMAL");
    let schema = schema.replace("NOT NULL PERSONAL", "NOT NULL");
    post_as_admin(&server, "packs/shop", json!({ "files": { "schema.sql": schema, "orders.toml": POLICY } }));

    let number = "4111111111111111";
    let event = json!({ "id": "e", "email": "e", "amount": 7.5, "channel": "app", "pan": number });
    post_as_admin(&server, "orders", event);
    assert_eq!(sizes(&groups(&server, "clerk", "by=channel")), json!([["web", 4], ["app", 1]]));
    assert_eq!(search(&server, "where=pan=null", "event").concat(), "dcba");

    let tokens = post_as_admin(&server, "tokens", json!({ "numbers": [number] }));
    assert_eq!(
        search(&server, &format!("where=pan={}", tokens["tokens"][0].as_str().unwrap()), "event"),
        ["e"]
    );
    let reply = server.request(&user("admin"), "GET", &format!("/api/v1/decisions?where=pan={number}"), "");
    let reply = reply.unwrap();
    assert!(reply.status == 400 && reply.body.contains("tokenized") && !reply.body.contains("1111"));

    // The amounts and keys of the first version remain masked.
    assert_eq!(search(&server, "where=amount=7.5", "event").concat(), "eb");
    let report = groups(&server, "clerk", "by=amount");
    assert_eq!(json!([sizes(&report), report["total"]["amounts"]]), json!([[["7.5", 1]], []]));
    assert!(report["warnings"].to_string().contains("earlier versions"), "{report}");
    assert_eq!(groups(&server, "clerk", "by=id&entity=a@secret.example")["group_count"], 0);

    let by_key = |name: &str, key: &str| {
        let path = format!("/api/v1/decisions/totals?entity={key}");
        let totals = server.request(&user(name), "GET", &path, "").unwrap().json();
        totals.to_string().contains("\"count\":1")
    };
    assert!(by_key("admin", "a@secret.example") && by_key("clerk", "e"));
    assert!(!by_key("clerk", "a@secret.example"));
}

#[test]
fn personal_values_cannot_be_read_searched_or_summed() {
    let server = Server::with(&secured());
    fill(&server);
    add_user_with(&server, "clerk", &["DECISIONS"]);
    add_user_with(&server, "outsider", &["MONITOR"]);

    let send = |name, path: &str| {
        server.request(&user(name), "GET", &format!("/api/v1/decisions{path}"), "").unwrap()
    };
    for path in ["", "/totals", "/export"] {
        assert_eq!(
            [send("outsider", path).status, send("clerk", &format!("{path}?label=:any")).status],
            [403; 2]
        );
    }

    let page = send("clerk", "?rule=large").json()["decisions"][1].take();
    assert_eq!(json!([page["amount"], page["label"], page["is_fraud"]]), json!(["****", "****", null]));

    let row = &export(&server, "clerk", "pack=shop")[2];
    assert!([&row[10], &row[13]] == ["****"; 2] && !row.as_slice().contains("secret"), "{row:?}");

    let row = send("clerk", "/totals").json()["rows"][0].take();
    assert_eq!(json!([row["count"], row["amounts"], row["fraud"]]), json!([4, [], null]));

    for (path, rows) in [("", "decisions"), ("/totals", "rows")] {
        let reply = send("clerk", &format!("{path}?entity=a@secret.example")).json();
        assert!(reply[rows] == json!([]) && reply["warnings"].to_string().contains("PERSONAL"), "{reply}");
    }

    for path in [
        "?where=amount%3E1",
        "/totals?where=email=null",
        "/export?where=shop=s,EMAIL=a",
        "/groups?by=email",
        "/groups?by=shop&sort=frauds",
    ] {
        assert_eq!(send("clerk", path).status, 403, "{path}");
    }

    let group = groups(&server, "clerk", "by=shop")["groups"][0].take();
    assert_eq!(json!([group["decisions"], group["amounts"], group["accuracy"]]), json!([2, [], null]));

    groups(&server, "admin", "by=email");
    wait::until_true(|| format!("{:?}", audit_log(&server)).contains("decisions of shop.orders by email"))
        .expect("the audit record");

    assert_eq!(export(&server, "clerk", "entity=s&entity_type=seller").len(), 2);
    wait::until_true(|| format!("{:?}", audit_log(&server)).contains("an export of decisions"))
        .expect("the audit record");
}

#[test]
fn taps_with_equal_times_are_paged_and_exported() {
    let server = Server::with(&Settings::default());
    line::load(&server);
    let time_ms = |number: i64| MORNING_MS + number / 100;
    for number in 0..900 {
        // The cards are unknown, so the taps are refused and have no stored decision.
        let parameters = json!([number % 40, time_ms(number), 1 + number % 3, 1, 0]);
        server.post_ok("/api/v1/procedures/ValidateEntry", &json!({ "parameters": parameters }));
    }

    let range = format!("from={}&to={}", iso(time_ms(100) * 1000), iso(time_ms(700) * 1000));
    let ids = search(&server, &format!("{range}&limit=37"), "id");
    assert_eq!([ids.len(), BTreeSet::from_iter(&ids).len()], [600; 2]);
    assert_eq!(Vec::from_iter(export(&server, "admin", &range).iter().map(|row| &row[0])), ids);
    assert_eq!(search(&server, &format!("{range}&entity=7&limit=2"), "id").len(), 15);

    let report = groups(&server, "admin", &format!("{range}&by=station_id&where=card_id%3C20"));
    let count = |station| (100..700).filter(|tap| tap % 40 < 20 && 1 + tap % 3 == station).count();
    let mut expected = [1, 2, 3].map(|station| (station.to_string(), count(station)));
    expected.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    assert_eq!(sizes(&report), json!(expected));

    // Totals go by the time of the decision.
    let rows = totals(&server, "policy=entry_fraud");
    assert_eq!(rows.as_array().unwrap().iter().map(|row| row["count"].as_u64().unwrap()).sum::<u64>(), 900);
}

#[test]
fn totals_survive_failover_repartitioning_and_the_expiry_of_decisions() {
    let mut cluster = Cluster::start(&Settings::default());
    let follower = (cluster.leader() + 1) % 3;
    fill(&cluster.nodes[follower]);
    let state =
        |node: &Server| (totals(node, "group_by=action"), export(node, "admin", "rule=large&label=:any"));
    let before = state(&cluster.nodes[follower]);
    cluster.fail_over();
    let leader = cluster.leader();
    let node = &cluster.nodes[leader];
    assert_eq!(state(node), before);

    label(node, "d", "genuine");
    order(node, "e", 1.0, "USD", None);
    let before = state(node);
    assert_eq!(json!([before.0[0]["count"], before.0[1]["labeled"], before.1.len()]), json!([3, 2, 2]));

    programs::run(&mut node.command(&["backup", "copy", "--url", &format!("http://{}", node.http)]));
    let mut restored = Server::prepare(&Settings { partitions: 3, ..Settings::default() });
    let mut restore = restored.command(&["restore", "--data-dir", "data", "--partitions", "3"]);
    programs::run(restore.arg(node.data_directory().with_file_name("copy")));
    restored.restart();
    assert_eq!(state(&restored), before);

    post_as_admin(
        &restored,
        "sql",
        json!({ "sql": "ALTER TABLE orders ALTER USING TTL 1 SECONDS ON COLUMN at" }),
    );
    wait::until_true(|| search(&restored, "limit=9", "id").is_empty()).expect("the decisions to expire");
    assert_eq!(state(&restored), (before.0, Vec::new()));
}
