//! The data erasure job. It deletes an entity's rows from tables, blanks them in streams and dead letters,
//! and then has every node replace its log and snapshots.

use super::{Job, PROGRESS_INTERVAL};
use crate::rules::deployment::active_pack;
use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, mem::take};
use tollgate_analysis::{
    HistorySnapshot, Progress,
    erasure::{self, CopySources, Erase, ErasureMatches, Subject},
};
use tollgate_cluster::consensus::Consensus;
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
    /// Whether to skip replacing the log and snapshots, so that a later erasure can do it once for several
    /// entities.
    #[serde(default)]
    pub keep_files: bool,
    /// Whether to blank the dead letters that contain the key but have no readable owner.
    #[serde(default)]
    pub unowned_dead_letters: bool,
}

/// The data that an erasure removed.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ErasureResult {
    /// The number of deleted rows per table.
    pub deleted: BTreeMap<String, u64>,
    /// The number of rows per stream, table or dead-letter topic that stay, without the entity's values.
    pub blanked: BTreeMap<String, u64>,
    /// Whether the log and snapshots were replaced.
    pub are_files_replaced: bool,
    /// The name of this cell, if it is one. The erasure must be repeated in the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
}

impl Job {
    /// Removes the entity's data until a search finds no more, and returns a summary.
    ///
    /// # Errors
    ///
    /// Fails if any of the data cannot be removed, new events keep arriving for the entity, or the files
    /// cannot be replaced.
    pub fn erase(&mut self, pack: &str, request: &Erasure) -> Result<ErasureResult> {
        // The previous release cannot apply the change to a stream row.
        ensure!(
            self.service.cluster.as_ref().is_none_or(|cluster| cluster.format.is_active()),
            "cannot erase during a rolling upgrade; upgrade all nodes, and then try again"
        );

        self.frees_space = true;
        let mut deleted = BTreeMap::new();
        let mut blanked = BTreeMap::new();
        let mut subject = Subject::new(&request.entity, &request.key);
        for _ in 0..SEARCHES_MAX {
            let mut matches = self.search_and_delete(pack, &mut subject)?;
            add_counts(&mut deleted, take(&mut matches.in_tables));
            add_counts(&mut blanked, take(&mut matches.blanked));
            if matches.has_changed {
                continue;
            }

            self.blank_dead_letters(&mut matches, request.unowned_dead_letters)?;
            add_counts(&mut blanked, take(&mut matches.blanked));

            let unreachable_nodes = if request.keep_files { Vec::new() } else { self.purge()? };
            check_nothing_remains(&matches, &unreachable_nodes)?;

            return Ok(ErasureResult {
                deleted,
                blanked,
                are_files_replaced: !request.keep_files,
                cell: self.service.router.ring().cell().map(|cell| cell.name.clone()),
            });
        }

        bail!("new events keep arriving for this {}; stop them and run the erasure again", request.entity)
    }

    fn search_and_delete(&mut self, pack: &str, subject: &mut Subject<'_>) -> Result<ErasureMatches> {
        let (views, registry) = self.snapshot()?;
        let pack = active_pack(&registry, pack)?;
        let history = HistorySnapshot::new(&views, self.scratch());

        let submit = self.submitter();
        let mut failure = None;
        let router = self.service.router.clone();
        let mut delete = |call: Erase| {
            let result = submit(call);
            router.advance_erasure_epoch();
            result.map_err(|error| Abort::user(failure.insert(error).to_string()))
        };

        let untracked_tables = &registry.tables_with_untracked_copies(&pack.name);
        let sources = CopySources { policies: registry.policies(), untracked_tables };
        erasure::run(&history, sources, pack, subject, clock::wall_us(), &mut delete, self)
            .map_err(|error| failure.unwrap_or_else(|| error.into()))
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

fn add_counts(totals: &mut BTreeMap<String, u64>, counts: BTreeMap<String, u64>) {
    for (name, count) in counts {
        *totals.entry(name).or_default() += count;
    }
}

/// Fails with a description of the data that an erasure cannot remove, if there is any.
fn check_nothing_remains(matches: &ErasureMatches, unreachable_nodes: &[String]) -> Result<()> {
    let views = matches.left_in_views.iter().map(|(view, groups)| {
        format!(
            "view {view}, in {groups} of its groups; drop the view, erase again, and then create it again"
        )
    });
    let held_back = matches.held_back.iter().map(|name| {
        format!("{name}, whose rows identify the values in such a view; the next erasure removes them")
    });
    let strays = matches.strays.iter().map(|place| {
        format!(
            "{place}, which has the key or a personal value of this entity; check it now and remove what is not \
             someone else's, because a repeated erasure knows only the key"
        )
    });
    let unowned = matches.unowned_records.iter().map(|place| {
        format!(
            "possibly {place}, which has the key but no readable owner; unless it is someone else's, erase \
             again with --unowned-dead-letters"
        )
    });
    let topics = matches.unread_topics.iter().map(|(topic, reason)| {
        format!("possibly topic {topic}, whose records cannot be read now ({reason}); erase again later")
    });
    let streams = matches.left_in_streams.iter().map(|(stream, rows)| {
        format!(
            "possibly stream {stream}, in {rows} of its rows, which have neither a key nor the ID of a stored \
             event; publish to a new stream that has the entity's column, and drop this one"
        )
    });
    let policies = matches.left_in_policies.iter().map(|policy| {
        format!("possibly the decisions of {policy}, which shares the event table; declare the entity in it")
    });
    let nodes = unreachable_nodes.iter().map(|node| {
        format!("the files of node {node}, which is unreachable; it rewrites them when it rejoins")
    });

    let in_rows = views.chain(held_back).chain(strays).chain(unowned).chain(topics).chain(streams);
    let mut remains = Vec::from_iter(in_rows.chain(policies).chain(nodes));
    if let rows @ 1.. = matches.left_in_audit_log {
        remains.push(format!("the audit log, in {rows} of its rows, which cannot be changed"));
    }

    ensure!(remains.is_empty(), "everything else was erased, but data remains in:\n{}", remains.join("\n"));
    Ok(())
}
