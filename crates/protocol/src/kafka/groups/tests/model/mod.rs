//! A randomized simulation of the coordinator with client crashes, lost and delayed messages, storage
//! failures and restarts. Every response is checked against safety invariants. After the faults stop, the
//! group must converge to a stable assignment.

mod client;
mod world;

use world::{Chaos, World};

const CONVERGENCE_MS: u64 = 150_000;

fn run(seed: u64, chaos: Chaos) -> World {
    let mut world = World::new(seed, chaos);
    while world.now_ms < 200_000 {
        world.step();
    }

    world.stop_faults();
    let end_ms = world.now_ms + CONVERGENCE_MS;
    while world.now_ms < end_ms {
        world.step();
    }

    world.check_converged();
    world
}

#[test]
fn group_converges_without_faults() {
    for seed in 0..30 {
        let world = run(seed, Chaos::none());
        assert!(world.syncs_completed > 0);
    }
}

#[test]
fn group_stays_safe_and_converges_under_faults() {
    let mut syncs = 0;
    let mut restarts = 0;
    let mut generations = 0;
    for seed in 100..400 {
        let world = run(seed, Chaos::all());
        syncs += world.syncs_completed;
        restarts += world.restarts;
        generations += world.generations_started;
    }

    // Check that the simulation exercised enough events to be meaningful.
    assert!(syncs > 5_000 && restarts > 300 && generations > 3_000, "{syncs} {restarts} {generations}");
}
