//! The commands that need a server, one after another against one; and those that need none.

use super::{Outcome, outcome, run};
use crate::support::{Server, wait};
use serde_json::json;
use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    process::Command,
    thread,
};
use tempfile::TempDir;

#[test]
fn packs_are_checked_together() {
    let directory = tempfile::tempdir().unwrap();
    let bonus = concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/bonus");
    let other = directory.path().join("other");
    fs::create_dir(&other).unwrap();
    fs::copy(format!("{bonus}/schema.sql"), other.join("schema.sql")).unwrap();
    let policy = fs::read_to_string(format!("{bonus}/claims.toml")).unwrap();
    fs::write(other.join("claims.toml"), policy.replace("ClaimBonus", "ClaimAgain")).unwrap();
    assert_eq!(run(directory.path(), &["rules", "check", "other"]).code, 0);
    let together = run(directory.path(), &["rules", "check", bonus, "other"]);
    assert_eq!(together.code, 1, "{together:?}");
    let told = "policy claims of pack bonus has the path /api/v1/bonus/claims already: give policy claims of pack other";
    assert!(together.out.contains("bonus: no error") && together.out.contains(told), "{together:?}");
    assert!(together.out.contains("a walk over 90d of player.claims"), "{together:?}");

    let policy = policy.replace("ClaimBonus", "ClaimAgain").replace("/bonus/", "/other/");
    fs::write(other.join("claims.toml"), policy).unwrap();
    let together = run(directory.path(), &["rules", "check", bonus, "other"]);
    assert!(together.code == 1 && together.out.contains("pack bonus declares the table"), "{together:?}");
    fs::remove_file(other.join("schema.sql")).unwrap();
    assert_eq!(run(directory.path(), &["rules", "check", bonus, "other"]).code, 0);
    fs::copy(format!("{bonus}/claims.test.toml"), other.join("claims.test.toml")).unwrap();
    assert_eq!(run(directory.path(), &["rules", "test", bonus, "other"]).code, 0);
}

#[test]
fn without_a_server() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();

    let help = run(directory, &["--help"]);
    assert_eq!((help.code, help.err.as_str()), (0, ""));
    let commands = ["demo", "init", "serve", "load", "call", "status", "stream", "simulate", "replay", "log"];
    for command in commands.into_iter().chain(["backup", "restore"]) {
        assert!(help.out.contains(&format!("\n  {command}")), "{command} in {}", help.out);
        let help = run(directory, &[command, "--help"]);
        assert!(help.code == 0 && help.out.contains("Usage: tollgate"), "{help:?}");
    }
    assert_eq!(run(directory, &["fly"]).code, 2);
    assert_eq!(run(directory, &["load", "STATIONS"]).code, 2);

    let made = run(directory, &["init", "--dir", "conf"]);
    assert_eq!(made.code, 0, "{made:?}");
    assert!(directory.join("conf/tollgate.toml").exists() && directory.join("conf/tollgate-data").exists());
    assert!(!directory.join("tollgate-data").exists(), "it belongs to the configuration beside it");
    let again = run(directory, &["init", "--dir", "conf"]);
    assert!(again.code == 1 && again.err.contains("left as it is"), "{again:?}");

    fs::write(directory.join("wrong.toml"), "partitons = 4\n").unwrap();
    let wrong = run(directory, &["serve", "--config", "wrong.toml"]);
    assert!(
        wrong.code == 1 && wrong.err.contains("wrong.toml") && wrong.err.contains("partitons"),
        "{wrong:?}"
    );

    // Port 1 is nobody's.
    for arguments in [
        &["call", "CARDS.select", "1"][..],
        &["status"],
        &["load", "STATIONS", "conf/tollgate.toml"],
        &["simulate", "trains"],
    ] {
        let outcome = run(directory, &[arguments, &["--server", "127.0.0.1:1"]].concat());
        assert_eq!(outcome.code, 1, "{outcome:?}");
        assert!(outcome.err.contains("nothing listens on 127.0.0.1:1"), "{outcome:?}");
        assert!(outcome.err.contains("tollgate serve"), "{outcome:?}");
    }
    let outcome = run(directory, &["stream", "tail", "fraud", "--http", "127.0.0.1:1"]);
    assert!(outcome.code == 1 && outcome.err.contains("or name another with --http"), "{outcome:?}");
    let outcome = run(directory, &["backup", "copies", "--http", "127.0.0.1:1"]);
    assert!(outcome.code == 1 && outcome.err.contains("nothing listens on 127.0.0.1:1"), "{outcome:?}");
    let outcome = run(directory, &["restore", "conf"]);
    assert!(outcome.code == 1 && outcome.err.contains("there is no backup in conf"), "{outcome:?}");
    for which in ["verify", "inspect"] {
        let outcome = run(directory, &["log", which, "conf"]);
        assert!(outcome.code == 1 && outcome.err.contains("there is no log in conf"), "{outcome:?}");
    }
    let outcome = run(directory, &["log", "verify", "nowhere"]);
    assert!(outcome.code == 1 && outcome.err.contains("nowhere"), "{outcome:?}");
}

/// While a server recovers, only its HTTP port answers.
#[test]
fn the_status_of_a_server_that_recovers() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = listener.local_addr().unwrap().to_string();
    let answer = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = BufReader::new(stream.try_clone().unwrap()).lines();
        assert!(request.any(|line| line.unwrap().is_empty()), "a request ends with an empty line");
        let body = r#"{"status":"recovering","progress":{"blocks":7}}"#;
        write!(stream, "HTTP/1.1 503 Service Unavailable\r\ncontent-length: {}\r\n\r\n{body}", body.len())
            .unwrap();
    });
    let directory = tempfile::tempdir().unwrap();
    let status = run(directory.path(), &["status", "--http", &http, "--server", "127.0.0.1:1"]);
    assert_eq!(status.out, format!("{http}  recovering: it takes no calls yet, blocks 7\n"));
    assert_eq!((status.code, status.err.as_str()), (1, ""));
    answer.join().unwrap();
}

/// A server, and a directory to run commands in.
struct Site {
    server: Server,
    directory: TempDir,
}

impl Site {
    /// Runs a command against the server.
    fn at(&self, arguments: &[&str]) -> Outcome {
        let (volt, http) = (self.server.volt.to_string(), self.server.http.to_string());
        let mut all = arguments.to_vec();
        if arguments[0] != "stream" {
            all.extend(["--server", &volt]);
        }
        if let ["status" | "stream", ..] = arguments {
            all.extend(["--http", &http]);
        }
        run(self.directory.path(), &all)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }
}

#[test]
fn with_a_server() {
    let mut site = Site { server: Server::start(), directory: tempfile::tempdir().unwrap() };
    load(&site);
    call(&site);
    sql(&site);
    scripts(&site);
    schema(&site);
    simulate_and_tail(&site);
    replay(&site);
    status(&site);
    backup(&site);
    assert!(site.server.stop().success());
    log(&site);
}

fn load(site: &Site) {
    site.write("stations.csv", "name,station_id\nAlewife,1\nDavis,2\nNowhere,x\nAgain,1\n");
    let loaded = site.at(&["load", "stations", "stations.csv"]);
    assert_eq!(loaded.code, 1, "rows are missing: {loaded:?}");
    assert!(loaded.out.contains("line 4: STATION_ID: 'x' can't be read as SMALLINT"), "{loaded:?}");
    assert!(loaded.out.contains("STATIONS: 2 rows loaded") && loaded.out.contains("2 failed"), "{loaded:?}");
    let rejects = fs::read_to_string(site.directory.path().join("stations.csv.rejects.csv")).unwrap();
    let mut rejects: Vec<&str> = rejects.lines().collect();
    rejects.sort_unstable();
    assert!(rejects[0].starts_with("4,STATION_ID: "), "{rejects:?}");
    assert!(rejects[1].starts_with("5,GRACEFUL_FAILURE: "), "{rejects:?}");
    let loaded = site.at(&["load", "STATIONS", "stations.csv", "--max-errors", "1", "--rejects", "r.csv"]);
    assert_eq!(loaded.code, 1, "{loaded:?}");
    let loaded = site.at(&["load", "station", "stations.csv"]);
    assert!(loaded.code == 1 && loaded.err.contains("did you mean STATIONS?"), "{loaded:?}");
    site.write("more.csv", "station_id;name\r\n3;Por\u{1b}[2Jter\r\n");
    let loaded = site.at(&["load", "STATIONS", "more.csv"]);
    assert!(loaded.code == 0 && loaded.err.contains("semicolons"), "{loaded:?}");
}

fn sql(site: &Site) {
    let text = "CREATE TABLE shops (id INTEGER NOT NULL, PRIMARY KEY (id)); CREATE INDEX i ON shops (id);
        INSERT INTO shops VALUES (7); SELECT id FROM shops;";
    let ran = site.at(&["sql", text]);
    assert!(ran.code == 0 && ran.out.contains("(1 row)") && ran.out.contains('7'), "{ran:?}");
    site.write(
        "more.sql",
        "ALTER TABLE shops ADD COLUMN city VARCHAR(9) DEFAULT 'Wien';\nSELECT * FROM shops",
    );
    let ran = site.at(&["sql", "--file", "more.sql"]);
    assert!(ran.code == 0 && ran.out.contains("Wien"), "{ran:?}");
    let refused = site.at(&["sql", "DROP TABLE shops; DROP TABLE shop"]);
    assert!(refused.code == 1 && refused.err.contains("there is no table SHOP"), "{refused:?}");
    assert!(site.at(&["sql", "SELECT id FROM shops"]).out.contains('7'), "both statements or none");
    assert_eq!(site.at(&["sql", "DROP TABLE shops"]).code, 0);
}

/// A script for sqlcmd, and rows out into files and back.
fn scripts(site: &Site) {
    site.write(
        "stalls.sql",
        "LOAD CLASSES market.jar\nfile -inlinebatch END_OF_IT
CREATE TABLE stalls (id INTEGER NOT NULL, name VARCHAR(20), rent DECIMAL, since TIMESTAMP, PRIMARY KEY (id));
CREATE FUNCTION tax FROM METHOD a.B.tax\nEND_OF_IT\nfile rows.sql\nshow tables\ndescribe stalls\necho the end",
    );
    site.write(
        "rows.sql",
        "exec stalls.insert 1 'Ann''s, \"fish\"' 2.5 '2024-05-06';\nEXEC stalls.insert 2, NULL, NULL, 7;",
    );
    let ran = site.at(&["sql", "--file", "stalls.sql"]);
    assert!(
        ran.code == 0 && ran.err.contains("line 4, column 1: CREATE FUNCTION TAX is passed over"),
        "{ran:?}"
    );
    assert!(
        ["STALLS ", "VARCHAR(20)", "PRIMARY KEY (ID)", "the end"].iter().all(|part| ran.out.contains(part)),
        "{ran:?}"
    );
    let all = || site.at(&["sql", "--csv", "SELECT * FROM stalls ORDER BY id"]).out;
    let rows = all();
    assert!(rows.contains("\n1,\"Ann's, \"\"fish\"\"\",2.5") && rows.contains("\n2,,,1970"), "{rows}");
    for file in ["stalls.csv", "stalls.parquet"] {
        let ran = site.at(&[
            "sql",
            &format!("\\export {file} SELECT * FROM stalls\nDELETE FROM stalls;\n\\import stalls {file}"),
        ]);
        assert!(ran.code == 0 && ran.out.contains("2 rows changed"), "{ran:?}");
        assert_eq!(all(), rows, "{file}");
    }
    // Both calls fail now.
    let errors = |more: &[&str]| {
        let ran = site.at(&[&["sql", "--file", "rows.sql"], more].concat());
        (ran.code, ran.err.contains("rows.sql:1: "), ran.err.contains("rows.sql:2: "))
    };
    assert_eq!([errors(&[]), errors(&["--keep-going"])], [(1, true, false), (1, true, true)]);
}

fn schema(site: &Site) {
    let present = site.at(&["schema", "show"]).out;
    site.write("same.sql", &present);
    assert_eq!(site.at(&["schema", "diff", "same.sql"]).code, 0);
    site.write("next.sql", &present.replace("RENT DECIMAL,", "size INTEGER DEFAULT 4,"));
    let diff = site.at(&["schema", "diff", "next.sql"]);
    let statement = "ALTER TABLE STALLS ADD COLUMN SIZE INTEGER DEFAULT 4 BEFORE SINCE;\n";
    assert!(diff.code == 1 && diff.out == statement && diff.err.contains("column STALLS.RENT"), "{diff:?}");
    assert_eq!(site.at(&["schema", "apply", "next.sql", "--drop"]).code, 0);
    assert_eq!(site.at(&["schema", "diff", "next.sql", "--drop"]).code, 0);
    let ran = site.at(&["sql", "--csv", "SELECT * FROM stalls WHERE id = 2; DROP TABLE stalls"]);
    assert!(ran.out.starts_with("ID,NAME,SIZE,SINCE\n2,,4,"), "{ran:?}");
}

fn call(site: &Site) {
    let called = site.at(&["call", "STATIONS.select", "2"]);
    assert_eq!(called.code, 0, "{called:?}");
    let [heading, row, count] = called.out.lines().collect::<Vec<_>>()[..] else { panic!("{called:?}") };
    assert!(heading.contains("STATION_ID") && row.contains("Davis") && row.contains("250"), "{called:?}");
    assert_eq!(count, "(1 row)");
    let called = site.at(&["call", "--json", "ValidateEntry", "9", "1700000000000", "1", "1", "0"]).json();
    assert_eq!(called["status"], json!(1));
    assert_eq!(called["tables"][0]["rows"][0]["message"], json!("Card Invalid"), "{called}");
    let refused = site.at(&["call", "ValidateEntry", "9", "1700000000000", "77", "1", "0"]);
    assert!(refused.code == 1 && refused.err.contains("77"), "{refused:?}");
    let refused = site.at(&["call", "ValidateEntry", "9"]);
    let reason = "takes 5 parameters and 1 were given";
    assert!(refused.code == 1 && refused.err.contains(reason), "{refused:?}");
    let refused = site.at(&["call", "ValidateEntry", "9", "1700000000000", "1", "entry", "0"]);
    let reason = "parameter activity_code: 'entry' can't be read as";
    assert!(refused.code == 1 && refused.err.contains(reason), "{refused:?}");
    for (procedure, meant) in [("ValidateEntri", "ValidateEntry"), ("@Statistic", "@Statistics")] {
        let refused = site.at(&["call", procedure]);
        let hint = format!("; did you mean {meant}?");
        assert!(refused.code == 1 && refused.err.contains(&hint), "{refused:?}");
    }
    let hostile = site.at(&["call", "STATIONS.select", "3"]);
    assert!(hostile.out.contains("Por\\u{1b}[2Jter") && !hostile.out.contains('\u{1b}'), "{hostile:?}");
}

fn simulate_and_tail(site: &Site) {
    let walking = site.at(&["simulate", "riders", "--cards", "50", "--seconds", "1"]);
    assert!(
        walking.code == 1 && walking.err.contains("`tollgate simulate cards --create-only"),
        "{walking:?}"
    );
    let created = site.at(&["simulate", "cards", "--cards", "50", "--create-only"]);
    assert_eq!(created.code, 0, "{created:?}");
    let riders = ["simulate", "riders", "--cards", "50", "--rate", "500", "--seconds", "1", "--json"];
    // On a busy machine, a timed run can end before it has made enough calls.
    let summary = |arguments: &[&str]| {
        let outcome = site.at(arguments);
        assert_eq!(outcome.code, 0, "{outcome:?}");
        outcome.json()
    };
    let mut total_frauds = 0;
    let ride = || {
        let line = summary(&riders);
        let [decisions, frauds] = ["decisions", "fraud"].map(|key| line[key].as_u64().unwrap());
        total_frauds += frauds;
        (decisions > 100 && frauds > 0).then_some(())
    };
    wait::until(ride).expect("fifty cards at this rate are double tapped");
    let trains = ["simulate", "trains", "--rate", "20", "--seconds", "0.5", "--json"];
    wait::until(|| (summary(&trains)["train_events"].as_u64() > Some(8)).then_some(())).expect("trains run");

    let frauds = site.at(&["stream", "tail", "fraud", "--json"]);
    assert_eq!(frauds.code, 0, "{frauds:?}");
    assert_eq!(frauds.out.lines().count() as u64, total_frauds);
    let frauds = site.at(&["stream", "tail", "fraud"]);
    let time = frauds.out.split(' ').nth(1).expect("an offset, then a time");
    assert!(time.ends_with('Z') && time.contains('T'), "{time}");
    let none = site.at(&["stream", "tail", "fraud", "--partition", "9"]);
    assert!(none.code == 1 && none.err.contains("FRAUD has partitions 0 to 3"), "{none:?}");
    let none = site.at(&["stream", "tail", "fraut"]);
    assert!(none.code == 1 && none.err.contains("did you mean FRAUD?"), "{none:?}");
}

fn replay(site: &Site) {
    let taps = "Sun,05:23,BEGINTRIP,500,HEX,Osterley\nSun,05:54,ENDTRIP,500,HEX,Bank,-,PPY,N,1,1,P\nSun,05:5";
    site.write("taps.csv", taps);
    let replayed = site.at(&["replay", "tfl", "taps.csv", "--json"]);
    let line = replayed.json();
    let counts = ["lines", "lines_cut", "accepted", "exits", "errors"].map(|key| line[key].as_u64());
    assert_eq!((replayed.code, counts), (0, [Some(3), Some(1), Some(1), Some(1), Some(0)]));
}

fn status(site: &Site) {
    let status = site.at(&["status"]);
    assert_eq!(status.code, 0, "{status:?}");
    assert!(status.out.contains("  ok,") && status.out.contains("partitions 4"), "{status:?}");
    assert!(status.out.contains("CARD_EVENTS") && status.out.contains("ValidateEntry"), "{status:?}");
    let status = site.at(&["status", "--json"]).json();
    assert_eq!(status["health"]["status"], json!("ok"));
    assert_eq!(site.at(&["call", "@Pause"]).code, 0);
    let status = site.at(&["status"]);
    assert!(status.code == 0 && status.out.contains("  paused: writes are refused"), "{status:?}");
    assert_eq!(site.at(&["call", "@Resume"]).code, 0);
}

fn backup(site: &Site) {
    let http = site.server.http.to_string();
    let backup = || run(site.directory.path(), &["backup", "copies", "--http", &http, "--keep", "7d"]);
    let first = backup();
    assert!(first.code == 0 && first.out.starts_with("backup of "), "{first:?}");
    let second = backup();
    assert!(second.code == 0 && second.out.contains("2 backups are kept"), "{second:?}");
    let checked = run(site.directory.path(), &["restore", "copies"]);
    assert!(checked.code == 0 && checked.out.starts_with("sound: "), "{checked:?}");
    // As a program with another name, which a project of one's own has.
    let program = site.directory.path().join("my-store");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_tollgate"), &program).unwrap();
    let restore = |to: &str| {
        let mut command = Command::new(&program);
        command.args(["restore", "copies", "--data-dir", to]).current_dir(site.directory.path());
        outcome(&mut command)
    };
    let restored = restore("restored");
    assert!(
        restored.code == 0 && restored.out.contains("my-store serve --data-dir restored`"),
        "{restored:?}"
    );
    let inside = restore("copies/restored");
    assert!(inside.code == 1 && inside.err.contains("is in the directory of backups"), "{inside:?}");
    let inside = site.server.data_directory().join("copies");
    let inside = run(site.directory.path(), &["backup", inside.to_str().unwrap(), "--http", &http]);
    assert!(inside.code == 1 && inside.err.contains("is in the data directory"), "{inside:?}");
    let long_ago = run(site.directory.path(), &["restore", "copies", "--until", "9d ago"]);
    assert!(long_ago.code == 1 && long_ago.err.contains("there is every moment from"), "{long_ago:?}");
}

/// Of the server that has stopped.
fn log(site: &Site) {
    let data = site.server.data_directory();
    let data = data.to_str().unwrap();
    let verified = run(site.directory.path(), &["log", "verify", data]);
    assert!(verified.code == 0 && verified.out.starts_with("sound: "), "{verified:?}");
    let inspected = run(site.directory.path(), &["log", "inspect", data, "--records"]);
    assert!(inspected.code == 0 && inspected.out.contains("round, "), "{inspected:?}");
}
