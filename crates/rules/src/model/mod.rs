//! The data model: a compiled [`Policy`] and its parts.
//!
//! This module depends on the expression language, but on no other part of the rule engine.

mod counters;
mod dialect;
mod evaluation;
mod event;
mod event_time;
mod ids;
mod input;
mod json_message;
mod logic;
mod matching;
mod outputs;
mod policies;
mod policy;
mod rule;
mod scoring;
mod sources;
mod text;
mod texts;
mod trigger;

pub(crate) use counters::Declines;
pub use counters::{DecisionCounters, PolicyStats};
pub(crate) use dialect::{Content, Layout};
pub use dialect::{Dialect, Encoding};
pub use evaluation::{Evaluation, NO_SCORE, outcome_name};
pub(crate) use evaluation::{NO_LEVEL, ObservedEvent};
pub use event::EventTable;
pub(crate) use event_time::{NEVER_US, TimeBounds, TimeMode, UNIT_HINT};
pub(crate) use ids::push_hex;
pub use ids::{DecisionId, PolicyId, Ruleset, decision_id, hex, parse_id};
pub use input::{Conversion, Input, InputBounds, OnError};
pub(crate) use json_message::json_message;
pub use logic::RuleLogic;
pub(crate) use logic::rule_positions;
pub use matching::{LIST_MARKER, Matching};
pub(crate) use outputs::ColumnSource;
pub use outputs::{OutputField, Outputs, ReviewState};
pub use policies::{Policies, PolicyName};
pub(crate) use policy::FollowUp;
pub use policy::Policy;
pub use rule::{Guard, Rule};
pub(crate) use rule::{Precedence, SideEffect, in_same_table, is_before};
pub(crate) use scoring::{GROUPS_MAX, Level, SCORE_MAX, Scoring};
pub use sources::{DataSources, EntityPath, HistoryPath, LedgerKind, ListUse};
pub(crate) use sources::{Ledger, ListsTable, SystemTables, reads_other_partitions};
pub(crate) use text::{TOKEN_BYTES, TOKEN_PREFIX, clip, text_of, with_text_of, words};
pub use text::{is_token, iso};
pub(crate) use texts::TEXTS_BYTES_MAX;
pub use texts::Texts;
pub use trigger::{Format, HttpEndpoint, KafkaEndpoint, Schedule, SchemaFormat, Trigger, is_server_path};
