//! The date formats that fit a column, and the evidence that shows the order of the day, month and year.

use std::cmp::Ordering;
use tollgate_analysis::times::{SERIAL_FORMAT, parse_with};
use tollgate_schema::timestamp::{Date, MICROS_PER_DAY};

/// The years 1980 to 2099. The range excludes misreadings, such as a two-digit year as `%Y`.
const PLAUSIBLE_US: std::ops::Range<i64> = 315_532_800_000_000..4_102_444_800_000_000;

/// The start of 2040. Larger numbers are more likely to count seconds than to be serial dates.
const SERIAL_END_US: i64 = 2_208_988_800_000_000;

/// The number of changes in one direction from which a file is not sorted by chance.
const SORTED_STEPS_MIN: u64 = 8;

/// The factor by which swapping days and months must lengthen the period. Within one month, it is about 30.
const SPAN_FACTOR: i64 = 10;

/// A `strptime` format, and the statistics of the values that it fits.
pub(super) struct TimeFormat {
    pub(super) pattern: String,
    pub(super) count: u64,
    first_us: i64,
    last_us: i64,
    previous_us: Option<i64>,
    /// The number of values that are later, and earlier, than the previous one.
    steps: [u64; 2],
    /// Whether every value is midnight on the first of a month.
    is_monthly: bool,
}

impl TimeFormat {
    pub(super) fn new(pattern: String) -> TimeFormat {
        TimeFormat {
            pattern,
            count: 0,
            first_us: i64::MAX,
            last_us: i64::MIN,
            previous_us: None,
            steps: [0; 2],
            is_monthly: true,
        }
    }

    /// Returns the common formats that fit a value and are not recognized without an option.
    pub(super) fn fitting(text: &str) -> impl Iterator<Item = TimeFormat> {
        let dates = [
            "%m/%d/%y",
            "%d/%m/%y",
            "%m/%d/%Y",
            "%d/%m/%Y",
            "%m-%d-%y",
            "%d-%m-%y",
            "%m-%d-%Y",
            "%d-%m-%Y",
            "%d.%m.%y",
            "%d-%b-%y",
            "%d-%b-%Y",
            "%d %b %Y",
            "%b %d, %Y",
            "%y/%m/%d",
            "%y-%m-%d",
            "%y.%m.%d",
        ];
        let clocks = ["", " %H:%M", " %H:%M:%S", " %I:%M %p", " %I:%M:%S %p"];
        let separated = dates.into_iter().flat_map(move |date| clocks.map(|clock| format!("{date}{clock}")));
        let all = separated.chain(["%Y%m%d", "%Y%m%d%H%M%S"].map(String::from));
        all.map(TimeFormat::new).filter(move |format| format.parse(text).is_some())
    }

    /// Returns the format of a spreadsheet's serial dates, if it fits a value.
    pub(super) fn serial(text: &str) -> Option<TimeFormat> {
        Some(TimeFormat::new(SERIAL_FORMAT.to_owned())).filter(|format| format.parse(text).is_some())
    }

    fn parse(&self, text: &str) -> Option<i64> {
        let time_us = parse_with(&self.pattern, text).filter(|time_us| PLAUSIBLE_US.contains(time_us))?;
        (time_us < SERIAL_END_US || self.pattern != SERIAL_FORMAT).then_some(time_us)
    }

    /// Returns whether a two-digit year comes first, which is rare enough to need evidence.
    pub(super) fn has_short_year_first(&self) -> bool {
        self.pattern.starts_with("%y")
    }

    fn is_sorted(&self) -> bool {
        self.steps.contains(&0)
    }

    fn has_enough_steps(&self) -> bool {
        self.steps.iter().sum::<u64>() >= SORTED_STEPS_MIN
    }

    fn span_us(&self) -> i64 {
        self.last_us.saturating_sub(self.first_us)
    }

    /// Returns whether this format, although it fits fewer values, reads them more plausibly than `chosen`.
    pub(super) fn casts_doubt_on(&self, chosen: &TimeFormat) -> bool {
        self.is_sorted()
            && self.has_enough_steps()
            && !chosen.is_sorted()
            && self.span_us() < chosen.span_us()
    }

    pub(super) fn add(&mut self, text: &str) {
        let Some(time_us) = self.parse(text) else { return };
        self.count += 1;
        self.first_us = self.first_us.min(time_us);
        self.last_us = self.last_us.max(time_us);
        self.is_monthly &=
            time_us % MICROS_PER_DAY == 0 && Date::from_days(time_us / MICROS_PER_DAY).day == 1;

        match self.previous_us.replace(time_us).map(|previous_us| time_us.cmp(&previous_us)) {
            Some(Ordering::Greater) => self.steps[0] += 1,
            Some(Ordering::Less) => self.steps[1] += 1,
            _ => {}
        }
    }

    /// Returns the reason to prefer this format to another that fits the same values, if there is one.
    pub(super) fn evidence_against(&self, other: &TimeFormat) -> Option<&'static str> {
        // Dates that were sorted as text are in order if their first number is taken for the year.
        if self.has_short_year_first() && self.span_us() > other.span_us() {
            return None;
        }

        if self.is_sorted() != other.is_sorted() && self.has_enough_steps() {
            return self.is_sorted().then_some("only that puts the rows in order");
        }

        // Monthly records are as common as daily ones.
        let is_compact = self.span_us() * SPAN_FACTOR < other.span_us() && !other.is_monthly;
        is_compact.then_some("otherwise the events would be on a few days that are far apart")
    }
}
