//! Regular expression matching under a CPU budget.
//!
//! The worst-case cost of a search is the string length times the pattern size, and `regex-automata` cannot
//! be interrupted. Searches with a small worst case use that library's optimized engines. All others run on a
//! Pike VM in this module, which charges the budget as it goes.

use crate::{ErrorKind, SqlError, budget::Budget, error::Result};
use regex_automata::{
    Input, meta,
    nfa::thompson::{self, NFA, State},
    util::{primitives::StateID, syntax},
};
use regex_syntax::hir::{Hir, HirKind};
use std::{cell::RefCell, collections::VecDeque, ops::Range, rc::Rc};

/// Compilation cannot be interrupted, so its input and its output are limited.
const PATTERN_BYTES_MAX: usize = 32 << 10;
const COMPILE_STEPS_MAX: usize = 8 << 20;
const COMPILED_BYTES_MAX: usize = 1 << 20;
const COMPILE_STACK_BYTES: usize = 8 << 20;

/// Maximum worst-case cost of a search that runs without interruption.
const UNINTERRUPTED_STEPS_MAX: usize = 1 << 17;

/// Limit on states times capture groups, because the library's engines allocate a table of that size.
const CAPTURE_TABLE_MAX: usize = 1 << 16;

/// Size of the per-thread cache that avoids recompiling a pattern for each row.
const CACHED_MAX: usize = 8;

/// Number of capture offsets: a start and an end for the whole match and for groups 1 to 9.
const SLOTS: usize = 20;
const UNSET: u32 = u32::MAX;

/// The byte offsets of a match and its groups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Captures([u32; SLOTS]);

impl Captures {
    pub(super) fn whole(&self) -> Range<usize> {
        self.0[0] as usize..self.0[1] as usize
    }

    pub(super) fn group<'t>(&self, number: usize, text: &'t str) -> Option<&'t str> {
        text.get(self.0[2 * number] as usize..self.0[2 * number + 1] as usize)
    }
}

pub(super) struct Regex {
    pattern: String,
    ignores_case: bool,
    nfa: NFA,
    optimized: Option<meta::Regex>,
    /// The approximate number of states that can be active at once.
    width: usize,
    threads: RefCell<Threads>,
}

impl Regex {
    /// Returns the compiled pattern, from this thread's cache if possible.
    pub(super) fn cached(pattern: &str, ignores_case: bool, budget: &mut Budget<'_>) -> Result<Rc<Regex>> {
        thread_local!(static CACHE: RefCell<VecDeque<Rc<Regex>>> = const { RefCell::new(VecDeque::new()) });
        let is_same = |regex: &&Rc<Regex>| regex.ignores_case == ignores_case && regex.pattern == pattern;
        if let Some(regex) = CACHE.with_borrow(|cache| cache.iter().find(is_same).cloned()) {
            return Ok(regex);
        }
        budget.spend(compile_steps(pattern, ignores_case)?)?;
        let regex = stacker::grow(COMPILE_STACK_BYTES, || Regex::compile(pattern, ignores_case));
        let regex = Rc::new(regex.map_err(|error| {
            let reason = error.lines().last().unwrap_or("");
            SqlError::value(format!("invalid regular expression '{pattern:.40}': {reason}"))
        })?);
        CACHE.with_borrow_mut(|cache| {
            cache.truncate(CACHED_MAX - 1);
            cache.push_front(regex.clone());
        });
        budget.spend(4 * regex.nfa.memory_usage()).map(|()| regex)
    }

    fn compile(pattern: &str, ignores_case: bool) -> std::result::Result<Regex, String> {
        let hir = syntax::parse_with(pattern, &syntax::Config::new().case_insensitive(ignores_case))
            .map_err(|error| error.to_string())?;
        let nfa = thompson::Compiler::new()
            .configure(NFA::config().nfa_size_limit(Some(COMPILED_BYTES_MAX)))
            .build_from_hir(&hir)
            .map_err(|error| error.to_string())?;
        let config = meta::Regex::config().nfa_size_limit(Some(COMPILED_BYTES_MAX));
        let optimized = (nfa.states().len() * nfa.group_info().all_group_len() <= CAPTURE_TABLE_MAX)
            .then(|| meta::Builder::new().configure(config).build_from_hir(&hir).ok())
            .flatten();
        let threads = RefCell::new(Threads { visited: vec![0; nfa.states().len()], ..Threads::default() });
        Ok(Regex { pattern: pattern.to_string(), ignores_case, nfa, optimized, width: width(&hir), threads })
    }

    pub(super) fn has_groups(&self) -> bool {
        self.nfa.group_info().all_group_len() > 1
    }

    /// Returns the optimized engine if the worst-case cost for `text` is small, and charges that cost up
    /// front.
    fn optimized(&self, text: &str, budget: &mut Budget<'_>) -> Result<Option<&meta::Regex>> {
        match self.width.saturating_mul(text.len() + 1) {
            steps @ ..=UNINTERRUPTED_STEPS_MAX => budget.spend(steps).map(|()| self.optimized.as_ref()),
            _ => Ok(None),
        }
    }

    pub(super) fn is_match(&self, text: &str, budget: &mut Budget<'_>) -> Result<bool> {
        match self.optimized(text, budget)? {
            Some(regex) => Ok(regex.is_match(text)),
            None => Ok(self.simulate(text, 0, budget)?.is_some()),
        }
    }

    /// Returns the leftmost match.
    pub(super) fn first(&self, text: &str, budget: &mut Budget<'_>) -> Result<Option<Captures>> {
        let Some(regex) = self.optimized(text, budget)? else { return self.simulate(text, 0, budget) };
        let mut slots = [None; SLOTS];
        let count = self.nfa.group_info().slot_len().min(SLOTS);
        let found = regex.search_slots(&Input::new(text), &mut slots[..count]);
        Ok(found.map(|_| Captures(slots.map(|slot| slot.map_or(UNSET, |offset| offset.get() as u32)))))
    }

    /// Returns the next match, given that the previous match ended at `end`. An empty match at that offset is
    /// skipped.
    pub(super) fn next(&self, text: &str, end: usize, budget: &mut Budget<'_>) -> Result<Option<Captures>> {
        match self.simulate(text, end, budget)? {
            Some(found) if found.whole().end == end => self.simulate(text, end + 1, budget),
            found => Ok(found),
        }
    }

    fn simulate(&self, text: &str, start: usize, budget: &mut Budget<'_>) -> Result<Option<Captures>> {
        let (threads, bytes) = (&mut *self.threads.borrow_mut(), text.as_bytes());
        let (mut current, mut found) = (Vec::new(), None);
        threads.advance(&mut current);
        for at in start..=bytes.len() {
            let mut states = 1;
            if found.is_none() && text.is_char_boundary(at) {
                states +=
                    threads.add(&self.nfa, (self.nfa.start_anchored(), Captures([UNSET; SLOTS])), bytes, at);
            }
            threads.advance(&mut current);
            if current.is_empty() && (found.is_some() || self.nfa.is_always_start_anchored()) {
                break;
            }
            for &(state, captures) in &current {
                let next = match self.nfa.state(state) {
                    State::ByteRange { trans } => trans.matches(bytes, at).then_some(trans.next),
                    State::Sparse(transitions) => transitions.matches(bytes, at),
                    State::Dense(transitions) => transitions.matches(bytes, at),
                    // A match takes precedence over all threads of lower priority.
                    State::Match { .. } => {
                        found = Some(captures);
                        break;
                    }
                    _ => None,
                };
                states += next.map_or(0, |next| threads.add(&self.nfa, (next, captures), bytes, at + 1));
            }
            budget.spend(2 * states)?;
        }
        Ok(found)
    }
}

/// A possible match in progress.
type Thread = (StateID, Captures);

/// The threads for the next byte, in order of priority.
#[derive(Default)]
struct Threads {
    ready: Vec<Thread>,
    pending: Vec<Thread>,
    /// For each state, the last generation that reached it.
    visited: Vec<u64>,
    generation: u64,
}

impl Threads {
    /// Moves the threads into `current`, and starts an empty generation.
    fn advance(&mut self, current: &mut Vec<Thread>) {
        current.clear();
        std::mem::swap(current, &mut self.ready);
        self.generation += 1;
    }

    /// Follows all transitions that consume no input, and returns their number.
    fn add(&mut self, nfa: &NFA, thread: Thread, text: &[u8], at: usize) -> usize {
        let mut count = 0;
        self.pending.push(thread);
        while let Some((state, mut captures)) = self.pending.pop() {
            count += 1;
            if std::mem::replace(&mut self.visited[state.as_usize()], self.generation) == self.generation {
                continue;
            }
            match nfa.state(state) {
                State::Look { look, next } => {
                    self.pending
                        .extend(nfa.look_matcher().matches(*look, text, at).then_some((*next, captures)));
                }
                State::Union { alternates } => {
                    self.pending.extend(alternates.iter().rev().map(|next| (*next, captures)));
                }
                State::BinaryUnion { alt1, alt2 } => {
                    self.pending.extend([(*alt2, captures), (*alt1, captures)])
                }
                State::Capture { next, slot, .. } => {
                    if let Some(offset) = captures.0.get_mut(slot.as_usize()) {
                        *offset = at as u32;
                    }
                    self.pending.push((*next, captures));
                }
                _ => self.ready.push((state, captures)),
            }
        }
        count
    }
}

/// Estimates the cost of compiling a pattern. A class such as `\w` expands to hundreds of ranges, and case
/// folding visits every character of a class.
fn compile_steps(pattern: &str, ignores_case: bool) -> Result<usize> {
    let escapes = |letters: &[u8]| {
        pattern.as_bytes().windows(2).filter(|pair| pair[0] == b'\\' && letters.contains(&pair[1])).count()
    };
    let has_flag = |group: &str| group.split([':', ')']).next().is_some_and(|flags| flags.contains('i'));
    let may_ignore_case = ignores_case || pattern.split('?').skip(1).any(has_flag);
    let named = escapes(b"wWDSpPxuU");
    let may_be_wide = named > 0 || !pattern.is_ascii() || pattern.trim_start_matches('^').contains('^');
    let classes: usize = ["[", "&&", "--", "~~"].iter().map(|sign| pattern.matches(sign).count()).sum();
    let folded = if may_ignore_case && may_be_wide { classes + escapes(b"pP") } else { 0 };
    let steps = (16 << 10) + 128 * pattern.len() + (4 << 10) * named + (128 << 10) * folded;
    if pattern.len() > PATTERN_BYTES_MAX || steps > COMPILE_STEPS_MAX {
        let message = format!(
            "the regular expression '{pattern:.40}' is too complex: use at most {PATTERN_BYTES_MAX} bytes, \
             and fewer Unicode classes"
        );
        return Err(SqlError::new(ErrorKind::Limit, message));
    }
    Ok(steps)
}

fn width(hir: &Hir) -> usize {
    let parts = hir.kind().subs().iter().map(width).fold(1, usize::saturating_add);
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repeat) => parts.saturating_mul(repeat.max.unwrap_or(repeat.min).max(1) as usize),
        _ => parts,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

    #[test]
    fn pike_vm_agrees_with_regex_automata() {
        let parts =
            ["a", "b", "é", ".", "*", "+", "?", "|", "^", "$", "\\b", "(a|ab)", "(b*)", "[^a]", "{2}"];
        let (mut random, mut matches) = (SmallRng::seed_from_u64(3), 0);
        let mut text_of = |parts: &[&str]| -> String {
            (0..random.random_range(0..7)).map(|_| *parts.choose(&mut random).unwrap()).collect()
        };
        let watch = &mut |_| Ok(());
        let budget = &mut Budget::new(0, watch);
        for _ in 0..2_000 {
            let Ok(regex) = Regex::compile(&text_of(&parts), false) else { continue };
            let text = text_of(&["a", "b", "é", " "]);
            let mut found = regex.simulate(&text, 0, budget).unwrap();
            assert_eq!(found, regex.first(&text, budget).unwrap(), "{} in {text}", regex.pattern);
            for expected in regex.optimized.as_ref().unwrap().find_iter(&text) {
                assert_eq!(
                    found.map(|found| found.whole()),
                    Some(expected.range()),
                    "{} in {text}",
                    regex.pattern
                );
                found = regex.next(&text, expected.end(), budget).unwrap();
                matches += 1;
            }
            assert_eq!(found, None);
        }
        assert!(matches > 500);
    }
}
