//! Runs each simulator on its own thread.

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::SmallRng};
use std::{sync::Arc, thread::JoinHandle};
use tollgate_loadgen::simulate::{
    cards::RECHARGE_EVERY_MS,
    drive::{self, DriverContext, Rate, riders::RideTallies},
    riders::Riders,
    tally::CallTally,
};
use tollgate_sys::clock;

/// The call statistics of all simulators.
#[derive(Clone, Default)]
pub(super) struct Tallies {
    pub(super) rides: RideTallies,
    pub(super) train_events: Arc<Mutex<CallTally>>,
    pub(super) recharges: Arc<Mutex<CallTally>>,
}

/// The running simulator threads. If one fails, all of them stop.
#[derive(Default)]
pub(super) struct Simulators {
    threads: Vec<(&'static str, JoinHandle<Result<()>>)>,
}

impl Simulators {
    /// Starts the metro simulators. Riders use the VoltDB port. Trains and recharges use the Kafka port.
    pub(super) fn start(
        drive: &DriverContext,
        kafka: &str,
        rate: Rate,
        cards: i32,
        tallies: &Tallies,
    ) -> Result<Simulators> {
        let mut simulators = Simulators::default();
        let train_events = tallies.train_events.clone();
        let address = kafka.to_string();
        simulators
            .spawn("trains", drive, move |drive| drive::kafka::trains(drive, &address, 1.0, &train_events))?;

        let address = kafka.to_string();
        let recharges = tallies.recharges.clone();
        simulators.spawn("recharges", drive, move |drive| {
            let random = SmallRng::seed_from_u64(clock::entropy());
            drive::kafka::recharges(drive, &address, 1e3 / RECHARGE_EVERY_MS, cards, random, &recharges)
        })?;

        let rides = tallies.rides.clone();
        simulators.spawn("riders", drive, move |drive| {
            let riders = Riders::new(cards, SmallRng::seed_from_u64(clock::entropy()));
            Ok(drive::riders::riders(drive, rate, riders, &rides)?)
        })?;
        Ok(simulators)
    }

    pub(super) fn spawn(
        &mut self,
        name: &'static str,
        drive: &DriverContext,
        work: impl FnOnce(&DriverContext) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let drive = drive.clone();
        let thread = std::thread::Builder::new().name(name.to_string()).spawn(move || {
            let outcome = work(&drive);
            if outcome.is_err() {
                drive.stop.stop();
            }
            outcome
        });

        self.threads.push((name, thread.with_context(|| format!("cannot start the {name} simulator"))?));
        Ok(())
    }

    /// Waits for all threads and returns the first error.
    pub(super) fn join(self) -> Result<()> {
        let mut outcome = Ok(());
        for (name, thread) in self.threads {
            let ended = match thread.join() {
                Ok(ended) => ended.with_context(|| format!("the {name} simulator failed")),
                Err(panic) => std::panic::resume_unwind(panic),
            };
            outcome = outcome.and(ended);
        }

        outcome
    }
}
