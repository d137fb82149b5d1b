//! Calls that take long. Most calls are over in a microsecond and run where they arrive, one after the other.
//! One that took longer than that thread can spare is undone and begins again alone: its partition leaves the
//! executor for as long as it runs, and the others go on. So does a call of a procedure that has not shown
//! yet that it is short. Calls of a partition that is away wait for it here.
//!
//! It never knows: threads, clocks.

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

/// Which procedures are short, as far as is known. Shared by all executors.
pub struct ShortProcedures(Vec<AtomicBool>);

impl ShortProcedures {
    /// Those whose code is known to end when it is told to are taken for short until one is not: the server's
    /// own, policies, and those that say that they are bounded.
    pub fn new(registry: &Registry) -> ShortProcedures {
        // As many as there can be: tables that are made while the server runs bring some.
        let known = registry
            .procedures()
            .iter()
            .map(|known| known.is_own() || known.procedure.is_bounded || known.policy.is_some());
        let all = known.chain(std::iter::repeat(true)).take(usize::from(ProcedureId::MAX) + 1);
        ShortProcedures(all.map(AtomicBool::new).collect())
    }

    #[inline]
    pub fn is_short(&self, procedure: ProcedureId) -> bool {
        self.0[usize::from(procedure)].load(Ordering::Relaxed)
    }

    /// The last call of it was short, or was not.
    pub fn learn(&self, procedure: ProcedureId, is_short: bool) {
        self.0[usize::from(procedure)].store(is_short, Ordering::Relaxed);
    }
}

/// The long calls of one executor, and the calls that wait for the partitions they have.
pub(crate) struct LongCalls {
    procedures: Arc<ShortProcedures>,
    /// By partition; the last one is for calls over all partitions.
    places: Vec<PartitionQueue>,
    /// Places where something waits or that are away.
    busy: usize,
}

#[derive(Default)]
struct PartitionQueue {
    /// The next call to run outside the executor.
    next: Option<Batch>,
    is_away: bool,
    /// The calls waiting for the partition. `waiting_bytes` is their total size.
    waiting: VecDeque<Batch>,
    waiting_bytes: usize,
}

impl PartitionQueue {
    fn is_busy(&self) -> bool {
        self.is_away || self.next.is_some()
    }
}

impl LongCalls {
    pub(crate) fn new(procedures: Arc<ShortProcedures>, partitions: u16) -> LongCalls {
        let places = (0..=partitions).map(|_| PartitionQueue::default()).collect();
        LongCalls { procedures, places, busy: 0 }
    }

    fn place(&self, target: Target) -> usize {
        match target {
            Target::Partition(id) => usize::from(id),
            Target::All => self.places.len() - 1,
        }
    }

    /// Whether a call can't run with the others now.
    #[inline]
    pub(crate) fn has_to_wait(&self, call: &Call) -> bool {
        !self.procedures.is_short(call.procedure)
            || (self.busy > 0 && self.places[self.place(call.target)].is_busy())
    }

    /// Takes a call that can't run with the others. False: too much waits already, and it is not taken.
    pub(crate) fn take(&mut self, batch: &Batch, call: &Call) -> bool {
        let place = self.place(call.target);
        let place = &mut self.places[place];
        let alone = alone(batch, call);
        if !place.is_busy() {
            place.next = Some(alone);
            self.busy += 1;
            return true;
        }
        let bytes = waiting_bytes(&alone);
        let has_room = place.waiting_bytes + bytes <= limits::LONG_CALL_WAITING_BYTES_MAX;
        if has_room {
            place.waiting_bytes += bytes;
            place.waiting.push_back(alone);
        }
        has_room
    }

    /// Undone because it took long, so that it begins again alone.
    pub(crate) fn interrupted(&mut self, batch: &Batch, call: &Call) -> bool {
        self.procedures.learn(call.procedure, false);
        self.take(batch, call)
    }

    /// Whether a call waits for its partition to have nothing on its way, so that it can begin.
    pub(crate) fn is_next(&self, partition: PartitionId) -> bool {
        self.busy > 0 && self.places[usize::from(partition)].next.is_some()
    }

    /// The partitions that have such a call.
    pub(crate) fn next(&self) -> impl Iterator<Item = PartitionId> {
        let places = if self.busy > 0 { &self.places[..self.places.len() - 1] } else { &[] };
        (0..).zip(places).filter(|(_, place)| place.next.is_some()).map(|(id, _)| id)
    }

    /// A partition leaves with the call that is next there.
    pub(crate) fn leave(&mut self, partition: PartitionId) -> Batch {
        let place = &mut self.places[usize::from(partition)];
        place.is_away = true;
        place.next.take().expect("it leaves for a call")
    }

    /// Whether a call over all partitions is next.
    pub(crate) fn is_next_of_all(&self) -> bool {
        self.busy > 0 && self.places.last().is_some_and(|all| all.next.is_some())
    }

    /// All partitions leave with the call over all that is next.
    pub(crate) fn take_next_of_all(&mut self) -> Batch {
        let all = self.places.last_mut().expect("there is one for all");
        all.is_away = true;
        all.next.take().expect("it was asked for")
    }

    /// A partition leaves for a call over all.
    pub(crate) fn leave_for_all(&mut self, partition: PartitionId) {
        let place = &mut self.places[usize::from(partition)];
        self.busy += usize::from(!place.is_busy());
        place.is_away = true;
    }

    /// A partition is back: the calls that waited for it.
    pub(crate) fn is_back(&mut self, partition: PartitionId) -> VecDeque<Batch> {
        self.free(usize::from(partition))
    }

    /// If a call over all partitions had them, it is over: the calls over all that waited for it, in order.
    pub(crate) fn are_back(&mut self) -> VecDeque<Batch> {
        let all = self.places.len() - 1;
        if self.places[all].is_away { self.free(all) } else { VecDeque::new() }
    }

    fn free(&mut self, place: usize) -> VecDeque<Batch> {
        let place = &mut self.places[place];
        assert!(place.is_away, "only who left comes back");
        place.is_away = false;
        self.busy -= usize::from(!place.is_busy());
        place.waiting_bytes = 0;
        std::mem::take(&mut place.waiting)
    }

    pub(crate) fn is_away(&self, partition: PartitionId) -> bool {
        self.busy > 0 && self.places[usize::from(partition)].is_away
    }

    /// Whether every partition is there.
    pub(crate) fn are_all_here(&self) -> bool {
        self.busy == 0 || !self.places.iter().any(|place| place.is_away)
    }
}

/// What a call takes that waits.
fn waiting_bytes(alone: &Batch) -> usize {
    alone.bytes.len() + size_of::<Batch>() + size_of::<Call>()
}

/// One call of a batch, with bytes of its own: it may wait longer than the others.
fn alone(batch: &Batch, call: &Call) -> Batch {
    let mut bytes = batch.parameters(call).to_vec();
    let parameters = 0..bytes.len() as u32;
    let identity = batch.identity(call).map(|identity| {
        bytes.extend_from_slice(identity);
        parameters.end..bytes.len() as u32
    });
    let calls = vec![Call { parameters, identity, ..call.clone() }];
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

    struct Nobody;

    impl ReplySink for Nobody {
        fn send(&self, _frames: Vec<u8>, _failed: Vec<FailedCall>, _arrivals: &[Arrival]) {}
    }

    fn batch(targets: &[Target], procedure: ProcedureId, bytes: &'static [u8]) -> Batch {
        let call = |&target| Call {
            handle: 0,
            procedure,
            target,
            form: PayloadKind::Parameters,
            parameters: 0..bytes.len() as u32,
            identity: None,
        };
        let calls = targets.iter().map(call).collect();
        Batch {
            sink: Arc::new(Nobody),
            received_us: 0,
            bytes: Bytes::from_static(bytes),
            calls,
            shortage: None,
        }
    }

    fn long_calls() -> (LongCalls, ProcedureId, ProcedureId) {
        let registry = tollgate_metro::registry();
        let [own, metro] =
            ["CARDS.insert", "ValidateEntry"].map(|name| registry.find(name).expect("it is there"));
        let short = ShortProcedures::new(&registry);
        assert!(short.is_short(metro), "or all taps at a new leader would wait for its first one");
        short.learn(metro, false);
        (LongCalls::new(Arc::new(short), 3), own, metro)
    }

    #[test]
    fn calls_of_a_partition_wait_while_it_is_away_and_others_don_t() {
        let (mut long, own, metro) = long_calls();
        let batch = batch(&[Target::Partition(1), Target::Partition(2)], metro, b"x");
        let short = Call { procedure: own, ..batch.calls[0].clone() };
        let elsewhere = Call { procedure: own, ..batch.calls[1].clone() };
        assert!(long.has_to_wait(&batch.calls[0]), "its last call took long");
        assert!(!long.has_to_wait(&short));
        assert!(long.take(&batch, &batch.calls[0]));
        assert!(long.has_to_wait(&short) && !long.has_to_wait(&elsewhere));
        assert!(long.take(&batch, &short));
        assert_eq!(long.next().collect::<Vec<_>>(), [1]);
        assert!(long.are_all_here());
        assert_eq!(long.leave(1).calls[0].procedure, metro);
        assert!(long.is_away(1) && !long.are_all_here() && long.next().next().is_none());
        let waited = long.is_back(1);
        assert_eq!(waited.iter().map(|batch| batch.calls[0].procedure).collect::<Vec<_>>(), [own]);
        assert!(!long.has_to_wait(&short) && long.are_all_here());
        long.procedures.learn(metro, true);
        assert!(!long.has_to_wait(&batch.calls[0]));
    }

    #[test]
    fn calls_over_all_partitions_stay_in_their_order() {
        let (mut long, own, metro) = long_calls();
        let batches = [metro, own, metro].map(|procedure| batch(&[Target::All], procedure, b""));
        assert!(!long.has_to_wait(&batches[1].calls[0]));
        for batch in &batches {
            assert!(long.has_to_wait(&batch.calls[0]), "the one before it waits");
            assert!(long.take(batch, &batch.calls[0]));
        }
        assert!(long.is_next_of_all());
        assert_eq!(long.take_next_of_all().calls[0].procedure, metro);
        (0..3).for_each(|partition| long.leave_for_all(partition));
        assert!(!long.are_all_here() && !long.is_next_of_all() && long.has_to_wait(&batches[1].calls[0]));
        (0..3).for_each(|partition| assert!(long.is_back(partition).is_empty()));
        let waited: Vec<_> = long.are_back().iter().map(|batch| batch.calls[0].procedure).collect();
        assert_eq!(waited, [own, metro]);
        assert!(long.are_all_here() && !long.has_to_wait(&batches[1].calls[0]));
    }

    #[test]
    fn what_waits_is_bounded() {
        static LARGE: [u8; 1 << 20] = [0; 1 << 20];
        let (mut long, _, metro) = long_calls();
        let batch = batch(&[Target::Partition(0)], metro, &LARGE);
        let taken = (0..1000).take_while(|_| long.take(&batch, &batch.calls[0])).count();
        assert_eq!(taken, limits::LONG_CALL_WAITING_BYTES_MAX / (1 << 20), "one runs, the last does not fit");
    }
}
