//! Tollgate is an in-memory, transactional risk store with stored procedures.
//!
//! This crate assembles the workspace into a server: [`server`] starts and stops a node, and [`cli`] is the
//! command line. ARCHITECTURE.md describes the other crates.
//!
//! To write stored procedures in Rust, import the [`prelude`], add them to a registry, and pass it to
//! [`main`]. [`testing`] runs them without a server.

pub mod cli;

use std::process::ExitCode;
pub use tollgate_procedures::{self as procedures, results, schema, storage};
use tollgate_registry::Registry;
pub use tollgate_registry::testing;
pub use tollgate_server as server;

/// Common imports for a crate with custom stored procedures: `use tollgate::prelude::*;`.
pub mod prelude {
    pub use tollgate_procedures::prelude::*;
    pub use tollgate_registry::Registry;
    pub use tollgate_schema::{catalog::PackDef, value::Value};
    pub use tollgate_sys::allocator::Allocator;
}

#[cfg(panic = "abort")]
compile_error!(
    "Tollgate requires unwinding to roll back a procedure that panics; remove `panic = \"abort\"` from \
     the Cargo profile"
);

/// Runs the command-line interface with the schemas and procedures in `registry`. Call it from your `main`.
pub fn main(registry: Registry) -> ExitCode {
    cli::main(cli::Program::Custom(Box::new(registry)))
}

/// Returns the schemas compiled into the `tollgate` binary: the metro example, with the `demo` feature.
pub fn product_registry() -> Registry {
    #[cfg(feature = "demo")]
    return tollgate_metro::registry();
    #[cfg(not(feature = "demo"))]
    Registry::new()
}

#[cfg(feature = "demo")]
#[cfg(test)]
mod tests {
    #[test]
    fn product_registry_contains_metro_example() {
        let registry = super::product_registry();
        assert!(registry.find("CARDS.insert").is_some() && registry.find("ValidateEntry").is_some());
    }
}
