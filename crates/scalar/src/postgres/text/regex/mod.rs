//! PostgreSQL's regular expressions, except for back references.
//!
//! The `regex` crate returns the match that a backtracking engine would find first. PostgreSQL instead
//! returns the longest match, or the shortest if the pattern starts with a non-greedy quantifier, and then
//! divides it among the groups by the same rule. Here, each subpattern is a contiguous slice of one Thompson
//! automaton, so the same simulation finds both the match and its divisions. Every step is charged to the
//! budget.

mod compile;
mod set;

use super::character::is_word;
use crate::{SqlError, budget::Budget, error::Result};
use set::Set;
use std::{cell::RefCell, collections::VecDeque, ops::Range, rc::Rc};

/// Size of the per-thread cache that avoids recompiling a pattern for each row.
const CACHED_MAX: usize = 16;

/// The options of a regular expression.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Flags {
    pub(super) is_global: bool,
    ignores_case: bool,
    /// Whether `.` excludes the newline. Except in Perl's syntax, so do negated bracket expressions.
    stops_at_newline: bool,
    anchors_at_newline: bool,
    is_expanded: bool,
    is_literal: bool,
    is_perl: bool,
}

impl Flags {
    pub(super) fn parse(letters: &str) -> Result<Flags> {
        letters.chars().try_fold(Flags::default(), Flags::with)
    }

    /// Selects Perl's meaning for the constructs that PostgreSQL lacks or reads differently.
    pub(super) fn with_perl_syntax(self) -> Flags {
        Flags { is_perl: true, stops_at_newline: true, ..self }
    }

    fn with(mut self, letter: char) -> Result<Flags> {
        match letter {
            'g' => self.is_global = true,
            'c' | 'i' => self.ignores_case = letter == 'i',
            't' | 'x' => self.is_expanded = letter == 'x',
            'q' => self.is_literal = true,
            'm' | 'n' | 'p' | 's' | 'w' => {
                self.stops_at_newline = "mnp".contains(letter);
                self.anchors_at_newline = "mnw".contains(letter);
            }
            'b' | 'e' => {
                return Err(SqlError::unsupported(format_args!("the regular expression flag {letter}")));
            }
            _ => return Err(SqlError::coded("22023", format!("invalid regular expression flag '{letter}'"))),
        }

        Ok(self)
    }
}

/// A state of the automaton. Offsets are relative, and the state after the last one accepts.
#[derive(Clone)]
enum State {
    Consume(Rc<Set>),
    /// Continues both at the next state and at an offset.
    Fork(isize),
    Jump(isize),
    /// A constraint, identified by the character that denotes it, such as `^` or the `y` of `\y`.
    Constraint(char),
    /// A lookahead or lookbehind constraint, whose pattern is the next `length` states.
    Look {
        length: usize,
        is_behind: bool,
        is_negated: bool,
    },
}

/// A subpattern, with the structure that is needed to locate its groups.
#[derive(Default)]
struct Node {
    /// The number of states.
    length: usize,
    is_greedy: Option<bool>,
    /// Whether there are both greedy and non-greedy parts.
    is_mixed: bool,
    /// `None` if there are no groups.
    shape: Option<Box<Shape>>,
}

enum Shape {
    Group(usize, Node),
    Sequence(Vec<Node>),
    /// Each branch but the last is enclosed in a fork and a jump.
    Branches(Vec<Node>),
    /// Optional copies that each start with a fork, or a loop around one copy.
    Repetition {
        body: Node,
        is_loop: bool,
    },
}

/// The byte ranges of a match and its groups.
type Groups = Vec<Option<Range<usize>>>;

/// A compiled pattern.
pub(super) struct Regex {
    states: Vec<State>,
    root: Node,
    groups: usize,
    /// Buffers for reuse. Nested constraints need one each.
    spare: RefCell<Vec<Threads>>,
}

/// The active states, each with the leftmost offset from which it was reached, in order of that offset.
#[derive(Default)]
struct Threads {
    current: Vec<(usize, usize)>,
    next: Vec<(usize, usize)>,
    pending: Vec<usize>,
    /// For each state, the last generation that reached it.
    visited: Vec<u64>,
    generation: u64,
}

impl Regex {
    /// Returns the compiled pattern, from this thread's cache if possible.
    pub(super) fn cached(pattern: &str, flags: Flags, budget: &mut Budget<'_>) -> Result<Rc<Regex>> {
        type Cached = (Flags, String, Rc<Regex>);

        thread_local!(static CACHE: RefCell<VecDeque<Cached>> = const { RefCell::new(VecDeque::new()) });
        let find = |cached: &Cached| (cached.0 == flags && cached.1 == pattern).then(|| cached.2.clone());
        if let Some(regex) = CACHE.with_borrow(|cache| cache.iter().find_map(find)) {
            return Ok(regex);
        }

        let regex = Rc::new(compile::compile(pattern, flags, budget)?);
        CACHE.with_borrow_mut(|cache| {
            cache.truncate(CACHED_MAX - 1);
            cache.push_front((flags, pattern.to_string(), regex.clone()));
        });
        Ok(regex)
    }

    pub(super) fn is_match(&self, text: &str, budget: &mut Budget<'_>) -> Result<bool> {
        Search { regex: self, text, budget }.any(&self.states, 0..text.len(), usize::MAX, |_| true)
    }

    /// Returns a cursor over the matches after the first `skipped` characters.
    pub(super) fn matches(self: Rc<Regex>, text: &str, skipped: usize) -> Matches<'_> {
        let offset = text.char_indices().map(|(offset, _)| offset).chain([text.len()]).nth(skipped);
        Matches { regex: self, text, offset }
    }
}

/// A cursor over the non-overlapping matches in a string.
pub(super) struct Matches<'t> {
    regex: Rc<Regex>,
    pub(super) text: &'t str,
    offset: Option<usize>,
}

impl Matches<'_> {
    pub(super) fn next(&mut self, budget: &mut Budget<'_>) -> Result<Option<Range<usize>>> {
        let Some(offset) = self.offset else { return Ok(None) };
        let regex = &*self.regex;
        let text = self.text;
        let mut found: Option<Range<usize>> = None;
        Search { regex, text, budget }.run(&regex.states, offset..text.len(), usize::MAX, &mut |range| {
            let start = range.start;
            found = Some(range);
            // A greedy search continues with the threads that began at the same offset.
            if regex.root.is_greedy == Some(false) { start } else { start + 1 }
        })?;

        self.offset = match &found {
            Some(Range { start, end }) if start == end => {
                text[*end..].chars().next().map(|next| end + next.len_utf8())
            }
            Some(range) => Some(range.end),
            None => None,
        };

        Ok(found)
    }

    /// Locates the groups of a match. Group 0 is the whole match.
    pub(super) fn groups(&self, found: Range<usize>, budget: &mut Budget<'_>) -> Result<Groups> {
        let regex = &*self.regex;
        let mut groups = vec![None; self.regex.groups + 1];
        budget.spend(groups.len())?;
        groups[0] = Some(found.clone());
        Search { regex, text: self.text, budget }.divide(&regex.root, &regex.states, found, &mut groups)?;
        Ok(groups)
    }
}

struct Search<'a, 'b> {
    regex: &'a Regex,
    text: &'a str,
    budget: &'a mut Budget<'b>,
}

impl Search<'_, '_> {
    /// Reports the leftmost match for each end offset in `range`, among those that start before `cutoff`.
    /// `accept` returns the new cutoff.
    fn run(
        &mut self,
        states: &[State],
        range: Range<usize>,
        mut cutoff: usize,
        accept: &mut dyn FnMut(Range<usize>) -> usize,
    ) -> Result<()> {
        let mut threads = self.regex.spare.borrow_mut().pop().unwrap_or_default();
        let mut offset = range.start;
        let Threads { current, next, pending, visited, generation } = &mut threads;
        visited.resize(visited.len().max(states.len() + 1), 0);
        current.clear();

        while offset < cutoff || !current.is_empty() {
            // Skip the offsets at which no match can start.
            match states.first() {
                _ if !current.is_empty() => {}
                Some(State::Constraint('A')) if offset > 0 => break,
                Some(State::Consume(set)) if cutoff == usize::MAX => {
                    let skipped = self.text[offset..range.end]
                        .find(|character| set.contains(character))
                        .unwrap_or(range.end - offset);
                    self.budget.spend(skipped)?;
                    offset += skipped;
                }
                _ => {}
            }

            let character = self.text[offset..range.end].chars().next();
            *generation += 1;
            current.push((0, offset));
            for (first, start) in current.drain(..) {
                pending.push(first);
                while let Some(index) = pending.pop() {
                    self.budget.spend(1)?;
                    if start >= cutoff || std::mem::replace(&mut visited[index], *generation) == *generation {
                        continue;
                    }

                    match states.get(index) {
                        None => cutoff = cutoff.min(accept(start..offset)),
                        Some(State::Consume(set)) => {
                            if let Some(character) = character
                                && set.contains(character)
                            {
                                next.push((index + 1, start));
                            }
                        }
                        Some(State::Fork(by)) => pending.extend([index + 1, index.wrapping_add_signed(*by)]),
                        Some(State::Jump(by)) => pending.push(index.wrapping_add_signed(*by)),
                        Some(State::Constraint(kind)) => {
                            if self.holds(*kind, offset) {
                                pending.push(index + 1);
                            }
                        }
                        Some(&State::Look { length, is_behind, is_negated }) => {
                            let is_found = self.look(&states[index + 1..][..length], offset, is_behind)?;
                            if is_found != is_negated {
                                pending.push(index + 1 + length);
                            }
                        }
                    }
                }
            }

            let Some(character) = character else { break };
            offset += character.len_utf8();
            std::mem::swap(current, next);
        }

        self.regex.spare.borrow_mut().push(threads);
        self.budget.spend(8)
    }

    /// Returns whether a match starts before `cutoff` and has an end offset that `is_end` accepts.
    fn any(
        &mut self,
        states: &[State],
        range: Range<usize>,
        cutoff: usize,
        is_end: impl Fn(usize) -> bool,
    ) -> Result<bool> {
        let mut is_found = false;
        self.run(states, range, cutoff, &mut |found| {
            is_found = is_end(found.end);
            if is_found { 0 } else { cutoff }
        })?;
        Ok(is_found)
    }

    fn matches_exactly(&mut self, states: &[State], range: Range<usize>) -> Result<bool> {
        self.any(states, range.clone(), range.start + 1, |end| end == range.end)
    }

    fn holds(&self, constraint: char, offset: usize) -> bool {
        let before = self.text[..offset].chars().next_back();
        let after = self.text[offset..].chars().next();
        let follows_word = before.is_some_and(is_word);
        let precedes_word = after.is_some_and(is_word);

        match constraint {
            'A' => before.is_none(),
            'Z' => after.is_none(),
            '^' => matches!(before, None | Some('\n')),
            '$' => matches!(after, None | Some('\n')),
            'm' => !follows_word && precedes_word,
            'M' => follows_word && !precedes_word,
            'y' => follows_word != precedes_word,
            _ => follows_word == precedes_word,
        }
    }

    fn look(&mut self, states: &[State], offset: usize, is_behind: bool) -> Result<bool> {
        if !is_behind {
            return self.any(states, offset..self.text.len(), offset + 1, |_| true);
        }

        self.budget.spend(states.len())?;
        let has_loop = states.iter().any(|state| matches!(state, State::Jump(..0)));
        let from =
            if has_loop { 0 } else { self.text.floor_char_boundary(offset.saturating_sub(4 * states.len())) };
        self.any(states, from..offset, usize::MAX, |end| end == offset)
    }

    /// Returns the offset, at least `min`, at which `head` prefers to end such that `tail` matches the rest.
    fn boundary(
        &mut self,
        head: &[State],
        tail: &[State],
        is_greedy: Option<bool>,
        range: Range<usize>,
        min: usize,
    ) -> Result<usize> {
        let mut ends = Vec::new();
        self.run(head, range.clone(), range.start + 1, &mut |found| {
            if found.end >= min {
                ends.push(found.end);
            }
            usize::MAX
        })?;
        if is_greedy == Some(false) {
            ends.reverse();
        }

        while let Some(end) = ends.pop() {
            if ends.is_empty() || self.matches_exactly(tail, end..range.end)? {
                return Ok(end);
            }
        }

        Ok(range.end)
    }

    /// Locates the groups of `node`, which starts at `states[0]` and is known to match `range`.
    fn divide(
        &mut self,
        node: &Node,
        states: &[State],
        mut range: Range<usize>,
        groups: &mut Groups,
    ) -> Result<()> {
        let mut states = &states[..node.length];
        match node.shape.as_deref() {
            None => {}
            Some(Shape::Group(number, body)) => {
                groups[*number] = Some(range.clone());
                self.divide(body, states, range, groups)?;
            }
            Some(Shape::Sequence(parts)) => {
                for part in parts {
                    let (head, tail) = states.split_at(part.length);
                    let end = self.boundary(head, tail, part.is_greedy, range.clone(), 0)?;
                    self.divide(part, head, range.start..end, groups)?;
                    states = tail;
                    range.start = end;
                }
            }
            Some(Shape::Branches(branches)) => {
                for branch in branches {
                    let is_last = branch.length == states.len();
                    let inner = if is_last { states } else { &states[1..=branch.length] };
                    if is_last || self.matches_exactly(inner, range.clone())? {
                        return self.divide(branch, inner, range, groups);
                    }

                    states = &states[branch.length + 2..];
                }
            }
            Some(Shape::Repetition { body, is_loop }) => {
                let inner = &states[1..][..body.length];
                if range.is_empty()
                    && (body.is_greedy == Some(false) || !self.matches_exactly(inner, range.clone())?)
                {
                    return Ok(());
                }

                // Only the last iteration sets the groups.
                while let Some(tail) = states.get(if *is_loop { 0 } else { body.length + 1 }..) {
                    let end = self.boundary(inner, tail, body.is_greedy, range.clone(), range.start + 1)?;
                    if end == range.end {
                        return self.divide(body, inner, range, groups);
                    }

                    states = tail;
                    range.start = end;
                }
            }
        }

        Ok(())
    }
}
