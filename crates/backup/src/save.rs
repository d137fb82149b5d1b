//! Takes an incremental backup for `tollgate backup`.
//!
//! Existing pieces are verified first, and missing or corrupt data is requested from the node. The new data
//! is stored in pieces and verified, and the manifest is written last. An interrupted run therefore leaves
//! the previous backup intact, and the next run reuses the pieces already copied.

use crate::{
    Progress,
    archive::Archive,
    manifest::{FilesByName, Manifest, Piece, StoredFile, by_name, is_valid_file_name, piece_name},
    protocol::{Offer, OfferedFile, Request, read_frame},
    target::Target,
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};
use tollgate_cluster::{log::CopiedLog, snapshot};
use tollgate_config::limits;
use tollgate_disk::data_file_name;

/// Maximum piece size. It limits the work lost on an interruption, and keeps each write short enough that the
/// node does not time out the connection.
pub(crate) const PIECE_BYTES: u64 = 8 << 20;
/// Size limit of an offer, large enough for any realistic number of files.
const OFFER_BYTES_MAX: usize = 64 << 20;
/// Maximum number of files that fit in a request body. Any further files are copied again.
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
    pub corrupt: Vec<String>,
    /// The reason that expired data could not be deleted.
    pub pruning_error: Option<String>,
}

/// Takes a backup. `send_request` sends the request to the node and returns the response body.
///
/// `keep_s` is the retention period for older backups, in seconds. It defaults to that of the previous
/// backup.
///
/// # Errors
///
/// Fails if the target belongs to another database or to continuous backup, if the transfer is interrupted,
/// or if the copied data is corrupt.
pub fn run(
    target: &dyn Target,
    keep_s: Option<u64>,
    send_request: &mut dyn FnMut(&Request) -> Result<Box<dyn Read>>,
    progress: &mut dyn Progress,
) -> Result<BackupSummary> {
    let mut archive = Archive::open(target)?;
    archive.ensure_valid_manifests()?;

    // If manual and continuous backups shared a target, each would delete pieces that the other has uploaded
    // but not yet listed in a manifest.
    ensure!(
        archive.backups().last().is_none_or(|newest| newest.member.is_none()),
        "{} is used for a node's continuous backup ([backup]); use a different directory or prefix",
        target.describe()
    );

    let reusable = archive.reusable_files(progress)?;
    let files = reusable.files.iter().rev().take(REQUEST_FILES_MAX).map(StoredFile::state).collect();
    let mut response = send_request(&Request { files })?;
    let offer = read_frame(&mut *response, OFFER_BYTES_MAX)
        .context("no backup was created; run the command again")?;
    let offer: Offer = serde_json::from_slice(&offer).context("cannot parse the node's response")?;

    let newest = archive.backups().last();
    validate_offer(&offer, newest, target)?;

    let keep_s = keep_s.or(newest.map(|newest| newest.keep_s)).unwrap_or(0);
    let mut backup = Manifest::new(&offer, keep_s);

    // Timestamps must increase even if the clock has gone backward.
    backup.taken_us = newest.map_or(offer.taken_us, |newest| offer.taken_us.max(newest.taken_us + 1));
    let new_bytes = offer.files.iter().map(|offered| offered.file.bytes - offered.from).sum();
    progress.begin("copying", new_bytes);

    let known = by_name(archive.newest_files());
    let mut copy = FileCopier {
        target,
        reusable: by_name(&reusable.files),
        known,
        response: &mut *response,
        buffered: Vec::new(),
        progress,
    };

    for offered in &offer.files {
        let stored = copy.file(offered);
        backup.files.push(stored.with_context(|| {
            format!("the backup was interrupted at {}; run the command again to resume", offered.file.name)
        })?);
    }

    read_frame(copy.response, 0)
        .context("the node's response is incomplete; run the command again to resume")?;
    verify(&archive, &backup, &offer, progress)?;

    let taken_us = backup.taken_us;
    let bytes = backup.files.iter().map(StoredFile::bytes).sum();
    let pruning_error = archive.add(backup)?.map(|error| format!("{error:#}"));
    let backups = archive.backups().len();
    let oldest_us = archive.backups()[0].taken_us;
    let corrupt = describe_repairs(&archive, &reusable.corrupt);
    Ok(BackupSummary { taken_us, bytes, new_bytes, backups, oldest_us, corrupt, pruning_error })
}

/// Describes how the new backup handled each corrupt piece.
fn describe_repairs(archive: &Archive<'_>, corrupt: &BTreeMap<String, String>) -> Vec<String> {
    let new: BTreeSet<String> =
        archive.newest_files().iter().flat_map(StoredFile::named_pieces).map(|(name, _)| name).collect();
    let listed = archive.referenced_pieces();
    let outcome = |name: &String| {
        if new.contains(name) {
            "it was copied again from the node"
        } else if listed.contains(name) {
            "the node no longer has it, so points in time before this backup may not be restorable"
        } else {
            "it is no longer needed"
        }
    };

    corrupt.iter().map(|(name, corruption)| format!("{corruption}; {}", outcome(name))).collect()
}

/// Checks that the offer is well formed and belongs to the same database as the existing backups.
fn validate_offer(offer: &Offer, newest: Option<&Manifest>, target: &dyn Target) -> Result<()> {
    let version = offer.version;
    let known = tollgate_cluster::FORMAT_VERSION;
    ensure!(
        tollgate_cluster::check_version(version).is_ok(),
        "the node uses backup protocol version {version}, but this binary supports {known}; use the same \
         tollgate version as the node"
    );

    for OfferedFile { file, from } in &offer.files {
        ensure!(
            is_valid_file_name(&file.name) && *from <= file.bytes && i64::try_from(file.bytes).is_ok(),
            "invalid file in the node's response: {file:?} from offset {from}"
        );
    }

    if let Some(newest) = newest {
        newest.ensure_same_database(offer, target)?;
        ensure!(
            !offer.awaits_promotion,
            "the node is a restored copy, and would replace the backups in {}; use an empty location, or run \
             `tollgate promote` if it replaces the original database",
            target.describe()
        );
    }
    Ok(())
}

/// The state for copying files sequentially to the target.
struct FileCopier<'a> {
    target: &'a dyn Target,
    reusable: FilesByName<'a>,
    /// The files of the previous backup.
    known: FilesByName<'a>,
    response: &'a mut dyn Read,
    /// Bytes already received that belong to the next piece.
    buffered: Vec<u8>,
    progress: &'a mut dyn Progress,
}

impl FileCopier<'_> {
    fn file(&mut self, offered: &OfferedFile) -> Result<StoredFile> {
        let file = &offered.file;
        let from = offered.from;
        let reusable = self.reusable.get(file.name.as_str()).filter(|reusable| reusable.bytes() == from);
        let pieces = match reusable {
            _ if from == 0 => Vec::new(),
            Some(reusable) => reusable.pieces.clone(),
            None => bail!("the node skipped the first {from} bytes, which are not in the backup"),
        };

        let mut stored = StoredFile { name: file.name.clone(), mark: file.mark, splice: None, pieces };
        let known = self.known.get(file.name.as_str()).copied();
        let mut offset = from;
        while offset < file.bytes {
            // Reuse the old piece boundaries, so that copying a corrupt piece again repairs every backup that
            // references it.
            let known = known.and_then(|known| known.piece_at(offset)).map(|piece| piece.bytes);
            let (content, outcome) = self.piece(known.unwrap_or(PIECE_BYTES), file.bytes - offset);

            // Store partial data even if the connection was lost, so that the next run can resume after it.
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

    /// Reads up to `piece_bytes` of a file that has `missing` bytes left. On failure, returns the partial
    /// data along with the error.
    fn piece(&mut self, piece_bytes: u64, missing: u64) -> (Vec<u8>, Result<()>) {
        let piece_bytes = piece_bytes.min(missing) as usize;
        let mut content = std::mem::take(&mut self.buffered);
        while content.len() < piece_bytes {
            let bytes_max = (missing - content.len() as u64).min(limits::BACKUP_CHUNK_BYTES as u64);
            match read_frame(self.response, bytes_max as usize) {
                Ok(chunk) if chunk.is_empty() => {
                    return (content, Err(anyhow::anyhow!("the node sent less data than expected")));
                }
                Ok(chunk) => {
                    self.progress.add(chunk.len() as u64);
                    content.extend_from_slice(&chunk);
                }
                Err(error) => return (content, Err(error.into())),
            }
        }

        self.buffered = content.split_off(piece_bytes);
        (content, Ok(()))
    }
}

/// Reads back and validates the files copied by this run or by an interrupted earlier run.
fn verify(
    archive: &Archive<'_>,
    backup: &Manifest,
    offer: &Offer,
    progress: &mut dyn Progress,
) -> Result<()> {
    let copied = offer.files.iter().filter(|offered| offered.from < offered.file.bytes);
    let copied: BTreeSet<&str> = copied.map(|offered| offered.file.name.as_str()).collect();
    let known = by_name(archive.newest_files());
    let is_new = |file: &&StoredFile| {
        copied.contains(file.name.as_str()) || known.get(file.name.as_str()) != Some(file)
    };

    progress.begin("checking", backup.files.iter().filter(is_new).map(StoredFile::bytes).sum());

    let mut log = CopiedLog::default();
    let data_files = backup.data_files();
    let mut expected = BTreeMap::new();
    let has_new_data = data_files.values().any(is_new);
    for file in backup.segments().chain(backup.snapshots()).chain(data_files.values().copied()) {
        let is_snapshot = snapshot::parse_file_name(&file.name).is_some();
        // The snapshots have the checksums of the data files.
        if !(is_new(&file) || is_snapshot && has_new_data) {
            log = CopiedLog::default();
            continue;
        }

        let outcome = match file.segment() {
            Some(_) => match archive.read_segment(file) {
                (segment, None) => Ok(log.read(&segment, &mut |_, _| ()).map_err(|error| error.to_string())),
                (_, Some(corruption)) => Err(std::io::Error::other(corruption)),
            },
            None if is_snapshot => snapshot::check(&mut archive.read(file)).map(|checked| {
                let head = checked.map_err(|error| error.to_string())?;
                expected.extend(head.files.iter().map(|data| (data_file_name(head.group, data.id), *data)));
                Ok(())
            }),
            None => expected
                .get(&file.name)
                .map_or(Ok(false), |expected| archive.check_data_file(file, expected))
                .map(|is_valid| if is_valid { Ok(()) } else { Err("checksum mismatch".to_string()) }),
        };

        if let Err(reason) = outcome.with_context(|| format!("cannot read back {}", file.name))? {
            archive.discard_unreferenced(file)?;
            bail!(
                "{} is corrupt: {reason}; no backup was created. If this happens again, the file is \
                 corrupt on the node: check its disk and take a new snapshot (POST /api/v1/admin/snapshot)",
                file.name
            );
        }

        if is_new(&file) {
            progress.add(file.bytes());
        }
    }

    if let Some(name) = expected.keys().find(|name| !data_files.contains_key(name.as_str())) {
        bail!("the node did not send the data file {name}; no backup was created");
    }

    Ok(())
}
