//! Deterministic simulation of one, three or five nodes.
//!
//! The server's engine, consensus, log and recovery code runs on a simulated network, disks and clocks. Each
//! run injects faults for a while, then heals them and checks that the cluster converges.
//!
//! Reproduce a failure with `TOLLGATE_SEED=n cargo test simulator`. Set `TOLLGATE_SEEDS=n` to run more seeds.

mod clock;
mod disk_tier;
mod faults;
mod member;
mod oracle;
#[cfg(debug_assertions)]
mod planted_bugs;
mod policy;
mod snapshot_corruption;
mod workload;
mod world;

use crate::support::scale;
use world::{Report, Workload, World};

const THREE_NODES_SEEDS: u64 = 120;

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("valid number"))
}

/// Returns the seeds to run. `TOLLGATE_SEED` and `TOLLGATE_SEEDS` override `default_count`.
fn seeds(default_count: u64) -> std::ops::Range<u64> {
    match env_number("TOLLGATE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..env_number("TOLLGATE_SEEDS").unwrap_or(default_count),
    }
}

fn run(members: usize, seed: u64) -> Report {
    run_workload(Workload::Counters, members, seed)
}

fn run_workload(workload: Workload, members: usize, seed: u64) -> Report {
    let report = std::panic::catch_unwind(|| World::with_workload(workload, members, seed).run())
        .unwrap_or_else(|_| panic!("seed {seed} fails with {members} members"));
    assert!(report.acknowledged > 0, "seed {seed}: nothing was acknowledged: {report:?}");
    report
}

#[test]
fn single_node_preserves_acknowledged_writes() {
    let mut crashes = 0;
    let mut snapshots = 0;
    let mut rejected = 0;
    for seed in seeds(scale(12, 60)) {
        let report = run(1, seed);
        crashes += report.crashes;
        snapshots += report.snapshots;
        rejected += report.snapshots_rejected;
    }

    assert!(
        env_number("TOLLGATE_SEED").is_some() || (crashes > 0 && snapshots > 0 && rejected > 0),
        "insufficient fault coverage: {crashes} crashes, {snapshots} snapshots, {rejected} corrupt snapshots"
    );
}

fn run_cluster(members: usize, default_seeds: u64) {
    // This is one of the last tests to finish, so it uses every CPU.
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = |first| seeds(default_seeds).skip(first).step_by(threads).map(|seed| run(members, seed));
    let reports: Vec<Report> = std::thread::scope(|scope| {
        let shares = (0..threads).map(|first| scope.spawn(move || share(first).collect::<Vec<_>>()));
        shares.collect::<Vec<_>>().into_iter().flat_map(|share| share.join().unwrap()).collect()
    });

    let sum = |count: fn(&Report) -> u64| reports.iter().map(count).sum::<u64>();
    let counts = [
        ("acknowledged", sum(|report| report.acknowledged)),
        ("not applied", sum(|report| report.not_applied)),
        ("repeated", sum(|report| report.repeated)),
        ("corrupt log tails", sum(|report| report.corruptions.tails)),
        ("corrupt obsolete records", sum(|report| report.corruptions.obsolete_records)),
        ("corrupt frames", sum(|report| report.corruptions.frames)),
        ("power cuts on all nodes", sum(|report| report.corruptions.power_cuts)),
        ("crashes", sum(|report| report.crashes)),
        ("crashes with rows on disk", sum(|report| report.tiered_crashes)),
        ("failed snapshots", sum(|report| report.failed_snapshots)),
        ("stalls", sum(|report| report.stalls)),
        ("disks lost", sum(|report| report.wiped)),
        ("snapshots fetched", sum(|report| report.fetched)),
    ];

    println!("{members} members, {} seeds: {counts:?}", reports.len());
    assert!(
        reports.len() == 1 || counts.iter().all(|(_, count)| *count > 0),
        "some kinds of fault never occurred"
    );
}

#[test]
fn three_nodes_are_linearizable_and_converge() {
    run_cluster(3, scale(24, THREE_NODES_SEEDS));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn five_nodes_are_linearizable_and_converge() {
    run_cluster(5, 20);
}

#[test]
fn decisions_match_the_model_across_deployments_and_expiry() {
    let reports = Vec::from_iter(seeds(scale(4, 40)).map(|seed| run_workload(Workload::Policy, 3, seed)));

    let is_complete = |report: &Report| {
        let policy = &report.policy;
        let counts = [policy.windows_with_labels, policy.windows_with_expiry, report.tiered_crashes];
        !counts.contains(&0) && !policy.exact_windows.contains(&0)
    };
    assert!(reports.len() == 1 || reports.iter().any(is_complete), "insufficient coverage: {reports:?}");
}

#[test]
fn same_seed_produces_same_history() {
    for members in [1, 3] {
        for seed in [7, 8] {
            assert_eq!(run(members, seed), run(members, seed), "{members} members, seed {seed}");
        }

        assert_ne!(
            run(members, 7).history,
            run(members, 8).history,
            "different seeds must produce different histories"
        );
    }
}
