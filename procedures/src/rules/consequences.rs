//! What rules write when they hit, in the transaction that judges: points, tags, entries of lists, columns of
//! entities' rows. Explanations tell of it by the same choice of rules.

use super::{
    decide::Decided,
    decision_id, hex,
    language::{Observations, Read, span_text},
    ledgers::{Ledger, LedgerKind, NewEntry},
    lists,
    own_tables::{Partitions, clip, text_of},
    policy::{EntityPath, Policy, Rule},
    stored::DecisionId,
};
use crate::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLists},
    transaction::Outcome,
};
use smallvec::SmallVec;
use std::{borrow::Cow, cmp::Reverse};
use tollgate_schema::{
    catalog::TableId, dynamic, record::default_value, store::Store, typed::Access, value::Value,
};

/// Numbers are positions among the policy's entities and lists, an entity's ledgers, and the event's values.
#[derive(Debug)]
pub(super) enum Consequence {
    Give { entity: usize, ledger: usize, points: i64, counterpart: Option<usize> },
    List { list: usize, value: usize, lasts_us: i64 },
    Set { entity: usize, column: usize, name: String, value: Value },
}

impl Consequence {
    /// Whether it stays in the event's partition.
    pub(super) fn is_local(&self, entities: &[EntityPath]) -> bool {
        match self {
            Consequence::Give { entity, .. } | Consequence::Set { entity, .. } => entities[*entity].is_home,
            Consequence::List { .. } => false,
        }
    }

    /// Which of the event's values says whom it is about.
    fn key(&self, entities: &[EntityPath]) -> usize {
        match self {
            Consequence::Give { entity, .. } | Consequence::Set { entity, .. } => entities[*entity].value,
            Consequence::List { value, .. } => *value,
        }
    }
}

impl Policy {
    /// All that its rules may write.
    pub(super) fn consequences(&self) -> impl Iterator<Item = &Consequence> {
        self.rules.iter().flat_map(|rule| &rule.consequences).chain(&self.otherwise_consequences)
    }

    /// Whether a condition asks a ledger of the entity at that position, or a rule writes into one.
    pub(super) fn uses_ledgers_of(&self, entity: usize) -> bool {
        self.consequences()
            .any(|it| matches!(it, Consequence::Give { entity: holder, .. } if *holder == entity))
            || self.reads_ledgers_of(entity)
    }

    pub(super) fn reads_ledgers_of(&self, entity: usize) -> bool {
        self.program.reads_of(self.rules.iter().map(|rule| rule.condition)).contains(&Read::Ledger(entity))
    }

    pub(super) fn gives_rewards(&self) -> bool {
        self.consequences().any(|consequence| self.is_reward(consequence))
    }

    pub(super) fn is_reward(&self, consequence: &Consequence) -> bool {
        matches!(*consequence, Consequence::Give { entity, ledger, .. }
            if self.entities[entity].ledgers[ledger].kind == LedgerKind::Reward)
    }

    /// Does what the rules at these positions say. Whether that has changed anything.
    #[inline]
    pub(super) fn draw_consequences(
        &self,
        partitions: &mut Partitions<'_, '_>,
        decided: &Decided<'_>,
        hits: &[u16],
    ) -> Result<bool, Abort> {
        // Most rules write nothing.
        let has_some = match hits {
            [] => !self.otherwise_consequences.is_empty(),
            hits => hits.iter().any(|hit| !self.rules[usize::from(*hit)].consequences.is_empty()),
        };
        if has_some { self.draw_all(partitions, decided, hits) } else { Ok(false) }
    }

    fn draw_all(
        &self,
        partitions: &mut Partitions<'_, '_>,
        decided: &Decided<'_>,
        hits: &[u16],
    ) -> Result<bool, Abort> {
        let mut has_changed = false;
        for (rule, consequence) in self.consequences_of(hits, decided.decision.judgement.outcome) {
            has_changed |= self.draw(partitions, decided, rule, consequence)?;
        }
        Ok(has_changed)
    }

    /// What is written if the rules at these positions hit, each with its rule; `None` is `[otherwise]`.
    fn consequences_of(
        &self,
        hits: &[u16],
        outcome: Outcome,
    ) -> impl Iterator<Item = (Option<&Rule>, &Consequence)> {
        let rules = hits.iter().map(|hit| &self.rules[usize::from(*hit)]);
        let ruling = self.ruling(rules.clone(), outcome);
        // Of the rules that set a column, the first of the strongest counts.
        let mut writing: SmallVec<[&Rule; 8]> =
            rules.filter(|rule| !rule.consequences.is_empty() && ruling.lets_write(rule)).collect();
        writing.sort_by_key(|rule| Reverse(rule.precedence));
        let of_rules =
            writing.into_iter().flat_map(|rule| rule.consequences.iter().map(move |one| (Some(rule), one)));
        let otherwise = self.otherwise_consequences.iter().filter(|_| hits.is_empty()).map(|one| (None, one));
        let mut columns = Vec::new();
        of_rules.chain(otherwise).filter(move |(_, consequence)| match **consequence {
            Consequence::Give { .. } => outcome == Outcome::Accept || !self.is_reward(consequence),
            Consequence::List { .. } => true,
            Consequence::Set { entity, column, .. } => {
                let is_first = !columns.contains(&(entity, column));
                columns.push((entity, column));
                is_first
            }
        })
    }

    /// The same in sentences. How much room a ledger had is not kept with a decision, so they don't say that.
    pub(super) fn tell_consequences(&self, hits: &[u16], outcome: Outcome, event: &[Value]) -> Vec<String> {
        let tell = |(rule, consequence): (Option<&Rule>, &Consequence)| {
            let key = text_of(&event[consequence.key(&self.entities)])?;
            let what = match consequence {
                Consequence::Give { entity, ledger, points, .. } => {
                    let holder = &self.entities[*entity];
                    let ledger = &holder.ledgers[*ledger];
                    let (holder, name, lasts) = (&holder.name, &ledger.name, span_text(ledger.lasts_us));
                    match ledger.kind {
                        LedgerKind::Tag => format!("tags this {holder} as {name} for {lasts}"),
                        _ => format!(
                            "gives this {holder} {points} {name} for {lasts}, as far as its limits allow"
                        ),
                    }
                }
                Consequence::List { list, value, lasts_us } => {
                    let (column, list) = (&self.event.names[*value], &self.lists[*list]);
                    list.matching.entry_of_event(&key)?;
                    format!("puts this {column} on the list {} for {}", list.name, span_text(*lasts_us))
                }
                Consequence::Set { name, value, .. } => format!("sets {name} to {value}"),
            };
            Some(format!("{} {what}.", rule.map_or("[otherwise]", |rule| &rule.name)))
        };
        self.consequences_of(hits, outcome).filter_map(tell).collect()
    }

    fn draw(
        &self,
        partitions: &mut Partitions<'_, '_>,
        decided: &Decided<'_>,
        rule: Option<&Rule>,
        consequence: &Consequence,
    ) -> Result<bool, Abort> {
        let (event, now_us) = (&decided.decision.event, partitions.now_us);
        let key = &event[consequence.key(&self.entities)];
        let Some(holder) = text_of(key) else { return Ok(false) };
        let (name, reason) =
            (rule.map_or("", |rule| &rule.name), rule.and_then(|rule| self.reason(rule, decided)));
        match *consequence {
            Consequence::Give { entity, ledger, points, counterpart } => {
                let ledger = &self.entities[entity].ledgers[ledger];
                let counterpart = counterpart.map(|value| text_of(&event[value]).unwrap_or_default());
                let entry = NewEntry {
                    id: self.entry_id(partitions, decided, name, entity, ledger)?,
                    holder: &holder,
                    points,
                    lasts_us: ledger.lasts_us,
                    decision: self.schedule.is_none().then_some(&decided.id),
                    rule: Some(name),
                    counterpart: counterpart.as_deref(),
                    reason: reason.as_deref(),
                    author: None,
                };
                ledger.give(&mut partitions.of(key), entry)
            }
            Consequence::List { list, lasts_us, .. } => {
                let list = &self.lists[list];
                let Some(entry) = &list.matching.entry_of_event(&holder) else { return Ok(false) };
                let (until, reason) =
                    (Some(now_us + lasts_us), Some(clip(reason.as_deref().unwrap_or(name))));
                let row = TollgateLists { list: &list.name, entry, until, reason, author: None, at: now_us };
                lists::put_for(partitions, &decided.id, row)
            }
            Consequence::Set { entity, column, ref value, .. } => {
                let table = self.entities[entity].row.expect("it was checked");
                set_columns(partitions.of(key).store_mut(), table, key, [(column, value)], now_us)
            }
        }
    }

    /// The same cause makes the same entry, and so makes it once.
    fn entry_id(
        &self,
        partitions: &mut Partitions<'_, '_>,
        Decided { id, decision }: &Decided<'_>,
        rule: &str,
        entity: usize,
        ledger: &Ledger,
    ) -> Result<DecisionId, Abort> {
        // Events of several customers may have one id, but not in one partition; and by a customer's key in
        // it, whoever reads the ledger of a shop could try who that was.
        let (entity, customer) = (&self.entities[entity], &decision.event[self.home()]);
        let home = partitions.place_of(customer);
        let cause = match entity.is_home {
            true => format!("{} {rule} {customer}", hex(id)),
            false => format!("{} {rule} in {home}", hex(id)),
        };
        let entry = decision_id(&ledger.full_name, &cause);
        let given_us = partitions
            .of(&decision.event[entity.value])
            .read()
            .tollgate_ledgers()
            .get(&entry)
            .map(|it| it.at());
        let Some(given_us) = given_us.filter(|_| self.schedule.is_none()) else { return Ok(entry) };
        // Entries outlive their events, so an earlier one may have had this id.
        let kept = self.own_tables.decision(partitions.store(home), id)?;
        let decided_us = kept.map_or(decision.decided_us, |kept| kept.decided_us);
        let is_of_this_event = decided_us <= given_us;
        Ok(if is_of_this_event {
            entry
        } else {
            decision_id(&ledger.full_name, &format!("{cause} at {decided_us}"))
        })
    }

    fn reason(&self, rule: &Rule, Decided { decision, .. }: &Decided<'_>) -> Option<Cow<'_, str>> {
        let (reason, seen) = (rule.reason?, Observations::decode(&self.program, &decision.seen).ok()?);
        Some(self.program.text(reason, &decision.event, decision.at_us, &seen))
    }
}

/// Sets columns of an entity's row. No row is made that would hold nothing but defaults. Whether anything has
/// changed.
pub(super) fn set_columns<'v>(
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
