//! Exact, order-independent sums. Terms can be subtracted again without rounding error, so an incrementally
//! maintained view is bit-identical to a recomputed one.
//!
//! An accumulator is a little-endian two's complement integer that is too wide to overflow. For FLOAT it
//! counts units of 2^-1074, the smallest positive double. Overflow is detected when the sum is converted to
//! the column's type.

use tollgate_schema::{
    row::RowRef,
    types::Type,
    value::{NULL_BIGINT, NULL_FLOAT},
};

/// Size of a FLOAT accumulator: 2098 bits for the range of a double, a sign bit, and headroom for 2^77 terms.
const FLOAT_BYTES: usize = 272;

/// The largest unscaled DECIMAL value (38 digits).
const DECIMAL_MAX: u128 = 10u128.pow(38) - 1;

/// The error for a sum that is out of range for its type, or a term that is infinite or NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overflow;

/// Returns the accumulator size for a column type.
pub(crate) fn sum_bytes(column_type: Type) -> usize {
    match column_type {
        Type::Float => FLOAT_BYTES,
        Type::Decimal => 32,
        _ => 16,
    }
}

/// Adds the non-NULL value at the start of `value` to `sum`, or subtracts it if `retract` is set.
pub(crate) fn add(sum: &mut [u8], column_type: Type, value: &[u8], retract: bool) -> Result<(), Overflow> {
    debug_assert_eq!(sum.len(), sum_bytes(column_type), "the accumulator belongs to this type");

    match column_type {
        Type::Float => {
            let bits = u64::from_le_bytes(value[..8].try_into().expect("eight bytes"));
            let exponent = (bits >> 52) as usize & 0x7FF;
            let fraction = bits & ((1 << 52) - 1);
            // The highest exponent encodes infinity and NaN, which could never be subtracted again.
            if exponent == 0x7FF {
                return Err(Overflow);
            }

            // A subnormal number has no hidden bit, and the same scale as a number with exponent 1.
            let (mantissa, shift) =
                if exponent == 0 { (fraction, 0) } else { (fraction | 1 << 52, exponent - 1) };
            add_shifted(sum, u128::from(mantissa), shift, (bits >> 63 == 1) != retract);
        }
        Type::Decimal => {
            let value = i128::from_le_bytes(value[..16].try_into().expect("sixteen bytes"));
            add_shifted(sum, value.unsigned_abs(), 0, (value < 0) != retract);
        }
        _ => {
            let width = column_type.fixed_width().expect("only numeric columns are summed");
            let value = RowRef { fixed: value, tail: &[] }.integer(0, width);
            add_shifted(sum, u128::from(value.unsigned_abs()), 0, (value < 0) != retract);
        }
    }

    Ok(())
}

/// Adds an accumulator or counter to another of the same size.
pub(crate) fn merge(sum: &mut [u8], other: &[u8]) {
    // Two's complement addition is the same for both signs, so the limbs are added as unsigned.
    for (index, limb) in other.as_chunks().0.iter().enumerate() {
        add_shifted(sum, u64::from_le_bytes(*limb).into(), 64 * index, false);
    }
}

/// Adds or subtracts `magnitude << shift`.
fn add_shifted(sum: &mut [u8], magnitude: u128, shift: usize, subtract: bool) {
    debug_assert!(sum.len().is_multiple_of(8), "an accumulator consists of whole limbs");

    // The shifted value spans up to three 64-bit limbs. Beyond them, only the carry propagates.
    let first = shift / 64;
    let bits = shift % 64;
    let low = magnitude << bits;
    let high = if bits == 0 { 0 } else { (magnitude >> (128 - bits)) as u64 };
    let parts = [low as u64, (low >> 64) as u64, high];
    let mut carry = false;

    for (index, limb) in sum.as_chunks_mut::<8>().0.iter_mut().skip(first).enumerate() {
        let part = parts.get(index).copied().unwrap_or(0);
        if index >= parts.len() && !carry {
            break;
        }

        let old = u64::from_le_bytes(*limb);
        let (new, carried) = if subtract {
            let (new, borrow) = old.overflowing_sub(part);
            let (new, again) = new.overflowing_sub(u64::from(carry));
            (new, borrow || again)
        } else {
            let (new, over) = old.overflowing_add(part);
            let (new, again) = new.overflowing_add(u64::from(carry));
            (new, over || again)
        };

        limb.copy_from_slice(&new.to_le_bytes());
        carry = carried;
    }
}

/// Writes the sum to `value`, as a BIGINT for integer columns and otherwise as `column_type`.
pub(crate) fn read(sum: &[u8], column_type: Type, value: &mut [u8]) -> Result<(), Overflow> {
    match column_type {
        Type::Float => value.copy_from_slice(&read_float(sum)?.to_le_bytes()),
        Type::Decimal => value.copy_from_slice(&read_decimal(sum)?.to_le_bytes()),
        _ => {
            let sum = i128::from_le_bytes(sum.try_into().expect("sixteen bytes"));
            let sum = i64::try_from(sum).map_err(|_| Overflow)?;
            // The minimum is in range for `i64`, but would be read as NULL.
            if sum == NULL_BIGINT {
                return Err(Overflow);
            }

            value.copy_from_slice(&sum.to_le_bytes());
        }
    }

    Ok(())
}

fn read_decimal(sum: &[u8]) -> Result<i128, Overflow> {
    let (low, high) = sum.split_at(16);
    let low = i128::from_le_bytes(low.try_into().expect("sixteen bytes"));
    let high = i128::from_le_bytes(high.try_into().expect("sixteen bytes"));

    // The upper half must be the sign extension of the lower half.
    if high != low >> 127 || low.unsigned_abs() > DECIMAL_MAX {
        return Err(Overflow);
    }

    Ok(low)
}

/// Rounds the sum to the nearest double, with ties to even.
fn read_float(sum: &[u8]) -> Result<f64, Overflow> {
    let mut limbs: [u64; FLOAT_BYTES / 8] =
        std::array::from_fn(|i| u64::from_le_bytes(sum[i * 8..i * 8 + 8].try_into().expect("eight bytes")));
    let negative = limbs[limbs.len() - 1] >> 63 == 1;

    // Negate the two's complement number to get its magnitude.
    if negative {
        let mut carry = true;
        for limb in &mut limbs {
            (*limb, carry) = (!*limb).overflowing_add(u64::from(carry));
        }
    }

    let Some(top) = limbs.iter().rposition(|limb| *limb != 0) else { return Ok(0.0) };
    let highest = top * 64 + 63 - limbs[top].leading_zeros() as usize;
    let bit = |position: usize| limbs[position / 64] >> (position % 64) & 1;

    let magnitude = if highest <= 52 {
        // Up to 53 bits, a count of 2^-1074 units is already the bit pattern of the double.
        limbs[0]
    } else {
        let shift = highest - 52;
        // A larger exponent would carry into the sign bit.
        if shift as u64 >= f64::INFINITY.to_bits() >> 52 {
            return Err(Overflow);
        }

        let mantissa = (0..53).fold(0, |mantissa, i| mantissa | bit(shift + i) << i);
        let round_bit = bit(shift - 1) == 1;
        let sticky_bit = (0..shift - 1).any(|position| bit(position) == 1);
        let rounded = mantissa + u64::from(round_bit && (sticky_bit || mantissa & 1 == 1));

        // The mantissa's hidden bit adds one to the exponent; so does rounding up to the next power of two.
        ((shift as u64) << 52) + rounded
    };

    let value = f64::from_bits(magnitude);
    let value = if negative { -value } else { value };
    if !value.is_finite() || value <= NULL_FLOAT { Err(Overflow) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    fn float_sum(terms: &[f64]) -> Result<f64, Overflow> {
        let mut sum = vec![0; FLOAT_BYTES];
        for term in terms {
            add(&mut sum, Type::Float, &term.to_le_bytes(), false)?;
        }
        read_float(&sum)
    }

    #[test]
    fn float_sum_rounds_to_nearest() {
        for value in [0.0, 1.0, -1.5, 5e-324, -5e-324, f64::MIN_POSITIVE, 1.6e308, f64::MAX, 0.1, -1e-310] {
            assert_eq!(float_sum(&[value]), Ok(value));
            assert_eq!(
                float_sum(&[value, value]),
                if value > 1e308 { Err(Overflow) } else { Ok(value * 2.0) }
            );
        }

        assert_eq!(float_sum(&[1e300, 1.0, -1e300]), Ok(1.0));
        assert_eq!(float_sum(&[0.1, 0.2, 0.3, -0.1, -0.2, -0.3]), Ok(0.0));

        // Ties round to even, and anything above a tie rounds up.
        let base = 1u64 << 53;
        assert_eq!(float_sum(&[base as f64, 1.0]), Ok(base as f64));
        assert_eq!(float_sum(&[base as f64, 1.0, 5e-324]), Ok((base + 2) as f64));
        assert_eq!(float_sum(&[base as f64, 2.0, 1.0]), Ok((base + 4) as f64));
        assert_eq!(float_sum(&[1.6e308; 3]), Err(Overflow));
        assert_eq!(float_sum(&[f64::NAN]), Err(Overflow));
        assert_eq!(float_sum(&[f64::INFINITY]), Err(Overflow));
        assert_eq!(float_sum(&[-1.6e308, -1.6e307]), Err(Overflow));
    }

    #[test]
    fn sum_of_two_floats_matches_hardware_addition() {
        let mut random = SmallRng::seed_from_u64(3);
        for _ in 0..20_000 {
            let a = f64::from_bits(random.random::<u64>() & !(1 << 62));
            let b = a * random.random_range(-4.0..4.0) * 2f64.powi(random.random_range(-60..60));
            if a.is_finite() && b.is_finite() && (a + b).is_finite() {
                assert_eq!(float_sum(&[a, b]), Ok(a + b), "{a:e} + {b:e}");
            }
        }
    }

    #[test]
    fn retracting_all_terms_restores_zero() {
        let mut random = SmallRng::seed_from_u64(4);
        for column_type in [Type::Float, Type::Decimal, Type::BigInt, Type::TinyInt] {
            let width = column_type.fixed_width().expect("a number");
            let mut sum = vec![0; sum_bytes(column_type)];
            let mut terms = Vec::new();
            for _ in 0..2000 {
                let mut term: Vec<u8> = (0..width).map(|_| random.random()).collect();
                if column_type == Type::Float {
                    term[7] &= 0xBF;
                }

                add(&mut sum, column_type, &term, false).unwrap();
                terms.push(term);
            }

            assert!(sum.iter().any(|byte| *byte != 0));
            while !terms.is_empty() {
                let term = terms.swap_remove(random.random_range(0..terms.len()));
                add(&mut sum, column_type, &term, true).unwrap();
            }

            assert!(sum.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn out_of_range_sum_overflows() {
        let mut value = [0; 8];
        let mut sum = [0; 16];
        add(&mut sum, Type::BigInt, &i64::MAX.to_le_bytes(), false).unwrap();
        assert_eq!(read(&sum, Type::BigInt, &mut value), Ok(()));

        add(&mut sum, Type::TinyInt, &[1], false).unwrap();
        assert_eq!(read(&sum, Type::BigInt, &mut value), Err(Overflow));

        add(&mut sum, Type::SmallInt, &(-1i16).to_le_bytes(), false).unwrap();
        assert_eq!(read(&sum, Type::BigInt, &mut value), Ok(()));
        assert_eq!(i64::from_le_bytes(value), i64::MAX);

        let mut sum = [0; 32];
        for _ in 0..2 {
            add(&mut sum, Type::Decimal, &(-(DECIMAL_MAX as i128)).to_le_bytes(), false).unwrap();
        }

        assert_eq!(read_decimal(&sum), Err(Overflow));
        add(&mut sum, Type::Decimal, &(-(DECIMAL_MAX as i128)).to_le_bytes(), true).unwrap();
        assert_eq!(read_decimal(&sum), Ok(-(DECIMAL_MAX as i128)));
    }
}
