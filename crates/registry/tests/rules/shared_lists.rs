//! Lists that are stored once per node.

use super::operations::{Harness, wallet_with};
use tollgate_rules::runtime::timers::TimersFire;

fn rows(harness: &Harness) -> Vec<usize> {
    let table = harness.0.catalog().find("TOLLGATE_LISTS").unwrap();
    harness.0.read_snapshots().iter().map(|snapshot| snapshot.scan(table).count()).collect()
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
    assert_eq!(rows(&harness), [5, 0, 0, 0]);
}
