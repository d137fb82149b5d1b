//! Compiles PostgreSQL's regular expression syntax to an automaton, in one pass.

mod perl;

use super::{Flags, Node, Regex, Set, Shape, State};
use crate::{ErrorKind, SqlError, budget::Budget, error::Result, postgres::text::character::is_space};
use std::rc::Rc;

const PATTERN_BYTES_MAX: usize = 32 << 10;
const STATES_MAX: usize = 32 << 10;
const DEPTH_MAX: usize = 32;
/// Limit on the total size of the ranges in a case-insensitive pattern.
const FOLDED_CHARACTERS_MAX: usize = 1 << 18;
const STEPS_PER_SET: usize = 256;

pub(super) fn compile(pattern: &str, flags: Flags, budget: &mut Budget<'_>) -> Result<Regex> {
    let mut compiler = Compiler {
        pattern,
        rest: pattern,
        flags,
        states: Vec::new(),
        groups: 0,
        depth: 0,
        folded: 0,
        properties: 0,
        is_in_look: false,
        budget,
    };

    compiler.check_limit(pattern.len(), PATTERN_BYTES_MAX, "bytes")?;
    compiler.budget.spend(8 * pattern.len())?;
    compiler.options()?;

    let root = if compiler.flags.is_literal {
        for character in compiler.rest.chars() {
            compiler.single(Item::Character(character))?;
        }
        Node::default()
    } else {
        compiler.branches("")?
    };
    Ok(Regex { states: compiler.states, root, groups: compiler.groups, spare: Default::default() })
}

struct Compiler<'a, 'b> {
    pattern: &'a str,
    rest: &'a str,
    flags: Flags,
    states: Vec<State>,
    groups: usize,
    depth: usize,
    folded: usize,
    properties: usize,
    /// Whether this is inside a lookahead or lookbehind constraint, where parentheses do not capture.
    is_in_look: bool,
    budget: &'a mut Budget<'b>,
}

/// A member of a character set.
enum Item<'a> {
    Character(char),
    Range(char, char),
    /// The name of a class, and whether it is complemented.
    Class(&'a str, bool),
    /// The characters that have a Unicode property.
    Property(regex_syntax::hir::ClassUnicode),
}

impl Node {
    /// Returns a node for the concatenation of both nodes, without a shape.
    fn then(&self, next: &Node) -> Node {
        let conflicts = self.is_greedy.zip(next.is_greedy).is_some_and(|(first, second)| first != second);
        Node {
            length: self.length + next.length,
            is_greedy: self.is_greedy.or(next.is_greedy),
            is_mixed: self.is_mixed || next.is_mixed || conflicts,
            shape: None,
        }
    }

    fn composed(
        length: usize,
        is_greedy: Option<bool>,
        parts: Vec<Node>,
        shape: fn(Vec<Node>) -> Shape,
    ) -> Node {
        let all = parts.iter().fold(Node { is_greedy, ..Node::default() }, |all, part| all.then(part));
        let has_groups = parts.iter().any(|part| part.shape.is_some());
        Node { length, shape: has_groups.then(|| Box::new(shape(parts))), ..all }
    }
}

impl<'a> Compiler<'a, '_> {
    fn invalid(&self, reason: &str) -> SqlError {
        SqlError::coded("2201B", format!("invalid regular expression '{:.40}': {reason}", self.pattern))
    }

    fn check_limit(&self, count: usize, max: usize, unit: &str) -> Result<()> {
        if count <= max {
            return Ok(());
        }

        let message =
            format!("the regular expression '{:.40}' is too complex: use at most {max} {unit}", self.pattern);
        Err(SqlError::new(ErrorKind::Limit, message))
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn character(&mut self) -> Result<char> {
        let character = self.rest.chars().next().ok_or_else(|| self.invalid("unexpected end"))?;
        self.rest = &self.rest[character.len_utf8()..];
        Ok(character)
    }

    /// Consumes a number of `min` to `max` digits.
    fn number(&mut self, radix: u32, min: usize, max: usize) -> Option<u32> {
        let length = self.rest.chars().take(max).take_while(|next| next.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (digits.len() >= min).then(|| u32::from_str_radix(digits, radix).unwrap_or(u32::MAX))
    }

    /// Skips comments, and whitespace in the expanded syntax.
    fn skip_ignored(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|next| self.flags.is_expanded && is_space(next));
            let end = match self.rest.as_bytes() {
                [b'(', b'?', b'#', ..] => ')',
                [b'#', ..] if self.flags.is_expanded => '\n',
                _ => return,
            };
            self.rest = self.rest.split_once(end).unwrap_or_default().1;
        }
    }

    fn emit(&mut self, states: &[State]) -> Result<()> {
        self.check_limit(self.states.len() + states.len(), STATES_MAX, "elements, counting repetitions")?;
        self.states.extend_from_slice(states);
        self.budget.spend(1 + states.len())
    }

    /// Reads a leading director and embedded options, such as `(?i)`.
    fn options(&mut self) -> Result<()> {
        let Flags { is_literal, is_expanded, stops_at_newline, anchors_at_newline, .. } = self.flags;
        if is_literal && (is_expanded || stops_at_newline || anchors_at_newline) {
            return Err(self.invalid("the flag q conflicts with m, n, p, w and x"));
        }
        if is_literal || self.skip("***=") {
            self.flags.is_literal = true;
            return Ok(());
        }

        self.skip("***:");
        if let Some((letters, rest)) = self.rest.strip_prefix("(?").and_then(|rest| rest.split_once(')'))
            && letters.starts_with(char::is_alphabetic)
            && !letters.contains('g')
            && !self.flags.is_perl
        {
            self.flags = letters.chars().try_fold(self.flags, Flags::with)?;
            self.rest = rest;
        }

        Ok(())
    }

    /// Compiles alternatives up to and including `end`, which is empty for the end of the pattern.
    fn branches(&mut self, end: &str) -> Result<Node> {
        self.check_limit(self.depth, DEPTH_MAX, "levels of parentheses")?;
        self.depth += 1;
        let outer_flags = self.flags;

        let start = self.states.len();
        let mut branches = Vec::new();
        let mut jumps = Vec::new();
        let mut branch = self.branch()?;

        while self.skip("|") {
            self.states.insert(self.states.len() - branch.length, State::Fork(branch.length as isize + 2));
            jumps.push(self.states.len());
            self.emit(&[State::Jump(0)])?;
            branches.push(branch);
            branch = self.branch()?;
        }

        self.depth -= 1;
        self.flags = outer_flags;
        if end.is_empty() != self.rest.is_empty() || !self.skip(end) {
            return Err(self.invalid("unbalanced parentheses"));
        }
        if branches.is_empty() {
            return Ok(branch);
        }

        for index in jumps {
            self.states[index] = State::Jump((self.states.len() - index) as isize);
        }

        branches.push(branch);
        Ok(Node::composed(self.states.len() - start, Some(true), branches, Shape::Branches))
    }

    fn branch(&mut self) -> Result<Node> {
        // Adjacent atoms are one part if they have no groups and agree on greediness.
        let start = self.states.len();
        let mut parts = Vec::new();
        let mut plain = Node::default();
        self.skip_ignored();

        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let next = match self.constraint()? {
                Some(length) => Node { length, ..Node::default() },
                None => self.atom().and_then(|atom| self.quantified(atom))?,
            };

            match plain.then(&next) {
                both if !both.is_mixed && next.shape.is_none() => plain = both,
                _ => parts.extend([std::mem::take(&mut plain), next]),
            }
            self.skip_ignored();
        }

        parts.push(plain);
        Ok(Node::composed(self.states.len() - start, None, parts, Shape::Sequence))
    }

    /// Compiles a constraint if there is one, and returns its number of states.
    fn constraint(&mut self) -> Result<Option<usize>> {
        if let Some(open) = ["(?=", "(?!", "(?<=", "(?<!"].into_iter().find(|open| self.skip(open)) {
            let start = self.states.len();
            let was_in_look = std::mem::replace(&mut self.is_in_look, true);
            let length = self.branches(")")?.length;
            self.is_in_look = was_in_look;
            self.states.insert(
                start,
                State::Look { length, is_behind: open.contains('<'), is_negated: open.contains('!') },
            );
            return Ok(Some(length + 1));
        }

        let (kind, length) = match *self.rest.as_bytes() {
            [kind @ (b'^' | b'$'), ..] if self.flags.anchors_at_newline => (kind, 1),
            [b'^', ..] => (b'A', 1),
            [b'$', ..] => (b'Z', 1),
            [b'\\', b'b', ..] if self.flags.is_perl => (b'y', 2),
            [b'\\', b'B', ..] if self.flags.is_perl => (b'Y', 2),
            [b'\\', b'z', ..] if self.flags.is_perl => (b'Z', 2),
            [b'\\', kind, ..] if b"AZmMyY".contains(&kind) => (kind, 2),
            _ if self.rest.starts_with("[[:<:]]") => (b'm', 7),
            _ if self.rest.starts_with("[[:>:]]") => (b'M', 7),
            _ => return Ok(None),
        };

        self.rest = &self.rest[length..];
        self.emit(&[State::Constraint(kind.into())])?;
        Ok(Some(1))
    }

    fn atom(&mut self) -> Result<Node> {
        if self.quantifier()?.is_some() {
            return Err(self.invalid("a quantifier has nothing to repeat"));
        }

        match self.character()? {
            '(' if self.flags.is_perl && self.skip("?") => self.perl_group(),
            '(' if self.skip("?:") || self.is_in_look => self.branches(")"),
            '(' => {
                self.groups += 1;
                let number = self.groups;
                let body = self.branches(")")?;
                let group = Node { shape: None, ..body };
                Ok(Node { shape: Some(Box::new(Shape::Group(number, body))), ..group })
            }
            '[' => self.bracket(),
            '.' if self.flags.stops_at_newline => {
                let mut newline = Set::default();
                newline.add_range('\n', '\n', false);
                self.consume(newline, true)
            }
            '.' => self.consume(Set::default(), true),
            '\\' => self.escape().and_then(|item| self.single(item)),
            other => self.single(Item::Character(other)),
        }
    }

    /// Reads a quantifier if there is one.
    fn quantifier(&mut self) -> Result<Option<Quantifier>> {
        self.skip_ignored();
        let is_ignored = |next| self.flags.is_expanded && is_space(next);
        let bound = self.rest.strip_prefix('{').map(|rest| rest.trim_start_matches(is_ignored));
        let (min, max, has_preference) = match bound {
            Some(rest) if rest.starts_with(|next: char| next.is_ascii_digit()) => {
                self.rest = rest;
                let min = self.number(10, 1, 9).unwrap_or(0);
                let has_comma = self.skip(",");
                let max = if has_comma { self.number(10, 1, 9) } else { Some(min) };
                let limit = if self.flags.is_perl { 65_535 } else { 255 };

                if !self.skip("}") || !(min..=limit).contains(&max.unwrap_or(min)) {
                    return Err(
                        self.invalid(&format!("expected a bound such as {{2,5}}, with counts up to {limit}"))
                    );
                }

                (min as usize, max.map(|max| max as usize), has_comma)
            }
            _ if self.skip("*") => (0, None, true),
            _ if self.skip("+") => (1, None, true),
            _ if self.skip("?") => (0, Some(1), true),
            _ => return Ok(None),
        };

        let is_greedy = !self.skip("?");
        Ok(Some(Quantifier { min, max, is_greedy: has_preference.then_some(is_greedy) }))
    }

    /// Applies the next quantifier, if any, to the atom that was just compiled.
    fn quantified(&mut self, atom: Node) -> Result<Node> {
        let Some(Quantifier { min, max, is_greedy }) = self.quantifier()? else { return Ok(atom) };
        let start = self.states.len() - atom.length;
        let stride = atom.length as isize + 1;
        let body = self.states.split_off(start);

        // If there are groups, one required copy comes last and sets them.
        let trailing = usize::from(min > 0 && atom.shape.is_some());
        for _ in trailing..min {
            self.emit(&body)?;
        }
        for remaining in (1..=max.map_or(1, |max| max - min) as isize).rev() {
            self.emit(&[State::Fork(remaining * stride + isize::from(max.is_none()))])?;
            self.emit(&body)?;
        }

        if max.is_none() {
            self.emit(&[State::Jump(-stride)])?;
        }

        let all =
            Node { length: self.states.len() - start, ..Node { is_greedy, ..Node::default() }.then(&atom) };
        Ok(match (min, max) {
            (_, Some(0)) => Node::default(),
            _ if atom.shape.is_none() => all,
            (0, _) => Node {
                shape: Some(Box::new(Shape::Repetition { body: atom, is_loop: max.is_none() })),
                ..all
            },
            _ => {
                self.emit(&body)?;
                Node::composed(self.states.len() - start, None, vec![all, atom], Shape::Sequence)
            }
        })
    }

    /// Reads an escape after its backslash.
    fn escape(&mut self) -> Result<Item<'a>> {
        let letter = self.character()?;
        let code = match letter {
            'd' | 'D' => return Ok(Item::Class("digit", letter == 'D')),
            's' | 'S' => return Ok(Item::Class("space", letter == 'S')),
            'w' | 'W' => return Ok(Item::Class("word", letter == 'W')),
            '1'..='9' => return Err(SqlError::unsupported("a back reference in a regular expression")),
            '0' => self.number(8, 1, 2).or(Some(0)),
            'c' => Some(self.character()? as u32 & 31),
            'u' => self.number(16, 4, 4),
            'U' => self.number(16, 8, 8),
            'p' | 'P' if self.flags.is_perl => return self.perl_property(letter),
            'x' if self.flags.is_perl => self.perl_code_point(),
            'x' => self.number(16, 1, 255),
            'a'..='z' | 'A'..='Z' => {
                "abBefnrtv".find(letter).map(|index| b"\x07\x08\\\x1b\x0c\n\r\t\x0b"[index].into())
            }
            _ => Some(letter as u32),
        };

        let item = code.and_then(char::from_u32).map(Item::Character);
        item.ok_or_else(|| self.invalid(&format!("invalid escape \\{letter}")))
    }

    /// Compiles a bracket expression after its `[`.
    fn bracket(&mut self) -> Result<Node> {
        let is_negated = self.skip("^");
        let mut set = Set::default();
        if is_negated && self.flags.stops_at_newline && !self.flags.is_perl {
            set.add_range('\n', '\n', false);
        }

        let has_range = |rest: &str| rest.starts_with('-') && !rest.starts_with("-]");
        loop {
            let mut item = self.bracket_item()?;
            if has_range(self.rest) && self.skip("-") {
                item = match (item, self.bracket_item()?) {
                    (Item::Character(first), Item::Character(last))
                        if first <= last && !has_range(self.rest) =>
                    {
                        Item::Range(first, last)
                    }
                    _ => return Err(self.invalid("invalid character range")),
                };
            }

            self.add(&mut set, item)?;
            if self.skip("]") {
                return self.consume(set, is_negated);
            }
        }
    }

    fn bracket_item(&mut self) -> Result<Item<'a>> {
        match self.character()? {
            '\\' => self.escape(),
            '[' if self.skip(":") => {
                let (name, rest) = self.rest.split_once(":]").unwrap_or_default();
                self.rest = rest;
                let is_any_case = self.flags.ignores_case && matches!(name, "lower" | "upper");
                Ok(Item::Class(if is_any_case { "alpha" } else { name }, false))
            }
            '[' if self.rest.starts_with(['.', '=']) => {
                Err(SqlError::unsupported("a collating element or equivalence class"))
            }
            other => Ok(Item::Character(other)),
        }
    }

    fn add(&mut self, set: &mut Set, item: Item<'_>) -> Result<()> {
        match item {
            Item::Character(character) => self.add(set, Item::Range(character, character)),
            Item::Range(first, last) => {
                let folded = if self.flags.ignores_case { last as usize - first as usize } else { 0 };
                self.folded += folded;
                self.check_limit(
                    self.folded,
                    FOLDED_CHARACTERS_MAX,
                    "characters in case-insensitive ranges",
                )?;
                set.add_range(first, last, self.flags.ignores_case);

                self.budget.spend(8 * folded)
            }
            Item::Property(class) => {
                for range in class.iter() {
                    set.add_range(range.start(), range.end(), false);
                }
                Ok(())
            }
            Item::Class(name, is_complement) => {
                set.add_class(name, is_complement).ok_or_else(|| self.invalid("unknown character class"))
            }
        }
    }

    fn single(&mut self, item: Item<'_>) -> Result<Node> {
        let mut set = Set::default();
        self.add(&mut set, item)?;
        self.consume(set, false)
    }

    fn consume(&mut self, set: Set, is_negated: bool) -> Result<Node> {
        self.budget.spend(STEPS_PER_SET)?;
        self.emit(&[State::Consume(Rc::new(set.finish(is_negated)))])?;
        Ok(Node { length: 1, ..Node::default() })
    }
}

struct Quantifier {
    min: usize,
    max: Option<usize>,
    /// `None` for a fixed count, which takes the greediness of its atom.
    is_greedy: Option<bool>,
}
