//! Lets one customer past rules until a time, so that the second try after a false alarm passes. A
//! suppression is an entry in a ledger that each policy has for its first entity.

use super::{
    ledgers::{self, EntryState, NewEntry},
    system_tables::random_id,
};
use crate::model::{DataSources, EventTable, Policies, PolicyName, Rule, iso, with_text_of};
use serde_json::{Value as Json, json};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateLedgers, TollgateLedgersRef},
    system_call::system_call,
    transaction::MultiTx,
};
use tollgate_schema::{suggest::did_you_mean, value::Value};
use tollgate_storage::{Store, typed::Access};

system_call! {
    /// Takes the place of the suppression that the holder had, and answers the rules for which that ends one.
    Suppress("@Suppress") -> Json {
        policy: PolicyName,
        holder: String,
        /// None: all that can be.
        rules: Vec<String>,
        lasts_us: i64,
        reason: Option<String>,
        author: Option<String>,
    }
}

system_call! {
    /// How many suppressions are in force, and those that last longest.
    SuppressionsList("@SuppressionsList") -> Json {
        policy: PolicyName,
        /// `None`: everybody's.
        holder: Option<String>,
    }
}

pub(crate) fn list(policies: &Policies, tx: &mut MultiTx<'_>, call: SuppressionsList) -> Result<Json, Abort> {
    let (policy, now_us) = (policies.find(&call.policy)?, tx.now_us());
    let (table, ledger) =
        (policy.sources.own_tables.number(TollgateLedgers::ID), &policy.sources.suppressions);
    let key =
        call.holder.as_ref().zip(policy.sources.entities.first()).map(|(holder, entity)| entity.key(holder));
    let holder = key.transpose()?.map(|key| key.to_string());
    let mut in_force = Vec::new();
    for store in tx.stores() {
        match &holder {
            Some(holder) => in_force.extend(ledgers::entries(store, table, ledger, holder, now_us)),
            None => in_force.extend(ledgers::entries_in_state(store, table, ledger, EntryState::Given)),
        }
    }
    in_force.retain(|entry| ledgers::counts(entry, now_us));
    in_force.sort_by_key(|entry| entry.until());
    let shown = in_force.iter().rev().take(ledgers::SHOWN_MAX).map(|entry| {
        json!({
            "holder": entry.holder(),
            "rule": entry.rule_name(),
            "at": iso(entry.at()),
            "until": iso(entry.until()),
            "author": entry.author(),
            "reason": entry.reason(),
        })
    });
    Ok(json!({ "count": in_force.len(), "suppressions": shown.collect::<Json>() }))
}

pub(crate) fn suppress(policies: &Policies, tx: &mut MultiTx<'_>, call: Suppress) -> Result<Json, Abort> {
    let policy = policies.find(&call.policy)?;
    let entity = policy.sources.entities.first().filter(|_| !policy.trigger.is_asked).ok_or_else(|| {
        Abort::user(format!(
            "{} has no entity, or a compiled procedure asks it: let its rules ask a list",
            policy.id.full_name
        ))
    })?;
    let rules = || policy.with_follow_ups().flat_map(|part| &part.logic.rules);
    for name in &call.rules {
        let Some(rule) = rules().find(|rule| rule.name == *name) else {
            let hint = did_you_mean(name, rules().map(|rule| rule.name.as_str()));
            return Err(Abort::user(format!("{} has no rule {name}{hint}", policy.id.full_name)));
        };
        if !policy.logic.may_mute(rule) {
            return Err(Abort::user(format!(
                "{name} can't be suppressed: it is final, or in the customer's favour"
            )));
        }
    }
    let key = entity.key(&call.holder)?;
    let (holder, tx, ledger) = (&key.to_string(), &mut tx.partition_of(key), &policy.sources.suppressions);
    let (lasts_us, reason, author) = (call.lasts_us, call.reason.as_deref(), call.author.as_deref());
    let goes_on = |rule: Option<&str>| {
        lasts_us > 0 && (call.rules.is_empty() || call.rules.iter().any(|name| Some(name.as_str()) == rule))
    };
    let (table, now_us) = (policy.sources.own_tables.number(TollgateLedgers::ID), tx.now_us());
    let ended: Json = ledgers::entries(tx.store(), table, ledger, holder, now_us)
        .filter(|entry| ledgers::counts(entry, now_us) && !goes_on(entry.rule_name()))
        .map(|entry| entry.rule_name())
        .collect();
    ledgers::revoke_all(tx, ledger, holder, reason, author)?;
    let named = rules().filter(|rule| call.rules.contains(&rule.name)).map(|rule| Some(rule.name.as_str()));
    for rule in named.chain(call.rules.is_empty().then_some(None)) {
        NewEntry { id: random_id(tx), holder, lasts_us, rule, reason, author, ..NewEntry::default() }
            .write(tx, ledger)?;
    }
    let (at, until) = (iso(now_us), iso(now_us + lasts_us));
    Ok(json!({ "holder": holder, "rules": call.rules, "at": at, "until": until, "ended": ended }))
}

/// Says of a rule that hits whether it is demoted, or suppressed for whom the event is about. The ledger
/// is read at the first hit: most events have none.
pub(crate) fn muting(
    event_table: &EventTable,
    sources: &DataSources,
    home: &Store,
    event: &[Value],
    now_us: i64,
) -> impl FnMut(&Rule) -> bool {
    let mut entries = None;
    move |rule| {
        let entries =
            entries.get_or_insert_with(|| suppressions_of(sources, home, &event[event_table.home], now_us));
        rule.is_demoted() || !entries.is_empty() && suppresses(entries, rule)
    }
}

/// Those of a holder that are in force.
#[inline(never)]
fn suppressions_of<'s>(
    sources: &DataSources,
    home: &'s Store,
    holder: &Value,
    now_us: i64,
) -> Vec<TollgateLedgersRef<'s>> {
    let table = sources.own_tables.number(TollgateLedgers::ID);
    if home.count(table) == 0 {
        return Vec::new();
    }
    let of_holder = |holder: &str| {
        if !ledgers::may_have_entries(home, table, &sources.suppressions, holder) {
            return Vec::new();
        }
        let entries = ledgers::entries(home, table, &sources.suppressions, holder, now_us);
        entries.filter(|entry| ledgers::counts(entry, now_us)).collect()
    };
    with_text_of(holder, of_holder).unwrap_or_else(|| of_holder(""))
}

/// An entry without a rule's name is for all rules.
#[inline(never)]
fn suppresses(entries: &[TollgateLedgersRef<'_>], rule: &Rule) -> bool {
    entries.iter().any(|entry| entry.rule_name().is_none_or(|name| name == rule.name))
}
