//! What became of an event: a chargeback, the issuer's answer, a challenge. A *label* comes later, by the
//! event's id alone, and is written into a column of its row, where rules see it from then on.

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
    struct EventLabel {
        /// The event's own id.
        id: String,
        /// `None` takes a label back.
        label: Option<String>,
    }
}

message! {
    /// The ids whose events got no label.
    struct LabelReport {
        unknown: Vec<String>,
        /// Events of several customers have each of these.
        ambiguous: Vec<String>,
    }
}

/// Why an ambiguous id gets no label, and what to do, to be read behind the id.
pub const AMBIGUOUS: &str = "events of several customers have this id, so none is labelled: set the \
                             column of the one that is meant by an UPDATE";

/// What came of a label.
enum LabelOutcome {
    Written,
    Unknown,
    Ambiguous,
}

system_call! {
    /// Labels events.
    Label("@Label") -> LabelReport {
        policy: PolicyName,
        /// `None`: the policy's `label`.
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
            Err(Abort::Row(reason)) => return Err(Abort::user(format!("the label of {id}: {reason}"))),
            Err(other) => return Err(other),
        }
    }
    Ok(report)
}

/// The procedure that says later what became of an event, by the event's id alone:
/// `JudgePayment.label(id, label)`. Answers 1, or 0 if the event is not known. `None`: the policy has no
/// column for that.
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
            let raw = reader.next_param().map_err(ParameterError::from)?.expect("they were counted");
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
    let named = |name| policy.event.later.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let column = name.map_or(policy.event.label, |name| Some(named(name)?.1));
    column.filter(|_| policy.event.id.is_some()).ok_or_else(|| {
        let key = name.map_or("`label`".to_string(), |name| format!("later = [\"{name}\"]"));
        Abort::user(format!("{} takes no such labels: its [event] needs `id` and {key}", policy.id.full_name))
    })
}

/// What an event's row has in that column, unless that is NULL or its default.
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

pub(crate) fn is_labelled_as_fraud(
    event_table: &EventTable,
    sources: &DataSources,
    store: &Store,
    id: &DecisionId,
) -> Result<bool, Abort> {
    let Some(column) = event_table.label else { return Ok(false) };
    Ok(event_table.is_fraud(label_of(event_table, sources, store, id, column)?.as_deref()))
}

/// An event of another customer may have that id, too. To call both a fraud would refuse an honest one's
/// payments and take his rewards for good. A label is taken back from all of them.
fn apply_label(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    id: &DecisionId,
    column: usize,
    label: Option<&str>,
) -> Result<LabelOutcome, Abort> {
    let has_it = |partition: &usize| policy.sources.own_tables.has_decision(partitions.store(*partition), id);
    let homes: SmallVec<[usize; 2]> = (0..partitions.count()).filter(has_it).collect();
    if homes.len() > 1 && label.is_some() {
        return Ok(LabelOutcome::Ambiguous);
    }
    let mut is_known = false;
    for home in homes {
        is_known |= label_in(policy, partitions, home, id, column, label)?;
    }
    Ok(if is_known { LabelOutcome::Written } else { LabelOutcome::Unknown })
}

/// Whether the event is known in that partition, and so has the label now.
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
    let mut later = policy.event.later.iter();
    let (column_name, _) = later.find(|(_, known)| *known == column).expect("it is set later");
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

/// Whether that has changed the event's row. `None`: the row is gone.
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

/// The event's own row, if it is still there.
fn event_row(
    event_table: &EventTable,
    store: &Store,
    decision: &StoredDecision<'_>,
) -> Result<Option<RowBuf>, Abort> {
    let table = store.catalog().table(event_table.table);
    let value = |position: usize| decision.event.get(position).unwrap_or(&Value::Null);
    let id = event_table.id.and_then(|id| Some((event_table.column_of(id)?, value(id))));
    let is_it =
        |row: RowRef<'_>| id.is_none_or(|(column, id)| record::column_value(table, row, column) == *id);
    // An UPDATE may have given it another time.
    let moved = |rows: Timeline<'_>| id.and_then(|_| newest_row(rows, is_it));
    let mut found = None;
    match RowPath::of(event_table, table) {
        Some(RowPath::PrimaryKey(values)) => {
            let key: Vec<Value> = values.into_iter().map(value).cloned().collect();
            dynamic::visit_rows(store, event_table.table, &key, &mut |row| {
                found = is_it(row).then(|| row.to_buf());
                Ok::<(), dynamic::DynamicError>(())
            })?;
        }
        Some(RowPath::Timeline { key, path: HistoryPath { table, index, time_offset, .. } }) => {
            let rows = Timeline { stores: &[store], table, index, key: value(key) };
            rows.visit(decision.at_us, |row| {
                let is_then = row.integer(time_offset, 8) == decision.at_us;
                found = (is_then && is_it(row)).then(|| row.to_buf());
                is_then && found.is_none()
            });
            found = found.or_else(|| moved(rows));
        }
        Some(RowPath::History { key }) => {
            let rows = Timeline { stores: &[store], table: event_table.table, index: None, key: value(key) };
            let (time, at) = (event_table.column_of(event_table.time), Value::Timestamp(decision.at_us));
            let is_then =
                |row: RowRef<'_>| time.is_none_or(|time| record::column_value(table, row, time) == at);
            found = newest_row(rows, |row| is_then(row) && is_it(row)).or_else(|| moved(rows));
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

/// How an event's row is found by the event's values, each named by its position.
pub(crate) enum RowPath {
    PrimaryKey(Vec<usize>),
    /// Among the rows that have this key and the event's time.
    Timeline {
        key: usize,
        path: HistoryPath,
    },
    /// Among all rows of this key, for they lie in the order of another time.
    History {
        key: usize,
    },
}

impl RowPath {
    /// `None`: neither a key nor an index of the table leads there.
    pub(crate) fn of(event: &EventTable, table: &TableDef) -> Option<RowPath> {
        let value_of = |column: usize| match event.fills.get(column) {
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
