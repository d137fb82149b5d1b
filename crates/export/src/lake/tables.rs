//! The thread for full table exports. Once per period, it writes all tables of an export as of the same point
//! in time. Each table is a single file, so it appears atomically. Partition 0 stores the last exported
//! period. Changes between exports are not tracked.

use super::{layout, progress::next_table_export, store::FileStore};
use crate::{calls::Caller, stats::PartitionExportStats};
use anyhow::{Context, Result};
use std::{sync::Arc, time::Duration};
use tollgate_backup::object_storage::NewFile;
use tollgate_config::export::ExportConfig;
use tollgate_engine::partition::PositionedSnapshot;
use tollgate_formats::columnar::{ColumnarFormat, ColumnarWriter, Field, FieldType, StoredColumns};
use tollgate_node::background::Backoff;
use tollgate_node::runtime::executors::READ_SNAPSHOT_TIMEOUT;
use tollgate_procedures::builtin::exports::{ExportCommit, ExportList};
use tollgate_schema::{lake, value::Value};
use tollgate_storage::tier::DiskError;
use tollgate_sys::{clock, stop::StopSignal, threads::lower_priority};

/// Maximum sleep before rechecking the wall clock, which may have been adjusted.
const WAIT_MAX_US: i64 = 10_000_000;

/// The worker for the full table exports of one Parquet export.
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
    /// Runs the export until it is stopped.
    pub(crate) fn run(self, stop: &Arc<StopSignal>) {
        lower_priority();
        let period_us = self.export.tables_every_us();
        let mut backoff = Backoff::default();
        let mut last_us = None;

        while !stop.is_stopped() {
            let now_us = clock::wall_us();
            let Some(start_us) = next_table_export(last_us, now_us, period_us) else {
                let wait_us = (period_us - now_us.rem_euclid(period_us)).min(WAIT_MAX_US);
                stop.wait_until(clock::now() + Duration::from_micros(wait_us as u64));
                continue;
            };

            match DiskError::catch(|| self.write_period(start_us, stop))
                .unwrap_or_else(|error| Err(error.into()))
            {
                Ok(()) => {
                    last_us = Some(start_us);
                    backoff.succeeded();
                }
                Err(_) if stop.is_stopped() => {}
                Err(error) => {
                    for stats in &self.tables {
                        stats.record_error(&super::describe(&error));
                    }
                    stop.wait_until(clock::now() + backoff.failed());
                }
            }
        }
    }

    /// Exports each table that has not been exported for this period yet.
    fn write_period(&self, start_us: i64, stop: &Arc<StopSignal>) -> Result<()> {
        // Export names cannot contain a slash, so this key cannot collide with the name of an export.
        let name = format!("{}/picture", self.export.name);
        let positions = self.caller.call(0, &ExportList {})?;
        let cell = self.caller.node.router.ring().cell().map(|cell| cell.name.as_str());
        let store = FileStore::open(&self.export, "tables", cell, stop)?;
        let mut snapshot = None;

        for (position, stats) in self.tables.iter().enumerate() {
            let last = positions.iter().find(|last| last.export == name && last.stream == stats.stream_name);
            if last.is_some_and(|last| last.next_offset >= start_us) {
                stats.mark_running();
                continue;
            }

            let snapshot = match &mut snapshot {
                Some(snapshot) => snapshot,
                None => {
                    let time_us = clock::wall_us();
                    snapshot.insert(DatabaseSnapshot {
                        time_us,
                        views: self.caller.node.executors.freeze_all(READ_SNAPSHOT_TIMEOUT)?,
                    })
                }
            };

            // Release the pages and data files of all tables but those that remain to be exported.
            for view in &mut snapshot.views {
                let remaining = self.tables[position..].iter();
                let tables =
                    remaining.filter_map(|stats| view.rows.catalog().find(&stats.stream_name)).collect();
                view.rows.narrow(&tables);
            }

            if let Some(table) = self.caller.node.router.registry().catalog().find(&stats.stream_name) {
                self.caller.audit_read(table);
            }

            let path = layout::table_file(&stats.stream_name, start_us, cell);
            let Some(rows) = write(&stats.stream_name, snapshot, store.create(&path)?, stop)? else { break };
            let export = name.clone();
            let stream = stats.stream_name.clone();
            self.caller.call(0, &ExportCommit { export, stream, next_offset: start_us })?;
            stats.record_file(&path.to_string(), rows);
        }

        Ok(())
    }
}

/// Writes a table as Parquet, using the snapshot's schema. Returns the row count, or `None` if the
/// export is stopped.
fn write(
    table: &str,
    snapshot: &DatabaseSnapshot,
    file: Box<dyn NewFile + '_>,
    stop: &StopSignal,
) -> Result<Option<u64>> {
    let catalog = snapshot.views[0].rows.catalog();
    let id = catalog.find(table).with_context(|| format!("unknown table {table}"))?;
    let columns = StoredColumns::new(catalog.table(id));
    let fields = columns.fields().chain([Field::new(lake::TIME, FieldType::Timestamp)]);
    let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields, file)?;

    let views = if catalog.is_replicated(id) { &snapshot.views[..1] } else { &snapshot.views };
    let time = [Value::Timestamp(snapshot.time_us)];
    let mut rows = 0_u64;
    for row in views.iter().flat_map(|view| view.rows.stream_rows(id)) {
        if rows.is_multiple_of(4096) && stop.is_stopped() {
            return Ok(None);
        }
        writer.push_stored(&columns, row.row(), &time)?;
        rows += 1;
    }

    writer.finish()?.publish()?;
    Ok(Some(rows))
}
