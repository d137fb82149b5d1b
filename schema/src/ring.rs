//! Maps keys to partitions. This is an exact reimplementation of VoltDB's consistent hash ring, so that
//! VoltDB clients can route calls themselves.
//!
//! The ring has 16,384 evenly spaced tokens. A key maps to the greatest token that is less than or equal to
//! its hash.

use crate::{cell::CellMap, value::Value};

const TOKENS: usize = 16_384;
const RUN: usize = 128;
/// The distance between tokens. The last token's range is slightly larger and extends to `i32::MAX`.
const DISTANCE: u32 = 262_143;
const _: () = assert!((TOKENS as u64 - 1) * (DISTANCE as u64) < 1 << 32);

/// The ring of a cluster with a given number of partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    partitions: u16,
    /// Partition of each token, in the order of the tokens.
    slots: Box<[u16; TOKENS]>,
    /// For each run of `RUN` tokens, the partition that owns all of them, if there is one. Unlike `slots`,
    /// this table is small enough to stay in the CPU cache.
    runs: [Option<u8>; TOKENS / RUN],
    cell: Option<CellMap>,
}

/// The type of key that [`Ring::keys`] generates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    Integer,
    /// A number's decimal digits.
    Varchar,
    /// A number as four bytes, big-endian.
    Varbinary,
}

impl Ring {
    /// Builds the ring for a number of partitions.
    ///
    /// # Panics
    ///
    /// Panics if `partitions` is 0 or greater than 16,384.
    pub fn new(partitions: u16) -> Ring {
        assert!(partitions > 0 && usize::from(partitions) <= TOKENS, "invalid partition count {partitions}");

        let mut slots = Box::new([0u16; TOKENS]);
        // The tokens of each partition, in descending order.
        let mut owned: Vec<Vec<usize>> = vec![(0..TOKENS).rev().collect()];
        for _ in 1..partitions {
            owned.push(Vec::new());
            loop {
                // To match VoltDB, break ties by taking from the highest-numbered partition and giving to the
                // lowest-numbered one.
                let load = |partition: &usize| owned[*partition].len();
                let from = (0..owned.len()).max_by_key(load).expect("there are partitions");
                let to = (0..owned.len()).min_by_key(load).expect("there are partitions");
                if owned[from].len() - owned[to].len() <= 1 {
                    break;
                }

                let token = owned[from].pop().expect("the most loaded partition has tokens");
                let index = owned[to].partition_point(|other| *other > token);
                owned[to].insert(index, token);
                slots[token] = to as u16;
            }
        }

        let runs = std::array::from_fn(|run| {
            let run = &slots[run * RUN..][..RUN];
            let has_one_owner = run.iter().all(|partition| *partition == run[0]);
            if has_one_owner { u8::try_from(run[0]).ok() } else { None }
        });
        Ring { partitions, slots, runs, cell: None }
    }

    /// Restricts the ring to the keys of one cell. Transactions cannot write the rows of other cells.
    pub fn in_cell(self, cell: Option<CellMap>) -> Ring {
        Ring { cell, ..self }
    }

    /// Returns the map of the cells, or `None` if this cluster holds all keys.
    #[inline]
    pub fn cell(&self) -> Option<&CellMap> {
        self.cell.as_ref()
    }

    pub fn partitions(&self) -> u16 {
        self.partitions
    }

    /// Returns the partition of an integer or timestamp key.
    #[inline]
    pub fn partition_of_int(&self, key: i64) -> u16 {
        self.partition_of_token(token_of_int(key))
    }

    /// Returns the partition of a VARBINARY key or a UTF-8 encoded VARCHAR key.
    #[inline]
    pub fn partition_of_bytes(&self, key: &[u8]) -> u16 {
        self.partition_of_token(token_of_bytes(key))
    }

    /// Returns the partition of a key, or `None` for NULL, FLOAT and DECIMAL.
    pub fn partition_of_value(&self, key: &Value) -> Option<u16> {
        match key {
            Value::Timestamp(micros) => Some(self.partition_of_int(*micros)),
            Value::Varchar(text) => Some(self.partition_of_bytes(text.as_bytes())),
            Value::Varbinary(bytes) => Some(self.partition_of_bytes(bytes)),
            other => other.as_integer().map(|number| self.partition_of_int(number)),
        }
    }

    /// Returns the partition of a key's hash.
    #[inline]
    pub fn partition_of_token(&self, token: i32) -> u16 {
        let slot = slot_of(token);
        self.runs[slot / RUN].map_or_else(|| self.slots[slot], u16::from)
    }

    /// Returns `(token, partition)` pairs in ascending token order.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = (i32, u16)> + '_ {
        self.slots.iter().enumerate().map(|(slot, partition)| (token_at(slot), *partition))
    }

    /// Encodes the ring for clients: the token count followed by `(token, partition)` pairs, all as
    /// big-endian int32.
    pub fn raw_config(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(4 + TOKENS * 8);
        out.extend_from_slice(&(TOKENS as i32).to_be_bytes());
        for (token, partition) in self.tokens() {
            out.extend_from_slice(&token.to_be_bytes());
            out.extend_from_slice(&i32::from(partition).to_be_bytes());
        }

        out
    }

    /// Encodes the ring as a JSON object that maps tokens to partitions. The protocol sends it gzipped.
    pub fn json_config(&self) -> String {
        use std::fmt::Write;

        let mut out = String::with_capacity(TOKENS * 16);
        for (token, partition) in self.tokens() {
            let comma = if out.is_empty() { '{' } else { ',' };
            write!(out, "{comma}\"{token}\":{partition}").expect("writing to a String cannot fail");
        }

        out.push('}');
        out
    }

    /// Returns, for each partition, the smallest non-negative number that maps to it when encoded as `kind`.
    pub fn keys(&self, kind: KeyKind) -> Vec<i32> {
        let mut found: Vec<Option<i32>> = vec![None; usize::from(self.partitions)];
        let mut missing = found.len();
        for key in 0i32.. {
            let partition = match kind {
                KeyKind::Integer => self.partition_of_int(i64::from(key)),
                KeyKind::Varchar => self.partition_of_bytes(key.to_string().as_bytes()),
                KeyKind::Varbinary => self.partition_of_bytes(&key.to_be_bytes()),
            };

            let entry = &mut found[usize::from(partition)];
            if entry.is_none() {
                *entry = Some(key);
                missing -= 1;
                if missing == 0 {
                    break;
                }
            }
        }

        found.into_iter().map(|key| key.expect("a key was found for every partition")).collect()
    }
}

#[inline]
fn slot_of(token: i32) -> usize {
    // Tokens are evenly spaced, so a division finds the slot. Hashes past the last token use the last slot.
    (((token as u32 ^ 0x8000_0000) / DISTANCE) as usize).min(TOKENS - 1)
}

/// Returns the first token of the slot that contains a partitioning key. It determines the key's partition
/// for any partition count, but is too coarse to identify the key.
pub fn slot_token(key: &Value) -> Option<i32> {
    let token = match key {
        Value::Varchar(text) => token_of_bytes(text.as_bytes()),
        Value::Varbinary(bytes) => token_of_bytes(bytes),
        number => token_of_int(number.as_integer()?),
    };
    Some(token_at(slot_of(token)))
}

fn token_at(slot: usize) -> i32 {
    i32::MIN.wrapping_add((slot as u32 * DISTANCE) as i32)
}

/// Hashes an integer key as eight little-endian bytes.
#[inline]
pub fn token_of_int(key: i64) -> i32 {
    let h1 = mix_k1(key as u64) ^ 8;
    finish_h1(h1, 8)
}

/// Hashes a VARBINARY key or a UTF-8 encoded VARCHAR key.
pub fn token_of_bytes(key: &[u8]) -> i32 {
    let mut h1 = 0u64;
    let mut h2 = 0u64;
    let (blocks, tail) = key.as_chunks::<16>();
    for block in blocks {
        h1 = (h1 ^ mix_k1(word(&block[..8]))).rotate_left(27).wrapping_add(h2);
        h1 = h1.wrapping_mul(5).wrapping_add(0x52dc_e729);
        h2 = (h2 ^ mix_k2(word(&block[8..]))).rotate_left(31).wrapping_add(h1);
        h2 = h2.wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }

    let (low, high) = tail.split_at(tail.len().min(8));
    h1 ^= mix_k1(word(low)) ^ key.len() as u64;
    h2 ^= mix_k2(word(high)) ^ key.len() as u64;
    finish_h1(h1, h2)
}

/// Reads up to eight bytes as a little-endian integer.
fn word(bytes: &[u8]) -> u64 {
    // Two overlapping loads avoid the call to `memcpy` that a copy of variable length needs.
    let half = |half: &[u8; 4]| u64::from(u32::from_le_bytes(*half));
    match bytes.first_chunk().zip(bytes.last_chunk()) {
        Some((low, high)) => half(low) | half(high) << (8 * (bytes.len() - 4)),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

// The hash is the upper 32 bits of the first word of MurmurHash3_x64_128 with seed 0.
const C1: u64 = 0x87c3_7b91_1142_53d5;
const C2: u64 = 0x4cf5_ad43_2745_937f;

#[inline]
fn mix_k1(k: u64) -> u64 {
    k.wrapping_mul(C1).rotate_left(31).wrapping_mul(C2)
}

#[inline]
fn mix_k2(k: u64) -> u64 {
    k.wrapping_mul(C2).rotate_left(33).wrapping_mul(C1)
}

#[inline]
fn finish_h1(h1: u64, h2: u64) -> i32 {
    let h1 = h1.wrapping_add(h2);
    let h2 = h2.wrapping_add(h1);
    (avalanche(h1).wrapping_add(avalanche(h2)) >> 32) as i32
}

#[inline]
fn avalanche(mut k: u64) -> u64 {
    k = (k ^ (k >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    k = (k ^ (k >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    k ^ (k >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    #[test]
    fn lookup_matches_advertised_tokens() {
        for ring in [1, 3, 4, 7, 48].map(Ring::new) {
            assert!(ring.tokens().all(|(token, partition)| ring.partition_of_token(token) == partition));
        }
    }

    #[test]
    fn published_hashes() {
        assert_eq!(token_of_int(0), 685_728_695);
        assert_eq!(token_of_int(1), 4_457_399);
        assert_eq!(token_of_int(-1), -1_595_624_838);
        assert_eq!(token_of_int(5_551_234_567), -1_381_700_295);
        assert_eq!(token_of_bytes(b""), 0);
        assert_eq!(token_of_bytes(b"1"), 1_912_323_070);
        assert_eq!(token_of_bytes(b"hello"), -874_993_741);
        assert_eq!(token_of_bytes(b"card-000000000042"), -1_981_353_292);
        assert_eq!(token_of_bytes(&[0, 1, 2]), -1_200_447_185);
    }

    #[test]
    fn integer_hash_matches_byte_hash() {
        let mut rng = SmallRng::seed_from_u64(3);
        for _ in 0..1_000 {
            let key: i64 = rng.random();
            assert_eq!(token_of_int(key), token_of_bytes(&key.to_le_bytes()));
        }
    }

    #[test]
    fn two_partitions_as_published() {
        let ring = Ring::new(2);
        let partitions: Vec<_> = (0..10).map(|key| ring.partition_of_int(key)).collect();
        assert_eq!(partitions, [0, 0, 1, 0, 1, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn hash_maps_to_preceding_token() {
        let mut rng = SmallRng::seed_from_u64(4);
        for partitions in [1, 2, 3, 8, 13] {
            let ring = Ring::new(partitions);
            let tokens: Vec<_> = ring.tokens().collect();
            let edges = tokens.iter().flat_map(|(token, _)| [token.saturating_sub(1), *token, token + 1]);
            let random = (0..5_000).map(|_| rng.random());

            for hash in edges.chain(random).chain([i32::MIN, i32::MAX]) {
                let slot = tokens.partition_point(|(token, _)| *token <= hash) - 1;
                assert_eq!(ring.partition_of_token(hash), tokens[slot].1, "hash {hash}");
            }
        }
    }

    #[test]
    fn loads_differ_by_at_most_one() {
        for partitions in [1, 2, 3, 8, 13] {
            let ring = Ring::new(partitions);
            let mut loads = vec![0; usize::from(partitions)];
            for (_, partition) in ring.tokens() {
                loads[usize::from(partition)] += 1;
            }

            let min = loads.iter().min().unwrap();
            let max = loads.iter().max().unwrap();
            assert!(max - min <= 1, "{loads:?}");
        }
    }

    #[test]
    fn configurations_begin_at_the_lowest_token() {
        let ring = Ring::new(3);
        let raw = ring.raw_config();
        assert_eq!(raw.len(), 4 + 16_384 * 8);
        assert_eq!(raw[..8], [0, 0, 0x40, 0, 0x80, 0, 0, 0]);

        let json = ring.json_config();
        assert!(json.starts_with(&format!("{{\"-2147483648\":{}", ring.slots[0])), "{}", &json[..40]);
        assert!(json.ends_with('}'));
        assert_eq!(json.matches(':').count(), 16_384);
    }

    #[test]
    fn keys_belong_to_their_partitions() {
        let ring = Ring::new(8);
        for (partition, key) in ring.keys(KeyKind::Integer).into_iter().enumerate() {
            assert_eq!(usize::from(ring.partition_of_int(i64::from(key))), partition);
            assert!((0..key).all(|lower| usize::from(ring.partition_of_int(i64::from(lower))) != partition));
        }

        for (partition, key) in ring.keys(KeyKind::Varchar).into_iter().enumerate() {
            assert_eq!(usize::from(ring.partition_of_bytes(key.to_string().as_bytes())), partition);
        }

        for (partition, key) in ring.keys(KeyKind::Varbinary).into_iter().enumerate() {
            assert_eq!(usize::from(ring.partition_of_bytes(&key.to_be_bytes())), partition);
        }
    }
}
