//! Loading of a partition from snapshot sections. Malformed input produces an error, never a panic.

use crate::{
    LoadError, Store,
    effect::split_row,
    section::{DISK, END, HEADER, ROWS, STREAM, VIEW_ROWS, VIEW_VALUES, header},
    shape::{Shape, ShapeKind},
    stream::{OFFSET_MAX, StreamRows},
    table::Body,
    tier::{DiskRows, DiskStream, DiskTable, SegmentCache, Trees, can_tier},
    view::View,
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    row::{Layout, RowRef},
};

struct Loader {
    store: Store,
    disk: Option<(Trees, Arc<SegmentCache>)>,
    /// The table count from the header, once the header has been read.
    tables: Option<usize>,
    is_ended: bool,
    /// Whether the first section of each stream has been read, indexed by table ID.
    begun_streams: Vec<bool>,
}

impl Store {
    /// Builds a store from the `(kind, bytes)` sections of [`crate::ReadSnapshot::write`], in their original
    /// order.
    ///
    /// # Errors
    ///
    /// Fails if the sections are malformed or incomplete, or do not match `catalog`.
    pub fn load<B: AsRef<[u8]>>(
        catalog: Arc<Catalog>,
        sections: impl IntoIterator<Item = (u32, B)>,
    ) -> Result<Store, LoadError> {
        Store::load_tiered(catalog, sections, None)
    }

    /// Like [`Store::load`], but also accepts the sections of [`crate::ReadSnapshot::write_flushed`]. `disk`
    /// must have the trees of that flush.
    pub fn load_tiered<B: AsRef<[u8]>>(
        catalog: Arc<Catalog>,
        sections: impl IntoIterator<Item = (u32, B)>,
        disk: Option<(Trees, Arc<SegmentCache>)>,
    ) -> Result<Store, LoadError> {
        let begun_streams = vec![false; catalog.tables.len()];
        let mut loader =
            Loader { store: Store::new(catalog), disk, tables: None, is_ended: false, begun_streams };
        for (section, (kind, bytes)) in sections.into_iter().enumerate() {
            let result = loader.section(kind, bytes.as_ref());
            result.map_err(|reason| LoadError::Section { section, kind, reason })?;
        }

        if !loader.is_ended {
            return Err(LoadError::Incomplete("the end section is missing".into()));
        }

        loader.store.rebuild_derived_data().map_err(LoadError::Incomplete)?;
        loader.store.publish_disk_tables();
        Ok(loader.store)
    }
}

impl Loader {
    fn section(&mut self, kind: u32, bytes: &[u8]) -> Result<(), String> {
        if self.is_ended {
            return Err("unexpected section after the end section".into());
        }

        let Some(tables) = self.tables else { return self.begin(kind, bytes) };
        if kind == END {
            return self.end(tables, bytes);
        }

        let (table, rest) = bytes.split_first_chunk().ok_or("truncated table ID")?;
        let table = TableId::from_le_bytes(*table);
        let shapes = self.store.shapes.clone();
        let shape = shapes[..tables].get(usize::from(table));
        let shape = shape.ok_or_else(|| format!("unknown table ID {table}"))?;

        match (kind, shape.kind) {
            (ROWS, ShapeKind::Keyed | ShapeKind::Heap) => self.rows(table, shape, rest),
            (ROWS, ShapeKind::History) => self.history(table, shape, rest),
            (DISK, _) if can_tier(&self.store.catalog, table) => self.disk_rows(table, rest),
            (DISK, ShapeKind::Stream) => self.disk_stream(table, shape, rest),
            (STREAM, ShapeKind::Stream) => self.stream(table, shape, rest),
            (VIEW_ROWS, ShapeKind::View) => self.view_rows(table, shape, rest),
            (VIEW_VALUES, ShapeKind::View) => self.view_values(table, rest),
            _ => Err(format!("invalid section kind for table {table}")),
        }
    }

    fn begin(&mut self, kind: u32, bytes: &[u8]) -> Result<(), String> {
        if kind != HEADER {
            return Err("expected a header section".into());
        }

        // Only the table count is parsed. The rest is verified by encoding the expected header.
        let [_, _, low, high, ..] = *bytes else { return Err("truncated header".into()) };
        let count = usize::from(u16::from_le_bytes([low, high]));
        let catalog = &self.store.catalog;
        let shapes = &self.store.shapes;
        if count > shapes.len() || bytes != header(catalog, shapes, count) {
            return Err("the header has an unsupported version or does not match the catalog".into());
        }

        self.tables = Some(count);
        Ok(())
    }

    fn end(&mut self, tables: usize, bytes: &[u8]) -> Result<(), String> {
        let counts = (0..tables as TableId).flat_map(|id| {
            let count =
                if self.store.catalog.table(id).is_view() { 0 } else { self.store.estimated_count(id) };
            count.to_le_bytes()
        });
        if !counts.eq(bytes.iter().copied()) {
            return Err("the recorded row counts do not match the loaded rows".into());
        }

        // The catalog may have more views than the snapshot, but loading reads no disk rows to fill them.
        let mut added_views = self.store.views[tables..].iter().flatten();
        if added_views.any(|view| self.store.has_disk_rows(view.plan.source)) {
            return Err("a view over a table with disk rows is missing".into());
        }

        self.is_ended = true;
        Ok(())
    }

    fn disk_rows(&mut self, table: TableId, bytes: &[u8]) -> Result<(), String> {
        let disk =
            self.disk.as_ref().ok_or_else(|| format!("the data files of table {table} are missing"))?;
        let rows = DiskTable::open(table, self.store.catalog.table(table), bytes, disk)?;
        self.store.table_mut(table).disk = Some(DiskRows::new(Arc::new(rows)));
        Ok(())
    }

    fn disk_stream(&mut self, table: TableId, shape: &Shape, bytes: &[u8]) -> Result<(), String> {
        let has_begun = std::mem::replace(&mut self.begun_streams[usize::from(table)], true);
        let disk = self.disk.as_ref().and_then(|(trees, _)| DiskStream::open(table, shape, bytes, trees));
        let Some(disk) = disk.filter(|disk| !has_begun && disk.offsets.end <= OFFSET_MAX) else {
            return Err(format!("the disk metadata of stream {table} is malformed or lacks its data files"));
        };

        *self.store.table_mut(table).stream_mut() = StreamRows::open(shape.layout.fixed_width, disk);
        Ok(())
    }

    fn rows(&mut self, table: TableId, shape: &Shape, mut bytes: &[u8]) -> Result<(), String> {
        let rows = self.store.table_mut(table).rows_mut();
        while !bytes.is_empty() {
            let (row, rest) = split_row(shape, bytes).map_err(|error| error.to_string())?;
            let vacancy =
                rows.vacancy(row).ok_or_else(|| format!("duplicate primary key in table {table}"))?;
            rows.insert(vacancy, row).ok_or_else(|| format!("table {table} is full"))?;
            bytes = rest;
        }

        Ok(())
    }

    fn history(&mut self, table: TableId, shape: &Shape, mut bytes: &[u8]) -> Result<(), String> {
        let history = self.store.table_mut(table).history_mut();

        // Collect the consecutive rows of one key, and load them together when the key changes.
        let mut run: Vec<RowRef<'_>> = Vec::new();
        while !bytes.is_empty() {
            let (row, rest) = split_row(shape, bytes).map_err(|error| error.to_string())?;
            bytes = rest;

            if !run.is_empty() && !history.keying.same(run[0], row) {
                if !history.load_key(&run) {
                    return Err(format!("table {table} is full"));
                }
                run.clear();
            }
            if run.last().is_some_and(|last| history.time.read(row.fixed) < history.time.read(last.fixed)) {
                return Err(format!("rows of table {table} are not in time order"));
            }
            run.push(row);
        }

        if !run.is_empty() && !history.load_key(&run) {
            return Err(format!("table {table} is full"));
        }
        Ok(())
    }

    fn stream(&mut self, table: TableId, shape: &Shape, bytes: &[u8]) -> Result<(), String> {
        let (offset, mut bytes) = bytes.split_first_chunk().ok_or("truncated stream offset")?;
        let offset = u64::from_le_bytes(*offset);
        let begun = &mut self.begun_streams[usize::from(table)];
        let stream = self.store.tables[usize::from(table)].stream_mut();

        // The first section sets the stream's start, and each later one must continue at its end.
        if !*begun {
            *begun = true;
            if offset > OFFSET_MAX {
                return Err(format!("stream offset {offset} is out of range"));
            }
            *stream = StreamRows::new(shape.layout.fixed_width, offset);
        } else if offset != stream.bounds().1 {
            return Err(format!("expected offset {} in stream {table}, found {offset}", stream.bounds().1));
        }

        while !bytes.is_empty() {
            let (timestamp_us, rest) = bytes.split_first_chunk().ok_or("truncated timestamp")?;
            let (row, rest) = split_row(shape, rest).map_err(|error| error.to_string())?;
            let appended = stream.append(row, i64::from_le_bytes(*timestamp_us));
            appended.ok_or_else(|| format!("stream {table} is full"))?;
            bytes = rest;
        }

        Ok(())
    }

    fn saved_view(&mut self, table: TableId) -> Result<&mut View, String> {
        match &mut self.store.views[usize::from(table)] {
            Some(view) if self.store.tables[usize::from(view.plan.source)].has_saved_views() => Ok(view),
            _ => Err(format!("unexpected data for view {table}, which is rebuilt from its source")),
        }
    }

    fn view_rows(&mut self, table: TableId, shape: &Shape, mut bytes: &[u8]) -> Result<(), String> {
        let view = self.saved_view(table)?;

        // Stored view rows have internal aggregate state after the visible columns.
        let layout = Layout { fixed_width: view.plan.stored_width, ..shape.layout.clone() };
        while !bytes.is_empty() {
            let (row, rest) = layout.split(bytes).map_err(|error| error.to_string())?;
            // Validate the strings, using an image without the aggregate state.
            split_row(shape, &[&row.fixed[..shape.layout.fixed_width], row.tail].concat())
                .map_err(|error| error.to_string())?;
            if !view.load(row) {
                return Err(format!("view {table} has a duplicate group or an invalid count"));
            }

            bytes = rest;
        }

        Ok(())
    }

    fn view_values(&mut self, table: TableId, mut bytes: &[u8]) -> Result<(), String> {
        let view = self.saved_view(table)?;
        while !bytes.is_empty() {
            let (count, rest) = bytes.split_first_chunk().ok_or("truncated value count")?;
            let (length, rest) = rest.split_first_chunk().ok_or("truncated value length")?;
            let length = u32::from_le_bytes(*length) as usize;
            let (key, rest) = rest.split_at_checked(length).ok_or("truncated value")?;
            if !view.values.load(u64::from_le_bytes(*count), key) {
                return Err(format!("view {table} has a duplicate value or an invalid count"));
            }

            bytes = rest;
        }

        Ok(())
    }
}

impl Store {
    /// Rebuilds the data that snapshots omit: secondary indexes and views over tables in memory.
    fn rebuild_derived_data(&mut self) -> Result<(), String> {
        for (id, table) in self.tables.iter_mut().enumerate() {
            for index in &mut table.indexes {
                match &table.body {
                    Body::Rows(rows) => index.fill(rows.rows.pages.iter()),
                    Body::History(history) => index.fill(history.keys().flatten().map(|row| (0, row))),
                    _ => unreachable!("only tables have indexes"),
                }

                if index.has_duplicates() {
                    return Err(format!("duplicate unique key in table {id}"));
                }
            }
        }

        for (id, table) in self.tables.iter().enumerate() {
            for view_id in &table.views {
                let view = self.views[usize::from(*view_id)].as_mut().expect("the view is stored");
                let added = match &table.body {
                    _ if table.has_saved_views() => Ok(()),
                    Body::Rows(rows) => {
                        rows.rows.pages.iter().try_for_each(|(_, row)| view.add_unchecked(row))
                    }
                    Body::History(history) => {
                        history.keys().flatten().try_for_each(|row| view.add_unchecked(row))
                    }
                    _ => unreachable!("a view's source is a table or a stream"),
                };

                added.map_err(|error| error.for_view(*view_id).message(&self.catalog))?;
                if !view.check_sums() {
                    return Err(format!(
                        "SUM in view {view_id} over table {id} is inconsistent or overflows"
                    ));
                }
            }
        }

        Ok(())
    }
}
