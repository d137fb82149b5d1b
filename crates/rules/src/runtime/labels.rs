//! Labels, which record the eventual result of an event, such as a chargeback or the issuer's response. A
//! label arrives after the decision and refers to the event by ID. It is written to a column of the event's
//! row, where rules can read it. A label can state when it became known; see [`label_times`].

use super::{
    decision_ids, journal,
    label_times::{self, Horizon},
    ledgers, orphans, retention,
    stored_decision::{IdentifiedDecision, LabelRecord, StoredDecision},
    system_tables::{self, Partitions},
    unflagged::{self, EventRows, Reference},
};
use crate::model::{
    ColumnSource, DataSources, DecisionId, EventTable, HistoryPath, LedgerKind, Policies, Policy, PolicyName,
    iso,
};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, ops::Bound, sync::Arc};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateIndexer, TollgateRelabeled},
    parameter::{FromParameter, Parameter, ParameterError},
    partitions::{Footprint, PartitionSet},
    procedure::{Code, Kind, Procedure},
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_schema::{
    catalog::{TableDef, TableId, TableKind, TableOrganization},
    codec::ParamReader,
    record,
    ring::Ring,
    row::{RowBuf, RowRef},
    timestamp::MICROS_PER_DAY,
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
        /// The event ID supplied by the caller. If events have none, this is the ID of the decision.
        id: String,
        /// The label, or `None` to remove it.
        label: Option<String>,
        /// The time at which the label became known. Without a time, the label applies from its arrival.
        known_us: Option<i64>,
        /// The time from the event until the label became known, used if `known_us` is not set.
        delay_us: Option<i64>,
        /// The key of the event's first entity, which selects among events that share the ID.
        key: Option<String>,
        /// Whether to leave the event unchanged if it already has a label.
        keeps_existing: bool,
    }
}

/// A label in a request or a test case.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "a label must be a string or a boolean")]
pub enum LabelValue {
    Text(String),
    Boolean(bool),
}

impl std::ops::Deref for LabelValue {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            LabelValue::Text(text) => text,
            LabelValue::Boolean(true) => "true",
            LabelValue::Boolean(false) => "false",
        }
    }
}

impl EventLabel {
    /// Creates a label that applies from its arrival.
    pub fn new(id: impl Into<String>, label: Option<&str>) -> EventLabel {
        EventLabel {
            id: id.into(),
            label: label.map(String::from),
            known_us: None,
            delay_us: None,
            key: None,
            keeps_existing: false,
        }
    }

    fn parse_key(&self, policy: &Policy) -> Result<Option<Value>, Abort> {
        let reference =
            Reference::parse(&self.id).filter(|reference| reference.policy == policy.id.full_name);
        let key = self.key.as_deref().or(reference.map(|reference| reference.key)).map(|key| {
            match policy.sources.entities.first() {
                Some(entity) => entity.key(key),
                None => Err(Abort::user(format!("{} has no entities; omit the key", policy.id.full_name))),
            }
        });
        key.transpose()
    }

    /// Returns the partitions that may hold the event.
    fn locate(&self, policy: &Policy, partitions: &Partitions<'_, '_>) -> Result<PartitionSet, Abort> {
        Ok(match self.parse_key(policy)? {
            Some(key) => PartitionSet::one(partitions.index_of(&key) as u16),
            None => {
                let ids = policy.decision_ids(policy.event.decision_id_of_text(&self.id));
                let homes = ids.map(|id| decision_ids::locate(policy, partitions, &id));
                homes.fold(PartitionSet::EMPTY, PartitionSet::union)
            }
        })
    }
}

/// The number of a key's rows that are searched for an event if its time does not lead to it.
const SEARCH_ROWS_MAX: usize = 2_000;

/// The maximum number of records in an event's label log.
const LOG_RECORDS_MAX: usize = 64;

/// The maximum number of days by which a label time can be in the future. Until that time, decisions that
/// read labels are slower, so a mistyped year must not be stored.
const AHEAD_DAYS_MAX: i64 = 366;

message! {
    /// The event IDs that could not be labeled.
    struct LabelReport {
        unknown: Vec<String>,
        /// The IDs shared by events of multiple customers.
        ambiguous: Vec<String>,
        /// The number of events that keep an existing label.
        kept: i64,
    }
}

/// The error for an ambiguous event ID. Callers prefix it with the ID.
pub const AMBIGUOUS: &str = "this ID is shared by events of multiple customers, so none was labeled; send \
                             the customer's key with the label (--key-column), and set global_ids = true in \
                             [event] to reject reused IDs";

/// The result of applying a label.
enum LabelOutcome {
    Written,
    Kept,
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

system_call! {
    /// Labels one event, and fails unless exactly one has the ID.
    LabelEvent("@LabelEvent") -> () {
        policy: PolicyName,
        label: EventLabel,
    }
}

impl From<LabelEvent> for Label {
    fn from(LabelEvent { policy, label }: LabelEvent) -> Label {
        Label { policy, column: None, labels: vec![label] }
    }
}

pub(crate) fn label_one(policies: &Policies, tx: &mut MultiTx<'_>, call: LabelEvent) -> Result<(), Abort> {
    let report = label(policies, tx, call.into())?;
    match (report.unknown.first(), report.ambiguous.first()) {
        (Some(id), _) => {
            Err(Abort::user(format!("no event has the ID {id}; it may have expired or not yet arrived")))
        }
        (_, Some(id)) => Err(Abort::user(format!("{id}: {AMBIGUOUS}"))),
        (None, None) => Ok(()),
    }
}

/// Returns the partitions in which the search for the events starts.
pub(crate) fn footprint(policies: &Policies, ring: &Ring, call: Label) -> Option<Footprint> {
    let policy = policies.find(&call.policy).ok().filter(|policy| policy.event.id.is_some())?;
    // Label times update a bound that every partition stores.
    if call.labels.iter().any(|label| label.known_us.or(label.delay_us).is_some()) {
        return None;
    }

    let ids =
        call.labels.iter().flat_map(|label| policy.decision_ids(policy.event.decision_id_of_text(&label.id)));

    // Without an ID table, only keys can narrow the search.
    let all_have_keys = call.labels.iter().all(|label| label.key.is_some());
    let mut footprint =
        decision_ids::footprint(policy, ring, ids).or(all_have_keys.then(Footprint::default))?;
    for label in &call.labels {
        if let Some(key) = label.parse_key(policy).ok()? {
            footprint.add(ring, &key);
        }
    }

    Some(footprint)
}

pub(crate) fn label(policies: &Policies, tx: &mut MultiTx<'_>, call: Label) -> Result<LabelReport, Abort> {
    let policy = policies.find(&call.policy)?;
    let column = label_column(policy, call.column.as_deref())?;
    let mut partitions = Partitions::all(tx, &policy.sources);

    if partitions.held_stores().len() < partitions.every().len() {
        // Restart at most once for the partitions of all events.
        let homes = call.labels.iter().filter_map(|label| label.locate(policy, &partitions).ok());
        partitions.require(homes.fold(PartitionSet::EMPTY, PartitionSet::union));
    }

    let mut report = LabelReport { unknown: Vec::new(), ambiguous: Vec::new(), kept: 0 };
    for label in call.labels {
        let outcome = apply_label(policy, &mut partitions, column, &label);
        let id = label.id;
        match outcome {
            Ok(LabelOutcome::Written) => {}
            Ok(LabelOutcome::Kept) => report.kept += 1,
            Ok(LabelOutcome::Unknown) => report.unknown.push(id),
            Ok(LabelOutcome::Ambiguous) => report.ambiguous.push(id),
            Err(Abort::Row(reason)) => return Err(Abort::user(format!("invalid label for {id}: {reason}"))),
            Err(other) => return Err(other),
        }
    }

    Ok(report)
}

/// Builds the procedure `<procedure>.label(id, label)`, which returns 1, or 0 if the event is unknown.
/// Returns `None` if the policy's events cannot be labeled.
pub(crate) fn label_procedure(policy: &Arc<Policy>) -> Option<Procedure> {
    let label = policy.event.label.filter(|_| policy.event.is_identified())?;
    let (id_name, id_type) = match policy.event.id {
        Some(id) => (policy.event.names[id].clone(), policy.event.parameters[id].column_type),
        None => ("decision_id".to_string(), VARCHAR_DEFAULT),
    };

    let name = format!("{}.label", policy.trigger.procedure);
    let parameter = |name: &str, column_type, nullable| Parameter {
        name: name.to_string(),
        column_type,
        nullable,
        omittable: false,
    };

    let parameters = vec![parameter(&id_name, id_type, false), parameter("label", VARCHAR_DEFAULT, true)];

    let routed = policy.clone();
    let policy = policy.clone();
    let procedure = name.clone();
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

        let event = text(0, &id_name)?.unwrap_or_default();
        let value = text(1, "label")?;
        let event_label = EventLabel::new(&event, value.as_deref());

        let mut partitions = Partitions::all(tx, &policy.sources);
        let rows = match apply_label(&policy, &mut partitions, label, &event_label)? {
            LabelOutcome::Written => 1i64,
            LabelOutcome::Kept | LabelOutcome::Unknown => 0,
            LabelOutcome::Ambiguous => return Err(Abort::user(format!("{event}: {AMBIGUOUS}"))),
        };

        results.scalar("modified_tuples", rows);
        Ok(())
    };

    let procedure = Procedure::new(&name, parameters, Kind::Multi, Code::Multi(Box::new(code)));
    Some(procedure.bounded().with_footprint(move |ring, parameters| {
        let event = String::from_parameter(&ParamReader::new(parameters).ok()?.next()?.ok()?).ok()?;
        decision_ids::footprint(&routed, ring, routed.decision_ids(routed.event.decision_id_of_text(&event)))
    }))
}

pub fn label_column(policy: &Policy, name: Option<&str>) -> Result<usize, Abort> {
    let named = |name| policy.event.label_columns.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let column = name.map_or(policy.event.label, |name| Some(named(name)?.1));
    if let Some(column) = column
        && policy.event.is_identified()
    {
        return Ok(column);
    }

    let key = name.map_or("`label`".to_string(), |name| format!("later = [\"{name}\"]"));
    let id = if policy.event.is_identified() { "" } else { "`id` and " };
    Err(Abort::user(format!(
        "cannot label events of {}: its [event] must set {id}{key}",
        policy.id.full_name
    )))
}

/// Returns the value of a label column in the event's row, unless it is NULL or the column default.
pub fn label_of(
    event_table: &EventTable,
    sources: &DataSources,
    store: &Store,
    id: &DecisionId,
    column: usize,
) -> Result<Option<String>, Abort> {
    let Some(known) = system_tables::decision_in(event_table, sources, store, id)? else { return Ok(None) };
    let table = store.catalog().table(event_table.table);
    // A row that is out of reach must not stall the timers. Writing its label fails with the remedy.
    let row = event_row(event_table, store, &known.decision).ok().flatten();
    Ok(row.and_then(|row| label_in_row(table, row.as_ref(), column)))
}

/// Returns the value of a label column, unless it is NULL or the column default.
pub fn label_in_row(table: &TableDef, row: RowRef<'_>, column: usize) -> Option<String> {
    let label = record::column_value(table, row, column);
    (!label.is_null() && label != table.columns[column].default)
        .then(|| label.to_text(table.columns[column].column_type))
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

/// Labels an event. If events in several partitions match, none is labeled: an attacker can use an ID before
/// or after an honest customer, whose payments a wrong fraud label would decline. Removing a label applies
/// to all of them.
fn apply_label(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    column: usize,
    label: &EventLabel,
) -> Result<LabelOutcome, Abort> {
    let id = policy.event.decision_id_of_text(&label.id);
    let key = label.parse_key(policy)?;

    let mut found = Vec::new();
    for home in partitions.require(label.locate(policy, partitions)?).iter().map(usize::from) {
        if let Some((known, row)) = find_decision(policy, partitions.store(home), &label.id, &id)?
            && key.as_ref().is_none_or(|key| *key == known.decision.event[policy.home()])
        {
            found.push((home, known, row));
        }
    }

    // Another policy may have decided the event of another customer under the same ID.
    if found.iter().any(|(_, known, _)| known.decision.is_by(policy)) && policy.shares_event_ids() {
        found.retain(|(_, known, _)| known.decision.is_by(policy));
    }

    if found.len() > 1 && label.label.is_some() {
        return Ok(LabelOutcome::Ambiguous);
    }

    if label.keeps_existing {
        for (home, known, _) in &found {
            let store = partitions.store(*home);
            let table = store.catalog().table(policy.event.table);
            let row = event_row(&policy.event, store, &known.decision)?;
            if row.is_some_and(|row| label_in_row(table, row.as_ref(), column).is_some()) {
                return Ok(LabelOutcome::Kept);
            }
        }
    }

    let mut is_known = false;
    for (home, known, row) in found {
        if let Some(row) = row {
            unflagged::store_decision(policy, partitions, home, row, &known)?;
        }

        let delayed = label.delay_us.map(|delay_us| known.decision.at_us.saturating_add(delay_us));
        let known_us = if label.label.is_some() { label.known_us.or(delayed) } else { None };
        is_known |=
            label_event(policy, partitions, (home, &known), column, label.label.as_deref(), known_us)?;
    }

    Ok(if is_known { LabelOutcome::Written } else { LabelOutcome::Unknown })
}

/// Finds the decision that a user names by `text`, which yields `id`. If the decision is not stored, this
/// also returns the row that records it.
fn find_decision(
    policy: &Policy,
    store: &Store,
    text: &str,
    id: &DecisionId,
) -> Result<Option<(IdentifiedDecision<'static>, Option<RowBuf>)>, Abort> {
    let stored = |id| {
        let known = system_tables::decision_in(&policy.event, &policy.sources, store, id)?;
        Ok(known.map(|known| (known, None)))
    };

    let own_id = policy.own_decision_id(store, *id);
    if own_id != *id {
        return stored(&own_id);
    }

    let rows = policy.event.result_columns.and_then(|_| EventRows::new(policy, store.catalog()));
    let Some(rows) = rows else { return stored(id) };
    let Some(row) = rows.find_by_text(store, text) else { return stored(id) };

    let id = rows.decision_id(row.as_ref());
    match rows.decision(row.as_ref(), store)? {
        Some(decision) => Ok(Some((IdentifiedDecision { id, decision: decision.into_owned() }, Some(row)))),
        None => stored(&id),
    }
}

/// Labels an event in one partition. Returns whether the event exists there.
pub fn label_in(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    partition: usize,
    id: &DecisionId,
    column: usize,
    label: Option<&str>,
) -> Result<bool, Abort> {
    let known = system_tables::decision_in(&policy.event, &policy.sources, partitions.store(partition), id)?;
    let Some(known) = known else { return Ok(false) };
    label_event(policy, partitions, (partition, &known), column, label, None)
}

/// Labels an event with all decisions that the table's policies have made on it. Returns whether the row of
/// the `known` decision exists.
fn label_event(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    (home, known): (usize, &IdentifiedDecision<'_>),
    column: usize,
    label: Option<&str>,
    known_us: Option<i64>,
) -> Result<bool, Abort> {
    for other in other_decisions(policy, partitions, home, known)? {
        label_decision(policy, partitions, (home, &other), column, label, known_us)?;
    }

    label_decision(policy, partitions, (home, known), column, label, known_us)
}

/// Returns the other decisions on an event with the same ID and key, and stores any that only a row records.
fn other_decisions(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    known: &IdentifiedDecision<'_>,
) -> Result<Vec<IdentifiedDecision<'static>>, Abort> {
    let Some(position) = policy.event.id.filter(|_| policy.shares_event_ids()) else { return Ok(Vec::new()) };
    let event = &known.decision.event;
    let first = policy.event.decision_id(&event[position].to_string());
    let is_same = |other: &StoredDecision<'_>| {
        [position, policy.home()].iter().all(|value| other.event[*value] == event[*value])
    };

    let store = partitions.store(home);
    if let Some(rows) = EventRows::new(policy, store.catalog())
        && let Some(row) = rows.find_by_event_id(store, &event[position])
        && let Some(decision) = rows.decision(row.as_ref(), store)?.filter(is_same)
    {
        let unstored = IdentifiedDecision { id: first, decision: decision.into_owned() };
        unflagged::store_decision(policy, partitions, home, row, &unstored)?;
    }

    let mut others = Vec::new();
    for id in policy.decision_ids(first).filter(|id| *id != known.id) {
        let other = system_tables::decision_in(&policy.event, &policy.sources, partitions.store(home), &id)?;
        others.extend(other.filter(|other| is_same(&other.decision)));
    }

    Ok(others)
}

/// Labels the row of one decision and applies the side effects. Returns whether that row exists.
fn label_decision(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    (home, known): (usize, &IdentifiedDecision<'_>),
    column: usize,
    label: Option<&str>,
    known_us: Option<i64>,
) -> Result<bool, Abort> {
    let column_name = &*policy.event.column_names[column];
    let at = partitions.now_us;
    let label = label.map(|label| {
        if policy.event.label == Some(column) { policy.event.canonical_label(label) } else { label }
    });

    // Rewards are revoked in this transaction, so the revocation cannot wait for a future label time.
    let is_fraud = policy.event.label == Some(column) && policy.event.is_fraud(label);
    let mut ledgers = policy.sources.entities.iter().flat_map(|entity| &entity.ledgers);
    if is_fraud && known_us > Some(at) && ledgers.any(|ledger| ledger.kind == LedgerKind::Reward) {
        return Err(Abort::Row("it would revoke rewards before it is known; send it at that time".into()));
    }

    // Once an event has a label log, every later label must be in it, with or without a time.
    let is_logged = known_us.is_some() || !known.decision.extras.labels.is_empty();
    let has_changed = if is_logged {
        let record = LabelRecord { known_us, ..LabelRecord::new(column_name, label, at) };
        log_label(policy, partitions, (home, known), column, record)?
    } else {
        relabel(policy, partitions, (home, known), column, label)?
    };

    match has_changed {
        None => return Ok(false),
        // A repeated label must not revoke the rewards earned since it first arrived.
        Some(false) => return Ok(true),
        Some(true) => {}
    }

    // Backtests need the time of the change (invariant 29). A logged label already carries it.
    if !is_logged {
        let row = [
            Value::Varbinary(known.id.to_vec()),
            Value::Timestamp(at),
            Value::Timestamp(retention::base_us(policy, &known.decision)),
            column_name.into(),
            label.into(),
        ];
        dynamic::upsert(partitions.store_mut(home), policy.sources.records.labels, &row, &[], at)?;

        let log = [LabelRecord::new(column_name, label, at)];
        journal::record_label(policy, partitions.store_mut(home), (&known.id, &known.decision), &log, at)?;
    }

    // A label that arrives out of order may already have been withdrawn.
    if is_fraud && is_labeled_as_fraud(&policy.event, &policy.sources, partitions.store(home), &known.id)? {
        ledgers::revoke_rewards(&policy.sources, partitions, known)?;
    }

    Ok(true)
}

/// Checks that the label of an event at `at_us` can become known at `known_us`.
pub fn check_time(known_us: i64, at_us: i64, now_us: i64) -> Result<(), Abort> {
    let problem = if known_us < at_us {
        format!("{} is before the event at {}", iso(known_us), iso(at_us))
    } else if known_us > now_us + AHEAD_DAYS_MAX * MICROS_PER_DAY {
        format!("{} is more than {AHEAD_DAYS_MAX} days in the future", iso(known_us))
    } else {
        return Ok(());
    };

    Err(Abort::Row(format!("label time {problem}; use the time at which the label became known")))
}

/// Appends a record to the label log of an event in partition `home`, and writes the latest label to its row.
/// Returns whether the record is new, or `None` if the row no longer exists.
pub fn log_label(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    (home, known @ IdentifiedDecision { id, decision }): (usize, &IdentifiedDecision<'_>),
    column: usize,
    record: LabelRecord<'_>,
) -> Result<Option<bool>, Abort> {
    let store = partitions.store(home);
    let now_us = partitions.now_us;
    let name = &*policy.event.column_names[column];
    let Some(row) = row_to_label(policy, store, decision, column, record.label.as_deref())? else {
        return Ok(None);
    };

    let table = store.catalog().table(policy.event.table);
    let labeled = with_label(table, row.as_ref(), column, record.label.as_deref(), now_us)?;
    let log = decision.extras.labels.iter().filter(|old| old.is_for(name));

    // Repeating an import must not undo a later correction.
    let is_repeated = label_times::current(log.clone().filter(|old| old.is_imported || !record.is_imported))
        .iter()
        .any(|old| old.known_us == record.known_us && old.label == record.label);
    let has_times = label_times::current(log).iter().any(|old| old.visible_us().is_some());

    // A repeated label without a time still has an effect if it supersedes timed labels or changes the row.
    if is_repeated && (record.visible_us().is_some() || !has_times && labeled == row) {
        return Ok(Some(false));
    }

    // `decision` has been converted to the current columns, so it must not be written back.
    let Some(stored) = policy.decision_row(store, id) else { return Ok(None) };
    let ttl_base = Value::Timestamp(stored.ttl_base());
    let layout = Value::BigInt(stored.layout());
    let mut stored: StoredDecision<'_> = StoredDecision::from_row(stored, store)?.into_owned();
    let mut horizon = Horizon::NONE;
    let log = &mut stored.extras.labels;

    if let Some(known_us) = record.known_us {
        check_time(known_us, decision.at_us, now_us)?;
        // The existing label applies until the new one is known, unless the record only supplies its time.
        if !has_times && let Some(old) = label_in_row(table, row.as_ref(), column) {
            let label = (labeled != row).then_some(Cow::from(old));
            log.push(LabelRecord { label, ..LabelRecord::new(name, None, now_us) });
        }
    }

    if log.len() >= LOG_RECORDS_MAX {
        return Err(Abort::Row(format!(
            "the event has been labeled {LOG_RECORDS_MAX} times, which is the limit"
        )));
    }

    horizon.include(decision.at_us, &record);
    log.push(record);
    journal::record_label(policy, partitions.store_mut(home), (id, decision), log, now_us)?;

    // Labels can arrive out of order, so the new record is not necessarily the latest.
    let latest = label_times::label_at(log.iter().filter(|old| old.is_for(name)), i64::MAX);
    relabel(policy, partitions, (home, known), column, latest)?;

    let mut bytes = Vec::new();
    stored.write_body(&mut bytes);
    let row = [
        Value::Varbinary(id.to_vec()),
        Value::Timestamp(stored.decided_us),
        ttl_base,
        layout,
        Value::Varbinary(bytes),
    ];
    dynamic::upsert(partitions.store_mut(home), policy.sources.records.decisions, &row, &[], now_us)?;
    horizon.store(&policy.event.table_name, partitions)?;
    Ok(Some(true))
}

/// Returns a copy of a row with another label.
pub(crate) fn with_label(
    table: &TableDef,
    row: RowRef<'_>,
    column: usize,
    label: Option<&str>,
    now_us: i64,
) -> Result<RowBuf, Abort> {
    let mut values = record::decode_row(table, row);
    let mut new = RowBuf::default();
    values[column] = label.map_or_else(|| table.columns[column].default.clone(), Value::from);
    record::encode_row(table, &values, now_us, &mut new.fixed, &mut new.tail)
        .map_err(|error| Abort::Row(error.to_string()))?;
    Ok(new)
}

/// Like [`write_label`], but also queues the change for the decision indexer, once that has started.
fn relabel(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    (home, IdentifiedDecision { id, decision }): (usize, &IdentifiedDecision<'_>),
    column: usize,
    label: Option<&str>,
) -> Result<Option<bool>, Abort> {
    let event = &policy.event;
    let store = partitions.store_mut(home);
    let row = row_to_label(policy, store, decision, column, label)?;
    let indexer = policy.sources.system_tables.table_id(TollgateIndexer::ID);
    if event.label != Some(column) || indexer == TableId::MAX || store.count(indexer) == 0 {
        return write_to_row(event, store, row, decision, column, label);
    }

    let table = store.catalog().table(event.table);
    let old = row.as_ref().and_then(|row| label_in_row(table, row.as_ref(), column));
    let has_changed = write_to_row(event, store, row, decision, column, label)?;
    let mut tx = partitions.at(home);
    let at = decision.decided_us;

    // Only the first change is queued, because it records the label that the indexer has seen.
    if has_changed == Some(true) && tx.read().tollgate_relabeled().get(id, at).is_none() {
        let was_fraud = old.map(|old| event.is_fraud(Some(&old)).into());
        tx.tollgate_relabeled().insert(TollgateRelabeled { id, at, was_fraud })?;
        policy.stats.record_revision();
    }

    Ok(has_changed)
}

/// Writes a label to the event's row. Returns whether the row changed, or `None` if it no longer exists.
pub fn write_label(
    event_table: &EventTable,
    store: &mut Store,
    decision: &StoredDecision<'_>,
    column: usize,
    label: Option<&str>,
) -> Result<Option<bool>, Abort> {
    let row = event_row(event_table, store, decision)?;
    write_to_row(event_table, store, row, decision, column, label)
}

fn write_to_row(
    event_table: &EventTable,
    store: &mut Store,
    row: Option<RowBuf>,
    decision: &StoredDecision<'_>,
    column: usize,
    label: Option<&str>,
) -> Result<Option<bool>, Abort> {
    let Some(old) = row else { return Ok(None) };
    let table = store.catalog().table(event_table.table);
    let new = with_label(table, old.as_ref(), column, label, decision.decided_us)?;
    if new == old {
        return Ok(Some(false));
    }

    let change = RowChange { old, new: Some(new) };
    store.without_edit_tracking(|store| dynamic::change_rows(store, event_table.table, &[change]))?;
    Ok(Some(true))
}

/// Like [`event_row`], but prefers a row that lacks the label. Several policies can store an event with the
/// same key, time and ID, and each of their decisions must label another row.
fn row_to_label(
    policy: &Policy,
    store: &Store,
    decision: &StoredDecision<'_>,
    column: usize,
    label: Option<&str>,
) -> Result<Option<RowBuf>, Abort> {
    let event = &policy.event;
    let Some(id) = event.id.filter(|_| policy.shares_event_ids()) else {
        return event_row(event, store, decision);
    };

    let table = store.catalog().table(event.table);
    let lacks_label = |row: RowRef<'_>| {
        event
            .column_of(id)
            .is_some_and(|column| record::column_value(table, row, column) == decision.event[id])
            && with_label(table, row, column, label, decision.decided_us).is_ok_and(|new| new != row.to_buf())
    };

    match find_row(event, store, &decision.event, Some(decision.at_us), lacks_label)? {
        None => event_row(event, store, decision),
        found => Ok(found),
    }
}

/// Returns the event's row, if it still exists.
pub fn event_row(
    event_table: &EventTable,
    store: &Store,
    decision: &StoredDecision<'_>,
) -> Result<Option<RowBuf>, Abort> {
    let table = store.catalog().table(event_table.table);
    let id = event_table.id.and_then(|id| Some((event_table.column_of(id)?, decision.event.get(id)?)));
    let has_id =
        |row: RowRef<'_>| id.is_none_or(|(column, id)| record::column_value(table, row, column) == *id);

    // Without an ID, only the arrival time distinguishes the rows of simultaneous events.
    if let (None, Some(columns)) = (id, event_table.result_columns) {
        let arrival = Value::Timestamp(decision.decided_us);
        let has_arrival = |row: RowRef<'_>| record::column_value(table, row, columns.arrival) == arrival;
        if let Some(row) = find_row(event_table, store, &decision.event, Some(decision.at_us), has_arrival)? {
            return Ok(Some(row));
        }
    }

    let found = find_row(event_table, store, &decision.event, Some(decision.at_us), has_id)?;
    if found.is_some() || id.is_none() {
        return Ok(found);
    }

    // An UPDATE may have changed the row's timestamp. More often, the row has just expired.
    match find_row(event_table, store, &decision.event, None, has_id) {
        Err(_) if !orphans::is_marked(store, &event_table.table_name) => Ok(None),
        found => found,
    }
}

/// Returns the newest wanted row that has the primary key of `event`, or else its partitioning key and the
/// timestamp `at_us`, if given. Finds nothing if the table has no suitable key or index.
///
/// # Errors
///
/// Fails if it would have to search a large history.
pub fn find_row(
    event_table: &EventTable,
    store: &Store,
    event: &[Value],
    at_us: Option<i64>,
    mut is_wanted: impl FnMut(RowRef<'_>) -> bool,
) -> Result<Option<RowBuf>, Abort> {
    let table = store.catalog().table(event_table.table);
    let mut found = None;
    let value = |position: usize| event.get(position).unwrap_or(&Value::Null);

    let (key, index, until_us) = match RowPath::for_table(event_table, table) {
        Some(RowPath::PrimaryKey(values)) => {
            let key: Vec<Value> = values.into_iter().map(value).cloned().collect();
            dynamic::visit_rows(store, event_table.table, &key, &mut |row| {
                found = is_wanted(row).then(|| row.to_buf());
                Ok::<(), dynamic::DynamicError>(())
            })?;
            return Ok(found);
        }
        Some(RowPath::Timeline { key, path }) => (key, path.index, at_us),
        Some(RowPath::History { key }) => (key, None, None),
        None => return Ok(None),
    };

    let time = event_table.column_of(event_table.time).zip(at_us);
    let mut is_match = |row: RowRef<'_>| {
        time.is_none_or(|(time, at_us)| record::column_value(table, row, time) == Value::Timestamp(at_us))
            && is_wanted(row)
    };

    let mut rows_left = if until_us.is_some() { usize::MAX } else { SEARCH_ROWS_MAX };
    let rows = Timeline { stores: &[store], table: event_table.table, index, key: value(key) };
    rows.visit(until_us.map_or(i64::MIN..=i64::MAX, |at_us| at_us..=at_us), |row| {
        rows_left -= 1;
        found = is_match(row).then(|| row.to_buf());
        found.is_none() && rows_left > 0
    });
    if found.is_some() || rows_left > 0 {
        return Ok(found);
    }

    let values = [key, event_table.id.unwrap_or(event_table.time)];
    let columns = Vec::from_iter(values.iter().filter_map(|value| event_table.column_of(*value)));
    let Some(index) = table.indexes.iter().position(|index| index.columns.starts_with(&columns)) else {
        let name = &table.name;
        let [key, id] = values.map(|value| &event_table.names[value]);
        return Err(Abort::Row(format!(
            "cannot find the event by its time, and its {key} has too many rows to search; add CREATE INDEX \
             {name}_BY_EVENT ON {name} ({key}, {id})"
        )));
    };

    let mut prefix = Vec::new();
    for (position, column) in values.into_iter().zip(columns) {
        dynamic::push_value(value(position), table.columns[column].column_type, &mut prefix);
    }

    let bound = Bound::Included(&prefix[..]);
    Ok(store
        .index_range(event_table.table, index, bound, bound)
        .find(|row| is_match(*row))
        .map(|row| row.to_buf()))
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
    pub(crate) fn for_table(event: &EventTable, table: &TableDef) -> Option<RowPath> {
        let value_of = |column: usize| match event.column_sources.get(column) {
            Some(&ColumnSource::Value(value)) => Some(value),
            _ => None,
        };

        // The primary key is usable only if the event supplies all of its columns.
        let primary_key = table
            .primary_key
            .as_ref()
            .and_then(|key| key.columns.iter().map(|column| value_of(*column)).collect());

        if let Some(values) = primary_key {
            return Some(RowPath::PrimaryKey(values));
        }

        let column = table.partition_column?;
        let key = value_of(column)?;
        if let Some(time) = event.column_of(event.time)
            && let Some(path) = HistoryPath::find(table, event.table, column, time)
        {
            return Some(RowPath::Timeline { key, path });
        }

        let is_history = matches!(table.kind, TableKind::Table(TableOrganization::History { .. }));
        is_history.then_some(RowPath::History { key })
    }
}
