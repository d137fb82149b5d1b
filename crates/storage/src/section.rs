//! Serialization of a partition as a sequence of typed snapshot sections.
//!
//! The format is specified under "Snapshot sections" in `docs/internals/storage-format.md`. The caller
//! handles files and checksums.

use crate::{
    RowCow,
    read_snapshot::{Contents, ReadSnapshot},
    shape::{Shape, ShapeKind},
    tier::{Direction, Flush, RowStream},
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    row::RowRef,
};

/// The format version, stored at the start of the header section.
pub(crate) const VERSION: u16 = 1;

pub(crate) const HEADER: u32 = 1;
pub(crate) const ROWS: u32 = 2;
pub(crate) const STREAM: u32 = 3;
pub(crate) const VIEW_ROWS: u32 = 4;
pub(crate) const VIEW_VALUES: u32 = 5;
pub(crate) const END: u32 = 6;
pub(crate) const DISK: u32 = 7;

/// The size at which a section is closed.
const SECTION_BYTES: usize = 256 << 10;

/// Encodes the header section for the first `count` tables. The catalog used for loading must start with the
/// same tables, but may have more.
pub(crate) fn header(catalog: &Catalog, shapes: &[Shape], count: usize) -> Vec<u8> {
    let mut header = VERSION.to_le_bytes().to_vec();
    header.extend_from_slice(&(count as u16).to_le_bytes());
    for (table, shape) in catalog.tables.iter().zip(shapes).take(count) {
        header.push(match shape.kind {
            ShapeKind::Keyed => 1,
            ShapeKind::History => 2,
            ShapeKind::Heap => 3,
            ShapeKind::Stream => 4,
            ShapeKind::View => 5,
        });
        header.extend_from_slice(&(shape.layout.fixed_width as u32).to_le_bytes());
        header.extend_from_slice(&(shape.layout.tail_columns as u16).to_le_bytes());
        header.extend_from_slice(&(table.name.len() as u16).to_le_bytes());
        header.extend_from_slice(table.name.as_bytes());
    }

    header
}

type Sink<'s, E> = &'s mut dyn FnMut(u32, &[u8]) -> Result<(), E>;

/// A section being filled.
struct Section<'s, E> {
    sink: Sink<'s, E>,
    kind: u32,
    bytes: Vec<u8>,
    /// The length of the prefix that starts each section.
    head: usize,
}

impl<'s, E> Section<'s, E> {
    fn new(sink: Sink<'s, E>, kind: u32, head: &[u8]) -> Section<'s, E> {
        let mut bytes = Vec::with_capacity(SECTION_BYTES + SECTION_BYTES / 4);
        bytes.extend_from_slice(head);
        Section { sink, kind, head: head.len(), bytes }
    }

    fn push_row(&mut self, row: RowRef<'_>) {
        self.bytes.extend_from_slice(row.fixed);
        self.bytes.extend_from_slice(row.tail);
    }

    fn is_full(&self) -> bool {
        self.bytes.len() >= SECTION_BYTES
    }

    /// Writes the section to the sink and starts a new one with the same prefix.
    fn close(&mut self) -> Result<(), E> {
        (self.sink)(self.kind, &self.bytes)?;
        self.bytes.truncate(self.head);
        Ok(())
    }

    fn close_if_full(&mut self) -> Result<(), E> {
        if self.is_full() { self.close() } else { Ok(()) }
    }

    fn close_if_nonempty(&mut self) -> Result<(), E> {
        if self.bytes.len() > self.head { self.close() } else { Ok(()) }
    }
}

impl ReadSnapshot {
    /// Serializes the snapshot, calling `sink` with the kind and bytes of each section. Sections are about
    /// 256 KiB. They include the disk rows, so the result loads without a disk.
    ///
    /// # Errors
    ///
    /// Returns the first error from `sink`.
    ///
    /// # Panics
    ///
    /// Panics if [`ReadSnapshot::narrow`] has excluded any table.
    #[allow(clippy::type_complexity, reason = "the sink is a simple two-argument closure")]
    pub fn write<E>(&self, sink: &mut dyn FnMut(u32, &[u8]) -> Result<(), E>) -> Result<(), E> {
        self.write_sections(None, sink)
    }

    /// Like [`ReadSnapshot::write`], but only refers to the rows that are on disk after `flush`, which must
    /// be the flush of this snapshot. Load the result with [`Store::load_tiered`](crate::Store::load_tiered).
    pub fn write_flushed<E>(&self, flush: &Flush, sink: Sink<'_, E>) -> Result<(), E> {
        self.write_sections(Some(flush), sink)
    }

    fn write_tiered<E>(&self, id: TableId, flush: Option<&Flush>, sink: Sink<'_, E>) -> Result<u64, E> {
        let reader = self.reader(id);
        let mut count = 0;
        let rows: RowStream<'_> = match flush.and_then(|flush| flush.table(id)) {
            Some(flushed) => {
                sink(DISK, &flushed.disk.section(self.catalog.table(id)))?;
                count = flushed.disk.estimated_count();
                if flushed.has_long_keys {
                    // Rows that the disk does not accept stay in memory, so the snapshot must contain them.
                    let rows = reader.memory_pages().iter();
                    Box::new(rows.filter(|row| !flushed.disk.accepts(*row)).map(RowCow::Stored))
                } else {
                    Box::new(std::iter::empty())
                }
            }
            None => reader.rows(Direction::Forward),
        };

        let mut section = Section::new(sink, ROWS, &id.to_le_bytes());
        for row in rows {
            count += 1;
            section.push_row(row.row());
            section.close_if_full()?;
        }

        section.close_if_nonempty()?;
        Ok(count)
    }

    fn write_sections<E>(&self, flush: Option<&Flush>, sink: Sink<'_, E>) -> Result<(), E> {
        let is_tiered = |id| self.disk(id).is_some() || flush.is_some_and(|flush| flush.table(id).is_some());
        sink(HEADER, &header(&self.catalog, &self.shapes, self.tables.len()))?;

        // The end section lists the row counts, which lets the loader detect a missing section.
        let mut end = Vec::new();
        for (id, contents) in self.tables.iter().enumerate() {
            let head = (id as TableId).to_le_bytes();
            let rows = match contents {
                _ if self.is_borrowed(id as TableId) => 0,
                _ if is_tiered(id as TableId) => self.write_tiered(id as TableId, flush, sink)?,
                Contents::Rows(pages) => {
                    let mut section = Section::new(sink, ROWS, &head);
                    for (_, row) in pages.iter() {
                        section.push_row(row);
                        section.close_if_full()?;
                    }

                    section.close_if_nonempty()?;
                    pages.count()
                }
                Contents::History(history) => {
                    let mut section = Section::new(sink, ROWS, &head);
                    // Each key's rows are written in time order. A key is split only if the section reaches
                    // twice its normal size.
                    for key in history.pages.keys_oldest_first() {
                        for row in key {
                            section.push_row(row);
                            if section.bytes.len() >= SECTION_BYTES * 2 {
                                section.close()?;
                            }
                        }
                        section.close_if_full()?;
                    }

                    section.close_if_nonempty()?;
                    history.count()
                }
                Contents::Stream(_) => self.write_stream(id as TableId, flush, sink)?,
                Contents::View { .. } => {
                    self.write_view(id as TableId, flush, sink)?;
                    0
                }
                Contents::Runs(_) => 0,
                Contents::Absent => panic!("cannot serialize a narrowed read snapshot"),
            };
            end.extend_from_slice(&rows.to_le_bytes());
        }

        sink(END, &end)
    }

    fn write_stream<E>(&self, id: TableId, flush: Option<&Flush>, sink: Sink<'_, E>) -> Result<u64, E> {
        let (first, next) = self.stream_bounds(id);
        let mut from = first;
        let flushed = flush.and_then(|flush| flush.streams.iter().find(|stream| stream.id == id));
        if let Some(disk) = flushed.and_then(|stream| stream.disk.as_ref()) {
            sink(DISK, &disk.section(id))?;
            from = disk.offsets.end;
        }

        let mut bytes = Vec::with_capacity(SECTION_BYTES + SECTION_BYTES / 4);
        let begin = |bytes: &mut Vec<u8>, offset: u64| {
            bytes.clear();
            bytes.extend_from_slice(&id.to_le_bytes());
            bytes.extend_from_slice(&offset.to_le_bytes());
        };

        begin(&mut bytes, from);
        for (offset, timestamp_us, row) in self.stream_read(id, from, usize::MAX) {
            let row = row.row();
            if bytes.len() >= SECTION_BYTES {
                sink(STREAM, &bytes)?;
                begin(&mut bytes, offset);
            }

            bytes.extend_from_slice(&timestamp_us.to_le_bytes());
            bytes.extend_from_slice(row.fixed);
            bytes.extend_from_slice(row.tail);
        }

        // Write a section even for an empty stream, to record its offset.
        sink(STREAM, &bytes)?;
        Ok(next - first)
    }

    /// Writes a view unless loading can rebuild it from the other sections. Those lack the trimmed rows of a
    /// stream and the disk rows of a flushed table.
    fn write_view<E>(&self, id: TableId, flush: Option<&Flush>, sink: Sink<'_, E>) -> Result<(), E> {
        let Contents::View { plan, rows, values } = &self.tables[usize::from(id)] else { return Ok(()) };
        let is_flushed = flush.is_some_and(|flush| flush.table(plan.source).is_some());
        if !is_flushed && !self.catalog.table(plan.source).is_stream() {
            return Ok(());
        }

        let mut section = Section::new(&mut *sink, VIEW_ROWS, &id.to_le_bytes());
        for (_, row) in rows.iter() {
            section.push_row(row);
            section.close_if_full()?;
        }
        section.close_if_nonempty()?;

        let mut section = Section::new(sink, VIEW_VALUES, &id.to_le_bytes());
        for (_, row) in values.iter() {
            section.bytes.extend_from_slice(row.fixed);
            section.bytes.extend_from_slice(&(row.tail.len() as u32).to_le_bytes());
            section.bytes.extend_from_slice(row.tail);
            section.close_if_full()?;
        }

        section.close_if_nonempty()
    }
}
