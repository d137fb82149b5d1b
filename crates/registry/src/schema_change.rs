//! A change of the data's catalogue as a transaction over all partitions: by DDL while the server runs, or
//! because its schemas declare something new when it starts. What they declared last is kept in rows, so that
//! a start does only what is new in them.

mod start;
mod topic_owners;

use crate::{
    privileges::Grant,
    registry::{Registry, RegistryError},
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tollgate_procedures::{abort::Abort, builtin::logs, procedure::Kind, tasks::Task};
use tollgate_rules::{
    CompiledCatalog, PackError,
    compile::{pack_schema, shadow},
    deploy::{
        conflicts,
        deployments::{self, Deployment, DeploymentKind},
        path_conflicts,
    },
    model::{ListUse, Ruleset},
    runtime::lists,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    ddl::{self, DdlError, DdlWarning, Declarations},
    expression::check_row_cost,
    record::decode_row,
    task::{TaskDef, TaskScope},
    value::Value,
};
use tollgate_storage::{NextCatalog, Preparation, ReadSnapshot, ReplacedTables, RowCounts, Store, dynamic};
use topic_owners::Transfer;

/// One change from the catalogue before to the catalogue after, ready to run.
pub struct SchemaChange {
    before: Arc<Catalog>,
    after: CompiledCatalog,
    /// The same, as the stores take it.
    next: NextCatalog,
    /// What the schemas declare, if the change brings it into the data.
    declared: Option<Declarations>,
    now_us: i64,
    /// What takes long, done before the transaction; by partition, none if nobody did.
    prepared: Vec<Prepared>,
    /// Rules that it brings.
    rules: NewRules,
    /// The numbers of the topics whose records go with it.
    emptied_logs: Vec<i64>,
    /// The packs that stay as they were deployed, though the schemas have another version.
    kept_packs: Vec<String>,
}

/// When a server alone was given its schemas: after every deployment that its data knows.
pub const GIVEN_AT_START: i64 = i64::MAX;

/// Of one partition. A step inside the partition has it for a moment; nobody else does then.
type Prepared = Arc<Mutex<Preparation>>;

fn lock(prepared: &Prepared) -> MutexGuard<'_, Preparation> {
    // A step that panics ends the whole change, so nobody goes on with what it left.
    prepared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Why a schema can't be changed so.
#[derive(Debug, thiserror::Error)]
pub enum SchemaChangeError {
    #[error(transparent)]
    Ddl(#[from] DdlError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// It names the task, the role or the table.
    #[error("{0}")]
    Declaration(String),
}

impl From<PackError> for SchemaChangeError {
    fn from(error: PackError) -> SchemaChangeError {
        SchemaChangeError::Registry(error.into())
    }
}

/// The table of what was declared last.
const DECLARATIONS: &str = "TOLLGATE_DECLARATIONS";

/// The table of rules that were in force.
const RULESETS: &str = "TOLLGATE_RULESETS";

impl SchemaChange {
    /// What a text of DDL makes of the registry's catalogue, and what it says in vain.
    pub fn by_ddl(
        registry: &Registry,
        text: &str,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let mut after = (**registry.catalog()).clone();
        let warnings = ddl::change(&mut after, text)?;
        pack_schema::drop_former_topics(registry.catalog(), &mut after);
        topic_owners::release(&mut after, &ddl::dropped_topics(registry.catalog(), text));
        let change = SchemaChange::new(registry, registry.catalog().clone(), after, None, now_us)?;
        conflicts::check_change(&change.before, &change.after)?;
        Ok((change, warnings))
    }

    /// What a pack makes of the registry's catalogue: its tables get what it says anew, and its rules replace
    /// those it had.
    pub fn by_pack(
        registry: &Registry,
        pack: &PackDef,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let in_force = registry.catalog().packs.iter().find(|known| known.name == pack.name);
        let (change, warnings) = match in_force {
            Some(known) if pack_schema::has_same_schema(pack, known) => {
                SchemaChange::by_rules(registry, pack, now_us)?
            }
            _ => {
                let known =
                    in_force.map(|known| pack_schema::declarations_in_force(registry.catalog(), known, pack));
                SchemaChange::by_pack_over(registry, pack, &known.unwrap_or_default(), now_us)?
            }
        };
        conflicts::check_mistakes(&change.after, |other| other.name == pack.name)?;
        Ok((change, warnings))
    }

    /// The same, but the tables stay as they are: to go back to a shorter TTL would delete rows.
    pub fn by_rules(
        registry: &Registry,
        pack: &PackDef,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let in_force = registry.catalog().packs.iter().find(|known| known.name == pack.name);
        let known = pack_schema::declarations_beside_rules(registry.catalog(), pack, in_force);
        SchemaChange::by_pack_over(registry, &pack_schema::over_tables_of(pack, in_force), &known, now_us)
    }

    /// Gives a pack in force another shadow or other guards. Nobody has to approve that, so its schema is
    /// not applied again: it may declare what an administrator has dropped since.
    pub fn by_attachments(
        registry: &Registry,
        pack: &PackDef,
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        let (before, declared) = (registry.catalog().clone(), ddl::parse(&ddl::pack_text(pack))?);
        let after = ddl::declare(&before, &declared, &Declarations::new())?;
        SchemaChange::new(registry, before, after, None, now_us)
    }

    /// Puts those files in the shadow of a pack in force. Without any, its shadow ends.
    pub fn by_shadow(
        registry: &Registry,
        in_force: &PackDef,
        files: &[(String, String)],
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        let change = SchemaChange::by_attachments(registry, &shadow::with(in_force, files), now_us)?;
        conflicts::check_shadow(&change.after, &in_force.name)?;
        Ok(change)
    }

    /// Says what the pack's history is to tell of this change, if it changes the pack.
    pub fn describe(&mut self, deployment: &Deployment) {
        self.rules.deployments.fill(deployment.clone());
    }

    /// The records of each topic that its text drops go with it. `logs_of` gives the numbers under which
    /// those of a name are kept.
    pub fn delete_records(&mut self, text: &str, logs_of: impl Fn(&str) -> [i64; 2]) {
        let dropped = ddl::dropped_topics(&self.before, text);
        let stays = |name: &str| {
            self.after.topics.iter().any(|topic| topic.name == name)
                && !dropped.contains(&name.to_ascii_uppercase())
        };
        let names = self.before.topics.iter().map(|topic| topic.name.as_str());
        self.emptied_logs = names.filter(|name| !stays(name)).flat_map(logs_of).collect();
    }

    /// What is `known` is not done again.
    fn by_pack_over(
        registry: &Registry,
        pack: &PackDef,
        known: &Declarations,
        now_us: i64,
    ) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError> {
        let (declared, warnings) = pack_schema::declare(pack)?;
        let before = registry.catalog();
        let mut after = ddl::declare(before, &declared, known)?;
        let topics = Transfer::apply(before, &declared, &mut after, |_| false);
        let change = SchemaChange::new(registry, before.clone(), after, None, now_us)?;
        conflicts::check_namesakes(before, pack)?;
        topics.check(&change.after)?;
        conflicts::check_change(before, &change.after)?;
        Ok((change, warnings))
    }

    fn new(
        registry: &Registry,
        before: Arc<Catalog>,
        after: Catalog,
        declared: Option<Declarations>,
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        let after = CompiledCatalog::from(Arc::new(after));
        registry.check(&after)?;
        if declared.is_none() {
            check_row_cost(&before, &after).map_err(SchemaChangeError::Declaration)?;
            registry.check_sql(&before, &after)?;
        }
        check_tasks_and_roles(registry, &before, &after).map_err(SchemaChangeError::Declaration)?;
        path_conflicts::check(&before, &after)?;
        let rules = NewRules::new(&before, &after);
        if rules.ddl.len() > ddl::DDL_BYTES_MAX {
            let message = format!("with this all tables and rules would have {} bytes", rules.ddl.len());
            let message = format!("{message}; {} are allowed", ddl::DDL_BYTES_MAX);
            return Err(DdlError { line: 1, column: 1, message }.into());
        }
        let next = NextCatalog::from(&*after);
        // The log has the catalogue as DDL. One that can't be read would keep every node from starting.
        ddl::parse(next.ddl()).map_err(|error| {
            SchemaChangeError::Declaration(format!("the schema could not be read again: {}", error.message))
        })?;
        let (prepared, emptied_logs, kept_packs) = Default::default();
        Ok(SchemaChange { before, after, next, declared, now_us, prepared, rules, emptied_logs, kept_packs })
    }

    /// Whether it brings a pack, drops one, or gives one other rules, another shadow or other guards.
    pub fn changes_packs(&self) -> bool {
        !self.rules.deployments.is_empty() || self.before.packs.len() != self.after.packs.len()
    }

    /// The packs that [`SchemaChange::by_schemas`] leaves as they are, though their files say otherwise.
    pub fn kept_packs(&self) -> &[String] {
        &self.kept_packs
    }

    /// Whether there is anything to prepare: rows to be written anew, indexes to be filled, views to be
    /// counted.
    pub fn begin_preparation(&mut self, partitions: u16) -> bool {
        let new = |_| Preparation::new(&self.before, &self.after, self.now_us);
        let new = (0..partitions).filter_map(new);
        self.prepared = new.map(|preparation| Arc::new(Mutex::new(preparation))).collect();
        !self.prepared.is_empty()
    }

    /// Whether the preparation has to begin with frozen views; else [`SchemaChange::follow`] comes first.
    pub fn needs_views(&self) -> bool {
        self.prepared.first().is_some_and(|prepared| lock(prepared).needs_views())
    }

    /// Takes in a view of a partition: the first time all its rows, later what differs from the view before.
    /// How many rows that were. The transaction does the rest. `pause`: as in [`Preparation::catch_up`].
    pub fn prepare(
        &mut self,
        partition: u16,
        view: ReadSnapshot,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, String> {
        let prepared = lock(&self.prepared[usize::from(partition)]).catch_up(view, pause);
        prepared.map_err(|error| error.message(&self.after))
    }

    /// To be run in that partition once, if there are views then after the first and before the last: from
    /// then on the partition remembers which rows are written. Answers 1 if that is enough, 0 if some tables
    /// need views until the end.
    pub fn follow(&self, partition: u16) -> PreparationStep {
        self.step(partition, Step::Follow)
    }

    /// To be run in that partition after its last view, again and again: takes in so many of the rows that
    /// it lacks, and answers how many are left: the written ones, then the unlisted. Calls wait about a
    /// microsecond for each.
    pub fn take_in_written(&self, partition: u16, rows: RowCounts) -> PreparationStep {
        self.step(partition, Step::TakeInWritten(rows))
    }

    fn step(&self, partition: u16, step: Step) -> PreparationStep {
        let preparation = self.prepared[usize::from(partition)].clone();
        PreparationStep { preparation, after: (*self.after).clone(), step }
    }

    /// The catalogue after it, for the registry that runs over it.
    pub fn after(&self) -> &CompiledCatalog {
        &self.after
    }
}

/// Whether the new tasks have procedures that they can call, and the roles permissions that there are.
fn check_tasks_and_roles(
    registry: &Registry,
    before: &Catalog,
    after: &CompiledCatalog,
) -> Result<(), String> {
    for role in &after.roles {
        let read = role.permissions.iter().try_for_each(|permission| permission.parse::<Grant>().map(drop));
        read.map_err(|reason| format!("role {}: {reason}", role.name))?;
    }
    // A task that has lost its procedure can still be disabled.
    let is_new = |task: &&TaskDef| task.is_enabled && !before.tasks.contains(task);
    let mut next = None;
    for TaskDef { name, procedure, scope, .. } in after.tasks.iter().filter(is_new) {
        let next = next.get_or_insert_with(|| registry.over(after.clone()));
        let reason = match next.find(procedure).map(|id| next.get(id).procedure.kind == Kind::Directed) {
            None if next.missing(procedure).is_none() => {
                format!("there is no procedure {procedure}{}", next.did_you_mean(procedure))
            }
            Some(true) if *scope != TaskScope::Partitions => {
                format!("{procedure} is DIRECTED: say RUN ON PARTITIONS")
            }
            Some(false) if *scope == TaskScope::Partitions => {
                format!("RUN ON PARTITIONS needs a DIRECTED procedure, and {procedure} is none")
            }
            _ => continue,
        };
        return Err(format!("task {name}: {reason}"));
    }
    Ok(())
}

impl Task for SchemaChange {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        if stores
            .iter()
            .any(|store| !Arc::ptr_eq(store.catalog(), &self.before) && **store.catalog() != *self.before)
        {
            return Err(Abort::Row("the schema was changed meanwhile; please try again".to_string()));
        }
        for (partition, store) in stores.iter_mut().enumerate() {
            let changed = match self.prepared.get(partition) {
                Some(prepared) => {
                    store.change_catalog_prepared(self.next.clone(), self.now_us, &mut lock(prepared))
                }
                None => store.change_catalog(self.next.clone(), self.now_us),
            };
            changed.map_err(|error| Abort::Row(error.message(&self.after)))?;
            if let Some(declared) = &self.declared {
                keep_declared(store, declared, self.now_us)?;
            }
            self.rules.keep(store, partition == 0, self.now_us)?;
            self.emptied_logs.iter().try_for_each(|topic| logs::empty(store, *topic, self.now_us))?;
        }
        Ok(vec![0])
    }
}

#[derive(Clone, Copy)]
enum Step {
    Follow,
    TakeInWritten(RowCounts),
}

/// A short part of the preparation that is done inside a partition.
pub struct PreparationStep {
    preparation: Prepared,
    after: Arc<Catalog>,
    step: Step,
}

impl Task for PreparationStep {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        let [store] = stores else { return Err(Abort::Internal("the step is one partition's".to_string())) };
        let mut preparation = lock(&self.preparation);
        match self.step {
            Step::Follow => Ok(vec![preparation.follow(store).into()]),
            Step::TakeInWritten(rows) => match preparation.take_in_written(store, rows) {
                Ok(left) => Ok(vec![left.written as i64, left.unlisted as i64]),
                Err(error) => Err(Abort::Row(error.message(&self.after))),
            },
        }
    }
}

/// What rules leave in the data besides the catalogue.
#[derive(Default)]
struct NewRules {
    lists: Vec<ListUse>,
    /// The rulesets that were not there before, by their packs.
    rulesets: Vec<(String, Ruleset)>,
    deployments: Vec<Deployment>,
    /// What they replace, for packs that were deployed before histories were kept.
    predecessors: Vec<Deployment>,
    /// The catalogue that they were written for, as DDL.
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
        let rulesets = deployments.iter().map(|line| (line.pack.clone(), Ruleset(line.ruleset))).collect();
        let replaced = before.packs.iter().filter(|old| new.iter().any(|pack| pack.name == old.name));
        let predecessors = replaced.map(|pack| Deployment::new(pack, DeploymentKind::Deployment)).collect();
        NewRules {
            lists: tollgate_rules::lists_of(after),
            rulesets,
            predecessors,
            deployments,
            ddl: ddl::render(after),
        }
    }

    /// Lists are in every partition, rulesets in the first.
    fn keep(&self, store: &mut Store, is_first: bool, now_us: i64) -> Result<(), Abort> {
        lists::make(store, &self.lists, now_us)?;
        for predecessor in self.predecessors.iter().filter(|_| is_first) {
            deployments::begin_history(store, predecessor)?;
        }
        for deployment in self.deployments.iter().filter(|_| is_first) {
            deployments::record(store, deployment, now_us)?;
        }
        let rulesets = self.rulesets.iter().filter(|_| is_first);
        for (pack, ruleset) in rulesets {
            let table = store.catalog().find(RULESETS).expect("it is declared with the server's own tables");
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

/// Hands out what schema changes replaced, once nobody can want it back, so that it is dropped by whoever has
/// this, and not where calls wait.
#[derive(Default)]
pub struct Replaced(Vec<ReplacedTables>);

impl Task for Replaced {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        self.0.extend(stores.iter_mut().filter_map(|store| store.take_replaced()));
        Ok(Vec::new())
    }
}

/// What the schemas declared when that was last brought into the data.
fn declared_last(store: &Store) -> Declarations {
    let catalog = store.catalog();
    let Some(table) = catalog.find(DECLARATIONS) else { return Declarations::new() };
    let rows = store.scan(table).map(|row| decode_row(catalog.table(table), row.row()));
    let texts = rows.filter_map(|row| match <[Value; 2]>::try_from(row) {
        Ok([Value::Varchar(name), Value::Varchar(text)]) => Some((name, text)),
        _ => None,
    });
    texts.collect()
}

fn keep_declared(store: &mut Store, declared: &Declarations, now_us: i64) -> Result<(), Abort> {
    let table = store.catalog().find(DECLARATIONS).expect("it is declared with the server's own tables");
    for name in declared_last(store).into_keys().filter(|name| !declared.contains_key(name)) {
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
        Registry::new().schema("test", ddl, []).expect("a schema")
    }

    fn start(stores: &mut [Store; 2], ddl: &str) -> Registry {
        let registry = registry(ddl);
        let plan =
            |store: &Store| SchemaChange::by_schemas(&registry, store, GIVEN_AT_START, 1).expect("a change");
        if let Some(mut change) = plan(&stores[0]) {
            let [a, b] = stores;
            change.run(&mut [a, b]).expect("it can be done");
        }
        assert_eq!(stores[0].catalog(), stores[1].catalog());
        assert!(plan(&stores[0]).is_none());
        registry.over(stores[0].catalog().clone())
    }

    #[test]
    fn a_start_brings_in_what_is_new_and_undoes_nothing() {
        let mut stores = [(), ()].map(|()| Store::new(Arc::default()));
        let running = start(&mut stores, DDL);
        assert_eq!(stores[0].catalog(), running.declared(), "new data has what is declared, in that order");
        let text = "DROP TABLE u; ALTER TABLE t ADD COLUMN n INTEGER; CREATE TABLE v (x INTEGER)";
        let (mut change, _) = SchemaChange::by_ddl(&running, text, 2).expect("a change");
        let [a, b] = &mut stores;
        change.run(&mut [a, b]).expect("it can be done");
        let by_hand = stores[0].catalog().clone();
        start(&mut stores, DDL);
        assert_eq!(*stores[0].catalog(), by_hand);
        let registry = start(&mut stores, &format!("CREATE TABLE w (a FLOAT); {DDL}"));
        assert!(registry.find("W.insert").is_some() && registry.find("V.insert").is_some());
        assert!(registry.find("U.insert").is_none());
    }

    /// A pack whose table has that column and keeps its rows for so many days, and whose topic has that name.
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
    fn files_that_come_into_force_late_leave_what_was_deployed_after_they_were_given() {
        const DEPLOYED_US: i64 = 200;
        let [first, of_files, deployed] =
            [version("a", 30, "first"), version("b", 10, "of_files"), version("c", 60, "deployed")];
        let next_files = version("d", 10, "of_files");
        let with = |pack| Registry::new().pack(pack).expect("a sound pack");
        for (given_us, in_force, topic, days, columns) in [
            (DEPLOYED_US - 1, &deployed, "deployed", 400, "CAB"),
            (DEPLOYED_US + 1, &of_files, "of_files", 10, "BCA"),
            (GIVEN_AT_START, &of_files, "of_files", 10, "BCA"),
        ] {
            let mut store = Store::new(Arc::default());
            let take_over = |store: &mut Store, pack, given_us, now_us| {
                let change = SchemaChange::by_schemas(&with(pack), store, given_us, now_us).expect("it fits");
                change.map(|mut change| change.run(&mut [store]).expect("it can be done")).is_some()
            };
            assert!(take_over(&mut store, &first, GIVEN_AT_START, 1));
            let running = with(&first).over(store.catalog().clone());
            let mut deployment = SchemaChange::by_pack(&running, &deployed, DEPLOYED_US).expect("it fits").0;
            deployment.run(&mut [&mut store]).expect("it can be done");
            let (running, text) = (
                running.over(store.catalog().clone()),
                "ALTER TABLE e ALTER USING TTL 400 DAYS ON COLUMN at",
            );
            let mut alteration = SchemaChange::by_ddl(&running, text, DEPLOYED_US).expect("it fits").0;
            alteration.run(&mut [&mut store]).expect("it can be done");

            assert!(take_over(&mut store, &of_files, given_us, 300));
            let catalog = store.catalog().clone();
            assert_eq!(tollgate_rules::ruleset(&catalog.packs[0]), tollgate_rules::ruleset(in_force));
            assert_eq!(Vec::from_iter(catalog.topics.iter().map(|topic| &topic.name)), [topic]);
            let table = catalog.table(catalog.find("e").expect("the table"));
            assert_eq!(table.ttl.as_ref().map(|ttl| ttl.period_us), Some(days * 86_400_000_000));
            let last_columns = table.visible()[3..].iter().map(|column| &*column.name);
            assert_eq!(String::from_iter(last_columns), columns, "callers give them in this order");
            assert!(!take_over(&mut store, &of_files, GIVEN_AT_START, 400), "the files are known now");

            // Their next version has the same topic, which may not have been made yet.
            assert!(take_over(&mut store, &next_files, GIVEN_AT_START, 500));
            assert_eq!(Vec::from_iter(store.catalog().topics.iter().map(|topic| &topic.name)), ["of_files"]);
        }
    }

    #[test]
    fn two_packs_of_one_path_are_refused_unless_the_data_has_them() {
        let pack = |name: &str, path: &str| {
            let schema = format!(
                "CREATE TABLE {name} (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8));
                 PARTITION TABLE {name} ON COLUMN k; CREATE INDEX {name}_at ON {name} (k, at);"
            );
            let policy = format!(
                "policy = 'judge_{name}'\nevent = {{ table = '{name}', time = 'at' }}\nentities = {{ k = 'k' }}
                 otherwise = {{ action = 'PASS' }}\n[http]\npath = '{path}'"
            );
            let files =
                [("schema.sql", schema), ("judge.toml", policy)].map(|(n, text)| (n.to_string(), text));
            PackDef { name: name.to_string(), files: files.to_vec() }
        };
        let registry = |packs: &[PackDef]| {
            packs.iter().try_fold(Registry::new(), |registry, pack| registry.pack(pack)).expect("sound packs")
        };
        let refusal = |change: Result<(), SchemaChangeError>| change.expect_err("it is refused").to_string();
        let (a, b) = (pack("a", "/judge"), pack("b", "/judge"));
        let told = |owner: &str, newcomer: &str| {
            format!(
                "pack {newcomer}: judge.toml:6:8: error: policy judge_{owner} of pack {owner} has the path /judge \
                 already: give policy judge_{newcomer} of pack {newcomer} another one"
            )
        };
        let deploy = |running: &Registry, pack| SchemaChange::by_pack(running, pack, 0).map(drop);
        assert_eq!(refusal(deploy(&registry(std::slice::from_ref(&a)), &b)), told("a", "b"));
        // Whoever had the path keeps it, also if the other pack is the older one.
        let running = registry(&[pack("a", "/other"), b.clone()]);
        assert_eq!(refusal(deploy(&running, &a)), told("b", "a"));

        let both = registry(&[a, b]);
        let new = SchemaChange::by_schemas(&both, &Store::new(Arc::default()), GIVEN_AT_START, 0).map(drop);
        assert_eq!(refusal(new), told("a", "b"));
        let more = registry(&[pack("a", "/judge"), pack("b", "/judge"), pack("c", "/c")]);
        let store = Store::new(both.catalog().clone());
        assert!(SchemaChange::by_schemas(&more, &store, GIVEN_AT_START, 0).expect("it starts").is_some());
        let warnings: Vec<String> = both.path_warnings().collect();
        assert_eq!(
            warnings,
            [
                "/judge never leads to policy judge_a of pack a: judge_b of pack b has it, too; give one another path"
            ]
        );
    }

    #[test]
    fn a_change_of_another_schema_than_the_present_one_is_refused() {
        let mut stores = [(), ()].map(|()| Store::new(Arc::default()));
        let registry = start(&mut stores, DDL);
        let plan = |text| SchemaChange::by_ddl(&registry, text, 2).expect("a change").0;
        let (mut first, mut second) = (plan("DROP TABLE u"), plan("CREATE TABLE v (x INTEGER)"));
        let [a, b] = &mut stores;
        first.run(&mut [a, b]).expect("it can be done");
        let refused = second.run(&mut [a, b]).expect_err("it was planned before the first").to_string();
        assert!(refused.contains("meanwhile"), "{refused}");
    }
}
