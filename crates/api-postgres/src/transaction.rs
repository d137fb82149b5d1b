//! Read-only transaction blocks.
//!
//! A partition never waits for a client, so every write commits on its own and cannot be rolled back. Many
//! drivers open a transaction block automatically, so blocks are accepted but reject writes. ROLLBACK affects
//! only settings and cursors.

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

    pub(crate) fn check_writable(&self, settings: &Settings) -> Result<()> {
        let message = if self.is_open() {
            "cannot write inside a transaction block because writes cannot be rolled back; nothing was \
             written. Enable autocommit (in Spark, set isolationLevel to NONE). To make several writes \
             atomic, send them in one message or use a stored procedure"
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
            "there is no transaction in progress; each statement was committed separately",
        );
        let mut warning = None;
        let tag = match control {
            Control::Begin { .. } => {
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
                let at = self.find(name)?;
                self.marks.truncate(at + 1);
                (*settings, self.has_failed) = (self.marks[at].settings.clone(), false);
                "ROLLBACK"
            }
        };
        Ok(Outcome { tag, warning })
    }

    fn find(&self, name: &str) -> Result<usize> {
        let at = self.marks.iter().rposition(|mark| mark.savepoint.as_deref() == Some(name));
        at.ok_or_else(|| Error::new(code::UNKNOWN_SAVEPOINT, format!("savepoint {name} does not exist")))
    }
}
