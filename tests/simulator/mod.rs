//! The whole node, or three or five of them, from one seed: the same engine, consensus, log and recovery as
//! the server's, over a simulated network, disks and clocks. A chaos phase, then everything heals and must
//! converge.
//!
//! A failing seed is run again with `TOLLGATE_SEED=n cargo test simulator`; more seeds with
//! `TOLLGATE_SEEDS=n`.

mod clock;
mod damage;
mod faults;
mod member;
mod oracle;
#[cfg(debug_assertions)]
mod planted_bugs;
mod workload;
mod world;

use world::{Report, World};

const THREE_NODES_SEEDS: u64 = 120;

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// `usual`: how many, unless `TOLLGATE_SEEDS` says.
fn seeds(usual: u64) -> std::ops::Range<u64> {
    match number("TOLLGATE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("TOLLGATE_SEEDS").unwrap_or(usual),
    }
}

fn run(members: usize, seed: u64) -> Report {
    let report = std::panic::catch_unwind(|| World::new(members, seed).run());
    let report = report.unwrap_or_else(|_| panic!("seed {seed} fails with {members} members"));
    assert!(report.acknowledged > 0, "seed {seed}: nothing was acknowledged: {report:?}");
    report
}

#[test]
fn one_node_loses_nothing_it_acknowledged() {
    let (mut crashes, mut snapshots, mut refused) = (0, 0, 0);
    for seed in seeds(60) {
        let report = run(1, seed);
        crashes += report.crashes;
        snapshots += report.snapshots;
        refused += report.refused;
    }
    assert!(
        number("TOLLGATE_SEED").is_some() || (crashes > 0 && snapshots > 0 && refused > 0),
        "the faults were there: {crashes} crashes, {snapshots} snapshots, {refused} of them damaged"
    );
}

fn run_cluster(members: usize, usual_seeds: u64) {
    // This is among the last tests to end, so it takes every processor.
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = |first| seeds(usual_seeds).skip(first).step_by(threads).map(|seed| run(members, seed));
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
        ("stalls", sum(|report| report.stalls)),
        ("disks lost", sum(|report| report.wiped)),
        ("snapshots fetched", sum(|report| report.fetched)),
    ];
    println!("{members} members, {} seeds: {counts:?}", reports.len());
    assert!(reports.len() == 1 || counts.iter().all(|(_, count)| *count > 0), "the faults were there");
}

#[test]
fn three_nodes_are_linearizable_and_end_equal() {
    run_cluster(3, THREE_NODES_SEEDS);
}

#[test]
fn five_nodes_are_linearizable_and_end_equal() {
    run_cluster(5, 20);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for members in [1, 3] {
        for seed in [7, 8] {
            assert_eq!(run(members, seed), run(members, seed), "{members} members, seed {seed}");
        }
        assert_ne!(run(members, 7).history, run(members, 8).history, "the seed decides");
    }
}
