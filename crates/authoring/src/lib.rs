//! Generates packs from sample data and edits their rules.
//!
//! The crate performs no I/O and reads no clock.

pub mod editing;
pub mod merge;
pub mod scaffold;

/// The contents of a pack's files by name.
pub type Files = std::collections::BTreeMap<String, String>;
