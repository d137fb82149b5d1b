//! Fuzz targets for the storage engine's recovery inputs: logged effects and snapshot sections.

use crate::{ACCEPTED, Decoder};
use std::sync::{Arc, OnceLock};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl,
    row::RowRef,
    value::Value,
};
use tollgate_storage::{Store, dynamic};

pub(super) const METRO: &str = include_str!("../../../schema/metro.sql");

/// A schema that covers every table layout, column type and kind of view.
const SAMPLE_DDL: &str = "
    CREATE TABLE accounts (id INTEGER NOT NULL, name VARCHAR(20), worth DECIMAL, rate FLOAT, tag VARBINARY(8),
        PRIMARY KEY (id), UNIQUE (name));
    CREATE INDEX accounts_by_worth ON accounts (worth, rate);
    CREATE TABLE names (name VARCHAR(20) NOT NULL, part TINYINT NOT NULL, n BIGINT, PRIMARY KEY (name, part));
    CREATE TABLE events (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, amount BIGINT, kind TINYINT,
        note VARCHAR(20));
    PARTITION TABLE events ON COLUMN id;
    CREATE INDEX events_by_time ON events (id, at);
    CREATE TABLE marks (a SMALLINT, b VARCHAR(4 BYTES));
    CREATE STREAM log PARTITION ON COLUMN id (id INTEGER NOT NULL, text VARCHAR(30));
    CREATE VIEW sums (kind, n, total, least, most) AS
        SELECT kind, COUNT(*), SUM(amount), MIN(amount), MAX(amount) FROM events GROUP BY kind;
    CREATE VIEW logged (id, n) AS SELECT id, COUNT(*) FROM log GROUP BY id;
";

fn sample_catalog() -> Arc<Catalog> {
    static CATALOG: OnceLock<Arc<Catalog>> = OnceLock::new();
    CATALOG.get_or_init(|| Arc::new(ddl::parse(SAMPLE_DDL).expect("valid schema"))).clone()
}

/// Returns a metro store with two stations and two cards. The second card has unlimited rides.
pub(super) fn metro_store(catalog: &Arc<Catalog>) -> Store {
    let mut store = Store::new(catalog.clone());
    let find = |name: &str| catalog.find(name).expect("the table exists");
    let stations = find("stations");
    let cards = find("cards");
    let text = |text: &str| Value::Varchar(text.to_string());

    for id in [1, 2] {
        let station = [Value::SmallInt(id), text("somewhere")];
        dynamic::insert(&mut store, stations, &station, 0).expect("the insert succeeds");
        let expires = Value::Timestamp(2_000_000_000_000_000);
        let card = [
            Value::Integer(i32::from(id)),
            Value::TinyInt(1),
            Value::TinyInt(id as i8 - 1),
            Value::Integer(i32::MAX - 1),
            expires,
            text("Ann"),
            Value::Null,
            Value::Null,
            Value::TinyInt(1),
        ];
        dynamic::insert(&mut store, cards, &card, 0).expect("the insert succeeds");
    }

    store.take_effects();
    let mark = store.mark();
    store.release_to(mark);
    store
}

/// Returns a store with rows in every table, and the effects that produced it.
fn sample_store() -> (Store, Vec<u8>) {
    let catalog = sample_catalog();
    let mut store = Store::new(catalog.clone());
    let find = |name: &str| catalog.find(name).expect("the table exists");
    let text = |text: &str| Value::Varchar(text.to_string());

    for number in 0..6 {
        let account = [
            Value::Integer(number),
            text(&format!("name {number}")),
            Value::Integer(number),
            Value::Float(0.5),
            Value::Varbinary(vec![number as u8]),
        ];
        dynamic::insert(&mut store, find("accounts"), &account, 0).expect("the insert succeeds");

        let name = [text("abc"), Value::TinyInt(number as i8), Value::BigInt(number.into())];
        dynamic::insert(&mut store, find("names"), &name, 0).expect("the insert succeeds");

        let event = [
            Value::Integer(number % 2),
            Value::Timestamp(i64::from(number) * 1_000_000),
            Value::BigInt(i64::from(number) - 3),
            Value::TinyInt((number % 3) as i8),
            text("noted"),
        ];
        dynamic::insert(&mut store, find("events"), &event, 0).expect("the insert succeeds");
        dynamic::insert(&mut store, find("marks"), &[Value::SmallInt(1), text("m")], 0)
            .expect("the insert succeeds");
        dynamic::insert(&mut store, find("log"), &[Value::Integer(number), text("said")], number.into())
            .expect("the insert succeeds");
    }

    dynamic::delete(&mut store, find("accounts"), &[Value::Integer(2)]).expect("the row exists");
    dynamic::delete(&mut store, find("names"), &[text("abc"), Value::TinyInt(2)]).expect("the row exists");
    let account = [Value::Integer(1), text("other")];
    dynamic::update(&mut store, find("accounts"), &[Value::Integer(1)], &account, 0).expect("the row exists");
    store.trim_stream(find("log"), 2);

    let effects = store.take_effects();
    (store, effects)
}

pub(super) const EFFECTS: Decoder = Decoder {
    name: "store_effects",
    target: effects,
    seeds: || vec![Vec::new(), sample_store().1],
    dictionary: &[
        &[1, 0],
        &[2, 0],
        &[3, 0],
        &[4, 2],
        &[5, 4],
        &[6, 4],
        &[0xff, 0xff, 0xff],
        &[1, 0xff, 0, 0],
    ],
    memory_base_bytes: 16 << 20,
    memory_per_input_byte: 512,
};

fn effects(bytes: &[u8]) -> String {
    let mut store = Store::new(sample_catalog());
    if let Err(error) = store.apply(bytes) {
        return error.to_string();
    }

    let restored = reloaded(&store);
    assert_eq!(restored.state_digest(), store.state_digest(), "applied effects must survive a snapshot");
    ACCEPTED.to_string()
}

/// Round-trips a store through a snapshot.
fn reloaded(store: &Store) -> Store {
    Store::load(sample_catalog(), snapshot_sections(store)).expect("a freshly written snapshot loads")
}

fn snapshot_sections(store: &Store) -> Vec<(u32, Vec<u8>)> {
    let mut sections = Vec::new();
    let written = store.freeze().write(&mut |kind, bytes| {
        sections.push((kind, bytes.to_vec()));
        Ok::<_, std::convert::Infallible>(())
    });
    let Ok(()) = written;
    sections
}

/// Input: a sequence of sections, each with a kind and a length (little-endian `u32`) followed by its data.
pub(super) const SECTIONS: Decoder = Decoder {
    name: "store_sections",
    target: sections,
    seeds: || {
        let encode = |sections: Vec<(u32, Vec<u8>)>| {
            let mut bytes = Vec::new();
            for (kind, section) in sections {
                bytes.extend_from_slice(&kind.to_le_bytes());
                bytes.extend_from_slice(&(section.len() as u32).to_le_bytes());
                bytes.extend_from_slice(&section);
            }
            bytes
        };

        vec![
            encode(snapshot_sections(&Store::new(sample_catalog()))),
            encode(snapshot_sections(&sample_store().0)),
        ]
    },
    dictionary: &[],
    memory_base_bytes: 16 << 20,
    memory_per_input_byte: 512,
};

fn sections(bytes: &[u8]) -> String {
    let mut sections = Vec::new();
    let mut rest = bytes;
    while let Some((head, after)) = rest.split_first_chunk::<8>() {
        let number =
            |start: usize| u32::from_le_bytes(head[start..start + 4].try_into().expect("four bytes"));
        // The snapshot file reader validates section lengths, so they are simply clamped here.
        let length = (number(4) as usize).min(after.len());
        sections.push((number(0), &after[..length]));
        rest = &after[length..];
    }

    let store = match Store::load(sample_catalog(), sections) {
        Ok(store) => store,
        Err(error) => return error.to_string(),
    };
    assert_eq!(reloaded(&store).state_digest(), store.state_digest(), "a loaded snapshot must round-trip");

    for table in 0..store.catalog().tables.len() as TableId {
        for row in store.scan(table) {
            assert!(byte_sum(row.row()) < u64::MAX);
        }
    }
    ACCEPTED.to_string()
}

/// Reads every byte of a row.
fn byte_sum(row: RowRef<'_>) -> u64 {
    row.fixed.iter().chain(row.tail).map(|byte| u64::from(*byte)).sum()
}
