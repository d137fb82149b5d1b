//! Compares unique expression indexes with a brute-force duplicate check, for each table organization.

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::sync::Arc;
use tollgate_schema::{
    ddl,
    record::{decode_row, encode_row},
    row::RowBuf,
    types::Type,
    value::Value,
};
use tollgate_storage::{
    Store, UniqueKey, WriteError,
    dynamic::{self, RowChange},
    key,
};

const INDEX: &str = "CREATE UNIQUE INDEX once ON t (k, LOWER(name)) WHERE state > 0";

fn has_duplicates(rows: &[Vec<Value>]) -> bool {
    let counted = rows.iter().filter(|row| row[4].as_integer() > Some(0));
    let keys: Vec<_> = counted.map(|row| (row[0].clone(), row[3].to_string().to_lowercase())).collect();
    (0..keys.len()).any(|index| keys[..index].contains(&keys[index]))
}

fn key_bytes(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    key::push_integer(value.as_integer().expect("the key is an integer"), Type::Integer, &mut bytes);
    bytes
}

#[test]
fn unique_expression_index_matches_brute_force() {
    for (seed, keys) in (0..).zip([", PRIMARY KEY (k, n))", ")", "); CREATE INDEX history ON t (k, at)"]) {
        let text = format!(
            "CREATE TABLE t (k INTEGER NOT NULL, n INTEGER NOT NULL, at TIMESTAMP, name VARCHAR(4), state TINYINT{keys};
             PARTITION TABLE t ON COLUMN k;"
        );
        let plain = Arc::new(ddl::parse(&text).unwrap());
        let indexed = Arc::new(ddl::parse(&(text + INDEX)).unwrap());
        let mut store = Store::new(indexed.clone());
        let mut random = SmallRng::seed_from_u64(seed);
        let image = |row: &[Value]| {
            let mut image = RowBuf::default();
            encode_row(indexed.table(0), row, 0, &mut image.fixed, &mut image.tail).unwrap();
            image
        };

        let mut rows = Vec::<Vec<Value>>::new();
        let mut rejections = 0;
        for step in 0..600 {
            let name = [Value::Null, "a".into(), "A".into(), "ab".into()][random.random_range(0..4)].clone();
            let state = [Value::Null, Value::TinyInt(0), Value::TinyInt(1), Value::TinyInt(2)]
                [random.random_range(0..4)]
            .clone();
            let mut new =
                vec![Value::Integer(step % 2), Value::Integer(step), Value::Timestamp(7), name, state];

            let mut after = rows.clone();
            let mark = store.mark();
            let is_accepted = if random.random_range(0..12) < rows.len() {
                let old = after.swap_remove(random.random_range(0..rows.len()));
                new[..2].clone_from_slice(&old[..2]);
                let new = random.random_bool(0.6).then_some(new);
                let change = RowChange { old: image(&old), new: new.as_deref().map(image) };
                after.extend(new);

                let key = [key_bytes(&old[0]), key_bytes(&old[1])].concat();
                let id = if seed == 0 { store.find(0, &key) } else { None };
                match (change.new.as_ref(), id) {
                    (Some(new), Some(id)) if new.tail == change.old.tail => {
                        store.update_fixed(0, id, &new.fixed).is_ok()
                    }
                    _ => dynamic::change_rows(&mut store, 0, &[change]).is_ok(),
                }
            } else {
                after.push(new.clone());
                store.insert(0, image(&new).as_ref()).is_ok()
            };
            assert_eq!(is_accepted, !has_duplicates(&after), "{keys} {after:?}");

            rejections += usize::from(!is_accepted);
            if is_accepted && random.random_bool(0.8) {
                rows = after;
            } else {
                store.rollback_to(mark);
            }

            if step % 50 == 0 {
                // Rebuild the index from the existing rows.
                store.change_catalog(&plain, 0).unwrap();
                store.change_catalog(&indexed, 0).unwrap();
            }
        }

        assert!(
            rejections > 20
                && store.scan(0).all(|row| rows.contains(&decode_row(indexed.table(0), row.row())))
        );

        store.change_catalog(&plain, 0).unwrap();
        for (number, name) in [(-1, "x"), (-2, "X")] {
            let row = [
                Value::Integer(0),
                Value::Integer(number),
                Value::Timestamp(7),
                name.into(),
                Value::TinyInt(1),
            ];
            store.insert(0, image(&row).as_ref()).unwrap();
        }

        let message = store.change_catalog(&indexed, 0).unwrap_err().message(&indexed);
        assert!(message.contains("ONCE"), "{message}");
    }
}

/// Inserts pairs of values into a table with a partial unique index on both, and checks which are accepted.
fn check_pairs(column_type: &str, nulls: &str, pairs: &[([Value; 2], bool)]) {
    let text = format!(
        "CREATE TABLE t (a {column_type}, b {column_type}, state TINYINT);
         CREATE UNIQUE INDEX once ON t (a, b) {nulls} WHERE state > 0"
    );
    let mut store = Store::new(Arc::new(ddl::parse(&text).unwrap()));
    let duplicate = WriteError::Duplicate { table: 0, key: UniqueKey::Expressions(0) };

    for ([first, second], is_accepted) in pairs {
        let result = dynamic::insert(&mut store, 0, &[first, second, &Value::TinyInt(1)], 0);
        let expected = if *is_accepted { Ok(()) } else { Err(duplicate.into()) };
        assert_eq!(result, expected, "{column_type} {nulls}: {first:?}, {second:?}");
    }

    assert_eq!(store.count(0), pairs.iter().filter(|(_, is_accepted)| *is_accepted).count() as u64);
}

#[test]
fn unique_expression_keys_compare_binary_decimal_and_float_values() {
    let binary = |pair: [&[u8]; 2]| pair.map(|bytes| Value::Varbinary(bytes.to_vec()));
    let pairs = [
        (binary([&[1], &[1, 2]]), true),
        (binary([&[1, 1], &[2]]), true),
        (binary([&[1], &[1, 2, 0]]), true),
        (binary([&[1], &[1, 2]]), false),
    ];
    check_pairs("VARBINARY(4)", "", &pairs);

    let decimal = |text: &str| [text, "0"].map(|text| Value::Decimal(text.parse().unwrap()));
    let pairs = [("1.5", true), ("-1.5", true), ("1.500000000001", true), ("1.50", false)];
    check_pairs("DECIMAL", "", &pairs.map(|(text, is_accepted)| (decimal(text), is_accepted)));

    let float = |number| [number, 0.0].map(Value::Float);
    let pairs = [(0.0, true), (0.25, true), (-0.25, true), (0.25, false), (-0.0, false)];
    check_pairs("FLOAT", "", &pairs.map(|(number, is_accepted)| (float(number), is_accepted)));
}

#[test]
fn unique_expression_keys_with_null_conflict_unless_nulls_are_distinct() {
    for (nulls, are_distinct) in [("NULLS DISTINCT", true), ("NULLS NOT DISTINCT", false)] {
        let pairs = [
            ([Value::Null, Value::Integer(1)], true),
            ([Value::Integer(1), Value::Null], true),
            ([Value::Integer(1), Value::Null], are_distinct),
            ([Value::Integer(1), Value::Integer(1)], true),
            ([Value::Integer(1), Value::Integer(1)], false),
        ];
        check_pairs("INTEGER", nulls, &pairs);
    }
}
