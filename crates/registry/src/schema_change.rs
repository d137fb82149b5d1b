//! Applies catalog changes as multi-partition transactions.
//!
//! A change comes from DDL, a pack deployment or the schema files at startup. The last applied declarations
//! are stored in a system table, so a restart applies only those that have changed.

pub mod builds;
pub(crate) mod derived;
mod staging;
mod start;
mod topic_owners;

use crate::{
    privileges::Grant,
    registry::{Registry, RegistryError},
    stored_models,
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tollgate_procedures::{abort::Abort, builtin::logs, procedure::Kind, sql::constraints, tasks::Task};
use tollgate_rules::{
    CompiledCatalog, PackError, Policies,
    compile::{pack_schema, shadow},
    deploy::{
        conflicts,
        deployments::{self, Deployment, DeploymentKind},
        mistakes, path_conflicts,
    },
    model::{ListUse, Ruleset},
    runtime::{backfill, holders, lists, orphans, retention},
    tiering::{self, TieringError},
};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    ddl::{self, DdlError, DdlWarning, Declarations},
    expression::check_row_cost,
    record::decode_row,
    task::{TaskDef, TaskScope},
    token::is_token,
    value::Value,
};
use tollgate_storage::{
    NextCatalog, Preparation, ReadSnapshot, ReplacedTables, RowCounts, Store, dynamic, replicated,
};
use topic_owners::TopicTransfer;

/// A validated catalog change that is ready to run.
pub struct SchemaChange {
    before: Arc<Catalog>,
    policies_before: Policies,
    /// Whether the server runs the decision indexer.
    has_indexer: bool,
    after: CompiledCatalog,
    /// `after`, in the form that the stores accept.
    next: NextCatalog,
    /// The declarations to record, if the change comes from the schema files.
    declared: Option<Declarations>,
    now_us: i64,
    /// The expensive work done ahead of the transaction, by partition. Empty if nothing was prepared.
    prepared: Vec<Prepared>,
    rules: NewRules,
    /// The IDs of the topic logs to clear.
    emptied_logs: Vec<i64>,
    /// The packs whose deployed version takes precedence over a different version in the schema files.
    retained_packs: Vec<String>,
    /// The purpose of the change, for [`SchemaChange::stage`].
    request: Option<builds::Request>,
    staged: builds::Staged,
}

/// The `configured_us` value for a standalone server. It is later than any stored deployment, so the server's
/// schema files count as more recent than every deployment.
pub const CONFIGURED_AT_START: i64 = i64::MAX;

/// One partition's preparation state. The lock is uncontended because steps run one at a time.
type Prepared = Arc<Mutex<Preparation>>;

fn lock(prepared: &Prepared) -> MutexGuard<'_, Preparation> {
    // A panic in a step aborts the whole change, so poisoned state is never used.
    prepared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The reason why a schema change was rejected.
#[derive(Debug, thiserror::Error)]
pub enum SchemaChangeError {
    #[error(transparent)]
    Ddl(#[from] DdlError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// An invalid task, role or table, which the message names.
    #[error("{0}")]
    Declaration(String),
}

impl From<PackError> for SchemaChangeError {
    fn from(error: PackError) -> SchemaChangeError {
        SchemaChangeError::Registry(error.into())
    }
}

impl From<TieringError> for SchemaChangeError {
    fn from(error: TieringError) -> SchemaChangeError {
        match error {
            TieringError::Policy(error) => error.into(),
            TieringError::Declared { .. } => SchemaChangeError::Declaration(error.to_string()),
        }
    }
}

/// The system table that stores the last applied declarations.
const DECLARATIONS: &str = "TOLLGATE_DECLARATIONS";

/// The system table that stores current and past rulesets.
const RULESETS: &str = "TOLLGATE_RULESETS";

impl SchemaChange {
    /// Plans the change described by the DDL in `text`. Also returns warnings about ignored clauses.
    pub fn by_ddl<'a>(
        registry: &Registry,
        text: impl Into<ddl::Input<'a>>,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let mut after = (**registry.catalog()).clone();
        let text = text.into();
        let warnings = ddl::change(&mut after, text)?;
        pack_schema::drop_unused_topics(registry.catalog(), &mut after);
        topic_owners::release(&mut after, &ddl::dropped_topics(registry.catalog(), text));

        let change = SchemaChange::new(registry, registry.catalog().clone(), after.clone(), None, now_us)?;
        derived::check_unmasking(&change.before, &after, &change.after)?;
        conflicts::check_change(&change.before, &change.after)?;
        conflicts::check_mistakes(&change.after, |pack| has_new_rules(&change.before, pack))?;
        change.check_unchanged_packs(&ddl::accepted_cuts(text))?;
        Ok((change, warnings))
    }

    /// Plans a pack deployment, which applies the pack's changed declarations and replaces its rules.
    pub fn by_pack(
        registry: &Registry,
        pack: &PackDef,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let active = registry.catalog().packs.iter().find(|known| known.name == pack.name);
        let (change, warnings) = match active {
            Some(known) if pack_schema::has_same_schema(pack, known) => {
                SchemaChange::by_rules(registry, pack, now_us)?
            }
            _ => {
                let known =
                    active.map(|known| pack_schema::applied_declarations(registry.catalog(), known, pack));
                SchemaChange::by_pack_over(registry, pack, &known.unwrap_or_default(), now_us)?
            }
        };

        conflicts::check_mistakes(&change.after, |other| other.name == pack.name)?;
        change.check_unchanged_packs(&[])?;
        Ok((change, warnings))
    }

    /// Rejects a change that keeps the rules of other packs from working as written. `accepted_cuts` holds
    /// the tables and policies that a `CUT WINDOWS OF` clause names.
    fn check_unchanged_packs(&self, accepted_cuts: &[(String, String)]) -> Result<(), SchemaChangeError> {
        mistakes::check_unchanged(&self.before, &self.after)?;
        mistakes::check_cut_policies(&self.after, accepted_cuts)
            .map_err(|error| SchemaChangeError::Declaration(error.to_string()))?;
        mistakes::check_ttls(&self.before, &self.after, accepted_cuts)
            .map_err(|error| SchemaChangeError::Declaration(error.to_string()))
    }

    /// Plans a deployment of only the rules, as used by a rollback. Tables are left unchanged, because the
    /// older version of the pack may declare a shorter TTL, and applying that TTL would delete rows.
    /// Mistakes are tolerated, because a rollback can be urgent.
    pub fn by_rules(
        registry: &Registry,
        pack: &PackDef,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let active = registry.catalog().packs.iter().find(|known| known.name == pack.name);
        let known = pack_schema::skipped_declarations(registry.catalog(), pack, active);
        SchemaChange::by_pack_over(registry, &pack_schema::with_tables_of(pack, active), &known, now_us)
    }

    /// Plans a change to the shadow or guards of an active pack. Such a change needs no approval, so it must
    /// not reapply the pack's schema, which could recreate objects that an administrator has dropped.
    pub fn by_attachments(
        registry: &Registry,
        pack: &PackDef,
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        let before = registry.catalog().clone();
        let declared = ddl::parse(&ddl::pack_text(pack))?;
        let after = ddl::declare(&before, &declared, &Declarations::new())?;
        SchemaChange::new(registry, before, after, None, now_us)
    }

    /// Plans deploying `files` as the shadow of an active pack. An empty `files` removes the shadow.
    pub fn by_shadow(
        registry: &Registry,
        active: &PackDef,
        files: &[(String, String)],
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        let change = SchemaChange::by_attachments(registry, &shadow::with_shadow(active, files), now_us)?;
        mistakes::check_shadow(&change.after, &active.name)?;
        Ok(change)
    }

    /// Returns the entries that this change adds to the deployment history.
    pub fn deployments(&self) -> &[Deployment] {
        &self.rules.deployments
    }

    /// Sets the entry to record in the deployment history if the pack changes.
    pub fn set_deployment(&mut self, deployment: &Deployment) {
        self.rules.deployments.fill(deployment.clone());
    }

    /// Makes the change delete the records of every topic that the DDL in `text` drops. `logs_of` maps a
    /// topic name to its log IDs.
    pub fn delete_records(&mut self, text: ddl::Input<'_>, logs_of: impl Fn(&str) -> [i64; 2]) {
        let dropped = ddl::dropped_topics(&self.before, text);
        let stays = |name: &str| {
            self.after.topics.iter().any(|topic| topic.name == name)
                && !dropped.contains(&name.to_ascii_uppercase())
        };
        let names = self.before.topics.iter().map(|topic| topic.name.as_str());
        self.emptied_logs = names.filter(|name| !stays(name)).flat_map(logs_of).collect();
    }

    /// Plans a pack deployment, skipping the declarations in `known`.
    fn by_pack_over(
        registry: &Registry,
        pack: &PackDef,
        known: &Declarations,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let (declared, warnings) = pack_schema::declare(pack)?;
        let before = registry.catalog();
        let mut after = ddl::declare(before, &declared, known)?;
        let topics = TopicTransfer::apply(before, &declared, &mut after, |_| false);
        let change = SchemaChange::new(registry, before.clone(), after, None, now_us)?;

        conflicts::check_name_conflicts(before, pack)?;
        topics.check(&change.after)?;
        conflicts::check_change(before, &change.after)?;
        Ok((change, warnings))
    }

    fn new(
        registry: &Registry,
        before: Arc<Catalog>,
        mut after: Catalog,
        declared: Option<Declarations>,
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        // Rules must not depend on the temporary indexes of a pending deployment.
        for table in &mut after.tables {
            staging::remove_temporary_indexes(table);
        }

        let after = derived::with_token_columns(&before, Arc::new(after).into())?;
        let after = derived::with_personal_columns(after, declared.is_some().then_some(registry));
        let after = derived::with_derived_tables(&before, after);
        SchemaChange::validated(registry, before, after, declared, now_us)
    }

    fn validated(
        registry: &Registry,
        before: Arc<Catalog>,
        after: CompiledCatalog,
        declared: Option<Declarations>,
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        registry.check(&after)?;
        if let Some(error) = constraints::broken_by_change(&before, &after) {
            return Err(RegistryError::Sql(error).into());
        }

        check_row_cost(&after).map_err(|error| SchemaChangeError::Declaration(error.to_string()))?;
        if declared.is_none() {
            registry.check_sql(&before, &after)?;
        }

        check_tasks_and_roles(registry, &before, &after).map_err(SchemaChangeError::Declaration)?;
        path_conflicts::check(&before, &after)?;
        tiering::check(&after)?;

        let rules = NewRules::new(&before, &after);
        if rules.ddl.len() > ddl::DDL_BYTES_MAX {
            let message = format!("the schema and rules would total {} bytes", rules.ddl.len());
            let message = format!("{message}; the limit is {}", ddl::DDL_BYTES_MAX);
            return Err(DdlError::at(ddl::Position { line: 1, column: 1 }, message).into());
        }

        let next = NextCatalog::from(&*after);
        // The WAL stores the catalog as DDL. If that DDL could not be parsed, no node could start.
        ddl::parse(next.ddl()).map_err(|error| {
            SchemaChangeError::Declaration(format!("cannot parse the resulting schema: {}", error.message))
        })?;

        // At startup, the registry is not yet bound to the stored catalog.
        let policies_before = if *registry.catalog() == before {
            registry.policies().clone()
        } else {
            CompiledCatalog::from(before.clone()).policies()
        };
        registry.check_positional_calls(&before, &policies_before, &after)?;

        Ok(SchemaChange {
            before,
            policies_before,
            has_indexer: registry.has_indexer(),
            after,
            next,
            declared,
            now_us,
            prepared: Vec::new(),
            rules,
            emptied_logs: Vec::new(),
            retained_packs: Vec::new(),
            request: None,
            staged: builds::Staged::default(),
        })
    }

    /// Returns whether the change adds or drops a pack, or modifies a pack's rules, shadow or guards.
    pub fn changes_packs(&self) -> bool {
        !self.rules.deployments.is_empty() || self.before.packs.len() != self.after.packs.len()
    }

    /// Returns whether the change affects anything but packs and the system objects that come with them.
    pub fn changes_schema(&self) -> bool {
        let Catalog { tables, topics, procedures, query_views, tasks, roles, packs: _ } = &*self.before;
        let after = &self.after;
        let [old, new] = [tables, &after.tables].map(|tables| {
            let mut tables = tables.clone();
            for table in &mut tables {
                staging::remove_temporary_indexes(table);
            }

            tables.into_iter().enumerate().filter(|(_, table)| !table.is_internal())
        });

        old.ne(new)
            || *topics != after.topics
            || *procedures != after.procedures
            || *query_views != after.query_views
            || *tasks != after.tasks
            || *roles != after.roles
    }

    /// Returns the packs that [`SchemaChange::by_schemas`] leaves unchanged even though their files differ.
    pub fn retained_packs(&self) -> &[String] {
        &self.retained_packs
    }

    /// Starts the preparation. Returns whether there are rows to rewrite or indexes or views to build.
    pub fn begin_preparation(&mut self, partitions: u16) -> bool {
        self.prepared = (0..partitions)
            .filter_map(|partition| {
                let plan =
                    Preparation::new(&self.before, &self.after, self.now_us, Some(constraints::compile))?;
                Some(if partitions > 1 { plan.for_partition(partition) } else { plan })
            })
            .map(|preparation| Arc::new(Mutex::new(preparation)))
            .collect();
        !self.prepared.is_empty()
    }

    /// Returns whether the preparation must start from read snapshots. If not, it starts with `track_writes`.
    pub fn needs_snapshots(&self) -> bool {
        self.prepared.first().is_some_and(|prepared| lock(prepared).needs_snapshots())
    }

    /// Returns a function that calls [`Preparation::validate_writes`] for a partition.
    pub fn validate_writes(&self, partition: u16) -> impl FnOnce(&mut Store) + Send + use<> {
        let preparation = self.prepared[usize::from(partition)].clone();
        move |store| lock(&preparation).validate_writes(store)
    }

    /// Processes a read snapshot of a partition and returns the number of rows processed.
    ///
    /// The first call processes all rows, and later calls only those that changed since the previous
    /// snapshot. The transaction processes the remainder. See [`Preparation::catch_up`] for `pause`.
    pub fn prepare(
        &mut self,
        partition: u16,
        snapshot: ReadSnapshot,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, SchemaChangeError> {
        let prepared = lock(&self.prepared[usize::from(partition)]).catch_up(snapshot, pause);
        prepared
            .map_err(|error| RegistryError::Sql(constraints::existing_rows_error(error, &self.after)).into())
    }

    /// Returns a step that makes the partition track written rows. Run it once, between the first and the
    /// last snapshot if snapshots are used.
    ///
    /// The step returns 1 if tracking is sufficient, or 0 if some tables need snapshots until the end.
    pub fn track_writes(&self, partition: u16) -> PreparationStep {
        self.step(partition, Step::TrackWrites)
    }

    /// Returns a step that processes up to `rows` pending rows. Run it repeatedly after the last snapshot.
    ///
    /// The step returns the remaining `RowCounts` as two values. It blocks the partition for about a
    /// microsecond per row.
    pub fn apply_tracked_writes(&self, partition: u16, rows: RowCounts) -> PreparationStep {
        self.step(partition, Step::ApplyTrackedWrites(rows))
    }

    fn step(&self, partition: u16, step: Step) -> PreparationStep {
        let preparation = self.prepared[usize::from(partition)].clone();
        PreparationStep { preparation, after: (*self.after).clone(), step }
    }

    /// Returns the resulting catalog.
    pub fn after(&self) -> &CompiledCatalog {
        &self.after
    }
}

/// Returns whether the rules of a pack differ from those that `before` stores.
fn has_new_rules(before: &Catalog, pack: &PackDef) -> bool {
    // Comparing files is much faster than hashing them.
    !before.packs.contains(pack)
        && before.packs.iter().all(|known| tollgate_rules::ruleset(known) != tollgate_rules::ruleset(pack))
}

/// Checks that roles have valid permissions and that new tasks name suitable procedures.
fn check_tasks_and_roles(
    registry: &Registry,
    before: &Catalog,
    after: &CompiledCatalog,
) -> Result<(), String> {
    for role in &after.roles {
        for permission in &role.permissions {
            permission.parse::<Grant>().map_err(|reason| format!("role {}: {reason}", role.name))?;
        }
    }

    // It must remain possible to disable a task whose procedure was dropped.
    let is_new = |task: &&TaskDef| task.is_enabled && !before.tasks.contains(task);
    let mut next = None;
    for TaskDef { name, procedure, scope, .. } in after.tasks.iter().filter(is_new) {
        let next = next.get_or_insert_with(|| registry.bind(after.clone()));
        let reason = match next.find(procedure).map(|id| next.get(id).procedure.kind == Kind::Directed) {
            None if next.unavailable_reason(procedure).is_none() => {
                format!("unknown procedure {procedure}{}", next.did_you_mean(procedure))
            }
            Some(true) if *scope != TaskScope::Partitions => {
                format!("{procedure} is DIRECTED and requires RUN ON PARTITIONS")
            }
            Some(false) if *scope == TaskScope::Partitions => {
                format!("RUN ON PARTITIONS requires a DIRECTED procedure, but {procedure} is not DIRECTED")
            }
            _ => continue,
        };
        return Err(format!("task {name}: {reason}"));
    }

    // The arguments of a task are stored in the catalog, even while it is disabled.
    for task in after.tasks.iter().filter(|task| !before.tasks.contains(task)) {
        let next = next.get_or_insert_with(|| registry.bind(after.clone()));
        let Some(registered) = next.find(&task.procedure).map(|id| next.get(id)) else { continue };
        let is_number = |(position, argument): (usize, &Value)| {
            registered.takes_token(position) && !argument.is_null() && !is_token(&argument.to_string())
        };

        if task.parameters.iter().enumerate().any(is_number) {
            return Err(format!(
                "task {}: an argument for a TOKEN must be a token; get one from /api/v1/tokens",
                task.name
            ));
        }
    }

    Ok(())
}

impl SchemaChange {
    /// Switches each partition to the new catalog.
    fn migrate(&self, stores: &mut [&mut Store]) -> Result<(), Abort> {
        for (partition, store) in stores.iter_mut().enumerate() {
            let changed = match self.prepared.get(partition) {
                Some(prepared) => {
                    store.change_catalog_prepared(self.next.clone(), self.now_us, &mut lock(prepared))
                }
                None => store.change_catalog(self.next.clone(), self.now_us),
            };
            changed
                .map_err(|error| Abort::SchemaChange(constraints::existing_rows_error(error, &self.after)))?;

            retention::schedule_rebase(store, &self.before, &self.policies_before, &self.after.policies())?;
            orphans::record_schema_change(store, &self.before, self.now_us)?;
            orphans::record_policy_change(store, &self.policies_before, &self.after.policies(), self.now_us)?;
            if self.has_indexer {
                retention::start_watermark(store)?;
            }
            if let Some(declared) = &self.declared {
                store_declarations(store, declared, self.now_us)?;
            }
            if partition == 0 {
                self.rules.persist(store, self.now_us)?;
                self.staged.persist(store, self.now_us)?;
                stored_models::record_change(store, &self.before, self.now_us)?;
            }

            for topic in &self.emptied_logs {
                logs::discard_topic_records(store, *topic, self.now_us)?;
            }
        }

        Ok(())
    }
}

impl Task for SchemaChange {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        if stores
            .iter()
            .any(|store| !Arc::ptr_eq(store.catalog(), &self.before) && **store.catalog() != *self.before)
        {
            return Err(Abort::Row("the schema was changed concurrently; try again".to_string()));
        }

        replicated::reclaim(stores, |stores| self.migrate(stores))?;
        holders::move_entries(stores, &self.policies_before, &self.after.policies())?;
        lists::check_new_tokens(stores[0], &self.policies_before, &self.after.policies())?;
        lists::deploy(stores, &self.rules.lists, self.now_us)?;
        backfill::schedule(&self.after.policies(), stores, &self.before, self.staged.inline_rows_max)?;
        Ok(vec![0])
    }
}

#[derive(Clone, Copy)]
enum Step {
    TrackWrites,
    ApplyTrackedWrites(RowCounts),
}

/// A short preparation step that runs inside a partition.
pub struct PreparationStep {
    preparation: Prepared,
    after: Arc<Catalog>,
    step: Step,
}

impl Task for PreparationStep {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let [store] = stores else {
            return Err(Abort::Internal("a preparation step must run on a single partition".to_string()));
        };

        let mut preparation = lock(&self.preparation);
        match self.step {
            Step::TrackWrites => Ok(vec![preparation.start_tracking(store).into()]),
            Step::ApplyTrackedWrites(rows) => match preparation.copy_written(store, rows) {
                Ok(left) => Ok(vec![left.written as i64, left.unlisted as i64]),
                Err(error) => Err(Abort::SchemaChange(constraints::existing_rows_error(error, &self.after))),
            },
        }
    }
}

/// The system table rows that a deployment writes in addition to the catalog.
#[derive(Default)]
struct NewRules {
    lists: Vec<ListUse>,
    /// The new rulesets, with their pack names.
    rulesets: Vec<(String, Ruleset)>,
    deployments: Vec<Deployment>,
    /// The catalog that the rules were compiled against, as DDL.
    ddl: String,
}

impl NewRules {
    fn new(before: &Catalog, after: &Catalog) -> NewRules {
        let new: Vec<&PackDef> =
            after.packs.iter().filter(|pack| !pack_schema::has_pack(before, pack)).collect();
        if new.is_empty() {
            return NewRules::default();
        }

        let deployments: Vec<_> =
            new.iter().map(|pack| Deployment::new(pack, DeploymentKind::Deployment)).collect();
        let rulesets = deployments.iter().map(|entry| (entry.pack.clone(), Ruleset(entry.ruleset))).collect();
        NewRules { lists: tollgate_rules::lists_of(after), rulesets, deployments, ddl: ddl::render(after) }
    }

    /// Writes the deployments and rulesets to partition 0.
    fn persist(&self, store: &mut Store, now_us: i64) -> Result<(), Abort> {
        for deployment in &self.deployments {
            deployments::record(store, deployment, now_us)?;
        }

        for (pack, ruleset) in &self.rulesets {
            let table = store.catalog().find(RULESETS).expect("system tables always exist");
            let row = [
                Value::from(pack.as_str()),
                Value::BigInt(ruleset.0),
                Value::Timestamp(now_us),
                Value::from(self.ddl.as_str()),
            ];
            if dynamic::find(store, table, &row[..2])?.is_none() {
                dynamic::insert(store, table, &row, now_us)?;
            }
        }

        Ok(())
    }
}

/// A task that collects the old tables that committed schema changes have replaced. The thread that submitted
/// the task can then free them without blocking the partitions.
#[derive(Default)]
pub struct CollectReplaced(Vec<ReplacedTables>);

impl Task for CollectReplaced {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        self.0.extend(stores.iter_mut().filter_map(|store| store.take_replaced()));
        Ok(Vec::new())
    }
}

/// Returns the declarations that were last applied from the schema files.
pub(crate) fn stored_declarations(store: &Store) -> Declarations {
    let catalog = store.catalog();
    let Some(table) = catalog.find(DECLARATIONS) else { return Declarations::new() };
    let rows = store.scan(table).map(|row| decode_row(catalog.table(table), row.row()));
    let texts = rows.filter_map(|row| match <[Value; 2]>::try_from(row) {
        Ok([Value::Varchar(name), Value::Varchar(text)]) => Some((name, text)),
        _ => None,
    });

    texts.collect()
}

fn store_declarations(store: &mut Store, declared: &Declarations, now_us: i64) -> Result<(), Abort> {
    let table = store.catalog().find(DECLARATIONS).expect("system tables always exist");
    for name in stored_declarations(store).into_keys().filter(|name| !declared.contains_key(name)) {
        dynamic::delete(store, table, &[Value::Varchar(name)])?;
    }

    for (name, text) in declared {
        let row = [Value::Varchar(name.clone()), Value::Varchar(text.clone())];
        dynamic::upsert(store, table, &row, &[], now_us)?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DDL: &str = "CREATE TABLE t (k INTEGER NOT NULL, PRIMARY KEY (k)); CREATE TABLE u (a FLOAT);";

    fn registry(ddl: &str) -> Registry {
        Registry::new().schema("test", ddl, []).expect("valid schema")
    }

    fn start(stores: &mut [Store; 2], ddl: &str) -> Registry {
        let registry = registry(ddl);
        let plan = |store: &Store| {
            SchemaChange::by_schemas(&registry, store, CONFIGURED_AT_START, 1).expect("valid change")
        };
        if let Some(mut change) = plan(&stores[0]) {
            change.run(&mut stores.each_mut()).expect("the change succeeds");
        }

        assert_eq!(stores[0].catalog(), stores[1].catalog());
        assert!(plan(&stores[0]).is_none());
        registry.bind(stores[0].catalog().clone())
    }

    #[test]
    fn startup_applies_new_declarations_and_preserves_manual_ddl() {
        let mut stores = [(), ()].map(|()| Store::new(Arc::default()));
        let running = start(&mut stores, DDL);
        assert_eq!(stores[0].catalog(), running.declared(), "a new database has the declared catalog");

        let text = "DROP TABLE u; ALTER TABLE t ADD COLUMN n INTEGER; CREATE TABLE v (x INTEGER)";
        let (mut change, _) = SchemaChange::by_ddl(&running, text, 2).expect("valid change");
        change.run(&mut stores.each_mut()).expect("the change succeeds");

        let altered = stores[0].catalog().clone();
        start(&mut stores, DDL);
        assert_eq!(*stores[0].catalog(), altered);

        let registry = start(&mut stores, &format!("CREATE TABLE w (a FLOAT); {DDL}"));
        assert!(registry.find("W.insert").is_some() && registry.find("V.insert").is_some());
        assert!(registry.find("U.insert").is_none());
    }

    /// Returns a version of a pack with the given extra column, TTL and topic.
    fn version(column: &str, days: u32, topic: &str) -> PackDef {
        let schema = format!(
            "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8), {column} BIGINT)
                USING TTL {days} DAYS ON COLUMN at;
             PARTITION TABLE e ON COLUMN k; CREATE INDEX e_of_k ON e (k, at); CREATE INDEX e_at ON e (at);"
        );

        let policy = format!(
            "policy = '{topic}'\nevent = {{ table = 'e', time = 'at' }}\nentities = {{ k = 'k' }}
             otherwise = {{ action = 'PASS' }}\nkafka = {{ topic = '{topic}' }}"
        );
        let files = [("e.toml", policy), ("schema.sql", schema)].map(|(name, text)| (name.to_string(), text));
        PackDef { name: "p".to_string(), files: files.to_vec() }
    }

    #[test]
    fn pack_files_do_not_override_later_deployments() {
        const DEPLOYED_US: i64 = 200;

        let first = version("a", 30, "first");
        let from_files = version("b", 10, "of_files");
        let deployed = version("c", 60, "deployed");
        let next_files = version("d", 10, "of_files");
        let registry_with = |pack| Registry::new().pack(pack).expect("valid pack");

        for (configured_us, active, topic, days, columns) in [
            (DEPLOYED_US - 1, &deployed, "deployed", 400, "CAB"),
            (DEPLOYED_US + 1, &from_files, "of_files", 10, "BCA"),
            (CONFIGURED_AT_START, &from_files, "of_files", 10, "BCA"),
        ] {
            let mut store = Store::new(Arc::default());
            let apply_files = |store: &mut Store, pack, configured_us, now_us| {
                let change = SchemaChange::by_schemas(&registry_with(pack), store, configured_us, now_us)
                    .expect("valid");
                let Some(mut change) = change else { return false };
                change.run(&mut [store]).expect("the change succeeds");
                true
            };
            assert!(apply_files(&mut store, &first, CONFIGURED_AT_START, 1));

            let running = registry_with(&first).bind(store.catalog().clone());
            let mut deployment = SchemaChange::by_pack(&running, &deployed, DEPLOYED_US).expect("valid").0;
            deployment.run(&mut [&mut store]).expect("the change succeeds");

            let running = running.bind(store.catalog().clone());
            let text = "ALTER TABLE e ALTER USING TTL 400 DAYS ON COLUMN at";
            let mut alteration = SchemaChange::by_ddl(&running, text, DEPLOYED_US).expect("valid").0;
            alteration.run(&mut [&mut store]).expect("the change succeeds");

            assert!(apply_files(&mut store, &from_files, configured_us, 300));
            let catalog = store.catalog().clone();
            assert_eq!(tollgate_rules::ruleset(&catalog.packs[0]), tollgate_rules::ruleset(active));
            assert_eq!(Vec::from_iter(catalog.topics.iter().map(|topic| &topic.name)), [topic]);

            let table = catalog.table(catalog.find("e").expect("the table"));
            assert_eq!(table.ttl.as_ref().map(|ttl| ttl.period_us), Some(days * 86_400_000_000));
            let last_columns = table.visible()[3..].iter().map(|column| &*column.name);
            assert_eq!(String::from_iter(last_columns), columns, "callers rely on the column order");
            assert!(
                !apply_files(&mut store, &from_files, CONFIGURED_AT_START, 400),
                "the files are already applied"
            );

            // The next version of the files declares the same topic, which may not exist yet.
            assert!(apply_files(&mut store, &next_files, CONFIGURED_AT_START, 500));
            assert_eq!(Vec::from_iter(store.catalog().topics.iter().map(|topic| &topic.name)), ["of_files"]);
        }
    }

    #[test]
    fn duplicate_http_path_is_rejected_unless_already_stored() {
        let pack = |name: &str, path: &str| {
            let schema = format!(
                "CREATE TABLE {name} (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8));
                 PARTITION TABLE {name} ON COLUMN k; CREATE INDEX {name}_at ON {name} (k, at);"
            );
            let policy = format!(
                "policy = 'check_{name}'\nevent = {{ table = '{name}', time = 'at' }}\nentities = {{ k = 'k' }}
                 otherwise = {{ action = 'PASS' }}\n[http]\npath = '{path}'"
            );
            let files =
                [("schema.sql", schema), ("check.toml", policy)].map(|(file, text)| (file.to_string(), text));

            PackDef { name: name.to_string(), files: files.to_vec() }
        };

        let registry = |packs: &[PackDef]| {
            packs.iter().try_fold(Registry::new(), |registry, pack| registry.pack(pack)).expect("valid packs")
        };
        let error_message =
            |change: Result<(), SchemaChangeError>| change.expect_err("path conflict").to_string();
        let pack_a = pack("a", "/check");
        let pack_b = pack("b", "/check");
        let conflict_message = |owner: &str, newcomer: &str| {
            format!(
                "pack {newcomer}: check.toml:6:8: error: policy check_{owner} of pack {owner} already \
                 uses path /check; choose a different path for policy check_{newcomer} of pack {newcomer}"
            )
        };

        let deploy = |running: &Registry, pack| SchemaChange::by_pack(running, pack, 0).map(drop);
        assert_eq!(
            error_message(deploy(&registry(std::slice::from_ref(&pack_a)), &pack_b)),
            conflict_message("a", "b")
        );

        // The current owner keeps the path, even if the other pack is older.
        let running = registry(&[pack("a", "/other"), pack_b.clone()]);
        assert_eq!(error_message(deploy(&running, &pack_a)), conflict_message("b", "a"));

        let both = registry(&[pack_a, pack_b]);
        let new =
            SchemaChange::by_schemas(&both, &Store::new(Arc::default()), CONFIGURED_AT_START, 0).map(drop);
        assert_eq!(error_message(new), conflict_message("a", "b"));
    }

    #[test]
    fn change_planned_against_stale_catalog_is_rejected() {
        let mut stores = [(), ()].map(|()| Store::new(Arc::default()));
        let registry = start(&mut stores, DDL);
        let plan = |text| SchemaChange::by_ddl(&registry, text, 2).expect("valid change").0;
        let mut first = plan("DROP TABLE u");
        let mut second = plan("CREATE TABLE v (x INTEGER)");

        first.run(&mut stores.each_mut()).expect("the change succeeds");
        let error = second.run(&mut stores.each_mut()).expect_err("the plan is stale").to_string();
        assert!(error.contains("changed concurrently"), "{error}");
    }
}
