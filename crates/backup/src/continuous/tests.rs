//! Tests of the copier and pruner, using in-memory node files and an in-memory target.

use super::{copier::Outcome, *};
use crate::{
    archive::tests::Memory,
    protocol::{self, FileState, OfferedFile},
    save::PIECE_BYTES,
};
use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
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

/// A simulated node. Its clock advances by one second for each view of its files.
#[derive(Default)]
struct Node {
    files: BTreeMap<String, Vec<u8>>,
    checksums: BTreeMap<String, u32>,
    now_us: i64,
    /// For a cluster member, the segment and offset at which its log continues any backup.
    successor: Option<(u64, u64)>,
}

struct View<'a>(&'a Node, Offer);

impl Files for View<'_> {
    fn offer(&self) -> &Offer {
        &self.1
    }

    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        buffer.copy_from_slice(&self.0.files[name][offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn verify(&self, FileState { name, .. }: &FileState) -> Result<()> {
        ensure!(self.0.checksums.get(name).is_none_or(|crc| *crc == crc32c::crc32c(&self.0.files[name])));
        Ok(())
    }

    fn committed(&self) -> Option<Position> {
        self.0.successor.map(|_| Position::default())
    }

    fn successor(&self, _: Position) -> Option<(u64, u64)> {
        self.0.successor
    }
}

impl Node {
    fn append(&mut self, name: &str, bytes: usize) {
        let file = self.files.entry(name.to_string()).or_default();
        let byte = crc32c::crc32c(format!("{name} {} {}", file.len(), self.now_us).as_bytes()) as u8;
        file.resize(file.len() + bytes, byte);
    }

    fn view(&mut self, copier: &Copier<'_>) -> View<'_> {
        self.now_us += SECOND_US;
        let offer = Offer {
            version: tollgate_cluster::FORMAT_VERSION,
            taken_us: self.now_us,
            partitions: 1,
            cluster_start_ms: 1,
            identity: String::new(),
            files: Vec::new(),
            awaits_promotion: false,
        };

        let mut view = View(self, offer);
        let existing = copier.request().files;
        for (name, content) in &self.files {
            let mark = |bytes| {
                protocol::fingerprint(bytes, &mut |offset, buffer| view.read_at(name, offset, buffer))
                    .unwrap()
            };
            let bytes = content.len() as u64;
            let same = existing
                .iter()
                .find(|file| file.name == *name && file.bytes <= bytes && file.mark == mark(file.bytes));
            let from = same.map_or(0, |existing| existing.bytes);
            let mark = mark(bytes);
            view.1.files.push(OfferedFile { file: FileState { name: name.clone(), bytes, mark }, from });
        }

        view
    }

    fn back_up(&mut self, copier: &mut Copier<'_>) -> Result<Outcome> {
        let view = self.view(copier);
        let outcome = copier.back_up(&view, &mut |_| true)?.expect("the backup is never canceled");
        if !copier.has_base() {
            copier.copy_base(&view, &mut |_| true)?;
        }
        Ok(outcome)
    }

    fn copy_snapshots(&mut self, copier: &mut Copier<'_>) -> Result<bool> {
        let view = self.view(copier);
        copier.copy_snapshots(&view, &mut |_| true)
    }
}

/// A target that counts written bytes and can fail randomly before or after a change.
#[derive(Default)]
struct Store {
    memory: Memory,
    piece_bytes: AtomicU64,
    rng: Mutex<Option<SmallRng>>,
    /// Whether the next listing returns a manifest that has already been replaced.
    has_stale_listing: AtomicBool,
}

impl Store {
    fn change(&self, change: impl FnOnce() -> Result<()>) -> Result<()> {
        let fails = || self.rng.lock().as_mut().is_some_and(|rng| rng.random_ratio(1, 16));
        ensure!(!fails(), "injected failure: store unavailable");
        change()?;
        ensure!(!fails(), "injected failure: response lost");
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

    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        if self.has_stale_listing.swap(false, Ordering::Relaxed) {
            Ok(vec![("backups/00000000000000000001.toml".to_string(), 1)])
        } else {
            self.memory.list(directory)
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

/// Returns the files of the newest backup as a restore would read them.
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
fn small_appends_leave_one_manifest_and_few_pieces() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copier = copier(&store, 1, 3600);
    for _ in 0..200 {
        node.append(&segment(1), 100);
        node.back_up(&mut copier).unwrap();
    }

    store.has_stale_listing.store(true, Ordering::Relaxed);
    let archive = Archive::open(&store).unwrap();
    assert_eq!(archive.backups().len(), 1);
    assert!(archive.referenced_pieces().len() <= 10 && newest(&store) == node.files);

    let written = store.piece_bytes.load(Ordering::Relaxed);
    assert!(
        written < 10 * 20_000,
        "write amplification must stay below 10x, but {written} bytes were written"
    );
}

#[test]
fn large_appends_are_uploaded_once_across_restarts() {
    let store = Store::default();
    let mut node = Node::default();
    for _restart in 0..2 {
        let mut copier = copier(&store, 1, 3600);
        for _ in 0..2 {
            node.append(&segment(1), 1 << 20);
            node.back_up(&mut copier).unwrap();
        }
    }

    assert_eq!(store.piece_bytes.load(Ordering::Relaxed), 4 << 20);
    assert_eq!(Archive::open(&store).unwrap().chains().len(), 1);
}

#[test]
fn interrupted_first_backup_resumes() {
    let store = Store::default();
    let mut node = Node::default();
    node.append(&snapshot(1), PIECE_BYTES as usize + 10);
    node.append(&segment(1), 10);

    let mut first = copier(&store, 1, 0);
    let view = node.view(&first);
    assert_eq!(first.back_up(&view, &mut |_| false).unwrap(), None);
    first.copy_snapshots(&view, &mut |_| false).unwrap();
    assert!(newest(&store).is_empty());

    node.back_up(&mut copier(&store, 1, 0)).unwrap();
    assert_eq!(store.piece_bytes.load(Ordering::Relaxed), PIECE_BYTES + 20);
    assert!(newest(&store) == node.files);
}

#[test]
fn old_snapshot_is_used_until_new_one_is_copied() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copier = copier(&store, 1, 3600);
    for name in [segment(1), segment(2), snapshot(1)] {
        node.append(&name, 10);
    }

    node.back_up(&mut copier).unwrap();
    node.files.retain(|name, _| *name == segment(2));
    for name in [segment(2), snapshot(2)] {
        node.append(&name, 10);
    }

    assert!(!node.back_up(&mut copier).unwrap().is_caught_up);

    let files = newest(&store);
    assert!(files.keys().eq(&[snapshot(1), segment(1), segment(2)]), "{:?}", files.keys());
    assert_eq!(files[&segment(2)].len(), 20);
    assert!(node.copy_snapshots(&mut copier).unwrap());

    for _ in 0..5 {
        node.append(&segment(2), 100);
        assert!(node.back_up(&mut copier).unwrap().is_caught_up);
    }

    assert_eq!(newest(&store), node.files);

    let archive = Archive::open(&store).unwrap();
    assert_eq!(
        (archive.backups().len(), archive.chains().len()),
        (2, 1),
        "a manifest must still reference the old files"
    );
}

#[test]
fn lost_piece_is_detected_and_repaired() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copier = copier(&store, 1, 3600);
    node.append(&segment(1), 10);
    node.back_up(&mut copier).unwrap();

    let (name, _) = store.list("pieces").unwrap().remove(0);
    store.delete(&name).unwrap();
    let mut pruner = Pruner::new(Archive::open(&store).unwrap(), 0);
    assert_eq!(pruner.scan(&|| 0).unwrap(), std::slice::from_ref(&name));
    assert!(copier.repair(&node.view(&copier), &name).unwrap());
    assert_eq!(newest(&store), node.files);
}

#[test]
fn other_database_is_rejected_and_restored_copy_waits() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copy = Node::default();
    node.append(&segment(1), 10);
    copy.append(&segment(1), 5);
    node.back_up(&mut copier(&store, 1, 0)).unwrap();

    let archive = Archive::open(&store).unwrap();
    let copier = copier(&store, 1, 0);
    let check_writer = |offer: &Offer| ensure_sole_writer(&archive, offer, 1, Some(Duration::from_secs(30)));
    let original = node.view(&copier).1;
    check_writer(&original).unwrap();

    let error = check_writer(&Offer { cluster_start_ms: 2, ..original }).unwrap_err().to_string();
    assert!(error.contains("backups of another database"), "{error}");

    let error = check_writer(&copy.view(&copier).1).unwrap_err().to_string();
    assert!(error.contains("another node has backed up"), "{error}");

    ensure_sole_writer(&archive, &copy.view(&copier).1, 2, None).expect("an elected leader does not wait");
    copy.now_us += 30 * SECOND_US;
    check_writer(&copy.view(&copier).1).unwrap();
}

/// Two nodes with identically named files alternate as the leader while the target fails at random.
#[test]
fn random_failures_leave_complete_backups_and_no_orphans() {
    for seed in 0..5 {
        let store = Store::default();
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut nodes = [Node::default(), Node::default()];
        let mut now_us = 0;
        *store.rng.lock() = Some(SmallRng::seed_from_u64(!seed));

        for leader_epoch in 0..4 {
            let member = rng.random_range(0..2);
            let node = &mut nodes[member];
            let mut copier = copier(&store, member as u64, 10);
            let mut pruner = Pruner::new(Archive::open(&store).unwrap(), 2 * SECOND_US);
            let mut caught_up_us = 0;

            node.now_us = now_us;
            for step in 0..30 {
                let is_quiescent = leader_epoch == 3 && step >= 12;
                if is_quiescent {
                    *store.rng.lock() = None;
                } else {
                    grow(node, &mut rng);
                }

                if let Ok(outcome) = node.back_up(&mut copier) {
                    caught_up_us = if outcome.is_caught_up { outcome.taken_us } else { caught_up_us };
                    let files = newest(&store);
                    let is_due = |name: &String| outcome.is_caught_up || name.ends_with(".log");
                    assert!(node.files.iter().all(|(name, file)| !is_due(name) || files[name] == *file));

                    let log: Vec<_> = files
                        .keys()
                        .filter_map(|name| tollgate_cluster::log::segment_of_file(name))
                        .collect();
                    assert!(log.windows(2).all(|pair| pair[1] == pair[0] + 1), "seed {seed}: {log:?}");

                    if is_quiescent || rng.random_ratio(1, 3) {
                        let _ = node.copy_snapshots(&mut copier);
                    }
                }

                now_us = node.now_us;
                assert_eq!(pruner.scan(&|| now_us).unwrap(), Vec::<String>::new());

                let _ = pruner.prune(caught_up_us, &|| true);
                let listed = Archive::open(&store).unwrap().referenced_pieces();
                assert!(listed.iter().all(|name| store.get(name).is_ok()), "seed {seed}, step {step}");
            }
        }

        let archive = Archive::open(&store).unwrap();
        assert_eq!(archive.referenced_pieces().len(), store.list("pieces").unwrap().len(), "seed {seed}");
        assert_eq!(archive.backups().len(), 1, "seed {seed}");
    }
}

/// Appends to the log. Occasionally starts a new segment or replaces older files with a snapshot.
fn grow(node: &mut Node, rng: &mut SmallRng) {
    let last = node.files.keys().filter_map(|name| tollgate_cluster::log::segment_of_file(name)).max();
    let number = last.unwrap_or(1) + u64::from(rng.random_ratio(1, 4));
    node.append(&segment(number), rng.random_range(1..200));
    if rng.random_ratio(1, 5) && !node.files.contains_key(&snapshot(number)) {
        node.files.retain(|name, _| *name == segment(number) || *name == segment(number - 1));
        node.append(&snapshot(number), 50);
    }
}

#[test]
fn corrupt_data_file_is_reported_instead_of_uploaded() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copier = copier(&store, 1, 60);
    let name = tollgate_disk::data_file_name(0, 1);
    node.append(&segment(1), 10);
    node.back_up(&mut copier).unwrap();

    node.checksums.insert(name.clone(), crc32c::crc32c(b"good"));
    node.files.insert(name.clone(), b"gold".to_vec());
    assert!(node.copy_snapshots(&mut copier).unwrap_err().to_string().contains("is corrupt"));
    assert!(!node.back_up(&mut copier).unwrap().is_caught_up);

    node.files.insert(name, b"good".to_vec());
    assert!(node.copy_snapshots(&mut copier).unwrap());

    node.back_up(&mut copier).unwrap();
    assert_eq!(newest(&store), node.files);
}

#[test]
fn restarted_node_uploads_its_log_before_new_snapshots() {
    let store = Store::default();
    let mut node = Node::default();
    node.append(&segment(1), 10);
    node.back_up(&mut copier(&store, 1, 3600)).unwrap();

    node.append(&snapshot(1), 1000);
    node.append(&segment(1), 10);
    node.back_up(&mut copier(&store, 1, 3600)).unwrap();
    assert_eq!(store.piece_bytes.load(Ordering::Relaxed), 20);
}

#[test]
fn new_leader_uploads_only_new_entries_and_later_drops_inherited_files() {
    let store = Store::default();
    let [mut old, mut new] = [0, 10 * SECOND_US].map(|now_us| {
        let mut node = Node { now_us, successor: Some((2, 990)), ..Node::default() };
        for name in [segment(1), segment(2), snapshot(1)] {
            node.append(&name, 1000);
        }
        node
    });
    old.back_up(&mut copier(&store, 1, 3600)).unwrap();

    let inherited = || Archive::open(&store).unwrap().backups().last().unwrap().inherited.len();
    new.back_up(&mut copier(&store, 2, 3600)).unwrap();
    assert_eq!((store.piece_bytes.load(Ordering::Relaxed), inherited()), (3010, 3));

    // The splice survives a restart.
    let mut copier = copier(&store, 2, 3600);
    new.append(&segment(3), 5);
    new.back_up(&mut copier).unwrap();
    assert!(new.copy_snapshots(&mut copier).unwrap());
    assert!(new.back_up(&mut copier).unwrap().is_caught_up);
    assert_eq!((store.piece_bytes.load(Ordering::Relaxed), inherited()), (4015, 3));

    new.files.retain(|name, _| [segment(3), snapshot(1)].contains(name));
    let taken_us = new.back_up(&mut copier).unwrap().taken_us;
    assert!(inherited() == 0 && newest(&store) == new.files);

    let archive = Archive::open(&store).unwrap();
    let segments = archive.choose(Some(taken_us)).unwrap().segments;
    assert!(segments.iter().filter_map(|file| file.segment()).eq([1, 2, 2, 3]));
    assert_eq!(archive.chains().len(), 1);
}

#[test]
fn rewritten_snapshot_does_not_delay_the_log() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copier = copier(&store, 1, 3600);
    node.append(&segment(1), 10);
    node.files.insert(snapshot(1), b"old".to_vec());
    node.back_up(&mut copier).unwrap();

    node.files.insert(snapshot(1), b"new".to_vec());
    node.back_up(&mut copier).unwrap();
    assert_eq!(newest(&store)[&snapshot(1)], b"old");

    assert!(node.copy_snapshots(&mut copier).unwrap());
    node.back_up(&mut copier).unwrap();
    assert_eq!(newest(&store), node.files);
}

#[test]
fn gap_is_reported_and_the_log_is_uploaded_along_with_the_new_base() {
    let store = Store::default();
    let mut node = Node::default();
    let mut copier = copier(&store, 1, 3600);
    node.append(&segment(1), 10);
    let taken_us = node.back_up(&mut copier).unwrap().taken_us;
    assert_eq!(copier.gap_from_us, None);

    node.files.clear();
    node.append(&segment(3), 10);
    node.append(&snapshot(1), 4 * PIECE_BYTES as usize + 1);
    let mut frozen = Node { files: node.files.clone(), now_us: node.now_us, ..Node::default() };
    let base = frozen.view(&copier);
    copier.back_up(&base, &mut |_| true).unwrap();
    copier.copy_base(&base, &mut |_| false).unwrap();
    assert_eq!(copier.gap_from_us.take(), Some(taken_us));

    // The node replaces every file of the base.
    for number in 4..7 {
        node.files.retain(|name, _| *name == segment(number - 1));
        node.append(&segment(number), 10);
        node.append(&snapshot(number), 10);
        let view = node.view(&copier);
        copier.back_up(&view, &mut |_| true).unwrap();
        assert!(copier.is_copying_base() && newest(&store).keys().eq(&[segment(1)]));
    }

    copier.copy_base(&base, &mut |_| true).unwrap();
    node.back_up(&mut copier).unwrap();
    assert!(newest(&store).into_keys().eq([snapshot(1)].into_iter().chain((3..7).map(segment))));
    assert_eq!(copier.gap_from_us, None);
}
