//! Integration tests of procedures and rule packs. They share one binary to reduce link time.

#![allow(clippy::unwrap_used, reason = "a failed unwrap reports its location in the test")]

mod oracle;
mod rules;
