//! Maps keys to *cells*: independent clusters that each own some partitions of the input topics.
//!
//! A key belongs to the cell that owns the topic partition to which a Kafka producer sends its text. See
//! `docs/operations/cells.md`.

use crate::{catalog::TableDef, record::column_value, row::RowRef, value::Value};
use serde::Deserialize;
use std::{collections::BTreeSet, fmt, str::FromStr};

/// The function with which Kafka producers choose the partition of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partitioner {
    /// The default of the Java client, kafka-python and franz-go.
    Murmur2,
    /// The default of librdkafka, and so of confluent-kafka and kcat.
    Crc32,
    /// The default of Sarama.
    Fnv1a,
}

impl Partitioner {
    pub const ALL: [Partitioner; 3] = [Partitioner::Murmur2, Partitioner::Crc32, Partitioner::Fnv1a];

    /// Returns the name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Partitioner::Murmur2 => "murmur2",
            Partitioner::Crc32 => "crc32",
            Partitioner::Fnv1a => "fnv1a",
        }
    }

    /// Returns the partition of a record key in a topic with `count` partitions.
    pub fn partition(self, key: &[u8], count: u16) -> u16 {
        (self.hash(key) % u32::from(count)) as u16
    }

    fn hash(self, key: &[u8]) -> u32 {
        match self {
            Partitioner::Murmur2 => murmur2(key) & 0x7fff_ffff,
            Partitioner::Crc32 => crc32(key),
            Partitioner::Fnv1a => fnv1a(key).cast_signed().unsigned_abs(),
        }
    }
}

fn murmur2(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;

    let (words, rest) = key.as_chunks();
    let mut hash = SEED ^ key.len() as u32;
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        hash = hash.wrapping_mul(MULTIPLIER) ^ (word ^ word >> 24).wrapping_mul(MULTIPLIER);
    }

    if !rest.is_empty() {
        let word = rest.iter().rfold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(MULTIPLIER);
    }

    hash = (hash ^ hash >> 13).wrapping_mul(MULTIPLIER);
    hash ^ hash >> 15
}

/// Computes zlib's CRC-32, which is not the CRC-32C of Kafka's record batches.
fn crc32(key: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0xedb8_8320;

    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
    !key.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

fn fnv1a(key: &[u8]) -> u32 {
    key.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// A set of topic partitions, written like `0-2,7`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct TopicPartitions(pub BTreeSet<u16>);

/// The error for text that is not a [`TopicPartitions`].
#[derive(Debug, thiserror::Error)]
#[error("expected partition numbers and ranges such as \"0-2,7\", not {0:?}")]
pub struct InvalidPartitions(String);

impl FromStr for TopicPartitions {
    type Err = InvalidPartitions;

    fn from_str(text: &str) -> Result<TopicPartitions, InvalidPartitions> {
        let range = |item: &str| {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            let range = first.trim().parse::<u16>().ok()?..=last.trim().parse().ok()?;
            (!range.is_empty()).then_some(range)
        };

        let mut partitions = BTreeSet::new();
        for item in text.split(',') {
            partitions.extend(range(item).ok_or_else(|| InvalidPartitions(item.chars().take(64).collect()))?);
        }
        Ok(TopicPartitions(partitions))
    }
}

impl TryFrom<String> for TopicPartitions {
    type Error = InvalidPartitions;

    fn try_from(text: String) -> Result<TopicPartitions, InvalidPartitions> {
        text.parse()
    }
}

impl fmt::Display for TopicPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partitions = Vec::from_iter(self.0.iter().copied());
        let ranges = partitions.chunk_by(|left, right| left + 1 == *right).map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        });
        f.write_str(&Vec::from_iter(ranges).join(","))
    }
}

/// One cell of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CellEntry {
    pub name: String,
    /// The HTTP URLs of its nodes.
    pub urls: Vec<String>,
    pub partitions: TopicPartitions,
}

/// The keys that a database holds. It cannot change without a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The lowercase name of the *cell key*, the column that assigns a row or a call to a cell.
    pub key: String,
    pub partitioner: Partitioner,
    /// The partition count of the input topics.
    pub topic_partitions: u16,
    pub partitions: TopicPartitions,
}

impl Ownership {
    /// Returns whether `other` holds every key that this does.
    pub fn is_within(&self, other: &Ownership) -> bool {
        self.key == other.key
            && self.partitioner == other.partitioner
            && self.topic_partitions == other.topic_partitions
            && self.partitions.0.is_subset(&other.partitions.0)
    }

    /// Returns the lowest partition, which distinguishes a cell from the others and survives a renaming.
    pub fn first_partition(&self) -> u16 {
        *self.partitions.0.first().expect("a cell owns a partition")
    }
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ownership { key, partitioner, topic_partitions, partitions } = self;
        write!(f, "topic partitions {partitions} of {topic_partitions} ({} of {key})", partitioner.name())
    }
}

/// The error for a call or a row whose key belongs to another cell. It omits the key, which can be personal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this {key} belongs to cell {} (topic partition {partition}); send the request to {}",
    owner.name,
    owner.urls.join(" or ")
)]
pub struct WrongCell {
    pub key: String,
    pub partition: u16,
    pub owner: CellEntry,
}

/// Returns the position of the cell key in a table whose rows are divided among the cells. Any other table is
/// *reference data*, which every cell has in full.
#[inline]
pub fn key_column(table: &TableDef, key: &str) -> Option<usize> {
    if table.partition_column.is_none() || table.is_internal() { None } else { table.column(key) }
}

/// All cells of a deployment, as one of them sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellMap {
    /// The name of this cell.
    pub name: String,
    pub ownership: Ownership,
    pub cells: Vec<CellEntry>,
}

impl CellMap {
    /// Returns the topic partition of a key, or `None` if it is NULL or has a type that cannot be a key.
    #[inline]
    pub fn partition_of(&self, key: &Value) -> Option<u16> {
        let Ownership { partitioner, topic_partitions, .. } = self.ownership;
        Some(match key {
            Value::Varchar(text) => partitioner.partition(text.as_bytes(), topic_partitions),
            number => partitioner.partition(number.as_integer()?.to_string().as_bytes(), topic_partitions),
        })
    }

    /// Returns the topic partition of a row, or `None` if the row has no cell key.
    #[inline]
    pub fn partition_of_row(&self, table: &TableDef, row: RowRef<'_>) -> Option<u16> {
        self.partition_of(&column_value(table, row, key_column(table, &self.ownership.key)?))
    }

    /// Returns whether this cell owns a topic partition.
    #[inline]
    pub fn owns(&self, partition: u16) -> bool {
        self.ownership.partitions.0.contains(&partition)
    }

    /// Checks that a key does not belong to another cell.
    ///
    /// # Errors
    ///
    /// Names the owner.
    #[inline]
    pub fn check(&self, key: &Value) -> Result<(), Box<WrongCell>> {
        match self.partition_of(key) {
            Some(partition) if !self.owns(partition) => Err(self.wrong_cell(partition)),
            _ => Ok(()),
        }
    }

    /// Returns the error for a key in a topic partition of another cell.
    ///
    /// # Panics
    ///
    /// Panics if no cell owns the partition.
    #[cold]
    pub fn wrong_cell(&self, partition: u16) -> Box<WrongCell> {
        let owner = self.cells.iter().find(|cell| cell.partitions.0.contains(&partition));
        let owner = owner.expect("the map covers every partition").clone();
        Box::new(WrongCell { key: self.ownership.key.clone(), partition, owner })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes of the Java client and of Sarama, as listed in librdkafka's unit tests.
    #[test]
    fn hashes_match_the_kafka_clients() {
        for (key, java, sarama) in [
            ("kafka", 0xd067_cf64_u32, 0x0d33_c4e1),
            ("giberish123456789", 0x8f55_2b0c, 0x77a5_8295),
            ("1234", 0x9fc9_7b14, 0x023b_dd03),
            ("234", 0xe7c0_09ca, 0x2dea_3cd2),
            ("34", 0x8739_30da, 0x740f_a83e),
            ("4", 0x5a4b_5ca1, 0x310c_a263),
            ("", 0x106e_08d9, 0x7ee3_623b),
        ] {
            assert_eq!(Partitioner::Murmur2.hash(key.as_bytes()), java & 0x7fff_ffff, "{key}");
            assert_eq!(Partitioner::Fnv1a.hash(key.as_bytes()), sarama, "{key}");
        }

        assert_eq!(Partitioner::Crc32.hash(b"123456789"), 0xcbf4_3926);
    }

    #[test]
    fn integer_keys_hash_as_their_decimal_text() {
        let ownership = Ownership {
            key: "id".to_string(),
            partitioner: Partitioner::Murmur2,
            topic_partitions: 60_000,
            partitions: TopicPartitions::default(),
        };
        let map = CellMap { name: String::new(), ownership, cells: Vec::new() };

        for key in [0, 7, -1, 1234, i64::MAX, i64::MIN + 1] {
            assert_eq!(
                map.partition_of(&Value::BigInt(key)),
                map.partition_of(&key.to_string().as_str().into())
            );
        }
        assert_eq!(map.partition_of(&Value::Integer(1234)), Some((0x1fc9_7b14 % 60_000) as u16));
        assert_eq!(map.partition_of(&Value::Null), None);
    }

    #[test]
    fn partition_sets_are_printed_as_ranges() {
        assert_eq!("7, 0-1,2 ,9-10".parse::<TopicPartitions>().unwrap().to_string(), "0-2,7,9-10");
        for invalid in ["", "1,", "3-2", "-1", "0-65536", "a"] {
            assert!(invalid.parse::<TopicPartitions>().is_err(), "{invalid}");
        }
    }
}
