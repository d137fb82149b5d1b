//! Recovers the partitioning keys of decisions and ledger entries from the rules that wrote them.
//!
//! A decision does not record which of its values is the key, and a ledger entry stores its key as text.

use std::collections::BTreeMap;
use tollgate_procedures::builtin::tables::TollgateRulesetsRef;
use tollgate_registry::stored_models;
use tollgate_rules::{
    compile,
    model::{EventTable, Ruleset},
    runtime::stored_decision::DecisionHeader,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    ddl,
    types::Type,
    value::{Value, convert},
};
use tollgate_storage::Store;

/// The key definitions of all stored versions of all policies. The active version comes first.
#[derive(Default)]
pub(super) struct Homes {
    /// The events, by pack and policy name.
    events: BTreeMap<String, BTreeMap<String, Vec<(Ruleset, EventTable)>>>,
    /// The key columns of the holders and their types, by ledger name.
    holders: BTreeMap<String, Vec<(String, Type)>>,
}

impl Homes {
    /// Compiles the active packs and the earlier versions in `first`, which is partition 0.
    pub(super) fn new(first: &Store) -> Homes {
        let mut homes = Homes::default();
        let catalog = first.catalog();
        for pack in &catalog.packs {
            homes.add(first, catalog, pack);
        }

        for row in catalog.find("TOLLGATE_RULESETS").into_iter().flat_map(|table| first.scan(table)) {
            let ruleset = TollgateRulesetsRef::from(row.row());
            let Ok(earlier) = ddl::parse(ruleset.ddl()) else { continue };
            for pack in earlier.packs.iter().filter(|pack| pack.name == ruleset.pack()) {
                homes.add(first, &earlier, pack);
            }
        }

        homes
    }

    /// Adds a version of a pack. If it no longer compiles, the other versions stand in for it.
    fn add(&mut self, first: &Store, catalog: &Catalog, pack: &PackDef) {
        let _models = stored_models::load_for(first, std::slice::from_ref(pack));
        for policy in compile(catalog, pack).into_iter().flat_map(|pack| pack.policies) {
            for (number, entity) in policy.sources.entities.iter().enumerate() {
                let ledgers = entity.ledgers.iter().map(|ledger| &ledger.full_name);
                for name in ledgers.chain((number == 0).then_some(&policy.sources.suppressions)) {
                    let column = entity.column.clone();
                    self.holders.entry(name.clone()).or_default().push((column, entity.key_type));
                }
            }

            let versions = self.events.entry(policy.id.pack).or_default().entry(policy.id.name).or_default();
            versions.push((policy.id.ruleset, policy.event));
        }
    }

    /// Returns the candidates for a decision's key, starting with that of its own ruleset.
    pub(super) fn keys_of_decision(&self, header: &DecisionHeader<'_>) -> impl Iterator<Item = Value> {
        self.events_of(header).filter_map(|event| header.value_at(event, event.home).ok())
    }

    /// Returns the value of the column `key` in a decision's event, if any version has that column.
    pub(super) fn cell_key_of_decision(&self, header: &DecisionHeader<'_>, key: &str) -> Option<Value> {
        self.events_of(header).find_map(|event| {
            let position = event.names.iter().position(|name| name.eq_ignore_ascii_case(key))?;
            header.value_at(event, position).ok()
        })
    }

    fn events_of(&self, header: &DecisionHeader<'_>) -> impl Iterator<Item = &EventTable> {
        let versions = self.events.get(&*header.pack).and_then(|pack| pack.get(&*header.policy));
        let versions = versions.into_iter().flatten();
        let exact = versions.clone().filter(|(ruleset, _)| *ruleset == header.ruleset);
        exact.chain(versions).map(|(_, event)| event)
    }

    /// Returns whether the holders of a ledger are values of the column `key` in all versions.
    pub(super) fn is_held_by(&self, ledger: &str, key: &str) -> bool {
        self.holders
            .get(ledger)
            .is_some_and(|all| all.iter().all(|(column, _)| column.eq_ignore_ascii_case(key)))
    }

    /// Returns the candidates for the key of a ledger entry.
    pub(super) fn keys_of_holder(&self, ledger: &str, holder: &str) -> impl Iterator<Item = Value> {
        let types = self.holders.get(ledger).into_iter().flatten();
        types.filter_map(move |(_, key_type)| match key_type {
            // The column may have been shorter in this version.
            Type::Varchar { .. } => Some(Value::from(holder)),
            _ => convert(&Value::from(holder), *key_type).ok(),
        })
    }
}
