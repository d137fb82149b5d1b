//! The `[[export]]` sections, which select the streams and tables to export to Kafka or to a data lake.

use crate::{
    S3Config, StorageLocation, backup, units,
    validation::{InvalidSetting, invalid, require},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_schema::{
    catalog::{Catalog, JOURNAL_STREAM, TableDef, TableId, TableKind},
    suggest::did_you_mean,
};
use tollgate_sys::http_client::Url;

/// An export of streams to a Kafka cluster, or of streams and tables to Parquet files.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExportConfig {
    /// Unique name under which the export's offsets are stored.
    pub name: String,
    /// Comma-separated Kafka brokers, each as `host:port`.
    pub brokers: String,
    /// Destination of a Parquet export. Mutually exclusive with `brokers`.
    #[serde(deserialize_with = "backup::optional_location")]
    pub to: Option<StorageLocation>,
    pub streams: Vec<String>,
    /// Packs whose decisions, changes and erasures to export (Parquet only).
    pub packs: Vec<String>,
    /// Tables to export (Parquet only): event tables incrementally, and others in full at regular intervals.
    pub tables: Vec<String>,
    /// Delivery guarantee. `None` selects the default for the destination.
    pub mode: Option<ExportMode>,
    pub format: Option<ExportFormat>,
    /// Prefix for the topics of streams that are not listed in `topics`.
    pub topic_prefix: String,
    /// Topic names, keyed by stream name.
    pub topics: BTreeMap<String, String>,
    /// Maximum number of unexported rows per stream and partition. Beyond it, the oldest rows are trimmed and
    /// never exported. 0 means no limit.
    pub backlog_rows_max: u64,
    /// Whether a row that Kafka rejects becomes a dead letter, instead of blocking the export.
    pub skip_rejected_rows: bool,
    /// Whether to force an exactly-once export to resume from the locally stored offset. This is needed if
    /// Kafka has lost the export's state.
    pub reset: bool,
    /// Additional librdkafka properties.
    pub properties: BTreeMap<String, String>,
    /// Shell command that prints a token for SASL/OAUTHBEARER.
    pub token_command: String,
    /// Maximum time for which rows are batched before a Parquet file is written.
    #[serde(deserialize_with = "units::milliseconds")]
    pub every_ms: u64,
    /// Maximum in-memory size of the rows in one Parquet file.
    #[serde(deserialize_with = "units::bytes")]
    pub file_bytes: u64,
    /// Interval between full table exports.
    #[serde(deserialize_with = "units::milliseconds")]
    pub tables_every_ms: u64,
    pub s3: S3Config,
}

impl Default for ExportConfig {
    fn default() -> ExportConfig {
        ExportConfig {
            name: String::new(),
            brokers: String::new(),
            to: None,
            streams: Vec::new(),
            packs: Vec::new(),
            tables: Vec::new(),
            mode: None,
            format: None,
            topic_prefix: String::new(),
            topics: BTreeMap::new(),
            backlog_rows_max: 0,
            skip_rejected_rows: false,
            reset: false,
            properties: BTreeMap::new(),
            token_command: String::new(),
            every_ms: 60_000,
            file_bytes: 128 << 20,
            tables_every_ms: 86_400_000,
            s3: S3Config::default(),
        }
    }
}

/// The delivery guarantee of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExportMode {
    AtLeastOnce,
    ExactlyOnce,
}

impl ExportMode {
    pub fn name(self) -> &'static str {
        match self {
            ExportMode::AtLeastOnce => "at_least_once",
            ExportMode::ExactlyOnce => "exactly_once",
        }
    }
}

/// The encoding of exported messages or files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExportFormat {
    Csv,
    Json,
    /// Avro, with schemas registered under the names of the destination topics.
    Avro,
    Parquet,
}

const YEAR_MS: u64 = 365 * 86_400_000;
const NAME_BYTES_MAX: usize = 64;
/// Maximum length of a Kafka topic name.
const TOPIC_BYTES_MAX: usize = 249;

/// The librdkafka properties that users cannot override, each with the reason shown in the error.
const RESERVED_PROPERTIES: [(&str, &str); 25] = [
    ("bootstrap.servers", "use `brokers` instead"),
    ("metadata.broker.list", "use `brokers` instead"),
    ("enable.idempotence", "it is required to prevent duplicate or reordered rows"),
    ("enable.gapless.guarantee", "it is required to preserve row order after a failure"),
    ("acks", "all replicas must acknowledge so that a broker failure loses no rows"),
    ("request.required.acks", "all replicas must acknowledge so that a broker failure loses no rows"),
    ("message.timeout.ms", "delivery is retried indefinitely"),
    ("delivery.timeout.ms", "delivery is retried indefinitely"),
    ("message.send.max.retries", "delivery is retried indefinitely"),
    ("retries", "delivery is retried indefinitely"),
    ("max.in.flight", "a higher value could reorder rows"),
    ("max.in.flight.requests.per.connection", "a higher value could reorder rows"),
    ("delivery.report.only.error", "the export must track successful deliveries"),
    ("transactional.id", "it is derived from the cluster, export, stream and partition"),
    ("transaction.timeout.ms", "the export must know when a transaction expires"),
    ("isolation.level", "the export must not read aborted transactions"),
    ("group.id", "the export does not use a consumer group"),
    ("enable.auto.commit", "the export does not use a consumer group"),
    ("enable.auto.offset.store", "the export does not use a consumer group"),
    ("auto.offset.reset", "the export must read its stored state from the beginning"),
    ("auto.commit.interval.ms", "the export does not use a consumer group"),
    ("enable.partition.eof", "the export must detect the end of its stored state"),
    ("allow.auto.create.topics", "the export creates topics with the stream's partition count"),
    ("queuing.strategy", "row order must be preserved"),
    ("opaque", "it is reserved for internal use"),
];

impl ExportConfig {
    /// Returns whether this export writes Parquet files to a data lake.
    pub fn is_lake(&self) -> bool {
        self.to.is_some()
    }

    /// Returns the delivery guarantee. The default is exactly once for Parquet and at least once for Kafka.
    pub fn mode(&self) -> ExportMode {
        self.mode.unwrap_or(if self.is_lake() { ExportMode::ExactlyOnce } else { ExportMode::AtLeastOnce })
    }

    pub fn format(&self) -> ExportFormat {
        self.format.unwrap_or(if self.is_lake() { ExportFormat::Parquet } else { ExportFormat::Csv })
    }

    pub fn every_us(&self) -> i64 {
        self.every_ms as i64 * 1000
    }

    pub fn tables_every_us(&self) -> i64 {
        self.tables_every_ms as i64 * 1000
    }

    /// Validates the settings that do not depend on the schema.
    ///
    /// # Errors
    ///
    /// Returns an error that names the invalid key.
    pub fn check(&self) -> Result<(), InvalidSetting> {
        check_name("export", &self.name)?;
        if self.is_lake() { self.check_lake() } else { self.check_kafka() }
    }

    fn check_lake(&self) -> Result<(), InvalidSetting> {
        let name = &self.name;
        let kafka_only = [
            ("brokers", !self.brokers.is_empty()),
            ("topic_prefix", !self.topic_prefix.is_empty()),
            ("topics", !self.topics.is_empty()),
            ("skip_rejected_rows", self.skip_rejected_rows),
            ("reset", self.reset),
            ("properties", !self.properties.is_empty()),
            ("token_command", !self.token_command.is_empty()),
            ("format", self.format() != ExportFormat::Parquet),
            ("mode", self.mode() != ExportMode::ExactlyOnce),
        ];
        if let Some(&(key, _)) = kafka_only.iter().find(|(_, is_set)| *is_set) {
            let label = match key {
                "format" => "a format other than \"parquet\"",
                "mode" => "a mode other than \"exactly_once\"",
                _ => key,
            };
            return Err(invalid!(
                ["export.{key}", "export.to"],
                "export {name}: {label} applies only to Kafka exports, but `to` selects a Parquet export"
            ));
        }

        require!(
            ["export.packs", "export.streams", "export.tables"],
            !(self.packs.is_empty() && self.streams.is_empty() && self.tables.is_empty()),
            "export {name}: packs, streams and tables cannot all be empty"
        );

        for (key, ms) in [("every_ms", self.every_ms), ("tables_every_ms", self.tables_every_ms)] {
            require!(
                ["export.{key}"],
                (10..=YEAR_MS).contains(&ms),
                "export {name}: {key} must be between \"10ms\" and \"365d\""
            );
        }

        require!(
            ["export.file_bytes"],
            (1 << 10..=1 << 30).contains(&self.file_bytes),
            "export {name}: file_bytes must be between \"1KiB\" and \"1GiB\""
        );
        if !self.s3.endpoint.is_empty() {
            let endpoint = self.s3.endpoint.parse::<Url>();
            endpoint
                .map_err(|error| invalid!(["export.s3.endpoint"], "export {name}: s3.endpoint {error}"))?;
        }

        Ok(())
    }

    fn check_kafka(&self) -> Result<(), InvalidSetting> {
        let name = &self.name;
        let defaults = ExportConfig::default();
        require!(
            ["export.brokers", "export.to"],
            !self.brokers.trim().is_empty(),
            "export {name}: brokers is empty; list the Kafka brokers, or set `to` to a directory or \
             a bucket URL such as s3://BUCKET/PREFIX"
        );

        let parquet_only = [
            ("packs", !self.packs.is_empty()),
            ("tables", !self.tables.is_empty()),
            ("format", self.format() == ExportFormat::Parquet),
            ("every_ms", self.every_ms != defaults.every_ms),
            ("file_bytes", self.file_bytes != defaults.file_bytes),
            ("tables_every_ms", self.tables_every_ms != defaults.tables_every_ms),
            ("s3", self.s3 != defaults.s3),
        ];
        if let Some(&(key, _)) = parquet_only.iter().find(|(_, is_set)| *is_set) {
            let label = if key == "format" { "format = \"parquet\"" } else { key };
            return Err(invalid!(
                ["export.{key}", "export.to", "export.brokers"],
                "export {name}: {label} applies only to Parquet exports, which set `to` instead of `brokers`"
            ));
        }

        require!(
            ["export.streams"],
            !self.streams.is_empty(),
            "export {name}: streams must list at least one stream"
        );
        for property in self.properties.keys() {
            if let Some((_, reason)) = RESERVED_PROPERTIES.iter().find(|(reserved, _)| reserved == property) {
                return Err(invalid!(
                    ["export.properties"],
                    "export {name}: cannot override property {property}: {reason}"
                ));
            }
        }

        Ok(())
    }

    /// Resolves the exported streams and their topics, in configuration order.
    ///
    /// # Errors
    ///
    /// Fails if a stream is unknown or listed twice, or if a topic name is invalid or used twice.
    pub fn streams<'a>(&self, catalog: &'a Catalog) -> anyhow::Result<Vec<ExportedStream<'a>>> {
        let name = &self.name;
        let mut found: Vec<ExportedStream<'a>> = Vec::new();
        for stream in &self.streams {
            let id = catalog.find(stream).filter(|&id| catalog.table(id).is_stream());
            let id = id.filter(|&id| catalog.table(id).name != JOURNAL_STREAM);
            let Some(id) = id else {
                let hint = did_you_mean(stream, catalog.streams().map(|def| def.name.as_str()));
                anyhow::bail!("export {name}: streams: unknown stream {stream}{hint}")
            };
            anyhow::ensure!(
                found.iter().all(|other| other.id != id),
                "export {name}: streams: {stream} is listed twice"
            );

            let def = catalog.table(id);
            found.push(ExportedStream { id, def, topic: self.topic_of(def) });
        }

        if self.is_lake() {
            return Ok(found);
        }

        for key in self.topics.keys() {
            let is_exported = found.iter().any(|stream| stream.def.name.eq_ignore_ascii_case(key));
            anyhow::ensure!(is_exported, "export {name}: topics: {key} is not listed in streams");
        }

        for (index, stream) in found.iter().enumerate() {
            let topic = &stream.topic;
            anyhow::ensure!(
                is_topic_name(topic),
                "export {name}: invalid topic name {topic:?} for stream {}; use 1 to {TOPIC_BYTES_MAX} \
                 letters, digits, '.', '_' and '-'",
                stream.def.name
            );
            anyhow::ensure!(
                found[..index].iter().all(|other| other.topic != *topic),
                "export {name}: topics: two streams would be written to {topic}"
            );
        }

        Ok(found)
    }

    /// Resolves the exported tables, in configuration order.
    ///
    /// # Errors
    ///
    /// Fails if a table is unknown or listed twice.
    pub fn tables(&self, catalog: &Catalog) -> anyhow::Result<Vec<TableId>> {
        let is_table = |def: &TableDef| matches!(def.kind, TableKind::Table(_)) && !def.is_internal();
        let name = &self.name;
        let mut found = Vec::new();
        for table in &self.tables {
            let Some(id) = catalog.find(table).filter(|&id| is_table(catalog.table(id))) else {
                let tables = catalog.tables.iter().filter(|def| is_table(def));
                let hint = did_you_mean(table, tables.map(|def| def.name.as_str()));
                anyhow::bail!(
                    "export {name}: tables: unknown table {table} (views and streams are not allowed \
                     here){hint}"
                )
            };

            anyhow::ensure!(!found.contains(&id), "export {name}: tables: {table} is listed twice");
            found.push(id);
        }

        Ok(found)
    }

    /// Returns the destination of a stream or table: a Kafka topic or a directory in the data lake.
    pub fn topic_of(&self, def: &TableDef) -> String {
        if let Some(location) = &self.to {
            if def.name == JOURNAL_STREAM {
                return location.to_string();
            }
            return format!("{}/{}", location.to_string().trim_end_matches('/'), def.name.to_lowercase());
        }

        let named = self.topics.iter().find(|(stream, _)| stream.eq_ignore_ascii_case(&def.name));
        if let Some((_, topic)) = named {
            return topic.clone();
        }

        let declared = match &def.kind {
            TableKind::Stream { topic, .. } => topic.as_deref(),
            _ => None,
        };
        format!("{}{}", self.topic_prefix, declared.unwrap_or(&def.name))
    }
}

/// Validates the `name` key of a `section`, under which offsets are stored.
pub(crate) fn check_name(section: &str, name: &str) -> Result<(), InvalidSetting> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
    require!(
        ["{section}.name"],
        (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed),
        "{section}.name must consist of 1 to {NAME_BYTES_MAX} letters, digits, '_' and '-', not {name:?}"
    );
    Ok(())
}

/// Returns whether Kafka accepts a topic name.
pub(crate) fn is_topic_name(name: &str) -> bool {
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-');
    (1..=TOPIC_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) && name != "." && name != ".."
}

/// Validates each export and rejects duplicate names and conflicting destinations.
pub(crate) fn check(exports: &[ExportConfig]) -> Result<(), InvalidSetting> {
    for (index, export) in exports.iter().enumerate() {
        export.check()?;
        require!(
            ["export.name"],
            exports[..index].iter().all(|other| other.name != export.name),
            "export.name: duplicate export {}",
            export.name
        );

        for other in exports[..index].iter().filter(|other| other.is_lake() && other.to == export.to) {
            let names = |export: &ExportConfig| -> Vec<String> {
                let tables = export.streams.iter().chain(&export.tables).map(|name| name.to_uppercase());
                tables.chain(export.packs.iter().map(|pack| format!("pack {pack}"))).collect()
            };
            if let Some(name) = names(export).iter().find(|name| names(other).contains(name)) {
                return Err(invalid!(
                    ["export.to"],
                    "export {}: to: export {} already writes {name} to this location",
                    export.name,
                    other.name
                ));
            }
        }
    }

    Ok(())
}

/// An exported stream and its destination.
#[derive(Clone, Debug)]
pub struct ExportedStream<'a> {
    pub id: TableId,
    pub def: &'a TableDef,
    pub topic: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use tollgate_schema::ddl;

    const EXPORT: &str = "[[export]]\nname = \"e\"\nbrokers = \"b:9092\"\nstreams = [\"s\"]\n";

    fn error(text: &str) -> String {
        Config::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn minimal_export_uses_defaults() {
        let config = Config::parse(EXPORT).unwrap();
        let export = &config.export[0];
        assert_eq!((export.mode(), export.format()), (ExportMode::AtLeastOnce, ExportFormat::Csv));
        assert_eq!((export.backlog_rows_max, export.reset), (0, false));
    }

    #[test]
    fn validation_errors_name_the_key() {
        assert!(error(&EXPORT.replace("\"e\"", "\"a b\"")).contains("export.name"));
        assert!(error(&EXPORT.replace("b:9092", " ")).contains("export e: brokers"));
        assert!(error(&EXPORT.replace("\"s\"", "")).contains("export e: streams"));
        assert!(error(&format!("{EXPORT}mode = \"twice\"")).contains("at_least_once"));
        assert!(error(&format!("{EXPORT}brokrs = \"\"")).contains("brokrs"));
        assert!(error(&format!("{EXPORT}{EXPORT}")).contains("duplicate export e"));

        for (reserved, _) in RESERVED_PROPERTIES {
            let text = format!("{EXPORT}[export.properties]\n\"{reserved}\" = \"1\"");
            assert!(error(&text).contains(&format!("cannot override property {reserved}: ")), "{reserved}");
        }

        assert!(Config::parse(&format!("{EXPORT}[export.properties]\n\"linger.ms\" = \"50\"")).is_ok());
    }

    #[test]
    fn kafka_and_parquet_keys_are_mutually_exclusive() {
        let lake = "[[export]]\nname = \"l\"\nto = \"s3://b/p\"\ntables = [\"u\"]\n";
        assert!(Config::parse(&format!("{lake}format = \"parquet\"\nevery_ms = \"5m\"")).is_ok());

        for key in ["brokers = \"b\"", "format = \"csv\"", "mode = \"at_least_once\"", "topic_prefix = \"x\""]
        {
            assert!(error(&format!("{lake}{key}")).contains("applies only to Kafka"), "{key}");
        }

        for key in ["tables = [\"u\"]", "format = \"parquet\"", "every_ms = 50", "s3.region = \"x\""] {
            assert!(error(&format!("{EXPORT}{key}")).contains("applies only to Parquet"), "{key}");
        }

        assert!(error(&format!("{lake}tables_every_ms = 0")).contains("export l: tables_every_ms"));
        assert!(error(&format!("{lake}{}", lake.replace("\"l\"", "\"m\""))).contains("l already writes U"));

        let catalog = ddl::parse("CREATE STREAM u (a INTEGER);").unwrap();
        let error = Config::parse(lake).unwrap().export[0].tables(&catalog).unwrap_err().to_string();
        assert!(error.contains("unknown table u"), "{error}");
    }

    #[test]
    fn resolves_streams_and_topics() {
        let ddl = "CREATE STREAM s (a INTEGER); CREATE STREAM t (a INTEGER); CREATE TABLE u (a INTEGER);";
        let catalog = ddl::parse(ddl).unwrap();
        let topics = |more: &str, streams: &str| {
            let text = format!("{}{more}", EXPORT.replace("\"s\"", streams));
            let config = Config::parse(&text).unwrap();
            let found = config.export[0].streams(&catalog);
            found
                .map(|found| found.into_iter().map(|stream| stream.topic).collect::<Vec<_>>())
                .map_err(|error| error.to_string())
        };

        assert_eq!(topics("topic_prefix = \"x.\"", "\"s\", \"T\"").unwrap(), ["x.S", "x.T"]);
        assert_eq!(topics("topics = { S = \"one\" }", "\"s\", \"T\"").unwrap(), ["one", "T"]);
        assert!(topics("", "\"u\"").unwrap_err().contains("unknown stream u"));
        assert!(topics("", "\"s\", \"S\"").unwrap_err().contains("twice"));
        assert!(topics("topics = { T = \"one\" }", "\"s\"").unwrap_err().contains("topics: T"));
        assert!(topics("topics = { S = \"a/b\" }", "\"s\"").unwrap_err().contains("\"a/b\""));
        assert!(topics("topics = { S = \"T\" }", "\"s\", \"t\"").unwrap_err().contains("written to T"));
        assert!(topics("", "\"tollgate_exports\"").is_err());
    }
}
