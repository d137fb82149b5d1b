//! Tests that cells export to one topic exactly once, even if a cell is split while it has a backlog.

use super::reader::read_committed;
use crate::{
    compat::tools::KafkaBroker,
    support::{
        Settings,
        cells::{Cells, POLICY, payment, write_pack},
        http, wait,
    },
};
use std::collections::BTreeSet;

fn wait_until_exported(cells: &Cells) {
    for server in &cells.servers {
        let exports = || http::get(server.http, "/api/v1/exports").unwrap().json()["exports"].take();
        let is_idle = wait::until_true(|| {
            exports()
                .as_array()
                .unwrap()
                .iter()
                .all(|export| export["state"] == "running" && export["lag_rows"] == 0)
        });
        assert!(is_idle.is_some(), "{:#}", exports());
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn split_neither_loses_nor_repeats_exported_rows() {
    let mut broker = KafkaBroker::start_crash_safe();
    let directory = tempfile::tempdir().unwrap();
    let export = format!(
        "[[export]]\nname = 'all'\nbrokers = '{}'\nstreams = ['decided']\ntopics = {{ decided = 'decided' }}\n\
         mode = 'exactly_once'\n",
        broker.address
    );
    let settings = Settings {
        keys: "compiled_schemas = false",
        packs: vec![write_pack(directory.path(), POLICY).into()],
        dynamic_sections: export,
        ..Settings::default()
    };
    let mut cells = Cells::start("tenant", &[("ab", "0-3"), ("c", "4-7")], settings);

    (0..100).for_each(|id| cells.decide(&payment(id)));
    wait_until_exported(&cells);
    read_committed(&broker, "decided", 100);

    // Stopping stores the exact positions, which can otherwise trail the checkpoints.
    for server in &mut cells.servers {
        server.stop();
    }
    broker.kill();
    cells.servers.iter_mut().for_each(|server| server.restart());

    (100..200).for_each(|id| cells.decide(&payment(id)));
    cells.split_first([("a", "0-1"), ("b", "2-3")]);
    broker.restart();
    (200..300).for_each(|id| cells.decide(&payment(id)));
    wait_until_exported(&cells);

    let rows = read_committed(&broker, "decided", 300);
    let mut ids = Vec::from_iter(rows.iter().map(|row| row.value.trim().parse::<i64>().unwrap()));
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(0..300));
    assert_eq!(BTreeSet::from_iter(rows.iter().map(|row| &row.cluster)).len(), 4);
}
