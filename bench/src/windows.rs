//! `bench windows`: measures how decision time depends on the number of events in an entity's windows.

use crate::{
    policy_harness::{PolicyHarness, START_US, run_interleaved},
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

/// The decision time for one entity and window size.
pub(crate) struct Measurement {
    pub(crate) entity: &'static str,
    /// Number of users that the events are spread over.
    pub(crate) users: u32,
    pub(crate) events: u32,
    pub(crate) decision_ns: f64,
    /// Decision time relative to an entity with ten events.
    pub(crate) ratio: f64,
}

/// The entity whose windows the rules read, and the distribution of its events.
#[derive(Clone, Copy)]
struct Entity {
    name: &'static str,
    users: u32,
    partitions: u16,
    target: Target,
}

/// The measured cases. The last is a merchant with repeat customers, whose rows are in long user histories.
const ENTITIES: [Entity; 3] = [
    Entity { name: "user", users: 1, partitions: 1, target: Target::Partition(0) },
    Entity { name: "merchant", users: 100_000, partitions: 4, target: Target::All },
    Entity { name: "merchant", users: 3_000, partitions: 4, target: Target::All },
];

/// Measures each entity at sizes up to `events_max`. The intermediate sizes cover entities that are too small
/// to benefit from running totals.
pub(crate) fn run(events_max: u32, calls: u32) -> anyhow::Result<Vec<Measurement>> {
    let smaller = [10, 100, 500, 10_000].into_iter().filter(|size| *size < events_max);
    let sizes: Vec<u32> = smaller.chain([events_max]).collect();
    let mut measurements = Vec::new();
    for entity in ENTITIES {
        let times_ns = measure_sizes(entity, &sizes, calls)?;
        for (&events, &decision_ns) in sizes.iter().zip(&times_ns) {
            let ratio = decision_ns / times_ns[0];
            measurements.push(Measurement {
                entity: entity.name,
                users: entity.users,
                events,
                decision_ns,
                ratio,
            });
        }
    }

    Ok(measurements)
}

/// Returns nanoseconds per decision for each size, and checks that every timed decision saw a full window.
fn measure_sizes(entity: Entity, sizes: &[u32], calls: u32) -> anyhow::Result<Vec<f64>> {
    let mut harnesses =
        sizes.iter().map(|events| harness(entity, *events)).collect::<anyhow::Result<Vec<_>>>()?;
    let times_ns = run_interleaved(&mut harnesses, calls);
    for (harness, events) in harnesses.iter().zip(sizes) {
        let full = harness.policy()?.stats.counters.hits().next().context("the policy has no rules")?;
        ensure!(full == u64::from(calls), "{}: {full} of {calls} decisions saw {events} events", entity.name);
    }

    Ok(times_ns)
}

/// Creates a harness in which the entity's longest window contains `events` events.
fn harness(entity: Entity, events: u32) -> anyhow::Result<PolicyHarness> {
    let payment = move |number: u32, out: &mut ParamWriter<'_>| {
        let mut random = Random::new(number.into());
        let at_us = START_US + (u64::from(number) * WEEK_US / u64::from(events + 1)) as i64;
        out.put_i64(random.below(entity.users).into()).put_timestamp(at_us);
        out.put_i64(1).put_i64(random.below(10_000).into());
    };

    let registry = Arc::new(Registry::new().pack(&pack(entity.name, events))?);
    let engine = engine::leading(&registry, entity.partitions);
    let mut harness = PolicyHarness::new(registry, engine, "Pay", entity.target, payment)?;
    harness.decide(events);
    Ok(harness)
}

/// Builds a pack whose first rule matches if the longest window contains exactly `events` events. The other
/// rules read every window but never match.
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
