//! Simulates trains that stop at every station and reverse at the ends of the line.

use super::line::{STATIONS, TRAINS};

/// The type of a train event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Arrival = 0,
    Departure = 1,
}

/// One row of train_events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TrainEvent {
    pub train_id: i32,
    pub station_id: i32,
    pub activity: Activity,
    /// The event time, on the same clock as the argument of [`Trains::new`].
    pub time_us: u64,
}

/// All trains.
#[derive(Clone, Debug)]
pub(crate) struct Trains {
    trains: Vec<Train>,
}

#[derive(Clone, Debug)]
struct Train {
    /// The index of the current station, or of the next one while the train is moving.
    station: usize,
    outbound: bool,
    next: Activity,
    next_us: u64,
}

impl Trains {
    /// Spreads the trains along the line in alternating directions, each about to arrive at a station.
    pub(crate) fn new(start_us: u64) -> Trains {
        let trains = (0..TRAINS.len()).map(|index| Train {
            station: index * (STATIONS.len() - 1) / (TRAINS.len() - 1),
            outbound: index % 2 == 0,
            next: Activity::Arrival,
            next_us: start_us,
        });
        Trains { trains: trains.collect() }
    }

    /// Returns the time of the next event.
    pub(crate) fn next_us(&self) -> u64 {
        self.trains.iter().map(|train| train.next_us).min().expect("there are trains")
    }

    /// Returns the next event if it is due.
    pub(crate) fn take(&mut self, now_us: u64) -> Option<TrainEvent> {
        let train_id = (0..self.trains.len()).min_by_key(|&index| self.trains[index].next_us)?;
        let train = &mut self.trains[train_id];
        (train.next_us <= now_us).then(|| train.advance(train_id as i32 + 1))
    }
}

impl Train {
    fn advance(&mut self, train_id: i32) -> TrainEvent {
        let station = &STATIONS[self.station];
        let event = TrainEvent {
            train_id,
            station_id: i32::from(station.id),
            activity: self.next,
            time_us: self.next_us,
        };

        match self.next {
            Activity::Arrival => {
                self.next = Activity::Departure;
                self.next_us += station.dwell_us;
            }
            Activity::Departure => {
                if self.station == 0 {
                    self.outbound = true;
                } else if self.station == STATIONS.len() - 1 {
                    self.outbound = false;
                }

                self.station = if self.outbound { self.station + 1 } else { self.station - 1 };
                self.next = Activity::Arrival;
                self.next_us += station.run_us;
            }
        }

        event
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(until_us: u64) -> Vec<TrainEvent> {
        let mut trains = Trains::new(1_000);
        std::iter::from_fn(|| trains.take(until_us)).collect()
    }

    #[test]
    fn events_are_ordered_and_never_early() {
        assert!(events(999).is_empty());
        let all = events(120_000_000);
        assert!(all.is_sorted_by_key(|event| event.time_us));
        assert!(all.iter().all(|event| event.time_us <= 120_000_000));
    }

    #[test]
    fn trains_follow_timetable_and_reverse_at_ends() {
        for train_id in 1..=TRAINS.len() as i32 {
            let train_events: Vec<_> =
                events(120_000_000).into_iter().filter(|event| event.train_id == train_id).collect();
            for pair in train_events.windows(2) {
                let before = pair[0];
                let after = pair[1];
                let station = &STATIONS[before.station_id as usize - 1];
                let apart_us = after.time_us - before.time_us;

                match before.activity {
                    Activity::Arrival => {
                        assert_eq!(after.activity, Activity::Departure);
                        assert_eq!((after.station_id, apart_us), (before.station_id, station.dwell_us));
                    }
                    Activity::Departure => {
                        assert_eq!(after.activity, Activity::Arrival);
                        assert_eq!((after.station_id - before.station_id).abs(), 1, "the next station");
                        assert_eq!(apart_us, station.run_us);
                    }
                }
            }

            let visited = |id| train_events.iter().any(|event| event.station_id == id);
            assert!((1..=STATIONS.len() as i32).all(visited), "train {train_id} must visit every station");

            let stops: Vec<i32> = train_events
                .iter()
                .filter(|event| event.activity == Activity::Arrival)
                .map(|event| event.station_id)
                .collect();

            let turns = stops.windows(3).filter(|window| window[0] == window[2]).map(|window| window[1]);
            assert!(turns.clone().all(|id| id == 1 || id == 17), "trains reverse only at the ends");
            assert!(turns.count() >= 2);
        }
    }

    #[test]
    fn trains_start_in_both_directions() {
        let trains = Trains::new(0).trains;
        assert_eq!(trains.iter().filter(|train| train.outbound).count(), 4);
        assert_eq!((trains[0].station, trains[7].station), (0, 16));
    }
}
