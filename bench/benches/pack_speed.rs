//! Measures the in-process time to compile, deploy and check a large pack.
//!
//! Run it with `cargo bench --profile dist -p bench --bench pack_speed`.

use std::{hint::black_box, time::Instant};
use tollgate_registry::{Registry, registry::check_pack, schema_change::SchemaChange};
use tollgate_testkit::many_rules;

const RULES: usize = 1_000;
const ROUNDS: usize = 21;

/// Prints the median duration of `work` in milliseconds.
#[allow(clippy::disallowed_methods, reason = "benchmarks measure real time")]
fn measure<T>(label: &str, mut work: impl FnMut() -> T) {
    let mut times: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let start = Instant::now();
            black_box(work());
            start.elapsed().as_secs_f64() * 1e3
        })
        .collect();

    times.sort_by(f64::total_cmp);
    println!("{label}: {:.1} ms for {RULES} rules", times[ROUNDS / 2]);
}

fn main() {
    let pack = many_rules::pack(RULES);
    let registry = Registry::new();
    let deployed = registry
        .bind(SchemaChange::by_pack(&registry, &pack, 0).expect("the pack is valid").0.after().clone());

    measure("compile", || tollgate_rules::compile(deployed.catalog(), &pack).expect("the pack is valid"));
    measure("deploy", || {
        let (change, _) = SchemaChange::by_pack(&registry, &pack, 0).expect("the pack is valid");
        registry.bind(change.after().clone())
    });
    measure("check", || check_pack(&registry, &pack).expect("the pack is valid"));
}
