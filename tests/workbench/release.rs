//! Generating a pack over HTTP, running its tests, and listing the changed decisions of a backtest.

use crate::support::{Server, Settings, cluster::Cluster, event_files::as_file, security::*};
use serde_json::{Value as Json, json};

const PACK: &str = "/api/v1/packs/store";

/// Returns shuffled events. Event `n` has the amount `n`, and every tenth is fraud.
fn sample(count: u32) -> Json {
    let row = |number: u32| {
        let currency = ["EUR", "USD"][number as usize % 2];
        let label = u8::from(number.is_multiple_of(10));
        let text =
            format!("e{number} {} =u,\"{number} {number} {currency} {label}", 1_500_000_000 + number * 60);
        text.split(' ').map(String::from).collect::<Vec<_>>()
    };

    let rows: Vec<_> = (0..count).map(|index| row(index * 7 % count)).collect();
    json!({ "columns": ["id", "at", "customer", "amount", "currency", "is_fraud"], "rows": rows })
}

/// Returns the last line of the response, which for a job is the result.
fn post(server: &Server, path: &str, body: &Json) -> Json {
    let reply =
        server.request(&server.credentials, "POST", &format!("{PACK}{path}"), &body.to_string()).unwrap();
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    serde_json::from_str(reply.body.trim_end().lines().last().unwrap()).unwrap()
}

fn status(server: &Server, path: &str) -> u16 {
    server.request(&server.credentials, "GET", path, "").unwrap().status
}

/// Deploys a generated pack and imports its sample. Returns a draft that reviews amounts over 9.
fn set_up(server: &Server, count: u32) -> Json {
    let mut files = post(server, "/generate", &as_file(&sample(count)))["files"].take();

    // Replace the learned rules, which follow the list rules, with a known one.
    let policy = files["events.toml"].as_str().unwrap();
    let learned = policy.find("# Adds about").unwrap()..policy.find("# The score is").unwrap();
    let rule = "[[rule]]\nname = 'large_amount'\nwhen = 'amount > 1100'\npoints = 40\n";
    files["events.toml"] = [&policy[..learned.start], rule, &policy[learned.end..]].concat().into();

    let case = "[[case]]\nname = 'large_amount'\nevent = [{ at = '2026-03-01 10:00:00', expect.rules = [], \
                body = { id = 'e', customer = 'c', amount = 50 } }]\n";
    files["events.test.toml"] = (files["events.test.toml"].as_str().unwrap().to_owned() + case).into();
    post(server, "", &json!({ "files": files }));
    assert_eq!(post(server, "/policies/events/import", &sample(count))["imported"], count);

    files["events.toml"] =
        files["events.toml"].as_str().unwrap().replace("'amount > ", "'amount > 9 || amount > ").into();
    files
}

/// Returns the policy's result and the path of the changed decisions.
fn backtest(server: &Server, files: &Json, baseline: &str) -> (Json, String) {
    let result =
        post(server, "/backtest", &json!({ "files": files, "baseline": baseline, "store_changes": true }));
    (result["policies"][0].clone(), format!("{PACK}/backtests/{}/changes", result["id"].as_str().unwrap()))
}

fn amounts(server: &Server, path: &str, query: &str) -> Vec<u64> {
    let mut found = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = administer(server, "GET", &format!("{path}?{query}{cursor}"), &json!({}));
        found.extend(
            page["changes"].as_array().unwrap().iter().map(|change| change["amount"].as_u64().unwrap()),
        );
        let Some(next) = page["next_cursor"].as_str() else { return found };
        cursor = format!("&cursor={next}");
    }
}

#[test]
fn lists_every_change_from_the_active_version() {
    let server = Server::with(&Settings { partitions: 2, ..secured() });
    // The active rule reviews amounts over 1,100.
    let files = set_up(&server, 1130);
    let (result, path) = backtest(&server, &files, "active");
    assert_eq!(result["changes"][0]["decisions"], 1091);

    let reviewed = json!({
        "outcome": "review", "currency": "EUR", "decisions": 14, "money": 15_610, "frauds": 2, "fraud_money": 2230,
        "unknown": 0,
    });
    assert_eq!(result["before"]["outcomes"][1], reviewed);

    let all = "limit=400&policy=events&before=APPROVE&after=REVIEW&rule=large_amount";
    assert_eq!(amounts(&server, &path, all), Vec::from_iter((10..=1100).rev()));
    assert_eq!(amounts(&server, &path, "fraud=true"), Vec::from_iter((10..=1100).rev().step_by(10)));
    assert_eq!(amounts(&server, &path, "entity=%3Du,%2277"), [77]);

    for query in ["policy=other", "before=REVIEW", "after=APPROVE", "rule=blocked"] {
        assert!(amounts(&server, &path, query).is_empty(), "{query}");
    }
    let csv = server.request(&server.credentials, "GET", &format!("{path}.csv"), "").unwrap().body;
    assert_eq!(csv.lines().count(), 1092);
    assert!(csv.ends_with(",events,\"'=u,\"\"10\",10,EUR,1,true,APPROVE,0,,REVIEW,40,large_amount\r\n"));
    assert_recorded(&server, "personal_read|admin");

    for (query, code) in
        [("limit=0", 422), ("limit=1001", 422), ("cursor=1", 422), ("fraud=x", 400), ("x=1", 400)]
    {
        assert_eq!(status(&server, &format!("{path}?{query}")), code, "{query}");
    }

    add_user_with(&server, "viewer", &["DECISIONS", "REVIEW"]);
    add_user_with(&server, "author", &["RULES"]);
    for (method, path, body) in [
        ("GET", path.clone(), json!({})),
        ("GET", format!("{path}.csv"), json!({})),
        ("POST", format!("{PACK}/test"), json!({ "files": files })),
        ("GET", format!("{PACK}/rulesets/1/tests"), json!({})),
        ("POST", format!("{PACK}/generate"), as_file(&sample(20))),
        ("POST", "/api/v1/csv/rows".to_owned(), as_file(&sample(20))),
    ] {
        let send = |name| server.request(&user(name), method, &path, &body.to_string()).unwrap().status;
        assert_eq!(["viewer", "author"].map(send), [403, 200], "{path}");
    }
    post(&server, "/erase", &json!({ "entity": "by_customer", "key": "=u,\"77", "keep_files": true }));
    assert_eq!(status(&server, &path), 404, "an erasure deletes the stored changes");
}

#[test]
fn works_through_a_follower_and_after_a_failover() {
    let mut cluster = Cluster::start(&Settings::default());
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    let files = set_up(node, 20);
    let flagged: Vec<_> = (10..20).rev().collect();
    let tests = post(node, "/test", &json!({ "files": files }));
    let failed = tests["cases"].as_array().unwrap().iter().filter(|case| case["failure"].is_string());
    let failed = Vec::from_iter(failed.map(|case| case["name"].as_str().unwrap().split(' ').next().unwrap()));
    assert_eq!(failed, ["large_amount"]);

    let (result, path) = backtest(node, &files, "recorded");
    assert_eq!(result["has_baseline"], false);
    assert_eq!(amounts(node, &path, "limit=3"), flagged);
    assert_eq!(status(node, &format!("{path}.csv")), 200);

    cluster.fail_over();
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    assert_eq!(status(node, &path), 404);
    let stored = administer(node, "GET", &format!("{PACK}/rulesets/1/tests"), &json!({}));
    assert_eq!(stored["files"], json!({ "events.test.toml": files["events.test.toml"] }));
    assert_eq!(amounts(node, &backtest(node, &files, "recorded").1, "limit=10"), flagged);
}

#[test]
fn old_imports_are_counted_per_hour_and_apart_from_evaluated_events() {
    let server = Server::start();
    set_up(&server, 100);

    let totals = |from: &str| {
        let range = format!("from=2017-07-14T{from}:00Z&to=2017-07-15T00:00:00Z");
        administer(&server, "GET", &format!("/api/v1/decisions/totals?{range}&interval=1h"), &json!({}))
    };
    let hourly = totals("02:00");
    let counts = hourly["rows"].as_array().unwrap().iter().map(|row| [&row["count"], &row["imported"]]);
    assert_eq!(json!(Vec::from_iter(counts)), json!([[20, 20], [60, 60], [20, 20]]));
    assert_eq!(hourly["complete"], true);
    assert_eq!(totals("02:30")["complete"], false);
}

#[test]
fn only_generation_accepts_a_large_file() {
    let server = Server::start();
    let row =
        |number: u32| json!([(1_500_000_000 + number).to_string(), number.to_string(), "x".repeat(50_000)]);
    let rows = Vec::from_iter((0..40).map(row));
    let mut body = as_file(&json!({ "columns": ["at", "amount", "note"], "rows": rows }));
    body["is_partial"] = true.into();

    let generated = post(&server, "/generate", &body);
    assert_eq!((&generated["rows"], &generated["is_partial"]), (&json!(40), &json!(true)));
    let reply = server.request(&server.credentials, "POST", "/api/v1/csv/rows", &body.to_string()).unwrap();
    assert_eq!(reply.status, 413);
}

#[test]
fn a_generation_problem_names_the_field_and_keeps_the_preview() {
    let server = Server::start();
    let mut body = as_file(&sample(20));
    let taken = administer(&server, "POST", "/api/v1/packs/card/generate", &body);
    assert_eq!(taken["problem"], "table card_events already exists; choose another pack name");

    for (options, problem) in [
        (json!({ "entities": ["custmer"] }), "`entities`: the file has no column custmer"),
        (json!({ "time": "a--id" }), "`time`: the file has no column a--id"),
        (json!({ "label": "currency" }), "set `fraud` with any of: EUR, USD"),
        (json!({ "label_delay": "soon" }), "`label_delay`: use a duration"),
        (json!({ "currency": "euro" }), "`currency`: euro is not a currency code"),
    ] {
        body["options"] = options;
        let response = post(&server, "/generate", &body);
        assert!(response["problem"].as_str().unwrap().contains(problem), "{response}");
        assert_eq!(
            (&response["columns"][4]["values"], &response["files"]),
            (&json!(["EUR", "USD"]), &json!({}))
        );
    }
}
