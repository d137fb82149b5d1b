//! The command line: one file a subcommand. Never knows: how a server decides.
//!
//! Exit codes: 0, done; 1, the operation failed; 2, the command line was wrong.

mod accounts;
mod audit;
mod backup;
mod call;
mod cluster;
mod demo;
mod explain;
mod export;
mod init;
mod load;
mod log;
mod moment;
mod new;
mod options;
mod output;
mod replay;
mod report;
mod restore;
mod rules;
mod schema;
mod serve;
mod simulate;
mod source;
mod sql;
mod status;
mod stream;
mod terminal;

#[doc(hidden)]
pub use load::rows_of_csv;

use anyhow::Result;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use std::{ffi::OsString, io, process::ExitCode};
use tollgate_procedures::Registry;

#[derive(Parser)]
#[command(name = "tollgate", version, about = ABOUT, after_help = EXAMPLES, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const ABOUT: &str = "An in-memory, transactional risk store: procedures next to the data they judge.";

const EXAMPLES: &str = "\
Examples:
  tollgate demo                                 a whole metro in one process
  tollgate demo payments                        payments, by rules that you change meanwhile
  tollgate demo --nodes 3                       a cluster, whose nodes you kill meanwhile
  tollgate init                                 write a commented tollgate.toml
  tollgate serve --config tollgate.toml         start a server
  tollgate new my-store                         a project with procedures of your own
  tollgate load STATIONS stations.csv           fill a table
  tollgate call ValidateEntry 1 1700000000000 5 1 0
  tollgate sql \"SELECT COUNT(*) FROM cards\"     SQL, DDL too
  tollgate rules check packs/payments           what is wrong with rules of your own
  tollgate explain tx1001                       why a payment was refused
  tollgate status                               how the server is
  tollgate cluster status                       who leads, and who keeps up
  tollgate user add ann --roles admin           the first user: every port asks for a login
  tollgate simulate riders --rate 5000          taps, five thousand a second
  tollgate backup /backups/gate                 copy the state of a running node

Where a node asks for a login, set TOLLGATE_USER and TOLLGATE_PASSWORD (or TOLLGATE_PASSWORD_FILE); where it
speaks TLS, TOLLGATE_CA_FILE. `tollgate COMMAND --help` has more of each.";

#[derive(Subcommand)]
enum Command {
    Demo(demo::Demo),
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
    Simulate(simulate::Simulate),
    Replay(replay::Replay),
    Log(log::Log),
    Backup(backup::Backup),
    Restore(restore::Restore),
}

/// Commands that drive the metro's procedures.
const OF_THE_METRO: [&str; 3] = ["demo", "simulate", "replay"];

fn has_the_metro(registry: &Registry) -> bool {
    ["ValidateEntry", "ProcessExit", "RechargeCard"].iter().all(|name| registry.find(name).is_some())
}

/// The command line of a program with these procedures: the metro's commands are offered only with the
/// metro's.
fn command_line(registry: &Registry) -> clap::Command {
    if has_the_metro(registry) {
        return Cli::command();
    }
    let is_of_the_metro = |line: &&str| {
        let names = OF_THE_METRO.into_iter().chain(["ValidateEntry", "STATIONS"]);
        names.into_iter().any(|name| line.split(' ').any(|word| word == name))
    };
    let examples: Vec<&str> = EXAMPLES.lines().filter(|line| !is_of_the_metro(line)).collect();
    let hide = |command: clap::Command, name| command.mut_subcommand(name, |metro| metro.hide(true));
    OF_THE_METRO.into_iter().fold(Cli::command(), hide).after_help(examples.join("\n"))
}

/// What was asked for, if this program has it.
fn parse(registry: &Registry, words: impl Iterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut command_line = command_line(registry);
    let matches = command_line.try_get_matches_from_mut(words)?;
    let name = matches.subcommand_name().filter(|name| OF_THE_METRO.contains(name));
    if let Some(name) = name.filter(|_| !has_the_metro(registry)) {
        let reason =
            format!("`{name}` is for the metro, whose schema and procedures this program does not have");
        return Err(command_line.error(ErrorKind::InvalidSubcommand, reason));
    }
    Cli::from_arg_matches(&matches)
}

/// Runs the command line of this process with these schemas and procedures.
pub fn main(registry: Registry) -> ExitCode {
    let cli = match parse(&registry, std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are such errors too, to stdout and with code 0.
            let code = error.exit_code();
            let _ = error.print();
            return ExitCode::from(u8::try_from(code).unwrap_or(2));
        }
    };
    let _flush = crate::os::logging::FlushOnDrop;
    match run(cli.command, registry) {
        Ok(code) => code,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            output::print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command, registry: Registry) -> Result<ExitCode> {
    match command {
        Command::Demo(demo) => demo.run(registry),
        Command::Init(init) => init.run(),
        Command::New(new) => new.run(),
        Command::Serve(serve) => serve.run(registry),
        Command::Load(load) => load.run(),
        Command::Call(call) => call.run(),
        Command::Sql(sql) => sql.run(),
        Command::Schema(schema) => schema.run(),
        Command::Rules(rules) => rules.run(&registry),
        Command::Explain(explain) => explain.run(),
        Command::Status(status) => status.run(),
        Command::Cluster(cluster) => cluster.run(),
        Command::User(user) => user.run(),
        Command::Role(role) => role.run(),
        Command::Audit(audit) => audit.run(),
        Command::Stream(stream) => stream.run(),
        Command::Export(export) => export.run(),
        Command::Simulate(simulate) => simulate.run(),
        Command::Replay(replay) => replay.run(),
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
    fn the_metro_s_commands_are_offered_only_with_the_metro_s_procedures() {
        let (metro, own) = (crate::product_registry(), Registry::new());
        let help = |registry| command_line(registry).render_help().to_string();
        for name in OF_THE_METRO {
            assert!(help(&metro).contains(&format!("\n  {name}")), "{name}");
            assert!(!help(&own).contains(name), "{}", help(&own));
        }
        let simulate = |registry| {
            let words = ["tollgate", "simulate", "riders"].map(OsString::from);
            parse(registry, words.into_iter()).map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(simulate(&metro), Ok(()));
        assert!(simulate(&own).unwrap_err().contains("`simulate` is for the metro"));
        assert!(help(&own).contains("tollgate serve --config"), "the other examples stay");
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
