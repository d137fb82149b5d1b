//! `bench permissions`: measures the cost of checking that a user may call a procedure.

use crate::{clock, samples::Samples};
use anyhow::{Context as _, ensure};
use std::hint::black_box;
use tollgate_registry::privileges::Privileges;

const CHECKS: u32 = 20_000_000;

pub(crate) fn run(samples: &mut Samples) -> anyhow::Result<()> {
    let registry = tollgate_metro::registry();
    let procedure =
        registry.get(registry.find("ValidateEntry").context("procedure ValidateEntry not found")?);
    for grants in ["ALLPROC", "call:ProcessExit call:RechargeCard call:ValidateEntry"] {
        let parsed = grants.split(' ').map(str::parse).collect::<Result<Vec<_>, _>>();
        let privileges = Privileges::new(Vec::new(), parsed?);
        let start_ns = clock::now_ns();
        let allowed = (0..CHECKS)
            .filter(|_| black_box(&privileges).may_call(registry.catalog(), black_box(procedure)))
            .count();
        let ns_per_check = (clock::now_ns() - start_ns) as f64 / f64::from(CHECKS);
        ensure!(allowed == CHECKS as usize, "{grants} does not allow the call");
        samples.record("Grants", grants, &[("ns/check", ns_per_check)]);
    }

    Ok(())
}
