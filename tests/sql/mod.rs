//! Column types, constraints, schema changes, scheduled tasks and SQL over HTTP.

mod column_types;
mod constraints;
mod http;
mod online_ddl;
mod other_keys;
mod schema_change;
mod schema_files;
mod tasks;
