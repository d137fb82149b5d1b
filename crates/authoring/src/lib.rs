//! Generates packs from sample data, and suggests and edits their rules.
//!
//! The crate performs no I/O and reads no clock.

pub mod editing;
pub mod merge;
mod names;
pub mod scaffold;
pub mod suggest;

/// The contents of a pack's files by name.
pub type Files = std::collections::BTreeMap<String, String>;
