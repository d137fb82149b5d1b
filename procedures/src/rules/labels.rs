//! What became of an event: a chargeback, the issuer's answer, a challenge. A *label* comes later, by the
//! event's id alone, and is written into a column of its row, where rules see it from then on.

use super::{
    Policies, PolicyName,
    own_tables::Partitions,
    policy::{EventTable, Fill, HistoryPath, Policy},
    stored::{DecisionId, StoredDecision},
};
use crate::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLabels},
    own_call::{message, own_call},
    parameter::{FromParameter, Parameter, ParameterError},
    procedure::{Code, Kind, Procedure},
    transaction::MultiTx,
};
use smallvec::SmallVec;
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Organisation, TableDef, TableKind},
    codec::ParamReader,
    dynamic::{self, RowChange},
    record,
    row::{RowBuf, RowRef},
    store::{Store, Timeline},
    types::VARCHAR_DEFAULT,
    value::Value,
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

own_call! {
    /// Labels events.
    Label("@Label") -> LabelReport {
        policy: PolicyName,
        /// `None`: the policy's `label`.
        column: Option<String>,
        labels: Vec<EventLabel>,
    }
}

pub(super) fn label(policies: &Policies, tx: &mut MultiTx<'_>, call: Label) -> Result<LabelReport, Abort> {
    let policy = policies.find(&call.policy)?;
    let column = policy.label_column(call.column.as_deref())?;
    let partitions = &mut Partitions::all(tx, policy);
    let mut report = LabelReport { unknown: Vec::new(), ambiguous: Vec::new() };
    for EventLabel { id, label } in call.labels {
        match policy.label(partitions, &policy.decision_id_of_text(&id), column, label.as_deref()) {
            Ok(LabelOutcome::Written) => {}
            Ok(LabelOutcome::Unknown) => report.unknown.push(id),
            Ok(LabelOutcome::Ambiguous) => report.ambiguous.push(id),
            Err(Abort::Row(reason)) => return Err(Abort::user(format!("the label of {id}: {reason}"))),
            Err(other) => return Err(other),
        }
    }
    Ok(report)
}

impl Policy {
    /// The procedure that says later what became of an event, by the event's id alone:
    /// `JudgePayment.label(id, label)`. Answers 1, or 0 if the event is not known. `None`: the policy has no
    /// column for that.
    pub(crate) fn label_procedure(self: &Arc<Policy>) -> Option<Procedure> {
        let (label, id) = (self.event.label?, self.event.id?);
        let name = format!("{}.label", self.procedure);
        let parameter = |name: &str, column_type, nullable| Parameter {
            name: name.to_string(),
            column_type,
            nullable,
            omittable: false,
        };
        let parameters = vec![
            parameter(&self.event.names[id], self.event.parameters[id].column_type, false),
            parameter("label", VARCHAR_DEFAULT, true),
        ];
        let (policy, procedure) = (self.clone(), name.clone());
        let code = move |tx: &mut MultiTx<'_>, bytes: &[u8], results: &mut crate::Results<'_>| {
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
            let partitions = &mut Partitions::all(tx, &policy);
            let id = policy.decision_id_of_text(&event);
            let rows = match policy.label(partitions, &id, label, value.as_deref())? {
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

    pub(super) fn label_column(&self, name: Option<&str>) -> Result<usize, Abort> {
        let named = |name| self.event.later.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        let column = name.map_or(self.event.label, |name| Some(named(name)?.1));
        column.filter(|_| self.event.id.is_some()).ok_or_else(|| {
            let key = name.map_or("`label`".to_string(), |name| format!("later = [\"{name}\"]"));
            Abort::user(format!("{} takes no such labels: its [event] needs `id` and {key}", self.full_name))
        })
    }

    pub(super) fn is_fraud(&self, label: Option<&str>) -> bool {
        self.event.fraud.iter().any(|fraud| label.is_some_and(|label| fraud.eq_ignore_ascii_case(label)))
    }

    /// Warns of a label of fraud in another case than the policy's: reports count it, and rules miss it.
    pub fn label_warning(&self, label: &str) -> Option<String> {
        let declared = self.event.fraud.iter().find(|fraud| fraud.eq_ignore_ascii_case(label))?;
        self.event.fraud.iter().all(|fraud| fraud != label).then(|| {
            format!(
                "'{label}' counts as fraud, but a rule that asks for '{declared}' misses it: \
                 if you have one, label these events again as '{declared}'"
            )
        })
    }

    /// What an event's row has in that column, unless that is NULL or its default.
    pub(super) fn label_of(
        &self,
        store: &Store,
        id: &DecisionId,
        column: usize,
    ) -> Result<Option<String>, Abort> {
        let Some(known) = self.decision_in(store, id)? else { return Ok(None) };
        let (table, row) = (store.catalog().table(self.event.table), self.event_row(store, &known.decision)?);
        let label = row.map(|row| record::column_value(table, row.as_ref(), column));
        Ok(label.filter(|it| !it.is_null() && *it != table.columns[column].default).map(|it| it.to_string()))
    }

    pub(super) fn is_labelled_as_fraud(&self, store: &Store, id: &DecisionId) -> Result<bool, Abort> {
        let Some(column) = self.event.label else { return Ok(false) };
        Ok(self.is_fraud(self.label_of(store, id, column)?.as_deref()))
    }

    /// An event of another customer may have that id, too. To call both a fraud would refuse an honest one's
    /// payments and take his rewards for good. A label is taken back from all of them.
    fn label(
        &self,
        partitions: &mut Partitions<'_, '_>,
        id: &DecisionId,
        column: usize,
        label: Option<&str>,
    ) -> Result<LabelOutcome, Abort> {
        let has_it = |partition: &usize| self.own_tables.has_decision(partitions.store(*partition), id);
        let homes: SmallVec<[usize; 2]> = (0..partitions.count()).filter(has_it).collect();
        if homes.len() > 1 && label.is_some() {
            return Ok(LabelOutcome::Ambiguous);
        }
        let mut is_known = false;
        for home in homes {
            is_known |= self.label_in(partitions, home, id, column, label)?;
        }
        Ok(if is_known { LabelOutcome::Written } else { LabelOutcome::Unknown })
    }

    /// Whether the event is known in that partition, and so has the label now.
    pub(super) fn label_in(
        &self,
        partitions: &mut Partitions<'_, '_>,
        partition: usize,
        id: &DecisionId,
        column: usize,
        label: Option<&str>,
    ) -> Result<bool, Abort> {
        let Some(known) = self.decision_in(partitions.store(partition), id)? else { return Ok(false) };
        let has_changed =
            self.write_label(partitions.store_mut(partition), &known.decision, column, label)?;
        if has_changed != Some(true) {
            return Ok(has_changed.is_some());
        }
        let mut later = self.event.later.iter();
        let (column_name, _) = later.find(|(_, known)| *known == column).expect("it is set later");
        let (at, expires) = (partitions.now_us, self.expiry_us(&known.decision));
        partitions.at(partition).tollgate_labels().upsert(TollgateLabels {
            id,
            at,
            column_name,
            label,
            expires,
        })?;
        if self.event.label == Some(column) && self.is_fraud(label) {
            self.revoke_rewards(partitions, &known)?;
        }
        Ok(true)
    }

    /// Whether that has changed the event's row. `None`: the row is gone.
    pub(super) fn write_label(
        &self,
        store: &mut Store,
        decision: &StoredDecision<'_>,
        column: usize,
        label: Option<&str>,
    ) -> Result<Option<bool>, Abort> {
        let Some(old) = self.event_row(store, decision)? else { return Ok(None) };
        let table = store.catalog().table(self.event.table);
        let mut values = record::decode_row(table, old.as_ref());
        values[column] = label.map_or_else(|| table.columns[column].default.clone(), Value::from);
        let mut new = RowBuf::default();
        record::encode_row(table, &values, decision.decided_us, &mut new.fixed, &mut new.tail)
            .map_err(|error| Abort::Row(error.to_string()))?;
        if new == old {
            return Ok(Some(false));
        }
        dynamic::change_rows(store, self.event.table, &[RowChange { old, new: Some(new) }])?;
        Ok(Some(true))
    }

    /// The event's own row, if it is still there.
    fn event_row(&self, store: &Store, decision: &StoredDecision<'_>) -> Result<Option<RowBuf>, Abort> {
        let table = store.catalog().table(self.event.table);
        let value = |position: usize| decision.event.get(position).unwrap_or(&Value::Null);
        let id = self.event.id.and_then(|id| Some((self.event.column_of(id)?, value(id))));
        let is_it =
            |row: RowRef<'_>| id.is_none_or(|(column, id)| record::column_value(table, row, column) == *id);
        // An UPDATE may have given it another time.
        let moved = |rows: Timeline<'_>| id.and_then(|_| newest_row(rows, is_it));
        let mut found = None;
        match RowPath::of(&self.event, table) {
            Some(RowPath::PrimaryKey(values)) => {
                let key: Vec<Value> = values.into_iter().map(value).cloned().collect();
                dynamic::visit_rows(store, self.event.table, &key, &mut |row| {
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
                let rows =
                    Timeline { stores: &[store], table: self.event.table, index: None, key: value(key) };
                let (time, at) = (self.event.column_of(self.event.time), Value::Timestamp(decision.at_us));
                let is_then =
                    |row: RowRef<'_>| time.is_none_or(|time| record::column_value(table, row, time) == at);
                found = newest_row(rows, |row| is_then(row) && is_it(row)).or_else(|| moved(rows));
            }
            None => {}
        }
        Ok(found)
    }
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
pub(super) enum RowPath {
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
    pub(super) fn of(event: &EventTable, table: &TableDef) -> Option<RowPath> {
        let value_of = |column: usize| match event.fills.get(column) {
            Some(&Fill::Value(value)) => Some(value),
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
            let is_history = matches!(table.kind, TableKind::Table(Organisation::History { .. }));
            path.map(|path| RowPath::Timeline { key, path })
                .or(is_history.then_some(RowPath::History { key }))
        })
    }
}
