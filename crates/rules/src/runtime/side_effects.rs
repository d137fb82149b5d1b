//! Applies the side effects of matched rules in the decision's transaction: points, tags, list entries and
//! entity column updates. Explanations use the same rule selection to report them.

use super::{
    evaluation::Hits, ledgers::NewEntry, lists, precedence, stored_decision::IdentifiedDecision,
    system_tables::Partitions,
};
use crate::model::{
    DecisionId, Ledger, LedgerKind, Policy, Rule, RuleLogic, SideEffect, clip, decision_id, hex, text_of,
};
use smallvec::SmallVec;
use std::{borrow::Cow, cmp::Reverse};
use tollgate_cel::{Observations, format_duration, is_blank};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLists},
    transaction::Outcome,
};
use tollgate_schema::{catalog::TableId, record::default_value, value::Value};
use tollgate_storage::{Store, dynamic, typed::Access};

/// Applies the side effects of the rules in `hits`. Returns whether anything changed.
#[inline]
pub fn apply(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    hits: &Hits,
) -> Result<bool, Abort> {
    // Most rules write nothing.
    let has_effects = match &hits.counted[..] {
        [] => !policy.logic.otherwise_side_effects.is_empty(),
        hits => hits.iter().any(|hit| !policy.logic.rules[usize::from(*hit)].side_effects.is_empty()),
    };
    if has_effects { apply_all(policy, partitions, decided, hits) } else { Ok(false) }
}

fn apply_all(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    hits: &Hits,
) -> Result<bool, Abort> {
    let mut has_changed = false;
    for (rule, effect) in select_effects(&policy.logic, hits, decided.decision.evaluation.outcome) {
        has_changed |= apply_one(policy, partitions, decided, rule, effect)?;
    }
    Ok(has_changed)
}

/// Returns the side effects to apply for `hits`, each with its rule. The rule is `None` for `[otherwise]`.
fn select_effects<'p>(
    logic: &'p RuleLogic,
    hits: &Hits,
    outcome: Outcome,
) -> impl Iterator<Item = (Option<&'p Rule>, &'p SideEffect)> {
    let rule = |hit: &u16| &logic.rules[usize::from(*hit)];
    let resolution = precedence::resolve(logic, hits.counted.iter().map(rule), outcome);
    let rules = hits.counted.iter().filter(|hit| !hits.unevaluated.contains(hit)).map(rule);

    // If several rules set a column, the first one with the highest precedence wins.
    let mut writing: SmallVec<&Rule, 8> =
        rules.filter(|rule| !rule.side_effects.is_empty() && resolution.allows_side_effects(rule)).collect();
    writing.sort_by_key(|rule| Reverse(rule.precedence));

    let from_rules =
        writing.into_iter().flat_map(|rule| rule.side_effects.iter().map(move |effect| (Some(rule), effect)));
    let otherwise: &[SideEffect] = if hits.counted.is_empty() { &logic.otherwise_side_effects } else { &[] };
    let otherwise = otherwise.iter().map(|effect| (None, effect));
    let mut columns = Vec::new();

    from_rules.chain(otherwise).filter(move |(_, effect)| match **effect {
        // Penalties and tags apply to any outcome, but only an accepted event earns rewards.
        SideEffect::AddPoints { .. } => outcome == Outcome::Accept || !effect.is_reward(),
        SideEffect::List { .. } => true,
        SideEffect::Set { entity, column, .. } => {
            let is_first = !columns.contains(&(entity, column));
            columns.push((entity, column));
            is_first
        }
    })
}

/// Describes each side effect in a sentence. Points are shown before capping, because the decision does not
/// record the capped amount.
pub fn describe(policy: &Policy, hits: &Hits, outcome: Outcome, event: &[Value]) -> Vec<String> {
    let describe_one = |(rule, effect): (Option<&Rule>, &SideEffect)| {
        let key = text_of(&event[effect.key(&policy.sources.entities)])?;
        let description = match effect {
            SideEffect::AddPoints { entity, ledger, points, .. } => {
                let holder = &policy.sources.entities[*entity];
                let ledger = &holder.ledgers[*ledger];
                let holder = &holder.name;
                let name = &ledger.name;
                let duration = format_duration(ledger.duration_us);

                match ledger.kind {
                    LedgerKind::Tag => format!("tags this {holder} as {name} for {duration}"),
                    _ => {
                        format!(
                            "gives this {holder} {points} {name} for {duration}, subject to the ledger's \
                             limits"
                        )
                    }
                }
            }
            SideEffect::List { list, value, duration_us } => {
                let column = &policy.event.names[*value];
                let list = &policy.sources.lists[*list];
                list.matching.entry_of_event(&key)?;
                format!("adds this {column} to list {} for {}", list.name, format_duration(*duration_us))
            }
            SideEffect::Set { name, value, .. } => format!("sets {name} to {value}"),
        };

        Some(format!("{} {description}.", rule.map_or("[otherwise]", |rule| &rule.name)))
    };

    select_effects(&policy.logic, hits, outcome).filter_map(describe_one).collect()
}

fn apply_one(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    rule: Option<&Rule>,
    effect: &SideEffect,
) -> Result<bool, Abort> {
    let event = &decided.decision.event;
    let now_us = partitions.now_us;
    let as_of_us = partitions.as_of_us();
    let key = &event[effect.key(&policy.sources.entities)];
    let Some(holder) = text_of(key).filter(|_| !is_blank(key)) else { return Ok(false) };
    let name = rule.map_or("", |rule| &rule.name);
    let reason = rule.and_then(|rule| rule_reason(&policy.logic, rule, decided));

    match *effect {
        SideEffect::AddPoints { entity, ledger, points, counterpart, .. } => {
            let ledger = &policy.sources.entities[entity].ledgers[ledger];
            // The counterpart's column can store the holder's own key in a normalized spelling.
            let is_holder = |value: usize| {
                let spelling = policy.event.normalizer(&policy.event.names[value]).apply(&holder);
                text_of(&event[value]).is_some_and(|other| other == spelling)
            };
            if counterpart.is_some_and(is_holder) {
                return Ok(false);
            }

            // A NULL counterpart becomes blank, which earns nothing. `None` would skip that check.
            let counterpart = counterpart.map(|value| text_of(&event[value]).unwrap_or_default());
            let entry = NewEntry {
                id: entry_id(policy, partitions, decided, name, entity, ledger)?,
                holder: &holder,
                points,
                duration_us: ledger.duration_us,
                decision: policy.trigger.schedule.is_none().then_some(&decided.id),
                rule: Some(name),
                counterpart: counterpart.as_deref(),
                reason: reason.as_deref(),
                ..NewEntry::default()
            };

            ledger.add_entry(&mut partitions.for_key(key), entry, as_of_us)
        }
        SideEffect::List { list, duration_us, .. } => {
            let list = &policy.sources.lists[list];
            let Some(entry) = &list.matching.entry_of_event(&holder) else { return Ok(false) };
            let row = TollgateLists {
                list: &list.name,
                entry,
                until: Some(as_of_us + duration_us),
                reason: Some(clip(reason.as_deref().unwrap_or(name))),
                author: None,
                at: now_us,
                retained_until: Some(now_us + duration_us),
            };
            lists::add_for_decision(partitions, &decided.id, row)
        }
        SideEffect::Set { entity, column, ref value, .. } => {
            let table = policy.sources.entities[entity]
                .row
                .expect("the compiler checked that the entity has a row table");
            set_columns(partitions.for_key(key).store_mut(), table, key, [(column, value)], now_us)
        }
    }
}

/// Derives a ledger entry ID from the decision and rule, which makes the write idempotent.
fn entry_id(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    IdentifiedDecision { id, decision }: &IdentifiedDecision<'_>,
    rule: &str,
    entity: usize,
    ledger: &Ledger,
) -> Result<DecisionId, Abort> {
    // Event IDs are unique only within a partition, so the hash also includes the customer key. For ledgers
    // of other entities, such as merchants, it includes the partition number instead. Otherwise, anyone who
    // can read those ledgers could recover the customer key from an entry ID by brute force.
    let entity = &policy.sources.entities[entity];
    let customer = &decision.event[policy.event.home];
    let home = partitions.index_of(customer);
    let cause = if entity.is_home {
        format!("{} {rule} {customer}", hex(id))
    } else {
        format!("{} {rule} in {home}", hex(id))
    };

    let entry = decision_id(&ledger.full_name, &cause);
    let existing_us = partitions
        .for_key(&decision.event[entity.value])
        .read()
        .tollgate_ledgers()
        .get(&entry)
        .map(|row| row.at());
    let Some(existing_us) = existing_us else { return Ok(entry) };

    // The ID of a scheduled run includes its period, so the existing entry has the same cause.
    if policy.trigger.schedule.is_some() {
        return Ok(entry);
    }

    // Entries outlive their events, so the existing entry may belong to an earlier event with the same ID.
    let stored = policy.sources.system_tables.decision(partitions.store(home), id)?;
    let decided_us = stored.map_or(decision.decided_us, |stored| stored.decided_us);
    let is_same_event = decided_us <= existing_us;

    Ok(if is_same_event {
        entry
    } else {
        decision_id(&ledger.full_name, &format!("{cause} at {decided_us}"))
    })
}

fn rule_reason<'p>(
    logic: &'p RuleLogic,
    rule: &Rule,
    IdentifiedDecision { decision, .. }: &IdentifiedDecision<'_>,
) -> Option<Cow<'p, str>> {
    let reason = rule.reason?;
    let observations = Observations::decode(&logic.program, &decision.observations).ok()?;
    Some(logic.program.text(reason, &decision.event, decision.at_us, &observations))
}

/// Sets columns of an entity's row and returns whether anything changed. A missing row is created unless it
/// would contain only defaults.
pub fn set_columns<'v>(
    store: &mut Store,
    table: TableId,
    key: &Value,
    columns: impl IntoIterator<Item = (usize, &'v Value)>,
    now_us: i64,
) -> Result<bool, Abort> {
    let definition = store.catalog().table(table);
    let mut row = dynamic::find(store, table, std::slice::from_ref(key))?.unwrap_or_else(|| {
        let mut row: Vec<Value> =
            definition.columns.iter().map(|column| default_value(column, now_us)).collect();
        row[dynamic::lookup_columns(definition)[0]] = key.clone();
        row
    });

    row.truncate(definition.visible().len());
    let mut has_changed = false;
    for (column, value) in columns {
        has_changed |= row[column] != *value;
        row[column] = value.clone();
    }

    if has_changed {
        dynamic::upsert(store, table, &row, &[], now_us)?;
    }

    Ok(has_changed)
}
