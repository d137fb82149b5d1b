//! The names and the placement of the tables that store the replies to calls with an idempotency key.

use tollgate_schema::{catalog::TableDef, ring::Ring};

/// The table for hashes that were computed without a data key.
pub const PLAIN: &str = "TOLLGATE_REPLIES";

/// The table for hashes that depend on the data key.
pub const PROTECTED: &str = "TOLLGATE_PROTECTED_REPLIES";

/// The names of both tables.
pub const TABLES: [&str; 2] = [PLAIN, PROTECTED];

/// Returns whether `table` is one of the [`TABLES`].
pub fn is_table(table: &TableDef) -> bool {
    TABLES.contains(&table.name.as_str())
}

/// Returns the partition that stores the row with this hash. Only the first half of the hash counts.
pub fn partition_of(ring: &Ring, hash: &[u8]) -> u16 {
    ring.partition_of_bytes(&hash[..hash.len() / 2])
}
