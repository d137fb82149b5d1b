//! Lets a stored procedure call a policy. The decision is stored like any other, and commits or rolls back
//! with the procedure.

use super::{
    buffers::Buffers, cells::ListFormat, decide::decide_multi_partition, shared_lists,
    stored_decision::IdentifiedDecision, system_tables::Partitions,
};
use crate::{
    formats::{prepare, tokens::TokenKey},
    masking,
    model::{OutputField, Policies, Policy},
};
use std::sync::{Arc, OnceLock};
use tollgate_procedures::{
    Abort, MultiTx,
    callee::{Callee, CalleeResult, DUPLICATE_EVENT, TokenRole},
    parameter::Parameter,
    sql::SqlError,
};
use tollgate_schema::{
    catalog::Catalog, codec::ParamWriter, mask::PersonalReads, suggest::did_you_mean, types::Type,
    value::Value,
};

/// The server's token key, which is read after the procedures are compiled.
pub type SharedTokenKey = Arc<OnceLock<TokenKey>>;

/// Finds a policy by its name, `pack.policy`, or by the name of its procedure.
///
/// # Errors
///
/// Returns a message that suggests a similar name.
pub fn resolve(policies: &Policies, key: &SharedTokenKey, name: &str) -> Result<Arc<dyn Callee>, SqlError> {
    let callable = policies.iter().filter(|policy| policy.stores_decisions());
    let names = callable
        .flat_map(|policy| [&policy.id.full_name, &policy.trigger.procedure].map(|known| (known, policy)));
    let Some((_, policy)) = names.clone().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
        let hint = did_you_mean(name, names.map(|(known, _)| known.as_str()));
        return Err(SqlError::syntax(format!(
            "{name} is not a deployed policy, and a procedure can call only policies{hint}"
        )));
    };

    let columns = policy.outputs.response_columns();
    let columns =
        columns.map(|(name, field)| (name.to_ascii_lowercase(), policy.event.type_of(field))).collect();
    Ok(Arc::new(PolicyCallee { policy: policy.clone(), key: key.clone(), columns }))
}

struct PolicyCallee {
    policy: Arc<Policy>,
    key: SharedTokenKey,
    columns: Vec<(String, Type)>,
}

impl PolicyCallee {
    fn decide(&self, tx: &mut MultiTx<'_>, arguments: &[Value]) -> Result<CalleeResult, Abort> {
        let policy = &self.policy;
        let mut parameters = Vec::new();
        let mut writer = ParamWriter::new(&mut parameters);
        for value in arguments {
            writer.put_value(value);
        }
        writer.finish();

        if policy.event.needs_preparation() {
            parameters = prepare::parameters(&policy.event, &policy.trigger, self.key.get(), &parameters)?;
        }

        // The rules must see the earlier writes of this transaction, which are otherwise propagated at its
        // end.
        Partitions::all(tx, &policy.sources).deliver_copies()?;
        if tx.held().len() == tx.partitions() {
            shared_lists::publish(tx.stores());
        }

        let mut result = None;
        Buffers::with(|buffers| {
            decide_multi_partition(policy, tx, &parameters, buffers, |decided, hits, scratch| {
                result = Some(match hits {
                    Some(hits) => Ok(self.result(decided, hits.to_vec(), scratch)),
                    None => Err(self.duplicate_error(decided)),
                });
            })
        })?;

        result.expect("a successful decision has a response")
    }

    fn result(&self, decided: &IdentifiedDecision<'_>, hits: Vec<u16>, scratch: &mut String) -> CalleeResult {
        let fields = self.policy.outputs.response_columns();
        let row = fields.map(|(_, field)| decided.output_cell(field, ListFormat::Json, scratch).into_value());

        // The calling procedure can still fail, so the decision is counted only once it succeeds.
        let policy = self.policy.clone();
        let event = decided.decision.event.clone();
        let now_us = decided.decision.decided_us;
        let outcome = decided.decision.evaluation.outcome;
        let on_success = Box::new(move || policy.count(&event, now_us, outcome, &hits));

        CalleeResult { row: row.collect(), on_success }
    }

    /// Rejects a repeated event. Given the earlier approval, the procedure would act on it a second time,
    /// although the rules have counted the event once.
    fn duplicate_error(&self, earlier: &IdentifiedDecision<'_>) -> Abort {
        let event = &self.policy.event;
        let id = event.id.expect("only an event with an ID can be repeated");
        let message = format!(
            "policy {} has already decided the event with this {}; use a new ID for a new event, or handle \
             unique_violation to answer a retry (the decision ID is {})",
            self.policy.id.full_name,
            event.names[id],
            earlier.output_cell(OutputField::Id, ListFormat::Json, &mut String::new()).into_value(),
        );

        Abort::coded(DUPLICATE_EVENT, message)
    }
}

impl Callee for PolicyCallee {
    fn parameters(&self) -> &[Parameter] {
        self.policy.event.fields()
    }

    fn token_role(&self, position: usize) -> TokenRole {
        let event = &self.policy.event;
        let is_read = event.inputs.as_ref().is_some_and(|inputs| {
            let slot = inputs.slots[position];
            inputs.assignments.iter().any(|assignment| assignment.formula.variables.contains(&slot))
        });

        match (event.is_secret_field(position), is_read) {
            (false, _) => TokenRole::Plain,
            (true, false) => TokenRole::Inferred,
            (true, true) => TokenRole::Declared,
        }
    }

    fn columns(&self) -> &[(String, Type)] {
        &self.columns
    }

    fn returns_token(&self, position: usize) -> bool {
        let column = self.policy.outputs.response_columns().nth(position);
        matches!(column, Some((_, OutputField::Value(value))) if self.policy.event.tokens.contains(&value))
    }

    fn personal_reads(&self, catalog: &Catalog) -> PersonalReads {
        masking::response_reads(&self.policy, catalog, false)
    }

    fn call(&self, tx: &mut MultiTx<'_>, arguments: &[Value]) -> Result<CalleeResult, Abort> {
        // Decision IDs are random, and a transaction can make several decisions.
        tx.reseed();

        let result = self.decide(tx, arguments);

        // The hit mask refers to the policy's rules, which the calling procedure does not have.
        tx.decision.hits = 0;
        result.map_err(|abort| match abort {
            // The invalid parameter belongs to the policy, not to the procedure that the client called.
            Abort::Parameter(error) => {
                Abort::Statement(format!("policy {}: {error}", self.policy.id.full_name))
            }
            other => other,
        })
    }
}
