//! Transaction blocks, as far as they can be had. A partition never waits for a client, so a write is a
//! transaction of its own and cannot be taken back. Drivers open blocks unasked; so a block may read, and
//! refuses to write. What ROLLBACK undoes are settings and cursors. It never knows: rows, a connection.

use crate::{
    command::Control,
    error::{Code, Error, Result, code},
    settings::Settings,
};
use tollgate_config::limits;

#[derive(Default)]
pub(crate) struct Transaction {
    /// The start of the block, and then its savepoints. There are none outside of a block.
    marks: Vec<Mark>,
    has_failed: bool,
}

struct Mark {
    savepoint: Option<String>,
    settings: Settings,
}

/// What a client is told of a statement that controls a transaction.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) tag: &'static str,
    pub(crate) warning: Option<(Code, &'static str)>,
}

impl Transaction {
    pub(crate) fn is_open(&self) -> bool {
        !self.marks.is_empty()
    }

    /// The letter of ReadyForQuery.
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
            let message = "a statement of this transaction has failed: nothing is run until ROLLBACK";
            return Err(Error::new(code::FAILED_TRANSACTION, message));
        }
        Ok(())
    }

    pub(crate) fn check_writable(&self, settings: &Settings) -> Result<()> {
        let message = if self.is_open() {
            "nothing was written: a write cannot be rolled back, so it is refused inside a transaction block. Turn \
             autocommit on (in Spark: isolationLevel NONE); for several writes as one, send them in one \
             message or make a procedure of them"
        } else if settings.get("default_transaction_read_only") == "on" {
            "nothing was written: default_transaction_read_only is on"
        } else {
            return Ok(());
        };
        Err(Error::new(code::READ_ONLY_TRANSACTION, message))
    }

    pub(crate) fn control(&mut self, control: &Control, settings: &mut Settings) -> Result<Outcome> {
        if !matches!(control, Control::Commit | Control::Rollback | Control::RollbackTo(_)) {
            self.check_usable()?;
        }
        let no_block =
            (code::NO_TRANSACTION, "no transaction block is open: each statement was committed by itself");
        let mut warning = None;
        let tag = match control {
            Control::Begin { .. } => {
                if self.is_open() {
                    warning = Some((code::ACTIVE_TRANSACTION, "a transaction block is open already"));
                } else {
                    self.marks.push(Mark { savepoint: None, settings: settings.clone() });
                }
                "BEGIN"
            }
            Control::Commit | Control::Rollback => {
                let is_undone = self.has_failed || *control == Control::Rollback;
                match std::mem::take(self).marks.into_iter().next() {
                    Some(start) if is_undone => *settings = start.settings,
                    Some(_) => {}
                    None => warning = Some(no_block),
                }
                settings.end_transaction();
                if is_undone { "ROLLBACK" } else { "COMMIT" }
            }
            _ if !self.is_open() => return Err(Error::new(no_block.0, no_block.1)),
            Control::Savepoint(_) if self.marks.len() > limits::POSTGRES_SAVEPOINTS_MAX => {
                let message =
                    format!("there are {} savepoints: RELEASE some", limits::POSTGRES_SAVEPOINTS_MAX);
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
        at.ok_or_else(|| Error::new(code::UNKNOWN_SAVEPOINT, format!("there is no savepoint {name}")))
    }
}
