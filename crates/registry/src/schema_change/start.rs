//! What a start makes of the schemas and packs that it is given as files. It does what they say anew, as a
//! deployment would; what people have done to the running server stays unless they say something new of that
//! very thing. Never knows: files.

use super::{SchemaChange, SchemaChangeError, Transfer, declared_last};
use crate::registry::Registry;
use std::{cell::LazyCell, collections::BTreeSet, sync::Arc};
use tollgate_rules::{
    CompiledCatalog,
    compile::pack_schema,
    deploy::{
        conflicts,
        deployments::{self, Deployment, DeploymentKind},
    },
    runtime::guards,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableDef, TopicDef},
    ddl::{self, Declarations},
};
use tollgate_storage::Store;

/// A declaration has this name while the server leaves out the schemas that it was built with.
const NO_COMPILED_SCHEMAS: &str = "no compiled schemas";

/// With a pack's name behind it, a declaration of this name has the moment at which a start last found the
/// pack's files changed, in microseconds since 1970.
const FILES_SINCE: &str = "files since ";

impl SchemaChange {
    /// Returns whether the data was last served with compiled schemas. `store` is the first partition's.
    pub fn used_compiled_schemas(store: &Store) -> bool {
        !declared_last(store).contains_key(NO_COMPILED_SCHEMAS)
    }

    /// What the registry's schemas declare and the data does not have yet; `None` if there is nothing.
    /// `store`: the first partition's.
    ///
    /// A member of a cluster brings its schemas in when it leads, which may be long after it was given them
    /// at `given_us`. A pack that was deployed since then stays, and its tables only get what they lack. One
    /// whose files somebody has tried since a start last found them changed, or that wait as a proposal,
    /// stays altogether.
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
            check_compiled_tables(registry.declared(), store.catalog())?;
        }
        if declared.iter().eq(last.iter().filter(|(key, _)| !key.starts_with(FILES_SINCE))) {
            return Ok(None);
        }
        let before = store.catalog().clone();
        let mut start = Start::new(store, &declared, &last);
        registry.declared().packs.iter().for_each(|pack| start.take(pack, given_us, now_us));
        let Start { present, settled, later, record, kept_packs, .. } = start;
        // A pack gets a topic only if it is as the files made it, or as they say now.
        let packs = registry.declared().packs.iter();
        let of_packs = BTreeSet::from_iter(packs.flat_map(pack_schema::declaration_keys));
        let is_free = |topic: &TopicDef| {
            let key = ddl::topic_key(&before, topic);
            !of_packs.contains(&key) || [&last, &declared].iter().any(|it| it.get(&key) == present.get(&key))
        };
        let plan = || {
            let mut after = ddl::declare_beside(&before, registry.declared(), &settled, &later)?;
            keep_attachments(&before, &mut after, now_us);
            let topics = Transfer::apply(&before, registry.declared(), &mut after, is_free);
            let change = SchemaChange::new(registry, before.clone(), after, Some(record), now_us)?;
            let is_known = |pack: &PackDef| {
                before
                    .packs
                    .iter()
                    .any(|known| tollgate_rules::ruleset(known) == tollgate_rules::ruleset(pack))
            };
            conflicts::check_mistakes(&change.after, |pack| !is_known(pack))?;
            topics.check(&change.after).map_err(|error| {
                let hint = "To change what the server has, start it with its former files first";
                SchemaChangeError::Declaration(format!("{}\n{hint}", error.to_string().trim_end()))
            })?;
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
    /// The keys of what is not done, except that tables get what they lack.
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
        let deployed =
            data.packs.iter().flat_map(|pack| pack_schema::declarations_in_force(data, pack, pack));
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
        let (ruleset, lines) = (tollgate_rules::ruleset(pack), deployments::history(self.store, &pack.name));
        let differs = in_force.is_none_or(|known| tollgate_rules::ruleset(known) != ruleset);
        let since_us = match self.last.get(&key) {
            Some(files) => self
                .last
                .get(&since)
                .and_then(|text| text.parse().ok())
                .or_else(|| deployed_us(files, &lines)),
            // The configuration names a pack that was only deployed so far.
            None => in_force.map(|_| i64::MIN),
        };
        let waiting = lines.iter().rev().take_while(|line| !line.puts_in_force());
        let proposals = waiting.filter(|line| line.kind == DeploymentKind::Proposal);
        let recent = lines.iter().filter(|line| since_us.is_some_and(|since_us| line.at_us > since_us));
        let is_tried = recent.chain(proposals).any(|line| line.ruleset == ruleset.0);
        let keys = Vec::from_iter(pack_schema::declaration_keys(pack).chain([key]));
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
            let (present, lacking): (Vec<_>, _) =
                keys.into_iter().partition(|key| self.present.contains_key(key));
            for key in lacking.into_iter().chain(pack_schema::keys_of_policy_topics(pack)) {
                self.settled.remove(&key);
            }
            if in_force.is_none() {
                present.into_iter().for_each(|key| self.complete(key));
            }
            self.settled.extend(
                in_force.iter().flat_map(|known| pack_schema::declarations_in_force(data, known, pack)),
            );
        }
    }

    /// Gives a table the columns and indexes that it lacks, if the files say nothing new of it: a start that
    /// has held their pack back has recorded the table without changing it.
    fn complete(&mut self, key: String) {
        if key.starts_with("table ") && self.settled.get(&key) == self.declared.get(&key) {
            self.settled.remove(&key);
            self.later.insert(key);
        }
    }
}

/// When the pack that a declaration has was last deployed. An earlier release has not kept since when it had
/// those files, but they were there then.
fn deployed_us(declaration: &str, history: &[Deployment]) -> Option<i64> {
    let ruleset = tollgate_rules::ruleset(ddl::parse(declaration).ok()?.packs.first()?);
    let mut deployments = history.iter().filter(|line| line.kind == DeploymentKind::Deployment);
    deployments.rfind(|line| line.ruleset == ruleset.0).map(|line| line.at_us)
}

/// Packs that files replace keep what a deployment would leave them: the guards of the rules that stay as
/// they are, and what a rollback has left of their tables.
fn keep_attachments(before: &Arc<Catalog>, after: &mut Catalog, now_us: i64) {
    // Few packs have guards, and to compile takes long.
    let unguarded = Arc::new(after.clone());
    let policies =
        LazyCell::new(|| [before.clone(), unguarded].map(|it| CompiledCatalog::from(it).policies()));
    for pack in &mut after.packs {
        let replaced = before.packs.iter().find(|known| known.name == pack.name && *known != pack);
        let Some(replaced) = replaced else { continue };
        if pack_schema::has_same_schema(pack, replaced) {
            *pack = pack_schema::over_tables_of(pack, Some(replaced));
        }
        if !guards::of(replaced).is_empty() {
            *pack = guards::with(pack.clone(), &guards::inherited(&pack.name, policies.each_ref(), now_us));
        }
    }
}

/// A compiled table must not be taken for a new version of a user's own, which would be given its columns.
/// One that has only got more columns is the same.
fn check_compiled_tables(declared: &Catalog, data: &Catalog) -> Result<(), SchemaChangeError> {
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
