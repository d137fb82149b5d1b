//! Tests of the predicted load, and of calls whose caller has gone.

use super::{Node, parameters, record, registry, with_key, with_target};
use crate::{
    call::{Arrival, Batch, Call, ReplySink, Target},
    costs::Costs,
    failure::FailedCall,
    ingest_batch::IngestCall,
    load::{Class, Load, Slice},
    long_calls::ShortProcedures,
    submission::Submission,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};
use tollgate_procedures::{Kind, PartitionSet, Procedure, partitions::restart_with, procedure::Code};
use tollgate_schema::ring::Ring;

const PARTITIONS: u16 = 4;
const MS: u64 = 1_000_000;

/// A node whose `Slow` procedure is priced at 10 ms, and whose `Cheap` one at 1 µs.
struct Priced {
    node: Node,
    costs: Costs,
    load: Arc<Load>,
    ring: Ring,
}

impl Priced {
    fn new() -> Priced {
        let directed =
            |name| Procedure::new(name, Vec::new(), Kind::Directed, Code::Single(Box::new(|_, _, _| Ok(()))));
        let spread = Code::Single(Box::new(|_, _, _| restart_with(PartitionSet::all(PARTITIONS))));
        let spread = Procedure::new("Spread", Vec::new(), Kind::Directed, spread);
        let mut node = Node::new(registry([directed("Slow"), directed("Cheap"), spread]), PARTITIONS);

        let costs = Costs::default();
        for (name, ns) in [("Slow", 10 * MS), ("Cheap", 1_000)].repeat(2) {
            costs.record(node.registry.find(name).unwrap(), 100, 100 * ns);
        }

        let load = Arc::new(Load::new(PARTITIONS));
        node.engine.share_load(load.clone());
        Priced { node, costs, load, ring: Ring::new(PARTITIONS) }
    }

    fn batch(&self, procedure: &str, partition: u16, calls: i64) -> Batch {
        let batch = with_target(self.node.batch(procedure, parameters(1)), Target::Partition(partition));
        let calls = (0..calls).map(|handle| Call { handle, ..batch.calls[0].clone() }).collect();
        Batch { calls, ..batch }
    }

    fn slices(&self, batch: Batch, class: Class, ns_max: u64) -> Vec<Slice> {
        let registry = &self.node.registry;
        let mut calls = Submission::new(batch, registry, &self.ring, false);
        let mut slices = Vec::new();
        while !calls.is_empty() {
            slices.push(Slice::take(&mut calls, class, ns_max, registry, &self.costs, PARTITIONS));
        }
        slices
    }

    fn queue(&mut self, batch: Batch, class: Class) {
        for slice in self.slices(batch, class, 25 * MS) {
            self.node.engine.submit(self.load.charge(slice));
        }
    }

    fn delays(&self, procedure: &str, partition: u16, class: Class, limit_ms: u64) -> bool {
        let slices = self.slices(self.batch(procedure, partition, 1), class, u64::MAX);
        self.load.delays(&slices[0], limit_ms * MS)
    }
}

#[test]
fn backlog_delays_its_partition_and_competes_for_executors() {
    let mut priced = Priced::new();
    priced.queue(priced.batch("Slow", 0, 50), Class::Rejectable);
    assert_eq!(priced.load.drain_time_ns(), 500 * MS);

    assert!(priced.delays("Cheap", 0, Class::Rejectable, 499));
    assert!(!priced.delays("Cheap", 0, Class::Rejectable, 500));
    assert!(!priced.delays("Cheap", 1, Class::Rejectable, 1), "another partition is idle");
    assert!(!priced.delays("Slow", 0, Class::Paced, 1), "paced callers are not starved");

    priced.queue(priced.batch("Slow", 1, 20), Class::Paced);
    assert!(priced.delays("Slow", 1, Class::Paced, 199));
    assert!(priced.delays("Slow", 1, Class::Rejectable, 400), "both partitions share one executor");

    priced.node.engine.set_parallelism(2);
    assert!(!priced.delays("Slow", 1, Class::Rejectable, 210));
}

#[test]
fn admitted_calls_of_a_busy_partition_wait_no_longer_than_the_limit() {
    const LIMIT_MS: u64 = 500;

    // One executor runs a call per step. Partition 0 gets a call per step, and each other one every fourth.
    let mut priced = Priced::new();
    let mut job = priced.node.engine.new_job();
    let mut admitted_at = VecDeque::new();
    let mut busy_until = 0;
    let mut longest_steps = 0;

    for step in 0..1_000 {
        if step >= busy_until {
            if !job.assignments.is_empty() {
                job.run(priced.node.now_us).unwrap();
                priced.node.engine.finish(&mut job);
            }

            priced.node.engine.assign(&mut job, true);
            busy_until = step;
            for assigned in &job.assignments {
                let calls = assigned.work.calls.len();
                busy_until += calls as u64;
                if assigned.locks == PartitionSet::one(0) {
                    let waits = admitted_at.drain(..calls).map(|admitted| step - admitted);
                    longest_steps = waits.fold(longest_steps, u64::max);
                }
            }
        }

        let other = (step % 4) as u16;
        for partition in BTreeSet::from([0, other]) {
            if !priced.delays("Slow", partition, Class::Rejectable, LIMIT_MS) {
                priced.queue(priced.batch("Slow", partition, 1), Class::Rejectable);
                admitted_at.extend((partition == 0).then_some(step));
            }
        }
        if step % 5 == 0 {
            priced.node.engine.tick();
        }
    }

    let longest_ms = longest_steps * 10;
    assert!((LIMIT_MS / 2..=LIMIT_MS * 5 / 4).contains(&longest_ms), "{longest_ms} ms");
}

#[test]
fn job_holds_only_a_few_slow_calls() {
    let mut priced = Priced::new();
    for partition in 0..2 {
        priced.queue(priced.batch("Slow", partition, 10), Class::Rejectable);
    }

    let mut job = priced.node.engine.new_job();
    assert!(priced.node.engine.assign(&mut job, true));
    assert_eq!(Vec::from_iter(job.assignments.iter().map(|assigned| assigned.work.calls.len())), [5]);
}

#[test]
fn batch_is_sliced_by_time_unless_it_is_a_split_kafka_batch() {
    let priced = Priced::new();
    let times_ms = |batch| {
        let slices = priced.slices(batch, Class::Paced, 25 * MS);
        Vec::from_iter(slices.iter().map(|slice| slice.total_ns() / MS))
    };
    assert_eq!(times_ms(priced.batch("Slow", 0, 7)), [30, 30, 10]);

    let parameters = parameters(1);
    let mut shares = priced.node.ingest(0, &[record(IngestCall::Parameters(&parameters)); 4]);
    shares.calls[0].procedure = priced.node.registry.find("Slow").unwrap();
    shares.calls.push(shares.calls[0].clone());
    assert_eq!(times_ms(shares), [80]);
}

#[test]
fn load_returns_to_zero_however_calls_end() {
    for seed in 0..20 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut priced = Priced::new();
        // The compiled procedures are not known to be short, so they run as long calls.
        let short = Arc::new(ShortProcedures::new(&priced.node.registry));
        let mut job = priced.node.engine.new_job().timed(|| 0, short);

        for step in 0..200 {
            let has_job = priced.node.engine.assign(&mut job, true);
            if step < 50 {
                let procedure = ["Slow", "Cheap", "Spread", "TAPS.insert"][random.random_range(0..4)];
                // The last partition does not exist.
                let mut batch = priced.batch(procedure, random.random_range(0..=PARTITIONS), step % 5 + 1);
                if random.random_ratio(1, 3) {
                    batch = with_key(batch, &step.to_string());
                }
                priced.queue(batch, [Class::Paced, Class::Rejectable][random.random_range(0..2)]);
            }

            if has_job {
                job.run(priced.node.now_us).unwrap();
                priced.node.engine.finish(&mut job);
            }
        }

        while priced.node.engine.assign(&mut job, true) {
            job.run(priced.node.now_us).unwrap();
            priced.node.engine.finish(&mut job);
        }
        priced.node.commit();
        assert_eq!(priced.load.drain_time_ns(), 0, "seed {seed}");
    }
}

#[test]
fn abandoned_call_fails_without_running() {
    struct Gone(Arc<super::Sink>);

    impl ReplySink for Gone {
        fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
            self.0.send(frames, failed, arrivals);
        }

        fn is_abandoned(&self) -> bool {
            true
        }
    }

    let mut node = Node::new(registry([]), 1);
    let batch = Batch { sink: Arc::new(Gone(node.sink.clone())), ..node.insert(1) };
    let failure = node.run(batch).unwrap_err();
    assert!(failure.text.contains("the client disconnected"), "{failure}");
    assert_eq!(node.count("TAPS"), 0);
}
