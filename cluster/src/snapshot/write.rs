//! Writes a snapshot in throttled chunks. The file gets its final name only after it has been read back and
//! verified.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tollgate_disk::{Disk, DiskFile, WriteThrottle};

use super::format::{self, ALIGN, FILE_HEADER_BYTES, SECTION_HEADER_BYTES};
use super::{
    SUFFIX, Snapshot, SnapshotError, SnapshotHeader, UNFINISHED_SUFFIX, file_name, open_file, parse_name,
};

/// Size of each write. The throttle is called after each one.
const CHUNK_BYTES: usize = 256 * 1024;
/// Bytes after which the file is synced, so that the log's sync never waits behind a whole snapshot of dirty
/// pages.
const SYNC_BYTES: u64 = 4 << 20;

/// The writer of one snapshot file. Dropping it before it finishes removes the file, so that a failed
/// snapshot does not occupy disk space that the log needs.
pub struct SnapshotWriter<'a> {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    path: PathBuf,
    unfinished_path: PathBuf,
    is_renamed: bool,
    file: Arc<dyn DiskFile>,
    /// Offset of the first byte in `buffer`.
    offset: u64,
    buffer: Vec<u8>,
    unsynced_bytes: u64,
    section: Option<OpenSection>,
    sections: u64,
    headers_crc: u32,
    throttle: &'a mut WriteThrottle<'a>,
}

struct OpenSection {
    header_offset: u64,
    kind: u32,
    data_bytes: u64,
    data_crc: u32,
}

impl<'a> SnapshotWriter<'a> {
    /// Starts a snapshot in `directory`, creating the directory if necessary. `throttle` is called after each
    /// chunk.
    pub fn create(
        disk: Arc<dyn Disk>,
        directory: &Path,
        head: &SnapshotHeader,
        throttle: &'a mut WriteThrottle<'a>,
    ) -> Result<Self, SnapshotError> {
        disk.create_dir(directory).map_err(SnapshotError::io("create", directory))?;
        let name = file_name(head.group, head.meta.index);
        let path = directory.join(&name);
        let stem = name.strip_suffix(SUFFIX).expect("snapshot file names end with the suffix");
        let unfinished_path = directory.join(format!("{stem}{UNFINISHED_SUFFIX}"));

        let file = disk.create(&unfinished_path).map_err(SnapshotError::io("create", &unfinished_path))?;
        let buffer = format::encode_head(head);
        let headers_crc = crc32c::crc32c(&buffer[..FILE_HEADER_BYTES]);

        Ok(Self {
            disk,
            directory: directory.to_path_buf(),
            path,
            unfinished_path,
            is_renamed: false,
            file,
            offset: 0,
            buffer,
            unsynced_bytes: 0,
            section: None,
            sections: 0,
            headers_crc,
            throttle,
        })
    }

    /// Ends the current section, if any, and starts a new one.
    pub fn section(&mut self, kind: u32) -> Result<(), SnapshotError> {
        self.end_section()?;

        // Reserve the header. `end_section` fills it in once the length and checksum are known.
        let header_offset = self.written_bytes();
        debug_assert!(header_offset.is_multiple_of(ALIGN), "sections start at aligned offsets");
        self.section = Some(OpenSection { header_offset, kind, data_bytes: 0, data_crc: 0 });
        self.buffer.extend_from_slice(&[0u8; SECTION_HEADER_BYTES]);
        Ok(())
    }

    /// Appends bytes to the current section.
    ///
    /// # Panics
    ///
    /// Panics if no section has been started.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), SnapshotError> {
        let section = self.section.as_mut().expect("a section is open");
        section.data_bytes += bytes.len() as u64;
        section.data_crc = crc32c::crc32c_append(section.data_crc, bytes);

        while self.buffer.len() + bytes.len() >= CHUNK_BYTES {
            // The metadata or a section header can already have filled the buffer beyond a chunk.
            let (chunk, rest) =
                bytes.split_at(CHUNK_BYTES.saturating_sub(self.buffer.len()).min(bytes.len()));
            self.buffer.extend_from_slice(chunk);
            bytes = rest;
            self.flush()?;
        }

        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Returns the number of bytes written so far, including buffered ones.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.offset + self.buffer.len() as u64
    }

    /// Writes the footer, syncs and verifies the file, and renames it to its final name. Returns the open
    /// snapshot.
    pub fn finish(mut self) -> Result<Snapshot, SnapshotError> {
        self.end_section()?;
        let file_bytes = self.written_bytes() + format::FOOTER_BYTES as u64;
        debug_assert!(file_bytes.is_multiple_of(ALIGN), "the metadata and every section are padded");

        let footer = format::encode_footer(self.sections, file_bytes, self.headers_crc);
        self.buffer.extend_from_slice(&footer);
        self.flush()?;
        self.sync()?;

        // Verify before renaming, because the rename may replace an intact snapshot at the same index.
        let written = open_file(&*self.disk, &self.unfinished_path)?;
        self.disk
            .rename(&self.unfinished_path, &self.path)
            .map_err(SnapshotError::io("rename", &self.unfinished_path))?;
        self.is_renamed = true;
        self.disk.sync_dir(&self.directory).map_err(SnapshotError::io("sync", &self.directory))?;
        Ok(Snapshot { path: std::mem::take(&mut self.path), ..written })
    }

    fn end_section(&mut self) -> Result<(), SnapshotError> {
        let Some(section) = self.section.take() else { return Ok(()) };
        let padded = self.written_bytes().next_multiple_of(ALIGN) - self.offset;
        self.buffer.resize(padded as usize, 0);

        let header = format::encode_section_header(section.kind, section.data_bytes, section.data_crc);
        self.headers_crc = crc32c::crc32c_append(self.headers_crc, &header);
        self.sections += 1;

        // The header of a small section is still in the buffer.
        if let Some(start) = section.header_offset.checked_sub(self.offset) {
            let start = start as usize;
            self.buffer[start..start + SECTION_HEADER_BYTES].copy_from_slice(&header);
            return Ok(());
        }

        debug_assert!(
            section.header_offset + SECTION_HEADER_BYTES as u64 <= self.offset,
            "a header is never flushed in part"
        );
        self.file
            .write_at(section.header_offset, &header)
            .map_err(SnapshotError::io("write", &self.unfinished_path))
    }

    fn flush(&mut self) -> Result<(), SnapshotError> {
        self.file
            .write_at(self.offset, &self.buffer)
            .map_err(SnapshotError::io("write", &self.unfinished_path))?;

        let chunk_bytes = self.buffer.len() as u64;
        self.offset += chunk_bytes;
        self.buffer.clear();
        self.unsynced_bytes += chunk_bytes;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.sync()?;
        }

        (self.throttle)(chunk_bytes).map_err(SnapshotError::io("write", &self.unfinished_path))
    }

    fn sync(&mut self) -> Result<(), SnapshotError> {
        self.unsynced_bytes = 0;
        self.file.sync().map_err(SnapshotError::io("sync", &self.unfinished_path))
    }
}

impl Drop for SnapshotWriter<'_> {
    fn drop(&mut self) {
        if !self.is_renamed {
            // If removal fails, the next startup removes the file.
            let _ = self.disk.remove(&self.unfinished_path);
        }
    }
}

/// Removes the unfinished snapshot files of all groups. Must not be called while a snapshot is being written.
pub fn remove_unfinished(disk: &dyn Disk, directory: &Path) -> Result<(), SnapshotError> {
    let names = disk.list(directory).map_err(SnapshotError::io("list", directory))?;
    for name in names.iter().filter(|name| parse_name(name, UNFINISHED_SUFFIX).is_some()) {
        let path = directory.join(name);
        disk.remove(&path).map_err(SnapshotError::io("remove", &path))?;
    }
    Ok(())
}
