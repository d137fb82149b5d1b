//! Exports committed stream rows from the leader to an external Kafka cluster. Each export's position is
//! stored as a row alongside the stream, so that expiry retains unexported rows.
//!
//! In reading order:
//! - `progress` and `retry` decide what to resend and when to give up. They perform no I/O.
//! - `calls` and `partition_export` export one partition's rows. `dead_letters` handles rejected rows.
//! - `target` and `topics` access the external cluster.
//! - `at_least_once` and `exactly_once` (with `checkpoint`) implement the two delivery guarantees.
//! - `error`: the failures that interrupt an export. [`stats`]: the status shown to operators.
//! - `lake` exports to Parquet files instead of Kafka.
//! - [`webhooks`] delivers events to HTTP endpoints.
//!
//! Exports run on dedicated threads, in addition to those of librdkafka. They do not read the write-ahead
//! log.

mod at_least_once;
mod calls;
mod checkpoint;
mod dead_letters;
mod error;
mod exactly_once;
mod lake;
mod partition_export;
mod progress;
mod retry;
mod source;
pub mod stats;
mod target;
mod topics;
pub mod webhooks;

pub use source::SourceNode;

use anyhow::{Context, Result, bail};
use at_least_once::AtLeastOnce;
use calls::Caller;
use exactly_once::ExactlyOnce;
use lake::{StreamExport, TableExport};
use partition_export::PartitionExport;
use stats::PartitionExportStats;
use std::{sync::Arc, thread::JoinHandle, time::Instant};
use tollgate_config::{
    StorageLocation,
    export::{ExportConfig, ExportFormat, ExportMode},
};
use tollgate_formats::{Encoder, Format, Options};
use tollgate_node::{
    background::WorkKind, calls::schema_change::SchemaDependent, runtime::thread::join,
    settings::replicated::ReplicatedConfig,
};
use tollgate_procedures::builtin::lake::LakeStart;
use tollgate_registry::Registry;
use tollgate_schema::catalog::{Catalog, TableDef, TableKind};
use tollgate_sys::stop::StopSignal;

/// Rejects an export that requires a Cargo feature that this build lacks.
pub fn check_features(export: &ExportConfig) -> Result<()> {
    match &export.to {
        Some(StorageLocation::Bucket(location)) => tollgate_backup::object_storage::check_features(location)
            .with_context(|| format!("export {}", export.name)),
        _ => target::connector(export).map(drop),
    }
}

/// Validates the exports against the schema and librdkafka's configuration rules.
///
/// # Errors
///
/// Returns an error that names the invalid export and key.
pub fn check(exports: &[ExportConfig], catalog: &Catalog) -> Result<()> {
    for export in exports {
        if export.is_lake() {
            lake::check(export, catalog)?;
            continue;
        }

        target::connector(export)?;
        for stream in export.streams(catalog)? {
            encoder(export, stream.def)?;
        }
    }

    Ok(())
}

fn encoder(export: &ExportConfig, def: &TableDef) -> Result<Encoder> {
    let format = match export.format() {
        ExportFormat::Csv => Format::Csv,
        ExportFormat::Json => Format::Json,
        ExportFormat::Avro => Format::Avro,
        ExportFormat::Parquet => anyhow::bail!("Parquet cannot be used as a Kafka message format"),
    };

    let options = Options { value_format: format, key_format: format, ..Options::default() };
    let key: &[usize] = match &def.kind {
        TableKind::Stream { key, .. } => key,
        _ => &[],
    };
    Encoder::new(def, key, &options).with_context(|| format!("export {}: streams: {}", export.name, def.name))
}

/// A schema change check that rejects changes that would break a configured export.
pub struct ExportedStreams(pub Arc<ReplicatedConfig>);

impl SchemaDependent for ExportedStreams {
    fn check(&self, registry: &Registry) -> anyhow::Result<()> {
        let checked = check(&self.0.exports(), registry.catalog());
        checked.context("this change would break a configured export")?;

        // Also check the tables that only other nodes can export. This node's configuration may lack the
        // target of an export, but another node runs that export when it becomes the leader.
        match self.0.exported_tables().iter().find(|name| registry.catalog().find(name).is_none()) {
            Some(name) => {
                bail!("{name} is exported; remove it from the configuration of all nodes first")
            }
            None => Ok(()),
        }
    }

    fn on_schema_change(&self, _registry: &Registry) {}
}

/// A handle to the running export threads.
pub struct Exports {
    stop: Arc<StopSignal>,
    threads: Vec<JoinHandle<()>>,
}

impl Exports {
    /// Starts one thread per at-least-once export, one per stream partition of an exactly-once export, and up
    /// to two per Parquet export.
    ///
    /// `suspended` names the exports for which this node has no destination.
    pub fn start(configured: &[ExportConfig], suspended: Vec<String>, node: &SourceNode) -> Result<Exports> {
        let mut exports = Exports { stop: Arc::default(), threads: Vec::new() };
        let lakes = configured.iter().filter(|export| node.stats.has_batches(export));
        let names = lakes.map(|export| export.name.clone()).chain(suspended).collect();
        let start = LakeStart { exports: names, restored_us: node.restored_us };

        // A restore or a removed export must be recorded even if no Parquet export runs now.
        let work = node.supervisor.register(WorkKind::Maintenance, "export state");
        let caller = Caller::new(node.clone(), "")?;
        let call = start.clone();
        exports.threads.push(work.spawn_thread(exports.stop.clone(), move || Ok(caller.call_all(&call)?))?);

        for export in configured {
            let all = node.stats.for_export(&export.name);
            if export.is_lake() {
                exports.start_lake(export, all, &start, node)?;
            } else {
                exports.start_kafka(export, all, node)?;
            }
        }

        Ok(exports)
    }

    fn start_kafka(
        &mut self,
        export: &ExportConfig,
        all: Vec<Arc<PartitionExportStats>>,
        node: &SourceNode,
    ) -> Result<()> {
        let connector = target::connector(export)?;
        match export.mode() {
            ExportMode::AtLeastOnce => self.spawn(export, node, move |export, caller, stop| {
                let partitions = all.iter().map(|stats| partition_export(&caller.node, &export, stats));
                let partitions = partitions.collect::<Result<_>>()?;
                AtLeastOnce::new(export, connector.clone(), caller, partitions).run(stop);
                Ok(())
            }),
            ExportMode::ExactlyOnce => all.into_iter().try_for_each(|stats| {
                let connector = connector.clone();
                self.spawn(export, node, move |export, caller, stop| {
                    let partition = partition_export(&caller.node, &export, &stats)?;
                    ExactlyOnce::new(export, connector.clone(), caller, partition).run(stop);
                    Ok(())
                })
            }),
        }
    }

    /// Starts separate threads for streams and tables, so that a large table export does not delay stream
    /// rows.
    fn start_lake(
        &mut self,
        export: &ExportConfig,
        all: Vec<Arc<PartitionExportStats>>,
        start: &LakeStart,
        node: &SourceNode,
    ) -> Result<()> {
        let (tables, streams): (Vec<_>, Vec<_>) = all.into_iter().partition(|stats| stats.mode.is_none());
        if !streams.is_empty() {
            let start = start.clone();
            self.spawn(export, node, move |export, caller, stop| {
                StreamExport::new(export, caller, start.clone(), &streams).run(stop);
                Ok(())
            })?;
        }
        if !tables.is_empty() {
            self.spawn(export, node, move |export, caller, stop| {
                TableExport { export, caller, tables: tables.clone() }.run(stop);
                Ok(())
            })?;
        }

        Ok(())
    }

    /// Spawns a supervised thread. `run` must create its worker, so that a restart after a panic resumes from
    /// the stored position.
    fn spawn(
        &mut self,
        export: &ExportConfig,
        node: &SourceNode,
        run: impl Fn(ExportConfig, Caller, &Arc<StopSignal>) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let work = node.supervisor.register(WorkKind::Export, &export.name);
        let export = export.clone();
        let node = node.clone();
        let stop = self.stop.clone();

        let body = move || run(export.clone(), Caller::new(node.clone(), &export.name)?, &stop);
        self.threads.push(work.spawn_thread(self.stop.clone(), body)?);
        Ok(())
    }

    /// Stops all exports and waits until `deadline` for them to save their positions.
    pub fn stop(self, deadline: Instant) {
        self.stop.stop();
        for thread in self.threads {
            join(thread, deadline);
        }
    }
}

fn partition_export(
    node: &SourceNode,
    export: &ExportConfig,
    stats: &Arc<PartitionExportStats>,
) -> Result<PartitionExport> {
    let registry = node.router.registry();
    let stream = registry.catalog().table(stats.stream);
    Ok(PartitionExport::new(stats.clone(), encoder(export, stream)?, stream.layout.clone(), node.cluster_id))
}
