//! `bench lifecycle`: times analysts' operations on a node with a large history, and measures their effect on
//! live payments.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::contenders::tollgate::{Purpose, Tollgate};
use crate::contenders::{Contender, Options};
use crate::transit::random::Random;
use crate::wire::volt::{Parameter, any_reply, encode_call};
use crate::{clock, machine};

pub(crate) const LIVE_PER_SECOND: u64 = 2_000;
/// A higher payment rate, at which a node with few cores schedules backtests differently.
const HIGH_LOAD_PER_SECOND: u64 = 10_000;
const FINDINGS: i32 = 2_000;
const EVENTS_PER_USER: i32 = 20;

const SCHEMA: &str = "
CREATE TABLE payments (user_id INTEGER NOT NULL, id INTEGER NOT NULL, cents INTEGER NOT NULL, at TIMESTAMP NOT NULL,
  action VARCHAR(8 BYTES) NOT NULL, label VARCHAR(16 BYTES));
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
";

const POLICY: &str = r#"
policy = "pay"
event = { table = "payments", time = "at", id = "id", label = "label" }
entities = { user = "user_id" }
lists = { blocked = "user_id" }
tags = { watched = { of = "user", lasts = "1d" } }
let = { past = 'user.payments.within("30d")' }
otherwise = { action = "PASS" }
[[rule]]
name = "known"
when = 'user.watched || user_id in lists.blocked'
action = "BLOCK"
[[rule]]
name = "unlike_before"
when = 'past.size() >= 5 && cents * past.size() > 3 * past.map(p, p.cents).sum()'
action = "REVIEW"
"#;

const FINDING: &str = "[[rule]]\nname = 'probe'\nafter = '0s'\nwhen = 'cents == 0'\ntag = ['watched']\n";

/// The duration of one operation, and payment latency while it ran.
pub(crate) struct Phase {
    pub(crate) label: String,
    pub(crate) seconds: f64,
    /// p50, p99, p99.9.
    pub(crate) latency_ms: [f64; 3],
}

impl Phase {
    fn new(label: &str, start_ns: u64, mut latencies_ns: Vec<u64>) -> Phase {
        latencies_ns.sort_unstable();
        let ms = |quantile: f64| {
            latencies_ns
                .get((latencies_ns.len() as f64 * quantile) as usize)
                .map_or(0.0, |ns| *ns as f64 / 1e6)
        };

        let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
        eprintln!("{label}: {seconds:.1} s");
        Phase { label: label.to_owned(), seconds, latency_ms: [0.5, 0.99, 0.999].map(ms) }
    }
}

pub(crate) fn run(events: i32, options: &Options) -> Result<Vec<Phase>> {
    let node = Tollgate::start(options, "sync", Purpose::State)?;
    let directory = tempfile::tempdir()?;
    let pack = &directory.path().join("lifecycle");
    let ids = &directory.path().join("ids.csv");
    write_pack(pack, POLICY)?;
    node.deploy(pack)?;

    let mut load = Load {
        socket: node.connect()?,
        users: events / EVENTS_PER_USER,
        next_id: 0,
        per_second: LIVE_PER_SECOND,
    };
    load.fill(events)?;

    let import_rows = events / 10;
    std::fs::write(ids, (0..import_rows).map(|id| format!("{}\n", id * 10)).collect::<String>())?;
    machine::settle()?;

    let idle = |seconds| {
        clock::pause(Duration::from_secs_f64(seconds));
        Ok(())
    };

    // As a control experiment, measure how unrelated CPU-bound work on the machine affects tail latency.
    let busy = || {
        let until_ns = clock::now_ns() + 3_000_000_000;
        while clock::now_ns() < until_ns {}
        Ok(())
    };

    let count = |args: &[&str], target: &Path, pointer: &str, minimum: i32| {
        let found = node.rules(args, target)?.pointer(pointer).and_then(serde_json::Value::as_i64);
        ensure!(
            found >= Some(minimum.into()),
            "{args:?}: {pointer} is {found:?}, expected at least {minimum}"
        );
        Ok(())
    };

    write_pack(pack, &POLICY.replace("> 3 *", "> 2 *"))?;
    // Let background work from the initial load finish, so that it does not inflate the baseline.
    load.send_during("warming up", || idle(3.0))?;

    let mut phases = Vec::new();
    for per_second in [LIVE_PER_SECOND, HIGH_LOAD_PER_SECOND] {
        load.per_second = per_second;
        let rate =
            if per_second == LIVE_PER_SECOND { String::new() } else { format!("{per_second} payments/s: ") };
        let backtest = load.send_during(&format!("{rate}backtest of {events} events"), || {
            count(&["backtest"], pack, "/policies/0/after/decisions", events)
        })?;
        let seconds = backtest.seconds;
        phases.extend([backtest, load.send_during(&format!("{rate}none"), || idle(seconds))?]);
    }

    load.per_second = LIVE_PER_SECOND;
    phases.extend([
        load.send_during("`rules verify`", || {
            count(&["verify"], Path::new("lifecycle"), "/policies/0/after/decisions", events)
        })?,
        load.send_during("busy loop in another process", busy)?,
        load.send_during(&format!("import of {import_rows} chargebacks"), || {
            count(&["label", "--as", "chargeback", "lifecycle.pay"], ids, "/labelled", import_rows)
        })?,
        load.send_during("`rules report`", || {
            count(&["report"], pack, "/policies/0/all/frauds", import_rows)
        })?,
        load.send_during(&format!("import of {import_rows} list entries"), || {
            count(&["edit-list", "blocked", "--file"], ids, "/put", import_rows)
        })?,
    ]);

    write_pack(pack, &[POLICY, FINDING].concat())?;
    node.deploy(pack)?;

    let mut findings = None;
    phases.push(load.send_during("one timer per payment", || {
        findings = Some(measure_finding_delay(node.connect()?)?);
        Ok(())
    })?);
    phases.extend(findings);
    Ok(phases)
}

fn write_pack(directory: &Path, policy: &str) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    std::fs::write(directory.join("schema.sql"), SCHEMA)?;
    std::fs::write(directory.join("pay.toml"), policy)
}

fn payment(handle: u64, values: [i32; 3]) -> Vec<u8> {
    let mut call = Vec::new();
    encode_call("pay", handle, &values.map(Parameter::Integer), &mut call);
    call
}

/// Reads the next reply, and returns its handle and whether the action is `BLOCK`.
pub(crate) fn reply(from: &mut impl Read) -> Result<(u64, bool)> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    from.take(u32::from_be_bytes(length).into()).read_to_end(&mut frame)?;

    let (_, handle, result) = any_reply(&frame)?.context("truncated reply")?;
    Ok((handle, result.map_err(anyhow::Error::msg)?.windows(5).any(|word| word == b"BLOCK")))
}

/// Measures the time from a payment that triggers the asynchronous rule until the user is blocked. User and
/// payment IDs are negative to avoid collisions with the background load.
fn measure_finding_delay(mut socket: TcpStream) -> Result<Phase> {
    let start_ns = clock::now_ns();
    let mut latencies_ns = Vec::new();
    let mut id = 0;
    for user in 1..=FINDINGS {
        let sent_ns = clock::now_ns();
        for cents in 0.. {
            id -= 1;
            socket.write_all(&payment(0, [-user, id, cents]))?;
            let (_, is_blocked) = reply(&mut socket)?;
            if is_blocked {
                break;
            }

            ensure!(cents < 100_000, "the user was not blocked after 100,000 payments");
        }
        latencies_ns.push(clock::now_ns() - sent_ns);
    }

    Ok(Phase::new("delay until a tag takes effect", start_ns, latencies_ns))
}

struct Load {
    socket: TcpStream,
    users: i32,
    next_id: i32,
    per_second: u64,
}

impl Load {
    fn next(&mut self, handle: u64) -> Vec<u8> {
        let id = self.next_id;
        self.next_id += 1;

        let mut random = Random::new(id as u64);
        let user = random.below(self.users as u32) as i32;
        let cents = 1 + random.below(10_000) as i32;
        payment(handle, [user, id, cents])
    }

    fn fill(&mut self, events: i32) -> Result<()> {
        let mut replies = BufReader::new(self.socket.try_clone()?);
        let bar = indicatif::ProgressBar::new(events as u64);
        let reader = std::thread::spawn(move || {
            bar.wrap_iter(0..events).try_for_each(|_| reply(&mut replies).map(drop))
        });

        while self.next_id < events && !reader.is_finished() {
            let calls: Vec<u8> = (self.next_id..events).take(1_000).flat_map(|_| self.next(0)).collect();
            self.socket.write_all(&calls)?;
        }

        reader.join().expect("reader thread panicked")
    }

    /// Sends payments at a fixed rate while `work` runs. Each call's handle is its scheduled send time.
    fn send_during(&mut self, label: &str, work: impl FnOnce() -> Result<()> + Send) -> Result<Phase> {
        let mut replies = BufReader::new(self.socket.try_clone()?);
        let start_ns = clock::now_ns();
        std::thread::scope(|scope| {
            let work = scope.spawn(work);
            let (sent, awaited) = mpsc::channel();
            let latency_ns =
                move |()| reply(&mut replies).map(|(due_ns, _)| clock::now_ns().saturating_sub(due_ns));
            let reader = scope.spawn(move || awaited.into_iter().map(latency_ns).collect::<Result<Vec<_>>>());
            let mut due_ns = start_ns;

            while !work.is_finished() && sent.send(()).is_ok() {
                due_ns += 1_000_000_000 / self.per_second;
                clock::pause(Duration::from_nanos(due_ns.saturating_sub(clock::now_ns())));
                let call = self.next(due_ns);
                self.socket.write_all(&call)?;
            }

            drop(sent);
            work.join().expect("worker thread panicked")?;
            Ok(Phase::new(label, start_ns, reader.join().expect("reader thread panicked")?))
        })
    }
}
