//! Session settings for SET, SHOW and `pg_settings`.
//!
//! Each setting is honored, irrelevant to Tollgate, or restricted to one value. A value that cannot be
//! honored causes an error or a warning.

use crate::{
    command::UNSUPPORTED_ISOLATION,
    error::{Error, Result, code},
};
use std::{collections::BTreeMap, time::Duration};
use tollgate_config::limits;
use tollgate_sql::postgres::{TimeZone, datetime::session_zone};

/// The PostgreSQL version that is emulated. Clients use it to choose their catalog queries.
pub(crate) const SERVER_VERSION: &str = concat!("15.0 (Tollgate ", env!("CARGO_PKG_VERSION"), ")");

/// The value of `statement_timeout` that selects the server's default limit. SET stores the same duration as
/// `10s`, so the two can be distinguished.
const DEFAULT_TIMEOUT: &str = "10000ms";
const _: () = assert!(limits::QUERY_MAX_MS == 10_000);

#[derive(Clone, Copy)]
enum Rule {
    /// Read-only.
    Fixed,
    /// Accepts any value. The setting is informational or has no effect.
    Any,
    Boolean,
    Count,
    Time,
    /// Supports only one value. Values that fail the predicate are rejected with the given reason.
    Only(fn(&str) -> bool, &'static str),
    /// Like `Only`, but stores the value. All accepted values have the same effect.
    Equivalent(fn(&str) -> bool, &'static str),
    TimeZone,
}

pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) default: &'static str,
    rule: Rule,
    /// Whether the value is sent to the client at startup and whenever it changes.
    is_reported: bool,
}

const fn setting(name: &'static str, default: &'static str, rule: Rule) -> Setting {
    Setting { name, default, rule, is_reported: false }
}

const fn reported(name: &'static str, default: &'static str, rule: Rule) -> Setting {
    Setting { name, default, rule, is_reported: true }
}

fn is_one_of(value: &str, choices: &[&str]) -> bool {
    choices.iter().any(|choice| choice.eq_ignore_ascii_case(value))
}

pub(crate) fn is_utf8(value: &str) -> bool {
    // Terminals in the C locale request SQL_ASCII, which means no conversion.
    is_one_of(value.trim_matches('\''), &["utf8", "utf-8", "unicode", "sql_ascii"])
}

fn is_iso_mdy(value: &str) -> bool {
    value.split(',').all(|word| is_one_of(word.trim(), &["iso", "mdy", "us", "noneuropean", "default"]))
}

fn includes_public(path: &str) -> bool {
    path.split(',').map(str::trim).any(|schema| schema == "\"public\"" || is_one_of(schema, &["public"]))
}

fn is_on(value: &str) -> bool {
    is_one_of(value, &["on", "true", "yes", "1"])
}

const ISOLATION: Rule =
    Rule::Only(|value| is_one_of(value, &["read committed", "read uncommitted"]), UNSUPPORTED_ISOLATION);

pub(crate) const SETTINGS: &[Setting] = &[
    reported("application_name", "", Rule::Any),
    setting(
        "bytea_output",
        "hex",
        Rule::Only(|value| is_one_of(value, &["hex"]), "only the hex format is supported"),
    ),
    reported("client_encoding", "UTF8", Rule::Only(is_utf8, "only UTF8 is supported")),
    setting("client_min_messages", "notice", Rule::Any),
    reported(
        "DateStyle",
        "ISO, MDY",
        Rule::Only(is_iso_mdy, "only 'ISO, MDY' is supported; use to_char and to_date"),
    ),
    setting("default_table_access_method", "heap", Rule::Fixed),
    setting("default_tablespace", "", Rule::Any),
    setting("default_transaction_isolation", "read committed", ISOLATION),
    reported("default_transaction_read_only", "off", Rule::Boolean),
    setting(
        "extra_float_digits",
        "1",
        Rule::Equivalent(|value| is_one_of(value, &["1", "2", "3"]), "only 1, 2 and 3 are supported"),
    ),
    setting("idle_in_transaction_session_timeout", "0", Rule::Any),
    reported("in_hot_standby", "off", Rule::Fixed),
    reported("integer_datetimes", "on", Rule::Fixed),
    reported(
        "IntervalStyle",
        "postgres",
        Rule::Only(|value| is_one_of(value, &["postgres"]), "only the postgres style is supported"),
    ),
    reported("is_superuser", "off", Rule::Fixed),
    setting("jit", "off", Rule::Any),
    setting("lc_collate", "C", Rule::Fixed),
    setting("lc_ctype", "C", Rule::Fixed),
    setting("lock_timeout", "0", Rule::Any),
    setting("max_identifier_length", "63", Rule::Fixed),
    setting("max_index_keys", "32", Rule::Fixed),
    setting(
        "role",
        "none",
        Rule::Only(
            |value| is_one_of(value, &["none"]),
            "switching roles is not supported; log in as another user",
        ),
    ),
    setting(
        "search_path",
        "\"$user\", public",
        Rule::Equivalent(includes_public, "the path must include public, which holds all tables"),
    ),
    reported("server_encoding", "UTF8", Rule::Fixed),
    reported("server_version", SERVER_VERSION, Rule::Fixed),
    setting("server_version_num", "150000", Rule::Fixed),
    reported("session_authorization", "", Rule::Fixed),
    reported(
        "standard_conforming_strings",
        "on",
        Rule::Only(is_on, "cannot be turned off; use E'…' for backslash escapes"),
    ),
    setting("statement_timeout", DEFAULT_TIMEOUT, Rule::Time),
    reported("TimeZone", "UTC", Rule::TimeZone),
    setting("tollgate.copy_batch_rows", "0", Rule::Count),
    setting("tollgate.may_be_stale", "off", Rule::Boolean),
    setting("transaction_isolation", "read committed", ISOLATION),
    setting("transaction_read_only", "off", Rule::Fixed),
];

/// The values that differ from the defaults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// Values at session start, which RESET restores.
    initial: BTreeMap<&'static str, String>,
    session: BTreeMap<&'static str, String>,
    /// Values from SET LOCAL, which last until the transaction ends.
    local: BTreeMap<&'static str, String>,
}

pub(crate) fn find(name: &str) -> Result<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
        Error::new(
            code::UNKNOWN_OBJECT,
            format!("unrecognized configuration parameter {name:.80}; use SHOW ALL to list parameters"),
        )
    })
}

/// Time units with their lengths in milliseconds.
const TIME_UNITS: [(&str, f64); 7] =
    [("d", 8.64e7), ("h", 3.6e6), ("min", 6e4), ("s", 1e3), ("ms", 1.0), ("", 1.0), ("us", 1e-3)];

/// Parses a number with an optional unit into whole milliseconds.
fn parse_duration(value: &str) -> Option<f64> {
    let parse =
        |(unit, ms): &(&str, f64)| Some(value.trim().strip_suffix(unit)?.trim().parse::<f64>().ok()? * ms);
    let ms = TIME_UNITS.iter().find_map(parse)?.round_ties_even();
    (0.0..=f64::from(i32::MAX)).contains(&ms).then_some(ms)
}

/// Formats a duration in the largest exact unit.
fn format_duration(ms: f64) -> String {
    let unit = TIME_UNITS.iter().find(|(_, length)| ms > 0.0 && ms % length == 0.0);
    unit.map_or("0".to_string(), |(unit, length)| format!("{}{unit}", ms / length))
}

impl Settings {
    pub(crate) fn new(user: &str, is_admin: bool) -> Settings {
        let is_superuser = if is_admin { "on" } else { "off" };
        let initial = [("session_authorization", user.into()), ("is_superuser", is_superuser.into())];
        Settings { initial: initial.into(), ..Settings::default() }
    }

    /// Returns the effective values that differ from the defaults.
    pub(crate) fn overrides(&self) -> Vec<(String, String)> {
        let changed = SETTINGS.iter().filter(|setting| self.value(setting) != setting.default);
        changed.map(|setting| (setting.name.into(), self.value(setting).into())).collect()
    }

    /// Restores the settings of another node's session. Fails if only that node knows the time zone.
    pub(crate) fn with_overrides(overrides: Vec<(String, String)>) -> Result<Settings> {
        let known = overrides.into_iter().filter_map(|(name, value)| Some((find(&name).ok()?.name, value)));
        let settings = Settings { initial: known.collect(), ..Settings::default() };
        session_zone(settings.get("TimeZone"))
            .map_err(|error| Error::new(code::INVALID_VALUE, error.message))?;
        Ok(settings)
    }

    pub(crate) fn value(&self, setting: &Setting) -> &str {
        let value =
            [&self.local, &self.session, &self.initial].into_iter().find_map(|layer| layer.get(setting.name));
        value.map_or(setting.default, String::as_str)
    }

    /// Returns the value of a setting.
    ///
    /// # Panics
    ///
    /// Panics if `name` is not in `SETTINGS`.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.value(find(name).expect("the name is listed in SETTINGS"))
    }

    /// Returns the timeout that the client has set, if any.
    pub(crate) fn statement_timeout(&self) -> Option<Duration> {
        let value = self.get("statement_timeout");
        if value == DEFAULT_TIMEOUT {
            return None;
        }

        let ms = parse_duration(value).filter(|ms| *ms > 0.0);
        Some(ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms as u64)))
    }

    pub(crate) fn time_zone(&self) -> TimeZone {
        match self.get("TimeZone") {
            "UTC" => TimeZone::UTC,
            name => session_zone(name).expect("the value was validated").0,
        }
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        SETTINGS
            .iter()
            .filter(|setting| setting.is_reported)
            .map(|setting| (setting.name, self.value(setting)))
    }

    /// Changes a setting, or restores its initial value if `value` is `None`. Returns a warning if the value
    /// was ignored.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<Option<String>> {
        let setting = find(name)?;
        let name = setting.name;
        let reject = |code, reason: &str| Err(Error::new(code, format!("{name}: {reason}")));
        let initial = self.initial.get(name).map_or(setting.default, String::as_str);

        let value = match (value, setting.rule) {
            (None, _) => initial,
            (Some(value), _) if value.len() > limits::POSTGRES_NAME_BYTES_MAX => {
                return reject(code::INVALID_VALUE, "the value is too long");
            }
            (Some(_), Rule::Fixed) => return reject(code::FIXED_SETTING, "parameter cannot be changed"),
            (Some(value), Rule::Only(accepts, _)) if accepts(value) => initial,
            (Some(value), Rule::Equivalent(accepts, _)) if accepts(value) => value,
            // Active Record sets this style on every connection.
            (Some("iso_8601"), Rule::Only(_, reason)) if name == "IntervalStyle" => {
                return Ok(Some(format!("{name} remains {initial}: {reason}")));
            }
            (Some(_), Rule::Only(_, reason) | Rule::Equivalent(_, reason)) => {
                return reject(code::NOT_SUPPORTED, reason);
            }
            (Some(value), Rule::TimeZone) => {
                &session_zone(value).map_err(|error| Error::new(code::INVALID_VALUE, error.message))?.1
            }
            (Some(value), Rule::Count) if value.parse::<u32>().is_ok() => value,
            (Some(_), Rule::Count) => return reject(code::INVALID_VALUE, "expected a non-negative integer"),
            (Some(value), Rule::Boolean) if is_on(value) => "on",
            (Some(value), Rule::Boolean) if is_one_of(value, &["off", "false", "no", "0"]) => "off",
            (Some(_), Rule::Boolean) => return reject(code::INVALID_VALUE, "expected on or off"),
            (Some(value), Rule::Time) if let Some(ms) = parse_duration(value) => &format_duration(ms),
            (Some(_), Rule::Time) => {
                return reject(code::INVALID_VALUE, "expected a duration such as 0, '500ms' or '30s'");
            }
            (Some(value), Rule::Any) => value,
        };

        let value = value.to_string();
        self.local.remove(name);
        let layer = if is_local { &mut self.local } else { &mut self.session };
        layer.insert(name, value);
        Ok(None)
    }

    /// Records the current values as the initial values that RESET restores.
    pub(crate) fn begin_session(&mut self) {
        self.initial.append(&mut self.session);
    }

    pub(crate) fn end_transaction(&mut self) {
        self.local.clear();
    }

    pub(crate) fn reset_all(&mut self) {
        self.session.clear();
        self.local.clear();
    }
}
