//! Aggregate maintenance: adds a source row to a stored view row, or retracts it.

use crate::{
    exact_sum::{self, Overflow},
    key::{self, KeyColumn},
    values::{COUNT_MAX, Values},
    view_plan::{AggregateKind, AggregatePlan, COUNT_BYTES, ViewPlan, is_null},
};
use tollgate_schema::row::{RowBuf, RowRef, Slot, TAIL_NULL};

/// The strategy for maintaining MIN and MAX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extremes {
    /// Stores all values in a multiset, so that rows can be retracted.
    Exact,
    /// Stores only the current extreme. To retract a row, the caller must also restore the old view row.
    CurrentOnly,
}

/// Adds a row to the COUNT and SUM aggregates in `image`, or retracts it. Returns the group's new row count.
///
/// After an overflow error, `image` must be discarded. With `ignore_overflow`, the accumulator stays exact
/// and only the visible sum is stale. An infinite or NaN term always fails, because no accumulator holds it.
pub(crate) fn accumulate(
    plan: &ViewPlan,
    image: &mut RowBuf,
    row: RowRef<'_>,
    retract: bool,
    ignore_overflow: bool,
) -> Result<u64, Overflow> {
    for aggregate in &plan.aggregates {
        // Aggregates ignore NULL inputs. `COUNT(*)` has no input column.
        if aggregate.column.is_some_and(|column| is_null(row, column)) {
            continue;
        }

        match aggregate.kind {
            AggregateKind::Count => {
                step_count(target(aggregate, image), retract);
            }
            AggregateKind::Sum { state } => sum(aggregate, state, image, row, retract, ignore_overflow)?,
            AggregateKind::CountDistinct | AggregateKind::Min | AggregateKind::Max => {}
        }
    }

    Ok(step_count(&mut image.fixed[plan.visible_width..][..COUNT_BYTES], retract))
}

/// Adds the aggregates of `other`, a stored row of the same group, to `image`. The caller must then call
/// [`discount_value`] for each distinct value that both rows have counted.
pub(crate) fn merge(plan: &ViewPlan, image: &mut RowBuf, other: RowRef<'_>) -> Result<(), Overflow> {
    let add = |image: &mut RowBuf, offset: usize, bytes: usize| {
        exact_sum::merge(&mut image.fixed[offset..][..bytes], &other.fixed[offset..][..bytes]);
    };
    add(image, plan.visible_width, COUNT_BYTES);

    for aggregate in plan.aggregates.iter().filter(|aggregate| !is_null(other, aggregate.target)) {
        match (aggregate.kind, aggregate.target.slot) {
            (AggregateKind::Count | AggregateKind::CountDistinct, Slot::Fixed { offset }) => {
                add(image, offset as usize, COUNT_BYTES);
            }
            (AggregateKind::Sum { state }, _) => {
                let column = aggregate.column.expect("a sum has a column");
                add(image, state, COUNT_BYTES);
                add(image, state + COUNT_BYTES, exact_sum::sum_bytes(column.column_type));
                write_visible_sum(aggregate, state, image)?;
            }
            _ => update_extreme(aggregate, aggregate.target, image, other),
        }
    }

    Ok(())
}

/// Decrements the COUNT(DISTINCT) aggregate of `value`, a multiset key without its group key.
pub(crate) fn discount_value(plan: &ViewPlan, image: &mut RowBuf, value: &[u8]) {
    // This reverses the encoding in `values_prefix`.
    let position = u16::from_be_bytes([value[0], value[1]]) >> 1;
    step_count(target(&plan.aggregates[usize::from(position)], image), true);
}

/// Increments or decrements a counter and returns its new value.
fn step_count(count: &mut [u8], retract: bool) -> u64 {
    let old = u64::from_le_bytes((&*count).try_into().expect("eight bytes"));
    let new = if retract { old - 1 } else { old + 1 };
    count.copy_from_slice(&new.to_le_bytes());
    new
}

/// Returns the bytes of the aggregate's output column.
fn target<'a>(aggregate: &AggregatePlan, image: &'a mut RowBuf) -> &'a mut [u8] {
    let Slot::Fixed { offset } = aggregate.target.slot else {
        unreachable!("counts and sums have a fixed width")
    };
    let width = aggregate.target.width().expect("a fixed slot has a fixed type");
    &mut image.fixed[offset as usize..][..width]
}

fn sum(
    aggregate: &AggregatePlan,
    state: usize,
    image: &mut RowBuf,
    row: RowRef<'_>,
    retract: bool,
    ignore_overflow: bool,
) -> Result<(), Overflow> {
    let column = aggregate.column.expect("a sum has a column");
    let Slot::Fixed { offset } = column.slot else { unreachable!("only numeric columns are summed") };
    let bytes = exact_sum::sum_bytes(column.column_type);
    let terms = step_count(&mut image.fixed[state..][..COUNT_BYTES], retract);
    let sum = &mut image.fixed[state + COUNT_BYTES..][..bytes];

    exact_sum::add(sum, column.column_type, &row.fixed[offset as usize..], retract)?;
    // As in SQL, the sum of no values is NULL.
    if terms == 0 {
        write_value(image, aggregate.target, None);
        return Ok(());
    }

    let result = write_visible_sum(aggregate, state, image);
    if ignore_overflow { Ok(()) } else { result }
}

/// Converts a sum's accumulator and writes it to the output column.
fn write_visible_sum(aggregate: &AggregatePlan, state: usize, image: &mut RowBuf) -> Result<(), Overflow> {
    let column_type = aggregate.column.expect("a sum has a column").column_type;
    let mut visible = [0; 16];
    let visible = &mut visible[..aggregate.target.width().expect("sums have a fixed width")];
    exact_sum::read(
        &image.fixed[state + COUNT_BYTES..][..exact_sum::sum_bytes(column_type)],
        column_type,
        visible,
    )?;
    target(aggregate, image).copy_from_slice(visible);

    Ok(())
}

/// Returns whether every accumulator in a stored row is in range and matches its output column.
pub(crate) fn sums_are_valid(plan: &ViewPlan, row: RowRef<'_>) -> bool {
    let mut image = row.to_buf();
    plan.aggregates.iter().all(|aggregate| match aggregate.kind {
        AggregateKind::Sum { state } if image.fixed[state..][..COUNT_BYTES] != [0; COUNT_BYTES] => {
            // Recomputing the visible sum on a copy changes nothing if it was current.
            write_visible_sum(aggregate, state, &mut image).is_ok() && image.fixed == row.fixed
        }
        AggregateKind::Sum { .. } => is_null(row, aggregate.target),
        _ => true,
    })
}

/// Returns whether no counter in a stored row exceeds `COUNT_MAX`.
pub(crate) fn counts_are_valid(plan: &ViewPlan, row: RowRef<'_>) -> bool {
    let is_valid = |offset: usize| {
        let count = row.fixed[offset..][..COUNT_BYTES].try_into().expect("eight bytes");
        u64::from_le_bytes(count) <= COUNT_MAX
    };
    let is_aggregate_valid = |aggregate: &AggregatePlan| match (aggregate.kind, aggregate.target.slot) {
        (AggregateKind::Count | AggregateKind::CountDistinct, Slot::Fixed { offset }) => {
            is_valid(offset as usize)
        }
        (AggregateKind::Sum { state }, _) => is_valid(state),
        _ => true,
    };

    is_valid(plan.visible_width) && plan.aggregates.iter().all(is_aggregate_valid)
}

/// Adds a row to the MIN, MAX and COUNT(DISTINCT) aggregates in `image`, or retracts it.
pub(crate) fn accumulate_values(
    plan: &ViewPlan,
    image: &mut RowBuf,
    row: RowRef<'_>,
    retract: bool,
    extremes: Extremes,
    values: &mut dyn Values,
) {
    let mut key = Vec::new();
    for (position, aggregate) in plan.aggregates.iter().enumerate() {
        let Some(column) = aggregate.column.filter(|column| !is_null(row, *column)) else { continue };
        match (aggregate.kind, extremes) {
            (AggregateKind::Count | AggregateKind::Sum { .. }, _) => {}
            (AggregateKind::Min | AggregateKind::Max, Extremes::CurrentOnly) => {
                if !retract {
                    update_extreme(aggregate, column, image, row);
                }
            }
            (kind, _) => {
                let prefix = values_prefix(plan, image, position, &mut key);
                key::push_column(row, column, &mut key);
                let changed = values.change(&key, retract);
                match kind {
                    AggregateKind::CountDistinct if changed => {
                        step_count(target(aggregate, image), retract);
                    }
                    AggregateKind::CountDistinct => {}
                    _ => {
                        // A retraction may have removed the extreme, so read it from the multiset again.
                        let extreme = if kind == AggregateKind::Min {
                            values.first(&key[..prefix])
                        } else {
                            values.last(&key[..prefix])
                        };
                        write_value(image, aggregate.target, extreme.map(|value| &value[prefix..]));
                    }
                }
            }
        }
    }
}

/// Overwrites `key` with an aggregate's multiset prefix (the group key and aggregate number) and returns its
/// length.
fn values_prefix(plan: &ViewPlan, image: &RowBuf, aggregate: usize, key: &mut Vec<u8>) -> usize {
    key.clear();
    for column in &plan.key {
        key::push_column(image.as_ref(), *column, key);
    }

    // The shift keeps the last byte below 255, as `Values::last` requires.
    let number = (aggregate as u16) << 1;
    key.extend_from_slice(&number.to_be_bytes());
    key.len()
}

/// Stores the row's value if it is a new minimum or maximum.
fn update_extreme(aggregate: &AggregatePlan, column: KeyColumn, image: &mut RowBuf, row: RowRef<'_>) {
    let new = key::of_row(row, &[column]);
    if !is_null(image.as_ref(), aggregate.target) {
        let current = key::of_row(image.as_ref(), &[aggregate.target]);
        let is_beyond = if aggregate.kind == AggregateKind::Min { new < current } else { new > current };
        if !is_beyond {
            return;
        }
    }
    write_value(image, aggregate.target, Some(&new));
}

/// Writes a key-encoded value, or NULL for `None`, to a column of `image`.
fn write_value(image: &mut RowBuf, column: KeyColumn, encoded: Option<&[u8]>) {
    let value = encoded.map(|encoded| key::decode(&[column], encoded));
    match column.slot {
        Slot::Fixed { offset } => {
            let value = value.unwrap_or_else(|| crate::view_plan::null(column.column_type)).fixed;
            image.fixed[offset as usize..][..value.len()].copy_from_slice(&value);
        }
        Slot::Tail { ordinal } => {
            // The new value may have another length, so rebuild the whole tail.
            let old_tail = std::mem::take(&mut image.tail);
            let old = RowRef { fixed: &[], tail: &old_tail };
            for position in 0..count_tail_values(&old_tail) {
                if position == ordinal as usize {
                    image.push_tail(value.as_ref().and_then(|value| value.as_ref().tail_value(0)));
                } else {
                    image.push_tail(old.tail_value(position));
                }
            }
        }
    }
}

/// Returns the number of values in a well-formed tail.
pub(crate) fn count_tail_values(mut tail: &[u8]) -> usize {
    let mut count = 0;
    while let Some((length, rest)) = tail.split_first_chunk() {
        let length = u32::from_le_bytes(*length);
        tail = if length == TAIL_NULL { rest } else { &rest[length as usize..] };
        count += 1;
    }
    count
}
