//! Every test that needs the built server, or the whole repository, in one program so that it is linked once:
//! a module for each behaviour. `cargo test --test all MODULE` runs one.

#![allow(clippy::unwrap_used, reason = "what a test unwraps says where it failed")]

mod avro;
mod backup;
mod backup_to_s3;
mod cluster;
mod command_line;
mod console;
mod defects;
mod exactly_once;
mod examples;
mod export;
mod full_node;
mod golden;
mod hostile;
mod invariants;
mod java_client;
mod kafka_clients;
mod kafka_keeping;
mod kafka_lag;
mod kafka_port;
mod kill9;
mod lake;
mod long_calls;
mod new_project;
mod online_ddl;
mod packages;
mod postgres;
mod python_client;
mod readme;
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
