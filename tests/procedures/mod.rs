//! Compiled stored procedures: their API, their time limits and the bundled examples.

mod custom;
mod doc_examples;
mod examples;
mod idempotency;
mod long_calls;
mod metro_defects;
mod results;
mod scripts;
