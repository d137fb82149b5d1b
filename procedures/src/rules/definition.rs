//! What the TOML files of a pack say, as read: names are not looked up, expressions not compiled.
//! docs/RULES.md and the pages that it links describe each key.

use super::model::{Matching, Precedence, TimeMode};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::{fmt, marker::PhantomData};
use toml::Spanned;

/// One policy: a file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PolicyDefinition {
    pub(super) policy: Spanned<String>,
    pub(super) procedure: Option<Spanned<String>>,
    /// A compiled procedure that asks it.
    pub(super) asked_by: Option<Spanned<String>>,
    /// It is run by the clock.
    pub(super) every: Option<Spanned<String>>,
    pub(super) at: Option<Spanned<String>>,
    pub(super) zone: Option<Spanned<String>>,
    pub(super) event: Option<EventDefinition>,
    #[serde(default)]
    pub(super) entities: Members<Spanned<Shorthand<EntityDefinition>>>,
    pub(super) http: Option<HttpDefinition>,
    pub(super) kafka: Option<KafkaDefinition>,
    pub(super) iso8583: Option<DialectDefinition>,
    pub(super) publish: Option<PublishDefinition>,
    #[serde(default)]
    pub(super) lists: Members<Spanned<Shorthand<ListDefinition>>>,
    #[serde(default)]
    pub(super) penalties: Members<Spanned<LedgerDefinition>>,
    #[serde(default)]
    pub(super) rewards: Members<Spanned<LedgerDefinition>>,
    #[serde(default)]
    pub(super) tags: Members<Spanned<LedgerDefinition>>,
    /// The stream for what rules find that answer nobody.
    pub(super) alerts: Option<PublishDefinition>,
    pub(super) review: Option<ReviewDefinition>,
    #[serde(default, rename = "let")]
    pub(super) lets: Members<Spanned<String>>,
    #[serde(default)]
    pub(super) models: Members<ModelDefinition>,
    #[serde(default, rename = "table")]
    pub(super) tables: Vec<TableDefinition>,
    #[serde(default, rename = "rule")]
    pub(super) rules: Vec<RuleDefinition>,
    pub(super) score: Option<ScoreDefinition>,
    #[serde(default, rename = "level")]
    pub(super) levels: Vec<LevelDefinition>,
    pub(super) otherwise: Option<OtherwiseDefinition>,
    /// What its actions mean for the counters: accept, review, reject or block.
    #[serde(default)]
    pub(super) actions: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventDefinition {
    pub(super) table: Spanned<String>,
    pub(super) time: Spanned<String>,
    pub(super) time_mode: Option<Spanned<TimeMode>>,
    /// Durations by which a caller's timestamp may be behind and ahead of the clock.
    pub(super) max_age: Option<Spanned<String>>,
    pub(super) max_ahead: Option<Spanned<String>>,
    pub(super) id: Option<Spanned<String>>,
    pub(super) history: Option<String>,
    /// Columns that are never stored in clear.
    #[serde(default)]
    pub(super) tokens: Vec<Spanned<String>>,
    pub(super) label: Option<Spanned<String>>,
    /// More columns that are set later.
    #[serde(default)]
    pub(super) later: Vec<Spanned<String>>,
    /// The labels that count as fraud.
    pub(super) fraud: Option<Vec<String>>,
    /// The value that reports add up.
    pub(super) money: Option<Spanned<String>>,
    /// A late event is followed by an alert for each decision that it would have changed.
    pub(super) alert_if_late: Option<Spanned<bool>>,
    /// Columns that get what was decided.
    #[serde(default)]
    pub(super) columns: Members<Spanned<String>>,
}

impl EventDefinition {
    /// What rules call the earlier events.
    pub(super) fn history_name(&self) -> String {
        self.history.clone().unwrap_or_else(|| self.table.get_ref().to_ascii_lowercase())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EntityDefinition {
    pub(super) column: String,
    /// A table with one row for each.
    pub(super) row: Option<String>,
    /// `strict`, or how old it may be.
    pub(super) read: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HttpDefinition {
    pub(super) path: Spanned<String>,
    pub(super) format: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) codes: Members<Spanned<String>>,
    pub(super) body: Option<Members<Spanned<Shorthand<InputDefinition>>>>,
    pub(super) answer: Option<Members<Spanned<String>>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct InputDefinition {
    pub(super) from: String,
    /// The number must be greater.
    pub(super) above: Option<i64>,
    /// The number must be less.
    pub(super) below: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DialectDefinition {
    /// Fields of ISO 8583 that are not laid out as the standard says.
    pub(super) fields: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KafkaDefinition {
    pub(super) topic: Spanned<String>,
    #[serde(default)]
    pub(super) format: Option<Spanned<String>>,
    pub(super) record: Option<Members<Spanned<Shorthand<InputDefinition>>>>,
    pub(super) on_error: Option<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PublishDefinition {
    pub(super) stream: Spanned<String>,
    #[serde(default)]
    pub(super) columns: Members<Spanned<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListDefinition {
    /// The column that it has values of.
    pub(super) of: String,
    /// Its entries when it is made.
    #[serde(default)]
    pub(super) first: Vec<String>,
    #[serde(default, rename = "match")]
    pub(super) matching: Matching,
}

/// A penalty, a reward or a tag.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LedgerDefinition {
    /// The entity that holds it.
    pub(super) of: String,
    pub(super) lasts: String,
    #[serde(default)]
    pub(super) decays: bool,
    pub(super) most: Option<i64>,
    pub(super) most_a_day: Option<i64>,
    /// The value of the event that says whom the holder dealt with.
    pub(super) counterpart: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReviewDefinition {
    /// How many reviews there are people for.
    pub(super) a_day: u32,
    /// How long after its decision a review is due.
    pub(super) within: Option<Spanned<String>>,
}

/// A trained model: docs/MODELS.md.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ModelDefinition {
    pub(super) file: Spanned<String>,
    pub(super) inputs: Vec<Spanned<String>>,
}

/// A decision table in a CSV file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TableDefinition {
    pub(super) name: Spanned<String>,
    pub(super) file: Spanned<String>,
    /// `first` or `all`.
    pub(super) hits: Option<Spanned<String>>,
    pub(super) group: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleDefinition {
    pub(super) name: Spanned<String>,
    pub(super) when: Spanned<String>,
    pub(super) group: Option<String>,
    #[serde(default)]
    pub(super) points: i64,
    pub(super) action: Option<String>,
    pub(super) severity: Option<Spanned<String>>,
    /// For analysts, and for whoever asked.
    pub(super) reason: Option<Spanned<String>>,
    /// For the customer.
    pub(super) customer: Option<Spanned<String>>,
    pub(super) advise: Option<String>,
    #[serde(default)]
    pub(super) precedence: Precedence,
    /// It runs so long after the decision.
    pub(super) after: Option<Spanned<String>>,
    /// Columns of entities' rows.
    #[serde(default)]
    pub(super) set: Members<Spanned<toml::Value>>,
    /// Points for penalties and rewards.
    #[serde(default)]
    pub(super) give: Members<Spanned<i64>>,
    #[serde(default)]
    pub(super) tag: Vec<Spanned<String>>,
    /// Lists that the event's value is put on, and for how long.
    #[serde(default)]
    pub(super) list: Members<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ScoreDefinition {
    /// What the rules of a group give together at most.
    #[serde(default)]
    pub(super) groups: Members<i64>,
    /// Of `points`; a number from 0 to 100.
    pub(super) value: Option<Spanned<String>>,
    /// Percent of the rules that must have been judged; with fewer the score is -1.
    pub(super) coverage: Option<Spanned<i64>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LevelDefinition {
    pub(super) from: Spanned<i64>,
    pub(super) level: String,
    pub(super) action: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OtherwiseDefinition {
    pub(super) action: Option<String>,
    /// The action for a caller whose deadline has passed.
    pub(super) past_deadline: Option<String>,
    #[serde(default)]
    pub(super) set: Members<Spanned<toml::Value>>,
}

/// The members of a table, in the order of the file.
#[derive(Debug)]
pub(super) struct Members<T>(pub(super) Vec<(String, T)>);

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

/// A table, or the text that stands for one whose other keys are left out.
#[derive(Debug)]
pub(super) struct Shorthand<T>(pub(super) T);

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

/// Whether the server has put a file into a pack: it keeps the [`shadow`], the [`guards`], the schema of
/// its tables and the list of its topics there, so that they change at one position of the log like the rules
/// themselves. They are no part of the ruleset.
pub fn is_attachment(file: &str) -> bool {
    file.starts_with('@')
}
