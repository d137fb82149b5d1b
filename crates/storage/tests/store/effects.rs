//! Tests for the encoding of effects that the schemas of the random workloads do not reach.

use std::sync::Arc;
use tollgate_schema::{ddl, value::Value};
use tollgate_storage::{Store, dynamic};

#[test]
fn effects_replicate_tables_whose_id_needs_two_bytes() {
    let text = String::from_iter((0..=256).map(|number| format!("CREATE TABLE t{number} (n INTEGER);")));
    let catalog = Arc::new(ddl::parse(&text).unwrap());
    let mut leader = Store::new(catalog.clone());
    let mut follower = Store::new(catalog);
    for table in [254, 255, 256, 0] {
        dynamic::insert(&mut leader, table, &[Value::Integer(table.into())], 0).unwrap();
    }

    follower.apply(&leader.take_effects()).unwrap();

    assert_eq!([0, 1, 254, 255, 256].map(|table| follower.count(table)), [1, 0, 1, 1, 1]);
    assert_eq!(follower.state_digest(), leader.state_digest());
}
