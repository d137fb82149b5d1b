//! Order-preserving key encoding. Comparing encoded keys with `memcmp` is equivalent to comparing their
//! columns.
//!
//! - Integers and timestamps: big-endian with the sign bit flipped. NULL is the minimum value, so it sorts
//!   first.
//! - DECIMAL: like a 16-byte integer.
//! - FLOAT: IEEE 754 total order. NULL is eight zero bytes, -0 is encoded as 0, and all NaNs share one
//!   encoding that sorts last.
//! - VARCHAR and VARBINARY: `00` for NULL. Otherwise `01`, the bytes with each `00` escaped as `00 FF`, and
//!   the terminator `00 00`.

use tollgate_schema::{
    row::{RowBuf, RowRef, Slot},
    types::Type,
    value::NULL_FLOAT,
};

/// The location and type of a key column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyColumn {
    pub slot: Slot,
    pub column_type: Type,
}

impl KeyColumn {
    /// Returns the encoded size in bytes, or `None` for a variable-length column.
    pub fn width(&self) -> Option<usize> {
        self.column_type.fixed_width()
    }
}

/// Appends the encoding of the row's value in `column`.
pub fn push_column(row: RowRef<'_>, column: KeyColumn, key: &mut Vec<u8>) {
    match column.slot {
        Slot::Tail { ordinal } => push_text(row.tail_value(ordinal as usize), key),
        Slot::Fixed { offset } => push_fixed(&row.fixed[offset as usize..], column.column_type, key),
    }
}

/// Appends the encoding of an integer or timestamp, which must be in range for `column_type`.
pub fn push_integer(value: i64, column_type: Type, key: &mut Vec<u8>) {
    let width = column_type.fixed_width().expect("an integer type");

    let start = key.len();
    key.extend_from_slice(&value.to_be_bytes()[8 - width..]);
    key[start] ^= 0x80;
}

/// Appends the encoding of a VARCHAR or VARBINARY.
#[inline]
pub fn push_text(value: Option<&[u8]>, key: &mut Vec<u8>) {
    match value {
        None => key.push(0),
        Some(value) if has_zero(value) => push_escaped(value, key),
        Some(value) => {
            // An empty buffer would otherwise grow up to three times.
            key.reserve(value.len() + 3);
            key.push(1);
            key.extend_from_slice(value);
            key.extend_from_slice(&[0, 0]);
        }
    }
}

/// Returns whether `bytes` contains a zero byte. Zeros are rare, so it checks a word at a time.
#[inline]
fn has_zero(bytes: &[u8]) -> bool {
    const ONES: u64 = u64::MAX / 0xFF;

    // Subtracting 1 from every byte sets a previously clear high bit only if some byte is zero.
    let zeros = |word: u64| word.wrapping_sub(ONES) & !word & ONES << 7;
    let half = |half: &[u8; 4]| u64::from(u32::from_le_bytes(*half));

    // Overlapping loads cover the lengths that are not a multiple of the word size.
    match (bytes.last_chunk::<8>(), bytes.first_chunk().zip(bytes.last_chunk())) {
        (Some(last), _) => {
            let word_has_zero = |word: &[u8; 8]| zeros(u64::from_le_bytes(*word)) != 0;
            word_has_zero(last) || bytes.as_chunks().0.iter().any(word_has_zero)
        }
        (None, Some((first, last))) => zeros(half(first) << 32 | half(last)) != 0,
        (None, None) => bytes.iter().fold(false, |found, byte| found | (*byte == 0)),
    }
}

#[cold]
fn push_escaped(value: &[u8], key: &mut Vec<u8>) {
    key.push(1);
    for &byte in value {
        key.push(byte);
        if byte == 0 {
            key.push(0xFF);
        }
    }
    key.extend_from_slice(&[0, 0]);
}

/// Appends the encoding of the fixed-width value at the front of `bytes`.
fn push_fixed(bytes: &[u8], column_type: Type, key: &mut Vec<u8>) {
    let width = column_type.fixed_width().expect("a fixed slot has a fixed type");
    let start = key.len();
    key.resize(start + width, 0);
    encode_fixed(bytes, column_type, &mut key[start..]);
}

/// Encodes the fixed-width value at the start of `bytes`. The length of `encoded` must be the type's width.
#[inline]
pub fn encode_fixed(bytes: &[u8], column_type: Type, encoded: &mut [u8]) {
    // Write each value with a single store, to avoid a store-forwarding stall when it is read back.
    match (encoded.len(), bytes) {
        (2, &[a, b, ..]) => encoded.copy_from_slice(&(i16::from_le_bytes([a, b]) ^ i16::MIN).to_be_bytes()),
        (4, &[a, b, c, d, ..]) => {
            encoded.copy_from_slice(&(i32::from_le_bytes([a, b, c, d]) ^ i32::MIN).to_be_bytes());
        }
        (8, _) => {
            let bits = u64::from_le_bytes(*bytes.first_chunk().expect("eight bytes"));
            let bits =
                if column_type == Type::Float { float_bits(f64::from_bits(bits)) } else { bits ^ 1 << 63 };
            encoded.copy_from_slice(&bits.to_be_bytes());
        }
        (width, _) => {
            for (to, from) in encoded.iter_mut().zip(bytes[..width].iter().rev()) {
                *to = *from;
            }
            encoded[0] ^= 0x80;
        }
    }
}

fn float_bits(value: f64) -> u64 {
    if value <= NULL_FLOAT {
        return 0;
    }

    // Adding zero turns -0 into 0.
    let bits = if value.is_nan() { f64::NAN.to_bits() & !(1 << 63) } else { (value + 0.0).to_bits() };

    // Negative numbers sort by descending magnitude, and before all positive ones.
    if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
}

/// Returns the encoded key formed by the row's values in `columns`.
pub fn of_row(row: RowRef<'_>, columns: &[KeyColumn]) -> Vec<u8> {
    let mut key = Vec::with_capacity(32);
    for column in columns {
        push_column(row, *column, &mut key);
    }
    key
}

/// Returns whether the row's values in `columns` encode to `key`.
pub fn equals(row: RowRef<'_>, columns: &[KeyColumn], mut key: &[u8]) -> bool {
    for column in columns {
        match column.slot {
            Slot::Fixed { offset } => {
                let width = column.width().expect("a fixed slot has a fixed type");
                let mut encoded = [0; 16];
                encode_fixed(&row.fixed[offset as usize..], column.column_type, &mut encoded[..width]);

                let Some((head, rest)) = key.split_at_checked(width) else { return false };
                // Compare 8-byte values inline to avoid calling `memcmp`.
                let is_equal = match <[u8; 8]>::try_from(head) {
                    Ok(word) => Some(&word) == encoded.first_chunk(),
                    Err(_) => head == &encoded[..width],
                };
                if !is_equal {
                    return false;
                }

                key = rest;
            }
            Slot::Tail { ordinal } => match strip_text(row.tail_value(ordinal as usize), key) {
                Some(rest) => key = rest,
                None => return false,
            },
        }
    }

    key.is_empty()
}

/// Strips the encoding of `value` from the start of `key`. Returns `None` if it does not match.
fn strip_text<'a>(value: Option<&[u8]>, key: &'a [u8]) -> Option<&'a [u8]> {
    let Some(mut value) = value else { return key.strip_prefix(&[0]) };
    let mut key = key.strip_prefix(&[1])?;
    loop {
        let plain = value.iter().position(|&byte| byte == 0).unwrap_or(value.len());
        key = key.strip_prefix(&value[..plain])?;
        if plain == value.len() {
            return key.strip_prefix(&[0, 0]);
        }

        key = key.strip_prefix(&[0, 0xFF])?;
        value = &value[plain + 1..];
    }
}

/// Returns the length of the key at the start of `bytes`, or `None` if it is truncated or malformed.
pub fn encoded_len(columns: &[KeyColumn], bytes: &[u8]) -> Option<usize> {
    let mut offset = 0;
    for column in columns {
        offset += match column.width() {
            Some(width) => width,
            None => encoded_text_len(bytes.get(offset..)?)?,
        };
        if offset > bytes.len() {
            return None;
        }
    }

    Some(offset)
}

/// Returns whether any column of a well-formed key is NULL, which every type encodes as zeros.
pub(crate) fn has_null(columns: &[KeyColumn], mut key: &[u8]) -> bool {
    columns.iter().any(|column| {
        let length = column.width().or_else(|| encoded_text_len(key)).unwrap_or(key.len());
        key.split_off(..length).is_some_and(|value| value.iter().all(|byte| *byte == 0))
    })
}

fn encoded_text_len(bytes: &[u8]) -> Option<usize> {
    match bytes.first()? {
        0 => return Some(1),
        1 => {}
        _ => return None,
    }

    let mut offset = 1;
    loop {
        let zero = offset + bytes[offset..].iter().position(|&byte| byte == 0)?;
        match bytes.get(zero + 1)? {
            0 => return Some(zero + 2),
            0xFF => offset = zero + 2,
            _ => return None,
        }
    }
}

/// Decodes a key into a row that has only the key columns, in key order.
///
/// This is the inverse of [`of_row`], except that the FLOAT values NULL, -0 and NaN are normalized.
///
/// # Panics
///
/// Panics if the key is malformed.
pub fn decode(columns: &[KeyColumn], mut key: &[u8]) -> RowBuf {
    let mut row = RowBuf::default();
    for column in columns {
        let Some(width) = column.width() else {
            let length = encoded_text_len(key).expect("a well-formed key");
            row.push_tail(decode_text(&key[..length]).as_deref());
            key = &key[length..];
            continue;
        };

        let start = row.fixed.len();
        row.fixed.extend(key[..width].iter().rev());
        if column.column_type == Type::Float {
            let bits = u64::from_be_bytes(key[..8].try_into().expect("eight bytes"));
            let bits = match bits {
                0 => NULL_FLOAT.to_bits(),
                bits if bits >> 63 == 1 => bits & !(1 << 63),
                bits => !bits,
            };
            row.fixed[start..].copy_from_slice(&bits.to_le_bytes());
        } else {
            row.fixed[start + width - 1] ^= 0x80;
        }

        key = &key[width..];
    }

    row
}

fn decode_text(encoded: &[u8]) -> Option<Vec<u8>> {
    if encoded[0] == 0 {
        return None;
    }

    let mut value = Vec::with_capacity(encoded.len());
    let mut bytes = encoded[1..encoded.len() - 2].iter();
    while let Some(&byte) = bytes.next() {
        value.push(byte);
        if byte == 0 {
            // Skip the 0xFF that escapes a zero.
            bytes.next();
        }
    }

    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: Type = Type::Varbinary { max: 100 };

    fn fixed(column_type: Type, bytes: &[u8]) -> Vec<u8> {
        let column = KeyColumn { slot: Slot::Fixed { offset: 0 }, column_type };
        let key = of_row(RowRef { fixed: bytes, tail: &[] }, &[column]);
        assert_eq!(encoded_len(&[column], &key), Some(key.len()));
        key
    }

    fn assert_ascending(keys: &[Vec<u8>]) {
        for pair in keys.windows(2) {
            assert!(pair[0] < pair[1], "{pair:?}");
        }
    }

    #[test]
    fn integers_preserve_order_with_nulls_first() {
        let values = [i64::MIN, -(1 << 40), -2, -1, 0, 1, 255, 256, 1 << 40, i64::MAX];
        assert_ascending(&values.map(|value| fixed(Type::BigInt, &value.to_le_bytes())));

        let values = [i16::MIN, -256, -1, 0, 1, 256, i16::MAX];
        assert_ascending(&values.map(|value| fixed(Type::SmallInt, &value.to_le_bytes())));

        let values = [i128::MIN, -1, 0, 1, i128::MAX];
        assert_ascending(&values.map(|value| fixed(Type::Decimal, &value.to_le_bytes())));

        for (value, column_type) in [(-3, Type::TinyInt), (i64::MIN, Type::Timestamp), (7, Type::Integer)] {
            let mut key = Vec::new();
            push_integer(value, column_type, &mut key);
            assert_eq!(key, fixed(column_type, &value.to_le_bytes()));
        }
    }

    #[test]
    fn floats_preserve_order_and_are_normalized() {
        let values = [-1.75e308, -1.6e308, -1.0, -1e-300, 0.0, 1e-300, 1.0, f64::INFINITY, f64::NAN];
        assert_ascending(&values.map(|value: f64| fixed(Type::Float, &value.to_le_bytes())));
        assert_eq!(fixed(Type::Float, &(-0.0f64).to_le_bytes()), fixed(Type::Float, &0.0f64.to_le_bytes()));
        assert_eq!(fixed(Type::Float, &NULL_FLOAT.to_le_bytes()), [0; 8]);
    }

    #[test]
    fn strings_preserve_order_and_round_trip() {
        let column = KeyColumn { slot: Slot::Tail { ordinal: 0 }, column_type: TEXT };
        let values: [Option<&[u8]>; 8] = [
            None,
            Some(b""),
            Some(b"\0"),
            Some(b"\0\0"),
            Some(b"\0\xFF"),
            Some(b"a"),
            Some(b"a\0"),
            Some(b"a\x01"),
        ];

        let keys = values.map(|value| {
            let mut key = Vec::new();
            push_text(value, &mut key);
            assert_eq!(encoded_len(&[column], &[&key[..], b"after"].concat()), Some(key.len()));
            assert_eq!(decode(&[column], &key).as_ref().tail_value(0), value);

            for cut in 0..key.len() {
                assert_eq!(encoded_len(&[column], &key[..cut]), None);
            }

            key
        });
        assert_ascending(&keys);
    }

    #[test]
    fn has_zero_detects_every_position() {
        for (length, filling) in (0..40).flat_map(|length| [1, 0x80, 0xFF].map(|byte| (length, byte))) {
            assert!(!has_zero(&vec![filling; length]));
            for position in 0..length {
                let mut bytes = vec![filling; length];
                bytes[position] = 0;
                assert!(has_zero(&bytes), "{bytes:?}");
            }
        }
    }

    #[test]
    fn composite_key_round_trips() {
        let columns = [
            KeyColumn { slot: Slot::Fixed { offset: 2 }, column_type: Type::Float },
            KeyColumn { slot: Slot::Tail { ordinal: 0 }, column_type: TEXT },
            KeyColumn { slot: Slot::Fixed { offset: 0 }, column_type: Type::SmallInt },
        ];

        let mut row = RowBuf { fixed: (-5i16).to_le_bytes().to_vec(), tail: Vec::new() };
        row.fixed.extend_from_slice(&(-2.5f64).to_le_bytes());
        row.push_tail(Some(b"x\0y"));

        let key = of_row(row.as_ref(), &columns);
        let decoded = decode(&columns, &key);
        assert_eq!(decoded.fixed, [&(-2.5f64).to_le_bytes()[..], &(-5i16).to_le_bytes()].concat());
        assert_eq!(decoded.tail, row.tail);
        assert!(equals(row.as_ref(), &columns, &key));

        for offset in 0..key.len() {
            assert!(!equals(row.as_ref(), &columns, &key[..offset]));
            let mut other = key.clone();
            other[offset] ^= 1;
            assert!(!equals(row.as_ref(), &columns, &other));
        }

        assert!(!equals(row.as_ref(), &columns, &[&key[..], b"x"].concat()));
    }
}
