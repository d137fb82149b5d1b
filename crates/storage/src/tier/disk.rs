//! The interface to the ordered key-value trees that hold disk rows.
//!
//! Each table has one tree for its rows and one for each index. A tree is immutable: a write returns a new
//! one. Two parts of a key let an implementation skip files:
//!
//! - The *prefix* identifies the entity or primary key. It is empty if the tree is never searched by one.
//! - The *time* is in the last [`TIME_BYTES`] bytes. It is the row's TTL column if there is one, so its unit
//!   varies. Entries without a time have [`NEVER`].

use std::{
    any::Any,
    collections::BTreeMap,
    fmt::Debug,
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

use tollgate_schema::catalog::TableId;

/// The size of the time at the end of every key.
pub const TIME_BYTES: usize = 8;

/// The time of an entry that never expires.
pub const NEVER: i64 = i64::MAX;

/// The range that includes every time.
pub const ALL_TIMES: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// Encodes a time so that byte order agrees with numeric order.
#[inline]
pub fn encode_time(time: i64) -> [u8; TIME_BYTES] {
    (time ^ i64::MIN).to_be_bytes()
}

/// Returns the time at the end of a key.
///
/// # Panics
///
/// Panics if the key is shorter than [`TIME_BYTES`].
#[inline]
pub fn time_of_key(key: &[u8]) -> i64 {
    i64::from_be_bytes(*key.last_chunk().expect("a key ends with a time")) ^ i64::MIN
}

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

/// A selection of entries. An entry must satisfy all conditions.
#[derive(Clone, Debug)]
pub struct Scan<'a> {
    /// The inclusive lower bound of the keys.
    pub from: &'a [u8],
    /// The exclusive upper bound of the keys. It is greater than `from`.
    pub to: Option<&'a [u8]>,
    /// The prefix of all entries between the bounds, if they are known to share one. It is not empty.
    pub prefix: Option<&'a [u8]>,
    pub times: RangeInclusive<i64>,
    pub direction: Direction,
}

impl Scan<'_> {
    /// A forward scan of all entries.
    pub const ALL: Scan<'static> =
        Scan { from: &[], to: None, prefix: None, times: ALL_TIMES, direction: Direction::Forward };
}

/// An immutable tree. Compaction may replace its files, but never changes its entries.
pub trait DiskTree: Any + Debug + Send + Sync {
    /// Returns exactly the selected entries, in key order.
    fn scan(&self, scan: &Scan<'_>) -> Box<dyn DiskCursor + '_>;

    /// Returns `false` if it is known that no entry has this prefix and a time in `times`. Performs no I/O.
    fn may_contain(&self, prefix: &[u8], times: &RangeInclusive<i64>) -> bool;

    /// Returns whether some entries are known to be unreadable. Performs no I/O.
    fn has_corrupt_file(&self) -> bool;
}

/// The identity of a tree within a partition: its table, and its position among that table's trees.
///
/// Positions change when an index is dropped, so an ID is meaningful only within one snapshot.
pub type TreeId = (TableId, u16);

/// The trees of one partition.
pub type Trees = BTreeMap<TreeId, Arc<dyn DiskTree>>;

/// A creator of trees.
pub trait DiskWriter {
    /// Returns a tree that has the entries of `base` whose time is at least `cutoff`, with `batch` applied
    /// on top. The cutoff does not apply to this batch or to later ones.
    ///
    /// `base` can be any tree from the same engine, and stays unchanged. `batch` must be
    /// [sorted](Batch::sort). If it is empty, the call performs no I/O.
    fn write(
        &mut self,
        base: Option<&Arc<dyn DiskTree>>,
        cutoff: i64,
        batch: &Batch,
    ) -> Result<Arc<dyn DiskTree>, DiskError>;
}

/// A change to one key of a tree.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The key, of at most 65,535 bytes.
    pub key: &'a [u8],
    /// The length of the key's prefix. It is the same in all changes to a key.
    pub prefix_len: usize,
    /// The new value, or `None` to delete the key, which need not exist.
    pub value: Option<&'a [u8]>,
}

/// A buffer of changes to one tree.
#[derive(Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

/// The location of a change in a batch.
#[derive(Debug)]
struct Span {
    offset: usize,
    key_len: u16,
    prefix_len: u16,
    value_len: Option<u32>,
}

impl Batch {
    /// Adds a change, which overrides any earlier change to the same key.
    pub fn push(&mut self, Change { key, prefix_len, value }: Change<'_>) {
        assert!(prefix_len + TIME_BYTES <= key.len(), "a key consists of at least a prefix and a time");

        self.spans.push(Span {
            offset: self.bytes.len(),
            key_len: key.len().try_into().expect("long keys never reach the disk"),
            prefix_len: prefix_len as u16,
            value_len: value.map(|value| value.len() as u32),
        });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }

    /// Sorts the changes by key, and removes those that were overridden.
    pub fn sort(&mut self) {
        let key = |span: &Span| &self.bytes[span.offset..][..span.key_len.into()];

        // Deduplication keeps the first of equal keys, so later changes must sort first.
        self.spans
            .sort_unstable_by(|left, right| key(left).cmp(key(right)).then(right.offset.cmp(&left.offset)));
        self.spans.dedup_by_key(|span| key(span));
    }

    /// Iterates over the changes.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Change<'_>> + Clone {
        self.spans.iter().map(|span| {
            let (key, rest) = self.bytes[span.offset..].split_at(span.key_len.into());
            let value = span.value_len.map(|len| &rest[..len as usize]);
            Change { key, prefix_len: span.prefix_len.into(), value }
        })
    }

    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.spans[..])
    }
}
