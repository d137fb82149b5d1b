//! The command-line interface, with one module per subcommand.
//!
//! The exit code is 0 on success, 1 if the operation failed and 2 for a usage error.

mod accounts;
mod audit;
mod backup;
mod call;
mod cells;
mod cluster;
mod completions;
#[cfg(feature = "demo")]
mod demo;
mod explain;
mod export;
mod import;
mod init;
mod log;
mod logging;
mod new;
mod program;
mod promote;
#[cfg(feature = "demo")]
#[cfg(test)]
mod reference;
mod restore;
mod rules;
mod schema;
mod serve;
mod sql;
mod status;
mod stream;
mod time;
mod webhook;

#[doc(hidden)]
pub use load::rows_of_csv;

pub use program::Program;

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::{io, process::ExitCode, sync::LazyLock};
use tollgate_cli_core::{load, node, options, output, source};

#[derive(Parser)]
#[command(name = "tollgate", version, about = ABOUT, after_help = examples(), max_term_width = 110)]
#[command(long_version = LONG_VERSION.as_str())]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const ABOUT: &str = "An in-memory, transactional risk store with stored procedures and rules.";

/// The output of `--version`. `-V` prints only the first line.
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let features = [
        ("cloud", cfg!(feature = "cloud")),
        ("demo", cfg!(feature = "demo")),
        ("kafka-tls", cfg!(feature = "kafka-tls")),
        ("otlp", cfg!(feature = "otlp")),
        ("protobuf", cfg!(feature = "protobuf")),
    ];

    let enabled =
        features.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    format!("{}\nfeatures: {}", env!("CARGO_PKG_VERSION"), if enabled.is_empty() { "none" } else { &enabled })
});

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
  tollgate rules check packs/payments           validate a rule pack
  tollgate explain tx1001                       show why a payment was declined
  tollgate status                               show server health and statistics
  tollgate cluster status                       show the leader and replication state
  tollgate user add ann --roles admin           create the first user, which enables authentication
  tollgate backup /backups/gate                 back up a running node

Select a node with --url or TOLLGATE_URL. To authenticate, set TOLLGATE_API_KEY, or TOLLGATE_USER and
TOLLGATE_PASSWORD (or TOLLGATE_PASSWORD_FILE). To trust a private CA, set TOLLGATE_CA_FILE.
Run `tollgate COMMAND --help` for details on a command.";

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
    Rules(Box<rules::Rules>),
    Explain(explain::Explain),
    Status(status::Status),
    Cluster(cluster::Cluster),
    Cells(cells::Cells),
    User(accounts::User),
    Role(accounts::Role),
    ApiKey(accounts::ApiKey),
    Audit(audit::Audit),
    Stream(stream::Stream),
    Import(import::Import),
    Export(export::Export),
    Webhook(webhook::Webhook),
    Log(log::Log),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Promote(promote::Promote),
    Completions(completions::Completions),
}

/// Runs the command given in the process arguments.
pub fn main(program: Program) -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Clap also reports `--help` and `--version` as errors, with exit code 0.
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
            logging::report_fatal(&error);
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
        Command::Cells(cells) => cells.run(),
        Command::User(user) => user.run(),
        Command::Role(role) => role.run(),
        Command::ApiKey(key) => key.run(),
        Command::Audit(audit) => audit.run(),
        Command::Stream(stream) => stream.run(),
        Command::Import(import) => import.run(),
        Command::Export(export) => export.run(),
        Command::Webhook(webhook) => webhook.run(),
        Command::Log(log) => log.run(),
        Command::Backup(backup) => backup.run(),
        Command::Restore(restore) => restore.run(),
        Command::Promote(promote) => promote.run(),
        Command::Completions(completions) => completions.run(),
    }
}

/// Returns whether the reader closed standard output, as `head` does.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause
            .downcast_ref::<output::OutputError>()
            .is_some_and(|error| error.0.kind() == io::ErrorKind::BrokenPipe)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_argument_and_value_has_help() {
        let root = Cli::command();
        let mut pending = vec![&root];
        while let Some(command) = pending.pop() {
            let name = command.get_name();
            assert!(command.get_about().is_some(), "{name}");

            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{name} {}", argument.get_id());
                if argument.get_action().takes_values() && !argument.is_hide_possible_values_set() {
                    for value in argument.get_possible_values() {
                        assert!(value.get_help().is_some(), "{name} {}", value.get_name());
                    }
                }
            }

            pending.extend(command.get_subcommands());
        }
    }

    #[test]
    fn every_client_command_has_the_url_option() {
        let local = [
            "demo",
            "init",
            "new",
            "serve",
            "cluster init",
            "rules new",
            "rules check",
            "rules task",
            "rules test",
            "log",
            "restore",
            "completions",
        ];

        let root = Cli::command();
        let mut pending = vec![(String::new(), &root)];
        let mut missing = Vec::new();
        while let Some((path, command)) = pending.pop() {
            if local.contains(&path.trim()) {
                continue;
            }

            let url = command.get_arguments().find(|argument| argument.get_long() == Some("url"));
            let is_shared =
                url.is_some_and(|url| url.get_help().unwrap().to_string().contains(node::URL_VARIABLE));
            pending.extend(
                command.get_subcommands().map(|child| (format!("{path} {}", child.get_name()), child)),
            );
            if !is_shared && !command.is_subcommand_required_set() {
                missing.push(path);
            }
        }

        assert!(missing.is_empty(), "commands without --url: {missing:?}");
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
    fn durations_can_have_several_units() {
        for command in [
            "rules edit-list blocked ann --for",
            "rules suppress pack.policy ann --for",
            "rules label pack.policy a.csv --label-delay",
            "backup copies --keep",
            "cluster drain --wait",
        ] {
            let line = format!("tollgate {command} 1h30m");
            assert!(Cli::try_parse_from(line.split(' ')).is_ok(), "{line}");
        }
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        for invalid in [
            &["tollgate"][..],
            &["tollgate", "fly"],
            &["tollgate", "load", "T"],
            &["tollgate", "call"],
            &["tollgate", "status", "--volt-address", "http://x"],
            &["tollgate", "simulate", "riders", "--rate", "fast"],
            &["tollgate", "simulate", "riders", "--rate", "-5"],
        ] {
            let error = Cli::try_parse_from(invalid).err().expect("parsing should fail");
            assert_eq!(error.exit_code(), 2, "{invalid:?}");
        }
    }
}
