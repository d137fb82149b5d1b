//! A client that has logged in: its messages one after the other, its prepared statements and portals.
//! `statement` carries statements out, `engine` asks the SQL engine, `rows` sends answers. It never knows:
//! how the client has logged in, or at which node.

mod codec;
mod engine;
mod remote;
mod rows;
mod statement;

use crate::{
    PostgresContext,
    command::{self, Command},
    error::{Error, Result, code},
    link::Link,
    login,
    message::{Bind, Formats, Message, Startup, Target},
    reply::Signal,
    sessions::{Activity, Registration, Sessions},
    settings::Settings,
    transaction::Transaction,
    types, value,
};
use engine::Arguments;
use rows::Cursor;
use rustc_hash::FxHashMap;
use std::{io, pin::pin, sync::Arc};
use tollgate_config::limits;
use tollgate_node::{ports::port::ConnectionSlot, security::Caller};
use tollgate_registry::privileges::Permission;
use tollgate_services::sql::Description;
use tollgate_sql::{Column, Datum, SqlType};
use tollgate_sys::{clock, memory_pool::Reservation, offload};

/// What the user and the database are called where the client names none.
const DEFAULT_NAME: &str = "tollgate";

const STOPPING: &str = "the server is stopping: connect again";
const RELAY_ENDED: &str = "this node is stopping, or another one leads now: connect again";

pub(crate) struct Session {
    context: Arc<PostgresContext>,
    sessions: Arc<Sessions>,
    registration: Registration,
    link: Link,
    remote: Option<remote::Remote>,
    place: Arc<ConnectionSlot>,
    caller: Caller,
    /// There is one database, which answers to any name.
    database: String,
    settings: Settings,
    /// The values of the reported settings that the client was told last.
    reported: FxHashMap<&'static str, String>,
    transaction: Transaction,
    statements: FxHashMap<String, Arc<Statement>>,
    /// Cursors are portals, too.
    portals: FxHashMap<String, Portal>,
    /// After an error in the extended protocol, messages are passed over until Sync.
    is_skipping: bool,
    /// Writes since the last Sync, which PostgreSQL would take back at an error.
    batch_writes: usize,
    /// The memory of the current message.
    message_memory: Reservation,
    /// The memory of the prepared statements and of the portals' parameters.
    state_memory: Reservation,
}

/// What Parse has made.
struct Statement {
    command: Command,
    /// Characters of the client's text before the statement.
    offset: usize,
    bytes: usize,
    parameter_types: Vec<u32>,
    /// The same for the engine, of those that the text has.
    sql_types: Vec<SqlType>,
    /// Those of a query, as the client is told them.
    columns: Option<Vec<Column>>,
}

/// A statement with its values, and its answer as far as that is not sent yet.
struct Portal {
    state: PortalState,
    formats: Formats,
    bytes: usize,
    /// It outlives its transaction.
    is_held: bool,
}

enum PortalState {
    Ready {
        statement: Arc<Statement>,
        values: Vec<Datum>,
    },
    Open(Cursor),
    /// The rows were discarded because the user lost permissions after the query ran.
    Revoked,
    Done,
}

/// Why a message was not carried out.
enum Failure {
    Refusal(Error),
    Connection(io::Error),
}

type Outcome<T = ()> = std::result::Result<T, Failure>;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Refusal(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Connection(error)
    }
}

fn unknown_portal(name: &str) -> Error {
    Error::new(code::UNKNOWN_CURSOR, format!("there is no cursor or portal \"{name}\""))
}

fn revoked_portal(name: &str) -> Error {
    let message = format!(
        "permissions were revoked after cursor \"{name}\" was opened: close it and run the query again"
    );
    Error::new(code::INSUFFICIENT_PRIVILEGE, message)
}

fn unknown_statement(name: &str) -> Error {
    Error::new(code::UNKNOWN_STATEMENT, format!("there is no prepared statement \"{name}\""))
}

impl Session {
    pub(crate) fn new(
        context: Arc<PostgresContext>,
        sessions: Arc<Sessions>,
        link: Link,
        place: ConnectionSlot,
        caller: Caller,
        startup: &Startup,
    ) -> Session {
        let name = |key| {
            let name = startup.parameter(key).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_NAME);
            name[..name.floor_char_boundary(limits::ACCOUNT_NAME_BYTES_MAX)].to_string()
        };
        let user = caller.name().map_or_else(|| name("user"), str::to_string);
        let settings = Settings::new(&user, caller.rights().has(Permission::Admin));
        let (address, started_us) = (place.peer, clock::wall_us());
        let activity = Activity {
            user,
            application: String::new(),
            address,
            started_us,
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
            place: Arc::new(place),
            caller,
            database: name("database"),
            settings,
            reported: FxHashMap::default(),
            transaction: Transaction::default(),
            statements: FxHashMap::default(),
            portals: FxHashMap::default(),
            is_skipping: false,
            batch_writes: 0,
        }
    }

    /// `is_relayed`: another node passes the client on. `stop` ends when this one stops.
    pub(crate) async fn run(
        mut self,
        startup: &Startup,
        is_relayed: bool,
        stop: impl Future<Output = ()>,
    ) -> io::Result<()> {
        if let Err(error) = login::take_settings(startup, &mut self.settings) {
            self.link.close(error).await;
            return Ok(());
        }
        self.link.replies.cancel_key(self.registration.key);
        self.ready().await?;
        let mut stop = pin!(stop);
        while let Some((kind, body)) = self.next_message(is_relayed, &mut stop).await? {
            let _under_way = self.place.under_way();
            let outcome = match Message::read(kind, &body) {
                Ok(Message::Terminate) => break,
                Err(error) if error.is_fatal => return Err(self.link.refuse(error).await),
                _ if self.is_skipping && kind != b'S' => continue,
                Ok(message) => offload::if_large(body.len(), pin!(self.take(message))).await,
                Err(error) => Err(error.into()),
            };
            match outcome {
                Ok(()) => {}
                Err(Failure::Connection(error)) => return Err(error),
                Err(Failure::Refusal(error)) if error.is_fatal => {
                    let error = self.with_batch(error);
                    self.link.end(error).await;
                    break;
                }
                Err(Failure::Refusal(error)) => {
                    self.link.replies.error(&self.with_batch(error));
                    self.transaction.fail();
                    self.is_skipping = true;
                    self.link.flush().await?;
                }
            }
            if matches!(kind, b'Q' | b'S') {
                self.ready().await?;
            }
            self.link.flush_if_full().await?;
        }
        Ok(())
    }

    /// `None`: the session is over, and a client that has not ended it knows why.
    async fn next_message(
        &mut self,
        is_relayed: bool,
        stop: impl Future<Output = ()>,
    ) -> io::Result<Option<(u8, Vec<u8>)>> {
        self.message_memory.force_resize(0);
        let why = tokio::select! {
            biased;
            () = stop => STOPPING,
            received = self.link.receive(limits::POSTGRES_MESSAGE_BYTES_MAX, &mut self.message_memory) => match received {
                // That node sends no more, and still passes answers on.
                Ok(None) if is_relayed => RELAY_ENDED,
                Err(error) if is_relayed && error.kind() == io::ErrorKind::UnexpectedEof => RELAY_ENDED,
                received => return received,
            },
        };
        let error = self.with_batch(Error::new(code::SHUTDOWN, why));
        self.link.end(error).await;
        Ok(None)
    }

    /// A client takes its batch for one transaction, so it has to hear that a part of it stays.
    fn with_batch(&self, mut error: Error) -> Error {
        if self.batch_writes > 0 {
            let count = self.batch_writes;
            error.message +=
                &format!("; NOT ROLLED BACK: {count} earlier write(s) of this batch are committed");
        }
        error
    }

    async fn take(&mut self, message: Message<'_>) -> Outcome {
        self.check_caller()?;
        match message {
            Message::Query(text) => self.query(text).await?,
            Message::Parse { name, text, types } => self.parse(name, text, types).await?,
            Message::Bind(bind) => self.bind(bind)?,
            Message::Describe(target) => self.describe(&target)?,
            Message::Execute { portal, rows_max } => self.execute(portal, rows_max).await?,
            Message::Close(target) => {
                match target {
                    Target::Statement(name) => drop(self.statements.remove(name)),
                    Target::Portal(name) => drop(self.portals.remove(name)),
                }
                self.link.replies.signal(Signal::CloseComplete);
            }
            Message::Flush => self.link.flush().await?,
            Message::Sync | Message::Terminate | Message::CopyData => {}
        }
        Ok(())
    }

    /// Ends a round of messages, and with it a transaction that no BEGIN has opened.
    async fn ready(&mut self) -> io::Result<()> {
        (self.is_skipping, self.batch_writes) = (false, 0);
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

    /// Reserves memory for another statement or portal, unless the session keeps too much.
    fn check_room(&mut self, what: &str, count: usize, count_max: usize, bytes: usize) -> Result<()> {
        let held = self.state_bytes();
        let bytes_max = limits::POSTGRES_SESSION_BYTES_MAX;
        if count < count_max && held + bytes <= bytes_max {
            return Ok(self.state_memory.try_resize(held + bytes)?);
        }
        let message =
            format!("a connection keeps at most {count_max} {what} and {bytes_max} bytes: close some");
        Err(Error::new(code::LIMIT_EXCEEDED, message))
    }

    /// Makes way for a portal of that name. The one without a name is replaced.
    fn check_portal(&mut self, name: &str, bytes: usize) -> Result<()> {
        if name.is_empty() {
            self.portals.remove(name);
        } else if self.portals.contains_key(name) {
            return Err(Error::new(code::DUPLICATE_CURSOR, format!("there is a cursor \"{name}\" already")));
        }
        self.check_room("cursors", self.portals.len(), limits::POSTGRES_PORTALS_MAX, bytes)
    }

    async fn parse(&mut self, name: &str, text: &str, mut parameter_types: Vec<u32>) -> Result<()> {
        if name.is_empty() {
            self.statements.remove(name);
        } else if self.statements.contains_key(name) {
            let message = format!("there is a prepared statement \"{name}\" already");
            return Err(Error::new(code::DUPLICATE_STATEMENT, message));
        }
        let mut commands = command::read_all(text)?;
        let (at, command) = commands.pop().unwrap_or((0..0, Command::Empty));
        if !commands.is_empty() {
            return Err(Error::new(code::SYNTAX, "a prepared statement is one statement"));
        }
        let (offset, mut description) = (text[..at.start].chars().count(), Description::default());
        if let Command::Query(sql)
        | Command::Change { sql, .. }
        | Command::Copy { query: sql, .. }
        | Command::Declare { query: sql, .. } = &command
        {
            self.transaction.check_usable()?;
            let given = parameter_types.iter().map(|oid| types::sql_type_of(*oid)).collect();
            description = self.describe_sql(sql, given).await.map_err(|error| error.behind(offset))?;
        }
        let Description { parameters: sql_types, columns, .. } = description;
        parameter_types.resize(parameter_types.len().max(sql_types.len()), 0);
        for (oid, found) in parameter_types.iter_mut().zip(&sql_types) {
            if matches!(*oid, 0 | types::UNKNOWN) {
                *oid = types::oid_of(*found);
            }
        }
        let columns = columns.filter(|_| matches!(command, Command::Query(_)));
        let column_bytes: usize =
            columns.iter().flatten().map(|column| size_of::<Column>() + column.name.len()).sum();
        let bytes =
            text.len() + size_of_val(&parameter_types[..]) + size_of_val(&sql_types[..]) + column_bytes;
        self.check_room("prepared statements", self.statements.len(), limits::POSTGRES_PREPARED_MAX, bytes)?;
        let statement = Statement { command, offset, bytes, parameter_types, sql_types, columns };
        self.statements.insert(name.to_string(), Arc::new(statement));
        self.link.replies.signal(Signal::ParseComplete);
        Ok(())
    }

    fn bind(&mut self, bind: Bind<'_>) -> Result<()> {
        let statement =
            self.statements.get(bind.statement).ok_or_else(|| unknown_statement(bind.statement))?.clone();
        let (given, needed) = (bind.values.len(), statement.parameter_types.len());
        if given != needed {
            let message = format!("Bind has {given} values, and its statement takes {needed}");
            return Err(Error::new(code::PROTOCOL_VIOLATION, message));
        }
        bind.formats.check(given, "values")?;
        if let Some(columns) = &statement.columns {
            bind.result_formats.check(columns.len(), "columns")?;
        }
        let mut values = Vec::new();
        for (position, (bytes, oid)) in bind.values.iter().zip(&statement.parameter_types).enumerate() {
            if types::sql_type_of(*oid).element().is_some() {
                // An array element takes at least two bytes, and the decoded array grows by doubling.
                self.message_memory.try_grow(bytes.map_or(0, <[u8]>::len) * size_of::<Datum>())?;
            }
            let datum =
                bytes.map_or(Ok(Datum::Null), |bytes| value::read(bytes, *oid, bind.formats.of(position)));
            let named = |error: Error| Error { message: format!("${}: {error}", position + 1), ..error };
            values.push(datum.map_err(named)?);
        }
        let bytes =
            statement.bytes + bind.result_formats.0.len() + values.iter().map(Datum::bytes).sum::<usize>();
        self.check_portal(bind.portal, bytes)?;
        let state = PortalState::Ready { statement, values };
        let portal = Portal { state, formats: bind.result_formats, bytes, is_held: false };
        self.portals.insert(bind.portal.to_string(), portal);
        self.link.replies.signal(Signal::BindComplete);
        Ok(())
    }

    fn describe(&mut self, target: &Target<'_>) -> Result<()> {
        let of_statement = |statement: &Statement| {
            statement.columns.clone().or_else(|| self.own_columns(&statement.command))
        };
        let (columns, formats) = match *target {
            Target::Statement(name) => {
                let statement = self.statements.get(name).ok_or_else(|| unknown_statement(name))?;
                let columns = of_statement(statement);
                self.link.replies.parameter_types(&statement.parameter_types);
                (columns, &Formats::default())
            }
            Target::Portal(name) => {
                let portal = self.portals.get(name).ok_or_else(|| unknown_portal(name))?;
                let columns = match &portal.state {
                    PortalState::Ready { statement, .. } => of_statement(statement),
                    PortalState::Open(cursor) => Some(cursor.columns.clone()),
                    PortalState::Done | PortalState::Revoked => None,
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
                // A client may have declared more parameters than the text has.
                values.truncate(statement.sql_types.len());
                let arguments = Arguments { values, types: statement.sql_types.clone() };
                let answer = self.carry_out(&statement.command, arguments).await;
                let Some(cursor) = answer.map_err(|failure| failure.behind(statement.offset))? else {
                    return Ok(());
                };
                statement.columns.as_ref().map_or(Ok(()), |promised| cursor.check_columns(promised))?;
                cursor
            }
            PortalState::Open(cursor) => self.transaction.check_usable().map(|()| cursor)?,
            PortalState::Revoked => return Err(revoked_portal(name).into()),
            PortalState::Done => {
                return Err(
                    Error::new(code::UNKNOWN_CURSOR, format!("portal \"{name}\" has run already")).into()
                );
            }
        };
        cursor.send(&mut self.link, &mut self.message_memory, &formats, rows_max).await?;
        if let Some(portal) = self.portals.get_mut(name) {
            portal.state = PortalState::Open(cursor);
        }
        Ok(())
    }
}

impl Failure {
    fn behind(self, characters: usize) -> Failure {
        match self {
            Failure::Refusal(error) => error.behind(characters).into(),
            other => other,
        }
    }
}
