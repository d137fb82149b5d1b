//! Tests of the offline commands, and of the client commands run in sequence against one server.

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

    let conflict = "policy claims of pack bonus already uses path /api/v1/bonus/claims; choose a different path for \
         policy claims of pack other";
    assert!(together.out.contains("bonus: no errors") && together.out.contains(conflict), "{together:?}");
    assert!(together.out.contains("a summary over 90d of player.claims"), "{together:?}");

    let policy = policy.replace("ClaimBonus", "ClaimAgain").replace("/bonus/", "/other/");
    fs::write(other.join("claims.toml"), policy).unwrap();
    let together = run(directory.path(), &["rules", "check", bonus, "other"]);
    assert!(
        together.code == 1 && together.out.contains("table CLAIMS is already declared by pack bonus"),
        "{together:?}"
    );

    fs::remove_file(other.join("schema.sql")).unwrap();
    assert_eq!(run(directory.path(), &["rules", "check", bonus, "other"]).code, 0);

    fs::copy(format!("{bonus}/claims.test.toml"), other.join("claims.test.toml")).unwrap();
    assert_eq!(run(directory.path(), &["rules", "test", bonus, "other"]).code, 0);
}

#[test]
fn commands_without_server() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();

    let help = run(directory, &["--help"]);
    assert_eq!((help.code, help.err.as_str()), (0, ""));

    let commands = ["demo", "init", "serve", "load", "call", "status", "stream", "simulate", "replay", "log"];
    for command in commands.into_iter().chain(["backup", "restore", "promote"]) {
        assert!(help.out.contains(&format!("\n  {command}")), "{command} in {}", help.out);
        let help = run(directory, &[command, "--help"]);
        assert!(help.code == 0 && help.out.contains("Usage: tollgate"), "{help:?}");
    }
    assert_eq!(run(directory, &["fly"]).code, 2);
    assert_eq!(run(directory, &["load", "STATIONS"]).code, 2);

    let initialized = run(directory, &["init", "--dir", "conf"]);
    assert_eq!(initialized.code, 0, "{initialized:?}");
    assert!(directory.join("conf/tollgate.toml").exists() && directory.join("conf/tollgate-data").exists());
    assert!(
        !directory.join("tollgate-data").exists(),
        "the data directory is created next to the configuration file"
    );

    let again = run(directory, &["init", "--dir", "conf"]);
    assert!(again.code == 1 && again.err.contains("already exists; choose another directory"), "{again:?}");

    fs::write(directory.join("wrong.toml"), "partitons = 4\n").unwrap();
    let wrong = run(directory, &["serve", "--config", "wrong.toml"]);
    assert!(
        wrong.code == 1 && wrong.err.contains("wrong.toml") && wrong.err.contains("partitons"),
        "{wrong:?}"
    );

    // Nothing listens on port 1.
    for arguments in [
        &["call", "CARDS.select", "1"][..],
        &["status"],
        &["load", "STATIONS", "conf/tollgate.toml"],
        &["simulate", "trains"],
    ] {
        let outcome = run(directory, &[arguments, &["--volt-address", "127.0.0.1:1"]].concat());
        assert_eq!(outcome.code, 1, "{outcome:?}");
        assert!(outcome.err.contains("no server is listening on 127.0.0.1:1"), "{outcome:?}");
        assert!(outcome.err.contains("tollgate serve"), "{outcome:?}");
    }
    let outcome = run(directory, &["stream", "tail", "fraud", "--url", "127.0.0.1:1"]);
    assert!(
        outcome.code == 1 && outcome.err.contains("or specify another address with --url"),
        "{outcome:?}"
    );

    let outcome = run(directory, &["backup", "copies", "--url", "127.0.0.1:1"]);
    assert!(
        outcome.code == 1 && outcome.err.contains("no server is listening on 127.0.0.1:1"),
        "{outcome:?}"
    );

    let outcome = run(directory, &["restore", "conf"]);
    assert!(outcome.code == 1 && outcome.err.contains("no backup found in conf"), "{outcome:?}");

    for subcommand in ["verify", "inspect"] {
        let outcome = run(directory, &["log", subcommand, "conf"]);
        assert!(outcome.code == 1 && outcome.err.contains("no write-ahead log found in conf"), "{outcome:?}");
    }
    let outcome = run(directory, &["log", "verify", "nowhere"]);
    assert!(outcome.code == 1 && outcome.err.contains("nowhere"), "{outcome:?}");
}

/// During recovery, only the HTTP port responds.
#[test]
fn status_of_recovering_server() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = listener.local_addr().unwrap().to_string();
    let responder = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = BufReader::new(stream.try_clone().unwrap()).lines();
        assert!(request.any(|line| line.unwrap().is_empty()), "a request ends with an empty line");

        let body = r#"{"status":"recovering","deciding":false,"timestamp":"","timestamp_us":1,
            "version":"1.2","uptime_s":3,"partitions":[],"recovery":{"applied_bytes":7,"total_bytes":9}}"#;
        write!(stream, "HTTP/1.1 503 Service Unavailable\r\ncontent-length: {}\r\n\r\n{body}", body.len())
            .unwrap();
    });

    let directory = tempfile::tempdir().unwrap();
    let status = run(directory.path(), &["status", "--url", &http, "--volt-address", "127.0.0.1:1"]);
    let details = "version 1.2, up 3 s, applied_bytes 7, total_bytes 9";
    assert_eq!(status.out, format!("{http}  recovering: not accepting calls yet, {details}\n"));
    assert_eq!((status.code, status.err.as_str()), (1, ""));
    responder.join().unwrap();
}

/// A server, and a directory to run commands in.
struct Fixture {
    server: Server,
    directory: TempDir,
}

impl Fixture {
    /// Runs a command against the server.
    fn run(&self, arguments: &[&str]) -> Outcome {
        let volt = self.server.volt.to_string();
        let http = self.server.http.to_string();
        let mut all = arguments.to_vec();
        if arguments[0] != "stream" {
            all.extend(["--volt-address", &volt]);
        }
        if let ["status" | "stream", ..] = arguments {
            all.extend(["--url", &http]);
        }

        run(self.directory.path(), &all)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }
}

#[test]
fn commands_with_server() {
    let mut fixture = Fixture { server: Server::start(), directory: tempfile::tempdir().unwrap() };
    load(&fixture);
    call(&fixture);
    sql(&fixture);
    scripts(&fixture);
    schema(&fixture);
    simulate_and_tail(&fixture);
    replay(&fixture);
    status(&fixture);
    backup(&fixture);
    assert!(fixture.server.stop().success());
    log(&fixture);
}

fn load(fixture: &Fixture) {
    fixture.write("stations.csv", "name,station_id\nAlewife,1\nDavis,2\nNowhere,x\nAgain,1\n");
    let loaded = fixture.run(&["load", "stations", "stations.csv"]);
    assert_eq!(loaded.code, 1, "rows are missing: {loaded:?}");
    assert!(loaded.out.contains("line 4: STATION_ID: cannot convert 'x' to SMALLINT"), "{loaded:?}");
    assert!(loaded.out.contains("STATIONS: 2 rows loaded") && loaded.out.contains("2 failed"), "{loaded:?}");

    let rejects = fs::read_to_string(fixture.directory.path().join("stations.csv.rejects.csv")).unwrap();
    let mut rejects: Vec<&str> = rejects.lines().collect();
    rejects.sort_unstable();
    assert!(rejects[0].starts_with("4,STATION_ID: "), "{rejects:?}");
    assert!(rejects[1].starts_with("5,GRACEFUL_FAILURE: "), "{rejects:?}");

    let loaded =
        fixture.run(&["load", "STATIONS", "stations.csv", "--max-errors", "1", "--rejects", "r.csv"]);
    assert_eq!(loaded.code, 1, "{loaded:?}");

    let loaded = fixture.run(&["load", "station", "stations.csv"]);
    assert!(loaded.code == 1 && loaded.err.contains("did you mean STATIONS?"), "{loaded:?}");

    fixture.write("more.csv", "station_id;name\r\n3;Por\u{1b}[2Jter\r\n");
    let loaded = fixture.run(&["load", "STATIONS", "more.csv"]);
    assert!(loaded.code == 0 && loaded.err.contains("semicolons"), "{loaded:?}");
}

fn sql(fixture: &Fixture) {
    let text = "CREATE TABLE shops (id INTEGER NOT NULL, PRIMARY KEY (id)); CREATE INDEX i ON shops (id);
        INSERT INTO shops VALUES (7); SELECT id FROM shops;";
    let result = fixture.run(&["sql", text]);
    assert!(result.code == 0 && result.out.contains("(1 row)") && result.out.contains('7'), "{result:?}");

    fixture.write(
        "more.sql",
        "ALTER TABLE shops ADD COLUMN city VARCHAR(9) DEFAULT 'Wien';\nSELECT * FROM shops",
    );
    let result = fixture.run(&["sql", "--file", "more.sql"]);
    assert!(result.code == 0 && result.out.contains("Wien"), "{result:?}");

    let rejected = fixture.run(&["sql", "DROP TABLE shops; DROP TABLE shop"]);
    assert!(rejected.code == 1 && rejected.err.contains("table SHOP does not exist"), "{rejected:?}");
    assert!(fixture.run(&["sql", "SELECT id FROM shops"]).out.contains('7'), "the DDL batch is atomic");
    assert_eq!(fixture.run(&["sql", "DROP TABLE shops"]).code, 0);
}

/// Runs a sqlcmd script, then exports rows to files and imports them again.
fn scripts(fixture: &Fixture) {
    fixture.write(
        "stalls.sql",
        "LOAD CLASSES market.jar\nfile -inlinebatch END_OF_IT
CREATE TABLE stalls (id INTEGER NOT NULL, name VARCHAR(20), rent DECIMAL, since TIMESTAMP, PRIMARY KEY (id));
CREATE FUNCTION tax FROM METHOD a.B.tax\nEND_OF_IT\nfile rows.sql\nshow tables\ndescribe stalls\necho the end",
    );
    fixture.write(
        "rows.sql",
        "exec stalls.insert 1 'Ann''s, \"fish\"' 2.5 '2024-05-06';\nEXEC stalls.insert 2, NULL, NULL, 7;",
    );

    let result = fixture.run(&["sql", "--voltdb", "--file", "stalls.sql"]);
    assert!(
        result.code == 0 && result.err.contains("line 4, column 1: CREATE FUNCTION TAX is ignored"),
        "{result:?}"
    );
    assert!(
        ["STALLS ", "VARCHAR(20)", "PRIMARY KEY (ID)", "the end"]
            .iter()
            .all(|part| result.out.contains(part)),
        "{result:?}"
    );

    let all = || fixture.run(&["sql", "--csv", "SELECT * FROM stalls ORDER BY id"]).out;
    let rows = all();
    assert!(rows.contains("\n1,\"Ann's, \"\"fish\"\"\",2.5") && rows.contains("\n2,,,1970"), "{rows}");

    for file in ["stalls.csv", "stalls.parquet"] {
        let result = fixture.run(&[
            "sql",
            &format!("\\export {file} SELECT * FROM stalls\nDELETE FROM stalls;\n\\import stalls {file}"),
        ]);
        assert!(result.code == 0 && result.out.contains("2 rows changed"), "{result:?}");
        assert_eq!(all(), rows, "{file}");
    }

    // Both calls fail now.
    let errors = |more: &[&str]| {
        let result = fixture.run(&[&["sql", "--file", "rows.sql"], more].concat());
        (result.code, result.err.contains("rows.sql:1: "), result.err.contains("rows.sql:2: "))
    };
    assert_eq!([errors(&[]), errors(&["--keep-going"])], [(1, true, false), (1, true, true)]);
}

fn schema(fixture: &Fixture) {
    let current = fixture.run(&["schema", "show"]).out;
    fixture.write("same.sql", &current);
    assert_eq!(fixture.run(&["schema", "diff", "same.sql"]).code, 0);

    fixture.write("next.sql", &current.replace("RENT DECIMAL,", "size INTEGER DEFAULT 4,"));
    let diff = fixture.run(&["schema", "diff", "next.sql"]);
    let statement = "ALTER TABLE STALLS ADD COLUMN SIZE INTEGER DEFAULT 4 BEFORE SINCE;\n";
    assert!(diff.code == 1 && diff.out == statement && diff.err.contains("column STALLS.RENT"), "{diff:?}");
    assert_eq!(fixture.run(&["schema", "apply", "next.sql", "--drop"]).code, 0);
    assert_eq!(fixture.run(&["schema", "diff", "next.sql", "--drop"]).code, 0);

    let result = fixture.run(&["sql", "--csv", "SELECT * FROM stalls WHERE id = 2; DROP TABLE stalls"]);
    assert!(result.out.starts_with("id,name,size,since\n2,,4,"), "{result:?}");
}

fn call(fixture: &Fixture) {
    let called = fixture.run(&["call", "STATIONS.select", "2"]);
    assert_eq!(called.code, 0, "{called:?}");

    let [heading, row, count] = called.out.lines().collect::<Vec<_>>()[..] else { panic!("{called:?}") };
    assert!(heading.contains("STATION_ID") && row.contains("Davis") && row.contains("250"), "{called:?}");
    assert_eq!(count, "(1 row)");

    let called =
        fixture.run(&["call", "--json", "ValidateEntry", "9", "1700000000000", "1", "1", "0"]).json();
    assert_eq!(called["status"], json!(1));
    assert_eq!(called["tables"][0]["rows"][0]["message"], json!("Card Invalid"), "{called}");

    let rejected = fixture.run(&["call", "ValidateEntry", "9", "1700000000000", "77", "1", "0"]);
    assert!(rejected.code == 1 && rejected.err.contains("77"), "{rejected:?}");

    let rejected = fixture.run(&["call", "ValidateEntry", "9"]);
    let reason = "expects 5 parameters, got 1";
    assert!(rejected.code == 1 && rejected.err.contains(reason), "{rejected:?}");

    let rejected = fixture.run(&["call", "ValidateEntry", "9", "1700000000000", "1", "entry", "0"]);
    let reason = "parameter activity_code: cannot convert 'entry' to";
    assert!(rejected.code == 1 && rejected.err.contains(reason), "{rejected:?}");

    for (procedure, suggestion) in [("ValidateEntri", "ValidateEntry"), ("@Statistic", "@Statistics")] {
        let rejected = fixture.run(&["call", procedure]);
        let hint = format!("; did you mean {suggestion}?");
        assert!(rejected.code == 1 && rejected.err.contains(&hint), "{rejected:?}");
    }

    let hostile = fixture.run(&["call", "STATIONS.select", "3"]);
    assert!(hostile.out.contains("Por\\u{1b}[2Jter") && !hostile.out.contains('\u{1b}'), "{hostile:?}");
}

fn simulate_and_tail(fixture: &Fixture) {
    let without_cards = fixture.run(&["simulate", "riders", "--cards", "50", "--seconds", "1"]);
    assert!(
        without_cards.code == 1 && without_cards.err.contains("`tollgate simulate cards --create-only"),
        "{without_cards:?}"
    );

    let created = fixture.run(&["simulate", "cards", "--cards", "50", "--create-only"]);
    assert_eq!(created.code, 0, "{created:?}");

    let riders = ["simulate", "riders", "--cards", "50", "--rate", "500", "--seconds", "1", "--json"];
    // On a busy machine, a timed run can end before it has made enough calls.
    let summary = |arguments: &[&str]| {
        let outcome = fixture.run(arguments);
        assert_eq!(outcome.code, 0, "{outcome:?}");
        outcome.json()
    };

    let mut total_frauds = 0;
    let ride = || {
        let line = summary(&riders);
        let [decisions, frauds] = ["decisions", "fraud"].map(|key| line[key].as_u64().unwrap());
        total_frauds += frauds;
        decisions > 100 && frauds > 0
    };
    wait::until_true(ride).expect("50 cards at this rate cause double taps");
    let trains = ["simulate", "trains", "--rate", "20", "--seconds", "0.5", "--json"];
    wait::until_true(|| summary(&trains)["train_events"].as_u64() > Some(8)).expect("trains run");

    let frauds = fixture.run(&["stream", "tail", "fraud", "--json"]);
    assert_eq!(frauds.code, 0, "{frauds:?}");
    assert_eq!(frauds.out.lines().count() as u64, total_frauds);

    let frauds = fixture.run(&["stream", "tail", "fraud"]);
    let time = frauds.out.split(' ').nth(1).expect("an offset, then a time");
    assert!(time.ends_with('Z') && time.contains('T'), "{time}");

    let none = fixture.run(&["stream", "tail", "fraud", "--partition", "9"]);
    assert!(none.code == 1 && none.err.contains("FRAUD has partitions 0 to 3"), "{none:?}");

    let none = fixture.run(&["stream", "tail", "fraut"]);
    assert!(none.code == 1 && none.err.contains("did you mean FRAUD?"), "{none:?}");
}

fn replay(fixture: &Fixture) {
    let taps = "Sun,05:23,BEGINTRIP,500,HEX,Osterley\nSun,05:54,ENDTRIP,500,HEX,Bank,-,PPY,N,1,1,P\nSun,05:5";
    fixture.write("taps.csv", taps);
    let replayed = fixture.run(&["replay", "tfl", "taps.csv", "--json"]);
    let line = replayed.json();
    let counts = ["lines", "lines_cut", "accepted", "exits", "errors"].map(|key| line[key].as_u64());
    assert_eq!((replayed.code, counts), (0, [Some(3), Some(1), Some(1), Some(1), Some(0)]));
}

fn status(fixture: &Fixture) {
    let status = fixture.run(&["status"]);
    assert_eq!(status.code, 0, "{status:?}");
    assert!(status.out.contains("  ok,") && status.out.contains("partitions 4"), "{status:?}");
    assert!(status.out.contains("CARD_EVENTS") && status.out.contains("ValidateEntry"), "{status:?}");

    let status = fixture.run(&["status", "--json"]).json();
    assert_eq!(status["health"]["status"], json!("ok"));
    assert_eq!(status["partitioncount"][0]["PARTITION_COUNT"], 4);
    assert_eq!(fixture.run(&["call", "@Pause"]).code, 0);

    let status = fixture.run(&["status"]);
    assert!(status.code == 0 && status.out.contains("  paused: writes are rejected"), "{status:?}");
    assert_eq!(fixture.run(&["call", "@Resume"]).code, 0);
}

fn backup(fixture: &Fixture) {
    let http = fixture.server.http.to_string();
    let backup = || run(fixture.directory.path(), &["backup", "copies", "--url", &http, "--keep", "7d"]);
    let first = backup();
    assert!(first.code == 0 && first.out.starts_with("backup taken at "), "{first:?}");

    let second = backup();
    assert!(second.code == 0 && second.out.contains("2 backups retained"), "{second:?}");

    let checked = run(fixture.directory.path(), &["restore", "copies"]);
    assert!(checked.code == 0 && checked.out.starts_with("backup is valid: "), "{checked:?}");

    // A custom project has a different binary name, which the output must use.
    let program = fixture.directory.path().join("my-store");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_tollgate"), &program).unwrap();
    let restore = |to: &str| {
        let mut command = Command::new(&program);
        command.args(["restore", "copies", "--data-dir", to]).current_dir(fixture.directory.path());
        outcome(&mut command)
    };

    let restored = restore("restored");
    assert!(
        restored.code == 0 && restored.out.contains("my-store serve --data-dir restored`"),
        "{restored:?}"
    );

    let inside = restore("copies/restored");
    assert!(inside.code == 1 && inside.err.contains("is inside the backup directory"), "{inside:?}");

    let inside = fixture.server.data_directory().join("copies");
    let inside = run(fixture.directory.path(), &["backup", inside.to_str().unwrap(), "--url", &http]);
    assert!(inside.code == 1 && inside.err.contains("is inside the data directory"), "{inside:?}");

    let long_ago = run(fixture.directory.path(), &["restore", "copies", "--until", "9d ago"]);
    assert!(long_ago.code == 1 && long_ago.err.contains("available ranges: from"), "{long_ago:?}");
}

/// Verifies and inspects the write-ahead log. The server must be stopped.
fn log(fixture: &Fixture) {
    let data = fixture.server.data_directory();
    let data = data.to_str().unwrap();
    let verified = run(fixture.directory.path(), &["log", "verify", data]);
    assert!(verified.code == 0 && verified.out.starts_with("log is valid: "), "{verified:?}");

    let inspected = run(fixture.directory.path(), &["log", "inspect", data, "--records"]);
    assert!(inspected.code == 0 && inspected.out.contains("round, "), "{inspected:?}");
}

#[test]
fn tail_ends_although_the_stream_grows_faster_than_it_is_read() {
    const REQUESTS_MAX: usize = 20;

    // The stream has two rows when it is listed, and three more whenever it is read.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten().take(REQUESTS_MAX) {
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let request = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let offset = request[0].split(['&', '=']).skip_while(|word| *word != "offset").nth(1);

            let body = match offset.map(|offset| offset.parse::<u64>().unwrap()) {
                None => {
                    let partitions = [json!({ "partition": 0, "first_offset": 0, "next_offset": 2 })];
                    json!({ "streams": [{ "name": "FRAUD", "key": [], "columns": [], "partitions": partitions }] })
                }
                Some(first) => {
                    let row = |offset| json!({ "offset": offset, "timestamp_us": 0, "values": {} });
                    json!({ "rows": Vec::from_iter((first..first + 3).map(row)), "next_offset": first + 3 })
                }
            };

            let body = body.to_string();
            let headers = format!("Connection: close\r\nContent-Length: {}", body.len());
            write!(socket, "HTTP/1.1 200 OK\r\n{headers}\r\n\r\n{body}").unwrap();
        }
    });

    let directory = tempfile::tempdir().unwrap();
    let outcome = run(directory.path(), &["stream", "tail", "fraud", "--url", &address]);
    assert_eq!((outcome.code, outcome.out.lines().count()), (0, 2), "{outcome:?}");
}
