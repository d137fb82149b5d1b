//! Topic settings under their Kafka names, with defaults and validation.

use std::collections::BTreeMap;
use tollgate_schema::{catalog::TopicDef, suggest::did_you_mean};

/// The settings that a topic overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    overrides: BTreeMap<String, String>,
}

/// The definition of a topic setting.
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) default: &'static str,
    pub(crate) kind: SettingKind,
    pub(crate) read_only: bool,
}

/// The type of a setting. The discriminants are Kafka's configuration type codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SettingKind {
    Text = 2,
    Integer = 3,
    Long = 5,
    List = 7,
}

/// Maximum size of a record batch. It must fit in one column value, with space left for dead letter headers.
pub(crate) const BATCH_BYTES_MAX: usize = 1_000_000;
/// Kafka's default of `max.message.bytes`. It is accepted because tools pass it explicitly.
const KAFKA_MESSAGE_BYTES_DEFAULT: i64 = 1_048_588;
const WEEK_MS: &str = "604800000";
/// The valid values of `message.timestamp.type`.
const TIMESTAMP_TYPES: [&str; 2] = ["CreateTime", "LogAppendTime"];

const fn setting(name: &'static str, default: &'static str, kind: SettingKind, read_only: bool) -> Setting {
    Setting { name, default, kind, read_only }
}

/// The supported settings, plus read-only ones that common tools expect.
pub(crate) const TOPIC_SETTINGS: [Setting; 12] = [
    setting("cleanup.policy", "delete", SettingKind::List, false),
    setting("compression.type", "producer", SettingKind::Text, true),
    setting("delete.retention.ms", "86400000", SettingKind::Long, false),
    setting("max.message.bytes", "1000000", SettingKind::Integer, true),
    setting("message.timestamp.after.max.ms", "3600000", SettingKind::Long, false),
    setting("message.timestamp.type", TIMESTAMP_TYPES[0], SettingKind::Text, false),
    setting("min.compaction.lag.ms", "0", SettingKind::Long, false),
    setting("min.insync.replicas", "1", SettingKind::Integer, true),
    setting("retention.bytes", "-1", SettingKind::Long, false),
    setting("retention.ms", WEEK_MS, SettingKind::Long, false),
    setting("segment.bytes", "1073741824", SettingKind::Integer, true),
    setting("segment.ms", WEEK_MS, SettingKind::Long, true),
];

/// Kafka settings that are accepted but ignored. Most concern disk layout or replication.
const IGNORED_SETTINGS: [&str; 29] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
    "min.cleanable.dirty.ratio",
    "min.insync.replicas",
    "preallocate",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

impl Settings {
    /// Parses the output of `to_json`.
    pub(crate) fn from_json(json: &str) -> Settings {
        Settings { overrides: serde_json::from_str(json).unwrap_or_default() }
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(&self.overrides).expect("a string map is serializable")
    }

    /// Returns the settings implied by a declared topic's profile.
    pub(crate) fn from_declaration(def: &TopicDef) -> Settings {
        let mut settings = Settings::default();
        if def.profile.as_deref().is_some_and(|profile| profile.eq_ignore_ascii_case("retain_compact")) {
            settings.overrides.insert("cleanup.policy".to_string(), "compact".to_string());
        }
        settings
    }

    /// Returns a setting's value, and whether the topic overrides the default.
    pub(crate) fn get<'a>(&'a self, setting: &Setting) -> (&'a str, bool) {
        match self.overrides.get(setting.name) {
            Some(value) => (value, true),
            None => (setting.default, false),
        }
    }

    /// Sets a value, or restores the default if it is `None`. Fails if the name or value is invalid.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let Some(setting) = TOPIC_SETTINGS.iter().find(|setting| setting.name == name) else {
            return if IGNORED_SETTINGS.contains(&name) {
                Ok(())
            } else {
                let hint = did_you_mean(name, TOPIC_SETTINGS.iter().map(|setting| setting.name));
                Err(format!("Unknown topic config name: {name}{hint}"))
            };
        };
        let Some(value) = value else {
            self.overrides.remove(name);
            return Ok(());
        };

        let invalid =
            |expected: &str| Err(format!("Invalid value {value} for configuration {name}: {expected}"));
        match setting.kind {
            SettingKind::Integer | SettingKind::Long => match value.parse::<i64>() {
                Ok(number) if name == "max.message.bytes" && number > KAFKA_MESSAGE_BYTES_DEFAULT => {
                    return invalid(&format!(
                        "this server accepts batches of at most {BATCH_BYTES_MAX} bytes"
                    ));
                }
                Ok(number) if number >= -1 => {}
                _ => return invalid("expected an integer of at least -1"),
            },
            SettingKind::List
                if !value.split(',').all(|part| ["delete", "compact"].contains(&part.trim())) =>
            {
                return invalid("expected delete, compact or both");
            }
            SettingKind::Text if name == "message.timestamp.type" && !TIMESTAMP_TYPES.contains(&value) => {
                return invalid("expected CreateTime or LogAppendTime");
            }
            SettingKind::Text | SettingKind::List => {}
        }

        if !setting.read_only {
            self.overrides.insert(name.to_string(), value.to_string());
        }

        Ok(())
    }

    /// Returns the value of a list setting with `part` appended or removed.
    pub(crate) fn edit_list(&self, name: &str, part: &str, appends: bool) -> String {
        let setting = TOPIC_SETTINGS.iter().find(|setting| setting.name == name);
        let value = setting.map_or("", |setting| self.get(setting).0);
        let parts = value.split(',').map(str::trim).filter(|known| !known.is_empty() && *known != part);
        let mut parts: Vec<&str> = parts.collect();
        if appends {
            parts.push(part);
        }

        parts.join(",")
    }

    fn number(&self, name: &str) -> i64 {
        let setting = TOPIC_SETTINGS
            .iter()
            .find(|setting| setting.name == name)
            .expect("the name is in TOPIC_SETTINGS");
        self.get(setting).0.parse().expect("values are validated when set")
    }

    /// Returns the retention time in milliseconds, or `None` if it is unlimited.
    pub(crate) fn retention_ms(&self) -> Option<i64> {
        let ms = self.number("retention.ms");
        (ms >= 0 && self.deletes()).then_some(ms)
    }

    /// Returns the size limit per partition, or `None` if it is unlimited.
    pub(crate) fn retention_bytes(&self) -> Option<i64> {
        let bytes = self.number("retention.bytes");
        (bytes >= 0 && self.deletes()).then_some(bytes)
    }

    /// Returns the retention time of tombstones in milliseconds.
    pub(crate) fn delete_retention_ms(&self) -> i64 {
        self.number("delete.retention.ms").max(0)
    }

    /// Returns the minimum age in milliseconds at which a record can be compacted.
    pub(crate) fn compaction_lag_ms(&self) -> i64 {
        self.number("min.compaction.lag.ms").max(0)
    }

    /// Returns whether the append time replaces the producer's timestamps.
    pub(crate) fn uses_append_time(&self) -> bool {
        self.overrides.get("message.timestamp.type").is_some_and(|value| value == TIMESTAMP_TYPES[1])
    }

    /// Returns how far ahead of the clock a producer's timestamp may be, in milliseconds (KIP-937).
    pub(crate) fn timestamp_after_max_ms(&self) -> Option<i64> {
        let ms = self.number("message.timestamp.after.max.ms");
        (ms >= 0 && !self.uses_append_time()).then_some(ms)
    }

    fn policy_has(&self, name: &str) -> bool {
        let policy = self.get(&TOPIC_SETTINGS[0]).0;
        policy.split(',').any(|part| part.trim() == name)
    }

    fn deletes(&self) -> bool {
        self.policy_has("delete")
    }

    pub(crate) fn compacts(&self) -> bool {
        self.policy_has("compact")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_validated_and_stored() {
        let mut settings = Settings::default();
        assert!(settings.deletes() && !settings.compacts());
        assert_eq!(settings.retention_ms(), Some(604_800_000));
        assert_eq!(settings.retention_bytes(), None);

        settings.set("cleanup.policy", Some("compact")).unwrap();
        settings.set("retention.bytes", Some("5")).unwrap();
        assert!(
            settings.compacts() && settings.retention_bytes().is_none(),
            "retention limits do not apply to compact-only topics"
        );
        assert_eq!(Settings::from_json(&settings.to_json()), settings);

        settings.set("cleanup.policy", Some("compact, delete")).unwrap();
        assert_eq!(settings.retention_bytes(), Some(5));

        settings.set("segment.bytes", Some("100")).unwrap();
        settings.set("flush.messages", Some("1")).unwrap();
        settings.set("unclean.leader.election.enable", Some("false")).unwrap();
        assert_eq!(settings.overrides.len(), 2, "ignored settings must not be stored");

        let check = |settings: &mut Settings, name: &str, value: &str| {
            assert!(settings.set(name, Some(value)).unwrap_err().contains(name));
        };
        check(&mut settings, "retention.ms", "soon");
        check(&mut settings, "cleanup.policy", "keep");
        check(&mut settings, "colour", "red");
        check(&mut settings, "max.message.bytes", "5000000");
        check(&mut settings, "message.timestamp.type", "now");
        assert!(!settings.uses_append_time());

        settings.set("message.timestamp.type", Some("LogAppendTime")).unwrap();
        assert!(settings.uses_append_time());

        settings.set("cleanup.policy", None).unwrap();
        assert!(settings.deletes() && !settings.compacts());
    }
}
