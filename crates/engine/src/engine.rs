//! The partitions of one executor and everything that decides on them, without IO: batches and events of the
//! replicated log come in; replies and rounds for that log come out. The server's executor and the simulator
//! drive the same code.
//!
//! Runs on: whatever thread holds the executor. It never knows: sockets, files, clocks (time is an
//! argument).

mod forwarded;
mod multi_partition;

use crate::{
    call::{Arrival, Batch, Call, PartitionId, PayloadKind, Target},
    counters::{Counters, Sample},
    expiry::Retention,
    failure::{Failure, FailureKind},
    limits,
    long_calls::{LongCalls, ShortProcedures},
    partition::{
        CallOutcome, FatalError, Observer, Partition, PartitionState, Publish, PublishSlice,
        commit::PartitionEvent,
    },
    prefetch::{Prefetcher, UpcomingCall},
    replies::ReplyBatcher,
    round::{self, RoundWriter},
    running::CallTracker,
};
use std::{collections::VecDeque, sync::Arc};
use tollgate_cluster::{
    consensus::{LeaderEpoch, LogEvent, ReadIndexTicket, ReplicatedLog},
    replica::{CommittedEntry, EntryKind},
};
use tollgate_registry::{Registry, SharedRegistry, registry::RegisteredProcedure};
use tollgate_schema::ring::Ring;
use tollgate_storage::{ReplacedTables, SliceCursor};

/// The partitions that one executor owns, with what they have to send.
pub struct Engine {
    registry: Arc<SharedRegistry>,
    ring: Arc<Ring>,
    /// By partition number; `None` for those that other executors own.
    partitions: Vec<Option<Partition>>,
    /// Log indexes of the rounds that were proposed here and are not committed.
    rounds: VecDeque<u64>,
    /// Effects in the open blocks. It is right only within [`Engine::run`].
    round_bytes: usize,
    reply_batcher: ReplyBatcher,
    pub counters: Counters,
    stopwatch: Option<Stopwatch>,
    running: Arc<CallTracker>,
    /// `None`: every call runs where it is, however long it takes.
    long_calls: Option<LongCalls>,
    /// By partition: what happened to the log while it was away.
    missed: Vec<Vec<PartitionEvent>>,
}

/// Partitions that leave with the one call that runs there.
pub struct LongCallRun {
    pub engine: Engine,
    pub call: Batch,
}

/// Nanoseconds on a clock of the shell's: only for what operators are shown.
pub type Stopwatch = fn() -> u64;

/// How new a frozen view has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It has everything that any node has answered so far. Only the leader can give one.
    Latest,
    /// It has what this node knows to be committed.
    Local,
}

impl Engine {
    pub fn new(
        registry: Arc<SharedRegistry>,
        ring: Arc<Ring>,
        mut partitions: Vec<Option<Partition>>,
    ) -> Engine {
        assert_eq!(partitions.len(), usize::from(ring.partitions()), "one place for each partition");
        let counters = Counters::new(registry.get().procedures().len());
        for partition in partitions.iter_mut().flatten() {
            let id = partition.id;
            partition.store_mut().set_home(ring.clone(), id);
        }
        let missed = partitions.iter().map(|_| Vec::new()).collect();
        Engine {
            registry,
            ring,
            partitions,
            rounds: VecDeque::new(),
            round_bytes: 0,
            reply_batcher: ReplyBatcher::default(),
            counters,
            stopwatch: None,
            running: Arc::default(),
            long_calls: None,
            missed,
        }
    }

    /// From now on calls that take long run elsewhere: whoever owns this engine carries out
    /// [`Engine::depart`].
    pub fn spare_long_calls(&mut self, procedures: Arc<ShortProcedures>) {
        self.long_calls = Some(LongCalls::new(procedures, self.ring.partitions()));
    }

    /// The call that runs here, for those who watch it.
    pub fn running(&self) -> &Arc<CallTracker> {
        &self.running
    }

    /// From now on the executions of some calls are measured.
    pub fn measure_by(&mut self, stopwatch: Stopwatch) {
        self.stopwatch = Some(stopwatch);
    }

    /// The partitions that are here.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().flatten()
    }

    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        self.partitions.get(usize::from(id)).and_then(|p| p.as_ref())
    }

    pub fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.partitions.get_mut(usize::from(id)).and_then(|p| p.as_mut())
    }

    /// Hands over the partitions that are here, to whoever runs a transaction over all.
    pub fn lend(&mut self) -> Vec<Partition> {
        self.partitions.iter_mut().filter_map(Option::take).collect()
    }

    /// Takes partitions in: those lent to us, or our own coming home.
    pub fn take_in(&mut self, partitions: Vec<Partition>) {
        for partition in partitions {
            let place = &mut self.partitions[usize::from(partition.id)];
            assert!(place.is_none(), "a partition is in one place only");
            *place = Some(partition);
        }
    }

    /// Whether these batches need every partition of the node here.
    pub fn wants_all(batches: &[Batch]) -> bool {
        batches.iter().flat_map(|batch| &batch.calls).any(|call| call.target == Target::All)
    }

    /// Runs every call of these batches, in their order.
    pub fn run(&mut self, batches: &[Batch], now_us: i64) {
        let mut registry = self.registry.get_owned();
        self.counters.grow(registry.procedures().len());
        self.round_bytes = self.open_effect_bytes(Target::All);
        let first = registry.clone();
        let calls = || batches.iter().flat_map(|batch| batch.calls.iter().map(move |call| (batch, call)));
        let turns =
            calls().map(|(batch, call)| UpcomingCall::of_call(first.get(call.procedure), batch, call));
        let mut prefetcher = Prefetcher::new(turns);
        for batch in batches {
            self.running.serve(&batch.sink);
            let forwarded = batch.sink.forwarded();
            for call in &batch.calls {
                prefetcher.advance(&self.partitions[..]);
                if self.long_calls.as_ref().is_some_and(|long| long.has_to_wait(call)) {
                    self.put_off(batch, call, LongCalls::take);
                    continue;
                }
                let registered = registry.get(call.procedure);
                let ran = match forwarded {
                    None => self.run_sampled(registered, batch, call, now_us),
                    Some(forwarded) => self.run_forwarded(forwarded, registered, batch, call, now_us),
                };
                if ran == CallOutcome::Interrupted {
                    self.put_off(batch, call, LongCalls::interrupted);
                    continue;
                }
                if call.target == Target::All && self.follow_catalog(&registry) {
                    registry = self.registry.get_owned();
                    self.counters.grow(registry.procedures().len());
                }
                if call.form == PayloadKind::Parameters {
                    self.counters.count(call.procedure, ran);
                }
                if let CallOutcome::Aborted | CallOutcome::Failed = ran {
                    batch.sink.refused(call.procedure, ran == CallOutcome::Aborted);
                }
            }
        }
        self.running.rest();
    }

    /// A transaction over all partitions may have changed what tables there are: the calls after it go by
    /// procedures over these. Whether it has.
    fn follow_catalog(&self, registry: &Registry) -> bool {
        let Some(partition) = self.partition(0) else { return false };
        let catalog = partition.store().catalog();
        let has_changed = !Arc::ptr_eq(catalog, registry.catalog());
        if has_changed {
            self.registry.follow(catalog);
        }
        has_changed
    }

    /// A call does not run now, or begins again later.
    #[cold]
    fn put_off(&mut self, batch: &Batch, call: &Call, take: fn(&mut LongCalls, &Batch, &Call) -> bool) {
        let long_calls = self.long_calls.as_mut().expect("only calls that may run elsewhere are put off");
        if !take(long_calls, batch, call) {
            self.counters.count(call.procedure, CallOutcome::Failed);
            refuse(batch, call, "nothing was done: the partition is busy with a long call; please try again");
        }
    }

    /// The partitions whose long call can begin, for all that they did before is committed and told. Each
    /// leaves with its call, and comes back by [`Engine::take_back`].
    pub fn depart(&mut self) -> Vec<LongCallRun> {
        let Some(long_calls) = &mut self.long_calls else { return Vec::new() };
        let is_settled = |id: &PartitionId| {
            self.partitions[usize::from(*id)].as_ref().is_some_and(|partition| partition.is_settled())
        };
        let ready: Vec<PartitionId> = long_calls.next().filter(is_settled).collect();
        let mut runs = Vec::new();
        for id in ready {
            let call = long_calls.leave(id);
            let partition = self.partitions[usize::from(id)].take().expect("it was just seen");
            let engine = Engine::alone(&self.registry, &self.ring, vec![partition], self.stopwatch);
            runs.push(LongCallRun { engine, call });
        }
        runs
    }

    /// Takes partitions for the one call that runs there.
    fn alone(
        registry: &Arc<SharedRegistry>,
        ring: &Arc<Ring>,
        partitions: Vec<Partition>,
        stopwatch: Option<Stopwatch>,
    ) -> Engine {
        let places = (0..ring.partitions()).map(|_| None).collect();
        let mut engine = Engine::new(registry.clone(), ring.clone(), places);
        engine.take_in(partitions);
        engine.running = Arc::new(CallTracker::alone());
        engine.stopwatch = stopwatch;
        engine
    }

    /// Whether a long call over all partitions waits here.
    pub fn wants_to_depart_with_all(&self) -> bool {
        self.long_calls.as_ref().is_some_and(LongCalls::is_next_of_all)
    }

    /// The call over all partitions leaves with them: those that are here and, lent by
    /// [`Engine::lend_for_long`], those of the others.
    pub fn depart_with_all(&mut self, mut others: Vec<Partition>) -> LongCallRun {
        others.extend(self.lend_for_long());
        let call = self.long_calls.as_mut().expect("it was asked").take_next_of_all();
        LongCallRun { engine: Engine::alone(&self.registry, &self.ring, others, self.stopwatch), call }
    }

    /// Hands over the partitions that are here for a long call over all.
    pub fn lend_for_long(&mut self) -> Vec<Partition> {
        let partitions = self.lend();
        if let Some(long_calls) = &mut self.long_calls {
            partitions.iter().for_each(|partition| long_calls.leave_for_all(partition.id));
        }
        partitions
    }

    /// Partitions are back from a long call; the calls that waited for them.
    pub fn take_back(&mut self, partitions: Vec<Partition>) -> Result<Vec<Batch>, FatalError> {
        let ids: Vec<PartitionId> = partitions.iter().map(|partition| partition.id).collect();
        self.take_in(partitions);
        for &id in &ids {
            let missed = std::mem::take(&mut self.missed[usize::from(id)]);
            missed.into_iter().try_for_each(|event| self.notify(id, event))?;
        }
        let long_calls = self.long_calls.as_mut().expect("only who sends partitions away gets them back");
        let mut waiting: Vec<Batch> = ids.into_iter().flat_map(|id| long_calls.is_back(id)).collect();
        waiting.extend(long_calls.are_back());
        Ok(waiting)
    }

    /// Whether a partition of this engine runs a long call elsewhere.
    #[inline]
    pub fn is_away(&self, partition: PartitionId) -> bool {
        self.long_calls.as_ref().is_some_and(|long| long.is_away(partition))
    }

    /// Whether none of its partitions is away.
    pub fn is_complete(&self) -> bool {
        self.long_calls.as_ref().is_none_or(LongCalls::are_all_here)
    }

    #[inline(always)]
    fn run_sampled(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> CallOutcome {
        match self.stopwatch.filter(|_| self.counters.wants_sample(call.procedure)) {
            None => self.run_call(registered, batch, call, now_us),
            Some(stopwatch) => self.run_measured(registered, batch, call, now_us, stopwatch),
        }
    }

    #[inline]
    fn run_call(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> CallOutcome {
        if self.round_bytes > limits::ROUND_EFFECT_BYTES_MAX {
            return refuse(
                batch,
                call,
                "nothing was done: other calls have filled the log; please try again",
            );
        }
        // The topic names the next procedure in a moment; carried out now, the records were dead letters.
        if call.form == PayloadKind::Ingest && registered.is_former() {
            return refuse(batch, call, "the topic's procedure is being replaced; please try again");
        }
        let others_bytes = self.round_bytes - self.open_effect_bytes(call.target);
        let outcome = match call.target {
            Target::Partition(id) => self.run_single(registered, batch, call, id, now_us),
            Target::All => self.run_multi(registered, batch, call, now_us),
        };
        self.round_bytes = others_bytes + self.open_effect_bytes(call.target);
        outcome
    }

    #[inline]
    fn open_effect_bytes(&self, target: Target) -> usize {
        match target {
            Target::Partition(id) => self.partition(id).map_or(0, Partition::open_effect_bytes),
            Target::All => self.partitions().map(Partition::open_effect_bytes).sum(),
        }
    }

    #[cold]
    fn run_measured(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
        stopwatch: Stopwatch,
    ) -> CallOutcome {
        let home = match call.target {
            Target::Partition(id) => id,
            Target::All => 0,
        };
        let replies_before = self.open_reply_bytes(home);
        let started_ns = stopwatch();
        let ran = self.run_call(registered, batch, call, now_us);
        let execution_ns = stopwatch().saturating_sub(started_ns);
        let result_bytes = self.open_reply_bytes(home).saturating_sub(replies_before) as u64;
        let parameter_bytes = call.parameters.len() as u64;
        self.counters.sample(call.procedure, Sample { execution_ns, result_bytes, parameter_bytes });
        ran
    }

    fn open_reply_bytes(&mut self, id: PartitionId) -> usize {
        self.partition_mut(id).map_or(0, |partition| partition.open_replies().bytes.len())
    }

    fn run_single(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        id: PartitionId,
        now_us: i64,
    ) -> CallOutcome {
        let Some(partition) = self.partitions.get_mut(usize::from(id)).and_then(|p| p.as_mut()) else {
            return refuse(batch, call, "the partition is not on this executor");
        };
        if !partition.serves() {
            return refuse(batch, call, NOT_LEADER);
        }
        match call.form {
            PayloadKind::Parameters => partition.run(registered, batch, call, now_us, &self.running),
            PayloadKind::Ingest => {
                let counters = &mut self.counters;
                let mut count = |ran| counters.count(call.procedure, ran);
                let mut observer = Observer { running: &self.running, count: &mut count };
                partition.run_ingest_batch(registered, batch, call, now_us, &mut observer)
            }
        }
    }

    /// Takes the next event of the log. Replies leave with the next flush.
    pub fn hear(&mut self, event: &LogEvent) -> Result<(), FatalError> {
        match event {
            LogEvent::Commit(entry) => self.commit(entry),
            LogEvent::TenureStart(tenure) => self.notify_all(|_| PartitionEvent::TenureStart(*tenure)),
            LogEvent::TenureEnd => {
                self.rounds.clear();
                self.notify_all(|_| PartitionEvent::TenureEnd)
            }
            LogEvent::Proof(number) => self.notify_all(|_| PartitionEvent::Proof(*number)),
        }
    }

    fn commit(&mut self, entry: &CommittedEntry) -> Result<(), FatalError> {
        let index = entry.position.index;
        self.rounds.pop_front_if(|own| *own == index);
        let parts = match entry.kind {
            EntryKind::Block => round::decode(&entry.data, self.ring.partitions()),
            EntryKind::Empty | EntryKind::Members(_) => Ok(Vec::new()),
        };
        let mut parts = parts.map_err(|error| FatalError::Round { index, error })?.into_iter().peekable();
        self.notify_all(|id| {
            PartitionEvent::Commit(entry.position, parts.next_if(|part| part.partition == id))
        })
    }

    /// A partition goes on from another node's snapshot, unless it has come that far by itself.
    pub fn install(&mut self, id: PartitionId, mut state: Box<PartitionState>) -> Result<(), FatalError> {
        state.store.set_home(self.ring.clone(), id);
        self.notify(id, PartitionEvent::Snapshot(state))
    }

    fn notify_all(&mut self, mut event: impl FnMut(PartitionId) -> PartitionEvent) -> Result<(), FatalError> {
        (0..self.ring.partitions()).try_for_each(|id| self.notify(id, event(id)))
    }

    fn notify(&mut self, id: PartitionId, event: PartitionEvent) -> Result<(), FatalError> {
        if let Some(partition) = &mut self.partitions[usize::from(id)] {
            return partition.hear(event, &mut self.reply_batcher);
        }
        if self.is_away(id) {
            self.missed[usize::from(id)].push(event);
        }
        Ok(())
    }

    /// How many of its rounds wait for their commit.
    pub fn rounds_in_flight(&self) -> usize {
        self.rounds.len()
    }

    /// Whether calls may run in all of its partitions.
    pub fn serves(&self) -> bool {
        self.is_complete() && self.partitions().all(Partition::serves)
    }

    /// Whether every call that it took is answered.
    pub fn is_settled(&self) -> bool {
        self.is_complete() && self.partitions().all(Partition::is_settled)
    }

    /// The newest that a partition here has heard of. Those of another executor may not have yet.
    fn tenure(&self) -> Option<LeaderEpoch> {
        self.partitions().filter_map(Partition::tenure).max()
    }

    /// Cuts the open blocks (all or none of them, for a transaction over all partitions is in several), and
    /// sends the replies that may leave. `room`: the log takes another round.
    pub fn flush(&mut self, log: &mut dyn ReplicatedLog, room: bool) {
        if room || self.partitions().any(Partition::is_full) {
            self.cut(log);
        }
        self.reply_batcher.send();
    }

    fn cut(&mut self, log: &mut dyn ReplicatedLog) {
        let Some(tenure) = self.tenure() else { return };
        self.step_down(|own| own < tenure);
        if self.cut_blocks(log, tenure).and_then(|()| self.cut_reads(log, tenure)).is_none() {
            self.step_down(|_| true);
        }
    }

    fn step_down(&mut self, is_over: impl Fn(LeaderEpoch) -> bool) {
        let deposed = self.partitions.iter_mut().flatten().filter(|p| p.tenure().is_some_and(&is_over));
        deposed.for_each(|partition| partition.step_down(&mut self.reply_batcher));
    }

    /// `None`: the tenure is over.
    fn cut_blocks(&mut self, log: &mut dyn ReplicatedLog, tenure: LeaderEpoch) -> Option<()> {
        const HEADERS_BYTES: usize = 32;
        let blocks = self.partitions().filter(|partition| partition.has_block());
        let bytes: usize = blocks.map(|partition| HEADERS_BYTES + partition.open_effect_bytes()).sum();
        if bytes == 0 {
            return Some(());
        }
        let receipts = self.partitions().map(Partition::open_receipts);
        let mut round = RoundWriter::with_receipts(self.ring.partitions(), bytes, receipts);
        for partition in self.partitions.iter_mut().flatten().filter(|partition| partition.has_block()) {
            partition.write_block(&mut round);
        }
        let position = log.propose(tenure, round.finish())?;
        self.rounds.push_back(position.index);
        for partition in self.partitions.iter_mut().flatten().filter(|partition| partition.has_block()) {
            partition.proposed(position, &mut self.reply_batcher);
        }
        Some(())
    }

    /// One proof serves all partitions. `None`: the tenure is over.
    fn cut_reads(&mut self, log: &mut dyn ReplicatedLog, tenure: LeaderEpoch) -> Option<()> {
        if self.partitions().any(Partition::has_only_reads) {
            let proof = log.prove(tenure)?;
            for partition in self.partitions.iter_mut().flatten().filter(|p| p.has_only_reads()) {
                partition.cut_reads(proof, &mut self.reply_batcher);
            }
        }
        Some(())
    }

    /// Cuts every block and freezes those partitions at this moment. Nothing is published of one that is not
    /// here, or can't give so fresh a view. Replies leave with the next flush.
    pub fn freeze(
        &mut self,
        log: &mut dyn ReplicatedLog,
        target: Target,
        freshness: Freshness,
        publish: &Publish,
    ) {
        self.cut(log);
        let proof = match freshness {
            Freshness::Latest => self.tenure().and_then(|tenure| log.prove(tenure)),
            Freshness::Local => Some(ReadIndexTicket::Needless),
        };
        let Some(proof) = proof else { return };
        for partition in self.partitions.iter_mut().flatten() {
            let is_wanted = target == Target::All || target == Target::Partition(partition.id);
            if is_wanted && (freshness == Freshness::Local || partition.serves()) {
                partition.freeze(publish.clone(), proof);
            }
        }
    }

    /// Cuts every block and freezes the next slice of a walk over a history. Nothing is published unless the
    /// partition is here and takes calls.
    pub fn freeze_slice(
        &mut self,
        log: &mut dyn ReplicatedLog,
        partition: PartitionId,
        place: &SliceCursor,
        publish: PublishSlice,
    ) {
        self.cut(log);
        if let Some(partition) = self.partitions[usize::from(partition)].as_mut().filter(|it| it.serves()) {
            partition.freeze_slice(place, publish);
        }
    }

    /// Hands over these partitions, which others own.
    pub fn take_out(&mut self, ids: &[PartitionId]) -> Vec<Partition> {
        ids.iter().filter_map(|&id| self.partitions[usize::from(id)].take()).collect()
    }

    /// Lets go what is old, in every partition that is led here, a bounded number of rows.
    /// Without `by_age`, only size limits apply.
    pub fn expire(&mut self, now_us: i64, by_age: bool, keep: &Retention) {
        let long_calls = &self.long_calls;
        // One that is about to leave has to settle.
        let leaves = |id| long_calls.as_ref().is_some_and(|long| long.is_next(id));
        let stay = self.partitions.iter_mut().flatten().filter(|partition| !leaves(partition.id));
        let registry = self.registry.get();
        stay.for_each(|partition| partition.expire(&registry, now_us, by_age, keep));
    }

    /// Frees the memory of deleted rows. Returns dropped tables, which may take long to free.
    pub fn release_memory(&mut self) -> Vec<ReplacedTables> {
        let release = |partition: &mut Partition| {
            partition.store_mut().release_memory();
            partition.store_mut().take_replaced()
        };
        self.partitions.iter_mut().flatten().filter_map(release).collect()
    }

    /// Time has passed.
    pub fn tick(&mut self) {
        self.partitions.iter_mut().flatten().for_each(|partition| partition.tick(&mut self.reply_batcher));
    }

    /// Whether something is under way that goes by ticks.
    pub fn needs_ticks(&self) -> bool {
        !self.is_complete() || self.partitions().any(Partition::needs_ticks)
    }

    /// On a follower the procedures go by the tables of the first partition, so that they are compiled before
    /// it has to take over.
    pub fn follow_leader_s_catalog(&self) {
        if self
            .partition(0)
            .is_some_and(|first| !first.serves() && !first.store().catalog().tables.is_empty())
        {
            self.follow_catalog(&self.registry.get_owned());
        }
    }
}

const NOT_LEADER: &str = "not applied: this node does not lead; please try again";

fn refuse(batch: &Batch, call: &Call, text: &str) -> CallOutcome {
    let failure = Failure::new(FailureKind::Unavailable, text);
    batch.sink.send(Vec::new(), vec![(call.handle, failure)], &[Arrival::one(batch.received_us)]);
    CallOutcome::Failed
}

const _: () = assert!(limits::BLOCK_EFFECT_BYTES_MAX < 64 << 20, "a block fits a raft message");
