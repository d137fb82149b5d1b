//! The `webhooks` section of the OpenAPI document, which describes the requests that Tollgate sends.

use super::{json_content, reference};
use serde_json::{Value, json};
use tollgate_casework::webhooks::payload::{FindingCreated, ReviewClosed, WebhookTested};
use utoipa::ToSchema;

pub(super) fn add_messages(document: &mut Value) {
    add::<ReviewClosed<'_>>(document, "review.closed", "A review was closed with a verdict");
    add::<FindingCreated<'_>>(document, "finding.created", "An asynchronous rule produced a finding");
    add::<WebhookTested<'_>>(document, "webhook.test", "An administrator requested a test message");
}

fn add<Data: ToSchema>(document: &mut Value, event_type: &str, summary: &str) {
    let mut schemas = vec![(Data::name().to_string(), Data::schema())];
    Data::schemas(&mut schemas);
    for (name, schema) in schemas {
        document["components"]["schemas"][name] = json!(schema);
    }

    let headers = [
        ("webhook-id", "The message ID, which is the same in every attempt"),
        ("webhook-timestamp", "The time of this attempt, in seconds since the Unix epoch"),
        ("webhook-signature", "Standard Webhooks `v1` signatures, separated by spaces"),
    ];
    let headers = headers.map(|(name, description)| {
        let schema = json!({ "type": "string" });
        json!({ "name": name, "in": "header", "required": true, "description": description, "schema": schema })
    });

    let name = format!("{}Message", Data::name());
    document["components"]["schemas"][&name] = json!({
        "type": "object",
        "required": ["type", "timestamp", "data"],
        "properties": {
            "type": { "type": "string", "enum": [event_type] },
            "timestamp": { "type": "string", "format": "date-time" },
            "data": reference(&Data::name()),
        },
    });

    document["webhooks"][event_type]["post"] = json!({
        "operationId": format!("on_{}", event_type.replace('.', "_")),
        "summary": summary,
        "tags": ["webhooks"],
        "security": [],
        "parameters": headers,
        "requestBody": { "required": true, "content": json_content(reference(&name)) },
        "responses": {
            "2XX": { "description": "The message was received" },
            "410": { "description": "Tollgate disables the webhook" },
            "default": { "description": "Tollgate retries the message" },
        },
    });
}
