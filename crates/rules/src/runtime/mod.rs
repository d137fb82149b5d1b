//! Evaluates events and commits each decision atomically with its side effects.
//!
//! Start at [`decide`], the stored procedure of a policy. This module also maintains the state that rules
//! read and write (ledgers, lists, labels and suppressions), and runs delayed and scheduled rules.

pub mod backfill;
pub mod backlog;
pub mod backlog_entries;
pub mod buffers;
pub mod callee;
pub mod cases;
mod cells;
pub mod control_group;
pub mod decide;
pub mod decision_ids;
pub mod dry_run;
pub mod evaluation;
mod fast_path;
pub mod guards;
pub mod holders;
pub mod inputs;
pub mod journal;
pub mod label_times;
mod labeled_rows;
pub mod labels;
mod late_events;
pub mod ledgers;
pub mod lists;
pub mod notifications;
pub mod orphans;
pub mod output_rows;
mod overflow;
pub mod ownership;
pub mod precedence;
pub mod retention;
mod retries;
pub mod routing;
mod scan_limit;
pub mod schedules;
pub mod side_effects;
pub mod stored_decision;
pub mod suppression;
pub mod system_tables;
pub mod timers;
pub mod undeclared;
pub mod unflagged;
