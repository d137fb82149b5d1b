//! The part of the configuration that decides about data and who may see it. A cluster has one such value,
//! in its log, so that no single node's file changes it and no failover brings an old one back
//! (docs/operations/cluster.md, "One configuration"). Secrets and addresses are not in it: the log goes into backups.
//!
//! It never knows: where the value is kept, nor who leads.

use crate::{
    Config, TopicConfig, UserConfig,
    export::{ExportConfig, ExportFormat, ExportMode},
};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_engine::expiry::Retention;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct DataConfig {
    pub retention: Retention,
    pub session_rows: u64,
    pub four_eyes: bool,
    pub topics: Vec<TopicConfig>,
    pub users: BTreeMap<String, UserRoles>,
    pub groups: BTreeMap<String, Vec<String>>,
    exports: BTreeMap<String, ExportContent>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct UserRoles {
    pub roles: Vec<String>,
    pub has_password: bool,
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
    pub fn of(file: &Config) -> DataConfig {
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

    pub fn checksum(&self) -> u32 {
        crc32c::crc32c(serde_json::json!(self).to_string().as_bytes())
    }
}

/// The [`DataConfig`] that a node goes by: the cluster's, or its file's while there is none.
pub struct ReplicatedConfig {
    file: Arc<DataConfig>,
    file_exports: Vec<ExportConfig>,
    /// A single node may have been restored from a cluster's backup.
    is_in_cluster: bool,
    in_log: RwLock<Option<Arc<DataConfig>>>,
}

impl ReplicatedConfig {
    pub fn new(file: &Config) -> ReplicatedConfig {
        ReplicatedConfig {
            file: Arc::new(DataConfig::of(file)),
            file_exports: file.export.clone(),
            is_in_cluster: file.cluster.is_on(),
            in_log: RwLock::default(),
        }
    }

    /// Takes what a [proposal](Self::proposal) has put into the log.
    pub fn follow(&self, json: Option<&str>) {
        let in_log = json.filter(|_| self.is_in_cluster).map(serde_json::from_str).transpose();
        match in_log {
            Ok(in_log) => *self.in_log.write() = in_log.map(Arc::new),
            Err(error) => tracing::error!("the cluster's configuration needs a newer program: {error}"),
        }
    }

    pub fn get(&self) -> Arc<DataConfig> {
        self.in_log.read().as_ref().unwrap_or(&self.file).clone()
    }

    /// The file's value as JSON, unless the log has it.
    pub fn proposal(&self) -> Option<String> {
        (self.in_log.read().as_ref() != Some(&self.file)).then(|| serde_json::json!(*self.file).to_string())
    }

    /// The names of the streams and tables that are exported, or will be when this node's file counts.
    pub fn exported_tables(&self) -> Vec<String> {
        let config = self.get();
        let exports = config.exports.values().chain(self.file.exports.values());
        exports.flat_map(|export| export.streams.iter().chain(&export.tables)).cloned().collect()
    }

    /// The exports in force whose targets this node knows.
    pub fn exports(&self) -> Vec<ExportConfig> {
        let config = self.get();
        let export = |local: &ExportConfig| config.exports.get(&local.name)?.clone().sent_like(local);
        self.file_exports.iter().filter_map(export).collect()
    }

    /// The names of the others.
    pub fn exports_without_target(&self) -> Vec<String> {
        let (config, known) = (self.get(), self.exports());
        config.exports.keys().filter(|name| known.iter().all(|it| it.name != **name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(text: &str) -> ReplicatedConfig {
        let mut file = Config::parse(text).unwrap();
        file.cluster.name = "a".to_string();
        ReplicatedConfig::new(&file)
    }

    #[test]
    fn a_member_goes_by_the_log_and_a_single_node_by_its_file() {
        let nodes = [member("four_eyes = true"), member(""), ReplicatedConfig::new(&Config::default())];
        let in_log = nodes[0].proposal();
        nodes.iter().for_each(|node| node.follow(in_log.as_deref()));
        assert_eq!(nodes.each_ref().map(|node| node.get().four_eyes), [true, true, false]);
        assert!(nodes[0].proposal().is_none() && nodes[1].proposal().is_some());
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
        let in_log = member(&newer).proposal().unwrap();
        assert!(!in_log.contains("hush"), "{in_log}");
        let older = member(&(export("kept", "A", "near") + &export("removed", "D", "near")));
        older.follow(Some(&in_log));
        let [kept] = &older.exports()[..] else { panic!("only one has a target") };
        assert_eq!((&*kept.streams[0], &*kept.brokers), ("B", "near:1"));
        assert_eq!(older.exports_without_target(), ["added"]);
        assert_eq!(older.exported_tables(), ["C", "B", "A", "D"]);
    }
}
