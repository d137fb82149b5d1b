//! `bench workbench`: compares the server CPU time of searches and totals at two database sizes.

use crate::{
    clock,
    contenders::{
        Contender, Options,
        tollgate::{Purpose, Tollgate},
    },
    machine,
    rule_lifecycle::reply,
    samples::{Samples, format_number},
    transit::random::Random,
    wire::volt::{Parameter, encode_call},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    time::Duration,
};
use tollgate_rules::model::iso;
use tollgate_sys::http_client::{Url, blocking_client};

const SCHEMA: &str = "
CREATE TABLE payments (user_id INTEGER NOT NULL, id INTEGER NOT NULL, cents INTEGER NOT NULL,
  at TIMESTAMP NOT NULL, label VARCHAR(16 BYTES));
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
";

const POLICY: &str = "
policy = 'pay'
entities.user = 'user_id'
otherwise.action = 'PASS'
score = {}
level = [{ from = 50, level = 'HIGH', action = 'BLOCK' }, { from = 0, level = 'LOW', action = 'PASS' }]
rule = [
  { name = 'small', points = 10, when = 'cents < 2000' },
  { name = 'large', points = 60, when = 'cents > 9700' },
  { name = 'free', points = 80, when = 'cents == 0' },
]
[event]
table = 'payments'
time = 'at'
time_mode = 'arrival'
id = 'id'
label = 'label'
money = 'cents'
currency = 'USD'
";

/// The number of rare decisions at any size, spread evenly. They belong to user 0 and are labeled as fraud.
const RARE: usize = 100;
const CALLS_PER_BATCH: usize = 4_000;
/// The minimum duration of a measurement, which must span many ticks of the CPU clock.
const MEASURE_NS: u64 = 2_000_000_000;

pub(crate) fn run(sizes: [u32; 2], options: &Options, samples: &mut Samples) -> Result<()> {
    let small = measure(sizes[0], options, samples)?;
    let large = measure(sizes[1], options, samples)?;
    let titles = sizes.map(|size| format!("CPU ms at {}", format_number(size.into())));
    for ((name, small), (_, large)) in small.into_iter().zip(large) {
        samples.record(
            "Request",
            name,
            &[(&titles[0], small), (&titles[1], large), ("Ratio", large / small)],
        );
    }

    Ok(())
}

/// Loads a new node, and returns the CPU milliseconds of each kind of request.
fn measure(size: u32, options: &Options, samples: &mut Samples) -> Result<Vec<(&'static str, f64)>> {
    let node = Tollgate::start(options, "async", Purpose::Speed)?;
    let base = format!("http://{}", node.http());
    let client = blocking_client(&base.parse::<Url>()?, None, Duration::from_secs(60))?;
    let get = |path: &str| -> Result<Value> {
        let response = client.get(format!("{base}/api/v1/decisions{path}")).send()?.error_for_status()?;
        Ok(serde_json::from_slice(&response.bytes()?)?)
    };
    let cpu_ms = || machine::cpu_seconds(node.process_id()) * 1e3;
    let start_ms = clock::wall_ms();

    load(&node, size as usize)?;
    let end_ms = clock::wall_ms();
    let is_counted = || {
        get("/totals")
            .is_ok_and(|totals| totals["rows"][0]["count"] == size && totals["rows"][0]["fraud"] == RARE)
    };
    ensure!(clock::wait_until(Duration::from_secs(600), is_counted), "the totals are wrong");

    let columns = [
        ("Decisions/s", f64::from(size) * 1e3 / (end_ms - start_ms) as f64),
        ("Wait for complete totals ms", (clock::wall_ms() - end_ms) as f64),
    ];
    samples.record("Load", &format_number(size.into()), &columns);

    // Let the last index step, snapshots and compaction finish.
    clock::wait_until(Duration::from_secs(600), || {
        let before_ms = cpu_ms();
        clock::pause(Duration::from_secs(6));
        cpu_ms() - before_ms < 200.0
    });

    let first_day = iso((end_ms / 86_400_000 - 89) * 86_400_000_000);
    let requests = [
        ("Newest page", String::new()),
        ("Page in the middle", format!("?to={}", iso(start_ms.midpoint(end_ms) * 1000))),
        ("Common rule", "?rule=small".into()),
        ("Rare rule", "?rule=free".into()),
        ("Rare combination", "?rule=small&action=BLOCK".into()),
        ("Rare score", "?min_score=85".into()),
        ("Fraud label", "?label=:fraud".into()),
        ("Entity", "?entity=0".into()),
        ("Overview of 24 hours", "/totals?interval=15m&group_by=policy,action".into()),
        ("Overview of 90 days", format!("/totals?from={first_day}&interval=1d&group_by=policy,action")),
        ("Rules over 90 days", format!("/totals?from={first_day}&interval=1d&group_by=policy,rule")),
    ];

    let time = |(name, path): (&'static str, String)| {
        let before_ms = cpu_ms();
        let until_ns = clock::now_ns() + MEASURE_NS;
        let mut count = 0.0;
        while clock::now_ns() < until_ns {
            let response = get(&path)?;
            let is_full = response["decisions"]
                .as_array()
                .map_or(response["complete"] == true, |page| page.len() == 50);
            ensure!(is_full, "{name}: the response is partial");
            count += 1.0;
        }

        Ok((name, (cpu_ms() - before_ms) / count))
    };

    requests.into_iter().map(time).collect()
}

fn load(node: &Tollgate, size: usize) -> Result<()> {
    eprintln!("loading {size} decisions");
    node.post(
        "/api/v1/packs/bench",
        &json!({ "files": { "schema.sql": SCHEMA, "pay.toml": POLICY } }).to_string(),
    )?;

    let mut socket = node.connect()?;
    let mut random = Random::new(1);
    let mut replies = BufReader::new(socket.try_clone()?);
    let mut in_flight = 0;
    let rare: Vec<_> = (0..RARE).map(|number| number * (size / RARE)).collect();

    for first in (0..size).step_by(CALLS_PER_BATCH) {
        let ids = first..size.min(first + CALLS_PER_BATCH);
        let mut calls = Vec::new();
        for id in ids.clone() {
            let is_rare = rare.binary_search(&id).is_ok();
            let user = if is_rare { 0 } else { 1 + random.below(size as u32 / 20) };
            let cents = if is_rare { 0 } else { 1 + random.below(10_000) };

            encode_call(
                "pay",
                0,
                &[user, id as u32, cents].map(|value| Parameter::Integer(value as i32)),
                &mut calls,
            );
        }

        // Two batches are in flight, so that the server never waits.
        socket.write_all(&calls)?;
        for _ in 0..in_flight {
            reply(&mut replies)?;
        }
        in_flight = ids.len();
    }
    for _ in 0..in_flight {
        reply(&mut replies)?;
    }

    for id in rare {
        node.post("/api/v1/procedures/pay.label", &json!({ "parameters": [id, "fraud"] }).to_string())?;
    }
    Ok(())
}
