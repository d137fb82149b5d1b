//! The rule that the crates that reach the outside start their work through the supervisor, which withholds
//! it on a restored copy.

use crate::{assert_no_violations, errors::product_sources};

const CRATES: &[&str] = &["crates/backup/", "crates/export/", "crates/import/"];

/// The files that start threads or tasks themselves, and how many. Each is either part of supervised work, or
/// only calls the database.
const DIRECT_STARTS: &[(&str, usize)] = &[
    ("crates/backup/src/continuous/mod.rs", 1),           // the pruner
    ("crates/backup/src/object_storage/cloud/mod.rs", 1), // the runtime of a client
    ("crates/export/src/webhooks/mod.rs", 2),             // the runtime of the senders, and saving a webhook
    ("crates/import/src/controller.rs", 1),               // the reader
    ("crates/import/src/lib.rs", 1),                      // the removal of old clocks
];

#[test]
fn work_that_reaches_the_outside_is_supervised() {
    let mut found = Vec::new();
    for source in product_sources().filter(|source| source.is_under(CRATES)) {
        let code = source.non_test_code();
        let starts = ["thread::spawn(", "thread::Builder", "tokio::spawn("];
        let count: usize = starts.iter().map(|start| code.matches(start).count()).sum();

        let allowed = DIRECT_STARTS.iter().find(|(path, _)| *path == source.path);
        if count > allowed.map_or(0, |(_, count)| *count) {
            found.push(source.path.clone());
        }
    }

    assert_no_violations("start background work with `Work::run` or `Work::spawn_thread`", &found);
}
