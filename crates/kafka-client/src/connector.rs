//! Validates the librdkafka properties of an import or export, and creates its clients.

use crate::{
    Client, ClientError, Consumer, Events, Producer,
    tokens::{Login, Tokens},
};
use anyhow::{Result, anyhow, ensure};
use rdkafka::{ClientConfig, config::FromClientConfigAndContext, error::KafkaError};
use std::{collections::BTreeMap, sync::Arc};

/// The properties of every client, unless the user sets them.
const DEFAULTS: [(&str, &str); 1] = [
    // librdkafka starts over without backoff when all brokers have failed, so a wrong password would lock the
    // account at once. Stalled clients are replaced instead. See `STALL_TIMEOUT`.
    ("metadata.recovery.strategy", "none"),
];

/// The settings and the login that the clients of one import or export share.
#[derive(Clone)]
pub struct Connector {
    config: ClientConfig,
    tokens: Option<Arc<Tokens>>,
}

impl Connector {
    /// Validates the settings. It does not contact anything.
    ///
    /// # Errors
    ///
    /// Returns an error that starts with `owner` and names the invalid property.
    pub fn new(
        owner: &str,
        brokers: &str,
        properties: &BTreeMap<String, String>,
        token_command: &str,
    ) -> Result<Connector> {
        let invalid = |error: anyhow::Error| anyhow!("{owner}: {error}");
        check_features(properties).map_err(invalid)?;

        let mut properties = properties.clone();
        let tokens = Tokens::configure(&mut properties, token_command).map_err(invalid)?;

        let mut config = ClientConfig::new();
        config.extend(DEFAULTS.map(|(property, value)| (property.to_string(), value.to_string())));
        config.extend(properties);
        config.set("bootstrap.servers", brokers).set("allow.auto.create.topics", "false");

        config.create_native_config().map_err(|error| match error {
            KafkaError::ClientConfig(_, reason, property, _) => {
                anyhow!("{owner}: properties: {property}: {reason}")
            }
            other => anyhow!("{owner}: properties: {other}"),
        })?;
        Ok(Connector { config, tokens: tokens.map(Arc::new) })
    }

    /// Returns a connector with further properties, as far as this one lacks them.
    pub fn with_defaults(&self, defaults: &[(&str, &str)]) -> Connector {
        let mut connector = self.clone();
        for (property, value) in defaults.iter().filter(|(property, _)| self.config.get(property).is_none()) {
            connector.config.set(*property, *value);
        }
        connector
    }

    /// Creates a producer with further properties.
    ///
    /// # Errors
    ///
    /// Fails if the properties contradict each other, or if there is no token to log in with.
    pub fn producer(&self, properties: &[(&str, &str)]) -> Result<Producer, ClientError> {
        self.client(properties)
    }

    /// Creates a consumer with further properties.
    ///
    /// # Errors
    ///
    /// See [`Connector::producer`].
    pub fn consumer(&self, properties: &[(&str, &str)]) -> Result<Consumer, ClientError> {
        self.client(properties)
    }

    fn client<C>(&self, properties: &[(&str, &str)]) -> Result<C, ClientError>
    where
        C: Client + FromClientConfigAndContext<Events>,
    {
        let mut config = self.config.clone();
        for (property, value) in properties {
            config.set(*property, *value);
        }

        let login = self.tokens.as_ref().map(Login::start).transpose().map_err(ClientError::Token)?;
        let client =
            C::from_config_and_context(&config, Events::new(login)).map_err(ClientError::Creation)?;
        client.handle_events();
        Ok(client)
    }
}

/// Returns whether librdkafka was built with OpenSSL, which it needs for TLS, SCRAM and OAUTHBEARER.
fn has_openssl() -> bool {
    let features =
        ClientConfig::new().create_native_config().and_then(|config| config.get("builtin.features"));
    features.is_ok_and(|features| features.split(',').any(|feature| feature == "ssl"))
}

/// Rejects properties that require a Cargo feature that this build lacks.
fn check_features(properties: &BTreeMap<String, String>) -> Result<()> {
    for (property, value) in properties {
        let value = value.to_ascii_uppercase();
        let needs_openssl = match property.as_str() {
            "security.protocol" => value.ends_with("SSL"),
            "sasl.mechanism" | "sasl.mechanisms" => value.starts_with("SCRAM") || value == "OAUTHBEARER",
            other => other.split('.').any(|part| part == "ssl" || part == "oauthbearer"),
        };

        ensure!(
            !needs_openssl || has_openssl(),
            "properties: {property}: the Kafka client in this build does not support TLS, SCRAM or \
             OAUTHBEARER; rebuild with `--features kafka-tls` or install a release package"
        );
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rdkafka::producer::{BaseRecord, Producer as _, PurgeConfig};

    fn connector(properties: &[(&str, &str)]) -> Result<Connector, String> {
        let properties = properties.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        Connector::new("export e", "", &properties.collect(), "").map_err(|error| error.to_string())
    }

    #[test]
    fn properties_are_validated_by_librdkafka() {
        let error_of = |properties: &[(&str, &str)]| connector(properties).err();
        assert_eq!(error_of(&[("linger.ms", "50"), ("compression.type", "zstd")]), None);
        assert_eq!(error_of(&[("security.protocol", "sasl_plaintext"), ("sasl.mechanism", "PLAIN")]), None);

        for property in [
            ("security.protocol", "sasl_ssl"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("ssl.ca.location", "ca.pem"),
        ] {
            match error_of(&[property]) {
                None => assert!(has_openssl(), "{property:?}"),
                Some(error) => assert!(!has_openssl() && error.contains("--features kafka-tls"), "{error}"),
            }
        }

        let error = error_of(&[("linger.msec", "50")]).unwrap();
        assert!(error.starts_with("export e: properties: linger.msec: "), "{error}");

        let error = error_of(&[("linger.ms", "long")]).unwrap();
        assert!(error.contains("linger.ms"), "{error}");
    }

    #[test]
    fn all_pending_reports_are_collected() {
        // The reports of each topic are a separate event.
        let producer = connector(&[]).unwrap().producer(&[]).unwrap();
        for tag in 0..20 {
            let topic = tag.to_string();
            producer.send(BaseRecord::<(), _, usize>::with_opaque_to(&topic, tag).payload("row")).unwrap();
        }
        producer.purge(PurgeConfig::default().queue());

        producer.handle_events();
        assert_eq!(producer.context().take_reports().len(), 20);
    }
}
