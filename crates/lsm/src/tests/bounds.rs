//! Bounds on reads, writes, disk space and memory.

use super::*;

const SMALL: Sizes = Sizes { block_bytes: 1 << 10, file_bytes: 64 << 10, window_bytes_min: 8 << 10 };

/// The worst values in the second half of a workload, and its write amplification.
#[derive(Debug, Default)]
struct Costs {
    runs: usize,
    files_per_flush: usize,
    expired_share: f64,
    amplification: f64,
}

/// Writes 400 batches. `key_at` receives the current time, which advances by 1 for each entry.
fn measure(ttl: i64, key_at: impl Fn(i64, &mut SmallRng) -> Vec<u8>) -> (Fixture, Costs) {
    let mut fixture = Fixture::new(SMALL);
    let mut costs = Costs::default();
    let files = fixture.engine.files.clone();

    for now in (0..40_000).step_by(100) {
        if now == 20_000 {
            costs = Costs::default();
            files.counters.flushed_bytes.store(0, Relaxed);
            files.counters.compacted_bytes.store(0, Relaxed);
        }

        let changes =
            (now..now + 100).map(|time| (key_at(time, &mut fixture.rng), Some(vec![1; 24]))).collect();
        let first_id = files.new_id();
        fixture.write(now - ttl, &changes);
        costs.files_per_flush = costs.files_per_flush.max((files.new_id() - first_id - 1) as usize);
        fixture.compact();

        let version = fixture.tree.version();
        let size: crate::run::Size = version.runs.iter().map(|run| run.size).sum();
        costs.runs = costs.runs.max(version.runs.len());
        costs.expired_share = costs.expired_share.max(size.expired_bytes as f64 / size.bytes as f64);
    }

    let counters = &files.counters;
    costs.amplification =
        1.0 + counters.compacted_bytes.load(Relaxed) as f64 / counters.flushed_bytes.load(Relaxed) as f64;
    assert!(costs.expired_share <= 1.0 / 16.0 && costs.files_per_flush <= 5, "{costs:?}");
    assert!(fixture.tree.files().iter().all(|file| file.bytes < SMALL.file_bytes / 4 * 5));
    (fixture, costs)
}

/// Returns the share of the tree that a scan of ten time units reads.
fn share_read(fixture: &Fixture, time: i64) -> f64 {
    fixture.engine.blocks.clear();
    fixture.read_bytes();
    read(&fixture.tree, &Scan { times: time..=time + 9, ..Scan::ALL }).unwrap();
    fixture.read_bytes() as f64 / fixture.tree_bytes() as f64
}

#[track_caller]
fn assert_prunes(fixture: &Fixture, share_max: f64) {
    for time in (0..40_000).step_by(1_500) {
        let share = share_read(fixture, time);
        assert!(share < share_max, "{share} at {time}");
    }
}

#[test]
fn ordered_events_are_rewritten_rarely() {
    for (ttl, amplification_max) in [(10_000, 2.2), (NEVER, 4.5)] {
        let (fixture, costs) = measure(ttl, |now, rng| key(rng.random(), now));
        assert!(costs.runs <= 36 && costs.amplification < amplification_max, "{costs:?}");
        assert_prunes(&fixture, 0.11);
        assert!(share_read(&fixture, 39_990) < 0.02);
    }
}

#[test]
fn late_entries_and_outliers_do_not_defeat_pruning() {
    for ttl in [15_000, NEVER] {
        let (fixture, costs) = measure(ttl, |now, rng| {
            let time = match rng.random_range(0..100) {
                0 => NEVER,
                1 => rng.random_range(1 << 40..1 << 50),
                2..7 => now - rng.random_range(0..=now.min(ttl)),
                _ => now - rng.random_range(0..20),
            };
            key(rng.random(), time)
        });
        assert!(costs.runs <= 85 && costs.amplification < 5.0, "{costs:?}");
        assert_prunes(&fixture, 0.12);
    }
}

#[test]
fn backfill_in_key_order_is_divided_by_time() {
    let (fixture, costs) = measure(NEVER, |now, rng| key(now as u32, rng.random_range(0..40_000)));
    assert!(costs.runs <= 60 && costs.amplification < 7.5, "{costs:?}");
    assert_prunes(&fixture, 0.17);
}

#[test]
fn overwritten_entries_without_times_are_reclaimed() {
    let (fixture, costs) = measure(NEVER, |_, rng| key(rng.random_range(0..5_000), NEVER));
    assert!(costs.runs <= 10 && costs.amplification < 6.0, "{costs:?}");
    assert!(fixture.tree.version().parts().map(|part| part.table.footer.entries).sum::<u64>() < 7_500);
}

#[test]
fn recent_entry_stays_apart_from_old_ones() {
    let mut fixture = Fixture::new(SMALL);
    let events = fixture.events((0..10_000).chain([200_000]));
    fixture.write(NO_CUTOFF, &events);
    assert!(share_read(&fixture, 200_000) < 0.002);

    fixture.compact();
    fixture.restart();
    assert!(share_read(&fixture, 200_000) < 0.002);
}

#[test]
fn expiry_frees_space_without_reading_or_writing() {
    let mut fixture = Fixture::new(SMALL);
    fixture.add(0..10_000);
    let before = fixture.disk_bytes();
    fixture.read_bytes();

    fixture.tree = fixture.tree.write(5_100, &Batch::default(), &mut |_| unreachable!()).unwrap();
    assert_eq!(fixture.read_bytes(), 0);
    assert!(fixture.disk_bytes() < before / 16 * 9);

    fixture.tree.purge(Purge::Expired, &mut |_| Ok(())).unwrap();
    assert!(fixture.tree.version().parts().all(|part| part.table.footer.times.first >= 5_100));
}

#[test]
fn mass_deletion_is_reclaimed_on_a_nearly_full_disk() {
    let mut fixture = Fixture::new(SMALL);
    let deletions = fixture.add(0..5_000).into_iter().map(|(key, _)| (key, None)).collect();
    fixture.write(NO_CUTOFF, &deletions);
    while fixture.tree.compact(Space { merge_bytes: 0, reclaim_bytes: 16 << 10 }, &mut |_| Ok(())).unwrap() {}
    assert_eq!(fixture.disk_bytes(), 0);
}

#[test]
fn large_merge_needs_little_extra_space() {
    let mut fixture = Fixture::new(Sizes::TINY);
    let events = fixture.events([NEVER; 5_000]);
    fixture.write(NO_CUTOFF, &events);
    let before = fixture.disk_bytes();

    let mut steps = 0;
    while fixture.tree.compact(AMPLE, &mut |_| Ok(())).unwrap() {
        assert!(fixture.disk_bytes() < before + 2 * Sizes::TINY.file_bytes);
        steps += 1;
    }
    assert!(steps > 20);
}

#[test]
fn reader_retains_only_its_own_files() {
    let mut fixture = Fixture::new(SMALL);
    fixture.add(0..50);
    let reader = fixture.tree.clone();
    let retained = fixture.tree_bytes();
    for start in (100..4_000).step_by(100) {
        fixture.add(start..start + 100);
    }
    assert_eq!(fixture.disk_bytes(), fixture.tree_bytes() + retained);

    drop(reader);
    assert_eq!(fixture.disk_bytes(), fixture.tree_bytes());
}

#[test]
fn purge_rewrites_only_affected_files_and_leaves_no_trace() {
    // The blocks are too small to be compressed, and the erased key is the last of its file.
    let mut fixture = Fixture::new(Sizes::TINY);
    let erased = key(0xffff_fedc, 1_234);
    fixture.write(NO_CUTOFF, &vec![(erased.clone(), Some(Vec::new()))]);
    fixture.add(0..5_000);
    fixture.add((0..5_000).step_by(200));
    fixture.write(NO_CUTOFF, &vec![(erased.clone(), None)]);

    let has_key = |file: &Arc<TestFile>| file.bytes.lock().windows(4).any(|bytes| *bytes == erased[..4]);
    assert!(fixture.disk.files.lock().values().any(has_key));
    let before = fixture.tree.files();

    fixture.tree.purge(Purge::All, &mut |_| Ok(())).unwrap();
    fixture.checkpoint();
    assert!(fixture.tree.files().iter().filter(|file| !before.contains(file)).count() <= 1);
    assert!(!fixture.disk.files.lock().values().any(has_key));
}

#[test]
fn filters_exclude_new_prefixes_within_their_memory_limit() {
    let mut fixture = Fixture::new(SMALL);
    fixture.add(0..20_000);
    let absent: Vec<u32> = (0..2_000).map(|_| fixture.rng.random::<u32>() | 1).collect();
    let positives =
        || absent.iter().filter(|id| fixture.tree.may_contain(&id.to_be_bytes(), &ALL_TIMES)).count();
    read(&fixture.tree, &Scan::ALL).unwrap();
    assert!(positives() < 50, "{}", positives());

    let needed = fixture.engine.filter_bytes();
    fixture.engine.set_filter_capacity(needed / 2);
    fixture.engine.balance_filters();
    fixture.read_bytes();
    assert!(absent.iter().all(|&id| read_entity(&fixture.tree, id).unwrap().is_empty()));
    assert!(fixture.read_bytes() < 2_000 * 1_024 && fixture.engine.filter_bytes() <= needed / 2);

    fixture.engine.set_filter_capacity(2 * needed);
    fixture.engine.balance_filters();
    assert!(positives() < 50);

    drop(fixture.tree);
    assert_eq!(fixture.engine.filter_bytes(), 0);
}

#[test]
fn unused_filters_leave_memory_once_others_are_in_use() {
    let mut fixture = Fixture::new(Sizes::DEFAULT);
    for time in [0, 1_000_000] {
        fixture.write(NO_CUTOFF, &(0..2_000).map(|entity| (key(entity, time), Some(vec![1]))).collect());
    }
    fixture.engine.balance_filters();
    let all_bytes = fixture.engine.filter_bytes();
    assert!(all_bytes > 0);

    assert!((0..2_000_u32).all(|entity| fixture.tree.may_contain(&entity.to_be_bytes(), &(1..=i64::MAX))));
    for _ in 0..50 {
        fixture.engine.balance_filters();
        assert_eq!(fixture.engine.filter_bytes(), all_bytes / 2);
    }
}

#[test]
fn neighboring_lookups_read_each_block_once() {
    let mut fixture = Fixture::new(Sizes::DEFAULT);
    fixture.write(NO_CUTOFF, &(0..2_000).map(|entity| (key(entity, 0), Some(vec![1; 20]))).collect());
    fixture.read_bytes();
    assert!((0..2_000).all(|entity| read_entity(&fixture.tree, entity).unwrap().len() == 1));
    assert!(fixture.read_bytes() < fixture.tree_bytes());
}
