//! The shortest travel times between stations, from a file with the hops between neighbours.
//!
//! Never knows: where the file comes from, and when trains run.

use crate::{csv_file, durations};
use rustc_hash::FxHashMap;
use sha2::{Digest, Sha256};
use std::{cmp::Reverse, collections::BinaryHeap, fmt, sync::OnceLock};
use tollgate_schema::{suggest::did_you_mean, timestamp::MICROS_PER_DAY};

/// They bound the memory of all times, to 8 MB, and the search from one station, for which an event waits.
const STATIONS_MAX: usize = 1_000;
const HOPS_MAX: usize = 10_000;

/// So no sum of hops overflows.
const HOP_US_MAX: i64 = 30 * MICROS_PER_DAY;

const HEADING: [&str; 3] = ["from", "to", "time"];

/// Stands for the time to a station that no way leads to.
const NO_WAY: i64 = i64::MAX;

/// The position of a station in its timetable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Station(usize);

#[derive(Clone)]
pub(crate) struct Timetable {
    by_name: FxHashMap<Box<str>, Station>,
    /// Those whose names are integers.
    by_number: FxHashMap<i64, Station>,
    /// For each station: its neighbours, with the microseconds to them.
    hops: Vec<Vec<(usize, i64)>>,
    /// For each station: the microseconds to all. They are found when an event first asks, so that a
    /// deployment does not wait for them.
    times: Vec<OnceLock<Box<[i64]>>>,
    /// Of the file.
    digest: [u8; 32],
}

impl Timetable {
    /// Reads CSV with the heading `from,to,time`. A hop goes both ways, unless the way back has a line of its
    /// own. An error names the line.
    pub(crate) fn read(text: &str) -> Result<Timetable, String> {
        let mut reader = csv_file::reader_for(text).flexible(true).from_reader(text.as_bytes());
        if !reader.headers().is_ok_and(|heading| heading.iter().map(str::to_lowercase).eq(HEADING)) {
            return Err(format!("its first line has to be {}, with no other column", HEADING.join(",")));
        }
        let mut timetable = Timetable {
            by_name: FxHashMap::default(),
            by_number: FxHashMap::default(),
            hops: Vec::new(),
            times: Vec::new(),
            digest: Sha256::digest(text).into(),
        };
        let mut given = FxHashMap::default();
        for (count, record) in reader.records().enumerate() {
            let record = record.map_err(|error| error.to_string())?;
            if count == HOPS_MAX {
                return Err(format!("it has more than {HOPS_MAX} hops"));
            }
            if record.iter().all(str::is_empty) {
                continue;
            }
            let line = || text[..csv_file::row_start(text, record.position())].lines().count() + 1;
            let (ends, time_us) = timetable.hop(&record).map_err(|why| format!("line {}: {why}", line()))?;
            // Several lines may serve two stations.
            let known_us = given.entry(ends).or_insert(time_us);
            *known_us = time_us.min(*known_us);
        }
        if given.is_empty() {
            return Err("it has no hop".to_string());
        }
        for (&[from, to], &time_us) in &given {
            timetable.hops[from].push((to, time_us));
            if !given.contains_key(&[to, from]) {
                timetable.hops[to].push((from, time_us));
            }
        }
        timetable.times.resize(timetable.hops.len(), OnceLock::new());
        Ok(timetable)
    }

    fn hop(&mut self, record: &csv::StringRecord) -> Result<([usize; 2], i64), String> {
        // Quotes behind a blank are none to the reader.
        let [from, to, time] = Vec::from_iter(record.iter().map(|cell| cell.trim_matches('"')))[..] else {
            return Err("a hop has two stations and a time, as in A,B,2m30s".to_string());
        };
        let time_us = durations::parse(time)?;
        if !(0..=HOP_US_MAX).contains(&time_us) {
            return Err("a hop takes from 0s to 30d".to_string());
        }
        Ok(([self.add(from)?, self.add(to)?], time_us))
    }

    fn add(&mut self, name: &str) -> Result<usize, String> {
        if let Some(Station(known)) = self.named(name) {
            return Ok(known);
        }
        let station = Station(self.hops.len());
        if name.is_empty() {
            return Err("a station has no name".to_string());
        }
        if station.0 == STATIONS_MAX {
            return Err(format!("there are more than {STATIONS_MAX} stations"));
        }
        if let Ok(number) = name.parse()
            && self.by_number.insert(number, station).is_some()
        {
            return Err(format!("the station {number} is written in two ways"));
        }
        self.by_name.insert(name.into(), station);
        self.hops.push(Vec::new());
        Ok(station.0)
    }

    pub(crate) fn named(&self, name: &str) -> Option<Station> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn numbered(&self, number: i64) -> Option<Station> {
        self.by_number.get(&number).copied()
    }

    /// Whether any station is called by an integer.
    pub(crate) fn has_numbers(&self) -> bool {
        !self.by_number.is_empty()
    }

    /// For a message about a name that is no station's.
    pub(crate) fn hint(&self, name: &str) -> String {
        did_you_mean(name, self.by_name.keys().map(|known| &**known))
    }

    /// In microseconds. `None`: no way leads there.
    pub(crate) fn shortest_us(&self, Station(from): Station, Station(to): Station) -> Option<i64> {
        Some(self.times[from].get_or_init(|| self.search(from))[to]).filter(|time_us| *time_us != NO_WAY)
    }

    /// Dijkstra's algorithm.
    fn search(&self, from: usize) -> Box<[i64]> {
        let mut times_us = vec![NO_WAY; self.hops.len()];
        times_us[from] = 0;
        let mut nearest = BinaryHeap::from([Reverse((0, from))]);
        while let Some(Reverse((so_far_us, station))) = nearest.pop() {
            if so_far_us > times_us[station] {
                continue;
            }
            for &(next, hop_us) in &self.hops[station] {
                if so_far_us + hop_us < times_us[next] {
                    times_us[next] = so_far_us + hop_us;
                    nearest.push(Reverse((times_us[next], next)));
                }
            }
        }
        times_us.into()
    }
}

/// Running totals tell by this whether they outlive a deployment, so it is the same for the same file,
/// whatever has been asked.
impl fmt::Debug for Timetable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Timetable").field(&self.digest).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::StdRng};

    #[test]
    fn times_are_those_that_trying_every_stopover_gives() {
        const COUNT: usize = 9;
        for seed in 0..200 {
            let random = &mut StdRng::seed_from_u64(seed);
            let (mut text, mut given) = ("from,to,time\n".to_string(), [[None; COUNT]; COUNT]);
            for _ in 0..random.random_range(1..20) {
                let [from, to] = [(); 2].map(|()| random.random_range(0..COUNT));
                let seconds = random.random_range(0..50_i64);
                text += &format!("{from},{to},{seconds}s\n");
                given[from][to] = Some(given[from][to].map_or(seconds, |known: i64| known.min(seconds)));
            }
            let pairs = || (0..COUNT).flat_map(|from| (0..COUNT).map(move |to| (from, to)));
            let mut best = given;
            pairs().for_each(|(from, to)| best[from][to] = given[from][to].or(given[to][from]));
            for (station, times) in best.iter_mut().enumerate() {
                times[station] = times.iter().flatten().next().map(|_| 0);
            }
            for (over, (from, to)) in (0..COUNT).flat_map(|over| pairs().map(move |pair| (over, pair))) {
                let detour = best[from][over].zip(best[over][to]).map(|(there, on)| there + on);
                best[from][to] = detour.into_iter().chain(best[from][to]).min();
            }
            let timetable = Timetable::read(&text).expect("it is sound");
            for (from, to) in pairs() {
                let ends = timetable.named(&from.to_string()).zip(timetable.numbered(to as i64));
                let found_us = ends.and_then(|(from, to)| timetable.shortest_us(from, to));
                assert_eq!(
                    found_us,
                    best[from][to].map(|seconds| seconds * 1_000_000),
                    "{from} {to}\n{text}"
                );
            }
        }
    }

    #[test]
    fn a_wrong_file_is_told_by_its_line() {
        let many = |count, hop: fn(usize) -> String| (0..count).map(hop).collect::<String>();
        for (lines, told) in [
            ("a,b,1m\na,c,-1s".to_string(), "line 3: a hop takes from 0s to 30d"),
            ("a,b,soon".to_string(), "line 2: "),
            ("a,b,1m\r\n\r\n,,\r\na,b".to_string(), "line 5: a hop has two stations and a time"),
            (String::new(), "it has no hop"),
            (",b,1m".to_string(), "line 2: a station has no name"),
            ("7,07,1m".to_string(), "line 2: the station 7 is written in two ways"),
            (many(STATIONS_MAX, |station| format!("hub,{station},1m\n")), "more than 1000 stations"),
            (many(HOPS_MAX + 1, |_| "a,b,1m\n".to_string()), "more than 10000 hops"),
        ] {
            let refusal = Timetable::read(&format!("from,to,time\n{lines}")).expect_err(told);
            assert!(refusal.contains(told), "{refusal}");
        }
        let refusal = Timetable::read("a,b,1m").expect_err("it has no heading");
        assert!(refusal.starts_with("its first line has to be from,to,time"), "{refusal}");
    }

    #[test]
    fn a_file_may_come_from_a_spreadsheet() {
        let timetable =
            Timetable::read("\u{feff}From;To;Time\r\n\"a\"; \"b\"; 1s\r\n;;\r\n").expect("it is sound");
        let [from, to] = ["a", "b"].map(|name| timetable.named(name).expect("a station"));
        assert_eq!(timetable.shortest_us(from, to), Some(1_000_000));
    }
}
