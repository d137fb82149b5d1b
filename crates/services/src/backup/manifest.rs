//! One backup: which files it has, and the pieces they are kept in ("Backup" in docs/internals/storage-format.md). Pure.

use super::{
    protocol::{FileState, Offer},
    target::Target,
};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tollgate_cluster::{log, snapshot};

const VERSION: u32 = 1;
const FOLDER: &str = "backups";
const HEADER: &str = "# A backup of a Tollgate node: `tollgate restore` makes a data directory of it.\n";
/// Begins the last line, which has the checksum of all before it.
const FOOTER: &str = "# crc32c ";

/// What a backup holds, as it is written beside its pieces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    version: u32,
    /// Everything that was answered by then is in it; microseconds since 1970.
    pub taken_us: i64,
    /// How long older backups are kept beside it, in seconds.
    pub keep_s: u64,
    /// The member of its cluster that made it, continuously; `None`: `tollgate backup` did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<u64>,
    pub partitions: u16,
    pub cluster_start_ms: i64,
    /// The text of `identity.toml`, and of `schema.sql`.
    pub identity: String,
    pub schema: String,
    /// Segments of the log, oldest first, then snapshots.
    pub files: Vec<StoredFile>,
}

/// A file of the node's directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredFile {
    pub name: String,
    /// Of the whole of it: [`super::protocol::mark`].
    pub mark: u32,
    pub pieces: Vec<Piece>,
}

/// A part of a file: a file of its own, that never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Piece {
    pub bytes: u64,
    pub crc: u32,
}

impl StoredFile {
    pub fn bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.bytes).sum()
    }

    /// The pieces in their order, with the names they are kept under.
    pub fn named_pieces(&self) -> impl Iterator<Item = (String, Piece)> {
        let mut offset = 0;
        self.pieces.iter().map(move |piece| {
            let name = piece_name(&self.name, offset, piece.crc);
            offset += piece.bytes;
            (name, *piece)
        })
    }

    /// The piece that begins at an offset.
    pub fn piece_at(&self, offset: u64) -> Option<Piece> {
        let mut end = 0;
        let mut begins_there = |piece: &Piece| {
            end += piece.bytes;
            piece.bytes > 0 && end - piece.bytes == offset
        };
        self.pieces.iter().copied().find(|piece| begins_there(piece))
    }

    /// The number of the segment it is, if it is one.
    pub fn segment(&self) -> Option<u64> {
        log::segment_of_file(&self.name)
    }

    /// Whether the other one is this file, or was before it grew.
    pub fn continues(&self, other: &StoredFile) -> bool {
        self.name == other.name && self.pieces.starts_with(&other.pieces)
    }

    pub fn state(&self) -> FileState {
        FileState { name: self.name.clone(), bytes: self.bytes(), mark: self.mark }
    }
}

/// Of a part of a file that begins at `offset`. The checksum keeps files of different pasts apart.
pub fn piece_name(file: &str, offset: u64, crc: u32) -> String {
    format!("pieces/{file}-{offset:016x}-{crc:08x}")
}

/// File, offset and checksum of a piece, from its name.
pub fn parse_piece_name(name: &str) -> Option<(&str, u64, u32)> {
    let mut parts = name.strip_prefix("pieces/")?.rsplitn(3, '-');
    let crc = u32::from_str_radix(parts.next()?, 16).ok()?;
    let offset = u64::from_str_radix(parts.next()?, 16).ok()?;
    let file = parts.next().filter(|file| is_file_name(file))?;
    (piece_name(file, offset, crc) == name).then_some((file, offset, crc))
}

/// A manifest's text with the checksum behind it.
pub fn seal(text: &str) -> String {
    format!("{text}{FOOTER}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Whether a file of a data directory has such a name: nothing else gets into one.
pub fn is_file_name(name: &str) -> bool {
    log::segment_of_file(name).is_some() || snapshot::of_file_name(name).is_some()
}

impl Manifest {
    /// Of what a node offered. `files`: without pieces yet.
    pub fn new(offer: &Offer, keep_s: u64) -> Manifest {
        Manifest {
            version: VERSION,
            taken_us: offer.taken_us,
            keep_s,
            member: None,
            partitions: offer.partitions,
            cluster_start_ms: offer.cluster_start_ms,
            identity: offer.identity.clone(),
            schema: offer.schema.clone(),
            files: Vec::new(),
        }
    }

    /// Refuses to put a backup of another database beside this one.
    pub(super) fn ensure_same_data(&self, offer: &Offer, target: &dyn Target) -> Result<()> {
        ensure!(
            (self.partitions, self.cluster_start_ms) == (offer.partitions, offer.cluster_start_ms),
            "{} has backups of another node's data: name another directory or prefix",
            target.describe()
        );
        Ok(())
    }

    /// Names are in the order of the backups.
    pub fn name(&self) -> String {
        format!("{FOLDER}/{:020}.toml", self.taken_us)
    }

    pub fn segments(&self) -> impl Iterator<Item = &StoredFile> {
        self.files.iter().filter(|file| file.segment().is_some())
    }

    pub fn snapshots(&self) -> impl Iterator<Item = &StoredFile> {
        self.files.iter().filter(|file| file.segment().is_none())
    }

    pub fn render(&self) -> String {
        let text = toml::to_string(self).expect("a manifest is texts and numbers below 2^63");
        seal(&format!("{HEADER}{text}"))
    }

    /// Reads a manifest's file; the error says what is wrong with it.
    pub fn parse(bytes: &[u8]) -> Result<Manifest> {
        let text = std::str::from_utf8(bytes).context("it is no text")?;
        let at = text.rfind(FOOTER).context("it has no checksum: it was cut short")?;
        ensure!(text == seal(&text[..at]), "its checksum does not match");
        let manifest: Manifest = toml::from_str(text)?;
        let version = manifest.version;
        ensure!(
            version == VERSION,
            "its version is {version}, this program reads {VERSION}: use a newer one"
        );
        for file in &manifest.files {
            ensure!(
                is_file_name(&file.name),
                "it names the file {:?}, which no data directory has",
                file.name
            );
            let bytes = file.pieces.iter().try_fold(0u64, |sum, piece| sum.checked_add(piece.bytes));
            ensure!(bytes.is_some(), "{} is longer than any file", file.name);
        }
        Ok(manifest)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn file(name: &str, pieces: &[(u64, u32)]) -> StoredFile {
        let pieces = pieces.iter().map(|&(bytes, crc)| Piece { bytes, crc }).collect();
        StoredFile { name: name.to_string(), mark: 7, pieces }
    }

    pub(crate) fn manifest(taken_us: i64, files: Vec<StoredFile>) -> Manifest {
        Manifest {
            version: VERSION,
            taken_us,
            keep_s: 0,
            member: None,
            partitions: 4,
            cluster_start_ms: 5,
            identity: "version = 1\n".to_string(),
            schema: "-- '''quoted'''\nCREATE TABLE t (a INTEGER);\n".to_string(),
            files,
        }
    }

    fn some() -> Manifest {
        let files = [
            ("0000000000000007.log", &[(70, 1), (4, 2)][..]),
            ("00000001-00000000000000ff.snapshot", &[(9, 3)]),
        ];
        manifest(1_700_000_000_000_001, files.map(|(name, pieces)| file(name, pieces)).to_vec())
    }

    #[test]
    fn the_manifest_of_version_1_is_read_and_written() {
        let text = some().render();
        expect_test::expect_file!["../../../../tests/golden/backup-v1.toml"].assert_eq(&text);
        assert_eq!(Manifest::parse(text.as_bytes()).unwrap(), some());
        assert_eq!(some().name(), "backups/00001700000000000001.toml");
    }

    #[test]
    fn a_flipped_bit_or_a_missing_end_is_found() {
        let text = some().render().into_bytes();
        for at in 0..text.len() {
            let mut flipped = text.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(Manifest::parse(&flipped).is_err(), "byte {at}");
            assert!(Manifest::parse(&text[..at]).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn no_manifest_names_a_file_of_another_directory() {
        for name in ["../0000000000000007.log", "/etc/passwd", "identity.toml", ""] {
            let text = manifest(1, vec![file(name, &[])]).render();
            assert!(
                Manifest::parse(text.as_bytes()).unwrap_err().to_string().contains("no data directory"),
                "{name}"
            );
        }
    }

    #[test]
    fn pieces_are_found_by_their_names() {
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
