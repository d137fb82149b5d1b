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
pub(crate) mod partition_export;
mod progress;
mod retry;
mod source;
pub mod stats;
mod target;
mod topics;

pub use source::SourceNode;

use anyhow::{Context, Result};
use at_least_once::AtLeastOnce;
use calls::Caller;
use exactly_once::ExactlyOnce;
use lake::{StreamExport, TableExport};
use partition_export::PartitionExport;
use stats::PartitionExportStats;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::JoinHandle,
    time::Instant,
};
use tollgate_config::{
    export::{ExportConfig, ExportMode},
    replicated::ReplicatedConfig,
};
use tollgate_formats::{Encoder, Options};
use tollgate_node::{calls::schema_change::SchemaDependent, runtime::thread::join};
use tollgate_registry::Registry;
use tollgate_schema::catalog::{Catalog, TableDef, TableKind};
use tollgate_sys::stop::StopSignal;

pub use target::check_features;

/// Checks the exports against the schema and the library; the error names the key.
pub fn check(exports: &[ExportConfig], catalog: &Catalog) -> Result<()> {
    for export in exports {
        if export.is_lake() {
            lake::check(export, catalog)?;
            continue;
        }
        target::check(export)?;
        for stream in export.streams(catalog)? {
            encoder(export, stream.def)?;
        }
    }
    Ok(())
}

fn encoder(export: &ExportConfig, def: &TableDef) -> Result<Encoder> {
    let format = export.format().of_messages().context("Parquet is no format of messages")?;
    let options = Options { value_format: format, key_format: format, ..Options::default() };
    let key: &[usize] = match &def.kind {
        TableKind::Stream { key, .. } => key,
        _ => &[],
    };
    Encoder::new(def, key, &options).with_context(|| format!("export {}: streams: {}", export.name, def.name))
}

/// The streams and tables that the configuration exports stay while the server runs.
pub struct ExportedStreams(pub Arc<ReplicatedConfig>);

impl SchemaDependent for ExportedStreams {
    fn check(&self, registry: &Registry) -> Result<(), String> {
        let checked = check(&self.0.exports(), registry.catalog());
        checked.map_err(|error| format!("the configuration exports it, and after this change {error:#}"))?;
        // This node's file may lack the target of an export whose rows wait for another leader.
        match self.0.exported_tables().iter().find(|name| registry.catalog().find(name).is_none()) {
            Some(name) => {
                Err(format!("the configuration exports {name}: take it out of all nodes' files first"))
            }
            None => Ok(()),
        }
    }

    fn follow(&self, _registry: &Registry) {}
}

/// The exports that run.
pub struct Exports {
    stop: Arc<StopSignal>,
    threads: Vec<JoinHandle<()>>,
}

impl Exports {
    /// Starts one thread for each that sends at least once, and one for each partition of each stream of the
    /// others.
    pub fn start(configured: &[ExportConfig], node: &SourceNode) -> Result<Exports> {
        let mut exports = Exports { stop: Arc::default(), threads: Vec::new() };
        for export in configured {
            if export.is_lake() {
                exports.start_lake(export, node)?;
                continue;
            }
            let mut partition_exports = Vec::new();
            for facts in &node.facts.of(&export.name) {
                partition_exports.push(partition_export(node, export, facts)?);
            }
            match export.mode() {
                ExportMode::AtLeastOnce => {
                    let facts = partition_exports
                        .iter()
                        .map(|partition_export| partition_export.facts.clone())
                        .collect();
                    let run = AtLeastOnce::new(export.clone(), Caller::new(node.clone())?, partition_exports);
                    exports.spawn(facts, move |stop| run.run(stop))?;
                }
                ExportMode::ExactlyOnce => {
                    for partition_export in partition_exports {
                        let facts = vec![partition_export.facts.clone()];
                        let run =
                            ExactlyOnce::new(export.clone(), Caller::new(node.clone())?, partition_export);
                        exports.spawn(facts, move |stop| run.run(stop))?;
                    }
                }
            }
        }
        Ok(exports)
    }

    /// Streams and tables have a thread each, so that no row waits for a large picture.
    fn start_lake(&mut self, export: &ExportConfig, node: &SourceNode) -> Result<()> {
        let (tables, streams): (Vec<_>, Vec<_>) =
            node.facts.of(&export.name).into_iter().partition(|facts| facts.mode.is_none());
        if !streams.is_empty() {
            let run = StreamExport::new(export.clone(), Caller::new(node.clone())?, &streams);
            self.spawn(streams, move |stop| run.run(stop))?;
        }
        if !tables.is_empty() {
            let run = TableExport { export: export.clone(), caller: Caller::new(node.clone())?, tables };
            self.spawn(run.tables.clone(), move |stop| run.run(stop))?;
        }
        Ok(())
    }

    /// Nothing depends on an export: one that panics is shown as stopped, and the node goes on.
    fn spawn(
        &mut self,
        facts: Vec<Arc<PartitionExportStats>>,
        work: impl FnOnce(&StopSignal) + Send + 'static,
    ) -> Result<()> {
        let stop = self.stop.clone();
        let guarded = move || {
            if catch_unwind(AssertUnwindSafe(|| work(&stop))).is_err() {
                facts.iter().for_each(|facts| facts.stops("its thread panicked; the log says where"));
            }
        };
        let thread = std::thread::Builder::new().name("export".to_string());
        let thread = thread.spawn(guarded).context("an export's thread could not be started")?;
        self.threads.push(thread);
        Ok(())
    }

    /// Sends no more rows, and keeps how far it came.
    pub fn stop(self, deadline: Instant) {
        self.stop.stop();
        self.threads.into_iter().for_each(|thread| join(thread, deadline));
    }
}

fn partition_export(
    node: &SourceNode,
    export: &ExportConfig,
    facts: &Arc<PartitionExportStats>,
) -> Result<PartitionExport> {
    let encoder = encoder(export, node.router.registry().catalog().table(facts.stream))?;
    Ok(PartitionExport::new(facts.clone(), encoder, node.cluster_start_ms))
}
