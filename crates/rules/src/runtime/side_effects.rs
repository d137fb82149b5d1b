//! Applies the side effects of rule hits in the decision's transaction: points, tags, list entries and entity
//! column updates. Explanations use the same rule selection to report them.

use super::{
    ledgers::NewEntry, lists, precedence, stored_decision::IdentifiedDecision, system_tables::Partitions,
};
use crate::model::{
    DecisionId, Ledger, LedgerKind, Policy, Rule, RuleLogic, SideEffect, clip, decision_id, hex, text_of,
};
use smallvec::SmallVec;
use std::{borrow::Cow, cmp::Reverse};
use tollgate_cel::{Observations, span_text};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLists},
    transaction::Outcome,
};
use tollgate_schema::{catalog::TableId, record::default_value, value::Value};
use tollgate_storage::{Store, dynamic, typed::Access};

/// Does what the rules at these positions say. Whether that has changed anything.
#[inline]
pub(crate) fn draw_consequences(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    hits: &[u16],
) -> Result<bool, Abort> {
    // Most rules write nothing.
    let has_some = match hits {
        [] => !policy.logic.otherwise_consequences.is_empty(),
        hits => hits.iter().any(|hit| !policy.logic.rules[usize::from(*hit)].consequences.is_empty()),
    };
    if has_some { draw_all(policy, partitions, decided, hits) } else { Ok(false) }
}

fn draw_all(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    hits: &[u16],
) -> Result<bool, Abort> {
    let mut has_changed = false;
    for (rule, consequence) in consequences_of(&policy.logic, hits, decided.decision.judgement.outcome) {
        has_changed |= draw(policy, partitions, decided, rule, consequence)?;
    }
    Ok(has_changed)
}

/// What is written if the rules at these positions hit, each with its rule; `None` is `[otherwise]`.
fn consequences_of<'p>(
    logic: &'p RuleLogic,
    hits: &[u16],
    outcome: Outcome,
) -> impl Iterator<Item = (Option<&'p Rule>, &'p SideEffect)> {
    let rules = hits.iter().map(|hit| &logic.rules[usize::from(*hit)]);
    let ruling = precedence::ruling(logic, rules.clone(), outcome);
    // Of the rules that set a column, the first of the strongest counts.
    let mut writing: SmallVec<[&Rule; 8]> =
        rules.filter(|rule| !rule.consequences.is_empty() && ruling.lets_write(rule)).collect();
    writing.sort_by_key(|rule| Reverse(rule.precedence));
    let of_rules =
        writing.into_iter().flat_map(|rule| rule.consequences.iter().map(move |one| (Some(rule), one)));
    let otherwise = logic.otherwise_consequences.iter().filter(|_| hits.is_empty()).map(|one| (None, one));
    let mut columns = Vec::new();
    of_rules.chain(otherwise).filter(move |(_, consequence)| match **consequence {
        SideEffect::Give { .. } => outcome == Outcome::Accept || !consequence.is_reward(),
        SideEffect::List { .. } => true,
        SideEffect::Set { entity, column, .. } => {
            let is_first = !columns.contains(&(entity, column));
            columns.push((entity, column));
            is_first
        }
    })
}

/// The same in sentences. How much room a ledger had is not kept with a decision, so they don't say that.
pub(crate) fn tell_consequences(
    policy: &Policy,
    hits: &[u16],
    outcome: Outcome,
    event: &[Value],
) -> Vec<String> {
    let tell = |(rule, consequence): (Option<&Rule>, &SideEffect)| {
        let key = text_of(&event[consequence.key(&policy.sources.entities)])?;
        let what = match consequence {
            SideEffect::Give { entity, ledger, points, .. } => {
                let holder = &policy.sources.entities[*entity];
                let ledger = &holder.ledgers[*ledger];
                let (holder, name, lasts) = (&holder.name, &ledger.name, span_text(ledger.lasts_us));
                match ledger.kind {
                    LedgerKind::Tag => format!("tags this {holder} as {name} for {lasts}"),
                    _ => {
                        format!("gives this {holder} {points} {name} for {lasts}, as far as its limits allow")
                    }
                }
            }
            SideEffect::List { list, value, lasts_us } => {
                let (column, list) = (&policy.event.names[*value], &policy.sources.lists[*list]);
                list.matching.entry_of_event(&key)?;
                format!("puts this {column} on the list {} for {}", list.name, span_text(*lasts_us))
            }
            SideEffect::Set { name, value, .. } => format!("sets {name} to {value}"),
        };
        Some(format!("{} {what}.", rule.map_or("[otherwise]", |rule| &rule.name)))
    };
    consequences_of(&policy.logic, hits, outcome).filter_map(tell).collect()
}

fn draw(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    decided: &IdentifiedDecision<'_>,
    rule: Option<&Rule>,
    consequence: &SideEffect,
) -> Result<bool, Abort> {
    let (event, now_us) = (&decided.decision.event, partitions.now_us);
    let key = &event[consequence.key(&policy.sources.entities)];
    let Some(holder) = text_of(key) else { return Ok(false) };
    let (name, reason) =
        (rule.map_or("", |rule| &rule.name), rule.and_then(|rule| rule_reason(&policy.logic, rule, decided)));
    match *consequence {
        SideEffect::Give { entity, ledger, points, counterpart, .. } => {
            let ledger = &policy.sources.entities[entity].ledgers[ledger];
            let counterpart = counterpart.map(|value| text_of(&event[value]).unwrap_or_default());
            let entry = NewEntry {
                id: entry_id(policy, partitions, decided, name, entity, ledger)?,
                holder: &holder,
                points,
                lasts_us: ledger.lasts_us,
                decision: policy.trigger.schedule.is_none().then_some(&decided.id),
                rule: Some(name),
                counterpart: counterpart.as_deref(),
                reason: reason.as_deref(),
                author: None,
            };
            ledger.give(&mut partitions.of(key), entry)
        }
        SideEffect::List { list, lasts_us, .. } => {
            let list = &policy.sources.lists[list];
            let Some(entry) = &list.matching.entry_of_event(&holder) else { return Ok(false) };
            let (until, reason) = (Some(now_us + lasts_us), Some(clip(reason.as_deref().unwrap_or(name))));
            let row = TollgateLists { list: &list.name, entry, until, reason, author: None, at: now_us };
            lists::put_for(partitions, &decided.id, row)
        }
        SideEffect::Set { entity, column, ref value, .. } => {
            let table = policy.sources.entities[entity].row.expect("it was checked");
            set_columns(partitions.of(key).store_mut(), table, key, [(column, value)], now_us)
        }
    }
}

/// The same cause makes the same entry, and so makes it once.
fn entry_id(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    IdentifiedDecision { id, decision }: &IdentifiedDecision<'_>,
    rule: &str,
    entity: usize,
    ledger: &Ledger,
) -> Result<DecisionId, Abort> {
    // Events of several customers may have one id, but not in one partition; and by a customer's key in
    // it, whoever reads the ledger of a shop could try who that was.
    let (entity, customer) = (&policy.sources.entities[entity], &decision.event[policy.event.home]);
    let home = partitions.place_of(customer);
    let cause = match entity.is_home {
        true => format!("{} {rule} {customer}", hex(id)),
        false => format!("{} {rule} in {home}", hex(id)),
    };
    let entry = decision_id(&ledger.full_name, &cause);
    let given_us =
        partitions.of(&decision.event[entity.value]).read().tollgate_ledgers().get(&entry).map(|it| it.at());
    let Some(given_us) = given_us.filter(|_| policy.trigger.schedule.is_none()) else { return Ok(entry) };
    // Entries outlive their events, so an earlier one may have had this id.
    let kept = policy.sources.own_tables.decision(partitions.store(home), id)?;
    let decided_us = kept.map_or(decision.decided_us, |kept| kept.decided_us);
    let is_of_this_event = decided_us <= given_us;
    Ok(if is_of_this_event {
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
    let (reason, seen) = (rule.reason?, Observations::decode(&logic.program, &decision.seen).ok()?);
    Some(logic.program.text(reason, &decision.event, decision.at_us, &seen))
}

/// Sets columns of an entity's row. No row is made that would hold nothing but defaults. Whether anything has
/// changed.
pub(crate) fn set_columns<'v>(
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
        has_changed |= std::mem::replace(&mut row[column], value.clone()) != *value;
    }
    if has_changed {
        dynamic::upsert(store, table, &row, &[], now_us)?;
    }
    Ok(has_changed)
}
