//! The conditions of a search.

use super::{fields::FieldFilter, partition::Entry};
use crate::histories::outcome_bits;
use std::ops::RangeInclusive;
use tollgate_procedures::{system_call::message, transaction::Outcome};
use tollgate_rules::{Policy, runtime::stored_decision::DecisionOutline};
use tollgate_schema::value::Value;

/// A time before all decisions.
pub const EARLIEST_US: i64 = tollgate_rules::runtime::retention::EARLIEST_US;
/// A time after all decisions.
pub const LATEST_US: i64 = 1 << 61;

/// The label filters that select a class of labels, each with the states that it accepts: no label, a genuine
/// label or a fraud label.
pub const LABEL_CLASSES: [(&str, &[Option<bool>]); 4] = [
    (FRAUD, &[Some(true)]),
    (":genuine", &[Some(false)]),
    (":any", &[Some(false), Some(true)]),
    (":none", &[None]),
];

pub(super) const FRAUD: &str = ":fraud";

message! {
    /// The conditions that a decision must all meet.
    struct Filter {
        from_us: i64,
        /// The exclusive end of the range.
        to_us: i64,
        pack: Option<String>,
        policy: Option<String>,
        action: Option<String>,
        /// The outcomes, encoded by [`outcome_bits`].
        outcomes: u16,
        rule: Option<String>,
        entity: Option<EntityFilter>,
        min_score: Option<u16>,
        max_score: Option<u16>,
        /// A label, or one of the [`LABEL_CLASSES`].
        label: Option<String>,
        fields: Option<FieldFilter>,
    }
}

message! {
    /// A key that any of several entities must have.
    struct EntityFilter {
        key: String,
        /// The entities, as `pack.policy.entity`.
        entities: Vec<String>,
    }
}

impl Default for Filter {
    fn default() -> Filter {
        Filter {
            from_us: EARLIEST_US,
            to_us: LATEST_US,
            pack: None,
            policy: None,
            action: None,
            outcomes: outcome_bits(Outcome::ALL),
            rule: None,
            entity: None,
            min_score: None,
            max_score: None,
            label: None,
            fields: None,
        }
    }
}

fn allows(wanted: &Option<String>, name: &str) -> bool {
    wanted.as_ref().is_none_or(|wanted| wanted == name)
}

impl Filter {
    pub fn allows_policy(&self, pack: &str, policy: &str) -> bool {
        allows(&self.pack, pack)
            && allows(&self.policy, policy)
            && self.fields.as_ref().is_none_or(|fields| fields.scope(pack, policy).is_some())
    }

    /// Returns whether the matches are summed by a field instead of being listed.
    pub(super) fn is_grouped(&self) -> bool {
        self.fields.as_ref().is_some_and(|fields| fields.group_by.is_some())
    }

    pub(super) fn allows_action(&self, action: &str, outcome: Outcome) -> bool {
        allows(&self.action, action) && self.outcomes & outcome_bits([outcome]) != 0
    }

    pub(super) fn scores(&self) -> Option<RangeInclusive<u16>> {
        let has_bound = self.min_score.is_some() || self.max_score.is_some();
        has_bound.then(|| self.min_score.unwrap_or(0)..=self.max_score.unwrap_or(100))
    }

    /// Returns the accepted states of a label, or `None` if the filter names a specific label.
    pub fn label_states(&self) -> Option<&'static [Option<bool>]> {
        let Some(label) = &self.label else { return Some(&[None, Some(false), Some(true)]) };
        LABEL_CLASSES.iter().find(|(name, _)| name == label).map(|(_, states)| *states)
    }

    /// Returns whether the stored totals have all dimensions that the filter uses.
    pub fn has_totals(&self) -> bool {
        self.entity.is_none()
            && self.fields.is_none()
            && self.scores().is_none()
            && self.label_states().is_some()
    }

    /// Checks all conditions except the time, entity, label and fields.
    pub(super) fn allows_outline(&self, outline: &DecisionOutline<'_>) -> bool {
        self.allows_policy(&outline.pack, &outline.policy)
            && self.allows_action(outline.action, outline.outcome)
            && self.rule.as_ref().is_none_or(|rule| outline.rules.iter().any(|hit| hit == rule))
            && self
                .scores()
                .is_none_or(|scores| outline.score.is_some_and(|score| scores.contains(&score.into())))
    }

    pub(super) fn allows_label(&self, entry: &Entry<'_>) -> bool {
        match (self.label_states(), &self.label, entry.policy.zip(entry.label.as_ref())) {
            (Some(states), ..) => states.contains(&entry.is_fraud()),
            (_, Some(wanted), Some((policy, label))) => {
                policy.event.canonical_label(wanted).eq_ignore_ascii_case(label)
            }
            _ => false,
        }
    }
}

impl EntityFilter {
    /// Returns the index of each selected entity of a policy, with the key in that entity's type.
    pub fn keys(&self, policy: &Policy) -> Vec<(usize, Value)> {
        let is_selected = |name: &str| self.entities.contains(&format!("{}.{name}", policy.id.full_name));
        let selected =
            policy.sources.entities.iter().enumerate().filter(|(_, entity)| is_selected(&entity.name));
        selected.filter_map(|(index, _)| Some((index, policy.key(index, &self.key)?))).collect()
    }
}
