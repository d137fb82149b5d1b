//! Streaming snapshot verification, for snapshots that are not available as a single local file.

use std::io::{self, Read};

use bytes::Bytes;

use super::SnapshotHeader;
use super::format::{
    self, ALIGN, FILE_HEADER_BYTES, FOOTER_BYTES, SECTION_HEADER_BYTES, SnapshotFormatError,
};

/// Size of the buffer for reading sections.
const CHUNK_BYTES: usize = 256 * 1024;

/// Reads a whole snapshot, verifies every checksum, and returns the header.
///
/// # Errors
///
/// The outer error is a read failure. The inner error describes why the snapshot is invalid.
pub fn check(source: &mut dyn Read) -> io::Result<Result<SnapshotHeader, SnapshotFormatError>> {
    let mut stream = Stream { source, offset: 0, chunk: vec![0; CHUNK_BYTES] };
    match stream.check() {
        Ok(head) => Ok(Ok(head)),
        Err(Failure::Invalid(reason)) => Ok(Err(reason)),
        Err(Failure::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Ok(Err("the file is truncated".into()))
        }
        Err(Failure::Io(error)) => Err(error),
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Invalid(#[from] SnapshotFormatError),
}

struct Stream<'a> {
    source: &'a mut dyn Read,
    offset: u64,
    chunk: Vec<u8>,
}

impl Stream<'_> {
    fn check(&mut self) -> Result<SnapshotHeader, Failure> {
        let header = self.array::<FILE_HEADER_BYTES>()?;
        let sections_offset =
            (FILE_HEADER_BYTES + format::head_bytes(&header)).next_multiple_of(ALIGN as usize);
        let mut file = header.to_vec();

        // The declared length is untrusted, so allocate only as the data arrives.
        let head_bytes = (sections_offset - FILE_HEADER_BYTES) as u64;
        self.offset += (&mut *self.source).take(head_bytes).read_to_end(&mut file)? as u64;
        let (head, _) = format::decode_head(&Bytes::from(file))?;

        let mut sections = 0;
        let mut headers_crc = crc32c::crc32c(&header);
        loop {
            // The length of a stream is unknown, so only the magic distinguishes the footer from a section.
            let start = self.array::<SECTION_HEADER_BYTES>()?;
            if format::is_footer(&start) {
                let mut footer = [0; FOOTER_BYTES];
                footer[..SECTION_HEADER_BYTES].copy_from_slice(&start);
                self.fill(&mut footer[SECTION_HEADER_BYTES..])?;
                format::check_footer(&footer, self.offset, sections, headers_crc)?;

                if self.source.read(&mut [0])? != 0 {
                    return Err(SnapshotFormatError::from("unexpected data after the footer").into());
                }
                return Ok(head);
            }

            let offset = self.offset - SECTION_HEADER_BYTES as u64;
            let section = format::decode_section_header(&start, offset)?;
            if self.crc(section.data_bytes)? != section.data_crc {
                return Err(section.checksum_error(offset).into());
            }

            sections += 1;
            headers_crc = crc32c::crc32c_append(headers_crc, &start);
        }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.source.read_exact(buffer)?;
        self.offset += buffer.len() as u64;
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    /// Returns the checksum of the next `data_bytes` bytes and skips the padding after them.
    fn crc(&mut self, data_bytes: u64) -> io::Result<u32> {
        let mut crc = 0;
        let mut remaining = data_bytes;
        while remaining > 0 {
            let chunk_len =
                usize::try_from(remaining).map_or(CHUNK_BYTES, |remaining| remaining.min(CHUNK_BYTES));
            self.source.read_exact(&mut self.chunk[..chunk_len])?;
            crc = crc32c::crc32c_append(crc, &self.chunk[..chunk_len]);
            remaining -= chunk_len as u64;
            self.offset += chunk_len as u64;
        }

        let padding = (self.offset.next_multiple_of(ALIGN) - self.offset) as usize;
        self.fill(&mut [0; ALIGN as usize][..padding])?;
        Ok(crc)
    }
}
