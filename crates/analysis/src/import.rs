//! Imports historical events.
//!
//! An import evaluates no rules, so its result does not depend on the order of the rows. It stores each
//! event's row, and a decision that is marked as imported and dated at the event's time. That decision makes
//! the import idempotent, and lets labels, backtests, retention and erasure find the event.

use crate::mapping::{ColumnMapping, PastEvent, is_read};
use bytes::Bytes;
use std::{borrow::Cow, collections::BTreeMap, fmt::Write as _};
use tollgate_casework::search::indexer;
use tollgate_cel::{NoData, budget};
use tollgate_procedures::{
    Footprint, PartitionSet,
    abort::Abort,
    procedure::Procedure,
    system_call::{Message, message, system_call},
    transaction::{MultiTx, Outcome},
};
use tollgate_rules::{
    Policies, Policy, PolicyName, hex,
    model::{
        ColumnSource, ComputedOutput, DecisionId, Evaluation, EventTable, NO_SCORE, OutputField, Texts,
        text_of,
    },
    runtime::{
        decision_ids, journal,
        label_times::Horizon,
        labels, output_rows, retention,
        stored_decision::{DecisionExtras, IdentifiedDecision, ImportOrigin, LabelRecord, StoredDecision},
        system_tables::{Partitions, decision_in},
    },
};
use tollgate_schema::{
    catalog::Catalog,
    record::column_value,
    ring::Ring,
    row::{RowBuf, RowRef},
    types::Type,
    value::Value,
};
use tollgate_storage::Store;

message! {
    /// An event to import.
    struct ImportedEvent {
        /// The encoded decision.
        decision: Bytes,
        /// The decision ID, or a hash of the values if the event has no ID.
        id: DecisionId,
        /// The number of identical events that precede one without an ID, or `None` if the event has an ID.
        occurrence: Option<u32>,
        label: Option<String>,
        known_us: Option<i64>,
    }
}

impl ImportedEvent {
    /// Prepares an event. Fails if a computed value does not fit its column or exceeds the budget.
    pub fn new(policy: &Policy, event: PastEvent<'_>) -> Result<ImportedEvent, Abort> {
        let computed = computed_values(policy, &event)?;
        let id =
            policy.event.id.and_then(|id| text_of(&event.values[id])).map(|id| policy.event.decision_id(&id));
        let occurrence = id.is_none().then_some(0);
        let id = id.unwrap_or_else(|| content_hash(&policy.event, &event.values));

        let decision = StoredDecision {
            policy: Cow::from(&policy.id.name),
            pack: Cow::from(&policy.id.pack),
            ruleset: policy.id.ruleset,
            decided_us: event.at_us,
            at_us: event.at_us,
            event: event.values,
            columns: Cow::from(&policy.event.columns),
            observations: Cow::default(),
            evaluation: evaluation_of(policy, event.action.unwrap_or_default().into()),
            extras: DecisionExtras { computed, ..DecisionExtras::default() },
        };

        let mut bytes = Vec::with_capacity(256);
        let label = event.label.map(String::from);
        decision.write(&mut bytes);
        Ok(ImportedEvent { decision: bytes.into(), id, occurrence, label, known_us: event.label_known_us })
    }

    fn decision_id(&self, table: &EventTable) -> DecisionId {
        self.occurrence.map_or(self.id, |nth| table.decision_id(&format!("{} {nth}", hex(&self.id))))
    }
}

/// Returns the expression of a computed column, if it reads only the event.
fn computable<'p>(policy: &'p Policy, source: &ColumnSource) -> Option<&'p ComputedOutput> {
    let ColumnSource::Output(OutputField::Computed(key, _)) = source else { return None };
    let output = policy.logic.computed.iter().find(|output| output.key == *key)?;
    policy.logic.program.reads_only_event(output.expression).then_some(output)
}

/// Returns the key and value of each [`computable`] column.
fn computed_values(policy: &Policy, event: &PastEvent<'_>) -> Result<Vec<(i64, Value)>, Abort> {
    let outputs: Vec<_> =
        policy.event.column_sources.iter().filter_map(|source| computable(policy, source)).collect();
    if outputs.is_empty() {
        return Ok(Vec::new());
    }

    let observe = || policy.logic.program.observe(&event.values, event.at_us, &NoData);
    let observations =
        budget::limit(budget::EVENT_STEPS, observe).map_err(|error| Abort::user(error.to_string()))?;
    policy.logic.values_of(outputs.into_iter(), &event.values, event.at_us, &observations)
}

/// Hashes an event's values. Adding or reordering columns does not change the result.
fn content_hash(table: &EventTable, values: &[Value]) -> DecisionId {
    let positions =
        table.identifying_values().filter(|&index| table.defaults.get(index) != Some(&values[index]));
    let mut fields: Vec<_> =
        positions.map(|index| (&table.names[index], values[index].to_string())).collect();
    fields.sort_unstable();

    let mut text = String::new();
    for (name, value) in fields {
        write!(text, "{name} {} {value}", value.len()).expect("writing to a String cannot fail");
    }

    table.decision_id(&text)
}

pub(crate) fn evaluation_of<'a>(policy: &Policy, action: Cow<'a, str>) -> Evaluation<'a> {
    Evaluation {
        outcome: tollgate_rules::compile::past_action(&policy.logic, &action).1,
        action,
        score: None,
        level: None,
        severity: None,
        coverage: 0,
        rules: Vec::new(),
        reasons: Texts::default(),
        advice: Texts::default(),
        customer: None,
    }
}

message! {
    /// The result of importing one event.
    enum RowStatus {
        Imported,
        /// The event's row was already in the table, without a decision.
        Adopted,
        /// The event was already imported or decided.
        Duplicate,
        /// The table's TTL would delete the event at once.
        Expired,
        Rejected,
    }
}

message! {
    /// The result of importing one event and its label.
    struct RowResult {
        status: RowStatus,
        /// Whether a new label was stored.
        is_labeled: bool,
        /// The reason why the event was not stored.
        error: Option<String>,
    }
}

system_call! {
    /// Imports events. An event that fails does not affect the others. Returns `None`, and imports nothing,
    /// if the events were prepared for another version of the policy.
    ImportEvents("@ImportEvents") -> Option<Vec<RowResult>> {
        policy: PolicyName,
        events: Vec<ImportedEvent>,
    }
}

/// Returns the named policy if it can import events.
pub fn target<'p>(policies: &'p Policies, name: &PolicyName) -> Result<&'p Policy, Abort> {
    let policy = policies.find(name)?;
    if !policy.stores_decisions() {
        return Err(Abort::user(format!(
            "{} stores no decisions; use `tollgate load` for its history",
            policy.id.full_name
        )));
    }
    Ok(policy)
}

/// Returns a warning if rules read columns from the history that only an evaluation can fill.
pub fn warning(
    policy: &Policy,
    policies: &Policies,
    catalog: &Catalog,
    mapping: &ColumnMapping,
) -> Option<String> {
    let is_missed = |(column, source): &(usize, &ColumnSource)| {
        let readers = policies.iter().flat_map(|policy| policy.with_follow_ups());
        match source {
            ColumnSource::Output(OutputField::Action) if mapping.action.is_some() => false,
            ColumnSource::Output(OutputField::Id | OutputField::At | OutputField::Value(_)) => false,
            ColumnSource::Output(_) if computable(policy, source).is_some() => false,
            ColumnSource::Output(_) => is_read(readers, catalog, policy.event.table, *column),
            ColumnSource::Value(_) | ColumnSource::Default => false,
        }
    };

    let missed = policy.event.column_sources.iter().enumerate().filter(is_missed);
    let columns = &catalog.table(policy.event.table).columns;
    let names =
        Vec::from_iter(missed.map(|(column, _)| columns[column].name.to_ascii_lowercase())).join(", ");

    (!names.is_empty()).then(|| {
        format!(
            "rules read {names} from earlier events, but an import evaluates no rules, so live decisions \
             will see NULL or the default"
        )
    })
}

/// Returns warnings about an action or label that rules and reports would not recognize.
pub fn event_warnings(policy: &Policy, event: &PastEvent<'_>) -> impl Iterator<Item = String> {
    let action = event.action.filter(|action| policy.logic.outcome(action) == Outcome::None).map(|action| {
        format!("action '{action:.40}' is not one of the policy's, so backtests cannot compare with it")
    });
    action.into_iter().chain(event.label.as_ref().and_then(|label| policy.event.label_warning(label)))
}

/// Returns the system procedure that imports events.
pub(crate) fn procedure(policies: &Policies) -> Procedure {
    let routed = policies.clone();
    let policies = policies.clone();
    Procedure::system_multi(move |tx, call| import(&policies, tx, call))
        .loading()
        .with_footprint(move |ring, parameters| footprint(&routed, ring, parameters))
}

/// Returns the partitions of a call, or `None` if it needs all. Imports are submitted by a worker thread, so
/// the call may be large. They have no order, so the result has no keys.
fn footprint(policies: &Policies, ring: &Ring, parameters: &[u8]) -> Option<Footprint> {
    let call = ImportEvents::read(&mut parameters.into())?;
    let policy = policies.find(&call.policy).ok()?;
    let mut partitions = PartitionSet::EMPTY;
    for event in &call.events {
        // Every partition stores the horizon of the label times.
        if event.label.is_some() || partitions.len() == usize::from(ring.partitions()) {
            return None;
        }

        let mut footprint = match event.occurrence {
            None => decision_ids::footprint(policy, ring, [event.id])?,
            Some(_) => {
                decision_ids::footprint(policy, ring, [event.decision_id(&policy.event)]).unwrap_or_default()
            }
        };
        let decision = StoredDecision::read(&event.decision).ok()?;
        policy.add_keys(ring, &decision.event_for(&policy.event), &mut footprint);
        partitions = partitions.union(footprint.partitions);
    }

    (!partitions.is_empty()).then(|| Footprint { partitions, ..Footprint::default() })
}

fn import(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: ImportEvents,
) -> Result<Option<Vec<RowResult>>, Abort> {
    let policy = target(policies, &call.policy)?;
    if let Some(first) = call.events.first()
        && StoredDecision::read(&first.decision)?.ruleset != policy.id.ruleset
    {
        return Ok(None);
    }

    let mut partitions = Partitions::all(tx, &policy.sources);
    let mut horizon = Horizon::NONE;
    let mut results = Vec::with_capacity(call.events.len());
    let mut stored = BTreeMap::<usize, Vec<DecisionId>>::new();
    for (position, event) in (0..).zip(&call.events) {
        let result = partitions.with_savepoint(|all| {
            let (home, result) = import_event(policy, all, event, position, &mut horizon)?;
            if matches!(result.status, RowStatus::Imported | RowStatus::Adopted) {
                stored.entry(home).or_default().push(event.decision_id(&policy.event));
            }
            Ok::<_, Abort>(result)
        });
        results.push(result.unwrap_or_else(|error| RowResult {
            status: RowStatus::Rejected,
            is_labeled: false,
            error: Some(error.to_string()),
        }));
    }

    for (home, ids) in stored {
        indexer::count_imports(policies, &mut partitions.at(home), &ids)?;
    }

    horizon.store(&policy.event.table_name, &mut partitions)?;
    Ok(Some(results))
}

/// Returns the event's partition and the result.
fn import_event(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    event: &ImportedEvent,
    position: i32,
    horizon: &mut Horizon,
) -> Result<(usize, RowResult), Abort> {
    let table = &policy.event;
    let now_us = partitions.now_us;
    let mut decision = StoredDecision::read(&event.decision)?;
    decision.adapt_to(table);
    table.check_past_time(decision.at_us, now_us).map_err(|error| Abort::user(error.to_string()))?;

    let id = event.decision_id(table);
    let home = partitions.index_of(&decision.event[table.home]);
    let label = label_of(policy, event, now_us)?;

    // An ID that is derived from the event's values can only have been used with the same key.
    let candidates = match event.occurrence {
        None => decision_ids::locate(policy, partitions, &id),
        Some(_) => PartitionSet::EMPTY,
    };
    if let Some(known) = previous(policy, partitions, (home, candidates), &id, &decision)? {
        let is_labeled = match label {
            Some((column, record)) => labels::log_label(policy, partitions, (home, &known), column, record)?,
            None => None,
        };

        let is_labeled = is_labeled == Some(true);
        return Ok((home, RowResult { status: RowStatus::Duplicate, is_labeled, error: None }));
    }

    let base_us = retention::base_us(policy, &decision);
    if table.ttl.as_ref().is_some_and(|ttl| base_us.saturating_add(ttl.period_us) <= now_us) {
        let error =
            format!("the event is older than the TTL of {}; raise or remove the TTL", table.table_name);
        return Ok((home, RowResult { status: RowStatus::Expired, is_labeled: false, error: Some(error) }));
    }

    if let Some(known_us) = event.known_us {
        labels::check_time(known_us, decision.at_us, now_us)?;
    }
    if let Some((_, record)) = &label {
        horizon.include(decision.at_us, record);
    }

    let store = partitions.store_mut(home);
    let loaded = loaded_row(table, store, &decision, event.occurrence)?;
    decision.extras.import =
        Some(ImportOrigin { imported_us: now_us, position, is_adopted: loaded.is_some() });

    match &loaded {
        None => insert_row(table, store, &id, &decision, event.label.as_deref())?,
        Some(row) => {
            adopt(policy, store, row.as_ref(), &mut decision);
            if let Some((column, _)) = label {
                // The imported label replaces the loaded one, which has no time.
                let removal = LabelRecord::new(&table.label_columns[0].0, None, now_us);
                decision.extras.labels.push(removal);
                labels::write_label(table, store, &decision, column, event.label.as_deref())?;
            }
        }
    }

    decision.extras.labels.extend(label.map(|(_, record)| record));
    policy.insert_decision(partitions, home, &id, &decision)?;
    journal::record_decision(policy, partitions.store_mut(home), &id, &decision)?;
    indexer::record_import(policy, &mut partitions.at(home), decision.decided_us)?;

    let status = if loaded.is_some() { RowStatus::Adopted } else { RowStatus::Imported };
    Ok((home, RowResult { status, is_labeled: event.label.is_some(), error: None }))
}

/// Returns the label column and the record to log, if the event has a label.
fn label_of<'a>(
    policy: &'a Policy,
    event: &'a ImportedEvent,
    now_us: i64,
) -> Result<Option<(usize, LabelRecord<'a>)>, Abort> {
    let Some(label) = &event.label else { return Ok(None) };
    let column = labels::label_column(policy, None)?;
    if event.occurrence.is_some() {
        return Err(Abort::user(
            "a labeled event needs an ID; if the file has none, map the ID column to #row",
        ));
    }

    let record = LabelRecord::new(&policy.event.label_columns[0].0, Some(label), now_us);
    Ok(Some((column, LabelRecord { known_us: event.known_us, is_imported: true, ..record })))
}

/// Returns the stored decision of an event. Fails if its ID belongs to a different event at `home` or in one
/// of the `candidates`.
fn previous(
    policy: &Policy,
    partitions: &Partitions<'_, '_>,
    (home, candidates): (usize, PartitionSet),
    id: &DecisionId,
    new: &StoredDecision<'_>,
) -> Result<Option<IdentifiedDecision<'static>>, Abort> {
    let table = &policy.event;
    let others = partitions.require(candidates).iter().map(usize::from).filter(|other| *other != home);
    for partition in std::iter::once(home).chain(others) {
        let Some(known) = decision_in(table, &policy.sources, partitions.store(partition), id)? else {
            continue;
        };

        // A live decision may have stored its arrival time instead of the caller's time.
        let has_own_time =
            known.decision.extras.import.is_some() || known.decision.at_us != known.decision.decided_us;
        let mut compared = table.identifying_values().filter(|index| *index != table.time || has_own_time);

        return match compared.find(|index| known.decision.event[*index] != new.event[*index]) {
            Some(position) => Err(conflict(table, position)),
            None => Ok(Some(known)),
        };
    }

    Ok(None)
}

fn conflict(table: &EventTable, position: usize) -> Abort {
    let name = &table.names[position];
    Abort::user(format!("this ID is already stored with a different {name}; use a unique ID for each event"))
}

/// Returns the row of an event that has no decision, if SQL or a bulk load has stored it.
fn loaded_row(
    table: &EventTable,
    store: &Store,
    decision: &StoredDecision<'_>,
    occurrence: Option<u32>,
) -> Result<Option<RowBuf>, Abort> {
    let definition = store.catalog().table(table.table);
    let values = &decision.event;
    let differs = |row: RowRef<'_>, index: usize| {
        table.column_of(index).is_some_and(|column| column_value(definition, row, column) != values[index])
    };
    let difference = |row: RowRef<'_>| table.identifying_values().find(|index| differs(row, *index));

    let mut copies = 0;
    let row = labels::find_row(table, store, values, Some(decision.at_us), |row| match occurrence {
        None => table.id.is_some_and(|id| !differs(row, id)),
        Some(earlier) => {
            copies += u32::from(difference(row).is_none());
            copies > earlier
        }
    })?;

    match row.as_ref().and_then(|row| difference(row.as_ref())) {
        Some(position) => Err(conflict(table, position)),
        None => Ok(row),
    }
}

/// Copies the action and labels of a loaded row to its new decision.
fn adopt<'a>(policy: &'a Policy, store: &Store, row: RowRef<'_>, decision: &mut StoredDecision<'a>) {
    let table = store.catalog().table(policy.event.table);
    let action = policy
        .event
        .column_sources
        .iter()
        .position(|source| *source == ColumnSource::Output(OutputField::Action));
    if let Some(action) =
        action.and_then(|column| text_of(&column_value(table, row, column)).map(String::from))
    {
        decision.evaluation = evaluation_of(policy, action.into());
    }

    for (name, column) in &policy.event.label_columns {
        if let Some(label) = labels::label_in_row(table, row, *column) {
            let record = LabelRecord::new(name, None, LabelRecord::LOADED_US);
            decision.extras.labels.push(LabelRecord { label: Some(label.into()), ..record });
        }
    }
}

/// Inserts the row of an imported event. Columns that only an evaluation can fill get their defaults.
pub(crate) fn insert_row(
    table: &EventTable,
    store: &mut Store,
    id: &DecisionId,
    decision: &StoredDecision<'_>,
    label: Option<&str>,
) -> Result<(), Abort> {
    let at_us = decision.at_us;
    let action = &*decision.evaluation.action;
    output_rows::insert_event_row(store, table, at_us, |position, writer| {
        if let Some(label) = label
            && table.label == Some(position)
        {
            return writer.put_value(&label.into());
        }

        let is_required = !writer.column.nullable && writer.column.default.is_null();
        let is_text = matches!(writer.column.column_type, Type::Varchar { .. });
        match table.column_sources.get(position) {
            Some(ColumnSource::Value(value)) => writer.put_value(&decision.event[*value]),
            Some(ColumnSource::Output(field)) => match field {
                OutputField::Value(value) => writer.put_value(&decision.event[*value]),
                OutputField::Computed(key, as_type) => match decision.computed_value(*key, *as_type) {
                    Value::Null => writer.put_default(at_us),
                    value => writer.put_value(&value),
                },
                OutputField::Id => writer.put_text(&hex(id)),
                OutputField::At => writer.put_value(&Value::Timestamp(at_us)),
                OutputField::Action if !action.is_empty() => writer.put_text(action),
                OutputField::Score if is_required => writer.put_value(&NO_SCORE.into()),
                OutputField::Coverage if is_required => writer.put_value(&Value::TinyInt(0)),
                _ if is_required && is_text => writer.put_text(""),
                _ => writer.put_default(at_us),
            },
            Some(ColumnSource::Default) | None => writer.put_default(at_us),
        }
    })
}
