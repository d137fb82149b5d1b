//! The audit log: a hash-chained stream in partition 0.

use super::tables::{Tables, TollgateAudit, TollgateAuditRef};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use ring::digest::{self, SHA256};
use serde::{Deserialize, Serialize};
use tollgate_storage::typed::Access;

/// The name of the audit stream, as used in export configurations.
pub const STREAM: &str = "TOLLGATE_AUDIT";
/// The minimum number of rows retained, regardless of the stream retention setting.
pub const ROWS_RETAINED_MIN: u64 = 1_000_000;
/// The maximum number of rows returned by one read.
pub const PAGE_ROWS_MAX: u64 = 1000;
/// The length to which string fields are truncated.
pub const TEXT_BYTES_MAX: usize = 1024;

system_call! {
    /// Appends events to the audit log.
    AuditAppend("@AuditAppend") -> () {
        events: Vec<AuditEvent>,
    }
}

system_call! {
    /// Reads up to `limit` rows starting at serial number `from`, or the latest rows if `from` is `None`.
    AuditRead("@AuditRead") -> Vec<AuditRow> {
        from: Option<u64>,
        limit: u64,
    }
}

message! {
    /// An action that a user performed or attempted. The serde aliases match the column names in exports.
    #[derive(Serialize, Deserialize)]
    struct AuditEvent {
        #[serde(alias = "AT_US")]
        at_us: i64,
        #[serde(alias = "KIND")]
        kind: String,
        #[serde(alias = "USER_NAME")]
        user_name: String,
        /// The port that the client used, its address, and the node that it connected to.
        #[serde(alias = "ORIGIN")]
        origin: String,
        #[serde(alias = "SUBJECT")]
        subject: String,
    }
}

message! {
    /// An audit event with its position in the hash chain.
    #[derive(Serialize, Deserialize)]
    struct AuditRow {
        #[serde(alias = "SERIAL")]
        serial: u64,
        #[serde(flatten)]
        event: AuditEvent,
        /// The hash of the previous row. Empty in row 0.
        #[serde(alias = "PREVIOUS")]
        previous: String,
        #[serde(alias = "HASH")]
        hash: String,
    }
}

/// A break in the hash chain of the audit log.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum ChainError {
    #[error("row {serial} was changed: its hash does not match its contents")]
    Changed { serial: u64 },
    #[error("row {serial} follows row {previous}: rows are missing or out of order")]
    Gap { serial: u64, previous: u64 },
    #[error("row {previous} was replaced: its hash differs from the one recorded in row {serial}")]
    Replaced { serial: u64, previous: u64 },
}

impl AuditRow {
    fn after(last: Option<AuditRow>, event: AuditEvent) -> AuditRow {
        let (serial, previous) = last.map_or((0, String::new()), |last| (last.serial + 1, last.hash));
        let row = AuditRow { serial, event, previous, hash: String::new() };
        AuditRow { hash: row.digest(), ..row }
    }

    /// Returns the SHA-256 of all other columns, each encoded as `length:text`. The format is specified in
    /// `docs/operations/security.md`.
    fn digest(&self) -> String {
        let AuditEvent { at_us, kind, user_name, origin, subject } = &self.event;
        let mut hash = digest::Context::new(&SHA256);
        for text in
            [&self.serial.to_string(), &at_us.to_string(), kind, user_name, origin, subject, &self.previous]
        {
            hash.update(format!("{}:{text}", text.len()).as_bytes());
        }

        hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Verifies this row's hash and that it directly follows `before`.
    ///
    /// # Errors
    ///
    /// Returns a description of the inconsistency.
    pub fn verify(&self, before: Option<&AuditRow>) -> Result<(), ChainError> {
        let serial = self.serial;
        match before {
            _ if self.hash != self.digest() => Err(ChainError::Changed { serial }),
            Some(before) if before.serial.checked_add(1) != Some(serial) => {
                Err(ChainError::Gap { serial, previous: before.serial })
            }
            Some(before) if before.hash != self.previous => {
                Err(ChainError::Replaced { serial, previous: before.serial })
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    let append_all =
        |tx: &mut Tx<'_>, AuditAppend { events }| events.into_iter().try_for_each(|event| append(tx, event));
    vec![Procedure::system(append_all).bounded(), Procedure::system(read).read_only()]
}

pub(super) fn append(tx: &mut Tx<'_>, mut event: AuditEvent) -> Result<(), Abort> {
    for text in [&mut event.kind, &mut event.user_name, &mut event.origin, &mut event.subject] {
        tollgate_schema::redact::in_place(text);
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }

    let last = read(tx, AuditRead { from: None, limit: 1 })?.pop();
    let AuditRow { serial, event, previous, hash } = &AuditRow::after(last, event);
    let AuditEvent { at_us, kind, user_name, origin, subject } = event;
    let serial = serial.cast_signed();
    let at_us = *at_us;

    tx.tollgate_audit().append(TollgateAudit {
        serial,
        at_us,
        kind,
        user_name,
        origin,
        subject,
        previous,
        hash,
    })?;

    Ok(())
}

fn read(tx: &mut Tx<'_>, AuditRead { from, limit }: AuditRead) -> Result<Vec<AuditRow>, Abort> {
    let stream = tx.tables()[usize::from(TollgateAudit::ID)];
    let limit = limit.min(PAGE_ROWS_MAX);
    let (first, next) = tx.store().stream_bounds(stream);
    let from = from.unwrap_or(next.saturating_sub(limit)).clamp(first, next);
    let rows = tx.store().stream_read(stream, from, limit as usize).map(|(serial, _, row)| {
        let row = TollgateAuditRef::from(row.row());
        let event = AuditEvent {
            at_us: row.at_us(),
            kind: row.kind().into(),
            user_name: row.user_name().into(),
            origin: row.origin().into(),
            subject: row.subject().into(),
        };

        AuditRow { serial, event, previous: row.previous().into(), hash: row.hash().into() }
    });

    Ok(rows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tampered_row_is_detected_even_if_rehashed() {
        let event = AuditEvent {
            at_us: 1,
            kind: "login".into(),
            user_name: "ann".into(),
            origin: "http ::1".into(),
            subject: "password".into(),
        };
        let first = AuditRow::after(None, event.clone());
        let second = AuditRow::after(Some(first.clone()), event);
        assert_eq!(second.verify(Some(&first)), Ok(()));

        let changes: [fn(&mut AuditRow); 7] = [
            |row| row.serial += 1,
            |row| row.event.at_us += 1,
            |row| row.event.user_name.clear(),
            |row| row.event.origin.clear(),
            |row| row.event.subject.clear(),
            |row| row.previous.push('0'),
            |row| {
                row.event.kind = "logina".into();
                row.event.user_name = "nn".into();
            },
        ];

        for change in changes {
            let mut forgery = first.clone();
            change(&mut forgery);
            assert!(forgery.verify(None).is_err());
            forgery.hash = forgery.digest();
            assert!(second.verify(Some(&forgery)).is_err());
        }
    }
}
