//! Tests that oversized, deeply nested, mistyped or malformed events and packs are rejected with a clear
//! error, and that the server keeps running.

use super::{deploy, pack_directory};
use crate::support::{Server, Settings, http, wait};
use serde_json::{Value as Json, json};

const PATH: &str = "/api/v1/risk/assess";

fn start() -> Server {
    Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() })
}

/// Returns a valid payment body with `field` added or overwritten.
fn payment(field: &str, value: &Json) -> String {
    let mut payment =
        json!({ "user_id": "u1", "transaction_amount": 5, "merchant_id": "m1", "payment_method": "card" });
    payment[field] = value.clone();
    payment.to_string()
}

fn assert_healthy(server: &Server) {
    let reply = http::post_json(server.http, PATH, &payment("user_id", &json!("u1")));
    assert_eq!(reply.expect("a response").status, 200);
}

#[test]
fn invalid_events_are_rejected() {
    let server = start();
    let check = |body: &str, status: u16, field: &str, message: &str| {
        let reply = server.post(PATH, body);
        let error = &reply.json()["error"];
        let excerpt = &body[..body.floor_char_boundary(200)];
        assert_eq!(
            (reply.status, error["parameter"].as_str().unwrap_or("")),
            (status, field),
            "{excerpt}: {error}"
        );
        assert!(error["message"].as_str().is_some_and(|text| text.contains(message)), "{excerpt}: {error}");
    };

    let malformed = "invalid JSON object";
    for body in ["", "null", "[]", "5", "{", "{\"user_id\": }", "\u{1}"] {
        check(body, 400, "", malformed);
    }

    check("{\"user_id\": \"\\ud800\"}", 422, "user_id", "hex escape");
    check(&payment("other", &json!("x".repeat(3 << 20))), 413, "", "exceeds the limit");
    let deep = |open: &str, close: &str| format!("{}1{}", open.repeat(100_000), close.repeat(100_000));
    check(&format!("{{\"other\": {}}}", deep("[", "]")), 422, "user_id", "is missing");
    check(&format!("{{\"user_id\": {}}}", deep("[", "]")), 422, "user_id", "expected VARCHAR");
    check(&payment("user_id", &json!("u".repeat(65))), 422, "user_id", "64");
    check(&payment("user_id", &json!(7)), 422, "user_id", "expected VARCHAR");
    check(&payment("user_id", &Json::Null), 422, "user_id", "must not be null");
    check(&payment("transaction_amount", &json!("much")), 422, "transaction_amount", "much");
    check(&payment("transaction_amount", &json!(0)), 422, "transaction_amount", "greater than 0");
    check(&payment("transaction_amount", &json!(1e300)), 422, "transaction_amount", "range");
    check(&payment("device_info", &json!(5)), 422, "device_info", "is not an object");
    check(&payment("device_info", &json!({ "is_rooted": 2.5 })), 422, "device_info.is_rooted", "2.5");
    check(&payment("location_info", &json!({ "country": "GER" })), 422, "location_info.country", "2");

    let twice = payment("user_id", &json!("u1")).replacen('{', "{\"user_id\":\"u2\",", 1);
    check(&twice, 422, "user_id", "specified more than once");
    let twice = payment("device_info", &json!({})).replace("{}", "{\"device_id\":\"a\",\"device_id\":\"b\"}");
    check(&twice, 422, "device_info.device_id", "specified more than once");
    assert_healthy(&server);
}

const SCHEMA: &str = "
CREATE TABLE things (owner BIGINT NOT NULL, at TIMESTAMP NOT NULL, size BIGINT NOT NULL, action VARCHAR(8) NOT NULL);
PARTITION TABLE things ON COLUMN owner;
CREATE INDEX things_of_owner ON things (owner, at);
";

/// Returns a minimal policy with `more` appended.
fn policy(more: &str) -> String {
    format!(
        "policy = \"things\"\nprocedure = \"CheckThing\"\nevent = {{ table = \"things\", time = \"at\" }}\n\
         entities = {{ owner = \"owner\" }}\notherwise = {{ action = \"PASS\" }}\n{more}"
    )
}

fn rule(name: &str, when: &str) -> String {
    format!("[[rule]]\nname = \"{name}\"\nwhen = '{when}'\naction = \"STOP\"\n")
}

#[test]
fn invalid_packs_are_rejected() {
    let server = start();
    let check = |schema: &str, policy: &str, message: &str| {
        let reply = deploy(&server, "things", &[("schema.sql", schema), ("things.toml", policy)], None);
        let excerpt = &policy[..policy.floor_char_boundary(400)];
        assert!((400..500).contains(&reply.status), "{}: {excerpt}", reply.status);
        let error = reply.json()["error"]["message"].as_str().unwrap_or_default().to_string();
        assert!(error.contains(message), "{excerpt}: {}", &error[..error.floor_char_boundary(500)]);
    };
    let with = |more: &str, message: &str| check(SCHEMA, &policy(more), message);
    let rules =
        |count: u32| (0..count).map(|number| rule(&format!("r{number}"), "size > 1")).collect::<String>();

    with(&rules(10_001), "(the limit is 10000)");
    with(&rules(20_000), "bytes");
    with("[let]\na = 'b + 1'\nb = 'a + 1'\n", "things.toml:7:6: error");
    with("[let]\na = 'a + 1'\n", "things.toml:7:6: error");
    with(&rule("deep", &format!("{}true{}", "(".repeat(50_000), ")".repeat(50_000))), "things.toml:8:");
    with(&rule("deep", &format!("{}true", "!".repeat(50_000))), "things.toml:8:");
    with(&format!("x = {}{}", "[".repeat(50_000), "]".repeat(50_000)), "things.toml:6:");
    with(&format!("{} = 1", vec!["a"; 50_000].join(".")), "recursion limit");
    with("policy = \"again\"", "things.toml:6:1: error: duplicate key `policy`; merge");
    with("lots = 99999999999999999999999999", "things.toml:6:");
    let score = "[score]\n[[level]]\nfrom = 0\nlevel = \"LOW\"\naction = \"PASS\"\n";
    with(&format!("{}points = {}\n{score}", rule("r", "true"), i64::MAX), "add up to more than 100000");
    with(&(rule("r", "true") + &rule("r", "false")), "duplicate rule name r");
    with("\u{0}", "things.toml:6:");
    with("[http]\npath = \"no path\"", "invalid path 'no path'");

    check(
        SCHEMA,
        &policy("").replace("CheckThing", "ValidateEntry"),
        "duplicate procedure name ValidateEntry",
    );
    check(SCHEMA, &policy("").replace("\"things\", time", "\"TOLLGATE_REVIEWS\", time"), "unknown table");
    check(
        SCHEMA,
        &policy("").replace("CheckThing", "@Ping"),
        "things.toml:2:13: error: invalid procedure name '@Ping'",
    );
    let topic = "[kafka]\ntopic = \"things; DROP TABLE cards\"";
    with(topic, "things.toml:7:9: error: invalid topic name 'things; DROP TABLE cards'");

    check("CREATE TABLE things (owner BIGGINT);", &policy(""), "schema.sql:1:28: error");
    check("DROP TABLE cards;", &policy(""), "schema.sql:1:12: error: table CARDS does not exist");
    check("CREATE TABLE tollgate_decisions (id INTEGER);", &policy(""), "reserved for system tables");
    check(&format!("{SCHEMA}{}", "-- much to say\n".repeat(100_000)), &policy(""), "bytes");
    check("", "", "things.toml");

    let reply = deploy(&server, "things;", &[("things.toml", &policy(""))], None);
    assert!(reply.status == 422 && reply.body.contains("invalid pack name"), "{}", reply.body);
    for body in ["", "{}", "{\"files\": {\"a.toml\": 5}}", "{\"files\": {}}"] {
        let reply = http::post_json(server.http, "/api/v1/packs/things", body);
        assert!((400..500).contains(&reply.expect("a response").status), "{body}");
    }
    assert_healthy(&server);

    // A thousand rules are within the limit.
    let many = policy(&rules(1000));
    let reply = deploy(&server, "things", &[("schema.sql", SCHEMA), ("things.toml", &many)], None);
    assert_eq!(reply.status, 200, "{}", reply.body);
    let thing = json!({ "parameters": { "owner": 1, "size": 2 } }).to_string();
    let reply = http::post_json(server.http, "/api/v1/procedures/CheckThing", &thing).expect("a response");
    assert!(reply.status == 200 && reply.body.contains("STOP"), "{}", reply.body);
    assert_healthy(&server);
}

/// Asserts that a short call succeeds. On a busy machine it can reach the time limit, which rolls it back,
/// so that error is retried.
#[track_caller]
fn assert_succeeds(call: impl Fn() -> http::Reply) {
    let timed_out = |body: &str| body.contains("exceeded its time limit") || body.contains("query timeout");
    let reply = wait::until_matches(call, |reply| !timed_out(&reply.body));
    let reply = reply.expect("the call finishes within the time limit");
    assert_eq!(reply.status, 200, "{}", reply.body);
}

#[test]
fn slow_rules_are_aborted_at_the_call_time_limit() {
    let server = Server::with(&Settings { keys: "procedures.time_limit_ms = 1500", ..Settings::default() });
    let schema = "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, n INTEGER);
        PARTITION TABLE e ON COLUMN k; CREATE INDEX e_of_k ON e (k, at);";
    let policy = "policy = 'p'\nevent = { table = 'e', time = 'at' }\nentities.u = 'k'\nhttp.path = '/p'
        otherwise.action = 'PASS'\n[[rule]]\nname = 'r'\naction = 'STOP'
        when = 'u.e.exists(a, u.e.exists(b, u.e.exists(c, SLOW)))'";

    // These steps are slow enough to reach the time limit before the step budget.
    let slow = format!("string(a.at + (b.at - c.at)){}.size() == 0", ".reverse()".repeat(30));
    let policy = &policy.replace("SLOW", &slow)[..];
    let later = policy.replace("action = 'STOP'", "after = '0s'\ntag = ['t']")
        + "\n[tags]\nt = { of = 'u', lasts = '1d' }";
    assert_succeeds(|| deploy(&server, "p", &[("p.toml", policy), ("schema.sql", schema)], None));

    for text in
        ["INSERT INTO e VALUES (1, '2026-03-02', 1)"].into_iter().chain(["INSERT INTO e SELECT * FROM e"; 11])
    {
        assert_succeeds(|| server.post("/api/v1/sql", &format!(r#"{{ "sql": "{text}" }}"#)));
    }
    let timed_out = server.post("/p", r#"{ "k": 1 }"#);
    assert!(
        timed_out.status != 200 && timed_out.body.contains("exceeded its time limit"),
        "{}",
        timed_out.body
    );
    assert_succeeds(|| server.post("/p", r#"{ "k": 2 }"#));

    assert_succeeds(|| deploy(&server, "p", &[("p.toml", &later), ("schema.sql", schema)], None));
    assert_succeeds(|| server.post("/p", r#"{ "k": 1 }"#));
    server.wait_for_log("rule r of p.p: @TimersFire exceeded its time limit of 1s");
    server.wait_for_log("; will be retried)");
}

#[test]
fn scheduled_run_reports_a_failing_entity_and_evaluates_the_others() {
    let server = Server::with(&Settings { partitions: 1, ..Settings::default() });
    let schema = "CREATE TABLE a (k BIGINT NOT NULL PRIMARY KEY, n INTEGER, CHECK (k <> 3 OR n = 0));
        PARTITION TABLE a ON COLUMN k;";
    let policy = "policy = 'p'\nevery = '1s'\nentities.u = { column = 'k', row = 'a' }
        [[rule]]\nname = 'r'\nwhen = 'u.n == 0'\nset = { 'u.n' = 1 }";
    assert_succeeds(|| deploy(&server, "p", &[("p.toml", policy), ("schema.sql", schema)], None));
    assert_succeeds(|| server.http_sql("INSERT INTO a SELECT k, 0 FROM GENERATE_SERIES(1, 9) AS g(k)"));

    wait::until_true(|| server.http_sql("SELECT SUM(n) FROM a").body.contains("[[8]]")).unwrap();
    let findings = || http::get(server.http, "/api/v1/streams/TOLLGATE_FINDINGS").unwrap().body;
    wait::until_matches(findings, |body| body.contains("rule r could not be evaluated")).unwrap();
}
