//! Calendar units and time zones. Zone rules come from the bundled IANA database, so results do not depend on
//! the host.

use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};
use tollgate_schema::timestamp::{Date, MICROS_PER_DAY, date_of, days_since_monday};

/// A calendar unit for the `this()` window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Unit {
    Hour,
    Day,
    /// A week that starts on Monday.
    Week,
    Month,
    Year,
}

pub(crate) const UNITS: [(&str, Unit); 5] = [
    ("hour", Unit::Hour),
    ("day", Unit::Day),
    ("week", Unit::Week),
    ("month", Unit::Month),
    ("year", Unit::Year),
];

const MICROS_PER_HOUR: i64 = MICROS_PER_DAY / 24;

impl Unit {
    /// Returns the start of the UTC calendar unit that contains `at_us`.
    pub(crate) fn start_us(self, at_us: i64) -> i64 {
        let days = at_us.div_euclid(MICROS_PER_DAY);
        let first_day = match self {
            Unit::Hour => return at_us.saturating_sub(at_us.rem_euclid(MICROS_PER_HOUR)),
            Unit::Day => days,
            Unit::Week => days - days_since_monday(days),
            Unit::Month => Date { day: 1, ..date_of(at_us) }.to_days(),
            Unit::Year => Date { day: 1, month: 1, ..date_of(at_us) }.to_days(),
        };

        first_day.saturating_mul(MICROS_PER_DAY)
    }

    /// Returns the start of the calendar unit that contains `at_us` in `zone`, or else in UTC.
    pub(crate) fn local_start_us(self, zone: Option<&Zone>, at_us: i64) -> i64 {
        zone.map_or_else(|| self.start_us(at_us), |zone| zone.start_us(self, at_us))
    }

    /// Returns the start of the unit after the one that contains `at_us`.
    pub(crate) fn local_end_us(self, zone: Option<&Zone>, at_us: i64) -> i64 {
        // Units vary in length, so begin in a later one and step back.
        let mut end_us = self.local_start_us(zone, at_us.saturating_add(2 * self.longest_us()));
        loop {
            let previous_us = self.local_start_us(zone, end_us.saturating_sub(1));
            if previous_us <= at_us || previous_us >= end_us {
                return end_us;
            }
            end_us = previous_us;
        }
    }

    /// Returns the maximum length of the unit, ignoring DST.
    pub(crate) fn longest_us(self) -> i64 {
        match self {
            Unit::Hour => MICROS_PER_HOUR,
            Unit::Day => MICROS_PER_DAY,
            Unit::Week => 7 * MICROS_PER_DAY,
            Unit::Month => 31 * MICROS_PER_DAY,
            Unit::Year => 366 * MICROS_PER_DAY,
        }
    }
}

/// A named time zone or a fixed UTC offset.
#[derive(Clone, Debug)]
pub struct Zone(TimeZone);

impl Zone {
    /// Looks up an IANA name such as `Europe/Berlin`, or parses an offset such as `+02:00`.
    pub fn find(name: &str) -> Option<Zone> {
        if let Some(offset) = name.strip_prefix(['+', '-']) {
            let (hours, minutes) = offset.split_once(':')?;
            let hours = i32::from(hours.parse::<u8>().ok()?);
            let minutes = i32::from(minutes.parse::<u8>().ok()?);
            let sign = if name.starts_with('-') { -1 } else { 1 };
            let seconds = sign * (hours * 60 + minutes) * 60;
            return jiff::tz::Offset::from_seconds(seconds).ok().map(|offset| Zone(TimeZone::fixed(offset)));
        }

        TimeZoneDatabase::bundled().get(name).ok().map(Zone)
    }

    /// Returns all zone names, for spelling suggestions.
    pub fn names() -> Vec<String> {
        TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect()
    }

    /// Returns the UTC offset at `at_us` in microseconds, or 0 outside the years -9999 to 9999.
    pub fn offset_us(&self, at_us: i64) -> i64 {
        let offset =
            Timestamp::from_microsecond(at_us).map(|timestamp| self.0.to_offset(timestamp).seconds());
        offset.map_or(0, |seconds| i64::from(seconds) * 1_000_000)
    }

    /// Returns the start of the local calendar unit that contains `at_us`.
    pub(crate) fn start_us(&self, unit: Unit, at_us: i64) -> i64 {
        let local_us = at_us.saturating_add(self.offset_us(at_us));
        let start_us = unit.start_us(local_us);
        if unit == Unit::Hour {
            let full_hour_us = at_us.saturating_sub(local_us.saturating_sub(start_us));
            // After a 30-minute DST shift, the hour starts at the transition instead of at minute 0.
            let was_changed = self.offset_us(full_hour_us) != self.offset_us(at_us);
            if was_changed && let Some(change_us) = self.last_transition_us(at_us) {
                return change_us.max(full_hour_us);
            }
            return full_hour_us;
        }

        // The offset may have changed since the start of the unit, and a transition may skip midnight.
        let Date { year, month, day } = date_of(start_us);
        let midnight =
            jiff::civil::Date::new(year as i16, month as i8, day as i8).map(|date| date.at(0, 0, 0, 0));
        let start = midnight.and_then(|midnight| self.0.to_ambiguous_timestamp(midnight).compatible());
        start.map_or(start_us, Timestamp::as_microsecond)
    }

    /// Returns the time of the latest offset transition at or before `at_us`.
    fn last_transition_us(&self, at_us: i64) -> Option<i64> {
        let next_second = Timestamp::from_second(at_us.div_euclid(1_000_000) + 1).ok()?;
        Some(self.0.preceding(next_second).next()?.timestamp().as_microsecond())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::timestamp::parse_timestamp;

    #[test]
    fn unit_start_in_utc() {
        for (unit, start) in [
            (Unit::Hour, "2024-02-29 13:00:00"),
            (Unit::Day, "2024-02-29"),
            (Unit::Week, "2024-02-26"),
            (Unit::Month, "2024-02-01"),
            (Unit::Year, "2024-01-01"),
        ] {
            let at = parse_timestamp("2024-02-29 13:14:15.9").unwrap();
            let start = parse_timestamp(start).unwrap();
            assert_eq!(unit.start_us(at), start);
            assert_eq!(unit.start_us(start), start);
            assert!(unit.start_us(start - 1) < start);
        }
    }

    #[test]
    fn unit_start_in_time_zone() {
        for (zone, unit, at, start) in [
            ("Europe/Berlin", Unit::Day, "2026-03-02 23:30:00", "2026-03-02 23:00:00"),
            ("Europe/Berlin", Unit::Day, "2026-03-02 22:30:00", "2026-03-01 23:00:00"),
            // DST started earlier that day.
            ("Europe/Berlin", Unit::Day, "2026-03-29 12:00:00", "2026-03-28 23:00:00"),
            ("Europe/Berlin", Unit::Month, "2026-04-10 12:00:00", "2026-03-31 22:00:00"),
            ("Europe/Berlin", Unit::Year, "2026-07-10 12:00:00", "2025-12-31 23:00:00"),
            // Clocks jumped from 00:00 to 01:00.
            ("America/Santiago", Unit::Day, "2026-09-06 12:00:00", "2026-09-06 04:00:00"),
            ("Asia/Kolkata", Unit::Hour, "2026-03-02 10:45:00", "2026-03-02 10:30:00"),
            // Clocks jumped from 02:00 to 02:30 in October, and from 02:00 back to 01:30 in April.
            ("Australia/Lord_Howe", Unit::Hour, "2026-10-03 15:45:00", "2026-10-03 15:30:00"),
            ("Australia/Lord_Howe", Unit::Hour, "2026-10-03 15:30:00", "2026-10-03 15:30:00"),
            ("Australia/Lord_Howe", Unit::Hour, "2026-04-04 15:15:00", "2026-04-04 15:00:00"),
            ("+05:30", Unit::Hour, "2026-03-02 10:15:00", "2026-03-02 09:30:00"),
            ("-08:00", Unit::Day, "2026-03-02 07:15:00", "2026-03-01 08:00:00"),
        ] {
            let found = Zone::find(zone).unwrap().start_us(unit, parse_timestamp(at).unwrap());
            assert_eq!(found, parse_timestamp(start).unwrap(), "{zone} {at}");
        }

        for name in ["", "Europe/Berlni", "+2", "+99:00", "-é:00"] {
            assert!(Zone::find(name).is_none(), "{name}");
        }
        assert!(Zone::names().len() > 400);
    }

    #[test]
    fn unit_ends_where_the_next_one_starts() {
        let first = parse_timestamp("2026-01-01").unwrap();
        for name in ["UTC", "Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"] {
            let zone = Zone::find(name);
            let times = (0..366 * 24).step_by(7).map(|hour| first + hour * MICROS_PER_HOUR);
            for (at, (_, unit)) in times.zip(UNITS.iter().cycle()) {
                let end = unit.local_end_us(zone.as_ref(), at);
                assert_eq!(unit.local_start_us(zone.as_ref(), end), end, "{name} {unit:?} {at}");
                assert_eq!(
                    unit.local_start_us(zone.as_ref(), end - 1),
                    unit.local_start_us(zone.as_ref(), at)
                );
            }
        }
    }

    #[test]
    fn unit_start_handles_extreme_timestamps() {
        let zone = Zone::find("Europe/Berlin").unwrap();
        for at in [i64::MIN, i64::MIN + 1, -1, 0, i64::MAX] {
            for (_, unit) in UNITS {
                assert!(unit.start_us(at) <= at || at < i64::MIN + (400 * MICROS_PER_DAY));
                zone.start_us(unit, at);
                unit.local_end_us(Some(&zone), at);
            }
        }
    }
}
