//! Formats numbers, timestamps and binary values as text. The common cases avoid `std::fmt` for speed.

use std::io::Write;
use tollgate_schema::{
    timestamp::{self, MICROS_PER_DAY, MICROS_PER_SECOND},
    value::{Decimal, Value, decimal::DECIMAL_ONE},
};

/// The number of digits in `u64::MAX`.
const INTEGER_DIGITS_MAX: usize = 20;

const PAIRS: [[u8; 2]; 100] = pairs();

const fn pairs() -> [[u8; 2]; 100] {
    let mut pairs = [[0; 2]; 100];
    let mut number = 0;
    while number < 100 {
        pairs[number] = [b'0' + (number / 10) as u8, b'0' + (number % 10) as u8];
        number += 1;
    }

    pairs
}

pub(crate) fn put_integer(number: i64, out: &mut Vec<u8>) {
    if number < 0 {
        out.push(b'-');
    }
    put_unsigned(number.unsigned_abs(), out);
}

#[inline]
fn put_unsigned(mut rest: u64, out: &mut Vec<u8>) {
    let mut digits = [0; INTEGER_DIGITS_MAX];
    let mut start = digits.len();
    while rest >= 10 {
        start -= 2;
        digits[start..start + 2].copy_from_slice(&PAIRS[(rest % 100) as usize]);
        rest /= 100;
    }

    if rest > 0 || start == digits.len() {
        start -= 1;
        digits[start] = b'0' + rest as u8;
    }

    out.extend_from_slice(&digits[start..]);
}

/// Appends `yyyy-MM-dd HH:mm:ss.ffffff`. Years outside 0 to 9999 fall back to `timestamp::Display`.
pub(crate) fn put_timestamp(micros: i64, out: &mut Vec<u8>) {
    let date = timestamp::date_of(micros);
    if !(0..=9999).contains(&date.year) {
        // Writing to memory does not fail.
        let _ = write!(out, "{}", timestamp::Display(micros));
        return;
    }

    let time_of_day = micros.rem_euclid(MICROS_PER_DAY);
    // 32-bit division is faster than 64-bit division.
    let seconds = (time_of_day / MICROS_PER_SECOND) as u32;
    let fraction = (time_of_day % MICROS_PER_SECOND) as u32;
    let year = date.year as u32;
    let mut stamp = *b"0000-00-00 00:00:00.000000";
    let mut put = |offset: usize, pair: u32| stamp[offset..offset + 2].copy_from_slice(&PAIRS[pair as usize]);

    put(0, year / 100);
    put(2, year % 100);
    put(5, date.month);
    put(8, date.day);
    put(11, seconds / 3600);
    put(14, seconds / 60 % 60);
    put(17, seconds % 60);
    put(20, fraction / 10_000);
    put(22, fraction / 100 % 100);
    put(24, fraction % 100);
    out.extend_from_slice(&stamp);
}

/// Appends a decimal with all 12 fractional digits.
pub(crate) fn put_decimal(number: Decimal, out: &mut Vec<u8>) {
    const ONE: u64 = DECIMAL_ONE as u64;

    match u64::try_from(number.0.unsigned_abs()) {
        // 64-bit division is much faster than 128-bit division.
        Ok(magnitude) => {
            if number.0 < 0 {
                out.push(b'-');
            }

            put_unsigned(magnitude / ONE, out);
            // Prefix the fraction with a 1 to preserve its leading zeros, then overwrite the 1 with the
            // point.
            let point = out.len();
            put_unsigned(ONE + magnitude % ONE, out);
            out[point] = b'.';
        }
        Err(_) => {
            let _ = write!(out, "{number}");
        }
    }
}

/// Appends the shortest representation that round-trips. It always has a decimal point or an exponent.
pub(crate) fn put_float(number: f64, out: &mut Vec<u8>) {
    let _ = write!(out, "{}", Value::Float(number));
}

/// Appends uppercase hexadecimal, two digits per byte.
pub(crate) fn put_hex(bytes: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    out.reserve(2 * bytes.len());
    for byte in bytes {
        out.extend_from_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    fn written(put: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = b"x".to_vec();
        put(&mut out);
        String::from_utf8(out).unwrap()[1..].to_owned()
    }

    #[test]
    fn integers_match_display() {
        let mut random = SmallRng::seed_from_u64(1);
        let samples = (0..20_000).map(|_| random.random::<i64>() >> random.random_range(0..64));
        for number in samples.chain([0, 9, 10, 99, 100, i64::MAX, i64::MIN]) {
            assert_eq!(written(|out| put_integer(number, out)), number.to_string());
        }
    }

    #[test]
    fn timestamps_match_display_and_round_trip() {
        let mut random = SmallRng::seed_from_u64(2);
        let samples = (0..50_000).map(|_| random.random::<i64>() >> random.random_range(0..40));
        for micros in samples.chain([0, -1, i64::MAX, i64::MIN + 1, 253_402_300_799_999_999]) {
            let text = written(|out| put_timestamp(micros, out));
            assert_eq!(text, timestamp::Display(micros).to_string());
            assert_eq!(timestamp::parse_any_year(&text), Some(micros), "{text}");
        }
    }

    #[test]
    fn parses_alternative_timestamp_formats() {
        let noon = timestamp::parse_any_year("2024-02-29 12:00:00.000000");
        for text in ["2024-02-29 12:00:00", "2024-02-29T12:00:00Z", "2024-02-29 12:00:00.0"] {
            assert_eq!(timestamp::parse_any_year(text), noon, "{text}");
        }

        for invalid in
            ["", "-", "Z", "-2024", "12024-02-30", "99999999-01-01", "20240-1-1", "294248-01-01", "é"]
        {
            assert_eq!(timestamp::parse_any_year(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn decimals_match_display() {
        let mut random = SmallRng::seed_from_u64(3);
        let limit = 10_i128.pow(38);
        let samples = (0..20_000).map(|_| (random.random::<i128>() % limit) >> random.random_range(0..120));
        for unscaled in samples.chain([0, 1, -1, limit - 1, 1 - limit, i128::from(u64::MAX)]) {
            let decimal = Decimal(unscaled);
            assert_eq!(written(|out| put_decimal(decimal, out)), decimal.to_string());
        }
    }

    #[test]
    fn bytes_print_as_hexadecimal() {
        assert_eq!(written(|out| put_hex(&[0, 0x0a, 0xff], out)), "000AFF");
    }
}
