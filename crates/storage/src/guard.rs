//! Which rows a procedure may write: those whose key belongs to the partition it runs in, and rows of
//! replicated tables only when it runs in all of them. A row elsewhere would never be found again, for
//! callers are sent by the key; and a replicated table would no longer be the same everywhere. And which
//! values: a column that is kept as a token takes nothing else.
//!
//! Off unless a procedure runs: what is applied, undone or expired was right when it was first written. It
//! costs a tap a few instructions: the key is looked up in the ring once, and compared after that.

use crate::{Store, WriteError, shape::Partitioning};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{TableDef, TableId},
    ring::Ring,
    row::{RowRef, Slot},
};

/// Where the procedure runs whose writes are guarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// In this partition.
    One,
    /// In all partitions at once, in this one too.
    All,
}

/// Text columns that take only tokens. They go by names, for a transaction may change the catalogue.
#[derive(Debug)]
pub struct TokenColumns {
    /// Each with its table, in upper case.
    pub names: Vec<(String, String)>,
    pub is_token: fn(&[u8]) -> bool,
}

impl TokenColumns {
    /// The position of a column that has something else.
    fn in_clear(&self, table: &TableDef, row: RowRef<'_>) -> Option<usize> {
        let of_table = self.names.iter().filter(|(name, _)| *name == table.name);
        of_table.filter_map(|(_, column)| table.column(column)).find(|column| {
            match table.layout.slots[*column] {
                Slot::Tail { ordinal } => {
                    row.tail_value(ordinal as usize).is_some_and(|text| !(self.is_token)(text))
                }
                Slot::Fixed { .. } => false,
            }
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Guard {
    tokens: Option<Arc<TokenColumns>>,
    home: Option<Home>,
    scope: Option<Scope>,
    only_deletes: bool,
    /// The first write that was refused since the guard is on.
    refused: Option<WriteError>,
}

#[derive(Debug)]
struct Home {
    ring: Arc<Ring>,
    partition: u16,
    /// An integer key that belongs here: the last that was looked up.
    known: Option<i64>,
}

impl Home {
    #[inline]
    fn has_integer(&mut self, key: i64) -> bool {
        if self.known == Some(key) {
            return true;
        }
        let belongs = self.ring.partition_of_int(key) == self.partition;
        if belongs {
            self.known = Some(key);
        }
        belongs
    }
}

impl Store {
    /// Says which partition this is. Before that nothing is guarded.
    pub fn set_home(&mut self, ring: Arc<Ring>, partition: u16) {
        self.guard.home = Some(Home { ring, partition, known: None });
    }

    /// A procedure begins: until [`Store::unguard`], writes that it must not make are refused.
    #[inline]
    pub fn guard(&mut self, scope: Scope) {
        self.guard.scope = Some(scope);
    }

    /// Until [`Store::unguard`], rows that have anything but tokens in these columns are refused, too.
    #[inline]
    pub fn guard_tokens(&mut self, columns: Option<&Arc<TokenColumns>>) {
        self.guard.tokens = columns.cloned();
    }

    /// If `is_on`, inserts and updates fail with [`WriteError::NoSpace`] until [`Store::unguard`].
    #[inline]
    pub fn allow_only_deletes(&mut self, is_on: bool) {
        self.guard.only_deletes = is_on;
    }

    /// Checks that the transaction may insert or update.
    #[inline]
    pub(crate) fn guard_space(&mut self) -> Result<(), WriteError> {
        if self.guard.only_deletes { self.refuse(WriteError::NoSpace) } else { Ok(()) }
    }

    /// A procedure of one partition runs within a transaction of all. Answers the scope to go back to.
    pub fn narrow_guard(&mut self) -> Option<Scope> {
        let scope = self.guard.scope;
        self.guard.scope = scope.map(|_| Scope::One);
        scope
    }

    /// The procedure has ended. The first write that was refused: its transaction must be rolled back, even
    /// if the procedure made nothing of the error.
    #[inline]
    pub fn unguard(&mut self) -> Option<WriteError> {
        (self.guard.scope, self.guard.tokens, self.guard.only_deletes) = (None, None, false);
        self.guard.refused.take()
    }

    /// Whether a row of these values may be written.
    #[inline]
    pub(crate) fn guard_row(&mut self, table: TableId, row: RowRef<'_>) -> Result<(), WriteError> {
        self.guard_space()?;
        if let Some(tokens) = &self.guard.tokens
            && let Some(column) = tokens.in_clear(self.catalog.table(table), row)
        {
            return self.refuse(WriteError::NoToken { table, column: column as u16 });
        }
        let (Some(scope), Some(home)) = (self.guard.scope, &mut self.guard.home) else { return Ok(()) };
        let error = match &self.shapes[usize::from(table)].belonging {
            Partitioning::Integer { offset, width } if !home.has_integer(row.integer(*offset, *width)) => {
                WriteError::OtherPartition { table }
            }
            Partitioning::Bytes { ordinal }
                if row.tail_value(*ordinal).map(|key| home.ring.partition_of_bytes(key))
                    != Some(home.partition) =>
            {
                WriteError::OtherPartition { table }
            }
            Partitioning::Everywhere if scope == Scope::One => WriteError::Replicated { table },
            _ => return Ok(()),
        };
        self.refuse(error)
    }

    /// Whether a row that is here may be written, its key staying as it is.
    #[inline]
    pub(crate) fn guard_table(&mut self, table: TableId) -> Result<(), WriteError> {
        if self.guard.scope == Some(Scope::One)
            && self.guard.home.is_some()
            && matches!(self.shapes[usize::from(table)].belonging, Partitioning::Everywhere)
        {
            return self.refuse(WriteError::Replicated { table });
        }
        Ok(())
    }

    #[cold]
    fn refuse(&mut self, error: WriteError) -> Result<(), WriteError> {
        self.guard.refused.get_or_insert(error);
        Err(error)
    }
}
