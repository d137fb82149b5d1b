//! Reconciles the stored catalog with the configured schema and pack files at startup.
//!
//! Only declarations that changed since the last start are applied. Changes made to the running server are
//! preserved unless the files also change the same object.

use super::{
    SchemaChange, SchemaChangeError, TopicTransfer,
    builds::{Builds, DeployOptions},
    has_new_rules, stored_declarations,
};
use crate::{registry::Registry, seed_rows, stored_models};
use std::{cell::LazyCell, collections::BTreeSet, sync::Arc};
use tollgate_rules::{
    CompiledCatalog,
    compile::pack_schema,
    deploy::{
        conflicts,
        deployments::{self, DeploymentKind},
        mistakes,
    },
    runtime::guards,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableDef, TopicDef},
    ddl::{self, Declarations},
};
use tollgate_storage::Store;

/// The declaration key that is present while compiled-in schemas are disabled.
const NO_COMPILED_SCHEMAS: &str = "no compiled schemas";

/// The prefix of a per-pack declaration key. Its value is the time of the last start that detected a change
/// to the pack's files, in microseconds since the Unix epoch.
const FILES_SINCE: &str = "files since ";

impl SchemaChange {
    /// Returns whether the database last ran with the compiled-in schemas enabled. `store` must belong to the
    /// first partition.
    pub fn used_compiled_schemas(store: &Store) -> bool {
        !stored_declarations(store).contains_key(NO_COMPILED_SCHEMAS)
    }

    /// Plans the change that applies the registry's new declarations, or returns `None` if there are none.
    /// `store` must belong to the first partition.
    ///
    /// A cluster member applies its schemas when it becomes leader, which may be long after `configured_us`.
    /// To avoid overriding newer changes:
    ///
    /// - A pack deployed after `configured_us` keeps its rules. Its tables only gain missing columns and
    ///   indexes.
    /// - A pack is left unchanged if the version in the files awaits approval, or has appeared in the
    ///   deployment history since the last start that detected a file change.
    pub fn by_schemas(
        registry: &Registry,
        store: &Store,
        configured_us: i64,
        now_us: i64,
    ) -> Result<Option<SchemaChange>, SchemaChangeError> {
        SchemaChange::by_schemas_except(registry, store, configured_us, now_us, &[])
    }

    /// Like [`SchemaChange::by_schemas`], but makes a pending deployment of each pack that must wait for
    /// indexes or derived tables.
    pub fn at_startup(
        registry: &Registry,
        store: &Store,
        builds: &Builds,
        configured_us: i64,
        now_us: i64,
    ) -> Result<Option<SchemaChange>, SchemaChangeError> {
        let plan = |skipped: &[String]| {
            SchemaChange::by_schemas_except(registry, store, configured_us, now_us, skipped)
        };
        let newer = builds
            .pending
            .iter()
            .filter(|pending| pending.is_release() && pending.requested_us > configured_us);
        let mut skipped = Vec::from_iter(newer.map(|pending| pending.pack.clone()));
        let Some(full) = plan(&skipped)? else { return Ok(None) };

        let mut deferred = Vec::new();
        for pack in registry.declared().packs.iter().filter(|pack| full.changes_ruleset(&pack.name)) {
            let options = DeployOptions { changes_schema: true, ..DeployOptions::default() };
            if let Some(pending) = full.deferral(pack, options, builds) {
                skipped.push(pack.name.clone());
                deferred.push((pending, pack.clone()));
            }
        }

        // If the earlier rules cannot run on the other new schemas, the new rules must take over at once.
        if !deferred.is_empty()
            && let Ok(Some(rest)) = plan(&skipped)
        {
            rest.require_indexes(builds)?;
            return rest.reserve(registry, builds, Vec::new(), deferred, &full.after).map(Some);
        }

        full.require_indexes(builds)?;
        let future = full.after.clone();
        full.reserve(registry, builds, Vec::new(), Vec::new(), &future).map(Some)
    }

    /// Plans the change, recording the declarations of the `skipped` packs without applying them.
    fn by_schemas_except(
        registry: &Registry,
        store: &Store,
        configured_us: i64,
        now_us: i64,
        skipped: &[String],
    ) -> Result<Option<SchemaChange>, SchemaChangeError> {
        let schemas = registry.declared();
        let mut declared = ddl::declarations(schemas);
        declared.extend(
            registry.sources().filter_map(seed_rows::declaration_key).map(|key| (key, String::new())),
        );

        let last = stored_declarations(store);
        if registry.lacks_compiled_schemas() {
            declared.insert(NO_COMPILED_SCHEMAS.to_string(), String::new());
        } else if last.contains_key(NO_COMPILED_SCHEMAS) {
            check_compiled_tables(registry.declared(), store.catalog())?;
        }

        let before = store.catalog().clone();
        let is_unchanged = declared.iter().eq(last.iter().filter(|(key, _)| !key.starts_with(FILES_SINCE)));
        if is_unchanged && !before.tables.iter().any(|table| table.has_personal()) {
            return Ok(None);
        }

        // An earlier release may have left the copies of personal columns unmasked.
        let _models = stored_models::load(store);
        let unmarked = || super::derived::unmarked_personal_columns(&before.clone().into(), Some(registry));
        if is_unchanged && unmarked().is_empty() {
            return Ok(None);
        }

        let mut start = StartupPlan::new(store, &declared, &last);
        for pack in registry.declared().packs.iter() {
            start.add_pack(pack, skipped.contains(&pack.name), configured_us, now_us);
        }

        let StartupPlan { present, applied, additive_only, record, retained_packs, .. } = start;

        // A pack may take ownership of an existing topic only if the stored topic matches its declaration in
        // the files, either now or at the previous start.
        let packs = registry.declared().packs.iter();
        let pack_keys = BTreeSet::from_iter(packs.flat_map(pack_schema::declaration_keys));
        let is_free = |topic: &TopicDef| {
            let key = ddl::topic_key(&before, topic);
            !pack_keys.contains(&key)
                || [&last, &declared].iter().any(|files| files.get(&key) == present.get(&key))
        };

        let plan = || {
            let mut after = ddl::declare_except(&before, schemas, &applied, &additive_only)?;
            inherit_attachments(&before, &mut after, now_us);
            let topics = TopicTransfer::apply(&before, registry.declared(), &mut after, is_free);
            let change = SchemaChange::new(registry, before.clone(), after, Some(record), now_us)?;
            conflicts::check_mistakes(&change.after, |pack| has_new_rules(&before, pack))?;
            mistakes::check_ttls(&before, &change.after, &[])
                .map_err(|error| SchemaChangeError::Declaration(error.to_string()))?;
            topics.check(&change.after).map_err(|error| {
                let hint = "To alter the existing topic, first start the server with its previous files";
                SchemaChangeError::Declaration(format!("{}\n{hint}", error.to_string().trim_end()))
            })?;
            Ok(change)
        };

        let change = plan().map_err(|error: SchemaChangeError| match retained_packs.first() {
            None => error,
            Some(pack) => SchemaChangeError::Declaration(format!(
                "{error}. Pack {pack} was not updated because its files are older than its last change; \
                 to apply them, make any edit to them, even to a comment"
            )),
        })?;

        Ok(Some(SchemaChange { retained_packs, ..change }))
    }
}

/// The selection of declarations to apply at startup.
struct StartupPlan<'a> {
    store: &'a Store,
    /// The current declarations in the files. `last` holds those of the previous start.
    declared: &'a Declarations,
    last: &'a Declarations,
    /// The declarations of the stored catalog.
    present: Declarations,
    /// The declarations to skip if the files contain them unchanged.
    applied: Declarations,
    /// The keys of declarations that may only add missing columns and indexes.
    additive_only: BTreeSet<String>,
    /// The declarations to store, which become `last` at the next start.
    record: Declarations,
    /// The packs that are left unchanged even though their files differ.
    retained_packs: Vec<String>,
}

impl<'a> StartupPlan<'a> {
    fn new(store: &'a Store, declared: &'a Declarations, last: &'a Declarations) -> StartupPlan<'a> {
        let data = store.catalog();
        let mut applied = last.clone();

        // Skip declarations that a deployment has applied since the last start.
        let deployed = data.packs.iter().flat_map(|pack| pack_schema::applied_declarations(data, pack, pack));
        applied.extend(deployed.filter(|(key, text)| declared.get(key) == Some(text)));
        let present = ddl::declarations(data);
        let record = declared.clone();

        StartupPlan {
            store,
            declared,
            last,
            present,
            applied,
            additive_only: BTreeSet::new(),
            record,
            retained_packs: Vec::new(),
        }
    }

    fn add_pack(&mut self, pack: &PackDef, is_skipped: bool, configured_us: i64, now_us: i64) {
        let key = format!("pack {}", pack.name);
        let since = format!("{FILES_SINCE}{}", pack.name);
        if self.last.get(&key) == self.declared.get(&key) {
            if let Some(text) = self.last.get(&since) {
                self.record.insert(since, text.clone());
            }
            return;
        }

        let data = self.store.catalog();
        let active = data.packs.iter().find(|known| known.name == pack.name);
        let ruleset = tollgate_rules::ruleset(pack);
        let entries = deployments::history(self.store, &pack.name);
        let differs = active.is_none_or(|known| tollgate_rules::ruleset(known) != ruleset);

        let since_us = match self.last.get(&key) {
            Some(_) => self
                .last
                .get(&since)
                .and_then(|text| text.parse().ok())
                ,
            // The pack is new to the configuration but may have been deployed earlier.
            None => active.map(|_| i64::MIN),
        };

        let waiting = entries.iter().rev().take_while(|entry| !entry.activates_ruleset());
        let proposals = waiting.filter(|entry| entry.kind == DeploymentKind::Proposal);
        let recent = entries.iter().filter(|entry| since_us.is_some_and(|since_us| entry.at_us > since_us));
        let is_in_history = recent.chain(proposals).any(|entry| entry.ruleset == ruleset.0);
        let keys: Vec<_> = pack_schema::declaration_keys(pack).chain([key]).collect();

        self.record.insert(since, now_us.to_string());
        if is_in_history || is_skipped {
            self.applied
                .extend(keys.iter().filter_map(|key| Some((key.clone(), self.declared.get(key)?.clone()))));
            if differs && !is_skipped {
                self.retained_packs.push(pack.name.clone());
            }
        } else if active.is_some()
            && entries.iter().any(|entry| entry.at_us > configured_us && entry.activates_ruleset())
        {
            self.additive_only.extend(keys);
            if differs {
                self.retained_packs.push(pack.name.clone());
            }
        } else {
            // The files replace the active version. Recreate missing objects too, because the new rules may
            // need something that a deployment dropped or prevented from being created.
            let (present, missing): (Vec<_>, _) =
                keys.into_iter().partition(|key| self.present.contains_key(key));
            for key in missing.into_iter().chain(pack_schema::keys_of_policy_topics(pack)) {
                self.applied.remove(&key);
            }

            if let Some(active) = active {
                self.applied.extend(pack_schema::applied_declarations(data, active, pack));
            } else {
                for key in present {
                    self.mark_additive_only(key);
                }
            }
        }
    }

    /// Lets a table gain missing columns and indexes even though its declaration is unchanged. An earlier
    /// start that skipped the pack may have recorded the declaration without applying it.
    fn mark_additive_only(&mut self, key: String) {
        if key.starts_with("table ") && self.applied.get(&key) == self.declared.get(&key) {
            self.applied.remove(&key);
            self.additive_only.insert(key);
        }
    }
}

/// Copies into the new version of each replaced pack the state that a regular deployment also preserves: the
/// guards of unchanged rules, and any table definitions that a rollback left in place.
fn inherit_attachments(before: &Arc<Catalog>, after: &mut Catalog, now_us: i64) {
    // Compile lazily, because compilation is slow and few packs have guards.
    let unguarded = Arc::new(after.clone());
    let policies = LazyCell::new(|| {
        [before.clone(), unguarded].map(|catalog| CompiledCatalog::from(catalog).policies())
    });
    for pack in &mut after.packs {
        let replaced = before.packs.iter().find(|known| known.name == pack.name && *known != pack);
        let Some(replaced) = replaced else { continue };
        if pack_schema::has_same_schema(pack, replaced) {
            *pack = pack_schema::with_tables_of(pack, Some(replaced));
        }
        if !guards::from_pack(replaced).is_empty() {
            *pack = guards::with_guards(
                pack.clone(),
                &guards::inherited(&pack.name, policies.each_ref(), now_us),
            );
        }
    }
}

/// Fails if a user table has the same name as a compiled-in table but an incompatible definition. Without
/// this check, startup would alter the user table to match. Extra columns in the stored table are allowed.
fn check_compiled_tables(declared: &Catalog, data: &Catalog) -> Result<(), SchemaChangeError> {
    let differs = |table: &&TableDef| {
        let stored = data.find(&table.name).map(|id| data.table(id));
        !table.is_internal()
            && stored.is_some()
            && crate::registry::compiled::difference(table, stored).is_some()
    };

    let Some(table) = declared.tables.iter().find(differs) else { return Ok(()) };
    Err(SchemaChangeError::Declaration(format!(
        "table {} differs from its declaration, and the database last ran with `compiled_schemas = \
             false`; restore that setting",
        table.name
    )))
}
