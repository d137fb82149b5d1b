//! Lets a stored procedure call a policy. The decision is stored like any other, and commits or rolls back
//! with the procedure.

use super::{
    buffers::Buffers,
    cells::ListFormat,
    decide::{Submitted, decide},
    fast_path::FastPath,
    stored_decision::IdentifiedDecision,
    system_tables::Partitions,
    unflagged,
};
use crate::{
    formats::{event_parameters::Event, prepare, tokens::TokenKey},
    masking::{self, PersonalNames},
    model::{OutputField, Policies, Policy, hex},
};
use smallvec::SmallVec;
use std::{
    mem::take,
    sync::{Arc, OnceLock},
};
use tollgate_procedures::{
    Abort,
    callee::{Callee, DUPLICATE_EVENT, EventRef, PolicyDecision, TokenRole},
    parameter::{Parameter, ParameterError},
    sql::SqlError,
    transaction::AnyTx,
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    mask::PersonalReads,
    record::column_value,
    suggest::did_you_mean,
    types::Type,
    value::Value,
};
use tollgate_storage::{replicated, typed};

/// The server's token key, which is read after the procedures are compiled.
pub type SharedTokenKey = Arc<OnceLock<TokenKey>>;

/// Finds a policy by its name, `pack.policy`, or by the name of its procedure.
///
/// # Errors
///
/// Returns a message that suggests a similar name.
pub fn find<'p>(policies: &'p Policies, name: &str) -> Result<&'p Arc<Policy>, SqlError> {
    let callable = policies.iter().filter(|policy| policy.stores_decisions());
    let names = callable
        .flat_map(|policy| [&policy.id.full_name, &policy.trigger.procedure].map(|known| (known, policy)));
    let found = names.clone().find(|(known, _)| known.eq_ignore_ascii_case(name));

    found.map(|(_, policy)| policy).ok_or_else(|| {
        let hint = did_you_mean(name, names.map(|(known, _)| known.as_str()));
        SqlError::syntax(format!(
            "{name} is not a deployed policy, and a procedure can call only policies{hint}"
        ))
    })
}

/// Links a procedure to the policy that [`find`] returns.
pub fn resolve(policies: &Policies, key: &SharedTokenKey, name: &str) -> Result<Arc<dyn Callee>, SqlError> {
    let policy = find(policies, name)?;
    let event = &policy.event;
    let columns = policy.outputs.response_columns();
    let columns = columns.map(|(name, field)| (name.to_ascii_lowercase(), event.type_of(field))).collect();
    let column_of = |field: &Parameter| event.column_names.iter().position(|name| *name == field.name);

    let field_columns = Vec::from_iter(event.fields().iter().map(column_of));
    Ok(Arc::new(PolicyCallee {
        fast_path: FastPath::new(policy, &field_columns),
        policy: policy.clone(),
        key: key.clone(),
        columns,
        field_columns,
        computes_response: policy
            .outputs
            .response_columns()
            .any(|(_, field)| matches!(field, OutputField::Computed(..))),
    }))
}

struct PolicyCallee {
    policy: Arc<Policy>,
    key: SharedTokenKey,
    columns: Vec<(String, Type)>,
    /// The table column of each field, unless the field is not stored.
    field_columns: Vec<Option<usize>>,
    computes_response: bool,
    fast_path: Option<FastPath>,
}

impl PolicyCallee {
    #[inline(never)]
    fn decide(
        &self,
        mut tx: AnyTx<'_, '_>,
        event: EventRef<'_>,
        refusal: Option<&'static str>,
    ) -> Result<PolicyDecision<'_>, Abort> {
        let row = match event {
            EventRef::Row(_, row) => Some(row),
            EventRef::Fields(_) => None,
        };
        let has_response = row.is_none() || self.computes_response;

        self.prepare(&mut tx)?;
        let marks: SmallVec<_, 4> = tx.held_stores().iter().map(|store| store.mark()).collect();
        let result = Buffers::with(|buffers| {
            let event = self.read(&mut tx, event, take(&mut buffers.event))?;
            let submitted = Submitted { event, row, refusal, needs_id: has_response };
            decide(&self.policy, &mut tx, submitted, buffers, |decided, is_retry, scratch| {
                if is_retry {
                    Err(self.duplicate_error(decided))
                } else {
                    Ok(self.result(decided, has_response, scratch))
                }
            })?
        });

        // The procedure may handle the error, and must not commit half a decision.
        if result.is_err() {
            replicated::roll_back(tx.held_stores(), marks);
        }

        result.map_err(|abort| match abort {
            // The invalid parameter belongs to the policy, not to the procedure that the client called.
            Abort::Parameter(error) => {
                Abort::Statement(format!("policy {}: {error}", self.policy.id.full_name))
            }
            other => other,
        })
    }

    /// Converts and validates an event, reusing the allocation of `values`.
    #[inline]
    fn read(
        &self,
        tx: &mut AnyTx<'_, '_>,
        event: EventRef<'_>,
        mut values: Vec<Value>,
    ) -> Result<Event, Abort> {
        let Policy { event: event_table, trigger, .. } = &*self.policy;
        let now_us = tx.queued_us().unwrap_or_else(|| tx.decision_time_us());

        values.clear();
        match event {
            EventRef::Fields(fields) if fields.len() > self.field_columns.len() => {
                let expected = self.field_columns.len();
                return Err(ParameterError::count(&trigger.procedure, expected, fields.len()).into());
            }
            EventRef::Fields(fields) => values.extend_from_slice(fields),
            EventRef::Row(table, row) => {
                let table = tx.held_stores()[0].catalog().table(table);
                let value = |column: &Option<usize>| column.map(|column| column_value(table, row, column));
                values.extend(self.field_columns.iter().map(|column| value(column).unwrap_or(Value::Null)));
            }
        }

        Ok(prepare::event(event_table, self.key.get(), values, now_us)?)
    }

    /// Makes the earlier writes of the transaction visible to the rules.
    #[inline]
    fn prepare(&self, tx: &mut AnyTx<'_, '_>) -> Result<(), Abort> {
        match tx {
            AnyTx::Single(_) if self.policy.runs_in_one_partition() => {}
            AnyTx::Single(_) => {
                return Err(Abort::user(format!(
                    "policy {} needs several partitions; call it from a multi-partition procedure",
                    self.policy.id.full_name
                )));
            }
            AnyTx::Multi(tx) => {
                // Decision IDs are random, and a transaction can make several decisions.
                tx.reseed();
                Partitions::all(tx, &self.policy.sources).deliver_copies()?;
            }
        }

        Ok(())
    }

    #[inline]
    fn result<'p>(
        &'p self,
        decided: &IdentifiedDecision<'p>,
        has_response: bool,
        scratch: &mut String,
    ) -> PolicyDecision<'p> {
        let decision = &decided.decision;
        let evaluation = &decision.evaluation;
        let mut result = PolicyDecision {
            id: None,
            action: evaluation.action.clone(),
            outcome: evaluation.outcome,
            score: evaluation.score.and_then(|score| u8::try_from(score).ok()),
            rules: evaluation.rules.clone(),
            reasons: Vec::new(),
            response: Vec::new(),
        };

        if !decision.extras.is_refusal {
            result.id = unflagged::is_flagged(&self.policy, decision).then(|| hex(&decided.id));
            result.reasons.extend(evaluation.reasons.iter().map(String::from));
        }
        if has_response {
            let fields = self.policy.outputs.response_columns();
            let cells =
                fields.map(|(_, field)| decided.output_cell(field, ListFormat::Json, scratch).into_value());
            result.response.extend(cells);
        }

        result
    }

    /// Rejects a repeated event. Given the earlier approval, the procedure would act on it a second time,
    /// although the rules have counted the event once.
    fn duplicate_error(&self, earlier: &IdentifiedDecision<'_>) -> Abort {
        let event = &self.policy.event;
        let id = event.id.expect("only an event with an ID can be repeated");
        let message = format!(
            "policy {} has already decided the event with this {}; use a new ID for a new event, or handle \
             this error (unique_violation in PL/pgSQL) to answer a retry (the decision ID is {})",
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

    fn stored_in(&self, position: usize) -> Vec<(TableId, usize)> {
        let event = &self.policy.event;
        let mut slots = vec![event.inputs.as_ref().map_or(position, |inputs| inputs.slots[position])];
        for assignment in event.inputs.iter().flat_map(|inputs| &inputs.assignments) {
            if assignment.formula.variables.iter().any(|read| slots.contains(read)) {
                slots.push(assignment.slot);
            }
        }

        // The slots after the columns hold fields that are not stored.
        let stored = slots.into_iter().filter(|slot| *slot < event.parameters.len());
        stored.filter_map(|slot| Some((event.table, event.column_of(slot)?))).collect()
    }

    fn columns(&self) -> &[(String, Type)] {
        &self.columns
    }

    fn returns_token(&self, position: usize) -> bool {
        let column = self.policy.outputs.response_columns().nth(position);
        matches!(column, Some((_, OutputField::Value(value))) if self.policy.event.tokens.contains(&value))
    }

    fn personal_columns(&self, catalog: &Catalog) -> Vec<bool> {
        let personal = PersonalNames::for_policy(&self.policy, catalog);
        let fields = self.policy.outputs.response_columns();
        fields.map(|(_, field)| personal.includes(&self.policy, field)).collect()
    }

    fn personal_reads(&self, catalog: &Catalog) -> PersonalReads {
        masking::response_reads(&self.policy, catalog, false)
    }

    fn call<'p>(
        &'p self,
        mut tx: AnyTx<'_, '_>,
        event: EventRef<'_>,
        refusal: Option<&'static str>,
    ) -> Result<PolicyDecision<'p>, Abort> {
        let now_us = tx.decision_time_us();
        let extended;
        let event = match event {
            EventRef::Row(table, _) if table != self.policy.event.table => {
                let Policy { id, event, .. } = &*self.policy;
                let message = format!("policy {} expects a row of {}", id.full_name, event.table_name);
                return Err(Abort::Internal(message));
            }
            EventRef::Row(table, row) if tx.held_stores()[0].has_added_columns(table) => {
                extended = typed::extended(tx.held_stores()[0], table, row, now_us);
                EventRef::Row(table, extended.as_ref())
            }
            event => event,
        };

        if let (Some(path), AnyTx::Single(tx), EventRef::Row(_, row)) = (&self.fast_path, &mut tx, event)
            && let Some(decision) = path.decide(tx, row, refusal)?
        {
            return Ok(decision);
        }

        self.decide(tx, event, refusal)
    }
}
