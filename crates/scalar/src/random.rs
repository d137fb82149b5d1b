//! The generator behind `RANDOM()` and `GEN_RANDOM_UUID()`.

use crate::{Datum, SqlError, error::Result};
use ring::digest::{SHA256, digest};

/// A pseudo-random generator. It hashes its seed and a counter, so one value does not reveal the others.
///
/// The default generator has no seed and always fails, for expressions that must be deterministic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Random {
    seed: Option<[u8; 16]>,
    counter: u64,
}

impl Random {
    /// Creates a generator. Each transaction needs a different seed.
    pub fn new(seed: u128) -> Random {
        Random { seed: Some(seed.to_le_bytes()), counter: 0 }
    }

    fn next_bytes(&mut self) -> Result<[u8; 16]> {
        let seed = self.seed.ok_or_else(|| SqlError::unsupported("a random value in this context"))?;
        self.counter += 1;
        let hash = digest(&SHA256, [seed, u128::from(self.counter).to_le_bytes()].as_flattened());
        Ok(std::array::from_fn(|index| hash.as_ref()[index]))
    }

    /// Returns a FLOAT that is at least 0 and less than 1.
    pub fn fraction(&mut self) -> Result<Datum> {
        let bits = u128::from_le_bytes(self.next_bytes()?) >> (u128::BITS - f64::MANTISSA_DIGITS);
        Ok(Datum::Float(bits as f64 / (1_u64 << f64::MANTISSA_DIGITS) as f64))
    }

    /// Returns a version 4 UUID.
    pub fn uuid(&mut self) -> Result<Datum> {
        let mut bytes = self.next_bytes()?;
        // Set the version and the variant.
        bytes[6] = bytes[6] & 0x0F | 0x40;
        bytes[8] = bytes[8] & 0x3F | 0x80;

        let digits = format!("{:032x}", u128::from_be_bytes(bytes));
        Ok([0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-").into())
    }
}
