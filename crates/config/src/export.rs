//! `[[export]]` of the configuration: what leaves for which Kafka cluster or lake, and how. Never knows: how
//! it is done.

use crate::{S3Config, StorageLocation, backup, units};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_formats::Format;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind},
    suggest::did_you_mean,
};
use tollgate_sys::http_client::Url;

/// One export: streams that leave for one Kafka cluster, or streams and tables that leave as Parquet files.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExportConfig {
    /// Positions are kept under it.
    pub name: String,
    /// `host:port`, with commas between.
    pub brokers: String,
    /// The lake, in the place of brokers.
    #[serde(deserialize_with = "backup::place")]
    pub to: Option<StorageLocation>,
    pub streams: Vec<String>,
    /// The lake gets whole pictures of them.
    pub tables: Vec<String>,
    /// `None`: what [`ExportConfig::mode`] says.
    pub mode: Option<ExportMode>,
    pub format: Option<ExportFormat>,
    /// In front of the name of each topic that is not named in `topics`.
    pub topic_prefix: String,
    /// The topic of a stream, by the stream's name.
    pub topics: BTreeMap<String, String>,
    /// Rows that wait for this export, in each stream and partition. When there are more, the oldest are
    /// trimmed, and lost for the export.
    pub backlog_rows_max: u64,
    /// Exactly once: begin at the position kept here although the target's memory of it is gone, or the lake
    /// has files with the offsets to come.
    pub reset: bool,
    /// Of librdkafka.
    pub properties: BTreeMap<String, String>,
    /// A row waits so long for more rows to share its file.
    #[serde(deserialize_with = "units::milliseconds")]
    pub every_ms: u64,
    /// A file has rows that take so much in memory, at most.
    #[serde(deserialize_with = "units::bytes")]
    pub file_bytes: u64,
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
            tables: Vec::new(),
            mode: None,
            format: None,
            topic_prefix: String::new(),
            topics: BTreeMap::new(),
            // The rows are in memory until they have left: what 4 partitions then take is the operator's to
            // judge.
            backlog_rows_max: 10_000_000,
            reset: false,
            properties: BTreeMap::new(),
            every_ms: 60_000,
            file_bytes: 128 << 20,
            tables_every_ms: 86_400_000,
            s3: S3Config::default(),
        }
    }
}

/// What is promised.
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

/// What a message's value is, or a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExportFormat {
    Csv,
    Json,
    /// With schemas of the schema registry, under the names of the target's topics.
    Avro,
    Parquet,
}

impl ExportFormat {
    /// `None`: it is a format of files.
    pub fn of_messages(self) -> Option<Format> {
        match self {
            ExportFormat::Csv => Some(Format::Csv),
            ExportFormat::Json => Some(Format::Json),
            ExportFormat::Avro => Some(Format::Avro),
            ExportFormat::Parquet => None,
        }
    }
}

const YEAR_MS: u64 = 365 * 86_400_000;
const NAME_BYTES_MAX: usize = 64;
/// What Kafka lets a topic be called.
const TOPIC_BYTES_MAX: usize = 249;

/// Properties that the promise hangs on, or that are set from something else, and what does it.
const OURS: [(&str, &str); 25] = [
    ("bootstrap.servers", "`brokers` says it"),
    ("metadata.broker.list", "`brokers` says it"),
    ("enable.idempotence", "without it rows would be repeated or change places"),
    ("enable.gapless.guarantee", "without it rows would change places after a failure"),
    ("acks", "without all of them rows would be lost with a broker"),
    ("request.required.acks", "without all of them rows would be lost with a broker"),
    ("message.timeout.ms", "a row waits as long as it takes"),
    ("delivery.timeout.ms", "a row waits as long as it takes"),
    ("message.send.max.retries", "a row waits as long as it takes"),
    ("retries", "a row waits as long as it takes"),
    ("max.in.flight", "more would change the rows' places"),
    ("max.in.flight.requests.per.connection", "more would change the rows' places"),
    ("delivery.report.only.error", "what arrived has to be known"),
    ("transactional.id", "it is made of the cluster, the export, the stream and the partition"),
    ("transaction.timeout.ms", "the export has to know when a transaction has run out"),
    ("isolation.level", "what was aborted must not be read"),
    ("group.id", "nothing is read in a group"),
    ("enable.auto.commit", "nothing is read in a group"),
    ("enable.auto.offset.store", "nothing is read in a group"),
    ("auto.offset.reset", "what is remembered is read from its beginning"),
    ("auto.commit.interval.ms", "nothing is read in a group"),
    ("enable.partition.eof", "the end of what is remembered has to be known"),
    ("allow.auto.create.topics", "topics are made with as many partitions as the stream has"),
    ("queuing.strategy", "rows keep their order"),
    ("opaque", "it is the program's own"),
];

impl ExportConfig {
    pub fn is_lake(&self) -> bool {
        self.to.is_some()
    }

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

    /// What can be said without a schema; the error names the key.
    pub fn check(&self) -> anyhow::Result<()> {
        let name = &self.name;
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        anyhow::ensure!(
            (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(plain),
            "export.name must be of 1 to {NAME_BYTES_MAX} letters, digits, _ and -, not {name:?}"
        );
        anyhow::ensure!(self.backlog_rows_max > 0, "export {name}: backlog_rows_max must be at least 1");
        if self.is_lake() { self.check_lake() } else { self.check_kafka() }
    }

    fn check_lake(&self) -> anyhow::Result<()> {
        let name = &self.name;
        let of_kafka = [
            ("brokers", !self.brokers.is_empty()),
            ("topic_prefix", !self.topic_prefix.is_empty()),
            ("topics", !self.topics.is_empty()),
            ("properties", !self.properties.is_empty()),
            ("a format other than \"parquet\"", self.format() != ExportFormat::Parquet),
            ("a mode other than \"exactly_once\"", self.mode() != ExportMode::ExactlyOnce),
        ];
        if let Some((key, _)) = of_kafka.iter().find(|(_, is_given)| *is_given) {
            anyhow::bail!("export {name}: {key} is for Kafka; an export with `to` writes Parquet files");
        }
        anyhow::ensure!(
            !(self.streams.is_empty() && self.tables.is_empty()),
            "export {name}: streams or tables must name one"
        );
        for (key, ms) in [("every_ms", self.every_ms), ("tables_every_ms", self.tables_every_ms)] {
            anyhow::ensure!((10..=YEAR_MS).contains(&ms), "export {name}: {key} must be of 10 ms to a year");
        }
        anyhow::ensure!(
            (1 << 10..=1 << 30).contains(&self.file_bytes),
            "export {name}: file_bytes must be of \"1KiB\" to \"1GiB\""
        );
        if !self.s3.endpoint.is_empty() {
            let endpoint = self.s3.endpoint.parse::<Url>();
            endpoint.map_err(|error| anyhow::anyhow!("export {name}: s3.endpoint {error}"))?;
        }
        Ok(())
    }

    fn check_kafka(&self) -> anyhow::Result<()> {
        let (name, usual) = (&self.name, ExportConfig::default());
        anyhow::ensure!(
            !self.brokers.trim().is_empty(),
            "export {name}: brokers must name a broker, or `to` a directory or s3://BUCKET/PREFIX"
        );
        let of_lake = [
            ("tables", !self.tables.is_empty()),
            ("format = \"parquet\"", self.format() == ExportFormat::Parquet),
            ("every_ms", self.every_ms != usual.every_ms),
            ("file_bytes", self.file_bytes != usual.file_bytes),
            ("tables_every_ms", self.tables_every_ms != usual.tables_every_ms),
            ("s3", self.s3 != usual.s3),
        ];
        if let Some((key, _)) = of_lake.iter().find(|(_, is_given)| *is_given) {
            anyhow::bail!(
                "export {name}: {key} is for an export to files, with `to` in the place of brokers"
            );
        }
        anyhow::ensure!(!self.streams.is_empty(), "export {name}: streams must name a stream");
        for property in self.properties.keys() {
            if let Some((_, why)) = OURS.iter().find(|(ours, _)| ours == property) {
                anyhow::bail!("export {name}: properties must not have {property}: {why}");
            }
        }
        Ok(())
    }

    /// The streams with their topics, in the order of the configuration; the error names the key.
    pub fn streams<'a>(&self, catalog: &'a Catalog) -> anyhow::Result<Vec<ExportedStream<'a>>> {
        let name = &self.name;
        let mut found: Vec<ExportedStream<'a>> = Vec::new();
        for stream in &self.streams {
            let id = catalog.find(stream).filter(|&id| catalog.table(id).is_stream());
            let Some(id) = id else {
                let hint = did_you_mean(stream, catalog.streams().map(|def| def.name.as_str()));
                anyhow::bail!("export {name}: streams: there is no stream {stream}{hint}")
            };
            anyhow::ensure!(
                found.iter().all(|other| other.id != id),
                "export {name}: streams names {stream} twice"
            );
            let def = catalog.table(id);
            found.push(ExportedStream { id, def, topic: self.topic_of(def) });
        }
        if self.is_lake() {
            return Ok(found);
        }
        for key in self.topics.keys() {
            let is_exported = found.iter().any(|stream| stream.def.name.eq_ignore_ascii_case(key));
            anyhow::ensure!(is_exported, "export {name}: topics: {key} is not one of its streams");
        }
        for (number, stream) in found.iter().enumerate() {
            let topic = &stream.topic;
            let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
            anyhow::ensure!(
                (1..=TOPIC_BYTES_MAX).contains(&topic.len())
                    && topic.chars().all(plain)
                    && topic != "."
                    && topic != "..",
                "export {name}: {topic:?}, the topic of {}, must be of 1 to {TOPIC_BYTES_MAX} letters, digits, \
                 ., _ and -",
                stream.def.name
            );
            anyhow::ensure!(
                found[..number].iter().all(|other| other.topic != *topic),
                "export {name}: topics: two streams would be written to {topic}"
            );
        }
        Ok(found)
    }

    /// The tables, in the order of the configuration; the error names the key.
    pub fn tables(&self, catalog: &Catalog) -> anyhow::Result<Vec<TableId>> {
        let is_table = |def: &TableDef| matches!(def.kind, TableKind::Table(_)) && !def.is_internal();
        let (name, mut found) = (&self.name, Vec::new());
        for table in &self.tables {
            let Some(id) = catalog.find(table).filter(|&id| is_table(catalog.table(id))) else {
                let tables = catalog.tables.iter().filter(|def| is_table(def));
                let hint = did_you_mean(table, tables.map(|def| def.name.as_str()));
                anyhow::bail!(
                    "export {name}: tables: there is no table {table} (a view or stream is none){hint}"
                )
            };
            anyhow::ensure!(!found.contains(&id), "export {name}: tables names {table} twice");
            found.push(id);
        }
        Ok(found)
    }

    /// Where the rows go: a topic, or a folder of the lake.
    pub fn topic_of(&self, def: &TableDef) -> String {
        if let Some(place) = &self.to {
            return format!("{}/{}", place.to_string().trim_end_matches('/'), def.name.to_lowercase());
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

/// All exports of a configuration; the error names the key.
pub(crate) fn check(exports: &[ExportConfig]) -> anyhow::Result<()> {
    for (number, export) in exports.iter().enumerate() {
        export.check()?;
        anyhow::ensure!(
            exports[..number].iter().all(|other| other.name != export.name),
            "export.name: there are two of the name {}",
            export.name
        );
        for other in exports[..number].iter().filter(|other| other.is_lake() && other.to == export.to) {
            let names = |export: &ExportConfig| -> Vec<String> {
                export.streams.iter().chain(&export.tables).map(|name| name.to_uppercase()).collect()
            };
            if let Some(name) = names(export).iter().find(|name| names(other).contains(name)) {
                anyhow::bail!(
                    "export {}: to: export {} writes {name} there already",
                    export.name,
                    other.name
                );
            }
        }
    }
    Ok(())
}

/// A stream that leaves.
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
    fn little_has_to_be_said() {
        let config = Config::parse(EXPORT).unwrap();
        let export = &config.export[0];
        assert_eq!((export.mode(), export.format()), (ExportMode::AtLeastOnce, ExportFormat::Csv));
        assert_eq!((export.backlog_rows_max, export.reset), (10_000_000, false));
    }

    #[test]
    fn refusals_name_the_key() {
        assert!(error(&EXPORT.replace("\"e\"", "\"a b\"")).contains("export.name"));
        assert!(error(&EXPORT.replace("b:9092", " ")).contains("export e: brokers"));
        assert!(error(&EXPORT.replace("\"s\"", "")).contains("export e: streams"));
        assert!(error(&format!("{EXPORT}mode = \"twice\"")).contains("at_least_once"));
        assert!(error(&format!("{EXPORT}brokrs = \"\"")).contains("brokrs"));
        assert!(error(&format!("{EXPORT}backlog_rows_max = 0")).contains("backlog_rows_max"));
        assert!(error(&format!("{EXPORT}{EXPORT}")).contains("two of the name e"));
        for (ours, _) in OURS {
            let text = format!("{EXPORT}[export.properties]\n\"{ours}\" = \"1\"");
            assert!(error(&text).contains(&format!("properties must not have {ours}: ")), "{ours}");
        }
        assert!(Config::parse(&format!("{EXPORT}[export.properties]\n\"linger.ms\" = \"50\"")).is_ok());
    }

    #[test]
    fn kafka_and_the_lake_refuse_each_other_s_keys() {
        let lake = "[[export]]\nname = \"l\"\nto = \"s3://b/p\"\ntables = [\"u\"]\n";
        assert!(Config::parse(&format!("{lake}format = \"parquet\"\nevery_ms = \"5m\"")).is_ok());
        for key in ["brokers = \"b\"", "format = \"csv\"", "mode = \"at_least_once\"", "topic_prefix = \"x\""]
        {
            assert!(error(&format!("{lake}{key}")).contains("is for Kafka"), "{key}");
        }
        for key in ["tables = [\"u\"]", "format = \"parquet\"", "every_ms = 50", "s3.region = \"x\""] {
            assert!(error(&format!("{EXPORT}{key}")).contains("is for an export to files"), "{key}");
        }
        assert!(error(&format!("{lake}tables_every_ms = 0")).contains("export l: tables_every_ms"));
        assert!(error(&format!("{lake}{}", lake.replace("\"l\"", "\"m\""))).contains("l writes U there"));
        let catalog = ddl::parse("CREATE STREAM u (a INTEGER);").unwrap();
        let error = Config::parse(lake).unwrap().export[0].tables(&catalog).unwrap_err().to_string();
        assert!(error.contains("there is no table u"), "{error}");
    }

    #[test]
    fn streams_and_their_topics_are_looked_up() {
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
        assert!(topics("", "\"u\"").unwrap_err().contains("there is no stream u"));
        assert!(topics("", "\"s\", \"S\"").unwrap_err().contains("twice"));
        assert!(topics("topics = { T = \"one\" }", "\"s\"").unwrap_err().contains("topics: T"));
        assert!(topics("topics = { S = \"a/b\" }", "\"s\"").unwrap_err().contains("\"a/b\""));
        assert!(topics("topics = { S = \"T\" }", "\"s\", \"t\"").unwrap_err().contains("written to T"));
        assert!(topics("", "\"tollgate_exports\"").is_err());
    }
}
