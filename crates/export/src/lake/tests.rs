//! Tests of the Parquet export's schedule, file names and store.

use super::{
    layout::{self, FilePath},
    progress::{Backlog, next_ranges, next_table_export},
    store::FileStore,
};
use tollgate_config::Config;
use tollgate_schema::value::timestamp::MICROS_PER_DAY;

#[test]
fn file_is_due_when_full_or_old_enough() {
    let backlog = |offsets, first, oldest_us| Backlog { offsets, first, oldest_us, row_bytes: 10 };
    let backlogs = [backlog(7..17, 0, Some(100)), backlog(3..3, 0, None), backlog(0..30, 0, Some(150))];
    let all = Some(vec![(7, 17), (3, 3), (0, 30)]);
    assert_eq!(next_ranges(&backlogs, 99, 401), None);
    assert_eq!(next_ranges(&backlogs, 100, 401), all);
    assert_eq!(next_ranges(&backlogs, 99, 400), all);
    assert_eq!(next_ranges(&backlogs, 99, 100), Some(vec![(7, 10), (3, 3), (0, 8)]));
    assert_eq!(next_ranges(&[backlog(2..9, 9, None)], 0, 100), Some(vec![(2, 9)]), "lost rows");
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
fn directory_store_never_overwrites_and_clears_staging() {
    let root = tempfile::tempdir().unwrap();
    let config =
        Config::parse(&format!("[[export]]\nname = \"e\"\nto = {:?}\nstreams = [\"s\"]", root.path()));
    let open = || {
        FileStore::open(&config.as_ref().unwrap().export[0], "streams", None, &Default::default()).unwrap()
    };
    let store = open();
    let file = FilePath { directory: "s/day".to_string(), name: "a".to_string() };
    let count = |directory| std::fs::read_dir(root.path().join(directory)).unwrap().count();

    let write = |content: &[u8]| {
        let mut new = store.create(&file).unwrap();
        new.write_all(content).unwrap();
        new
    };

    drop(write(b"abandoned"));
    assert!(write(b"first").publish().unwrap() && !write(b"second").publish().unwrap());
    assert_eq!(count(".unfinished/e.streams"), 0);
    assert_eq!(std::fs::read(root.path().join("s/day/a")).unwrap(), b"first");
    assert_eq!(count("s/day"), 1);

    std::fs::write(root.path().join(".unfinished/e.streams/half"), "").unwrap();
    open();
    assert_eq!(count(".unfinished/e.streams"), 0);

    // Another cell that starts its export must not delete a file in progress.
    let unfinished = store.create(&FilePath { name: "b".to_string(), ..file }).unwrap();
    FileStore::open(&config.as_ref().unwrap().export[0], "streams", Some("b"), &Default::default()).unwrap();
    assert!(unfinished.publish().unwrap());
}
