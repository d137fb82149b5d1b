//! The `[[import]]` sections, which consume topics of an external Kafka cluster.

use crate::{
    export::{check_name, is_topic_name},
    validation::{InvalidSetting, invalid, require},
};
use serde::Deserialize;
use std::{collections::BTreeMap, fmt, str::FromStr};
use tollgate_schema::timestamp::{iso, parse_iso8601, parse_timestamp};

/// An import of one topic into one target.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImportConfig {
    /// Unique name under which the import's offsets are stored.
    pub name: String,
    /// Comma-separated Kafka brokers, each as `host:port`.
    pub brokers: String,
    pub topic: String,
    /// The keys of which exactly one is set. See [`ImportTarget`].
    pub policy: String,
    pub procedure: String,
    pub table: String,
    pub labels: String,
    pub list: String,
    pub format: ImportFormat,
    /// The position at which the first run starts.
    pub start: Position,
    /// The other imports that are applied in timestamp order with this one.
    pub after: Vec<String>,
    /// The consumer group to which offsets are reported. If empty, it derives from the name.
    pub group: String,
    /// Format options, named like the properties of a procedure topic.
    pub options: BTreeMap<String, String>,
    /// Additional librdkafka properties.
    pub properties: BTreeMap<String, String>,
    /// Shell command that prints a token for SASL/OAUTHBEARER.
    pub token_command: String,
}

/// The destination of an import's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportTarget<'a> {
    /// Each record is an event of this policy, which is named as `pack.policy`.
    Policy(&'a str),
    /// Each record has the arguments of a call to this procedure.
    Procedure(&'a str),
    /// Each record is a row of this table, or deletes one if it has no value.
    Table(&'a str),
    /// Each record labels an event of this policy.
    Labels(&'a str),
    /// Each record adds an entry to this list, or removes one if it has no value.
    List(&'a str),
}

impl ImportTarget<'_> {
    /// Returns whether records can become events, as opposed to data that events refer to.
    pub fn takes_events(self) -> bool {
        matches!(self, ImportTarget::Policy(_) | ImportTarget::Procedure(_))
    }
}

impl fmt::Display for ImportTarget<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportTarget::Policy(name) => write!(f, "policy {name}"),
            ImportTarget::Procedure(name) => write!(f, "procedure {name}"),
            ImportTarget::Table(name) => write!(f, "table {name}"),
            ImportTarget::Labels(name) => write!(f, "labels of {name}"),
            ImportTarget::List(name) => write!(f, "list {name}"),
        }
    }
}

/// The encoding of record values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImportFormat {
    #[default]
    Json,
    Csv,
    Avro,
    Protobuf,
}

/// A position that exists in every partition of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Position {
    #[default]
    Earliest,
    Latest,
    /// The first record with at least this timestamp, in microseconds since the Unix epoch.
    Time(i64),
}

/// The error for text that is not a [`Position`].
#[derive(Debug, thiserror::Error)]
#[error("expected earliest, latest or a time such as 2026-03-02T10:00:00Z, not {0:?}")]
pub struct InvalidPosition(String);

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Position, InvalidPosition> {
        match text {
            "earliest" => Ok(Position::Earliest),
            "latest" => Ok(Position::Latest),
            _ => {
                // Kafka reads negative timestamps as other positions.
                let time_us = parse_iso8601(text).or_else(|| parse_timestamp(text)).filter(|us| *us >= 0);
                time_us.map(Position::Time).ok_or_else(|| InvalidPosition(text.chars().take(64).collect()))
            }
        }
    }
}

impl TryFrom<String> for Position {
    type Error = InvalidPosition;

    fn try_from(text: String) -> Result<Position, InvalidPosition> {
        text.parse()
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Position::Earliest => f.write_str("earliest"),
            Position::Latest => f.write_str("latest"),
            Position::Time(time_us) => f.write_str(&iso(*time_us)),
        }
    }
}

/// The librdkafka properties that users cannot override, each with the reason shown in the error.
const RESERVED_PROPERTIES: [(&str, &str); 11] = [
    ("bootstrap.servers", "use `brokers` instead"),
    ("metadata.broker.list", "use `brokers` instead"),
    ("group.id", "use `group` instead"),
    ("auto.offset.reset", "use `start` instead; an import never skips records by itself"),
    ("enable.auto.commit", "offsets are stored with the effects of their records"),
    ("auto.commit.enable", "offsets are stored with the effects of their records"),
    ("enable.auto.offset.store", "offsets are stored with the effects of their records"),
    ("isolation.level", "the records of aborted transactions must not be applied"),
    ("enable.partition.eof", "the import must detect the end of each partition"),
    ("allow.auto.create.topics", "a misspelled topic must be reported"),
    ("opaque", "it is reserved for internal use"),
];

impl ImportConfig {
    /// Returns the destination of the records.
    ///
    /// # Panics
    ///
    /// Panics if the configuration has not been validated and has none.
    pub fn target(&self) -> ImportTarget<'_> {
        self.targets().next().expect("a validated import has a target")
    }

    fn targets(&self) -> impl Iterator<Item = ImportTarget<'_>> {
        let targets = [
            (&self.policy, ImportTarget::Policy(&self.policy)),
            (&self.procedure, ImportTarget::Procedure(&self.procedure)),
            (&self.table, ImportTarget::Table(&self.table)),
            (&self.labels, ImportTarget::Labels(&self.labels)),
            (&self.list, ImportTarget::List(&self.list)),
        ];
        targets.into_iter().filter(|(name, _)| !name.is_empty()).map(|(_, target)| target)
    }

    /// Returns the consumer group to which offsets are reported.
    pub fn group(&self) -> String {
        if self.group.is_empty() { format!("tollgate-{}", self.name) } else { self.group.clone() }
    }

    fn check(&self) -> Result<(), InvalidSetting> {
        let ImportConfig { name, topic, .. } = self;
        check_name("import", name)?;
        require!(
            ["import.brokers"],
            !self.brokers.trim().is_empty(),
            "import {name}: brokers is empty; list the Kafka brokers as host:port"
        );
        require!(
            ["import.topic"],
            is_topic_name(topic),
            "import {name}: topic must be the name of a Kafka topic, not {topic:?}"
        );
        require!(
            ["import.policy", "import.procedure", "import.table", "import.labels", "import.list"],
            self.targets().count() == 1,
            "import {name}: set exactly one of policy, procedure, table, labels and list"
        );

        for (key, policy) in [("policy", &self.policy), ("labels", &self.labels)] {
            require!(
                ["import.{key}"],
                policy.is_empty() || policy.contains('.'),
                "import {name}: {key} must name a policy as PACK.POLICY, not {policy:?}"
            );
        }

        match RESERVED_PROPERTIES.iter().find(|(property, _)| self.properties.contains_key(*property)) {
            Some((property, reason)) => Err(invalid!(
                ["import.properties"],
                "import {name}: cannot override property {property}: {reason}"
            )),
            None => Ok(()),
        }
    }
}

/// Validates each import and rejects duplicate names.
pub(crate) fn check(imports: &[ImportConfig]) -> Result<(), InvalidSetting> {
    for (index, import) in imports.iter().enumerate() {
        import.check()?;
        require!(
            ["import.name"],
            imports[..index].iter().all(|other| !other.name.eq_ignore_ascii_case(&import.name)),
            "import.name: duplicate import {}",
            import.name
        );
    }

    // These restrictions keep imports from deadlocking.
    for import in imports.iter().filter(|import| !import.after.is_empty()) {
        let is_other =
            |name: &String| *name != import.name && imports.iter().any(|other| other.name == *name);
        require!(
            ["import.after"],
            import.target().takes_events() && import.after.iter().all(is_other),
            "import {}: after applies to an import with a policy or procedure, and must name other imports",
            import.name
        );
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    const IMPORT: &str = "[[import]]\nname = 'i'\nbrokers = 'b:9092'\ntopic = 't'\npolicy = 'p.q'\n";

    #[test]
    fn minimal_import_uses_defaults() {
        let import = &Config::parse(IMPORT).unwrap().import[0];
        assert_eq!(import.target(), ImportTarget::Policy("p.q"));
        assert_eq!((import.start, import.format), (Position::Earliest, ImportFormat::Json));
        assert_eq!(import.group(), "tollgate-i");

        let config = Config::parse(&format!("{IMPORT}start = '1970-01-01T01:00:01+01:00'")).unwrap();
        assert_eq!(config.import[0].start, Position::Time(1_000_000));
    }

    #[test]
    fn validation_errors_name_the_key() {
        for (text, expected) in [
            (IMPORT.replace("'i'", "'a b'"), "import.name"),
            (IMPORT.replace("b:9092", " "), "import i: brokers"),
            (IMPORT.replace("'t'", "'^t.*'"), "import i: topic"),
            (IMPORT.replace("p.q", "p"), "PACK.POLICY"),
            (IMPORT.replace("p.q", ""), "exactly one of"),
            (format!("{IMPORT}list = 'l'"), "exactly one of"),
            (format!("{IMPORT}start = 'first'"), "expected earliest, latest or a time"),
            (format!("{IMPORT}properties = {{ 'auto.offset.reset' = 'latest' }}"), "use `start`"),
            (format!("{IMPORT}after = ['i']"), "must name other imports"),
            (format!("{IMPORT}{IMPORT}"), "duplicate import i"),
        ] {
            let error = Config::parse(&text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
