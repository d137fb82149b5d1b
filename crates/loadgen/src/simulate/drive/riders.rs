//! Simulates riders by calling `ValidateEntry` and `ProcessExit`.

use super::{DRAIN_TIMEOUT, DriverContext, DriverResult, Rate, Stopwatch};
use crate::simulate::{
    riders::{Riders, Tap},
    tally::{CallTally, Outcome, TapTally},
};
use parking_lot::Mutex;
use std::sync::Arc;
use tollgate_client::{Pipeline, Reply, pacer::Pacer};
use tollgate_schema::codec::ParamWriter;
use tollgate_sys::clock;

/// Statistics for entry and exit calls.
#[derive(Clone, Default)]
pub struct RideTallies {
    pub entries: Arc<Mutex<TapTally>>,
    pub exits: Arc<Mutex<CallTally>>,
}

#[derive(Clone, Copy)]
enum Ride {
    Entry(Tap),
    Exit,
    Recharge,
}

/// The number of entries sent between checks for due exits when the rate is unlimited.
const ENTRIES_PER_POLL: usize = 256;

/// Sends entries at the given rate. Each accepted rider exits about a second later.
pub fn riders(drive: &DriverContext, rate: Rate, mut riders: Riders, tallies: &RideTallies) -> DriverResult {
    let entered = Arc::new(Mutex::new(Vec::new()));
    let on_reply = reply_handler(tallies.clone(), entered.clone());
    let mut pipeline = Pipeline::open(&drive.server, drive.window, on_reply)?;
    let watch = Stopwatch::start();
    let mut pacer = match rate {
        Rate::PerSecond(per_second) => Some(Pacer::new(per_second, 0)),
        Rate::Max => None,
    };

    while drive.is_running() {
        let now_us = watch.now_us();
        for tap in std::mem::take(&mut *entered.lock()) {
            riders.entered(tap, now_us);
        }

        while let Some((tap, due_us)) = riders.exit(now_us) {
            pipeline.call("ProcessExit", Ride::Exit, watch.at(due_us), |params| put_tap(params, tap, -1))?;
        }

        let mut enter = |pipeline: &mut Pipeline<Ride>, due| {
            let tap = riders.entry();
            pipeline.call("ValidateEntry", Ride::Entry(tap), due, |params| put_tap(params, tap, 1))
        };
        let Some(pacer) = &mut pacer else {
            for _ in 0..ENTRIES_PER_POLL {
                enter(&mut pipeline, clock::now())?;
            }
            continue;
        };

        while let Some(due_us) = pacer.take(now_us) {
            enter(&mut pipeline, watch.at(due_us))?;
        }

        pipeline.flush()?;
        let wake_us = pacer.next_us().min(now_us + POLL_INTERVAL_US);
        drive.wait_until(watch.at(riders.next_exit_us().map_or(wake_us, |exit_us| wake_us.min(exit_us))));
    }

    pipeline.finish(DRAIN_TIMEOUT)
}

/// The ID of a cloned card, which gives the demo a declined tap to investigate right away.
pub const COPIED_CARD: i32 = 4242;

/// The cloned card's entries as `(minutes ago, station)`. The sixth triggers the five-station rule.
const COPIED_ENTRIES: [(i64, i32); 6] = [(51, 1), (42, 2), (31, 3), (18, 5), (4, 6), (0, 4)];

/// Sends an hour's worth of backdated entries for [`COPIED_CARD`].
pub fn copied_card(drive: &DriverContext, tallies: &RideTallies) -> DriverResult {
    let mut pipeline = Pipeline::open(&drive.server, 1, reply_handler(tallies.clone(), Arc::default()))?;
    pipeline.call("RechargeCard", Ride::Recharge, clock::now(), |params| {
        params.put_i32(COPIED_CARD).put_i32(2_000).put_i32(1);
    })?;

    let now_ms = clock::wall_us() / 1000;
    for (minutes, station_id) in COPIED_ENTRIES {
        let entry = Ride::Entry(Tap { card_id: COPIED_CARD, station_id: station_id as i16 });
        pipeline.call("ValidateEntry", entry, clock::now(), |params| {
            params.put_i32(COPIED_CARD).put_i64(now_ms - minutes * 60_000).put_i32(station_id);
            params.put_i8(1).put_i32(0);
        })?;
    }

    pipeline.finish(DRAIN_TIMEOUT)
}

/// The maximum time between checks for accepted entries.
const POLL_INTERVAL_US: u64 = 10_000;

/// Writes the parameters of an entry or exit, using the wall clock time in milliseconds.
fn put_tap(params: &mut ParamWriter<'_>, tap: Tap, activity_code: i8) {
    params.put_i32(tap.card_id).put_i64(clock::wall_us() / 1000).put_i32(i32::from(tap.station_id));
    params.put_i8(activity_code).put_i32(0);
}

fn reply_handler(tallies: RideTallies, entered: Arc<Mutex<Vec<Tap>>>) -> impl FnMut(Ride, Reply<'_>) + Send {
    move |ride, reply| match ride {
        Ride::Entry(tap) => {
            if tallies.entries.lock().add(&reply) == Some(Outcome::Accepted) {
                entered.lock().push(tap);
            }
        }
        Ride::Exit => {
            tallies.exits.lock().add(&reply);
        }
        Ride::Recharge => {}
    }
}
