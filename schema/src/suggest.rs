//! Suggests corrections for unknown names. This runs only on error paths, never for a valid call.

/// The maximum length of a name to compare. This bounds the CPU time that a malicious client can consume.
const NAME_BYTES_MAX: usize = 64;

/// Returns the known name closest to `name`, if it is within a small edit distance. Ignores case, `_` and
/// `-`. Ties go to the first candidate.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = folded(name)?;
    // A larger distance usually means a different name: CARDS.select is not a typo for CARDS.delete.
    let distance_max = if wanted.len() < 3 { 0 } else { 1 + wanted.len() / 8 };
    let close = known.into_iter().filter_map(|candidate| {
        let folded =
            folded(candidate).filter(|folded| folded.len().abs_diff(wanted.len()) <= distance_max)?;
        let distance = strsim::osa_distance(&wanted, &folded);
        (distance <= distance_max).then_some((distance, candidate))
    });

    close.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
}

/// Returns the suffix `; did you mean X?` for an error message, or an empty string if no name is close.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(name, known).map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"))
}

/// Normalizes a name for comparison. Returns `None` if it is too long.
fn folded(name: &str) -> Option<String> {
    (name.len() <= NAME_BYTES_MAX).then(|| name.replace(['_', '-'], "").to_ascii_lowercase())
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
}
