//! `bench windows`: how the time of a decision depends on the number of events in its entity's windows.

use crate::{
    policy_harness::{PolicyHarness, START_US, take_turns},
    transit::random::Random,
};
use anyhow::{Context as _, ensure};
use std::sync::Arc;
use tollgate_engine::call::Target;
use tollgate_registry::Registry;
use tollgate_schema::{catalog::PackDef, codec::ParamWriter};
use tollgate_testkit::engine;

const WINDOWS: [&str; 8] = ["1m", "10m", "1h", "6h", "12h", "1d", "3d", "7d"];
const WEEK_US: u64 = 7 * 86_400_000_000;

const SCHEMA: &str = "
CREATE TABLE payments (user_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, merchant_id BIGINT NOT NULL,
  amount BIGINT NOT NULL, action VARCHAR(8 BYTES) NOT NULL);
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
CREATE INDEX payments_of_merchant ON payments (merchant_id, at);
";

const POLICY: &str = r#"
policy = "payments"
procedure = "Pay"
event = { table = "payments", time = "at", time_mode = "replay", max_ahead = "36500d" }
entities = { user = "user_id", merchant = { column = "merchant_id", read = "strict" } }
otherwise = { action = "PASS" }
"#;

pub(crate) struct Figure {
    pub(crate) entity: &'static str,
    /// Whose events they are.
    pub(crate) users: u32,
    pub(crate) events: u32,
    pub(crate) decision_ns: f64,
    /// The time in units of that with ten events.
    pub(crate) ratio: f64,
}

/// Whose windows are asked for, and where its events lie.
#[derive(Clone, Copy)]
struct Entity {
    name: &'static str,
    users: u32,
    partitions: u16,
    target: Target,
}

/// The rows of a merchant with regular customers lie deep in long histories.
const ENTITIES: [Entity; 3] = [
    Entity { name: "user", users: 1, partitions: 1, target: Target::Partition(0) },
    Entity { name: "merchant", users: 100_000, partitions: 4, target: Target::All },
    Entity { name: "merchant", users: 3_000, partitions: 4, target: Target::All },
];

/// The sizes in between show what an entity costs that is too small to pay for its running totals.
pub(crate) fn run(events_max: u32, calls: u32) -> anyhow::Result<Vec<Figure>> {
    let smaller = [10, 100, 500, 10_000].into_iter().filter(|few| *few < events_max);
    let sizes: Vec<u32> = smaller.chain([events_max]).collect();
    let mut figures = Vec::new();
    for entity in ENTITIES {
        let times_ns = round(entity, &sizes, calls)?;
        for (&events, &decision_ns) in sizes.iter().zip(&times_ns) {
            let ratio = decision_ns / times_ns[0];
            figures.push(Figure { entity: entity.name, users: entity.users, events, decision_ns, ratio });
        }
    }
    Ok(figures)
}

/// The time of a decision with each size. Each of the timed decisions must have seen a full window.
fn round(entity: Entity, sizes: &[u32], calls: u32) -> anyhow::Result<Vec<f64>> {
    let mut trials = sizes.iter().map(|events| trial(entity, *events)).collect::<anyhow::Result<Vec<_>>>()?;
    let times_ns = take_turns(&mut trials, calls);
    for (trial, events) in trials.iter().zip(sizes) {
        let full = trial.policy()?.stats.counters.hits().next().context("it has no rule")?;
        ensure!(full == u64::from(calls), "{}: {full} of {calls} decisions saw {events} events", entity.name);
    }
    Ok(times_ns)
}

/// An engine in which the entity has so many events in its longest window.
fn trial(entity: Entity, events: u32) -> anyhow::Result<PolicyHarness> {
    let payment = move |number: u32, out: &mut ParamWriter<'_>| {
        let mut random = Random::new(number.into());
        let at_us = START_US + (u64::from(number) * WEEK_US / u64::from(events + 1)) as i64;
        out.put_i64(random.below(entity.users).into()).put_timestamp(at_us);
        out.put_i64(1).put_i64(random.below(10_000).into());
    };
    let registry = Arc::new(Registry::new().pack(&pack(entity.name, events))?);
    let engine = engine::leading(&registry, entity.partitions);
    let mut trial = PolicyHarness::new(registry, engine, "Pay", entity.target, payment)?;
    trial.decide(events);
    Ok(trial)
}

/// Only the first rule ever hits: when the longest window holds exactly so many events.
fn pack(entity: &str, events: u32) -> PackDef {
    let rule =
        |name: &str, when: String| format!("[[rule]]\nname = '{name}'\nwhen = '{when}'\naction = 'REVIEW'\n");
    let mut policy =
        POLICY.to_owned() + &rule("full", format!("{entity}.payments.within(\"7d\").size() == {events}"));
    for window in WINDOWS {
        let rows = format!("{entity}.payments.within(\"{window}\")");
        let when = format!("{rows}.map(p, p.amount).sum() > 10000 * {rows}.size()");
        policy += &rule(&format!("dear_{window}"), when);
    }
    let files = vec![("schema.sql".to_owned(), SCHEMA.to_owned()), ("payments.toml".to_owned(), policy)];
    PackDef { name: "payments".to_owned(), files }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_timed_decision_sees_a_full_window() {
        super::run(800, 20).unwrap();
    }
}
