//! An authenticated session: the message loop, prepared statements and portals.
//!
//! `statement` executes commands, `engine` calls the SQL engine, `remote` forwards statements to the leader
//! and `rows` sends results. `batch` and `copy_in` collect the writes of a transaction, and `spark`
//! refuses an overwrite that cannot be atomic.

mod batch;
mod codec;
mod copy_in;
mod engine;
mod entries;
mod parameters;
mod remote;
mod rows;
mod spark;
mod statement;

use crate::{
    PostgresContext,
    command::{self, Command, Control},
    error::{Error, Result, code},
    link::Link,
    login,
    message::{Bind, Formats, Message, Startup, Target},
    plain_insert::PlainInsert,
    reply::Signal,
    sessions::{Activity, Registration, Sessions},
    settings::Settings,
    transaction::Transaction,
    types,
};
use engine::Arguments;
use rows::Cursor;
use rustc_hash::FxHashMap;
use std::{io, pin::pin, sync::Arc};
use tollgate_config::limits;
use tollgate_node::{ports::port::ConnectionSlot, security::Caller};
use tollgate_registry::privileges::Permission;
use tollgate_services::sql::{BatchMode, Description};
use tollgate_sql::{Column, Datum, SqlType, datum::bytes_of};
use tollgate_sys::{clock, memory_pool::Reservation, offload};

/// The user and database name used if the client does not specify one.
const DEFAULT_NAME: &str = "tollgate";

const STOPPING: &str = "the server is shutting down; reconnect and retry";

pub(crate) struct Session {
    context: Arc<PostgresContext>,
    sessions: Arc<Sessions>,
    registration: Registration,
    link: Link,
    remote: Option<remote::Remote>,
    slot: Arc<ConnectionSlot>,
    caller: Caller,
    /// The database name requested by the client. Any name refers to the single database.
    database: String,
    settings: Settings,
    /// Setting values last sent in `ParameterStatus` messages.
    reported: FxHashMap<&'static str, String>,
    transaction: Transaction,
    statements: FxHashMap<String, Arc<Statement>>,
    /// Portals by name, including cursors created with DECLARE.
    portals: FxHashMap<String, Portal>,
    /// Set after an error in the extended query protocol. Messages are then skipped until Sync.
    is_skipping: bool,
    batch: Option<Box<batch::PendingBatch>>,
    copy_in: Option<Box<copy_in::CopyIn>>,
    /// Whether the current implicit transaction has committed a write. PostgreSQL could still roll it back.
    has_committed: bool,
    /// The table whose existence the last prepared statement tested in the way that Spark does.
    probed_table: Option<String>,
    /// Memory reserved for the current message.
    message_memory: Reservation,
    /// Memory reserved for prepared statements and portal parameters.
    state_memory: Reservation,
}

/// A prepared statement.
struct Statement {
    command: Command,
    /// Character offset of the statement in the client's query string.
    offset: usize,
    bytes: usize,
    parameter_types: Vec<u32>,
    /// Engine types of the parameters that the statement references.
    sql_types: Vec<SqlType>,
    /// Result columns as described to the client, if the statement returns rows.
    columns: Option<Vec<Column>>,
    plain_insert: Option<PlainInsert>,
}

/// A statement with bound parameters or, once it has run, its unsent rows.
struct Portal {
    state: PortalState,
    formats: Formats,
    bytes: usize,
    /// Whether the portal outlives its transaction (WITH HOLD).
    is_held: bool,
}

enum PortalState {
    Ready {
        statement: Arc<Statement>,
        values: Vec<Datum>,
    },
    /// The statement is waiting at this position in the batch.
    Recorded(usize),
    Open(Cursor),
    /// The rows were discarded because the user lost permissions after the query ran.
    Revoked,
    Done,
}

/// An error that occurred while handling a message.
enum Failure {
    Statement(Error),
    Connection(io::Error),
}

type Outcome<T = ()> = std::result::Result<T, Failure>;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Statement(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Connection(error)
    }
}

fn unknown_portal(name: &str) -> Error {
    Error::new(code::UNKNOWN_CURSOR, format!("cursor or portal \"{name}\" does not exist"))
}

fn revoked_portal(name: &str) -> Error {
    let message = format!(
        "permissions were revoked after cursor \"{name}\" was opened: close it and run the query again"
    );
    Error::new(code::INSUFFICIENT_PRIVILEGE, message)
}

fn unknown_statement(name: &str) -> Error {
    Error::new(code::UNKNOWN_STATEMENT, format!("prepared statement \"{name}\" does not exist"))
}

impl Session {
    pub(crate) fn new(
        context: Arc<PostgresContext>,
        sessions: Arc<Sessions>,
        link: Link,
        slot: ConnectionSlot,
        caller: Caller,
        startup: &Startup,
    ) -> Session {
        let name = |key| {
            let name = startup.parameter(key).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_NAME);
            name[..name.floor_char_boundary(limits::ACCOUNT_NAME_BYTES_MAX)].to_string()
        };
        let user = caller.name().map_or_else(|| name("user"), str::to_string);
        let settings = Settings::new(&user, caller.privileges().has(Permission::Admin));
        let activity = Activity {
            user,
            application: String::new(),
            address: slot.peer,
            started_us: clock::wall_us(),
            statement_us: None,
            state: "idle",
        };

        Session {
            message_memory: context.memory_pool.reservation(),
            state_memory: context.memory_pool.reservation(),
            context,
            registration: sessions.register(activity),
            sessions,
            link,
            remote: None,
            slot: Arc::new(slot),
            caller,
            database: name("database"),
            settings,
            reported: FxHashMap::default(),
            transaction: Transaction::default(),
            statements: FxHashMap::default(),
            portals: FxHashMap::default(),
            is_skipping: false,
            batch: None,
            copy_in: None,
            has_committed: false,
            probed_table: None,
        }
    }

    /// Handles messages until the session ends. `stop` completes when this node shuts down.
    pub(crate) async fn run(mut self, startup: &Startup, stop: impl Future<Output = ()>) -> io::Result<()> {
        if let Err(error) = login::apply_startup_settings(startup, &mut self.settings) {
            self.link.close(error).await;
            return Ok(());
        }

        self.link.replies.cancel_key(self.registration.key);
        self.ready().await?;

        let mut stop = pin!(stop);
        while let Some((kind, body)) = self.next_message(&mut stop).await? {
            let _in_flight = self.slot.begin_request();
            let ends_request =
                self.copy_in.as_ref().map_or(matches!(kind, b'Q' | b'S'), |copy| copy.is_simple);
            let outcome = match Message::read(kind, &body) {
                Ok(Message::Terminate) => break,
                Err(error) if error.is_fatal => return Err(self.link.reject(error).await),
                _ if self.is_skipping && kind != b'S' => continue,
                Ok(message) => offload::if_large(body.len(), pin!(self.handle_message(message))).await,
                Err(error) => Err(error.into()),
            };

            match outcome {
                Ok(()) => {}
                Err(Failure::Connection(error)) => return Err(error),
                Err(Failure::Statement(error)) if error.is_fatal => {
                    let error = self.abort(error);
                    self.link.drain_and_close(error).await;
                    break;
                }
                Err(Failure::Statement(error)) => {
                    let error = self.abort(error);
                    self.link.replies.error(&error);
                    self.transaction.fail();
                    self.is_skipping = true;
                    self.link.flush().await?;
                }
            }

            if ends_request && self.copy_in.is_none() {
                self.ready().await?;
            }

            self.link.flush_if_full().await?;
        }

        Ok(())
    }

    /// Returns the next message, or `None` if the session has ended. If the server ends the session, it sends
    /// the reason to the client first.
    async fn next_message(&mut self, stop: impl Future<Output = ()>) -> io::Result<Option<(u8, Vec<u8>)>> {
        self.message_memory.force_resize(0);
        tokio::select! {
            biased;
            () = stop => {}
            received = self.link.receive(limits::POSTGRES_MESSAGE_BYTES_MAX, &mut self.message_memory) => {
                return received;
            }
        }

        let error = self.abort(Error::new(code::SHUTDOWN, STOPPING));
        self.link.drain_and_close(error).await;
        Ok(None)
    }

    /// Discards the pending batch or COPY, and states in `error` which writes remain.
    fn abort(&mut self, mut error: Error) -> Error {
        if let Some(copy) = self.copy_in.take() {
            return copy.explain(error);
        }
        if self.has_committed {
            error.message += "; NOT ROLLED BACK: the preceding writes were committed";
        }
        self.abort_batch(error)
    }

    async fn handle_message(&mut self, message: Message<'_>) -> Outcome {
        self.check_caller()?;
        if let Some(copy) = self.copy_in.take() {
            return Ok(self.continue_copy(copy, message).await?);
        }
        if matches!(message, Message::Parse { .. } | Message::Close(_)) {
            self.save_statements();
        }

        let start = self.link.replies.0.len();
        match message {
            Message::Query(text) => self.query(text).await?,
            Message::Parse { name, text, types } => self.parse(name, text, types).await?,
            Message::Bind(bind) => self.bind(bind).await?,
            Message::Describe(target) => self.describe(&target)?,
            Message::Execute { portal, rows_max } => self.execute(portal, rows_max).await?,
            Message::Close(target) => {
                match target {
                    Target::Statement(name) => {
                        self.statements.remove(name);
                    }
                    Target::Portal(name) => {
                        self.portals.remove(name);
                    }
                }
                self.link.replies.signal(Signal::CloseComplete);
            }
            Message::Flush => self.request_flush().await?,
            Message::Sync => self.answer_outside_block(BatchMode::Commit).await?,
            Message::Terminate | Message::CopyData(_) | Message::CopyDone | Message::CopyFail(_) => {}
        }

        self.hold_replies(start).await
    }

    /// Ends the implicit transaction, if any, and sends `ReadyForQuery`.
    async fn ready(&mut self) -> io::Result<()> {
        self.is_skipping = false;
        self.has_committed = false;
        if !self.transaction.is_open() {
            self.portals.retain(|_, portal| portal.is_held);
            self.settings.end_transaction();
        }

        self.state_memory.force_resize(self.state_bytes());
        for (name, value) in self.settings.reported() {
            if self.reported.get(name).is_none_or(|known| known != value) {
                self.reported.insert(name, value.to_string());
                self.link.replies.setting(name, value);
            }
        }

        self.publish_idle(self.transaction.is_open());
        self.link.replies.ready(self.transaction.status());
        self.link.flush().await
    }

    fn publish_idle(&self, is_in_transaction: bool) {
        self.registration.update(|activity| {
            self.settings.get("session_authorization").clone_into(&mut activity.user);
            self.settings.get("application_name").clone_into(&mut activity.application);
            activity.state = if is_in_transaction { "idle in transaction" } else { "idle" };
        });
    }

    fn state_bytes(&self) -> usize {
        let statements = self.statements.values().map(|statement| statement.bytes);
        statements.chain(self.portals.values().map(|portal| portal.bytes)).sum()
    }

    /// Reserves memory for another statement or portal, subject to the per-session limits.
    fn reserve_state(&mut self, noun: &str, count: usize, count_max: usize, bytes: usize) -> Result<()> {
        let held = self.state_bytes();
        let bytes_max = limits::POSTGRES_SESSION_BYTES_MAX;
        if count < count_max && held + bytes <= bytes_max {
            return Ok(self.state_memory.try_resize(held + bytes)?);
        }

        let message = format!(
            "limit of {count_max} {noun} or {bytes_max} bytes per connection exceeded; close unused \
                 ones"
        );
        Err(Error::new(code::LIMIT_EXCEEDED, message))
    }

    /// Checks that `name` is available and reserves memory for a new portal. The unnamed portal is replaced.
    fn reserve_portal(&mut self, name: &str, bytes: usize) -> Result<()> {
        if name.is_empty() {
            self.portals.remove(name);
        } else if self.portals.contains_key(name) {
            return Err(Error::new(code::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        self.reserve_state("cursors", self.portals.len(), limits::POSTGRES_PORTALS_MAX, bytes)
    }

    async fn parse(&mut self, name: &str, text: &str, parameter_types: Vec<u32>) -> Result<()> {
        if name.is_empty() {
            self.statements.remove(name);
        } else if self.statements.contains_key(name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(code::DUPLICATE_STATEMENT, message));
        }

        let statement = self.prepare(text, parameter_types).await?;
        self.reserve_state(
            "prepared statements",
            self.statements.len(),
            limits::POSTGRES_PREPARED_MAX,
            statement.bytes,
        )?;

        self.statements.insert(name.to_string(), Arc::new(statement));
        self.link.replies.signal(Signal::ParseComplete);
        Ok(())
    }

    async fn prepare(&mut self, text: &str, mut parameter_types: Vec<u32>) -> Result<Statement> {
        self.check_overwrite(text)?;

        let mut commands = command::read_all(text)?;
        let (range, command) = commands.pop().unwrap_or((0..0, Command::Empty));
        if !commands.is_empty() {
            return Err(Error::new(
                code::SYNTAX,
                "cannot insert multiple commands into a prepared statement",
            ));
        }

        let offset = text[..range.start].chars().count();
        let mut description = Description::default();
        if let Command::Query(sql)
        | Command::Change { sql, .. }
        | Command::Copy { query: sql, .. }
        | Command::Declare { query: sql, .. } = &command
        {
            self.transaction.check_usable()?;
            // Pending DDL has not run, so the statement could be described wrongly.
            self.is_batched(&command)?;
            let declared = parameter_types.iter().map(|oid| types::sql_type_of(*oid)).collect();
            description = self.describe_sql(sql, declared).await.map_err(|error| error.offset_by(offset))?;
        }

        let Description { parameters: sql_types, columns, .. } = description;
        parameter_types.resize(parameter_types.len().max(sql_types.len()), 0);
        for (oid, found) in parameter_types.iter_mut().zip(&sql_types) {
            if matches!(*oid, 0 | types::UNKNOWN) {
                *oid = types::oid_of(*found);
            }
        }

        let columns =
            if matches!(command, Command::Query(_) | Command::Change { .. }) { columns } else { None };
        let column_bytes: usize =
            columns.iter().flatten().map(|column| size_of::<Column>() + column.name.len()).sum();
        let bytes =
            text.len() + size_of_val(&parameter_types[..]) + size_of_val(&sql_types[..]) + column_bytes;

        let plain_insert = batch::as_plain_insert(&command);
        Ok(Statement { command, offset, bytes, parameter_types, sql_types, columns, plain_insert })
    }

    async fn bind(&mut self, bind: Bind<'_>) -> Result<()> {
        let statement =
            self.statements.get(bind.statement).ok_or_else(|| unknown_statement(bind.statement))?.clone();
        let supplied = bind.values.len();
        let needed = statement.parameter_types.len();
        if supplied != needed {
            let message = format!(
                "Bind message supplies {supplied} parameters, but the prepared statement requires {needed}"
            );
            return Err(Error::new(code::PROTOCOL_VIOLATION, message));
        }

        bind.formats.check(supplied, "values")?;
        if let Some(columns) = &statement.columns {
            bind.result_formats.check(columns.len(), "columns")?;
        }

        let values = self.decode_parameters(&statement, &bind).await?;
        let bytes = statement.bytes + bind.result_formats.0.len() + bytes_of(&values);
        self.reserve_portal(bind.portal, bytes)?;

        let state = PortalState::Ready { statement, values };
        let portal = Portal { state, formats: bind.result_formats, bytes, is_held: false };
        self.portals.insert(bind.portal.to_string(), portal);
        self.link.replies.signal(Signal::BindComplete);
        Ok(())
    }

    fn describe(&mut self, target: &Target<'_>) -> Result<()> {
        let statement_columns = |statement: &Statement| {
            statement.columns.clone().or_else(|| self.session_command_columns(&statement.command))
        };
        let (columns, formats) = match *target {
            Target::Statement(name) => {
                let statement = self.statements.get(name).ok_or_else(|| unknown_statement(name))?;
                let columns = statement_columns(statement);
                self.link.replies.parameter_types(&statement.parameter_types);
                (columns, &Formats::default())
            }
            Target::Portal(name) => {
                let portal = self.portals.get(name).ok_or_else(|| unknown_portal(name))?;
                let columns = match &portal.state {
                    PortalState::Ready { statement, .. } => statement_columns(statement),
                    PortalState::Open(cursor) => Some(cursor.columns.clone()),
                    PortalState::Done | PortalState::Revoked | PortalState::Recorded(_) => None,
                };
                (columns, &portal.formats)
            }
        };

        match columns {
            Some(columns) => rows::write_columns(&mut self.link.replies, &columns, formats),
            None => self.link.replies.signal(Signal::NoData),
        }

        Ok(())
    }

    async fn execute(&mut self, name: &str, rows_max: Option<usize>) -> Outcome {
        let portal = self.portals.get_mut(name).ok_or_else(|| unknown_portal(name))?;
        let formats = portal.formats.clone();
        let mut cursor = match std::mem::replace(&mut portal.state, PortalState::Done) {
            PortalState::Ready { statement, mut values } => {
                // A client may declare more parameters than the statement uses.
                values.truncate(statement.sql_types.len());
                let called = self.call_unbatched(&statement, &values).await?;
                if called.is_none() && self.is_batched(&statement.command)? {
                    let execution = batch::Execution {
                        statement,
                        portal: name.to_string(),
                        formats,
                        rows_max,
                        held_replies: Vec::new(),
                    };
                    let state = self.record(execution, &values)?;
                    if let Some(portal) = self.portals.get_mut(name) {
                        portal.state = state;
                    }
                    return Ok(());
                }

                if let Command::Transaction(control @ (Control::Commit | Control::Rollback)) =
                    &statement.command
                {
                    self.end_batch(control).await?;
                }

                self.save_statements();
                let arguments =
                    Arguments { values, types: statement.sql_types.clone(), ..Arguments::default() };
                let result = match called {
                    Some(mut results) => Ok(self.handle_result(&statement.command, results.pop())),
                    None => self.run_command(&statement.command, arguments).await,
                };
                let Some(cursor) = result.map_err(|failure| failure.offset_by(statement.offset))? else {
                    return Ok(());
                };

                if let Some(described) = &statement.columns {
                    cursor.check_columns(described)?;
                }
                cursor
            }
            PortalState::Open(_) | PortalState::Recorded(_) if self.is_holding_replies() => {
                let message =
                    format!("cannot resume portal \"{name}\" behind a pending write; read its results first");
                return Err(Error::new(code::NOT_SUPPORTED, message).into());
            }
            PortalState::Open(cursor) => {
                self.transaction.check_usable()?;
                cursor
            }
            PortalState::Revoked => return Err(revoked_portal(name).into()),
            PortalState::Done | PortalState::Recorded(_) => {
                return Err(Error::new(
                    code::UNKNOWN_CURSOR,
                    format!("portal \"{name}\" has already been run"),
                )
                .into());
            }
        };

        let zone = self.settings.time_zone();
        cursor.send(&mut self.link, &mut self.message_memory, &formats, rows_max, &zone).await?;
        if let Some(portal) = self.portals.get_mut(name) {
            portal.state = PortalState::Open(cursor);
        }

        Ok(())
    }
}

impl Failure {
    fn offset_by(self, characters: usize) -> Failure {
        match self {
            Failure::Statement(error) => error.offset_by(characters).into(),
            other => other,
        }
    }
}
