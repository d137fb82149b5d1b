//! The command line: one file a subcommand. Never knows: how a server decides.
//!
//! Exit codes: 0, done; 1, the operation failed; 2, the command line was wrong.

mod accounts;
mod audit;
mod backup;
mod call;
mod cluster;
mod csv_reader;
#[cfg(feature = "demo")]
mod demo;
mod explain;
mod export;
mod init;
mod load;
mod log;
mod new;
mod options;
mod output;
mod program;
mod restore;
mod rules;
mod schema;
mod serve;
mod source;
mod sql;
mod status;
mod stream;
mod time;

#[doc(hidden)]
pub use load::rows_of_csv;

pub use program::Program;

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::{io, process::ExitCode};

#[derive(Parser)]
#[command(name = "tollgate", version, about = ABOUT, after_help = examples(), max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const ABOUT: &str = "An in-memory, transactional risk store: procedures next to the data they judge.";

fn examples() -> String {
    format!("Examples:{}{EXAMPLES}", if cfg!(feature = "demo") { DEMO_EXAMPLES } else { "" })
}

const DEMO_EXAMPLES: &str = "
  tollgate demo                                 run the metro example in one process
  tollgate demo payments                        evaluate payments while you edit the rules
  tollgate demo --nodes 3                       run a cluster and inject failures
  tollgate init --example metro                 configure a server with the metro example
  tollgate simulate riders --rate 5000          send that server 5,000 taps per second";

const EXAMPLES: &str = "
  tollgate init                                 write a commented tollgate.toml
  tollgate serve --config tollgate.toml         start a server
  tollgate new my-store                         create a project for your own stored procedures
  tollgate load ORDERS orders.csv               load a file into a table
  tollgate call ORDERS.select 42                call a stored procedure
  tollgate sql \"SELECT COUNT(*) FROM orders\"    run SQL, including DDL
  tollgate rules check packs/payments           what is wrong with rules of your own
  tollgate explain tx1001                       why a payment was refused
  tollgate status                               how the server is
  tollgate cluster status                       who leads, and who keeps up
  tollgate user add ann --roles admin           the first user: every port asks for a login
  tollgate backup /backups/gate                 copy the state of a running node

Where a node asks for a login, set TOLLGATE_USER and TOLLGATE_PASSWORD (or TOLLGATE_PASSWORD_FILE); where it
speaks TLS, TOLLGATE_CA_FILE. `tollgate COMMAND --help` has more of each.";

#[derive(Subcommand)]
enum Command {
    #[cfg(feature = "demo")]
    #[command(flatten)]
    Demo(demo::DemoCommand),
    Init(init::Init),
    New(new::New),
    Serve(serve::Serve),
    Load(load::Load),
    Call(call::Call),
    Sql(sql::Sql),
    Schema(schema::Schema),
    Rules(rules::Rules),
    Explain(explain::Explain),
    Status(status::Status),
    Cluster(cluster::Cluster),
    User(accounts::User),
    Role(accounts::Role),
    Audit(audit::Audit),
    Stream(stream::Stream),
    Export(export::Export),
    Log(log::Log),
    Backup(backup::Backup),
    Restore(restore::Restore),
}

/// Runs the command given in the process arguments.
pub fn main(program: Program) -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are such errors too, to stdout and with code 0.
            let code = error.exit_code();
            let _ = error.print();
            return ExitCode::from(u8::try_from(code).unwrap_or(2));
        }
    };
    let _flush = tollgate_sys::logging::FlushOnDrop;
    match run(cli.command, program) {
        Ok(code) => code,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            output::print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command, program: Program) -> Result<ExitCode> {
    match command {
        #[cfg(feature = "demo")]
        Command::Demo(demo) => demo.run(),
        Command::Init(init) => init.run(&program),
        Command::New(new) => new.run(),
        Command::Serve(serve) => serve.run(program),
        Command::Load(load) => load.run(),
        Command::Call(call) => call.run(),
        Command::Sql(sql) => sql.run(),
        Command::Schema(schema) => schema.run(),
        Command::Rules(rules) => rules.run(program),
        Command::Explain(explain) => explain.run(),
        Command::Status(status) => status.run(),
        Command::Cluster(cluster) => cluster.run(),
        Command::User(user) => user.run(),
        Command::Role(role) => role.run(),
        Command::Audit(audit) => audit.run(),
        Command::Stream(stream) => stream.run(),
        Command::Export(export) => export.run(),
        Command::Log(log) => log.run(),
        Command::Backup(backup) => backup.run(),
        Command::Restore(restore) => restore.run(),
    }
}

/// Whoever read our output has seen enough.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause.downcast_ref::<output::OutputError>().is_some_and(|e| e.0.kind() == io::ErrorKind::BrokenPipe)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_says_what_it_does() {
        for command in Cli::command().get_subcommands() {
            assert!(command.get_about().is_some(), "{}", command.get_name());
            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{} {}", command.get_name(), argument.get_id());
            }
        }
    }

    #[test]
    fn demo_commands_require_the_demo_feature() {
        let help = Cli::command().render_help().to_string();
        for name in ["demo", "simulate", "replay"] {
            assert_eq!(help.contains(&format!("\n  {name}")), cfg!(feature = "demo"), "{help}");
            assert_eq!(help.contains(name), cfg!(feature = "demo"), "{help}");
        }
        assert_eq!(Cli::try_parse_from(["tollgate", "simulate", "riders"]).is_ok(), cfg!(feature = "demo"));
        assert!(help.contains("tollgate serve --config"), "{help}");
    }

    #[test]
    fn wrong_command_lines_are_usage_errors() {
        for wrong in [
            &["tollgate"][..],
            &["tollgate", "fly"],
            &["tollgate", "load", "T"],
            &["tollgate", "call"],
            &["tollgate", "status", "--server", "http://x"],
            &["tollgate", "simulate", "riders", "--rate", "fast"],
            &["tollgate", "simulate", "riders", "--rate", "-5"],
        ] {
            let error = Cli::try_parse_from(wrong).err().expect("it is refused");
            assert_eq!(error.exit_code(), 2, "{wrong:?}");
        }
    }
}
