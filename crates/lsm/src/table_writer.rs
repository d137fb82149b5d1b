//! Writing of table files. Unfinished files are removed when their writer is dropped.

use crate::{
    Engine, Sizes, TEMPORARY,
    block::{BlockBuilder, raw_bytes},
    distribution::{Sampler, Span},
    encoding::checksum,
    files::describe,
    filter,
    run::Part,
    table::{Footer, OwnedFile, Pointer, Table},
    verify,
};
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::{DataFile, DiskFile, WriteThrottle};
use tollgate_storage::tier::{Change, TIME_BYTES, time_of_key};
use zstd::bulk::Compressor;

const BUFFER_BYTES: usize = 64 << 10;
/// Size of the writes between two syncs. A larger backlog would delay the syncs of the log.
const SYNC_BYTES: u64 = 4 << 20;
/// Uncompressed size of the entries between two calls to a throttle.
const THROTTLE_BYTES: u64 = 256 << 10;
/// Limit on the entries of a file, which bounds the size of its filter and the memory for building it.
const ENTRIES_MAX: u64 = 1 << 20;

/// A writer that divides sorted entries among files by their time.
pub(crate) struct Output<'a> {
    engine: &'a Arc<Engine>,
    partition: u32,
    /// The ascending times at which another piece starts.
    cuts: &'a [i64],
    /// The unfinished file of each piece.
    writers: Vec<Option<TableWriter>>,
    finished: Vec<Vec<Part>>,
    compressor: Compressor<'static>,
    /// The total size of the unfinished files.
    bytes: u64,
    entries: u64,
}

impl<'a> Output<'a> {
    pub(crate) fn new(
        engine: &'a Arc<Engine>,
        partition: u32,
        cuts: &'a [i64],
        compression_level: i32,
    ) -> io::Result<Output<'a>> {
        Ok(Output {
            engine,
            partition,
            cuts,
            writers: (0..=cuts.len()).map(|_| None).collect(),
            finished: vec![Vec::new(); cuts.len() + 1],
            compressor: Compressor::new(compression_level)?,
            bytes: 0,
            entries: 0,
        })
    }

    /// Returns whether the next entry would start new files.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= self.engine.sizes.file_bytes || self.entries >= ENTRIES_MAX
    }

    pub(crate) fn push(&mut self, entry: Change<'_>) -> io::Result<()> {
        if self.is_full() {
            self.finish_files()?;
        }

        let time = time_of_key(entry.key);
        let writer = match &mut self.writers[self.cuts.partition_point(|&cut| cut <= time)] {
            Some(writer) => writer,
            none => none.insert(TableWriter::create(self.engine, self.partition)?),
        };

        let before = writer.offset();
        writer.push(entry, &mut self.compressor)?;
        self.bytes += writer.offset() - before;
        self.entries += 1;
        Ok(())
    }

    fn finish_files(&mut self) -> io::Result<()> {
        for (writer, parts) in self.writers.iter_mut().zip(&mut self.finished) {
            if let Some(writer) = writer.take() {
                parts.push(Part::whole(writer.finish(self.engine, &mut self.compressor)?));
            }
        }

        self.bytes = 0;
        self.entries = 0;
        Ok(())
    }

    /// Returns the files of each piece, and adds their size to `counter`.
    pub(crate) fn finish(mut self, counter: &AtomicU64) -> io::Result<Vec<Vec<Part>>> {
        self.finish_files()?;
        counter
            .fetch_add(self.finished.iter().flatten().map(|part| part.table.file.entry.bytes).sum(), Relaxed);
        Ok(self.finished)
    }
}

/// An adapter that reports the uncompressed size of entries to a throttle, in steps.
pub(crate) struct Pacer<'a> {
    throttle: &'a mut WriteThrottle<'a>,
    bytes: u64,
}

impl<'a> Pacer<'a> {
    pub(crate) fn start(throttle: &'a mut WriteThrottle<'a>) -> io::Result<Pacer<'a>> {
        throttle(0)?;
        Ok(Pacer { throttle, bytes: 0 })
    }

    pub(crate) fn count(&mut self, entry: Change<'_>) -> io::Result<()> {
        self.bytes += raw_bytes(entry) as u64;
        if self.bytes >= THROTTLE_BYTES { (self.throttle)(std::mem::take(&mut self.bytes)) } else { Ok(()) }
    }
}

const DATA: usize = 0;
const INDEX: usize = 1;
const ROOT: usize = 2;

struct TableWriter {
    descriptor: Arc<dyn DiskFile>,
    file: OwnedFile,
    path: PathBuf,
    buffer: Vec<u8>,
    sizes: Sizes,
    /// The unfinished block of each level, and the times of the entries below it.
    levels: [(BlockBuilder, Span); 3],
    footer: Footer,
    hashes: Vec<u64>,
    sampler: Sampler,
}

impl TableWriter {
    fn create(engine: &Engine, partition: u32) -> io::Result<TableWriter> {
        let files = &engine.files;
        let file = OwnedFile::new(files, partition, DataFile { id: files.new_id(), bytes: 0, crc: 0 }, false);
        let path = files.path(partition, file.entry.id);

        Ok(TableWriter {
            descriptor: files.create(&path)?,
            file,
            path,
            buffer: Vec::new(),
            sizes: engine.sizes,
            levels: Default::default(),
            footer: Footer::default(),
            hashes: Vec::new(),
            sampler: Sampler::default(),
        })
    }

    fn offset(&self) -> u64 {
        self.file.entry.bytes + self.buffer.len() as u64
    }

    fn push(&mut self, entry: Change<'_>, compressor: &mut Compressor<'_>) -> io::Result<()> {
        assert!(*entry.key > *self.footer.last_key, "keys must be strictly ascending");

        // A read of a history takes a few entries from each run, and must decode the rest of their blocks.
        let is_read_as_range = entry.prefix_len + TIME_BYTES < entry.key.len();
        if is_read_as_range && !self.footer.last_key.starts_with(&entry.key[..entry.prefix_len]) {
            self.finish_blocks([self.sizes.small_block_bytes(), self.sizes.index_block_bytes()], compressor)?;
        }

        let footer = &mut self.footer;
        if footer.entries == 0 {
            footer.first_key = entry.key.into();
        }
        entry.key.clone_into(&mut footer.last_key);
        footer.entries += 1;
        footer.tombstones += u64::from(entry.value.is_none());
        footer.raw_bytes += raw_bytes(entry) as u64;
        self.sampler.add(entry);

        if entry.prefix_len > 0 {
            let hash = filter::hash(&entry.key[..entry.prefix_len]);
            if self.hashes.last() != Some(&hash) {
                self.hashes.push(hash);
            }
        }

        let (block, times) = &mut self.levels[DATA];
        block.push(entry);
        *times = times.union(Span::at(time_of_key(entry.key)));
        self.finish_blocks([self.sizes.block_bytes, self.sizes.index_block_bytes()], compressor)
    }

    /// Writes the blocks that have at least the `bytes_min` of their level, and adds them to the level above.
    fn finish_blocks(&mut self, bytes_min: [usize; 2], compressor: &mut Compressor<'_>) -> io::Result<()> {
        for level in [DATA, INDEX] {
            if self.levels[level].0.raw_bytes < bytes_min[level] {
                continue;
            }

            let pointer = self.append_block(level, self.offset(), compressor)?;
            let mut value = Vec::new();
            pointer.encode(&mut value);

            let (parent, times) = &mut self.levels[level + 1];
            parent.push(Change { key: &self.footer.last_key, prefix_len: 0, value: Some(&value) });
            *times = times.union(pointer.times);
        }

        if self.buffer.len() >= BUFFER_BYTES { self.write_buffer(false) } else { Ok(()) }
    }

    /// Appends a block, and the checksum of everything from `offset` on.
    fn append_block(
        &mut self,
        level: usize,
        offset: u64,
        compressor: &mut Compressor<'_>,
    ) -> io::Result<Pointer> {
        let start = (offset - self.file.entry.bytes) as usize;
        let (block, times) = &mut self.levels[level];
        block.finish(compressor, &mut self.buffer)?;
        self.buffer.extend(checksum(self.file.entry.id, offset, &self.buffer[start..]));
        Ok(Pointer { offset, bytes: self.buffer.len() - start, times: std::mem::take(times) })
    }

    fn write_buffer(&mut self, is_last: bool) -> io::Result<()> {
        let start = self.file.entry.bytes;
        let end = self.offset();
        let failed = |error| describe("write", &self.path, &error);
        self.descriptor.write_at(start, &self.buffer).map_err(failed)?;
        if self.file.partition != TEMPORARY && (is_last || start / SYNC_BYTES < end / SYNC_BYTES) {
            self.descriptor.sync().map_err(failed)?;
        }

        self.file.entry.bytes = end;
        self.file.entry.crc = crc32c::crc32c_append(self.file.entry.crc, &self.buffer);
        self.buffer.clear();
        Ok(())
    }

    fn finish(mut self, engine: &Arc<Engine>, compressor: &mut Compressor<'_>) -> io::Result<Arc<Table>> {
        self.finish_blocks([1, 1], compressor)?;

        let lines = filter::build(&self.hashes, self.file.entry.id, self.offset());
        self.footer.filter_offset = self.offset();
        self.footer.filter_lines = lines.len();
        for line in &lines {
            self.buffer.extend_from_slice(&line.0);
        }

        let footer_offset = self.offset();
        self.footer.times = self.levels[ROOT].1;
        self.footer.quantiles = self.sampler.quantiles();
        self.footer.encode(&mut self.buffer);
        let footer = self.append_block(ROOT, footer_offset, compressor)?;
        self.buffer.extend((footer.bytes as u32).to_le_bytes());
        self.write_buffer(true)?;

        // A file is read back before anything depends on it (invariant 16).
        verify(&*engine.files.disk, &self.path, self.file.entry)?;
        let table = Table::new(engine, self.file, self.footer);
        table.root()?;
        table.cache_filter(lines);
        Ok(table)
    }
}
