//! Which database a file belongs to, so that the log or the snapshots of another one are never taken for this
//! one's. It never knows: what the number is made of.

/// The same in all files of all nodes of a cluster, and in its backups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// Of files from before they named their database, and of tools that take any.
    pub const UNKNOWN: DatabaseId = DatabaseId(0);

    /// Whether both are known, and are not the same.
    #[must_use]
    pub fn contradicts(self, other: DatabaseId) -> bool {
        self != other && self != DatabaseId::UNKNOWN && other != DatabaseId::UNKNOWN
    }
}
