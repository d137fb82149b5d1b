//! Write-ahead log recovery after a power loss at every write, sync and directory operation. Acknowledged
//! batches must survive, in-flight batches must be atomic, and no other data may be recovered.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tollgate_cluster::{
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{
        self, Durability, GroupAppend, LogBatch, LogConfig, LogError, LogStart, Membership, NewSpare,
        OpenedLog,
    },
};
use tollgate_disk::Disk;

const DIRECTORY: &str = "log";

fn config(durability: Durability) -> LogConfig {
    LogConfig { segment_bytes: 2048, durability, spares_max: 2, spares_at_open: 1, ..LogConfig::default() }
}

fn open(disk: &FaultyDisk, durability: Durability) -> Result<OpenedLog, LogError> {
    log::open(Arc::new(disk.clone()), Path::new(DIRECTORY), config(durability))
}

/// The reference model of one group's log.
#[derive(Debug, Clone, Default, PartialEq)]
struct Group {
    start: u64,
    entries: Vec<(u64, u64, Bytes)>,
}

type Model = BTreeMap<u32, Group>;

/// Generates random batches for three groups, with appends, overwrites, compactions and resets.
fn script(seed: u64, rounds: usize) -> Vec<LogBatch> {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut model = Model::new();
    let mut batches = Vec::new();
    for round in 0..rounds {
        let mut batch = LogBatch::default();
        for group in 0..3u32 {
            if random.random_bool(0.5) {
                let part = next_part(&mut random, group, round as u64, model.entry(group).or_default());
                apply(&mut model, &part);
                batch.groups.push(part.0);
            }
        }

        if !batch.is_empty() {
            batches.push(batch);
        }
    }

    batches
}

/// An append and the equivalent change to the model.
struct Part(GroupAppend, Change);

#[derive(Clone)]
struct Change {
    group: u32,
    start: Option<(bool, u64)>,
    entries: Vec<(u64, u64, Bytes)>,
}

fn next_part(random: &mut SmallRng, group: u32, term: u64, current: &Group) -> Part {
    let last = current.entries.last().map_or(current.start, |entry| entry.0);
    let mut start = None;
    let mut first = last + 1;
    match random.random_range(0..10) {
        0 => start = Some((false, random.random_range(current.start..=last))),
        1 => start = Some((true, last + random.random_range(1..5))),
        2 if last > current.start => first = random.random_range(current.start + 1..=last),
        _ => {}
    }

    match start {
        Some((true, index)) => first = index + 1,
        Some((false, index)) => first = first.max(index + 1),
        None => {}
    }

    let blocks: Vec<Bytes> = (0..random.random_range(0..4))
        .map(|_| {
            let mut block = vec![0u8; random.random_range(0..300)];
            random.fill(&mut block[..]);
            Bytes::from(block)
        })
        .collect();

    let entries = (first..).zip(&blocks).map(|(index, data)| (index, term, data.clone())).collect();
    let mut part = GroupAppend::from_blocks(group, term, first, blocks);
    if let Some((reset, index)) = start {
        part = part.with_start(LogStart { reset, index, term, members: Membership::from_voters(&[1, 2, 3]) });
    }

    Part(part, Change { group, start, entries })
}

fn apply(model: &mut Model, part: &Part) {
    let group = model.entry(part.1.group).or_default();
    if let Some((reset, index)) = part.1.start {
        group.entries.retain(|entry| !reset && entry.0 > index);
        group.start = index;
    }
    if let Some(first) = part.1.entries.first() {
        group.entries.retain(|entry| entry.0 < first.0);
    }

    group.entries.extend(part.1.entries.iter().cloned());
}

/// Returns the expected state after each prefix of `batches`.
fn states(batches: &[LogBatch], healthy_disk: &FaultyDisk) -> Vec<Model> {
    // The expected state is the one recovered from a healthy log. `healthy_log_matches_model` checks that
    // against `apply`.
    let mut states = vec![Model::new()];
    let mut opened = open(healthy_disk, Durability::Sync).unwrap();
    for batch in batches {
        opened.writer.append(batch).unwrap();
        states.push(recovered(
            &mut open(&healthy_disk.after_crash(CrashRetention::Durable, 0), Durability::Sync).unwrap(),
        ));
    }

    states
}

fn recovered(opened: &mut OpenedLog) -> Model {
    opened
        .groups()
        .into_iter()
        .map(|group| {
            let recovered = opened.take_group(group);
            let entries =
                recovered.entries().map(|(index, term, data)| (index, term, data.clone())).collect();
            (group, Group { start: recovered.start().map_or(0, |start| start.index), entries })
        })
        .collect()
}

#[test]
fn healthy_log_matches_model() {
    for seed in 0..40 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut model = Model::new();
        let disk = FaultyDisk::new(seed);
        let mut opened = open(&disk, Durability::Sync).unwrap();

        for round in 0..60 {
            let mut batch = LogBatch::default();
            for group in 0..3u32 {
                let part = next_part(&mut random, group, round, model.entry(group).or_default());
                apply(&mut model, &part);
                batch.groups.push(part.0);
            }

            opened.writer.append(&batch).unwrap();
            if random.random_bool(0.1) {
                opened = open(&disk.after_crash(CrashRetention::Durable, 0), Durability::Sync).unwrap();
                assert_eq!(recovered(&mut opened), model, "seed {seed} round {round}");
                opened = open(&disk, Durability::Sync).unwrap();
            }
        }

        let report = log::verify(&disk, Path::new(DIRECTORY)).unwrap().report;
        assert!(report.segments.len() < 60, "old segments were reclaimed");
    }
}

/// Appends until an operation fails. Returns the numbers of durable and of attempted appends.
fn run(disk: &FaultyDisk, batches: &[LogBatch], durability: Durability) -> (usize, usize) {
    let Ok(mut opened) = open(disk, durability) else { return (0, 0) };
    let mut durable = 0;
    for (done, batch) in batches.iter().enumerate() {
        if opened.writer.append(batch).is_err() {
            return (durable, done + 1);
        }

        let preallocator = opened.writer.preallocator(Arc::new(disk.clone()));
        if done % 5 == 2 && preallocator.is_low() && preallocator.begin().and_then(NewSpare::fill).is_err() {
            return (if durability == Durability::Sync { done + 1 } else { durable }, done + 1);
        }

        match durability {
            Durability::Sync => durable = done + 1,
            Durability::Async if done % 4 == 3 => {
                if opened.writer.sync().is_err() {
                    return (durable, done + 1);
                }
                durable = done + 1;
            }
            Durability::Async => {}
        }
    }

    (durable, batches.len())
}

fn check_every_crash(seed: u64, durability: Durability) {
    let batches = script(seed, 24);
    let states = states(&batches, &FaultyDisk::new(seed));
    let whole = FaultyDisk::new(seed);
    run(&whole, &batches, durability);

    for operation in 1..=whole.operations() {
        let disk = FaultyDisk::new(seed ^ operation);
        disk.crash_at(operation);
        let (acknowledged, begun) = run(&disk, &batches, durability);
        for (try_number, retention) in [
            CrashRetention::Durable,
            CrashRetention::Everything,
            CrashRetention::Subset,
            CrashRetention::Subset,
            CrashRetention::Subset,
        ]
        .into_iter()
        .enumerate()
        {
            let case = format!("seed {seed}, crash at operation {operation}, {retention:?} {try_number}");
            let after = disk.after_crash(retention, operation * 31 + try_number as u64);
            let mut opened = open(&after, durability).unwrap_or_else(|error| panic!("{case}: {error}"));
            let found = recovered(&mut opened);
            let count = (acknowledged..=begun)
                .find(|&count| states[count] == found)
                .unwrap_or_else(|| panic!("{case}: not the state of {acknowledged}..={begun} batches"));

            // Appending can resume, and a second crash loses nothing.
            for batch in &batches[count..] {
                opened.writer.append(batch).unwrap_or_else(|error| panic!("{case}: {error}"));
            }

            opened.writer.sync().unwrap();
            let mut again = open(&after.after_crash(CrashRetention::Subset, operation), durability)
                .unwrap_or_else(|error| panic!("{case}, after resuming: {error}"));
            assert_eq!(&recovered(&mut again), states.last().unwrap(), "{case}, after resuming");
        }
    }
}

#[test]
fn acknowledged_batches_survive_crash_at_every_operation() {
    for seed in 0..3 {
        check_every_crash(seed, Durability::Sync);
    }
}

#[test]
fn records_recovered_from_the_page_cache_survive_a_power_loss() {
    let disk = FaultyDisk::new(0);
    let after_power_loss =
        || recovered(&mut open(&disk.after_crash(CrashRetention::Durable, 0), Durability::Sync).unwrap());

    // Each record exceeds the segment size, so it ends its file and recovery has nothing to truncate.
    let mut killed = open(&disk, Durability::Async).unwrap();
    for index in 1..=2 {
        let mut batch = LogBatch::default();
        batch.groups.push(GroupAppend::from_blocks(0, 1, index, vec![Bytes::from(vec![7_u8; 4096])]));
        killed.writer.append(&batch).unwrap();
    }

    assert_eq!(after_power_loss()[&0].entries.len(), 1, "the last record is not synced yet");

    let restarted = recovered(&mut open(&disk, Durability::Sync).unwrap());
    assert_eq!(restarted[&0].entries.len(), 2);
    assert_eq!(after_power_loss(), restarted);
}

#[test]
fn async_durability_preserves_synced_batches() {
    for seed in 0..3 {
        check_every_crash(seed, Durability::Async);
    }
}

#[test]
fn crash_during_recovery_is_harmless() {
    let batches = script(77, 30);
    let disk = FaultyDisk::new(1);
    disk.crash_at(60);

    let (acknowledged, begun) = run(&disk, &batches, Durability::Sync);
    let states = states(&batches, &FaultyDisk::new(2));
    for seed in 0..8 {
        let torn = disk.after_crash(CrashRetention::Subset, seed);
        let counted = torn.after_crash(CrashRetention::Durable, 0);
        open(&counted, Durability::Sync).unwrap();

        let expected =
            recovered(&mut open(&torn.after_crash(CrashRetention::Durable, 0), Durability::Sync).unwrap());
        assert!((acknowledged..=begun).any(|count| states[count] == expected));

        for operation in 1..=counted.operations() {
            let again = torn.after_crash(CrashRetention::Durable, 0);
            again.crash_at(operation);
            assert!(open(&again, Durability::Sync).is_err());

            for retention in [CrashRetention::Durable, CrashRetention::Everything, CrashRetention::Subset] {
                let mut opened = open(&again.after_crash(retention, operation), Durability::Sync).unwrap();
                assert_eq!(
                    recovered(&mut opened),
                    expected,
                    "seed {seed} operation {operation} {retention:?}"
                );
            }
        }
    }
}

#[test]
fn bit_flip_is_rejected_except_in_last_record_or_unused_bytes() {
    let batches = script(5, 14);
    let healthy = FaultyDisk::new(3);
    run(&healthy, &batches, Durability::Sync);

    let states = states(&batches, &FaultyDisk::new(3));
    let whole = states.last().unwrap();
    let without_last = &states[states.len() - 2];
    let mut rejected = 0;
    let mut truncated = 0;
    let mut harmless = 0;

    for path in healthy.files() {
        let length = healthy.read(&path).unwrap().len() as u64;
        for offset in 0..length {
            let disk = healthy.after_crash(CrashRetention::Durable, 0);
            disk.flip_bit(&path, offset, (offset % 8) as u32);
            match open(&disk, Durability::Sync) {
                Err(LogError::Corrupt { .. } | LogError::Version { .. }) => rejected += 1,
                Err(other) => panic!("{}: {offset}: {other}", path.display()),
                Ok(mut opened) => match recovered(&mut opened) {
                    found if found == *whole => harmless += 1,
                    found if found == *without_last => truncated += 1,
                    _ => panic!("{}: undetected bit flip at {offset}", path.display()),
                },
            }
        }
    }

    assert!(
        rejected > 1000 && truncated > 50 && harmless > 100,
        "{rejected} rejected, {truncated} truncated, {harmless} harmless"
    );
}

#[test]
fn oversized_record_gets_its_own_segment() {
    let disk = FaultyDisk::new(1);
    let mut opened = open(&disk, Durability::Sync).unwrap();
    let blocks = [100, 10_000, 100, 3000].map(|bytes| Bytes::from(vec![bytes as u8; bytes]));
    for (index, block) in (1..).zip(&blocks) {
        let part = GroupAppend::from_blocks(1, 1, index, vec![block.clone()]);
        opened.writer.append(&LogBatch { groups: vec![part] }).unwrap();
    }

    let mut again = open(&disk.after_crash(CrashRetention::Durable, 0), Durability::Sync).unwrap();
    let group = again.take_group(1);
    assert!(group.entries().map(|(_, _, data)| data).eq(&blocks));

    // Compaction removes oversized segments and recycles those of normal size.
    let start = LogStart { reset: false, index: 4, term: 1, members: Membership::from_voters(&[1]) };
    let part = GroupAppend::from_blocks(1, 1, 5, vec![Bytes::from(vec![0; 1500])]).with_start(start);
    opened.writer.append(&LogBatch { groups: vec![part] }).unwrap();

    let stats = opened.writer.stats();
    assert_eq!((stats.segments, stats.spares), (1, 2), "{stats:?}");
    assert!(disk.files().iter().all(|path| disk.read(path).unwrap().len() <= 2048));
}

#[test]
fn missing_or_swapped_segment_is_rejected() {
    let batches = script(9, 40);
    let healthy = FaultyDisk::new(4);
    run(&healthy, &batches, Durability::Sync);

    let segments: Vec<_> =
        healthy.files().into_iter().filter(|path| !path.to_string_lossy().contains("spare")).collect();
    assert!(segments.len() >= 3, "{segments:?}");

    let missing = healthy.after_crash(CrashRetention::Durable, 0);
    missing.remove(&segments[1]).unwrap();
    let error = open(&missing, Durability::Sync).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("is missing") && error.contains("cannot start"), "{error}");

    let swapped = healthy.after_crash(CrashRetention::Durable, 0);
    let content = swapped.read(&segments[0]).unwrap();
    swapped.overwrite(&segments[1], &content);
    assert!(open(&swapped, Durability::Sync).is_err());

    let empty = healthy.after_crash(CrashRetention::Durable, 0);
    empty.overwrite(&segments[1], b"");
    assert!(open(&empty, Durability::Sync).is_err());
}

#[test]
fn disk_error_poisons_writer_without_losing_acknowledged_data() {
    let batches = script(21, 24);
    let states = states(&batches, &FaultyDisk::new(1));
    let whole = FaultyDisk::new(1);
    run(&whole, &batches, Durability::Sync);

    let check = |disk: FaultyDisk, case: String| {
        let Ok(mut opened) = open(&disk, Durability::Sync) else { return };
        let mut acknowledged = 0;
        while acknowledged < batches.len() && opened.writer.append(&batches[acknowledged]).is_ok() {
            acknowledged += 1;
        }

        if acknowledged < batches.len() {
            assert!(matches!(opened.writer.append(&batches[0]), Err(LogError::Poisoned)), "{case}");
            assert!(matches!(opened.writer.sync(), Err(LogError::Poisoned)), "{case}");
        }

        for (seed, retention) in [CrashRetention::Durable, CrashRetention::Everything, CrashRetention::Subset]
            .into_iter()
            .enumerate()
        {
            let after = disk.after_crash(retention, seed as u64);
            let found = recovered(
                &mut open(&after, Durability::Sync).unwrap_or_else(|error| panic!("{case}: {error}")),
            );
            let next = (acknowledged + 1).min(batches.len());
            assert!((acknowledged..=next).any(|count| states[count] == found), "{case} {retention:?}");
        }
    };

    for operation in 1..=whole.operations() {
        let disk = FaultyDisk::new(operation);
        disk.fail_at(operation);
        check(disk, format!("operation {operation} fails"));
    }

    for capacity_bytes in (0..40_000).step_by(977) {
        let disk = FaultyDisk::new(capacity_bytes);
        disk.set_capacity_bytes(capacity_bytes);
        check(disk, format!("a disk of {capacity_bytes} bytes"));
    }
}

#[test]
fn random_bytes_in_a_log_directory_never_panic() {
    let batches = script(5, 14);
    let healthy = FaultyDisk::new(3);
    run(&healthy, &batches, Durability::Sync);

    let mut random = SmallRng::seed_from_u64(8);
    for _ in 0..400 {
        let disk = healthy.after_crash(CrashRetention::Durable, 0);
        let files = disk.files();
        let path = &files[random.random_range(0..files.len())];
        let mut content = disk.read(path).unwrap().to_vec();

        match random.random_range(0..3) {
            0 => content.truncate(random.random_range(0..content.len())),
            1 => {
                let from = random.random_range(0..content.len());
                let to = random.random_range(from..content.len());
                random.fill(&mut content[from..to]);
            }
            _ => {
                content = vec![0; random.random_range(0..4000)];
                random.fill(&mut content[..]);
            }
        }

        disk.overwrite(path, &content);
        let verified = log::verify(&disk, Path::new(DIRECTORY)).is_ok();
        assert_eq!(open(&disk, Durability::Sync).is_ok(), verified, "verify must agree with recovery");
    }
}
