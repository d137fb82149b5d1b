//! Runs a session's statements on the leader. The session stays on the node that the client connected to, so
//! its settings, prepared statements and cursors survive a failover. The leader keeps a stateless mirror of
//! the session to support cancel requests and `pg_stat_activity`.

use super::{
    Session, codec,
    engine::{Arguments, Mode, Output},
    entries,
};
use crate::{
    PostgresContext,
    command::Sql,
    error::{Error, Result, code},
    link::Link,
    message::{CancelKey, Startup},
    sessions::Sessions,
    settings::Settings,
};
use serde::{Deserialize, Serialize};
use std::{io, sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_engine::{
    failure::{Failure, FailureKind},
    forwarding::Channel,
};
use tollgate_node::{
    calls::forwarded,
    peers::{
        cluster::Cluster,
        forwarding::Upstream,
        relay::Service,
        ticket::{Ticket, response_lost},
    },
    ports::client::Client,
    security::Origin,
};
use tollgate_schema::codec::Cursor;
use tollgate_services::sql::{Batch, BatchMode, BatchStatement, Description, StatementResult, Trial};
use tollgate_sql::{Column, Datum, ResultSet, SqlType};
use tollgate_sys::{clock, memory_pool::Reservation};

/// The message type of a [`Statement`] or a [`Reply`].
const JSON: u8 = b'J';
/// The message type of a statement's parameters or of one result row.
const VALUES: u8 = b'V';
/// The message type of a chunk of a batch's entries.
const CHUNK: u8 = b'B';
/// The message type of a `NoticeResponse`, which precedes the [`Reply`] and is relayed to the client.
const NOTICE: u8 = b'N';

#[derive(Serialize, Deserialize)]
struct Statement {
    request: u64,
    mode: Mode,
    sql: Sql,
    /// The parameter types.
    types: Vec<SqlType>,
    key: CancelKey,
    database: String,
    settings: Vec<(String, String)>,
    is_in_transaction: bool,
    is_read_only: bool,
    described_columns: Option<Vec<Column>>,
    batch: Option<BatchHeader>,
}

/// A [`Batch`] without its chunks, which follow the parameters.
#[derive(Serialize, Deserialize)]
struct BatchHeader {
    mode: BatchMode,
    statements: Vec<BatchStatement>,
    chunks: usize,
    trial: Option<Trial>,
}

impl BatchHeader {
    fn new(batch: &Batch) -> BatchHeader {
        BatchHeader {
            mode: batch.mode,
            statements: batch.statements.clone(),
            chunks: batch.chunks.len(),
            trial: batch.trial,
        }
    }

    /// Reads the chunks to their end, even if they do not fit into this node's request memory.
    async fn receive(
        self,
        link: &mut Link,
        memory: &mut Reservation,
        buffer: &mut Reservation,
    ) -> io::Result<Result<Arc<Batch>>> {
        let mut chunks = Ok(Vec::new());
        for _ in 0..self.chunks {
            let chunk = receive(link, CHUNK, buffer).await?.into_boxed_slice();
            chunks = chunks.and_then(|mut chunks| {
                memory.try_grow(chunk.len())?;
                chunks.push(chunk.into());
                Ok(chunks)
            });
        }

        let BatchHeader { mode, statements, trial, .. } = self;
        Ok(chunks.map(|chunks| Arc::new(Batch { mode, statements, chunks, decode: entries::decode, trial })))
    }
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Description {
        parameters: Vec<SqlType>,
        columns: Option<Vec<Column>>,
    },
    /// The rows of all results follow.
    Answers(Vec<ResultHeader>),
    Error(Error),
    /// The forwarding channel closed before the statement returned a result. The follower uses the replicated
    /// log to determine whether the statement committed.
    ChannelClosed,
}

#[derive(Serialize, Deserialize)]
enum ResultHeader {
    Rows(Vec<Column>, usize),
    /// The rows of a transaction that has committed writes.
    Returned(Vec<Column>, usize),
    Change(u64),
    /// A schema change and its warnings.
    SchemaChange(Vec<String>),
}

/// A session's connection to its mirror.
pub(super) struct Remote(Link, Upstream);

impl Session {
    /// Runs a statement on the leader exactly once.
    pub(super) async fn forward(
        &mut self,
        cluster: &Cluster,
        mode: Mode,
        sql: &Sql,
        arguments: &Arguments,
    ) -> Result<Output> {
        let mut ticket = Ticket::new(cluster, false);
        let statement = Statement {
            request: ticket.request(),
            mode,
            sql: sql.clone(),
            types: arguments.types.clone(),
            key: self.registration.key,
            database: self.database.clone(),
            settings: self.settings.overrides(),
            is_in_transaction: self.transaction.is_open(),
            is_read_only: arguments.is_read_only,
            described_columns: arguments.described_columns.clone(),
            batch: arguments.batch.as_deref().map(BatchHeader::new),
        };

        loop {
            let Remote(mut link, upstream) = self.connect(cluster, &ticket).await?;
            ticket.running_since = Some(clock::now());
            let disconnect = self.link.disconnect();
            let reply = tokio::select! {
                reply = self.exchange(&mut link, &statement, arguments) => reply.ok(),
                () = cluster.wait_until_lost(upstream.leader) => None,
                // Dropping the link cancels the statement on the leader.
                () = disconnect.wait() => {
                    return Err(Error::fatal(code::COMPLETION_UNKNOWN, "the client has disconnected"));
                }
            };

            match reply {
                Some(Some(outcome)) => {
                    self.remote = Some(Remote(link, upstream));
                    return outcome.map_err(|error| {
                        if ticket.has_committed() { to_client_error(response_lost()) } else { error }
                    });
                }
                Some(None) => ticket.running_since = None,
                None => {}
            }

            drop(link);
            ticket.end_attempt(cluster.resolve(&upstream).await).map_err(to_client_error)?;
        }
    }

    async fn connect(&mut self, cluster: &Cluster, ticket: &Ticket) -> Result<Remote> {
        if let Some(remote) = self.remote.take().filter(|remote| !cluster.is_superseded(&remote.1)) {
            return Ok(remote);
        }

        let identity = self.caller.client_identity(self.slot.peer);
        let opened =
            cluster.open_upstream(Service::Postgres, Some(&identity), ticket.receipts(), clock::now());
        let (stream, upstream) =
            opened.await.map_err(|no_route| to_client_error(ticket.give_up(no_route)))?;
        Ok(Remote(Link::new(stream), upstream))
    }

    /// Sends a statement to the leader and reads the reply. Returns `None` for [`Reply::ChannelClosed`].
    async fn exchange(
        &mut self,
        link: &mut Link,
        statement: &Statement,
        arguments: &Arguments,
    ) -> io::Result<Option<Result<Output>>> {
        let mut buffer = self.context.memory_pool.reservation();
        write_json(link, statement)?;
        link.replies.message(VALUES, |out| codec::write_values(out, &arguments.values));
        for chunk in arguments.batch.iter().flat_map(|batch| &batch.chunks) {
            link.replies.message(CHUNK, |out| out.extend_from_slice(chunk));
            link.flush_if_full().await?;
        }

        link.flush().await?;
        let reply = loop {
            match link.receive(limits::PEER_FRAME_BYTES_MAX, &mut buffer).await? {
                Some((NOTICE, body)) => self.link.replies.message(NOTICE, |out| out.extend_from_slice(&body)),
                Some((JSON, body)) => break serde_json::from_slice(&body)?,
                _ => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        };

        Ok(Some(match reply {
            Reply::ChannelClosed => return Ok(None),
            Reply::Error(error) => Err(error),
            Reply::Description { parameters, columns } => Ok(Output {
                description: Description { parameters, columns, ..Description::default() },
                results: Vec::new(),
            }),
            Reply::Answers(headers) => {
                let is_trial = statement.batch.as_ref().is_some_and(|batch| batch.mode == BatchMode::Trial);
                let results = self.receive_results(link, headers, is_trial).await?;
                results.map(|results| Output { results, ..Output::default() })
            }
        }))
    }

    async fn receive_results(
        &self,
        link: &mut Link,
        headers: Vec<ResultHeader>,
        is_trial: bool,
    ) -> io::Result<Result<Vec<StatementResult>>> {
        let has_written = !is_trial && headers.iter().any(|header| !matches!(header, ResultHeader::Rows(..)));
        let mut results = Vec::new();
        for header in headers {
            results.push(match header {
                ResultHeader::Change(rows) => Ok(StatementResult::Change { rows }),
                ResultHeader::SchemaChange(warnings) => Ok(StatementResult::SchemaChange { warnings }),
                ResultHeader::Rows(columns, count) | ResultHeader::Returned(columns, count) => {
                    self.receive_rows(link, columns, count, has_written).await?
                }
            });
        }

        Ok(Result::from_iter(results).map_err(|error| {
            if has_written {
                Error::new(code::COMPLETION_UNKNOWN, format!("{error} (all statements are committed)"))
            } else {
                error
            }
        }))
    }

    /// Reads a result to its end, even if it does not fit into this node's request memory.
    async fn receive_rows(
        &self,
        link: &mut Link,
        columns: Vec<Column>,
        count: usize,
        is_write: bool,
    ) -> io::Result<Result<StatementResult>> {
        let mut result = Ok((Vec::new(), self.context.memory_pool.reservation()));
        let mut buffer = self.context.memory_pool.reservation();
        for _ in 0..count {
            let row = receive_values(link, &mut buffer).await?;
            result = result.and_then(|(mut rows, mut memory)| {
                let bytes = size_of_val(&row) + row.iter().map(Datum::bytes).sum::<usize>();
                rows.push(row);
                memory.try_resize(memory.bytes() + bytes).map(|()| (rows, memory))
            });
            tokio::task::consume_budget().await;
        }

        Ok(match result {
            Ok((rows, memory)) => Ok(StatementResult::Rows {
                rows: ResultSet { columns, rows },
                age: Duration::ZERO,
                is_write,
                memory,
            }),
            Err(error) => Err(Error::new(code::INSUFFICIENT_RESOURCES, error.to_string())),
        })
    }

    /// Serves the mirror of a follower's session until the follower disconnects.
    pub(crate) async fn mirror(
        context: Arc<PostgresContext>,
        sessions: Arc<Sessions>,
        client: Client,
        channel: Arc<Channel>,
    ) -> io::Result<()> {
        let cluster = context.cluster.clone().expect("only a cluster has channels");
        let Client { stream, slot, identity, .. } = client;
        let security = &context.security;
        let origin = Origin::new("postgres", identity.address.ip());

        let caller = identity
            .user
            .as_deref()
            .and_then(|name| security.log_in_trusted(name, identity.user_id, origin).ok());
        let caller = caller.unwrap_or_else(|| security.anonymous(origin));
        let startup = Startup { minor_version: 0, parameters: Vec::new() };

        slot.record_login();
        let mut session = Session::new(context, sessions, Link::new(stream), slot, caller, &startup);

        loop {
            let mut text_memory = session.context.memory_pool.reservation();
            let mut values_memory = session.context.memory_pool.reservation();
            let statement: Statement =
                serde_json::from_slice(&receive(&mut session.link, JSON, &mut text_memory).await?)?;
            let _in_flight = session.slot.begin_request();
            let Statement {
                request,
                mode,
                sql,
                types,
                key,
                database,
                settings,
                is_in_transaction,
                batch,
                is_read_only,
                described_columns,
            } = statement;

            let values = receive_values(&mut session.link, &mut values_memory).await?;
            let batch = match batch {
                Some(batch) => {
                    Some(batch.receive(&mut session.link, &mut text_memory, &mut values_memory).await?)
                }
                None => None,
            };

            session.database = database;
            let restored = Settings::with_overrides(settings).map(|settings| session.settings = settings);
            session.registration.adopt(key);
            session.publish_idle(is_in_transaction);

            let mut outcome = None;
            if cluster.is_open(&channel) {
                let work = async {
                    session.check_caller().and(restored)?;
                    let batch = batch.transpose()?;
                    let arguments = Arguments { values, types, batch, is_read_only, described_columns };
                    session.run_locally(mode, &sql, arguments).await
                };

                outcome = Some(
                    forwarded::scope(Some(forwarded::Request::new(&channel, request, None)), work).await,
                );
            }

            session.publish_idle(is_in_transaction);
            let outcome = outcome.filter(|result| result.is_ok() || cluster.is_open(&channel));
            send_reply(&mut session.link, mode, outcome).await?;
        }
    }
}

async fn send_reply(link: &mut Link, mode: Mode, outcome: Option<Result<Output>>) -> io::Result<()> {
    let header = |result: &StatementResult| match result {
        StatementResult::Rows { rows, is_write: true, .. } => {
            ResultHeader::Returned(rows.columns.clone(), rows.rows.len())
        }
        StatementResult::Rows { rows, .. } => ResultHeader::Rows(rows.columns.clone(), rows.rows.len()),
        StatementResult::Change { rows } => ResultHeader::Change(*rows),
        StatementResult::SchemaChange { warnings } => ResultHeader::SchemaChange(warnings.clone()),
    };

    match (outcome, mode) {
        (None, _) => write_json(link, &Reply::ChannelClosed)?,
        (Some(Err(error)), _) => write_json(link, &Reply::Error(error))?,
        (Some(Ok(Output { description, .. })), Mode::Describe) => {
            let Description { parameters, columns, .. } = description;
            write_json(link, &Reply::Description { parameters, columns })?;
        }
        (Some(Ok(Output { mut results, .. })), Mode::Run) => {
            write_json(link, &Reply::Answers(results.iter().map(header).collect()))?;
            for result in &mut results {
                let StatementResult::Rows { rows, .. } = result else { continue };
                for row in std::mem::take(&mut rows.rows) {
                    link.replies.message(VALUES, |out| codec::write_values(out, &row));
                    link.flush_if_full().await?;
                }
            }
        }
    }

    link.flush().await
}

fn write_json(link: &mut Link, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    link.replies.message(JSON, |out| out.extend(json));
    Ok(())
}

async fn receive(link: &mut Link, expected: u8, memory: &mut Reservation) -> io::Result<Vec<u8>> {
    match link.receive(limits::PEER_FRAME_BYTES_MAX, memory).await? {
        Some((kind, body)) if kind == expected => Ok(body),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

async fn receive_values(link: &mut Link, memory: &mut Reservation) -> io::Result<Vec<Datum>> {
    codec::read_values(&mut Cursor::new(&receive(link, VALUES, memory).await?)).map_err(io::Error::other)
}

fn to_client_error(failure: Failure) -> Error {
    match failure.kind {
        FailureKind::OutcomeUnknown => Error::new(code::COMPLETION_UNKNOWN, failure.text),
        _ => Error::new(code::INSUFFICIENT_RESOURCES, failure.text),
    }
}
