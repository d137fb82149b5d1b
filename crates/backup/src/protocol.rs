//! The protocol between `tollgate backup` and a node, over `POST /api/v1/admin/backup`.
//!
//! The request lists the files that are already backed up. The response is a sequence of length-prefixed
//! frames: first the [`Offer`], then the missing data of each offered file, in order.

use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use tollgate_cluster::log;

/// A description of the first `bytes` bytes of a log segment or snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = BackupFileState)]
pub struct FileState {
    /// The file name. No directory is needed because segment and snapshot names never collide.
    pub name: String,
    pub bytes: u64,
    /// The checksum computed by `fingerprint`.
    pub mark: u32,
}

impl FileState {
    /// Returns whether the file is a log segment.
    pub fn is_segment(&self) -> bool {
        log::segment_of_file(&self.name).is_some()
    }
}

/// A backup request, which lists the data that the target already has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = BackupRequest)]
#[serde(default, deny_unknown_fields)]
pub struct Request {
    pub files: Vec<FileState>,
}

/// A file in an [`Offer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedFile {
    pub file: FileState,
    /// The offset from which the node sends the file. The target already has the preceding bytes.
    pub from: u64,
}

/// A node's list of the files that form a consistent state of all partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub version: u32,
    /// The files contain every transaction acknowledged up to this time, in microseconds since the Unix
    /// epoch.
    pub taken_us: i64,
    pub partitions: u16,
    pub cluster_start_ms: i64,
    /// The contents of `identity.toml`.
    pub identity: String,
    pub files: Vec<OfferedFile>,
    /// Whether the node is a restored copy that has not been promoted.
    #[serde(default)]
    pub awaits_promotion: bool,
}

/// Number of bytes at each end of a file that its fingerprint covers.
const FINGERPRINT_BYTES: u64 = 4096;

/// Returns the checksum of both ends of a file of length `bytes`.
///
/// This distinguishes files with the same name and length without reading them in full. The ends of snapshots
/// and segments contain checksums and timestamps, so they differ between nodes and between diverging
/// histories.
pub fn fingerprint(bytes: u64, read_at: &mut dyn FnMut(u64, &mut [u8]) -> io::Result<()>) -> io::Result<u32> {
    let mut ends = vec![0; 2 * bytes.min(FINGERPRINT_BYTES) as usize];
    let (first, last) = ends.split_at_mut(bytes.min(FINGERPRINT_BYTES) as usize);
    read_at(0, first)?;
    read_at(bytes - last.len() as u64, last)?;
    Ok(crc32c::crc32c(&ends))
}

/// A reserved frame length indicating that the rest of the response is an error message.
const FAILED: u32 = u32::MAX;

/// Encodes a frame. An empty frame marks the successful end of the response.
pub fn frame(content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).ok().filter(|&length| length != FAILED);
    let length = length.expect("file chunks and offers are smaller than 4 GiB");
    [&length.to_le_bytes(), content].concat()
}

/// Encodes an error that ends the response early.
pub fn failure(reason: &str) -> Vec<u8> {
    [&FAILED.to_le_bytes(), reason.as_bytes()].concat()
}

/// Maximum number of bytes read from an error message.
const REASON_BYTES_MAX: u64 = 4096;

/// Reads the next frame.
///
/// # Errors
///
/// Fails if the node reports an error, the frame exceeds `bytes_max` or the connection closes.
pub fn read_frame(response: &mut dyn Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    fill(response, &mut length)?;
    let length = u32::from_le_bytes(length);
    if length == FAILED {
        let mut reason = Vec::new();
        response.take(REASON_BYTES_MAX).read_to_end(&mut reason)?;
        return Err(io::Error::other(format!(
            "the node reported an error: {}",
            String::from_utf8_lossy(&reason)
        )));
    }

    if length as usize > bytes_max {
        let text = format!("frame too large: {length} bytes, expected at most {bytes_max}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }

    let mut content = vec![0; length as usize];
    fill(response, &mut content)?;
    Ok(content)
}

fn fill(response: &mut dyn Read, buffer: &mut [u8]) -> io::Result<()> {
    response.read_exact(buffer).map_err(|error| match error.kind() {
        kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            io::Error::new(kind, "the connection closed before the backup was complete")
        }
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_and_failures_round_trip() {
        let sent = [frame(b"first"), frame(b""), failure("the disk is gone")].concat();
        let mut response = &sent[..];
        assert_eq!(read_frame(&mut response, 5).unwrap(), b"first");
        assert_eq!(read_frame(&mut response, 5).unwrap(), b"");
        assert!(read_frame(&mut response, 5).unwrap_err().to_string().contains("the disk is gone"));
        assert!(read_frame(&mut &sent[..], 4).unwrap_err().to_string().contains("at most 4"));

        for ended in [0, 3, 7] {
            let error = read_frame(&mut &sent[..ended], 5).unwrap_err().to_string();
            assert!(
                error.contains("the connection closed before the backup was complete"),
                "{ended}: {error}"
            );
        }
    }

    #[test]
    fn fingerprint_covers_both_ends() {
        let file: Vec<u8> = (0..10_000u32).map(|offset| (offset % 251) as u8).collect();
        let fingerprint_of = |file: &[u8]| {
            let mut read_at = |offset: u64, buffer: &mut [u8]| {
                buffer.copy_from_slice(&file[offset as usize..offset as usize + buffer.len()]);
                Ok(())
            };
            fingerprint(file.len() as u64, &mut read_at).unwrap()
        };

        let changed = |offset: usize| {
            let mut other = file.clone();
            other[offset] ^= 1;
            fingerprint_of(&other)
        };

        assert!(changed(0) != fingerprint_of(&file) && changed(9_999) != fingerprint_of(&file));
        assert_ne!(fingerprint_of(&file[..9_000]), fingerprint_of(&file));
        assert_eq!(fingerprint_of(&[]), fingerprint_of(&[]));
    }
}
