//! The schemas that are compiled into the running binary, and whether a new database gets them.

use anyhow::{Result, bail};
use clap::ValueEnum;
use tollgate_registry::Registry;

/// The kind of binary that runs the command line.
pub enum Program {
    /// The `tollgate` binary. Its only compiled schema is the metro example, which is opt-in.
    Standard,
    /// A user's binary, whose compiled schemas are enabled by default.
    Custom(Box<Registry>),
}

/// An example application that `--example` selects.
#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Example {
    /// Metro fare cards with fraud detection
    Metro,
}

impl Program {
    /// Returns whether a new database gets the compiled schemas.
    ///
    /// # Errors
    ///
    /// Fails if this binary does not contain the example.
    pub(super) fn enables_compiled_schemas(&self, example: Option<Example>) -> Result<bool> {
        match (self, example) {
            (Program::Custom(_), None) => Ok(true),
            (Program::Standard, None) => Ok(false),
            (Program::Standard, Some(Example::Metro)) if cfg!(feature = "demo") => Ok(true),
            (_, Some(Example::Metro)) => bail!(
                "this binary does not contain the metro example; use a `tollgate` binary built with the \
                 Cargo feature `demo`"
            ),
        }
    }

    /// Returns the compiled schemas, procedures and packs.
    pub(super) fn into_registry(self) -> Registry {
        match self {
            Program::Standard => crate::product_registry(),
            Program::Custom(registry) => *registry,
        }
    }
}
