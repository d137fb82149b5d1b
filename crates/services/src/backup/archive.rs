//! All backups at one place: what a new one need not copy, which of them a moment is in, and which go.

use super::{
    Progress,
    manifest::{Manifest, Piece, StoredFile, parse_piece_name},
    protocol,
    target::{NotFound, Target, in_parallel},
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, Read},
};

/// A node that backs up continuously may replace its newest manifest between a listing and the reading.
const LISTINGS_MAX: u32 = 10;

/// The reason why a piece of a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PieceError {
    /// The store has answered, and the piece is missing or does not match its checksum.
    #[error("{0}")]
    Corrupt(String),
    /// The request failed, so the state of the piece is unknown.
    #[error("the backup store is unavailable; try again when it can be read: {0}")]
    Unavailable(String),
}

/// The backups that a target holds, read from their manifests.
pub struct Archive<'a> {
    pub target: &'a dyn Target,
    /// Oldest first.
    backups: Vec<Manifest>,
    /// Manifests that are none, by name: what is wrong with each.
    pub damaged: BTreeMap<String, String>,
}

/// The archived files that a new backup does not need to copy.
pub struct ExistingFiles {
    /// Files that are intact up to their recorded length.
    pub files: Vec<StoredFile>,
    /// The error for each missing or corrupt piece of the newest backup, by name.
    pub damaged: BTreeMap<String, String>,
}

/// The files needed for a restore.
pub struct RestoreSource<'a> {
    /// The backup that covers the target time.
    pub backup: &'a Manifest,
    /// Contiguous log segments.
    pub segments: Vec<&'a StoredFile>,
    pub snapshots: Vec<&'a StoredFile>,
}

impl<'a> Archive<'a> {
    /// Reads every manifest.
    pub fn open(target: &'a dyn Target) -> Result<Archive<'a>> {
        let mut archive = Archive { target, backups: Vec::new(), damaged: BTreeMap::new() };
        archive.refresh()?;
        Ok(archive)
    }

    /// Reads the manifests that are new, and forgets those that are gone.
    pub(super) fn refresh(&mut self) -> Result<()> {
        let target = self.target;
        let mut unread: Option<(String, anyhow::Error)> = None;
        for _ in 0..LISTINGS_MAX {
            let mut names: BTreeSet<String> =
                target.list("backups")?.into_iter().map(|(name, _)| name).collect();
            if let Some((_, error)) = unread.take().filter(|(name, _)| names.contains(name)) {
                return Err(error);
            }
            self.backups.retain(|backup| names.remove(&backup.name()));
            self.damaged.clear();
            // The newest first, for that is the one that goes.
            let names: Vec<String> = names.into_iter().rev().collect();
            unread =
                names.chunks(target.parallel_requests()).find_map(|names| self.read_manifests(names).err());
            self.backups.sort_by_key(|backup| backup.taken_us);
            if unread.is_none() {
                break;
            }
        }
        unread.map_or(Ok(()), |(_, error)| Err(error))
    }

    /// The error has the name of the first that could not be read.
    fn read_manifests(&mut self, names: &[String]) -> Result<(), (String, anyhow::Error)> {
        let target = self.target;
        for (name, content) in names.iter().zip(in_parallel(target, names, |name| target.get(name))) {
            match Manifest::parse(&content.map_err(|error| (name.clone(), error))?) {
                Ok(backup) => self.backups.push(backup),
                Err(error) => {
                    let text = format!("{name} in {} is damaged: {error:#}", target.describe());
                    self.damaged.insert(name.clone(), text);
                }
            }
        }
        Ok(())
    }

    /// Oldest first.
    pub fn backups(&self) -> &[Manifest] {
        &self.backups
    }

    /// The files of the newest backup, and what one that was cut off has left of others. All of it is read:
    /// what a new backup takes over is never damaged, or all that follow would be.
    pub fn held(&self, progress: &mut dyn Progress) -> Result<ExistingFiles> {
        let newest = self.newest_files();
        progress.begin("checking", newest.iter().map(StoredFile::bytes).sum());
        let (mut files, mut damaged) = (BTreeMap::new(), BTreeMap::new());
        for file in newest {
            let whole = self.whole_beginning(file, &mut damaged, progress)?;
            files.insert(file.name.clone(), whole);
        }
        let known = self.listed_pieces();
        let is_cut = |file: &StoredFile| {
            damaged.keys().any(|name| parse_piece_name(name).is_some_and(|(of, _, _)| of == file.name))
        };
        let pieces = self.target.list("pieces")?;
        // In the order of their names a file's pieces are in their own order.
        for name in pieces.iter().map(|(name, _)| name).filter(|name| !known.contains(*name)) {
            let Some((file, offset, crc)) = parse_piece_name(name) else { continue };
            let none = || StoredFile { name: file.to_string(), mark: 0, pieces: Vec::new() };
            let held = files.entry(file.to_string()).or_insert_with(none);
            // A damaged piece is copied again as a whole: nothing else goes in its place.
            let goes_on = held.bytes() == offset && !is_cut(held);
            let content = if goes_on { self.target.get(name)? } else { continue };
            if crc32c::crc32c(&content) == crc && !content.is_empty() {
                held.pieces.push(Piece { bytes: content.len() as u64, crc });
                held.mark = 0;
            }
        }
        let mut files: Vec<StoredFile> = files.into_values().filter(|file| !file.pieces.is_empty()).collect();
        for file in files.iter_mut().filter(|file| !newest.contains(file)) {
            file.mark = self.mark(file)?;
        }
        Ok(ExistingFiles { files, damaged })
    }

    /// Of the newest backup.
    pub fn newest_files(&self) -> &[StoredFile] {
        self.backups.last().map_or(&[], |newest| &newest.files)
    }

    /// A file up to its first piece that is damaged or missing; adds all that are.
    fn whole_beginning(
        &self,
        file: &StoredFile,
        damaged: &mut BTreeMap<String, String>,
        progress: &mut dyn Progress,
    ) -> Result<StoredFile> {
        let mut whole = StoredFile { pieces: Vec::new(), ..file.clone() };
        let mut is_whole = true;
        for (name, piece, content) in Fetch::new(self.target, file.named_pieces()) {
            let damage = match verify(self.target, &name, piece, content) {
                Ok(_) => None,
                Err(PieceError::Corrupt(damage)) => Some(damage),
                Err(unavailable) => return Err(unavailable.into()),
            };
            is_whole &= damage.is_none();
            if is_whole {
                whole.pieces.push(piece);
            }
            damaged.extend(damage.map(|damage| (name, damage)));
            progress.add(piece.bytes);
        }
        Ok(whole)
    }

    fn mark(&self, file: &StoredFile) -> Result<u32> {
        let mut read_at = |at: u64, buffer: &mut [u8]| {
            let (mut wanted, mut before, mut end) = (Vec::new(), 0, 0);
            for (name, piece) in file.named_pieces() {
                if end + piece.bytes <= at {
                    before += piece.bytes;
                } else if end < at + buffer.len() as u64 {
                    wanted.push((name, piece));
                }
                end += piece.bytes;
            }
            let mut reader = Pieces { fetch: Fetch::new(self.target, wanted), content: Bytes::new() };
            io::copy(&mut reader.by_ref().take(at - before), &mut io::sink())?;
            reader.read_exact(buffer)
        };
        protocol::mark(file.bytes(), &mut read_at).with_context(|| file.name.clone())
    }

    /// Reads a file from its pieces, and verifies each.
    pub fn read(&self, file: &StoredFile) -> Pieces<'a> {
        Pieces { fetch: Fetch::new(self.target, file.named_pieces()), content: Bytes::new() }
    }

    /// A segment of the log, in memory. The records in it have checksums of their own: one that is damaged
    /// comes up to the end of the first piece that is, with what is wrong.
    pub fn read_segment(&self, file: &StoredFile) -> (Bytes, Option<PieceError>) {
        let mut content = Vec::new();
        for (name, piece, read) in Fetch::new(self.target, file.named_pieces()) {
            content.extend_from_slice(read.as_deref().unwrap_or_default());
            if let Err(error) = verify(self.target, &name, piece, read) {
                return (content.into(), Some(error));
            }
        }
        (content.into(), None)
    }

    /// The pieces that any backup has, by name.
    pub fn listed_pieces(&self) -> BTreeSet<String> {
        let files = self.backups.iter().flat_map(|backup| &backup.files);
        files.flat_map(|file| file.named_pieces().map(|(name, _)| name).collect::<Vec<_>>()).collect()
    }

    /// A new backup is whole from here on. Then those that are older than it says go, and what only they had.
    pub fn add(&mut self, backup: Manifest) -> Result<()> {
        self.target.put(&backup.name(), backup.render().as_bytes())?;
        self.backups.push(backup);
        self.expire()?;
        self.remove_pieces(|_| true)
    }

    /// Removes the manifests that are older than the newest one says.
    pub(super) fn expire(&mut self) -> Result<()> {
        let Some(&Manifest { keep_s, taken_us, .. }) = self.backups.last() else { return Ok(()) };
        let first_us = taken_us.saturating_sub_unsigned(keep_s.saturating_mul(1_000_000));
        let behind = self.backups.partition_point(|backup| backup.taken_us <= first_us);
        let older = match self.backups.get(behind) {
            _ if keep_s == 0 => self.backups.len() - 1,
            // It has taken the place of all since the one before, so it has their moments itself.
            Some(next) if next.member.is_some() => behind,
            // The time that is kept begins with the last state before it.
            _ => behind.saturating_sub(1),
        };
        for old in self.backups.drain(..older) {
            self.target.delete(&old.name())?;
        }
        Ok(())
    }

    /// Removes a file's pieces that no backup has: what was copied was not what it should be.
    pub fn forget(&self, file: &StoredFile) -> Result<()> {
        self.remove_pieces(|name| name == file.name)
    }

    fn remove_pieces(&self, of_file: impl Fn(&str) -> bool) -> Result<()> {
        let known = self.listed_pieces();
        for (name, _) in self.target.list("pieces")? {
            if !known.contains(&name) && parse_piece_name(&name).is_some_and(|(file, _, _)| of_file(file)) {
                self.target.delete(&name)?;
            }
        }
        Ok(())
    }

    /// The files for a moment; without one, for the end of the newest backup.
    pub fn choose(&self, until_us: Option<i64>) -> Result<RestoreSource<'_>> {
        let newest = self.backups.last().with_context(|| {
            let damaged = self.damaged.values().map(|damage| format!(": {damage}"));
            format!("there is no whole backup in {}{}", self.target.describe(), damaged.collect::<String>())
        })?;
        if until_us.is_none_or(|until_us| until_us > newest.taken_us)
            && let Some((_, damage)) = self.damaged.range(newest.name()..).next_back()
        {
            let latest = super::PointInTime(newest.taken_us);
            bail!("{damage}. The backup before it reaches up to {latest}: --until {latest} restores that");
        }
        let place = match until_us {
            None => self.backups.len() - 1,
            Some(until_us) => self.backups.partition_point(|backup| backup.taken_us < until_us),
        };
        let backup = self.backups.get(place);
        let latest = || format!("the newest backup reaches up to {}", super::PointInTime(newest.taken_us));
        let backup = backup.with_context(latest)?;
        let mut chosen = RestoreSource {
            backup,
            segments: backup.segments().collect(),
            snapshots: backup.snapshots().collect(),
        };
        let Some(before) = place.checked_sub(1).filter(|_| until_us.is_some()) else { return Ok(chosen) };
        let before = &self.backups[before];
        if !is_continued(before, backup) {
            return Ok(chosen);
        }
        let first = chosen.segments.first().and_then(|file| file.segment());
        let older = before.segments().take_while(|file| file.segment() < first);
        chosen.segments = older.chain(chosen.segments).collect();
        let gone = before.snapshots().filter(|old| backup.snapshots().all(|file| file.name != old.name));
        chosen.snapshots.extend(gone);
        Ok(chosen)
    }

    /// Backups that follow each other without a gap in the log: the first and the last of each such row.
    /// Every moment between the two is there.
    pub fn rows(&self) -> Vec<(&Manifest, &Manifest)> {
        let rows = self.backups.chunk_by(is_continued);
        rows.filter_map(|row| Some((row.first()?, row.last()?))).collect()
    }

    /// Refuses to go on beside a manifest that cannot be read: what its backup needs is not known.
    pub fn ensure_sound(&self) -> Result<()> {
        let damaged: Vec<&str> = self.damaged.values().map(String::as_str).collect();
        ensure!(damaged.is_empty(), "{}. Remove the file to go on without that backup", damaged.join("; "));
        Ok(())
    }
}

/// Whether a backup has the end of the one before it, and the log from there on.
fn is_continued(before: &Manifest, backup: &Manifest) -> bool {
    before.segments().last().is_some_and(|last| backup.segments().any(|file| file.continues(last)))
}

/// Checks the outcome of reading a piece.
fn verify(target: &dyn Target, name: &str, piece: Piece, read: Result<Bytes>) -> Result<Bytes, PieceError> {
    match read {
        Ok(content) if content.len() as u64 == piece.bytes && crc32c::crc32c(&content) == piece.crc => {
            Ok(content)
        }
        Ok(_) => Err(PieceError::Corrupt(format!("{name} in {} is damaged", target.describe()))),
        Err(error) if error.is::<NotFound>() => Err(PieceError::Corrupt(format!("{error:#}"))),
        Err(error) => Err(PieceError::Unavailable(format!("{error:#}"))),
    }
}

/// Pieces in their order, each with what the target gave for it; several are asked for at once.
struct Fetch<'a> {
    target: &'a dyn Target,
    left: std::vec::IntoIter<(String, Piece)>,
    ready: VecDeque<(String, Piece, Result<Bytes>)>,
}

impl<'a> Fetch<'a> {
    fn new(target: &'a dyn Target, pieces: impl IntoIterator<Item = (String, Piece)>) -> Fetch<'a> {
        Fetch { target, left: Vec::from_iter(pieces).into_iter(), ready: VecDeque::new() }
    }
}

impl Iterator for Fetch<'_> {
    type Item = (String, Piece, Result<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.ready.is_empty() {
            let target = self.target;
            let next: Vec<_> = self.left.by_ref().take(target.parallel_requests()).collect();
            self.ready =
                in_parallel(target, &next, |(name, piece)| (name.clone(), *piece, target.get(name))).into();
        }
        self.ready.pop_front()
    }
}

/// A file, read from its pieces in order. `InvalidData`: one of them is damaged.
pub struct Pieces<'a> {
    fetch: Fetch<'a>,
    content: Bytes,
}

impl Pieces<'_> {
    fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        let Some((name, piece, content)) = self.fetch.next() else { return Ok(None) };
        verify(self.fetch.target, &name, piece, content).map(Some).map_err(|error| match error {
            PieceError::Corrupt(_) => io::Error::new(io::ErrorKind::InvalidData, error),
            PieceError::Unavailable(_) => io::Error::other(error),
        })
    }
}

impl Read for Pieces<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.content.is_empty() {
            match self.next_piece()? {
                Some(content) => self.content = content,
                None => return Ok(0),
            }
        }
        let bytes = buffer.len().min(self.content.len());
        buffer[..bytes].copy_from_slice(&self.content.split_to(bytes));
        Ok(bytes)
    }
}

#[cfg(test)]
pub(super) mod tests;
