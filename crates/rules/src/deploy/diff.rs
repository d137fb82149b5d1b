//! Compares two versions of a pack by rule and key, ignoring formatting and comments.

use crate::{TEST_SUFFIX, is_attachment, model_files, model_store};
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::Hash,
};
use tollgate_schema::catalog::PackDef;

/// An addition, removal or change.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = PackDifference)]
pub struct Difference {
    pub file: String,
    /// The TOML key, such as `rule.large.when`. Empty for files other than policies.
    pub key: String,
    /// The old value, or null for an addition.
    pub before: Option<String>,
    /// The new value, or null for a removal.
    pub after: Option<String>,
}

/// Returns the differences between two versions, excluding test cases and attachments.
pub fn between(before: &PackDef, after: &PackDef) -> Vec<Difference> {
    let names: BTreeSet<&String> = before.files.iter().chain(&after.files).map(|(name, _)| name).collect();
    let models = BTreeSet::from_iter([before, after].into_iter().flat_map(model_files));
    let mut found = Vec::new();
    for file in names.into_iter().filter(|name| !name.ends_with(TEST_SUFFIX) && !is_attachment(name)) {
        let texts = [before, after].map(|pack| pack.text(file).unwrap_or_default());

        // Reduce both versions to maps. A file other than a policy has one entry, under the empty key.
        let [mut before, mut after] = match texts.map(str::parse::<toml::Table>) {
            [Ok(before), Ok(after)] if file.ends_with(".toml") => [before, after].map(|table| {
                let mut keys = BTreeMap::new();
                for (key, value) in table.iter() {
                    flatten(key, value, &mut keys);
                }
                keys
            }),
            _ if models.contains(file) => {
                texts.map(|text| summary(file, text).map(|hash| (String::new(), hash)).into_iter().collect())
            }
            _ => lines(texts, file.ends_with(".csv"))
                .map(|lines| lines.map(|lines| (String::new(), lines)).into_iter().collect()),
        };

        for key in before.keys().chain(after.keys()).cloned().collect::<BTreeSet<_>>() {
            let before = before.remove(&key);
            let after = after.remove(&key);
            if before != after {
                found.push(Difference { file: file.clone(), key, before, after });
            }
        }

        found.extend(order_changes(file, texts));
    }

    found
}

/// Returns the differences from `active` to `candidate` that overwrite a change made since `base`.
pub fn overwritten(base: &PackDef, active: &PackDef, candidate: &PackDef) -> Vec<Difference> {
    let remote = between(base, active);
    let remote: BTreeMap<_, _> =
        remote.iter().map(|change| ((&*change.file, &*change.key), change)).collect();
    let share_line = |left: &Option<String>, right: &Option<String>| {
        let lines: FxHashSet<_> = left.iter().flat_map(|text| text.lines()).collect();
        right.iter().flat_map(|text| text.lines()).any(|line| lines.contains(line))
    };

    let mut lost = between(active, candidate);
    lost.retain(|local| match remote.get(&(&*local.file, &*local.key)) {
        None => false,
        // Without keys, a change is lost if a line that it added is removed, or the reverse.
        Some(remote) if local.key.is_empty() => {
            share_line(&remote.after, &local.before) || share_line(&remote.before, &local.after)
        }
        // Added and removed rules are reported under their own keys.
        Some(_) if local.key.ends_with(" order") => {
            let [before, after] = [&local.before, &local.after]
                .map(|names| names.iter().flat_map(|names| names.split(", ")).collect::<Vec<_>>());
            is_reordered(&before, &after)
        }
        Some(_) => true,
    });

    // `between` ignores comments, so look for added comment lines that the candidate lacks.
    for (file, _) in active
        .files
        .iter()
        .filter(|(file, _)| file.ends_with(".toml") && !file.ends_with(TEST_SUFFIX) && !is_attachment(file))
    {
        let [base, active, candidate] = [base, active, candidate].map(|pack| {
            let lines = pack.text(file).unwrap_or_default().lines().map(str::trim);
            lines.filter(|line| line.starts_with('#')).collect::<BTreeSet<_>>()
        });

        lost.extend(active.difference(&base).filter(|line| !candidate.contains(*line)).map(|line| {
            Difference {
                file: file.clone(),
                key: "comment".into(),
                before: Some(line.to_string()),
                after: None,
            }
        }));
    }

    lost
}

/// Summarizes a model file by its hash, because a line diff would be unreadable.
fn summary(file: &str, text: &str) -> Option<String> {
    (!text.is_empty()).then(|| format!("model {}", model_store::as_reference(file, text)))
}

fn flatten(key: &str, value: &toml::Value, keys: &mut BTreeMap<String, String>) {
    match value {
        toml::Value::Table(table) => {
            for (name, value) in table {
                flatten(&format!("{key}.{name}"), value, keys);
            }
        }
        toml::Value::Array(items) if items.iter().any(toml::Value::is_table) => {
            let mut order = Vec::new();
            for (position, mut item) in items.iter().cloned().enumerate() {
                // Key items by name where possible, so that inserting a rule does not change those after it.
                let name = item.as_table_mut().and_then(|table| table.remove("name"));
                let name = name
                    .and_then(|name| Some(name.as_str()?.to_string()))
                    .unwrap_or((position + 1).to_string());
                flatten(&format!("{key}.{name}"), &item, keys);
                order.push(name);
            }

            // Order matters, because the first matching rule decides.
            keys.insert(format!("{key} order"), order.join(", "));
        }
        toml::Value::String(text) => {
            keys.insert(key.to_string(), text.clone());
        }
        other => {
            keys.insert(key.to_string(), serde_json::to_string(other).unwrap_or_default());
        }
    }
}

/// Returns the changes in key order that matter. Order determines the procedure's parameters and the first
/// entity.
fn order_changes(file: &str, texts: [&str; 2]) -> Vec<Difference> {
    let [before, after] = texts.map(|text| {
        let policy: toml::Table = text.parse().unwrap_or_default();
        let fields = |section: &str| {
            let endpoint = policy.get(section)?;
            endpoint.get("body").or(endpoint.get("record"))
        };

        [policy.get("entities"), fields("http"), fields("kafka")].map(|value| match value {
            Some(toml::Value::Table(table)) => table.keys().cloned().collect(),
            _ => Vec::new(),
        })
    });

    let orders = ["entities", "http.body", "kafka.record"].into_iter().zip(before.iter().zip(&after));
    let difference = |(key, (before, after)): (&str, (&Vec<String>, &Vec<String>))| Difference {
        file: file.to_string(),
        key: format!("{key} order"),
        before: Some(before.join(", ")),
        after: Some(after.join(", ")),
    };

    orders.filter(|(_, (before, after))| is_reordered(before, after)).map(difference).collect()
}

/// Returns whether the common items are in a different order.
fn is_reordered<T: Eq + Hash>(before: &[T], after: &[T]) -> bool {
    let [in_before, in_after] = [before, after].map(FxHashSet::from_iter);
    before
        .iter()
        .filter(|item| in_after.contains(item))
        .ne(after.iter().filter(|item| in_before.contains(item)))
}

/// Returns the lines that are unique to each side. Returns both texts in full if only the order differs, or
/// if the rows of a decision table were reordered.
fn lines([before, after]: [&str; 2], is_table: bool) -> [Option<String>; 2] {
    let unique = [(before, after), (after, before)].map(|(text, other)| {
        let other: FxHashSet<&str> = other.lines().collect();
        let unique: Vec<&str> = text.lines().filter(|line| !other.contains(line)).collect();
        (!unique.is_empty()).then(|| unique.join("\n"))
    });

    let has_order_change =
        is_table && is_reordered(&before.lines().collect::<Vec<_>>(), &after.lines().collect::<Vec<_>>());
    if unique == [None, None] || has_order_change {
        [before, after].map(|text| Some(text.to_string()))
    } else {
        unique
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_significant_reordering() {
        let diff = |file: &str, texts: [&str; 2]| {
            let [before, after] =
                texts.map(|text| PackDef { name: "p".into(), files: vec![(file.into(), text.into())] });
            between(&before, &after)
                .into_iter()
                .map(|change| format!("{}: {}", change.key, change.after.unwrap()))
                .collect::<Vec<_>>()
        };

        let texts = ["http.body = { a = 'a', b = 'b' }", "http.body = { b = 'b', a = 'a' }"];
        assert_eq!(diff("p.toml", texts), ["http.body order: b, a"]);
        assert_eq!(diff("t.csv", ["km\n1\n2", "km\n1\n3\n2"]), [": 3"]);
        assert_eq!(diff("t.csv", ["km\n1\n2", "km\n2\n1\n3"]), [": km\n2\n1\n3"]);
    }
}
