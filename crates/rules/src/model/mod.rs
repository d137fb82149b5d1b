//! The data model: a compiled [`Policy`] and its parts.
//!
//! This module depends on the expression language, but on no other part of the rule engine.

mod computed_inputs;
mod control_group;
mod counters;
mod currency;
mod dialect;
mod entity_index;
mod evaluation;
mod event;
mod event_time;
mod features;
mod ids;
mod import_defaults;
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

pub use computed_inputs::Normalizer;
pub(crate) use computed_inputs::{Assignment, ComputedInputs, INPUT_STEPS, SourceField};
pub use control_group::{ControlGroup, MILLION};
pub(crate) use counters::Declines;
pub use counters::{DecisionCounters, PolicyStats};
pub(crate) use currency::is_currency_code;
pub use currency::{AMOUNT_SCALE, Currency, currency_code, scaled_amount};
pub(crate) use dialect::{Content, Layout};
pub use dialect::{Dialect, Encoding};
pub(crate) use evaluation::NO_LEVEL;
pub use evaluation::{Evaluation, NO_SCORE, ObservedEvent, outcome_name};
pub use event::{EventTable, ResultColumns};
pub use event_time::NEVER_US;
pub(crate) use event_time::{TimeBounds, TimeMode, UNIT_HINT};
pub use features::{ComputedOutput, Feature};
pub(crate) use ids::push_hex;
pub use ids::{DecisionId, PolicyId, Ruleset, decision_id, further_decision_id, hex, parse_id};
pub use import_defaults::{ImportDefaults, NumberFormat};
pub use input::{Conversion, Input, InputBounds, InvalidOnError, OnError, UnknownFields};
pub use json_message::json_message;
pub use logic::RuleLogic;
pub(crate) use logic::{ScanLimitAction, rule_positions};
pub use matching::{LIST_MARKER, Matching};
pub use outputs::ColumnSource;
pub use outputs::{OutputField, Outputs, ReviewState};
pub use policies::{Policies, PolicyName};
pub use policy::FollowUp;
pub use policy::Policy;
pub(crate) use policy::unique_keys;
pub use rule::{Guard, Precedence, Rule};
pub(crate) use rule::{SideEffect, in_same_table, is_before};
pub(crate) use scoring::{GROUPS_MAX, SCORE_MAX, ScoreFormula};
pub use scoring::{Level, Scoring};
pub use sources::{
    DataSources, EntityPath, HistoryPath, LabeledHistory, Ledger, LedgerKind, ListUse, RecordTables,
    SystemTables,
};
pub(crate) use sources::{ListsTable, reads_other_partitions};
pub(crate) use text::with_text_of;
pub use text::{clip, text_of, words};
pub(crate) use texts::TEXTS_BYTES_MAX;
pub use texts::Texts;
pub use tollgate_schema::timestamp::iso;
pub use tollgate_schema::token::is_token;
pub(crate) use tollgate_schema::token::{TOKEN_BYTES, TOKEN_PREFIX};
pub use trigger::{
    Format, HistoryRead, HttpEndpoint, KafkaEndpoint, Routing, Schedule, SchemaFormat, Trigger,
    is_server_path,
};
