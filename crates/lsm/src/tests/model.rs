//! Correctness under random operations, concurrency and faults.

use super::*;
use crate::{is_corruption, verify};
use rand::seq::IteratorRandom;
use tollgate_storage::tier::{Direction, time_of_key};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

const ENTITIES: u32 = 60;

fn check(tree: &Tree, model: &Model, now: i64, rng: &mut SmallRng) {
    assert!(read(tree, &Scan::ALL).unwrap().iter().map(|(key, value)| (key, value)).eq(model));

    for direction in [Direction::Forward, Direction::Backward].repeat(3) {
        let entity = rng.random_range(0..ENTITIES);
        let last_entity = entity + [0, 7][rng.random_range(0..2)];
        let from = key(entity, rng.random_range(-9..now / 2));
        let to = key(last_entity, rng.random_range(now / 2..now));
        let times =
            if rng.random() { ALL_TIMES } else { rng.random_range(0..now)..=rng.random_range(0..2 * now) };
        let prefix = (entity == last_entity).then_some(&from[..4]);

        let mut found =
            read(tree, &Scan { from: &from, to: Some(&to), prefix, times: times.clone(), direction })
                .unwrap();
        if direction == Direction::Backward {
            found.reverse();
        }
        let expected = model.range(from..to).filter(|(key, _)| times.contains(&time_of_key(key)));
        assert!(found.iter().map(|(key, value)| (key, value)).eq(expected));
        assert!(found.iter().all(|(key, _)| tree.may_contain(&key[..4], &times)));
    }
}

fn write_randomly(fixture: &mut Fixture, model: &mut Model, now: i64) {
    let rng = &mut fixture.rng;
    let cutoff = if rng.random_bool(0.15) { rng.random_range(-now..now) } else { NO_CUTOFF };
    let count = [0, 3, 40, 300][rng.random_range(0..4)];
    let changed = count / rng.random_range(1..20);
    let mut keys: Vec<_> = model.keys().sample(rng, changed).into_iter().cloned().collect();
    for _ in 0..count {
        let time = match rng.random_range(0..20) {
            0 => [NEVER, i64::MIN, 0, now << 30][rng.random_range(0..4)],
            1 => rng.random_range(0..now),
            _ => now - rng.random_range(0..25),
        };
        keys.push(key(rng.random_range(0..ENTITIES), time));
    }

    model.retain(|key, _| time_of_key(key) >= cutoff);
    let deleted_share = [0.0, 0.05, 0.05, 0.9][rng.random_range(0..4)];
    let mut changes = Changes::new();
    for key in keys {
        let time = time_of_key(&key);
        let value = [&time.to_be_bytes()[..], &[rng.random()], &time.to_le_bytes()].concat();
        let copies = if rng.random_bool(0.01) { 130 } else { rng.random_range(0..4) };
        let value = (!rng.random_bool(deleted_share)).then(|| value.repeat(copies));
        match &value {
            Some(value) => model.insert(key.clone(), value.clone()),
            None => model.remove(&key),
        };
        changes.push((key, value));
    }
    fixture.write(cutoff, &changes);
}

fn run_model(seed: u64) {
    let file_bytes = 512 << (seed % 4);
    let mut fixture =
        Fixture { rng: SmallRng::seed_from_u64(seed), ..Fixture::new(Sizes { file_bytes, ..Sizes::TINY }) };
    let mut model = Model::new();
    let mut earlier = vec![(fixture.tree.clone(), model.clone()); 3];

    for now in (20..4_000).step_by(20) {
        let slot = fixture.rng.random_range(0..earlier.len());
        let (tree, expected) = if fixture.rng.random_bool(0.3) {
            (&earlier[slot].0, &earlier[slot].1)
        } else {
            (&fixture.tree, &model)
        };

        match fixture.rng.random_range(0..40) {
            0 => fixture.restart(),
            1 => (fixture.tree, model) = earlier[slot].clone(),
            2 => tree.purge(Purge::Expired, &mut |_| Ok(())).unwrap(),
            3 => {
                tree.purge(Purge::All, &mut |_| Ok(())).unwrap();
                let stored: u64 = tree.version().parts().map(|part| part.table.footer.entries).sum();
                assert_eq!(stored, expected.len() as u64);
            }
            4 => {
                fixture.engine.set_filter_capacity(fixture.rng.random_range(0..4_000));
                fixture.engine.balance_filters();
            }
            5..7 => fixture.compact(),
            7..12 => earlier[slot] = (fixture.tree.clone(), model.clone()),
            12..24 => {
                for _ in 0..fixture.rng.random_range(1..12) {
                    let space = Space { merge_bytes: fixture.rng.random_range(0..4 * file_bytes), ..AMPLE };
                    tree.compact(space, &mut |_| Ok(())).unwrap();
                }
            }
            _ => write_randomly(&mut fixture, &mut model, now),
        }

        check(&fixture.tree, &model, now, &mut fixture.rng);
        check(&earlier[slot].0, &earlier[slot].1, now, &mut fixture.rng);
    }
}

#[test]
fn trees_match_their_model() {
    (0..2).for_each(run_model);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn trees_match_their_model_with_many_seeds() {
    (2..50).for_each(run_model);
}

#[test]
fn writes_and_checkpoints_run_concurrently_with_compaction() {
    let mut fixture = Fixture::new(Sizes::TINY);
    let mut model = Model::new();
    for now in (20..1_000).step_by(20) {
        let base = fixture.tree.clone();
        let files = std::thread::scope(|scope| {
            scope.spawn(|| while base.compact(AMPLE, &mut |_| Ok(())).unwrap() {});
            write_randomly(&mut fixture, &mut model, now);
            fixture.checkpoint()
        });

        check(&fixture.tree, &model, now, &mut fixture.rng);
        let reopened = Tree::downcast(&fixture.engine.open(0, &files).unwrap()[&(3, 1)]);
        check(&reopened, &model, now, &mut fixture.rng);
    }
}

#[test]
fn compaction_and_purge_apply_to_later_writes_only() {
    let mut fixture = Fixture::new(Sizes::DEFAULT);
    let mut trees = Vec::new();
    for time in 0..35 {
        let events = fixture.events([time]);
        fixture.write(NO_CUTOFF, &events);
        trees.push(fixture.tree.clone());
    }
    assert!(fixture.tree.has_backlog());

    assert!(trees[32].compact(AMPLE, &mut |_| Ok(())).unwrap());
    assert_eq!(fixture.tree.files().len(), 4);

    fixture.engine.request_purge(Purge::All);
    trees[32].purge(Purge::All, &mut |_| Ok(())).unwrap();
    assert!(trees[31].needs_purge(Purge::All) && !fixture.tree.needs_purge(Purge::All));
}

#[test]
fn reads_are_exact_at_every_block_and_file_boundary() {
    let mut fixture = Fixture::new(Sizes::TINY);
    fixture.write(NO_CUTOFF, &(0..1_000).map(|entity| (key(2 * entity, 5), Some(vec![7; 30]))).collect());
    for entity in 0..2_002 {
        let found = read_entity(&fixture.tree, entity).unwrap();
        assert_eq!(found.len(), usize::from(entity % 2 == 0 && entity < 2_000));

        let to = key(entity + 1, 5);
        let scan = Scan { from: &key(entity, 5), to: Some(&to), direction: Direction::Backward, ..Scan::ALL };
        assert_eq!(read(&fixture.tree, &scan).unwrap(), found);
    }
}

#[test]
fn failed_writes_and_compactions_leave_no_files() {
    let mut fixture = Fixture::new(Sizes { window_bytes_min: 64 << 10, ..Sizes::DEFAULT });
    let events = fixture.events(0..10_000);
    fixture.write(NO_CUTOFF, &events);
    fixture.write(1, &Changes::new());
    let before = fixture.disk_bytes();

    let mut fail = |bytes| if bytes == 0 { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
    fixture.tree.write(NO_CUTOFF, &batch(&events), &mut fail).unwrap_err();
    fixture.tree.compact(AMPLE, &mut fail).unwrap_err();
    assert_eq!(fixture.tree.purge(Purge::All, &mut fail).unwrap_err().kind(), io::ErrorKind::StorageFull);

    assert_eq!(fixture.disk_bytes(), before);
    assert_eq!(read(&fixture.tree, &Scan::ALL).unwrap().len(), 9_999);
}

#[test]
fn every_corrupt_byte_is_detected_and_reported() {
    let mut fixture = Fixture::new(Sizes::TINY);
    fixture.write(NO_CUTOFF, &(0..20).map(|time| (key(1, time), Some(vec![7; 9]))).collect());
    let list = fixture.checkpoint();
    let files = fixture.engine.files.clone();
    let table = fixture.tree.version().runs[0].parts[0].table.clone();
    let filter = table.footer.filter_offset..table.footer.filter_offset + crate::filter::LINE_BYTES as u64;
    let mut is_readable =
        || fixture.open(&list).is_ok() && read_entity(&fixture.tree, 1).is_ok_and(|found| found.len() == 20);

    for &entry in &list {
        let path = files.path(0, entry.id);
        let file = files.disk.open(&path).unwrap();
        for (byte, offset) in files.disk.read(&path).unwrap().into_iter().zip(0..) {
            file.write_at(offset, &[byte ^ 1]).unwrap();
            assert!(is_corruption(&verify(&*files.disk, &path, entry).unwrap_err()));
            assert_eq!(
                is_readable(),
                entry == table.file.entry && filter.contains(&offset),
                "offset {offset}"
            );
            assert_eq!(files.take_corrupt(), [(0, entry)]);
            file.write_at(offset, &[byte]).unwrap();
        }
    }
    assert!(is_readable());
}

#[test]
fn missing_file_fails_only_its_reads_and_expires() {
    let mut fixture = Fixture::new(Sizes::TINY);
    for (entity, time) in [(1, 10), (2, 20)] {
        fixture.write(NO_CUTOFF, &Changes::from([(key(entity, time), Some(vec![7]))]));
    }
    let list = fixture.checkpoint();
    let lost = fixture.tree.files()[0];
    fixture.disk.files.lock().remove(&fixture.engine.files.path(0, lost.id));

    fixture.open(&list).unwrap();
    assert!(fixture.tree.has_corrupt_file());
    read_entity(&fixture.tree, 1).unwrap_err();
    assert_eq!(read_entity(&fixture.tree, 2).unwrap().len(), 1);

    fixture.write(11, &Changes::new());
    assert_eq!(read(&fixture.tree, &Scan::ALL).unwrap().len(), 1);
}

#[test]
fn compaction_avoids_a_corrupt_file_until_it_is_restored() {
    let mut fixture = Fixture::new(Sizes::TINY);
    fixture.add(0..10);
    let entry = fixture.tree.files()[0];
    let file = fixture.disk.files.lock()[&fixture.engine.files.path(0, entry.id)].clone();
    file.bytes.lock()[5] ^= 1;
    read(&fixture.tree, &Scan::ALL).unwrap_err();

    for start in (10..1_000).step_by(10) {
        fixture.add(start..start + 10);
    }
    assert!(!fixture.tree.has_backlog());

    file.bytes.lock()[5] ^= 1;
    fixture.engine.set_corrupt(0, entry, false);
    fixture.compact();
    assert!(!fixture.tree.files().contains(&entry));
    assert_eq!(read(&fixture.tree, &Scan::ALL).unwrap().len(), 1_000);
}

#[test]
fn lack_of_descriptors_is_not_corruption() {
    let mut fixture = Fixture::new(Sizes::TINY);
    fixture.add(0..10);
    fixture.engine.descriptors.clear();
    fixture.disk.lacks_descriptors.store(true, Relaxed);
    let mut cursor = fixture.tree.scan(&Scan::ALL);
    cursor.next().unwrap_err();

    fixture.disk.lacks_descriptors.store(false, Relaxed);
    assert!(cursor.next().is_err(), "a failed cursor must not skip entries");
    assert_eq!(fixture.engine.files.take_corrupt(), []);
    assert_eq!(read(&fixture.tree, &Scan::ALL).unwrap().len(), 10);
}
