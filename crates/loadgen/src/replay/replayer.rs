//! Sends the taps in a file as procedure calls, either paced by their timestamps or at full speed.

use super::file;
use crate::{
    replay::{
        locations::Locations,
        tap::{self, Direction, Location},
    },
    simulate::drive::{Rate, riders::RideTallies},
};
use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};
use tollgate_client::{ClientError, Pipeline, Reply, ServerAddress};
use tollgate_sys::{clock, stop::StopSignal};

/// Tap counts for unknown stations and routes.
#[derive(Default)]
pub struct UnknownLocations {
    pub by_name: BTreeMap<String, u64>,
}

impl UnknownLocations {
    pub fn taps(&self) -> u64 {
        self.by_name.values().sum()
    }
}

/// A tap to be sent.
#[derive(Clone, Copy)]
struct Call {
    card_id: i32,
    station_id: i16,
    direction: Direction,
}

/// Sends the taps as calls over one connection, each when it is due.
pub struct Replayer {
    pipeline: Pipeline<Direction>,
    locations: Locations,
    unknown: UnknownLocations,
    /// Speed as a multiple of real time. `None` means unthrottled.
    speed: Option<f64>,
    /// Unix time of minute 0, in milliseconds.
    start_ms: i64,
    /// The recorded minute that the taps in `waiting` belong to. Their send times are spread evenly over that
    /// minute.
    minute: u32,
    waiting: Vec<Call>,
    /// The first minute in the file and the instant at which its replay started.
    began: Option<(u32, Instant)>,
}

const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of taps per batch in an unthrottled replay.
const BATCH_SIZE: usize = 1024;
const PROGRESS_EVERY: u64 = 1024;

impl Replayer {
    pub fn open(
        server: &ServerAddress,
        window: u32,
        speed: Rate,
        start_ms: i64,
        locations: Locations,
        tallies: RideTallies,
    ) -> Result<Replayer, ClientError> {
        let on_reply = move |direction, reply: Reply<'_>| match direction {
            Direction::Entry => {
                tallies.entries.lock().add(&reply);
            }
            Direction::Exit => {
                tallies.exits.lock().add(&reply);
            }
        };

        Ok(Replayer {
            pipeline: Pipeline::open(server, window, on_reply)?,
            locations,
            unknown: UnknownLocations::default(),
            speed: match speed {
                Rate::PerSecond(speed) => Some(speed),
                Rate::Max => None,
            },
            start_ms,
            minute: 0,
            waiting: Vec::new(),
            began: None,
        })
    }

    /// Sends taps until the file ends or `stop` is signaled. `lines` is the total for the progress bar.
    pub fn run(&mut self, path: &Path, lines: u64, stop: &StopSignal) -> Result<()> {
        let style = ProgressStyle::with_template("replaying {bar:40} {pos}/{len} {per_sec} {eta}");
        let bar = ProgressBar::new(lines);
        bar.set_style(style.expect("the progress template should be valid"));

        file::for_each_line(path, |line, fields| {
            if line.is_multiple_of(PROGRESS_EVERY) {
                bar.set_position(line);
            }

            // The initial scan has already counted the malformed lines.
            if let Ok(tap) = tap::read(fields) {
                self.enqueue(&tap, stop)?;
            }
            Ok(!stop.is_stopped())
        })?;
        self.send_waiting(stop)?;
        bar.finish_and_clear();

        Ok(())
    }

    fn enqueue(&mut self, tap: &tap::TflTap<'_>, stop: &StopSignal) -> Result<(), ClientError> {
        let Some(station_id) = self.locations.id(tap.location) else {
            let (Location::Station(name) | Location::BusRoute(name)) = tap.location;
            *self.unknown.by_name.entry(name.to_string()).or_default() += 1;
            return Ok(());
        };

        if tap.minute != self.minute || (self.speed.is_none() && self.waiting.len() >= BATCH_SIZE) {
            self.send_waiting(stop)?;
            self.minute = tap.minute;
        }

        self.waiting.push(Call { card_id: tap.card_id, station_id, direction: tap.direction });
        Ok(())
    }

    fn send_waiting(&mut self, stop: &StopSignal) -> Result<(), ClientError> {
        let date_time_ms = self.start_ms + i64::from(self.minute) * 60_000;
        let calls = std::mem::take(&mut self.waiting);
        for (index, call) in calls.iter().enumerate() {
            let due = self.due(index as f64 / calls.len() as f64);
            if self.speed.is_some() && due > clock::now() {
                self.pipeline.flush()?;
                if stop.wait_until(due) {
                    return Ok(());
                }
            }

            let (procedure, code) = match call.direction {
                Direction::Entry => ("ValidateEntry", 1),
                Direction::Exit => ("ProcessExit", -1),
            };

            self.pipeline.call(procedure, call.direction, due, |params| {
                params.put_i32(call.card_id).put_i64(date_time_ms).put_i32(i32::from(call.station_id));
                params.put_i8(code).put_i32(0);
            })?;
        }

        self.waiting = calls;
        self.waiting.clear();
        self.pipeline.flush()
    }

    /// Returns the send time of a tap at `fraction` of the current minute, or the current time if
    /// unthrottled.
    fn due(&mut self, fraction: f64) -> Instant {
        let now = clock::now();
        let Some(speed) = self.speed else { return now };
        let (first, began) = *self.began.get_or_insert((self.minute, now));
        let minutes = f64::from(self.minute.saturating_sub(first)) + fraction;
        began + Duration::from_secs_f64(minutes * 60.0 / speed)
    }

    /// Waits for the outstanding responses.
    pub fn finish(self) -> (UnknownLocations, Result<(), ClientError>) {
        (self.unknown, self.pipeline.finish(DRAIN_TIMEOUT))
    }
}
