//! The server process: startup, shutdown, restart, file permissions and resource settings.

use crate::support::{Server, Settings, http, kafka_client::KafkaClient, line, wait};
use std::{fs, os::unix::fs::PermissionsExt};
use tollgate_schema::value::Value;

#[test]
fn starts_stops_and_restarts() {
    let mut server = Server::start();
    let health = http::get(server.http, "/api/v1/health").unwrap();
    assert_eq!(health.status, 200, "{}", health.body);
    assert!(["status", "timestamp"].iter().all(|name| health.json()[name].is_string()), "{}", health.body);

    let status = server.stop();
    assert!(
        status.success(),
        "expected exit code 0 after a graceful shutdown, got {status}:\n{}",
        server.log()
    );

    server.restart();
    server.kill();
    server.restart();
}

/// A machine stall during shutdown can drop the last responses, so only one of three attempts has to succeed.
#[test]
fn shutdown_acknowledges_accepted_records() {
    let mut server = Server::start();
    line::load(&server);
    line::new_card(&mut server.connect(), 1, 0);

    let all_acknowledged = |_| {
        let before = line::balance(&mut server.connect(), 1);
        let cents = KafkaClient::connect(&server).recharge_during(|| assert!(server.stop().success()));
        server.restart();
        line::balance(&mut server.connect(), 1) == before + cents
    };
    assert!((0..3).any(all_acknowledged));
}

/// Shutdown must not wait for a heavily throttled snapshot, or for the spare log segments queued after it.
#[test]
fn shutdown_interrupts_snapshot() {
    let more = "[snapshot]\nbytes_per_second = 1000\n";
    let mut server = Server::with(&Settings { sections: more, ..Settings::default() });
    let http = server.http;
    let request = std::thread::spawn(move || http::post_json(http, "/api/v1/admin/snapshot", ""));
    let temporary_file = || {
        let files = fs::read_dir(server.data_directory().join("snapshots")).ok()?;
        files.flatten().find(|file| file.path().extension().is_some_and(|extension| extension == "tmp"))
    };
    assert!(wait::until(temporary_file).is_some(), "a snapshot is being written");

    let status = server.stop();
    assert!(status.success(), "{status}:\n{}", server.log());

    let _ = request.join().unwrap();
    server.restart();
}

#[test]
fn data_files_are_accessible_only_to_owner() {
    let server = Server::start();
    let mut directories = vec![server.data_directory()];
    let mut seen = 0;
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let entry = entry.unwrap();
            let path = entry.path();
            let metadata = entry.metadata().unwrap();
            assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());

            seen += 1;
            if metadata.is_dir() {
                directories.push(path);
            }
        }
    }

    assert!(seen >= 4, "expected at least four files and directories");
}

/// Many shells set a low soft limit on open files. The server raises it to the hard limit.
#[test]
fn raises_open_file_limit() {
    let server = Server::with(&Settings { shell: "ulimit -Sn 300", ..Settings::default() });
    let limits = [Value::Varchar("LIMITS".to_string()), Value::Integer(0)];
    let table = server.connect().call("@Statistics", &limits).unwrap().into_first_table();
    let limit = table.integer(&table.rows[0], "FILE_DESCRIPTORS_LIMIT").unwrap();
    assert!(limit > 300, "{limit}");
}

/// Preallocation must finish before the server starts serving.
#[test]
fn preallocates_memory_and_log_segments() {
    let more = "[memory]\nready_bytes = 268435456\n[log]\nsegment_bytes = 1048576\n\
                ready_segments = 6\n";
    let plain = Server::start();
    let ready = Server::with(&Settings { sections: more, ..Settings::default() });
    let resident = |server: &Server| {
        let text = http::get(server.http, "/metrics").unwrap().body;
        let line = text.lines().find(|line| line.starts_with("process_resident_memory_bytes ")).unwrap();
        line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
    };

    let more = resident(&ready) - resident(&plain);
    // Startup uses about 60 MiB of the preallocated 256 MiB, and the other server allocates that too.
    assert!(more > f64::from(160 << 20), "{more} more bytes are resident");

    let log = std::fs::read_dir(ready.data_directory().join("log")).unwrap();
    let is_spare = |name: &str| name.starts_with("spare-");
    let spares = log.filter(|file| is_spare(&file.as_ref().unwrap().file_name().to_string_lossy())).count();

    // One of the six spares has become the active segment.
    assert!(spares >= 5, "{spares} spare segments");
}

/// With `net_core`, the log thread and the query threads stay off the network thread's core, even though the
/// network thread spawns the query threads. On a single-core machine, the server must still work.
#[test]
fn net_core_reserves_core_for_network_thread() {
    let server =
        Server::with(&Settings { keys: "net_core = true\nnetwork_threads = 1", ..Settings::default() });
    let query = [Value::Varchar("SELECT COUNT(*) FROM stations".to_string())];
    let response = server.connect().call("@AdHoc", &query).unwrap();
    assert!(response.is_success(), "{}", response.status_text);

    let tasks = format!("/proc/{}/task", server.process_id());
    let threads: Vec<(String, String)> = fs::read_dir(tasks)
        .unwrap()
        .map(|task| {
            let text = fs::read_to_string(task.unwrap().path().join("status")).unwrap();
            let value =
                |key| text.lines().find_map(|line| line.strip_prefix(key)).unwrap().trim().to_string();
            (value("Name:"), value("Cpus_allowed_list:"))
        })
        .collect();

    let cores = |name: &str| -> Vec<&str> {
        threads
            .iter()
            .filter(|(thread, _)| thread.starts_with(name))
            .map(|(_, cores)| cores.as_str())
            .collect()
    };
    let all = cores("tollgate");
    let net = cores("net");
    let log = cores("log");
    let queries = cores("tokio");
    assert_eq!((net.len(), log.len(), queries.is_empty()), (1, 1, false), "{threads:?}");

    if std::thread::available_parallelism().unwrap().get() > 1 {
        let starts_with_net = |cores: &str| cores.split([',', '-']).next() == Some(net[0]);
        assert!(
            net[0].parse::<u32>().is_ok() && starts_with_net(all[0]),
            "the network thread must be pinned to the first core: {threads:?}"
        );
        assert!(!starts_with_net(log[0]) && !queries.into_iter().any(starts_with_net), "{threads:?}");
    }
}

#[test]
fn ignored_configuration_key_logs_warning() {
    let server = Server::with(&Settings { keys: "memory.ahead_bytes = 0", ..Settings::default() });
    server.wait_for_log("`memory.ahead_bytes` is ignored");
}
