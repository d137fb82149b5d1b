//! The variable-length integers and byte strings of the file format. Decoders advance their input, and return
//! `None` if it is malformed.

#[inline]
pub(crate) fn put_number(output: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}

#[inline]
pub(crate) fn take_number(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = *input.split_off_first()?;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}

#[inline]
pub(crate) fn take_length(input: &mut &[u8]) -> Option<usize> {
    Some(u32::try_from(take_number(input)?).ok()? as usize)
}

/// Appends the difference between `time` and `base` in zigzag encoding.
#[inline]
pub(crate) fn put_time(output: &mut Vec<u8>, time: i64, base: i64) {
    let delta = time.wrapping_sub(base);
    put_number(output, ((delta << 1) ^ (delta >> 63)).cast_unsigned());
}

#[inline]
pub(crate) fn take_time(input: &mut &[u8], base: i64) -> Option<i64> {
    let number = take_number(input)?;
    Some(base.wrapping_add((number >> 1).cast_signed() ^ -(number & 1).cast_signed()))
}

pub(crate) fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    put_number(output, bytes.len() as u64);
    output.extend_from_slice(bytes);
}

pub(crate) fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_length(input)?;
    input.split_off(..length)
}

/// Decodes a count and that many items.
pub(crate) fn take_list<T>(
    input: &mut &[u8],
    mut take: impl FnMut(&mut &[u8]) -> Option<T>,
) -> Option<Vec<T>> {
    (0..take_length(input)?).map(|_| take(input)).collect()
}

/// Returns the CRC of a part of a file. It covers the location, so that a misdirected write is detected.
pub(crate) fn checksum(file_id: u64, offset: u64, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append((file_id.wrapping_mul(0x9e37_79b1) ^ offset) as u32, bytes).to_le_bytes()
}
