//! The `[kafka]` section, which configures the Kafka port and its topics.

use crate::{
    units,
    validation::{InvalidSetting, require},
};
use serde::{Deserialize, Deserializer, de};
use std::collections::BTreeMap;

/// Kafka port settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KafkaConfig {
    /// The `host:port` advertised to clients. If empty, the address that the client connected to is used.
    pub advertised: String,
    /// Whether an unknown topic is created as a plain topic when a client requests it.
    pub auto_create_topics: bool,
    /// Default partition count for new topics.
    pub topic_partitions: i32,
    /// Time that a new consumer group waits for more members before the first rebalance.
    #[serde(deserialize_with = "units::milliseconds")]
    pub group_initial_rebalance_delay_ms: u32,
    /// Retention of a consumer group's committed offsets after its last member leaves.
    pub offsets_retention_minutes: u32,
    /// Enabled SASL mechanisms. An empty list enables all that are safe on this port.
    pub sasl: Vec<Mechanism>,
    /// Whether to allow PLAIN, which sends passwords in cleartext, without TLS.
    pub plain_without_tls: bool,
    /// Topics in addition to those declared in the schema.
    pub topics: Vec<TopicConfig>,
}

/// A `[[kafka.topics]]` entry. The topic is a plain topic unless it is bound to a procedure or stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TopicConfig {
    pub name: String,
    /// Procedure to call for each produced record.
    pub procedure: Option<String>,
    /// Stream whose rows the topic exposes to consumers.
    pub stream: Option<String>,
    /// Partition count of a plain topic. Other topics use the database's partition count.
    pub partitions: Option<i32>,
    /// Topic properties as in DDL, such as `topic.format` and `on_error`.
    pub properties: BTreeMap<String, String>,
    /// Kafka settings of a plain topic, such as `retention.ms` and `cleanup.policy`.
    pub settings: BTreeMap<String, String>,
}

impl Default for KafkaConfig {
    fn default() -> KafkaConfig {
        KafkaConfig {
            advertised: String::new(),
            auto_create_topics: false,
            topic_partitions: 4,
            group_initial_rebalance_delay_ms: 0,
            offsets_retention_minutes: 7 * 24 * 60,
            sasl: Vec::new(),
            plain_without_tls: false,
            topics: Vec::new(),
        }
    }
}

/// A SASL authentication mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    pub const ALL: [Mechanism; 3] = [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512];

    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    /// Looks up a mechanism by its registered name. The match is case-sensitive, as in Kafka.
    pub fn from_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

impl<'de> Deserialize<'de> for Mechanism {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Mechanism, D::Error> {
        let name = String::deserialize(deserializer)?;
        Mechanism::from_name(&name).ok_or_else(|| {
            de::Error::custom(format_args!(
                "unknown mechanism {name:?}, expected one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512"
            ))
        })
    }
}

impl KafkaConfig {
    /// Returns the mechanisms to offer, given whether client connections are encrypted.
    pub fn mechanisms(&self, is_encrypted: bool) -> Vec<Mechanism> {
        let is_offered = |mechanism: &Mechanism| {
            if self.sasl.is_empty() {
                *mechanism != Mechanism::Plain || is_encrypted || self.plain_without_tls
            } else {
                self.sasl.contains(mechanism)
            }
        };

        Mechanism::ALL.into_iter().filter(is_offered).collect()
    }

    /// Returns the host and port of `advertised`, or `None` if it is empty or malformed.
    pub fn advertised_parts(&self) -> Option<(&str, u16)> {
        let (host, port) = self.advertised.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            return None;
        }
        Some((host, port.parse().ok()?))
    }
}

impl TopicConfig {
    /// Validates everything except names, which are checked once all topics are known.
    fn check(&self) -> Result<(), InvalidSetting> {
        let name = &self.name;
        let is_plain = self.procedure.is_none() && self.stream.is_none();
        require!(
            ["kafka.topics.procedure", "kafka.topics.stream"],
            self.procedure.is_none() || self.stream.is_none(),
            "kafka.topics: {name:?} cannot set both procedure and stream"
        );
        require!(
            ["kafka.topics.partitions"],
            is_plain || self.partitions.is_none(),
            "kafka.topics: {name:?} cannot set partitions because it uses the database's partition count"
        );
        require!(
            ["kafka.topics.settings", "kafka.topics.procedure", "kafka.topics.stream"],
            is_plain || self.settings.is_empty(),
            "kafka.topics: {name:?} cannot have settings because it is bound to a procedure or stream"
        );
        require!(
            ["kafka.topics.properties"],
            !is_plain || self.properties.is_empty(),
            "kafka.topics: {name:?} cannot have properties without a procedure or stream"
        );

        let is_in_range = self.partitions.is_none_or(|count| (1..=1000).contains(&count));
        require!(
            ["kafka.topics.partitions"],
            is_in_range,
            "kafka.topics: partitions of {name:?} must be from 1 to 1000"
        );
        Ok(())
    }
}

/// Validates `[kafka]`, given whether client connections are encrypted.
pub(crate) fn check(kafka: &KafkaConfig, is_encrypted: bool) -> Result<(), InvalidSetting> {
    require!(
        ["kafka.topic_partitions"],
        (1..=1000).contains(&kafka.topic_partitions),
        "kafka.topic_partitions must be from 1 to 1000"
    );
    require!(
        ["kafka.offsets_retention_minutes"],
        kafka.offsets_retention_minutes > 0,
        "kafka.offsets_retention_minutes must be at least 1"
    );
    require!(
        ["kafka.advertised"],
        kafka.advertised.is_empty() || kafka.advertised_parts().is_some(),
        "kafka.advertised must be host:port, such as \"gate-1:9092\", not {:?}",
        kafka.advertised
    );
    kafka.topics.iter().try_for_each(TopicConfig::check)?;

    for (index, name) in kafka.sasl.iter().enumerate() {
        require!(
            ["kafka.sasl"],
            !kafka.sasl[..index].contains(name),
            "kafka.sasl: {} is listed twice",
            name.name()
        );
    }

    require!(
        ["kafka.sasl", "kafka.plain_without_tls", "tls"],
        is_encrypted || kafka.plain_without_tls || !kafka.sasl.contains(&Mechanism::Plain),
        "kafka.sasl: PLAIN sends passwords unencrypted; set [tls] or kafka.plain_without_tls = true"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Mechanism::*;
    use crate::Config;

    #[test]
    fn plain_requires_tls_or_opt_in() {
        let offered = |text: &str| {
            let config = Config::parse(text).unwrap();
            config.kafka.mechanisms(config.is_encrypted())
        };

        assert_eq!(offered(""), [ScramSha256, ScramSha512]);
        assert_eq!(offered("[tls]\ncertificate = 'c'\nkey = 'k'"), [Plain, ScramSha256, ScramSha512]);
        assert_eq!(offered("[kafka]\nsasl = ['PLAIN']\nplain_without_tls = true"), [Plain]);
    }

    #[test]
    fn rejects_invalid_settings() {
        for (text, part) in [
            ("[kafka]\nsasl = ['PLAIN']", "plain_without_tls"),
            ("[kafka]\nsasl = ['SCRAM-SHA-1']", "unknown mechanism \"SCRAM-SHA-1\""),
            ("[kafka]\nsasl = ['SCRAM-SHA-256', 'SCRAM-SHA-256']", "SCRAM-SHA-256 is listed twice"),
            ("[[kafka.topics]]\nname = 't'\nprocedure = 'P'\nstream = 'S'", "\"t\" cannot set both"),
            ("[[kafka.topics]]\nname = 't'\npartitions = 0", "partitions of \"t\""),
            ("[kafka]\noffsets_retention_minutes = 0", "at least 1"),
            ("[[kafka.topics]]\nname = 't'\nstream = 'S'\npartitions = 2", "cannot set partitions"),
            ("[kafka]\nsasll = []", "line 2: unknown field `sasll`"),
        ] {
            let error = Config::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}\n{error}");
        }
    }
}
