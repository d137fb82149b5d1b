//! Blocking and allowing entities. Both are ordinary list entries: this module finds the lists whose members
//! the active rules decline or accept.

use super::EntitySource;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::Tables,
    system_call::{message, system_call},
    transaction::{MultiTx, Outcome, Tx},
};
use tollgate_rules::{
    model::{ListUse, Matching, Policies, Precedence, Rule, RuleLogic, clip, iso},
    runtime::lists::{self, ListChange, ListCounts},
};
use utoipa::ToSchema;

/// The effect of a list on the events of its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ListEffect {
    Block,
    Allow,
}

/// The result of an entity's list memberships. It is `blocked` if at least one policy blocks the entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum EntityStatus {
    Blocked,
    Allowed,
}

/// A rule that declines or accepts every event of a list's members.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ListRule {
    pub list: String,
    pub effect: ListEffect,
    pub pack: String,
    pub policy: String,
    pub rule: String,
    pub action: String,
    /// Whether single entities can be added. An entry of a prefix list would also match other keys.
    pub writable: bool,
    /// Whether the list is used when a request names no lists.
    pub default: bool,
    /// The rules that can change the result when they also match.
    pub overridden_by: Vec<String>,
    /// Whether the rule can be suppressed for a customer.
    pub suppressible: bool,
}

fn effect_of(logic: &RuleLogic, action: &str) -> Option<ListEffect> {
    match logic.outcome(action) {
        Outcome::Accept => Some(ListEffect::Allow),
        Outcome::Reject | Outcome::Block => Some(ListEffect::Block),
        Outcome::None | Outcome::Review => None,
    }
}

/// Returns the action that a rule causes by itself. Points can block an entity but never allow it.
fn action_of<'a>(logic: &'a RuleLogic, rule: &'a Rule) -> Option<&'a String> {
    match &logic.scoring {
        Some(scoring) if rule.precedence == Precedence::Plain => {
            let action = &scoring.level(scoring.score([rule].into_iter()).into()).action;
            let blocks = rule.points > 0 && effect_of(logic, action) == Some(ListEffect::Block);
            (blocks && scoring.formula.is_none()).then_some(action)
        }
        _ => rule.action.as_ref(),
    }
}

/// Returns the names of the rules that can prevent the effect of the rule at `position`.
fn overriding_rules(logic: &RuleLogic, position: usize, effect: ListEffect) -> Vec<String> {
    let rule = &logic.rules[position];
    let overrides = |(index, other): &(usize, &Rule)| {
        let differs = action_of(logic, other).map(|action| effect_of(logic, action) != Some(effect));
        let is_scored = logic.scoring.is_some() && rule.precedence == Precedence::Plain;
        let is_earlier_row = *index < position
            && rule.first_hit_table.is_some()
            && rule.first_hit_table == other.first_hit_table;
        let outranks =
            other.precedence > rule.precedence || other.precedence == rule.precedence && *index < position;

        differs == Some(true) && outranks
            || is_earlier_row && differs != Some(false)
            || is_scored && other.points < 0
    };

    logic.rules.iter().enumerate().filter(overrides).map(|(_, other)| other.name.clone()).collect()
}

/// Returns the rules of a policy that block or allow an entity type by list membership.
pub fn list_rules(source: &EntitySource) -> Vec<ListRule> {
    let policy = &source.policy;
    let logic = &source.policy.logic;
    let mut found = Vec::new();
    for (position, rule) in logic.rules.iter().enumerate().filter(|(_, rule)| !rule.is_demoted()) {
        let lists = BTreeSet::from_iter(logic.program.sufficient_lists(rule.condition));
        for (list, _) in lists.into_iter().filter(|(_, value)| *value == source.path().value) {
            let Some(action) = action_of(logic, rule) else { continue };
            let Some(effect) = effect_of(logic, action) else { continue };
            found.push(ListRule {
                list: policy.sources.lists[list].name.clone(),
                effect,
                pack: policy.id.pack.clone(),
                policy: policy.id.name.clone(),
                rule: rule.name.clone(),
                action: action.clone(),
                writable: policy.sources.lists[list].matching != Matching::Prefix,
                default: false,
                overridden_by: overriding_rules(logic, position, effect),
                suppressible: logic.may_mute(rule),
            });
        }
    }

    // Prefer a general list to one with a specific meaning, such as a sanctions list.
    for (effect, word) in [(ListEffect::Block, "block"), (ListEffect::Allow, "allow")] {
        let candidates = found.iter_mut().filter(|rule| rule.effect == effect && rule.writable);
        if let Some(best) =
            candidates.min_by_key(|rule| (!rule.list.contains(word), rule.overridden_by.len()))
        {
            best.default = true;
        }
    }

    found
}

/// Returns the lists that can hold the keys of a source, given its [`list_rules`].
pub fn lists_of<'a>(source: &'a EntitySource, rules: &'a [ListRule]) -> impl Iterator<Item = &'a ListUse> {
    source.policy.sources.lists.iter().filter(move |list| {
        list.column.eq_ignore_ascii_case(source.events().1) || rules.iter().any(|rule| rule.list == list.name)
    })
}

/// Returns the status of an entity, given the rules for its type.
pub fn status(rules: &[ListRule], memberships: &[ListMembership]) -> Option<EntityStatus> {
    let matched =
        || rules.iter().filter(|rule| memberships.iter().any(|membership| membership.list == rule.list));
    let is_overridden = |rule: &ListRule| {
        matched().any(|other| {
            other.pack == rule.pack && other.policy == rule.policy && rule.overridden_by.contains(&other.rule)
        })
    };

    if matched().any(|rule| rule.effect == ListEffect::Block && !is_overridden(rule)) {
        Some(EntityStatus::Blocked)
    } else {
        matched().next().map(|_| EntityStatus::Allowed)
    }
}

message! {
    /// An unexpired list entry that matches an entity.
    #[derive(Serialize, Deserialize, ToSchema)]
    struct ListMembership {
        list: String,
        /// The key, or a prefix or network that contains it.
        entry: String,
        /// The expiration time, or null if the entry is permanent.
        until: Option<String>,
        reason: Option<String>,
        /// The user or decision that added the entry.
        author: Option<String>,
        /// The time at which the entry was added.
        at: String,
    }
}

message! {
    /// A key to look up in a list.
    #[derive(PartialOrd, Ord)]
    struct ListLookup {
        list: String,
        key: String,
    }
}

system_call! {
    /// Returns the entries that match the lookups of each entity. Must run in partition 0.
    MembershipsRead("@EntityLists") -> Vec<Vec<ListMembership>> {
        entities: Vec<Vec<ListLookup>>,
    }
}

system_call! {
    /// Changes several lists in one transaction.
    ListsChange("@EntityListsChange") -> ListCounts {
        changes: Vec<ListChange>,
    }
}

pub(crate) fn change(tx: &mut MultiTx<'_>, call: ListsChange) -> Result<ListCounts, Abort> {
    call.changes.into_iter().map(|change| lists::change(tx, change)).sum()
}

pub(crate) fn memberships(
    policies: &Policies,
    tx: &Tx<'_>,
    call: &MembershipsRead,
) -> Vec<Vec<ListMembership>> {
    let read = tx.read();
    let now_us = tx.now_us();
    let matches = |ListLookup { list, key }: &ListLookup| {
        let mut uses = policies.iter().flat_map(|policy| &policy.sources.lists);
        let inexact = uses.find(|list_use| list_use.name == *list && list_use.matching != Matching::Exact);
        let matching = inexact.map_or(Matching::Exact, |list_use| list_use.matching);

        let mut found = Vec::new();
        matching.any_entry(clip(key), |entry| {
            if let Some(row) = read.tollgate_lists().get(list, entry)
                && row.until().is_none_or(|until| until > now_us)
            {
                found.push(ListMembership {
                    list: list.clone(),
                    entry: entry.to_string(),
                    until: row.until().map(iso),
                    reason: row.reason().map(String::from),
                    author: row.author().map(String::from),
                    at: iso(row.at()),
                });
            }

            // Continue, because several prefixes or networks can match.
            false
        });

        found
    };

    call.entities.iter().map(|lookups| lookups.iter().flat_map(matches).collect()).collect()
}
