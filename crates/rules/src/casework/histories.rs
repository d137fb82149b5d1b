//! The events of one card, account or device, newest first, for people. A read goes to the rows of one key
//! and is bounded, so it runs among other calls and needs no freeze.
//!
//! A compiled procedure that asks rules keeps no decisions: they would cost more than its events. Its
//! [`EventReader`] tells from an event's row what came of it, and the rules in force say why, by judging the
//! event again next to the rows before it. Never knows: who asks, and what they may see.

use super::decisions::{DECISIONS_MAX, KeptRow, made_in};
use crate::{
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
use bytes::Bytes;
use serde_json::Value as Json;
use std::{cell::Cell, cmp::Reverse, collections::BTreeMap, ptr, sync::Arc};
use tollgate_cel::RuleInputs;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::TollgateDecisions,
    procedure::Procedure,
    system_call::{SystemCall, message, system_call},
    transaction::{Outcome, Tx},
};
use tollgate_schema::{
    catalog::{TableKind, TableOrganization},
    record::column_value,
    row::RowRef,
    value::Value,
};
use tollgate_storage::{Store, Timeline, typed::Access};

/// One read looks at so many rows of a key, so that a filter which nothing passes holds up nobody.
const HISTORY_ROWS_MAX: usize = 20_000;

/// The same for the newest events of all keys, which consoles ask for every second.
const NEWEST_ROWS_MAX: usize = 2_000;

/// When the rules have walked so many rows, a list gives its further events without their reasons: a card
/// that is tapped without end has long windows.
const JUDGED_ROWS_MAX: usize = 20_000;

/// What a compiled procedure's rows mean.
pub trait EventReader: Send + Sync {
    /// The table of its events.
    fn table(&self) -> &'static str;

    /// [`Outcome::None`]: the event was only recorded.
    fn outcome(&self, event: RowRef<'_>) -> Outcome;

    fn record(&self, store: &Store, event: RowRef<'_>) -> EventRecord;

    /// What it knows of a key, in a few words.
    fn description(&self, store: &Store, key: &Value) -> Option<String>;

    /// The tables and columns whose values its records and descriptions tell. If one is personal, they all
    /// are.
    fn columns_shown(&self) -> &'static [(&'static str, &'static str)];

    /// An index by some column and the time, with the few values of that column: the way to the newest
    /// events.
    fn sources(&self, store: &Store) -> (&'static str, Vec<Value>);
}

/// Readers by the names of their procedures.
pub type EventReaders = BTreeMap<String, &'static dyn EventReader>;

message! {
    /// An event of a compiled procedure, in the words of its field.
    struct EventRecord {
        /// `entry at Harvard`.
        what: String,
        /// An object, shown in the place of the row.
        values: Json,
        /// The procedure's own checks that the event passed.
        passed: Vec<String>,
        /// The check that it failed, after which the rules were not asked.
        refusal: Option<String>,
    }
}

message! {
    struct PastEvent {
        at_us: i64,
        row: KeptRow,
        /// See [`StoredDecision::read`]. `None`: nothing was decided, or it is not kept any more.
        decision: Option<Bytes>,
        /// That of the decision, or an [`EventId`].
        id: Option<String>,
        /// These are for events of compiled procedures only.
        record: Option<EventRecord>,
        /// The rules in force give another outcome than it had.
        is_judged_otherwise: bool,
    }
}

message! {
    struct Balance {
        ledger: String,
        points: i64,
    }
}

message! {
    /// What one partition has of an entity.
    struct EntityHistory {
        row: Option<KeptRow>,
        description: Option<String>,
        balances: Vec<Balance>,
        events: Vec<PastEvent>,
        /// There are more rows before this moment.
        rest_us: Option<i64>,
    }
}

system_call! {
    EntityRead("@Entity") -> EntityHistory {
        policy: PolicyName,
        entity: String,
        key: String,
        before_us: i64,
        limit: u32,
        /// See [`outcome_bits`].
        outcomes: u16,
    }
}

system_call! {
    /// The newest events that a compiled procedure has decided, by their own times, up to the present.
    EventsNewest("@NewestEvents") -> Vec<PastEvent> {
        policy: PolicyName,
        after_us: i64,
        limit: u32,
        outcomes: u16,
    }
}

system_call! {
    /// One event of a compiled procedure, with all that the rules see of it.
    EventFind("@Event") -> Option<PastEvent> {
        policy: PolicyName,
        key: String,
        at_us: i64,
        place: u32,
    }
}

/// Names an event of a compiled procedure: `ValidateEntry:4242:1700000000000000:0`.
#[derive(Debug, PartialEq, Eq)]
pub struct EventId<'a> {
    pub procedure: &'a str,
    pub key: &'a str,
    pub at_us: i64,
    /// How many events of that key and time came before it.
    pub place: u32,
}

impl EventId<'_> {
    pub fn parse(text: &str) -> Option<EventId<'_>> {
        let (procedure, rest) = text.split_once(':')?;
        let (rest, place) = rest.rsplit_once(':')?;
        let (key, at_us) = rest.rsplit_once(':')?;
        let at_us = at_us.parse().ok().filter(|at_us| (1 - i64::MAX..i64::MAX).contains(at_us))?;
        Some(EventId { procedure, key, at_us, place: place.parse().ok()? })
    }
}

/// A set of outcomes, as calls take it.
pub fn outcome_bits(outcomes: impl IntoIterator<Item = Outcome>) -> u16 {
    outcomes.into_iter().fold(0, |bits, outcome| bits | 1 << outcome as u16)
}

/// What an outcome of a compiled procedure is called.
pub fn action_of(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::None => "",
        Outcome::Accept => "ACCEPT",
        Outcome::Review => "REVIEW",
        Outcome::Reject => "REFUSE",
        Outcome::Block => "FRAUD",
    }
}

pub fn procedures(policies: &Policies, readers: EventReaders) -> [Procedure; 3] {
    let known = Arc::new((policies.clone(), readers));
    [
        procedure(&known, |call: &EntityRead| &call.policy, |events, call| events.of_entity(&call)),
        procedure(&known, |call: &EventsNewest| &call.policy, |events, call| Ok(events.newest(&call))),
        procedure(&known, |call: &EventFind| &call.policy, |events, call| Ok(events.find(&call))),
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
        let reads_it = |reader: &&dyn EventReader| {
            policy.trigger.is_asked && reader.table().eq_ignore_ascii_case(&policy.event.table_name)
        };
        let reader = known.1.get(&policy.trigger.procedure).copied().filter(reads_it);
        let store = tx.store();
        code(
            &Events {
                policy,
                reader,
                store,
                stores: &[store],
                present: Stores::of(tx),
                judged_rows: Cell::new(0),
            },
            call,
        )
    };
    Procedure::own(run).read_only()
}

/// The events of a policy in one partition.
struct Events<'a> {
    policy: &'a Policy,
    reader: Option<&'a dyn EventReader>,
    store: &'a Store,
    /// The same, as timelines take it.
    stores: &'a [&'a Store],
    /// The same, as rules take it.
    present: Stores<'a>,
    judged_rows: Cell<usize>,
}

impl Events<'_> {
    fn of_entity(&self, call: &EntityRead) -> Result<EntityHistory, Abort> {
        let mut history =
            EntityHistory { row: None, description: None, balances: vec![], events: vec![], rest_us: None };
        let entity = self.policy.sources.entities.iter().position(|entity| entity.name == call.entity);
        let Some((entity, key)) = entity.and_then(|at| Some((at, self.policy.key(at, &call.key)?))) else {
            return Ok(history);
        };
        let path = &self.policy.sources.entities[entity];
        let mut about = vec![Value::Null; self.policy.event.names.len()];
        about[path.value] = key.clone();
        let facts = StoreInputs::new(&self.policy.sources, self.present, &about);
        history.row = facts.row(entity).map(KeptRow::from);
        history.description =
            self.reader.filter(|_| entity == 0).and_then(|reader| reader.description(self.store, &key));
        for (place, ledger) in path.ledgers.iter().enumerate() {
            let points = facts.balance(entity, place).unwrap_or(0);
            history.balances.push(Balance { ledger: ledger.name.clone(), points });
        }
        let (rows, rest_us) = self.page(entity, &key, call);
        history.events = rows.into_iter().map(|row| self.event(row)).collect::<Result<_, _>>()?;
        Ok(EntityHistory { rest_us, ..history })
    }

    /// The next page goes on by the time, so a page ends between two times unless it would get too long.
    fn page<'k>(
        &'k self,
        entity: usize,
        key: &'k Value,
        call: &EntityRead,
    ) -> (Vec<RowRef<'k>>, Option<i64>) {
        let limit = (call.limit as usize).clamp(1, DECISIONS_MAX);
        let takes_all = call.outcomes == outcome_bits(Outcome::ALL);
        let (mut rows, mut looked_at, mut last_us, mut rest_us) = (Vec::new(), 0, call.before_us, None);
        self.visit(entity, key, call.before_us.saturating_sub(1), |row| {
            let at_us = self.time_of(row);
            let is_full = rows.len() >= limit && at_us != last_us || rows.len() >= DECISIONS_MAX;
            if is_full || looked_at >= HISTORY_ROWS_MAX {
                rest_us = Some(last_us);
                return false;
            }
            if takes_all || call.outcomes & outcome_bits([self.outcome(row)]) != 0 {
                rows.push(row);
            }
            (looked_at, last_us) = (looked_at + 1, at_us);
            true
        });
        (rows, rest_us)
    }

    /// All sources are read in pieces that reach back further and further, so that none is read much deeper
    /// than the answer reaches.
    fn newest(&self, call: &EventsNewest) -> Vec<PastEvent> {
        const FIRST_PIECE_US: i64 = 10_000;
        let Some(reader) = self.reader else { return Vec::new() };
        let (table, limit) = (self.policy.event.table, (call.limit as usize).min(DECISIONS_MAX));
        let (index, sources) = reader.sources(self.store);
        let indexes = &self.store.catalog().table(table).indexes;
        let Some(index) = indexes.iter().position(|known| known.name.eq_ignore_ascii_case(index)) else {
            return Vec::new();
        };
        let (mut found, mut looked_at) = (Vec::new(), 0);
        let (mut until_us, mut width_us) = (self.present.now_us, FIRST_PIECE_US);
        while found.len() < limit && looked_at < NEWEST_ROWS_MAX && until_us > call.after_us {
            let after_us = until_us.saturating_sub(width_us).max(call.after_us);
            for key in &sources {
                let mut left = (NEWEST_ROWS_MAX / sources.len()).max(1);
                Timeline { stores: self.stores, table, index: Some(index), key }.visit(until_us, |row| {
                    let at_us = self.time_of(row);
                    if at_us > after_us && call.outcomes & outcome_bits([reader.outcome(row)]) != 0 {
                        found.push(row);
                    }
                    (looked_at, left) = (looked_at + 1, left - 1);
                    at_us > after_us && left > 0
                });
            }
            (until_us, width_us) = (after_us, width_us.saturating_mul(4));
        }
        found.sort_by_key(|row| Reverse(self.time_of(*row)));
        found.into_iter().take(limit).map(|row| self.recorded(reader, row, false)).collect()
    }

    fn find(&self, call: &EventFind) -> Option<PastEvent> {
        let key = self.policy.key(0, &call.key)?;
        let rows = self.rows_at(&key, call.at_us);
        Some(self.recorded(self.reader?, *rows.get(call.place as usize)?, true))
    }

    /// The rows of the first entity at one moment, in the order in which they came.
    fn rows_at<'k>(&'k self, key: &'k Value, at_us: i64) -> Vec<RowRef<'k>> {
        let mut rows = Vec::new();
        self.visit(0, key, at_us, |row| {
            let is_then = self.time_of(row) == at_us && rows.len() < DECISIONS_MAX;
            rows.extend(is_then.then_some(row));
            is_then
        });
        rows.reverse();
        rows
    }

    /// Shows nothing if no index leads from the entity to its events.
    fn visit<'k>(
        &'k self,
        entity: usize,
        key: &'k Value,
        until_us: i64,
        visit: impl FnMut(RowRef<'k>) -> bool,
    ) {
        let (event, entity) = (&self.policy.event, &self.policy.sources.entities[entity]);
        let Some(path) = entity.histories.iter().find(|path| path.table == event.table) else { return };
        let lies_together = match self.store.catalog().table(event.table).kind {
            TableKind::Table(TableOrganization::History { time, .. }) => {
                entity.is_home && event.fills[time] == ColumnSource::Value(event.time)
            }
            _ => false,
        };
        if path.index.is_some() || lies_together {
            Timeline { stores: self.stores, table: event.table, index: path.index, key }
                .visit(until_us, visit);
        }
    }

    fn column(&self, row: RowRef<'_>, fill: ColumnSource) -> Option<Value> {
        let column = self.policy.event.fills.iter().position(|known| *known == fill)?;
        let value = column_value(self.store.catalog().table(self.policy.event.table), row, column);
        (value != Value::Null).then_some(value)
    }

    fn time_of(&self, row: RowRef<'_>) -> i64 {
        match self.column(row, ColumnSource::Value(self.policy.event.time)) {
            Some(Value::Timestamp(at_us)) => at_us,
            _ => 0,
        }
    }

    fn outcome(&self, row: RowRef<'_>) -> Outcome {
        if let Some(reader) = self.reader {
            return reader.outcome(row);
        }
        match self.column(row, ColumnSource::Told(OutputField::Action)) {
            Some(Value::Varchar(action)) => self.policy.logic.outcome(&action),
            _ => self.kept(row).ok().flatten().map_or(Outcome::None, |(_, kept)| kept.judgement.outcome),
        }
    }

    fn kept(&self, row: RowRef<'_>) -> Result<Option<(DecisionId, StoredDecision<'static>)>, Abort> {
        let own = self.policy.event.id.and_then(|id| self.column(row, ColumnSource::Value(id)));
        let own = own.map(|id| self.policy.event.decision_id(&id.to_string()));
        let id =
            own.or_else(|| parse_id(&self.column(row, ColumnSource::Told(OutputField::Id))?.to_string()));
        let Some(id) = id else { return self.made_at_its_time(row) };
        // A row that was loaded may have the id of another customer's event.
        let (home, key) = (self.policy.home(), self.column(row, ColumnSource::Value(self.policy.home())));
        let is_its = |decision: &StoredDecision<'_>| {
            !decision.had(&self.policy.event, home)
                || decision.event_for(&self.policy.event).get(home) == key.as_ref()
        };
        Ok(self
            .policy
            .sources
            .own_tables
            .decision(self.store, &id)?
            .filter(is_its)
            .map(|decision| (id, decision)))
    }

    /// A row without any id leads to its decision if its time is that of the decision.
    fn made_at_its_time(
        &self,
        row: RowRef<'_>,
    ) -> Result<Option<(DecisionId, StoredDecision<'static>)>, Abort> {
        let (policy, at_us) = (self.policy, self.time_of(row));
        let table = policy.sources.own_tables.number(TollgateDecisions::ID);
        for kept in made_in(self.store, table, at_us..at_us.saturating_add(1)) {
            let decision = StoredDecision::read(kept.decision())?;
            // Another event may have been given this one's time.
            let has = |(value, position)| {
                self.column(row, ColumnSource::Value(position)).unwrap_or(Value::Null) == value
            };
            let action = self.column(row, ColumnSource::Told(OutputField::Action));
            if (&*decision.pack, &*decision.policy) == (&policy.id.pack, &policy.id.name)
                && decision.event_for(&policy.event).into_iter().zip(0..).all(has)
                && action.is_none_or(|action| action == Value::from(&*decision.judgement.action))
            {
                return Ok(Some((id_of(kept.id()), decision.into_owned())));
            }
        }
        Ok(None)
    }

    fn event(&self, row: RowRef<'_>) -> Result<PastEvent, Abort> {
        Ok(match self.reader {
            Some(reader) => self.recorded(reader, row, false),
            None => {
                let (id, decision) = self.kept(row)?.unzip();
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
        let (at_us, row) = (self.time_of(row), row.into());
        PastEvent { at_us, row, decision, id: None, record: None, is_judged_otherwise: false }
    }

    /// Only what rules have refused is judged again, unless all is to be explained.
    fn recorded(&self, reader: &dyn EventReader, row: RowRef<'_>, explains: bool) -> PastEvent {
        let (policy, at_us) = (self.policy, self.time_of(row));
        let (outcome, record) = (reader.outcome(row), reader.record(self.store, row));
        if outcome == Outcome::None {
            return PastEvent { record: Some(record), ..self.plain(row, None) };
        }
        let value = |position| self.column(row, ColumnSource::Value(position)).unwrap_or(Value::Null);
        let event: Vec<Value> = (0..policy.event.names.len()).map(value).collect();
        let key = &event[policy.home()];
        let place = self.rows_at(key, at_us).iter().position(|other| is_same(*other, row)).unwrap_or(0);
        let id = format!("{}:{key}:{at_us}:{place}", policy.trigger.procedure);
        let mut judgement = judgement(outcome, record.refusal.clone());
        let (mut seen, mut is_judged_otherwise) = (Vec::new(), false);
        let is_worth_it = outcome != Outcome::Accept && self.judged_rows.get() < JUDGED_ROWS_MAX;
        if record.refusal.is_none() && (explains || is_worth_it) {
            let present = StoreInputs::new(&policy.sources, self.present, &event);
            let facts = InputsBefore { present, events: self, row, at_us };
            let mut buffers = Buffers::default();
            let refuses = |outcome| matches!(outcome, Outcome::Reject | Outcome::Block);
            match evaluation::evaluate(&policy.logic, &event, at_us, &facts, |_| false, &mut buffers) {
                Ok((again, _)) => {
                    buffers.seen.encode(&mut seen);
                    is_judged_otherwise = refuses(again.outcome) != refuses(outcome);
                    if !is_judged_otherwise {
                        (judgement.rules, judgement.reasons) = (again.rules, again.reasons);
                    } else if refuses(outcome) {
                        judgement.reasons.push("By rules, lists or events that were different then");
                    }
                }
                Err(error) => judgement.reasons.push(&error.to_string()),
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
            seen: seen.into(),
            judgement,
            circumstances: DecisionExtras::default(),
        };
        PastEvent {
            id: Some(id),
            record: Some(record),
            is_judged_otherwise,
            ..self.plain(row, Some(decision))
        }
    }
}

fn judgement<'a>(outcome: Outcome, reason: Option<String>) -> Evaluation<'a> {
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

/// Two taps may be equal in every column, so a row is known by where it lies.
fn is_same(one: RowRef<'_>, other: RowRef<'_>) -> bool {
    ptr::eq(one.fixed.as_ptr(), other.fixed.as_ptr())
}

/// The key of whom a decision is about first, as [`Policy::key`] takes it.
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
    present: StoreInputs<'a>,
    events: &'a Events<'a>,
    row: RowRef<'a>,
    at_us: i64,
}

impl RuleInputs for InputsBefore<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.present.is_known(entity)
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        self.present.row(entity)
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        self.present.balance(entity, ledger)
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        self.present.is_listed(list, value)
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        until_us: i64,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let policy = self.events.policy;
        let is_of_events = policy.sources.entities[entity].histories[history].table == policy.event.table;
        let mut is_before = !is_of_events;
        self.present.visit_history(entity, history, until_us.min(self.at_us), |row| {
            self.events.judged_rows.update(|rows| rows + 1);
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
    fn a_key_may_have_colons_and_other_texts_are_no_ids() {
        let id = EventId { procedure: "Tap", key: "a:b", at_us: -5, place: 2 };
        assert_eq!(EventId::parse("Tap:a:b:-5:2"), Some(id));
        for text in ["", "tx1", "Tap:1:2", "Tap:1:now:0", "Tap:1:2:-1", "Tap:1:-9223372036854775808:0"] {
            assert_eq!(EventId::parse(text), None, "{text}");
        }
    }
}
