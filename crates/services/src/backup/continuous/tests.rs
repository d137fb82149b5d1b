//! The copier and the pruner, with a node's files and a target in memory.

use super::{copier::Outcome, *};
use crate::backup::{
    archive::tests::Memory,
    protocol::{self, FileState, OfferedFile},
    save::PIECE_BYTES,
};
use bytes::Bytes;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::{
    collections::BTreeMap,
    io::Read,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

const SECOND_US: i64 = 1_000_000;

fn segment(number: u64) -> String {
    format!("{number:016x}.log")
}

fn snapshot(index: u64) -> String {
    format!("00000000-{index:016x}.snapshot")
}

/// A node's files; each look at them is a second after the last.
#[derive(Default)]
struct Node {
    files: BTreeMap<String, Vec<u8>>,
    now_us: i64,
}

struct Look<'a>(&'a Node, Offer);

impl Files for Look<'_> {
    fn offer(&self) -> &Offer {
        &self.1
    }

    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        buffer.copy_from_slice(&self.0.files[name][offset as usize..][..buffer.len()]);
        Ok(())
    }
}

impl Node {
    fn append(&mut self, name: &str, bytes: usize) {
        let file = self.files.entry(name.to_string()).or_default();
        let byte = crc32c::crc32c(format!("{name} {} {}", file.len(), self.now_us).as_bytes()) as u8;
        file.resize(file.len() + bytes, byte);
    }

    fn look(&mut self, copier: &Copier<'_>) -> Look<'_> {
        self.now_us += SECOND_US;
        let offer = Offer {
            version: protocol::VERSION,
            taken_us: self.now_us,
            partitions: 1,
            cluster_start_ms: 1,
            identity: String::new(),
            schema: String::new(),
            files: Vec::new(),
        };
        let (mut look, held) = (Look(self, offer), copier.request().files);
        for (name, content) in &self.files {
            let mark =
                |bytes| protocol::mark(bytes, &mut |at, buffer| look.read_at(name, at, buffer)).unwrap();
            let bytes = content.len() as u64;
            let same = held.iter().find(|h| h.name == *name && h.bytes <= bytes && h.mark == mark(h.bytes));
            let (from, mark) = (same.map_or(0, |held| held.bytes), mark(bytes));
            look.1.files.push(OfferedFile { file: FileState { name: name.clone(), bytes, mark }, from });
        }
        look
    }

    fn back_up(&mut self, copier: &mut Copier<'_>) -> Result<Outcome> {
        let look = self.look(copier);
        Ok(copier.back_up(&look, &mut |_| true)?.expect("it was not stopped"))
    }

    fn copy_snapshots(&mut self, copier: &mut Copier<'_>) -> Result<bool> {
        let look = self.look(copier);
        copier.copy_snapshots(&look, &mut |_| true)
    }
}

/// Counts what is written, and may fail before or behind a change.
#[derive(Default)]
struct Store {
    memory: Memory,
    piece_bytes: AtomicU64,
    chance: Mutex<Option<SmallRng>>,
    /// The next manifest is replaced right after it was listed.
    is_overtaken: AtomicBool,
}

impl Store {
    fn change(&self, change: impl FnOnce() -> Result<()>) -> Result<()> {
        let fails = || self.chance.lock().as_mut().is_some_and(|chance| chance.random_ratio(1, 16));
        ensure!(!fails(), "it is away");
        change()?;
        ensure!(!fails(), "its answer is lost");
        Ok(())
    }
}

impl Target for Store {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let bytes = if name.starts_with("pieces") { content.len() as u64 } else { 0 };
        self.piece_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.change(|| self.memory.put(name, content))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.memory.get(name)
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        match self.is_overtaken.swap(false, Ordering::Relaxed) {
            true => Ok(vec![("backups/00000000000000000001.toml".to_string(), 1)]),
            false => self.memory.list(folder),
        }
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.change(|| self.memory.delete(name).or(Ok(())))
    }

    fn describe(&self) -> String {
        "memory".to_string()
    }
}

fn copier(store: &Store, member: u64, keep_s: u64) -> Copier<'_> {
    Copier::new(&Archive::open(store).unwrap(), member, keep_s)
}

/// The files of the newest backup, as a restore would read them.
fn newest(store: &Store) -> BTreeMap<String, Vec<u8>> {
    let archive = Archive::open(store).unwrap();
    let read = |file| {
        let mut content = Vec::new();
        archive.read(file).read_to_end(&mut content).unwrap();
        content
    };
    archive.newest_files().iter().map(|file| (file.name.clone(), read(file))).collect()
}

#[test]
fn a_quiet_node_leaves_one_manifest_and_few_pieces() {
    let (store, mut node) = (Store::default(), Node::default());
    let mut copier = copier(&store, 1, 3600);
    for _ in 0..200 {
        node.append(&segment(1), 100);
        node.back_up(&mut copier).unwrap();
    }
    store.is_overtaken.store(true, Ordering::Relaxed);
    let archive = Archive::open(&store).unwrap();
    assert_eq!(archive.backups().len(), 1);
    assert!(archive.listed_pieces().len() <= 10 && newest(&store) == node.files);
    let written = store.piece_bytes.load(Ordering::Relaxed);
    assert!(written < 10 * 20_000, "the whole segment each time would be 100 times its size: {written}");
}

#[test]
fn a_busy_node_writes_each_byte_once_also_across_a_restart() {
    let (store, mut node) = (Store::default(), Node::default());
    for _restart in 0..2 {
        let mut copier = copier(&store, 1, 3600);
        for _ in 0..2 {
            node.append(&segment(1), 1 << 20);
            node.back_up(&mut copier).unwrap();
        }
    }
    assert_eq!(store.piece_bytes.load(Ordering::Relaxed), 4 << 20);
    assert_eq!(Archive::open(&store).unwrap().rows().len(), 1);
}

#[test]
fn a_first_copy_that_was_cut_off_goes_on() {
    let (store, mut node) = (Store::default(), Node::default());
    node.append(&snapshot(1), PIECE_BYTES as usize + 10);
    node.append(&segment(1), 10);
    let mut first = copier(&store, 1, 0);
    let look = node.look(&first);
    assert_eq!(first.back_up(&look, &mut |_| false).unwrap(), None);
    assert!(newest(&store).is_empty());
    node.back_up(&mut copier(&store, 1, 0)).unwrap();
    assert_eq!(store.piece_bytes.load(Ordering::Relaxed), PIECE_BYTES + 20);
    assert!(newest(&store) == node.files);
}

#[test]
fn backups_go_on_with_the_old_snapshot_until_the_new_one_is_copied() {
    let (store, mut node) = (Store::default(), Node::default());
    let mut copier = copier(&store, 1, 3600);
    [segment(1), segment(2), snapshot(1)].iter().for_each(|name| node.append(name, 10));
    node.back_up(&mut copier).unwrap();
    node.files.retain(|name, _| *name == segment(2));
    [segment(2), snapshot(2)].iter().for_each(|name| node.append(name, 10));
    assert!(!node.back_up(&mut copier).unwrap().is_level);
    let files = newest(&store);
    assert!(files.keys().eq(&[snapshot(1), segment(1), segment(2)]), "{:?}", files.keys());
    assert_eq!(files[&segment(2)].len(), 20);
    assert!(node.copy_snapshots(&mut copier).unwrap());
    for _ in 0..5 {
        node.append(&segment(2), 100);
        assert!(node.back_up(&mut copier).unwrap().is_level);
    }
    assert_eq!(newest(&store), node.files);
    let archive = Archive::open(&store).unwrap();
    assert_eq!(
        (archive.backups().len(), archive.rows().len()),
        (2, 1),
        "the old files have a manifest still"
    );
}

#[test]
fn a_lost_piece_is_found_and_written_again() {
    let (store, mut node) = (Store::default(), Node::default());
    let mut copier = copier(&store, 1, 3600);
    node.append(&segment(1), 10);
    node.back_up(&mut copier).unwrap();
    let (name, _) = store.list("pieces").unwrap().remove(0);
    store.delete(&name).unwrap();
    let mut pruner = Pruner::new(Archive::open(&store).unwrap(), 0);
    assert_eq!(pruner.survey(&|| 0).unwrap(), std::slice::from_ref(&name));
    assert!(copier.repair(&node.look(&copier), &name).unwrap());
    assert_eq!(newest(&store), node.files);
}

#[test]
fn another_database_is_refused_and_another_copy_waits() {
    let (store, mut node, mut copy) = (Store::default(), Node::default(), Node::default());
    node.append(&segment(1), 10);
    copy.append(&segment(1), 5);
    node.back_up(&mut copier(&store, 1, 0)).unwrap();
    let (archive, copier) = (Archive::open(&store).unwrap(), copier(&store, 1, 0));
    let turn = |offer: &Offer| ensure_turn(&archive, offer, 1, Some(Duration::from_secs(30)));
    let own = node.look(&copier).1;
    turn(&own).unwrap();
    let error = turn(&Offer { cluster_start_ms: 2, ..own }).unwrap_err().to_string();
    assert!(error.contains("another node's data"), "{error}");
    let error = turn(&copy.look(&copier).1).unwrap_err().to_string();
    assert!(error.contains("another node has backed up"), "{error}");
    ensure_turn(&archive, &copy.look(&copier).1, 2, None).expect("it was elected");
    copy.now_us += 30 * SECOND_US;
    turn(&copy.look(&copier).1).unwrap();
}

/// Two nodes whose files have the same names take turns, and the target fails at random.
#[test]
fn whatever_fails_every_backup_is_whole_and_nothing_is_left_over() {
    for seed in 0..5 {
        let (store, mut chance) = (Store::default(), SmallRng::seed_from_u64(seed));
        let (mut nodes, mut now_us) = ([Node::default(), Node::default()], 0);
        *store.chance.lock() = Some(SmallRng::seed_from_u64(!seed));
        for tenure in 0..4 {
            let member = chance.random_range(0..2);
            let (node, mut copier) = (&mut nodes[member], copier(&store, member as u64, 10));
            let mut pruner = Pruner::new(Archive::open(&store).unwrap(), 2 * SECOND_US);
            let mut level_us = 0;
            node.now_us = now_us;
            for step in 0..30 {
                let is_calm = tenure == 3 && step >= 12;
                if is_calm {
                    *store.chance.lock() = None;
                } else {
                    grow(node, &mut chance);
                }
                if let Ok(outcome) = node.back_up(&mut copier) {
                    level_us = if outcome.is_level { outcome.taken_us } else { level_us };
                    let files = newest(&store);
                    let is_due = |name: &String| outcome.is_level || name.ends_with(".log");
                    assert!(node.files.iter().all(|(name, file)| !is_due(name) || files[name] == *file));
                    let log: Vec<_> = files
                        .keys()
                        .filter_map(|name| tollgate_cluster::log::segment_of_file(name))
                        .collect();
                    assert!(log.windows(2).all(|pair| pair[1] == pair[0] + 1), "seed {seed}: {log:?}");
                    if is_calm || chance.random_ratio(1, 3) {
                        let _ = node.copy_snapshots(&mut copier);
                    }
                }
                now_us = node.now_us;
                assert_eq!(pruner.survey(&|| now_us).unwrap(), Vec::<String>::new());
                let _ = pruner.prune(level_us, &|| true);
                let listed = Archive::open(&store).unwrap().listed_pieces();
                assert!(listed.iter().all(|name| store.get(name).is_ok()), "seed {seed}, step {step}");
            }
        }
        let archive = Archive::open(&store).unwrap();
        assert_eq!(archive.listed_pieces().len(), store.list("pieces").unwrap().len(), "seed {seed}");
        assert_eq!(archive.backups().len(), 1, "seed {seed}");
    }
}

/// The log grows; now and then it has a new segment, or a snapshot takes the place of older files.
fn grow(node: &mut Node, chance: &mut SmallRng) {
    let last = node.files.keys().filter_map(|name| tollgate_cluster::log::segment_of_file(name)).max();
    let number = last.unwrap_or(1) + u64::from(chance.random_ratio(1, 4));
    node.append(&segment(number), chance.random_range(1..200));
    if chance.random_ratio(1, 5) && !node.files.contains_key(&snapshot(number)) {
        node.files.retain(|name, _| *name == segment(number) || *name == segment(number - 1));
        node.append(&snapshot(number), 50);
    }
}
