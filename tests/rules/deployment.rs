//! Tests of deployment under load. No call may fail, each call must use either the old or the new rules, and
//! the active rules must survive a crash regardless of the configuration.

use super::{deploy, deploy_ok, text, write_pack};
use crate::support::{
    Server, Settings, ad_hoc,
    http::{self, PersistentConnection},
    line, wait,
};
use serde_json::{Value as Json, json};
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
    thread,
};
use tollgate_schema::value::Value;

const SCHEMA: &str = "
CREATE TABLE payments (
  user_id         VARCHAR(32 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  payment_id      BIGINT             NOT NULL,
  amount          BIGINT             NOT NULL,
  action          VARCHAR(8 BYTES)   NOT NULL,
  label           VARCHAR(16 BYTES)
);
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
";

/// Returns a policy that declines payments above `limit`.
fn policy(limit: i64) -> String {
    format!(
        r#"
policy = "limit"
procedure = "Pay"

[event]
table = "payments"
time = "at"
id = "payment_id"
label = "label"

[entities]
user = "user_id"

[http]
path = "/pay"
body = {{ user_id = "user_id", payment_id = "payment_id", amount = "amount" }}
answer = {{ id = "payment_id", action = "decision.action", ruleset = "decision.ruleset", reasons = "decision.reasons" }}

[[rule]]
name = "large"
when = 'amount > {limit}'
action = "REFUSE"
reason = "{{amount}} is more than {limit}"

[otherwise]
action = "PASS"
"#
    )
}

/// The first limit; each deployment raises it by one.
const LIMIT: i64 = 100;

struct Fixture {
    server: Server,
    /// The directory that holds the pack listed in the configuration.
    _directory: tempfile::TempDir,
}

fn start() -> Fixture {
    let directory = tempfile::tempdir().expect("a directory");
    let files = [("schema.sql", SCHEMA), ("limit.toml", &policy(LIMIT))];
    let packs = vec![write_pack(directory.path(), "limits", &files)];
    Fixture { server: Server::with(&Settings { packs, ..Settings::default() }), _directory: directory }
}

fn pay(server: &Server, payment: i64, amount: i64) -> Json {
    let body = json!({ "user_id": format!("u{}", payment % 7), "payment_id": payment, "amount": amount });
    server.post_ok("/pay", &body)
}

/// Returns the ruleset and files of the `limits` pack, if it is active.
fn active_pack(server: &Server) -> Option<Json> {
    let mut packs = http::get(server.http, "/api/v1/packs").expect("a response").json();
    let packs = packs["packs"].as_array_mut().expect("an array").drain(..);
    packs.into_iter().find(|pack| pack["pack"] == "limits")
}

fn ruleset(server: &Server) -> String {
    text(&active_pack(server).expect("the pack is active"), "ruleset")
}

/// Shared state of clients that send payments continuously.
struct Load {
    next_payment: AtomicI64,
    completed: AtomicUsize,
    stop: AtomicBool,
    /// The rulesets of the acknowledged deployments, in order.
    rulesets: Mutex<Vec<String>>,
}

impl Load {
    fn new(ruleset: String) -> Load {
        Load {
            next_payment: AtomicI64::new(1_000_000),
            completed: AtomicUsize::new(0),
            stop: AtomicBool::new(false),
            rulesets: Mutex::new(vec![ruleset]),
        }
    }

    fn rulesets(&self) -> Vec<String> {
        self.rulesets.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn add(&self, ruleset: String) {
        self.rulesets.lock().unwrap_or_else(PoisonError::into_inner).push(ruleset);
    }

    /// Sends pipelined payments with amounts around the limits until stopped. For each payment, returns the
    /// number of deployments acknowledged before it was sent, its amount and the response.
    fn pay(&self, server: &Server) -> Vec<(usize, i64, Json)> {
        const IN_FLIGHT: usize = 4;

        let mut connection = PersistentConnection::open(server.http).expect("a connection");
        let mut responses = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let deployed = self.rulesets().len();
            let first = self.next_payment.fetch_add(IN_FLIGHT as i64, Ordering::Relaxed);
            let payments = first..first + IN_FLIGHT as i64;
            let amount = |payment: i64| LIMIT + payment % 30;

            for payment in payments.clone() {
                let user = format!("u{}", payment % 100);
                let body = json!({ "user_id": user, "payment_id": payment, "amount": amount(payment) });
                connection.send("/pay", &body.to_string()).expect("the request is sent");
            }

            for payment in payments {
                let reply = connection.receive().expect("a response");
                assert_eq!(reply.status, 200, "{}", reply.body);
                responses.push((deployed, amount(payment), reply.json()));
                self.completed.fetch_add(1, Ordering::Relaxed);
            }
        }

        responses
    }

    /// Waits until the clients have received `more` additional responses.
    fn wait(&self, more: usize) {
        let enough = self.completed.load(Ordering::Relaxed) + more;
        let reached = wait::until_true(|| self.completed.load(Ordering::Relaxed) >= enough);
        assert!(reached.is_some(), "timed out waiting for responses");
    }

    /// Sends payments over several connections while `change` runs.
    fn during(&self, server: &Server, change: impl FnOnce()) -> Vec<(usize, i64, Json)> {
        /// A guard that stops the clients even if `change` panics.
        struct Stop<'a>(&'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }

        thread::scope(|scope| {
            let callers: Vec<_> = (0..4).map(|_| scope.spawn(|| self.pay(server))).collect();
            {
                let _stop = Stop(&self.stop);
                change();
            }
            callers.into_iter().flat_map(|caller| caller.join().expect("every call succeeds")).collect()
        })
    }
}

#[test]
fn each_payment_uses_either_the_old_or_the_new_rules() {
    const DEPLOYMENTS: i64 = 20;

    let Fixture { server, _directory } = start();
    let load = Load::new(ruleset(&server));
    let responses = load.during(&server, || {
        for deployment in 1..=DEPLOYMENTS {
            load.wait(20);
            let before = load.rulesets().pop().expect("at least one ruleset");
            let policy = policy(LIMIT + deployment);
            let files = [("schema.sql", SCHEMA), ("limit.toml", &policy)];
            load.add(deploy_ok(&server, "limits", &files, Some(&before)));
        }
        load.wait(20);
    });

    let rulesets = load.rulesets();
    let mut seen = vec![0; rulesets.len()];
    for (deployed, amount, response) in responses {
        let ruleset = text(&response, "ruleset");
        let ruleset = rulesets.iter().position(|known| *known == ruleset).expect("a deployed ruleset");

        // A payment must see every deployment that was acknowledged before it was sent.
        assert!(ruleset + 1 >= deployed, "{response} used ruleset {ruleset} after {deployed} deployments");

        let limit = LIMIT + ruleset as i64;
        assert_eq!(response["action"], if amount > limit { "REFUSE" } else { "PASS" }, "{response}");

        if amount > limit {
            assert_eq!(response["reasons"], json!([format!("{amount} is more than {limit}")]));
        }

        seen[ruleset] += 1;
    }

    assert!(seen.iter().all(|count| *count > 0), "every ruleset must decide a payment: {seen:?}");
}

#[test]
fn stale_or_invalid_deployment_changes_nothing() {
    let Fixture { server, _directory } = start();
    let before = active_pack(&server);
    let seen = ruleset(&server);
    let invalid = policy(5).replace("amount > 5", "amont > 5");
    let files = [("schema.sql", SCHEMA), ("limit.toml", invalid.as_str())];
    let rejected = deploy(&server, "limits", &files, Some(&seen));
    let line = 1 + invalid.lines().position(|line| line.contains("amont")).expect("the misspelled name");
    let location = format!("limit.toml:{line}:9: error");
    assert_eq!((rejected.status, rejected.json()["error"]["code"].as_str()), (422, Some("invalid_rules")));
    assert!(
        rejected.body.contains(&location) && rejected.body.contains("amount"),
        "{location}: {}",
        rejected.body
    );

    let invalid = SCHEMA.replace("BIGINT  ", "BIGGINT ");
    let rejected = deploy(&server, "limits", &[("schema.sql", &invalid), ("limit.toml", &policy(5))], None);
    assert_eq!(rejected.status, 422, "{}", rejected.body);
    assert!(
        rejected.body.contains("schema.sql:5:19: error") && rejected.body.contains("BIGGINT"),
        "{}",
        rejected.body
    );
    assert_eq!(active_pack(&server), before);

    // Exactly one of several concurrent deployments with the same `If-Match` value may succeed.
    let changes = thread::scope(|scope| {
        let change = |limit| {
            let server = &server;
            let seen = &seen;
            scope.spawn(move || {
                let policy = policy(limit);
                deploy(server, "limits", &[("schema.sql", SCHEMA), ("limit.toml", &policy)], Some(seen))
            })
        };

        let changes: Vec<_> = (1..=4).map(change).collect();
        changes.into_iter().map(|change| change.join().expect("a response")).collect::<Vec<_>>()
    });
    let (done, rejected): (Vec<_>, Vec<_>) = changes.iter().partition(|reply| reply.status == 200);
    assert_eq!(done.len(), 1, "{:?}", changes.iter().map(|reply| &reply.body).collect::<Vec<_>>());
    assert!(rejected.iter().all(|reply| reply.status == 412), "{}", rejected[0].body);
    assert_eq!(ruleset(&server), text(&done[0].json(), "ruleset"));
}

#[test]
fn pack_cannot_take_over_a_path_or_table() {
    let Fixture { server, _directory } = start();
    let other = policy(LIMIT).replace("\"Pay\"", "\"PayElsewhere\"");
    let rejected = deploy(&server, "elsewhere", &[("schema.sql", SCHEMA), ("limit.toml", &other)], None);
    let expected = "policy limit of pack limits already uses path /pay; choose a different path for policy limit of \
         pack elsewhere";
    assert!(rejected.status == 422 && rejected.body.contains(expected), "{}", rejected.body);
    assert_eq!(pay(&server, 1, 1)["ruleset"], ruleset(&server));

    let other = other.replace("\"/pay\"", "\"/pay/elsewhere\"");
    let rejected = deploy(&server, "elsewhere", &[("schema.sql", SCHEMA), ("limit.toml", &other)], None);
    assert!(rejected.body.contains("table PAYMENTS is already declared by pack limits"), "{}", rejected.body);
    deploy_ok(&server, "elsewhere", &[("limit.toml", &other)], None);
}

/// Returns the pack files with an optional `channel` column, which is added in the middle of the table and as
/// the first response field.
fn extended() -> [(&'static str, String); 2] {
    let column = "  amount          BIGINT             NOT NULL,\n";
    let schema =
        SCHEMA.replace(column, &format!("  channel VARCHAR(8 BYTES) DEFAULT 'web' NOT NULL,\n{column}"));
    let policy = policy(LIMIT)
        .replace("body = { user_id = \"user_id\",", "body = { user_id = \"user_id\", channel = \"channel\",")
        .replace("answer = { id = \"payment_id\",", "answer = { channel = \"channel\", id = \"payment_id\",");
    [("schema.sql", schema), ("limit.toml", policy)]
}

#[test]
fn deployment_adds_a_column_under_load() {
    let Fixture { server, _directory } = start();
    let old = pay(&server, 1, LIMIT + 1);
    let load = Load::new(text(&old, "ruleset"));
    let [(schema, schema_text), (limit, limit_text)] = extended();
    let responses = load.during(&server, || {
        load.wait(50);
        load.add(deploy_ok(&server, "limits", &[(schema, &schema_text), (limit, &limit_text)], None));
        load.wait(50);
    });

    let rulesets = load.rulesets();
    for (deployed, _, response) in responses {
        let is_new = text(&response, "ruleset") == rulesets[1];
        assert!(is_new || deployed == 1, "{response}");
        assert_eq!(response.get("channel"), is_new.then(|| json!("web")).as_ref(), "{response}");
    }

    let body = json!({ "user_id": "u2", "payment_id": 2, "amount": 1, "channel": "shop" }).to_string();
    let reply = server.post("/pay", &body);
    assert_eq!(reply.json()["channel"], "shop");

    // An earlier decision is still returned on retry, and can still be labeled.
    let again = pay(&server, 1, LIMIT + 1);
    assert_eq!((&again["id"], &again["action"]), (&old["id"], &old["action"]));
    assert_eq!((&again["ruleset"], &again["channel"]), (&old["ruleset"], &json!("web")));

    let mut connection = server.connect();
    for payment in ["1", "2"] {
        let label = [Value::from(payment), Value::from("fraud")];
        assert_eq!(line::succeed(&mut connection, "Pay.label", &label), Some(Value::BigInt(1)));
    }

    let labeled = "SELECT COUNT(*) FROM payments WHERE label = 'fraud' AND payment_id < 3";
    let labeled = [Value::from(labeled)];
    assert_eq!(line::succeed(&mut connection, "@AdHoc", &labeled), Some(Value::BigInt(2)));
}

#[test]
fn active_rules_survive_a_crash() {
    let Fixture { mut server, _directory } = start();
    let deployed = policy(LIMIT + 50);
    let files = [("schema.sql", SCHEMA), ("limit.toml", deployed.as_str())];
    let ruleset = deploy_ok(&server, "limits", &files, None);
    let check = |server: &Server, payment: i64| {
        let response = pay(server, payment, LIMIT + 50);
        assert_eq!((&response["action"], &response["ruleset"]), (&json!("PASS"), &json!(ruleset)));
    };

    check(&server, 1);
    server.kill();
    server.restart();
    check(&server, 2);

    let drop_pack = [Value::from("DROP PACK limits")];
    line::succeed(&mut server.connect(), "@AdHoc", &drop_pack);
    let is_gone = |server: &Server| {
        let reply = server.post("/pay", "{}");
        assert_eq!((reply.status, active_pack(server)), (404, None), "{}", reply.body);
    };

    is_gone(&server);
    server.kill();
    server.restart();
    is_gone(&server);
    let count = [Value::from("SELECT COUNT(*) FROM payments")];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(2)));

    assert_eq!(deploy_ok(&server, "limits", &files, None), ruleset);
    check(&server, 3);
    check(&server, 1);

    // The pack stays active after it is removed from the configuration.
    let named = format!("packs = {:?}", [_directory.path().join("limits")]);
    server.change_config(&named, "packs = []");
    server.kill();
    server.restart();
    check(&server, 4);
    assert!(server.stop().success(), "{}", server.log());

    server.restart();
    check(&server, 5);
}

#[test]
fn a_decision_is_explained_after_its_pack_is_dropped() {
    let Fixture { server, _directory } = start();
    pay(&server, 77, LIMIT + 1);
    assert!(ad_hoc::response(&mut server.connect(), "DROP PACK limits").is_success());
    let explained = http::get(server.http, "/api/v1/decisions/77").expect("a response");
    assert_eq!(explained.json()["rules"][0]["hit"], true, "{}", explained.body);
}

#[test]
fn added_ttl_expires_earlier_decisions() {
    let Fixture { server, .. } = &start();
    pay(server, 1, 10);
    let status = || http::get(server.http, "/api/v1/decisions/1").expect("a response").status;
    assert_eq!(status(), 200);

    let ddl = [Value::from("ALTER TABLE payments ADD USING TTL 1 SECONDS ON COLUMN at")];
    line::succeed(&mut server.connect(), "@AdHoc", &ddl);
    wait::until_true(|| status() == 404).expect("the decision expires with its row");
}

#[test]
fn idempotency_key_survives_switching_between_single_and_multi_partition_rules() {
    let Fixture { server, .. } = &start();
    let local = policy(LIMIT).replace("id = \"payment_id\"\nlabel = \"label\"", "");
    let wide =
        local.replace("reason = ", "list = { large = \"1d\" }\nreason = ") + "[lists]\nlarge = \"user_id\"";
    let mut payments = 0;

    for rules in [&local, &wide, &local] {
        let files = json!({ "schema.sql": SCHEMA, "limit.toml": rules });
        let request = json!({ "files": files, "allow_breaking_changes": true });
        server.post_ok("/api/v1/packs/limits", &request.to_string());

        payments += 8;
        for payment in 0..payments {
            let body = json!({ "user_id": format!("u{payment}"), "payment_id": payment, "amount": 1 });
            let headers = format!("Content-Type: application/json\r\nIdempotency-Key: key-{payment}");
            let reply =
                http::post_with(server.http, "/pay", &headers, &body.to_string()).expect("a response");
            assert_eq!(reply.status, 200, "{}", reply.body);
        }

        let count = [Value::from("SELECT COUNT(*) FROM payments")];
        assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(payments)));
    }
}

#[test]
fn retry_by_event_id_gets_its_decision_after_its_lookup_key_is_removed() {
    let server = Server::start();
    let schema = "CREATE TABLE pays (card VARCHAR(8) NOT NULL, id INTEGER NOT NULL, at TIMESTAMP NOT NULL,
            currency VARCHAR(3) NOT NULL, cents BIGINT NOT NULL, euros BIGINT NOT NULL);
        PARTITION TABLE pays ON COLUMN card;
        CREATE INDEX pays_of_card ON pays (card, at);
        CREATE PROCEDURE charge(p_card varchar, p_id integer, p_currency varchar, OUT result varchar)
            PARTITION ON TABLE pays COLUMN card LANGUAGE plpgsql AS $$
            BEGIN
                PERFORM cards.pays(card => p_card, id => p_id, currency => p_currency, cents => 5);
                result := 'first';
            EXCEPTION WHEN unique_violation THEN result := 'retry';
            END $$;";
    let rules = r#"policy = 'pays'
        http.path = '/pay'
        entities.holder = 'card'
        otherwise.action = 'APPROVE'
        [[rule]]
        name = 'limit'
        when = 'euros + holder.pays.within("1d").sum(p, p.euros) > 99'
        action = 'REJECT'
        [event]
        table = 'pays'
        time = 'at'
        id = 'id'
        inputs = { euros = 'cents * int(lookup("rates.csv", currency, "rate"))' }"#;
    let deploy = |rates: &str| {
        let rates = format!("currency,rate\n{rates}");
        let files = json!({ "schema.sql": schema, "pays.toml": rules, "rates.csv": rates });
        let request = json!({ "files": files, "allow_breaking_changes": true });
        server.post_ok("/api/v1/packs/cards", &request.to_string());
    };
    let pay = |id: i32, cents: i32| {
        let body = json!({ "card": "c", "id": id, "currency": "CHF", "cents": cents });
        let reply = server.post("/pay", &body.to_string());
        (reply.status, reply.body)
    };
    let charge = |id: i32| {
        server.post("/api/v1/procedures/charge", &json!({ "parameters": ["c", id, "CHF"] }).to_string()).body
    };

    deploy("EUR,1\nCHF,2\n");
    let original = pay(1, 5);
    assert!(original.1.contains("APPROVE") && charge(2).contains("first"), "{original:?}");

    deploy("EUR,1\n");
    assert_eq!(pay(1, 5), original);
    assert!(charge(2).contains("retry"));
    assert!(pay(1, 6).1.contains("already decided with a different cents"));

    let (status, body) = pay(3, 5);
    assert!(status == 422 && body.contains("euros") && body.contains("cannot be computed"), "{body}");
    assert!(charge(3).contains("cannot be computed"));

    let total = [Value::from("SELECT SUM(euros) FROM pays")];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &total), Some(Value::BigInt(20)));
}

#[test]
fn retry_by_event_id_gets_its_decision_after_bounds_and_defaults_change() {
    // Policies with computed inputs read their events in another way.
    for (inputs, fee) in [("", "fee"), ("fields.tip = 'BIGINT'\ninputs.fee = 'tip * 2'", "tip")] {
        let server = Server::start();
        let deploy = |below: i32, channel: &str| {
            let schema = format!(
                "CREATE TABLE pays (card VARCHAR(8) NOT NULL, id INTEGER NOT NULL, at TIMESTAMP NOT NULL,
                    cents BIGINT NOT NULL, fee BIGINT, channel VARCHAR(8) DEFAULT {channel});
                PARTITION TABLE pays ON COLUMN card;
                CREATE INDEX pays_of_card ON pays (card, at);"
            );
            let rules = format!(
                "policy = 'pays'
                entities.holder = 'card'
                otherwise.action = 'APPROVE'
                [http]
                path = '/pay'
                body.card = 'card'
                body.id = 'id'
                body.channel = 'channel'
                body.cents = {{ from = 'cents', below = {below} }}
                body.{fee} = {{ from = 'extra', below = {below} }}
                [event]
                table = 'pays'
                time = 'at'
                id = 'id'
                {inputs}"
            );
            let files = json!({ "schema.sql": schema, "pays.toml": rules });
            let request = json!({ "files": files, "allow_breaking_changes": true });
            server.post_ok("/api/v1/packs/cards", &request.to_string());
        };
        let pay = |id: i32, cents: i32, extra: i32| {
            let body = json!({ "card": "c", "id": id, "cents": cents, "extra": extra });
            let reply = server.post("/pay", &body.to_string());
            (reply.status, reply.body)
        };

        deploy(1000, "NULL");
        let originals = [pay(1, 500, 1), pay(2, 1, 500)];
        assert!(originals.iter().all(|(status, _)| *status == 200), "{originals:?}");

        deploy(100, "'app'");
        assert_eq!([pay(1, 500, 1), pay(2, 1, 500)], originals);
        assert_eq!(pay(1, 50, 1).0, 409);
        assert_eq!(pay(1, 500, 2).1.contains("which earlier rules computed"), fee == "tip");

        for (field, (status, body)) in [("cents", pay(3, 500, 1)), ("extra", pay(4, 1, 500))] {
            assert!(status == 422 && body.contains(field) && body.contains("less than 100"), "{body}");
        }

        let other_channel = json!({ "card": "c", "id": 1, "cents": 500, "extra": 1, "channel": "app" });
        assert_eq!(server.post("/pay", &other_channel.to_string()).status, 409);

        // Another event could have sent the former default, so the retry has to state it.
        let original = pay(5, 1, 1);
        deploy(100, "'web'");
        let (status, body) = pay(5, 1, 1);
        assert!(status == 409 && body.contains("send the former value"), "{body}");

        let stated = json!({ "card": "c", "id": 5, "cents": 1, "extra": 1, "channel": "app" });
        assert_eq!(server.post("/pay", &stated.to_string()).body, original.1);
        assert_eq!(server.volt_sql("SELECT COUNT(*) FROM pays"), Some(Value::BigInt(3)));
    }
}

#[test]
fn token_column_of_an_unrelated_pack_does_not_block_a_deployment() {
    let shell = "echo 0123456789abcdef0123456789abcdef > key";
    let server = Server::with(&Settings { shell, keys: "token_key_file = 'key'", ..Settings::default() });
    server.volt_sql(
        "CREATE TABLE vault (user_id TOKEN NOT NULL, at TIMESTAMP NOT NULL);
         PARTITION TABLE vault ON COLUMN user_id;
         CREATE INDEX vault_of_user ON vault (user_id, at)",
    );
    let deploy = |when: &str| {
        let rules = policy(LIMIT).replace("amount > 100", when);
        let files = json!({ "schema.sql": SCHEMA, "limit.toml": rules });
        server.post("/api/v1/packs/limits", &json!({ "files": files }).to_string())
    };

    let unrelated = deploy("amount > 5");
    assert_eq!(unrelated.status, 200, "{}", unrelated.body);

    let reading = deploy(r#"user.vault.within("1d").size() > 1"#);
    assert!(reading.body.contains("VAULT.user_id is a TOKEN"), "{}", reading.body);
}

#[test]
fn retry_is_recognized_whatever_a_deployment_computes_from_it() {
    let Fixture { server, .. } = &start();
    let deploy = |rates: &str| {
        let inputs = r#"inputs = { amount = 'amount * int(lookup("rates.csv", user_id, "rate"))' }"#;
        let rules = policy(LIMIT).replace("id = \"payment_id\"\nlabel = \"label\"", inputs);
        let rates = format!("user,rate\n{rates}");
        let files = json!({ "schema.sql": SCHEMA, "limit.toml": rules, "rates.csv": rates });
        let request = json!({ "files": files, "allow_breaking_changes": true });
        server.post_ok("/api/v1/packs/limits", &request.to_string());
    };
    let pay = |key: &str, amount: Json| {
        let body = json!({ "user_id": "ann", "payment_id": 1, "amount": amount });
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}");
        let reply = http::post_with(server.http, "/pay", &headers, &body.to_string()).expect("a response");
        let body: Json = serde_json::from_str(&reply.body).unwrap();
        (reply.status, body["error"]["code"].as_str().unwrap_or_default().to_string())
    };

    deploy("ann,2\n");
    assert_eq!(pay("first", json!(1)), (200, String::new()));

    for rates in ["ann,3\n", "bob,1\n"] {
        deploy(rates);
        assert_eq!(pay("first", json!(1)), (200, String::new()), "{rates}");
        assert_eq!(pay("first", json!(2)), (422, "idempotency_key_reused".into()), "{rates}");
    }

    assert_eq!(pay("first", json!([])), (422, "idempotency_key_reused".into()));
    assert_eq!(pay("second", json!([])), (422, "invalid_parameter".into()));
    assert_eq!(pay("second", json!(1)), (422, "invalid_parameter".into()));

    let total = [Value::from("SELECT SUM(amount) FROM payments")];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &total), Some(Value::BigInt(2)));
}

#[test]
fn limit_on_a_new_computed_column_needs_its_own_deployment() {
    let Fixture { server, .. } = &start();
    let deploy = |summed: &str| {
        let schema = SCHEMA.replace("VARCHAR(16 BYTES)", "VARCHAR(16 BYTES),\n  euros BIGINT");
        let rules = policy(LIMIT).replace("[entities]", "inputs = { euros = 'amount * 2' }\n[entities]");
        let when = format!("user.payments.within(\"1d\").sum(p, p.{summed}) > 1000");
        let rules = format!("{rules}\n[[rule]]\nname = 'daily'\nwhen = '{when}'\naction = 'REFUSE'");
        server
            .post("/api/v1/packs/limits", &json!({ "files": { "schema.sql": schema, "limit.toml": rules } }))
    };

    let refused = deploy("euros");
    assert!(refused.body.contains("breaking changes") && refused.body.contains("new computed column euros"));
    for summed in ["amount", "euros"] {
        let reply = deploy(summed);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
}
