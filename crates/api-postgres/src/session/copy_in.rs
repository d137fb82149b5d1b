//! `COPY … FROM STDIN`. The rows are buffered in request memory while the client sends them, and are then
//! loaded in one transaction.

use super::{Outcome, Session, entries::Entries};
use crate::{
    command::Sql,
    copy::{CopyFormat, CopyOptions, Decoder},
    error::{Error, Result, code},
    message::{Format, Message},
};
use std::pin::pin;
use tollgate_config::limits;
use tollgate_node::calls::request::{Cancellation, RequestContext};
use tollgate_services::sql::{BatchMode, BatchStatement};
use tollgate_sql::SqlType;
use tollgate_sys::{memory_pool::Reservation, offload};

const BATCH_ROWS: &str = "tollgate.copy_batch_rows";

/// The most data that is decoded on the network thread at a time. Numbers can expand 200-fold.
const INLINE_BYTES_MAX: usize = 1 << 10;

/// A COPY whose data is being received.
pub(super) struct CopyIn {
    /// Whether the simple query protocol started it, in which case no Sync follows.
    pub(super) is_simple: bool,
    table: String,
    /// The equivalent INSERT of one row.
    insert: String,
    types: Vec<SqlType>,
    decoder: Decoder,
    decoder_memory: Reservation,
    rows: Entries,
    /// The number of rows per transaction, or 0 for a single transaction.
    batch_rows: usize,
    committed_rows: usize,
    /// The whole statement, whose timeout includes the time that the client takes to send the data.
    request: RequestContext,
}

fn quoted<'a>(names: impl Iterator<Item = &'a String>) -> String {
    Vec::from_iter(names.map(|name| format!("\"{}\"", name.replace('"', "\"\"")))).join(", ")
}

impl CopyIn {
    /// Adds the table, the remedy for a limit, and the number of rows that remain loaded to `error`.
    pub(super) fn explain(&self, error: Error) -> Error {
        let mut message = format!("COPY {}: {error}", self.table);
        match self.committed_rows {
            0 if error.code == code::COMPLETION_UNKNOWN => {}
            0 => message += "; no rows were loaded",
            rows => message += &format!("; NOT ROLLED BACK: the first {rows} rows were committed"),
        }

        // A failed transaction has consumed the rows, unlike an abort by the client.
        let is_timeout = error.code == code::QUERY_CANCELED
            && self.rows.count == 0
            && self.decoder.line > self.committed_rows;
        if is_timeout || [code::LIMIT_EXCEEDED, code::OUT_OF_MEMORY].contains(&&*error.code) {
            let rows = ((self.decoder.line - self.committed_rows) / 10).clamp(1, 10_000);
            message += &format!(". To load in smaller transactions, first run SET {BATCH_ROWS} = {rows}");
        }

        Error { message, position: None, ..error }
    }
}

impl Session {
    /// Checks the target and the user's permissions, and requests the data.
    pub(super) async fn begin_copy(
        &mut self,
        table: &str,
        names: &[String],
        options: &CopyOptions,
    ) -> Outcome {
        self.check_writable()?;

        let unlocated = |error| Error { position: None, ..error };
        let list = if names.is_empty() { "*".to_string() } else { quoted(names.iter()) };
        let select = Sql { text: format!("SELECT {list} FROM {table}"), offset: 0 };
        let columns =
            self.describe_sql(&select, Vec::new()).await.map_err(unlocated)?.columns.unwrap_or_default();

        let list = quoted(columns.iter().map(|column| &column.name));
        let parameters =
            (1..=columns.len()).map(|number| format!("${number}")).collect::<Vec<_>>().join(", ");
        let mut copy = CopyIn {
            is_simple: false,
            table: table.to_string(),
            insert: format!("INSERT INTO {table} ({list}) VALUES ({parameters})"),
            types: columns.iter().map(|column| column.sql_type).collect(),
            decoder: Decoder::new(options.clone(), &columns, self.settings.time_zone())?,
            decoder_memory: self.context.memory_pool.reservation(),
            rows: Entries::new(self.context.memory_pool.reservation()),
            batch_rows: self.settings.get(BATCH_ROWS).parse().unwrap_or(0),
            committed_rows: 0,
            request: self.begin_request(&Cancellation::default()),
        };

        self.load(&mut copy).await?;

        let format = if options.format == CopyFormat::Binary { Format::Binary } else { Format::Text };
        self.link.replies.copy_response(b'G', format, columns.len());
        self.copy_in = Some(Box::new(copy));
        Ok(self.link.flush().await?)
    }

    /// Handles a message that arrives during a COPY.
    pub(super) async fn continue_copy(&mut self, mut copy: Box<CopyIn>, message: Message<'_>) -> Result<()> {
        let outcome = match message {
            Message::CopyData(data) => self.receive_data(&mut copy, Some(data)).await,
            Message::CopyDone => self.receive_data(&mut copy, None).await,
            Message::CopyFail(reason) => {
                let reason = String::from_utf8_lossy(reason);
                Err(Error::new(code::QUERY_CANCELED, format!("the client aborted: {reason:.200}")))
            }
            // A client may send these before it knows that the statement is a COPY.
            Message::Flush | Message::Sync => Ok(()),
            _ => Err(Error::fatal(code::PROTOCOL_VIOLATION, "expected CopyData, CopyDone or CopyFail")),
        };

        if outcome.is_ok() && message == Message::CopyDone {
            self.link.replies.complete(&format!("COPY {}", copy.committed_rows));
            self.has_committed = true;
        } else {
            self.copy_in = Some(copy);
        }
        outcome
    }

    /// Decodes the next piece of data, or finishes the load if `data` is `None`.
    async fn receive_data(&mut self, copy: &mut CopyIn, data: Option<&[u8]>) -> Result<()> {
        copy.request.check_client()?;

        let buffered = copy.decoder.push(data.unwrap_or_default());
        // The buffer grows by doubling, and a row is copied twice while it is decoded.
        copy.decoder_memory.try_resize(copy.decoder_memory.bytes().max(4 * buffered))?;

        let decode = async {
            while let Some(row) = copy.decoder.next_row(data.is_none())? {
                copy.rows.push(copy.decoder.line, &row)?;
                if copy.rows.count == copy.batch_rows {
                    self.load(copy).await?;
                }
            }
            Ok::<_, Error>(())
        };
        offload::when(buffered > INLINE_BYTES_MAX, pin!(decode)).await?;

        let limit = limits::POSTGRES_BATCH_BYTES_MAX;
        match data {
            _ if copy.rows.memory.bytes() > limit => {
                let message =
                    format!("the rows of one transaction cannot exceed {} MiB of memory", limit >> 20);
                return Err(Error::new(code::LIMIT_EXCEEDED, message));
            }
            None if copy.rows.count > 0 => self.load(copy).await?,
            _ => {}
        }

        Ok(())
    }

    /// Commits the buffered rows.
    async fn load(&mut self, copy: &mut CopyIn) -> Result<()> {
        let mut rows =
            std::mem::replace(&mut copy.rows, Entries::new(self.context.memory_pool.reservation()));
        let insert = BatchStatement {
            text: copy.insert.clone(),
            parameter_types: copy.types.clone(),
            column_types: Vec::new(),
        };

        self.run_batch(rows.batch(BatchMode::Load, vec![insert], None)).await?;
        copy.committed_rows += rows.count;
        Ok(())
    }
}
