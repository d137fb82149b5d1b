//! Calls `TRAIN_EVENTS.insert` for each simulated arrival and departure.

use super::{DRAIN_TIMEOUT, DriverContext, DriverResult, Stopwatch};
use crate::simulate::{
    tally::CallTally,
    trains::{TrainEvent, Trains},
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Instant};
use tollgate_client::Pipeline;
use tollgate_sys::clock;

/// A schedule that plays train events at `speed` times real time.
pub(super) struct Timetable {
    trains: Trains,
    speed: f64,
    watch: Stopwatch,
    wall_start_us: i64,
}

impl Timetable {
    pub(super) fn new(speed: f64) -> Timetable {
        assert!(speed > 0.0, "speed must be positive");
        Timetable {
            trains: Trains::new(0),
            speed,
            watch: Stopwatch::start(),
            wall_start_us: clock::wall_us(),
        }
    }

    fn real_us(&self, train_us: u64) -> u64 {
        (train_us as f64 / self.speed) as u64
    }

    /// Waits for the next events and returns each with its wall clock timestamp and due time. Returns `None`
    /// when the run ends.
    pub(super) fn next(&mut self, drive: &DriverContext) -> Option<Vec<(TrainEvent, i64, Instant)>> {
        if !drive.wait_until(self.watch.at(self.real_us(self.trains.next_us()))) {
            return None;
        }

        let now_us = (self.watch.now_us() as f64 * self.speed) as u64;
        let mut events = Vec::new();
        while let Some(event) = self.trains.take(now_us) {
            let due_us = self.real_us(event.time_us);
            events.push((event, self.wall_start_us + due_us as i64, self.watch.at(due_us)));
        }

        Some(events)
    }
}

/// Runs the train simulation at `speed` times real time.
pub fn trains(drive: &DriverContext, speed: f64, tally: &Arc<Mutex<CallTally>>) -> DriverResult {
    let counted = tally.clone();
    let mut pipeline = Pipeline::open(&drive.server, drive.window, move |(), reply| {
        counted.lock().add(&reply);
    })?;
    let mut timetable = Timetable::new(speed);

    while let Some(events) = timetable.next(drive) {
        for (event, time_us, due) in events {
            pipeline.call("TRAIN_EVENTS.insert", (), due, |params| {
                params.put_i32(event.train_id).put_i32(event.station_id).put_i8(event.activity as i8);
                params.put_timestamp(time_us);
            })?;
        }
        pipeline.flush()?;
    }

    pipeline.finish(DRAIN_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_client::testing;
    use tollgate_schema::{
        codec::{
            ParamReader, RawParam,
            response::{self, Tables},
        },
        value::Value,
    };
    use tollgate_sys::stop::StopSignal;

    #[test]
    fn sends_timestamped_events_until_stopped() {
        let seen: Arc<Mutex<Vec<Vec<Value>>>> = Arc::default();
        let stop = Arc::new(StopSignal::default());
        let server = {
            let seen = seen.clone();
            let stop = stop.clone();
            testing::serve(move |call, out| {
                assert_eq!(call.name, "TRAIN_EVENTS.insert");

                let params = ParamReader::new(call.params).unwrap();
                seen.lock().push(
                    params.map(|param: Result<RawParam<'_>, _>| param.unwrap().to_value().unwrap()).collect(),
                );
                if seen.lock().len() == 50 {
                    stop.stop();
                }

                response::write_success(out, call.handle, Tables::default());
                true
            })
        };

        let tally = Arc::new(Mutex::new(CallTally::default()));
        let before_us = clock::wall_us();
        trains(&DriverContext { server, stop, end: None, window: 100 }, 1_000.0, &tally).unwrap();

        let seen = seen.lock();
        assert!(seen.len() >= 50);
        assert_eq!(tally.lock().done, seen.len() as u64);

        for event in seen.iter() {
            let [
                Value::Integer(1..=8),
                Value::Integer(1..=17),
                Value::TinyInt(0 | 1),
                Value::Timestamp(time_us),
            ] = event[..]
            else {
                panic!("{event:?}")
            };
            assert!(time_us >= before_us);
        }
    }
}
