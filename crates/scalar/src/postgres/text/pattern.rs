//! LIKE, SIMILAR TO and the regular expression functions.

use super::{
    bytea::latin1,
    character::lowercase,
    like::checked_like,
    regex::{Flags, Matches, Regex},
};
use crate::{
    Datum, SqlError,
    budget::Budget,
    error::Result,
    functions::text::{check_length, length, text},
    postgres::{
        MeteredEntry, SetEntry,
        array::{self, Builder},
    },
};
use std::{ops::Range, rc::Rc};

pub(super) const METERED: &[MeteredEntry] = &[
    ("~~", "text, text, text? -> bool", |args, budget| {
        like(args[0].as_str(), args[1].as_str(), escape(args)?, budget)
    }),
    ("~~", "bytea, bytea -> bool", |args, budget| {
        like(&latin1(&args[0]), &latin1(&args[1]), Some('\\'), budget)
    }),
    ("~~*", "text, text, text? -> bool", |args, budget| {
        let pattern = lowercase(&with_backslashes(args[1].as_str(), escape(args)?));
        like(&lowercase(args[0].as_str()), &pattern, Some('\\'), budget)
    }),
    ("_similar", "text, text, text? -> bool", |args, budget| {
        Ok(similar(args, budget)?.is_match(args[0].as_str(), budget)?.into())
    }),
    ("~ regexp_like", "text, text, text? -> bool", |args, budget| {
        Ok(regex(args, 2, budget)?.is_match(args[0].as_str(), budget)?.into())
    }),
    ("~*", "text, text -> bool", |args, budget| {
        Ok(Regex::cached(args[1].as_str(), Flags::parse("i")?, budget)?
            .is_match(args[0].as_str(), budget)?
            .into())
    }),
    ("substring", "text, text, text? -> text", matching_substring),
    ("regexp_match", "text, text, text? -> text[]", |args, budget| {
        next_groups(&mut regex(args, 2, budget)?.matches(args[0].as_str(), 0), budget)
    }),
    ("regexp_replace", "text, text, text, text? -> text", |args, budget| {
        replace(args, &[], args.get(3), budget)
    }),
    ("regexp_replace", "text, text, text, int4, int4?, text? -> text", |args, budget| {
        replace(args, &args[3..], args.get(5), budget)
    }),
    ("regexp_split_to_array", "text, text, text? -> text[]", split),
    ("regexp_count", "text, text, int4?, text? -> int4", |args, budget| {
        let mut matches = regex(args, 3, budget)?.matches(args[0].as_str(), start(args.get(2))?);
        let mut count = 0;
        while matches.next(budget)?.is_some() {
            count += 1;
        }

        Ok(Datum::Integer(count))
    }),
    ("regexp_substr", "text, text, int4?, int4?, text?, int4? -> text", |args, budget| {
        Ok(locate(args, 4, budget)?.map(|range| &args[0].as_str()[range]).into())
    }),
    ("regexp_instr", "text, text, int4?, int4?, int4?, text?, int4? -> int4", |args, budget| {
        let side @ 0..=1 = at_least(0, args.get(4), "endoption")? else {
            return Err(SqlError::coded("22023", "endoption must be 0 or 1"));
        };
        let offset = locate(args, 5, budget)?.map(|range| if side == 0 { range.start } else { range.end });
        Ok(offset.map_or(0, |offset| length(&args[0].as_str()[..offset]) + 1).into())
    }),
];

pub(super) const SETS: &[SetEntry] = &[
    ("regexp_split_to_table", "text, text, text? -> text", |args, call| {
        array::rows(split(args, call.budget)?, call.budget)
    }),
    ("regexp_matches", "text, text, text? -> text[]", |args, call| {
        let flags = Flags::parse(args.get(2).map_or("", Datum::as_str))?;
        let mut all = Builder::default();
        let mut matches = Regex::cached(args[1].as_str(), flags, call.budget)?.matches(args[0].as_str(), 0);
        while let groups @ Datum::Array(_) = next_groups(&mut matches, call.budget)? {
            all.push(groups)?;
            if !flags.is_global {
                break;
            }
        }

        array::rows(all.finish(), call.budget)
    }),
];

/// Implements `substring` with a regular expression, or with a SIMILAR TO pattern and an escape character.
pub(crate) fn matching_substring(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Datum> {
    let regex = if arguments.len() == 3 { similar(arguments, budget)? } else { regex(arguments, 2, budget)? };
    let groups = next_groups(&mut regex.matches(arguments[0].as_str(), 0), budget)?;
    Ok(groups.elements().first().cloned().into())
}

/// Implements VoltDB's `REGEXP_POSITION`, whose pattern has Perl's syntax. Perl would choose a match of
/// another length, but at the same position.
pub(crate) fn perl_position(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Datum> {
    let whole = arguments[0].as_str();
    let flags = Flags::parse(arguments.get(2).map_or("", Datum::as_str))?.with_perl_syntax();
    let found = Regex::cached(arguments[1].as_str(), flags, budget)?.matches(whole, 0).next(budget)?;
    Ok(found.map_or(0, |found| length(&whole[..found.start]) + 1).into())
}

/// Returns the escape character, which is the third argument or a backslash.
fn escape(arguments: &[Datum]) -> Result<Option<char>> {
    let mut characters = arguments.get(2).map_or("\\", Datum::as_str).chars();
    match (characters.next(), characters.next()) {
        (escape, None) => Ok(escape),
        _ => Err(SqlError::coded("22025", "the escape string must be empty or one character")),
    }
}

/// Rewrites a pattern so that its escape character is the backslash.
fn with_backslashes(pattern: &str, escape: Option<char>) -> String {
    let mut rewritten = String::with_capacity(pattern.len());
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => rewritten.extend(['\\'].into_iter().chain(characters.next())),
            '\\' => rewritten += "\\\\",
            _ => rewritten.push(character),
        }
    }

    rewritten
}

fn like(text: &str, pattern: &str, escape: Option<char>, budget: &mut Budget<'_>) -> Result<Datum> {
    if pattern.chars().rev().take_while(|last| Some(*last) == escape).count() % 2 == 0 {
        return checked_like(text, pattern, escape, budget);
    }

    // An incomplete escape sequence is an error only if matching reaches it.
    let mut prefix = with_backslashes(pattern, escape);
    prefix.pop();
    match checked_like(text, &(prefix + "_%"), Some('\\'), budget)? {
        Datum::Boolean(true) => {
            Err(SqlError::coded("22025", "a LIKE pattern cannot end with its escape character"))
        }
        mismatch => Ok(mismatch),
    }
}

/// Compiles a SIMILAR TO pattern. The part between two escaped double quotes becomes a capture group.
fn similar(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Rc<Regex>> {
    let pattern = with_backslashes(arguments[1].as_str(), escape(arguments)?);
    let mut regex = "^(?:".to_string();
    let mut characters = pattern.chars().peekable();
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    let mut brackets = 0;
    let too_many =
        || SqlError::coded("2200C", "a SIMILAR pattern can have at most two escaped double quotes");

    while let Some(character) = characters.next() {
        match (character, brackets) {
            ('\\', 0) if characters.next_if_eq(&'"').is_some() => {
                regex += separators.next().ok_or_else(too_many)?
            }
            ('\\', _) => regex.extend(characters.next().into_iter().flat_map(|escaped| ['\\', escaped])),
            ('%', 0) => regex += ".*",
            ('_', 0) => regex += ".",
            ('(', 0) => regex += "(?:",
            ('.' | '^' | '$', 0) => regex.extend(['\\', character]),
            ('[', 0) => {
                brackets = 1;
                regex.push('[');
                regex.extend(['^', ']'].iter().filter_map(|leading| characters.next_if_eq(leading)));
            }
            _ => {
                brackets += i32::from(character == '[') - i32::from(character == ']' && brackets > 0);
                regex.push(character);
            }
        }
    }

    Regex::cached(&(regex + ")$"), Flags::default(), budget)
}

/// Compiles the second argument with the flags at index `flags`, which must not include `g`.
fn regex(arguments: &[Datum], flags: usize, budget: &mut Budget<'_>) -> Result<Rc<Regex>> {
    let flags = Flags::parse(arguments.get(flags).map_or("", Datum::as_str))?;
    if flags.is_global {
        return Err(SqlError::coded("22023", "only regexp_matches and regexp_replace accept the flag g"));
    }
    Regex::cached(arguments[1].as_str(), flags, budget)
}

/// Validates an optional argument, which defaults to its minimum.
fn at_least(min: i64, argument: Option<&Datum>, name: &str) -> Result<usize> {
    match argument.map_or(min, Datum::integer) {
        value if value >= min => Ok(value as usize),
        value => Err(SqlError::coded("22023", format!("{name} must be at least {min}, found {value}"))),
    }
}

/// Returns the number of characters before an optional start position.
fn start(argument: Option<&Datum>) -> Result<usize> {
    Ok(at_least(1, argument, "the start position")? - 1)
}

/// Returns the groups of the next match as an array, or NULL. Without groups, the whole match is returned.
fn next_groups(matches: &mut Matches<'_>, budget: &mut Budget<'_>) -> Result<Datum> {
    let Some(found) = matches.next(budget)? else { return Ok(Datum::Null) };
    let groups = matches.groups(found, budget)?;
    let groups = if groups.len() > 1 { &groups[1..] } else { &groups[..] };
    array::collect(
        groups.iter().cloned().map(|group| Ok(group.map(|range| &matches.text[range]).into())),
        budget,
    )
}

/// Finds the substring for `regexp_substr` or `regexp_instr`. The group number follows the flags.
fn locate(arguments: &[Datum], flags: usize, budget: &mut Budget<'_>) -> Result<Option<Range<usize>>> {
    let mut matches =
        regex(arguments, flags, budget)?.matches(arguments[0].as_str(), start(arguments.get(2))?);
    let mut remaining = at_least(1, arguments.get(3), "the match number")?;
    let group = at_least(0, arguments.get(flags + 1), "the group number")?;

    while let Some(found) = matches.next(budget)? {
        remaining -= 1;
        if remaining == 0 {
            let groups = matches.groups(found, budget)?;
            let index = if group == 1 && groups.len() == 1 { 0 } else { group };
            return Ok(groups.get(index).cloned().flatten());
        }
    }

    Ok(None)
}

/// Implements `regexp_replace`. `selection` has the optional start position and match number.
fn replace(
    arguments: &[Datum],
    selection: &[Datum],
    flags: Option<&Datum>,
    budget: &mut Budget<'_>,
) -> Result<Datum> {
    let whole = arguments[0].as_str();
    let pattern = arguments[1].as_str();
    let template = arguments[2].as_str();
    let flags = Flags::parse(flags.map_or("", Datum::as_str))?;

    // Match number 0 selects all matches.
    let default = Datum::Integer(if flags.is_global { 0 } else { 1 });
    let wanted = at_least(0, selection.get(1).or(Some(&default)), "the match number")?;
    let mut matches = Regex::cached(pattern, flags, budget)?.matches(whole, start(selection.first())?);
    let mut replaced = String::new();
    let mut end = 0;

    for number in (1..).take_while(|number| wanted == 0 || *number <= wanted) {
        let Some(found) = matches.next(budget)? else { break };
        if number < wanted {
            continue;
        }

        budget.spend(template.len())?;
        replaced += &whole[end..found.start];
        end = found.end;

        let groups = if template.contains('\\') { matches.groups(found, budget)? } else { Vec::new() };
        let mut characters = template.chars().peekable();
        while let Some(character) = characters.next() {
            match characters.next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
                None | Some('\\') => replaced.push(character),
                Some(group) => {
                    let range = groups.get(group.to_digit(10).unwrap_or(0) as usize).cloned().flatten();
                    replaced += &whole[range.unwrap_or_default()];
                }
            }
            check_length(replaced.len())?;
        }
    }

    text(&(replaced + &whole[end..]))
}

fn split(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Datum> {
    let whole = arguments[0].as_str();
    let mut parts = Builder::default();
    let mut end = 0;
    let mut matches = regex(arguments, 2, budget)?.matches(whole, 0);

    while let Some(found) = matches.next(budget)? {
        // An empty match does not count at either end of the string or directly after another match.
        if found.start < whole.len() && found.end > end {
            parts.push(whole[end..found.start].into())?;
            end = found.end;
        }
    }

    parts.push(whole[end..].into())?;
    Ok(parts.finish())
}
