//! `tollgate demo payments`: a server in this process with a pack of rules in a folder, payments over HTTP
//! and over Kafka, and a live table that shows what the rules make of them. The rules may be changed
//! meanwhile.

mod rules;
mod run;
mod stats;
mod view;

use super::{announce, ports::Ports, topic_reader::TopicReader};
use crate::{
    cli::{
        demo::workload::{self, Seconds},
        options,
        output::{print_json, print_line, program},
        serve::{start_logging, with_packs},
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
use tollgate_config::{Config, Listen, packs};
use tollgate_loadgen::simulate::drive::{self, DriverContext, Rate};
use tollgate_registry::Registry;
use tollgate_rules::bundled::PAYMENTS;
use tollgate_sys::stop::{self, StopSignal};
use view::View;

/// Judge payments by a pack of rules that can be changed meanwhile, with a live table
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PaymentsDemo {
    /// Payments a second over HTTP, or max
    #[arg(long, value_name = "N", default_value = "200", value_parser = workload::rate)]
    rate: Rate,
    /// Payments a second over Kafka
    #[arg(long, value_name = "N", default_value_t = 100.0, value_parser = options::positive)]
    kafka_rate: f64,
    /// Where the log and the snapshots are; the rules are beside it, in payments-pack
    #[arg(long, value_name = "DIR", default_value = "tollgate-payments", value_parser = options::path())]
    data_dir: PathBuf,
    #[command(flatten)]
    seconds: Seconds,
    #[command(flatten)]
    ports: Ports,
    /// Print the summary as one line of JSON, the only one on standard output
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
The rules are written to ./payments-pack, unless they are there. Change a threshold in payments-pack/assess.toml, and
put it in force from a second terminal: the table shows the difference. A new directory gets a month of past
payments, for back-tests and reports.
Examples:
  tollgate demo payments
  tollgate rules deploy payments-pack
  tollgate demo payments --rate 3000 --seconds 30 --json";

/// The folder of the rules.
const FOLDER: &str = "payments-pack";
/// A bank's file, beside it.
const CHARGEBACKS: &str = "payments-chargebacks.csv";
const DECISIONS: &str = "DECISIONS";
const GROUP: &str = "tollgate-demo-payments";
/// How often the live table is drawn.
const DRAW_EVERY: Duration = Duration::from_secs(1);
/// Records that may wait for the Kafka port.
const KAFKA_WINDOW: u32 = 10_000;

impl PaymentsDemo {
    pub(super) fn run(self, registry: Registry) -> Result<ExitCode> {
        start_logging("warn")?;
        let stop = StopSignal::on_signals()?;
        let is_new = !self.data_dir.exists();
        let (listen, replaced) = self.ports.choose(Listen::default())?;
        replaced.iter().for_each(|line| eprintln!("{line}"));
        let folder = self.data_dir.parent().unwrap_or(Path::new("")).join(FOLDER);
        packs::write(&folder, PAYMENTS)?;
        let pack = packs::read(&folder)?.name;
        let mut config = Config {
            data_dir: self.data_dir.clone(),
            create_data_dir: true,
            listen,
            packs: vec![folder.clone()],
            ..Config::default()
        };
        config.security.admits_simulators = true;
        let registry = with_packs(registry, &config.packs)?;
        let node = Node::start(config, Arc::new(registry))?;
        announce(&node, &self.data_dir, is_new);
        eprintln!("{}", how_to_change(&folder, node.http_address));
        let past = is_new.then(|| folder.with_file_name(CHARGEBACKS));
        let outcome = prepare(&node, &pack, past).and_then(|()| self.simulate(&node, &pack, &stop));
        eprintln!("stopping the server");
        node.stop();
        let (facts, failed) = outcome?;
        if self.json {
            print_json(&Json::Object(facts.json()))?;
        } else {
            print_line(facts.text().trim_end())?;
        }
        failed?;
        Ok(ExitCode::SUCCESS)
    }

    /// What the run came to, and the error that ended it, if one did.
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
        let (mut view, mut next) = (View::new(), run.began());
        loop {
            next += DRAW_EVERY;
            let told = stop.wait_until(stop::earlier(next, drive.end));
            if told || stop::has_passed(drive.end) {
                break;
            }
            view.draw(run.facts(node), run.take_interval());
        }
        view.end();
        stop.stop();
        let seconds = run.began().elapsed().as_secs_f64();
        let failed = simulators.join();
        reader.finish(run.transactions());
        Ok((PaymentStats { seconds, ..run.facts(node) }, failed))
    }
}

/// `chargebacks`: the node is to get a past, and this file the frauds in it that have no label yet.
fn prepare(node: &Node, pack: &str, chargebacks: Option<PathBuf>) -> Result<()> {
    let (server, http) = (node.volt_address.into(), node.http_address.into());
    drive::payments::prepare(&server, &http)?;
    let Some(file) = chargebacks else { return Ok(()) };
    // The folder may have rules of another day, which need not take these payments.
    match drive::payments::make_past(&server, &http, pack) {
        Ok(ids) => {
            let lines: String = ids.into_iter().map(|id| id + ",chargeback\n").collect();
            fs::write(&file, lines).with_context(|| format!("{} could not be written", file.display()))?;
            eprintln!("there is a month of past payments; {} has its last chargebacks", file.display());
        }
        Err(error) => eprintln!("last month's payments could not be made: {error:#}"),
    }
    Ok(())
}

/// What to do in a second terminal.
fn how_to_change(folder: &Path, http: SocketAddr) -> String {
    let (program, shown) = (program(), folder.display());
    let server = if http.port() == HTTP_PORT { String::new() } else { format!(" --http {http}") };
    format!(
        "the rules are in {shown}: change {shown}/assess.toml, then `{program} rules deploy {shown}{server}` in a \
         second terminal\nthe console is at http://{http}/"
    )
}
