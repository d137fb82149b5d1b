//! A session's settings, as SET, SHOW and `pg_settings` have them. A setting is either obeyed, or has nothing
//! to act on here, or keeps its one value: none is taken and then disobeyed in silence. It never knows: a
//! connection.

use crate::{
    command::NO_ISOLATION,
    error::{Error, Result, code},
};
use std::{collections::BTreeMap, time::Duration};
use tollgate_config::limits;

/// The version whose catalogue is shown. Clients choose their queries by it.
pub(crate) const SERVER_VERSION: &str = concat!("15.0 (Tollgate ", env!("CARGO_PKG_VERSION"), ")");

#[derive(Clone, Copy)]
enum Rule {
    /// Nobody sets it.
    Fixed,
    /// It changes nothing here, or only what the client is told of itself.
    Any,
    Switch,
    Time,
    /// It keeps its value. Whoever asks for what the test does not take is refused with this reason.
    Only(fn(&str) -> bool, &'static str),
    /// The same with a warning, for drivers set it unasked.
    Preferred(fn(&str) -> bool, &'static str),
}

pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) default: &'static str,
    rule: Rule,
    /// The client is told its value at the start and whenever it changes.
    is_reported: bool,
}

const fn setting(name: &'static str, default: &'static str, rule: Rule) -> Setting {
    Setting { name, default, rule, is_reported: false }
}

const fn reported(name: &'static str, default: &'static str, rule: Rule) -> Setting {
    Setting { name, default, rule, is_reported: true }
}

fn is_among(value: &str, choices: &[&str]) -> bool {
    choices.iter().any(|choice| choice.eq_ignore_ascii_case(value))
}

pub(crate) fn is_utf8(value: &str) -> bool {
    // SQL_ASCII, of a terminal in the C locale, asks for bytes as they are.
    is_among(value.trim_matches('\''), &["utf8", "utf-8", "unicode", "sql_ascii"])
}

fn is_utc(value: &str) -> bool {
    is_among(value, &["utc", "etc/utc", "gmt", "etc/gmt", "z", "0", "+00:00"])
}

fn is_on(value: &str) -> bool {
    is_among(value, &["on", "true", "yes", "1"])
}

const ISOLATION: Rule =
    Rule::Only(|value| is_among(value, &["read committed", "read uncommitted"]), NO_ISOLATION);

pub(crate) const SETTINGS: &[Setting] = &[
    reported("application_name", "", Rule::Any),
    setting("bytea_output", "hex", Rule::Preferred(|value| is_among(value, &["hex"]), "bytes are in hex")),
    reported("client_encoding", "UTF8", Rule::Only(is_utf8, "texts are in UTF8")),
    setting("client_min_messages", "notice", Rule::Any),
    reported(
        "DateStyle",
        "ISO, MDY",
        Rule::Only(|value| value.to_lowercase().contains("iso"), "dates are written as ISO 8601 has them"),
    ),
    setting("default_table_access_method", "heap", Rule::Fixed),
    setting("default_tablespace", "", Rule::Any),
    setting("default_transaction_isolation", "read committed", ISOLATION),
    reported("default_transaction_read_only", "off", Rule::Switch),
    setting("extra_float_digits", "1", Rule::Any),
    setting("idle_in_transaction_session_timeout", "0", Rule::Any),
    reported("in_hot_standby", "off", Rule::Fixed),
    reported("integer_datetimes", "on", Rule::Fixed),
    reported(
        "IntervalStyle",
        "postgres",
        Rule::Preferred(|value| is_among(value, &["postgres"]), "intervals are in the style postgres"),
    ),
    reported("is_superuser", "off", Rule::Fixed),
    setting("jit", "off", Rule::Any),
    setting("lc_collate", "C", Rule::Fixed),
    setting("lc_ctype", "C", Rule::Fixed),
    setting("lock_timeout", "0", Rule::Any),
    setting("max_identifier_length", "63", Rule::Fixed),
    setting("max_index_keys", "32", Rule::Fixed),
    setting("role", "none", Rule::Only(|value| is_among(value, &["none"]), "log in as the other user")),
    setting("search_path", "\"$user\", public", Rule::Any),
    reported("server_encoding", "UTF8", Rule::Fixed),
    reported("server_version", SERVER_VERSION, Rule::Fixed),
    setting("server_version_num", "150000", Rule::Fixed),
    reported("session_authorization", "", Rule::Fixed),
    reported("standard_conforming_strings", "on", Rule::Only(is_on, "a backslash escapes only in E'…'")),
    setting("statement_timeout", "0", Rule::Time),
    reported("TimeZone", "UTC", Rule::Preferred(is_utc, "times are shown and computed in UTC")),
    setting("tollgate.may_be_stale", "on", Rule::Switch),
    setting("transaction_isolation", "read committed", ISOLATION),
    setting("transaction_read_only", "off", Rule::Fixed),
];

/// The values that differ from the defaults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// Those that the session began with, and RESET goes back to.
    initial: BTreeMap<&'static str, String>,
    session: BTreeMap<&'static str, String>,
    /// Until the transaction ends.
    local: BTreeMap<&'static str, String>,
}

pub(crate) fn find(name: &str) -> Result<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
        Error::new(code::UNKNOWN_OBJECT, format!("there is no setting {name:.80}; SHOW ALL lists them"))
    })
}

/// Milliseconds, or a number with a unit.
fn time_of(value: &str) -> Option<Duration> {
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
            [&self.local, &self.session, &self.initial].into_iter().find_map(|of| of.get(setting.name));
        value.map_or(setting.default, String::as_str)
    }

    /// The value of a setting that the code knows to be there.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.value(find(name).expect("a name of SETTINGS"))
    }

    pub(crate) fn time(&self, name: &str) -> Duration {
        time_of(self.get(name)).expect("it was checked when it was set")
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        SETTINGS
            .iter()
            .filter(|setting| setting.is_reported)
            .map(|setting| (setting.name, self.value(setting)))
    }

    /// `None` sets what the session began with. The outcome is a warning if the setting stays as it is.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<Option<String>> {
        let setting = find(name)?;
        let name = setting.name;
        let refusal = |code, reason: &str| Err(Error::new(code, format!("{name}: {reason}")));
        let initial = self.initial.get(name).map_or(setting.default, String::as_str);
        let value = match (value, setting.rule) {
            (None, _) => initial,
            (Some(value), _) if value.len() > limits::POSTGRES_NAME_BYTES_MAX => {
                return refusal(code::INVALID_VALUE, "the value is too long");
            }
            (Some(_), Rule::Fixed) => return refusal(code::FIXED_SETTING, "it cannot be changed"),
            (Some(value), Rule::Only(takes, _) | Rule::Preferred(takes, _)) if takes(value) => initial,
            (Some(_), Rule::Only(_, reason)) => return refusal(code::NOT_SUPPORTED, reason),
            (Some(_), Rule::Preferred(_, reason)) => {
                return Ok(Some(format!("{name} stays {initial}: {reason}")));
            }
            (Some(value), Rule::Switch) if is_on(value) => "on",
            (Some(value), Rule::Switch) if is_among(value, &["off", "false", "no", "0"]) => "off",
            (Some(_), Rule::Switch) => return refusal(code::INVALID_VALUE, "it is on or off"),
            (Some(value), Rule::Time) if time_of(value).is_none() => {
                return refusal(code::INVALID_VALUE, "it is a time such as 0, '500ms' or '30s'");
            }
            (Some(value), Rule::Time | Rule::Any) => value,
        };
        let value = value.to_string();
        self.local.remove(name);
        if is_local { &mut self.local } else { &mut self.session }.insert(name, value);
        Ok(None)
    }

    /// Makes what was set so far the values that RESET goes back to.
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
