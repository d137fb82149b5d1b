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

/// The PostgreSQL version that is emulated. Clients use it to choose their catalog queries.
pub(crate) const SERVER_VERSION: &str = concat!("15.0 (Tollgate ", env!("CARGO_PKG_VERSION"), ")");

#[derive(Clone, Copy)]
enum Rule {
    /// Read-only.
    Fixed,
    /// Accepts any value. The setting is informational or has no effect.
    Any,
    Boolean,
    Time,
    /// Supports only one value. Values that fail the predicate are rejected with the given reason.
    Only(fn(&str) -> bool, &'static str),
    /// Like `Only`, but warns instead of failing, because drivers set it automatically.
    Preferred(fn(&str) -> bool, &'static str),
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

fn is_utc(value: &str) -> bool {
    is_one_of(value, &["utc", "etc/utc", "gmt", "etc/gmt", "z", "0", "+00:00"])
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
        Rule::Preferred(|value| is_one_of(value, &["hex"]), "only the hex format is supported"),
    ),
    reported("client_encoding", "UTF8", Rule::Only(is_utf8, "only UTF8 is supported")),
    setting("client_min_messages", "notice", Rule::Any),
    reported(
        "DateStyle",
        "ISO, MDY",
        Rule::Only(|value| value.to_lowercase().contains("iso"), "only the ISO style is supported"),
    ),
    setting("default_table_access_method", "heap", Rule::Fixed),
    setting("default_tablespace", "", Rule::Any),
    setting("default_transaction_isolation", "read committed", ISOLATION),
    reported("default_transaction_read_only", "off", Rule::Boolean),
    setting("extra_float_digits", "1", Rule::Any),
    setting("idle_in_transaction_session_timeout", "0", Rule::Any),
    reported("in_hot_standby", "off", Rule::Fixed),
    reported("integer_datetimes", "on", Rule::Fixed),
    reported(
        "IntervalStyle",
        "postgres",
        Rule::Preferred(|value| is_one_of(value, &["postgres"]), "only the postgres style is supported"),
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
    setting("search_path", "\"$user\", public", Rule::Any),
    reported("server_encoding", "UTF8", Rule::Fixed),
    reported("server_version", SERVER_VERSION, Rule::Fixed),
    setting("server_version_num", "150000", Rule::Fixed),
    reported("session_authorization", "", Rule::Fixed),
    reported(
        "standard_conforming_strings",
        "on",
        Rule::Only(is_on, "cannot be turned off; use E'…' for backslash escapes"),
    ),
    setting("statement_timeout", "0", Rule::Time),
    reported("TimeZone", "UTC", Rule::Preferred(is_utc, "only UTC is supported")),
    setting("tollgate.may_be_stale", "on", Rule::Boolean),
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

/// Parses an integer with an optional unit. The default unit is milliseconds.
fn parse_duration(value: &str) -> Option<Duration> {
    let (number, unit) = value.split_at(value.find(|c: char| !c.is_ascii_digit()).unwrap_or(value.len()));
    let units = [("", 1), ("ms", 1), ("s", 1000), ("min", 60_000), ("h", 3_600_000)];
    let (_, ms) = units.iter().find(|(name, _)| *name == unit.trim())?;
    Some(Duration::from_millis(u64::from(number.parse::<u32>().ok()?) * ms))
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

    pub(crate) fn with_overrides(overrides: Vec<(String, String)>) -> Settings {
        let known = overrides.into_iter().filter_map(|(name, value)| Some((find(&name).ok()?.name, value)));
        Settings { initial: known.collect(), ..Settings::default() }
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

    pub(crate) fn time(&self, name: &str) -> Duration {
        parse_duration(self.get(name)).expect("the value was validated by `set`")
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
            (Some(value), Rule::Only(accepts, _) | Rule::Preferred(accepts, _)) if accepts(value) => initial,
            (Some(_), Rule::Only(_, reason)) => return reject(code::NOT_SUPPORTED, reason),
            (Some(_), Rule::Preferred(_, reason)) => {
                return Ok(Some(format!("{name} remains {initial}: {reason}")));
            }
            (Some(value), Rule::Boolean) if is_on(value) => "on",
            (Some(value), Rule::Boolean) if is_one_of(value, &["off", "false", "no", "0"]) => "off",
            (Some(_), Rule::Boolean) => return reject(code::INVALID_VALUE, "expected on or off"),
            (Some(value), Rule::Time) if parse_duration(value).is_none() => {
                return reject(code::INVALID_VALUE, "expected a duration such as 0, '500ms' or '30s'");
            }
            (Some(value), Rule::Time | Rule::Any) => value,
        };
        let value = value.to_string();
        self.local.remove(name);
        if is_local { &mut self.local } else { &mut self.session }.insert(name, value);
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
