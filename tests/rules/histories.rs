//! Tests of paginated entity histories. Most metro taps have no stored decision, but must be listed and
//! explained in the same way as events that have one.

use super::{deploy_ok, text};
use crate::support::{
    Server, http,
    line::{self, MORNING_MS},
    wait,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use tollgate_rules::bundled::TRANSIT;

const MINUTE_MS: i64 = 60_000;

fn get(server: &Server, path: &str) -> Json {
    let reply = http::get(server.http, &format!("/api/v1/{path}")).expect("a response");
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    reply.json()
}

fn call(server: &Server, procedure: &str, parameters: Json) {
    let path = format!("/api/v1/procedures/{procedure}");
    let body = json!({ "parameters": parameters });
    let reply = server.post(&path, &body);
    assert_eq!(reply.status, 200, "{procedure}: {}", reply.body);
}

fn tap(server: &Server, card: i32, minute: i64, station: i64) {
    call(server, "ValidateEntry", json!([card, MORNING_MS + minute * MINUTE_MS, station, 1, 0]));
}

fn pluck(list: &Json, field: &str) -> Vec<Json> {
    list.as_array().expect("an array").iter().map(|item| item[field].clone()).collect()
}

fn metro() -> Server {
    let server = Server::start();
    line::load(&server);
    line::new_card(&mut server.connect(), 4242, 2_000);
    server
}

#[test]
fn a_tap_is_explained_by_the_taps_before_it() {
    let server = metro();
    for station in 1..=7 {
        tap(&server, 4242, station * 5, station);
    }
    call(&server, "ProcessExit", json!([4242, MORNING_MS + 6 * MINUTE_MS, 9, -1, 0]));
    let history = &get(&server, "decisions/about/4242")["histories"][0];
    assert_eq!((&history["kind"], &history["row"]["balance"]), (&json!("card"), &json!(750)));
    assert_eq!(history["description"], "pay per ride, $7.50 left, enabled");

    let actions = json!(["FRAUD", "FRAUD", "ACCEPT", "ACCEPT", "ACCEPT", "ACCEPT", null, "ACCEPT"]);
    assert_eq!(json!(pluck(&history["events"], "action")), actions);

    // The explanation must not count the tap itself or the one after it.
    let sixth = format!("decisions/{}", text(&history["events"][1], "id"));
    let explained = get(&server, &sixth);
    assert_eq!(explained["sentence"], "FRAUD: Entries at 5 stations in an hour.");
    assert_eq!(explained["what"], "entry at Kendall Square");
    assert_eq!(pluck(&explained["rules"], "hit"), [false, true, false]);
    assert_eq!(pluck(&explained["history"], "id")[0], explained["id"]);

    let totals =
        wait::until_matches(|| get(&server, "decisions/summary"), |totals| totals["decisions_total"] == 7);
    let policy = &totals.expect("taps are counted")["policies"][0];
    assert_eq!(policy["outcomes"], json!({ "accept": 5, "review": 0, "reject": 0, "block": 2 }));
    assert_eq!(pluck(&policy["rules"], "hits_total"), [0, 2, 0]);

    // A stored decision keeps its explanation, and any other is replayed with the active rules.
    deploy_ok(&server, "transit", &[("entry.toml", &TRANSIT[0].1.replace(">= 5", ">= 4"))], None);
    assert_eq!(get(&server, &sixth)["sentence"], explained["sentence"]);
    for (event, differs) in [(2, true), (3, false)] {
        let explained = get(&server, &format!("decisions/{}", text(&history["events"][event], "id")));
        assert_eq!(
            (&explained["action"], &explained["judged_otherwise"]),
            (&json!("ACCEPT"), &json!(differs))
        );
    }
}

#[test]
fn an_accepted_tap_can_be_labeled() {
    let server = metro();
    tap(&server, 4242, 0, 1);
    tap(&server, 4242, 5, 2);
    call(&server, "ProcessExit", json!([4242, MORNING_MS + 6 * MINUTE_MS, 9, -1, 0]));

    let id = text(&get(&server, "decisions")["decisions"][0], "id");
    let reply = server
        .post("/api/v1/packs/transit/policies/entry_fraud/labels", &json!({ "labels": [[id, "fraud"]] }));
    assert_eq!(reply.json()["labelled"], 1, "{}", reply.body);

    let labeled =
        wait::until_matches(|| get(&server, "decisions?label=:fraud"), |page| page["decisions"] != json!([]));
    assert_eq!(pluck(&labeled.expect("the label is indexed")["decisions"], "id"), [id.as_str()]);
    assert_eq!(pluck(&get(&server, "decisions")["decisions"], "action"), ["ACCEPT"; 2]);
    assert_eq!(pluck(&get(&server, &format!("decisions/{id}"))["rules"], "hit"), [false; 3]);

    let totals = &get(&server, "decisions/totals")["rows"][0];
    assert_eq!([&totals["count"], &totals["fraud"], &totals["amounts"][0]["amount"]], [2, 1, 500]);
}

#[test]
fn simultaneous_taps_have_distinct_ids_and_share_a_page() {
    let server = metro();
    for minute in [0, 1, 1, 1] {
        tap(&server, 4242, minute, 4);
    }

    let history = &get(&server, "decisions/about/4242?limit=1")["histories"][0];
    assert_eq!(pluck(&history["events"], "rules"), [json!(["double_tap"]), json!(["double_tap"]), json!([])]);

    for id in pluck(&history["events"], "id") {
        let explained = get(&server, &format!("decisions/{}", id.as_str().expect("an ID")));
        assert!(explained["id"] == id && explained["judged_otherwise"] != true, "{explained}");
    }

    let rest = get(&server, &format!("decisions/about/4242?before={}", text(history, "before")));
    assert_eq!(pluck(&rest["histories"][0]["events"], "action"), ["ACCEPT"]);
    assert_eq!(rest["histories"][0]["before"], Json::Null);
}

#[test]
fn the_newest_taps_are_listed_with_the_check_that_they_failed() {
    let server = metro();
    call(&server, "CARDS.insert", json!({ "card_id": 2, "enabled": 0 }));
    call(&server, "CARDS.insert", json!({ "card_id": 3, "balance": 249 }));
    call(&server, "CARDS.insert", json!({ "card_id": 4, "card_type": 1, "expires": 0 }));

    for card in 1..=4 {
        tap(&server, card, card.into(), card.into());
    }

    tap(&server, 4242, 5, 1);
    let declined = get(&server, "decisions?outcome=reject,block");
    let reasons = [
        "The card had expired",
        "The balance was less than the fare",
        "The card was disabled",
        "The card was unknown",
    ];
    assert_eq!(pluck(&declined["decisions"], "reasons"), reasons.map(|reason| json!([reason])));

    let explained = get(&server, &format!("decisions/{}", text(&declined["decisions"][1], "id")));
    assert_eq!(explained["passed"], json!(["The card was known", "The card was enabled"]));

    let cards = |query: &str| pluck(&json!(pluck(&get(&server, query)["decisions"], "about")), "card");
    assert_eq!(cards(&format!("decisions?after={}", text(&declined, "cursor"))), [4242]);
    assert_eq!(cards("decisions?limit=2"), [4242, 4]);
    assert_eq!(cards("decisions?about=3"), [3]);
    assert_eq!(cards("decisions?action=ACCEPT"), [4242]);

    for key in ["5", "no-number", "99999999999", "-2147483648"] {
        assert_eq!(get(&server, &format!("decisions/about/{key}"))["histories"], json!([]), "{key}");
    }
}

#[test]
fn the_events_of_a_device_are_gathered_from_all_partitions() {
    let server = Server::start();
    let schema = "CREATE TABLE visits (who INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(9), device_id VARCHAR(9));
                  PARTITION TABLE visits ON COLUMN who; CREATE INDEX of_who ON visits (who, at);
                  CREATE INDEX of_device ON visits (device_id, at);";
    let policy = r#"
        policy = "visit"
        procedure = "Visit"
        event = { table = "visits", time = "at", time_mode = "replay", id = "id", history = "visits" }
        entities = { guest = "who", device = "device_id" }
        rule = [{ name = "shared", when = 'device.visits.within("1h").size() >= 18', action = "REJECT", reason = "Shared" }]
        otherwise = { action = "ACCEPT" }"#;
    deploy_ok(&server, "visits", &[("schema.sql", schema), ("visit.toml", policy)], None);

    for who in 0..20 {
        call(&server, "Visit", json!([who, MORNING_MS * 1000 + who, format!("v{who}"), "d1"]))
    }

    let mut guests = Vec::new();
    let mut query = String::new();
    for length in [3, 3, 3, 3, 3, 3, 2] {
        let history =
            &get(&server, &format!("decisions/about/d1?kind=device&limit=3{query}"))["histories"][0];
        let page = pluck(&json!(pluck(&history["events"], "values")), "who");
        assert_eq!((page.len(), history["before"].is_null()), (length, length < 3), "{history}");

        guests.extend(page);
        query = format!("&before={}", history["before"].as_str().unwrap_or_default());
    }
    assert_eq!(guests, (0..20).rev().collect::<Vec<_>>());

    let declined = &get(&server, "decisions/about/d1?outcome=reject")["histories"][0]["events"];
    assert_eq!(pluck(declined, "reasons"), [json!(["Shared"]), json!(["Shared"])]);
    assert_eq!(get(&server, &format!("decisions/{}", text(&declined[0], "id")))["event"], "v19");
}

#[test]
fn event_without_an_id_links_to_its_decision_only_with_server_time() {
    let server = Server::start();
    let schema =
        "CREATE TABLE visits (who INTEGER NOT NULL, at TIMESTAMP DEFAULT NOW NOT NULL, action VARCHAR(8));
                  PARTITION TABLE visits ON COLUMN who; CREATE INDEX of_who ON visits (who, at);";
    let policy = r#"
        policy = "visit"
        procedure = "Visit"
        event = { table = "visits", time = "at", time_mode = "replay", history = "visits" }
        entities = { guest = "who" }
        http = { path = "/visits", body = { who = "who", at = "at" } }
        rule = [{ name = "seven", when = "who == 7", action = "REJECT", reason = "Seven" }]
        otherwise = { action = "ACCEPT" }"#;

    deploy_ok(&server, "visits", &[("schema.sql", schema), ("visit.toml", policy)], None);
    call(&server, "Visit", json!([7, MORNING_MS * 1000]));
    call(&server, "Visit", json!([7, null]));

    let events = &get(&server, "decisions/about/7")["histories"][0]["events"];
    assert_eq!(pluck(events, "outcome"), ["reject", "reject"]);
    assert_eq!(pluck(events, "reasons"), [json!(["Seven"]), Json::Null]);

    let explained = get(&server, &format!("decisions/{}", text(&events[0], "id")));
    assert_eq!((&explained["sentence"], &events[1]["id"]), (&json!("REJECT: Seven."), &Json::Null));
}

#[test]
fn decisions_of_one_transaction_are_distinct() {
    let server = Server::start();
    let schema = "
        CREATE TABLE visits (who INTEGER NOT NULL, at TIMESTAMP NOT NULL,
            tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN, tollgate_result INTEGER HIDDEN);
        PARTITION TABLE visits ON COLUMN who; CREATE INDEX of_who ON visits (who, at);";
    let policy = r#"
        policy = "visit"
        event = { table = "visits", time = "at", time_mode = "replay", store = "flagged" }
        entities = { guest = "who" }
        rule = [{ name = "many", when = 'guest.visits.around("1h").size() >= 3', action = "REJECT" }]
        otherwise = { action = "ACCEPT" }"#;
    deploy_ok(&server, "visits", &[("schema.sql", schema), ("visit.toml", policy)], None);

    let procedure = "
        CREATE PROCEDURE five(p_who INTEGER, p_at TIMESTAMP) LANGUAGE plpgsql AS $$
        BEGIN
            FOR i IN 1..5 LOOP
                PERFORM visits.visit(p_who, p_at);
            END LOOP;
        END $$";
    server.post_ok("/api/v1/sql", &json!({ "sql": procedure }));
    call(&server, "five", json!([7, MORNING_MS * 1000]));

    let events = &get(&server, "decisions/about/7")["histories"][0]["events"];
    assert_eq!(pluck(events, "outcome"), ["reject", "reject", "accept", "accept", "accept"]);

    let ids = BTreeSet::from_iter(events.as_array().expect("events").iter().map(|event| text(event, "id")));
    assert_eq!(ids.len(), 5, "{ids:?}");
    for id in ids {
        let explained = get(&server, &format!("decisions/{id}"));
        assert!(explained["id"] == id && explained["judged_otherwise"] != true, "{explained}");
    }

    // No index yields all accepted events, and a file cannot say that it lacks them.
    let export = |query: &str| http::get(server.http, &format!("/api/v1/decisions/export{query}")).unwrap();
    assert_eq!(export("").status, 400);
    assert_eq!(export("?entity=7").body.lines().count(), 1 + 5);
}
