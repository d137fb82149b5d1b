//! The constructs of Perl's syntax that PostgreSQL lacks, for VoltDB's `REGEXP_POSITION`.

use super::{Compiler, Item, Node};
use crate::error::Result;
use regex_syntax::hir::{Class, Hir, HirKind};

/// Limit on the Unicode properties in a pattern, each of which expands to hundreds of ranges.
const PROPERTIES_MAX: usize = 64;
const STEPS_PER_PROPERTY: usize = 4 << 10;

impl<'a> Compiler<'a, '_> {
    /// Compiles the rest of `(?<name>…)`, `(?flags:…)` or `(?flags)` after the question mark.
    pub(super) fn perl_group(&mut self) -> Result<Node> {
        if self.skip("<") || self.skip("P<") {
            self.rest = self.rest.split_once('>').unwrap_or_default().1;
            return self.branches(")");
        }

        let outer_flags = self.flags;
        let mut is_on = true;
        loop {
            match self.character()? {
                '-' => is_on = false,
                'i' => self.flags.ignores_case = is_on,
                'm' => self.flags.anchors_at_newline = is_on,
                's' => self.flags.stops_at_newline = !is_on,
                'x' => self.flags.is_expanded = is_on,
                ')' => return Ok(Node::default()),
                ':' => break,
                _ => return Err(self.invalid("unsupported group or flag")),
            }
        }

        let group = self.branches(")");
        self.flags = outer_flags;
        group
    }

    /// Reads the digits of `\x41` or `\x{41}`.
    pub(super) fn perl_code_point(&mut self) -> Option<u32> {
        if !self.skip("{") {
            return self.number(16, 1, 2);
        }

        let code = self.number(16, 1, 8)?;
        self.skip("}").then_some(code)
    }

    /// Reads the name in `\pL` or `\p{Greek}`. The `letter` P complements the property.
    pub(super) fn perl_property(&mut self, letter: char) -> Result<Item<'a>> {
        self.properties += 1;
        self.check_limit(self.properties, PROPERTIES_MAX, "Unicode properties")?;
        self.budget.spend(STEPS_PER_PROPERTY)?;

        let name = if self.skip("{") {
            let (name, rest) = self.rest.split_once('}').unwrap_or_default();
            self.rest = rest;
            name.to_string()
        } else {
            self.character()?.to_string()
        };
        match regex_syntax::parse(&format!("\\{letter}{{{name}}}")).map(Hir::into_kind) {
            Ok(HirKind::Class(Class::Unicode(class))) => Ok(Item::Property(class)),
            _ => Err(self.invalid("unknown Unicode property")),
        }
    }
}
