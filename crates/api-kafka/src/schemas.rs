//! Schema registry integration for Avro and Protobuf topics.
//!
//! A stream's schemas are registered before its first row is served. A producer's schema is fetched when a
//! record first uses it. Subjects follow Confluent's topic name strategy.

use crate::{
    broker::KafkaBroker,
    produce::ProduceError,
    topics::{Content, ProcedureTopic, Topic},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tollgate_formats::{Decoder, SchemaId, WriterSchema};
use tollgate_protocol::kafka::messages::ErrorCode;
use tollgate_services::{records::SCHEMA_BYTES_MAX, schema_registry::SchemasError};
use tollgate_sys::{clock, offload};

/// Maximum number of unknown schemas per batch. Each needs a registry request.
const NEW_SCHEMAS_MAX: usize = 64;
/// The time for which a batch waits for an unresponsive registry. Waiting here also holds back the producer's
/// later batches, which preserves their order.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
const FETCH_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The delay after a failed registration, so that not every Fetch request contacts the registry.
const REGISTER_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Registers the schemas of all stream topics. Failures are retried when the topic is read.
pub(crate) async fn register_all(broker: &Arc<KafkaBroker>) {
    for topic in broker.topics.all() {
        ensure_registered(broker, &topic).await;
    }
}

/// Registers a topic's schemas if necessary, and returns whether its rows can be encoded.
pub(crate) async fn ensure_registered(broker: &Arc<KafkaBroker>, topic: &Topic) -> bool {
    let Content::Stream(stream) = &topic.content else { return true };
    if stream.encoder().is_some() {
        return true;
    }

    let mut not_before = stream.register_not_before.lock().await;
    if stream.encoder().is_some() || clock::now() < *not_before {
        return stream.encoder().is_some();
    }

    match broker.context.schemas.register_encoder(&topic.name, stream.draft()).await {
        Ok(encoder) => stream.set_encoder(encoder),
        Err(error) => {
            tracing::warn!(
                topic = topic.name,
                "topic is unreadable until its schemas are registered: {error}"
            );
            *not_before = clock::now() + REGISTER_RETRY_DELAY;
        }
    }

    stream.encoder().is_some()
}

/// Fetches schemas by ID and adds them to the batch's `decoder` and the topic's cache. IDs that are not in
/// the registry are skipped.
pub(crate) async fn fetch_missing(
    broker: &Arc<KafkaBroker>,
    procedure: &ProcedureTopic,
    decoder: &mut Decoder,
    ids: &BTreeSet<SchemaId>,
) -> Result<(), ProduceError> {
    if ids.len() > NEW_SCHEMAS_MAX {
        let text = format!("batch uses {} unknown schemas; the limit is {NEW_SCHEMAS_MAX}", ids.len());
        return Err(ProduceError::new(ErrorCode::InvalidRecord, text));
    }

    let deadline = clock::now() + FETCH_TIMEOUT;
    let mut bytes = 0;
    for &id in ids {
        let schema = loop {
            match broker.context.schemas.source(id).await {
                Ok(None) => break None,
                Ok(Some(source)) => {
                    bytes += source.bytes();
                    if bytes > SCHEMA_BYTES_MAX {
                        let text = format!(
                            "the batch's schemas and their references exceed {SCHEMA_BYTES_MAX} bytes; use \
                             fewer schemas per batch"
                        );
                        return Err(ProduceError::new(ErrorCode::InvalidRecord, text));
                    }
                    break Some(offload::run(async { decoder.prepare_schema(&source) }).await);
                }
                Err(SchemasError::Reference(reason)) => break Some(WriterSchema::invalid(reason)),
                Err(error @ SchemasError::Corrupt(_)) => {
                    return Err(ProduceError::new(ErrorCode::UnknownServerError, error.to_string()));
                }
                Err(error) if clock::now() >= deadline => {
                    return Err(ProduceError::new(ErrorCode::RequestTimedOut, error.to_string()));
                }
                Err(_) => tokio::time::sleep(FETCH_RETRY_DELAY).await,
            }
        };
        if let Some(schema) = schema {
            decoder.add_schema(id, schema.clone());
            procedure.add_schema(id, schema);
        }
    }

    Ok(())
}
