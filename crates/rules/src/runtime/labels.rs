//! Labels, which record the eventual result of an event, such as a chargeback or the issuer's response. A
//! label arrives after the decision and refers to the event by ID. It is written to a column of the event's
//! row, where rules can read it.

use super::{
    ledgers, retention,
    stored_decision::StoredDecision,
    system_tables::{self, Partitions},
};
use crate::model::{
    ColumnSource, DataSources, DecisionId, EventTable, HistoryPath, Policies, Policy, PolicyName,
};
use smallvec::SmallVec;
use std::sync::Arc;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLabels},
    parameter::{FromParameter, Parameter, ParameterError},
    procedure::{Code, Kind, Procedure},
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_schema::{
    catalog::{TableDef, TableKind, TableOrganization},
    codec::ParamReader,
    record,
    row::{RowBuf, RowRef},
    types::VARCHAR_DEFAULT,
    value::Value,
};
use tollgate_storage::{
    Store, Timeline,
    dynamic::{self, RowChange},
};

message! {
    /// A label for one event.
    struct EventLabel {
        /// The event ID supplied by the caller.
        id: String,
        /// The label, or `None` to remove it.
        label: Option<String>,
    }
}

message! {
    /// The event IDs that could not be labeled.
    struct LabelReport {
        unknown: Vec<String>,
        /// The IDs shared by events of multiple customers.
        ambiguous: Vec<String>,
    }
}

/// The error for an ambiguous event ID. Callers prefix it with the ID.
pub const AMBIGUOUS: &str = "this ID is shared by events of multiple customers, so none was labeled; use UPDATE to set the column \
     on the intended row";

/// The result of applying a label.
enum LabelOutcome {
    Written,
    Unknown,
    Ambiguous,
}

system_call! {
    /// Labels events.
    Label("@Label") -> LabelReport {
        policy: PolicyName,
        /// The column to set. Defaults to the policy's `label` column.
        column: Option<String>,
        labels: Vec<EventLabel>,
    }
}

pub(crate) fn label(policies: &Policies, tx: &mut MultiTx<'_>, call: Label) -> Result<LabelReport, Abort> {
    let policy = policies.find(&call.policy)?;
    let column = label_column(policy, call.column.as_deref())?;
    let partitions = &mut Partitions::all(tx, &policy.sources);
    let mut report = LabelReport { unknown: Vec::new(), ambiguous: Vec::new() };
    for EventLabel { id, label } in call.labels {
        match apply_label(
            policy,
            partitions,
            &policy.event.decision_id_of_text(&id),
            column,
            label.as_deref(),
        ) {
            Ok(LabelOutcome::Written) => {}
            Ok(LabelOutcome::Unknown) => report.unknown.push(id),
            Ok(LabelOutcome::Ambiguous) => report.ambiguous.push(id),
            Err(Abort::Row(reason)) => return Err(Abort::user(format!("invalid label for {id}: {reason}"))),
            Err(other) => return Err(other),
        }
    }
    Ok(report)
}

/// Builds the procedure `<procedure>.label(id, label)`, which returns 1, or 0 if the event is unknown.
/// Returns `None` if the policy has no ID or label column.
pub(crate) fn label_procedure(policy: &Arc<Policy>) -> Option<Procedure> {
    let (label, id) = (policy.event.label?, policy.event.id?);
    let name = format!("{}.label", policy.trigger.procedure);
    let parameter = |name: &str, column_type, nullable| Parameter {
        name: name.to_string(),
        column_type,
        nullable,
        omittable: false,
    };
    let parameters = vec![
        parameter(&policy.event.names[id], policy.event.parameters[id].column_type, false),
        parameter("label", VARCHAR_DEFAULT, true),
    ];
    let (policy, procedure) = (policy.clone(), name.clone());
    let code = move |tx: &mut MultiTx<'_>, bytes: &[u8], results: &mut tollgate_procedures::Results<'_>| {
        let mut reader = ParamReader::new(bytes).map_err(ParameterError::from)?;
        if reader.total() != 2 {
            return Err(ParameterError::count(&procedure, 2, reader.total()).into());
        }
        let mut text = |position, name: &str| {
            let raw =
                reader.next_param().map_err(ParameterError::from)?.expect("the parameter count was checked");
            let read = Option::<String>::from_parameter(&raw);
            read.map_err(|reason| Abort::from(ParameterError::value(name, position, reason)))
        };
        let event = text(0, &policy.event.names[id])?.unwrap_or_default();
        let value = text(1, "label")?;
        let partitions = &mut Partitions::all(tx, &policy.sources);
        let id = policy.event.decision_id_of_text(&event);
        let rows = match apply_label(&policy, partitions, &id, label, value.as_deref())? {
            LabelOutcome::Written => 1i64,
            LabelOutcome::Unknown => 0,
            LabelOutcome::Ambiguous => return Err(Abort::user(format!("{event}: {AMBIGUOUS}"))),
        };
        results.scalar("modified_tuples", rows);
        Ok(())
    };
    let procedure = Procedure::new(&name, parameters, Kind::Multi, Code::Multi(Box::new(code)));
    Some(procedure.bounded())
}

pub(crate) fn label_column(policy: &Policy, name: Option<&str>) -> Result<usize, Abort> {
    let named = |name| policy.event.label_columns.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let column = name.map_or(policy.event.label, |name| Some(named(name)?.1));
    column.filter(|_| policy.event.id.is_some()).ok_or_else(|| {
        let key = name.map_or("`label`".to_string(), |name| format!("later = [\"{name}\"]"));
        Abort::user(format!(
            "cannot label events of {}: its [event] must set `id` and {key}",
            policy.id.full_name
        ))
    })
}

/// Returns the value of a label column in the event's row, unless it is NULL or the column default.
pub(crate) fn label_of(
    event_table: &EventTable,
    sources: &DataSources,
    store: &Store,
    id: &DecisionId,
    column: usize,
) -> Result<Option<String>, Abort> {
    let Some(known) = system_tables::decision_in(event_table, sources, store, id)? else { return Ok(None) };
    let (table, row) =
        (store.catalog().table(event_table.table), event_row(event_table, store, &known.decision)?);
    let label = row.map(|row| record::column_value(table, row.as_ref(), column));
    Ok(label.filter(|it| !it.is_null() && *it != table.columns[column].default).map(|it| it.to_string()))
}

pub(crate) fn is_labeled_as_fraud(
    event_table: &EventTable,
    sources: &DataSources,
    store: &Store,
    id: &DecisionId,
) -> Result<bool, Abort> {
    let Some(column) = event_table.label else { return Ok(false) };
    Ok(event_table.is_fraud(label_of(event_table, sources, store, id, column)?.as_deref()))
}

/// Labels the event with this ID. If events in several partitions share the ID, none is labeled: a wrong
/// fraud label would decline an honest customer's payments and permanently revoke their rewards. Removing a
/// label applies to all of them.
fn apply_label(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    id: &DecisionId,
    column: usize,
    label: Option<&str>,
) -> Result<LabelOutcome, Abort> {
    let has_decision =
        |partition: &usize| policy.sources.system_tables.has_decision(partitions.store(*partition), id);
    let homes: SmallVec<[usize; 2]> = (0..partitions.count()).filter(has_decision).collect();
    if homes.len() > 1 && label.is_some() {
        return Ok(LabelOutcome::Ambiguous);
    }
    let mut is_known = false;
    for home in homes {
        is_known |= label_in(policy, partitions, home, id, column, label)?;
    }
    Ok(if is_known { LabelOutcome::Written } else { LabelOutcome::Unknown })
}

/// Labels an event in one partition. Returns whether the event exists there.
pub(crate) fn label_in(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    partition: usize,
    id: &DecisionId,
    column: usize,
    label: Option<&str>,
) -> Result<bool, Abort> {
    let Some(known) =
        system_tables::decision_in(&policy.event, &policy.sources, partitions.store(partition), id)?
    else {
        return Ok(false);
    };
    let has_changed =
        write_label(&policy.event, partitions.store_mut(partition), &known.decision, column, label)?;
    if has_changed != Some(true) {
        return Ok(has_changed.is_some());
    }
    let mut later = policy.event.label_columns.iter();
    let (column_name, _) = later.find(|(_, known)| *known == column).expect("the column is a label column");
    let (at, expires) = (partitions.now_us, retention::expiry_us(policy, &known.decision));
    partitions.at(partition).tollgate_labels().upsert(TollgateLabels {
        id,
        at,
        column_name,
        label,
        expires,
    })?;
    if policy.event.label == Some(column) && policy.event.is_fraud(label) {
        ledgers::revoke_rewards(&policy.sources, partitions, &known)?;
    }
    Ok(true)
}

/// Writes a label to the event's row. Returns whether the row changed, or `None` if it no longer exists.
pub(crate) fn write_label(
    event_table: &EventTable,
    store: &mut Store,
    decision: &StoredDecision<'_>,
    column: usize,
    label: Option<&str>,
) -> Result<Option<bool>, Abort> {
    let Some(old) = event_row(event_table, store, decision)? else { return Ok(None) };
    let table = store.catalog().table(event_table.table);
    let mut values = record::decode_row(table, old.as_ref());
    values[column] = label.map_or_else(|| table.columns[column].default.clone(), Value::from);
    let mut new = RowBuf::default();
    record::encode_row(table, &values, decision.decided_us, &mut new.fixed, &mut new.tail)
        .map_err(|error| Abort::Row(error.to_string()))?;
    if new == old {
        return Ok(Some(false));
    }
    dynamic::change_rows(store, event_table.table, &[RowChange { old, new: Some(new) }])?;
    Ok(Some(true))
}

/// Returns the event's row, if it still exists.
fn event_row(
    event_table: &EventTable,
    store: &Store,
    decision: &StoredDecision<'_>,
) -> Result<Option<RowBuf>, Abort> {
    let table = store.catalog().table(event_table.table);
    let value = |position: usize| decision.event.get(position).unwrap_or(&Value::Null);
    let id = event_table.id.and_then(|id| Some((event_table.column_of(id)?, value(id))));
    let has_id =
        |row: RowRef<'_>| id.is_none_or(|(column, id)| record::column_value(table, row, column) == *id);
    // An UPDATE may have changed the row's timestamp.
    let moved = |rows: Timeline<'_>| id.and_then(|_| newest_row(rows, has_id));
    let mut found = None;
    match RowPath::of(event_table, table) {
        Some(RowPath::PrimaryKey(values)) => {
            let key: Vec<Value> = values.into_iter().map(value).cloned().collect();
            dynamic::visit_rows(store, event_table.table, &key, &mut |row| {
                found = has_id(row).then(|| row.to_buf());
                Ok::<(), dynamic::DynamicError>(())
            })?;
        }
        Some(RowPath::Timeline { key, path: HistoryPath { table, index, time_offset, .. } }) => {
            let rows = Timeline { stores: &[store], table, index, key: value(key) };
            rows.visit(decision.at_us, |row| {
                let has_time = row.integer(time_offset, 8) == decision.at_us;
                found = (has_time && has_id(row)).then(|| row.to_buf());
                has_time && found.is_none()
            });
            found = found.or_else(|| moved(rows));
        }
        Some(RowPath::History { key }) => {
            let rows = Timeline { stores: &[store], table: event_table.table, index: None, key: value(key) };
            let (time, at) = (event_table.column_of(event_table.time), Value::Timestamp(decision.at_us));
            let has_time =
                |row: RowRef<'_>| time.is_none_or(|time| record::column_value(table, row, time) == at);
            found = newest_row(rows, |row| has_time(row) && has_id(row)).or_else(|| moved(rows));
        }
        None => {}
    }
    Ok(found)
}

fn newest_row(rows: Timeline<'_>, is_wanted: impl Fn(RowRef<'_>) -> bool) -> Option<RowBuf> {
    let mut found = None;
    rows.visit(i64::MAX, |row| {
        found = is_wanted(row).then(|| row.to_buf());
        found.is_none()
    });
    found
}

/// The access path to an event's row. Key indexes refer to the event's values.
pub(crate) enum RowPath {
    PrimaryKey(Vec<usize>),
    /// A lookup by key and event timestamp.
    Timeline {
        key: usize,
        path: HistoryPath,
    },
    /// A scan of all rows of the key, for history tables that are ordered by a different timestamp.
    History {
        key: usize,
    },
}

impl RowPath {
    /// Returns the access path, or `None` if the table has no suitable key or index.
    pub(crate) fn of(event: &EventTable, table: &TableDef) -> Option<RowPath> {
        let value_of = |column: usize| match event.column_sources.get(column) {
            Some(&ColumnSource::Value(value)) => Some(value),
            _ => None,
        };
        let primary_key = table
            .primary_key
            .as_ref()
            .and_then(|key| key.columns.iter().map(|column| value_of(*column)).collect());
        primary_key.map(RowPath::PrimaryKey).or_else(|| {
            let column = table.partition_column?;
            let key = value_of(column)?;
            let path = event
                .column_of(event.time)
                .and_then(|time| HistoryPath::find(table, event.table, column, time));
            let is_history = matches!(table.kind, TableKind::Table(TableOrganization::History { .. }));
            path.map(|path| RowPath::Timeline { key, path })
                .or(is_history.then_some(RowPath::History { key }))
        })
    }
}
