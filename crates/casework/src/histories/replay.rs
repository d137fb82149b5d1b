//! Explains a decision that was not stored, by evaluating its event again against the rows that preceded it.

use super::{Events, PastEvent, encode};
use std::{ops::RangeInclusive, sync::Arc};
use tollgate_cel::RuleInputs;
use tollgate_procedures::{
    abort::Abort, procedure::Procedure, system_call::system_call, transaction::MultiTx,
};
use tollgate_rules::{
    event_reader::EventReaders,
    model::{Policies, Policy, PolicyName, ResultColumns},
    runtime::{
        buffers::Buffers,
        evaluation,
        inputs::{StoreInputs, Stores},
        stored_decision::StoredDecision,
        system_tables::Partitions,
    },
};
use tollgate_schema::{catalog::Catalog, record::column_value, row::RowRef, value::Value};

system_call! {
    /// Returns the events that a reference or an event ID names, with the observations that explain them.
    EventFind("@Event") -> Vec<PastEvent> {
        policy: PolicyName,
        id: String,
    }
}

pub(super) fn procedure(known: &Arc<(Policies, EventReaders)>) -> Procedure {
    let known = known.clone();
    let find = move |tx: &mut MultiTx<'_>, call: EventFind| {
        let policy = known.0.find(&call.policy)?;
        let partitions = Partitions::all(tx, &policy.sources);
        let all = partitions.stores();

        let mut found = Vec::new();
        for (home, &store) in all.iter().enumerate() {
            let stores = [store];
            let events = Events::new(policy, &known.1, &stores, partitions.stores_for(home, &all));
            if let Some(row) = events.rows.as_ref().and_then(|rows| rows.find_by_text(store, &call.id)) {
                found.push(explain(&events, row.as_ref())?);
            }
        }

        Ok(found)
    };

    Procedure::system_multi(find).read_only()
}

fn explain(events: &Events<'_>, row: RowRef<'_>) -> Result<PastEvent, Abort> {
    let mut event = events.event(row)?;
    let Some((_, mut decision)) = events.decision(row)? else { return Ok(event) };

    if decision.extras.reference.is_some() && !decision.extras.is_refusal {
        decision.adapt_to(&events.policy.event);
        event.has_different_outcome =
            reevaluate(events.policy, events.store.catalog(), events.current, &mut decision)?;
        event.decision = Some(encode(&decision));
    }

    Ok(event)
}

/// Fills in the observations of the active rules, and returns whether any of those rules matches.
fn reevaluate(
    policy: &Policy,
    catalog: &Catalog,
    stores: Stores<'_>,
    decision: &mut StoredDecision<'_>,
) -> Result<bool, Abort> {
    let current = StoreInputs::new(&policy.sources, stores, &decision.event);
    let inputs = InputsBefore { current, policy, catalog, decision };
    let mut buffers = Buffers::default();
    let (evaluation, _) = evaluation::evaluate(
        &policy.logic,
        &decision.event,
        decision.at_us,
        &inputs,
        |_| false,
        &mut buffers,
    )?;
    let differs = !evaluation.rules.is_empty() || evaluation.outcome != decision.evaluation.outcome;

    let mut observations = Vec::new();
    buffers.observations.encode(&mut observations);
    decision.observations = observations.into();
    Ok(differs)
}

/// Rule inputs whose histories end before a decision. Entity rows, lists and ledgers have their current
/// state.
struct InputsBefore<'a> {
    current: StoreInputs<'a>,
    policy: &'a Policy,
    catalog: &'a Catalog,
    decision: &'a StoredDecision<'a>,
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

    fn window_limit(&self) -> usize {
        self.current.window_limit()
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
        let StoredDecision { at_us, decided_us, .. } = *self.decision;
        let table = self.catalog.table(self.policy.sources.entities[entity].histories[history].table);

        // Without arrival times, assume that the rows arrived in order.
        let Some(ResultColumns { arrival, .. }) = ResultColumns::find(table) else {
            return self.current.visit_history(
                entity,
                history,
                *times.start()..=at_us.min(*times.end()),
                visit,
            );
        };

        self.current.visit_history(entity, history, times, |row| match column_value(table, row, arrival) {
            Value::Timestamp(arrival_us) if arrival_us >= decided_us => true,
            _ => visit(row),
        });
    }
}
