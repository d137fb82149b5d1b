//! `tollgate rules`. This module checks and tests rule packs offline. The submodules implement the commands
//! that need a running server.

pub(super) mod api;
mod casework;
mod changes;
mod html_report;
mod import;
mod models;
mod numbers;
pub(super) mod pending;
pub(super) mod pull;
mod replay;
mod reports;
mod scaffold;
mod suggest;
mod uploads;

use super::{
    options,
    output::{counted, print_line},
    program::{Example, Program},
};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use std::{
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_cli_core::task;
use tollgate_node::settings::packs;
use tollgate_registry::{Registry, pack_tests, registry::check_pack};
use tollgate_rules::{
    Diagnostic,
    compile::{batch_plan::BatchPlan, costs},
    deploy::cells,
};
use tollgate_schema::catalog::PackDef;

/// Check, test, deploy and operate rule packs
#[derive(Args)]
pub(super) struct Rules {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a pack with a schema, learned rules and tests from a file of past events
    ///
    /// Infers the column types from the whole file. Options that you omit are guessed, and the guesses are
    /// printed.
    New(scaffold::Scaffold),
    /// Validate packs and estimate the cost of each rule, without a server
    Check {
        #[command(flatten)]
        packs: LocalPacks,
        /// Also check that the packs can run in cells that are divided by this column
        #[arg(long, value_name = "COLUMN")]
        cell_key: Option<String>,
    },
    /// Run the test cases in the packs' `*.test.toml` files, without a server
    Test(LocalPacks),
    #[command(flatten)]
    Change(changes::Change),
    /// List, upload or remove the model files on a server
    Models(models::Models),
    /// Store past events and their labels on a server, without deciding them
    Import(import::Import),
    #[command(flatten)]
    Upload(uploads::Upload),
    #[command(flatten)]
    Casework(casework::Casework),
    /// Run one task of the Python package's `tollgate.spark` on standard input
    #[command(hide = true)]
    Task {
        /// Directory of the pack
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

#[derive(Args)]
struct LocalPacks {
    /// Directories of the packs that will run on the same server
    #[arg(value_name = "DIR", required = true, value_parser = options::path())]
    directories: Vec<PathBuf>,
    /// Include the tables, procedures and rules of an example application
    #[arg(long, value_name = "NAME")]
    example: Option<Example>,
}

impl LocalPacks {
    /// Returns the registry of a new database, to which the packs are added.
    fn registry(&self, program: Program) -> Result<Registry> {
        let is_enabled = program.enables_compiled_schemas(self.example)?;
        Ok(if is_enabled { program.into_registry() } else { Registry::new() })
    }
}

impl Rules {
    pub(super) fn run(self, program: Program) -> Result<ExitCode> {
        match self.command {
            Command::New(scaffold) => scaffold.run(),
            Command::Check { packs, cell_key } => {
                check_together(&packs.registry(program)?, &packs.directories, cell_key.as_deref())
            }
            Command::Test(packs) => test(&packs.registry(program)?, &packs.directories),
            Command::Change(change) => change.run(),
            Command::Models(models) => models.run(),
            Command::Import(import) => import.run(),
            Command::Upload(upload) => upload.run(),
            Command::Casework(casework) => casework.run(),
            Command::Task { directory } => {
                task::run(&directory, io::stdin().lock(), io::BufWriter::new(io::stdout()))?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

fn exit_code(succeeded: bool) -> ExitCode {
    if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Checks each pack in a registry that contains the preceding packs.
fn check_together(registry: &Registry, directories: &[PathBuf], cell_key: Option<&str>) -> Result<ExitCode> {
    let mut with_packs = None;
    let mut succeeded = true;
    for directory in directories {
        match check(with_packs.as_ref().unwrap_or(registry), directory)? {
            Some((checked, pack)) => {
                print_costs(&checked, &pack)?;
                print_line(&format!("{}: no errors", directory.display()))?;
                with_packs = Some(checked);
            }
            None => succeeded = false,
        }
    }

    if let Some((key, checked)) = cell_key.zip(with_packs).filter(|_| succeeded) {
        cells::check(checked.catalog(), checked.policies(), key)?;
        print_line(&format!("can run in cells with the key {key}"))?;
    }

    Ok(exit_code(succeeded))
}

fn print_costs(registry: &Registry, pack: &PackDef) -> Result<()> {
    for policy in registry.policies().of_pack(&pack.name) {
        print_line(&format!("rule costs for {}:", policy.id.name))?;
        for cost in costs::rule_costs(policy) {
            print_line(&format!("  {}: {}", cost.rules.join(", "), cost.text))?;
        }

        let required = policy.logic.omittable_required_fields(&policy.event).join(", ");
        if !required.is_empty() {
            let name = &policy.id.name;
            print_line(&format!(
                "rules of {name} match if these are missing, unless in optional_fields: {required}"
            ))?;
        }

        let optional = policy.logic.needed_optional_fields(&policy.event).join(", ");
        if !optional.is_empty() {
            let name = &policy.id.name;
            print_line(&format!(
                "rules of {name} that need these optional fields do not match without them: {optional}"
            ))?;
        }

        if let Some(max_age) = policy.event.lowered_max_age() {
            print_line(&format!("{} rejects events that are more than {max_age} late", policy.id.name))?;
        }

        if policy.stores_decisions() {
            let plan = match BatchPlan::new(policy, registry.catalog(), false) {
                Ok(plan) => plan.to_string(),
                Err(reason) => format!("none, because {reason}"),
            };
            print_line(&format!("Spark plan for {}: {plan}", policy.id.name))?;
        }
    }
    Ok(())
}

/// Checks a pack and prints its diagnostics. Returns `None` if it has errors.
fn check(registry: &Registry, directory: &Path) -> Result<Option<(Registry, PackDef)>> {
    let pack = packs::read(directory)?;
    let (checked, diagnostics) = match check_pack(registry, &pack) {
        Ok((registry, warnings)) => (Some(registry), warnings),
        Err(diagnostics) => (None, diagnostics),
    };

    for diagnostic in diagnostics {
        let file = directory.join(&diagnostic.file).display().to_string();
        print_line(&Diagnostic { file, ..diagnostic }.to_string())?;
    }

    Ok(checked.map(|registry| (registry, pack)))
}

fn test(registry: &Registry, directories: &[PathBuf]) -> Result<ExitCode> {
    let mut with_packs = None;
    let mut packs = Vec::new();
    let mut outcomes = Vec::new();
    for directory in directories {
        let Some((checked, pack)) = check(with_packs.as_ref().unwrap_or(registry), directory)? else {
            return Ok(ExitCode::FAILURE);
        };
        packs.push(pack);
        with_packs = Some(checked);
    }

    // Packs can share lists, so each is tested with all of them loaded.
    for pack in &packs {
        outcomes.extend(pack_tests::run(with_packs.as_ref().unwrap_or(registry), pack)?);
    }

    if outcomes.is_empty()
        && let Some(directory) = directories.last()
    {
        bail!("{} has no test cases; put the tests for NAME.toml in NAME.test.toml", directory.display());
    }

    for outcome in &outcomes {
        let result =
            outcome.failure.as_ref().map_or("ok".to_string(), |failure| format!("FAILED: {failure}"));
        print_line(&format!("{}: {}: {result}", outcome.file, outcome.name))?;
    }

    let failed = outcomes.iter().filter(|outcome| outcome.failure.is_some()).count();
    print_line(&format!("{}, {failed} failed", counted(outcomes.len(), "case")))?;
    Ok(exit_code(failed == 0))
}
