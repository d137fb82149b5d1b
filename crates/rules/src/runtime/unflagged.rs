//! Decisions that are not stored, because their policy has `store = "flagged"` and no rule matched.
//!
//! Such decisions have only a few distinct *results*: an action, a score and the ruleset. Each partition
//! stores a result once, and an event's row refers to it. The row and the result together yield the whole
//! decision except its observations, which a replay computes again from the rows that arrived earlier.
//!
//! The indexer never sees these decisions, so their transactions count them in *tallies*.

use super::{
    labels, retention,
    stored_decision::{
        DecisionDecodeError, DecisionExtras, IdentifiedDecision, Layout, Layouts, StoredDecision, add_layout,
    },
    system_tables::Partitions,
};
use crate::model::{DecisionId, Evaluation, Policy, ResultColumns, Ruleset, decision_id, scaled_amount};
use rustc_hash::FxHasher;
use std::{
    borrow::Cow,
    fmt,
    hash::{Hash, Hasher},
    ops::Bound,
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLayouts, TollgateRelabeled, TollgateTallies},
    transaction::{Outcome, Tx},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    record::column_value,
    row::{RowBuf, RowRef},
    value::{Decimal, Value},
};
use tollgate_storage::{
    Store, Timeline, WriteError,
    dynamic::{self, RowChange},
};

const MINUTE_US: i64 = 60_000_000;

/// The largest sum that a tally holds, which is within the range of a DECIMAL.
const AMOUNT_MAX: i128 = 10_i128.pow(38) - 1;

/// Returns whether a decision must be stored.
#[inline]
pub(super) fn is_flagged(policy: &Policy, decision: &StoredDecision<'_>) -> bool {
    let StoredDecision { evaluation, extras, .. } = decision;
    let shadow = extras.shadow.as_ref();

    !policy.event.stores_flagged_only
        || evaluation.outcome != Outcome::Accept && !extras.is_refusal
        || !evaluation.rules.is_empty()
        || !extras.muted.is_empty()
        || extras.control.is_some()
        || !evaluation.reasons.is_empty() && !extras.is_refusal
        || shadow.is_some_and(|shadow| !shadow.rules.is_empty() || shadow.action != evaluation.action)
        // The row of a backdated event may expire at once, but a retry must still be detected.
        || policy.event.id.is_some() && retention::base_us(policy, decision) > decision.at_us
}

/// Returns the outcome of an event that no rule can match, if nothing needs that event's observations.
#[inline]
pub(super) fn outcome_without_match(policy: &Policy) -> Option<Outcome> {
    let logic = &policy.logic;
    let is_plain = policy.event.stores_flagged_only
        && policy.event.id.is_none()
        && policy.shadow.is_none()
        && logic.scoring.is_none()
        && logic.computed.is_empty()
        && logic.features.is_empty();

    is_plain.then(|| logic.outcome(&logic.otherwise)).filter(|outcome| *outcome == Outcome::Accept)
}

/// Counts a decision and returns the ID of its result, or returns `None` if the decision must be stored.
#[inline]
pub(super) fn record(
    policy: &Policy,
    store: &mut Store,
    decision: &StoredDecision<'_>,
) -> Result<Option<i32>, Abort> {
    if is_flagged(policy, decision) {
        return Ok(None);
    }
    tally(policy, store, decision, 1)
}

/// The hash of a result, from which its ID and those of its tallies are derived.
#[derive(Clone)]
pub(super) struct ResultHash(FxHasher);

impl ResultHash {
    #[inline]
    pub(super) fn new(
        policy: &Policy,
        ruleset: Ruleset,
        evaluation: &Evaluation<'_>,
        shadow: Option<Ruleset>,
    ) -> ResultHash {
        let mut hasher = FxHasher::default();
        (policy.layout.id, ruleset, &*evaluation.action, evaluation.reasons.joined()).hash(&mut hasher);
        (evaluation.score, evaluation.coverage, shadow).hash(&mut hasher);
        ResultHash(hasher)
    }

    /// Returns the ID of the result. Clearing the sign excludes the value that represents NULL.
    #[inline]
    pub(super) fn id(&self) -> i32 {
        self.0.finish() as i32 & i32::MAX
    }

    /// Returns the ID of the tally that counts an event with this result.
    #[inline]
    pub(super) fn tally_id(&self, policy: &Policy, event: &[Value], decided_us: i64) -> i64 {
        let mut hasher = self.0.clone();
        let currency = policy.event.currency_of(event).unwrap_or_default();
        (minute_of(decided_us), &*currency).hash(&mut hasher);
        for position in missing(event) {
            position.hash(&mut hasher);
        }

        hasher.finish() as i64 & i64::MAX
    }
}

#[inline]
fn minute_of(time_us: i64) -> i64 {
    time_us - time_us.rem_euclid(MINUTE_US)
}

/// Returns the positions of an event's NULL values.
#[inline]
fn missing(event: &[Value]) -> impl Iterator<Item = usize> {
    (0..event.len()).filter(|position| event[*position].is_null())
}

/// Returns `sum` plus `count` times the event's amount.
#[inline]
fn add_amount(policy: &Policy, sum: Decimal, event: &[Value], count: i64) -> Decimal {
    let amount = policy.event.money.map_or(0, |money| scaled_amount(&event[money]));
    let added = if count == 1 { amount } else { amount * i128::from(count) };
    Decimal(sum.0.saturating_add(added).clamp(-AMOUNT_MAX, AMOUNT_MAX))
}

/// Adds an event to the tally `id` `count` times. Returns `false` if that tally does not exist.
#[inline]
pub(super) fn add_to_tally(
    policy: &Policy,
    mut tx: Tx<'_>,
    id: i64,
    event: &[Value],
    count: i64,
) -> Result<bool, WriteError> {
    let Some(row) = tx.tollgate_tallies().find(id) else { return Ok(false) };
    tx.tollgate_tallies().update_at(row, |tally| {
        tally.set_decisions(tally.decisions() + count);
        tally.set_amount(add_amount(policy, tally.amount(), event, count));
    })?;

    Ok(true)
}

/// Adds a decision to its tally `count` times, and returns the ID of its result. Does nothing and returns
/// `None` if another result has that ID.
fn tally(
    policy: &Policy,
    store: &mut Store,
    decision: &StoredDecision<'_>,
    count: i64,
) -> Result<Option<i32>, Abort> {
    let &StoredDecision { ref evaluation, ref extras, ref event, ruleset, decided_us, .. } = decision;
    let mut hash = ResultHash::new(policy, ruleset, evaluation, extras.shadow.as_ref().map(|it| it.ruleset));
    if extras.backlog_us.is_some() {
        hash.0.write_u8(1);
    }

    let result = hash.id();
    let id = hash.tally_id(policy, event, decided_us);

    let tables = &policy.sources.system_tables;
    if add_to_tally(policy, tables.tx(store, decided_us), id, event, count)? {
        return Ok(Some(result));
    }

    // An existing tally implies its result. A removed decision has had one since it was made.
    let layouts = tables.table_id(TollgateLayouts::ID);
    if count > 0 && !add_layout(store, layouts, result.into(), &encode_result(decision))? {
        return Ok(None);
    }

    let missing = Vec::from_iter(missing(event).map(|position| policy.event.names[position].as_str()));
    tables.tx(store, decision.decided_us).tollgate_tallies().insert(TollgateTallies {
        id,
        decisions: count,
        amount: add_amount(policy, Decimal(0), event, count),
        at: minute_of(decided_us),
        outcome: evaluation.outcome as i8,
        is_shadowed: extras.shadow.is_some().into(),
        policy: &policy.id.full_name,
        action: &evaluation.action,
        currency: &policy.event.currency_of(event).unwrap_or_default(),
        missing: &missing.join("\n"),
    })?;

    Ok(Some(result))
}

/// Encodes a decision without anything that is specific to its event.
#[cold]
fn encode_result(decision: &StoredDecision<'_>) -> Vec<u8> {
    let DecisionExtras { shadow, is_refusal, backlog_us, .. } = decision.extras.clone();
    let backlog_us = backlog_us.map(|_| 0);
    let result = StoredDecision {
        decided_us: 0,
        at_us: 0,
        event: Vec::new(),
        observations: Cow::default(),
        extras: DecisionExtras { shadow, is_refusal, backlog_us, ..DecisionExtras::default() },
        ..decision.clone()
    };

    let mut bytes = Vec::new();
    result.write(&mut bytes);
    bytes
}

/// The public ID of a decision that is not stored, such as `transit.entry_fraud:4242:<time>:<arrival>`.
/// Unlike a decision ID, it leads to the event's row.
#[derive(Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The policy, as `pack.name`.
    pub policy: &'a str,
    /// The event's partitioning key.
    pub key: &'a str,
    pub at_us: i64,
    pub arrival_us: i64,
}

impl Reference<'_> {
    pub fn parse(text: &str) -> Option<Reference<'_>> {
        let (policy, rest) = text.split_once(':')?;
        let (rest, arrival_us) = rest.rsplit_once(':')?;
        let (key, at_us) = rest.rsplit_once(':')?;
        let time =
            |text: &str| text.parse().ok().filter(|time_us| (1 - i64::MAX..i64::MAX).contains(time_us));
        Some(Reference { policy, key, at_us: time(at_us)?, arrival_us: time(arrival_us)? })
    }
}

impl fmt::Display for Reference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.policy, self.key, self.at_us, self.arrival_us)
    }
}

/// Returns the [`Reference`] of a decision whose event has the policy's column layout.
pub(super) fn reference(policy: &Policy, decision: &StoredDecision<'_>) -> String {
    let key = &decision.event[policy.home()].to_string();
    let policy = &policy.id.full_name;
    Reference { policy, key, at_us: decision.at_us, arrival_us: decision.decided_us }.to_string()
}

/// Returns the decision ID of an event without an ID of its own.
pub(super) fn derived_id(policy: &Policy, decision: &StoredDecision<'_>) -> DecisionId {
    id_from(policy, &decision.event[policy.home()], decision.at_us, decision.decided_us)
}

fn id_from(policy: &Policy, key: &Value, at_us: i64, arrival_us: i64) -> DecisionId {
    decision_id(&policy.event.table_name, &format!("{key}:{at_us}:{arrival_us}"))
}

/// A reader for the rows of an event table that has [`ResultColumns`].
pub struct EventRows<'a> {
    policy: &'a Policy,
    table: &'a TableDef,
    columns: ResultColumns,
    /// The column of each of the event's values.
    sources: Vec<Option<usize>>,
}

impl<'a> EventRows<'a> {
    /// Returns `None` if the table lacks the columns. The policy may have been compiled for another catalog.
    pub fn new(policy: &'a Policy, catalog: &'a Catalog) -> Option<EventRows<'a>> {
        let table = catalog.table(catalog.find(&policy.event.table_name)?);
        let columns = ResultColumns::find(table)?;
        let sources = policy.event.names.iter().map(|name| table.column(name)).collect();
        policy.stores_decisions().then_some(EventRows { policy, table, columns, sources })
    }

    fn value(&self, row: RowRef<'_>, position: usize) -> Value {
        match self.sources[position] {
            Some(column) => column_value(self.table, row, column),
            None => self.policy.event.defaults.get(position).cloned().unwrap_or(Value::Null),
        }
    }

    /// Returns the time at which a row was inserted.
    pub fn arrival_us(&self, row: RowRef<'_>) -> i64 {
        time_of(&column_value(self.table, row, self.columns.arrival))
    }

    /// Returns the ID that the row's decision has, or would have if it were stored.
    pub fn decision_id(&self, row: RowRef<'_>) -> DecisionId {
        let event = &self.policy.event;
        match event.id.map(|id| self.value(row, id)).filter(|id| !id.is_null()) {
            Some(id) => event.decision_id(&id.to_string()),
            None => {
                let at_us = time_of(&self.value(row, event.time));
                id_from(self.policy, &self.value(row, event.home), at_us, self.arrival_us(row))
            }
        }
    }

    /// Returns the decision that a row records, or `None` if its decision is stored or it has none. The event
    /// has the policy's column layout, even if another policy decided it.
    pub fn decision<'l>(
        &self,
        row: RowRef<'_>,
        layouts: &'l (impl Layouts + ?Sized),
    ) -> Result<Option<StoredDecision<'l>>, DecisionDecodeError>
    where
        'a: 'l,
    {
        let Some(result) = column_value(self.table, row, self.columns.result).as_integer() else {
            return Ok(None);
        };

        // A row that was copied from another database has no result here.
        let Some(bytes) = layouts.decision_layout(result) else { return Ok(None) };
        let mut decision = StoredDecision::read(bytes)?;

        let event = &self.policy.event;
        decision.event = (0..event.names.len()).map(|position| self.value(row, position)).collect();
        decision.columns = Cow::from(&event.columns);
        decision.at_us = time_of(&decision.event[event.time]);
        decision.decided_us = self.arrival_us(row);

        // The row lacks the timestamp of its record, so the event's time stands in for it.
        decision.extras.backlog_us = decision.extras.backlog_us.map(|_| decision.at_us);
        decision.extras.reference = Some(reference(self.policy, &decision));
        Ok(Some(decision))
    }

    /// Returns the row with this partitioning key, event time and arrival time.
    pub fn find(&self, store: &Store, key: &Value, at_us: i64, arrival_us: i64) -> Option<RowBuf> {
        let event = &self.policy.event;
        let path = self.policy.event_path(store.catalog(), 0)?;
        let mut found = None;

        // A row that a procedure inserted later in the same transaction is visited before the decided one.
        Timeline { stores: &[store], table: event.table, index: path.index, key }.visit(
            at_us..=at_us,
            |row| {
                if self.arrival_us(row) == arrival_us {
                    found = Some(row.to_buf());
                }
                true
            },
        );

        found
    }

    /// Returns the row of an event ID, if it records a decision.
    pub fn find_by_event_id(&self, store: &Store, id: &Value) -> Option<RowBuf> {
        let event = &self.policy.event;
        let mut prefix = Vec::new();
        dynamic::push_value(id, event.parameters[event.id?].column_type, &mut prefix);

        let bound = Bound::Included(&prefix[..]);
        let mut rows = store.index_range(event.table, event.id_index?, bound, bound);
        rows.find(|row| !column_value(self.table, *row, self.columns.result).is_null())
            .map(|row| row.to_buf())
    }

    /// Returns the row that a user names by its event ID or by a [`Reference`].
    pub fn find_by_text(&self, store: &Store, text: &str) -> Option<RowBuf> {
        let policy = self.policy;
        match Reference::parse(text).filter(|reference| reference.policy == policy.id.full_name) {
            Some(reference) => {
                self.find(store, &policy.key(0, reference.key)?, reference.at_us, reference.arrival_us)
            }
            None => self.find_by_event_id(store, &policy.event.parse_id(text)?),
        }
    }
}

fn time_of(value: &Value) -> i64 {
    if let Value::Timestamp(time_us) = value { *time_us } else { 0 }
}

/// Returns the decision on the event with this ID, if it is not stored.
#[inline]
pub(super) fn find_by_event_id(
    policy: &Policy,
    store: &Store,
    id: &Value,
) -> Result<Option<StoredDecision<'static>>, DecisionDecodeError> {
    if policy.event.result_columns.is_none() {
        return Ok(None);
    }

    let Some(rows) = EventRows::new(policy, store.catalog()) else { return Ok(None) };
    let Some(row) = rows.find_by_event_id(store, id) else { return Ok(None) };
    Ok(rows.decision(row.as_ref(), store)?.map(StoredDecision::into_owned))
}

/// Stores the decision that a row records, so that it can be labeled like any other.
pub(super) fn store_decision(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    row: RowBuf,
    IdentifiedDecision { id, decision }: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    let columns = policy.event.result_columns.expect("the row records a decision");
    let now_us = partitions.now_us;
    let store = partitions.store_mut(home);
    let table = store.catalog().table(policy.event.table);

    let new = labels::with_label(table, row.as_ref(), columns.result, None, now_us)?;
    let change = RowChange { old: row, new: Some(new) };
    store.without_edit_tracking(|store| dynamic::change_rows(store, policy.event.table, &[change]))?;

    let layout = Layout::new(&decision.pack, &decision.policy, decision.ruleset, &decision.columns);
    policy.insert_with_layout(partitions, home, id, decision, &layout)?;

    // The decision is already in a tally. The indexer either counts it again, or must learn that it exists.
    let mut tx = partitions.at(home);
    let at = decision.decided_us;
    if tx.read().tollgate_indexer().scan().next().is_none_or(|progress| at >= progress.watermark_us()) {
        tally(policy, partitions.store_mut(home), decision, -1)?;
    } else {
        tx.tollgate_relabeled().upsert(TollgateRelabeled { id, at, was_fraud: None })?;
        policy.stats.record_revision();
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_allows_colons_in_key() {
        let reference = Reference { policy: "p.tap", key: "a:b", at_us: -5, arrival_us: 2 };
        assert_eq!(Reference::parse("p.tap:a:b:-5:2"), Some(reference));
        for text in ["", "tx1", "p.tap:1:2", "p.tap:1:now:0", "p.tap:1:-9223372036854775808:0"] {
            assert_eq!(Reference::parse(text), None, "{text}");
        }
    }
}
