//! Applies the restores, erasures and labels of a Parquet export to the rows of one of its datasets. Memory
//! grows with their number, and not with that of the rows.

use super::dataset::Dataset;
use crate::output::{counted, print_warning};
use anyhow::{Context, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};
use tollgate_rules::{model::text_of, runtime::journal::key_hash};
use tollgate_schema::{
    lake::{
        BATCH, CHANGES, DATE, ERASURES, EVENT, LABEL, LABEL_COMMIT_TIME, LABEL_TIME, OFFSET, RESTORES,
        SOURCE, TIME,
    },
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

/// The latest label of an event.
struct Label {
    /// The commit time and offset.
    position: [i64; 2],
    value: Value,
    known_at: Value,
}

/// The undone batches of one source, according to its latest restore.
#[derive(Default)]
struct Restore {
    at_us: i64,
    /// The IDs between which batches are undone.
    ranges: Vec<[i64; 2]>,
}

#[derive(Default)]
pub(super) struct Lake {
    /// The positions of the source, the batch and the commit time in the dataset's rows.
    positions: [usize; 3],
    event: Option<usize>,
    restores: BTreeMap<String, Restore>,
    erased_events: BTreeSet<String>,
    /// The time of the last erasure, by column and key hash.
    erased_keys: BTreeMap<usize, BTreeMap<String, i64>>,
    /// The labels by event, or `None` if the rows are not decisions.
    labels: Option<BTreeMap<String, Label>>,
}

fn number(value: &Value) -> i64 {
    if let Value::Timestamp(time_us) = value { *time_us } else { value.as_integer().unwrap_or_default() }
}

fn text(value: &Value) -> &str {
    if let Value::Varchar(text) = value { text } else { "" }
}

/// Visits the named columns of each row in a dataset, which may not exist.
fn visit<const N: usize>(path: &Path, names: [&str; N], mut visit: impl FnMut([&Value; N])) -> Result<()> {
    if !path.exists() {
        return Ok(());
    }

    let dataset = Dataset::open_plain(path)?;
    let positions = names.map(|name| dataset.columns.iter().position(|(known, _)| known == name));
    let missing = positions.iter().position(Option::is_none).map(|index| names[index]);
    for row in dataset {
        let row = row?;
        if let Some(name) = missing {
            anyhow::bail!("{} has no column {name}", path.display());
        }
        visit(positions.map(|position| &row[position.unwrap_or_default()]));
    }

    Ok(())
}

impl Lake {
    /// Reads the export that contains `path`, if any. Adds the label columns to those of decisions.
    pub(super) fn open(path: &Path, columns: &mut Vec<(String, Type)>) -> Result<Option<Lake>> {
        let find = |name: &str| columns.iter().position(|(known, _)| known == name);
        let [Some(source), Some(batch), Some(time)] = [SOURCE, BATCH, TIME].map(find) else {
            return Ok(None);
        };

        let path = path.canonicalize().with_context(|| path.display().to_string())?;
        let is_day =
            |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(DATE));
        let directory = path.ancestors().find(|path| path.is_dir() && !is_day(path)).unwrap_or(&path);
        let Some((root, dataset)) = directory.parent().zip(directory.file_name()) else { return Ok(None) };

        let mut lake = Lake { positions: [source, batch, time], event: find(EVENT), ..Lake::default() };
        lake.read_restores(root)?;

        let names = [SOURCE, BATCH, TIME, EVENT, "name", "field", "key_hash"];
        visit(&root.join(ERASURES), names, |[source, batch, time, event, name, field, hash]| {
            if lake.is_undone(source, batch) {
                return;
            }

            if !event.is_null() {
                lake.erased_events.insert(text(event).to_string());
            } else if let Some(column) = find(text(field)).filter(|_| dataset == text(name)) {
                let at_us = lake.erased_keys.entry(column).or_default().entry(text(hash).into()).or_default();
                *at_us = number(time).max(*at_us);
            }
        })?;

        if lake.event.is_some()
            && find(LABEL).is_none()
            && ![CHANGES, ERASURES].iter().any(|it| dataset == *it)
        {
            lake.labels = Some(lake.read_labels(root, &dataset.to_string_lossy())?);
            columns.push((LABEL.to_string(), VARCHAR_DEFAULT));
            columns.extend([LABEL_TIME, LABEL_COMMIT_TIME].map(|name| (name.to_string(), Type::Timestamp)));
        }

        Ok(Some(lake))
    }

    fn read_restores(&mut self, root: &Path) -> Result<()> {
        let names = [SOURCE, "after_batch", "before_batch", "restored_at"];
        visit(&root.join(RESTORES), names, |[source, after, before, at]| {
            let latest = self.restores.entry(text(source).to_string()).or_default();
            if number(at) > latest.at_us {
                *latest = Restore { at_us: number(at), ranges: Vec::new() };
            }
            if number(at) == latest.at_us {
                latest.ranges.push([after, before].map(number));
            }
        })
    }

    fn read_labels(&self, root: &Path, table: &str) -> Result<BTreeMap<String, Label>> {
        let mut labels = BTreeMap::<String, Label>::new();
        let mut replaced = 0_u64;
        let mut edits = 0_u64;
        let names = [SOURCE, BATCH, TIME, OFFSET, EVENT, "kind", "name", "is_latest", "value", "known_at"];
        visit(
            &root.join(CHANGES),
            names,
            |[source, batch, time, offset, event, kind, name, is_latest, value, at]| {
                if text(name) != table || self.is_undone(source, batch) {
                    return;
                }

                edits += u64::from(text(kind) == "edit");
                if text(kind) != "label" {
                    return;
                }

                let position = [time, offset].map(number);
                let known = labels.get(text(event));
                replaced += u64::from(known.is_some());
                if number(is_latest) != 0 && known.is_none_or(|known| known.position < position) {
                    let known_at = if value.is_null() { Value::Null } else { at.clone() };
                    labels
                        .insert(text(event).to_string(), Label { position, value: value.clone(), known_at });
                }
            },
        )?;

        if replaced > 0 {
            let count = counted(replaced, "replaced label");
            print_warning(&format!(
                "the export has {count}; rules and models see only each event's latest label"
            ));
        }
        if edits > 0 {
            print_warning(&format!(
                "the export lacks the rows and labels that SQL or `tollgate load` wrote to {table}; add them \
                 with `tollgate rules import` and `tollgate rules label`"
            ));
        }

        Ok(labels)
    }

    fn is_undone(&self, source: &Value, batch: &Value) -> bool {
        let mut ranges = self.restores.get(text(source)).into_iter().flat_map(|restore| &restore.ranges);
        ranges.any(|[after, before]| (after + 1..*before).contains(&number(batch)))
    }

    /// Fills in a row's label. Returns false if the row was undone or erased.
    pub(super) fn apply(&self, row: &mut [Value]) -> bool {
        let [source, batch, time] = self.positions.map(|position| &row[position]);
        let event = self.event.map_or("", |position| text(&row[position]));
        let has_erased_key = self.erased_keys.iter().any(|(column, hashes)| {
            let erased_us = text_of(&row[*column]).and_then(|key| hashes.get(&key_hash(&key)));
            erased_us.is_some_and(|erased_us| number(time) <= *erased_us)
        });
        if has_erased_key || self.is_undone(source, batch) || self.erased_events.contains(event) {
            return false;
        }

        if let Some(label) = self.labels.as_ref().and_then(|labels| labels.get(event)) {
            let first = row.len() - 3;
            row[first] = label.value.clone();
            row[first + 1] = label.known_at.clone();
            if !label.value.is_null() {
                row[first + 2] = Value::Timestamp(label.position[0]);
            }
        }
        true
    }
}
