//! The index that finds an entity's rows in the event table of a policy.

use super::{HistoryPath, Policy};
use tollgate_schema::catalog::Catalog;

impl Policy {
    /// Returns the access path to an entity's rows in the event table, if they are indexed.
    pub fn event_path(&self, catalog: &Catalog, entity: usize) -> Option<HistoryPath> {
        let event = &self.event;
        let key = event.column_of(self.sources.entities.get(entity)?.value)?;
        HistoryPath::find(catalog.table(event.table), event.table, key, event.column_of(event.time)?)
    }

    /// Returns the statement that indexes an entity's events, or `None` if they are indexed.
    pub fn missing_index(&self, catalog: &Catalog, entity: usize) -> Option<String> {
        if self.event_path(catalog, entity).is_some() {
            return None;
        }

        let path = &self.sources.entities[entity];
        let table = self.event.table_name.to_lowercase();
        let key = &self.event.names[path.value];
        let time = &self.event.names[self.event.time];
        Some(format!("CREATE INDEX {table}_of_{} ON {table} ({key}, {time});", path.name))
    }
}
