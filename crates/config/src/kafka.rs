//! The part of the configuration about Kafka's clients: `[kafka]`.

use crate::{TlsConfig, units};
use serde::{Deserialize, Deserializer, de};
use std::collections::BTreeMap;

/// `[kafka]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KafkaConfig {
    /// `host:port` that clients are told; empty: the address by which they came.
    pub advertised: String,
    /// Topics that a client names and that are not there are made, as opaque ones.
    pub auto_create_topics: bool,
    /// Of a topic that is made without a number.
    pub topic_partitions: i32,
    /// How long a new group waits for more members.
    #[serde(deserialize_with = "units::milliseconds")]
    pub group_initial_rebalance_delay_ms: u32,
    /// How long what a group has read is kept after its last member left.
    pub offsets_retention_minutes: u32,
    /// Mechanisms that clients may choose from; empty: all that are safe on this port.
    pub sasl: Vec<Mechanism>,
    /// PLAIN sends passwords as they are; without TLS it is refused unless this is set.
    pub plain_without_tls: bool,
    /// Files of earlier versions have it; it is refused unless it is empty.
    pub tls: TlsConfig,
    /// Topics beside those that the schema declares.
    pub topics: Vec<TopicConfig>,
}

/// One of `[[kafka.topics]]`: a plain topic, unless it says what its records do or where they come from.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TopicConfig {
    pub name: String,
    /// The procedure that each record calls.
    pub procedure: Option<String>,
    /// The stream whose rows are read.
    pub stream: Option<String>,
    /// Of a plain topic; the others have those of the data.
    pub partitions: Option<i32>,
    /// As in the schema: `topic.format`, `on_error` and their like.
    pub properties: BTreeMap<String, String>,
    /// Kafka's, of a plain topic: `retention.ms`, `cleanup.policy` and their like.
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
            tls: TlsConfig::default(),
            topics: Vec::new(),
        }
    }
}

/// How a client proves who it is.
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

    /// By its registered name, in capitals: so Kafka's brokers compare it.
    pub fn of_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

impl<'de> Deserialize<'de> for Mechanism {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Mechanism, D::Error> {
        let name = String::deserialize(deserializer)?;
        Mechanism::of_name(&name).ok_or_else(|| {
            de::Error::custom(format_args!(
                "unknown mechanism {name:?}, expected one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512"
            ))
        })
    }
}

impl KafkaConfig {
    /// The mechanisms that clients may choose from. `is_encrypted`: their connections are.
    pub fn mechanisms(&self, is_encrypted: bool) -> Vec<Mechanism> {
        let is_offered = |mechanism: &Mechanism| match self.sasl.is_empty() {
            true => *mechanism != Mechanism::Plain || is_encrypted || self.plain_without_tls,
            false => self.sasl.contains(mechanism),
        };
        Mechanism::ALL.into_iter().filter(is_offered).collect()
    }

    /// Host and port of `advertised`.
    pub fn advertised_parts(&self) -> Option<(&str, u16)> {
        let (host, port) = self.advertised.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some((host, port.parse().ok()?)).filter(|(host, _)| !host.is_empty())
    }
}

impl TopicConfig {
    /// Names are checked where all topics are known.
    fn check(&self) -> anyhow::Result<()> {
        let (name, is_plain) = (&self.name, self.procedure.is_none() && self.stream.is_none());
        anyhow::ensure!(
            self.procedure.is_none() || self.stream.is_none(),
            "kafka.topics: {name:?} has a procedure and a stream"
        );
        anyhow::ensure!(
            is_plain || self.partitions.is_none(),
            "kafka.topics: {name:?} has as many partitions as the data"
        );
        anyhow::ensure!(
            is_plain || self.settings.is_empty(),
            "kafka.topics: settings are for plain topics, which {name:?} is not"
        );
        anyhow::ensure!(
            !is_plain || self.properties.is_empty(),
            "kafka.topics: {name:?} is a plain topic, which has no properties"
        );
        let is_possible = self.partitions.is_none_or(|count| (1..=1000).contains(&count));
        anyhow::ensure!(is_possible, "kafka.topics: partitions of {name:?} must be from 1 to 1000");
        Ok(())
    }
}

/// What serde cannot check. `is_encrypted`: clients' connections are.
pub(crate) fn check(kafka: &KafkaConfig, is_encrypted: bool) -> anyhow::Result<()> {
    anyhow::ensure!(
        !kafka.tls.is_on(),
        "[kafka.tls] is now [tls], and holds for all ports: rename it, and have the clients of the other ports speak TLS, too (docs/operations/upgrade.md)"
    );
    anyhow::ensure!(
        (1..=1000).contains(&kafka.topic_partitions),
        "kafka.topic_partitions must be from 1 to 1000"
    );
    anyhow::ensure!(
        kafka.offsets_retention_minutes > 0,
        "kafka.offsets_retention_minutes must be at least 1"
    );
    anyhow::ensure!(
        kafka.advertised.is_empty() || kafka.advertised_parts().is_some(),
        "kafka.advertised must be host:port, such as \"gate-1:9092\", not {:?}",
        kafka.advertised
    );
    kafka.topics.iter().try_for_each(TopicConfig::check)?;
    for (index, name) in kafka.sasl.iter().enumerate() {
        anyhow::ensure!(!kafka.sasl[..index].contains(name), "kafka.sasl: {} is there twice", name.name());
    }
    anyhow::ensure!(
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
    fn plain_is_offered_only_where_it_is_safe_or_wanted() {
        let offered = |text: &str| {
            let config = Config::parse(text).unwrap();
            config.kafka.mechanisms(config.is_encrypted())
        };
        assert_eq!(offered(""), [ScramSha256, ScramSha512]);
        assert_eq!(offered("[tls]\ncertificate = 'c'\nkey = 'k'"), [Plain, ScramSha256, ScramSha512]);
        assert_eq!(offered("[kafka]\nsasl = ['PLAIN']\nplain_without_tls = true"), [Plain]);
        // `tollgate init` of earlier versions wrote this.
        assert_eq!(offered("[kafka]\nsasl = []\n[kafka.tls]\ncertificate = ''"), offered(""));
    }

    #[test]
    fn every_refusal_says_why() {
        for (text, part) in [
            ("[kafka]\nsasl = ['PLAIN']", "plain_without_tls"),
            ("[kafka]\nsasl = ['SCRAM-SHA-1']", "unknown mechanism \"SCRAM-SHA-1\""),
            ("[kafka]\nsasl = ['SCRAM-SHA-256', 'SCRAM-SHA-256']", "SCRAM-SHA-256 is there twice"),
            ("[kafka.tls]\ncertificate = 'c'\nkey = 'k'", "[kafka.tls] is now [tls]"),
            ("[[kafka.topics]]\nname = 't'\nprocedure = 'P'\nstream = 'S'", "\"t\" has a procedure and"),
            ("[[kafka.topics]]\nname = 't'\npartitions = 0", "partitions of \"t\""),
            ("[kafka]\noffsets_retention_minutes = 0", "at least 1"),
            ("[[kafka.topics]]\nname = 't'\nstream = 'S'\npartitions = 2", "as the data"),
            ("[kafka]\nsasll = []", "line 2: unknown field `sasll`"),
        ] {
            let error = Config::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}\n{error}");
        }
    }
}
