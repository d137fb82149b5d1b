//! Validation of caller-supplied event timestamps against the transaction clock.
//!
//! Windows and TTLs are computed from an event's timestamp, so an unchecked timestamp lets a caller move an
//! event out of every window, or have it expire on arrival.

use super::iso;
use serde::Deserialize;
use std::ops::Range;
use tollgate_cel::format_duration;
use tollgate_procedures::parameter::ValueError;
use tollgate_schema::value::timestamp::{MICROS_PER_DAY, MICROS_PER_SECOND};

/// The year 1970. A timestamp in seconds or milliseconds falls in this range if it is misread as a smaller
/// unit.
const YEAR_1970_US: Range<i64> = 0..365 * MICROS_PER_DAY;

pub(crate) const UNIT_HINT: &str = "check its unit: a number is read as microseconds since 1970 unless the \
                                    policy maps it with seconds(…) or milliseconds(…)";

/// The `time_mode` key of `[event]`: the timestamp at which an event is evaluated and stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TimeMode {
    /// The caller's timestamp.
    #[default]
    Event,
    /// The transaction's timestamp. The caller's timestamp is validated, but does not affect windows.
    Arrival,
    /// The caller's timestamp, however old it is.
    Replay,
    /// The caller's timestamp, without any check against the clock.
    Any,
}

/// The event timestamps that a policy accepts, relative to the clock. Both bounds are inclusive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeBounds {
    pub(crate) mode: TimeMode,
    pub(crate) max_age_us: i64,
    pub(crate) max_ahead_us: i64,
    /// The age beyond which the windows of an event reach expired rows.
    pub(crate) retained_age_us: i64,
}

impl Default for TimeBounds {
    fn default() -> TimeBounds {
        TimeBounds {
            mode: TimeMode::default(),
            max_age_us: MICROS_PER_DAY,
            max_ahead_us: 300 * MICROS_PER_SECOND,
            retained_age_us: i64::MAX,
        }
    }
}

impl TimeBounds {
    /// Like [`TimeBounds::resolve`] for an event that has waited in a queue since `queued_us`. The wait
    /// does not count, because it is not the sender's doing and expiry waits too.
    pub(crate) fn resolve_queued(&self, at_us: i64, queued_us: i64, now_us: i64) -> Result<i64, ValueError> {
        match self.mode {
            TimeMode::Any => Ok(at_us),
            TimeMode::Arrival => self.at_any_age().resolve(at_us, now_us).map(|_| queued_us),
            TimeMode::Event | TimeMode::Replay => {
                self.at_any_age().resolve(at_us, now_us)?;
                if queued_us.saturating_sub(at_us) <= self.retained_age_us {
                    return Ok(at_us);
                }

                Err(ValueError::Invalid(format!(
                    "{} is more than {} behind the record's timestamp ({}), so its windows reach expired \
                     rows; give the record the event's timestamp, lengthen the TTL, or set time_mode = \
                     \"replay\" to send historical events",
                    iso(at_us),
                    format_duration(self.retained_age_us),
                    iso(queued_us),
                )))
            }
        }
    }

    /// Returns whether the policy is meant for past events, whose windows end at their own time.
    pub(crate) fn is_replay(&self) -> bool {
        matches!(self.mode, TimeMode::Replay | TimeMode::Any)
    }

    pub(crate) fn at_any_age(&self) -> TimeBounds {
        TimeBounds { mode: TimeMode::Replay, ..*self }
    }

    /// Returns the timestamp at which to evaluate an event that is dated `at_us` and arrives at `now_us`.
    ///
    /// # Errors
    /// Returns a message for the caller if `at_us` is out of bounds.
    #[inline]
    pub(crate) fn resolve(&self, at_us: i64, now_us: i64) -> Result<i64, ValueError> {
        if self.mode == TimeMode::Any {
            return Ok(at_us);
        }

        if at_us.saturating_sub(now_us) > self.max_ahead_us {
            return Err(ValueError::Invalid(format!(
                "{} is more than {} ahead of the server's clock ({}); check the sender's clock and time \
                 zone, or raise max_ahead in the policy's [event]",
                iso(at_us),
                format_duration(self.max_ahead_us),
                iso(now_us),
            )));
        }

        let is_old = now_us.saturating_sub(at_us) > self.max_age_us;
        match self.mode {
            // A wrong unit is rejected even in replay mode, which otherwise accepts any age.
            _ if is_old && YEAR_1970_US.contains(&at_us) => {
                Err(ValueError::Invalid(format!("{} is not a plausible event time; {UNIT_HINT}", iso(at_us))))
            }
            TimeMode::Event | TimeMode::Arrival if is_old => Err(ValueError::Invalid(format!(
                "{} is more than {} behind the server's clock ({}); raise max_age in the policy's [event], \
                 and the TTL if needed, or set time_mode = \"replay\" to send historical events",
                iso(at_us),
                format_duration(self.max_age_us),
                iso(now_us),
            ))),
            TimeMode::Arrival => Ok(now_us),
            TimeMode::Event | TimeMode::Replay | TimeMode::Any => Ok(at_us),
        }
    }
}

/// The expiry time (9999-01-01) of decisions whose event rows never expire.
pub const NEVER_US: i64 = 253_370_764_800_000_000;
