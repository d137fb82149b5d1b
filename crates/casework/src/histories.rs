//! Entity histories: the events of one card, account or device, newest first. Each read is bounded, so it
//! runs as an ordinary call and needs no read snapshot.
//!
//! Custom procedures that evaluate rules do not store decisions, because storing a decision costs more than
//! storing its event. Instead, an [`EventReader`] derives the outcome from the event's row. The reasons come
//! from reevaluating the event with the active rules against the preceding rows.

mod scan;

pub use scan::{Activity, EntityScan, Position, TimelinePage, TimelineRead};

use crate::{
    activity::{self, ActivityCount},
    decisions::{DECISIONS_MAX, EncodedRow, decisions_in_range},
    search::{self, EventSearch},
};
use bytes::Bytes;
use std::{
    cell::{Cell, OnceCell},
    ops::RangeInclusive,
    ptr,
    sync::Arc,
};
use tollgate_cel::RuleInputs;
use tollgate_procedures::{
    abort::Abort,
    procedure::Procedure,
    system_call::{SystemCall, message, system_call},
    transaction::{Outcome, Tx},
};
use tollgate_rules::{
    event_reader::{EventReader, EventReaders, EventRecord},
    model::{
        ColumnSource, DataSources, DecisionId, Evaluation, EventTable, OutputField, Policies, Policy,
        PolicyName, Texts, hex, parse_id,
    },
    runtime::{
        buffers::Buffers,
        evaluation,
        inputs::{StoreInputs, Stores},
        stored_decision::{DecisionExtras, StoredDecision},
        system_tables::id_of,
    },
};
use tollgate_schema::{catalog::TableId, record::column_value, row::RowRef, value::Value};
use tollgate_storage::{Store, typed::Access};

/// The maximum number of rows that one history read scans, so that a selective filter cannot block the
/// partition.
const HISTORY_ROWS_MAX: usize = 20_000;

/// The number of simultaneous decisions that are compared with a row without an ID. Only imports have more.
const TIES_MAX: usize = 128;

/// The number of rows that reevaluation may scan per call. Further events are returned without reasons. This
/// bounds the cost of heavily used cards, whose windows are large.
const EVALUATED_ROWS_MAX: usize = 20_000;

message! {
    /// An event row and its decision.
    struct PastEvent {
        at_us: i64,
        row: EncodedRow,
        /// The encoded `StoredDecision`, or `None` if no decision was made or it has expired.
        decision: Option<Bytes>,
        /// The decision ID, or an [`EventId`] for a custom procedure.
        id: Option<String>,
        /// The event's description, for custom procedures only.
        record: Option<EventRecord>,
        /// Whether reevaluation with the active rules contradicts the recorded outcome.
        has_different_outcome: bool,
    }
}

message! {
    /// An entity's balance in one ledger.
    struct Balance {
        ledger: String,
        points: i64,
    }
}

message! {
    /// An entity's data in one partition.
    struct EntityHistory {
        row: Option<EncodedRow>,
        description: Option<String>,
        balances: Vec<Balance>,
        events: Vec<PastEvent>,
        /// The `before_us` value for the next page, or `None` if this is the last page.
        next_page_us: Option<i64>,
        /// Whether events may be missing because the entity has no index.
        is_partial: bool,
    }
}

system_call! {
    /// Returns one page of an entity's history.
    EntityRead("@Entity") -> EntityHistory {
        policy: PolicyName,
        entity: String,
        key: String,
        before_us: i64,
        limit: u32,
        /// The outcomes to include, encoded by [`outcome_bits`].
        outcomes: u16,
    }
}

system_call! {
    /// Returns one event of a custom procedure, with the observations needed to explain it.
    EventFind("@Event") -> Option<PastEvent> {
        policy: PolicyName,
        key: String,
        at_us: i64,
        ordinal: u32,
    }
}

/// The ID of a custom procedure's event, such as `ValidateEntry:4242:1700000000000000:0`.
#[derive(Debug, PartialEq, Eq)]
pub struct EventId<'a> {
    pub procedure: &'a str,
    pub key: &'a str,
    pub at_us: i64,
    /// The number of earlier events with the same key and timestamp.
    pub ordinal: u32,
}

impl EventId<'_> {
    pub fn parse(text: &str) -> Option<EventId<'_>> {
        let (procedure, rest) = text.split_once(':')?;
        let (rest, ordinal) = rest.rsplit_once(':')?;
        let (key, at_us) = rest.rsplit_once(':')?;
        let at_us = at_us.parse().ok().filter(|at_us| (1 - i64::MAX..i64::MAX).contains(at_us))?;
        Some(EventId { procedure, key, at_us, ordinal: ordinal.parse().ok()? })
    }
}

/// Encodes a set of outcomes as a bit mask.
pub fn outcome_bits(outcomes: impl IntoIterator<Item = Outcome>) -> u16 {
    outcomes.into_iter().fold(0, |bits, outcome| bits | 1 << outcome as u16)
}

/// Returns the action name to display for an outcome of a custom procedure.
pub fn action_of(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::None => "",
        Outcome::Accept => "ACCEPT",
        Outcome::Review => "REVIEW",
        Outcome::Reject => "REFUSE",
        Outcome::Block => "FRAUD",
    }
}

/// Returns the system procedures that read entity histories and events.
pub(crate) fn procedures(policies: &Policies, readers: EventReaders) -> [Procedure; 7] {
    let known = Arc::new((policies.clone(), readers));
    let policies = policies.clone();
    [
        Procedure::system(move |tx, call| Ok(crate::entities::lists::memberships(&policies, tx, &call)))
            .read_only(),
        procedure(&known, |call: &EntityScan| &call.policy, |events, call| events.activities(&call)),
        procedure(&known, |call: &TimelineRead| &call.policy, |events, call| events.timeline_page(&call)),
        procedure(&known, |call: &EntityRead| &call.policy, |events, call| events.entity_history(&call)),
        procedure(
            &known,
            |call: &EventSearch| &call.policy,
            |events, call| search::events::search(events, &call.probe, events.current.now_us),
        ),
        procedure(&known, |call: &EventFind| &call.policy, |events, call| Ok(events.find(&call))),
        procedure(&known, |call: &ActivityCount| &call.policy, |events, call| activity::count(events, &call)),
    ]
}

fn procedure<C: SystemCall>(
    known: &Arc<(Policies, EventReaders)>,
    name_of: fn(&C) -> &PolicyName,
    code: fn(&Events<'_>, C) -> Result<C::Answer, Abort>,
) -> Procedure {
    let known = known.clone();
    let run = move |tx: &mut Tx<'_>, call: C| {
        let policy = known.0.find(name_of(&call))?;
        let reads_event_table = |reader: &&dyn EventReader| {
            policy.trigger.is_custom_procedure
                && reader.table().eq_ignore_ascii_case(&policy.event.table_name)
        };
        let reader = known.1.get(&policy.trigger.procedure).copied().filter(reads_event_table);
        let store = tx.store();

        code(
            &Events {
                policy,
                reader,
                store,
                stores: &[store],
                current: Stores::from_transaction(tx),
                evaluated_rows: Cell::new(0),
                customers: OnceCell::new(),
            },
            call,
        )
    };

    Procedure::system(run).read_only()
}

/// The events of a policy in one partition.
pub(crate) struct Events<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) reader: Option<&'a dyn EventReader>,
    pub(crate) store: &'a Store,
    /// `store` as a slice, for timelines.
    stores: &'a [&'a Store],
    /// `store` in the form that rule evaluation needs.
    current: Stores<'a>,
    evaluated_rows: Cell<usize>,
    /// The customers whose histories this call searches for an entity without an index.
    customers: OnceCell<Vec<Value>>,
}

impl Events<'_> {
    fn entity_history(&self, call: &EntityRead) -> Result<EntityHistory, Abort> {
        let mut history = EntityHistory {
            row: None,
            description: None,
            balances: vec![],
            events: vec![],
            next_page_us: None,
            is_partial: false,
        };

        let entity = self.policy.sources.entities.iter().position(|entity| entity.name == call.entity);
        let Some((entity, key)) = entity.and_then(|index| Some((index, self.policy.key(index, &call.key)?)))
        else {
            return Ok(history);
        };

        let path = &self.policy.sources.entities[entity];
        let mut event = vec![Value::Null; self.policy.event.names.len()];
        event[path.value] = key.clone();

        let inputs = StoreInputs::new(&self.policy.sources, self.current, &event);
        history.row = inputs.row(entity).map(EncodedRow::from);
        if entity == 0
            && let Some(reader) = self.reader
        {
            history.description = reader.description(self.store, &key);
        }

        for (ordinal, ledger) in path.ledgers.iter().enumerate() {
            let points = inputs.balance(entity, ordinal).unwrap_or(0);
            history.balances.push(Balance { ledger: ledger.name.clone(), points });
        }

        let (rows, next_page_us) = self.page(entity, &key, call);
        history.events = rows.into_iter().map(|row| self.event(row)).collect::<Result<_, _>>()?;
        Ok(EntityHistory { next_page_us, is_partial: self.is_partial(entity), ..history })
    }

    /// Returns a page of rows and the cursor for the next page. The cursor is a timestamp, so rows with equal
    /// timestamps stay on one page unless a hard limit is reached.
    fn page<'k>(
        &'k self,
        entity: usize,
        key: &'k Value,
        call: &EntityRead,
    ) -> (Vec<RowRef<'k>>, Option<i64>) {
        let limit = (call.limit as usize).clamp(1, DECISIONS_MAX);
        let takes_all = call.outcomes == outcome_bits(Outcome::ALL);

        let mut rows = Vec::new();
        let mut scanned = 0;
        let mut last_us = call.before_us;
        let mut next_page_us = None;
        self.visit(entity, key, i64::MIN..=call.before_us.saturating_sub(1), |row| {
            let at_us = self.time_of(row);
            let is_full = rows.len() >= limit && at_us != last_us || rows.len() >= DECISIONS_MAX;
            if is_full || scanned >= HISTORY_ROWS_MAX {
                next_page_us = Some(last_us);
                return false;
            }
            if takes_all || call.outcomes & outcome_bits([self.action(row).1]) != 0 {
                rows.push(row);
            }

            scanned += 1;
            last_us = at_us;
            true
        });

        (rows, next_page_us)
    }

    /// Returns whether the call has enough budget left to find the reasons for another event.
    pub(crate) fn can_reevaluate(&self) -> bool {
        self.evaluated_rows.get() < EVALUATED_ROWS_MAX
    }

    fn find(&self, call: &EventFind) -> Option<PastEvent> {
        let key = self.policy.key(0, &call.key)?;
        let rows = self.rows_at(&key, call.at_us);
        Some(self.recorded(self.reader?, *rows.get(call.ordinal as usize)?, true))
    }

    /// Returns the first entity's rows with this timestamp, in arrival order.
    fn rows_at<'k>(&'k self, key: &'k Value, at_us: i64) -> Vec<RowRef<'k>> {
        let mut rows = Vec::new();
        self.visit(0, key, at_us..=at_us, |row| {
            rows.push(row);
            rows.len() < DECISIONS_MAX
        });

        rows.reverse();
        rows
    }

    pub(crate) fn column(&self, row: RowRef<'_>, source: ColumnSource) -> Option<Value> {
        let column = self.policy.event.column_sources.iter().position(|known| *known == source)?;
        let value = column_value(self.store.catalog().table(self.policy.event.table), row, column);
        (value != Value::Null).then_some(value)
    }

    pub(crate) fn time_of(&self, row: RowRef<'_>) -> i64 {
        match self.column(row, ColumnSource::Value(self.policy.event.time)) {
            Some(Value::Timestamp(at_us)) => at_us,
            _ => 0,
        }
    }

    fn stored_decision(
        &self,
        row: RowRef<'_>,
    ) -> Result<Option<(DecisionId, StoredDecision<'static>)>, Abort> {
        let event_id = self.policy.event.id.and_then(|id| self.column(row, ColumnSource::Value(id)));
        let id = match event_id {
            Some(event_id) => Some(self.policy.event.decision_id(&event_id.to_string())),
            None => self
                .column(row, ColumnSource::Output(OutputField::Id))
                .and_then(|id| parse_id(&id.to_string())),
        };
        let Some(id) = id else { return self.find_decision_by_time(row) };

        // A bulk-loaded row may share its ID with another customer's event.
        let home = self.policy.home();
        let key = self.column(row, ColumnSource::Value(home));
        let has_same_key = |decision: &StoredDecision<'_>| {
            !decision.has_column(&self.policy.event, home)
                || decision.event_for(&self.policy.event).get(home) == key.as_ref()
        };

        let decision = self.policy.sources.system_tables.decision(self.store, &id)?;
        Ok(decision.filter(has_same_key).map(|decision| (id, decision)))
    }

    /// Finds the decision for a row without an ID. This works only if the event time equals the decision
    /// time.
    fn find_decision_by_time(
        &self,
        row: RowRef<'_>,
    ) -> Result<Option<(DecisionId, StoredDecision<'static>)>, Abort> {
        let policy = self.policy;
        let at_us = self.time_of(row);
        let table = policy.sources.records.decisions;
        if table == TableId::MAX {
            return Ok(None);
        }

        for stored_decision in
            decisions_in_range(self.store, table, at_us..at_us.saturating_add(1)).take(TIES_MAX)
        {
            let decision = StoredDecision::from_row(stored_decision, self.store)?;
            // Another event may have the same timestamp, so compare all values.
            let matches_row = |(value, position)| {
                self.column(row, ColumnSource::Value(position)).unwrap_or(Value::Null) == value
            };
            let action = self.column(row, ColumnSource::Output(OutputField::Action));

            if decision.pack == policy.id.pack
                && decision.policy == policy.id.name
                && decision.event_for(&policy.event).into_iter().zip(0..).all(matches_row)
                && action.is_none_or(|action| action == Value::from(&*decision.evaluation.action))
            {
                return Ok(Some((id_of(stored_decision.id()), decision.into_owned())));
            }
        }

        Ok(None)
    }

    fn event(&self, row: RowRef<'_>) -> Result<PastEvent, Abort> {
        Ok(match self.reader {
            Some(reader) => self.recorded(reader, row, false),
            None => {
                let (id, decision) = self.stored_decision(row)?.unzip();
                PastEvent { id: id.as_ref().map(hex), ..self.plain(row, decision) }
            }
        })
    }

    fn plain(&self, row: RowRef<'_>, decision: Option<StoredDecision<'_>>) -> PastEvent {
        let decision = decision.map(|decision| {
            let mut bytes = Vec::new();
            decision.write(&mut bytes);
            Bytes::from(bytes)
        });

        let at_us = self.time_of(row);
        let row = row.into();
        PastEvent { at_us, row, decision, id: None, record: None, has_different_outcome: false }
    }

    /// Reconstructs the decision for a custom procedure's event. Unless `explains` is set, only events that
    /// the rules declined are reevaluated.
    pub(crate) fn recorded(&self, reader: &dyn EventReader, row: RowRef<'_>, explains: bool) -> PastEvent {
        let policy = self.policy;
        let at_us = self.time_of(row);
        let outcome = reader.outcome(row);
        let record = reader.record(self.store, row);
        if outcome == Outcome::None {
            return PastEvent { record: Some(record), ..self.plain(row, None) };
        }

        let value = |position| self.column(row, ColumnSource::Value(position)).unwrap_or(Value::Null);
        let event: Vec<Value> = (0..policy.event.names.len()).map(value).collect();
        let key = &event[policy.home()];
        let ordinal = self.rows_at(key, at_us).iter().position(|other| is_same(*other, row)).unwrap_or(0);
        let id = format!("{}:{key}:{at_us}:{ordinal}", policy.trigger.procedure);

        let mut evaluation = bare_evaluation(outcome, record.failed_check.clone());
        let mut observations = Vec::new();
        let mut has_different_outcome = false;
        let needs_reasons = outcome != Outcome::Accept && self.can_reevaluate();

        if record.failed_check.is_none() && (explains || needs_reasons) {
            let current = StoreInputs::new(&policy.sources, self.current, &event);
            let inputs = InputsBefore { current, events: self, row, at_us };
            let mut buffers = Buffers::default();
            let is_declined = |outcome| matches!(outcome, Outcome::Reject | Outcome::Block);

            match evaluation::evaluate(&policy.logic, &event, at_us, &inputs, |_| false, &mut buffers) {
                Ok((reevaluated, _)) => {
                    buffers.observations.encode(&mut observations);
                    has_different_outcome = is_declined(reevaluated.outcome) != is_declined(outcome);
                    if !has_different_outcome {
                        evaluation.rules = reevaluated.rules;
                        evaluation.reasons = reevaluated.reasons;
                    } else if is_declined(outcome) {
                        evaluation
                            .reasons
                            .push("Declined based on rules, lists or events that have since changed");
                    }
                }
                Err(error) => evaluation.reasons.push(&error.to_string()),
            }
        }

        let decision = StoredDecision {
            policy: (&policy.id.name).into(),
            pack: (&policy.id.pack).into(),
            ruleset: policy.id.ruleset,
            decided_us: at_us,
            at_us,
            event,
            columns: (&policy.event.columns).into(),
            observations: observations.into(),
            evaluation,
            extras: DecisionExtras::default(),
        };

        PastEvent {
            id: Some(id),
            record: Some(record),
            has_different_outcome,
            ..self.plain(row, Some(decision))
        }
    }
}

fn bare_evaluation<'a>(outcome: Outcome, reason: Option<String>) -> Evaluation<'a> {
    Evaluation {
        outcome,
        action: action_of(outcome).into(),
        score: None,
        level: None,
        severity: None,
        coverage: 100,
        rules: Vec::new(),
        reasons: reason.as_deref().into_iter().collect(),
        advice: Texts::default(),
        customer: None,
    }
}

/// Compares rows by address, because two events can be equal in every column.
fn is_same(row: RowRef<'_>, other: RowRef<'_>) -> bool {
    ptr::eq(row.fixed.as_ptr(), other.fixed.as_ptr())
}

/// Returns the key of a decision's first entity, in the format that [`Policy::key`] parses.
pub fn first_key(
    event_table: &EventTable,
    sources: &DataSources,
    decision: &StoredDecision<'_>,
) -> Option<String> {
    let key = decision.event_for(event_table).swap_remove(sources.entities.first()?.value);
    (!key.is_null()).then(|| key.to_string())
}

/// Rule inputs whose histories end before a given event. Entity rows, lists and ledgers have their current
/// state.
struct InputsBefore<'a> {
    current: StoreInputs<'a>,
    events: &'a Events<'a>,
    row: RowRef<'a>,
    at_us: i64,
}

impl RuleInputs for InputsBefore<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.current.is_known(entity)
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        self.current.row(entity)
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        self.current.balance(entity, ledger)
    }

    fn take_truncation(&self) -> bool {
        self.current.take_truncation()
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        self.current.is_listed(list, value)
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let policy = self.events.policy;
        let is_event_table = policy.sources.entities[entity].histories[history].table == policy.event.table;
        let mut is_before = !is_event_table;

        self.current.visit_history(entity, history, *times.start()..=self.at_us.min(*times.end()), |row| {
            self.events.evaluated_rows.update(|rows| rows + 1);
            if is_before || self.events.time_of(row) < self.at_us {
                is_before = true;
                return visit(row);
            }

            is_before = is_same(row, self.row);
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_id_parsing_allows_colons_in_key() {
        let id = EventId { procedure: "Tap", key: "a:b", at_us: -5, ordinal: 2 };
        assert_eq!(EventId::parse("Tap:a:b:-5:2"), Some(id));
        for text in ["", "tx1", "Tap:1:2", "Tap:1:now:0", "Tap:1:2:-1", "Tap:1:-9223372036854775808:0"] {
            assert_eq!(EventId::parse(text), None, "{text}");
        }
    }
}
