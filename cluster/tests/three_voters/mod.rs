//! Deterministic simulation of a three-voter group, which checks Raft's safety properties for the driver and
//! the log. The network drops, duplicates, delays and reorders messages, and the disks lose unsynced writes.

mod node;
mod oracle;
mod world;

use world::World;

/// Runs `chaos_steps` steps with faults, then lets the cluster recover.
fn run(seed: u64, chaos_steps: usize) -> World {
    let mut world = World::new(seed, 3);
    for _ in 0..chaos_steps {
        world.chaos_step();
    }

    world.heal();
    world
}

#[test]
fn raft_is_safe_under_crashes_partitions_and_message_loss() {
    let mut committed = 0;
    let mut crashes = 0;
    let mut installed = 0;
    let mut leaders = 0;

    for seed in 0..30 {
        let world = run(seed, 1500);
        committed += world.oracle.committed_count();
        leaders += world.oracle.leader_count();
        crashes += world.crashes;
        installed += world.installed_snapshots;
    }

    // Verify that faults occurred and that the group made progress between them.
    assert!(committed > 2000, "{committed} entries committed");
    assert!(crashes > 200, "{crashes} crashes");
    assert!(installed > 10, "{installed} snapshots installed");
    assert!(leaders > 100, "{leaders} leaders");
}

/// Seed 1149 used to fail to converge. With seed 2423, a deposed leader crashes just after receiving a
/// snapshot.
#[test]
fn regression_seeds() {
    for seed in [1149, 2423] {
        run(seed, 1500);
    }
}

#[test]
fn simulation_is_deterministic() {
    for seed in [3, 4] {
        let first = run(seed, 800);
        assert_eq!(first.history, run(seed, 800).history);
        assert_ne!(first.history, run(seed + 100, 800).history);
    }
}
