//! Runs a session's statements in the SQL engine, using PostgreSQL conventions and system catalogs, and maps
//! engine errors to SQLSTATE codes.

use super::{PortalState, STOPPING, Session};
use crate::{
    catalog::{PgCatalog, Viewer},
    command::Sql,
    error::{Error, Result, code},
};
use std::{pin::pin, sync::Arc};
use tollgate_engine::failure::FailureKind;
use tollgate_node::{
    calls::{
        CallError,
        request::{Cancellation, RequestContext},
    },
    peers::cluster::{Cluster, Route},
};
use tollgate_schema::ddl::Position;
use tollgate_services::sql::{self, Description, Reason, Request, StatementError, StatementResult};
use tollgate_sql::{Column, Conventions, Datum, SqlType};
use tollgate_sys::clock;

/// A statement's parameter values and the types that the client expects them to have.
#[derive(Clone, Default)]
pub(super) struct Arguments {
    pub(super) values: Vec<Datum>,
    pub(super) types: Vec<SqlType>,
    /// If set, runs instead of the statement.
    pub(super) batch: Option<Arc<sql::Batch>>,
    /// Whether to reject a procedure that writes.
    pub(super) is_read_only: bool,
    /// The result columns of a prepared CALL, as they were described to the client.
    pub(super) described_columns: Option<Vec<Column>>,
}

#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) enum Mode {
    Describe,
    Run,
}

/// The result of a statement. Its [`Mode`] determines which field is filled.
#[derive(Default)]
pub(super) struct Output {
    pub(super) description: Description,
    pub(super) results: Vec<StatementResult>,
}

impl Session {
    /// Refreshes the caller's permissions and invalidates open cursors if any were revoked. Returns a fatal
    /// error if the user may no longer log in.
    pub(super) fn check_caller(&mut self) -> Result<()> {
        if self.caller.is_revoked() {
            for portal in self.portals.values_mut() {
                if matches!(portal.state, PortalState::Open(_)) {
                    portal.state = PortalState::Revoked;
                }
            }
        }

        self.caller.refresh();
        self.link.caller = Some(self.caller.clone());
        if self.caller.is_admitted() {
            return Ok(());
        }

        Err(Error::fatal(
            code::INVALID_AUTHORIZATION,
            self.caller.deny("run SQL statements", "a login").to_string(),
        ))
    }

    /// Returns the cluster if statements must be forwarded to the leader. Returns a fatal error if there is
    /// no leader.
    async fn route(&self) -> Result<Option<Arc<Cluster>>> {
        if self.context.router.is_stopping() {
            return Err(Error::fatal(code::SHUTDOWN, STOPPING));
        }

        let Some(cluster) = &self.context.cluster else { return Ok(None) };
        match cluster.route().await {
            Ok(Route::Here(_)) => Ok(None),
            Ok(Route::Leader(_)) => Ok(Some(cluster.clone())),
            Err(no_route) => Err(Error::fatal(code::SHUTDOWN, no_route.to_string())),
        }
    }

    pub(super) async fn describe_sql(&mut self, sql: &Sql, types: Vec<SqlType>) -> Result<Description> {
        let arguments = Arguments { types, ..Arguments::default() };
        Ok(self.run_on_leader(Mode::Describe, sql, arguments).await?.description)
    }

    pub(super) async fn run_sql(&mut self, sql: &Sql, arguments: Arguments) -> Result<Vec<StatementResult>> {
        Ok(self.run_on_leader(Mode::Run, sql, arguments).await?.results)
    }

    /// Runs a CALL if its procedure is read-only. Otherwise, runs nothing and returns `None`.
    pub(super) async fn call_read_only(
        &mut self,
        sql: &Sql,
        arguments: Arguments,
    ) -> Result<Option<Vec<StatementResult>>> {
        self.transaction.check_usable()?;
        match self.run_sql(sql, Arguments { is_read_only: true, ..arguments }).await {
            Err(error) if error.code == code::READ_ONLY_TRANSACTION && !error.is_from_procedure => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    pub(super) async fn run_batch(&mut self, batch: Arc<sql::Batch>) -> Result<Vec<StatementResult>> {
        let arguments = Arguments { batch: Some(batch), ..Arguments::default() };
        let results = self.run_sql(&Sql { text: String::new(), offset: 0 }, arguments).await;
        results.map_err(|error| Error { position: None, ..error })
    }

    async fn run_on_leader(&mut self, mode: Mode, sql: &Sql, arguments: Arguments) -> Result<Output> {
        let cluster = match self.route().await? {
            Some(cluster) => cluster,
            None => {
                self.remote = None;
                match self.run_locally(mode, sql, arguments.clone()).await {
                    // If a leadership transfer caused this error, retry on the new leader. This is safe
                    // because the writes of a batch run last, so a batch that fails this way has written
                    // nothing.
                    Err(error) if error.code == code::INSUFFICIENT_RESOURCES => {
                        self.route().await?.ok_or(error)?
                    }
                    outcome => return outcome,
                }
            }
        };

        self.forward(&cluster, mode, sql, &arguments).await
    }

    pub(super) async fn run_locally(
        &mut self,
        mode: Mode,
        sql: &Sql,
        arguments: Arguments,
    ) -> Result<Output> {
        let mut output = Output::default();
        match mode {
            Mode::Describe => output.description = self.describe_locally(sql, arguments.types).await?,
            Mode::Run => output.results = self.execute_locally(sql, arguments).await?,
        }
        Ok(output)
    }

    /// Starts a request that is subject to the session's `statement_timeout`.
    pub(super) fn begin_request(&self, cancellation: &Cancellation) -> RequestContext {
        let timeout = self.settings.statement_timeout();
        RequestContext::new(&self.context.sql.resources, &self.caller, timeout, cancellation)
    }

    fn request(&self, sql: &Sql, arguments: Arguments) -> Request {
        let Arguments { values, types, batch, is_read_only, described_columns } = arguments;
        let viewer = Viewer {
            caller: self.caller.clone(),
            database: self.database.clone(),
            settings: self.settings.clone(),
            process: self.registration.key.process,
        };

        let catalog = Arc::new(PgCatalog::new(self.context.clone(), self.sessions.clone(), viewer));
        Request {
            values,
            types,
            batch,
            is_read_only,
            described_columns,
            conventions: Conventions::PostgreSql,
            time_zone: self.settings.time_zone(),
            extension: Some(catalog),
            may_be_stale: self.settings.get("tollgate.may_be_stale") == "on",
            // The query memory limit bounds the result size.
            rows_max: usize::MAX,
            ..Request::new(&sql.text)
        }
    }

    async fn describe_locally(&mut self, sql: &Sql, types: Vec<SqlType>) -> Result<Description> {
        let request = self.request(sql, Arguments { types, ..Arguments::default() });
        let context = self.begin_request(&Cancellation::default());
        let described = sql::describe(&self.context.sql, &context, request).await;
        described.map_err(|failure| to_client_error(&failure, sql))
    }

    async fn execute_locally(&mut self, sql: &Sql, arguments: Arguments) -> Result<Vec<StatementResult>> {
        let request = self.request(sql, arguments);
        let cancellation = Cancellation::default();
        let context = self.begin_request(&cancellation);
        let cancel_request = self.registration.cancellation.notified();
        self.registration.update(|activity| {
            activity.state = "active";
            activity.statement_us = Some(clock::wall_us());
        });

        let disconnect = self.link.disconnect();
        let cancel_request = async {
            tokio::select! {
                () = cancel_request => {}
                () = disconnect.wait() => {}
            }
        };

        let notices = request.notices.clone();
        let mut running = pin!(sql::run(&self.context.sql, &context, request));

        // Wait for the outcome even after canceling, because it may be too late to stop a write.
        let outcome = tokio::select! {
            outcome = &mut running => outcome,
            () = cancel_request => {
                cancellation.cancel();
                running.await
            }
        };

        for notice in notices.lock().drain(..) {
            self.link.replies.notice(&notice.severity.clone(), &notice.into());
        }

        outcome.map_err(|failure| to_client_error(&failure, sql))
    }
}

pub(super) fn to_client_error(failure: &StatementError, sql: &Sql) -> Error {
    if let Reason::Call(CallError::Failed(failure)) = &failure.reason
        && let Some(exception) = &failure.exception
    {
        return exception.error.clone().into();
    }

    let Reason::Statement(error) = &failure.reason else {
        return Error::new(sqlstate(&failure.reason), failure.to_string());
    };

    let position = error.position.map(|Position { line, column }| {
        let before = sql.text.split_inclusive('\n').take((line as usize).saturating_sub(1));
        sql.offset + before.map(|line| line.chars().count()).sum::<usize>() + column as usize
    });

    Error {
        position,
        ..Error::new(sqlstate(&failure.reason), format!("{}{}", error.message, failure.progress()))
    }
}

fn sqlstate(reason: &Reason) -> &str {
    match reason {
        Reason::Statement(error) | Reason::Schema(error) => error.sqlstate(),
        Reason::Denial(_) => code::INSUFFICIENT_PRIVILEGE,
        Reason::Call(CallError::Failed(failure)) => match failure.kind {
            FailureKind::Constraint | FailureKind::WrongCell => code::CONSTRAINT_VIOLATION,
            FailureKind::Aborted | FailureKind::Parameter | FailureKind::Statement => code::DATA_EXCEPTION,
            FailureKind::Interrupted => code::QUERY_CANCELED,
            FailureKind::Unavailable | FailureKind::NoSpace => code::INSUFFICIENT_RESOURCES,
            FailureKind::OutcomeUnknown => code::COMPLETION_UNKNOWN,
            FailureKind::Internal | FailureKind::KeyReused => code::INTERNAL,
        },
        Reason::Call(CallError::Refused(_)) | Reason::Slot(_) | Reason::Unavailable(_) => {
            code::INSUFFICIENT_RESOURCES
        }
    }
}
