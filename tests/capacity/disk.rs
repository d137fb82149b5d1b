//! The disk tier under kills, corruption, memory pressure, erasure and snapshot transfer.

mod repair;
mod space;

use crate::support::{
    Server, Settings,
    cluster::{self, Cluster, run_cli},
    files, http, wait,
};
use serde_json::{Value as Json, json};
use std::{collections::BTreeSet, fs, ops::Range, path::PathBuf};

const SCHEMA: &str = "
    CREATE TABLE pays (account VARCHAR(32) NOT NULL, at TIMESTAMP NOT NULL, id BIGINT NOT NULL);
    PARTITION TABLE pays ON COLUMN account;
    CREATE INDEX pays_of_account ON pays (account, at);";

const POLICY: &str = "
    policy = 'pays'
    event = { table = 'pays', time = 'at', id = 'id' }
    entities.user = 'account'
    http.path = '/pay'
    otherwise.action = 'PASS'";

const NOTES: &str = "
    CREATE TABLE notes (id BIGINT NOT NULL, at TIMESTAMP NOT NULL, text VARCHAR(20000 BYTES)) TIERED;
    PARTITION TABLE notes ON COLUMN id;
    CREATE INDEX notes_of_id ON notes (id, at)";

fn settings() -> Settings {
    Settings { partitions: 2, sections: "[snapshot]\ninline_bytes = 0\n", ..Settings::default() }
}

/// Sends a request, and retries it while a cluster has no leader.
fn succeed(server: &Server, path: &str, body: &Json) -> Json {
    let reply =
        wait::until(|| http::post_json(server.http, path, body).ok().filter(|reply| reply.status != 503))
            .unwrap();
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    reply.json()
}

fn deploy(server: &Server) {
    succeed(server, "/api/v1/packs/shop", &json!({ "files": { "schema.sql": SCHEMA, "pays.toml": POLICY } }));
}

fn pay(server: &Server, ids: Range<u64>) {
    for id in ids {
        succeed(server, "/pay", &json!({ "account": format!("holder-{}", id % 7), "id": id }));
    }
}

fn snapshot(server: &Server) {
    succeed(server, "/api/v1/admin/snapshot", &json!({}));
}

/// Asserts that a table has `count` rows, whose IDs add up to the sum of `0..count`.
#[track_caller]
fn assert_rows(server: &Server, table: &str, count: u64) {
    let query = json!({ "sql": format!("SELECT COUNT(*), SUM(id) FROM {table}") });
    let reply = succeed(server, "/api/v1/sql", &query).to_string();
    assert!(reply.contains(&format!("[[{count},{}]]", (0..count).sum::<u64>())), "{count}: {reply}");
}

fn data_files(server: &Server) -> BTreeSet<PathBuf> {
    let paths =
        fs::read_dir(server.data_directory().join("snapshots")).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect()
}

#[test]
fn new_index_on_disk_rows_starts_a_flush() {
    let server = Server::with(&settings());
    deploy(&server);
    pay(&server, 0..10);
    snapshot(&server);

    let before = data_files(&server);
    assert_eq!(server.http_sql("CREATE INDEX pays_by_id ON pays (id)").status, 200);

    wait::until_true(|| !data_files(&server).is_subset(&before)).unwrap();
    assert_rows(&server, "pays", 10);
}

#[test]
fn event_table_with_a_key_and_a_view_moves_to_disk() {
    let sections = "[snapshot]\ninline_bytes = 0\n[limits]\nschema_change_disk_rows = 5\n";
    let mut server = Server::with(&Settings { sections, ..settings() });
    let view =
        |name| format!("CREATE VIEW {name} AS SELECT account, id, COUNT(*) FROM pays GROUP BY account, id");
    deploy(&server);
    for statement in ["ALTER TABLE pays ADD PRIMARY KEY (account, id)", &view("early")] {
        assert_eq!(server.http_sql(statement).status, 200, "{statement}");
    }

    pay(&server, 0..20);
    snapshot(&server);
    server.kill();
    server.restart();
    assert_eq!(server.http_sql("ALTER TABLE pays ADD COLUMN note TEXT").status, 200);
    assert_eq!(server.http_sql("DELETE FROM pays WHERE id >= 15").status, 200);
    assert_rows(&server, "early", 15);

    let reply = server.http_sql(&view("late"));
    assert!(reply.body.contains("about 15 rows are read from disk"), "{}", reply.body);
}

#[test]
fn constraints_are_added_to_a_large_table_during_flushes() {
    let sections = "[snapshot]\ninline_bytes = 0\n[limits]\nschema_change_disk_rows = 5\n";
    let server = Server::with(&Settings { sections, ..settings() });
    let alter = |action: &str| server.http_sql(&format!("ALTER TABLE pays {action}"));
    deploy(&server);
    assert_eq!(alter("ADD COLUMN n INTEGER DEFAULT 1").status, 200);
    pay(&server, 0..20);
    snapshot(&server);

    std::thread::scope(|scope| {
        scope.spawn(|| {
            for id in 20..25 {
                pay(&server, id..id + 1);
                snapshot(&server);
            }
        });

        assert!(alter("ADD CHECK (id > 0)").body.contains("violates check constraint"));
        for reply in ["ADD CHECK (id >= 0)", "ALTER COLUMN n SET NOT NULL"].map(alter) {
            assert_eq!(reply.status, 200, "{}", reply.body);
        }
    });
    assert_rows(&server, "pays", 25);
}

#[test]
fn writes_and_procedures_are_limited_in_their_disk_reads() {
    let sections = "[snapshot]\ninline_bytes = 0\n[limits]\ntransaction_disk_rows = 20\n";
    let mut server = Server::with(&Settings { sections, ..settings() });
    deploy(&server);
    pay(&server, 0..30);
    assert_eq!(server.http_sql("CREATE PROCEDURE Purge AS DELETE FROM pays WHERE id >= 0").status, 200);
    snapshot(&server);
    server.kill();
    server.restart();

    for statement in ["DELETE FROM pays WHERE id >= 0", "CALL Purge()"] {
        let reply = server.http_sql(statement);
        assert!(reply.status < 500 && reply.body.contains("limits.transaction_disk_rows"), "{}", reply.body);
    }

    pay(&server, 0..31);
    assert_rows(&server, "pays", 31);
}

#[test]
fn schema_files_are_limited_in_their_disk_reads() {
    let pack = tempfile::Builder::new().prefix("shop").tempdir().unwrap();
    let schema = pack.path().join("schema.sql");
    fs::write(&schema, SCHEMA).unwrap();
    fs::write(pack.path().join("pays.toml"), POLICY).unwrap();

    let sections = "[snapshot]\ninline_bytes = 0\n[limits]\nschema_change_disk_rows = 5\n";
    let mut server = Server::with(&Settings { sections, packs: vec![pack.path().into()], ..settings() });
    pay(&server, 0..10);
    snapshot(&server);
    server.kill();

    fs::write(&schema, format!("{SCHEMA} CREATE UNIQUE INDEX once ON pays (account, id);")).unwrap();
    server.spawn();
    server.wait_for_log("about 10 rows are read from disk");
    server.kill();

    server.change_config("disk_rows = 5", "disk_rows = 10");
    server.restart();
    assert_rows(&server, "pays", 10);
}

#[test]
fn recovery_builds_the_indexes_of_active_rules() {
    // The rows are too wide for an entity copy.
    let padding = Vec::from_iter((0..256).map(|number| format!("c{number} DECIMAL"))).join(", ");
    let schema = format!(
        "CREATE TABLE pays (account VARCHAR(32) NOT NULL, at TIMESTAMP NOT NULL, id BIGINT NOT NULL,
         {padding}, PRIMARY KEY (account, id)); PARTITION TABLE pays ON COLUMN account;"
    );
    let pack = |index: &str, rule: &str| json!({ "files": { "schema.sql": schema.clone() + index, "pays.toml": POLICY.to_string() + rule } });

    let mut server = Server::with(&settings());
    succeed(&server, "/api/v1/packs/shop", &pack("", ""));
    let rows = "INSERT INTO pays (account, at, id) SELECT 'a', NOW, n FROM GENERATE_SERIES(1, 2100) AS g(n)";
    assert_eq!(server.http_sql(rows).status, 200);
    snapshot(&server);

    let directory = server.data_directory().join("snapshots");
    let list = || fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let before = Vec::from_iter(list().filter_map(|path| Some((fs::read(&path).ok()?, path))));
    let rule = "\n[[rule]]\nname = 'seen'\nwhen = 'user.pays.size() > 0'\naction = 'REVIEW'";
    succeed(&server, "/api/v1/packs/shop", &pack("CREATE INDEX by_account ON pays (account, at);", rule));

    // As in a restored backup, only the log has the deployment.
    server.kill();
    for path in list() {
        fs::remove_file(path).unwrap();
    }
    for (bytes, path) in before {
        fs::write(path, bytes).unwrap();
    }
    server.restart();

    server.wait_for_log("building an index that the active rules read");
    let reply = http::post_json(server.http, "/pay", &json!({ "account": "a", "id": 0 })).unwrap();
    assert!(reply.body.contains("REVIEW"), "{}", reply.body);
}

#[test]
fn acknowledged_decisions_survive_kills_during_flushes() {
    let mut server = Server::with(&settings());
    let mut count = 0;
    deploy(&server);
    for round in 0..5 {
        let address = server.http;
        let flusher = std::thread::spawn(move || {
            while http::post_json(address, "/api/v1/admin/snapshot", &json!({})).is_ok() {}
        });
        let before = data_files(&server);
        let first = count;

        wait::until_true(|| {
            pay(&server, count..count + 5);
            count += 5;
            data_files(&server).difference(&before).count() > round % 3
        })
        .unwrap();

        server.kill();
        flusher.join().unwrap();
        server.restart();
        assert_rows(&server, "pays", count);

        // Retries are recognized, so they add no rows.
        pay(&server, first..count);
        assert_rows(&server, "pays", count);
    }
}

#[test]
fn recovery_falls_back_from_a_bad_data_file_or_starts_without_it() {
    let mut server = Server::with(&Settings { partitions: 1, ..settings() });
    deploy(&server);
    let mut flushed = Vec::new();
    for round in 0..3 {
        let before = data_files(&server);
        pay(&server, round * 10..round * 10 + 10);
        snapshot(&server);

        // The last file is the manifest.
        let mut new = &data_files(&server) - &before;
        new.pop_last();
        flushed.push(new.into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap());
    }

    pay(&server, 30..35);
    let mut flipped = fs::read(&flushed[2]).unwrap();
    flipped[100] ^= 1;
    for content in [Some(&flipped[..]), Some(&flipped[..50]), None] {
        server.kill();
        match content {
            Some(bytes) => fs::write(&flushed[2], bytes).unwrap(),
            None => fs::remove_file(&flushed[2]).unwrap(),
        }
        let verified = server.command(&["log", "verify", server.data_directory().to_str().unwrap()]).output();
        assert!(String::from_utf8_lossy(&verified.unwrap().stderr).contains(".sst"));

        server.restart();
        assert_rows(&server, "pays", 35);
    }

    server.kill();
    fs::remove_file(&flushed[0]).unwrap();
    server.restart();
    server.wait_for_log(flushed[0].file_name().unwrap().to_str().unwrap());
    assert!(flushed[1].exists(), "the other files remain");
}

#[test]
fn erasure_purges_the_data_files() {
    let mut server = Server::with(&settings());
    deploy(&server);

    // Compression leaves the first occurrence of a name intact, because it shares no substring with other
    // data.
    let erased = "QzXwVuKjHgFy";
    let retained = "MnBpLoRtGcWe";
    for (id, account) in [erased, retained, erased].into_iter().enumerate() {
        succeed(&server, "/pay", &json!({ "account": format!("{account}!"), "id": id }));
        snapshot(&server);
    }

    assert!(data_files(&server).iter().any(|path| files::contents(path).contains(erased)));

    run_cli(&server, &["rules", "erase", "shop", "user", &format!("{erased}!")]);
    server.kill();

    let contents = files::contents(&server.data_directory());
    assert!(!contents.contains(erased) && contents.contains(retained));
}

#[test]
fn lagging_and_wiped_members_fetch_data_files_and_take_over() {
    let mut cluster = Cluster::start(&Settings { partitions: 1, ..settings() });
    let leader = cluster.leader();
    deploy(&cluster.nodes[leader]);

    let follower = (leader + 1) % 3;
    for round in 0..2 {
        cluster.nodes[follower].kill();
        if round == 0 {
            fs::remove_dir_all(cluster.nodes[follower].data_directory()).unwrap();
        }

        // The log is not truncated while the follower seems alive.
        wait::until_true(|| {
            cluster::report(&cluster.nodes[leader]).members().any(|node| !node.view.is_alive)
        })
        .unwrap();
        pay(&cluster.nodes[leader], round * 20..round * 20 + 20);

        for _ in 0..2 {
            snapshot(&cluster.nodes[leader]);
        }

        // A background write can cause a compaction, whose inputs only the older snapshot uses.
        wait::until_true(|| {
            let before = data_files(&cluster.nodes[leader]);
            snapshot(&cluster.nodes[leader]);
            data_files(&cluster.nodes[leader]).difference(&before).count() == 1
        })
        .expect("a snapshot adds only its manifest");

        let names = |server: &Server| -> BTreeSet<_> {
            data_files(server).iter().map(|path| path.file_name().unwrap().to_owned()).collect()
        };
        let existing = if round == 0 { BTreeSet::new() } else { names(&cluster.nodes[follower]) };
        cluster.nodes[follower].spawn();

        // The leader may take another snapshot for a member that joins.
        wait::until_true(|| {
            let offered = names(&cluster.nodes[leader]);
            let reused = offered.intersection(&existing).count();
            assert_eq!(reused > 0, round > 0);

            // The manifest of the older snapshot is not needed.
            let fetched = offered.len() - reused - 1;
            cluster.nodes[follower].log().contains(&format!("fetched={fetched} reused={reused}"))
        })
        .expect("the follower fetches only the files that it lacks");
        cluster.leader();
    }

    cluster::transfer(&cluster.nodes[leader], &follower.to_string());
    cluster.nodes[leader].kill();
    pay(&cluster.nodes[follower], 30..50);
    assert_rows(&cluster.nodes[follower], "pays", 50);
}

#[test]
fn data_and_log_larger_than_the_memory_limit_are_served() {
    let mut server = Server::with(&Settings { sections: "[limits]\nmemory_bytes = '8GiB'\n", ..settings() });
    assert_eq!(server.http_sql(NOTES).status, 200);

    let add_megabytes = |server: &Server, steps: Range<u64>| {
        for step in steps {
            let series = format!("GENERATE_SERIES({}, {}) AS s(g)", step * 50, step * 50 + 49);
            let reply = server
                .http_sql(&format!("INSERT INTO notes SELECT g, NOW, REPEAT('x', 20000) FROM {series}"));
            assert_eq!(reply.status, 200, "step {step}: {}", reply.body);
        }
    };

    add_megabytes(&server, 0..150);
    server.kill();
    assert!(data_files(&server).is_empty());

    server.change_config("8GiB", "128MiB");
    server.restart();
    add_megabytes(&server, 150..350);
    assert_rows(&server, "notes", 350 * 50);

    let reply = server.http_sql("CREATE UNIQUE INDEX one_note ON notes (id)");
    assert!(reply.body.contains("back into memory"), "{}", reply.body);
    assert!(!server.log().contains("writes are rejected"));
    assert!(!server.log().contains("raise limits.memory_bytes"));
}

#[test]
fn memory_limit_near_the_size_of_an_empty_server_is_reported() {
    let server = Server::with(&Settings { sections: "[limits]\nmemory_bytes = '100MiB'\n", ..settings() });
    server.wait_for_log("raise limits.memory_bytes to at least 128 MiB");
}
