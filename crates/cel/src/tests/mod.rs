//! Tests of the whole language: texts go in, values come out.

mod conformance;
mod errors;
mod functions;
mod oracle;
mod packs;
mod random;
mod reference;
mod semantics;
mod support;
