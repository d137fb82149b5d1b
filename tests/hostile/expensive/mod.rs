//! Gives every SQL function and every protocol message expensive inputs, and checks that none of them keeps a
//! thread busy for long where it cannot be interrupted.
//!
//! The functions and messages are taken from the product, and compared with `entries.txt`. If you add one,
//! make sure that the inputs include its worst case, and then update the file with
//! `UPDATE_EXPECT=1 cargo xtask nightly every_function`.

mod functions;
mod messages;

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

/// The inputs are small enough that linear work takes a fraction of this CPU time even in an unoptimized
/// build, and large enough that quadratic work takes many times as much.
const UNINTERRUPTED_MAX: Duration = Duration::from_millis(500);

/// The longest uninterrupted CPU time of each function or message, by kind and name.
#[derive(Default)]
struct Costs(BTreeMap<(&'static str, String), Duration>);

impl Costs {
    fn record(&mut self, kind: &'static str, name: &str, time: Duration) {
        let longest = self.0.entry((kind, name.to_string())).or_default();
        *longest = time.max(*longest);
    }
}

/// Returns the string literals in the part of `source` between `start` and `end`, for the few lists of names
/// that exist only as code.
fn literals(source: &'static str, start: &str, end: &str) -> impl Iterator<Item = &'static str> + use<> {
    let part = source.split_once(start).expect(start).1.split_once(end).expect(end).0;
    part.split('"').skip(1).step_by(2)
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn every_function_and_message_can_be_interrupted() {
    let mut costs = Costs::default();
    functions::measure(&mut costs);
    messages::measure(&mut costs);

    let slow: Vec<_> = costs.0.iter().filter(|(_, time)| **time > UNINTERRUPTED_MAX).collect();
    assert!(slow.is_empty(), "{slow:#?}");

    let mut entries = String::new();
    for (kind, name) in costs.0.keys() {
        writeln!(entries, "{kind} {name}").unwrap();
    }
    expect_test::expect_file!["entries.txt"].assert_eq(&entries);
}
