//! Rules are changed while the server works: no call fails, each is judged by the rules before or by those
//! after, and what is in force outlives a kill, whatever the configuration says.

use super::{deploy, succeed_to_deploy, text, write_pack};
use crate::support::{
    Server, Settings,
    http::{self, KeptConnection},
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

/// Payments above so much are refused.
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

struct World {
    server: Server,
    /// With the pack as the configuration names it.
    _directory: tempfile::TempDir,
}

fn start() -> World {
    let directory = tempfile::tempdir().expect("a directory");
    let files = [("schema.sql", SCHEMA), ("limit.toml", &policy(LIMIT))];
    let packs = vec![write_pack(directory.path(), "limits", &files)];
    World { server: Server::with(&Settings { packs, ..Settings::default() }), _directory: directory }
}

fn pay(server: &Server, payment: i64, amount: i64) -> Json {
    let body = json!({ "user_id": format!("u{}", payment % 7), "payment_id": payment, "amount": amount });
    let reply = http::post(server.http, "/pay", "application/json", &body.to_string()).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply.json()
}

/// Ruleset and files of the pack, if it is in force.
fn pack_in_force(server: &Server) -> Option<Json> {
    let mut packs = http::get(server.http, "/api/v1/packs").expect("an answer").json();
    let packs = packs["packs"].as_array_mut().expect("a list").drain(..);
    packs.into_iter().find(|pack| pack["pack"] == "limits")
}

fn ruleset(server: &Server) -> String {
    text(&pack_in_force(server).expect("it is in force"), "ruleset")
}

/// Callers that pay without a pause.
struct Load {
    next_payment: AtomicI64,
    answered: AtomicUsize,
    stop: AtomicBool,
    /// The rulesets in the order in which they were deployed, as far as that was answered.
    rulesets: Mutex<Vec<String>>,
}

impl Load {
    fn new(ruleset: String) -> Load {
        Load {
            next_payment: AtomicI64::new(1_000_000),
            answered: AtomicUsize::new(0),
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

    /// Payments of every amount that some limit is about, several under way. What each was answered, and how
    /// many deployments had been answered before it was sent.
    fn pay(&self, server: &Server) -> Vec<(usize, i64, Json)> {
        const UNDER_WAY: usize = 4;
        let mut connection = KeptConnection::open(server.http).expect("the server is there");
        let mut answers = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let deployed = self.rulesets().len();
            let first = self.next_payment.fetch_add(UNDER_WAY as i64, Ordering::Relaxed);
            let payments = first..first + UNDER_WAY as i64;
            let amount = |payment: i64| LIMIT + payment % 30;
            for payment in payments.clone() {
                let user = format!("u{}", payment % 100);
                let body = json!({ "user_id": user, "payment_id": payment, "amount": amount(payment) });
                connection.send("/pay", &body.to_string()).expect("the server reads");
            }
            for payment in payments {
                let reply = connection.receive().expect("an answer");
                assert_eq!(reply.status, 200, "{}", reply.body);
                answers.push((deployed, amount(payment), reply.json()));
                self.answered.fetch_add(1, Ordering::Relaxed);
            }
        }
        answers
    }

    /// Until the callers have got so many more answers.
    fn wait(&self, more: usize) {
        let enough = self.answered.load(Ordering::Relaxed) + more;
        let reached = wait::until(|| (self.answered.load(Ordering::Relaxed) >= enough).then_some(()));
        assert!(reached.is_some(), "the callers get answers");
    }

    /// Pays over some connections while `change` does its work.
    fn during(&self, server: &Server, change: impl FnOnce()) -> Vec<(usize, i64, Json)> {
        /// Stops the callers, also when the change failed.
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
fn each_payment_is_judged_by_the_rules_before_or_by_those_after() {
    const DEPLOYMENTS: i64 = 20;
    let World { server, _directory } = start();
    let load = Load::new(ruleset(&server));
    let answers = load.during(&server, || {
        for deployment in 1..=DEPLOYMENTS {
            load.wait(20);
            let before = load.rulesets().pop().expect("there is always one");
            let policy = policy(LIMIT + deployment);
            let files = [("schema.sql", SCHEMA), ("limit.toml", &policy)];
            load.add(succeed_to_deploy(&server, "limits", &files, Some(&before)));
        }
        load.wait(20);
    });
    let rulesets = load.rulesets();
    let mut seen = vec![0; rulesets.len()];
    for (deployed, amount, answer) in answers {
        let ruleset = text(&answer, "ruleset");
        let ruleset = rulesets.iter().position(|known| *known == ruleset).expect("one that was deployed");
        // What had been answered when the payment was sent is in force.
        assert!(ruleset + 1 >= deployed, "{answer} by ruleset {ruleset}, after {deployed} of them");
        let limit = LIMIT + ruleset as i64;
        assert_eq!(answer["action"], if amount > limit { "REFUSE" } else { "PASS" }, "{answer}");
        if amount > limit {
            assert_eq!(answer["reasons"], json!([format!("{amount} is more than {limit}")]));
        }
        seen[ruleset] += 1;
    }
    assert!(seen.iter().all(|count| *count > 0), "payments came between all deployments: {seen:?}");
}

#[test]
fn an_outdated_or_wrong_pack_changes_nothing() {
    let World { server, _directory } = start();
    let (before, seen) = (pack_in_force(&server), ruleset(&server));
    let wrong = policy(5).replace("amount > 5", "amont > 5");
    let files = [("schema.sql", SCHEMA), ("limit.toml", wrong.as_str())];
    let refused = deploy(&server, "limits", &files, Some(&seen));
    let line = 1 + wrong.lines().position(|line| line.contains("amont")).expect("it is there");
    let place = format!("limit.toml:{line}:9: error");
    assert_eq!((refused.status, refused.json()["error"]["code"].as_str()), (422, Some("invalid_rules")));
    assert!(refused.body.contains(&place) && refused.body.contains("amount"), "{place}: {}", refused.body);
    let wrong = SCHEMA.replace("BIGINT  ", "BIGGINT ");
    let refused = deploy(&server, "limits", &[("schema.sql", &wrong), ("limit.toml", &policy(5))], None);
    assert_eq!(refused.status, 422, "{}", refused.body);
    assert!(
        refused.body.contains("schema.sql:5:19: error") && refused.body.contains("BIGGINT"),
        "{}",
        refused.body
    );
    assert_eq!(pack_in_force(&server), before);

    // Of several who saw the same rules, one may change them.
    let changes = thread::scope(|scope| {
        let change = |limit| {
            let (server, seen) = (&server, &seen);
            scope.spawn(move || {
                let policy = policy(limit);
                deploy(server, "limits", &[("schema.sql", SCHEMA), ("limit.toml", &policy)], Some(seen))
            })
        };
        let changes: Vec<_> = (1..=4).map(change).collect();
        changes.into_iter().map(|change| change.join().expect("an answer")).collect::<Vec<_>>()
    });
    let (done, refused): (Vec<_>, Vec<_>) = changes.iter().partition(|reply| reply.status == 200);
    assert_eq!(done.len(), 1, "{:?}", changes.iter().map(|reply| &reply.body).collect::<Vec<_>>());
    assert!(refused.iter().all(|reply| reply.status == 412), "{}", refused[0].body);
    assert_eq!(ruleset(&server), text(&done[0].json(), "ruleset"));
}

#[test]
fn a_path_stays_with_the_pack_that_has_it() {
    let World { server, _directory } = start();
    let other = policy(LIMIT).replace("\"Pay\"", "\"PayElsewhere\"");
    let refused = deploy(&server, "elsewhere", &[("schema.sql", SCHEMA), ("limit.toml", &other)], None);
    let told =
        "policy limit of pack limits has the path /pay already: give policy limit of pack elsewhere another";
    assert!(refused.status == 422 && refused.body.contains(told), "{}", refused.body);
    assert_eq!(pay(&server, 1, 1)["ruleset"], ruleset(&server));
    let other = other.replace("\"/pay\"", "\"/pay/elsewhere\"");
    let refused = deploy(&server, "elsewhere", &[("schema.sql", SCHEMA), ("limit.toml", &other)], None);
    assert!(refused.body.contains("pack limits declares the table PAYMENTS"), "{}", refused.body);
    succeed_to_deploy(&server, "elsewhere", &[("limit.toml", &other)], None);
}

/// The payments table gets a column in its middle, callers may give it, and the answer tells it first.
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
fn a_pack_gets_a_column_while_payments_come() {
    let World { server, _directory } = start();
    let old = pay(&server, 1, LIMIT + 1);
    let load = Load::new(text(&old, "ruleset"));
    let [(schema, schema_text), (limit, limit_text)] = extended();
    let answers = load.during(&server, || {
        load.wait(50);
        load.add(succeed_to_deploy(&server, "limits", &[(schema, &schema_text), (limit, &limit_text)], None));
        load.wait(50);
    });
    let rulesets = load.rulesets();
    for (deployed, _, answer) in answers {
        let is_new = text(&answer, "ruleset") == rulesets[1];
        assert!(is_new || deployed == 1, "{answer}");
        assert_eq!(answer.get("channel"), is_new.then(|| json!("web")).as_ref(), "{answer}");
    }
    let body = json!({ "user_id": "u2", "payment_id": 2, "amount": 1, "channel": "shop" }).to_string();
    let reply = http::post(server.http, "/pay", "application/json", &body).expect("an answer");
    assert_eq!(reply.json()["channel"], "shop");

    // What was decided before is known as it was, and can still be labelled.
    let again = pay(&server, 1, LIMIT + 1);
    assert_eq!((&again["id"], &again["action"]), (&old["id"], &old["action"]));
    assert_eq!((&again["ruleset"], &again["channel"]), (&old["ruleset"], &json!("web")));
    let mut connection = server.connect();
    for payment in ["1", "2"] {
        let label = [Value::from(payment), Value::from("fraud")];
        assert_eq!(line::succeed(&mut connection, "Pay.label", &label), Some(Value::BigInt(1)));
    }
    let labelled = "SELECT COUNT(*) FROM payments WHERE label = 'fraud' AND payment_id < 3";
    let labelled = [Value::from(labelled)];
    assert_eq!(line::succeed(&mut connection, "@AdHoc", &labelled), Some(Value::BigInt(2)));
}

#[test]
fn what_is_in_force_outlives_a_kill() {
    let World { mut server, _directory } = start();
    let deployed = policy(LIMIT + 50);
    let files = [("schema.sql", SCHEMA), ("limit.toml", deployed.as_str())];
    let ruleset = succeed_to_deploy(&server, "limits", &files, None);
    let check = |server: &Server, payment: i64| {
        let answer = pay(server, payment, LIMIT + 50);
        assert_eq!((&answer["action"], &answer["ruleset"]), (&json!("PASS"), &json!(ruleset)));
    };
    check(&server, 1);
    server.kill();
    server.restart();
    check(&server, 2);

    let drop_pack = [Value::from("DROP PACK limits")];
    line::succeed(&mut server.connect(), "@AdHoc", &drop_pack);
    let is_gone = |server: &Server| {
        let reply = http::post(server.http, "/pay", "application/json", "{}").expect("an answer");
        assert_eq!((reply.status, pack_in_force(server)), (404, None), "{}", reply.body);
    };
    is_gone(&server);
    server.kill();
    server.restart();
    is_gone(&server);
    let count = [Value::from("SELECT COUNT(*) FROM payments")];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(2)));

    assert_eq!(succeed_to_deploy(&server, "limits", &files, None), ruleset);
    check(&server, 3);
    check(&server, 1);
    // The configuration does not name it any more.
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
    let World { server, _directory } = start();
    pay(&server, 77, LIMIT + 1);
    assert!(server.connect().call("@AdHoc", &["DROP PACK limits".into()]).expect("an answer").is_success());
    let explained = http::get(server.http, "/api/v1/decisions/77").expect("an answer");
    assert_eq!(explained.json()["rules"][0]["hit"], true, "{}", explained.body);
}

#[test]
fn a_ttl_that_a_table_gets_later_takes_its_earlier_decisions_too() {
    let World { server, .. } = &start();
    pay(server, 1, 10);
    let status = || http::get(server.http, "/api/v1/decisions/1").expect("an answer").status;
    assert_eq!(status(), 200);
    let ddl = [Value::from("ALTER TABLE payments ADD USING TTL 1 SECONDS ON COLUMN at")];
    line::succeed(&mut server.connect(), "@AdHoc", &ddl);
    wait::until(|| (status() == 404).then_some(())).expect("the decision goes with the row");
}

#[test]
fn an_idempotency_key_outlasts_rules_that_begin_or_cease_to_need_all_partitions() {
    let World { server, .. } = &start();
    let local = policy(LIMIT).replace("id = \"payment_id\"\nlabel = \"label\"", "");
    let wide =
        local.replace("reason = ", "list = { large = \"1d\" }\nreason = ") + "[lists]\nlarge = \"user_id\"";
    let mut payments = 0;
    for rules in [&local, &wide, &local] {
        succeed_to_deploy(server, "limits", &[("schema.sql", SCHEMA), ("limit.toml", rules)], None);
        payments += 8;
        for payment in 0..payments {
            let body = json!({ "user_id": format!("u{payment}"), "payment_id": payment, "amount": 1 });
            let headers = format!("Content-Type: application/json\r\nIdempotency-Key: key-{payment}");
            let reply = http::post_with(server.http, "/pay", &headers, &body.to_string()).expect("an answer");
            assert_eq!(reply.status, 200, "{}", reply.body);
        }
        let count = [Value::from("SELECT COUNT(*) FROM payments")];
        assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(payments)));
    }
}
