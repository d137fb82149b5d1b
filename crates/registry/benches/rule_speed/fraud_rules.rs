//! The metro fraud rules implemented in Rust, as a baseline for the CEL rules of the `transit` pack.

use tollgate_metro::{ENTRY, metro::CardEventsRef};

pub(crate) const SECOND_US: i64 = 1_000_000;
pub(crate) const HOUR_US: i64 = 3600 * SECOND_US;
/// The number of distinct entry stations within an hour that indicates fraud.
pub(crate) const DISTINCT_STATIONS_MAX: u32 = 5;
/// The number of entries within an hour that indicates fraud.
pub(crate) const ENTRIES_MAX: u32 = 10;

/// The fraud rules, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Another entry less than a second away, before or after.
    DoubleTap = 0,
    /// Entries at 5 or more distinct stations in `(t - 1 h, t]`.
    ManyStations = 1,
    /// 10 or more entries in `(t - 1 h, t]`.
    ManyEntries = 2,
}

/// Returns the first rule that matches a tap at `at_us`, scanning the last hour of the card's history once.
pub(crate) fn evaluate<'a>(
    at_us: i64,
    newest_first: impl Iterator<Item = CardEventsRef<'a>>,
) -> Option<Rule> {
    let mut entries = 0u32;
    let mut stations = DistinctStations::default();
    for event in newest_first {
        let delta_us = at_us - event.date_time();
        if delta_us >= HOUR_US {
            break;
        }

        // Older taps cannot be double taps, so the second rule can return early.
        if delta_us >= SECOND_US && stations.count >= DISTINCT_STATIONS_MAX {
            return Some(Rule::ManyStations);
        }
        if event.activity_code() != ENTRY {
            continue;
        }
        if delta_us.abs() < SECOND_US {
            return Some(Rule::DoubleTap);
        }

        // If this tap arrived late, taps with later timestamps are outside its window.
        if delta_us >= 0 {
            entries += 1;
            stations.add(event.station_id());
        }
    }

    if stations.count >= DISTINCT_STATIONS_MAX {
        return Some(Rule::ManyStations);
    }

    (entries >= ENTRIES_MAX).then_some(Rule::ManyEntries)
}

/// A counter of distinct stations that saturates at `DISTINCT_STATIONS_MAX`.
#[derive(Default)]
struct DistinctStations {
    seen: [i16; DISTINCT_STATIONS_MAX as usize],
    count: u32,
}

impl DistinctStations {
    #[inline]
    fn add(&mut self, station_id: i16) {
        let count = self.count as usize;
        if count < self.seen.len() && !self.seen[..count].contains(&station_id) {
            self.seen[count] = station_id;
            self.count += 1;
        }
    }
}
