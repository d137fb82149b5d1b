//! What a start makes of the schemas and packs that it is given as files. It does what they say anew, as a
//! deployment would, and undoes nothing that people have done to the running server. Never knows: files.

use super::{SchemaChange, SchemaChangeError, declared_last};
use crate::{
    registry::Registry,
    rules::{
        self, CompiledCatalog, conflicts,
        deployments::{self, DeploymentKind},
        guards,
    },
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableDef},
    ddl::{self, Declarations},
    store::Store,
};

/// A declaration has this name while the server leaves out the schemas that it was built with.
const NO_COMPILED_SCHEMAS: &str = "no compiled schemas";

/// With a pack's name behind it, a declaration of this name has the moment at which a start last found the
/// pack's files changed, in microseconds since 1970.
const FILES_SINCE: &str = "files since ";

impl SchemaChange {
    /// What the registry's schemas declare and the data does not have yet; `None` if there is nothing.
    /// `store`: the first partition's.
    ///
    /// A member of a cluster brings its schemas in when it leads, which may be long after it was given them
    /// at `given_us`. A pack that was deployed since then stays, and its tables only get what they lack. One
    /// whose files somebody has tried since a start last found them changed stays altogether.
    pub fn by_schemas(
        registry: &Registry,
        store: &Store,
        given_us: i64,
        now_us: i64,
    ) -> Result<Option<SchemaChange>, SchemaChangeError> {
        let (mut declared, last) = (ddl::declarations(registry.declared()), declared_last(store));
        if registry.lacks_compiled_schemas() {
            declared.insert(NO_COMPILED_SCHEMAS.to_string(), String::new());
        } else if last.contains_key(NO_COMPILED_SCHEMAS) {
            refuse_namesakes(registry.declared(), store.catalog())?;
        }
        if declared.iter().eq(last.iter().filter(|(key, _)| !key.starts_with(FILES_SINCE))) {
            return Ok(None);
        }
        let before = store.catalog().clone();
        let mut start = Start::new(store, &declared, &last);
        registry.declared().packs.iter().for_each(|pack| start.take(pack, given_us, now_us));
        let Start { settled, later, record, kept_packs, .. } = start;
        let plan = || {
            let mut after = ddl::declare_beside(&before, registry.declared(), &settled, &later)?;
            keep_attachments(&before, &mut after, now_us);
            let change = SchemaChange::new(registry, before.clone(), after, Some(record), now_us)?;
            let is_known = |pack: &PackDef| {
                before.packs.iter().any(|known| rules::ruleset(known) == rules::ruleset(pack))
            };
            conflicts::check_mistakes(&change.after, |pack| !is_known(pack))?;
            Ok(change)
        };
        let change = plan().map_err(|error: SchemaChangeError| match kept_packs.first() {
            None => error,
            Some(pack) => SchemaChangeError::Declaration(format!(
                "{error}. Pack {pack} stays as it is, for its files are older than its last change: any change of \
                 them, even a comment, brings them in"
            )),
        })?;
        Ok(Some(SchemaChange { kept_packs, ..change }))
    }
}

/// Which declarations of the files are to be done.
struct Start<'a> {
    store: &'a Store,
    /// What the files say now, and what they said at the last start.
    declared: &'a Declarations,
    last: &'a Declarations,
    /// What the data has.
    present: Declarations,
    /// What is not done again, if the files say the same.
    settled: Declarations,
    /// The keys of what a younger deployment has settled.
    later: BTreeSet<String>,
    /// What the next start finds as its `last`.
    record: Declarations,
    /// The packs that stay as they are, though their files say otherwise.
    kept_packs: Vec<String>,
}

impl<'a> Start<'a> {
    fn new(store: &'a Store, declared: &'a Declarations, last: &'a Declarations) -> Start<'a> {
        let (data, mut settled) = (store.catalog(), last.clone());
        // What a deployment has brought since the last start is not new.
        let deployed = data.packs.iter().flat_map(|pack| rules::declarations_in_force(data, pack, pack));
        settled.extend(deployed.filter(|(key, text)| declared.get(key) == Some(text)));
        let (present, record) = (ddl::declarations(data), declared.clone());
        Start {
            store,
            declared,
            last,
            present,
            settled,
            later: BTreeSet::new(),
            record,
            kept_packs: Vec::new(),
        }
    }

    fn take(&mut self, pack: &PackDef, given_us: i64, now_us: i64) {
        let (key, since) = (format!("pack {}", pack.name), format!("{FILES_SINCE}{}", pack.name));
        if self.last.get(&key) == self.declared.get(&key) {
            return self.record.extend(self.last.get(&since).map(|text| (since, text.clone())));
        }
        let data = self.store.catalog();
        let in_force = data.packs.iter().find(|known| known.name == pack.name);
        let (ruleset, lines) = (rules::ruleset(pack), deployments::lines_of(self.store, &pack.name));
        let differs = in_force.is_none_or(|known| rules::ruleset(known) != ruleset);
        // An earlier release has not kept the moment; its files were there when they were last deployed.
        let deployed_us = || {
            let earlier = rules::ruleset(ddl::parse(self.last.get(&key)?).ok()?.packs.first()?);
            let mut deployments = lines.iter().filter(|line| line.kind == DeploymentKind::Deployment);
            deployments.rfind(|line| line.ruleset == earlier.0).map(|line| line.at_us)
        };
        let since_us = self.last.get(&since).and_then(|text| text.parse().ok()).or_else(deployed_us);
        let is_tried =
            lines.iter().any(|line| line.ruleset == ruleset.0 && line.at_us > since_us.unwrap_or(i64::MAX));
        let keys = Vec::from_iter(rules::declaration_keys(pack).chain([key]));
        self.record.insert(since, now_us.to_string());
        if is_tried {
            self.settled
                .extend(keys.iter().filter_map(|key| Some((key.clone(), self.declared.get(key)?.clone()))));
            self.kept_packs.extend(differs.then(|| pack.name.clone()));
        } else if in_force.is_some() && lines.iter().any(|line| line.at_us > given_us && line.puts_in_force())
        {
            self.later.extend(keys);
            self.kept_packs.extend(differs.then(|| pack.name.clone()));
        } else {
            // They are new beside the version in force. Their rules may also need what a deployment has
            // taken out, or kept from being made.
            let lacking = keys.into_iter().filter(|key| !self.present.contains_key(key));
            for key in lacking.chain(rules::topic_keys(pack)) {
                self.settled.remove(&key);
            }
            self.settled
                .extend(in_force.iter().flat_map(|known| rules::declarations_in_force(data, known, pack)));
        }
    }
}

/// Packs that files replace keep what a deployment would leave them: the guards of the rules that stay as
/// they are, and what a rollback has left of their tables.
fn keep_attachments(before: &Arc<Catalog>, after: &mut Catalog, now_us: i64) {
    for place in 0..after.packs.len() {
        let mut pack = after.packs[place].clone();
        let replaced =
            before.packs.iter().find(|known| known.name == pack.name).filter(|known| **known != pack);
        let Some(replaced) = replaced else { continue };
        if rules::has_same_schema(&pack, replaced) {
            pack = rules::over_tables_of(&pack, Some(replaced));
        }
        if !guards::of(replaced).is_empty() {
            let [old, new] =
                [before.clone(), Arc::new(after.clone())].map(|it| CompiledCatalog::from(it).policies());
            let guards = guards::inherited(&pack.name, [&old, &new], now_us);
            pack = guards::with(pack, &guards);
        }
        after.packs[place] = pack;
    }
}

/// A compiled table must not be taken for a new version of a user's own, which would be given its columns.
/// One that has only got more columns is the same.
fn refuse_namesakes(declared: &Catalog, data: &Catalog) -> Result<(), SchemaChangeError> {
    let differs = |table: &&TableDef| {
        let stored = data.find(&table.name).map(|id| data.table(id));
        !table.is_internal()
            && stored.is_some()
            && crate::registry::compiled::difference(table, stored).is_some()
    };
    declared.tables.iter().find(differs).map_or(Ok(()), |table| {
        Err(SchemaChangeError::Declaration(format!(
            "the data was last served with `compiled_schemas = false`, and has another {} than is declared now: set that again",
            table.name
        )))
    })
}
