//! Golden test for the block format: a stored block must stay readable, and the encoder must still produce
//! the same bytes.
//!
//! Golden log and snapshot files are in `cluster/tests/golden`, and snapshot sections in
//! `crates/storage/tests/store/golden`. `UPDATE_EXPECT=1 cargo test --workspace golden` regenerates them.
//!
//! [`releases`] covers the complete databases of released versions, which are never regenerated.

mod data_directory;
mod releases;

use bytes::Bytes;
use std::{path::PathBuf, sync::Arc};
use tollgate_engine::block;
use tollgate_schema::{catalog::Catalog, ddl, value::Value};
use tollgate_storage::{Store, dynamic};

/// A schema that covers every table layout and column type.
const DDL: &str = "
    CREATE TABLE accounts (id INTEGER NOT NULL, name VARCHAR(20), worth DECIMAL, rate FLOAT, tag VARBINARY(8),
        small SMALLINT, big BIGINT, seen TIMESTAMP, PRIMARY KEY (id));
    CREATE TABLE names (name VARCHAR(20) NOT NULL, part TINYINT NOT NULL, PRIMARY KEY (name, part));
    CREATE TABLE events (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, note VARCHAR(20));
    PARTITION TABLE events ON COLUMN id;
    CREATE INDEX events_by_time ON events (id, at);
    CREATE TABLE marks (a SMALLINT, b VARCHAR(4 BYTES));
    CREATE STREAM said (id INTEGER NOT NULL, amount BIGINT, text VARCHAR(30));
";

fn golden(name: &str, written: impl FnOnce() -> Vec<u8>) -> Bytes {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, written()).expect("the file can be written");
    }
    std::fs::read(&path).expect("readable golden file").into()
}

/// Returns a store and the encoded block that produced it. The block contains every kind of effect.
fn sample_store() -> (Store, Vec<u8>) {
    let catalog: Arc<Catalog> = Arc::new(ddl::parse(DDL).expect("valid schema"));
    let mut store = Store::new(catalog.clone());
    let find = |name: &str| catalog.find(name).expect("the table exists");
    let text = |text: &str| Value::Varchar(text.to_string());
    let account = |id: i32, name: Value, big: i64| {
        let tag = Value::Varbinary(vec![0, 0xff, id as u8]);
        let worth = Value::Decimal("12.000000000001".parse().expect("valid number"));
        [
            Value::Integer(id),
            name,
            worth,
            Value::Float(-0.5),
            tag,
            Value::Null,
            Value::BigInt(big),
            Value::Null,
        ]
    };

    for number in 0..5 {
        let insert = |store: &mut Store, table: &str, row: &[Value]| {
            dynamic::insert(store, find(table), row, i64::from(number)).expect("the insert succeeds");
        };
        insert(&mut store, "accounts", &account(number, text("Zoë"), 1 << 40));
        insert(&mut store, "names", &[text("a\0b"), Value::TinyInt(number as i8)]);
        insert(
            &mut store,
            "events",
            &[Value::Integer(number % 2), Value::Timestamp(7 - i64::from(number)), Value::Null],
        );
        insert(&mut store, "marks", &[Value::SmallInt(-1), text("")]);
        insert(&mut store, "said", &[Value::Integer(number % 2), Value::BigInt(number.into()), text("x")]);
    }

    let key = [Value::Integer(1)];
    dynamic::update(&mut store, find("accounts"), &key, &account(1, text("Zoë"), 2), 0)
        .expect("the row exists");
    dynamic::update(&mut store, find("accounts"), &key, &account(1, Value::Null, 2), 0)
        .expect("the row exists");
    dynamic::delete(&mut store, find("accounts"), &[Value::Integer(3)]).expect("the row exists");
    dynamic::delete(&mut store, find("names"), &[text("a\0b"), Value::TinyInt(3)]).expect("the row exists");

    for table in ["events", "marks"] {
        let row = store.scan(find(table)).next().expect("the table is not empty").row().to_buf();
        assert_eq!(store.delete_equal(find(table), row.as_ref()), Ok(true));
    }

    store.trim_stream(find("said"), 2);
    let mut block = Vec::new();
    block::begin(&mut block);
    store.drain_effects_into(&mut block);
    block::finish(&mut block, 0xfeed_beef, 1_700_000_000_000_000, 42);
    (store, block)
}

#[test]
fn block_format_is_stable() {
    let (store, written) = sample_store();
    let bytes = golden("block.bin", || written.clone());
    assert_eq!(bytes, written, "the block or effect encoding changed without a version bump");

    let block = block::decode(&bytes).expect("valid block");
    assert_eq!(
        (block.catalog, block.timestamp_us, block.transactions),
        (0xfeed_beef, 1_700_000_000_000_000, 42)
    );

    let mut follower = Store::new(store.catalog().clone());
    follower.apply(&block.effects).expect("the effects apply");
    assert_eq!(follower.state_digest(), store.state_digest());
}
