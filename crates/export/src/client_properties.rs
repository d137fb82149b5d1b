//! Validates the librdkafka properties of exports and imports.

use anyhow::{Result, anyhow, ensure};
use rdkafka::{ClientConfig, error::KafkaError};

/// Returns whether librdkafka was built with OpenSSL, which it needs for TLS, SCRAM and OAUTHBEARER.
pub(crate) fn has_openssl() -> bool {
    let features =
        ClientConfig::new().create_native_config().and_then(|config| config.get("builtin.features"));
    features.is_ok_and(|features| features.split(',').any(|feature| feature == "ssl"))
}

/// Rejects properties that require a Cargo feature that this build lacks. `owner` starts the message.
pub(crate) fn check_features(owner: &str, config: &ClientConfig) -> Result<()> {
    for (property, value) in config.config_map() {
        let value = value.to_ascii_uppercase();
        let needs_openssl = match property {
            "security.protocol" => value.ends_with("SSL"),
            "sasl.mechanism" | "sasl.mechanisms" => value.starts_with("SCRAM") || value == "OAUTHBEARER",
            other => other.split('.').any(|part| part == "ssl" || part == "oauthbearer"),
        };

        ensure!(
            !needs_openssl || has_openssl(),
            "{owner}: properties: {property}: the Kafka client in this build does not support TLS, SCRAM or \
             OAUTHBEARER; rebuild with `--features kafka-tls` or install a release package"
        );
    }

    Ok(())
}

/// Validates a client's configuration.
///
/// # Errors
///
/// Returns an error that starts with `owner` and names the invalid property.
pub fn check(owner: &str, config: &ClientConfig) -> Result<()> {
    check_features(owner, config)?;
    config.create_native_config().map(drop).map_err(|error| match error {
        KafkaError::ClientConfig(_, reason, property, _) => {
            anyhow!("{owner}: properties: {property}: {reason}")
        }
        other => anyhow!("{owner}: properties: {other}"),
    })
}
