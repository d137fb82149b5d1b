//! The compiled form of a view definition: its filter, group columns and aggregates.
//!
//! The values of computed expressions are appended to the source row as extra columns, so later steps treat
//! them like any other column.

use crate::{
    exact_sum::sum_bytes,
    key::{self, KeyColumn},
    shape::key_column,
};
use std::ops::Range;
use tollgate_schema::{
    catalog::{
        Aggregate, Catalog, CompareOp, Comparison, Computed, GroupExpr, TableDef, TableId, TableKind,
        TableOrganization, TimeUnit, ViewDef,
    },
    expression::{ExpressionError, scalar, time_window::time_window},
    record,
    row::{RowBuf, RowRef, Slot},
    types::Type,
    value::{NULL_BIGINT, NULL_FLOAT, Value, convert},
};

#[derive(Clone, Debug)]
pub(crate) struct ViewPlan {
    pub(crate) source: TableId,
    /// The source columns, excluding computed values.
    columns: Vec<KeyColumn>,
    computed: Vec<Computed>,
    filter: Vec<Condition>,
    groups: Vec<Group>,
    pub(crate) aggregates: Vec<AggregatePlan>,
    /// The size of the visible columns in a view row's fixed part.
    pub(crate) visible_width: usize,
    /// `visible_width` plus the internal state: the row count, and a term count and accumulator for each sum.
    pub(crate) stored_width: usize,
    pub(crate) has_tails: bool,
    /// The group columns within a view row.
    pub(crate) key: Vec<KeyColumn>,
}

#[derive(Clone, Debug)]
struct Group {
    column: KeyColumn,
    window: Option<(TimeUnit, u32, bool)>,
}

#[derive(Clone, Debug)]
struct Condition {
    column: KeyColumn,
    /// The number of computed values that must be evaluated before this condition.
    computed_count: usize,
    op: CompareOp,
    /// The encoded literal, or `None` if it is NULL or cannot be converted, in which case no comparison
    /// matches.
    literal: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
pub(crate) struct AggregatePlan {
    pub(crate) kind: AggregateKind,
    /// The input column in the source row, or `None` for `COUNT(*)`.
    pub(crate) column: Option<KeyColumn>,
    /// The output column in the view row.
    pub(crate) target: KeyColumn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AggregateKind {
    Count,
    CountDistinct,
    /// A sum. `state` is the offset in the stored row of the term count, which precedes the accumulator.
    Sum {
        state: usize,
    },
    Min,
    Max,
}

/// Size of each internal counter.
pub(crate) const COUNT_BYTES: usize = 8;

impl ViewPlan {
    pub(crate) fn new(catalog: &Catalog, table: &TableDef, view: &ViewDef) -> ViewPlan {
        let source = catalog.table(view.source);
        let types = source.columns.iter().map(|column| column.column_type);
        let types: Vec<Type> = types.chain(view.computed.iter().map(|value| value.column_type)).collect();
        let computed = view.computed.iter().map(|value| value.column_type);
        let slots = source.layout.clone().followed_by(computed).slots;
        let column = |position: usize| KeyColumn { slot: slots[position], column_type: types[position] };

        let visible_width = table.layout.fixed_width;
        let mut stored_width = visible_width + COUNT_BYTES;
        let mut aggregates = Vec::with_capacity(view.aggregates.len());
        for (position, aggregate) in view.aggregates.iter().enumerate() {
            let target = key_column(table, view.groups.len() + position);
            let (kind, input) = match *aggregate {
                Aggregate::CountAll => (AggregateKind::Count, None),
                Aggregate::Count(column) => (AggregateKind::Count, Some(column)),
                Aggregate::CountDistinct(column) => (AggregateKind::CountDistinct, Some(column)),
                Aggregate::Min(column) => (AggregateKind::Min, Some(column)),
                Aggregate::Max(column) => (AggregateKind::Max, Some(column)),
                Aggregate::Sum(column) => {
                    let state = stored_width;
                    stored_width += COUNT_BYTES + sum_bytes(types[column]);
                    (AggregateKind::Sum { state }, Some(column))
                }
            };

            aggregates.push(AggregatePlan { kind, column: input.map(column), target });
        }

        let condition = |comparison: &Comparison| {
            let computed_count = (comparison.column + 1).saturating_sub(source.columns.len());
            Condition::new(column(comparison.column), computed_count, comparison)
        };

        ViewPlan {
            source: view.source,
            columns: (0..source.columns.len()).map(column).collect(),
            computed: view.computed.clone(),
            filter: view.filter.iter().map(condition).collect(),
            groups: view.groups.iter().map(|group| Group::new(group, column)).collect(),
            aggregates,
            visible_width,
            stored_width,
            has_tails: table.layout.tail_columns > 0,
            key: (0..view.groups.len()).map(|column| key_column(table, column)).collect(),
        }
    }

    /// Returns whether a source row passes the filter. The view must have no computed expressions.
    pub(crate) fn admits(&self, row: RowRef<'_>) -> bool {
        debug_assert!(self.computed.is_empty(), "conditions on computed values need `admit`");
        self.filter.iter().all(|condition| condition.holds(row))
    }

    /// Returns the source row extended with its computed values, or `None` if the filter excludes it.
    ///
    /// The extended row is built in `buffer`. Evaluation stops at the first condition that does not hold.
    pub(crate) fn admit<'r>(
        &self,
        row: RowRef<'r>,
        buffer: &'r mut RowBuf,
    ) -> Result<Option<RowRef<'r>>, ExpressionError> {
        if self.computed.is_empty() {
            return Ok(self.admits(row).then_some(row));
        }
        let is_admitted = self.evaluate(row, buffer)?;
        Ok(is_admitted.then_some(buffer.as_ref()))
    }

    /// Writes the row and its computed values to `buffer`, and returns whether it passes the filter.
    fn evaluate(&self, row: RowRef<'_>, buffer: &mut RowBuf) -> Result<bool, ExpressionError> {
        buffer.fixed.clear();
        buffer.fixed.extend_from_slice(row.fixed);
        buffer.tail.clear();
        buffer.tail.extend_from_slice(row.tail);

        // Compute values only as needed, so that a condition can guard an expression that would fail.
        let mut computed_count = 0;
        for condition in &self.filter {
            self.compute(computed_count..condition.computed_count, row, buffer)?;
            computed_count = computed_count.max(condition.computed_count);
            if !condition.holds(buffer.as_ref()) {
                return Ok(false);
            }
        }

        self.compute(computed_count..self.computed.len(), row, buffer)?;
        Ok(true)
    }

    /// Evaluates the computed values in `range` and appends them to `buffer`.
    fn compute(
        &self,
        range: Range<usize>,
        row: RowRef<'_>,
        buffer: &mut RowBuf,
    ) -> Result<(), ExpressionError> {
        let column = |column: usize| {
            let KeyColumn { slot, column_type } = self.columns[column];
            record::value_at(row, slot, column_type)
        };

        // The range is reversed if an earlier condition already needed more values.
        for Computed { expression, column_type, .. } in self.computed.get(range).unwrap_or_default() {
            let value = scalar::cast(&expression.value(&column)?, *column_type)
                .map_err(|_| ExpressionError::Cast(*column_type))?;
            record::write(&value, *column_type, &mut buffer.fixed, &mut buffer.tail);
        }
        Ok(())
    }

    /// Overwrites `image` with the initial stored row for the group of `row`, with no rows aggregated yet.
    pub(crate) fn init_group(&self, row: RowRef<'_>, image: &mut RowBuf) {
        image.fixed.clear();
        image.tail.clear();
        for group in &self.groups {
            group.push(row, image);
        }

        for aggregate in &self.aggregates {
            let counts = matches!(aggregate.kind, AggregateKind::Count | AggregateKind::CountDistinct);
            match aggregate.target.width() {
                Some(_) if counts => image.fixed.extend_from_slice(&[0; 8]),
                _ => push_null(aggregate.target.column_type, image),
            }
        }

        image.fixed.resize(self.stored_width, 0);
    }

    /// Returns the latest timestamp in the time window identified by `value_us`. The window must be the last
    /// group column.
    pub(crate) fn latest_in_window(&self, value_us: i64) -> i64 {
        match self.groups.last().expect("a virtual view is grouped by time").window {
            None => value_us,
            _ if value_us == NULL_BIGINT => value_us,
            // Such a window is identified by its exclusive end, which saturates at the maximum.
            Some((_, _, true)) if value_us == i64::MAX => value_us,
            Some((_, _, true)) => value_us - 1,
            Some((unit, count, false)) => match time_window(unit, count, value_us, true) {
                i64::MAX => i64::MAX,
                end_us => end_us - 1,
            },
        }
    }

    /// Returns whether the view can be computed on read from a history table. It must group by the clustering
    /// key and then by a time window, and its sums must be unable to overflow.
    pub(crate) fn is_virtual(catalog: &Catalog, view: &ViewDef) -> bool {
        let source = catalog.table(view.source);
        let TableKind::Table(TableOrganization::History { key, time }) = source.kind else { return false };
        let is_time = match view.groups[..] {
            [GroupExpr::Column(group), GroupExpr::Column(column)]
            | [GroupExpr::Column(group), GroupExpr::Truncate { column, .. }]
            | [GroupExpr::Column(group), GroupExpr::TimeWindow { column, .. }] => {
                group == key && column == time
            }
            _ => false,
        };

        // These terms have at most 32 bits, and their sum has 64.
        let is_small = |aggregate: &Aggregate| match *aggregate {
            Aggregate::Sum(column) => {
                matches!(source.columns[column].column_type, Type::TinyInt | Type::SmallInt | Type::Integer)
            }
            _ => true,
        };

        // Expressions can fail, and such errors must be reported when the row is written.
        view.computed.is_empty() && is_time && view.aggregates.iter().all(is_small)
    }
}

impl Group {
    fn new(group: &GroupExpr, key_column: impl Fn(usize) -> KeyColumn) -> Group {
        let (column, window) = match *group {
            GroupExpr::Column(column) => (column, None),
            GroupExpr::Truncate { unit, column } => (column, Some((unit, 1, false))),
            GroupExpr::TimeWindow { unit, count, column, end } => (column, Some((unit, count, end))),
        };
        Group { column: key_column(column), window }
    }

    fn push(&self, row: RowRef<'_>, image: &mut RowBuf) {
        match (self.column.slot, self.window) {
            (Slot::Fixed { offset }, Some((unit, count, end))) => {
                let time_us = time_window(unit, count, row.integer(offset as usize, 8), end);
                image.fixed.extend_from_slice(&time_us.to_le_bytes());
            }
            (Slot::Fixed { offset }, None) => {
                let width = self.column.width().expect("a fixed slot has a fixed type");
                let mut value = &row.fixed[offset as usize..][..width];

                // Both zeros belong to one group, whose row must not depend on which of them came first.
                if self.column.column_type == Type::Float && value == (-0.0f64).to_le_bytes() {
                    value = &[0; 8];
                }
                image.fixed.extend_from_slice(value);
            }
            (Slot::Tail { ordinal }, _) => image.push_tail(row.tail_value(ordinal as usize)),
        }
    }
}

/// Returns a row that consists of a single NULL of type `column_type`.
pub(crate) fn null(column_type: Type) -> RowBuf {
    let mut row = RowBuf::default();
    push_null(column_type, &mut row);
    row
}

fn push_null(column_type: Type, image: &mut RowBuf) {
    match column_type.fixed_width() {
        None => image.push_tail(None),
        Some(_) if column_type == Type::Float => image.fixed.extend_from_slice(&NULL_FLOAT.to_le_bytes()),
        Some(width) => {
            // NULL is the type's minimum value, in little-endian order.
            image.fixed.extend(std::iter::repeat_n(0, width - 1));
            image.fixed.push(0x80);
        }
    }
}

/// Returns whether the row's value in `column` is NULL.
pub(crate) fn is_null(row: RowRef<'_>, column: KeyColumn) -> bool {
    match column.slot {
        Slot::Tail { ordinal } => row.tail_value(ordinal as usize).is_none(),
        Slot::Fixed { offset } => {
            let value =
                &row.fixed[offset as usize..][..column.width().expect("a fixed slot has a fixed type")];
            match column.column_type {
                Type::Float => f64::from_le_bytes(value.try_into().expect("eight bytes")) <= NULL_FLOAT,
                _ => value
                    .split_last()
                    .is_some_and(|(last, rest)| *last == 0x80 && rest.iter().all(|byte| *byte == 0)),
            }
        }
    }
}

impl Condition {
    fn new(column: KeyColumn, computed_count: usize, comparison: &Comparison) -> Condition {
        let literal = match convert(&comparison.value, column.column_type) {
            Err(_) | Ok(Value::Null) => None,
            Ok(value) => Some(encode_literal(&value, column.column_type)),
        };
        Condition { column, computed_count, op: comparison.op, literal }
    }

    fn holds(&self, row: RowRef<'_>) -> bool {
        let is_null = is_null(row, self.column);
        match self.op {
            CompareOp::IsNull => return is_null,
            CompareOp::IsNotNull => return !is_null,
            _ => {}
        }

        let Some(literal) = &self.literal else { return false };
        !is_null && self.op.holds(key::of_row(row, &[self.column]).as_slice().cmp(literal))
    }
}

/// Returns the key encoding of a non-NULL value of type `column_type`.
fn encode_literal(value: &Value, column_type: Type) -> Vec<u8> {
    let mut encoded = Vec::new();
    let mut fixed = |bytes: &[u8]| {
        encoded.resize(bytes.len(), 0);
        key::encode_fixed(bytes, column_type, &mut encoded);
    };

    match value {
        Value::Null => unreachable!("NULL literals are not encoded"),
        Value::TinyInt(value) => fixed(&value.to_le_bytes()),
        Value::SmallInt(value) => fixed(&value.to_le_bytes()),
        Value::Integer(value) => fixed(&value.to_le_bytes()),
        Value::BigInt(value) | Value::Timestamp(value) => fixed(&value.to_le_bytes()),
        Value::Float(value) => fixed(&value.to_le_bytes()),
        Value::Decimal(value) => fixed(&value.0.to_le_bytes()),
        Value::Varchar(value) => key::push_text(Some(value.as_bytes()), &mut encoded),
        Value::Varbinary(value) => key::push_text(Some(value), &mut encoded),
    }

    encoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::ddl;

    #[test]
    fn latest_in_window_precedes_next_window() {
        let text = "CREATE TABLE taps (card INTEGER NOT NULL, at TIMESTAMP);
            PARTITION TABLE taps ON COLUMN card; CREATE INDEX by_card ON taps (card, at);";
        for group in ["at", "TRUNCATE(MONTH, at)", "TIME_WINDOW(WEEK, 3, at)", "TIME_WINDOW(DAY, 2, at, END)"]
        {
            let view =
                format!("CREATE VIEW w (card, w) AS SELECT card, {group} FROM taps GROUP BY card, {group};");
            let catalog = ddl::parse(&format!("{text}{view}")).unwrap();
            let table = catalog.table(1);
            let TableKind::View(view) = &table.kind else { panic!("expected a view") };
            assert!(ViewPlan::is_virtual(&catalog, view));

            let plan = ViewPlan::new(&catalog, table, view);
            let window_of = |time_us: i64| {
                let fixed = [&[0; 4][..], &time_us.to_le_bytes()].concat();
                let mut image = RowBuf::default();
                plan.init_group(RowRef { fixed: &fixed, tail: &[] }, &mut image);
                image.as_ref().integer(4, 8)
            };

            for time_us in [i64::MIN, i64::MIN + 1, -86_400_000_001, -1, 0, 1_700_000_000_123_456, i64::MAX] {
                let latest = plan.latest_in_window(window_of(time_us));
                assert!(latest >= time_us, "{group} of {time_us}");
                assert_eq!(window_of(latest), window_of(time_us), "{group} of {time_us}");

                // Windows are clamped at both ends of the timestamp range.
                if latest < i64::MAX && time_us > i64::MIN + 1 {
                    assert!(window_of(latest + 1) > window_of(time_us), "{group} of {time_us}");
                }
            }
        }
    }
}
