//! Maps the decisions of a Parquet export. Their values are already prepared, so they are neither computed
//! nor tokenized again, and the policy's `[import]` section does not apply.

use super::{ColumnMapping, Header, HeaderError, PastEvent, RowError, label_text, parse};
use crate::times::parse_time;
use tollgate_rules::{
    Policies, Policy,
    formats::prepare,
    model::{ImportDefaults, OutputField},
};
use tollgate_schema::{catalog::Catalog, lake, types::Type, value::Value};

/// The columns of exported decisions.
#[derive(Debug)]
pub(super) struct ExportedColumns {
    /// The column of each of the event's values.
    pub(super) values: Vec<Option<usize>>,
    pub(super) policy: Option<usize>,
    pub(super) origin: Option<usize>,
    /// The columns of the commit time and the offset.
    order: [Option<usize>; 2],
    /// The full names of the other policies that write the same table.
    siblings: Vec<String>,
}

impl ColumnMapping {
    pub(super) fn for_export(
        policy: &Policy,
        policies: &Policies,
        catalog: &Catalog,
        headers: &[String],
        overrides: &ImportDefaults,
    ) -> Result<ColumnMapping, HeaderError> {
        let event = &policy.event;
        if overrides.label_column.is_some() || overrides.label_time.is_some() {
            let problem = "exported decisions have their own labels; omit --label-column and --label-time";
            return Err(HeaderError(problem.to_string()));
        }

        let is_used = headers.iter().map(|name| name.starts_with("tollgate_")).collect();
        let mut header = Header { names: headers, options: overrides, is_used };
        let values: Vec<_> =
            event.names.iter().map(|name| header.column_for(name)).collect::<Result<_, _>>()?;
        let missing = (0..values.len()).filter(|position| values[*position].is_none()).map(|position| {
            let is_required = [Some(event.time), Some(event.home), event.id].contains(&Some(position));
            (event.names[position].as_str(), is_required)
        });
        let mut warnings = header.check(&Vec::from_iter(missing), &[])?;

        let find = |name: &str| headers.iter().position(|header| header == name);
        if find(lake::LABEL).is_none() {
            warnings.push(
                "the events are the raw files of an export, without its labels, erasures and restores; read \
                 them with tollgate.spark.read_lake"
                    .to_string(),
            );
        }

        if event.uses_caller_time() {
            warnings.push(
                "events and labels are replayed in the order of their times, so the values differ from the \
                 server's around those that arrived late"
                    .to_string(),
            );
        }

        let label_type = event.label.map(|column| catalog.table(event.table).columns[column].column_type);
        let writers =
            policies.iter().filter(|other| other.stores_decisions() && other.event.table == event.table);
        let siblings =
            writers.map(|other| other.id.full_name.clone()).filter(|name| *name != policy.id.full_name);

        Ok(ColumnMapping {
            warnings,
            headers: headers.to_vec(),
            options: overrides.clone(),
            fields: Vec::new(),
            time_field: None,
            time_column: None,
            time_parts: Vec::new(),
            has_row_times: false,
            numeric_columns: Vec::new(),
            label: find(lake::LABEL).zip(label_type),
            label_time: find(lake::LABEL_TIME),
            action: find(lake::ACTION),
            exported: Some(ExportedColumns {
                values,
                policy: find(lake::POLICY),
                origin: find(lake::ORIGIN),
                order: [lake::TIME, lake::OFFSET].map(find),
                siblings: siblings.collect(),
            }),
        })
    }

    /// Returns the full name of the policy that decided a row, if it is another one that writes the same
    /// table. Such a row belongs in the histories, but has that policy's fields.
    pub fn other_policy<'r>(&self, cell: impl Fn(usize) -> Option<&'r str>) -> Option<&'r str> {
        let ExportedColumns { policy, siblings, .. } = self.exported.as_ref()?;
        policy.and_then(cell).filter(|name| siblings.iter().any(|sibling| sibling == name))
    }

    /// Returns the position of an exported decision in the commit order, or zeros for any other row.
    pub fn commit_order<'r>(&self, cell: impl Fn(usize) -> Option<&'r str>) -> [i64; 2] {
        let Some(ExportedColumns { order: [time, offset], .. }) = self.exported else { return [0; 2] };
        let time_us = time.and_then(&cell).and_then(parse_time);
        let offset = offset.and_then(&cell).and_then(|text| text.parse().ok());
        [time_us, offset].map(Option::unwrap_or_default)
    }

    pub(super) fn read_exported<'r>(
        &self,
        columns: &ExportedColumns,
        policy: &Policy,
        cell: impl Fn(usize) -> Option<&'r str>,
        mut values: Vec<Value>,
    ) -> Result<PastEvent<'r>, RowError> {
        if self.other_policy(&cell).is_some() {
            return Err(RowError::new(format!("another policy than {} decided it", policy.id.full_name)));
        }

        let invalid = |column: usize, reason: String| RowError {
            column: Some(column),
            ..RowError::new(format!("{}: {reason}", self.headers[column]))
        };
        let value_in = |column: usize, value_type| match (cell(column), value_type) {
            (None, _) => Ok(Value::Null),
            (Some(text), Type::Timestamp) if let Some(time_us) = parse_time(text) => {
                Ok(Value::Timestamp(time_us))
            }
            (Some(text), _) => parse(text, value_type).map_err(|reason| invalid(column, reason)),
        };

        values.clear();
        for (position, column) in columns.values.iter().enumerate() {
            let value_type = policy.event.type_of(OutputField::Value(position));
            values.push(column.map_or(Ok(Value::Null), |column| value_in(column, value_type))?);
        }
        let at_us = prepare::check_prepared(&policy.event, &mut values);
        let at_us = at_us.map_err(|error| RowError::new(error.to_string()))?;

        let mut label = None;
        let mut label_known_us = None;
        if let Some((column, label_type)) = self.label
            && let Some(text) = cell(column)
        {
            label = Some(label_text(text, label_type).map_err(|reason| invalid(column, reason))?);

            // A label can arrive before the time of an event whose sender's clock is ahead.
            label_known_us =
                match self.label_time.map(|column| value_in(column, Type::Timestamp)).transpose()? {
                    Some(Value::Timestamp(known_us)) => Some(known_us.max(at_us)),
                    _ => self.options.label_delay_us.map(|delay_us| at_us + delay_us),
                };
        }

        let is_refusal = columns.origin.and_then(&cell) == Some(lake::REFUSAL);
        Ok(PastEvent { values, at_us, label, label_known_us, action: self.action.and_then(cell), is_refusal })
    }
}
