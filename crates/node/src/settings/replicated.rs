//! The cluster-wide settings that govern data and access to it (docs/operations/cluster.md).
//!
//! They are replicated through the log, so a single node's file cannot change them and a failover cannot
//! revert them. Secrets and addresses are excluded because the log is copied to backups.

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_config::{
    Config, TopicConfig, UserConfig,
    export::{ExportConfig, ExportFormat, ExportMode},
};
use tollgate_engine::expiry::Retention;

/// The settings that all nodes of a cluster share.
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

/// The replicated part of a `[[users]]` entry.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct UserRoles {
    pub roles: Vec<String>,
    pub has_password: bool,
}

/// The replicated part of an export. The destination and credentials come from each node's own file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ExportContent {
    is_lake: bool,
    streams: Vec<String>,
    packs: Vec<String>,
    tables: Vec<String>,
    mode: Option<ExportMode>,
    format: Option<ExportFormat>,
    topic_prefix: String,
    topics: BTreeMap<String, String>,
    tables_every_ms: u64,
}

impl ExportContent {
    fn from_config(export: &ExportConfig) -> ExportContent {
        let ExportConfig {
            streams, packs, tables, mode, format, topic_prefix, topics, tables_every_ms, ..
        } = export.clone();
        let is_lake = export.is_lake();
        ExportContent { is_lake, streams, packs, tables, mode, format, topic_prefix, topics, tables_every_ms }
    }

    /// Combines these settings with the destination in `local`. Returns `None` if one is a Kafka export and
    /// the other a Parquet export.
    fn with_destination(self, local: &ExportConfig) -> Option<ExportConfig> {
        let ExportContent {
            is_lake,
            streams,
            packs,
            tables,
            mode,
            format,
            topic_prefix,
            topics,
            tables_every_ms,
        } = self;
        if is_lake != local.is_lake() {
            return None;
        }
        Some(ExportConfig {
            streams,
            packs,
            tables,
            mode,
            format,
            topic_prefix,
            topics,
            tables_every_ms,
            ..local.clone()
        })
    }
}

impl DataConfig {
    pub fn from_config(file: &Config) -> DataConfig {
        let user = |user: &UserConfig| {
            let has_password = user.password.is_some() || !user.password_file.as_os_str().is_empty();
            (user.name.clone(), UserRoles { roles: user.roles.clone(), has_password })
        };

        DataConfig {
            retention: super::retention(file),
            session_rows: file.sessions.rows,
            four_eyes: file.four_eyes,
            topics: file.kafka.topics.clone(),
            users: file.users.iter().map(user).collect(),
            groups: file.security.groups.clone(),
            exports: file
                .export
                .iter()
                .map(|export| (export.name.clone(), ExportContent::from_config(export)))
                .collect(),
        }
    }

    pub fn checksum(&self) -> u32 {
        crc32c::crc32c(serde_json::json!(self).to_string().as_bytes())
    }
}

/// A node's active [`DataConfig`]: the replicated value if there is one, otherwise the value from its file.
pub struct ReplicatedConfig {
    file: Arc<DataConfig>,
    file_exports: Vec<ExportConfig>,
    /// Standalone nodes ignore the value in the log, which may come from a restored cluster backup.
    is_in_cluster: bool,
    in_log: RwLock<Option<Arc<DataConfig>>>,
}

impl ReplicatedConfig {
    pub fn new(file: &Config) -> ReplicatedConfig {
        ReplicatedConfig {
            file: Arc::new(DataConfig::from_config(file)),
            file_exports: file.export.clone(),
            is_in_cluster: file.cluster.is_enabled(),
            in_log: RwLock::default(),
        }
    }

    /// Applies the value that a [proposal](Self::proposal) has committed to the log.
    pub fn apply(&self, json: Option<&str>) {
        if !self.is_in_cluster {
            return;
        }

        match json.map(serde_json::from_str).transpose() {
            Ok(in_log) => *self.in_log.write() = in_log.map(Arc::new),
            Err(error) => {
                tracing::error!("cannot parse the cluster configuration; upgrade this node: {error}")
            }
        }
    }

    pub fn get(&self) -> Arc<DataConfig> {
        self.in_log.read().as_ref().unwrap_or(&self.file).clone()
    }

    /// Returns the local file's settings as JSON, or `None` if the log already has the same settings.
    pub fn proposal(&self) -> Option<String> {
        (self.in_log.read().as_ref() != Some(&self.file)).then(|| serde_json::json!(*self.file).to_string())
    }

    /// Returns the streams and tables exported by either the active configuration or the local file.
    pub fn exported_tables(&self) -> Vec<String> {
        let config = self.get();
        let exports = config.exports.values().chain(self.file.exports.values());
        exports.flat_map(|export| export.streams.iter().chain(&export.tables)).cloned().collect()
    }

    /// Returns the active exports for which this node has a destination.
    pub fn exports(&self) -> Vec<ExportConfig> {
        let config = self.get();
        let export = |local: &ExportConfig| config.exports.get(&local.name)?.clone().with_destination(local);
        self.file_exports.iter().filter_map(export).collect()
    }

    /// Returns the names of the active exports for which this node has no destination.
    pub fn exports_without_target(&self) -> Vec<String> {
        let config = self.get();
        let known = self.exports();
        config
            .exports
            .keys()
            .filter(|name| known.iter().all(|export| export.name != **name))
            .cloned()
            .collect()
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
    fn members_use_log_and_standalone_nodes_use_file() {
        let nodes = [member("four_eyes = true"), member(""), ReplicatedConfig::new(&Config::default())];
        let in_log = nodes[0].proposal();
        for node in &nodes {
            node.apply(in_log.as_deref());
        }

        assert_eq!(nodes.each_ref().map(|node| node.get().four_eyes), [true, true, false]);
        assert!(nodes[0].proposal().is_none() && nodes[1].proposal().is_some());
    }

    #[test]
    fn destinations_and_secrets_are_not_replicated() {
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
        older.apply(Some(&in_log));
        let [retained] = &older.exports()[..] else {
            panic!("expected exactly one export with a destination")
        };
        assert_eq!((&*retained.streams[0], &*retained.brokers), ("B", "near:1"));
        assert_eq!(older.exports_without_target(), ["added"]);
        assert_eq!(older.exported_tables(), ["C", "B", "A", "D"]);
    }
}
