//! The backup manifest, which lists the files of one backup and the pieces they are stored in. See "Backup"
//! in docs/internals/storage-format.md.

use crate::{
    protocol::{FileState, Offer},
    target::Target,
};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_cluster::{log, snapshot};
use tollgate_disk::parse_data_file_name;
use tollgate_node::runtime::directory::check_toml_version;

const DIRECTORY: &str = "backups";
const HEADER: &str = "# A backup of a Tollgate node: `tollgate restore` makes a data directory of it.\n";
/// Prefix of the last line, which holds the checksum of the preceding text.
const FOOTER: &str = "# crc32c ";

/// The description of one backup, stored as a TOML file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    version: u32,
    /// The backup contains every transaction acknowledged up to this time, in microseconds since the Unix
    /// epoch.
    pub taken_us: i64,
    /// Retention period for older backups, in seconds.
    pub keep_s: u64,
    /// The cluster member that took this continuous backup, or `None` if `tollgate backup` took it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<u64>,
    pub partitions: u16,
    pub cluster_start_ms: i64,
    /// The contents of `identity.toml`.
    pub identity: String,
    /// A committed entry in the log, after which another member can continue. Only the continuous backup of
    /// a cluster has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<log::Position>,
    /// The files of earlier leaders that are still needed. Their segments are in log order, and precede
    /// those in `files`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<StoredFile>,
    /// Log segments, oldest first, followed by snapshots and their data files.
    pub files: Vec<StoredFile>,
}

/// A log segment, snapshot or data file in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredFile {
    pub name: String,
    /// The file's fingerprint, computed by `protocol::fingerprint`.
    pub mark: u32,
    /// Set if this segment continues the log of another member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub splice: Option<Splice>,
    pub pieces: Vec<Piece>,
}

/// The point at which a backup's log switches to the segments of a new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Splice {
    /// The last entry that the earlier segments supply. Their later entries may never have been committed.
    pub index: u64,
    /// The offset of the record with the next entry. The segment is stored only from there.
    pub offset: u32,
}

/// A contiguous part of a file, stored as a separate immutable object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Piece {
    pub bytes: u64,
    pub crc: u32,
}

/// An index of stored files. A backup can have tens of thousands.
pub type FilesByName<'a> = BTreeMap<&'a str, &'a StoredFile>;

pub(crate) fn by_name<'a>(files: impl IntoIterator<Item = &'a StoredFile>) -> FilesByName<'a> {
    files.into_iter().map(|file| (file.name.as_str(), file)).collect()
}

impl StoredFile {
    /// Creates a file that has no pieces yet.
    pub(crate) fn empty(name: &str) -> StoredFile {
        StoredFile { name: name.to_string(), mark: 0, splice: None, pieces: Vec::new() }
    }

    /// Returns the offset of the first piece.
    pub(crate) fn start(&self) -> u64 {
        self.splice.map_or(0, |splice| splice.offset.into())
    }

    /// Returns the offset at which the last piece ends.
    pub fn bytes(&self) -> u64 {
        self.start() + self.pieces.iter().map(|piece| piece.bytes).sum::<u64>()
    }

    /// Returns the pieces in order, with their object names.
    pub fn named_pieces(&self) -> impl Iterator<Item = (String, Piece)> {
        let mut offset = self.start();
        self.pieces.iter().map(move |piece| {
            let name = piece_name(&self.name, offset, piece.crc);
            offset += piece.bytes;
            (name, *piece)
        })
    }

    /// Returns the piece that starts at `offset`.
    pub fn piece_at(&self, offset: u64) -> Option<Piece> {
        let mut start = self.start();
        for &piece in &self.pieces {
            if piece.bytes > 0 && start == offset {
                return Some(piece);
            }
            start += piece.bytes;
        }
        None
    }

    /// Returns the segment number if this file is a log segment.
    pub fn segment(&self) -> Option<u64> {
        log::segment_of_file(&self.name)
    }

    /// Returns whether `other` is the same file or a prefix of it.
    pub fn continues(&self, other: &StoredFile) -> bool {
        self.name == other.name && self.pieces.starts_with(&other.pieces)
    }

    pub fn state(&self) -> FileState {
        FileState { name: self.name.clone(), bytes: self.bytes(), mark: self.mark }
    }
}

/// Returns the object name of the piece of `file` at `offset`. The checksum distinguishes files that have the
/// same name but diverging contents.
pub fn piece_name(file: &str, offset: u64, crc: u32) -> String {
    format!("pieces/{file}-{offset:016x}-{crc:08x}")
}

/// Parses an object name into the file name, offset and checksum.
pub fn parse_piece_name(name: &str) -> Option<(&str, u64, u32)> {
    let mut parts = name.strip_prefix("pieces/")?.rsplitn(3, '-');
    let crc = u32::from_str_radix(parts.next()?, 16).ok()?;
    let offset = u64::from_str_radix(parts.next()?, 16).ok()?;
    let file = parts.next().filter(|file| is_valid_file_name(file))?;
    (piece_name(file, offset, crc) == name).then_some((file, offset, crc))
}

/// Returns the manifest text followed by its checksum line.
pub fn append_checksum(text: &str) -> String {
    format!("{text}{FOOTER}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Returns whether `name` is a valid name of a segment, snapshot or data file. This check prevents a manifest
/// from making a restore write to arbitrary paths.
pub fn is_valid_file_name(name: &str) -> bool {
    log::segment_of_file(name).is_some()
        || snapshot::parse_file_name(name).is_some()
        || parse_data_file_name(name).is_some()
}

impl Manifest {
    /// Creates a manifest with the metadata of `offer` and an empty file list.
    pub fn new(offer: &Offer, keep_s: u64) -> Manifest {
        Manifest {
            version: offer.version,
            taken_us: offer.taken_us,
            keep_s,
            member: None,
            partitions: offer.partitions,
            cluster_start_ms: offer.cluster_start_ms,
            identity: offer.identity.clone(),
            committed: None,
            inherited: Vec::new(),
            files: Vec::new(),
        }
    }

    /// Fails if `offer` comes from a different database than this backup.
    pub(crate) fn ensure_same_database(&self, offer: &Offer, target: &dyn Target) -> Result<()> {
        ensure!(
            self.partitions == offer.partitions && self.cluster_start_ms == offer.cluster_start_ms,
            "{} contains backups of another database; use a different directory or prefix",
            target.describe()
        );
        Ok(())
    }

    /// Returns the manifest's object name. Names sort chronologically.
    pub fn name(&self) -> String {
        format!("{DIRECTORY}/{:020}.toml", self.taken_us)
    }

    /// Returns the inherited files, followed by the node's own.
    pub(crate) fn all_files(&self) -> impl Iterator<Item = &StoredFile> {
        self.inherited.iter().chain(&self.files)
    }

    /// Returns the segments in log order.
    pub fn segments(&self) -> impl Iterator<Item = &StoredFile> {
        self.all_files().filter(|file| file.segment().is_some())
    }

    /// Returns the snapshots. Those of two members are equivalent if they have the same name.
    pub fn snapshots(&self) -> impl Iterator<Item = &StoredFile> {
        by_name(self.all_files().filter(|file| snapshot::parse_file_name(&file.name).is_some())).into_values()
    }

    /// Returns the data files of the disk tier.
    pub fn data_files(&self) -> FilesByName<'_> {
        by_name(self.all_files().filter(|file| parse_data_file_name(&file.name).is_some()))
    }

    /// Serializes the manifest, including its header and checksum.
    pub fn render(&self) -> String {
        let text = toml::to_string(self).expect("a manifest contains only strings and integers below 2^63");
        append_checksum(&format!("{HEADER}{text}"))
    }

    /// Parses and validates a manifest file.
    ///
    /// # Errors
    ///
    /// Fails if the file is truncated or corrupt, has an unsupported version, or lists an invalid file.
    pub fn parse(bytes: &[u8]) -> Result<Manifest> {
        let text = std::str::from_utf8(bytes).context("invalid UTF-8")?;
        let footer = text.rfind(FOOTER).context("the checksum is missing; the file is truncated")?;
        ensure!(text == append_checksum(&text[..footer]), "checksum mismatch");
        check_toml_version(text)?;

        let manifest: Manifest = toml::from_str(text)?;
        ensure!(manifest.partitions > 0, "the partition count is 0");
        for file in manifest.all_files() {
            ensure!(is_valid_file_name(&file.name), "invalid data file name {:?}", file.name);
            let bytes = file.pieces.iter().try_fold(file.start(), |sum, piece| sum.checked_add(piece.bytes));
            ensure!(bytes.is_some(), "the size of {} is out of range", file.name);
        }
        Ok(manifest)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn file(name: &str, pieces: &[(u64, u32)]) -> StoredFile {
        let pieces = pieces.iter().map(|&(bytes, crc)| Piece { bytes, crc }).collect();
        StoredFile { name: name.to_string(), mark: 7, splice: None, pieces }
    }

    pub(crate) fn manifest(taken_us: i64, files: Vec<StoredFile>) -> Manifest {
        Manifest {
            version: tollgate_cluster::FORMAT_VERSION,
            taken_us,
            keep_s: 0,
            member: None,
            partitions: 4,
            cluster_start_ms: 5,
            identity: "version = 10\n".to_string(),
            committed: None,
            inherited: Vec::new(),
            files,
        }
    }

    fn sample() -> Manifest {
        let files = [
            ("0000000000000007.log", &[(70, 1), (4, 2)][..]),
            ("00000001-00000000000000ff.snapshot", &[(9, 3)]),
        ];
        manifest(1_700_000_000_000_001, files.map(|(name, pieces)| file(name, pieces)).to_vec())
    }

    #[test]
    fn manifest_matches_golden_file() {
        let text = sample().render();
        expect_test::expect_file!["../../../tests/golden/manifest.toml"].assert_eq(&text);
        assert_eq!(Manifest::parse(text.as_bytes()).unwrap(), sample());
        assert_eq!(sample().name(), "backups/00001700000000000001.toml");
    }

    #[test]
    fn bit_flips_and_truncation_are_detected() {
        let text = sample().render().into_bytes();
        for offset in 0..text.len() {
            let mut flipped = text.clone();
            flipped[offset] ^= 1 << (offset % 8);
            assert!(Manifest::parse(&flipped).is_err(), "byte {offset}");
            assert!(Manifest::parse(&text[..offset]).is_err(), "{offset} bytes");
        }
    }

    #[test]
    fn invalid_file_names_are_rejected() {
        for name in ["../0000000000000007.log", "/etc/passwd", "identity.toml", ""] {
            let text = manifest(1, vec![file(name, &[])]).render();
            assert!(
                Manifest::parse(text.as_bytes()).unwrap_err().to_string().contains("invalid data file name"),
                "{name}"
            );
        }
    }

    #[test]
    fn piece_names_round_trip() {
        let snapshot = "00000001-00000000000000ff.snapshot";
        let names: Vec<String> =
            file(snapshot, &[(16, 1), (4, 2)]).named_pieces().map(|(name, _)| name).collect();
        assert_eq!(parse_piece_name(&names[0]), Some((snapshot, 0, 1)));
        assert_eq!(parse_piece_name(&names[1]), Some((snapshot, 16, 2)));

        for other in
            ["pieces/x-0000000000000000-00000000", "backups/a", "pieces/", &names[0][..names[0].len() - 1]]
        {
            assert_eq!(parse_piece_name(other), None, "{other}");
        }
    }
}
