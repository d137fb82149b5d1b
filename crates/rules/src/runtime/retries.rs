//! Recognizes an event that a policy has already decided, by its ID.
//!
//! The first decision on an event ID gets a decision ID that derives from the table and the event ID. If
//! several policies share the table, each of the others runs its own rules, and stores its decision under a
//! [further ID](Policy::further_decision_id).

use super::{
    decision_ids,
    stored_decision::{IdentifiedDecision, StoredDecision},
    system_tables::Partitions,
    unflagged,
};
use crate::{
    formats::event_parameters::Event,
    model::{DecisionId, Policy, PolicyId},
};
use tollgate_cel::is_blank;
use tollgate_procedures::abort::Abort;
use tollgate_schema::value::Value;
use tollgate_storage::{Store, WriteError};

impl StoredDecision<'_> {
    /// Returns whether any version of `policy` has made this decision.
    pub fn is_by(&self, policy: &Policy) -> bool {
        self.policy == policy.id.name && self.pack == policy.id.pack
    }
}

/// The earlier use of an event's ID.
pub(super) enum Precedent {
    None,
    /// The event is a retry, and this is its decision.
    Retry(Box<IdentifiedDecision<'static>>),
    /// Only other policies have decided an event with this ID.
    OtherPolicy,
}

/// Looks for an earlier decision on an event, and gives the event a further decision ID if another policy has
/// the first one. Fails if this policy has decided a different event with the same ID.
#[inline]
pub(super) fn check(
    policy: &Policy,
    partitions: &Partitions<'_, '_>,
    home: usize,
    event: &mut Event,
) -> Result<Precedent, Abort> {
    let Some((id, position)) = event.id.zip(policy.event.id) else { return Ok(Precedent::None) };
    let first = find(policy, partitions, home, &id, Some(&event.values[position]))?;

    match first {
        None if !policy.shares_event_ids() => Ok(Precedent::None),
        Some(first) if first.is_by(policy) => retry(policy, event, id, first),
        first => check_further(policy, partitions, home, event, (id, first)),
    }
}

/// Continues [`check`] if the first decision is that of another policy, or may have been and has expired.
#[cold]
fn check_further(
    policy: &Policy,
    partitions: &Partitions<'_, '_>,
    home: usize,
    event: &mut Event,
    (first_id, first): (DecisionId, Option<StoredDecision<'static>>),
) -> Result<Precedent, Abort> {
    let id = policy.further_decision_id(&first_id);
    if let Some(own) = find(policy, partitions, home, &id, None)? {
        event.id = Some(id);
        return retry(policy, event, id, own);
    }

    match first {
        None => Ok(Precedent::None),
        // The only policy of a table succeeds its former ones, so that renaming it decides nothing twice.
        Some(first) if !policy.shares_event_ids() => retry(policy, event, first_id, first),
        Some(_) => {
            event.id = Some(id);
            Ok(Precedent::OtherPolicy)
        }
    }
}

/// Returns the decision with this ID. With an `event_id`, this also finds a decision that only a row records.
#[inline]
fn find(
    policy: &Policy,
    partitions: &Partitions<'_, '_>,
    home: usize,
    id: &DecisionId,
    event_id: Option<&Value>,
) -> Result<Option<StoredDecision<'static>>, Abort> {
    let candidates = decision_ids::locate(policy, partitions, id);
    if candidates.is_empty() {
        return Ok(None);
    }

    let find_in = |store: &Store| match policy.decision_row(store, id) {
        Some(row) => Some(StoredDecision::from_row(row, store).map(StoredDecision::into_owned)),
        None => unflagged::find_by_event_id(policy, store, event_id?).transpose(),
    };

    // A retry has the same key, so it is found at home without involving another partition.
    let mut found = find_in(partitions.store(home));
    if found.is_none() && policy.checks_ids_globally() {
        let mut others = partitions.require(candidates).iter();
        found = others.find_map(|partition| find_in(partitions.store(partition.into())));
    }

    Ok(found.transpose()?)
}

fn retry(
    policy: &Policy,
    event: &Event,
    id: DecisionId,
    stored: StoredDecision<'static>,
) -> Result<Precedent, Abort> {
    let decision = previous_decision(policy, event, stored)?;
    Ok(Precedent::Retry(Box::new(IdentifiedDecision { id, decision })))
}

fn previous_decision(
    Policy { id: PolicyId { ruleset, .. }, event: event_table, .. }: &Policy,
    event: &Event,
    mut stored: StoredDecision<'static>,
) -> Result<StoredDecision<'static>, Abort> {
    let values = stored.event_for(event_table);

    let parameter_count = event_table.parameters.len();
    let is_omitted = |position: usize| event.omitted.contains(&(position as u16));
    let differs = |position: &usize| {
        // A stored NULL means that the original call omitted the field too. A default of the current
        // time differs on every retry.
        let is_default = || values[*position].is_null() || event_table.now_values.contains(position);
        let is_blank_key = || event_table.text_keys.contains(position) && is_blank(&values[*position]);
        values.get(*position) != event.values.get(*position)
                // A stored key can be blank, if its column did not identify an entity at the time.
                && !(is_blank_key() && event.values[*position] == event_table.defaults[*position])
                // Ignore columns that were added after the original call.
                && stored.has_column(event_table, *position)
                && !(is_omitted(*position) && is_default())
                // A new exchange rate must not turn a retry into a different event.
                && event_table.assignment(*position).is_none_or(|assignment| !assignment.is_redundant)
                // The stored time may be the arrival time instead of the one that was sent.
                && (*position != event_table.time || event_table.uses_caller_time())
    };

    if let Some(position) = (0..parameter_count).find(differs) {
        let name = &event_table.names[position];
        let id = event_table.id.expect("the event has an ID column");
        let id_name = &event_table.names[id];
        let id = &event.values[id];

        // A decision does not store the fields as they were sent, so such a retry looks like a reused ID.
        let advice = if stored.ruleset != *ruleset && event_table.assignment(position).is_some() {
            ", which earlier rules computed; if this is a retry, look up that decision instead of sending it \
             with a new ID"
        } else if is_omitted(position) {
            ", which this event omits; if this is a retry and the DEFAULT has changed, send the former value"
        } else {
            "; use a unique ID for each event"
        };
        return Err(Abort::user(format!(
            "{id_name} {id} was already decided with a different {name}{advice}"
        )));
    }

    if stored.extras.import.is_some() {
        return Err(Abort::user(
            "this event was imported, so it has no decision; use a backtest to evaluate it",
        ));
    }

    // Response fields refer to the event's values by their position in the current layout.
    stored.event = values;
    Ok(stored)
}

/// Explains the failure to store an event whose ID another policy has decided, if a unique key is the cause.
#[cold]
pub(super) fn explain_duplicate(policy: &Policy, abort: Abort) -> Abort {
    match abort {
        Abort::Write(WriteError::Duplicate { table, .. }) if table == policy.event.table => {
            Abort::user(format!(
                "another policy has decided an event with this ID, and a unique key of {} allows no second row; \
             use a new ID, or give policy {} its own table",
                policy.event.table_name, policy.id.full_name
            ))
        }
        other => other,
    }
}
