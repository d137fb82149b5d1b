//! The thread that exports streams to Parquet. It executes the steps of [`StreamProgress`], visiting the
//! partitions round-robin and writing one file at a time.

use super::{
    layout::{OFFSET_COLUMN, PARTITION_COLUMN, StreamFiles, TIME_COLUMN},
    progress::{Step, StreamProgress, next_file},
    store::FileStore,
};
use crate::{calls::Caller, retry::Backoff, stats::PartitionExportStats};
use anyhow::Result;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tollgate_config::export::ExportConfig;
use tollgate_formats::columnar::{ColumnarFormat, ColumnarWriter, Field, FieldType, StoredColumns};
use tollgate_node::calls::stream_read::SliceRange;
use tollgate_procedures::builtin::exports::{ExportClaim, ExportCommit, FileClaim};
use tollgate_schema::{timestamp::MICROS_PER_DAY, value::Value};
use tollgate_storage::StreamSlice;
use tollgate_sys::{clock, stop::StopSignal};

/// Maximum polling interval, which bounds the delay before a full file is written.
const POLL_INTERVAL_MS: u64 = 1_000;

/// The worker for all stream partitions of one Parquet export.
pub(crate) struct StreamExport {
    export: ExportConfig,
    caller: Caller,
    partitions: Vec<PartitionFiles>,
}

/// The export state of one stream partition.
struct PartitionFiles {
    stats: Arc<PartitionExportStats>,
    files: StreamFiles,
    /// The state machine, or `None` if the partition's export has stopped permanently.
    progress: Option<StreamProgress>,
}

impl StreamExport {
    pub(crate) fn new(
        export: ExportConfig,
        caller: Caller,
        stats: &[Arc<PartitionExportStats>],
    ) -> StreamExport {
        let partition = |stats: &Arc<PartitionExportStats>| PartitionFiles {
            stats: stats.clone(),
            files: StreamFiles::new(&stats.stream_name, caller.node.cluster_id, stats.partition),
            progress: Some(StreamProgress::new()),
        };
        StreamExport { partitions: stats.iter().map(partition).collect(), export, caller }
    }

    /// Runs the export until it is stopped. Unexported rows remain in the stream for the next leader.
    pub(crate) fn run(mut self, stop: &Arc<StopSignal>) {
        let mut store = None;
        let mut backoff = Backoff::default();
        while !stop.is_stopped() {
            let mut has_written = false;
            let mut has_failed = false;
            for partition in self.partitions.iter_mut().take_while(|_| !stop.is_stopped()) {
                match partition.advance(&self.export, &self.caller, &mut store, stop) {
                    Ok(is_written) => has_written |= is_written,
                    Err(_) if stop.is_stopped() => return,
                    Err(error) => {
                        partition.stats.record_error(&super::describe(&error));
                        partition.progress = Some(StreamProgress::new());
                        store = None;
                        has_failed = true;
                    }
                }
            }

            if !has_failed {
                backoff.succeeded();
            }

            let wait_ms = match (has_written, has_failed) {
                (true, _) => 0,
                (false, true) => backoff.failed(),
                (false, false) => self.export.every_ms.min(POLL_INTERVAL_MS),
            };
            stop.wait_until(clock::now() + Duration::from_millis(wait_ms));
        }
    }
}

impl PartitionFiles {
    /// Executes steps until a file is confirmed or none is due. Returns whether a file was confirmed.
    fn advance(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        store: &mut Option<FileStore>,
        stop: &Arc<StopSignal>,
    ) -> Result<bool> {
        let Some(mut progress) = self.progress.take() else { return Ok(false) };
        let PartitionExportStats { partition, stream_name, .. } = &*self.stats;
        let is_written = loop {
            match progress.step().clone() {
                Step::Claim(wanted) => {
                    let call = ExportClaim {
                        export: export.name.clone(),
                        stream: stream_name.clone(),
                        requested: wanted,
                    };
                    let active = caller.call(*partition, &call)?;
                    self.record_position(active.from as u64);
                    progress.on_claim(active);
                }
                Step::Poll(position) => {
                    ensure_open(store, export, caller, stop)?;
                    let slice = self.read(export, caller, position)?;
                    self.stats.mark_running();

                    let rows = slice.rows().map(|(offset, time_us, _)| (offset, time_us));
                    match next_file(rows, slice.bounds().1, clock::wall_us(), export.every_us()) {
                        Some(wanted) => progress.on_rows(self.extend(export, caller, wanted, &slice)?),
                        None => break false,
                    }
                }
                Step::CheckOverlap(claim) => {
                    let path = self.files.path(&claim);
                    let names = ensure_open(store, export, caller, stop)?.names(&path.directory)?;
                    let other = names.iter().find(|name| !export.reset && self.files.overlaps(name, &claim));
                    if let Some(other) = other {
                        self.stats.mark_stopped(&format!(
                            "existing file {}/{other} overlaps the offsets of {}, which can happen after \
                             a restore or after renaming the export; move that file and all later ones \
                             elsewhere and restart, or set `reset = true` to keep both",
                            path.directory, path.name
                        ));
                        return Ok(false);
                    }

                    progress.on_success();
                }
                Step::Write(claim) => {
                    self.write(export, caller, ensure_open(store, export, caller, stop)?, &claim)?;
                    progress.on_success();
                }
                Step::Confirm(FileClaim { to, .. }) => {
                    let export = export.name.clone();
                    let stream = stream_name.clone();
                    caller.call(*partition, &ExportCommit { export, stream, next_offset: to })?;
                    self.stats.acknowledged.store(to as u64, Relaxed);
                    progress.on_success();
                    break true;
                }
            }
        };

        self.progress = Some(progress);
        Ok(is_written)
    }

    /// Extends the claim for `first` to a full file. Rows on disk arrive in slices that are much smaller.
    fn extend(
        &self,
        export: &ExportConfig,
        caller: &Caller,
        mut claim: FileClaim,
        first: &StreamSlice,
    ) -> Result<FileClaim> {
        let day = claim.time_us.div_euclid(MICROS_PER_DAY);
        let mut bytes = first.loaded_bytes();

        while (1..export.file_bytes as usize).contains(&bytes) {
            let slice = self.read(export, caller, claim.to as u64)?;
            let rows = slice.rows().take_while(|(_, time_us, _)| time_us.div_euclid(MICROS_PER_DAY) == day);
            let Some((last, ..)) = rows.last().filter(|_| slice.loaded_bytes() > 0) else { break };

            claim.to = last as i64 + 1;
            bytes += slice.loaded_bytes();
        }

        Ok(claim)
    }

    /// Records the export position. If the position has jumped over rows that were trimmed before being
    /// claimed, those rows are counted as lost, unless they predate the export's first file.
    fn record_position(&self, position: u64) {
        let known = self.stats.acknowledged.fetch_max(position, Relaxed);
        if known > 0 && known < position && position <= self.stats.first.load(Relaxed) {
            self.stats.record_lost(position - known, position);
        }
    }

    /// Reads up to one file's worth of rows, starting at offset `from`.
    fn read(&self, export: &ExportConfig, caller: &Caller, from: u64) -> Result<StreamSlice> {
        let PartitionExportStats { stream, partition, .. } = *self.stats;
        let bytes = export.file_bytes as usize;
        let slice = caller.rows(SliceRange { stream, partition, from, bytes })?.wait(caller)?;

        let (first, end) = slice.bounds();
        self.stats.first.store(first, Relaxed);
        self.stats.end.store(end, Relaxed);
        if from == 0 {
            self.stats.acknowledged.fetch_max(first, Relaxed);
        }

        Ok(slice)
    }

    /// Writes the claimed rows that have not been trimmed from the stream.
    fn write(
        &self,
        export: &ExportConfig,
        caller: &Caller,
        store: &FileStore,
        claim: &FileClaim,
    ) -> Result<()> {
        let registry = caller.node.router.registry();
        let columns = StoredColumns::new(registry.catalog().table(self.stats.stream));
        let fields = columns.fields().chain([
            Field::new(PARTITION_COLUMN, FieldType::Integer),
            Field::new(OFFSET_COLUMN, FieldType::BigInt),
            Field::new(TIME_COLUMN, FieldType::Timestamp),
        ]);

        let path = self.files.path(claim);
        let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields, store.create(&path)?)?;

        let mut next = claim.from as u64;
        let to = claim.to as u64;
        let mut rows = 0;
        while next < to {
            let slice = self.read(export, caller, next)?;
            let (first, end) = slice.bounds();
            anyhow::ensure!(
                to <= end,
                "the claim ends at offset {to}, beyond the committed end offset {end}"
            );
            next = next.max(first);

            for (offset, time_us, row) in slice.rows().take_while(|(offset, ..)| *offset < to) {
                let partition = Value::Integer(self.stats.partition.into());
                let metadata = [partition, Value::BigInt(offset as i64), Value::Timestamp(time_us)];
                writer.push_stored(&columns, row, &metadata)?;
                next = offset + 1;
                rows += 1;
            }
        }

        let is_new = match rows {
            0 => !store.names(&path.directory)?.contains(&path.name),
            _ => writer.finish()?.publish()?,
        };
        let lost = (claim.to - claim.from) as u64 - rows;
        if is_new && lost > 0 {
            self.stats.record_lost(lost, to);
        }
        if rows > 0 {
            self.stats.record_file(&path.to_string(), rows);
        }

        Ok(())
    }
}

/// Returns the store, opening it if necessary. It is reopened after an error to pick up corrected credentials
/// or directories.
fn ensure_open<'a>(
    store: &'a mut Option<FileStore>,
    export: &ExportConfig,
    caller: &Caller,
    stop: &Arc<StopSignal>,
) -> Result<&'a FileStore> {
    let cell = caller.node.router.ring().cell().map(|cell| cell.name.as_str());
    match store {
        Some(store) => Ok(store),
        None => Ok(store.insert(FileStore::open(export, "streams", cell, stop)?)),
    }
}
