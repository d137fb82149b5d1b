//! Rules at noon, by the command line: the way of a change, four eyes, and a cluster whose leaders are
//! killed.

use super::folder;
use crate::support::{
    Server, Settings,
    cluster::{Cluster, ask, failovers, report},
    files, http, line, wait,
};
use serde_json::{Value as Json, json};
use std::fs;
use tempfile::TempDir;
use tollgate_schema::value::{Value, timestamp::parse_moment};

/// A copy of the pack `wallet`, and somebody who works on it.
struct Analyst(TempDir);

impl Analyst {
    fn new() -> Analyst {
        let analyst = Analyst(tempfile::tempdir().expect("a directory"));
        analyst.edit(&[]);
        analyst
    }

    /// Makes it the original with these changes.
    fn edit(&self, changes: &[(&str, &str)]) {
        fs::create_dir_all(self.0.path().join("wallet")).expect("a folder");
        for file in ["schema.sql", "spends.toml", "nightly.toml"] {
            let text = fs::read_to_string(folder("wallet").join(file)).expect("the pack");
            self.write(
                &format!("wallet/{file}"),
                &changes.iter().fold(text, |text, (from, to)| text.replace(from, to)),
            );
        }
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).expect("the folder takes files");
    }

    /// `~` stands for the analyst's directory.
    #[track_caller]
    fn rules(&self, server: &Server, words: &str, expected: &str) -> String {
        let words: Vec<_> =
            words.split(' ').map(|word| word.replace('~', &self.0.path().to_string_lossy())).collect();
        let printed =
            ask(server, &["rules"].into_iter().chain(words.iter().map(String::as_str)).collect::<Vec<_>>());
        assert!(printed.contains(expected), "{words:?}: no {expected:?} in\n{printed}");
        printed
    }
}

/// Sends it until it is answered, as a client does.
fn spend(server: &Server, wallet: u32, id: u32, cents: u32) -> Json {
    let body = json!({ "wallet_id": format!("w{wallet}"), "spend_id": format!("s{id}"), "cents": cents })
        .to_string();
    let post = || http::post(server.http, "/api/v1/wallet/spends", "application/json", &body).ok();
    wait::until(|| post().filter(|reply| reply.status == 200)).expect("a decision").json()["action"].take()
}

#[test]
fn a_change_is_tried_deployed_demoted_and_taken_back() {
    let (analyst, mut server) =
        (Analyst::new(), Server::with(&Settings { packs: vec![folder("wallet")], ..Settings::default() }));
    (0..42).for_each(|id| assert_eq!(spend(&server, id, id, id * 1000), "PASS"));
    analyst.write("bank.csv", "\"day, in May\";reference;sum\n1;s41;1,5\n2;s3;2\n2;nobody;3\n");
    analyst.rules(
        &server,
        "label wallet.spends ~/bank.csv --ids reference --as chargeback",
        "2 labelled, 1 not known",
    );
    let mut by_sums = server.command(&["rules", "label", "wallet.spends", "--ids", "sum", "--as", "Fraud"]);
    let by_sums = by_sums.arg(analyst.0.path().join("bank.csv")).args(["--http", &server.http.to_string()]);
    let refusal = by_sums.output().unwrap();
    let errors = String::from_utf8_lossy(&refusal.stderr);
    assert!(!refusal.status.success() && errors.contains("none of the file's ids"), "{errors}");
    assert!(errors.contains("a rule that asks for 'fraud' misses it"), "{errors}");
    analyst.rules(&server, "list crowded_devices --file ~/bank.csv --heading reference", "3 put");
    analyst.rules(&server, "list crowded_devices --remove s41 s3 nobody", "3 removed");
    analyst.edit(&[("50000", "39000")]);
    analyst.rules(&server, "diff ~/wallet", "spends.toml let.is_over_limit\n  - cents");
    analyst.rules(&server, "backtest ~/wallet", "PASS would be BLOCK: 2 decisions about 2 customers, money 81000\n  1 without a label, money 40000\n  1 chargeback");
    analyst.rules(&server, "shadow ~/wallet", "in the shadow");
    server.kill();
    server.restart();
    assert_eq!(spend(&server, 50, 50, 45_000), "PASS");
    analyst.rules(&server, "report wallet", "for example s50 (w50)");

    let guarded = analyst.rules(&server, "deploy ~/wallet --guard 1d", "over_limit");
    assert!(!guarded.contains("burst"), "it has not changed: {guarded}");
    let mut ids = 100..;
    let mut large = |server: &Server| ids.next().map(|id| spend(server, id, id, 45_000)).expect("an id");
    assert_eq!(large(&server), "BLOCK");
    wait::until(|| (large(&server) == "PASS").then_some(())).expect("the guard demotes the rule");
    server.kill();
    server.restart();
    analyst.edit(&[("50000", "39000"), ("a_day = 200", "a_day = 100")]);
    analyst.rules(&server, "backtest ~/wallet", "BLOCK would be PASS");
    analyst.rules(&server, "backtest ~/wallet --reinstate", "PASS would be BLOCK");
    analyst.rules(&server, "deploy ~/wallet", "in the place of");
    assert_eq!(large(&server), "PASS", "neither a restart nor another change brings it back");
    analyst.rules(&server, "history wallet", "spends.over_limit declined");
    analyst.rules(&server, "deploy ~/wallet --reinstate", "in force");
    analyst.rules(&server, "history wallet", "spends.over_limit counts again");
    assert_eq!(large(&server), "BLOCK");
    analyst.edit(&[("50000", "95000")]);
    analyst.rules(&server, "deploy ~/wallet", "in force");
    let keyed = "Content-Type: application/json\r\nIdempotency-Key: once";
    let refused = http::post_with(server.http, "/api/v1/packs/wallet/rollback", keyed, "{}").unwrap();
    assert!(refused.status == 422 && refused.body.contains("Idempotency-Key"), "{}", refused.body);
    // The versions before: with the rule reinstated, with the rule demoted, and the first.
    for (id, expected) in (60..).zip(["BLOCK", "PASS", "BLOCK"]) {
        analyst.rules(&server, "rollback wallet", "in the place of");
        assert_eq!(spend(&server, id, id, 90_000), expected);
    }
    assert_eq!(large(&server), "PASS");
    analyst.rules(&server, "verify wallet", ", 0 differ");
}

#[test]
fn people_work_on_one_customer() {
    let (analyst, server) =
        (Analyst::new(), Server::with(&Settings { packs: vec![folder("wallet")], ..Settings::default() }));
    analyst.rules(&server, "ledger give wallet.watched w1 --for 1h", "w1 has 1");
    assert_eq!(spend(&server, 1, 1, 1), "REVIEW");
    analyst.rules(&server, "suppress wallet.spends w1 --for 1h --author cleo", "w1 is let past");
    let suppress =
        |how, expected| analyst.rules(&server, &format!("suppress wallet.spends w2 {how}"), expected);
    suppress("--for 1h --rule burst", "w2 is let past burst");
    suppress("--for 1h --rule suspect", "this ends the suppression of burst");
    assert!(!suppress("--for 1h", "past all rules").contains("ends"));
    assert!(!analyst.rules(&server, "suppressions wallet.spends w2", "w2").contains("w1"));
    suppress("--for 0s", "past no rule\nthis ends the suppression of all");
    assert!(!analyst.rules(&server, "suppressions wallet.spends", "cleo").contains("w2"));
    assert_eq!(spend(&server, 1, 2, 1), "PASS");
    assert!(ask(&server, &["explain", "s2"]).contains("not counted: suspect"));
    analyst.rules(&server, "ledger appeal wallet.watched w1 --reason unfair", "appealed");
    analyst.rules(&server, "ledger appeals wallet.watched", "unfair");
    analyst.rules(&server, "ledger revoke wallet.watched w1", "w1 has 0");
    analyst.rules(&server, "review claim wallet.spends --author ann", "s1");
    analyst.rules(&server, "review close wallet.spends s1 --verdict fraud --author ann", "closed");
    analyst.rules(&server, "run wallet.nightly", "1 judged, 1 changed");
    assert_eq!(spend(&server, 1, 3, 1), "BLOCK");
    analyst.rules(&server, "erase wallet wallet w1", "SPENDS: 3 deleted");
    analyst.rules(&server, "erase wallet wallet W1 --keep-files", "NOTHING was found");
    assert_eq!(spend(&server, 1, 3, 1), "PASS");
    for (key, balance) in [("a", 5), ("a", 5), ("b", 10)] {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}");
        let path = "/api/v1/packs/wallet/ledgers/heat/w2/give";
        let given = http::post_with(server.http, path, &headers, r#"{"points": 5}"#).unwrap();
        assert_eq!(given.json()["balance"], balance, "{key}");
        let other = http::post_with(server.http, path, &headers, r#"{"points": 6}"#).unwrap();
        assert_eq!(other.status, 409, "{key}");
    }
}

#[test]
fn four_eyes_see_the_same_rules() {
    let settings =
        Settings { packs: vec![folder("wallet")], keys: "four_eyes = true", ..Settings::default() };
    let (analyst, server) = (Analyst::new(), Server::with(&settings));
    for (id, (limit, author)) in (0..).zip([("100", "ann"), ("100", "Ann"), ("200", "bob --guard 1d")]) {
        analyst.edit(&[("50000", limit)]);
        analyst.rules(&server, &format!("deploy ~/wallet --author {author}"), "is proposed");
        assert_eq!(spend(&server, id, id, 500), "PASS");
    }
    analyst.rules(&server, "history wallet", "deploy --guard 1d");
    for other_terms in ["", " --guard 1d --reinstate"] {
        analyst.rules(&server, &format!("deploy ~/wallet --author ann{other_terms}"), "is proposed");
    }
    analyst.rules(&server, "deploy ~/wallet --author ann --guard 1d", "guarded until");
    analyst.rules(&server, "rollback wallet --author ann", "is proposed");
    analyst.edit(&[("50000", "100")]);
    analyst.rules(&server, "deploy ~/wallet --author bob", "is proposed");
    assert!(!server.connect().call("@AdHoc", &[Value::from("DROP PACK wallet")]).unwrap().is_success());
    assert_eq!(spend(&server, 9, 9, 500), "BLOCK");
}

#[test]
fn one_of_two_people_can_neither_tighten_nor_loosen_a_guard() {
    let settings =
        Settings { packs: vec![folder("wallet")], keys: "four_eyes = true", ..Settings::default() };
    let server = Server::with(&settings);
    let packs = http::get(server.http, "/api/v1/packs").unwrap().json();
    let wallet = packs["packs"].as_array().unwrap().iter().find(|pack| pack["pack"] == "wallet").unwrap();
    let files: Json = wallet["files"].to_string().replace("50000", "40000").parse().unwrap();
    let deploy = |author: &str, lasts: &str, rules: Json| {
        let guard = json!({ "lasts": lasts, "rules": { "spends": rules } });
        let body = json!({ "files": files, "author": author, "guard": guard }).to_string();
        http::post(server.http, "/api/v1/packs/wallet", "application/json", &body).unwrap().json()
    };
    deploy("ann", "0s", json!({ "over_limit": 70_000, "burst": 0 }));
    for (lasts, rules) in [
        ("1d", json!({ "over_limit": 70_000, "burst": 0 })),
        ("0s", json!({ "over_limit": 0, "burst": 0 })),
        ("0s", json!({ "over_limit": 1_000_000, "burst": 0 })),
        ("0s", json!({ "over_limit": 70_000, "burst": 0, "third_block": 0 })),
        ("0s", json!({})),
    ] {
        assert_eq!(deploy("bob", lasts, rules.clone())["proposal"], true, "{lasts} {rules}");
    }
    let answer = deploy("bob", "0s", json!({ "over_limit": 60_000, "burst": 0 }));
    let [guard] = &answer["guards"].as_array().unwrap()[..] else { panic!("{answer}") };
    assert_eq!((&guard["rule"], &guard["expected_percent"]), (&json!("over_limit"), &json!(7.0)));
    assert!(answer["warnings"].to_string().contains("spends.burst gets no guard"), "{answer}");
    // Its time begins with the approval.
    let history = http::get(server.http, "/api/v1/packs/wallet/history").unwrap().json();
    let lines = history["history"].as_array().unwrap();
    let moment = |json: &Json| parse_moment(json.as_str().unwrap()).unwrap();
    let last = |kind: &str| moment(&lines.iter().rfind(|line| line["kind"] == kind).unwrap()["at"]);
    assert!((last("proposal")..=last("deployment")).contains(&moment(&guard["guarded_until"])), "{history}");
}

#[test]
fn a_leader_neither_drops_the_four_eyes_of_another_member_nor_goes_by_a_token_key_of_its_own() {
    let (keys, shell) =
        ("four_eyes = false\ntoken_key_file = 'key'", "printf %040d 1 >key; printf %040d 2 >other");
    let (analyst, mut cluster) =
        (Analyst::new(), Cluster::start(&Settings { keys, shell, ..Settings::default() }));
    let leader = cluster.leader();
    let other = &mut cluster.nodes[(leader + 1) % 3];
    other.kill();
    other.change_config("four_eyes = false", "four_eyes = true");
    other.change_config("'key'", "'other'");
    // So it is a node that gets its first key.
    fs::remove_file(other.data_directory().join("token-key-fingerprint")).unwrap();
    other.restart();
    let node = &cluster.nodes[leader];
    let knows = || report(node).nodes.iter().any(|node| node.differs_in.len() == 2).then_some(());
    wait::until(knows).expect("the leader hears of the new files");

    analyst.rules(node, "deploy ~/wallet --author ann", "is proposed");
    analyst.rules(node, "deploy ~/wallet --author bob", "in force");
    assert!(!node.connect().call("@AdHoc", &[Value::from("DROP PACK wallet")]).unwrap().is_success());
    let directory = tempfile::tempdir().unwrap();
    let copy = files::copy_pack("bank", directory.path());
    let deploy = |author| {
        let words = ["rules", "deploy", "--author", author, "--http", &node.http.to_string()];
        node.command(&words).arg(&copy).output().unwrap()
    };
    deploy("ann");
    let refusal = String::from_utf8(deploy("bob").stderr).unwrap();
    assert!(refusal.contains(&format!("the leader's token_key_file: {}.", (leader + 1) % 3)), "{refusal}");
}

#[test]
fn rules_change_and_find_while_leaders_are_killed() {
    let (analyst, mut cluster) = (Analyst::new(), Cluster::start(&Settings::default()));
    let rounds = failovers() as u32;
    for round in 0..rounds {
        let leader = cluster.leader();
        let node = &cluster.nodes[(leader + 1) % 3];
        analyst.edit(&[
            ("\"10m\"", "\"150ms\""),
            ("every = \"1d\"", "every = \"1s\""),
            ("50000", &format!("{}", 100 + round)),
        ]);
        analyst.rules(node, "deploy ~/wallet", "in force");
        analyst.rules(node, &format!("list sanctioned_payees {round}"), "1 put");
        (round * 30..(round + 1) * 30).for_each(|id| assert_eq!(spend(node, id, id, 90_000), "BLOCK"));
        analyst.write("fraud.csv", &format!("s{round},fraud\n"));
        analyst.rules(node, "label wallet.spends ~/fraud.csv", "1 labelled");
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
        let all: String = parts.map(|part| part.unwrap().body).collect();
        (all.matches("gave_up").count() as u32 >= rounds * 30
            && all.matches("known_fraud").count() as u32 >= rounds)
            .then_some(all)
    };
    let alerts = wait::until(alerts).expect("every finding comes");
    (0..rounds * 30).for_each(|id| assert_eq!(alerts.matches(&format!("\"s{id}\"")).count(), 1, "s{id}"));
    assert_eq!(alerts.matches("known_fraud").count() as u32, rounds);
    let frozen = line::succeed(&mut node.connect(), "@AdHoc", &[Value::from("SELECT COUNT(*) FROM wallets")]);
    assert_eq!(frozen, Some(Value::BigInt(rounds.into())));
    assert_eq!(spend(node, 29, 1_000_000, 1), "REVIEW");
    analyst.rules(node, "verify wallet", &format!("{} decisions, 0 differ", rounds * 30 + 1));
}
