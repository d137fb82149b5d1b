//! Identifiers of policies, rulesets and decisions.

use ring::digest::{self, SHA256};
use std::fmt;

/// The name and version of a policy.
#[derive(Debug)]
pub struct PolicyId {
    pub name: String,
    pub pack: String,
    pub ruleset: Ruleset,
    /// `pack.name`, as stored in system tables.
    pub full_name: String,
}

/// The version of a pack's rules: a hash of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ruleset(pub i64);

impl Ruleset {
    /// Parses the hexadecimal form.
    pub fn parse(text: &str) -> Option<Ruleset> {
        // Rulesets are stored in BIGINT columns, where `i64::MIN` represents NULL.
        u64::from_str_radix(text, 16).ok().map(u64::cast_signed).filter(|hash| *hash != i64::MIN).map(Ruleset)
    }
}

impl fmt::Display for Ruleset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The ID of a decision and its event, displayed as 32 hexadecimal digits.
pub type DecisionId = [u8; 16];

/// Derives a decision ID from a table name and an event ID.
pub fn decision_id(table: &str, event: &str) -> DecisionId {
    // The length prefix keeps ("AB", "C") and ("A", "BC") apart.
    let mut hash = digest::Context::new(&SHA256);
    hash.update(&(table.len() as u64).to_le_bytes());
    hash.update(table.as_bytes());
    hash.update(event.as_ref());
    *hash.finish().as_ref().first_chunk().expect("a SHA-256 hash has at least 16 bytes")
}

/// Derives the ID of a policy's decision on an event whose regular ID, `first`, belongs to the decision of
/// another policy on the same table. `policy` is a full name.
pub fn further_decision_id(policy: &str, first: &DecisionId) -> DecisionId {
    // A full name contains a dot, so it differs from every table name.
    decision_id(policy, &hex(first))
}

/// Parses the output of [`hex`].
pub fn parse_id(text: &str) -> Option<DecisionId> {
    if text.len() != 32 {
        return None;
    }
    u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
}

/// Formats a decision ID as 32 hexadecimal digits.
pub fn hex(id: &DecisionId) -> String {
    let mut text = String::new();
    push_hex(id, &mut text);
    text
}

/// Appends a decision ID as 32 hexadecimal digits.
pub(crate) fn push_hex(id: &DecisionId, out: &mut String) {
    const ONES: u64 = u64::MAX / 0xFF;

    let mut digits = [0; 32];
    for (eight, four) in digits.as_chunks_mut::<8>().0.iter_mut().zip(id.as_chunks().0) {
        // Spread each nibble into its own byte, then map values above 9 to `a` through `f`.
        let bits = u64::from(u32::from_be_bytes(*four));
        let bits = (bits << 16 | bits) & 0x0000_FFFF_0000_FFFF;
        let bits = (bits << 8 | bits) & 0x00FF_00FF_00FF_00FF;
        let bits = (bits << 4 | bits) & (ONES * 0x0F);

        // Adding 6 carries into the high nibble exactly for the values above 9.
        let letters = (bits + ONES * 6) >> 4 & ONES;
        *eight = (bits + ONES * u64::from(b'0') + letters * u64::from(b'a' - b'9' - 1)).to_be_bytes();
    }

    out.push_str(str::from_utf8(&digits).expect("digits are ASCII"));
}
