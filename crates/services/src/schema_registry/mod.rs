//! The schema registry. Readers look up schemas by ID, and writers register them.
//!
//! The configuration selects this node's built-in registry (`local`) or an `external` one. Both serve the
//! same requests, so callers do not need to distinguish them.

pub mod core;
mod external;
pub(crate) mod local;

use self::core::{Definition, Resolver};
use external::External;
use local::LocalRegistry;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::sync::Arc;
use tollgate_config::schema_registry::SchemaRegistryConfig;
use tollgate_formats::{Encoder, SchemaId, schema::SchemaSource};
use tollgate_node::calls::{CallError, router::CallRouter};

/// The characters to percent-encode in a path segment.
const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A handle to the configured schema registry, either built-in or external.
pub struct Schemas(Source);

enum Source {
    LocalRegistry(LocalRegistry),
    External(External),
}

/// A request to the Confluent Schema Registry API. `path` is percent-encoded and excludes the query string.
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

/// An error in looking up or registering a schema.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SchemasError {
    #[error("cannot access the schema registry's storage: {0}")]
    Call(#[from] CallError),
    #[error("request to the schema registry at {url} failed: {reason}")]
    External { url: String, reason: String },
    #[error("subject {subject}: the schema registry rejected the schema: {reason}")]
    Refused { subject: String, reason: String },
    #[error("the schema registry returned status {status}: {reason}")]
    Status { status: u16, reason: String },
    #[error("the schema registry's stored changes are corrupt: {0}")]
    Corrupt(String),
    /// A schema reference that cannot be resolved.
    #[error("{0}")]
    Reference(String),
}

impl Schemas {
    /// Creates the registry selected by `config`. The built-in registry accesses its rows through `router`.
    pub fn new(config: &SchemaRegistryConfig, router: Arc<CallRouter>) -> anyhow::Result<Schemas> {
        Ok(Schemas(match External::new(config)? {
            Some(external) => Source::External(external),
            None => Source::LocalRegistry(LocalRegistry::new(router)),
        }))
    }

    /// Discards the cached state, which another leader may have changed. It is reloaded on the next request.
    pub fn invalidate(&self) {
        if let Source::LocalRegistry(local) = &self.0 {
            local.invalidate();
        }
    }

    /// Returns the URL of the external registry, if one is configured.
    pub fn external_url(&self) -> Option<&str> {
        match &self.0 {
            Source::LocalRegistry(_) => None,
            Source::External(external) => Some(external.url()),
        }
    }

    /// Handles an API request. Any resulting change is persisted before this returns.
    pub async fn handle(&self, request: Request) -> Result<RegistryResponse, SchemasError> {
        match &self.0 {
            Source::LocalRegistry(local) => local.handle(request).await,
            Source::External(external) => external.handle(request).await,
        }
    }

    /// Returns the schema with this ID and all that it references, or `None` if it does not exist.
    pub async fn source(&self, id: SchemaId) -> Result<Option<SchemaSource>, SchemasError> {
        let path = match (id, &self.0) {
            (SchemaId::Number(number), _) => format!("/schemas/ids/{number}"),
            (SchemaId::Guid(guid), Source::External(_)) => format!("/schemas/guids/{guid}"),
            // The built-in registry assigns no GUIDs.
            (SchemaId::Guid(_), Source::LocalRegistry(_)) => return Ok(None),
        };

        let Some(root) = self.definition(path, "").await? else { return Ok(None) };
        let mut resolver = Resolver::new(root);
        while let Some(reference) = resolver.next_reference() {
            let subject = utf8_percent_encode(&reference.subject, PATH_SEGMENT);
            let path = format!("/subjects/{subject}/versions/{}", reference.version);
            let found = self.definition(path, "deleted=true").await?;
            resolver.provide(reference, found).map_err(SchemasError::Reference)?;
        }

        Ok(Some(resolver.finish()))
    }

    async fn definition(&self, path: String, query: &str) -> Result<Option<Definition>, SchemasError> {
        let request = Request { method: "GET".to_string(), path, query: query.to_string(), body: Vec::new() };
        let response = self.handle(request).await?;
        match response.status {
            200 => response.read().map(Some),
            404 if response.reports_absence() => Ok(None),
            _ => Err(response.to_error()),
        }
    }

    /// Registers a schema under `subject` unless it is already registered, and returns its ID.
    pub async fn register(&self, subject: &str, text: &str) -> Result<u32, SchemasError> {
        #[derive(Deserialize)]
        struct Registered {
            id: u32,
        }

        let request = Request {
            method: "POST".to_string(),
            path: format!("/subjects/{}/versions", utf8_percent_encode(subject, PATH_SEGMENT)),
            query: String::new(),
            body: serde_json::json!({ "schema": text }).to_string().into_bytes(),
        };

        let response = self.handle(request).await?;
        match response.status {
            200 => response.read::<Registered>().map(|registered| registered.id),
            409 | 422 => {
                Err(SchemasError::Refused { subject: subject.to_string(), reason: response.message() })
            }
            _ => Err(response.to_error()),
        }
    }

    /// Registers an encoder's schemas under Confluent's default subjects, `<topic>-key` and `<topic>-value`.
    /// Returns a copy of the encoder with the schema IDs set.
    pub async fn register_encoder(&self, topic: &str, template: &Encoder) -> Result<Encoder, SchemasError> {
        let mut encoder = template.clone();
        if let Some(text) = template.value_schema() {
            encoder.set_value_schema_id(self.register(&format!("{topic}-value"), text).await?);
        }
        if let Some(text) = template.key_schema() {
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

    /// Returns whether the registry itself says that a subject, version or schema does not exist. A proxy
    /// without a route to it also returns 404, as does a wrong URL.
    fn reports_absence(&self) -> bool {
        #[derive(Deserialize)]
        struct ErrorBody {
            error_code: u32,
        }

        self.read().is_ok_and(|body: ErrorBody| matches!(body.error_code, 40401..=40403))
    }

    fn to_error(&self) -> SchemasError {
        SchemasError::Status { status: self.status, reason: self.message() }
    }

    /// Returns the truncated error message, falling back to the raw body.
    fn message(&self) -> String {
        const CHARACTERS_MAX: usize = 500;
        #[derive(Deserialize)]
        struct ErrorBody {
            message: String,
        }

        let parsed = serde_json::from_slice(&self.body).map(|parsed: ErrorBody| parsed.message);
        let text = parsed.unwrap_or_else(|_| String::from_utf8_lossy(&self.body).into_owned());
        text.chars().take(CHARACTERS_MAX).collect()
    }
}
