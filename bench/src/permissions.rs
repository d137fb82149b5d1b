//! `bench permissions`: how long it takes to find out whether a user may call a procedure.

use crate::clock;
use anyhow::{Context as _, ensure};
use serde::Serialize;
use std::hint::black_box;
use tollgate_registry::privileges::Privileges;

const CHECKS: u32 = 20_000_000;

#[derive(Serialize)]
pub(crate) struct Figure {
    grants: String,
    ns_per_check: f64,
}

pub(crate) fn run() -> anyhow::Result<Vec<Figure>> {
    let registry = tollgate_metro::registry();
    let procedure = registry.get(registry.find("ValidateEntry").context("the metro has it")?);
    let measure = |grants: &str| {
        let parsed = grants.split(' ').map(str::parse).collect::<Result<Vec<_>, String>>();
        let rights = Privileges::new(Vec::new(), parsed.map_err(anyhow::Error::msg)?);
        let began_ns = clock::now_ns();
        let allowed = (0..CHECKS)
            .filter(|_| black_box(&rights).may_call(registry.catalog(), black_box(procedure)))
            .count();
        let ns_per_check = (clock::now_ns() - began_ns) as f64 / f64::from(CHECKS);
        ensure!(allowed == CHECKS as usize, "{grants} does not allow the call");
        Ok(Figure { grants: grants.to_string(), ns_per_check })
    };
    ["ALLPROC", "call:ProcessExit call:RechargeCard call:ValidateEntry"].into_iter().map(measure).collect()
}

pub(crate) fn report(figures: &[Figure]) -> String {
    let rows: String = figures
        .iter()
        .map(|figure| format!("| {} | {:.1} |\n", figure.grants, figure.ns_per_check))
        .collect();
    format!("| grants | ns to check a call of ValidateEntry |\n|---|--:|\n{rows}")
}
