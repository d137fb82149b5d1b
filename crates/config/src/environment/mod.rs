//! Environment variables that override configuration keys, such as `TOLLGATE_LISTEN_HTTP` for `listen.http`
//! (docs/operations/server.md). They are merged into the parsed file before it is deserialized, so both
//! sources are validated alike.

pub(crate) mod shape;
#[cfg(test)]
mod tests;

use shape::{Shape, Step, child};
use std::{ffi::OsString, ops::Range};
use tollgate_schema::suggest::nearest;
use toml::{
    Spanned,
    de::{DeArray, DeTable, DeValue},
};

/// The prefix of all of Tollgate's environment variables.
pub const VARIABLE_PREFIX: &str = "TOLLGATE_";

/// Variables of the client commands and the test suite, without the prefix. They cause no warning.
const OTHER_VARIABLES: &str = "URL API_KEY API_KEY_FILE USER PASSWORD PASSWORD_FILE CA_FILE CERTIFICATE_FILE \
    KEY_FILE HISTORY_FILE DATASETS FAILOVERS FUZZ_CORPUS FUZZ_SECONDS FUZZ_TRACE RUNS SEED SEEDS \
    XTASK CONSOLE_DIR";

/// A key that was set from the environment. The value is omitted because it may be a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The dotted path, such as `users.0.password`.
    pub key: String,
    pub variable: String,
}

/// The `TOLLGATE_*` variables of a process.
#[derive(Default)]
pub(crate) struct Environment {
    /// Ordered by path, so that a list is set before its elements, and those in ascending order.
    pub(crate) variables: Vec<Variable>,
    /// One message for each variable that matches no key. These are not errors, because other programs share
    /// the environment.
    pub(crate) warnings: Vec<String>,
    /// The error for a variable that is almost the name of a key. Ignoring it could disable a backup or
    /// select the wrong data directory.
    pub(crate) misspelling: Option<String>,
}

pub(crate) struct Variable {
    pub(crate) name: String,
    path: Vec<Step>,
    value: OsString,
}

impl Environment {
    pub(crate) fn new(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Environment {
        let mut environment = Environment::default();
        for (name, value) in variables {
            let name = name.to_string_lossy().into_owned();
            let text = value.to_string_lossy();
            let Some(words) = name.strip_prefix(VARIABLE_PREFIX) else { continue };
            if OTHER_VARIABLES.split(' ').any(|other| other == words) || is_service_link(&name, &text) {
                continue;
            }

            // Scripts use short names such as TOLLGATE_HTTP for their own purposes.
            let is_table = text.trim_start().starts_with('{');
            match resolve(&[], words).filter(|path| is_table || !matches!(Shape::at(path), Shape::Section(_)))
            {
                Some(path) => environment.variables.push(Variable { name, path, value }),
                None => match unknown_variable(words) {
                    Ok(warning) => environment.warnings.push(warning),
                    Err(error) => environment.misspelling = Some(error),
                },
            }
        }

        environment
            .variables
            .sort_by(|left, right| (&left.path, &left.name).cmp(&(&right.path, &right.name)));
        environment
    }
}

/// Returns whether Kubernetes sets this variable for a Service whose name starts with `tollgate`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    matches!(words[..], [.., "SERVICE", "HOST"])
        || name.ends_with("_PORT") && value.contains("://")
        || words.windows(2).any(|pair| pair == ["SERVICE", "PORT"])
        || words.windows(3).any(|triple| matches!(triple, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
}

/// Returns the path that `words`, the rest of a variable's name, selects below `path`.
fn resolve(path: &[Step], words: &str) -> Option<Vec<Step>> {
    let descend = |step: Step| match words.strip_prefix(&spelling(&label(&step)))? {
        "" => Some(child(path, step)),
        rest => resolve(&child(path, step), rest.strip_prefix('_')?),
    };

    match Shape::at(path) {
        Shape::Section(fields) => {
            fields.iter().filter_map(|field| descend(Step::Field(field))).min_by_key(Vec::len)
        }
        Shape::List => descend(Step::Index(words.split('_').next()?.parse().ok()?)),
        Shape::Map if !words.is_empty() => Some(child(path, Step::Entry(entry_key(path, words)))),
        _ => None,
    }
}

/// Converts the end of a variable's name to a key of the map at `path`. Shells allow no punctuation in names,
/// so `_` stands for the map's usual separator and `__` for an underscore.
fn entry_key(path: &[Step], words: &str) -> String {
    if words.contains(char::is_lowercase) {
        return words.to_string();
    }

    let separator = match path.last() {
        Some(Step::Field("properties" | "settings")) => ".",
        Some(Step::Field("headers")) => "-",
        _ => "_",
    };
    words.to_lowercase().split("__").map(|part| part.replace('_', separator)).collect::<Vec<_>>().join("_")
}

fn label(step: &Step) -> String {
    match step {
        Step::Field(name) => name.to_string(),
        Step::Index(index) => index.to_string(),
        Step::Entry(key) => key.clone(),
    }
}

pub(crate) fn dotted(path: &[Step]) -> String {
    path.iter().map(label).collect::<Vec<_>>().join(".")
}

/// Returns a key as it is spelled in a variable's name.
pub(crate) fn spelling(key: &str) -> String {
    key.to_uppercase().replace(|character: char| !character.is_alphanumeric(), "_")
}

/// Returns the warning for an unknown variable. It suggests a name that has the same words in another order,
/// is spelled similarly, or adds a missing section or unit. A misspelled key is an error instead.
fn unknown_variable(words: &str) -> Result<String, String> {
    fn sorted(name: &str) -> Vec<&str> {
        let mut words: Vec<&str> = name.split('_').collect();
        words.sort_unstable();
        words
    }

    let index = words.split('_').find_map(|word| word.parse().ok()).unwrap_or(0);
    let names: Vec<_> = shape::keys(&[], index).iter().map(|path| spelling(&dotted(path))).collect();
    if let Some(name) = nearest(words, names.iter().map(String::as_str)) {
        return Err(format!(
            "unknown environment variable {VARIABLE_PREFIX}{words}; did you mean {VARIABLE_PREFIX}{name}?"
        ));
    }

    let known = || names.iter().map(String::as_str).chain(OTHER_VARIABLES.split(' '));
    let suggestion = known()
        .find(|name| sorted(name) == sorted(words))
        .or_else(|| nearest(words, known()))
        .or_else(|| known().find(|name| words.split('_').all(|word| sorted(name).contains(&word))));
    let advice = match suggestion {
        Some(name) => format!("did you mean {VARIABLE_PREFIX}{name}?"),
        None => "see docs/reference/configuration.md".to_string(),
    };

    Ok(format!("unknown environment variable {VARIABLE_PREFIX}{words} is ignored; {advice}"))
}

impl Variable {
    /// Stores the value in a parsed file. Everything that this adds gets `span`, by which a deserialization
    /// error is traced back to the variable.
    pub(crate) fn apply<'a>(
        &'a self,
        root: &mut Spanned<DeValue<'a>>,
        span: &Range<usize>,
    ) -> Result<Override, String> {
        let text = self.value.to_str().ok_or("the value is not valid UTF-8")?;
        let mut slot = root;
        let mut path = Vec::new();

        for step in &self.path {
            let step = existing_entry(slot.get_ref(), step).unwrap_or_else(|| step.clone());
            let parent = dotted(&path);
            path.push(step.clone());

            let empty = match Shape::at(&path) {
                Shape::List => DeValue::Array(DeArray::new()),
                _ => DeValue::Table(DeTable::new()),
            };
            let empty = Spanned::new(span.clone(), empty);

            slot = match (slot.get_mut(), &step) {
                (DeValue::Array(items), Step::Index(index)) => {
                    let count = items.len();
                    if *index == count {
                        items.push(empty);
                    }

                    let gap = || {
                        format!("{parent} has no element {count}; number the elements from 0 without gaps")
                    };
                    items.get_mut(*index).ok_or_else(gap)?
                }
                (DeValue::Table(table), Step::Field(_) | Step::Entry(_)) => {
                    table.entry(Spanned::new(span.clone(), label(&step).into())).or_insert(empty)
                }
                (other, _) => {
                    return Err(format!("{parent} is configured with the wrong type ({})", other.type_str()));
                }
            };
        }

        *slot = with_span(parse_value(&path, text)?, span);
        Ok(Override { key: dotted(&path), variable: self.name.clone() })
    }
}

/// Returns the entry of `map` whose key differs from `step` only in case and punctuation, unless there is an
/// exact match.
fn existing_entry(map: &DeValue<'_>, step: &Step) -> Option<Step> {
    let Step::Entry(wanted) = step else { return None };
    let keys = map.as_table()?.keys().map(|key| key.get_ref().to_string());
    keys.filter(|key| spelling(key) == spelling(wanted)).min_by_key(|key| key != wanted).map(Step::Entry)
}

/// Converts a variable's text to the type of the key at `path`. An invalid scalar stays a string, which
/// deserialization then rejects.
fn parse_value<'a>(path: &[Step], text: &'a str) -> Result<DeValue<'a>, &'static str> {
    let string = DeValue::String(text.into());
    let trimmed = text.trim();
    let literal = || DeValue::parse(trimmed).ok().map(Spanned::into_inner);
    match Shape::at(path) {
        Shape::Text => Ok(string),
        Shape::Boolean => Ok(match trimmed.to_lowercase().as_str() {
            "true" | "1" => DeValue::Boolean(true),
            "false" | "0" => DeValue::Boolean(false),
            _ => string,
        }),
        Shape::Scalar => Ok(literal().unwrap_or(string)),
        Shape::List => {
            // A list can also start with an IPv6 address, as in `[::1]:3021`.
            if trimmed.starts_with('[') && (trimmed.ends_with(']') || !trimmed.contains("]:")) {
                return literal().ok_or("invalid TOML array; write [\"a\", \"b\"] or [{ key = \"value\" }]");
            }

            let element = child(path, Step::Index(0));
            if !trimmed.is_empty() && matches!(Shape::at(&element), Shape::Section(_)) {
                return Err("expected a TOML array of tables, such as [{ name = \"a\" }]");
            }

            let items = trimmed.split(',').map(str::trim).filter(|item| !item.is_empty());
            let items = items.map(|item| parse_value(&element, item).map(|value| Spanned::new(0..0, value)));
            items.collect::<Result<_, _>>().map(DeValue::Array)
        }
        Shape::Map if trimmed.is_empty() => Ok(DeValue::Table(DeTable::new())),
        Shape::Map | Shape::Section(_) => literal()
            .filter(DeValue::is_table)
            .ok_or("expected a TOML inline table, such as { key = \"value\" }"),
    }
}

/// Sets the span of a value and its contents. The TOML parser limits the nesting depth.
fn with_span<'a>(value: DeValue<'a>, span: &Range<usize>) -> Spanned<DeValue<'a>> {
    let inner = |item: Spanned<DeValue<'a>>| with_span(item.into_inner(), span);
    let value = match value {
        DeValue::Array(items) => DeValue::Array(items.into_iter().map(inner).collect()),
        DeValue::Table(table) => DeValue::Table(
            table
                .into_iter()
                .map(|(key, item)| (Spanned::new(span.clone(), key.into_inner()), inner(item)))
                .collect(),
        ),
        scalar => scalar,
    };

    Spanned::new(span.clone(), value)
}

/// Returns the variables that set one of `keys` or, if there are none, the closest keys in their sections.
pub(crate) fn variables_for<'a>(overrides: &'a [Override], keys: &[String]) -> Vec<&'a str> {
    let score = |item: &Override| {
        let names = item.key.split('.').filter(|name| name.parse::<usize>().is_err());
        let shared_depth = |key: &String| {
            names.clone().zip(key.split('.')).take_while(|(left, right)| left == right).count()
        };
        let matched = keys.iter().map(shared_depth).max().unwrap_or(0);
        if matched == names.count() { usize::MAX } else { matched }
    };

    let best = overrides.iter().map(score).max().filter(|best| *best > 0);
    overrides.iter().filter(|item| Some(score(item)) == best).map(|item| item.variable.as_str()).collect()
}
