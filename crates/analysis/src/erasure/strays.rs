//! Finds the subject's key and personal strings in the places where nothing shows whose they are. They are
//! only reported, because another person can have the same name or device.

use super::{
    CopySources, Scope, Search, disk_rows_with_key, is_key,
    ownership::has_value,
    rows_of,
    text::{has_key, is_distinctive},
};
use std::collections::BTreeSet;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateLists, TollgateListsRef},
};
use tollgate_rules::masking;
use tollgate_schema::{
    catalog::{TableDef, TableId},
    record::column_value,
    row::RowRef,
    types::Type,
    value::Value,
};
use tollgate_storage::tier::RowStream;

/// The number of personal strings beyond which they are those of an entity's customers, as for a merchant.
const TEXTS_MAX: usize = 1_000;

/// Returns the text columns that are personal, or those that are not.
fn text_columns(table: &TableDef, is_personal: bool) -> Vec<usize> {
    let columns = table.columns.iter().enumerate().filter(|(_, column)| column.personal == is_personal);
    let texts = columns.filter(|(_, column)| matches!(column.column_type, Type::Varchar { .. }));
    texts.map(|(position, _)| position).collect()
}

impl Search<'_, '_> {
    /// Returns the personal strings in the subject's rows, and its key, unless they could occur anywhere.
    pub(super) fn personal_texts(&mut self, scope: &Scope<'_>) -> Result<BTreeSet<String>, Abort> {
        let catalog = self.snapshot.catalog();
        let mut texts = BTreeSet::new();

        for id in scope.columns.tables(catalog, scope.pack)? {
            let table = catalog.table(id);
            let columns = text_columns(table, true);
            let has_own_rows = !table.is_stream() && !scope.columns.positions(id, table).is_empty();
            if columns.is_empty() || !has_own_rows {
                continue;
            }

            self.own_rows(id, scope, |row| {
                for column in &columns {
                    if let Value::Varchar(text) = column_value(table, row, *column)
                        && texts.len() <= TEXTS_MAX
                    {
                        texts.insert(text);
                    }
                }
            })?;
        }

        if texts.len() > TEXTS_MAX {
            texts.clear();
        }
        texts.insert(self.key.clone());
        texts.retain(|text| is_distinctive(text));
        Ok(texts)
    }

    /// Reports the tables, streams and lists that still have one of the subject's strings. `searched` are
    /// those of its packs.
    pub(super) fn strays(
        &mut self,
        CopySources { policies, untracked_tables }: CopySources<'_>,
        scope: &Scope<'_>,
        searched: &BTreeSet<TableId>,
    ) -> Result<(), Abort> {
        let catalog = self.snapshot.catalog();
        let has_events =
            |id| policies.iter().any(|policy| policy.event.table == id && policy.trigger.schedule.is_none());

        for (id, table) in (0..).zip(&catalog.tables) {
            // Every row of an event table has its own entities, and there are too many to scan.
            let is_covered = table.is_stream() && searched.contains(&id) || has_events(id);
            let is_skipped =
                is_covered || table.is_internal() || self.matches.held_back.contains(&table.name);
            if !is_skipped && self.has_stray(id, scope, untracked_tables.contains(&id))? {
                let kind = if table.is_stream() { "stream" } else { "table" };
                self.matches.strays.insert(format!("{kind} {}", table.name));
            }
        }

        let lists = self.snapshot.tables.table_id(TollgateLists::ID);
        for row in self.snapshot.snapshots_for(lists).iter().flat_map(|view| view.stream_rows(lists)) {
            let entry = TollgateListsRef::from(row.row());
            self.progress.step()?;
            if self.texts.contains(entry.entry())
                && masking::is_personal_list(policies, catalog, entry.list()) != Some(false)
            {
                self.matches.strays.insert(format!("list {}", entry.list()));
            }
        }

        Ok(())
    }

    fn has_stray(&mut self, id: TableId, scope: &Scope<'_>, is_untracked: bool) -> Result<bool, Abort> {
        let table = self.snapshot.catalog().table(id);
        let columns = text_columns(table, true);
        let untracked = if is_untracked { text_columns(table, false) } else { Vec::new() };
        let texts = self.texts.clone();
        if columns.is_empty() && untracked.is_empty() || texts.is_empty() {
            return Ok(false);
        }

        let key = self.key.clone();
        let key_columns = scope.columns.positions(id, table);
        let is_stray = |row: RowRef<'_>| {
            let value = |column: &usize| column_value(table, row, *column);
            let has_other_key = key_columns
                .iter()
                .any(|column| has_value(table, row, *column) && !is_key(&value(column), &key));
            let has_text = |column| matches!(value(column), Value::Varchar(text) if texts.contains(&text));
            let quotes_text = |column| match value(column) {
                Value::Varchar(copy) => texts.iter().any(|text| has_key(&copy, text)),
                _ => false,
            };
            !has_other_key && (columns.iter().any(has_text) || untracked.iter().any(quotes_text))
        };

        for view in self.snapshot.snapshots_for(id) {
            let rows: RowStream<'_> = if table.is_stream() {
                Box::new(view.stream_read(id, 0, usize::MAX).map(|(.., row)| row))
            } else {
                rows_of(view, id, |reader| {
                    let lookups = texts.iter().map(|text| disk_rows_with_key(reader, table, &columns, text));
                    let lookups = untracked.is_empty().then_some(lookups)?;
                    Some(Box::new(lookups.collect::<Option<Vec<_>>>()?.into_iter().flatten()))
                })
            };

            for row in rows {
                self.progress.step()?;
                if is_stray(row.row()) {
                    return Ok(true);
                }
            }
        }

        Ok(false)
    }
}
