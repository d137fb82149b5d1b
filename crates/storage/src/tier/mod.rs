//! Tiered tables and streams, whose older rows are on disk.
//!
//! A tiered table consists of immutable trees on disk as of its last flush, an ordinary in-memory table with
//! the rows written since, and tombstones for the disk rows deleted or expired since. Reads merge the three,
//! so no result depends on where a row is. Flushes are local to a node and are not logged.
//!
//! [`ReadSnapshot::flush`](crate::ReadSnapshot::flush) writes rows to disk on any thread, and
//! [`Store::install`](crate::Store::install) then removes them from the in-memory table. The disk is behind
//! [`DiskTree`] and [`DiskWriter`]. A failed read unwinds with a [`DiskError`].

mod arena;
mod block;
mod cache;
mod counts;
mod disk;
mod disk_rows;
mod disk_table;
mod eligibility;
mod flush;
mod format;
mod histogram;
mod history;
mod install;
mod maintenance;
mod memory_disk;
mod merge;
mod migration;
mod read_ahead;
mod read_limit;
mod reader;
mod resident;
mod row_search;
mod segment;
mod span_snapshot;
mod stream;
mod table_writer;
mod tombstones;
mod write;

pub use cache::{CacheStats, SegmentCache};
pub use disk::{
    ALL_TIMES, Batch, Change, Direction, DiskCursor, DiskError, DiskTree, DiskWriter, Entry, NEVER, Scan,
    TIME_BYTES, TreeId, Trees, encode_time, time_of_key,
};
pub use eligibility::{Obstacle, obstacle, views_retaining_values};
pub use flush::{Flush, FlushOptions};
pub use history::History;
pub use memory_disk::MemoryDisk;
pub use migration::{DiskScan, ScanReason};
pub use read_ahead::ReadAhead;
pub use read_limit::{ReadLimit, SMALL_TABLE_ROWS};
pub use reader::{RowStream, TableReader};

pub(crate) use disk_rows::{DiskRows, Generation};
pub(crate) use disk_table::DiskTable;
pub(crate) use eligibility::can_tier;
pub(crate) use flush::FlushedTable;
pub(crate) use install::StoreTier;
pub(crate) use reader::FrozenTier;
pub(crate) use span_snapshot::SpanSnapshot;
pub(crate) use stream::DiskStream;
