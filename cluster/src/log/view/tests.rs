//! Model-based tests that compare a `LogView`, backed by a real log, with a plain vector of entries.

use std::path::Path;

use raft::GetEntriesContext;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::{
    faulty_disk::FaultyDisk,
    log::{GroupAppend, LogBatch, LogConfig, LogWriter, open},
};

const GROUP: u32 = 6;

/// The view, its log and the model. The model stores entry `index` at `entries[index - start - 1]`.
struct Harness {
    view: LogView,
    writer: LogWriter,
    start: (u64, u64),
    entries: Vec<Entry>,
    applied: u64,
    random: SmallRng,
}

impl Harness {
    fn new(seed: u64) -> Self {
        let config =
            LogConfig { segment_bytes: 4096, spares_max: 1, spares_at_open: 0, ..LogConfig::default() };
        let mut opened = open(Arc::new(FaultyDisk::new(seed)), Path::new("log"), config).unwrap();
        let index = opened.take_group(GROUP).index;
        let start = LogStart { index: 1, term: 1, ..LogStart::default() };
        let hard_state = HardState::default();
        let view =
            LogView::new(GROUP, &start, hard_state, ConfState::default(), VecDeque::new(), index, 1500);
        let random = SmallRng::seed_from_u64(seed);

        Self { view, writer: opened.writer, start: (1, 1), entries: Vec::new(), applied: 1, random }
    }

    fn last(&self) -> u64 {
        self.start.0 + self.entries.len() as u64
    }

    /// Appends random entries to the view and the log, sometimes overwriting unapplied entries.
    fn append(&mut self) {
        let first = if self.random.random_bool(0.8) {
            self.last() + 1
        } else {
            self.random.random_range(self.applied.max(self.start.0) + 1..=self.last() + 1)
        };

        self.entries.truncate((first - self.start.0 - 1) as usize);
        let term =
            self.entries.last().map_or(self.start.1, |entry| entry.term) + self.random.random_range(0..2);
        let count = self.random.random_range(0..5);
        let entries: Vec<Entry> = (first..first + count)
            .map(|index| {
                let data = vec![self.random.random::<u8>(); self.random.random_range(1..200)];
                Entry { index, term, data: data.into(), ..Entry::default() }
            })
            .collect();

        if entries.is_empty() {
            // Nothing was appended, so nothing was replaced: the view still has the tail.
            self.entries =
                self.view.entries(self.start.0 + 1, self.view.last_index + 1, None, context()).unwrap();
            return;
        }

        self.entries.extend(entries.iter().cloned());
        self.view.append(entries.iter().cloned());
        let part = GroupAppend { group: GROUP, entries, ..GroupAppend::default() };
        self.writer.append(&LogBatch { groups: vec![part] }).unwrap();
    }

    fn apply(&mut self) {
        self.applied = self.random.random_range(self.applied..=self.last());
        self.view.evict(self.applied);
    }

    fn compact(&mut self) {
        let index = self.random.random_range(self.start.0..=self.applied);
        let term = self.view.term_of(index).unwrap();
        self.entries.drain(..(index - self.start.0) as usize);
        self.start = (index, term);
        self.view.compact(index);

        let start = LogStart { reset: false, index, term, members: Membership::default() };
        let part = GroupAppend { group: GROUP, ..GroupAppend::default() }.with_start(start);
        self.writer.append(&LogBatch { groups: vec![part] }).unwrap();
    }

    fn reset(&mut self) {
        let meta = SnapshotMeta {
            index: self.last() + 3,
            term: self.start.1 + 50,
            members: Membership::from_voters(&[1]),
        };

        self.entries.clear();
        self.start = (meta.index, meta.term);
        self.applied = meta.index;
        self.view.reset(&meta);

        let start = LogStart { reset: true, index: meta.index, term: meta.term, members: meta.members };
        let part = GroupAppend { group: GROUP, ..GroupAppend::default() }.with_start(start);
        self.writer.append(&LogBatch { groups: vec![part] }).unwrap();
    }

    fn check(&mut self) {
        let start = self.start.0;
        let last = self.last();
        assert_eq!((self.view.first_index().unwrap(), self.view.last_index().unwrap()), (start + 1, last));
        assert_eq!(self.view.term(start).unwrap(), self.start.1);

        for entry in &self.entries {
            assert_eq!(self.view.term(entry.index).unwrap(), entry.term);
        }

        assert_eq!(self.view.term(last + 1), Err(Error::Store(StorageError::Unavailable)));
        if start > 0 {
            assert_eq!(self.view.term(start - 1), Err(Error::Store(StorageError::Compacted)));
            assert_eq!(
                self.view.entries(start, last + 1, None, context()),
                Err(Error::Store(StorageError::Compacted))
            );
        }

        let low = self.random.random_range(start + 1..=last + 1);
        let high = self.random.random_range(low..=last + 1);
        let expected = &self.entries[(low - start - 1) as usize..(high - start - 1) as usize];
        assert_eq!(self.view.entries(low, high, None, context()).unwrap(), expected);

        let bytes_limit = self.random.random_range(0..600);
        let limited = self.view.entries(low, high, bytes_limit, context()).unwrap();
        assert_eq!(limited, expected[..limited.len()]);
        assert_eq!(limited.is_empty(), expected.is_empty(), "a size limit still returns at least one entry");

        let limited_bytes: u64 = limited.iter().map(|entry| entry.data.len() as u64).sum();
        assert!(limited.len() <= 1 || limited_bytes <= bytes_limit);

        let counted: usize = self.view.recent.iter().map(|entry| self.view.cost(entry)).sum();
        assert_eq!(counted, self.view.recent_bytes);
    }
}

fn context() -> GetEntriesContext {
    GetEntriesContext::empty(false)
}

#[test]
fn view_matches_vector_model() {
    let mut evicted = 0;
    for seed in 0..40 {
        let mut harness = Harness::new(seed);
        for _ in 0..150 {
            match harness.random.random_range(0..100) {
                0..70 => harness.append(),
                70..88 => harness.apply(),
                88..98 => harness.compact(),
                _ => harness.reset(),
            }

            harness.check();
            evicted += harness.entries.len() - harness.view.recent.len();
        }
    }

    assert!(evicted > 1000, "too few entries were evicted: {evicted}");
}

#[test]
fn disk_reads_for_followers_are_bounded() {
    let mut harness = Harness::new(1);
    let part = GroupAppend::from_blocks(GROUP, 1, 2, vec![Bytes::from(vec![3; READ_BACK_BYTES_MAX / 2]); 4]);
    harness.view.append(part.entries.iter().cloned());
    harness.writer.append(&LogBatch { groups: vec![part] }).unwrap();
    harness.view.evict(4);

    let count = |low, is_for_follower| {
        harness
            .view
            .entries(low, 6, None, GetEntriesContext::empty(is_for_follower))
            .map(|entries| entries.len())
    };
    assert_eq!(count(2, true), Ok(2));
    assert_eq!(count(4, true), Err(Error::Store(StorageError::LogTemporarilyUnavailable)));
    assert_eq!(count(5, true), Ok(1), "the entry is cached");
    assert_eq!(count(2, false), Ok(4), "reads of entries to apply are not limited");

    harness.view.allow_read_back(true);
    assert_eq!(count(4, true), Ok(2));
}

#[test]
fn snapshot_is_offered_only_to_members_and_if_recent_enough() {
    let mut harness = Harness::new(1);
    while harness.last() < 20 {
        harness.append();
    }

    assert!(harness.view.snapshot(0, 1).is_err(), "no snapshot has been set");

    let meta = SnapshotMeta { index: 10, term: 1, members: Membership::from_voters(&[1, 2]) };
    harness.view.set_snapshot(&meta, Bytes::from_static(b"manifest"));
    let offered = harness.view.snapshot(10, 2).unwrap();
    assert_eq!((offered.get_metadata().index, &offered.data[..]), (10, &b"manifest"[..]));

    for (request_index, to) in [(11, 2), (0, 3)] {
        assert_eq!(
            harness.view.snapshot(request_index, to),
            Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
        );
    }
}

#[test]
fn reading_corrupt_entry_returns_error() {
    let disk = FaultyDisk::new(1);
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let mut opened = open(Arc::new(disk.clone()), Path::new("log"), config).unwrap();
    let index = opened.take_group(GROUP).index;
    let start = LogStart { index: 1, term: 1, ..LogStart::default() };
    let mut view =
        LogView::new(GROUP, &start, HardState::default(), ConfState::default(), VecDeque::new(), index, 0);
    let part = GroupAppend::from_blocks(GROUP, 1, 2, vec![Bytes::from(vec![3; 500])]);

    view.append(part.entries.iter().cloned());
    opened.writer.append(&LogBatch { groups: vec![part] }).unwrap();
    view.evict(2);
    assert!(view.recent.is_empty());

    disk.flip_bit(Path::new("log/0000000000000001.log"), 300, 2);
    assert!(matches!(view.entries(2, 3, None, context()), Err(Error::Store(StorageError::Other(_)))));

    disk.flip_bit(Path::new("log/0000000000000001.log"), 300, 2);
    assert_eq!(view.entries(2, 3, None, context()).unwrap()[0].data, vec![3; 500]);
}

#[test]
fn overwritten_entry_is_not_read_back_from_disk() {
    let mut harness = Harness::new(1);
    let part = |term| GroupAppend::from_blocks(GROUP, term, 2, vec![Bytes::from(vec![3; 2000])]);
    harness.view.append(part(1).entries.iter().cloned());
    harness.writer.append(&LogBatch { groups: vec![part(1)] }).unwrap();

    // The replacement leaves the cache before it reaches the disk.
    harness.view.append(part(2).entries.iter().cloned());
    harness.view.evict(2);
    assert!(harness.view.recent.is_empty());

    let error = harness.view.entries(2, 3, None, context()).unwrap_err();
    assert!(error.to_string().contains("entry 2 on disk has unexpected term 1"), "{error}");
    assert!(harness.view.entries(2, 3, None, context()).is_err(), "a second read must fail too");
}

#[test]
fn entry_that_was_read_back_while_being_overwritten_is_not_served_later() {
    let mut harness = Harness::new(1);
    let old = GroupAppend::from_blocks(GROUP, 1, 2, vec![Bytes::from(vec![1; 2000]); 2]);
    harness.view.append(old.entries.iter().cloned());
    harness.writer.append(&LogBatch { groups: vec![old] }).unwrap();
    harness.view.evict(2);

    // Entry 2 shares its record with the old entry 3, whose replacement is not on disk yet.
    let new = GroupAppend::from_blocks(GROUP, 2, 3, vec![Bytes::from(vec![2; 2000])]);
    harness.view.append(new.entries.iter().cloned());
    harness.view.entries(2, 3, None, context()).unwrap();

    harness.writer.append(&LogBatch { groups: vec![new] }).unwrap();
    harness.view.evict(3);
    assert_eq!(harness.view.entries(3, 4, None, context()).unwrap()[0].term, 2);
}
