//! A new backup: asks the node for what is not there yet, puts it down in pieces, verifies it, and lists it
//! last. Until then the backup before is the newest, and what was copied is there for the next attempt.
//! What it takes over from the backup before is verified first: what is damaged is copied again.

use super::{
    Progress,
    archive::Archive,
    manifest::{Manifest, Piece, StoredFile, is_file_name, piece_name},
    protocol::{self, Offer, OfferedFile, Request, read_frame},
    target::Target,
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};
use tollgate_cluster::{log::CopiedLog, snapshot};
use tollgate_config::limits;

/// A piece is at most so long: small enough to be lost when a connection ends, and for the node
/// not to think that nobody listens while one is written.
pub(super) const PIECE_BYTES: u64 = 8 << 20;
/// With more files than any node has.
const OFFER_BYTES_MAX: usize = 64 << 20;
/// So many fit in a request's body; what else there is, is copied again.
const REQUEST_FILES_MAX: usize = 16_000;

/// The result of taking a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    /// The backup contains every transaction acknowledged up to this time.
    pub taken_us: i64,
    pub bytes: u64,
    /// The number of bytes copied by this run.
    pub new_bytes: u64,
    /// The number of backups that now exist. `oldest_us` is the time of the oldest.
    pub backups: usize,
    pub oldest_us: i64,
    /// The missing or corrupt parts of the previous backup, and how each was handled.
    pub damaged: Vec<String>,
}

/// Makes a backup. `keep_s`: how long older ones stay, in seconds; without it, as long as the last one said.
/// `ask` brings the node's answer to a request.
pub fn run(
    target: &dyn Target,
    keep_s: Option<u64>,
    ask: &mut dyn FnMut(&Request) -> Result<Box<dyn Read>>,
    progress: &mut dyn Progress,
) -> Result<BackupSummary> {
    let mut archive = Archive::open(target)?;
    archive.ensure_sound()?;
    // Each would remove the pieces that the other is about to list.
    ensure!(
        archive.backups().last().is_none_or(|newest| newest.member.is_none()),
        "{} has the continuous backup of a node's [backup]: name another directory or prefix",
        target.describe()
    );
    let held = archive.held(progress)?;
    let files = held.files.iter().rev().take(REQUEST_FILES_MAX).map(StoredFile::state).collect();
    let mut answer = ask(&Request { files })?;
    let offer =
        read_frame(&mut *answer, OFFER_BYTES_MAX).context("there is no new backup. Run the command again")?;
    let offer: Offer =
        serde_json::from_slice(&offer).context("the node's answer is none that is known here")?;
    let newest = archive.backups().last();
    check(&offer, newest, target)?;
    let keep_s = keep_s.or(newest.map(|newest| newest.keep_s)).unwrap_or(0);
    let mut backup = Manifest::new(&offer, keep_s);
    // In the order of the backups, whatever the clock did.
    backup.taken_us = newest.map_or(offer.taken_us, |newest| offer.taken_us.max(newest.taken_us + 1));
    let new_bytes = offer.files.iter().map(|offered| offered.file.bytes - offered.from).sum();
    progress.begin("copying", new_bytes);
    let known = archive.newest_files();
    let mut copy =
        FileCopier { target, held: &held.files, known, answer: &mut *answer, ahead: Vec::new(), progress };
    for offered in &offer.files {
        let stored = copy.file(offered);
        backup.files.push(stored.with_context(|| {
            format!(
                "the backup was cut off at {}. Run the command again: it goes on from there",
                offered.file.name
            )
        })?);
    }
    let end = read_frame(copy.answer, 0);
    end.context("the node's answer has no end. Run the command again: it goes on from there")?;
    verify(&archive, &backup, &offer, progress)?;
    let (taken_us, bytes) = (backup.taken_us, backup.files.iter().map(StoredFile::bytes).sum());
    archive.add(backup)?;
    let (backups, oldest_us) = (archive.backups().len(), archive.backups()[0].taken_us);
    let damaged = outcomes(&archive, &held.damaged);
    Ok(BackupSummary { taken_us, bytes, new_bytes, backups, oldest_us, damaged })
}

/// What became of damaged pieces, now that there is a new backup.
fn outcomes(archive: &Archive<'_>, damaged: &BTreeMap<String, String>) -> Vec<String> {
    let new: BTreeSet<String> =
        archive.newest_files().iter().flat_map(StoredFile::named_pieces).map(|(name, _)| name).collect();
    let listed = archive.listed_pieces();
    let outcome = |name: &String| match () {
        () if new.contains(name) => "it was copied again from the node",
        () if listed.contains(name) => {
            "the node does not have it any more, so moments before this backup may be missing"
        }
        () => "it is not needed any more",
    };
    damaged.iter().map(|(name, damage)| format!("{damage}; {}", outcome(name))).collect()
}

/// Whether the offer makes sense, and is of the node whose backups there are.
fn check(offer: &Offer, newest: Option<&Manifest>, target: &dyn Target) -> Result<()> {
    let (version, known) = (offer.version, protocol::VERSION);
    ensure!(
        version == known,
        "the node offers version {version}, this program reads {known}: use the node's own"
    );
    for OfferedFile { file, from } in &offer.files {
        ensure!(
            is_file_name(&file.name) && *from <= file.bytes && i64::try_from(file.bytes).is_ok(),
            "the node offers {file:?} from {from}, which makes no sense"
        );
    }
    newest.map_or(Ok(()), |newest| newest.ensure_same_data(offer, target))
}

/// The state for copying files sequentially to the target.
struct FileCopier<'a> {
    target: &'a dyn Target,
    held: &'a [StoredFile],
    /// The files of the previous backup.
    known: &'a [StoredFile],
    answer: &'a mut dyn Read,
    /// Bytes already received that belong to the next piece.
    ahead: Vec<u8>,
    progress: &'a mut dyn Progress,
}

impl FileCopier<'_> {
    fn file(&mut self, offered: &OfferedFile) -> Result<StoredFile> {
        let (file, from) = (&offered.file, offered.from);
        let held = self.held.iter().find(|held| held.name == file.name && held.bytes() == from);
        let pieces = match held {
            _ if from == 0 => Vec::new(),
            Some(held) => held.pieces.clone(),
            None => bail!("the node believes that {from} bytes of it are here"),
        };
        let mut stored = StoredFile { name: file.name.clone(), mark: file.mark, pieces };
        let known = self.known.iter().find(|known| known.name == file.name);
        let mut offset = from;
        while offset < file.bytes {
            // What is copied again takes the place of the damaged piece, in all backups that have it.
            let known = known.and_then(|known| known.piece_at(offset)).map(|piece| piece.bytes);
            let (content, outcome) = self.piece(known.unwrap_or(PIECE_BYTES), file.bytes - offset);
            // Also what came before a connection was lost.
            if !content.is_empty() {
                let piece = Piece { bytes: content.len() as u64, crc: crc32c::crc32c(&content) };
                self.target.put(&piece_name(&file.name, offset, piece.crc), &content)?;
                offset += piece.bytes;
                stored.pieces.push(piece);
            }
            outcome?;
        }
        Ok(stored)
    }

    /// What comes next, at most so much, of a file that lacks so many bytes.
    fn piece(&mut self, piece_bytes: u64, missing: u64) -> (Vec<u8>, Result<()>) {
        let piece_bytes = piece_bytes.min(missing) as usize;
        let mut content = std::mem::take(&mut self.ahead);
        while content.len() < piece_bytes {
            let most = (missing - content.len() as u64).min(limits::BACKUP_CHUNK_BYTES as u64);
            match read_frame(self.answer, most as usize) {
                Ok(chunk) if chunk.is_empty() => {
                    return (content, Err(anyhow::anyhow!("the node sent too little")));
                }
                Ok(chunk) => {
                    self.progress.add(chunk.len() as u64);
                    content.extend_from_slice(&chunk);
                }
                Err(error) => return (content, Err(error.into())),
            }
        }
        self.ahead = content.split_off(piece_bytes);
        (content, Ok(()))
    }
}

/// Reads back what was copied, now or by a backup that was cut off, and checks that it is what it should be.
fn verify(
    archive: &Archive<'_>,
    backup: &Manifest,
    offer: &Offer,
    progress: &mut dyn Progress,
) -> Result<()> {
    let copied = offer.files.iter().filter(|offered| offered.from < offered.file.bytes);
    let copied: BTreeSet<&str> = copied.map(|offered| offered.file.name.as_str()).collect();
    let known = archive.newest_files();
    let is_new = |file: &&StoredFile| copied.contains(file.name.as_str()) || !known.contains(file);
    progress.begin("checking", backup.files.iter().filter(is_new).map(StoredFile::bytes).sum());
    let mut log = CopiedLog::default();
    for file in &backup.files {
        if !is_new(&file) {
            log = CopiedLog::default();
            continue;
        }
        let outcome = match file.segment() {
            Some(_) => match archive.read_segment(file) {
                (segment, None) => Ok(log.read(&segment, &mut |_, _| ())),
                (_, Some(damage)) => Err(std::io::Error::other(damage)),
            },
            None => snapshot::check(&mut archive.read(file)).map(|checked| checked.map(drop)),
        };
        if let Err(reason) = outcome.with_context(|| format!("{} could not be read back", file.name))? {
            archive.forget(file)?;
            bail!(
                "{} is damaged: {reason}. There is no new backup. If that happens again, the node's own file is damaged: have \
                 its disk checked, and take a new snapshot (POST /api/v1/admin/snapshot)",
                file.name
            );
        }
        progress.add(file.bytes());
    }
    Ok(())
}
