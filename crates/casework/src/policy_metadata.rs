//! The names and units that a client needs to filter and display a policy's decisions.

use crate::search::fields::Field;
use serde::Serialize;
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::{
    masking::{self, MaskContext},
    model::{Currency, Policy, outcome_name},
    runtime::evaluation::REFUSE,
};
use utoipa::ToSchema;

/// The active version of a policy, without its conditions.
#[derive(Debug, Serialize, ToSchema)]
pub struct PolicyMetadata {
    policy: String,
    pack: String,
    ruleset: String,
    /// False for a scheduled policy.
    stores_decisions: bool,
    scheduled: bool,
    has_score: bool,
    /// Whether the event table has a label column.
    has_labels: bool,
    actions: Vec<ActionMetadata>,
    /// The names of the rules.
    rules: Vec<String>,
    entities: Vec<EntityMetadata>,
    /// The fields by which decisions can be filtered and grouped.
    fields: Vec<FieldMetadata>,
    /// The field that holds the event ID.
    id_field: Option<String>,
    /// The procedure that evaluates an event.
    procedure: String,
    /// The labels that count as fraud.
    fraud_labels: Vec<String>,
    money: Option<MoneyMetadata>,
}

/// An action and its category.
#[derive(Debug, Serialize, ToSchema)]
struct ActionMetadata {
    action: String,
    /// `accept`, `review`, `reject` or `block`.
    outcome: String,
}

/// A field of the event, or a column that stores a computed output.
#[derive(Debug, Serialize, ToSchema)]
struct FieldMetadata {
    name: String,
    /// The SQL type, such as `VARCHAR(20)`.
    #[serde(rename = "type")]
    column_type: String,
    /// Whether the field holds tokens.
    token: bool,
    /// Whether searching by the field requires the PERSONAL permission.
    personal: bool,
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

impl PolicyMetadata {
    pub(crate) fn new(context: MaskContext<'_>, policy: &Policy) -> PolicyMetadata {
        let event = &policy.event;
        let action = |action: &str, outcome| ActionMetadata {
            action: action.to_string(),
            outcome: outcome_name(outcome).to_string(),
        };
        let mut actions =
            Vec::from_iter(policy.logic.actions.iter().map(|(name, outcome)| action(name, *outcome)));

        // Any calling procedure can refuse an event, but only tables with a reader are known to have one.
        if context.event_readers.contains_key(&event.table_name)
            && policy.logic.outcome(REFUSE) == Outcome::None
        {
            actions.push(action(REFUSE, Outcome::Reject));
        }

        let money = event.money.map(|money| MoneyMetadata {
            column: event.names[money].clone(),
            currency: match &event.currency {
                Some(Currency::Fixed(code)) => Some(code.clone()),
                Some(Currency::Column(_)) | None => None,
            },
            currency_column: event.currency_column().map(|value| event.names[value].clone()),
            minor_units: event.has_minor_units,
        });

        let entities = policy.sources.entities.iter().map(|entity| EntityMetadata {
            name: entity.name.clone(),
            column: event.names[entity.value].clone(),
        });

        let fields = Field::all(policy, context.catalog).into_iter().map(|field| FieldMetadata {
            name: field.name.to_string(),
            column_type: field.column_type.to_string(),
            token: field.is_token,
            personal: masking::is_personal_field(context, policy, field.name),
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
            fields: fields.collect(),
            id_field: event.id.map(|id| event.names[id].clone()),
            procedure: policy.trigger.procedure.clone(),
            fraud_labels: event.fraud.clone(),
            money,
        }
    }
}
