//! Atomic batches in the extended query protocol.
//!
//! From the first write on, Execute messages are only recorded, and all replies are held back. Sync or COMMIT
//! runs the recorded statements as one transaction. If it fails, the first unanswered statement receives the
//! error, so to the client all later messages were skipped.
//!
//! A client that sends Flush and waits gets the results of a trial run. See [`Trial`].
//!
//! In a transaction block, plain inserts are acknowledged without running, and stay buffered until COMMIT,
//! which reports their errors. Nothing that could observe them is allowed in the meantime.

use super::{
    Failure, Outcome, PortalState, Session, Statement, engine::Arguments, entries::Entries,
    statement::change_tag,
};
use crate::{
    command::{Command, Control, Sql},
    error::{Error, Result, code},
    message::Formats,
    plain_insert::PlainInsert,
    transaction::interactive_write,
};
use rustc_hash::FxHashMap;
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_services::sql::{BatchMode, BatchStatement, StatementResult, Trial};
use tollgate_sql::{Datum, ResultSet, SqlType};
use tollgate_sys::offload;

/// The number of buffered rows from which a transaction is stored like a COPY, which locks all partitions.
const BULK_ROWS_MIN: usize = 1_000;

/// The recorded statements of a transaction that has not ended yet.
pub(super) struct PendingBatch {
    kind: Kind,
    statements: Vec<Arc<Statement>>,
    /// The indexes in `statements`, by the address of the statement.
    indexes: FxHashMap<usize, usize>,
    entries: Entries,
    /// Whether the batch is in a transaction block and consists of plain inserts.
    is_buffered: bool,
    /// For each parameter of the first buffered statement, the type of its values that were not NULL.
    value_types: Vec<Option<SqlType>>,
    /// The memory that is reserved for `unanswered`.
    unanswered_bytes: usize,
    /// The last entries, whose results have not been sent.
    unanswered: Vec<Execution>,
    /// The prepared statements as the client knows them, if a held reply reports a change to them.
    acknowledged_statements: Option<FxHashMap<String, Arc<Statement>>>,
    is_flush_requested: bool,
    trial: Option<Trial>,
    /// The total number of statements in all trial runs.
    tried: usize,
}

/// A recorded Execute message.
pub(super) struct Execution {
    pub(super) statement: Arc<Statement>,
    pub(super) portal: String,
    pub(super) formats: Formats,
    pub(super) rows_max: Option<usize>,
    /// The replies to the messages between this Execute and the next recorded one.
    pub(super) held_replies: Vec<u8>,
}

/// The kinds of statements that cannot share a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Data,
    Schema,
    Call,
}

fn kind_of(command: &Command) -> Option<(Kind, &Sql)> {
    Some(match command {
        Command::Query(sql) => (Kind::Data, sql),
        Command::Change { sql, tag } => match tag.as_str() {
            "INSERT" | "UPSERT" | "UPDATE" | "DELETE" | "TRUNCATE" => (Kind::Data, sql),
            "CALL" => (Kind::Call, sql),
            _ => (Kind::Schema, sql),
        },
        _ => return None,
    })
}

/// Returns the statement if it is a CALL.
pub(super) fn as_call(command: &Command) -> Option<&Sql> {
    kind_of(command).filter(|(kind, _)| *kind == Kind::Call).map(|(_, sql)| sql)
}

pub(super) fn as_plain_insert(command: &Command) -> Option<PlainInsert> {
    match command {
        Command::Change { sql, .. } => PlainInsert::read(&sql.text),
        _ => None,
    }
}

pub(super) fn not_atomic() -> Error {
    let message = "this batch cannot be atomic: INSERT, UPDATE and DELETE can be followed only by each other \
                   and by queries, DDL only by DDL, and CALL or COPY by nothing; send them separately";
    Error::new(code::NOT_SUPPORTED, message)
}

impl PendingBatch {
    fn text_of(statement: &Statement) -> &str {
        kind_of(&statement.command).map_or("", |(_, sql)| &sql.text)
    }

    /// Returns whether the entries are many rows for the same INSERT, to which the limits of COPY apply.
    fn is_bulk_load(&self) -> bool {
        self.is_buffered
            && self.entries.count >= BULK_ROWS_MIN
            && matches!(&self.statements[..], [only] if only.plain_insert == Some(PlainInsert { rows: 1 }))
    }

    /// Returns whether the first statement can run in place of `statement`, and if so, records the types of
    /// `values`. Drivers prepare an INSERT again whenever a type changes, and give NULL a type of its own.
    fn repeats_first(&mut self, statement: &Statement, values: &[Datum]) -> bool {
        let types = || {
            let pairs = values.iter().zip(&statement.sql_types);
            pairs.map(|(value, sql_type)| (!value.is_null()).then_some(*sql_type))
        };
        let Some(first) = self.statements.first() else {
            self.value_types = types().collect();
            return true;
        };

        let is_compatible = |(new, known): (Option<SqlType>, &Option<SqlType>)| {
            new.zip(*known).is_none_or(|(new, known)| new == known)
        };
        if first.command != statement.command || !types().zip(&self.value_types).all(is_compatible) {
            return false;
        }

        for (new, known) in types().zip(&mut self.value_types) {
            *known = known.or(new);
        }
        true
    }

    /// Reserves memory until the last entry has been answered.
    fn reserve_for_reply(&mut self, bytes: usize) -> Result<()> {
        self.reserve(bytes)?;
        self.unanswered_bytes += bytes;
        Ok(())
    }

    fn reserve(&mut self, bytes: usize) -> Result<()> {
        let count_max = limits::POSTGRES_BATCH_STATEMENTS_MAX;
        let bytes_max = limits::POSTGRES_BATCH_BYTES_MAX;
        let has_too_many = self.entries.count > count_max && !self.is_bulk_load();
        if has_too_many || self.entries.memory.bytes() + bytes > bytes_max {
            let message = format!(
                "a batch cannot exceed {count_max} statements or {} MiB; split it (in pandas, set chunksize) \
                 or use COPY",
                bytes_max >> 20
            );
            return Err(Error::new(code::LIMIT_EXCEEDED, message));
        }

        Ok(self.entries.memory.try_grow(bytes)?)
    }
}

impl Session {
    /// Returns whether `command` must be recorded instead of run. Fails if it cannot be part of the batch.
    pub(super) fn is_batched(&self, command: &Command) -> Result<bool> {
        let Some(batch) = &self.batch else { return Ok(matches!(command, Command::Change { .. })) };
        match (command, kind_of(command)) {
            (_, Some((kind, _))) if kind == batch.kind && kind != Kind::Call => Ok(true),
            (Command::Empty | Command::Deallocate(_) | Command::Transaction(Control::Commit), _) => Ok(false),
            (Command::Transaction(Control::Rollback), _) if batch.kind == Kind::Data => Ok(false),
            _ if self.transaction.is_open() => Err(interactive_write()),
            _ => Err(not_atomic()),
        }
    }

    /// Runs a read-only CALL immediately if a write would be rejected or would have to wait for COMMIT.
    /// Returns `None` in all other cases.
    pub(super) async fn call_unbatched(
        &mut self,
        statement: &Statement,
        values: &[Datum],
    ) -> Result<Option<Vec<StatementResult>>> {
        let Some(call) = as_call(&statement.command) else { return Ok(None) };
        if self.batch.is_some() || self.check_writable().is_ok() {
            return Ok(None);
        }

        let sql = Sql { text: call.text.clone(), offset: statement.offset };
        let arguments = Arguments {
            values: values.to_vec(),
            types: statement.sql_types.clone(),
            described_columns: statement.columns.clone(),
            ..Arguments::default()
        };
        let results = self.call_read_only(&sql, arguments).await?;

        Ok(results.map(|results| self.described_result(statement, results)))
    }

    /// Adds a statement to the batch. Returns the state of its portal.
    pub(super) fn record(&mut self, execution: Execution, values: &[Datum]) -> Result<PortalState> {
        self.transaction.check_usable()?;
        self.transaction.check_read_write(&self.settings)?;
        if self.has_committed {
            return Err(not_atomic());
        }

        let statement = &execution.statement;
        let (kind, _) = kind_of(&statement.command).ok_or_else(not_atomic)?;
        let batch = self.batch.get_or_insert_with(|| {
            Box::new(PendingBatch {
                kind,
                statements: Vec::new(),
                indexes: FxHashMap::default(),
                entries: Entries::new(self.context.memory_pool.reservation()),
                is_buffered: self.transaction.is_open(),
                value_types: Vec::new(),
                unanswered_bytes: 0,
                unanswered: Vec::new(),
                acknowledged_statements: None,
                is_flush_requested: false,
                trial: None,
                tried: 0,
            })
        });

        batch.is_buffered &= statement.plain_insert.is_some();

        let index = if batch.is_buffered && batch.repeats_first(statement, values) {
            0
        } else {
            *batch.indexes.entry(Arc::as_ptr(statement).addr()).or_insert(batch.statements.len())
        };

        let reply_bytes = 2 * size_of::<Execution>() + execution.portal.len() + execution.formats.0.len();
        let mut bytes = 0;
        // The text is copied when the batch runs, and DDL is copied for each execution.
        if index == batch.statements.len() || kind == Kind::Schema {
            bytes += 2 * (size_of::<Statement>() + statement.bytes);
            batch.statements.push(statement.clone());
        }

        batch.entries.push(index, values)?;
        batch.unanswered.push(execution);
        batch.reserve(bytes)?;
        batch.reserve_for_reply(reply_bytes)?;
        Ok(PortalState::Recorded(batch.entries.count - 1))
    }

    /// Returns whether the batch consists of inserts that were acknowledged and wait for COMMIT.
    pub(super) fn has_buffered_inserts(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.is_buffered && batch.unanswered.is_empty())
    }

    /// Buffers a plain insert of the simple query protocol.
    pub(super) async fn buffer_insert(&mut self, text: &str) -> Outcome {
        let statement = Arc::new(self.prepare(text, Vec::new()).await?);
        let execution = Execution {
            statement,
            portal: String::new(),
            formats: Formats::default(),
            rows_max: None,
            held_replies: Vec::new(),
        };

        self.record(execution, &[])?;
        self.acknowledge_inserts().await
    }

    /// Sends the outstanding results of a batch of buffered inserts, without running it.
    async fn acknowledge_inserts(&mut self) -> Outcome {
        let Some(batch) = &mut self.batch else { return Ok(()) };
        for Execution { statement, held_replies, .. } in std::mem::take(&mut batch.unanswered) {
            let insert = statement.plain_insert.expect("only plain inserts are buffered");
            self.link.replies.complete(&change_tag("INSERT", insert.rows));
            self.link.replies.0.extend(held_replies);
            self.link.flush_if_full().await?;
        }

        let freed = std::mem::take(&mut batch.unanswered_bytes);
        batch.entries.memory.force_resize(batch.entries.memory.bytes() - freed);
        batch.acknowledged_statements = None;
        batch.is_flush_requested = false;
        Ok(())
    }

    pub(super) fn is_holding_replies(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| !batch.unanswered.is_empty())
    }

    /// Must precede a change to the prepared statements, which is undone if its reply is never sent.
    pub(super) fn save_statements(&mut self) {
        if let Some(batch) = self.batch.as_mut().filter(|batch| !batch.unanswered.is_empty()) {
            batch.acknowledged_statements.get_or_insert_with(|| self.statements.clone());
        }
    }

    /// Discards the batch after `error`.
    pub(super) fn abort_batch(&mut self, mut error: Error) -> Error {
        let Some(batch) = self.batch.take() else { return error };
        if let Some(statements) = batch.acknowledged_statements {
            self.statements = statements;
        }

        let is_stated = [code::COMPLETION_UNKNOWN, code::READ_ONLY_TRANSACTION].contains(&&*error.code);
        if (batch.entries.count > 1 || batch.trial.is_some()) && !is_stated {
            error.message += "; the whole batch was rolled back";
        }

        error
    }

    /// Handles a Flush message.
    pub(super) async fn request_flush(&mut self) -> Outcome {
        match self.batch.as_mut().filter(|batch| !batch.unanswered.is_empty()) {
            Some(batch) => batch.is_flush_requested = true,
            None => self.link.flush().await?,
        }
        Ok(())
    }

    /// Holds back the replies from offset `start` on if they follow an unanswered statement. Then serves a
    /// Flush, unless the client has already sent more.
    pub(super) async fn hold_replies(&mut self, start: usize) -> Outcome {
        let Some(batch) = &mut self.batch else { return Ok(()) };
        let Some(last) = batch.unanswered.last_mut() else { return Ok(()) };

        let bytes = self.link.replies.0.len() - start;
        last.held_replies.extend(self.link.replies.0.drain(start..));
        batch.reserve_for_reply(2 * bytes)?;

        if !batch.is_flush_requested || self.link.has_message() {
            return Ok(());
        }

        let mode = if batch.kind == Kind::Data { BatchMode::Trial } else { BatchMode::Commit };
        self.answer_outside_block(mode).await?;
        Ok(self.link.flush().await?)
    }

    /// Runs the batch, if any, because the client waits. In a transaction block, that would be interactive,
    /// so only buffered inserts are answered.
    pub(super) async fn answer_outside_block(&mut self, mode: BatchMode) -> Outcome {
        match &self.batch {
            Some(batch) if batch.is_buffered => self.acknowledge_inserts().await,
            Some(_) if self.transaction.is_open() => Err(interactive_write().into()),
            _ => self.answer(mode).await,
        }
    }

    /// Ends the batch, if any, for COMMIT or ROLLBACK.
    pub(super) async fn end_batch(&mut self, control: &Control) -> Outcome {
        if *control == Control::Commit {
            // If all statements were answered, COMMIT itself receives the error, and must end the block.
            let ends_block = self.has_buffered_inserts();
            let outcome = self.answer(BatchMode::Commit).await;
            if ends_block && let Err(Failure::Statement(error)) = outcome {
                self.transaction.control(&Control::Rollback, &mut self.settings)?;
                return Err(Error { position: None, ..error }.into());
            }

            outcome?;
            self.has_committed = false;
        } else if self.has_committed {
            return Err(not_atomic().into());
        } else if self.batch.as_ref().is_some_and(|batch| batch.is_buffered) {
            self.acknowledge_inserts().await?;
        } else if self.is_holding_replies() {
            self.answer(BatchMode::Trial).await?;
        }

        self.batch = None;
        Ok(())
    }

    /// Runs the batch, if any, and sends the outstanding results and the held replies.
    async fn answer(&mut self, mode: BatchMode) -> Outcome {
        let Some(mut batch) = self.batch.take() else { return Ok(()) };
        let results = match self.run_pending(&mut batch, mode).await {
            Ok(results) if batch.kind == Kind::Call => self.described_result(&batch.statements[0], results),
            Ok(results) => results,
            Err(error) => {
                self.batch = Some(batch);
                return Err(error.into());
            }
        };

        self.has_committed = mode == BatchMode::Commit;
        let answered = batch.entries.count - batch.unanswered.len();
        let skipped = if batch.is_bulk_load() { 0 } else { answered };
        let mut results = results.into_iter().skip(skipped);
        let zone = self.settings.time_zone();

        for (execution, position) in batch.unanswered.drain(..).zip(answered..) {
            let Execution { statement, portal, formats, rows_max, held_replies } = execution;
            if let Some(mut cursor) = self.handle_result(&statement.command, results.next()) {
                cursor.check_columns(statement.columns.as_deref().unwrap_or_default())?;
                cursor.send(&mut self.link, &mut self.message_memory, &formats, rows_max, &zone).await?;
                if let Some(portal) = self.portals.get_mut(&portal)
                    && matches!(portal.state, PortalState::Recorded(recorded) if recorded == position)
                {
                    portal.state = PortalState::Open(cursor);
                }
            }

            self.link.replies.0.extend(held_replies);
            self.link.flush_if_full().await?;
        }

        batch.acknowledged_statements = None;
        batch.is_flush_requested = false;
        self.batch = (mode == BatchMode::Trial).then_some(batch);
        Ok(())
    }

    /// Reduces the results of a CALL to the one that the extended query protocol allows. It contains the rows
    /// of all result sets that have the described columns. The client is warned about any others.
    fn described_result(&mut self, call: &Statement, results: Vec<StatementResult>) -> Vec<StatementResult> {
        let mut result = ResultSet { columns: call.columns.clone().unwrap_or_default(), rows: Vec::new() };
        let mut memory = self.context.memory_pool.reservation();
        let mut omitted = 0;
        let shape = |set: &ResultSet| {
            set.columns.iter().map(|column| (column.name.clone(), column.sql_type)).collect::<Vec<_>>()
        };

        for next in results {
            let StatementResult::Rows { rows, memory: reserved, .. } = next else { continue };
            memory.force_resize(memory.bytes() + reserved.bytes());
            if shape(&rows) == shape(&result) { result.rows.extend(rows.rows) } else { omitted += 1 }
        }

        if omitted > 0 {
            let message = format!(
                "the call succeeded, but the extended query protocol cannot return {omitted} of its result \
                 sets; send CALL as a simple query to receive them"
            );
            self.link.replies.warning(code::WARNING, &message);
        }

        let result = StatementResult::Rows { rows: result, age: Duration::ZERO, is_write: true, memory };
        if call.columns.is_some() { vec![result] } else { Vec::new() }
    }

    /// Returns the results of all entries or, for a bulk load, of the unanswered ones.
    async fn run_pending(
        &mut self,
        batch: &mut PendingBatch,
        mode: BatchMode,
    ) -> Result<Vec<StatementResult>> {
        if mode == BatchMode::Trial {
            batch.trial.get_or_insert_with(Trial::start);
            batch.tried += batch.entries.count;
            if batch.tried > limits::POSTGRES_TRIED_STATEMENTS_MAX {
                let message =
                    "results were requested too often within one batch; read them after it has ended";
                return Err(Error::new(code::LIMIT_EXCEEDED, message));
            }
        }

        let first = &batch.statements[0];
        let is_single = batch.entries.count == 1;
        if batch.kind != Kind::Data || is_single && batch.trial.is_none() && first.columns.is_none() {
            let texts: Vec<_> =
                batch.statements.iter().map(|statement| PendingBatch::text_of(statement)).collect();
            let arguments = Arguments {
                values: batch.entries.first(),
                types: first.sql_types.clone(),
                described_columns: first.columns.clone(),
                ..Arguments::default()
            };
            return self.run_sql(&Sql { text: texts.join("\n;"), offset: first.offset }, arguments).await;
        }

        let statements = batch.statements.iter().map(|statement| BatchStatement {
            text: PendingBatch::text_of(statement).to_string(),
            parameter_types: statement.sql_types.clone(),
            column_types: statement.columns.iter().flatten().map(|column| column.sql_type).collect(),
        });

        let mut statements = Vec::from_iter(statements);
        for (declared, found) in statements[0].parameter_types.iter_mut().zip(&batch.value_types) {
            *declared = found.unwrap_or(*declared);
        }

        if batch.is_bulk_load() {
            self.run_batch(batch.entries.batch(BatchMode::Load, statements, None)).await?;
            return Ok(Vec::from_iter(batch.unanswered.iter().map(|_| StatementResult::Change { rows: 1 })));
        }

        let results = self.run_batch(batch.entries.batch(mode, statements, batch.trial)).await?;
        if mode == BatchMode::Trial
            && let Some(trial) = &mut batch.trial
        {
            offload::run(async { trial.record(&results) }).await;
        }

        Ok(results)
    }
}
