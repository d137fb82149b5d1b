//! Keeps one import running. Once a second, it compares the topic with the stored state, starts or stops the
//! reader, and publishes the progress.

use crate::{
    Import, ImportError, Warning,
    order::UNKNOWN_US,
    outages::Outages,
    reader::{BATCH_RECORDS_MAX, Reader},
    source::{Lookup, Source, Topic},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::Duration,
};
use tokio::runtime::Runtime;
use tollgate_config::import::Position;
use tollgate_kafka_client::{ClientError, STALL_TIMEOUT};
use tollgate_node::{background::Work, calls::system};
use tollgate_procedures::builtin::imports::{ImportClockSet, ImportUpdate, PartitionOffset, StoredImport};
use tollgate_rules::runtime::backlog;
use tollgate_services::status::imports::{ImportPartitionStatus, ImportState};
use tollgate_sys::{clock, stop::StopSignal};

const INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a reader continues while no broker confirms the topic's identity. A client takes a few
/// seconds to give up a broker that has stopped answering, and to ask another.
const SILENCE_MAX: Duration = Duration::from_secs(12);

/// The distance by which the stored clock may trail the import. Events expire up to this much later.
const CLOCK_STEP_US: u64 = 10_000_000;

pub(crate) struct Controller {
    import: Arc<Import>,
    stop: Arc<StopSignal>,
    work: Work,
    /// The reports of offsets to the consumer group.
    reports: Work,
    reader: Option<ReaderThread>,
    /// The size of the next reader's first batches.
    batch_records_max: usize,
    /// The error that stopped the import, and the epoch in which it did. An operator's command ends both.
    fatal: Option<(i64, String)>,
    /// The error of the last reader, which is reported until another has made progress.
    reader_error: Option<String>,
    stored_clock_us: Option<i64>,
    /// The position at which the first run starts.
    start: Position,
    /// The ends of the partitions, as far as the last check found them.
    ends: Lookup,
    outages: Outages,
}

struct ReaderThread {
    epoch: i64,
    should_stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), ImportError>>,
    /// The import's record count when the reader started.
    records_before: u64,
}

impl Drop for Controller {
    /// Stops the reader that a panic has left running.
    fn drop(&mut self) {
        let _ = self.stop_reader();
    }
}

impl Controller {
    pub(crate) fn new(import: Arc<Import>, stop: Arc<StopSignal>, work: Work, reports: Work) -> Controller {
        import.status.lock().state = ImportState::Starting;
        import.progress.clock_us.store(UNKNOWN_US, Relaxed);

        Controller {
            start: import.config.start,
            import,
            stop,
            work,
            reports,
            reader: None,
            batch_records_max: BATCH_RECORDS_MAX,
            fatal: None,
            reader_error: None,
            stored_clock_us: None,
            ends: Lookup::default(),
            outages: Outages::default(),
        }
    }

    /// Runs until the stop signal. It can be called again after an error or a panic.
    pub(crate) fn run(&mut self) -> Result<(), ImportError> {
        let _ = self.stop_reader();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut source = self.connect()?;

        while !self.stop.is_stopped() {
            if self.reader.is_none() && source.silence() >= STALL_TIMEOUT {
                source = self.connect()?;
            }

            let next = clock::now() + INTERVAL;
            let stored = runtime.block_on(self.import.call(self.import.read()));
            match stored
                .map_err(ImportError::from)
                .and_then(|stored| Ok(self.import.share()?.restrict(stored)))
            {
                Ok(stored) => self.tick(&runtime, &source, &stored),
                Err(error) => self.set_state(ImportState::Waiting, Some(error.to_string())),
            }

            self.stop.wait_until(next);
        }

        // A reader must not outlive the leader epoch by the time that closing the client takes.
        let _ = self.stop_reader();
        Ok(())
    }

    fn connect(&self) -> Result<Source, ImportError> {
        let source = Source::connect(&self.import.connector, &self.import.config);
        source.inspect_err(|error| self.set_state(ImportState::Waiting, Some(error.to_string())))
    }

    fn tick(&mut self, runtime: &Runtime, source: &Source, stored: &StoredImport) {
        self.fatal.take_if(|(epoch, _)| *epoch != stored.epoch);

        if self.reader.is_none()
            && let Err(error) = self.hold_rules(runtime, stored)
        {
            return self.set_state(ImportState::Waiting, Some(error.to_string()));
        }

        let started_us = clock::wall_us();
        let outcome = self.reconcile(runtime, source, stored);

        // The first records of a new topic arrive before the import finds it.
        if matches!(outcome, Err(ImportError::NoTopic(_))) && self.start == Position::Latest {
            self.start = Position::Time(started_us);
        }

        let mut monitoring = Ok(());
        let mut failure = None;
        match outcome {
            Ok(topic) => {
                monitoring = self.monitor(runtime, source, stored);
                let partitions = Vec::from_iter(stored.offsets.iter().map(|offset| offset.partition));
                self.ends = source.offsets(&topic, &partitions, Position::Latest);
            }
            Err(error @ ImportError::Client(ClientError::Unreachable(_)))
                if self.reader.is_some() && source.silence() < SILENCE_MAX =>
            {
                self.ends = Lookup { offsets: Vec::new(), error: Some(error) };
            }
            Err(error) => {
                // The reader must not continue on a topic whose identity cannot be confirmed.
                let _ = self.stop_reader();
                self.ends = Lookup::default();
                if error.is_fatal() {
                    self.fatal = Some((stored.epoch, error.to_string()));
                }
                failure = Some(error.to_string());
            }
        }

        self.outages.record(&stored.offsets, &self.ends.offsets, started_us);
        *self.import.progress.outage_since_us.lock() = self.outages.since_us();
        self.check_timestamps();
        self.publish_progress(stored);

        let hindrance = self.ends.error.as_ref().or(monitoring.as_ref().err()).map(ToString::to_string);
        let error = failure.or(self.reader_error.clone());
        let (state, error) = match (&self.fatal, error) {
            (Some((_, error)), _) => (ImportState::Stopped, Some(error.clone())),
            (None, error) if stored.is_paused => (ImportState::Paused, error),
            (None, Some(error)) => (ImportState::Waiting, Some(error)),
            (None, None) => (ImportState::Running, hindrance.or_else(|| self.stalled_peer())),
        };

        let problems = Vec::from_iter(error.into_iter().chain(self.import.warnings.lock().values().cloned()));
        self.set_state(state, (!problems.is_empty()).then(|| problems.join("; ")));
    }

    /// Makes rules wait for an import without a reader only while expiry does. Their events would otherwise
    /// be deleted before they run.
    fn hold_rules(&mut self, runtime: &Runtime, stored: &StoredImport) -> Result<(), ImportError> {
        if stored.topic.is_none() && self.stored_clock_us.is_none() {
            return self.store_clock(runtime, UNKNOWN_US);
        }

        self.import.clocks.record_progress(&self.import.config.name, stored.clock_set_us.unwrap_or(0));
        Ok(())
    }

    /// Warns if events were much older than their records, and that can have changed decisions.
    fn check_timestamps(&self) {
        let registry = self.import.router.registry();
        let targets = self.import.clocks.targets(&self.import.config.name, &registry);
        if let Some(policy) = targets.iter().find(|policy| policy.stats.take_restamped_events()) {
            self.import.warn(Warning::RestampedEvents, backlog::restamp_warning(policy));
        }
    }

    /// Describes the import that holds back this one's records, if it is not running.
    fn stalled_peer(&self) -> Option<String> {
        let has_lag = self.import.status.lock().lag_records.is_some_and(|lag| lag > 0);
        let next_ms = self.import.progress.clock_us.load(Relaxed) / 1000;
        let peer = self.import.peers.stalled(next_ms, clock::wall_us() / 1000).filter(|_| has_lag)?;
        Some(format!("its records wait for the import {peer}, which is not running or lacks a partition"))
    }

    /// Ensures that a reader runs for the current epoch and all partitions, unless the import is paused.
    fn reconcile(
        &mut self,
        runtime: &Runtime,
        source: &Source,
        stored: &StoredImport,
    ) -> Result<Topic, ImportError> {
        let topic = source.describe(self.import.share()?)?;
        if let Some(identity) = &stored.topic {
            topic.check_identity(identity)?;
        }

        let may_run = !stored.is_paused && self.fatal.is_none();
        let added = if may_run { self.first_offsets(source, &topic, stored) } else { Vec::new() };

        if let Some(reader) = &self.reader {
            let is_current = reader.epoch == stored.epoch;
            if is_current && added.is_empty() && !reader.thread.is_finished() {
                let has_progressed = self.import.records.load(Relaxed) > reader.records_before;
                if has_progressed || self.is_caught_up(stored) {
                    self.reader_error = None;
                }
                return Ok(topic);
            }

            // The error of a fenced reader is the expected result of an operator's command.
            match self.stop_reader() {
                Err(error) if is_current => self.handle_reader_error(error)?,
                _ => self.reader_error = None,
            }
        }

        if may_run {
            self.start_reader(runtime, stored, &topic, added)?;
        }
        Ok(topic)
    }

    /// Returns the offsets to store for the partitions that have none yet.
    fn first_offsets(&self, source: &Source, topic: &Topic, stored: &StoredImport) -> Vec<PartitionOffset> {
        let beginning = |partition, starts_at_us| PartitionOffset {
            partition,
            next_offset: 0,
            leader_epoch: None,
            starts_at_us,
        };

        // A partition whose leader is down keeps the start, so that the others need not wait for it.
        if stored.topic.is_none() {
            let start_us = match self.start {
                Position::Earliest => 0,
                Position::Latest => clock::wall_us(),
                Position::Time(time_us) => time_us,
            };
            let found = source.offsets(topic, &topic.partitions, self.start).offsets;
            let offset = |partition: &i32| {
                let offset = found.iter().find(|offset| offset.partition == *partition);
                offset.cloned().unwrap_or_else(|| beginning(*partition, Some(start_us)))
            };
            return topic.partitions.iter().map(offset).collect();
        }

        let waiting = stored.offsets.iter().filter(|offset| offset.starts_at_us.is_some());
        let start_us =
            waiting.clone().find_map(|offset| offset.starts_at_us).filter(|start_us| *start_us > 0);
        let waiting = Vec::from_iter(waiting.map(|offset| offset.partition));
        let found = source.offsets(topic, &waiting, start_us.map_or(Position::Earliest, Position::Time));

        // A partition that was added later is new as a whole. If retention has already deleted some of it,
        // the reader reports that.
        let is_new = |partition: &&i32| stored.offsets.iter().all(|offset| offset.partition != **partition);
        let added = topic.partitions.iter().filter(is_new).map(|partition| beginning(*partition, None));
        added.chain(found.offsets).collect()
    }

    fn is_caught_up(&self, stored: &StoredImport) -> bool {
        let position = |offset: &PartitionOffset| (offset.partition, offset.next_offset);
        let ends = &self.ends.offsets;
        !ends.is_empty() && ends.iter().map(position).eq(stored.offsets.iter().map(position))
    }

    fn handle_reader_error(&mut self, error: ImportError) -> Result<(), ImportError> {
        if error.is_fatal() {
            return Err(error);
        }

        // A batch can exceed the limits of a transaction even though each of its records is within them.
        if matches!(&error, ImportError::Call(error) if !error.is_temporary()) {
            self.batch_records_max = 1;
        }

        self.reader_error = Some(error.to_string());
        Ok(())
    }

    fn start_reader(
        &mut self,
        runtime: &Runtime,
        stored: &StoredImport,
        topic: &Topic,
        offsets: Vec<PartitionOffset>,
    ) -> Result<(), ImportError> {
        if stored.topic.is_none() {
            self.store_clock(runtime, UNKNOWN_US)?;
        }

        let update = ImportUpdate {
            expected_epoch: Some(stored.epoch),
            topic: Some(stored.topic.clone().unwrap_or_else(|| topic.identity.clone())),
            offsets,
            ..self.import.update()
        };
        let Some(begun) = runtime.block_on(self.import.call(update))? else { return Ok(()) };

        let begun = self.import.share()?.restrict(begun);
        let epoch = begun.epoch;
        let batch_records_max = std::mem::replace(&mut self.batch_records_max, BATCH_RECORDS_MAX);
        let reader = Reader::new(self.import.clone(), begun, batch_records_max)?;
        let records_before = self.import.records.load(Relaxed);

        self.outages.clear();
        *self.import.progress.outage_since_us.lock() = None;

        let should_stop = Arc::new(AtomicBool::new(false));
        let signal = should_stop.clone();
        let thread =
            std::thread::Builder::new().name("import".to_string()).spawn(move || reader.run(&signal))?;
        self.reader = Some(ReaderThread { epoch, should_stop, thread, records_before });
        Ok(())
    }

    /// Stops the reader, if there is one, and returns its result.
    fn stop_reader(&mut self) -> Result<(), ImportError> {
        let Some(ReaderThread { should_stop, thread, .. }) = self.reader.take() else { return Ok(()) };
        should_stop.store(true, Relaxed);
        thread.thread().unpark();
        thread.join().unwrap_or(Err(ImportError::Panicked))
    }

    /// Performs the work that the reader does not depend on.
    fn monitor(
        &mut self,
        runtime: &Runtime,
        source: &Source,
        stored: &StoredImport,
    ) -> Result<(), ImportError> {
        if stored.offsets.is_empty() {
            return Ok(());
        }

        let clock_us = self.import.progress.clock_us.load(Relaxed);
        let has_moved =
            self.stored_clock_us.is_none_or(|stored_us| stored_us.abs_diff(clock_us) >= CLOCK_STEP_US);
        if clock_us != UNKNOWN_US && has_moved {
            self.store_clock(runtime, clock_us)?;
        }

        self.reports.attempt(|| {
            source.report(&stored.offsets);
            source.report_error().map_or(Ok(()), Err)
        })
    }

    /// Keeps events from expiring by a time that is later than `clock_us`, if this import adds events.
    fn store_clock(&mut self, runtime: &Runtime, clock_us: i64) -> Result<(), ImportError> {
        let Import { config, router, .. } = &*self.import;
        if config.target().takes_events() {
            let calls = system::call_each(router, |_| ImportClockSet { name: config.name.clone(), clock_us });
            runtime.block_on(calls)?.into_iter().collect::<Result<(), _>>()?;
        }

        self.import.clocks.record_progress(&config.name, clock::wall_us());
        self.stored_clock_us = Some(clock_us);
        Ok(())
    }

    fn publish_progress(&self, stored: &StoredImport) {
        let partition = |&PartitionOffset { partition, next_offset, .. }| {
            let end = self.ends.offsets.iter().find(|end| end.partition == partition);
            // The end of a truncated partition says nothing about the records that remain.
            let end = end.filter(|end| self.fatal.is_none() || end.next_offset >= next_offset);
            ImportPartitionStatus { partition, next_offset, end_offset: end.map(|end| end.next_offset) }
        };
        let partitions = Vec::from_iter(stored.offsets.iter().map(partition));
        let lag_records = partitions.iter().map(ImportPartitionStatus::lag_records).sum::<Option<u64>>();

        // Without a reader, the ends may be outdated, so only the clock shows how long the import has stood.
        let clock_us = self.import.progress.clock_us.load(Relaxed);
        let age_seconds = (clock::wall_us() - clock_us).max(0) as u64 / 1_000_000;

        let mut status = self.import.status.lock();
        status.lag_records = lag_records.filter(|_| !partitions.is_empty());
        status.lag_seconds = (clock_us != UNKNOWN_US).then_some(age_seconds);
        status.partitions = partitions;
    }

    /// Publishes the state, and reports it to the supervisor.
    fn set_state(&self, state: ImportState, error: Option<String>) {
        // The status belongs to the controller of the next leader epoch by now.
        if self.stop.is_stopped() {
            return;
        }

        let import = &self.import.config.name;
        let wait = self.import.clocks.describe_wait(import, &self.import.router.registry());
        let error = match (error, wait.filter(|_| state != ImportState::Running)) {
            (Some(error), Some(wait)) => Some(format!("{error} ({wait})")),
            (error, wait) => error.or(wait),
        };

        let mut status = self.import.status.lock();
        let reason = error.as_deref().unwrap_or_default();
        match state {
            ImportState::Stopped => self.work.stopped(reason),
            ImportState::Waiting => _ = self.work.failed(reason),
            ImportState::Running if self.ends.error.is_some() => _ = self.work.failed(reason),
            ImportState::Starting | ImportState::Running | ImportState::Paused => self.work.succeeded(),
        }

        let is_running = state == ImportState::Running && self.ends.error.is_none();
        self.import.progress.is_running.store(is_running, Relaxed);
        status.state = state;
        status.error = error;
    }
}
