//! Tests of the Parquet export's state machine, file names and store. Crashes are simulated with an in-memory
//! model.

use super::{
    layout::{self, FilePath, StreamFiles},
    progress::{Step, StreamProgress, next_file, next_table_export},
    store::FileStore,
};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::collections::BTreeMap;
use tollgate_config::Config;
use tollgate_procedures::builtin::exports::FileClaim;
use tollgate_schema::value::timestamp::MICROS_PER_DAY;

const ROWS: usize = 40;
const FILE_ROWS: usize = 6;

/// Returns a row's timestamp, at a rate of 13 rows per day.
fn time_of(offset: usize) -> i64 {
    offset as i64 * (MICROS_PER_DAY / 13 + 1)
}

struct World {
    /// The stream's end offset. It grows with each step, so a repeated poll sees different rows.
    end: usize,
    active: FileClaim,
    store: BTreeMap<String, FileClaim>,
}

impl World {
    fn new() -> World {
        World { end: 0, active: FileClaim::at(0), store: BTreeMap::new() }
    }

    fn take_step(&mut self, progress: &mut StreamProgress) {
        let files = StreamFiles::new("S", 1, 0);
        self.end = ROWS.min(self.end + 1);
        match progress.step().clone() {
            Step::Claim(wanted) => {
                self.active = self.active.clone().after(wanted);
                progress.on_claim(self.active.clone());
                return;
            }
            Step::Poll(from) => {
                let rows =
                    (from as usize..self.end).take(FILE_ROWS).map(|offset| (offset as u64, time_of(offset)));
                if let Some(wanted) = next_file(rows, self.end as u64, i64::MAX, 0) {
                    progress.on_rows(wanted);
                }
                return;
            }
            Step::CheckOverlap(claim) => {
                assert!(!self.store.values().any(|file| files.overlaps(&files.path(file).name, &claim)));
            }
            Step::Write(claim) => {
                self.store.entry(files.path(&claim).to_string()).or_insert(claim);
            }
            Step::Confirm(claim) if claim.to >= self.active.to => self.active = FileClaim::at(claim.to),
            Step::Confirm(_) => {}
        }

        progress.on_success();
    }

    fn is_done(&self) -> bool {
        self.active.from == ROWS as i64
    }

    #[track_caller]
    fn check(&self) {
        let offsets: Vec<i64> = self.store.values().flat_map(|file| file.from..file.to).collect();
        assert_eq!(offsets, (0..ROWS as i64).collect::<Vec<_>>(), "{:#?}", self.store.keys());

        for (path, file) in &self.store {
            let day = time_of(file.to as usize - 1) / MICROS_PER_DAY + 1;
            assert!(path.starts_with(&format!("s/tollgate_date=1970-01-{day:02}/")), "{path}");
        }
    }
}

#[test]
fn rows_are_exported_once_despite_two_crashes() {
    for (first, second) in (0..50).flat_map(|first| (first..50).map(move |second| (first, second))) {
        let mut world = World::new();
        let mut progress = StreamProgress::new();
        for step in 0..200 {
            world.take_step(&mut progress);
            if step == first || step == second {
                progress = StreamProgress::new();
            }
        }

        world.check();
    }
}

#[test]
fn rows_are_exported_once_despite_deposed_leaders() {
    for seed in 0..500 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut world = World::new();
        let mut exports = vec![StreamProgress::new(); 3];
        for step in 0.. {
            assert!(step < 10_000, "seed {seed} does not terminate");

            let progress = &mut exports[rng.random_range(0..3)];
            world.take_step(progress);
            if rng.random_ratio(1, 10) {
                *progress = StreamProgress::new();
            }
            if world.is_done() {
                break;
            }
        }

        // Deposed leaders complete their pending steps late.
        for progress in &mut exports {
            for _ in 0..4 {
                world.take_step(progress);
            }
        }

        world.check();
    }
}

#[test]
fn file_is_due_when_full_or_old_enough() {
    let file = |end, now_us| next_file([(7, 100), (8, 150)].into_iter(), end, now_us, 1_000);
    let both = Some(FileClaim { from: 7, to: 9, time_us: 100 });
    assert_eq!(file(9, 1_099), None);
    assert_eq!(file(9, 1_100), both);
    assert_eq!(file(10, 100), both);
    assert_eq!(next_file(std::iter::empty(), 9, i64::MAX, 0), None);
}

#[test]
fn tables_are_exported_once_per_period() {
    assert_eq!(next_table_export(None, 250, 100), Some(200));
    assert_eq!(next_table_export(Some(200), 299, 100), None);
    assert_eq!(next_table_export(Some(200), 700, 100), Some(700));
    assert_eq!(next_table_export(Some(200), 150, 100), None, "the clock was set back");

    let path = layout::table_file("CARDS", MICROS_PER_DAY + 3_600_250_000, None).to_string();
    assert_eq!(path, "cards/tollgate_date=1970-01-02/19700102T010000.250Z.parquet");
}

#[test]
fn overlap_requires_same_cluster_and_partition() {
    let claim = |from, to| FileClaim { from, to, time_us: 0 };
    let files = StreamFiles::new("S", 255, 3);
    let name = files.path(&claim(10, 20)).name;
    assert_eq!(name, "00000000000000ff-p003-000000000010-000000000019.parquet");

    let overlaps = |from, to| files.overlaps(&name, &claim(from, to));
    assert_eq!([overlaps(10, 15), overlaps(19, 30), overlaps(0, 11)], [true; 3]);
    assert_eq!([overlaps(10, 20), overlaps(20, 30), overlaps(0, 10)], [false; 3]);
    assert!(!StreamFiles::new("S", 255, 4).overlaps(&name, &claim(10, 15)));
    assert!(!StreamFiles::new("S", 256, 3).overlaps(&name, &claim(10, 15)));
}

#[test]
fn directory_store_never_overwrites_and_clears_staging() {
    let root = tempfile::tempdir().unwrap();
    let config =
        Config::parse(&format!("[[export]]\nname = \"e\"\nto = {:?}\nstreams = [\"s\"]", root.path()));
    let open = || {
        FileStore::open(&config.as_ref().unwrap().export[0], "streams", None, &Default::default()).unwrap()
    };
    let store = open();
    let file = FilePath { directory: "s/day".to_string(), name: "a".to_string() };
    assert!(store.names("s/day").unwrap().is_empty());

    let write = |content: &[u8]| {
        let mut new = store.create(&file).unwrap();
        new.write_all(content).unwrap();
        new
    };

    drop(write(b"abandoned"));
    assert!(write(b"first").publish().unwrap() && !write(b"second").publish().unwrap());
    assert!(store.names(".unfinished/e.streams").unwrap().is_empty());
    assert_eq!(std::fs::read(root.path().join("s/day/a")).unwrap(), b"first");
    assert_eq!(store.names("s/day").unwrap(), ["a"]);

    std::fs::write(root.path().join(".unfinished/e.streams/half"), "").unwrap();
    assert!(open().names(".unfinished/e.streams").unwrap().is_empty());

    // Another cell that starts its export must not delete a file in progress.
    let unfinished = store.create(&FilePath { name: "b".to_string(), ..file }).unwrap();
    FileStore::open(&config.as_ref().unwrap().export[0], "streams", Some("b"), &Default::default()).unwrap();
    assert!(unfinished.publish().unwrap());
}
