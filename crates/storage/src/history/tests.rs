//! Model-based tests that compare a history table with sorted vectors.

use super::*;
use crate::{RowPrefetch, key::KeyColumn};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_schema::{
    row::{RowBuf, Slot},
    types::Type,
};

/// Creates a table with an INTEGER key, a timestamp, an INTEGER value and, if `has_tails`, a string.
fn history(has_tails: bool) -> HistoryRows {
    let key = KeyColumn { slot: Slot::Fixed { offset: 0 }, column_type: Type::Integer };
    HistoryRows::new(16, has_tails, Keying::new(vec![key]), TimeColumn { offset: 4 })
}

fn row(key: i32, time: i64, number: i32, has_tails: bool) -> RowBuf {
    let fixed = [&key.to_le_bytes()[..], &time.to_le_bytes(), &number.to_le_bytes()].concat();
    let mut row = RowBuf { fixed, tail: Vec::new() };
    if has_tails {
        row.push_tail(Some(number.to_string().as_bytes()));
    }

    row
}

fn key_history(history: &HistoryRows, key: i32) -> MemoryHistory<'_> {
    history.rows_of(history.keying.probe_integer(i64::from(key)).expect("an integer key"))
}

fn check(history: &HistoryRows, model: &[Vec<(i64, RowBuf)>]) {
    for (key, rows) in model.iter().enumerate() {
        let found = key_history(history, key as i32);
        assert_eq!(found.count(), rows.len());

        let probe = history.keying.probe_integer(key as i64).expect("an integer key");
        assert!(rows.len() < 1000 || history.directories.get(history.head(probe)).is_some());

        let mut oldest_first = Vec::new();
        history.scan(probe, -1, |_| true, &mut 3, |time, row| oldest_first.push((time, row.to_buf())));
        assert_eq!(&oldest_first, rows);

        let mut expected = found;
        crate::History::in_memory(found).visit(|row| expected.next() == Some(row));
        assert_eq!(expected.next(), None);
        assert_eq!(found.is_empty(), rows.is_empty());
        assert!(found.eq(rows.iter().rev().map(|(_, row)| row.as_ref())));
    }

    check_batched_searches(history, model);
    assert_eq!(history.count(), model.iter().map(|rows| rows.len() as u64).sum::<u64>());
    assert_eq!(history.keys().count(), model.iter().filter(|rows| !rows.is_empty()).count());
}

/// Searches for timestamps before, within and after each key's rows, and for a missing key.
fn check_batched_searches(history: &HistoryRows, model: &[Vec<(i64, RowBuf)>]) {
    let rows_of = |key: usize| model.get(key).map_or(&[][..], Vec::as_slice);
    let sampled_times = |key| rows_of(key).iter().step_by(rows_of(key).len() / 7 + 1).map(|(time, _)| *time);
    let times = |key| sampled_times(key).chain([i64::MIN, i64::MAX]).map(move |time| (key, time));
    let probe = |key| history.keying.probe_integer(key as i64).expect("an integer key");

    for searches in (0..=model.len()).flat_map(times).collect::<Vec<_>>().chunks(RowPrefetch::KEYS) {
        let wanted: Vec<_> = searches.iter().map(|(key, time)| (probe(*key), *time)).collect();
        let found = history.up_to_each(&wanted);
        assert_eq!(found.len(), searches.len());

        for (found, (key, time)) in found.into_iter().zip(searches) {
            let early = rows_of(*key).iter().rev().filter(|(other, _)| other <= time);
            assert!(found.eq(early.map(|(_, row)| row.as_ref())));
        }
    }
}

#[test]
fn random_operations_match_model() {
    for (seed, has_tails, times) in [(1, false, 3000), (2, true, 40), (3, false, 1)] {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut history = history(has_tails);
        let mut model: Vec<Vec<(i64, RowBuf)>> = vec![Vec::new(); 6];
        let mut undo: Vec<(usize, RowBuf, Option<usize>)> = Vec::new();

        for step in 0..12_000i32 {
            // One key has most of the rows.
            let key = random.random_range(0..12usize).min(5);
            let late = random.random_range(0..4) == 0;
            let time = if late { random.random_range(0..times) } else { i64::from(step) * times / 12_000 };
            let new = row(key as i32, time, random.random_range(0..3), has_tails);
            let position = model[key].partition_point(|(other, _)| *other <= time);
            let grows = step % 4000 < 2500;

            match random.random_range(0..10) {
                choice if choice < if grows { 7 } else { 3 } => {
                    assert!(history.insert(new.as_ref()));
                    model[key].insert(position, (time, new.clone()));
                    undo.push((key, new, None));
                }
                7 if !undo.is_empty() => {
                    // Undo the last change.
                    let (key, row, equals_after) = undo.pop().expect("the undo list is not empty");
                    let time = history.time.read(&row.fixed);
                    let position = model[key].partition_point(|(other, _)| *other <= time);
                    match equals_after {
                        None => {
                            history.remove_last(row.as_ref());
                            model[key].remove(position - 1);
                        }
                        Some(equals_after) => {
                            assert!(history.insert_before(row.as_ref(), equals_after));
                            model[key].insert(position - equals_after, (time, row));
                        }
                    }
                }
                _ if !model[key].is_empty() => {
                    let any = model[key][random.random_range(0..model[key].len())].1.clone();
                    let time = history.time.read(&any.fixed);
                    let index = model[key]
                        .iter()
                        .rposition(|(_, row)| *row == any)
                        .expect("the row was picked from the model");
                    let position = model[key].partition_point(|(other, _)| *other <= time);
                    assert_eq!(history.remove_equal(any.as_ref()), Some(position - 1 - index));

                    model[key].remove(index);
                    undo.push((key, any, Some(position - 1 - index)));
                    if model[key].iter().all(|(_, other)| *other != new) {
                        assert_eq!(history.remove_equal(new.as_ref()), None);
                    }
                }
                _ => {}
            }

            if step % 500 == 0 {
                check(&history, &model);
            }
        }

        check(&history, &model);
        let late = random.random_range(0..times);
        let early = model[5].iter().rev().filter(|(time, _)| *time <= late);
        assert!(key_history(&history, 5).up_to(late).eq(early.map(|(_, row)| row.as_ref())));
    }
}

#[test]
fn bulk_load_matches_model() {
    let mut history = history(true);
    let mut model = vec![Vec::new(); 300];
    for (key, key_rows) in model.iter_mut().enumerate() {
        let rows: Vec<RowBuf> =
            (0..key as i32 + 1).map(|number| row(key as i32, i64::from(number / 3), number, true)).collect();
        let refs: Vec<RowRef<'_>> = rows.iter().map(RowBuf::as_ref).collect();

        // Load in two parts, as when a key spans two snapshot sections.
        let (first, second) = refs.split_at(refs.len() - refs.len() / 3);
        assert!(history.load_key(first));
        assert!(second.is_empty() || history.load_key(second));
        key_rows.extend(rows.into_iter().map(|row| (history.time.read(&row.fixed), row)));
    }

    check(&history, &model);
}

#[test]
fn supports_maximum_row_width() {
    let key = KeyColumn { slot: Slot::Fixed { offset: 0 }, column_type: Type::BigInt };
    let width = tollgate_schema::row::HISTORY_ROW_BYTES_MAX - tollgate_schema::row::TAIL_REF_BYTES;
    let mut history = HistoryRows::new(width, true, Keying::new(vec![key]), TimeColumn { offset: 8 });
    let mut rows = Vec::new();

    for number in 0..20u8 {
        let mut row = RowBuf { fixed: vec![0; width], tail: vec![0; 4] };
        row.fixed[8] = number * 7 % 20;
        rows.push(row);
    }

    for row in rows.iter() {
        assert!(history.insert(row.as_ref()));
    }

    rows.sort_by_key(|row| row.fixed[8]);
    let found = history.rows_of(history.keying.probe_integer(0).expect("an integer key"));
    assert!(found.eq(rows.iter().rev().map(RowBuf::as_ref)));
}

#[test]
fn exhausted_size_class_falls_back_to_other_classes() {
    for pages_left in [[100, 1, 1, 1, 1, 1], [1, 0, 0, 0, 0, 100]] {
        let mut history = history(false);
        history.chunks.skip_addresses(pages_left);
        let mut model = Vec::new();
        for key in 0..40 {
            let timed = |time| (time, row(key, time, 0, false));
            let rows: Vec<_> = (0..200).map(timed).collect();
            let even: Vec<_> = rows.iter().step_by(2).map(|(_, row)| row.as_ref()).collect();
            assert!(history.load_key(&even));
            assert!(rows.iter().skip(1).step_by(2).all(|(_, row)| history.insert(row.as_ref())));
            model.push(rows);
        }

        check(&history, &model);
    }
}
