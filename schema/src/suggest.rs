//! Suggests corrections for unknown names. This runs only on error paths, never for a valid call.

/// Longer names are not compared: nobody types them, and whoever sends them wants the time it takes.
const NAME_BYTES_MAX: usize = 64;

/// The known name that a few typing errors lead to: letters that are wrong, missing, too many or exchanged.
/// Case, `_` and `-` do not count. Of names that are equally near, the first.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = folded(name)?;
    let mut found = None;
    // With more errors it is rather another name: CARDS.select is not CARDS.delete.
    let mut errors_max = if wanted.len() < 3 { 0 } else { 1 + wanted.len() / 8 };
    for candidate in known {
        let Some(errors) = folded(candidate).and_then(|folded| errors(&wanted, &folded, errors_max)) else {
            continue;
        };
        found = Some(candidate);
        if errors == 0 {
            break;
        }
        errors_max = errors - 1;
    }
    found
}

/// What goes behind an error about an unknown name: `; did you mean X?`, or nothing if none is near.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(name, known).map_or_else(String::new, |meant| format!("; did you mean {meant}?"))
}

/// What is compared of a name; `None` if it is too long.
fn folded(name: &str) -> Option<Vec<u8>> {
    let counts = |byte: &u8| !matches!(byte, b'_' | b'-');
    (name.len() <= NAME_BYTES_MAX)
        .then(|| name.bytes().filter(counts).map(|byte| byte.to_ascii_lowercase()).collect())
}

/// How many letters have to be replaced, added, removed or exchanged with their neighbour to get from one to
/// the other; `None` if more than `max`.
fn errors(from: &[u8], to: &[u8], max: usize) -> Option<usize> {
    if from.len().abs_diff(to.len()) > max {
        return None;
    }
    // Each row has the errors between a beginning of `from` and every beginning of `to`.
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
        if row[..=to.len()].iter().all(|errors| *errors > max) {
            return None;
        }
        (before, last) = (last, row);
    }
    Some(last[to.len()]).filter(|errors| *errors <= max)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 6] = ["ValidateEntry", "CARDS.insert", "CARDS.upsert", "CARDS", "balance", "card_id"];

    #[test]
    fn a_few_typing_errors_are_seen_through() {
        for (written, meant) in [
            ("ValidateEntri", "ValidateEntry"),
            ("validate_entry", "ValidateEntry"),
            ("VaildateEntyr", "ValidateEntry"),
            ("ValidateAnEntry", "ValidateEntry"),
            ("CARD.insert", "CARDS.insert"),
            ("card", "CARDS"),
            ("ballance", "balance"),
            ("cardid", "card_id"),
        ] {
            assert_eq!(nearest(written, KNOWN), Some(meant), "{written}");
        }
        assert_eq!(did_you_mean("card", KNOWN), "; did you mean CARDS?");
    }

    #[test]
    fn another_name_is_no_typing_error() {
        for written in
            ["", "a", "saldo", "ProcessExit", "CARDS.delete", "NoSuchProcedure", &"CARDS".repeat(20)]
        {
            assert_eq!(nearest(written, KNOWN), None, "{written}");
        }
        assert_eq!(did_you_mean("saldo", KNOWN), "");
    }

    #[test]
    fn errors_are_counted() {
        let errors = |from: &str, to: &str| errors(from.as_bytes(), to.as_bytes(), 9);
        assert_eq!(errors("", "abc"), Some(3));
        assert_eq!(errors("kitten", "sitting"), Some(3));
        assert_eq!(errors("abcd", "abdc"), Some(1));
        assert_eq!(errors("abcdefghij", ""), None);
    }
}
