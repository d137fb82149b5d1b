//! Definitions and schedules of tasks, which call a procedure periodically (`CREATE TASK`). This module never
//! reads the clock; callers pass in the time.

use crate::value::Value;
use croner::parser::CronParser;
use jiff::{Timestamp, civil, tz::Offset};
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
    /// The failure is reported, and the run is retried until the next one is due.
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
    pattern: Box<croner::Cron>,
}

/// The name, minimum and maximum of each field.
const FIELDS: [(&str, u32, u32); 6] = [
    ("second", 0, 59),
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day", 1, 31),
    ("month", 1, 12),
    ("weekday", 0, 7),
];

/// The start of the search that checks whether an expression ever matches. croner searches until its last
/// supported year, and 41 years contain every combination of date and weekday, even for February 29.
const PROBE_START: civil::DateTime = civil::date(croner::YEAR_UPPER_LIMIT as i16 - 41, 1, 1).at(0, 0, 0, 0);

impl Cron {
    /// Parses a cron expression.
    ///
    /// # Errors
    ///
    /// Returns a message if a field is invalid or the expression can never match.
    pub(crate) fn parse(text: &str) -> Result<Cron, String> {
        let text = text.to_ascii_uppercase();
        let Ok(source) = <[&str; 6]>::try_from(text.split_whitespace().collect::<Vec<_>>()) else {
            return Err("CRON requires six fields: second, minute, hour, day, month and weekday".to_string());
        };

        let parser = CronParser::builder().dom_and_dow(true).build();
        let mut fields = ["*"; 6].map(String::from);

        // Add one field at a time, because croner's errors do not name the field.
        let mut add_field = |index: usize| {
            let field = source[index];
            let (name, min, max) = FIELDS[index];
            fields[index] = field.split(',').map(|item| normalize(item, max)).collect::<Vec<_>>().join(",");

            parser.parse(&fields.join(" ")).map_err(|_| {
                format!(
                    "invalid CRON {name} `{field:.40}`: expected * or values from {min} to {max}, \
                     such as 1,3-5 or */2"
                )
            })
        };

        let mut pattern = add_field(0)?;
        for index in 1..FIELDS.len() {
            pattern = add_field(index)?;
        }

        if pattern.find_next_occurrence(&PROBE_START, true).is_err() {
            return Err("CRON specifies a day that does not exist in the given months".to_string());
        }

        Ok(Cron { text: source.join(" "), pattern: Box::new(pattern) })
    }

    /// Returns the first matching time after `after_us`.
    fn next_us(&self, after_us: i64) -> Option<i64> {
        let after = Offset::UTC.to_datetime(Timestamp::from_microsecond(after_us).ok()?);
        let next = self.pattern.find_next_occurrence(&after, false).ok()?;
        Some(Offset::UTC.to_timestamp(next).ok()?.as_microsecond())
    }
}

/// Expands the shorthands `?` and `first/step` in a list item, for croner.
fn normalize(item: &str, max: u32) -> String {
    let item = item.replace('?', "*");
    match item.split_once('/') {
        Some((first, step)) if first != "*" && !first.contains('-') => format!("{first}-{max}/{step}"),
        _ => item,
    }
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
            ("0 0 0 * * SAT-SUN", "2024-05-11", "2024-05-12"),
            ("0 0 0 L * ?", "2024-02-01", "2024-02-29"),
            ("0 0 0 15W * ?", "2024-06-01", "2024-06-14"),
            ("0 0 0 ? * FRI#2", "2024-05-01", "2024-05-10"),
            ("0 0 0 ? * 5L", "2024-05-01", "2024-05-31"),
            // The day and the weekday must both match.
            ("0 0 0 13 * FRI", "2024-01-01", "2024-09-13"),
            ("0 0 0 * * MON/2", "2024-05-10", "2024-05-12"),
            ("0 0 0 * * 0-SUN", "2024-05-06", "2024-05-07"),
            ("? ?/5 03 1 ? ?", "2024-05-06", "2024-06-01 03:00:00"),
        ] {
            let due_us = Cron::parse(cron).unwrap().next_us(parse_timestamp(after).unwrap());
            assert_eq!(due_us, parse_timestamp(next), "{cron}");
        }

        for (cron, part) in [
            ("* * * * *", "six fields"),
            ("60 * * * * *", "invalid CRON second"),
            ("* */0 * * * *", "invalid CRON minute"),
            ("* * 5-3 * * *", "invalid CRON hour"),
            ("* * 100 * * *", "invalid CRON hour"),
            ("0 0 0 * * MON#6", "invalid CRON weekday"),
            ("0 0 0 1 * MON#2", "does not exist"),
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
