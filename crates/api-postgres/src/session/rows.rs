//! An answer on its way to the client, in as many parts as it asks for. It never knows: how it was computed.

use super::Outcome;
use crate::{
    copy::{BINARY_END, BINARY_HEAD, CopyFormat, CopyOptions},
    error::{Error, Result, code},
    link::Link,
    message::{Format, Formats},
    reply::{Replies, Signal},
    types, value,
};
use std::{sync::Arc, vec};
use tollgate_sql::{Column, Datum, ResultSet};
use tollgate_sys::{
    memory_pool::Reservation,
    offload::{self, NETWORK_THREAD_BYTES_MAX},
};

/// So many rows take longer to free than the net thread should be away from its sockets.
const ROWS_FREED_ELSEWHERE: usize = 10_000;

/// The rows of an answer that are not sent yet.
pub(super) struct Cursor {
    pub(super) columns: Vec<Column>,
    rows: vec::IntoIter<Vec<Datum>>,
    /// What the client is told at the end, before the number of rows.
    verb: &'static str,
    /// The formats in which a simple query gets them.
    pub(super) formats: Formats,
    /// Charges the rows to the memory pool, until the cursor and its fetched parts are dropped.
    memory: Arc<Reservation>,
}

pub(super) fn write_columns(replies: &mut Replies, columns: &[Column], formats: &Formats) {
    replies.fields(&columns.iter().map(types::field).collect::<Vec<_>>(), formats);
}

/// Sends a row as one message. A large row is charged to `memory` and encoded off the network thread.
async fn send_row(
    link: &mut Link,
    memory: &mut Reservation,
    kind: u8,
    row: &[Datum],
    encode: impl FnOnce(&mut Vec<u8>),
) -> Outcome {
    let bytes: usize = row.iter().map(Datum::bytes).sum();
    if bytes <= NETWORK_THREAD_BYTES_MAX {
        link.replies.message(kind, encode);
    } else {
        // Escaping can double a value, and the buffer grows by doubling.
        memory.try_resize(memory.bytes().max(4 * bytes)).map_err(Error::from)?;
        offload::run(async { link.replies.message(kind, encode) }).await;
    }
    Ok(link.flush_if_full().await?)
}

impl Cursor {
    pub(super) fn new(answer: ResultSet, memory: Reservation, verb: &'static str) -> Cursor {
        Cursor {
            columns: answer.columns,
            rows: answer.rows.into_iter(),
            verb,
            formats: Formats::default(),
            memory: Arc::new(memory),
        }
    }

    pub(super) fn unread_rows(&self) -> usize {
        self.rows.len()
    }

    /// Takes the next rows off. `None`: all of them.
    pub(super) fn fetch(&mut self, count: Option<usize>) -> Cursor {
        let rows = match count.filter(|count| *count < self.rows.len()) {
            Some(count) => self.rows.by_ref().take(count).collect::<Vec<_>>().into_iter(),
            None => std::mem::take(&mut self.rows),
        };
        Cursor {
            columns: self.columns.clone(),
            rows,
            verb: "FETCH",
            formats: self.formats.clone(),
            memory: self.memory.clone(),
        }
    }

    /// The client reads the values by the types that it was told when it prepared the statement.
    pub(super) fn check_columns(&self, promised: &[Column]) -> Result<()> {
        let oid = |column: &Column| types::oid_of(column.sql_type);
        if self.columns.iter().map(oid).eq(promised.iter().map(oid)) {
            return Ok(());
        }
        let message = "the columns of this statement have changed since it was prepared: prepare it again";
        Err(Error::new(code::NOT_SUPPORTED, message))
    }

    /// Sends rows, and then whether there may be more.
    pub(super) async fn send(
        &mut self,
        link: &mut Link,
        memory: &mut Reservation,
        formats: &Formats,
        most: Option<usize>,
    ) -> Outcome {
        let mut count = 0;
        for row in self.rows.by_ref().take(most.unwrap_or(usize::MAX)) {
            let encode = |out: &mut Vec<u8>| {
                out.extend((row.len() as u16).to_be_bytes());
                for (position, (datum, column)) in row.iter().zip(&self.columns).enumerate() {
                    value::write(out, datum, column.sql_type, formats.of(position));
                }
            };
            send_row(link, memory, b'D', &row, encode).await?;
            count += 1;
        }
        match self.verb {
            _ if self.rows.len() > 0 => link.replies.signal(Signal::PortalSuspended),
            "SHOW" => link.replies.complete(self.verb),
            verb => link.replies.complete(&format!("{verb} {count}")),
        }
        Ok(())
    }

    /// Sends all rows as COPY does, a message for each. ADBC expects the head of the binary format in the
    /// message of the first row.
    pub(super) async fn copy(
        mut self,
        link: &mut Link,
        memory: &mut Reservation,
        options: &CopyOptions,
    ) -> Outcome {
        let (is_binary, count) = (options.format == CopyFormat::Binary, self.rows.len());
        link.replies.copy_begins(if is_binary { Format::Binary } else { Format::Text }, self.columns.len());
        if options.has_header && !is_binary {
            link.replies.message(b'd', |out| options.write_header(out, &self.columns));
        }
        let mut head = if is_binary { BINARY_HEAD } else { &[] };
        for row in self.rows.by_ref() {
            let encode = |out: &mut Vec<u8>| {
                out.extend(std::mem::take(&mut head));
                options.write_row(out, &row, &self.columns);
            };
            send_row(link, memory, b'd', &row, encode).await?;
        }
        if is_binary {
            link.replies.message(b'd', |out| out.extend([head, BINARY_END].concat()));
        }
        link.replies.signal(Signal::CopyDone);
        link.replies.complete(&format!("COPY {count}"));
        Ok(())
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        if self.rows.len() >= ROWS_FREED_ELSEWHERE
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let rows = std::mem::take(&mut self.rows);
            runtime.spawn_blocking(move || drop(rows));
        }
    }
}
