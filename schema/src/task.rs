//! Definitions and schedules of tasks, which call a procedure periodically (`CREATE TASK`). This module never
//! reads the clock; callers pass in the time.

use crate::value::{
    Value,
    timestamp::{Date, MICROS_PER_DAY, MICROS_PER_SECOND, days_since_sunday},
};
use std::fmt;

/// The definition of a scheduled task.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskDef {
    /// The name, in upper case.
    pub name: String,
    pub schedule: Schedule,
    pub procedure: String,
    pub parameters: Vec<Value>,
    pub on_error: ErrorAction,
    pub scope: TaskScope,
    /// The `AS USER` user. The task runs only while this user is authorized to call the procedure.
    pub user: Option<String>,
    pub is_enabled: bool,
}

/// The schedule on which a task runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// A fixed delay from the end of one run to the start of the next.
    Delay {
        ms: i64,
    },
    /// A fixed interval between the starts of consecutive runs.
    Every {
        ms: i64,
    },
    Cron(Cron),
}

/// The action to take when a run fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorAction {
    Log,
    Ignore,
    /// The task is disabled.
    Stop,
}

/// The `RUN ON` clause of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskScope {
    Database,
    /// Equivalent to `Database`, because a single node runs all procedures.
    Hosts,
    Partitions,
}

impl ErrorAction {
    pub const ALL: [ErrorAction; 3] = [ErrorAction::Log, ErrorAction::Ignore, ErrorAction::Stop];

    pub fn word(self) -> &'static str {
        ["LOG", "IGNORE", "STOP"][self as usize]
    }
}

impl TaskScope {
    pub const ALL: [TaskScope; 3] = [TaskScope::Database, TaskScope::Hosts, TaskScope::Partitions];

    pub fn word(self) -> &'static str {
        ["DATABASE", "HOSTS", "PARTITIONS"][self as usize]
    }
}

impl Schedule {
    /// The interval units and their lengths in milliseconds, longest first.
    pub(crate) const UNITS: [(&str, i64); 5] = [
        ("DAYS", 86_400_000),
        ("HOURS", 3_600_000),
        ("MINUTES", 60_000),
        ("SECONDS", 1000),
        ("MILLISECONDS", 1),
    ];

    /// Returns the time of the next run after the reference time `since_us`.
    pub fn due_us(&self, since_us: i64) -> i64 {
        match self {
            Schedule::Delay { ms } | Schedule::Every { ms } => since_us.saturating_add(ms * 1000),
            Schedule::Cron(cron) => cron.next_us(since_us).unwrap_or(i64::MAX),
        }
    }

    /// Returns the new reference time after a run that was due at `due_us` and ended at `end_us`. Runs missed
    /// in between are skipped.
    pub fn since_us(&self, due_us: i64, end_us: i64) -> i64 {
        let end_us = end_us.max(due_us);
        match self {
            Schedule::Every { ms } => end_us - (end_us - due_us) % (ms * 1000),
            Schedule::Delay { .. } | Schedule::Cron(_) => end_us,
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, ms) = match self {
            Schedule::Delay { ms } => ("DELAY", ms),
            Schedule::Every { ms } => ("EVERY", ms),
            Schedule::Cron(cron) => return write!(f, "CRON '{}'", cron.text),
        };
        let mut units = Schedule::UNITS.into_iter();
        let (unit, unit_ms) =
            units.find(|(_, unit_ms)| ms % unit_ms == 0).expect("the smallest unit is 1 ms");
        write!(f, "{word} {} {unit}", ms / unit_ms)
    }
}

/// A cron expression, `second minute hour day month weekday`, in UTC. All six fields must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    text: String,
    /// One bit set per field. Bit n is set if the field matches the value n.
    fields: [u64; 6],
}

/// The name, minimum, maximum and symbolic values (starting at the minimum) of each field.
const FIELDS: [(&str, u32, u32, &str); 6] = [
    ("second", 0, 59, ""),
    ("minute", 0, 59, ""),
    ("hour", 0, 23, ""),
    ("day", 1, 31, ""),
    ("month", 1, 12, "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC"),
    ("weekday", 0, 7, "SUN MON TUE WED THU FRI SAT"),
];

/// The number of days to search for a match. Every combination of date and weekday occurs within this period,
/// even for February 29.
const CALENDAR_DAYS: i64 = 41 * 366;

impl Cron {
    /// Parses a cron expression.
    ///
    /// # Errors
    ///
    /// Returns a message if a field is invalid or the expression can never match.
    pub fn parse(text: &str) -> Result<Cron, String> {
        let text = text.to_ascii_uppercase();
        let Ok(source) = <[&str; 6]>::try_from(text.split_whitespace().collect::<Vec<_>>()) else {
            return Err("CRON requires six fields: second, minute, hour, day, month and weekday".to_string());
        };
        let mut fields = [0; 6];
        for ((field, source), (name, min, max, names)) in fields.iter_mut().zip(source).zip(FIELDS) {
            let bits =
                source.split(',').try_fold(0, |bits, part| Some(bits | parse_range(part, min, max, names)?));
            *field = bits.ok_or_else(|| {
                format!(
                    "invalid CRON {name} `{source:.40}`: expected * or values from {min} to {max}, \
                     such as 1,3-5 or */2"
                )
            })?;
        }
        // Sunday is 0 and 7.
        fields[5] |= fields[5] >> 7;
        let cron = Cron { text: source.join(" "), fields };
        cron.next_us(0)
            .map(|_| cron)
            .ok_or_else(|| "CRON specifies a day that does not exist in the given months".to_string())
    }

    /// Returns the first matching time after `after_us`.
    fn next_us(&self, after_us: i64) -> Option<i64> {
        let field_matches = |field: usize, value: i64| self.fields[field] >> value & 1 == 1;
        let (today, second) =
            (after_us.div_euclid(MICROS_PER_DAY), after_us.rem_euclid(MICROS_PER_DAY) / MICROS_PER_SECOND);
        (today..today + CALENDAR_DAYS).find_map(|day| {
            let date = Date::from_days(day);
            if !(field_matches(3, date.day.into())
                && field_matches(4, date.month.into())
                && field_matches(5, days_since_sunday(day)))
            {
                return None;
            }
            let minutes =
                (0..24 * 60).filter(|minute| field_matches(2, minute / 60) && field_matches(1, minute % 60));
            let mut seconds = minutes.flat_map(|minute| minute * 60..minute * 60 + 60);
            let found = seconds.find(|at| field_matches(0, at % 60) && (day > today || *at > second))?;
            day.checked_mul(MICROS_PER_DAY)?.checked_add(found * MICROS_PER_SECOND)
        })
    }
}

/// Parses `*`, `?`, `a` or `a-b`, with an optional `/step`, into a bit set.
fn parse_range(part: &str, min: u32, max: u32, names: &str) -> Option<u64> {
    let value = |text: &str| {
        let named = names.split_whitespace().position(|name| name == text).map(|at| min + at as u32);
        named.or_else(|| text.parse().ok()).filter(|value| (min..=max).contains(value))
    };
    let (range, step) = match part.split_once('/') {
        Some((range, step)) => (range, Some(step.parse::<usize>().ok().filter(|step| *step > 0)?)),
        None => (part, None),
    };
    let (first, last) = match range.split_once('-') {
        Some((first, last)) => (value(first)?, value(last)?),
        None if range == "*" || range == "?" => (min, max),
        None => (value(range)?, if step.is_some() { max } else { value(range)? }),
    };
    let bits = (first..=last).step_by(step.unwrap_or(1)).fold(0, |bits, value| bits | 1 << value);
    (bits != 0).then_some(bits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::timestamp::parse_timestamp;

    #[test]
    fn cron_finds_the_next_time() {
        for (cron, after, next) in [
            ("* * * * * *", "2024-05-06 07:08:09.5", "2024-05-06 07:08:10"),
            ("0 */15 * * * ?", "2024-05-06 07:15:00", "2024-05-06 07:30:00"),
            ("30 5/20 9-17 * * mon-fri", "2024-05-10 17:45:30", "2024-05-13 09:05:30"),
            ("0 0 0 * * 7", "2024-05-06 00:00:00", "2024-05-12 00:00:00"),
            ("0 0 6,18 31 * *", "2024-05-31 18:00:00", "2024-07-31 06:00:00"),
            ("0 0 0 29 FEB SUN", "2024-01-01 00:00:00", "2032-02-29 00:00:00"),
        ] {
            let due_us = Cron::parse(cron).unwrap().next_us(parse_timestamp(after).unwrap());
            assert_eq!(due_us, parse_timestamp(next), "{cron}");
        }
        for (cron, part) in [
            ("* * * * *", "six fields"),
            ("60 * * * * *", "invalid CRON second"),
            ("* */0 * * * *", "invalid CRON minute"),
            ("* * 5-3 * * *", "invalid CRON hour"),
            ("0 0 0 30 2 *", "does not exist"),
        ] {
            assert!(Cron::parse(cron).unwrap_err().contains(part), "{cron}");
        }
    }

    #[test]
    fn every_is_fixed_rate_and_delay_is_fixed_delay() {
        let next = |schedule: Schedule, end_us| schedule.due_us(schedule.since_us(10_000, end_us));
        assert_eq!(next(Schedule::Every { ms: 5 }, 11_000), 15_000);
        assert_eq!(next(Schedule::Every { ms: 5 }, 27_000), 30_000);
        assert_eq!(next(Schedule::Delay { ms: 5 }, 11_000), 16_000);
    }
}
