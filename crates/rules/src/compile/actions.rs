//! Maps the actions of a policy to outcomes: accept, review, reject or block.

use super::PolicyCompiler;
use crate::model::{Rule, RuleLogic, Scoring, outcome_name};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::suggest::nearest;

impl PolicyCompiler<'_> {
    /// Returns the outcome of each action, as declared in `[actions]` or else inferred from its name.
    pub(super) fn actions(
        &mut self,
        rules: &[Rule],
        scoring: Option<&Scoring>,
        otherwise: &str,
    ) -> Vec<(String, Outcome)> {
        const OUTCOMES: [(&str, Outcome); 4] = [
            ("accept", Outcome::Accept),
            ("review", Outcome::Review),
            ("reject", Outcome::Reject),
            ("block", Outcome::Block),
        ];

        let rule_actions = rules.iter().filter_map(|rule| rule.action.as_deref());
        let level_actions =
            scoring.iter().flat_map(|scoring| &scoring.levels).map(|level| level.action.as_str());
        let past_scan_limit = self.declared_scan_limit_action();
        let mut actions: Vec<(String, Outcome)> = Vec::new();

        for action in rule_actions.chain(level_actions).chain([otherwise]).chain(past_scan_limit) {
            if actions.iter().all(|(known, _)| known != action) {
                actions.push((action.to_string(), inferred_outcome(action, action == otherwise)));
            }
        }

        if self.is_synchronous() {
            for (action, outcome) in actions.iter() {
                self.check_action_name(action, *outcome);
            }
        }

        for (action, meaning) in &self.definition.actions.0 {
            let outcome = OUTCOMES.into_iter().find(|(name, _)| name == meaning.get_ref());
            let known = actions.iter_mut().find(|(known, _)| known == action);
            // A declaration may name the action of a disabled rule, which is not in `actions`.
            let mut declared = self.definition.rules.iter().filter(|rule| rule.after.is_none());
            let is_disabled = known.is_none() && declared.any(|rule| rule.action.as_ref() == Some(action));

            match (outcome, known) {
                (Some((_, outcome)), Some(known)) => known.1 = outcome,
                (None, _) => {
                    let message = format!(
                        "invalid outcome '{}'; expected accept, review, reject or block",
                        meaning.get_ref()
                    );
                    self.diagnostics.error(meaning.span().start, message);
                }
                (_, None) if is_disabled || !self.is_synchronous() => {}
                (_, None) => {
                    let message = format!("action {action} is not used by any rule or level");
                    self.diagnostics.error(meaning.span().start, message);
                }
            }
        }

        actions
    }

    /// Reports an empty or misleading action name. `outcome` is the inferred outcome.
    fn check_action_name(&mut self, action: &str, outcome: Outcome) {
        let policy_offset = self.definition.policy.span().start;
        let is_declared = self.definition.actions.0.iter().any(|(known, _)| known == action);
        if !is_declared && let Some(word) = misleading_keyword(action) {
            let message = format!(
                "action {action} would be treated as \"{}\" because it contains {word}; map it to accept, \
                 review, reject or block in [actions]",
                outcome_name(outcome)
            );
            self.diagnostics.mistake(self.diagnostics.offset_of(action).unwrap_or(policy_offset), message);
        } else if action.trim().is_empty() {
            self.diagnostics.mistake(policy_offset, "action name must not be empty");
        }
    }
}

/// The keywords that imply an outcome. If an action contains several, the first one listed here wins.
const KEYWORDS: [(Outcome, &[&str]); 4] = [
    (Outcome::Review, &["REVIEW", "HOLD", "CHALLENGE", "STEP_UP"]),
    (Outcome::Block, &["BLOCK", "FRAUD"]),
    (Outcome::Reject, &["REJECT", "REFUSE", "DECLINE", "DENY"]),
    (Outcome::Accept, &["APPROVE", "ACCEPT", "PASS", "GRANT", "PAY", "ALLOW", "OK"]),
];

/// Returns the keyword in an action's name and its outcome.
fn find_keyword(action: &str) -> Option<(Outcome, &'static str)> {
    let action = action.to_ascii_uppercase();
    let is_contained = |word: &&&str| action.contains(**word);
    KEYWORDS.iter().find_map(|(outcome, words)| Some((*outcome, *words.iter().find(is_contained)?)))
}

/// Returns the keyword in an action whose name may mean something else, such as `STOP_PAYMENT`, `UNBLOCK` or
/// `NO_FRAUD`. Accepting by mistake is costly, so an accepting keyword must be the whole name or be followed
/// by `_WITH_`.
fn misleading_keyword(action: &str) -> Option<&'static str> {
    let (outcome, word) = find_keyword(action)?;
    let action = action.to_ascii_uppercase();
    let (before, after) = action.split_once(word)?;
    let is_misleading = if outcome == Outcome::Accept {
        let rest = ["ED", "D"].iter().find_map(|ending| after.strip_prefix(ending)).unwrap_or(after);
        !(before.is_empty() && (rest.is_empty() || rest.starts_with("_WITH_")))
    } else {
        let mut words = before.split(|letter: char| !letter.is_alphabetic());
        before.ends_with(char::is_alphabetic)
            || words.any(|word| ["NO", "NOT", "NON", "DONT"].contains(&word))
    };

    is_misleading.then_some(word)
}

/// Returns the keyword that an action appears to misspell, if it contains no keyword.
pub(crate) fn misspelled_keyword(action: &str) -> Option<&'static str> {
    if find_keyword(action).is_some() {
        return None;
    }
    nearest(action, KEYWORDS.iter().flat_map(|(_, words)| words.iter().copied()))
}

/// Returns the policy's spelling and the outcome of an action from a file of past events. The outcome is
/// `None` unless the policy has the action or its name is unmistakable.
pub fn past_action<'a>(logic: &'a RuleLogic, action: &'a str) -> (&'a str, Outcome) {
    let similar = logic.actions.iter().filter(|(known, _)| known.eq_ignore_ascii_case(action));

    // Actions can differ in case alone, so prefer an exact match.
    if let Some((known, outcome)) = similar.max_by_key(|(known, _)| known == action) {
        return (known, *outcome);
    }

    match find_keyword(action) {
        Some((outcome, _)) if misleading_keyword(action).is_none() => (action, outcome),
        _ => (action, Outcome::None),
    }
}

fn inferred_outcome(action: &str, is_otherwise: bool) -> Outcome {
    let fallback = if is_otherwise { Outcome::Accept } else { Outcome::Reject };
    find_keyword(action).map_or(fallback, |(outcome, _)| outcome)
}
