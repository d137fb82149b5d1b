//! Tests of `rules suggest`, and of the rules that `rules new` learns.

use crate::support::Server;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::Value as Json;
use std::{fmt::Write, fs, process::Command};
use tempfile::TempDir;

const START_SECONDS: i64 = 1_767_225_600;

/// The time at which the last quarter of the events starts.
const TEST_START: &str = "2026-01-22";

/// A directory with `pays.csv`, in which large gifts and the payments at two terminals are fraud.
struct Workspace(TempDir);

impl Workspace {
    fn new() -> Workspace {
        let mut random = SmallRng::seed_from_u64(5);
        let mut file =
            "payment_id,created_at,customer_id,terminal_id,amount,category,gender,note,status,is_fraud\n"
                .to_owned();
        for id in 0..2800 {
            let customer = random.random_range(0..300);
            let terminal = random.random_range(0..60);
            let amount = random.random_range(1..100);
            let category = ["food", "gift", "fuel", "it's {odd}"][random.random_range(0..4)];
            let is_fraud = terminal < 2 || category == "it's {odd}" && amount >= 85;

            let at = START_SECONDS + id * 864;
            let gender = if is_fraud && id % 3 == 0 { "x" } else { "y" };
            let note = if is_fraud && id % 3 == 0 { "disputed" } else { "" };
            let status = if is_fraud && id % 2 == 0 || id % 50 == 0 { "Charged back" } else { "paid" };
            let label = u8::from(is_fraud);
            writeln!(
                file,
                "p{id},{at},c{customer},t{terminal},{amount}.50,{category},{gender},{note},{status},{label}"
            )
            .unwrap();
        }

        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("pays.csv"), file).unwrap();
        Workspace(directory)
    }

    /// Runs `tollgate rules`, and returns its standard output and standard error.
    fn rules(&self, arguments: &str) -> (String, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tollgate"));
        let output = command.current_dir(&self.0).arg("rules").args(arguments.split(' ')).output().unwrap();
        let [out, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(output.status.success(), "{arguments}: {errors}");
        (out, errors)
    }

    fn json(&self, arguments: &str) -> Json {
        serde_json::from_str(&self.rules(&format!("{arguments} --json")).0).unwrap()
    }

    /// Returns the precision and recall of the pack in the test period.
    fn accuracy(&self) -> [f64; 2] {
        let result = self.json(&format!("backtest shop --events pays.csv --since {TEST_START}"));
        ["precision", "recall"]
            .map(|name| result["policies"][0]["after"]["declined"][name].as_f64().unwrap_or(0.0))
    }
}

#[test]
fn new_pack_learns_rules_that_hold_on_later_events() {
    let workspace = Workspace::new();
    let (_, warnings) =
        workspace.rules(&format!("new shop --from pays.csv --label-delay 1d --until {TEST_START}"));
    assert!(warnings.contains("note alone identifies fraud"), "{warnings}");
    assert!(warnings.contains("status has the value \"Charged back\""), "{warnings}");

    let policy = fs::read_to_string(workspace.0.path().join("shop/events.toml")).unwrap();
    let logic = policy.replace("optional_fields = [\"note\"]", "");
    assert!(["note", "status", "gender"].iter().all(|column| !logic.contains(column)), "{policy}");
    assert!(workspace.accuracy().iter().all(|value| *value > 0.85), "{:?} {policy}", workspace.accuracy());
    workspace.rules("test shop");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn server_and_file_suggest_the_same_rules_for_missed_fraud() {
    // A day is too little to learn from, so the pack only flags outliers.
    let workspace = Workspace::new();
    let (_, warnings) = workspace.rules("new shop --from pays.csv --label-delay 1d --until 2026-01-02");
    assert!(warnings.contains("too little data") && workspace.accuracy()[1] < 0.2, "{warnings}");

    let server = Server::start();
    let http = format!("--url {}", server.http);
    workspace.rules(&format!("deploy shop {http}"));
    workspace.rules(&format!("import shop.events pays.csv {http}"));

    let suggest = format!("suggest shop --until {TEST_START}");
    let from_server = workspace.json(&format!("{suggest} {http}"));
    let without_category = workspace.json(&format!("{suggest} --events pays.csv --exclude category"));
    assert!(!without_category["rules"].to_string().contains("category"), "{without_category}");

    let from_file = workspace.json(&format!("{suggest} --events pays.csv --write"));
    assert_eq!(from_server["rules"], from_file["rules"]);
    assert!(workspace.accuracy()[1] > 0.85, "{from_file}");
    workspace.rules(&format!("deploy shop {http}"));
}

#[test]
fn suggestions_have_their_stated_effect_in_other_scoring_schemes() {
    let workspace = Workspace::new();
    workspace.rules("new shop --from pays.csv --label-delay 1d --until 2026-01-02");

    // The score is a third of the points, one rule adds some, and another accepts events.
    let path = workspace.0.path().join("shop/events.toml");
    let policy = fs::read_to_string(&path).unwrap();
    let rules = "
        [[rule]]\nname = 'odd'\nwhen = 'category.startsWith(\"it\")'\npoints = 110
        [[rule]]\nname = 'fuel'\nwhen = 'category == \"fuel\"'\nprecedence = 'allow'\naction = 'APPROVE'
        [[rule]]\nname = 'never'\nwhen = 'amount > 1000'\npoints = 300
        [score]\ncoverage = 0\nvalue = 'math.least(points / 3, 100)'
        [[level]]\nfrom = 80\nlevel = 'HIGH'\naction = 'DECLINE'\n";
    let learned = policy.find("# Adds about").unwrap()..policy.find("[[level]]").unwrap();
    fs::write(&path, [&policy[..learned.start], rules, &policy[learned.end..]].concat()).unwrap();

    let suggested = workspace.json("suggest shop --events pays.csv --exclude amount --write");
    assert!(suggested["warnings"].to_string().contains("frauds are left out"), "{suggested}");

    let since = suggested["validation"]["from"].as_str().unwrap();
    let result = workspace.json(&format!("backtest shop --events pays.csv --since {since}"));
    let stopped = &result["policies"][0]["after"]["declined"];
    let claimed = &suggested["accuracy"];
    assert!(claimed["frauds"].as_u64() > Some(10), "{suggested}");
    assert_eq!([&stopped["frauds"], &stopped["genuine"]], [&claimed["frauds"], &claimed["genuine"]]);
}

/// Learns a pack from the first of three periods of a published dataset, and returns its average precision in
/// the last. Labels take the default of seven days, which is the length of the period in between.
fn average_precision(dataset: &str, [start, gap, test, end]: [&str; 4]) -> f64 {
    let file =
        format!("{}/{dataset}", std::env::var("TOLLGATE_DATASETS").expect("TOLLGATE_DATASETS must be set"));
    let workspace = Workspace(tempfile::tempdir().unwrap());
    workspace.rules(&format!("new cards --from {file} --since {start} --until {gap}"));

    let result = workspace.json(&format!("backtest cards --events {file} --since {test} --until {end}"));
    let average_precision = result["policies"][0]["scores"][0]["average_precision"].as_f64();
    println!("{dataset}: {average_precision:?}");
    average_precision.unwrap_or_else(|| panic!("{result}"))
}

#[test]
#[ignore = "requires fdh-2018.csv.gz and synccfd-2025.csv.gz in $TOLLGATE_DATASETS"]
fn rules_from_a_dataset_rank_its_later_fraud() {
    assert!(
        average_precision("fdh-2018.csv.gz", ["2018-07-25", "2018-08-01", "2018-08-08", "2018-08-15"])
            >= 0.70
    );
    assert!(
        average_precision("synccfd-2025.csv.gz", ["2025-02-10", "2025-03-11", "2025-03-18", "2025-04-01"])
            >= 0.72
    );
}

#[test]
fn suggestions_fit_the_ttl() {
    let workspace = Workspace::new();
    let schema = "CREATE TABLE pays (payment_id TEXT NOT NULL, created_at TIMESTAMP NOT NULL, terminal_id TEXT NOT NULL,
            amount DECIMAL, is_fraud BOOLEAN) USING TTL 7 DAYS ON COLUMN created_at;
        PARTITION TABLE pays ON COLUMN terminal_id;
        CREATE INDEX pays_in_order ON pays (terminal_id, created_at);";
    let policy = "policy = 'pay'
        event = { table = 'pays', time = 'created_at', id = 'payment_id', label = 'is_fraud' }
        entities = { terminal = 'terminal_id' }
        otherwise = { action = 'PASS' }";
    super::write_pack(workspace.0.path(), "shop", &[("schema.sql", schema), ("pay.toml", policy)]);

    let (suggested, _) = workspace.rules("suggest shop --events pays.csv --label-delay 1d");
    assert!(suggested.contains("terminal_frauds_7d") && !suggested.contains("30d"), "{suggested}");
}
