//! `bench decisions`: how many whole decisions an executor's engine makes in a second.

use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use tollgate_engine::call::{Arrival, Batch, Call, Form, ReplySink, Target};
use tollgate_engine::engine::Engine;
use tollgate_engine::failure::FailedCall;
use tollgate_procedures::{Registry, packs, registry::ProcedureId};
use tollgate_schema::{
    catalog::PackDef,
    codec::ParamWriter,
    dynamic,
    store::Store,
    value::{Decimal, Value},
};

use crate::engine::{self, ManualLog};
use crate::transit::random::Random;
use crate::{clock, machine, many_rules};

/// 2026-03-02 10:00:00 UTC.
pub(crate) const START_US: i64 = 1_772_445_600_000_000;
/// Calls of one round of the log.
pub(crate) const BATCH_CALLS: u32 = 128;
/// A machine changes its speed from second to second, so the policies take turns of so many calls.
pub(crate) const TURN_CALLS: u32 = 200 * BATCH_CALLS;

/// More than a turn of the largest policy stores.
const TURN_BYTES: u64 = 64 << 20;

#[derive(Serialize)]
pub(crate) struct Figure {
    pub(crate) policy: String,
    pub(crate) decisions_per_s: f64,
    /// How many rules hit an event on average: each has a reason to be written.
    pub(crate) hits: f64,
    /// See [`run`].
    pub(crate) counts_host: bool,
}

/// Writes the parameters of the event with that number.
type Events = fn(u32, &mut ParamWriter<'_>);

/// `counts_host`: whether it is timed how a virtual machine's host finds the memory that decisions take. In
/// a server another thread waits for that, as long as it stays ahead of the executors.
pub(crate) fn run(calls: u32, counts_host: bool) -> anyhow::Result<Vec<Figure>> {
    let files = packs::PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    let payments = PackDef { name: "payments".to_string(), files: files.collect() };
    let mut trials = [
        Trial::new("100 rules, 8 windows, a list, penalties", &many_rules::pack(100), "Pay", payment)?,
        Trial::new("1,000 rules, 8 windows, a list, penalties", &many_rules::pack(1_000), "Pay", payment)?,
        Trial::new("AssessPayment", &payments, "AssessPayment", assessment)?,
    ];
    trials.iter_mut().for_each(|trial| _ = trial.decide(0..calls));
    for turn in pieces(calls..2 * calls, TURN_CALLS) {
        for trial in &mut trials {
            if !counts_host {
                leave_out_host()?;
            }
            trial.timed_ns += trial.decide(turn.clone());
        }
    }
    trials.iter().map(|trial| trial.figure(calls, counts_host)).collect()
}

/// Touches and frees the memory of a turn. A host takes away only what has been free for some seconds, and
/// the system hands out first what it got back last. It still has to map and zero those pages.
pub(crate) fn leave_out_host() -> anyhow::Result<()> {
    machine::used_memory(TURN_BYTES).map(drop)
}

fn pieces(numbers: Range<u32>, length: u32) -> impl Iterator<Item = Range<u32>> {
    numbers.clone().step_by(length as usize).map(move |first| first..numbers.end.min(first + length))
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

/// One policy in an engine of its own.
struct Trial {
    title: &'static str,
    registry: Arc<Registry>,
    procedure: ProcedureId,
    events: Events,
    engine: Engine,
    log: ManualLog,
    timed_ns: u64,
}

impl Trial {
    fn new(title: &'static str, pack: &PackDef, name: &str, events: Events) -> anyhow::Result<Trial> {
        let registry = Arc::new(Registry::new().pack(pack)?);
        let procedure = registry.find(name).context("the pack has no such procedure")?;
        let engine = engine::leading_over(&registry, vec![store_with_a_list(&registry)?]);
        Ok(Trial { title, registry, procedure, events, engine, log: ManualLog::default(), timed_ns: 0 })
    }

    /// Decides the events of these numbers, and answers how many nanoseconds that took.
    fn decide(&mut self, numbers: Range<u32>) -> u64 {
        let rounds = pieces(numbers, BATCH_CALLS).map(|numbers| {
            let now_us = START_US + 1_000 * i64::from(numbers.end);
            ([batch(self.procedure, Target::Partition(0), self.events, numbers)], now_us)
        });
        let rounds: Vec<_> = rounds.collect();
        let began_ns = clock::now_ns();
        for (batches, now_us) in &rounds {
            self.engine.run(batches, *now_us);
            self.log.settle(&mut self.engine);
        }
        clock::now_ns() - began_ns
    }

    fn figure(&self, calls: u32, counts_host: bool) -> anyhow::Result<Figure> {
        let policy =
            self.registry.get(self.procedure).procedure.policy.as_ref().context("it has no policy")?;
        let decided = policy.counters.decisions();
        ensure!(decided == 2 * u64::from(calls), "{}: only {decided} events were decided", self.title);
        let hits: u64 = policy.counters.hits().sum();
        Ok(Figure {
            policy: self.title.to_owned(),
            decisions_per_s: f64::from(calls) * 1e9 / self.timed_ns as f64,
            hits: hits as f64 / decided as f64,
            counts_host,
        })
    }
}

pub(crate) fn batch(
    procedure: ProcedureId,
    target: Target,
    events: impl Fn(u32, &mut ParamWriter<'_>),
    numbers: Range<u32>,
) -> Batch {
    let mut bytes = Vec::new();
    let call = |number| {
        let start = bytes.len() as u32;
        let mut writer = ParamWriter::new(&mut bytes);
        events(number, &mut writer);
        writer.finish();
        let parameters = start..bytes.len() as u32;
        Call { handle: 0, procedure, target, form: Form::Parameters, parameters, identity: None }
    };
    let calls = numbers.map(call).collect();
    Batch { sink: Arc::new(Nobody), received_us: 0, bytes: bytes.into(), calls }
}

struct Nobody;

impl ReplySink for Nobody {
    fn send(&self, _frames: Vec<u8>, _failed: Vec<FailedCall>, _arrivals: &[Arrival]) {}
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_event_of_every_policy_is_decided() {
        super::run(200, false).unwrap();
    }
}
