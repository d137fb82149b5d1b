//! Shortest travel times between stations, computed from a CSV file of hops between adjacent stations.
//! Departure times are not modeled.

use crate::csv_file;
use ring::digest::{SHA256, digest};
use rustc_hash::FxHashMap;
use std::{cmp::Reverse, collections::BinaryHeap, fmt, sync::OnceLock};
use tollgate_schema::{duration, suggest::did_you_mean, timestamp::MICROS_PER_DAY};

/// The station limit, which bounds the travel time cache to 8 MB.
const STATIONS_MAX: usize = 1_000;
/// The hop limit, which bounds the latency that a search adds to an event.
const HOPS_MAX: usize = 10_000;

/// The maximum duration of a hop, which ensures that path lengths cannot overflow.
const HOP_US_MAX: i64 = 30 * MICROS_PER_DAY;

const HEADER: [&str; 3] = ["from", "to", "time"];

/// The travel time to an unreachable station.
const UNREACHABLE: i64 = i64::MAX;

/// The index of a station in its timetable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Station(usize);

#[derive(Clone)]
pub(crate) struct Timetable {
    by_name: FxHashMap<Box<str>, Station>,
    /// The stations whose names are integers.
    by_number: FxHashMap<i64, Station>,
    /// The adjacency list of each station, with travel times in microseconds.
    hops: Vec<Vec<(usize, i64)>>,
    /// The shortest times from each station to all others, in microseconds. They are computed on first use to
    /// keep deployment fast.
    times: Vec<OnceLock<Box<[i64]>>>,
    /// The SHA-256 digest of the file.
    digest: [u8; 32],
}

impl Timetable {
    /// Parses CSV with the header `from,to,time`. A hop is bidirectional unless the reverse direction is
    /// listed separately.
    pub(crate) fn read(text: &str) -> Result<Timetable, String> {
        let mut reader = csv_file::reader_for(text).flexible(true).from_reader(text.as_bytes());
        if !reader.headers().is_ok_and(|header| header.iter().map(str::to_lowercase).eq(HEADER)) {
            return Err(format!("header must be exactly {}", HEADER.join(",")));
        }

        let mut timetable = Timetable {
            by_name: FxHashMap::default(),
            by_number: FxHashMap::default(),
            hops: Vec::new(),
            times: Vec::new(),
            digest: digest(&SHA256, text.as_bytes())
                .as_ref()
                .try_into()
                .expect("a SHA-256 hash has 32 bytes"),
        };

        let mut edges = FxHashMap::default();
        for (count, record) in reader.records().enumerate() {
            let record = record.map_err(|error| error.to_string())?;
            if count == HOPS_MAX {
                return Err(format!("timetable has more than {HOPS_MAX} hops"));
            }
            if record.iter().all(str::is_empty) {
                continue;
            }

            let line = || text[..csv_file::row_start(text, record.position())].lines().count() + 1;
            let (ends, time_us) =
                timetable.hop(&record).map_err(|error| format!("line {}: {error}", line()))?;

            // Several routes may connect the same two stations. Use the fastest.
            let known_us = edges.entry(ends).or_insert(time_us);
            *known_us = time_us.min(*known_us);
        }

        if edges.is_empty() {
            return Err("timetable has no hops".to_string());
        }

        for (&[from, to], &time_us) in &edges {
            timetable.hops[from].push((to, time_us));
            if !edges.contains_key(&[to, from]) {
                timetable.hops[to].push((from, time_us));
            }
        }

        timetable.times.resize(timetable.hops.len(), OnceLock::new());
        Ok(timetable)
    }

    fn hop(&mut self, record: &csv::StringRecord) -> Result<([usize; 2], i64), String> {
        // The CSV reader does not strip quotes that follow a space.
        let [from, to, time] = record.iter().map(|cell| cell.trim_matches('"')).collect::<Vec<_>>()[..]
        else {
            return Err("expected two stations and a travel time, as in A,B,2m30s".to_string());
        };

        let time_us = duration::parse_signed_us(time).map_err(|error| error.to_string())?;
        if !(0..=HOP_US_MAX).contains(&time_us) {
            return Err("travel time must be between 0s and 30d".to_string());
        }

        Ok(([self.add(from)?, self.add(to)?], time_us))
    }

    fn add(&mut self, name: &str) -> Result<usize, String> {
        if let Some(Station(known)) = self.named(name) {
            return Ok(known);
        }

        let station = Station(self.hops.len());
        if name.is_empty() {
            return Err("station name is empty".to_string());
        }
        if station.0 == STATIONS_MAX {
            return Err(format!("timetable has more than {STATIONS_MAX} stations"));
        }

        if let Ok(number) = name.parse()
            && self.by_number.insert(number, station).is_some()
        {
            return Err(format!("station {number} has two different spellings"));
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

    /// Returns whether any station has a numeric name.
    pub(crate) fn has_numbers(&self) -> bool {
        !self.by_number.is_empty()
    }

    /// Returns a spelling suggestion for an unknown station.
    pub(crate) fn hint(&self, name: &str) -> String {
        did_you_mean(name, self.by_name.keys().map(|known| &**known))
    }

    /// Returns the shortest travel time in microseconds, or `None` if there is no route.
    pub(crate) fn shortest_us(&self, Station(from): Station, Station(to): Station) -> Option<i64> {
        let times_us = self.times[from].get_or_init(|| self.search(from));
        (times_us[to] != UNREACHABLE).then_some(times_us[to])
    }

    /// Computes the shortest times from one station with Dijkstra's algorithm.
    fn search(&self, from: usize) -> Box<[i64]> {
        let mut times_us = vec![UNREACHABLE; self.hops.len()];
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

/// This output is hashed into the signature that identifies running totals. The output must depend only on
/// the file, and not on the cache, so that totals survive a redeployment.
impl fmt::Debug for Timetable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Timetable").field(&self.digest).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    #[test]
    fn travel_times_match_floyd_warshall() {
        const COUNT: usize = 9;

        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut text = "from,to,time\n".to_string();
            let mut edges = [[None; COUNT]; COUNT];
            for _ in 0..random.random_range(1..20) {
                let [from, to] = [(); 2].map(|()| random.random_range(0..COUNT));
                let seconds = random.random_range(0..50_i64);
                text += &format!("{from},{to},{seconds}s\n");
                edges[from][to] = Some(edges[from][to].map_or(seconds, |known: i64| known.min(seconds)));
            }

            let pairs = || (0..COUNT).flat_map(|from| (0..COUNT).map(move |to| (from, to)));
            let mut best = edges;
            for (from, to) in pairs() {
                best[from][to] = edges[from][to].or(edges[to][from]);
            }
            for (station, times) in best.iter_mut().enumerate() {
                times[station] = times.iter().flatten().next().map(|_| 0);
            }

            for (via, (from, to)) in (0..COUNT).flat_map(|via| pairs().map(move |pair| (via, pair))) {
                let detour = best[from][via].zip(best[via][to]).map(|(there, on)| there + on);
                best[from][to] = detour.into_iter().chain(best[from][to]).min();
            }

            let timetable = Timetable::read(&text).expect("valid timetable");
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
    fn errors_include_line_number() {
        let many = |count, hop: fn(usize) -> String| (0..count).map(hop).collect::<String>();
        for (lines, expected) in [
            ("a,b,1m\na,c,-1s".to_string(), "line 3: travel time must be between 0s and 30d"),
            ("a,b,soon".to_string(), "line 2: "),
            ("a,b,1m\r\n\r\n,,\r\na,b".to_string(), "line 5: expected two stations and a travel time"),
            (String::new(), "timetable has no hops"),
            (",b,1m".to_string(), "line 2: station name is empty"),
            ("7,07,1m".to_string(), "line 2: station 7 has two different spellings"),
            (many(STATIONS_MAX, |station| format!("hub,{station},1m\n")), "more than 1000 stations"),
            (many(HOPS_MAX + 1, |_| "a,b,1m\n".to_string()), "more than 10000 hops"),
        ] {
            let error = Timetable::read(&format!("from,to,time\n{lines}")).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }

        let error = Timetable::read("a,b,1m").expect_err("missing header");
        assert!(error.starts_with("header must be exactly from,to,time"), "{error}");
    }

    #[test]
    fn accepts_spreadsheet_export() {
        let timetable =
            Timetable::read("\u{feff}From;To;Time\r\n\"a\"; \"b\"; 1s\r\n;;\r\n").expect("valid timetable");
        let [from, to] = ["a", "b"].map(|name| timetable.named(name).expect("a station"));
        assert_eq!(timetable.shortest_us(from, to), Some(1_000_000));
    }
}
