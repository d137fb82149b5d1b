//! `tollgate rules`: packs of rules, checked and tested here without a server. On a running one they go
//! through [`changes`], get [`uploads`], and have [`casework`].

pub(super) mod api;
mod casework;
mod changes;
mod csv_file;
mod pull;
mod reports;
mod uploads;

use super::{
    options,
    output::print_line,
    program::{Example, Program},
};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_config::packs;
use tollgate_registry::{Registry, pack_tests, registry::check_pack};
use tollgate_rules::{Diagnostic, compile::costs};
use tollgate_schema::catalog::PackDef;

/// Check, test and deploy rules of your own: packs, which docs/guides/rules.md describes
#[derive(Args)]
pub(super) struct Rules {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Say what is wrong with packs, each error with its place, and what each rule costs
    Check(Folders),
    /// Run the test cases of packs, from their files *.test.toml
    Test(Folders),
    #[command(flatten)]
    Change(changes::Change),
    #[command(flatten)]
    Upload(uploads::Upload),
    #[command(flatten)]
    Casework(casework::Casework),
}

#[derive(Args)]
struct Folders {
    /// The folders of the packs that one server is to have
    #[arg(value_name = "DIR", required = true, value_parser = options::path())]
    folders: Vec<PathBuf>,
    /// Include the tables, procedures and rules of an example application
    #[arg(long, value_name = "NAME")]
    example: Option<Example>,
}

impl Folders {
    /// Returns the registry of a new database, to which the packs are added.
    fn registry(&self, program: Program) -> Result<Registry> {
        let is_enabled = program.enables_compiled_schemas(self.example)?;
        Ok(if is_enabled { program.into_registry() } else { Registry::new() })
    }
}

impl Rules {
    pub(super) fn run(self, program: Program) -> Result<ExitCode> {
        match self.command {
            Command::Check(packs) => check_together(&packs.registry(program)?, &packs.folders),
            Command::Test(packs) => test(&packs.registry(program)?, &packs.folders),
            Command::Change(change) => change.run(),
            Command::Upload(upload) => upload.run(),
            Command::Casework(casework) => casework.run(),
        }
    }
}

fn code(is_fine: bool) -> ExitCode {
    if is_fine { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Checks each pack beside those before it.
fn check_together(registry: &Registry, folders: &[PathBuf]) -> Result<ExitCode> {
    let mut with_packs = None;
    let mut is_fine = true;
    for folder in folders {
        match check(with_packs.as_ref().unwrap_or(registry), folder)? {
            Some((checked, pack)) => {
                print_costs(&checked, &pack)?;
                print_line(&format!("{}: no error", folder.display()))?;
                with_packs = Some(checked);
            }
            None => is_fine = false,
        }
    }
    Ok(code(is_fine))
}

fn print_costs(registry: &Registry, pack: &PackDef) -> Result<()> {
    for policy in registry.policies().of_pack(&pack.name) {
        print_line(&format!("what the rules of {} cost:", policy.id.name))?;
        for cost in costs::rule_costs(policy) {
            print_line(&format!("  {}: {}", cost.rules.join(", "), cost.text))?;
        }
    }
    Ok(())
}

/// Tells what is found. `None`: there is an error among it.
fn check(registry: &Registry, folder: &Path) -> Result<Option<(Registry, PackDef)>> {
    let pack = packs::read(folder)?;
    let (checked, found) = match check_pack(registry, &pack) {
        Ok((registry, warnings)) => (Some(registry), warnings),
        Err(found) => (None, found),
    };
    for finding in found {
        let file = folder.join(&finding.file).display().to_string();
        print_line(&Diagnostic { file, ..finding }.to_string())?;
    }
    Ok(checked.map(|registry| (registry, pack)))
}

fn test(registry: &Registry, folders: &[PathBuf]) -> Result<ExitCode> {
    let (mut with_packs, mut packs, mut outcomes) = (None, Vec::new(), Vec::new());
    for folder in folders {
        let Some((checked, pack)) = check(with_packs.as_ref().unwrap_or(registry), folder)? else {
            return Ok(ExitCode::FAILURE);
        };
        packs.push(pack);
        with_packs = Some(checked);
    }
    // Packs may share lists, so each is tested beside all.
    for pack in &packs {
        outcomes.extend(pack_tests::run(with_packs.as_ref().unwrap_or(registry), pack)?);
    }
    if let ([], [.., folder]) = (&outcomes[..], folders) {
        bail!("{} has no test case: assess.test.toml has those of assess.toml", folder.display());
    }
    for outcome in &outcomes {
        let result =
            outcome.failure.as_ref().map_or("ok".to_string(), |failure| format!("FAILED: {failure}"));
        print_line(&format!("{}: {}: {result}", outcome.file, outcome.name))?;
    }
    let failed = outcomes.iter().filter(|outcome| outcome.failure.is_some()).count();
    print_line(&format!("{} cases, {failed} failed", outcomes.len()))?;
    Ok(code(failed == 0))
}
