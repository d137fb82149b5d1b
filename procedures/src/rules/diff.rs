//! What one version of a pack says otherwise than another: by rule and key, whatever the layout and the
//! comments.

use super::{TEST_SUFFIX, hex, is_attachment, models::is_model};
use rustc_hash::FxHashSet;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_schema::catalog::PackDef;

/// Something that was added, taken out or changed.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub file: String,
    /// `rule.large.when`; empty for lines of other files than policies.
    pub key: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

pub fn between(before: &PackDef, after: &PackDef) -> Vec<Difference> {
    let names: BTreeSet<&String> = before.files.iter().chain(&after.files).map(|(name, _)| name).collect();
    let mut found = Vec::new();
    for file in names.into_iter().filter(|name| !name.ends_with(TEST_SUFFIX) && !is_attachment(name)) {
        let texts = [before, after].map(|pack| pack.text(file).unwrap_or_default());
        let [mut before, mut after] = match texts.map(toml::from_str::<toml::Table>) {
            [Ok(before), Ok(after)] if file.ends_with(".toml") => [before, after].map(|table| {
                let mut keys = BTreeMap::new();
                table.iter().for_each(|(key, value)| flatten(key, value, &mut keys));
                keys
            }),
            _ if is_model(file) => {
                texts.map(|text| summary(text).map(|it| (String::new(), it)).into_iter().collect())
            }
            _ => lines(texts).map(|lines| lines.map(|lines| (String::new(), lines)).into_iter().collect()),
        };
        for key in before.keys().chain(after.keys()).cloned().collect::<BTreeSet<_>>() {
            let (before, after) = (before.remove(&key), after.remove(&key));
            if before != after {
                found.push(Difference { file: file.clone(), key, before, after });
            }
        }
    }
    found
}

/// Nobody can read the difference of two models.
fn summary(text: &str) -> Option<String> {
    let hash = Sha256::digest(text);
    let hash = hex(hash.first_chunk().expect("16 of 32 bytes"));
    (!text.is_empty()).then(|| format!("a model of {} bytes as text, hash {hash}", text.len()))
}

fn flatten(key: &str, value: &toml::Value, keys: &mut BTreeMap<String, String>) {
    match value {
        toml::Value::Table(table) => {
            table.iter().for_each(|(name, value)| flatten(&format!("{key}.{name}"), value, keys))
        }
        toml::Value::Array(items) if items.iter().any(toml::Value::is_table) => {
            let mut order = Vec::new();
            for (position, mut item) in items.iter().cloned().enumerate() {
                let name = item.as_table_mut().and_then(|table| table.remove("name"));
                let name = name
                    .and_then(|name| Some(name.as_str()?.to_string()))
                    .unwrap_or((position + 1).to_string());
                flatten(&format!("{key}.{name}"), &item, keys);
                order.push(name);
            }
            // The first rule that hits decides.
            keys.insert(format!("{key} order"), order.join(", "));
        }
        toml::Value::String(text) => drop(keys.insert(key.to_string(), text.clone())),
        other => drop(keys.insert(key.to_string(), serde_json::to_string(other).unwrap_or_default())),
    }
}

/// Of each text the lines that the other lacks; all of them if only their order differs.
fn lines([before, after]: [&str; 2]) -> [Option<String>; 2] {
    let own = [(before, after), (after, before)].map(|(text, other)| {
        let other: FxHashSet<&str> = other.lines().collect();
        let own: Vec<&str> = text.lines().filter(|line| !other.contains(line)).collect();
        (!own.is_empty()).then(|| own.join("\n"))
    });
    if own == [None, None] { [before, after].map(|text| Some(text.to_string())) } else { own }
}
