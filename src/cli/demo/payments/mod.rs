//! `tollgate demo payments`: sends payments over HTTP and Kafka to an in-process server and shows live
//! decision statistics. The rule pack is written to disk so that it can be edited and redeployed during the
//! run.

mod history;
mod rules;
mod run;
mod stats;
mod view;

use super::{announce, ports::Ports};
use crate::{
    cli::{
        demo::workload::{self, Seconds},
        logging::start_logging,
        node::URL_VARIABLE,
        options,
        output::{print_json, print_line, program},
        serve::with_packs,
    },
    server::Node,
};
use anyhow::{Context, Result};
use clap::Args;
use run::Run;
use serde_json::Value as Json;
use stats::PaymentStats;
use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};
use tollgate_client::address::HTTP_PORT;
use tollgate_config::{Config, Listen};
use tollgate_loadgen::{
    simulate::drive::{self, DriverContext, Rate},
    topic_reader::TopicReader,
};
use tollgate_node::settings::packs;
use tollgate_registry::Registry;
use tollgate_rules::bundled::PAYMENTS;
use tollgate_sys::stop::{self, StopSignal};
use view::View;

/// Evaluate simulated payments with rules that you can edit while the demo runs
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PaymentsDemo {
    /// Payments per second over HTTP, or `max`
    #[arg(long, value_name = "N", default_value = "200", value_parser = workload::rate)]
    rate: Rate,
    /// Payments per second over Kafka
    #[arg(long, value_name = "N", default_value_t = 100.0, value_parser = options::positive)]
    kafka_rate: f64,
    /// Data directory; the rules are written to `payments-pack` next to it
    #[arg(long, value_name = "DIR", default_value = "tollgate-payments", value_parser = options::path())]
    data_dir: PathBuf,
    /// Days of marketplace history to generate in a new data directory; 0 omits the marketplace
    #[arg(long, value_name = "N", default_value_t = 30)]
    history_days: u8,
    #[command(flatten)]
    seconds: Seconds,
    #[command(flatten)]
    ports: Ports,
    /// Print only the summary to standard output, as one line of JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
The rules are written to ./payments-pack unless that directory exists. Change a threshold in
payments-pack/assess.toml and deploy it from a second terminal to see the effect. A new data directory is
seeded with a month of history, including a card-testing attack, a fraud ring, chargebacks and open cases.
Examples:
  tollgate demo payments
  tollgate rules deploy payments-pack
  tollgate demo payments --rate 3000 --seconds 30 --json";

const PACK_DIRECTORY: &str = "payments-pack";
/// Name of the sample chargeback file, written next to the pack directory.
const CHARGEBACKS: &str = "payments-chargebacks.csv";
const DECISIONS: &str = "DECISIONS";
const GROUP: &str = "tollgate-demo-payments";
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum in-flight Kafka records.
const KAFKA_WINDOW: u32 = 10_000;

impl PaymentsDemo {
    pub(super) fn run(self, registry: Registry) -> Result<ExitCode> {
        start_logging("warn", tollgate_config::LogFormat::Text)?;
        let stop = StopSignal::on_signals()?;

        // An empty directory counts as new. `remove_dir` fails for any other.
        let is_new = !self.data_dir.exists() || fs::remove_dir(&self.data_dir).is_ok();
        let (listen, replaced) = self.ports.choose(Listen::default())?;
        for line in replaced {
            eprintln!("{line}");
        }

        let pack_dir = self.data_dir.parent().unwrap_or(Path::new("")).join(PACK_DIRECTORY);
        packs::write(&pack_dir, PAYMENTS)?;
        let pack = packs::read(&pack_dir)?.name;

        let mut config = Config {
            data_dir: self.data_dir.clone(),
            create_data_dir: true,
            listen,
            packs: vec![pack_dir.clone()],
            allow_breaking_changes: true,
            ..Config::default()
        };

        let registry = Arc::new(with_packs(registry, &config.packs)?);
        if is_new && self.history_days > 0 {
            history::generate(&config, registry.clone(), self.history_days, &stop)?;
        }

        config.security.admits_simulators = true;
        let node = Node::start(config, registry)?;
        announce(&node, &self.data_dir, is_new);
        eprintln!("{}", deploy_instructions(&pack_dir, node.http_address));

        let chargebacks_file = is_new.then(|| pack_dir.with_file_name(CHARGEBACKS));
        let outcome =
            prepare(&node, &pack, chargebacks_file).and_then(|()| self.simulate(&node, &pack, &stop));
        eprintln!("stopping the server");
        node.stop();

        let (stats, run_result) = outcome?;
        if self.json {
            print_json(&Json::Object(stats.json()))?;
        } else {
            print_line(stats.text().trim_end())?;
        }

        run_result?;
        Ok(ExitCode::SUCCESS)
    }

    /// Runs the simulators. Returns the statistics and the error that ended the run, if any.
    fn simulate(
        &self,
        node: &Node,
        pack: &str,
        stop: &Arc<StopSignal>,
    ) -> Result<(PaymentStats, Result<()>)> {
        let server = node.volt_address.into();
        let mut run = Run::new(pack);
        let kafka = node.kafka_address.to_string();
        let reader = TopicReader::start(&kafka, DECISIONS, GROUP, run.decision_counter())?;
        let drive =
            DriverContext { server, stop: stop.clone(), end: self.seconds.end(), window: KAFKA_WINDOW };
        let simulators = run.start(&drive, node, self.rate, self.kafka_rate)?;

        let mut view = View::new();
        let mut next = run.began();
        loop {
            next += REDRAW_INTERVAL;
            let stopped = stop.wait_until(stop::earlier(next, drive.end));
            if stopped || stop::has_passed(drive.end) {
                break;
            }

            view.draw(run.stats(node), run.take_interval());
        }

        view.end();
        stop.stop();

        let seconds = run.began().elapsed().as_secs_f64();
        let run_result = simulators.join();
        reader.finish(run.transactions());
        Ok((PaymentStats { seconds, ..run.stats(node) }, run_result))
    }
}

/// Creates the demo's initial data. If `chargebacks` is set, also generates past payments and writes the IDs
/// of the unlabeled fraudulent ones to that file.
fn prepare(node: &Node, pack: &str, chargebacks: Option<PathBuf>) -> Result<()> {
    let server = node.volt_address.into();
    let http = node.http_address.into();
    drive::payments::prepare(&server, &http)?;

    let Some(file) = chargebacks else { return Ok(()) };
    // Failure is not fatal, because rules edited in an earlier run may not accept these payments.
    match drive::payments::load_history(&server, &http, pack) {
        Ok(ids) => {
            let lines: String = ids.into_iter().map(|id| id + ",chargeback\n").collect();
            fs::write(&file, lines).with_context(|| format!("{} could not be written", file.display()))?;
            eprintln!("generated a month of past payments; recent chargebacks are in {}", file.display());
        }
        Err(error) => eprintln!("cannot generate past payments: {error:#}"),
    }

    Ok(())
}

/// Returns instructions for editing and deploying the rules.
fn deploy_instructions(pack_dir: &Path, http: SocketAddr) -> String {
    let program = program();
    let path = pack_dir.display();
    let is_default = http.port() == HTTP_PORT && std::env::var_os(URL_VARIABLE).is_none();
    let server = if is_default { String::new() } else { format!(" --url http://{http}") };

    format!(
        "the rules are in {path}: edit {path}/assess.toml, then run `{program} rules deploy \
         {path}{server}` in a second terminal\nthe console is at http://{http}/"
    )
}
