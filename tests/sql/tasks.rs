//! Scheduled tasks (`CREATE TASK`), including their behavior across restarts and failovers.

use crate::support::{
    Server, Settings, ad_hoc,
    cluster::{Cluster, run_cli},
    http, security, wait,
};
use std::time::Duration;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

fn count(server: &Server, table: &str) -> i64 {
    ad_hoc::rows(&mut server.connect(), &format!("SELECT COUNT(*) FROM {table}"))[0][0].as_integer().unwrap()
}

fn wait_for_rows(server: &Server, table: &str, rows: i64) {
    wait::until_true(|| count(server, table) >= rows).unwrap_or_else(|| panic!("{}", server.log()));
}

fn states(server: &Server) -> Vec<String> {
    let tasks = server.connect().call("@SystemCatalog", &["TASKS".into()]).unwrap().into_first_table();
    let state = |row: &Vec<Value>| format!("{} {}", row[0], tasks.text(row, "ENABLED").unwrap());
    tasks.rows.iter().map(state).collect()
}

/// Waits until the health check lists exactly these tasks, each as its name and state.
#[track_caller]
fn wait_for_failing(server: &Server, expected: &[&str]) {
    let health = || http::get(server.http, "/api/v1/health").unwrap().json();
    let is_met = || {
        let health = health();
        let failing = health["failing_work"].as_array().into_iter().flatten();
        let failing = failing.map(|work| format!("{} {}", work["name"], work["state"]).replace('"', ""));
        Vec::from_iter(failing) == expected
            && health["status"] == if expected.is_empty() { "ok" } else { "degraded" }
    };
    assert!(wait::until_true(is_met).is_some(), "{}", health());
}

#[test]
fn failed_run_is_reported_and_retried_before_the_next_one() {
    let mut server = Server::start();
    server.volt_sql("CREATE TABLE once (n INTEGER PRIMARY KEY)");
    server.volt_sql("INSERT INTO once VALUES (1)");

    // Only a retry can succeed within the hour.
    let due_s = clock::wall_us() / 1_000_000 + 4;
    let schedule = format!("CRON {} {} * * * *", due_s % 60, due_s / 60 % 60);
    server.volt_sql(&format!("CREATE TASK hourly ON SCHEDULE {schedule} PROCEDURE once.insert WITH (1)"));
    wait_for_failing(&server, &["HOURLY failing"]);

    let metrics = http::get(server.http, "/metrics").unwrap().body;
    assert!(metrics.contains("tollgate_background_failing{kind=\"task\",name=\"HOURLY\"} 1\n"), "{metrics}");
    let status = run_cli(&server, &["status"]);
    assert!(status.contains("\ntask HOURLY is failing: "), "{status}");

    server.kill();
    server.restart();
    wait_for_failing(&server, &["HOURLY failing"]);

    server.volt_sql("DELETE FROM once");
    wait_for_rows(&server, "once", 1);
    wait_for_failing(&server, &[]);
}

#[test]
fn only_administrators_see_the_error_of_a_task() {
    let server = Server::with(&security::secured());
    server.volt_sql("CREATE TABLE once (n INTEGER PRIMARY KEY)");
    server.volt_sql("CREATE TASK often ON SCHEDULE EVERY 50 MILLISECONDS PROCEDURE once.insert WITH (1)");
    security::add_user(&server, "watcher", &["monitor"]);
    wait_for_failing(&server, &["OFTEN failing"]);

    for (user, sees_error) in [("admin", true), ("watcher", false)] {
        let status = server.request(&security::user(user), "GET", "/api/v1/status", "").unwrap().json();
        assert_eq!(status["background"][0]["name"], "OFTEN");
        assert_eq!(status["background"][0]["error"].is_string(), sees_error);
        assert!(status["service"]["failing_work"][0]["error"].is_null());
    }
}

#[test]
fn tasks_run_stop_and_survive_restarts() {
    let mut server = Server::start();
    ad_hoc::rows(&mut server.connect(), "CREATE TABLE ticks (n INTEGER); CREATE TABLE beats (n INTEGER); CREATE TABLE once (n INTEGER PRIMARY KEY);
         CREATE TASK beat ON SCHEDULE EVERY 2 SECONDS PROCEDURE beats.insert WITH (1);
         CREATE TASK tick ON SCHEDULE DELAY 5 MILLISECONDS PROCEDURE ticks.insert WITH ('7');
         CREATE TASK stops ON SCHEDULE EVERY 5 MILLISECONDS PROCEDURE once.insert WITH (1) ON ERROR STOP;
         CREATE TASK logs ON SCHEDULE EVERY 50 MILLISECONDS PROCEDURE once.insert WITH ('x') ON ERROR LOG");
    wait_for_rows(&server, "ticks", 3);
    let expected = ["BEAT true", "TICK true", "STOPS false", "LOGS true"];
    wait::until_true(|| states(&server) == expected && server.log().contains("task LOGS failed")).unwrap();

    for (text, reason) in [
        ("PROCEDURE tick.insert", "did you mean TICKS.insert"),
        ("PROCEDURE ticks.insert RUN ON PARTITIONS", "requires a DIRECTED procedure"),
    ] {
        let text = format!("CREATE TASK wrong ON SCHEDULE EVERY 1 DAYS {text}");
        let error = ad_hoc::response(&mut server.connect(), &text).status_text;
        assert!(error.contains(reason), "{error}");
    }

    // The two-second task must run even if the server never stays up that long.
    ad_hoc::rows(&mut server.connect(), "ALTER TASK tick DISABLE");
    let beats = count(&server, "beats");
    let has_run = wait::until_true(|| {
        server.kill();
        server.restart();
        wait::pause(Duration::from_millis(100));
        count(&server, "beats") > beats
    });
    has_run.expect("the schedule persists across restarts");
    let ticks = count(&server, "ticks");
    assert_eq!(states(&server), ["BEAT true", "TICK false", "STOPS false", "LOGS true"]);

    // A task that an operator has disabled is no failure.
    wait_for_failing(&server, &["LOGS failing", "STOPS stopped"]);

    ad_hoc::rows(&mut server.connect(), "DELETE FROM once; INSERT INTO beats VALUES (2)");
    ad_hoc::rows(&mut server.connect(), "ALTER TASK stops ENABLE");
    wait_for_rows(&server, "once", 1);
    assert_eq!(count(&server, "ticks"), ticks);

    wait_for_failing(&server, &["LOGS failing", "STOPS stopped"]);
    ad_hoc::rows(&mut server.connect(), "DROP TASK logs; ALTER TASK stops ALTER ON ERROR LOG");
    wait_for_failing(&server, &[]);
}

#[test]
fn tasks_resume_on_new_leader() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let ddl = "CREATE TABLE ticks (n INTEGER); CREATE TASK tick ON SCHEDULE CRON * * * * * * PROCEDURE \
         ticks.insert WITH (1)";
    ad_hoc::rows(&mut cluster.nodes[leader].connect(), ddl);
    wait_for_rows(&cluster.nodes[leader], "ticks", 1);
    cluster.nodes[leader].kill();
    cluster.wait_for_successor(leader);

    let other = &cluster.nodes[(leader + 1) % 3];
    wait_for_rows(other, "ticks", count(other, "ticks") + 1);
}
