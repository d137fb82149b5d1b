//! `bench decisions`: how many whole decisions an executor's engine makes in a second.

use crate::{
    policy_harness::{PolicyHarness, START_US, take_turns},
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

pub(crate) struct Figure {
    pub(crate) policy: String,
    pub(crate) decisions_per_s: f64,
    /// How many rules hit an event on average: each has a reason to be written.
    pub(crate) hits: f64,
}

pub(crate) fn run(calls: u32) -> anyhow::Result<Vec<Figure>> {
    let files = bundled::PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    let payments = PackDef { name: "payments".to_string(), files: files.collect() };
    let titles = [
        "100 rules, 8 windows, a list, penalties",
        "1,000 rules, 8 windows, a list, penalties",
        "AssessPayment",
    ];
    let mut trials = [
        trial(&many_rules::pack(100), "Pay", payment)?,
        trial(&many_rules::pack(1_000), "Pay", payment)?,
        trial(&payments, "AssessPayment", assessment)?,
    ];
    trials.iter_mut().for_each(|trial| _ = trial.decide(calls));
    let times_ns = take_turns(&mut trials, calls);
    let figure = |((title, trial), decision_ns): ((&str, &PolicyHarness), f64)| {
        let counters = &trial.policy()?.stats.counters;
        let decided = counters.decisions();
        ensure!(decided == 2 * u64::from(calls), "{title}: only {decided} events were decided");
        let hits = counters.hits().sum::<u64>() as f64 / decided as f64;
        Ok(Figure { policy: title.to_owned(), decisions_per_s: 1e9 / decision_ns, hits })
    };
    titles.into_iter().zip(&trials).zip(times_ns).map(figure).collect()
}

fn trial(
    pack: &PackDef,
    procedure: &str,
    events: fn(u32, &mut ParamWriter<'_>),
) -> anyhow::Result<PolicyHarness> {
    let registry = Arc::new(Registry::new().pack(pack)?);
    let engine = engine::leading_over(&registry, vec![store_with_a_list(&registry)?]);
    PolicyHarness::new(registry, engine, procedure, Target::Partition(0), events)
}

/// Ten thousand users pay four times a day, so that the longest window comes to hold 28 payments.
fn payment(number: u32, out: &mut ParamWriter<'_>) {
    let mut random = Random::new(number.into());
    let [user, amount, merchant, country] = [(); 4].map(|()| i64::from(random.below(10_000)));
    out.put_i64(user).put_timestamp(START_US + i64::from(number) * 2_160_000);
    out.put_i64(amount).put_i64(merchant).put_i64(country);
}

fn assessment(number: u32, out: &mut ParamWriter<'_>) {
    let user = number % 50_000;
    out.put_str(&format!("user{user}")).put_str(&format!("merchant{}", number % 997)).put_str("card");
    out.put_decimal(Decimal::new(i64::from(number % 5000 + 1), 0)).put_str(&format!("tx{number}"));
    out.put_str(&format!("device{user}")).put_i8(0).put_i8(0).put_i8(1).put_str("DE");
}

/// One in a hundred of the users of [`payment`] is blocked.
fn store_with_a_list(registry: &Registry) -> anyhow::Result<Store> {
    let mut store = Store::new(registry.catalog().clone());
    let lists = registry.catalog().find("TOLLGATE_LISTS").context("there is no table of lists")?;
    for user in (0..10_000).step_by(100) {
        let (entry, at) = (Value::Varchar(user.to_string()), Value::Timestamp(START_US));
        let row = ["blocked".into(), entry, Value::Null, Value::Null, Value::Null, at];
        dynamic::insert(&mut store, lists, &row, START_US)?;
    }
    Ok(store)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_event_of_every_policy_is_decided() {
        super::run(200).unwrap();
    }
}
