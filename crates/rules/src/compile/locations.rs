//! Finds the place in a pack's files that a part of a compiled policy came from.

use super::{decision_table, definition::PolicyDefinition, diagnostic::Diagnostics};
use crate::{Diagnostic, model::Policy};
use std::cell::OnceCell;
use tollgate_cel::find_file;
use tollgate_schema::catalog::PackDef;

/// A byte offset into a file.
#[derive(Clone, Copy)]
pub(crate) struct Location<'a> {
    file: &'a str,
    text: &'a str,
    offset: usize,
}

impl Location<'_> {
    pub(crate) fn warning(self, found: &mut Vec<Diagnostic>, message: String) {
        Diagnostics::new(self.file, self.text, found).warning(self.offset, message);
    }

    pub(crate) fn mistake(self, found: &mut Vec<Diagnostic>, message: String) {
        Diagnostics::new(self.file, self.text, found).mistake(self.offset, message);
    }
}

/// The source of a policy that has compiled without errors.
pub(crate) struct PolicySource<'a> {
    pack: &'a PackDef,
    file: &'a str,
    text: &'a str,
    definition: &'a PolicyDefinition,
    /// The location of each rule. Computing them parses the decision tables again.
    rules: OnceCell<Vec<Location<'a>>>,
}

impl<'a> PolicySource<'a> {
    pub(crate) fn new(
        pack: &'a PackDef,
        (file, text): (&'a str, &'a str),
        definition: &'a PolicyDefinition,
    ) -> PolicySource<'a> {
        PolicySource { pack, file, text, definition, rules: OnceCell::new() }
    }

    /// Returns the location of a byte offset in the policy's own file.
    pub(crate) fn at(&self, offset: usize) -> Location<'a> {
        Location { file: self.file, text: self.text, offset }
    }

    /// Returns the location of the policy's name.
    pub(crate) fn name(&self) -> Location<'a> {
        self.at(self.definition.policy.span().start)
    }

    /// Returns the location of the immediate rule at `index`. The rows of decision tables come first.
    pub(crate) fn rule(&self, index: usize) -> Location<'a> {
        self.rules.get_or_init(|| self.rule_locations())[index]
    }

    /// Returns the first occurrence of an expression, or else the location of the policy's name.
    pub(crate) fn expression(&self, policy: &Policy, expression: &str) -> Location<'a> {
        let in_file = self.text.find(expression).map(|offset| self.at(offset));
        let in_rule = || policy.logic.rules.iter().position(|rule| rule.when.contains(expression));
        in_file.or_else(|| Some(self.rule(in_rule()?))).unwrap_or(self.name())
    }

    fn rule_locations(&self) -> Vec<Location<'a>> {
        let rows = self.definition.tables.iter().flat_map(|table| {
            let (file, text) =
                find_file(&self.pack.files, table.file.get_ref()).expect("the pack was compiled");

            // Only the offsets are needed. Treating every column as a string skips the checks of numbers.
            let rows = decision_table::rules(table, text, |_| true).expect("the pack was compiled");
            rows.into_iter().map(move |row| Location { file, text, offset: row.offset })
        });

        let rules = self.definition.enabled_rules().filter(|rule| rule.after.is_none());
        rows.chain(rules.map(|rule| self.at(rule.name.span().start))).collect()
    }
}
