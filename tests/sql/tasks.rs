//! Scheduled tasks (`CREATE TASK`), including their behavior across restarts and failovers.

use crate::support::{Server, Settings, ad_hoc, cluster::Cluster, wait};
use std::time::Duration;
use tollgate_schema::value::Value;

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

#[test]
fn tasks_run_stop_and_survive_restarts() {
    let mut server = Server::start();
    ad_hoc::rows(&mut server.connect(), "CREATE TABLE ticks (n INTEGER); CREATE TABLE beats (n INTEGER); CREATE TABLE once (n INTEGER PRIMARY KEY);
         CREATE TASK beat ON SCHEDULE EVERY 2 SECONDS PROCEDURE beats.insert WITH (1);
         CREATE TASK tick ON SCHEDULE DELAY 5 MILLISECONDS PROCEDURE ticks.insert WITH ('7');
         CREATE TASK stops ON SCHEDULE EVERY 5 MILLISECONDS PROCEDURE once.insert WITH (1);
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

    ad_hoc::rows(&mut server.connect(), "DELETE FROM once; INSERT INTO beats VALUES (2)");
    ad_hoc::rows(&mut server.connect(), "ALTER TASK stops ENABLE");
    wait_for_rows(&server, "once", 1);
    assert_eq!(count(&server, "ticks"), ticks);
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
