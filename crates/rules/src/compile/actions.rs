//! What the actions of a policy mean: accept, review, reject or block. Never knows: which rule gives one.

use super::PolicyCompiler;
use crate::model::{Rule, Scoring, outcome_word};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::suggest::nearest;

impl PolicyCompiler<'_> {
    /// What each action means: as the policy says, else as its name suggests.
    pub(super) fn actions(
        &mut self,
        rules: &[Rule],
        scoring: Option<&Scoring>,
        otherwise: &str,
    ) -> Vec<(String, Outcome)> {
        const MEANINGS: [(&str, Outcome); 4] = [
            ("accept", Outcome::Accept),
            ("review", Outcome::Review),
            ("reject", Outcome::Reject),
            ("block", Outcome::Block),
        ];
        let of_rules = rules.iter().filter_map(|rule| rule.action.as_deref());
        let of_levels = scoring.iter().flat_map(|scoring| &scoring.levels).map(|level| level.action.as_str());
        let mut actions: Vec<(String, Outcome)> = Vec::new();
        for action in of_rules.chain(of_levels).chain([otherwise]) {
            if actions.iter().all(|(known, _)| known != action) {
                actions.push((action.to_string(), suggested_outcome(action, action == otherwise)));
            }
        }
        if self.decides() {
            actions.iter().for_each(|(action, outcome)| self.check_action_name(action, *outcome));
        }
        for (action, meaning) in &self.definition.actions.0 {
            let outcome = MEANINGS.into_iter().find(|(name, _)| name == meaning.get_ref());
            let known = actions.iter_mut().find(|(known, _)| known == action);
            match (outcome, known) {
                (Some((_, outcome)), Some(known)) => known.1 = outcome,
                (None, _) => {
                    let message = format!("'{}' is none of accept, review, reject, block", meaning.get_ref());
                    self.findings.error(meaning.span().start, message);
                }
                (_, None) if !self.decides() => {}
                (_, None) => {
                    let message = format!("no rule and no level has the action {action}");
                    self.findings.error(meaning.span().start, message);
                }
            }
        }
        self.check_otherwise(otherwise, &actions);
        actions
    }

    /// A compiled procedure asks only which rule hits.
    fn check_otherwise(&mut self, otherwise: &str, actions: &[(String, Outcome)]) {
        let refuses = |(action, outcome): &(String, Outcome)| {
            action == otherwise && matches!(outcome, Outcome::Reject | Outcome::Block)
        };
        if let Some(procedure) = self.definition.asked_by.as_ref().filter(|_| actions.iter().any(refuses)) {
            let (at, procedure) = (procedure.span().start, procedure.get_ref());
            let advice = "end with a rule whose `when` is 'true'";
            self.findings.mistake(
                at,
                format!("{procedure} accepts what no rule hits, whatever [otherwise] says: {advice}"),
            );
        }
    }

    /// `outcome`: what the name suggests.
    fn check_action_name(&mut self, action: &str, outcome: Outcome) {
        let policy_at = self.definition.policy.span().start;
        let is_explained = self.definition.actions.0.iter().any(|(known, _)| known == action);
        if let Some(word) = misleading_word(action).filter(|_| !is_explained) {
            let message = format!(
                "{action} would mean \"{}\", for the {word} in it: say in [actions] which of accept, \
                 review, reject and block it means",
                outcome_word(outcome)
            );
            self.findings.mistake(self.findings.place_of(action).unwrap_or(policy_at), message);
        } else if action.trim().is_empty() {
            self.findings.mistake(policy_at, "an action is empty: give it a name");
        }
    }
}

/// What the usual words for actions mean. Of those in an action's name, the first here counts.
const USUAL_WORDS: [(Outcome, &[&str]); 4] = [
    (Outcome::Review, &["REVIEW", "HOLD", "CHALLENGE", "STEP_UP"]),
    (Outcome::Block, &["BLOCK", "FRAUD"]),
    (Outcome::Reject, &["REJECT", "REFUSE", "DECLINE", "DENY"]),
    (Outcome::Accept, &["APPROVE", "ACCEPT", "PASS", "GRANT", "PAY", "ALLOW", "OK"]),
];

/// The usual word in an action's name, and what it means.
fn usual_word(action: &str) -> Option<(Outcome, &'static str)> {
    let action = action.to_ascii_uppercase();
    let is_in_it = |word: &&&str| action.contains(**word);
    USUAL_WORDS.iter().find_map(|(outcome, words)| Some((*outcome, *words.iter().find(is_in_it)?)))
}

/// The usual word in an action that may well mean something else: `STOP_PAYMENT`, `UNBLOCK`, `NO_FRAUD`. To
/// accept by mistake costs money, so there the word has to stand alone, or say what comes `_WITH_` it.
fn misleading_word(action: &str) -> Option<&'static str> {
    let ((outcome, word), action) = (usual_word(action)?, action.to_ascii_uppercase());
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

/// The usual word that an action is a typing error away from, if it has none in it.
pub(crate) fn misspelt_word(action: &str) -> Option<&'static str> {
    let words = USUAL_WORDS.iter().flat_map(|(_, words)| words.iter().copied());
    nearest(action, words).filter(|_| usual_word(action).is_none())
}

fn suggested_outcome(action: &str, is_otherwise: bool) -> Outcome {
    let unusual = if is_otherwise { Outcome::Accept } else { Outcome::Reject };
    usual_word(action).map_or(unusual, |(outcome, _)| outcome)
}
