//! What the TOML files of a pack say, as read: names are not looked up, expressions not compiled.
//! docs/guides/rules.md and the pages that it links describe each key.

use crate::model::{Matching, Precedence, TimeMode};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::{fmt, marker::PhantomData};
use toml::Spanned;

/// One policy: a file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyDefinition {
    pub(crate) policy: Spanned<String>,
    pub(crate) procedure: Option<Spanned<String>>,
    /// A compiled procedure that asks it.
    pub(crate) asked_by: Option<Spanned<String>>,
    /// It is run by the clock.
    pub(crate) every: Option<Spanned<String>>,
    pub(crate) at: Option<Spanned<String>>,
    pub(crate) zone: Option<Spanned<String>>,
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
    /// The stream for what rules find that answer nobody.
    pub(crate) alerts: Option<PublishDefinition>,
    pub(crate) review: Option<ReviewDefinition>,
    #[serde(default, rename = "let")]
    pub(crate) lets: Members<Spanned<String>>,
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
    /// What its actions mean for the counters: accept, review, reject or block.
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
    pub(crate) history: Option<String>,
    /// Columns that are never stored in clear.
    #[serde(default)]
    pub(crate) tokens: Vec<Spanned<String>>,
    pub(crate) label: Option<Spanned<String>>,
    /// More columns that are set later.
    #[serde(default)]
    pub(crate) later: Vec<Spanned<String>>,
    /// The labels that count as fraud.
    pub(crate) fraud: Option<Vec<String>>,
    /// The value that reports add up.
    pub(crate) money: Option<Spanned<String>>,
    /// A late event is followed by an alert for each decision that it would have changed.
    pub(crate) alert_if_late: Option<Spanned<bool>>,
    /// Columns that get what was decided.
    #[serde(default)]
    pub(crate) columns: Members<Spanned<String>>,
}

impl EventDefinition {
    /// What rules call the earlier events.
    pub(crate) fn history_name(&self) -> String {
        self.history.clone().unwrap_or_else(|| self.table.get_ref().to_ascii_lowercase())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EntityDefinition {
    pub(crate) column: String,
    /// A table with one row for each.
    pub(crate) row: Option<String>,
    /// `strict`, or how old it may be.
    pub(crate) read: Option<String>,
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
    /// The number must be greater.
    pub(crate) above: Option<i64>,
    /// The number must be less.
    pub(crate) below: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DialectDefinition {
    /// Fields of ISO 8583 that are not laid out as the standard says.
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
    /// The column that it has values of.
    pub(crate) of: String,
    /// Its entries when it is made.
    #[serde(default)]
    pub(crate) first: Vec<String>,
    #[serde(default, rename = "match")]
    pub(crate) matching: Matching,
}

/// A penalty, a reward or a tag.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LedgerDefinition {
    /// The entity that holds it.
    pub(crate) of: String,
    pub(crate) lasts: String,
    #[serde(default)]
    pub(crate) decays: bool,
    pub(crate) most: Option<i64>,
    pub(crate) most_a_day: Option<i64>,
    /// The value of the event that says whom the holder dealt with.
    pub(crate) counterpart: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReviewDefinition {
    /// How many reviews there are people for.
    pub(crate) a_day: u32,
    /// How long after its decision a review is due.
    pub(crate) within: Option<Spanned<String>>,
}

/// A trained model: docs/guides/models.md.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ModelDefinition {
    pub(crate) file: Spanned<String>,
    pub(crate) inputs: Vec<Spanned<String>>,
}

/// A decision table in a CSV file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TableDefinition {
    pub(crate) name: Spanned<String>,
    pub(crate) file: Spanned<String>,
    /// `first` or `all`.
    pub(crate) hits: Option<Spanned<String>>,
    pub(crate) group: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RuleDefinition {
    pub(crate) name: Spanned<String>,
    pub(crate) when: Spanned<String>,
    pub(crate) group: Option<String>,
    #[serde(default)]
    pub(crate) points: i64,
    pub(crate) action: Option<String>,
    pub(crate) severity: Option<Spanned<String>>,
    /// For analysts, and for whoever asked.
    pub(crate) reason: Option<Spanned<String>>,
    /// For the customer.
    pub(crate) customer: Option<Spanned<String>>,
    pub(crate) advise: Option<String>,
    #[serde(default)]
    pub(crate) precedence: Precedence,
    /// It runs so long after the decision.
    pub(crate) after: Option<Spanned<String>>,
    /// Columns of entities' rows.
    #[serde(default)]
    pub(crate) set: Members<Spanned<toml::Value>>,
    /// Points for penalties and rewards.
    #[serde(default)]
    pub(crate) give: Members<Spanned<i64>>,
    #[serde(default)]
    pub(crate) tag: Vec<Spanned<String>>,
    /// Lists that the event's value is put on, and for how long.
    #[serde(default)]
    pub(crate) list: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScoreDefinition {
    /// What the rules of a group give together at most.
    #[serde(default)]
    pub(crate) groups: Members<i64>,
    /// Of `points`; a number from 0 to 100.
    pub(crate) value: Option<Spanned<String>>,
    /// Percent of the rules that must have been judged; with fewer the score is -1.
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
    #[serde(default)]
    pub(crate) set: Members<Spanned<toml::Value>>,
}

/// The members of a table, in the order of the file.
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
                f.write_str("a text or a table")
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
    fn from(of: String) -> ListDefinition {
        ListDefinition { of, ..ListDefinition::default() }
    }
}

/// Returns whether the server added `file` to the pack. Attachments hold the shadow rules, the guards, the
/// table schema and the topic list, so that these change at the same log position as the rules. They are not
/// part of the ruleset.
pub fn is_attachment(file: &str) -> bool {
    file.starts_with('@')
}
