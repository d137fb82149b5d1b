//! The write guard, which restricts what a stored procedure may write:
//!
//! - A row's partition key must belong to the current partition. Calls are routed by key, so a misplaced row
//!   would never be found.
//! - In a [cell](tollgate_schema::cell), its cell key must belong to that cell.
//! - Only multi-partition procedures may write replicated tables, and only in the partition that stores them.
//!
//! The guard is active only while a procedure runs, because replay, rollback and expiry handle rows that were
//! already checked. The last integer key is cached, so most checks cost a few instructions.

use crate::{Store, WriteError, meter, shape::Partitioning, typed::KeyValue};
use std::sync::Arc;
use tollgate_schema::{catalog::TableId, cell, ring::Ring, row::RowRef};

/// The partitions in which the guarded procedure runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only this partition.
    One,
    /// All partitions.
    All,
}

#[derive(Debug, Default)]
pub(crate) struct Guard {
    local: Option<LocalPartition>,
    scope: Option<Scope>,
    is_validated: bool,
    requires_local_keys: bool,
    /// The first violation since the guard was enabled.
    first_error: Option<WriteError>,
}

#[derive(Debug)]
struct LocalPartition {
    ring: Arc<Ring>,
    partition: u16,
    /// The last integer key that was found to belong to this partition.
    cached_key: Option<i64>,
}

impl LocalPartition {
    #[inline]
    fn owns_integer(&mut self, key: i64) -> bool {
        if self.cached_key == Some(key) {
            return true;
        }

        let belongs = self.ring.partition_of_int(key) == self.partition;
        if belongs {
            self.cached_key = Some(key);
        }

        belongs
    }
}

impl Store {
    /// Sets the partition that this store holds. Partition checks are skipped until this is called.
    pub fn set_partition(&mut self, ring: Arc<Ring>, partition: u16) {
        self.guard.local = Some(LocalPartition { ring, partition, cached_key: None });
    }

    /// Returns the ring and the partition that [`Store::set_partition`] has set.
    #[inline]
    pub fn placement(&self) -> Option<(&Ring, u16)> {
        self.guard.local.as_ref().map(|local| (&*local.ring, local.partition))
    }

    /// Enables the write guard for a procedure, until [`Store::unguard`] is called.
    #[inline]
    pub fn guard(&mut self, scope: Scope) {
        self.guard.scope = Some(scope);
    }

    /// If `is_on`, writes skip their tables' constraints until [`Store::unguard`], because the caller has
    /// checked the rows in advance.
    pub fn assume_validated(&mut self, is_on: bool) {
        self.guard.is_validated = is_on;
    }

    /// If `is_on`, a typed lookup of another partition's key panics, until [`Store::unguard`].
    #[inline]
    pub fn require_local_keys(&mut self, is_on: bool) {
        self.guard.requires_local_keys = is_on;
    }

    /// Checks a value of the table's partitioning column, by which a procedure looks up rows.
    ///
    /// # Panics
    ///
    /// Panics if [local keys are required](Store::require_local_keys) and another partition owns `key`. The
    /// lookup would otherwise report that existing rows do not exist.
    #[inline]
    pub fn check_lookup(&self, table: TableId, key: &impl KeyValue) {
        if self.guard.requires_local_keys
            && let Some((ring, local)) = self.placement()
            && key.partition(ring).is_some_and(|owner| owner != local)
        {
            // System tables place some rows regardless of their keys.
            let table = self.catalog().table(table);
            assert!(
                table.is_internal(),
                "the key of {} belongs to another partition; use Procedure::multi to access it",
                table.name
            );
        }
    }

    /// Narrows the scope for a single-partition procedure nested in a multi-partition transaction. Returns
    /// the previous scope.
    pub fn narrow_guard(&mut self) -> Option<Scope> {
        let scope = self.guard.scope;
        self.guard.scope = scope.map(|_| Scope::One);
        scope
    }

    /// Disables the write guard and returns the first violation. If there is one, the caller must roll back
    /// the transaction, even if the procedure ignored the error.
    #[inline]
    pub fn unguard(&mut self) -> Option<WriteError> {
        self.guard.scope = None;
        self.growth.limit = None;
        self.guard.is_validated = false;
        self.guard.requires_local_keys = false;
        self.guard.first_error.take()
    }

    /// Checks that `row` may be written to `table`.
    #[inline]
    pub(crate) fn guard_row(&mut self, table: TableId, row: RowRef<'_>) -> Result<(), WriteError> {
        meter::charge(meter::STEPS_PER_ROW);
        self.guard_space()?;
        self.guard_replicated(table)?;
        if self.shapes[usize::from(table)].layout.is_too_long(row) {
            return Err(WriteError::RowTooLong { table });
        }

        if !self.guard.is_validated {
            self.validate(table, row)?;
        }
        if !self.pending_validations.is_empty() {
            self.validate_pending(table, row);
        }

        let Some(scope) = self.guard.scope else { return Ok(()) };
        if let Some(cell) = self.placement().and_then(|(ring, _)| ring.cell())
            && let Some(partition) = cell.partition_of_row(self.catalog().table(table), row)
            && !cell.owns(partition)
        {
            return self.reject(WriteError::OtherCell { table, partition });
        }

        let Some(local) = &mut self.guard.local else { return Ok(()) };
        let error = match &self.shapes[usize::from(table)].partitioning {
            Partitioning::Integer { offset, width } if !local.owns_integer(row.integer(*offset, *width)) => {
                WriteError::OtherPartition { table }
            }
            Partitioning::Bytes { ordinal }
                if row.tail_value(*ordinal).map(|key| local.ring.partition_of_bytes(key))
                    != Some(local.partition) =>
            {
                WriteError::OtherPartition { table }
            }
            Partitioning::Replicated if scope == Scope::One => WriteError::Replicated { table },
            _ => return Ok(()),
        };

        self.reject(error)
    }

    /// Returns whether an update that keeps the partition key of a row can change its cell key.
    #[inline]
    pub(crate) fn has_separate_cell_key(&self, table: TableId) -> bool {
        self.placement().and_then(|(ring, _)| ring.cell()).is_some_and(|map| {
            let table = self.catalog().table(table);
            cell::key_column(table, &map.ownership.key).is_some_and(|key| table.partition_column != Some(key))
        })
    }

    /// Checks a write that does not change the partition key of an existing row.
    #[inline]
    pub(crate) fn guard_table(&mut self, table: TableId) -> Result<(), WriteError> {
        meter::charge(meter::STEPS_PER_ROW);
        self.guard_replicated(table)?;
        if self.guard.scope == Some(Scope::One)
            && self.guard.local.is_some()
            && matches!(self.shapes[usize::from(table)].partitioning, Partitioning::Replicated)
        {
            return self.reject(WriteError::Replicated { table });
        }
        Ok(())
    }

    /// Checks that a replicated table has been [reclaimed](crate::replicated::reclaim). A shared table is
    /// protected even while the guard is off.
    #[inline]
    fn guard_replicated(&mut self, table: TableId) -> Result<(), WriteError> {
        if !self.tables[usize::from(table)].is_replicated {
            return Ok(());
        }

        let error = WriteError::Replicated { table };
        match self.guard.scope {
            Some(_) if self.is_sharing() || !self.owns_replicated() => self.reject(error),
            None if self.is_sharing() => Err(error),
            _ => {
                self.count_replicated_write();
                Ok(())
            }
        }
    }

    #[cold]
    pub(crate) fn reject(&mut self, error: WriteError) -> Result<(), WriteError> {
        // Remember the violation, because the procedure may ignore the error (invariant 23).
        self.guard.first_error.get_or_insert(error);
        Err(error)
    }
}
