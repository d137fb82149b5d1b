//! Texts against patterns: LIKE, and regular expressions, whose time is linear in the text.

use super::{
    Entry,
    text::{check_length, text},
};
use crate::{Datum, ErrorKind, SqlError, error::Result};
use regex::{Regex, RegexBuilder};
use std::{cell::RefCell, collections::VecDeque, rc::Rc};

pub(super) const ENTRIES: &[Entry] = &[
    ("_like", "text, text, text -> boolean", |a| like_of(a[0].as_str(), a[1].as_str(), &a[2])),
    ("_ilike", "text, text, text -> boolean", |a| {
        like_of(&a[0].as_str().to_lowercase(), &a[1].as_str().to_lowercase(), &a[2])
    }),
    ("regexp_like", "text, text, text? -> boolean", |a| {
        Ok(regex(&a[1], a.get(2))?.is_match(a[0].as_str()).into())
    }),
    ("regexp_position", "text, text, text? -> bigint", |a| {
        let found = regex(&a[1], a.get(2))?.find(a[0].as_str());
        Ok(found.map_or(0, |found| a[0].as_str()[..found.start()].chars().count() as i64 + 1).into())
    }),
    ("regexp_replace", "text, text, text, text? -> text", replace),
    // PostgreSQL's: what the first parentheses match, or else all that matches.
    ("substring", "text, text -> text", |a| {
        let found = regex(&a[1], None)?.captures(a[0].as_str());
        Ok(found.and_then(|found| Some(found.get(usize::from(found.len() > 1))?.as_str())).into())
    }),
];

/// LIKE takes at most the product of the two lengths in steps, and is refused beyond this one.
const LIKE_STEPS_MAX: usize = 1 << 26;

/// The bytes of a compiled regular expression.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// So many compiled regular expressions are kept by a thread, for a statement asks for the same at each row.
const REGEXES_KEPT: usize = 8;

fn like_of(text: &str, pattern: &str, escape: &Datum) -> Result<Datum> {
    if text.len().saturating_mul(pattern.len()) > LIKE_STEPS_MAX {
        return Err(SqlError::new(
            ErrorKind::Limit,
            "the text and the pattern of LIKE are too long together",
        ));
    }
    Ok(like(text, pattern, escape.as_str().chars().next()).into())
}

/// Whether the whole text matches: `%` is any run of characters, `_` any one of them.
fn like(text: &str, pattern: &str, escape: Option<char>) -> bool {
    let (mut text, mut pattern) = (text.chars(), pattern.chars());
    // Where to go on when what follows the last % turns out not to match.
    let mut retry = None;
    loop {
        let is_match = match pattern.next() {
            Some(letter) if Some(letter) == escape => text.next() == pattern.next().or(escape),
            Some('%') => {
                retry = Some((text.clone(), pattern.clone()));
                true
            }
            Some('_') => text.next().is_some(),
            Some(letter) => text.next() == Some(letter),
            None if text.as_str().is_empty() => return true,
            None => false,
        };
        if !is_match {
            let Some((from, rest)) = &mut retry else { return false };
            if from.next().is_none() {
                return false;
            }
            (text, pattern) = (from.clone(), rest.clone());
        }
    }
}

/// The flag `i` ignores case.
fn regex(pattern: &Datum, flags: Option<&Datum>) -> Result<Rc<Regex>> {
    thread_local!(static KEPT: RefCell<VecDeque<(bool, Rc<Regex>)>> = const { RefCell::new(VecDeque::new()) });
    let (pattern, ignores_case) = (pattern.as_str(), flags.is_some_and(|flags| flags.as_str().contains('i')));
    KEPT.with_borrow_mut(|kept| {
        if let Some((_, regex)) =
            kept.iter().find(|(case, regex)| *case == ignores_case && regex.as_str() == pattern)
        {
            return Ok(regex.clone());
        }
        let regex =
            RegexBuilder::new(pattern).case_insensitive(ignores_case).size_limit(REGEX_BYTES_MAX).build();
        let regex = Rc::new(regex.map_err(|error| {
            let error = error.to_string();
            SqlError::value(format!(
                "'{pattern:.40}' is no regular expression: {}",
                error.lines().last().unwrap_or("")
            ))
        })?);
        kept.truncate(REGEXES_KEPT - 1);
        kept.push_front((ignores_case, regex.clone()));
        Ok(regex)
    })
}

/// Replaces the first match, or all with the flag `g`. `\1` stands for what the first parentheses match.
fn replace(arguments: &[Datum]) -> Result<Datum> {
    let (whole, regex) = (arguments[0].as_str(), regex(&arguments[1], arguments.get(3))?);
    let is_global = arguments.get(3).is_some_and(|flags| flags.as_str().contains('g'));
    let (mut replaced, mut end) = (String::new(), 0);
    for found in regex.captures_iter(whole).take(if is_global { usize::MAX } else { 1 }) {
        replaced += &whole[end..found.get_match().start()];
        end = found.get_match().end();
        let mut letters = arguments[2].as_str().chars();
        while let Some(letter) = letters.next() {
            match (letter == '\\').then(|| letters.next()).flatten() {
                Some(digit @ '1'..='9') => {
                    replaced += found.get(digit as usize - '0' as usize).map_or("", |group| group.as_str());
                }
                escaped => replaced.push(escaped.unwrap_or(letter)),
            }
            check_length(replaced.len())?;
        }
    }
    text(&(replaced + &whole[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};

    /// The definition, at exponential cost.
    fn naive(text: &[char], pattern: &[char]) -> bool {
        match (pattern.first(), text.first()) {
            (None, _) => text.is_empty(),
            (Some('%'), _) => (0..=text.len()).any(|n| naive(&text[n..], &pattern[1..])),
            (Some('_'), Some(_)) => naive(&text[1..], &pattern[1..]),
            (Some(p), Some(t)) if p == t => naive(&text[1..], &pattern[1..]),
            _ => false,
        }
    }

    #[test]
    fn like_is_as_defined() {
        let mut rng = SmallRng::seed_from_u64(5);
        let mut matched = 0;
        for _ in 0..20_000 {
            let mut random = |letters: &[char], max| -> Vec<char> {
                (0..rng.random_range(0..max)).map(|_| letters[rng.random_range(0..letters.len())]).collect()
            };
            let text = random(&['a', 'b', 'é'], 8);
            let pattern = random(&['a', 'b', 'é', '%', '_'], 6);
            let expected = naive(&text, &pattern);
            matched += u32::from(expected);
            let (text, pattern): (String, String) = (text.iter().collect(), pattern.iter().collect());
            assert_eq!(like(&text, &pattern, None), expected, "{text} LIKE {pattern}");
        }
        assert!(matched > 1_000);
    }

    #[test]
    fn an_escape_makes_the_next_character_plain() {
        assert!(like("100%", "100!%", Some('!')));
        assert!(!like("1000", "100!%", Some('!')));
        assert!(like("a!", "a!!", Some('!')));
    }
}
