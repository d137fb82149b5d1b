//! Fixtures shared by the test targets `all` and `compat`: server processes, clusters, protocol clients and
//! test data. They require only Rust, a C compiler and a POSIX shell.

pub(crate) mod ad_hoc;
pub(crate) mod avro;
pub(crate) mod cells;
pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod documents;
pub(crate) mod event_files;
pub(crate) mod faults;
pub(crate) mod files;
pub(crate) mod http;
pub(crate) mod import;
pub(crate) mod kafka_client;
pub(crate) mod lake;
pub(crate) mod line;
pub(crate) mod node;
pub(crate) mod postgres;
pub(crate) mod postgres_client;
pub(crate) mod programs;
pub(crate) mod scores;
pub(crate) mod security;
pub(crate) mod server;
pub(crate) mod stream;
pub(crate) mod traces;
pub(crate) mod wait;

pub(crate) use server::{Server, Settings};

/// Chooses the number of seeds, rows or rounds of a test. `cargo xtask nightly` selects the larger number.
pub(crate) fn scale<T>(regular: T, nightly: T) -> T {
    if std::env::var_os("TOLLGATE_NIGHTLY").is_some() { nightly } else { regular }
}
