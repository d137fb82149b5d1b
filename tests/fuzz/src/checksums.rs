//! Repairs the checksums of mutated inputs so that fuzzing reaches the code after checksum validation. See
//! `docs/internals/storage-format.md` for the file layouts.

/// Strips the first byte and returns the rest, applying `repair` unless that byte is zero.
pub(super) fn repair_if_flagged(input: &[u8], repair: fn(&mut [u8])) -> Vec<u8> {
    let Some((flag, rest)) = input.split_first() else { return Vec::new() };
    let mut bytes = rest.to_vec();
    if *flag != 0 {
        repair(&mut bytes);
    }

    bytes
}

/// Repairs the checksums of a write-ahead log segment.
pub(super) fn log_segment(segment: &mut [u8]) {
    const HEADER_BYTES: usize = 64;
    const RECORD_HEADER_BYTES: usize = 32;

    let Some(header) = segment.get_mut(..HEADER_BYTES) else { return };
    write_u32(header, 12, crc32c::crc32c_append(crc32c::crc32c(&header[0..12]), &header[16..64]));

    let number: [u8; 8] = header[16..24].try_into().expect("eight bytes");
    let mut offset = HEADER_BYTES;
    while let Some(length) =
        segment.get(offset..offset + RECORD_HEADER_BYTES).map(|header| read_u32(header, 4))
    {
        let end = offset + RECORD_HEADER_BYTES + length as usize;
        let Some(record) = segment.get_mut(offset..end) else { return };
        let crc = crc32c::crc32c_append(crc32c::crc32c(&number), &(offset as u64).to_le_bytes());
        let crc = crc32c::crc32c_append(crc, &record[0..8]);
        write_u32(record, 8, crc32c::crc32c_append(crc, &record[12..]));
        offset = end.next_multiple_of(8);
    }
}

/// Repairs the checksums and footer of a snapshot file.
pub(super) fn snapshot(file: &mut [u8]) {
    const HEADER_BYTES: usize = 24;
    const FOOTER_BYTES: usize = 32;

    let Some(end) = file.len().checked_sub(FOOTER_BYTES).filter(|end| *end >= HEADER_BYTES) else { return };
    let head_end = HEADER_BYTES + read_u32(file, 12) as usize;
    let Some(head) = file.get(HEADER_BYTES..head_end) else { return };
    let crc = crc32c::crc32c_append(crc32c::crc32c(&file[0..16]), head);
    write_u32(file, 16, crc);

    let mut headers_crc = crc32c::crc32c(&file[..HEADER_BYTES]);
    let mut offset = head_end.next_multiple_of(8);
    let mut sections = 0u64;
    while offset + HEADER_BYTES <= end {
        let data_end = offset + HEADER_BYTES + read_u32(file, offset + 8) as usize;
        let Some(data) = file.get(offset + HEADER_BYTES..data_end.min(end)) else { break };
        let crc = crc32c::crc32c(data);
        write_u32(file, offset + 16, crc);

        let crc = crc32c::crc32c(&file[offset..offset + 20]);
        write_u32(file, offset + 20, crc);
        headers_crc = crc32c::crc32c_append(headers_crc, &file[offset..offset + HEADER_BYTES]);
        sections += 1;
        offset = data_end.next_multiple_of(8);
    }

    let length = file.len() as u64;
    let footer = &mut file[end..];
    footer[8..16].copy_from_slice(&sections.to_le_bytes());
    footer[16..24].copy_from_slice(&length.to_le_bytes());

    let crc = crc32c::crc32c_append(headers_crc, &footer[0..24]);
    write_u32(footer, 24, crc);
}

/// Repairs the checksums of consecutive Kafka record batches.
pub(super) fn record_batches(batches: &mut [u8]) {
    const CRC_AT: usize = 17;
    const CHECKED_FROM: usize = 21;

    let mut offset = 0;
    while let Some(length) = batches.get(offset + 8..offset + 12) {
        let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        let Some(batch) =
            batches.get_mut(offset..offset + 12 + length).filter(|batch| batch.len() >= CHECKED_FROM)
        else {
            return;
        };

        let crc = crc32c::crc32c(&batch[CHECKED_FROM..]);
        batch[CRC_AT..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        offset += batch.len();
    }
}

fn read_u32(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

fn write_u32(bytes: &mut [u8], offset: usize, number: u32) {
    bytes[offset..offset + 4].copy_from_slice(&number.to_le_bytes());
}
