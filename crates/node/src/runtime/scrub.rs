//! The scrub thread, which verifies files in the background and tracks all known corruption.
//!
//! Reads, compactions, transfers and the scrub itself report corrupt files to [`tollgate_lsm::DataFiles`].
//! This thread publishes them to the status board and to consensus. A cluster member then gives up leadership
//! and repairs itself (see `peers/transport/repair.rs`).

use super::{
    replication::Replication,
    snapshot_files::SnapshotDirectory,
    snapshot_thread::{Request, SnapshotSource},
    status_board::StatusBoard,
    thread::spawn,
};
use crossbeam::channel::Sender;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufReader, Read},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;
use tollgate_cluster::{
    consensus::Integrity,
    log::{self, LogFile},
    snapshot,
};
use tollgate_config::Config;
use tollgate_disk::{DataFile, DiskFile, data_file_name};
use tollgate_engine::call::PartitionId;
use tollgate_lsm::is_corruption;
use tollgate_sys::{clock, stop::StopSignal};

const PUBLISH_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between checks of whether an operator has restored a corrupt file.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

const READ_BYTES: usize = 256 << 10;

/// Time to wait for the log thread before a segment is left to the next pass.
const BORROW_TIMEOUT: Duration = Duration::from_secs(2);

/// The integrity of a node's data. Counters are totals since startup.
#[derive(Clone, Debug, Default, Serialize, utoipa::ToSchema)]
pub struct ScrubStatus {
    /// A description of the known corruption and its remedy.
    pub corruption: Option<String>,
    /// The number of partitions that have a corrupt data file or cannot apply the log.
    pub corrupt_partitions: u64,
    pub scrubbed_bytes: u64,
    /// The number of times that a partition was repaired from another node.
    pub repairs: u64,
}

/// The known corruption of a node.
#[derive(Debug, Default)]
pub struct ScrubState {
    pub status: ScrubStatus,
    /// The corrupt files that are in use, by partition and ID.
    files: BTreeMap<(PartitionId, u64), DataFile>,
    /// The newest corrupt segment of the WAL.
    pub(super) log_segment: Option<u64>,
}

impl ScrubState {
    /// Returns the partitions that have a corrupt data file.
    pub(crate) fn partitions(&self) -> BTreeSet<PartitionId> {
        self.files.keys().map(|&(partition, _)| partition).collect()
    }

    pub(super) fn record_repair(&mut self, id: PartitionId) {
        self.files.retain(|&(partition, _), _| partition != id);
        self.status.repairs += 1;
    }
}

/// Starts the thread, which runs until `stop` is signaled.
pub(super) fn start(
    source: &SnapshotSource,
    snapshots: SnapshotDirectory,
    snapshot_requests: Sender<Request>,
    stop: Arc<StopSignal>,
) -> anyhow::Result<JoinHandle<()>> {
    let mut scrubber = Scrubber {
        config: source.config.clone(),
        board: source.board.clone(),
        replication: source.replication.clone(),
        snapshots,
        snapshot_requests,
        stop,
        rechecked: clock::now(),
    };

    // Consensus must know the outcome of recovery before this node contacts its peers.
    scrubber.publish();
    spawn("scrub", move || {
        while scrubber.run_pass().is_ok() {}
        Ok(())
    })
}

#[derive(Debug, thiserror::Error)]
#[error("the node is shutting down")]
struct Stopped;

struct Scrubber {
    config: Arc<Config>,
    board: Arc<StatusBoard>,
    replication: Replication,
    snapshots: SnapshotDirectory,
    snapshot_requests: Sender<Request>,
    stop: Arc<StopSignal>,
    rechecked: Instant,
}

impl Scrubber {
    /// Pauses, and then verifies the WAL, each current data file and each partition's latest snapshot.
    fn run_pass(&mut self) -> Result<(), Stopped> {
        self.wait(Duration::from_millis(self.config.snapshot.scrub_pause_ms).max(PUBLISH_INTERVAL))?;
        if self.config.snapshot.scrub_bytes_per_second == 0 {
            return Ok(());
        }

        let stats = self.board.log.lock().stats;
        for number in (stats.first_segment..).take(stats.segments) {
            self.verify_segment(number);
            self.wait(Duration::ZERO)?;
        }

        // With a random start, a node that restarts often still reaches every file.
        let tier = self.snapshots.tier.clone();
        let mut files = tier.current_files();
        let start = clock::entropy() as usize % files.len().max(1);
        files.rotate_left(start);

        for (partition, file) in files {
            if tier.files.is_leased(file.id) {
                // Corruption is reported, and any other failure is left to the next pass.
                let _ = tier.verify(partition, file);
                self.spend(file.bytes)?;
            }
        }

        for partition in 0..self.config.partitions {
            if let Err(error) = self.verify_snapshot(partition)
                && is_corruption(&error)
            {
                tracing::error!(partition, "replacing a corrupt snapshot; check the disk: {error}");
                let _ = self.snapshot_requests.send(Request::TakeOne(partition, oneshot::channel().0));
            }
        }

        Ok(())
    }

    /// Verifies a WAL segment. The snapshot thread truncates the WAL past a corrupt one.
    fn verify_segment(&mut self, number: u64) {
        let Some(segment) = self.segment(number) else { return };
        let reader = PacedReader { scrubber: self, file: segment.file.clone(), offset: 0 };
        let outcome = segment.verify(&mut BufReader::with_capacity(READ_BYTES, reader.take(segment.bytes)));

        // The segment is not pinned, so its file may have been recycled meanwhile.
        if outcome.is_err_and(|error| is_corruption(&error)) && self.segment(number).is_some() {
            let mut state = self.board.scrub.lock();
            state.log_segment = state.log_segment.max(Some(number));
        }
    }

    fn segment(&self, number: u64) -> Option<LogFile> {
        let files = self.replication.borrow_log(BORROW_TIMEOUT)?;
        files.segments.into_iter().find(|segment| segment.number == number)
    }

    /// Verifies a snapshot file and its manifest. Both can be written again from memory.
    fn verify_snapshot(&mut self, partition: PartitionId) -> io::Result<()> {
        let SnapshotDirectory { disk, path, tier, .. } = self.snapshots.clone();
        let Ok(name) = self.snapshots.newest_name(partition) else { return Ok(()) };
        let Ok(file) = disk.open(&path.join(&name)) else { return Ok(()) };

        // The manifest is removed as soon as another snapshot replaces this one.
        if let Some(&manifest) = snapshot::read_header(&*file)?.files.last()
            && let Err(error) = tier.verify(partition.into(), manifest)
            && tier.files_of(&name).is_ok_and(|files| files.contains(&manifest))
        {
            return Err(error);
        }

        let reader = PacedReader { scrubber: self, file, offset: 0 };
        let checked = snapshot::check(&mut BufReader::with_capacity(READ_BYTES, reader))?;
        checked
            .map(drop)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{name}: {error}")))
    }

    /// Counts verified bytes, and waits as long as the rate limit requires.
    fn spend(&mut self, bytes: u64) -> Result<(), Stopped> {
        self.board.scrub.lock().status.scrubbed_bytes += bytes;
        self.wait(Duration::from_secs_f64(bytes as f64 / self.config.snapshot.scrub_bytes_per_second as f64))
    }

    /// Waits, and meanwhile publishes the corruption that any thread finds.
    fn wait(&mut self, duration: Duration) -> Result<(), Stopped> {
        let started = clock::now();
        loop {
            if self.rechecked.elapsed() >= RECHECK_INTERVAL {
                self.forget_restored_files();
                self.rechecked = clock::now();
            }

            self.publish();
            let remaining = duration.saturating_sub(started.elapsed());
            if self.stop.wait_until(clock::now() + remaining.min(PUBLISH_INTERVAL)) {
                return Err(Stopped);
            }
            if remaining <= PUBLISH_INTERVAL {
                return Ok(());
            }
        }
    }

    fn forget_restored_files(&self) {
        let files = self.board.scrub.lock().files.clone();
        for ((partition, id), file) in files {
            // Stopping at the first failure bounds the I/O.
            if self.snapshots.tier.verify(partition.into(), file).is_err() {
                break;
            }
            self.board.scrub.lock().files.remove(&(partition, id));
        }
    }

    fn publish(&self) {
        let tier = &self.snapshots.tier;
        let failed = self.board.failed_partitions();
        let first_segment = self.board.log.lock().stats.first_segment;

        let reported = tier.files.take_corrupt();
        if !reported.is_empty() {
            for (partition, file) in tier.current_files().into_iter().filter(|file| reported.contains(file)) {
                let partition = partition as PartitionId;
                let is_new = self.board.scrub.lock().files.insert((partition, file.id), file).is_none();
                if is_new {
                    self.snapshot_if_irreplaceable(partition, file);
                }
            }
        }

        // A file no longer matters once it has expired or been replaced.
        let mut state = self.board.scrub.lock();
        state.files.retain(|_, file| tier.files.is_leased(file.id));
        state.log_segment.take_if(|number| *number < first_segment);

        let mut problems = Vec::new();
        let mut integrity = Integrity::Intact;
        if let Some((&(partition, id), &file)) = state.files.first_key_value() {
            let name = data_file_name(partition.into(), id);
            let age = tier.engine.last_time(file).and_then(describe_age).unwrap_or_default();
            problems.push(format!("data file {name}{age} is corrupt or missing"));
            integrity = Integrity::Corrupt;
        }
        if let Some(partition) = failed.first() {
            problems.push(format!(
                "partition {partition} cannot apply the log, because its files are unreadable"
            ));
            integrity = Integrity::Failed;
        }

        let text = (!problems.is_empty()).then(|| format!("{}; {}", problems.join(", and "), self.remedy()));
        let text = text.or_else(|| {
            let name = log::segment_file_name(state.log_segment?);
            Some(format!(
                "log segment {name} is corrupt, and is being replaced by a snapshot; check the disk"
            ))
        });

        state.status.corrupt_partitions = state.partitions().union(&failed).count() as u64;
        if state.status.corruption == text {
            return;
        }
        state.status.corruption.clone_from(&text);
        drop(state);

        match &text {
            Some(text) => tracing::error!("{text}"),
            None => tracing::info!("this node's data is intact again"),
        }
        self.replication.change(|consensus| {
            consensus.set_warning("corruption", text.as_deref());
            consensus.set_integrity(integrity);
        });
    }

    /// Takes a snapshot on a standalone node, because recovery could not replay the logged changes to rows in
    /// a corrupt file. Does nothing while recovery can avoid the file by using the previous snapshot.
    fn snapshot_if_irreplaceable(&self, partition: PartitionId, file: DataFile) {
        let previous_files = || {
            let (group, index) = snapshot::parse_file_name(&self.snapshots.newest_name(partition).ok()?)?;
            self.snapshots.files_below(group, index).ok()
        };

        if !self.config.cluster.is_enabled() && previous_files().is_some_and(|files| files.contains(&file)) {
            let _ = self.snapshot_requests.send(Request::TakeOne(partition, oneshot::channel().0));
        }
    }

    fn remedy(&self) -> &'static str {
        if self.config.cluster.is_enabled() {
            "this node repairs itself from another member. Check the disk, and restore a backup if no member \
             has an intact copy"
        } else {
            "calls that need the file fail, which can include most decisions if it holds event IDs. Check the \
             disk, and restore a backup with `tollgate restore`. To go on without the rows instead, drop any \
             materialized views of their table and shorten its TTL until they have expired (see \
             docs/concepts/storage-tiers.md)"
        }
    }
}

/// Describes the TTL at which a file expires. Returns `None` unless `last_time` is a past timestamp.
fn describe_age(last_time: i64) -> Option<String> {
    /// A time in 2001. Smaller values come from integer columns in other units.
    const TIMESTAMP_MIN_US: i64 = 1_000_000_000_000_000;
    const HOUR_US: i64 = 3_600_000_000;

    let hours = clock::wall_us().saturating_sub(last_time) / HOUR_US;
    (last_time >= TIMESTAMP_MIN_US && hours > 0).then(|| format!(", whose rows are over {hours} h old,"))
}

/// A sequential reader that observes the scrub's rate limit.
struct PacedReader<'a> {
    scrubber: &'a mut Scrubber,
    file: Arc<dyn DiskFile>,
    offset: u64,
}

impl Read for PacedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.len()?.saturating_sub(self.offset).min(buffer.len() as u64);
        self.file.read_at(self.offset, &mut buffer[..bytes as usize])?;
        self.offset += bytes;

        self.scrubber.spend(bytes).map_err(io::Error::other)?;
        Ok(bytes as usize)
    }
}
