//! Compatibility tests: third-party clients and services, the browser, and packaging.
//! `cargo xtask compat [FILTER]` installs what they require and runs them. The slowest are marked
//! `#[ignore]`, and run by `cargo xtask nightly [FILTER]`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[allow(dead_code, reason = "the target `all` uses the remaining fixtures")]
mod support;

mod compat {
    mod avro;
    mod backup_to_s3;
    mod brokers;
    mod console;
    mod demo;
    mod documentation;
    mod examples;
    mod export;
    mod import;
    mod java_client;
    mod kafka_clients;
    mod lake;
    mod oidc;
    mod openapi;
    mod packages;
    mod postgres;
    mod python_client;
    mod python_package;
    mod shell;
    mod soak;
    mod spark;
    mod tls;
    mod tools;
    mod traces;
}
