//! Appends batches to the write-ahead log in order and reclaims obsolete segments.
//!
//! The writer runs on the log thread and blocks on disk I/O. Any failed write or sync poisons it, because the
//! kernel may have dropped the dirty pages and would report success on a retry.

use super::{
    batch::{GroupAppend, LogBatch},
    checksum,
    copy::{LogFile, LogFiles},
    error::LogError,
    format::{self, PAYLOAD_BYTES_MAX, RecordLocation, SEGMENT_HEADER_BYTES, SegmentHeader},
    index::Location,
    metadata::{GroupState, LogMetadata, SegmentState},
    receipt::ReceiptFile,
    segment::{NewSpare, SparePool, segment_name},
};
use crate::{DatabaseId, LAYOUT_VERSION, planted_bug::PlantedBug};
use std::{path::PathBuf, sync::Arc};
use tollgate_disk::{Disk, DiskFile};

/// The point at which an append is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// After `fdatasync`. The append survives a power loss.
    #[default]
    Sync,
    /// After the write. The append survives a process crash, but a machine crash may lose it. The caller must
    /// call [`LogWriter::sync`] periodically.
    Async,
}

/// Write-ahead log settings.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// The size at which the writer starts a new segment.
    pub segment_bytes: u64,
    /// The point at which an append is acknowledged.
    pub durability: Durability,
    /// Maximum number of spare segments. Further obsolete segments are removed instead of recycled.
    pub spares_max: usize,
    /// Number of spares to create before `open` returns (about 0.1 s each). A [`SegmentPreallocator`] creates
    /// the rest.
    pub spares_at_open: usize,
    /// The ID written to new segments. Segments with a different ID are rejected.
    pub database: DatabaseId,
    /// The group that has members on other nodes, if any. The log records this group's last synced position
    /// in a separate receipt file, so that recovery can detect a lost tail.
    pub replicated_group: Option<u32>,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            durability: Durability::Sync,
            spares_max: 4,
            spares_at_open: 1,
            database: DatabaseId::UNKNOWN,
            replicated_group: None,
        }
    }
}

/// Size statistics of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogStats {
    /// Segments that hold records.
    pub segments: usize,
    /// The number of the oldest segment, or 0 if there is none.
    pub first_segment: u64,
    /// Total size of the records and headers in all segments.
    pub bytes: u64,
    /// Total bytes appended since the log was opened.
    pub appended_bytes: u64,
    /// Spare segment files ready for use.
    pub spares: usize,
    /// Records appended since the log was created.
    pub records: u64,
}

struct OpenSegment {
    number: u64,
    file: Arc<dyn DiskFile>,
    /// The offset of the next record.
    offset: u64,
    /// The file's size when it became a segment.
    spare_bytes: u64,
}

/// The page size of the kernel's page cache on most machines.
const PAGE_BYTES: u64 = 4096;

impl OpenSegment {
    /// Appends a record. The first write to each page is padded with zeros to the end of the page, because a
    /// partial write to an uncached page would make the kernel read it from disk first.
    fn append(&mut self, record: &mut Vec<u8>) -> std::io::Result<()> {
        let record_bytes = record.len();
        let end = self.offset + record.len() as u64;
        let page_end = end.next_multiple_of(PAGE_BYTES);
        let starts_page = page_end - PAGE_BYTES >= self.offset;
        if starts_page && page_end <= self.spare_bytes {
            record.resize((page_end - self.offset) as usize, 0);
        }

        self.file.write_at(self.offset, record)?;
        record.truncate(record_bytes);
        self.offset = end;
        Ok(())
    }
}

/// The writer of the write-ahead log. Each node has one.
pub struct LogWriter {
    config: LogConfig,
    metadata: LogMetadata,
    spares: Arc<SparePool>,
    receipt: Option<ReceiptFile>,
    open: Option<OpenSegment>,
    synced_sequence: u64,
    appended_bytes: u64,
    /// Whether a group's log start has moved since the last check for obsolete segments.
    reclaim_due: bool,
    /// Segments up to this number are never recycled.
    sealed_segment: u64,
    poisoned: bool,
    buffer: Vec<u8>,
    /// Shared with each [`LogFiles`]. No segment is recycled while a clone exists.
    pin: Arc<()>,
}

impl LogWriter {
    /// Creates a writer that continues the recovered log in a new segment.
    pub(super) fn new(
        config: LogConfig,
        metadata: LogMetadata,
        spares: Arc<SparePool>,
        receipt: Option<ReceiptFile>,
    ) -> Self {
        let synced_sequence = metadata.last_sequence;
        Self {
            config,
            metadata,
            spares,
            receipt,
            open: None,
            synced_sequence,
            appended_bytes: 0,
            reclaim_due: true,
            sealed_segment: 0,
            poisoned: false,
            buffer: Vec::new(),
            pin: Arc::default(),
        }
    }

    /// Appends a batch and syncs it. With [`Durability::Async`], it syncs only if a term or vote changed. On
    /// success, call `persisted(ready_number)` on each replica.
    ///
    /// # Errors
    ///
    /// Any error poisons the writer, and the process must exit.
    pub fn append(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        if batch.is_empty() {
            return Ok(());
        }

        self.poison_on_error(|writer| {
            // A vote lost in a power failure could be cast again, which would allow two leaders in one term.
            let must_sync = writer.config.durability == Durability::Sync
                || batch.groups.iter().any(|part| writer.metadata.is_new_vote(part));
            writer.write_record(batch)?;
            if must_sync && !PlantedBug::NoSync.is_planted() {
                writer.sync_open()?;
            }
            Ok(())
        })
    }

    /// Makes everything appended so far durable. Only [`Durability::Async`] needs it.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.poison_on_error(Self::sync_open)
    }

    /// Starts a new segment and returns the number of the previous one.
    ///
    /// A recycled file still contains its old records, so sealed segments are removed instead of recycled
    /// once they are obsolete. Existing spares are set aside for [`SegmentPreallocator::remove_discarded`].
    pub fn seal(&mut self) -> Result<u64, LogError> {
        self.poison_on_error(|writer| {
            writer.sync_open()?;
            writer.sealed_segment = writer.metadata.segments.keys().next_back().copied().unwrap_or(0);
            writer.spares.discard_all();

            // An empty batch opens the next segment, whose first record repeats the state of every group.
            writer.open = None;
            writer.reclaim_due = true;
            writer.write_record(&LogBatch { groups: Vec::new() })?;
            writer.sync_open()
        })?;

        Ok(self.sealed_segment)
    }

    /// Syncs the log and returns all segment files for copying. They are not recycled until the result is
    /// dropped.
    pub fn pin_files(&mut self) -> Result<LogFiles, LogError> {
        self.sync()?;

        let LogMetadata { segments, groups, index, .. } = &self.metadata;
        let file = |(&number, segment): (&u64, &SegmentState)| {
            let file = index.file(number).expect("every segment has an open file");
            LogFile { number, bytes: segment.used_bytes, file }
        };
        let start = |(&group, state): (&u32, &GroupState)| Some((group, state.start.as_ref()?.index));

        Ok(LogFiles {
            segments: segments.iter().map(file).collect(),
            starts: groups.iter().filter_map(start).collect(),
            index: index.clone(),
            _pin: self.pin.clone(),
        })
    }

    /// Returns size statistics.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        LogStats {
            segments: self.metadata.segments.len(),
            first_segment: self.metadata.segments.keys().next().copied().unwrap_or(0),
            bytes: self.metadata.segments.values().map(|segment| segment.used_bytes).sum(),
            appended_bytes: self.appended_bytes,
            spares: self.spares.ready_count(),
            records: self.metadata.last_sequence,
        }
    }

    /// Returns a handle for preallocating spare segments on another thread. It has its own `disk`, because
    /// the log's may wait for space that only that thread can free.
    #[must_use]
    pub fn preallocator(&self, disk: Arc<dyn Disk>) -> SegmentPreallocator {
        SegmentPreallocator { spares: self.spares.clone(), disk, config: self.config.clone() }
    }

    fn poison_on_error(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }

        let outcome = work(self);
        self.poisoned = outcome.is_err();
        outcome
    }

    fn write_record(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        if self.open.is_none() || !self.encode_if_fits(batch)? {
            // The checksum covers the location, so the record is encoded again. As the first record of its
            // segment, it is written even if it exceeds the segment size.
            self.rotate()?;
            self.encode_first(batch)?;
        }

        // Verify the entries only now that the record checksum covers them, so they are never unprotected.
        let mut entries = batch.groups.iter().flat_map(|part| &part.entries);
        if let Some(entry) = entries.find(|entry| checksum::is_corrupt(entry)) {
            return Err(LogError::CorruptEntry(entry.index));
        }

        let sequence = self.metadata.last_sequence + 1;
        let path = self.open_path();
        let open = self.open.as_mut().expect("a segment was opened above");
        let location = Location { segment: open.number, offset: open.offset };

        open.append(&mut self.buffer).map_err(LogError::io("write", &path))?;
        self.appended_bytes += self.buffer.len() as u64;
        self.metadata.add_record(location, sequence, open.offset);

        for part in &batch.groups {
            self.reclaim_due |= self.metadata.add_part(part, location);
            if let Some(receipt) = &mut self.receipt {
                receipt.track(part);
            }
        }

        Ok(())
    }

    /// Encodes the record for the open segment. Returns whether it fits.
    fn encode_if_fits(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        let location = self.next_location();
        self.encode(batch.groups.iter(), location)?;
        Ok(location.offset + self.buffer.len() as u64 <= self.config.segment_bytes)
    }

    /// Encodes the first record of a segment: the state of every group, followed by the batch.
    fn encode_first(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        let location = self.next_location();
        debug_assert_eq!(location.offset, SEGMENT_HEADER_BYTES, "the segment is still empty");

        // The checkpoint allows the older segments to be removed without losing a vote or a log start.
        let checkpoint = self.metadata.state_checkpoint();
        self.encode(checkpoint.iter().chain(&batch.groups), location)
    }

    fn encode<'a>(
        &mut self,
        groups: impl Iterator<Item = &'a GroupAppend>,
        location: RecordLocation,
    ) -> Result<(), LogError> {
        format::encode_record(groups, location, &mut self.buffer)
            .map_err(|bytes| LogError::TooLarge { bytes, limit_bytes: PAYLOAD_BYTES_MAX })?;
        Ok(())
    }

    fn next_location(&self) -> RecordLocation {
        debug_assert!(self.synced_sequence <= self.metadata.last_sequence, "only written records are synced");

        let open = self.open.as_ref().expect("a segment is open");
        RecordLocation {
            segment: open.number,
            offset: open.offset,
            sequence: self.metadata.last_sequence + 1,
            synced: self.synced_sequence,
        }
    }

    fn open_path(&self) -> PathBuf {
        let open = self.open.as_ref().expect("a segment is open");
        self.spares.directory().join(segment_name(open.number))
    }

    fn sync_open(&mut self) -> Result<(), LogError> {
        if self.synced_sequence == self.metadata.last_sequence {
            return Ok(());
        }

        let path = self.open_path();
        let open = self.open.as_mut().expect("records since the last sync are in the open segment");
        open.file.sync().map_err(LogError::io("sync", &path))?;
        self.synced_sequence = self.metadata.last_sequence;
        // After the sync, because recovery takes a receipt that is ahead of the log as a lost tail.
        if let Some(receipt) = &mut self.receipt {
            receipt.write(self.synced_sequence)?;
        }

        if self.reclaim_due {
            self.reclaim()?;
        }
        Ok(())
    }

    fn rotate(&mut self) -> Result<(), LogError> {
        // Recovery takes the new segment's header as proof that all earlier records were durable.
        self.sync_open()?;

        let number = self.metadata.segments.last_key_value().map_or(1, |(last, _)| last + 1);
        let first_sequence = self.metadata.last_sequence + 1;
        let header =
            SegmentHeader { version: LAYOUT_VERSION, number, first_sequence, database: self.config.database };
        let file = self.spares.start_segment(header)?;
        self.metadata.index.add_segment(number, file.clone());
        self.metadata.add_segment(number, false);

        let path = self.spares.directory().join(segment_name(number));
        let spare_bytes = file.len().map_err(LogError::io("stat", &path))?;
        self.open = Some(OpenSegment { number, file, offset: SEGMENT_HEADER_BYTES, spare_bytes });
        Ok(())
    }

    /// Recycles or removes obsolete segments. Call it only once the records that made them obsolete are
    /// durable.
    ///
    /// Segments are reclaimed oldest first, with a sync after each, so that the segment numbers on disk stay
    /// consecutive.
    fn reclaim(&mut self) -> Result<(), LogError> {
        assert_eq!(self.synced_sequence, self.metadata.last_sequence, "the new log start must be durable");

        self.reclaim_due = false;
        let Some(open) = self.open.as_ref().map(|open| open.number) else { return Ok(()) };
        while let Some(number) = self.metadata.oldest_obsolete(open) {
            let segment = self.metadata.segments.remove(&number).expect("checked by the loop condition");
            self.metadata.index.remove_segment(number);
            let usual_size = segment.used_bytes <= self.config.segment_bytes;
            let is_pinned = Arc::strong_count(&self.pin) > 1;

            // Recycling overwrites the file under its readers, whereas a removed file stays readable.
            if !segment.mapped
                && !is_pinned
                && usual_size
                && number > self.sealed_segment
                && self.spares.ready_count() < self.config.spares_max
            {
                self.spares.recycle(number)?;
            } else {
                self.spares.remove(number)?;
            }
        }

        Ok(())
    }
}

/// A preallocator of spare segments, for use on a thread that is not latency-sensitive.
#[derive(Clone)]
pub struct SegmentPreallocator {
    spares: Arc<SparePool>,
    disk: Arc<dyn Disk>,
    config: LogConfig,
}

impl SegmentPreallocator {
    /// Returns whether the pool is less than half full.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.spares.ready_count() < self.config.spares_max.div_ceil(2)
    }

    /// Returns whether the pool has the maximum number of spares.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.spares.ready_count() >= self.config.spares_max
    }

    /// Returns the size of a segment.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes
    }

    /// Removes the spares that [`LogWriter::seal`] set aside. This is too slow to run on the log thread.
    pub fn remove_discarded(&self) -> Result<(), LogError> {
        self.spares.remove_discarded(&*self.disk)
    }

    /// Removes all spares to free disk space.
    pub fn remove_all(&self) -> Result<(), LogError> {
        self.spares.discard_all();
        self.remove_discarded()
    }

    /// Starts preallocating a spare segment.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be created. Unlike other log errors, this is not fatal: without a spare, the
    /// writer creates the segment itself.
    pub fn begin(&self) -> Result<NewSpare, LogError> {
        self.spares.begin(self.disk.clone(), self.config.segment_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty_disk::{CrashRetention, FaultyDisk};
    use std::path::Path;
    use tollgate_disk::Disk;

    #[test]
    fn restart_after_failed_sync_makes_the_recovered_records_durable() {
        let config = LogConfig { spares_at_open: 0, durability: Durability::Async, ..LogConfig::default() };
        let open =
            |disk: FaultyDisk| crate::log::open(Arc::new(disk), Path::new("log"), config.clone()).unwrap();
        let disk = FaultyDisk::new(1);

        let mut writer = open(disk.clone()).writer;
        for index in 1..=2 {
            let part = GroupAppend::from_blocks(0, 1, index, vec![vec![7_u8; 2_000].into()]);
            writer.append(&LogBatch { groups: vec![part] }).unwrap();
        }
        disk.fail_at(disk.operations() + 1);
        writer.sync().unwrap_err();

        assert_eq!(open(disk.clone()).take_group(0).last_index(), 2);
        assert_eq!(open(disk.after_crash(CrashRetention::Durable, 1)).take_group(0).last_index(), 2);
    }

    #[test]
    fn entry_corrupted_in_memory_is_not_written_and_poisons_the_writer() {
        let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
        let open =
            |disk: FaultyDisk| crate::log::open(Arc::new(disk), Path::new("log"), config.clone()).unwrap();
        let batch = |index| {
            let mut part = GroupAppend::from_blocks(0, 1, index, vec!["payment".into()]);
            checksum::add(&mut part.entries[0]);
            LogBatch { groups: vec![part] }
        };

        let disk = FaultyDisk::new(1);
        let mut writer = open(disk.clone()).writer;
        writer.append(&batch(1)).unwrap();

        let mut corrupt = batch(2);
        corrupt.groups[0].entries[0].data = "paymant".into();
        assert!(matches!(writer.append(&corrupt), Err(LogError::CorruptEntry(2))));
        assert!(matches!(writer.append(&batch(2)), Err(LogError::Poisoned)));
        assert_eq!(open(disk.after_crash(CrashRetention::Everything, 1)).take_group(0).last_index(), 1);
    }

    #[test]
    fn first_write_to_spare_page_is_zero_padded() {
        let disk = FaultyDisk::new(1);
        let path = Path::new("spare");
        let spare_bytes = 3 * PAGE_BYTES;
        disk.overwrite(path, &vec![9; spare_bytes as usize]);

        let mut open = OpenSegment { number: 1, file: disk.open(path).unwrap(), offset: 64, spare_bytes };
        // Appends a record, then counts the file's padding bytes, record bytes and old bytes.
        let mut after = |record_bytes: usize| {
            open.append(&mut vec![1; record_bytes]).unwrap();
            let bytes = disk.read(path).unwrap();
            [0, 1, 9].map(|value| bytes.iter().filter(|byte| **byte == value).count())
        };
        assert_eq!(after(32), [0, 32, 12_256]);
        assert_eq!(after(4_000), [0, 4_032, 8_256]);
        assert_eq!(after(96), [4_000, 4_128, 4_160]);
        assert_eq!(after(4_008), [4_088, 8_136, 64]);
        assert_eq!(after(4_096), [0, 12_232, 64], "a write that extends the file needs no padding");
    }
}
