//! Deletes expired backups and unreferenced pieces, and detects pieces missing from the target. It runs
//! concurrently with the copier because listing a large bucket can take longer than the backup interval.
//!
//! An unreferenced piece is deleted only when both conditions hold:
//! - A grace period has passed, so that running restores can finish.
//! - A backup of all the node's files has completed since then, so no upcoming manifest will reference the
//!   piece.

use crate::{archive::Archive, manifest::parse_piece_name};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;

/// The state carried between pruning runs.
pub(super) struct Pruner<'a> {
    archive: Archive<'a>,
    /// Minimum time to retain an unreferenced piece.
    grace_us: i64,
    /// The time at which each piece was first seen to be unreferenced.
    unreferenced: BTreeMap<String, i64>,
}

impl<'a> Pruner<'a> {
    pub(super) fn new(archive: Archive<'a>, grace_us: i64) -> Pruner<'a> {
        Pruner { archive, grace_us, unreferenced: BTreeMap::new() }
    }

    /// Lists the target and returns the pieces of the newest backup that are missing or have the wrong size.
    /// `now_us` is called after the listing completes.
    pub(super) fn scan(&mut self, now_us: &dyn Fn() -> i64) -> Result<Vec<String>> {
        self.archive.refresh()?;
        let present: BTreeMap<String, u64> = self.archive.target.list("pieces")?.into_iter().collect();
        let referenced = self.archive.referenced_pieces();
        let now_us = now_us();
        let unreferenced =
            present.keys().filter(|name| !referenced.contains(*name) && parse_piece_name(name).is_some());
        let since = |name: &String| (name.clone(), self.unreferenced.get(name).copied().unwrap_or(now_us));
        self.unreferenced = unreferenced.map(since).collect();

        let newest = self.archive.backups().last().into_iter().flat_map(|backup| backup.all_files());
        let needed = newest.flat_map(|file| file.named_pieces());
        Ok(needed
            .filter(|(name, piece)| present.get(name) != Some(&piece.bytes))
            .map(|(name, _)| name)
            .collect())
    }

    /// Deletes expired data found by the last scan, while `should_continue` returns `true`.
    ///
    /// `caught_up_us` is the timestamp of a backup that completed before that scan and contained all of the
    /// node's files.
    pub(super) fn prune(&mut self, caught_up_us: i64, should_continue: &dyn Fn() -> bool) -> Result<()> {
        self.archive.ensure_valid_manifests()?;
        let target = self.archive.target;
        let backups = self.archive.backups();
        let Some(newest) = backups.last().filter(|newest| newest.taken_us >= caught_up_us) else {
            return Ok(());
        };

        ensure!(
            backups.iter().all(|backup| backup.cluster_start_ms == newest.cluster_start_ms),
            "{} contains backups of two databases; use a separate location for each",
            target.describe()
        );

        let is_due = |since_us: i64| since_us.saturating_add(self.grace_us) < caught_up_us;
        let due = self.unreferenced.iter().filter(|(_, since_us)| is_due(**since_us));
        let deleted = self.archive.delete_pieces(due.take_while(|_| should_continue()).map(|(name, _)| name));
        let expired = if should_continue() { self.archive.expire() } else { Ok(()) };
        deleted.and(expired)
    }
}
