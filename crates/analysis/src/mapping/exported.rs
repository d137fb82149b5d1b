//! Maps the decisions of a Parquet export. Their values are already prepared, so they are neither computed
//! nor tokenized again, and the policy's `[import]` section does not apply.

use super::{
    Arrival, ColumnMapping, EVENT_TIME, Header, HeaderError, PastEvent, RowError, label_text, parse,
};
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
    pub(super) backlog_time: Option<usize>,
    pub(super) label_commit_time: Option<usize>,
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

        if overrides.arrival_time.as_deref().is_some_and(|name| name != EVENT_TIME) {
            let problem = "exported decisions have their own arrival times; omit --arrival-time";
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

        let follows_arrival = event.follows_arrival() && overrides.arrival_time.is_none();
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
            arrival: Arrival::OnTime,
            arrival_time: find(lake::TIME).filter(|_| follows_arrival),
            action: find(lake::ACTION),
            exported: Some(ExportedColumns {
                values,
                policy: find(lake::POLICY),
                origin: find(lake::ORIGIN),
                backlog_time: find(lake::BACKLOG_TIME),
                label_commit_time: find(lake::LABEL_COMMIT_TIME),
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

        let time_in = |column: Option<usize>| {
            let value = column.map(|column| value_in(column, Type::Timestamp)).transpose()?;
            Ok(if let Some(Value::Timestamp(time_us)) = value { Some(time_us) } else { None })
        };

        // As on a server, imported events are replayed at their own times.
        let origin = columns.origin.and_then(&cell);
        let commit_us = time_in(self.arrival_time)?.filter(|_| origin != Some(lake::IMPORT));

        let mut label = None;
        let mut label_known_us = None;
        let mut has_untimed_label = false;
        if let Some((column, label_type)) = self.label
            && let Some(text) = cell(column)
        {
            label = Some(label_text(text, label_type).map_err(|reason| invalid(column, reason))?);

            // The export gives a label without a time that of its commit. One that was imported together with
            // its event is hidden like a label with that time.
            let known_us = time_in(self.label_time)?;
            let event_commit_us = time_in(self.arrival_time)?;
            has_untimed_label = event_commit_us.is_some()
                && known_us > event_commit_us
                && known_us == time_in(columns.label_commit_time)?;

            label_known_us = match known_us {
                Some(_) if has_untimed_label => known_us,
                // A label can arrive before the time of an event whose sender's clock is ahead.
                Some(known_us) => Some(known_us.max(at_us)),
                None => self.options.label_delay_us.map(|delay_us| at_us + delay_us),
            };
        }

        // Only a backlog has events that are older than the policy accepts from a caller.
        let time_us = commit_us.unwrap_or(at_us);
        let is_old = time_us.saturating_sub(at_us) > policy.event.max_age_us();
        let backlog_us = time_in(columns.backlog_time)?.or(is_old.then_some(at_us));
        let arrival = match self.arrival_time {
            Some(_) => Arrival::Recorded { time_us, backlog_us, has_untimed_label },
            None => self.arrival,
        };

        let action = self.action.and_then(cell);
        let is_refusal = origin == Some(lake::REFUSAL);
        Ok(PastEvent { values, at_us, label, label_known_us, action, is_refusal, arrival })
    }
}
