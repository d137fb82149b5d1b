//! SQL execution for all front ends, independent of wire protocols. A request is planned, authorized, and run
//! where it interferes least with procedure calls. The language is implemented in [`tollgate_sql`].
//!
//! Consecutive queries in a request see the same snapshot (`read`), and consecutive writes form one
//! transaction (`write`). Other transactions may run between these groups. If a later group fails, the error
//! reports how many statements completed.

mod access;
mod error;
mod read;
pub mod system_procedures;
mod watch;
mod write;

pub use error::{Reason, StatementError};
pub use watch::Cancellation;

use crate::status::snapshot_cache::SnapshotCache;
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        change_control::ChangeControl,
        forwarded,
        router::CallRouter,
        schema_change::{SchemaChanges, SchemaRejection},
        slots::Slots,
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
use tollgate_schema::{catalog::Catalog, ddl};
use tollgate_sql::{
    Column, Conventions, Datum, ErrorKind, Extension, PartitionScope, PlanBudget, PlanContext, Plans,
    ResultSet, Script, SqlError, SqlType, Statement, Usage, Write,
};
use tollgate_sys::{
    clock,
    memory_pool::{MemoryPool, Reservation},
};
use watch::Watch;

/// The dependencies and shared state of SQL execution.
pub struct SqlService {
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub board: Arc<StatusBoard>,
    pub memory_pool: MemoryPool,
    pub schema_changes: Arc<SchemaChanges>,
    pub change_control: ChangeControl,
    /// Limits concurrent table scans and other slow work.
    pub slots: Arc<Slots>,
    /// Limits concurrent SQL planning, which does not queue behind `slots`.
    pub plan_slots: Arc<Slots>,
    pub views: Arc<SnapshotCache>,
}

/// A text of statements, and how it is to be run.
#[derive(Clone)]
pub struct Request {
    pub text: String,
    /// The values of its `?`, or of `$1`, `$2`, ….
    pub values: Vec<Datum>,
    /// The types of the first of those, where the client has said them.
    pub types: Vec<SqlType>,
    pub conventions: Conventions,
    pub extension: Option<Arc<dyn Extension>>,
    /// How long the caller lets each group of statements read. [`limits::QUERY_MAX_MS`] holds besides.
    pub timeout: Option<Duration>,
    /// Whether a query that walks over tables may see them as they were up to [`limits::VIEW_AGE_MAX_MS`]
    /// ago, in views that it shares with others, or each partition at a moment of its own, a long history
    /// with some of the rows that were added since. What was written by SQL is always seen.
    pub may_be_stale: bool,
    /// Its queries walk over that, and need no leader.
    pub copy: Option<LocalCopy>,
    /// A text with anything but queries is refused, and none of it is done.
    pub is_read_only: bool,
    /// A query with more rows is refused.
    pub rows_max: usize,
    pub cancellation: Cancellation,
}

impl Request {
    /// With VoltDB's conventions and limits, and without parameters.
    pub fn new(text: impl Into<String>) -> Request {
        Request {
            text: text.into(),
            values: Vec::new(),
            types: Vec::new(),
            conventions: Conventions::VoltDb,
            extension: None,
            timeout: None,
            may_be_stale: false,
            copy: None,
            is_read_only: false,
            rows_max: limits::RESULT_ROWS_MAX,
            cancellation: Cancellation::default(),
        }
    }

    /// Its parameters are open.
    fn setting<'a>(&'a self, catalog: &'a Catalog, masks_personal: bool) -> PlanContext<'a> {
        let (conventions, extension) = (self.conventions, self.extension.as_deref());
        PlanContext {
            masks_personal,
            conventions,
            extension,
            types: &self.types,
            ..PlanContext::new(catalog)
        }
    }
}

/// The result of one statement. A DDL script has a single result.
#[derive(Debug)]
pub enum StatementResult {
    /// A query result. `age` is the staleness of the data when the query started.
    Rows {
        rows: ResultSet,
        age: Duration,
        /// Charges the rows to the memory pool. Keep it for as long as they are buffered.
        memory: Reservation,
    },
    Change {
        rows: u64,
    },
    SchemaChange,
}

/// What a text takes and gives, without running it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    pub parameters: Vec<SqlType>,
    /// Of its last statement, if that is a query.
    pub columns: Option<Vec<Column>>,
    /// The answers of its statements that begin with EXPLAIN.
    pub explanations: Vec<ResultSet>,
}

/// Statements that are done together.
enum Group {
    Read(Vec<read::Plans>),
    Write(Vec<Write>),
}

impl Group {
    fn reads_no_rows(&self, service: &SqlService) -> bool {
        let reads_none = |read::Plans { indexed, .. }: &read::Plans| {
            indexed.explanation().is_some() || indexed.reach(service.router.ring()) == PartitionScope::None
        };
        matches!(self, Group::Read(queries) if queries.iter().all(reads_none))
    }
}

/// For what the schema in memory answers alone: a refusal of the planner, or a query of the catalogue. A
/// successor may have changed the schema, and only what reads or writes rows finds that out by itself.
async fn prove_leadership(service: &SqlService) -> Result<(), Reason> {
    match &service.cluster {
        Some(cluster) => cluster.prove_leadership().await.map_err(|why| Reason::Unavailable(why.to_string())),
        None => Ok(()),
    }
}

/// Runs a text, and answers for each of its statements. None of them is done unless the caller may do all.
pub async fn run(
    service: &Arc<SqlService>,
    caller: &Caller,
    request: Request,
) -> Result<Vec<StatementResult>, StatementError> {
    caller.require(Permission::SqlRead, "ask by SQL")?;
    let (began, timeout) = (clock::now(), request.timeout);
    let (mut request, mut attempts) = (Arc::new(request), 1);
    loop {
        match attempt(service, caller, request.clone()).await {
            Err(StatementError { reason: Reason::Statement(error), has_written: false, .. })
                if error.kind == ErrorKind::Conflict && attempts < limits::SQL_ATTEMPTS_MAX =>
            {
                attempts += 1;
                // A follower plans by the schema that its rows had at its last tick.
                if request.copy.is_some() {
                    tokio::time::sleep(Duration::from_millis(2 * limits::EXECUTOR_TICK_MS)).await;
                }
                Arc::make_mut(&mut request).timeout = timeout.map(|all| all.saturating_sub(began.elapsed()));
            }
            outcome => return outcome,
        }
    }
}

/// Plans a text for the schema as it is now, and runs it.
async fn attempt(
    service: &Arc<SqlService>,
    caller: &Caller,
    request: Arc<Request>,
) -> Result<Vec<StatementResult>, StatementError> {
    let catalog = service.router.registry().catalog().clone();
    let planning = (request.clone(), catalog.clone(), service.clone(), access::masks_personal(caller));
    let watch = Watch::new(&request, caller.clone());
    let planned = plan_within_budget(service, watch, move |budget| {
        let (request, catalog, service, masks_personal) = planning;
        groups(&request, &catalog, &service, masks_personal, budget)
    });
    let (groups, _plan_memory) = planned.await?;
    caller.check_revoked()?;
    let reads_no_rows = |groups: &Vec<Group>| groups.iter().all(|group| group.reads_no_rows(service));
    let is_from_memory = groups.as_ref().map_or(true, |groups| groups.as_ref().is_some_and(reads_no_rows));
    if is_from_memory && request.copy.is_none() {
        prove_leadership(service).await?;
    }
    let groups = groups?;
    let only_reads = |groups: &Vec<Group>| groups.iter().all(|group| matches!(group, Group::Read(_)));
    if request.is_read_only && !groups.as_ref().is_some_and(only_reads) {
        return Err(SqlError::new(
            ErrorKind::Unsupported,
            "this request is read-only: it takes only queries",
        )
        .into());
    }
    let Some(groups) = groups else {
        caller.require(Permission::Admin, "change the schema")?;
        let record = caller.begin_change("DDL".to_string());
        record.clone().around(change_schema(service, caller.clone(), record, &request.text)).await?;
        return Ok(vec![StatementResult::SchemaChange]);
    };
    for group in &groups {
        match group {
            Group::Read(queries) => {
                queries.iter().try_for_each(|plans| access::check_query(caller, &catalog, &plans.indexed))?
            }
            Group::Write(writes) => {
                writes.iter().try_for_each(|write| access::check_write(caller, &catalog, write))?
            }
        }
    }
    write::check_resumable(&groups)?;
    let (mut answers, mut has_written) = (Vec::new(), false);
    for group in groups {
        let job = Job {
            service: service.clone(),
            catalog: catalog.clone(),
            watch: Watch::new(&request, caller.clone()),
            now_us: clock::wall_us(),
        };
        let writes = matches!(group, Group::Write(_));
        let outcome = match group {
            Group::Read(queries) => {
                queries.iter().for_each(|plans| access::note_reads(caller, &catalog, plans.indexed.tables()));
                read::run(job, queries, request.clone()).await
            }
            Group::Write(writes) => match access::note_writes(caller, &catalog, &writes) {
                Some(subject) => caller.begin_change(subject).around(write::run(job, writes)).await,
                None => write::run(job, writes).await,
            },
        };
        // The outcome of a submitted write is reported even after a revocation.
        let is_submitted = writes && !matches!(outcome, Err(Reason::Statement(_)));
        let outcome =
            if is_submitted { outcome } else { caller.check_revoked().map_err(Reason::from).and(outcome) };
        answers.extend(outcome.map_err(|reason| StatementError {
            reason,
            done: answers.len(),
            has_written,
        })?);
        has_written |= writes;
    }
    Ok(answers)
}

/// Runs `plan` off the network thread. Returns its outcome, and the reservation for the plans that it made.
async fn plan_within_budget<T: Send + 'static>(
    service: &SqlService,
    watch: Watch,
    plan: impl FnOnce(&PlanBudget) -> Result<T, SqlError> + Send + 'static,
) -> Result<(Result<T, SqlError>, Reservation), Reason> {
    let (pool, queued) = (service.memory_pool.clone(), clock::now());
    let work = move || {
        watch.excuse(queued.elapsed());
        let (budget, mut memory) = (PlanBudget::new(watch.monitor(pool.reservation())), pool.reservation());
        (plan(&budget).inspect(|_| memory.force_resize(budget.bytes())), memory)
    };
    Ok(service.plan_slots.clone().run(work).await?)
}

/// Plans a text with open parameters; its `values` are not looked at. A text of DDL takes and gives nothing.
pub async fn describe(
    service: &Arc<SqlService>,
    caller: &Caller,
    request: Request,
) -> Result<Description, StatementError> {
    caller.require(Permission::SqlRead, "ask by SQL")?;
    let (catalog, masks_personal) =
        (service.router.registry().catalog().clone(), access::masks_personal(caller));
    let described = plan_within_budget(service, Watch::new(&request, caller.clone()), move |budget| {
        let Some(script) = Script::parse(&request.text, budget)? else { return Ok(Description::default()) };
        let Plans { statements, parameters } =
            tollgate_sql::plan(&script, &request.setting(&catalog, masks_personal))?;
        let query = |statement| if let Statement::Query(query) = statement { Some(query) } else { None };
        let queries: Vec<_> = statements.into_iter().map(query).collect();
        Ok::<_, SqlError>(Description {
            parameters: parameters.into_iter().map(|parameter| parameter.sql_type).collect(),
            columns: queries.last().and_then(Option::as_ref).map(|query| query.columns().to_vec()),
            explanations: queries.iter().flatten().filter_map(|query| query.explanation().cloned()).collect(),
        })
    });
    let (described, _plan_memory) = described.await?;
    if described.is_err() {
        prove_leadership(service).await?;
    }
    Ok(described?)
}

/// Plans a text, and puts neighbours of a kind together. `None`: it is DDL.
fn groups(
    request: &Request,
    catalog: &Catalog,
    service: &SqlService,
    masks_personal: bool,
    budget: &PlanBudget,
) -> Result<Option<Vec<Group>>, SqlError> {
    let Some(script) = Script::parse(&request.text, budget)? else { return Ok(None) };
    let setting = PlanContext { values: Some(&request.values), ..request.setting(catalog, masks_personal) };
    let statements = tollgate_sql::plan(&script, &setting)?.statements;
    let reads_tables = |statement: &Statement| matches!(statement, Statement::Query(query) if query.reach(service.router.ring()) != PartitionScope::None);
    let mut without_indexes = match statements.iter().any(reads_tables) {
        true => tollgate_sql::plan(&script, &PlanContext { has_indexes: false, ..setting })?
            .statements
            .into_iter(),
        false => Vec::new().into_iter(),
    };
    let mut groups = Vec::new();
    for statement in statements {
        let walking =
            if let Some(Statement::Query(query)) = without_indexes.next() { Some(query) } else { None };
        match (statement, groups.last_mut()) {
            (Statement::Query(indexed), Some(Group::Read(queries))) => {
                queries.push(read::Plans { indexed, walking })
            }
            (Statement::Write(write), Some(Group::Write(writes))) => writes.push(write),
            (Statement::Query(indexed), _) => {
                groups.push(Group::Read(vec![read::Plans { indexed, walking }]))
            }
            (Statement::Write(write), _) => groups.push(Group::Write(vec![write])),
        }
    }
    Ok(Some(groups))
}

/// What a group of statements runs with.
#[derive(Clone)]
struct Job {
    service: Arc<SqlService>,
    /// What it was planned for.
    catalog: Arc<Catalog>,
    watch: Watch,
    /// What NOW is. Rows may be looked for before their transaction begins, so it is not that one's own time.
    now_us: i64,
}

impl Job {
    /// Returns a progress callback with a memory reservation of its own.
    fn monitor(&self) -> impl FnMut(Usage) -> Result<(), SqlError> + use<> {
        self.watch.monitor(self.service.memory_pool.reservation())
    }

    /// Whether what was planned can go on with rows under that catalogue.
    fn check_catalog(&self, present: &Arc<Catalog>) -> Result<(), SqlError> {
        if Arc::ptr_eq(&self.catalog, present) || self.catalog == *present {
            return Ok(());
        }
        Err(SqlError::new(ErrorKind::Conflict, "the schema was changed meanwhile; please try again"))
    }
}

/// DDL that says what is there already succeeds: scripts that create their tables first can be run.
async fn change_schema(
    service: &SqlService,
    caller: Caller,
    record: ChangeRecord,
    text: &str,
) -> Result<(), Reason> {
    if forwarded::claim::<RunShortTaskEverywhere>().is_some() {
        return Ok(());
    }
    let (catalog, ddl_text) = (service.router.registry().catalog().clone(), text.to_string());
    let difference = service.plan_slots.clone().run(move || ddl::difference(&catalog, &ddl_text)).await?;
    let Some(difference) = difference.map_err(|error| Reason::Schema(error.to_string()))? else {
        return Ok(service.schema_changes.confirm().await?);
    };
    service.change_control.admit_new_text().map_err(|refusal| Reason::Schema(refusal.to_string()))?;
    let (planned, statements) = (record.clone(), text.to_string());
    let inspect = move |before: &Catalog, after: &Catalog| {
        planned.describe(|| {
            // Recreating a topic deletes its records without changing the catalog.
            let emptied = ddl::dropped_topics(before, &statements)
                .into_iter()
                .map(|topic| format!("delete the records of topic {topic}"));
            subject::catalog_changes(before, after).into_iter().chain(emptied).collect()
        });
        Ok(caller.check_revoked()?)
    };
    let outcome =
        service.schema_changes.by_ddl(text, service.change_control.wants_four_eyes(), inspect).await;
    if let Err(SchemaRejection::Change(SchemaChangeError::Ddl(error))) = &outcome {
        record.describe(|| vec![format!("DDL: {}", error.message)]);
    }
    match outcome {
        Ok(warnings) => {
            warnings.iter().for_each(|warning| tracing::warn!("a change of the schema, {warning}"));
            if service.change_control.has_older_files() {
                tracing::warn!("another node has newer files, and what they change may replace this DDL");
            }
            Ok(())
        }
        // Why it is not the one that is there already helps who runs a script again.
        Err(SchemaRejection::Change(SchemaChangeError::Ddl(error))) if error.message.contains(" already") => {
            Err(Reason::Schema(format!("{error}: {difference}")))
        }
        Err(SchemaRejection::Call(error)) if error.is_temporary() => Err(error.into()),
        Err(error) => Err(Reason::Schema(error.to_string())),
    }
}
