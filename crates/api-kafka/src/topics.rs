//! The topic catalog: topics declared in the schema or configuration, their dead letter topics, and topics
//! created by clients.

use crate::settings::Settings;
use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
    time::Instant,
};
use tollgate_config::TopicConfig;
use tollgate_engine::high_watermarks::{HighWatermarks, StreamWatermarks, TopicWatermarks};
use tollgate_formats::{
    Decoder, Encoder, FormatError, Options, SchemaId, WriterSchema,
    topic_identity::{TopicId, dead_letters_of, declared_id, export_errors_of, number_of},
};
use tollgate_procedures::builtin::logs::LogRead;
use tollgate_protocol::kafka::messages::ErrorCode;
use tollgate_registry::{Registry, registry::ProcedureId};
use tollgate_rules::{OnError, Policy};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind, TopicDef, TopicSource},
    row::Layout,
    suggest::did_you_mean,
};
use tollgate_services::records::{self, DecoderError};
use tollgate_sys::clock;

/// The size of each partition of an import's dead letter topic: 16 MiB.
const IMPORT_ERRORS_BYTES_MAX: &str = "16777216";

/// All topics, indexed by name and ID.
pub(crate) struct Topics {
    known: RwLock<TopicIndex>,
    /// The high watermarks of their logs and streams.
    ends: Arc<HighWatermarks>,
}

#[derive(Default)]
struct TopicIndex {
    by_name: BTreeMap<String, Arc<Topic>>,
    by_id: FxHashMap<TopicId, Arc<Topic>>,
    /// The declarations of the topics defined by the schema and the configuration, by name.
    declared: BTreeMap<String, Declaration>,
}

/// A topic that the schema or the configuration declares.
struct DeclaredTopic {
    topic: Topic,
    declaration: Declaration,
}

/// A topic's definition and a fingerprint of its configuration and target. The topic is recreated if either
/// changes. `None` for a dead letter topic.
type Declaration = Option<(TopicDef, String)>;

/// A Kafka topic and its runtime state.
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    pub(crate) partitions: i32,
    pub(crate) content: Content,
    pub(crate) settings: RwLock<Settings>,
    /// The log end offset of each partition. It is set by `Topics::put`.
    pub(crate) log: Arc<TopicWatermarks>,
    /// The log end offset of each partition at its last compaction.
    compacted: Vec<AtomicI64>,
}

/// The source or destination of a topic's records.
pub(crate) enum Content {
    /// A stream, whose rows are written by procedures.
    Stream(Box<StreamTopic>),
    /// A procedure that is called for each record.
    Procedure(ProcedureTopic),
    /// A procedure that this server does not have. Records are rejected with this message. The topic and its
    /// dead letters are preserved for a server that has the procedure.
    MissingProcedure(String),
    /// A procedure whose record format this build lacks. Records are rejected with this message instead of
    /// becoming dead letters.
    MissingFormat(String),
    /// A log that stores record batches verbatim.
    Log {
        /// Whether a client created the topic. Clients can alter and delete only such topics.
        client_created: bool,
    },
}

/// A topic that serves the rows of a stream.
pub(crate) struct StreamTopic {
    pub(crate) table: TableId,
    /// The layout of the rows that the encoder accepts.
    pub(crate) layout: Layout,
    /// A process-wide unique number, which differs even for a later topic with the same name.
    pub(crate) serial: i64,
    /// The high watermarks of the stream's partitions.
    pub(crate) ends: Arc<StreamWatermarks>,
    /// The encoder with its schema IDs. It is unset until any schemas are registered.
    encoder: OnceLock<Encoder>,
    draft: Encoder,
    /// The earliest time of the next registration attempt. The lock is held during registration.
    pub(crate) register_not_before: tokio::sync::Mutex<Instant>,
}

/// A topic whose records become procedure calls.
pub(crate) struct ProcedureTopic {
    /// The procedure's policy at the time the topic was created.
    pub(crate) policy: Option<Arc<Policy>>,
    pub(crate) procedure: ProcedureId,
    decoder: RwLock<Arc<Decoder>>,
    pub(crate) on_error: OnError,
    /// The number of the dead letter topic.
    pub(crate) dead_letters: i64,
}

/// An invalid topic declaration.
#[derive(Debug, thiserror::Error)]
#[error("topic {topic}: {reason}")]
pub(crate) struct TopicError {
    topic: String,
    reason: String,
}

impl Topic {
    pub(crate) fn new(
        name: &str,
        id: TopicId,
        partitions: i32,
        content: Content,
        settings: Settings,
    ) -> Topic {
        Topic {
            name: name.to_string(),
            id,
            partitions,
            content,
            settings: RwLock::new(settings),
            log: Arc::default(),
            compacted: (0..partitions).map(|_| AtomicI64::new(0)).collect(),
        }
    }

    /// Returns the number that identifies the topic's logs in storage.
    pub(crate) fn number(&self) -> i64 {
        number_of(&self.id)
    }

    /// Builds a call that reads about `bytes` of batches, starting at `offset`.
    pub(crate) fn log_read(&self, part: i32, offset: i64, bytes: usize) -> LogRead {
        LogRead { topic: self.number(), part, offset, bytes: bytes as u64 }
    }

    /// Builds a call that reads only a partition's start and end offsets.
    pub(crate) fn log_bounds(&self, part: i32) -> LogRead {
        self.log_read(part, i64::MAX, 0)
    }

    /// Returns whether a partition has grown since its last compaction, and marks it as compacted.
    pub(crate) fn claim_compaction(&self, part: i32) -> bool {
        let end = self.log.end(part);
        self.compacted[part as usize].swap(end, Ordering::AcqRel) != end
    }

    pub(crate) fn has_partition(&self, part: i32) -> bool {
        (0..self.partitions).contains(&part)
    }

    /// Returns whether the server defines this topic, as opposed to a client.
    pub(crate) fn is_declared(&self) -> bool {
        !matches!(self.content, Content::Log { client_created: true })
    }
}

impl StreamTopic {
    fn new(table: TableId, layout: Layout, ends: Arc<StreamWatermarks>, draft: Encoder) -> StreamTopic {
        static NEXT_SERIAL: AtomicI64 = AtomicI64::new(0);

        let encoder = OnceLock::new();
        if !draft.has_schemas() {
            let _ = encoder.set(draft.clone());
        }

        let register_not_before = tokio::sync::Mutex::new(clock::now());
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);
        StreamTopic { table, layout, serial, ends, encoder, draft, register_not_before }
    }

    /// Returns the record encoder, or `None` if the schemas are not registered yet.
    pub(crate) fn encoder(&self) -> Option<&Encoder> {
        self.encoder.get()
    }

    /// Returns the encoder without schema IDs.
    pub(crate) fn draft(&self) -> &Encoder {
        &self.draft
    }

    /// Installs the encoder once its schemas are registered.
    pub(crate) fn set_encoder(&self, encoder: Encoder) {
        // Schema IDs are stable, so an encoder that is already set is equivalent.
        let _ = self.encoder.set(encoder);
    }
}

impl ProcedureTopic {
    /// Returns the current record decoder.
    pub(crate) fn decoder(&self) -> Arc<Decoder> {
        self.decoder.read().clone()
    }

    /// Caches a writer schema in the decoder, after emptying the cache if it is full.
    pub(crate) fn add_schema(&self, id: SchemaId, schema: WriterSchema) {
        let mut shared = self.decoder.write();
        let decoder = Arc::make_mut(&mut shared);
        decoder.evict_schemas(records::SCHEMA_BYTES_MAX);
        decoder.add_schema(id, schema);
    }
}

impl Topics {
    pub(crate) fn new(ends: Arc<HighWatermarks>) -> Topics {
        Topics { known: RwLock::default(), ends }
    }

    /// Synchronizes the declared topics with the schema and configuration. Unchanged topics keep their state.
    /// `partitions` is the number of data partitions.
    pub(crate) fn declare(
        &self,
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
    ) -> Result<(), TopicError> {
        // A topic in the stored schema may come from a server version with different procedures.
        let is_inherited = |def: &TopicDef| !registry.declared().topics.contains(def);
        let declared = self.declared(registry, configured, partitions, &is_inherited)?;
        let before = std::mem::take(&mut self.known.write().declared);
        for name in before.keys().filter(|name| declared.iter().all(|current| current.topic.name != **name)) {
            if let Some(topic) = self.named(name) {
                self.remove(&topic);
            }
        }

        for DeclaredTopic { topic, declaration } in declared {
            let name = topic.name.clone();
            if before.get(&name) != Some(&declaration) {
                if let Content::MissingProcedure(reason) | Content::MissingFormat(reason) = &topic.content {
                    tracing::warn!(topic = name, "{reason}");
                }
                self.put(topic);
            }
            self.known.write().declared.insert(name, declaration);
        }

        Ok(())
    }

    /// Validates the topic declarations without applying them.
    pub(crate) fn check(
        &self,
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
    ) -> Result<(), TopicError> {
        let is_already_declared = |def: &TopicDef| {
            let known = self.known.read();
            known
                .declared
                .get(&def.name)
                .is_some_and(|declaration| declaration.iter().any(|(known, _)| known == def))
        };

        for DeclaredTopic { topic, .. } in
            self.declared(registry, configured, partitions, &is_already_declared)?
        {
            if let Content::MissingFormat(reason) = &topic.content
                && !self
                    .named(&topic.name)
                    .is_some_and(|current| matches!(current.content, Content::MissingFormat(_)))
            {
                return Err(TopicError { topic: topic.name, reason: reason.clone() });
            }

            let has_procedure = self
                .named(&topic.name)
                .is_some_and(|current| matches!(current.content, Content::Procedure(_)));
            if has_procedure && matches!(topic.content, Content::MissingProcedure(_)) {
                let reason =
                    "cannot remove the procedure that this topic executes; drop the topic first".to_string();
                return Err(TopicError { topic: topic.name, reason });
            }
        }

        Ok(())
    }

    /// Builds the declared topics. `may_lack_procedure` selects the schema topics for which an unknown
    /// procedure is not an error.
    fn declared(
        &self,
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
        may_lack_procedure: &dyn Fn(&TopicDef) -> bool,
    ) -> Result<Vec<DeclaredTopic>, TopicError> {
        let mut all: Vec<DeclaredTopic> = Vec::new();
        let from_schema = registry.catalog().topics.iter().map(|def| (def.clone(), None));
        let from_config = configured.iter().map(|config| (def_of(config), Some(config)));
        let built_in = self.built_in(registry, configured).into_iter().map(|def| (def, None));

        for (def, config) in from_schema.chain(from_config).chain(built_in) {
            let failed = |reason: String| TopicError { topic: def.name.clone(), reason };
            check_name(&def.name).map_err(|(_, text)| failed(text))?;
            let id = declared_id(&def.name);
            let is_taken = |other: &Topic| conflicts(&other.name, &other.id, &def.name, &id);
            let client_created =
                self.known.read().by_name.values().any(|topic| !topic.is_declared() && is_taken(topic));
            if client_created || all.iter().any(|declared| is_taken(&declared.topic)) {
                return Err(failed("a topic with this name already exists".to_string()));
            }

            let missing = missing_procedure(registry, &def, may_lack_procedure(&def));
            let (content, count) = match missing {
                Some(reason) if config.is_none() => (Content::MissingProcedure(reason), partitions.into()),
                _ => self.content_of(registry, &def, partitions).map_err(failed)?,
            };
            let count = config.and_then(|config| config.partitions).unwrap_or(count);

            let takes_dead_letters = matches!(def.source, TopicSource::Procedure(_));
            let mut settings = Settings::from_declaration(&def);
            for (name, value) in config.into_iter().flat_map(|config| &config.settings) {
                settings.set(name, Some(value)).map_err(failed)?;
            }

            let target = match &content {
                Content::Stream(stream) => {
                    format!("{} {:?}", stream.table, registry.catalog().table(stream.table))
                }
                Content::Procedure(topic) => {
                    let procedure = &registry.get(topic.procedure).procedure;
                    let events = registry
                        .get(topic.procedure)
                        .policy
                        .as_ref()
                        .map(|policy| (&policy.trigger.kafka, &policy.event.parameters));
                    format!("{} {:?} {events:?}", topic.procedure, procedure.parameters)
                }
                Content::MissingProcedure(reason) | Content::MissingFormat(reason) => reason.clone(),
                Content::Log { .. } => String::new(),
            };

            let declaration = Some((def.clone(), format!("{config:?} {target}")));
            let topic = Topic::new(&def.name, id, count, content, settings);
            all.push(DeclaredTopic { topic, declaration });
            if takes_dead_letters {
                let name = dead_letters_of(&def.name);
                let id = declared_id(&name);
                let content = Content::Log { client_created: false };
                let topic = Topic::new(&name, id, i32::from(partitions), content, Settings::default());
                all.push(DeclaredTopic { topic, declaration: None });
            }
        }

        Ok(all)
    }

    /// Returns a JSON topic for each built-in stream that is in use, unless another topic has its name.
    fn built_in(&self, registry: &Registry, configured: &[TopicConfig]) -> Vec<TopicDef> {
        let catalog = registry.catalog();
        let known = self.known.read();
        let created = known.by_name.values().filter(|topic| !topic.is_declared()).map(|topic| &topic.name);
        let declared =
            catalog.topics.iter().map(|topic| &topic.name).chain(configured.iter().map(|topic| &topic.name));

        let mut streams = tollgate_rules::runtime::notifications::streams_in_use(registry.policies());
        for name in created.chain(declared) {
            streams.retain(|stream| !name.eq_ignore_ascii_case(stream));
        }

        let topics =
            streams.into_iter().filter(|stream| catalog.find(stream).is_some()).map(|stream| TopicDef {
                name: stream.to_string(),
                source: TopicSource::Stream(stream.to_string()),
                profile: None,
                allow: Vec::new(),
                properties: vec![("consumer.format".to_string(), "json".to_string())],
            });

        topics.collect()
    }

    /// Adds a dead letter topic for each exported stream, with one partition per data partition.
    pub(crate) fn add_export_errors<'a>(&self, streams: impl Iterator<Item = &'a str>, partitions: u16) {
        for name in streams.map(export_errors_of) {
            let id = declared_id(&name);
            let content = Content::Log { client_created: false };
            self.put(Topic::new(&name, id, i32::from(partitions), content, Settings::default()));
        }
    }

    /// Adds the dead letter topic of each import, unless a declared topic with the import's name has it.
    pub(crate) fn add_import_errors<'a>(&self, imports: impl Iterator<Item = &'a str>, partitions: u16) {
        for name in imports.map(dead_letters_of).filter(|name| self.named(name).is_none()) {
            // A wrong format would otherwise copy the whole source topic into memory.
            let mut settings = Settings::default();
            settings.set("retention.bytes", Some(IMPORT_ERRORS_BYTES_MAX)).expect("a valid setting");

            let content = Content::Log { client_created: false };
            self.put(Topic::new(&name, declared_id(&name), i32::from(partitions), content, settings));
        }
    }

    pub(crate) fn put(&self, mut topic: Topic) -> Arc<Topic> {
        topic.log = self.ends.logs.get_or_create(topic.number());
        let topic = Arc::new(topic);
        let mut known = self.known.write();
        known.by_id.insert(topic.id, topic.clone());
        known.by_name.insert(topic.name.clone(), topic.clone());
        topic
    }

    pub(crate) fn remove(&self, topic: &Topic) {
        let mut known = self.known.write();
        known.by_id.remove(&topic.id);
        known.by_name.remove(&topic.name);
    }

    pub(crate) fn named(&self, name: &str) -> Option<Arc<Topic>> {
        self.known.read().by_name.get(name).cloned()
    }

    pub(crate) fn with_id(&self, id: &TopicId) -> Option<Arc<Topic>> {
        self.known.read().by_id.get(id).cloned()
    }

    /// Returns all topics, sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<Topic>> {
        self.known.read().by_name.values().cloned().collect()
    }

    /// Returns whether an existing topic has the same name, ignoring case, or the same storage number.
    pub(crate) fn collides(&self, name: &str, id: &TopicId) -> bool {
        let known = self.known.read();
        known.by_name.values().any(|topic| conflicts(&topic.name, &topic.id, name, id))
    }
}

/// Returns the rejection message for a topic whose procedure is declared but unavailable. If `may_be_unknown`
/// is set, also returns a message when the procedure is not declared at all.
fn missing_procedure(registry: &Registry, def: &TopicDef, may_be_unknown: bool) -> Option<String> {
    let TopicSource::Procedure(name) = &def.source else { return None };
    let is_unknown = may_be_unknown && registry.find(name).is_none();
    let reason = registry
        .unavailable_reason(name)
        .or_else(|| is_unknown.then(|| format!("procedure {name} does not exist on this server")))?;
    Some(format!("topic {} cannot accept records: {reason}", def.name))
}

/// Returns whether two topics have the same name, ignoring case, or the same storage number.
fn conflicts(name: &str, id: &TopicId, other_name: &str, other_id: &TopicId) -> bool {
    name.eq_ignore_ascii_case(other_name) || number_of(id) == number_of(other_id)
}

/// Converts a configured topic to the equivalent schema definition.
fn def_of(config: &TopicConfig) -> TopicDef {
    let source = match (&config.procedure, &config.stream) {
        (Some(procedure), _) => TopicSource::Procedure(procedure.clone()),
        (None, Some(stream)) => TopicSource::Stream(stream.clone()),
        (None, None) => TopicSource::Opaque { partitioned: true },
    };

    TopicDef {
        name: config.name.clone(),
        source,
        profile: None,
        allow: Vec::new(),
        properties: config.properties.clone().into_iter().collect(),
    }
}

impl Topics {
    /// Returns the content and the partition count of a declared topic.
    fn content_of(
        &self,
        registry: &Registry,
        def: &TopicDef,
        partitions: u16,
    ) -> Result<(Content, i32), String> {
        let to_message = |error: FormatError| error.to_string();
        let all = i32::from(partitions);
        match &def.source {
            TopicSource::Opaque { partitioned } => {
                Ok((Content::Log { client_created: false }, if *partitioned { all } else { 1 }))
            }
            TopicSource::Stream(stream) => {
                let options = Options::parse(&def.properties).map_err(to_message)?;
                let topic = self.stream_topic(registry.catalog(), stream, &options)?;
                Ok((Content::Stream(Box::new(topic)), all))
            }
            TopicSource::Procedure(name) => {
                let options = Options::parse(&def.properties).map_err(to_message)?;
                let procedure = registry.find(name).ok_or_else(|| {
                    format!("procedure {name} does not exist{}", registry.did_you_mean(name))
                })?;
                let policy = registry.get(procedure).policy.as_ref();
                let decoder = match records::decoder(registry.get(procedure), &options) {
                    Err(DecoderError::Format(FormatError::Unavailable(reason))) => {
                        return Ok((Content::MissingFormat(reason), all));
                    }
                    decoder => decoder.map_err(|error| error.to_string())?,
                };

                let dead_letters = number_of(&declared_id(&dead_letters_of(&def.name)));
                let endpoint = policy.and_then(|policy| policy.trigger.kafka.as_ref());
                let topic_endpoint =
                    endpoint.filter(|endpoint| endpoint.topic.eq_ignore_ascii_case(&def.name));
                let on_error = topic_endpoint
                    .and_then(|endpoint| endpoint.on_error)
                    .unwrap_or(on_error(&def.properties)?);

                let decoder = RwLock::new(Arc::new(decoder));
                let topic =
                    ProcedureTopic { procedure, policy: policy.cloned(), decoder, on_error, dead_letters };
                Ok((Content::Procedure(topic), all))
            }
        }
    }

    fn stream_topic(
        &self,
        catalog: &Catalog,
        stream: &str,
        options: &Options,
    ) -> Result<StreamTopic, String> {
        let table = catalog.find(stream).ok_or_else(|| {
            let known = catalog.streams().map(|def| def.name.as_str());
            format!("stream {stream} does not exist{}", did_you_mean(stream, known))
        })?;
        let def = catalog.table(table);
        let TableKind::Stream { key, .. } = &def.kind else {
            return Err(format!("{stream} is not a stream"));
        };

        let encoder = Encoder::new(def, key, options).map_err(|error| error.to_string())?;
        Ok(StreamTopic::new(table, def.layout.clone(), self.ends.get_or_create(table), encoder))
    }
}

fn on_error(properties: &[(String, String)]) -> Result<OnError, String> {
    match properties.iter().find(|(name, _)| name.eq_ignore_ascii_case("on_error")) {
        Some((_, value)) => value.parse::<OnError>().map_err(|error| error.to_string()),
        None => Ok(OnError::DeadLetter),
    }
}

/// Maximum length of a topic name, as in Kafka.
const NAME_BYTES_MAX: usize = 249;

/// Checks that `name` is a valid topic name.
pub(crate) fn check_name(name: &str) -> Result<(), (ErrorCode, String)> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_legal = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(legal);
    if is_legal && name != "." && name != ".." {
        return Ok(());
    }

    let text = "a topic name must have 1 to 249 characters and contain only ASCII letters, digits, '.', '_' and \
         '-'";
    Err((ErrorCode::InvalidTopic, text.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metro_schema_declares_expected_topics() {
        let topics = declared_by(&tollgate_metro::registry(), &[], 4).expect("valid topics");
        let names: Vec<_> = topics.all().iter().map(|topic| topic.name.clone()).collect();
        assert_eq!(
            names,
            [
                "CARD_ALERT_EXPORT",
                "FRAUD",
                "RECHARGE",
                "RECHARGE.errors",
                "TRAINTOPIC",
                "TRAINTOPIC.errors",
                "TRIPS"
            ]
        );

        let fraud = topics.named("FRAUD").expect("it is declared");
        assert!(topics.with_id(&fraud.id).is_some() && fraud.is_declared() && fraud.partitions == 4);
        assert!(topics.named("fraud").is_none(), "lookups are case-sensitive");
        assert!(topics.collides("fraud", &[0; 16]), "collision checks ignore case");
    }

    fn declared_by(
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
    ) -> Result<Topics, TopicError> {
        let topics = Topics::new(Arc::new(HighWatermarks::new(partitions)));
        topics.declare(registry, configured, partitions)?;
        Ok(topics)
    }

    fn registry(ddl: &str) -> Registry {
        Registry::new().schema("test", ddl, []).expect("a schema")
    }

    fn declared(ddl: &str) -> Result<Topics, String> {
        declared_by(&registry(ddl), &[], 2).map_err(|error| error.to_string())
    }

    #[test]
    fn declared_topics_track_schema_changes() {
        let before = "CREATE STREAM s (a INTEGER); CREATE TOPIC USING STREAM s; CREATE STREAM t (a INTEGER);
            CREATE TOPIC USING STREAM t;";
        let topics = declared(before).expect("valid topics");
        let client_created =
            Topic::new("made", [7; 16], 1, Content::Log { client_created: true }, Settings::default());
        topics.put(client_created);

        let unchanged = topics.named("s").expect("it is declared");
        let after =
            registry("CREATE STREAM s (a INTEGER); CREATE TOPIC USING STREAM s; CREATE OPAQUE TOPIC u;");
        topics.declare(&after, &[], 2).expect("valid topics");

        let names: Vec<_> = topics.all().iter().map(|topic| topic.name.clone()).collect();
        assert_eq!(names, ["made", "s", "u"]);
        assert!(Arc::ptr_eq(&unchanged, &topics.named("s").expect("it is still declared")));

        let taken = registry("CREATE OPAQUE TOPIC made;");
        assert!(topics.check(&taken, &[], 2).is_err());
    }

    #[test]
    fn only_existing_topics_may_lack_their_procedure() {
        let bind = |ddl: &str| Registry::new().bind(registry(ddl).catalog().clone());
        let old = "CREATE TOPIC old EXECUTE PROCEDURE Gone;";
        let topics = declared_by(&bind(old), &[], 2).expect("the server starts");
        assert!(matches!(topics.named("old").unwrap().content, Content::MissingProcedure(_)));
        assert!(topics.named("old.errors").is_some());
        assert!(topics.check(&bind(&format!("{old} CREATE OPAQUE TOPIC new;")), &[], 2).is_ok());

        let typo = bind(&format!("{old} CREATE TOPIC new EXECUTE PROCEDURE Nobody;"));
        assert_eq!(topics.check(&typo, &[], 2).unwrap_err().topic, "new");
        assert!(topics.check(&bind("CREATE TOPIC old EXECUTE PROCEDURE Nobody;"), &[], 2).is_err());
    }

    #[test]
    fn topics_support_multi_partition_policies() {
        let schema = "CREATE TABLE e (k BIGINT NOT NULL, d BIGINT, at TIMESTAMP NOT NULL);
            PARTITION TABLE e ON COLUMN k; CREATE INDEX of_k ON e (k, at); CREATE INDEX of_d ON e (d, at);";
        let policy = "policy = 'p'\nevent = { table = 'e', time = 'at' }\nentities = { u = 'k', v = 'd' }
            otherwise = { action = 'PASS' }\nkafka = { topic = 'wide' }
            rule = [{ name = 'r', when = 'v.e.size() > 1', action = 'STOP' }]";
        let files =
            [("p.toml", policy), ("schema.sql", schema)].map(|(name, text)| (name.into(), text.into()));
        let pack = tollgate_schema::catalog::PackDef { name: "p".to_string(), files: files.to_vec() };
        let registry = Registry::new().pack(&pack).unwrap();
        let configured =
            [TopicConfig { name: "own".into(), procedure: Some("p".into()), ..Default::default() }];
        let topics = declared_by(&registry, &configured, 2).expect("the server starts");

        for name in ["wide", "own"] {
            assert!(matches!(topics.named(name).unwrap().content, Content::Procedure(_)));
        }

        assert!(declared("").unwrap().check(&registry, &[], 2).is_ok(), "the pack must be deployable");
    }

    #[test]
    fn configured_topics_are_validated_and_declared() {
        let plain = TopicConfig { name: "plain".to_string(), partitions: Some(7), ..Default::default() };
        let json = TopicConfig {
            name: "recharges.json".to_string(),
            procedure: Some("RechargeCard".to_string()),
            properties: [("topic.format".to_string(), "json".to_string())].into(),
            ..Default::default()
        };

        let declare = |configured: &[TopicConfig]| declared_by(&tollgate_metro::registry(), configured, 2);
        let topics = declare(&[plain.clone(), json]).expect("valid topics");
        assert_eq!(topics.named("plain").map(|topic| topic.partitions), Some(7));
        assert!(topics.named("recharges.json.errors").is_some_and(|topic| topic.is_declared()));

        let rejection = |config: TopicConfig| declare(&[config]).err().map(|error| error.to_string());
        let fraud = TopicConfig { name: "Fraud".to_string(), ..plain.clone() };
        assert_eq!(rejection(fraud).as_deref(), Some("topic Fraud: a topic with this name already exists"));

        let settings = [("colour".to_string(), "red".to_string())].into();
        let unknown_setting = TopicConfig { settings, ..plain };
        assert_eq!(
            rejection(unknown_setting).as_deref(),
            Some("topic plain: Unknown topic config name: colour")
        );
    }

    #[test]
    fn invalid_declaration_errors_name_the_topic() {
        let check = |ddl: &str, text: &str| assert_eq!(declared(ddl).err().as_deref(), Some(text));
        let table = "CREATE TABLE t (a INTEGER NOT NULL, PRIMARY KEY (a)); PARTITION TABLE t ON COLUMN a;";
        let topic = format!("{table} CREATE TOPIC x EXECUTE PROCEDURE t.insert");
        assert!(declared(&format!("{topic} PROPERTIES (on_error=skip);")).is_ok());

        check(
            &format!("{topic} PROPERTIES (on_error=panic);"),
            "topic x: invalid on_error value 'panic'; expected dlq, skip or reject",
        );
        assert!(declared(&format!("{topic} PROPERTIES (topic.format=avro);")).is_ok());

        check("CREATE TOPIC y EXECUTE PROCEDURE Nobody;", "topic y: procedure Nobody does not exist");
        check(
            &format!(
                "{table} CREATE PROCEDURE d DIRECTED AS DELETE FROM t; CREATE TOPIC z EXECUTE PROCEDURE d;"
            ),
            "topic z: procedure d is DIRECTED, so a topic cannot execute it",
        );

        let opaque = declared("CREATE OPAQUE TOPIC a; CREATE OPAQUE PARTITIONED TOPIC b;").unwrap();
        assert_eq!(opaque.all().iter().map(|topic| topic.partitions).collect::<Vec<_>>(), [1, 2]);
    }
}
