//! The part of the configuration that decides about data and who may see it. A cluster has one such value,
//! in its log, so that a failover brings back nothing from a file that an operator has not changed yet
//! (docs/CLUSTER.md, "One configuration"). Secrets and addresses are not in it: the log goes into backups.
//!
//! It never knows: where the value is kept, nor who leads.

use super::{
    Config, TopicConfig, UserConfig,
    export::{ExportConfig, ExportFormat, ExportMode},
};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_engine::expiry::Retention;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DataConfig {
    pub(crate) retention: Retention,
    pub(crate) session_rows: u64,
    pub(crate) four_eyes: bool,
    pub(crate) topics: Vec<TopicConfig>,
    pub(crate) users: BTreeMap<String, UserRoles>,
    pub(crate) groups: BTreeMap<String, Vec<String>>,
    exports: BTreeMap<String, ExportContent>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UserRoles {
    pub(crate) roles: Vec<String>,
    pub(crate) has_password: bool,
}

/// What an export sends. Where to, and with which credentials, each node's own file says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ExportContent {
    is_lake: bool,
    streams: Vec<String>,
    tables: Vec<String>,
    mode: Option<ExportMode>,
    format: Option<ExportFormat>,
    topic_prefix: String,
    topics: BTreeMap<String, String>,
    tables_every_ms: u64,
}

impl ExportContent {
    fn of(export: &ExportConfig) -> ExportContent {
        let ExportConfig { streams, tables, mode, format, topic_prefix, topics, tables_every_ms, .. } =
            export.clone();
        let is_lake = export.is_lake();
        ExportContent { is_lake, streams, tables, mode, format, topic_prefix, topics, tables_every_ms }
    }

    /// `None`: that one leads to another kind of target.
    fn sent_like(self, local: &ExportConfig) -> Option<ExportConfig> {
        let ExportContent { is_lake, streams, tables, mode, format, topic_prefix, topics, tables_every_ms } =
            self;
        let local = (is_lake == local.is_lake()).then(|| local.clone())?;
        Some(ExportConfig { streams, tables, mode, format, topic_prefix, topics, tables_every_ms, ..local })
    }
}

impl DataConfig {
    pub(crate) fn of(file: &Config) -> DataConfig {
        let user = |user: &UserConfig| {
            let has_password = user.password.is_some() || !user.password_file.as_os_str().is_empty();
            (user.name.clone(), UserRoles { roles: user.roles.clone(), has_password })
        };
        DataConfig {
            retention: file.retention(),
            session_rows: file.sessions.rows,
            four_eyes: file.four_eyes,
            topics: file.kafka.topics.clone(),
            users: file.users.iter().map(user).collect(),
            groups: file.security.groups.clone(),
            exports: file.export.iter().map(|it| (it.name.clone(), ExportContent::of(it))).collect(),
        }
    }

    pub(crate) fn checksum(&self) -> u32 {
        crc32c::crc32c(serde_json::json!(self).to_string().as_bytes())
    }
}

/// The [`DataConfig`] that a node goes by: the newer of its file's and the cluster's.
pub(crate) struct ReplicatedConfig {
    file: Arc<DataConfig>,
    file_exports: Vec<ExportConfig>,
    editions: RwLock<Editions>,
}

#[derive(Default)]
struct Editions {
    /// `None` for a single node, whose file always counts.
    of_file: Option<u64>,
    in_log: Option<(u64, Arc<DataConfig>)>,
}

impl Editions {
    /// The cluster's, unless the file is newer.
    fn overriding(&self) -> Option<&(u64, Arc<DataConfig>)> {
        self.in_log.as_ref().filter(|(edition, _)| self.of_file.is_some_and(|own| own <= *edition))
    }
}

impl ReplicatedConfig {
    pub(crate) fn new(file: &Config) -> ReplicatedConfig {
        let (file, file_exports) = (Arc::new(DataConfig::of(file)), file.export.clone());
        ReplicatedConfig { file, file_exports, editions: RwLock::default() }
    }

    /// The node is one of a cluster, and its file is of that edition.
    pub(crate) fn set_file_edition(&self, edition: u64) {
        self.editions.write().of_file = Some(edition);
    }

    /// Takes what a [proposal](Self::proposal) has put into the log.
    pub(crate) fn follow(&self, json: Option<&str>) {
        let in_log = json.and_then(|json| serde_json::from_str(json).ok());
        self.editions.write().in_log = in_log.map(|(edition, config)| (edition, Arc::new(config)));
    }

    pub(crate) fn get(&self) -> Arc<DataConfig> {
        self.editions.read().overriding().map_or(&self.file, |(_, config)| config).clone()
    }

    /// Whether the node goes by something else than its file says.
    pub(crate) fn overrides_file(&self) -> bool {
        self.get() != self.file
    }

    /// Makes the file the newer one, whatever its edition was.
    pub(crate) fn prefer_file(&self) {
        let mut editions = self.editions.write();
        if let Some(&(edition, _)) = editions.overriding() {
            editions.of_file = Some(edition.saturating_add(1));
        }
    }

    /// What this node is to put into the log when it leads, as JSON: the edition and the value.
    pub(crate) fn proposal(&self) -> Option<String> {
        let editions = self.editions.read();
        let edition = editions.of_file.filter(|_| editions.overriding().is_none())?;
        Some(serde_json::json!([edition, *self.file]).to_string())
    }

    /// The exports in force whose targets this node knows.
    pub(crate) fn exports(&self) -> Vec<ExportConfig> {
        let config = self.get();
        let export = |local: &ExportConfig| config.exports.get(&local.name)?.clone().sent_like(local);
        self.file_exports.iter().filter_map(export).collect()
    }

    /// The names of the others.
    pub(crate) fn exports_without_target(&self) -> Vec<String> {
        let (config, known) = (self.get(), self.exports());
        config.exports.keys().filter(|name| known.iter().all(|it| it.name != **name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(edition: Option<u64>, text: &str) -> ReplicatedConfig {
        let node = ReplicatedConfig::new(&Config::parse(text).unwrap());
        edition.into_iter().for_each(|edition| node.set_file_edition(edition));
        node
    }

    #[test]
    fn a_member_goes_by_the_newer_edition_and_a_single_node_by_its_file() {
        let in_log = node(Some(5), "four_eyes = true").proposal();
        let outcome = |node: &ReplicatedConfig| {
            node.follow(in_log.as_deref());
            (node.get().four_eyes, node.proposal().is_some())
        };
        let nodes = [Some(4), Some(5), Some(6), None].map(|edition| node(edition, ""));
        assert_eq!(
            nodes.each_ref().map(outcome),
            [(true, false), (true, false), (false, true), (false, false)]
        );
        nodes[0].prefer_file();
        assert_eq!(outcome(&nodes[0]), (false, true));
    }

    #[test]
    fn what_leaves_is_replicated_and_neither_where_to_nor_a_secret() {
        let export = |name: &str, stream: &str, host: &str| {
            format!(
                "[[export]]\nname = '{name}'\nstreams = ['{stream}']\nbrokers = '{host}:1'\n\
                 properties = {{ 'sasl.password' = 'hush' }}\n"
            )
        };
        let user = "[[users]]\nname = 'ann'\npassword = 'hush hush hush'\nroles = ['admin']";
        let newer = export("kept", "B", "hush") + &export("added", "C", "hush") + user;
        let in_log = node(Some(1), &newer).proposal().unwrap();
        assert!(!in_log.contains("hush"), "{in_log}");
        let older = node(Some(0), &(export("kept", "A", "near") + &export("removed", "D", "near")));
        older.follow(Some(&in_log));
        let [kept] = &older.exports()[..] else { panic!("only one has a target") };
        assert_eq!((&*kept.streams[0], &*kept.brokers), ("B", "near:1"));
        assert_eq!(older.exports_without_target(), ["added"]);
    }
}
