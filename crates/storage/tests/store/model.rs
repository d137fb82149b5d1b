//! A naive reference model that keeps rows in insertion order and recomputes everything else from scratch.

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc};
use tollgate_schema::{
    catalog::{
        Aggregate, Catalog, CompareOp, Comparison, GroupExpr, TableDef, TableId, TableKind,
        TableOrganization, ViewDef,
    },
    expression::{
        ExpressionError,
        time_window::{time_window, truncate},
    },
    record,
    row::{RowBuf, Slot},
    value::{Decimal, Value, compare, convert},
};
use tollgate_storage::{
    UniqueKey, WriteError,
    key::{self, KeyColumn},
};

#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub catalog: Arc<Catalog>,
    pub tables: Vec<Rows>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Rows {
    pub rows: Vec<RowBuf>,
    /// For a stream, every row ever appended, with its timestamp.
    pub appended: Vec<(i64, RowBuf)>,
    pub first_offset: u64,
}

pub(crate) fn columns(table: &TableDef, columns: &[usize]) -> Vec<KeyColumn> {
    let column = |&position: &usize| KeyColumn {
        slot: table.layout.slots[position],
        column_type: table.columns[position].column_type,
    };
    columns.iter().map(column).collect()
}

pub(crate) fn key(table: &TableDef, key_columns: &[usize], row: &RowBuf) -> Vec<u8> {
    key::of_row(row.as_ref(), &columns(table, key_columns))
}

impl Model {
    pub(crate) fn new(catalog: Arc<Catalog>) -> Model {
        let tables = vec![Rows::default(); catalog.tables.len()];
        Model { catalog, tables }
    }

    pub(crate) fn def(&self, table: TableId) -> &TableDef {
        self.catalog.table(table)
    }

    pub(crate) fn rows(&self, table: TableId) -> &Vec<RowBuf> {
        &self.tables[usize::from(table)].rows
    }

    fn unique_keys(&self, table: TableId) -> Vec<(UniqueKey, Vec<usize>)> {
        let def = self.def(table);
        let primary = def.primary_key.iter().map(|primary| (UniqueKey::Primary, primary.columns.clone()));
        let indexes = def.indexes.iter().enumerate().filter(|(_, index)| index.unique);
        let indexes = indexes.map(|(position, index)| (UniqueKey::Index(position), index.columns.clone()));
        let uniques = def
            .uniques
            .iter()
            .enumerate()
            .map(|(position, unique)| (UniqueKey::Unique(position), unique.columns.clone()));
        primary.chain(indexes).chain(uniques).collect()
    }

    /// Inserts, updates or deletes a row, and returns the result that the store is expected to return.
    pub(crate) fn change(
        &mut self,
        table: TableId,
        old: Option<usize>,
        new: Option<RowBuf>,
    ) -> Result<(), WriteError> {
        if let Some(new) = &new {
            for (unique, key_columns) in self.unique_keys(table) {
                let wanted = key(self.def(table), &key_columns, new);
                let others =
                    self.rows(table).iter().enumerate().filter(|(position, _)| Some(*position) != old);
                if others.into_iter().any(|(_, other)| key(self.def(table), &key_columns, other) == wanted) {
                    return Err(WriteError::Duplicate { table, key: unique });
                }
            }
        }

        let before = self.tables[usize::from(table)].clone();
        let rows = &mut self.tables[usize::from(table)].rows;
        match (old, new) {
            (Some(old), Some(new)) => rows[old] = new,
            (Some(old), None) => {
                rows.remove(old);
            }
            (None, Some(new)) => rows.push(new),
            (None, None) => {}
        }

        let result = self.check_sums(table);
        if result.is_err() {
            self.tables[usize::from(table)] = before;
        }
        result
    }

    pub(crate) fn append(
        &mut self,
        stream: TableId,
        timestamp_us: i64,
        row: RowBuf,
    ) -> Result<(), WriteError> {
        self.tables[usize::from(stream)].appended.push((timestamp_us, row));

        let result = self.check_sums(stream);
        if result.is_err() {
            self.tables[usize::from(stream)].appended.pop();
        }
        result
    }

    fn check_sums(&self, source: TableId) -> Result<(), WriteError> {
        for view in 0..self.catalog.tables.len() as TableId {
            if let TableKind::View(definition) = &self.def(view).kind
                && definition.source == source
            {
                self.view_rows(view)?;
            }
        }

        Ok(())
    }

    /// Returns the key and timestamp columns of a history table.
    pub(crate) fn history(&self, table: TableId) -> Option<(usize, usize)> {
        match self.def(table).kind {
            TableKind::Table(TableOrganization::History { key, time }) => Some((key, time)),
            _ => None,
        }
    }

    /// Returns the rows of a history table by key, oldest first.
    pub(crate) fn histories(&self, table: TableId) -> BTreeMap<Vec<u8>, Vec<RowBuf>> {
        let (key_column, time) = self.history(table).expect("a history");
        let mut keys: BTreeMap<Vec<u8>, Vec<RowBuf>> = BTreeMap::new();
        for row in self.rows(table) {
            keys.entry(key(self.def(table), &[key_column], row)).or_default().push(row.clone());
        }

        for rows in keys.values_mut() {
            rows.sort_by_key(|row| key(self.def(table), &[time], row));
        }

        keys
    }

    /// Returns the position of the last row equal to `row`.
    pub(crate) fn last_equal(&self, table: TableId, row: &RowBuf) -> Option<usize> {
        self.rows(table).iter().rposition(|other| other == row)
    }

    /// Computes the rows of a view, ordered by group.
    pub(crate) fn view_rows(&self, view: TableId) -> Result<Vec<Vec<Value>>, WriteError> {
        let TableKind::View(definition) = &self.def(view).kind else { panic!("not a view") };
        let source = self.def(definition.source);
        let rows = if source.is_stream() {
            self.tables[usize::from(definition.source)].appended.iter().map(|(_, row)| row).collect()
        } else {
            self.rows(definition.source).iter().collect::<Vec<_>>()
        };

        let mut groups: BTreeMap<Vec<u8>, Group> = BTreeMap::new();
        if definition.groups.is_empty() {
            groups.insert(sort_key(&[]), Default::default());
        }

        for row in rows {
            let values = record::decode_row(source, row.as_ref());
            let Some(values) =
                with_computed(definition, values).map_err(|error| WriteError::Expression { view, error })?
            else {
                continue;
            };

            let group: Vec<Value> =
                definition.groups.iter().map(|group| group_value(group, &values)).collect();
            let entry = groups.entry(sort_key(&group)).or_default();
            entry.0 = group;
            entry.1.push(values);
        }

        let rows = groups.into_values().map(|(group, rows)| view_row(definition, group, &rows));
        rows.collect::<Option<_>>().ok_or(WriteError::SumOverflow { view })
    }
}

/// The values of a group, and its rows.
type Group = (Vec<Value>, Vec<Vec<Value>>);

/// Appends the view's computed values to a row. Returns `None` if the filter excludes it.
fn with_computed(view: &ViewDef, mut values: Vec<Value>) -> Result<Option<Vec<Value>>, ExpressionError> {
    let source_columns = values.len();
    let compute = |count: usize, values: &mut Vec<Value>| {
        while values.len() < count {
            let computed = &view.computed[values.len() - source_columns];
            let column = &|column: usize| values[column].clone();
            let value = computed.expression.value(column)?;
            values.push(convert(&value, computed.column_type).expect("the value has the expression's type"));
        }
        Ok::<_, ExpressionError>(())
    };

    for comparison in &view.filter {
        compute(comparison.column + 1, &mut values)?;
        if !holds(comparison, &values) {
            return Ok(None);
        }
    }

    compute(source_columns + view.computed.len(), &mut values)?;
    Ok(Some(values))
}

fn sort_key(group: &[Value]) -> Vec<u8> {
    format!("{group:?}").replace("Float(-0.0)", "Float(0.0)").into_bytes()
}

fn holds(comparison: &Comparison, values: &[Value]) -> bool {
    let value = &values[comparison.column];
    match comparison.op {
        CompareOp::IsNull => return *value == Value::Null,
        CompareOp::IsNotNull => return *value != Value::Null,
        _ => {}
    }

    let order = compare(value, &comparison.value);
    *value != Value::Null
        && match comparison.op {
            CompareOp::Equal => order == Ordering::Equal,
            CompareOp::NotEqual => order != Ordering::Equal,
            CompareOp::Less => order == Ordering::Less,
            CompareOp::LessOrEqual => order != Ordering::Greater,
            CompareOp::Greater => order == Ordering::Greater,
            CompareOp::GreaterOrEqual => order != Ordering::Less,
            CompareOp::IsNull | CompareOp::IsNotNull => unreachable!("handled above"),
        }
}

fn group_value(group: &GroupExpr, values: &[Value]) -> Value {
    let time = |column: usize, window: &dyn Fn(i64) -> i64| match values[column] {
        Value::Timestamp(time_us) => Value::Timestamp(window(time_us)),
        _ => Value::Null,
    };

    match *group {
        GroupExpr::Column(column) => values[column].clone(),
        GroupExpr::Truncate { unit, column } => time(column, &|time_us| truncate(unit, time_us)),
        GroupExpr::TimeWindow { unit, count, column, end } => {
            time(column, &|time_us| time_window(unit, count, time_us, end))
        }
    }
}

fn view_row(view: &ViewDef, group: Vec<Value>, rows: &[Vec<Value>]) -> Option<Vec<Value>> {
    let mut row = group;
    for aggregate in &view.aggregates {
        let values_of = |column: usize| {
            let values = rows.iter().map(move |row| row[column].clone());
            values.filter(|value| *value != Value::Null)
        };

        row.push(match *aggregate {
            Aggregate::CountAll => Value::BigInt(rows.len() as i64),
            Aggregate::Count(column) => Value::BigInt(values_of(column).count() as i64),
            Aggregate::CountDistinct(column) => {
                let mut distinct: Vec<String> = values_of(column).map(|value| format!("{value:?}")).collect();
                distinct.sort();
                distinct.dedup();
                Value::BigInt(distinct.len() as i64)
            }
            Aggregate::Min(column) => values_of(column).min_by(compare).unwrap_or(Value::Null),
            Aggregate::Max(column) => values_of(column).max_by(compare).unwrap_or(Value::Null),
            Aggregate::Sum(column) => sum(values_of(column))?,
        });
    }

    Some(row)
}

fn sum(values: impl Iterator<Item = Value>) -> Option<Value> {
    let mut integers = None::<i128>;
    let mut floats = None::<f64>;
    let mut decimals = None::<(i128, i128)>;
    const SPLIT: i128 = 10i128.pow(30);

    for value in values {
        match value {
            // The generated values are chosen so that these sums are exact.
            Value::Float(value) => floats = Some(floats.unwrap_or(0.0) + value),
            Value::Decimal(Decimal(value)) => {
                let (high, low) = decimals.unwrap_or_default();
                decimals = Some((high + value / SPLIT, low + value % SPLIT));
            }
            value => {
                integers = Some(integers.unwrap_or(0) + i128::from(value.as_integer().expect("a number")));
            }
        }
    }

    Some(match (integers, floats, decimals) {
        (Some(sum), ..) => Value::BigInt(i64::try_from(sum).ok().filter(|sum| *sum != i64::MIN)?),
        (_, Some(sum), _) => Value::Float(sum),
        (.., Some((high, low))) => {
            let sum = high.checked_mul(SPLIT)?.checked_add(low)?;
            Value::Decimal(Decimal::from_unscaled(sum)?)
        }
        _ => Value::Null,
    })
}

/// Returns whether a column is stored in the fixed part of a row.
pub(crate) fn is_fixed(table: &TableDef, column: usize) -> bool {
    matches!(table.layout.slots[column], Slot::Fixed { .. })
}
