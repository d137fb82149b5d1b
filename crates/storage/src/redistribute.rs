//! Unlogged copying of streams and their views between stores, for changing the partition count offline.
//!
//! A view over a stream cannot be recomputed, because it also aggregates rows that have been trimmed.

use crate::{Store, WriteError, key, stream::StreamRows, view::visible, view_row};
use std::collections::BTreeMap;
use tollgate_schema::{catalog::TableId, row::RowRef};

impl Store {
    /// Empties a stream and sets the offset of its next row.
    pub fn reset_stream(&mut self, stream: TableId, offset: u64) {
        let width = self.catalog.table(stream).layout.fixed_width;
        *self.table_mut(stream).stream_mut() = StreamRows::new(width, offset);
    }

    /// Appends a row to a stream without updating its views, and returns the row's offset.
    pub fn load_stream_row(
        &mut self,
        stream: TableId,
        row: RowRef<'_>,
        at_us: i64,
    ) -> Result<u64, WriteError> {
        self.table_mut(stream).stream_mut().append(row, at_us).ok_or(WriteError::Full { table: stream })
    }

    /// Adds each group of a view over a stream to the store that `target_of` selects for its row. If that
    /// store already has the group, the aggregates are combined.
    ///
    /// # Errors
    ///
    /// Fails if a combined sum overflows. The targets must then be discarded.
    pub fn copy_groups(
        &self,
        view: TableId,
        targets: &mut [Store],
        target_of: &dyn Fn(RowRef<'_>) -> Option<usize>,
    ) -> Result<(), WriteError> {
        let source = self.view(view);
        let plan = &source.plan;

        let mut distinct: BTreeMap<&[u8], Vec<RowRef<'_>>> = BTreeMap::new();
        for (_, value) in source.values.rows.pages.iter() {
            let length = key::encoded_len(&plan.key, value.tail).expect("a value starts with its group key");
            distinct.entry(&value.tail[..length]).or_default().push(value);
        }

        for (_, row) in source.rows.pages.iter() {
            let Some(target) = target_of(visible(plan, row)) else { continue };
            let target = &mut targets[target].views[usize::from(view)];
            let target = target.as_mut().expect("the stores have the same catalog");
            let group = key::of_row(row, &plan.key);
            let mut merged = row.to_buf();

            if let Some(other) = target.remove(&group) {
                view_row::merge(plan, &mut merged, other.as_ref())
                    .map_err(|_| WriteError::SumOverflow { view })?;
            }

            // A value that both sides have was counted twice when their distinct counts were added.
            for value in distinct.get(&group[..]).into_iter().flatten() {
                if !target.values.merge(*value) {
                    view_row::discount_value(plan, &mut merged, &value.tail[group.len()..]);
                }
            }

            if !target.load(merged.as_ref()) {
                return Err(WriteError::Full { table: view });
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Store, dynamic};
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeSet, sync::Arc};
    use tollgate_schema::{ddl, value::Value};

    #[test]
    fn merged_views_equal_a_view_of_all_rows() {
        let items = "COUNT(*) AS a, COUNT(n) AS b, SUM(n) AS c, SUM(f) AS d, MIN(n) AS e, MAX(t) AS h, \
                     COUNT(DISTINCT t) AS i, COUNT(DISTINCT n) AS j";
        let ddl = format!(
            "CREATE STREAM s (g VARCHAR(8), n BIGINT, f FLOAT, t VARCHAR(8));
             CREATE VIEW grouped AS SELECT g, {items} FROM s GROUP BY g;
             CREATE VIEW total AS SELECT {items} FROM s;"
        );

        let catalog = Arc::new(ddl::parse(&ddl).unwrap());
        let mut random = SmallRng::seed_from_u64(1);
        let new = || Store::new(catalog.clone());
        let mut whole = new();
        let mut merged = [new()];

        for _ in 0..4 {
            let mut part = new();
            for number in 0..60 {
                let group = random.random_range(-20..20i64);
                let amount = random.random_range(-4..4i64);
                let label = random.random_range(-3..3i64);
                let text = |value: i64| Value::Varchar(value.to_string());
                let row =
                    [text(group), Value::BigInt(amount), Value::Float(amount as f64 / 7.0), text(label)];
                let row = row.map(|value| if random.random_bool(0.4) { Value::Null } else { value });
                dynamic::insert(&mut whole, 0, &row, 0).unwrap();
                dynamic::insert(if number < 50 { &mut part } else { &mut merged[0] }, 0, &row, 0).unwrap();
            }

            for view in [1, 2] {
                part.copy_groups(view, &mut merged, &|_| Some(0)).unwrap();
                let rows = |store: &Store| {
                    BTreeSet::from_iter(
                        store.scan(view).map(|row| [row.row().fixed, row.row().tail].concat()),
                    )
                };
                assert_eq!(rows(&merged[0]), rows(&whole));
            }
        }
    }
}
