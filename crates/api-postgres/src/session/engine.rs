//! Asks the SQL engine for a session, with PostgreSQL's conventions and its catalogue, and gives each refusal
//! its SQLSTATE. It never knows: a message.

use super::{PortalState, STOPPING, Session};
use crate::{
    catalog::{PgCatalog, Viewer},
    command::Sql,
    error::{Code, Error, Result, code},
};
use std::{pin::pin, sync::Arc};
use tollgate_engine::failure::FailureKind;
use tollgate_node::{
    calls::CallError,
    peers::cluster::{Cluster, Route},
};
use tollgate_schema::ddl::Position;
use tollgate_services::sql::{self, Description, Reason, Request, StatementError, StatementResult};
use tollgate_sql::{Constraint, Conventions, Datum, ErrorKind, SqlType};
use tollgate_sys::clock;

/// The values of a statement's parameters, and the types that the client takes them to have.
#[derive(Clone, Default)]
pub(super) struct Arguments {
    pub(super) values: Vec<Datum>,
    pub(super) types: Vec<SqlType>,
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
    pub(super) answers: Vec<StatementResult>,
}

impl Session {
    /// A session lasts as long as its user may come in.
    pub(super) fn check_caller(&mut self) -> Result<()> {
        if self.caller.is_revoked() {
            let open =
                self.portals.values_mut().filter(|portal| matches!(portal.state, PortalState::Open(_)));
            open.for_each(|portal| portal.state = PortalState::Revoked);
        }
        self.caller.refresh();
        self.link.caller = Some(self.caller.clone());
        if self.caller.is_admitted() {
            return Ok(());
        }
        Err(Error::fatal(code::INVALID_AUTHORIZATION, self.caller.deny("ask by SQL", "a login").to_string()))
    }

    /// Returns the cluster if statements have to be forwarded. Without a leader, the session ends.
    async fn route(&self) -> Result<Option<Arc<Cluster>>> {
        if self.context.router.is_stopping() {
            return Err(Error::fatal(code::SHUTDOWN, STOPPING));
        }
        let Some(cluster) = &self.context.cluster else { return Ok(None) };
        let message = match cluster.route().await {
            Ok(Route::Here(_)) => return Ok(None),
            Ok(Route::Leader(_)) if self.remote.is_some() || cluster.supports_channels() => {
                return Ok(Some(cluster.clone()));
            }
            Ok(Route::Leader(_)) => "another node leads now, and nothing was run: connect again".to_string(),
            Err(no_route) => no_route.to_string(),
        };
        Err(Error::fatal(code::SHUTDOWN, message))
    }

    pub(super) async fn describe_sql(&mut self, sql: &Sql, types: Vec<SqlType>) -> Result<Description> {
        Ok(self
            .run_on_leader(Mode::Describe, sql, Arguments { values: Vec::new(), types })
            .await?
            .description)
    }

    pub(super) async fn run_sql(&mut self, sql: &Sql, arguments: Arguments) -> Result<Vec<StatementResult>> {
        Ok(self.run_on_leader(Mode::Run, sql, arguments).await?.answers)
    }

    async fn run_on_leader(&mut self, mode: Mode, sql: &Sql, arguments: Arguments) -> Result<Output> {
        let cluster = match self.route().await? {
            Some(cluster) => cluster,
            None => {
                self.remote = None;
                match self.run_here(mode, sql, arguments.clone()).await {
                    // Nothing was written, because a text's writes come last. A handover may be the cause.
                    Err(error) if error.code == code::INSUFFICIENT_RESOURCES => {
                        self.route().await?.ok_or(error)?
                    }
                    outcome => return outcome,
                }
            }
        };
        self.forward(&cluster, mode, sql, &arguments).await
    }

    pub(super) async fn run_here(&mut self, mode: Mode, sql: &Sql, arguments: Arguments) -> Result<Output> {
        let mut output = Output::default();
        match mode {
            Mode::Describe => output.description = self.describe_here(sql, arguments.types).await?,
            Mode::Run => output.answers = self.execute_here(sql, arguments).await?,
        }
        Ok(output)
    }

    fn request(&self, sql: &Sql, Arguments { values, types }: Arguments) -> Request {
        let viewer = Viewer {
            caller: self.caller.clone(),
            database: self.database.clone(),
            settings: self.settings.clone(),
            process: self.registration.key.process,
        };
        let catalog = Arc::new(PgCatalog::new(self.context.clone(), self.sessions.clone(), viewer));
        let timeout = self.settings.time("statement_timeout");
        Request {
            values,
            types,
            conventions: Conventions::PostgreSql,
            extension: Some(catalog),
            timeout: Some(timeout).filter(|timeout| !timeout.is_zero()),
            may_be_stale: self.settings.get("tollgate.may_be_stale") == "on",
            // The memory of a query bounds them.
            rows_max: usize::MAX,
            ..Request::new(&sql.text)
        }
    }

    async fn describe_here(&mut self, sql: &Sql, types: Vec<SqlType>) -> Result<Description> {
        let request = self.request(sql, Arguments { values: Vec::new(), types });
        let described = sql::describe(&self.context.sql, &self.caller, request).await;
        described.map_err(|refusal| error_of(&refusal, sql))
    }

    async fn execute_here(&mut self, sql: &Sql, arguments: Arguments) -> Result<Vec<StatementResult>> {
        let request = self.request(sql, arguments);
        let (cancellation, cancel_request) =
            (request.cancellation.clone(), self.registration.cancellation.notified());
        self.registration
            .update(|activity| (activity.state, activity.statement_us) = ("active", Some(clock::wall_us())));
        let disconnect = self.link.disconnect();
        let cancel_request = async {
            tokio::select! {
                () = cancel_request => {}
                () = disconnect.wait() => {}
            }
        };
        let mut running = pin!(sql::run(&self.context.sql, &self.caller, request));
        // The engine says what became of it, for a write may be past the point where it can be ended.
        let outcome = tokio::select! {
            outcome = &mut running => outcome,
            () = cancel_request => {
                cancellation.cancel();
                running.await
            }
        };
        outcome.map_err(|refusal| error_of(&refusal, sql))
    }
}

fn error_of(refusal: &StatementError, sql: &Sql) -> Error {
    let Reason::Statement(error) = &refusal.reason else {
        return Error::new(code_of(&refusal.reason), refusal.to_string());
    };
    let position = error.position.map(|Position { line, column }| {
        let before = sql.text.split_inclusive('\n').take((line as usize).saturating_sub(1));
        sql.offset + before.map(|line| line.chars().count()).sum::<usize>() + column as usize
    });
    Error {
        position,
        ..Error::new(code_of(&refusal.reason), format!("{}{}", error.message, refusal.progress()))
    }
}

fn code_of(reason: &Reason) -> Code {
    match reason {
        Reason::Statement(error) => match error.kind {
            ErrorKind::Syntax => code::SYNTAX,
            ErrorKind::UnknownTable => code::UNKNOWN_TABLE,
            ErrorKind::UnknownColumn => code::UNKNOWN_COLUMN,
            ErrorKind::UnknownFunction => code::UNKNOWN_FUNCTION,
            ErrorKind::Type => code::TYPE_MISMATCH,
            ErrorKind::Unsupported => code::NOT_SUPPORTED,
            ErrorKind::Value => code::DATA_EXCEPTION,
            ErrorKind::DivisionByZero => code::DIVISION_BY_ZERO,
            ErrorKind::Constraint(Constraint::Unique) => code::UNIQUE_VIOLATION,
            ErrorKind::Constraint(Constraint::NotNull) => code::NOT_NULL_VIOLATION,
            ErrorKind::Constraint(Constraint::Other) => code::CONSTRAINT_VIOLATION,
            ErrorKind::Limit => code::LIMIT_EXCEEDED,
            ErrorKind::Busy => code::INSUFFICIENT_RESOURCES,
            ErrorKind::Cancellation => code::QUERY_CANCELLED,
            ErrorKind::Conflict => code::SERIALIZATION_FAILURE,
        },
        Reason::Denial(_) => code::INSUFFICIENT_PRIVILEGE,
        Reason::Schema(_) => code::INVALID_DEFINITION,
        Reason::Call(CallError::Failed(failure)) => match failure.kind {
            FailureKind::Constraint => code::CONSTRAINT_VIOLATION,
            FailureKind::Aborted | FailureKind::Parameter | FailureKind::Statement => code::DATA_EXCEPTION,
            FailureKind::Interrupted => code::QUERY_CANCELLED,
            FailureKind::Unavailable | FailureKind::NoSpace => code::INSUFFICIENT_RESOURCES,
            FailureKind::OutcomeUnknown => code::COMPLETION_UNKNOWN,
            FailureKind::Internal | FailureKind::KeyReused => code::INTERNAL,
        },
        Reason::Call(CallError::Refused(_)) | Reason::Slot(_) | Reason::Unavailable(_) => {
            code::INSUFFICIENT_RESOURCES
        }
    }
}
