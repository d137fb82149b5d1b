//! Dry runs: the read-only procedure `<procedure>.dry_run` returns the decision that an event would receive,
//! together with its features and model scores.

use super::{
    buffers::Buffers,
    decide,
    evaluation::Hits,
    inputs::Stores,
    retries::{self, Precedent},
    stored_decision::{IdentifiedDecision, StoredDecision},
    system_tables::Partitions,
};
use crate::{
    formats::{event_parameters, json_response},
    model::{Policy, Trigger},
};
use serde_json::Value as Json;
use std::sync::Arc;
use tollgate_cel::{Observations, budget};
use tollgate_procedures::{
    abort::Abort,
    procedure::Procedure,
    results::{Results, TableHeader},
};
use tollgate_schema::types::VARCHAR_DEFAULT;

/// The columns that follow the policy's response fields. Each contains a JSON object.
pub const DETAIL_COLUMNS: [&str; 2] = ["features", "models"];

/// The budget for the features, which also bounds their size.
const DETAIL_STEPS: u64 = budget::EVENT_STEPS / 10;

impl Trigger {
    /// Returns the name of the policy's dry-run procedure.
    pub fn dry_run_procedure(&self) -> String {
        format!("{}.dry_run", self.procedure)
    }
}

/// Builds the dry-run counterpart of a policy's `decision` procedure.
pub(crate) fn procedure(policy: &Arc<Policy>, decision: &Procedure) -> Procedure {
    let name = policy.trigger.dry_run_procedure();
    let (kind, code) = decide::procedure_code(policy, |policy, mut tx, mut event, _, results| {
        let partitions = Partitions::of(&mut tx, &policy.sources);
        let home = decide::home_partition(&policy.event, &partitions, &event)?;
        let stored = match retries::check(policy, &partitions, home, &mut event)? {
            Precedent::Retry(stored) => Some(stored),
            Precedent::None | Precedent::OtherPolicy => None,
        };
        respond(policy, partitions.stores_for(home, &partitions.held_stores()), event, stored, results)
    });

    let routed = policy.clone();
    let mut procedure = Procedure::new(&name, decision.parameters.clone(), kind, code).read_only();
    procedure.reads_tables = decision.reads_tables.clone();
    procedure.is_bounded = decision.is_bounded;
    procedure.prepared_parameters.clone_from(&decision.prepared_parameters);
    procedure.token_parameters.clone_from(&decision.token_parameters);
    procedure.with_footprint(move |ring, parameters| routed.footprint(ring, parameters))
}

/// Writes the result row. As in a real call, an event that was already decided gets its `stored` decision.
fn respond(
    policy: &Policy,
    stores: Stores<'_>,
    mut event: event_parameters::Event,
    stored: Option<Box<IdentifiedDecision<'_>>>,
    results: &mut Results<'_>,
) -> Result<(), Abort> {
    let id = event.id;
    let decision = match stored {
        Some(stored) => stored.decision,
        None => {
            event_parameters::accept_new(&policy.event, &mut event, None, stores.now_us)?;
            decide::assess(policy, stores, event, &mut Hits::default(), &mut Buffers::default())?
        }
    };

    let details = budget::limit(DETAIL_STEPS, || details(policy, &decision));
    let details = details.map_err(|error| Abort::User(error.to_string()))?.unwrap_or_default();
    let mut values = decide::response_row(&policy.outputs, id, decision);
    values.extend(details.map(|json| json.to_string().as_str().into()));

    let fields = policy.outputs.response_columns().map(|(name, field)| (name, policy.event.type_of(field)));
    let header = TableHeader::new(fields.chain(DETAIL_COLUMNS.map(|name| (name, VARCHAR_DEFAULT))));
    results.one_row(&header, |row| {
        for value in &values {
            row.put_value(value);
        }
    });
    Ok(())
}

/// Returns the features and model scores, or `None` if other rules made the decision.
fn details(policy: &Policy, decision: &StoredDecision<'_>) -> Option<[Json; 2]> {
    let logic = &policy.logic;
    let StoredDecision { event, at_us, .. } = decision;

    // Observations can be decoded only by the program that recorded them.
    if policy.id.ruleset != decision.ruleset || *policy.id.name != *decision.policy {
        return None;
    }

    let observations = Observations::decode(&logic.program, &decision.observations).ok()?;
    let scores = logic.program.model_scores(event, *at_us, &observations).collect();
    Some([json_response::features(logic, event, *at_us, &observations).into(), scores])
}
