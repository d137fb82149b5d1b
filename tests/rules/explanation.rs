//! Tests of listing and explaining decisions. An explanation must stay the same after the rules, lists and
//! tags that the decision used have changed.

use super::{deploy, pack_directory, payments, text};
use crate::support::{Server, Settings, cluster::run_cli, http, line};
use serde_json::{Value as Json, json};
use tollgate_schema::value::Value;

/// Returns the explanation of a decision without its `history` field, which can change.
fn explain(server: &Server, id: &str) -> String {
    let mut explained = explanation(server, id);
    let history = explained.as_object_mut().expect("an object").remove("history");
    assert!(history.is_some_and(|history| history.is_array()), "{explained}");
    explained.to_string()
}

fn explanation(server: &Server, id: &str) -> Json {
    let reply = http::get(server.http, &format!("/api/v1/decisions/{id}")).expect("a response");
    assert_eq!(reply.status, 200, "{id}: {}", reply.body);
    reply.json()
}

fn assess(server: &Server, id: &str, user: &str) -> Json {
    let payment = json!({
        "transaction_id": id, "user_id": user, "merchant_id": "m1", "payment_method": "card",
        "transaction_amount": 60000.5, "device_info": { "is_emulator": true }, "location_info": { "country": "XX" },
    });
    server.post_ok("/api/v1/risk/assess", &payment)
}

fn now_s(server: &Server) -> i64 {
    let health = http::get(server.http, "/api/v1/health").expect("a response").json();
    health["timestamp_us"].as_i64().expect("a timestamp") / 1_000_000
}

/// Deploys the `payments` pack with `from` replaced by `to` in `file`.
fn change_rules(server: &Server, file: &str, from: &str, to: &str) {
    let mut files = payments().files;
    let (_, changed) = files.iter_mut().find(|(name, _)| name == file).expect("the file exists");
    assert!(changed.contains(from), "{from} is not in {file}");

    *changed = changed.replace(from, to);
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let reply = deploy(server, "payments", &files, None);
    assert_eq!(reply.status, 200, "{}", reply.body);
}

#[test]
fn explanation_uses_the_rules_and_inputs_at_decision_time() {
    let mut server =
        Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    let now_s = now_s(&server);
    server.volt_sql("INSERT INTO risk_tags VALUES ('account123', 2)");
    server.post_ok("/api/v1/lists/blocked_users", &json!({ "put": [{ "entry": "u1" }] }));

    assess(&server, "earlier", "u1");
    let assessed = assess(&server, "a1", "u1");
    let payment =
        json!({ "transaction_id": "tx1", "account_id": "account123", "amount": 12000, "timestamp": now_s });
    let blocked = server.post_ok("/api/v1/transactions", &payment);

    let ids = ["a1".to_string(), text(&assessed, "request_id"), "tx1".to_string(), text(&blocked, "id")];
    let before = ids.clone().map(|id| explain(&server, &id));
    assert_eq!((&before[0], &before[2]), (&before[1], &before[3]), "either id finds the decision");
    for seen in ["\"blacklist\"", "Very large amount", "user.payments", "\"risky_country\""] {
        assert!(before[0].contains(seen), "{seen} is not in {}", before[0]);
    }
    assert!(before[2].contains("The account has risk level 2, the amount is 12000"), "{}", before[2]);

    let check = |server: &Server, step: &str| {
        for (id, before) in ids.iter().zip(&before) {
            assert_eq!(explain(server, id), *before, "after {step}, by {id}");
        }
    };

    server.volt_sql("UPDATE risk_tags SET risk_level = 1");
    server.post_ok("/api/v1/lists/blocked_users", &json!({ "remove": ["u1"] }));
    server.post_ok("/api/v1/lists/risky_countries", &json!({ "remove": ["XX"] }));
    assess(&server, "later", "u1");
    check(&server, "tags and lists were changed");

    change_rules(&server, "transactions.toml", "amount > 5000'", "amount > 7000'");
    change_rules(&server, "assess.toml", "points = 100", "points = 50");
    check(&server, "other rules were deployed");

    server.volt_sql("ALTER TABLE risk_assessments ADD COLUMN note VARCHAR(9)");
    line::succeed(
        &mut server.connect(),
        "DecideTransaction.label",
        &[Value::from("tx1"), Value::from("fraud")],
    );
    check(&server, "a column and a label were added");

    server.kill();
    server.restart();
    check(&server, "a crash");

    server.volt_sql("DROP PACK payments");
    for index in [1, 3] {
        let explained = explanation(&server, &ids[index]).to_string();
        assert_eq!(explained, before[index], "a dropped pack has no history");
    }
}

#[test]
fn shared_id_explains_the_strictest_decision_and_lists_all() {
    let server = Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    let payment =
        json!({ "transaction_id": "x", "account_id": "a", "amount": 5, "timestamp": now_s(&server) });
    server.post_ok("/api/v1/transactions", &payment);
    assert!(!explain(&server, "x").contains("same_id"));

    let action = text(&assess(&server, "x", "u1"), "decision");
    let [strictest, first, second] = [&[][..], &["--number", "1"], &["--number", "2"]]
        .map(|number| run_cli(&server, &[&["explain", "x"], number].concat()));
    assert!(strictest.starts_with(&action) && strictest == second, "{strictest}");
    assert!(first.starts_with("PASS"), "{first}");

    let list = format!("  2  {action}  user u1, ");
    for line in ["2 decisions share this ID", "  1  PASS  account a, happened ", &list] {
        assert!(first.contains(line), "{line} is not in {first}");
    }
    let reply = http::get(server.http, "/api/v1/decisions/x?number=3").expect("a response");
    assert!(reply.status == 404 && reply.body.contains("expected 1 to 2"), "{}", reply.body);

    let without_country = json!({
        "transaction_id": "summary", "user_id": "u2", "merchant_id": "m1", "payment_method": "card",
        "transaction_amount": 5, "location_info": { "city": "Wien" },
    });
    server.post_ok("/api/v1/risk/assess", &without_country);

    // This event ID collides with the endpoint `/api/v1/decisions/summary`.
    let unevaluated = run_cli(&server, &["explain", "summary"]);
    assert!(
        unevaluated.contains("  risky_country\n") && unevaluated.contains("country is missing"),
        "{unevaluated}"
    );
}

/// Returns the event IDs of the decisions that match `query`, newest first.
fn listed(server: &Server, query: &str) -> Vec<String> {
    let reply = http::get(server.http, &format!("/api/v1/decisions?{query}")).expect("a response");
    assert_eq!(reply.status, 200, "{query}: {}", reply.body);
    let response = reply.json();
    let decisions = response["decisions"].as_array().expect("an array");
    decisions.iter().map(|decision| text(decision, "event")).collect()
}

#[test]
fn integer_list_entries_may_be_quoted_or_unquoted() {
    let server = Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    let change = |change: Json| server.post_ok("/api/v1/lists/blocked_users", &change);
    change(json!({ "put": [{ "entry": 55 }, { "entry": "-7" }, { "entry": u64::MAX }] }));
    assert_eq!(change(json!({ "remove": ["55", -7, u64::MAX.to_string(), 56] }))["removed"], 3);
}

#[test]
fn only_an_explicit_replacement_shortens_a_list_entry() {
    const LIST: &str = "/api/v1/lists/blocked_users";

    let server = Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    let stored = || http::get(server.http, LIST).unwrap().json()["entries"][0].clone();
    server.post_ok(LIST, &json!({ "put": [{ "entry": "a", "reason": "stolen" }] }));

    let put = ["a", "b", "b"].map(|entry| json!({ "entry": entry, "until": "2100-01-01 00:00:00" }));
    assert_eq!(
        server.post_ok(LIST, &json!({ "put": put })),
        json!({ "put": 1, "added": 1, "kept": 1, "removed": 0 })
    );

    let command = ["rules", "edit-list", "blocked_users", "a", "--for", "1h", "--replace"];
    let printed = run_cli(&server, &command[..6]);
    assert!(printed.contains("0 put") && printed.contains("1 already listed"), "{printed}");
    assert!(stored()["until"].is_null() && stored()["reason"] == "stolen", "{}", stored());

    run_cli(&server, &command);
    assert!(stored()["until"].is_string() && stored()["reason"].is_null(), "{}", stored());
}

#[test]
fn decisions_can_be_filtered_by_outcome() {
    let server = Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    server.post_ok("/api/v1/lists/blocked_users", &json!({ "put": [{ "entry": "bad" }] }));
    let payment = |id: &str, user: &str| {
        let payment = json!({
            "transaction_id": id, "user_id": user, "merchant_id": "m1", "payment_method": "card",
            "transaction_amount": 5,
        });
        server.post_ok("/api/v1/risk/assess", &payment);
    };

    payment("first", "good");
    payment("second", "bad");
    payment("third", "good");
    assert_eq!(listed(&server, ""), ["third", "second", "first"]);
    assert_eq!(listed(&server, "outcome=reject,block"), ["second"]);
    assert_eq!(listed(&server, "outcome=accept&about=good"), ["third", "first"]);
    assert_eq!(listed(&server, "outcome=accept,reject,block&limit=2"), ["third", "second"]);

    let reply = http::get(server.http, "/api/v1/decisions?outcome=refused").expect("a response");
    assert_eq!(reply.status, 400, "{}", reply.body);
    assert!(reply.body.contains("accept, review, reject, block"), "{}", reply.body);
}

/// A table that has no action column, and whose primary key includes the event ID.
const USES: &str = "CREATE TABLE uses (who BIGINT NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(8) NOT NULL,
        size INTEGER, PRIMARY KEY (who, id));
    PARTITION TABLE uses ON COLUMN who; CREATE INDEX uses_by_user ON uses (who, at);";

fn deploy_uses(server: &Server, when: &str) {
    let policy = format!(
        "policy = 'uses'\nevent = {{ table = 'uses', time = 'at', time_mode = 'replay', id = 'id' }}\nentities.user = 'who'
        http.path = '/uses'\notherwise.action = 'PASS'
        [[rule]]\nname = 'large'\nwhen = \"{when}\"\naction = 'STOP'\nreason = 'Large'
        [[rule]]\nname = 'known'\nwhen = 'size > 0'\naction = 'PASS'\nreason = 'Known'"
    );
    server.post_ok("/api/v1/packs/uses", &json!({ "files": { "schema.sql": USES, "uses.toml": policy } }));
}

#[test]
fn history_ends_at_the_decision_and_rule_filter_returns_grounds() {
    let server = Server::with(&Settings::default());
    deploy_uses(&server, "size > 5");
    for (id, size) in [("a", 1), ("b", 9), ("c", 1)] {
        server.post_ok("/uses", &json!({ "who": 7, "id": id, "size": size }));
    }

    let get =
        |path: &str| http::get(server.http, &format!("/api/v1/decisions{path}")).expect("a response").json();
    let history = &get("/b")["history"];
    assert_eq!(
        json!([history[0]["action"], history[1]["action"], history[2]]),
        json!(["STOP", "PASS", null])
    );

    let listed = &get("?rule=large")["decisions"];
    assert_eq!(
        json!([listed[0]["reasons"], listed[0]["grounds"], listed[1]]),
        json!([["Large", "Known"], ["Large"], null])
    );

    // These rows reuse the event ID `b` but have no decision. Some of them are in the same partition as the
    // existing decision for `b`, which must not be attributed to them.
    for who in 8..24 {
        server.volt_sql(&format!("INSERT INTO uses VALUES ({who}, NOW, 'b', 1)"));
        let event = &get(&format!("/about/{who}"))["histories"][0]["events"][0];
        assert_eq!(
            json!([event["values"]["id"], event["action"]]),
            json!(["b", null]),
            "an inserted row has no decision"
        );
    }
}

#[test]
fn explanations_survive_a_column_type_change() {
    let server = Server::with(&Settings::default());
    deploy_uses(&server, "user.uses.sum(u, u.size) > 5");
    let mut explained = Vec::new();
    for ids in [["a", "b"], ["c", "d"]] {
        for id in ids {
            server.post_ok("/uses", &json!({ "who": 7, "id": id, "size": 9 }));
        }
        explained.push((ids[1], explain(&server, ids[1])));
        server.volt_sql("ALTER TABLE uses ALTER COLUMN size DECIMAL");
    }

    for when in ["user.uses.sum(u, u.size) > 5", "size > 5"] {
        deploy_uses(&server, when);
        for (id, before) in &explained {
            assert!(explain(&server, id) == *before && before.contains("u.size"), "{id}, {when}: {before}");
        }
    }
}

#[test]
fn inserted_row_with_the_same_key_and_time_is_not_mistaken_for_the_event() {
    let server = Server::with(&Settings::default());
    deploy_uses(&server, "size > 5 && user.uses.size() > 0");
    let at = "2026-03-02 10:00:00";

    // Insert a row on each side of the event, so that one precedes it in either scan direction.
    server.volt_sql(&format!("INSERT INTO uses VALUES (7, '{at}', 'a', 1)"));
    server.post_ok("/uses", &json!({ "who": 7, "at": at, "id": "b", "size": 9 }));
    server.volt_sql(&format!("INSERT INTO uses VALUES (7, '{at}', 'c', 1)"));

    let verified = run_cli(&server, &["rules", "verify", "uses"]);
    assert!(verified.contains("1 decision, 0 differ"), "{verified}");
}

#[test]
fn cursor_misses_no_decision_under_concurrent_load() {
    const CALLERS: usize = 6;
    const EVENTS: usize = 100;

    let server = Server::with(&Settings::default());
    deploy_uses(&server, "size > 5");
    let mut listed = std::collections::BTreeSet::new();
    let mut cursor = "0".to_string();
    let address = server.http;
    let mut poll = || {
        let page = http::get(address, &format!("/api/v1/decisions?limit=1000&after={cursor}"))
            .expect("a response")
            .json();
        listed.extend(
            page["decisions"].as_array().expect("an array").iter().map(|decision| text(decision, "event")),
        );
        cursor = text(&page, "cursor");
    };

    let send = move |caller: usize| {
        for who in caller * EVENTS..(caller + 1) * EVENTS {
            let event = json!({ "who": who, "id": who.to_string() }).to_string();
            assert_eq!(http::post_json(address, "/uses", &event).expect("a response").status, 200);
        }
    };

    let callers: Vec<_> = (0..CALLERS).map(|caller| std::thread::spawn(move || send(caller))).collect();
    while !callers.iter().all(|caller| caller.is_finished()) {
        poll();
    }

    for caller in callers {
        caller.join().expect("all requests succeed");
    }

    poll();
    assert_eq!(listed.len(), CALLERS * EVENTS);
}

#[test]
fn decision_history_excludes_events_that_arrived_later() {
    let server = Server::with(&Settings::default());
    deploy_uses(&server, "size > 5 && user.uses.size() > 0");
    for (id, hours_ago) in [("c1", 2), ("c2", 1), ("late", 3)] {
        let at_us = (now_s(&server) - 3_600 * hours_ago) * 1_000_000;
        server.post_ok("/uses", &json!({ "who": 7, "id": id, "at": at_us }));
    }

    let history = explanation(&server, "c2")["history"].clone();
    let ids = history.as_array().expect("an array").iter().map(|event| text(&event["values"], "id"));
    assert_eq!(Vec::from_iter(ids), ["c2", "c1"]);
}
