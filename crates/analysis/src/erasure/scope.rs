//! Determines the packs, tables and columns that can hold the subject's data.

use std::collections::{BTreeMap, BTreeSet};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{Policies, Policy, model::EntityPath};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableDef, TableId},
    suggest::did_you_mean,
};

/// The subject as an entity of one pack.
pub(super) struct Scope<'p> {
    pub(super) pack: &'p PackDef,
    pub(super) entity: &'p str,
    /// The policies that have the entity. There is at least one.
    pub(super) paths: Vec<(&'p Policy, &'p EntityPath)>,
    pub(super) columns: KeyColumns<'p>,
}

impl<'p> Scope<'p> {
    /// Fails if the pack has no such entity.
    pub(super) fn new(
        policies: &'p Policies,
        pack: &'p PackDef,
        entity: &'p str,
    ) -> Result<Scope<'p>, Abort> {
        let all = || {
            policies
                .of_pack(&pack.name)
                .flat_map(|policy| policy.sources.entities.iter().map(move |path| (&**policy, path)))
        };

        let paths = Vec::from_iter(all().filter(|(_, path)| path.name == entity));
        if paths.is_empty() {
            let hint = did_you_mean(entity, all().map(|(_, path)| path.name.as_str()));
            return Err(Abort::user(format!("pack {} has no entity {entity}{hint}", pack.name)));
        }

        Ok(Scope { pack, entity, columns: KeyColumns::new(&paths), paths })
    }

    /// Returns the spellings of a key. Events from before a column was normalized have the one that their
    /// caller sent.
    pub(super) fn spellings(&self, key: &str) -> Result<BTreeSet<String>, Abort> {
        let (_, first) = self.paths[0];
        let normalized = self.paths.iter().filter_map(|(_, path)| path.key(key).ok());
        let spellings = normalized.chain([first.literal_key(key).or_else(|_| first.key(key))?]);
        Ok(spellings.map(|key| key.to_string()).collect())
    }

    /// Returns the subject as an entity of each other pack that decides events of the same table. The second
    /// result names the policies of such packs that have no entity for the key's column.
    pub(super) fn in_other_packs(
        &self,
        policies: &'p Policies,
        catalog: &'p Catalog,
    ) -> Result<(Vec<Scope<'p>>, BTreeSet<String>), Abort> {
        let deciding = self.paths.iter().filter(|(policy, _)| policy.trigger.schedule.is_none());
        let own = Vec::from_iter(deciding.map(|(policy, path)| key_column(policy, path)));
        let shares_table = |policy: &&Policy| {
            policy.trigger.schedule.is_none() && own.iter().any(|(table, _)| *table == policy.event.table)
        };

        let mut scopes = Vec::new();
        let mut without_entity = BTreeSet::new();
        for pack in catalog.packs.iter().filter(|pack| pack.name != self.pack.name) {
            let sharing =
                Vec::from_iter(policies.of_pack(&pack.name).map(|policy| &**policy).filter(shares_table));
            let paths = sharing.iter().flat_map(|policy| {
                policy.sources.entities.iter().filter(|path| own.contains(&key_column(policy, path)))
            });

            let entities = BTreeSet::from_iter(paths.map(|path| path.name.as_str()));
            if entities.is_empty() {
                without_entity.extend(sharing.iter().map(|policy| policy.id.full_name.clone()));
            }
            for entity in entities {
                scopes.push(Scope::new(policies, pack, entity)?);
            }
        }

        Ok((scopes, without_entity))
    }
}

fn key_column(policy: &Policy, path: &EntityPath) -> (TableId, Option<usize>) {
    (policy.event.table, policy.event.column_of(path.value))
}

/// The columns that hold the entity's key. For example, an account can be the payer in one policy and the
/// payee in another.
pub(super) struct KeyColumns<'p> {
    pub(super) all: BTreeSet<&'p str>,
    /// The key columns of each table that the entity's policies write.
    by_table: BTreeMap<TableId, BTreeSet<&'p str>>,
}

impl<'p> KeyColumns<'p> {
    fn new(paths: &[(&'p Policy, &EntityPath)]) -> KeyColumns<'p> {
        let mut by_table: BTreeMap<TableId, BTreeSet<&str>> = BTreeMap::new();
        for (policy, path) in paths {
            let streams =
                policy.outputs.publish.iter().chain(&policy.outputs.alerts).map(|(stream, _)| *stream);
            for id in streams.chain(path.row).chain([policy.event.table]) {
                by_table.entry(id).or_default().insert(&policy.event.names[path.value]);
            }
        }

        KeyColumns { all: by_table.values().flatten().copied().collect(), by_table }
    }

    /// Returns the tables and streams that a pack declares or writes.
    pub(super) fn tables(&self, catalog: &Catalog, pack: &PackDef) -> Result<BTreeSet<TableId>, Abort> {
        let declared = tollgate_rules::compile::pack_schema::declare(pack);
        let declared = declared.map_err(|error| Abort::Internal(error.to_string()))?.0.tables;
        let declared = declared.iter().filter_map(|table| catalog.find(&table.name));
        Ok(declared.chain(self.by_table.keys().copied()).collect())
    }

    /// Returns the indexes of the key columns in a table. For a table that no policy writes, the partitioning
    /// column is preferred.
    pub(super) fn positions(&self, id: TableId, table: &TableDef) -> Vec<usize> {
        let names = self.by_table.get(&id);
        let found: Vec<_> = names.unwrap_or(&self.all).iter().filter_map(|name| table.column(name)).collect();
        let home = table.partition_column.filter(|home| names.is_none() && found.contains(home));
        home.map_or(found, |home| vec![home])
    }
}
