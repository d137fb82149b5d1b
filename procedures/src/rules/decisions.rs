//! Decisions that were made, for whoever looks at them: by id, the latest ones, and what became of the event
//! since, its *label*.

use super::{
    policy::{Fill, Policy},
    stored::{DecisionId, StoredDecision},
};
use crate::{
    abort::Abort,
    builtin::tables::{Tables, TollgateDecisions, TollgateDecisionsRef},
    own_call::{message, own_call},
    parameter::{FromParameter, Parameter, ParameterError},
    procedure::{Code, Kind, Procedure},
    transaction::{MultiTx, Tx},
};
use bytes::Bytes;
use std::{ops::Bound, sync::Arc};
use tollgate_schema::{
    catalog::{Organisation, TableKind},
    codec::ParamReader,
    dynamic::{self, RowChange},
    record,
    row::RowBuf,
    store::{Store, key},
    typed::Access,
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

own_call! {
    /// The decision of that id, if the partition has it.
    DecisionFind("@Decision") -> Option<KeptDecision> {
        id: DecisionId,
    }
}

own_call! {
    /// The latest decisions of a partition before a moment, the newest first.
    DecisionsLatest("@Decisions") -> Vec<KeptDecision> {
        before_us: i64,
        limit: i64,
    }
}

own_call! {
    /// The catalogue, as DDL, that a pack's rules were deployed with; in partition 0.
    RulesetFind("@Ruleset") -> Option<KeptRuleset> {
        pack: String,
        ruleset: i64,
    }
}

own_call! {
    /// The latest rows of a key in a table whose rows lie together by it, up to a moment; the newest first.
    EventsLatest("@Events") -> Vec<KeptRow> {
        table: String,
        /// As the table's index has it.
        key: Bytes,
        until_us: i64,
        limit: i64,
    }
}

message! {
    /// A row as it is stored.
    struct KeptRow {
        fixed: Bytes,
        tail: Bytes,
    }
}

message! {
    struct KeptDecision {
        id: DecisionId,
        /// See [`StoredDecision::read`].
        decision: Bytes,
    }
}

message! {
    struct KeptRuleset {
        /// When it was first deployed, in microseconds since 1970.
        at_us: i64,
        ddl: String,
    }
}

/// The index by time.
const IN_ORDER: usize = 0;

/// Decisions of one answer.
pub const DECISIONS_MAX: usize = 1000;

/// The procedures that read decisions.
pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::own(find).read_only(),
        Procedure::own(latest).read_only(),
        Procedure::own(ruleset).read_only(),
        Procedure::own(events).read_only(),
    ]
}

fn kept(row: &TollgateDecisionsRef<'_>) -> KeptDecision {
    let id = row.id().try_into().expect("an id has sixteen bytes");
    KeptDecision { id, decision: Bytes::copy_from_slice(row.decision()) }
}

fn find(tx: &mut Tx<'_>, DecisionFind { id }: DecisionFind) -> Result<Option<KeptDecision>, Abort> {
    Ok(tx.read().tollgate_decisions().get(&id).map(|row| kept(&row)))
}

fn latest(tx: &mut Tx<'_>, call: DecisionsLatest) -> Result<Vec<KeptDecision>, Abort> {
    // An index is read forwards, so it is read in pieces that reach back further and further.
    const FIRST_PIECE_US: i64 = 10_000;
    let limit = usize::try_from(call.limit).unwrap_or(0).min(DECISIONS_MAX);
    let table = tx.tables()[usize::from(TollgateDecisions::ID)];
    let at = |time_us: i64| {
        let mut bound = Vec::new();
        key::push_integer(time_us, Type::Timestamp, &mut bound);
        bound
    };
    let (mut found, mut width_us, mut before_us) =
        (Vec::new(), FIRST_PIECE_US, call.before_us.min(tx.now_us() + 1));
    while found.len() < limit && before_us > 0 {
        let from_us = before_us.saturating_sub(width_us).max(0);
        let (from, to) = (at(from_us), at(before_us));
        let rows = tx.store().index_range(table, IN_ORDER, Bound::Included(&from), Bound::Excluded(&to));
        let rows: Vec<_> = rows.collect();
        let newest = rows.into_iter().rev().take(limit - found.len());
        found.extend(newest.map(|row| kept(&TollgateDecisionsRef::from(row))));
        (before_us, width_us) = (from_us, width_us.saturating_mul(4));
    }
    Ok(found)
}

fn ruleset(
    tx: &mut Tx<'_>,
    RulesetFind { pack, ruleset }: RulesetFind,
) -> Result<Option<KeptRuleset>, Abort> {
    let read = tx.read();
    let found = read.tollgate_rulesets().get(&pack, ruleset);
    Ok(found.map(|row| KeptRuleset { at_us: row.at(), ddl: row.ddl().to_string() }))
}

fn events(tx: &mut Tx<'_>, call: EventsLatest) -> Result<Vec<KeptRow>, Abort> {
    let (store, limit) = (tx.store(), usize::try_from(call.limit).unwrap_or(0).min(DECISIONS_MAX));
    let Some(table) = store.catalog().find(&call.table) else { return Ok(Vec::new()) };
    if !matches!(store.catalog().table(table).kind, TableKind::Table(Organisation::History { .. })) {
        return Ok(Vec::new());
    }
    let rows = store.history_bytes(table, &call.key).up_to(call.until_us).take(limit);
    let kept = rows.map(|row| KeptRow {
        fixed: Bytes::copy_from_slice(row.fixed),
        tail: Bytes::copy_from_slice(row.tail),
    });
    Ok(kept.collect())
}

impl Policy {
    /// Whom an event is about first, and what asks for the latest events of that.
    pub fn latest_events(&self, decision: &StoredDecision<'_>, limit: i64) -> Option<(Value, EventsLatest)> {
        let entity = self.entities.first()?;
        let whom = decision.event_for(&self.event).swap_remove(entity.value);
        let key = super::facts::encoded(&whom, entity.key_type).into();
        let table = self.event.table_name.clone();
        Some((whom, EventsLatest { table, key, until_us: i64::MAX, limit }))
    }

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
            let value = text(1, "label")?.map_or(Value::Null, Value::from);
            let id = policy.decision_id(&event);
            let mut labelled = 0;
            for store in tx.stores() {
                labelled += i64::from(policy.label(store, &id, label, &value)?);
            }
            results.scalar("modified_tuples", labelled);
            Ok(())
        };
        let procedure = Procedure::new(&name, parameters, Kind::Multi, Code::Multi(Box::new(code)));
        Some(procedure.bounded())
    }

    /// Whether the event is in that partition, and has the label now.
    fn label(&self, store: &mut Store, id: &DecisionId, label: usize, value: &Value) -> Result<bool, Abort> {
        let decisions = store.catalog().find("TOLLGATE_DECISIONS").expect("it is one of the server's own");
        let Some(kept) = dynamic::find(store, decisions, &[Value::from(&id[..])])? else { return Ok(false) };
        let Some(Value::Varbinary(decision)) = kept.last() else { return Ok(false) };
        let mut decision =
            StoredDecision::read(decision).map_err(|error| Abort::Internal(error.to_string()))?;
        decision.event = decision.event_for(&self.event);
        let Some(old) = self.event_row(store, &decision)? else { return Ok(false) };
        let catalog = store.catalog().clone();
        let table = catalog.table(self.event.table);
        let mut values = record::decode_row(table, old.as_ref());
        values[label] = value.clone();
        let mut new = RowBuf::default();
        record::encode_row(table, &values, decision.decided_us, &mut new.fixed, &mut new.tail)
            .map_err(|error| Abort::Row(error.to_string()))?;
        dynamic::change_rows(store, self.event.table, &[RowChange { old, new: Some(new) }])?;
        Ok(true)
    }

    /// The event's own row, if it is still there.
    fn event_row(&self, store: &Store, decision: &StoredDecision<'_>) -> Result<Option<RowBuf>, Abort> {
        let table = store.catalog().table(self.event.table);
        let value = |column: usize| match self.event.fills.get(column) {
            Some(Fill::Value(position)) => decision.event.get(*position),
            _ => None,
        };
        let key: Option<Vec<Value>> =
            dynamic::lookup_columns(table).iter().map(|column| value(*column).cloned()).collect();
        let Some(key) = key.filter(|key| !key.is_empty()) else { return Ok(None) };
        let id = self.event.id.and_then(|id| {
            let column = self.event.fills.iter().position(|fill| *fill == Fill::Value(id))?;
            Some((column, &decision.event[id]))
        });
        let mut found = None;
        let mut visit = |row: tollgate_schema::row::RowRef<'_>| {
            let is_it = id.is_none_or(|(column, id)| record::column_value(table, row, column) == *id);
            if is_it && found.is_none() {
                found = Some(row.to_buf());
            }
            Ok::<(), dynamic::DynamicError>(())
        };
        match table.kind {
            TableKind::Table(Organisation::History { key: column, .. }) => {
                let key_type = table.columns[column].column_type;
                let bytes = super::facts::encoded(&key[0], key_type);
                let rows = store.history_bytes(self.event.table, &bytes).up_to(decision.at_us);
                let time = self.event.fills.iter().position(|fill| *fill == Fill::Value(self.event.time));
                let is_then = |row: &tollgate_schema::row::RowRef<'_>| {
                    let at = time.map(|column| record::column_value(table, *row, column));
                    at == Some(Value::Timestamp(decision.at_us))
                };
                rows.take_while(is_then).try_for_each(&mut visit)?;
            }
            _ => dynamic::visit_rows(store, self.event.table, &key, &mut visit)?,
        }
        Ok(found)
    }
}
