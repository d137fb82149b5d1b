//! Sends query results to the client, either all at once or in batches.

use super::Outcome;
use crate::{
    copy::{BINARY_HEADER, BINARY_TRAILER, CopyFormat, CopyOptions},
    error::{Error, Result, code},
    link::Link,
    message::{Format, Formats},
    reply::{Replies, Signal},
    types, value,
};
use std::{sync::Arc, vec};
use tollgate_sql::{Column, Datum, ResultSet, postgres::TimeZone};
use tollgate_sys::{
    memory_pool::Reservation,
    offload::{self, NETWORK_THREAD_BYTES_MAX},
};

/// Row count from which a result is dropped on a blocking thread, to avoid stalling the network thread.
const BACKGROUND_DROP_ROWS: usize = 10_000;

/// The unsent rows of a result.
pub(super) struct Cursor {
    pub(super) columns: Vec<Column>,
    rows: vec::IntoIter<Vec<Datum>>,
    /// The command tag, without the row count.
    tag: &'static str,
    /// Result formats to use in the simple query protocol.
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
    pub(super) fn new(result: ResultSet, memory: Reservation, tag: &'static str) -> Cursor {
        Cursor {
            columns: result.columns,
            rows: result.rows.into_iter(),
            tag,
            formats: Formats::default(),
            memory: Arc::new(memory),
        }
    }

    pub(super) fn unread_rows(&self) -> usize {
        self.rows.len()
    }

    /// Moves the next `count` rows into a new cursor, or all rows if `count` is `None`.
    pub(super) fn fetch(&mut self, count: Option<usize>) -> Cursor {
        let rows = match count.filter(|count| *count < self.rows.len()) {
            Some(count) => self.rows.by_ref().take(count).collect::<Vec<_>>().into_iter(),
            None => std::mem::take(&mut self.rows),
        };

        Cursor {
            columns: self.columns.clone(),
            rows,
            tag: "FETCH",
            formats: self.formats.clone(),
            memory: self.memory.clone(),
        }
    }

    /// Checks that the column types match those described at prepare time, which the client uses for
    /// decoding.
    pub(super) fn check_columns(&self, described: &[Column]) -> Result<()> {
        let oid = |column: &Column| types::oid_of(column.sql_type);
        if self.columns.iter().map(oid).eq(described.iter().map(oid)) {
            return Ok(());
        }

        let message = "the result columns have changed since the statement was prepared; prepare it again";
        Err(Error::new(code::NOT_SUPPORTED, message))
    }

    /// Sends up to `rows_max` rows, followed by `PortalSuspended` if rows remain or else `CommandComplete`.
    pub(super) async fn send(
        &mut self,
        link: &mut Link,
        memory: &mut Reservation,
        formats: &Formats,
        rows_max: Option<usize>,
        zone: &TimeZone,
    ) -> Outcome {
        let mut count = 0;
        for row in self.rows.by_ref().take(rows_max.unwrap_or(usize::MAX)) {
            let encode = |out: &mut Vec<u8>| {
                out.extend((row.len() as u16).to_be_bytes());
                for (position, (datum, column)) in row.iter().zip(&self.columns).enumerate() {
                    value::write(out, datum, column.sql_type, formats.get(position), zone);
                }
            };

            send_row(link, memory, b'D', &row, encode).await?;
            count += 1;
        }

        match self.tag {
            _ if self.rows.len() > 0 => link.replies.signal(Signal::PortalSuspended),
            "SHOW" | "CALL" => link.replies.complete(self.tag),
            tag => link.replies.complete(&format!("{tag} {count}")),
        }

        Ok(())
    }

    /// Sends each row as a `CopyData` message. ADBC expects the binary header in the same message as the
    /// first row.
    pub(super) async fn copy(
        mut self,
        link: &mut Link,
        memory: &mut Reservation,
        options: &CopyOptions,
        zone: &TimeZone,
    ) -> Outcome {
        let is_binary = options.format == CopyFormat::Binary;
        let count = self.rows.len();
        link.replies.copy_response(
            b'H',
            if is_binary { Format::Binary } else { Format::Text },
            self.columns.len(),
        );
        if options.has_header {
            link.replies.message(b'd', |out| options.write_header(out, &self.columns));
        }

        let mut header = if is_binary { BINARY_HEADER } else { &[] };
        for row in self.rows.by_ref() {
            let encode = |out: &mut Vec<u8>| {
                out.extend(std::mem::take(&mut header));
                options.write_row(out, &row, &self.columns, zone);
            };
            send_row(link, memory, b'd', &row, encode).await?;
        }

        if is_binary {
            link.replies.message(b'd', |out| out.extend([header, BINARY_TRAILER].concat()));
        }

        link.replies.signal(Signal::CopyDone);
        link.replies.complete(&format!("COPY {count}"));
        Ok(())
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        if self.rows.len() >= BACKGROUND_DROP_ROWS
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let rows = std::mem::take(&mut self.rows);
            runtime.spawn_blocking(move || drop(rows));
        }
    }
}
