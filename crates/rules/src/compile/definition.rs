//! The deserialized TOML files of a pack, before name resolution and compilation. See
//! docs/reference/policy.md for the meaning of each key.

use crate::model::{Matching, Precedence, TimeMode, UnknownFields};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::{fmt, marker::PhantomData};
use toml::Spanned;

/// The contents of one policy file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyDefinition {
    pub(crate) policy: Spanned<String>,
    pub(crate) procedure: Option<Spanned<String>>,
    /// The interval of a scheduled policy.
    pub(crate) every: Option<Spanned<String>>,
    pub(crate) at: Option<Spanned<String>>,
    pub(crate) zone: Option<Spanned<String>>,
    /// The number of rows that one aggregate may scan.
    pub(crate) scan_limit: Option<Spanned<u32>>,
    pub(crate) event: Option<EventDefinition>,
    #[serde(default)]
    pub(crate) entities: Members<Spanned<Shorthand<EntityDefinition>>>,
    pub(crate) http: Option<HttpDefinition>,
    pub(crate) kafka: Option<KafkaDefinition>,
    pub(crate) iso8583: Option<DialectDefinition>,
    pub(crate) publish: Option<PublishDefinition>,
    #[serde(default)]
    pub(crate) lists: Members<Spanned<Shorthand<ListDefinition>>>,
    #[serde(default)]
    pub(crate) penalties: Members<Spanned<LedgerDefinition>>,
    #[serde(default)]
    pub(crate) rewards: Members<Spanned<LedgerDefinition>>,
    #[serde(default)]
    pub(crate) tags: Members<Spanned<LedgerDefinition>>,
    /// The stream for findings of delayed and scheduled rules, and for late-event alerts.
    pub(crate) alerts: Option<PublishDefinition>,
    pub(crate) import: Option<super::import_defaults::ImportDefinition>,
    pub(crate) review: Option<ReviewDefinition>,
    pub(crate) control: Option<super::control_group::ControlDefinition>,
    #[serde(default, rename = "let")]
    pub(crate) lets: Members<Spanned<String>>,
    #[serde(default)]
    pub(crate) features: Members<Spanned<String>>,
    #[serde(default)]
    pub(crate) models: Members<ModelDefinition>,
    #[serde(default, rename = "table")]
    pub(crate) tables: Vec<TableDefinition>,
    #[serde(default, rename = "rule")]
    pub(crate) rules: Vec<RuleDefinition>,
    pub(crate) score: Option<ScoreDefinition>,
    #[serde(default, rename = "level")]
    pub(crate) levels: Vec<LevelDefinition>,
    pub(crate) otherwise: Option<OtherwiseDefinition>,
    /// The outcome of each action: accept, review, reject or block.
    #[serde(default)]
    pub(crate) actions: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EventDefinition {
    pub(crate) table: Spanned<String>,
    pub(crate) time: Spanned<String>,
    pub(crate) time_mode: Option<Spanned<TimeMode>>,
    /// Durations by which a caller's timestamp may be behind and ahead of the clock.
    pub(crate) max_age: Option<Spanned<String>>,
    pub(crate) max_ahead: Option<Spanned<String>>,
    pub(crate) id: Option<Spanned<String>>,
    /// Whether to look for a duplicate ID in all partitions.
    #[serde(default)]
    pub(crate) global_ids: bool,
    pub(crate) history: Option<String>,
    /// The type of each field that callers send but that is not stored.
    #[serde(default)]
    pub(crate) fields: Members<Spanned<String>>,
    /// The expression of each column that is computed before the event is routed.
    #[serde(default)]
    pub(crate) inputs: Members<Spanned<Shorthand<InputDefinition>>>,
    #[serde(default)]
    pub(crate) unknown_fields: UnknownFields,
    /// The columns whose fields may be missing even if that suggests a rename.
    #[serde(default)]
    pub(crate) optional_fields: Vec<Spanned<String>>,
    /// The columns that are tokenized and never stored in plaintext.
    #[serde(default)]
    pub(crate) tokens: Vec<Spanned<String>>,
    pub(crate) label: Option<Spanned<String>>,
    /// Additional label columns, which are set after the decision.
    #[serde(default)]
    pub(crate) later: Vec<Spanned<String>>,
    /// The time after which an accepted event without a label counts as genuine.
    pub(crate) label_delay: Option<Spanned<String>>,
    /// The labels that count as fraud.
    pub(crate) fraud: Option<Vec<String>>,
    /// The amount column that reports sum.
    pub(crate) money: Option<Spanned<String>>,
    /// The ISO 4217 code of all amounts.
    pub(crate) currency: Option<Spanned<String>>,
    /// The column that holds each event's ISO 4217 code.
    pub(crate) currency_column: Option<Spanned<String>>,
    pub(crate) minor_units: Option<Spanned<bool>>,
    /// Whether to raise an alert for each decision that a late event would have changed.
    pub(crate) alert_if_late: Option<Spanned<bool>>,
    /// The columns that store decision fields and the values of expressions.
    #[serde(default)]
    pub(crate) columns: Members<Spanned<String>>,
    /// The constants that replace the caller's values in the row of a declined event.
    #[serde(default)]
    pub(crate) declined: Members<Spanned<toml::Value>>,
    pub(crate) store: Option<Spanned<StoredDecisions>>,
    /// Whether the policy's tables move to disk only if they are declared `TIERED`.
    #[serde(default)]
    pub(crate) in_memory: bool,
}

/// The `store` key of `[event]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StoredDecisions {
    All,
    Flagged,
}

impl PolicyDefinition {
    /// Returns the rules that are compiled, which excludes those with `enabled = false`.
    pub(crate) fn enabled_rules(&self) -> impl Iterator<Item = &RuleDefinition> {
        self.rules.iter().filter(|rule| rule.enabled != Some(false))
    }

    /// Returns the entries of `[http.body]`, followed by those of `record` in `[kafka]`.
    pub(crate) fn mappings(&self) -> impl Iterator<Item = &(String, Spanned<Shorthand<InputDefinition>>)> {
        let body = self.http.as_ref().and_then(|http| http.body.as_ref());
        let record = self.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        body.into_iter().chain(record).flat_map(|inputs| &inputs.0)
    }

    pub(crate) fn is_source_field(&self, name: &str) -> bool {
        self.event.iter().flat_map(|event| &event.fields.0).any(|(known, _)| known.eq_ignore_ascii_case(name))
    }
}

impl EventDefinition {
    /// Returns the name by which rules refer to the event history.
    pub(crate) fn history_name(&self) -> String {
        self.history.clone().unwrap_or_else(|| self.table.get_ref().to_ascii_lowercase())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EntityDefinition {
    pub(crate) column: String,
    /// The table with one row per entity.
    pub(crate) row: Option<String>,
    /// `strict`, or the maximum staleness as a duration.
    pub(crate) read: Option<String>,
    /// A column that has the same value in all events of one entity, such as its tenant.
    pub(crate) within: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpDefinition {
    pub(crate) path: Spanned<String>,
    pub(crate) format: Option<Spanned<String>>,
    #[serde(default)]
    pub(crate) codes: Members<Spanned<String>>,
    pub(crate) body: Option<Members<Spanned<Shorthand<InputDefinition>>>>,
    pub(crate) answer: Option<Members<Spanned<String>>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InputDefinition {
    pub(crate) from: String,
    /// The exclusive lower bound.
    pub(crate) above: Option<i64>,
    /// The inclusive lower bound.
    pub(crate) at_least: Option<i64>,
    /// The exclusive upper bound.
    pub(crate) below: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DialectDefinition {
    /// The ISO 8583 field layouts that differ from the standard.
    pub(crate) fields: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaDefinition {
    pub(crate) topic: Spanned<String>,
    #[serde(default)]
    pub(crate) format: Option<Spanned<String>>,
    pub(crate) record: Option<Members<Spanned<Shorthand<InputDefinition>>>>,
    pub(crate) on_error: Option<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PublishDefinition {
    pub(crate) stream: Spanned<String>,
    #[serde(default)]
    pub(crate) columns: Members<Spanned<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListDefinition {
    /// The event column whose values the list holds.
    #[serde(rename = "of")]
    pub(crate) column: String,
    /// The initial entries, used only when the list is created.
    #[serde(default)]
    pub(crate) first: Vec<String>,
    #[serde(default, rename = "match")]
    pub(crate) matching: Matching,
}

/// A penalty, a reward or a tag.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LedgerDefinition {
    /// The entity that holds the ledger's entries.
    #[serde(rename = "of")]
    pub(crate) entity: String,
    pub(crate) lasts: String,
    #[serde(default)]
    pub(crate) decays: bool,
    pub(crate) most: Option<i64>,
    pub(crate) most_a_day: Option<i64>,
    /// The event column that identifies the other party.
    pub(crate) counterpart: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReviewDefinition {
    /// The daily review capacity.
    pub(crate) a_day: u32,
    /// The time from a decision until its review is due.
    pub(crate) within: Option<Spanned<String>>,
}

/// A trained model. See docs/guides/models.md.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ModelDefinition {
    pub(crate) file: Spanned<String>,
    pub(crate) inputs: Option<Vec<Spanned<String>>>,
    pub(crate) samples: Option<Spanned<String>>,
    pub(crate) missing: Option<f64>,
    pub(crate) class: Option<usize>,
    /// The result of loading the files, which the policy's groups of delayed rules share.
    #[serde(skip)]
    pub(super) loaded: std::sync::OnceLock<Result<super::models::LoadedModel, String>>,
}

/// A decision table in a CSV file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TableDefinition {
    pub(crate) name: Spanned<String>,
    pub(crate) file: Spanned<String>,
    /// The hit policy: `first` or `all`.
    pub(crate) hits: Option<Spanned<String>>,
    pub(crate) group: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RuleDefinition {
    pub(crate) name: Spanned<String>,
    pub(crate) when: Spanned<String>,
    enabled: Option<bool>,
    pub(crate) group: Option<String>,
    #[serde(default)]
    pub(crate) points: i64,
    pub(crate) action: Option<String>,
    pub(crate) severity: Option<Spanned<String>>,
    /// The message template for analysts and the caller.
    pub(crate) reason: Option<Spanned<String>>,
    /// The customer-facing message template.
    pub(crate) customer: Option<Spanned<String>>,
    #[serde(rename = "advise")]
    pub(crate) advice: Option<String>,
    #[serde(default)]
    pub(crate) precedence: Precedence,
    /// The delay between the decision and the evaluation of this rule.
    pub(crate) after: Option<Spanned<String>>,
    /// The values to write to columns of entity rows.
    #[serde(default)]
    pub(crate) set: Members<Spanned<toml::Value>>,
    /// Points for penalties and rewards.
    #[serde(default, rename = "give")]
    pub(crate) ledger_points: Members<Spanned<i64>>,
    #[serde(default)]
    pub(crate) tag: Vec<Spanned<String>>,
    /// The lists to add the event's value to, each with the entry's lifetime.
    #[serde(default)]
    pub(crate) list: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScoreDefinition {
    /// The cap on the total points of each group.
    #[serde(default)]
    pub(crate) groups: Members<i64>,
    /// An expression for the score, which can use `points`.
    pub(crate) value: Option<Spanned<String>>,
    /// The minimum percentage of rules that must be evaluated. Below it, the score is -1.
    pub(crate) coverage: Option<Spanned<i64>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LevelDefinition {
    pub(crate) from: Spanned<i64>,
    pub(crate) level: String,
    pub(crate) action: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OtherwiseDefinition {
    pub(crate) action: Option<String>,
    /// The action for a caller whose deadline has passed.
    pub(crate) past_deadline: Option<String>,
    /// The action if a rule exceeds the scan limit.
    pub(crate) past_scan_limit: Option<String>,
    #[serde(default)]
    pub(crate) set: Members<Spanned<toml::Value>>,
}

/// The entries of a TOML table, in file order.
#[derive(Debug)]
pub(crate) struct Members<T>(pub(crate) Vec<(String, T)>);

impl<T> Default for Members<T> {
    fn default() -> Members<T> {
        Members(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Members<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Members<T>, D::Error> {
        struct InOrder<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for InOrder<T> {
            type Value = Members<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members<T>, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }

        deserializer.deserialize_map(InOrder(PhantomData))
    }
}

/// A TOML table, or a string that is shorthand for a table with its other keys omitted.
#[derive(Debug)]
pub(crate) struct Shorthand<T>(pub(crate) T);

impl<'de, T: Deserialize<'de> + From<String>> Deserialize<'de> for Shorthand<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Shorthand<T>, D::Error> {
        struct TextOrTable<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de> + From<String>> Visitor<'de> for TextOrTable<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or a table")
            }

            fn visit_str<E>(self, text: &str) -> Result<T, E> {
                Ok(T::from(text.to_string()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map))
            }
        }

        deserializer.deserialize_any(TextOrTable(PhantomData)).map(Shorthand)
    }
}

impl From<String> for EntityDefinition {
    fn from(column: String) -> EntityDefinition {
        EntityDefinition { column, ..EntityDefinition::default() }
    }
}

impl From<String> for InputDefinition {
    fn from(from: String) -> InputDefinition {
        InputDefinition { from, ..InputDefinition::default() }
    }
}

impl From<String> for ListDefinition {
    fn from(column: String) -> ListDefinition {
        ListDefinition { column, ..ListDefinition::default() }
    }
}

/// Returns whether the server added `file` to the pack. Attachments hold the shadow rules, the guards, the
/// table schema and the topic list, so that these change at the same log position as the rules. They are not
/// part of the ruleset.
pub fn is_attachment(file: &str) -> bool {
    file.starts_with('@')
}
