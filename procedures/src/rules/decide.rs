//! The procedure of a policy: one event is judged next to all that is known, and the decision, the event's
//! row, the row for consumers and what explains it are one transaction. An event that comes again gets the
//! answer that it got.

use super::{
    buffers::Buffers,
    cells::{Cell, ListForm, push_hex},
    event_time::UNIT_HINT,
    facts::{StoredFacts, Stores},
    language::{Facts, budget},
    lifetimes::NEVER_US,
    message::YEARS_US,
    own_tables::Partitions,
    policy::{Fill, Judgement, Policy, Positions, Told},
    stored::{Circumstances, DecisionId, StoredDecision},
};
use crate::{
    abort::Abort,
    builtin::tables::Tables,
    parameter::{ParameterError, value_of},
    procedure::{Code, Kind, Procedure},
    results::{Results, TableHeader},
    transaction::{Decision, MultiTx, Outcome, RULES_MAX, RuleEvaluator, RuleHit, Tx},
};
use sha2::{Digest, Sha256};
use smallvec::SmallVec;
use std::{borrow::Cow, mem::take, ops::Range, sync::Arc};
use tollgate_schema::{
    codec::{ParamReader, RawParam},
    dynamic,
    record::column_value,
    short_copy::append_text,
    store::Store,
    typed::Access,
    types::{Type, VARCHAR_DEFAULT},
    value::{Value, convert},
};

/// When events may happen: from 0001-01-01 on. Far beyond that, a time and a duration would overflow.
const TIMES_US: Range<i64> = YEARS_US.start..NEVER_US;

/// An event as it came.
struct Event {
    values: Vec<Value>,
    at_us: i64,
    /// Of the decision about it, if it has an id of its own: then it may come again.
    id: Option<DecisionId>,
}

impl Policy {
    /// The procedure that decides by it.
    pub(crate) fn procedure(self: &Arc<Policy>) -> Procedure {
        let header = self.answer_header();
        let policy = self.clone();
        let (kind, code) = if self.is_local {
            let decide = move |tx: &mut Tx<'_>, parameters: &[u8], results: &mut Results<'_>| {
                Buffers::with(|buffers| {
                    policy.decide_here(tx, parameters, buffers, |decided, scratch| {
                        policy.write_answer(&header, decided, scratch, results)
                    })
                })
            };
            (Kind::Single { parameter: self.home() }, Code::Single(Box::new(decide)))
        } else {
            let decide = move |tx: &mut MultiTx<'_>, parameters: &[u8], results: &mut Results<'_>| {
                Buffers::with(|buffers| {
                    policy.decide_everywhere(tx, parameters, buffers, |decided, scratch| {
                        policy.write_answer(&header, decided, scratch, results)
                    })
                })
            };
            (Kind::Multi, Code::Multi(Box::new(decide)))
        };
        let mut procedure = Procedure::new(&self.procedure, self.event.parameters.clone(), kind, code);
        procedure.rules = self.rules.iter().take(RULES_MAX).map(|rule| rule.name.clone()).collect();
        procedure.reads_tables = vec![self.event.table_name.clone()];
        // A call over all partitions has nobody to make way for: wherever it runs, it has them all.
        procedure.is_bounded = !self.is_local;
        procedure
    }

    /// Most events do not come so far.
    #[inline(never)]
    fn judge_first_hit(&self, event: &[Value], at_us: i64, facts: &StoredFacts<'_>) -> Option<usize> {
        let seen = self.program.observe(event, at_us, facts);
        let first = self.judge(event, at_us, &seen, &mut |_| false).hits().next()?;
        Some(self.rule_position(first))
    }

    /// The row that stands in for the answer when the caller's deadline has passed. Nothing is judged or
    /// kept; the decision's id is told only if the event has an id of its own. An error: the parameters are
    /// no event.
    pub fn fallback_answer(
        &self,
        parameters: &[u8],
        now_us: i64,
        reason: &str,
    ) -> Result<Vec<Value>, ParameterError> {
        let event = self.read_event(parameters, now_us, Vec::new())?;
        let id = event.id;
        let decision =
            self.decision(event, self.fallback(reason), Vec::new(), Circumstances::default(), now_us);
        let decided = Decided { id: id.unwrap_or_default(), decision };
        let value = |told| match told {
            Told::Id if id.is_none() => Value::Null,
            told => decided.tell(told, ListForm::Json, &mut String::new()).into_value(),
        };
        Ok(self.answer_columns().map(|(_, told)| value(told)).collect())
    }

    /// Checks that the parameters are a valid new event at `now_us`.
    pub(super) fn check_event(&self, parameters: &[u8], now_us: i64) -> Result<(), ParameterError> {
        self.resolve_time(&mut self.read_event(parameters, now_us, Vec::new())?, now_us)
    }

    /// Applies the policy's time bounds to a new event. A retry gets its stored decision at any age.
    fn resolve_time(&self, event: &mut Event, now_us: i64) -> Result<(), ParameterError> {
        let time = self.event.time;
        let at_us = self.event.time_bounds.resolve(event.at_us, now_us);
        event.at_us = at_us.map_err(|reason| ParameterError::value(&self.event.names[time], time, reason))?;
        event.values[time] = Value::Timestamp(event.at_us);
        Ok(())
    }

    /// `answer` is shown the decision, which is too large to be passed around.
    fn decide_here(
        &self,
        tx: &mut Tx<'_>,
        parameters: &[u8],
        buffers: &mut Buffers,
        answer: impl FnOnce(&Decided<'_>, &mut String),
    ) -> Result<(), Abort> {
        let mut event = self.read_event(parameters, tx.now_us(), take(&mut buffers.event))?;
        if let Some(known) = self.repeated(tx, &event)? {
            answer(&known, &mut buffers.text);
            return Ok(());
        }
        self.resolve_time(&mut event, tx.now_us())?;
        let (id, now_us, mut hits) = (self.id_for(tx, &event), tx.now_us(), Positions::new());
        let mut decided = Decided { id, decision: self.assess(Stores::of(tx), event, &mut hits, buffers)? };
        let (checkpoint, store) = (tx.checkpoint(), &mut [tx.store_mut()]);
        self.keep(&mut Partitions::one(store, self, now_us, checkpoint), &decided, &hits, &mut buffers.text)?;
        tx.decided(decided.for_counters(&hits));
        answer(&decided, &mut buffers.text);
        buffers.reclaim(&mut decided);
        Ok(())
    }

    fn decide_everywhere(
        &self,
        tx: &mut MultiTx<'_>,
        parameters: &[u8],
        buffers: &mut Buffers,
        answer: impl FnOnce(&Decided<'_>, &mut String),
    ) -> Result<(), Abort> {
        let (mut event, home) =
            (self.read_event(parameters, tx.now_us(), take(&mut buffers.event))?, self.home());
        let Some(home) = tx.ring().partition_of_value(&event.values[home]) else {
            let name = &self.event.names[home];
            return Err(ParameterError::value(name, home, "must not be NULL".to_string()).into());
        };
        let home = usize::from(home);
        if let Some(known) = self.repeated(&mut tx.partition(home), &event)? {
            answer(&known, &mut buffers.text);
            return Ok(());
        }
        self.resolve_time(&mut event, tx.now_us())?;
        let (id, now_us, mut hits) =
            (self.id_for(&mut tx.partition(home), &event), tx.now_us(), Positions::new());
        let checkpoint = tx.checkpoint();
        let all: SmallVec<[&Store; 16]> = tx.stores().iter().map(|store| &**store).collect();
        let stores = Stores { home: all[home], all: &all, now_us, checkpoint };
        let mut decided = Decided { id, decision: self.assess(stores, event, &mut hits, buffers)? };
        drop(all);
        self.keep(&mut Partitions::all(tx, self), &decided, &hits, &mut buffers.text)?;
        tx.decision = decided.for_counters(&hits);
        answer(&decided, &mut buffers.text);
        buffers.reclaim(&mut decided);
        Ok(())
    }

    /// The id of the decision about an event that is new.
    fn id_for(&self, tx: &mut Tx<'_>, event: &Event) -> DecisionId {
        event.id.unwrap_or_else(|| {
            let id = random_id(tx);
            self.own_tables.prefetch_decision(tx.store(), &id);
            id
        })
    }

    /// `values`: those of an earlier event, whose memory is used again.
    #[inline(always)]
    fn read_event(
        &self,
        parameters: &[u8],
        now_us: i64,
        mut values: Vec<Value>,
    ) -> Result<Event, ParameterError> {
        let table = &self.event;
        let mut reader = ParamReader::new(parameters)?;
        // Those at the end may be left out.
        if !table.parameters.get(reader.total()..).is_some_and(|rest| rest.iter().all(|it| it.omittable)) {
            let expected = table.parameters.len();
            return Err(ParameterError::count(&self.procedure, expected, reader.total()));
        }
        values.resize_with(table.names.len(), || Value::Null);
        let parameters = table.parameters.iter().zip(&table.bounds);
        for (position, ((parameter, bounds), value)) in parameters.zip(&mut values).enumerate() {
            if !take_as_declared(&mut reader, parameter.column_type, value) {
                // Only a copy is lent out, so that the reader itself can stay in registers.
                let mut copy = reader;
                *value = self.read_value(&mut copy, position, now_us)?;
                reader = copy;
            }
            bounds.check(value).map_err(|reason| ParameterError::value(&parameter.name, position, reason))?;
        }
        reader.finish()?;
        table.check_tokens(&values)?;
        if !table.is_time_given {
            values[table.time] = Value::Timestamp(now_us);
        }
        let Value::Timestamp(at_us) = values[table.time] else { unreachable!("its column is a TIMESTAMP") };
        let refused = |position: usize, reason: &str| {
            ParameterError::value(&table.names[position], position, reason.to_string())
        };
        if !TIMES_US.contains(&at_us) {
            return Err(refused(table.time, &format!("must lie in the years 1 to 9998; {UNIT_HINT}")));
        }
        let id = match table.id.map(|id| (id, &values[id])) {
            None | Some((_, Value::Null)) => None,
            Some((position, Value::Varchar(text))) if text.is_empty() => {
                return Err(refused(position, "must not be empty: it tells this event from all others"));
            }
            Some((_, Value::Varchar(text))) => Some(self.decision_id(text)),
            Some((_, other)) => Some(self.decision_id(&other.to_string())),
        };
        Ok(Event { values, at_us, id })
    }

    /// The next parameter in any form: it may have to be converted, or get its default.
    fn read_value(
        &self,
        reader: &mut ParamReader<'_>,
        position: usize,
        now_us: i64,
    ) -> Result<Value, ParameterError> {
        let (table, parameter) = (&self.event, &self.event.parameters[position]);
        let refused = |reason| ParameterError::value(&parameter.name, position, reason);
        let raw = reader.next_param()?.unwrap_or(RawParam::Omitted);
        match value_of(&raw, parameter.column_type).map_err(refused)? {
            Value::Null if table.now_values.contains(&position) => Ok(Value::Timestamp(now_us)),
            Value::Null if parameter.nullable => Ok(table.defaults[position].clone()),
            Value::Null => Err(refused("must not be NULL".to_string())),
            value => Ok(value),
        }
    }

    /// The id of the decision about the event with that id.
    pub fn decision_id(&self, event: &str) -> DecisionId {
        decision_id(&self.event.table_name, event)
    }

    /// The same for an id as somebody writes it: `00ff` for the bytes that are shown as `00FF`.
    pub fn decision_id_of_text(&self, text: &str) -> DecisionId {
        let id = self
            .event
            .id
            .and_then(|id| convert(&Value::from(text), self.event.parameters[id].column_type).ok());
        id.filter(|id| !id.is_null())
            .map_or_else(|| self.decision_id(text), |id| self.decision_id(&id.to_string()))
    }

    /// The decision about the same event, if it came before.
    #[inline]
    fn repeated(&self, tx: &mut Tx<'_>, event: &Event) -> Result<Option<Box<Decided<'static>>>, Abort> {
        event.id.map_or(Ok(None), |id| self.decided_before(tx, event, id))
    }

    fn decided_before(
        &self,
        tx: &mut Tx<'_>,
        event: &Event,
        id: DecisionId,
    ) -> Result<Option<Box<Decided<'static>>>, Abort> {
        let read = tx.read();
        let Some(known) = read.tollgate_decisions().get(&id) else { return Ok(None) };
        let mut known = StoredDecision::read(known.decision())?.into_owned();
        let values = known.event_for(&self.event);
        let given = self.event.parameters.len();
        let differs = |position: &usize| {
            // A time that nobody gave is that of the first call.
            let is_now = || event.values[*position] == Value::Timestamp(tx.now_us());
            values.get(*position) != event.values.get(*position)
                // The first call may have had it, too, when no column took it yet.
                && known.had(&self.event, *position)
                && !(self.event.now_values.contains(position) && is_now())
                // The stored time may be the arrival time instead of the one that was sent.
                && (*position != self.event.time || self.event.uses_caller_time())
        };
        if let Some(position) = (0..given).find(differs) {
            let (name, id) = (&self.event.names[position], self.event.id.expect("it is identified"));
            let (id_name, id) = (&self.event.names[id], &event.values[id]);
            return Err(Abort::user(format!(
                "{id_name} {id} was decided before, with another {name}: a new event needs an id of its own"
            )));
        }
        known.event = values;
        Ok(Some(Box::new(Decided { id, decision: known })))
    }

    #[inline(always)]
    fn decision<'a>(
        &'a self,
        event: Event,
        judgement: Judgement<'a>,
        seen: Vec<u8>,
        circumstances: Circumstances<'a>,
        now_us: i64,
    ) -> StoredDecision<'a> {
        StoredDecision {
            policy: Cow::from(&self.name),
            pack: Cow::from(&self.pack),
            ruleset: self.ruleset,
            decided_us: now_us,
            at_us: event.at_us,
            event: event.values,
            columns: Cow::from(&self.event.columns),
            seen: seen.into(),
            judgement,
            circumstances,
        }
    }

    /// Judges an event, by the rules in the shadow too, and writes nothing. `counted` gets the positions of
    /// the rules that count.
    #[inline(always)]
    fn assess(
        &self,
        stores: Stores<'_>,
        event: Event,
        counted: &mut Positions,
        buffers: &mut Buffers,
    ) -> Result<StoredDecision<'_>, Abort> {
        let (facts, Stores { home, now_us, .. }) = (StoredFacts::new(self, stores, &event.values), stores);
        let is_muted = self.muting(home, &event.values, now_us);
        let (judgement, hits) = self.evaluate(&event.values, event.at_us, &facts, is_muted, buffers)?;
        let circumstances = Circumstances {
            muted: hits.muted.iter().map(|hit| Cow::from(&self.rules[usize::from(*hit)].name)).collect(),
            row_values: self.row_values(home, &facts),
            shadow: self.shadow.as_ref().map(|shadow| shadow.judge(stores, &event.values, event.at_us)),
        };
        buffers.seen_bytes.clear();
        buffers.seen.encode(&mut buffers.seen_bytes);
        *counted = hits.counted;
        Ok(self.decision(event, judgement, take(&mut buffers.seen_bytes), circumstances, now_us))
    }

    /// Judges values that no caller waits for, and does what follows from that. An alert tells of the rules
    /// that hit; for a schedule only if they have changed something. Whether they have.
    pub(super) fn judge_unasked(
        &self,
        partitions: &mut Partitions<'_, '_>,
        id: DecisionId,
        values: Vec<Value>,
        at_us: i64,
        outcome: Outcome,
    ) -> Result<bool, Abort> {
        let (home, all) = (partitions.place_of(&values[self.home()]), partitions.stores());
        let (event, mut hits) = (Event { values, at_us, id: None }, Positions::new());
        let mut decision =
            self.assess(partitions.seen_from(home, &all), event, &mut hits, &mut Buffers::default())?;
        decision.judgement.outcome = outcome;
        let decided = Decided { id, decision };
        let has_changed = self.draw_consequences(partitions, &decided, &hits)?;
        if !hits.is_empty() && (has_changed || self.schedule.is_none()) {
            self.alert(&mut partitions.at(home), &decided)?;
        }
        Ok(has_changed)
    }

    pub(super) fn alert(&self, tx: &mut Tx<'_>, decided: &Decided<'_>) -> Result<(), Abort> {
        self.alerts
            .iter()
            .try_for_each(|(stream, fills)| self.insert(tx, *stream, fills, decided, &mut String::new()))
    }

    fn row_values(&self, store: &Store, facts: &impl Facts) -> Vec<(i64, Option<Value>)> {
        let mut values = Vec::new();
        for (position, entity) in self.entities.iter().enumerate() {
            let Some(table) = entity.row.filter(|_| !entity.row_columns.is_empty()) else { continue };
            let (table, row) = (store.catalog().table(table), facts.row(position));
            let value = |&(column, mark)| (mark, row.map(|row| column_value(table, row, column)));
            values.extend(entity.row_columns.iter().map(value));
        }
        values
    }

    /// Writes all that comes of a decision.
    fn keep(
        &self,
        partitions: &mut Partitions<'_, '_>,
        decided: &Decided<'_>,
        hits: &[u16],
        scratch: &mut String,
    ) -> Result<(), Abort> {
        let Decided { id, decision } = decided;
        let home = partitions.place_of(&decision.event[self.home()]);
        let overtaking = self.overtaking_decisions(partitions, home, decision)?;
        let tx = &mut partitions.at(home);
        self.insert(tx, self.event.table, &self.event.fills, decided, scratch)?;
        if let Some((stream, fills)) = &self.publish {
            self.insert(tx, *stream, fills, decided, scratch)?;
        }
        self.own_tables.keep_decision(tx.store_mut(), id, decision, self.expiry_us(decision))?;
        self.set_timers(tx, id)?;
        self.queue_review(tx, decided)?;
        self.alert_of_changes(partitions, home, overtaking, decided)?;
        self.draw_consequences(partitions, decided, hits)?;
        self.count(&decision.event, decision.decided_us, decision.judgement.outcome, hits);
        Ok(())
    }

    /// The decision of that id, if the partition has it, with the columns that the event has now.
    pub(super) fn decision_in(
        &self,
        store: &Store,
        id: &DecisionId,
    ) -> Result<Option<Decided<'static>>, Abort> {
        let Some(mut decision) = self.own_tables.decision(store, id)? else { return Ok(None) };
        decision.fit(&self.event);
        Ok(Some(Decided { id: *id, decision }))
    }

    pub(super) fn insert(
        &self,
        tx: &mut Tx<'_>,
        table: u16,
        fills: &[Fill],
        decided: &Decided<'_>,
        scratch: &mut String,
    ) -> Result<(), Abort> {
        let now_us = tx.now_us();
        Ok(dynamic::insert_columns(tx.store_mut(), table, now_us, |position, column| {
            match fills.get(position) {
                Some(Fill::Value(value)) => column.put_value(&decided.decision.event[*value]),
                Some(Fill::Told(told)) => {
                    decided.tell(*told, ListForm::Text, scratch).put_into(*told, column)
                }
                Some(Fill::Default) | None => column.put_default(now_us),
            }
        })?)
    }

    /// The columns of an answer. What only the front end knows is left out.
    pub(super) fn answer_columns(&self) -> impl Iterator<Item = (&str, Told)> {
        let members = self.answer.iter().map(|(name, told)| (name.as_str(), *told));
        members.filter(|(_, told)| *told != Told::ReplyMillis)
    }

    fn answer_header(&self) -> TableHeader {
        TableHeader::new(self.answer_columns().map(|(name, told)| (name, self.type_of(told))))
    }

    fn type_of(&self, told: Told) -> Type {
        match told {
            Told::Value(value) => match self.event.parameters.get(value) {
                Some(parameter) => parameter.column_type,
                None => Type::Timestamp,
            },
            Told::At => Type::Timestamp,
            Told::Score | Told::Coverage => Type::SmallInt,
            _ => VARCHAR_DEFAULT,
        }
    }

    fn write_answer(
        &self,
        header: &TableHeader,
        decided: &Decided<'_>,
        scratch: &mut String,
        results: &mut Results<'_>,
    ) {
        results.one_row(header, |row| {
            for (_, told) in self.answer_columns() {
                match decided.tell(told, ListForm::Json, scratch) {
                    Cell::Text(text) => row.put_str(text),
                    Cell::Value(value) => row.put_value(&value),
                };
            }
        });
    }
}

/// Takes the next parameter if it is of a common type, comes as its column is declared and is not NULL. A
/// text gets the memory of the one before it.
#[inline(always)]
fn take_as_declared(reader: &mut ParamReader<'_>, column_type: Type, value: &mut Value) -> bool {
    match (column_type, value) {
        (Type::BigInt, value) => reader.take_integer().map(|number| *value = Value::BigInt(number)).is_some(),
        (Type::Timestamp, value) => {
            reader.take_timestamp().map(|micros| *value = Value::Timestamp(micros)).is_some()
        }
        (Type::Varchar { max, .. }, Value::Varchar(known)) => {
            let mut rest = *reader;
            // A loader's NULL begins with a backslash.
            let text = rest.take_str().filter(|text| text.len() <= max as usize && !text.starts_with('\\'));
            text.inspect(|text| {
                known.clear();
                append_text(known, text);
                *reader = rest;
            })
            .is_some()
        }
        _ => false,
    }
}

pub(super) fn random_id(tx: &mut Tx<'_>) -> DecisionId {
    (u128::from(tx.random()) << 64 | u128::from(tx.random())).to_be_bytes()
}

/// The id that [`hex`] shows so.
pub fn parse_id(text: &str) -> Option<DecisionId> {
    u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32).map(u128::to_be_bytes)
}

/// A decision with its id.
pub(super) struct Decided<'a> {
    pub(super) id: DecisionId,
    pub(super) decision: StoredDecision<'a>,
}

impl Decided<'_> {
    /// `hits`: the positions of the rules that count.
    #[inline(always)]
    fn for_counters(&self, hits: &[u16]) -> Decision {
        let judgement = &self.decision.judgement;
        Decision {
            outcome: judgement.outcome,
            // From percent.
            score: judgement.score.map_or(0, |score| score.max(0) as u16 * 10),
            hits: hits.iter().filter(|hit| usize::from(**hit) < RULES_MAX).map(|hit| 1 << hit).sum(),
        }
    }
}

/// The id of the decision about an event of that table, by the event's own id.
pub fn decision_id(table: &str, event: &str) -> DecisionId {
    let mut hash = Sha256::new();
    hash.update((table.len() as u64).to_le_bytes());
    hash.update(table);
    hash.update(event);
    let hash: [u8; 32] = hash.finalize().into();
    *hash.first_chunk().expect("16 of 32 bytes")
}

/// As it is shown, and asked for.
pub fn hex(id: &DecisionId) -> String {
    let mut text = String::new();
    push_hex(id, &mut text);
    text
}

impl RuleEvaluator for Policy {
    fn first_hit(&self, tx: &Tx<'_>, event: &[Value], at_us: i64) -> Result<Option<RuleHit>, Abort> {
        let facts = StoredFacts::new(self, Stores::of(tx), event);
        if !self.program.may_hit(at_us, &facts) {
            return Ok(None);
        }
        let first = budget::limit(budget::EVENT_STEPS, || self.judge_first_hit(event, at_us, &facts));
        Ok(first.map_err(|error| Abort::User(error.to_string()))?.map(|rule| {
            let action = self.rules[rule].action.as_ref();
            RuleHit { rule, outcome: action.map_or(Outcome::None, |action| self.outcome(action)) }
        }))
    }
}
