//! Three-way merge of pack files, which applies a draft's changes to a newer version of its pack.

use crate::Files;
use serde::Deserialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The maximum size of the table for aligning two texts. Beyond it, their differing part is one change.
const ALIGNMENT_CELLS_MAX: usize = 4 << 20;

/// The version whose lines are used where both versions have changed them.
#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = MergeSide)]
pub enum Side {
    Draft,
    Active,
}

/// Combines the changes from `base` to `draft` with those from `base` to `active`.
///
/// # Errors
///
/// Returns the names of the files with conflicting changes, unless `prefer` resolves them.
pub fn merge(
    base: &Files,
    draft: &Files,
    active: &Files,
    prefer: Option<Side>,
) -> Result<Files, Vec<String>> {
    let mut merged = Files::new();
    let mut conflicts = Vec::new();
    for name in BTreeSet::from_iter(draft.keys().chain(active.keys())) {
        let text = match [base, draft, active].map(|files| files.get(name)) {
            [Some(base), Some(draft), Some(active)] => merge_text([base, draft, active], prefer).map(Some),
            versions => choose(versions, prefer).map(|text| text.cloned()),
        };

        match text {
            Some(text) => merged.extend(text.map(|text| (name.clone(), text))),
            None => conflicts.push(name.clone()),
        }
    }

    if conflicts.is_empty() { Ok(merged) } else { Err(conflicts) }
}

fn choose<T: PartialEq>([base, draft, active]: [T; 3], prefer: Option<Side>) -> Option<T> {
    match prefer {
        _ if draft == base || draft == active => Some(active),
        _ if active == base => Some(draft),
        Some(Side::Draft) => Some(draft),
        Some(Side::Active) => Some(active),
        None => None,
    }
}

fn merge_text(texts: [&String; 3], prefer: Option<Side>) -> Option<String> {
    if let Some(text) = choose(texts, None) {
        return Some(text.clone());
    }

    let lines = texts.map(|text| Vec::from_iter(text.split_inclusive('\n')));
    let in_draft = align(&lines[0], &lines[1]);
    let in_active = align(&lines[0], &lines[2]);
    let unchanged = (0..lines[0].len()).filter_map(|line| Some([line, in_draft[line]?, in_active[line]?]));

    let mut merged = String::new();
    let mut from = [0; 3];
    for to in unchanged.chain([lines.each_ref().map(Vec::len)]) {
        let parts @ [base, draft, active] = [0, 1, 2].map(|side| &lines[side][from[side]..to[side]]);
        // Two rules that were added at the same position do not conflict.
        if base.is_empty() && draft != active && active.last().is_some_and(|line| line.ends_with('\n')) {
            merged.extend(active.iter().chain(draft).copied());
        } else {
            merged.extend(choose(parts, prefer)?.iter().copied());
        }

        merged.extend(lines[0].get(to[0]).copied());
        from = to.map(|line| line + 1);
    }

    Some(merged)
}

/// Returns the index in `new` of each line of `old` that is in their longest common subsequence.
fn align(old: &[&str], new: &[&str]) -> Vec<Option<usize>> {
    let prefix = old.iter().zip(new).take_while(|(left, right)| left == right).count();
    let old = &old[prefix..];
    let new = &new[prefix..];
    let suffix = old.iter().rev().zip(new.iter().rev()).take_while(|(left, right)| left == right).count();
    let rows = old.len() - suffix;
    let columns = new.len() - suffix;
    let mut middle = vec![None; rows];

    if rows.saturating_mul(columns) <= ALIGNMENT_CELLS_MAX {
        let cell = |row: usize, column: usize| row * (columns + 1) + column;
        let mut lengths = vec![0_u16; cell(rows, columns) + 1];
        for row in (0..rows).rev() {
            for column in (0..columns).rev() {
                lengths[cell(row, column)] = if old[row] == new[column] {
                    lengths[cell(row + 1, column + 1)] + 1
                } else {
                    lengths[cell(row + 1, column)].max(lengths[cell(row, column + 1)])
                };
            }
        }

        let mut row = 0;
        let mut column = 0;
        while row < rows && column < columns {
            if old[row] == new[column] {
                middle[row] = Some(prefix + column);
                row += 1;
                column += 1;
            } else if lengths[cell(row + 1, column)] >= lengths[cell(row, column + 1)] {
                row += 1;
            } else {
                column += 1;
            }
        }
    }

    (0..prefix).map(Some).chain(middle).chain((prefix + columns..prefix + new.len()).map(Some)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Merges files that have one line for each character. `-` is a missing file.
    fn merged(texts: [&str; 3], prefer: Option<Side>) -> Option<String> {
        let [base, draft, active] = texts.map(|text| {
            let lines = text.chars().flat_map(|line| [line, '\n']).collect();
            Files::from_iter((text != "-").then(|| ("file".to_string(), lines)))
        });
        let files = merge(&base, &draft, &active, prefer).ok()?;
        Some(files.get("file").map_or("-".to_string(), |text| text.replace('\n', "")))
    }

    #[test]
    fn independent_changes_are_combined() {
        for (texts, expected) in [
            (["abcde", "XbcdY", "abZde"], "XbZdY"),
            (["abc", "abXc", "abYc"], "abYXc"),
            (["abc", "aXbcZ", "aXbc"], "aXbcZ"),
            (["abcd", "bcd", "abc"], "bc"),
            (["a", "-", "a"], "-"),
            (["-", "-", "a"], "a"),
        ] {
            assert_eq!(merged(texts, None).as_deref(), Some(expected), "{texts:?}");
        }
    }

    #[test]
    fn preference_applies_only_to_conflicting_lines() {
        let texts = ["abcde", "XbYde", "abZdW"];
        assert_eq!(merged(texts, None), None);
        assert_eq!(merged(texts, Some(Side::Draft)).unwrap(), "XbYdW");
        assert_eq!(merged(texts, Some(Side::Active)).unwrap(), "XbZdW");
        assert_eq!([["a", "-", "b"], ["-", "a", "b"]].map(|texts| merged(texts, None)), [None, None]);
    }
}
