//! The topics there are: those that the DDL declares, the dead letters of those that run procedures, and
//! those that were made while the server ran.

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
use tollgate_engine::high_watermarks::{HighWatermarks, LogEnds, StreamEnds};
use tollgate_formats::{
    Decoder, Encoder, FormatError, Options,
    topic_identity::{TopicId, dead_letters_of, declared_id, export_errors_of, number_of},
};
use tollgate_procedures::{Kind, builtin::logs::LogRead};
use tollgate_protocol::kafka::messages::ErrorCode;
use tollgate_registry::{Registry, registry::ProcedureId};
use tollgate_rules::{OnError, Policy};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind, TopicDef, TopicSource},
    suggest::did_you_mean,
};
use tollgate_sys::clock;

/// The topics that are known, by name and by id.
pub(crate) struct Topics {
    known: RwLock<TopicIndex>,
    /// Where their logs and streams end.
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
    made_of: Declaration,
}

/// All that a topic is made of: its statement, and as text its configuration and what it works on. Another
/// one makes another topic. `None`: it takes the dead letters of another.
type Declaration = Option<(TopicDef, String)>;

/// A topic.
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    pub(crate) partitions: i32,
    pub(crate) content: Content,
    pub(crate) settings: RwLock<Settings>,
    /// Where each partition's log ends; known once the topic is among the others.
    pub(crate) log: Arc<LogEnds>,
    /// How far each partition's log was when it was compacted last.
    compacted: Vec<AtomicI64>,
}

/// What a topic is made of.
pub(crate) enum Content {
    /// Rows that procedures write.
    Stream(Box<StreamTopic>),
    /// Records become calls.
    Procedure(ProcedureTopic),
    /// Records are refused, for this server lacks the procedure: the text says so. The topic keeps its name
    /// and its dead letters for a server that has it.
    MissingProcedure(String),
    /// Records are kept as they came.
    Log {
        /// Clients may change and delete it.
        made: bool,
    },
}

pub(crate) struct StreamTopic {
    pub(crate) table: TableId,
    /// No other one has it, not even one that is declared under the same name later.
    pub(crate) serial: i64,
    /// Where the stream's parts end.
    pub(crate) ends: Arc<StreamEnds>,
    /// Knows the numbers of its schemas, if there are any, unless it is still to be told them.
    encoder: OnceLock<Encoder>,
    draft: Encoder,
    /// Held by whoever registers the schemas.
    pub(crate) register_not_before: tokio::sync::Mutex<Instant>,
}

pub(crate) struct ProcedureTopic {
    /// The procedure's policy as it was when the topic was made.
    pub(crate) policy: Option<Arc<Policy>>,
    pub(crate) procedure: ProcedureId,
    decoder: RwLock<Arc<Decoder>>,
    pub(crate) on_error: OnError,
    /// The topic that takes dead letters.
    pub(crate) dead_letters: i64,
}

/// Why a topic that the DDL declares can't be served.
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

    /// Under which its logs are kept.
    pub(crate) fn number(&self) -> i64 {
        number_of(&self.id)
    }

    /// Reads batches of a partition's log from an offset on, about so many bytes.
    pub(crate) fn log_read(&self, part: i32, offset: i64, bytes: usize) -> LogRead {
        LogRead { topic: self.number(), part, offset, bytes: bytes as u64 }
    }

    /// Asks only where a partition's log begins and ends.
    pub(crate) fn log_bounds(&self, part: i32) -> LogRead {
        self.log_read(part, i64::MAX, 0)
    }

    /// Whether a partition's log has grown since it was compacted; from now on it has not.
    pub(crate) fn is_to_compact(&self, part: i32) -> bool {
        let end = self.log.end(part);
        self.compacted[part as usize].swap(end, Ordering::AcqRel) != end
    }

    pub(crate) fn has(&self, part: i32) -> bool {
        (0..self.partitions).contains(&part)
    }

    /// Only the server writes it.
    pub(crate) fn is_declared(&self) -> bool {
        !matches!(self.content, Content::Log { made: true })
    }
}

impl StreamTopic {
    fn new(table: TableId, ends: Arc<StreamEnds>, draft: Encoder) -> StreamTopic {
        let encoder = OnceLock::new();
        if !draft.has_schemas() {
            let _ = encoder.set(draft.clone());
        }
        let register_not_before = tokio::sync::Mutex::new(clock::now());
        static NEXT_SERIAL: AtomicI64 = AtomicI64::new(0);
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);
        StreamTopic { table, serial, ends, encoder, draft, register_not_before }
    }

    /// What writes its messages; `None`: its schemas are not registered.
    pub(crate) fn encoder(&self) -> Option<&Encoder> {
        self.encoder.get()
    }

    /// An encoder that does not know the numbers of its schemas.
    pub(crate) fn draft(&self) -> &Encoder {
        &self.draft
    }

    /// The schemas are registered: messages are written by this one from now on.
    pub(crate) fn tell_encoder(&self, encoder: Encoder) {
        // Numbers are given once: whoever came first told the same.
        let _ = self.encoder.set(encoder);
    }
}

impl ProcedureTopic {
    /// What reads its messages.
    pub(crate) fn decoder(&self) -> Arc<Decoder> {
        self.decoder.read().clone()
    }

    /// Messages may have that schema from now on.
    pub(crate) fn learn(&self, id: u32, text: &str) {
        Arc::make_mut(&mut self.decoder.write()).learn_schema(id, text);
    }
}

impl Topics {
    pub(crate) fn new(ends: Arc<HighWatermarks>) -> Topics {
        Topics { known: RwLock::default(), ends }
    }

    /// Serves the topics that the DDL and the configuration declare now, and no others of the kind. Those
    /// that are as they were stay as they are. `partitions`: of the data.
    pub(crate) fn declare(
        &self,
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
    ) -> Result<(), TopicError> {
        // Another version of the server may have brought it into the data.
        let is_inherited = |def: &TopicDef| !registry.declared().topics.contains(def);
        let declared = self.declared(registry, configured, partitions, &is_inherited)?;
        let before = std::mem::take(&mut self.known.write().declared);
        for name in before.keys().filter(|name| declared.iter().all(|now| now.topic.name != **name)) {
            if let Some(topic) = self.named(name) {
                self.remove(&topic);
            }
        }
        for DeclaredTopic { topic, made_of } in declared {
            let name = topic.name.clone();
            if before.get(&name) != Some(&made_of) {
                if let Content::MissingProcedure(reason) = &topic.content {
                    tracing::warn!("{reason}");
                }
                self.put(topic);
            }
            self.known.write().declared.insert(name, made_of);
        }
        Ok(())
    }

    /// Whether these topics can be served.
    pub(crate) fn check(
        &self,
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
    ) -> Result<(), TopicError> {
        let is_there = |def: &TopicDef| {
            let known = self.known.read();
            known.declared.get(&def.name).is_some_and(|made_of| made_of.iter().any(|(known, _)| known == def))
        };
        for DeclaredTopic { topic, .. } in self.declared(registry, configured, partitions, &is_there)? {
            let runs_now =
                self.named(&topic.name).is_some_and(|now| matches!(now.content, Content::Procedure(_)));
            if runs_now && matches!(topic.content, Content::MissingProcedure(_)) {
                let reason = "it would lose its procedure: drop the topic first".to_string();
                return Err(TopicError { topic: topic.name, reason });
            }
        }
        Ok(())
    }

    /// `may_lack_procedure`: whether that is no fault in a topic of the schema, though nothing declares it.
    fn declared(
        &self,
        registry: &Registry,
        configured: &[TopicConfig],
        partitions: u16,
        may_lack_procedure: &dyn Fn(&TopicDef) -> bool,
    ) -> Result<Vec<DeclaredTopic>, TopicError> {
        let mut all: Vec<DeclaredTopic> = Vec::new();
        let of_schema = registry.catalog().topics.iter().map(|def| (def.clone(), None));
        let of_config = configured.iter().map(|config| (def_of(config), Some(config)));
        for (def, config) in of_schema.chain(of_config) {
            let failed = |reason: String| TopicError { topic: def.name.clone(), reason };
            check_name(&def.name).map_err(|(_, text)| failed(text))?;
            let id = declared_id(&def.name);
            let is_taken = |other: &Topic| is_same(&other.name, &other.id, &def.name, &id);
            let made =
                self.known.read().by_name.values().any(|topic| !topic.is_declared() && is_taken(topic));
            if made || all.iter().any(|declared| is_taken(&declared.topic)) {
                return Err(failed("there is a topic of that name".to_string()));
            }
            let missing = missing_procedure(registry, &def, may_lack_procedure(&def));
            let (content, mut count) = match missing.filter(|_| config.is_none()) {
                Some(reason) => (Content::MissingProcedure(reason), partitions.into()),
                None => self.content_of(registry, &def, partitions).map_err(failed)?,
            };
            count = config.and_then(|config| config.partitions).unwrap_or(count);
            let takes_dead_letters = matches!(def.source, TopicSource::Procedure(_));
            let mut settings = Settings::of_declared(&def);
            for (name, value) in config.into_iter().flat_map(|config| &config.settings) {
                settings.set(name, Some(value)).map_err(failed)?;
            }
            let works_on = match &content {
                Content::Stream(stream) => {
                    format!("{} {:?}", stream.table, registry.catalog().table(stream.table))
                }
                Content::Procedure(topic) => {
                    let procedure = &registry.get(topic.procedure).procedure;
                    let events = registry.get(topic.procedure).policy.as_ref().map(|policy| {
                        (&policy.trigger.kafka, &policy.event.parameters, &policy.event.tokens)
                    });
                    format!("{} {:?} {events:?}", topic.procedure, procedure.parameters)
                }
                Content::MissingProcedure(reason) => reason.clone(),
                Content::Log { .. } => String::new(),
            };
            let made_of = Some((def.clone(), format!("{config:?} {works_on}")));
            let topic = Topic::new(&def.name, id, count, content, settings);
            all.push(DeclaredTopic { topic, made_of });
            if takes_dead_letters {
                let name = dead_letters_of(&def.name);
                let (id, content) = (declared_id(&name), Content::Log { made: false });
                let topic = Topic::new(&name, id, i32::from(partitions), content, Settings::default());
                all.push(DeclaredTopic { topic, made_of: None });
            }
        }
        Ok(all)
    }

    /// The topics of rows that exports of these streams do not get rid of: each partition of the data has its
    /// own log of them.
    pub(crate) fn add_export_errors<'a>(&self, streams: impl Iterator<Item = &'a str>, partitions: u16) {
        for name in streams.map(export_errors_of) {
            let (id, content) = (declared_id(&name), Content::Log { made: false });
            self.put(Topic::new(&name, id, i32::from(partitions), content, Settings::default()));
        }
    }

    pub(crate) fn put(&self, mut topic: Topic) -> Arc<Topic> {
        topic.log = self.ends.logs.of(topic.number());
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

    /// By name.
    pub(crate) fn all(&self) -> Vec<Arc<Topic>> {
        self.known.read().by_name.values().cloned().collect()
    }

    /// Whether another topic, in whatever case, has that name, or that number.
    pub(crate) fn collides(&self, name: &str, id: &TopicId) -> bool {
        let known = self.known.read();
        known.by_name.values().any(|topic| is_same(&topic.name, &topic.id, name, id))
    }
}

/// Why a topic takes no records, if its procedure is declared and can't run, or `may_be_unknown` and is.
fn missing_procedure(registry: &Registry, def: &TopicDef, may_be_unknown: bool) -> Option<String> {
    let TopicSource::Procedure(name) = &def.source else { return None };
    let is_unknown = may_be_unknown && registry.find(name).is_none();
    let reason = registry
        .missing(name)
        .or_else(|| is_unknown.then(|| format!("this server has no procedure {name}")))?;
    Some(format!("topic {} takes no records: {reason}", def.name))
}

/// Whether two topics would be taken for one: by their names, or by the numbers that their logs have.
fn is_same(name: &str, id: &TopicId, other_name: &str, other_id: &TopicId) -> bool {
    name.eq_ignore_ascii_case(other_name) || number_of(id) == number_of(other_id)
}

/// A topic of the configuration, as if the schema had it.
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
    /// What a declared topic is made of, and its partitions.
    fn content_of(
        &self,
        registry: &Registry,
        def: &TopicDef,
        partitions: u16,
    ) -> Result<(Content, i32), String> {
        let wrong = |error: FormatError| error.to_string();
        let all = i32::from(partitions);
        match &def.source {
            TopicSource::Opaque { partitioned } => {
                Ok((Content::Log { made: false }, if *partitioned { all } else { 1 }))
            }
            TopicSource::Stream(stream) => {
                let options = Options::parse(&def.properties).map_err(wrong)?;
                let topic = self.stream_topic(registry.catalog(), stream, &options)?;
                Ok((Content::Stream(Box::new(topic)), all))
            }
            TopicSource::Procedure(name) => {
                let options = Options::parse(&def.properties).map_err(wrong)?;
                let procedure = registry.find(name).ok_or_else(|| {
                    format!("there is no procedure {name} to execute{}", registry.did_you_mean(name))
                })?;
                let registered = &registry.get(procedure).procedure;
                let policy = registry.get(procedure).policy.as_ref();
                if policy.is_none() && !matches!(registered.kind, Kind::Single { .. } | Kind::Anywhere) {
                    return Err(format!("{name} does not run in the partition of one of its parameters"));
                }
                let decoder = Decoder::new(&registered.parameters, &options).map_err(wrong)?;
                let dead_letters = number_of(&declared_id(&dead_letters_of(&def.name)));
                let door = policy.and_then(|policy| policy.trigger.kafka.as_ref());
                let own_door = door.filter(|door| door.topic.eq_ignore_ascii_case(&def.name));
                let on_error = own_door.and_then(|door| door.on_error).unwrap_or(on_error(&def.properties)?);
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
            format!("there is no stream {stream}{}", did_you_mean(stream, known))
        })?;
        let def = catalog.table(table);
        let TableKind::Stream { key, .. } = &def.kind else { return Err(format!("{stream} is no stream")) };
        let encoder = Encoder::new(def, key, options).map_err(|error| error.to_string())?;
        Ok(StreamTopic::new(table, self.ends.of(table), encoder))
    }
}

fn on_error(properties: &[(String, String)]) -> Result<OnError, String> {
    let given = properties.iter().find(|(name, _)| name.eq_ignore_ascii_case("on_error"));
    given.map_or(Ok(OnError::DeadLetter), |(_, value)| value.parse())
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
    let text = "a topic's name has 1 to 249 of the letters a to z, digits, '.', '_' and '-'";
    Err((ErrorCode::InvalidTopic, text.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metro_s_topics() {
        let topics = declared_by(&tollgate_metro::registry(), &[], 4).expect("they can be served");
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
        assert!(topics.named("fraud").is_none(), "names have their case");
        assert!(topics.collides("fraud", &[0; 16]), "but not two that differ in it alone");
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
    fn topics_follow_the_schema() {
        let before = "CREATE STREAM s (a INTEGER); CREATE TOPIC USING STREAM s; CREATE STREAM t (a INTEGER);
            CREATE TOPIC USING STREAM t;";
        let topics = declared(before).expect("they can be served");
        let made = Topic::new("made", [7; 16], 1, Content::Log { made: true }, Settings::default());
        topics.put(made);
        let kept = topics.named("s").expect("it is declared");
        let after =
            registry("CREATE STREAM s (a INTEGER); CREATE TOPIC USING STREAM s; CREATE OPAQUE TOPIC u;");
        topics.declare(&after, &[], 2).expect("they can be served");
        let names: Vec<_> = topics.all().iter().map(|topic| topic.name.clone()).collect();
        assert_eq!(names, ["made", "s", "u"]);
        assert!(Arc::ptr_eq(&kept, &topics.named("s").expect("it is still declared")));
        let taken = registry("CREATE OPAQUE TOPIC made;");
        assert!(topics.check(&taken, &[], 2).is_err());
    }

    #[test]
    fn a_topic_of_the_data_may_lack_its_procedure_and_a_new_one_may_not() {
        let over = |ddl: &str| Registry::new().over(registry(ddl).catalog().clone());
        let old = "CREATE TOPIC old EXECUTE PROCEDURE Gone;";
        let topics = declared_by(&over(old), &[], 2).expect("the server starts");
        assert!(matches!(topics.named("old").unwrap().content, Content::MissingProcedure(_)));
        assert!(topics.named("old.errors").is_some());
        assert!(topics.check(&over(&format!("{old} CREATE OPAQUE TOPIC new;")), &[], 2).is_ok());
        let typo = over(&format!("{old} CREATE TOPIC new EXECUTE PROCEDURE Nobody;"));
        assert_eq!(topics.check(&typo, &[], 2).unwrap_err().topic, "new");
        assert!(topics.check(&over("CREATE TOPIC old EXECUTE PROCEDURE Nobody;"), &[], 2).is_err());
    }

    #[test]
    fn a_topic_takes_records_for_rules_that_need_all_partitions() {
        let schema = "CREATE TABLE e (k BIGINT NOT NULL, d BIGINT, at TIMESTAMP NOT NULL);
            PARTITION TABLE e ON COLUMN k; CREATE INDEX of_k ON e (k, at); CREATE INDEX of_d ON e (d, at);";
        let policy = "policy = 'p'\nevent = { table = 'e', time = 'at' }\nentities = { u = 'k', v = 'd' }
            otherwise = { action = 'PASS' }\nkafka = { topic = 'wide' }
            rule = [{ name = 'r', when = 'v.e.size() > 1', action = 'STOP' }]";
        let files =
            [("p.toml", policy), ("schema.sql", schema)].map(|(name, text)| (name.into(), text.into()));
        let pack = tollgate_schema::catalog::PackDef { name: "p".to_string(), files: files.to_vec() };
        let registry = Registry::new().pack(&pack).unwrap();
        let of_file = [TopicConfig { name: "own".into(), procedure: Some("p".into()), ..Default::default() }];
        let topics = declared_by(&registry, &of_file, 2).expect("the server starts");
        for name in ["wide", "own"] {
            assert!(matches!(topics.named(name).unwrap().content, Content::Procedure(_)));
        }
        assert!(declared("").unwrap().check(&registry, &[], 2).is_ok(), "they can be deployed");
    }

    #[test]
    fn the_configuration_s_topics() {
        let plain = TopicConfig { name: "plain".to_string(), partitions: Some(7), ..Default::default() };
        let json = TopicConfig {
            name: "recharges.json".to_string(),
            procedure: Some("RechargeCard".to_string()),
            properties: [("topic.format".to_string(), "json".to_string())].into(),
            ..Default::default()
        };
        let of = |configured: &[TopicConfig]| declared_by(&tollgate_metro::registry(), configured, 2);
        let topics = of(&[plain.clone(), json]).expect("they can be served");
        assert_eq!(topics.named("plain").map(|topic| topic.partitions), Some(7));
        assert!(topics.named("recharges.json.errors").is_some_and(|topic| topic.is_declared()));
        let refused = |config: TopicConfig| of(&[config]).err().map(|error| error.to_string());
        let fraud = TopicConfig { name: "Fraud".to_string(), ..plain.clone() };
        assert_eq!(refused(fraud).as_deref(), Some("topic Fraud: there is a topic of that name"));
        let settings = [("colour".to_string(), "red".to_string())].into();
        let coloured = TopicConfig { settings, ..plain };
        assert_eq!(refused(coloured).as_deref(), Some("topic plain: Unknown topic config name: colour"));
    }

    #[test]
    fn what_can_t_be_served_is_named() {
        let check = |ddl: &str, text: &str| assert_eq!(declared(ddl).err().as_deref(), Some(text));
        let table = "CREATE TABLE t (a INTEGER NOT NULL, PRIMARY KEY (a)); PARTITION TABLE t ON COLUMN a;";
        let topic = format!("{table} CREATE TOPIC x EXECUTE PROCEDURE t.insert");
        assert!(declared(&format!("{topic} PROPERTIES (on_error=skip);")).is_ok());
        check(
            &format!("{topic} PROPERTIES (on_error=panic);"),
            "topic x: on_error is dlq, skip or reject, not panic",
        );
        assert!(declared(&format!("{topic} PROPERTIES (topic.format=avro);")).is_ok());
        check("CREATE TOPIC y EXECUTE PROCEDURE Nobody;", "topic y: there is no procedure Nobody to execute");
        let opaque = declared("CREATE OPAQUE TOPIC a; CREATE OPAQUE PARTITIONED TOPIC b;").unwrap();
        assert_eq!(opaque.all().iter().map(|topic| topic.partitions).collect::<Vec<_>>(), [1, 2]);
    }
}
