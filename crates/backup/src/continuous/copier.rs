//! Takes successive incremental backups of a node's files and tracks the data already copied.
//!
//! Three techniques keep frequent backups cheap:
//! - A backup that contains all data of the previous one replaces it. An older manifest remains only if it
//!   references files that the node has since deleted.
//! - Small pieces at the end of a segment are merged, so a mostly idle node does not accumulate one piece per
//!   backup.
//! - New snapshots are copied between backups. Until they are complete, backups use the older snapshots and a
//!   longer log.
//!
//! The members of a cluster have the same log entries, but different files. A new leader therefore inherits
//! the files of the newest backup, and splices its own log onto theirs. It drops them once its own files
//! suffice.
//!
//! If there is no backup to continue, the copier needs a *base*: one complete set of snapshots. It keeps
//! uploading the log meanwhile, so that the node need not retain it, but writes no manifest.
//!
//! The caller handles timing and leadership, and the pruner deletes pieces.

use crate::{
    archive::Archive,
    manifest::{Manifest, Piece, Splice, StoredFile, by_name, parse_piece_name, piece_name},
    protocol::{self, FileState, Offer, Request},
    save::PIECE_BYTES,
    target::{Target, in_parallel},
};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_cluster::log::{self, Position};
use tollgate_node::runtime::directory::is_same_identity;

/// Pieces below this size may be merged with the data that follows them.
const SMALL_PIECE_BYTES: u64 = 1 << 20;
/// Maximum number of pieces that are buffered and uploaded concurrently.
const CONCURRENT_PIECES: usize = 4;

/// A consistent view of a node's files.
pub(super) trait Files: Sync {
    fn offer(&self) -> &Offer;
    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> std::io::Result<()>;
    /// Reads a whole snapshot or data file, and fails if it is corrupt.
    fn verify(&self, file: &FileState) -> Result<()>;
    /// Returns the value of [`Manifest::committed`].
    fn committed(&self) -> Option<Position>;
    /// Returns the segment number and offset at which the log continues after `position`, if it does.
    fn successor(&self, position: Position) -> Option<(u64, u64)>;
}

/// A callback that receives the number of bytes just written and returns whether to continue.
pub(super) type ProgressCallback<'a> = &'a mut dyn FnMut(u64) -> bool;

/// The result of a successful backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub taken_us: i64,
    /// Whether the backup contains all of the node's current files. If so, no uploaded piece is waiting to be
    /// referenced by a later backup.
    pub is_caught_up: bool,
}

/// The state of the snapshots from which the uploaded log can be restored.
enum Base {
    Missing,
    /// The uploaded part of each file. The node may since have replaced them.
    Partial(BTreeMap<String, StoredFile>),
    Complete,
}

/// The state of continuous backup during one leader epoch.
pub(super) struct Copier<'a> {
    target: &'a dyn Target,
    member: u64,
    retention_s: u64,
    /// The uploaded part of each file, whether or not a manifest references it yet.
    copied: BTreeMap<String, StoredFile>,
    /// The number of leading pieces of each file that a retained manifest references. They must not be
    /// merged, because continuity between backups is detected by comparing pieces.
    pinned: BTreeMap<String, usize>,
    /// The backup that the next one extends, or `None` if the node's log does not continue any.
    last: Option<Manifest>,
    /// Whether `last` was taken in this leader epoch.
    has_backed_up: bool,
    base: Base,
    /// The end of the last backup, if the node's log was found not to continue it.
    pub(super) gap_from_us: Option<i64>,
    newest_us: i64,
    /// Names and sizes of the pieces found in the target, used to resume an interrupted first backup.
    present: BTreeSet<(String, u64)>,
}

impl<'a> Copier<'a> {
    /// Resumes from the newest backup, and reuses the files that `member` has uploaded before.
    pub(super) fn new(archive: &Archive<'a>, member: u64, retention_s: u64) -> Copier<'a> {
        let latest = archive.backups().iter().rfind(|backup| backup.member == Some(member));
        let files = || latest.into_iter().flat_map(|backup| &backup.files);
        let last = archive.backups().last().filter(|newest| newest.member.is_some()).cloned();

        Copier {
            target: archive.target,
            member,
            retention_s,
            copied: files().map(|file| (file.name.clone(), file.clone())).collect(),
            pinned: files().map(|file| (file.name.clone(), file.pieces.len())).collect(),
            base: if last.is_some() { Base::Complete } else { Base::Missing },
            last,
            gap_from_us: None,
            has_backed_up: false,
            newest_us: archive.backups().last().map_or(0, |backup| backup.taken_us),
            present: BTreeSet::new(),
        }
    }

    /// Returns the request for opening the next [`Files`].
    pub(super) fn request(&self) -> Request {
        Request { files: self.copied.values().map(StoredFile::state).collect() }
    }

    /// Uploads new log data, then writes the manifest if there is a base. Returns `None` if
    /// `on_progress` cancels the backup.
    pub(super) fn back_up(
        &mut self,
        files: &dyn Files,
        on_progress: ProgressCallback<'_>,
    ) -> Result<Option<Outcome>> {
        let offer = files.offer();
        self.reconcile(files);

        let mut backup = Manifest::new(offer, self.retention_s);
        backup.member = Some(self.member);
        backup.committed = files.committed();

        // Timestamps must increase even if the clock has gone backward.
        backup.taken_us = offer.taken_us.max(self.newest_us + 1);

        if self.last.is_none() && self.copied.is_empty() {
            self.present = self.target.list("pieces")?.into_iter().collect();
        }

        let is_caught_up = snapshots(offer).all(|file| self.is_copied(file));
        let offered: BTreeMap<_, _> =
            offer.files.iter().map(|offered| (&offered.file.name, &offered.file)).collect();

        // A snapshot that was rewritten under the same name counts as deleted until it is uploaded again.
        let is_deleted = |file: &&StoredFile| {
            offered.get(&file.name).is_none_or(|current| !current.is_segment() && !self.is_copied(current))
        };
        let deleted: Vec<StoredFile> =
            self.last.iter().flat_map(|last| &last.files).filter(is_deleted).cloned().collect();

        // The node's log is not uploaded before the splice, so its snapshots may need the inherited log.
        let spliced = self.copied.values().find(|file| file.splice.is_some()).and_then(StoredFile::segment);
        let keeps_old_files = !is_caught_up || spliced.is_some();
        let inherited = self.last.as_ref().map(|last| last.inherited.clone()).unwrap_or_default();
        let replaces = keeps_old_files || deleted.is_empty() && inherited.is_empty();
        if !replaces && let Some(last) = &self.last {
            self.pinned = last.files.iter().map(|file| (file.name.clone(), file.pieces.len())).collect();
        }

        for segment in offer.files.iter().map(|offered| &offered.file).filter(|file| file.is_segment()) {
            if log::segment_of_file(&segment.name) >= spliced && !self.copy(files, segment, on_progress)? {
                return Ok(None);
            }
        }

        let complete = offer.files.iter().filter(|offered| self.is_copied(&offered.file));
        backup.files = complete.map(|offered| self.copied[&offered.file.name].clone()).collect();
        if keeps_old_files {
            backup.inherited = inherited;
            backup.files.extend(deleted);
        }
        sort_files(&mut backup);
        if !on_progress(0) {
            return Ok(None);
        }

        let taken_us = backup.taken_us;
        if self.has_base() || is_caught_up && spliced.is_none() {
            self.commit_manifest(backup, replaces && self.has_base())?;
        } else {
            self.last = Some(backup);
        }

        self.has_backed_up = true;
        Ok(Some(Outcome { taken_us, is_caught_up }))
    }

    /// Returns whether the uploaded log can be restored.
    pub(super) fn has_base(&self) -> bool {
        matches!(self.base, Base::Complete)
    }

    /// Returns whether [`Copier::copy_base`] must be called with the same files as before.
    pub(super) fn is_copying_base(&self) -> bool {
        matches!(self.base, Base::Partial(_))
    }

    /// Makes an unfinished base start over from the node's current files. It reuses those that are uploaded.
    pub(super) fn restart_base(&mut self) {
        if self.is_copying_base() {
            self.base = Base::Missing;
        }
    }

    /// Uploads more of the base, and writes the first manifest once it is complete. A new base starts from
    /// the files of the preceding [`Copier::back_up`].
    pub(super) fn copy_base(&mut self, files: &dyn Files, on_progress: ProgressCallback<'_>) -> Result<()> {
        let mut base = match std::mem::replace(&mut self.base, Base::Missing) {
            Base::Partial(base) => base,
            _ => self.copied.clone(),
        };
        base.retain(|_, file| file.segment().is_none());

        // The base is tracked separately, because `reconcile` forgets the files that the node has replaced.
        std::mem::swap(&mut self.copied, &mut base);
        let outcome = self.copy_snapshots(files, on_progress);
        std::mem::swap(&mut self.copied, &mut base);

        // Another base can reuse the uploads.
        self.copied.extend(base.clone());
        if !outcome? {
            self.base = Base::Partial(base);
            return Ok(());
        }

        let mut backup = self.last.clone().expect("the log is uploaded before the base");
        backup.files.retain(|file| !base.contains_key(&file.name));
        backup.files.extend(base.into_values());
        sort_files(&mut backup);
        self.commit_manifest(backup, false)
    }

    fn commit_manifest(&mut self, backup: Manifest, replaces: bool) -> Result<()> {
        // Update this first, because the write may succeed even if its response is lost.
        self.newest_us = backup.taken_us;
        self.target.put(&backup.name(), backup.render().as_bytes())?;
        self.present.clear();
        self.base = Base::Complete;

        let previous = self.last.replace(backup);
        if replaces
            && let Some(before) = previous
            && let Err(error) = self.target.delete(&before.name())
        {
            tracing::debug!("cannot delete a superseded backup; it remains until it expires: {error:#}");
        }

        Ok(())
    }

    /// Uploads the missing snapshots. Returns whether all of them are now complete.
    pub(super) fn copy_snapshots(
        &mut self,
        files: &dyn Files,
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool> {
        for snapshot in snapshots(files.offer()) {
            if !self.copy(files, snapshot, on_progress)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Uploads a lost piece again, which repairs every backup that references it. Returns `false` if the node
    /// no longer has the data.
    pub(super) fn repair(&self, files: &dyn Files, name: &str) -> Result<bool> {
        let find = || {
            let (file, offset, crc) = parse_piece_name(name)?;
            let piece = self.copied.get(file)?.piece_at(offset).filter(|piece| piece.crc == crc)?;
            let content = read(files, file, offset, piece.bytes).ok()?;
            (crc32c::crc32c(&content) == crc).then_some(content)
        };
        let Some(content) = find() else { return Ok(false) };

        self.target.put(name, &content)?;
        Ok(true)
    }

    fn is_copied(&self, file: &FileState) -> bool {
        self.copied.get(&file.name).is_some_and(|copied| copied.bytes() == file.bytes)
    }

    /// Stops tracking files that the node has deleted or replaced, and connects its log to the last backup.
    fn reconcile(&mut self, files: &dyn Files) {
        let offered = offsets(files.offer());
        let same_bytes = |name: &str| offered.get(name).copied();
        let differs = |file: &StoredFile| same_bytes(&file.name).is_some_and(|from| from != file.bytes());
        let has_diverged = self.copied.values().filter(|file| file.segment().is_some()).any(differs);
        self.copied.retain(|name, file| same_bytes(name) == Some(file.bytes()));

        // The identity includes the cluster epoch.
        self.last.take_if(|last| !is_same_identity(&last.identity, &files.offer().identity));
        let has_same_log = self.last.as_ref().is_some_and(|last| {
            let end = last.files.iter().rfind(|file| file.segment().is_some());

            // As a follower, the node may have skipped entries by installing a snapshot.
            let has_all_entries = self.has_backed_up
                || last.committed.is_none_or(|position| files.successor(position).is_some());
            last.member == Some(self.member)
                && has_all_entries
                && end.is_some_and(|end| same_bytes(&end.name).is_some())
        });

        if has_diverged || !has_same_log {
            self.copied.retain(|_, file| file.splice.is_none());
            self.last = self.last.take().and_then(|last| self.splice(last, files));
        }

        if self.last.is_none() {
            if self.has_base() {
                self.gap_from_us = Some(self.newest_us);
            }
            self.base = Base::Missing;
        }

        self.pinned.retain(|name, _| self.copied.contains_key(name));
    }

    /// Inherits the files of `last`, and prepares to upload the log from its committed position. Returns
    /// `None` if the node's log does not reach back that far.
    fn splice(&mut self, mut last: Manifest, files: &dyn Files) -> Option<Manifest> {
        let position = last.committed?;
        let (number, offset) = files.successor(position)?;
        let splice = Some(Splice { index: position.index, offset: offset.try_into().ok()? });

        let name = log::segment_file_name(number);
        self.copied.retain(|_, file| file.segment().is_none());
        self.copied.insert(name.clone(), StoredFile { splice, ..StoredFile::empty(&name) });
        self.pinned.clear();

        let others = by_name(last.all_files().filter(|file| file.segment().is_none()));
        let inherited = last.segments().chain(others.into_values()).cloned().collect();
        last.inherited = inherited;
        last.files.clear();
        Some(last)
    }

    /// Uploads the missing part of a file. Returns whether the file is now complete.
    fn copy(
        &mut self,
        files: &dyn Files,
        file: &FileState,
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool> {
        let name = &file.name;

        // A file is uploaded only once, so a corrupt one would invalidate all later backups.
        if !file.is_segment() && !self.copied.contains_key(name) {
            files.verify(file).with_context(|| {
                format!("the node's file {name} is corrupt or unreadable, and was not backed up")
            })?;
        }

        while !self.is_copied(file) {
            let mut stored = self.copied.get(name).cloned().unwrap_or_else(|| StoredFile::empty(name));
            let pinned = self.pinned.get(name).copied().unwrap_or(0);
            let unmerged = unmerged_piece_count(&stored.pieces, pinned, file.bytes - stored.bytes());

            // Merging reads the pieces again, which must not replace an intact copy with a corrupt one.
            while stored.pieces.len() > unmerged && has_intact_last_piece(files, &stored) {
                stored.pieces.pop();
            }

            let offsets = (stored.bytes()..file.bytes).step_by(PIECE_BYTES as usize);
            let offsets: Vec<u64> = offsets.take(CONCURRENT_PIECES).collect();
            let mut written = 0;
            for put in in_parallel(self.target, &offsets, |&offset| self.put(files, file, offset)) {
                let (piece, is_new) = put?;
                stored.pieces.push(piece);
                if is_new {
                    written += piece.bytes;
                }
            }

            stored.mark = protocol::fingerprint(stored.bytes(), &mut |offset, buffer| {
                files.read_at(name, offset, buffer)
            })?;
            self.copied.insert(name.clone(), stored);
            if !on_progress(written) {
                return Ok(self.is_copied(file));
            }
        }

        Ok(true)
    }

    /// Uploads the piece at `offset` unless it already exists. Returns the piece and whether it was uploaded.
    fn put(&self, files: &dyn Files, file: &FileState, offset: u64) -> Result<(Piece, bool)> {
        let content = read(files, &file.name, offset, PIECE_BYTES.min(file.bytes - offset))?;
        let piece = Piece { bytes: content.len() as u64, crc: crc32c::crc32c(&content) };
        let listed = (piece_name(&file.name, offset, piece.crc), piece.bytes);
        let is_new = !self.present.contains(&listed);
        if is_new {
            self.target.put(&listed.0, &content)?;
        }

        Ok((piece, is_new))
    }
}

fn sort_files(backup: &mut Manifest) {
    backup.files.sort_by_key(|file| (file.segment().is_none(), file.name.clone()));
}

/// Returns the length of the prefix that the target already has, for each offered file.
fn offsets(offer: &Offer) -> BTreeMap<&str, u64> {
    offer.files.iter().map(|offered| (offered.file.name.as_str(), offered.from)).collect()
}

/// Returns the snapshots and their data files. The node offers the data files first, so a manifest never
/// lists a snapshot without them.
fn snapshots(offer: &Offer) -> impl Iterator<Item = &FileState> {
    offer.files.iter().map(|offered| &offered.file).filter(|file| !file.is_segment())
}

fn read(files: &dyn Files, name: &str, offset: u64, bytes: u64) -> Result<Vec<u8>> {
    ensure!(bytes <= 4 * PIECE_BYTES, "a piece of {name} exceeds the maximum piece size");
    let mut content = vec![0; bytes as usize];
    files.read_at(name, offset, &mut content).with_context(|| format!("cannot read {name}"))?;
    Ok(content)
}

fn has_intact_last_piece(files: &dyn Files, stored: &StoredFile) -> bool {
    stored.pieces.last().is_some_and(|piece| {
        let content = read(files, &stored.name, stored.bytes() - piece.bytes, piece.bytes);
        content.is_ok_and(|content| crc32c::crc32c(&content) == piece.crc)
    })
}

/// Returns the number of leading pieces that remain unchanged when a file grows by `new_bytes`.
///
/// A small piece is merged with the data after it unless it is at least twice as long as that data. As a
/// result, at most 20 small pieces remain and a backup rewrites less than 2 MiB.
fn unmerged_piece_count(pieces: &[Piece], pinned: usize, new_bytes: u64) -> usize {
    let mut count = pieces.len();
    let mut tail_bytes = new_bytes;
    while count > pinned && pieces[count - 1].bytes < SMALL_PIECE_BYTES.min(2 * tail_bytes) {
        count -= 1;
        tail_bytes += pieces[count].bytes;
    }

    count
}
