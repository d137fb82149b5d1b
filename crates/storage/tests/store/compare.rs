//! Assertions that a store or read snapshot matches the model.

use crate::model::{Model, Rows, columns, key};
use rand::{RngExt, rngs::SmallRng};
use std::ops::Bound;
use tollgate_schema::{
    catalog::{TableId, TableKind},
    record,
    row::{RowBuf, RowRef},
};
use tollgate_storage::{
    ReadSnapshot, RowCow, Store,
    tier::{Direction, RowStream},
};

fn sorted(rows: impl Iterator<Item = RowBuf>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows: Vec<_> = rows.map(|row| (row.fixed, row.tail)).collect();
    rows.sort();
    rows
}

fn bufs<'a>(rows: impl Iterator<Item = RowRef<'a>>) -> Vec<RowBuf> {
    rows.map(|row| row.to_buf()).collect()
}

/// Checks a stream in both directions. `expected` is in ascending order.
fn check_directions<'a>(expected: &[RowBuf], rows: impl Fn(Direction) -> RowStream<'a>) {
    let owned = |direction| rows(direction).map(|row| row.row().to_buf());
    assert!(owned(Direction::Forward).eq(expected.iter().cloned()));
    assert!(owned(Direction::Backward).eq(expected.iter().rev().cloned()));
}

/// Checks the streaming reads of a table.
fn check_readers(model: &Model, store: &Store, table: TableId) {
    let def = model.def(table);
    let snapshot = store.freeze();
    for reader in [store.reader(table), snapshot.reader(table)] {
        let mut rows = Vec::new();
        let visited = reader.visit::<()>(&mut |batch| {
            rows.extend(bufs(batch.drain(..)));
            Ok(())
        });

        visited.unwrap();
        check_scan(model, table, rows.into_iter().map(RowCow::Computed));
        if let Some(primary) = &def.primary_key {
            for row in model.rows(table) {
                assert_eq!(reader.get(&key(def, &primary.columns, row)).unwrap().row(), row.as_ref());
            }
        } else {
            for (key, rows) in model.histories(table) {
                check_directions(&rows, |direction| reader.history(&key, i64::MIN..=i64::MAX, direction));
            }
        }
    }
}

/// Checks a full scan of a table, stream or view.
fn check_scan<'a>(model: &Model, table: TableId, rows: impl Iterator<Item = RowCow<'a>>) {
    let def = model.def(table);
    match &def.kind {
        TableKind::Table(_) => {
            let found = sorted(rows.map(|row| row.row().to_buf()));
            assert_eq!(found, sorted(model.rows(table).iter().cloned()), "{}", def.name);
        }
        TableKind::Stream { .. } => {
            let stream = &model.tables[usize::from(table)];
            let expected = stream.appended[stream.first_offset as usize..].iter().map(|(_, row)| row.clone());
            assert!(rows.map(|row| row.row().to_buf()).eq(expected), "{}", def.name);
        }
        TableKind::View(_) => {
            // 0.0 and -0.0 are equal, so a view may return either.
            let text = |row: Vec<_>| format!("{row:?}").replace("Float(-0.0)", "Float(0.0)");
            let mut found = Vec::from_iter(rows.map(|row| text(record::decode_row(def, row.row()))));
            found.sort();

            let expected = model.view_rows(table).expect("no sum overflows");
            let mut expected = Vec::from_iter(expected.into_iter().map(text));
            expected.sort();

            assert_eq!(found, expected, "{}", def.name);
        }
    }
}

pub(crate) fn check_snapshot(model: &Model, snapshot: &ReadSnapshot) {
    for table in 0..model.catalog.tables.len() as TableId {
        check_scan(model, table, snapshot.scan(table));
        if model.def(table).is_stream() {
            let stream = &model.tables[usize::from(table)];
            assert_eq!(snapshot.stream_bounds(table), (stream.first_offset, stream.appended.len() as u64));

            let rows = snapshot
                .stream_read(table, 0, usize::MAX)
                .map(|(offset, at, row)| (offset, at, row.row().to_buf()));
            let expected = stream.appended.iter().enumerate().skip(stream.first_offset as usize);
            let expected = expected.map(|(offset, (at, row))| (offset as u64, *at, row.clone()));
            assert!(rows.eq(expected));
        }
    }
}

pub(crate) fn check_store(model: &Model, store: &Store, random: &mut SmallRng) {
    for table in 0..model.catalog.tables.len() as TableId {
        check_scan(model, table, store.scan(table));
        match &model.def(table).kind {
            TableKind::Table(_) => check_table(model, store, table, random),
            TableKind::Stream { .. } => check_stream(model, store, table, random),
            TableKind::View(_) => check_view(model, store, table),
        }
    }
}

fn check_table(model: &Model, store: &Store, table: TableId, random: &mut SmallRng) {
    let def = model.def(table);
    assert_eq!(store.count(table), model.rows(table).len() as u64);

    if let Some(primary) = &def.primary_key {
        for row in model.rows(table) {
            let id = store.find(table, &key(def, &primary.columns, row)).expect("the row is found");
            assert_eq!(store.row(table, id), row.as_ref());
        }
    }

    if store.has_disk_rows(table) {
        check_readers(model, store, table);
    }
    if model.history(table).is_some() {
        check_history(model, store, table, random);
    }

    let indexes = def.indexes.iter().map(|index| &index.columns);
    for (index, index_columns) in indexes.chain(def.uniques.iter().map(|unique| &unique.columns)).enumerate()
    {
        check_index(model, store, table, index, index_columns, random);
    }
}

fn check_history(model: &Model, store: &Store, table: TableId, random: &mut SmallRng) {
    let (_, time) = model.history(table).expect("a history");
    let def = model.def(table);
    for (key_bytes, rows) in model.histories(table) {
        let history = store.history_bytes(table, &key_bytes);
        assert_eq!(history.len(), rows.len());
        assert!(history.eq(rows.iter().rev().map(RowBuf::as_ref)));

        let until = random.random_range(-2_100_000..13_000_000i64);
        let early = rows
            .iter()
            .rev()
            .filter(|row| key(def, &[time], row) <= (until ^ i64::MIN).to_be_bytes().to_vec());
        let early: Vec<_> = early.collect();
        let found = store.history_bytes(table, &key_bytes).up_to(until);
        assert_eq!(found.len(), early.len());

        let mut expected = early.iter();
        found.visit(|row| {
            assert_eq!(Some(row), expected.next().map(|row| row.as_ref()));
            true
        });
        assert_eq!(expected.next(), None);
        assert!(found.eq(early.into_iter().map(RowBuf::as_ref)));
    }
}

fn check_index(
    model: &Model,
    store: &Store,
    table: TableId,
    index: usize,
    index_columns: &[usize],
    random: &mut SmallRng,
) {
    let def = model.def(table);
    let key_of = |row: &RowBuf| key(def, index_columns, row);
    let mut rows: Vec<(Vec<u8>, &RowBuf)> = model.rows(table).iter().map(|row| (key_of(row), row)).collect();
    rows.sort_by(|(left, _), (right, _)| left.cmp(right));

    // Like real callers, use bounds that consist of whole columns.
    let mut bound = || -> Bound<Vec<u8>> {
        let row = crate::generate::row(&model.catalog, table, random);
        let count = random.random_range(1..=index_columns.len());
        let prefix = key(def, &index_columns[..count], &row);
        match random.random_range(0..5) {
            0 => Bound::Unbounded,
            1 | 2 => Bound::Included(prefix),
            _ => Bound::Excluded(prefix),
        }
    };

    for round in 0..4 {
        let from = bound();
        let to = if round == 0 && from != Bound::Unbounded { from.clone() } else { bound() };
        let from = from.as_ref().map(Vec::as_slice);
        let to = to.as_ref().map(Vec::as_slice);
        let found = bufs(store.index_range(table, index, from, to));

        if store.has_disk_rows(table) {
            for reader in [store.reader(table), store.freeze().reader(table)] {
                check_directions(&found, |direction| reader.index_range(index, from, to, direction));
            }
        }

        let is_within = |key: &Vec<u8>| {
            let above = match from {
                Bound::Unbounded => true,
                Bound::Included(from) => key.as_slice() >= from,
                Bound::Excluded(from) => key.as_slice() > from && !key.starts_with(from),
            };

            above
                && match to {
                    Bound::Unbounded => true,
                    Bound::Included(to) => key.as_slice() <= to || key.starts_with(to),
                    Bound::Excluded(to) => key.as_slice() < to,
                }
        };

        let expected: Vec<_> = rows.iter().filter(|(key, _)| is_within(key)).collect();
        assert!(
            found.iter().map(key_of).eq(expected.iter().map(|(key, _)| key.clone())),
            "{} {index}",
            def.name
        );
        assert_eq!(sorted(found.into_iter()), sorted(expected.into_iter().map(|(_, row)| (*row).clone())));
    }
}

fn check_stream(model: &Model, store: &Store, table: TableId, random: &mut SmallRng) {
    let stream = &model.tables[usize::from(table)];
    let end = stream.appended.len() as u64;
    assert_eq!(store.stream_bounds(table), (stream.first_offset, end));

    let from = random.random_range(0..=end + 2);
    let expected = stream.appended.iter().enumerate().skip(from.max(stream.first_offset) as usize).take(10);
    let expected = expected.map(|(offset, (at, row))| (offset as u64, *at, row.clone()));
    assert!(
        store
            .stream_read(table, from, 10)
            .map(|(offset, at, row)| (offset, at, row.row().to_buf()))
            .eq(expected)
    );
    check_slice(stream, store, table, random);
}

/// Checks that a slice has the right rows and respects its offset and size limits.
fn check_slice(stream: &Rows, store: &Store, table: TableId, random: &mut SmallRng) {
    let end = stream.appended.len() as u64;
    let from = random.random_range(0..=end + 2);
    let before = random.random_range(0..=end + 2);
    let bytes = random.random_range(0..6000);
    let slice = store.stream_slice(table, from, before, bytes).load().unwrap();
    let before = before.clamp(stream.first_offset, end);
    assert_eq!(slice.bounds(), (stream.first_offset, before));

    let first = from.max(stream.first_offset).min(end);
    let all = stream.appended.iter().enumerate().take(before as usize).skip(first as usize);
    let expected: Vec<_> = all.map(|(offset, (at, row))| (offset as u64, *at, row.as_ref())).collect();
    let rows: Vec<_> = slice.rows().collect();
    assert_eq!(rows, expected[..rows.len()]);

    let image = |row: &RowRef<'_>| 8 + row.fixed.len() + row.tail.len();
    let taken: usize = rows.iter().map(|(_, _, row)| image(row)).sum();
    let is_all = rows.len() == expected.len();
    assert!(is_all || (!rows.is_empty() && taken >= bytes), "{taken} bytes instead of {bytes}");

    let without_last = taken - rows.last().map_or(0, |(_, _, row)| image(row));
    assert!(
        rows.len() <= 1 || without_last < bytes,
        "the slice already had {without_last} bytes before its last row, but the limit is {bytes}"
    );
}

fn check_view(model: &Model, store: &Store, table: TableId) {
    let def = model.def(table);
    let TableKind::View(view) = &def.kind else { panic!("expected a view") };
    let groups: Vec<usize> = (0..view.groups.len()).collect();
    assert!(columns(def, &groups).len() == groups.len());

    for row in store.scan(table) {
        let row = row.row().to_buf();
        let found = store.view_find(table, &key(def, &groups, &row)).expect("the group is found");
        assert_eq!(found.row(), row.as_ref());
    }
}
