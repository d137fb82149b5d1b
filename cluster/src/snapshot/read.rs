//! Finds and opens the newest valid snapshot.

use std::io;
use std::path::Path;

use tollgate_disk::{Disk, DiskFile};

use super::format::{self, FILE_HEADER_BYTES, SnapshotFormatError};
use super::{Snapshot, SnapshotError, SnapshotHeader, file_name, list_indexes};

/// The result of [`open_latest`].
#[derive(Debug, Default)]
pub struct Latest {
    /// The newest valid snapshot.
    pub snapshot: Option<Snapshot>,
    /// Errors for newer snapshots that are invalid, newest first. The caller should log them as warnings.
    pub invalid: Vec<SnapshotError>,
}

/// Opens and verifies a group's newest valid snapshot with an index less than `below`. Pass `u64::MAX` for no
/// limit. Creates the directory if necessary.
///
/// # Errors
///
/// Fails on I/O errors and unsupported format versions. Corrupt files are skipped.
pub fn open_latest(
    disk: &dyn Disk,
    directory: &Path,
    group: u32,
    below: u64,
) -> Result<Latest, SnapshotError> {
    disk.create_dir(directory).map_err(SnapshotError::io("create", directory))?;
    let mut latest = Latest::default();
    let indexes = list_indexes(disk, directory, group)?;
    for index in indexes.into_iter().filter(|&index| index < below) {
        let opened = open_file(disk, &directory.join(file_name(group, index))).and_then(|snapshot| {
            if snapshot.head.group == group && snapshot.head.meta.index == index {
                return Ok(snapshot);
            }
            let reason = "the group or index in the metadata does not match the file name".to_owned();
            Err(SnapshotError::Invalid { path: snapshot.path, reason })
        });

        match opened {
            Ok(snapshot) => {
                latest.snapshot = Some(snapshot);
                break;
            }
            // Only corruption justifies an older snapshot. After other errors, this one may be intact.
            Err(error @ SnapshotError::Invalid { .. }) => latest.invalid.push(error),
            Err(error) => return Err(error),
        }
    }

    Ok(latest)
}

/// Reads a snapshot's metadata without reading or verifying its sections.
///
/// # Errors
///
/// Fails with `InvalidData` or `UnexpectedEof` if the metadata is corrupt.
pub fn read_header(file: &dyn DiskFile) -> io::Result<SnapshotHeader> {
    let mut bytes = vec![0; FILE_HEADER_BYTES];
    file.read_at(0, &mut bytes)?;

    // The declared length is not verified yet, so the file size bounds the allocation.
    bytes.resize((FILE_HEADER_BYTES + format::head_bytes(&bytes)).min(file.len()? as usize), 0);
    file.read_at(0, &mut bytes)?;

    format::decode_head(&bytes.into()).map(|(head, _)| head).map_err(|error| match error {
        SnapshotFormatError::Version(error) => io::Error::other(error),
        SnapshotFormatError::Reason(reason) => io::Error::new(io::ErrorKind::InvalidData, reason),
    })
}

/// Opens one snapshot file and verifies every checksum in it.
pub fn open_file(disk: &dyn Disk, path: &Path) -> Result<Snapshot, SnapshotError> {
    let file = disk.read(path).map_err(SnapshotError::io("read", path))?;
    let path = path.to_path_buf();
    match format::decode_file(&file) {
        Ok((head, sections)) => Ok(Snapshot { path, head, sections, file_bytes: file.len() as u64 }),
        Err(SnapshotFormatError::Version(error)) => Err(SnapshotError::Version { path, error }),
        Err(SnapshotFormatError::Reason(reason)) => Err(SnapshotError::Invalid { path, reason }),
    }
}
