//! Checks a pack before deployment, compares versions, and records proposals and deployments.

pub mod cells;
pub mod change_warnings;
pub mod conflicts;
pub mod deployments;
pub mod diff;
pub mod lints;
pub mod mistakes;
pub mod path_conflicts;
pub mod versions;
