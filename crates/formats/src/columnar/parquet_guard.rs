//! Protects the `parquet` crate from corrupt files. The crate allocates from declared sizes, recurses on the
//! schema and decompresses without a limit. It does not expose the raw metadata, so this module scans that
//! first. Field IDs come from `parquet.thrift`.

use super::ColumnarError;
use arrow_schema::ArrowError;
use parquet::{
    basic::Compression,
    file::{metadata::ParquetMetaData, reader::ChunkReader},
};
use std::{
    cell::Cell,
    io::{self, Read},
    panic::{self, AssertUnwindSafe},
    sync::Once,
};

/// The limit on the uncompressed size of a page. Most writers use pages of 1 MiB.
const PAGE_BYTES_MAX: u64 = 512 << 20;
/// The nesting limit for Thrift values and for the schema.
const DEPTH_MAX: usize = 32;

type Result<T> = std::result::Result<T, ColumnarError>;

pub(super) fn require(condition: bool, problem: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(ColumnarError::Corrupt(problem.to_string())) }
}

/// Converts decoding errors and panics to `Corrupt`, without printing the panic message.
pub(super) fn catch_corruption<T>(read: impl FnOnce() -> Result<T>) -> Result<T> {
    thread_local!(static IS_READING: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();

    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_READING.get() {
                print(panic);
            }
        }));
    });

    IS_READING.set(true);
    let outcome = panic::catch_unwind(AssertUnwindSafe(read));
    IS_READING.set(false);

    Err(ColumnarError::Corrupt(match outcome {
        Ok(Err(ColumnarError::Arrow(ArrowError::ParquetError(message)))) => message,
        Ok(Err(ColumnarError::Io(error))) if error.raw_os_error().is_none() => error.to_string(),
        Ok(Err(error @ (ColumnarError::Parquet(_) | ColumnarError::Arrow(_)))) => error.to_string(),
        Ok(outcome) => return outcome,
        Err(_) => "inconsistent file structure".to_string(),
    }))
}

/// Checks that the footer's lists have their declared lengths, and that the schema is shallow.
pub(super) fn check_footer(source: &impl ChunkReader) -> Result<()> {
    let end = source.len().saturating_sub(8);
    let tail = source.get_bytes(end, 8)?;
    let length = u64::from(u32::from_le_bytes([tail[0], tail[1], tail[2], tail[3]]));
    require(tail.ends_with(b"PAR1") && length <= end, "the footer is missing or encrypted")?;

    // This holds the number of children yet to be scanned for each enclosing group.
    let mut groups = Vec::<u64>::new();
    let mut is_valid = true;
    scan(&mut source.get_read(end - length)?.take(length), STRUCT, &mut Vec::new(), &mut |path, number| {
        match path {
            // `SchemaElement.name`, which every element has.
            [2, 0, 4] => {
                while groups.pop_if(|children| *children == 0).is_some() {}
                if let Some(children) = groups.last_mut() {
                    *children -= 1;
                }
            }
            // `SchemaElement.num_children`
            [2, 0, 5] => {
                groups.push(number);
                is_valid &= number <= length && groups.len() <= DEPTH_MAX;
            }
            _ => {}
        }
    })?;

    require(is_valid, "the schema is incomplete or nested too deeply")
}

/// Checks the page headers of a file without nested columns, and returns its row count.
pub(super) fn check_pages(source: &impl ChunkReader, metadata: &ParquetMetaData) -> Result<u64> {
    let mut unclaimed = source.len();
    let mut total = 0;
    for group in metadata.row_groups() {
        let expected = group.num_rows().cast_unsigned();
        for column in group.columns() {
            let (start, length) = column.byte_range();
            require(length <= unclaimed, "the columns are larger than the file")?;
            unclaimed -= length;

            let mut pages = source.get_read(start)?.take(length);
            let mut rows = 0;
            while pages.limit() > 0 {
                rows += check_page(&mut pages, column.compression())?;
            }

            require(rows == expected, "the pages do not match the row count")?;
        }

        total += expected;
    }

    let expected = metadata.file_metadata().num_rows().cast_unsigned();
    require(total == expected, "the row groups do not match the row count")?;
    Ok(total)
}

/// Consumes a page and returns its row count.
fn check_page(input: &mut dyn Read, mut codec: Compression) -> Result<u64> {
    let mut bytes = 0;
    let mut stored_bytes = 0;
    let mut level_bytes = 0;
    let mut rows = 0;
    let mut entries = 0;

    scan(input, STRUCT, &mut Vec::new(), &mut |path, number| match path {
        [2] => bytes = number,
        [3] => stored_bytes = number,
        [5 | 8, 1] => rows = number,
        [7, 1] => entries = number,
        // Version 2 pages never compress their levels, and can opt out of compression altogether.
        [8, 5 | 6] => level_bytes = number.saturating_add(level_bytes),
        [8, 7] if number == 0 => codec = Compression::UNCOMPRESSED,
        _ => {}
    })?;

    require(bytes <= PAGE_BYTES_MAX, "a page is larger than 512 MiB; write the file with smaller pages")?;
    let is_valid = entries <= bytes + 1
        && i32::try_from(rows).is_ok()
        && (codec != Compression::UNCOMPRESSED || bytes <= stored_bytes);
    require(is_valid, "a page header has inconsistent sizes")?;

    let mut page = input.take(stored_bytes);
    skip(&mut page, level_bytes)?;
    let expanded = match codec {
        Compression::GZIP(_) => skip(&mut flate2::read::MultiGzDecoder::new(&mut page), bytes + 1),
        Compression::BROTLI(_) => skip(&mut brotli::Decompressor::new(&mut page, 4096), bytes + 1),
        _ => Ok(0),
    };

    // Decompression errors are left to the reader, which verifies the checksum first.
    require(expanded.unwrap_or(0) <= bytes, "a page expands beyond its declared size")?;
    skip(&mut page, stored_bytes)?;
    Ok(rows)
}

const STRUCT: u8 = 12;

/// Scans a value in Thrift's compact protocol, and calls `visit` for each boolean, integer and string length.
/// `path` holds the enclosing field IDs, with 0 for a list element.
fn scan(
    input: &mut dyn Read,
    kind: u8,
    path: &mut Vec<u16>,
    visit: &mut dyn FnMut(&[u16], u64),
) -> Result<()> {
    require(path.len() <= DEPTH_MAX, "the metadata is nested too deeply")?;
    let zigzag = |number: u64| (number >> 1) ^ (number & 1).wrapping_neg();
    match kind {
        1 | 2 => visit(path, (kind == 1).into()),
        3 => visit(path, byte(input)?.into()),
        4..=6 => visit(path, zigzag(varint(input)?)),
        7 => input.read_exact(&mut [0; size_of::<f64>()])?,
        8 => {
            let length = varint(input)?;
            visit(path, skip(input, length)?);
        }
        9 | 10 => {
            let header = byte(input)?;
            let length = if header >> 4 == 15 { varint(input)? } else { u64::from(header >> 4) };
            path.push(0);

            // A boolean in a list occupies a byte, so every element consumes input.
            for _ in 0..length {
                scan(input, (header & 15).max(3), path, visit)?;
            }
            path.pop();
        }
        STRUCT => {
            let mut id = 0_u16;
            while let header @ 1.. = byte(input)? {
                id = match header >> 4 {
                    0 => zigzag(varint(input)?) as u16,
                    delta => id.wrapping_add(delta.into()),
                };
                path.push(id);
                scan(input, header & 15, path, visit)?;
                path.pop();
            }
        }
        _ => return Err(ColumnarError::Corrupt(format!("unexpected Thrift type {kind}"))),
    }

    Ok(())
}

/// Discards up to `length` bytes, and returns the number discarded.
fn skip(input: &mut dyn Read, length: u64) -> io::Result<u64> {
    io::copy(&mut input.take(length), &mut io::sink())
}

fn byte(input: &mut dyn Read) -> Result<u8> {
    let mut byte = [0];
    require(input.read(&mut byte)? == 1, "the metadata is truncated")?;
    Ok(byte[0])
}

fn varint(input: &mut dyn Read) -> Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = byte(input)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }

    Err(ColumnarError::Corrupt("an integer has more than 64 bits".to_string()))
}
