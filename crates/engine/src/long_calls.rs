//! Isolation of long-running calls.
//!
//! Most calls take about a microsecond and run inline on the executor. A call that takes too long is rolled
//! back and restarted on another thread. Its partition is *detached* from the executor for that time, so that
//! the other partitions keep running. Procedures that are not yet known to be short are detached from the
//! start.
//!
//! This module queues long calls and the calls that wait for a detached partition.

use crate::{
    call::{Batch, Call, PartitionId, Target},
    limits,
};
use bytes::Bytes;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tollgate_registry::{Registry, registry::ProcedureId};

/// The set of procedures that are believed to be short, shared by all executors.
pub struct ShortProcedures(Vec<AtomicBool>);

impl ShortProcedures {
    /// Creates the initial set from the procedures that are known to respond to cancellation: system
    /// procedures, policies and procedures declared as bounded.
    pub fn new(registry: &Registry) -> ShortProcedures {
        // Cover every possible ID, because tables created at run time add procedures.
        let known = registry
            .procedures()
            .iter()
            .map(|known| known.is_builtin() || known.procedure.is_bounded || known.policy.is_some());
        let all = known.chain(std::iter::repeat(true)).take(usize::from(ProcedureId::MAX) + 1);
        ShortProcedures(all.map(AtomicBool::new).collect())
    }

    #[inline]
    pub fn is_short(&self, procedure: ProcedureId) -> bool {
        self.0[usize::from(procedure)].load(Ordering::Relaxed)
    }

    /// Records whether the latest call of `procedure` was short.
    pub fn record(&self, procedure: ProcedureId, is_short: bool) {
        self.0[usize::from(procedure)].store(is_short, Ordering::Relaxed);
    }
}

/// One executor's queued long calls and the calls waiting behind them.
pub(crate) struct LongCalls {
    procedures: Arc<ShortProcedures>,
    /// One queue per partition, followed by one for multi-partition calls.
    queues: Vec<PartitionQueue>,
    /// The number of queues with a long call queued or running.
    busy: usize,
}

#[derive(Default)]
struct PartitionQueue {
    /// The next call to run outside the executor.
    next: Option<Batch>,
    is_detached: bool,
    /// The calls waiting for the partition. `waiting_bytes` is their total size.
    waiting: VecDeque<Batch>,
    waiting_bytes: usize,
}

impl PartitionQueue {
    fn is_busy(&self) -> bool {
        self.is_detached || self.next.is_some()
    }
}

impl LongCalls {
    pub(crate) fn new(procedures: Arc<ShortProcedures>, partitions: u16) -> LongCalls {
        let queues = (0..=partitions).map(|_| PartitionQueue::default()).collect();
        LongCalls { procedures, queues, busy: 0 }
    }

    fn queue_index(&self, target: Target) -> usize {
        match target {
            Target::Partition(id) => usize::from(id),
            Target::All => self.queues.len() - 1,
        }
    }

    /// Returns whether a call cannot run inline, because it may be long or its partition is busy.
    #[inline]
    pub(crate) fn must_defer(&self, call: &Call) -> bool {
        !self.procedures.is_short(call.procedure)
            || (self.busy > 0 && self.queues[self.queue_index(call.target)].is_busy())
    }

    /// Queues a call that cannot run inline. Returns `false` if the queue is full.
    pub(crate) fn enqueue(&mut self, batch: &Batch, call: &Call) -> bool {
        let index = self.queue_index(call.target);
        let queue = &mut self.queues[index];
        let single = single_call_batch(batch, call);
        if !queue.is_busy() {
            queue.next = Some(single);
            self.busy += 1;
            return true;
        }
        let bytes = waiting_bytes(&single);
        let has_capacity = queue.waiting_bytes + bytes <= limits::LONG_CALL_WAITING_BYTES_MAX;
        if has_capacity {
            queue.waiting_bytes += bytes;
            queue.waiting.push_back(single);
        }
        has_capacity
    }

    /// Queues a call that was rolled back for running too long, and marks its procedure as long.
    pub(crate) fn enqueue_interrupted(&mut self, batch: &Batch, call: &Call) -> bool {
        self.procedures.record(call.procedure, false);
        self.enqueue(batch, call)
    }

    /// Returns whether a long call is waiting for the partition's earlier work to commit.
    pub(crate) fn has_long_call(&self, partition: PartitionId) -> bool {
        self.busy > 0 && self.queues[usize::from(partition)].next.is_some()
    }

    /// Returns the partitions that have a long call queued.
    pub(crate) fn partitions_with_long_call(&self) -> impl Iterator<Item = PartitionId> {
        let queues = if self.busy > 0 { &self.queues[..self.queues.len() - 1] } else { &[] };
        (0..).zip(queues).filter(|(_, queue)| queue.next.is_some()).map(|(id, _)| id)
    }

    /// Marks a partition as detached and returns its long call.
    pub(crate) fn detach(&mut self, partition: PartitionId) -> Batch {
        let queue = &mut self.queues[usize::from(partition)];
        queue.is_detached = true;
        queue.next.take().expect("a long call is queued")
    }

    /// Returns whether a long multi-partition call is queued.
    pub(crate) fn has_multi_partition_call(&self) -> bool {
        self.busy > 0 && self.queues.last().is_some_and(|all| all.next.is_some())
    }

    /// Marks the queued multi-partition call as running and returns it.
    pub(crate) fn start_multi_partition_call(&mut self) -> Batch {
        let all = self.queues.last_mut().expect("the multi-partition queue exists");
        all.is_detached = true;
        all.next.take().expect("a multi-partition call is queued")
    }

    /// Marks a partition as detached for a multi-partition call.
    pub(crate) fn detach_for_multi_partition(&mut self, partition: PartitionId) {
        let queue = &mut self.queues[usize::from(partition)];
        self.busy += usize::from(!queue.is_busy());
        queue.is_detached = true;
    }

    /// Marks a partition as attached and returns the calls that waited for it.
    pub(crate) fn reattach(&mut self, partition: PartitionId) -> VecDeque<Batch> {
        self.free(usize::from(partition))
    }

    /// Ends the running multi-partition call, if any. Returns the multi-partition calls that waited for it,
    /// in order.
    pub(crate) fn finish_multi_partition_call(&mut self) -> VecDeque<Batch> {
        let all = self.queues.len() - 1;
        if self.queues[all].is_detached { self.free(all) } else { VecDeque::new() }
    }

    fn free(&mut self, index: usize) -> VecDeque<Batch> {
        let queue = &mut self.queues[index];
        assert!(queue.is_detached, "the partition was not detached");
        queue.is_detached = false;
        self.busy -= usize::from(!queue.is_busy());
        queue.waiting_bytes = 0;
        std::mem::take(&mut queue.waiting)
    }

    pub(crate) fn is_detached(&self, partition: PartitionId) -> bool {
        self.busy > 0 && self.queues[usize::from(partition)].is_detached
    }

    /// Returns whether no partition is detached.
    pub(crate) fn are_all_attached(&self) -> bool {
        self.busy == 0 || !self.queues.iter().any(|queue| queue.is_detached)
    }
}

/// Returns the memory used by a queued call.
fn waiting_bytes(batch: &Batch) -> usize {
    batch.bytes.len() + size_of::<Batch>() + size_of::<Call>()
}

/// Copies one call into its own batch, so that it does not keep the original buffer alive while it waits.
fn single_call_batch(batch: &Batch, call: &Call) -> Batch {
    let mut bytes = batch.parameters(call).to_vec();
    let parameters = 0..bytes.len() as u32;
    let key = batch.idempotency_key(call).map(|key| {
        bytes.extend_from_slice(key);
        parameters.end..bytes.len() as u32
    });
    let calls = vec![Call { parameters, idempotency_key: key, ..call.clone() }];
    Batch {
        sink: batch.sink.clone(),
        received_us: batch.received_us,
        bytes: Bytes::from(bytes),
        calls,
        shortage: batch.shortage.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        call::{Arrival, PayloadKind, ReplySink},
        failure::FailedCall,
    };

    struct NullSink;

    impl ReplySink for NullSink {
        fn send(&self, _frames: Vec<u8>, _failed: Vec<FailedCall>, _arrivals: &[Arrival]) {}
    }

    fn batch(targets: &[Target], procedure: ProcedureId, bytes: &'static [u8]) -> Batch {
        let call = |&target| Call {
            handle: 0,
            procedure,
            target,
            payload_kind: PayloadKind::Parameters,
            parameters: 0..bytes.len() as u32,
            idempotency_key: None,
        };
        let calls = targets.iter().map(call).collect();
        Batch {
            sink: Arc::new(NullSink),
            received_us: 0,
            bytes: Bytes::from_static(bytes),
            calls,
            shortage: None,
        }
    }

    fn long_calls() -> (LongCalls, ProcedureId, ProcedureId) {
        let registry = tollgate_metro::registry();
        let [system, metro] =
            ["CARDS.insert", "ValidateEntry"].map(|name| registry.find(name).expect("procedure exists"));
        let short = ShortProcedures::new(&registry);
        assert!(short.is_short(metro), "otherwise all taps on a new leader would wait for the first one");
        short.record(metro, false);
        (LongCalls::new(Arc::new(short), 3), system, metro)
    }

    #[test]
    fn only_calls_to_detached_partition_wait() {
        let (mut long, system, metro) = long_calls();
        let batch = batch(&[Target::Partition(1), Target::Partition(2)], metro, b"x");
        let short = Call { procedure: system, ..batch.calls[0].clone() };
        let elsewhere = Call { procedure: system, ..batch.calls[1].clone() };
        assert!(long.must_defer(&batch.calls[0]), "the procedure is marked as long");
        assert!(!long.must_defer(&short));
        assert!(long.enqueue(&batch, &batch.calls[0]));
        assert!(long.must_defer(&short) && !long.must_defer(&elsewhere));
        assert!(long.enqueue(&batch, &short));
        assert_eq!(long.partitions_with_long_call().collect::<Vec<_>>(), [1]);
        assert!(long.are_all_attached());
        assert_eq!(long.detach(1).calls[0].procedure, metro);
        assert!(
            long.is_detached(1)
                && !long.are_all_attached()
                && long.partitions_with_long_call().next().is_none()
        );
        let waited = long.reattach(1);
        assert_eq!(waited.iter().map(|batch| batch.calls[0].procedure).collect::<Vec<_>>(), [system]);
        assert!(!long.must_defer(&short) && long.are_all_attached());
        long.procedures.record(metro, true);
        assert!(!long.must_defer(&batch.calls[0]));
    }

    #[test]
    fn multi_partition_calls_keep_their_order() {
        let (mut long, system, metro) = long_calls();
        let batches = [metro, system, metro].map(|procedure| batch(&[Target::All], procedure, b""));
        assert!(!long.must_defer(&batches[1].calls[0]));
        for batch in &batches {
            assert!(long.must_defer(&batch.calls[0]), "the call is long or behind a long call");
            assert!(long.enqueue(batch, &batch.calls[0]));
        }
        assert!(long.has_multi_partition_call());
        assert_eq!(long.start_multi_partition_call().calls[0].procedure, metro);
        (0..3).for_each(|partition| long.detach_for_multi_partition(partition));
        assert!(
            !long.are_all_attached()
                && !long.has_multi_partition_call()
                && long.must_defer(&batches[1].calls[0])
        );
        (0..3).for_each(|partition| assert!(long.reattach(partition).is_empty()));
        let waited: Vec<_> =
            long.finish_multi_partition_call().iter().map(|batch| batch.calls[0].procedure).collect();
        assert_eq!(waited, [system, metro]);
        assert!(long.are_all_attached() && !long.must_defer(&batches[1].calls[0]));
    }

    #[test]
    fn wait_queue_is_bounded() {
        static LARGE: [u8; 1 << 20] = [0; 1 << 20];
        let (mut long, _, metro) = long_calls();
        let batch = batch(&[Target::Partition(0)], metro, &LARGE);
        let accepted = (0..1000).take_while(|_| long.enqueue(&batch, &batch.calls[0])).count();
        assert_eq!(
            accepted,
            limits::LONG_CALL_WAITING_BYTES_MAX / (1 << 20),
            "one runs, the last does not fit"
        );
    }
}
