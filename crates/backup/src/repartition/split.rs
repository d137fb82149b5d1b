//! Selects the data of one [cell](tollgate_schema::cell), for `tollgate restore --cell`.
//!
//! Whatever has a cell key goes to the owner of that key. Of the rest, stored data goes to every new cell,
//! and messages that must be sent once go to the *heir*: the cell with the first partition of the original.

use super::{Mover, homes::Homes};
use anyhow::{Result, ensure};
use tollgate_procedures::builtin::{
    cell,
    tables::{TollgateImportsRef, TollgateLedgersRef},
};
use tollgate_registry::stored_models;
use tollgate_rules::{
    CompiledCatalog,
    deploy::cells,
    model::Policies,
    runtime::{ownership::NestedHolders, stored_decision::DecisionHeader},
};
use tollgate_schema::{
    catalog::TableDef,
    cell::{Ownership, key_column},
    decision_tables::DecisionRow,
    derived::BACKFILLS,
    record::column_value,
    row::RowRef,
    value::Value,
};

impl Mover<'_> {
    /// Checks that the sources have everything that the new cell needs, and records its ownership.
    pub(super) fn begin_cell(&mut self) -> Result<()> {
        let original = cell::read(self.sources[0]);
        let Some(map) = self.ring.cell() else {
            return original.map_or(Ok(()), |original| self.record(&original));
        };

        let ownership = &map.ownership;
        if let Some(original) = original {
            ensure!(
                ownership.is_within(&original),
                "the backup holds only {original}, so it cannot become a cell with {ownership}; cells can be \
                 split, but not merged or rehashed"
            );
        }

        let _models = stored_models::load(self.sources[0]);
        let policies = CompiledCatalog::from(self.sources[0].catalog().clone()).policies();
        cells::check(self.catalog, &policies, &ownership.key)?;

        self.each_row("TOLLGATE_IMPORTS", |mover, _, _, row| {
            let running = "imports that were not paused; records that the original cell applied after the \
                           backup are applied and exported again";
            mover.warn(running, (!TollgateImportsRef::from(row).is_paused()).into());
            Ok(())
        })?;
        self.record(ownership)
    }

    fn record(&mut self, ownership: &Ownership) -> Result<()> {
        cell::record(&mut self.targets[0], ownership)?;
        self.commit(0)
    }

    /// Returns whether the new database owns a cell key, or `None` if the key does not determine that.
    fn owns(&self, key: Option<Value>) -> Option<bool> {
        let Some(map) = self.ring.cell() else { return Some(true) };
        Some(map.owns(map.partition_of(&key?)?))
    }

    /// Returns the cell key in a row of `table`, which is `source` or is derived from it.
    fn key_of(&self, source: &TableDef, table: &TableDef, row: RowRef<'_>) -> Option<Value> {
        let key = &self.ring.cell()?.ownership.key;
        key_column(source, key)?;
        Some(column_value(table, row, table.column(key)?))
    }

    pub(super) fn is_heir(&self) -> bool {
        let first = cell::read(self.sources[0]).map_or(0, |original| original.first_partition());
        self.ring.cell().is_none_or(|map| map.owns(first))
    }

    /// Returns whether to keep a row of a table or an entity copy.
    pub(super) fn keeps_row(&self, table: &TableDef, row: RowRef<'_>) -> bool {
        let source = table.copy_source().map_or(table, |source| self.catalog.table(source));
        self.owns(self.key_of(source, table, row)).unwrap_or(true)
    }

    /// Returns whether to keep a row of `table`, which is `stream` or a view over it, or `None` if only the
    /// heir does.
    pub(super) fn keeps_message(&self, stream: &TableDef, table: &TableDef, row: RowRef<'_>) -> Option<bool> {
        self.owns(self.key_of(stream, table, row))
    }

    pub(super) fn keeps_decision(&self, homes: &Homes, source: usize, row: RowRef<'_>) -> Result<bool> {
        let Some(map) = self.ring.cell() else { return Ok(true) };
        let header = DecisionHeader::from_row(DecisionRow(row), self.sources[source])?;
        Ok(self.owns(homes.cell_key_of_decision(&header, &map.ownership.key)).unwrap_or(true))
    }

    /// Returns whether to keep a ledger entry. If its holder lies within the cell key, only an event of the
    /// holder reveals that key.
    pub(super) fn keeps_holder(
        &mut self,
        homes: &Homes,
        policies: &Policies,
        entry: &TollgateLedgersRef<'_>,
    ) -> bool {
        let Some(map) = self.ring.cell() else { return true };
        let key = &map.ownership.key;
        let value = if homes.is_held_by(entry.ledger(), key) {
            Some(entry.holder().into())
        } else {
            let holders = NestedHolders::find(policies, self.old_ring, key, entry.ledger());
            holders.and_then(|holders| holders.cell_key_of(self.sources, entry.holder()))
        };

        let is_owned = self.owns(value);
        self.warn(
            "ledger entries that every new cell keeps, because no index finds an event of their holder",
            is_owned.is_none().into(),
        );
        is_owned.unwrap_or(true)
    }

    /// Returns whether a table is an entity copy whose rows cannot be divided, because it lacks the cell key.
    pub(super) fn needs_rebuild(&self, table: &TableDef) -> bool {
        self.ring.cell().zip(table.copy_source()).is_some_and(|(map, source)| {
            let key = &map.ownership.key;
            key_column(self.catalog.table(source), key).is_some() && table.column(key).is_none()
        })
    }

    /// Makes the server fill a derived table from the start.
    pub(super) fn restart_backfill(&mut self, table: Value) -> Result<()> {
        let backfills = self.catalog.find(BACKFILLS).expect("derived tables have a backfill table");
        let values = [table, Value::Varbinary(Vec::new()), Value::BigInt(0)];
        (0..self.targets.len()).try_for_each(|target| self.upsert(target, backfills, &values))
    }
}
