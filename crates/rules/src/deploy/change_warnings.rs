//! Warnings about state that is lost or reinterpreted when one set of policies replaces another.

use crate::model::{Matching, Policies, Policy};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_cel::{Operand, format_duration};
use tollgate_schema::catalog::{Catalog, TableDef, TableId};

/// Returns the warnings for replacing `policies` with `after`, including the breaking changes.
pub fn find(policies: &Policies, after: &Policies) -> Vec<String> {
    breaking_changes(policies, after)
        .chain(changed_inputs(policies, after, false))
        .chain(multi_partition_warnings(policies, after))
        .collect()
}

/// Describes the changes after which rules lose or misread stored state. They require the user's consent.
pub fn breaking_changes(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    orphaned_decisions(policies, after)
        .chain(changed_inputs(policies, after, true))
        .chain(moved_fields(policies, after))
        .chain(lost_timers(policies, after))
        .chain(renamed_actions(policies, after))
        .chain(changed_ledgers(policies, after))
        .chain(changed_lists(policies, after))
        .chain(ignored_initial_entries(policies, after))
}

/// Returns a warning for each policy that would accept a call with positional values for other fields.
fn moved_fields(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    policies.iter().filter(|old| old.stores_decisions()).filter_map(|old| {
        let new = after.get(&old.id.pack, &old.id.name)?;
        let fields = [old, new].map(|policy| policy.event.fields());

        // A call fails unless both versions accept its number of values.
        let count = fields[0].len().min(fields[1].len());
        if !fields.iter().all(|fields| fields[count..].iter().all(|field| field.omittable)) {
            return None;
        }

        let (was, now) = moved_field(old, new, count)?;
        Some(format!(
            "the fields of {} changed their order, so callers that pass values by position would send {was} \
             as {now}; keep the order, and add new fields at the end",
            old.id.full_name
        ))
    })
}

/// Returns the old and the new name of the first of `count` positions that changes its meaning. A field that
/// is renamed in place keeps its meaning.
pub fn moved_field<'p>(old: &'p Policy, new: &'p Policy, count: usize) -> Option<(&'p str, &'p str)> {
    let names = |policy: &'p Policy| policy.event.fields().iter().map(|field| field.name.as_str());
    let has = |policy, name: &str| names(policy).any(|known| known.eq_ignore_ascii_case(name));

    let mut positions = names(old).zip(names(new)).take(count);
    positions.find(|(was, now)| !was.eq_ignore_ascii_case(now) && (has(new, was) || has(old, now)))
}

/// Returns whether `new` computes the event ID, an entity key or the column of a list differently.
fn changes_keys(old: &Policy, new: &Policy) -> bool {
    let positions = old.sources.entities.iter().map(|entity| entity.value).chain(old.event.id);
    let keys = positions.filter_map(|position| old.event.names.get(position));
    keys.chain(old.sources.lists.iter().map(|list| &list.column))
        .any(|column| new.event.computes_differently(&old.event, column))
}

/// Returns a warning for each policy with changed inputs. `of_keys` selects either the policies whose keys
/// are affected or the others, where a change such as a new exchange rate is routine.
fn changed_inputs(policies: &Policies, after: &Policies, of_keys: bool) -> impl Iterator<Item = String> {
    policies.iter().filter_map(move |old| {
        let new = after.get(&old.id.pack, &old.id.name).filter(|new| changes_keys(old, new) == of_keys)?;
        let columns = new.event.changed_inputs(&old.event)?;
        Some(format!(
            "{} now computes {columns} differently: stored events and list entries keep their values, so \
             windows, lists and retries may not match them",
            old.id.full_name
        ))
    })
}

/// Describes the new computed columns that rules read from earlier events, which have no value there. This is
/// a breaking change, because a limit on such a column would start again from zero.
pub fn unfilled_columns(policies: &Policies, after: &Policies, catalog: &Catalog) -> Vec<String> {
    let mut warnings = Vec::new();
    for new in after.iter() {
        let event = &new.event;
        let Some(old) = policies.iter().find(|old| old.event.table_name == event.table_name) else {
            continue;
        };
        let table = catalog.table(event.table);

        for assignment in event.inputs.iter().flat_map(|inputs| &inputs.assignments) {
            let name = &event.names[assignment.slot];
            let is_new = !old.event.column_names.contains(name);
            if is_new && event.column_of(assignment.slot).is_some_and(|column| reads_past(new, table, column))
            {
                warnings.push(format!(
                    "{} reads the new computed column {name} from earlier events, which have no value there, so \
                     its limits would not count them; first deploy the column with the old rules, fill it with \
                     UPDATE, and then deploy the new rules",
                    new.id.full_name
                ));
            }
        }
    }

    warnings
}

/// Returns whether a policy reads a column of its event table, which is `table`, from a history.
fn reads_past(policy: &Policy, table: &TableDef, column: usize) -> bool {
    policy.sources.entities.iter().enumerate().any(|(entity, path)| {
        let mut histories = path.histories.iter().enumerate();
        histories.any(|(history, source)| {
            source.table == policy.event.table
                && policy.logic.program.reads_column((entity, history), table, column)
        })
    })
}

/// Returns a warning for each policy that changes from single-partition to multi-partition.
pub fn multi_partition_warnings(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let is_slower = |old: &Policy| {
        old.trigger.routing.is_single_partition
            && after
                .get(&old.id.pack, &old.id.name)
                .is_some_and(|new| !new.trigger.routing.is_single_partition)
    };

    policies.iter().filter(move |old| is_slower(old)).map(|old| {
        let name = &old.id.full_name;
        format!(
            "{name} now runs as a multi-partition transaction, which uses more CPU, because active or shadow \
             rules need data in other partitions"
        )
    })
}

/// Returns a warning for each removed delay, whose pending timers will be discarded.
fn lost_timers(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let pairs =
        policies.iter().filter_map(|policy| Some((policy, after.get(&policy.id.pack, &policy.id.name)?)));
    pairs.flat_map(|(policy, next)| {
        let delays = policy.follow_ups.iter().map(|follow_up| follow_up.delay_us);
        delays.filter(|delay_us| next.follow_ups.iter().all(|follow_up| follow_up.delay_us != *delay_us)).map(
            |delay_us| {
                format!(
                    "{} no longer has a rule with delay {}, so its pending timers will be discarded; keep \
                     the old rule until they have fired",
                    policy.id.full_name,
                    format_duration(delay_us)
                )
            },
        )
    })
}

/// Describes the `suppressed` rules that are renamed, or whose name passes to another rule. Inserting or
/// deleting a row of a decision table does both.
pub fn renamed_rules(policies: &Policies, after: &Policies, suppressed: &[String]) -> Vec<String> {
    let mut warnings = Vec::new();
    for previous in policies.iter() {
        let Some(next) = after.get(&previous.id.pack, &previous.id.name) else { continue };
        let old = conditions(previous);
        let new = conditions(next);

        for name in suppressed {
            let Some(old_condition) = old.get(name) else { continue };
            let new_condition = new.get(name);
            let has_moved = new.values().any(|condition| condition == old_condition);
            let is_taken = old.values().any(|condition| Some(condition) == new_condition);

            if new_condition != Some(old_condition) && (has_moved || is_taken) {
                warnings.push(format!(
                    "rule {name} was renamed or renumbered, and its suppressions do not follow it"
                ));
            }
        }
    }

    warnings
}

/// Returns the condition of each rule, keyed by `pack.policy.rule`.
fn conditions(policy: &Policy) -> BTreeMap<String, &str> {
    let rules = policy.with_follow_ups().flat_map(|part| &part.logic.rules);
    rules.map(|rule| (format!("{}.{}", policy.id.full_name, rule.name), rule.when.as_str())).collect()
}

/// Returns a warning for each action that appears to be renamed, both in decisions and in the rules that test
/// for it.
fn renamed_actions(policies: &Policies, after: &Policies) -> Vec<String> {
    let compared_before = compared_strings(policies);
    let compared_after = compared_strings(after);
    let mut warnings = Vec::new();
    for (previous, next) in
        policies.iter().filter_map(|policy| Some((policy, after.get(&policy.id.pack, &policy.id.name)?)))
    {
        let [old, new] = [previous, next].map(|policy| {
            BTreeSet::from_iter(
                policy.logic.actions.iter().map(|(action, _)| (policy.event.table, &**action)),
            )
        });

        // A rename shows as a new action that rules test for, and a removed one that they no longer do.
        if new.difference(&old).any(|action| compared_after.contains(action)) {
            let removed = old
                .difference(&new)
                .filter(|action| compared_before.contains(action) && !compared_after.contains(action));

            warnings.extend(removed.map(|(_, action)| {
                format!(
                    "earlier events of {} still have action {action}, which no rule tests for anymore; if \
                     you renamed it, test for both names",
                    previous.id.full_name
                )
            }));
        }
    }

    warnings
}

/// Returns the string literals that rules compare with history columns, each with the history's table.
fn compared_strings(policies: &Policies) -> BTreeSet<(TableId, &str)> {
    let readers = policies.iter().flat_map(|policy| policy.with_follow_ups());
    let compared = readers.flat_map(|reader| {
        reader.logic.program.text_comparisons().into_iter().filter_map(|comparison| {
            match comparison.operand {
                Operand::Column(column) => Some((
                    reader.sources.entities[column.entity].histories[column.history].table,
                    comparison.text,
                )),
                Operand::Variable(_) => None,
            }
        })
    });

    compared.collect()
}

/// Returns a warning for each ledger that was removed or whose kind or entity changed.
fn changed_ledgers(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let remaining = after.ledgers();
    policies.ledgers().into_iter().filter_map(move |(name, ledger)| match remaining.get(name) {
        None => Some(format!("ledger {name} was removed; if you renamed it, its entries do not carry over")),
        Some(next) => (next.kind != ledger.kind || next.entity != ledger.entity).then(|| {
            format!(
                "ledger {name} changed its kind or entity, but its existing entries still apply to any \
                 holder with the same key; if this is unintended, roll back and use a new name"
            )
        }),
    })
}

/// Returns a warning for each list whose match mode or type changed.
fn changed_lists(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let described = |form| match form {
        (Matching::Exact, None) => "strings".to_string(),
        (Matching::Exact, Some(number_type)) => format!("values of type {number_type}"),
        (Matching::Prefix, _) => "prefixes".to_string(),
        (Matching::Network, _) => "networks".to_string(),
    };

    initial_entries(policies).into_keys().filter_map(move |list| {
        let old = described(policies.list_format(list)?);
        let new = described(after.list_format(list)?);
        (old != new).then(|| {
            format!(
                "list {list} changed from {old} to {new}, but existing entries are not converted and may \
                 match differently; review them at /api/v1/lists/{list} and re-add those that you need"
            )
        })
    })
}

/// Returns a warning for each existing list whose `first` entries changed.
fn ignored_initial_entries(policies: &Policies, after: &Policies) -> Vec<String> {
    let new_entries = initial_entries(after);
    let warning = |(list, before)| {
        let changed: Vec<_> = new_entries.get(list)?.symmetric_difference(&before).collect();
        let example = changed.first()?;
        let more = if changed.len() > 1 { format!(" and {} more", changed.len() - 1) } else { String::new() };

        Some(format!(
            "list {list} is unchanged because `first` applies only when a list is created; update \
             '{example}'{more} at /api/v1/lists/{list} or in the console"
        ))
    };

    initial_entries(policies).into_iter().filter_map(warning).collect()
}

/// Returns the initial entries, keyed by list name.
fn initial_entries(policies: &Policies) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut entries: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for list in policies.iter().flat_map(|policy| &policy.sources.lists) {
        entries.entry(&list.name).or_default().extend(list.initial_entries.iter().map(String::as_str));
    }
    entries
}

/// Returns a warning for each policy whose existing decisions the new version will not recognize.
fn orphaned_decisions(policies: &Policies, after: &Policies) -> impl Iterator<Item = String> {
    let id_of = |policy: &Policy| policy.event.id.map(|id| policy.event.names[id].clone());
    policies.iter().filter(|policy| policy.stores_decisions()).filter_map(move |policy| {
        let name = &policy.id.full_name;
        match after.get(&policy.id.pack, &policy.id.name) {
            None => Some(format!(
                "policy {name} was removed: its timers, open reviews and suppressions end, and reports \
                 and backtests exclude its decisions; if you renamed it, they do not carry over"
            )),
            Some(next) if next.event.table_name != policy.event.table_name => Some(format!(
                "{name} uses a different table: a retry of an earlier event will be decided again, and \
                 earlier decisions may expire according to the TTL of {}",
                next.event.table_name
            )),
            Some(next) => (id_of(next) != id_of(policy)).then(|| {
                format!("{name} uses a different `id`: a retry of an earlier event will be decided again")
            }),
        }
    })
}
