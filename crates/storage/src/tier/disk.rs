//! The interface to the ordered key-value store that holds a partition's disk rows.

use std::{
    any::Any,
    fmt::Debug,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

/// A failure to read or write the disk tier. Reads of a table unwind with this payload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("disk tier: {0}")]
pub struct DiskError(pub String);

impl DiskError {
    /// Unwinds with this error as the payload, without running the panic hook.
    #[cold]
    pub fn raise(self) -> ! {
        resume_unwind(Box::new(self))
    }

    /// Runs `read` and returns the error that it raises, if any. Other panics continue to unwind.
    pub fn catch<T>(read: impl FnOnce() -> T) -> Result<T, DiskError> {
        catch_unwind(AssertUnwindSafe(read))
            .map_err(|payload| *payload.downcast().unwrap_or_else(|other| resume_unwind(other)))
    }
}

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

/// A key and its value.
pub type Entry<'a> = (&'a [u8], &'a [u8]);

/// A scan over a key range.
pub trait DiskCursor {
    /// Returns the next entry, or `None` at the end of the range.
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError>;
}

/// An immutable version of the key-value store. Later writes and compactions do not affect it.
pub trait DiskView: Any + Debug + Send + Sync {
    /// Returns the value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError>;

    /// Scans the keys in `from..to`. `from` is always less than `to`.
    fn range(&self, from: &[u8], to: &[u8], direction: Direction) -> Box<dyn DiskCursor + '_>;

    /// Returns `false` if the key is known to be absent. Performs no I/O.
    fn may_contain(&self, _key: &[u8]) -> bool {
        true
    }
}

/// A callback that adds an entry to a batch. A value of `None` deletes the key.
pub type Put<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>) -> Result<(), DiskError>;

/// The write side of the key-value store.
pub trait DiskWriter {
    /// Returns a view of all batches written so far.
    fn view(&mut self) -> Result<Arc<dyn DiskView>, DiskError>;

    /// Writes one atomic batch. Calls `fill` once, which puts any number of keys in strictly ascending order
    /// and may read views meanwhile. Nothing is written if it fails.
    fn write(&mut self, fill: &mut dyn FnMut(Put<'_>) -> Result<(), DiskError>) -> Result<(), DiskError>;
}
