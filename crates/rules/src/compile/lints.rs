//! Lints for constructs that compile but would not behave as written: points with no effect, an action that
//! is never reported, or a constant without a value. [`super::validate`] has the lints for tables, and
//! [`super::actions`] those for the meaning of actions. See
//! [`Diagnostic::is_mistake`](crate::Diagnostic::is_mistake) for why these are not errors at this stage.

use super::{PolicyCompiler, event::EventColumns};
use crate::{
    compile::{
        decision_table::TableRule,
        definition::{ListDefinition, RuleDefinition, TableDefinition},
    },
    model::{Matching, Precedence, is_token},
};
use std::collections::BTreeSet;
use tollgate_cel::{Program, budget};
use tollgate_schema::duration;

/// The maximum number of subexpressions to report. Locating each one scans the file.
const REPORTED_PARTS_MAX: usize = 20;

/// The limit on a policy's fixed cost per event. It leaves most of the budget for history scans.
const BASE_COST_MAX: u64 = budget::EVENT_STEPS / 10;

impl PolicyCompiler<'_> {
    pub(super) fn find_mistakes(&mut self, event: &EventColumns, program: &Program) {
        let policy = self.definition;
        let valueless =
            program.valueless_parts().map(|(part, reason)| (part, format!("never has a value: {reason}")));
        let misread = program.unsupported_parts().into_iter();
        let misread = misread.map(|(part, reason)| (part, format!("cannot be evaluated: {reason}")));

        for (part, description) in valueless.chain(misread).take(REPORTED_PARTS_MAX) {
            let offset = self.diagnostics.offset_of(&part).unwrap_or(policy.policy.span().start);
            self.diagnostics.mistake(offset, format!("`{part}` {description}"));
        }

        if program.base_cost() > BASE_COST_MAX {
            let message = format!(
                "the rules expand to {} operations per event, and the limit is {BASE_COST_MAX}; each use \
                 of a [let] name counts in full, so simplify those that refer to each other repeatedly",
                program.base_cost()
            );
            self.diagnostics.mistake(policy.policy.span().start, message);
        }

        self.check_prefix_lists();
        self.check_durations();

        // The remaining checks cover the whole policy, so do not repeat them for delayed rules.
        if !self.is_synchronous() {
            return;
        }

        if let (None, Some(level)) = (&policy.score, policy.levels.first()) {
            self.diagnostics.mistake(
                level.from.span().start,
                "levels have no effect without a score; add a [score] section",
            );
            return;
        }

        for rule in self.current_rules() {
            let description = format!("rule {}", rule.name.get_ref());
            self.check_effect(&description, rule.name.span().start, rule.points != 0, has_plain_action(rule));
        }

        if let Some(path) =
            policy.http.as_ref().map(|http| &http.path).filter(|path| !path.get_ref().is_ascii())
        {
            self.diagnostics.mistake(path.span().start, "path must contain only ASCII characters");
        }

        for (group, cap) in policy.score.iter().flat_map(|score| &score.groups.0).filter(|(_, cap)| *cap < 0)
        {
            let offset = self.diagnostics.offset_of(group).unwrap_or(policy.policy.span().start);
            let message = format!("group {group} has a negative limit of {cap} points; use 0 or more");
            self.diagnostics.mistake(offset, message);
        }

        self.check_initial_entries(event);
        self.check_tokenized_lists(event);
        self.check_duplicate_columns();
    }

    /// Reports zero durations, whose entries would expire before any rule could see them.
    fn check_durations(&mut self) {
        let policy = self.definition;
        let ledgers =
            [&policy.penalties, &policy.rewards, &policy.tags].into_iter().flat_map(|section| &section.0);
        let ledger_durations = ledgers.map(|(name, ledger)| (name, ledger.span(), &ledger.get_ref().lasts));
        let list_durations = self.current_rules().flat_map(|rule| &rule.list.0);
        let list_durations = list_durations.map(|(name, lasts)| (name, lasts.span(), lasts.get_ref()));

        for (name, span, lasts) in
            ledger_durations.chain(list_durations).filter(|(.., lasts)| duration::parse_us(lasts) == Ok(0))
        {
            let message = format!(
                "entries of {name} with duration {lasts} expire immediately; use a positive duration of up \
                 to 36500d"
            );
            self.diagnostics.mistake(span.start, message);
        }
    }

    /// Reports keys that differ only in case. TOML keys are case-sensitive, but column names are not.
    fn check_duplicate_columns(&mut self) {
        let body = self.definition.http.as_ref().and_then(|http| http.body.as_ref());
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        for inputs in body.into_iter().chain(record) {
            let mut columns = BTreeSet::new();
            for (name, input) in &inputs.0 {
                if !columns.insert(name.to_ascii_lowercase()) {
                    let message = format!("duplicate column {name}; only the first mapping would be used");
                    self.diagnostics.mistake(input.span().start, message);
                }
            }
        }
    }

    /// Warns about rules that add to a prefix list. If a caller sends a one-character value and a rule adds
    /// it, the list matches every value that starts with that character.
    fn check_prefix_lists(&mut self) {
        let lists =
            self.definition.lists.0.iter().filter(|(_, list)| list.get_ref().0.matching == Matching::Prefix);
        for (name, list) in lists {
            if self.current_rules().any(|rule| rule.list.0.iter().any(|(written, _)| written == name)) {
                let message = format!(
                    "a rule adds values to prefix list {name}, so a short value would match many others"
                );
                self.diagnostics.warning(list.span().start, message);
            }
        }
    }

    pub(super) fn find_table_mistakes(&mut self, table: &TableDefinition, rows: &[TableRule]) {
        let description = format!("table {}", table.name.get_ref());
        let offset = table.name.span().start;
        let has_actions = rows.iter().any(|row| row.action.is_some());
        self.check_effect(&description, offset, rows.iter().any(|row| row.points != 0), has_actions);
        if let Some((row, lint)) = rows.iter().find_map(|row| Some((row.number, row.lint.as_ref()?))) {
            self.diagnostics.mistake(offset, format!("row {row} of {description}: {lint}"));
        }

        let mut earlier = self.definition.tables.iter().filter(|other| other.name.span().start < offset);
        if earlier.any(|other| other.name.get_ref() == table.name.get_ref()) {
            self.diagnostics.mistake(
                offset,
                format!("{description} is declared more than once, so its rows have duplicate names"),
            );
        }

        let lacks_action =
            |row: &&TableRule| row.action.is_none() && has_actions && self.definition.score.is_none();
        if let Some(row) = rows.iter().find(lacks_action) {
            self.diagnostics.warning(
                offset,
                format!("row {} of {description} has no action, so it never declines an event", row.number),
            );
        }

        let is_above = |rule: &&RuleDefinition| has_plain_action(rule) && rule.name.span().start < offset;
        if has_actions && let Some(rule) = self.current_rules().find(is_above) {
            let message = format!(
                "{description} would be evaluated before rule {} because tables always come first; move the \
                 table up, or set `precedence` on the rule",
                rule.name.get_ref()
            );
            self.diagnostics.mistake(offset, message);
        }
    }

    /// Checks that a rule uses points in a scored policy, and actions in an unscored one.
    fn check_effect(&mut self, description: &str, offset: usize, has_points: bool, has_plain_action: bool) {
        let policy = self.definition;
        if policy.score.is_some() && has_plain_action {
            let message = format!(
                "the action of {description} is ignored because [score] levels determine the action; use \
                 points, or a rule with precedence = \"final\" or \"allow\""
            );
            self.diagnostics.mistake(offset, message);
        } else if policy.score.is_none() && policy.levels.is_empty() && has_points {
            self.diagnostics.mistake(
                offset,
                format!("the points of {description} have no effect without [score] and levels"),
            );
        }
    }

    fn check_tokenized_lists(&mut self, event: &EventColumns) {
        for (name, list) in &self.definition.lists.0 {
            let offset = list.span().start;
            let ListDefinition { column, first, matching } = &list.get_ref().0;
            if !event.table.is_token(column) {
                continue;
            }

            let advice = match matching {
                Matching::Exact if first.iter().all(|entry| is_token(entry)) => continue,
                Matching::Exact => {
                    "plaintext `first` entries never match; add them with `tollgate rules edit-list`"
                }
                _ => "prefixes and networks never match; store part of the number in a separate column",
            };
            self.diagnostics
                .mistake(offset, format!("list {name} holds the tokenized column {column}, so {advice}"));
        }
    }

    fn check_initial_entries(&mut self, event: &EventColumns) {
        for (_, list) in &self.definition.lists.0 {
            let offset = list.span().start;
            let list = &list.get_ref().0;
            let number_type = event.table.number_type(&list.column);
            let normalizer = event.table.normalizer(&list.column);

            for entry in &list.first {
                let normalized = normalizer.apply(entry);
                if number_type.is_none() && (normalized == *entry || list.matching == Matching::Network) {
                    continue;
                }

                // Initial entries are stored without normalization, but lookups use the normalized value.
                match list.matching.typed_entry(&normalized, number_type) {
                    Ok(canonical) if list.matching.entry(entry).as_ref() == Ok(&canonical) => {}
                    Ok(canonical) => self
                        .diagnostics
                        .mistake(offset, format!("entry '{entry}' would never match; write '{canonical}'")),
                    Err(error) => self.diagnostics.mistake(offset, error.to_string()),
                }
            }
        }
    }
}

fn has_plain_action(rule: &RuleDefinition) -> bool {
    rule.action.is_some() && rule.precedence == Precedence::Plain
}
