//! Lints for constructs that compile but would not behave as written: points with no effect, an action that
//! is never reported, or a constant without a value. [`super::validate`] has the lints for tables, and
//! [`super::actions`] those for the meaning of actions. See
//! [`Diagnostic::is_mistake`](crate::Diagnostic::is_mistake) for why these are not errors at this stage.

use super::{PolicyCompiler, event::EventColumns, length_us};
use crate::{
    compile::{
        decision_table::TableRule,
        definition::{ListDefinition, RuleDefinition, TableDefinition},
    },
    model::{Matching, Precedence, is_token},
};
use std::collections::BTreeSet;
use tollgate_cel::{Program, budget};

/// Each of them is looked for in the whole file.
const PARTS_TOLD_MAX: usize = 20;

/// Leaves most of an event's budget for its history.
const BASE_COST_MAX: u64 = budget::EVENT_STEPS / 10;

impl PolicyCompiler<'_> {
    pub(super) fn find_mistakes(&mut self, event: &EventColumns, program: &Program) {
        let policy = self.definition;
        let valueless =
            program.valueless_parts().map(|(part, why)| (part, format!("never has a value: {why}")));
        let misread = program.misread_parts().into_iter();
        let misread = misread.map(|(part, why)| (part, format!("can't be computed: {why}")));
        for (part, what) in valueless.chain(misread).take(PARTS_TOLD_MAX) {
            let at = self.findings.place_of(&part).unwrap_or(policy.policy.span().start);
            self.findings.mistake(at, format!("`{part}` {what}"));
        }
        if program.base_cost() > BASE_COST_MAX {
            let message = format!(
                "the rules expand to {} operations per event, and the limit is {BASE_COST_MAX}; each use of a \
                 [let] name counts in full, so simplify those that refer to each other repeatedly",
                program.base_cost()
            );
            self.findings.mistake(policy.policy.span().start, message);
        }
        self.check_prefix_lists();
        self.check_lengths();
        // The rest is shared with the rules that run later, and would be told again.
        if !self.decides() {
            return;
        }
        if let (None, Some(level)) = (&policy.score, policy.levels.first()) {
            return self
                .findings
                .mistake(level.from.span().start, "levels count only with a [score]: add that line");
        }
        for rule in self.own_rules() {
            let what = format!("the rule {}", rule.name.get_ref());
            self.check_effect(&what, rule.name.span().start, rule.points != 0, has_plain_action(rule));
        }
        if let Some(path) =
            policy.http.as_ref().map(|http| &http.path).filter(|path| !path.get_ref().is_ascii())
        {
            self.findings.mistake(path.span().start, "no request would find this path: write it in ASCII");
        }
        for (group, most) in
            policy.score.iter().flat_map(|score| &score.groups.0).filter(|(_, most)| *most < 0)
        {
            let at = self.findings.place_of(group).unwrap_or(policy.policy.span().start);
            self.findings
                .mistake(at, format!("the group {group} has a limit of {most} points: write 0 or more"));
        }
        self.check_first_entries(event);
        self.check_lists_of_tokens(event);
        self.check_members();
    }

    /// An entry that lasts for no time is over before any rule can see it.
    fn check_lengths(&mut self) {
        let policy = self.definition;
        let ledgers = [&policy.penalties, &policy.rewards, &policy.tags].into_iter().flat_map(|all| &all.0);
        let of_ledgers = ledgers.map(|(name, ledger)| (name, ledger.span(), &ledger.get_ref().lasts));
        let of_lists = self.own_rules().flat_map(|rule| &rule.list.0);
        let of_lists = of_lists.map(|(name, lasts)| (name, lasts.span(), lasts.get_ref()));
        for (name, span, lasts) in of_ledgers.chain(of_lists).filter(|(.., lasts)| length_us(lasts) == Ok(0))
        {
            let message =
                format!("an entry of {name} that lasts {lasts} never counts; the longest is 36500d");
            self.findings.mistake(span.start, message);
        }
    }

    /// Columns are the same in any case of their letters, and keys of TOML are not.
    fn check_members(&mut self) {
        let body = self.definition.http.as_ref().and_then(|http| http.body.as_ref());
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        for inputs in body.into_iter().chain(record) {
            let mut columns = BTreeSet::new();
            for (name, input) in
                inputs.0.iter().filter(|(name, _)| !columns.insert(name.to_ascii_lowercase()))
            {
                let message = format!("the column {name} is there twice, and only the first would count");
                self.findings.mistake(input.span().start, message);
            }
        }
    }

    /// Whoever sends a value of one character would put all on the list that begin with it.
    fn check_prefix_lists(&mut self) {
        let lists =
            self.definition.lists.0.iter().filter(|(_, list)| list.get_ref().0.matching == Matching::Prefix);
        for (name, list) in lists {
            if self.own_rules().any(|rule| rule.list.0.iter().any(|(written, _)| written == name)) {
                let message = format!(
                    "a rule puts values on {name}, a list of prefixes: a short one would stand for many"
                );
                self.findings.warning(list.span().start, message);
            }
        }
    }

    pub(super) fn find_mistakes_of_table(&mut self, table: &TableDefinition, rows: &[TableRule]) {
        let (what, at) = (format!("the table {}", table.name.get_ref()), table.name.span().start);
        let has_actions = rows.iter().any(|row| row.action.is_some());
        self.check_effect(&what, at, rows.iter().any(|row| row.points != 0), has_actions);
        if let Some((row, doubt)) = rows.iter().find_map(|row| Some((row.number, row.doubt.as_ref()?))) {
            self.findings.mistake(at, format!("row {row} of {what}: {doubt}"));
        }
        let mut earlier = self.definition.tables.iter().filter(|other| other.name.span().start < at);
        if earlier.any(|other| other.name.get_ref() == table.name.get_ref()) {
            self.findings.mistake(at, format!("{what} is there twice, and so are the names of its rows"));
        }
        let is_silent =
            |row: &&TableRule| row.action.is_none() && has_actions && self.definition.score.is_none();
        if let Some(row) = rows.iter().find(is_silent) {
            self.findings
                .warning(at, format!("row {} of {what} has no action, so it refuses nothing", row.number));
        }
        let is_above = |rule: &&RuleDefinition| has_plain_action(rule) && rule.name.span().start < at;
        if let Some(rule) = self.own_rules().find(is_above).filter(|_| has_actions) {
            let message = format!(
                "{what} would decide before {}, for tables come first: move it up, or give that rule a `precedence`",
                rule.name.get_ref()
            );
            self.findings.mistake(at, message);
        }
    }

    /// A policy goes either by points or by the first action.
    fn check_effect(&mut self, what: &str, at: usize, has_points: bool, has_plain_action: bool) {
        let policy = self.definition;
        if policy.score.is_some() && has_plain_action {
            let message = format!(
                "with a [score] the level decides, and not the action of {what}: give points, or write a rule with \
                 precedence = \"final\" or \"allow\""
            );
            self.findings.mistake(at, message);
        } else if policy.score.is_none() && policy.levels.is_empty() && has_points {
            self.findings.mistake(at, format!("the points of {what} count only with a [score] and levels"));
        }
    }

    fn check_lists_of_tokens(&mut self, event: &EventColumns) {
        for (name, list) in &self.definition.lists.0 {
            let (at, ListDefinition { of, first, matching }) = (list.span().start, &list.get_ref().0);
            let advice = match matching {
                _ if !event.table.is_token(of) => continue,
                Matching::Exact if first.iter().all(|entry| is_token(entry)) => continue,
                Matching::Exact => "no `first` entry would match: put numbers there by `tollgate rules list`",
                _ => "no prefix or network would match: give another column a part of the number",
            };
            self.findings.mistake(at, format!("{name} is a list of {of}, which is a token, so {advice}"));
        }
    }

    fn check_first_entries(&mut self, event: &EventColumns) {
        for (_, list) in &self.definition.lists.0 {
            let (at, list) = (list.span().start, &list.get_ref().0);
            let Some(number_type) = event.table.number_type(&list.of) else { continue };
            for entry in &list.first {
                match list.matching.typed_entry(entry, Some(number_type)) {
                    Ok(form) if list.matching.entry(entry).as_ref() == Ok(&form) => {}
                    Ok(form) => {
                        self.findings.mistake(at, format!("'{entry}' would match nothing: write '{form}'"))
                    }
                    Err(message) => self.findings.mistake(at, message),
                }
            }
        }
    }
}

fn has_plain_action(rule: &RuleDefinition) -> bool {
    rule.action.is_some() && rule.precedence == Precedence::Plain
}
