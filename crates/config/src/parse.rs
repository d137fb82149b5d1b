//! Configuration parsing. Errors include the line, key, value and an example. Unlike the `toml` crate's
//! errors, they never quote the surrounding text, which may contain a password.

use crate::{Config, SAMPLE, environment::Environment};
use tollgate_schema::suggest::nearest;
use toml::{
    Spanned, Table, Value,
    de::{DeTable, DeValue, ValueDeserializer},
};

/// Deserializes `text` with the overrides of `environment`. Errors in `text` start with `prefix`.
pub(crate) fn parse(prefix: &str, text: &str, environment: &Environment) -> Result<Config, String> {
    if let Some(error) = &environment.misspelling {
        return Err(error.clone());
    }

    let mut root = DeTable::parse(text).map_err(|error| {
        format!("{prefix}line {}: {}", line_of(text, &error), describe_syntax_error(text, &error))
    })?;

    let mut warnings = environment.warnings.clone();
    if let Some(DeValue::Table(memory)) = root.get_mut().get_mut("memory").map(Spanned::get_mut)
        && memory.remove("ahead_bytes").is_some()
    {
        warnings.push("`memory.ahead_bytes` is ignored; use `memory.ready_bytes` to prefault memory".into());
    }

    let mut root = Spanned::new(root.span(), DeValue::Table(root.into_inner()));
    // Each variable gets one position beyond the end of the text.
    let first_position = text.len() + 1;
    let mut overrides = Vec::new();
    for (variable, position) in environment.variables.iter().zip(first_position..) {
        let applied = variable.apply(&mut root, &(position..position + 1));
        overrides.push(applied.map_err(|reason| format!("{}: {reason}", variable.name))?);
    }

    let config: Config =
        serde_path_to_error::deserialize(ValueDeserializer::from(root)).map_err(|error| {
            let path = error.path().to_string();
            let error = error.inner();
            let message = describe_error(&path, error.message());
            match error.span().and_then(|span| overrides.get(span.start.checked_sub(first_position)?)) {
                Some(source) => format!("{}: {message}", source.variable),
                None => format!("{prefix}line {}: {message}", line_of(text, error)),
            }
        })?;

    Ok(Config { warnings, overrides, ..config })
}

fn line_of(text: &str, error: &toml::de::Error) -> usize {
    let offset = error.span().map_or(0, |span| span.start).min(text.len());
    text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count() + 1
}

/// Formats a syntax error on one line. Names a duplicate key, which the TOML parser omits.
fn describe_syntax_error(text: &str, error: &toml::de::Error) -> String {
    match (error.message().trim(), error.span().and_then(|span| text.get(span))) {
        ("duplicate key", Some(key)) => {
            format!("duplicate key `{key:.80}`; merge it with the earlier definition")
        }
        (message, _) => message.replace('\n', "; "),
    }
}

/// Adds a spelling suggestion, the correct section or an example value to a serde error message.
fn describe_error(path: &str, message: &str) -> String {
    // Serde quotes names in backticks: first the unknown field, then the expected ones.
    let mut names = message.split('`').skip(1).step_by(2);
    if message.starts_with("unknown field ")
        && let Some(unknown) = names.next()
    {
        let hint = match (nearest(unknown, names), expected_section(unknown)) {
            (Some(suggestion), _) => format!("; did you mean `{suggestion}`?"),
            (None, Some(location)) => format!("; it belongs {location}"),
            (None, None) => return message.to_string(),
        };
        return format!("unknown field `{unknown}`{hint}");
    }

    let number =
        ["u16", "u32", "u64", "usize", "i32"].into_iter().find_map(|name| message.strip_suffix(name));
    let message = number.map_or_else(|| message.to_string(), |start| format!("{start}an integer"));

    let has_example = !message.starts_with("invalid type") || message.contains("such as");
    if !has_example && let Some(example) = default_of(path) {
        return format!("{path}: {message}; for example {example}");
    }
    format!("{path}: {message}")
}

fn sample() -> Table {
    SAMPLE.parse().expect("the sample configuration should be valid TOML")
}

/// Returns the sample configuration's value at a dotted path.
fn default_of(path: &str) -> Option<Value> {
    let mut names = path.split('.');
    let first = sample().remove(names.next()?)?;
    let value = names.try_fold(first, |value, name| value.as_table()?.get(name).cloned())?;
    // An empty string is not a useful example.
    (!value.is_table() && value.as_str() != Some("")).then_some(value)
}

/// Describes where `key` appears in the sample, as a hint for keys placed in the wrong section.
fn expected_section(key: &str) -> Option<String> {
    fn section(table: &Table, name: &str, key: &str) -> Option<String> {
        if table.contains_key(key) {
            return Some(name.to_string());
        }

        table.iter().find_map(|(inner, value)| {
            let path = if name.is_empty() { inner.clone() } else { format!("{name}.{inner}") };
            section(value.as_table()?, &path, key)
        })
    }

    let section = section(&sample(), "", key)?;
    Some(if section.is_empty() { "above the first [section]".to_string() } else { format!("in [{section}]") })
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn error(text: &str) -> String {
        Config::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn ahead_bytes_is_ignored_with_a_warning() {
        let text = "[memory]\nahead_bytes = '8MiB'\nready_bytes = 7";
        let config = Config::parse(text).unwrap();
        let keys: Vec<_> = config.warnings.iter().filter_map(|warning| warning.split('`').nth(1)).collect();
        assert_eq!(keys, ["memory.ahead_bytes"]);
        assert_eq!(config.memory.ready_bytes, 7);
        assert!(Config::parse(super::SAMPLE).unwrap().warnings.is_empty());
        assert!(error("idle_poll = true").starts_with("line 1: unknown field `idle_poll`"));
    }

    #[test]
    fn commit_delay_has_microsecond_resolution_and_an_upper_bound() {
        let parse = |value| Config::parse(&format!("log.commit_delay = {value}")).unwrap().log.commit_delay;
        assert_eq!(["250", "'500us'", "'1.5ms'"].map(|value| parse(value).as_micros()), [250, 500, 1_500]);
        assert_eq!(error("log.commit_delay = '1s'"), "log.commit_delay must be at most \"100ms\", not 1s");
    }

    #[test]
    fn unknown_key_errors_suggest_a_fix() {
        let check = |text: &str, expected: &str| assert_eq!(error(text), expected);
        check("[limits]\nconections = 1", "line 2: unknown field `conections`; did you mean `connections`?");
        check("\npartitons = 4", "line 2: unknown field `partitons`; did you mean `partitions`?");
        check("connections = 4", "line 1: unknown field `connections`; it belongs in [limits]");
        check(
            "[listen]\npartitions = 4",
            "line 2: unknown field `partitions`; it belongs above the first [section]",
        );
        check("certificate = ''", "line 1: unknown field `certificate`; it belongs in [tls]");
        assert!(
            error("colour = 1").starts_with("line 1: unknown field `colour`, expected one of `insecure`")
        );
    }

    #[test]
    fn invalid_value_errors_include_key_value_and_example() {
        let check = |text: &str, expected: &str| assert_eq!(error(text), expected);
        check(
            "partitions = 'four'",
            "line 1: partitions: invalid type: string \"four\", expected an integer; for example 4",
        );
        check(
            "[limits]\nmemory_bytes = '8 elephants'",
            "line 2: limits.memory_bytes: invalid value: string \"8 elephants\", expected a size such as \
             \"8GB\", \"512MiB\" or a number of bytes",
        );
        check(
            "[listen]\nvolt = '21212'",
            "line 2: listen.volt: invalid address \"21212\"; expected an IP address and port, such as \
             \"127.0.0.1:21212\" or \"localhost:21212\"",
        );
        check(
            "durability = 'sink'",
            "line 1: durability: unknown variant `sink`, expected `sync` or `async`",
        );
    }

    #[test]
    fn accepts_units_localhost_and_tilde() {
        let text = "data_dir = '~/metro'\nsync_interval_ms = '1s'\n[limits]\nmemory_bytes = '8GB'\n\
                    [sessions]\nkeep_hours = '7d'\n[listen]\nvolt = 'localhost:1234'\n[log]\nsegment_bytes = 1048576\n\
                    [kafka]\ngroup_initial_rebalance_delay_ms = '3s'";
        let config = Config::parse(text).unwrap();
        assert!(config.data_dir.is_absolute() && config.data_dir.ends_with("metro"), "{:?}", config.data_dir);
        assert_eq!((config.sync_interval_ms, config.sessions.keep_hours), (1_000, 168));
        assert_eq!((config.limits.memory_bytes, config.log.segment_bytes), (8_000_000_000, 1 << 20));
        assert_eq!(config.listen.volt.to_string(), "127.0.0.1:1234");
        assert_eq!(config.kafka.group_initial_rebalance_delay_ms, 3_000);
    }
}
