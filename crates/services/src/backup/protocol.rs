//! What `tollgate backup` and its node say to each other over `POST /api/v1/admin/backup`: the request says
//! which files are there already, the answer is frames. The first frame is the [`Offer`], the others are what
//! is missing of the offered files, in their order. Pure.

use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use tollgate_cluster::log;

/// Of the offer and all behind it.
pub const VERSION: u32 = 1;

/// A file of a node's directory, the log's or a snapshot, up to a length.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileState {
    /// Without a directory: the names of segments and snapshots differ.
    pub name: String,
    pub bytes: u64,
    /// See [`mark`].
    pub mark: u32,
}

impl FileState {
    /// Of the log; all others are snapshots.
    pub fn is_segment(&self) -> bool {
        log::segment_of_file(&self.name).is_some()
    }
}

/// What a backup has already.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Request {
    pub files: Vec<FileState>,
}

/// A file that the node sends from a place on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedFile {
    pub file: FileState,
    /// The backup has what is before it.
    pub from: u64,
}

/// What the node has: one consistent state of all partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub version: u32,
    /// Everything that was answered by then is in it; microseconds since 1970.
    pub taken_us: i64,
    pub partitions: u16,
    pub cluster_start_ms: i64,
    /// The text of `identity.toml`, and of `schema.sql`.
    pub identity: String,
    pub schema: String,
    pub files: Vec<OfferedFile>,
}

/// How much of a file's beginning and of its end goes into its mark.
const MARK_BYTES: u64 = 4096;

/// Tells files of one name and length apart without reading them: the checksum of the beginning and the end.
/// Both ends of a snapshot and of a segment have checksums and times of what is between, which no other node
/// and no other past has.
pub fn mark(bytes: u64, read_at: &mut dyn FnMut(u64, &mut [u8]) -> io::Result<()>) -> io::Result<u32> {
    let mut ends = vec![0; 2 * bytes.min(MARK_BYTES) as usize];
    let (first, last) = ends.split_at_mut(bytes.min(MARK_BYTES) as usize);
    read_at(0, first)?;
    read_at(bytes - last.len() as u64, last)?;
    Ok(crc32c::crc32c(&ends))
}

/// Stands in the place of a frame's length: the rest of the answer says why there is no more.
const FAILED: u32 = u32::MAX;

/// A frame; an empty one says that all is there.
pub fn frame(content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).ok().filter(|&length| length != FAILED);
    let length = length.expect("a frame is a chunk of a file, or an offer that fits a request's size");
    [&length.to_le_bytes(), content].concat()
}

/// Why the node ends before all is there.
pub fn failure(reason: &str) -> Vec<u8> {
    [&FAILED.to_le_bytes(), reason.as_bytes()].concat()
}

/// The longest reason that is read.
const REASON_BYTES_MAX: u64 = 4096;

/// Reads the next frame, of at most so many bytes.
pub fn read_frame(answer: &mut dyn Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    fill(answer, &mut length)?;
    let length = u32::from_le_bytes(length);
    if length == FAILED {
        let mut reason = Vec::new();
        answer.take(REASON_BYTES_MAX).read_to_end(&mut reason)?;
        return Err(io::Error::other(format!("the node says: {}", String::from_utf8_lossy(&reason))));
    }
    if length as usize > bytes_max {
        let text = format!("a frame of {length} bytes, expected were at most {bytes_max}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let mut content = vec![0; length as usize];
    fill(answer, &mut content)?;
    Ok(content)
}

fn fill(answer: &mut dyn Read, buffer: &mut [u8]) -> io::Result<()> {
    answer.read_exact(buffer).map_err(|error| match error.kind() {
        kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            io::Error::new(kind, "the connection ended before the backup was whole")
        }
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_read_back_and_failures_say_why() {
        let sent = [frame(b"first"), frame(b""), failure("the disk is gone")].concat();
        let mut answer = &sent[..];
        assert_eq!(read_frame(&mut answer, 5).unwrap(), b"first");
        assert_eq!(read_frame(&mut answer, 5).unwrap(), b"");
        assert!(read_frame(&mut answer, 5).unwrap_err().to_string().contains("the disk is gone"));
        assert!(read_frame(&mut &sent[..], 4).unwrap_err().to_string().contains("at most 4"));
        for ended in [0, 3, 7] {
            let error = read_frame(&mut &sent[..ended], 5).unwrap_err().to_string();
            assert!(error.contains("the connection ended before the backup was whole"), "{ended}: {error}");
        }
    }

    #[test]
    fn a_mark_goes_by_both_ends() {
        let file: Vec<u8> = (0..10_000u32).map(|n| (n % 251) as u8).collect();
        let of = |file: &[u8]| {
            let mut read_at = |at: u64, buffer: &mut [u8]| {
                buffer.copy_from_slice(&file[at as usize..at as usize + buffer.len()]);
                Ok(())
            };
            mark(file.len() as u64, &mut read_at).unwrap()
        };
        let changed = |at: usize| {
            let mut other = file.clone();
            other[at] ^= 1;
            of(&other)
        };
        assert!(changed(0) != of(&file) && changed(9_999) != of(&file));
        assert_ne!(of(&file[..9_000]), of(&file));
        assert_eq!(of(&[]), of(&[]));
    }
}
