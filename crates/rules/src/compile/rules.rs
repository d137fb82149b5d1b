//! The rules of a policy: those in its file, and the rows of its decision tables, which come first.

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
use tollgate_cel::{Compiler, ExpressionId, find_file};
use tollgate_schema::suggest::nearest;
use toml::Spanned;

/// Rules of one policy.
const RULES_MAX: usize = 10_000;

/// Only a cell without an operator is a text as it stands.
const CELL_HINT: &str = " (behind an operator a text stands in quotes: != 'FR')";

impl PolicyCompiler<'_> {
    /// The names of the groups whose points are limited, and their limits.
    pub(super) fn groups(&mut self) -> Vec<(String, i64)> {
        let groups = self.definition.score.as_ref().map_or(&[][..], |score| &score.groups.0);
        if groups.len() > GROUPS_MAX {
            let at = self.definition.policy.span().start;
            self.findings.error(at, format!("{} groups; {GROUPS_MAX} are allowed", groups.len()));
        }
        groups.iter().take(GROUPS_MAX).cloned().collect()
    }

    pub(super) fn rules(&mut self, compiler: &mut Compiler<'_>, groups: &[(String, i64)]) -> Vec<Rule> {
        let mut rules: Vec<Rule> = Vec::new();
        let tables = if self.delay_us.is_none() { &self.definition.tables[..] } else { &[] };
        for (position, table) in tables.iter().enumerate() {
            self.table(compiler, groups, position, table, &mut rules);
        }
        let mut names: BTreeSet<String> = rules.iter().map(|rule| rule.name.clone()).collect();
        for definition in self.own_rules() {
            if let Some(rule) = self.rule(compiler, groups, definition) {
                if !names.insert(rule.name.clone()) {
                    let at = definition.name.span().start;
                    self.findings.error(at, format!("there are two rules {}", rule.name));
                }
                rules.push(rule);
            }
        }
        if rules.len() > RULES_MAX {
            let at = self.definition.policy.span().start;
            self.findings.error(at, format!("{} rules; {RULES_MAX} are allowed", rules.len()));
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
        let when = &definition.when;
        let condition = match compiler.condition(when.get_ref()) {
            Ok(condition) => Some(condition),
            Err(error) => {
                self.findings.error_in_text(when.span(), error.at, error.message);
                None
            }
        };
        let group =
            definition.group.as_ref().and_then(|name| self.group(groups, name, definition.name.span().start));
        let reason = self.text(compiler, definition.reason.as_ref());
        let customer = self.text(compiler, definition.customer.as_ref());
        let severity = definition.severity.as_ref().and_then(|severity| {
            let compiled = compiler.value(severity.get_ref());
            compiled
                .map_err(|error| self.findings.error_in_text(severity.span(), error.at, error.message))
                .ok()
        });
        self.check_purpose(definition);
        Some(Rule {
            name: definition.name.get_ref().clone(),
            when: when.get_ref().clone(),
            points: definition.points,
            action: definition.action.clone(),
            advise: definition.advise.clone(),
            condition: condition?,
            reason,
            customer,
            severity,
            group,
            first_of: None,
            precedence: definition.precedence,
            consequences: Vec::new(),
            guard: None,
        })
    }

    /// The position of a group among those that have a limit. Others are allowed, as names for people.
    fn group(&mut self, groups: &[(String, i64)], name: &str, at: usize) -> Option<usize> {
        let position = groups.iter().position(|(known, _)| known == name);
        if self.definition.score.is_none() {
            self.findings.warning(at, format!("the group {name} limits nothing: the policy has no [score]"));
        } else if let (None, Some(meant)) =
            (position, nearest(name, groups.iter().map(|(known, _)| &**known)))
        {
            self.findings
                .warning(at, format!("the group {name} has no limit in [score]; did you mean {meant}?"));
        }
        position
    }

    /// Refuses a rule that could not do what it says, or says nothing.
    fn check_purpose(&mut self, rule: &RuleDefinition) {
        let writes = rule.set.0.len() + rule.give.0.len() + rule.tag.len() + rule.list.0.len() > 0;
        let (overrides, policy) = (rule.precedence != Precedence::Plain, self.definition);
        let wrong = if policy.asked_by.is_some() && (writes || overrides || rule.after.is_some()) {
            "is asked by a compiled procedure, which takes its action and nothing else"
        } else if !self.decides() && (rule.points != 0 || overrides) {
            "decides nothing, so it has neither points nor precedence; `give` adds to a penalty"
        } else if !self.decides() && !writes && policy.alerts.is_none() {
            "tells nobody what it finds: add [alerts] to the policy, or `give`, `tag`, `list` or `set`"
        } else if self.decides()
            && rule.action.is_none()
            && (overrides || !writes && rule.points == 0 && policy.score.is_none())
        {
            "has no action"
        } else {
            return;
        };
        self.findings.error(rule.name.span().start, format!("the rule {} {wrong}", rule.name.get_ref()));
    }

    fn text(
        &mut self,
        compiler: &mut Compiler<'_>,
        template: Option<&Spanned<String>>,
    ) -> Option<ExpressionId> {
        let template = template?;
        let compiled = compiler.template(template.get_ref());
        compiled.map_err(|error| self.findings.error_in_text(template.span(), error.at, error.message)).ok()
    }

    /// The rows of a decision table.
    fn table(
        &mut self,
        compiler: &mut Compiler<'_>,
        groups: &[(String, i64)],
        position: usize,
        table: &TableDefinition,
        rules: &mut Vec<Rule>,
    ) {
        let (file, text) = match find_file(&self.surroundings.pack.files, table.file.get_ref()) {
            Ok(found) => found,
            Err(message) => return self.findings.error(table.file.span().start, message),
        };
        let is_first = match table.hits.as_ref().map(|hits| (hits.get_ref().as_str(), hits.span().start)) {
            None | Some(("first", _)) => true,
            Some(("all", _)) => false,
            Some((_, at)) => return self.findings.error(at, "hits is \"first\" or \"all\""),
        };
        let rows = match decision_table::rules(table, text, |name| compiler.is_text(name)) {
            Ok(rows) => rows,
            Err((at, message)) => {
                return Diagnostics::new(file, text, self.findings.all()).error(at, message);
            }
        };
        self.find_mistakes_of_table(table, &rows);
        let group = table.group.as_ref().and_then(|name| self.group(groups, name, table.name.span().start));
        let mut findings = Diagnostics::new(file, text, self.findings.all());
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
                    let hint = if error.message.contains("is not known") { CELL_HINT } else { "" };
                    findings.error(row.at, format!("{}: {}{hint}", row.when, error.message));
                    continue;
                }
            };
            rules.push(Rule {
                name,
                when: row.when,
                points: row.points,
                action: row.action,
                advise: row.advise,
                condition,
                reason,
                customer,
                severity: None,
                group,
                first_of: is_first.then_some(position),
                precedence: Precedence::Plain,
                consequences: Vec::new(),
                guard: None,
            });
        }
    }
}
