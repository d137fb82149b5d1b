//! Reading of table files, which hold sorted entries. See `docs/internals/storage-format.md` for the format.
//!
//! The footer stays in memory. It points to index blocks, which point to data blocks.

use crate::{
    DataFiles, Engine, Lease,
    block::Block,
    distribution::Span,
    encoding::{
        checksum, put_bytes, put_number, put_time, take_bytes, take_length, take_list, take_number, take_time,
    },
    files::{corrupt, describe, open_complete},
    filter::Line,
    is_corruption,
};
use parking_lot::RwLock;
use std::{
    io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::DataFile;

/// The location and time range of a block.
#[derive(Clone, Copy)]
pub(crate) struct Pointer {
    pub(crate) offset: u64,
    pub(crate) bytes: usize,
    pub(crate) times: Span,
}

impl Pointer {
    pub(crate) fn encode(self, output: &mut Vec<u8>) {
        put_number(output, self.offset);
        put_number(output, self.bytes as u64);
        put_time(output, self.times.first, 0);
        put_time(output, self.times.last, self.times.first);
    }

    pub(crate) fn decode(mut input: &[u8]) -> Option<Pointer> {
        let offset = take_number(&mut input)?;
        let bytes = take_length(&mut input)?;
        let first = take_time(&mut input, 0)?;
        Some(Pointer { offset, bytes, times: Span { first, last: take_time(&mut input, first)? } })
    }
}

/// The metadata of a table file.
#[derive(Default)]
pub(crate) struct Footer {
    /// The number of entries, including tombstones.
    pub(crate) entries: u64,
    pub(crate) tombstones: u64,
    /// The uncompressed size of the entries.
    pub(crate) raw_bytes: u64,
    pub(crate) filter_offset: u64,
    pub(crate) filter_lines: usize,
    pub(crate) first_key: Vec<u8>,
    pub(crate) last_key: Vec<u8>,
    pub(crate) times: Span,
    /// Ascending times, each of which represents an equal share of `raw_bytes`.
    pub(crate) quantiles: Vec<i64>,
}

impl Footer {
    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        for number in
            [self.entries, self.tombstones, self.raw_bytes, self.filter_offset, self.filter_lines as u64]
        {
            put_number(output, number);
        }
        put_bytes(output, &self.first_key);
        put_bytes(output, &self.last_key);
        put_time(output, self.times.first, 0);
        put_time(output, self.times.last, 0);

        put_number(output, self.quantiles.len() as u64);
        for &time in &self.quantiles {
            put_time(output, time, self.times.first);
        }
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Option<Footer> {
        let mut footer = Footer {
            entries: take_number(input)?,
            tombstones: take_number(input)?,
            raw_bytes: take_number(input)?,
            filter_offset: take_number(input)?,
            filter_lines: take_length(input)?,
            first_key: take_bytes(input)?.into(),
            last_key: take_bytes(input)?.into(),
            times: Span { first: take_time(input, 0)?, last: take_time(input, 0)? },
            quantiles: Vec::new(),
        };
        footer.quantiles = take_list(input, |input| take_time(input, footer.times.first))?;
        Some(footer)
    }
}

/// A data file in use. Dropping it removes the file, unless a checkpoint has listed it.
pub(crate) struct OwnedFile {
    pub(crate) partition: u32,
    pub(crate) entry: DataFile,
    pub(crate) is_listed: AtomicBool,
    /// Whether the file is known to be corrupt, so that merges avoid it.
    pub(crate) is_corrupt: AtomicBool,
    files: Arc<DataFiles>,
    lease: Option<Lease>,
}

impl OwnedFile {
    pub(crate) fn new(files: &Arc<DataFiles>, partition: u32, entry: DataFile, is_listed: bool) -> OwnedFile {
        let lease = Some(files.lease(entry.id));
        OwnedFile {
            partition,
            entry,
            is_listed: is_listed.into(),
            is_corrupt: false.into(),
            files: files.clone(),
            lease,
        }
    }

    /// Reads and decodes a range. `decode` returns `None` if the bytes are corrupt.
    pub(crate) fn read<T>(
        &self,
        engine: &Engine,
        offset: u64,
        length: usize,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> io::Result<T> {
        let path = || self.files.path(self.partition, self.entry.id);
        let open = || open_complete(&*self.files.disk, &path(), self.entry);
        let outcome = engine.descriptors.get_or_insert_with(&self.entry.id, open).and_then(|file| {
            let mut bytes = vec![0; length];
            file.read_at(offset, &mut bytes)?;
            decode(&bytes).ok_or_else(|| corrupt(format_args!("checksum mismatch at offset {offset}")))
        });

        outcome.map_err(|error| {
            // A repair may replace the file.
            engine.descriptors.remove(&self.entry.id);
            self.files.counters.read_errors.fetch_add(1, Relaxed);
            if is_corruption(&error) {
                self.is_corrupt.store(true, Relaxed);
                self.files.report_corrupt(self.partition, self.entry);
            }
            describe("read", &path(), &error)
        })
    }

    /// Returns the bytes from `offset` without their trailing checksum, if it matches.
    pub(crate) fn verified<'a>(&self, offset: u64, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (content, crc) = bytes.split_last_chunk()?;
        (checksum(self.entry.id, offset, content) == *crc).then_some(content)
    }
}

impl Drop for OwnedFile {
    fn drop(&mut self) {
        self.lease = None;
        if self.is_listed.load(Relaxed) {
            self.files.counters.replaced_bytes.fetch_add(self.entry.bytes, Relaxed);
        } else {
            // After a failure, garbage collection removes the file.
            let _ = self.files.remove_unused(self.partition, self.entry.id);
        }
    }
}

/// An open table file.
pub(crate) struct Table {
    pub(crate) engine: Arc<Engine>,
    pub(crate) file: OwnedFile,
    pub(crate) footer: Footer,
    /// The last key of each index block, with its [`Pointer`].
    root: OnceLock<Arc<Block>>,
    pub(crate) filter: RwLock<Option<Box<[Line]>>>,
    /// A decaying count of the filter's probes.
    pub(crate) probes: AtomicU64,
}

impl Table {
    /// Creates a handle without accessing the disk.
    pub(crate) fn new(engine: &Arc<Engine>, file: OwnedFile, footer: Footer) -> Arc<Table> {
        let table = Arc::new(Table {
            engine: engine.clone(),
            file,
            footer,
            root: OnceLock::new(),
            filter: RwLock::default(),
            probes: 0.into(),
        });
        engine.tables.lock().push(Arc::downgrade(&table));
        table
    }

    /// Returns the root block, which stays in memory once it has been read.
    pub(crate) fn root(&self) -> io::Result<Arc<Block>> {
        if let Some(root) = self.root.get() {
            return Ok(root.clone());
        }

        let Table { engine, file, .. } = self;
        let end = file.entry.bytes.saturating_sub(4);
        let start = file.read(engine, end, 4, |length| {
            end.checked_sub(u32::from_le_bytes(*length.first_chunk()?).into())
        })?;
        let root = file.read(engine, start, (end - start) as usize, |bytes| {
            let mut input = file.verified(start, bytes)?;
            Footer::decode(&mut input)?;
            Block::decode(input)
        })?;

        Ok(self.root.get_or_init(|| Arc::new(root)).clone())
    }

    pub(crate) fn block(&self, pointer: Pointer, fills_cache: bool) -> io::Result<Arc<Block>> {
        let key = (self.file.entry.id, pointer.offset);

        // A write that only the cache makes possible could not be replayed after a restart.
        if !self.file.is_corrupt.load(Relaxed)
            && let Some(block) = self.engine.blocks.get(&key)
        {
            return Ok(block);
        }

        let decode = |bytes: &[u8]| Block::decode(self.file.verified(pointer.offset, bytes)?);
        let block = Arc::new(self.file.read(&self.engine, pointer.offset, pointer.bytes, decode)?);
        if fills_cache {
            self.engine.blocks.insert(key, block.clone());
        }
        Ok(block)
    }
}

impl Engine {
    fn tables_of(&self, file: DataFile) -> impl Iterator<Item = Arc<Table>> {
        let tables: Vec<_> = self.tables.lock().iter().filter_map(Weak::upgrade).collect();
        tables.into_iter().filter(move |table| table.file.entry == file)
    }

    /// Returns the latest time in a file that is in use. Any later cutoff drops the file.
    pub fn last_time(&self, file: DataFile) -> Option<i64> {
        self.tables_of(file).next().map(|table| table.footer.times.last)
    }

    /// Records the result of verifying a whole file. Compaction avoids it while it is corrupt.
    pub fn set_corrupt(&self, partition: u32, file: DataFile, is_corrupt: bool) {
        if is_corrupt {
            self.files.report_corrupt(partition, file);
        }

        for table in self.tables_of(file) {
            table.file.is_corrupt.store(is_corrupt, Relaxed);
            self.descriptors.remove(&file.id);
        }
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        self.evict_filter();
        // An open descriptor would keep the content of a removed file on disk.
        self.engine.descriptors.remove(&self.file.entry.id);
    }
}
