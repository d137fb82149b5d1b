//! Rules and windows in process, on one thread: the same payments and the same rules for every engine, each
//! in its own language, and the same findings from all of them.
//!
//! - [`payments`], [`rules`], [`work`]: what there is to judge, by what, and what has to come out;
//! - [`tollgate`], [`drools`], [`esper`]: the engines, the last two run by [`java`].

pub(super) mod drools;
pub(super) mod esper;
mod java;
mod payments;
mod rules;
pub(super) mod tollgate;
mod work;

use anyhow::{Context as _, ensure};
use payments::Payment;
use rules::Rule;
use work::Work;

/// Of the stream, on average: ten days of it, so that payments leave the longest window, too.
const PAYMENTS_PER_USER: usize = 40;

/// An engine that judges payments on one thread.
pub(super) trait Engine {
    fn version(&self) -> &str;

    /// What it is compared in.
    fn works(&self) -> &[Work];

    /// Judges all payments again and again, for so many seconds at least; each pass begins with nothing
    /// known.
    fn judge(&self, work: Work, task: &Task, seconds: f64) -> anyhow::Result<Vec<Pass>>;
}

/// What there is to judge, and the rules of the work.
pub(super) struct Task {
    payments: Vec<Payment>,
    rules: Vec<Rule>,
}

pub(super) struct Pass {
    payments_per_s: f64,
    checksum: i64,
}

pub(crate) struct Plan {
    pub(crate) payments: usize,
    /// For how long at least each work is done.
    pub(crate) seconds: f64,
    pub(crate) seed: u64,
}

/// One engine's figures at one kind of work.
#[derive(Clone, Debug)]
pub(crate) struct Figures {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) work: String,
    pub(crate) payments: usize,
    /// Of the fastest pass.
    pub(crate) payments_per_s: f64,
}

/// Takes an engine through its works and adds the figures of each, up to the first that fails: a finding that
/// is not what the rules say is a failure.
pub(super) fn run(
    name: &'static str,
    engine: &dyn Engine,
    plan: &Plan,
    figures: &mut Vec<Figures>,
) -> anyhow::Result<()> {
    let users = plan.payments.div_ceil(PAYMENTS_PER_USER) as u32;
    let mut task = Task { payments: payments::stream(plan.seed, plan.payments, users), rules: Vec::new() };
    for work in engine.works() {
        task.rules = rules::rules(plan.seed, work.rules(), &task.payments);
        let expected = work.checksum(&task.payments, &task.rules);
        let passes = engine.judge(*work, &task, plan.seconds).with_context(|| work.to_string())?;
        for pass in &passes {
            let found = pass.checksum;
            ensure!(found == expected, "{work}: the findings' checksum is {found}, not {expected}");
        }
        let payments_per_s = passes.iter().map(|pass| pass.payments_per_s).fold(0.0, f64::max);
        eprintln!("{name}: {work}: {payments_per_s:.0} payments/s, the fastest of {} passes", passes.len());
        figures.push(Figures {
            name,
            version: engine.version().to_owned(),
            work: work.to_string(),
            payments: plan.payments,
            payments_per_s,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Few rules: each takes an engine's compiler some time.
    fn judge_little(engine: &dyn Engine, works: &[Work]) {
        let payments = payments::stream(1, 2_000, 50);
        for work in works {
            let task = Task { rules: rules::rules(1, work.rules(), &payments), payments: payments.clone() };
            let expected = work.checksum(&task.payments, &task.rules);
            assert!(expected > 0, "{work}: something is found");
            let passes = engine.judge(*work, &task, 0.0).unwrap();
            assert!(!passes.is_empty() && passes.iter().all(|pass| pass.checksum == expected), "{work}");
        }
    }

    #[test]
    fn tollgate_finds_what_the_rules_say() {
        let works = [Work::Windows, Work::Rules(9), Work::Decisions(9)];
        judge_little(&tollgate::Tollgate::start().unwrap(), &works);
    }

    #[test]
    #[ignore = "requires Java; run by `cargo xtask compat`"]
    fn drools_finds_what_the_rules_say() {
        judge_little(&drools::Drools::start().unwrap(), &[Work::Rules(9)]);
    }

    #[test]
    #[ignore = "requires Java; run by `cargo xtask compat`"]
    fn esper_finds_what_the_rules_say() {
        let works = [Work::Windows, Work::Rules(9), Work::Decisions(9)];
        judge_little(&esper::Esper::start().unwrap(), &works);
    }
}
