//! The set of backups in one target.
//!
//! Finds the data that a new backup can reuse, selects the files for a point-in-time restore, and applies the
//! retention period. Files are stored as immutable, checksummed pieces that backups share.

use crate::{
    Progress,
    manifest::{FilesByName, Manifest, Piece, StoredFile, by_name, parse_piece_name},
    protocol,
    target::{NotFound, Protected, Target, in_parallel},
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, Read},
    ops::Range,
};
use tollgate_cluster::UnsupportedVersion;
use tollgate_disk::DataFile;

/// Maximum number of attempts to list and read the manifests. Continuous backup may replace the newest
/// manifest between the two steps.
const LISTINGS_MAX: u32 = 10;

/// The reason why a piece of a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PieceError {
    /// The store is reachable, but the piece is missing or does not match its checksum.
    #[error("{0}")]
    Corrupt(String),
    /// The request failed, so the state of the piece is unknown.
    #[error("the backup store is unavailable; try again later: {0}")]
    Unavailable(String),
}

/// The backups that a target holds, read from their manifests.
pub struct Archive<'a> {
    pub target: &'a dyn Target,
    /// The valid manifests, oldest first.
    backups: Vec<Manifest>,
    /// The error message for each corrupt manifest, by name.
    pub corrupt: BTreeMap<String, String>,
}

/// The archived files that a new backup does not need to copy.
pub struct ExistingFiles {
    /// Files that are intact up to their recorded length.
    pub files: Vec<StoredFile>,
    /// The error for each missing or corrupt piece of the newest backup, by name.
    pub corrupt: BTreeMap<String, String>,
}

/// The files needed for a restore.
pub struct RestoreSource<'a> {
    /// The backup that covers the target time.
    pub backup: &'a Manifest,
    /// Contiguous log segments.
    pub segments: Vec<&'a StoredFile>,
    pub snapshots: Vec<&'a StoredFile>,
    pub data_files: FilesByName<'a>,
    /// The time between the previous chain and the first backup of this one, if there is a previous chain.
    pub gap_us: Option<Range<i64>>,
}

impl<'a> Archive<'a> {
    /// Reads every manifest.
    pub fn open(target: &'a dyn Target) -> Result<Archive<'a>> {
        let mut archive = Archive { target, backups: Vec::new(), corrupt: BTreeMap::new() };
        archive.refresh()?;
        Ok(archive)
    }

    /// Loads new manifests and drops those that were deleted.
    pub(crate) fn refresh(&mut self) -> Result<()> {
        let target = self.target;
        let mut read_failure: Option<(String, anyhow::Error)> = None;
        for _ in 0..LISTINGS_MAX {
            let mut names: BTreeSet<String> =
                target.list("backups")?.into_iter().map(|(name, _)| name).collect();
            if let Some((_, error)) = read_failure.take().filter(|(name, _)| names.contains(name)) {
                return Err(error);
            }

            self.backups.retain(|backup| names.remove(&backup.name()));
            self.corrupt.clear();

            // Read the newest manifest first, because continuous backup may be about to replace it.
            let names: Vec<String> = names.into_iter().rev().collect();
            read_failure =
                names.chunks(target.parallel_requests()).find_map(|names| self.read_manifests(names).err());
            self.backups.sort_by_key(|backup| backup.taken_us);
            if read_failure.is_none() {
                break;
            }
        }

        match read_failure {
            Some((_, error)) => Err(error),
            None => Ok(()),
        }
    }

    /// Loads the named manifests. The error includes the name of the first one that could not be fetched or
    /// has another format version.
    fn read_manifests(&mut self, names: &[String]) -> Result<(), (String, anyhow::Error)> {
        let target = self.target;
        for (name, content) in names.iter().zip(in_parallel(target, names, |name| target.get(name))) {
            match Manifest::parse(&content.map_err(|error| (name.clone(), error))?) {
                Ok(backup) => self.backups.push(backup),
                Err(error) if error.is::<UnsupportedVersion>() => {
                    return Err((
                        name.clone(),
                        error.context(format!("cannot open the backup in {}", target.describe())),
                    ));
                }
                Err(error) => {
                    let text = format!("{name} in {} is corrupt: {error:#}", target.describe());
                    self.corrupt.insert(name.clone(), text);
                }
            }
        }

        Ok(())
    }

    /// Returns the backups, oldest first.
    pub fn backups(&self) -> &[Manifest] {
        &self.backups
    }

    /// Returns the data that a new backup can reuse: the files of the newest backup, and pieces left by an
    /// interrupted one.
    ///
    /// Every piece is read and verified, because reusing a corrupt piece would corrupt all later backups.
    pub fn reusable_files(&self, progress: &mut dyn Progress) -> Result<ExistingFiles> {
        let newest = self.newest_files();
        progress.begin("checking", newest.iter().map(StoredFile::bytes).sum());

        let mut files = BTreeMap::new();
        let mut corrupt = BTreeMap::new();
        for file in newest {
            let intact = self.intact_prefix(file, &mut corrupt, progress)?;
            files.insert(file.name.clone(), intact);
        }

        let referenced = self.referenced_pieces();
        let has_corrupt_piece = |file: &StoredFile| {
            corrupt
                .keys()
                .any(|name| parse_piece_name(name).is_some_and(|(file_name, _, _)| file_name == file.name))
        };

        let pieces = self.target.list("pieces")?;
        // The listing is sorted by name, which orders each file's pieces by offset.
        for name in pieces.iter().map(|(name, _)| name).filter(|name| !referenced.contains(*name)) {
            let Some((file, offset, crc)) = parse_piece_name(name) else { continue };
            let stored = files.entry(file.to_string()).or_insert_with(|| StoredFile::empty(file));

            // A corrupt piece must be copied again in full, so a piece left by an interrupted backup must not
            // take its place.
            if stored.bytes() != offset || has_corrupt_piece(stored) {
                continue;
            }

            let content = self.target.get(name)?;
            if crc32c::crc32c(&content) == crc && !content.is_empty() {
                stored.pieces.push(Piece { bytes: content.len() as u64, crc });
                stored.mark = 0;
            }
        }

        let mut files: Vec<StoredFile> = files.into_values().filter(|file| !file.pieces.is_empty()).collect();
        let newest = by_name(newest);
        for file in files.iter_mut().filter(|file| newest.get(file.name.as_str()) != Some(&&**file)) {
            file.mark = self.fingerprint(file)?;
        }

        Ok(ExistingFiles { files, corrupt })
    }

    /// Returns the files of the newest backup.
    pub fn newest_files(&self) -> &[StoredFile] {
        self.backups.last().map_or(&[], |newest| &newest.files)
    }

    /// Returns the part of `file` before its first corrupt or missing piece, and adds all such pieces to
    /// `corrupt`.
    fn intact_prefix(
        &self,
        file: &StoredFile,
        corrupt: &mut BTreeMap<String, String>,
        progress: &mut dyn Progress,
    ) -> Result<StoredFile> {
        let mut intact = StoredFile { pieces: Vec::new(), ..file.clone() };
        let mut is_intact = true;
        for (name, piece, content) in Fetch::new(self.target, file.named_pieces()) {
            match verify(self.target, &name, piece, content) {
                Ok(_) if is_intact => intact.pieces.push(piece),
                Ok(_) => {}
                Err(PieceError::Corrupt(corruption)) => {
                    is_intact = false;
                    corrupt.insert(name, corruption);
                }
                Err(unavailable) => return Err(unavailable.into()),
            }
            progress.add(piece.bytes);
        }

        Ok(intact)
    }

    fn fingerprint(&self, file: &StoredFile) -> Result<u32> {
        let mut read_at = |offset: u64, buffer: &mut [u8]| {
            let mut wanted = Vec::new();
            let mut before = 0;
            let mut end = 0;
            for (name, piece) in file.named_pieces() {
                if end + piece.bytes <= offset {
                    before += piece.bytes;
                } else if end < offset + buffer.len() as u64 {
                    wanted.push((name, piece));
                }
                end += piece.bytes;
            }

            let mut reader = Pieces { fetch: Fetch::new(self.target, wanted), content: Bytes::new() };
            io::copy(&mut reader.by_ref().take(offset - before), &mut io::sink())?;
            reader.read_exact(buffer)
        };

        protocol::fingerprint(file.bytes(), &mut read_at).with_context(|| file.name.clone())
    }

    /// Returns a reader for `file` that verifies each piece.
    pub fn read(&self, file: &StoredFile) -> Pieces<'a> {
        Pieces { fetch: Fetch::new(self.target, file.named_pieces()), content: Bytes::new() }
    }

    /// Reads a data file and returns whether it has the size and checksum that its snapshot expects.
    pub(crate) fn check_data_file(&self, file: &StoredFile, expected: &DataFile) -> io::Result<bool> {
        let mut pieces = self.read(file);
        let mut crc = 0;
        while let Some(content) = pieces.next_piece()? {
            crc = crc32c::crc32c_append(crc, &content);
        }

        Ok(file.bytes() == expected.bytes && crc == expected.crc)
    }

    /// Reads a log segment into memory.
    ///
    /// Stops at the first bad piece and returns the error along with the data so far. The data includes that
    /// piece, because log records have their own checksums and some may still be usable.
    pub fn read_segment(&self, file: &StoredFile) -> (Bytes, Option<PieceError>) {
        let mut content = vec![0; file.start() as usize];
        for (name, piece, read) in Fetch::new(self.target, file.named_pieces()) {
            content.extend_from_slice(read.as_deref().unwrap_or_default());
            if let Err(error) = verify(self.target, &name, piece, read) {
                return (content.into(), Some(error));
            }
        }

        (content.into(), None)
    }

    /// Returns the names of all pieces that a manifest references.
    pub fn referenced_pieces(&self) -> BTreeSet<String> {
        let files = self.backups.iter().flat_map(Manifest::all_files);
        files.flat_map(|file| file.named_pieces().map(|(name, _)| name).collect::<Vec<_>>()).collect()
    }

    /// Commits a backup by writing its manifest, then deletes expired backups and unreferenced pieces.
    /// Returns the error of that cleanup, if any. It does not affect the new backup, and is expected in a
    /// bucket with a retention policy.
    pub fn add(&mut self, backup: Manifest) -> Result<Option<anyhow::Error>> {
        self.target.put(&backup.name(), backup.render().as_bytes())?;
        self.backups.push(backup);

        let expired = self.expire();
        let removed = self.remove_pieces(|_| true);
        Ok(expired.and(removed).err())
    }

    /// Deletes the manifests outside the retention period, which is set by the newest backup.
    pub(crate) fn expire(&mut self) -> Result<()> {
        let Some(&Manifest { keep_s, taken_us, .. }) = self.backups.last() else { return Ok(()) };
        let cutoff_us = taken_us.saturating_sub_unsigned(keep_s.saturating_mul(1_000_000));
        let before_cutoff = self.backups.partition_point(|backup| backup.taken_us <= cutoff_us);
        let expired = match self.backups.get(before_cutoff) {
            _ if keep_s == 0 => self.backups.len() - 1,
            // A continuous backup covers the whole period since the previous manifest.
            Some(next) if next.member.is_some() => before_cutoff,
            // Keep the last backup before the cutoff, which covers the start of the retention period.
            _ => before_cutoff.saturating_sub(1),
        };

        // A manifest that cannot be deleted must continue to protect its pieces.
        for index in 0..expired {
            if let Err(error) = self.target.delete(&self.backups[index].name()) {
                self.backups.drain(..index);
                return Err(error);
            }
        }
        self.backups.drain(..expired);
        Ok(())
    }

    /// Deletes the unreferenced pieces of a file whose copy failed verification.
    pub fn discard_unreferenced(&self, file: &StoredFile) -> Result<()> {
        self.remove_pieces(|name| name == file.name)
    }

    fn remove_pieces(&self, matches_file: impl Fn(&str) -> bool) -> Result<()> {
        let referenced = self.referenced_pieces();
        let pieces = self.target.list("pieces")?;
        self.delete_pieces(pieces.iter().map(|(name, _)| name).filter(|name| {
            !referenced.contains(*name)
                && parse_piece_name(name).is_some_and(|(file, _, _)| matches_file(file))
        }))
    }

    /// Deletes pieces and returns the last error. It continues past protected pieces, so that they do not
    /// prevent the deletion of others.
    pub(crate) fn delete_pieces<'n>(&self, names: impl Iterator<Item = &'n String>) -> Result<()> {
        let mut outcome = Ok(());
        for name in names {
            match self.target.delete(name) {
                Err(error) if error.is::<Protected>() => outcome = Err(error),
                deleted => deleted?,
            }
        }

        outcome
    }

    /// Selects the files needed to restore to `until_us`, or to the end of the newest backup if it is `None`.
    ///
    /// # Errors
    ///
    /// Fails if there is no backup, `until_us` is after the newest backup, or the restore would need a newer
    /// manifest that is corrupt.
    pub fn choose(&self, until_us: Option<i64>) -> Result<RestoreSource<'_>> {
        let newest = self.backups.last().with_context(|| {
            let corrupt = self.corrupt.values().map(|corruption| format!(": {corruption}"));
            format!("no complete backup found in {}{}", self.target.describe(), corrupt.collect::<String>())
        })?;

        if until_us.is_none_or(|until_us| until_us > newest.taken_us)
            && let Some((_, corruption)) = self.corrupt.range(newest.name()..).next_back()
        {
            let latest = super::PointInTime(newest.taken_us);
            bail!("{corruption}; to restore the previous backup, use --until {latest}");
        }

        let index = match until_us {
            None => self.backups.len() - 1,
            Some(until_us) => self.backups.partition_point(|backup| backup.taken_us < until_us),
        };
        let backup = self
            .backups
            .get(index)
            .with_context(|| format!("the newest backup ends at {}", super::PointInTime(newest.taken_us)))?;

        let mut chosen = RestoreSource {
            backup,
            segments: backup.segments().collect(),
            snapshots: backup.snapshots().collect(),
            data_files: backup.data_files(),
            gap_us: self.gap_before_chain(index),
        };

        if index == 0 || until_us.is_none() {
            return Ok(chosen);
        }
        let before = &self.backups[index - 1];
        let Some(shared) = shared_segments(before, backup) else { return Ok(chosen) };

        let older = before.segments().take(before.segments().count().saturating_sub(shared));
        chosen.segments = older.chain(chosen.segments).collect();

        let removed = before.snapshots().filter(|old| backup.snapshots().all(|file| file.name != old.name));
        chosen.snapshots.extend(removed);
        chosen.data_files = before.data_files().into_iter().chain(chosen.data_files).collect();
        Ok(chosen)
    }

    /// Returns the time between the chain that contains the backup at `index` and the previous chain.
    fn gap_before_chain(&self, index: usize) -> Option<Range<i64>> {
        let mut pairs = self.backups[..=index].array_windows();
        let [before, first] = pairs.rfind(|[before, backup]| shared_segments(before, backup).is_none())?;
        Some(before.taken_us..first.taken_us)
    }

    /// Returns the first and last backup of each chain. A chain is a sequence of backups without gaps in the
    /// log, so any point in time within it can be restored.
    pub fn chains(&self) -> Vec<(&Manifest, &Manifest)> {
        let chains = self.backups.chunk_by(|before, backup| shared_segments(before, backup).is_some());
        chains.filter_map(|chain| Some((chain.first()?, chain.last()?))).collect()
    }

    /// Fails if any manifest is corrupt, because the pieces that it references are then unknown.
    pub fn ensure_valid_manifests(&self) -> Result<()> {
        let corrupt: Vec<&str> = self.corrupt.values().map(String::as_str).collect();
        ensure!(
            corrupt.is_empty(),
            "{}; delete the file to continue without that backup",
            corrupt.join("; ")
        );
        Ok(())
    }
}

/// Returns the number of segments in `backup` up to the one in which `before` ends, or `None` if there is a
/// gap between their logs.
fn shared_segments(before: &Manifest, backup: &Manifest) -> Option<usize> {
    let last = before.segments().last()?;
    backup.segments().position(|file| file.continues(last)).map(|position| position + 1)
}

/// Checks the outcome of reading a piece.
fn verify(target: &dyn Target, name: &str, piece: Piece, read: Result<Bytes>) -> Result<Bytes, PieceError> {
    match read {
        Ok(content) if content.len() as u64 == piece.bytes && crc32c::crc32c(&content) == piece.crc => {
            Ok(content)
        }
        Ok(_) => Err(PieceError::Corrupt(format!("{name} in {} is corrupt", target.describe()))),
        Err(error) if error.is::<NotFound>() => Err(PieceError::Corrupt(format!("{error:#}"))),
        Err(error) => Err(PieceError::Unavailable(format!("{error:#}"))),
    }
}

/// An iterator that fetches pieces in parallel batches and yields the results in order.
struct Fetch<'a> {
    target: &'a dyn Target,
    remaining: std::vec::IntoIter<(String, Piece)>,
    ready: VecDeque<(String, Piece, Result<Bytes>)>,
}

impl<'a> Fetch<'a> {
    fn new(target: &'a dyn Target, pieces: impl IntoIterator<Item = (String, Piece)>) -> Fetch<'a> {
        Fetch { target, remaining: Vec::from_iter(pieces).into_iter(), ready: VecDeque::new() }
    }
}

impl Iterator for Fetch<'_> {
    type Item = (String, Piece, Result<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.ready.is_empty() {
            let target = self.target;
            let next: Vec<_> = self.remaining.by_ref().take(target.parallel_requests()).collect();
            self.ready =
                in_parallel(target, &next, |(name, piece)| (name.clone(), *piece, target.get(name))).into();
        }
        self.ready.pop_front()
    }
}

/// A reader over the pieces of a file. It fails with `InvalidData` if a piece is corrupt or missing.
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
pub(crate) mod tests;
