//! Integration and simulation tests that require no third-party programs. They are one target so that they
//! are linked once. `cargo test --test all MODULE` runs one module.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod avro;
mod backup;
mod capacity;
mod cluster;
mod column_types;
mod command_line;
mod constraints;
mod custom_procedures;
mod defects;
mod doc_examples;
mod exactly_once;
mod examples;
mod full_node;
mod golden;
mod hostile;
mod http_sql;
mod in_process;
mod invariants;
mod kafka_lag;
mod kafka_port;
mod kafka_retention;
mod kill9;
mod lake;
mod long_calls;
mod new_project;
mod online_ddl;
mod plpgsql;
mod postgres;
mod procedure_results;
mod rules;
mod schema_change;
mod schema_files;
mod scripts;
mod security;
mod server_process;
mod simulator;
mod snapshots;
mod support;
mod system;
mod tasks;
mod traces;
mod workbench;
