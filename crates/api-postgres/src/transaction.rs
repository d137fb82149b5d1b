//! Transaction blocks.
//!
//! A partition never waits for a client, so a block can write only if its COMMIT arrives together with the
//! writes, or if they are plain inserts, which can be buffered. Many drivers open a block automatically, so
//! other blocks are accepted but reject writes.

use crate::{
    command::Control,
    error::{Code, Error, Result, code},
    settings::Settings,
};
use tollgate_config::limits;

#[derive(Default)]
pub(crate) struct Transaction {
    /// The state at the start of the block and at each savepoint. Empty outside a block.
    marks: Vec<Mark>,
    has_failed: bool,
    is_read_only: bool,
}

struct Mark {
    savepoint: Option<String>,
    settings: Settings,
}

/// The response to a transaction control statement.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) tag: &'static str,
    pub(crate) warning: Option<(Code, &'static str)>,
}

/// Returns the error for a write whose result the client awaits inside a transaction block.
pub(crate) fn interactive_write() -> Error {
    let message = "cannot write inside a transaction block, except with INSERT … VALUES statements that are \
         followed only by COMMIT or ROLLBACK; nothing was written. Enable autocommit. To make several \
         writes atomic, send them in one message or batch, or use a stored procedure";
    Error::new(code::READ_ONLY_TRANSACTION, message)
}

impl Transaction {
    pub(crate) fn is_open(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Returns the status byte for `ReadyForQuery`.
    pub(crate) fn status(&self) -> u8 {
        match (self.is_open(), self.has_failed) {
            (false, _) => b'I',
            (true, false) => b'T',
            (true, true) => b'E',
        }
    }

    pub(crate) fn fail(&mut self) {
        self.has_failed = self.is_open();
    }

    pub(crate) fn check_usable(&self) -> Result<()> {
        if self.has_failed {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(Error::new(code::FAILED_TRANSACTION, message));
        }
        Ok(())
    }

    pub(crate) fn check_read_write(&self, settings: &Settings) -> Result<()> {
        let message = if self.is_read_only {
            "cannot write in a read-only transaction"
        } else if settings.get("default_transaction_read_only") == "on" {
            "cannot write because default_transaction_read_only is on"
        } else {
            return Ok(());
        };

        Err(Error::new(code::READ_ONLY_TRANSACTION, message))
    }

    pub(crate) fn control(&mut self, control: &Control, settings: &mut Settings) -> Result<Outcome> {
        if !matches!(control, Control::Commit | Control::Rollback | Control::RollbackTo(_)) {
            self.check_usable()?;
        }

        let no_block = (
            code::NO_TRANSACTION,
            "there is no transaction in progress; earlier requests were committed separately",
        );
        let mut warning = None;
        let tag = match control {
            Control::SetReadOnly(is_read_only) => {
                self.is_read_only = *is_read_only && self.is_open();
                "SET"
            }
            Control::Begin { is_read_only } => {
                self.is_read_only |= is_read_only;
                if self.is_open() {
                    warning = Some((code::ACTIVE_TRANSACTION, "there is already a transaction in progress"));
                } else {
                    self.marks.push(Mark { savepoint: None, settings: settings.clone() });
                }
                "BEGIN"
            }
            Control::Commit | Control::Rollback => {
                let is_rollback = self.has_failed || *control == Control::Rollback;
                match std::mem::take(self).marks.into_iter().next() {
                    Some(start) if is_rollback => *settings = start.settings,
                    Some(_) => {}
                    None => warning = Some(no_block),
                }

                settings.end_transaction();
                if is_rollback { "ROLLBACK" } else { "COMMIT" }
            }
            _ if !self.is_open() => return Err(Error::new(no_block.0, no_block.1)),
            Control::Savepoint(_) if self.marks.len() > limits::POSTGRES_SAVEPOINTS_MAX => {
                let message = format!(
                    "too many savepoints (limit {}); RELEASE unused ones",
                    limits::POSTGRES_SAVEPOINTS_MAX
                );
                return Err(Error::new(code::LIMIT_EXCEEDED, message));
            }
            Control::Savepoint(name) => {
                self.marks.push(Mark { savepoint: Some(name.clone()), settings: settings.clone() });
                "SAVEPOINT"
            }
            Control::Release(name) => {
                self.marks.truncate(self.find(name)?);
                "RELEASE"
            }
            Control::RollbackTo(name) => {
                let index = self.find(name)?;
                self.marks.truncate(index + 1);
                *settings = self.marks[index].settings.clone();
                self.has_failed = false;
                "ROLLBACK"
            }
        };

        Ok(Outcome { tag, warning })
    }

    fn find(&self, name: &str) -> Result<usize> {
        let index = self.marks.iter().rposition(|mark| mark.savepoint.as_deref() == Some(name));
        index.ok_or_else(|| Error::new(code::UNKNOWN_SAVEPOINT, format!("savepoint {name} does not exist")))
    }
}
