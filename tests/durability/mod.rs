//! Engine invariants, snapshots, backup and restore.

mod backup;
mod invariants;
mod snapshots;
