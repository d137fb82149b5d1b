//! The JSON bodies of webhook messages, which are rendered from rows of the built-in streams.

use serde::{Deserialize, Serialize};
use tollgate_procedures::{
    builtin::tables::{TollgateFindingsRef, TollgateVerdictsRef},
    system_call::message,
};
use tollgate_rules::model::iso;
use tollgate_schema::{
    catalog::{FINDINGS_STREAM, TableId, VERDICTS_STREAM},
    row::RowRef,
};
use tollgate_storage::Store;
use utoipa::ToSchema;

message! {
    /// A type of event to which a webhook can subscribe.
    #[derive(Serialize, Deserialize, ToSchema)]
    #[schema(as = WebhookEventType)]
    enum EventType {
        #[serde(rename = "review.closed")]
        ReviewClosed,
        #[serde(rename = "finding.created")]
        FindingCreated,
    }
}

/// The event and the entity that a message is about.
#[derive(Serialize, ToSchema)]
#[schema(as = WebhookSubject)]
pub struct Subject<'a> {
    /// Null for the finding of a scheduled policy.
    pub decision_id: Option<&'a str>,
    /// Your own ID of the event. Null if there is none, or if its column is `PERSONAL`.
    pub event_id: Option<&'a str>,
    pub pack: &'a str,
    pub policy: &'a str,
    /// The name of the policy's first entity, such as `account`.
    pub entity: Option<&'a str>,
    pub entity_key: Option<&'a str>,
    /// The action of the reviewed decision, or of the finding.
    pub action: Option<&'a str>,
}

impl<'a> Subject<'a> {
    /// Reads the columns with which the rows of both streams start.
    pub fn from_row(row: RowRef<'a>) -> Subject<'a> {
        let row = TollgateFindingsRef::from(row);
        Subject {
            decision_id: row.decision_id(),
            event_id: row.event_id(),
            pack: row.pack(),
            policy: row.policy(),
            entity: row.entity(),
            entity_key: row.entity_key(),
            action: row.action(),
        }
    }
}

/// The data of a `review.closed` message.
#[derive(Serialize, ToSchema)]
pub struct ReviewClosed<'a> {
    #[serde(flatten)]
    subject: Subject<'a>,
    verdict: &'a str,
    /// Whether the verdict is one of the policy's fraud labels.
    is_fraud: bool,
    reviewer: Option<&'a str>,
    case_id: Option<&'a str>,
}

/// The data of a `finding.created` message.
#[derive(Serialize, ToSchema)]
pub struct FindingCreated<'a> {
    #[serde(flatten)]
    subject: Subject<'a>,
    /// `delayed`, `scheduled` or `late_event`, or `failed` if the rules could not be evaluated.
    kind: &'a str,
    severity: Option<&'a str>,
    /// The rules that matched.
    rules: Vec<&'a str>,
    /// The reasons of these rules, truncated to 1,024 bytes.
    reasons: &'a str,
}

/// The data of a `webhook.test` message.
#[derive(Serialize, ToSchema)]
pub struct WebhookTested<'a> {
    /// The name of the webhook.
    pub webhook: &'a str,
}

/// Returns the body of a message about something that happened at `at_us`.
pub fn envelope(event_type: impl Serialize, at_us: i64, data: impl Serialize) -> String {
    serde_json::json!({ "type": event_type, "timestamp": iso(at_us), "data": data }).to_string()
}

impl EventType {
    /// All types, in the order in which their backlogs are sent.
    pub const ALL: [EventType; 2] = [EventType::ReviewClosed, EventType::FindingCreated];

    pub fn stream(self) -> &'static str {
        match self {
            EventType::ReviewClosed => VERDICTS_STREAM,
            EventType::FindingCreated => FINDINGS_STREAM,
        }
    }

    pub(super) fn table(self, store: &Store) -> TableId {
        store.catalog().find(self.stream()).expect("a leader has all system tables")
    }

    /// Returns the ID and the body of the message for a row of this type's stream.
    pub fn render(self, at_us: i64, row: RowRef<'_>) -> (String, String) {
        let subject = Subject::from_row(row);
        match self {
            EventType::ReviewClosed => {
                let row = TollgateVerdictsRef::from(row);
                let data = ReviewClosed {
                    subject,
                    verdict: row.verdict(),
                    is_fraud: row.is_fraud(),
                    reviewer: row.reviewer(),
                    case_id: row.case_id(),
                };

                (row.message_id().into(), envelope(self, at_us, data))
            }
            EventType::FindingCreated => {
                let row = TollgateFindingsRef::from(row);
                let data = FindingCreated {
                    subject,
                    kind: row.kind(),
                    severity: row.severity(),
                    rules: row.rules().split_terminator(',').collect(),
                    reasons: row.reasons(),
                };

                (row.message_id().into(), envelope(self, at_us, data))
            }
        }
    }
}
