//! The job that forgets somebody: in tables, in streams if that is wanted, and then in every node's files.

use super::{Job, STEP, TELL_EVERY};
use crate::rules::deployment::in_force;
use anyhow::{Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use tollgate_cluster::consensus::Consensus;
use tollgate_node::peers::cluster::Cluster;
use tollgate_rules::analysis::{
    HistorySnapshot, Progress,
    erasure::{self, Erase, EraseFromStreams, ErasureMatches, Exporter},
};

/// Who keeps paying while he is erased leaves new rows each time.
const SEARCHES_MAX: usize = 5;

/// Who is to be forgotten, and where.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Erasure {
    entity: String,
    key: String,
    /// Streams forget all rows up to the last one about him, those about others too.
    #[serde(default)]
    trim_streams: bool,
    /// The log and the snapshots stay as they are, until a later erasure replaces them for all.
    #[serde(default)]
    keep_files: bool,
}

impl Job {
    /// Deletes until a search finds nothing.
    pub fn erase(&mut self, pack: &str, whom: &Erasure) -> Result<Json> {
        self.frees_space = true;
        let (mut deleted, mut trimmed) = (BTreeMap::<String, u64>::new(), None);
        for _ in 0..SEARCHES_MAX {
            let ErasureMatches { fingerprint, rows, in_tables, in_streams, stream_ends, in_audit_trail } =
                self.search(pack, whom)?;
            if !rows.is_empty() {
                self.begin("deleting", Some(rows.len() as u64));
                for traces in rows.chunks(STEP) {
                    self.call(Erase { fingerprint, traces: traces.to_vec() })?;
                    traces.iter().try_for_each(|_| self.step())?;
                }
                in_tables.into_iter().for_each(|(table, rows)| *deleted.entry(table).or_default() += rows);
            } else if whom.trim_streams && trimmed.is_none() && !stream_ends.is_empty() {
                let exporters = self.exporters();
                trimmed =
                    Some(self.call(EraseFromStreams { fingerprint, traces: stream_ends, exporters })?);
            } else {
                let left_on_nodes = (!whom.keep_files).then(|| self.scrub()).transpose()?;
                return Ok(json!({
                    "deleted": deleted,
                    "trimmed_from_streams": trimmed.unwrap_or(0),
                    "left_in_streams": in_streams,
                    "left_in_audit_trail": in_audit_trail,
                    "are_files_replaced": left_on_nodes.is_some(),
                    "left_on_nodes": left_on_nodes.unwrap_or_default(),
                }));
            }
        }
        bail!("events about this {} keep coming: stop them, and erase it again", whom.entity)
    }

    fn search(&mut self, pack: &str, Erasure { entity, key, .. }: &Erasure) -> Result<ErasureMatches> {
        let (views, registry) = self.freeze()?;
        let pack = in_force(&registry, pack)?;
        Ok(erasure::search(&HistorySnapshot::new(&views), registry.policies(), pack, (entity, key), self)?)
    }

    fn exporters(&self) -> Vec<Exporter> {
        let retention = self
            .service
            .cluster
            .as_deref()
            .map_or_else(|| self.service.config.retention(), Cluster::retention);
        retention
            .exports
            .into_iter()
            .map(|kept| Exporter { export: kept.export, stream: kept.stream })
            .collect()
    }

    /// Waits until the nodes that are alive have replaced their files. Answers the names of the others, which
    /// do it when they are back.
    fn scrub(&mut self) -> Result<Vec<String>> {
        let service = self.service.clone();
        let failures = || service.board.snapshots.lock().failed;
        let (failures_before, index) = (failures(), service.replication.change(Consensus::want_scrub));
        self.begin("replacing the log and the snapshots", None);
        loop {
            std::thread::park_timeout(TELL_EVERY);
            let debtors = service.replication.read(|consensus| consensus.scrub_debtors(index));
            if !debtors.iter().any(|debtor| debtor.is_at_work) {
                return Ok(debtors.into_iter().map(|debtor| debtor.name).collect());
            }
            ensure!(
                failures() == failures_before,
                "the rows are deleted, but they stay in the files until a snapshot succeeds: the server's log says \
                 why it has failed"
            );
            self.tell()?;
        }
    }
}
