//! Runs a policy in a dedicated in-process engine, to compare its decision time with that of other policies.

use crate::clock;
use anyhow::Context as _;
use std::{ops::Range, sync::Arc};
use tollgate_engine::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink, Target},
    engine::Engine,
    failure::FailedCall,
};
use tollgate_registry::{Registry, registry::ProcedureId};
use tollgate_rules::Policy;
use tollgate_schema::codec::ParamWriter;
use tollgate_testkit::engine::ManualLog;

/// 2026-03-02 10:00:00 UTC.
pub(crate) const START_US: i64 = 1_772_445_600_000_000;
/// Number of calls per log round.
const BATCH_CALLS: u32 = 128;
/// Number of calls that a harness runs before the next harness takes over. Taking turns makes changes in the
/// machine's speed affect all harnesses equally.
pub(crate) const TURN_CALLS: u32 = 200 * BATCH_CALLS;

/// A function that writes the call parameters for the event with the given index.
type Events = Box<dyn Fn(u32, &mut ParamWriter<'_>)>;

/// An engine with one policy and a generator of events for it.
pub(crate) struct PolicyHarness {
    registry: Arc<Registry>,
    procedure: ProcedureId,
    target: Target,
    events: Events,
    engine: Engine,
    log: ManualLog,
    /// Index of the next event.
    next: u32,
}

impl PolicyHarness {
    pub(crate) fn new(
        registry: Arc<Registry>,
        engine: Engine,
        procedure: &str,
        target: Target,
        events: impl Fn(u32, &mut ParamWriter<'_>) + 'static,
    ) -> anyhow::Result<PolicyHarness> {
        let procedure = registry.find(procedure).context("procedure not found in the pack")?;
        let events = Box::new(events);
        Ok(PolicyHarness { registry, procedure, target, events, engine, log: ManualLog::default(), next: 0 })
    }

    pub(crate) fn policy(&self) -> anyhow::Result<&Policy> {
        self.registry.get(self.procedure).policy.as_deref().context("the procedure has no policy")
    }

    /// Evaluates the next `calls` events and returns the elapsed nanoseconds, excluding event generation.
    pub(crate) fn decide(&mut self, calls: u32) -> u64 {
        let rounds = chunks(self.next..self.next + calls, BATCH_CALLS).map(|numbers| {
            let now_us = START_US + 1_000 * i64::from(numbers.end);
            ([self.batch(numbers)], now_us)
        });
        let rounds: Vec<_> = rounds.collect();

        self.next += calls;
        let start_ns = clock::now_ns();
        for (batches, now_us) in &rounds {
            self.engine.run(batches, *now_us);
            self.log.settle(&mut self.engine);
        }

        clock::now_ns() - start_ns
    }

    fn batch(&self, numbers: Range<u32>) -> Batch {
        let mut bytes = Vec::new();
        let procedure = self.procedure;
        let target = self.target;
        let call = |number| {
            let start = bytes.len() as u32;
            let mut writer = ParamWriter::new(&mut bytes);
            (self.events)(number, &mut writer);
            writer.finish();

            let parameters = start..bytes.len() as u32;
            Call {
                handle: 0,
                procedure,
                target,
                payload_kind: PayloadKind::Parameters,
                parameters,
                idempotency_key: None,
            }
        };

        let calls = numbers.map(call).collect();
        Batch { sink: Arc::new(NullSink), received_us: 0, bytes: bytes.into(), calls, shortage: None }
    }
}

/// Runs `calls` more calls in each harness, interleaved, and returns the nanoseconds per decision of each.
pub(crate) fn run_interleaved(harnesses: &mut [PolicyHarness], calls: u32) -> Vec<f64> {
    let mut timed_ns = vec![0; harnesses.len()];
    for turn in chunks(0..calls, TURN_CALLS) {
        for (harness, timed_ns) in harnesses.iter_mut().zip(&mut timed_ns) {
            *timed_ns += harness.decide(turn.end - turn.start);
        }
    }
    timed_ns.into_iter().map(|ns| ns as f64 / f64::from(calls)).collect()
}

fn chunks(numbers: Range<u32>, length: u32) -> impl Iterator<Item = Range<u32>> {
    numbers.clone().step_by(length as usize).map(move |first| first..numbers.end.min(first + length))
}

struct NullSink;

impl ReplySink for NullSink {
    fn send(&self, _frames: Vec<u8>, _failed: Vec<FailedCall>, _arrivals: &[Arrival]) {}
}
