//! Warnings about state that is lost or reinterpreted when one set of policies replaces another.

use crate::model::{EventTable, Matching, Policies, Policy};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_cel::{Operand, span_text};
use tollgate_schema::catalog::TableId;

/// What whoever replaces these policies by others may expect, and will not get.
pub fn find(policies: &Policies, after: &Policies) -> Vec<String> {
    let of_state = lost_timers(policies, after)
        .chain(forgotten_actions(policies, after))
        .chain(changed_ledgers(policies, after))
        .chain(changed_lists(policies, after))
        .chain(slower_in(policies, after));
    let of_tokens = tokens_lacking_in(policies, after).into_iter().chain(tokens_lacking_in(after, policies)).map(|column| {
            format!(
                "{column} changes between a token and the number in clear: windows, ledgers and lists do not find \
                 what was kept the other way, and an earlier event that comes again is refused or decided again"
            )
        });
    losses(policies, after)
        .chain(of_tokens)
        .chain(of_state)
        .chain(ignored_first_entries(policies, after))
        .collect()
}

/// The columns that these policies keep as tokens and the others in clear, as `TABLE.column`.
pub fn tokens_lacking_in(policies: &Policies, others: &Policies) -> BTreeSet<String> {
    let columns = |policies: &Policies, are_tokens: bool| -> BTreeSet<String> {
        let events = policies.iter().filter(|policy| policy.keeps_decisions()).map(|policy| &policy.event);
        let of_event = |event: &EventTable| {
            let names = event.names.iter().enumerate();
            let names = names.filter(|(position, _)| event.tokens.contains(position) == are_tokens);
            Vec::from_iter(names.map(|(_, name)| format!("{}.{name}", event.table_name)))
        };
        events.flat_map(of_event).collect()
    };
    &columns(policies, true) & &columns(others, false)
}

/// A warning for each policy that has needed one partition so far, and needs all from now on.
pub fn slower_in(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let is_slower = |was: &Policy| {
        was.trigger.is_local && after.get(&was.id.pack, &was.id.name).is_some_and(|now| !now.trigger.is_local)
    };
    policies.iter().filter(move |was| is_slower(was)).map(|was| {
        let name = &was.id.full_name;
        format!("{name} now judges one event at a time: its rules, or their shadow, need all partitions")
    })
}

/// A warning for each delay that events may be waiting for, and that no rule has any more.
fn lost_timers(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let pairs =
        policies.iter().filter_map(|policy| Some((policy, after.get(&policy.id.pack, &policy.id.name)?)));
    pairs.flat_map(|(policy, next)| {
            let delays = policy.follow_ups.iter().map(|later| later.delay_us);
            delays.filter(|delay_us| next.follow_ups.iter().all(|later| later.delay_us != *delay_us)).map(|delay_us| {
                format!(
                    "no rule of {} runs after {} any more, so the events that wait for that are let go: to have them \
                     judged, keep the old rule for so long",
                    policy.id.full_name,
                    span_text(delay_us)
                )
            })
        })
}

/// A warning for each action that gets another name, in the decisions and in the rules that look for it.
fn forgotten_actions(policies: &Policies, after: &Policies) -> Vec<String> {
    let (sought_before, sought_now) = (sought_texts(policies), sought_texts(after));
    let mut warnings = Vec::new();
    for (was, now) in policies.iter().filter_map(|it| Some((it, after.get(&it.id.pack, &it.id.name)?))) {
        let [old, new] = [was, now].map(|it| {
            BTreeSet::from_iter(it.logic.actions.iter().map(|(action, _)| (it.event.table, &**action)))
        });
        if new.difference(&old).any(|action| sought_now.contains(action)) {
            let forgotten =
                old.difference(&new).filter(|it| sought_before.contains(it) && !sought_now.contains(it));
            warnings.extend(forgotten.map(|(_, action)| {
                format!(
                    "earlier events of {} keep the action {action}, which no rule looks for any more: if it \
                         only has another name now, ask for both",
                    was.id.full_name
                )
            }));
        }
    }
    warnings
}

/// The texts that rules look for in the rows of histories, each behind its table.
fn sought_texts(policies: &Policies) -> BTreeSet<(TableId, &str)> {
    let readers = policies.iter().flat_map(|policy| policy.with_follow_ups());
    let sought = readers.flat_map(|reader| {
        reader.logic.program.text_comparisons().into_iter().filter_map(|it| match it.operand {
            Operand::Column(of) => {
                Some((reader.sources.entities[of.entity].histories[of.history].table, it.text))
            }
            Operand::Variable(_) => None,
        })
    });
    sought.collect()
}

/// A warning for each ledger that is gone, or whose entries would mean something else.
fn changed_ledgers(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let now = after.ledgers();
    policies.ledgers().into_iter().filter_map(move |(name, ledger)| match now.get(name) {
            None => Some(format!("the ledger {name} is gone: one of another name does not take its entries over")),
            Some(next) => ((next.kind, &next.entity) != (ledger.kind, &ledger.entity)).then(|| {
                format!(
                    "the ledger {name} is of another kind or entity now, and its entries count for whoever has their \
                     key: if that is not meant, roll back and give it another name"
                )
            }),
        })
}

/// A warning for each list whose entries are read in another way now.
fn changed_lists(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let described = |form| match form {
        (Matching::Exact, None) => "texts".to_string(),
        (Matching::Exact, Some(number_type)) => format!("numbers of the type {number_type}"),
        (Matching::Prefix, _) => "prefixes".to_string(),
        (Matching::Network, _) => "networks".to_string(),
    };
    first_entries(policies).into_keys().filter_map(move |list| {
            let (was, is) = (described(policies.list_form(list)?), described(after.list_form(list)?));
            (was != is).then(|| {
                format!(
                    "the list {list} had {was} and has {is} now, but its entries stay as they were written: some may \
                     match nothing, or more. Look them over at /api/v1/lists/{list}, and put those again that are to count"
                )
            })
        })
}

/// A warning for each list that is there already, and whose `first` entries are others now.
fn ignored_first_entries(policies: &Policies, after: &Policies) -> Vec<String> {
    let now = first_entries(after);
    let warning = |(list, before)| {
        let changed: Vec<_> = now.get(list)?.symmetric_difference(&before).collect();
        let example = changed.first()?;
        let more = if changed.len() > 1 { format!(" and {} more", changed.len() - 1) } else { String::new() };
        Some(format!(
            "the list {list} stays as it is, for `first` counts only when a list is made: change '{example}'{more} \
                 at /api/v1/lists/{list}, or in the console"
        ))
    };
    first_entries(policies).into_iter().filter_map(warning).collect()
}

/// By the name of the list.
fn first_entries(policies: &Policies) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut entries: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for list in policies.iter().flat_map(|policy| &policy.sources.lists) {
        entries.entry(&list.name).or_default().extend(list.first.iter().map(String::as_str));
    }
    entries
}

/// A warning for each policy whose earlier decisions those that come after it will not take for theirs.
fn losses(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let id_of = |policy: &Policy| policy.event.id.map(|id| policy.event.names[id].clone());
    policies.iter().filter(|policy| policy.keeps_decisions()).filter_map(move |policy| {
        let name = &policy.id.full_name;
        match after.get(&policy.id.pack, &policy.id.name) {
            None => Some(format!(
                "the policy {name} is gone: its timers, open reviews and suppressions end, and reports and \
                     back-tests leave its decisions out. One of another name does not take them over"
            )),
            Some(next) if next.event.table_name != policy.event.table_name => Some(format!(
                "{name} has another table: an earlier event that comes again is decided again, and its \
                     decision may go by the TTL of {}",
                next.event.table_name
            )),
            Some(next) => (id_of(next) != id_of(policy)).then(|| {
                format!("{name} has another `id`: an earlier event that comes again is decided again")
            }),
        }
    })
}
