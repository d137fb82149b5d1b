//! Compares unique expression indexes with a brute-force duplicate check, for each table organization.

use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::sync::Arc;
use tollgate_schema::{
    ddl,
    record::{decode_row, encode_row},
    row::RowBuf,
    types::Type,
    value::Value,
};
use tollgate_storage::{
    Store,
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
