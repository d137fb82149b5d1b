//! Tests of the rule lifecycle through the CLI: backtests, shadow mode, guards, rollbacks, casework,
//! four-eyes approval and leader failover.

use super::pack_directory;
use crate::support::{
    Server, Settings, ad_hoc,
    cluster::{Cluster, failovers, report, run_cli},
    files, http, wait,
};
use serde_json::{Value as Json, json};
use std::fs;
use tempfile::TempDir;
use tollgate_schema::value::{Value, timestamp::parse_iso8601};

/// An analyst's working copy of the `wallet` pack.
struct Analyst(TempDir);

impl Analyst {
    fn new() -> Analyst {
        let analyst = Analyst(tempfile::tempdir().expect("a directory"));
        analyst.edit(&[]);
        analyst
    }

    /// Resets the working copy and applies the given text replacements.
    fn edit(&self, changes: &[(&str, &str)]) {
        fs::create_dir_all(self.0.path().join("wallet")).expect("a directory");
        for file in ["schema.sql", "spends.toml", "nightly.toml"] {
            let text = fs::read_to_string(pack_directory("wallet").join(file)).expect("a pack file");
            self.write(
                &format!("wallet/{file}"),
                &changes.iter().fold(text, |text, (from, to)| text.replace(from, to)),
            );
        }
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).expect("the directory is writable");
    }

    /// Runs `tollgate rules`, asserts that the output contains `expected`, and returns the output. In
    /// `arguments`, `~` expands to the analyst's directory.
    #[track_caller]
    fn rules(&self, server: &Server, arguments: &str, expected: &str) -> String {
        let arguments: Vec<_> =
            arguments.split(' ').map(|word| word.replace('~', &self.0.path().to_string_lossy())).collect();
        let printed = run_cli(
            server,
            &["rules"].into_iter().chain(arguments.iter().map(String::as_str)).collect::<Vec<_>>(),
        );
        assert!(printed.contains(expected), "{arguments:?}: no {expected:?} in\n{printed}");

        printed
    }
}

/// Sends a spend, retrying until it succeeds, and returns the action.
fn spend(server: &Server, wallet: u32, id: u32, cents: u32) -> Json {
    let body = json!({ "wallet_id": format!("w{wallet}"), "spend_id": format!("s{id}"), "cents": cents })
        .to_string();
    let post = || http::post_json(server.http, "/api/v1/wallet/spends", &body).ok();
    wait::until(|| post().filter(|reply| reply.status == 200)).expect("a decision").json()["action"].take()
}

/// Asserts that the server log describes the latest entry of the deployment history.
#[track_caller]
fn assert_logged(server: &Server, kind: &str, author: Option<&str>) {
    let response = http::get(server.http, "/api/v1/packs/wallet/history").expect("a response").json();
    let ruleset = response["history"].as_array().and_then(|entries| entries.last()?["ruleset"].as_str());
    let ruleset = ruleset.expect("an entry");
    let author = author.map(|name| format!(" author={name:?}"));
    let fields = format!("kind={kind:?} pack=\"wallet\" ruleset={ruleset}{}", author.unwrap_or_default());
    server.wait_for_log(&format!("rules changed {fields}\n"));
}

#[test]
fn change_is_backtested_deployed_demoted_and_rolled_back() {
    let analyst = Analyst::new();
    let mut server = Server::with(&Settings { packs: vec![pack_directory("wallet")], ..Settings::default() });
    for id in 0..42 {
        assert_eq!(spend(&server, id, id, id * 1000), "PASS");
    }
    analyst.write("bank.csv", "\"day, in May\";reference;sum\n1;s41;1,5\n2;s3;2\n2;nobody;3\n");
    analyst.rules(
        &server,
        "label wallet.spends ~/bank.csv --id-column reference --as chargeback",
        "2 labeled, 1 unknown",
    );

    let mut by_sums =
        server.command(&["rules", "label", "wallet.spends", "--id-column", "sum", "--as", "Fraud"]);
    let by_sums = by_sums.arg(analyst.0.path().join("bank.csv")).args(["--url", &server.http.to_string()]);
    let output = by_sums.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains("no ID in the file matches"), "{errors}");
    assert!(errors.contains("rules that compare with 'fraud' will not match it"), "{errors}");

    analyst.rules(&server, "edit-list crowded_devices --file ~/bank.csv --entry-column reference", "3 put");
    analyst.rules(&server, "edit-list crowded_devices --remove s41 s3 nobody", "3 removed");

    analyst.edit(&[("50000", "39000")]);
    analyst.rules(&server, "diff ~/wallet", "spends.toml let.is_over_limit\n  - cents");
    let changes = "PASS would be BLOCK: 2 decisions for 2 customers, amount 810.00\n  \
                   1 without a label, amount 400.00\n  1 chargeback";
    analyst.rules(&server, "backtest ~/wallet", changes);

    analyst.rules(&server, "shadow ~/wallet --author ann", "running in shadow mode");
    assert_logged(&server, "shadow", Some("ann"));
    server.kill();
    server.restart();
    assert_eq!(spend(&server, 50, 50, 45_000), "PASS");
    analyst.rules(&server, "report wallet", "for example s50 (w50)");

    let guarded = analyst.rules(&server, "deploy ~/wallet --guard 1d --author bob", "over_limit");
    assert_logged(&server, "deployment", Some("bob"));
    assert!(!guarded.contains("burst"), "an unchanged rule has no guard: {guarded}");
    let mut ids = 100..;
    let mut large = |server: &Server| ids.next().map(|id| spend(server, id, id, 45_000)).expect("an ID");
    assert_eq!(large(&server), "BLOCK");
    wait::until_true(|| large(&server) == "PASS").expect("the guard demotes the rule");
    assert_logged(&server, "demotion", None);

    server.kill();
    server.restart();
    analyst.edit(&[("50000", "39000"), ("a_day = 200", "a_day = 100")]);
    analyst.rules(&server, "backtest ~/wallet", "BLOCK would be PASS");
    analyst.rules(&server, "backtest ~/wallet --reinstate", "PASS would be BLOCK");
    analyst.rules(&server, "deploy ~/wallet", "is active, replacing");
    assert_eq!(large(&server), "PASS", "the demotion survives restarts and unrelated changes");

    analyst.rules(&server, "history wallet", "spends.over_limit declined");
    analyst.rules(&server, "deploy ~/wallet --reinstate", "active");
    analyst.rules(&server, "history wallet", "spends.over_limit is reinstated");
    assert_eq!(large(&server), "BLOCK");

    analyst.edit(&[("50000", "95000")]);
    analyst.rules(&server, "deploy ~/wallet", "is active");
    let keyed = "Content-Type: application/json\r\nIdempotency-Key: once";
    let rejected = http::post_with(server.http, "/api/v1/packs/wallet/rollback", keyed, "{}").unwrap();
    assert!(rejected.status == 422 && rejected.body.contains("Idempotency-Key"), "{}", rejected.body);

    // Roll back to the version with the rule reinstated, then with it demoted, then to the original.
    for (id, expected) in (60..).zip(["BLOCK", "PASS", "BLOCK"]) {
        analyst.rules(&server, "rollback wallet --author eve", "is active, replacing");
        assert_logged(&server, "rollback", Some("eve"));
        assert_eq!(spend(&server, id, id, 90_000), expected);
    }
    assert_eq!(large(&server), "PASS");
    analyst.rules(&server, "verify wallet", ", 0 differ");
}

#[test]
fn casework_commands_act_on_one_customer() {
    let analyst = Analyst::new();
    let server = Server::with(&Settings { packs: vec![pack_directory("wallet")], ..Settings::default() });
    analyst.rules(&server, "ledger give wallet.watched w1 --for 1h", "w1 has a balance of 1");
    assert_eq!(spend(&server, 1, 1, 1), "REVIEW");

    analyst.rules(&server, "suppress wallet.spends w1 --for 1h --author cleo", "w1 is exempt from");
    let suppress =
        |options, expected| analyst.rules(&server, &format!("suppress wallet.spends w2 {options}"), expected);
    suppress("--for 1h --rule burst", "w2 is exempt from burst");
    suppress("--for 1h --rule suspect", "this ends the suppression of burst");
    assert!(!suppress("--for 1h", "exempt from all non-final rules").contains("ends"));
    assert!(!analyst.rules(&server, "suppressions wallet.spends w2", "w2").contains("w1"));

    suppress("--for 0s", "no active suppression\nthis ends the suppression of all");
    assert!(!analyst.rules(&server, "suppressions wallet.spends", "cleo").contains("w2"));
    assert_eq!(spend(&server, 1, 2, 1), "PASS");
    assert!(run_cli(&server, &["explain", "s2"]).contains("Ignored (suppressed or demoted): suspect"));

    analyst.rules(&server, "ledger appeal wallet.watched w1 --reason unfair", "appealed");
    analyst.rules(&server, "ledger appeals wallet.watched", "unfair");
    analyst.rules(&server, "ledger revoke wallet.watched w1", "w1 has a balance of 0");
    analyst.rules(&server, "review claim wallet.spends --author ann", "s1");
    analyst.rules(&server, "review close wallet.spends s1 --verdict fraud --author ann", "closed");
    analyst.rules(&server, "run wallet.nightly", "1 evaluated, 1 changed");
    assert_eq!(spend(&server, 1, 3, 1), "BLOCK");

    analyst.rules(&server, "erase wallet wallet w1", "SPENDS: 3 deleted");
    analyst.rules(&server, "erase wallet wallet W1 --keep-files", "no rows found");
    assert_eq!(spend(&server, 1, 3, 1), "PASS");

    for (key, balance) in [("a", 5), ("a", 5), ("b", 10)] {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}");
        let path = "/api/v1/packs/wallet/ledgers/heat/w2/give";
        let reply = http::post_with(server.http, path, &headers, r#"{"points": 5}"#).unwrap();
        assert_eq!(reply.json()["balance"], balance, "{key}");

        let other = http::post_with(server.http, path, &headers, r#"{"points": 6}"#).unwrap();
        assert_eq!(other.status, 409, "{key}");
    }
}

#[test]
fn four_eyes_approval_requires_an_identical_change() {
    let settings =
        Settings { packs: vec![pack_directory("wallet")], keys: "four_eyes = true", ..Settings::default() };
    let analyst = Analyst::new();
    let server = Server::with(&settings);

    for (id, (limit, author)) in (0..).zip([("100", "ann"), ("100", "Ann"), ("200", "bob --guard 1d")]) {
        analyst.edit(&[("50000", limit)]);
        analyst.rules(&server, &format!("deploy ~/wallet --author {author}"), "is proposed");
        assert_eq!(spend(&server, id, id, 500), "PASS");
    }

    analyst.rules(&server, "history wallet", "deploy --guard 1d");
    for other_options in ["", " --guard 1d --reinstate"] {
        analyst.rules(&server, &format!("deploy ~/wallet --author ann{other_options}"), "is proposed");
    }

    analyst.rules(&server, "deploy ~/wallet --author ann --guard 1d", "guarded until");
    analyst.rules(&server, "rollback wallet --author ann", "is proposed");
    analyst.edit(&[("50000", "100")]);
    analyst.rules(&server, "deploy ~/wallet --author bob", "is proposed");
    assert!(!ad_hoc::response(&mut server.connect(), "DROP PACK wallet").is_success());
    assert_eq!(spend(&server, 9, 9, 500), "BLOCK");
}

#[test]
fn approver_cannot_tighten_or_loosen_a_guard() {
    let settings =
        Settings { packs: vec![pack_directory("wallet")], keys: "four_eyes = true", ..Settings::default() };
    let server = Server::with(&settings);
    let packs = http::get(server.http, "/api/v1/packs").unwrap().json();
    let wallet = packs["packs"].as_array().unwrap().iter().find(|pack| pack["pack"] == "wallet").unwrap();
    let files: Json = wallet["files"].to_string().replace("50000", "40000").parse().unwrap();
    let deploy = |author: &str, lasts: &str, rules: Json| {
        let guard = json!({ "lasts": lasts, "rules": { "spends": rules } });
        let body = json!({ "files": files, "author": author, "guard": guard }).to_string();
        server.post("/api/v1/packs/wallet", &body).json()
    };

    assert_eq!(deploy("ann", "0s", json!({}))["error"]["parameter"], "guard", "it would monitor nothing");

    deploy("ann", "0s", json!({ "over_limit": 70_000, "burst": 0 }));
    for (lasts, rules) in [
        ("1d", json!({ "over_limit": 70_000, "burst": 0 })),
        ("0s", json!({ "over_limit": 0, "burst": 0 })),
        ("0s", json!({ "over_limit": 1_000_000, "burst": 0 })),
        ("0s", json!({ "over_limit": 70_000, "burst": 0, "third_block": 0 })),
        ("0s", json!({ "burst": 0 })),
    ] {
        assert_eq!(deploy("bob", lasts, rules.clone())["proposal"], true, "{lasts} {rules}");
    }

    let response = deploy("bob", "0s", json!({ "over_limit": 60_000, "burst": 0 }));
    let [guard] = &response["guards"].as_array().unwrap()[..] else { panic!("{response}") };
    assert_eq!((&guard["rule"], &guard["expected_percent"]), (&json!("over_limit"), &json!(7.0)));
    assert!(response["warnings"].to_string().contains("cannot guard spends.burst"), "{response}");

    // The guard period starts at approval.
    let history = http::get(server.http, "/api/v1/packs/wallet/history").unwrap().json();
    let lines = history["history"].as_array().unwrap();
    let timestamp = |json: &Json| parse_iso8601(json.as_str().unwrap()).unwrap();
    let last = |kind: &str| timestamp(&lines.iter().rfind(|line| line["kind"] == kind).unwrap()["at"]);
    assert!(
        (last("proposal")..=last("deployment")).contains(&timestamp(&guard["guarded_until"])),
        "{history}"
    );
}

#[test]
fn leader_honors_four_eyes_and_token_key_of_other_nodes() {
    let keys = "four_eyes = false";
    let shell = "printf %040d 1 >key";
    let analyst = Analyst::new();
    let mut cluster = Cluster::start(&Settings { keys, shell, ..Settings::default() });
    let leader = cluster.leader();
    let other = &mut cluster.nodes[(leader + 1) % 3];

    other.kill();
    other.change_config("four_eyes = false", "four_eyes = true\ntoken_key_file = 'key'");
    other.restart();

    let node = &cluster.nodes[leader];
    let sees_mismatch = || report(node).nodes.iter().any(|node| node.differs_in.len() == 2);
    wait::until_true(sees_mismatch).expect("the leader detects the configuration mismatch");

    analyst.rules(node, "deploy ~/wallet --author ann", "is proposed");
    analyst.rules(node, "deploy ~/wallet --author bob", "is active");
    assert!(!ad_hoc::response(&mut node.connect(), "DROP PACK wallet").is_success());

    let directory = tempfile::tempdir().unwrap();
    let copy = files::copy_pack("bank", directory.path());
    let deploy = |author| {
        let arguments = ["rules", "deploy", "--author", author, "--url", &node.http.to_string()];
        node.command(&arguments).arg(&copy).output().unwrap()
    };
    deploy("ann");
    let output = String::from_utf8(deploy("bob").stderr).unwrap();
    assert!(output.contains(&format!("the leader's token key: {};", (leader + 1) % 3)), "{output}");
}

#[test]
fn deployments_and_findings_survive_leader_failover() {
    let analyst = Analyst::new();
    let mut cluster = Cluster::start(&Settings::default());
    let rounds = failovers() as u32;
    for round in 0..rounds {
        let leader = cluster.leader();
        let node = &cluster.nodes[(leader + 1) % 3];
        analyst.edit(&[
            ("\"10m\"", "\"150ms\""),
            ("every = \"1d\"", "every = \"1s\""),
            ("50000", &format!("{}", 100 + round)),
        ]);
        analyst.rules(node, "deploy ~/wallet", "active");
        analyst.rules(node, &format!("edit-list sanctioned_payees {round}"), "1 put");

        for id in round * 30..(round + 1) * 30 {
            assert_eq!(spend(node, id, id, 90_000), "BLOCK");
        }

        analyst.write("fraud.csv", &format!("s{round},fraud\n"));
        analyst.rules(node, "label wallet.spends ~/fraud.csv", "1 labeled");
        cluster.fail_over();
    }

    let leader = cluster.leader();
    let node = &cluster.nodes[(leader + 1) % 3];
    let alerts = || {
        let parts = (0..4).map(|part| {
            http::get(
                node.http,
                &format!("/api/v1/streams/WALLET_ALERTS?partition={part}&offset=0&limit=1000"),
            )
        });

        let alerts: String = parts.map(|part| part.unwrap().body).collect();
        let is_complete = alerts.matches("gave_up").count() as u32 >= rounds * 30
            && alerts.matches("known_fraud").count() as u32 >= rounds;
        is_complete.then_some(alerts)
    };

    let alerts = wait::until(alerts).expect("all findings are published");
    for id in 0..rounds * 30 {
        assert_eq!(alerts.matches(&format!("\"s{id}\"")).count(), 1, "s{id}");
    }

    assert_eq!(alerts.matches("known_fraud").count() as u32, rounds);

    let frozen = node.volt_sql("SELECT COUNT(*) FROM wallets");
    assert_eq!(frozen, Some(Value::BigInt(rounds.into())));
    assert_eq!(spend(node, 29, 1_000_000, 1), "REVIEW");
    analyst.rules(node, "verify wallet", &format!("{} decisions, 0 differ", rounds * 30 + 1));
}
