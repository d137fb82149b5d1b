//! `bench windows`: how the time of a decision depends on the number of events in its entity's windows.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use tollgate_engine::call::Target;
use tollgate_procedures::Registry;
use tollgate_schema::{catalog::PackDef, codec::ParamWriter};

use crate::decisions::{BATCH_CALLS, START_US, batch};
use crate::engine::{self, ManualLog};
use crate::transit::random::Random;
use crate::{clock, median};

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
event = { table = "payments", time = "at" }
entities = { user = "user_id", merchant = { column = "merchant_id", read = "strict" } }
otherwise = { action = "PASS" }
"#;

#[derive(Serialize)]
pub(crate) struct Figure {
    pub(crate) entity: &'static str,
    pub(crate) events: u32,
    pub(crate) decision_ns: f64,
    /// The time in units of that with ten events.
    pub(crate) ratio: f64,
}

/// The sizes take turns, and each figure is the median of so many rounds.
pub(crate) const ROUNDS: usize = 3;

/// The sizes in between show what an entity costs that is too small to pay for its running totals.
pub(crate) fn run(events_max: u32, calls: u32) -> anyhow::Result<Vec<Figure>> {
    let sizes = [10, 100, 500, 10_000].into_iter().filter(|few| *few < events_max).chain([events_max]);
    let mut figures = Vec::new();
    for entity in ["user", "merchant"] {
        let mut times_ns: Vec<_> = sizes.clone().map(|events| (events, Vec::new())).collect();
        for _ in 0..ROUNDS {
            for (events, times_ns) in &mut times_ns {
                times_ns.push(measure(entity, *events, calls)?);
            }
        }
        let mut small_ns = None;
        for (events, times_ns) in times_ns {
            let decision_ns = median::middle(times_ns, f64::total_cmp);
            let ratio = decision_ns / *small_ns.get_or_insert(decision_ns);
            figures.push(Figure { entity, events, decision_ns, ratio });
        }
    }
    Ok(figures)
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

fn measure(entity: &str, events: u32, calls: u32) -> anyhow::Result<f64> {
    let registry = Arc::new(Registry::new().pack(&pack(entity, events))?);
    let procedure = registry.find("Pay").context("the pack has no such procedure")?;
    let (partitions, target, users) =
        if entity == "user" { (1, Target::Partition(0), 1) } else { (4, Target::All, 100_000) };
    let payment = |number: u32, out: &mut ParamWriter<'_>| {
        let mut random = Random::new(number.into());
        let at_us = START_US + (u64::from(number) * WEEK_US / u64::from(events + 1)) as i64;
        out.put_i64(random.below(users).into()).put_timestamp(at_us);
        out.put_i64(1).put_i64(random.below(10_000).into());
    };
    let (mut engine, mut log) = (engine::leading(&registry, partitions), ManualLog::default());
    let [_, timed_ns] = [0..events, events..events + calls].map(|numbers| {
        let run_from = |first: u32| {
            let batch = [batch(procedure, target, payment, first..numbers.end.min(first + BATCH_CALLS))];
            let began_ns = clock::now_ns();
            engine.run(&batch, START_US + 1_000 * i64::from(first));
            log.settle(&mut engine);
            (clock::now_ns() - began_ns) as f64
        };
        numbers.clone().step_by(BATCH_CALLS as usize).map(run_from).sum::<f64>()
    });
    let counters = &registry.get(procedure).procedure.policy.as_ref().context("it has no policy")?.counters;
    let full = counters.hits().next().context("it has no rule")?;
    ensure!(full == u64::from(calls), "{entity}: {full} of {calls} decisions saw {events} events");
    Ok(timed_ns / f64::from(calls))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_timed_decision_sees_a_full_window() {
        super::run(800, 20).unwrap();
    }
}
