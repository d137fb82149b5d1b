//! Entity histories: the events of one card, account or device, newest first. Each read is bounded, so it
//! runs as an ordinary call and needs no read snapshot.

mod replay;
mod scan;

pub use replay::EventFind;
pub use scan::{Activity, EntityScan, Position, TimelinePage, TimelineRead};

use crate::{
    decisions::{DECISIONS_MAX, EncodedRow, decisions_in_range},
    search::{self, EventSearch},
};
use bytes::Bytes;
use std::{cell::OnceCell, sync::Arc};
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
        ColumnSource, DataSources, DecisionId, EventTable, OutputField, Policies, Policy, PolicyName,
        parse_id,
    },
    runtime::{
        inputs::{StoreInputs, Stores},
        stored_decision::StoredDecision,
        system_tables::id_of,
        unflagged::EventRows,
    },
};
use tollgate_schema::{catalog::TableId, record::column_value, row::RowRef, value::Value};
use tollgate_storage::{Store, typed::Access};

/// The maximum number of rows that one history read scans, so that a selective filter cannot block the
/// partition.
const HISTORY_ROWS_MAX: usize = 20_000;

/// The number of simultaneous decisions that are compared with a row without an ID. Only imports have more.
const TIES_MAX: usize = 128;

message! {
    /// An event row and its decision.
    struct PastEvent {
        at_us: i64,
        row: EncodedRow,
        /// The encoded `StoredDecision`, or `None` if no decision was made or it has expired.
        decision: Option<Bytes>,
        /// The public ID of the decision.
        id: Option<String>,
        /// The event's description, if its table has a reader.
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

/// Encodes a set of outcomes as a bit mask.
pub fn outcome_bits(outcomes: impl IntoIterator<Item = Outcome>) -> u16 {
    outcomes.into_iter().fold(0, |bits, outcome| bits | 1 << outcome as u16)
}

/// Returns the system procedures that read entity histories and events.
pub(crate) fn procedures(policies: &Policies, readers: EventReaders) -> [Procedure; 6] {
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
        replay::procedure(&known),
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
        let store = tx.store();
        code(&Events::new(policy, &known.1, &[store], Stores::from_transaction(tx)), call)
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
    /// Set if the rows can record decisions that are not stored.
    pub(crate) rows: Option<EventRows<'a>>,
    /// The customers whose histories this call searches for an entity without an index.
    customers: OnceCell<Vec<Value>>,
}

impl<'a> Events<'a> {
    fn new(
        policy: &'a Policy,
        readers: &EventReaders,
        stores: &'a [&'a Store; 1],
        current: Stores<'a>,
    ) -> Events<'a> {
        let [store] = *stores;
        Events {
            policy,
            reader: readers.get(&policy.event.table_name).copied(),
            store,
            stores,
            current,
            rows: EventRows::new(policy, store.catalog()),
            customers: OnceCell::new(),
        }
    }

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

    /// Returns the decision of a row, whether it is stored or recorded in the row.
    fn decision(&self, row: RowRef<'_>) -> Result<Option<(DecisionId, StoredDecision<'static>)>, Abort> {
        if let Some(rows) = &self.rows {
            let id = rows.decision_id(row);
            if let Some(decision) = rows.decision(row, self.store)? {
                return Ok(Some((id, decision.into_owned())));
            }
            if self.policy.event.id.is_none()
                && let Some(decision) = self.policy.sources.system_tables.decision(self.store, &id)?
            {
                return Ok(Some((id, decision)));
            }
        }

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

        let mut found = Vec::new();
        for id in self.policy.decision_ids(id) {
            let decision = self.policy.sources.system_tables.decision(self.store, &id)?;
            found.extend(decision.filter(has_same_key).map(|decision| (id, decision)));
        }

        // If several policies have decided the event, each has its own row.
        let action = self.column(row, ColumnSource::Output(OutputField::Action));
        Ok(found.into_iter().max_by_key(|(_, decision)| {
            let has_action =
                matches!(&action, Some(Value::Varchar(text)) if *text == decision.evaluation.action);
            (decision.at_us == self.time_of(row), has_action, decision.is_by(self.policy))
        }))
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
        let found = self.decision(row)?;
        Ok(PastEvent {
            at_us: self.time_of(row),
            row: row.into(),
            id: found.as_ref().map(|(id, decision)| decision.public_id(id)),
            decision: found.map(|(_, decision)| encode(&decision)),
            record: self.reader.map(|reader| reader.record(self.store, row)),
            has_different_outcome: false,
        })
    }
}

fn encode(decision: &StoredDecision<'_>) -> Bytes {
    let mut bytes = Vec::new();
    decision.write(&mut bytes);
    bytes.into()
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
