//! The soak test: three nodes decide events from HTTP clients and a Kafka import during random faults, while
//! they export, back up, expire rows, deploy rules and serve queries. All results are compared with a model.
//! `docs/CONTRIBUTING.md` lists the environment variables.

mod checks;
mod faults;
mod model;
mod workload;

use crate::{
    compat::tools::KafkaBroker,
    support::{
        Server, Settings,
        cluster::{Cluster, report},
        http, import, programs, wait,
    },
};
use faults::Fault;
use model::Model;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};
use serde_json::Value as Json;
use std::{
    env, fs,
    net::SocketAddr,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};
use tempfile::TempDir;
use tollgate_sys::clock;
use workload::{HTTP_CLIENTS, TOPIC, TOPIC_PARTITIONS, Workload};

#[test]
#[ignore = "takes several minutes"]
fn cluster_matches_the_model_under_random_faults() {
    let duration = Duration::from_secs(60 * env_number("TOLLGATE_SOAK_MINUTES").unwrap_or(2));
    let rate = env_number("TOLLGATE_SOAK_RATE").unwrap_or(60) as u32;
    let seed = env_number("TOLLGATE_SEED").unwrap_or_else(|| clock::wall_us() as u64);
    let mut settings = Settings::default();
    if let Some(program) = env::var_os("TOLLGATE_SOAK_BINARY") {
        settings.program = fs::canonicalize(program).expect("TOLLGATE_SOAK_BINARY names a file");
    }
    println!("TOLLGATE_SEED={seed}: {duration:?} at up to {rate} events/s on {}", settings.program.display());

    let mut model = Model::new((duration / 10).clamp(Duration::from_secs(60), Duration::from_secs(600)));
    let ttl_us = model.ttl_us;
    let mut system = System::start(&settings, &mut model);
    let nodes = system.cluster.nodes.iter().map(|node| node.http).collect();
    let workload = Workload::new(model, nodes, rate);

    let faults = system.run(&workload, duration, SmallRng::seed_from_u64(seed));
    system.wait_for_progress(&workload);

    // A long TTL preserves the remaining rows, however long the checks take.
    workload.deploy(ttl_us * 1000);
    let cutoff_us = clock::wall_us() - ttl_us;
    system.check(&workload, &settings, cutoff_us);

    let model = workload.model.lock();
    println!(
        "passed: {faults} faults, {} events ({} imported), {} labels, {} findings, {} deployments, \
         {} queries, {} retries",
        model.events.len(),
        workload.produced.load(Relaxed),
        model.events.iter().filter(|event| event.is_fraud).count(),
        model.findings().len(),
        model.revision,
        workload.queries.load(Relaxed),
        workload.retries.load(Relaxed),
    );
}

fn env_number(name: &str) -> Option<u64> {
    env::var(name).ok().map(|text| text.parse().unwrap_or_else(|error| panic!("{name}: {error}")))
}

/// Returns the configuration of the import, the exports and the backup. Snapshots are frequent, and move all
/// rows to disk.
fn sections(broker: SocketAddr, directory: &Path) -> String {
    let import = import::section(TOPIC, broker, "policy = 'shop.pay'");
    let lake = directory.join("lake");
    let backup = directory.join("backup");
    format!(
        "{import}
        [[export]]
        name = 'kafka'
        brokers = '{broker}'
        streams = ['decided', 'findings']
        topics = {{ decided = 'decided', findings = 'findings' }}
        mode = 'exactly_once'

        [[export]]
        name = 'lake'
        to = {lake:?}
        packs = ['shop']
        every_ms = '1s'

        [backup]
        to = {backup:?}
        every_ms = '1s'
        keep_ms = '2m'

        [snapshot]
        log_bytes = '2MiB'
        inline_bytes = 0
        "
    )
}

/// Waits until `poll` returns a value that satisfies `accepts`.
#[track_caller]
fn wait_for(what: &str, mut poll: impl FnMut() -> Json, accepts: impl FnMut(&Json) -> bool) -> Json {
    let slow_poll = || {
        wait::pause(Duration::from_millis(100));
        poll()
    };
    let Some(value) = wait::until_matches(slow_poll, accepts) else { panic!("{what}: {:#}", poll()) };
    value
}

/// Returns one field of each object in an array. A missing number counts as 0.
fn numbers(objects: &Json, field: &str) -> Vec<u64> {
    objects.as_array().into_iter().flatten().map(|object| object[field].as_u64().unwrap_or(0)).collect()
}

/// Waits until the exports have delivered all rows that are committed now.
fn wait_for_exports(workload: &Workload) {
    let exports = || workload.get("/api/v1/exports")["exports"].take();
    let is_running = |exports: &Json| {
        exports
            .as_array()
            .is_some_and(|all| !all.is_empty() && all.iter().all(|one| one["state"] == "running"))
    };
    let ends = numbers(&wait_for("an export is not running", exports, is_running), "next_offset");

    wait_for("an export is stuck", exports, |exports| {
        let acknowledged = numbers(exports, "acknowledged");
        acknowledged.len() == ends.len() && acknowledged.iter().zip(&ends).all(|(done, end)| done >= end)
    });
}

/// Waits until the backup has all transactions that are committed now.
fn wait_for_backup(workload: &Workload) {
    let now_us = clock::wall_us();
    let backup = || workload.get("/api/v1/admin/backup")["status"].take();
    let status =
        wait_for("the backup is stuck", backup, |status| status["last_success_us"].as_i64() > Some(now_us));
    assert_eq!(status["gaps"], 0, "{status}");
}

/// Stops the clients when dropped, so that a failure does not leave them running.
struct StopOnDrop<'w>(&'w AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// The processes under test.
struct System {
    cluster: Cluster,
    broker: KafkaBroker,
    /// The parent of the pack, the Parquet export and the backup.
    directory: TempDir,
    has_used_disk_tier: bool,
}

impl System {
    fn start(settings: &Settings, model: &mut Model) -> System {
        let broker = KafkaBroker::start_crash_safe();
        broker.create_topic(TOPIC, TOPIC_PARTITIONS, &[]);
        let directory = tempfile::tempdir().unwrap();

        // An export must name streams that exist at startup, so the first revision comes from files.
        let pack = directory.path().join("shop");
        fs::create_dir(&pack).unwrap();
        for (name, text) in model.next_pack(model.ttl_us) {
            fs::write(pack.join(name), text).unwrap();
        }
        model.revision += 1;

        let dynamic_sections = sections(broker.address, directory.path());
        let cluster = Cluster::start(&Settings { dynamic_sections, packs: vec![pack], ..settings.clone() });
        System { cluster, broker, directory, has_used_disk_tier: false }
    }

    /// Runs the clients and injects faults for `duration`, but at least one fault of each kind. Returns the
    /// number of faults.
    fn run(&mut self, workload: &Workload, duration: Duration, mut random: SmallRng) -> usize {
        let broker = self.broker.address;
        thread::scope(|scope| {
            let _stop = StopOnDrop(&workload.should_stop);
            let mut clients = vec![scope.spawn(|| workload.run_deployments())];
            for source in 0..HTTP_CLIENTS {
                let random = SmallRng::from_rng(&mut random);
                clients.push(scope.spawn(move || workload.run_http_client(source, random)));
            }
            let [for_producer, for_queries] = [(); 2].map(|()| SmallRng::from_rng(&mut random));
            clients.push(scope.spawn(move || workload.run_producer(broker, for_producer)));
            clients.push(scope.spawn(move || workload.run_queries(for_queries)));

            let start = wait::now();
            let mut faults = Fault::ALL;
            let mut count = 0;
            while start.elapsed() < duration || count < faults.len() {
                if count % faults.len() == 0 {
                    faults.shuffle(&mut random);
                }
                let fault = faults[count % faults.len()];
                count += 1;

                wait::pause(Duration::from_millis(random.random_range(0..5_000)));
                assert!(!clients.iter().any(|client| client.is_finished()), "a client has failed");
                println!("{:>5} s: {fault:?}", start.elapsed().as_secs());
                fault.inject(&mut self.cluster, &mut self.broker, &mut random);

                // Otherwise, the next fault can strike while the import and the exports are catching up.
                if random.random_ratio(2, 3) {
                    self.wait_for_progress(workload);
                }
            }

            count
        })
    }

    /// Waits until the import, the exports, the backup and expiry have reached the present.
    fn wait_for_progress(&mut self, workload: &Workload) {
        let produced = workload.produced.load(Relaxed);
        let cutoff_us = clock::wall_us() - workload.model.lock().ttl_us;

        let import = || workload.get("/api/v1/imports")["imports"][0].take();
        let status = wait_for("the import is stuck", import, |status| {
            numbers(&status["partitions"], "next_offset").iter().sum::<u64>() >= produced
        });
        assert_eq!(status["dead_letters"], 0, "{status}");

        wait_for_exports(workload);
        wait_for_backup(workload);

        for (table, column) in [("pays", "at"), ("tollgate.decisions", "decided_at")] {
            let sql = format!("SELECT MIN({column}) FROM {table}");
            let oldest = || workload.query::<Json>(&sql)[0][0].take();
            wait_for(&format!("{table} does not expire"), oldest, |oldest| {
                oldest.as_i64().is_none_or(|oldest_us| oldest_us >= cutoff_us)
            });
        }

        let leader = self.cluster.leader();
        let metrics = http::get(self.cluster.nodes[leader].http, "/metrics").unwrap().body;
        let disk_rows =
            metrics.lines().find_map(|line| line.strip_prefix("tollgate_table_disk_rows{table=\"PAYS\"} "));
        self.has_used_disk_tier |= disk_rows.is_some_and(|rows| rows != "0");
    }

    /// Compares the exports, every replica and a restored backup with the model. Rows after `cutoff_us` must
    /// not have expired.
    fn check(&mut self, workload: &Workload, settings: &Settings, cutoff_us: i64) {
        assert!(self.has_used_disk_tier, "no event has moved to disk");

        checks::check_exported_decisions(&self.broker, &mut workload.model.lock());
        workload.model.lock().check_serial_order();
        checks::check_exported_findings(&self.broker, &workload.model.lock());
        checks::check_lake(&self.directory.path().join("lake"), &mut workload.model.lock());

        // A node exits if its digest differs from those of the others.
        let leader = self.cluster.leader();
        let committed = report(&self.cluster.nodes[leader]).nodes[0].view.committed_index;
        for (index, node) in self.cluster.nodes.iter().enumerate() {
            wait::until_true(|| report(node).compared_index > committed).expect("the replicas are compared");
            checks::check_replica(&format!("node {index}"), node, cutoff_us, &mut workload.model.lock());
        }

        wait_for_backup(workload);
        let mut restored = Server::prepare(settings);
        let mut restore = restored.command(&["restore", "--data-dir"]);
        programs::run(restore.arg(restored.data_directory()).arg(self.directory.path().join("backup")));
        restored.restart();
        checks::check_replica("restored backup", &restored, cutoff_us, &mut workload.model.lock());

        self.cluster.leader();
        for node in &self.cluster.nodes {
            let log = node.log();
            assert_eq!(log.lines().find(|line| line.contains("panicked")), None);
        }
    }
}

impl Drop for System {
    /// Saves the complete logs, because a failure can surface long after its cause.
    fn drop(&mut self) {
        for (index, node) in self.cluster.nodes.iter().enumerate() {
            let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("soak-node-{index}.log"));
            let _ = fs::write(path, node.log());
        }
    }
}
