//! `tollgate demo payments`: sends a marketplace's checkouts to an in-process server and shows live decision
//! statistics. The rule pack is written to disk so that it can be edited and redeployed during the run.

mod history;
mod rules;
mod stats;
mod view;

use super::{announce, node_stats::NodeStats, ports::Ports, simulators::Simulators};
use crate::{
    cli::{
        demo::workload::{self, Seconds},
        logging::start_logging,
        node::URL_VARIABLE,
        options,
        output::{print_json, print_line, program},
        rules::pull::record_base,
    },
    server::Node,
};
use anyhow::Result;
use clap::Args;
use parking_lot::Mutex;
use rules::ActiveRules;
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
use tollgate_loadgen::simulate::drive::{self, DriverContext, Rate, payments::PaymentTally};
use tollgate_node::settings::packs;
use tollgate_registry::Registry;
use tollgate_rules::bundled::SHOP;
use tollgate_sys::{
    clock,
    stop::{self, StopSignal},
};
use view::View;

/// Evaluate a marketplace's payments with rules that you can edit while the demo runs
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PaymentsDemo {
    /// Payments per second, or `max`
    #[arg(long, value_name = "N", default_value = "0.5", value_parser = workload::rate)]
    rate: Rate,
    /// Data directory; the rules are written to `demo-packs/shop` next to it
    #[arg(long, value_name = "DIR", default_value = "tollgate-payments", value_parser = options::path())]
    data_dir: PathBuf,
    /// Days of history to generate in a new data directory
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u8).range(1..))]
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
A new data directory is seeded with a month of history, including a card-testing attack, a fraud ring,
chargebacks and open cases. The rules are written to ./demo-packs/shop unless that directory exists. Change a
threshold in its checkout.toml and deploy it from a second terminal to see the effect.
Examples:
  tollgate demo payments
  tollgate rules deploy demo-packs/shop
  tollgate demo payments --rate 3000 --seconds 30 --json";

const PACK: &str = "shop";
/// The parent of the pack's directory, which keeps it apart from a `shop` that the user has created.
const PACKS_DIRECTORY: &str = "demo-packs";
const REDRAW_INTERVAL: Duration = Duration::from_secs(2);

impl PaymentsDemo {
    pub(super) fn run(self) -> Result<ExitCode> {
        start_logging("warn", tollgate_config::LogFormat::Text)?;
        let stop = StopSignal::on_signals()?;

        // An empty directory counts as new. `remove_dir` fails for any other.
        let is_new = !self.data_dir.exists() || fs::remove_dir(&self.data_dir).is_ok();
        let (listen, replaced) = self.ports.choose(Listen::default())?;
        for line in replaced {
            eprintln!("{line}");
        }

        let pack_dir = self.data_dir.with_file_name(PACKS_DIRECTORY).join(PACK);
        if packs::write(&pack_dir, SHOP)? {
            // Otherwise, deploying an edit would conflict with the deployments in the generated history.
            let ruleset = tollgate_rules::ruleset(&packs::read(&pack_dir)?);
            record_base(&pack_dir, &ruleset.to_string())?;
        }

        let mut config = Config {
            data_dir: self.data_dir.clone(),
            create_data_dir: true,
            listen,
            allow_breaking_changes: true,
            ..Config::default()
        };

        let registry = Arc::new(Registry::without_compiled_schemas());
        let mut earlier_frauds = Vec::new();
        if is_new {
            earlier_frauds = history::generate(&config, registry.clone(), self.history_days, &stop)?;
        }

        config.security.admits_simulators = true;
        let node = Node::start(config, registry)?;
        announce(&node, &self.data_dir, is_new);
        eprintln!("{}", deploy_instructions(&pack_dir, node.http_address));

        let outcome = self.simulate(&node, earlier_frauds, &stop);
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

    /// Runs the simulator. Returns the statistics and the error that ended the run, if any.
    fn simulate(
        &self,
        node: &Node,
        earlier_frauds: Vec<String>,
        stop: &Arc<StopSignal>,
    ) -> Result<(PaymentStats, Result<()>)> {
        let began = clock::now();
        let mut rules = ActiveRules::new(PACK);
        rules.begin(&node.router().registry(), began);

        let tally = Arc::new(Mutex::new(PaymentTally::default()));
        let mut stats = || {
            let now = clock::now();
            rules.observe(&node.router().registry(), now);
            PaymentStats {
                seconds: now.duration_since(began).as_secs_f64(),
                payments: tally.lock().clone(),
                rule_hits: rules.hits(),
                rulesets: rules.rulesets(),
                active_rules: rules.text(now),
                node: NodeStats::from_status(&node.status()),
            }
        };

        let server = node.volt_address.into();
        let drive = DriverContext { server, stop: stop.clone(), end: self.seconds.end(), window: 1 };
        let http = node.http_address.into();
        let rate = self.rate;
        let shared_tally = tally.clone();
        let mut simulators = Simulators::default();
        simulators.spawn("payments", &drive, move |drive| {
            drive::payments::payments(drive, &http, rate, earlier_frauds, &shared_tally)
        })?;

        let mut view = View::new();
        let mut next = began;
        loop {
            next += REDRAW_INTERVAL;
            let stopped = stop.wait_until(stop::earlier(next, drive.end));
            if stopped || stop::has_passed(drive.end) {
                break;
            }

            view.draw(stats());
        }

        view.end();
        stop.stop();

        let seconds = began.elapsed().as_secs_f64();
        let run_result = simulators.join();
        Ok((PaymentStats { seconds, ..stats() }, run_result))
    }
}

/// Returns instructions for editing and deploying the rules.
fn deploy_instructions(pack_dir: &Path, http: SocketAddr) -> String {
    let program = program();
    let path = pack_dir.display();
    let is_default = http.port() == HTTP_PORT && std::env::var_os(URL_VARIABLE).is_none();
    let server = if is_default { String::new() } else { format!(" --url http://{http}") };

    format!(
        "the rules are in {path}: edit {path}/checkout.toml, then run `{program} rules deploy \
         {path}{server}` in a second terminal\nthe console is at http://{http}/"
    )
}
