//! Makes one backup after the other of a node's own files, and remembers what is copied.
//!
//! Three things keep that cheap and recent:
//! - A backup that has all of the one before takes its place, so manifests stay only where the node let files
//!   go.
//! - The small pieces at the end of a segment are copied again as one, so a quiet node does not leave a piece
//!   for each backup.
//! - New snapshots are copied between backups. Until they are whole, backups go on with the older ones and
//!   more of the log.
//!
//! It never knows: clocks, who leads. It removes no piece.

use crate::backup::{
    archive::Archive,
    manifest::{Manifest, Piece, StoredFile, parse_piece_name, piece_name},
    protocol::{self, FileState, Offer, Request},
    save::PIECE_BYTES,
    target::{Target, in_parallel},
};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

/// A shorter piece is copied again with what follows it.
const SMALL_PIECE_BYTES: u64 = 1 << 20;
/// So many pieces are in memory, and under way, at a time.
const PIECES_AT_ONCE: usize = 4;

/// A node's files at one moment.
pub(super) trait Files: Sync {
    fn offer(&self) -> &Offer;
    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> std::io::Result<()>;
}

/// A callback that receives the number of bytes just written and returns whether to continue.
pub(super) type ProgressCallback<'a> = &'a mut dyn FnMut(u64) -> bool;

/// A backup that was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub taken_us: i64,
    /// It has all files of the node: no piece waits for a later backup to list it.
    pub is_level: bool,
}

/// See the module. It lives for one tenure.
pub(super) struct Copier<'a> {
    target: &'a dyn Target,
    member: u64,
    keep_s: u64,
    /// What the target has of the node's files, listed by a backup or not yet.
    copied: BTreeMap<String, StoredFile>,
    /// By file, how many pieces a backup has that stays. They are not merged, for it is by its pieces that a
    /// backup is seen to continue another.
    fixed: BTreeMap<String, usize>,
    /// The last backup of this tenure, as long as the node's log continues it.
    last: Option<Manifest>,
    newest_us: i64,
    /// What the target was seen to have, with lengths, while a copy that was cut off may go on.
    present: BTreeSet<(String, u64)>,
}

impl<'a> Copier<'a> {
    /// Goes on from this member's newest backup: the logs of two members differ in their bytes.
    pub(super) fn new(archive: &Archive<'a>, member: u64, keep_s: u64) -> Copier<'a> {
        let own = archive.backups().iter().rfind(|backup| backup.member == Some(member));
        let files = || own.into_iter().flat_map(|backup| &backup.files);
        Copier {
            target: archive.target,
            member,
            keep_s,
            copied: files().map(|file| (file.name.clone(), file.clone())).collect(),
            fixed: files().map(|file| (file.name.clone(), file.pieces.len())).collect(),
            last: None,
            newest_us: archive.backups().last().map_or(0, |backup| backup.taken_us),
            present: BTreeSet::new(),
        }
    }

    /// What the next [`Files`] are to be opened with.
    pub(super) fn request(&self) -> Request {
        Request { files: self.copied.values().map(StoredFile::state).collect() }
    }

    /// Copies what the log has grown by, and what else a backup needs, and lists it. `None`: it was told to
    /// stop.
    pub(super) fn back_up(
        &mut self,
        files: &dyn Files,
        go_on: ProgressCallback<'_>,
    ) -> Result<Option<Outcome>> {
        let offer = files.offer();
        self.forget_what_is_gone(offer);
        let mut backup = Manifest::new(offer, self.keep_s);
        backup.member = Some(self.member);
        // In the order of the backups, whatever the clocks did.
        backup.taken_us = offer.taken_us.max(self.newest_us + 1);
        if self.last.is_none() && self.copied.is_empty() {
            self.present = self.target.list("pieces")?.into_iter().collect();
        }
        if self.last.is_none() && !self.copy_snapshots(files, go_on)? {
            return Ok(None);
        }
        let is_level = snapshots(offer).all(|file| self.is_copied(file));
        let is_gone = |file: &&StoredFile| offer.files.iter().all(|offered| offered.file.name != file.name);
        let gone: Vec<StoredFile> =
            self.last.iter().flat_map(|last| &last.files).filter(is_gone).cloned().collect();
        let replaces = !is_level || gone.is_empty();
        if let Some(last) = self.last.as_ref().filter(|_| !replaces) {
            self.fixed = last.files.iter().map(|file| (file.name.clone(), file.pieces.len())).collect();
        }
        for segment in offer.files.iter().map(|offered| &offered.file).filter(|file| file.is_segment()) {
            if !self.copy(files, segment, go_on)? {
                return Ok(None);
            }
        }
        let whole = offer.files.iter().filter(|offered| self.is_copied(&offered.file));
        backup.files = whole.map(|offered| self.copied[&offered.file.name].clone()).collect();
        backup.files.extend(gone.into_iter().filter(|_| !is_level));
        backup.files.sort_by_key(|file| (file.segment().is_none(), file.name.clone()));
        if !go_on(0) {
            return Ok(None);
        }
        self.list(backup, replaces).map(|taken_us| Some(Outcome { taken_us, is_level }))
    }

    fn list(&mut self, backup: Manifest, replaces: bool) -> Result<i64> {
        // The target may take it although no answer comes.
        self.newest_us = backup.taken_us;
        self.target.put(&backup.name(), backup.render().as_bytes())?;
        self.present.clear();
        if let Some(before) = self.last.replace(backup).filter(|_| replaces)
            && let Err(error) = self.target.delete(&before.name())
        {
            tracing::debug!("a backup that was replaced stays until it is too old: {error:#}");
        }
        Ok(self.newest_us)
    }

    /// Copies the snapshots that the target lacks; whether it has them all now.
    pub(super) fn copy_snapshots(&mut self, files: &dyn Files, go_on: ProgressCallback<'_>) -> Result<bool> {
        for snapshot in snapshots(files.offer()) {
            if !self.copy(files, snapshot, go_on)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes a piece that the target has lost once more, which makes all backups that share it whole. False:
    /// the node does not have it any more.
    pub(super) fn repair(&self, files: &dyn Files, name: &str) -> Result<bool> {
        let find = || {
            let (file, offset, crc) = parse_piece_name(name)?;
            let piece = self.copied.get(file)?.piece_at(offset).filter(|piece| piece.crc == crc)?;
            let content = read(files, file, offset, piece.bytes).ok()?;
            (crc32c::crc32c(&content) == crc).then_some(content)
        };
        find().map_or(Ok(false), |content| self.target.put(name, &content).map(|()| true))
    }

    fn is_copied(&self, file: &FileState) -> bool {
        self.copied.get(&file.name).is_some_and(|copied| copied.bytes() == file.bytes)
    }

    /// Forgets the files that the node has let go, or has others of the same name for.
    fn forget_what_is_gone(&mut self, offer: &Offer) {
        let same_bytes =
            |name: &str| Some(offer.files.iter().find(|offered| offered.file.name == name)?.from);
        let differs = |file: &StoredFile| same_bytes(&file.name).is_some_and(|from| from != file.bytes());
        let has_gap =
            |last: &Manifest| last.segments().last().is_none_or(|end| same_bytes(&end.name).is_none());
        if self.copied.values().any(differs) || self.last.as_ref().is_some_and(has_gap) {
            self.last = None;
        }
        self.copied.retain(|name, file| same_bytes(name) == Some(file.bytes()));
        self.fixed.retain(|name, _| self.copied.contains_key(name));
    }

    /// Copies what is missing of a file; whether it is whole now.
    fn copy(&mut self, files: &dyn Files, file: &FileState, go_on: ProgressCallback<'_>) -> Result<bool> {
        let name = &file.name;
        while !self.is_copied(file) {
            let none = || StoredFile { name: name.clone(), mark: 0, pieces: Vec::new() };
            let mut stored = self.copied.get(name).cloned().unwrap_or_else(none);
            let fixed = self.fixed.get(name).copied().unwrap_or(0);
            stored.pieces.truncate(pieces_that_stay(&stored.pieces, fixed, file.bytes - stored.bytes()));
            let offsets = (stored.bytes()..file.bytes).step_by(PIECE_BYTES as usize);
            let offsets: Vec<u64> = offsets.take(PIECES_AT_ONCE).collect();
            let mut written = 0;
            for put in in_parallel(self.target, &offsets, |&offset| self.put(files, file, offset)) {
                let (piece, is_new) = put?;
                stored.pieces.push(piece);
                written += if is_new { piece.bytes } else { 0 };
            }
            stored.mark = protocol::mark(stored.bytes(), &mut |at, buffer| files.read_at(name, at, buffer))?;
            self.copied.insert(name.clone(), stored);
            if !go_on(written) {
                return Ok(self.is_copied(file));
            }
        }
        Ok(true)
    }

    /// The piece that begins at an offset, and whether the target lacked it.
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

fn snapshots(offer: &Offer) -> impl Iterator<Item = &FileState> {
    offer.files.iter().map(|offered| &offered.file).filter(|file| !file.is_segment())
}

fn read(files: &dyn Files, name: &str, offset: u64, bytes: u64) -> Result<Vec<u8>> {
    ensure!(bytes <= 4 * PIECE_BYTES, "a piece of {name} is longer than any that is written");
    let mut content = vec![0; bytes as usize];
    files.read_at(name, offset, &mut content).with_context(|| format!("{name} could not be read"))?;
    Ok(content)
}

/// How many of a file's pieces stay as they are when it grows. A small one is merged with what follows unless
/// it is twice as long: so at most twenty small ones remain, and a backup writes less than 2 MiB again.
fn pieces_that_stay(pieces: &[Piece], fixed: usize, new_bytes: u64) -> usize {
    let (mut count, mut behind) = (pieces.len(), new_bytes);
    while count > fixed && pieces[count - 1].bytes < SMALL_PIECE_BYTES.min(2 * behind) {
        count -= 1;
        behind += pieces[count].bytes;
    }
    count
}
