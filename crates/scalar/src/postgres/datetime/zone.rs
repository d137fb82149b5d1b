//! Time zone lookup, and conversion between UTC and local time.
//!
//! Offsets are microseconds east of Greenwich. A zone that is written as an offset follows the POSIX
//! convention, in which `UTC+3` and `+03:00` are west of Greenwich.

use super::{DAY, HOUR, MINUTE, SECOND, Unit, interval_text::parse_interval, output::format_offset};
use crate::{SqlError, error::Result};
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};
use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{LazyLock, OnceLock},
};

/// The start of 1980. Before that, some zones had offsets that were not whole minutes.
pub const REGULAR_SINCE_US: i64 = 3_652 * DAY;

/// An upper bound for the magnitude of any offset.
pub const OFFSET_MAX_US: i64 = 26 * HOUR;

/// Common abbreviations, by their offset in minutes.
const ABBREVIATIONS: &[(i32, &[&str])] = &[
    (0, &["utc", "z", "gmt", "ut", "uct", "zulu", "wet"]),
    (-600, &["hst"]),
    (-540, &["akst"]),
    (-480, &["pst", "akdt"]),
    (-420, &["mst", "pdt"]),
    (-360, &["cst", "mdt"]),
    (-300, &["est", "cdt", "cot", "pet"]),
    (-240, &["ast", "edt"]),
    (-210, &["nst"]),
    (-180, &["adt", "brt"]),
    (-150, &["ndt"]),
    (60, &["cet", "met", "mez", "bst", "wat"]),
    (120, &["eet", "cest", "mest", "mesz", "ist", "sast"]),
    (180, &["eest", "eat", "idt"]),
    (300, &["pkt"]),
    (345, &["npt"]),
    (420, &["ict"]),
    (480, &["hkt", "awst", "myt", "pht"]),
    (540, &["jst", "kst"]),
    (570, &["acst"]),
    (600, &["aest"]),
    (630, &["acdt"]),
    (660, &["aedt"]),
    (720, &["nzst"]),
    (780, &["nzdt"]),
];

/// Returns the IANA zone with a lowercase name. Each zone is decoded once, because a query can look one up
/// for every row.
fn named(name: &str) -> Option<&'static TimeZone> {
    static ZONES: LazyLock<BTreeMap<String, OnceLock<Option<TimeZone>>>> = LazyLock::new(|| {
        let database = TimeZoneDatabase::bundled();
        database.available().map(|name| (name.as_str().to_ascii_lowercase(), OnceLock::new())).collect()
    });
    ZONES.get(name)?.get_or_init(|| TimeZoneDatabase::bundled().get(name).ok()).as_ref()
}

pub(super) fn fixed(offset: i64) -> Option<TimeZone> {
    Offset::from_seconds(i32::try_from(offset / SECOND).ok()?).ok().map(TimeZone::fixed)
}

/// Parses `[+-]h[:mm[:ss]]`.
pub(super) fn parse_offset(text: &str) -> Option<i64> {
    let mut parts = text.strip_prefix(['+', '-']).unwrap_or(text).split(':');
    let mut offset = 0;
    for (unit, part) in [HOUR, MINUTE, SECOND].into_iter().zip(&mut parts) {
        offset += unit * super::input::digits(part).filter(|count| *count < 60)?;
    }

    parts.next().is_none().then_some(if text.starts_with('-') { -offset } else { offset })
}

/// Parses a POSIX zone specification, such as `GMT-01:00` or `<+05:30>-05:30`.
fn posix(text: &str) -> Option<TimeZone> {
    let offset = match text.strip_prefix('<') {
        Some(quoted) => quoted.split_once('>')?.1,
        None => text.trim_start_matches(|character: char| character.is_ascii_alphabetic()),
    };

    // jiff keeps the abbreviation, but it accepts fewer spellings of it.
    TimeZone::posix(&text.to_ascii_uppercase()).ok().or_else(|| fixed(-parse_offset(offset)?))
}

fn unknown_zone(name: &str) -> SqlError {
    let message = format!("time zone \"{name:.60}\" not recognized; use a name such as Europe/Vienna or UTC");
    SqlError::coded("22023", message)
}

/// Looks up an abbreviation, an IANA name or a POSIX specification, in that order.
pub fn find_zone(name: &str) -> Result<Cow<'static, TimeZone>> {
    let lowercase = name.to_ascii_lowercase();
    let zone = match ABBREVIATIONS.iter().find(|(_, names)| names.contains(&lowercase.as_str())) {
        Some((minutes, _)) => fixed(i64::from(*minutes) * MINUTE).map(Cow::Owned),
        None => named(&lowercase).map(Cow::Borrowed).or_else(|| posix(name).map(Cow::Owned)),
    };
    zone.ok_or_else(|| unknown_zone(name))
}

/// Parses a value of the `TimeZone` setting, and returns the zone with its canonical name. A number of hours
/// and `INTERVAL '…'` are east of Greenwich. Abbreviations are not allowed.
pub fn session_zone(value: &str) -> Result<(TimeZone, String)> {
    let lowercase = value.to_ascii_lowercase();
    if let Some(zone) = named(&lowercase) {
        return Ok((zone.clone(), zone.iana_name().unwrap_or(value).to_string()));
    }

    let offset = match lowercase.strip_prefix("interval") {
        Some(quoted) => {
            let interval = parse_interval(quoted.trim().trim_matches('\''), [Unit::Second; 2])?;
            (interval.months == 0 && interval.days == 0).then_some(interval.micros / SECOND)
        }
        None => {
            value.parse::<f64>().ok().filter(|hours| hours.is_finite()).map(|hours| (hours * 3600.0) as i64)
        }
    };

    let name = match offset.map(|seconds| seconds.saturating_mul(SECOND)) {
        Some(offset) => {
            let east = format_offset(offset, 1);
            format!("<{east}>{}{}", if offset < 0 { '+' } else { '-' }, &east[1..])
        }
        None => value.to_ascii_uppercase(),
    };

    Ok((posix(&name).ok_or_else(|| unknown_zone(value))?, name))
}

/// Returns whether local time in `zone` always equals UTC.
pub fn is_utc(zone: &TimeZone) -> bool {
    offset_at(0, zone) == 0 && zone.following(Timestamp::MIN).next().is_none()
}

/// Returns whether all offsets and transitions since [`REGULAR_SINCE_US`] are multiples of `period_us`.
pub fn is_aligned(zone: &TimeZone, period_us: i64) -> bool {
    // Later transitions repeat a yearly rule.
    let transitions = zone.following(instant(REGULAR_SINCE_US)).take(256);
    let mut starts =
        transitions.map(|transition| transition.timestamp().as_microsecond()).chain([REGULAR_SINCE_US]);
    starts.all(|start| start % period_us == 0 && offset_at(start, zone) % period_us == 0)
}

/// Returns an instant in jiff's range that has the same offset as `micros` in every zone.
pub(super) fn instant(micros: i64) -> Timestamp {
    // The calendar repeats every 400 years.
    const ERA: i64 = 146_097 * DAY;
    let micros = if micros > ERA { ERA + micros % ERA } else { micros.max(-ERA) };
    Timestamp::from_second(micros.div_euclid(SECOND)).expect("the year is between 1570 and 2770")
}

pub(super) fn offset_at(utc: i64, zone: &TimeZone) -> i64 {
    i64::from(zone.to_offset(instant(utc)).seconds()) * SECOND
}

pub(super) fn to_local(utc: i64, zone: &TimeZone) -> i64 {
    utc.saturating_add(offset_at(utc, zone))
}

/// Converts local time to UTC. A time that a transition skips or repeats becomes the later of its two
/// possible instants.
pub(super) fn to_utc(local: i64, zone: &TimeZone) -> i64 {
    let offset = zone.to_fixed_offset().unwrap_or_else(|_| {
        match zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(instant(local))).offset() {
            AmbiguousOffset::Unambiguous { offset }
            | AmbiguousOffset::Gap { before: offset, .. }
            | AmbiguousOffset::Fold { after: offset, .. } => offset,
        }
    });

    local.saturating_sub(i64::from(offset.seconds()) * SECOND)
}
