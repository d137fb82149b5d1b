//! Tests of trees on real files, against a map.

use crate::*;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::{collections::BTreeMap, fs, path::Path, sync::atomic::Ordering::Relaxed};
use tollgate_disk::RealDisk;
use tollgate_storage::tier::Direction;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Batch = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

fn open(directory: &Path, check: fn() -> io::Result<()>) -> (Arc<DataFiles>, LsmEngine, Arc<dyn Tree>) {
    let files = DataFiles::new(Arc::new(RealDisk), directory.into(), 1);
    let engine = LsmEngine::new(files.clone(), 8 << 20, check);
    let tree = engine.open(0, &[]).unwrap();
    (files, engine, tree)
}

fn key(number: u32) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// Returns entries with incompressible values.
fn puts(numbers: impl Iterator<Item = u32>, rng: &mut SmallRng) -> Batch {
    numbers.map(|number| (key(number), Some(rng.random::<[u8; 32]>().to_vec()))).collect()
}

fn write(tree: &dyn Tree, batch: &Batch) {
    tree.write(&mut |put| batch.iter().try_for_each(|(key, value)| put(key, value.as_deref()))).unwrap();
}

fn read(
    tree: &dyn DiskView,
    from: u32,
    to: u32,
    direction: Direction,
) -> Result<Vec<[Vec<u8>; 2]>, DiskError> {
    let mut cursor = tree.range(&key(from), &key(to), direction);
    let mut entries = Vec::new();
    while let Some((key, value)) = cursor.next()? {
        entries.push([key.to_vec(), value.to_vec()]);
    }

    Ok(entries)
}

fn check(tree: &dyn DiskView, model: &Model, from: u32, to: u32) {
    let mut expected: Vec<_> =
        model.range(key(from)..key(to)).map(|(key, value)| [key.clone(), value.clone()]).collect();
    assert_eq!(read(tree, from, to, Direction::Forward).unwrap(), expected);

    expected.reverse();
    assert_eq!(read(tree, from, to, Direction::Backward).unwrap(), expected);
    assert_eq!(tree.get(&key(from)).unwrap().as_ref(), model.get(&key(from)));
    assert!(tree.may_contain(&key(from)) || !model.contains_key(&key(from)));
}

#[test]
fn views_and_checkpoints_match_their_model_during_compaction() {
    let directory = tempfile::tempdir().unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let (files, engine, mut tree) = open(directory.path(), || Ok(()));
    let mut model = Model::new();
    let mut versions = Vec::new();

    for round in 0..40 {
        let put = rng.random_range(0..10_000);
        let deleted = rng.random_range(0..10_000);
        let mut batch = puts((put..put + 2_000).step_by(1 + round % 3), &mut rng);
        batch.extend((deleted..deleted + 400).map(|number| (key(number), (number % 9 == 0).then(Vec::new))));

        let list = std::thread::scope(|scope| {
            scope.spawn(|| while tree.compact().unwrap() {});
            write(&*tree, &batch);
            tree.checkpoint().unwrap()
        });

        for (key, value) in batch {
            match value {
                Some(value) => model.insert(key, value),
                None => model.remove(&key),
            };
        }

        if round == 20 {
            tree = engine.open(0, &list).unwrap();
        } else if round % 9 == 7 {
            versions.push((tree.view().unwrap(), list, model.clone()));
        }
    }

    assert!(files.counters.compacted_bytes.load(Relaxed) > 0);
    assert!(!tree.purge().unwrap(), "earlier views delay a purge");

    for (view, list, model) in versions {
        check(&*engine.open(0, &list).unwrap().view().unwrap(), &model, 0, u32::MAX);
        for from in (0..12_000).step_by(50) {
            check(&*view, &model, from, from + 50);
        }
    }

    let view = tree.view().unwrap();
    assert!(tree.purge().unwrap());

    check(&*view, &model, 0, u32::MAX);
    assert_eq!(engine.working_files(), tree.paths()[..1], "the latest view retains no replaced table");
}

#[test]
fn reads_are_exact_at_every_block_and_filter_boundary() {
    let directory = tempfile::tempdir().unwrap();
    let (_, _, tree) = open(directory.path(), || Ok(()));
    let model: Model = (0..6_000).map(|number| (key(2 * number), key(number).repeat(100))).collect();
    write(&*tree, &model.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect());

    let view = tree.view().unwrap();
    for from in 0..12_002 {
        check(&*view, &model, from, from + 3);
    }

    assert!((0..6_000).filter(|number| view.may_contain(&key(2 * number + 1))).count() < 100);
}

#[test]
fn mass_deletion_is_compacted_away() {
    let directory = tempfile::tempdir().unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let (_, engine, tree) = open(directory.path(), || Ok(()));
    write(&*tree, &puts(0..100, &mut rng));
    write(&*tree, &(0..100).map(|number| (key(number), None)).collect());
    while tree.compact().unwrap() {}
    assert_eq!((tree.size().bytes, engine.working_files()), (0, Vec::new()));
}

#[test]
fn failed_writes_and_compactions_leave_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let (_, engine, tree) = open(directory.path(), || Err(io::ErrorKind::StorageFull.into()));
    write(&*tree, &puts(0..10_000, &mut rng));
    write(&*tree, &Batch::new());
    tree.write(&mut |put| put(&key(1), None).and(Err(DiskError("aborted".into())))).unwrap_err();
    assert_eq!(tree.purge().unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(engine.working_files().len(), 1);
    assert_eq!(read(&*tree.view().unwrap(), 0, u32::MAX, Direction::Forward).unwrap().len(), 10_000);
}

#[test]
fn writer_compacts_if_nobody_else_does() {
    let directory = tempfile::tempdir().unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let (_, _, tree) = open(directory.path(), || Ok(()));
    for _ in 0..35 {
        write(&*tree, &puts(0..2, &mut rng));
    }

    assert_eq!(tree.size().files, 4);
}

#[test]
fn corrupt_data_file_never_yields_wrong_entries() {
    let directory = tempfile::tempdir().unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    let (files, engine, tree) = open(directory.path(), || Ok(()));
    write(&*tree, &puts(0..10, &mut rng));

    let list = tree.checkpoint().unwrap();
    let answers = || {
        let view = engine.open(0, &list).ok()?.view().unwrap();
        Some((view.get(&key(3)).ok()?, read(&*view, 0, 99, Direction::Backward).ok()?))
    };
    let expected = answers().unwrap();

    for &entry in &list {
        let path = files.path(0, entry.id);
        let file = files.disk.open(&path).unwrap();
        for (byte, offset) in fs::read(&path).unwrap().into_iter().zip(0..).step_by(3) {
            file.write_at(offset, &[byte ^ 1]).unwrap();
            verify(&RealDisk, &path, entry).unwrap_err();
            assert!(answers().is_none_or(|found| found == expected), "offset {offset}");
            file.write_at(offset, &[byte]).unwrap();
        }
    }

    assert_eq!(answers(), Some(expected));
}
