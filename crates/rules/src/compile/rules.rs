//! Compiles the rules of a policy: first the rows of its decision tables, then its `[[rule]]` entries.

use super::PolicyCompiler;
use crate::{
    compile::{
        decision_table,
        definition::{RuleDefinition, TableDefinition},
        diagnostic::Diagnostics,
    },
    model::{GROUPS_MAX, Precedence, Rule},
};
use std::collections::BTreeSet;
use tollgate_cel::{Compiler, ExpressionErrorKind, ExpressionId, find_file};
use tollgate_schema::suggest::nearest;
use toml::Spanned;

/// The maximum number of rules in a policy.
const RULES_MAX: usize = 10_000;

/// The hint for an unknown name in a cell. A string can be unquoted only if the cell has no operator.
const CELL_HINT: &str = " (a string after an operator must be quoted: != 'FR')";

impl PolicyCompiler<'_> {
    /// Returns the name and point cap of each scoring group.
    pub(super) fn groups(&mut self) -> Vec<(String, i64)> {
        let groups = self.definition.score.as_ref().map_or(&[][..], |score| &score.groups.0);
        if groups.len() > GROUPS_MAX {
            let offset = self.definition.policy.span().start;
            let message = format!("too many groups: {} (the limit is {GROUPS_MAX})", groups.len());
            self.diagnostics.error(offset, message);
        }
        groups.iter().take(GROUPS_MAX).cloned().collect()
    }

    pub(super) fn rules(&mut self, compiler: &mut Compiler<'_>, groups: &[(String, i64)]) -> Vec<Rule> {
        let mut rules: Vec<Rule> = Vec::new();

        // Decision tables cannot be delayed.
        let tables = if self.delay_us.is_none() { &self.definition.tables[..] } else { &[] };
        for (position, table) in tables.iter().enumerate() {
            self.table(compiler, groups, position, table, &mut rules);
        }

        let mut names: BTreeSet<String> = rules.iter().map(|rule| rule.name.clone()).collect();
        for definition in self.current_rules() {
            if let Some(rule) = self.rule(compiler, groups, definition) {
                if !names.insert(rule.name.clone()) {
                    let offset = definition.name.span().start;
                    self.diagnostics.error(offset, format!("duplicate rule name {}", rule.name));
                }
                rules.push(rule);
            }
        }

        if rules.len() > RULES_MAX {
            let offset = self.definition.policy.span().start;
            self.diagnostics
                .error(offset, format!("too many rules: {} (the limit is {RULES_MAX})", rules.len()));

            // Compilation continues after the error, and relies on rule indexes fitting in 16 bits.
            rules.truncate(RULES_MAX);
        }

        rules
    }

    fn rule(
        &mut self,
        compiler: &mut Compiler<'_>,
        groups: &[(String, i64)],
        definition: &RuleDefinition,
    ) -> Option<Rule> {
        // Compile every part before giving up on an invalid condition, so that all errors are reported.
        let when = &definition.when;
        let condition = self.report(when, compiler.condition(when.get_ref()));
        let group =
            definition.group.as_ref().and_then(|name| self.group(groups, name, definition.name.span().start));
        let reason = self.text(compiler, definition.reason.as_ref());
        let customer = self.text(compiler, definition.customer.as_ref());
        let severity =
            definition.severity.as_ref().and_then(|text| self.report(text, compiler.value(text.get_ref())));

        self.validate_rule(definition);
        Some(Rule {
            name: definition.name.get_ref().clone(),
            when: when.get_ref().clone(),
            points: definition.points,
            action: definition.action.clone(),
            advice: definition.advice.clone(),
            condition: condition?,
            reason,
            reason_template: definition.reason.as_ref().map(|text| text.get_ref().clone()),
            customer,
            severity,
            group,
            first_hit_table: None,
            precedence: definition.precedence,
            side_effects: Vec::new(),
            guard: None,
        })
    }

    /// Returns the index of a capped group. Other group names are allowed and serve only as documentation.
    fn group(&mut self, groups: &[(String, i64)], name: &str, offset: usize) -> Option<usize> {
        let position = groups.iter().position(|(known, _)| known == name);
        if self.definition.score.is_none() && !self.is_incomplete {
            let message = format!("group {name} has no effect because the policy has no [score]");
            self.diagnostics.warning(offset, message);
        } else if let (None, Some(suggestion)) =
            (position, nearest(name, groups.iter().map(|(known, _)| &**known)))
        {
            let message = format!("group {name} has no limit in [score]; did you mean {suggestion}?");
            self.diagnostics.warning(offset, message);
        }

        position
    }

    /// Rejects a rule that has no effect or uses keys that its policy does not support.
    fn validate_rule(&mut self, rule: &RuleDefinition) {
        let writes = !rule.set.0.is_empty()
            || !rule.ledger_points.0.is_empty()
            || !rule.tag.is_empty()
            || !rule.list.0.is_empty();
        let overrides = rule.precedence != Precedence::Plain;
        let policy = self.definition;
        let problem = if !self.is_synchronous() && (rule.points != 0 || overrides) {
            "is delayed or scheduled, so it cannot have points or precedence; use `give` to add penalty \
             points"
        } else if policy.every.is_some() && !writes && policy.alerts.is_none() {
            "has no effect; add `give`, `tag`, `list` or `set` to the rule"
        } else if self.is_synchronous()
            && rule.action.is_none()
            && (overrides || !writes && rule.points == 0 && policy.score.is_none())
        {
            "has no action"
        } else {
            return;
        };

        self.report_absence(rule.name.span().start, format!("rule {} {problem}", rule.name.get_ref()));
    }

    fn text(
        &mut self,
        compiler: &mut Compiler<'_>,
        template: Option<&Spanned<String>>,
    ) -> Option<ExpressionId> {
        let template = template?;
        self.report(template, compiler.template(template.get_ref()))
    }

    /// Compiles the rows of a decision table and appends them to `rules`.
    fn table(
        &mut self,
        compiler: &mut Compiler<'_>,
        groups: &[(String, i64)],
        position: usize,
        table: &TableDefinition,
        rules: &mut Vec<Rule>,
    ) {
        let (file, text) = match find_file(&self.context.pack.files, table.file.get_ref()) {
            Ok(found) => found,
            Err(error) => {
                self.diagnostics.error(table.file.span().start, error.to_string());
                return;
            }
        };

        let is_first = match table.hits.as_ref().map(|hits| (hits.get_ref().as_str(), hits.span().start)) {
            None | Some(("first", _)) => true,
            Some(("all", _)) => false,
            Some((_, offset)) => {
                self.diagnostics.error(offset, "hits must be \"first\" or \"all\"");
                return;
            }
        };

        let rows = match decision_table::rules(table, text, |name| compiler.is_text(name)) {
            Ok(rows) => rows,
            Err((offset, message)) => {
                Diagnostics::new(file, text, self.diagnostics.all()).error(offset, message);
                return;
            }
        };

        self.find_table_mistakes(table, &rows);
        let group = table.group.as_ref().and_then(|name| self.group(groups, name, table.name.span().start));

        // Errors in rows are located in the CSV file rather than in the policy.
        let mut diagnostics = Diagnostics::new(file, text, self.diagnostics.all());
        for row in rows {
            let name = format!("{}_{}", table.name.get_ref(), row.number);
            let compiled = compiler.condition(&row.when).and_then(|condition| {
                let reason = row.reason.as_deref().map(|text| compiler.template(text)).transpose()?;
                let customer = row.customer.as_deref().map(|text| compiler.template(text)).transpose()?;
                Ok((condition, reason, customer))
            });

            let (condition, reason, customer) = match compiled {
                Ok(compiled) => compiled,
                Err(error) => {
                    let hint = if error.kind == ExpressionErrorKind::UnknownName { CELL_HINT } else { "" };
                    let message = format!("{}: {}{hint}", row.when, error.message);
                    diagnostics.expression_error(row.offset, error.kind, message);
                    continue;
                }
            };

            rules.push(Rule {
                name,
                when: row.when,
                points: row.points,
                action: row.action,
                advice: row.advice,
                condition,
                reason,
                reason_template: row.reason,
                customer,
                severity: None,
                group,
                first_hit_table: is_first.then_some(position),
                precedence: Precedence::Plain,
                side_effects: Vec::new(),
                guard: None,
            });
        }
    }
}
