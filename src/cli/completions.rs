//! `tollgate completions`: prints a shell completion script.

use super::{
    Cli,
    output::{OutputError, program},
};
use anyhow::Result;
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use std::{
    io::{self, Write},
    process::ExitCode,
};

/// Print a shell completion script
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Completions {
    /// Shell to generate the script for: `bash`, `zsh`, `fish`, `elvish` or `powershell`
    #[arg(hide_possible_values = true)]
    shell: Shell,
}

const EXAMPLES: &str = "\
Examples:
  source <(tollgate completions bash)    in ~/.bashrc
  source <(tollgate completions zsh)     in ~/.zshrc, after compinit
  tollgate completions fish | source     in ~/.config/fish/config.fish";

impl Completions {
    pub(super) fn run(self) -> Result<ExitCode> {
        let program = program();
        let name = program.rsplit('/').next().unwrap_or(&program);

        // The generator panics on a write error, such as a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), name, &mut script);
        io::stdout().write_all(&script).map_err(OutputError)?;
        Ok(ExitCode::SUCCESS)
    }
}
