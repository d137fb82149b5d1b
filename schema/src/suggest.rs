//! Suggests corrections for unknown names. This runs only on error paths, never for a valid call.

/// The maximum length of a name to compare. This bounds the CPU time that a malicious client can consume.
const NAME_BYTES_MAX: usize = 64;

/// Returns the known name closest to `name`, if it is within a small edit distance. Ignores case, `_` and
/// `-`. Ties go to the first candidate.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = folded(name)?;
    let mut found = None;
    // A larger distance usually means a different name: CARDS.select is not a typo for CARDS.delete.
    let mut distance_max = if wanted.len() < 3 { 0 } else { 1 + wanted.len() / 8 };
    for candidate in known {
        let Some(edit_distance) =
            folded(candidate).and_then(|folded| edit_distance(&wanted, &folded, distance_max))
        else {
            continue;
        };
        found = Some(candidate);
        if edit_distance == 0 {
            break;
        }
        distance_max = edit_distance - 1;
    }
    found
}

/// Returns the suffix `; did you mean X?` for an error message, or an empty string if no name is close.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(name, known).map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"))
}

/// Normalizes a name for comparison. Returns `None` if it is too long.
fn folded(name: &str) -> Option<Vec<u8>> {
    let is_significant = |byte: &u8| !matches!(byte, b'_' | b'-');
    (name.len() <= NAME_BYTES_MAX)
        .then(|| name.bytes().filter(is_significant).map(|byte| byte.to_ascii_lowercase()).collect())
}

/// Returns the edit distance, counting substitutions, insertions, deletions and adjacent transpositions.
/// Returns `None` if it exceeds `max`.
fn edit_distance(from: &[u8], to: &[u8], max: usize) -> Option<usize> {
    if from.len().abs_diff(to.len()) > max {
        return None;
    }
    // Each row holds the distances between one prefix of `from` and every prefix of `to`.
    let mut before = [0; NAME_BYTES_MAX + 1];
    let mut last: [usize; NAME_BYTES_MAX + 1] = std::array::from_fn(|length| length);
    for (i, letter) in from.iter().enumerate() {
        let mut row = [i + 1; NAME_BYTES_MAX + 1];
        for (j, other) in to.iter().enumerate() {
            let replaced = last[j] + usize::from(letter != other);
            let mut least = replaced.min(last[j + 1] + 1).min(row[j] + 1);
            if i > 0 && j > 0 && *letter == to[j - 1] && from[i - 1] == *other {
                least = least.min(before[j - 1] + 1);
            }
            row[j + 1] = least;
        }
        if row[..=to.len()].iter().all(|edit_distance| *edit_distance > max) {
            return None;
        }
        (before, last) = (last, row);
    }
    Some(last[to.len()]).filter(|edit_distance| *edit_distance <= max)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 6] = ["ValidateEntry", "CARDS.insert", "CARDS.upsert", "CARDS", "balance", "card_id"];

    #[test]
    fn suggests_names_for_typos() {
        for (input, suggestion) in [
            ("ValidateEntri", "ValidateEntry"),
            ("validate_entry", "ValidateEntry"),
            ("VaildateEntyr", "ValidateEntry"),
            ("ValidateAnEntry", "ValidateEntry"),
            ("CARD.insert", "CARDS.insert"),
            ("card", "CARDS"),
            ("ballance", "balance"),
            ("cardid", "card_id"),
        ] {
            assert_eq!(nearest(input, KNOWN), Some(suggestion), "{input}");
        }
        assert_eq!(did_you_mean("card", KNOWN), "; did you mean CARDS?");
    }

    #[test]
    fn ignores_unrelated_names() {
        for input in ["", "a", "saldo", "ProcessExit", "CARDS.delete", "NoSuchProcedure", &"CARDS".repeat(20)]
        {
            assert_eq!(nearest(input, KNOWN), None, "{input}");
        }
        assert_eq!(did_you_mean("saldo", KNOWN), "");
    }

    #[test]
    fn computes_edit_distance() {
        let edit_distance = |from: &str, to: &str| edit_distance(from.as_bytes(), to.as_bytes(), 9);
        assert_eq!(edit_distance("", "abc"), Some(3));
        assert_eq!(edit_distance("kitten", "sitting"), Some(3));
        assert_eq!(edit_distance("abcd", "abdc"), Some(1));
        assert_eq!(edit_distance("abcdefghij", ""), None);
    }
}
