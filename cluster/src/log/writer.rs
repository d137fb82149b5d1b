//! Appends batches to the node log and gives segments back when no group needs them.
//!
//! Runs on the log thread; every call blocks on the disk. It never knows raft's rules: what it is told to
//! make durable it makes durable, in order. After any failed write or sync it is poisoned, because the kernel
//! may have dropped the failed pages and would report success the next time.

use super::{
    batch::{GroupAppend, LogBatch},
    checksum,
    copy::{LogFile, LogFiles},
    error::LogError,
    format::{self, FORMAT_VERSION, PAYLOAD_BYTES_MAX, RecordLocation, SEGMENT_HEADER_BYTES, SegmentHeader},
    index::Location,
    metadata::{GroupState, LogMetadata, SegmentState},
    receipt::ReceiptFile,
    segment::{NewSpare, SparePool, segment_name},
};
use crate::{DatabaseId, disk::DiskFile, planted_bug::PlantedBug};
use std::{path::PathBuf, sync::Arc};

/// When an append counts as done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// After fdatasync: survives a power cut.
    #[default]
    Sync,
    /// After the write: survives a crash of the process, not of the machine; the caller calls
    /// [`LogWriter::sync`] every so often, and what was appended since may be lost with the machine.
    Async,
}

/// Settings of the node log.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// Bytes at which a segment is full.
    pub segment_bytes: u64,
    /// When an append counts as done.
    pub durability: Durability,
    /// Spare segments to keep; a freed segment beyond that is removed.
    pub spares_kept: usize,
    /// Spare segments made before `open` returns (0.1 s each); the rest is for a [`SegmentPreallocator`].
    pub spares_at_open: usize,
    /// New segments name it, and a log with a segment of another one is refused.
    pub database: DatabaseId,
    /// The group that has members on other nodes, if any. The log keeps a receipt for it.
    pub replicated_group: Option<u32>,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            durability: Durability::Sync,
            spares_kept: 4,
            spares_at_open: 1,
            database: DatabaseId::UNKNOWN,
            replicated_group: None,
        }
    }
}

/// Sizes of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogStats {
    /// Segments that hold records.
    pub segments: usize,
    /// The number of the oldest of them; 0 without any.
    pub first_segment: u64,
    /// Bytes of records and headers in them.
    pub bytes: u64,
    /// Bytes appended since the log was opened. Only grows.
    pub appended_bytes: u64,
    /// Spare segment files ready for use.
    pub spares: usize,
    /// Records appended since the log began.
    pub records: u64,
}

struct OpenSegment {
    number: u64,
    file: Arc<dyn DiskFile>,
    /// Where the next record goes.
    offset: u64,
    /// How long the file was when it became this segment.
    spare_bytes: u64,
}

/// The unit of the system's cache of files, on most machines.
const PAGE_BYTES: u64 = 4096;

impl OpenSegment {
    /// Writes a record behind the last. The system reads a page from the disk before it changes a part of it,
    /// unless it has it cached, and a spare may be old. So the first write to a page fills it up with zeros.
    fn append(&mut self, record: &mut Vec<u8>) -> std::io::Result<()> {
        let (record_bytes, end) = (record.len(), self.offset + record.len() as u64);
        let page_end = end.next_multiple_of(PAGE_BYTES);
        if page_end - PAGE_BYTES >= self.offset && page_end <= self.spare_bytes {
            record.resize((page_end - self.offset) as usize, 0);
        }
        self.file.write_at(self.offset, record)?;
        record.truncate(record_bytes);
        self.offset = end;
        Ok(())
    }
}

/// Appends to the node log. One per node.
pub struct LogWriter {
    config: LogConfig,
    ledger: LogMetadata,
    spares: Arc<SparePool>,
    receipt: Option<ReceiptFile>,
    open: Option<OpenSegment>,
    synced_sequence: u64,
    appended_bytes: u64,
    /// A group's start moved since segments were last looked through.
    reclaim_due: bool,
    /// The segments up to this one do not become spares.
    sealed_segment: u64,
    poisoned: bool,
    buffer: Vec<u8>,
    /// Also held by whoever reads the files: meanwhile none is written anew.
    lent: Arc<()>,
}

impl LogWriter {
    /// A writer that goes on, in a new segment, from what recovery found.
    pub(super) fn new(
        config: LogConfig,
        ledger: LogMetadata,
        spares: Arc<SparePool>,
        receipt: Option<ReceiptFile>,
    ) -> Self {
        let synced_sequence = ledger.last_sequence;
        Self {
            config,
            ledger,
            spares,
            receipt,
            open: None,
            synced_sequence,
            appended_bytes: 0,
            reclaim_due: true,
            sealed_segment: 0,
            poisoned: false,
            buffer: Vec::new(),
            lent: Arc::default(),
        }
    }

    /// Makes a batch durable (with [`Durability::Async`]: hands it to the operating system). On `Ok` answer
    /// each replica with `persisted(ready_number)`; any error is final, the process must end.
    pub fn append(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.guarded(|writer| {
            // A vote that a power cut forgets can be given again, and a term would have two leaders.
            let must_sync = writer.config.durability == Durability::Sync
                || batch.groups.iter().any(|part| writer.ledger.is_new_vote(part));
            writer.write_record(batch)?;
            if must_sync && !PlantedBug::NoSync.is_planted() { writer.sync_open() } else { Ok(()) }
        })
    }

    /// Makes everything appended so far durable. Only [`Durability::Async`] needs it.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.guarded(Self::sync_open)
    }

    /// Goes on in a new file, and answers the number of the last segment before it. A spare keeps the records
    /// that it had as a segment, so those segments are removed when nobody needs them, and the spares that
    /// there are wait for [`SegmentPreallocator::remove_discarded`].
    pub fn seal(&mut self) -> Result<u64, LogError> {
        self.guarded(|writer| {
            writer.sync_open()?;
            writer.sealed_segment = writer.ledger.segments.keys().next_back().copied().unwrap_or(0);
            writer.spares.discard_all();
            (writer.open, writer.reclaim_due) = (None, true);
            writer.write_record(&LogBatch { groups: Vec::new() })?;
            writer.sync_open()
        })?;
        Ok(self.sealed_segment)
    }

    /// Makes everything durable and lends all files, for somebody to copy them.
    pub fn lend(&mut self) -> Result<LogFiles, LogError> {
        self.sync()?;
        let LogMetadata { segments, groups, index, .. } = &self.ledger;
        let file = |(&number, segment): (&u64, &SegmentState)| {
            let file = index.file(number).expect("a segment of the ledger has its file");
            LogFile { number, bytes: segment.used_bytes, file }
        };
        let start = |(&group, state): (&u32, &GroupState)| Some((group, state.start.as_ref()?.index));
        Ok(LogFiles {
            segments: segments.iter().map(file).collect(),
            starts: groups.iter().filter_map(start).collect(),
            _lent: self.lent.clone(),
        })
    }

    /// Sizes of the log.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        LogStats {
            segments: self.ledger.segments.len(),
            first_segment: self.ledger.segments.keys().next().copied().unwrap_or(0),
            bytes: self.ledger.segments.values().map(|segment| segment.used_bytes).sum(),
            appended_bytes: self.appended_bytes,
            spares: self.spares.ready_count(),
            records: self.ledger.last_sequence,
        }
    }

    /// A handle with which another thread prepares spare segments, so that the log thread never has to.
    #[must_use]
    pub fn spare_maker(&self) -> SegmentPreallocator {
        SegmentPreallocator { spares: self.spares.clone(), config: self.config.clone() }
    }

    fn guarded(&mut self, work: impl FnOnce(&mut Self) -> Result<(), LogError>) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        let outcome = work(self);
        self.poisoned = outcome.is_err();
        outcome
    }

    fn write_record(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        if self.open.is_none() || !self.encode_if_fits(batch)? {
            self.rotate()?;
            self.encode_first(batch)?;
        }
        let mut entries = batch.groups.iter().flat_map(|part| &part.entries);
        if let Some(entry) = entries.find(|entry| checksum::is_corrupt(entry)) {
            return Err(LogError::CorruptEntry(entry.index));
        }
        let sequence = self.ledger.last_sequence + 1;
        let path = self.open_path();
        let open = self.open.as_mut().expect("a segment was opened above");
        let location = Location { segment: open.number, offset: open.offset };
        open.append(&mut self.buffer).map_err(LogError::io("write", &path))?;
        self.appended_bytes += self.buffer.len() as u64;
        self.ledger.add_record(location, sequence, open.offset);
        for part in &batch.groups {
            self.reclaim_due |= self.ledger.add_part(part, location);
            self.receipt.iter_mut().for_each(|receipt| receipt.track(part));
        }
        Ok(())
    }

    /// Encodes the record for the open segment; false when it would not fit.
    fn encode_if_fits(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        let place = self.next_place();
        self.encode(batch.groups.iter(), place)?;
        Ok(place.offset + self.buffer.len() as u64 <= self.config.segment_bytes)
    }

    /// Encodes the first record of a segment: what is known of every group, then the batch.
    fn encode_first(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        let place = self.next_place();
        let restated = self.ledger.restate();
        self.encode(restated.iter().chain(&batch.groups), place)
    }

    fn encode<'a>(
        &mut self,
        groups: impl Iterator<Item = &'a GroupAppend>,
        place: RecordLocation,
    ) -> Result<(), LogError> {
        format::encode_record(groups, place, &mut self.buffer)
            .map(|_payload_bytes| ())
            .map_err(|bytes| LogError::TooLarge { bytes, limit_bytes: PAYLOAD_BYTES_MAX })
    }

    fn next_place(&self) -> RecordLocation {
        let open = self.open.as_ref().expect("asked for only with an open segment");
        RecordLocation {
            segment: open.number,
            offset: open.offset,
            sequence: self.ledger.last_sequence + 1,
            synced: self.synced_sequence,
        }
    }

    fn open_path(&self) -> PathBuf {
        let open = self.open.as_ref().expect("asked for only with an open segment");
        self.spares.directory().join(segment_name(open.number))
    }

    fn sync_open(&mut self) -> Result<(), LogError> {
        if self.synced_sequence == self.ledger.last_sequence {
            return Ok(());
        }
        let path = self.open_path();
        let open = self.open.as_mut().expect("records since the last sync are in the open segment");
        open.file.sync().map_err(LogError::io("sync", &path))?;
        self.synced_sequence = self.ledger.last_sequence;
        if let Some(receipt) = &mut self.receipt {
            receipt.write(self.synced_sequence)?;
        }
        if self.reclaim_due { self.reclaim() } else { Ok(()) }
    }

    fn rotate(&mut self) -> Result<(), LogError> {
        self.sync_open()?;
        let number = self.ledger.segments.last_key_value().map_or(1, |(last, _)| last + 1);
        let first_sequence = self.ledger.last_sequence + 1;
        let header =
            SegmentHeader { version: FORMAT_VERSION, number, first_sequence, database: self.config.database };
        let file = self.spares.start_segment(header)?;
        self.ledger.index.add_segment(number, file.clone());
        self.ledger.add_segment(number, false);
        let path = self.spares.directory().join(segment_name(number));
        let spare_bytes = file.len().map_err(LogError::io("measure", &path))?;
        self.open = Some(OpenSegment { number, file, offset: SEGMENT_HEADER_BYTES, spare_bytes });
        Ok(())
    }

    /// Gives back the oldest segments that no group needs. Oldest first and each one durably, so that the
    /// numbers on disk stay consecutive; only after the parts that allow it are durable.
    fn reclaim(&mut self) -> Result<(), LogError> {
        self.reclaim_due = false;
        let Some(open) = self.open.as_ref().map(|open| open.number) else { return Ok(()) };
        while let Some(number) = self.ledger.oldest_unneeded(open) {
            let segment = self.ledger.segments.remove(&number).expect("it was just seen");
            self.ledger.index.remove_segment(number);
            let usual_size = segment.used_bytes <= self.config.segment_bytes;
            let is_lent = Arc::strong_count(&self.lent) > 1;
            if !segment.mapped
                && !is_lent
                && usual_size
                && number > self.sealed_segment
                && self.spares.ready_count() < self.config.spares_kept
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
    config: LogConfig,
}

impl SegmentPreallocator {
    /// Whether the pool is below half of what is kept.
    #[must_use]
    pub fn wanted(&self) -> bool {
        self.spares.ready_count() < self.config.spares_kept.div_ceil(2)
    }

    /// Whether the pool has all that is kept.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.spares.ready_count() >= self.config.spares_kept
    }

    /// The size of one.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes
    }

    /// Removes the spares that [`LogWriter::seal`] has set aside; the log's thread would take too long.
    pub fn remove_discarded(&self) -> Result<(), LogError> {
        self.spares.remove_discarded()
    }

    /// Begins a spare segment. Unlike other errors of the log, one of a spare is no reason to end: the writer
    /// makes a segment itself when it finds none.
    pub fn begin(&self) -> Result<NewSpare, LogError> {
        self.spares.begin(self.config.segment_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, FaultyDisk};
    use std::path::Path;

    #[test]
    fn the_first_write_to_a_page_of_a_spare_fills_it() {
        let (disk, path, spare_bytes) = (FaultyDisk::new(1), Path::new("spare"), 3 * PAGE_BYTES);
        disk.overwrite(path, &vec![9; spare_bytes as usize]);
        let mut open = OpenSegment { number: 1, file: disk.open(path).unwrap(), offset: 64, spare_bytes };
        // How many bytes of the file are zeros, of records and old.
        let mut after = |record_bytes: usize| {
            open.append(&mut vec![1; record_bytes]).unwrap();
            let bytes = disk.read(path).unwrap();
            [0, 1, 9].map(|value| bytes.iter().filter(|byte| **byte == value).count())
        };
        assert_eq!(after(32), [0, 32, 12_256]);
        assert_eq!(after(4_000), [0, 4_032, 8_256]);
        assert_eq!(after(96), [4_000, 4_128, 4_160]);
        assert_eq!(after(4_008), [4_088, 8_136, 64]);
        assert_eq!(after(4_096), [0, 12_232, 64], "a file that grows has nothing to read");
    }
}
