//! The thread for full table exports. Once per period, it writes all tables of an export as of the same point
//! in time. Each table is a single file, so it appears atomically. Partition 0 stores the last exported
//! period. Changes between exports are not tracked.

use super::{
    layout::{self, TIME_COLUMN},
    progress::next_picture,
    store::FileStore,
};
use crate::export::{calls::Caller, retry::Backoff, stats::PartitionExportStats};
use anyhow::{Context, Result};
use std::{sync::Arc, time::Duration};
use tollgate_config::export::ExportConfig;
use tollgate_engine::partition::PositionedSnapshot;
use tollgate_formats::columnar::{ColumnarFormat, ColumnarWriter, Field, FieldType, StoredColumns};
use tollgate_node::runtime::executors::FREEZE_MAX;
use tollgate_procedures::builtin::exports::{ExportKeep, ExportList};
use tollgate_schema::value::Value;
use tollgate_sys::{clock, stop::StopSignal, threads::lower_priority};

/// The wall clock may be set while the thread waits, so it looks at it again after so long.
const WAIT_MAX_US: i64 = 10_000_000;

/// The tables of one export.
pub(crate) struct TableExport {
    pub(crate) export: ExportConfig,
    pub(crate) caller: Caller,
    pub(crate) tables: Vec<Arc<PartitionExportStats>>,
}

/// A consistent snapshot of all partitions.
struct DatabaseSnapshot {
    /// The snapshot contains every transaction acknowledged before this time.
    time_us: i64,
    views: Vec<PositionedSnapshot>,
}

impl TableExport {
    /// Until told to stop.
    pub(crate) fn run(self, stop: &StopSignal) {
        lower_priority();
        let (period_us, mut backoff, mut last_us) = (self.export.tables_every_us(), Backoff::default(), None);
        while !stop.is_stopped() {
            let now_us = clock::wall_us();
            let Some(start_us) = next_picture(last_us, now_us, period_us) else {
                let wait_us = (period_us - now_us.rem_euclid(period_us)).min(WAIT_MAX_US);
                stop.wait_until(clock::now() + Duration::from_micros(wait_us as u64));
                continue;
            };
            match self.write_period(start_us, stop) {
                Ok(()) => {
                    last_us = Some(start_us);
                    backoff.succeeded();
                }
                Err(error) => {
                    self.tables.iter().for_each(|facts| facts.waits(&format!("{error:#}")));
                    stop.wait_until(clock::now() + Duration::from_millis(backoff.failed()));
                }
            }
        }
    }

    /// Writes the pictures of a period that are not there yet.
    fn write_period(&self, start_us: i64, stop: &StopSignal) -> Result<()> {
        // No export has a slash in its name.
        let name = format!("{}/picture", self.export.name);
        let positions = self.caller.call(0, &ExportList {})?;
        let store = FileStore::open(&self.export, "tables")?;
        let mut moment = None;
        for facts in &self.tables {
            let last = positions.iter().find(|last| last.export == name && last.stream == facts.stream_name);
            if last.is_some_and(|last| last.next_offset >= start_us) {
                facts.runs();
                continue;
            }
            let moment = match &mut moment {
                Some(moment) => moment,
                None => {
                    let time_us = clock::wall_us();
                    moment.insert(DatabaseSnapshot {
                        time_us,
                        views: self.caller.node.executors.freeze_all(FREEZE_MAX)?,
                    })
                }
            };
            let Some((content, rows)) = encode(&facts.stream_name, moment, stop)? else { break };
            let path = layout::picture(&facts.stream_name, start_us);
            store.create(&path, content)?;
            let (export, stream) = (name.clone(), facts.stream_name.clone());
            self.caller.call(0, &ExportKeep { export, stream, next_offset: start_us })?;
            facts.note_file(&path.to_string(), rows);
        }
        Ok(())
    }
}

/// A table's file with the columns that it has at that moment, and how many rows it has. `None`: the export
/// was stopped meanwhile.
fn encode(table: &str, moment: &DatabaseSnapshot, stop: &StopSignal) -> Result<Option<(Vec<u8>, u64)>> {
    let catalog = moment.views[0].rows.catalog();
    let id = catalog.find(table).with_context(|| format!("there is no table {table}"))?;
    let columns = StoredColumns::of(catalog.table(id));
    let fields = columns.fields().chain([Field::new(TIME_COLUMN, FieldType::Timestamp)]);
    let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields, Vec::new())?;
    let views = if catalog.is_replicated(id) { &moment.views[..1] } else { &moment.views };
    let (time, mut rows) = ([Value::Timestamp(moment.time_us)], 0_u64);
    for row in views.iter().flat_map(|view| view.rows.scan(id)) {
        if rows.is_multiple_of(4096) && stop.is_stopped() {
            return Ok(None);
        }
        writer.push_stored(&columns, row.row(), &time)?;
        rows += 1;
    }
    Ok(Some((writer.finish()?, rows)))
}
