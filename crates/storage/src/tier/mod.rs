//! Tiered tables, whose older rows are on disk.
//!
//! A tiered table consists of an immutable view of the disk as of its last flush, an ordinary in-memory table
//! with the rows written since, and tombstones for the disk rows deleted since. Reads merge the three, so no
//! result depends on where a row is. Flushes are local to a node and are not logged.
//!
//! [`ReadSnapshot::flush`](crate::ReadSnapshot::flush) writes rows to disk on any thread, and
//! [`Store::install`](crate::Store::install) then removes them from memory. The disk is an ordered key-value
//! store behind [`DiskView`] and [`DiskWriter`]. A failed read unwinds with a [`DiskError`].

mod arena;
mod cache;
mod disk;
mod disk_rows;
mod disk_table;
mod expiry;
mod flush;
mod format;
mod history;
mod install;
mod maintenance;
mod memory_disk;
mod merge;
mod migration;
mod read_ahead;
mod reader;
mod segment;
mod tombstones;
mod write;

pub use cache::{CacheStats, SegmentCache};
pub use disk::{Direction, DiskCursor, DiskError, DiskView, DiskWriter, Entry, Put};
pub use expiry::DiskSweep;
pub use flush::{Flush, FlushOptions, can_tier};
pub use history::History;
pub use memory_disk::MemoryDisk;
pub use read_ahead::ReadAhead;
pub use reader::{RowStream, TableReader};

pub(crate) use disk_rows::{DiskRows, Generation};
pub(crate) use disk_table::DiskTable;
pub(crate) use flush::FlushedTable;
pub(crate) use install::StoreTier;
pub(crate) use reader::FrozenTier;
