//! Drives the engine from a single thread, for the simulator, tests and benchmarks. Each method also does the
//! resulting work, as far as its partitions are available.

use super::{Engine, Freshness, Visit};
use crate::{
    call::{Batch, PartitionId, Target},
    expiry::Retention,
    partition::{FatalError, Partition, PartitionState, Publish},
    submission::Submission,
};
use tollgate_cluster::consensus::{LogEvent, ReplicatedLog};
use tollgate_procedures::PartitionSet;

impl Engine {
    /// Returns a partition, unless a job holds it.
    pub fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.slots.get_mut(usize::from(id))?.partition.as_deref_mut()
    }

    /// Runs the calls of `batches`. `now_us` is the current time in microseconds since the Unix epoch.
    pub fn run(&mut self, batches: &[Batch], now_us: i64) {
        let registry = self.registry.get_owned();
        for batch in batches {
            self.submit(Submission::new(batch.clone(), &registry, &self.ring, self.is_tiered()));
        }
        self.run_queued(now_us);
    }

    /// Runs jobs until no work is runnable.
    ///
    /// # Panics
    ///
    /// Panics if a committed entry cannot be applied.
    pub fn run_queued(&mut self, now_us: i64) {
        let mut job = self.spare_job.take().unwrap_or_else(|| Box::new(self.new_job()));
        loop {
            for mut call in self.take_parked() {
                call.load();
                self.resume(call);
            }

            if !self.assign(&mut job, true) {
                break;
            }

            job.run(now_us).expect("committed entries are valid");
            self.finish(&mut job);
        }

        self.spare_job = Some(job);
    }

    /// Makes the available partitions process their events.
    pub fn catch_up(&mut self) -> Result<(), FatalError> {
        for slot in &mut self.slots {
            let Some(partition) = &mut slot.partition else { continue };
            partition.receive(&mut slot.events, self.pipeline.committed, self.leader_epoch);
            partition.catch_up()?;
            self.unready = self.unready.difference(PartitionSet::one(partition.id));
        }

        let available = self.slots.iter_mut().filter_map(|slot| slot.partition.as_deref_mut());
        Partition::share_replicated(&mut Vec::from_iter(available));
        Ok(())
    }

    /// See [`Engine::accept_event`].
    pub fn handle_event(&mut self, event: &LogEvent) -> Result<(), FatalError> {
        self.accept_event(event)?;
        self.catch_up()
    }

    /// See [`Engine::accept_snapshot`].
    pub fn install(&mut self, id: PartitionId, state: Box<PartitionState>) -> Result<(), FatalError> {
        self.accept_snapshot(id, state);
        self.catch_up()
    }

    /// See [`Partition::freeze`].
    pub fn freeze(
        &mut self,
        log: &mut dyn ReplicatedLog,
        target: Target,
        freshness: Freshness,
        publish: &Publish,
    ) {
        let partitions = match target {
            Target::Partition(id) => PartitionSet::one(id),
            Target::All => self.all_partitions(),
        };
        let publish = publish.clone();

        self.visit(Visit::new(partitions, move |partition| partition.freeze(freshness, publish.clone())));
        self.run_queued(self.partitions().map(Partition::last_timestamp_us).max().unwrap_or(0));
        self.flush(log, true);
    }

    /// See [`Partition::expire`].
    pub fn expire(&mut self, now_us: i64, by_age: bool, retention: &Retention) {
        if by_age && self.is_global_expiry_due(now_us) {
            let registry = self.registry.clone();
            let expire = Visit::together(self.all_partitions(), move |all| {
                Partition::expire_global(all, now_us, &registry)
            });
            self.visit(Visit { is_ordered: false, ..expire });
        }

        self.convert_sessions();
        for id in self.all_partitions().iter() {
            let retention = retention.clone();
            let registry = self.registry.clone();
            let expire =
                Visit::once(id, move |partition| partition.expire(now_us, by_age, &retention, &registry));
            self.visit(Visit { is_ordered: false, ..expire });
        }
        self.run_queued(now_us);
    }
}
