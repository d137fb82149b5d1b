//! Removes the backups that are older than the retention, and the pieces that no backup lists; and finds
//! pieces that the target has lost. It works beside the copier, for listing a large bucket takes longer than
//! a backup may wait.
//!
//! A piece goes only when it has been unlisted for a while, so that a restore that has begun can end, and
//! when a backup with all files of the node was made since, so that none goes that is about to be listed.
//!
//! It never knows: clocks, the node.

use crate::backup::{archive::Archive, manifest::parse_piece_name};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;

/// See the module.
pub(super) struct Pruner<'a> {
    archive: Archive<'a>,
    /// How long an unlisted piece stays.
    grace_us: i64,
    /// Since when each piece is known to be unlisted.
    unlisted: BTreeMap<String, i64>,
}

impl<'a> Pruner<'a> {
    pub(super) fn new(archive: Archive<'a>, grace_us: i64) -> Pruner<'a> {
        Pruner { archive, grace_us, unlisted: BTreeMap::new() }
    }

    /// Looks at all that the target has; returns the pieces of the newest backup that are missing or of
    /// another length. `now_us` is asked when the listing has ended.
    pub(super) fn survey(&mut self, now_us: &dyn Fn() -> i64) -> Result<Vec<String>> {
        self.archive.refresh()?;
        let present: BTreeMap<String, u64> = self.archive.target.list("pieces")?.into_iter().collect();
        let (listed, now_us) = (self.archive.listed_pieces(), now_us());
        let unlisted =
            present.keys().filter(|name| !listed.contains(*name) && parse_piece_name(name).is_some());
        let since = |name: &String| (name.clone(), self.unlisted.get(name).copied().unwrap_or(now_us));
        self.unlisted = unlisted.map(since).collect();
        let needed = self.archive.newest_files().iter().flat_map(|file| file.named_pieces());
        Ok(needed
            .filter(|(name, piece)| present.get(name) != Some(&piece.bytes))
            .map(|(name, _)| name)
            .collect())
    }

    /// Removes what may go by the last survey, as long as `go_on` says so. `level_us`: the time of a backup
    /// from before that survey which had all files of the node.
    pub(super) fn prune(&mut self, level_us: i64, go_on: &dyn Fn() -> bool) -> Result<()> {
        self.archive.ensure_sound()?;
        let (target, backups) = (self.archive.target, self.archive.backups());
        let Some(newest) = backups.last().filter(|newest| newest.taken_us >= level_us) else { return Ok(()) };
        ensure!(
            backups.iter().all(|backup| backup.cluster_start_ms == newest.cluster_start_ms),
            "{} has backups of two databases: give each a place of its own",
            target.describe()
        );
        let is_due = |since_us: i64| since_us.saturating_add(self.grace_us) < level_us;
        let due = self.unlisted.iter().filter(|(_, since_us)| is_due(**since_us));
        due.take_while(|_| go_on()).try_for_each(|(name, _)| target.delete(name))?;
        if go_on() { self.archive.expire() } else { Ok(()) }
    }
}
