//! What the TOML files of a pack say, as read: names are not looked up, expressions not compiled.
//! docs/RULES.md describes each key.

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
    #[allow(dead_code, reason = "said with `every`, and checked with it when timed policies run")]
    pub(super) at: Option<String>,
    #[allow(dead_code, reason = "said with `every`, and checked with it when timed policies run")]
    pub(super) zone: Option<String>,
    pub(super) event: Option<EventDefinition>,
    #[serde(default)]
    pub(super) entities: Members<Spanned<Short<EntityDefinition>>>,
    pub(super) http: Option<HttpDefinition>,
    pub(super) kafka: Option<KafkaDefinition>,
    pub(super) publish: Option<PublishDefinition>,
    #[serde(default)]
    pub(super) lists: Members<Spanned<Short<ListDefinition>>>,
    #[serde(default, rename = "let")]
    pub(super) lets: Members<Spanned<String>>,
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
    pub(super) id: Option<Spanned<String>>,
    pub(super) history: Option<String>,
    pub(super) label: Option<Spanned<String>>,
    /// Columns that get what was decided.
    #[serde(default)]
    pub(super) columns: Members<Spanned<String>>,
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
    pub(super) body: Option<Members<Spanned<Short<InputDefinition>>>>,
    pub(super) answer: Option<Members<Spanned<String>>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct InputDefinition {
    pub(super) from: String,
    /// The number must be greater.
    pub(super) above: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KafkaDefinition {
    pub(super) topic: Spanned<String>,
    #[serde(default)]
    pub(super) format: Option<Spanned<String>>,
    pub(super) record: Option<Members<Spanned<Short<InputDefinition>>>>,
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
    #[allow(dead_code, reason = "it tells the reader what the list holds")]
    pub(super) of: String,
    /// Its entries when it is made.
    #[serde(default)]
    pub(super) first: Vec<String>,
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
    /// Of timed policies: columns of the entity's row.
    pub(super) set: Option<toml::Table>,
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
    #[allow(dead_code, reason = "timed policies are checked, and not run yet")]
    pub(super) set: Option<toml::Table>,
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
pub(super) struct Short<T>(pub(super) T);

impl<'de, T: Deserialize<'de> + From<String>> Deserialize<'de> for Short<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Short<T>, D::Error> {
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
        deserializer.deserialize_any(TextOrTable(PhantomData)).map(Short)
    }
}

impl From<String> for EntityDefinition {
    fn from(column: String) -> EntityDefinition {
        EntityDefinition { column, ..EntityDefinition::default() }
    }
}

impl From<String> for InputDefinition {
    fn from(from: String) -> InputDefinition {
        InputDefinition { from, above: None }
    }
}

impl From<String> for ListDefinition {
    fn from(of: String) -> ListDefinition {
        ListDefinition { of, first: Vec::new() }
    }
}
