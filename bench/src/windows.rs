//! `bench windows`: how the time of a decision depends on the number of events in its entity's windows.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use tollgate_engine::{call::Target, engine::Engine};
use tollgate_procedures::{Registry, registry::ProcedureId};
use tollgate_schema::{catalog::PackDef, codec::ParamWriter};

use crate::decisions::{BATCH_CALLS, START_US, TURN_CALLS, batch, leave_out_host};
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

/// Each figure is the median of so many rounds.
pub(crate) const ROUNDS: usize = 3;

/// The sizes in between show what an entity costs that is too small to pay for its running totals.
pub(crate) fn run(events_max: u32, calls: u32) -> anyhow::Result<Vec<Figure>> {
    let sizes = [10, 100, 500, 10_000].into_iter().filter(|few| *few < events_max).chain([events_max]);
    let mut figures = Vec::new();
    for entity in ["user", "merchant"] {
        let mut times_ns: Vec<_> = sizes.clone().map(|events| (events, Vec::new())).collect();
        for _ in 0..ROUNDS {
            let trials = sizes.clone().map(|events| Trial::new(entity, events));
            let round_ns = take_turns(trials.collect::<anyhow::Result<_>>()?, calls)?;
            times_ns.iter_mut().zip(round_ns).for_each(|((_, times_ns), ns)| times_ns.push(ns));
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

/// The time of a decision in each trial. They take short turns, for a machine's speed changes within seconds.
fn take_turns(mut trials: Vec<Trial>, calls: u32) -> anyhow::Result<Vec<f64>> {
    let mut timed_ns = vec![0; trials.len()];
    for first in (0..calls).step_by(TURN_CALLS as usize) {
        for (trial, timed_ns) in trials.iter_mut().zip(&mut timed_ns) {
            leave_out_host()?;
            *timed_ns += trial.decide(TURN_CALLS.min(calls - first));
        }
    }
    trials.iter().try_for_each(|trial| trial.check(calls))?;
    Ok(timed_ns.into_iter().map(|ns| ns as f64 / f64::from(calls)).collect())
}

/// An engine in which one entity has so many events in its longest window.
struct Trial {
    entity: &'static str,
    events: u32,
    registry: Arc<Registry>,
    procedure: ProcedureId,
    engine: Engine,
    log: ManualLog,
    /// The number of the next payment.
    next: u32,
}

impl Trial {
    fn new(entity: &'static str, events: u32) -> anyhow::Result<Trial> {
        let registry = Arc::new(Registry::new().pack(&pack(entity, events))?);
        let procedure = registry.find("Pay").context("the pack has no such procedure")?;
        let engine = engine::leading(&registry, if entity == "user" { 1 } else { 4 });
        let mut trial =
            Trial { entity, events, registry, procedure, engine, log: ManualLog::default(), next: 0 };
        trial.decide(events);
        Ok(trial)
    }

    /// How long so many more payments take, in ns.
    fn decide(&mut self, calls: u32) -> u64 {
        let (target, users) =
            if self.entity == "user" { (Target::Partition(0), 1) } else { (Target::All, 100_000) };
        let (events, numbers) = (self.events, self.next..self.next + calls);
        self.next = numbers.end;
        let payment = |number: u32, out: &mut ParamWriter<'_>| {
            let mut random = Random::new(number.into());
            let at_us = START_US + (u64::from(number) * WEEK_US / u64::from(events + 1)) as i64;
            out.put_i64(random.below(users).into()).put_timestamp(at_us);
            out.put_i64(1).put_i64(random.below(10_000).into());
        };
        let run_from = |first: u32| {
            let batch = [batch(self.procedure, target, payment, first..numbers.end.min(first + BATCH_CALLS))];
            let began_ns = clock::now_ns();
            self.engine.run(&batch, START_US + 1_000 * i64::from(first));
            self.log.settle(&mut self.engine);
            clock::now_ns() - began_ns
        };
        numbers.clone().step_by(BATCH_CALLS as usize).map(run_from).sum()
    }

    /// Each of the timed decisions must have seen a full window.
    fn check(&self, calls: u32) -> anyhow::Result<()> {
        let Trial { entity, events, registry, .. } = self;
        let policy = registry.get(self.procedure).procedure.policy.as_ref().context("it has no policy")?;
        let full = policy.counters.hits().next().context("it has no rule")?;
        ensure!(full == u64::from(calls), "{entity}: {full} of {calls} decisions saw {events} events");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_timed_decision_sees_a_full_window() {
        super::run(800, 20).unwrap();
    }
}
