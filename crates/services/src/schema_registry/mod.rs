//! The Avro schema registry. Readers look up schemas by ID, and writers register them.
//!
//! The configuration selects this node's built-in registry (`local`) or an `external` one. Both serve the
//! same requests, so callers do not need to distinguish them.

pub mod core;
mod external;
pub(crate) mod local;

use external::External;
use local::LocalRegistry;
use serde::Deserialize;
use std::sync::Arc;
use tollgate_config::schema_registry::SchemaRegistryConfig;
use tollgate_formats::{Encoder, url};
use tollgate_node::calls::{CallError, router::CallRouter};

/// The schemas, wherever they are kept.
pub struct Schemas(Source);

enum Source {
    LocalRegistry(LocalRegistry),
    External(External),
}

/// A request of Confluent's interface. `path`: encoded, without the query, which may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: String,
    pub path: String,
    pub query: String,
    pub body: Vec<u8>,
}

/// An HTTP status code and a JSON body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryResponse {
    pub status: u16,
    pub body: Vec<u8>,
}

/// Why there is no schema, or no number for one.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SchemasError {
    #[error("the schema registry could not keep it: {0}")]
    Call(#[from] CallError),
    #[error("the schema registry at {url}: {reason}")]
    External { url: String, reason: String },
    #[error("subject {subject}: the schema registry refuses the schema: {reason}")]
    Refused { subject: String, reason: String },
    #[error("the schema registry answers with status {status}: {reason}")]
    Status { status: u16, reason: String },
    #[error("the schema registry's changes can't be read: {0}")]
    Damaged(String),
}

impl Schemas {
    /// `router`: to the partition where this node keeps them.
    pub fn new(config: &SchemaRegistryConfig, router: Arc<CallRouter>) -> anyhow::Result<Schemas> {
        Ok(Schemas(match External::new(config)? {
            Some(external) => Source::External(external),
            None => Source::LocalRegistry(LocalRegistry::new(router)),
        }))
    }

    /// Another node may have changed the rows: they are read again when they are next asked for.
    pub fn forget(&self) {
        if let Source::LocalRegistry(kept) = &self.0 {
            kept.forget();
        }
    }

    /// Where the other registry is, if it is not this node's.
    pub fn elsewhere(&self) -> Option<&str> {
        match &self.0 {
            Source::LocalRegistry(_) => None,
            Source::External(external) => Some(external.url()),
        }
    }

    /// The registry's answer. What it changes is kept before.
    pub async fn answer(&self, request: Request) -> Result<RegistryResponse, SchemasError> {
        match &self.0 {
            Source::LocalRegistry(kept) => kept.answer(request).await,
            Source::External(external) => external.answer(request).await,
        }
    }

    /// The text of the schema with that number; `None`: there is none.
    pub async fn text(&self, id: u32) -> Result<Option<String>, SchemasError> {
        #[derive(Deserialize)]
        struct Found {
            schema: String,
        }
        let path = format!("/schemas/ids/{id}");
        let request = Request { method: "GET".to_string(), path, query: String::new(), body: Vec::new() };
        let answer = self.answer(request).await?;
        match answer.status {
            200 => answer.read::<Found>().map(|found| Some(found.schema)),
            404 => Ok(None),
            _ => Err(answer.refusal()),
        }
    }

    /// The number of a schema as a version of a subject, which it becomes unless it is one.
    pub async fn register(&self, subject: &str, text: &str) -> Result<u32, SchemasError> {
        #[derive(Deserialize)]
        struct Registered {
            id: u32,
        }
        let request = Request {
            method: "POST".to_string(),
            path: format!("/subjects/{}/versions", url::escape(subject)),
            query: String::new(),
            body: serde_json::json!({ "schema": text }).to_string().into_bytes(),
        };
        let answer = self.answer(request).await?;
        match answer.status {
            200 => answer.read::<Registered>().map(|registered| registered.id),
            409 | 422 => {
                let (subject, reason) = (subject.to_string(), answer.message());
                Err(SchemasError::Refused { subject, reason })
            }
            _ => Err(answer.refusal()),
        }
    }

    /// An encoder of a topic's messages with the numbers of its schemas, which are registered under the names
    /// that Confluent's clients look for.
    pub async fn numbered(&self, topic: &str, draft: &Encoder) -> Result<Encoder, SchemasError> {
        let mut encoder = draft.clone();
        if let Some(text) = draft.value_schema() {
            encoder.set_value_schema_id(self.register(&format!("{topic}-value"), text).await?);
        }
        if let Some(text) = draft.key_schema() {
            encoder.set_key_schema_id(self.register(&format!("{topic}-key"), text).await?);
        }
        Ok(encoder)
    }
}

impl RegistryResponse {
    fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, SchemasError> {
        let status = self.status;
        serde_json::from_slice(&self.body)
            .map_err(|error| SchemasError::Status { status, reason: error.to_string() })
    }

    fn refusal(&self) -> SchemasError {
        SchemasError::Status { status: self.status, reason: self.message() }
    }

    /// What an error says; of whatever says something else, the beginning.
    fn message(&self) -> String {
        const CHARACTERS_MAX: usize = 500;
        #[derive(Deserialize)]
        struct Said {
            message: String,
        }
        let said = serde_json::from_slice(&self.body).map(|said: Said| said.message);
        let text = said.unwrap_or_else(|_| String::from_utf8_lossy(&self.body).into_owned());
        text.chars().take(CHARACTERS_MAX).collect()
    }
}
