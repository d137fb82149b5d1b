//! The registry of a server's schemas and stored procedures.
//!
//! Compiled procedures are registered explicitly. All other procedures are derived from the stored catalog,
//! which can change at run time. [`SharedRegistry`] holds the registry for the current catalog.

pub(crate) mod compiled;
mod pack_check;
mod policy_calls;
mod shared;
mod sql_procedures;

pub use pack_check::check_pack;
pub use shared::SharedRegistry;

use crate::privileges::Permission;
use rustc_hash::FxHashMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_procedures::{
    builtin,
    callee::CalledPolicy,
    defaults, loaders,
    parameter::{ParameterError, value_of},
    procedure::Procedure,
    sql::SqlError,
    system_call::SystemCall,
    tasks::{self, RunTaskEverywhere, RunTaskInPartition, Tasks},
    transaction::RULES_MAX,
};
use tollgate_rules::{
    CompiledCatalog, PackError, PackProcedures, Policies, Policy, ProcedureFactory,
    compile::{pack_schema, routing::event_tables},
    deploy::{
        conflicts::Conflict,
        mistakes::{self, PackFault},
    },
    event_reader::{EventReader, EventReaders},
    formats::{
        prepare,
        tokens::{self, TokenError, TokenKey},
    },
    masking::{self, MaskContext},
    model_store::ModelSet,
    runtime::callee::SharedTokenKey,
    tiering,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef, ProcedureDecl, TableId},
    cell,
    codec::ParamReader,
    ddl::{self, DdlError},
    decision_tables,
    expression::{RowCostError, check_row_cost},
    mask::PersonalReads,
    suggest::did_you_mean,
    token::{self, Tokenizer},
    value::Value,
};
use tollgate_storage::Store;

/// An index into [`Registry::procedures`]. IDs are assigned deterministically but are never persisted.
pub type ProcedureId = u16;

/// An error from building a registry or checking it against a catalog.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("schema {schema}: {error}")]
    Ddl { schema: String, error: DdlError },
    /// A CHECK constraint or a default is invalid.
    #[error("schema {schema}: {reason}")]
    Constraint { schema: String, reason: String },
    #[error("schema {schema}: {error}")]
    RowCost { schema: String, error: RowCostError },
    #[error("procedure {procedure} references unknown table {table}")]
    UnknownTable { procedure: String, table: String },
    #[error("duplicate procedure name {0}")]
    DuplicateProcedure(String),
    #[error("schema {schema}: the name {table} is reserved for system tables")]
    Reserved { schema: String, table: String },
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error("table {table} must match the definition compiled into {procedures}: {reason}")]
    Needed { procedures: String, table: String, reason: String },
    #[error("procedure {procedure} calls policy {policy}, which {reason}")]
    PolicyCall { procedure: String, policy: String, reason: String },
    /// The change conflicts with a SQL procedure, a view, a constraint or existing rows.
    #[error(transparent)]
    Sql(SqlError),
    #[error("too many schema changes since startup; restart the server")]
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
    /// The policy that defines this procedure, if it is a decision procedure or its dry run.
    pub policy: Option<Arc<Policy>>,
    /// The policies that its compiled code calls.
    pub callees: Vec<CalledPolicy>,
    /// The names of the rules of that policy, if there is exactly one.
    callee_rules: Option<Vec<String>>,
    /// The audit log's description of the personal data that a call reads, if it reads any.
    pub personal_reads: Option<Box<str>>,
    /// Why compiled code must not run on this registry's catalog, if its tables have other definitions there.
    pub mismatch: Option<Box<str>>,
    origin: Origin,
    /// A nonzero number that is unique across all registries, so it also identifies the entry's catalog.
    pub serial: u64,
}

static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1);

/// The source of a procedure's definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// Compiled code for the schema with this index.
    Schema(usize),
    /// A default procedure of a table.
    Table,
    /// A procedure defined by a rule pack.
    Pack,
    /// A SQL procedure declared in DDL.
    Sql,
    /// A placeholder for a procedure that was dropped or changed incompatibly.
    Retired,
}

/// The claim that a procedure's writes have on scarce memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteClass {
    /// Rules, and the system procedures that keep them running. They may use all memory.
    Decision,
    /// A stored procedure, which may decide too. Its small calls get a share of the reserve.
    Procedure,
    /// A write that only stores a client's data.
    Load,
}

/// A procedure derived from the catalog, with its origin and its [`RegisteredProcedure::policy`].
type Derived = (Arc<Procedure>, Origin, Option<Arc<Policy>>);

impl RegisteredProcedure {
    /// Returns whether `limits.transaction_disk_rows` applies. Rules have their scan limit instead, and
    /// system procedures work in batches, except for those that run ad hoc writes.
    #[inline]
    pub fn has_read_limit(&self) -> bool {
        match self.origin {
            Origin::Pack => false,
            _ if self.procedure.internal => {
                [RunTaskInPartition::NAME, RunTaskEverywhere::NAME].contains(&self.procedure.name.as_str())
            }
            _ => self.callees.is_empty(),
        }
    }

    #[inline]
    pub fn write_class(&self) -> WriteClass {
        let procedure = &self.procedure;
        match self.origin {
            _ if procedure.loads_data => WriteClass::Load,
            Origin::Table => WriteClass::Load,
            Origin::Pack => WriteClass::Decision,
            _ if procedure.internal || !self.callees.is_empty() || !procedure.linked_policies.is_empty() => {
                WriteClass::Decision
            }
            _ => WriteClass::Procedure,
        }
    }

    /// Returns the policy whose decisions this procedure stores.
    pub fn decision_policy(&self) -> Option<&Arc<Policy>> {
        if self.procedure.read_only { None } else { self.policy.as_ref() }
    }

    /// Returns the policy of a dry-run procedure.
    pub fn dry_run_policy(&self) -> Option<&Arc<Policy>> {
        if self.procedure.read_only { self.policy.as_ref() } else { None }
    }

    /// Returns the permission required to call this procedure without a `call:` grant.
    #[inline]
    pub fn permission(&self) -> Permission {
        let is_system = self.procedure.name.starts_with('@');
        let is_read_only = self.procedure.read_only;

        match self.origin {
            Origin::Table if is_read_only => Permission::DefaultProcRead,
            Origin::Table => Permission::DefaultProc,
            // `@StreamRead` bypasses masking and `ALLOW` clauses.
            _ if is_system && is_read_only => Permission::Admin,
            // The bulk loaders are equivalent to `TABLE.insert`.
            _ if is_system => Permission::DefaultProc,
            _ => Permission::AllProc,
        }
    }

    /// Returns whether calls are recorded in the audit log. That applies to every write except those of
    /// policies and compiled procedures, which are the application's regular traffic.
    #[inline]
    pub fn is_audited(&self) -> bool {
        !self.procedure.read_only
            && match self.origin {
                Origin::Schema(_) => self.procedure.name.starts_with('@'),
                Origin::Pack => self.policy.is_none(),
                Origin::Table | Origin::Sql => true,
                Origin::Retired => false,
            }
    }

    /// Returns the table of a default procedure, such as `CARDS` for `CARDS.select`.
    pub fn default_procedure_table(&self, catalog: &Catalog) -> Option<TableId> {
        if self.origin != Origin::Table {
            return None;
        }

        let (table, _) = self.procedure.name.rsplit_once('.')?;
        catalog.find(table)
    }

    /// Returns the position of the routed parameter that assigns a call to a cell. It is named like the cell
    /// key `key`, or is the partitioning parameter for that column.
    pub fn cell_parameter(&self, key: &str, catalog: &Catalog) -> Option<usize> {
        let procedure = &self.procedure;
        let is_reference_data = |table| cell::key_column(catalog.table(table), key).is_none();
        if procedure.internal
            || procedure.name.starts_with('@')
            || self.default_procedure_table(catalog).is_some_and(is_reference_data)
        {
            return None;
        }

        // The default procedure for updates takes the key of the existing row last.
        let parameters = procedure.routed_parameters();
        parameters.iter().rposition(|parameter| parameter.name.eq_ignore_ascii_case(key)).or_else(|| {
            let declared = catalog.procedures.iter().find(|declared| declared.name == procedure.name)?;
            let clause = declared.partition.as_ref()?;
            let is_key = catalog.table(clause.table).column(key) == Some(clause.column);
            (is_key && clause.parameter < parameters.len()).then_some(clause.parameter)
        })
    }

    /// Returns the argument for [`RegisteredProcedure::cell_parameter`], unless it is missing or invalid.
    pub fn cell_key(&self, key: &str, catalog: &Catalog, parameters: &[u8]) -> Option<Value> {
        let position = self.cell_parameter(key, catalog)?;
        let raw = ParamReader::new(parameters).ok()?.nth(position)?.ok()?;
        value_of(&raw, self.procedure.routed_parameters()[position].column_type).ok()
    }

    /// Returns the procedure's rule names. Rule `n` corresponds to bit `n` of a decision's hit mask.
    pub fn rules(&self) -> Vec<&str> {
        let names = self.callee_rules.as_ref().unwrap_or(&self.procedure.rules);
        names.iter().take(RULES_MAX).map(String::as_str).collect()
    }

    /// Returns whether the argument that a caller sends at `position` is converted to a token.
    pub fn takes_token(&self, position: usize) -> bool {
        match &self.policy {
            Some(policy) => position < policy.event.fields().len() && policy.event.is_secret_field(position),
            None => self.procedure.token_parameters.contains(&position),
        }
    }

    /// Returns whether a schema change has dropped or replaced this procedure.
    pub fn is_retired(&self) -> bool {
        self.origin == Origin::Retired
    }

    /// Returns whether this is a system procedure or a default procedure, as opposed to user code.
    pub fn is_builtin(&self) -> bool {
        matches!(self.origin, Origin::Schema(0) | Origin::Table)
    }
}

/// Converts the arguments that a caller sent to those that a procedure receives: computes a policy's inputs,
/// and replaces numbers with tokens. Returns `None` if they are the same. Only a bulk load needs `catalog`.
///
/// # Errors
///
/// Fails if an argument is invalid, or is a number and there is no key.
#[inline]
pub fn prepare(
    procedure: &Procedure,
    policy: Option<&Policy>,
    key: Option<&TokenKey>,
    catalog: impl FnOnce() -> Arc<Catalog>,
    set: &[u8],
) -> Result<Option<Vec<u8>>, ParameterError> {
    match policy {
        Some(policy) if policy.event.has_computed_inputs() => {
            prepare::parameters(&policy.event, &policy.trigger, key, set).map(Some)
        }
        _ if procedure.takes_tokens() => {
            procedure.tokenize(catalog, key.map(|key| key as &dyn Tokenizer), set).map(Some)
        }
        _ => Ok(None),
    }
}

/// A schema that the server was built or configured with.
#[derive(Clone)]
struct Schema {
    /// The table names, in declaration order.
    tables: Vec<String>,
    /// The source text, retained only if it contains seed rows.
    source: Option<Arc<ddl::Source>>,
}

/// A server's schemas and procedures, in registration order.
///
/// A new registry uses the catalog that its schemas declare. `Registry::bind` binds it to a stored catalog.
pub struct Registry {
    schemas: Vec<Schema>,
    /// The catalog that the schemas declare.
    declared: Arc<Catalog>,
    catalog: Arc<Catalog>,
    procedures: Vec<RegisteredProcedure>,
    exact: FxHashMap<String, ProcedureId>,
    folded: FxHashMap<String, ProcedureId>,
    /// Decision procedures by HTTP path.
    paths: FxHashMap<String, ProcedureId>,
    policies: Policies,
    /// Keeps the models of the packs loaded, so that the next schema change can compile them.
    models: ModelSet,
    event_readers: EventReaders,
    factories: Vec<ProcedureFactory>,
    token_key: SharedTokenKey,
    /// Planning errors of SQL procedures, by procedure name. Callers receive these errors.
    sql_errors: FxHashMap<String, String>,
    tasks: Arc<Tasks>,
    /// Warnings from parsing the schemas.
    warnings: Vec<String>,
    /// Warnings from compiling the stored packs.
    pack_warnings: Vec<String>,
    pack_faults: Vec<PackFault>,
    lacks_compiled_schemas: bool,
    movable_tables: OnceLock<Arc<[bool]>>,
}

impl Registry {
    /// Creates a registry that contains only the system tables and procedures.
    pub fn new() -> Registry {
        let catalog = Arc::new(builtin::catalog());
        let mut registry = Registry::empty(catalog);
        registry.begin_schema(0);

        let system_procedures = loaders::procedures()
            .into_iter()
            .chain(builtin::procedures())
            .chain(crate::drafts::procedures())
            .chain(crate::stored_tests::procedures())
            .chain(crate::stored_models::procedures())
            .chain(tollgate_rules::system_procedures());
        let system_procedures = system_procedures.map(Procedure::bounded);
        for procedure in system_procedures.chain(tasks::procedures(&registry.tasks)) {
            registry.add(procedure, Origin::Schema(0)).expect("system procedure names are unique");
        }

        registry
    }

    /// Creates a registry for a server whose compiled-in schemas are disabled. The setting is persisted,
    /// because users may then create tables with the same names as compiled-in tables, and a later start must
    /// detect that conflict.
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
            policies: Policies::default(),
            models: ModelSet::default(),
            event_readers: EventReaders::new(),
            factories: Vec::new(),
            token_key: SharedTokenKey::default(),
            sql_errors: FxHashMap::default(),
            tasks: Arc::default(),
            warnings: Vec::new(),
            pack_warnings: Vec::new(),
            pack_faults: Vec::new(),
            lacks_compiled_schemas: false,
            movable_tables: OnceLock::new(),
        }
    }

    /// Records a new schema that consists of the tables from `first` onward.
    fn begin_schema(&mut self, first: TableId) {
        let tables = self.declared.tables[usize::from(first)..].iter().map(|table| table.name.clone());
        self.schemas.push(Schema { tables: tables.collect(), source: None });
    }

    /// Adds a schema, its compiled procedures and the default procedures of its tables.
    ///
    /// # Errors
    ///
    /// Fails if the DDL is invalid, a name is reserved or in use, or a procedure references an unknown table.
    pub fn schema(
        self,
        name: &str,
        ddl_text: &str,
        procedures: impl IntoIterator<Item = Procedure>,
    ) -> Result<Registry, RegistryError> {
        self.schema_from_source(ddl::Source::new(name, ddl_text), procedures)
    }

    /// Adds a schema that may span several files. See [`Registry::schema`].
    pub fn schema_from_source(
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
        if let Some(reason) =
            tollgate_procedures::sql::constraints::broken_by_change(&self.declared, &catalog)
        {
            return Err(RegistryError::Constraint { schema: name.to_string(), reason: reason.message });
        }
        check_row_cost(&catalog)
            .map_err(|error| RegistryError::RowCost { schema: name.to_string(), error })?;

        let mut tables = catalog.tables[usize::from(first)..].iter();
        if let Some(table) = tables.find(|table| table.is_internal()) {
            return Err(RegistryError::Reserved { schema: name.to_string(), table: table.name.clone() });
        }

        // The decision tables of earlier packs are not declared, and must keep their IDs.
        let first_bound = self.catalog.tables.len() as TableId;
        self.declared = Arc::new(catalog);
        if first_bound == first {
            self.catalog = self.declared.clone();
        } else {
            source
                .extend(Arc::make_mut(&mut self.catalog))
                .map_err(|(file, error)| RegistryError::Ddl { schema: file.to_string(), error })?;
        }

        self.begin_schema(first);
        if !source.row_statements().is_empty() {
            self.schemas.last_mut().expect("a schema was just added").source = Some(Arc::new(source));
        }

        for procedure in procedures {
            self.add(procedure, Origin::Schema(self.schemas.len() - 1))?;
        }

        for table in first_bound..self.catalog.tables.len() as TableId {
            for procedure in defaults::for_table(&self.catalog, table) {
                self.add(procedure.bounded(), Origin::Table)?;
            }
        }

        for pack in &self.catalog.clone().packs[packs..] {
            let compiled_pack = self.compile_declared(pack)?;
            for (procedure, policy) in &compiled_pack.procedures {
                self.check_new(procedure)?;
                self.push(procedure.clone(), Origin::Pack, policy.clone());
            }
        }

        // A compiled procedure may have been added before the pack that it calls.
        for id in 0..self.procedures.len() {
            (self.procedures[id].callees, self.procedures[id].callee_rules) =
                self.link(&self.procedures[id].procedure);
        }

        // This schema may add tables that the SQL procedures of an earlier schema need.
        for procedure in self.plan_sql(|registry, name| registry.find(name).is_some()) {
            self.push(procedure, Origin::Sql, None);
        }

        Ok(self)
    }

    /// Compiles a pack, and adds its token columns, its personal columns and the tables for its decisions to
    /// the catalog.
    fn compile_declared(&mut self, pack: &PackDef) -> Result<PackProcedures, RegistryError> {
        let invalid = |found| PackError::Invalid { pack: pack.name.clone(), found };
        let mut compiled = tollgate_rules::procedures(&self.catalog, pack).map_err(invalid)?;
        while let unmarked @ [_, ..] = &masking::unmarked_columns(&compiled.policies, &self.catalog)[..] {
            let marked = Arc::new(self.catalog.with_personal_columns(unmarked));

            // The pack must keep loading. The copy is then reported as a mistake instead.
            let Ok(recompiled) = tollgate_rules::procedures(&marked, pack) else { break };
            self.catalog = marked;
            compiled = recompiled;
        }

        let tables = event_tables(compiled.policies.iter().map(Arc::as_ref));
        if tables.is_empty() {
            return Ok(compiled);
        }

        let unmarked = tokens::unmarked_columns(&compiled.policies, &self.catalog);
        if !unmarked.is_empty() {
            let marked = self.catalog.with_token_columns(&unmarked);
            self.catalog =
                Arc::new(marked.map_err(|error| RegistryError::Ddl { schema: pack.name.clone(), error })?);
        }

        decision_tables::reconcile(Arc::make_mut(&mut self.catalog), &tables);
        Ok(tollgate_rules::procedures(&self.catalog, pack).map_err(invalid)?)
    }

    /// Registers the reader that describes the rows of an event table to investigators.
    pub fn event_reader(mut self, table: &str, reader: &'static dyn EventReader) -> Registry {
        self.event_readers.insert(table.to_ascii_uppercase(), reader);
        self
    }

    /// Adds a rule pack: the tables in its `schema.sql` and a procedure for each policy.
    pub fn pack(self, pack: &PackDef) -> Result<Registry, RegistryError> {
        // Validate the schema first so that errors point into the pack's file.
        pack_schema::declare(pack)?;
        let registry = self.schema(&pack.name, pack_schema::schema_of(pack), [])?;
        registry.schema(&pack.name, &pack_schema::ddl_of_rules(pack), [])
    }

    /// Returns the sources of the schemas that contain seed rows.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &ddl::Source> {
        self.schemas.iter().filter_map(|schema| schema.source.as_deref())
    }

    /// Returns the sources of the new schemas that contain seed rows. A schema is new if none of its tables
    /// exist in `data`. A schema without tables counts as new if the schema before it is new.
    pub(crate) fn new_sources(&self, data: &Catalog) -> Vec<&ddl::Source> {
        let mut sources = Vec::new();
        let mut is_new = false;
        for Schema { tables, source } in &self.schemas {
            if !tables.is_empty() {
                is_new = tables.iter().all(|table| data.find(table).is_none());
            }
            if is_new && let Some(source) = source.as_deref() {
                sources.push(source);
            }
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
            let procedure = procedure.name.clone();
            let table = table.clone();
            return Err(RegistryError::UnknownTable { procedure, table });
        }

        Ok(())
    }

    fn push(&mut self, procedure: Arc<Procedure>, origin: Origin, policy: Option<Arc<Policy>>) {
        let id = self.procedures.len() as ProcedureId;
        if origin != Origin::Retired {
            let http = policy.as_ref().and_then(|policy| policy.trigger.http.as_ref());
            if let Some(http) = http
                && !procedure.read_only
            {
                self.paths.insert(http.path.clone(), id);
            }
            self.folded.insert(procedure.name.to_ascii_lowercase(), id);
            self.exact.insert(procedure.name.clone(), id);
        }

        let tables = match origin {
            Origin::Schema(schema) => self.tables_of(schema),
            // Decisions are stored in system tables.
            Origin::Pack | Origin::Sql => self.tables_of(0),
            Origin::Table | Origin::Retired => Vec::new(),
        };

        let reads_tables = procedure.reads_tables.iter().filter_map(|table| self.catalog.find(table));
        let reads_tables = reads_tables.collect();
        let (callees, callee_rules) = self.link(&procedure);
        let mut reads = self.personal_reads(&procedure, origin, policy.as_deref());
        for callee in callees.iter().filter_map(|called| called.callee.as_ref()) {
            reads.merge(callee.personal_reads(&self.catalog));
        }

        let personal_reads = (!reads.is_empty()).then(|| format!("{reads} in {}", procedure.name).into());
        let mismatch = self.describe_mismatch(&procedure, origin);
        let tables = tables.into();
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);

        self.procedures.push(RegisteredProcedure {
            id,
            procedure,
            tables,
            reads_tables,
            policy,
            callees,
            callee_rules,
            personal_reads,
            mismatch,
            origin,
            serial,
        });
    }

    /// Returns the error for calls to a compiled procedure whose tables do not match the catalog.
    fn describe_mismatch(&self, procedure: &Procedure, origin: Origin) -> Option<Box<str>> {
        // System procedures also run on an empty catalog, in order to create their tables.
        let Origin::Schema(schema @ 1..) = origin else { return None };
        let (table, _) = self.mismatched_table(schema, &self.catalog)?;

        let message = format!(
            "procedure {} is unavailable because the leader's binary was compiled for another definition of \
             table {table}; finish the rollout, or transfer leadership to a node with a matching binary",
            procedure.name
        );
        Some(message.into())
    }

    /// Returns the first table of a schema that its compiled code cannot use in `catalog`, with the reason.
    fn mismatched_table(&self, schema: usize, catalog: &Catalog) -> Option<(&str, String)> {
        self.schemas[schema].tables.iter().find_map(|table| {
            let declared = self.declared.find(table).map(|id| self.declared.table(id));
            let declared = declared.expect("a schema's tables are declared");
            let stored = catalog.find(table).map(|id| catalog.table(id));

            let difference = compiled::difference(declared, stored);
            let reason = difference.or_else(|| compiled::missing_index(declared, stored?))?;
            Some((table.as_str(), reason))
        })
    }

    /// Returns the personal data that a client reads by calling `procedure`.
    fn personal_reads(
        &self,
        procedure: &Procedure,
        origin: Origin,
        policy: Option<&Policy>,
    ) -> PersonalReads {
        let mut reads = PersonalReads::default();
        match (&procedure.personal_reads, policy, origin) {
            (Some(planned), ..) => reads.clone_from(planned),
            (None, Some(policy), _) => {
                reads = masking::response_reads(policy, &self.catalog, procedure.read_only)
            }
            (None, None, Origin::Schema(schema @ 1..)) => {
                let names = self.schemas[schema].tables.iter().chain(&procedure.reads_tables);
                for table in names.filter_map(|name| self.catalog.find(name)) {
                    reads.add_columns(&self.catalog, table, |_| true);
                }
            }
            // System procedures can read any table, and do not mask it.
            _ if procedure.read_only && procedure.name.starts_with('@') => reads.add_source("unmasked rows"),
            _ => {}
        }

        reads
    }

    /// Returns the number of schemas, including the system schema.
    pub fn schemas(&self) -> usize {
        self.schemas.len()
    }

    /// Returns the IDs of a schema's tables in declaration order, with `TableId::MAX` for tables that do not
    /// exist yet. Schema 0 is the system schema.
    pub fn tables_of(&self, schema: usize) -> Vec<TableId> {
        let number = |table: &String| self.catalog.find(table).unwrap_or(TableId::MAX);
        self.schemas[schema].tables.iter().map(number).collect()
    }

    /// Returns the tables into which compiled procedures can copy the personal data of a pack's entities. No
    /// plan shows where they do.
    pub fn tables_with_untracked_copies(&self, pack: &str) -> BTreeSet<TableId> {
        let policies = self.policies.iter().filter(|policy| policy.id.pack == pack);
        let event_tables = Vec::from_iter(policies.map(|policy| policy.event.table));

        let mut untracked = BTreeSet::new();
        for schema in &self.schemas[1..] {
            let tables = Vec::from_iter(schema.tables.iter().filter_map(|name| self.catalog.find(name)));
            let has_personal = tables.iter().any(|id| self.catalog.table(*id).has_personal());
            if has_personal && tables.iter().any(|id| event_tables.contains(id)) {
                untracked.extend(tables);
            }
        }

        untracked
    }

    /// Returns a copy with an empty catalog, for use during startup. Clients cannot call procedures until the
    /// stored catalog has been loaded.
    pub fn without_tables(&self) -> Registry {
        let mut next = self.with_tables(Arc::default());
        for registered in
            self.procedures.iter().filter(|existing| matches!(existing.origin, Origin::Schema(_)))
        {
            next.push(registered.procedure.clone(), registered.origin, None);
        }
        next
    }

    /// Adds the system procedures of a crate that this one does not depend on. A node does this for the
    /// registry that it is started with, so applications do not need to.
    pub fn with_factory(mut self, factory: ProcedureFactory) -> Registry {
        for procedure in (factory.fixed)() {
            self.push(Arc::new(procedure.bounded()), Origin::Schema(0), None);
        }

        self.factories.push(factory);
        self
    }

    pub(crate) fn has_indexer(&self) -> bool {
        self.factories.iter().any(|factory| factory.has_indexer)
    }

    /// Loads the models of the recovered partition 0, so that no transaction has to parse them.
    pub fn with_models_of(self, store: &Store) -> Registry {
        Registry { models: crate::stored_models::load(store), ..self }
    }

    /// Returns, for each table and stream, whether its rows move to disk when memory is low.
    pub fn movable_tables(&self) -> &Arc<[bool]> {
        self.movable_tables.get_or_init(|| {
            let tiered = tiering::tiered_when_low(&self.catalog, &self.policies);
            (0..)
                .zip(&self.catalog.tables)
                .map(|(id, table)| table.is_stream() || tiered.contains(&id))
                .collect()
        })
    }

    fn with_tables(&self, catalog: Arc<Catalog>) -> Registry {
        let mut next = Registry::empty(catalog);
        next.token_key = self.token_key.clone();
        next.event_readers = self.event_readers.clone();
        next.factories = self.factories.clone();
        next.schemas = self.schemas.clone();
        next.declared = self.declared.clone();
        next.tasks = self.tasks.clone();
        next.warnings = self.warnings.clone();
        next.lacks_compiled_schemas = self.lacks_compiled_schemas;

        next
    }

    /// Returns a copy bound to a stored catalog, which may have more tables or order them differently.
    ///
    /// Compatible procedures keep their IDs. Default, pack and SQL procedures are derived from the new
    /// catalog.
    pub fn bind(&self, data: impl Into<CompiledCatalog>) -> Registry {
        let data = data.into();
        let mut next = self.with_tables(Arc::clone(&data));
        let mut derived = next.derive_procedures(&data);
        let sql_procedures = next.plan_sql(|_, name| {
            let is_compiled =
                self.find(name).is_some_and(|id| matches!(self.get(id).origin, Origin::Schema(_)));
            is_compiled || derived.keys().any(|existing| existing.eq_ignore_ascii_case(name))
        });

        derived.extend(
            sql_procedures
                .into_iter()
                .map(|procedure| (procedure.name.clone(), (procedure, Origin::Sql, None))),
        );

        for registered in &self.procedures {
            let existing = &registered.procedure;
            let is_compatible = |(updated, ..): &Derived| {
                // Existing callers omit new parameters, so those must be optional.
                let added = [
                    updated.parameters.strip_prefix(&existing.parameters[..]),
                    updated.routed_parameters().strip_prefix(existing.routed_parameters()),
                ];

                // Otherwise, a record that arrived before a parameter became a token could be stored in
                // plaintext as a dead letter.
                let has_same_tokens = updated.token_parameters == existing.token_parameters;
                updated.kind == existing.kind
                    && has_same_tokens
                    && added
                        .iter()
                        .all(|added| added.is_some_and(|added| added.iter().all(|new| new.omittable)))
            };

            match registered.origin {
                Origin::Schema(_) => next.push(existing.clone(), registered.origin, None),
                Origin::Table | Origin::Pack | Origin::Sql
                    if derived.get(&existing.name).is_some_and(is_compatible) =>
                {
                    let (procedure, origin, policy) =
                        derived.remove(&existing.name).expect("checked by the match guard");
                    next.push(procedure, origin, policy);
                }
                // In-flight calls may still use this ID.
                Origin::Table | Origin::Pack | Origin::Sql => {
                    next.push(Arc::new(defaults::retired_stub(existing)), Origin::Retired, None);
                }
                Origin::Retired => next.push(existing.clone(), Origin::Retired, None),
            }
        }

        for (procedure, origin, policy) in derived.into_values() {
            next.push(procedure, origin, policy);
        }

        next
    }

    /// Returns the procedures derived from the catalog's tables and packs, by name. A pack that fails to
    /// compile is skipped with a warning.
    fn derive_procedures(&mut self, catalog: &CompiledCatalog) -> BTreeMap<String, Derived> {
        let tables = 0..catalog.tables.len() as TableId;
        let table_procedures = tables.filter(|&table| !catalog.table(table).is_internal());
        let table_procedures = table_procedures.flat_map(|table| defaults::for_table(catalog, table));
        let table_procedures = table_procedures.map(|procedure| Arc::new(procedure.bounded()));
        let mut procedures: BTreeMap<String, Derived> = table_procedures
            .map(|procedure| (procedure.name.clone(), (procedure, Origin::Table, None)))
            .collect();

        for (pack, compiled) in catalog.packs() {
            match compiled {
                Ok(compiled_pack) => {
                    self.pack_warnings.extend(compiled_pack.warning_lines(pack));
                    for (procedure, policy) in compiled_pack.procedures.iter().cloned() {
                        procedures.insert(procedure.name.clone(), (procedure, Origin::Pack, policy));
                    }
                }
                Err(found) => {
                    let errors = tollgate_rules::error_lines(found);
                    self.pack_warnings
                        .push(format!("pack {} failed to compile and is disabled: {errors}", pack.name));
                }
            }
        }

        self.pack_faults = mistakes::faults(catalog).collect();
        self.policies = catalog.policies();
        self.share_key_id();
        self.models = catalog.models().clone();

        let mut system_procedures = tollgate_rules::policy_procedures(&self.policies);
        for factory in &self.factories {
            system_procedures.extend((factory.for_policies)(&self.policies, &self.event_readers));
        }
        for procedure in system_procedures {
            procedures.insert(procedure.name.clone(), (Arc::new(procedure.bounded()), Origin::Pack, None));
        }

        procedures
    }

    /// Returns the policies of the stored packs. The result is empty until `Registry::bind` is called.
    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Returns the policies of the decision procedures. Unlike [`Registry::policies`], they are available
    /// before the registry is bound to a stored catalog.
    pub fn decision_policies(&self) -> Policies {
        self.named().filter_map(|registered| registered.decision_policy().cloned()).collect()
    }

    /// Checks that a server can run the procedures and fill the tables.
    ///
    /// # Errors
    ///
    /// Fails if a column or parameter is a `TOKEN` and the server has no key.
    pub fn check_token_key(&self, has_key: bool) -> Result<(), TokenError> {
        let columns = self.catalog.token_columns().map(|(table, position)| {
            let table = self.catalog.table(table);
            format!("column {}.{} is a TOKEN", table.name, table.columns[position].name)
        });
        let procedures = self.named().filter(|registered| !registered.procedure.token_parameters.is_empty());
        let procedures =
            procedures.map(|registered| format!("procedure {} takes a TOKEN", registered.procedure.name));

        match columns.chain(procedures).next() {
            Some(usage) if !has_key => Err(TokenError::MissingKey(usage)),
            _ => Ok(()),
        }
    }

    /// Checks the tokens that are written in the server's schema and pack files.
    ///
    /// # Errors
    ///
    /// Fails if one of them belongs to another database.
    pub fn check_declared_tokens(&self, key: &TokenKey) -> Result<(), TokenError> {
        for source in self.schemas.iter().filter_map(|schema| schema.source.as_ref()) {
            for statement in source.row_statements() {
                key.check_literals(token::find_all(statement.text))?;
            }
        }

        key.check_literals(token::find_all(&ddl::render(&self.declared)))
    }

    /// Returns the definitions that determine which values are masked as personal.
    pub fn mask_context(&self) -> MaskContext<'_> {
        MaskContext { policies: &self.policies, catalog: &self.catalog, event_readers: &self.event_readers }
    }

    /// Checks that all compiled procedures and packs are compatible with `catalog`.
    pub fn check(&self, catalog: &CompiledCatalog) -> Result<(), RegistryError> {
        if self.procedures.len() + 5 * catalog.tables.len() + catalog.procedures.len()
            > usize::from(ProcedureId::MAX)
        {
            return Err(RegistryError::TooManyProcedures);
        }

        for schema in 0..self.schemas.len() {
            self.check_schema(schema, catalog)?;
        }

        self.check_packs(catalog)
    }

    /// Checks that the system procedures can run on this registry's catalog.
    pub fn check_system_tables(&self) -> Result<(), RegistryError> {
        self.check_schema(0, &self.catalog)
    }

    fn check_schema(&self, schema: usize, catalog: &Catalog) -> Result<(), RegistryError> {
        let written_for = |registered: &&RegisteredProcedure| registered.origin == Origin::Schema(schema);
        let procedures = self.procedures.iter().filter(written_for);
        let procedures: Vec<&str> =
            procedures.map(|registered| registered.procedure.name.as_str()).take(3).collect();

        match self.mismatched_table(schema, catalog) {
            Some((table, reason)) if !procedures.is_empty() => {
                let procedures = if schema == 0 { "the server".to_string() } else { procedures.join(", ") };
                Err(RegistryError::Needed { procedures, table: table.to_string(), reason })
            }
            _ => Ok(()),
        }
    }

    fn check_packs(&self, catalog: &CompiledCatalog) -> Result<(), RegistryError> {
        let mut names: Vec<(&str, &str)> = Vec::new();
        for (pack, compiled) in catalog.packs() {
            let compiled_pack = compiled
                .as_ref()
                .map_err(|found| PackError::Invalid { pack: pack.name.clone(), found: found.clone() })?;
            for (procedure, policy) in &compiled_pack.procedures {
                let name = procedure.name.as_str();
                let existing = self.find(name).map(|id| self.get(id).origin);
                let is_taken = existing.is_some_and(|origin| origin != Origin::Pack);
                let duplicate = names.iter().find(|(existing, _)| existing.eq_ignore_ascii_case(name));

                if is_taken || duplicate.is_some() {
                    let error = RegistryError::DuplicateProcedure(name.to_string());
                    let Some(policy) = policy else { return Err(error) };
                    let other = duplicate.map(|(_, owner)| owner).filter(|owner| **owner != pack.name);
                    let other =
                        other.map(|owner| format!(", or remove the conflicting pack with DROP PACK {owner}"));
                    let message = format!(
                        "{error}; set a different `procedure` for this policy{}",
                        other.unwrap_or_default()
                    );
                    return Err(Conflict { subject: name, message }.error(pack, policy).into());
                }

                names.push((name, &pack.name));
            }
        }

        Ok(())
    }

    /// Returns the procedure whose policy serves the HTTP `path`.
    pub fn find_path(&self, path: &str) -> Option<ProcedureId> {
        self.paths.get(path).copied()
    }

    /// Looks up a procedure by name, falling back to a case-insensitive match.
    #[inline]
    pub fn find(&self, name: &str) -> Option<ProcedureId> {
        self.exact.get(name).or_else(|| self.folded.get(&name.to_ascii_lowercase())).copied()
    }

    /// Returns a spelling suggestion to append to an unknown-procedure error, or an empty string.
    pub fn did_you_mean(&self, name: &str) -> String {
        let existing = self.named().map(|registered| &registered.procedure);
        let existing = existing.filter(|procedure| !procedure.internal);
        did_you_mean(name, existing.map(|procedure| procedure.name.as_str()))
    }

    /// Explains why a declared procedure is unavailable. Returns `None` if it is available or not declared.
    pub fn unavailable_reason(&self, name: &str) -> Option<String> {
        let has_name = |declared: &&ProcedureDecl| declared.name.eq_ignore_ascii_case(name);
        let declared = self.catalog.procedures.iter().find(has_name)?;
        if self.find(name).is_some() {
            return None;
        }

        let name = &declared.name;
        Some(match (&declared.sql, &declared.class) {
            (Some(_), _) => format!("procedure {name} has invalid SQL: {}", self.sql_errors.get(name)?),
            (None, Some(class)) => format!(
                "procedure {name} is declared from class {class} but is not compiled into this server; \
                 implement it in Rust and register it with its schema"
            ),
            (None, None) => format!(
                "procedure {name} is declared but is not compiled into this server; implement it in Rust \
                 and register it with its schema"
            ),
        })
    }

    /// Returns warnings about schema declarations that are ignored or cannot run.
    pub fn warnings(&self) -> Vec<String> {
        let missing =
            self.catalog.procedures.iter().filter_map(|declared| self.unavailable_reason(&declared.name));
        self.warnings
            .iter()
            .cloned()
            .chain(missing)
            .chain(self.call_warnings())
            .chain(tollgate_procedures::sql::view_warnings(&self.catalog))
            .collect()
    }

    /// Returns a warning for each column in which a stored procedure puts personal values unmasked.
    pub fn unmasked_copies(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for registered in self.procedures.iter().filter(|registered| registered.origin == Origin::Sql) {
            for column in &registered.procedure.unmasked_columns {
                let copy = tollgate_procedures::sql::unmasked_copy(column);
                warnings.push(format!("procedure {}: {copy}", registered.procedure.name));
            }
        }

        warnings
    }

    /// Returns the compiler warnings for the stored packs. Each line names its pack.
    pub fn pack_warnings(&self) -> &[String] {
        &self.pack_warnings
    }

    /// Returns the errors that would keep the stored packs from being deployed again.
    pub fn pack_faults(&self) -> &[PackFault] {
        &self.pack_faults
    }

    #[inline]
    pub fn get(&self, id: ProcedureId) -> &RegisteredProcedure {
        &self.procedures[id as usize]
    }

    /// Returns all procedures, including retired ones, indexed by ID.
    pub fn procedures(&self) -> &[RegisteredProcedure] {
        &self.procedures
    }

    /// Returns the procedures that can be called by name, which excludes retired ones.
    pub fn named(&self) -> impl Iterator<Item = &RegisteredProcedure> {
        self.procedures.iter().filter(|registered| registered.origin != Origin::Retired)
    }

    /// Returns the pending one-off transactions.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Returns the catalog that the procedures are bound to.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Returns the catalog that the schemas declare, which may differ from the stored one.
    pub fn declared(&self) -> &Arc<Catalog> {
        &self.declared
    }
}

impl Default for Registry {
    fn default() -> Registry {
        Registry::new()
    }
}
