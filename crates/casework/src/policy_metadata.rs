//! The names and units that a client needs to filter and display a policy's decisions.

use crate::{activity::reader_of, histories::action_of};
use serde::Serialize;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::{
    masking::MaskContext,
    model::{Currency, Policy, outcome_name},
};
use utoipa::ToSchema;

/// The active version of a policy, without its conditions.
#[derive(Debug, Serialize, ToSchema)]
pub struct PolicyMetadata {
    policy: String,
    pack: String,
    ruleset: String,
    /// False for a scheduled policy and for one that a custom procedure evaluates.
    stores_decisions: bool,
    scheduled: bool,
    has_score: bool,
    /// Whether the event table has a label column.
    has_labels: bool,
    actions: Vec<ActionMetadata>,
    /// The names of the rules.
    rules: Vec<String>,
    entities: Vec<EntityMetadata>,
    /// The names of the event's fields.
    fields: Vec<String>,
    /// The field that holds the event ID.
    id_field: Option<String>,
    /// The procedure that evaluates an event.
    procedure: String,
    /// The labels that count as fraud.
    fraud_labels: Vec<String>,
    money: Option<MoneyMetadata>,
    /// Null unless `/api/v1/decisions/activity` counts the policy's events.
    activity: Option<ActivityMetadata>,
}

/// An action and its category.
#[derive(Debug, Serialize, ToSchema)]
struct ActionMetadata {
    action: String,
    /// `accept`, `review`, `reject` or `block`.
    outcome: String,
}

/// An entity and the event column that holds its key.
#[derive(Debug, Serialize, ToSchema)]
struct EntityMetadata {
    name: String,
    column: String,
}

/// The column and unit of a policy's amounts.
#[derive(Debug, Serialize, ToSchema)]
struct MoneyMetadata {
    column: String,
    /// The ISO 4217 code, if it is the same for all events.
    currency: Option<String>,
    /// The column that holds the currency, if it varies by event.
    currency_column: Option<String>,
    /// Whether amounts are in the currency's minor unit, such as cents.
    minor_units: bool,
}

/// A custom procedure's nouns for its events and their sources.
#[derive(Debug, Serialize, ToSchema)]
struct ActivityMetadata {
    /// For example, `tap`.
    event: String,
    /// For example, `station`.
    source: String,
}

impl PolicyMetadata {
    pub(crate) fn new(context: MaskContext<'_>, policy: &Policy) -> PolicyMetadata {
        let event = &policy.event;
        let reader = reader_of(context, policy);
        let action = |action: &str, outcome| ActionMetadata {
            action: action.to_string(),
            outcome: outcome_name(outcome).to_string(),
        };
        let actions = match reader {
            Some(_) => {
                Outcome::ALL[1..].iter().map(|outcome| action(action_of(*outcome), *outcome)).collect()
            }
            None => policy.logic.actions.iter().map(|(name, outcome)| action(name, *outcome)).collect(),
        };

        let procedure_currency = reader.and_then(|reader| reader.currency());
        let money = event.money.map(|money| MoneyMetadata {
            column: event.names[money].clone(),
            currency: match &event.currency {
                Some(Currency::Fixed(code)) => Some(code.clone()),
                Some(Currency::Column(_)) => None,
                None => procedure_currency.map(str::to_string),
            },
            currency_column: event.currency_column().map(|value| event.names[value].clone()),
            minor_units: event.has_minor_units || procedure_currency.is_some(),
        });

        let entities = policy.sources.entities.iter().map(|entity| EntityMetadata {
            name: entity.name.clone(),
            column: event.names[entity.value].clone(),
        });

        PolicyMetadata {
            policy: policy.id.name.clone(),
            pack: policy.id.pack.clone(),
            ruleset: policy.id.ruleset.to_string(),
            stores_decisions: policy.stores_decisions(),
            scheduled: policy.trigger.schedule.is_some(),
            has_score: policy.logic.scoring.is_some(),
            has_labels: event.label.is_some(),
            actions,
            rules: policy.logic.rules.iter().map(|rule| rule.name.clone()).collect(),
            entities: entities.collect(),
            fields: event.names.clone(),
            id_field: event.id.map(|id| event.names[id].clone()),
            procedure: policy.trigger.procedure.clone(),
            fraud_labels: event.fraud.clone(),
            money,
            activity: reader.map(|reader| {
                let (event, source) = reader.nouns();
                ActivityMetadata { event: event.to_string(), source: source.to_string() }
            }),
        }
    }
}
