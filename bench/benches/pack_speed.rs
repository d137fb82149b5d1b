//! How long it takes until a pack of many rules is compiled, checked and ready to run, without a server.
//! `cargo bench --profile dist -p bench --bench pack_speed`

use std::{hint::black_box, time::Instant};
use tollgate_registry::{Registry, registry::check_pack, schema_change::SchemaChange};
use tollgate_testkit::many_rules;

const RULES: usize = 1_000;
const ROUNDS: usize = 21;

/// Tells the median in milliseconds.
#[allow(clippy::disallowed_methods, reason = "it measures time")]
fn measure<T>(what: &str, mut work: impl FnMut() -> T) {
    let mut times: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let began = Instant::now();
            black_box(work());
            began.elapsed().as_secs_f64() * 1e3
        })
        .collect();
    times.sort_by(f64::total_cmp);
    println!("{what}: {:.1} ms for {RULES} rules", times[ROUNDS / 2]);
}

fn main() {
    let pack = many_rules::pack(RULES);
    let registry = Registry::new();
    let deployed =
        registry.over(SchemaChange::by_pack(&registry, &pack, 0).expect("a sound pack").0.after().clone());
    measure("compile", || tollgate_rules::compile(deployed.catalog(), &pack).expect("a sound pack"));
    measure("deploy", || {
        let (change, _) = SchemaChange::by_pack(&registry, &pack, 0).expect("a sound pack");
        registry.over(change.after().clone())
    });
    measure("check", || check_pack(&registry, &pack).expect("a sound pack"));
}
