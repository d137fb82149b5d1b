//! SQL execution for all front ends, independent of wire protocols. A request is planned, authorized, and run
//! where it interferes least with procedure calls. The language is implemented in [`tollgate_sql`].
//!
//! Consecutive queries in a request see the same snapshot (`read`), and consecutive writes form one
//! transaction (`write`). Other transactions may run between these groups. If a later group fails, the error
//! reports how many statements completed.

mod access;
mod batch;
mod call;
mod call_plans;
mod error;
mod plan_cache;
mod read;
mod statement_plans;
pub mod system_procedures;
mod write;

pub use access::readable_views;
pub use batch::{Batch, BatchEntry, BatchMode, BatchStatement, Trial};
pub use call::Notices;
pub use call_plans::CallPlans;
pub use error::{Reason, StatementError};
pub use statement_plans::StatementPlans;
pub use tollgate_procedures::plpgsql::Diagnostic;

use crate::status::snapshot_cache::SnapshotCache;
use statement_plans::Execution;
use std::{sync::Arc, time::Duration};
use tollgate_casework::system_views;
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        change_control::ChangeControl,
        forwarded,
        latency::Latency,
        request::{Lane, RequestContext, RequestResources},
        router::CallRouter,
        schema_change::{SchemaChanges, SchemaRejection},
    },
    peers::cluster::Cluster,
    runtime::{
        executors::{Executors, LocalCopy},
        status_board::StatusBoard,
    },
    security::{Caller, ChangeRecord, subject},
};
use tollgate_procedures::tasks::RunShortTaskEverywhere;
use tollgate_registry::{privileges::Permission, schema_change::SchemaChangeError};
use tollgate_schema::{
    catalog::Catalog,
    ddl,
    lexer::{Kind, Lexer},
    timestamp::ParsedTimestamp,
    token::Tokenizer,
};
use tollgate_sql::{
    BoundStatement, Clock, Column, Conventions, Datum, ErrorKind, Extension, PartitionScope, PlanBudget,
    PlanContext, Plans, Random, ResultSet, Script, SqlError, SqlType, Statement, system_view::SystemView,
};
use tollgate_sys::{
    clock,
    memory_pool::{MemoryPool, Reservation},
};

/// The dependencies and shared state of SQL execution.
pub struct SqlService {
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub latency: Arc<Latency>,
    pub board: Arc<StatusBoard>,
    pub memory_pool: MemoryPool,
    pub schema_changes: Arc<SchemaChanges>,
    pub change_control: ChangeControl,
    pub resources: Arc<RequestResources>,
    pub views: Arc<SnapshotCache>,
    pub call_plans: Arc<CallPlans>,
    pub statement_plans: StatementPlans,
}

/// A SQL script and its execution options.
#[derive(Clone)]
pub struct Request {
    pub text: String,
    /// The values of the `?` or `$n` parameters.
    pub values: Vec<Datum>,
    /// The types of the leading parameters, if the client specified them.
    pub types: Vec<SqlType>,
    /// If set, runs instead of `text`.
    pub batch: Option<Arc<Batch>>,
    pub conventions: Conventions,
    /// The session time zone, which only PostgreSQL conventions use.
    pub time_zone: tollgate_sql::postgres::TimeZone,
    pub extension: Option<Arc<dyn Extension>>,
    /// Whether table scans may use relaxed consistency. Earlier SQL writes are always visible.
    ///
    /// A scan may then share a snapshot that is up to [`limits::VIEW_AGE_MAX_MS`] old, or read each partition
    /// at a different time. A scan of a large history table may also include some rows that were added while
    /// it ran.
    pub may_be_stale: bool,
    /// The local replica to scan. If it is set, queries do not need the leader.
    pub copy: Option<LocalCopy>,
    /// Whether to reject the whole script if it contains anything other than queries.
    pub is_read_only: bool,
    /// The maximum number of result rows. A query that returns more fails.
    pub rows_max: usize,
    /// The result columns that a client expects from a CALL that it has prepared.
    pub described_columns: Option<Vec<Column>>,
    /// Receives the notices, even if the request fails.
    pub notices: Notices,
}

impl Request {
    /// Creates a request with VoltDB's conventions and limits and no parameters.
    pub fn new(text: impl Into<String>) -> Request {
        Request {
            text: text.into(),
            values: Vec::new(),
            types: Vec::new(),
            batch: None,
            conventions: Conventions::VoltDb,
            time_zone: tollgate_sql::postgres::TimeZone::UTC,
            extension: None,
            may_be_stale: false,
            copy: None,
            is_read_only: false,
            rows_max: limits::RESULT_ROWS_MAX,
            described_columns: None,
            notices: Notices::default(),
        }
    }

    /// Returns the planning context, with unbound parameters.
    fn plan_context<'a>(&'a self, scope: &'a Scope) -> PlanContext<'a> {
        PlanContext {
            masks_personal: scope.masks_personal,
            tokenizer: scope.tokenizer.as_ref(),
            system_views: &scope.system_views,
            conventions: self.conventions,
            extension: self.extension.as_deref(),
            time_zone: &self.time_zone,
            types: &self.types,
            ..PlanContext::new(&scope.catalog)
        }
    }
}

/// The tables and system views as one caller sees them.
struct Scope {
    catalog: Arc<Catalog>,
    system_views: Vec<Arc<dyn SystemView>>,
    masks_personal: bool,
    tokenizer: Option<Arc<dyn Tokenizer>>,
}

impl Scope {
    fn new(service: &SqlService, caller: &Caller) -> Scope {
        let registry = service.router.registry();
        let masks_personal = access::masks_personal(caller);
        let system_views = system_views::views(registry.policies(), registry.catalog(), masks_personal);
        let tokenizer = service.router.token_key().map(|key| Arc::new(key.clone()) as Arc<dyn Tokenizer>);
        Scope { catalog: registry.catalog().clone(), system_views, masks_personal, tokenizer }
    }
}

/// The result of one statement. A DDL script has a single result.
#[derive(Debug)]
pub enum StatementResult {
    /// A query result. `age` is the staleness of the data when the query started.
    Rows {
        rows: ResultSet,
        age: Duration,
        /// Whether the statement that returned the rows may have changed data.
        is_write: bool,
        /// Charges the rows to the memory pool. Keep it for as long as they are buffered.
        memory: Reservation,
    },
    Change {
        rows: u64,
    },
    SchemaChange {
        warnings: Vec<String>,
    },
}

/// The parameter and result types of a script, determined without running it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    pub parameters: Vec<SqlType>,
    /// The result columns of the last statement, if it returns rows.
    pub columns: Option<Vec<Column>>,
    /// The results of the script's `EXPLAIN` statements.
    pub explanations: Vec<ResultSet>,
}

/// Consecutive statements that share a snapshot or a transaction.
enum Group {
    Read(Vec<read::Plans>),
    Write(Vec<BoundStatement>),
}

impl Group {
    fn authorize(&self, caller: &Caller, catalog: &Catalog) -> Result<(), Reason> {
        match self {
            Group::Read(queries) => {
                for plans in queries {
                    access::check_query(caller, catalog, &plans.indexed)?;
                }
            }
            Group::Write(writes) => access::check_transaction(caller, catalog, writes)?,
        }
        Ok(())
    }

    fn reads_no_rows(&self, service: &SqlService) -> bool {
        let reads_none = |read::Plans { indexed, .. }: &read::Plans| {
            indexed.explanation().is_some()
                || indexed.partition_scope(service.router.ring()) == PartitionScope::None
        };
        matches!(self, Group::Read(queries) if queries.iter().all(reads_none))
    }
}

/// Confirms that this node is still the leader.
///
/// Planner errors and catalog queries need this check, because they use only the in-memory schema, which a
/// new leader may have changed. Statements that access rows detect lost leadership on their own.
async fn prove_leadership(service: &SqlService) -> Result<(), Reason> {
    match &service.cluster {
        Some(cluster) => {
            cluster.confirm_leadership().await.map_err(|error| Reason::Unavailable(error.to_string()))
        }
        None => Ok(()),
    }
}

/// Runs a script and returns one result per statement. All statements are authorized before any is executed.
/// The timeout of `context` applies to each group of statements.
///
/// # Errors
///
/// Returns the first failure, with the number of statements that completed before it.
pub async fn run(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Request,
) -> Result<Vec<StatementResult>, StatementError> {
    if call::is_call(&request.text) {
        return Ok(call::run(service, context, request).await?);
    }

    context.caller().require(Permission::SqlRead, "run SQL queries")?;
    if let Some(cell) = service.router.ring().cell() {
        let scope = format!("this covers only cell {} (1 of {} cells)", cell.name, cell.cells.len());
        *request.notices.lock() = vec![Diagnostic::new("NOTICE", "00000", scope)];
    }

    let request = Arc::new(request);
    let mut attempts = 1;

    loop {
        match attempt(service, context, request.clone()).await {
            Err(StatementError { reason: Reason::Statement(error), has_written: false, .. })
                if error.kind == ErrorKind::Conflict && attempts < limits::SQL_ATTEMPTS_MAX =>
            {
                attempts += 1;
                // A follower refreshes its planning schema once per executor tick, so wait for the next one.
                if request.copy.is_some() {
                    tokio::time::sleep(Duration::from_millis(2 * limits::EXECUTOR_TICK_MS)).await;
                }
                context.restart_running_time();
            }
            outcome => return outcome,
        }
    }
}

/// Plans a script against the current schema and runs it.
async fn attempt(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Arc<Request>,
) -> Result<Vec<StatementResult>, StatementError> {
    if let Some(batch) = request.batch.clone() {
        return Ok(batch::attempt(service, context, request, batch).await?);
    }

    let caller = context.caller();
    let scope = Scope::new(service, caller);
    let catalog = scope.catalog.clone();
    let new_job = || Job {
        service: service.clone(),
        catalog: catalog.clone(),
        context: context.clone(),
        now_us: clock::wall_us(),
    };

    let mut cached = service.statement_plans.bind(Execution::of(&request, &scope), service.router.ring());
    if let Some(query) = cached.take_if(|statement| statement.as_write().is_none())
        && let Some(results) = read::run_cached(new_job(), query, request.rows_max).await?
    {
        return Ok(results);
    }

    let (groups, _plan_memory) = match cached {
        Some(write) => (Ok(Some(vec![Group::Write(vec![write])])), service.memory_pool.reservation()),
        None => {
            let request = request.clone();
            let planner = service.clone();
            let plan = move |budget: &PlanBudget| plan_groups(&request, &scope, &planner, budget);
            plan_within_budget(service, context, plan).await?
        }
    };

    caller.check_revoked()?;
    let uses_only_catalog = match &groups {
        Ok(Some(groups)) => groups.iter().all(|group| group.reads_no_rows(service)),
        Ok(None) => false,
        Err(_) => true,
    };
    if uses_only_catalog && request.copy.is_none() {
        prove_leadership(service).await?;
    }

    let groups = groups?;
    let only_reads = |groups: &Vec<Group>| groups.iter().all(|group| matches!(group, Group::Read(_)));
    if request.is_read_only && !groups.as_ref().is_some_and(only_reads) {
        return Err(SqlError::new(
            ErrorKind::Unsupported,
            "this request is read-only; only queries are allowed",
        )
        .into());
    }

    let Some(groups) = groups else {
        caller.require(Permission::Admin, "change the schema")?;
        let record = caller.begin_change("DDL".to_string());
        let warnings = record.clone().around(change_schema(service, context, record, &request)).await?;
        return Ok(vec![StatementResult::SchemaChange { warnings }]);
    };

    for group in &groups {
        group.authorize(caller, &catalog)?;
    }
    write::check_resumable(&groups)?;

    let mut results = Vec::new();
    let mut has_written = false;
    for group in groups {
        // The caller's timeout for the first group includes planning.
        if results.is_empty() {
            context.restart_running_time();
        } else {
            context.restart_timeout();
        }

        let job = new_job();
        let writes = matches!(group, Group::Write(_));
        let outcome = match group {
            Group::Read(queries) => {
                for plans in &queries {
                    caller.audit_reads(&plans.indexed.personal_reads(&catalog));
                }
                read::run(job, queries, request.clone()).await
            }
            Group::Write(writes) => write::run(job, writes, request.clone()).await,
        };

        // The outcome of a submitted write is reported even if the caller's permissions have since been
        // revoked.
        let is_submitted = writes && !matches!(outcome, Err(Reason::Statement(_)));
        let outcome =
            if is_submitted { outcome } else { caller.check_revoked().map_err(Reason::from).and(outcome) };
        results.extend(outcome.map_err(|reason| StatementError {
            reason,
            done: results.len(),
            has_written,
        })?);
        has_written |= writes;
    }

    Ok(results)
}

/// Runs `plan` off the network thread. Returns its outcome, and the reservation for the plans that it made.
async fn plan_within_budget<T: Send + 'static>(
    service: &SqlService,
    context: &RequestContext,
    plan: impl FnOnce(&PlanBudget) -> Result<T, SqlError> + Send + 'static,
) -> Result<(Result<T, SqlError>, Reservation), Reason> {
    let monitor = context.monitor();
    let mut memory = service.memory_pool.reservation();
    let work = move || {
        let budget = PlanBudget::new(monitor);
        let outcome = plan(&budget);
        if outcome.is_ok() {
            memory.force_resize(budget.bytes());
        }
        (outcome, memory)
    };

    Ok(context.run(Lane::Plan, work).await?)
}

/// Plans a script without running it or binding `values`. DDL has no parameters or result columns.
pub async fn describe(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Request,
) -> Result<Description, StatementError> {
    if call::is_call(&request.text) {
        return Ok(call::describe(service, context, request).await?);
    }

    let caller = context.caller();
    caller.require(Permission::SqlRead, "run SQL queries")?;
    let scope = Scope::new(service, caller);
    let described = plan_within_budget(service, context, move |budget| {
        let Some(script) = Script::parse_as(&request.text, request.conventions, budget)? else {
            return Ok(Description::default());
        };

        let Plans { statements, parameters } = tollgate_sql::plan(&script, &request.plan_context(&scope))?;
        let columns = statements.last().and_then(Statement::columns).map(<[Column]>::to_vec);
        let explanations = statements
            .iter()
            .filter_map(|statement| match statement {
                Statement::Query(query) => query.explanation().cloned(),
                Statement::Write(_) => None,
            })
            .collect();

        Ok::<_, SqlError>(Description {
            parameters: parameters.into_iter().map(|parameter| parameter.sql_type).collect(),
            columns,
            explanations,
        })
    });

    let (described, _plan_memory) = described.await?;
    if described.is_err() {
        prove_leadership(service).await?;
    }

    Ok(described?)
}

/// Plans a script and groups consecutive reads and consecutive writes. Returns `None` for DDL.
fn plan_groups(
    request: &Request,
    scope: &Scope,
    service: &SqlService,
    budget: &PlanBudget,
) -> Result<Option<Vec<Group>>, SqlError> {
    let Some(script) = Script::parse_as(&request.text, request.conventions, budget)? else { return Ok(None) };
    let execution = Execution::of(request, scope);
    let plan_context = execution.plan_context();
    let statements = tollgate_sql::plan(&script, &plan_context)?.statements;
    if let [statement] = &statements[..] {
        service.statement_plans.learn(execution, &script, statement, service.router.ring());
    }

    let reads_tables = |statement: &Statement| match statement {
        Statement::Query(query) => query.partition_scope(service.router.ring()) != PartitionScope::None,
        Statement::Write(_) => false,
    };
    let mut without_indexes = if statements.iter().any(reads_tables) {
        tollgate_sql::plan(&script, &PlanContext { has_indexes: false, ..plan_context })?
            .statements
            .into_iter()
    } else {
        Vec::new().into_iter()
    };

    let mut groups = Vec::new();
    for statement in statements {
        let scanning =
            if let Some(Statement::Query(query)) = without_indexes.next() { Some(query) } else { None };
        if statement.as_write().is_some() {
            write::check_no_system_view(&statement, &scope.catalog)?;
        }

        match (statement, groups.last_mut()) {
            (Statement::Query(indexed), Some(Group::Read(queries))) => {
                queries.push(read::Plans { indexed, scanning })
            }
            (write @ Statement::Write(_), Some(Group::Write(writes))) => writes.push(write.into()),
            (Statement::Query(indexed), _) => {
                groups.push(Group::Read(vec![read::Plans { indexed, scanning }]))
            }
            (write, _) => groups.push(Group::Write(vec![write.into()])),
        }
    }

    Ok(Some(groups))
}

/// The execution context of a group of statements.
#[derive(Clone)]
struct Job {
    service: Arc<SqlService>,
    /// The catalog that the statements were planned against.
    catalog: Arc<Catalog>,
    context: RequestContext,
    /// The value of `NOW`. It is not the transaction's timestamp, because the search for rows may precede the
    /// transaction.
    now_us: i64,
}

/// The clock of statements that must not sleep, because they hold a partition or a planning slot.
const CLOCK: Clock = Clock { stopwatch_ns: clock::stopwatch_ns, wall_us: clock::wall_us, sleep: None };

/// Returns a generator with a new seed.
fn random() -> Random {
    Random::new(u128::from(clock::entropy()) << 64 | u128::from(clock::entropy()))
}

impl Job {
    /// Fails with a conflict if the catalog has changed since planning.
    fn check_catalog(&self, current: &Arc<Catalog>) -> Result<(), SqlError> {
        if Arc::ptr_eq(&self.catalog, current) || self.catalog == *current {
            return Ok(());
        }
        Err(SqlError::new(ErrorKind::Conflict, "the schema was changed concurrently; please try again"))
    }
}

/// Returns whether DDL has a timestamp without an offset, or converts a column to a date or timestamp.
fn may_depend_on_time_zone(text: &str) -> bool {
    Lexer::new(text).zip(Lexer::new(text).skip(1)).any(|(before, token)| match token.kind {
        Kind::String => ParsedTimestamp::parse(&token.value()).is_some_and(|time| !time.has_zone()),
        _ => before.is("TYPE") && token.is_any(&["DATE", "TIMESTAMP", "TIMESTAMPTZ"]),
    })
}

/// Applies DDL and returns its warnings. DDL that [changes nothing](ddl::difference) succeeds without effect,
/// so setup scripts can be rerun.
async fn change_schema(
    service: &SqlService,
    context: &RequestContext,
    record: ChangeRecord,
    Request { text, conventions, time_zone, .. }: &Request,
) -> Result<Vec<String>, Reason> {
    if forwarded::claim::<RunShortTaskEverywhere>().is_some() {
        return Ok(Vec::new());
    }

    let dialect = match conventions {
        Conventions::PostgreSql => ddl::Dialect::PostgreSql,
        Conventions::VoltDb => ddl::Dialect::VoltDb,
    };

    let catalog = service.router.registry().catalog().clone();
    let ddl_text = text.to_string();
    let compare = move || ddl::difference(&catalog, ddl::Input { text: &ddl_text, dialect });
    let difference = context.run(Lane::Plan, compare).await?;
    let Some(difference) = difference? else {
        service.schema_changes.confirm().await?;
        return Ok(Vec::new());
    };

    service.change_control.require_upgrade_complete()?;
    let caller = context.caller().clone();
    let planned = record.clone();
    let statements = text.to_string();
    let inspect = move |before: &Catalog, after: &Catalog| {
        planned.describe(|| {
            // Recreating a topic deletes its records without changing the catalog.
            let emptied = ddl::dropped_topics(before, ddl::Input { text: &statements, dialect })
                .into_iter()
                .map(|topic| format!("delete the records of topic {topic}"));
            subject::catalog_changes(before, after).into_iter().chain(emptied).collect()
        });
        caller.check_schema_change(before, after)?;

        Ok(caller.check_revoked()?)
    };

    let outcome = service
        .schema_changes
        .apply_ddl(
            ddl::Input { text, dialect },
            Some(context),
            service.change_control.requires_four_eyes(),
            inspect,
        )
        .await;
    if let Err(SchemaRejection::Change(SchemaChangeError::Ddl(error))) = &outcome {
        record.describe(|| vec![format!("DDL: {}", error.message)]);
    }

    match outcome {
        Ok(mut warnings) => {
            if !tollgate_sql::postgres::datetime::is_utc(time_zone) && may_depend_on_time_zone(text) {
                let warning = "DDL interprets dates and times in UTC, not in the session's time zone";
                warnings.push(warning.to_owned());
            }

            for warning in &warnings {
                tracing::warn!("schema change: {warning}");
            }

            if service.change_control.has_older_files() {
                tracing::warn!("another node has newer schema files, which may override this DDL");
            }

            Ok(warnings)
        }
        // Explain how the definition differs from the existing one, for users who rerun a script.
        Err(SchemaRejection::Change(SchemaChangeError::Ddl(mut error))) if error.kind.is_conflict() => {
            error.message += &format!(": {difference}");
            Err(error.into())
        }
        Err(SchemaRejection::Call(error)) if error.is_temporary() => Err(error.into()),
        Err(SchemaRejection::Canceled(error)) => Err(error.into()),
        Err(error) => Err(error.into()),
    }
}
