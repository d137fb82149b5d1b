//! `bench soak`: sends checkouts at a constant rate for several TTL periods, to show whether CPU time, memory
//! and disk space stay level once most rows are on disk and expire as fast as they arrive.

mod report;

use super::workload::{Checkout, TIMED, Workload};
use crate::{
    cli::SoakArgs,
    clock,
    contenders::{
        Contender as _,
        tollgate::{Purpose, Tollgate},
    },
    load::{
        callers::{self, CallersResult, Calls},
        connection::Connection,
        open_loop::Schedule,
        tally::Tally,
    },
    machine,
    node::{exports, metrics},
    samples::Samples,
    transit::{random::Random, reference::Outcome},
    wire::http::{HttpCodec, post},
};
use anyhow::{Context as _, Result, bail, ensure};
use report::{READINGS_PER_PERIOD, Reading};
use serde_json::json;
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

const CONNECTIONS: usize = 128;

/// The fraction of the requested rate below which the load no longer counts as constant.
const RATE_SHARE_MIN: f64 = 0.95;

/// The responses of a whole run, and those to the requests of each TTL period.
struct Load {
    total: CallersResult,
    periods: Vec<Tally>,
}

pub(crate) fn run(args: &SoakArgs, samples: &mut Samples) -> Result<()> {
    // An unusable path should fail now, not at the end of a long run.
    fs::write(&args.chart, "").with_context(|| format!("cannot write {}", args.chart.display()))?;

    let node = start(args)?;
    let (readings, Load { total: load, periods }) = measure(&node, args)
        .with_context(|| format!("the run failed; the server log ends with:\n{}", node.log_tail()))?;

    report::record(samples, &readings, &periods, args.memory_mib.into());
    samples.versions.insert("tollgate".to_owned(), node.version());
    fs::write(&args.chart, report::plot(&readings, args.memory_mib.into()))?;
    eprintln!("wrote {}", args.chart.display());

    if let Some(error) = &load.tally.first_failure {
        bail!("{} requests failed, the first with: {error}", load.tally.counts.failed);
    }
    if args.lake {
        let progress = exports::progress(node.http())?;
        ensure!(progress.is_clean() && progress.lag_rows < progress.acknowledged, "{progress:?}");
    }
    ensure!(
        load.per_second() >= RATE_SHARE_MIN * f64::from(args.rate),
        "the node sustained only {:.0} checkouts per second; lower --rate",
        load.per_second()
    );
    Ok(())
}

/// Returns the files of the checkout pack with a TTL. Expiry needs real time, so events get their arrival
/// time, and each window shrinks until it holds as many checkouts as in `bench checkout`, or
/// fits in the TTL.
fn pack(args: &SoakArgs) -> [(&'static str, String); 2] {
    let mut policy = include_str!("../checkouts/checkout.toml").replace("\"replay\"", "\"arrival\"");
    for (window, minutes) in [("1m", 1), ("10m", 10), ("1h", 60)] {
        let checkouts = minutes * 60_000 / TIMED.interval_ms;
        let window_ms = (checkouts * 1000 / i64::from(args.rate)).min(i64::from(args.ttl_seconds) * 1000);
        policy = policy.replace(&format!("\"{window}\""), &format!("\"{window_ms}ms\""));
    }

    let note = match args.note_bytes {
        0 => String::new(),
        bytes => format!(", note VARCHAR({bytes} BYTES)"),
    };
    let end = format!("{note}) USING TTL {} SECONDS ON COLUMN at;", args.ttl_seconds);
    let schema = include_str!("../checkouts/schema.sql").replace("\n);", &end);

    [("checkout.toml", policy), ("schema.sql", schema)]
}

fn start(args: &SoakArgs) -> Result<Tollgate> {
    let mut node = Tollgate::start(&args.tollgate.options(), "sync", Purpose::Speed)?;
    node.stop();
    node.configure(&format!("\n[limits]\nmemory_bytes = '{}MiB'\n", args.memory_mib))?;
    node.restart()?;

    let directory = node.data_dir().with_file_name("checkouts");
    fs::create_dir(&directory)?;
    for (name, text) in pack(args) {
        fs::write(directory.join(name), text)?;
    }

    node.deploy(&directory)?;
    if args.lake {
        let lake = node.data_dir().with_file_name("lake");
        node.stop();
        node.configure(&format!("\n[[export]]\nname = 'lake'\nto = {lake:?}\npacks = ['checkouts']\n"))?;
        node.configure("every_ms = '10s'\n")?;
        node.restart()?;
    }

    machine::settle()?;
    Ok(node)
}

/// Takes readings at fixed times while another thread sends the load. The first reading precedes the load.
fn measure(node: &Tollgate, args: &SoakArgs) -> Result<(Vec<Reading>, Load)> {
    let decisions = Arc::new(AtomicU64::new(0));
    let mut readings = vec![read(node, &decisions)?];

    let load = thread::spawn({
        let address = node.http();
        let args = args.clone();
        let decisions = decisions.clone();
        move || send(address, &args, &decisions)
    });

    let schedule = Schedule::new(clock::now_ns(), READINGS_PER_PERIOD as f64 / f64::from(args.ttl_seconds));
    let count = usize::from(args.periods) * READINGS_PER_PERIOD;
    for number in 1..=count {
        // Once the load has ended, nothing is left to wait for. `join` reports whether it failed.
        if !load.is_finished() {
            let due_ns = schedule.intended_ns(number as u64);
            clock::pause(Duration::from_nanos(due_ns.saturating_sub(clock::now_ns())));
        }

        readings.push(read(node, &decisions)?);
        eprintln!("[{number}/{count}] {}", report::progress(&readings[number - 1..]));
    }

    Ok((readings, load.join().expect("the load generator panicked")?))
}

fn read(node: &Tollgate, decisions: &AtomicU64) -> Result<Reading> {
    let gauges = metrics::fetch(node.http())?;
    Ok(Reading {
        seconds: clock::now_ns() as f64 / 1e9,
        decisions: decisions.load(Relaxed) as f64,
        cpu_seconds: machine::cpu_seconds(node.process_id()),
        resident_bytes: machine::resident_bytes(node.process_id()) as f64,
        used_bytes: metrics::sum(&gauges, "tollgate_memory_used_bytes"),
        row_bytes: metrics::sum(&gauges, "tollgate_table_disk_bytes"),
        file_bytes: metrics::sum(&gauges, "tollgate_disk_tier_bytes"),
        directory_bytes: machine::directory_bytes(&node.data_dir()) as f64,
        checkouts: metrics::sum(&gauges, "tollgate_table_rows{table=\"CHECKOUTS\""),
        disk_checkouts: metrics::sum(&gauges, "tollgate_table_disk_rows{table=\"CHECKOUTS\""),
    })
}

/// Sends the whole load, and counts the successful responses in `decisions`.
fn send(address: SocketAddr, args: &SoakArgs, decisions: &AtomicU64) -> Result<Load> {
    let connect = |_| Connection::<Vec<u8>>::new(TcpStream::connect(address)?, Box::new(HttpCodec));
    let mut connections = (0..CONNECTIONS).map(connect).collect::<Result<Vec<_>>>()?;

    let mut workload = Workload::new(args.seed);
    let mut random = Random::new(args.seed);
    let mut next = || {
        let Checkout { id, card, device, merchant, cents, .. } = workload.generate(&TIMED);
        let mut body =
            json!({ "id": id, "card": card, "device": device, "merchant": merchant, "cents": cents });
        if args.note_bytes > 0 {
            let letters = (0..args.note_bytes).map(|_| char::from(b'a' + random.below(26) as u8));
            body["note"] = String::from_iter(letters).into();
        }

        post("/checkout", &body.to_string())
    };

    let calls_per_period = u64::from(args.rate) * u64::from(args.ttl_seconds);
    let max_calls = u64::from(args.periods) * calls_per_period;
    let calls = Calls { per_second: Some(args.rate.into()), seconds: u32::MAX.into(), max_calls };

    let mut periods = Vec::from_iter((0..args.periods).map(|_| Tally::new()));
    let schedule = Schedule::new(clock::now_ns(), args.rate.into());
    let total = callers::run(&calls, &mut next, &mut connections, &mut |call, reply| {
        let latency_ns = clock::now_ns().saturating_sub(schedule.intended_ns(call));
        periods[(call / calls_per_period) as usize].reply(reply, latency_ns);
        decisions.fetch_add(u64::from(reply.outcome != Outcome::Failed), Relaxed);
    })?;

    Ok(Load { total, periods })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser as _;

    fn parse(options: &[&str]) -> SoakArgs {
        let cli = Cli::parse_from(["bench", "soak"].iter().chain(options));
        let Command::Soak(args) = cli.command else { unreachable!() };
        args
    }

    #[test]
    fn pack_has_ttl_and_scaled_windows() {
        for note in ["--note-bytes=0", "--note-bytes=100"] {
            let files = pack(&parse(&["--rate=1000", "--ttl-seconds=60", note]));
            let policy = &files[0].1;
            assert!(policy.contains("arrival") && policy.contains("\"36000ms\""), "{policy}");
            assert_eq!(policy.matches("within(").count(), policy.matches("ms\")").count(), "{policy}");

            let files = files.map(|(name, text)| (name.to_owned(), text)).into();
            let pack = tollgate_schema::catalog::PackDef { name: "checkouts".to_owned(), files };
            let registry = tollgate_registry::Registry::new().pack(&pack).unwrap();
            let table = registry.catalog().table(registry.catalog().find("checkouts").unwrap());
            assert_eq!(table.ttl.as_ref().unwrap().period_us, 60_000_000);
        }
    }

    #[test]
    #[ignore = "requires the server binary; run by `cargo xtask nightly`"]
    fn short_run_reads_every_gauge() {
        let test_binary = std::env::current_exe().unwrap();
        let mut candidates = test_binary.ancestors().map(|directory| directory.join("tollgate"));
        let binary = candidates.find(|path| path.is_file()).expect("the server has been built");
        let binary = format!("--tollgate={}", binary.display());
        let args = parse(&[&binary, "--rate=200", "--ttl-seconds=1", "--periods=2", "--note-bytes=8000"]);

        // With a longer TTL, the rows are still there for the flush below.
        let node = start(&SoakArgs { ttl_seconds: 3600, ..args.clone() }).unwrap();
        let (readings, load) = measure(&node, &args).unwrap();
        assert_eq!(readings.len(), 2 * READINGS_PER_PERIOD + 1);
        let accepted = Vec::from_iter(load.periods.iter().map(|period| period.counts.accepted));
        assert_eq!(accepted, [200, 200], "{:?}", load.total.tally.first_failure);

        node.post("/api/v1/admin/snapshot", "{}").unwrap();
        assert!(clock::wait_until(Duration::from_secs(60), || {
            let last = read(&node, &AtomicU64::new(0)).unwrap();
            [last.used_bytes, last.row_bytes, last.file_bytes, last.checkouts, last.disk_checkouts]
                .iter()
                .all(|value| *value > 0.0)
        }));
    }
}
