//! The database ID stored in log segments and snapshots, which prevents loading another database's files.

/// An identifier shared by all files of a cluster, including its backups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// The ID with which offline tools accept any database. The files that they write also have it.
    pub const UNKNOWN: DatabaseId = DatabaseId(0);

    /// Returns whether both IDs are known and differ.
    #[must_use]
    pub fn conflicts_with(self, other: DatabaseId) -> bool {
        self != other && self != DatabaseId::UNKNOWN && other != DatabaseId::UNKNOWN
    }
}
