//! `bench decisions`: measures the in-process decision throughput of one executor.

use crate::{
    policy_harness::{PolicyHarness, START_US, run_interleaved},
    transit::random::Random,
};
use anyhow::{Context as _, ensure};
use std::sync::Arc;
use tollgate_engine::call::Target;
use tollgate_registry::Registry;
use tollgate_rules::bundled;
use tollgate_schema::{
    catalog::PackDef,
    codec::ParamWriter,
    value::{Decimal, Value},
};
use tollgate_storage::{Store, dynamic};
use tollgate_testkit::{engine, many_rules};

/// The throughput of one policy.
pub(crate) struct Measurement {
    pub(crate) policy: String,
    pub(crate) decisions_per_s: f64,
    /// Mean number of matching rules per event. Each match adds the cost of writing a reason.
    pub(crate) hits: f64,
}

/// Times `calls` decisions per policy, after the same number of warm-up calls.
pub(crate) fn run(calls: u32) -> anyhow::Result<Vec<Measurement>> {
    let files = bundled::PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    let payments = PackDef { name: "payments".to_string(), files: files.collect() };
    let titles = [
        "100 rules, 8 windows, a list, penalties",
        "1,000 rules, 8 windows, a list, penalties",
        "AssessPayment",
    ];

    let mut harnesses = [
        harness(&many_rules::pack(100), "Pay", payment)?,
        harness(&many_rules::pack(1_000), "Pay", payment)?,
        harness(&payments, "AssessPayment", assessment)?,
    ];

    for harness in &mut harnesses {
        harness.decide(calls);
    }

    let times_ns = run_interleaved(&mut harnesses, calls);
    let measurement = |((title, harness), decision_ns): ((&str, &PolicyHarness), f64)| {
        let counters = &harness.policy()?.stats.counters;
        let decided = counters.decisions();
        ensure!(decided == 2 * u64::from(calls), "{title}: only {decided} events were decided");
        let hits = counters.hits().sum::<u64>() as f64 / decided as f64;
        Ok(Measurement { policy: title.to_owned(), decisions_per_s: 1e9 / decision_ns, hits })
    };

    titles.into_iter().zip(&harnesses).zip(times_ns).map(measurement).collect()
}

fn harness(
    pack: &PackDef,
    procedure: &str,
    events: fn(u32, &mut ParamWriter<'_>),
) -> anyhow::Result<PolicyHarness> {
    let registry = Arc::new(Registry::new().pack(pack)?);
    let engine = engine::leading_with_stores(&registry, vec![store_with_blocklist(&registry)?]);
    PolicyHarness::new(registry, engine, procedure, Target::Partition(0), events)
}

/// Generates a payment. Each of 10,000 users pays about four times a day, or 28 times in the longest window.
fn payment(number: u32, out: &mut ParamWriter<'_>) {
    let mut random = Random::new(number.into());
    let user = i64::from(random.below(10_000));
    let amount = i64::from(random.below(10_000));
    let merchant = i64::from(random.below(10_000));
    let country = i64::from(random.below(10_000));

    out.put_i64(user).put_timestamp(START_US + i64::from(number) * 2_160_000);
    out.put_i64(amount).put_i64(merchant).put_i64(country);
}

fn assessment(number: u32, out: &mut ParamWriter<'_>) {
    let user = number % 50_000;
    out.put_str(&format!("user{user}")).put_str(&format!("merchant{}", number % 997)).put_str("card");
    out.put_decimal(Decimal::new(i64::from(number % 5000 + 1), 0)).put_str(&format!("tx{number}"));
    out.put_str(&format!("device{user}")).put_i8(0).put_i8(0).put_i8(1).put_str("DE");
}

/// Creates a store in which 1% of the users are on the blocklist.
fn store_with_blocklist(registry: &Registry) -> anyhow::Result<Store> {
    let mut store = Store::new(registry.catalog().clone());
    let lists = registry.catalog().find("TOLLGATE_LISTS").context("table TOLLGATE_LISTS not found")?;
    for user in (0..10_000).step_by(100) {
        let entry = Value::Varchar(user.to_string());
        let at = Value::Timestamp(START_US);
        let row = ["blocked".into(), entry, Value::Null, Value::Null, Value::Null, at];
        dynamic::insert(&mut store, lists, &row, START_US)?;
    }

    Ok(store)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_event_produces_a_decision() {
        super::run(200).unwrap();
    }
}
