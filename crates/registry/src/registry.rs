//! The one explicit list of schemas and procedures that a server is built from. No linker magic: what is not
//! named here does not run. The tables are those of the data, which may change while a server runs:
//! [`SharedRegistry`] follows them.

pub(crate) mod compiled;
mod pack_check;
mod shared;

pub use pack_check::check_pack;
pub use shared::SharedRegistry;

use crate::privileges::Permission;
use rustc_hash::FxHashMap;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_procedures::{
    builtin, defaults, loaders,
    procedure::Procedure,
    sql,
    tasks::{self, Tasks},
    transaction::{RULES_MAX, RuleEvaluator},
};
use tollgate_rules::{
    CompiledCatalog, PackError, Policies, Policy,
    casework::{
        histories::{EventReader, EventReaders},
        masking::MaskContext,
    },
    compile::pack_schema,
    deploy::conflicts::Conflict,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef, ProcedureDecl, TableId},
    ddl::{self, DdlError},
    suggest::did_you_mean,
};
use tollgate_storage::TokenColumns;

/// Position of a procedure in [`Registry::procedures`]; the same in every run of one binary, never stored.
pub type ProcedureId = u16;

/// Why a registry could not be built, or its procedures can't run on some data.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("schema {schema}: {error}")]
    Ddl { schema: String, error: DdlError },
    #[error("procedure {procedure} is said to touch {table}, which there is not")]
    UnknownTable { procedure: String, table: String },
    #[error("two procedures are called {0}")]
    DuplicateProcedure(String),
    #[error("schema {schema}: {table} is a name of the server's own tables")]
    Reserved { schema: String, table: String },
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error("{procedures} needs {table} as it was compiled with it: {reason}")]
    Needed { procedures: String, table: String, reason: String },
    /// A procedure or a view that is written in SQL would break.
    #[error("{0}")]
    Sql(String),
    #[error("the tables have changed too often since the server started: restart it")]
    TooManyProcedures,
}

/// A procedure bound to its tables.
#[derive(Clone)]
pub struct RegisteredProcedure {
    /// Its index in the registry.
    pub id: ProcedureId,
    pub procedure: Arc<Procedure>,
    /// The store's ID for each table of its schema, in schema order.
    pub tables: Arc<[TableId]>,
    /// The resolved IDs of [`Procedure::reads_tables`].
    pub reads_tables: Vec<TableId>,
    /// The policy that defines this procedure, if it is the decision procedure of a pack.
    pub policy: Option<Arc<Policy>>,
    /// The policy that its compiled code evaluates.
    pub asked: Option<Arc<Policy>>,
    /// The columns that it must not write in plaintext. A pack's own procedures enforce this themselves.
    pub token_columns: Option<Arc<TokenColumns>>,
    origin: Origin,
    /// A nonzero number that is unique across all registries, so it also identifies the entry's catalog.
    pub(crate) serial: u64,
}

static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1);

/// Where a procedure comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// It was written for the schema at that position.
    Schema(usize),
    /// A table has it by itself.
    Table,
    /// A pack of rules has it.
    Pack,
    /// The DDL has it as SQL.
    Sql,
    /// A table, a pack or the DDL had it, and it was dropped or changed.
    Former,
}

/// A procedure derived from the catalog, with its origin and its [`RegisteredProcedure::policy`].
type Derived = (Arc<Procedure>, Origin, Option<Arc<Policy>>);

impl RegisteredProcedure {
    /// Returns the rules to attach to this procedure's transactions.
    #[inline]
    pub fn rule_evaluator(&self) -> Option<&dyn RuleEvaluator> {
        self.asked.as_deref().map(|policy| policy as &dyn RuleEvaluator)
    }

    /// The permission that lets a client call it without a grant of its own.
    #[inline]
    pub fn permission(&self) -> Permission {
        match (self.origin == Origin::Table, self.procedure.name.starts_with('@'), self.procedure.read_only) {
            (true, _, true) => Permission::DefaultProcRead,
            // The bulk loaders do what TABLE.insert does.
            (true, _, false) | (_, true, false) => Permission::DefaultProc,
            // @StreamRead knows neither masks nor ALLOW.
            (false, true, true) => Permission::Admin,
            (false, false, _) => Permission::AllProc,
        }
    }

    /// Returns whether calls are recorded in the audit trail. That applies to every write except those of
    /// policies and compiled procedures, which are the application's regular traffic.
    #[inline]
    pub fn is_audited(&self) -> bool {
        !self.procedure.read_only
            && match self.origin {
                Origin::Schema(_) => self.procedure.name.starts_with('@'),
                Origin::Pack => self.policy.is_none(),
                Origin::Table | Origin::Sql => true,
                Origin::Former => false,
            }
    }

    /// The table that has it by itself, as `CARDS` has `CARDS.select`.
    pub fn default_of(&self, catalog: &Catalog) -> Option<TableId> {
        let (table, _) = (self.origin == Origin::Table).then(|| self.procedure.name.rsplit_once('.'))??;
        catalog.find(table)
    }

    /// Names of the rules it decides by: bit n of a decision's hits is the n-th.
    pub fn rules(&self) -> Vec<&str> {
        match &self.asked {
            Some(policy) => {
                policy.logic.rules.iter().take(RULES_MAX).map(|rule| rule.name.as_str()).collect()
            }
            None => self.procedure.rules.iter().map(String::as_str).collect(),
        }
    }

    /// Whether another procedure has taken its place, or none: its table or pack was changed or dropped.
    pub fn is_former(&self) -> bool {
        self.origin == Origin::Former
    }

    /// Whether its code is the server's own and no user's.
    pub fn is_own(&self) -> bool {
        matches!(self.origin, Origin::Schema(0) | Origin::Table)
    }
}

/// A schema that the server was built or configured with.
#[derive(Clone)]
struct Schema {
    /// Names of its tables, in its order.
    tables: Vec<String>,
    /// Its text, if that writes rows.
    source: Option<Arc<ddl::Source>>,
}

/// Schemas and procedures, in the order they were given; over the tables that these schemas declare, or over
/// those of some data: [`Registry::over`].
pub struct Registry {
    schemas: Vec<Schema>,
    /// What the schemas declare.
    declared: Arc<Catalog>,
    catalog: Arc<Catalog>,
    procedures: Vec<RegisteredProcedure>,
    exact: FxHashMap<String, ProcedureId>,
    folded: FxHashMap<String, ProcedureId>,
    /// Procedures by the paths of the HTTP port that their policies have.
    paths: FxHashMap<String, ProcedureId>,
    /// Policies that compiled procedures ask, by the procedures' names.
    asked: FxHashMap<String, Arc<Policy>>,
    policies: Policies,
    event_readers: EventReaders,
    token_columns: Option<Arc<TokenColumns>>,
    /// Why procedures in SQL can't run, by their names: every caller of one is told.
    sql_faults: FxHashMap<String, String>,
    tasks: Arc<Tasks>,
    /// Of the schemas' readers.
    warnings: Vec<String>,
    /// Of the packs that the data has.
    pack_warnings: Vec<String>,
    lacks_compiled_schemas: bool,
}

impl Registry {
    /// With the tables and procedures that every server has.
    pub fn new() -> Registry {
        let catalog = Arc::new(builtin::catalog());
        let mut registry = Registry::empty(catalog);
        registry.begin_schema(0);
        let own = loaders::procedures()
            .into_iter()
            .chain(builtin::procedures())
            .chain(tollgate_rules::own_procedures());
        let own = own.map(Procedure::bounded);
        for procedure in own.chain(tasks::procedures(&registry.tasks)) {
            registry.add(procedure, Origin::Schema(0)).expect("their names differ");
        }
        registry
    }

    /// The same for a server that is told to leave out the schemas that it was built with. Its data remembers
    /// that, for their names may be those of a user's tables by the next start.
    pub fn without_compiled_schemas() -> Registry {
        Registry { lacks_compiled_schemas: true, ..Registry::new() }
    }

    pub fn lacks_compiled_schemas(&self) -> bool {
        self.lacks_compiled_schemas
    }

    fn empty(catalog: Arc<Catalog>) -> Registry {
        Registry {
            schemas: Vec::new(),
            declared: catalog.clone(),
            catalog,
            procedures: Vec::new(),
            exact: FxHashMap::default(),
            folded: FxHashMap::default(),
            paths: FxHashMap::default(),
            asked: FxHashMap::default(),
            policies: Policies::default(),
            event_readers: EventReaders::new(),
            token_columns: None,
            sql_faults: FxHashMap::default(),
            tasks: Arc::default(),
            warnings: Vec::new(),
            pack_warnings: Vec::new(),
            lacks_compiled_schemas: false,
        }
    }

    /// The tables from that number on are those of a schema.
    fn begin_schema(&mut self, first: TableId) {
        let tables = self.declared.tables[usize::from(first)..].iter().map(|table| table.name.clone());
        self.schemas.push(Schema { tables: tables.collect(), source: None });
    }

    /// Adds a schema with the procedures written for it; each of its tables gets its default procedures.
    pub fn schema(
        self,
        name: &str,
        ddl_text: &str,
        procedures: impl IntoIterator<Item = Procedure>,
    ) -> Result<Registry, RegistryError> {
        self.schema_of(ddl::Source::new(name, ddl_text), procedures)
    }

    /// The same for a schema that may be of several files.
    pub fn schema_of(
        mut self,
        source: ddl::Source,
        procedures: impl IntoIterator<Item = Procedure>,
    ) -> Result<Registry, RegistryError> {
        let name = source.name();
        let first = self.declared.tables.len() as TableId;
        let packs = self.declared.packs.len();
        let mut catalog = (*self.declared).clone();
        let warnings = source
            .extend(&mut catalog)
            .map_err(|(file, error)| RegistryError::Ddl { schema: file.to_string(), error })?;
        self.warnings.extend(warnings.iter().map(|(file, warning)| format!("schema {file}, {warning}")));
        let mut tables = catalog.tables[usize::from(first)..].iter();
        if let Some(table) = tables.find(|table| table.is_internal()) {
            return Err(RegistryError::Reserved { schema: name.to_string(), table: table.name.clone() });
        }
        self.declared = Arc::new(catalog);
        self.catalog = self.declared.clone();
        self.begin_schema(first);
        if !source.row_statements().is_empty() {
            self.schemas.last_mut().expect("it was just begun").source = Some(Arc::new(source));
        }
        for procedure in procedures {
            self.add(procedure, Origin::Schema(self.schemas.len() - 1))?;
        }
        for table in first..self.catalog.tables.len() as TableId {
            for procedure in defaults::of_table(&self.catalog, table) {
                self.add(procedure.bounded(), Origin::Table)?;
            }
        }
        for pack in &self.catalog.clone().packs[packs..] {
            let of_pack = tollgate_rules::procedures(&self.catalog, pack)
                .map_err(|found| PackError::Invalid { pack: pack.name.clone(), found })?;
            for (procedure, policy) in &of_pack.procedures {
                self.check_new(procedure)?;
                self.push(procedure.clone(), Origin::Pack, policy.clone());
            }
            for (name, policy) in of_pack.asked() {
                if let Some(id) = self.find(&name) {
                    self.procedures[usize::from(id)].asked = Some(policy.clone());
                }
                self.asked.insert(name, policy);
            }
        }
        // A later schema may have the tables that an earlier one's SQL lacked.
        for procedure in self.plan_sql(|registry, name| registry.find(name).is_some()) {
            self.push(procedure, Origin::Sql, None);
        }
        Ok(self)
    }

    /// Plans the procedures that the catalogue has as SQL, and keeps why the others can't run. Code of the
    /// same name comes first.
    fn plan_sql(&mut self, is_taken: impl Fn(&Registry, &str) -> bool) -> Vec<Arc<Procedure>> {
        let (mut procedures, mut faults) = (Vec::new(), FxHashMap::default());
        for declared in self.catalog.procedures.iter().filter(|declared| !is_taken(self, &declared.name)) {
            match sql::procedure(declared, &self.catalog) {
                Some(Ok(procedure)) => procedures.push(Arc::new(procedure)),
                Some(Err(error)) => drop(faults.insert(declared.name.clone(), error.to_string())),
                None => {}
            }
        }
        self.sql_faults = faults;
        procedures
    }

    /// Registers the reader that displays and explains the events of a compiled procedure.
    pub fn event_reader(mut self, procedure: &str, reader: &'static dyn EventReader) -> Registry {
        self.event_readers.insert(procedure.to_string(), reader);
        self
    }

    /// Adds a pack of rules: the tables of its `schema.sql`, and a procedure for each policy.
    pub fn pack(self, pack: &PackDef) -> Result<Registry, RegistryError> {
        // An error of the schema has its place in the pack's own file.
        pack_schema::declare(pack)?;
        let mut registry = self.schema(&pack.name, pack_schema::schema_of(pack), [])?;
        if registry.schemas.last_mut().and_then(|schema| schema.source.take()).is_some() {
            registry.warnings.push(format!("pack {}: {}", pack.name, pack_schema::NO_ROWS));
        }
        registry.schema(&pack.name, &pack_schema::ddl_of_rules(pack), [])
    }

    /// The schemas that write rows and of whose tables that data has none. One without tables goes with the
    /// one before it.
    pub(crate) fn new_sources(&self, data: &Catalog) -> Vec<&ddl::Source> {
        let (mut sources, mut is_new) = (Vec::new(), false);
        for Schema { tables, source } in &self.schemas {
            if !tables.is_empty() {
                is_new = tables.iter().all(|table| data.find(table).is_none());
            }
            sources.extend(source.as_deref().filter(|_| is_new));
        }
        sources
    }

    fn add(&mut self, procedure: Procedure, origin: Origin) -> Result<(), RegistryError> {
        self.check_new(&procedure)?;
        self.push(Arc::new(procedure), origin, None);
        Ok(())
    }

    /// Checks that the procedure's name is unused and that the tables it reads exist.
    fn check_new(&self, procedure: &Procedure) -> Result<(), RegistryError> {
        if self.folded.contains_key(&procedure.name.to_ascii_lowercase()) {
            return Err(RegistryError::DuplicateProcedure(procedure.name.clone()));
        }
        if let Some(table) = procedure.reads_tables.iter().find(|table| self.catalog.find(table).is_none()) {
            let (procedure, table) = (procedure.name.clone(), table.clone());
            return Err(RegistryError::UnknownTable { procedure, table });
        }
        Ok(())
    }

    fn push(&mut self, procedure: Arc<Procedure>, origin: Origin, policy: Option<Arc<Policy>>) {
        let id = self.procedures.len() as ProcedureId;
        if origin != Origin::Former {
            let http = policy.as_ref().and_then(|policy| policy.trigger.http.as_ref());
            self.paths.extend(http.map(|http| (http.path.clone(), id)));
            self.folded.insert(procedure.name.to_ascii_lowercase(), id);
            self.exact.insert(procedure.name.clone(), id);
        }
        let tables = match origin {
            Origin::Schema(schema) => self.tables_of(schema),
            // What is decided is kept in the server's own tables.
            Origin::Pack => self.tables_of(0),
            Origin::Table | Origin::Sql | Origin::Former => Vec::new(),
        };
        let reads_tables = procedure.reads_tables.iter().filter_map(|table| self.catalog.find(table));
        let reads_tables = reads_tables.collect();
        let asked = self.asked.get(&procedure.name).cloned();
        let (tables, token_columns) =
            (tables.into(), self.token_columns.clone().filter(|_| origin != Origin::Pack));
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);
        self.procedures.push(RegisteredProcedure {
            id,
            procedure,
            tables,
            reads_tables,
            policy,
            asked,
            token_columns,
            origin,
            serial,
        });
    }

    /// How many schemas there are, the server's own among them.
    pub fn schemas(&self) -> usize {
        self.schemas.len()
    }

    /// The store's number of each table of a schema, in the schema's order; 0 is the server's own, then come
    /// those that were given. Of a table that the data does not have yet there is none.
    pub fn tables_of(&self, schema: usize) -> Vec<TableId> {
        let number = |table: &String| self.catalog.find(table).unwrap_or(TableId::MAX);
        self.schemas[schema].tables.iter().map(number).collect()
    }

    /// The same without tables, for a server that does not know yet which its data has: until it does, nobody
    /// else calls.
    pub fn without_tables(&self) -> Registry {
        let mut next = self.with_tables(Arc::default());
        for registered in self.procedures.iter().filter(|known| matches!(known.origin, Origin::Schema(_))) {
            next.push(registered.procedure.clone(), registered.origin, None);
        }
        next
    }

    fn with_tables(&self, catalog: Arc<Catalog>) -> Registry {
        let mut next = Registry::empty(catalog);
        next.event_readers = self.event_readers.clone();
        (next.schemas, next.declared) = (self.schemas.clone(), self.declared.clone());
        (next.tasks, next.warnings) = (self.tasks.clone(), self.warnings.clone());
        next.lacks_compiled_schemas = self.lacks_compiled_schemas;
        next
    }

    /// The same procedures over the tables of some data, which may have others besides, in another order.
    /// Each procedure keeps its id; the default procedures are those of the data's tables.
    pub fn over(&self, data: impl Into<CompiledCatalog>) -> Registry {
        let data = data.into();
        let mut next = self.with_tables(Arc::clone(&data));
        let mut of_data = next.procedures_of_data(&data);
        let of_sql = next.plan_sql(|_, name| {
            let is_compiled =
                self.find(name).is_some_and(|id| matches!(self.get(id).origin, Origin::Schema(_)));
            is_compiled || of_data.keys().any(|known| known.eq_ignore_ascii_case(name))
        });
        of_data.extend(
            of_sql.into_iter().map(|procedure| (procedure.name.clone(), (procedure, Origin::Sql, None))),
        );
        for registered in &self.procedures {
            let known = &registered.procedure;
            let goes_on = |(now, _, policy): &Derived| {
                // Whoever calls it as it was leaves out what was added.
                let added = now.parameters.strip_prefix(&known.parameters[..]);
                // An event that was read when a number was no token yet would be kept as a dead letter, in
                // clear.
                let tokens = |policy: &Option<Arc<Policy>>| policy.as_ref().map(|it| it.event.tokens.clone());
                now.kind == known.kind
                    && tokens(policy) == tokens(&registered.policy)
                    && added.is_some_and(|added| added.iter().all(|new| new.omittable))
            };
            match registered.origin {
                Origin::Schema(_) => next.push(known.clone(), registered.origin, None),
                Origin::Table | Origin::Pack | Origin::Sql
                    if of_data.get(&known.name).is_some_and(goes_on) =>
                {
                    let (procedure, origin, policy) = of_data.remove(&known.name).expect("it was just seen");
                    next.push(procedure, origin, policy);
                }
                // Calls that are under way may still name it.
                Origin::Table | Origin::Pack | Origin::Sql => {
                    next.push(Arc::new(defaults::of_former_table(known)), Origin::Former, None);
                }
                Origin::Former => next.push(known.clone(), Origin::Former, None),
            }
        }
        for (procedure, origin, policy) in of_data.into_values() {
            next.push(procedure, origin, policy);
        }
        next
    }

    /// The procedures that the data's tables and packs have by themselves, by their names. A pack that this
    /// version can't run is left out, with a warning.
    fn procedures_of_data(&mut self, catalog: &CompiledCatalog) -> BTreeMap<String, Derived> {
        let tables = 0..catalog.tables.len() as TableId;
        let of_tables = tables.filter(|&table| !catalog.table(table).is_internal());
        let of_tables = of_tables.flat_map(|table| defaults::of_table(catalog, table));
        let of_tables = of_tables.map(|procedure| Arc::new(procedure.bounded()));
        let mut procedures: BTreeMap<String, Derived> =
            of_tables.map(|procedure| (procedure.name.clone(), (procedure, Origin::Table, None))).collect();
        for (pack, compiled) in catalog.packs() {
            match compiled {
                Ok(of_pack) => {
                    self.pack_warnings.extend(of_pack.warning_lines(pack));
                    self.asked.extend(of_pack.asked());
                    for (procedure, policy) in of_pack.procedures.iter().cloned() {
                        procedures.insert(procedure.name.clone(), (procedure, Origin::Pack, policy));
                    }
                }
                Err(found) => {
                    let errors = tollgate_rules::error_lines(found);
                    self.pack_warnings.push(format!("pack {} does not run: {errors}", pack.name));
                }
            }
        }
        self.policies = catalog.policies();
        self.token_columns = tollgate_rules::formats::tokens::columns(&self.policies, catalog);
        let histories =
            tollgate_rules::casework::histories::procedures(&self.policies, self.event_readers.clone());
        for procedure in tollgate_rules::policy_procedures(&self.policies).into_iter().chain(histories) {
            procedures.insert(procedure.name.clone(), (Arc::new(procedure.bounded()), Origin::Pack, None));
        }
        procedures
    }

    /// The policies of the data's packs: see [`Registry::over`].
    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Returns the policies of the decision procedures. Unlike [`Registry::policies`], they are available
    /// before the registry is bound to a stored catalog.
    pub fn decision_policies(&self) -> Policies {
        self.named().filter_map(|registered| registered.policy.clone()).collect()
    }

    /// Returns the definitions that determine which values are masked as personal.
    pub fn mask_context(&self) -> MaskContext<'_> {
        MaskContext { policies: &self.policies, catalog: &self.catalog, event_readers: &self.event_readers }
    }

    /// Whether every compiled procedure and every pack can go on over the tables of that catalogue.
    pub fn check(&self, catalog: &CompiledCatalog) -> Result<(), RegistryError> {
        if self.procedures.len() + 5 * catalog.tables.len() + catalog.procedures.len()
            > usize::from(ProcedureId::MAX)
        {
            return Err(RegistryError::TooManyProcedures);
        }
        for (schema, Schema { tables, .. }) in self.schemas.iter().enumerate() {
            let written_for = |registered: &&RegisteredProcedure| registered.origin == Origin::Schema(schema);
            let procedures = self.procedures.iter().filter(written_for);
            let procedures: Vec<&str> =
                procedures.map(|registered| registered.procedure.name.as_str()).take(3).collect();
            if procedures.is_empty() {
                continue;
            }
            for table in tables {
                let declared = self.declared.find(table).map(|id| self.declared.table(id));
                let declared = declared.expect("a schema's tables are declared");
                let stored = catalog.find(table).map(|id| catalog.table(id));
                if let Some(reason) = compiled::difference(declared, stored) {
                    let procedures =
                        if schema == 0 { "the server".to_string() } else { procedures.join(", ") };
                    return Err(RegistryError::Needed { procedures, table: table.clone(), reason });
                }
            }
        }
        self.check_packs(catalog)
    }

    /// Whether what is written in SQL goes on after a change that somebody asks for. What the files of a
    /// schema break is told by [`Registry::warnings`] instead, so that the server starts.
    pub(crate) fn check_sql(&self, before: &Catalog, after: &Catalog) -> Result<(), RegistryError> {
        let is_new = |declared: &&ProcedureDecl| {
            declared.sql.is_some() && before.procedures.iter().all(|known| known.name != declared.name)
        };
        let is_taken = |declared: &&ProcedureDecl| {
            self.find(&declared.name).is_some_and(|id| self.get(id).origin != Origin::Sql)
        };
        if let Some(declared) = after.procedures.iter().filter(is_new).find(is_taken) {
            return Err(RegistryError::DuplicateProcedure(declared.name.clone()));
        }
        sql::broken_by_change(before, after).map_or(Ok(()), |reason| Err(RegistryError::Sql(reason)))
    }

    fn check_packs(&self, catalog: &CompiledCatalog) -> Result<(), RegistryError> {
        let mut names: Vec<(&str, &str)> = Vec::new();
        for (pack, compiled) in catalog.packs() {
            let of_pack = compiled
                .as_ref()
                .map_err(|found| PackError::Invalid { pack: pack.name.clone(), found: found.clone() })?;
            for (procedure, policy) in &of_pack.procedures {
                let name = procedure.name.as_str();
                let known = self.find(name).map(|id| self.get(id).origin);
                let is_taken = known.is_some_and(|origin| origin != Origin::Pack);
                let rival = names.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
                if is_taken || rival.is_some() {
                    let error = RegistryError::DuplicateProcedure(name.to_string());
                    let Some(policy) = policy else { return Err(error) };
                    let other = rival.map(|(_, owner)| owner).filter(|owner| **owner != pack.name);
                    let other =
                        other.map(|owner| format!(", or take the pack that has it out by DROP PACK {owner}"));
                    let message =
                        format!("{error}: give this policy another `procedure`{}", other.unwrap_or_default());
                    return Err(Conflict { about: name, message }.error(pack, policy).into());
                }
                names.push((name, &pack.name));
            }
        }
        Ok(())
    }

    /// The procedure whose policy has that path of the HTTP port.
    pub fn find_path(&self, path: &str) -> Option<ProcedureId> {
        self.paths.get(path).copied()
    }

    /// What the server's log says of policies that nobody reaches, since another one has the same path: older
    /// versions let them.
    pub fn path_warnings(&self) -> impl Iterator<Item = String> {
        let policies = self.named().filter_map(|registered| registered.policy.as_ref());
        policies.filter_map(|policy| {
            let path = &policy.trigger.http.as_ref()?.path;
            let asked = self.get(self.find_path(path)?).policy.as_ref()?;
            let warning = || {
                format!(
                    "{path} never leads to policy {} of pack {}: {} of pack {} has it, too; give one another path",
                    policy.id.name, policy.id.pack, asked.id.name, asked.id.pack
                )
            };
            (!Arc::ptr_eq(policy, asked)).then(warning)
        })
    }

    /// The procedure of that name: exactly, else in any case.
    #[inline]
    pub fn find(&self, name: &str) -> Option<ProcedureId> {
        self.exact.get(name).or_else(|| self.folded.get(&name.to_ascii_lowercase())).copied()
    }

    /// What goes behind an error about a name that [`Registry::find`] does not know: which procedure may have
    /// been meant, or nothing.
    pub fn did_you_mean(&self, name: &str) -> String {
        let known = self.named().map(|registered| &registered.procedure);
        let known = known.filter(|procedure| !procedure.internal);
        did_you_mean(name, known.map(|procedure| procedure.name.as_str()))
    }

    /// Why there is no procedure of that name though a schema declares one; `None` if none does.
    pub fn missing(&self, name: &str) -> Option<String> {
        let is_it = |declared: &&ProcedureDecl| declared.name.eq_ignore_ascii_case(name);
        let declared = self.catalog.procedures.iter().find(is_it).filter(|_| self.find(name).is_none())?;
        let name = &declared.name;
        Some(match (&declared.sql, &declared.class) {
            (Some(_), _) => format!("the SQL of procedure {name} can't run: {}", self.sql_faults.get(name)?),
            (None, Some(class)) => format!(
                "procedure {name} is declared from class {class}, and the server was built without a procedure {name}: \
                 write it in Rust, and register it with its schema"
            ),
            (None, None) => format!(
                "procedure {name} is declared, and the server was built without it: write it in Rust, and register it \
                 with its schema"
            ),
        })
    }

    /// What the schemas say and the server does not do as they say it: for its log.
    pub fn warnings(&self) -> Vec<String> {
        let missing = self.catalog.procedures.iter().filter_map(|declared| self.missing(&declared.name));
        self.warnings.iter().cloned().chain(missing).chain(sql::view_warnings(&self.catalog)).collect()
    }

    /// What is probably not meant in the data's packs, each line with the pack: see [`Registry::over`].
    pub fn pack_warnings(&self) -> &[String] {
        &self.pack_warnings
    }

    #[inline]
    pub fn get(&self, id: ProcedureId) -> &RegisteredProcedure {
        &self.procedures[id as usize]
    }

    /// By their ids; those of tables that were dropped, too.
    pub fn procedures(&self) -> &[RegisteredProcedure] {
        &self.procedures
    }

    /// Those that are found by their names.
    pub fn named(&self) -> impl Iterator<Item = &RegisteredProcedure> {
        self.procedures.iter().filter(|registered| registered.origin != Origin::Former)
    }

    /// Where transactions that are no procedures are left to be called.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// The tables that the procedures work on.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// What the schemas declare, whatever the data has.
    pub fn declared(&self) -> &Arc<Catalog> {
        &self.declared
    }
}

impl Default for Registry {
    fn default() -> Registry {
        Registry::new()
    }
}
