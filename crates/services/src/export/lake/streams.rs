//! The thread that writes the streams of an export: it takes the steps that [`StreamProgress`] asks for, one
//! file of one partition after the other. Never knows: why they are in that order.

use super::{
    layout::{OFFSET_COLUMN, PARTITION_COLUMN, StreamFiles, TIME_COLUMN},
    progress::{Step, StreamProgress, next_file},
    store::FileStore,
};
use crate::export::{calls::Caller, retry::Backoff, stats::PartitionExportStats};
use anyhow::Result;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tollgate_config::export::ExportConfig;
use tollgate_formats::columnar::{ColumnarFormat, ColumnarWriter, Field, FieldType, StoredColumns};
use tollgate_node::calls::stream_read::SliceRange;
use tollgate_procedures::builtin::exports::{ExportClaim, ExportKeep, FileClaim};
use tollgate_schema::value::Value;
use tollgate_storage::StreamSlice;
use tollgate_sys::{clock, stop::StopSignal};

/// A file that is full waits no longer.
const LOOK_EVERY_MS: u64 = 1_000;

/// All partitions of an export's streams.
pub(crate) struct StreamExport {
    export: ExportConfig,
    caller: Caller,
    partitions: Vec<PartitionFiles>,
}

/// One partition of a stream on its way.
struct PartitionFiles {
    facts: Arc<PartitionExportStats>,
    files: StreamFiles,
    /// `None`: it has stopped for good.
    progress: Option<StreamProgress>,
}

impl StreamExport {
    pub(crate) fn new(
        export: ExportConfig,
        caller: Caller,
        facts: &[Arc<PartitionExportStats>],
    ) -> StreamExport {
        let partition = |facts: &Arc<PartitionExportStats>| PartitionFiles {
            facts: facts.clone(),
            files: StreamFiles::new(&facts.stream_name, caller.node.cluster_start_ms, facts.partition),
            progress: Some(StreamProgress::new()),
        };
        StreamExport { partitions: facts.iter().map(partition).collect(), export, caller }
    }

    /// Until told to stop. Rows that are in no file by then wait in their stream for the next leader.
    pub(crate) fn run(mut self, stop: &StopSignal) {
        let (mut store, mut backoff) = (None, Backoff::default());
        while !stop.is_stopped() {
            let (mut has_written, mut has_failed) = (false, false);
            for partition in self.partitions.iter_mut().take_while(|_| !stop.is_stopped()) {
                match partition.advance(&self.export, &self.caller, &mut store) {
                    Ok(is_written) => has_written |= is_written,
                    Err(error) => {
                        partition.facts.waits(&format!("{error:#}"));
                        partition.progress = Some(StreamProgress::new());
                        (store, has_failed) = (None, true);
                    }
                }
            }
            if !has_failed {
                backoff.succeeded();
            }
            let wait_ms = match (has_written, has_failed) {
                (true, _) => 0,
                (false, true) => backoff.failed(),
                (false, false) => self.export.every_ms.min(LOOK_EVERY_MS),
            };
            stop.wait_until(clock::now() + Duration::from_millis(wait_ms));
        }
    }
}

impl PartitionFiles {
    /// Takes steps until a file is done, or none is due. Whether one is done.
    fn advance(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        store: &mut Option<FileStore>,
    ) -> Result<bool> {
        let Some(mut progress) = self.progress.take() else { return Ok(false) };
        let PartitionExportStats { partition, stream_name, .. } = &*self.facts;
        let is_written = loop {
            match progress.step().clone() {
                Step::Claim(wanted) => {
                    let (export, stream) = (export.name.clone(), stream_name.clone());
                    let in_force = caller.call(*partition, &ExportClaim { export, stream, wanted })?;
                    self.note_position(in_force.from as u64);
                    progress.on_claim(in_force);
                }
                Step::Look(position) => {
                    opened(store, export)?;
                    let slice = self.read(export, caller, position)?;
                    self.facts.runs();
                    let rows = slice.rows().map(|(offset, time_us, _)| (offset, time_us));
                    match next_file(rows, slice.bounds().1, clock::wall_us(), export.every_us()) {
                        Some(wanted) => progress.on_rows(wanted),
                        None => break false,
                    }
                }
                Step::Inspect(claim) => {
                    let path = self.files.path(&claim);
                    let names = opened(store, export)?.names(&path.folder)?;
                    let other = names.iter().find(|name| !export.reset && self.files.overlaps(name, &claim));
                    if let Some(other) = other {
                        self.facts.stops(&format!(
                            "{}/{other} has offsets that {} would have, too, as after a restore or under a new \
                             name: move the files from that one on away and restart, or take both by `reset = true`",
                            path.folder, path.name
                        ));
                        return Ok(false);
                    }
                    progress.on_success();
                }
                Step::Write(claim) => {
                    self.write(export, caller, opened(store, export)?, &claim)?;
                    progress.on_success();
                }
                Step::Confirm(FileClaim { to, .. }) => {
                    let (export, stream) = (export.name.clone(), stream_name.clone());
                    caller.call(*partition, &ExportKeep { export, stream, next_offset: to })?;
                    self.facts.acknowledged.store(to as u64, Relaxed);
                    progress.on_success();
                    break true;
                }
            }
        };
        self.progress = Some(progress);
        Ok(is_written)
    }

    /// A position jumps only over rows that were trimmed before they were claimed. Those that were gone
    /// before an export's first file were never its rows.
    fn note_position(&self, position: u64) {
        let known = self.facts.acknowledged.fetch_max(position, Relaxed);
        if known > 0 && known < position && position <= self.facts.first.load(Relaxed) {
            self.facts.loses(position - known, position);
        }
    }

    /// The rows from an offset on, as many as a file takes.
    fn read(&self, export: &ExportConfig, caller: &Caller, from: u64) -> Result<StreamSlice> {
        let PartitionExportStats { stream, partition, .. } = *self.facts;
        let bytes = export.file_bytes as usize;
        let slice = caller.rows(SliceRange { stream, partition, from, bytes })?.wait(caller)?;
        let (first, end) = slice.bounds();
        self.facts.first.store(first, Relaxed);
        self.facts.end.store(end, Relaxed);
        if from == 0 {
            self.facts.acknowledged.fetch_max(first, Relaxed);
        }
        Ok(slice)
    }

    /// Writes those rows of a claim that the stream still has.
    fn write(
        &self,
        export: &ExportConfig,
        caller: &Caller,
        store: &FileStore,
        claim: &FileClaim,
    ) -> Result<()> {
        let registry = caller.node.router.registry();
        let columns = StoredColumns::of(registry.catalog().table(self.facts.stream));
        let fields = columns.fields().chain([
            Field::new(PARTITION_COLUMN, FieldType::Integer),
            Field::new(OFFSET_COLUMN, FieldType::BigInt),
            Field::new(TIME_COLUMN, FieldType::Timestamp),
        ]);
        let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields, Vec::new())?;
        let (mut next, to, mut rows) = (claim.from as u64, claim.to as u64, 0);
        while next < to {
            let slice = self.read(export, caller, next)?;
            let (first, end) = slice.bounds();
            anyhow::ensure!(
                to <= end,
                "rows up to {to} are claimed, but only those up to {end} are committed"
            );
            next = next.max(first);
            for (offset, time_us, row) in slice.rows().take_while(|(offset, ..)| *offset < to) {
                let partition = Value::Integer(self.facts.partition.into());
                let more = [partition, Value::BigInt(offset as i64), Value::Timestamp(time_us)];
                writer.push_stored(&columns, row, &more)?;
                (next, rows) = (offset + 1, rows + 1);
            }
        }
        let path = self.files.path(claim);
        let is_new = match rows {
            0 => !store.names(&path.folder)?.contains(&path.name),
            _ => store.create(&path, writer.finish()?)?,
        };
        let lost = (claim.to - claim.from) as u64 - rows;
        if is_new && lost > 0 {
            self.facts.loses(lost, to);
        }
        if rows > 0 {
            self.facts.note_file(&path.to_string(), rows);
        }
        Ok(())
    }
}

/// The store is opened anew after an error: its credentials or its directory may be there by then.
fn opened<'a>(store: &'a mut Option<FileStore>, export: &ExportConfig) -> Result<&'a FileStore> {
    match store {
        Some(store) => Ok(store),
        None => Ok(store.insert(FileStore::open(export, "streams")?)),
    }
}
