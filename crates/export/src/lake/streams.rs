//! The thread that exports streams and the journal to Parquet. It claims, writes and confirms one
//! [batch](tollgate_procedures::builtin::lake) at a time. After any failure, it starts over from the
//! replicated state.

use super::{
    files::{BatchFiles, Position},
    lease,
    progress::{Backlog, next_ranges},
    store::FileStore,
};
use crate::{calls::Caller, stats::PartitionExportStats};
use anyhow::{Result, ensure};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tollgate_analysis::{Progress, journal::History};
use tollgate_config::export::ExportConfig;
use tollgate_engine::call::PartitionId;
use tollgate_node::background::Backoff;
use tollgate_node::{calls::stream_read::SliceRange, runtime::executors::READ_SNAPSHOT_TIMEOUT};
use tollgate_procedures::{
    Abort,
    builtin::{
        exports::ExportList,
        lake::{Batch, Content, LakeClaim, LakeConfirm, LakeFollow, LakeStart, LakeState, LakeTakeOver},
    },
};
use tollgate_rules::runtime::journal::{Entry, Kind};
use tollgate_schema::catalog::JOURNAL_STREAM;
use tollgate_storage::{StreamSlice, tier::DiskError};
use tollgate_sys::{clock, stop::StopSignal};

/// Maximum polling interval, which bounds the delay before a full file is written.
const POLL_INTERVAL_MS: u64 = 1_000;

/// The size of the sample from which the size of a backlog is estimated.
const SAMPLE_BYTES: usize = 16 << 10;
const SLICE_BYTES: usize = 4 << 20;

/// The worker for the streams and packs of one Parquet export.
pub(crate) struct StreamExport {
    export: ExportConfig,
    caller: Caller,
    start: LakeStart,
    /// The statistics of each partition, by stream.
    streams: BTreeMap<String, Vec<Arc<PartitionExportStats>>>,
}

/// The data that is discarded after a failure. Reopening the store picks up corrected credentials.
struct Session {
    store: FileStore,
    state: LakeState,
    subjects: Vec<String>,
    /// The first unexported offset by stream and partition, once the export has written a row there.
    positions: BTreeMap<(String, PartitionId), u64>,
    /// The time at which the lease must be renewed.
    renewal_us: i64,
}

impl StreamExport {
    pub(crate) fn new(
        export: ExportConfig,
        caller: Caller,
        start: LakeStart,
        stats: &[Arc<PartitionExportStats>],
    ) -> StreamExport {
        let mut streams = BTreeMap::<_, Vec<_>>::new();
        for stats in stats {
            streams.entry(stats.stream_name.clone()).or_default().push(stats.clone());
        }
        StreamExport { export, caller, start, streams }
    }

    /// Runs the export until it is stopped. Unexported rows remain in the streams for the next leader.
    pub(crate) fn run(self, stop: &Arc<StopSignal>) {
        let mut session = None;
        let mut backoff = Backoff::default();
        while !stop.is_stopped() {
            let outcome = DiskError::catch(|| self.advance(&mut session, stop));
            let wait = match outcome.unwrap_or_else(|error| Err(error.into())) {
                Ok(has_written) => {
                    backoff.succeeded();
                    Duration::from_millis(if has_written {
                        0
                    } else {
                        self.export.every_ms.min(POLL_INTERVAL_MS)
                    })
                }
                Err(_) if stop.is_stopped() => return,
                Err(error) => {
                    for stats in self.streams.values().flatten() {
                        stats.record_error(&super::describe(&error));
                    }
                    backoff.failed()
                }
            };

            stop.wait_until(clock::now() + wait);
        }
    }

    /// Writes the batches that are due, and returns whether there were any.
    fn advance(&self, slot: &mut Option<Session>, stop: &Arc<StopSignal>) -> Result<bool> {
        // A deployment can add policies, lists and entity tables.
        let subjects = super::subjects(&self.export, &self.caller.node.router.registry());
        let mut session = match slot.take().filter(|session| session.subjects == subjects) {
            Some(session) => session,
            None => self.open(subjects, stop)?,
        };

        let last_batch = session.state.last_batch;
        self.renew_lease(&mut session)?;
        self.finish_batch(&mut session, stop)?;
        if session.state.owes_restore {
            let content = Content::Restore(session.state.undone.clone());
            self.export_batch(&mut session, content, stop)?;
        }

        // History takes turns with new rows, so that their backlog stays short.
        let followed = session.state.subjects.values().filter(|subject| subject.is_followed());
        if let Some(&partition) = followed.filter_map(|subject| subject.pending.first()).min() {
            self.export_batch(&mut session, Content::History(partition), stop)?;
        }
        if let Some(content) = self.poll(&session)? {
            self.export_batch(&mut session, content, stop)?;
        }

        Ok(slot.insert(session).state.last_batch != last_batch)
    }

    fn open(&self, subjects: Vec<String>, stop: &Arc<StopSignal>) -> Result<Session> {
        let node = &self.caller.node;
        let export = self.export.name.clone();
        let source = format!("{:016x}-{export}", node.cluster_id);
        self.caller.call_all(&self.start)?;
        let destination = self.export.to.iter().map(ToString::to_string).collect();
        let follow = LakeFollow { export, source, epoch: node.epoch, destination, subjects };
        let state = self.caller.call_all(&follow)?;

        let mut positions = BTreeMap::new();
        for partition in 0..node.executors.partitions() {
            let all = self.caller.call(partition, &ExportList {})?.into_iter();
            let own = all.filter(|position| position.export == follow.export);
            positions.extend(own.map(|position| ((position.stream, partition), position.next_offset as u64)));
        }

        for stats in self.streams.values().flatten() {
            let position = positions.get(&(stats.stream_name.clone(), stats.partition));
            stats.acknowledged.fetch_max(position.copied().unwrap_or(0), Relaxed);
        }

        let cell = node.router.ring().cell().map(|cell| cell.name.as_str());
        let store = FileStore::open(&self.export, "streams", cell, stop)?;
        Ok(Session { store, state, subjects: follow.subjects, positions, renewal_us: 0 })
    }

    /// Renews the lease if that is due. If another copy has held it, undoes the batches of that copy.
    fn renew_lease(&self, session: &mut Session) -> Result<()> {
        let now_us = clock::wall_us();
        if now_us < session.renewal_us {
            return Ok(());
        }

        let sources = lease::lost_sources(&session.store, &session.state, now_us)?;
        if !sources.is_empty() {
            let export = self.export.name.clone();
            tracing::warn!(export, "taking over the destination from another copy of this database");
            session.state = self.caller.call(0, &LakeTakeOver { export, sources })?;
        }

        session.renewal_us = lease::renew(&session.store, &session.state, self.export.every_us(), now_us)?;
        Ok(())
    }

    /// Returns the offsets of the next batch, if any stream is due.
    fn poll(&self, session: &Session) -> Result<Option<Content>> {
        let mut due = BTreeMap::new();
        for (name, partitions) in &self.streams {
            let mut backlogs = Vec::new();
            for stats in partitions {
                let position = session.positions.get(&(name.clone(), stats.partition)).copied();
                let slice = self.read(stats, position.unwrap_or(0), SAMPLE_BYTES)?;
                let (first, end) = slice.bounds();
                let bytes: usize = slice.rows().map(|(_, _, row)| 8 + row.fixed.len() + row.tail.len()).sum();

                // Rows that were trimmed before the export's first file do not count as lost.
                let from = position.unwrap_or(first);
                stats.acknowledged.fetch_max(from, Relaxed);
                stats.mark_running();
                backlogs.push(Backlog {
                    offsets: from..end.max(from),
                    first,
                    oldest_us: slice.rows().next().map(|(_, time_us, _)| time_us),
                    row_bytes: (bytes / slice.rows().len().max(1)) as u64,
                });
            }

            let cutoff_us = clock::wall_us() - self.export.every_us();
            due.extend(
                next_ranges(&backlogs, cutoff_us, self.export.file_bytes).map(|it| (name.clone(), it)),
            );
        }

        Ok((!due.is_empty()).then_some(Content::Streams(due)))
    }

    fn export_batch(&self, session: &mut Session, content: Content, stop: &StopSignal) -> Result<()> {
        // A takeover fails this claim, whose content may then be outdated.
        let export = self.export.name.clone();
        let claim = LakeClaim { export, last_batch: session.state.last_batch, content };
        self.renew_lease(session)?;
        session.state = self.caller.call(0, &claim)?;

        let is_granted = session.state.open.as_ref().is_some_and(|batch| batch.content == claim.content);
        ensure!(is_granted, "another leader has advanced the export");
        self.finish_batch(session, stop)
    }

    /// Writes and confirms the open batch, if there is one.
    fn finish_batch(&self, session: &mut Session, stop: &StopSignal) -> Result<()> {
        let Some(batch) = session.state.open.take() else { return Ok(()) };
        let registry = self.caller.node.router.registry();
        let mut files = BatchFiles::new(&session.store, &batch, &self.caller, &registry);

        // The statistics of each partition, with its number of written rows and its range.
        let mut written = Vec::new();
        match &batch.content {
            Content::Restore(undone) => files.write_restore(undone)?,
            Content::History(partition) => self.write_history(&mut files, &batch, *partition, stop)?,
            Content::Streams(streams) => {
                for (name, ranges) in streams {
                    let Some(partitions) = self.streams.get(name) else { continue };
                    for (stats, &range) in partitions.iter().zip(ranges).filter(|(_, (from, to))| from < to) {
                        written.push((stats, self.write_rows(&mut files, &batch, stats, range)?, range));
                    }
                }
            }
        }

        let paths = files.publish()?;
        let confirm = LakeConfirm { export: self.export.name.clone(), batch: batch.id };
        let last_batch = session.state.last_batch;
        session.state = self.caller.call_all(&confirm)?;
        ensure!(session.state.last_batch == last_batch, "another leader has advanced the export");

        let subjects = batch.subjects.keys().filter_map(|name| registry.catalog().find(name));
        if paths.iter().any(|(dataset, _)| !self.streams.contains_key(&dataset.to_uppercase())) {
            subjects.for_each(|table| self.caller.audit_read(table));
        }

        for (dataset, path) in paths {
            let stream = self.streams.get(&dataset.to_uppercase());
            if let Some(partitions) = stream.or(self.streams.get(JOURNAL_STREAM)) {
                partitions[0].record_file(&path.to_string(), 0);
            }
        }

        for (stats, rows, (from, to)) in written {
            session.positions.insert((stats.stream_name.clone(), stats.partition), to);
            stats.record_delivered(rows);
            if rows < to - from {
                stats.record_lost(to - from - rows, to);
            }
            stats.acknowledged.store(to, Relaxed);
        }

        Ok(())
    }

    fn read(&self, stats: &PartitionExportStats, from: u64, bytes: usize) -> Result<StreamSlice> {
        let PartitionExportStats { stream, partition, .. } = *stats;
        let slice = self.caller.rows(SliceRange { stream, partition, from, bytes })?.wait(&self.caller)?;

        let (first, end) = slice.bounds();
        stats.first.store(first, Relaxed);
        stats.end.store(end, Relaxed);
        Ok(slice)
    }

    /// Writes the claimed rows that have not been trimmed, and returns their number.
    fn write_rows(
        &self,
        files: &mut BatchFiles<'_>,
        batch: &Batch,
        stats: &PartitionExportStats,
        (mut next, to): (u64, u64),
    ) -> Result<u64> {
        let partition = stats.partition;
        let stream = files.catalog().table(stats.stream);
        let mut count = 0;
        while next < to {
            let slice = self.read(stats, next, SLICE_BYTES)?;
            let (first, end) = slice.bounds();
            ensure!(to <= end, "the claim ends at offset {to}, beyond the committed end offset {end}");
            ensure!(slice.has_layout(&stream.layout), "{} has gained columns", stream.name);

            let rows = || slice.rows().take_while(|(offset, ..)| *offset < to);
            let length = rows().count() as u64;
            next = next.max(first) + length;
            count += length;
            if stream.name != JOURNAL_STREAM {
                files.push_rows(stream, partition, rows())?;
                continue;
            }

            for (offset, time_us, row) in rows() {
                let entry = Entry::read(stream, row);
                let is_wanted = match batch.subjects.get(&entry.subject) {
                    Some(_) if entry.kind == Kind::Erasure => true,
                    Some(subject) => !(subject.from_us..subject.to_us).contains(&time_us),
                    None => self.streams.contains_key(&entry.subject),
                };
                if is_wanted && !files.push_entry(entry, Position { partition, offset, time_us })? {
                    count -= 1;
                }
            }
        }

        Ok(count)
    }

    fn write_history(
        &self,
        files: &mut BatchFiles<'_>,
        batch: &Batch,
        partition: PartitionId,
        stop: &StopSignal,
    ) -> Result<()> {
        let snapshot = self.caller.node.executors.freeze_one(partition, READ_SNAPSHOT_TIMEOUT)?;
        let history = History::new(&snapshot.rows, partition, clock::wall_us());
        let registry = self.caller.node.router.registry();
        let mut offset = 0;
        let mut sink = |entry, time_us| {
            offset += 1;
            let pushed = files.push_entry(entry, Position { partition, offset, time_us });
            pushed.map(drop).map_err(|error| Abort::user(super::describe(&error)))
        };

        for (name, subject) in &batch.subjects {
            if subject.is_followed() && subject.pending.contains(&partition) {
                let times = subject.from_us..subject.to_us;
                history.read(name, &times, registry.policies(), &mut Stoppable(stop), &mut sink)?;
            }
        }

        Ok(())
    }
}

/// A progress observer that cancels the work when the export is stopped.
struct Stoppable<'s>(&'s StopSignal);

impl Progress for Stoppable<'_> {
    fn begin(&mut self, _: &'static str, _: Option<u64>) {}

    fn advance(&mut self, _: u64) -> Result<(), Abort> {
        if self.0.is_stopped() { Err(Abort::user("the export is stopping")) } else { Ok(()) }
    }
}
