//! Tests that backtests of an export or a file follow the order of arrival, as live decisions do.

use super::{
    limit_packs::{Payment, SCHEMA, Scenario},
    write_pack,
};
use crate::support::{Server, Settings, http, lake::files_in, scale, wait};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value as Json, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::Path,
    process::Command,
};
use tollgate_formats::columnar::ParquetReader;
use tollgate_rules::model::iso;
use tollgate_schema::value::Value;

const PAYMENTS: i64 = 48;
const HOUR_US: i64 = 3_600_000_000;

const FEATURES: &str = r#"
[features]
spent = 'holder.pays.within("1h").sum(p, p.cents)'
nearest = 'holder.pays.recent(2).sum(p, p.cents)'
shops = 'handset.pays.this("hour").map(p, p.shop).distinct().size()'
frauds = 'handset.pays.within("6h").filter(p, p.label == "fraud").size()'
"#;

/// A feature that depends on the clock, and makes a run use a store.
const TAG: &str = r#"watched = 'holder.watched ? 1 : 0'
[tags]
watched = { of = "holder", lasts = "1h" }
[[rule]]
name = "watch"
when = 'cents > 100'
tag = ["watched"]
"#;

type Row = BTreeMap<String, Value>;

fn read(file: &Path) -> Vec<Row> {
    let reader = ParquetReader::open(File::open(file).unwrap()).unwrap();
    let names = Vec::from_iter(reader.columns().iter().map(|(name, _)| name.clone()));
    reader.map(|row| names.iter().cloned().zip(row.unwrap()).collect()).collect()
}

/// Runs `tollgate rules` in `directory`, and returns its JSON output or else its error.
fn rules(directory: &Path, arguments: &str) -> Result<Json, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tollgate"));
    command.current_dir(directory).arg("rules").args(arguments.split_whitespace()).arg("--json");
    let output = command.output().expect("cannot run tollgate");
    if output.status.success() {
        Ok(serde_json::from_slice(&output.stdout).expect("a JSON result"))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

fn training_set(directory: &Path, arguments: &str) -> Vec<Row> {
    rules(directory, &format!("export {arguments} --output set.parquet")).unwrap();
    read(&directory.join("set.parquet"))
}

/// Returns the files of a scenario's pack. With an even seed, no rule reads what a decision writes.
fn pack_files(seed: u64) -> [String; 2] {
    let schema = SCHEMA.replace("VARCHAR(8)", "VARCHAR(8), label VARCHAR(8)");
    let policy = Scenario::new(seed, PAYMENTS, 0).policy().replace("id = 'id'", "id = 'id', label = 'label'");
    let policy = match seed % 2 {
        0 => policy.replace(".filter(p, p.action == \"APPROVE\")", "") + FEATURES,
        _ => policy + FEATURES + TAG,
    };
    [schema, policy]
        .map(|text| text.replace("pays", &format!("pays{seed}")).replace("pay'", &format!("pay{seed}'")))
}

/// Sends the payments of a scenario, and labels with and without a time.
fn send(server: &Server, seed: u64, scenario: &Scenario) -> usize {
    let random = &mut StdRng::seed_from_u64(seed);
    let labels_path = format!("/api/v1/packs/limits{seed}/policies/pay{seed}/labels");
    let mut seen = BTreeSet::new();
    let mut unlabeled = Vec::new();
    let mut labels = 0;

    for &Payment { card, device, id, at_us, cents, shop } in &scenario.arrivals {
        let body =
            json!({ "card": card, "device": device, "id": id, "at": at_us, "cents": cents, "shop": shop });
        server.post_ok(&format!("/pay{seed}"), &body);
        if !seen.insert(id) {
            continue;
        }

        let label = match random.random_range(0..4) {
            0 => json!([id.to_string(), "fraud", iso(at_us + random.random_range(0..2 * HOUR_US))]),
            1 if !unlabeled.is_empty() => json!([unlabeled.remove(0), "fraud"]),
            _ => {
                unlabeled.push(id.to_string());
                continue;
            }
        };
        server.post_ok(&labels_path, &json!({ "labels": [label] }));
        labels += 1;
    }

    labels
}

/// Waits for the rows of a dataset that pass `is_wanted`.
fn exported(dataset: &Path, count: usize, is_wanted: impl Fn(&Row) -> bool) -> Vec<Row> {
    let rows = || {
        let files = dataset.exists().then(|| files_in(dataset))?;
        Some(Vec::from_iter(files.iter().flat_map(|file| read(file)).filter(&is_wanted)))
    };
    wait::until(|| rows().filter(|rows| rows.len() == count)).expect("the export is complete")
}

#[test]
fn backtests_of_the_export_and_of_files_equal_live_decisions() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let seeds = 0..scale(4, 24);
    let names = Vec::from_iter(seeds.clone().map(|seed| format!("limits{seed}")));
    let packs = seeds.clone().zip(&names).map(|(seed, name)| {
        let [schema, policy] = pack_files(seed);
        write_pack(directory, name, &[("schema.sql", &schema), ("pay.toml", &policy)])
    });

    let lake = directory.join("lake");
    let export = format!("[[export]]\nname = 'lake'\nto = {lake:?}\nevery_ms = 50\npacks = {names:?}\n");
    let server =
        Server::with(&Settings { packs: packs.collect(), dynamic_sections: export, ..Settings::default() });
    let health = http::get(server.http, "/api/v1/health").expect("a response").json();

    for (seed, pack) in seeds.zip(&names) {
        let scenario = Scenario::new(seed, PAYMENTS, health["timestamp_us"].as_i64().expect("a timestamp"));
        let labels = send(&server, seed, &scenario);
        let table = format!("pays{seed}");
        exported(&lake.join("tollgate_changes"), labels, |row| row["name"] == table.as_str().into());
        let live = exported(&lake.join(&table), PAYMENTS as usize, |_| true);
        let live = BTreeMap::from_iter(live.iter().map(|row| (row["id"].as_integer().unwrap(), row)));

        let header = "card,device,id,at,cents,shop,action,received\n";
        let mut lines = Vec::from_iter(scenario.arrivals.iter().map(|payment| {
            let Payment { card, device, id, at_us, cents, shop } = payment;
            let [action, received] = ["tollgate_action", "tollgate_time"].map(|name| &live[id][name]);
            format!("{card},{device},{id},{at_us},{cents},{shop},{action},{received}\n")
        }));
        fs::write(directory.join("log.csv"), header.to_owned() + &lines.concat()).unwrap();
        lines.shuffle(&mut StdRng::seed_from_u64(seed));
        fs::write(directory.join("shuffled.csv"), header.to_owned() + &lines.concat()).unwrap();

        // The files have no labels, and the order of their rows does not show the clock.
        for (source, missing) in [
            ("lake", &[][..]),
            ("shuffled.csv --map label= --arrival-time received", &["frauds"]),
            ("log.csv --map label= --arrival-time #row", &["frauds", "watched"]),
        ] {
            // Events on both sides of the period have overtaken some of those in it.
            let mut times_us = Vec::from_iter(scenario.arrivals.iter().map(|payment| payment.at_us));
            times_us.sort_unstable();
            let period = if seed < 2 { 0..i64::MAX } else { times_us[5]..times_us[40] };
            let bounds = format!("--since {} --until {}", iso(times_us[5]), iso(times_us[40]));
            let arguments = format!("{pack} --events {source} {}", if seed < 2 { "" } else { &bounds });
            let is_selected =
                |row: &&&Row| matches!(row["at"], Value::Timestamp(at_us) if period.contains(&at_us));
            let count = live.values().filter(is_selected).count();

            let result = &rules(directory, &format!("backtest {arguments}")).unwrap()["policies"][0];
            let found = (&result["has_baseline"], &result["after"]["decisions"], &result["differing"]);
            assert_eq!(found, (&json!(true), &json!(count), &json!(0)), "{arguments}");

            let rows = training_set(directory, &arguments);
            assert_eq!(rows.len(), count, "{arguments}");
            for row in rows {
                let features = live[&row["id"].as_integer().unwrap()]["tollgate_features"].to_string();
                let features: BTreeMap<String, i64> = serde_json::from_str(&features).unwrap();
                for (name, value) in features.iter().filter(|(name, _)| !missing.contains(&name.as_str())) {
                    assert_eq!(row[name].as_integer(), Some(*value), "{arguments}: {name} of {row:?}");
                }
            }
        }
    }
}

/// Writes a pack and a file with one payment of a card per row, and returns the directory.
fn workspace(event_keys: &str, rules: &str, header: &str, rows: &[&str]) -> tempfile::TempDir {
    let policy = format!(
        "policy = 'pay'
        event = {{ table = 'pays', time = 'at', id = 'id'{event_keys} }}
        entities = {{ holder = 'card' }}
        otherwise = {{ action = 'APPROVE' }}
        {rules}"
    );
    let directory = tempfile::tempdir().unwrap();
    write_pack(directory.path(), "shop", &[("schema.sql", SCHEMA), ("pay.toml", &policy)]);

    // `@` stands for the date.
    let lines =
        rows.iter().zip(0..).map(|(row, id)| format!("1,1,1,1,{id},{}\n", row.replace('@', "2026-03-02T")));
    let text = format!("card,device,shop,cents,id,{header}\n{}", String::from_iter(lines));
    fs::write(directory.path().join("e.csv"), text).unwrap();
    directory
}

/// Returns the feature `seen` of each row, in the order of the file.
fn seen(directory: &Path, options: &str) -> Vec<i64> {
    let mut rows = training_set(directory, &format!("shop --events e.csv {options}"));
    rows.sort_by_key(|row| row["id"].as_integer());
    rows.iter().map(|row| row["seen"].as_integer().expect("an integer")).collect()
}

#[test]
fn order_of_a_file_is_detected_and_stated() {
    let count = "features = { seen = 'holder.pays.within(\"1d\").size()' }";
    let log = ["@10:00:00", "@12:00:00", "@11:00:00"];
    let reversed = ["@12:00:00", "@11:00:00", "@10:00:00"];

    for (event_keys, rows, options, expected, warning) in [
        ("", log, "", [0, 1, 2], Some("1 of 3 rows follow a row with a later time; they count as late")),
        ("", log, "--arrival-time #time", [0, 2, 1], None),
        (", time_mode = 'replay'", log, "", [0, 2, 1], None),
        (", time_mode = 'arrival'", log, "", [0, 2, 1], None),
        (", max_age = '10m'", log, "", [0, 2, 1], Some("the events are sorted by time")),
        ("", reversed, "", [2, 1, 0], Some("the events are sorted by time")),
        ("", reversed, "--arrival-time #row", [0, 1, 2], None),
    ] {
        let directory = workspace(event_keys, count, "at", &rows);
        assert_eq!(seen(directory.path(), options), expected, "{event_keys} {rows:?} {options}");

        let result = rules(directory.path(), &format!("backtest shop --events e.csv {options}")).unwrap();
        let warnings = result["warnings"].to_string();
        assert!(warning.map_or(warnings == "[]", |warning| warnings.contains(warning)), "{warnings}");
    }
}

#[test]
fn rows_outlive_their_ttl_for_late_events() {
    let counts = "features = { seen = 'holder.pays.within(\"1d\").size() * 10 + holder.pays.size()' }";
    let rows = ["2026-03-01T10:10:00,", "@10:00:00,@10:30:00", "@11:30:00,"];
    let directory = workspace("", counts, "at,received", &rows);
    let schema = SCHEMA.replace("(8));", "(8)) USING TTL 1 DAYS ON COLUMN at;");
    fs::write(directory.path().join("shop/schema.sql"), schema).unwrap();
    assert_eq!(seen(directory.path(), "--arrival-time received"), [0, 11, 11]);
}

#[test]
fn invalid_arrival_times_are_reported() {
    for (event_keys, column, expected) in [
        ("", "recieved", "did you mean received?"),
        ("", "received", "more than max_ahead after the arrival time"),
        (", time_mode = 'any'", "received", "evaluates events in the order of their times"),
    ] {
        let directory = workspace(event_keys, "", "at,received", &["@10:00:00,@09:00:00"]);
        let result =
            rules(directory.path(), &format!("backtest shop --events e.csv --arrival-time {column}"));
        assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{result:?}");
    }
}

#[test]
fn delayed_rules_and_tags_follow_the_arrival_or_the_backlog() {
    let delayed = "features = { seen = 'holder.watched ? 1 : 0' }
        tags = { watched = { of = 'holder', lasts = '1h' } }
        rule = [{ name = 'watch', after = '10m', when = 'id == 0', tag = ['watched'] }]";

    let rows = ["@10:00:00,@12:00:00", "@10:20:00,@12:05:00", "@10:01:00,@12:15:00", "@10:30:00,@13:15:00"];
    let directory = workspace("", delayed, "at,received", &rows);
    assert_eq!(seen(directory.path(), "--arrival-time received"), [0, 0, 1, 0]);

    // An import has decided the same records within seconds.
    let rows = Vec::from_iter(rows.iter().zip(0..).map(|(row, second)| format!("{row},@20:00:0{second},e")));
    let header = "at,tollgate_backlog_time,tollgate_time,tollgate_event";
    let directory = workspace("", delayed, header, &Vec::from_iter(rows.iter().map(String::as_str)));
    assert_eq!(seen(directory.path(), ""), [0, 0, 1, 0]);

    // Another caller's event in between does not fire the timer early.
    let rows =
        ["@10:00:00,@12:00:00,@20:00:00,e", "@20:00:01,,@20:00:01,e", "@10:20:00,@12:05:00,@20:00:02,e"];
    let directory = workspace("", delayed, header, &rows);
    assert_eq!(seen(directory.path(), ""), [0, 0, 0]);
}

#[test]
fn delayed_rule_of_a_late_event_sees_the_labels_of_its_own_time() {
    let delayed = "features = { seen = 'holder.watched ? 1 : 0' }
        tags = { watched = { of = 'holder', lasts = '1h' } }
        [[rule]]
        name = 'watch'
        after = '10m'
        when = 'id == 1 && holder.pays.exists(p, p.label == \"fraud\")'
        tag = ['watched']";

    // The rule runs at 12:10, as of 10:10.
    for (known, expected) in [("@10:05:00", 1), ("@11:00:00", 0)] {
        let labeled = format!("@09:00:00,,fraud,{known}");
        let rows = [&labeled, "@10:00:00,@12:00:00,,", "@12:30:00,,,"];
        let directory = workspace(", label = 'label'", delayed, "at,received,label,known", &rows);
        let schema = SCHEMA.replace("VARCHAR(8)", "VARCHAR(8), label VARCHAR(8)");
        fs::write(directory.path().join("shop/schema.sql"), schema).unwrap();

        let options = "--arrival-time received --label-column label --label-time known";
        assert_eq!(seen(directory.path(), options), [0, 0, expected], "{known}");
    }
}
