//! Scans of system views.

use super::{Context, Flow, Partitions, Sink, scan::Filter};
use crate::{
    Datum, SqlError,
    error::Result,
    plan::{Load, Scan, ViewScan},
    system_view::ViewFilter,
};
use std::collections::BTreeSet;

/// The cost of decoding a row of a view, in rows of a table.
const ROW_COST: usize = 16;

impl ViewScan {
    #[inline(never)]
    pub(super) fn run(
        &self,
        scan: &Scan,
        context: &mut Context<'_>,
        filter: impl Filter,
        sink: Sink<'_>,
    ) -> Result<Flow> {
        let Partitions::Snapshots(partitions) = context.partitions else {
            return Err(SqlError::unsupported("reading a system view in a transaction"));
        };

        let mut from = Vec::new();
        let mut to = Vec::new();
        context.compute(&self.from, &mut from)?;
        context.compute(&self.to, &mut to)?;

        let time = |bound: &Datum| matches!(bound, Datum::Timestamp(_)).then(|| bound.integer());
        let times = from.iter().filter_map(time).fold(i64::MIN, i64::max)
            ..=to.iter().filter_map(time).fold(i64::MAX, i64::min);
        let value = self.key.as_ref().map(|(_, key)| key.value(context)).transpose()?;
        #[expect(clippy::mutable_key_type, reason = "the cached sort key of jsonb never changes its order")]
        let keys = match (self.key.as_ref().map(|(column, _)| *column), &value) {
            _ if times.is_empty() => BTreeSet::new(),
            (column, Some(Datum::Array(all))) => all.iter().map(|value| column.zip(Some(value))).collect(),
            (column, value) => BTreeSet::from([column.zip(value.as_ref())]),
        };

        let columns = self.view.definition().columns;
        let mut flow = Flow::Continue;
        for key in keys {
            context.spend(ROW_COST * partitions.len())?;
            let key = key.map(|(column, value)| (columns[column].0, value));
            self.view.scan(partitions, &ViewFilter { key, times: times.clone() }, &mut |row| {
                context.spend(ROW_COST)?;
                // A row of another key in the same list would be returned twice.
                let row = row.filter(|row| key.is_none_or(|(name, value)| row(name) == *value));
                let Some(row) = row else { return Ok(true) };
                let read = |load: &Load, slot: &mut Datum| *slot = row(columns[load.slot - scan.first].0);
                if scan.load_and_filter(context, filter, read)? {
                    flow = sink(context)?;
                }

                Ok(flow == Flow::Continue)
            })?;
            if flow == Flow::Stop {
                break;
            }
        }

        Ok(flow)
    }
}
