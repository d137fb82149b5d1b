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
pub const CLONED_CARD: i32 = 4242;

/// The misused cards, each with its entries as `(milliseconds ago, station)`. The last entry of each triggers
/// a different rule.
const MISUSED_CARDS: [(i32, &[(i64, i32)]); 3] = [
    // The card is handed back over the gate.
    (CLONED_CARD - 2, &[(20_600, 8), (20_000, 8)]),
    // A group shares the card, and enters at two stations.
    (
        CLONED_CARD - 1,
        &[
            (55 * MINUTE_MS, 9),
            (54 * MINUTE_MS, 9),
            (53 * MINUTE_MS, 9),
            (40 * MINUTE_MS, 10),
            (39 * MINUTE_MS, 10),
            (38 * MINUTE_MS, 10),
            (21 * MINUTE_MS, 9),
            (20 * MINUTE_MS, 9),
            (19 * MINUTE_MS, 9),
            (2 * MINUTE_MS, 10),
            (MINUTE_MS, 10),
        ],
    ),
    // Copies of the card are used all along the line.
    (
        CLONED_CARD,
        &[
            (51 * MINUTE_MS, 1),
            (42 * MINUTE_MS, 2),
            (31 * MINUTE_MS, 3),
            (18 * MINUTE_MS, 5),
            (4 * MINUTE_MS, 6),
            (0, 4),
        ],
    ),
];

const MINUTE_MS: i64 = 60_000;

/// Sends up to an hour's worth of backdated entries for [`CLONED_CARD`] and the two cards before it.
pub fn misused_cards(drive: &DriverContext, tallies: &RideTallies) -> DriverResult {
    let mut pipeline = Pipeline::open(&drive.server, 1, reply_handler(tallies.clone(), Arc::default()))?;
    let now_ms = clock::wall_us() / 1000;

    for (card_id, entries) in MISUSED_CARDS {
        pipeline.call("RechargeCard", Ride::Recharge, clock::now(), |params| {
            params.put_i32(card_id).put_i32(250 * entries.len() as i32 + 500).put_i32(1);
        })?;

        for &(ago_ms, station_id) in entries {
            let entry = Ride::Entry(Tap { card_id, station_id: station_id as i16 });
            pipeline.call("ValidateEntry", entry, clock::now(), |params| {
                params.put_i32(card_id).put_i64(now_ms - ago_ms).put_i32(station_id);
                params.put_i8(1).put_i32(0);
            })?;
        }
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
