//! Lists that are stored once per node.

use super::operations::{DAY_US, Harness, wallet_with};
use tollgate_rules::runtime::{
    lists::{ListChange, ListEntry, ListRead},
    timers::TimersFire,
};

fn rows(harness: &mut Harness) -> Vec<u64> {
    let table = harness.0.catalog().find("TOLLGATE_LISTS").unwrap();
    harness.0.stores_mut().iter().map(|store| store.memory()[usize::from(table)].rows).collect()
}

/// Lists one device through the API and one through a rule, and checks that all wallets see both.
fn list_devices(harness: &mut Harness) {
    let manual = "manual".to_string();
    let crowded = "crowded".to_string();
    let spend = |harness: &mut Harness, wallet: u32, device: &str| {
        harness.spend(&format!("w{wallet}"), &format!("{wallet}{device}"), 1, device)
    };

    for wallet in 0..3 {
        assert_eq!(spend(harness, wallet, &crowded), "PASS");
    }

    harness.0.call_system(&TimersFire::default()).unwrap();
    harness.0.add_to_list("crowded_devices", std::slice::from_ref(&manual)).unwrap();
    for wallet in 3..20 {
        assert_eq!([&manual, &crowded].map(|device| spend(harness, wallet, device)), ["REVIEW"; 2]);
    }
}

#[test]
fn lists_are_stored_in_one_partition() {
    let mut harness = Harness::new(&wallet_with(&[]));
    list_devices(&mut harness);
    assert_eq!(rows(&mut harness), [5, 0, 0, 0]);
}

#[test]
fn expired_entries_leave_the_table() {
    let mut harness = Harness::new(&wallet_with(&[]));
    let before = rows(&mut harness);
    let until_us = Some(harness.0.now_us + DAY_US);
    let entry =
        |number| ListEntry { entry: format!("d{number}"), until_us, reason: None, author: None, at_us: 0 };
    let put = (0..2000).map(entry).collect();
    harness.0.call_system(&ListChange { list: "crowded_devices".into(), put, remove: Vec::new() }).unwrap();
    assert_eq!(harness.spend("w", "1", 1, "d7"), "REVIEW");

    harness.0.now_us += 2 * DAY_US;
    harness.expire_entries();
    assert_eq!(rows(&mut harness), before);
    assert_eq!(harness.0.table("TOLLGATE_FORMER_ENTRIES").rows.len(), 2000);
    assert_eq!(harness.spend("w", "2", 1, "d7"), "PASS");
}

#[test]
fn adding_never_shortens_an_entry_or_drops_its_reason() {
    let mut harness = Harness::new(&wallet_with(&[]));
    let start_us = harness.0.now_us;
    let until = |days: Option<i64>| days.map(|days| start_us + days * DAY_US);
    let list = || "crowded_devices".to_string();

    // Each step has the versions to add, the numbers of entries added, updated and kept, and the result.
    for (versions, expected, (days, reason)) in [
        (&[(Some(2), Some("chargeback")), (Some(1), None)][..], [1, 0, 0], (Some(2), "chargeback")),
        (&[(Some(1), Some("velocity"))], [0, 0, 1], (Some(2), "chargeback")),
        (&[(Some(3), None)], [0, 1, 0], (Some(3), "chargeback")),
        (&[(None, Some("lost")), (None, None)], [0, 1, 0], (None, "lost")),
        (&[(None, None)], [0, 0, 1], (None, "lost")),
        (&[(None, Some("stolen"))], [0, 1, 0], (None, "stolen")),
        (&[(Some(9000), Some("velocity"))], [0, 0, 1], (None, "stolen")),
    ] {
        let entry = |&(days, reason): &(Option<i64>, Option<&str>)| ListEntry {
            entry: "d".into(),
            until_us: until(days),
            reason: reason.map(String::from),
            author: None,
            at_us: 0,
        };
        let change =
            ListChange { list: list(), put: versions.iter().map(entry).collect(), remove: Vec::new() };
        let counts = harness.0.call_system(&change).unwrap();
        assert_eq!([counts.added, counts.updated, counts.kept], expected, "{versions:?}");

        let read = ListRead { list: list(), after: String::new(), limit: 1 };
        let stored = harness.0.call_system(&read).unwrap().unwrap().remove(0);
        assert_eq!((stored.until_us, stored.reason.as_deref()), (until(days), Some(reason)), "{versions:?}");
    }
}

#[test]
fn a_replaced_entry_does_not_outlast_its_successor_in_the_archive() {
    let mut harness = Harness::new(&wallet_with(&[]));
    let now_us = harness.0.now_us;
    for days in [3000, 1] {
        let until_us = Some(now_us + days * DAY_US);
        let put = vec![ListEntry { entry: "d".into(), until_us, reason: None, author: None, at_us: 0 }];
        let remove = vec!["d".into()];
        harness.0.call_system(&ListChange { list: "crowded_devices".into(), put, remove }).unwrap();
    }

    let table = harness.0.catalog().find("TOLLGATE_FORMER_ENTRIES").unwrap();
    assert_eq!(harness.0.stores_mut()[0].expire(table, now_us + 2 * DAY_US, 10).rows, 2);
}
