//! The matcher for LIKE patterns.

use crate::{Datum, ErrorKind, SqlError, budget::Budget, error::Result};

/// Limit on the worst-case cost of LIKE, which is the string length times the pattern length.
const LIKE_STEPS_MAX: usize = 1 << 26;

pub(super) fn checked_like(
    text: &str,
    pattern: &str,
    escape: Option<char>,
    budget: &mut Budget<'_>,
) -> Result<Datum> {
    if text.len().saturating_mul(pattern.len()) > LIKE_STEPS_MAX {
        return Err(SqlError::new(
            ErrorKind::Limit,
            "the string and pattern are too long for LIKE; shorten either one",
        ));
    }
    Ok(like(text, pattern, escape, budget)?.into())
}

/// Returns whether the whole string matches. `%` matches any sequence of characters and `_` any single
/// character.
fn like(text: &str, pattern: &str, escape: Option<char>, budget: &mut Budget<'_>) -> Result<bool> {
    let mut text = text.chars();
    let mut pattern = pattern.chars();

    // The backtracking point: the positions in the string and the pattern after the last `%`.
    let mut retry = None;
    loop {
        budget.spend(1)?;
        let is_match = match pattern.next() {
            Some(character) if Some(character) == escape => text.next() == pattern.next().or(escape),
            Some('%') => {
                retry = Some((text.clone(), pattern.clone()));
                true
            }
            Some('_') => text.next().is_some(),
            Some(character) => text.next() == Some(character),
            None if text.as_str().is_empty() => return Ok(true),
            None => false,
        };

        if !is_match {
            let Some((from, rest)) = &mut retry else { return Ok(false) };
            if from.next().is_none() {
                return Ok(false);
            }

            text = from.clone();
            pattern = rest.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    fn like(text: &str, pattern: &str, escape: Option<char>) -> bool {
        super::like(text, pattern, escape, &mut Budget::new(0, &mut |_| Ok(()))).unwrap()
    }

    /// A reference implementation that takes exponential time.
    fn naive(text: &[char], pattern: &[char]) -> bool {
        match (pattern.first(), text.first()) {
            (None, _) => text.is_empty(),
            (Some('%'), _) => (0..=text.len()).any(|skipped| naive(&text[skipped..], &pattern[1..])),
            (Some('_'), Some(_)) => naive(&text[1..], &pattern[1..]),
            (Some(expected), Some(actual)) if expected == actual => naive(&text[1..], &pattern[1..]),
            _ => false,
        }
    }

    #[test]
    fn like_matches_reference_implementation() {
        let mut rng = SmallRng::seed_from_u64(5);
        let mut matched = 0;
        for _ in 0..20_000 {
            let mut random = |characters: &[char], max| -> Vec<char> {
                (0..rng.random_range(0..max))
                    .map(|_| characters[rng.random_range(0..characters.len())])
                    .collect()
            };

            let text = random(&['a', 'b', 'é'], 8);
            let pattern = random(&['a', 'b', 'é', '%', '_'], 6);
            let expected = naive(&text, &pattern);
            matched += u32::from(expected);

            let text: String = text.iter().collect();
            let pattern: String = pattern.iter().collect();
            assert_eq!(like(&text, &pattern, None), expected, "{text} LIKE {pattern}");
        }

        assert!(matched > 1_000);
    }

    #[test]
    fn like_escape_makes_next_character_literal() {
        assert!(like("100%", "100!%", Some('!')));
        assert!(!like("1000", "100!%", Some('!')));
        assert!(like("a!", "a!!", Some('!')));
    }
}
