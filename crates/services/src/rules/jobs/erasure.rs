//! The data erasure job. It deletes an entity's rows from tables and optionally from streams, then has every
//! node replace its log and snapshots.

use super::{Job, PROGRESS_INTERVAL};
use crate::rules::deployment::active_pack;
use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_analysis::{
    HistorySnapshot, Progress,
    erasure::{self, Erase, EraseFromStreams, ErasureMatches, Exporter},
};
use tollgate_cluster::consensus::Consensus;
use tollgate_node::settings;
use tollgate_procedures::Abort;
use tollgate_sys::clock;
use utoipa::ToSchema;

/// Maximum number of search passes. An entity that remains active creates new rows between passes.
const SEARCHES_MAX: usize = 5;

/// The entity to erase and the scope of the erasure.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = ErasureRequest)]
#[serde(deny_unknown_fields)]
pub struct Erasure {
    /// The entity name, such as `user`.
    pub entity: String,
    /// The entity key.
    pub key: String,
    /// Whether to trim streams up to the entity's last row. This also removes other entities' earlier rows.
    #[serde(default)]
    pub trim_streams: bool,
    /// Whether to skip replacing the log and snapshots, so that a later erasure can do it once for several
    /// entities.
    #[serde(default)]
    pub keep_files: bool,
}

/// The data that an erasure deleted, and the data that remains.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ErasureResult {
    /// The number of deleted rows per table.
    pub deleted: BTreeMap<String, u64>,
    /// The number of rows trimmed from streams, including those of other entities.
    pub trimmed_from_streams: u64,
    /// The number of the entity's rows that remain, per stream or view.
    pub left_in_streams: BTreeMap<String, u64>,
    /// The number of audit events that may mention the entity.
    pub left_in_audit_trail: u64,
    /// Whether the log and snapshots were replaced.
    pub are_files_replaced: bool,
    /// The nodes that are down, which replace their files when they rejoin.
    pub left_on_nodes: Vec<String>,
    /// The name of this cell, if it is one. The erasure must be repeated in the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
}

impl Job {
    /// Deletes the entity's data until a search finds no more, and returns a summary.
    ///
    /// # Errors
    ///
    /// Fails if new events keep arriving for the entity or the files cannot be replaced.
    pub fn erase(&mut self, pack: &str, request: &Erasure) -> Result<ErasureResult> {
        self.frees_space = true;
        let mut deleted = BTreeMap::<String, u64>::new();
        let mut trimmed = None;
        for _ in 0..SEARCHES_MAX {
            let ErasureMatches { fingerprint, has_deleted, in_tables, in_streams, stream_ends, in_audit_log } =
                self.search_and_delete(pack, request)?;
            if has_deleted {
                for (table, rows) in in_tables {
                    *deleted.entry(table).or_default() += rows;
                }
            } else if request.trim_streams && trimmed.is_none() && !stream_ends.is_empty() {
                let exporters = self.exporters();
                trimmed =
                    Some(self.call(EraseFromStreams { fingerprint, matches: stream_ends, exporters })?);
            } else {
                let left_on_nodes = if request.keep_files { None } else { Some(self.purge()?) };
                return Ok(ErasureResult {
                    deleted,
                    trimmed_from_streams: trimmed.unwrap_or(0),
                    left_in_streams: in_streams,
                    left_in_audit_trail: in_audit_log,
                    are_files_replaced: left_on_nodes.is_some(),
                    left_on_nodes: left_on_nodes.unwrap_or_default(),
                    cell: self.service.router.ring().cell().map(|cell| cell.name.clone()),
                });
            }
        }

        bail!("new events keep arriving for this {}; stop them and run the erasure again", request.entity)
    }

    fn search_and_delete(
        &mut self,
        pack: &str,
        Erasure { entity, key, .. }: &Erasure,
    ) -> Result<ErasureMatches> {
        let (views, registry) = self.snapshot()?;
        let pack = active_pack(&registry, pack)?;
        let history = HistorySnapshot::new(&views, self.scratch());

        let submit = self.submitter();
        let mut failure = None;
        let mut delete =
            |call: Erase| submit(call).map_err(|error| Abort::user(failure.insert(error).to_string()));

        let subject = (entity.as_str(), key.as_str());
        erasure::run(&history, registry.policies(), pack, subject, clock::wall_us(), &mut delete, self)
            .map_err(|error| failure.unwrap_or_else(|| error.into()))
    }

    fn exporters(&self) -> Vec<Exporter> {
        let retention = match &self.service.cluster {
            Some(cluster) => cluster.retention(),
            None => settings::retention(&self.service.config),
        };

        retention
            .exports
            .into_iter()
            .map(|retained| Exporter { export: retained.export, stream: retained.stream })
            .collect()
    }

    /// Waits until all live nodes have replaced their log and snapshots. Returns the names of the remaining
    /// nodes, which replace their files when they rejoin.
    fn purge(&mut self) -> Result<Vec<String>> {
        let service = self.service.clone();
        let failures = || service.board.snapshots.lock().failed;
        let failures_before = failures();
        let backup_failures = || service.board.backup.lock().failures;
        let backup_failures_max = backup_failures() + 3;
        let index = service.replication.change(Consensus::request_purge);
        self.begin("replacing the log and the snapshots", None);

        loop {
            std::thread::park_timeout(PROGRESS_INTERVAL);
            let pending = service.replication.read(|consensus| consensus.unpurged_members(index));
            if !pending.iter().any(|member| member.is_in_progress) {
                return Ok(pending.into_iter().map(|member| member.name).collect());
            }

            ensure!(
                failures() == failures_before,
                "the rows were deleted, but remain on disk until a snapshot succeeds; see the server log \
                 for the snapshot error"
            );
            ensure!(
                backup_failures() < backup_failures_max
                    || !service.replication.read(Consensus::is_backup_awaited),
                "the rows were deleted, but remain on disk until continuous backup succeeds; see the server \
                 log for the backup error"
            );
            self.report_progress()?;
        }
    }
}
