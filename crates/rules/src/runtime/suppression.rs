//! Suppressions, which temporarily exempt one customer from rules so that a retry after a false positive
//! succeeds. Each policy stores them in a ledger of its first entity.

use super::{
    inputs::Stores,
    ledgers::{self, NewEntry},
    ownership::{Purpose, check_holder},
    system_tables::random_id,
};
use crate::model::{DataSources, EventTable, Policies, PolicyName, Rule, iso, json_message, with_text_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateActiveLedgers, TollgateLedgersRef},
    system_call::system_call,
    transaction::MultiTx,
};
use tollgate_schema::{suggest::did_you_mean, value::Value};
use tollgate_storage::{Store, typed::Access};
use utoipa::ToSchema;

system_call! {
    /// Replaces the holder's suppressions. The response lists the rules that are no longer suppressed.
    Suppress("@Suppress") -> SuppressionReceipt {
        policy: PolicyName,
        holder: String,
        /// The holder's cell key, for an entity that lies within it.
        within: Option<String>,
        /// The rules to suppress. If empty, all suppressible rules are suppressed.
        rules: Vec<String>,
        lasts_us: i64,
        reason: Option<String>,
        author: Option<String>,
    }
}

system_call! {
    /// Returns the number of active suppressions, and lists those that expire last.
    SuppressionsList("@SuppressionsList") -> SuppressionList {
        policy: PolicyName,
        /// The holder to filter by, if any.
        holder: Option<String>,
    }
}

system_call! {
    /// Returns the result of [`suppressed_rules`].
    SuppressedRules("@SuppressedRules") -> Vec<String> {}
}

/// The result of replacing a holder's suppressions.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SuppressionReceipt {
    /// The entity key.
    pub holder: String,
    /// The suppressed rules. If empty, all suppressible rules are suppressed.
    pub rules: Vec<String>,
    /// The start time.
    pub at: String,
    /// The expiration time.
    pub until: String,
    /// The rules whose earlier suppression has ended. Null stands for all rules.
    pub ended: Vec<Option<String>>,
}

/// The active suppressions of a policy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SuppressionList {
    /// The total number, which can exceed the number listed.
    pub count: usize,
    /// The suppressions that expire last.
    pub suppressions: Vec<Suppression>,
}

/// A temporary exemption of one holder from a rule.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Suppression {
    /// The entity key.
    pub holder: String,
    /// The rule, or null for all suppressible rules.
    pub rule: Option<String>,
    /// The start time.
    pub at: String,
    /// The expiration time.
    pub until: String,
    pub author: Option<String>,
    pub reason: Option<String>,
}

json_message!(SuppressionReceipt, SuppressionList);

pub(crate) fn list(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: SuppressionsList,
) -> Result<SuppressionList, Abort> {
    let policy = policies.find(&call.policy)?;
    let now_us = tx.now_us();
    let table = policy.sources.system_tables.table_id(TollgateActiveLedgers::ID);
    let ledger = &policy.sources.suppressions;
    let key =
        call.holder.as_ref().zip(policy.sources.entities.first()).map(|(holder, entity)| entity.key(holder));
    let holder = key.transpose()?.map(|key| key.to_string());

    let mut active = Vec::new();
    for store in tx.stores() {
        match &holder {
            Some(holder) => active.extend(ledgers::entries(store, table, ledger, holder, now_us)),
            None => active.extend(ledgers::all_entries(store, table, ledger)),
        }
    }

    active.retain(|entry| ledgers::is_active(entry, now_us));
    active.sort_by_key(|entry| entry.until());
    let shown = active.iter().rev().take(ledgers::SHOWN_MAX).map(|entry| Suppression {
        holder: entry.holder().to_string(),
        rule: entry.rule_name().map(String::from),
        at: iso(entry.at()),
        until: iso(entry.until()),
        author: entry.author().map(String::from),
        reason: entry.reason().map(String::from),
    });

    Ok(SuppressionList { count: active.len(), suppressions: shown.collect() })
}

/// Returns the rules that an active suppression names, as `pack.policy.rule`.
pub fn suppressed_rules(policies: &Policies, stores: &[&mut Store], now_us: i64) -> Vec<String> {
    let mut names = Vec::new();
    for policy in policies.iter() {
        let table = policy.sources.system_tables.table_id(TollgateActiveLedgers::ID);
        let entries =
            stores.iter().flat_map(|store| ledgers::all_entries(store, table, &policy.sources.suppressions));
        let active = entries.filter(|entry| ledgers::is_active(entry, now_us));

        let rules = BTreeSet::from_iter(active.filter_map(|entry| entry.rule_name()));
        names.extend(rules.iter().map(|rule| format!("{}.{rule}", policy.id.full_name)));
    }

    names
}

pub(crate) fn list_rules(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    _: SuppressedRules,
) -> Result<Vec<String>, Abort> {
    let now_us = tx.now_us();
    Ok(suppressed_rules(policies, tx.stores(), now_us))
}

pub(crate) fn suppress(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: Suppress,
) -> Result<SuppressionReceipt, Abort> {
    let policy = policies.find(&call.policy)?;
    let entity = policy.sources.entities.first().ok_or_else(|| {
        Abort::user(format!(
            "cannot suppress rules of {}: it has no entity; use a list in its rules instead",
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
                "cannot suppress rule {name}: it is final or favors the customer"
            )));
        }
    }

    let key = entity.owned_key(tx.ring(), &call.holder)?;
    let holder = &key.to_string();
    let ledger = &policy.sources.suppressions;
    check_holder(policies, tx, (ledger, holder), Purpose::Write { within: call.within.as_deref() })?;

    let mut tx = tx.partition_of(key);
    let lasts_us = call.lasts_us;
    let reason = call.reason.as_deref();
    let author = call.author.as_deref();

    // Find the suppressions that end now, before the revocation makes all of them inactive.
    let stays_suppressed = |rule: Option<&str>| {
        lasts_us > 0 && (call.rules.is_empty() || call.rules.iter().any(|name| Some(name.as_str()) == rule))
    };
    let table = policy.sources.system_tables.table_id(TollgateActiveLedgers::ID);
    let now_us = tx.now_us();
    let ended = ledgers::entries(tx.store(), table, ledger, holder, now_us)
        .filter(|entry| ledgers::is_active(entry, now_us) && !stays_suppressed(entry.rule_name()))
        .map(|entry| entry.rule_name().map(String::from))
        .collect();

    ledgers::revoke_all(&mut tx, ledger, holder, now_us, reason, author)?;

    // An entry without a rule name suppresses all rules.
    let named = rules().filter(|rule| call.rules.contains(&rule.name)).map(|rule| Some(rule.name.as_str()));
    let suppressed: Vec<_> = if call.rules.is_empty() { vec![None] } else { named.collect() };
    for rule in suppressed {
        NewEntry {
            id: random_id(&mut tx),
            holder,
            duration_us: lasts_us,
            rule,
            reason,
            author,
            ..NewEntry::default()
        }
        .write(&mut tx, ledger, now_us)?;
    }

    let at = iso(now_us);
    let until = iso(now_us + lasts_us);
    Ok(SuppressionReceipt { holder: holder.clone(), rules: call.rules, at, until, ended })
}

/// Returns a predicate that tests whether a rule is demoted, or suppressed for the event's first entity. The
/// ledger is read lazily, because most events match no rule.
pub fn mute_filter(
    event_table: &EventTable,
    sources: &DataSources,
    stores: Stores<'_>,
    event: &[Value],
) -> impl FnMut(&Rule) -> bool {
    let mut entries = None;
    move |rule| {
        let entries =
            entries.get_or_insert_with(|| suppressions_of(sources, stores, &event[event_table.home]));
        rule.is_demoted() || !entries.is_empty() && suppresses(entries, rule)
    }
}

/// Returns a holder's active suppressions.
#[inline(never)]
fn suppressions_of<'s>(
    sources: &DataSources,
    stores: Stores<'s>,
    holder: &Value,
) -> Vec<TollgateLedgersRef<'s>> {
    let Stores { home, now_us, as_of_us, .. } = stores;
    let table = ledgers::table_as_of(sources.system_tables.ids(), as_of_us, now_us);
    if !home.may_have_rows(table) {
        return Vec::new();
    }

    let lookup = |holder: &str| {
        if !ledgers::may_have_entries(home, table, &sources.suppressions, holder) {
            return Vec::new();
        }
        let entries = ledgers::entries(home, table, &sources.suppressions, holder, as_of_us);
        entries.filter(|entry| ledgers::is_active(entry, as_of_us)).collect()
    };

    with_text_of(holder, lookup).unwrap_or_else(|| lookup(""))
}

/// Returns whether any entry suppresses `rule`. An entry without a rule name applies to all rules.
#[inline(never)]
fn suppresses(entries: &[TollgateLedgersRef<'_>], rule: &Rule) -> bool {
    entries.iter().any(|entry| entry.rule_name().is_none_or(|name| name == rule.name))
}
